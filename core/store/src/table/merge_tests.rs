use std::fmt::Debug;

use mews_base::{
    checksum::{Algorithm, Checksum, ChecksumKind, Scope},
    id::{BucketId, Hash, NodeId, Position, VersionId},
    time::{Stamp, Timestamp},
};
use proptest::{
    collection::{btree_map, btree_set, vec},
    option,
    prelude::*,
    sample::select,
};

use super::*;
use crate::table::reshard::{KeyBound, Reshard};
use crate::table::{
    access::{
        CorsMethod, CorsRule, Permissions, PublicRead, Quotas, RedirectAll, Replace, RoutingRule,
        Versioning, Website,
    },
    event::{Destination, NotificationRule},
    lifecycle::LifecycleRule,
    lock::{DefaultRetention, Lock, ObjectLock, Period, RetentionMode},
    object::{Content, Data, Meta, Parts, Slot, Sse, SseKey},
    public::{Acl, Ownership, PublicAccessBlock},
    summary::Summary,
    token,
    upload::{ManifestPart, RowRef, UploadOptions},
};

// Small domains, so that stamps, versions and keys often collide: ties are where merges go wrong.

fn version() -> impl Strategy<Value = VersionId> {
    (0..3_u64, 0..2_u8).prop_map(|(at, tail)| VersionId::new(Stamp(at), [tail; 8]))
}

fn lww<T: Debug + Clone>(value: impl Strategy<Value = T>) -> impl Strategy<Value = Lww<T>> {
    (0..3_u64, value).prop_map(|(at, value)| Lww { at: Stamp(at), value })
}

fn meta() -> impl Strategy<Value = Meta> {
    (0..3_u64, "[ab]?").prop_map(|(size, etag)| Meta { size, etag, ..Meta::default() })
}

fn object() -> impl Strategy<Value = ObjectRow> {
    let content = prop_oneof![
        Just(Content::Deleted),
        Just(Content::Marker),
        meta().prop_map(Content::Inline),
        (meta(), version(), 0..2_u32)
            .prop_map(|(meta, data, block_max)| Content::Blocks(meta, Data { data, block_max })),
        (meta(), version()).prop_map(|(meta, upload)| {
            Content::Parts(
                meta,
                Parts { upload, count: 1, pages: vec![0], completion: None, has_own_pages: false },
            )
        }),
    ];
    let tags = lww(btree_map("[ab]", "[ab]?", 0..3));
    let marks = (tags, lww(acl())).prop_map(|(tags, acl)| Marks { tags, acl });
    let behind = option::of((version(), version())).prop_map(|place| {
        let (onto, ballot) = place?;
        let base = ObjectRow::new(onto, Content::Deleted);
        ObjectRow::conditional(ballot, Content::Deleted, Some(&base), ballot, Timestamp(0)).behind
    });
    let slot = option::of(prop_oneof![Just(Slot::Null), Just(Slot::Id)]);
    let lock = option::of((option::of(version()), option::of(any::<bool>())));
    let lock =
        lock.prop_map(|lock| lock.map(|(ballot, hold)| Lock { ballot, hold, retention: None }));
    let row = (version(), option::of(version()), behind, content, marks, slot, lock);
    row.prop_map(|(version, base, behind, content, marks, slot, lock)| ObjectRow {
        late: None,
        version,
        base,
        behind,
        content,
        marks,
        slot,
        lock,
    })
}

fn upload() -> impl Strategy<Value = UploadRow> {
    let kind = ChecksumKind { algorithm: Algorithm::Crc32, scope: Scope::Composite };
    prop_oneof![
        (option::of(Just(kind)), "[ab]?").prop_map(|(checksum, initiator)| UploadRow::Open(
            UploadOptions { checksum, initiator, ..Default::default() }
        )),
        option::of("[ab]?").prop_map(|etag| UploadRow::Closed { etag }),
    ]
}

fn part() -> impl Strategy<Value = PartRow> {
    let part = (version(), 0..2_u64, "[ab]?");
    part.prop_map(|(data, size, etag)| PartRow {
        data,
        size,
        block_max: 1,
        etag,
        checksum: None,
        salt: None,
        finished: None,
    })
}

