//! A connection to one node.

use crate::{Endpoint, ImportError};
use larder_wire::connection::{self, Connection};
use larder_wire::resp::Reply;
use std::time::{Duration, Instant, SystemTime};

/// The name of all connections, in `CLIENT LIST`.
pub const CLIENT_NAME: &str = "larder-import";

/// The codes of error replies after which a request may succeed later.
const TEMPORARY_ERRORS: [&str; 7] =
    ["CLUSTERDOWN ", "TRYAGAIN ", "LOADING ", "BUSY ", "MASTERDOWN ", "RATELIMIT ", "READONLY "];

/// A connection that has logged in. Its errors name the node.
pub struct Link {
    pub address: String,
    connection: Connection,
    database: u64,
    /// The time of a request that costs the node nothing.
    pub round_trip: Duration,
    /// How far the node's clock is ahead of this machine's, give or take half a round trip.
    pub clock_offset_ms: i64,
}

impl Link {
    pub fn open(endpoint: &Endpoint, address: &str) -> Result<Link, ImportError> {
        let connection = endpoint.connect(address)?;
        let mut link = Link {
            address: address.to_owned(),
            connection,
            database: 0,
            round_trip: Duration::MAX,
            clock_offset_ms: 0,
        };
        if !endpoint.login.is_empty() {
            let words: Vec<&[u8]> =
                [&b"AUTH"[..]].into_iter().chain(endpoint.login.iter().map(Vec::as_slice)).collect();
            if let Reply::Error(reply) = link.io(|connection| connection.call(&words))? {
                return Err(ImportError::Login { address: link.address, reply: text(&reply) });
            }
        }
        // Reads of the importer should not change which keys the node evicts. Both commands are optional.
        link.io(|connection| connection.pipeline(&[["CLIENT", "SETNAME", CLIENT_NAME], ["CLIENT", "NO-TOUCH", "ON"]]))?;
        (0..3).try_for_each(|_| link.read_clock())?;
        Ok(link)
    }

    fn read_clock(&mut self) -> Result<(), ImportError> {
        let (sent, sent_ms) = (Instant::now(), now_ms());
        let reply = self.io(|connection| connection.call(&["TIME"]))?;
        if sent.elapsed() < self.round_trip {
            self.round_trip = sent.elapsed();
            if let Some([seconds, micros]) = reply.as_slice()
                && let (Some(seconds), Some(micros)) = (seconds.as_int(), micros.as_int())
            {
                let node_ms = seconds.saturating_mul(1000).saturating_add(micros / 1000);
                self.clock_offset_ms = node_ms.saturating_sub(sent_ms + self.round_trip.as_millis() as i64 / 2);
            }
        }
        Ok(())
    }

    pub fn io<T>(
        &mut self,
        io: impl FnOnce(&mut Connection) -> Result<T, connection::Error>,
    ) -> Result<T, ImportError> {
        io(&mut self.connection).map_err(|error| ImportError::Connection { address: self.address.clone(), error })
    }

    /// Sends a command. An error reply is an error.
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Reply, ImportError> {
        match self.io(|connection| connection.call(words))? {
            Reply::Error(reply) => Err(refusal(&self.address, words, &reply)),
            reply => Ok(reply),
        }
    }

    /// Waits for the reply, since later commands would reach another database after an error.
    pub fn select(&mut self, number: u64) -> Result<(), ImportError> {
        if self.database != number {
            self.call(&["SELECT", &number.to_string()]).map_err(|error| match error {
                ImportError::Refused { address, reply, .. } if reply.starts_with("ERR ") => {
                    ImportError::NoDatabase { address, number }
                }
                error => error,
            })?;
            self.database = number;
        }
        Ok(())
    }
}

pub fn is_temporary(reply: &[u8]) -> bool {
    TEMPORARY_ERRORS.iter().any(|code| reply.starts_with(code.as_bytes()))
}

/// The error for an error reply. It names the command with its subcommand or key, but no value.
pub fn refusal(address: &str, words: &[impl AsRef<[u8]>], reply: &[u8]) -> ImportError {
    let address = address.to_owned();
    let shown = |word: &[u8]| word[..word.len().min(100)].escape_ascii().to_string();
    let request = words.iter().take(2).map(|word| shown(word.as_ref())).collect::<Vec<_>>().join(" ");
    match text(reply) {
        reason if is_temporary(reply) => ImportError::Unavailable { address, reason },
        reply if reply.starts_with("NOAUTH ") => ImportError::Login { address, reply },
        reply => ImportError::Refused { address, request, reply },
    }
}

/// Turns the refusal of an optional command into `None`.
pub fn optional<T>(result: Result<T, ImportError>) -> Result<Option<T>, ImportError> {
    match result {
        Err(ImportError::Refused { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// An error reply as one line for a terminal.
pub fn text(reply: &[u8]) -> String {
    String::from_utf8_lossy(reply).trim_end().replace(char::is_control, " ")
}

/// This machine's time since 1970.
pub fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as i64)
}
