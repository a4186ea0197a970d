//! Rules that name commands and categories of other servers.

use super::user;
use larder_pipeline::testing::TestClient;

#[test]
fn rules_of_other_servers_are_kept_and_permit_nothing() {
    let rules = "+@search -@timeseries +@array +vadd -arset +ft.search -ft.config|set +ts.add +vsim|movies \
                 +cluster|migration +script|show -_ft.debug|ttl";
    let mut admin = TestClient::new();
    let mut client = user(&mut admin, &format!("~* {}", rules.to_ascii_uppercase()));
    let list = admin.run("ACL LIST");
    assert!(list.contains(&format!("-@all {rules}\r\n")), "{list}");
    for line in ["GET k", "CLUSTER INFO", "SCRIPT FLUSH"] {
        assert!(client.run(line).starts_with("-NOPERM"), "{line}");
    }
    user(&mut admin, "~* +@all -@search -vadd -cluster|migration").check("GET k", "$-1");
}

#[test]
fn misspelled_names_are_refused() {
    let mut admin = TestClient::new();
    for rule in ["-vad", "-ft.serch", "+ft.", "-@serch", "+@search|x", "-cluster|migraton", "+ft.config|x", "-vadd|x"] {
        let expected = format!("-ERR Error in ACL SETUSER modifier '{rule}': Unknown command or category name in ACL");
        admin.check(&format!("ACL SETUSER u {rule}"), &expected);
    }
}
