//! Copies and compares a large value. It is put together under another name, so the target never has a part of it.

use crate::digest::{Digest, LargeDigest};
use crate::link::{now_ms, optional};
use crate::pieces::{PieceReader, PieceSize, ValueType};
use crate::proof::NAME_MARK;
use crate::side::{Request, Side};
use crate::streams::{self, StreamInfo, StreamReader};
use crate::transfer::{CopyOutcome, EXPIRY_TOLERANCE_MS, Transfer};
use crate::values::{self, KeyState, write_problem};
use crate::watch::Watch;
use crate::{ImportError, KeyProblem};
use larder_wire::resp::Reply;
use larder_wire::slot;
use std::sync::LazyLock;

/// What a killed importer leaves of a large value expires after this time.
const TEMPORARY_TTL_MS: &[u8] = b"600000";

/// How a large value can be read.
pub enum Route {
    Pieces(ValueType),
    Stream(StreamInfo),
    Whole,
    Impossible(KeyProblem),
}

/// Ends the work on a key, or the step.
enum Obstacle {
    Key(KeyProblem),
    Import(ImportError),
}

impl From<ImportError> for Obstacle {
    fn from(error: ImportError) -> Obstacle {
        match error {
            ImportError::Refused { .. } => Obstacle::Key(KeyProblem::Refused(error.to_string())),
            error => Obstacle::Import(error),
        }
    }
}

impl Transfer<'_, '_> {
    /// `bytes` is the key's memory on the source.
    pub fn route(&mut self, key: &[u8], bytes: u64) -> Result<Route, ImportError> {
        let source = &mut self.pair.source;
        let reply = optional(source.call_for(self.database, key, &[b"TYPE", key]))?;
        let name = reply.as_ref().and_then(Reply::as_bytes).unwrap_or_default();
        if let Some(kind) = ValueType::named(name) {
            return Ok(Route::Pieces(kind));
        }
        if name == b"stream"
            && let Some(info) = optional(StreamInfo::read(source, self.database, key))?
            && !info.needs_dump()
        {
            return Ok(Route::Stream(info));
        }
        // The buffer of the reply is somewhat larger than the value.
        let room = source.room();
        let fits = name == b"none" || bytes.saturating_add(bytes / 4) <= room;
        Ok(if fits { Route::Whole } else { Route::Impossible(KeyProblem::NoRoom { bytes, room }) })
    }

    /// Copies a large value, in pieces if its type allows that.
    pub fn copy_large(&mut self, key: &[u8], bytes: u64) -> Result<CopyOutcome, ImportError> {
        if !self.pair.may_overwrite(self.database, key)
            && self.pair.target.call_for(self.database, key, &[b"EXISTS", key]).ok() == Some(Reply::Int(1))
        {
            self.pair.target.databases.insert(self.database);
            if self.compare_large(key, bytes)?.is_some() {
                return Ok(CopyOutcome::Failed(KeyProblem::Taken));
            }
            self.pair.ownership.share(self.database, key);
            return Ok(CopyOutcome::Shared);
        }
        let temporary = temporary_name(key);
        let size = self.piece_size(bytes);
        let copied = match self.route(key, bytes)? {
            Route::Whole => return Ok(self.copy(&[key], false)?.remove(0)),
            Route::Impossible(problem) => return Ok(CopyOutcome::Failed(problem)),
            Route::Pieces(kind) => self.copy_pieces(PieceReader::new(kind, self.database, key, size), key, &temporary),
            Route::Stream(info) => self.copy_stream(StreamReader::new(self.database, key, info, size), key, &temporary),
        };
        if !matches!(copied, Ok(CopyOutcome::Written { .. })) {
            // If this fails, the part expires.
            _ = self.discard(&temporary);
        }
        match copied {
            Ok(CopyOutcome::Absent) => Ok(self.delete(&[key])?.remove(0)),
            Ok(outcome) => Ok(outcome),
            // A key that was replaced by one of another type makes the next read fail.
            Err(Obstacle::Key(problem)) => {
                self.watch.map(Watch::catch_up).transpose()?;
                Ok(CopyOutcome::Failed(if self.has_changed(key) { KeyProblem::Busy } else { problem }))
            }
            Err(Obstacle::Import(error)) => Err(error),
        }
    }

