//! `DEBUG`: tools for tests and troubleshooting. Options for features that Larder does not have are accepted and
//! ignored, so that test suites written for Redis run.

use super::*;
use larder_base::glob;
use larder_base::number::parse_f64;
use larder_request::words::lower;
use larder_store::header::BlockKind;
use larder_store::{Key, NewValue, ValueRef};
use larder_types::object::Object;
use std::time::Duration;

pub const DEBUG: Command = Command {
    name: "DEBUG",
    reach: Some(Reach::ThisNode),
    run: debug,
    summary: "Contains tools for testing and troubleshooting.",
    complexity: "Depends on subcommand.",
    args: &[text("subcommand"), text("argument").optional().many()],
    flags: ADMIN,
    // SLEEP blocks the whole node, as in Redis, and POPULATE writes to any stripe.
    scope: LockScope::Exclusive,
    ..SERVER
};

/// The longest sleep: a day, in seconds. A larger number is most likely a mistake.
const SLEEP_MAX: f64 = 86_400.0;

fn debug(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if !settings::allows(cx.engine, "enable-debug-command", cx.session) {
        return Err(ErrorReply::text(
            "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can run it from \
             a local connection, otherwise you need to set this option in the configuration file, and then restart the \
             server.",
        ));
    }
    let word = args.word()?;
    let name = String::from_utf8_lossy(word).to_ascii_uppercase();
    match (name.as_str(), args.len()) {
        ("SLEEP", 1) => sleep(cx, args),
        ("OBJECT", 1 | 2) => object(cx, args),
        ("SDSLEN", 1) => sds_len(cx, args),
        ("SET-ACTIVE-EXPIRE", 1) => set_active_expire(cx, args),
        ("COMPRESS-VALUES", 0) => compress_values(cx),
        ("DIGEST", 0) => digest::of_all(cx),
        ("DIGEST-VALUE", _) => digest::of_values(cx, args),
        ("RELOAD", _) => reload::reload(cx, args),
        ("CHANGE-REPL-ID", 0) => change_replication_id(cx),
        ("QUICKLIST-PACKED-THRESHOLD", 1) => packed_threshold(cx, args),
        ("REPLYBUFFER", 2) => reply_buffer(cx, args),
        ("ERROR", 1) => Err(ErrorReply::Bytes(args.word()?.to_vec())),
        ("LOG", 1) => log(cx, args),
        ("MOVE-STOP", 1) => move_stop(cx, args),
        ("POPULATE", 1..=3) => populate(cx, args),
        ("PROTOCOL", 1) => debug_protocol::protocol(cx, args),
        ("STRINGMATCH-LEN", 2) => string_match(cx, args),
        ("STRUCTSIZE", 0) => struct_sizes(cx),
        ("HTSTATS", 1..) => table_stats(cx, args),
        ("HELP", 0) => help(cx, "DEBUG", HELP_LINES),
        ("LOADAOF" | "JMAP" | "STRINGMATCH-TEST" | "CONFIG-REWRITE-FORCE-ALL", _)
        | ("PAUSE-CRON" | "AOF-FLUSH-SLEEP" | "SET-SKIP-CHECKSUM-VALIDATION" | "DICT-RESIZING", 1)
        | ("SET-DISABLE-DENY-SCRIPTS" | "DROP-CLUSTER-PACKET-FILTER" | "CLOSE-CLUSTER-LINK-ON-PACKET-DROP", 1)
        | ("DELAY-RDB-CLIENT-FREE-SECOND" | "LEAK", 1) => {
            cx.reply.ok();
            REPLIED
        }
        _ => Err(unknown(word)),
    }
}

fn unknown(word: &[u8]) -> ErrorReply {
    ErrorReply::subcommand_syntax("DEBUG", word)
}

const HELP_LINES: &[&str] = &[
    "CHANGE-REPL-ID",
    "    Gives the node a new replication id.",
    "COMPRESS-VALUES",
    "    Compresses every string that no rule exempts, even if it is hot or grows. Returns their number.",
    "DIGEST",
    "    Returns a checksum of all data, which is the same on every server with equal data.",
    "DIGEST-VALUE <key> [<key> ...]",
    "    Returns checksums of values.",
    "ERROR <text>",
    "    Replies with this error.",
    "HTSTATS <db>",
    "    Returns the distribution of a database's keys over stripes.",
    "LOG <text>",
    "    Writes to the node's log.",
    "MOVE-STOP <step>",
    "    Pauses slot moves away from this node after one of these steps: cleared, copied,",
    "    confirmed, held, brought, asked, handed-over. Resumes them with: off.",
    "OBJECT <key>",
    "    Returns how the value of a key is stored.",
    "POPULATE <count> [<prefix>] [<size>]",
    "    Creates <count> strings named <prefix>:<number>, padded to <size> bytes.",
    "PROTOCOL <type>",
    "    Replies with a sample of a type: string, integer, double, bignum, null, array, set, map, attrib, push,",
    "    verbatim, true, false.",
    "RELOAD [NOSAVE]",
    "    Saves a snapshot, deletes all data, and loads the snapshot.",
    "SDSLEN <key>",
    "    Returns the lengths of a key and its string.",
    "SET-ACTIVE-EXPIRE <0|1>",
    "    Turns the active deletion of expired keys off (0) or on (1).",
    "SLEEP <seconds>",
    "    Blocks the whole node. Fractions are allowed.",
    "STRINGMATCH-LEN <length> <pattern>",
    "    Matches the pattern against a string of this length.",
    "STRUCTSIZE",
    "    Returns the sizes of internal structures of Redis. Larder does not have them.",
    "AOF-FLUSH-SLEEP, CONFIG-REWRITE-FORCE-ALL, DICT-RESIZING, JMAP, LEAK, LOADAOF, PAUSE-CRON,",
    "QUICKLIST-PACKED-THRESHOLD, REPLYBUFFER, SET-SKIP-CHECKSUM-VALIDATION, STRINGMATCH-TEST",
    "    Accepted and ignored, so that test suites for Redis run.",
];

