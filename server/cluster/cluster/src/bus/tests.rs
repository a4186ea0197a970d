//! Tests of the handshake and of the messages after it.

use super::*;
use crate::announced_ports::{AnnouncedPorts, PortPair};
use crate::control_plane::HealthSummary;
use crate::id::Id;
use crate::meeting::Invitation;
use crate::node_state::{CopyPosition, NodeState, StopIntent};
use crate::orchestrator::{NodeReport, ReportReply, StopImpact};
use crate::shard_lease::PrimaryContact;
use crate::topology::TopologyChange;
use proptest::collection::vec;
use proptest::prelude::*;

const CLUSTER: Id = Id::new([9; 20]);

fn peer(number: u8) -> PeerIdentity {
    PeerIdentity { cluster: Some(CLUSTER), node: Id::new([number; 20]), number: 3, incarnation: number.into() }
}

/// One end of a connection, and the secret that it knows.
type End<'a> = (PeerIdentity, &'a [u8]);

/// Connects two nodes, passing `piece` bytes at a time. Returns the results of the caller and of the called node.
fn connect(
    caller: End<'_>,
    called: End<'_>,
    piece: usize,
) -> (Result<VerifiedPeer, PeerRejection>, Result<VerifiedPeer, PeerRejection>) {
    let mut wires = [Vec::new(), Vec::new()];
    let first = PeerHandshake::initiate(caller.0, caller.1, [1; NONCE_BYTES], &mut wires[0]);
    let mut ends = [first, PeerHandshake::accept(called.0, called.1, [2; NONCE_BYTES])];
    let mut results: [Option<Result<VerifiedPeer, PeerRejection>>; 2] = [None, None];
    while results.iter().any(Option::is_none) {
        let before = wires.clone();
        for end in 0..2 {
            // Each end reads what the other has sent.
            let from = 1 - end;
            let bytes: Vec<u8> = wires[from].drain(..piece.min(wires[from].len())).collect();
            if results[end].is_some() || bytes.is_empty() {
                continue;
            }
            match ends[end].feed(&bytes, &mut wires[end]) {
                Ok(HandshakeProgress::NeedsInput) => {}
                Ok(HandshakeProgress::Done(peer)) => results[end] = Some(Ok(*peer)),
                Err(rejection) => results[end] = Some(Err(rejection)),
            }
        }
        if before == wires {
            break;
        }
    }
    // A node that gets no answer sees a closed connection.
    let [caller, called] = results.map(|result| result.unwrap_or(Err(PeerRejection::NotLarderBus)));
    (caller, called)
}

fn rejection(result: Result<VerifiedPeer, PeerRejection>) -> String {
    result.map(|peer| peer.identity).expect_err("should be rejected").to_string()
}

#[test]
fn both_ends_name_another_protocol_version_and_prove_nothing() {
    let identity = [&b"LDRB\x01\x01"[..], &[9; 20], &[2; 20], &3_u64.to_be_bytes(), &5_u64.to_be_bytes()].concat();
    let greeting = [&identity[..], b"VERSION=\0\x09", &[7; NONCE_BYTES]].concat();
    let mut own_greeting = Vec::new();
    let mut caller = PeerHandshake::initiate(peer(1), b"s", [1; NONCE_BYTES], &mut own_greeting);
    let mut reply = Vec::new();
    assert_eq!(caller.feed(&greeting, &mut reply).err(), Some(PeerRejection::Version { found: 9 }));
    assert_eq!(reply, []);
    let mut called = PeerHandshake::accept(peer(1), b"s", [1; NONCE_BYTES]);
    assert_eq!(called.feed(&greeting, &mut reply).err(), Some(PeerRejection::Version { found: 9 }));
    assert_eq!(reply, own_greeting, "the caller learns the version");

    let unversioned = [&identity[..], &[7; 32]].concat();
    let error = PeerHandshake::accept(peer(1), b"s", [1; NONCE_BYTES]).feed(&unversioned, &mut reply).unwrap_err();
    assert!(error.to_string().contains("it names no protocol version"), "{error}");
}

