//! How an edit of a node's configuration changes a user of the cluster.
//!
//! A user consists of [parts](UserPart). **Each part is exactly what the last command or edit has made it.** Rules within a part
//! depend on their order and overlap, so two versions of a part are never combined.
//!
//! A node sees an edit only when it starts, and the same file may have reached the cluster through another node long before.
//! So the cluster keeps a log of edits, and **each counts once**, when the first node reads it.

use super::UserRules;
use crate::codec::{ByteReader, ByteWriter, DecodeError};
use sha2::{Digest, Sha256};
use std::collections::{BTreeSet, VecDeque};

/// The edited parts that the cluster remembers.
const EDITED_PARTS_MAX: usize = 10_000;

/// The parts of a user.
#[derive(Clone, Copy)]
enum UserPart {
    /// `on` or `off`.
    Switch,
    Passwords,
    /// Limits, and the flag for payloads.
    Other,
    Keys,
    Channels,
    Databases,
    Commands,
    Selectors,
}

impl UserPart {
    const COUNT: usize = UserPart::Selectors as usize + 1;

    /// The part of a rule outside the selectors.
    fn of(rule: &str) -> UserPart {
        match rule {
            "on" | "off" => UserPart::Switch,
            _ if rule == "nopass" || rule.starts_with('#') => UserPart::Passwords,
            _ if rule.starts_with(['~', '%']) => UserPart::Keys,
            _ if rule == "resetchannels" || rule.starts_with('&') => UserPart::Channels,
            _ if rule.starts_with(['+', '-']) => UserPart::Commands,
            _ if rule.starts_with("db=") || rule.ends_with("dbs") => UserPart::Databases,
            _ => UserPart::Other,
        }
    }
}

/// The rules of a user by [`UserPart`]. A user that does not exist has `None` in each.
type UserParts<'a> = [Option<Vec<&'a str>>; UserPart::COUNT];

fn split_into_parts(rules: &str) -> UserParts<'_> {
    if rules.is_empty() {
        return UserParts::default();
    }
    let mut parts: [Vec<&str>; UserPart::COUNT] = Default::default();
    let (root, selectors) = rules.split_at(rules.find(" (").unwrap_or(rules.len()));
    parts[UserPart::Selectors as usize].extend(words(selectors));
    for rule in words(root) {
        parts[UserPart::of(rule) as usize].push(rule);
    }
    parts.map(Some)
}

fn words(rules: &str) -> impl Iterator<Item = &str> {
    rules.split(' ').filter(|word| !word.is_empty())
}

/// An edit of one user's rules. An empty text stands for a user that does not exist.
#[derive(Clone, Copy)]
pub struct UserEdit<'a> {
    name: &'a str,
    /// In the node's previous configuration.
    earlier: &'a str,
    /// In its present configuration.
    edited: &'a str,
}

impl<'a> UserEdit<'a> {
    /// What has become of a user between two configurations of a node.
    pub fn between(name: &'a str, earlier: &'a UserRules, edited: &'a UserRules) -> UserEdit<'a> {
        let [earlier, edited] = [earlier, edited].map(|users| users.get(name).map_or("", String::as_str));
        UserEdit { name, earlier, edited }
    }

    /// Whether the edit changes the passwords, and no other node has brought that change.
    pub fn has_new_passwords(&self, known: &KnownEdits) -> bool {
        self.new_parts(known).iter().any(|(part, _)| *part == UserPart::Passwords as usize)
    }

    /// The rules of a user after the edit, in any order. A deleted user returns only with an edit of its passwords, and then whole.
    pub fn apply_to(&self, present: &str, known: &KnownEdits) -> String {
        if self.edited.is_empty() || present.is_empty() {
            return if self.has_new_passwords(known) { self.edited } else { present }.to_owned();
        }
        let mut parts = split_into_parts(present);
        let mut edited = split_into_parts(self.edited);
        for (part, _) in self.new_parts(known) {
            parts[part] = edited[part].take();
        }
        parts.into_iter().flatten().flatten().collect::<Vec<_>>().join(" ")
    }

    /// The parts that the edit changes and that are not known, each with the digest of its new rules.
    fn new_parts(&self, known: &KnownEdits) -> Vec<(usize, u64)> {
        let earlier = split_into_parts(self.earlier);
        let mut parts = Vec::new();
        for (part, rules) in split_into_parts(self.edited).iter().enumerate() {
            if *rules == earlier[part] {
                continue;
            }
            let rules = rules.as_ref().map_or("deleted".to_owned(), |rules| rules.join(" "));
            let digest = digest(format!("{}\n{part}\n{rules}", self.name).as_bytes());
            if !known.0.contains(&digest) {
                parts.push((part, digest));
            }
        }
        parts
    }
}

pub(super) fn digest(bytes: &[u8]) -> u64 {
    let hash = Sha256::digest(bytes);
    u64::from_le_bytes(std::array::from_fn(|index| hash[index]))
}

/// The digests of edited parts that the cluster has had.
pub struct KnownEdits(BTreeSet<u64>);

/// The digests of the latest edited parts, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EditLog {
    digests: VecDeque<u64>,
    /// How many there have been, including forgotten ones.
    position: u64,
}

