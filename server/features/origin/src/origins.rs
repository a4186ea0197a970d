//! All origins of a node, the reload of their file, and the thread that runs their loads.
//!
//! A reload has two steps. [`Origins::watch_files`] or [`Origins::read_again`] reads the files, and may wait for the disk.
//! [`Origins::install_update`] then puts the result into effect, while the node runs no command.

#[cfg(feature = "sql")]
mod background;
#[cfg(test)]
mod tests;

use crate::config::{self, FileLog, KeyPrefix, OriginFile, OriginFileError};
use crate::host::{Host, TICK};
use crate::load::{LoadRequest, spawn_loads};
use crate::origin::Origin;
use crate::source::Source;
use crate::source_index::SourceIndex;
use larder_rules::RulePolicy;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::Notify;
use tokio::task::LocalSet;
use tokio::time::MissedTickBehavior;

/// How long a node that stops waits for the end of its queries.
const CANCEL_WAIT_MAX: Duration = Duration::from_secs(1);

/// The last version given to a file. Versions are unique across the nodes of a process.
static LAST_VERSION: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The version and the index that this thread has cached.
    static CACHED: RefCell<(u64, Arc<SourceIndex>)> = RefCell::default();
}

/// The origins of a node.
pub struct Origins {
    file: Mutex<Arc<OriginFile>>,
    version: AtomicU64,
    /// A valid file that has been read, but is not in effect yet.
    update: Mutex<Option<OriginFile>>,
    /// Held while files are read, so that the last update is the newest.
    watch: Mutex<FileWatch>,
    reloads: AtomicU64,
    is_file_ok: AtomicBool,
    queue: Mutex<Vec<LoadRequest>>,
    has_requests: Notify,
}

/// Files are compared by content, which also notices a swapped link, a copy with the old time, and repaired permissions.
type FileDigests = BTreeMap<PathBuf, Option<u64>>;

struct FileWatch {
    /// The files when they were last read, and when they were last looked at.
    read: FileDigests,
    seen: FileDigests,
    /// The error that was logged last, if the files are still not valid.
    logged: Option<String>,
}

impl FileWatch {
    fn new(files: FileLog) -> FileWatch {
        // Of a file that was read twice, the first digest counts. A change in between is then noticed.
        let read: FileDigests = files.into_inner().into_iter().rev().collect();
        FileWatch { seen: read.clone(), read, logged: None }
    }

    fn look(&self) -> FileDigests {
        self.read.keys().map(|path| (path.clone(), config::digest_of(path))).collect()
    }
}

fn next_version() -> u64 {
    LAST_VERSION.fetch_add(1, Relaxed) + 1
}

/// Tells each origin which sources share it from now on, how many requests it may run, and what its log is read for.
fn announce_sources(file: &OriginFile) {
    for origin in &file.origins {
        origin.limits.places.set_count(origin.limits.connections);
        origin.limits.rate.set(origin.limits.requests_per_second);
        origin.set_sources(file.sources_of(origin));
        if let Some(capture) = origin.capture() {
            capture.set_definition(file.capture_definition(origin));
        }
    }
}

impl Origins {
    /// Reads the file of the setting `origins`, and the credentials that it names. Connects to nothing.
    ///
    /// # Errors
    ///
    /// The first error, with its line.
    pub fn read(path: &Path) -> Result<Origins, OriginFileError> {
        // The working directory may change before a reload.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let files = FileLog::default();
        let file = config::read_after(&path, &OriginFile::default(), &files)?;
        announce_sources(&file);
        Ok(Origins {
            file: Mutex::new(Arc::new(file)),
            version: AtomicU64::new(next_version()),
            update: Mutex::default(),
            watch: Mutex::new(FileWatch::new(files)),
            reloads: AtomicU64::new(0),
            is_file_ok: AtomicBool::new(true),
            queue: Mutex::default(),
            has_requests: Notify::new(),
        })
    }

    fn file(&self) -> Arc<OriginFile> {
        self.file.lock().clone()
    }

    /// Reads the files again if they have changed, but not since the last call: they may be half written. Called about
    /// once a second. `databases` is the number of databases that the node has.
    pub fn watch_files(&self, databases: usize) {
        let mut watch = self.watch.lock();
        let present = watch.look();
        let is_settled = watch.seen == present;
        watch.seen = present;
        if is_settled && watch.seen != watch.read {
            let files = FileLog::default();
            let result = self.read_files(&files, databases);
            if watch.look() == watch.seen {
                // An error is logged.
                let _ = self.finish_reading(&mut watch, files, result);
            }
        }
    }

    /// Reads the files again at once. `databases` is the number of databases that the node has.
    ///
    /// # Errors
    ///
    /// The first error, with its line. The origins stay as they are.
    pub fn read_again(&self, databases: usize) -> Result<(), OriginFileError> {
        let mut watch = self.watch.lock();
        let files = FileLog::default();
        let result = self.read_files(&files, databases);
        self.finish_reading(&mut watch, files, result)
    }

    fn read_files(&self, files: &FileLog, databases: usize) -> Result<OriginFile, OriginFileError> {
        let present = self.file();
        let file = config::read_after(&present.path, &present, files)?;
        file.check_databases(databases)?;
        Ok(file)
    }

    fn finish_reading(
        &self,
        watch: &mut FileWatch,
        files: FileLog,
        result: Result<OriginFile, OriginFileError>,
    ) -> Result<(), OriginFileError> {
        let error = result.as_ref().err().map(ToString::to_string);
        if let Some(error) = error.as_ref().filter(|_| error != watch.logged) {
            tracing::error!("the changed origins file cannot be used, so the old origins remain in use: {error}");
        }
        *watch = FileWatch { logged: error, ..FileWatch::new(files) };
        self.is_file_ok.store(result.is_ok(), Relaxed);
        result.map(|file| *self.update.lock() = Some(file))
    }

