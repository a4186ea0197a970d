//! Why a node does not start, or stops with an error.

use super::listeners::OpenListenersError;
use super::restore::RestoreError;
use crate::net::bus::BusError;
use crate::net::descriptors::TooFewDescriptors;
use larder_commands::table::RenameError;
use larder_engine::aof::AofError;
use larder_engine::databases::MissingDatabase;
use larder_engine::saving::SaveError;
use larder_operations::users::UserSetupError;
#[cfg(feature = "origins")]
use larder_origin_feature::OriginFileError;
use larder_tls::error::TlsConfigError;
use std::io;

/// Why a node cannot start. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An address is in use or not permitted.
    #[error("{0}")]
    Listen(OpenListenersError),
    /// The limit of open files is too low.
    #[error("{0}")]
    Descriptors(TooFewDescriptors),
    /// The node cannot take part in its cluster.
    #[error("{0}")]
    Cluster(String),
    /// The certificates cannot be used.
    #[error("{0}")]
    Tls(TlsConfigError),
    /// Commands cannot get the names of `rename-command`.
    #[error("{0}")]
    Rename(RenameError),
    /// The users of the configuration are not valid.
    #[error("{0}")]
    Users(UserSetupError),
    /// The file of origins is not valid.
    #[error("{0}")]
    #[cfg(feature = "origins")]
    Origins(OriginFileError),
    /// The file of origins names a database that the node does not have.
    #[error("the file of origins uses {0}")]
    OriginDatabase(MissingDatabase),
    /// The system has no resources for the runtime of a thread.
    #[error(
        "cannot create the event loops of the node: {0}. Raise the limit of open files (ulimit -n, or \
         LimitNOFILE of the service), or start fewer workers with --workers"
    )]
    Runtime(io::Error),
    /// A setting needs a feature that the server was built without.
    #[cfg(not(all(feature = "origins", feature = "sites")))]
    #[error("this server was built without {0}: turn on the feature `{0}` of the crate `larder`")]
    NotBuilt(&'static str),
}

/// Why a node has stopped by itself, or without its data being complete, in memory or on disk.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StopError {
    /// The snapshot or the append-only file could not be loaded at the start.
    #[error("{0}")]
    Restore(RestoreError),
    /// Loading them panicked, which is a bug.
    #[error("loading panicked; please report this with the lines above")]
    RestorePanicked,
    /// The last snapshot could not be saved.
    #[error("{0}")]
    Save(SaveError),
    /// The last writes could not be added to the append-only file.
    #[error("the last writes are not in the append-only file: {0}")]
    Aof(AofError),
    /// The node could no longer take part in its cluster.
    #[error("the node stopped because it cannot take part in its cluster: {0}")]
    Bus(BusError),
}
