//! Why the program ends with an error. The texts say what to do.

use crate::node::{StartError, StopError};
use larder_base::files::FileIoError;
use larder_traces::ExportError;
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    #[error("{0}")]
    File(#[from] FileIoError),
    #[error("{0}. Create it, or choose another with --data-dir")]
    DataDir(FileIoError),
    #[error("{0}. Choose another with --logfile")]
    LogFile(FileIoError),
    /// The global logger could not be set.
    #[error("cannot start the log: {0}")]
    Log(Box<dyn std::error::Error + Send + Sync>),
    #[error("cannot send traces to otlp-endpoint: {0}")]
    Traces(ExportError),
    /// Another operation of the system failed, such as `cannot handle signals`.
    #[error("{operation}: {error}")]
    System { operation: &'static str, error: io::Error },
    #[error("{0}")]
    Start(#[from] StartError),
    #[error("{0}")]
    Stopped(StopError),
}

impl LaunchError {
    /// Adds the failed operation to an I/O error, for `map_err`.
    pub fn system(operation: &'static str) -> impl FnOnce(io::Error) -> LaunchError {
        move |error| LaunchError::System { operation, error }
    }
}
