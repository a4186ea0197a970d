//! How the results of other nodes reach the connections that wait for them.

use crate::testing::TestClient;
use larder_engine::peer_reply::{PeerResult, ReplyHandle, ResultDelivery};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Wake, Waker};

#[derive(Default)]
struct WakeCounter(AtomicUsize);

impl Wake for WakeCounter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Relaxed);
    }
}

#[test]
fn consecutive_results_wake_their_client_once() {
    let clients = [TestClient::new(), TestClient::new()];
    let counters = clients.each_ref().map(|client| {
        let counter = Arc::new(WakeCounter::default());
        client.session.client.set_waker(&Waker::from(counter.clone()));
        counter
    });
    let handles = [0, 0, 0, 1, 1, 0].map(|at: usize| ReplyHandle::new(clients[at].session.client.clone()));
    let reply = |number: usize| PeerResult::Reply(format!(":{number}\r\n").into_bytes());
    let mut delivery = ResultDelivery::default();
    for (number, handle) in handles.iter().enumerate() {
        assert_eq!(handle.take(), None);
        delivery.complete(handle, reply(number));
        delivery.complete(handle, PeerResult::Unknown);
    }
    drop(delivery);
    assert_eq!(counters.map(|counter| counter.0.load(Relaxed)), [2, 1]);
    for (number, handle) in handles.iter().enumerate() {
        assert_eq!(handle.take(), Some(reply(number)));
    }
}
