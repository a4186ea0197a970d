//! Reads and writes whole values, as payloads of `DUMP`.

use crate::link::{self, now_ms};
use crate::side::{Request, Side};
use crate::{ImportError, KeyProblem};
use larder_base::number::Digits;
use larder_persist::rdb::{self, RdbLimits, RdbValue, value_type};
use larder_types::object::Object;
use larder_wire::resp::{Bytes, Reply};

/// What a key has beside its value.
#[derive(Clone, Default)]
pub struct Attributes {
    /// By the clock of its server, in milliseconds since 1970.
    pub expiry_ms: Option<i64>,
    pub tags: Vec<Bytes>,
    /// Those of memcached clients, as text. Empty for 0.
    pub flags: Vec<u8>,
    /// The seconds since its last use, by which servers choose what to evict.
    pub idle_s: Option<i64>,
}

/// A key as it was read.
pub enum KeyState {
    Absent,
    Present { payload: Bytes, attributes: Attributes },
    Unreadable(KeyProblem),
}

/// What is read of a key.
#[derive(Clone, Copy)]
pub struct ReadOptions {
    /// Without it, the payload is empty.
    pub value: bool,
    /// Tags and flags.
    pub labels: bool,
    pub idle_time: bool,
}

/// Reads keys. One that changes meanwhile may get the expiry of another value; its change is then reported too.
pub fn read(
    side: &mut Side,
    database: u64,
    keys: &[&[u8]],
    options: ReadOptions,
) -> Result<Vec<KeyState>, ImportError> {
    if !side.databases.contains(&database) {
        return Ok(keys.iter().map(|_| KeyState::Absent).collect());
    }
    let is_absolute = side.version >= (7, 0);
    let request = |key: &&[u8]| {
        let read: [&[u8]; 2] = [if options.value { b"DUMP" } else { b"EXISTS" }, key];
        // Before Redis 7.2, a read resets the idle time.
        let request = if options.idle_time {
            Request::new(key, &[b"OBJECT", b"IDLETIME", key]).and(&read)
        } else {
            Request::new(key, &read)
        };
        let request = request.and(&[if is_absolute { b"PEXPIRETIME" } else { b"PTTL" }, key]);
        if options.labels {
            request.and(&[b"CACHE.TAGS", key]).and(&[b"MEMCACHED.GET", key, b"mg", b"f"])
        } else {
            request
        }
    };
    // A TTL counts from before the read, so that a delay does not lengthen it.
    let before_ms = now_ms();
    let replies = side.run(database, &keys.iter().map(request).collect::<Vec<_>>())?;
    let state = |(key, mut replies): (&&[u8], Vec<Reply>)| {
        let idle_s = if options.idle_time { replies.remove(0).as_int() } else { None };
        // Only strings have flags.
        if let Some(Reply::Error(error)) = replies.iter().take(3).find(|reply| reply.is_error()) {
            return KeyState::Unreadable(KeyProblem::Refused(format!("reading it fails: {}", link::text(error))));
        }
        let (payload, time) = match (&replies[0], replies[1].as_int()) {
            (Reply::Bulk(payload), Some(time @ -1..)) => (payload.clone(), time),
            (Reply::Int(1), Some(time @ -1..)) => (Bytes::new(), time),
            _ => return KeyState::Absent,
        };
        let start_ms = if is_absolute { 0 } else { before_ms + side.clock_of(key).0 };
        let tags = replies.get(2).and_then(Reply::as_slice).unwrap_or_default();
        let flags = replies.get(3).and_then(Reply::as_bytes).and_then(|line| line.strip_prefix(b"HD f"));
        let flags = flags.unwrap_or_default().iter().copied().take_while(u8::is_ascii_digit);
        let attributes = Attributes {
            expiry_ms: (time >= 0).then(|| start_ms.saturating_add(time)),
            tags: tags.iter().filter_map(Reply::as_bytes).map(Bytes::copy_from_slice).collect(),
            flags: flags.skip_while(|digit| *digit == b'0').collect(),
            idle_s,
        };
        KeyState::Present { payload, attributes }
    };
    Ok(keys.iter().zip(replies).map(state).collect())
}

