//! Cache rules: how a GET serves a miss (`read`), how long written values are kept (`write`), and the commands that
//! define and inspect rules.
//!
//! A node without rules pays one flag check for each miss and each write, and nothing for a hit.

pub mod entry_state;
mod freshness;
mod guard;
mod habits;
mod hot_copies;
mod invalidation;
mod lease_commands;
mod purges;
mod read;
mod top;
mod versions;
mod waits;
mod warm;
mod write;

#[cfg(test)]
mod tests;

use super::help::HELP;
use super::*;
pub use freshness::{fresh_until, stale_at};
pub use hot_copies::copy_for_node;
pub use invalidation::{add_tags, remove_invalidated};
use larder_engine::cache::GuardScan;
pub use larder_engine::value_view::{ValueView, WholeString};
pub use larder_operations::guards::is_marker;
use larder_operations::rules;
use larder_rules::rule_set::check_prefix;
use larder_rules::{Rule, RuleError, RulePolicy};
use larder_store::TenantUsages;
pub use purges::{
    continues_discarded, discard_outdated, expire_discarded, miss_rule, restore_counter, yields_to_later_load,
};
pub use read::{
    count_hit, count_nil_of_node, count_read, get, get_many, get_view, is_plain_hit, may_fill, note_reader, read_hash,
    reply_without_lease, request_load,
};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
pub use top::{survey, top_report};
pub use versions::set_versioned;
pub use write::{
    ExpirySpec, WrittenValue, answers_lease, delete_missing, exempt_counter, note_counter, note_refused_fill,
    remove_expiry, remove_stale, retention_of, set_expiry,
};

pub const COMMANDS: &[Command] = &[
    lease_commands::ABSENT,
    invalidation::CLEAR,
    lease_commands::FAIL,
    lease_commands::FILL,
    lease_commands::GET,
    guard::GUARD,
    invalidation::INVALIDATE,
    lease_commands::RENEW,
    RULE,
    invalidation::SET,
    STATS,
    invalidation::TAG,
    invalidation::TAGS_OF,
    top::TOP,
    warm::WARM,
    freshness::WRITTEN,
];

/// What the rows of all `CACHE.*` commands share.
pub const CACHE: Command = Command { group: CommandGroup::Cache, since: SINCE_LARDER, ..COMMAND };

pub const NO_SITE: ErrorReply =
    ErrorReply::text("ERR this node belongs to no site: start it with --site NAME and --site-peer");

/// The version of Larder that introduced these commands.
const SINCE_LARDER: &str = "Larder 0.1";

const RULE: Command = Command {
    name: "CACHE.RULE",
    reach: Some(Reach::AllShards),
    summary: "Defines and inspects cache rules for keys with a prefix.",
    complexity: "Depends on subcommand.",
    subcommands: &[
        Command {
            name: "DEL",
            run: del,
            summary: "Deletes the rule for a prefix, or resets some of its fields. Returns the number removed.",
            complexity: "O(log N) for N rules",
            args: &[text("prefix"), text("field").many().optional()],
            flags: CHANGE_FLAGS,
            ..CACHE
        },
        Command {
            name: "EXPLAIN",
            run: explain,
            summary: "Explains which rule applies to a key, and what it does.",
            args: &[text("name")],
            databases: DatabaseArgs::Selected,
            flags: READ_FLAGS,
            ..CACHE
        },
        Command {
            name: "GET",
            run: rule_get,
            summary: "Returns the fields of the rule for exactly this prefix.",
            args: &[text("prefix")],
            flags: READ_FLAGS,
            ..CACHE
        },
        Command { run: |cx, args| (HELP.run)(cx, args), group: CommandGroup::Cache, since: CACHE.since, ..HELP },
        Command {
            name: "LIST",
            run: list,
            summary: "Returns all rules by prefix, each with its fields.",
            complexity: "O(N) for N rules",
            flags: READ_FLAGS,
            ..CACHE
        },
        Command {
            name: "SET",
            run: set,
            summary: "Creates the rule for a prefix, or changes some of its fields.",
            complexity: "O(log N) for N rules",
            args: &[text("prefix"), block("field", &[text("field"), text("value")]).many()],
            flags: CHANGE_FLAGS,
            ..CACHE
        },
    ],
    ..CACHE
};

const CHANGE_FLAGS: Flags = Flags::ADMIN.union(Flags::LOADING).union(Flags::STALE).union(Flags::NO_MULTI);
const READ_FLAGS: Flags = Flags::LOADING.union(Flags::STALE);

