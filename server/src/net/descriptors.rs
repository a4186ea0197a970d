//! The system's limit on open files and sockets. `maxclients` has to fit below it.

use std::io;

/// Descriptors that a node needs besides those of its clients: log, sockets, snapshots, and replication links.
const OWN: u64 = 64;

/// Additional descriptors per worker, for its runtime and its io_uring.
const PER_WORKER: u64 = 6;

/// Additional descriptors in a cluster, for links to other nodes and for the log of the topology.
const OF_CLUSTER: u64 = 64;

/// Additional descriptors with `admin-port`, for its sockets and connections.
const OF_ADMIN_PORT: u64 = 40;

/// Clients never get the last descriptors, so that a snapshot can always be written.
const LAST: u64 = 16;

/// The number of descriptors that a node needs besides those of its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reserve(u64);

impl Reserve {
    pub fn new(workers: usize, is_clustered: bool) -> Reserve {
        Reserve(OWN + PER_WORKER * workers as u64 + if is_clustered { OF_CLUSTER } else { 0 })
    }

    /// The reserve of a node with or without `admin-port`.
    pub fn with_admin_port(self, is_on: bool) -> Reserve {
        Reserve(self.0 + if is_on { OF_ADMIN_PORT } else { 0 })
    }

    /// Raises the limit of open files as far as possible, so that this many clients can connect.
    ///
    /// Returns how many clients fit, at most `clients`.
    pub fn make_room_for(self, clients: u64) -> u64 {
        self.clients_within(raise(clients.saturating_add(self.0))).min(clients)
    }

    /// Like [`Reserve::make_room_for`], at startup. Logs a warning if fewer than `maxclients` fit.
    ///
    /// # Errors
    ///
    /// [`TooFewDescriptors`] if there is no room for a single client.
    pub fn fit_clients(self, maxclients: u32) -> Result<u32, TooFewDescriptors> {
        let possible = self.make_room_for(maxclients.into()) as u32;
        let limit = raise(0);
        if possible == 0 {
            return Err(TooFewDescriptors { limit, needed: self.0 + 1 });
        }
        if possible < maxclients {
            tracing::warn!(
                limit,
                "maxclients is reduced from {maxclients} to {possible}: the system allows {limit} open files, and the node keeps {} of \
                 them for itself. To serve more clients, raise the limit (ulimit -n, or LimitNOFILE of the service)",
                self.0
            );
        }
        Ok(possible)
    }

    fn clients_within(self, limit: u64) -> u64 {
        limit.saturating_sub(self.0)
    }
}

/// The limit of open files is too low for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the system allows {limit} open files, and the node needs at least {needed}. \
     Raise the limit (ulimit -n, or LimitNOFILE of the service), or start fewer workers with --workers"
)]
pub struct TooFewDescriptors {
    limit: u64,
    needed: u64,
}

/// Whether a descriptor is among the last that the system allows. The system assigns the lowest free number, so
/// all lower ones are in use.
#[cfg(unix)]
pub fn is_among_last(descriptor: i32) -> bool {
    limits().is_some_and(|limit| (descriptor.max(0) as u64).saturating_add(LAST) >= limit.rlim_cur)
}

#[cfg(not(unix))]
pub fn is_among_last(_: i32) -> bool {
    false
}

/// Whether an operation failed because the process or the system has no descriptor left.
#[cfg(unix)]
pub fn are_used_up(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

#[cfg(not(unix))]
pub fn are_used_up(_: &io::Error) -> bool {
    false
}

/// Raises the soft limit of open files to at least `wanted`, up to the hard limit. Returns the limit in force.
#[cfg(unix)]
fn raise(wanted: u64) -> u64 {
    let Some(limit) = limits() else { return u64::MAX };
    if limit.rlim_cur >= wanted {
        return limit.rlim_cur;
    }
    let target = libc::rlimit { rlim_cur: wanted.min(limit.rlim_max), rlim_max: limit.rlim_max };
    // SAFETY: the pointer refers to a local of the right type, which the call reads.
    let is_set = unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &target) } == 0;
    if is_set { target.rlim_cur } else { limit.rlim_cur }
}

#[cfg(unix)]
fn limits() -> Option<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer refers to a local of the right type, which the call fills in.
    (unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) } == 0).then_some(limit)
}

/// Other systems have no such limit.
#[cfg(not(unix))]
fn raise(_: u64) -> u64 {
    u64::MAX
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_raised_as_far_as_it_goes_and_never_lowered() {
        let before = limits().expect("unix has this limit");
        assert_eq!(raise(1), before.rlim_cur);
        let most = raise(u64::MAX);
        assert!((before.rlim_cur..=before.rlim_max).contains(&most), "{most}");
        assert_eq!(raise(1), most);
    }

    #[test]
    fn a_node_keeps_some_for_itself() {
        let (alone, clustered) = (Reserve::new(2, false), Reserve::new(2, true));
        assert_eq!((alone.clients_within(1024), clustered.clients_within(1024)), (948, 884));
        assert_eq!(alone.clients_within(10), 0);
        assert_eq!(alone.make_room_for(1), 1);
    }

    #[test]
    fn the_last_descriptors_are_for_no_client() {
        let limit = limits().expect("unix has this limit").rlim_cur as i32;
        assert!(!is_among_last(3) && is_among_last(limit - 1), "{limit}");
    }
}
