//! Why a rule is not valid, and how to correct it.

use super::absent_marker::{self, ABSENT_MAX};
use super::early_refresh::BETA_MAX;
use super::policy::{self, COUNT_MAX, GUARD_MAX, RuleField};
use super::rule_set::PREFIX_MAX;
use std::fmt;

/// A rule is not valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleError {
    PrefixTooLong,
    /// A glob pattern instead of a prefix, which is the part before its first special character.
    PrefixIsPattern {
        pattern: String,
        prefix: String,
    },
    NoFields,
    /// There is no field of this name.
    UnknownField(String),
    MissingValue {
        field: &'static str,
        /// What the field does.
        doc: &'static str,
    },
    DuplicateField(&'static str),
    InvalidValue {
        field: &'static str,
        error: RuleValueError,
    },
    /// The field has no effect without `lease on`.
    NeedsLease(&'static str),
    /// The values are valid, but not together. Says which ones, and why.
    Incompatible(&'static str),
}

impl RuleError {
    pub(super) fn missing_value(field: &RuleField) -> RuleError {
        RuleError::MissingValue { field: field.name, doc: field.doc }
    }
}

impl fmt::Display for RuleError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RuleError::PrefixTooLong => write!(out, "a prefix can be at most {PREFIX_MAX} bytes long"),
            RuleError::PrefixIsPattern { pattern, prefix } => write!(
                out,
                "'{pattern}' is a pattern, but rules take a prefix: use '{prefix}' for all keys that begin with it"
            ),
            RuleError::NoFields => {
                write!(out, "a rule without fields has no effect; valid fields: {}", policy::names())
            }
            RuleError::UnknownField(name) => {
                write!(out, "a rule has no field '{name}'; valid fields: {}", policy::names())
            }
            RuleError::MissingValue { field, doc } => write!(out, "{field} has no value. {doc}"),
            RuleError::DuplicateField(field) => write!(out, "{field} is given twice"),
            RuleError::InvalidValue { field, error } => write!(out, "{field}: {error}"),
            RuleError::NeedsLease(field) => {
                write!(out, "{field} needs 'lease on', so that a client loads the new value")
            }
            RuleError::Incompatible(problem) => out.write_str(problem),
        }
    }
}

impl std::error::Error for RuleError {}

/// A field of a rule does not accept a value. Variants with a text contain that value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleValueError {
    Switch(String),
    SiteMode(String),
    Percentage(String),
    PercentageTooHigh(String),
    Count(String),
    MemorySize(String),
    Beta(String),
    Duration(String),
    DurationUnit {
        text: String,
        /// The number in front of the unit.
        number: u64,
    },
    DurationTooLong(String),
    AbsentMarker(String),
    AbsentValueEmpty,
    AbsentValueWithSpaces,
    AbsentValueTooLong,
    GuardNameCharacters,
    GuardNameLength,
}

impl fmt::Display for RuleValueError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RuleValueError::Switch(text) => write!(out, "'{text}' is neither on nor off"),
            RuleValueError::SiteMode(text) => write!(out, "'{text}' is not local, invalidate or replicate"),
            RuleValueError::Percentage(text) => write!(out, "'{text}' is not a whole percentage"),
            RuleValueError::PercentageTooHigh(text) => {
                write!(out, "'{text}' is too high: it must be below 100%")
            }
            RuleValueError::Count(text) => write!(out, "'{text}' is not an integer from 1 to {COUNT_MAX}"),
            RuleValueError::MemorySize(text) => {
                write!(out, "'{text}' is not a memory size: use 500kb, 100mb or 2gb")
            }
            RuleValueError::Beta(text) => write!(out, "'{text}' is not a number from 0 to {BETA_MAX}"),
            RuleValueError::Duration(text) => {
                write!(out, "'{text}' is not a duration: use 500ms, 10s, 5m, 2h or 30d")
            }
            RuleValueError::DurationUnit { text, number } => {
                write!(out, "'{text}' has no known unit: use {number}ms, {number}s, {number}m, {number}h or {number}d")
            }
            RuleValueError::DurationTooLong(text) => write!(out, "'{text}' is more than a year"),
            RuleValueError::AbsentMarker(text) => {
                write!(out, "'{text}' is not a marker: use {}, or bytes such as hex:00ff", absent_marker::names())
            }
            RuleValueError::AbsentValueEmpty => {
                out.write_str("an empty value could not be distinguished from one that was set")
            }
            RuleValueError::AbsentValueWithSpaces => out.write_str("it must not contain spaces"),
            RuleValueError::AbsentValueTooLong => write!(out, "it is longer than {ABSENT_MAX} bytes"),
            RuleValueError::GuardNameCharacters => {
                out.write_str("the name of a guard must be ASCII, without spaces or braces")
            }
            RuleValueError::GuardNameLength => write!(out, "the name of a guard must be 1 to {GUARD_MAX} bytes long"),
        }
    }
}

impl std::error::Error for RuleValueError {}
