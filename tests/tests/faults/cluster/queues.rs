//! Job queues through plain connections: clients that wait on several nodes, and keys in several slots of one.

use crate::cluster::load::{StopOnDrop, pause};
use crate::cluster::moves::wait_until_even;
use crate::cluster::under_load;
use larder_client::resp::Reply;
use larder_testing::{Random, seed};
use larder_tests::cluster::Cluster;
use larder_tests::render;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

const PLAIN: &[(&str, &str)] = &[("--cluster-replicas", "0"), ("--routing", "forward")];

/// The elements of lists, in order.
fn elements(replies: impl IntoIterator<Item = Reply>) -> Vec<usize> {
    let parse = |element: &Reply| render(element).trim_matches('"').parse().expect("elements are numbers");
    let lists = replies.into_iter().flat_map(|list| list.as_slice().expect("it is a list").to_vec());
    let mut elements: Vec<usize> = lists.map(|element| parse(&element)).collect();
    elements.sort_unstable();
    elements
}

#[test]
fn each_element_reaches_one_of_the_clients_that_wait_on_all_nodes() {
    let _permit = under_load();
    let cluster = Cluster::start(3, PLAIN);
    let on_node = |node| (0..).map(|number| format!("queue{number}")).find(|key| cluster.primary_of(key) == node);
    let queues: Vec<String> = (0..3).filter_map(on_node).collect();
    let pop = |timeout: &str| format!("BRPOP {} {timeout}", queues.join(" "));
    let mut client = cluster.client(1);
    client.check(&pop("0.05"), "nil");
    client.check(&format!("LPUSH {} low", queues[2]), "1");
    client.check(&format!("LPUSH {} high", queues[0]), "1");
    client.check(&pop("0"), &format!(r#"["{}", "high"]"#, queues[0]));
    client.check(&pop("0"), &format!(r#"["{}", "low"]"#, queues[2]));

    let mut random = Random::new(seed());
    let (count, workers) = (300, 6);
    let taken: Vec<Reply> = thread::scope(|scope| {
        let workers: Vec<_> = (0..workers)
            .map(|worker| {
                let (mut client, pop) = (cluster.client(worker % 3), pop("0"));
                scope.spawn(move || {
                    let next = || client.call(&pop).as_slice().expect("it is a key and an element")[1].clone();
                    std::iter::repeat_with(next).take_while(|element| element.as_bytes() != Some(b"end")).collect()
                })
            })
            .collect();
        let mut pushers: Vec<_> = (0..3).map(|node| cluster.client(node)).collect();
        for number in 0..count {
            let (pusher, queue) = (random.below(3), random.below(3));
            pushers[pusher].call(&format!("LPUSH {} {number}", queues[queue]));
        }
        cluster.wait_until("all are taken", |_| queues.iter().all(|queue| client.int(&format!("LLEN {queue}")) == 0));
        workers.iter().for_each(|_| drop(client.call(&format!("LPUSH {} end", queues[2]))));
        workers.into_iter().map(|worker| Reply::Array(worker.join().expect("a worker does not fail"))).collect()
    });
    assert_eq!(elements(taken), (0..count).collect::<Vec<_>>());
}

#[test]
fn multi_slot_commands_stay_atomic_while_slots_move() {
    let _permit = under_load();
    let mut cluster = Cluster::start(1, PLAIN);
    wait_until_even(&cluster, 1);
    let lists = 20;
    let mut client = cluster.client(0);
    (0..lists).for_each(|number| client.check(&format!("RPUSH list{number} {number}"), "1"));
    let stop = AtomicBool::new(false);
    let (moved, refused) = thread::scope(|scope| {
        let _ending = StopOnDrop(&stop);
        let (mut client, mut random, stop) = (cluster.client(0), Random::new(seed()), &stop);
        let worker = scope.spawn(move || {
            let (mut moved, mut refused) = (0, 0);
            // However few commands run during the moves, both outcomes occur afterwards.
let mut left_after_moves = 400;
while left_after_moves > 0 {
left_after_moves -= usize::from(stop.load(Relaxed));
                pause();
                let (from, to) = (random.below(lists), random.below(lists));
                let script = "local one = redis.call('lpop', ARGV[1]) if one then redis.call('rpush', ARGV[2], one) end return 1";
                let line = match random.below(2) {
                    0 => format!("LMOVE list{from} list{to} LEFT RIGHT"),
                    _ => format!("EVAL \"{script}\" 2 list{from} list{to} list{from} list{to}"),
                };
                match client.call(&line) {
                    Reply::Error(error) => {
                        assert!(from != to && error.starts_with(b"CROSSSLOT "), "{line}: {}", error.escape_ascii());
                        refused += 1;
                    }
                    _ => moved += 1,
                }
            }
            (moved, refused)
        });
        let new = cluster.add();
        cluster.run(new);
        wait_until_even(&cluster, 2);
        stop.store(true, Relaxed);
        worker.join().expect("the worker does not fail")
    });
    eprintln!("{moved} moved, {refused} refused");
    assert!(moved > 100 && refused > 0);
    let left = (0..lists).map(|number| client.call(&format!("LRANGE list{number} 0 -1")));
    assert_eq!(elements(left), (0..lists).collect::<Vec<_>>());
}
