//! Sends keys and later writes to the target of a move: small keys with `RESTORE`, large ones in pieces.
//!
//! The target does not serve the slots yet, so clients never see a part of a key. While the pieces are sent, writes to
//! other keys are replayed, and those to the large key wait ([`DeferredWrites`]).

use super::copy_tracker::DbKey;
use super::deferred_writes::DeferredWrites;
use super::target_connection::{TargetConnection, TargetError};
use super::{CONFIRM_MAX, MoveError, OutgoingMove, PAUSE_MIN, StreamCommand};
use larder_engine::Engine;
use larder_operations::slot_keys::{self, KeyCopy, Piece, SharedValue};

/// Keys and bytes that are copied before the stream is read again. The target handles them in one batch, while
/// its clients wait.
const KEYS_BATCH_MAX: usize = 16;
const BYTES_BATCH_MAX: usize = 64 * 1024;

/// The bytes of pieces that are sent before the target's quorum has to confirm them. This bounds the wait of the
/// target's clients, and the lag of its replicas.
const UNCONFIRMED_BYTES_MAX: usize = 1 << 20;

/// What a word adds to these bytes, for the work of inserting it.
const WORD_COST_BYTES: usize = 64;

/// What a batch of keys consisted of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchKind {
    Small,
    /// It ended at a large key.
    Large,
}

/// Why a large key was not sent to its end.
enum Interruption {
    /// A write that cannot be replayed has changed the key.
    Outdated,
    /// The target has evicted the first pieces.
    Evicted,
    Failed(MoveError),
}

impl<E: Into<MoveError>> From<E> for Interruption {
    fn from(error: E) -> Interruption {
        Interruption::Failed(error.into())
    }
}

