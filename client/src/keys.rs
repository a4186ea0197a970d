//! Iteration over all keys.

use crate::client::{Client, check_reply};
use crate::client_inner::EncodedRequest;
use crate::command::cmd;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::options::Address;
use crate::request_queue::Frames;
use crate::resp::{Bytes, decode};
use std::time::Instant;

/// An iteration over the keys of a server, or of all primaries of a cluster, with `SCAN`.
///
/// A key that exists during the whole iteration is returned at least once, possibly twice. In a cluster, this does not
/// hold for keys that move to another node in the meantime.
///
/// ```no_run
/// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
/// let mut keys = client.keys().matching("session:*").of_type("hash");
/// while let Some(key) = keys.next().await? {
///     println!("{}", key.escape_ascii());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "no request is sent until `next` is called"]
pub struct Keys {
    client: Client,
    pattern: Option<String>,
    kind: Option<String>,
    /// The remaining nodes, the current one last. `None` before the first request.
    nodes: Option<Vec<Address>>,
    cursor: String,
    found: std::vec::IntoIter<Bytes>,
}

impl Keys {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, pattern: None, kind: None, nodes: None, cursor: START.to_owned(), found: Vec::new().into_iter() }
    }

    /// Selects keys that match a pattern, such as `session:*`.
    pub fn matching(mut self, pattern: impl Into<String>) -> Self {
        self.pattern = Some(pattern.into());
        self
    }

    /// Selects keys of a type, as `TYPE` names it: `string`, `hash`, ...
    pub fn of_type(mut self, kind: impl Into<String>) -> Self {
        self.kind = Some(kind.into());
        self
    }

    /// The next key, or `None` after the last.
    ///
    /// # Errors
    ///
    /// Any [`Error`]. Another call continues at the same position.
    ///
    /// # Cancel safety
    ///
    /// No key is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if self.nodes.is_none() {
            self.client.inner.wait_for_discovery(Instant::now() + self.client.timeout).await?;
        }
        loop {
            if let Some(key) = self.found.next() {
                return Ok(Some(key));
            }
            let nodes = self.nodes.get_or_insert_with(|| {
                self.client.inner.map().primaries().map(|(address, _)| address.clone()).collect()
            });
            let Some(node) = nodes.last().cloned() else { return Ok(None) };
            let (cursor, found) = self.scan(&node).await.inspect_err(|_| self.client.inner.request_refresh())?;
            if cursor == START {
                self.nodes.as_mut().map(Vec::pop);
            }
            self.cursor = cursor;
            self.found = found.into_iter();
        }
    }

    async fn scan(&self, node: &Address) -> Result<(String, Vec<Bytes>), Error> {
        const SCAN_COUNT: u32 = 500;
        let options =
            (self.pattern.as_ref().map(|pattern| ("MATCH", pattern)), self.kind.as_ref().map(|kind| ("TYPE", kind)));
        let scan = cmd("SCAN").arg(&self.cursor).arg(("COUNT", SCAN_COUNT)).arg(options);
        let request = EncodedRequest::of(&scan, Instant::now() + self.client.timeout);
        match self.client.inner.attempt(&self.client.inner.node(node), request).await? {
            Frames::One(frame) => FromReply::from_reply(decode(check_reply(frame)?)?),
            Frames::Many(_) => Err(Error::Unsendable("expected one reply to one command")),
        }
    }
}

/// The cursor at the start and at the end of a scan.
const START: &str = "0";
