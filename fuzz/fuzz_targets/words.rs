//! Generates requests from a fuzzer's input. Most follow the command table, some of those are slightly
//! malformed, and a few are arbitrary bytes.

use larder::internals::{Arg, ArgType, table};
use larder_base::crc64::crc64;
use larder_persist::rdb;
use libfuzzer_sys::arbitrary::{Result, Unstructured};

pub enum Request {
    Words(Vec<Vec<u8>>),
    /// An inline command, without the line end.
    Line(Vec<u8>),
    /// Arbitrary bytes.
    Raw(Vec<u8>),
}

/// Maximum nesting of arguments.
const DEPTH_MAX: usize = 4;

/// Words that appear in settings and options.
const WORDS: &[&str] = &[
    "0",
    "1",
    "2",
    "3",
    "15",
    "16",
    "on",
    "off",
    "yes",
    "no",
    "local",
    "default",
    "maxmemory",
    "3mb",
    "100mb",
    "maxmemory-policy",
    "allkeys-larder",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    "noeviction",
    "maxmemory-samples",
    "lfu-log-factor",
    "lfu-decay-time",
    "latency-tracking",
    "latency-monitor-threshold",
    "slowlog-log-slower-than",
    "slowlog-max-len",
    "requirepass",
    "save",
    "timeout",
    "client-query-buffer-limit",
    "client-output-buffer-limit",
    "normal 0 0 0",
    "push",
    "attrib",
    "bignum",
    "verbatim",
    "double",
    "map",
    "string",
    "127.0.0.1:50001",
    "127.0.0.1:50002",
    "command",
    "fast-command",
    "*",
    "k*",
    "COUNT",
    "MATCH",
    "TYPE",
    "GET",
    "EX",
    "PX",
    "KEEPTTL",
    "REPLACE",
    "ABSTTL",
    "DB",
    "IDX",
    "LEN",
    "WITHMATCHLEN",
];

/// Numbers at the edge of a range.
const NUMBERS: &[&str] = &[
    "0",
    "-0",
    "00",
    "1",
    "-1",
    "+1",
    "2",
    "10",
    "100",
    "1000",
    "4294967295",
    "4294967296",
    "-2147483648",
    "2147483647",
    "2147483648",
    "281474976710655",
    "281474976710656",
    "9223372036854775807",
    "9223372036854775808",
    "-9223372036854775808",
    "-9223372036854775809",
    "9223372036854775",
    "1700000000",
    "1700000000000",
    "4102444800000",
    "536870911",
    "536870912",
    "1048575",
    "1048576",
    "",
    " 1",
    "1 ",
    "0x10",
    "1e3",
    "inf",
    "-inf",
    "nan",
    "3.0",
    "0.1",
    "5e-324",
    "1.7976931348623157e308",
    "1e4932",
    "12345678901234567890123",
];

const PATTERNS: &[&str] = &["*", "k?", "[a-z]*", "[^a]*", "\\*", "*a*b*c*", "[", "[a-", "?", "", "k[1-3]", "{t}*"];

pub fn request(input: &mut Unstructured<'_>) -> Result<Request> {
    Ok(match input.arbitrary::<u8>()? {
        0..=230 => Request::Words(command(input)?),
        231..=245 => Request::Line(command(input)?.join(&b' ')),
        _ => Request::Raw(bytes(input, 80)?),
    })
}

fn command(input: &mut Unstructured<'_>) -> Result<Vec<Vec<u8>>> {
    larder::internals::add_commands();
    let mut found = input.choose(table::all())?;
    let mut words = vec![found.row.name.as_bytes().to_vec()];
    if !found.subcommands.is_empty() && input.ratio(9, 10)? {
        found = input.choose(&found.subcommands)?;
        words.push(found.row.name.as_bytes().to_vec());
    }
    found.row.args.iter().try_for_each(|arg| push_arg(input, arg, &mut words, 0))?;
    // Most commands are well-formed. At the end of the input, this draws 0.
    for _ in 0..input.int_in_range(0u8..=7)?.saturating_sub(5) {
        corrupt(input, &mut words)?;
    }
    if words.is_empty() || is_excluded(&words) {
        words = vec![b"PING".to_vec()];
    }
    Ok(words)
}

fn corrupt(input: &mut Unstructured<'_>, words: &mut Vec<Vec<u8>>) -> Result<()> {
    let at = input.choose_index(words.len().max(1))?;
    match input.int_in_range(0..=3)? {
        0 => _ = words.pop(),
        1 => words.push(text(input)?),
        2 if at < words.len() => words[at] = text(input)?,
        3 if at < words.len() => words[at].make_ascii_lowercase(),
        _ => {}
    }
    Ok(())
}

