//! The function libraries of a node.
//!
//! Changes come from commands that hold the barrier, or while the node loads its data. So there is never more than one
//! at a time.
//!
//! In a cluster, each library has a **stamp**: the time of its last change. The stamps travel with the libraries in files and
//! in the stream. When two primaries differ, as after a restart, they merge their libraries, and the later stamp wins.

mod stamps;

pub use stamps::{StampedLibraries, Stamps};

use larder_base::hash;
use larder_base::hash::ProcessHasher;
use larder_persist::rdb::{self, RestoreError};
use larder_request::error_reply::ErrorReply;
use larder_script::library::Library;
use parking_lot::{Mutex, RwLock};
use stamps::Stamp;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The last version of any registry in the process. In tests, the nodes of a process share threads.
static LAST_VERSION: AtomicU64 = AtomicU64::new(1);

const RELAYED_MAX: usize = 1024;

/// The libraries, and a version that differs after each change.
#[derive(Default)]
pub struct FunctionRegistry {
    libraries: RwLock<Arc<Libraries>>,
    version: AtomicU64,
    /// The number of changes since the start, which make a snapshot due like changes to keys.
    changes: AtomicU64,
    /// Hashes of the latest changes that came from another primary, and that no client has asked of this node yet.
    relayed: Mutex<VecDeque<u64>>,
    /// Written after the libraries and read before them, so that no reader sees old code under a new stamp.
    stamps: Mutex<Stamps>,
    /// Whether the libraries were compared with those of the other primaries since this node got its slots.
    is_compared: AtomicBool,
    /// The number of merges that have loaded or deleted a library.
    merges: AtomicU64,
}

#[derive(Clone, Default)]
pub struct Libraries {
    by_name: BTreeMap<Box<[u8]>, Arc<Library>>,
    /// The libraries of all functions with their indexes. The names are in lower case.
    functions: HashMap<Vec<u8>, (Arc<Library>, usize), ProcessHasher>,
}

/// What `FUNCTION RESTORE` does with existing libraries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePolicy {
    /// Deletes all of them.
    Flush,
    /// Fails if one has the name of a restored library.
    Append,
    /// Replaces those with the same name.
    Replace,
}

