//! Tests of the topology through its changes.

use super::*;
use proptest::prelude::*;

const CLUSTER: Id = Id::new([9; 20]);

fn id(number: u8) -> Id {
    Id::new([number; 20])
}

fn facts() -> NodeFacts {
    let address = NodeEndpoint { host: "10.0.0.1".into(), port: 6379, bus_port: 16379 };
    NodeFacts { address, incarnation: 1, is_witness: false, weight: 100, zone: "a".into(), client_ports: None }
}

fn join(number: u8) -> TopologyChange {
    TopologyChange::Join { node: id(number), number: None, facts: facts() }
}

fn ranges(first: u16, last: u16) -> SlotRanges {
    SlotRanges::checked(&[(first, last)]).unwrap()
}

/// A topology, and the index of its last change.
struct Log(Topology, u64);

impl Log {
    fn founded() -> Log {
        let mut log = Log(Topology::default(), 0);
        log.make(TopologyChange::FoundCluster { cluster: CLUSTER, first: 0, replicas_wanted: 1 });
        log
    }

    /// Four nodes in two shards. Nodes 1 and 2 are shard 1 with the lower half of the slots, nodes 3 and 4 are shard
    /// 2 with the upper half.
    fn of_two_shards() -> Log {
        let mut log = Log::founded();
        (1..=4).for_each(|number| log.make(join(number)));
        log.make(TopologyChange::NewShard { primary: id(1), replicas: vec![id(2)] });
        log.make(TopologyChange::NewShard { primary: id(3), replicas: vec![id(4)] });
        log.make(TopologyChange::Assign { shard: ShardId(1), slots: ranges(0, 8191) });
        log.make(TopologyChange::Assign { shard: ShardId(2), slots: ranges(8192, 16383) });
        log
    }

    #[track_caller]
    fn make(&mut self, change: TopologyChange) {
        self.1 += 1;
        assert_eq!(self.0.apply(self.1, &change), Ok(()), "{change:?}");
    }

    #[track_caller]
    fn refuses(&mut self, change: TopologyChange, why: &str) {
        let before = self.0.clone();
        let refused = self.0.apply(self.1 + 1, &change).expect_err("should be rejected");
        assert_eq!(refused.to_string(), why);
        assert!(self.0 == before, "a rejected change has no effect");
    }

    fn shard(&self, number: u32) -> &Shard {
        self.0.shard(ShardId(number)).expect("the shard exists")
    }

    fn data_epoch(&self, node: u8) -> u64 {
        self.0.node(id(node)).expect("the node exists").data_epoch
    }
}

#[test]
fn edits_of_users_that_have_changed_meanwhile_are_refused() {
    let mut log = Log::of_two_shards();
    let configure = |node: u8, rules: &str, topology: &Topology| {
        let edits = UserRules::from([("app".to_owned(), rules.to_owned())]);
        let users_digest = topology.users_digest();
        TopologyChange::ConfigureUsers { node: id(node), configured: edits.clone(), edits, users_digest }
    };
    let late = configure(2, "on #old ~new", &log.0);
    log.make(configure(1, "on #new ~old", &log.0));
    assert!(matches!(log.0.apply(log.1 + 1, &late), Err(ChangeError::User(_))));
    assert_eq!((&*log.0.users()["app"], log.0.configured_users(id(2))), ("on #new ~old", None));
    log.make(configure(2, "on #new ~new", &log.0));
}

