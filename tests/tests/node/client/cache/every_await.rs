//! A fault at each point at which a call of a cache waits.
//!
//! Whatever the cache awaits is a request on its way, a reply on its way, or the loader. Each of these passes a numbered
//! checkpoint here. For every kind of call and fault, the fault is tried at each
//! checkpoint. The seed chooses when, how and by whom the value is removed meanwhile.

use super::{HOUR, eventually};
use crate::client::{connect, options_for};
use larder_client::resp::Reply;
use larder_client::{Cache, Client, FromReply, Loaded, cmd};
use larder_testing::{Random, seeds};
use larder_tests::{Node, WAIT_MAX, runtime};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

const SERVER_TIMEOUT: Duration = Duration::from_millis(200);

/// Enough for a read, three requests for the lease, and two loads with their fills.
const CHECKPOINTS_MAX: usize = 14;

#[derive(Clone, Copy, Debug, PartialEq)]
enum KeyState {
    Missing,
    Stale,
    Undecodable,
    LeasedElsewhere,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Method {
    GetOrLoad,
    TryGetWith,
    TryGetManyWith,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Cancel,
    /// For longer than the cache waits.
    Delay,
    /// The connection breaks, or the loader returns an error.
    Fail,
}

#[derive(Clone, Copy, Debug)]
struct Plan {
    state: KeyState,
    method: Method,
    fault: Fault,
    fault_at: usize,
    removal_at: Option<usize>,
    /// By key, by tag or by prefix.
    removal_kind: usize,
    is_removed_elsewhere: bool,
}

struct Scenario {
    plan: Plan,
    /// Also the tag.
    prefix: String,
    row: AtomicU64,
    checkpoints: AtomicUsize,
    elsewhere: Cache<u64>,
    /// Set when the call begins.
    cache: OnceLock<Cache<u64>>,
    call: OnceLock<AbortHandle>,
    removal: Mutex<Option<JoinHandle<()>>>,
}

impl Scenario {
    /// Returns `None` if the step fails.
    async fn checkpoint(self: &Arc<Self>) -> Option<()> {
        let Some(call) = self.call.get() else { return Some(()) };
        let number = self.checkpoints.fetch_add(1, SeqCst);
        if self.plan.removal_at == Some(number) {
            *self.removal.lock().unwrap() = Some(tokio::spawn(Arc::clone(self).remove_and_read()));
            // Its requests may be queued behind this step, so the step cannot wait for its end.
            sleep(Duration::from_millis(20)).await;
        }
        match self.plan.fault {
            _ if number != self.plan.fault_at => {}
            Fault::Cancel => call.abort(),
            Fault::Delay => sleep(SERVER_TIMEOUT * 5 / 4).await,
            Fault::Fail => return None,
        }
        tokio::task::yield_now().await;
        Some(())
    }

    fn query(&self) -> Loaded<u64> {
        Loaded::from(self.row.load(SeqCst)).tags([&self.prefix])
    }

    async fn load(self: Arc<Self>) -> Result<Loaded<u64>, &'static str> {
        let value = self.query();
        self.checkpoint().await.map(|()| value).ok_or("the database is down")
    }

    async fn call(self: Arc<Self>, cache: Cache<u64>) {
        let is_found = match self.plan.method {
            Method::GetOrLoad => {
                let scenario = Arc::clone(&self);
                matches!(cache.get_or_load("row", || scenario.load()).await, Ok(Some(_)))
            }
            Method::TryGetWith => matches!(cache.try_get_with("row", || Arc::clone(&self).load()).await, Ok(Some(_))),
            Method::TryGetManyWith => {
                let load = async |keys: Vec<String>| {
                    Arc::clone(&self).load().await.map(|row| keys.into_iter().map(move |key| (key, row.clone())))
                };
                let found = cache.try_get_many_with(["row".to_owned(), "other".to_owned()], load).await;
                found.is_ok_and(|found| found.len() == 2)
            }
        };
        assert!(is_found || self.plan.fault == Fault::Fail, "{:?}", self.plan);
    }

    /// Reads the row with a loader that always works. Its error is of another type, so it never shares a failure.
    async fn read(&self, cache: &Cache<u64>) -> Option<u64> {
        cache.try_get_with("row", async || Ok::<_, ()>(self.query())).await.unwrap()
    }

    async fn remove_and_read(self: Arc<Self>) {
        let cache = self.cache.get().unwrap();
        let remover = if self.plan.is_removed_elsewhere { &self.elsewhere } else { cache };
        self.row.store(1, SeqCst);
        match self.plan.removal_kind {
            0 => remover.remove("row").await.map(drop),
            1 => remover.invalidate(&self.prefix).await.map(drop),
            _ => remover.clear().await,
        }
        .unwrap();
        assert_eq!(self.read(cache).await, Some(1), "a removed value has returned: {:?}", self.plan);
    }

    async fn proxy(self: Arc<Self>, listener: TcpListener, server: SocketAddr) {
        loop {
            let sockets = [listener.accept().await.unwrap().0, TcpStream::connect(server).await.unwrap()];
            sockets.iter().for_each(|socket| socket.set_nodelay(true).unwrap());
            let [client, server] = sockets.map(TcpStream::into_split);
            tokio::select! {
                _ = self.forward(client.0, server.1) => {}
                _ = self.forward(server.0, client.1) => {}
            }
        }
    }