fn manifest() -> impl Strategy<Value = ManifestRow> {
    let part = (0..3_u16, part());
    let part = part.prop_map(|(number, part)| ManifestPart { number, offset: 0, part });
    let completion = prop_oneof![Just(None), (1..4_u8).prop_map(|at| Some(VersionId([at; 16])))];
    (vec(part, 0..2), completion).prop_map(|(parts, completion)| ManifestRow { parts, completion })
}

fn intent() -> impl Strategy<Value = IntentRow> {
    prop_oneof![
        (0..3_u64, 0..2_u8, 0..3_u8, any::<bool>()).prop_map(|(boot, node, key, abandoned)| {
            let row = RowRef { table: Table::Object, key: vec![key] };
            let named_by = (key > 0).then_some(row);
            IntentRow::Writing { boot, node: NodeId([node; 32]), named_by, abandoned }
        }),
        Just(IntentRow::Abandoned),
        Just(IntentRow::Done),
        Just(IntentRow::Dropped),
    ]
}

fn block_list() -> impl Strategy<Value = BlockListRow> {
    (0..2_u8, 0..2_u32).prop_map(|(hash, len)| BlockListRow { block: Hash([hash; 32]), len })
}

fn block_ref() -> impl Strategy<Value = BlockRefRow> {
    prop_oneof![
        option::of((0..2_u16).prop_map(Position)).prop_map(|owner| BlockRefRow::Live { owner }),
        Just(BlockRefRow::Dropped),
    ]
}

fn bucket_id() -> impl Strategy<Value = BucketId> {
    (0..2_u8).prop_map(|id| BucketId([id; 16]))
}

fn alias() -> impl Strategy<Value = AliasRow> {
    lww(option::of(bucket_id())).prop_map(|bucket| AliasRow { bucket })
}

fn website() -> impl Strategy<Value = Website> {
    let host = option::of("[ab]".prop_map(|host| RedirectAll { host, protocol: None }));
    let replace = prop_oneof![
        Just(None),
        "[ab]?".prop_map(|text| Some(Replace::Prefix(text))),
        "[ab]?".prop_map(|text| Some(Replace::Key(text))),
    ];
    let rule = (option::of("[ab]?"), option::of(404..406_u16), replace);
    let rule = rule.prop_map(|(prefix, error, replace)| RoutingRule {
        prefix,
        error,
        replace,
        ..RoutingRule::default()
    });
    let website = ("[ab]", option::of("[ab]"), host, vec(rule, 0..3));
    website.prop_map(|(index, error, redirect_all, rules)| Website {
        index,
        error,
        redirect_all,
        rules,
    })
}

fn cors() -> impl Strategy<Value = Vec<CorsRule>> {
    let method = prop_oneof![Just(CorsMethod::Get), Just(CorsMethod::Put)];
    let rule = (option::of("[ab]"), vec("[ab]", 0..2), vec(method, 0..2), option::of(0..2_u32));
    let rule = rule.prop_map(|(id, origins, methods, max_age)| CorsRule {
        id,
        origins,
        methods,
        max_age,
        ..CorsRule::default()
    });
    vec(rule, 0..3)
}

fn lifecycle() -> impl Strategy<Value = Vec<LifecycleRule>> {
    let rule = ("[ab]", any::<bool>(), option::of("[ab]"));
    let rule = rule.prop_map(|(id, enabled, prefix)| LifecycleRule {
        id,
        enabled,
        prefix,
        ..LifecycleRule::default()
    });
    vec(rule, 0..2)
}

fn notifications() -> impl Strategy<Value = Vec<NotificationRule>> {
    let rule = ("[ab]", "[ab]", option::of("[ab]"));
    let rule = rule.prop_map(|(id, arn, prefix)| NotificationRule {
        id,
        kind: Destination::Queue,
        arn,
        events: Vec::new(),
        prefix,
        suffix: None,
    });
    vec(rule, 0..2)
}

