//! Follows the manual of d857451 for `larder` and `larder-client`, on an embedded node.
use larder::{Node, NodeConfig};
use larder_client::commands::*;
use larder_client::{Cache, Client, Json, Options, Script, cmd};
use std::collections::HashMap;
use std::time::Duration;

#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct User {
    name: String,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::start(NodeConfig::embedded([("maxmemory", "64mb")])?)?;
    let connector = node.connector();
    let wait_max = Duration::from_secs(60);
    let options = Options::new("embedded", 0).timeout(wait_max).connect_timeout(wait_max);
    let client = Client::connect_with(options.through(move |_| connector.connect())).await?;

    client.run::<()>(cmd("SET").key("greeting").arg("hello").arg(("EX", 60))).await?;
    let greeting: Option<String> = client.run(cmd("GET").key("greeting")).await?;
    assert_eq!(greeting.as_deref(), Some("hello"));

    client.set::<()>("typed", "value").arg(("EX", 60)).await?;
    client.run::<i64>(cmd("ZADD").key("scores").arg(1).arg("ann").arg(2).arg("bob")).await?;
    let best: Vec<(String, f64)> = client.zrange("scores", 0, 9).arg(("REV", "WITHSCORES")).await?;
    assert_eq!(best[0], ("bob".to_owned(), 2.0));

    let both: (i64, String) =
        client.pipeline().then(cmd("INCR").key("n")).then(cmd("GET").key("greeting")).run().await?;
    assert_eq!(both, (1, "hello".to_owned()));
    let sums: (i64, i64) = client.transaction().then(cmd("INCR").key("n")).then(cmd("INCR").key("n")).run().await?;
    assert_eq!(sums, (2, 3));

    let script = Script::new("return redis.call('incrby', KEYS[1], ARGV[1])");
    let sum: i64 = script.run(&client, ["n"], [4]).await?;
    assert_eq!(sum, 7);

    client.run::<()>(cmd("HSET").key("h").arg("a").arg(1).arg("b").arg(2)).await?;
    let fields: HashMap<String, i64> = client.run(cmd("HGETALL").key("h")).await?;
    assert_eq!(fields["b"], 2);

    let users: Cache<Json<User>> = client.cache("user:").ttl(Duration::from_secs(300)).near(1 << 20).build().await?;
    for _ in 0..2 {
        let user = users
            .get_or_load(42, || async { Ok::<_, std::io::Error>(Some(Json(User { name: "ann".into() }))) })
            .await?;
        assert!(matches!(user, Some(Json(User { name })) if name == "ann"));
    }
    users.remove(42).await?;

    node.stop();
    node.join()?;
    println!("rust: ok");
    Ok(())
}
