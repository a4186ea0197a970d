//! Commands with random replies: validates the picks and makes both servers' data equal again.

use crate::differential::script::is;
use crate::differential::servers::Mismatch;
use crate::differential::side::ComparedServer;
use crate::differential::words::Words;
use larder_client::resp::Reply;
use larder_tests::{render, split};
use std::collections::BTreeSet;

/// Checks two replies of the same shape.
pub fn settle(
    ours: &mut ComparedServer,
    theirs: &mut ComparedServer,
    client: usize,
    words: &Words,
    here: &Reply,
    there: &Reply,
) -> Option<Mismatch> {
    if matches!(here, Reply::Error(_) | Reply::Null) {
        return None;
    }
    if is(words, "SPOP") {
        return check_and_reconcile(ours, theirs, client, words, here, there);
    }
    let all = match () {
        () if is(words, "SRANDMEMBER") => ["SMEMBERS"].as_slice(),
        () if is(words, "HRANDFIELD") => &["HGETALL"],
        () if is(words, "ZRANDMEMBER") => &["ZRANGE", "0 -1 WITHSCORES"],
        () => return None,
    };
    let mut call = split(all[0]);
    call.push(words[1].clone());
    call.extend(all.get(1).map(|rest| split(rest)).unwrap_or_default());
    let held = theirs.call(client, &call)?;
    let with_values = words.len() > 3;
    let width = if is(words, "SRANDMEMBER") { 1 } else { 2 };
    let held: BTreeSet<Vec<String>> =
        leaves(&held).chunks(width).map(|parts| parts[..if with_values { width } else { 1 }].to_vec()).collect();
    let drawn = leaves(here);
    let mut drawn = drawn.chunks(if with_values { width } else { 1 });
    let is_distinct = words.get(2).is_some_and(|count| !count.starts_with(b"-"));
    let mut seen = BTreeSet::new();
    let wrong = drawn.find(|parts| !held.contains(*parts) || is_distinct && !seen.insert(parts.to_vec()));
    wrong.map(|parts| Mismatch {
        words: words.clone(),
        ours: format!("{parts:?} is not held, or drawn twice"),
        theirs: render(there),
    })
}

/// Removes the members that either server popped from both.
fn check_and_reconcile(
    ours: &mut ComparedServer,
    theirs: &mut ComparedServer,
    client: usize,
    words: &Words,
    here: &Reply,
    there: &Reply,
) -> Option<Mismatch> {
    let members = |reply: &Reply| -> BTreeSet<Vec<u8>> {
        match reply {
            Reply::Array(all) | Reply::Set(all) => all.iter().filter_map(Reply::as_bytes).map(<[u8]>::to_vec).collect(),
            one => one.as_bytes().map(<[u8]>::to_vec).into_iter().collect(),
        }
    };
    let (here, there) = (members(here), members(there));
    let union: Vec<Vec<u8>> = here.union(&there).cloned().collect();
    if here == there {
        return None;
    }
    let mut call = split("SREM");
    call.push(words[1].clone());
    call.extend(union.iter().cloned());
    let expected = Some(Reply::Int((union.len() - there.len()) as i64));
    let removed = [ours.call(client, &call), theirs.call(client, &call)];
    removed.iter().any(|count| *count != expected).then(|| Mismatch {
        words: words.clone(),
        ours: format!("popped what was not held: {:?}", removed[0]),
        theirs: format!("{:?}", removed[1]),
    })
}

/// Flattens a reply and normalizes its numbers.
fn leaves(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Array(all) | Reply::Set(all) => all.iter().flat_map(leaves).collect(),
        Reply::Map(pairs) => pairs.iter().flat_map(|(key, value)| [leaves(key), leaves(value)].concat()).collect(),
        Reply::Bulk(bytes) => {
            let number = str::from_utf8(bytes).ok().and_then(|text| text.parse::<f64>().ok());
            // Only scores are formatted differently between versions.
            let is_score = number.is_some_and(|number| number.fract() != 0.0 || number.abs() > 1e15);
            vec![if is_score { format!("{:?}", number.unwrap_or_default()) } else { render(reply) }]
        }
        Reply::Double(number) if number.fract() != 0.0 || number.abs() > 1e15 => vec![format!("{number:?}")],
        Reply::Double(number) => vec![format!("\"{number}\"")],
        other => vec![render(other)],
    }
}
