//! Why a rule is not valid, and how to correct it.

use super::absent_marker::{self, ABSENT_MAX};
use super::early_refresh::BETA_MAX;
use super::policy::{self, COUNT_MAX, GUARD_MAX, RuleField};
use super::rule_set::PREFIX_MAX;

/// A rule is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("a prefix can be at most {PREFIX_MAX} bytes long")]
    PrefixTooLong,
    /// A glob pattern instead of a prefix, which is the part before its first special character.
    #[error("'{pattern}' is a pattern, but rules take a prefix: use '{prefix}' for all keys that begin with it")]
    PrefixIsPattern { pattern: String, prefix: String },
    #[error("a rule without fields has no effect; valid fields: {}", policy::names())]
    NoFields,
    /// There is no field of this name.
    #[error("a rule has no field '{0}'; valid fields: {names}", names = policy::names())]
    UnknownField(String),
    #[error("{field} has no value. {doc}")]
    MissingValue {
        field: &'static str,
        /// What the field does.
        doc: &'static str,
    },
    #[error("{0} is given twice")]
    DuplicateField(&'static str),
    #[error("{field}: {error}")]
    InvalidValue { field: &'static str, error: RuleValueError },
    /// The field has no effect without `lease on`.
    #[error("{0} needs 'lease on', so that a client loads the new value")]
    NeedsLease(&'static str),
    /// The values are valid, but not together. Says which ones, and why.
    #[error("{0}")]
    Incompatible(&'static str),
}

impl RuleError {
    pub(super) fn missing_value(field: &RuleField) -> RuleError {
        RuleError::MissingValue { field: field.name, doc: field.doc }
    }
}

/// A field of a rule does not accept a value. Variants with a text contain that value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleValueError {
    #[error("'{0}' is neither on nor off")]
    Switch(String),
    #[error("'{0}' is not local, invalidate or replicate")]
    SiteMode(String),
    #[error("'{text}' is neither {} nor {}", .words[0], .words[1])]
    Choice { text: String, words: &'static [&'static str; 2] },
    #[error("'{0}' is not a whole percentage")]
    Percentage(String),
    #[error("'{0}' is too high: it must be below 100%")]
    PercentageTooHigh(String),
    #[error("'{0}' is not an integer from 1 to {COUNT_MAX}")]
    Count(String),
    #[error("'{0}' is not a memory size: use 500kb, 100mb or 2gb")]
    MemorySize(String),
    #[error("'{0}' is not a number from 0 to {BETA_MAX}")]
    Beta(String),
    #[error("'{0}' is not a duration: use 500ms, 10s, 5m, 2h or 30d")]
    Duration(String),
    #[error("'{text}' has no known unit: use {number}ms, {number}s, {number}m, {number}h or {number}d")]
    DurationUnit {
        text: String,
        /// The number in front of the unit.
        number: u64,
    },
    #[error("'{0}' is more than a year")]
    DurationTooLong(String),
    #[error("'{0}' is not a marker: use {names}, or bytes such as hex:00ff", names = absent_marker::names())]
    AbsentMarker(String),
    #[error("an empty value could not be distinguished from one that was set")]
    AbsentValueEmpty,
    #[error("it must not contain spaces")]
    AbsentValueWithSpaces,
    #[error("it is longer than {ABSENT_MAX} bytes")]
    AbsentValueTooLong,
    #[error("the name of a guard must be ASCII, without spaces or braces")]
    GuardNameCharacters,
    #[error("the name of a guard must be 1 to {GUARD_MAX} bytes long")]
    GuardNameLength,
}