    async fn forward(self: &Arc<Self>, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> Option<()> {
        let mut buffer = vec![0; 1 << 16];
        loop {
            let len = from.read(&mut buffer).await.ok().filter(|len| *len > 0)?;
            self.checkpoint().await?;
            // A lease that is left behind must not end by itself.
            let text = String::from_utf8_lossy(&buffer[..len]).replace("$4\r\n2000\r\n", "$7\r\n3600000\r\n");
            to.write_all(text.as_bytes()).await.ok()?;
        }
    }
}

/// The token of a key's lease, or 0 if it cannot be had.
async fn take_lease(client: &Client, key: &str) -> u64 {
    let mut reply: HashMap<String, Reply> =
        client.run(cmd("CACHE.GET").key(key).arg(("REFRESH", 3_600_000))).await.unwrap();
    u64::from_reply(reply.remove("token").unwrap()).unwrap()
}

async fn run(plan: Plan, prefix: String, direct: &Client, server: SocketAddr) {
    let key = format!("{prefix}row");
    let release =
        async |key: &str, token| direct.run::<bool>(cmd("CACHE.RENEW").key(key).arg((token, 0))).await.unwrap();
    let builder = |client: &Client| client.cache::<u64>(&prefix).ttl(HOUR).timeout(HOUR).early_refresh(0.0);
    let scenario = Arc::new(Scenario {
        plan,
        prefix: prefix.clone(),
        row: AtomicU64::new(0),
        checkpoints: AtomicUsize::new(0),
        elsewhere: builder(direct).server_timeout(WAIT_MAX).build().await.unwrap(),
        cache: OnceLock::new(),
        call: OnceLock::new(),
        removal: Mutex::default(),
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let proxy = tokio::spawn(Arc::clone(&scenario).proxy(listener, server));
    let client = Client::connect_with(options_for(address)).await.unwrap();
    // Other processes cannot reach the copies that a cache keeps while it is cut off.
    let copies_age = if plan.is_removed_elsewhere { Duration::ZERO } else { HOUR };
    let cache = builder(&client).server_timeout(SERVER_TIMEOUT).fallback(1 << 20, copies_age).build().await.unwrap();
    let mut token = 0;
    match plan.state {
        KeyState::Missing => {}
        KeyState::Stale => {
            scenario.elsewhere.set("row", scenario.query().ttl(Duration::from_millis(1))).await.unwrap();
            eventually("it has expired", async || scenario.elsewhere.get("row").await == Ok(None)).await;
        }
        KeyState::Undecodable => direct.run(cmd("SET").key(&key).arg("text")).await.unwrap(),
        KeyState::LeasedElsewhere => token = take_lease(direct, &key).await,
    }

    scenario.cache.set(cache.clone()).unwrap();
    let call = tokio::spawn(Arc::clone(&scenario).call(cache.clone()));
    scenario.call.set(call.abort_handle()).unwrap();
    eventually("it has asked", async || call.is_finished() || scenario.checkpoints.load(SeqCst) >= 4).await;
    release(&key, token).await;
    assert!(!call.await.is_err_and(|error| error.is_panic()), "{plan:?}");

    eventually("the server is used again", async || cache.get("row").await.is_ok()).await;
    client.run::<()>(cmd("PING").read_only(true)).await.unwrap();
    for key in [key, format!("{prefix}other")] {
        let is_free = async || release(&key, take_lease(direct, &key).await).await;
        eventually(&format!("no lease is left: {plan:?}"), is_free).await;
    }
    scenario.checkpoints.fetch_add(CHECKPOINTS_MAX, SeqCst);
    let removal = scenario.removal.lock().unwrap().take();
    if let Some(removal) = removal {
        removal.await.unwrap();
    }
    let row = Some(scenario.row.load(SeqCst));
    eventually("the row is cached", async || {
        assert_eq!(scenario.read(&cache).await, row, "{plan:?}");
        scenario.elsewhere.get("row").await == Ok(row)
    })
    .await;
    proxy.abort();
}

#[test]
fn no_fault_leaves_a_lease_or_brings_back_a_removed_value() {
    let node = Node::start();
    for seed in seeds(1) {
        let mut random = Random::new(seed);
        runtime::run(tokio::task::LocalSet::new().run_until(async {
            let mut series = JoinSet::new();
            for state in [KeyState::Missing, KeyState::Stale, KeyState::Undecodable, KeyState::LeasedElsewhere] {
                for method in [Method::GetOrLoad, Method::TryGetWith, Method::TryGetManyWith] {
                    for fault in [Fault::Cancel, Fault::Delay, Fault::Fail] {
                        let random = Random::new(random.next());
                        series.spawn_local(run_series(
                            state,
                            method,
                            fault,
                            random,
                            connect(&node).await,
                            node.address(),
                        ));
                    }
                }
            }
            timeout(10 * WAIT_MAX, series.join_all()).await.expect("no call hangs");
        }));
    }
}

async fn run_series(
    state: KeyState,
    method: Method,
    fault: Fault,
    mut random: Random,
    direct: Client,
    server: SocketAddr,
) {
    for fault_at in 0..CHECKPOINTS_MAX {
        // A removal ends a lease, and so would hide one that was left.
        for removal_at in [None, Some(random.below(9))] {
            let removal_kind = random.below(3);
            let plan = Plan {
                state,
                method,
                fault,
                fault_at,
                removal_at,
                removal_kind,
                is_removed_elsewhere: random.once_in(2),
            };
            run(plan, format!("{}:", random.next()), &direct, server).await;
        }
    }
}
