//! Tests of channels, patterns and messages.

use larder_pipeline::dispatch::BatchEnd;
use larder_pipeline::maintenance;
use larder_pipeline::testing::TestClient;
use larder_store::StoreOptions;

/// The messages that a connection received apart from replies, with line ends as spaces.
fn inbox(client: &TestClient) -> String {
    let bytes = client.session.client.take_inbox().unwrap_or_default();
    String::from_utf8_lossy(&bytes).trim_end().replace("\r\n", " ")
}

#[test]
fn subscriptions_are_confirmed_one_by_one() {
    let mut client = TestClient::new();
    client.check("SUBSCRIBE a b a", "*3 $9 subscribe $1 a :1 *3 $9 subscribe $1 b :2 *3 $9 subscribe $1 a :2");
    client.check("PSUBSCRIBE p* q*", "*3 $10 psubscribe $2 p* :3 *3 $10 psubscribe $2 q* :4");
    client.check("SSUBSCRIBE s", "*3 $10 ssubscribe $1 s :1");
    client.check("UNSUBSCRIBE a zz", "*3 $11 unsubscribe $1 a :3 *3 $11 unsubscribe $2 zz :3");
    client.check("UNSUBSCRIBE", "*3 $11 unsubscribe $1 b :2");
    client.check("UNSUBSCRIBE", "*3 $11 unsubscribe $-1 :2");
    client.check("PUNSUBSCRIBE q*", "*3 $12 punsubscribe $2 q* :1");
    client.check("PUNSUBSCRIBE", "*3 $12 punsubscribe $2 p* :0");
    client.check("GET k", "-ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context");
    client.check("SUNSUBSCRIBE", "*3 $12 sunsubscribe $1 s :0");
    client.check("SUNSUBSCRIBE", "*3 $12 sunsubscribe $-1 :0");
    client.check("UNSUBSCRIBE x", "*3 $11 unsubscribe $1 x :0");
    client.check("GET k", "$-1");
    client.run("HELLO 3");
    client.check("SUBSCRIBE a", ">3 $9 subscribe $1 a :1");
    client.check("PUNSUBSCRIBE", ">3 $12 punsubscribe _ :1");
    client.check("GET k", "_");
}

#[test]
fn messages_reach_channels_and_patterns() {
    let mut client = TestClient::new();
    let (mut old, mut new) = (client.connect(), client.connect());
    new.run("HELLO 3");
    client.check("PUBLISH a nobody", ":0");
    for other in [&mut old, &mut new] {
        other.run("SUBSCRIBE a \"\"");
    }
    new.run("PSUBSCRIBE a* [ab]");
    client.check("PUBLISH a hi", ":4");
    assert_eq!(inbox(&old), "*3 $7 message $1 a $2 hi");
    assert_eq!(
        inbox(&new),
        ">3 $7 message $1 a $2 hi >4 $8 pmessage $4 [ab] $1 a $2 hi >4 $8 pmessage $2 a* $1 a $2 hi"
    );
    client.check("PUBLISH \"\" \"\"", ":2");
    assert_eq!(inbox(&old), "*3 $7 message $0  $0");
    client.check("SPUBLISH a hi", ":0");
    old.run("SSUBSCRIBE a");
    client.check("SPUBLISH a shard", ":1");
    assert_eq!(inbox(&old), "*3 $8 smessage $1 a $5 shard");
    old.run("UNSUBSCRIBE");
    client.check("PUBLISH a again", ":3");
    assert_eq!(inbox(&old), "");
}

#[test]
fn a_resp2_subscriber_is_limited_to_a_few_commands() {
    let mut client = TestClient::new();
    client.run("SUBSCRIBE a");
    let refused = |name: &str| {
        format!(
            "-ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in \
             this context"
        )
    };
    for (line, name) in [
        ("GET k", "get"),
        ("CLIENT LIST", "client|list"),
        ("HELLO 3", "hello"),
        ("PUBSUB CHANNELS", "pubsub|channels"),
        ("PUBLISH a x", "publish"),
    ] {
        client.check(line, &refused(name));
    }
    client.check("GET", "-ERR wrong number of arguments for 'get' command");
    client.check("NOSUCH", "-ERR unknown command 'NOSUCH'");
    client.check("PING", "*2 $4 pong $0");
    client.check("PING hi", "*2 $4 pong $2 hi");
    client.check("PING a b", "-ERR wrong number of arguments for 'ping' command");
    client.check("RESET", "+RESET");
    client.check("PING", "+PONG");
    assert_eq!(client.node.pubsub.channels.len(), 0);
    client.run("SUBSCRIBE a");
    client.check("QUIT", "+OK");
    assert_eq!(client.ended, BatchEnd::Close);
    client = client.connect();
    client.run("HELLO 3");
    client.run("SUBSCRIBE a");
    client.check("PING", "+PONG");
    client.check("GET k", "_");
}

#[test]
fn a_message_to_the_own_connection_follows_the_reply() {
    let mut client = TestClient::new();
    client.run("HELLO 3");
    client.run("SUBSCRIBE a");
    client.check("PUBLISH a self", ":1 >3 $7 message $1 a $4 self");
    client.check("CLIENT REPLY OFF", "");
    client.check("PUBLISH a self", ">3 $7 message $1 a $4 self");
    client.check("GET k", "");
    client.check("SUBSCRIBE b", ">3 $9 subscribe $1 b :2");
    client.check("CLIENT REPLY ON", "+OK");
    client.check("CLIENT REPLY SKIP", "");
    client.check("UNSUBSCRIBE b", ">3 $11 unsubscribe $1 b :1");
    client.check("GET k", "_");
}

