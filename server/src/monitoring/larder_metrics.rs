//! The metrics that only Larder has: rules, prefixes, load times and the cluster.

use super::health::ready_problems;
use super::info_fields::InfoFields;
use crate::monitoring::key_usage::{KeyNames, survey};
use larder_commands::cache::{rule_counters, top_report};
use larder_engine::Engine;
use larder_engine::cluster::{Availability, ClusterView, Health, PeerStatuses};
use larder_engine::top_report::{PrefixRow, TopRows, TopView};
use larder_observe::exposition::Exposition;
use larder_observe::exposition::MetricType::{self, Counter, Gauge};
use larder_observe::names::printable;
use larder_store::KeyStats;
use larder_wire::slot::SLOTS;

/// The number of rules with metrics: those that were used most. `larder_rules` counts all.
const RULES_MAX: usize = 100;

/// The number of prefixes with metrics: the largest ones.
pub const PREFIXES_MAX: usize = 50;

/// Selects one of the counts of a prefix.
type KeyCount = fn(&KeyStats) -> u64;

/// A metric for each rule, from a counter of `CACHE.STATS`.
struct RuleMetric {
    counter: &'static str,
    name: &'static str,
    kind: MetricType,
    /// Counts of milliseconds are shown in seconds.
    per_unit: f64,
    help: &'static str,
}

const fn count(counter: &'static str, name: &'static str, help: &'static str) -> RuleMetric {
    RuleMetric { counter, name, kind: Counter, per_unit: 1.0, help }
}

const fn seconds(counter: &'static str, name: &'static str, help: &'static str) -> RuleMetric {
    RuleMetric { counter, name, kind: Counter, per_unit: 1000.0, help }
}

const fn level(counter: &'static str, name: &'static str, help: &'static str) -> RuleMetric {
    RuleMetric { counter, name, kind: Gauge, per_unit: 1.0, help }
}

const RULE_METRICS: &[RuleMetric] = &[
    count("hits", "larder_rule_hits_total", "Reads that found a value."),
    count("negative_hits", "larder_rule_negative_hits_total", "Reads that found a negative entry."),
    count("stale_hits", "larder_rule_stale_hits_total", "Reads that got a stale value."),
    count("misses", "larder_rule_misses_total", "Reads that missed and got no lease."),
    count("leases_granted", "larder_rule_leases_granted_total", "Leases granted to clients to load a value."),
    count("leases_expired", "larder_rule_leases_expired_total", "Loads that took longer than lease-time."),
    count("early_refreshes", "larder_rule_early_refreshes_total", "Values that were reloaded before they expired."),
    count("waits", "larder_rule_waits_total", "Reads that waited for another client's load."),
    seconds("wait_ms", "larder_rule_wait_seconds_total", "Time that reads spent waiting for another client's load."),
    count("loads", "larder_rule_loads_total", "Values that were set after a miss."),
    seconds("load_ms", "larder_rule_load_seconds_total", "Time spent loading values after a miss."),
    seconds("saved_ms", "larder_rule_saved_seconds_total", "Estimated load time saved by hits."),
    count("absent_set", "larder_rule_absent_set_total", "Values that were marked as absent."),
    count("guarded", "larder_rule_guarded_total", "Reads of keys that do not exist, answered by the guard."),
    count("guard_bypasses", "larder_rule_guard_bypasses_total", "Reads of unknown keys that passed an unusable guard."),
    count("copy_reads", "larder_rule_copy_reads_total", "Reads answered from copies of hot keys."),
    count("replica_reads", "larder_rule_replica_reads_total", "Reads answered by a replica for its primary."),
    count("refused", "larder_rule_refused_total", "Commands rejected by one of the rule's limits."),
    count("evicted", "larder_rule_evicted_total", "Keys evicted under the rule."),
    count("invalidated", "larder_rule_invalidated_total", "Keys that were invalidated."),
    level("entries", "larder_rule_entries", "Keys that the rule applies to."),
    level("bytes", "larder_rule_memory_bytes", "Memory used by the rule's keys."),
];

pub fn write(engine: &Engine, fields: &InfoFields, names: KeyNames, out: &mut Exposition) {
    node(engine, fields, out);
    info_numbers(fields, out);
    certificates(engine, out);
    rules(engine, names, out);
    if names == KeyNames::Shown {
        prefixes(engine, out);
    }
    if engine.cluster.is_on() {
        let (view, peers) = (engine.cluster.view(), engine.cluster.peers());
        cluster(engine, &view, &peers, out);
        replica_lags(engine, &view, &peers, out);
    }
}

fn certificates(engine: &Engine, out: &mut Exposition) {
    let context = engine.tls.context();
    if context.server.is_some() {
        out.start(
            "larder_tls_certificate_expiry_timestamp_seconds",
            Gauge,
            "When each configured TLS certificate expires.",
        );
        context
            .certificates()
            .for_each(|(setting, facts)| out.sample(&[("setting", setting)], facts.expires.as_secs()));
    }
}