fn reshard() -> impl Strategy<Value = Reshard> {
    let key = "[ab]{1,2}".prop_map(|key| KeyBound::Through(key.into_bytes()));
    let bound = prop_oneof![Just(KeyBound::Nothing), key, Just(KeyBound::All)];
    (proptest::array::uniform5(bound), [0..3_u64, 0..3, 0..3]).prop_map(|(bounds, times)| {
        let [frozen, copied, moved, expiring, cleaned] = bounds;
        let (since, frozen_at) = (Stamp(times[0]), Timestamp(times[1]));
        let (expiring, first, shards) = ((expiring, Timestamp(times[2])), 256, 256);
        Reshard { since, first, shards, frozen, frozen_at, copied, moved, expiring, cleaned }
    })
}

fn bucket() -> impl Strategy<Value = BucketRow> {
    let aliases = btree_map("[ab]", lww(any::<bool>()), 0..3);
    let seals = btree_map("[ab]", (0..3_u64).prop_map(Stamp), 0..3);
    let quotas = (option::of(0..2_u64), option::of(0..2_u64));
    let quotas = lww(quotas.prop_map(|(max_size, max_objects)| Quotas { max_size, max_objects }));
    let website = lww(option::of(website()));
    let public = btree_set("[ab]", 0..3).prop_map(|prefixes| PublicRead { prefixes });
    let public = lww(option::of(public));
    let fixed = (0..3_u64, 1..3_u16, any::<bool>());
    let versioning = select(vec![Versioning::Never, Versioning::Suspended, Versioning::Enabled]);
    let lock = lww(option::of(option::of(1..3_u32).prop_map(|days| ObjectLock {
        default: days.map(|days| DefaultRetention {
            mode: RetentionMode::Compliance,
            period: Period::Days(days),
        }),
    })));
    let configured =
        (quotas, website, public, lww(cors()), lww(versioning), lww(lifecycle()), lock);
    let block = any::<bool>()
        .prop_map(|restrict| PublicAccessBlock { restrict, ..PublicAccessBlock::default() });
    let ownership =
        prop_oneof![Just(Ownership::ObjectWriter), Just(Ownership::BucketOwnerEnforced)];
    let shared = (
        lww(acl()),
        lww(option::of(ownership)),
        lww(option::of(block)),
        lww(option::of("[ab]")),
        lww(any::<bool>()),
        lww(notifications()),
    );
    let bucket = ((fixed, option::of(reshard())), aliases, seals, configured, shared);
    bucket.prop_map(|(fixed, aliases, seals, configured, shared)| {
        let ((created, shards, deleted), reshard) = fixed;
        let (quotas, website, public_read, cors, versioning, lifecycle, lock) = configured;
        let (acl, ownership, public_access_block, policy, encryption, notifications) = shared;
        BucketRow {
            created: Timestamp(created),
            shards,
            reshard: reshard.map(Box::new),
            deleted,
            aliases,
            seals,
            quotas,
            website,
            public_read,
            cors,
            versioning,
            lifecycle,
            notifications,
            lock,
            acl,
            ownership,
            public_access_block,
            policy,
            encryption,
            owner: None,
            location: None,
        }
    })
}

fn acl() -> impl Strategy<Value = Acl> {
    prop_oneof![Just(Acl::Private), Just(Acl::PublicRead)]
}

fn setting() -> impl Strategy<Value = SettingRow> {
    lww(option::of("[ab]")).prop_map(|document| SettingRow { document })
}

fn access_key() -> impl Strategy<Value = AccessKeyRow> {
    let permissions = any::<[bool; 3]>();
    let permissions =
        permissions.prop_map(|[read, write, owner]| Permissions { read, write, owner });
    let key = (
        0..3_u64,
        "[st]",
        lww("[ab]".prop_map(String::from)),
        any::<bool>(),
        lww(any::<bool>()),
        btree_map(bucket_id(), lww(permissions), 0..3),
        lww(option::of((0..3_u64).prop_map(Timestamp))),
        btree_map("[ab]", lww(option::of(bucket_id())), 0..3),
        btree_map(bucket_id(), lww(btree_map("[ab]", Just(Permissions::ALL), 0..2)), 0..2),
    );
    key.prop_map(
        |(
            created,
            secret,
            name,
            deleted,
            create_bucket,
            buckets,
            expiration,
            aliases,
            prefixes,
        )| {
            AccessKeyRow {
                created: Timestamp(created),
                secret,
                name,
                deleted,
                create_bucket,
                buckets,
                prefixes,
                expiration,
                aliases,
            }
        },
    )
}

