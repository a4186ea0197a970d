//! Random members: `SPOP` removes them, `SRANDMEMBER` does not.

use super::*;
use crate::draws::Draws;
use larder_base::number::Digits;
use larder_operations::recording::Replicate;
use larder_store::policy::lfu::random;
use larder_types::element::Element;

pub const SPOP: Command = Command {
    name: "SPOP",
    run: spop,
    summary: "Removes and returns random members of a set: one, or the given count.",
    complexity: "O(1), O(N) for N members",
    args: &[key("key", KeyAccess::Update), int("count").optional().since("3.2.0")],
    flags: Flags::WRITE.union(Flags::FAST).union(Flags::POPS),
    tips: &["nondeterministic_output"],
    spec_flags: KeySpecFlags::Flags(POPS),
    operation: KeyOperation::Queue,
    ..SET
};

fn spop(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    if args.len() > 1 {
        return Err(ErrorReply::Syntax);
    }
    let count = match args.len() {
        0 => return pop_one(cx, key),
        _ => args.int_at_least(0, "ERR value is out of range, must be positive")?,
    };
    let is_noted = cx.is_recorded();
    let Some(mut set) = cx.store.open::<Set>(key)? else {
        cx.reply.set(0);
        return REPLIED;
    };
    let count = count.min(set.len());
    cx.reply.set(count);
    if count == 0 {
        return REPLIED;
    }
    let is_now_empty = count == set.len();
    let mut popped = PoppedMembers::new(is_noted);
    if is_now_empty {
        set.iter().for_each(|member| cx.reply.element(member));
        drop(set);
        // Removing the whole key frees a large set on another thread.
        cx.store.remove(key);
    } else {
        set.pop(count, &mut random, |member| {
            cx.reply.element(member);
            popped.add(member);
        });
        drop(set);
    }
    notify_popped(cx, key, is_now_empty, popped);
    REPLIED
}

fn pop_one(cx: &mut Ctx<'_>, key: Key<'_>) -> Outcome {
    let mut popped = PoppedMembers::new(cx.is_recorded());
    let Some(mut set) = cx.store.open::<Set>(key)? else {
        cx.reply.null();
        return REPLIED;
    };
    set.pop(1, &mut random, |member| {
        cx.reply.element(member);
        popped.add(member);
    });
    let is_now_empty = set.is_empty();
    drop(set);
    notify_popped(cx, key, is_now_empty, popped);
    REPLIED
}

fn notify_popped(cx: &mut Ctx<'_>, key: Key<'_>, is_now_empty: bool, popped: PoppedMembers) {
    cx.event(EventClass::Set, "spop", key.bytes);
    cx.event_if(is_now_empty, EventClass::Generic, "del", key.bytes);
    match popped.0 {
        _ if is_now_empty => cx.replicate(&[b"DEL", key.bytes]),
        Some(members) => {
            let words: Vec<&[u8]> =
                [&b"SREM"[..], key.bytes].into_iter().chain(members.iter().map(|m| &m[..])).collect();
            cx.replicate(&words);
        }
        None => {}
    }
}

/// The popped members, which the replication stream has to name. Kept only if the command is replicated.
struct PoppedMembers(Option<Vec<Vec<u8>>>);

impl PoppedMembers {
    fn new(is_noted: bool) -> PoppedMembers {
        PoppedMembers(is_noted.then(Vec::new))
    }

    fn add(&mut self, member: Element<'_>) {
        if let Some(members) = &mut self.0 {
            members.push(member.text(&mut Digits::new()).to_vec());
        }
    }
}

pub const SRANDMEMBER: Command = Command {
    name: "SRANDMEMBER",
    run: srandmember,
    summary: "Returns random members of a set: one, or the given count. With a negative count, members may repeat.",
    complexity: "O(1), O(N) for N members",
    args: &[key("key", KeyAccess::Read), int("count").optional().since("2.6.0")],
    flags: Flags::READONLY,
    tips: &["nondeterministic_output"],
    ..SET
};

fn srandmember(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    if args.len() > 1 {
        return Err(ErrorReply::Syntax);
    }
    if args.is_empty() {
        match cx.store.read::<Set>(key)? {
            Some(set) => set.sample_with_replacement(1, &mut random, |member| cx.reply.element(member)),
            None => cx.reply.null(),
        }
        return REPLIED;
    }
    let count = args.negatable()?;
    let Some(set) = cx.store.read::<Set>(key)? else {
        cx.reply.array(0);
        return REPLIED;
    };
    if count < 0 {
        let count = count.unsigned_abs() as usize;
        cx.reply.array(count);
        let mut draws = Draws::new(cx.reply, count, set.len());
        while let Some(now) = draws.next_batch()? {
            set.sample_with_replacement(now, &mut random, |member| draws.write(|reply| reply.element(member)));
        }
        return REPLIED;
    }
    let count = set.len().min(count as usize);
    cx.reply.array(count);
    set.sample(count, &mut random, |member| cx.reply.element(member));
    REPLIED
}

#[cfg(test)]
mod tests {
    use super::super::tests::WRONG_TYPE;
    use larder_pipeline::testing::TestClient;
    use std::collections::BTreeSet;

