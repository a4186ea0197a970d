//! Moves the bytes of a connection: one task that writes pending requests, reads replies, and sleeps.

use super::deadline_timer::DeadlineTimer;
use super::raw_connection::{CLOSED_BY_SERVER, RawConnection, lost};
use crate::error::Error;
use crate::request_queue::{DriverWork, RequestQueue};
use crate::resp::{Bytes, Reply, decode};
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWrite};

/// Serves a request queue over a connection until the connection is lost, or until the queue is closed and empty.
///
/// `push` receives push messages, before any reply that arrived after them. If the server is silent for `silence_max`
/// while requests are pending, the connection counts as lost.
pub(super) async fn drive(
    queue: &RequestQueue,
    connection: &mut RawConnection,
    silence_max: Duration,
    push: &mut (dyn FnMut(Vec<Reply>) + Send),
) -> Result<(), Error> {
    let mut driver = Driver {
        queue,
        connection,
        push,
        silence_max,
        timer: DeadlineTimer::new(),
        last_read_at: Instant::now(),
        out: Vec::new(),
        written: 0,
        must_flush: false,
        frames: Vec::new(),
        wakers: Vec::new(),
    };
    std::future::poll_fn(|cx| driver.poll(cx)).await
}

struct Driver<'a> {
    queue: &'a RequestQueue,
    connection: &'a mut RawConnection,
    push: &'a mut (dyn FnMut(Vec<Reply>) + Send),
    silence_max: Duration,
    timer: DeadlineTimer,
    last_read_at: Instant,
    /// The requests being written, and how many bytes of them are written.
    out: Vec<u8>,
    written: usize,
    /// TLS may still buffer written bytes.
    must_flush: bool,
    frames: Vec<Bytes>,
    wakers: Vec<Waker>,
}

impl Driver<'_> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        if self.timer.has_elapsed() {
            let now = Instant::now();
            if self.queue.expire(now) && now - self.last_read_at >= self.silence_max {
                return Poll::Ready(Err(lost("the server stopped responding")));
            }
        }
        loop {
            while self.read(cx)?.is_ready() {}
            if self.write(cx)?.is_pending() {
                self.timer.set(self.queue.park_driver(cx.waker()), cx);
                return Poll::Pending;
            }
            match self.queue.take(&mut self.out, cx.waker()) {
                DriverWork::Requests => {}
                DriverWork::Idle { wake_at } => {
                    self.timer.set(wake_at, cx);
                    return Poll::Pending;
                }
                DriverWork::Closed => return Poll::Ready(Ok(())),
            }
        }
    }

    /// Reads once, and delivers the replies.
    fn read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.connection.reserve_read_space();
        let read = pin!(self.connection.socket.read_buf(&mut self.connection.buffer)).poll(cx);
        match ready!(read) {
            Ok(0) => return Poll::Ready(Err(lost(CLOSED_BY_SERVER))),
            Ok(_) => {}
            Err(error) => return Poll::Ready(Err(lost(&error.to_string()))),
        }
        self.last_read_at = Instant::now();
        self.queue.note_read(self.last_read_at);
        let split = self.split();
        // Replies before the invalid bytes are valid.
        if !self.queue.deliver(&mut self.frames, &mut self.wakers) {
            return Poll::Ready(Err(lost("the server sent a reply without a request")));
        }
        Poll::Ready(split)
    }

    fn split(&mut self) -> Result<(), Error> {
        while let Some(frame) = self.connection.split()? {
            if frame[0] != b'>' {
                self.frames.push(frame);
            } else if let Reply::Push(items) = decode(frame)? {
                (self.push)(items);
            }
        }
        Ok(())
    }

    /// Writes the remaining bytes of the current requests.
    fn write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        /// A larger buffer is freed after use.
        const RETAINED_BYTES_MAX: usize = 1024 * 1024;
        let write_error = |error: io::Error| lost(&error.to_string());
        let mut socket = Pin::new(&mut self.connection.socket);
        while self.written < self.out.len() {
            let written = ready!(socket.as_mut().poll_write(cx, &self.out[self.written..])).map_err(write_error)?;
            if written == 0 {
                return Poll::Ready(Err(lost("the socket accepts no more data")));
            }
            self.written += written;
            self.must_flush = true;
        }
        if self.must_flush {
            ready!(socket.poll_flush(cx)).map_err(write_error)?;
            self.must_flush = false;
            self.written = 0;
            self.out.clear();
            if self.out.capacity() > RETAINED_BYTES_MAX {
                self.out = Vec::new();
            }
        }
        Poll::Ready(Ok(()))
    }
}
