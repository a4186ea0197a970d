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
    /// Sets fields for a group, to which `rule` applies so far. `None` if they do not go with that rule, or if no rule can
    /// have the prefix.
    ///
    /// The longest prefix wins, so a new rule repeats the fields of the one that it hides.
    pub fn set(group: &[u8], rule: Option<(&[u8], &RuleEvidence)>, changes: &[&str]) -> Option<Proposal> {
        let own = rule.map(|(prefix, _)| prefix).filter(|prefix| prefix.len() >= group.len());
        let prefix = own.unwrap_or(group);
        // No shell can pass these bytes, and a shorter prefix would cover other keys.
        if prefix.is_empty() || check_prefix(prefix).is_err() || prefix.contains(&0) || prefix.ends_with(b"\n") {
            return None;
        }
        let before = rule.map_or(Some(RulePolicy::default()), |(_, rule)| rule.policy())?;
        let fields = before.with(changes.iter().copied()).ok()?.written_fields();
        let repeated: Vec<&str> = fields.iter().flat_map(|(name, value)| [*name, value.as_str()]).collect();
        let words = command("SET", prefix, if own.is_some() { changes } else { &repeated });
        Some(Proposal { words, prefix: prefix.to_vec(), fields })
    }

    pub fn delete(prefix: &[u8]) -> Proposal {
        Proposal { words: command("DEL", prefix, &[]), prefix: prefix.to_vec(), fields: Vec::new() }
    }

    /// The command as it is typed after `redis-cli` in a shell.
    pub fn text(&self) -> String {
        let word = |word: &Vec<u8>| simply_quoted(word).unwrap_or_else(|| printed_by_shell(word));
        self.words.iter().map(word).collect::<Vec<_>>().join(" ")
    }
}

fn command(action: &str, prefix: &[u8], fields: &[&str]) -> Vec<Vec<u8>> {
    let words = [&b"CACHE.RULE"[..], action.as_bytes(), prefix].into_iter();
    words.chain(fields.iter().map(|word| word.as_bytes())).map(<[u8]>::to_vec).collect()
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b":_-./@+=,%".contains(&byte)
}

/// A word that means the same to a shell and at the prompt of `redis-cli`, if there is one.
fn simply_quoted(word: &[u8]) -> Option<String> {
    let text = str::from_utf8(word).ok()?;
    if !text.chars().all(|char| char == ' ' || char.is_ascii_graphic() || char.is_alphanumeric()) {
        None
    } else if !word.is_empty() && word.iter().copied().all(is_plain) {
        Some(text.to_owned())
    } else if !text.contains('\'') && !text.ends_with('\\') {
        Some(format!("'{text}'"))
    } else {
        (!text.contains(['"', '$', '`', '\\', '!'])).then(|| format!("\"{text}\""))
    }
}

/// Any bytes as one word of a POSIX shell. Clients choose prefixes, so nothing stays that a terminal or a shell would act on.
fn printed_by_shell(word: &[u8]) -> String {
    let escaped = word.iter().map(|byte| match byte {
        b':' | b'_' | b'.' | b'/' | b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => char::from(*byte).to_string(),
        _ => format!("\\{byte:03o}"),
    });
    format!("\"$(printf '{}')\"", escaped.collect::<String>())
}

/// A prefix for people, as the prompt of `redis-cli` reads it.
pub fn quoted(word: &[u8]) -> String {
    simply_quoted(word).unwrap_or_else(|| {
        let escaped = word.iter().map(|byte| match byte {
            b' ' | b'{' | b'}' | b'(' | b')' | b'[' | b']' | b'#' => char::from(*byte).to_string(),
            _ if is_plain(*byte) => char::from(*byte).to_string(),
            _ => format!("\\x{byte:02x}"),
        });
        format!("\"{}\"", escaped.collect::<String>())
    })
}
