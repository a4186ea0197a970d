//! Capture covers every key of a rule, whoever wrote it.

use super::{capturing_origins, shop, start_cluster, sync, wait_until_capturing};
use crate::origin::fail_over_to;
use crate::origin::sql::rule;
use larder_tests::database::{Database, DatabaseKind};
use larder_tests::{Node, free_address};
use std::io::{Read, Write};

/// A database, and a file whose rule `p` has a product's name and its label.
fn labelled_shop() -> (Database, String) {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(
        "CREATE TABLE labels (cents INT PRIMARY KEY, label TEXT); INSERT INTO labels VALUES (499, '0');
         CREATE TABLE other (id INT PRIMARY KEY)",
    );
    let query = "SELECT name || label FROM products JOIN labels USING (cents) WHERE id = {id:int}";
    let rules = [rule("p", query, ""), rule("o", "SELECT id FROM other WHERE id = {id:int}", "")];
    let file = capturing_origins(&shop, "", &rules);
    (shop, file)
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_value_of_a_client_stays_until_a_change_may_concern_it() {
    let (shop, file) = labelled_shop();
    let memcached = free_address();
    let mut node = Node::start_with(&[("--origins", &file), ("--memcached-port", &memcached.port().to_string())]);
    wait_until_capturing(&mut node);
    let writes = [
        "SET p:1 mine",
        "SET p:1 mine EX 3600",
        "MSET p:1 mine x y",
        "CACHE.SET p:1 mine EX 3600",
        "DEL p:1; APPEND p:1 mine",
        "SET x mine; RENAME x p:1",
        "SET p:2 mine; COPY p:2 p:1 REPLACE",
        "DEL p:1; SELECT 1; SET p:1 mine; MOVE p:1 0; SELECT 0",
        "MULTI; SET p:1 mine; EXEC",
        "EVAL return(redis.call('SET',KEYS[1],'mine')) 1 p:1",
        "",
    ];
    for (round, commands) in (1..).zip(writes) {
        if commands.is_empty() {
            let mut stream = larder_tests::http::connect(memcached);
            stream.write_all(b"set p:1 0 0 4\r\nmine\r\n").unwrap();
            stream.read_exact(&mut [0; 8]).unwrap();
        } else {
            commands.split("; ").for_each(|command| _ = node.call_words(&Vec::from_iter(command.split(' '))));
        }
        shop.execute(&format!("INSERT INTO other VALUES ({round}); UPDATE products SET name = '{round}' WHERE id = 2"));
        sync(&mut node);
        assert_eq!(node.text("GET p:1"), "mine", "{commands}");
        shop.execute(&format!("UPDATE labels SET label = '{round}'"));
        sync(&mut node);
        assert_eq!(node.text("GET p:1"), format!("honey{round}"), "{commands}");
    }

    // A backup restores a value, and then its tags.
    node.check("SET p:1 mine", "OK");
    let larder_client::resp::Reply::Array(tags) = node.call("CACHE.TAGS p:1") else { panic!("tags are a list") };
    node.check(&format!("CACHE.TAG p:1 {}", Vec::from_iter(tags.iter().map(larder_tests::render)).join(" ")), "0");
    crate::origin::wait_for_reply(&mut node, "GET p:1", "honey11");

    node.check("SWAPDB 0 1", "OK");
    shop.execute("UPDATE labels SET label = 'swapped'");
    sync(&mut node);
    node.check("SWAPDB 0 1", "OK");
    sync(&mut node);
    node.check("GET p:1", "honeyswapped");

    node.check("SET p:1 mine", "OK");
    shop.execute("TRUNCATE products");
    sync(&mut node);
    node.check("GET p:1", "nil");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_value_of_a_client_is_covered_after_a_failover() {
    let (shop, file) = labelled_shop();
    let cluster = start_cluster(4, 1, &file);
    let primary = cluster.primary_of("p:1");
    let replica = cluster.replicas_of(primary)[0];
    cluster.client(primary).check("SET p:1 mine", "OK");
    fail_over_to(&cluster, replica);
    let mut node = cluster.client(replica);
    sync(&mut node);
    node.check("GET p:1", "mine");
    shop.execute("UPDATE labels SET label = '1'");
    sync(&mut node);
    node.check("GET p:1", "honey1");
}
