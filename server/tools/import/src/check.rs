//! `--check`: reads both sides, and names what would not work.

use crate::eviction::{self, PolicyFinding};
use crate::feed::Feed;
use crate::pair::{Pair, check_empty};
use crate::side::{Request, Side, all_slots};
use crate::transfer::Transfer;
use crate::watch::Watch;
use crate::{ImportError, KeyProblem, Progress, large, pause, proof};
use larder_base::memory::rounded;
use larder_wire::resp::Reply;
use std::collections::BTreeMap;

const LARGEST_KEYS: usize = 5;

/// The types that every server has.
const COMMON_TYPES: [&str; 6] = ["string", "list", "set", "zset", "hash", "stream"];

/// The types of modules that can be copied, and a command of a server that has them.
const MODULE_TYPES: [(&str, &str); 2] = [("ReJSON-RL", "JSON.GET"), ("MBbloom--", "BF.EXISTS")];

/// Commands that only servers and their tools send to each other, so that the target does not need them.
const INTERNAL_COMMANDS: [&str; 6] = ["cluster", "restore-asking", "replconf", "psync", "sync", "trimslots"];

#[derive(Debug, Default)]
pub struct CheckReport {
    pub keys: u64,
    /// The memory of the keys on the source, if it tells.
    pub bytes: Option<u64>,
    /// Whether the source reports its changes.
    pub is_tracked: bool,
    pub can_pause: bool,
    pub largest: Vec<LargeKey>,
    /// What would make the import fail or the application break, in sentences without a full stop.
    pub problems: Vec<String>,
    /// What the operator should know.
    pub notes: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LargeKey {
    pub bytes: u64,
    pub database: u64,
    pub key: Vec<u8>,
    pub kind: String,
}

pub fn run(mut pair: Pair<'_>) -> Result<CheckReport, ImportError> {
    let mut report = CheckReport {
        is_tracked: Watch::start(&mut pair.source)?.is_some(),
        can_pause: pause::is_possible(&mut pair.source)? && pair.source.replica().is_none(),
        ..CheckReport::default()
    };
    report.check_target(&mut pair)?;
    report.check_commands(&mut pair)?;
    let lasting_collections = report.survey_keys(&mut pair)?;
    report.check_memory(&pair);
    report.check_policies(&pair, lasting_collections);
    report.note_leftovers(&mut pair)?;
    Ok(report)
}

impl CheckReport {
    fn check_target(&mut self, pair: &mut Pair<'_>) -> Result<(), ImportError> {
        let is_empty = check_empty(&pair.target, pair.job);
        let may_pause = if self.can_pause { pause::check_sentinels(&mut pair.source) } else { Ok(()) };
        for result in [pair.check_distinct(), is_empty, pair.check_databases(), proof::prove(pair, true), may_pause] {
            self.problems.extend(result.err().map(|error| error.to_string()));
        }
        if self.can_pause {
            self.notes.extend(pause::kill_warning(&mut pair.source)?);
        }
        self.notes.extend(proof::way_back_obstacle(pair)?);
        self.notes.extend(pair.caveats());
        Ok(())
    }

    /// Looks up on the target each command that the source has run since its start.
    fn check_commands(&mut self, pair: &mut Pair<'_>) -> Result<(), ImportError> {
        let used = pair.calls().into_iter().filter(|(_, calls)| *calls > 0).map(|(name, _)| name.to_owned());
        let used: Vec<String> = used.collect();
        if used.is_empty() {
            self.notes.push("the source does not tell which commands are used".to_owned());
        }
        let mut lacking = Vec::new();
        for name in used {
            let (command, _) = name.split_once('|').unwrap_or((&name, ""));
            let looked_up = if pair.target.version >= (7, 0) { &name } else { command };
            if !INTERNAL_COMMANDS.contains(&command) && has_command(&mut pair.target, looked_up)? == Some(false) {
                lacking.push(name.to_uppercase().replace('|', " "));
            }
        }
        // The importer sends these itself, and does not need them.
        lacking.retain(|name| {
            !["CLIENT NO-TOUCH", "HPEXPIRETIME", "CACHE.RULE LIST", "FT._LIST"].contains(&name.as_str())
        });
        if !lacking.is_empty() {
            self.problems.push(format!("the target lacks commands that clients have used: {}", lacking.join(", ")));
        }
        Ok(())
    }

