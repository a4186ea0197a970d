//! The rules of users, without a node.

use larder_commands::table::CATALOG;
use larder_engine::acl::{User, UserFileError, Users, parse_users};
use larder_testing::Random;

/// Words of rules, most of them valid.
const RULES: &[&str] = &[
    "on",
    "off",
    "nopass",
    "resetpass",
    ">a",
    ">b",
    "<a",
    "sanitize-payload",
    "skip-sanitize-payload",
    "reset",
    "~a*",
    "~b",
    "%R~a*",
    "%W~c?",
    "%RW~d",
    "allkeys",
    "resetkeys",
    "&a",
    "&*",
    "resetchannels",
    "+@all",
    "-@all",
    "+get",
    "-get",
    "+@read",
    "-@write",
    "+config|get",
    "-config",
    "+select|1",
    "+select",
    "db=0,3",
    "alldbs",
    "resetdbs",
    "(~x +get)",
    "(%R~y +@all -set db=1)",
    "clearselectors",
    "max-rate=5",
    "max-bandwidth=3k/s",
    "max-connections=7",
    "max-reply-memory=1gb",
    "resetlimits",
    "nonsense",
    "+@bloom",
    "+cache.get",
];

#[test]
fn the_text_of_a_user_leads_to_an_equal_one() {
    for seed in larder_testing::seeds(2000) {
        let mut random = Random::new(seed);
        let mut user = User::new(b"u", &CATALOG, false).unwrap();
        for _ in 0..random.below(12) {
            let mut changed = user.clone();
            if changed.apply_all(&[RULES[random.below(RULES.len())].as_bytes()], &CATALOG, false).is_ok() {
                user = changed;
            }
        }
        let line = [b"user u ", &user.text()[..], b"\n"].concat();
        let parsed = parse_users("f", &line, &CATALOG, true).unwrap();
        assert_eq!(parsed, [user], "seed {seed}: {}", line.escape_ascii());
    }
}

#[test]
fn mistakes_in_a_file_are_all_reported() {
    let text = b"user a on +get\nuser b on +nosuch\nfoo\nuser a on\n\n# a comment\n  user c (+get\n";
    let Err(UserFileError::Invalid(mistakes)) = parse_users("f.acl", text, &CATALOG, false) else {
        panic!("it is invalid")
    };
    assert_eq!(
        mistakes,
        "f.acl:2: Error in applying operation '+nosuch': Unknown command or category name in ACL. f.acl:3 should start with \
         user keyword followed by the username. WARNING: Duplicate user 'a' found on line 4. f.acl:7: Unmatched \
         parenthesis in acl selector starting at '(+get'. "
    );
}

#[test]
fn only_the_default_user_exists_at_first() {
    let users = Users::new(CATALOG);
    assert!(users.all().len() == 1 && users.default_user().is_unrestricted() && !users.need_login());
    assert!(users.log_in(b"default", b"anything").is_some() && users.log_in(b"nobody", b"").is_none());
}
