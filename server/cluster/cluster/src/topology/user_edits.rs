//! How an edit of a node's configuration changes a user of the cluster.
//!
//! A user consists of [parts](UserPart). **Each part is exactly what the last command or edit has made it.** An edit counts when
//! the first node reads it, and replaces the parts in which it differs from that node's previous configuration. Rules within a
//! part depend on their order and overlap, so two versions of a part are never combined.

/// The parts of a user, in the order of `ACL LIST`.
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

/// An edit of one user's rules, which are written as `ACL LIST` shows them. An empty text stands for a user that does not exist.
#[derive(Clone, Copy)]
pub struct UserEdit<'a> {
    /// In the node's previous configuration.
    pub earlier: &'a str,
    /// In its present configuration.
    pub edited: &'a str,
    /// In the last edit that any node has read. Parts that equal these have been applied already.
    pub last_edited: Option<&'a str>,
}

impl UserEdit<'_> {
    /// The rules of a user after the edit. A deleted user returns only with an edit of its passwords, and then whole.
    pub fn apply_to(&self, present: &str) -> String {
        let earlier = split_into_parts(self.earlier);
        let edited = split_into_parts(self.edited);
        let last_edited = self.last_edited.map(split_into_parts);
        let is_new = |part: usize| {
            edited[part] != earlier[part] && last_edited.as_ref().is_none_or(|last| edited[part] != last[part])
        };
        if self.edited.is_empty() || present.is_empty() {
            return if is_new(UserPart::Passwords as usize) { self.edited } else { present }.to_owned();
        }
        let mut parts = split_into_parts(present);
        for part in 0..UserPart::COUNT {
            if is_new(part) {
                parts[part].clone_from(&edited[part]);
            }
        }
        parts.into_iter().flatten().flatten().collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The user after the first node has read an edit of its line.
    fn first_read(earlier: &str, edited: &str, present: &str) -> String {
        UserEdit { earlier, edited, last_edited: Some(earlier) }.apply_to(present)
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
        let edit = UserEdit { earlier: "on #a ~x", edited: "on #b ~y", last_edited: Some("on #b ~x") };
        assert_eq!(edit.apply_to("on #c ~x"), "on #c ~y");
    }

    const USER_OR_NONE: &str = "((on|off)( #a)?( #b)? ~[xy]( &a)?( db=1)? [+-]@all( -get)?( \\(~a \\+get\\))?)?";

    proptest! {
        #[test]
        fn an_edit_applies_whole_if_no_command_came_between(earlier in USER_OR_NONE, edited in USER_OR_NONE) {
            prop_assert_eq!(first_read(&earlier, &edited, &earlier), edited);
        }

        #[test]
        fn only_the_first_read_of_an_edit_changes_a_user(
            earlier in USER_OR_NONE,
            edited in USER_OR_NONE,
            present in USER_OR_NONE,
        ) {
            let edit = UserEdit { earlier: &earlier, edited: &edited, last_edited: Some(&edited) };
            prop_assert_eq!(edit.apply_to(&present), present.clone());
            prop_assert_eq!(first_read(&edited, &edited, &present), present);
        }
    }
}
