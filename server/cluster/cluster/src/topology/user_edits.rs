//! How an edit of a node's configuration changes a user of the cluster.
//!
//! A node sees an edit only when it starts, and cannot tell whether the edit is older than a command. The same file may have
//! reached the cluster through another node long ago. So the two directions differ: **an edit revokes all that it removes, and
//! grants nothing that the cluster has revoked since the node's previous configuration.** A *grant* is the rule `on`, a password,
//! `nopass`, or all other rules of a user together.

use crate::codec::{ByteReader, ByteWriter, DecodeError};
use sha2::{Digest, Sha256};
use std::collections::VecDeque;

/// The revocations that the cluster remembers.
const REVOCATIONS_MAX: usize = 10_000;

const NO_PASSWORD: &str = "nopass";

/// The rules of a user, as `ACL LIST` shows them, in the parts that an edit changes separately. A deleted user has the default.
#[derive(Clone, Default)]
struct UserParts<'a> {
    is_on: bool,
    /// Hashes with their `#`, or [`NO_PASSWORD`].
    passwords: Vec<&'a str>,
    permissions: String,
}

impl<'a> UserParts<'a> {
    fn parse(rules: &'a str) -> UserParts<'a> {
        let mut parts = UserParts::default();
        let mut permissions = Vec::new();
        for word in rules.split(' ') {
            match word {
                "on" | "off" => parts.is_on = word == "on",
                _ if word == NO_PASSWORD || word.starts_with('#') => parts.passwords.push(word),
                _ => permissions.push(word),
            }
        }
        parts.permissions = permissions.join(" ");
        parts
    }

    fn grants(&self) -> Vec<&str> {
        let mut grants = self.passwords.clone();
        grants.extend(self.is_on.then_some("on"));
        grants.push(&self.permissions);
        grants
    }

    fn text(&self) -> String {
        let switch = if self.is_on { "on" } else { "off" };
        [&[switch], &self.passwords[..], &[&self.permissions]].concat().join(" ")
    }
}

/// The latest grants that users have lost, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Revocations {
    digests: VecDeque<u64>,
    /// How many there have been, including forgotten ones.
    count: u64,
}

impl Revocations {
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Notes what a user loses when its rules change.
    pub fn note(&mut self, name: &str, before: &str, after: &str) {
        let (before, after) = (UserParts::parse(before), UserParts::parse(after));
        let remaining = after.grants();
        for grant in before.grants() {
            if !remaining.contains(&grant) {
                self.digests.push_back(digest(name, grant));
                self.count += 1;
            }
        }
        self.digests.drain(..self.digests.len().saturating_sub(REVOCATIONS_MAX));
    }

    /// The rules of a user after an edit, in any order. Empty if a deleted user stays so. `count_seen` is [`Revocations::count`]
    /// at the time of the earlier configuration.
    pub fn merge(&self, edit: UserEdit<'_>, count_seen: u64) -> String {
        let unseen = self.count.saturating_sub(count_seen) as usize;
        let is_revoked = |grant: &str| {
            let wanted = digest(edit.name, grant);
            self.digests.iter().rev().take(unseen).any(|digest| *digest == wanted)
        };
        let [earlier, edited, present] = [edit.earlier, edit.edited, edit.present].map(UserParts::parse);
        let is_open = present.passwords == [NO_PASSWORD];
        let is_gained =
            |password: &&str| !earlier.passwords.contains(password) && !present.passwords.contains(password);
        let gained = edited.passwords.iter().copied().filter(is_gained);
        // For a user that needs no password, any password is a restriction.
        let (outdated, new): (Vec<&str>, Vec<&str>) = gained.partition(|password| !is_open && is_revoked(password));

        let mut merged = present.clone();
        if !new.is_empty() {
            merged.passwords = edited.passwords.clone();
            merged.passwords.retain(|password| new.contains(password) || present.passwords.contains(password));
        } else if outdated.is_empty() {
            merged
                .passwords
                .retain(|password| edited.passwords.contains(password) || !earlier.passwords.contains(password));
        }
        if edit.present.is_empty() {
            let is_added = edit.earlier.is_empty() && !edited.grants().into_iter().any(is_revoked);
            let user = UserParts { passwords: merged.passwords, ..edited };
            return if is_added || !new.is_empty() { user.text() } else { String::new() };
        }
        let is_switched = edit.earlier.is_empty() || edited.is_on != earlier.is_on;
        if is_switched && !(edited.is_on && is_revoked("on")) {
            merged.is_on = edited.is_on;
        }
        if edited.permissions != earlier.permissions && !is_revoked(&edited.permissions) {
            merged.permissions = edited.permissions;
        }
        merged.text()
    }

