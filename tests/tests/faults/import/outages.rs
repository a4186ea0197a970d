//! Lost connections and restarts, during which changes go unreported.

use super::{Importer, fill, run};
use larder_test_network::Route;
use larder_tests::digest::{check_same_data, difference};
use larder_tests::{FaultProxy, Node, wait_until};
use std::time::Duration;

#[test]
fn changes_during_an_outage_of_either_side_arrive() {
    let (mut source, mut target) = (Node::start(), Node::start());
    fill(&mut source, 2000);
    let proxies = [&source, &target].map(|node| FaultProxy::to(node.address()));
    let mut importer = Importer::start(proxies[0].address(), proxies[1].address(), "--follow");
    importer.expect("following");
    for (round, proxy) in proxies.iter().enumerate() {
        proxy.refuse();
        run(&mut source, &[&format!("DEL key:{round}"), &format!("SET key:1{round} changed")]);
        importer.expect("warning");
        proxy.heal();
        wait_until("the target has caught up", || difference(&mut source, &mut target).is_none());
    }
    // The target restarts without its data.
    let mut restarted = Node::start();
    proxies[1].set_target(restarted.address());
    proxies[1].cut();
    wait_until("the target is filled again", || difference(&mut source, &mut restarted).is_none());
    importer.signal("TERM");
    importer.succeeds();
    assert_eq!(check_same_data(&[&source, &restarted]), 1998);
}

#[test]
fn a_slow_link_lengthens_no_ttl() {
    let (mut source, target) = (Node::start(), Node::start());
    fill(&mut source, 3000);
    run(&mut source, &["EXPIRE key:1 1000"]);
    let proxy = FaultProxy::to(source.address());
    proxy.set(Route::slow(Duration::from_millis(40)));
    Importer::start(proxy.address(), target.address(), "").succeeds();
    assert_eq!(check_same_data(&[&source, &target]), 3000);
}

#[test]
fn an_import_that_is_stopped_early_says_so() {
    let (mut source, mut target) = (Node::start(), Node::start());
    fill(&mut source, 200_000);
    let mut importer = Importer::between(&source, &target, "--source-load 1%");
    wait_until("some keys are copied", || target.int("DBSIZE") > 0);
    importer.signal("INT");
    importer.fails("run it again with --replace");
}

#[test]
fn a_rate_limit_of_the_target_only_slows_the_import() {
    let (mut source, mut target) = (Node::start(), Node::start());
    fill(&mut source, 1500);
    run(&mut target, &["ACL SETUSER mover on >hush ~* +@all max-rate=1000/s"]);
    Importer::start(source.address(), format!("redis://mover:hush@{}", target.address()), "").succeeds();
    assert_eq!(check_same_data(&[&source, &target]), 1500);
}
