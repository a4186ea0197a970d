//! Tests of the `CLIENT` commands.

use larder_engine::clients::{BufferSizes, Client, UnblockReason};
use larder_pipeline::dispatch::BatchEnd;
use larder_pipeline::testing::TestClient;
use larder_store::{Eviction, NewValue};

const PRINTABLE: &str = "cannot contain spaces, newlines or special characters.";

#[test]
fn names_are_set_and_removed() {
    let mut client = TestClient::new();
    client.check("CLIENT GETNAME", "$-1");
    client.check("CLIENT SETNAME worker-1", "+OK");
    client.check("CLIENT GETNAME", "$8 worker-1");
    for bad in ["'a b'", r#""a\nb""#, r#""\x7f""#, r#""\xc3\xa9""#] {
        client.check(&format!("CLIENT SETNAME {bad}"), &format!("-ERR Client names {PRINTABLE}"));
    }
    client.check("CLIENT GETNAME", "$8 worker-1");
    client.check("CLIENT SETNAME ''", "+OK");
    client.check("CLIENT GETNAME", "$-1");
    client.check("CLIENT GETNAME x", "-ERR wrong number of arguments for 'client|getname' command");
}

#[test]
fn the_client_library_is_recorded() {
    let mut client = TestClient::new();
    client.check("CLIENT SETINFO LIB-NAME redis-py", "+OK");
    client.check("CLIENT SETINFO lib-ver 5.0.1", "+OK");
    client.check("CLIENT SETINFO lib-foo x", "-ERR Unrecognized option 'lib-foo'");
    client.check("CLIENT SETINFO lib-VER 'a b'", &format!("-ERR lib-VER {PRINTABLE}"));
    assert!(client.run("CLIENT INFO").contains(" lib-name=redis-py lib-ver=5.0.1 io-thread=0 "));
    client.check("CLIENT SETINFO lib-name ''", "+OK");
    assert!(client.run("CLIENT INFO").contains(" lib-name= lib-ver=5.0.1 "));
}

#[test]
fn a_line_has_all_fields_in_order() {
    let mut client = TestClient::new().stopped();
    client.session.client.set_buffer_sizes(BufferSizes {
        input: 10,
        input_capacity: 64,
        output: 5,
        output_capacity: 32,
    });
    client.run("CLIENT SETNAME me");
    let line = client.run("CLIENT INFO");
    let expected = "id=1 addr=127.0.0.1:50001 laddr=127.0.0.1:6379 fd=-1 name=me age=0 idle=0 flags=N db=0 sub=0 \
                    psub=0 ssub=0 multi=-1 watch=0 qbuf=10 qbuf-free=54 argv-mem=0 multi-mem=0 rbs=32 rbp=32 obl=5 \
                    oll=0 omem=0 tot-mem=";
    let body = line.split_once("\r\n").unwrap().1;
    assert!(body.starts_with(expected), "{body}");
    assert!(
        body.ends_with(
            " events=rw cmd=client|info user=default redir=-1 resp=2 lib-name= lib-ver= io-thread=0 tot-net-in=0 \
             tot-net-out=0 tot-cmds=1\n\r\n"
        ),
        "{body}"
    );
    client.run("HELLO 3");
    assert!(client.run("CLIENT INFO").contains("txt:id=1 "));
}

#[test]
fn connections_are_listed_by_kind_and_by_id() {
    let mut client = TestClient::new();
    let _other = client.connect();
    let ids = |listed: String| -> Vec<String> {
        listed.lines().filter_map(|line| line.strip_prefix("id=")).map(|line| line[..1].to_owned()).collect()
    };
    assert_eq!(ids(client.run("CLIENT LIST")), ["1", "2"]);
    assert_eq!(ids(client.run("CLIENT LIST TYPE normal")), ["1", "2"]);
    assert!(ids(client.run("CLIENT LIST TYPE Replica")).is_empty());
    assert_eq!(ids(client.run("CLIENT LIST ID 2 99 1")), ["2", "1"]);
    client.check("CLIENT LIST ID", "-ERR syntax error");
    client.check("CLIENT LIST ID 1 x", "-ERR Invalid client ID");
    client.check("CLIENT LIST TYPE foo", "-ERR Unknown client type 'foo'");
    client.check("CLIENT LIST foo", "-ERR syntax error");
    client.check("CLIENT LIST TYPE normal x", "-ERR syntax error");
}

#[test]
fn flags_are_shown_as_letters() {
    let mut client = TestClient::new();
    client.check("CLIENT NO-EVICT ON", "+OK");
    client.check("CLIENT NO-TOUCH on", "+OK");
    assert!(client.run("CLIENT INFO").contains(" flags=eT "));
    client.check("CLIENT NO-EVICT off", "+OK");
    client.check("CLIENT NO-TOUCH OFF", "+OK");
    assert!(client.run("CLIENT INFO").contains(" flags=N "));
    client.check("CLIENT NO-EVICT x", "-ERR syntax error");
    client.check("CLIENT NO-TOUCH", "-ERR wrong number of arguments for 'client|no-touch' command");
}

