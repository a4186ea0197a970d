//! Tests of server commands over a connection. The expected replies come from a Redis server.

use crate::table;
use larder_operations::tick;
use larder_pipeline::testing::TestClient;
use larder_store::{Eviction, StoreOptions};
use std::sync::atomic::Ordering::Relaxed;

fn fields_of(reply: &str, section: &str) -> Vec<String> {
    let lines = reply.lines().skip_while(|line| *line != format!("# {section}")).skip(1);
    let lines = lines.take_while(|line| !line.is_empty());
    lines.map(|line| line.split(':').next().unwrap_or_default().to_owned()).collect()
}

fn value_of(reply: &str, field: &str) -> String {
    let line = reply.lines().find_map(|line| line.strip_prefix(&format!("{field}:")));
    line.unwrap_or_else(|| panic!("INFO has no {field}")).to_owned()
}

/// The fields of Redis in their order, which exporters and clients depend on.
const REDIS_FIELDS: &[(&str, &str)] = &[
    (
        "Server",
        "redis_version redis_git_sha1 redis_git_dirty redis_build_id redis_mode os arch_bits monotonic_clock \
         multiplexing_api atomicvar_api gcc_version process_id process_supervised run_id tcp_port server_time_usec \
         uptime_in_seconds uptime_in_days hz configured_hz lru_clock executable config_file io_threads_active listener0",
    ),
    (
        "Clients",
        "connected_clients cluster_connections maxclients client_recent_max_input_buffer \
         client_recent_max_output_buffer blocked_clients tracking_clients pubsub_clients watching_clients \
         clients_in_timeout_table total_watched_keys total_blocking_keys total_blocking_keys_on_nokey",
    ),
    (
        "Memory",
        "used_memory used_memory_human used_memory_rss used_memory_rss_human used_memory_peak used_memory_peak_human \
         used_memory_peak_perc used_memory_overhead used_memory_startup used_memory_dataset used_memory_dataset_perc \
         allocator_allocated allocator_active allocator_resident total_system_memory total_system_memory_human \
         used_memory_lua used_memory_vm_eval used_memory_lua_human used_memory_scripts_eval number_of_cached_scripts \
         number_of_functions number_of_libraries used_memory_vm_functions used_memory_vm_total \
         used_memory_vm_total_human used_memory_functions used_memory_scripts used_memory_scripts_human maxmemory \
         maxmemory_human maxmemory_policy allocator_frag_ratio allocator_frag_bytes allocator_rss_ratio \
         allocator_rss_bytes rss_overhead_ratio rss_overhead_bytes mem_fragmentation_ratio mem_fragmentation_bytes \
         mem_not_counted_for_evict mem_replication_backlog mem_total_replication_buffers mem_clients_slaves \
         mem_clients_normal mem_cluster_links mem_aof_buffer mem_allocator active_defrag_running \
         lazyfree_pending_objects lazyfreed_objects",
    ),
    (
        "Persistence",
        "loading async_loading current_cow_peak current_cow_size current_cow_size_age current_fork_perc \
         current_save_keys_processed current_save_keys_total rdb_changes_since_last_save rdb_bgsave_in_progress \
         rdb_last_save_time rdb_last_bgsave_status rdb_last_bgsave_time_sec rdb_current_bgsave_time_sec rdb_saves \
         rdb_last_cow_size rdb_last_load_keys_expired rdb_last_load_keys_loaded aof_enabled aof_rewrite_in_progress \
         aof_rewrite_scheduled aof_last_rewrite_time_sec aof_current_rewrite_time_sec aof_last_bgrewrite_status \
         aof_rewrites aof_rewrites_consecutive_failures aof_last_write_status aof_last_cow_size module_fork_in_progress \
         module_fork_last_cow_size",
    ),
    (
        "Stats",
        "total_connections_received total_commands_processed instantaneous_ops_per_sec total_net_input_bytes \
         total_net_output_bytes total_net_repl_input_bytes total_net_repl_output_bytes instantaneous_input_kbps \
         instantaneous_output_kbps instantaneous_input_repl_kbps instantaneous_output_repl_kbps rejected_connections \
         sync_full sync_partial_ok sync_partial_err expired_subkeys expired_keys expired_stale_perc \
         expired_time_cap_reached_count \
         expire_cycle_cpu_milliseconds evicted_keys evicted_clients evicted_scripts total_eviction_exceeded_time \
         current_eviction_exceeded_time keyspace_hits keyspace_misses pubsub_channels pubsub_patterns \
         pubsubshard_channels latest_fork_usec total_forks migrate_cached_sockets slave_expires_tracked_keys \
         active_defrag_hits active_defrag_misses active_defrag_key_hits active_defrag_key_misses \
         total_active_defrag_time current_active_defrag_time tracking_total_keys tracking_total_items \
         tracking_total_prefixes unexpected_error_replies total_error_replies dump_payload_sanitizations \
         total_reads_processed total_writes_processed io_threaded_reads_processed io_threaded_writes_processed \
         client_query_buffer_limit_disconnections client_output_buffer_limit_disconnections \
         reply_buffer_shrinks reply_buffer_expands eventloop_cycles eventloop_duration_sum eventloop_duration_cmd_sum \
         instantaneous_eventloop_cycles_per_sec instantaneous_eventloop_duration_usec acl_access_denied_auth \
         acl_access_denied_cmd acl_access_denied_key acl_access_denied_channel acl_access_denied_db \
         acl_access_denied_tls_cert",
    ),
    (
        "Replication",
        "role connected_slaves master_failover_state master_replid master_replid2 master_repl_offset \
         second_repl_offset repl_backlog_active repl_backlog_size repl_backlog_first_byte_offset repl_backlog_histlen",
    ),
    (
        "CPU",
        "used_cpu_sys used_cpu_user used_cpu_sys_children used_cpu_user_children used_cpu_sys_main_thread \
         used_cpu_user_main_thread",
    ),
    ("Modules", "module"),
    ("Errorstats", ""),
    ("Cluster", "cluster_enabled"),
    ("Keyspace", ""),
    // Larder's own field comes last.
    ("Rules", ""),
    ("Warm", ""),
];