fn push_arg(input: &mut Unstructured<'_>, arg: &Arg, words: &mut Vec<Vec<u8>>, depth: usize) -> Result<()> {
    if depth > DEPTH_MAX || arg.optional && input.ratio(1, 2)? {
        return Ok(());
    }
    let times = if arg.many { input.int_in_range(1..=5)? } else { 1 };
    for time in 0..times {
        if let Some(token) = arg.token
            && (time == 0 || arg.many_token)
        {
            words.push(token.as_bytes().to_vec());
        }
        match arg.kind {
            ArgType::Token => {}
            ArgType::Key(_) => words.push(key(input)?),
            ArgType::Int | ArgType::Double | ArgType::UnixTime => words.push(number(input)?),
            ArgType::Pattern => words.push(pattern(input)?),
            ArgType::Text => words.push(text(input)?),
            ArgType::OneOf(choices) => {
                let choice = input.choose(choices)?;
                push_arg(input, choice, words, depth + 1)?;
            }
            ArgType::Block(parts) => parts.iter().try_for_each(|part| push_arg(input, part, words, depth + 1))?,
        }
    }
    Ok(())
}

/// A key from a small set, so that commands affect each other.
fn key(input: &mut Unstructured<'_>) -> Result<Vec<u8>> {
    Ok(match input.int_in_range(0..=11)? {
        number @ 0..=5 => format!("k{number}").into_bytes(),
        number @ 6..=8 => format!("{{t}}{number}").into_bytes(),
        9 => vec![b'l'; 300],
        10 => Vec::new(),
        _ => bytes(input, 20)?,
    })
}

fn number(input: &mut Unstructured<'_>) -> Result<Vec<u8>> {
    Ok(match input.int_in_range(0..=9)? {
        0..=4 => input.choose(NUMBERS)?.as_bytes().to_vec(),
        5 | 6 => input.arbitrary::<i16>()?.to_string().into_bytes(),
        7 => input.arbitrary::<i64>()?.to_string().into_bytes(),
        8 => input.arbitrary::<f64>()?.to_string().into_bytes(),
        _ => bytes(input, 20)?,
    })
}

fn pattern(input: &mut Unstructured<'_>) -> Result<Vec<u8>> {
    if input.ratio(2, 3)? { Ok(input.choose(PATTERNS)?.as_bytes().to_vec()) } else { bytes(input, 40) }
}

fn text(input: &mut Unstructured<'_>) -> Result<Vec<u8>> {
    Ok(match input.int_in_range(0..=11)? {
        0..=3 => input.choose(WORDS)?.as_bytes().to_vec(),
        4 | 5 => number(input)?,
        6 => key(input)?,
        7 => vec![input.arbitrary()?; input.int_in_range(0..=5000)?],
        8 => payload(input)?,
        9 => input.choose(table::all())?.row.name.as_bytes().to_vec(),
        _ => bytes(input, 300)?,
    })
}

/// A possible result of `DUMP`: a string, or arbitrary bytes with a valid checksum.
fn payload(input: &mut Unstructured<'_>) -> Result<Vec<u8>> {
    let mut payload = Vec::new();
    if input.arbitrary()? {
        rdb::dump_string(&mut payload, &bytes(input, 100)?, input.arbitrary()?);
        return Ok(payload);
    }
    payload.push(input.int_in_range(0..=3)?);
    payload.extend(bytes(input, 100)?);
    payload.extend_from_slice(&rdb::RdbVersion::V11.number().to_le_bytes());
    payload.extend_from_slice(&crc64(0, &payload).to_le_bytes());
    Ok(payload)
}

fn bytes(input: &mut Unstructured<'_>, len_max: usize) -> Result<Vec<u8>> {
    let len = input.int_in_range(0..=len_max)?;
    Ok(input.bytes(len.min(input.len()))?.to_vec())
}

/// Whether a command is excluded, because it takes long, ends the process or removes limits.
fn is_excluded(words: &[Vec<u8>]) -> bool {
    const EXCLUDED: &[&str] = &["SLEEP", "POPULATE", "STRINGMATCH-LEN", "PROTO-MAX-BULK-LEN"];
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    words.iter().any(|word| is(word, "SHUTDOWN") || EXCLUDED.iter().any(|name| is(word, name)))
}

/// Whether later requests may get no reply or several, for example after SUBSCRIBE.
pub fn changes_reply_count(words: &[Vec<u8>]) -> bool {
    let affects_replies = |word: &Vec<u8>| {
        let word = word.to_ascii_uppercase();
        [&b"REPLY"[..], b"MONITOR", b"REPLCONF", b"DURABILITY"].contains(&word.as_slice())
            || word.ends_with(b"SUBSCRIBE")
    };
    words.iter().any(affects_replies)
}
