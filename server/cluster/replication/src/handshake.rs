//! The handshake of a replica with its primary, up to the start of the snapshot or the stream.
//! Bytes go in; actions come out.
//!
//! The replica introduces itself with `PING`, `AUTH` and `REPLCONF`, and then sends `PSYNC`. The primary answers in
//! one of two ways:
//!
//! * `+CONTINUE`: the stream continues (partial resync).
//! * `+FULLRESYNC`: a snapshot comes first. It starts with `$` and its length, or with `$EOF:` and a mark of 40 bytes
//!   that also ends it.
//!
//! Between two Larder nodes, both answers have one more word: the [`Ancestry`] of the primary's history.

use super::command_encoding::push_command;
use super::history::{Ancestry, is_id};

/// The maximum length of a line from the primary.
const LINE_MAX: usize = 4096;

/// The length of the mark that ends a snapshot of unknown length.
pub const EOF_MARK_LEN: usize = 40;

/// The reply to `REPLCONF version` of a node that passes on the stream of a Valkey.
pub const RELAYS_VALKEY: &str = "VALKEY";

/// The newest version of Valkey whose snapshots this node can read. Without it a Valkey primary sends an older
/// format, and refuses to send hashes with expiring fields.
const VALKEY: &str = "9.0.0";

/// What the replica tells its primary.
#[derive(Clone, Debug, Default)]
pub struct HandshakeOptions {
    pub user: String,
    pub password: String,
    pub listening_port: u16,
    /// The address to announce to others. If it is empty, the primary uses the address of the connection.
    pub announced_ip: String,
    /// The history that the replica has followed, and its offset there.
    pub position: Option<(String, u64)>,
    /// Whether to ask the other end, which is still a replica, to take over as the primary (`PSYNC ... FAILOVER`).
    pub requests_failover: bool,
    /// The id of this node in the cluster, and the proof that it belongs to it. Then no user and password are needed.
    pub proof: Option<(String, String)>,
    /// The id of this node in the cluster, and the log index at which its current data set began.
    pub node: Option<(String, u64)>,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandshakeAction {
    /// Send these bytes.
    Send(Vec<u8>),
    /// Read more bytes.
    Read,
    /// A partial resync: the stream continues at the replica's offset. The primary may give its history a new id.
    Continue { id: Option<String>, ancestry: Ancestry },
    /// A full resync: a snapshot of this history at this offset follows. It lacks any writes that the replica has
    /// seen after its history diverged from this one.
    FullResync { id: String, offset: u64, ancestry: Ancestry, snapshot: SnapshotFraming },
}

/// How the end of the snapshot is marked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotFraming {
    Length(u64),
    EofMark([u8; EOF_MARK_LEN]),
}

/// Why the handshake failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandshakeError(pub String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SyncHandshakeStep {
    Ping,
    Peer,
    Auth,
    Port,
    Ip,
    Capabilities,
    Larder,
    Node,
    Valkey,
    /// Tells Valkey from Larder, which both accept the previous step.
    Vendor,
    Ask,
    /// Read the header of the snapshot after `+FULLRESYNC`.
    Snapshot,
}

/// A handshake in progress.
#[derive(Debug)]
pub struct SyncHandshake {
    options: HandshakeOptions,
    step: SyncHandshakeStep,
    /// Whether the command of the current step has been sent.
    is_sent: bool,
    input: Vec<u8>,
    full: Option<(String, u64, Ancestry)>,
    psync_error: Option<String>,
    is_valkey: bool,
}

impl SyncHandshake {
    pub fn new(options: HandshakeOptions) -> SyncHandshake {
        SyncHandshake {
            options,
            step: SyncHandshakeStep::Ping,
            is_sent: false,
            input: Vec::new(),
            full: None,
            psync_error: None,
            is_valkey: false,
        }
    }

    /// Adds received bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Whether `PSYNC` has been sent.
    pub fn has_sent_psync(&self) -> bool {
        self.step == SyncHandshakeStep::Ask && self.is_sent || self.step == SyncHandshakeStep::Snapshot
    }

