#![expect(clippy::result_large_err, reason = "the tests match on replies, and need no speed")]

use std::{assert_matches, sync::Arc};

use super::*;
use crate::{
    effect::{Completion, Effect, PeerEffect},
    id::{Hash, Position, RequestId},
    node::pace::Pacer,
    rpc::{ExpectedReply, Origin, build_call, decode_reply, encode_request, to_completion},
    store::{
        Guard, Op, Table,
        digest::{CompareQuery, RowKey},
        recount::RecountQuery,
    },
    testing::cluster::{build_layout, node_id},
    time::{Now, Timestamp},
    view::{Config, Consistency, Pace, Ring},
    wire::Priority,
};

const LOCAL_NODE: NodeId = NodeId([1; 32]);
const HASH: Hash = Hash([2; 32]);

fn sample_batch() -> Batch {
    let op = Op::Remove { table: Table::Part, key: vec![5] };
    let guard = Guard::Absent { table: Table::Alias, key: b"name".to_vec() };
    Batch::new(Timestamp(7), vec![op]).with_guard(guard)
}

#[test]
fn peer_task_carries_the_client_request_id() {
    for request in [None, Some(RequestId([0xab; 8]))] {
        let load = Request::LoadBlock { hash: HASH, is_new: false, request };
        let message = encode_request(&load, Bytes::new());
        let (mut task, _slot) =
            serve(Arc::new(single_view()), LOCAL_NODE, message, Seed::new([0; 32]));
        task.start(Now::default());
        assert_eq!(task.request_id(), request);
    }
}

/// Runs a peer's request up to its first effect. Returns that effect, or the reply.
fn serve_one(view: View, request: &Request, payload: Bytes) -> Result<Effect, Reply> {
    let message = encode_request(request, payload);
    let (mut task, slot): (Task, ReplySlot) =
        serve(Arc::new(view), LOCAL_NODE, message, Seed::new([0; 32]));
    task.start(Now::default());
    match task.poll_effect() {
        Some((_, effect)) => Ok(effect),
        None => Err(decode_reply(slot.get().expect("it is done")).unwrap()),
    }
}

fn single_view() -> View {
    View::single(LOCAL_NODE, 1, Config::default())
}

#[test]
fn peer_request_with_an_outdated_layout_is_refused() {
    let commit =
        |layout| Request::Commit { layout, batch: sample_batch(), vouched: None, request: None };
    let refused = serve_one(single_view(), &commit(0), Bytes::new());
    assert_matches!(refused, Err(Reply::Failed(PeerError::Outdated)));
    for layout in [1, 2] {
        let served = serve_one(single_view(), &commit(layout), Bytes::new());
        assert_matches!(served, Ok(Effect::At(LOCAL_NODE, PeerEffect::Commit(_))), "newer is fine");
    }
}

#[test]
fn recovering_node_refuses_reads_and_accepts_writes() {
    let view = || View { recovering: true, ..single_view() };
    let read = Request::Read {
        layout: 1,
        vouched: 1,
        read: Read::Get(vec![(Table::Object, vec![1, 2, 3])]),
        request: None,
    };
    let answer = serve_one(view(), &read, Bytes::new());
    assert_matches!(answer, Err(Reply::Failed(PeerError::Syncing)));
    let commit = Request::Commit { layout: 1, batch: sample_batch(), vouched: None, request: None };
    assert!(serve_one(view(), &commit, Bytes::new()).is_ok());
}

/// Two nodes. The second one joins with the second layout.
fn ring_in_transition() -> Ring {
    let near = |node: NodeId| (0, node);
    let [first, second] = [(1, 1), (2, 2)].map(|(version, holders)| {
        let all = || (0..holders).collect();
        build_layout(version, holders, |_| all())
    });
    Ring::new(&[&first, &second], 1, &[], Consistency::Consistent, &near)
}

#[test]
fn node_serves_reads_only_if_synced_for_the_readers_layout() {
    let first = node_id(0);
    let second = node_id(1);
    let none = Ring::empty();
    for (node, ring, complete_version, vouched, answers) in [
        (first, none.clone(), 0, 0, false),
        (first, none, 0, 1, false),
        // In the first layout of a cluster, nothing can have been lost.
        (first, ring_in_transition(), 0, 0, true),
        (first, ring_in_transition(), 0, 1, false),
        (first, ring_in_transition(), 1, 1, true),
        // The node only knows that the second layout exists, but the reader knows that the node had
        // all of its data.
        (second, ring_in_transition(), 1, 2, false),
        (second, ring_in_transition(), 2, 2, true),
        // In the first layout, no reader relies on this node.
        (second, ring_in_transition(), 0, 1, true),
        // The node does not know this layout.
        (second, ring_in_transition(), 2, 3, false),
    ] {
        let view = View { node, ring, complete_version, ..single_view() };
        let read = Read::Get(vec![(Table::Object, vec![1, 2, 3])]);
        let served = serve_one(
            view,
            &Request::Read { layout: 3, vouched, read, request: None },
            Bytes::new(),
        );
        let refused = matches!(served, Err(Reply::Failed(PeerError::Syncing)));
        assert_eq!(!refused, answers, "{node} complete for {complete_version}, asked by {vouched}");
    }
}

