//! Values that other nodes may copy, under rules with `hot-copies`.

use super::read::random_fraction;
use super::*;
use crate::string;
use larder_base::cache_meta::CacheMeta;
use larder_rules::duration_text;
use larder_rules::early_refresh::should_refresh_early;
use larder_store::Key;
use larder_wire::slot;
use std::time::Duration;

/// The largest number of reads in one report.
const READS_MAX: u64 = 1_000_000_000;

/// `CLUSTER COPY key reads`: replies with the value of a key, and for how many milliseconds it is fresh.
///
/// The reply is nil if only `GET` can answer: if the key is missing or stale, or should be loaded early. `reads` is how many
/// clients the other node has answered since it asked last. They count as requests for the key.
pub fn copy_for_node(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, reads, now) = (args.key()?, args.int()?, cx.now_ms());
    let reads = u64::try_from(reads).ok().filter(|reads| *reads <= READS_MAX);
    let reads = reads.ok_or(ErrorReply::text("ERR the number of reads must be from 0 to 1000000000"))?;
    cx.engine.store.activity.count_requests(cx.session.db, key.bytes, reads, now);
    let is_in_doubt = cx.engine.rules.plain_age_max_ms() == 0 && cx.engine.features.loads(cx.session.db, key.bytes);
    let fresh = string::read(&mut cx.store, key)?.filter(|_| !is_in_doubt).and_then(|entry| {
        let until = fresh_until(&cx.engine.rules, entry, now);
        // The clock has only milliseconds, so one may be over already.
        let left = until.saturating_sub(now).saturating_sub(1);
        (left > 0).then(|| (left, entry.cache_meta()))
    });
    let Some((left, meta)) = fresh.filter(|(left, meta)| !is_refresh_due(cx, key, *left, *meta, reads + 1)) else {
        cx.reply.null();
        return REPLIED;
    };
    let Some(entry) = cx.store.entry(key) else {
        cx.reply.null();
        return REPLIED;
    };
    cx.reply.array(2);
    cx.reply.int(left.min(i64::MAX as u64) as i64);
    cx.reply.string(entry);
    if cx.engine.rules.has_any() {
        count_read(cx, key, meta);
    }
    REPLIED
}

/// Whether one of this many reads would load the value before it expires.
fn is_refresh_due(cx: &Ctx<'_>, key: Key<'_>, left_ms: u64, meta: CacheMeta, reads: u64) -> bool {
    let beta = |rule: &Arc<Rule>| if rule.policy.lease { rule.policy.early_refresh } else { 0.0 };
    let beta = cx.engine.rules.with_rule(key.bytes, beta).unwrap_or(0.0);
    // The distribution of the smallest of several random numbers.
    let least = 1.0 - (1.0 - random_fraction()).powf(1.0 / reads as f64);
    beta > 0.0 && should_refresh_early(left_ms, meta.cost_ms(), beta, least.max(f64::MIN_POSITIVE))
}

/// Says whether this node has copies of a key that another one serves.
pub fn explain(cx: &Ctx<'_>, key: &[u8], rule: &Rule) -> Option<String> {
    if rule.policy.hot_copies.is_zero() {
        return None;
    }
    let copied = cx.engine.hot_reads.copied_key(cx.session.db, key, slot::of(key).number())?;
    Some(format!(
        "This node has had copies of it for {}, which have answered {} reads.",
        duration_text::format(Duration::from_secs(copied.since.as_secs())),
        copied.reads
    ))
}

#[cfg(test)]
mod tests {
    use larder_operations::rules;
    use larder_pipeline::testing::TestClient;
    use larder_rules::RulePolicy;

    const START: u64 = 1_700_000_000_000;

    /// A node of a cluster with a rule for the key `b`, which it serves.
    fn with_rule(fields: &str) -> TestClient {
        let client = TestClient::in_cluster();
        client.clock.stop_at(START);
        let policy = |_: Option<&RulePolicy>| RulePolicy::parse(fields.split(' ')).map(Some);
        assert_eq!(client.node.rules.update(b"b", policy), Ok(true));
        rules::apply(&client.node);
        client
    }

    #[test]
    fn copies_last_as_long_as_their_value_is_fresh() {
        let mut client = with_rule("lease on soft-ttl 10s stale-while-revalidate 1m absent-value none negative-ttl 3s");
        client.check("CLUSTER COPY b 0", "$-1");
        client.check("SET b v EX 60", "+OK");
        client.check("CLUSTER COPY b 0", "*2 :9999 $1 v");
        client.check("SET b v EX 5", "+OK");
        client.check("CLUSTER COPY b 0", "*2 :4999 $1 v");
        client.check("SET b none EX 5", "+OK");
        client.check("CLUSTER COPY b 0", "*2 :2999 $4 none");
        // A stale value is only for clients that know that another client loads a new one.
        client.check("SET b 17", "+OK");
        client.clock.stop_at(START + 9_000);
        client.check("CLUSTER COPY b 0", "*2 :999 $2 17");
        client.clock.stop_at(START + 9_999);
        client.check("CLUSTER COPY b 0", "$-1");
        client.check("RPUSH {b}list x", ":1");
        client.check("CLUSTER COPY {b}list 0", "-WRONGTYPE Operation against a key holding the wrong kind of value");
        client.check("CLUSTER COPY b -1", "-ERR the number of reads must be from 0 to 1000000000");
        client.check("CLUSTER COPY foo 0", "-MOVED 12182 10.0.0.3:7003");
    }

    #[test]
    fn reads_of_other_nodes_count_for_the_primary() {
        let mut client = with_rule("hot-copies 100ms");
        client.check("SET b v", "+OK");
        client.check("CLUSTER COPY b 5000", &format!("*2 :{} $1 v", u64::MAX / 2));
        assert!(client.node.store.activity.requests(0, b"b", START) >= 5000);
    }

    #[test]
    fn the_reads_of_other_nodes_decide_about_an_early_refresh() {
        let mut client = with_rule("lease on early-refresh 1");
        // It takes 100 ms to load the value.
        client.check("GET b", "$-1");
        client.clock.stop_at(START + 100);
        client.check("SET b v PX 1000", "+OK");
        client.clock.stop_at(START + 600);
        let mut refused = |reads: u32| {
            let replies = (0..1000).map(|_| client.run(&format!("CLUSTER COPY b {reads}")));
            replies.filter(|reply| reply.starts_with("$-1")).count()
        };
        // One read in 148 would load it five load times before it expires.
        assert!((1..30).contains(&refused(0)));
        assert!((400..600).contains(&refused(100)));
        assert!(refused(10_000) == 1000);
    }
}
