//! The client libraries under test, with their default settings. Third-party clients need the feature `other-clients`.

use crate::error::BenchError;
#[cfg(feature = "other-clients")]
use fred::interfaces::{ClientLike, KeysInterface};
use larder_client::{Client, Options, cmd};
use std::net::SocketAddr;

/// Clones share their connection.
#[derive(Clone)]
pub enum ClientLibrary {
    Larder(Client),
    /// Larder's client, with a connection for each thread.
    LarderPerThread(Client),
    #[cfg(feature = "other-clients")]
    Redis(redis::aio::MultiplexedConnection),
    #[cfg(feature = "other-clients")]
    Fred(fred::clients::Client),
}

impl ClientLibrary {
    /// Connects all clients. Larder's is the first.
    pub async fn connect_all(server: SocketAddr) -> Result<Vec<Self>, BenchError> {
        let larder =
            Client::connect_with(Options::new(server.ip().to_string(), server.port())).await.map_err(failed)?;
        let mut all = vec![Self::Larder(larder)];
        Self::connect_others(server, &mut all).await?;
        Ok(all)
    }

    #[cfg(not(feature = "other-clients"))]
    async fn connect_others(_: SocketAddr, _: &mut Vec<Self>) -> Result<(), BenchError> {
        eprintln!("skipping redis-rs and fred, which need `--features other-clients`");
        Ok(())
    }

    #[cfg(feature = "other-clients")]
    async fn connect_others(server: SocketAddr, all: &mut Vec<Self>) -> Result<(), BenchError> {
        use fred::types::config::{Config, ServerConfig};
        let redis = redis::Client::open(format!("redis://{server}")).map_err(failed)?;
        let redis = redis.get_multiplexed_async_connection().await.map_err(failed)?;
        let centralized = ServerConfig::new_centralized(server.ip().to_string(), server.port());
        let config = Config { server: centralized, ..Config::default() };
        let fred = fred::types::Builder::from_config(config).build().map_err(failed)?;
        fred.init().await.map_err(failed)?;
        all.extend([Self::Redis(redis), Self::Fred(fred)]);
        Ok(())
    }

    pub async fn connect_per_thread(server: SocketAddr, threads: usize) -> Result<Self, BenchError> {
        let options = Options::new(server.ip().to_string(), server.port()).connections(threads);
        Client::connect_with(options).await.map(Self::LarderPerThread).map_err(failed)
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Larder(_) => "larder-client",
            Self::LarderPerThread(_) => "larder-client (connection per thread)",
            #[cfg(feature = "other-clients")]
            Self::Redis(_) => "redis",
            #[cfg(feature = "other-clients")]
            Self::Fred(_) => "fred",
        }
    }

    pub async fn set(&mut self, key: &str, value: &str) -> Result<(), BenchError> {
        match self {
            Self::Larder(client) | Self::LarderPerThread(client) => {
                client.run(cmd("SET").key(key).arg(value)).await.map_err(failed)
            }
            #[cfg(feature = "other-clients")]
            Self::Redis(connection) => {
                redis::cmd("SET").arg(key).arg(value).query_async(connection).await.map_err(failed)
            }
            #[cfg(feature = "other-clients")]
            Self::Fred(client) => client.set(key, value, None, None, false).await.map_err(failed),
        }
    }

    /// Returns the length of the value.
    pub async fn get(&mut self, key: &str) -> Result<usize, BenchError> {
        let value: String = match self {
            Self::Larder(client) | Self::LarderPerThread(client) => {
                client.run(cmd("GET").key(key)).await.map_err(failed)?
            }
            #[cfg(feature = "other-clients")]
            Self::Redis(connection) => redis::cmd("GET").arg(key).query_async(connection).await.map_err(failed)?,
            #[cfg(feature = "other-clients")]
            Self::Fred(client) => client.get(key).await.map_err(failed)?,
        };
        Ok(value.len())
    }
}

fn failed(error: impl std::fmt::Display) -> BenchError {
    BenchError::Server(error.to_string())
}
