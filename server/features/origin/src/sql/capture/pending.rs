//! What the reader holds back until loads can see the commits behind it.
//!
//! ```text
//!   barriers:                          [sync at 90]     wait for the stream to reach their place
//!   commits:    c1   c2   c3   c4   c5                  wait for the fence, from the first on
//!   groups:     [ A ]     [ B     ]                     leave in order, each when its commits are visible
//! ```
//!
//! Every commit waits for the fence, also one without effects: a later plan may make it matter.

use crate::capture::{CaptureDefinition, Target};
use crate::feed::DependentReport;
use crate::host::Change;
use crate::sql::log::{Commit, LogPosition};
use larder_capture::{Effects, Plan, WideCause};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::time::Instant;

/// With more, the last group or barrier takes in the next ones. [`Effects`] are bounded, so the memory is, too.
const GROUPS_MAX: usize = 16;
const GROUP_BYTES_MAX: usize = 2 << 20;
const BARRIERS_MAX: usize = 64;
/// With more invisible commits, the reader stops reading until some are visible.
const COMMITS_MAX: usize = 100_000;

/// The rules and mappings that the reader follows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Coverage {
    /// The digest of their definition.
    pub(super) definition: u64,
    pub(super) dependents: BTreeMap<String, DependentReport>,
}

/// What the nodes learn at one place in the log.
#[derive(Default)]
pub(super) struct Release {
    pub(super) effects: Effects,
    pub(super) changes: Vec<(usize, Change)>,
    pub(super) coverage: Option<Coverage>,
    /// The ids of targets that had another version for a while. The changes of that time were judged by that version.
    pub(super) redefined: BTreeSet<String>,
    /// The targets of which all keys are affected, with the causes.
    pub(super) wide: Vec<(Arc<Target>, WideCause)>,
    /// It follows all commits up to here.
    pub(super) position: LogPosition,
    /// The last ticket of a sync that it answers.
    pub(super) synced: u64,
    /// The last ticket of a sync whose earlier commits it follows.
    pub(super) caught_up: u64,
    /// When the last probe for the lag began that it confirms.
    pub(super) probed: Option<Instant>,
}

impl Release {
    /// Whether it says anything about keys.
    pub(super) fn concerns_keys(&self) -> bool {
        !self.effects.is_empty() || !self.changes.is_empty() || self.coverage.is_some()
    }

    /// Turns the effects into changes. They refer to the targets of `definition` by their places.
    pub(super) fn resolve(&mut self, definition: &CaptureDefinition, plan: &Plan) {
        let wide = self.effects.wide_causes().iter();
        self.wide.extend(wide.map(|(place, cause)| (definition.targets[*place].clone(), cause.clone())));
        for (place, affected) in std::mem::take(&mut self.effects).into_affected() {
            definition.targets[place].add_changes(&affected, plan.names_new_keys(place), &mut self.changes);
        }
    }

    pub(super) fn merge(&mut self, later: Release) {
        self.effects.merge(later.effects);
        self.changes.extend(later.changes);
        self.redefined.extend(later.redefined);
        if let (Some(skipped), Some(next)) = (&self.coverage, &later.coverage) {
            for (id, report) in &next.dependents {
                if skipped.dependents.get(id).is_none_or(|it| it.version != report.version) {
                    self.redefined.insert(id.clone());
                }
            }
        }
        self.coverage = later.coverage.or(self.coverage.take());
        self.wide.extend(later.wide);
        self.position = self.position.max(later.position);
        self.synced = self.synced.max(later.synced);
        self.caught_up = self.caught_up.max(later.caught_up);
        self.probed = self.probed.max(later.probed);
    }
}

#[derive(Default)]
pub(super) struct PendingCommits {
    /// The commits that loads may not see yet.
    commits: VecDeque<Commit>,
    /// The number of commits before those.
    visible: u64,
    /// Each with the number of commits that must be visible first.
    groups: VecDeque<(u64, Release)>,
    barriers: VecDeque<(LogPosition, Release)>,
    /// The stream has had everything up to here.
    progress: LogPosition,
}

impl PendingCommits {
    pub(super) fn add_commit(&mut self, commit: Commit, release: Release) {
        let position = commit.position;
        self.commits.push_back(commit);
        self.progress = self.progress.max(position);
        if release.concerns_keys() {
            self.add_group(release);
        }
        self.advance(position);
    }

    /// Holds a release until the stream has reached a place, and all commits up to there are visible.
    pub(super) fn add_barrier(&mut self, position: LogPosition, release: Release) {
        let is_full = self.barriers.len() >= BARRIERS_MAX;
        match self.barriers.back_mut().filter(|_| is_full) {
            Some((place, last)) => {
                *place = position.max(*place);
                last.merge(release);
            }
            None => self.barriers.push_back((position, release)),
        }
        self.advance(self.progress);
    }

    /// Notes that the stream has had everything up to a place.
    pub(super) fn advance(&mut self, position: LogPosition) {
        self.progress = self.progress.max(position);
        while self.barriers.front().is_some_and(|(place, _)| *place <= self.progress)
            && let Some((_, release)) = self.barriers.pop_front()
        {
            self.add_group(release);
        }
    }

