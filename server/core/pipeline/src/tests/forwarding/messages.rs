//! Which nodes get a published message.

use super::*;

#[test]
fn a_message_goes_to_every_other_node() {
    let mut client = client();
    client.check("PUBLISH c m", ":0");
    let sent = outgoing(&mut client);
    assert_eq!(shown(&sent), [2, 3, 4, 5].map(|node| (node, "CLUSTER DELIVER c m".to_owned())));
    assert!(sent.iter().all(|one| one.reply_handle.is_none()));
}

#[test]
fn a_message_from_another_node_goes_no_further() {
    let mut client = client();
    client.check("CLUSTER DELIVER c m", "-ERR CLUSTER DELIVER requires CLUSTER FORWARD on the same connection");
    client.session.kind = SessionKind::Forwarder(ForwardedClients::default());
    client.check("PUBLISH c m", ":0");
    client.check("CLUSTER DELIVER c m", "+OK");
    assert!(outgoing(&mut client).is_empty());
}
