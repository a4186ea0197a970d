//! `COMMAND` and its subcommands.

use crate::table;
use larder_pipeline::testing::TestClient;

const UNKNOWN: &str = "-ERR Invalid command specified";

#[test]
fn command_info_has_ten_elements() {
    let mut client = TestClient::new();
    client.check(
        "COMMAND INFO get nosuch",
        "*2 *10 $3 get :2 *2 +readonly +fast :1 :1 :1 *3 +@read +@string +@fast *0 *1 *6 $5 flags *2 +RO +access $12 \
         begin_search *4 $4 type $5 index $4 spec *2 $5 index :1 $9 find_keys *4 $4 type $5 range $4 spec *6 $7 \
         lastkey :0 $7 keystep :1 $5 limit :0 *0 $-1",
    );
    client.check(
        "COMMAND INFO CLIENT|KILL client|nosuch get|x",
        "*3 *10 $11 client|kill :-3 *4 +admin +noscript +loading +stale :0 :0 :0 *4 +@admin +@slow +@dangerous \
         +@connection *0 *0 *0 $-1 $-1",
    );
    client.run("HELLO 3");
    client.check(
        "COMMAND INFO echo nosuch",
        "*2 *10 $4 echo :2 ~3 +loading +stale +fast :0 :0 :0 ~2 +@fast +@connection ~0 ~0 ~0 _",
    );
}

#[test]
fn command_lists_all_commands() {
    let mut client = TestClient::new();
    let count = table::all().len();
    assert!(client.run("COMMAND").starts_with(&format!("*{count}\r\n*10\r\n")));
    assert_eq!(client.run("COMMAND INFO"), client.run("COMMAND"));
    client.check("COMMAND COUNT", &format!(":{count}"));
    client.check("COMMAND COUNT x", "-ERR wrong number of arguments for 'command|count' command");
    client.check("COMMAND foo", "-ERR unknown subcommand 'foo'. Try COMMAND HELP.");
    assert!(client.run("COMMAND HELP").contains("+(no subcommand)\r\n"));
}

#[test]
fn command_list_filters_names() {
    let mut client = TestClient::new();
    assert!(client.run("COMMAND LIST").starts_with(&format!("*{}\r\n", table::all_with_subcommands().count())));
    client.check("COMMAND LIST FILTERBY PATTERN CLIENT|no-*", "*2 $15 client|no-evict $15 client|no-touch");
    client.check("command list filterby pattern ech[o]", "*1 $4 echo");
    client.check("COMMAND LIST FILTERBY MODULE x", "*0");
    client.check("COMMAND LIST FILTERBY ACLCAT nosuch", "*0");
    let fast = client.run("COMMAND LIST FILTERBY ACLCAT Connection");
    assert!(fast.contains("\r\nping\r\n") && fast.contains("\r\ncommand\r\n") && !fast.contains("\r\nget\r\n"));
    assert!(!fast.contains("\r\nclient\r\n"), "a command with subcommands is not in the category of its group");
    for line in ["COMMAND LIST x", "COMMAND LIST FILTERBY ACLCAT", "COMMAND LIST FILTERBY foo x"] {
        client.check(line, "-ERR syntax error");
    }
}

#[test]
fn documentation_is_a_map() {
    let mut client = TestClient::new();
    client.check("COMMAND DOCS nosuch", "*0");
    client.run("HELLO 3");
    client.check(
        "COMMAND DOCS CLIENT|PAUSE nosuch",
        "%1 $12 client|pause %5 $7 summary $87 Pauses all commands, or only those that may write, on all connections \
         for a given time. $5 since $5 3.0.0 $5 group $10 connection $10 complexity $4 O(1) $9 arguments *2 %3 $4 name \
         $7 timeout $4 type $7 integer $12 display_text $7 timeout %5 $4 name $4 mode $4 type $5 oneof $5 since $5 \
         6.2.0 $5 flags ~1 +optional $9 arguments *2 %4 $4 name $5 write $4 type $10 pure-token $12 display_text $5 \
         write $5 token $5 WRITE %4 $4 name $3 all $4 type $10 pure-token $12 display_text $3 all $5 token $3 ALL",
    );
    let quit = client.run("COMMAND DOCS quit");
    assert!(
        quit.contains("$9\r\ndoc_flags\r\n~1\r\n+deprecated\r\n$16\r\ndeprecated_since\r\n$5\r\n7.2.0\r\n"),
        "{quit}"
    );
    let get = client.run("COMMAND DOCS get");
    assert!(get.contains("$12\r\ndisplay_text\r\n$3\r\nkey\r\n$14\r\nkey_spec_index\r\n:0\r\n"), "{get}");
    let container = client.run("COMMAND DOCS command");
    assert!(container.contains("$11\r\nsubcommands\r\n%7\r\n$13\r\ncommand|count\r\n%4\r\n"), "{container}");
    assert!(client.run("COMMAND DOCS").starts_with(&format!("%{}\r\n", table::all().len())));
}

#[test]
fn getkeys_finds_the_keys() {
    let mut client = TestClient::new();
    client.check("COMMAND GETKEYS GET a", "*1 $1 a");
    client.check("COMMAND GETKEYSANDFLAGS get a", "*1 *2 $1 a *2 +RO +access");
    client.check("COMMAND GETKEYS nosuch a", UNKNOWN);
    client.check("COMMAND GETKEYS CLIENT nosuch", UNKNOWN);
    client.check("COMMAND GETKEYS CLIENT", "-ERR The command has no key arguments");
    client.check("COMMAND GETKEYS ping", "-ERR The command has no key arguments");
    client.check("COMMAND GETKEYS get", "-ERR Invalid number of arguments specified for command");
    for wrong in
        ["SINTERCARD 0 a LIMIT", "LMPOP 5 a LEFT", "ZUNIONSTORE to 0 a", "BLMPOP x x a LEFT", "XREAD COUNT 2 a 0"]
    {
        client.check(&format!("COMMAND GETKEYS {wrong}"), "-ERR Invalid arguments specified for command");
    }
    for keyless in ["EVAL script 0", "EVAL script 2 a", "EVALSHA_RO sha x"] {
        client.check(&format!("COMMAND GETKEYS {keyless}"), "*0");
    }
    client.check("COMMAND GETKEYS", "-ERR wrong number of arguments for 'command|getkeys' command");
}

#[test]
fn internal_subcommands_are_in_neither_the_docs_nor_the_help() {
    let mut client = TestClient::in_cluster();
    let docs = client.run("COMMAND DOCS cluster");
    assert!(docs.contains("cluster|nodes") && !docs.contains("cluster|forward"), "{docs}");
    let help = client.run("CLUSTER HELP");
    assert!(help.contains("NODES") && !help.contains("FORWARD"), "{help}");
}