#[test]
fn nodes_register_and_become_shards() {
    let mut log = Log(Topology::default(), 0);
    log.refuses(join(1), "the cluster has not been created yet");
    log.make(TopologyChange::FoundCluster { cluster: CLUSTER, first: 3, replicas_wanted: 0 });
    log.refuses(
        TopologyChange::FoundCluster { cluster: CLUSTER, first: 3, replicas_wanted: 0 },
        "the cluster already exists",
    );
    log.make(TopologyChange::Join { node: id(2), number: Some(2), facts: facts() });
    log.refuses(
        TopologyChange::Join { node: id(1), number: Some(2), facts: facts() },
        "number 2 is not available for this node",
    );
    log.refuses(
        TopologyChange::Join { node: id(1), number: Some(9), facts: facts() },
        "number 9 is not available for this node",
    );
    log.make(join(5));
    assert_eq!(log.0.node(id(5)).unwrap().number, 4);
    log.refuses(join(5), "there is nothing to change");
    let moved = NodeFacts { address: NodeEndpoint { port: 7000, ..facts().address }, ..facts() };
    log.make(TopologyChange::Join { node: id(5), number: None, facts: moved.clone() });
    assert_eq!(log.0.node(id(5)).unwrap().facts, moved);

    log.make(TopologyChange::NewShard { primary: id(2), replicas: vec![] });
    log.refuses(
        TopologyChange::NewShard { primary: id(5), replicas: vec![id(2)] },
        &format!("node {} is in shard 1", id(2)),
    );
    let witness = NodeFacts { is_witness: true, ..facts() };
    log.make(TopologyChange::Join { node: id(6), number: None, facts: witness.clone() });
    log.refuses(
        TopologyChange::Attach { shard: ShardId(1), node: id(6) },
        &format!("node {} is a witness, which holds no data", id(6)),
    );
    log.refuses(
        TopologyChange::Join { node: id(2), number: None, facts: witness },
        "a node with data cannot become a witness; drain it first",
    );
    let heavy = NodeFacts { weight: 0, ..facts() };
    log.refuses(TopologyChange::Join { node: id(7), number: None, facts: heavy }, "the weight must be from 1 to 10000");
}

#[test]
fn a_primary_can_start_a_new_epoch() {
    let mut log = Log::of_two_shards();
    let before = log.shard(1).clone();
    let promote = |epoch, node| TopologyChange::Promote { shard: ShardId(1), epoch, node, forced: false };
    log.make(promote(before.epoch, before.primary));
    let after = log.shard(1).clone();
    assert!(after.epoch > before.epoch);
    assert_eq!(Shard { epoch: before.epoch, ..after }, before, "everything else is unchanged");
}

#[test]
fn only_an_in_sync_replica_is_promoted() {
    let mut log = Log::of_two_shards();
    let first = log.shard(1).epoch;
    let promote = |epoch, node, forced| TopologyChange::Promote { shard: ShardId(1), epoch, node: id(node), forced };
    log.refuses(promote(first, 2, false), &format!("node {} may lack writes of shard 1", id(2)));
    log.refuses(promote(first, 3, true), &format!("node {} is not a replica of shard 1", id(3)));
    log.make(TopologyChange::SetInSync {
        shard: ShardId(1),
        epoch: first,
        node: id(2),
        data_epoch: log.data_epoch(2),
        is_in: true,
    });
    log.make(promote(first, 2, false));
    assert_eq!(log.shard(1).primary, id(2));
    assert_eq!(log.shard(1).in_sync, [id(1), id(2)].into(), "the old primary has all acknowledged writes");
    log.refuses(promote(first, 1, false), &format!("epoch {first} of shard 1 is no longer current"));
    // The old primary restarts after a crash, and its data is lost.
    log.make(TopologyChange::Join { node: id(1), number: None, facts: NodeFacts { incarnation: 2, ..facts() } });
    assert_eq!(log.shard(1).in_sync, [id(2)].into());
    let epoch = log.shard(1).epoch;
    log.make(promote(epoch, 1, true));
    assert_eq!(log.shard(1).in_sync, [id(1)].into(), "the additional writes of the other member are given up");
}

#[test]
fn a_quorum_needs_a_majority_of_the_members_that_were_in_sync() {
    let mut log = Log::of_two_shards();
    let epoch = log.shard(1).epoch;
    let set = |log: &Log, node, is_in| TopologyChange::SetInSync {
        shard: ShardId(1),
        epoch,
        node: id(node),
        data_epoch: log.data_epoch(node),
        is_in,
    };
    assert!(log.shard(1).has_quorum(), "a new replica does not count yet");
    log.make(set(&log, 2, true));
    log.make(set(&log, 2, false));
    assert!(!log.shard(1).has_quorum(), "the primary is half of two");
    log.make(set(&log, 2, true));
    log.make(join(5));
    log.make(TopologyChange::Attach { shard: ShardId(1), node: id(5) });
    log.make(set(&log, 5, true));
    log.make(set(&log, 2, false));
    assert!(log.shard(1).has_quorum(), "two of three");
    log.refuses(set(&log, 1, false), &format!("node {} is not a replica of shard 1", id(1)));
}