    pub fn write(&self, to: &mut ByteWriter) {
        to.number(self.count).list(self.digests.iter(), |to, digest| {
            to.number(*digest);
        });
    }

    pub fn read(from: &mut ByteReader<'_>) -> Result<Revocations, DecodeError> {
        Ok(Revocations { count: from.number()?, digests: from.list(REVOCATIONS_MAX, ByteReader::number)?.into() })
    }
}

/// The three versions of a user's rules that an edit is about. An empty text stands for a user that does not exist.
#[derive(Clone, Copy)]
pub struct UserEdit<'a> {
    pub name: &'a str,
    /// In the node's previous configuration.
    pub earlier: &'a str,
    /// In its present configuration.
    pub edited: &'a str,
    /// In the cluster.
    pub present: &'a str,
}

fn digest(name: &str, grant: &str) -> u64 {
    let hash = Sha256::digest(format!("{name} {grant}"));
    u64::from_le_bytes(std::array::from_fn(|index| hash[index]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The user after an edit of its line. `history` has its versions in the cluster, from the time of the earlier line.
    fn merged(earlier: &str, edited: &str, history: &[&str]) -> String {
        let mut revocations = Revocations::default();
        // What was revoked before the earlier line may be granted again.
        revocations.note("app", edited, "");
        let count_seen = revocations.count();
        for pair in history.windows(2) {
            revocations.note("app", pair[0], pair[1]);
        }
        revocations.merge(UserEdit { name: "app", earlier, edited, present: history.last().unwrap() }, count_seen)
    }

    #[test]
    fn an_edit_changes_only_the_parts_that_it_touches() {
        assert_eq!(merged("on #a ~x", "on #c ~x", &["on #a ~x", "off #b ~y"]), "off #c ~y");
        assert_eq!(merged("on #a ~x", "on #a ~z", &["on #a ~x", "on #b ~y"]), "on #b ~z");
        assert_eq!(merged("on #a #b ~x", "on #a #b #c ~x", &["on #a #b ~x", "on #b ~x"]), "on #b #c ~x");
        assert_eq!(merged("on #a #b ~x", "off #b ~x", &["on #a #b ~x", "on #a #b #c ~x"]), "off #b #c ~x");
    }

    #[test]
    fn an_edit_that_the_cluster_has_had_changes_nothing() {
        for last in ["on #c ~z", "on #a ~x", "on #b #c ~y", "off #b ~y", ""] {
            assert_eq!(merged("on #a ~x", "on #b ~y", &["on #a ~x", "on #b ~y", last]), last);
            assert_eq!(merged("", "on #b ~y", &["", "on #b ~y", last]), last);
        }
    }

    #[test]
    fn a_deleted_user_returns_only_with_a_new_password() {
        assert_eq!(merged("on #a ~x", "on #a ~y", &["on #a ~x", ""]), "");
        assert_eq!(merged("on #a ~x", "on #a #b ~x", &["on #a ~x", ""]), "on #b ~x");
    }

    #[test]
    fn a_revoked_password_closes_an_open_user() {
        assert_eq!(merged("on nopass ~x", "on #a ~x", &["on nopass ~x", "on #a ~x", "on nopass ~x"]), "on #a ~x");
    }

    #[test]
    fn only_the_latest_revocations_are_kept() {
        let mut revocations = Revocations::default();
        for number in 0..=REVOCATIONS_MAX {
            revocations.note("app", &format!("on #{number} ~x"), "on ~x");
        }
        assert_eq!(revocations.digests.len(), REVOCATIONS_MAX);
        let edit = UserEdit { name: "app", earlier: "on ~x", edited: "on #0 #1 ~x", present: "on ~x" };
        assert_eq!(revocations.merge(edit, 0), "on #0 ~x");
    }

    const USER: &str = "(on|off)( #a)?( #b)?( #c)? ~[xyz]";
    const USER_OR_NONE: &str = "((on|off)( #a)?( #b)?( #c)? ~[xyz])?";

    proptest! {
        #[test]
        fn an_edit_applies_whole_if_no_command_came_between(earlier in USER_OR_NONE, edited in USER) {
            prop_assert_eq!(merged(&earlier, &edited, &[&earlier]), edited);
        }

        #[test]
        fn no_edit_brings_back_a_password(
            versions in prop::collection::vec(USER_OR_NONE, 1..5),
            edited in USER,
        ) {
            let history: Vec<&str> = versions.iter().map(String::as_str).collect();
            let result = merged(history[0], &edited, &history);
            for password in ["#a", "#b", "#c"] {
                let is_revoked = history.concat().contains(password) && !history.last().unwrap().contains(password);
                prop_assert!(!(is_revoked && result.contains(password)), "{result}");
            }
        }
    }
}
