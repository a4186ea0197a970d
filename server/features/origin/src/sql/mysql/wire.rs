//! The packets of MySQL's protocol. They are numbered from the start of each command.

use crate::sql::failures::{Refusal, SqlError};
use crate::sql::socket::Socket;
use bytes::BytesMut;
use mysql_common::io::ParseBuf;
use mysql_common::proto::codec::PacketCodec;
use mysql_common::proto::codec::error::PacketCodecError;
use mysql_common::proto::{MyDeserialize, MySerialize};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The server cannot build a longer packet.
pub(super) const PACKET_BYTES_MAX: u32 = 1 << 30;
const READ_BYTES: usize = 16 * 1024;

pub(super) struct PacketWire {
    pub(super) socket: Box<dyn Socket>,
    pub(super) codec: PacketCodec,
    input: BytesMut,
    /// The part of a long packet that has arrived.
    packet: Vec<u8>,
}

impl PacketWire {
    pub(super) fn new(socket: Box<dyn Socket>, codec: PacketCodec) -> PacketWire {
        PacketWire { socket, codec, input: BytesMut::new(), packet: Vec::new() }
    }

    pub(super) async fn send(&mut self, mut packet: &[u8]) -> io::Result<()> {
        let mut output = BytesMut::new();
        self.codec.encode(&mut packet, &mut output).map_err(io::Error::other)?;
        self.socket.write_all(&output).await?;
        self.socket.flush().await
    }

    /// An error packet is returned as an error. Dropping the future loses nothing.
    pub(super) async fn receive(&mut self) -> Result<Vec<u8>, SqlError> {
        let bytes_max = self.codec.max_allowed_packet;
        let failure = |error: PacketCodecError| match error {
            PacketCodecError::PacketTooLarge => SqlError::LongRow(bytes_max),
            other => SqlError::of_link(&other),
        };
        while !self.codec.decode(&mut self.input, &mut self.packet).map_err(failure)? {
            self.input.reserve(READ_BYTES);
            if self.socket.read_buf(&mut self.input).await? == 0 {
                return Err(SqlError::Connection("the server has closed the connection".to_owned()));
            }
        }
        let packet = std::mem::take(&mut self.packet);
        if packet.len() > READ_BYTES {
            // An idle connection would otherwise keep the memory of its longest row.
            self.input = BytesMut::from(&self.input[..]);
        }
        let [0xff, low, high, rest @ ..] = &packet[..] else { return Ok(packet) };
        // An error in place of the greeting has no SQLSTATE.
        let (code, message) = rest.strip_prefix(b"#").and_then(|it| it.split_at_checked(5)).unwrap_or((b"HY000", rest));
        let [code, message] = [code, message].map(|it| String::from_utf8_lossy(it).into_owned());
        let number = Some(u16::from_le_bytes([*low, *high]));
        Err(SqlError::Refused(Refusal { code, message, number, position: None }))
    }
}

pub(in crate::sql) fn serialized(message: &impl MySerialize) -> Vec<u8> {
    let mut packet = Vec::new();
    message.serialize(&mut packet);
    packet
}

pub(super) fn parse<'a, T: MyDeserialize<'a>>(packet: &'a [u8], context: T::Ctx) -> io::Result<T> {
    without_panic(|| ParseBuf(packet).parse(context))
}

/// The library panics on some malformed RSA keys, column types and events.
pub(in crate::sql) fn without_panic<T>(read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|_| Err(io::Error::other("a malformed packet")))
}
