//! Reads that wait for a lease on another node.

use super::*;
use larder_rules::RulePolicy;

/// Runs three reads of `foo`, of which the first gets the lease and the others have to wait.
fn three_callers() -> TestClient {
    let mut client = client();
    let sent = ["GET foo"; 3].map(|line| check_forwarded(&mut client, line, &[(3, line)]).remove(0));
    grant(&sent[0]);
    sent[1..].iter().for_each(|one| refuse(one, "-LEASED 500"));
    assert_eq!(done(&mut client, 1000).as_deref(), Some("$-1"));
    client
}

#[test]
fn callers_of_one_connection_wait_for_a_value_on_another_node() {
    let mut client = three_callers();
    // One of them asks for all.
    let asked = outgoing(&mut client);
    assert_eq!(shown(&asked), [(3, "GET foo".to_owned())]);
    refuse(&asked[0], "-LEASED 490");
    assert_eq!(done(&mut client, 1010), None);
    assert!(outgoing(&mut client).is_empty(), "it asks again after a while");
    // Their fill is sent at once, and they follow it.
    let sent = check_forwarded(&mut client, "SET foo v", &[(3, "SET foo v"), (3, "GET foo"), (3, "GET foo")]);
    sent.iter().zip(["+OK", "$1 v", "$1 v"]).for_each(|(one, reply)| answer(one, reply));
    assert_eq!(done(&mut client, 1013).as_deref(), Some("$1 v"));
    assert_eq!([done(&mut client, 1014), done(&mut client, 1014)], [Some("$1 v".to_owned()), Some("+OK".to_owned())]);
}

#[test]
fn an_unrelated_command_ends_the_wait_for_a_value_on_another_node() {
    for line in ["GET h", "GET b", "SET h v", "STRLEN foo", "NOPE", "PING"] {
        let mut client = three_callers();
        let asked = outgoing(&mut client);
        client.run(line);
        refuse(&asked[0], "-LEASED 490");
        assert_eq!(
            [done(&mut client, 1010), done(&mut client, 1010)],
            [(); 2].map(|()| Some("$-1".to_owned())),
            "{line}"
        );
    }
}

#[test]
fn a_pipeline_that_has_to_load_one_key_does_not_wait_for_one_on_another_node() {
    let mut client = client();
    let sent = client.call_all(&["GET foo", "GET h"]);
    assert!(sent.is_empty());
    let sent = outgoing(&mut client);
    grant(&sent[0]);
    refuse(&sent[1], "-LEASED 500");
    assert_eq!([done(&mut client, 0), done(&mut client, 0)], [(); 2].map(|()| Some("$-1".to_owned())));
}

fn client_with_rule(fields: &str) -> TestClient {
    let client = client();
    let policy = |_: Option<&RulePolicy>| RulePolicy::parse(fields.split(' ')).map(Some);
    assert_eq!(client.node.rules.update(b"foo", policy), Ok(true));
    client
}

#[test]
fn a_write_that_is_no_fill_ends_the_wait_and_the_other_node_learns_of_the_nil() {
    for rule in ["lease on", "lease on lease-blocking on"] {
        for write in ["INCR foo", "SET foo mine", "SET h v"] {
            let mut client = client_with_rule(rule);
            client.call_all(&["GET foo", write]);
            refuse(&outgoing(&mut client)[0], "-LEASED 500");
            assert_eq!(done(&mut client, 0).as_deref(), Some("$-1"), "{rule}: {write}");
            assert_eq!(shown(&outgoing(&mut client)), [(3, "CLUSTER MISSED foo".to_owned())]);
        }
    }
}

#[test]
fn a_write_stays_behind_a_read_of_several_keys_and_ends_its_wait() {
    let mut client = client_with_rule("lease on lease-mget on");
    client.call_all(&["MGET foo h", "INCR foo"]);
    let sent = outgoing(&mut client);
    assert_eq!(shown(&sent), [(3, "MGET foo h".to_owned())]);
    refuse(&sent[0], "-TRYAGAIN The keys are being loaded for 500");
    assert_eq!(done(&mut client, 0), None);
    let sent = outgoing(&mut client);
    assert_eq!(shown(&sent), [(3, "MULTI MGET foo h EXEC".to_owned())]);
    answer(&sent[0], "*1 *2 $-1 $1 v");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*2 $-1 $1 v"));
}

#[test]
fn a_second_nil_is_reported_on_the_connection_of_its_read() {
    let mut client = client();
    client.check("CLIENT NO-TOUCH ON", "+OK");
    let first = check_forwarded(&mut client, "GET foo", &[(3, "GET foo")]).remove(0);
    grant(&first);
    assert_eq!(done(&mut client, 0).as_deref(), Some("$-1"));
    refuse(&check_forwarded(&mut client, "GET foo", &[(3, "GET foo")])[0], "-LEASED 500");
    assert_eq!(done(&mut client, 0).as_deref(), Some("$-1"));
    let reports = outgoing(&mut client);
    assert_eq!(shown(&reports), [(3, "CLUSTER MISSED foo AGAIN".to_owned())]);
    assert!(first.options.is_quiet);
    assert_eq!(reports[0].options, first.options);
}

#[test]
fn a_loader_stays_on_its_worker_until_it_writes_or_for_a_second() {
    let stays = |client: &TestClient, now_ms| client.session.stays_on_worker(now_ms);
    let mut client = client();
    assert!(!stays(&client, 0));
    grant(&check_forwarded(&mut client, "GET foo", &[(3, "GET foo")])[0]);
    assert_eq!(done(&mut client, 0).as_deref(), Some("$-1"));
    assert!(stays(&client, 999));
    assert!(!stays(&client, 1000));
    check_forwarded(&mut client, "SET foo v", &[(3, "SET foo v")]);
    assert!(!stays(&client, 0));
}