    /// Whether [`Origins::install_update`] has something to do.
    pub fn has_update(&self) -> bool {
        self.update.lock().is_some()
    }

    /// Puts the file that was read last into effect, unless it is already. Returns the keys that the file before it may
    /// have loaded differently. The caller removes them, and applies [`Origins::rules`].
    pub fn install_update(&self) -> Option<BTreeSet<KeyPrefix>> {
        let update = self.update.lock().take()?;
        // The old sources live until threads can no longer find them.
        let earlier = self.file();
        let outdated = update.outdated_since(&earlier);
        tracing::info!(origins = update.origins.len(), rules = update.sources.len(), "the origins file is reloaded");
        announce_sources(&update);
        *self.file.lock() = Arc::new(update);
        self.version.store(next_version(), Release);
        self.reloads.fetch_add(1, Relaxed);
        Some(outdated)
    }

    /// A digest of all that decides which values an origin's keys have.
    pub fn digest_of(&self, origin: &Origin) -> u64 {
        let file = self.file();
        let address = file.origins_by_name.get(&origin.name).map_or(0, |entry| entry.meaning());
        larder_base::digest::of_parts([file.text.as_bytes(), &address.to_le_bytes()])
    }

    /// A digest of each key pattern and captured origin, and one of how the keys are loaded. Addresses, credentials and limits
    /// are left out, since they may differ between the nodes of a cluster.
    pub fn definitions(&self) -> BTreeMap<u64, u64> {
        let digest = |text: String| larder_base::digest::of_parts([text.as_bytes()]);
        let file = self.file();
        let mut all = BTreeMap::new();
        for source in &file.sources {
            let keys = format!("{} {:?} {:?}", source.db, source.query_name, source.pattern.template);
            all.insert(digest(keys), digest(format!("{:?} {:?}", source.request, source.shape)));
        }
        for origin in file.origins.iter().filter(|origin| origin.capture().is_some()) {
            all.insert(digest(format!("capture {}", origin.name)), 0);
        }
        all
    }

    /// How often the file was reloaded with success.
    pub fn reloads(&self) -> u64 {
        self.reloads.load(Relaxed)
    }

    /// Whether the file was valid when it was last read.
    pub fn is_file_ok(&self) -> bool {
        self.is_file_ok.load(Relaxed)
    }

    pub fn all(&self) -> Vec<Arc<Origin>> {
        self.file().origins.clone()
    }

    /// The highest database that a key pattern, query or mapping uses.
    pub fn highest_db(&self) -> Option<usize> {
        self.file().databases().map(|(db, _)| db).max()
    }

    /// The sources whose keys a rule covers.
    pub fn sources_of_rule(&self, prefix: &[u8]) -> Vec<Arc<Source>> {
        self.file().sources_by_prefix.get(prefix).cloned().unwrap_or_default()
    }

    /// The cache rule for the prefix of each source.
    pub fn rules(&self) -> BTreeMap<Box<[u8]>, RulePolicy> {
        self.file().rules.clone()
    }

    /// The first source whose pattern matches a key.
    pub fn source_of(&self, db: usize, key: &[u8]) -> Option<Arc<Source>> {
        self.with_index(|index| index.source_of(db, key))
    }

    /// The source of a named query. Its keys are in the slot of the name.
    pub fn named_query(&self, name: &[u8]) -> Option<Arc<Source>> {
        self.with_index(|index| index.named_query(name))
    }

    fn with_index<R>(&self, look: impl FnOnce(&SourceIndex) -> R) -> R {
        CACHED.with_borrow_mut(|(seen, index)| {
            let version = self.version.load(Acquire);
            if *seen != version {
                *index = self.file().index.clone();
                *seen = version;
            }
            look(index)
        })
    }

    /// Starts loads, without waiting. Those of one call share bulk queries.
    pub fn load(&self, requests: Vec<LoadRequest>) {
        if !requests.is_empty() {
            self.queue.lock().extend(requests);
            self.has_requests.notify_one();
        }
    }

    /// Runs loads on this thread until [`Host::tick`] ends it. Loads that are under way then get no result.
    ///
    /// `maintain` is called before each tick, and may call [`Origins::install_update`].
    pub fn run(&self, runtime: Runtime, host: &Rc<dyn Host>, maintain: &dyn Fn()) {
        let tasks = LocalSet::new();
        runtime.block_on(tasks.run_until(async {
            #[cfg(feature = "sql")]
            let mut background = background::BackgroundWork::default();
            let mut ticks = tokio::time::interval(TICK);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                let requests = std::mem::take(&mut *self.queue.lock());
                // A listener must know a new source before its first load, or it would ignore changes to that key.
                #[cfg(feature = "sql")]
                background.follow(self.file(), host);
                spawn_loads(host, requests);
                tokio::select! {
                    () = self.has_requests.notified() => {}
                    _ = ticks.tick() => {
                        maintain();
                        if !host.tick() {
                            break;
                        }
                    }
                }
            }
        }));
        // A listener's connection needs the runtime when it is dropped.
        let in_runtime = runtime.enter();
        drop((tasks, in_runtime));
        // A database goes on with a query whose client is gone, so the pools are now cancelling theirs.
        let all_ended = async {
            for origin in &self.file().origins {
                origin.limits.places.wait_until_free().await;
            }
        };
        if runtime.block_on(async { tokio::time::timeout(CANCEL_WAIT_MAX, all_ended).await }).is_err() {
            tracing::warn!("an origin has not ended its queries yet");
        }
        // A name lookup that hangs must not keep the node from stopping.
        runtime.shutdown_background();
    }
}