#[test]
fn a_restarted_primary_is_replaced_by_the_last_in_sync_member() {
    let mut log = Log::of_two_shards();
    let epoch = log.shard(1).epoch;
    let data_epoch = log.data_epoch(2);
    let set = |is_in| TopologyChange::SetInSync { shard: ShardId(1), epoch, node: id(2), data_epoch, is_in };
    log.make(set(true));
    log.make(set(false));
    assert_eq!(log.shard(1).eligible, [id(2)].into(), "no write can have been acknowledged without it");
    log.make(TopologyChange::Join { node: id(1), number: None, facts: NodeFacts { incarnation: 2, ..facts() } });
    assert!(!log.shard(1).has_complete_copy(id(1)));
    log.refuses(set(true), &format!("epoch {epoch} of shard 1 is no longer current"));
    let epoch = log.shard(1).epoch;
    log.make(TopologyChange::Promote { shard: ShardId(1), epoch, node: id(2), forced: false });
    assert_eq!(log.shard(1).in_sync, [id(2)].into());
    log.make(TopologyChange::Join { node: id(2), number: None, facts: NodeFacts { incarnation: 2, ..facts() } });
    assert!(log.shard(1).lacks_complete_copy(), "no member is known to have all data");
    let epoch = log.shard(1).epoch;
    log.make(TopologyChange::Promote { shard: ShardId(1), epoch, node: id(1), forced: false });
    assert_eq!((log.shard(1).primary, &log.shard(1).in_sync), (id(1), &[id(1)].into()), "any member may be promoted");
}

#[test]
fn a_replica_that_discards_its_data_is_not_in_sync() {
    let mut log = Log::of_two_shards();
    let (epoch, data_epoch) = (log.shard(1).epoch, log.data_epoch(2));
    let set =
        |data_epoch, is_in| TopologyChange::SetInSync { shard: ShardId(1), epoch, node: id(2), data_epoch, is_in };
    log.make(set(data_epoch, true));
    log.refuses(
        TopologyChange::DiscardData { node: id(1), data_epoch: log.data_epoch(1) },
        &format!("node {} is not a replica of shard 1", id(1)),
    );
    log.make(TopologyChange::DiscardData { node: id(2), data_epoch });
    assert!(!log.shard(1).has_complete_copy(id(2)) && log.data_epoch(2) > data_epoch);
    let late = format!("node {} has restarted or discarded its data", id(2));
    log.refuses(set(data_epoch, true), &late);
    log.refuses(TopologyChange::DiscardData { node: id(2), data_epoch }, &late);
    log.make(set(log.data_epoch(2), true));
    // The primary loses its data, so the replica has the only copy.
    log.make(TopologyChange::Join { node: id(1), number: None, facts: NodeFacts { incarnation: 2, ..facts() } });
    let alone = format!("node {} has the only complete copy of shard 1", id(2));
    log.refuses(TopologyChange::DiscardData { node: id(2), data_epoch: log.data_epoch(2) }, &alone);
}