/// The request that writes a key. `skew_ms` is added to its expiry. Without `replaces`, an existing key gives `BUSYKEY`.
pub fn restore(key: &[u8], payload: &[u8], attributes: &Attributes, skew_ms: i64, replaces: bool) -> Request {
    let expiry = attributes.expiry_ms.map_or(0, |expiry| expiry.saturating_add(skew_ms).max(1)).to_string();
    let idle_time = attributes.idle_s.filter(|seconds| *seconds > 0).map(|seconds| seconds.to_string());
    let mut words: Vec<&[u8]> = vec![b"RESTORE", key, expiry.as_bytes(), payload, b"ABSTTL"];
    if replaces {
        words.push(b"REPLACE");
    }
    if let Some(seconds) = &idle_time {
        words.extend([b"IDLETIME", seconds.as_bytes()]);
    }
    Request::new(key, &words)
}

/// Adds the commands for the tags and flags of a key.
pub fn with_labels(mut request: Request, key: &[u8], Attributes { tags, flags, .. }: &Attributes) -> Request {
    if !tags.is_empty() {
        request =
            request.and(&[b"CACHE.TAG", key].into_iter().chain(tags.iter().map(|tag| &tag[..])).collect::<Vec<_>>());
    }
    if flags.is_empty() { request } else { request.and(&[b"MEMCACHED.FLAGS", key, flags]) }
}

/// For a server that has refused a payload: the value in the format that all servers read, and the commands that then set
/// the TTLs of its fields. Fails if Larder cannot read the payload either.
pub fn make_portable(key: &[u8], payload: &[u8]) -> Result<(Bytes, Request), KeyProblem> {
    let value = rdb::restore(payload, &RdbLimits::default()).map_err(|error| match error {
        rdb::RestoreError::Type(error) => KeyProblem::Refused(format!("it is {error}")),
        error => KeyProblem::Refused(format!("its payload is invalid: {error}")),
    })?;
    let mut request = Request::empty(key);
    if let RdbValue::Object(Object::Hash(hash)) = &value {
        // At the time 0, no field has expired.
        for (field, expiry) in hash.iter(0).filter_map(|entry| Some((entry.field, entry.expiry?))) {
            request = with_field_expiry(request, key, field.text(&mut Digits::new()), expiry as i64);
        }
    }
    Ok((rdb::dump_for_replicas(&value).into(), request))
}

pub fn with_field_expiry(request: Request, key: &[u8], field: &[u8], expiry_ms: i64) -> Request {
    request.and(&[b"HPEXPIREAT", key, expiry_ms.to_string().as_bytes(), b"FIELDS", b"1", field])
}

pub fn is_stream(payload: &[u8]) -> bool {
    use value_type::{
        STREAM_LISTPACKS, STREAM_LISTPACKS_2, STREAM_LISTPACKS_3, STREAM_LISTPACKS_4, STREAM_LISTPACKS_5,
    };
    matches!(
        payload.first(),
        Some(&(STREAM_LISTPACKS | STREAM_LISTPACKS_2 | STREAM_LISTPACKS_3 | STREAM_LISTPACKS_4 | STREAM_LISTPACKS_5))
    )
}

/// The first error among the replies of the target. A full target ends the import.
pub fn write_problem(replies: &[Reply]) -> Result<Option<KeyProblem>, ImportError> {
    match replies.iter().find(|reply| reply.is_error()).and_then(Reply::as_bytes).map(link::text) {
        Some(error) if error.starts_with("OOM ") => Err(ImportError::TargetFull(error)),
        Some(error) if error.starts_with("BUSYKEY ") => Ok(Some(KeyProblem::Taken)),
        error => Ok(error.map(|error| KeyProblem::Refused(format!("the target refuses it: {error}")))),
    }
}
