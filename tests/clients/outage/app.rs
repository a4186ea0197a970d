//! `outage-app NAME PORT...`: a process that uses the Rust client with default settings. `../outage.py` sends its calls.

use std::collections::HashMap;
use std::error::Error;
use std::sync::mpsc;
use std::{env, io};

use larder_client::{Cache, Client, Loaded};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

type Failure = Box<dyn Error + Send + Sync>;

/// A call's way to the database, which the driver plays.
struct Query {
    id: String,
    pending: mpsc::Sender<(String, oneshot::Sender<u64>)>,
}

impl Query {
    /// Returns the row's version, or 0 if there is no such row.
    async fn run(self) -> Result<u64, Failure> {
        let (sender, result) = oneshot::channel();
        self.pending.send((self.id.clone(), sender))?;
        println!("{} query", self.id);
        Ok(result.await?)
    }

    async fn load(self) -> Result<Loaded<u64>, Failure> {
        let version = self.run().await?;
        Ok(Loaded::from((version > 0).then_some(version)))
    }
}

async fn page(cache: Cache<u64>, key: String, query: Query) -> Result<u64, Failure> {
    Ok(cache.get_or_load(key, move || query.load()).await?.unwrap_or(0))
}

async fn write(cache: Cache<u64>, key: String, query: Query) -> Result<u64, Failure> {
    let version = query.run().await?;
    cache.remove(key).await?;
    Ok(version)
}

async fn answer(id: String, view: impl Future<Output = Result<u64, Failure>>) {
    match view.await {
        Ok(version) => println!("{id} {version}"),
        Err(error) => {
            eprintln!("{error}");
            println!("{id} error");
        }
    }
}

fn main() -> Result<(), Failure> {
    let nodes: Vec<String> = env::args().skip(2).map(|port| format!("127.0.0.1:{port}")).collect();
    let runtime = Runtime::new()?;
    let client = runtime.block_on(Client::connect(&format!("larder://{}", nodes.join(","))))?;
    let cache = runtime.block_on(client.cache::<u64>("rust:").build())?;
    let (pending, new_queries) = mpsc::channel();
    let mut queries: HashMap<String, oneshot::Sender<u64>> = HashMap::new();
    for line in io::stdin().lines() {
        let line = line?;
        let words: Vec<&str> = line.split(' ').collect();
        let [id, verb, argument, ..] = words[..] else { return Err(format!("invalid call: {line}").into()) };
        let query = Query { id: id.to_owned(), pending: pending.clone() };
        match verb {
            "page" => {
                runtime.spawn(answer(id.to_owned(), page(cache.clone(), argument.to_owned(), query)));
            }
            "write" => {
                runtime.spawn(answer(id.to_owned(), write(cache.clone(), argument.to_owned(), query)));
            }
            "result" => {
                queries.extend(new_queries.try_iter());
                // The load may have been cancelled.
                let _ = queries.remove(id).ok_or("a result without a query")?.send(argument.parse()?);
            }
            _ => return Err(format!("unknown verb: {line}").into()),
        }
    }
    Ok(())
}
