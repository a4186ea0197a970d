//! Chooses what a node loads at the start: append-only files, a snapshot, or nothing.

use super::RestoreError;
use larder_config::Config;
use larder_engine::aof::AofFolder;
use larder_persist::aof::manifest::Manifest;
use larder_persist::rdb::file::{FileReader, RdbEvent};
use larder_persist::rdb::file_write::{AUX_RECORDS_STOPS, AUX_WITHOUT_AOF};
use larder_persist::rdb::{RdbLimits, decompressed};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// Bytes at the start of a snapshot that have its metadata.
const HEAD_BYTES: u64 = 4096;

/// What a node loads.
#[derive(Clone, Debug)]
pub enum DataSource {
    Snapshot(PathBuf),
    AppendOnly(AofFiles),
}

/// Append-only files in the order in which they are loaded.
#[derive(Clone, Debug)]
pub struct AofFiles {
    pub paths: Vec<PathBuf>,
    /// The manifest that lists them. `None` for a single file, as before Redis 7.
    pub manifest: Option<Manifest>,
}

impl DataSource {
    /// The data of a node with these settings, if there is any. `may_load` says whether the data in the node's folder may
    /// be loaded.
    ///
    /// # Errors
    ///
    /// If there are append-only files, and it is unclear which.
    pub fn find(config: &Config, may_load: bool) -> Result<Option<DataSource>, RestoreError> {
        if !may_load {
            return Ok(None);
        }
        if let Some(path) = &config.load {
            return Ok(Some(match is_command_log(path) {
                true => DataSource::AppendOnly(AofFiles { paths: vec![path.clone()], manifest: None }),
                false => DataSource::Snapshot(path.clone()),
            }));
        }
        let snapshot = Some(PathBuf::from(&config.dbfilename)).filter(|path| path.exists());
        let files = match AofFiles::find(config) {
            // Without the setting, the files do not matter.
            Err(_) if !config.appendonly => None,
            files => files?,
        };
        let Some(files) = files else { return Ok(snapshot.map(DataSource::Snapshot)) };
        let Some(snapshot) = snapshot else {
            if config.appendonly {
                return Ok(Some(DataSource::AppendOnly(files)));
            }
            tracing::warn!(
                "{files} has data, and is not loaded because appendonly is off. The node starts without data; to load \
                 it, start with --appendonly yes"
            );
            return Ok(None);
        };
        let (path, changed) = (snapshot.display(), files.changed());
        let origin = SnapshotOrigin::read(&snapshot);
        if !config.appendonly {
            if modified(&snapshot).is_some_and(|written| written < changed) {
                tracing::warn!(
                    "{path} is loaded, although it is older than {files}. Writes since then are not loaded because \
                     appendonly is off; to load them, start with --appendonly yes"
                );
            }
            return Ok(Some(DataSource::Snapshot(snapshot)));
        }
        // A Larder without append-only files may have continued from those of a Redis, and saved snapshots. So may
        // a cluster node that wrote its snapshot before clusters had append-only files.
        let base = SnapshotOrigin::read(&files.paths[0]);
        let are_own = if config.is_clustered() { base.is_of_cluster && origin.is_of_cluster } else { base.is_larder };
        if origin.is_larder && origin.made > changed && !are_own {
            tracing::warn!(
                "{path} is loaded, and {files} is not: this node saved the snapshot after the last write to the \
                 append-only file"
            );
            return Ok(Some(DataSource::Snapshot(snapshot)));
        }
        if files.lack_writes_of(&snapshot) {
            tracing::warn!(
                "{files} is loaded, although {path} was saved later, while appendonly was off. Writes in between are \
                 not loaded; to load them, stop with SHUTDOWN NOSAVE and start once with --load {}. The next save \
                 renames that file to {path}.kept-TIME",
                std::path::absolute(&snapshot).as_ref().unwrap_or(&snapshot).display()
            );
        }
        Ok(Some(DataSource::AppendOnly(files)))
    }

    /// Its files, in the order in which they are loaded.
    pub fn paths(&self) -> &[PathBuf] {
        match self {
            DataSource::Snapshot(path) => std::slice::from_ref(path),
            DataSource::AppendOnly(files) => &files.paths,
        }
    }

