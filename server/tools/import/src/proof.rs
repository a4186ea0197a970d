//! Tries each command that a copy needs with a real payload, without changing either side.
//!
//! A `RESTORE` with an expiry in the past is a dry run: the server checks the permission, loads the value, and drops it.

use crate::ImportError;
use crate::audit::DRY_RUN_MARK;
use crate::link::{self, optional};
use crate::pair::Pair;
use crate::side::{Request, Side};
use crate::values::write_problem;
use larder_persist::rdb::{self, RdbValue};
use larder_remote::NodeError;
use larder_wire::resp::Reply;
use larder_wire::slot;

/// How the names of the importer's own keys end or begin.
pub const NAME_MARK: &str = "larder-import:";

/// The keys of the source among which a sample is chosen, and the most memory that it may take.
const SAMPLE_KEYS: usize = 100;
const SAMPLE_BYTES_MAX: i64 = 64 << 10;

/// The names that are tried to find one for each primary.
const NAMES_MAX: u32 = 10_000;

/// A key that the source's user may read, and a payload. Permissions may depend on the name, so probes extend it.
#[derive(Default)]
pub struct Sample {
    key: Vec<u8>,
    /// `None` if the key is large or of unknown size, or if the source is empty.
    payload: Option<Vec<u8>>,
    /// Whether the source has no keys.
    is_of_empty_source: bool,
    /// Whether the source answers `MEMORY USAGE`.
    pub has_sizes: bool,
    /// Whether it answers `OBJECT IDLETIME`.
    pub has_idle_times: bool,
}

impl Sample {
    pub fn take(source: &mut Side) -> Result<Sample, ImportError> {
        let (database, keys) = some_keys(source)?;
        let request = |key: &Vec<u8>| {
            let request = Request::new(key, &[b"PTTL", key]);
            request.and(&[b"MEMORY", b"USAGE", key]).and(&[b"OBJECT", b"IDLETIME", key])
        };
        let replies = source.run(database, &keys.iter().map(request).collect::<Vec<_>>())?;
        let is_of_empty_source = source.key_count() == 0;
        let mut sample = None;
        for (key, replies) in keys.into_iter().zip(replies) {
            if replies[0].is_error() {
                continue;
            }
            let is_small = replies[1].as_int().is_some_and(|bytes| bytes <= SAMPLE_BYTES_MAX);
            let dump = if is_small { optional(source.call_for(database, &key, &[b"DUMP", &key]))? } else { None };
            let payload = dump.and_then(|reply| Some(reply.as_bytes()?.to_vec()));
            let found = Sample {
                key,
                payload,
                is_of_empty_source,
                has_sizes: !replies[1].is_error(),
                has_idle_times: !replies[2].is_error(),
            };
            if is_small {
                return Ok(found);
            }
            sample.get_or_insert(found);
        }
        Ok(sample.unwrap_or(Sample { is_of_empty_source, ..Sample::default() }))
    }

    /// The names with which to try a side, and whether they are unused. Its user may be limited to patterns that only real
    /// names match.
    fn probe_names(&self, side: &mut Side) -> Result<(Vec<Vec<u8>>, bool), ImportError> {
        let names = self.unused_names(side);
        Ok(match optional(side.call_for(0, &names[0], &[b"PTTL", &names[0]]))? {
            Some(_) => (names, true),
            None if self.is_of_empty_source => (Vec::new(), false),
            None => (vec![self.key.clone()], false),
        })
    }

    /// For each primary of a side, a name that no key has. With a hash tag, all names have the same owner.
    fn unused_names(&self, side: &Side) -> Vec<Vec<u8>> {
        let mut owners = Vec::new();
        let mut names = Vec::new();
        for number in 0..NAMES_MAX {
            let name = [&self.key[..self.key.len().min(200)], format!(":{NAME_MARK}{number}").as_bytes()].concat();
            let owner = side.map.owner(slot::of(&name).index()).ok();
            if !owners.contains(&owner) {
                owners.push(owner);
                names.push(name);
            }
            if names.len() == side.map.primaries.len() {
                break;
            }
        }
        names
    }
}

/// A database of the source and some of its keys, followed by a name that no key has.
fn some_keys(source: &mut Side) -> Result<(u64, Vec<Vec<u8>>), ImportError> {
    let mut used = source.primaries.iter().filter_map(|(address, info)| Some((address, info.databases().next()?.0)));
    let (address, database) = used.next().unwrap_or((&source.map.primaries[0], 0));
    let mut keys = source.scan(&address.clone(), database, b"0", SAMPLE_KEYS)?.keys;
    keys.truncate(SAMPLE_KEYS);
    keys.push(NAME_MARK.into());
    Ok((database, keys))
}