const STATS: Command = Command {
    name: "CACHE.STATS",
    reach: Some(Reach::ThisNode),
    run: stats,
    summary: "Returns the counters of all rules, or of one, since the node was started.",
    complexity: "O(N) for N rules",
    args: &[text("prefix").optional()],
    flags: READ_FLAGS,
    ..CACHE
};

fn set(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let prefix = args.word()?;
    let words = rule_words(args)?;
    check_prefix(prefix).map_err(rule_error)?;
    let engine = cx.engine;
    // Fields that are not named stay as they are.
    let change = |old: Option<&RulePolicy>| {
        let new = old.map_or_else(|| RulePolicy::parse(words.iter().copied()), |old| old.with(words.iter().copied()));
        let new = new.map_err(|error| change_error(&error, old))?;
        if new.is_shared() && engine.settings.site().is_empty() {
            return Err(NO_SITE);
        }
        Ok::<_, ErrorReply>(new)
    };
    if cx.engine.cluster.is_on() {
        let old = cx.engine.rules.all().get(prefix).cloned();
        let new = change(old.as_ref().map(|rule| &rule.policy))?;
        return cluster::set_rule(cx, prefix, Some(new.line()), |reply, _| reply.ok());
    }
    update_rule(cx, prefix, |old| change(old).map(Some))?;
    cx.reply.ok();
    REPLIED
}

/// Changes a rule outside a cluster. For `WAIT` and the connection's durability, that is a write.
fn update_rule(
    cx: &Ctx<'_>,
    prefix: &[u8],
    change: impl FnOnce(Option<&RulePolicy>) -> Result<Option<RulePolicy>, ErrorReply>,
) -> Result<(), ErrorReply> {
    rules::update(cx.engine, prefix, change)?;
    if cx.engine.replication.records_writes() {
        cx.session.client.last_write_offset.store(cx.engine.replication.offset(), Relaxed);
    }
    Ok(())
}

fn rule_words<'a>(args: &mut Args<'a>) -> Result<Vec<&'a str>, ErrorReply> {
    args.rest().map(std::str::from_utf8).collect::<Result<_, _>>().map_err(|_| {
        ErrorReply::text(
            "ERR the fields and values of a rule must be UTF-8 text; a prefix may be any bytes. For a binary \
             absent-value, use absent-marker hex:DIGITS",
        )
    })
}

fn rule_error(error: RuleError) -> ErrorReply {
    ErrorReply::owned(format!("ERR {error}"))
}

/// A refused change of a rule. The reason may be a field that the command does not name.
fn change_error(error: &RuleError, old: Option<&RulePolicy>) -> ErrorReply {
    match (error, old) {
        (RuleError::NeedsLease(_) | RuleError::Incompatible(_), Some(old)) => ErrorReply::owned(format!(
            "ERR {error}. The rule has: {}. To reset a field, use CACHE.RULE DEL prefix field",
            old.line()
        )),
        _ => ErrorReply::owned(format!("ERR {error}")),
    }
}

fn del(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let prefix = args.word()?;
    let names = rule_words(args)?;
    if names.is_empty() && cx.session.pending.cluster_request().is_none() && cx.engine.rules.is_of_loader(prefix) {
        return Err(ErrorReply::text("ERR the rule is in the origins file: delete it there"));
    }
    let mut count = 0;
    // The remaining fields of the rule. Without any, the rule is deleted.
    let mut change = |old: Option<&RulePolicy>| {
        let Some(old) = old else { return Ok(None) };
        if names.is_empty() {
            count = 1;
            return Ok(None);
        }
        let (new, reset) = old.without(&names).map_err(|error| change_error(&error, Some(old)))?;
        count = reset;
        Ok(Some(new).filter(|new| reset == 0 || *new != RulePolicy::default()))
    };
    if cx.engine.cluster.is_on() {
        return del_in_cluster(cx, prefix, change);
    }
    update_rule(cx, prefix, &mut change)?;
    cx.reply.count(count);
    REPLIED
}

