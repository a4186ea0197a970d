//! The warm-up from memcached.

use super::Importer;
use larder_tests::memcached::{MemcachedClient, MemcachedServer};
use larder_tests::{Node, free_address};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;

#[test]
#[cfg_attr(missing = "memcached", ignore = "needs memcached")]
fn a_warm_up_keeps_flags_and_spreads_ttls() {
    let servers = [MemcachedServer::start(), MemcachedServer::start()];
    let mut clients = servers.each_ref().map(|server| MemcachedClient::connect(server.address()));
    for number in 0..1000 {
        clients[number % 2].call(format!("set key:{number} 0 0 1\r\nv\r\n").as_bytes());
    }
    clients[0].call(b"set 100%/\xc3\xa9 7 0 4\r\na\r\nb\r\nset brief 0 100 1\r\nv\r\nset twice 0 0 3\r\nold\r\n");
    clients[1].call(b"set twice 0 0 3\r\nnew\r\nset stale 0 0 1\r\nv\r\nmd stale I\r\n");
    let port = free_address();
    let mut node = Node::start_with(&[("--memcached-port", &port.port().to_string())]);
    let source = format!("memcached://{},{}", servers[0].address(), servers[1].address());
    let report = Importer::start(&source, node.address(), "--ttl-max 10h").succeeds();
    assert_eq!((&report["copied"], &report["ambiguous"]), (&1002.into(), &1.into()));
    let value = MemcachedClient::connect(port).call(b"get 100%/\xc3\xa9 twice stale\r\n");
    assert_eq!(value, b"VALUE 100%/\xc3\xa9 7 4\r\na\r\nb\r\nEND\r\n");
    node.check_range("TTL brief", 1..=100);
    let hours: BTreeSet<i64> = (0..1000).map(|number| (node.int(&format!("TTL key:{number}")) + 1800) / 3600).collect();
    assert_eq!(hours, (5..=10).collect());
    Importer::start(&source, node.address(), "").fails("not empty");
    Importer::start(&source, node.address(), "--follow").fails("memcached cannot be followed");
}

#[test]
#[cfg_attr(missing = "memcached", ignore = "needs memcached")]
fn a_key_that_the_text_protocol_cannot_name_is_reported_and_the_others_arrive() {
    let server = MemcachedServer::start();
    MemcachedClient::connect(server.address()).call(b"set plain 0 0 1\r\nv\r\n");
    let key = format!("a {}", "k".repeat(188));
    // A SET of the binary protocol: the header, eight bytes for flags and TTL, the key and the value.
    let mut request = vec![0x80, 1, 0, 190, 8, 0, 0, 0, 0, 0, 0, 199];
    request.extend([0; 20].into_iter().chain(key.bytes()).chain(*b"v"));
    let mut binary = TcpStream::connect(server.address()).unwrap();
    binary.write_all(&request).unwrap();
    binary.read_exact(&mut [0; 24]).unwrap();
    let mut node = Node::start();
    let report =
        Importer::start(format!("memcached://{}", server.address()), node.address(), "").fails("not copied: 1");
    assert!(super::named(&report, "not_copied_keys")[0].starts_with(&format!("\"{key}\" memcached's text")));
    node.check("KEYS *", r#"["plain"]"#);
}