#[test]
fn info_has_the_fields_of_redis_in_its_order() {
    let info = TestClient::new().run("INFO");
    let sections: Vec<&str> = info.lines().filter_map(|line| line.strip_prefix("# ")).collect();
    assert_eq!(sections, REDIS_FIELDS.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    for (section, names) in REDIS_FIELDS {
        let seen = fields_of(&info, section);
        let shared: Vec<&str> = seen.iter().map(String::as_str).filter(|name| !name.starts_with("larder_")).collect();
        assert_eq!(shared, names.split_whitespace().collect::<Vec<_>>(), "{section}");
    }
}

#[test]
fn info_returns_the_requested_sections() {
    let mut client = TestClient::new();
    let mut sections = |line: &str| {
        let reply = client.run(line);
        reply.lines().filter_map(|line| line.strip_prefix("# ").map(str::to_owned)).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(sections("INFO Keyspace SERVER"), "Server Keyspace");
    assert_eq!(sections("INFO nosuch"), "");
    assert_eq!(
        sections("INFO default commandstats"),
        "Server Clients Memory Persistence Stats Replication CPU Modules Commandstats Errorstats Cluster Keyspace Rules Warm"
    );
    let all = "Server Clients Memory Persistence Stats Replication CPU Modules Commandstats Errorstats Latencystats \
               Cluster Keyspace Rules Warm";
    assert_eq!(sections("INFO all"), all);
    assert_eq!(sections("INFO everything"), all);
    client.check("INFO nosuch", "$0");
}

#[test]
fn info_counts_events() {
    let mut client = TestClient::new();
    for line in ["SET a 1", "GET a", "GET b", "GET", "SELEKT 1", "SET c 1"] {
        client.run(line);
    }
    let info = client.run("INFO everything");
    for (field, value) in [
        ("redis_version", "8.4.0"),
        ("redis_mode", "standalone"),
        ("tcp_port", "6379"),
        ("connected_clients", "1"),
        ("keyspace_hits", "1"),
        ("keyspace_misses", "1"),
        ("rdb_changes_since_last_save", "2"),
        ("errorstat_ERR", "count=2"),
        ("total_error_replies", "2"),
        ("db0", "keys=2,expires=0,avg_ttl=0,subexpiry=0"),
        ("maxmemory_policy", "larder"),
    ] {
        assert_eq!(value_of(&info, field), value, "{field}");
    }
    assert!(value_of(&info, "cmdstat_get").starts_with("calls=2,usec="));
    assert!(value_of(&info, "cmdstat_get").ends_with(",rejected_calls=1,failed_calls=0"));
    assert!(value_of(&info, "latency_percentiles_usec_set").starts_with("p50="));
    assert_eq!(value_of(&info, "master_replid").len(), 40);
    let number = |field: &str| value_of(&info, field).parse::<u64>().unwrap();
    assert_eq!(number("used_memory"), number("used_memory_overhead") + number("used_memory_dataset"));
    assert!(number("used_memory_rss") > 0 && number("used_memory") > 0);
}

#[test]
fn info_shows_the_load_time_that_hits_saved() {
    const START: u64 = 1_700_000_000_000;
    let mut client = TestClient::stopped_at(START);
    client.check("GET a", "$-1");
    client.clock.stop_at(START + 120);
    client.check("SET a value", "+OK");
    (0..5).for_each(|_| client.check("GET a", "$5 value"));
    // Not loaded by a client after a miss.
    client.check("GETSET b value", "$-1");
    tick::run(&client.node, START + 1_000, Some(0));
    let fields = |client: &mut TestClient| {
        let info = client.run("INFO stats");
        ["larder_loads", "larder_load_ms", "larder_saved_ms"].map(|name| value_of(&info, name))
    };
    assert_eq!(fields(&mut client), ["1", "120", "600"]);
    client.check("CONFIG RESETSTAT", "+OK");
    assert_eq!(fields(&mut client), ["0", "0", "0"]);
}

#[test]
fn the_reply_of_info_is_text_for_people_in_resp3() {
    let mut client = TestClient::new();
    client.set_protocol(3);
    assert!(client.run("INFO cluster").starts_with("=34\r\ntxt:# Cluster\r\n"));
}

#[test]
fn resetting_sets_the_counters_to_zero() {
    let mut client = TestClient::new();
    for line in ["SET a 1", "GET a", "NOPE"] {
        client.run(line);
    }
    client.check("CONFIG RESETSTAT", "+OK");
    let info = client.run("INFO everything");
    for (field, value) in [("keyspace_hits", "0"), ("total_error_replies", "0"), ("rdb_changes_since_last_save", "1")] {
        assert_eq!(value_of(&info, field), value, "{field}");
    }
    assert!(!info.contains("cmdstat_get") && !info.contains("errorstat_"));
}

#[test]
fn databases_are_counted_flushed_and_swapped() {
    let mut client = TestClient::new();
    for line in ["SET a 1", "SET b 2", "SET c 3"] {
        client.check(line, "+OK");
    }
    client.check("DBSIZE", ":3");
    client.check("SWAPDB 0 5", "+OK");
    client.check("DBSIZE", ":0");
    client.check("SET d 4", "+OK");
    client.check(
        "INFO keyspace",
        "$100 # Keyspace db0:keys=1,expires=0,avg_ttl=0,subexpiry=0 db5:keys=3,expires=0,avg_ttl=0,subexpiry=0",
    );
    client.check("FLUSHDB SYNC", "+OK");
    client.check("INFO keyspace", "$56 # Keyspace db5:keys=3,expires=0,avg_ttl=0,subexpiry=0");
    client.check("FLUSHALL ASYNC", "+OK");
    client.check("INFO keyspace", "$12 # Keyspace");
    for (line, refusal) in [
        ("SWAPDB a 1", "-ERR invalid first DB index"),
        ("SWAPDB 0 b", "-ERR invalid second DB index"),
        ("SWAPDB 0 4294967296", "-ERR invalid second DB index"),
        ("SWAPDB 0 99", "-ERR DB index is out of range"),
        ("SWAPDB -1 0", "-ERR DB index is out of range"),
        ("SWAPDB 0", "-ERR wrong number of arguments for 'swapdb' command"),
        ("FLUSHALL foo", "-ERR syntax error"),
        ("FLUSHALL SYNC ASYNC", "-ERR syntax error"),
        ("FLUSHDB SYNC ASYNC", "-ERR syntax error"),
        ("DBSIZE 1", "-ERR wrong number of arguments for 'dbsize' command"),
    ] {
        client.check(line, refusal);
    }
}

#[test]
fn a_flush_frees_memory_and_the_store_remains_usable() {
    let mut client = TestClient::new();
    let empty = client.node.store.used_bytes();
    for round in 0..3 {
        for number in 0..2000 {
            client.run(&format!("SET key:{round}:{number} {}", "x".repeat(100 + number % 7 * 50)));
        }
        let large = vec![b'y'; 400_000];
        client.call(&[b"SET", b"large", &large]);
        assert!(client.node.store.used_bytes() > empty + 600_000);
        client.check("DBSIZE", ":2001");
        client.check(if round == 1 { "FLUSHDB" } else { "FLUSHALL" }, "+OK");
        client.check("DBSIZE", ":0");
        assert_eq!(client.node.store.used_bytes(), empty);
        assert_eq!(client.node.store.totals().counters.changes, (round + 1) * 4002);
        client.check("GET large", "$-1");
    }
}

#[test]
fn time_and_role_describe_the_node() {
    let mut client = TestClient::new();
    let time = client.run("TIME");
    let parts: Vec<&str> = time.split("\r\n").collect();
    assert_eq!((parts[0], parts[1], parts[2].len()), ("*2", "$10", 10));
    client.check("ROLE", "*3 $6 master :0 *0");
    assert!(client.run("LASTSAVE").starts_with(":1"));
    client.check("BGSAVE foo", "-ERR syntax error");
}

#[test]
fn shutdown_ends_the_node_without_a_reply() {
    let mut client = TestClient::new();
    for (line, refusal) in [
        ("SHUTDOWN ABORT", "-ERR No shutdown in progress."),
        ("SHUTDOWN foo", "-ERR syntax error"),
        ("SHUTDOWN ABORT NOW", "-ERR syntax error"),
        ("SHUTDOWN SAVE NOSAVE", "-ERR syntax error"),
    ] {
        client.check(line, refusal);
    }
    assert!(!client.node.is_stopping());
    client.check("SHUTDOWN NOSAVE NOW FORCE", "");
    client.carry_out_stop();
    assert!(client.node.is_stopping());
}

#[test]
fn a_monitor_receives_commands_until_it_is_reset() {
    let mut client = TestClient::new();
    let mut other = client.connect();
    client.check("MONITOR", "+OK");
    client.check("MONITOR", "+OK");
    assert_eq!(client.node.monitors.count(), 1);
    other.check("SET a 1", "+OK");
    let seen = String::from_utf8(client.session.client.take_inbox().unwrap()).unwrap();
    assert!(seen.ends_with("] \"SET\" \"a\" \"1\"\r\n"), "{seen}");
    let node = client.node.clone();
    client.session.stop_monitor(&node);
    client.session.stop_monitor(&node);
    assert_eq!(node.monitors.count(), 0);
}

#[test]
fn memory_usage_is_reported_per_key_and_in_total() {
    let mut client = TestClient::new();
    client.check("MEMORY USAGE nokey", "$-1");
    client.check("SET k v", "+OK");
    let memory: usize = client.run("MEMORY USAGE k SAMPLES 5").trim()[1..].parse().unwrap();
    assert!((10..64).contains(&memory));
    for (line, refusal) in [
        ("MEMORY USAGE k SAMPLES -1", "-ERR syntax error"),
        ("MEMORY USAGE k SAMPLES a", "-ERR value is not an integer or out of range"),
        ("MEMORY USAGE k SAMPLES", "-ERR syntax error"),
        ("MEMORY USAGE k foo", "-ERR syntax error"),
        ("MEMORY USAGE", "-ERR wrong number of arguments for 'memory|usage' command"),
        ("MEMORY", "-ERR wrong number of arguments for 'memory' command"),
        ("MEMORY foo", "-ERR unknown subcommand 'foo'. Try MEMORY HELP."),
    ] {
        client.check(line, refusal);
    }
    client.check("MEMORY PURGE", "+OK");
    assert!(client.run("MEMORY DOCTOR").contains("too little"));
    assert!(client.run("MEMORY MALLOC-STATS").contains("records with their keys"));
    let stats = client.run("MEMORY STATS");
    let names: Vec<&str> =
        stats.lines().filter(|line| line.contains(['.']) && line.starts_with(char::is_alphabetic)).collect();
    assert_eq!(
        names.join(" "),
        "peak.allocated total.allocated startup.allocated replication.backlog clients.slaves clients.normal \
         cluster.links aof.buffer lua.caches functions.caches db.0 overhead.hashtable.main overhead.hashtable.expires \
         overhead.hashtable.slot-to-keys overhead.total keys.count keys.bytes-per-key dataset.bytes dataset.percentage \
         peak.percentage allocator.allocated allocator.active allocator.resident allocator-fragmentation.ratio \
         allocator-fragmentation.bytes allocator-rss.ratio allocator-rss.bytes rss-overhead.ratio rss-overhead.bytes \
         fragmentation.bytes"
    );
    // Ten fields, a database, and seventeen fields.
    assert!(stats.starts_with("*56\r\n"));
}

#[test]
fn slow_commands_are_logged() {
    let mut client = TestClient::new();
    client.configure("slowlog-log-slower-than", "0");
    client.check("SET a 1", "+OK");
    client.configure("slowlog-log-slower-than", "-1");
    client.check("SLOWLOG LEN", ":1");
    let log = client.run("SLOWLOG GET");
    assert!(log.starts_with("*1\r\n*6\r\n:0\r\n:"), "{log}");
    assert!(log.ends_with("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n$15\r\n127.0.0.1:50001\r\n$0\r\n\r\n"), "{log}");
    client.check("SLOWLOG GET 0", "*0");
    assert!(client.run("SLOWLOG GET -1").starts_with("*1"));
    for count in ["-2", "abc", "4294967296"] {
        client.check(&format!("SLOWLOG GET {count}"), "-ERR count should be greater than or equal to -1");
    }
    client.check("SLOWLOG RESET", "+OK");
    client.check("SLOWLOG LEN", ":0");
    client.check("SLOWLOG foo", "-ERR unknown subcommand 'foo'. Try SLOWLOG HELP.");
}

#[test]
fn latency_spikes_and_histograms_are_reported() {
    let mut client = TestClient::new();
    client.check("LATENCY LATEST", "*0");
    client.check("LATENCY HISTORY command", "*0");
    client.check("LATENCY GRAPH x", "-ERR No samples available for event 'x'");
    assert!(client.run("LATENCY DOCTOR").contains("latency-monitor-threshold"));
    client.node.latency.add("command", 100, 50);
    client.check("LATENCY LATEST", "*1 *4 $7 command :100 :50 :50");
    client.check("LATENCY HISTORY command", "*1 *2 :100 :50");
    assert!(client.run("LATENCY GRAPH command").contains("command - high 50 ms, low 50 ms (all time high 50 ms)"));
    client.check("LATENCY RESET a b", ":0");
    client.check("LATENCY RESET", ":1");
    client.check("LATENCY HISTOGRAM get set nosuch", "*0");
    client.run("SET a 1");
    client.run("CONFIG GET x");
    client.set_protocol(3);
    let histogram = client.run("LATENCY HISTOGRAM set config nosuch");
    assert!(
        histogram.starts_with("%2\r\n$3\r\nset\r\n%2\r\n$5\r\ncalls\r\n:1\r\n$14\r\nhistogram_usec\r\n%1\r\n:"),
        "{histogram}"
    );
    assert!(histogram.contains("$10\r\nconfig|get\r\n"));
    assert!(client.run("LATENCY HISTOGRAM config|get").starts_with("%1"));
}

#[test]
fn periodic_work_that_delays_connections_is_reported_as_spikes() {
    use std::time::Duration;
    let mut client = TestClient::new();
    client.node.record_maintenance_time(Duration::from_secs(1));
    client.check("LATENCY LATEST", "*0");
    client.configure("latency-monitor-threshold", "2");
    client.node.record_maintenance_time(Duration::from_micros(1_999));
    client.check("LATENCY LATEST", "*0");
    client.node.record_maintenance_time(Duration::from_millis(2));
    assert!(client.run("LATENCY LATEST").ends_with("\r\n:2\r\n:2\r\n"));
    assert!(client.run("LATENCY HISTORY expire-cycle").ends_with("\r\n:2\r\n"));
}

#[test]
fn lolwut_draws_and_tells_the_version() {
    let mut client = TestClient::new();
    for line in ["LOLWUT", "LOLWUT VERSION 5 1 2 3 4", "LOLWUT foo"] {
        assert!(client.run(line).contains("Redis ver. 8.4.0\n"), "{line}");
    }
    client.check("LOLWUT VERSION abc", "-ERR value is not an integer or out of range");
}

#[test]
fn debug_requires_a_setting() {
    let refusal = TestClient::new().run("DEBUG SLEEP 0");
    assert!(refusal.starts_with("-ERR DEBUG command not allowed. If the enable-debug-command option"));
    debug_client().check("DEBUG SLEEP 0", "+OK");
}

/// Starts a node that permits DEBUG.
fn debug_client() -> TestClient {
    TestClient::with_settings(StoreOptions::default(), &[("enable-debug-command", "local")])
}

#[test]
fn debug_replies_as_test_suites_expect() {
    let mut client = debug_client();
    for line in [
        "DEBUG SLEEP abc",
        "DEBUG SLEEP 0.001",
        "DEBUG SET-ACTIVE-EXPIRE x",
        "DEBUG JMAP",
        "DEBUG CHANGE-REPL-ID",
        "DEBUG QUICKLIST-PACKED-THRESHOLD 100b",
        "DEBUG REPLYBUFFER RESIZING 1",
        "DEBUG REPLYBUFFER PEAK-RESET-TIME never",
        "DEBUG LOG hello",
        "DEBUG POPULATE 3 p 10",
        "DEBUG PAUSE-CRON 0",
    ] {
        client.check(line, "+OK");
    }
    assert!(!client.node.expires_actively.load(Relaxed));
    client.check("DEBUG SET-ACTIVE-EXPIRE 1", "+OK");
    assert!(client.node.expires_actively.load(Relaxed));
    client.check("GET p:2", "$10 value:2\0\0\0");
    client.check("SET k 12", "+OK");
    assert!(client.run("DEBUG OBJECT k").contains("refcount:1 encoding:int serializedlength:2 lru:"));
    assert!(client.run("DEBUG OBJECT p:1").contains("encoding:embstr serializedlength:11 "));
    for (line, reply) in [
        ("DEBUG OBJECT nokey", "-ERR no such key"),
        ("DEBUG OBJECT", "-ERR unknown subcommand or wrong number of arguments for 'OBJECT'. Try DEBUG HELP."),
        ("DEBUG foo", "-ERR unknown subcommand or wrong number of arguments for 'foo'. Try DEBUG HELP."),
        ("DEBUG ERROR \"MYERR text\"", "-MYERR text"),
        ("DEBUG POPULATE a", "-ERR value is out of range, must be positive"),
        ("DEBUG STRINGMATCH-LEN 3 a*", ":1"),
        ("DEBUG STRINGMATCH-LEN 3 b*", ":0"),
        ("DEBUG HTSTATS 99", "-ERR Out of range database"),
        ("DEBUG HTSTATS a", "-ERR value is not an integer or out of range"),
        (
            "DEBUG QUICKLIST-PACKED-THRESHOLD 99gb",
            "-ERR argument must be a memory value bigger than 1 and smaller than 4gb",
        ),
    ] {
        client.check(line, reply);
    }
}

#[test]
fn debug_shows_every_type_of_the_protocol() {
    let mut client = debug_client();
    let map = "%3 :0 #f :1 #t :2 #f";
    for (name, resp2, resp3) in [
        ("string", "$11 Hello World", "$11 Hello World"),
        ("integer", ":12345", ":12345"),
        ("double", "$5 3.141", ",3.141"),
        ("null", "$-1", "_"),
        ("array", "*3 :0 :1 :2", "*3 :0 :1 :2"),
        ("set", "*3 :0 :1 :2", "~3 :0 :1 :2"),
        ("map", "*6 :0 :0 :1 :1 :2 :0", map),
        ("true", ":1", "#t"),
        ("false", ":0", "#f"),
        ("verbatim", "$25 This is a verbatim\nstring", "=29 txt:This is a verbatim\nstring"),
        ("bignum", "$37 1234567999999999999999999999999999999", "(1234567999999999999999999999999999999"),
    ] {
        for (protocol, reply) in [(2, resp2), (3, resp3)] {
            client.set_protocol(protocol);
            client.check(&format!("DEBUG PROTOCOL {name}"), reply);
        }
    }
    client.set_protocol(2);
    client.check("DEBUG PROTOCOL push", "-ERR RESP2 is not supported by this command");
    assert!(client.run("DEBUG PROTOCOL foo").starts_with("-ERR Wrong protocol type name. Please use one of"));
    client.set_protocol(3);
    assert!(client.run("DEBUG PROTOCOL attrib").starts_with("|1\r\n$14\r\nkey-popularity\r\n*2\r\n"));
}

#[test]
fn config_is_read_and_changed() {
    let mut client = TestClient::new();
    client.check("CONFIG GET maxclients HZ nosuch", "*4 $10 maxclients $5 10000 $2 HZ $2 10");
    client.check("CONFIG SET maxclients 200 maxmemory 100mb", "+OK");
    client.check("CONFIG GET maxclients maxmemory", "*4 $10 maxclients $3 200 $9 maxmemory $9 104857600");
    assert_eq!(value_of(&client.run("INFO clients"), "maxclients"), "200");
    for (line, refusal) in [
        ("CONFIG SET a b", "-ERR Unknown option or number of arguments for CONFIG SET - 'a'"),
        ("CONFIG SET maxmemory", "-ERR wrong number of arguments for 'config|set' command"),
        ("CONFIG SET maxmemory 1 hz", "-ERR syntax error"),
        ("CONFIG GET", "-ERR wrong number of arguments for 'config|get' command"),
        ("CONFIG REWRITE", "-ERR The server is running without a config file"),
        (
            "CONFIG SET maxmemory foo",
            "-ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a memory value",
        ),
    ] {
        client.check(line, refusal);
    }
}

#[test]
fn changed_settings_reach_all_parts_of_the_node() {
    let mut client = TestClient::new();
    client.check("SET k v", "+OK");
    client.check("CONFIG SET maxmemory 64mb maxmemory-policy volatile-ttl", "+OK");
    client.check("CONFIG SET slowlog-log-slower-than 7 latency-monitor-threshold 3 latency-tracking no", "+OK");
    assert_eq!(client.node.store.memory_max(), 64 << 20);
    assert_eq!(client.node.store.eviction(), Eviction::VolatileTtl);
    assert!(client.node.tuning.is_slow(7) && !client.node.tuning.is_slow(6));
    assert_eq!(client.node.tuning.latency_threshold_ms(), 3);
    assert!(!client.node.tuning.tracks_latency());
    client.check("GET k", "$1 v");
    let info = client.run("INFO memory");
    assert_eq!(value_of(&info, "maxmemory"), "67108864");
    assert_eq!(value_of(&info, "maxmemory_policy"), "volatile-ttl");
}

#[test]
fn every_configurable_policy_exists_in_the_store() {
    use larder_config::{EvictionPolicy, NamedVariants};
    assert!(EvictionPolicy::ALL.iter().all(|policy| Eviction::named(policy.name()).is_some()));
}

#[test]
fn every_command_with_subcommands_has_help() {
    let mut client = debug_client();
    for name in ["CONFIG", "MEMORY", "SLOWLOG", "LATENCY", "DEBUG"] {
        let help = client.run(&format!("{name} HELP"));
        assert!(help.contains(&format!("+{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")), "{name}");
        assert!(help.ends_with("+HELP\r\n+    Prints this help.\r\n"), "{name}");
    }
}

/// Arity, flags and categories as in Redis's `COMMAND INFO`. Flags and categories are in alphabetical order.
const FACTS: &[(&str, i32, &str, &str)] = &[
    ("info", -1, "loading stale", "@dangerous @slow"),
    ("config|get", -3, "admin loading noscript stale", "@admin @dangerous @slow"),
    ("config|set", -4, "admin loading noscript stale", "@admin @dangerous @slow"),
    ("config|help", 2, "loading stale", "@slow"),
    ("config|rewrite", 2, "admin loading noscript stale", "@admin @dangerous @slow"),
    ("config|resetstat", 2, "admin loading noscript stale", "@admin @dangerous @slow"),
    ("config", -2, "", "@slow"),
    ("dbsize", 1, "fast readonly", "@fast @keyspace @read"),
    ("flushdb", -1, "write", "@dangerous @keyspace @slow @write"),
    ("flushall", -1, "write", "@dangerous @keyspace @slow @write"),
    ("swapdb", 3, "fast write", "@dangerous @fast @keyspace @write"),
    ("time", 1, "fast loading stale", "@fast"),
    ("role", 1, "fast loading noscript stale", "@admin @dangerous @fast"),
    ("lolwut", -1, "fast readonly", "@fast @read"),
    ("memory|usage", -3, "readonly", "@read @slow"),
    ("memory|stats", 2, "", "@slow"),
    ("memory|help", 2, "loading stale", "@slow"),
    ("slowlog|get", -2, "admin loading stale", "@admin @dangerous @slow"),
    ("slowlog|len", 2, "admin loading stale", "@admin @dangerous @slow"),
    ("latency|graph", 3, "admin loading noscript stale", "@admin @dangerous @slow"),
    ("latency|histogram", -2, "admin loading noscript stale", "@admin @dangerous @slow"),
    ("latency|reset", -2, "admin loading noscript stale", "@admin @dangerous @slow"),
    ("monitor", 1, "admin loading noscript stale", "@admin @dangerous @slow"),
    ("debug", -2, "admin loading noscript stale", "@admin @dangerous @slow"),
    ("shutdown", -1, "admin allow_busy loading no_multi noscript stale", "@admin @dangerous @slow"),
    ("save", 1, "admin no_async_loading no_multi noscript", "@admin @dangerous @slow"),
    ("bgsave", -1, "admin no_async_loading noscript", "@admin @dangerous @slow"),
    ("lastsave", 1, "fast loading stale", "@admin @dangerous @fast"),
    ("bgrewriteaof", 1, "admin no_async_loading noscript", "@admin @dangerous @slow"),
    ("replicaof", 3, "admin no_async_loading noscript stale", "@admin @dangerous @slow"),
    ("slaveof", 3, "admin no_async_loading noscript stale", "@admin @dangerous @slow"),
];

#[test]
fn command_metadata_matches_redis() {
    for (name, arity, flags, categories) in FACTS {
        let found =
            table::all_with_subcommands().find(|found| found.name == *name).unwrap_or_else(|| panic!("no {name}"));
        assert_eq!(found.arity, *arity, "{name}");
        let mut seen: Vec<&str> = found.row.flags.names().collect();
        seen.sort_unstable();
        assert_eq!(seen.join(" "), *flags, "{name}");
        let mut seen = found.row.categories();
        seen.sort_unstable();
        assert_eq!(seen.join(" "), *categories, "{name}");
    }
    let usage = table::all_with_subcommands().find(|found| found.name == "memory|usage").unwrap();
    assert_eq!((usage.keys.first, usage.keys.last), (2, 2));
}

#[test]
fn changes_to_consumer_groups_count_for_save_points() {
    let mut client = TestClient::new();
    client.run("XADD s 1-1 a b");
    for (command, changes) in [
        ("XGROUP CREATE s g 0", 1),
        ("XREADGROUP GROUP g c STREAMS s >", 2),
        ("XREADGROUP GROUP g c STREAMS s >", 0),
        ("XCLAIM s g c 0 1-1", 1),
        ("XACK s g 1-1", 1),
        ("XACK s g 1-1", 0),
        ("XGROUP DELCONSUMER s g c", 1),
        ("XGROUP DESTROY s g", 1),
    ] {
        let before = client.node.store.totals().counters.changes;
        client.run(command);
        assert_eq!(client.node.store.totals().counters.changes - before, changes, "{command}");
    }
}

#[test]
fn info_counts_values_that_were_freed_in_the_background() {
    let mut client = TestClient::new();
    let freed = |client: &mut TestClient| value_of(&client.run("INFO memory"), "lazyfreed_objects");
    let members: Vec<String> = (0..5_000).map(|number| format!("member:{number}")).collect();
    client.run(&format!("SADD s {}", members.join(" ")));
    client.run("SET a 1");
    client.run("UNLINK a");
    assert_eq!(freed(&mut client), "0");
    client.run("UNLINK s");
    assert_eq!(freed(&mut client), "1");
    client.run("MSET a 1 b 2 c 3");
    client.run("FLUSHDB ASYNC");
    assert_eq!(freed(&mut client), "4");
    client.run("CONFIG RESETSTAT");
    assert_eq!(freed(&mut client), "0");
}

#[test]
fn info_counts_hashes_with_expiring_fields_and_watched_keys() {
    let mut client = TestClient::stopped_at(1_700_000_000_000);
    for (line, hashes) in [
        ("HSET plain a 1", 0),
        ("HSETEX h EX 1 FIELDS 2 a 1 b 1", 1),
        ("HSET h c 1", 1),
        ("COPY h copy", 2),
        ("RENAME copy renamed", 2),
        ("HEXPIRE plain 9 FIELDS 1 a", 3),
        ("HPERSIST plain FIELDS 1 a", 2),
        ("SET renamed 1", 1),
        ("HSETEX other EX 9 FIELDS 1 a 1", 2),
        ("HDEL other a", 1),
    ] {
        client.run(line);
        assert!(client.run("INFO keyspace").contains(&format!(",subexpiry={hashes}\r")), "{line}");
    }
    client.clock.stop_at(1_700_000_002_000);
    client.check("HSET h c 2", ":0");
    client.check("WATCH h plain h", "+OK");
    let info = client.run("INFO");
    assert!(info.contains(",subexpiry=0\r"), "{info}");
    let fields = ["expired_subkeys", "watching_clients", "total_watched_keys"];
    assert_eq!(fields.map(|field| value_of(&info, field)), ["2", "1", "2"]);
}

#[test]
fn a_script_in_use_outlasts_other_scripts() {
    let mut client = TestClient::new();
    client.check("EVAL \"return 1\" 0", ":1");
    for number in 2..=600 {
        client.check(&format!("EVAL \"return {number}\" 0"), &format!(":{number}"));
        client.check("EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0", ":1");
    }
    let info = client.run("INFO");
    assert_eq!(["number_of_cached_scripts", "evicted_scripts"].map(|field| value_of(&info, field)), ["500", "100"]);
}

#[test]
fn time_stands_still_in_a_script() {
    let script = "local first = redis.call('TIME')[2] \
                  for i = 1, 1000 do if redis.call('TIME')[2] ~= first then return 0 end end return 1";
    TestClient::new().check(&format!("EVAL \"{script}\" 0"), ":1");
}
