//! `RENAME`, `RENAMENX` and `COPY` between two shards.
//!
//! ```text
//! destination:  CLUSTER WATCH    notices writes to the key from now on
//! source:       CLUSTER HOLD     delays writes to the key, and returns its value with a digest   (COPY: CLUSTER EXPORT)
//! destination:  CLUSTER PLACE    stores it, and replies once the replicas in sync have it
//! source:       CLUSTER REMOVE   deletes the key if it still has the hold and that digest
//! ```
//!
//! The source is deleted last, so whichever node fails, one of the keys has the value. A write ends a hold that has lapsed, and
//! a failover or a slot move loses it. The command then starts over, and replaces only its own earlier copy, unchanged.
//!
//! While replicas are slow, `CLUSTER RENEW` extends the hold, and `CLUSTER CONFIRM` waits for them again. Others can already see the
//! copy, so a write to the source in that time would double the value.
//!
//! The watch protects the writes of others. A copy that comes after the hold may have lapsed overwrites none of them, and the
//! command starts over. A copy is removed again only if it was the last write.
//!
//! If the source is gone by the last step, the copy is removed again. Otherwise it would outlive a flush or an invalidation, or
//! double a value that a client has taken after the hold had lapsed.

use super::fan_out::{UNEXPECTED_REPLY, split};
use super::steps::{NextStep, StepRequest, Steps, bulk, encoded_error, is_null};
use crate::cluster::ClusterView;
use crate::row::TransferKind;
use larder_request::error_reply::ErrorReply;
use larder_wire::slot;

/// How often the source may turn out to have changed.
const ROUNDS_MAX: usize = 16;

const BOTH_WRITTEN: &[u8] =
    b"-ERR the keys are on different shards, and were written during the transfer; neither was deleted\r\n";

const SOURCE_TAKEN: &[u8] =
    b"-ERR the keys are on different shards, and the source was deleted after it had been copied\r\n";

/// The replies of `CLUSTER PLACE` beside 0: the destination was missing or had this command's copy, or had another value.
const CREATED: &[u8] = b":1\r\n";
const OVERWRITTEN: &[u8] = b":2\r\n";

/// The reply of `CLUSTER CONFIRM` if `CLUSTER PLACE` had failed. It is null if the node knows nothing of it.
const NOT_PLACED: &[u8] = b":-1\r\n";

/// The replies of `CLUSTER REMOVE`. Only expiry, eviction, a flush or an invalidation takes a key that is held.
const CHANGED: &[u8] = b":0\r\n";
const REMOVED: &[u8] = b":1\r\n";
const GONE_WHILE_HELD: &[u8] = b":2\r\n";
const GONE: &[u8] = b":3\r\n";

pub struct Transfer {
    kind: TransferKind,
    source: Box<[u8]>,
    destination: Box<[u8]>,
    /// The database of the destination, if the command names one.
    pub db: Option<usize>,
    /// Whether an existing destination is overwritten.
    pub replaces: bool,
    /// Identifies the hold in the whole cluster.
    token: String,
    step: TransferStep,
    has_watch: bool,
    has_hold: bool,
    /// The digest of the value that was read last.
    digest: Vec<u8>,
    placed: PlacedCopy,
    /// Whether the copy has overwritten a value of the destination.
    has_overwritten: bool,
    rounds: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TransferStep {
    Watch,
    Read,
    Place,
    Renew,
    Confirm,
    Remove,
    /// The copy is removed. The command counts as done before the deletion of its source, or as too late.
    TakeBack {
        is_done: bool,
    },
}

/// What earlier rounds have stored at the destination, by its digest.
enum PlacedCopy {
    None,
    /// Replicas may lack it, so a failover may have lost it.
    Unconfirmed(Vec<u8>),
    Confirmed(Vec<u8>),
}

impl Transfer {
    pub fn new(kind: TransferKind, source: &[u8], destination: &[u8], token: String) -> Transfer {
        Transfer {
            kind,
            source: source.into(),
            destination: destination.into(),
            db: None,
            replaces: kind == TransferKind::Rename,
            token,
            step: TransferStep::Watch,
            has_watch: false,
            has_hold: false,
            digest: Vec::new(),
            placed: PlacedCopy::None,
            has_overwritten: false,
            rounds: 0,
        }
    }

    fn watch(&mut self) -> Vec<StepRequest> {
        self.step = TransferStep::Watch;
        vec![StepRequest::for_key(&self.destination, &[b"CLUSTER", b"WATCH", &self.destination, self.token.as_bytes()])]
    }

    fn after_watch(&mut self, reply: &[u8]) -> NextStep {
        if reply != b"+OK\r\n" {
            return fail(reply);
        }
        self.has_watch = true;
        NextStep::Send(self.read())
    }

    fn read(&mut self) -> Vec<StepRequest> {
        self.step = TransferStep::Read;
        vec![match self.kind {
            TransferKind::Copy => StepRequest::for_key(&self.source, &[b"CLUSTER", b"EXPORT", &self.source]),
            _ => StepRequest::for_key(&self.source, &[b"CLUSTER", b"HOLD", &self.source, self.token.as_bytes()]),
        }]
    }

