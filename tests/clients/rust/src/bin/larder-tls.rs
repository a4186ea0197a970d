//! `larder-tls LIBRARY MODE PORT`: redis-rs or fred with TLS, a certificate and a user, as tls.py describes it.

use fred::interfaces::{ClientLike, KeysInterface};
use fred::rustls::pki_types::pem::PemObject;
use fred::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use fred::rustls::{ClientConfig, RootCertStore};
use fred::types::config::{Config, TlsConnector};
use redis::{AsyncCommands, ClientTlsConfig, TlsCertificates};
use std::fs::read;
use std::time::Duration;

type Outcome = Result<(), Box<dyn std::error::Error>>;

const TIMEOUT: Duration = Duration::from_secs(20);

fn entries(library: &str) -> impl Iterator<Item = (String, String)> {
    (0..20usize).map(move |number| (format!("app:{library}:{number}"), "x".repeat(1 + number.pow(4))))
}

async fn redis_rs(mode: &str, server: &str) -> Outcome {
    let own = ClientTlsConfig { client_cert: read("own.crt")?, client_key: read("own.key")? };
    let files = TlsCertificates { client_tls: Some(own), root_cert: Some(read("ca.crt")?) };
    let url = format!("rediss://{server}");
    if mode == "cluster" {
        let builder = redis::cluster::ClusterClient::builder([url]).certs(files);
        let client = builder.connection_timeout(TIMEOUT).response_timeout(TIMEOUT).build()?;
        return use_redis_rs(mode, client.get_async_connection().await?).await;
    }
    let config =
        redis::AsyncConnectionConfig::new().set_connection_timeout(Some(TIMEOUT)).set_response_timeout(Some(TIMEOUT));
    let client = redis::Client::build_with_tls(url, files)?;
    use_redis_rs(mode, client.get_multiplexed_async_connection_with_config(&config).await?).await
}

async fn use_redis_rs(mode: &str, mut client: impl AsyncCommands) -> Outcome {
    for (key, value) in entries("redis-rs") {
        if mode != "replica" {
            () = client.set(&key, &value).await?;
        }
        assert_eq!(client.get::<_, String>(&key).await?, value);
    }
    assert_eq!(client.get::<_, ()>("other").await.unwrap_err().code(), Some("NOPERM"));
    Ok(())
}

async fn fred(mode: &str, server: &str) -> Outcome {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file("ca.crt")?)?;
    let (own, key) = (CertificateDer::from_pem_file("own.crt")?, PrivateKeyDer::from_pem_file("own.key")?);
    #[expect(deprecated, reason = "the features of fred choose the provider")]
    let tls = ClientConfig::builder().with_root_certificates(roots).with_client_auth_cert(vec![own], key)?;
    let scheme = if mode == "cluster" { "redis-cluster" } else { "redis" };
    let config =
        Config { tls: Some(TlsConnector::from(tls).into()), ..Config::from_url(&format!("{scheme}://{server}"))? };
    let client = fred::types::Builder::from_config(config).build()?;
    client.init().await?;
    for (key, value) in entries("fred") {
        if mode != "replica" {
            () = client.set(&key, &value, None, None, false).await?;
        }
        assert_eq!(client.get::<String, _>(&key).await?, value);
    }
    assert!(client.get::<(), _>("other").await.unwrap_err().details().starts_with("NOPERM"));
    Ok(())
}

#[tokio::main]
async fn main() -> Outcome {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [library, mode, port] = &args[..] else { return Err("usage: larder-tls LIBRARY MODE PORT".into()) };
    let server = format!("app:secret@127.0.0.1:{port}");
    match library.as_str() {
        "redis-rs" => redis_rs(mode, &server).await,
        "fred" => fred(mode, &server).await,
        _ => Err(format!("{library} is neither redis-rs nor fred").into()),
    }
}