    fn copy_pieces(
        &mut self,
        mut reader: PieceReader<'_>,
        key: &[u8],
        temporary: &[u8],
    ) -> Result<CopyOutcome, Obstacle> {
        self.discard(temporary)?;
        let mut bytes = 0;
        while let Some(piece) = reader.next(&mut self.pair.source)? {
            if self.has_changed(key) {
                return Err(Obstacle::Key(KeyProblem::Busy));
            }
            if let Some(request) = piece.write_to(temporary) {
                self.append(request, temporary, bytes > 0)?;
                bytes += piece.bytes() as u64;
            }
        }
        let state = self.read_attributes(key)?;
        self.watch.map(Watch::catch_up).transpose()?;
        if self.has_changed(key) {
            return Err(Obstacle::Key(KeyProblem::Busy));
        }
        self.publish(key, temporary, state, CopyOutcome::Written { bytes, is_stream: false })
    }

    fn copy_stream(
        &mut self,
        mut reader: StreamReader<'_>,
        key: &[u8],
        temporary: &[u8],
    ) -> Result<CopyOutcome, Obstacle> {
        let [exact, portable] = streams::state_payloads(reader.read_state(&mut self.pair.source)?);
        let restore =
            |payload: &[u8]| Request::new(temporary, &[b"RESTORE", temporary, TEMPORARY_TTL_MS, payload, b"REPLACE"]);
        match self.append(restore(&exact), temporary, false) {
            Err(Obstacle::Key(_)) => self.append(restore(&portable), temporary, false)?,
            restored => restored?,
        }
        let mut bytes = exact.len() as u64;
        while let Some(entries) = reader.next(&mut self.pair.source)? {
            self.append(entries.write_to(temporary), temporary, true)?;
            bytes += entries.bytes() as u64;
        }
        self.append(reader.info.set_counters(temporary), temporary, true)?;
        let state = self.read_attributes(key)?;
        self.publish(key, temporary, state, CopyOutcome::Written { bytes, is_stream: true })
    }

    fn piece_size(&self, value_bytes: u64) -> PieceSize {
        PieceSize::new(self.pair.read_bytes_max(), self.pair.source.room(), value_bytes)
    }

    fn has_changed(&self, key: &[u8]) -> bool {
        self.watch.is_some_and(|watch| watch.contains(key))
    }

    fn discard(&mut self, temporary: &[u8]) -> Result<(), ImportError> {
        self.pair.target.run(self.database, &[Request::new(temporary, &[b"UNLINK", temporary])]).map(drop)
    }

    /// Writes a piece, and renews the TTL of the part that has arrived.
    fn append(&mut self, request: Request, temporary: &[u8], has_begun: bool) -> Result<(), Obstacle> {
        self.pair.pace(self.progress)?;
        self.pair.target.databases.insert(self.database);
        let request = request.and(&[b"PTTL", temporary]).and(&[b"PEXPIRE", temporary, TEMPORARY_TTL_MS]);
        let replies = self.pair.target.run(self.database, &[request])?.remove(0);
        if let Some(problem) = write_problem(&replies)? {
            return Err(Obstacle::Key(problem));
        }
        // Without its TTL, the key is a new one.
        if has_begun && replies[replies.len() - 2] == Reply::Int(-1) {
            return Err(Obstacle::Key(KeyProblem::Refused("the target has evicted its first part".to_owned())));
        }
        Ok(())
    }

    fn read_attributes(&mut self, key: &[u8]) -> Result<KeyState, ImportError> {
        let options = self.read_options(false);
        Ok(values::read(&mut self.pair.source, self.database, &[key], options)?.remove(0))
    }

