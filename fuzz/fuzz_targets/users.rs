//! Fuzzes ACL rules, as in an aclfile.
//!
//! Every accepted user must survive a round trip through its text form, and no permission check may panic.

#![no_main]

use larder::internals::{CATALOG, OwnedWords, parse_users, table};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    larder::internals::add_commands();
    let Ok(users) = parse_users("fuzz", input, &CATALOG, false) else { return };
    for user in users {
        let line = [&b"user "[..], &user.name, b" ", &user.text()].concat();
        let reparsed = parse_users("fuzz", &line, &CATALOG, true).expect("a written user can be read");
        assert_eq!(reparsed, [user.clone()], "{}", line.escape_ascii());
        for call in [&["GET", "a"][..], &["MSET", "a", "1", "b", "2"], &["CONFIG", "GET", "x"], &["PUBLISH", "c", "x"]]
        {
            let owned = OwnedWords::of(call.iter().map(|word| word.as_bytes()).collect::<Vec<_>>().into_iter());
            let info = table::find(call[0].as_bytes()).expect("the command exists");
            let info = info.subcommand(call[1].as_bytes()).unwrap_or(info);
            let checked = user.check(info, owned.words(), 0);
            assert!(checked.is_ok() || !user.is_unrestricted());
        }
    }
});
