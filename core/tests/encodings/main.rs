//! `testdata/encodings` keeps a sample of every released encoding of rows and jobs. All samples
//! must stay decodable, and the current encoding must equal the newest sample.

mod access;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

use mews_core::{
    checksum::{Algorithm, Checksum, ChecksumKind, Scope},
    id::{BucketId, Hash, NodeId, Position, VersionId},
    store::{ObjectReply, Table, claim::ClaimRow},
    table::{
        CounterRow, Decode,
        access::{
            AccessKeyRow, AliasRow, BucketRow, CorsMethod, CorsRule, EncryptionOptions, KeyRewrite,
            KeyRotation, Lww, Permissions, Protocol, PublicRead, Quotas, RedirectAll, RoutingRule,
            SettingRow, Versioning, Website,
        },
        block::{BlockCountRow, BlockErrorRow, BlockListRow, BlockRefRow, FetchRow},
        decode, encode,
        event::{DeliveredRow, Destination, EventRow, EventSource, NotificationRule},
        lifecycle::{Expiration, LifecycleRule, Noncurrent, RuleFilter},
        lock::{DefaultRetention, Lock, ObjectLock, Period, Retention, RetentionMode},
        object::{
            AttrValues, BlockListRef, Content, ManifestRef, Meta, MutableAttrs, ObjectRow, Sse,
            SseKey, Tags, VersionSlot,
        },
        public::{Acl, Ownership, PublicAccessBlock},
        queue::QueueItem,
        reshard::{KeyBound, Reshard},
        token::{self, AdminTokenRow},
        upload::{
            IntentRow, ManifestPart, ManifestRow, OpenUploadRow, PartRow, RowRef, UploadOptions,
            UploadRow,
        },
    },
    time::{Stamp, Timestamp},
};
use mews_golden::EncodingSamples;
use serde::Serialize;
use serde_bytes::ByteBuf;

const HASH: Hash = Hash([0x11; 32]);
const BUCKET: BucketId = BucketId([0x22; 16]);

fn version_id(n: u64) -> VersionId {
    VersionId::new(Stamp(n << 16), [0x33; 8])
}

