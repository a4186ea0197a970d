//! A rate limit of five requests per user in ten seconds, shared by all processes of a service.
//!
//! ```sh
//! cargo run --bin rate_limit
//! ```

use larder_client::commands::{KeyCommands, StringCommands};
use larder_client::{Client, Error};
use std::time::{SystemTime, UNIX_EPOCH};

const REQUESTS_MAX: u64 = 5;
const WINDOW_SECONDS: u64 = 10;

/// Whether a user may make another request.
///
/// This is a sliding window over two counters. The earlier one counts in proportion to its overlap with the last ten
/// seconds. So no user gets twice the limit around the change from one counter to the next.
async fn is_allowed(client: &Client, user: &str) -> Result<bool, Error> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later than 1970").as_secs_f64();
    let (window, elapsed) = ((now / WINDOW_SECONDS as f64) as u64, now / WINDOW_SECONDS as f64 % 1.0);
    // The braces are a hash tag, which keeps both counters on the same node of a cluster.
    let key = |window: u64| format!("example:rate:{{{user}}}:{window}");
    let (previous, current, _): (Option<u64>, u64, bool) = client
        .transaction()
        .then(client.get::<u64>(key(window - 1)))
        .then(client.incr(key(window)))
        .then(client.expire(key(window), 2 * WINDOW_SECONDS))
        .run()
        .await?;
    Ok(previous.unwrap_or(0) as f64 * (1.0 - elapsed) + current as f64 <= REQUESTS_MAX as f64)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = larder_examples::connect().await?;
    // A new user for each run.
    let user = format!("user-{}", std::process::id());
    for request in 1..=8 {
        let verdict = if is_allowed(&client, &user).await? { "allowed" } else { "too many" };
        println!("request {request}: {verdict}");
    }
    Ok(())
}