#[test]
fn a_move_completes_only_if_both_epochs_are_unchanged() {
    let mut log = Log::of_two_shards();
    let slot = Slot::new(7).unwrap();
    let epochs = (log.shard(1).epoch, log.shard(2).epoch);
    let seven = || ranges(7, 7);
    let late = TopologyChange::EndMove { slots: seven(), began: 0, from_epoch: epochs.0, to_epoch: epochs.1 };
    log.refuses(late, "slot 7 is not moving");
    log.make(TopologyChange::BeginMove { slots: ranges(7, 9), to: ShardId(2) });
    let began = log.0.moves()[&slot].began;
    let end = |(from_epoch, to_epoch)| TopologyChange::EndMove { slots: seven(), began, from_epoch, to_epoch };
    let earlier =
        TopologyChange::EndMove { slots: seven(), began: began - 1, from_epoch: epochs.0, to_epoch: epochs.1 };
    log.refuses(earlier, "slot 7 is not moving");
    log.refuses(TopologyChange::BeginMove { slots: ranges(9, 10), to: ShardId(2) }, "slot 9 is already moving");
    log.refuses(
        TopologyChange::BeginMove { slots: ranges(8192, 8192), to: ShardId(2) },
        "slot 8192 already has an owner",
    );
    log.refuses(TopologyChange::EndShard { shard: ShardId(2) }, "shard 2 owns slots, or slots are moving to it");
    log.make(TopologyChange::SetInSync {
        shard: ShardId(2),
        epoch: epochs.1,
        node: id(4),
        data_epoch: log.data_epoch(4),
        is_in: true,
    });
    log.make(TopologyChange::Promote { shard: ShardId(2), epoch: epochs.1, node: id(4), forced: false });
    log.refuses(end(epochs), &format!("epoch {} of shard 2 is no longer current", epochs.1));
    assert_eq!(log.0.owner(slot), Some(ShardId(1)));
    let epochs = (log.shard(1).epoch, log.shard(2).epoch);
    let too_many = TopologyChange::EndMove { slots: ranges(7, 10), began, from_epoch: epochs.0, to_epoch: epochs.1 };
    log.refuses(too_many, "slot 10 is not moving");
    assert_eq!(log.0.owner(slot), Some(ShardId(1)), "all slots move or none");
    log.make(end(epochs));
    assert_eq!(log.0.owner(slot), Some(ShardId(2)));
    log.make(TopologyChange::EndMove { slots: ranges(8, 9), began, from_epoch: epochs.0, to_epoch: epochs.1 });
    log.make(TopologyChange::BeginMove { slots: ranges(10, 11), to: ShardId(2) });
    log.make(TopologyChange::CancelMove { slots: ranges(10, 11) });
    assert_eq!(log.0.slots_of(ShardId(2)).to_string(), "7-9 8192-16383");
}

#[test]
fn an_operator_assembles_a_cluster() {
    let mut log = Log(Topology::default(), 0);
    let meet = |number, slots| TopologyChange::Meet { node: id(number), facts: facts(), slots };
    let place = |number, slots, may_move| TopologyChange::PlaceSlots { slots, primary: id(number), may_move };
    log.make(TopologyChange::FoundCluster { cluster: id(99), first: 0, replicas_wanted: 0 });
    log.make(TopologyChange::ReleaseSlots { slots: SlotRanges::all() });
    log.refuses(TopologyChange::ReleaseSlots { slots: ranges(5, 5) }, "slot 5 has no owner");
    log.make(meet(1, SlotRanges::default()));
    log.make(place(1, ranges(0, 99), false));
    log.refuses(place(1, ranges(99, 100), false), "slot 99 already has an owner");
    log.refuses(meet(2, ranges(99, 100)), "slot 99 already has an owner");
    log.make(meet(2, ranges(100, 199)));
    log.make(meet(3, SlotRanges::default()));
    assert_eq!(log.0.node(id(3)).map(|node| node.number), Some(3));
    let in_use = "shard 2 owns slots, or slots are moving to it";
    log.refuses(TopologyChange::Replicate { node: id(2), primary: id(1) }, in_use);
    log.make(TopologyChange::Replicate { node: id(3), primary: id(1) });
    assert_eq!((log.0.shards().len(), &log.shard(1).replicas), (2, &[id(3)].into()));
    let no_primary = format!("node {} is not the primary of a shard", id(3));
    log.refuses(place(3, ranges(300, 300), false), &no_primary);
    log.refuses(TopologyChange::Replicate { node: id(2), primary: id(3) }, &no_primary);
    assert_eq!(log.0.released_at(), 0);
    log.make(place(2, ranges(90, 99), true));
    assert_eq!((log.0.moves().len(), log.0.owner(Slot::new(90).unwrap())), (10, Some(ShardId(1))));
    log.make(place(2, ranges(90, 99), true));
    log.make(place(1, ranges(90, 94), true));
    assert_eq!(log.0.moves().len(), 5, "the slots stay");
    log.make(TopologyChange::ReleaseSlots { slots: ranges(90, 99) });
    assert_eq!((log.0.moves().len(), log.0.slots_of(ShardId(1)).to_string()), (0, "0-89".to_owned()));
    assert_eq!(log.0.released_at(), log.1);
    // A node that has left and lost its log comes back under a new number.
    log.make(meet(2, ranges(100, 150)));
    assert_eq!(log.0.node(id(2)).map(|node| node.number), Some(4));
    assert!(log.0.node(id(2)).is_some_and(|node| node.is_manual) && log.0.manual_slots().len() == 16_384);
    log.make(TopologyChange::PlaceAutomatically);
    assert!(!log.0.node(id(2)).is_some_and(|node| node.is_manual) && log.0.manual_slots().is_empty());
}

