//! Why a load has failed.

use std::fmt;
use std::time::Duration;

/// The kinds of failures. Each has a name, which errors and counters share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    Unreachable,
    Tls,
    Login,
    Disconnected,
    Timeout,
    Unavailable,
    Status,
    Redirect,
    Query,
    Type,
    TooLarge,
    Busy,
    BreakerOpen,
}

impl FailureKind {
    /// All kinds in the order of their declaration, with names and texts.
    pub(crate) const ROWS: [(FailureKind, &'static str, &'static str); 13] = [
        (FailureKind::Unreachable, "unreachable", "cannot connect to the origin"),
        (FailureKind::Tls, "tls", "the TLS handshake failed; check the origin's certificate and ca-file"),
        (FailureKind::Login, "login", "the origin refused the login"),
        (FailureKind::Disconnected, "disconnected", "the connection broke before the answer was complete"),
        (FailureKind::Timeout, "timeout", "the origin did not answer within its timeout"),
        (FailureKind::Unavailable, "unavailable", "the origin cannot answer at the moment"),
        (FailureKind::Status, "status", "the origin answered with an unexpected status"),
        (FailureKind::Redirect, "redirect", "a redirect cannot be followed; configure the final address"),
        (FailureKind::Query, "query", "the database refused the query; the node's log has its message"),
        (FailureKind::Type, "type", "the result cannot be stored"),
        (FailureKind::TooLarge, "too_large", "the result is larger than max-size"),
        (
            FailureKind::Busy,
            "busy",
            "too many loads are waiting for the origin; see connections, queue, load-rate and origin-concurrency",
        ),
        (FailureKind::BreakerOpen, "breaker_open", "loads are suspended after several failures"),
    ];

    pub fn name(self) -> &'static str {
        FailureKind::ROWS[self as usize].1
    }

    /// Whether the same request may succeed a moment later.
    pub(crate) fn is_transient(self) -> bool {
        matches!(self, FailureKind::Unreachable | FailureKind::Disconnected | FailureKind::Unavailable)
    }

    /// Whether the origin has not got the request, and may take it later.
    #[cfg(feature = "sql")]
    pub(crate) fn is_postponement(self) -> bool {
        matches!(self, FailureKind::Busy | FailureKind::BreakerOpen | FailureKind::Unreachable)
    }

    /// Whether it concerns the whole origin, whichever key was requested.
    pub(crate) fn is_of_connection(self) -> bool {
        matches!(self, FailureKind::Unreachable | FailureKind::Tls | FailureKind::Login)
    }

    /// Whether it counts for the circuit breakers.
    pub(crate) fn is_outage(self) -> bool {
        self.is_transient() || self.is_of_connection() || self == FailureKind::Timeout
    }
}

/// A failed load. Its text is for clients, and has neither addresses nor messages of the origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadError {
    pub kind: FailureKind,
    /// Details that are safe to show to clients, such as an HTTP status.
    detail: String,
    /// The message of a library or the origin, for the log.
    pub(crate) cause: String,
    /// How long the origin has asked to be left alone.
    pub(crate) retry_after: Option<Duration>,
    /// Whether the origin works and denies the value. `stale-if-error` does not cover that (RFC 5861, section 4).
    pub is_refusal: bool,
    /// Whether the key or its rows are the cause, so that a new connection would not help.
    pub(crate) is_of_data: bool,
}

impl LoadError {
    pub(crate) fn new(kind: FailureKind, detail: impl fmt::Display) -> LoadError {
        LoadError {
            kind,
            detail: detail.to_string().replace(char::is_control, " "),
            cause: String::new(),
            retry_after: None,
            is_refusal: false,
            is_of_data: matches!(kind, FailureKind::Type | FailureKind::TooLarge),
        }
    }

    #[cfg(feature = "sql")]
    pub(crate) fn of_data(self) -> LoadError {
        LoadError { is_of_data: true, ..self }
    }

    pub(crate) fn caused_by(self, cause: impl fmt::Display) -> LoadError {
        LoadError { cause: cause.to_string(), ..self }
    }
}

impl From<FailureKind> for LoadError {
    fn from(kind: FailureKind) -> LoadError {
        LoadError::new(kind, "")
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, name, text) = FailureKind::ROWS[self.kind as usize];
        write!(out, "{name}: {text}")?;
        if self.detail.is_empty() { Ok(()) } else { write!(out, " ({})", self.detail) }
    }
}

impl std::error::Error for LoadError {}

/// An error and its causes, including those that `io::Error` wraps.
pub(crate) fn causes<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'a (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<std::io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    })
}

/// Whether TLS is the cause of an error.
pub(crate) fn is_tls(error: &(dyn std::error::Error + 'static)) -> bool {
    causes(error).any(|cause| cause.is::<rustls::Error>())
}

/// The text of an error for the log. Those of TLS are put into words.
pub(crate) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let of_tls = causes(error).find_map(|cause| cause.downcast_ref::<rustls::Error>());
    of_tls.map_or_else(|| error.to_string(), larder_tls::explain::in_words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_in_the_order_of_the_kinds() {
        assert!(FailureKind::ROWS.iter().enumerate().all(|(at, (kind, ..))| *kind as usize == at));
    }
}
