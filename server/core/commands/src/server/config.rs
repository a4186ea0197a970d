//! `CONFIG`: reads and changes settings at run time.

use super::*;
use larder_base::glob;
use larder_engine::row::Secrets;

pub const CONFIG: Command = Command {
    name: "CONFIG",
    reach: Some(Reach::ThisNode),
    summary: "Reads and changes settings.",
    complexity: "Depends on subcommand.",
    since: "2.0.0",
    subcommands: &[
        Command {
            name: "GET",
            run: get,
            summary: "Returns the settings that match any of the patterns.",
            complexity: "O(N) when N is the number of configuration parameters provided",
            args: &[block("parameter", &[text("parameter")]).many()],
            ..ROW
        },
        Command {
            run: |cx, _| {
                help(
                    cx,
                    "CONFIG",
                    &[
                        "GET <pattern> [<pattern> ...]",
                        "    Returns the settings whose names match, with their values.",
                        "SET <setting> <value> [<setting> <value> ...]",
                        "    Changes settings, all or none.",
                        "RESETSTAT",
                        "    Resets the statistics of INFO.",
                        "REWRITE",
                        "    Writes the settings to the configuration file.",
                    ],
                )
            },
            ..HELP
        },
        Command {
            name: "RESETSTAT",
            reach: Some(Reach::AllNodes(ReplyMerge::AllOk)),
            run: resetstat,
            summary: "Resets the statistics of INFO.",
            // Workers update their counters without atomic read-modify-write instructions, so none may run during the
            // reset.
            scope: LockScope::Exclusive,
            ..ROW
        },
        Command {
            name: "REWRITE",
            reach: Some(Reach::AllNodes(ReplyMerge::AllOk)),
            run: rewrite,
            summary: "Writes the settings to the configuration file.",
            since: "2.8.0",
            ..ROW
        },
        Command {
            name: "SET",
            reach: Some(Reach::AllNodesIfShared),
            run: set,
            summary: "Changes settings, all or none.",
            complexity: "O(N) when N is the number of configuration parameters provided",
            args: &[block("data", &[text("parameter"), text("value")]).many()],
            tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
            // A change of the eviction policy rewrites metadata in all records.
            scope: LockScope::Exclusive,
            secrets: Secrets::After(
                &[
                    "requirepass",
                    "masteruser",
                    "primaryuser",
                    "masterauth",
                    "site-password",
                    "site-user",
                    "primaryauth",
                    "tls-key-file-pass",
                    "tls-client-key-file-pass",
                    "cluster-secret",
                    "user",
                ],
                1,
            ),
            ..ROW
        },
    ],
    ..SERVER
};

const ROW: Command = Command { since: "2.0.0", flags: ADMIN, ..SERVER };

fn get(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let patterns: Vec<&[u8]> = args.rest().collect();
    let mut found = settings::matching(cx.engine, &patterns);
    let is_standalone = cx.session.sees_one_server(cx.engine);
    // Until it has reached the others after a restart, a node cannot know whether its cluster has got a password.
    let hides_secrets = !cx.engine.users.need_login() && cx.engine.cluster.view().is_outdated;
    for (name, value) in &mut found {
        if hides_secrets && larder_config::table::find(name).is_some_and(|id| id.row().secret) {
            value.clear();
        }
        // Clients tell the two faces of a cluster apart by these.
        match *name {
            "cluster-enabled" if cx.engine.cluster.is_on() => {
                *value = if is_standalone { "no" } else { "yes" }.to_owned()
            }
            "replicaof" | "slaveof" if is_standalone => value.clear(),
            _ => {}
        }
    }
    cx.reply.map(found.len());
    for (name, value) in &found {
        cx.reply.bulk(name_as_asked(name, &patterns));
        cx.reply.text(value);
    }
    REPLIED
}

/// Returns the name as the client spelled it, unless the client used a pattern. Some clients look up the reply by their
/// own spelling.
fn name_as_asked<'a>(name: &'a str, patterns: &[&'a [u8]]) -> &'a [u8] {
    let is_pattern = |word: &[u8]| word.iter().any(|byte| b"[*?".contains(byte));
    let names_it = |word: &&[u8]| {
        if is_pattern(word) {
            glob::matches(word, name.as_bytes(), true)
        } else {
            word.eq_ignore_ascii_case(name.as_bytes())
        }
    };
    patterns.iter().copied().find(names_it).filter(|word| !is_pattern(word)).unwrap_or(name.as_bytes())
}

fn set(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let words: Vec<&[u8]> = args.rest().collect();
    if !words.len().is_multiple_of(2) {
        return Err(ErrorReply::Syntax);
    }
    if cx.engine.cluster.is_on()
        && let Some(&[_, password]) =
            words.as_chunks::<2>().0.iter().find(|pair| pair[0].eq_ignore_ascii_case(b"requirepass"))
    {
        if words.len() == 2 {
            if let Some(wait) = acl::set_cluster_password(cx, password)? {
                return Ok(Done::Wait(wait));
            }
        } else if password != cx.engine.settings.requirepass().as_bytes() {
            // Tools write back all settings that they have read. A change could not be undone if another setting failed.
            return Err(ErrorReply::text("ERR in a cluster, requirepass changes on all nodes; set it separately"));
        }
    }
    settings::set(cx.engine, cx.session, &words)?;
    cx.reply.ok();
    REPLIED
}

fn rewrite(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    settings::rewrite(cx.engine)?;
    cx.reply.ok();
    REPLIED
}

fn resetstat(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.engine.stats.reset();
    cx.engine.users.log.reset_counts();
    cx.engine.store.reset_counters();
    cx.engine.scripts.evicted.store(0, Relaxed);
    cx.reply.ok();
    REPLIED
}