    /// Whether its writer records clean stops.
    pub fn records_stops(&self) -> bool {
        // A pipe can be read only once.
        self.paths().first().is_some_and(|first| first.is_file() && SnapshotOrigin::read(first).records_stops)
    }
}

impl AofFiles {
    /// The append-only files in the node's folder, if there are any.
    pub fn find(config: &Config) -> Result<Option<AofFiles>, RestoreError> {
        let folder = AofFolder::of(config);
        let manifest =
            folder.read_manifest().map_err(|error| RestoreError::Manifest { path: folder.manifest_path(), error })?;
        if let Some(manifest) = manifest {
            let paths = manifest.files().map(|file| folder.file(&file.name)).collect();
            return Ok(Some(AofFiles { paths, manifest: Some(manifest) }));
        }
        let single = PathBuf::from(&config.appendfilename);
        let has_data = fs::metadata(&single).is_ok_and(|data| data.is_file() && data.len() > 0);
        Ok(has_data.then(|| AofFiles { paths: vec![single], manifest: None }))
    }

    /// When one of them was changed last, since 1970.
    pub fn changed(&self) -> Duration {
        self.paths.iter().filter_map(|path| modified(path)).max().unwrap_or_default()
    }

    /// Whether the snapshot beside them has nothing that they lack.
    pub fn supersede(&self, snapshot: &Path) -> bool {
        SnapshotOrigin::read(snapshot).made <= self.changed() && !self.lack_writes_of(snapshot)
    }

    /// Whether the snapshot was saved after they were turned off. Turning them on again would have written a new base, so
    /// the time of their last change says nothing: a start that loads them changes it too.
    fn lack_writes_of(&self, snapshot: &Path) -> bool {
        let (origin, base) = (SnapshotOrigin::read(snapshot), &self.paths[0]);
        origin.is_without_aof && origin.made >= SnapshotOrigin::read(base).made && modified(snapshot) > modified(base)
    }
}

impl std::fmt::Display for AofFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let first = self.paths.first().map_or(Path::new(""), PathBuf::as_path);
        let shown = if self.manifest.is_some() { first.parent().unwrap_or(first) } else { first };
        shown.display().fmt(f)
    }
}

/// The writer and the time of a snapshot.
#[derive(Default)]
struct SnapshotOrigin {
    is_larder: bool,
    /// Whether a cluster node wrote it as the base of append-only files, or while it kept such files.
    is_of_cluster: bool,
    /// Whether its writer is known to have kept no append-only files at the time.
    is_without_aof: bool,
    records_stops: bool,
    /// Since 1970.
    made: Duration,
}

/// When a file was changed last, since 1970.
fn modified(path: &Path) -> Option<Duration> {
    fs::metadata(path).and_then(|data| data.modified()).ok()?.duration_since(UNIX_EPOCH).ok()
}

impl SnapshotOrigin {
    fn read(path: &Path) -> SnapshotOrigin {
        let mut origin = SnapshotOrigin::default();
        let mut head = Vec::new();
        if File::open(path)
            .and_then(decompressed)
            .and_then(|(file, _)| file.take(HEAD_BYTES).read_to_end(&mut head))
            .is_err()
        {
            return origin;
        }
        let mut reader = FileReader::new(RdbLimits::default());
        reader.feed(&head);
        while let Ok(RdbEvent::Aux { name, value }) = reader.next() {
            match name.as_slice() {
                b"larder-ver" => origin.is_larder = true,
                b"larder-cluster" => origin.is_of_cluster = true,
                name if name == AUX_RECORDS_STOPS.as_bytes() => origin.records_stops = true,
                name if name == AUX_WITHOUT_AOF.as_bytes() => origin.is_without_aof = true,
                b"ctime" => {
                    let seconds = str::from_utf8(&value).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
                    origin.made = Duration::from_secs(seconds);
                }
                _ => {}
            }
        }
        origin
    }
}

/// Whether a file is an append-only file: it has that extension, or starts with a command or an annotation.
fn is_command_log(path: &Path) -> bool {
    let mut first = [0];
    let mut starts_so =
        || File::open(path).and_then(|mut file| file.read(&mut first)).is_ok() && b"*#".contains(&first[0]);
    path.extension().is_some_and(|extension| extension == "aof") || path.is_file() && starts_so()
}