#[test]
fn another_connection_is_killed_by_its_address() {
    let mut client = TestClient::new();
    let other = client.connect();
    let address = &other.session.client.address;
    client.check("CLIENT KILL 1:1", "-ERR No such client");
    client.check(&format!("CLIENT KILL {address}"), "+OK");
    assert!(other.session.client.is_killed());
    client.check(&format!("CLIENT KILL {address}"), "-ERR No such client");
    assert_eq!(client.ended, BatchEnd::Done);
}

#[test]
fn all_filters_have_to_match() {
    let mut client = TestClient::new();
    let others = [client.connect(), client.connect()];
    let [second, third] = &others;
    client.check("CLIENT KILL ID 2 TYPE pubsub", ":0");
    client.check("CLIENT KILL ID 2 USER default LADDR 127.0.0.1:6379", ":1");
    assert!(second.session.client.is_killed() && !third.session.client.is_killed());
    client.check("CLIENT KILL TYPE normal", ":1");
    assert!(third.session.client.is_killed());
    client.check("CLIENT KILL ID 1", ":0");
    assert_eq!(client.ended, BatchEnd::Done);
}

#[test]
fn a_client_that_kills_itself_gets_its_reply_first() {
    let mut client = TestClient::new();
    client.check("CLIENT KILL ID 1 SKIPME no", ":1");
    assert_eq!(client.ended, BatchEnd::Close);
    let mut client = TestClient::new();
    let address = client.session.client.address.clone();
    client.check(&format!("CLIENT KILL {address}"), "+OK");
    assert_eq!(client.ended, BatchEnd::Close);
}

#[test]
fn invalid_filters_are_rejected() {
    let mut client = TestClient::new();
    for (line, expected) in [
        ("CLIENT KILL", "-ERR wrong number of arguments for 'client|kill' command"),
        ("CLIENT KILL ID 0", "-ERR client-id should be greater than 0"),
        ("CLIENT KILL ID x", "-ERR client-id should be greater than 0"),
        ("CLIENT KILL USER foo", "-ERR No such user 'foo'"),
        ("CLIENT KILL TYPE x", "-ERR Unknown client type 'x'"),
        ("CLIENT KILL SKIPME maybe", "-ERR syntax error"),
        ("CLIENT KILL MAXAGE x", "-ERR maxage is not an integer or out of range"),
        ("CLIENT KILL MAXAGE 0", "-ERR maxage should be greater than 0"),
        ("CLIENT KILL ID 7 ADDR", "-ERR syntax error"),
    ] {
        client.check(line, expected);
    }
}

#[test]
fn a_pause_delays_commands_until_it_ends() {
    let mut client = TestClient::new();
    for (line, expected) in [
        ("CLIENT PAUSE x", "-ERR timeout is not an integer or out of range"),
        ("CLIENT PAUSE -1", "-ERR timeout is negative"),
        ("CLIENT PAUSE 1 x", "-ERR CLIENT PAUSE mode must be WRITE or ALL"),
        ("CLIENT PAUSE 9223372036854775807", "-ERR timeout is out of range"),
        ("CLIENT pause 1 all x", "-ERR unknown subcommand or wrong number of arguments for 'pause'. Try CLIENT HELP."),
    ] {
        client.check(line, expected);
    }
    client.check("CLIENT PAUSE 100000 WRITE", "+OK");
    client.check("GET k", "$-1");
    client.check("SET k v", "");
    assert!(matches!(client.ended, BatchEnd::Wait { .. }));
    client.check("CLIENT PAUSE 100000", "+OK");
    client.check("GET k", "");
    client.check("CLIENT PAUSE 1", "");
    client.check("CLIENT UNPAUSE", "+OK");
    client.check("SET k v", "+OK");
}

#[test]
fn replies_are_turned_off_and_skipped() {
    let mut client = TestClient::new();
    client.check("CLIENT REPLY x", "-ERR syntax error");
    client.check("CLIENT REPLY SKIP", "");
    client.check("PING", "");
    client.check("PING", "+PONG");
    client.check("CLIENT REPLY OFF", "");
    client.check("PING", "");
    client.check("CLIENT REPLY SKIP", "");
    client.check("PING", "");
    client.check("PING", "");
    client.check("CLIENT REPLY ON", "+OK");
    client.check("PING", "+PONG");
}