fn admin_token() -> impl Strategy<Value = AdminTokenRow> {
    let scope =
        prop_oneof![Just(token::Scope::All), btree_set("[ab]", 0..3).prop_map(token::Scope::Calls)];
    let token = (
        0..3_u64,
        0..2_u8,
        any::<bool>(),
        lww("[ab]".prop_map(String::from)),
        lww(option::of((0..3_u64).prop_map(Timestamp))),
        lww(scope),
    );
    token.prop_map(|(created, hash, deleted, name, expires, scope)| AdminTokenRow {
        created: Timestamp(created),
        hash: [hash; 32],
        deleted,
        name,
        expires,
        scope,
    })
}

/// The laws hold for rows and for bytes: in any order, every replica ends with the same bytes.
fn laws<R: Row + Debug>(a: R, b: R, c: R) {
    let merge = |x: &R, y: &R| x.clone().merge(y.clone());
    assert_eq!(merge(&a, &b), merge(&b, &a), "commutative");
    assert_eq!(merge(&merge(&a, &b), &c), merge(&a, &merge(&b, &c)), "associative");
    assert_eq!(merge(&a, &a), a, "idempotent");
    assert_eq!(merge(&merge(&a, &b), &b), merge(&a, &b), "absorbing");

    let [a, b, c] = [encode(&a), encode(&b), encode(&c)];
    let merge = |x: &[u8], y: &[u8]| {
        encoded(R::TABLE, x.to_vec(), y.to_vec()).expect("rows of this table decode")
    };
    assert_eq!(merge(&a, &b), merge(&b, &a), "commutative in bytes");
    assert_eq!(merge(&merge(&a, &b), &c), merge(&a, &merge(&b, &c)), "associative in bytes");
    assert_eq!(merge(&a, &a), a, "idempotent in bytes");
}

macro_rules! merge_laws {
    ($($row:ident),* $(,)?) => {
        mod merge_laws {
            use super::*;

            $(proptest! {
                #[test]
                fn $row(a in super::$row(), b in super::$row(), c in super::$row()) {
                    laws(a, b, c);
                }
            })*
        }
    };
}

merge_laws!(
    object,
    upload,
    part,
    manifest,
    intent,
    block_list,
    block_ref,
    alias,
    bucket,
    setting,
    access_key,
    admin_token,
);

#[test]
fn a_completed_upload_absorbs_an_aborted_one() {
    let completed = UploadRow::Closed { etag: Some(String::new()) };
    let aborted = UploadRow::Closed { etag: None };
    assert_eq!(aborted.clone().merge(completed.clone()), completed);
    assert_eq!(completed.clone().merge(aborted), completed);
}

#[test]
fn a_merge_that_changes_nothing_writes_nothing() {
    let old = ObjectRow::new(VersionId::new(Stamp(2), [0; 8]), Content::Inline(Meta::default()));
    let new = ObjectRow::new(VersionId::new(Stamp(1), [9; 8]), Content::Deleted);
    let merged = rows::<ObjectRow>(Some(&encode(&old)), &encode(&new)).expect("rows decode");
    assert_eq!((merged.write, &merged.after), (None, &old));
}

fn row(at: u64, content: Content) -> Vec<u8> {
    encode(&ObjectRow::new(VersionId::new(Stamp(at), [0; 8]), content))
}

