//! The subcommand `constant`: a server that stores nothing, and answers every GET with the same value.
//!
//! It reads, counts requests and writes, on the same runtime as Larder. Its cost is that of the kernel and the
//! runtime, which is the minimum for any server that uses them.

use crate::error::BenchError;
use std::io;
use std::net::Ipv4Addr;
use std::rc::Rc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime;
use tokio::task::LocalSet;

/// The arguments of `constant`.
#[derive(Clone, Copy, Debug)]
pub struct ConstantArgs {
    pub port: u16,
    pub value_length: usize,
}

/// Serves until the process ends.
///
/// # Errors
///
/// [`BenchError::Io`] if it cannot listen.
pub fn run(options: &ConstantArgs) -> Result<(), BenchError> {
    let runtime = runtime::Builder::new_current_thread().enable_io().build().map_err(BenchError::io("cannot start"))?;
    runtime.block_on(serve(options)).map_err(BenchError::io(format!("cannot serve on port {}", options.port)))
}

async fn serve(options: &ConstantArgs) -> io::Result<()> {
    let length = options.value_length;
    let value: Rc<[u8]> = format!("${length}\r\n{:x<length$}\r\n", "").into_bytes().into();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, options.port)).await?;
    let tasks = LocalSet::new();
    let accept = async {
        loop {
            let (stream, _) = listener.accept().await?;
            let value = value.clone();
            tasks.spawn_local(async move { serve_connection(stream, &value).await });
        }
    };
    tasks.run_until(accept).await
}

/// Initial buffer size. It grows for longer requests.
const BUFFER_BYTES: usize = 64 << 10;

/// Answers requests until the client disconnects or sends an invalid one.
async fn serve_connection(mut stream: TcpStream, value: &[u8]) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (mut requests, mut filled, mut replies) = (vec![0; BUFFER_BYTES], 0, Vec::new());
    loop {
        if filled == requests.len() {
            requests.resize(2 * filled, 0);
        }
        match stream.read(&mut requests[filled..]).await? {
            0 => return Ok(()),
            more => filled += more,
        }
        let mut rest = &requests[..filled];
        while let Some((command, after)) = split_request(rest)? {
            replies.extend_from_slice(match command {
                b"GET" => value,
                b"PING" => b"+PONG\r\n",
                _ => b"+OK\r\n",
            });
            rest = after;
        }
        let left = rest.len();
        requests.copy_within(filled - left..filled, 0);
        filled = left;
        stream.write_all(&replies).await?;
        replies.clear();
    }
}

/// Returns the first command's name and the rest of the bytes. `None` if the request is incomplete.
fn split_request(bytes: &[u8]) -> io::Result<Option<(&[u8], &[u8])>> {
    let Some((words, mut rest)) = number(b'*', bytes)? else { return Ok(None) };
    let mut name: &[u8] = b"";
    for index in 0..words {
        let Some((len, word)) = number(b'$', rest)? else { return Ok(None) };
        let Some(after) = word.get(len + 2..) else { return Ok(None) };
        if index == 0 {
            name = &word[..len];
        }
        rest = after;
    }
    Ok(Some((name, rest)))
}

/// Parses a line with `mark` and a number. Returns the number and the rest of the bytes. `None` if the line is
/// incomplete.
#[inline]
fn number(mark: u8, bytes: &[u8]) -> io::Result<Option<(usize, &[u8])>> {
    let Some((&first, digits)) = bytes.split_first() else { return Ok(None) };
    let mut number = 0;
    for (at, &digit) in digits.iter().enumerate() {
        match digit {
            b'0'..=b'9' if first == mark && number < u32::MAX as usize => {
                number = 10 * number + usize::from(digit - b'0')
            }
            b'\r' if first == mark => return Ok(digits.get(at + 2..).map(|rest| (number, rest))),
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_parsed_wherever_the_input_is_split() {
        let two = b"*2\r\n$3\r\nGET\r\n$4\r\nk\r\n1\r\n*1\r\n$4\r\nPING\r\n";
        let (name, rest) = split_request(two).unwrap().unwrap();
        assert_eq!((name, rest.len()), (&b"GET"[..], 14));
        assert_eq!(split_request(rest).unwrap(), Some((&b"PING"[..], &b""[..])));
        for cut in 0..two.len() - rest.len() {
            assert_eq!(split_request(&two[..cut]).unwrap(), None, "the first {cut} bytes");
        }
        assert!(split_request(b"PING\r\n").is_err());
        assert!(split_request(b"*1\r\n+PING\r\n").is_err());
    }
}
