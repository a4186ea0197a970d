//! `CLUSTER RUNON`: runs a command that reads keys of several shards on their copies. See [`larder_engine::forwarding::Gather`].

use super::peer::{INTERNAL, require_forwarder};
use crate::*;
use larder_engine::row::FanOut;
use larder_persist::rdb::{self, RdbValue};
use larder_request::key_range::KeyRange;
use larder_request::words::{HashedKeys, RequestWords};
use larder_store::{Eviction, Key, NewValue, Store, StoreOptions, StripeSet};

pub const RUNON: Command = Command {
    name: "RUNON",
    run: run_on,
    summary: "Runs a command that only reads on dumped values of its keys.",
    complexity: "O(N) for values of N bytes, and that of the command",
    args: &[int("numkeys"), text("word").many()],
    flags: Flags::STALE.union(Flags::LOADING).union(Flags::SKIP_MONITOR),
    ..INTERNAL
};

/// The position of the first payload. One for each key is followed by the command. That of a missing key is empty.
const FIRST_PAYLOAD: usize = 3;

fn run_on(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    let count = usize::try_from(args.int()?).ok().filter(|count| *count < args.len()).ok_or(ErrorReply::Syntax)?;
    let all = args.words();
    let words = RequestWords { buffer: all.buffer, spans: &all.spans[FIRST_PAYLOAD + count..] };
    let info =
        table::find(words.get(0)).filter(|info| info.fan_out == FanOut::Gather && info.accepts_word_count(words.len()));
    let info = info.ok_or(ErrorReply::Syntax)?;
    let engine = cx.engine;
    let store = engine.gathered.get_or_init(|| {
        let options = StoreOptions { eviction: Eviction::NoEviction, ..StoreOptions::default() };
        Store::with_hasher(options, engine.store.hasher())
    });
    let keys: Vec<Key<'_>> = info.key_positions(words).into_iter().map(|at| store.key(words.get(at))).collect();
    let mut values = Vec::with_capacity(keys.len());
    for (key, payload) in keys.iter().zip(all.iter().skip(FIRST_PAYLOAD)).filter(|(_, payload)| !payload.is_empty()) {
        let value = rdb::restore(payload, &engine.limits.of_loaded());
        values.push((*key, value.map_err(|error| ErrorReply::owned(format!("ERR {error}")))?));
    }
    // The locks keep other workers away from these names until the copies are gone.
    let mut stripes = StripeSet::NONE;
    for key in &keys {
        stripes.add(key.place.stripe());
    }
    let locked = store.lock(&stripes, 0, store.context(cx.now_ms()));
    let mut inner = Ctx { command: info.row, info, words, store: locked, reply: cx.reply, session: cx.session, engine };
    for (key, value) in values {
        match value {
            RdbValue::Object(object) => inner.store.put_object(key, object, None),
            RdbValue::String(text) => inner.store.set(key, NewValue::Heap(text.into()), None),
        }
    }
    let placed = HashedKeys { range: KeyRange::default(), places: &[] };
    let outcome = (info.row.run)(&mut inner, &mut Args::new(words, info.depth, placed, store));
    for key in keys {
        inner.store.remove(key);
    }
    outcome
}
