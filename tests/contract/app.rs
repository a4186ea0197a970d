//! The Rust client as an application of `README.md`.

use std::collections::HashMap;
use std::error::Error;
use std::fmt::Write;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use larder_client::resp::Bytes;
use larder_client::{Cache, Client, Loaded};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

type Failure = Box<dyn Error + Send + Sync>;
type Queries = Arc<Mutex<HashMap<String, oneshot::Sender<String>>>>;

const READERS: usize = 100;

/// A line of input.
#[derive(Clone)]
struct Call {
    id: String,
    verb: String,
    words: Vec<String>,
    queries: Queries,
}

impl Call {
    fn word(&self, index: usize) -> &str {
        self.words.get(index).map_or("", String::as_str)
    }

    fn option(&self, name: &str) -> Option<&str> {
        self.words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    fn time(&self, name: &str) -> Result<Duration, Failure> {
        Ok(Duration::from_millis(self.option(name).ok_or("a setting is missing")?.parse()?))
    }

    async fn query(&self) -> Result<Option<Bytes>, Failure> {
        let (sender, result) = oneshot::channel();
        self.queries.lock().unwrap_or_else(PoisonError::into_inner).insert(self.id.clone(), sender);
        println!("{} query", self.id);
        parse(&result.await?)
    }

    async fn load(self) -> Result<Loaded<Bytes>, Failure> {
        let loaded = Loaded::from(self.query().await?).tags(self.option("late-tag"));
        Ok(if self.option("ttl").is_some() { loaded.ttl(self.time("ttl")?) } else { loaded })
    }

    async fn load_page(self, keys: Vec<String>) -> Result<Vec<(String, Bytes)>, Failure> {
        let value = self.query().await?.unwrap_or_default();
        let existing = keys.into_iter().filter(|key| key != "none");
        Ok(existing.map(|key| (key.clone(), [&value, key.as_bytes()].concat().into())).collect())
    }
}

fn parse(word: &str) -> Result<Option<Bytes>, Failure> {
    if word == "null" {
        return Ok(None);
    }
    let digits = word.strip_prefix('x').ok_or("the loader has failed")?;
    let bytes = (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16));
    Ok(Some(bytes.collect::<Result<Vec<u8>, _>>()?.into()))
}

fn show(value: Option<&Bytes>) -> String {
    let Some(value) = value else { return "null".to_owned() };
    let mut text = "x".to_owned();
    for byte in value.iter().take(64) {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

async fn open(call: &Call) -> Result<Cache<Bytes>, Failure> {
    let nodes: Vec<String> = call.word(0).split(',').map(|port| format!("127.0.0.1:{port}")).collect();
    let login = if call.option("user") == Some("app") { "app:secret@" } else { "" };
    let client = Client::connect(&format!("larder://{login}{}", nodes.join(","))).await?;
    let builder = client
        .cache("c::")
        .ttl(call.time("ttl")?)
        .absent_ttl(call.time("negative-ttl")?)
        .stale(call.time("stale")?)
        .server_timeout(call.time("server-timeout")?)
        .timeout(Duration::from_secs(600))
        .near(call.option("local-bytes").unwrap_or("0").parse()?)
        .near_age_max(call.time("local-age")?);
    // The other clients refresh nothing early, which changes the number of loads.
    Ok(builder.early_refresh(0.0).build().await?)
}

async fn read_often(cache: Cache<Bytes>, key: String, count: usize) -> Result<Option<Bytes>, Failure> {
    let mut value = None;
    for _ in 0..count {
        value = cache.get_or_load(&key, || async { Ok::<_, Failure>(Bytes::from("loaded")) }).await?;
    }
    Ok(value)
}

async fn run(cache: Cache<Bytes>, call: Call) -> Result<String, Failure> {
    let key = call.word(0).to_owned();
    match call.verb.clone().as_str() {
        "load" => {
            let cache = cache.with_tags(call.option("tag"));
            return Ok(show(cache.get_or_load(key, move || call.load()).await?.as_ref()));
        }
        "many" => {
            let keys: Vec<String> = key.split(',').map(str::to_owned).collect();
            let found = cache.get_or_load_many(keys.clone(), move |keys| call.clone().load_page(keys)).await?;
            return Ok(keys.iter().map(|key| show(found.get(key))).collect::<Vec<_>>().join(","));
        }
        "burst" => {
            let count = call.word(1).parse::<usize>()? / READERS;
            let readers = [(); READERS].map(|()| tokio::spawn(read_often(cache.clone(), key.clone(), count)));
            let mut value = None;
            for reader in readers {
                value = reader.await??;
            }
            return Ok(show(value.as_ref()));
        }
        "get" | "read-through" => return Ok(show(cache.get(key).await?.as_ref())),
        "set" => cache.set(key, parse(call.word(1))?).await?,
        "delete" => _ = cache.remove(key).await?,
        "invalidate" => _ = cache.invalidate(key).await?,
        verb => return Err(format!("unknown call: {verb}").into()),
    }
    Ok("ok".to_owned())
}

async fn answer(cache: Cache<Bytes>, call: Call) {
    let id = call.id.clone();
    match run(cache, call).await {
        Ok(answer) => println!("{id} {answer}"),
        Err(error) => {
            eprintln!("{error}");
            println!("{id} error");
        }
    }
}

fn main() -> Result<(), Failure> {
    let runtime = Runtime::new()?;
    let queries = Queries::default();
    let mut cache = None;
    for line in io::stdin().lines() {
        let line = line?;
        let mut words = line.split(' ').map(str::to_owned);
        let id = words.next().ok_or("an empty line")?;
        let verb = words.next().ok_or("a call without a verb")?;
        let call = Call { id, verb, words: words.collect(), queries: Arc::clone(&queries) };
        match call.verb.as_str() {
            "open" | "close" => {
                cache = if call.verb == "open" { Some(runtime.block_on(open(&call))?) } else { None };
                println!("{} ok", call.id);
            }
            "result" => {
                let query = queries.lock().unwrap_or_else(PoisonError::into_inner).remove(&call.id);
                // The load may have been cancelled.
                let _ = query.ok_or("a result without a query")?.send(call.word(0).to_owned());
            }
            _ => _ = runtime.spawn(answer(cache.clone().ok_or("no cache is open")?, call)),
        }
    }
    Ok(())
}