#[test]
fn earlier_messages_precede_the_reply() {
    let mut client = TestClient::new();
    let mut other = client.connect();
    client.run("HELLO 3");
    client.run("SUBSCRIBE a b");
    other.run("PUBLISH a one");
    client.check("UNSUBSCRIBE a", ">3 $7 message $1 a $3 one >3 $11 unsubscribe $1 a :1");
    other.run("PUBLISH b two");
    let greeting = client.run("HELLO 2");
    assert!(greeting.starts_with(">3\r\n$7\r\nmessage\r\n$1\r\nb\r\n$3\r\ntwo\r\n*14\r\n"), "{greeting}");
    other.run("PUBLISH b three");
    assert_eq!(inbox(&client), "*3 $7 message $1 b $5 three");
    other.run("PUBLISH b four");
    client.check("RESET", "*3 $7 message $1 b $4 four +RESET");
}

#[test]
fn pubsub_lists_channels_and_subscribers() {
    let mut client = TestClient::new();
    let mut others = [client.connect(), client.connect()];
    for other in &mut others {
        other.run("SUBSCRIBE news.a");
        other.run("PSUBSCRIBE p* q*");
    }
    others[1].run("SUBSCRIBE sport");
    others[1].run("SSUBSCRIBE s");
    client.check("PUBSUB CHANNELS news*", "*1 $6 news.a");
    client.check("PUBSUB CHANNELS nosuch", "*0");
    assert!(client.run("PUBSUB CHANNELS").starts_with("*2\r\n"));
    client.check("PUBSUB NUMSUB news.a sport c", "*6 $6 news.a :2 $5 sport :1 $1 c :0");
    client.check("PUBSUB NUMSUB", "*0");
    client.check("PUBSUB NUMPAT", ":2");
    client.check("PUBSUB SHARDCHANNELS", "*1 $1 s");
    client.check("PUBSUB SHARDNUMSUB s news.a", "*4 $1 s :1 $6 news.a :0");
    client.check("PUBSUB SHARDNUMSUB", "*0");
    for (line, error) in [
        ("PUBSUB", "wrong number of arguments for 'pubsub' command"),
        ("PUBSUB NOPE", "unknown subcommand 'NOPE'. Try PUBSUB HELP."),
        ("PUBSUB NUMPAT x", "wrong number of arguments for 'pubsub|numpat' command"),
        ("PUBSUB CHANNELS a b", "unknown subcommand or wrong number of arguments for 'CHANNELS'. Try PUBSUB HELP."),
        (
            "PUBSUB shardchannels a b",
            "unknown subcommand or wrong number of arguments for 'shardchannels'. Try PUBSUB HELP.",
        ),
        ("SUBSCRIBE", "wrong number of arguments for 'subscribe' command"),
        ("PUBLISH a", "wrong number of arguments for 'publish' command"),
        ("COMMAND GETKEYS SPUBLISH a m", "The command has no key arguments"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    assert!(client.run("PUBSUB HELP").contains("+CHANNELS [pattern]\r\n"));
}

#[test]
fn client_list_shows_subscribers() {
    let mut client = TestClient::new();
    let mut other = client.connect();
    other.run("SUBSCRIBE a b");
    other.run("PSUBSCRIBE p*");
    other.run("SSUBSCRIBE s t u");
    let listed = client.run("CLIENT LIST TYPE pubsub");
    assert!(listed.contains(" flags=P db=0 sub=2 psub=1 ssub=3 "), "{listed}");
    let info = client.run("INFO");
    for field in ["pubsub_channels:2", "pubsub_patterns:1", "pubsubshard_channels:3", "pubsub_clients:1"] {
        assert!(info.contains(&format!("\r\n{field}\r\n")), "{field}");
    }
    client.check("CLIENT KILL TYPE pubsub", ":1");
    assert!(other.session.client.is_killed());
    let node = client.node.clone();
    maintenance::disconnect(&node, other.session);
    assert_eq!((node.pubsub.channels.len(), node.pubsub.patterns.len(), node.pubsub.shard_channels.len()), (0, 0, 0));
    assert_eq!(node.pubsub.clients(), 0);
}

#[test]
fn a_subscriber_that_does_not_read_is_disconnected_at_its_limit() {
    let mut client = TestClient::with_settings(StoreOptions::default(), &[]);
    client.check("CONFIG SET client-output-buffer-limit \"pubsub 10000 0 0\"", "+OK");
    let mut other = client.connect();
    other.run("SUBSCRIBE a");
    let message = "x".repeat(1_000);
    let mut sent = 0;
    while !other.session.client.is_killed() {
        client.check(&format!("PUBLISH a {message}"), ":1");
        sent += 1;
    }
    assert!((9..=10).contains(&sent), "{sent}");
    client.check(&format!("PUBLISH a {message}"), ":1");
    let len = inbox(&other).len();
    assert!(len < 12_000, "no state is left for it: {len}");
}

#[test]
fn a_pause_of_writes_delays_messages() {
    let mut client = TestClient::new();
    client.check("CLIENT PAUSE 100000 WRITE", "+OK");
    client.check("PUBLISH a x", "");
    assert!(matches!(client.ended, BatchEnd::Wait { .. }));
    client.check("SUBSCRIBE a", "*3 $9 subscribe $1 a :1");
}
