//! Stores a serialized value, for `RESTORE` and for keys that arrive from another shard.

use crate::expiry::has_passed;
use crate::key_type::ReplacedValue;
use crate::*;
use larder_base::number::{Digits, parse_i64};
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_persist::rdb::{self, RdbValue, RdbVersion, RestoreError};
use larder_request::words::RequestWords;
use larder_store::pieces::PIECES_MAX;
use larder_store::record::EXPIRY_MAX;
use larder_store::{Key, NewValue};
use larder_types::object::Object;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// Does what a `RESTORE` with these arguments does, and publishes `event` for it.
pub fn restore_key(cx: &mut Ctx<'_>, args: &mut Args<'_>, event: &'static str) -> Result<(), ErrorReply> {
    let key = args.key()?;
    let (ttl, payload) = (args.word()?, args.word()?);
    let options = RestoreOptions::parse(args)?;
    if !options.replace && cx.store.peek(key).is_some() {
        return Err(ErrorReply::BusyKey);
    }
    let expiry = expiry(ttl, options.absolute, cx.now_ms())?;
    let value = rdb::restore(payload, &cx.engine.limits.of_loaded()).map_err(restore_error)?;
    let bytes = match &value {
        RdbValue::String(text) => text.len(),
        RdbValue::Object(object) => object.bytes(),
    };
    cx.check_value_size(key, bytes)?;
    cx.engine.compression.restores.fetch_add(1, Relaxed);
    let replicated = cx.is_recorded().then(|| (rdb::dump_for_replicas(&value), fields_by_expiry(&value)));
    let old_value = ReplacedValue::of(cx, key);
    let complete = if cx.is_recorded() { complete_stream(&value) } else { None };
    // The new value does not inherit the access history of the old one, so the eviction policy has to see a new key.
    // To a lease, removing a missing key would be a deletion during the load.
    let has_expired = expiry.is_some_and(|expiry| has_passed(expiry, cx.due_ms()));
    let replaced = (has_expired || cx.store.entry(key).is_some()) && cx.store.remove(key);
    if has_expired {
        if replaced {
            cx.event(EventClass::Generic, "del", key.bytes);
            cx.replicate(&[b"DEL", key.bytes]);
        }
    } else {
        cx.event(EventClass::New, "new", key.bytes);
        match value {
            RdbValue::Object(object) => cx.store.put_object(key, object, expiry),
            RdbValue::String(text) if text.len() > PIECES_MAX => cx.store.set(key, NewValue::Heap(text.into()), expiry),
            RdbValue::String(text) => cx.store.set(key, NewValue::Set(&text), expiry),
        }
        options.apply(cx, key);
        cx.event(EventClass::Generic, event, key.bytes);
        old_value.notify(cx, cx.session.db, key);
        if let Some((payload, fields)) = replicated {
            replicate_restore(cx, args.words(), key, (&payload, complete.as_deref()), &options, expiry);
            for (&at, fields) in &fields {
                replicate_field_expiry(cx, key, at, fields);
            }
        }
    }
    Ok(())
}

/// Replicates the restored value with an absolute expiry, in a format that replicas of other versions can read. Those
/// that can read the `complete` payload then replace the value by it.
fn replicate_restore(
    cx: &Ctx<'_>,
    words: RequestWords<'_>,
    key: Key<'_>,
    (payload, complete): (&[u8], Option<&[u8]>),
    options: &RestoreOptions,
    expiry: Option<u64>,
) {
    let mut digits = Digits::new();
    let mut words: Vec<&[u8]> = words.iter().collect();
    words[3] = payload;
    if let Some(expiry) = expiry {
        words[2] = digits.format(expiry).as_bytes();
        words.extend((!options.absolute).then_some(&b"ABSTTL"[..]));
    }
    cx.replicate(&words);
    if let Some(complete) = complete {
        words[3] = complete;
        words.push(b"REPLACE");
        cx.replicate_to_larder(key, &words);
    }
}

/// The payload of a stream that has more than [`rdb::dump_for_replicas`] keeps.
fn complete_stream(value: &RdbValue) -> Option<Vec<u8>> {
    let RdbValue::Object(object @ Object::Stream(stream)) = value else { return None };
    stream.has_newest_features().then(|| {
        let mut payload = Vec::new();
        rdb::dump_object(&mut payload, object, RdbVersion::V10, false);
        payload
    })
}

/// Fields of a hash with the same expiry.
type ExpiringFields = Vec<Vec<u8>>;

fn fields_by_expiry(value: &RdbValue) -> BTreeMap<u64, ExpiringFields> {
    let mut fields: BTreeMap<u64, ExpiringFields> = BTreeMap::new();
    let RdbValue::Object(Object::Hash(hash)) = value else { return fields };
    for entry in hash.iter(0) {
        if let Some(at) = entry.expiry {
            fields.entry(at).or_default().push(entry.field.text(&mut Digits::new()).to_vec());
        }
    }
    fields
}

/// Replicates the expiry of fields separately. Redis and Valkey serialize it in different formats.
fn replicate_field_expiry(cx: &Ctx<'_>, key: Key<'_>, at: u64, fields: &ExpiringFields) {
    let (at, count) = (at.to_string(), fields.len().to_string());
    let words = [b"HPEXPIREAT", key.bytes, at.as_bytes(), b"FIELDS", count.as_bytes()];
    cx.replicate(&words.into_iter().chain(fields.iter().map(Vec::as_slice)).collect::<Vec<_>>());
}

fn restore_error(error: RestoreError) -> ErrorReply {
    ErrorReply::owned(format!("ERR {error}"))
}

/// Converts the `ttl` argument in milliseconds to an absolute expiry. 0 means no expiry.
fn expiry(ttl: &[u8], absolute: bool, now: u64) -> Result<Option<u64>, ErrorReply> {
    let ttl = parse_i64(ttl).ok_or(ErrorReply::NotInteger)?;
    let ttl = u64::try_from(ttl).map_err(|_| ErrorReply::text("ERR Invalid TTL value, must be >= 0"))?;
    let base = if absolute { 0 } else { now };
    Ok((ttl > 0).then(|| ttl.saturating_add(base).min(EXPIRY_MAX)))
}

#[derive(Default)]
struct RestoreOptions {
    replace: bool,
    absolute: bool,
    idle_s: Option<u64>,
    frequency: Option<u8>,
}

impl RestoreOptions {
    fn parse(args: &mut Args<'_>) -> Result<RestoreOptions, ErrorReply> {
        let mut options = RestoreOptions::default();
        while !args.is_empty() {
            if args.take("REPLACE") {
                options.replace = true;
            } else if args.take("ABSTTL") {
                options.absolute = true;
            } else if options.frequency.is_none() && args.take("IDLETIME") {
                let seconds = u64::try_from(args.int()?);
                options.idle_s =
                    Some(seconds.map_err(|_| ErrorReply::text("ERR Invalid IDLETIME value, must be >= 0"))?);
            } else if options.idle_s.is_none() && args.take("FREQ") {
                let frequency = u8::try_from(args.int()?);
                options.frequency =
                    Some(frequency.map_err(|_| ErrorReply::text("ERR Invalid FREQ value, must be >= 0 and <= 255"))?);
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        Ok(options)
    }

    /// Restores the idle time or the access frequency, whichever the eviction policy uses.
    fn apply(&self, cx: &mut Ctx<'_>, key: Key<'_>) {
        if let Some(seconds) = self.idle_s {
            cx.store.set_idle(key, seconds.saturating_mul(1000));
        }
        if let Some(frequency) = self.frequency {
            cx.store.set_frequency(key, frequency);
        }
    }
}