fn node(engine: &Engine, fields: &InfoFields, out: &mut Exposition) {
    out.start("larder_build_info", Gauge, "The Larder version, as a label.");
    out.sample(&[("version", fields.text("larder_version"))], 1);
    let problems = ready_problems(engine);
    out.single("larder_ready", Gauge, "Whether /health/ready reports no problem.", u8::from(problems.is_empty()));
    out.start("larder_problem", Gauge, "A problem that /health/ready reports, as a label.");
    problems.iter().for_each(|problem| out.sample(&[("reason", problem.reason())], 1));
    let loads = engine.store.load_totals();
    let seconds = |ms: u64| ms as f64 / 1000.0;
    for (name, help, value) in [
        ("larder_loads_total", "Values that clients loaded after a miss.", loads.loads as f64),
        ("larder_load_seconds_total", "Time spent loading values after a miss.", seconds(loads.total_ms)),
        ("larder_saved_seconds_total", "Estimated load time saved by hits.", seconds(loads.saved_ms)),
    ] {
        out.single(name, Counter, help, value);
    }
}

/// The metrics that repeat a field of `INFO`.
fn info_numbers(fields: &InfoFields, out: &mut Exposition) {
    for (field, name, kind, help) in [
        ("larder_workers", "larder_workers", Gauge, "Threads that serve clients."),
        ("larder_lost_writes_total", "larder_lost_writes_total", Counter, "Writes that a former primary discarded."),
        ("larder_forwarded_commands", "larder_forwarded_commands_total", Counter, "Commands forwarded to other nodes."),
        (
            "larder_replica_write_delays",
            "larder_replica_write_delays_total",
            Counter,
            "Times that a client's writes have waited for a slow replica.",
        ),
        (
            "larder_cross_slot_commands",
            "larder_cross_slot_commands_total",
            Counter,
            "Commands that cannot span shards, and have used several slots.",
        ),
        (
            "larder_clients_cut_for_output",
            "larder_clients_closed_for_output_total",
            Counter,
            "Clients disconnected for exceeding the output buffer limit.",
        ),
        (
            "larder_clients_cut_for_input",
            "larder_clients_closed_for_input_total",
            Counter,
            "Clients disconnected for exceeding the query buffer limit.",
        ),
        ("larder_hot_copies", "larder_hot_copies", Gauge, "Local copies of other nodes' hot keys."),
        (
            "larder_hot_copies_bytes",
            "larder_hot_copies_bytes",
            Gauge,
            "Memory used by copies of other nodes' hot keys.",
        ),
        (
            "larder_memory_held_back_bytes",
            "larder_memory_held_back_bytes",
            Gauge,
            "The part of maxmemory that holds no data, because the process needs it otherwise.",
        ),
        ("larder_compressed_values", "larder_compressed_values", Gauge, "Values that are stored compressed."),
        ("larder_compressed_bytes", "larder_compressed_bytes", Gauge, "The size of the compressed values."),
        (
            "larder_compression_saved_bytes",
            "larder_compression_saved_bytes",
            Gauge,
            "Memory saved by compressing values.",
        ),
        (
            "larder_compression_dictionaries",
            "larder_compression_dictionaries",
            Gauge,
            "Dictionaries for compressing values.",
        ),
        (
            "larder_compression_dictionary_bytes",
            "larder_compression_dictionary_bytes",
            Gauge,
            "Memory used by compression dictionaries.",
        ),
        ("larder_rules", "larder_rules", Gauge, "Cache rules."),
    ] {
        fields.number(field).into_iter().for_each(|value| out.single(name, kind, help, value));
    }
}

/// A series for each rule. Where prefixes are hidden, each metric has one series without a label: the sum of all rules.
fn rules(engine: &Engine, names: KeyNames, out: &mut Exposition) {
    let usage = engine.store.tenant_usage();
    let mut rules: Vec<_> =
        engine.rules.all().iter().map(|rule| (printable(&rule.prefix), rule_counters(rule, &usage))).collect();
    let of = |counters: &[(&str, u64)], name: &str| {
        counters.iter().find(|(counter, _)| *counter == name).map_or(0, |(_, count)| *count)
    };
    if names == KeyNames::Shown && rules.len() > RULES_MAX {
        rules.sort_by_key(|(_, counters)| std::cmp::Reverse(of(counters, "hits") + of(counters, "misses")));
        rules.truncate(RULES_MAX);
    }
    for metric in RULE_METRICS {
        out.start(metric.name, metric.kind, metric.help);
        if names == KeyNames::Shown {
            for (prefix, counters) in &rules {
                out.sample(&[("rule", prefix)], of(counters, metric.counter) as f64 / metric.per_unit);
            }
        } else if !rules.is_empty() {
            let sum: f64 = rules.iter().map(|(_, counters)| of(counters, metric.counter) as f64).sum();
            out.sample(&[], sum / metric.per_unit);
        }
    }
}