    fn after_read(&mut self, reply: &[u8]) -> NextStep {
        if is_null(reply) {
            return match (&self.placed, self.kind) {
                (PlacedCopy::None, TransferKind::Copy) => NextStep::Finish(b":0\r\n".to_vec()),
                (PlacedCopy::None, _) => NextStep::Finish(encoded_error(&ErrorReply::NoSuchKey)),
                (_, TransferKind::Copy) => self.succeed(),
                _ => self.take_back(false),
            };
        }
        let words: Option<Vec<&[u8]>> = split(reply).and_then(|words| words.into_iter().map(bulk).collect());
        let Some([digest, value @ ..]) = words.as_deref() else { return fail(reply) };
        self.has_hold = self.kind != TransferKind::Copy;
        self.digest = digest.to_vec();
        let expected = match &self.placed {
            PlacedCopy::Confirmed(placed) => placed.clone(),
            PlacedCopy::Unconfirmed(placed) if self.replaces => [b"?", &placed[..]].concat(),
            PlacedCopy::None if self.replaces => b"ANY".to_vec(),
            // An equal value may be the copy of another command, which has won.
            PlacedCopy::Unconfirmed(_) | PlacedCopy::None => b"NONE".to_vec(),
        };
        let event: &[u8] = if self.kind == TransferKind::Copy { b"COPY" } else { b"RENAME" };
        let mut words = vec![&b"CLUSTER"[..], b"PLACE", &self.destination, event, self.token.as_bytes(), &expected];
        words.extend(value);
        self.step = TransferStep::Place;
        NextStep::Send(vec![StepRequest { db: self.db, ..StepRequest::for_key(&self.destination, &words) }])
    }

    fn after_place(&mut self, reply: &[u8]) -> NextStep {
        match reply {
            CREATED | OVERWRITTEN if self.kind == TransferKind::Copy => self.succeed(),
            CREATED | OVERWRITTEN => {
                self.has_overwritten |= reply == OVERWRITTEN;
                self.placed = PlacedCopy::Confirmed(self.digest.clone());
                NextStep::Send(self.remove())
            }
            b":0\r\n" if matches!(self.placed, PlacedCopy::None) => NextStep::Finish(reply.to_vec()),
            b":0\r\n" => NextStep::Finish(BOTH_WRITTEN.to_vec()),
            _ if reply.starts_with(b"-NOTDURABLE ") => {
                self.step = TransferStep::Confirm;
                NextStep::StartOver(reply.to_vec())
            }
            _ => fail(reply),
        }
    }

    fn renew(&mut self) -> Vec<StepRequest> {
        self.step = TransferStep::Renew;
        vec![StepRequest::for_key(&self.source, &[b"CLUSTER", b"RENEW", &self.source, self.token.as_bytes()])]
    }

    fn confirm(&mut self) -> Vec<StepRequest> {
        self.step = TransferStep::Confirm;
        let words = [&b"CLUSTER"[..], b"CONFIRM", &self.destination, self.token.as_bytes()];
        vec![StepRequest::for_key(&self.destination, &words)]
    }

    fn after_confirm(&mut self, reply: &[u8]) -> NextStep {
        if is_null(reply) {
            // The destination has another primary, which may have the copy.
            self.has_overwritten |= self.replaces || !matches!(self.placed, PlacedCopy::None);
            self.placed = PlacedCopy::Unconfirmed(self.digest.clone());
        } else if reply != NOT_PLACED {
            return self.after_place(reply);
        }
        NextStep::Send(self.watch())
    }

    fn remove(&mut self) -> Vec<StepRequest> {
        self.step = TransferStep::Remove;
        let words = [&b"CLUSTER"[..], b"REMOVE", &self.source, self.token.as_bytes(), &self.digest];
        vec![StepRequest::for_key(&self.source, &words)]
    }

    fn after_remove(&mut self, reply: &[u8]) -> NextStep {
        self.rounds += 1;
        self.has_hold &= !reply.starts_with(b":");
        match reply {
            REMOVED => self.succeed(),
            GONE_WHILE_HELD => self.take_back(true),
            GONE => self.take_back(false),
            CHANGED if self.rounds < ROUNDS_MAX => NextStep::Send(self.watch()),
            CHANGED => NextStep::Finish(BOTH_WRITTEN.to_vec()),
            _ => fail(reply),
        }
    }

    fn take_back(&mut self, is_done: bool) -> NextStep {
        let (PlacedCopy::Confirmed(digest) | PlacedCopy::Unconfirmed(digest)) = &self.placed else {
            return NextStep::Finish(encoded_error(&ErrorReply::NoSuchKey));
        };
        // A command that was too late must leave the destination as it was, which is no longer possible.
        if !is_done && self.has_overwritten {
            return NextStep::Finish(SOURCE_TAKEN.to_vec());
        }
        self.step = TransferStep::TakeBack { is_done };
        let words = [&b"CLUSTER"[..], b"REMOVE", &self.destination, self.token.as_bytes(), digest, b"COPY"];
        NextStep::Send(vec![StepRequest::for_key(&self.destination, &words)])
    }

