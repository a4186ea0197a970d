//! The replies for errors of the data types.

use super::ErrorReply;
use larder_types::bloom::BloomError;
use larder_types::hll;
use larder_types::stream::{AppendError, InvalidId, SetIdError};

impl From<BloomError> for ErrorReply {
    fn from(error: BloomError) -> ErrorReply {
        ErrorReply::owned(format!("ERR {error}"))
    }
}

impl From<larder_json::Error> for ErrorReply {
    fn from(error: larder_json::Error) -> ErrorReply {
        match error {
            larder_json::Error::OutOfMemory => ErrorReply::OutOfMemory,
            other => ErrorReply::owned(other.to_string()),
        }
    }
}

impl From<hll::Error> for ErrorReply {
    fn from(error: hll::Error) -> ErrorReply {
        ErrorReply::text(match error {
            hll::Error::NotACounter => "WRONGTYPE Key is not a valid HyperLogLog string value.",
            hll::Error::Corrupt => "INVALIDOBJ Corrupted HLL object detected",
        })
    }
}

impl From<InvalidId> for ErrorReply {
    fn from(_: InvalidId) -> ErrorReply {
        ErrorReply::text("ERR Invalid stream ID specified as stream command argument")
    }
}

impl From<AppendError> for ErrorReply {
    fn from(error: AppendError) -> ErrorReply {
        ErrorReply::owned(format!("ERR {error}"))
    }
}

impl From<SetIdError> for ErrorReply {
    fn from(error: SetIdError) -> ErrorReply {
        ErrorReply::owned(format!("ERR {error}"))
    }
}
