//! What happens if a handler panics.

use super::Call;
use crate::testing::TestClient;
use larder_commands::table;
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use larder_request::words::{RequestWords, Span};

#[test]
fn a_panic_gives_an_error_and_unlocks_the_stripe() {
    let mut client = TestClient::new();
    client.check("SET k v", "+OK");
    let (engine, info) = (client.node.clone(), table::find(b"GET").expect("GET exists"));
    let spans = [Span { start: 0, len: 3 }, Span { start: 5, len: 1 }];
    let words = RequestWords { buffer: b"GET\r\nk\r\n", spans: &spans };
    let call = Call { engine: &engine, words, places: &[engine.store.place(b"k")], context: engine.store.context(0) };
    let outcome =
        call.lock_and_run_if(info, &mut client.session, &mut Reply::default(), |_| panic!("raised by the test"));
    assert!(matches!(outcome, Err(ErrorReply::Internal)));
    assert_eq!(ErrorReply::Internal.to_string(), "ERR internal error");
    // If the lock were still held, this would hang.
    client.check("SET k w", "+OK");
    client.check("GET k", "$1 w");
}