#[test]
fn a_blocked_client_can_be_unblocked() {
    let mut client = TestClient::new();
    let other = client.connect();
    let waiting: &Client = &other.session.client;
    client.check("CLIENT UNBLOCK 2", ":0");
    waiting.block(false);
    assert!(client.run("CLIENT LIST ID 2").contains(" flags=b "));
    client.check("CLIENT UNBLOCK 2", ":1");
    client.check("CLIENT UNBLOCK 2", ":0");
    assert!(waiting.is_unblocked());
    assert_eq!(waiting.take_unblocked(), Some(UnblockReason::TimedOut));
    waiting.block(false);
    client.check("CLIENT UNBLOCK 2 error", ":1");
    assert_eq!(waiting.take_unblocked(), Some(UnblockReason::Refused));
    assert_eq!(waiting.take_unblocked(), None);
    client.check("CLIENT UNBLOCK x", "-ERR value is not an integer or out of range");
    client.check("CLIENT UNBLOCK x y", "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
}

#[test]
fn subcommands_of_later_versions_are_unknown() {
    let mut client = TestClient::new();
    client.check("CLIENT import-source on", "-ERR unknown subcommand 'import-source'. Try CLIENT HELP.");
    client.check("CLIENT", "-ERR wrong number of arguments for 'client' command");
}

#[test]
fn maintenance_notifications_require_resp3() {
    let mut client = TestClient::new();
    client.check("CLIENT MAINT_NOTIFICATIONS ON", "-ERR CLIENT MAINT_NOTIFICATIONS needs RESP3: send HELLO 3 first");
    client.check("CLIENT MAINT_NOTIFICATIONS OFF", "+OK");
    client.run("HELLO 3");
    client.check("CLIENT MAINT_NOTIFICATIONS ON", "+OK");
    client.check("CLIENT MAINT_NOTIFICATIONS on moving-endpoint-type external-ip", "+OK");
    let types = "internal-ip, internal-fqdn, external-ip, external-fqdn, none";
    client.check(
        "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type here",
        &format!("-ERR moving-endpoint-type must be one of {types}"),
    );
    client.check("CLIENT MAINT_NOTIFICATIONS maybe", "-ERR syntax error");
    client.check("CLIENT MAINT_NOTIFICATIONS ON more", "-ERR syntax error");
}

#[test]
fn help_lists_every_subcommand() {
    let help = TestClient::new().run("CLIENT HELP");
    assert!(help.contains("+CLIENT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:\r\n"), "{help}");
    assert!(help.contains("+PAUSE timeout [WRITE | ALL]\r\n+    "), "{help}");
    assert!(help.contains("+HELP\r\n"), "{help}");
}

#[test]
fn a_connection_without_changes_has_default_fields() {
    const DAY_MS: u64 = 86_400_000;
    let mut client = TestClient::new();
    let node = client.node.clone();
    let now_ms = node.clock.now_ms();
    let key = node.store.key(b"k");
    let lock = |ms: u64| node.store.lock_one(key.place.stripe(), 0, node.store.context(ms));
    node.store.set_eviction(Eviction::AllkeysLru, now_ms);
    lock(now_ms - DAY_MS).set(key, NewValue::Set(b"v"), None);
    let is_idle = || lock(now_ms).peek(key).unwrap().idle_ms(node.store.context(now_ms)) > DAY_MS / 2;
    client.run("CLIENT NO-TOUCH ON");
    client.check("GET k", "$1 v");
    assert!(is_idle());
    client.run("CLIENT NO-TOUCH OFF");
    client.check("GET k", "$1 v");
    assert!(!is_idle());
}

#[test]
fn the_last_command_is_shown_even_if_it_was_rejected() {
    let mut client = TestClient::new();
    let mut other = client.connect();
    let id = other.session.client.id;
    for (line, shown) in [("PING", "ping"), ("GET", "get"), ("NOPE", "NULL"), ("CLIENT GETNAME", "client|getname")] {
        other.run(line);
        let listed = client.run(&format!("CLIENT LIST ID {id}"));
        assert!(listed.contains(&format!(" cmd={shown} ")), "{line}: {listed}");
    }
}

#[test]
fn a_replica_redirects_clients_that_declare_it() {
    let mut client = TestClient::replica().connect();
    client.check("GET k", "$-1");
    client.check("SET k v", "-READONLY You can't write against a read only replica.");
    client.check("CLIENT CAPA redirect", "+OK");
    assert!(client.run("CLIENT INFO").contains(" capa=r\n"));
    client.check("PING", "+PONG");
    client.check("GET k", "-REDIRECT h:1");
    client.check("READONLY", "+OK");
    client.check("GET k", "$-1");
    client.check("SET k v", "-REDIRECT h:1");
}

#[test]
fn a_denied_request_for_maintenance_notifications_is_not_logged() {
    let mut admin = TestClient::new();
    admin.check("ACL SETUSER app on nopass +get", "+OK");
    let mut client = admin.connect();
    client.check("AUTH app x", "+OK");
    assert!(client.run("CLIENT MAINT_NOTIFICATIONS on").starts_with("-NOPERM "));
    admin.check("ACL LOG", "*0");
}
