//! Reads the primary's stream so that reads on this node can wait for what has arrived. See [`Inflow`].

use crate::net::transport::Transport;
use larder_engine::replication::Inflow;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use tokio::io::{AsyncRead, ReadBuf};

/// Publishes the state of the primary's socket while it exists.
pub struct InflowReader<'a>(&'a Inflow);

impl<'a> InflowReader<'a> {
    pub fn new(inflow: &'a Inflow, stream: &Transport) -> InflowReader<'a> {
        // Without a free file descriptor, reads only wait for bytes that have been read.
        inflow.set_probe(stream.unread_probe().ok());
        InflowReader(inflow)
    }

    /// Reads once. The caller applies the bytes without awaiting, and then calls [`InflowReader::note_applied`].
    pub async fn read(&self, stream: &mut Transport, buffer: &mut [u8]) -> io::Result<usize> {
        poll_fn(|cx| {
            let mut buffer = ReadBuf::new(buffer);
            self.0.begin_pass();
            let read = Pin::new(&mut *stream).poll_read(cx, &mut buffer);
            if read.is_pending() {
                self.0.end_pass(false);
            }
            read.map_ok(|()| buffer.filled().len())
        })
        .await
    }

    pub fn note_applied(&self) {
        self.0.end_pass(true);
    }
}

impl Drop for InflowReader<'_> {
    fn drop(&mut self) {
        self.0.set_probe(None);
    }
}