fn compress_values(cx: &mut Ctx<'_>) -> Outcome {
    cx.reply.int(larder_operations::compression::compress_all(cx.engine) as i64);
    REPLIED
}

fn move_stop(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let word = String::from_utf8_lossy(args.word()?).to_ascii_lowercase();
    (cx.engine.pause_slot_moves)(&word)?;
    cx.reply.ok();
    REPLIED
}

fn sleep(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    // As in Redis, an invalid number counts as 0.
    let seconds = parse_f64(args.word()?).unwrap_or(0.0);
    if seconds > SLEEP_MAX {
        return Err(ErrorReply::owned(format!("ERR DEBUG SLEEP takes at most {SLEEP_MAX} seconds")));
    }
    std::thread::sleep(Duration::from_secs_f64(seconds.max(0.0)));
    cx.reply.ok();
    REPLIED
}

/// Reads an entry without counting an access.
fn inspect_entry<R>(
    cx: &Ctx<'_>,
    args: &mut Args<'_>,
    look: impl FnOnce(larder_store::CacheEntry<'_>) -> R,
) -> Result<R, ErrorReply> {
    let key = args.key()?;
    let mut keys = cx.engine.store.lock_one(key.place.stripe(), cx.session.db, cx.store.context());
    keys.peek(key).map(look).ok_or(ErrorReply::NoSuchKey)
}

fn object(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let context = cx.store.context();
    let chunk_max = cx.engine.settings.list_max_listpack_size();
    let line = inspect_entry(cx, args, |entry| {
        let idle_s = entry.idle_ms(context) / 1000;
        let encoding = encoding(entry);
        let lru = (context.now_ms / 1000).saturating_sub(idle_s) & 0xFF_FFFF;
        let address = entry.key().as_ptr();
        let length = dumped_len(entry.value());
        format!(
            "Value at:{address:p} refcount:1 encoding:{encoding} serializedlength:{length} lru:{lru} \
             lru_seconds_idle:{idle_s}{}",
            chunks(entry, chunk_max)
        )
    })?;
    cx.reply.simple(&line);
    REPLIED
}

/// The additional fields of a list with several chunks.
fn chunks(entry: larder_store::CacheEntry<'_>, chunk_max: i64) -> String {
    let Some(Object::List(list)) = entry.object() else { return String::new() };
    let Some(quick) = list.quicklist() else { return String::new() };
    let (nodes, bytes) = (quick.chunks(), quick.chunk_bytes());
    let mean = quick.len() as f64 / nodes as f64;
    format!(
        " ql_nodes:{nodes} ql_avg_node:{mean:.2} ql_listpack_max:{chunk_max} ql_compressed:0 ql_uncompressed_size:{bytes}"
    )
}

/// The longest string that Redis stores with the `embstr` encoding.
const EMBSTR_MAX: usize = 44;

fn encoding(entry: larder_store::CacheEntry<'_>) -> &'static str {
    match entry.value() {
        ValueRef::Int(_) => "int",
        value if entry.plain_kind() == BlockKind::Bytes && value.len() <= EMBSTR_MAX => "embstr",
        ValueRef::Bytes(_) | ValueRef::Pieces(_) | ValueRef::Compressed(_) => "raw",
        ValueRef::Object(object) => object.encoding(),
    }
}

/// The length of a value in a dump: its length prefix and its bytes, or the bytes of an integer.
fn dumped_len(value: ValueRef<'_>) -> usize {
    match value {
        ValueRef::Int(n) if i8::try_from(n).is_ok() => 2,
        ValueRef::Int(n) if i16::try_from(n).is_ok() => 3,
        ValueRef::Int(n) if i32::try_from(n).is_ok() => 5,
        ValueRef::Int(_) => 1 + value.len(),
        ValueRef::Bytes(_) | ValueRef::Pieces(_) | ValueRef::Compressed(_) => {
            let head = match value.len() {
                0..64 => 1,
                64..16_384 => 2,
                _ => 5,
            };
            head + value.len()
        }
        ValueRef::Object(object) => object.bytes(),
    }
}

fn sds_len(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let line = inspect_entry(cx, args, |entry| {
        if matches!(entry.block_kind(), BlockKind::Int | BlockKind::Object) {
            return Err(ErrorReply::text("ERR Not an sds encoded string."));
        }
        let (key, value) = (entry.key().len(), entry.value().len());
        let memory = entry.memory();
        Ok(format!(
            "key_sds_len:{key}, key_sds_avail:0, key_zmalloc: {memory}, val_sds_len:{value}, val_sds_avail:0, \
             val_zmalloc: 0"
        ))
    })??;
    cx.reply.simple(&line);
    REPLIED
}

fn set_active_expire(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let is_on = parse_i64(args.word()?).unwrap_or(0) != 0;
    cx.engine.expires_actively.store(is_on, Relaxed);
    cx.reply.ok();
    REPLIED
}

fn change_replication_id(cx: &mut Ctx<'_>) -> Outcome {
    cx.engine.replication.change_id();
    cx.reply.ok();
    REPLIED
}

/// Validates the argument and ignores it. Larder has its own rule for long list elements.
fn packed_threshold(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let word = args.word()?;
    let digits = word.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let unit = lower(&word[digits..]);
    let factor = match unit.as_str() {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => 0,
    };
    let bytes = parse_i64(&word[..digits]).filter(|_| factor > 0).and_then(|n| n.checked_mul(factor));
    if bytes.is_none_or(|bytes| bytes > 1 << 32) {
        return Err(ErrorReply::text("ERR argument must be a memory value bigger than 1 and smaller than 4gb"));
    }
    cx.reply.ok();
    REPLIED
}

fn reply_buffer(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if args.take("PEAK-RESET-TIME") {
        let is_word = args.take("NEVER") || args.take("RESET");
        if !is_word {
            args.int()?;
        }
    } else if !args.take("RESIZING") {
        return Err(unknown(b"REPLYBUFFER"));
    }
    cx.reply.ok();
    REPLIED
}

fn log(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    tracing::warn!("DEBUG LOG: {}", String::from_utf8_lossy(args.word()?));
    cx.reply.ok();
    REPLIED
}

fn populate(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let positive =
        |word: &[u8]| parse_i64(word).and_then(|n| usize::try_from(n).ok()).ok_or(ErrorReply::OutOfRange("value"));
    let not_positive = |_| ErrorReply::text("ERR value is out of range, must be positive");
    let count = positive(args.word()?).map_err(not_positive)?;
    let prefix = if args.is_empty() { b"key" } else { args.word()? };
    let size = if args.is_empty() { 0 } else { positive(args.word()?).map_err(not_positive)? };
    if size > cx.engine.tuning.bulk_len_max() {
        return Err(ErrorReply::TooLong);
    }
    for number in 0..count {
        let name = [prefix, b":", number.to_string().as_bytes()].concat();
        let mut value = format!("value:{number}").into_bytes();
        if size > 0 {
            value.resize(size, 0);
        }
        put_new(cx, cx.engine.store.key(&name), &value);
    }
    cx.reply.ok();
    REPLIED
}

/// Sets a key unless it exists.
fn put_new(cx: &Ctx<'_>, key: Key<'_>, value: &[u8]) {
    let mut keys = cx.engine.store.lock_one(key.place.stripe(), cx.session.db, cx.store.context());
    if keys.peek(key).is_none() {
        keys.set(key, NewValue::Set(value), None);
    }
}

/// The longest text to match a pattern against.
const MATCHED_MAX: usize = 64 << 20;

fn string_match(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let len = usize::try_from(args.int()?).ok().filter(|&len| len <= MATCHED_MAX).ok_or(ErrorReply::NotInteger)?;
    let text = vec![b'a'; len];
    let is_match = glob::matches(args.word()?, &text, false);
    cx.reply.int(i64::from(is_match));
    REPLIED
}

fn struct_sizes(cx: &mut Ctx<'_>) -> Outcome {
    cx.reply.simple(&format!(
        "bits:{} robj:0 dictentry:0 sdshdr5:0 sdshdr8:0 sdshdr16:0 sdshdr32:0 sdshdr64:0 ",
        usize::BITS
    ));
    REPLIED
}

fn table_stats(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let number = args.int()?;
    let db = databases::index(cx.engine, cx.session, number).ok();
    let db = db.ok_or(ErrorReply::text("ERR Out of range database"))?;
    let store = &cx.engine.store;
    let (mut counts, physical) = (Vec::new(), store.database(db));
    store.each_stripe(|stripe| counts.push(stripe.keys(physical)));
    let keys: usize = counts.iter().sum();
    let filled = counts.iter().filter(|count| **count > 0).count();
    let most = counts.iter().max().copied().unwrap_or(0);
    cx.reply.verbatim(&format!(
        "[Stripes]\n stripes: {}\n number of elements: {keys}\n stripes with elements: {filled}\n most in a stripe: {most}\n",
        counts.len()
    ));
    REPLIED
}
