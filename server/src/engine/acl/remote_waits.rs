//! Commands that are blocked on another node. That node does not know their user, so this one watches the permissions.

use super::User;
use crate::engine::Engine;
use crate::engine::clients::Client;
use crate::engine::command_info::CommandInfo;
use crate::request::words::{OwnedWords, RequestWords};
use std::sync::Arc;

/// The call that a client waits for. The forwarded request owns it.
pub struct RemoteWait {
    info: &'static CommandInfo,
    words: OwnedWords,
    db: usize,
}

impl RemoteWait {
    /// Makes a call known to changes of the client's user, for as long as the result lives.
    pub fn begin(client: &Client, info: &'static CommandInfo, words: RequestWords<'_>, db: usize) -> Arc<RemoteWait> {
        let wait = Arc::new(RemoteWait { info, words: OwnedWords::of(words.iter()), db });
        *client.remote_wait.lock() = Arc::downgrade(&wait);
        wait
    }
}

impl Engine {
    /// Closes the connections of a user that wait on another node with a call which the user no longer permits.
    pub(super) fn close_remote_waits_without_permission(&self, user: &User) {
        if !self.cluster.is_on() || user.is_unrestricted() {
            return;
        }
        for client in self.clients.all() {
            let Some(wait) = client.remote_wait.lock().upgrade() else { continue };
            if client.names().user == user.name && user.check(wait.info, wait.words.words(), wait.db).is_err() {
                client.kill();
            }
        }
    }
}