    /// Returns the number of keys that are no strings and have no TTL.
    fn survey_keys(&mut self, pair: &mut Pair<'_>) -> Result<u64, ImportError> {
        let (mut feed, mut bytes) = (Feed::default(), 0);
        let mut lasting_collections = 0;
        // The number of keys of each type, and one of them.
        let mut kinds: BTreeMap<String, (u64, Vec<u8>)> = BTreeMap::new();
        pair.target.databases.clear();
        feed.rescan(&all_slots());
        while let Some(batch) = feed.next_batch(pair)? {
            let database = batch.database;
            let progress =
                Progress { scan: Some((self.keys, pair.source.key_count().max(self.keys))), ..Progress::default() };
            let sizes = Transfer { pair, database, watch: None, progress }.sizes(&batch.keys)?;
            let requests: Vec<Request> =
                batch.keys.iter().map(|key| Request::new(key, &[b"TYPE", key]).and(&[b"PTTL", key])).collect();
            for ((key, size), replies) in batch.keys.iter().zip(sizes).zip(pair.source.run(database, &requests)?) {
                let kind = match &replies[0] {
                    Reply::Simple(kind) if kind != "none" => kind.escape_ascii().to_string(),
                    Reply::Error(_) => String::new(),
                    _ => continue,
                };
                let size = if pair.sample.has_sizes { size.unwrap_or(0) } else { 0 };
                self.keys += 1;
                bytes += size;
                lasting_collections += u64::from(kind != "string" && matches!(replies[1], Reply::Int(-1)));
                kinds.entry(kind.clone()).or_insert_with(|| (0, key.clone())).0 += 1;
                if size > self.largest.get(LARGEST_KEYS - 1).map_or(0, |least| least.bytes) {
                    self.largest.push(LargeKey { bytes: size, database, key: key.clone(), kind });
                    self.largest.sort_by(|one, other| other.cmp(one));
                    self.largest.truncate(LARGEST_KEYS);
                }
            }
            feed.finish_batch(batch);
            pair.pace(progress)?;
        }
        self.bytes = pair.sample.has_sizes.then_some(bytes);
        for (kind, (keys, example)) in kinds.iter().filter(|(kind, _)| !COMMON_TYPES.contains(&kind.as_str())) {
            let example = example[..example.len().min(100)].escape_ascii();
            let command = MODULE_TYPES.iter().find(|(name, _)| name == kind).map(|(_, command)| command);
            if kind.is_empty() {
                self.problems.push(format!("the user may not read some keys: {keys}, such as \"{example}\""));
            } else if command.map_or(Ok(Some(false)), |command| has_command(&mut pair.target, command))? == Some(false)
            {
                self.problems.push(format!("keys of the type {kind} cannot be copied: {keys}, such as \"{example}\""));
            }
        }
        self.check_largest(pair)?;
        Ok(lasting_collections)
    }

    fn check_largest(&mut self, pair: &mut Pair<'_>) -> Result<(), ImportError> {
        let limit = pair.read_bytes_max();
        for LargeKey { bytes, database, key, .. } in self.largest.iter().filter(|key| key.bytes >= limit) {
            let mut transfer = Transfer { pair, database: *database, watch: None, progress: Progress::default() };
            if let large::Route::Impossible(problem @ KeyProblem::NoRoom { .. }) = transfer.route(key, *bytes)? {
                let key = key[..key.len().min(100)].escape_ascii();
                self.problems.push(format!("the key \"{key}\" cannot be copied: {problem}"));
            }
        }
        if self.largest.first().is_some_and(|key| key.bytes >= limit) {
            let size = rounded(limit);
            self.notes
                .push(format!("keys above {size} that keep changing are copied during the pause, and lengthen it"));
        }
        Ok(())
    }

    fn check_memory(&mut self, pair: &Pair<'_>) {
        let Pair { source, target, .. } = pair;
        let saved = if target.nodes.is_larder() { 0 } else { source.sum("larder_compression_saved_bytes") };
        let needed = self.bytes.unwrap_or_else(|| source.sum("used_memory")) + saved;
        let kept = if pair.job.merges { target.sum("used_memory") } else { 0 };
        let limit = target.sum("maxmemory");
        if limit > 0 && needed + kept > limit {
            let needed = rounded(needed + kept);
            let limit = rounded(limit);
            self.problems.push(format!("the keys take about {needed}, and the target's maxmemory is {limit}"));
        }
    }

    /// The primaries of a cluster may have different policies, so each is compared with all of the other side.
    fn check_policies(&mut self, pair: &Pair<'_>, lasting_collections: u64) {
        for source in pair.source.primaries.values() {
            for target in pair.target.primaries.values() {
                let (list, text) = match eviction::compare(source, target, lasting_collections) {
                    Some(PolicyFinding::Note(text)) => (&mut self.notes, text),
                    Some(PolicyFinding::Problem(text)) => (&mut self.problems, text),
                    None => continue,
                };
                if !list.contains(&text) {
                    list.push(text);
                }
            }
        }
    }

    /// Names what the source has beside keys and functions.
    fn note_leftovers(&mut self, pair: &mut Pair<'_>) -> Result<(), ImportError> {
        let mut count = |words: &[&str]| -> Result<usize, ImportError> {
            Ok(pair.source.ask(words)?.as_ref().and_then(Reply::as_slice).map_or(0, <[Reply]>::len))
        };
        let users = count(&["ACL", "USERS"])?.saturating_sub(1);
        let indexes = count(&["FT._LIST"])?;
        let rules = count(&["CACHE.RULE", "LIST"])? / 2;
        let scripts = pair.source.sum("number_of_cached_scripts") as usize;
        for (count, things, advice) in [
            (users, "users", "Create them on the target, from ACL LIST"),
            (rules, "cache rules", "Set them on the target, from CACHE.RULE LIST"),
            (scripts, "cached scripts", "Client libraries send them again"),
        ] {
            self.notes.extend((count > 0).then(|| format!("{things} are not copied: {count}. {advice}")));
        }
        if pair.source.sum("number_of_libraries") > 0 && pair.source.ask(&["FUNCTION", "DUMP"])?.is_none() {
            self.problems.push("the source has functions, and refuses FUNCTION DUMP".to_owned());
        }
        self.problems.extend((indexes > 0).then(|| format!("search indexes are not copied: {indexes}")));
        let skew_ms = pair.skew_ms(b"");
        if skew_ms.saturating_abs() > 1000 {
            let seconds = skew_ms.saturating_abs() / 1000;
            self.notes.push(format!(
                "the clocks differ by {seconds} s. The TTLs of keys are corrected; those of fields shift"
            ));
        }
        Ok(())
    }
}

/// `None` if the server does not tell.
fn has_command(side: &mut Side, name: &str) -> Result<Option<bool>, ImportError> {
    let reply = side.ask(&["COMMAND", "INFO", name])?;
    Ok(reply.map(|reply| reply.as_slice() != Some(&[Reply::Null])))
}
