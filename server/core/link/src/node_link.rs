//! Requests and replies on a stream.
//!
//! Requests are queued and sent together, and replies arrive in their order. The login is the first requests, so others can
//! follow it without a round trip. The writer and the reader may wait at the same time. Only the reader has a time limit.

use crate::{LinkError, Stream};
use larder_wire::resp::{Decoder, Limits, Reply, encode_request};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::timeout;

const READ_BYTES: usize = 16 << 10;
const KEPT_BYTES_MAX: usize = 256 << 10;

/// A link to another node that speaks RESP.
pub struct NodeLink {
    pub writer: RequestWriter,
    pub reader: ReplyReader,
    /// The number of unanswered requests of the login.
    logins_pending: usize,
}

impl NodeLink {
    /// `limits` apply to each reply, and `silence_max` to each wait for a part of one.
    pub fn new(stream: Stream, limits: Limits, silence_max: Duration) -> NodeLink {
        let (stream, write_half) = tokio::io::split(stream);
        let buffer = Vec::with_capacity(READ_BYTES);
        let reader = ReplyReader { stream, decoder: Decoder::new(limits), buffer, silence_max };
        NodeLink { writer: RequestWriter { stream: write_half, out: Vec::new() }, reader, logins_pending: 0 }
    }

    /// Queues a request of the login.
    pub fn push_login(&mut self, words: &[impl AsRef<[u8]>]) {
        self.writer.push(words);
        self.logins_pending += 1;
    }

    /// Sends what is queued, and reads the outstanding replies to the login, up to the first failure.
    pub async fn log_in(&mut self) -> Result<(), LinkError> {
        self.writer.flush().await?;
        for _ in 0..std::mem::take(&mut self.logins_pending) {
            self.reader.read().await?;
        }
        Ok(())
    }

    /// The stream, and the bytes that have arrived after the last reply.
    pub fn into_parts(mut self) -> (Stream, Vec<u8>) {
        let rest = self.reader.decoder.take_raw(usize::MAX).to_vec();
        (self.reader.stream.unsplit(self.writer.stream), rest)
    }
}

/// The half of a link that sends.
pub struct RequestWriter {
    stream: WriteHalf<Stream>,
    out: Vec<u8>,
}

impl RequestWriter {
    /// Queues a request.
    pub fn push(&mut self, words: &[impl AsRef<[u8]>]) {
        encode_request(words, &mut self.out);
    }

    pub fn queued_bytes(&self) -> usize {
        self.out.len()
    }

    /// Sends the queued requests, if any. After a cancelled call, the link has to be closed.
    pub async fn flush(&mut self) -> Result<(), LinkError> {
        self.stream.write_all(&self.out).await?;
        self.out.clear();
        self.out.shrink_to(KEPT_BYTES_MAX);
        Ok(())
    }
}

/// The half of a link that receives.
pub struct ReplyReader {
    stream: ReadHalf<Stream>,
    decoder: Decoder,
    buffer: Vec<u8>,
    silence_max: Duration,
}

impl ReplyReader {
    /// Waits for the next reply. An error reply is [`LinkError::Rejected`].
    pub async fn read(&mut self) -> Result<Reply, LinkError> {
        self.read_with_grace(|| Duration::ZERO).await
    }

    /// The same, but the node may be silent for longer. `grace` is called during the wait, which may begin before the
    /// request is known.
    pub async fn read_with_grace(&mut self, grace: impl Fn() -> Duration) -> Result<Reply, LinkError> {
        let mut since = Instant::now();
        loop {
            match self.decoder.next()? {
                Some(Reply::Error(text)) => {
                    return Err(LinkError::Rejected(String::from_utf8_lossy(&text).into_owned()));
                }
                Some(reply) => return Ok(reply),
                None => self.buffer.clear(),
            }
            match timeout(self.silence_max / 4, self.stream.read_buf(&mut self.buffer)).await {
                Ok(Ok(0)) => return Err(LinkError::Closed),
                Ok(Ok(_)) => since = Instant::now(),
                Ok(Err(error)) => return Err(LinkError::Io(error)),
                Err(_) if since.elapsed() < self.silence_max + grace() => {}
                Err(_) => return Err(LinkError::Silent),
            }
            self.decoder.extend(&self.buffer);
        }
    }
}
