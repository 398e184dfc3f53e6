use std::{assert_matches, collections::BTreeMap, time::Duration};

use bytes::Bytes;
use mews_base::{
    id::{ClusterId, RequestId},
    time::{Stamp, Timestamp},
};
use mews_store::{
    Applied, Guard, Op, StoreError, Stored, Superseded, Table,
    digest::{CompareQuery, RowKey},
};
use proptest::prelude::*;

use super::*;
use crate::node::gossip::{Condition, Known, LineageDigest, NodeInfo, Space};

const NODE: NodeId = NodeId([1; 32]);
const HASH: Hash = Hash([2; 32]);

fn sample_batch() -> Batch {
    let merge = Op::Merge {
        table: Table::Object,
        key: vec![1, 2],
        value: vec![3, 4],
        inline: Some(Bytes::from_static(b"small")),
    };
    let remove = Op::Remove { table: Table::Part, key: vec![5] };
    let guard = Guard::Absent { table: Table::Alias, key: b"name".to_vec() };
    Batch::new(Timestamp(7), vec![merge, remove]).with_guard(guard)
}

fn sample_gossip() -> Gossip {
    Gossip {
        keyring_digest: None,
        keyring: None,
        info: NodeInfo {
            boot: 3,
            hostname: "garage".to_owned(),
            version: "0.1.0".to_owned(),
            address: Some("garage.example:3901".to_owned()),
            port: Some(3901),
            disk: Some(Space { total: 9, available: 4 }),
            recovering: true,
            unconfirmed: 0,
            handed_over: None,
            progress: 0,
            missing: None,
            damaged: 0,
            condition: Condition::default(),
            certificate: None,
            encryption_keys: Vec::new(),
            notices: Default::default(),
            network: Default::default(),
            problems: Vec::new(),
            filled_version: 0,
            disks: Vec::new(),
            options_digest: 0,
            options: Default::default(),
        },
        lacks_options: false,
        is_brief: false,
        clock: Timestamp(1_750_000_000_000),
        cluster: Some(ClusterId([8; 16])),
        peers: vec![Known {
            id: NODE,
            addresses: vec!["10.0.0.1:3901".to_owned()],
            ..Known::default()
        }],
        missed_write: true,
        lineage_digest: Some(LineageDigest([9; 16])),
        layouts_hash: None,
        receiver_progress: 0,
        process: None,
        duplicates: Vec::new(),
    }
}

fn sample_requests() -> BTreeMap<&'static str, Request> {
    let get = Read::Get(vec![(Table::Bucket, vec![1; 16])]);
    let head = BlockHead { hash: HASH, form: BlockEncoding::Zstd };
    let ranges = |rows| {
        let ranges = vec![(RowKey::from(vec![1]), Some(RowKey::from(vec![2])))];
        let read = Read::Compare(CompareQuery::Ranges { table: Table::Object, ranges, rows });
        Request::Read { layout: 4, vouched: 3, read, request: None }
    };
    BTreeMap::from([
        ("request ranges", ranges(Some(64))),
        ("request whole ranges", ranges(None)),
        ("request read", Request::Read { layout: 4, vouched: 3, read: get, request: None }),
        (
            "request commit",
            Request::Commit { layout: 4, batch: sample_batch(), vouched: None, request: None },
        ),
        (
            "request store",
            Request::StoreBlock { layout: 4, block: head, then: sample_batch(), request: None },
        ),
        ("request load", Request::LoadBlock { hash: HASH, is_new: false, request: None }),
        ("request load new", Request::LoadBlock { hash: HASH, is_new: true, request: None }),
        (
            "request meet",
            Request::Meet(Meeting {
                ticket: crate::node::Ticket([5; 16]),
                peer: NODE,
                is_forwarded: true,
            }),
        ),
        (
            "request snapshot",
            Request::ReadSnapshot {
                snapshot: SnapshotId { at: Timestamp(7), is_daily: true },
                read: Read::Get(vec![(Table::Bucket, vec![1; 16])]),
                request: None,
            },
        ),
        (
            "request pieces",
            Request::LoadPieces {
                range: PieceRange::cover_bytes(HASH, 100_000, 20_000..40_000).unwrap(),
                request: None,
            },
        ),
        ("request probe", Request::Probe(9000)),
        ("request holds", Request::Holds { blocks: vec![HASH], request: None }),
        ("request gossip", Request::Gossip(Box::new(sample_gossip()))),
    ])
}

