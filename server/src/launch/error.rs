//! Why the program ends with an error. The texts say what to do.

use crate::node::{StartError, StopError};
use larder_base::files::FileIoError;
use larder_traces::ExportError;
use std::{fmt, io};

#[derive(Debug)]
pub enum LaunchError {
    File(FileIoError),
    DataDir(FileIoError),
    LogFile(FileIoError),
    /// The global logger could not be set.
    Log(Box<dyn std::error::Error + Send + Sync>),
    Traces(ExportError),
    /// Another operation of the system failed, such as `cannot handle signals`.
    System {
        operation: &'static str,
        error: io::Error,
    },
    Start(StartError),
    Stopped(StopError),
}

impl LaunchError {
    /// Adds the failed operation to an I/O error, for `map_err`.
    pub fn system(operation: &'static str) -> impl FnOnce(io::Error) -> LaunchError {
        move |error| LaunchError::System { operation, error }
    }
}

impl fmt::Display for LaunchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LaunchError::File(error) => error.fmt(f),
            LaunchError::DataDir(error) => write!(f, "{error}. Create it, or choose another with --data-dir"),
            LaunchError::LogFile(error) => write!(f, "{error}. Choose another with --logfile"),
            LaunchError::Log(error) => write!(f, "cannot start the log: {error}"),
            LaunchError::Traces(error) => write!(f, "cannot send traces to otlp-endpoint: {error}"),
            LaunchError::System { operation, error } => write!(f, "{operation}: {error}"),
            LaunchError::Start(error) => error.fmt(f),
            LaunchError::Stopped(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for LaunchError {}

impl From<StartError> for LaunchError {
    fn from(error: StartError) -> LaunchError {
        LaunchError::Start(error)
    }
}
