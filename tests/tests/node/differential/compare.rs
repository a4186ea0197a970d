//! Compares replies, allowing for order, randomness and time. Intended differences are in `intended.rs`.

use crate::differential::clocks;
use crate::differential::intended::{self, is_intended};
use crate::differential::words::Words;
use larder_client::resp::Reply;
use larder_tests::render;

/// Whether the replies of Larder and the reference to a request mean the same.
pub fn is_same(words: &Words, ours: &Reply, theirs: &Reply) -> bool {
    if ours == theirs || is_intended(words, ours, theirs) {
        return true;
    }
    let name = |index: usize| words.get(index).map(|word| word.to_ascii_lowercase()).unwrap_or_default();
    match (&name(0)[..], &name(1)[..], ours, theirs) {
        // Larder generates its help from the command table.
        (_, b"help", Reply::Array(_), Reply::Array(_)) => true,
        // The reference shares small integers between keys, along with their idle time. It does not share a copy.
        (b"object", b"idletime" | b"refcount", Reply::Int(_), Reply::Int(_)) => true,
        (b"expiretime" | b"ttl", _, Reply::Int(ours), Reply::Int(theirs)) => {
            is_near(*ours, *theirs, clocks::apart_ms() / 1000)
        }
        (b"pexpiretime" | b"pttl", _, Reply::Int(ours), Reply::Int(theirs)) => {
            is_near(*ours, *theirs, clocks::apart_ms())
        }
        (b"hexpiretime" | b"httl", ..) => are_near(ours, theirs, clocks::apart_ms() / 1000),
        (b"hpexpiretime" | b"hpttl", ..) => are_near(ours, theirs, clocks::apart_ms()),
        (b"time", _, Reply::Array(_), Reply::Array(_)) => true,
        // Each server has its own replication offset. That of the reference may grow without a replica.
        (b"role", _, Reply::Array(ours), Reply::Array(theirs)) => {
            let state = if ours.len() == 5 { 3 } else { 2 };
            ours.len() == theirs.len() && ours.first() == theirs.first() && ours.get(state) == theirs.get(state)
        }
        (b"keys" | b"hkeys" | b"hvals", ..) => is_reordered(ours, theirs),
        (b"smembers" | b"sinter" | b"sunion" | b"sdiff", ..) => is_reordered(ours, theirs),
        (b"pubsub", b"channels" | b"shardchannels", ..) => is_reordered(ours, theirs),
        (b"hgetall", ..) | (b"config", b"get", ..) => pairs(ours) == pairs(theirs),
        (b"sort" | b"sort_ro", ..) => has_unspecified_order(words) && is_reordered(ours, theirs),
        (b"spop" | b"srandmember" | b"hrandfield" | b"zrandmember" | b"randomkey", ..) => have_same_shape(ours, theirs),
        (b"scan" | b"hscan" | b"sscan" | b"zscan", ..) => have_same_shape(ours, theirs),
        (b"geosearch" | b"georadius" | b"georadius_ro" | b"georadiusbymember" | b"georadiusbymember_ro", ..) => {
            are_geo_replies_equivalent(words, ours, theirs)
        }
        (b"xinfo" | b"xpending", ..) => near_times(ours, theirs),
        (b"command", b"list", ..) => is_reordered(ours, theirs),
        (b"command", b"info", Reply::Array(ours), Reply::Array(theirs)) => {
            ours.len() == theirs.len() && ours.iter().zip(theirs).all(|(ours, theirs)| facts(ours) == facts(theirs))
        }
        (b"dump", _, Reply::Bulk(_), Reply::Bulk(_)) => true,
        (b"hello", ..) => fields(&pairs(ours), HELLO) == fields(&pairs(theirs), HELLO),
        (b"client", b"id", Reply::Int(_), Reply::Int(_)) => true,
        (b"client", b"info" | b"list", ..) => client_lines(ours) == client_lines(theirs),
        (b"info", b"keyspace", ..) if words.len() == 2 => {
            lines(ours).map(without_times).eq(lines(theirs).map(without_times))
        }
        (b"memory", b"usage", Reply::Int(_), Reply::Int(_)) => true,
        (b"lolwut" | b"info", ..) => is_text(ours) && is_text(theirs),
        ([b'z', ..] | [b'b', b'z', ..] | [b'g', b'e', b'o', ..], ..) => {
            intended::count(are_equivalent_replies(ours, theirs).then_some(intended::DIGITS))
        }
        _ => false,
    }
}