fn sample_replies() -> BTreeMap<&'static str, Reply> {
    let applied = Applied { superseded_by: Some(Stamp(6)), ..Applied::default() };
    let superseded = vec![Superseded { op: 2, by: Stamp(6), stood: Some(true) }];
    let late = Applied { superseded, ..applied.clone() };
    let damaged = StoreError::Damaged { table: Table::Upload, reason: "cut".to_owned() };
    BTreeMap::from([
        (
            "reply values",
            Reply::Answer(Answer::Values(vec![None, Some(Stored::Sound(vec![1, 2]))])),
        ),
        ("reply rows", Reply::Answer(Answer::Rows(vec![(vec![1], Stored::Sound(vec![2]))]))),
        ("reply applied", Reply::Outcome(Outcome::Applied(applied))),
        ("reply late", Reply::Outcome(Outcome::Applied(late))),
        ("reply refused", Reply::Outcome(Outcome::Refused { guard: 1 })),
        ("reply block", Reply::Block(BlockHead { hash: HASH, form: BlockEncoding::Plain })),
        ("reply pieces", Reply::Pieces { proof: vec![3; 32].into() }),
        ("reply held", Reply::Held(vec![true, false])),
        ("reply gossip", Reply::Gossip(Box::new(sample_gossip()))),
        ("reply agreed", Reply::Agreed),
        ("reply outdated", Reply::Failed(PeerError::Outdated)),
        ("reply damaged", Reply::Failed(PeerError::Store(damaged))),
    ])
}

/// Nodes of neighbouring releases talk to each other, so the messages on file must decode to the
/// same values for ever.
#[test]
fn message_encodings_match_the_golden_file() {
    let mut samples = mews_golden::EncodingSamples::load("testdata/encodings/messages-1.txt");
    let mut check = |name: &str, head: Bytes, decodes: &dyn Fn(&Message) -> bool| {
        let ours = hex::encode(&head);
        let Some(theirs) = samples.take(name, &ours) else { return };
        let head = hex::decode(&theirs).expect("hexadecimal").into();
        assert!(
            decodes(&Message { head, payload: Bytes::new() }),
            "{name} has changed its meaning"
        );
        assert_eq!(ours, theirs, "{name} is written in another way now: that is a new format");
    };
    for (name, request) in sample_requests() {
        let head = encode_request(&request, Bytes::new()).head;
        check(name, head, &|message| decode_request(message).as_ref() == Ok(&request));
    }
    for (name, reply) in sample_replies() {
        let head = encode_reply(&reply, Bytes::new()).head;
        check(name, head, &|message| decode_reply(message).as_ref() == Ok(&reply));
    }
    samples.finish();
}

#[test]
fn request_id_adds_at_most_sixteen_bytes() {
    let id = RequestId([0xab; 8]);
    let effect = || PeerEffect::LoadBlock { hash: HASH, form: LoadForm::Plain };
    let sent =
        |request| build_call(NODE, effect(), Origin { request, ..Origin::default() }).message;
    let without = sent(None);
    let with = sent(Some(id));
    let block = encoding::encode_block(Bytes::from_static(b"plain"), None);
    let ask = AdminCall { call: String::new(), parameters: String::new(), request: None };
    let effects = || {
        [
            effect(),
            PeerEffect::Read(Read::Get(Vec::new())),
            PeerEffect::Commit(sample_batch()),
            PeerEffect::StoreBlock { block: block.clone(), then: sample_batch() },
            PeerEffect::Holds(vec![HASH]),
            PeerEffect::Ask(ask.clone()),
        ]
    };
    for (plain, marked) in effects().into_iter().zip(effects()) {
        let name = plain.name();
        let plain = build_call(NODE, plain, Origin::default()).message;
        let marked = build_call(NODE, marked, Origin { request: Some(id), ..Origin::default() });
        assert!(marked.message.head.len() <= plain.head.len() + 16, "{name}");
        assert_eq!(decode_request(&marked.message).unwrap().request_id(), Some(id), "{name}");
        assert_eq!(decode_request(&plain).unwrap().request_id(), None, "{name}");
    }
    let old = |message: &Message| {
        #[derive(Debug, PartialEq, serde::Deserialize)]
        enum OldRequest {
            #[serde(rename = "g")]
            LoadBlock {
                #[serde(rename = "h")]
                hash: Hash,
            },
        }
        ciborium::from_reader::<OldRequest, _>(&message.head[1..]).unwrap()
    };
    assert_eq!(old(&with), old(&without));
    for (message, request) in [(&without, None), (&with, Some(id))] {
        assert_eq!(decode_request(message).unwrap().request_id(), request);
    }
}

