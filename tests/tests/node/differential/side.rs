//! One of the two servers, and the connections to it.

use crate::differential::script::{CLIENTS, is};
use crate::differential::words::Words;
use larder_client::connection::Error;
use larder_client::resp::{Reply, encode_request};
use larder_tests::{Node, TestClient, WAIT_MAX, render, split, wait_until};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The connection that subscribes to keyspace events. Lower indexes belong to the script.
pub const LISTENER: usize = CLIENTS;

/// A server neither replied to a request nor blocked the client.
pub struct Unresponsive;

pub struct ComparedServer {
    node: Node,
    address: SocketAddr,
    /// A connection to that address, for settings.
    settings: TestClient,
    /// A connection to the node's primary, if it is a replica that refuses writes.
    pub primary: Option<TestClient>,
    /// A control connection that scripts do not use.
    pub control: TestClient,
    sessions: Vec<ScriptConnection>,
}

/// A script's connection and the messages pushed to it.
struct ScriptConnection {
    client: TestClient,
    id: i64,
    messages: Vec<Reply>,
    /// A counter that makes each marker PING unique.
    pings: u64,
}

impl ComparedServer {
    pub fn new(node: Node) -> Self {
        let address = node.address();
        Self::at(node, address)
    }

    /// A node that is compared on one of its other ports.
    pub fn at(node: Node, address: SocketAddr) -> Self {
        let (settings, control) = (node.connect_to(address), node.connect_to(address));
        Self { node, address, settings, primary: None, control, sessions: Vec::new() }
    }

    /// The server's own connection, for settings.
    pub fn node(&mut self) -> &mut TestClient {
        &mut self.settings
    }

    /// The connection that accepts writes.
    pub fn writer(&mut self) -> &mut TestClient {
        self.primary.as_mut().unwrap_or(&mut self.settings)
    }

    /// Resets the data and connections. With `listens`, one connection subscribes to all events and channels.
    pub fn clear(&mut self, listens: bool) {
        self.close_sessions();
        self.writer().check("FLUSHALL", "OK");
        self.writer().check("FUNCTION FLUSH", "OK");
        self.settings.check("SCRIPT FLUSH", "OK");
        if let Some(primary) = &mut self.primary {
            primary.check("WAIT 1 0", "1");
        }
        self.sessions = (0..=LISTENER).map(|_| ScriptConnection::new(self.node.connect_to(self.address))).collect();
        if listens {
            self.call(LISTENER, &split("PSUBSCRIBE __key*__:*"));
            self.call(LISTENER, &split("PSUBSCRIBE [^_]*"));
        }
    }

    /// Closes the script's connections, and waits until the server has forgotten them. A child that another test forks
    /// holds a copy of each socket until its `exec`, so old subscribers and waiters could reach into the next script.
    fn close_sessions(&mut self) {
        let ids: Vec<i64> = self.sessions.drain(..).map(|session| session.id).collect();
        for id in ids {
            let command = format!("CLIENT LIST ID {id}");
            wait_until("the last script's connection is gone", || self.control.text(&command) == r#""""#);
        }
    }

    /// Sends requests in one write.
    pub fn send(&mut self, client: usize, requests: &[Words]) {
        let mut bytes = Vec::new();
        requests.iter().for_each(|words| encode_request(words, &mut bytes));
        // Should the server have closed the connection, the replies will be missing.
        let _ = self.sessions[client].client.connection().send_raw(&bytes);
    }

    /// The next reply that is not a pub/sub message; `None` if the connection has ended.
    pub fn receive(&mut self, client: usize) -> Option<Reply> {
        self.sessions[client].receive().ok()
    }

    /// The next reply, if it arrives within a moment.
    pub fn receive_if_ready(&mut self, client: usize) -> Option<Reply> {
        self.sessions[client].receive_within(Duration::from_millis(1))
    }

    pub fn call(&mut self, client: usize, words: &Words) -> Option<Reply> {
        self.send(client, std::slice::from_ref(words));
        self.receive(client)
    }

    /// Expects the connection to end, and opens another in its place.
    pub fn reopen(&mut self, client: usize) {
        while self.sessions[client].receive().is_ok() {}
        self.sessions[client] = ScriptConnection::new(self.node.connect_to(self.address));
    }

    /// Sends a request that may have any number of replies, and returns all of them.
    pub fn call_open_ended(&mut self, client: usize, words: &Words) -> Vec<Reply> {
        self.send(client, std::slice::from_ref(words));
        self.sessions[client].until_pong()
    }

    /// Returns the reply to a blocking command that was sent, or `None` as soon as it blocks for long.
    ///
    /// # Errors
    ///
    /// [`Unresponsive`] if it neither replies nor blocks.
    pub fn receive_or_wait(&mut self, client: usize, words: &Words) -> Result<Option<Reply>, Unresponsive> {
        if is_brief(words) {
            return self.receive(client).map(Some).ok_or(Unresponsive);
        }
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            if self.is_waiting(client) {
                return Ok(None);
            }
            if let Some(reply) = self.sessions[client].receive_within(Duration::from_millis(1)) {
                return Ok(Some(reply));
            }
        }
        Err(Unresponsive)
    }

    pub fn is_waiting(&mut self, client: usize) -> bool {
        let line = self.control.text(&format!("CLIENT LIST ID {}", self.sessions[client].id));
        line.split(' ').any(|field| field.strip_prefix("flags=").is_some_and(|flags| flags.contains('b')))
    }

