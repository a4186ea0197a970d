//! Copies and compares given keys, with a bounded number of bytes in flight.

use crate::digest::{Digest, without_footer};
use crate::link::now_ms;
use crate::pair::Pair;
use crate::pieces::{self, PieceReader, ValueType};
use crate::side::{Request, Side};
use crate::values::{self, Attributes, KeyState, ReadOptions, write_problem};
use crate::watch::Watch;
use crate::{ImportError, KeyProblem, Progress};
use larder_persist::rdb::{self, LoadNote, value_type};
use larder_wire::resp::Reply;

/// Values that take more memory on the source are large.
pub const LARGE_BYTES: u64 = 4 << 20;

/// The size that is assumed if the source does not tell it.
const UNKNOWN_BYTES: u64 = 64 << 10;

/// Expiry times may differ by this much. A key that expires as soon may be missing on one side.
const EXPIRY_TOLERANCE_MS: i64 = 1000;

/// What a killed importer leaves of a large value expires after this time.
const TEMPORARY_TTL_MS: &[u8] = b"600000";

/// What became of a key on the target.
pub enum CopyOutcome {
    Written {
        bytes: u64,
        is_stream: bool,
    },
    Deleted,
    /// Neither side has it.
    Absent,
    Failed(KeyProblem),
}

/// The work on keys of one database.
pub struct Transfer<'a, 'b> {
    pub pair: &'a mut Pair<'b>,
    pub database: u64,
    /// That of the source.
    pub watch: Option<&'a Watch>,
    pub progress: Progress,
}

impl Transfer<'_, '_> {
    /// The memory of each key on the source, or `None` if it is missing.
    pub fn sizes(&mut self, keys: &[Vec<u8>]) -> Result<Vec<Option<u64>>, ImportError> {
        if !self.pair.source.databases.contains(&self.database) {
            return Ok(vec![None; keys.len()]);
        }
        let has_sizes = self.pair.has_sizes;
        let request = |key: &Vec<u8>| {
            if has_sizes {
                Request::new(key, &[b"MEMORY", b"USAGE", key])
            } else {
                Request::new(key, &[b"EXISTS", key])
            }
        };
        let replies = self.pair.source.run(self.database, &keys.iter().map(request).collect::<Vec<_>>())?;
        let size = |replies: &Vec<Reply>| match replies[0] {
            Reply::Int(bytes) if has_sizes => Some(bytes.unsigned_abs()),
            Reply::Null | Reply::Int(0) => None,
            _ => Some(UNKNOWN_BYTES),
        };
        Ok(replies.iter().map(size).collect())
    }

    fn read_options(&self, value: bool) -> ReadOptions {
        ReadOptions { value, labels: self.pair.has_labels() }
    }

    /// Copies whole values.
    pub fn copy(&mut self, keys: &[&[u8]]) -> Result<Vec<CopyOutcome>, ImportError> {
        let options = self.read_options(true);
        let states = values::read(&mut self.pair.source, self.database, keys, options)?;
        self.warn_of_rounding(keys, &states);
        let request = |(key, state): (&&[u8], &KeyState)| match state {
            KeyState::Present { payload, attributes } => {
                values::restore(key, payload, attributes, self.pair.skew_ms(key))
            }
            KeyState::Absent | KeyState::Unreadable(_) => Request::new(key, &[b"UNLINK", key]),
        };
        let requests: Vec<Request> = keys.iter().zip(&states).map(request).collect();
        let replies = self.pair.target.run(self.database, &requests)?;
        let mut problems = replies.iter().map(|replies| write_problem(replies)).collect::<Result<Vec<_>, _>>()?;
        self.copy_refused(keys, &states, &mut problems)?;
        let outcome = |((state, problem), replies): ((KeyState, _), &Vec<Reply>)| match (state, problem) {
            (KeyState::Unreadable(problem), _) | (_, Some(problem)) => CopyOutcome::Failed(problem),
            (KeyState::Present { payload, .. }, _) => {
                CopyOutcome::Written { bytes: payload.len() as u64, is_stream: values::is_stream(&payload) }
            }
            (KeyState::Absent, _) => deletion(replies),
        };
        Ok(states.into_iter().zip(problems).zip(&replies).map(outcome).collect())
    }

    /// Only Valkey's JSON documents can be more exact than their copies.
    fn warn_of_rounding(&mut self, keys: &[&[u8]], states: &[KeyState]) {
        let is_rounded = |state: &KeyState| {
            matches!(state, KeyState::Present { payload, .. }
                if payload.first() == Some(&value_type::MODULE_2) && rdb::notes_of(payload).contains(&LoadNote::RoundedNumbers))
        };
        if !self.pair.source.nodes.is_larder() && self.pair.target.nodes.is_larder() {
            for (key, _) in keys.iter().zip(states).filter(|(_, state)| is_rounded(state)) {
                self.pair.warn(&format!("in the document \"{}\", {}", key.escape_ascii(), LoadNote::RoundedNumbers));
            }
        }
    }