    /// Gives the complete value its name and attributes, and returns `written`.
    fn publish(
        &mut self,
        key: &[u8],
        temporary: &[u8],
        state: KeyState,
        written: CopyOutcome,
    ) -> Result<CopyOutcome, Obstacle> {
        let attributes = match state {
            KeyState::Present { attributes, .. } => attributes,
            KeyState::Absent => return Ok(CopyOutcome::Absent),
            KeyState::Unreadable(problem) => return Err(Obstacle::Key(problem)),
        };
        self.pair.target.check_no_writers()?;
        let absent = self.unowned_absent(&[key])?;
        let rename: &[u8] = if self.pair.may_overwrite(self.database, key) { b"RENAME" } else { b"RENAMENX" };
        let replies = self.run_writes(&[Request::new(key, &[rename, temporary, key])], &absent)?.remove(0);
        if let Some(problem) = write_problem(&replies)?.or((replies == [Reply::Int(0)]).then_some(KeyProblem::Taken)) {
            return Err(Obstacle::Key(problem));
        }
        self.pair.ownership.claim(self.database, key);
        let request = match attributes.expiry_ms.map(|expiry| expiry.saturating_add(self.pair.skew_ms(key))) {
            Some(expiry) => Request::new(key, &[b"PEXPIREAT", key, expiry.to_string().as_bytes()]),
            None => Request::new(key, &[b"PERSIST", key]),
        };
        let replies = self.pair.target.run(self.database, &[values::with_labels(request, key, &attributes)])?;
        Ok(write_problem(&replies[0])?.map_or(written, CopyOutcome::Failed))
    }

    pub fn compare_large(&mut self, key: &[u8], bytes: u64) -> Result<Option<KeyProblem>, ImportError> {
        let is_equal = match self.route(key, bytes)? {
            Route::Whole => return Ok(self.compare(&[key])?.remove(0)),
            Route::Impossible(problem) => return Ok(Some(problem)),
            route => match self.compare_with(&[key], self.read_options(false))?.remove(0) {
                Some(problem) => return Ok(Some(problem)),
                None => self.are_contents_equal(&route, key, self.piece_size(bytes)),
            },
        };
        match is_equal {
            Ok(is_equal) => Ok((!is_equal).then_some(KeyProblem::Value)),
            Err(error @ ImportError::Refused { .. }) => Ok(Some(KeyProblem::Refused(error.to_string()))),
            Err(error) => Err(error),
        }
    }

    fn are_contents_equal(&mut self, route: &Route, key: &[u8], size: PieceSize) -> Result<bool, ImportError> {
        let Route::Pieces(kind) = route else {
            return Ok(self.stream_digest(true, key, size)? == self.stream_digest(false, key, size)?);
        };
        let mut digests = [now_ms(); 2].map(LargeDigest::new);
        for (is_source, digest) in [true, false].into_iter().zip(&mut digests) {
            let mut reader = PieceReader::new(*kind, self.database, key, size);
            while let Some(piece) = reader.next(self.side(is_source))? {
                piece.add_to(digest);
                self.pair.pace(self.progress)?;
            }
        }
        let clock_ms = now_ms() + self.pair.source.clock_of(key).0.max(self.pair.target.clock_of(key).0);
        let [source, target] = digests.map(|digest| digest.finish(clock_ms + EXPIRY_TOLERANCE_MS));
        Ok(source == target)
    }

    fn stream_digest(&mut self, is_source: bool, key: &[u8], size: PieceSize) -> Result<Digest, ImportError> {
        let database = self.database;
        let info = StreamInfo::read(self.side(is_source), database, key)?;
        let mut reader = StreamReader::new(database, key, info, size);
        let mut digest = Digest::default();
        digest.add_stream_state(&reader.read_state(self.side(is_source))?);
        while let Some(entries) = reader.next(self.side(is_source))? {
            entries.add_to(&mut digest);
            self.pair.pace(self.progress)?;
        }
        Ok(digest)
    }

    fn side(&mut self, is_source: bool) -> &mut Side {
        if is_source { &mut self.pair.source } else { &mut self.pair.target }
    }
}

/// How the temporary names of this process begin. Several imports may merge into one target at the same time.
static TEMPORARY_PREFIX: LazyLock<String> =
    LazyLock::new(|| format!("{NAME_MARK}{}-{}:", std::process::id(), now_ms()));

/// The name under which a value is put together. It has the slot of the key, so that it can be renamed.
fn temporary_name(key: &[u8]) -> Vec<u8> {
    let slot = slot::of(key);
    let mut name = TEMPORARY_PREFIX.as_bytes().to_vec();
    for number in 0..u32::MAX {
        name.truncate(TEMPORARY_PREFIX.len());
        name.extend_from_slice(number.to_string().as_bytes());
        if slot::of(&name) == slot {
            break;
        }
    }
    name
}

pub fn is_temporary(key: &[u8]) -> bool {
    key.starts_with(TEMPORARY_PREFIX.as_bytes())
}
