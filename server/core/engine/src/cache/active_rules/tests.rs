//! Compares the rules of a node with a simple model while they change one by one.

use super::*;
use larder_config::{Config, HostResources, RawConfig};
use larder_store::StoreOptions;
use larder_testing::Random;

const FIELDS: [&str; 7] = [
    "lease on",
    "max-entries 5",
    "max-rate 10",
    "max-connections 2",
    "hot-copies 1s",
    "lease on soft-ttl 2s",
    "lease on soft-ttl 3s",
];

fn policy(fields: &str) -> RulePolicy {
    RulePolicy::parse(fields.split(' ')).unwrap()
}

fn configured() -> Rules {
    Rules::new(["r0", "r1"].into_iter().map(|prefix| (prefix.as_bytes().into(), policy(FIELDS[0]))))
}

fn settings() -> LiveSettings {
    LiveSettings::new(&Config::default(), RawConfig::default(), HostResources::detect())
}

fn set(rules: &Rules, settings: &LiveSettings, prefix: &str, fields: Option<&str>) {
    rules.save_and_update(settings, prefix.as_bytes(), |_| Ok(fields.map(policy)), |_| {}).unwrap();
}

#[test]
fn the_set_the_store_the_settings_and_the_file_follow_each_change() {
    let path = std::env::temp_dir().join(format!("larder-rule-model-{}.saved", std::process::id()));
    let (rules, settings, store) = (configured(), settings(), Store::new(StoreOptions::default()));
    store.set_tenants(&rules.room_limits());
    settings.record_rules(rules.lines());
    assert!(!rules.keep_in(&path).unwrap());
    let mut local: BTreeMap<String, String> = ["r0", "r1"].map(|name| (name.to_owned(), FIELDS[0].to_owned())).into();
    let mut cluster: BTreeMap<String, String> = BTreeMap::new();
    let mut random = Random::new(3);
    for step in 0..200 {
        let prefix = format!("r{}", random.below(5));
        let fields = FIELDS.get(random.below(FIELDS.len() + 4)).copied();
        let is_of_cluster = random.once_in(4);
        let model = if is_of_cluster { &mut cluster } else { &mut local };
        model.remove(&prefix);
        model.extend(fields.map(|fields| (prefix.clone(), fields.to_owned())));
        if is_of_cluster {
            rules.set_cluster_rules(&cluster);
        } else {
            set(&rules, &settings, &prefix, fields);
        }
        rules.update_tenants(&store);

        let mut merged: BTreeMap<&[u8], RulePolicy> = BTreeMap::new();
        merged.extend(local.iter().chain(&cluster).map(|(prefix, fields)| (prefix.as_bytes(), policy(fields))));
        let found: BTreeMap<Vec<u8>, RulePolicy> =
            rules.all().iter().map(|rule| (rule.prefix.to_vec(), rule.policy.clone())).collect();
        assert!(found.keys().map(Vec::as_slice).eq(merged.keys().copied()), "step {step}");
        assert!(found.values().eq(merged.values()), "step {step}");
        assert!(store.tenant_usage().keys().map(|prefix| &**prefix).eq(merged.keys().copied()), "step {step}");
        assert_eq!(rules.has_any(), !merged.is_empty());
        assert_eq!(rules.has_rate_limits(), merged.values().any(|policy| policy.rate_max > 0));
        assert_eq!(rules.has_connection_limits(), merged.values().any(|policy| policy.connections_max > 0));
        assert_eq!(rules.has_hot_copies(), merged.values().any(|policy| !policy.hot_copies.is_zero()));
        assert_eq!(rules.soft_ttl_min_ms(), merged.values().map(RulePolicy::soft_ttl_ms).min().unwrap_or(u64::MAX));

        let own: Vec<RuleLine> =
            local.iter().map(|(prefix, fields)| RuleLine { prefix: prefix.clone(), policy: policy(fields) }).collect();
        assert_eq!(settings.config().rule, own, "step {step}");
        let restarted = configured();
        restarted.keep_in(&path).unwrap();
        assert_eq!(restarted.lines(), own, "step {step}");
        assert!(saved_rules::read(&path).unwrap().len() < 80, "obsolete lines are dropped");
    }
    std::fs::remove_file(&path).ok();
}

#[test]
fn nothing_is_appended_to_a_torn_line_or_to_a_deleted_file() {
    let path = std::env::temp_dir().join(format!("larder-rule-torn-{}.saved", std::process::id()));
    let settings = settings();
    let start = || {
        let rules = Rules::default();
        rules.keep_in(&path).unwrap();
        rules
    };
    let add = |rules: &Rules, prefix: &str| set(rules, &settings, prefix, Some("lease on"));
    add(&start(), "a");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + "\"b\" \"\" \"lea").unwrap();
    let rules = start();
    add(&rules, "c");
    assert_eq!(start().all().len(), 2);
    std::fs::remove_file(&path).unwrap();
    add(&rules, "d");
    assert_eq!(start().all().len(), 3);
    std::fs::remove_file(&path).unwrap();
}