#[test]
fn two_nodes_with_the_same_secret_connect() {
    for piece in [1, 7, 1000] {
        let (caller, called) = connect((peer(1), b"secret"), (peer(2), b"secret"), piece);
        let (mut caller, mut called) = (caller.unwrap(), called.unwrap());
        assert_eq!((caller.identity, called.identity), (peer(2), peer(1)));
        let mut wire = Vec::new();
        caller.writer.push(&mut wire, b"one");
        caller.writer.push(&mut wire, b"");
        caller.writer.push(&mut wire, &[7; 10_000]);
        let mut received = Vec::new();
        for piece in wire.chunks(piece) {
            called.reader.feed(piece);
            while let Some(message) = called.reader.next_message().unwrap() {
                received.push(message.to_vec());
            }
        }
        assert_eq!(received, [b"one".to_vec(), Vec::new(), vec![7; 10_000]]);
    }
}

#[test]
fn a_joining_node_has_no_cluster_yet() {
    let (caller, called) = connect((PeerIdentity { cluster: None, ..peer(1) }, b"s"), (peer(2), b"s"), 50);
    assert_eq!(caller.unwrap().identity.cluster, Some(CLUSTER));
    assert_eq!(called.unwrap().identity.cluster, None);
}

#[test]
fn foreign_peers_are_rejected_with_a_hint() {
    let (caller, called) = connect((peer(1), b"secret"), (peer(2), b"other"), 50);
    assert_eq!(rejection(caller), "it has a different secret: set `cluster-secret` to the same value on all nodes");
    assert!(called.is_err(), "the caller sends no proof to a peer without the secret");

    let other = PeerIdentity { cluster: Some(Id::new([8; 20])), ..peer(2) };
    let (caller, _) = connect((peer(1), b"s"), (other, b"s"), 50);
    let (own, found) = (CLUSTER, Id::new([8; 20]));
    assert_eq!(
        rejection(caller),
        format!(
            "it belongs to cluster {found}, but this node belongs to {own}: to let it join this one, stop it and empty its data \
             folder"
        )
    );
    let (caller, _) = connect((peer(1), b"s"), (PeerIdentity { incarnation: 7, ..peer(1) }, b"s"), 50);
    assert!(rejection(caller).starts_with("it has this node's id, "));
    let (caller, _) = connect((peer(1), b"s"), (peer(1), b"s"), 50);
    assert_eq!(rejection(caller), "its address is now that of this node");

    let response =
        |bytes: &[u8]| PeerHandshake::accept(peer(2), b"s", [2; NONCE_BYTES]).feed(bytes, &mut Vec::new()).unwrap_err();
    assert_eq!(response(b"GET / HTTP/1.1\r\n"), PeerRejection::NotLarderBus);
}

#[test]
fn frames_cannot_be_added_changed_removed_or_repeated() {
    let frames = |count: u8| {
        let (caller, called) = connect((peer(1), b"s"), (peer(2), b"s"), 50);
        let (mut caller, mut wires) = (caller.unwrap(), Vec::new());
        for number in 0..count {
            let mut wire = Vec::new();
            caller.writer.push(&mut wire, &[number; 20]);
            wires.push(wire);
        }
        (wires, called.unwrap().reader)
    };
    let (wires, _) = frames(2);
    for at in 0..wires[0].len() * 8 {
        let (mut wires, mut open) = frames(1);
        wires[0][at / 8] ^= 1 << (at % 8);
        open.feed(&wires[0]);
        assert!(!matches!(open.next_message(), Ok(Some(_))), "bit {at} was flipped");
    }
    for order in [[1, 0], [1, 1]] {
        let mut open = frames(0).1;
        open.feed(&wires[order[0]]);
        assert_eq!(open.next_message(), Err(FrameError::BadMac), "{order:?}");
    }
    let mut open = frames(0).1;
    open.feed(&[wires[0].clone(), wires[0].clone()].concat());
    assert_eq!(open.next_message(), Ok(Some(&[0; 20][..])));
    assert_eq!(open.next_message(), Err(FrameError::BadMac), "the frame was repeated");
    // A proof from another connection is invalid, because the nonces differ.
    let mut wire = Vec::new();
    PeerHandshake::initiate(peer(1), b"s", [1; NONCE_BYTES], &mut wire);
    let mut called = PeerHandshake::accept(peer(2), b"s", [3; NONCE_BYTES]);
    assert!(matches!(called.feed(&wire, &mut Vec::new()), Ok(HandshakeProgress::NeedsInput)));
    assert_eq!(called.feed(&[5; 32], &mut Vec::new()).err(), Some(PeerRejection::Secret));
}