impl OutgoingMove<'_> {
    /// Copies a batch of the round's keys. A large key stays waiting unless `takes_large` is set.
    pub(super) fn copy(&mut self, takes_large: bool) -> Result<BatchKind, MoveError> {
        let mut bytes = 0;
        for _ in 0..KEYS_BATCH_MAX {
            let Some(key) = self.tracker.next() else { break };
            let keys = self.tracker.take_linked(key);
            let names: Vec<(usize, &[u8])> = keys.iter().map(|key| (key.db, &key.name[..])).collect();
            let copies = slot_keys::copy_keys(self.engine, &names);
            let has_large = copies.iter().any(|copy| large_value(copy).is_some());
            if has_large {
                keys.iter().for_each(|key| self.tracker.mark_large(key));
            }
            if has_large && !takes_large {
                self.tracker.enqueue(keys);
                return Ok(BatchKind::Large);
            }
            self.keys += keys.len() as u64;
            keys.iter().zip(&copies).for_each(|(key, copy)| self.tracker.copied(key.clone(), copy.offset));
            if has_large {
                self.send_large(&keys, &copies)?;
                return Ok(BatchKind::Large);
            }
            for (key, copy) in keys.iter().zip(&copies) {
                bytes += self.send_whole(key, copy, copy.value.as_ref().and_then(|(_, expiry)| *expiry))?;
            }
            if bytes > BYTES_BATCH_MAX {
                break;
            }
        }
        Ok(BatchKind::Small)
    }

    /// Sends a small key, or its absence. Returns the size of its payload.
    fn send_whole(&mut self, key: &DbKey, copy: &KeyCopy, expiry: Option<u64>) -> Result<usize, TargetError> {
        self.connection.select(key.db)?;
        let Some((value, _)) = &copy.value else {
            self.connection.send(&[b"DEL", &key.name])?;
            return Ok(0);
        };
        let payload = value.payload();
        let has_expiry = expiry.is_some();
        let expiry = expiry.unwrap_or(0).to_string();
        let usage = copy.usage.map(|(option, value)| (option, value.to_string()));
        let mut words: Vec<&[u8]> = vec![b"RESTORE", &key.name, expiry.as_bytes(), &payload, b"REPLACE", b"ABSTTL"];
        words.extend(usage.iter().flat_map(|(option, value)| [option.as_bytes(), value.as_bytes()]));
        self.connection.send(&words)?;
        if let SharedValue::String(marker) = value
            && copy.meta.is_marker()
            && has_expiry
        {
            self.connection.send(&[b"CACHE.SET", &key.name, marker, b"PXAT", expiry.as_bytes(), b"NEGATIVE"])?;
        }
        self.send_metadata(key, copy)?;
        if copy.meta.grace_ms() > 0 && has_expiry {
            // `RESTORE` applies no rule. With the write time in place, this gives the value its stale time back.
            self.connection.send(&[b"PEXPIREAT", &key.name, expiry.as_bytes()])?;
        }
        Ok(payload.len())
    }

    /// Sends the tags, the flags and the write time of a key.
    fn send_metadata(&mut self, key: &DbKey, copy: &KeyCopy) -> Result<(), TargetError> {
        let name = &key.name[..];
        self.connection.select(key.db)?;
        if !copy.labels.tags.is_empty() {
            let tags = copy.labels.tags.iter().map(|tag| &tag[..]);
            self.connection.send(&[&b"CACHE.TAG"[..], name].into_iter().chain(tags).collect::<Vec<_>>())?;
        }
        if copy.labels.flags != 0 {
            self.connection.send(&[b"MEMCACHED.FLAGS", name, copy.labels.flags.to_string().as_bytes()])?;
        }
        if let Some(written_ms) = copy.written_ms {
            let written_ms = written_ms.to_string();
            let version = copy.version.map(|version| version.text());
            let mut words: Vec<&[u8]> = vec![b"CACHE.WRITTEN", name, written_ms.as_bytes()];
            words.extend(version.iter().flat_map(|version| [b"VERSION", version.as_bytes()]));
            self.connection.send(&words)?;
        }
        Ok(())
    }

    /// Sends keys of which some are large, then the writes to them in the meantime, and their expiries last.
    fn send_large(&mut self, keys: &[DbKey], copies: &[KeyCopy]) -> Result<(), MoveError> {
        self.deferred.keys.extend(keys.iter().cloned());
        for (key, copy) in keys.iter().zip(copies) {
            let Some(value) = large_value(copy) else {
                self.send_whole(key, copy, None)?;
                continue;
            };
            let mut unconfirmed = 0;
            match value.send_pieces(&key.name, &mut |piece| self.send_piece(key, piece, &mut unconfirmed)) {
                Ok(()) => self.send_metadata(key, copy)?,
                Err(Interruption::Evicted) => {
                    tracing::warn!(shard = %self.target, "this shard has evicted a large key while receiving it");
                    self.connection.send(&[b"DEL", &key.name])?;
                }
                Err(Interruption::Outdated) => {
                    self.tracker.enqueue(std::mem::take(&mut self.deferred).keys);
                    return Ok(());
                }
                Err(Interruption::Failed(error)) => return Err(error),
            }
        }
        Ok(self.send_deferred()?)
    }

    /// Sends a piece. `unconfirmed` counts the bytes since the last confirmation.
    fn send_piece(&mut self, key: &DbKey, piece: Piece<'_>, unconfirmed: &mut usize) -> Result<(), Interruption> {
        self.connection.select(key.db)?;
        match piece {
            Piece::Write(words) => {
                self.connection.send(words)?;
                *unconfirmed += words.iter().map(|word| word.len() + WORD_COST_BYTES).sum::<usize>();
            }
            Piece::CheckLength { command, expected } => {
                if self.connection.length(command, &key.name)? != expected {
                    return Err(Interruption::Evicted);
                }
            }
        }
        if *unconfirmed < UNCONFIRMED_BYTES_MAX {
            return Ok(());
        }
        *unconfirmed = 0;
        self.connection.wait_for_replies(CONFIRM_MAX)?;
        self.host.sleep(PAUSE_MIN);
        self.check()?;
        self.replay(self.engine.replication.offset())?;
        if self.tracker.is_waiting(key) { Err(Interruption::Outdated) } else { Ok(()) }
    }

    /// Sends the writes that have waited for large values, and the expiries of their keys.
    fn send_deferred(&mut self) -> Result<(), TargetError> {
        let deferred = std::mem::take(&mut self.deferred);
        let connection = &mut self.connection;
        for write in deferred.writes {
            connection.select(write.db)?;
            connection.send(&write.words.words().iter().collect::<Vec<_>>())?;
        }
        deferred.keys.iter().try_for_each(|key| send_expiry(self.engine, connection, key))
    }
}

fn large_value(copy: &KeyCopy) -> Option<&SharedValue> {
    copy.value.as_ref().map(|(value, _)| value).filter(|value| value.is_large())
}

/// Replays a command on these keys at the target, or defers it.
pub(super) fn replay_write(
    engine: &Engine,
    connection: &mut TargetConnection<'_>,
    deferred: &mut DeferredWrites,
    command: &StreamCommand<'_>,
    keys: &[DbKey],
) -> Result<(), MoveError> {
    if deferred.concerns(keys) {
        deferred.keys.extend(keys.iter().cloned());
        deferred.push(command.db, command.words);
        return if deferred.is_full() { Err(MoveError::LargeKeyTooBusy) } else { Ok(()) };
    }
    connection.select(command.db)?;
    connection.send_raw(command.bytes)?;
    if keys.len() > 1 {
        // A key that was renamed before its expiry was sent has arrived without it.
        keys.iter().try_for_each(|key| send_expiry(engine, connection, key))?;
    }
    Ok(())
}

/// Sends the present expiry of a key. Writes that are replayed later lead to the same one.
fn send_expiry(engine: &Engine, connection: &mut TargetConnection<'_>, key: &DbKey) -> Result<(), TargetError> {
    connection.select(key.db)?;
    match slot_keys::expiry_of(engine, key.db, &key.name) {
        Some(expiry) => connection.send(&[b"PEXPIREAT", &key.name, expiry.to_string().as_bytes()]),
        None => connection.send(&[b"PERSIST", &key.name]),
    }
}
