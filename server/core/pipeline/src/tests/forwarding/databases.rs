//! Forwarded commands run in the database of their connection. `foo` and `h` are on node 3.

use super::*;
use larder_engine::peer_reply::RemoteLease;

fn databases(sent: &[OutgoingRequest]) -> Vec<Option<usize>> {
    sent.iter().map(|one| one.db).collect()
}

#[test]
fn a_request_names_the_database_of_its_connection() {
    let mut client = client_with(Routing::Forward);
    let sent = check_forwarded(&mut client, "SET foo 1", &[(3, "SET foo 1")]);
    assert_eq!(databases(&sent), [Some(0)]);
    // As after every command without keys, the order of commands on one key must be certain.
    client.check("SELECT 2", "");
    assert!(waits(&client));
    answer(&sent[0], "+OK");
    assert_eq!(done(&mut client, 0).as_deref(), Some("+OK"));
    client.check("SELECT 2", "+OK");
    for (line, expected) in [
        ("GET foo", &[(3, "GET foo")][..]),
        ("MGET b foo", &[(1, "MGET b"), (3, "MGET foo")]),
        ("DBSIZE", &[(1, "DBSIZE"), (3, "DBSIZE")]),
        ("FLUSHDB", &[(1, "FLUSHDB"), (3, "FLUSHDB")]),
        ("SCAN 0", &[(1, "SCAN 0")]),
        ("CACHE.CLEAR p:", &[(1, "CACHE.CLEAR p:"), (3, "CACHE.CLEAR p:")]),
        ("BLPOP foo 0", &[(3, "BLPOP foo 0")]),
    ] {
        let mut connection = client.connect();
        connection.check("SELECT 2", "+OK");
        let sent = check_forwarded(&mut connection, line, expected);
        assert!(sent.iter().all(|one| one.db == Some(2)), "{line}: {:?}", databases(&sent));
    }
}

#[test]
fn a_transaction_may_select_the_database_of_the_commands_after_it() {
    for (reply, selected) in [("*2 +OK +OK", 3), ("*-1", 0), ("-EXECABORT", 0)] {
        let mut client = client();
        client.check("MULTI", "+OK");
        for line in ["SELECT 3", "SELECT 99", "SET foo 1"] {
            client.check(line, "+QUEUED");
        }
        let sent = check_forwarded(&mut client, "EXEC", &[(3, "MULTI SELECT 3 SELECT -1 SET foo 1 EXEC")]);
        assert!(sent[0].db == Some(0) && sent[0].selects_db);
        client.check("GET h", "");
        assert!(waits(&client), "its database is not known yet");
        answer(&sent[0], reply);
        assert_eq!(done(&mut client, 0).as_deref(), Some(reply));
        let db = client.session.forwarding().take_selected_db();
        assert_eq!(db.unwrap_or(0), selected, "{reply}");
    }
}

#[test]
fn a_lease_belongs_to_a_database() {
    let mut client = client();
    client.check("SELECT 1", "+OK");
    let sent = check_forwarded(&mut client, "GET foo", &[(3, "GET foo")]);
    grant(&sent[0]);
    assert_eq!(done(&mut client, 0).as_deref(), Some("$-1"));
    let lease = RemoteLease { db: 1, key: b"foo"[..].into(), token: 7 };
    assert_eq!(client.session.forwarding().take_leases(), [lease]);
}
