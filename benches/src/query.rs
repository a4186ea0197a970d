//! Sends single commands to a RESP server, for the subcommands that need them besides their load.

use std::io::{BufRead, BufReader, Error, ErrorKind, Read, Result, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Longer than the slowest FLUSHALL takes.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends an inline command, and returns the reply: a line of text, or the body of a bulk string.
///
/// # Errors
///
/// The socket's error. An error reply is an [`ErrorKind::Other`].
pub fn query(address: SocketAddr, command: &str) -> Result<String> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
    socket.write_all(format!("{command}\r\n").as_bytes())?;
    let mut reader = BufReader::new(socket);
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let line = line.trim_end();
    match line.split_at_checked(1) {
        Some(("$", length)) => {
            let length: usize = length.parse().map_err(|_| Error::from(ErrorKind::InvalidData))?;
            let mut body = vec![0; length];
            reader.read_exact(&mut body)?;
            String::from_utf8(body).map_err(|_| ErrorKind::InvalidData.into())
        }
        Some(("+" | ":", text)) => Ok(text.to_owned()),
        _ => Err(Error::other(format!("unexpected reply to {command}: {line:?}"))),
    }
}

/// The allocated bytes according to `INFO memory`.
///
/// # Errors
///
/// See [`query`]. [`ErrorKind::InvalidData`] if the field is missing.
pub fn used_memory(address: SocketAddr) -> Result<u64> {
    let info = query(address, "INFO memory")?;
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")?.trim().parse().ok());
    used.ok_or_else(|| Error::new(ErrorKind::InvalidData, "INFO memory has no used_memory field"))
}