    fn after_taking_back(&self, reply: &[u8], is_done: bool) -> NextStep {
        match reply {
            CHANGED | REMOVED | GONE if is_done => self.succeed(),
            REMOVED => NextStep::Finish(encoded_error(&ErrorReply::NoSuchKey)),
            CHANGED | GONE => NextStep::Finish(SOURCE_TAKEN.to_vec()),
            _ => fail(reply),
        }
    }

    fn succeed(&self) -> NextStep {
        NextStep::Finish(if self.kind == TransferKind::Rename { b"+OK\r\n".to_vec() } else { b":1\r\n".to_vec() })
    }
}

/// Ends the command with a node's error.
fn fail(reply: &[u8]) -> NextStep {
    NextStep::Finish(if reply.starts_with(b"-") { reply.to_vec() } else { UNEXPECTED_REPLY.to_vec() })
}

impl Steps for Transfer {
    fn begin(&mut self, _: &ClusterView) -> Result<Vec<StepRequest>, ErrorReply> {
        Ok(match self.step {
            TransferStep::Renew | TransferStep::Confirm if self.has_hold => self.renew(),
            TransferStep::Renew | TransferStep::Confirm => self.confirm(),
            TransferStep::Remove => self.remove(),
            TransferStep::Watch | TransferStep::Read | TransferStep::Place | TransferStep::TakeBack { .. } => {
                self.watch()
            }
        })
    }

    fn advance(&mut self, replies: &[Option<&[u8]>], _: &[u8], _: &ClusterView, _: u64) -> NextStep {
        let [Some(reply)] = replies else { return NextStep::Wait };
        match self.step {
            TransferStep::Watch => self.after_watch(reply),
            TransferStep::Read => self.after_read(reply),
            TransferStep::Place => self.after_place(reply),
            // Whether the hold has lasted shows when the source is deleted.
            TransferStep::Renew => NextStep::Send(self.confirm()),
            TransferStep::Confirm => self.after_confirm(reply),
            TransferStep::Remove => self.after_remove(reply),
            TransferStep::TakeBack { is_done } => self.after_taking_back(reply, is_done),
        }
    }

    fn is_repeatable(&self) -> bool {
        matches!(self.step, TransferStep::Watch | TransferStep::Read | TransferStep::Renew | TransferStep::Confirm)
    }

    fn undo(&mut self, is_finished: bool) -> Vec<StepRequest> {
        let mut keys = Vec::new();
        // Others may see the copy in these steps, which go on where they were.
        let needs_hold = matches!(self.step, TransferStep::Renew | TransferStep::Confirm | TransferStep::Remove);
        if self.has_hold && (is_finished || !needs_hold) {
            self.has_hold = false;
            keys.push(&self.source);
        }
        if self.has_watch && is_finished {
            keys.push(&self.destination);
        }
        let token = self.token.as_bytes();
        keys.into_iter().map(|key| StepRequest::for_key(key, &[b"CLUSTER", b"UNHOLD", key, token])).collect()
    }

    fn slots(&self) -> Vec<u16> {
        let mut slots = vec![slot::of(&self.destination).number()];
        if self.kind != TransferKind::Copy {
            slots.push(slot::of(&self.source).number());
        }
        slots
    }

    fn byte_len(&self) -> usize {
        self.source.len() + self.destination.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The words of the first request, with spaces between them.
    fn request(next: NextStep) -> String {
        let NextStep::Send(requests) = next else { panic!("nothing is sent") };
        let text = String::from_utf8_lossy(&requests[0].request).into_owned();
        text.lines().filter(|line| !line.starts_with(['*', '$'])).collect::<Vec<_>>().join(" ")
    }

    const VALUE: &[u8] = b"*2\r\n$6\r\ndigest\r\n$5\r\nvalue\r\n";

    #[test]
    fn after_a_failover_renamenx_does_not_take_an_equal_value_for_its_copy() {
        let mut transfer = Transfer::new(TransferKind::RenameIfNew, b"a", b"b", "token".to_owned());
        transfer.after_read(VALUE);
        transfer.after_place(b"-NOTDURABLE A replica in sync has not confirmed it\r\n");
        assert_eq!(request(transfer.after_confirm(b"$-1\r\n")), "CLUSTER WATCH b token");
        assert_eq!(request(transfer.after_read(VALUE)), "CLUSTER PLACE b RENAME token NONE value");
        assert!(matches!(transfer.after_place(b":0\r\n"), NextStep::Finish(reply) if reply == BOTH_WRITTEN));
    }

    #[test]
    fn a_refused_deletion_keeps_the_hold_and_a_refused_copy_ends_it() {
        let mut transfer = Transfer::new(TransferKind::Rename, b"a", b"b", "token".to_owned());
        transfer.after_read(VALUE);
        assert_eq!(request(NextStep::Send(transfer.undo(false))), "CLUSTER UNHOLD a token");
        transfer.after_read(VALUE);
        assert_eq!(request(transfer.after_place(CREATED)), "CLUSTER REMOVE a token digest");
        assert!(transfer.undo(false).is_empty());
    }
}
