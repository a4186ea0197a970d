//! Network faults for tests and benchmarks. A [`Route`] describes the faults of a link. A [`Network`] applies it to
//! packets, and needs Linux namespaces. A [`FaultProxy`] applies it to the connections of a TCP port, on any system.

pub mod namespace;
mod packets;
mod proxy;

pub use packets::Network;
pub use proxy::FaultProxy;
use std::time::Duration;

/// What happens to traffic in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub delay: Duration,
    pub loss_percent: usize,
}

impl Route {
    pub const OPEN: Route = Route::lossy(0);
    pub const CUT: Route = Route::lossy(100);

    pub const fn slow(delay: Duration) -> Route {
        Route { delay, loss_percent: 0 }
    }

    pub const fn lossy(loss_percent: usize) -> Route {
        Route { delay: Duration::ZERO, loss_percent }
    }
}
