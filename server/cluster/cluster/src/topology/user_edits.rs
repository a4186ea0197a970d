//! How an edit of a node's configuration changes a user of the cluster.
//!
//! A node sees an edit only when it starts, and cannot tell whether the edit is older than a command. The same file may have
//! reached the cluster through another node long ago. So **an edit grants nothing that the cluster has revoked since the
//! node's previous configuration.** A *grant* is the rule `on`, a password, `nopass`, or the rules of one [`PermissionKind`].
//!
//! Rules of one kind depend on their order and overlap, so two changes of them cannot be combined. The cluster's stay, and only
//! the commands that the edit denies are added.

use crate::codec::{ByteReader, ByteWriter, DecodeError};
use sha2::{Digest, Sha256};
use std::collections::VecDeque;

/// The revocations that the cluster remembers.
const REVOCATIONS_MAX: usize = 10_000;

const NO_PASSWORD: &str = "nopass";

/// The permissions that an edit changes independently of each other.
#[derive(Clone, Copy)]
enum PermissionKind {
    /// Limits, and the flag for payloads.
    Other,
    Keys,
    Channels,
    Databases,
    Commands,
    Selectors,
}

impl PermissionKind {
    const COUNT: usize = PermissionKind::Selectors as usize + 1;

    fn of(word: &str) -> PermissionKind {
        match word.chars().next() {
            Some('~' | '%') => PermissionKind::Keys,
            Some('&') => PermissionKind::Channels,
            Some('+' | '-') => PermissionKind::Commands,
            _ if word == "resetchannels" => PermissionKind::Channels,
            _ if word.starts_with("db=") || word.ends_with("dbs") => PermissionKind::Databases,
            _ => PermissionKind::Other,
        }
    }
}

/// The rules of a user, as `ACL LIST` shows them, in the parts that an edit changes separately. A deleted user has the default.
#[derive(Clone, Default)]
struct UserParts<'a> {
    is_on: bool,
    /// Hashes with their `#`, or [`NO_PASSWORD`].
    passwords: Vec<&'a str>,
    /// By [`PermissionKind`].
    permissions: [Vec<&'a str>; PermissionKind::COUNT],
}

impl<'a> UserParts<'a> {
    fn parse(rules: &'a str) -> UserParts<'a> {
        let mut parts = UserParts::default();
        let (root, selectors) = rules.split_at(rules.find(" (").unwrap_or(rules.len()));
        parts.permissions[PermissionKind::Selectors as usize].extend(words(selectors));
        for word in words(root) {
            match word {
                "on" | "off" => parts.is_on = word == "on",
                _ if word == NO_PASSWORD || word.starts_with('#') => parts.passwords.push(word),
                _ => parts.permissions[PermissionKind::of(word) as usize].push(word),
            }
        }
        parts
    }

    fn grants(&self) -> Vec<String> {
        let mut grants: Vec<String> = self.passwords.iter().map(ToString::to_string).collect();
        grants.extend(self.is_on.then(|| "on".to_owned()));
        grants.extend((0..PermissionKind::COUNT).map(|kind| self.permission_grant(kind)));
        grants
    }

    /// Having no rule of a kind is a grant too: the user may have no limit, or all databases.
    fn permission_grant(&self, kind: usize) -> String {
        format!("{kind} {}", self.permissions[kind].join(" "))
    }

    fn text(&self) -> String {
        let switch = if self.is_on { "on" } else { "off" };
        [&[switch], &self.passwords[..], &self.permissions.concat()].concat().join(" ")
    }
}

fn words(rules: &str) -> impl Iterator<Item = &str> {
    rules.split(' ').filter(|word| !word.is_empty())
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
        let grants_of = |rules: &str| if rules.is_empty() { Vec::new() } else { UserParts::parse(rules).grants() };
        let remaining = grants_of(after);
        for grant in grants_of(before) {
            if !remaining.contains(&grant) {
                self.digests.push_back(digest(name, &grant));
                self.count += 1;
            }
        }
        self.digests.drain(..self.digests.len().saturating_sub(REVOCATIONS_MAX));
    }

