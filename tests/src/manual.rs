//! Runs the sessions of a page of the manual, and compares the output.
//!
//! All `console` blocks of a page are one Bash session. A line that starts with `$ ` is a command, which a trailing
//! backslash continues, and the following lines are its output. There, `...` matches any text within a line, and a line
//! of just `...` matches any number of lines.
//!
//! The README has `sh` blocks instead, without `$ `. Each command must succeed, and print the text after `# prints`, if it has that
//! comment. A command that runs a node gets a terminal of its own there, so here it runs in the background.
//!
//! The session has its own network, so it can use the default ports, and its own process ids, so nothing outlives it.

use crate::process::{kill_with_test, new_folder, own_binary, remove_own_settings};
use crate::{matches, programs};
use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

/// Separates the outputs of two commands.
const SEPARATOR: &str = "\u{1e}\n";

/// A command of a page, and the output that the page shows.
struct Example {
    command: String,
    output: Vec<String>,
}

/// Functions for the commands of the README. `cargo run` runs the program under test.
const README_FUNCTIONS: &str = r#"
cargo() { [[ $1 == run && $2 == --release && ${3:---} == -- ]] && larder "${@:4}"; }
in_terminal() { local log; log=$(mktemp terminal-XXXX); ({ "$@"; echo "exited with $?"; } > "$log" 2>&1 &); }
wait_for_terminals() {
    for log in $(compgen -G 'terminal-*'); do
        until grep -q 'Ready to accept\|^exited' "$log"; do sleep 0.1; done
        grep -q 'Ready to accept' "$log" || cat "$log"
    done
}
"#;

/// Runs a page, given by its path from the root of the repository.
///
/// # Panics
///
/// If an output differs, or the page takes more than five minutes.
#[track_caller]
pub fn check_page(page: &str) {
    check_pages(&[page]);
}

/// Like [`check_page`], for several pages that a reader follows in one folder and one shell.
#[track_caller]
pub fn check_pages(pages: &[&str]) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut examples = Vec::new();
    for page in pages {
        let text = fs::read_to_string(root.join(page)).expect("the page exists");
        let found = if *page == "README.md" { readme_examples(&text) } else { console_examples(&text) };
        assert!(!found.is_empty(), "{page} has no session");
        examples.extend(found);
    }
    let page = pages.join(", ");
    let folder = new_folder();
    let printed = run(&examples, &root, &folder);
    fs::remove_dir_all(&folder).expect("the session has ended");
    let outputs: Vec<&str> = printed.split(SEPARATOR).collect();
    for (index, example) in examples.iter().enumerate() {
        let Example { command, output } = example;
        let seen: Vec<&str> = outputs[index].lines().collect();
        assert!(index + 1 < outputs.len(), "{page}: `{command}` did not end, after printing:\n{}", outputs[index]);
        let expected = output.join("\n");
        assert!(lines_match(output, &seen), "{page}: `{command}` printed:\n{}instead of:\n{expected}", outputs[index]);
    }
}

fn console_examples(page: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    for line in page.split("```").filter_map(|block| block.strip_prefix("console\n")).flat_map(str::lines) {
        match (line.strip_prefix("$ "), examples.last_mut()) {
            (Some(command), _) => examples.push(Example { command: command.to_owned(), output: Vec::new() }),
            (None, Some(last)) if last.command.ends_with('\\') => last.command += &format!("\n{line}"),
            (None, Some(last)) => last.output.push(line.to_owned()),
            (None, None) => panic!("a session starts with `{line}` instead of a command"),
        }
    }
    examples
}

fn readme_examples(page: &str) -> Vec<Example> {
    let mut examples = Vec::new();
    for block in page.split("```").filter_map(|block| block.strip_prefix("sh\n")) {
        for line in block.replace("\\\n", "").lines() {
            let (command, comment) = line.split_once(" # ").unwrap_or((line, ""));
            let example = if command.starts_with("cargo run") && !command.contains(" demo ") {
                Example { command: format!("in_terminal {command}"), output: Vec::new() }
            } else {
                let output = comment.strip_prefix("prints ").unwrap_or("...");
                let command = format!("wait_for_terminals; {command} && echo succeeded");
                Example { command, output: vec![output.to_owned(), "succeeded".to_owned()] }
            };
            examples.push(example);
        }
    }
    examples
}