fn del_in_cluster(
    cx: &mut Ctx<'_>,
    prefix: &[u8],
    mut change: impl FnMut(Option<&RulePolicy>) -> Result<Option<RulePolicy>, ErrorReply>,
) -> Outcome {
    let old = cx.engine.rules.all().get(prefix).cloned();
    let new = change(old.as_ref().map(|rule| &rule.policy))?;
    let is_of_cluster = |prefix| cx.engine.cluster.view().topology.rules().contains_key(prefix);
    let is_elsewhere = old.is_some() && !std::str::from_utf8(prefix).is_ok_and(is_of_cluster);
    if new.is_none() && is_elsewhere && cx.session.pending.cluster_request().is_none() {
        return Err(ErrorReply::text(
            "ERR the rule is in the configuration of this node: delete it there, or switch it off in the whole cluster \
             with CACHE.RULE SET prefix lease off",
        ));
    }
    cluster::set_rule(cx, prefix, new.map(|policy| policy.line()), |reply, existed| reply.int(i64::from(existed)))
}

fn rule_get(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    match cx.engine.rules.all().get(args.word()?) {
        Some(rule) => reply_fields(cx.reply, rule),
        None => cx.reply.null(),
    }
    REPLIED
}

fn list(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let rules = cx.engine.rules.all();
    cx.reply.map(rules.len());
    for rule in rules.iter() {
        cx.reply.bulk(&rule.prefix);
        reply_fields(cx.reply, rule);
    }
    REPLIED
}

fn reply_fields(reply: &mut Reply, rule: &Rule) {
    let fields: Vec<_> = rule.policy.fields().collect();
    reply.map(fields.len());
    for (name, value) in fields {
        reply.text(name);
        reply.text(&value);
    }
}

fn explain(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.word()?;
    let rule = cx.engine.rules.find(key);
    let policy = rule.as_ref().map(|rule| (&rule.policy, guard::exists_for(cx, key, rule)));
    let mut explained = match &cx.engine.features.loader {
        Some(loader) => loader.explain_key(cx.session, key, policy),
        None => policy.map(|(policy, has_guard)| policy.explain(has_guard)).unwrap_or_default(),
    };
    let Some(rule) = rule else {
        let text = match cx.engine.rules.all().len() {
            _ if !explained.is_empty() => "No rule matches this key.".to_owned(),
            0 => "There are no rules: the key behaves as in Redis.".to_owned(),
            count => format!("None of the {count} rules matches this key: it behaves as in Redis."),
        };
        cx.reply.array(1 + explained.len());
        cx.reply.text(&text);
        explained.iter().for_each(|text| cx.reply.text(text));
        return REPLIED;
    };
    let prefix = String::from_utf8_lossy(&rule.prefix).into_owned();
    let others = cx.engine.rules.all().iter().filter(|other| key.starts_with(&other.prefix)).count() - 1;
    let why = if others == 0 { "the only one" } else { "the longest" };
    explained.extend(hot_copies::explain(cx, key, &rule));
    explained.extend(rule.counts.uses.warnings().map(str::to_owned));
    cx.reply.array(1 + explained.len());
    cx.reply.text(&format!("The rule for '{prefix}' applies: it is {why} whose prefix the key begins with."));
    explained.iter().for_each(|text| cx.reply.text(text));
    REPLIED
}

/// The counters of a rule and of the keys under its prefix, with their names.
pub fn rule_counters(rule: &Rule, holdings: &TenantUsages) -> Vec<(&'static str, u64)> {
    let usage = holdings.get(&rule.prefix).copied().unwrap_or_default();
    let usage = [
        ("entries", usage.keys),
        ("bytes", usage.bytes),
        ("evicted", usage.evicted),
        ("invalidated", usage.invalidated),
    ];
    rule.counts.all().into_iter().chain(usage).collect()
}

fn stats(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let rules = cx.engine.rules.all();
    let chosen: Vec<Arc<Rule>> = match args.is_empty() {
        true => rules.iter().cloned().collect(),
        false => {
            vec![
                rules
                    .get(args.word()?)
                    .cloned()
                    .ok_or(ErrorReply::text("ERR there is no rule for exactly this prefix"))?,
            ]
        }
    };
    let holdings = cx.engine.store.tenant_usage();
    cx.reply.map(chosen.len());
    for rule in chosen {
        cx.reply.bulk(&rule.prefix);
        let counts = rule_counters(&rule, &holdings);
        let of_loads = cx.engine.features.loader.iter().flat_map(|loader| loader.stats_of_rule(&rule.prefix));
        let of_loads: Vec<_> = of_loads.map(|(name, count)| (format!("origin_{name}"), count)).collect();
        cx.reply.map(counts.len() + of_loads.len());
        for (name, count) in counts.into_iter().chain(of_loads.iter().map(|(name, count)| (&**name, *count))) {
            cx.reply.text(name);
            cx.reply.int(count as i64);
        }
    }
    REPLIED
}