impl FunctionRegistry {
    /// The current libraries.
    pub fn libraries(&self) -> Arc<Libraries> {
        self.libraries.read().clone()
    }

    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Relaxed)
    }

    pub fn changes(&self) -> u64 {
        self.changes.load(Relaxed)
    }

    fn set(&self, libraries: Libraries) {
        *self.libraries.write() = Arc::new(libraries);
        self.version.store(LAST_VERSION.fetch_add(1, Relaxed), Relaxed);
        self.changes.fetch_add(1, Relaxed);
    }

    pub fn merges(&self) -> u64 {
        self.merges.load(Relaxed)
    }

    pub fn stamps(&self) -> Stamps {
        self.stamps.lock().clone()
    }

    /// The libraries with their stamps.
    pub fn stamped(&self) -> StampedLibraries {
        let stamps = self.stamps();
        let codes = self.libraries().iter().map(|library| (library.name.clone(), Box::from(&*library.code))).collect();
        StampedLibraries { codes, stamps }
    }

    pub fn set_compared(&self, is_compared: bool) {
        self.is_compared.store(is_compared, Relaxed);
    }

    /// Stamps a library that a client has just loaded or deleted.
    ///
    /// `is_conditional` means that the load would have failed had the library existed. A node that has not compared yet may
    /// just not know of it. Its load gets no stamp, or it would win although the other primaries have refused it.
    pub fn stamp_change(&self, name: &[u8], is_conditional: bool, now_ms: u64) {
        let is_deletion = !self.libraries().by_name.contains_key(name);
        let mut stamps = self.stamps.lock();
        let unix_ms = match stamps.get(name) {
            Some(former) => now_ms.max(former.unix_ms.saturating_add(1)),
            None if is_conditional && !self.is_compared.load(Relaxed) => return,
            None => now_ms,
        };
        stamps.set(name, Stamp { unix_ms, is_deletion });
    }

    /// Takes what another primary has changed later than this one. Returns whether there was anything.
    pub fn merge(&self, other: &StampedLibraries) -> bool {
        let own = self.stamped();
        let later = other.later_than(&own);
        let mut changed: Vec<&[u8]> = later.iter().map(|(name, _)| *name).collect();
        changed.retain(|name| own.codes.get(*name) != other.codes.get(*name));
        // All are deleted first, since a function may have moved from one library to another.
        for name in &changed {
            self.delete(name);
        }
        for name in &changed {
            let code = other.codes.get(*name);
            if let Some(code) = code {
                self.keep(code);
            }
            // The client's own request may still be on its way here.
            self.set_relayed(code.map_or(*name, |code| code), true);
        }
        if !changed.is_empty() {
            tracing::info!(libraries = changed.len(), "taking later function libraries from another primary");
            self.merges.fetch_add(1, Relaxed);
        }
        let mut stamps = self.stamps.lock();
        for (name, stamp) in &later {
            stamps.set(name, *stamp);
        }
        !later.is_empty()
    }

    /// Takes the stamps from a record, if it has them.
    pub fn import_record(&self, record: &[u8]) {
        if let Some(stamps) = Stamps::from_record(record) {
            *self.stamps.lock() = stamps;
        }
    }

    /// Drops the libraries with their stamps, to load those of a primary.
    pub fn discard(&self) {
        self.clear();
        *self.stamps.lock() = Stamps::default();
    }

    /// Notes whether the change with this code or name came from another primary. Returns the former note.
    pub fn set_relayed(&self, change: &[u8], is_relayed: bool) -> bool {
        let (mut relayed, change) = (self.relayed.lock(), hash::of(change));
        let was_relayed = relayed.contains(&change);
        relayed.retain(|other| *other != change);
        if is_relayed {
            relayed.push_front(change);
            relayed.truncate(RELAYED_MAX);
        }
        was_relayed
    }

    /// Drops the notes of [`FunctionRegistry::set_relayed`] for an argument that is a code, a name or a dump.
    pub fn forget_relayed(&self, argument: &[u8]) {
        self.set_relayed(argument, false);
        for code in read_dump(argument).unwrap_or_default() {
            self.set_relayed(&code, false);
        }
    }

    /// Loads a library and returns it.
    ///
    /// # Errors
    ///
    /// Redis's error for an invalid library, or if a library or function of this name exists.
    pub fn load(&self, code: &[u8], replaces: bool) -> Result<Arc<Library>, ErrorReply> {
        let library = Library::read(code).map_err(ErrorReply::Bytes)?;
        let mut libraries = Libraries::clone(&self.libraries());
        if !replaces && libraries.by_name.contains_key(&library.name) {
            return Err(ErrorReply::Bytes([b"ERR Library '", &*library.name, b"' already exists"].concat()));
        }
        let library = Arc::new(library.load(&mut log).map_err(ErrorReply::Bytes)?);
        libraries.add(library.clone())?;
        self.set(libraries);
        Ok(library)
    }

    /// Keeps a library that came with the data, or from the primary. If it cannot be loaded here, it stays in snapshots
    /// and for replicas, but has no functions.
    pub fn keep(&self, code: &[u8]) {
        let Err(error) = self.load(code, true) else { return };
        let name = &*library_name(code);
        tracing::warn!(
            library = %String::from_utf8_lossy(name),
            "a function library cannot be used here: {error}. It is kept for snapshots and replicas"
        );
        let mut libraries = Libraries::clone(&self.libraries());
        libraries.remove(name);
        libraries.by_name.insert(name.into(), Arc::new(Library::unusable(name, code)));
        self.set(libraries);
    }

    /// Deletes a library. Returns false if there is none of this name.
    pub fn delete(&self, name: &[u8]) -> bool {
        let mut libraries = Libraries::clone(&self.libraries());
        let is_deleted = libraries.remove(name);
        if is_deleted {
            self.set(libraries);
        }
        is_deleted
    }

    /// Deletes all libraries.
    pub fn clear(&self) {
        self.set(Libraries::default());
    }

    /// Loads all libraries of a `FUNCTION DUMP`, or none.
    ///
    /// # Errors
    ///
    /// Redis's error for an invalid payload, an invalid library, or a name that exists.
    pub fn restore(&self, payload: &[u8], policy: RestorePolicy) -> Result<(), ErrorReply> {
        let codes = read_dump(payload)?;
        let mut libraries = match policy {
            RestorePolicy::Flush => Libraries::default(),
            RestorePolicy::Append | RestorePolicy::Replace => Libraries::clone(&self.libraries()),
        };
        for code in codes {
            let library = Library::read(&code).map_err(ErrorReply::Bytes)?;
            if policy != RestorePolicy::Replace && libraries.by_name.contains_key(&library.name) {
                return Err(ErrorReply::Bytes([b"ERR Library ", &*library.name, b" already exists"].concat()));
            }
            libraries.add(Arc::new(library.load(&mut log).map_err(ErrorReply::Bytes)?))?;
        }
        self.set(libraries);
        Ok(())
    }

    /// Like [`FunctionRegistry::restore`], for a payload that the primary has restored. Libraries that cannot be loaded
    /// here are [kept](FunctionRegistry::keep).
    ///
    /// # Errors
    ///
    /// Redis's error for an invalid payload.
    pub fn keep_restored(&self, payload: &[u8], policy: RestorePolicy) -> Result<(), ErrorReply> {
        let codes = read_dump(payload)?;
        if policy == RestorePolicy::Flush {
            self.clear();
        }
        codes.iter().for_each(|code| self.keep(code));
        Ok(())
    }
}

