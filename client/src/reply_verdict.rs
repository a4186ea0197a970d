//! What to do with redirections and failed attempts.

use crate::error::Error;
use crate::options::Address;
use crate::resp::Bytes;
use crate::slot::Slot;

/// How to proceed after an attempt.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ReplyVerdict {
    /// Return the result to the caller, even if it is an error.
    Deliver,
    /// The slot has a new owner.
    Moved { slot: Slot, to: Address },
    /// The slot is being moved. Send only this request to the other node.
    Ask { at: Address },
    /// The request was not executed. Retry it after a pause.
    Retry {
        /// Whether to refresh the cluster map, because another node may serve the slot by now.
        refresh_map: bool,
    },
}

/// Classifies a reply from `sender_host`.
pub(crate) fn classify_reply(frame: &Bytes, sender_host: &str) -> ReplyVerdict {
    match frame.strip_prefix(b"-") {
        None => ReplyVerdict::Deliver,
        Some(text) => classify_error_reply(text, sender_host),
    }
}

fn classify_error_reply(text: &[u8], sender_host: &str) -> ReplyVerdict {
    // The node was demoted between the last command of a transaction and `EXEC`.
    let text = text.strip_prefix(b"EXECABORT Transaction discarded because of: ").unwrap_or(text);
    let mut words = str::from_utf8(text).unwrap_or_default().split_ascii_whitespace();
    match words.next().unwrap_or_default() {
        code @ ("MOVED" | "ASK") => {
            let slot = words.next().and_then(|slot| Slot::new(slot.parse().ok()?));
            let address = words.next().and_then(|address| Address::parse(address, sender_host));
            match (slot, address) {
                (Some(slot), Some(to)) if code == "MOVED" => ReplyVerdict::Moved { slot, to },
                (Some(_), Some(at)) => ReplyVerdict::Ask { at },
                _ => ReplyVerdict::Deliver,
            }
        }
        "TRYAGAIN" | "LOADING" => ReplyVerdict::Retry { refresh_map: false },
        "CLUSTERDOWN" | "MASTERDOWN" | "READONLY" => ReplyVerdict::Retry { refresh_map: true },
        _ => ReplyVerdict::Deliver,
    }
}

/// Classifies an error. `is_repeatable` means that the request is safe to execute twice.
pub(crate) fn classify_error(error: &Error, is_repeatable: bool) -> ReplyVerdict {
    match error {
        Error::Unreachable { .. } => ReplyVerdict::Retry { refresh_map: true },
        Error::Closed { may_have_run, .. } if is_repeatable || !may_have_run => {
            ReplyVerdict::Retry { refresh_map: true }
        }
        Error::Refused(error_reply) => classify_error_reply(error_reply.as_bytes(), ""),
        _ => ReplyVerdict::Deliver,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(text: &'static str) -> ReplyVerdict {
        classify_reply(&Bytes::from(text), "asked")
    }

    fn address(text: &str) -> Address {
        Address::parse(text, "").unwrap()
    }

    #[test]
    fn redirections_are_parsed() {
        let slot = Slot::new(3999).unwrap();
        assert_eq!(
            classify("-MOVED 3999 10.0.0.1:7001\r\n"),
            ReplyVerdict::Moved { slot, to: address("10.0.0.1:7001") }
        );
        for unknown in ["", "?"] {
            let text = format!("-MOVED 3999 {unknown}:7001\r\n");
            let moved = classify_reply(&Bytes::from(text), "asked");
            assert_eq!(moved, ReplyVerdict::Moved { slot, to: address("asked:7001") }, "{unknown:?}");
        }
        assert_eq!(classify("-ASK 3999 ::1:7001\r\n"), ReplyVerdict::Ask { at: address("[::1]:7001") });
        assert_eq!(classify("-MOVED 99999 a:1\r\n"), ReplyVerdict::Deliver);
    }

    #[test]
    fn temporary_errors_are_retried() {
        assert_eq!(classify("-TRYAGAIN Multiple keys\r\n"), ReplyVerdict::Retry { refresh_map: false });
        assert_eq!(classify("-CLUSTERDOWN Hash slot not served\r\n"), ReplyVerdict::Retry { refresh_map: true });
        let aborted = classify("-EXECABORT Transaction discarded because of: READONLY You can't write\r\n");
        assert_eq!(aborted, ReplyVerdict::Retry { refresh_map: true });
        for reply in ["-ERR MOVED 1 a:1\r\n", "-WRONGTYPE x\r\n", "+MOVED 1 a:1\r\n", "$1\r\n-\r\n"] {
            assert_eq!(classify(reply), ReplyVerdict::Deliver);
        }
    }

    #[test]
    fn requests_that_may_have_run_are_retried_only_if_repeatable() {
        let retry = ReplyVerdict::Retry { refresh_map: true };
        let closed = |may_have_run| Error::Closed { may_have_run, reason: "x".into() };
        assert_eq!(classify_error(&closed(true), false), ReplyVerdict::Deliver);
        assert_eq!(classify_error(&closed(true), true), retry);
        assert_eq!(classify_error(&closed(false), false), retry);
        assert_eq!(classify_error(&Error::TimedOut { may_have_run: false }, true), ReplyVerdict::Deliver);
    }
}