    /// The error with which the primary has answered `PSYNC`.
    pub fn psync_error(&self) -> Option<&str> {
        self.psync_error.as_deref()
    }

    /// Whether the stream comes from Valkey, directly or through other replicas.
    pub fn is_valkey(&self) -> bool {
        self.is_valkey
    }

    /// Returns the bytes that were received after the handshake.
    pub fn take_rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.input)
    }

    /// Returns the next action.
    ///
    /// # Errors
    ///
    /// [`HandshakeError`] if the primary returns an error or an invalid reply.
    pub fn advance(&mut self) -> Result<HandshakeAction, HandshakeError> {
        loop {
            if !self.is_sent {
                self.is_sent = true;
                if let Some(command) = self.command() {
                    let mut out = Vec::new();
                    let command: Vec<&[u8]> = command.iter().map(|word| word.as_bytes()).collect();
                    push_command(&mut out, command.into_iter());
                    return Ok(HandshakeAction::Send(out));
                }
                if self.step != SyncHandshakeStep::Snapshot {
                    self.next_step();
                    continue;
                }
            }
            let Some(line) = self.take_line()? else { return Ok(HandshakeAction::Read) };
            if let Some(next) = self.handle_line(&line)? {
                return Ok(next);
            }
        }
    }

    /// The command of the current step. `None` if the step sends nothing.
    fn command(&self) -> Option<Vec<String>> {
        let HandshakeOptions { user, password, listening_port, announced_ip, position, requests_failover, .. } =
            &self.options;
        let command: Vec<&str> = match self.step {
            SyncHandshakeStep::Ping => vec!["PING"],
            SyncHandshakeStep::Peer => {
                let (id, proof) = self.options.proof.as_ref()?;
                vec!["CLUSTER", "PEER", id, proof]
            }
            SyncHandshakeStep::Auth if password.is_empty() => return None,
            SyncHandshakeStep::Auth if user.is_empty() => vec!["AUTH", password],
            SyncHandshakeStep::Auth => vec!["AUTH", user, password],
            SyncHandshakeStep::Port => {
                return Some(vec!["REPLCONF".into(), "listening-port".into(), listening_port.to_string()]);
            }
            SyncHandshakeStep::Ip if announced_ip.is_empty() => return None,
            SyncHandshakeStep::Ip => vec!["REPLCONF", "ip-address", announced_ip],
            SyncHandshakeStep::Capabilities => vec!["REPLCONF", "capa", "eof", "capa", "psync2"],
            SyncHandshakeStep::Larder => vec!["REPLCONF", "capa", "larder"],
            SyncHandshakeStep::Node => {
                let (id, data_epoch) = self.options.node.as_ref()?;
                let data_epoch = data_epoch.to_string();
                return Some(["REPLCONF", "node-id", id, "memory", &data_epoch].map(str::to_owned).to_vec());
            }
            SyncHandshakeStep::Valkey => vec!["REPLCONF", "version", VALKEY],
            SyncHandshakeStep::Vendor => vec!["REPLCONF", "node-id", "none"],
            SyncHandshakeStep::Ask => {
                // `PSYNC` takes the offset of the next byte, counted from 1.
                let (id, next) = match position {
                    Some((id, offset)) => (id.clone(), (offset + 1).to_string()),
                    None => ("?".to_owned(), "-1".to_owned()),
                };
                let mut command = vec!["PSYNC".to_owned(), id, next];
                command.extend(requests_failover.then(|| "FAILOVER".to_owned()));
                return Some(command);
            }
            SyncHandshakeStep::Snapshot => return None,
        };
        Some(command.into_iter().map(str::to_owned).collect())
    }

    fn next_step(&mut self) {
        self.step = match self.step {
            SyncHandshakeStep::Ping => SyncHandshakeStep::Peer,
            SyncHandshakeStep::Peer => SyncHandshakeStep::Auth,
            SyncHandshakeStep::Auth => SyncHandshakeStep::Port,
            SyncHandshakeStep::Port => SyncHandshakeStep::Ip,
            SyncHandshakeStep::Ip => SyncHandshakeStep::Capabilities,
            SyncHandshakeStep::Capabilities => SyncHandshakeStep::Larder,
            SyncHandshakeStep::Larder => SyncHandshakeStep::Node,
            SyncHandshakeStep::Node => SyncHandshakeStep::Valkey,
            SyncHandshakeStep::Valkey | SyncHandshakeStep::Vendor => SyncHandshakeStep::Ask,
            SyncHandshakeStep::Ask | SyncHandshakeStep::Snapshot => SyncHandshakeStep::Snapshot,
        };
        self.is_sent = false;
    }

    /// Returns the next line without its end. Empty lines are only keep-alives.
    fn take_line(&mut self) -> Result<Option<String>, HandshakeError> {
        loop {
            let Some(end) = self.input.iter().position(|&byte| byte == b'\n') else {
                if self.input.len() > LINE_MAX {
                    return Err(HandshakeError(format!("sent {} bytes without a line ending", self.input.len())));
                }
                return Ok(None);
            };
            let line: Vec<u8> = self.input.drain(..=end).collect();
            let line = line.trim_ascii_end();
            if !line.is_empty() {
                return Ok(Some(String::from_utf8_lossy(line).into_owned()));
            }
        }
    }

    fn handle_line(&mut self, line: &str) -> Result<Option<HandshakeAction>, HandshakeError> {
        let refused = line.starts_with('-');
        match self.step {
            // The reply to `PING` if the primary requires a password.
            SyncHandshakeStep::Ping if line.starts_with("-NOAUTH") || line.starts_with("-NOPERM") => self.next_step(),
            SyncHandshakeStep::Ping if line.starts_with("-ERR operation not permitted") => self.next_step(),
            // A primary whose disk is full can still send its data.
            SyncHandshakeStep::Ping if line.starts_with("-MISCONF") => self.next_step(),
            SyncHandshakeStep::Peer if refused => {
                return Err(HandshakeError(format!("answered CLUSTER PEER with \"{}\"", &line[1..])));
            }
            SyncHandshakeStep::Peer => (self.step, self.is_sent) = (SyncHandshakeStep::Port, false),
            SyncHandshakeStep::Ping | SyncHandshakeStep::Auth if refused => {
                let command = if self.step == SyncHandshakeStep::Ping { "PING" } else { "AUTH" };
                // A server without the command repeats its arguments, and with them the password.
                let error = line[1..].split(", with args").next().unwrap_or_default();
                return Err(HandshakeError(format!("answered {command} with \"{error}\"")));
            }
            // Redis and Valkey reject options that they do not know. That is harmless.
            SyncHandshakeStep::Ping | SyncHandshakeStep::Auth | SyncHandshakeStep::Port | SyncHandshakeStep::Ip => {
                self.next_step()
            }
            SyncHandshakeStep::Capabilities | SyncHandshakeStep::Larder | SyncHandshakeStep::Node => self.next_step(),
            SyncHandshakeStep::Valkey if line == "+OK" && self.options.node.is_none() => {
                (self.step, self.is_sent) = (SyncHandshakeStep::Vendor, false);
            }
            SyncHandshakeStep::Valkey | SyncHandshakeStep::Vendor => {
                let is_relayed = line.strip_prefix('+') == Some(RELAYS_VALKEY);
                self.is_valkey = is_relayed || refused && self.step == SyncHandshakeStep::Vendor;
                self.next_step();
            }
            SyncHandshakeStep::Ask => return self.handle_psync_reply(line),
            SyncHandshakeStep::Snapshot => {
                let (id, offset, ancestry) = self.full.clone().expect("set by the previous step");
                return Ok(Some(HandshakeAction::FullResync { id, offset, ancestry, snapshot: parse_framing(line)? }));
            }
        }
        Ok(None)
    }

    fn handle_psync_reply(&mut self, line: &str) -> Result<Option<HandshakeAction>, HandshakeError> {
        let mut words = line.split(' ');
        match (words.next(), words.next(), words.next(), words.next(), words.next()) {
            (Some("+CONTINUE"), id, ancestry, None, None) => {
                if let Some(id) = id
                    && !is_id(id)
                {
                    return Err(HandshakeError(format!("continues with \"{id}\", which is not a replication id")));
                }
                if self.options.position.is_none() {
                    return Err(HandshakeError("continues a stream that was never started".into()));
                }
                Ok(Some(HandshakeAction::Continue {
                    id: id.map(str::to_owned),
                    ancestry: parse_ancestry(line, ancestry, u64::MAX)?,
                }))
            }
            (Some("+FULLRESYNC"), Some(id), Some(offset), ancestry, None) if is_id(id) => {
                let offset =
                    offset.parse().map_err(|_| HandshakeError(format!("sent \"{line}\" with an invalid offset")))?;
                self.full = Some((id.to_owned(), offset, parse_ancestry(line, ancestry, offset)?));
                self.next_step();
                Ok(None)
            }
            _ => {
                self.psync_error = line.strip_prefix('-').map(str::to_owned);
                Err(HandshakeError(format!("answered PSYNC with \"{}\"", line.trim_start_matches('-'))))
            }
        }
    }
}

