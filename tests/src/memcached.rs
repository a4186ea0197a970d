//! A client of memcached's text protocol, and a memcached to compare with.

use crate::process::{Process, free_address, new_folder};
use crate::programs;
use crate::wait::wait_until;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// A running memcached. It stops when this is dropped.
#[derive(Debug)]
pub struct MemcachedServer(Process);

impl MemcachedServer {
    /// Starts the configured memcached, or the one on the PATH. Panics if there is none.
    pub fn start() -> Self {
        let address = free_address();
        let mut command = programs::MEMCACHED.command();
        // Without `-u`, it refuses to run as root.
        command.args(["-l", "127.0.0.1", "-U", "0", "-m", "64", "-u", "nobody", "-p", &address.port().to_string()]);
        let process = Process::run(command, new_folder(), address);
        wait_until("memcached answers", || TcpStream::connect(address).is_ok());
        Self(process)
    }

    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }
}

/// A connection in memcached's text protocol.
#[derive(Debug)]
pub struct MemcachedClient(TcpStream);

impl MemcachedClient {
    pub fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap_or_else(|error| panic!("no connection to {address}: {error}"));
        stream.set_read_timeout(Some(Duration::from_secs(20))).expect("the timeout is positive");
        stream.set_nodelay(true).expect("the connection is new");
        Self(stream)
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).expect("the server reads");
    }

    /// Sends commands, and returns all their replies.
    pub fn call(&mut self, commands: &[u8]) -> Vec<u8> {
        const END: &[u8] = b"MN\r\n";
        self.send(&[commands, b"mn\r\n"].concat());
        let (mut reply, mut chunk) = (Vec::new(), vec![0; 64 * 1024]);
        while !reply.ends_with(END) {
            let len = self.0.read(&mut chunk).expect("the server replies");
            assert!(len > 0, "the connection was closed after {}", reply.escape_ascii());
            reply.extend_from_slice(&chunk[..len]);
        }
        reply.truncate(reply.len() - END.len());
        reply
    }

    /// Sends one command, in which `|` stands for a line end, and checks the reply.
    #[track_caller]
    pub fn check(&mut self, command: &str, expected: &str) {
        let reply = self.call(format!("{command}|").replace('|', "\r\n").as_bytes());
        let reply = String::from_utf8_lossy(&reply).replace("\r\n", "|");
        assert_eq!(reply.trim_end_matches('|'), expected, "{command}");
    }

    /// What the server sends until it closes the connection.
    pub fn read_to_end(&mut self) -> String {
        let mut text = String::new();
        self.0.read_to_string(&mut text).expect("the server closes the connection");
        text
    }
}