impl EditLog {
    pub fn position(&self) -> u64 {
        self.position
    }

    pub fn since(&self, position: u64) -> KnownEdits {
        let count = self.position.saturating_sub(position) as usize;
        KnownEdits(self.digests.iter().rev().take(count).copied().collect())
    }

    /// Adds what is new in an edit.
    pub fn note(&mut self, edit: UserEdit<'_>, known: &KnownEdits) {
        for (_, digest) in edit.new_parts(known) {
            self.digests.push_back(digest);
            self.position += 1;
        }
        self.digests.drain(..self.digests.len().saturating_sub(EDITED_PARTS_MAX));
    }

    pub fn write(&self, to: &mut ByteWriter) {
        to.number(self.position).list(self.digests.iter(), |to, digest| {
            to.number(*digest);
        });
    }

    pub fn read(from: &mut ByteReader<'_>) -> Result<EditLog, DecodeError> {
        Ok(EditLog { position: from.number()?, digests: from.list(EDITED_PARTS_MAX, ByteReader::number)?.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn edit<'a>(earlier: &'a str, edited: &'a str) -> UserEdit<'a> {
        UserEdit { name: "app", earlier, edited }
    }

    /// The edits of a node that has read these versions of a line, one after the other.
    fn known_from(versions: &[&str]) -> KnownEdits {
        let mut log = EditLog::default();
        for pair in versions.windows(2) {
            log.note(edit(pair[0], pair[1]), &log.since(log.position()));
        }
        log.since(0)
    }

    /// The user after the first node has read an edit of its line.
    fn first_read(earlier: &str, edited: &str, present: &str) -> String {
        edit(earlier, edited).apply_to(present, &known_from(&[]))
    }

    #[test]
    fn an_edit_changes_only_the_parts_that_it_touches() {
        assert_eq!(first_read("on #a ~x", "on #c ~x", "off #b ~y"), "off #c ~y");
        assert_eq!(first_read("on #a ~x +@all", "on #a ~z +@all", "on #b ~x +@all -keys"), "on #b ~z +@all -keys");
        assert_eq!(first_read("on #a db=1", "off #a", "on #a &b db=1 (~a +get)"), "off #a &b (~a +get)");
    }

    #[test]
    fn an_edit_replaces_a_part_that_a_command_has_changed() {
        let earlier = "on #a #b ~a ~b &a db=1,2 -@all +get +set (~a +del)";
        let present = "on #a #b #c ~* &* -@all +get +set +strlen (~a +del) (~* +get)";
        let edited = "on #a ~a resetchannels db=1 -@all +get";
        assert_eq!(first_read(earlier, edited, present), edited);
    }

    #[test]
    fn a_deleted_user_returns_only_with_an_edit_of_its_passwords() {
        assert_eq!(first_read("on #a ~x", "on #a ~y", ""), "");
        assert_eq!(first_read("on #a ~x", "on #b ~x", ""), "on #b ~x");
    }

    #[test]
    fn a_node_that_has_skipped_an_edit_applies_only_what_is_new() {
        let known = known_from(&["on #a ~x", "on #b ~x"]);
        assert_eq!(edit("on #a ~x", "on #b ~y").apply_to("on #c ~x", &known), "on #c ~y");
    }

    #[test]
    fn only_the_latest_edits_are_kept() {
        let versions: Vec<String> = (0..EDITED_PARTS_MAX + 2).map(|number| format!("on #{number}")).collect();
        let known = known_from(&versions.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(["on #1", "on #2"].map(|edited| edit("on #0", edited).has_new_passwords(&known)), [true, false]);
    }

    const USER_OR_NONE: &str = "((on|off)( #a)?( #b)? ~[xy]( &a)?( db=1)? [+-]@all( -get)?( \\(~a \\+get\\))?)?";

    proptest! {
        #[test]
        fn an_edit_applies_whole_if_no_command_came_between(earlier in USER_OR_NONE, edited in USER_OR_NONE) {
            prop_assert_eq!(first_read(&earlier, &edited, &earlier), edited);
        }

        #[test]
        fn no_version_that_another_node_has_read_changes_a_user(
            versions in prop::collection::vec(USER_OR_NONE, 1..5),
            present in USER_OR_NONE,
        ) {
            let versions: Vec<&str> = versions.iter().map(String::as_str).collect();
            let known = known_from(&versions);
            for version in &versions {
                prop_assert_eq!(&edit(versions[0], version).apply_to(&present, &known), &present);
            }
        }
    }
}
