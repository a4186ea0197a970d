//! The dashboard's form for a rule: what the rule would do, and the commands that set it.

use larder_engine::Engine;
use larder_observe::names::printable;
use larder_rules::rule_set::check_prefix;
use larder_rules::{RULE_FIELDS, RuleError, RulePolicy};
use serde_json::{Value, json};

/// The keys that a preview reads in each database, and under one lock.
const SAMPLE_KEYS: usize = 50_000;
const SCAN_KEYS: usize = 200;

/// The keys that a preview names, and the bytes of each.
const EXAMPLES_MAX: usize = 8;
const EXAMPLE_BYTES_MAX: usize = 200;

/// The content of the form. Without fields, the rule is to be deleted.
pub struct RuleForm {
    prefix: String,
    /// All fields of the rule: names and values in turn.
    fields: Vec<String>,
    pub user: String,
    pub password: String,
}

/// Why a rule cannot be set.
#[derive(Debug, thiserror::Error)]
pub enum RuleFormError {
    #[error("{0}")]
    Invalid(RuleError),
    /// The rule would be invalid between the command that sets fields and the one that resets others.
    #[error("these fields cannot be changed and removed at once; save the change in smaller steps")]
    NeedsTwoSteps,
}

/// The fields that the form offers.
pub fn rule_fields() -> Value {
    RULE_FIELDS.iter().map(|field| json!({ "name": field.name, "doc": field.doc })).collect()
}

impl RuleForm {
    /// Parses `{"prefix": "a:", "fields": ["lease", "on"], "user": "", "password": ""}`. The last two are optional.
    pub fn parse(body: &[u8]) -> Option<RuleForm> {
        let form: Value = serde_json::from_slice(body).ok()?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        Some(RuleForm {
            prefix: text(&form["prefix"])?,
            fields: form["fields"].as_array()?.iter().map(text).collect::<Option<_>>()?,
            user: text(&form["user"]).filter(|user| !user.is_empty()).unwrap_or_else(|| "default".to_owned()),
            password: text(&form["password"]).unwrap_or_default(),
        })
    }

    fn policy(&self) -> Result<RulePolicy, RuleError> {
        check_prefix(self.prefix.as_bytes())?;
        RulePolicy::parse(self.fields.iter().map(String::as_str))
    }

    /// The commands after which the rule has exactly the fields of the form.
    ///
    /// # Errors
    ///
    /// [`RuleFormError`]
    pub fn commands(&self, engine: &Engine) -> Result<Vec<Vec<&str>>, RuleFormError> {
        let start = |verb| vec!["CACHE.RULE", verb, self.prefix.as_str()];
        if self.fields.is_empty() {
            return Ok(vec![start("DEL")]);
        }
        self.policy().map_err(RuleFormError::Invalid)?;
        let old = engine.rules.all().get(self.prefix.as_bytes()).map(|rule| rule.policy.clone()).unwrap_or_default();
        let fields: Vec<&str> = self.fields.iter().map(String::as_str).collect();
        let is_removed = |name: &&str| !fields.iter().step_by(2).any(|kept| kept.eq_ignore_ascii_case(name));
        let removed: Vec<&str> = old.fields().map(|(name, _)| name).filter(is_removed).collect();
        let (set, reset) = ([start("SET"), fields.clone()].concat(), [start("DEL"), removed.clone()].concat());
        if removed.is_empty() {
            Ok(vec![set])
        } else if old.with(fields).is_ok() {
            Ok(vec![set, reset])
        } else if old.without(&removed).is_ok() {
            Ok(vec![reset, set])
        } else {
            Err(RuleFormError::NeedsTwoSteps)
        }
    }

    /// What the rule would do, and to which keys of this node.
    pub fn preview(&self, engine: &Engine) -> Value {
        let mut keys = MatchingKeys::default();
        for (db, total) in engine.store.totals().keys.into_iter().enumerate().filter(|(_, total)| *total > 0) {
            keys.add_database(engine, self.prefix.as_bytes(), db, total);
        }
        keys.examples.sort_unstable();
        let prefix = self.prefix.as_bytes();
        let loader = engine.features.loader.as_ref();
        let policy = self.policy().unwrap_or_default();
        let of_loader = loader.and_then(|loader| loader.explain_rule(prefix, &policy));
        let is_rule_of_loader = loader.is_some_and(|loader| !loader.stats_of_rule(prefix).is_empty());
        let is_mixed = of_loader.is_some() && (keys.has_key_without_origin || !is_rule_of_loader);
        let if_valid = |effects| if self.policy().is_ok() { effects } else { Vec::new() };
        json!({
            "error": self.policy().err().map(|error| error.to_string()),
            "effects": if_valid(of_loader.unwrap_or_else(|| policy.explain(true))),
            "effects_without_origin": is_mixed.then(|| if_valid(policy.explain(true))),
            "replaces": engine.rules.all().get(self.prefix.as_bytes()).map(|rule| rule.policy.line()),
            "keys": keys.matching,
            "keys_of_other_rules": keys.of_other_rules,
            "is_estimate": keys.is_estimate,
            "examples": keys.examples,
        })
    }
}

/// The keys with a prefix.
#[derive(Default)]
struct MatchingKeys {
    matching: usize,
    /// Those to which a rule with a longer prefix applies.
    of_other_rules: usize,
    has_key_without_origin: bool,
    is_estimate: bool,
    examples: Vec<String>,
}

impl MatchingKeys {
    /// Keys are scanned by slot, so the first ones are a fair sample unless many share a hash tag.
    fn add_database(&mut self, engine: &Engine, prefix: &[u8], db: usize, total: usize) {
        let (rules, context) = (engine.rules.all(), engine.store.context(engine.clock.now_ms()));
        let (mut cursor, mut seen, mut matching, mut of_other_rules) = (0, 0, 0, 0);
        loop {
            cursor = engine.store.scan(db, cursor, SCAN_KEYS, context, |entry| {
                let key = entry.key();
                seen += 1;
                if !key.starts_with(prefix) {
                    return;
                }
                if rules.find(key).is_some_and(|rule| rule.prefix.len() > prefix.len()) {
                    of_other_rules += 1;
                    return;
                }
                matching += 1;
                self.has_key_without_origin |= !engine.features.loads(db, key);
                if self.examples.len() < EXAMPLES_MAX {
                    self.examples.push(printable(&key[..key.len().min(EXAMPLE_BYTES_MAX)]));
                }
            });
            if cursor == 0 || seen >= SAMPLE_KEYS {
                break;
            }
        }
        let scaled = |count: usize| if cursor == 0 { count } else { count.saturating_mul(total) / seen };
        self.matching += scaled(matching);
        self.of_other_rules += scaled(of_other_rules);
        self.is_estimate |= cursor != 0;
    }
}