    /// The rules of a user after an edit, in any order. Empty if a deleted user stays so. `count_seen` is [`Revocations::count`]
    /// at the time of the earlier configuration.
    pub fn merge(&self, edit: UserEdit<'_>, count_seen: u64) -> String {
        let unseen = self.count.saturating_sub(count_seen) as usize;
        let is_among_latest = |count: usize, grant: &str| {
            let wanted = digest(edit.name, grant);
            self.digests.iter().rev().take(count).any(|digest| *digest == wanted)
        };
        let is_revoked = |grant: &str| is_among_latest(unseen, grant);
        let [earlier, edited, present] = [edit.earlier, edit.edited, edit.present].map(UserParts::parse);
        if edit.present.is_empty() {
            let is_added = edit.earlier.is_empty() && !edited.grants().iter().any(|grant| is_revoked(grant));
            return if is_added { edit.edited.to_owned() } else { String::new() };
        }
        let is_open = present.passwords == [NO_PASSWORD];
        let is_gained =
            |password: &&str| !earlier.passwords.contains(password) && !present.passwords.contains(password);
        let gained = edited.passwords.iter().copied().filter(is_gained);
        // Only a node that had the present passwords can roll back to an earlier one.
        let relevant = if earlier.passwords == present.passwords { unseen } else { REVOCATIONS_MAX };
        // For a user that needs no password, any password is a restriction.
        let (outdated, new): (Vec<&str>, Vec<&str>) =
            gained.partition(|password| !is_open && is_among_latest(relevant, password));

        let mut merged = present.clone();
        if !new.is_empty() {
            merged.passwords = edited.passwords.clone();
            merged.passwords.retain(|password| new.contains(password) || present.passwords.contains(password));
        } else if outdated.is_empty() {
            merged
                .passwords
                .retain(|password| edited.passwords.contains(password) || !earlier.passwords.contains(password));
        }
        let is_switched = edit.earlier.is_empty() || edited.is_on != earlier.is_on;
        if is_switched && !(edited.is_on && is_revoked("on")) {
            merged.is_on = edited.is_on;
        }
        for (kind, rules) in merged.permissions.iter_mut().enumerate() {
            let [before, after] = [&earlier.permissions[kind], &edited.permissions[kind]];
            if after == before || after == rules {
                continue;
            }
            if rules == before && !is_revoked(&earlier.permission_grant(kind)) {
                rules.clone_from(after);
            } else if kind == PermissionKind::Commands as usize {
                // The first rule is `+@all` or `-@all`, from which the others start.
                rules.extend(after.iter().skip(1).filter(|rule| rule.starts_with('-') && !before.contains(rule)));
            }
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
        // An edit that nothing has overtaken may be a rollback.
        if history.len() == 1 {
            revocations.note("app", edited, "");
        }
        let count_seen = revocations.count();
        for pair in history.windows(2) {
            revocations.note("app", pair[0], pair[1]);
        }
        revocations.merge(UserEdit { name: "app", earlier, edited, present: history.last().unwrap() }, count_seen)
    }

    #[test]
    fn an_edit_changes_only_the_parts_that_it_touches() {
        assert_eq!(merged("on #a ~x", "on #c ~x", &["on #a ~x", "off #b ~y"]), "off #c ~y");
        assert_eq!(merged("on #a ~x", "on #a ~z", &["on #a ~x", "on #b ~x"]), "on #b ~z");
        assert_eq!(merged("on #a #b ~x", "on #a #b #c ~x", &["on #a #b ~x", "on #b ~x"]), "on #b #c ~x");
        assert_eq!(merged("on #a #b ~x", "off #b ~x", &["on #a #b ~x", "on #a #b #c ~x"]), "off #b #c ~x");
    }

    #[test]
    fn an_edit_of_permissions_brings_back_none_that_a_command_has_taken() {
        let line = "on ~* &* +@all (~a +get)";
        for (by_command, edited, expected) in [
            ("on ~a &* +@all", "on ~* &b +@all -keys (~a +get)", "on ~a &b +@all -keys"),
            ("on ~* &* +@all -flushall", "on ~* &* +@all -keys (~a +get) (~b +get)", "on ~* &* +@all -flushall -keys"),
            ("on ~a resetchannels db=1 -@all +get", "on ~b &b db=2 -@all +set", "on ~a resetchannels db=1 -@all +get"),
        ] {
            assert_eq!(merged(line, edited, &[line, by_command]), expected);
        }
    }

    #[test]
    fn a_command_that_was_undone_still_counts() {
        let history = ["on +@all -get", "on +@all -get +get", "on +@all -get"];
        assert_eq!(merged(history[0], "on +@all -set", &history), "on +@all -get -set");
        let history = ["on +@all", "on +@all -get", "on +@all"];
        assert_eq!(merged(history[0], "on +@all -get", &history), "on +@all -get");
    }

    #[test]
    fn a_node_that_lacked_the_password_rolls_nothing_back() {
        let mut revocations = Revocations::default();
        revocations.note("app", "on #a", "on #b");
        let edit = UserEdit { name: "app", earlier: "on", edited: "on #a", present: "on #b" };
        assert_eq!(revocations.merge(edit, revocations.count()), "on #b");
        assert_eq!(revocations.merge(UserEdit { earlier: "on #b", ..edit }, revocations.count()), "on #a");
    }

    #[test]
    fn an_edit_that_the_cluster_has_had_changes_nothing() {
        for last in ["on #c ~z", "on #a ~x", "on #b #c ~y", "off #b ~y", ""] {
            assert_eq!(merged("on #a ~x", "on #b ~y", &["on #a ~x", "on #b ~y", last]), last);
            assert_eq!(merged("", "on #b ~y", &["", "on #b ~y", last]), last);
        }
    }

    #[test]
    fn no_edit_of_its_line_brings_back_a_deleted_user() {
        assert_eq!(merged("on #a ~x", "on #a ~y", &["on #a ~x", ""]), "");
        assert_eq!(merged("on #a ~x", "on #a #b ~x", &["on #a ~x", ""]), "");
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
