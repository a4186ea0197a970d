//! Keeps the listeners and preloads in step with the origins file.

use crate::config::OriginFile;
use crate::host::Host;
use crate::source::Source;
use crate::sql::{BackgroundTasks, start_background_tasks};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The listeners and preloads of all origins.
#[derive(Default)]
pub(super) struct BackgroundWork {
    /// The file that they were started for.
    file: Arc<OriginFile>,
    /// By the name of the origin.
    tasks: BTreeMap<String, BackgroundTasks>,
}

impl BackgroundWork {
    /// Starts the work of new origins, ends that of removed ones, and tells the others about changed sources.
    pub(super) fn follow(&mut self, file: Arc<OriginFile>, host: &Rc<dyn Host>) {
        if Arc::ptr_eq(&self.file, &file) {
            return;
        }
        let earlier = std::mem::replace(&mut self.file, file.clone());
        self.tasks.retain(|name, _| {
            let entries = earlier.origins_by_name.get(name).zip(file.origins_by_name.get(name));
            entries.is_some_and(|(old, new)| Arc::ptr_eq(&old.origin, &new.origin))
        });
        for origin in &file.origins {
            let sources = file.sources_of(origin);
            // A listener names its databases when it connects.
            if !databases_of(sources).is_subset(&databases_of(earlier.sources_of(origin)))
                && self.tasks.remove(&origin.name).is_some()
            {
                origin.counts.is_listening.store(false, Relaxed);
            }
            match self.tasks.get_mut(&origin.name) {
                Some(_) if are_same(sources, earlier.sources_of(origin)) => {}
                Some(tasks) => tasks.set_sources(sources.to_vec()),
                None => {
                    self.tasks.insert(origin.name.clone(), start_background_tasks(origin, sources.to_vec(), host));
                }
            }
        }
    }
}

fn databases_of(sources: &[Arc<Source>]) -> BTreeSet<usize> {
    sources.iter().map(|source| source.db).collect()
}

fn are_same(one: &[Arc<Source>], other: &[Arc<Source>]) -> bool {
    one.iter().map(Arc::as_ptr).eq(other.iter().map(Arc::as_ptr))
}
