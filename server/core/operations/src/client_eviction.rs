//! `maxmemory-clients`: closes the connections with the largest buffers while all together take too much.

use larder_engine::Engine;
use larder_engine::clients::Client;
use std::sync::atomic::Ordering::Relaxed;

/// Closes connections until the buffers of the others fit. Links between nodes and `CLIENT NO-EVICT ON` are exempt.
pub fn evict_clients(engine: &Engine) {
    let bytes_max = engine.clients_bytes_max();
    if bytes_max == 0 {
        return;
    }
    let clients = engine.clients.all().into_iter().filter(|client| is_evictable(client));
    let mut sizes: Vec<_> = clients.map(|client| (client.memory_bytes(), client)).collect();
    let mut total: u64 = sizes.iter().map(|(bytes, _)| bytes).sum();
    if total > bytes_max {
        sizes.sort_unstable_by_key(|(bytes, _)| *bytes);
    }
    while total > bytes_max
        && let Some((bytes, client)) = sizes.pop()
    {
        total -= bytes;
        evict(engine, &client, bytes);
    }
}

/// Closes a connection whose unsent replies alone exceed the limit, and returns whether it has. Until the next call of
/// [`evict_clients`], a pipeline could add many times as much.
pub fn evict_if_too_large(engine: &Engine, client: &Client, unsent_bytes: u64) -> bool {
    let is_too_large = (1..unsent_bytes).contains(&engine.clients_bytes_max()) && is_evictable(client);
    if is_too_large {
        evict(engine, client, unsent_bytes);
    }
    is_too_large
}

fn evict(engine: &Engine, client: &Client, bytes: u64) {
    if client.kill() {
        engine.stats.evicted_clients.fetch_add(1, Relaxed);
        tracing::warn!(client = client.id, address = %client.address, bytes, "closed: clients exceed maxmemory-clients");
    }
}

fn is_evictable(client: &Client) -> bool {
    let exemptions = [&client.no_evict, &client.is_primary, &client.is_replica, &client.is_forwarder];
    !client.is_killed() && !exemptions.iter().any(|is_exempt| is_exempt.load(Relaxed))
}