    /// Tries the values that the target has refused in another format. Deletes the old values of those that still fail.
    fn copy_refused(
        &mut self,
        keys: &[&[u8]],
        states: &[KeyState],
        problems: &mut [Option<KeyProblem>],
    ) -> Result<(), ImportError> {
        let (mut retried, mut requests) = (Vec::new(), Vec::new());
        for (at, (key, state)) in keys.iter().zip(states).enumerate() {
            let (KeyState::Present { payload, attributes }, Some(_)) = (state, &problems[at]) else { continue };
            match values::restore_portably(key, payload, attributes, self.pair.skew_ms(key)) {
                Ok(request) => {
                    retried.push(at);
                    requests.push(request);
                }
                Err(problem) => problems[at] = Some(problem),
            }
        }
        for (at, replies) in retried.into_iter().zip(self.pair.target.run(self.database, &requests)?) {
            problems[at] = write_problem(&replies)?;
        }
        let failed: Vec<&[u8]> =
            keys.iter().zip(problems).filter(|(_, problem)| problem.is_some()).map(|(key, _)| *key).collect();
        self.delete(&failed).map(drop)
    }

    /// Deletes keys on the target.
    pub fn delete(&mut self, keys: &[&[u8]]) -> Result<Vec<CopyOutcome>, ImportError> {
        let requests: Vec<Request> = keys.iter().map(|key| Request::new(key, &[b"UNLINK", key])).collect();
        let replies = self.pair.target.run(self.database, &requests)?;
        replies
            .iter()
            .map(|replies| Ok(write_problem(replies)?.map_or(deletion(replies), CopyOutcome::Failed)))
            .collect()
    }

    /// Copies a large value, in pieces if its type allows that. The target never has a part of it under its name.
    pub fn copy_large(&mut self, key: &[u8]) -> Result<CopyOutcome, ImportError> {
        let Some(kind) = ValueType::of(&mut self.pair.source, self.database, key)? else {
            return Ok(self.copy(&[key])?.remove(0));
        };
        let temporary = pieces::temporary_name(key);
        self.delete(&[&temporary])?;
        let outcome = match self.copy_pieces(kind, key, &temporary) {
            Err(error @ ImportError::Refused { .. }) => CopyOutcome::Failed(KeyProblem::Refused(error.to_string())),
            outcome => outcome?,
        };
        match outcome {
            CopyOutcome::Failed(KeyProblem::Busy) => _ = self.delete(&[&temporary])?,
            CopyOutcome::Failed(_) | CopyOutcome::Absent => _ = self.delete(&[&temporary, key])?,
            _ => {}
        }
        Ok(outcome)
    }

    fn copy_pieces(&mut self, kind: ValueType, key: &[u8], temporary: &[u8]) -> Result<CopyOutcome, ImportError> {
        let (mut reader, mut bytes) = (PieceReader::new(kind, self.database, key), 0);
        let has_changed = |watch: Option<&Watch>| watch.is_some_and(|watch| watch.contains(key));
        while let Some(piece) = reader.next(&mut self.pair.source)? {
            if has_changed(self.watch) {
                return Ok(CopyOutcome::Failed(KeyProblem::Busy));
            }
            self.pair.pace(self.progress)?;
            let Some(request) = piece.write_to(temporary) else { continue };
            let request = request.and(&[b"PTTL", temporary]).and(&[b"PEXPIRE", temporary, TEMPORARY_TTL_MS]);
            let replies = self.pair.target.run(self.database, &[request])?.remove(0);
            // Without its TTL, the key is a new one.
            let is_evicted = bytes > 0 && replies[replies.len() - 2] == Reply::Int(-1);
            let evicted = is_evicted.then(|| KeyProblem::Refused("the target has evicted its first part".to_owned()));
            if let Some(problem) = write_problem(&replies)?.or(evicted) {
                return Ok(CopyOutcome::Failed(problem));
            }
            bytes += piece.bytes() as u64;
        }
        let options = self.read_options(false);
        let state = values::read(&mut self.pair.source, self.database, &[key], options)?.remove(0);
        self.watch.map(Watch::catch_up).transpose()?;
        let attributes = match state {
            _ if has_changed(self.watch) => return Ok(CopyOutcome::Failed(KeyProblem::Busy)),
            KeyState::Present { attributes, .. } => attributes,
            KeyState::Absent => return Ok(CopyOutcome::Absent),
            KeyState::Unreadable(problem) => return Ok(CopyOutcome::Failed(problem)),
        };
        let request = Request::new(key, &[b"RENAME", temporary, key]);
        let request = match attributes.expiry_ms.map(|expiry| expiry.saturating_add(self.pair.skew_ms(key))) {
            Some(expiry) => request.and(&[b"PEXPIREAT", key, expiry.to_string().as_bytes()]),
            None => request.and(&[b"PERSIST", key]),
        };
        let replies = self.pair.target.run(self.database, &[values::with_labels(request, key, &attributes)])?;
        Ok(write_problem(&replies[0])?.map_or(CopyOutcome::Written { bytes, is_stream: false }, CopyOutcome::Failed))
    }

