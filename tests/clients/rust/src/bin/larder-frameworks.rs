//! `larder-frameworks redis-rs|redis-rs-timeout PORT`: a process whose tasks share redis-rs's `ConnectionManager`.
//! frameworks.py sends its calls.

use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use redis::{AsyncCommands, RedisResult};
use std::error::Error;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};

const VALUE: &str = "value";
const RAISED_TIMEOUT: Duration = Duration::from_secs(2);

/// An application goes on without its cache if that is too slow.
fn default_on_timeout<T: Default>(result: RedisResult<T>) -> RedisResult<T> {
    result.or_else(|error| if error.is_timeout() { Ok(T::default()) } else { Err(error) })
}

async fn answer(mut cache: ConnectionManager, line: &str) -> Result<(), Box<dyn Error>> {
    let [id, verb, key, ttl, load_ms] = line.split(' ').collect::<Vec<_>>()[..] else {
        return Err("a call has five words".into());
    };
    let cached: Option<String> = default_on_timeout(cache.get(key).await)?;
    if cached.as_ref().is_some_and(|value| verb == "read" || value != VALUE) {
        return Err("the key has a wrong value".into());
    }
    let loads = cached.is_none() && verb == "fetch";
    if loads {
        let load = Duration::from_millis(load_ms.parse()?);
        let ttl = ttl.parse()?;
        tokio::time::sleep(load).await;
        default_on_timeout(cache.set_ex::<_, _, ()>(key, VALUE, ttl).await)?;
    }
    println!("{id} {}", u8::from(loads));
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut config = ConnectionManagerConfig::new();
    if std::env::args().nth(1).is_some_and(|name| name == "redis-rs-timeout") {
        config = config.set_response_timeout(Some(RAISED_TIMEOUT));
    }
    let port = std::env::args().nth(2).expect("the second argument is a port");
    let cache =
        redis::Client::open(format!("redis://127.0.0.1:{port}"))?.get_connection_manager_with_config(config).await?;
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let cache = cache.clone();
        tokio::spawn(async move {
            if let Err(error) = answer(cache, &line).await {
                eprintln!("{line}: {error}");
                std::process::exit(1);
            }
        });
    }
    Ok(())
}