/// Whether two times are about the same. Negative ones say that there is no key or no time, and have to be equal.
pub fn is_near(ours: i64, theirs: i64, apart: i64) -> bool {
    ours >= 0 && theirs >= 0 && ours.abs_diff(theirs) <= apart as u64
}

/// Like [`is_near`], for the times of several fields.
fn are_near(ours: &Reply, theirs: &Reply, apart: i64) -> bool {
    let (Reply::Array(ours), Reply::Array(theirs)) = (ours, theirs) else { return false };
    let is_same = |pair: (&Reply, &Reply)| match pair {
        (Reply::Int(ours), Reply::Int(theirs)) => ours == theirs || is_near(*ours, *theirs, apart),
        _ => false,
    };
    ours.len() == theirs.len() && ours.iter().zip(theirs).all(is_same)
}

/// Whether two texts are equal or the same floating-point number; see [`intended::DIGITS`].
pub fn is_equivalent_text(ours: &str, theirs: &str) -> bool {
    if ours == theirs {
        return true;
    }
    let number = |text: &str| text.trim_matches('"').parse::<f64>().ok();
    let mut parts = ours.split(" => ").zip(theirs.split(" => "));
    parts.all(|(ours, theirs)| ours == theirs || number(ours).is_some_and(|ours| number(theirs) == Some(ours)))
}

/// Whether two replies are the same but for how floating-point numbers are written.
pub fn are_equivalent_replies(ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        (Reply::Array(ours), Reply::Array(theirs)) => {
            ours.len() == theirs.len()
                && ours.iter().zip(theirs).all(|(ours, theirs)| are_equivalent_replies(ours, theirs))
        }
        (Reply::Bulk(_), Reply::Bulk(_)) => is_equivalent_text(&render(ours), &render(theirs)),
        _ => ours == theirs,
    }
}

/// Whether two replies are equal apart from timestamps and idle times, which since 7.2 may count from the last attempt.
/// Consumer group progress is ignored too: since 8.0, trimmed entries count as read.
pub fn near_times(ours: &Reply, theirs: &Reply) -> bool {
    near(ours, theirs, false)
}

fn near(ours: &Reply, theirs: &Reply, is_time: bool) -> bool {
    /// Milliseconds since 1970 are greater than this.
    const EARLIEST: i64 = 1_000_000_000_000;
    match (ours, theirs) {
        (Reply::Int(ours), Reply::Int(theirs)) => {
            let is_date = *ours > EARLIEST && *theirs > EARLIEST;
            ours == theirs
                || is_date && is_near(*ours, *theirs, clocks::apart_ms())
                || is_time && *ours >= 0 && *theirs >= 0
        }
        (Reply::Array(ours), Reply::Array(theirs)) => {
            let is_time = |at: usize| {
                // XPENDING's entries are id, consumer, idle time, count.
                at > 0 && is_clock(&theirs[at - 1])
                    || at == 2 && theirs.len() == 4 && matches!(theirs[0], Reply::Bulk(_))
            };
            ours.len() == theirs.len()
                && (0..ours.len())
                    .all(|at| at > 0 && is_group_progress(&theirs[at - 1]) || near(&ours[at], &theirs[at], is_time(at)))
        }
        (Reply::Map(ours), Reply::Map(theirs)) => {
            ours.len() == theirs.len()
                && ours.iter().zip(theirs).all(|(ours, theirs)| {
                    ours.0 == theirs.0
                        && (is_group_progress(&theirs.0) || near(&ours.1, &theirs.1, is_clock(&theirs.0)))
                })
        }
        _ => ours == theirs,
    }
}

/// Whether a field's name says that its value is a time.
fn is_clock(name: &Reply) -> bool {
    const NAMES: [&[u8]; 4] = [b"idle", b"inactive", b"seen-time", b"active-time"];
    name.as_bytes().is_some_and(|name| NAMES.contains(&name))
}

/// Whether a field's name says that its value is how far a consumer group has read.
fn is_group_progress(name: &Reply) -> bool {
    name.as_bytes().is_some_and(|name| [&b"lag"[..], b"entries-read"].contains(&name))
}

/// Whether two collections have the same elements.
fn is_reordered(ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        (Reply::Array(ours), Reply::Array(theirs)) | (Reply::Set(ours), Reply::Set(theirs)) => {
            sorted(ours) == sorted(theirs)
        }
        _ => false,
    }
}

