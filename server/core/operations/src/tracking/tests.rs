//! Client-side caching.

use larder_pipeline::testing::TestClient;

/// The messages sent to a connection since the last call, with line ends as spaces.
fn messages(client: &TestClient) -> String {
    let bytes = client.session.client.take_inbox().unwrap_or_default();
    String::from_utf8(bytes).unwrap().trim_end().replace("\r\n", " ")
}

fn reader() -> (TestClient, TestClient) {
    let mut client = TestClient::new();
    let other = client.connect();
    client.run("HELLO 3");
    (client, other)
}

const GONE: &str = ">2 $10 invalidate *1 $1 a";

#[test]
fn only_the_first_change_after_a_read_sends_a_message() {
    let (mut client, mut other) = reader();
    client.check("CLIENT TRACKING ON", "+OK");
    client.check("GET a", "_");
    other.run("SET b 1");
    assert_eq!(messages(&client), "");
    other.run("SET a 1");
    assert_eq!(messages(&client), GONE);
    other.run("SET a 2");
    assert_eq!(messages(&client), "");
    client.check("MGET b a", "*2 $1 1 $1 2");
    other.run("DEL a b");
    let seen = messages(&client);
    assert!(seen.contains("$1 a") && seen.contains("$1 b"), "{seen}");
    client.check("CLIENT TRACKING OFF", "+OK");
    client.run("GET a");
    other.run("SET a 3");
    assert_eq!(messages(&client), "");
}

#[test]
fn own_changes_send_a_message_unless_noloop_is_set() {
    let (mut client, mut other) = reader();
    client.check("CLIENT TRACKING ON", "+OK");
    client.run("GET a");
    client.check("SET a 1", &format!("+OK {GONE}"));
    client.check("CLIENT TRACKING ON NOLOOP", "+OK");
    client.run("GET a");
    client.check("SET a 1", "+OK");
    client.run("GET a");
    other.run("SET a 2");
    assert_eq!(messages(&client), GONE);
}

#[test]
fn expiry_eviction_and_flushes_send_messages() {
    let (mut client, mut other) = reader();
    client.check("CLIENT TRACKING ON", "+OK");
    loop {
        other.run("SET a 1 PX 20");
        messages(&client);
        // If the key has already expired, no message would follow.
        if client.run("GET a") == "$1\r\n1\r\n" {
            break;
        }
    }
    while other.run("EXISTS a") != ":0\r\n" {}
    assert_eq!(messages(&client), GONE);
    other.run("SET a 1");
    client.run("GET a");
    other.run("FLUSHALL");
    assert_eq!(messages(&client), ">2 $10 invalidate _");
    assert_eq!(client.node.key_watchers.tracked_keys(), 0);
    other.run("SET a 1");
    client.run("GET a");
    other.run("CONFIG SET maxmemory 1 maxmemory-policy allkeys-random");
    other.run("SET x 1");
    assert_eq!(messages(&client), GONE);
}

#[test]
fn optin_and_optout_apply_to_the_next_command() {
    let (mut client, mut other) = reader();
    client.check("CLIENT TRACKING ON OPTIN", "+OK");
    client.run("GET a");
    client.check("CLIENT CACHING YES", "+OK");
    client.run("GET b");
    client.run("GET c");
    other.run("MSET a 1 b 1 c 1");
    assert_eq!(messages(&client), ">2 $10 invalidate *1 $1 b");
    client.check("CLIENT CACHING NO", "-ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.");
    client.check("CLIENT TRACKING OFF", "+OK");
    client.check("CLIENT TRACKING ON OPTOUT", "+OK");
    client.check("CLIENT CACHING NO", "+OK");
    client.run("GET a");
    client.run("GET b");
    other.run("MSET a 1 b 1 c 1");
    assert_eq!(messages(&client), ">2 $10 invalidate *1 $1 b");
}

#[test]
fn caching_applies_to_a_whole_transaction() {
    let (mut client, mut other) = reader();
    client.check("CLIENT TRACKING ON OPTIN", "+OK");
    for line in ["CLIENT CACHING YES", "MULTI", "GET a", "GET b", "EXEC", "GET c"] {
        client.run(line);
    }
    other.run("SET a 1");
    assert_eq!(messages(&client), GONE);
    other.run("SET b 1");
    assert_eq!(messages(&client), ">2 $10 invalidate *1 $1 b");
    other.run("SET c 1");
    assert_eq!(messages(&client), "");
}

