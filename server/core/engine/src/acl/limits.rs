//! The rules that limit what all connections of a user may take of one node. [`super::quota`] enforces them.

use super::RuleError;
use larder_base::memory;

/// The limits of a user. 0 means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UserLimits {
    pub connections: u64,
    pub requests_per_second: u64,
    /// Requests and replies together.
    pub bytes_per_second: u64,
    /// Replies and messages that have not been sent yet.
    pub reply_bytes: u64,
}

/// A rule of the form `name=value`.
struct LimitRule {
    name: &'static str,
    is_size: bool,
    /// Whether `/s` may follow the value.
    is_rate: bool,
    field: fn(&mut UserLimits) -> &mut u64,
}

const RULES: [LimitRule; 4] = [
    LimitRule { name: "max-connections", is_size: false, is_rate: false, field: |all| &mut all.connections },
    LimitRule { name: "max-rate", is_size: false, is_rate: true, field: |all| &mut all.requests_per_second },
    LimitRule { name: "max-bandwidth", is_size: true, is_rate: true, field: |all| &mut all.bytes_per_second },
    LimitRule { name: "max-reply-memory", is_size: true, is_rate: false, field: |all| &mut all.reply_bytes },
];

impl UserLimits {
    /// Whether anything is limited.
    pub fn is_any(&self) -> bool {
        *self != UserLimits::default()
    }

    /// Applies a rule in lower case, such as `max-rate=1000/s`.
    ///
    /// # Errors
    ///
    /// [`RuleError::Limit`] if its name or its value is not valid.
    pub fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        let (name, value) = str::from_utf8(rule).ok().and_then(|rule| rule.split_once('=')).ok_or(RuleError::Limit)?;
        let rule = RULES.iter().find(|rule| rule.name == name).ok_or(RuleError::Limit)?;
        let value = value.strip_suffix("/s").filter(|_| rule.is_rate).unwrap_or(value);
        let number = if rule.is_size { memory::parse(value) } else { value.parse().ok() };
        let has_digits = value.starts_with(|first: char| first.is_ascii_digit());
        *(rule.field)(self) = number.filter(|_| has_digits).ok_or(RuleError::Limit)?;
        Ok(())
    }

    /// The rules, as in `ACL LIST`.
    pub fn rules(mut self) -> Vec<String> {
        let text = |rule: &LimitRule| {
            let number = *(rule.field)(&mut self);
            let value = if rule.is_size { memory::shortest(number) } else { number.to_string() };
            (number > 0).then(|| format!("{}={value}{}", rule.name, if rule.is_rate { "/s" } else { "" }))
        };
        RULES.iter().filter_map(text).collect()
    }
}
