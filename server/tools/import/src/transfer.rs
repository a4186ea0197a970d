//! Copies and compares given keys, each as a whole.

use crate::digest::{Digest, without_footer};
use crate::link::now_ms;
use crate::pair::Pair;
use crate::side::Request;
use crate::values::{self, Attributes, KeyState, ReadOptions, write_problem};
use crate::watch::Watch;
use crate::{ImportError, KeyProblem, Progress};
use larder_persist::rdb::{self, LoadNote, value_type};
use larder_wire::resp::{Bytes, Reply};

/// The size that is assumed if the source does not tell it. It is below that of any large value.
const UNKNOWN_BYTES: u64 = 60 << 10;

/// The elements by which the source estimates a size. With its default of 5, a few long ones would go unnoticed.
const SIZE_SAMPLES: &[u8] = b"10000";

/// Expiry times may differ by this much. A key that expires as soon may be missing on one side.
pub const EXPIRY_TOLERANCE_MS: i64 = 1000;

/// Larder reduces later expiry times to about this one, in the year 6429.
const LARDER_EXPIRY_MS_MAX: i64 = 1 << 47;

/// What became of a key on the target.
pub enum CopyOutcome {
    Written {
        bytes: u64,
        is_stream: bool,
    },
    Deleted,
    /// The target has it of its own, with the same value.
    Shared,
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

/// A value on its way to the target.
struct KeyCopy<'a> {
    key: &'a [u8],
    payload: Bytes,
    attributes: Attributes,
    /// The commands for what the payload lacks, which follow once it is written.
    additions: Request,
    /// Why it is not written.
    problem: Option<KeyProblem>,
}