#[test]
fn a_quorum_of_answers_gives_the_newest_row_with_its_own_payload() {
    let read = Read::Object { key: vec![0; 21], payload: true };
    let answer = |at, payload: &'static [u8]| {
        let row = row(at, Content::Inline(Meta::default()));
        Answer::Object(Some(Found { row, inline: Some(payload.into()), blocks: Vec::new() }))
    };
    for (a, b) in [(1, 2), (2, 1)] {
        let payload = |at| if at == 2 { &b"new"[..] } else { &b"old"[..] };
        let merged = answers(&read, answer(a, payload(a)), answer(b, payload(b)));
        assert_eq!(merged, Ok(answer(2, b"new")));
    }
    let merged = answers(&read, Answer::Object(None), answer(1, b"old"));
    assert_eq!(merged, Ok(answer(1, b"old")));
}

#[test]
fn a_quorum_of_answers_gives_a_version_with_the_latest_tags() {
    let read = Read::Object { key: vec![0; 21], payload: true };
    let content = || Content::Inline(Meta::default());
    let old = ObjectRow::new(VersionId::new(Stamp(1), [0; 8]), content());
    let copy = ObjectRow::copy_of(&old, VersionId::new(Stamp(2), [0; 8]), content());
    let tagged = |row: &ObjectRow| {
        let tags = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
        ObjectRow { marks: Marks::new(Stamp(3), tags.into()), ..row.clone() }
    };
    let answer = |row: &ObjectRow, payload: &'static [u8]| {
        let (row, inline) = (encode(row), Some(payload.into()));
        Answer::Object(Some(Found { row, inline, blocks: Vec::new() }))
    };
    let untagged = answer(&copy, b"copy");
    for other in [answer(&tagged(&old), b"old"), answer(&tagged(&copy), b"copy")] {
        let expected = Ok(answer(&tagged(&copy), b"copy"));
        assert_eq!(answers(&read, untagged.clone(), other.clone()), expected);
        assert_eq!(answers(&read, other, untagged.clone()), expected);
    }
}

/// With all optional fields, and with numbers and lengths of each width.
fn full_meta() -> impl Strategy<Value = Meta> {
    let size = (any::<u64>(), 0..64).prop_map(|(size, shift)| size >> shift);
    let headers = vec(("[ab]{1,2}", vec(any::<u8>(), 0..300).prop_map(Into::into)), 0..30);
    let kind = (select(&Algorithm::ALL[..]), select(&[Scope::FullObject, Scope::Composite][..]));
    let checksum = kind.prop_map(|(algorithm, scope)| Checksum::new(algorithm, scope, vec![1]));
    let sse = Just(Sse { key: SseKey::Cluster([1; 8]), salt: [2; 16] });
    (size, ".{0,40}", headers, option::of(checksum), option::of(sse)).prop_map(
        |(size, etag, headers, checksum, sse)| Meta { size, etag, headers, checksum, sse },
    )
}

proptest! {
    #[test]
    fn a_summary_agrees_with_its_row(mut row in object(), full in full_meta(), late in option::of(any::<u64>())) {
        if let Content::Inline(meta) | Content::Blocks(meta, _) | Content::Parts(meta, _) = &mut row.content {
            *meta = full;
        }
        row.late = late.map(Stamp);
        let encoded = crate::table::encode(&row);
        let summary = Summary::decode(&encoded).unwrap();
        prop_assert_eq!(summary.is_some(), row.content.meta().is_some());
        if let Some((summary, meta)) = summary.zip(row.content.meta()) {
            prop_assert_eq!((summary.written, summary.size, summary.etag), (row.written(), meta.size, &meta.etag[..]));
            prop_assert_eq!((summary.version, summary.is_inline), (row.version, matches!(row.content, Content::Inline(_))));
            let kind = meta.checksum.as_ref().map(|sum| ChecksumKind { algorithm: sum.algorithm, scope: sum.scope });
            prop_assert_eq!(summary.checksum, kind);
            let header = meta.headers.iter().find(|(name, _)| name == "ab");
            prop_assert_eq!(summary.header("ab"), header.map(|(_, value)| &value[..]));
        }
        prop_assert!(Summary::decode(&encoded[..encoded.len() - 1]).is_err());
    }
}