fn prefixes(engine: &Engine, out: &mut Exposition) {
    let rows = largest_prefixes(engine, PREFIXES_MAX);
    let metrics: [(_, _, _, KeyCount); 6] = [
        ("larder_prefix_entries", Gauge, "Keys, by prefix.", |stats| stats.entries),
        ("larder_prefix_memory_bytes", Gauge, "Memory used by keys, by prefix.", |stats| stats.bytes),
        ("larder_prefix_hits_total", Counter, "Read hits, by key prefix.", |stats| stats.hits),
        ("larder_prefix_misses_total", Counter, "Read misses, by key prefix.", |stats| stats.misses),
        ("larder_prefix_evicted_total", Counter, "Evicted keys, by prefix.", |stats| stats.evicted),
        ("larder_prefix_expired_total", Counter, "Expired keys, by prefix.", |stats| stats.expired),
    ];
    for (name, kind, help, value) in metrics {
        out.start(name, kind, help);
        rows.iter().for_each(|row| out.sample(&[("prefix", &printable(&row.prefix))], value(&row.stats)));
    }
}

/// The prefixes with the most memory, as of the last survey.
pub fn largest_prefixes(engine: &Engine, count: usize) -> Vec<PrefixRow> {
    let Some(survey) = survey(engine) else { return Vec::new() };
    let mut report = top_report(engine, engine.clock.now_ms(), TopView::Prefixes, Some(&survey), count as u64);
    report.select(count as u64);
    match report.rows {
        TopRows::Prefixes(rows) => rows,
        TopRows::Keys(_) => Vec::new(),
    }
}

fn cluster(engine: &Engine, view: &ClusterView, peers: &PeerStatuses, out: &mut Exposition) {
    let ids = || view.topology.nodes().keys().filter(|id| **id != view.me);
    out.start("larder_cluster_nodes", Gauge, "Other nodes in the cluster, by health.");
    for (name, health) in [
        ("online", Health::Online),
        ("loading", Health::Loading),
        ("suspected", Health::Suspected),
        ("failed", Health::Failed),
    ] {
        let count = ids().filter(|id| peers.get(id).copied().unwrap_or_default().health == health).count();
        out.sample(&[("health", name)], count);
    }
    let assigned: usize = view.slot_ranges().iter().map(|range| usize::from(range.last - range.first) + 1).sum();
    let availability = Availability::of(&engine.cluster, view);
    let has_leader = u8::from(availability.control.leader().is_some());
    out.single(
        "larder_cluster_has_leader",
        Gauge,
        "Whether the node is in contact with the cluster's leader.",
        has_leader,
    );
    let is_leader = u8::from(availability.control.leader() == Some(view.me));
    out.single("larder_cluster_is_leader", Gauge, "Whether the node is the cluster's leader.", is_leader);
    let is_voter = u8::from(availability.control.voters.contains(&view.me));
    out.single("larder_cluster_is_voter", Gauge, "Whether the node votes.", is_voter);
    out.single("larder_cluster_voters", Gauge, "Nodes that vote.", availability.control.voters.len());
    out.single("larder_cluster_voters_reachable", Gauge, "Voters that are reachable.", availability.reachable_voters());
    let unserved = availability.unserved_shards().len();
    out.single("larder_cluster_shards_down", Gauge, "Shards whose primary is unreachable or has no lease.", unserved);
    out.single(
        "larder_cluster_is_primary",
        Gauge,
        "Whether the node is the primary of a shard.",
        u8::from(view.is_primary),
    );
    let abandoned = view.topology.abandoned_slots_total();
    out.single(
        "larder_cluster_abandoned_slots_total",
        Counter,
        "Slots that lost their keys by cluster-abandon-after.",
        abandoned,
    );
    let unassigned = usize::from(SLOTS) - assigned;
    out.single("larder_cluster_slots_unassigned", Gauge, "Slots without an owner.", unassigned);
    let moving = view.topology.moves().len();
    out.single("larder_cluster_slots_moving", Gauge, "Slots that are moving to another shard.", moving);
}

/// How far replicas are behind their primary. The offsets are reported about once a second.
fn replica_lags(engine: &Engine, view: &ClusterView, peers: &PeerStatuses, out: &mut Exposition) {
    let offset = |id| match id == view.me {
        true => engine.replication.offset(),
        false => peers.get(&id).map_or(0, |peer| peer.offset),
    };
    out.start("larder_cluster_replica_lag_bytes", Gauge, "How far a replica lags behind its primary, in bytes.");
    for (number, shard) in view.topology.shards() {
        for replica in &shard.replicas {
            let Some((host, port)) = view.address_of(*replica) else { continue };
            let lag = offset(shard.primary).saturating_sub(offset(*replica));
            out.sample(&[("shard", &number.to_string()), ("node", &format!("{host}:{port}"))], lag);
        }
    }
}