    fn add_group(&mut self, mut release: Release) {
        release.position = self.progress;
        let needed = self.visible + self.commits.len() as u64;
        let bytes: usize = self.groups.iter().map(|(_, group)| group.effects.bytes()).sum();
        let is_full = self.groups.len() >= GROUPS_MAX || bytes >= GROUP_BYTES_MAX;
        match self.groups.back_mut().filter(|(count, _)| is_full || *count == needed) {
            Some((count, last)) => {
                *count = needed;
                last.merge(release);
            }
            None => self.groups.push_back((needed, release)),
        }
    }

    /// The first commits that the fence has to be asked about.
    pub(super) fn invisible(&self, count_max: usize) -> Vec<Commit> {
        self.commits.iter().take(count_max).cloned().collect()
    }

    /// Notes that the first `count` of the invisible commits are visible, and returns what has waited for that.
    pub(super) fn take_visible(&mut self, count: usize) -> Vec<Release> {
        self.visible += self.commits.drain(..count).count() as u64;
        let ready = self.groups.iter().take_while(|(needed, _)| *needed <= self.visible).count();
        self.groups.drain(..ready).map(|(_, release)| release).collect()
    }

    /// Whether anything waits for the fence, besides commits without effects.
    pub(super) fn is_urgent(&self) -> bool {
        !self.groups.is_empty()
    }

    pub(super) fn is_overfull(&self) -> bool {
        self.commits.len() > COMMITS_MAX
    }

    pub(super) fn releases_mut(&mut self) -> impl Iterator<Item = &mut Release> {
        let of_barriers = self.barriers.iter_mut().map(|(_, release)| release);
        self.groups.iter_mut().map(|(_, release)| release).chain(of_barriers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(pending: &mut PendingCommits, position: u128, key: Option<&str>) {
        let changes = key.map(|key| (0, Change::Invalidate(key.to_owned()))).into_iter().collect();
        let commit = Commit { position: LogPosition(position), id: String::new() };
        pending.add_commit(commit, Release { changes, ..Release::default() });
    }

    fn sync(pending: &mut PendingCommits, position: u128, ticket: u64) {
        pending.add_barrier(LogPosition(position), Release { synced: ticket, ..Release::default() });
    }

    /// The released keys, and the last answered ticket.
    fn take(pending: &mut PendingCommits, count: usize) -> (String, u64) {
        let releases = pending.take_visible(count);
        let keys = releases.iter().flat_map(|release| &release.changes).map(|(_, change)| change.name());
        (keys.collect(), releases.iter().map(|release| release.synced).max().unwrap_or(0))
    }

    #[test]
    fn changes_wait_for_their_commit_and_all_before_it() {
        let mut pending = PendingCommits::default();
        commit(&mut pending, 10, None);
        assert!(!pending.is_urgent());
        commit(&mut pending, 20, Some("a"));
        commit(&mut pending, 30, Some("b"));
        assert_eq!(take(&mut pending, 1).0, "");
        assert_eq!(pending.invisible(1)[0].position, LogPosition(20));
        assert_eq!(take(&mut pending, 1).0, "a");
        assert_eq!(take(&mut pending, 1).0, "b");
        assert!(!pending.is_urgent());
    }

    #[test]
    fn a_sync_waits_for_the_stream_and_for_the_fence() {
        let mut pending = PendingCommits::default();
        sync(&mut pending, 25, 1);
        commit(&mut pending, 10, Some("a"));
        assert_eq!(take(&mut pending, 1), ("a".to_owned(), 0));
        commit(&mut pending, 20, None);
        pending.advance(LogPosition(25));
        assert_eq!(take(&mut pending, 0).1, 0);
        assert_eq!(take(&mut pending, 1).1, 1);
        sync(&mut pending, 25, 2);
        assert_eq!(take(&mut pending, 0).1, 2);
    }

    #[test]
    fn a_version_that_no_node_gets_to_see_is_remembered() {
        let release = |versions: [u64; 2]| {
            let reports = versions.map(|version| DependentReport { version, ..DependentReport::default() });
            let dependents = ["swapped", "other"].map(String::from).into_iter().zip(reports).collect();
            Release { coverage: Some(Coverage { definition: 0, dependents }), ..Release::default() }
        };
        let mut skipped = release([2, 1]);
        skipped.merge(release([1, 1]));
        let mut all = Release::default();
        all.merge(skipped);
        assert_eq!(Vec::from_iter(all.redefined), ["swapped"]);
    }

    #[test]
    fn what_is_merged_leaves_later_and_never_earlier() {
        let mut pending = PendingCommits::default();
        (1..=200).for_each(|position| sync(&mut pending, position, position as u64));
        assert_eq!(pending.barriers.len(), BARRIERS_MAX);
        (1..=200).for_each(|position| commit(&mut pending, position, Some("k")));
        assert_eq!(pending.groups.len(), GROUPS_MAX);
        let mut released = 0;
        for visible in 1..=200 {
            let (keys, synced) = take(&mut pending, 1);
            released += keys.len();
            assert!(released <= visible && synced <= released as u64);
        }
        assert_eq!(released, 200);
    }
}
