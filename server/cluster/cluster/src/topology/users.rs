//! The users of the cluster, and what each node's configuration says about them.
//!
//! The topology records the users in each node's configuration. A node compares its configuration with that record, so it
//! can tell an edit, which applies to the whole cluster, from an unchanged file that the cluster has moved on from.

use super::change::{ChangeError, ensure};
use super::user_edits::{EditLog, KnownEdits, UserEdit, digest};
use super::{Topology, USER_NAME_BYTES_MAX, USER_RULES_BYTES_MAX, USERS_MAX};
use crate::codec::{ByteReader, ByteWriter, DecodeError};
use crate::id::Id;
use std::collections::{BTreeMap, BTreeSet};

/// Users by name, each with its rules as `ACL LIST` shows them.
pub type UserRules = BTreeMap<String, String>;

pub const DEFAULT_USER_NAME: &str = "default";

/// The entry of a configuration that has the hash of its `requirepass`, with a `#`. No user's name has a space.
pub const REQUIREPASS: &str = "default requirepass";

impl Topology {
    /// The users of the cluster. An empty text stands for a deleted one.
    pub fn users(&self) -> &UserRules {
        &self.users
    }

    /// A number that changes with [`Topology::users`].
    pub fn users_digest(&self) -> u64 {
        let mut encoded = ByteWriter::default();
        write_users(&mut encoded, &self.users);
        digest(&encoded.0)
    }

    /// The users in a node's configuration, if it has recorded them.
    pub fn configured_users(&self, node: Id) -> Option<&UserRules> {
        self.user_configurations.iter().find(|(_, nodes)| nodes.contains_key(&node)).map(|(users, _)| users)
    }

    /// The edits that others have brought since a node recorded its configuration. Without a record, all that are remembered.
    pub fn edits_known_since(&self, node: Option<Id>) -> KnownEdits {
        let position = self.user_configurations.values().find_map(|nodes| nodes.get(&node?));
        self.edit_log.since(position.copied().unwrap_or(0))
    }

    /// Whether the users of the cluster are as this entry of a configuration says.
    pub fn agrees_with(&self, name: &str, rules: &str) -> bool {
        if name == REQUIREPASS {
            self.users.get(DEFAULT_USER_NAME).is_some_and(|present| present.contains(rules))
        } else {
            self.users.get(name).is_some_and(|present| present == rules)
        }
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
        users_digest: u64,
    ) -> Result<(), ChangeError> {
        ensure(self.nodes.contains_key(&node), || ChangeError::NoNode(node))?;
        // A repeated request must not undo a change that came after the first.
        ensure(self.configured_users(node) != Some(configured), || ChangeError::NoChange)?;
        let is_current = users_digest == self.users_digest();
        ensure(is_current, || ChangeError::User("the users have changed meanwhile; try again"))?;
        self.set_users(edits)?;
        self.record_configured_users(node, configured);
        Ok(())
    }

    /// Records a node's configuration, whose edits the users already have. Outside the log, this is only for the first topology.
    pub fn record_configured_users(&mut self, node: Id, configured: &UserRules) {
        let known = self.edits_known_since(Some(node));
        let recorded = self.configured_users(node).cloned();
        let mut applied = configured.clone();
        if recorded.is_none() {
            // Of a node's first configuration, the cluster takes only what it lacks.
            applied.retain(|name, rules| self.agrees_with(name, rules));
        }
        // A node that has never had a user may yet get any old file.
        let has_read_users = recorded.is_some() || !configured.is_empty();
        let recorded = recorded.unwrap_or_default();
        for name in recorded.keys().chain(applied.keys()).collect::<BTreeSet<_>>() {
            self.edit_log.note(UserEdit::between(name, &recorded, &applied), &known);
        }
        let position = if has_read_users { self.edit_log.position() } else { 0 };
        self.remove_user_configuration(node);
        self.user_configurations.entry(configured.clone()).or_default().insert(node, position);
    }

    /// Forgets the configuration of a node that leaves the cluster.
    pub(super) fn forget_configured_users(&mut self, node: Id) {
        self.remove_user_configuration(node);
        if self.user_configurations.is_empty() {
            self.edit_log = EditLog::default();
        }
    }

    fn remove_user_configuration(&mut self, node: Id) {
        self.user_configurations.retain(|_, nodes| {
            nodes.remove(&node);
            !nodes.is_empty()
        });
    }

    fn set_users(&mut self, users: &UserRules) -> Result<(), ChangeError> {
        let fits =
            users.iter().all(|(name, rules)| name.len() <= USER_NAME_BYTES_MAX && rules.len() <= USER_RULES_BYTES_MAX);
        ensure(fits, || ChangeError::User("the rules of the user are too long"))?;
        let added = users.keys().filter(|name| !self.users.contains_key(*name)).count();
        let has_room = self.users.len() + added <= USERS_MAX;
        ensure(has_room, || ChangeError::User("the cluster already has the maximum of 1000 users"))?;
        self.users.extend(users.clone());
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