/// Returns what the commands print.
fn run(examples: &[Example], root: &Path, folder: &Path) -> String {
    let bin = folder.join("bin");
    fs::create_dir(&bin).expect("the folder is new");
    symlink(own_binary(), bin.join("larder")).expect("the folder is new");
    // Pages show replies as on a terminal.
    let wrapper = format!("#!/bin/sh\nexec '{}' --no-raw \"$@\"\n", programs::REDIS_CLI.path().display());
    fs::write(bin.join("redis-cli"), wrapper).expect("the folder is new");
    fs::set_permissions(bin.join("redis-cli"), fs::Permissions::from_mode(0o755)).expect("the file exists");

    let mut script = format!(
        "PATH=$PWD/bin:$PATH; '{}' link set lo up; mkdir -p examples/shop; cp '{}'/examples/shop/*.{{sql,toml}} examples/shop\n",
        programs::IP.path().display(),
        root.display()
    );
    script += &format!(
        "mkdir examples/shop-postgres; cp '{}'/examples/shop-postgres/*.{{sh,sql,toml}} examples/shop-postgres\n",
        root.display()
    );
    script += &format!("cp -r '{0}'/cluster-configs .; cp '{0}'/examples/crowd.sh examples\n", root.display());
    script += README_FUNCTIONS;
    for Example { command, .. } in examples {
        script += &format!("{command}\n{}printf '{SEPARATOR}'\n", wait_for_node(command).unwrap_or_default());
    }
    fs::write(folder.join("session.sh"), script).expect("the folder is new");

    let output = File::create(folder.join("session.out")).expect("the folder is new");
    let mut session = Command::new("unshare");
    session.args(["--net", "--pid", "--kill-child", "timeout", "--signal=KILL", "300", "bash", "session.sh"]);
    session.current_dir(folder).stdin(Stdio::null()).stdout(output.try_clone().expect("it is open")).stderr(output);
    remove_own_settings(&mut session);
    kill_with_test(&mut session);
    session.status().expect("unshare is installed");
    fs::read_to_string(folder.join("session.out")).expect("the output is text")
}

/// If the command starts or stops a node, a line that waits for that. A reader does not type as fast as a script runs.
fn wait_for_node(command: &str) -> Option<String> {
    if command.contains("redis-cli shutdown") {
        return Some("while (: <>/dev/tcp/127.0.0.1/6379) 2>/dev/null; do sleep 0.05; done\n".to_owned());
    }
    let flags = command.strip_prefix("larder ")?.strip_suffix('&')?;
    let port = flags.split(' ').skip_while(|word| *word != "--port").nth(1).unwrap_or("6379");
    // A node that waits for its cluster leaves the connection queued.
    Some(format!(
        "until (: <>/dev/tcp/127.0.0.1/{port}) 2>/dev/null; do sleep 0.05; done\n\
         while timeout 1 redis-cli -p {port} ping 2>&1 | grep -q 'LOADING Redis'; do sleep 0.05; done\n"
    ))
}

fn lines_match(expected: &[String], seen: &[&str]) -> bool {
    match expected {
        [] => seen.is_empty(),
        [first, rest @ ..] if first == "..." => (0..=seen.len()).any(|skipped| lines_match(rest, &seen[skipped..])),
        [first, rest @ ..] => {
            let pattern = first.replace('\\', r"\\").replace('*', r"\*").replace('#', r"\#").replace("...", "*");
            seen.split_first().is_some_and(|(line, seen)| matches(&pattern, line) && lines_match(rest, seen))
        }
    }
}

#[test]
fn dots_stand_for_text_or_lines() {
    let fits = |expected: &str, seen: &str| {
        lines_match(&expected.lines().map(str::to_owned).collect::<Vec<_>>(), &seen.lines().collect::<Vec<_>>())
    };
    assert!(fits("1# ... up\n...\nend", "1# node up\na\nb\nend") && fits("a\n...", "a"));
    assert!(!fits("a ...", "a b\nc") && !fits("", "a") && !fits("a", "") && !fits("1#", "12") && !fits("...\na", "b"));
}
