//! Tests the codec, and pins the encodings used on disk and between nodes. Changing any of them
//! requires a new format.

use std::collections::{BTreeMap, BTreeSet};

use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use proptest::prelude::*;
use raft_store::codec::{
    self, AppendResponse, CodecError, MAX_FRAME, Request, Response, SerdeForm,
};
use raft_store::rollback_guard::RollbackGuard;
use raft_store::types::{
    Entry, EntryPayload, LogId, Membership, SnapshotMeta, StoredMembership, Vote,
};
use rules::NodeId;
use rules::member::{Fingerprint, Member};

use crate::entries::{entry, id, vote};

fn member(number: u8) -> Member {
    Member {
        address: format!("n{number}:7101").parse().unwrap(),
        fingerprint: Fingerprint([number; 32]),
    }
}

fn membership() -> Membership {
    let configs = vec![
        BTreeSet::from([1, 2].map(NodeId)),
        BTreeSet::from([2, 3].map(NodeId)),
    ];
    let nodes: BTreeMap<NodeId, Member> = [
        (NodeId(1), member(1)),
        (NodeId(2), member(2)),
        (NodeId(3), member(3)),
        (NodeId(4), member(4)),
    ]
    .into();
    Membership::new(configs, nodes).unwrap()
}

fn meta() -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(id(3, 300)),
        last_membership: StoredMembership::new(Some(id(2, 4)), membership()),
    }
}

fn blank(term: u64, index: u64) -> Entry {
    Entry {
        log_id: id(term, index),
        payload: EntryPayload::Blank,
    }
}

fn requests() -> Vec<Request> {
    let vote_request = VoteRequest {
        vote: Vote::new(5, NodeId(2)),
        last_log_id: Some(id(4, 40)),
        leadership_transfer_from: Some(Vote::new(5, NodeId(2))),
    };
    vec![
        Request::Append(AppendEntriesRequest {
            vote: vote(3, 1),
            prev_log_id: Some(id(2, 6)),
            entries: vec![blank(3, 7), entry(3, 8)],
            leader_commit: Some(id(3, 7)),
        }),
        Request::Vote(vote_request.clone()),
        Request::PreVote(vote_request),
        Request::Snapshot {
            vote: vote(3, 1),
            meta: meta(),
            data: b"state".to_vec(),
        },
        Request::TransferLeader(TransferLeaderRequest::new(
            vote(3, 1),
            NodeId(2),
            Some(id(3, 8)),
        )),
    ]
}

fn responses() -> Vec<Response> {
    let changed = TransferLeaderError::VoteChanged {
        expected: vote(3, 1),
        actual: vote(4, 2),
    };
    let lagging = TransferLeaderError::LogNotFlushed {
        expected: Some(id(3, 8)),
        actual: None,
    };
    vec![
        Response::Append(AppendResponse::Success),
        Response::Append(AppendResponse::PartialSuccess(Some(id(3, 7)))),
        Response::Append(AppendResponse::Conflict),
        Response::Append(AppendResponse::HigherVote(vote(9, 3))),
        Response::Vote(VoteResponse::new(vote(5, 2), Some(id(4, 40)), true)),
        Response::Snapshot(SnapshotResponse::new(vote(3, 1))),
        Response::TransferLeader(Ok(())),
        Response::TransferLeader(Err(changed)),
        Response::TransferLeader(Err(lagging)),
    ]
}

/// Checks that a value survives a round trip, and returns its line for the golden file.
fn golden<T: SerdeForm + std::fmt::Debug>(name: &str, value: &T) -> String {
    let frame = codec::encode_form(value).unwrap();
    let back: T = codec::decode_form(&frame).unwrap();
    assert_eq!(format!("{back:?}"), format!("{value:?}"));
    assert_eq!(codec::encode_form(&back).unwrap(), frame);
    format!("{name} {}\n", hex::encode(frame))
}

fn guard() -> RollbackGuard {
    RollbackGuard {
        fingerprint: Fingerprint([7; 32]),
        boot: 3,
        vote: Some(vote(3, 1)),
        committed: Some(id(2, 300)),
        mirrored: true,
        synced_sequence: Some(70_000),
    }
}