    /// The elements of a reply.
    fn elements(reply: &str) -> Vec<String> {
        reply.split("\r\n").skip(2).step_by(2).map(str::to_owned).collect()
    }

    /// Creates a set of each encoding, and returns their members.
    fn filled(client: &mut TestClient) -> BTreeSet<String> {
        let all: BTreeSet<String> = (100..150).map(|n| n.to_string()).collect();
        let members = all.iter().cloned().collect::<Vec<_>>().join(" ");
        let long = "x".repeat(100);
        client.check(&format!("SADD intset {members}"), ":50");
        client.check(&format!("SADD listpack {members} a"), ":51");
        client.check("SREM listpack a", ":1");
        client.check(&format!("SADD hashtable {members} {long}"), ":51");
        client.check(&format!("SREM hashtable {long}"), ":1");
        for key in KEYS {
            client.check(&format!("OBJECT ENCODING {key}"), &format!("${} {key}", key.len()));
        }
        all
    }

    const KEYS: [&str; 3] = ["intset", "listpack", "hashtable"];

    #[test]
    fn popped_members_are_removed() {
        let mut client = TestClient::new();
        let all = filled(&mut client);
        for key in KEYS {
            let some = elements(&client.run(&format!("SPOP {key} 20")));
            let some: BTreeSet<String> = some.into_iter().collect();
            assert!(some.len() == 20 && some.is_subset(&all), "{key}: {some:?}");
            assert!(some.iter().all(|member| client.run(&format!("SISMEMBER {key} {member}")) == ":0\r\n"));
            let one = client.run(&format!("SPOP {key}"));
            assert!(one.starts_with("$3\r\n"), "{one}");
            client.check(&format!("SCARD {key}"), ":29");
            assert_eq!(elements(&client.run(&format!("SPOP {key} 100"))).len(), 29);
            client.check(&format!("EXISTS {key}"), ":0");
        }
        client.check("SADD b x", ":1");
        client.check("SPOP b 0", "*0");
        client.check("SPOP b", "$1 x");
        client.check("EXISTS b", ":0");
        client.check("SPOP b", "$-1");
        client.check("SPOP b 0", "*0");
        client.check("SPOP b 1", "*0");
        client.set_protocol(3);
        client.check("SPOP b 3", "~0");
        client.check("SPOP b", "_");
        client.check("SADD b x", ":1");
        client.check("SPOP b 0", "~0");
        client.check("SPOP b 5", "~1 $1 x");
    }

    #[test]
    fn random_members_are_not_removed() {
        let mut client = TestClient::new();
        let all = filled(&mut client);
        for key in KEYS {
            let some = elements(&client.run(&format!("SRANDMEMBER {key} 20")));
            let different: BTreeSet<String> = some.iter().cloned().collect();
            assert!(some.len() == 20 && different.len() == 20 && different.is_subset(&all), "{key}: {some:?}");
            assert_eq!(elements(&client.run(&format!("SRANDMEMBER {key} 9223372036854775807"))).len(), 50);
            let repeated = elements(&client.run(&format!("SRANDMEMBER {key} -10000")));
            assert!(repeated.len() == 10_000 && repeated.iter().all(|member| all.contains(member)), "{key}");
            client.check(&format!("SCARD {key}"), ":50");
        }
        client.check("SADD b x", ":1");
        client.check("SRANDMEMBER b", "$1 x");
        client.check("SRANDMEMBER b 0", "*0");
        client.check("SRANDMEMBER b 3", "*1 $1 x");
        client.check("SRANDMEMBER b -3", "*3 $1 x $1 x $1 x");
        client.check("SRANDMEMBER none", "$-1");
        for count in ["0", "3", "-3"] {
            client.check(&format!("SRANDMEMBER none {count}"), "*0");
        }
        client.set_protocol(3);
        client.check("SRANDMEMBER b 3", "*1 $1 x");
        client.check("SRANDMEMBER none", "_");
    }

    #[test]
    fn invalid_counts_are_rejected_before_the_key_is_read() {
        let mut client = TestClient::new();
        client.check("SET str v", "+OK");
        for line in ["SPOP str -1", "SPOP none x", "SPOP none 9223372036854775808"] {
            client.check(line, "-ERR value is out of range, must be positive");
        }
        for line in ["SRANDMEMBER str x", "SRANDMEMBER none 9223372036854775808"] {
            client.check(line, "-ERR value is not an integer or out of range");
        }
        let range = "-ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
        client.check("SRANDMEMBER str -9223372036854775808", range);
        for line in ["SPOP str 1 2", "SRANDMEMBER str 1 2"] {
            client.check(line, "-ERR syntax error");
        }
        for line in ["SPOP str", "SPOP str 0", "SPOP str 1", "SRANDMEMBER str", "SRANDMEMBER str 1"] {
            client.check(line, WRONG_TYPE);
        }
        client.check("SPOP", "-ERR wrong number of arguments for 'spop' command");
        client.check("SRANDMEMBER", "-ERR wrong number of arguments for 'srandmember' command");
    }
}
