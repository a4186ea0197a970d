//! Which lines of a `redis.conf` Redis 8 accepts. It does not start if there is any other.
//!
//! The test `rewrite::` of running nodes compares this with a real Redis.

use super::{memory, quoting};

/// The settings that only Larder has, or has under another name.
const OWN_SETTINGS: &[&str] = &[
    "admin-port",
    "bus-port",
    "cluster-abandon-after",
    "cluster-databases",
    "cluster-hand-over",
    "cluster-nodes",
    "cluster-replicas",
    "cluster-secret",
    "commandlog-large-reply-max-len",
    "commandlog-large-request-max-len",
    "commandlog-reply-larger-than",
    "commandlog-request-larger-than",
    "cluster-weight",
    "cluster-witness",
    "cluster-zone",
    "compress-values",
    "cross-slot",
    "durability",
    "durability-timeout",
    "evict-by-load-time",
    "forward-port",
    "forward-timeout",
    "forward-tls-port",
    "hotkeys-top-k",
    "io-uring",
    "join",
    "load",
    "log-format",
    "memcached-port",
    "metrics-without-password",
    "origins",
    "otlp-endpoint",
    "rdb-version-check",
    "repl-write-delay-max",
    "routing",
    "rule",
    "salvage",
    "sentinel-name",
    "sentinel-port",
    "sentinel-tls-port",
    "sentinel-without-password",
    "serve-while-warming",
    "site",
    "site-catch-up-timeout",
    "site-clock-difference-max",
    "site-flushes-cross",
    "site-memory",
    "site-password",
    "site-peer",
    "site-sync-rate",
    "site-user",
    "snapshot-every",
    "snapshot-keep",
    "tls-sites",
    "unixsocketgroup",
    "warm",
    "warm-age-max",
    "warm-every",
    "warm-keys",
    "warm-memory",
    "warm-values",
    "workers",
];

/// What `proc-title-template` may have in braces.
const TITLE_VARIABLES: &[&str] =
    &["title", "listen-addr", "server-mode", "port", "tls-port", "unixsocket", "config-file"];

/// Whether Redis has a setting of this name.
pub fn is_known(name: &str) -> bool {
    !OWN_SETTINGS.iter().any(|own| own.eq_ignore_ascii_case(name))
}

/// Whether Redis accepts a line that Larder accepts. `args` is the text after the name.
///
/// Users always count as accepted: it is safer that Redis does not start than that it starts without a restriction.
pub fn is_accepted(name: &str, args: &str) -> bool {
    let words = quoting::split(args).unwrap_or_default();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let is_within =
        |word: &str, min: i64, max: i64| memory::parse_whole(word).is_some_and(|it| (min..=max).contains(&it));
    let is_name = |word: &str, signs: &str| word.chars().all(|it| it.is_ascii_alphanumeric() || signs.contains(it));
    match (name, words.as_slice()) {
        ("maxmemory-policy", ["larder" | "allkeys-larder"])
        | ("repl-diskless-load", ["flush-before-load"])
        | ("tls-auth-clients-user", ["URI"])
        | ("shutdown-on-sigint" | "shutdown-on-sigterm", ["save", "nosave", ..]) => false,
        ("maxmemory-samples", [samples]) => is_within(samples, 1, 64),
        ("client-output-buffer-limit", [.., seconds]) => is_within(seconds, 0, i32::MAX.into()),
        ("oom-score-adj-values", scores) => scores.len() == 3 && scores.iter().all(|it| is_within(it, -2000, 2000)),
        ("array-slice-size", [size]) => size.parse().is_ok_and(u32::is_power_of_two),
        // Redis checks these against each other.
        ("array-sparse-kmax" | "array-sparse-kmin", _) => false,
        ("dbfilename" | "appendfilename" | "appenddirname", [file]) => !file.contains(['/', '\\']),
        ("cluster-announce-ip", [host]) => host.len() < 46,
        ("cluster-announce-hostname", [host]) => host.len() < 256 && is_name(host, "-."),
        ("cluster-announce-human-nodename", [node]) => is_name(node, "-._"),
        ("proc-title-template", [template]) => is_title(template),
        // Other locales may not be installed.
        ("locale-collate", [locale]) => ["", "C", "POSIX"].contains(locale),
        ("rename-command", [command, _]) => !command.starts_with("CACHE."),
        _ => is_known(name),
    }
}

fn is_title(template: &str) -> bool {
    let is_variable = |rest: &str| rest.split_once('}').is_some_and(|(name, _)| TITLE_VARIABLES.contains(&name));
    !template.trim().is_empty() && template.split('{').skip(1).all(is_variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_settings_exist() {
        for name in OWN_SETTINGS {
            assert_eq!(crate::table::find(name).map(|id| id.row().name), Some(*name));
        }
    }
}