#[test]
fn a_cluster_that_waits_for_an_operator_becomes_automatic_when_a_node_joins() {
    let mut log = Log(Topology::default(), 0);
    log.make(TopologyChange::FoundCluster { cluster: id(99), first: 0, replicas_wanted: 0 });
    log.make(TopologyChange::ReleaseSlots { slots: SlotRanges::all() });
    log.make(TopologyChange::Meet { node: id(1), facts: facts(), slots: SlotRanges::default() });
    assert_eq!(log.0.manual_slots(), &SlotRanges::all());
    log.make(join(2));
    assert!(log.0.manual_slots().is_empty() && log.0.nodes().values().all(|node| !node.is_manual));
}

#[test]
fn rules_are_set_replaced_and_removed() {
    let mut log = Log::of_two_shards();
    let set =
        |fields: Option<&str>| TopologyChange::SetRule { prefix: "hot:".into(), fields: fields.map(str::to_owned) };
    log.refuses(set(None), "there is nothing to change");
    log.make(set(Some("lease on")));
    log.refuses(set(Some("lease on")), "there is nothing to change");
    log.make(set(Some("ttl-jitter 20%")));
    assert_eq!(log.0.rules().iter().collect::<Vec<_>>(), [(&"hot:".to_owned(), &"ttl-jitter 20%".to_owned())]);
    let long = TopologyChange::SetRule { prefix: "x".repeat(513), fields: Some("lease on".into()) };
    log.refuses(long, "the rule is too long");
    log.make(set(None));
    assert!(log.0.rules().is_empty());
}

#[test]
fn a_node_is_removed_when_it_is_empty_or_lost() {
    let mut log = Log::of_two_shards();
    log.refuses(TopologyChange::Forget { node: id(2), forced: false }, &format!("node {} is in shard 1", id(2)));
    log.make(TopologyChange::Detach { shard: ShardId(1), node: id(2) });
    log.make(TopologyChange::Forget { node: id(2), forced: false });
    log.make(TopologyChange::BeginMove { slots: ranges(0, 9), to: ShardId(2) });
    log.make(TopologyChange::Forget { node: id(1), forced: true });
    assert_eq!(log.0.shard(ShardId(1)), None, "it had no other member");
    assert_eq!((log.0.owner(Slot::new(5).unwrap()), log.0.moves().len()), (None, 0));
    log.make(TopologyChange::Forget { node: id(3), forced: true });
    assert_eq!(log.shard(2).primary, id(4), "its replica has the data");
    log.make(TopologyChange::Assign { shard: ShardId(2), slots: ranges(0, 8191) });
    assert_eq!(log.0.slots_of(ShardId(2)), SlotRanges::all());
}

