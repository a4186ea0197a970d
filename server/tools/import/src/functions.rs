//! Copies and compares the libraries of functions, which each shard has for itself.

use crate::ImportError;
use crate::link::optional;
use crate::pair::Pair;
use crate::side::Side;
use larder_persist::rdb;
use larder_wire::resp::Reply;
use std::collections::{BTreeMap, BTreeSet};

/// The code of libraries by their names.
type Libraries = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Default)]
pub struct Functions {
    /// The source's libraries at the last copy. `None` before the first.
    copied: Option<Libraries>,
    /// The code that the import may replace or delete on the target: what the source has had, and what `--replace` has
    /// allowed at the start.
    owned: BTreeSet<Vec<u8>>,
    /// The number of the source's libraries.
    pub count: usize,
}

impl Functions {
    /// Makes the target's libraries equal to the source's, as far as they belong to the import. Returns whether that has
    /// succeeded.
    pub fn copy(&mut self, pair: &mut Pair<'_>) -> Result<bool, ImportError> {
        let Some(wanted) = self.read_source(pair)? else { return Ok(self.count == 0) };
        self.owned.extend(wanted.values().cloned());
        let mut is_equal = true;
        for address in pair.target.map.primaries.clone() {
            let found = read(&mut pair.target, &address)?.unwrap_or_default();
            let mut commands = Vec::new();
            for (name, code) in &found {
                if self.copied.is_none() && pair.job.replaces && (wanted.contains_key(name) || !pair.job.merges) {
                    self.owned.insert(code.clone());
                }
                if !wanted.contains_key(name) && self.owned.contains(code) {
                    commands.push(vec![b"FUNCTION".to_vec(), b"DELETE".to_vec(), name.clone()]);
                }
            }
            let mut changed = Vec::new();
            for (name, code) in wanted.iter().filter(|(name, code)| found.get(*name) != Some(code)) {
                if found.get(name).is_none_or(|other| self.owned.contains(other)) {
                    changed.push(code.as_slice());
                } else {
                    let name = name.escape_ascii();
                    pair.warn(&format!("the target has another library \"{name}\"; --replace would overwrite it"));
                    is_equal = false;
                }
            }
            if !changed.is_empty() {
                let payload = rdb::dump_libraries(changed.into_iter());
                commands.push(vec![b"FUNCTION".to_vec(), b"RESTORE".to_vec(), payload, b"REPLACE".to_vec()]);
            }
            for words in commands {
                match pair.target.call(&address, &words) {
                    // The nodes of a Larder cluster pass a deletion on to each other.
                    Err(ImportError::Refused { reply, .. }) if reply.starts_with("ERR Library not found") => {}
                    Err(error @ ImportError::Refused { .. }) => {
                        pair.warn(&error.to_string());
                        is_equal = false;
                    }
                    called => _ = called?,
                }
            }
        }
        self.copied = Some(wanted);
        Ok(is_equal)
    }

    /// Whether all shards of the target have the source's libraries, and without `--merge` no others.
    pub fn are_equal(&mut self, pair: &mut Pair<'_>) -> Result<bool, ImportError> {
        let Some(wanted) = self.read_source(pair)? else { return Ok(self.count == 0) };
        let mut is_equal = true;
        for address in pair.target.map.primaries.clone() {
            let found = read(&mut pair.target, &address)?.unwrap_or_default();
            for name in wanted.keys().chain(found.keys()).filter(|name| found.get(*name) != wanted.get(*name)) {
                if wanted.contains_key(name) || !pair.job.merges {
                    pair.warn(&format!("the library \"{}\" differs, or only one side has it", name.escape_ascii()));
                    is_equal = false;
                }
            }
        }
        Ok(is_equal)
    }

    /// Whether the source still has all libraries that were copied from it.
    pub fn has_survived(&mut self, pair: &mut Pair<'_>) -> Result<bool, ImportError> {
        let Some(found) = self.read_source(pair)? else { return Ok(true) };
        Ok(self.copied.iter().flatten().all(|(name, code)| found.get(name) == Some(code)))
    }

    /// `None` if the source does not tell.
    fn read_source(&mut self, pair: &mut Pair<'_>) -> Result<Option<Libraries>, ImportError> {
        let mut all = Libraries::new();
        for address in pair.source.map.primaries.clone() {
            let Some(libraries) = read(&mut pair.source, &address)? else {
                self.count = pair.source.sum("number_of_libraries") as usize;
                if pair.source.version >= (7, 0) {
                    pair.warn("the source refuses FUNCTION DUMP, so functions are left out");
                }
                return Ok(None);
            };
            all.extend(libraries);
        }
        self.count = all.len();
        Ok(Some(all))
    }
}

fn read(side: &mut Side, address: &str) -> Result<Option<Libraries>, ImportError> {
    let Some(Reply::Bulk(payload)) = optional(side.call(address, &["FUNCTION", "DUMP"]))? else { return Ok(None) };
    let unexpected = |_| ImportError::UnexpectedReply { address: address.to_owned(), request: "FUNCTION DUMP" };
    let codes = rdb::restore_libraries(&payload).map_err(unexpected)?;
    Ok(Some(codes.into_iter().map(|code| (name_of(&code), code)).collect()))
}

/// The name in a first line like `#!lua name=answers`.
fn name_of(code: &[u8]) -> Vec<u8> {
    let header = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let unquoted: Vec<u8> = header.iter().copied().filter(|byte| !b"\"'".contains(byte)).collect();
    let mut words = unquoted.split(u8::is_ascii_whitespace).filter_map(|word| word.split_at_checked(5));
    words.find(|(option, _)| option.eq_ignore_ascii_case(b"name=")).map_or(header, |(_, name)| name).to_vec()
}
