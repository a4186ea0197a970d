//! The interface of the crate in a build without the feature `otel`.

use crate::{ExportError, SpanLayer};

/// An exporter cannot exist in this build.
pub enum Exporter {}

impl Exporter {
    /// # Errors
    ///
    /// Always [`ExportError::NotBuiltIn`].
    pub fn start(_endpoint: &str, _port: u16) -> Result<Exporter, ExportError> {
        Err(ExportError::NotBuiltIn)
    }

    pub fn layer(&self) -> SpanLayer {
        match *self {}
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {}
}

/// No span is exported, so there is no trace to continue.
pub fn traceparent() -> Option<String> {
    None
}
