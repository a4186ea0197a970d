//! Recording writes in the replication stream.
//!
//! Commands are recorded after they ran, while their stripes are still locked. So the stream agrees with the order of
//! changes to every key. A command is recorded with its own words, unless its handler calls `Ctx::replicate`. The
//! recorded form must have the same effect whenever and wherever it runs.
//!
//! Commands that changed nothing are skipped. The store's listener records expired and evicted keys as deletions. A
//! transaction is collected and recorded as a whole.

use super::Replication;
use crate::clients::Client;
use larder_base::number::Digits;
use larder_replication::command_encoding::{self, reset, with_scratch};
use larder_request::words::RequestWords;
use larder_store::{ChangeKind, Key, KeyChange, LockedKeys, Store, StripeSet};
use std::cell::RefCell;
use std::sync::atomic::Ordering::Relaxed;

/// What this thread collects for the stream.
#[derive(Default)]
struct Recorder {
    /// The commands to record in place of the running one, and their number.
    out: Vec<u8>,
    commands: usize,
    /// Commands that follow these or the command's own words, in one transaction with them, and their number.
    also: Vec<u8>,
    also_commands: usize,
    /// A command that follows them, outside their transaction.
    addition: Vec<u8>,
    /// Whether the handler has chosen what to record, which may be nothing.
    is_chosen: bool,
    /// Whether a command that is recorded is running.
    is_running: bool,
    /// Keys evicted during the command: stripe, database, key.
    evicted: Vec<(usize, usize, Box<[u8]>)>,
    transaction: Option<PendingTransaction>,
    /// The empty buffer of the last transaction.
    spare: Vec<u8>,
}

/// The transaction collected so far.
struct PendingTransaction {
    /// The stripes that stay locked until it ends.
    held: StripeSet,
    bytes: Vec<u8>,
    commands: usize,
    /// The databases of the first and the last command.
    databases: Option<(usize, usize)>,
}

thread_local! {
    static RECORDER: RefCell<Recorder> = RefCell::default();
}

impl PendingTransaction {
    fn add(&mut self, db: usize, bytes: &[u8], commands: usize) {
        match &mut self.databases {
            None => self.databases = Some((db, db)),
            Some((_, last)) if *last != db => {
                command_encoding::push_select(&mut self.bytes, db);
                *last = db;
            }
            Some(_) => {}
        }
        self.bytes.extend_from_slice(bytes);
        self.commands += commands;
    }
}

/// Starts to record a command.
pub fn begin_recording() {
    RECORDER.with_borrow_mut(|recorder| {
        recorder.out.clear();
        recorder.addition.clear();
        recorder.also.clear();
        recorder.also_commands = 0;
        recorder.evicted.clear();
        (recorder.commands, recorder.is_chosen, recorder.is_running) = (0, false, true);
    });
}

/// Ends [`begin_recording`], and appends the command to the stream. Returns the offset after it, unless there is nothing
/// to record or a transaction collects it.
#[inline]
pub fn end_recording(replication: &Replication, db: usize, words: RequestWords<'_>, is_changed: bool) -> Option<u64> {
    RECORDER.with_borrow_mut(|recorder| {
        recorder.is_running = false;
        if !recorder.is_chosen && is_changed {
            command_encoding::push_command(&mut recorder.out, words.iter());
            recorder.commands = 1;
        }
        if recorder.also_commands > 0 {
            recorder.out.extend_from_slice(&recorder.also);
            recorder.commands += recorder.also_commands;
            reset(&mut recorder.also);
        }
        let Recorder { out, commands, addition, transaction, .. } = recorder;
        let offset = match transaction {
            _ if *commands == 0 && addition.is_empty() => None,
            Some(transaction) => {
                transaction.add(db, out, *commands);
                if !addition.is_empty() {
                    transaction.add(db, addition, 1);
                }
                None
            }
            None => {
                wrap_in_transaction(out, *commands);
                if !addition.is_empty() {
                    out.extend_from_slice(addition);
                }
                Some(replication.append((db, db), out))
            }
        };
        reset(out);
        reset(addition);
        offset
    })
}

/// The keys that were evicted during the last command, each after its stripe and database.
#[inline]
pub fn take_evicted() -> Vec<(usize, usize, Box<[u8]>)> {
    RECORDER.with_borrow_mut(|recorder| std::mem::take(&mut recorder.evicted))
}