fn sorted(elements: &[Reply]) -> Vec<String> {
    let mut texts: Vec<String> = elements.iter().map(render).collect();
    texts.sort();
    texts
}

/// Whether SORT leaves the order open: of equal weights as words, and of a set that is not to be sorted.
fn has_unspecified_order(words: &Words) -> bool {
    let place = |name: &str| words.iter().position(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let by = place("BY").and_then(|by| words.get(by + 1));
    by.is_some_and(|pattern| place("ALPHA").is_some() || !pattern.contains(&b'*'))
}

/// Whether two random replies have the same shape.
fn have_same_shape(ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        (Reply::Bulk(_), Reply::Bulk(_)) => true,
        (Reply::Array(ours), Reply::Array(theirs)) | (Reply::Set(ours), Reply::Set(theirs)) => {
            // A step of SCAN is a cursor and any number of elements.
            let is_scan = |parts: &[Reply]| matches!(parts, [Reply::Bulk(_), Reply::Array(_)]);
            ours.len() == theirs.len() || is_scan(ours) && is_scan(theirs)
        }
        _ => false,
    }
}

/// Whether two geo search replies match. The order is unspecified unless requested, as is the choice of ANY.
fn are_geo_replies_equivalent(words: &Words, ours: &Reply, theirs: &Reply) -> bool {
    let has = |name: &str| words.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    if has("ANY") {
        return have_same_shape(ours, theirs);
    }
    let is_ordered = has("ASC") || has("DESC") || has("COUNT");
    let in_order = |reply: &Reply| match reply {
        Reply::Array(places) if !is_ordered => {
            let mut places = places.clone();
            // The text of a place starts with its name.
            places.sort_by_cached_key(render);
            Reply::Array(places)
        }
        other => other.clone(),
    };
    let (ours, theirs) = (in_order(ours), in_order(theirs));
    ours == theirs || intended::count(are_equivalent_replies(&ours, &theirs).then_some(intended::DIGITS))
}

/// A map as sorted pairs of texts, in either protocol.
fn pairs(reply: &Reply) -> Vec<(String, String)> {
    let mut pairs: Vec<_> = match reply {
        Reply::Map(pairs) => pairs.iter().map(|(name, value)| (render(name), render(value))).collect(),
        Reply::Array(all) => {
            all.chunks(2).map(|pair| (render(&pair[0]), pair.get(1).map_or_else(String::new, render))).collect()
        }
        other => vec![(render(other), String::new())],
    };
    pairs.sort();
    pairs
}

/// The `HELLO` fields that are equal on all servers. Vector sets are a module of Redis 8.
const HELLO: &[&str] = &["server", "proto", "mode", "role"];

fn fields(pairs: &[(String, String)], names: &[&str]) -> Vec<(String, String)> {
    pairs.iter().filter(|(name, _)| names.contains(&name.as_str())).cloned().collect()
}

/// Name, arity, flags, the places of keys and categories: tips and key specifications were corrected since.
fn facts(entry: &Reply) -> Vec<String> {
    entry.as_slice().map_or_else(
        || vec![render(entry)],
        |parts| {
            parts
                .iter()
                .take(7)
                .map(|part| part.as_slice().map_or_else(|| render(part), |set| sorted(set).join(" ")))
                .collect()
        },
    )
}

fn is_text(reply: &Reply) -> bool {
    matches!(reply, Reply::Bulk(_) | Reply::Verbatim { .. })
}

fn lines(reply: &Reply) -> impl Iterator<Item = String> {
    let text = reply.as_bytes().map_or_else(|| render(reply), |text| String::from_utf8_lossy(text).into_owned());
    text.lines().map(str::to_owned).collect::<Vec<_>>().into_iter()
}

/// The fields of `CLIENT LIST` that are the same for any server, of connections in any order.
fn client_lines(reply: &Reply) -> Vec<Vec<String>> {
    const NAMES: [&str; 8] = ["name", "flags", "db", "sub", "psub", "multi", "cmd", "resp"];
    let is_fact = |field: &&str| field.split_once('=').is_none_or(|(name, _)| NAMES.contains(&name));
    let mut all: Vec<Vec<String>> =
        lines(reply).map(|line| line.split(' ').filter(is_fact).map(str::to_owned).collect()).collect();
    all.sort();
    all
}

/// A line of `INFO keyspace` without the mean time to live.
fn without_times(line: String) -> String {
    line.split(",avg_ttl").next().unwrap_or_default().to_owned()
}
