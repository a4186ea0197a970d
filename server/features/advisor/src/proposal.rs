//! The rule that a finding proposes, and its command.

use crate::evidence::RuleEvidence;
use larder_rules::RulePolicy;
use larder_rules::rule_set::check_prefix;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The words of the command, the prefix among them.
    pub words: Vec<Vec<u8>>,
    pub prefix: Vec<u8>,
    /// All fields that the rule has afterwards. None if it is deleted.
    pub fields: Vec<(&'static str, String)>,
}

impl Proposal {
    /// Sets fields for a group, to which `rule` applies so far. `None` if they do not go with that rule.
    ///
    /// The longest prefix wins, so a new rule repeats the fields of the one that it hides.
    pub fn set(group: &[u8], rule: Option<(&[u8], &RuleEvidence)>, changes: &[&str]) -> Option<Proposal> {
        let own = rule.map(|(prefix, _)| prefix).filter(|prefix| prefix.len() >= group.len());
        let prefix =
            own.or_else(|| (1..=group.len()).rev().map(|len| &group[..len]).find(|it| check_prefix(it).is_ok()))?;
        let before = rule.map_or(Some(RulePolicy::default()), |(_, rule)| rule.policy())?;
        let fields = before.with(changes.iter().copied()).ok()?.written_fields();
        let repeated: Vec<&str> = fields.iter().flat_map(|(name, value)| [*name, value.as_str()]).collect();
        let words = command("SET", prefix, if own.is_some() { changes } else { &repeated });
        Some(Proposal { words, prefix: prefix.to_vec(), fields })
    }

    pub fn delete(prefix: &[u8]) -> Proposal {
        Proposal { words: command("DEL", prefix, &[]), prefix: prefix.to_vec(), fields: Vec::new() }
    }

    /// The command as `redis-cli` reads it.
    pub fn text(&self) -> String {
        self.words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")
    }
}

fn command(action: &str, prefix: &[u8], fields: &[&str]) -> Vec<Vec<u8>> {
    let words = [&b"CACHE.RULE"[..], action.as_bytes(), prefix].into_iter();
    words.chain(fields.iter().map(|word| word.as_bytes())).map(<[u8]>::to_vec).collect()
}

/// A word for `redis-cli`. Clients choose prefixes, so nothing stays that a terminal or a shell would act on.
pub fn quoted(word: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b":_-./@+=,%".contains(byte);
    if !word.is_empty() && word.iter().all(is_plain) {
        return String::from_utf8_lossy(word).into_owned();
    }
    let escaped = word.iter().map(|byte| match byte {
        b' ' | b'{' | b'}' | b'(' | b')' | b'[' | b']' | b'#' => char::from(*byte).to_string(),
        _ if is_plain(byte) => char::from(*byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    });
    format!("\"{}\"", escaped.collect::<String>())
}
