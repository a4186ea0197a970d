//! `DEBUG RELOAD`: saves a snapshot, deletes all data, and loads it again.

use super::*;
use larder_engine::replication::Completeness;
use larder_engine::saving::SaveInProgress;
use larder_operations::loading::{self, SnapshotLoadError, SnapshotLoader};
use larder_operations::warm::marks::{self, MarkTrust, MarkedFile};
use larder_operations::{roles, saving};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Bytes to read at a time.
const READ_BYTES: usize = 1 << 20;

/// The caller holds the barrier.
pub fn reload(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let mut saves = true;
    while !args.is_empty() {
        if args.take("NOSAVE") {
            saves = false;
        } else if args.take("NOFLUSH") || args.take("MERGE") {
            return Err(ErrorReply::text(
                "ERR DEBUG RELOAD replaces all data here: NOFLUSH and MERGE are not supported",
            ));
        } else {
            return Err(ErrorReply::text("ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options."));
        }
    }
    let engine = cx.engine;
    if saves {
        match saving::save(engine) {
            Ok(saved) => saved.map_err(|why| ErrorReply::owned(format!("ERR {why}")))?,
            Err(SaveInProgress) => return Err(persistence::BUSY),
        }
    }
    let path = PathBuf::from(engine.settings.config().dbfilename);
    let unusable = |error: SnapshotLoadError| {
        ErrorReply::owned(format!("ERR {} cannot be loaded: {error}. No data was deleted.", path.display()))
    };
    verify(engine, &path).map_err(unusable)?;
    engine.store.flush_all();
    // Expired keys are deleted later, through the replication stream.
    let (loaded, _) = loading::load(engine, &path, true, &mut |_, _| {});
    if !saves {
        engine.replication.set_completeness(Completeness::Unknown);
        roles::settle_data(engine);
    }
    marks::adopt(engine, MarkedFile::Snapshot, &path, MarkTrust::Adopted);
    engine.announce(larder_engine::feature::NodeEvent::KeysReloaded);
    loaded.map_err(|error| ErrorReply::owned(format!("ERR {} was only partly loaded: {error}", path.display())))?;
    cx.reply.ok();
    REPLIED
}

/// Reads the whole file without loading it.
fn verify(engine: &Engine, path: &Path) -> Result<(), SnapshotLoadError> {
    let mut file = File::open(path).map_err(SnapshotLoadError::Unreadable)?;
    let (mut loader, mut buffer) = (SnapshotLoader::new(engine, true), vec![0; READ_BYTES]);
    while !loader.verify_available()? {
        match file.read(&mut buffer).map_err(SnapshotLoadError::Unreadable)? {
            0 => return loader.reader.end_of_input().map(drop).map_err(SnapshotLoadError::Corrupt),
            read => loader.reader.feed(&buffer[..read]),
        }
    }
    Ok(())
}
