//! A client for the HTTP of `admin-port`, and a node that has one.

use crate::wait::WAIT_MAX;
use crate::{Node, free_address};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

/// A reply, with its headers in lower case.
#[derive(Debug)]
pub struct HttpReply {
    pub status: u16,
    pub headers: String,
    pub body: String,
}

/// Starts a node with an `admin-port`.
pub fn start_with_admin_port(flags: &[(&str, &str)]) -> (Node, SocketAddr) {
    let address = free_address();
    let port = address.port().to_string();
    let flags: Vec<_> = [("--admin-port", &port[..])].into_iter().chain(flags.iter().copied()).collect();
    (Node::start_with(&flags), address)
}

/// Requests a path with GET.
pub fn get(address: SocketAddr, path: &str) -> HttpReply {
    request(address, &format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"))
}

/// Sends a body with POST. `headers` are one or more lines.
pub fn post(address: SocketAddr, path: &str, headers: &str, body: &str) -> HttpReply {
    let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}");
    request(address, &format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()))
}

/// Sends a request, and reads until the server closes the connection.
pub fn request(address: SocketAddr, request: &str) -> HttpReply {
    let mut stream = connect(address);
    stream.write_all(request.as_bytes()).expect("the server reads");
    read_reply(stream)
}

pub fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap_or_else(|error| panic!("no connection to {address}: {error}"));
    stream.set_read_timeout(Some(WAIT_MAX)).expect("the timeout is positive");
    stream
}

/// Reads until the server closes the connection.
pub fn read_reply(mut stream: TcpStream) -> HttpReply {
    let mut reply = Vec::new();
    stream.read_to_end(&mut reply).expect("the server closes the connection");
    let reply = String::from_utf8(reply).expect("the reply is text");
    let (head, body) = reply.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no HTTP: {reply:?}"));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    HttpReply {
        status: status.unwrap_or_else(|| panic!("no status: {head}")),
        headers: head.to_lowercase(),
        body: body.to_owned(),
    }
}