/// The code of the libraries in a `FUNCTION DUMP`.
///
/// # Errors
///
/// Redis's error for an invalid payload.
pub fn read_dump(payload: &[u8]) -> Result<Vec<Vec<u8>>, ErrorReply> {
    rdb::restore_libraries(payload).map_err(|error| match error {
        RestoreError::Footer => ErrorReply::text("ERR DUMP payload version or checksum are wrong"),
        RestoreError::Format | RestoreError::Type(_) => ErrorReply::text("ERR given type is not a function"),
    })
}

/// The libraries of a `FUNCTION DUMP` with their stamps.
///
/// # Errors
///
/// Redis's error for an invalid payload.
pub fn read_stamped(payload: &[u8], stamps: Stamps) -> Result<StampedLibraries, ErrorReply> {
    let codes = read_dump(payload)?.into_iter().map(|code| (library_name(&code), code.into())).collect();
    Ok(StampedLibraries { codes, stamps })
}

impl Libraries {
    /// All libraries, in the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Library>> {
        self.by_name.values()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The number of functions.
    pub fn function_count(&self) -> usize {
        self.iter().map(|library| library.functions.len()).sum()
    }

    /// Bytes of source code.
    pub fn code_bytes(&self) -> usize {
        self.iter().map(|library| library.code.len()).sum()
    }

    /// Finds a function by its name in any case: its library, and its index there.
    pub fn find(&self, function: &[u8]) -> Option<&(Arc<Library>, usize)> {
        self.functions.get(&function.to_ascii_lowercase())
    }

    pub fn with_code(&self, code: &[u8]) -> Option<Arc<Library>> {
        self.iter().find(|library| *library.code == *code && !library.functions.is_empty()).cloned()
    }

    /// The payload of `FUNCTION DUMP`.
    pub fn dump(&self) -> Vec<u8> {
        rdb::dump_libraries(self.iter().map(|library| &*library.code))
    }

    /// Adds a library in place of one with the same name.
    fn add(&mut self, library: Arc<Library>) -> Result<(), ErrorReply> {
        self.remove(&library.name);
        for (index, function) in library.functions.iter().enumerate() {
            let name = function.name.to_ascii_lowercase();
            match self.functions.get(&name) {
                None => drop(self.functions.insert(name, (library.clone(), index))),
                // Of two functions whose names differ only in case, the first one can be called.
                Some((other, _)) if Arc::ptr_eq(other, &library) => {}
                Some(_) => {
                    return Err(ErrorReply::Bytes([b"ERR Function ", &*function.name, b" already exists"].concat()));
                }
            }
        }
        self.by_name.insert(library.name.clone(), library);
        Ok(())
    }

    fn remove(&mut self, name: &[u8]) -> bool {
        let Some(removed) = self.by_name.remove(name) else { return false };
        self.functions.retain(|_, (library, _)| !Arc::ptr_eq(library, &removed));
        true
    }
}

/// Writes what a script logs with `redis.log`.
pub fn log(level: u8, text: &[u8]) {
    let text = String::from_utf8_lossy(text);
    match level {
        0 => tracing::debug!(from = "script", "{text}"),
        1 | 2 => tracing::info!(from = "script", "{text}"),
        _ => tracing::warn!(from = "script", "{text}"),
    }
}

