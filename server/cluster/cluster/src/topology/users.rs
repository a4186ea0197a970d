//! The users of the cluster, and what each node's configuration says about them.
//!
//! The topology records the users in each node's configuration. A node compares its configuration with that record, so it
//! can tell an edit, which applies to the whole cluster, from an unchanged file that the cluster has moved on from.

use super::change::{ChangeError, ensure};
use super::user_edits::{Revocations, UserEdit};
use super::{Topology, USER_NAME_BYTES_MAX, USER_RULES_BYTES_MAX, USERS_MAX};
use crate::codec::{ByteReader, ByteWriter, DecodeError};
use crate::id::Id;
use std::collections::BTreeMap;

/// Users by name, each with its rules as text. The cluster does not interpret them.
pub type UserRules = BTreeMap<String, String>;

impl Topology {
    /// The users of the cluster. An empty text stands for a deleted one.
    pub fn users(&self) -> &UserRules {
        &self.users
    }

    /// The users in a node's configuration, if it has recorded them.
    pub fn configured_users(&self, node: Id) -> Option<&UserRules> {
        self.user_configurations.iter().find(|(_, nodes)| nodes.contains_key(&node)).map(|(users, _)| users)
    }

    /// The rules that a user gets by an edit of a node's configuration, in any order. Empty if a deleted user stays so.
    pub fn merge_user_edit(&self, node: Id, edit: UserEdit<'_>) -> String {
        let count_seen = self.user_configurations.values().find_map(|nodes| nodes.get(&node));
        self.revocations.merge(edit, count_seen.copied().unwrap_or(0))
    }

    /// Whether the configuration of any node has this user.
    pub fn is_user_configured(&self, name: &str) -> bool {
        self.user_configurations.keys().any(|users| users.contains_key(name))
    }

    pub(super) fn set_user(&mut self, name: &str, rules: &str) -> Result<(), ChangeError> {
        ensure(self.users.get(name).map(String::as_str) != Some(rules), || ChangeError::NoChange)?;
        self.set_users(&UserRules::from([(name.to_owned(), rules.to_owned())]))
    }

    pub(super) fn configure_users(
        &mut self,
        node: Id,
        configured: &UserRules,
        edits: &UserRules,
    ) -> Result<(), ChangeError> {
        ensure(self.nodes.contains_key(&node), || ChangeError::NoNode(node))?;
        // A repeated request must not undo a change that came after the first.
        ensure(self.configured_users(node) != Some(configured), || ChangeError::NoChange)?;
        self.set_users(edits)?;
        self.forget_configured_users(node);
        self.user_configurations.entry(configured.clone()).or_default().insert(node, self.revocations.count());
        Ok(())
    }

    pub(super) fn forget_configured_users(&mut self, node: Id) {
        self.user_configurations.retain(|_, nodes| {
            nodes.remove(&node);
            !nodes.is_empty()
        });
        if self.user_configurations.is_empty() {
            self.revocations = Revocations::default();
        }
    }

    fn set_users(&mut self, users: &UserRules) -> Result<(), ChangeError> {
        let fits =
            users.iter().all(|(name, rules)| name.len() <= USER_NAME_BYTES_MAX && rules.len() <= USER_RULES_BYTES_MAX);
        ensure(fits, || ChangeError::User("the rules of the user are too long"))?;
        let added = users.keys().filter(|name| !self.users.contains_key(*name)).count();
        let has_room = self.users.len() + added <= USERS_MAX;
        ensure(has_room, || ChangeError::User("the cluster already has the maximum of 1000 users"))?;
        for (name, rules) in users {
            let before = self.users.insert(name.clone(), rules.clone());
            if !self.user_configurations.is_empty() {
                self.revocations.note(name, &before.unwrap_or_default(), rules);
            }
        }
        Ok(())
    }
}

pub(crate) fn write_users(to: &mut ByteWriter, users: &UserRules) {
    to.list(users.iter(), |to, (name, rules)| {
        to.text(name).text(rules);
    });
}

pub(crate) fn read_users(from: &mut ByteReader<'_>) -> Result<UserRules, DecodeError> {
    // An edit may delete all users and add as many.
    let users =
        from.list(2 * USERS_MAX, |from| Ok((from.text(USER_NAME_BYTES_MAX)?, from.text(USER_RULES_BYTES_MAX)?)));
    Ok(users?.into_iter().collect())
}