fn messages() -> impl Strategy<Value = Message> {
    let id = || any::<[u8; 20]>().prop_map(Id::new);
    let outcome = prop_oneof![
        any::<u64>().prop_map(ChangeOutcome::Applied),
        ".{0,80}".prop_map(ChangeOutcome::Refused),
        proptest::option::of(id()).prop_map(ChangeOutcome::NotLeader),
        Just(ChangeOutcome::Unknown),
        any::<u64>().prop_map(|number| ChangeOutcome::Joined { number }),
    ];
    prop_oneof![
        any::<Vec<u8>>().prop_map(Message::Raft),
        (any::<[u64; 6]>(), id(), any::<[bool; 5]>(), 0..3usize).prop_map(|(numbers, node, flags, intent)| {
            let [sent_us, incarnation, epoch, silence_us, written_in, offset] = numbers;
            let [is_known, is_final, is_loading, refuses_writes, has_stray_keys] = flags;
            let contact = PrimaryContact { silence: std::time::Duration::from_micros(silence_us), is_known };
            let position = CopyPosition { epoch: written_in, is_final, offset };
            let intent = [StopIntent::Stays, StopIntent::Stops, StopIntent::Vacates][intent];
            let state = NodeState { position, is_loading, refuses_writes, has_stray_keys, intent };
            Message::Report { sent_us, report: NodeReport { node, incarnation, epoch, contact, state } }
        }),
        (any::<u64>(), proptest::option::of(id()), any::<Option<[bool; 4]>>()).prop_map(
            |(sent_us, hand_over_to, flags)| {
                let impact = flags.map(|[is_last_copy, is_vote_needed, is_replacement_coming, is_vacating]| {
                    StopImpact { is_last_copy, is_vote_needed, is_replacement_coming, is_vacating }
                });
                Message::ReportReply { sent_us, reply: ReportReply { hand_over_to, impact } }
            }
        ),
        (any::<u64>(), id(), any::<bool>()).prop_map(|(number, node, is_leaving)| Message::Propose {
            number,
            change: TopologyChange::SetLeaving { node, is_leaving }
        }),
        (any::<u64>(), outcome).prop_map(|(number, outcome)| Message::ChangeOutcome { number, outcome }),
        (any::<u64>(), id(), any::<bool>()).prop_map(|(number, node, forced)| Message::FailOver {
            number,
            node,
            forced
        }),
        (vec(id(), 0..9), vec((id(), any::<u64>()), 0..9)).prop_map(|(silent, offsets)| {
            Message::Health(HealthSummary {
                other_version: silent.iter().step_by(2).copied().collect(),
                silent: silent.into_iter().collect(),
                offsets: offsets.into_iter().collect(),
            })
        }),
        "[a-z ]{0,20}".prop_map(Message::Policies),
        any::<([u16; 4], [bool; 3])>().prop_map(|(numbers, [is_announced_as_replica, is_stopping, is_request])| {
            let pair = |at: usize| PortPair { plain: numbers[at], tls: numbers[at + 1] };
            let ports = AnnouncedPorts { forward: pair(0), sentinel: pair(2), is_announced_as_replica, is_stopping };
            Message::Ports { ports, is_request }
        }),
        (any::<u64>(), any::<u16>(), any::<bool>(), "[a-z0-9.]{0,20}").prop_map(|(number, bus_port, is_on, host)| {
            let former = is_on.then_some(Id::new([8; 20]));
            let invitation = Invitation { cluster: Id::new([7; 20]), former, sender_stays: is_on, host, bus_port };
            Message::Invite { number, invitation }
        }),
    ]
}

proptest! {
    #[test]
    fn messages_survive_a_round_trip(message in messages()) {
        prop_assert_eq!(decode(&encode(&message)), Ok(message));
    }

    #[test]
    fn any_bytes_can_be_decoded_without_a_panic(bytes: Vec<u8>, kind in 0u8..10) {
        let _ = decode(&bytes);
        let _ = decode(&[&[kind], &bytes[..]].concat());
        let _ = PeerHandshake::accept(peer(2), b"s", [2; NONCE_BYTES]).feed(&bytes, &mut Vec::new());
    }
}

#[test]
fn a_long_reason_is_truncated_at_a_character_boundary() {
    let message = Message::ChangeOutcome { number: 1, outcome: ChangeOutcome::Refused("é".repeat(3000)) };
    let Ok(Message::ChangeOutcome { outcome: ChangeOutcome::Refused(reason), .. }) = decode(&encode(&message)) else {
        panic!("should be decoded")
    };
    assert_eq!(reason, "é".repeat(2048));
}