#[test]
fn unbounded_peer_reads_are_refused() {
    let scan = |limit| {
        let table = Table::Object;
        let from = vec![];
        Read::Scan { table, from, until: None, limit }
    };
    let hashes = |limit| {
        let range = (RowKey::from(vec![]), None);
        Read::Compare(CompareQuery::Hashes { table: Table::Object, range, limit })
    };
    let ranges = |rows| {
        Read::Compare(CompareQuery::Ranges {
            table: Table::Object,
            ranges: vec![],
            rows: Some(rows),
        })
    };
    let rows =
        |bytes| Read::Compare(CompareQuery::Rows { table: Table::Object, keys: vec![], bytes });
    let range = (RowKey::from(vec![]), None);
    let cut = CompareQuery::Cut { table: Table::Object, range, rows: 1, pieces: 1 };
    let served = |read| {
        serve_one(
            single_view(),
            &Request::Read { layout: 1, vouched: 1, read, request: None },
            Bytes::new(),
        )
    };
    for read in [
        scan(10_000),
        hashes(256),
        ranges(1 << 19),
        rows(1 << 20),
        Read::Count(vec![Table::Object]),
    ] {
        assert_matches!(served(read.clone()), Ok(Effect::At(_, PeerEffect::Read(_))), "{read:?}");
    }
    let keys = Read::Get(vec![(Table::Object, vec![1]); 10_001]);
    let counts = Read::Recount(RecountQuery::Position(Position(1)));
    let many =
        [scan(usize::MAX), hashes(usize::MAX), ranges(u64::MAX), rows(usize::MAX), keys, counts];
    for read in many.into_iter().chain([Read::Compare(cut)]) {
        let answer = served(read.clone());
        assert_matches!(answer, Err(Reply::Failed(PeerError::Malformed)), "{read:?}");
    }
}

#[test]
fn received_block_is_verified_and_keeps_its_encoding() {
    let plain = Bytes::from(vec![7; 10_000]);
    let block = encoding::encode_block(plain.clone(), Some(1));
    let effect = PeerEffect::StoreBlock { block: block.clone(), then: sample_batch() };
    let sent = build_call(LOCAL_NODE, effect, Origin { layout: 1, ..Origin::default() });
    assert_eq!(
        (sent.to, sent.priority, sent.expected),
        (LOCAL_NODE, Priority::Bulk, ExpectedReply::Committed)
    );
    let request = decode_request(&sent.message).unwrap();
    match serve_one(single_view(), &request, sent.message.payload.clone()) {
        Ok(Effect::At(_, PeerEffect::StoreBlock { block: arrived, .. })) => {
            assert_eq!(arrived, block)
        }
        other => panic!("{other:?}"),
    }
    let mut damaged = sent.message.payload.to_vec();
    damaged[12] ^= 1;
    let answer = serve_one(single_view(), &request, damaged.into());
    assert_matches!(answer, Err(Reply::Failed(PeerError::Corrupt)));
    // The same for the opposite direction.
    let (head, bytes) = BlockHead::split_block(&block);
    let reply = encode_reply(&Reply::Block(head), bytes);
    match to_completion(ExpectedReply::Loaded(block.hash(), LoadForm::Plain), Ok(reply.clone())) {
        Completion::Loaded(Ok(loaded)) => assert_eq!(loaded.plain_bytes(), Some(plain)),
        other => panic!("{other:?}"),
    }
    let other = to_completion(ExpectedReply::Loaded(HASH, LoadForm::Plain), Ok(reply));
    assert_matches!(other, Completion::Loaded(Err(PeerError::Malformed)), "another block");
}

#[test]
fn damaged_frame_of_a_peer_is_refused_in_both_forms() {
    let block = encoding::encode_block(vec![7; 10_000].into(), Some(1));
    let other = encoding::encode_block(vec![8; 10_000].into(), Some(1));
    let (head, _) = BlockHead::split_block(&block);
    let reply = encode_reply(&Reply::Block(head), other.stored_bytes().1.clone());
    for form in [LoadForm::Plain, LoadForm::Stored] {
        let loaded = to_completion(ExpectedReply::Loaded(block.hash(), form), Ok(reply.clone()));
        assert_matches!(loaded, Completion::Loaded(Err(PeerError::Corrupt)), "{form:?}");
    }
}

#[test]
fn jobs_of_a_replica_rest_only_for_the_object_requests_of_other_nodes() {
    // A client's ID stays that of a client even if its random bytes look like the mark.
    let [client, operator] = [false, true].map(|it| Some(RequestId::new([0xad; 8], it)));
    for (request, is_client) in [(client, true), (operator, false), (None, false)] {
        let read = Request::Read { layout: 1, vouched: 1, read: Read::Get(Vec::new()), request };
        let message = encode_request(&read, Bytes::new());
        let (task, _slot) = serve(Arc::new(single_view()), LOCAL_NODE, message, Seed::new([0; 32]));
        let mut task = task.with_metrics(LOCAL_NODE, Arc::default());
        let now = Now::default();
        let mut pacer = Pacer::new(now.mono);
        task.start(now);
        while let Some((id, effect)) = task.poll_effect() {
            if let Effect::Waited(waits) = effect {
                pacer.record_waits(now.mono, &waits);
            } else {
                task.handle_event(now, id, Completion::Read(Ok(Answer::Values(Vec::new()))));
            }
        }
        assert_eq!(pacer.status(now.mono, Pace::Normal).has_clients, is_client, "{request:?}");
    }
}