/// Parses the ancestry in a line of the primary. It is empty if the word is missing.
fn parse_ancestry(line: &str, word: Option<&str>, offset: u64) -> Result<Ancestry, HandshakeError> {
    let ancestry = word.map(|word| Ancestry::parse(word, offset)).transpose();
    ancestry.map(Option::unwrap_or_default).map_err(|why| HandshakeError(format!("sent \"{line}\": {why}")))
}

fn parse_framing(line: &str) -> Result<SnapshotFraming, HandshakeError> {
    let unknown = || HandshakeError(format!("announced its snapshot with \"{line}\""));
    let header = line.strip_prefix('$').ok_or_else(unknown)?;
    match header.strip_prefix("EOF:") {
        Some(mark) => mark.as_bytes().try_into().map(SnapshotFraming::EofMark).map_err(|_| unknown()),
        None => header.parse().map(SnapshotFraming::Length).map_err(|_| unknown()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123456789012345678901234567890123456789";

    /// Answers each command of a replica with the next line. Returns the commands and the last result.
    fn run_handshake(
        options: HandshakeOptions,
        answers: &[&str],
    ) -> (Vec<String>, Result<HandshakeAction, HandshakeError>) {
        let mut handshake = SyncHandshake::new(options);
        let (mut sent, mut answers) = (Vec::new(), answers.iter());
        loop {
            match handshake.advance() {
                Ok(HandshakeAction::Send(bytes)) => {
                    let command = String::from_utf8(bytes).unwrap();
                    let command: Vec<&str> = command.split("\r\n").skip(2).step_by(2).collect();
                    sent.push(command.join(" "));
                }
                Ok(HandshakeAction::Read) => match answers.next() {
                    // Feed it in two pieces, as it may arrive from a socket.
                    Some(answer) => {
                        handshake.feed(&answer.as_bytes()[..1]);
                        handshake.feed(&answer.as_bytes()[1..]);
                        handshake.feed(b"\r\n");
                    }
                    None => return (sent, Ok(HandshakeAction::Read)),
                },
                end => return (sent, end),
            }
        }
    }

    #[test]
    fn a_new_replica_gets_a_full_resync() {
        let options = HandshakeOptions { listening_port: 7001, ..HandshakeOptions::default() };
        let full = format!("+FULLRESYNC {ID} 17");
        let mark = format!("$EOF:{ID}");
        let (sent, end) = run_handshake(options.clone(), &["+PONG", "+OK", "+OK", "+OK", "-ERR no", &full, &mark]);
        assert_eq!(
            sent,
            [
                "PING",
                "REPLCONF listening-port 7001",
                "REPLCONF capa eof capa psync2",
                "REPLCONF capa larder",
                "REPLCONF version 9.0.0",
                "PSYNC ? -1"
            ]
        );
        let snapshot = SnapshotFraming::EofMark(ID.as_bytes().try_into().unwrap());
        assert_eq!(
            end,
            Ok(HandshakeAction::FullResync { id: ID.into(), offset: 17, ancestry: Ancestry::default(), snapshot })
        );
        let (_, end) = run_handshake(options, &["+PONG", "+OK", "+OK", "-ERR no", "-ERR no", &full, "\n\n$1234"]);
        assert_eq!(
            end,
            Ok(HandshakeAction::FullResync {
                id: ID.into(),
                offset: 17,
                ancestry: Ancestry::default(),
                snapshot: SnapshotFraming::Length(1234)
            })
        );
    }

    #[test]
    fn a_returning_replica_authenticates_and_continues() {
        let options = HandshakeOptions {
            user: "r".into(),
            password: "secret".into(),
            listening_port: 1,
            announced_ip: "10.0.0.1".into(),
            position: Some((ID.into(), 99)),
            requests_failover: false,
            node: Some((ID.into(), 5)),
            proof: None,
        };
        let answers =
            ["-NOAUTH Authentication required.", "+OK", "+OK", "+OK", "+OK", "+OK", "+OK", "+OK", "+CONTINUE"];
        let (sent, end) = run_handshake(options, &answers);
        assert_eq!(sent[1], "AUTH r secret");
        assert_eq!(sent[3], "REPLCONF ip-address 10.0.0.1");
        assert_eq!(sent[6], format!("REPLCONF node-id {ID} memory 5"));
        assert_eq!(sent[8], format!("PSYNC {ID} 100"));
        assert_eq!(end, Ok(HandshakeAction::Continue { id: None, ancestry: Ancestry::default() }));
    }

    #[test]
    fn a_node_of_the_cluster_needs_no_user() {
        let proof = Some((ID.into(), "p".into()));
        let options = HandshakeOptions { password: "secret".into(), proof, ..HandshakeOptions::default() };
        let sent = |answers: &[&str]| run_handshake(options.clone(), answers).0;
        let noauth = "-NOAUTH Authentication required.";
        let known = sent(&[noauth, "+OK"]);
        assert_eq!(known[1..], [format!("CLUSTER PEER {ID} p"), "REPLCONF listening-port 0".into()]);
        let (_, refused) = run_handshake(options.clone(), &[noauth, "-ERR no"]);
        assert_eq!(refused, Err(HandshakeError(r#"answered CLUSTER PEER with "ERR no""#.into())));
    }

    #[test]
    fn a_primary_may_send_its_ancestry() {
        let options = HandshakeOptions { position: Some((ID.into(), 99)), ..HandshakeOptions::default() };
        let result = |words: &str| {
            let full = format!("+FULLRESYNC {ID} {words}");
            run_handshake(options.clone(), &["+PONG", "+OK", "+OK", "+OK", "-ERR no", &full, "$5"]).1
        };
        let shared = |end: Result<HandshakeAction, HandshakeError>| match end {
            Ok(HandshakeAction::FullResync { offset: 900, ancestry, .. }) => ancestry.shared_until(ID),
            other => panic!("{other:?}"),
        };
        assert_eq!(shared(result("900")), None);
        let other = "f".repeat(40);
        assert_eq!(shared(result(&format!("900 {ID}:70"))), Some(70));
        assert_eq!(shared(result(&format!("900 {other}:70"))), None);
        assert_eq!(shared(result(&format!("900 {other}:70,{ID}:900"))), Some(900));
        let rejects = |words: &str, why: &str| {
            assert_eq!(result(words), Err(HandshakeError(format!("sent \"+FULLRESYNC {ID} {words}\": {why}"))));
        };
        rejects("900 x", "\"x\" is not a replication id with an offset");
        rejects("900 x:1", "\"x:1\" is not a replication id with an offset");
        rejects(&format!("900 {ID}:-1"), "\"-1\" is not an offset");
        rejects(&format!("900 {ID}:901"), "a fork point is beyond the current offset, 900");
        rejects(&format!("900 {}", vec![format!("{ID}:1"); 17].join(",")), "there are more than 16 fork points");
        let more = format!("+FULLRESYNC {ID} 900 {ID}:70 1");
        assert_eq!(
            result(&more["+FULLRESYNC ".len() + 41..]),
            Err(HandshakeError(format!("answered PSYNC with \"{more}\"")))
        );
        let on = format!("+CONTINUE {other} {ID}:70");
        let end = run_handshake(options, &["+PONG", "+OK", "+OK", "+OK", "-ERR no", &on]).1;
        assert_eq!(
            end,
            Ok(HandshakeAction::Continue {
                id: Some(other),
                ancestry: Ancestry::parse(&format!("{ID}:70"), 70).unwrap()
            })
        );
    }

    #[test]
    fn a_primary_that_steps_down_requests_a_failover() {
        let options = HandshakeOptions {
            position: Some((ID.into(), 99)),
            requests_failover: true,
            ..HandshakeOptions::default()
        };
        let mut handshake = SyncHandshake::new(options.clone());
        for _ in 0..6 {
            while handshake.advance() != Ok(HandshakeAction::Read) {}
            assert!(!handshake.has_sent_psync());
            handshake.feed(b"+OK\r\n");
        }
        let Ok(HandshakeAction::Send(question)) = handshake.advance() else { panic!("PSYNC is next") };
        assert!(question.ends_with(b"$3\r\n100\r\n$8\r\nFAILOVER\r\n"), "{}", question.escape_ascii());
        assert!(handshake.has_sent_psync());
        handshake.feed(b"-ERR no\r\n");
        assert!(handshake.advance().is_err());
        assert_eq!(handshake.psync_error(), Some("ERR no"));
    }

    #[test]
    fn invalid_replies_are_rejected_and_quoted() {
        let known = || HandshakeOptions { position: Some((ID.into(), 99)), ..HandshakeOptions::default() };
        let result = |options, answers: &[&str]| run_handshake(options, answers).1.unwrap_err().0;
        assert_eq!(result(known(), &["-ERR go away"]), "answered PING with \"ERR go away\"");
        let with = |answer| ["+PONG", "+OK", "+OK", "+OK", "-ERR no", answer];
        assert_eq!(result(known(), &with("+CONTINUE xyz")), "continues with \"xyz\", which is not a replication id");
        assert_eq!(
            result(HandshakeOptions::default(), &with("+CONTINUE")),
            "continues a stream that was never started"
        );
        assert_eq!(result(known(), &with("-LOADING wait")), "answered PSYNC with \"LOADING wait\"");
        let full = format!("+FULLRESYNC {ID} -1");
        assert_eq!(result(known(), &with(&full)), format!("sent \"{full}\" with an invalid offset"));
        let full = format!("+FULLRESYNC {ID} 1");
        let mut with_snapshot = with(&full).to_vec();
        with_snapshot.push("$EOF:short");
        assert_eq!(result(known(), &with_snapshot), "announced its snapshot with \"$EOF:short\"");
        let long = "x".repeat(5000);
        let mut handshake = SyncHandshake::new(known());
        handshake.advance().unwrap();
        handshake.feed(long.as_bytes());
        assert_eq!(handshake.advance(), Err(HandshakeError("sent 5000 bytes without a line ending".into())));
    }

    #[test]
    fn valkey_is_told_from_redis_and_larder() {
        for (answers, is_valkey) in
            [(&["-ERR no"][..], false), (&["+OK", "-ERR no"], true), (&["+OK", "+OK"], false), (&["+VALKEY"], true)]
        {
            let mut handshake = SyncHandshake::new(HandshakeOptions::default());
            handshake.feed(([&["+PONG", "+OK", "+OK", "+OK"], answers].concat().join("\r\n") + "\r\n").as_bytes());
            while handshake.advance() != Ok(HandshakeAction::Read) {}
            assert_eq!((handshake.has_sent_psync(), handshake.is_valkey()), (true, is_valkey), "{answers:?}");
        }
    }
}
