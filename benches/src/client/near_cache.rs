//! Measures hits in the client's near cache.

use crate::error::BenchError;
use crate::table::median;
use larder_client::{Cache, Client, Options};
use std::hint::black_box;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Keys in the near cache. They are read in order.
const KEYS: usize = 1000;

/// Reads per round.
const READS: usize = 200_000;

/// The median time of a hit in nanoseconds.
pub async fn hit_nanos(server: SocketAddr, rounds: usize) -> Result<f64, BenchError> {
    let failed = |error: larder_client::Error| BenchError::Server(error.to_string());
    let options = Options::new(server.ip().to_string(), server.port());
    let client = Client::connect_with(options).await.map_err(failed)?;
    let ttl = Duration::from_secs(3600);
    let cache: Cache<Arc<String>> = client.cache("near:").ttl(ttl).near(64 << 20).build().await.map_err(failed)?;
    let keys: Vec<String> = (0..KEYS).map(|number| format!("user:{number:06}")).collect();
    let mut nanos = Vec::new();
    while nanos.len() < rounds {
        let (start, hits) = (Instant::now(), cache.stats().near_hits);
        for key in keys.iter().cycle().take(READS) {
            let load = || async { Ok::<_, std::io::Error>(Arc::new("v".repeat(100))) };
            let value = cache.get_or_load(key, load).await.map_err(|error| BenchError::Server(error.to_string()))?;
            black_box(value);
        }
        let elapsed = start.elapsed();
        // The first reads get the keys from the loader and the server, so they do not count.
        if cache.stats().near_hits - hits == READS as u64 {
            nanos.push(elapsed.as_nanos() as f64 / READS as f64);
        } else {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    Ok(median(nanos).unwrap_or(f64::NAN))
}
