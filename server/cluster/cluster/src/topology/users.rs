//! The users of the cluster, and what each node's configuration says about them.
//!
//! The topology records the users in each node's configuration. A node compares its configuration with that record, so it
//! can tell an edit, which applies to the whole cluster, from an unchanged file that the cluster has moved on from.

use super::change::{ChangeError, ensure};
use super::user_edits::UserEdit;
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

    /// The users in a node's configuration, if it has recorded them.
    pub fn configured_users(&self, node: Id) -> Option<&UserRules> {
        self.user_configurations.iter().find(|(_, nodes)| nodes.contains(&node)).map(|(users, _)| users)
    }

    /// A user's rules in the last edit of any node's configuration. Empty if that edit has removed the user.
    pub fn last_edited_user(&self, name: &str) -> Option<&str> {
        self.last_edited_users.get(name).map(String::as_str)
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
    ) -> Result<(), ChangeError> {
        ensure(self.nodes.contains_key(&node), || ChangeError::NoNode(node))?;
        // A repeated request must not undo a change that came after the first.
        ensure(self.configured_users(node) != Some(configured), || ChangeError::NoChange)?;
        self.set_users(edits)?;
        let recorded = self.configured_users(node).cloned();
        self.remove_user_configuration(node);
        self.user_configurations.entry(configured.clone()).or_default().insert(node);
        match recorded {
            Some(recorded) => self.note_edits(&recorded, configured),
            None => self.note_first_configuration(configured),
        }
        Ok(())
    }

    /// Notes the entries of a node's first configuration that are in force, so that they are no edit when another node gets them.
    fn note_first_configuration(&mut self, configured: &UserRules) {
        for (name, rules) in configured {
            if self.agrees_with(name, rules) {
                self.last_edited_users.entry(name.clone()).or_insert_with(|| rules.clone());
            }
        }
    }

    fn note_edits(&mut self, recorded: &UserRules, configured: &UserRules) {
        for name in recorded.keys().chain(configured.keys()).collect::<BTreeSet<_>>() {
            let [earlier, edited] = [recorded, configured].map(|users| users.get(name).map_or("", String::as_str));
            // Removing `requirepass` changes nothing in the cluster, so it is no edit.
            let is_in_use = if name == REQUIREPASS { !edited.is_empty() } else { self.users.contains_key(name) };
            if earlier == edited || !is_in_use {
                continue;
            }
            let last = self.last_edited_users.get(name).map_or(earlier, String::as_str);
            let rules = UserEdit { earlier, edited, last_edited: None }.apply_to(last);
            self.last_edited_users.insert(name.clone(), rules);
        }
    }

    /// Forgets the configuration of a node that leaves the cluster.
    pub(super) fn forget_configured_users(&mut self, node: Id) {
        self.remove_user_configuration(node);
        if self.user_configurations.is_empty() {
            self.last_edited_users.clear();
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
