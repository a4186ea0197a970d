//! The process as operators and service managers see it: startup, output and exit.

use larder_client::connection::Connection;
use larder_client::resp::Reply;
use larder_tests::small_disk::{SmallDisk, with_small_disks};
use larder_tests::{Launch, Node, free_address, load, programs, wait_until};
use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::process::Command;

const LIMITS_BEFORE_LOGIN: [(&str, &str); 2] = [
    ("*11\r\n", "ERR Protocol error: unauthenticated multibulk length"),
    ("*2\r\n$3\r\nGET\r\n$16385\r\n", "ERR Protocol error: unauthenticated bulk length"),
];

/// Runs the program, expects exit code 1, and returns its stderr.
#[track_caller]
fn refused(launch: Launch) -> String {
    let ended = launch.run();
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    assert_eq!(ended.stdout, "", "errors go to stderr");
    ended.stderr
}

/// Runs the program, expects it to succeed, and returns what it prints.
#[track_caller]
fn printed(args: &str) -> String {
    let ended = Launch::new().args(args).run();
    assert!(ended.status.success() && ended.stderr.is_empty(), "{args}: {ended:?}");
    ended.stdout
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

/// A launch on a free loopback port.
fn launch() -> Launch {
    let launch = Launch::new();
    let port = launch.port();
    launch.args(&format!("--port {port} --bind 127.0.0.1"))
}

#[test]
fn the_startup_log_has_the_address_and_main_settings() {
    let launch = launch().args("--workers 2 --maxmemory 64mb --maxmemory-policy allkeys-lfu");
    let port = launch.port();
    let node = launch.node();
    let address = format!("127.0.0.1:{port}");
    has(&node.log(), &["ready", &address, "64.0 MiB", "allkeys-lfu", "workers=2", env!("CARGO_PKG_VERSION")]);
}

/// The `maxmemory` of the node at a port, in bytes.
fn memory_at(port: u16) -> u64 {
    let mut connection = Connection::open(("127.0.0.1", port)).expect("the node listens");
    let reply = connection.call(&["CONFIG", "GET", "maxmemory"]).expect("it answers");
    let value = reply.as_slice().and_then(|pair| pair.get(1)?.as_bytes()).expect("it is a pair");
    String::from_utf8_lossy(value).parse().expect("it is a number")
}

#[test]
fn nodes_that_are_started_together_share_the_memory_and_end_together() {
    let launch = Launch::new();
    let ports = [launch.port(), free_address().port(), free_address().port()];
    let node = |at: usize, memory: &str| {
        let port = ports[at];
        format!("{memory}[network]\nbind = [\"127.0.0.1\"]\nport = {port}\n[persistence]\nsave = \"\"\n")
    };
    let launch = launch.file("node-1.toml", node(0, "")).file("node-2.toml", node(1, ""));
    let together = launch.file("node-3.toml", node(2, "[memory]\nmaxmemory = \"64mb\"\n")).args("up .").node();
    wait_until("all nodes listen", || ports.iter().all(|port| TcpStream::connect(("127.0.0.1", *port)).is_ok()));
    let single = self::launch();
    let port = single.port();
    let _single = single.node();
    let alone = memory_at(port);
    assert_eq!(ports.map(memory_at), [alone / 3, alone / 3, 64 << 20]);
    // It is killed.
    drop(together);
    wait_until("no node listens", || ports.iter().all(|port| TcpStream::connect(("127.0.0.1", *port)).is_err()));
}

#[test]
fn versions_and_help_are_printed() {
    for flag in ["--version", "-v"] {
        has(&printed(flag), &["Larder", env!("CARGO_PKG_VERSION")]);
    }
    let help = printed("--help");
    for name in ["--port", "--bind", "--workers", "--maxmemory", "--requirepass", "appendonly"] {
        has(&help, &[name]);
    }
    has(&help, &["seconds", "[default: 6379", "config"]);
}

#[test]
fn settings_are_explained() {
    let all = printed("config explain");
    has(&all, &["[network]", "port", "6379", "maxmemory-policy", "larder", "default"]);
    let one = printed("--port 7777 config explain port");
    has(&one, &["7777", "--port", "LARDER_PORT", "0 to 65535"]);
    let json = printed("config explain timeout --json");
    has(&json, &[r#""name":"timeout""#, r#""unit":"seconds""#, r#""default":"0""#]);
    let all = printed("config explain --json");
    assert!(all.trim_start().starts_with('[') && all.trim_end().ends_with(']'), "{all}");
}

#[test]
fn explaining_names_where_a_value_is_from_and_hides_passwords() {
    let launch =
        Launch::new().file("node.toml", "[clients]\nmaxclients = 77\n[security]\nrequirepass = \"hush-hush\"\n");
    let ended = launch.env("LARDER_TIMEOUT", "9").args("node.toml config explain").run();
    assert!(ended.status.success(), "{ended:?}");
    let line = |name: &str| {
        let line = ended.stdout.lines().find(|line| line.split_whitespace().next() == Some(name));
        line.unwrap_or_else(|| panic!("no {name} in {}", ended.stdout)).to_owned()
    };
    has(&line("maxclients"), &["77", "node.toml:2"]);
    has(&line("timeout"), &["9 seconds", "LARDER_TIMEOUT"]);
    assert!(!ended.stdout.contains("hush-hush"), "{}", ended.stdout);
}

#[test]
fn a_toml_file_configures_a_node() {
    let launch = Launch::new();
    let text =
        format!("[network]\nport = {}\n[clients]\nmaxclients = 100\n[memory]\nmaxmemory = \"10mb\"\n", launch.port());
    let mut node = launch.file("node.toml", text).args("node.toml").node();
    node.check("CONFIG GET maxclients", r#"["maxclients", "100"]"#);
    node.check("CONFIG GET maxmemory", r#"["maxmemory", "10485760"]"#);
    node.check("CONFIG SET maxclients 200", "OK");
    node.check("CONFIG REWRITE", "OK");
    let written = std::fs::read_to_string(node.folder().join("node.toml")).unwrap();
    has(&written, &["maxclients = 200", "10mb"]);
}

#[test]
fn a_redis_conf_configures_a_node() {
    let launch = Launch::new();
    let text = format!(
        "# from before\nport {}\nbind 127.0.0.1\nsave 900 1\nactivedefrag yes\nmaxmemory 10mb\nmaxmemory-policy allkeys-lru\n\
         io-threads 4\nclient-output-buffer-limit normal 1mb 512kb 10\n",
        launch.port()
    );
    let mut node = launch.file("redis.conf", text).args("redis.conf --maxclients 50").node();
    node.check("CONFIG GET maxmemory-policy", r#"["maxmemory-policy", "allkeys-lru"]"#);
    node.check("CONFIG GET maxclients", r#"["maxclients", "50"]"#);
    node.check_matches(
        "CONFIG GET client-output-buffer-limit",
        r#"["client-output-buffer-limit", "normal 1048576 524288 10 *"]"#,
    );
    let log = node.log();
    has(&log, &["redis.conf:5", "'activedefrag' is accepted but has no effect", "workers=4"]);
    assert_eq!(log.matches("'activedefrag'").count(), 1, "once is enough:\n{log}");
    node.check("CONFIG GET save", r#"["save", "900 1"]"#);
}

#[test]
fn environment_variables_configure_a_node_and_flags_override_them() {
    let launch = Launch::new();
    let port = launch.port().to_string();
    let mut node =
        launch.env("LARDER_PORT", &port).env("LARDER_MAXCLIENTS", "60").env("LARDER_HZ", "20").args("--hz 30").node();
    node.check("CONFIG GET maxclients", r#"["maxclients", "60"]"#);
    node.check("CONFIG GET hz", r#"["hz", "30"]"#);
}

#[test]
fn invalid_settings_are_reported_with_their_location_and_allowed_values() {
    let toml = "[network]\nprot = 1\nport = \"x\"\n[memory]\nmaxmemory-policy = \"allkeys-lur\"\n";
    let stderr = refused(Launch::new().file("node.toml", toml).args("node.toml"));
    has(&stderr, &["node.toml:2", "prot", "did you mean port?"]);
    has(&stderr, &["node.toml:3", "'x'", "0 to 65535"]);
    has(&stderr, &["node.toml:5", "allkeys-lur", "allkeys-larder", "noeviction"]);
    let conf = "port 7000\nmaxmemroy 10mb\ntimeout abc\n";
    let stderr = refused(Launch::new().file("redis.conf", conf).args("redis.conf"));
    has(&stderr, &["redis.conf:2", "did you mean maxmemory?", "redis.conf:3", "'abc'", "seconds"]);
    let stderr = refused(Launch::new().args("--prot 7000"));
    has(&stderr, &["--prot", "did you mean --port?"]);
    let stderr = refused(Launch::new().args("--workers 0"));
    has(&stderr, &["--workers", "'0'", "1 to 1024"]);
    let stderr = refused(Launch::new().env("LARDER_PORT", "many"));
    has(&stderr, &["LARDER_PORT", "'many'", "0 to 65535"]);
    let stderr = refused(Launch::new().args("absent.toml"));
    has(&stderr, &["absent.toml", "cannot read"]);
    let stderr = refused(Launch::new().file("node.toml", "[network\nport = 1\n").args("node.toml"));
    has(&stderr, &["node.toml:1"]);
    let stderr = refused(Launch::new().args("config explain prot"));
    has(&stderr, &["prot", "did you mean port?"]);
}

#[test]
fn folders_and_log_files_that_cannot_be_used_are_named() {
    let stderr = refused(launch().args("--dir absent/folder"));
    has(&stderr, &["absent/folder", "--data-dir"]);
    let stderr = refused(launch().args("--logfile absent/server.log"));
    has(&stderr, &["absent/server.log", "--logfile"]);
}

#[test]
fn a_port_in_use_is_reported() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let stderr = refused(Launch::new().args(&format!("--port {} --bind 127.0.0.1", address.port())));
    has(&stderr, &[&address.to_string(), "taken", "--port"]);
}

#[test]
fn a_signal_stops_a_node_after_in_flight_requests_are_answered() {
    const GETS: usize = 10_000;
    for signal in ["TERM", "INT"] {
        // On a busy machine, the clients are slow to read all replies.
        let mut node = launch().args("--workers 2 --shutdown-timeout 60").node();
        let value = "x".repeat(1000);
        node.check(&format!("SET k {value}"), "OK");
        let mut busy: Vec<_> = (0..4).map(|_| node.connect()).collect();
        let wire = load::requests(GETS, |_| vec!["GET", "k"]);
        std::thread::scope(|scope| {
            // The requests are in flight when the signal arrives, and the node has not read all of them.
            for client in &mut busy {
                client.send_raw(&wire);
            }
            node.signal(signal);
            for client in &mut busy {
                scope.spawn(|| {
                    for _ in 0..GETS {
                        client.expect(&value);
                    }
                    client.expect_closed();
                });
            }
        });
        assert_eq!(node.wait_for_exit().code(), Some(0));
        has(&node.log(), &[&format!("SIG{signal}"), "stopped"]);
    }
}

#[test]
fn signals_are_handled_as_soon_as_a_node_listens() {
    // Hitting the startup window is a race, so try several times.
    for _ in 0..20 {
        let mut node = launch().reachable_node();
        node.terminate();
        assert_eq!(node.wait_for_exit().code(), Some(0));
        has(&node.log(), &["SIGTERM", "stopped"]);
    }
}

#[test]
fn signals_other_than_term_and_int_are_ignored() {
    for signal in ["HUP", "PIPE", "ALRM", "XFSZ"] {
        let mut node = launch().node();
        node.signal(signal);
        node.terminate();
        assert_eq!(node.wait_for_exit().code(), Some(0), "SIG{signal} has ended it");
    }
}

#[test]
fn a_second_interrupt_ends_a_node_at_once() {
    let mut node = launch().node();
    // Nothing reads the pipe that it saves to, so the save never ends.
    let file = node.folder().join(format!("temp-{}.rdb", node.process_id()));
    assert!(Command::new("mkfifo").arg(&file).status().is_ok_and(|status| status.success()), "a pipe can be made");
    node.signal("INT");
    wait_until("the first signal is handled", || node.log().contains("SIGINT received: "));
    node.signal("INT");
    assert_eq!(node.wait_for_exit().code(), Some(1), "{}", node.log());
    has(&node.log(), &["SIGINT received again"]);
}

#[test]
#[cfg_attr(missing = "prlimit", ignore = "needs prlimit")]
fn a_file_size_limit_fails_a_snapshot_and_not_the_node() {
    let mut node = launch().node();
    node.call_words(&["SET", "k", &"long text ".repeat(100_000)]);
    node.check("CONFIG SET rdbcompression no", "OK");
    let id = node.process_id().to_string();
    let limited = programs::PRLIMIT.command().args(["--fsize=100000", "--pid", &id]).status();
    assert!(limited.is_ok_and(|status| status.success()), "prlimit can limit the node");
    node.check_matches("SAVE", "ERR cannot write *File too large*");
    node.check("STRLEN k", "1000000");
}

#[test]
fn a_paused_client_does_not_delay_shutdown() {
    let mut node = launch().args("--shutdown-timeout 600").node();
    let mut paused = node.connect();
    node.check("CLIENT PAUSE 600000 WRITE", "OK");
    let id = paused.int("CLIENT ID");
    paused.send("SET k v");
    wait_until("the request is there", || node.text(&format!("CLIENT LIST ID {id}")).contains("qbuf=27"));
    node.terminate();
    assert_eq!(node.wait_for_exit().code(), Some(0));
}

#[test]
fn shutdown_exits_with_status_zero() {
    for command in ["SHUTDOWN NOSAVE", "SHUTDOWN", "SHUTDOWN NOW FORCE"] {
        let mut node = launch().node();
        node.send(command);
        node.expect_closed();
        assert_eq!(node.wait_for_exit().code(), Some(0), "{command}");
    }
}

#[test]
fn redis_server_flags_work() {
    let launch = Launch::new();
    let (port, folder) = (launch.port(), launch.folder().to_str().unwrap().to_owned());
    // `--data-dir` is what Larder itself calls `--dir`.
    let flags = format!("--save '' --appendonly no --dir {folder} --requirepass secret --port {port} --bind 127.0.0.1");
    let mut node = launch.args(&flags).node();
    node.check("PING", "NOAUTH Authentication required.");
    node.check("AUTH wrong", "WRONGPASS invalid username-password pair or user is disabled.");
    node.check("AUTH secret", "OK");
    node.check("CONFIG GET dir", &format!(r#"["dir", "{folder}"]"#));
    node.check("CONFIG GET save", r#"["save", ""]"#);
}

#[test]
fn a_log_file_takes_the_log() {
    let node = launch().args("--logfile node.log").node();
    let log = node.folder().join("node.log");
    wait_until("the log is written", || std::fs::read_to_string(&log).is_ok_and(|text| text.contains("ready")));
    assert_eq!(node.log(), "", "nothing goes to standard output then");
    let text = std::fs::read_to_string(&log).unwrap();
    assert!(!text.contains('\x1b'), "colours are for terminals: {text:?}");
}

#[test]
fn a_relative_log_file_is_in_the_data_directory() {
    let launch = launch().args("--dir data --logfile node.log");
    std::fs::create_dir(launch.folder().join("data")).unwrap();
    let node = launch.node();
    let (log, old) = (node.folder().join("data/node.log"), node.folder().join("node.log"));
    wait_until("the log is written", || std::fs::read_to_string(&log).is_ok_and(|text| text.contains("ready")));
    assert!(!old.exists());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn passwords_among_the_arguments_are_not_shown() {
    let node = launch().args("--requirepass hush-1 --masterauth=hush-2 --cluster-secret hush-3 --maxclients 77").node();
    let shown = std::fs::read_to_string(format!("/proc/{}/cmdline", node.process_id())).expect("Linux has /proc");
    assert!(!shown.contains("hush"), "{shown:?}");
    has(&shown, &["--requirepass\0xxxxxx\0--masterauth=xxxxxx\0", "--maxclients\x0077"]);
    let mut client = node.connect();
    client.check("AUTH hush-1", "OK");
    client.check("CONFIG GET masterauth", r#"["masterauth", "hush-2"]"#);
}

#[test]
fn a_node_that_works_in_another_folder_rewrites_its_configuration() {
    let launch = Launch::new();
    let text = format!("port = {}\ndir = \"data\"\n", launch.port());
    std::fs::create_dir(launch.folder().join("data")).unwrap();
    let mut node = launch.file("node.toml", &text).args("node.toml --enable-protected-configs yes").node();
    let data = node.folder().join("data");
    node.check("CONFIG GET dir", &format!("[\"dir\", \"{}\"]", data.display()));
    node.check("CONFIG SET maxclients 77", "OK");
    node.check("CONFIG REWRITE", "OK");
    let written = || std::fs::read_to_string(node.folder().join("node.toml")).unwrap();
    assert!(written().contains("maxclients = 77") && written().starts_with(&text), "{}", written());
    // A relative folder is one in that folder, and must be found at the next start.
    std::fs::create_dir(data.join("inner")).unwrap();
    let mut client = node.connect();
    client.check("CONFIG SET dir inner", "OK");
    client.check("CONFIG REWRITE", "OK");
    has(&written(), &[&format!("dir = \"{}\"", data.join("inner").display())]);
}

/// Makes a node log one line.
#[track_caller]
fn log_line(node: &mut Node) {
    log_lines(node, 1);
}

fn log_lines(node: &mut Node, count: usize) {
    for sent in (0..count).step_by(100) {
        let batch = (count - sent).min(100);
        node.send_raw("CONFIG SET crash-log-enabled no\r\n".repeat(batch));
        (0..batch).for_each(|_| node.expect("OK"));
    }
}

#[test]
fn a_rotated_log_file_is_recreated() {
    let mut node = launch().args("--logfile node.log").node();
    let log = node.folder().join("node.log");
    let (moved, read) = (node.folder().join("node.log.1"), |path| std::fs::read_to_string(path).unwrap_or_default());
    wait_until("it has started", || read(&log).contains("ready"));
    std::fs::rename(&log, &moved).unwrap();
    log_line(&mut node);
    assert!(
        read(&log).contains("CONFIG SET") && !read(&moved).contains("CONFIG SET"),
        "{} {}",
        read(&log),
        read(&moved)
    );
    // Rotation with `copytruncate` truncates the open file.
    std::fs::File::options().write(true).open(&log).unwrap().set_len(0).unwrap();
    log_line(&mut node);
    let text = read(&log);
    assert!(text.lines().count() == 1 && !text.contains('\0'), "{text:?}");
}

#[test]
fn a_stalled_log_reader_does_not_block_the_node() {
    const LINES: usize = 10_000;
    let (mut reader, writer) = std::io::pipe().unwrap();
    let mut node = launch().output(writer).node();
    log_lines(&mut node, LINES);
    node.check("SAVE", "OK");
    // When reading resumes, the buffered lines arrive, followed by the count of dropped ones.
    let mut text = Vec::new();
    let mut buffer = [0; 64 << 10];
    wait_until("the loss is reported", || {
        log_line(&mut node);
        let read = reader.read(&mut buffer).unwrap();
        text.extend_from_slice(&buffer[..read]);
        String::from_utf8_lossy(&text).contains("log lines were lost")
    });
    // These fill the pipe again.
    log_lines(&mut node, LINES / 5);
    node.terminate();
    assert_eq!(node.wait_for_exit().code(), Some(0));
}

#[test]
#[cfg_attr(missing = "namespaces", ignore = "needs namespaces")]
fn a_log_file_on_a_full_disk_loses_lines_and_no_more() {
    with_small_disks(|| {
        let holder = Launch::new();
        let disk = SmallDisk::mount(holder.folder(), 100);
        let log = holder.folder().join("node.log");
        let mut node = launch().args(&format!("--logfile {}", log.display())).node();
        disk.fill();
        (0..100).for_each(|_| log_line(&mut node));
        disk.make_room();
        log_line(&mut node);
        let text = std::fs::read_to_string(&log).unwrap();
        has(&text, &["log lines were lost"]);
        assert!(text.lines().all(|line| line.starts_with("20")), "lines begin with the time:\n{text}");
    });
}

#[test]
fn a_closed_log_pipe_does_not_block_the_node() {
    let (reader, writer) = std::io::pipe().unwrap();
    let mut node = launch().output(writer).node();
    drop(reader);
    (0..10).for_each(|_| log_line(&mut node));
    node.check("SAVE", "OK");
    node.terminate();
    assert_eq!(node.wait_for_exit().code(), Some(0));
}

#[test]
fn a_password_guards_everything_from_the_first_byte() {
    let mut node = launch().args("--requirepass secret").node();
    for command in ["GET k", "INFO", "CONFIG GET *", "FLUSHALL", "CLIENT LIST", "SHUTDOWN NOSAVE", "MONITOR", "COMMAND"]
    {
        node.check(command, "NOAUTH Authentication required.");
    }
    node.check("HELLO 3", "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time");
    for (bytes, text) in LIMITS_BEFORE_LOGIN {
        let mut unauthenticated = node.connect();
        unauthenticated.send_raw(bytes);
        unauthenticated.expect(text);
        unauthenticated.expect_closed();
    }
    node.check("AUTH default secret", "OK");
    let words: Vec<_> = std::iter::once("MSET".into()).chain((0..40).map(|number| format!("word:{number}"))).collect();
    assert_eq!(node.call_words(&words), Reply::Simple("OK".into()));
    let long = vec![b'x'; 100_000];
    assert_eq!(node.call_words(&[&b"SET"[..], b"k", &long]), Reply::Simple("OK".into()));
    // A pipeline may authenticate midway.
    let mut client = node.connect();
    client.send_raw("GET word:0\r\nAUTH secret\r\nGET word:0\r\n");
    client.expect("NOAUTH Authentication required.");
    client.expect("OK");
    client.expect("word:1");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn the_limit_of_open_files_is_raised_for_the_clients() {
    let node = launch().args("--maxclients 5000").node();
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.process_id()));
    let limits = limits.expect("Linux has /proc");
    let line = limits.lines().find(|line| line.starts_with("Max open files")).expect("the kernel lists all limits");
    let numbers: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [soft, hard] = numbers[..] else { panic!("{line}") };
    assert!(soft >= hard.min(5000 + 32), "{line}");
}

#[test]
fn maxclients_is_reduced_to_what_the_limit_of_open_files_allows() {
    let mut node = launch().args("--workers 2").open_files(200).node();
    has(&node.log(), &["maxclients is reduced from 10000 to 124", "200 open files"]);
    node.check("CONFIG GET maxclients", r#"["maxclients", "124"]"#);
    assert_eq!(node.info("maxclients").as_deref(), Some("124"));
    let refusal = "ERR CONFIG SET failed (possibly related to argument 'maxclients') - The operating system is not able to handle the \
                   specified number of clients, try with 124";
    node.check("CONFIG SET maxclients 125", refusal);
    node.check("CONFIG GET maxclients", r#"["maxclients", "124"]"#);
    node.check("CONFIG SET maxclients 124", "OK");
    // Together with the node's first connection, these reach the limit.
    let mut clients: Vec<_> = (1..124).map(|_| node.connect()).collect();
    clients.iter_mut().for_each(|client| client.check("PING", "PONG"));
    for _ in 0..20 {
        let mut surplus = node.connect();
        surplus.expect("ERR max number of clients reached");
        surplus.expect_closed();
    }
    assert_eq!(node.info_number("rejected_connections"), 20);
    node.check("SET k v", "OK");
    node.check("SAVE", "OK");
    node.check("SET k w", "OK");
}

#[test]
fn a_too_low_open_files_limit_is_reported() {
    let stderr = refused(launch().args("--workers 2").open_files(60));
    has(&stderr, &["the system allows 60 open files", "needs at least 77", "ulimit -n"]);
}

#[test]
fn a_node_without_descriptors_for_all_its_threads_does_not_start() {
    for first_leaked in [20, 27, 34] {
        let launch = launch().args("--workers 12 --maxclients 10").open_files(200);
        let stderr = refused(launch.leaked_descriptors(first_leaked..200));
        has(&stderr, &["cannot create the event loops of the node: Too many open files", "ulimit -n"]);
        assert!(!stderr.contains("panicked"), "{stderr}");
    }
}

#[test]
fn a_node_that_cannot_take_part_in_its_cluster_exits_with_a_failure() {
    use larder_cluster::consensus::MemberId;
    use larder_cluster::consensus::journal::{Journal, JournalOwner, JournalStart, LockedFolder};
    use larder_cluster::{id::Id, identity::NodeIdentity};
    let bus_port = free_address().port();
    let launch = launch().args(&format!("--cluster-enabled yes --bus-port {bus_port}"));
    // The files are intact, but the topology in them is one that this version cannot read.
    let open = |name: &str| LockedFolder::open(&launch.folder().join(name)).unwrap();
    let (cluster, node, member) = (Id::new([1; 20]), Id::new([2; 20]), MemberId(1));
    NodeIdentity { node, membership: Some((cluster, member.0)) }.save(&mut open("cluster")).unwrap();
    let start = JournalStart::Found { voters: [member].into(), state: vec![0xff; 64] };
    Journal::create(open("cluster/log"), JournalOwner { cluster, node, member }, start).unwrap();
    let ended = launch.run();
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    has(&ended.stderr, &["cannot take part in its cluster", "Run the same version as the other nodes"]);
}

#[test]
fn the_reason_for_not_using_io_uring_is_reported() {
    let mut node = launch().args("--workers 2 --io-uring no").node();
    let why = "turned off by the io-uring setting";
    assert_eq!(node.info("larder_io_uring"), Some(format!("no, {why}")));
    assert_eq!(node.log().matches(why).count(), 1, "{}", node.log());
}
