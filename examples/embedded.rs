//! A node inside this program, with a client that reaches it without a network: `cargo run --example embedded`.

use larder::{Node, NodeConfig};
use larder_client::commands::*;
use larder_client::{Client, Options};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // The names and values are those of a configuration file. Add ("port", "6379") to serve other programs, too.
    let node = Node::start(NodeConfig::embedded([("maxmemory", "64mb")])?)?;

    let connector = node.connector();
    let client = Client::connect_with(Options::new("embedded", 0).through(move |_| connector.connect())).await?;
    client.set::<()>("greeting", "hello").arg(("EX", 60)).await?;
    let greeting: Option<String> = client.get("greeting").await?;
    println!("{}", greeting.unwrap_or_default());

    node.stop();
    node.join()?;
    Ok(())
}
