//! Generates calls of every command from a node's replies to `COMMAND DOCS` and `COMMAND INFO`.
//!
//! A *form* is a call with placeholders for its keys, patterns and channels. A command has a form with its required
//! arguments, and one for each option or alternative that can affect permissions. Each form becomes several calls, whose
//! names start with `a:` or with `b:`. All have the hash tag `{t}`, so one node of a cluster has all keys.

use larder_client::resp::Reply;
use larder_client::slot;
use larder_tests::{TestClient, render, split};

pub type Words = Vec<String>;

const KEY: &str = "<key>";
const PATTERN: &str = "<pattern>";
/// A channel, or a prefix of keys.
const PREFIX: &str = "<prefix>";

/// Forms that the documentation does not yield: they repeat an argument, or combine options.
const MORE_FORMS: &[&str] = &[
    "cache.top KEYS",
    "cache.top BIG",
    "copy <key> <key> DB 1 REPLACE",
    "del <key> <key>",
    "json.mget <key> <key> $",
    "json.mset <key> $ 1 <key> $ 1",
    "mget <key> <key>",
    "migrate 127.0.0.1 none '' 0 1 KEYS <key> <key>",
    "mset <key> 1 <key> 1",
    "sort <key> BY nosort GET <pattern> STORE <key>",
    "xread STREAMS <key> <key> 0 0",
    "xreadgroup GROUP 1 1 STREAMS <key> >",
    "zunion 2 <key> <key>",
];

/// Administrative commands that neither stop nor reconfigure a node. The others run only where they are denied.
const HARMLESS: &[&str] =
    &["cache.advise", "cache.guard|del", "cache.guard|load", "cache.top", "hotkeys|get", "pfdebug"];

/// Other commands that run only where they are denied, since the next route needs the connection and the function.
const DISRUPTIVE: &[&str] = &["function|flush", "quit", "script|debug"];

pub struct Command {
    /// As in rules: `get`, `config|get`.
    pub name: String,
    pub group: String,
    /// Whether it may run with permission.
    pub is_safe: bool,
    pub needs_login: bool,
    pub calls: Vec<Call>,
}

pub struct Call {
    pub words: Words,
    /// The arguments that the documentation describes as keys.
    pub keys: Words,
}

/// Splits a line in the syntax of `redis-cli`.
pub fn words(line: &str) -> Words {
    split(line).into_iter().map(|word| String::from_utf8(word).unwrap()).collect()
}

/// All commands and subcommands of a node.
pub fn commands(node: &mut TestClient) -> Vec<Command> {
    let mut all = Vec::new();
    let docs = node.call("COMMAND DOCS");
    add_commands(node, docs.as_slice().unwrap(), &mut all);
    // Internal subcommands are only described when they are asked for by name.
    for name in node.call("COMMAND LIST FILTERBY PATTERN cluster|*").as_slice().unwrap().iter().map(render) {
        if !all.iter().any(|command| command.name == name) {
            let docs = node.call(&format!("COMMAND DOCS {name}"));
            add_commands(node, docs.as_slice().unwrap(), &mut all);
        }
    }
    assert!(all.iter().any(|command| command.name == "cluster|export"));
    assert!(all.len() > 400, "only {} commands", all.len());
    all
}

fn add_commands(node: &mut TestClient, docs: &[Reply], all: &mut Vec<Command>) {
    for pair in docs.chunks(2) {
        match list(&pair[1], "subcommands") {
            [] => all.push(command(node, render(&pair[0]), &pair[1])),
            subcommands => add_commands(node, subcommands, all),
        }
    }
}

fn command(node: &mut TestClient, name: String, docs: &Reply) -> Command {
    let reply = node.call(&format!("COMMAND INFO {name}"));
    let info = reply.as_slice().unwrap()[0].as_slice().unwrap();
    let has_flag = |flag: &str| info[2].as_slice().unwrap().iter().any(|known| render(known) == flag);
    // Options such as the `GET` of `SET` decide whether a key is read.
    let has_variable_flags = render(&info[8]).contains("variable_flags");
    let head = words(&name.replace('|', " "));
    let tails = forms_of_sequence(list(docs, "arguments"), has_variable_flags || name == "select");
    let mut forms: Vec<Words> = tails.into_iter().map(|tail| [head.clone(), tail].concat()).collect();
    forms.extend(MORE_FORMS.iter().map(|form| words(form)).filter(|form| form.starts_with(&head)));
    Command {
        group: text(docs, "group"),
        is_safe: HARMLESS.contains(&name.as_str()) || !(has_flag("admin") || DISRUPTIVE.contains(&name.as_str())),
        needs_login: !has_flag("no_auth"),
        calls: forms.iter().flat_map(|form| calls_of(form)).collect(),
        name,
    }
}