#[test]
fn broadcasting_covers_all_keys_with_a_prefix() {
    let (mut client, mut other) = reader();
    client.check("CLIENT TRACKING ON BCAST PREFIX a: PREFIX b:", "+OK");
    other.run("MSET a:1 x b:1 x c:1 x");
    let seen = messages(&client);
    assert!(seen.contains("a:1") && seen.contains("b:1") && !seen.contains("c:1"), "{seen}");
    other.run("SET a:1 y");
    assert_eq!(messages(&client), ">2 $10 invalidate *1 $3 a:1");
    client.check("CLIENT TRACKINGINFO", "%3 $5 flags ~2 $2 on $5 bcast $8 redirect :0 $8 prefixes *2 $2 a: $2 b:");
    client.check("CLIENT TRACKING OFF", "+OK");
    other.run("SET a:1 z");
    assert_eq!(messages(&client), "");
    client.check("CLIENT TRACKING ON BCAST", "+OK");
    other.run("SET any 1");
    assert_eq!(messages(&client), ">2 $10 invalidate *1 $3 any");
}

#[test]
fn messages_can_be_redirected() {
    let mut client = TestClient::new();
    let (mut target, mut other) = (client.connect(), client.connect());
    let id = target.session.client.id;
    target.run("SUBSCRIBE __redis__:invalidate");
    client.check(&format!("CLIENT TRACKING ON REDIRECT {id}"), "+OK");
    client.check("CLIENT GETREDIR", &format!(":{id}"));
    client.run("GET a");
    other.run("SET a 1");
    assert_eq!(messages(&target), "*3 $7 message $20 __redis__:invalidate *1 $1 a");
    client.run("HELLO 3");
    client.run("GET a");
    target.node.clients.remove(id);
    other.run("SET a 2");
    assert_eq!(messages(&client), format!(">2 $21 tracking-redir-broken :{id}"));
    assert!(client.run("CLIENT TRACKINGINFO").contains("broken_redirect"));
    client.check("CLIENT TRACKING ON REDIRECT 0", "-ERR The client ID you want redirect to does not exist");
}

#[test]
fn the_number_of_tracked_keys_is_limited() {
    let (mut client, mut other) = reader();
    other.check("CONFIG SET tracking-table-max-keys 3", "+OK");
    client.check("CLIENT TRACKING ON", "+OK");
    for n in 0..9 {
        // They share a hash tag and so a stripe.
        client.run(&format!("GET {{t}}{n}"));
    }
    assert_eq!(client.node.key_watchers.tracked_keys(), 3);
    assert!(other.run("INFO stats").contains("tracking_total_keys:3\r\ntracking_total_items:3\r\n"));
}

#[test]
fn conflicting_options_are_refused() {
    let (mut client, _) = reader();
    let switched = "before disabling tracking for this client, and then re-enabling it with a different mode.";
    for (line, error) in [
        ("CLIENT TRACKING x", "syntax error"),
        ("CLIENT TRACKING ON foo", "syntax error"),
        ("CLIENT TRACKING ON PREFIX a", "PREFIX option requires BCAST mode to be enabled"),
        ("CLIENT TRACKING ON OPTIN OPTOUT", "You can't specify both OPTIN mode and OPTOUT mode"),
        ("CLIENT TRACKING ON BCAST OPTIN", "OPTIN and OPTOUT are not compatible with BCAST"),
        (
            "CLIENT TRACKING ON BCAST PREFIX ab PREFIX a",
            "Prefix 'ab' overlaps with another provided prefix 'a'. Prefixes for a single client must not overlap.",
        ),
        (
            "CLIENT CACHING YES",
            "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    client.check("CLIENT GETREDIR", ":-1");
    client.check("CLIENT TRACKINGINFO", "%3 $5 flags ~1 $3 off $8 redirect :-1 $8 prefixes *0");
    client.check("CLIENT TRACKING ON OPTIN", "+OK");
    client.check("CLIENT TRACKING ON BCAST", &format!("-ERR You can't switch BCAST mode on/off {switched}"));
    client.check("CLIENT TRACKING ON OPTOUT", &format!("-ERR You can't switch OPTIN/OPTOUT mode {switched}"));
    client.check("CLIENT CACHING x", "-ERR syntax error");
    client.check("RESET", "+RESET");
    client.check("CLIENT GETREDIR", ":-1");
}

#[test]
fn broadcasts_name_only_keys_that_the_user_may_read() {
    for (rules, expected) in
        [("~app:* %W~log:*", "*1 $5 app:1"), ("~app:* (db=1 ~*)", "*1 $5 app:1"), ("resetkeys", "_")]
    {
        let (mut client, mut other) = reader();
        other.check(&format!("ACL SETUSER u on nopass +@all {rules}"), "+OK");
        client.check("AUTH u x", "+OK");
        client.check("CLIENT TRACKING ON BCAST", "+OK");
        other.check("MSET secret:1 x app:1 x log:1 x", "+OK");
        let seen = messages(&client);
        let mut each: Vec<&str> = seen.split(">2 $10 invalidate ").skip(1).map(str::trim).collect();
        each.dedup();
        assert_eq!(each, [expected]);
    }
}