/// The name of a library that may be invalid, from its first line: `#!lua name=lib`.
pub fn library_name(code: &[u8]) -> Box<[u8]> {
    if let Ok(library) = Library::read(code) {
        return library.name;
    }
    let line = code.strip_prefix(b"#!").and_then(|rest| rest.split(|&byte| byte == b'\n').next()).unwrap_or_default();
    line.split(u8::is_ascii_whitespace).find_map(|word| word.strip_prefix(b"name=")).unwrap_or(b"unnamed").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const USABLE: &[u8] = b"#!lua name=lib\nredis.register_function('f', function() end)";
    const UNKNOWN_ENGINE: &[u8] = b"#!js name=other\nredis.registerFunction('g', () => 1)";

    fn names(registry: &FunctionRegistry) -> Vec<String> {
        registry.libraries().iter().map(|library| String::from_utf8_lossy(&library.name).into_owned()).collect()
    }

    #[test]
    fn libraries_that_cannot_be_loaded_are_kept_for_others() {
        let registry = FunctionRegistry::default();
        registry.keep(USABLE);
        registry.keep(UNKNOWN_ENGINE);
        registry.keep(UNKNOWN_ENGINE);
        assert_eq!(names(&registry), ["lib", "other"]);
        assert_eq!(registry.libraries().function_count(), 1);
        let payload = registry.libraries().dump();

        let replica = FunctionRegistry::default();
        assert!(replica.restore(&payload, RestorePolicy::Append).is_err());
        assert!(replica.libraries().is_empty(), "a client's payload is restored as a whole or not at all");
        assert_eq!(replica.keep_restored(&payload, RestorePolicy::Flush), Ok(()));
        assert_eq!(replica.libraries().dump(), payload);
        assert!(replica.delete(b"other"));
        assert_eq!(names(&replica), ["lib"]);
    }

    #[test]
    fn a_merge_keeps_a_change_that_has_not_reached_the_other_primary_yet() {
        let [early, late] = [FunctionRegistry::default(), FunctionRegistry::default()];
        for registry in [&early, &late] {
            registry.keep(USABLE);
            registry.stamp_change(b"lib", false, 1);
        }
        let read_before = late.stamped();
        early.delete(b"lib");
        early.stamp_change(b"lib", true, 2);
        assert!(!early.merge(&read_before));
        assert!(early.libraries().is_empty());
        assert!(late.merge(&early.stamped()));
        assert!(late.libraries().is_empty());
        assert!(late.set_relayed(b"lib", false), "the deletion is confirmed when it arrives");
    }

    #[test]
    fn a_merge_moves_a_function_between_libraries() {
        let [old, new] = [FunctionRegistry::default(), FunctionRegistry::default()];
        old.keep(USABLE);
        new.keep(b"#!lua name=heir\nredis.register_function('f', function() end)");
        new.stamp_change(b"lib", false, 1);
        assert!(old.merge(&new.stamped()));
        assert_eq!(names(&old), ["heir"]);
        assert!(old.libraries().find(b"f").is_some());
    }

    #[test]
    fn a_load_that_only_an_empty_primary_has_accepted_does_not_win() {
        let [empty, other] = [FunctionRegistry::default(), FunctionRegistry::default()];
        other.keep(USABLE);
        other.stamp_change(b"lib", false, 1);
        empty.keep(b"#!lua name=lib\nredis.register_function('refused', function() end)");
        empty.stamp_change(b"lib", true, 2);
        assert!(!other.merge(&empty.stamped()));
        assert!(empty.merge(&other.stamped()));
        assert!(empty.libraries().with_code(USABLE).is_some());
    }

    #[test]
    fn a_library_that_cannot_replace_another_changes_nothing() {
        let registry = FunctionRegistry::default();
        registry.load(USABLE, false).unwrap();
        registry.load(b"#!lua name=second\nredis.register_function('g', function() end)", false).unwrap();
        let version = registry.version();
        let clash = b"#!lua name=second\nredis.register_function('F', function() end)";
        assert_eq!(registry.load(clash, true).unwrap_err().to_string(), "ERR Function F already exists");
        assert_eq!(registry.version(), version);
        assert!(registry.libraries().find(b"G").is_some());
    }
}