/// Random changes to a few nodes and shards. Many of them are valid.
fn changes() -> impl Strategy<Value = TopologyChange> {
    let node = || (1u8..8).prop_map(id);
    let shard = || (1u32..5).prop_map(ShardId);
    let slots = || (0u16..40, 1u16..6).prop_map(|(first, len)| ranges(first * 400, first * 400 + len));
    let facts = || {
        (1u64..3, any::<bool>(), 0u32..300).prop_map(|(incarnation, is_witness, weight)| NodeFacts {
            incarnation,
            is_witness,
            weight,
            ..facts()
        })
    };
    prop_oneof![
        (node(), proptest::option::of(1u64..9), facts()).prop_map(|(node, number, facts)| TopologyChange::Join {
            node,
            number,
            facts
        }),
        (node(), proptest::collection::vec(node(), 0..3))
            .prop_map(|(primary, replicas)| TopologyChange::NewShard { primary, replicas }),
        shard().prop_map(|shard| TopologyChange::EndShard { shard }),
        (shard(), node()).prop_map(|(shard, node)| TopologyChange::Attach { shard, node }),
        (shard(), node()).prop_map(|(shard, node)| TopologyChange::Detach { shard, node }),
        (shard(), 0u64..60, node(), any::<bool>()).prop_map(|(shard, epoch, node, is_in)| TopologyChange::SetInSync {
            shard,
            epoch,
            node,
            data_epoch: epoch,
            is_in
        }),
        (shard(), 0u64..60, node(), any::<bool>()).prop_map(|(shard, epoch, node, forced)| TopologyChange::Promote {
            shard,
            epoch,
            node,
            forced
        }),
        (shard(), slots()).prop_map(|(shard, slots)| TopologyChange::Assign { shard, slots }),
        (shard(), slots()).prop_map(|(to, slots)| TopologyChange::BeginMove { slots, to }),
        (slots(), 0u64..60, 0u64..60).prop_map(|(slots, from_epoch, to_epoch)| TopologyChange::EndMove {
            slots,
            began: from_epoch,
            from_epoch,
            to_epoch
        }),
        slots().prop_map(|slots| TopologyChange::CancelMove { slots }),
        (node(), any::<bool>()).prop_map(|(node, is_leaving)| TopologyChange::SetLeaving { node, is_leaving }),
        (node(), any::<bool>()).prop_map(|(node, forced)| TopologyChange::Forget { node, forced }),
        any::<u8>().prop_map(TopologyChange::SetReplicaCount),
        (node(), 0u64..60).prop_map(|(node, data_epoch)| TopologyChange::DiscardData { node, data_epoch }),
        ("[a-c]:", prop::option::of("lease (on|off)"))
            .prop_map(|(prefix, fields)| TopologyChange::SetRule { prefix, fields }),
        ("[a-c]", "[a-c]{0,2}").prop_map(|(name, rules)| TopologyChange::SetUser { name, rules }),
        (node(), prop::collection::btree_map("[a-c]", "[a-c]{0,2}", 0..3), any::<u64>()).prop_map(
            |(node, edits, users_digest)| TopologyChange::ConfigureUsers {
                node,
                configured: edits.clone(),
                edits,
                users_digest
            }
        ),
        manual_changes(),
    ]
}

/// Random changes by an operator.
fn manual_changes() -> impl Strategy<Value = TopologyChange> {
    let node = || (1u8..8).prop_map(id);
    let slots = || (0u16..40, 1u16..6).prop_map(|(first, len)| ranges(first * 400, first * 400 + len));
    prop_oneof![
        (node(), slots()).prop_map(|(node, slots)| TopologyChange::Meet { node, facts: facts(), slots }),
        (node(), slots(), any::<bool>()).prop_map(|(primary, slots, may_move)| TopologyChange::PlaceSlots {
            slots,
            primary,
            may_move
        }),
        slots().prop_map(|slots| TopologyChange::ReleaseSlots { slots }),
        (node(), node()).prop_map(|(node, primary)| TopologyChange::Replicate { node, primary }),
        Just(TopologyChange::PlaceAutomatically),
    ]
}

/// Sets the current epochs in a change, so that it is not always rejected as stale.
fn on_time(topology: &Topology, change: TopologyChange) -> TopologyChange {
    let epoch_of = |shard: ShardId| topology.shard(shard).map_or(0, |shard| shard.epoch);
    let data_epoch_of = |node: Id| topology.node(node).map_or(0, |node| node.data_epoch);
    match change {
        TopologyChange::SetInSync { shard, node, is_in, .. } => {
            TopologyChange::SetInSync { shard, epoch: epoch_of(shard), node, data_epoch: data_epoch_of(node), is_in }
        }
        TopologyChange::DiscardData { node, .. } => {
            TopologyChange::DiscardData { node, data_epoch: data_epoch_of(node) }
        }
        TopologyChange::Promote { shard, node, forced, .. } => {
            TopologyChange::Promote { shard, epoch: epoch_of(shard), node, forced }
        }
        TopologyChange::EndMove { slots, .. } => {
            let moving = slots.iter().next().and_then(|slot| topology.moves().get(&slot));
            let (from_epoch, to_epoch) = moving.map_or((0, 0), |a| (epoch_of(a.from), epoch_of(a.to)));
            let began = moving.map_or(0, |a| a.began);
            TopologyChange::EndMove { slots, began, from_epoch, to_epoch }
        }
        other => other,
    }
}