/// The calls in which no name, each single one, and all start with `b:`.
fn calls_of(form: &[String]) -> Vec<Call> {
    let places: Vec<usize> =
        (0..form.len()).filter(|at| [KEY, PATTERN, PREFIX].contains(&form[*at].as_str())).collect();
    let mut choices = vec![Vec::new()];
    choices.extend(places.iter().map(|at| vec![*at]));
    choices.extend((places.len() > 1).then(|| places.clone()));
    let call = |choice: Vec<usize>| {
        let mut call = Call { words: form.to_vec(), keys: Vec::new() };
        for &at in &places {
            let prefix = if choice.contains(&at) { 'b' } else { 'a' };
            let suffix = match form[at].as_str() {
                KEY if at == places[0] => "1",
                KEY => "2",
                PATTERN => "*",
                _ => "",
            };
            call.words[at] = format!("{prefix}:{{t}}{suffix}");
            if form[at] == KEY {
                call.keys.push(call.words[at].clone());
            }
        }
        call
    };
    choices.into_iter().map(call).collect()
}

/// The required arguments, followed by the forms that differ from them in one argument.
fn forms_of_sequence(args: &[Reply], tries_all: bool) -> Vec<Words> {
    let is_optional = |arg: &Reply| list(arg, "flags").iter().any(|flag| render(flag) == "optional");
    let choices = |arg: &Reply| match is_optional(arg) {
        false => forms_of_argument(arg, tries_all),
        true if tries_all || affects_permissions(arg) => [vec![Vec::new()], forms_of_argument(arg, tries_all)].concat(),
        true => vec![Vec::new()],
    };
    let each: Vec<Vec<Words>> = args.iter().map(choices).collect();
    let required: Vec<Words> = each.iter().map(|choices| choices[0].clone()).collect();
    let mut forms = vec![required.concat()];
    for (at, choices) in each.iter().enumerate() {
        for choice in &choices[1..] {
            let mut parts = required.clone();
            parts[at].clone_from(choice);
            forms.push(parts.concat());
        }
    }
    forms
}

fn forms_of_argument(arg: &Reply, tries_all: bool) -> Vec<Words> {
    let inner = list(arg, "arguments");
    let mut forms: Vec<Words> = match text(arg, "type").as_str() {
        "oneof" => {
            let tried = if tries_all || affects_permissions(arg) { inner } else { &inner[..1] };
            tried.iter().flat_map(|choice| forms_of_argument(choice, tries_all)).collect()
        }
        "block" => forms_of_sequence(inner, tries_all),
        "pure-token" => vec![Vec::new()],
        _ if is_database(arg) || tries_all && text(arg, "name") == "index" => vec![words("0"), words("1"), words("2")],
        _ => vec![vec![placeholder(arg).map_or_else(|| value(arg), str::to_owned)]],
    };
    if field(arg, "token").is_some() {
        for form in &mut forms {
            form.insert(0, text(arg, "token"));
        }
    }
    forms
}

fn affects_permissions(arg: &Reply) -> bool {
    placeholder(arg).is_some() || is_database(arg) || list(arg, "arguments").iter().any(affects_permissions)
}

fn is_database(arg: &Reply) -> bool {
    ["db", "destination-db", "index1", "index2"].contains(&text(arg, "name").as_str())
}

fn placeholder(arg: &Reply) -> Option<&'static str> {
    match (text(arg, "type").as_str(), text(arg, "name").as_str()) {
        ("key", _) => Some(KEY),
        ("pattern", _) => Some(PATTERN),
        (_, "channel" | "shardchannel" | "prefix") => Some(PREFIX),
        _ => None,
    }
}

/// A value with which most commands succeed, and none waits for long.
fn value(arg: &Reply) -> String {
    let value = match text(arg, "name").as_str() {
        "slot" => return slot::of(b"{t}").number().to_string(),
        "host" | "ip" => "127.0.0.1",
        // The port is invalid, so that no command opens a connection.
        "port" => "none",
        "timeout" if text(arg, "type") == "double" => "0.001",
        "script" => "return 1",
        "command" => "get",
        "tag" => "tag",
        "cursor" | "id" | "min" | "start" => "0",
        "count" | "end" | "max" | "stop" => "99",
        "seconds" => "1000",
        _ => "1",
    };
    value.to_owned()
}

/// A field of a map in RESP2.
fn field<'a>(map: &'a Reply, name: &str) -> Option<&'a Reply> {
    map.as_slice()?.chunks(2).find(|pair| pair[0].as_bytes() == Some(name.as_bytes())).map(|pair| &pair[1])
}

fn text(map: &Reply, name: &str) -> String {
    String::from_utf8_lossy(field(map, name).and_then(Reply::as_bytes).unwrap_or_default()).into_owned()
}

fn list<'a>(map: &'a Reply, name: &str) -> &'a [Reply] {
    field(map, name).and_then(Reply::as_slice).unwrap_or_default()
}