#[test]
fn the_node_itself_answers_only_gossip_meetings_and_probes() {
    for (name, request) in sample_requests() {
        let message = encode_request(&request, Bytes::new());
        assert_eq!(
            is_for_node(&message),
            ["request gossip", "request meet", "request probe"].contains(&name),
            "{name}"
        );
    }
}

#[test]
fn reply_of_the_wrong_kind_is_malformed() {
    let reply = |reply: &Reply| Ok(encode_reply(reply, Bytes::new()));
    let held = Reply::Held(vec![true]);
    let answer = to_completion(ExpectedReply::Read, reply(&held));
    assert_matches!(answer, Completion::Read(Err(PeerError::Malformed)));
    let answer = to_completion(ExpectedReply::Held(2), reply(&held));
    assert_matches!(answer, Completion::Held(Err(PeerError::Malformed)));
    let answer = to_completion(ExpectedReply::Held(1), reply(&held));
    assert_matches!(answer, Completion::Held(Ok(held)) if held == [true]);
    let lost = to_completion(ExpectedReply::Committed, Err(PeerError::TimedOut));
    assert_matches!(lost, Completion::Committed(Err(PeerError::TimedOut)));
    let origin = Origin { background: true, ..Origin::default() };
    let load =
        build_call(NODE, PeerEffect::LoadBlock { hash: HASH, form: LoadForm::Plain }, origin);
    assert_eq!(
        (load.priority, load.timeout),
        (Priority::Background, RequestTimeout::Idle(Duration::from_mins(1)))
    );
}

proptest! {
    #[test]
    fn decoder_never_panics_on_random_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let message = Message { head: bytes.into(), payload: Bytes::new() };
        let _ = decode_request(&message);
        let _ = decode_reply(&message);
    }

    #[test]
    fn damaged_requests_never_panic_and_truncated_ones_fail(
        which in 0usize..6,
        at in any::<proptest::sample::Index>(),
        byte in any::<u8>(),
        cut in any::<bool>(),
    ) {
        let request = sample_requests().into_values().nth(which).unwrap();
        let mut head = encode_request(&request, Bytes::new()).head.to_vec();
        let at = at.index(head.len());
        if cut { head.truncate(at) } else { head[at] = byte }
        let message = Message { head: head.into(), payload: Bytes::new() };
        let decoded = decode_request(&message);
        prop_assert!(!cut || decoded.is_err());
    }
}

#[test]
fn only_blocks_without_guards_and_object_rows_are_sent_again() {
    let is_movable = |effect| build_call(NODE, effect, Origin::default()).is_movable;
    let block = encoding::encode_block(Bytes::from_static(b"block"), None);
    let store = |then| PeerEffect::StoreBlock { block: block.clone(), then };
    let plain = Batch::new(Timestamp(7), Vec::new());
    assert!(is_movable(store(plain.clone())) && !is_movable(PeerEffect::Commit(plain)));
    assert!(!is_movable(store(Batch { ops: Vec::new(), ..sample_batch() })));
    assert!(!is_movable(store(Batch { guards: Vec::new(), ..sample_batch() })));
}