    /// Compares whole values, their expiry and their labels.
    pub fn compare(&mut self, keys: &[&[u8]]) -> Result<Vec<Option<KeyProblem>>, ImportError> {
        self.compare_with(keys, self.read_options(true))
    }

    fn compare_with(&mut self, keys: &[&[u8]], options: ReadOptions) -> Result<Vec<Option<KeyProblem>>, ImportError> {
        let sources = values::read(&mut self.pair.source, self.database, keys, options)?;
        let targets = values::read(&mut self.pair.target, self.database, keys, options)?;
        let now_ms = now_ms();
        let difference = |(key, (source, target)): (&&[u8], _)| {
            difference(source, target, now_ms + self.pair.source.clock_of(key).0, self.pair.skew_ms(key))
        };
        Ok(keys.iter().zip(sources.into_iter().zip(targets)).map(difference).collect())
    }

    pub fn compare_large(&mut self, key: &[u8]) -> Result<Option<KeyProblem>, ImportError> {
        let Some(kind) = ValueType::of(&mut self.pair.source, self.database, key)? else {
            return Ok(self.compare(&[key])?.remove(0));
        };
        if let Some(problem) = self.compare_with(&[key], self.read_options(false))?.remove(0) {
            return Ok(Some(problem));
        }
        // Fields that expire while they are read would differ.
        let horizon_ms = now_ms() + 60 * EXPIRY_TOLERANCE_MS;
        let mut digests = [Digest::default(); 2];
        for (is_source, digest) in [true, false].into_iter().zip(&mut digests) {
            let mut reader = PieceReader::new(kind, self.database, key);
            loop {
                let side: &mut Side = if is_source { &mut self.pair.source } else { &mut self.pair.target };
                match reader.next(side) {
                    Ok(Some(piece)) => piece.add_to(digest, horizon_ms),
                    Ok(None) => break,
                    Err(error @ ImportError::Refused { .. }) => {
                        return Ok(Some(KeyProblem::Refused(error.to_string())));
                    }
                    Err(error) => return Err(error),
                }
                self.pair.pace(self.progress)?;
            }
        }
        Ok((digests[0] != digests[1]).then_some(KeyProblem::Value))
    }
}

fn deletion(replies: &[Reply]) -> CopyOutcome {
    if replies[0] == Reply::Int(1) { CopyOutcome::Deleted } else { CopyOutcome::Absent }
}

/// How a key differs. `now_ms` is the time of the source after both reads, and `skew_ms` more that of the target.
fn difference(source: KeyState, target: KeyState, now_ms: i64, skew_ms: i64) -> Option<KeyProblem> {
    let horizon_ms = now_ms + EXPIRY_TOLERANCE_MS;
    let digest = |payload: &[u8]| Digest::of_payload(payload, horizon_ms + skew_ms.saturating_abs());
    let is_expiring = |payload: &[u8], attributes: &Attributes, skew_ms: i64| {
        attributes.expiry_ms.is_some_and(|time| time <= horizon_ms + skew_ms) || digest(payload) == Digest::default()
    };
    match (source, target) {
        (KeyState::Unreadable(problem), _) | (_, KeyState::Unreadable(problem)) => Some(problem),
        (KeyState::Absent, KeyState::Absent) => None,
        (KeyState::Present { payload, attributes }, KeyState::Absent) => {
            (!is_expiring(&payload, &attributes, 0)).then_some(KeyProblem::Missing)
        }
        (KeyState::Absent, KeyState::Present { payload, attributes }) => {
            (!is_expiring(&payload, &attributes, skew_ms)).then_some(KeyProblem::Extra)
        }
        (KeyState::Present { payload, attributes }, KeyState::Present { payload: copy, attributes: copied }) => {
            let is_expiry_equal = match (attributes.expiry_ms, copied.expiry_ms) {
                (Some(time), Some(copy)) => time.saturating_add(skew_ms).abs_diff(copy) <= EXPIRY_TOLERANCE_MS as u64,
                (time, copy) => time == copy,
            };
            if without_footer(&payload) != without_footer(&copy) && digest(&payload) != digest(&copy) {
                Some(KeyProblem::Value)
            } else if !is_expiry_equal {
                Some(KeyProblem::Expiry)
            } else {
                ((attributes.tags, attributes.flags) != (copied.tags, copied.flags)).then_some(KeyProblem::Labels)
            }
        }
    }
}