/// Fails unless the source can be read and the target written. With `compares`, the target must be readable, too.
pub fn prove(pair: &mut Pair<'_>, compares: bool) -> Result<(), ImportError> {
    let Pair { source, target, sample, .. } = pair;
    prove_reads(source, sample).map_err(unproven("read from the source"))?;
    prove_writes(target, sample).map_err(unproven("written to the target"))?;
    if compares {
        prove_reads(target, sample).map_err(unproven("compared"))?;
    }
    Ok(())
}

/// Why an import in the other direction would fail with the same addresses, if it would.
pub fn way_back_obstacle(pair: &mut Pair<'_>) -> Result<Option<String>, ImportError> {
    // A replica takes no writes.
    if pair.source.replica().is_some() {
        return Ok(None);
    }
    // The target's payloads are converted to this format if the source refuses them.
    let sample = Sample { key: pair.sample.key.clone(), payload: None, ..pair.sample };
    match prove_reads(&mut pair.target, &sample).and_then(|()| prove_writes(&mut pair.source, &sample)) {
        Ok(()) | Err(ImportError::TargetFull(_) | ImportError::Unavailable { .. }) => Ok(None),
        Err(error @ ImportError::Refused { .. }) => {
            Ok(Some(format!("an import back to the source would fail with these addresses: {error}")))
        }
        Err(error) => Err(error),
    }
}

fn unproven(action: &'static str) -> impl Fn(ImportError) -> ImportError {
    move |error| match error {
        ImportError::Refused { .. } => ImportError::Unproven { action, cause: Box::new(error) },
        error => error,
    }
}

fn prove_reads(side: &mut Side, sample: &Sample) -> Result<(), ImportError> {
    let time: &[u8] = if side.version >= (7, 0) { b"PEXPIRETIME" } else { b"PTTL" };
    let (names, are_unused) = sample.probe_names(side)?;
    for name in names {
        // A real key may be large.
        if !are_unused && sample.payload.is_none() {
            side.call_for(0, &name, &[time, &name])?;
            continue;
        }
        // A server checks the permission when it queues a command. Running it would count as a miss. Closing the
        // connection discards the transaction.
        let mut link = side.nodes.endpoint.connect_to(side.map.owner(slot::of(&name).index())?)?;
        let replies = link.io(|connection| connection.pipeline(&[&[&b"MULTI"[..]][..], &[b"DUMP", &name]]))?;
        if let Reply::Error(reply) = &replies[1]
            && (reply.starts_with(b"NOPERM ") || reply.starts_with(b"ERR "))
        {
            return Err(link.refused(&["DUMP"], reply).into());
        }
        side.call_for(0, &name, &[time, &name])?;
    }
    Ok(())
}

/// A refused sample may be of a rare type, or need conversion. So it is a string in the oldest format that decides.
fn prove_writes(side: &mut Side, sample: &Sample) -> Result<(), ImportError> {
    let portable = rdb::dump_for_replicas(&RdbValue::String(NAME_MARK.as_bytes().to_vec()));
    let (names, are_unused) = sample.probe_names(side)?;
    for name in names {
        let is_accepted = match &sample.payload {
            Some(payload) => optional(dry_run(side, &name, payload, are_unused))?.is_some(),
            None => false,
        };
        if !is_accepted {
            dry_run(side, &name, &portable, are_unused)?;
        }
    }
    Ok(())
}

fn dry_run(side: &mut Side, name: &[u8], payload: &[u8], is_unused: bool) -> Result<(), ImportError> {
    let request = Request::new(name, &[DRY_RUN_MARK[0], DRY_RUN_MARK[1], name]);
    let request = request.and(&[b"RESTORE", name, b"1", payload, b"ABSTTL"]);
    let request = if is_unused { request.and(&[b"UNLINK", name]) } else { request };
    let replies = side.run(0, &[request])?.remove(0);
    write_problem(&replies[1..])?;
    let address = side.map.owner(slot::of(name).index())?;
    for (command, reply) in ["RESTORE", "UNLINK"].into_iter().zip(&replies[1..]) {
        if let Reply::Error(reply) = reply
            && !reply.starts_with(b"BUSYKEY ")
        {
            let advice = if reply.starts_with(b"ERR DUMP") { ". It must be Redis 7.0 or later" } else { "" };
            return Err(NodeError::refused(address, &[command], (link::text(reply) + advice).as_bytes()).into());
        }
    }
    Ok(())
}