fn check_row<R: Serialize + Decode + PartialEq + Debug>(
    samples: &mut EncodingSamples,
    table: Table,
    name: &str,
    row: &R,
) {
    let ours = hex::encode(encode(row));
    let Some(stored) = samples.take(name, &ours) else { return };
    let bytes = hex::decode(&stored).expect("hexadecimal");
    let decoded: R = decode(table, &bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
    assert_eq!(&decoded, row, "{name} has changed its meaning");
    assert_eq!(ours, stored, "{name} is written in another way now: that is a new format");
}

fn lww<T>(value: T) -> Lww<T> {
    Lww { at: Stamp(1 << 33), value }
}

fn sample_meta() -> Meta {
    Meta {
        size: 1 << 40,
        etag: "d41d8cd98f00b204e9800998ecf8427e".to_owned(),
        headers: vec![
            ("content-type".to_owned(), ByteBuf::from(*b"text/plain")),
            ("x-amz-meta-raw".to_owned(), ByteBuf::from([0xff, 0x00])),
        ],
        checksum: Some(sample_checksum(Algorithm::Crc64Nvme, Scope::FullObject, 8)),
        sse: None,
    }
}

fn sample_tags() -> Tags {
    Tags::from([("colour".to_owned(), "blue".to_owned())])
}

fn sample_lock() -> Lock {
    let retention =
        Retention { mode: RetentionMode::Compliance, until: Timestamp(1_800_000_000_000) };
    Lock { ballot: Some(version_id(6)), retention: Some(retention), legal_hold: Some(true) }
}

fn sample_checksum(algorithm: Algorithm, scope: Scope, len: usize) -> Checksum {
    Checksum::new(algorithm, scope, vec![0x44; len])
}

fn sample_part(checksum: Option<Checksum>) -> PartRow {
    PartRow {
        data: version_id(4),
        size: 5 << 20,
        block_max: 1 << 20,
        etag: "ab".repeat(16),
        checksum,
        salt: None,
        finished: None,
    }
}

#[test]
fn row_encodings_match_released_samples() {
    let mut samples = EncodingSamples::load("testdata/encodings/rows-1.txt");
    check_object_rows(&mut samples);
    check_upload_rows(&mut samples);
    access::check_access_rows(&mut samples);
    check_event_rows(&mut samples);
    check_block_rows(&mut samples);
    check_queue_items(&mut samples);
    samples.finish();
}

fn check_object_rows(samples: &mut EncodingSamples) {
    let row = |content| ObjectRow::new(version_id(1), content);
    let object = Table::Object;
    check_row(samples, object, "object.deleted", &row(Content::Deleted));
    check_row(samples, object, "object.inline.plain", &row(Content::Inline(Meta::default())));
    check_row(samples, object, "object.inline", &row(Content::Inline(sample_meta())));
    let data = BlockListRef { data: version_id(2), block_max: 1 << 20 };
    check_row(samples, object, "object.blocks", &row(Content::Blocks(sample_meta(), data)));
    let parts = ManifestRef {
        upload: version_id(3),
        count: 600,
        pages: vec![0, 500 * (5 << 20)],
        completion: None,
        has_own_pages: false,
    };
    check_row(samples, object, "object.parts", &row(Content::Parts(sample_meta(), parts.clone())));
    let parts = ManifestRef { completion: Some(version_id(4)), ..parts };
    check_row(
        samples,
        object,
        "object.parts.completion",
        &row(Content::Parts(sample_meta(), parts)),
    );
    let copy =
        ObjectRow { copy_source: Some(version_id(5)), ..row(Content::Inline(Meta::default())) };
    check_row(samples, object, "object.copy", &copy);
    let attrs = MutableAttrs::new(Stamp(1 << 33), sample_tags().into());
    let tagged = ObjectRow { attrs, ..row(Content::Inline(Meta::default())) };
    check_row(samples, object, "object.tags", &tagged);
    let attrs = MutableAttrs::new(
        Stamp(1 << 33),
        AttrValues { acl: Acl::PublicRead, ..Default::default() },
    );
    let public = ObjectRow { attrs, ..row(Content::Inline(Meta::default())) };
    check_row(samples, object, "object.acl", &public);
    for (name, key) in [
        ("object.sse", SseKey::Cluster([1; 8])),
        ("object.sse.customer", SseKey::Customer([2; 16])),
    ] {
        let sse = Some(Sse { key, salt: [3; 16] });
        check_row(samples, object, name, &row(Content::Inline(Meta { sse, ..Meta::default() })));
    }
    let version = ObjectRow { slot: Some(VersionSlot::Id), ..row(Content::Marker) };
    check_row(samples, object, "object.marker", &version);
    let version =
        ObjectRow { slot: Some(VersionSlot::Null), ..row(Content::Inline(Meta::default())) };
    check_row(samples, object, "object.null", &version);
    let lock = ObjectRow { lock: Some(sample_lock()), ..row(Content::Inline(Meta::default())) };
    check_row(samples, object, "object.lock", &lock);
    let dated = ObjectRow { date: Some(Timestamp(1_700_000_000_000)), ..row(Content::Marker) };
    check_row(samples, object, "object.date", &dated);
    let counter = CounterRow { objects: 1, bytes: 1 << 40, uploads: 2, ..CounterRow::default() };
    check_row(samples, Table::Counter, "counter", &counter);
    let counter = CounterRow { parts: 1 << 30, ..counter };
    check_row(samples, Table::Counter, "counter.parts", &counter);
    let counter = CounterRow { versions: 3, ..counter };
    check_row(samples, Table::Counter, "counter.versions", &counter);
    check_row(
        samples,
        Table::Counter,
        "counter.metadata",
        &CounterRow { metadata: 500, ..counter },
    );
}

fn check_upload_rows(samples: &mut EncodingSamples) {
    let open = UploadRow::Open(UploadOptions {
        headers: sample_meta().headers,
        checksum: Some(ChecksumKind { algorithm: Algorithm::Sha256, scope: Scope::Composite }),
        initiator: "MK123".to_owned(),
        ..Default::default()
    });
    check_row(samples, Table::Upload, "upload.open", &open);
    let open = UploadRow::Open(UploadOptions { tags: sample_tags(), ..Default::default() });
    check_row(samples, Table::Upload, "upload.open.tags", &open);
    let open = UploadRow::Open(UploadOptions { lock: Some(sample_lock()), ..Default::default() });
    check_row(samples, Table::Upload, "upload.open.lock", &open);
    let open = UploadRow::Open(Default::default());
    check_row(samples, Table::Upload, "upload.open.plain", &open);
    check_row(samples, Table::OpenUpload, "open_upload", &OpenUploadRow { bucket: BUCKET });
    let claim = ClaimRow {
        at: Timestamp(1_700_000_000_000),
        promised: version_id(6),
        accepted: None,
        writer: None,
    };
    check_row(samples, Table::Claim, "claim.promised", &claim);
    let content = Content::Inline(Meta::default());
    let row = ObjectRow::conditional(version_id(7), content, None, version_id(6), Timestamp(0));
    let row = row.with_request_id(Some(77));
    check_row(samples, Table::Object, "object.conditional", &row);
    let inline = Some(b"bytes".as_slice().into());
    let found = ObjectReply { row: encode(&row), inline, blocks: Vec::new() };
    let accepted = Some((Timestamp(1_700_000_000_000), found));
    check_row(samples, Table::Claim, "claim.accepted", &ClaimRow { accepted, ..claim });
    let completed = UploadRow::Closed { etag: Some("ab-2".to_owned()) };
    check_row(samples, Table::Upload, "upload.completed", &completed);
    check_row(samples, Table::Upload, "upload.aborted", &UploadRow::Closed { etag: None });
    check_row(samples, Table::Part, "part.plain", &sample_part(None));
    let kinds = [
        ("part.crc32", Algorithm::Crc32, 4),
        ("part.crc32c", Algorithm::Crc32c, 4),
        ("part.sha1", Algorithm::Sha1, 20),
        ("part.sha256", Algorithm::Sha256, 32),
    ];
    for (name, algorithm, len) in kinds {
        let row = sample_part(Some(sample_checksum(algorithm, Scope::Composite, len)));
        check_row(samples, Table::Part, name, &row);
    }
    check_row(
        samples,
        Table::Part,
        "part.sse",
        &PartRow { salt: Some([3; 16]), ..sample_part(None) },
    );
    let parts = [1, 7].map(|number| ManifestPart {
        number,
        offset: u64::from(number - 1) << 20,
        part: sample_part(None),
    });
    check_row(
        samples,
        Table::Manifest,
        "manifest",
        &ManifestRow { parts: parts.clone().into(), completion: None },
    );
    let row = ManifestRow { parts: parts.into(), completion: Some(version_id(4)) };
    check_row(samples, Table::Manifest, "manifest.completion", &row);
    let old = IntentRow::writing(300, NodeId::default(), None);
    check_row(samples, Table::Intent, "intent.writing", &old);
    let writing = IntentRow::writing(300, NodeId([0x55; 32]), None);
    check_row(samples, Table::Intent, "intent.writing.node", &writing);
    let row = RowRef { table: Table::Object, key: b"key".to_vec() };
    let named_by = IntentRow::Writing {
        boot: 300,
        node: NodeId([0x55; 32]),
        referrer: Some(row),
        abandoned: true,
    };
    check_row(samples, Table::Intent, "intent.writing.row", &named_by);
    check_row(samples, Table::Intent, "intent.abandoned", &IntentRow::Abandoned);
    check_row(samples, Table::Intent, "intent.done", &IntentRow::Done);
    check_row(samples, Table::Intent, "intent.dropped", &IntentRow::Dropped);
}

/// Notification rules and events, with and without their optional fields.
fn check_event_rows(samples: &mut EncodingSamples) {
    let bare = NotificationRule {
        id: "bare".to_owned(),
        kind: Destination::Queue,
        arn: "arn:mews:webhook:::photos".to_owned(),
        events: vec!["s3:ObjectCreated:*".to_owned()],
        prefix: None,
        suffix: None,
    };
    let prefix = Some("img/".to_owned());
    let suffix = Some(".jpg".to_owned());
    let whole = NotificationRule { kind: Destination::Topic, prefix, suffix, ..bare.clone() };
    let function = NotificationRule { kind: Destination::Function, ..bare.clone() };
    let notifications = lww(vec![whole, bare, function]);
    let bucket = BucketRow { notifications, ..BucketRow::default() };
    check_row(samples, Table::Bucket, "bucket.notifications", &bucket);
    let node = NodeId([0x55; 32]);
    let cause =
        EventSource { request: "0123456789ABCDEF".to_owned(), node, sender: None, address: None };
    let bare = EventRow {
        name: "ObjectRemoved:Delete".to_owned(),
        row_key: b"key".to_vec(),
        sequencer: version_id(1),
        version: None,
        object: None,
        minio_headers: None,
        rule: "bare".to_owned(),
        bucket: "photos".to_owned(),
        cause: cause.clone(),
        arrived_at: None,
    };
    check_row(samples, Table::Event, "event.plain", &bare);
    let sender = Some("MK123".to_owned());
    let address = Some("192.0.2.1".to_owned());
    let whole = EventRow {
        version: Some(version_id(1).to_string()),
        object: Some((1 << 40, "ab".repeat(16))),
        cause: EventSource { sender, address, ..cause },
        arrived_at: Some(Timestamp(1_700_000_000_000)),
        ..bare
    };
    check_row(samples, Table::Event, "event", &whole);
    let minio_headers = Some(vec![("content-type".to_owned(), b"image/png".to_vec().into())]);
    check_row(samples, Table::Event, "event.minio", &EventRow { minio_headers, ..whole });
    let row = DeliveredRow { at: Timestamp(1_700_000_000_000) };
    check_row(samples, Table::Delivered, "delivered", &row);
}

fn check_block_rows(samples: &mut EncodingSamples) {
    let list = BlockListRow { block: HASH, len: 1 << 20 };
    check_row(samples, Table::BlockList, "block_list", &list);
    check_row(samples, Table::BlockRef, "block_ref.live", &BlockRefRow::Live { owner: None });
    let owned = BlockRefRow::Live { owner: Some(Position(0x1234)) };
    check_row(samples, Table::BlockRef, "block_ref.live.owner", &owned);
    check_row(samples, Table::BlockRef, "block_ref.dropped", &BlockRefRow::Dropped);
    let counted = BlockCountRow { refs: 3, ..BlockCountRow::default() };
    check_row(samples, Table::BlockCount, "block_count", &counted);
    let dropped =
        BlockCountRow { refs: 0, unreferenced_at: Some(Timestamp(1_700_000_000_000)), ..counted };
    check_row(samples, Table::BlockCount, "block_count.dropped", &dropped);
    let held = BlockCountRow { first_epoch: Some(2), last_epoch: Some(4), ..dropped };
    check_row(samples, Table::BlockCount, "block_count.epochs", &held);
    check_row(samples, Table::Fetch, "fetch", &FetchRow { queued_at: Timestamp(5), writer: None });
    let error = BlockErrorRow {
        errors: 3,
        first_failure: Timestamp(1),
        last_failure: Timestamp(2),
        next_attempt: Timestamp(3),
        reason: "node unreachable".to_owned(),
        cause: None,
        unreached: Vec::new(),
    };
    check_row(samples, Table::BlockError, "block_error", &error);
}

fn check_queue_items(samples: &mut EncodingSamples) {
    let position = Position(0x1234);
    let key = Some(vec![1, 2]);
    let upload = version_id(1);
    let drop_upload = |unless, aborted| QueueItem::DropUpload { position, upload, unless, aborted };
    let jobs = [
        ("job.drop_data", QueueItem::DropData { position, data: version_id(1), unless: None }),
        (
            "job.drop_data.unless",
            QueueItem::DropData { position, data: version_id(1), unless: key.clone() },
        ),
        ("job.drop_upload", drop_upload(None, None)),
        ("job.drop_upload.aborted", drop_upload(None, key.clone())),
        ("job.drop_upload.unless", drop_upload(key, None)),
        (
            "job.drop_part",
            QueueItem::DropPart {
                position,
                upload: version_id(1),
                data: version_id(2),
                since: None,
            },
        ),
        ("job.tidy_upload", QueueItem::TidyUpload { position, upload: version_id(1) }),
        (
            "job.collect",
            QueueItem::Collect { table: 5, key: vec![1, 2], value: vec![3, 4], since: None },
        ),
        ("job.promote", QueueItem::Promote { key: vec![1, 2] }),
        ("job.reap", QueueItem::Reap { block: HASH }),
    ];
    for (name, job) in jobs {
        check_row(samples, Table::Queue, name, &job);
    }
}

#[test]
fn row_key_encodings_are_stable() {
    use mews_core::table::key;
    let position = Position(0x1234);
    let keys = [
        (key::object(BUCKET, 3, b"a//b"), "2b98222222222222222222222222222222220003612f2f62"),
        (
            key::upload(BUCKET, 3, b"a\0b", version_id(1)),
            "2b9822222222222222222222222222222222000361 00ff 62 0000 \
             00000000000100003333333333333333",
        ),
        (key::inline(position, version_id(1)), "123400000000000100003333333333333333"),
        (key::part(position, version_id(1), 7), "1234000000000001000033333333333333330007"),
        (key::manifest(position, version_id(1), 2), "1234000000000001000033333333333333330002"),
        (key::intent(position, version_id(1)), "123400000000000100003333333333333333"),
        (
            key::block_list(position, version_id(1), 1 << 20),
            "1234000000000001000033333333333333330000000000100000",
        ),
        (
            key::block_ref(HASH, version_id(1)),
            "1111111111111111111111111111111111111111111111111111111111111111 \
             00000000000100003333333333333333",
        ),
        (key::setting(BUCKET, "tagging"), "22222222222222222222222222222222 74616767696e67"),
    ];
    for (key, expected) in keys {
        assert_eq!(hex::encode(key), expected.replace(' ', ""));
    }
    assert_eq!(key::shard_of(b"a//b", 16), 8);
    assert_eq!(Position::of_shard(BUCKET, 257).0 >> 8, 0xa2);
}

#[test]
fn table_numbers_are_stable() {
    let names = Table::ALL.map(Table::name);
    let then = [
        "meta",
        "alias",
        "bucket",
        "access_key",
        "admin_token",
        "object",
        "inline",
        "upload",
        "part",
        "manifest",
        "intent",
        "block_list",
        "block_ref",
        "block_count",
        "counter",
        "queue",
    ];
    assert_eq!(names[..then.len()], then);
}