    /// Unblocks a connection. The reply is 1 if it was blocked.
    pub fn wake(&mut self, client: usize, how: &str) -> Reply {
        self.control.call(&format!("CLIENT UNBLOCK {} {how}", self.sessions[client].id))
    }

    /// The messages since the last call. Waits until there are `expected` of them.
    pub fn messages(&mut self, client: usize, expected: usize) -> Vec<Reply> {
        let session = &mut self.sessions[client];
        session.await_messages(expected);
        session.until_pong();
        std::mem::take(&mut session.messages)
    }

    /// Continues a SCAN-family iteration to its end and returns the elements or pairs.
    pub fn scan(&mut self, client: usize, words: &Words, first: &Reply) -> BTreeSet<String> {
        /// Enough for a cursor that moves by one bucket each time.
        const STEPS_MAX: usize = 100_000;
        let is_of_keys = is(words, "SCAN");
        let has_values = is(words, "HSCAN") && !words.iter().any(|word| word.eq_ignore_ascii_case(b"NOVALUES"));
        let width = if has_values || is(words, "ZSCAN") { 2 } else { 1 };
        let mut found = BTreeSet::new();
        let mut reply = first.clone();
        for _ in 0..STEPS_MAX {
            let Some([cursor, Reply::Array(elements)]) = reply.as_slice() else { break };
            found.extend(
                elements.chunks(width).map(|element| element.iter().map(render).collect::<Vec<_>>().join(" => ")),
            );
            let cursor = cursor.as_bytes().unwrap_or_default().to_vec();
            if cursor == b"0" {
                return found;
            }
            let mut next = words.clone();
            next[if is_of_keys { 1 } else { 2 }] = cursor;
            let Some(more) = self.call(client, &next) else { break };
            reply = more;
        }
        found.insert("(without an end)".to_owned());
        found
    }
}

impl ScriptConnection {
    fn new(mut client: TestClient) -> Self {
        let id = client.int("CLIENT ID");
        let mut session = Self { client, id, messages: Vec::new(), pings: 0 };
        session.set_timeout(WAIT_MAX);
        session
    }

    fn receive(&mut self) -> Result<Reply, Error> {
        loop {
            let reply = self.client.connection().receive()?;
            if !is_message(&reply) {
                return Ok(reply);
            }
            self.messages.push(reply);
        }
    }

    /// `None` if there is no reply in time.
    fn receive_within(&mut self, time: Duration) -> Option<Reply> {
        self.set_timeout(time);
        let reply = self.receive();
        self.set_timeout(WAIT_MAX);
        reply.ok()
    }

    fn set_timeout(&mut self, time: Duration) {
        self.client.connection().set_read_timeout(Some(time)).expect("the timeout is not zero");
    }

    /// Waits until this many messages have arrived.
    fn await_messages(&mut self, expected: usize) {
        let deadline = Instant::now() + WAIT_MAX;
        while self.messages.len() < expected && Instant::now() < deadline {
            // A reply would be one too many, which the comparison then shows.
            let surplus = self.receive_within(Duration::from_millis(1));
            self.messages.extend(surplus);
        }
    }

    /// All replies up to that of a PING that is sent now.
    fn until_pong(&mut self) -> Vec<Reply> {
        self.pings += 1;
        let text = format!("end of replies {}", self.pings);
        let _ = self.client.connection().send(&["PING", &text]);
        let mut replies = Vec::new();
        while let Ok(reply) = self.receive() {
            let last = reply.as_slice().map_or(Some(&reply), <[Reply]>::last);
            if last.and_then(Reply::as_bytes) == Some(text.as_bytes()) {
                break;
            }
            replies.push(reply);
        }
        replies
    }
}

/// Whether this is a pub/sub message.
fn is_message(reply: &Reply) -> bool {
    const KINDS: [&[u8]; 3] = [b"message", b"pmessage", b"smessage"];
    let (Reply::Push(parts) | Reply::Array(parts)) = reply else { return false };
    matches!(parts.len(), 3 | 4) && parts[0].as_bytes().is_some_and(|kind| KINDS.contains(&kind))
}

/// Whether a blocking command has a timeout that could end while its step runs. Mutations may move any word there.
pub fn is_brief(words: &Words) -> bool {
    let (timeout, per_second) = if is(words, "XREAD") || is(words, "XREADGROUP") {
        let options = words.windows(2).take_while(|pair| !is(pair, "STREAMS"));
        (options.filter(|pair| is(pair, "BLOCK")).last().map(|pair| &pair[1]), 1_000.0)
    } else if is(words, "BLMPOP") || is(words, "BZMPOP") {
        (words.get(1), 1.0)
    } else {
        (words.last(), 1.0)
    };
    let number = timeout.and_then(|word| str::from_utf8(word).ok()?.parse::<f64>().ok());
    number.is_some_and(|number| number > 0.0 && number / per_second < 10.0)
}

#[test]
fn a_script_starts_without_the_subscribers_of_the_last() {
    let mut server = ComparedServer::new(Node::start());
    server.clear(true);
    // The listener's socket stays open for a while, as if a forked child had a copy.
    let listener = std::mem::replace(&mut server.sessions[LISTENER].client, server.node.connect());
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(300));
        drop(listener);
    });
    server.clear(true);
    server.control.check("PUBLISH news x", "1");
}
