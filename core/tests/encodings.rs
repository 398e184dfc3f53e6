//! `testdata/encodings` keeps a sample of every released encoding of rows and jobs. All samples must stay decodable,
//! and the current encoding must equal the newest sample.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

use mews_core::{
    checksum::{Algorithm, Checksum, ChecksumKind, Scope},
    id::{BucketId, Hash, NodeId, Position, VersionId},
    store::{Found, Table, claim::ClaimRow},
    table::{
        CounterRow,
        access::{
            AccessKeyRow, AliasRow, BucketRow, CorsMethod, CorsRule, Lww, Permissions, Protocol,
            PublicRead, Quotas, RedirectAll, Replace, RoutingRule, SettingRow, Versioning, Website,
        },
        block::{BlockCountRow, BlockErrorRow, BlockListRow, BlockRefRow, FetchRow},
        decode, encode,
        event::{Cause, DeliveredRow, Destination, EventRow, NotificationRule},
        lifecycle::{Expiration, LifecycleRule, Noncurrent, Predicate},
        lock::{DefaultRetention, Lock, ObjectLock, Period, Retention, RetentionMode},
        object::{
            Content, Data, MarkValues, Marks, Meta, ObjectRow, Parts, Slot, Sse, SseKey, Tags,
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
use mews_golden::Samples;
use serde::{Serialize, de::DeserializeOwned};
use serde_bytes::ByteBuf;

const HASH: Hash = Hash([0x11; 32]);
const BUCKET: BucketId = BucketId([0x22; 16]);

fn version(n: u64) -> VersionId {
    VersionId::new(Stamp(n << 16), [0x33; 8])
}

fn check<R: Serialize + DeserializeOwned + PartialEq + Debug>(
    samples: &mut Samples,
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

fn meta() -> Meta {
    Meta {
        size: 1 << 40,
        etag: "d41d8cd98f00b204e9800998ecf8427e".to_owned(),
        headers: vec![
            ("content-type".to_owned(), ByteBuf::from(*b"text/plain")),
            ("x-amz-meta-raw".to_owned(), ByteBuf::from([0xff, 0x00])),
        ],
        checksum: Some(checksum(Algorithm::Crc64Nvme, Scope::FullObject, 8)),
        sse: None,
    }
}

fn tags() -> Tags {
    Tags::from([("colour".to_owned(), "blue".to_owned())])
}

fn lock() -> Lock {
    let retention =
        Retention { mode: RetentionMode::Compliance, until: Timestamp(1_800_000_000_000) };
    Lock { ballot: Some(version(6)), retention: Some(retention), hold: Some(true) }
}

fn checksum(algorithm: Algorithm, scope: Scope, len: usize) -> Checksum {
    Checksum::new(algorithm, scope, vec![0x44; len])
}

fn part(checksum: Option<Checksum>) -> PartRow {
    PartRow {
        data: version(4),
        size: 5 << 20,
        block_max: 1 << 20,
        etag: "ab".repeat(16),
        checksum,
        salt: None,
        finished: None,
    }
}

#[test]
fn every_row_kind_reads_and_writes_as_it_always_did() {
    let mut samples = Samples::load("testdata/encodings/rows-1.txt");
    objects(&mut samples);
    uploads(&mut samples);
    access(&mut samples);
    events(&mut samples);
    blocks(&mut samples);
    jobs(&mut samples);
    samples.finish();
}

fn objects(samples: &mut Samples) {
    let row = |content| ObjectRow::new(version(1), content);
    let object = Table::Object;
    check(samples, object, "object.deleted", &row(Content::Deleted));
    check(samples, object, "object.inline.plain", &row(Content::Inline(Meta::default())));
    check(samples, object, "object.inline", &row(Content::Inline(meta())));
    let data = Data { data: version(2), block_max: 1 << 20 };
    check(samples, object, "object.blocks", &row(Content::Blocks(meta(), data)));
    let parts = Parts {
        upload: version(3),
        count: 600,
        pages: vec![0, 500 * (5 << 20)],
        completion: None,
        has_own_pages: false,
    };
    check(samples, object, "object.parts", &row(Content::Parts(meta(), parts.clone())));
    let parts = Parts { completion: Some(version(4)), ..parts };
    check(samples, object, "object.parts.completion", &row(Content::Parts(meta(), parts)));
    let copy = ObjectRow { base: Some(version(5)), ..row(Content::Inline(Meta::default())) };
    check(samples, object, "object.copy", &copy);
    let marks = Marks::new(Stamp(1 << 33), tags().into());
    let tagged = ObjectRow { marks, ..row(Content::Inline(Meta::default())) };
    check(samples, object, "object.tags", &tagged);
    let marks =
        Marks::new(Stamp(1 << 33), MarkValues { acl: Acl::PublicRead, ..Default::default() });
    let public = ObjectRow { marks, ..row(Content::Inline(Meta::default())) };
    check(samples, object, "object.acl", &public);
    for (name, key) in [
        ("object.sse", SseKey::Cluster([1; 8])),
        ("object.sse.customer", SseKey::Customer([2; 16])),
    ] {
        let sse = Some(Sse { key, salt: [3; 16] });
        check(samples, object, name, &row(Content::Inline(Meta { sse, ..Meta::default() })));
    }
    let version = ObjectRow { slot: Some(Slot::Id), ..row(Content::Marker) };
    check(samples, object, "object.marker", &version);
    let version = ObjectRow { slot: Some(Slot::Null), ..row(Content::Inline(Meta::default())) };
    check(samples, object, "object.null", &version);
    let lock = ObjectRow { lock: Some(lock()), ..row(Content::Inline(Meta::default())) };
    check(samples, object, "object.lock", &lock);
    let counter = CounterRow { objects: 1, bytes: 1 << 40, uploads: 2, ..CounterRow::default() };
    check(samples, Table::Counter, "counter", &counter);
    let counter = CounterRow { parts: 1 << 30, ..counter };
    check(samples, Table::Counter, "counter.parts", &counter);
    let counter = CounterRow { versions: 3, ..counter };
    check(samples, Table::Counter, "counter.versions", &counter);
}

fn uploads(samples: &mut Samples) {
    let open = UploadRow::Open(UploadOptions {
        headers: meta().headers,
        checksum: Some(ChecksumKind { algorithm: Algorithm::Sha256, scope: Scope::Composite }),
        initiator: "MK123".to_owned(),
        ..Default::default()
    });
    check(samples, Table::Upload, "upload.open", &open);
    let open = UploadRow::Open(UploadOptions { tags: tags(), ..Default::default() });
    check(samples, Table::Upload, "upload.open.tags", &open);
    let open = UploadRow::Open(UploadOptions { lock: Some(lock()), ..Default::default() });
    check(samples, Table::Upload, "upload.open.lock", &open);
    let open = UploadRow::Open(Default::default());
    check(samples, Table::Upload, "upload.open.plain", &open);
    check(samples, Table::OpenUpload, "open_upload", &OpenUploadRow { bucket: BUCKET });
    let claim = ClaimRow {
        at: Timestamp(1_700_000_000_000),
        promised: version(6),
        accepted: None,
        writer: None,
    };
    check(samples, Table::Claim, "claim.promised", &claim);
    let content = Content::Inline(Meta::default());
    let row = ObjectRow::conditional(version(7), content, None, version(6), Timestamp(0));
    let row = row.by_request(Some(77));
    check(samples, Table::Object, "object.conditional", &row);
    let inline = Some(b"bytes".as_slice().into());
    let found = Found { row: encode(&row), inline, blocks: Vec::new() };
    let accepted = Some((Timestamp(1_700_000_000_000), found));
    check(samples, Table::Claim, "claim.accepted", &ClaimRow { accepted, ..claim });
    let completed = UploadRow::Closed { etag: Some("ab-2".to_owned()) };
    check(samples, Table::Upload, "upload.completed", &completed);
    check(samples, Table::Upload, "upload.aborted", &UploadRow::Closed { etag: None });
    check(samples, Table::Part, "part.plain", &part(None));
    let kinds = [
        ("part.crc32", Algorithm::Crc32, 4),
        ("part.crc32c", Algorithm::Crc32c, 4),
        ("part.sha1", Algorithm::Sha1, 20),
        ("part.sha256", Algorithm::Sha256, 32),
    ];
    for (name, algorithm, len) in kinds {
        let row = part(Some(checksum(algorithm, Scope::Composite, len)));
        check(samples, Table::Part, name, &row);
    }
    check(samples, Table::Part, "part.sse", &PartRow { salt: Some([3; 16]), ..part(None) });
    let parts = [1, 7].map(|number| ManifestPart {
        number,
        offset: u64::from(number - 1) << 20,
        part: part(None),
    });
    check(
        samples,
        Table::Manifest,
        "manifest",
        &ManifestRow { parts: parts.clone().into(), completion: None },
    );
    let row = ManifestRow { parts: parts.into(), completion: Some(version(4)) };
    check(samples, Table::Manifest, "manifest.completion", &row);
    let old = IntentRow::writing(300, NodeId::default(), None);
    check(samples, Table::Intent, "intent.writing", &old);
    let writing = IntentRow::writing(300, NodeId([0x55; 32]), None);
    check(samples, Table::Intent, "intent.writing.node", &writing);
    let row = RowRef { table: Table::Object, key: b"key".to_vec() };
    let named_by = IntentRow::Writing {
        boot: 300,
        node: NodeId([0x55; 32]),
        named_by: Some(row),
        abandoned: true,
    };
    check(samples, Table::Intent, "intent.writing.row", &named_by);
    check(samples, Table::Intent, "intent.abandoned", &IntentRow::Abandoned);
    check(samples, Table::Intent, "intent.done", &IntentRow::Done);
    check(samples, Table::Intent, "intent.dropped", &IntentRow::Dropped);
}

/// Notification rules and events, with and without their optional fields.
fn events(samples: &mut Samples) {
    let bare = NotificationRule {
        id: "bare".to_owned(),
        kind: Destination::Queue,
        arn: "arn:mews:webhook:::photos".to_owned(),
        events: vec!["s3:ObjectCreated:*".to_owned()],
        prefix: None,
        suffix: None,
    };
    let (prefix, suffix) = (Some("img/".to_owned()), Some(".jpg".to_owned()));
    let whole = NotificationRule { kind: Destination::Topic, prefix, suffix, ..bare.clone() };
    let function = NotificationRule { kind: Destination::Function, ..bare.clone() };
    let notifications = lww(vec![whole, bare, function]);
    let bucket = BucketRow { notifications, ..BucketRow::default() };
    check(samples, Table::Bucket, "bucket.notifications", &bucket);
    let node = NodeId([0x55; 32]);
    let cause = Cause { request: "0123456789ABCDEF".to_owned(), node, sender: None, address: None };
    let bare = EventRow {
        name: "ObjectRemoved:Delete".to_owned(),
        row_key: b"key".to_vec(),
        sequencer: version(1),
        version: None,
        object: None,
        rule: "bare".to_owned(),
        bucket: "photos".to_owned(),
        cause: cause.clone(),
        arrived: None,
    };
    check(samples, Table::Event, "event.plain", &bare);
    let (sender, address) = (Some("MK123".to_owned()), Some("192.0.2.1".to_owned()));
    let whole = EventRow {
        version: Some(version(1).to_string()),
        object: Some((1 << 40, "ab".repeat(16))),
        cause: Cause { sender, address, ..cause },
        arrived: Some(Timestamp(1_700_000_000_000)),
        ..bare
    };
    check(samples, Table::Event, "event", &whole);
    let row = DeliveredRow { at: Timestamp(1_700_000_000_000) };
    check(samples, Table::Delivered, "delivered", &row);
}

fn lww<T>(value: T) -> Lww<T> {
    Lww { at: Stamp(1 << 33), value }
}

fn website(error: Option<&str>) -> Website {
    let error = error.map(str::to_owned);
    Website { index: "index.html".to_owned(), error, ..Website::default() }
}

/// A website with one rule that sets all fields, and two that set few.
fn routed() -> Website {
    let whole = RoutingRule {
        prefix: Some("old/".to_owned()),
        error: Some(404),
        host: Some("www.example.org".to_owned()),
        protocol: Some(Protocol::Https),
        status: Some(302),
        replace: Some(Replace::Prefix("new/".to_owned())),
    };
    let key = Some(Replace::Key("app.html".to_owned()));
    let some = RoutingRule { status: Some(200), replace: key, ..RoutingRule::default() };
    let plain = RoutingRule { protocol: Some(Protocol::Http), ..RoutingRule::default() };
    Website { rules: vec![whole, some, plain], ..website(None) }
}

/// One rule with all fields, and one with only the required fields.
fn cors() -> Vec<CorsRule> {
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    use CorsMethod::{Delete, Get, Head, Post, Put};
    let whole = CorsRule {
        id: Some("uploads".to_owned()),
        origins: texts(&["https://*.example.org", "https://example.org"]),
        methods: vec![Get, Put, Post, Delete, Head],
        headers: texts(&["x-amz-*"]),
        expose: texts(&["ETag"]),
        max_age: Some(3600),
    };
    let bare = CorsRule { origins: texts(&["*"]), methods: vec![Get], ..CorsRule::default() };
    vec![whole, bare]
}

/// Rules with every kind of filter and action.
fn lifecycle() -> Vec<LifecycleRule> {
    let rule = |id: &str| LifecycleRule { id: id.to_owned(), ..LifecycleRule::default() };
    let prefix = Predicate::Prefix("tmp/".to_owned());
    let tag = Predicate::Tag("colour".to_owned(), "blue".to_owned());
    vec![
        LifecycleRule {
            enabled: true,
            filter: vec![Predicate::And(vec![
                prefix,
                tag,
                Predicate::Larger(1),
                Predicate::Smaller(1 << 40),
            ])],
            expiration: Some(Expiration::Days(30)),
            noncurrent: Some(Noncurrent { days: 7, kept: Some(3) }),
            ..rule("all")
        },
        LifecycleRule {
            prefix: Some(String::new()),
            expiration: Some(Expiration::Date(Timestamp(1_700_006_400_000))),
            noncurrent: Some(Noncurrent { days: 7, kept: None }),
            abort_days: Some(7),
            ..rule("old")
        },
        LifecycleRule { expiration: Some(Expiration::Marker(true)), ..rule("marker") },
    ]
}

fn reshard() -> Reshard {
    let (key, at) = (KeyBound::Through(b"k".to_vec()), Timestamp(1_700_000_000_000));
    Reshard {
        since: Stamp(1 << 33),
        first: 256,
        shards: 256,
        frozen: KeyBound::All,
        frozen_at: at,
        copied: key.clone(),
        moved: key.clone(),
        expiring: (key, at),
        cleaned: KeyBound::Nothing,
    }
}

fn access(samples: &mut Samples) {
    check(samples, Table::Alias, "alias.taken", &AliasRow { bucket: lww(Some(BUCKET)) });
    check(samples, Table::Alias, "alias.free", &AliasRow { bucket: lww(None) });
    let bucket = BucketRow {
        created: Timestamp(1_700_000_000_000),
        shards: 16,
        deleted: false,
        aliases: BTreeMap::from([("photos".to_owned(), lww(true))]),
        ..BucketRow::default()
    };
    check(samples, Table::Bucket, "bucket", &bucket);
    let seals = BTreeMap::from([("photos".to_owned(), Stamp(1 << 33))]);
    check(samples, Table::Bucket, "bucket.sealed", &BucketRow { seals, ..bucket.clone() });
    let moving = BucketRow { reshard: Some(Box::new(reshard())), ..bucket.clone() };
    check(samples, Table::Bucket, "bucket.resharding", &moving);
    let quotas = Quotas { max_size: Some(1 << 40), max_objects: Some(1000) };
    let configured = BucketRow {
        quotas: lww(quotas),
        website: lww(Some(website(Some("404.html")))),
        ..bucket.clone()
    };
    check(samples, Table::Bucket, "bucket.configured", &configured);
    let some = Quotas { max_size: Some(1 << 40), max_objects: None };
    let part = BucketRow { quotas: lww(some), website: lww(Some(website(None))), ..bucket.clone() };
    check(samples, Table::Bucket, "bucket.configured.part", &part);
    let routed = BucketRow { website: lww(Some(routed())), ..bucket.clone() };
    check(samples, Table::Bucket, "bucket.website.rules", &routed);
    let all = RedirectAll { host: "www.example.org".to_owned(), protocol: None };
    let all = Website { redirect_all: Some(all), ..Website::default() };
    let moved = BucketRow { website: lww(Some(all)), ..bucket.clone() };
    check(samples, Table::Bucket, "bucket.website.moved", &moved);
    let public = |prefixes| lww(Some(PublicRead { prefixes }));
    let whole = BucketRow { public_read: public(BTreeSet::new()), ..bucket.clone() };
    check(samples, Table::Bucket, "bucket.public", &whole);
    let prefixes = BTreeSet::from(["img/".to_owned()]);
    let part = BucketRow { public_read: public(prefixes), ..bucket.clone() };
    check(samples, Table::Bucket, "bucket.public.part", &part);
    check(
        samples,
        Table::Bucket,
        "bucket.cors",
        &BucketRow { cors: lww(cors()), ..bucket.clone() },
    );
    let versioned = BucketRow { versioning: lww(Versioning::Enabled), ..bucket.clone() };
    check(samples, Table::Bucket, "bucket.versioning", &versioned);
    let expiring = BucketRow { lifecycle: lww(lifecycle()), ..bucket.clone() };
    check(samples, Table::Bucket, "bucket.lifecycle", &expiring);
    for (name, period) in
        [("bucket.lock", Period::Days(30)), ("bucket.lock.years", Period::Years(7))]
    {
        let default = Some(DefaultRetention { mode: RetentionMode::Governance, period });
        let locked = BucketRow { lock: lww(Some(ObjectLock { default })), ..bucket.clone() };
        check(samples, Table::Bucket, name, &locked);
    }
    let block = PublicAccessBlock {
        block_acls: true,
        ignore_acls: true,
        block_policy: true,
        restrict: true,
    };
    let shared = BucketRow {
        acl: lww(Acl::AuthenticatedRead),
        ownership: lww(Some(Ownership::BucketOwnerEnforced)),
        public_access_block: lww(Some(block)),
        policy: lww(Some("{}".to_owned())),
        ..bucket.clone()
    };
    check(samples, Table::Bucket, "bucket.shared", &shared);
    let encrypted = BucketRow { encryption: lww(true), ..bucket.clone() };
    check(samples, Table::Bucket, "bucket.encryption", &encrypted);
    let setting = SettingRow { document: lww(Some("<Tagging/>".to_owned())) };
    check(samples, Table::Setting, "setting", &setting);
    check(samples, Table::Setting, "setting.deleted", &SettingRow { document: lww(None) });
    let permissions = Permissions { read: true, write: false, owner: true };
    let key = AccessKeyRow {
        created: Timestamp(1_700_000_000_000),
        secret: "sekrit".to_owned(),
        name: lww("laptop".to_owned()),
        deleted: false,
        create_bucket: lww(true),
        buckets: BTreeMap::from([(BUCKET, lww(permissions))]),
        ..AccessKeyRow::default()
    };
    check(samples, Table::AccessKey, "access_key", &key);
    let prefixes = BTreeMap::from([("reports/".to_owned(), permissions)]);
    let prefixes = BTreeMap::from([(BUCKET, lww(prefixes))]);
    let part = AccessKeyRow { prefixes, ..key.clone() };
    check(samples, Table::AccessKey, "access_key.prefixes", &part);
    let aliases = [("mine".to_owned(), lww(Some(BUCKET))), ("gone".to_owned(), lww(None))];
    let key = AccessKeyRow {
        expiration: lww(Some(Timestamp(1_800_000_000_000))),
        aliases: BTreeMap::from(aliases),
        ..key
    };
    check(samples, Table::AccessKey, "access_key.local", &key);
    let token = AdminTokenRow {
        created: Timestamp(1_700_000_000_000),
        hash: [0x66; 32],
        deleted: false,
        name: lww("dashboard".to_owned()),
        expires: lww(Some(Timestamp(1_800_000_000_000))),
        scope: lww(token::Scope::Calls(
            ["GetClusterHealth".to_owned(), "Metrics".to_owned()].into(),
        )),
    };
    check(samples, Table::AdminToken, "admin_token", &token);
    let token =
        AdminTokenRow { deleted: true, expires: lww(None), scope: lww(token::Scope::All), ..token };
    check(samples, Table::AdminToken, "admin_token.deleted", &token);
}

fn blocks(samples: &mut Samples) {
    let list = BlockListRow { block: HASH, len: 1 << 20 };
    check(samples, Table::BlockList, "block_list", &list);
    check(samples, Table::BlockRef, "block_ref.live", &BlockRefRow::Live { owner: None });
    let owned = BlockRefRow::Live { owner: Some(Position(0x1234)) };
    check(samples, Table::BlockRef, "block_ref.live.owner", &owned);
    check(samples, Table::BlockRef, "block_ref.dropped", &BlockRefRow::Dropped);
    let counted = BlockCountRow { refs: 3, dropped: None };
    check(samples, Table::BlockCount, "block_count", &counted);
    let dropped = BlockCountRow { refs: 0, dropped: Some(Timestamp(1_700_000_000_000)) };
    check(samples, Table::BlockCount, "block_count.dropped", &dropped);
    check(samples, Table::Fetch, "fetch", &FetchRow { queued: Timestamp(5), writer: None });
    let error = BlockErrorRow {
        errors: 3,
        first: Timestamp(1),
        last: Timestamp(2),
        next: Timestamp(3),
        reason: "node unreachable".to_owned(),
    };
    check(samples, Table::BlockError, "block_error", &error);
}

fn jobs(samples: &mut Samples) {
    let position = Position(0x1234);
    let key = Some(vec![1, 2]);
    let upload = version(1);
    let drop_upload = |unless, aborted| QueueItem::DropUpload { position, upload, unless, aborted };
    let jobs = [
        ("job.drop_data", QueueItem::DropData { position, data: version(1), unless: None }),
        (
            "job.drop_data.unless",
            QueueItem::DropData { position, data: version(1), unless: key.clone() },
        ),
        ("job.drop_upload", drop_upload(None, None)),
        ("job.drop_upload.aborted", drop_upload(None, key.clone())),
        ("job.drop_upload.unless", drop_upload(key, None)),
        (
            "job.drop_part",
            QueueItem::DropPart { position, upload: version(1), data: version(2), since: None },
        ),
        ("job.tidy_upload", QueueItem::TidyUpload { position, upload: version(1) }),
        (
            "job.collect",
            QueueItem::Collect { table: 5, key: vec![1, 2], value: vec![3, 4], since: None },
        ),
        ("job.promote", QueueItem::Promote { key: vec![1, 2] }),
        ("job.reap", QueueItem::Reap { block: HASH }),
    ];
    for (name, job) in jobs {
        check(samples, Table::Queue, name, &job);
    }
}

#[test]
fn row_keys_are_made_as_they_always_were() {
    use mews_core::table::key;
    let position = Position(0x1234);
    let keys = [
        (key::object(BUCKET, 3, b"a//b"), "2b98222222222222222222222222222222220003612f2f62"),
        (
            key::upload(BUCKET, 3, b"a\0b", version(1)),
            "2b9822222222222222222222222222222222000361 00ff 62 0000 00000000000100003333333333333333",
        ),
        (key::inline(position, version(1)), "123400000000000100003333333333333333"),
        (key::part(position, version(1), 7), "1234000000000001000033333333333333330007"),
        (key::manifest(position, version(1), 2), "1234000000000001000033333333333333330002"),
        (key::intent(position, version(1)), "123400000000000100003333333333333333"),
        (
            key::block_list(position, version(1), 1 << 20),
            "1234000000000001000033333333333333330000000000100000",
        ),
        (
            key::block_ref(HASH, version(1)),
            "1111111111111111111111111111111111111111111111111111111111111111 00000000000100003333333333333333",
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
fn table_numbers_in_queued_jobs_stay() {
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