impl Transfer<'_, '_> {
    /// The memory of each key on the source, or `None` if it is missing.
    pub fn sizes(&mut self, keys: &[Vec<u8>]) -> Result<Vec<Option<u64>>, ImportError> {
        if !self.pair.source.databases.contains(&self.database) {
            return Ok(vec![None; keys.len()]);
        }
        let has_sizes = self.pair.sample.has_sizes;
        let request = |key: &Vec<u8>| {
            if has_sizes {
                Request::new(key, &[b"MEMORY", b"USAGE", key, b"SAMPLES", SIZE_SAMPLES])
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

    pub fn read_options(&self, value: bool) -> ReadOptions {
        ReadOptions { value, labels: self.pair.has_labels(), idle_time: false }
    }

    /// Copies whole values. `are_new` says that the target probably lacks the keys. A key that fails keeps its old value.
    pub fn copy(&mut self, keys: &[&[u8]], are_new: bool) -> Result<Vec<CopyOutcome>, ImportError> {
        let options = ReadOptions { idle_time: self.pair.sample.has_idle_times, ..self.read_options(true) };
        let states = values::read(&mut self.pair.source, self.database, keys, options)?;
        let mut copies = Vec::new();
        let mut absent = Vec::new();
        for (&key, state) in keys.iter().zip(&states) {
            match state {
                KeyState::Present { payload, attributes } => {
                    self.warn_of_rounding(key, payload);
                    let additions = Request::empty(key);
                    let attributes = attributes.clone();
                    copies.push(KeyCopy { key, payload: payload.clone(), attributes, additions, problem: None });
                }
                KeyState::Absent => absent.push(key),
                KeyState::Unreadable(_) => {}
            }
        }
        let mut written = self.write(copies, are_new)?.into_iter();
        let mut deleted = self.delete(&absent)?.into_iter();
        let outcome = |state| match state {
            KeyState::Present { .. } => written.next(),
            KeyState::Absent => deleted.next(),
            KeyState::Unreadable(problem) => Some(CopyOutcome::Failed(problem)),
        };
        Ok(states.into_iter().filter_map(outcome).collect())
    }

    /// Only Valkey's JSON documents can be more exact than their copies.
    fn warn_of_rounding(&mut self, key: &[u8], payload: &[u8]) {
        if payload.first() == Some(&value_type::MODULE_2)
            && !self.pair.source.nodes.is_larder()
            && self.pair.target.nodes.is_larder()
            && rdb::notes_of(payload).contains(&LoadNote::RoundedNumbers)
        {
            self.pair.warn(&format!("in the document \"{}\", {}", key.escape_ascii(), LoadNote::RoundedNumbers));
        }
    }

    fn write(&mut self, mut copies: Vec<KeyCopy<'_>>, are_new: bool) -> Result<Vec<CopyOutcome>, ImportError> {
        // A first attempt without REPLACE cannot overwrite what another client has written a moment ago.
        self.restore(copies.iter_mut().collect(), !are_new)?;
        let is_replaceable = |copy: &&mut KeyCopy<'_>| {
            copy.problem == Some(KeyProblem::Taken) && self.pair.may_overwrite(self.database, copy.key)
        };
        let existing = copies.iter_mut().filter(is_replaceable).collect();
        self.restore(existing, true)?;
        let mut converted = Vec::new();
        for copy in copies.iter_mut().filter(|copy| matches!(copy.problem, Some(KeyProblem::Refused(_)))) {
            match values::make_portable(copy.key, &copy.payload) {
                Ok((_, additions)) if !additions.is_empty() && !self.pair.target.has_field_ttls()? => {
                    copy.problem = Some(KeyProblem::Refused("its fields have TTLs, which the target lacks".to_owned()));
                }
                Ok(portable) => {
                    (copy.payload, copy.additions) = portable;
                    converted.push(copy);
                }
                Err(problem) => copy.problem = Some(problem),
            }
        }
        self.restore(converted, true)?;
        let mut additions = Vec::new();
        for copy in &mut copies {
            let request = std::mem::replace(&mut copy.additions, Request::empty(copy.key));
            additions.push(match copy.problem {
                None => values::with_labels(request, copy.key, &copy.attributes),
                Some(_) => Request::empty(copy.key),
            });
        }
        for (copy, replies) in copies.iter_mut().zip(self.pair.target.run(self.database, &additions)?) {
            copy.problem = copy.problem.take().or(write_problem(&replies)?);
        }
        self.share_equal(&copies)?;
        let outcome = |KeyCopy { key, payload, problem, .. }| match problem {
            Some(KeyProblem::Taken) if self.pair.ownership.is_shared(self.database, key) => CopyOutcome::Shared,
            Some(problem) => CopyOutcome::Failed(problem),
            None => CopyOutcome::Written { bytes: payload.len() as u64, is_stream: values::is_stream(&payload) },
        };
        Ok(copies.into_iter().map(outcome).collect())
    }

    /// Sends the payloads. With `overwrites`, they replace the keys that the import may overwrite.
    fn restore(&mut self, copies: Vec<&mut KeyCopy<'_>>, overwrites: bool) -> Result<(), ImportError> {
        if overwrites && !copies.is_empty() {
            self.pair.target.check_no_writers()?;
        }
        let mut requests = Vec::new();
        for KeyCopy { key, payload, attributes, .. } in &copies {
            let replaces = overwrites && self.pair.may_overwrite(self.database, key);
            requests.push(values::restore(key, payload, attributes, self.pair.skew_ms(key), replaces));
        }
        // Even if the replies are lost, later scans must look there.
        if !requests.is_empty() {
            self.pair.target.databases.insert(self.database);
        }
        let absent = self.unowned_absent(&copies.iter().map(|copy| copy.key).collect::<Vec<_>>())?;
        for (copy, replies) in copies.into_iter().zip(self.run_writes(&requests, &absent)?) {
            copy.problem = write_problem(&replies)?;
            if copy.problem.is_none() {
                self.pair.ownership.claim(self.database, copy.key);
            }
        }
        Ok(())
    }

    /// Those of some keys that neither belong to the import nor exist on the target.
    pub fn unowned_absent<'k>(&mut self, keys: &[&'k [u8]]) -> Result<Vec<&'k [u8]>, ImportError> {
        let unowned: Vec<&[u8]> =
            keys.iter().copied().filter(|key| !self.pair.ownership.has(self.database, key)).collect();
        let requests: Vec<Request> = unowned.iter().map(|key| Request::new(key, &[b"EXISTS", key])).collect();
        let replies = self.pair.target.run(self.database, &requests)?;
        Ok(unowned
            .into_iter()
            .zip(replies)
            .filter(|(_, replies)| *replies == [Reply::Int(0)])
            .map(|(key, _)| key)
            .collect())
    }

    /// Runs writes on the target. If their replies are lost, the keys that were `absent` may now be the import's.
    pub fn run_writes(&mut self, requests: &[Request], absent: &[&[u8]]) -> Result<Vec<Vec<Reply>>, ImportError> {
        let replies = self.pair.target.run(self.database, requests);
        if replies.is_err() {
            for key in absent {
                self.pair.ownership.claim(self.database, key);
            }
        }
        replies
    }

    /// Notes which of the names that are taken have the source's value.
    fn share_equal(&mut self, copies: &[KeyCopy<'_>]) -> Result<(), ImportError> {
        let taken = copies.iter().filter(|copy| copy.problem == Some(KeyProblem::Taken));
        let keys: Vec<&[u8]> = taken.map(|copy| copy.key).collect();
        for (key, difference) in keys.iter().zip(self.compare(&keys)?) {
            match difference {
                None => self.pair.ownership.share(self.database, key),
                Some(_) => self.pair.ownership.release(self.database, key),
            }
        }
        Ok(())
    }

    /// Deletes keys on the target, as far as they belong to the import.
    pub fn delete(&mut self, keys: &[&[u8]]) -> Result<Vec<CopyOutcome>, ImportError> {
        let Pair { target, ownership, .. } = &mut *self.pair;
        let is_deletable = |key: &[u8]| target.databases.contains(&self.database) && ownership.has(self.database, key);
        let request = |key: &&[u8]| {
            if is_deletable(key) {
                Request::new(key, &[b"UNLINK", key])
            } else if ownership.is_shared(self.database, key) {
                Request::new(key, &[b"EXISTS", key])
            } else {
                Request::empty(key)
            }
        };
        let requests: Vec<Request> = keys.iter().map(request).collect();
        if keys.iter().any(|key| is_deletable(key)) {
            target.check_no_writers()?;
        }
        let mut outcomes = Vec::new();
        for (key, replies) in keys.iter().zip(target.run(self.database, &requests)?) {
            let has_existed = replies == [Reply::Int(1)];
            let is_kept = has_existed && !ownership.has(self.database, key);
            if let Some(problem) = write_problem(&replies)?.or(is_kept.then_some(KeyProblem::Kept)) {
                outcomes.push(CopyOutcome::Failed(problem));
                continue;
            }
            ownership.release(self.database, key);
            outcomes.push(if has_existed { CopyOutcome::Deleted } else { CopyOutcome::Absent });
        }
        Ok(outcomes)
    }

    /// Compares whole values, their expiry and their labels.
    pub fn compare(&mut self, keys: &[&[u8]]) -> Result<Vec<Option<KeyProblem>>, ImportError> {
        self.compare_with(keys, self.read_options(true))
    }

    pub fn compare_with(
        &mut self,
        keys: &[&[u8]],
        options: ReadOptions,
    ) -> Result<Vec<Option<KeyProblem>>, ImportError> {
        let mut sources = values::read(&mut self.pair.source, self.database, keys, options)?;
        let mut targets = values::read(&mut self.pair.target, self.database, keys, options)?;
        if self.pair.source.nodes.is_larder() || self.pair.target.nodes.is_larder() {
            for state in sources.iter_mut().chain(&mut targets) {
                if let KeyState::Present { attributes, .. } = state {
                    attributes.expiry_ms = attributes.expiry_ms.map(|time| time.min(LARDER_EXPIRY_MS_MAX));
                }
            }
        }
        let now_ms = now_ms();
        let difference = |(key, (source, target)): (&&[u8], _)| {
            difference(source, target, now_ms + self.pair.source.clock_of(key).0, self.pair.skew_ms(key))
        };
        Ok(keys.iter().zip(sources.into_iter().zip(targets)).map(difference).collect())
    }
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
                (Some(time), Some(copy)) => {
                    let is_near = |one: i64, other: i64| one.abs_diff(other) <= EXPIRY_TOLERANCE_MS as u64;
                    let is_reduced = is_near(time, LARDER_EXPIRY_MS_MAX) && is_near(copy, LARDER_EXPIRY_MS_MAX);
                    is_reduced || is_near(time.saturating_add(skew_ms), copy)
                }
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
