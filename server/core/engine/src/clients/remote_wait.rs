//! Commands that are blocked on another node. That node does not know their user, so this one watches the permissions.

use super::Client;
use crate::command_info::CommandInfo;
use larder_request::words::{OwnedWords, RequestWords};
use std::sync::Arc;

/// The call that a client waits for. The forwarded request owns it.
pub struct RemoteWait {
    pub info: &'static CommandInfo,
    pub words: OwnedWords,
    pub db: usize,
}

impl RemoteWait {
    /// Makes a call known to changes of the client's user, for as long as the result lives.
    pub fn begin(client: &Client, info: &'static CommandInfo, words: RequestWords<'_>, db: usize) -> Arc<RemoteWait> {
        let wait = Arc::new(RemoteWait { info, words: OwnedWords::of(words.iter()), db });
        *client.remote_wait.lock() = Arc::downgrade(&wait);
        wait
    }
}
