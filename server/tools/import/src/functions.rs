//! Copies and compares the libraries of functions, which each shard has for itself.

use crate::ImportError;
use crate::link::optional;
use crate::pair::Pair;
use crate::side::Side;
use larder_persist::rdb;
use larder_wire::resp::Reply;
use std::collections::BTreeMap;

/// The code of libraries by its first line, which has their name.
type Libraries = BTreeMap<Vec<u8>, Vec<u8>>;

/// Returns the number of the source's libraries, and whether all shards of the target have them. With `writes`, it
/// first loads those that they lack.
pub fn synchronize(pair: &mut Pair<'_>, writes: bool) -> Result<(usize, bool), ImportError> {
    let mut wanted = Libraries::new();
    for address in pair.source.map.primaries.clone() {
        match read(&mut pair.source, &address)? {
            Some(libraries) => wanted.extend(libraries),
            None if pair.source.version < (7, 0) => return Ok((0, true)),
            None => {
                pair.warn("the source refuses FUNCTION DUMP, so functions are left out");
                return Ok((0, true));
            }
        }
    }
    let mut is_equal = true;
    for address in pair.target.map.primaries.clone() {
        let found = read(&mut pair.target, &address)?.unwrap_or_default();
        let has_all = wanted.iter().all(|(name, code)| found.get(name) == Some(code));
        if has_all && (found.len() == wanted.len() || !pair.job.replaces) {
            continue;
        }
        let payload = rdb::dump_libraries(wanted.values().map(Vec::as_slice));
        let policy: &[u8] = if pair.job.replaces { b"FLUSH" } else { b"REPLACE" };
        match writes.then(|| pair.target.call(&address, &[b"FUNCTION", &b"RESTORE"[..], &payload, policy])) {
            Some(Err(error @ ImportError::Refused { .. })) => pair.warn(&error.to_string()),
            Some(restored) => {
                restored?;
                continue;
            }
            None => {}
        }
        is_equal = false;
    }
    Ok((wanted.len(), is_equal))
}

fn read(side: &mut Side, address: &str) -> Result<Option<Libraries>, ImportError> {
    let Some(Reply::Bulk(payload)) = optional(side.call(address, &["FUNCTION", "DUMP"]))? else { return Ok(None) };
    let unexpected = |_| ImportError::UnexpectedReply { address: address.to_owned(), request: "FUNCTION DUMP" };
    let header = |code: &[u8]| code.split(|byte| *byte == b'\n').next().unwrap_or_default().to_vec();
    Ok(Some(
        rdb::restore_libraries(&payload).map_err(unexpected)?.into_iter().map(|code| (header(&code), code)).collect(),
    ))
}