/// Records these words in place of the running command. Several calls add up.
pub fn record<'a>(words: impl ExactSizeIterator<Item = &'a [u8]>) {
    RECORDER.with_borrow_mut(|recorder| {
        recorder.is_chosen = true;
        recorder.commands += 1;
        command_encoding::push_command(&mut recorder.out, words);
    });
}

/// Records a command after whatever the running one records, in one transaction with that.
pub fn record_also(words: &[&[u8]]) {
    RECORDER.with_borrow_mut(|recorder| {
        recorder.also_commands += 1;
        command_encoding::push_command(&mut recorder.also, words.iter().copied());
    });
}

/// Records a command after those of [`record`], outside their transaction.
pub fn record_addition(words: &[&[u8]]) {
    RECORDER.with_borrow_mut(|recorder| {
        command_encoding::push_command(&mut recorder.addition, words.iter().copied());
    });
}

/// Records nothing in place of the running command.
pub fn record_nothing() {
    RECORDER.with_borrow_mut(|recorder| recorder.is_chosen = true);
}

/// Wraps several commands in a transaction, so that a replica never stops between them.
#[inline]
fn wrap_in_transaction(bytes: &mut Vec<u8>, commands: usize) {
    const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
    const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";
    if commands > 1 {
        bytes.reserve_exact(MULTI.len() + EXEC.len());
        bytes.extend_from_slice(MULTI);
        bytes.rotate_right(MULTI.len());
        bytes.extend_from_slice(EXEC);
    }
}

/// A transaction whose commands are collected until [`TransactionRecorder::end`].
pub struct TransactionRecorder<'a> {
    replication: &'a Replication,
    store: &'a Store,
    is_on: bool,
}

impl<'a> TransactionRecorder<'a> {
    /// Starts a transaction. `held` are the stripes that stay locked until its end; all of them if the caller holds the
    /// barrier.
    pub fn begin(replication: &'a Replication, store: &'a Store, held: StripeSet) -> TransactionRecorder<'a> {
        let is_on = replication.records_writes();
        if is_on {
            RECORDER.with_borrow_mut(|recorder| {
                let bytes = std::mem::take(&mut recorder.spare);
                recorder.transaction = Some(PendingTransaction { held, bytes, commands: 0, databases: None });
            });
        }
        TransactionRecorder { replication, store, is_on }
    }

    /// Records the transaction while its stripes are still locked. Returns the offset after it, if there was anything
    /// to record.
    pub fn end(mut self) -> Option<u64> {
        self.flush()
    }

    fn flush(&mut self) -> Option<u64> {
        if !std::mem::take(&mut self.is_on) {
            return None;
        }
        let PendingTransaction { held, mut bytes, commands, databases } =
            RECORDER.with_borrow_mut(|recorder| recorder.transaction.take())?;
        wrap_in_transaction(&mut bytes, commands);
        let offset = databases.map(|databases| self.replication.append(databases, &mut bytes));
        reset(&mut bytes);
        RECORDER.with_borrow_mut(|recorder| recorder.spare = bytes);
        let offset = offset?;
        if held == StripeSet::ALL {
            self.replication.raise_floor(offset);
        } else {
            held.iter().for_each(|stripe| self.store.set_replication_offset(stripe, offset));
        }
        Some(offset)
    }
}

impl Drop for TransactionRecorder<'_> {
    fn drop(&mut self) {
        // If a handler panics, the changes of the commands before it remain, so record them.
        self.flush();
    }
}

impl Replication {
    /// Records a key or fields that the store has removed on its own. The caller holds the stripe.
    pub fn record_removal(&self, store: &Store, stripe: usize, db: usize, change: &KeyChange) {
        match change.kind {
            ChangeKind::MadeStale { at_ms } if self.records_writes() => {
                self.record_past_expiry(store, stripe, db, &change.key, at_ms)
            }
            ChangeKind::Expired | ChangeKind::Evicted | ChangeKind::Invalidated | ChangeKind::FieldsExpired { .. }
                if self.records_writes() =>
            {
                if change.kind == ChangeKind::Evicted {
                    RECORDER.with_borrow_mut(|recorder| {
                        if recorder.is_running {
                            recorder.evicted.push((stripe, db, change.key.clone()));
                        }
                    });
                }
                self.record_deletion(store, stripe, db, &change.key, &change.fields);
            }
            _ => {}
        }
    }

    /// Appends one command to the stream. Returns the offset after it.
    fn append_command(&self, db: usize, words: &[&[u8]]) -> u64 {
        with_scratch(|bytes| {
            command_encoding::push_command(bytes, words.iter().copied());
            self.append((db, db), bytes)
        })
    }