#[test]
fn the_bytes_of_stored_types_never_change_r34() {
    let mut text = golden("vote", &vote(3, 1));
    text += &golden("vote asked", &Vote::new(3, NodeId(1)));
    text += &golden("log id", &id(300, 70_000));
    text += &golden("membership", &membership());
    text += &golden("no membership", &StoredMembership::default());
    text += &golden("entry blank", &blank(1, 0));
    text += &golden("entry command", &entry(2, 9));
    let change = Entry {
        log_id: id(2, 4),
        payload: EntryPayload::Membership(membership()),
    };
    text += &golden("entry membership", &change);
    text += &golden("snapshot meta", &meta());

    for (number, request) in requests().iter().enumerate() {
        text += &golden(&format!("request {number}"), request);
    }
    for (number, response) in responses().iter().enumerate() {
        text += &golden(&format!("response {number}"), response);
    }

    let frame = codec::encode(&guard()).unwrap();
    assert_eq!(codec::decode::<RollbackGuard>(&frame), Ok(guard()));
    text += &format!("guard {}\n", hex::encode(frame));

    assert!(
        text == include_str!("codec.golden"),
        "the encoding has changed, which requires a new FORMAT\n{text}"
    );
}

#[test]
fn a_vote_and_a_pre_vote_have_different_bytes() {
    let requests = requests();
    let senders: Vec<NodeId> = requests.iter().map(Request::sender).collect();
    assert_eq!(senders, [1, 2, 2, 1, 1].map(NodeId));

    let [_, vote_request, pre_vote, ..] = &requests[..] else {
        panic!("five requests")
    };
    assert_ne!(
        codec::encode_form(vote_request).unwrap(),
        codec::encode_form(pre_vote).unwrap()
    );
}

#[test]
fn a_damaged_frame_is_refused_r8() {
    let frame = codec::encode_form(&entry(2, 9)).unwrap();
    for cut in 0..frame.len() {
        codec::decode_form::<Entry>(&frame[..cut]).unwrap_err();
    }
    codec::decode_form::<Entry>(&[&frame[..], &[0]].concat()).unwrap_err();

    for bit in 0..frame.len() * 8 {
        let mut flipped = frame.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        codec::decode_form::<Entry>(&flipped).unwrap_err();
    }
}

#[test]
fn bytes_after_a_value_are_refused() {
    let frame = codec::encode(&(7u8, 8u8)).unwrap();
    assert_eq!(codec::decode::<u8>(&frame), Err(CodecError::Trailing(1)));
}

#[test]
fn the_size_of_a_frame_is_limited() {
    let large = serde_bytes::ByteBuf::from(vec![0; MAX_FRAME]);
    std::assert_matches!(codec::encode(&large), Err(CodecError::TooLarge(_)));

    let frame = vec![codec::FORMAT; MAX_FRAME + 1];
    assert_eq!(
        codec::decode::<u8>(&frame),
        Err(CodecError::TooLarge(MAX_FRAME + 1))
    );
}

/// Wraps arbitrary bytes in a valid header, so that they reach the decoder.
fn frame_with_body(body: &[u8]) -> Vec<u8> {
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&[codec::FORMAT]), body).to_le_bytes();
    [&[codec::FORMAT][..], &checksum, body].concat()
}

#[test]
fn a_huge_length_prefix_is_rejected_without_allocating() {
    // The length prefix of a vector with 2^60 elements.
    let body = [&[253][..], &(1u64 << 60).to_le_bytes()].concat();
    let frame = frame_with_body(&body);
    std::assert_matches!(codec::decode::<Vec<u64>>(&frame), Err(CodecError::Body(_)));
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_never_panics(body in prop::collection::vec(any::<u8>(), 0..200)) {
        let frame = frame_with_body(&body);
        drop(codec::decode_form::<Request>(&frame));
        drop(codec::decode_form::<Response>(&frame));
        drop(codec::decode_form::<Entry>(&frame));
        drop(codec::decode_form::<SnapshotMeta>(&frame));
    }

    #[test]
    fn log_ids_and_votes_round_trip(term: u64, index: u64, node: u64, committed: bool) {
        let log_id = id(term, index);
        let frame = codec::encode_form(&log_id).unwrap();
        prop_assert_eq!(codec::decode_form::<LogId>(&frame).unwrap(), log_id);

        let node = NodeId(node);
        let vote = if committed { Vote::new_committed(term, node) } else { Vote::new(term, node) };
        let frame = codec::encode_form(&vote).unwrap();
        prop_assert_eq!(codec::decode_form::<Vote>(&frame).unwrap(), vote);
    }
}
