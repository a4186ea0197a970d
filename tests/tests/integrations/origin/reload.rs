//! A node whose origins file changes while it runs.

use crate::origin::web_server::WebServer;
use crate::origin::{start, stat, wait_for_reply};
use larder_tests::Node;
use larder_tests::database::TempFolder;
use std::fs;
use std::os::unix::fs::symlink;

/// A file with a rule for each name and path. A key's value is its path.
fn file(web: &WebServer, rules: &[(&str, &str)]) -> String {
    let rule = |(name, path): &(&str, &str)| {
        format!("[[rule]]\npattern = '{name}:{{id}}'\norigin = 'web'\npath = '{path}/{{id}}'\nttl = '1h'\n")
    };
    let rules: String = rules.iter().map(rule).collect();
    format!("[origin.web]\nurl = 'http://{}'\ntimeout = '5m'\n{rules}", web.address)
}

/// Replaces the file in one step, so that a node never sees a part of it. Returns its path.
fn replace(folder: &TempFolder, text: &str) -> String {
    let path = folder.0.join("origins.toml");
    fs::rename(folder.write("next.toml", text), &path).unwrap();
    path.display().to_string()
}

fn reload(node: &mut Node, folder: &TempFolder, text: &str) {
    node.check(&format!("CONFIG SET origins {}", replace(folder, text)), "OK");
}

#[test]
fn a_reload_removes_the_keys_of_changed_rules_only() {
    let web = WebServer::start();
    let mut node = start(&replace(&web.folder, &file(&web, &[("kept", "/a"), ("changed", "/a"), ("gone", "/a")])));
    node.check_all(&["GET kept:1", "GET changed:1", "GET gone:1"], "/a/1");
    node.check("MSET changed:1:session s gone:1:cart c", "OK");
    let text = file(&web, &[("kept", "/a"), ("changed", "/b"), ("new", "/b")]) + "max-entries = 7";
    reload(&mut node, &web.folder, &text);
    node.check("MGET kept:1 changed:1 gone:1 new:1", r#"["/a/1", "/b/1", nil, "/b/1"]"#);
    node.check("EXISTS changed:1:session gone:1:cart", "2");
    assert_eq!((web.requests(), stat(&mut node, "requests")), (5, 5));
    let rules = node.text("CACHE.RULE LIST");
    assert!(rules.contains("max-entries") && !rules.contains("gone:"), "{rules}");
    node.check("CONFIG SET origins ./origins.toml", "OK");
    node.check("EXISTS kept:1 changed:1 new:1", "3");
    node.check_matches("CONFIG SET origins /origins.toml", "ERR CONFIG SET failed*immutable*");
}

#[test]
fn a_load_by_the_old_definition_is_not_stored() {
    let web = WebServer::start();
    let mut node = start(&replace(&web.folder, &file(&web, &[("p", "/a")])));
    let mut reader = node.connect();
    web.hold();
    reader.send("GET p:1");
    web.wait_for_requests(1);
    reload(&mut node, &web.folder, &file(&web, &[("p", "/b")]));
    web.release();
    reader.expect_matches("/*/1");
    node.check("GET p:1", "/b/1");
}

#[test]
fn a_swapped_link_is_noticed_and_a_mistake_changes_nothing() {
    let web = WebServer::start();
    let link = web.folder.0.join("origins.toml");
    let point_to = |name: &str, text: &str| {
        symlink(web.folder.write(name, text), web.folder.0.join("link")).unwrap();
        fs::rename(web.folder.0.join("link"), &link).unwrap();
    };
    point_to("first", &file(&web, &[("p", "/a")]));
    let mut node = start(&link.display().to_string());
    node.check("GET p:1", "/a/1");
    point_to("second", &(file(&web, &[("p", "/b")]) + "tll = '1s'"));
    let command = format!("CONFIG SET origins {}", link.display());
    node.check_matches(&command, "ERR CONFIG SET failed*origins.toml:9: tll: there is no such field*");
    node.check_matches("INFO origins", "*origins_reloads:0*origins_file_ok:0*");
    node.check("MGET p:1 p:2", r#"["/a/1", "/a/2"]"#);
    point_to("third", &file(&web, &[("p", "/b")]));
    wait_for_reply(&mut node, "GET p:1", "/b/1");
    wait_for_reply(&mut node, "INFO origins", "*origins_reloads:1*origins_file_ok:1*");
}

#[test]
fn replicas_lose_outdated_keys_whichever_node_reloads() {
    let web = WebServer::start();
    let of_replica = TempFolder::create();
    let text = file(&web, &[("p", "/a"), ("q", "/a")]);
    let mut primary = start(&replace(&web.folder, &text));
    let mut replica = start(&replace(&of_replica, &text));
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", primary.address().port()), "OK");
    primary.check_all(&["GET p:1", "GET q:1"], "/a/1");
    wait_for_reply(&mut replica, "EXISTS p:1 q:1", "2");
    reload(&mut primary, &web.folder, &file(&web, &[("p", "/b"), ("q", "/a")]));
    wait_for_reply(&mut replica, "EXISTS p:1", "0");
    reload(&mut replica, &of_replica, &file(&web, &[("p", "/b"), ("q", "/b")]));
    replica.check("GET q:1", "/a/1");
    replica.check("REPLICAOF NO ONE", "OK");
    wait_for_reply(&mut replica, "GET q:1", "/b/1");
}