    /// Records a command that concerns no key, outside any command.
    pub fn record_statement(&self, words: &[&[u8]]) {
        self.append_command(self.selected(), words);
    }

    /// Records the deletion of a key outside any command. The caller holds its stripe.
    pub fn record_delete(&self, store: &Store, db: usize, key: Key<'_>) {
        if self.records_writes() {
            store.set_replication_offset(key.place.stripe(), self.append_command(db, &[b"DEL", key.bytes]));
        }
    }

    /// Records that the node has removed all keys with a prefix. The caller holds the barrier.
    pub fn record_clear(&self, db: usize, prefix: &[u8]) {
        if self.records_writes() {
            self.raise_floor(self.append_command(db, &[b"CACHE.CLEAR", prefix]));
            self.wake_feed_if_needed();
        }
    }

    /// Records a further command about a key, ahead of the running one. The caller holds the key's stripe.
    pub fn record_extra(&self, store: &Store, client: Option<&Client>, db: usize, key: Key<'_>, words: &[&[u8]]) {
        let offset = self.append_command(db, words);
        store.set_replication_offset(key.place.stripe(), offset);
        client.iter().for_each(|client| client.last_write_offset.store(offset, Relaxed));
    }

    /// Records a key that was loaded outside any command: a `RESTORE`, and commands for what that does not carry. The caller
    /// holds its stripe.
    pub fn record_restore(&self, keys: &LockedKeys<'_>, store: &Store, db: usize, key: Key<'_>, payload: &[u8]) {
        let Some(entry) = keys.entry(key) else { return };
        let mut bytes = Vec::with_capacity(key.bytes.len() + payload.len() + 64);
        let mut push = |command: &str, args: &[&[u8]]| {
            let words = [&[command.as_bytes(), key.bytes], args].concat();
            command_encoding::push_command(&mut bytes, words.into_iter());
        };
        let expiry = entry.expiry().unwrap_or(0).to_string();
        push("RESTORE", &[expiry.as_bytes(), payload, b"ABSTTL", b"REPLACE"]);
        if entry.cache_meta().is_marker() {
            let mut marker = Vec::new();
            entry.value().append_to(&mut marker);
            push("CACHE.SET", &[&marker, b"PXAT", expiry.as_bytes(), b"NEGATIVE"]);
        }
        let labels = keys.labels(key);
        if !labels.tags.is_empty() {
            push("CACHE.TAG", &Vec::from_iter(labels.tags.iter().map(|tag| &tag[..])));
        }
        if labels.flags != 0 {
            push("MEMCACHED.FLAGS", &[labels.flags.to_string().as_bytes()]);
        }
        if let Some(date) = entry.write_time() {
            push("CACHE.WRITTEN", &[date.unix_ms(keys.context().now_ms).to_string().as_bytes()]);
        }
        store.set_replication_offset(key.place.stripe(), self.append((db, db), &mut bytes));
    }

    /// Records the deletion of a key, or of some of its fields.
    pub fn record_deletion(&self, store: &Store, stripe: usize, db: usize, key: &[u8], fields: &[Box<[u8]>]) {
        match fields {
            [] => self.record_unsolicited(store, stripe, db, &[b"DEL", key]),
            fields => {
                let mut words = vec![&b"HDEL"[..], key];
                words.extend(fields.iter().map(|field| &field[..]));
                self.record_unsolicited(store, stripe, db, &words);
            }
        }
    }

    /// Records that a key expired at a time that has passed.
    fn record_past_expiry(&self, store: &Store, stripe: usize, db: usize, key: &[u8], at_ms: u64) {
        self.record_unsolicited(store, stripe, db, &[b"PEXPIREAT", key, Digits::new().format(at_ms).as_bytes()]);
    }

    /// Records something that no command has done. The caller holds the stripe.
    pub fn record_unsolicited(&self, store: &Store, stripe: usize, db: usize, words: &[&[u8]]) {
        with_scratch(|bytes| {
            command_encoding::push_command(bytes, words.iter().copied());
            RECORDER.with_borrow_mut(|recorder| match &mut recorder.transaction {
                // If the transaction does not hold the stripe, another command may write the key before it ends.
                Some(transaction) if transaction.held.contains(stripe) => transaction.add(db, bytes, 1),
                _ => store.set_replication_offset(stripe, self.append((db, db), bytes)),
            });
        });
    }
}