/// Checks the invariants of a topology.
fn check(topology: &Topology) {
    for (id, node) in topology.nodes() {
        let members = topology.shards().iter().filter(|(_, shard)| shard.members().any(|member| member == *id));
        let shards: Vec<_> = members.map(|(id, _)| *id).collect();
        assert_eq!(shards, node.shard.into_iter().collect::<Vec<_>>(), "a node and its shard refer to each other");
        let same = topology.nodes().values().filter(|other| other.number == node.number).count();
        assert_eq!(same, 1, "numbers are unique");
    }
    for shard in topology.shards().values() {
        assert!(shard.members().all(|id| topology.node(id).is_some()));
        assert!(!shard.replicas.contains(&shard.primary));
        assert!(shard.in_sync.is_disjoint(&shard.eligible) && (shard.eligible.is_empty() || !shard.has_quorum()));
        assert!(shard.in_sync.union(&shard.eligible).all(|id| shard.quorum_members.contains(id)));
        assert!(shard.quorum_members.is_subset(&shard.members().collect()));
    }
    for (slot, a) in topology.moves() {
        assert_eq!(topology.owner(*slot), Some(a.from), "a slot stays with its owner until the move is complete");
        assert!(a.to != a.from && topology.shard(a.to).is_some());
    }
    assert!(topology.slots().slot_counts().keys().all(|owner| topology.shard(*owner).is_some()));
}

proptest! {
    #[test]
    fn random_changes_keep_the_topology_valid(
        changes in proptest::collection::vec((changes(), any::<bool>()), 0..120),
    ) {
        let mut log = Log::of_two_shards();
        for (change, is_on_time) in changes {
            let change = if is_on_time { on_time(&log.0, change) } else { change };
            prop_assert_eq!(decode_change(&encode_change(&change)), Ok(change.clone()));
            let before = log.0.clone();
            log.1 += 1;
            match log.0.apply(log.1, &change) {
                Ok(()) => check(&log.0),
                Err(_) => prop_assert!(log.0 == before, "a rejected change has no effect"),
            }
        }
        prop_assert!(Topology::decode(&log.0.encode()).as_ref() == Ok(&log.0));
    }

    #[test]
    fn any_bytes_can_be_decoded_without_a_panic(
        bytes in proptest::collection::vec(any::<u8>(), 0..200),
        kind in 0u8..22,
    ) {
        let _ = decode_change(&bytes);
        let _ = decode_change(&[&[3, kind], &bytes[..]].concat());
        let _ = Topology::decode(&[&[3], &bytes[..]].concat());
    }

    #[test]
    fn a_damaged_topology_is_rejected_or_different(at in 0usize..10_000, bit in 0u8..8) {
        let bytes = Log::of_two_shards().0.encode();
        let at = at % bytes.len();
        prop_assert!(Topology::decode(&bytes[..at]).is_err());
        let mut damaged = bytes.clone();
        damaged[at] ^= 1 << bit;
        let _ = Topology::decode(&damaged);
    }
}

#[test]
fn a_newer_version_is_reported() {
    let mut bytes = encode_change(&join(1));
    bytes[0] = 12;
    let error = decode_change(&bytes).unwrap_err().to_string();
    assert_eq!(error, "it has format 12, which this version of Larder cannot read (it writes format 11)");
}

#[test]
fn facts_are_read_with_and_without_ports_for_tls() {
    let plain = [&[2, 1][..], &[1; 20], b"\0\x0810.0.0.1\xeb\x31\xfb\x7f\x01\0\x64\x01a"].concat();
    assert_eq!(decode_change(&plain), Ok(join(1)), "the format of stored logs");
    let mut log = Log::founded();
    log.make(join(1));
    for (number, plain) in [(2, None), (3, Some(7000))] {
        let facts = NodeFacts { client_ports: Some(ClientPorts { plain, tls: 6379 }), ..facts() };
        let meet = TopologyChange::Meet { node: id(number), facts: facts.clone(), slots: ranges(1, 2) };
        let join = TopologyChange::Join { node: id(number), number: None, facts };
        for change in [&meet, &join] {
            assert_eq!(decode_change(&encode_change(change)).as_ref(), Ok(change));
        }
        log.make(join);
        assert_eq!(Topology::decode(&log.0.encode()).as_ref(), Ok(&log.0));
    }
}
