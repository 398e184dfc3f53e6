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
        CorsMethod, CorsRule, EncryptionOptions, KeyRewrite, Permissions, PublicRead, Quotas,
        RedirectAll, RoutingRule, Versioning, Website,
    },
    event::{Destination, NotificationRule},
    lifecycle::LifecycleRule,
    lock::{DefaultRetention, Lock, ObjectLock, Period, RetentionMode},
    object::{BlockListRef, Content, ManifestRef, Meta, Sse, SseKey, VersionSlot},
    public::{Acl, Ownership, PublicAccessBlock},
    summary::ObjectSummary,
    token,
    upload::{ManifestPart, RowRef, UploadOptions},
};

// Small domains, so that stamps, versions and keys often collide: ties are where merges go wrong.

fn any_version() -> impl Strategy<Value = VersionId> {
    (0..3_u64, 0..2_u8).prop_map(|(at, tail)| VersionId::new(Stamp(at), [tail; 8]))
}

fn any_lww<T: Debug + Clone>(value: impl Strategy<Value = T>) -> impl Strategy<Value = Lww<T>> {
    (0..3_u64, value).prop_map(|(at, value)| Lww { at: Stamp(at), value })
}

fn any_meta() -> impl Strategy<Value = Meta> {
    (0..3_u64, "[ab]?").prop_map(|(size, etag)| Meta { size, etag, ..Meta::default() })
}

fn any_object() -> impl Strategy<Value = ObjectRow> {
    let content = prop_oneof![
        Just(Content::Deleted),
        Just(Content::Marker),
        any_meta().prop_map(Content::Inline),
        (any_meta(), any_version(), 0..2_u32).prop_map(|(meta, data, block_max)| Content::Blocks(
            meta,
            BlockListRef { data, block_max }
        )),
        (any_meta(), any_version()).prop_map(|(meta, upload)| {
            Content::Parts(
                meta,
                ManifestRef {
                    upload,
                    count: 1,
                    pages: vec![0],
                    completion: None,
                    has_own_pages: false,
                },
            )
        }),
    ];
    let tags = any_lww(btree_map("[ab]", "[ab]?", 0..3));
    let attrs = (tags, any_lww(any_acl())).prop_map(|(tags, acl)| MutableAttrs { tags, acl });
    let cas_order = option::of((any_version(), any_version())).prop_map(|place| {
        let (onto, ballot) = place?;
        let copy_source = ObjectRow::new(onto, Content::Deleted);
        ObjectRow::conditional(ballot, Content::Deleted, Some(&copy_source), ballot, Timestamp(0))
            .cas_order
    });
    let slot = option::of(prop_oneof![Just(VersionSlot::Null), Just(VersionSlot::Id)]);
    let lock = option::of((option::of(any_version()), option::of(any::<bool>())));
    let lock = lock.prop_map(|lock| {
        lock.map(|(ballot, legal_hold)| Lock { ballot, legal_hold, retention: None })
    });
    let row = (any_version(), option::of(any_version()), cas_order, content, attrs, slot, lock);
    let row = row.prop_map(|(version, copy_source, cas_order, content, attrs, slot, lock)| {
        ObjectRow { copy_source, cas_order, attrs, slot, lock, ..ObjectRow::new(version, content) }
    });
    (row, option::of((any_version(), any_version()))).prop_map(|(row, vote)| {
        let Some((onto, ballot)) = vote else { return row };
        let base = ObjectRow::new(onto, Content::Deleted);
        let other = ObjectRow::conditional(onto, Content::Deleted, Some(&base), onto, Timestamp(0));
        let vote = other.with_base(Some(&base)).with_ballot(ballot, Timestamp(0)).vote;
        ObjectRow { vote: vote.filter(|vote| vote.rank() > row.write_order()), ..row }
    })
}

fn any_upload() -> impl Strategy<Value = UploadRow> {
    let kind = ChecksumKind { algorithm: Algorithm::Crc32, scope: Scope::Composite };
    prop_oneof![
        (option::of(Just(kind)), "[ab]?").prop_map(|(checksum, initiator)| UploadRow::Open(
            UploadOptions { checksum, initiator, ..Default::default() }
        )),
        option::of("[ab]?").prop_map(|etag| UploadRow::Closed { etag }),
    ]
}

fn any_part() -> impl Strategy<Value = PartRow> {
    let part = (any_version(), 0..2_u64, "[ab]?");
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

fn any_manifest() -> impl Strategy<Value = ManifestRow> {
    let part = (0..3_u16, any_part());
    let part = part.prop_map(|(number, part)| ManifestPart { number, offset: 0, part });
    let completion = prop_oneof![Just(None), (1..4_u8).prop_map(|at| Some(VersionId([at; 16])))];
    (vec(part, 0..2), completion).prop_map(|(parts, completion)| ManifestRow { parts, completion })
}

fn any_intent() -> impl Strategy<Value = IntentRow> {
    prop_oneof![
        (0..3_u64, 0..2_u8, 0..3_u8, any::<bool>()).prop_map(|(boot, node, key, abandoned)| {
            let row = RowRef { table: Table::Object, key: vec![key] };
            let named_by = (key > 0).then_some(row);
            IntentRow::Writing { boot, node: NodeId([node; 32]), referrer: named_by, abandoned }
        }),
        Just(IntentRow::Abandoned),
        Just(IntentRow::Done),
        Just(IntentRow::Dropped),
    ]
}

fn any_block_list() -> impl Strategy<Value = BlockListRow> {
    (0..2_u8, 0..2_u32).prop_map(|(hash, len)| BlockListRow { block: Hash([hash; 32]), len })
}

fn any_block_ref() -> impl Strategy<Value = BlockRefRow> {
    prop_oneof![
        option::of((0..2_u16).prop_map(Position)).prop_map(|owner| BlockRefRow::Live { owner }),
        Just(BlockRefRow::Dropped),
    ]
}

fn any_bucket_id() -> impl Strategy<Value = BucketId> {
    (0..2_u8).prop_map(|id| BucketId([id; 16]))
}

fn any_alias() -> impl Strategy<Value = AliasRow> {
    any_lww(option::of(any_bucket_id())).prop_map(|bucket| AliasRow { bucket })
}

fn any_website() -> impl Strategy<Value = Website> {
    let host = option::of("[ab]".prop_map(|host| RedirectAll { host, protocol: None }));
    let replace = prop_oneof![
        Just(None),
        "[ab]?".prop_map(|text| Some(KeyRewrite::Prefix(text))),
        "[ab]?".prop_map(|text| Some(KeyRewrite::Key(text))),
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

fn any_cors() -> impl Strategy<Value = Vec<CorsRule>> {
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

fn any_lifecycle() -> impl Strategy<Value = Vec<LifecycleRule>> {
    let rule = ("[ab]", any::<bool>(), option::of("[ab]"));
    let rule = rule.prop_map(|(id, enabled, prefix)| LifecycleRule {
        id,
        enabled,
        prefix,
        ..LifecycleRule::default()
    });
    vec(rule, 0..2)
}

fn any_notifications() -> impl Strategy<Value = Vec<NotificationRule>> {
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

fn any_reshard() -> impl Strategy<Value = Reshard> {
    let key = "[ab]{1,2}".prop_map(|key| KeyBound::Through(key.into_bytes()));
    let bound = prop_oneof![Just(KeyBound::Nothing), key, Just(KeyBound::All)];
    (proptest::array::uniform5(bound), [0..3_u64, 0..3, 0..3]).prop_map(|(bounds, times)| {
        let [frozen, copied, moved, expiring, cleaned] = bounds;
        let since = Stamp(times[0]);
        let frozen_at = Timestamp(times[1]);
        let expiring = (expiring, Timestamp(times[2]));
        let first_shard = 256;
        let shards = 256;
        Reshard { since, first_shard, shards, frozen, frozen_at, copied, moved, expiring, cleaned }
    })
}

fn any_bucket() -> impl Strategy<Value = BucketRow> {
    let aliases = btree_map("[ab]", any_lww(any::<bool>()), 0..3);
    let seals = btree_map("[ab]", (0..3_u64).prop_map(Stamp), 0..3);
    let quotas = (option::of(0..2_u64), option::of(0..2_u64));
    let quotas =
        any_lww(quotas.prop_map(|(max_size, max_objects)| Quotas { max_size, max_objects }));
    let website = any_lww(option::of(any_website()));
    let public = btree_set("[ab]", 0..3).prop_map(|prefixes| PublicRead { prefixes });
    let public = any_lww(option::of(public));
    let fixed = (0..3_u64, 1..3_u16, any::<bool>());
    let versioning = select(vec![Versioning::Never, Versioning::Suspended, Versioning::Enabled]);
    let lock = any_lww(option::of(option::of(1..3_u32).prop_map(|days| ObjectLock {
        default: days.map(|days| DefaultRetention {
            mode: RetentionMode::Compliance,
            period: Period::Days(days),
        }),
    })));
    let configured = (
        quotas,
        website,
        public,
        any_lww(any_cors()),
        any_lww(versioning),
        any_lww(any_lifecycle()),
        lock,
    );
    let block = any::<bool>()
        .prop_map(|restrict| PublicAccessBlock { restrict, ..PublicAccessBlock::default() });
    let ownership =
        prop_oneof![Just(Ownership::ObjectWriter), Just(Ownership::BucketOwnerEnforced)];
    let options = any::<Option<bool>>().prop_map(|blocks_customer_keys| EncryptionOptions {
        blocks_customer_keys,
        bucket_key: None,
    });
    let shared = (
        any_lww(any_acl()),
        any_lww(option::of(ownership)),
        any_lww(option::of(block)),
        any_lww(option::of("[ab]")),
        (any_lww(any::<bool>()), any_lww(options)),
        any_lww(any_notifications()),
    );
    let bucket = ((fixed, option::of(any_reshard())), aliases, seals, configured, shared);
    bucket.prop_map(|(fixed, aliases, seals, configured, shared)| {
        let ((created, shards, deleted), reshard) = fixed;
        let (quotas, website, public_read, cors, versioning, lifecycle, lock) = configured;
        let (acl, ownership, public_access_block, policy, encryption, notifications) = shared;
        let (encryption, encryption_options) = encryption;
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
            encryption_options,
            owner: None,
            location: None,
        }
    })
}

fn any_acl() -> impl Strategy<Value = Acl> {
    prop_oneof![Just(Acl::Private), Just(Acl::PublicRead)]
}

fn any_setting() -> impl Strategy<Value = SettingRow> {
    any_lww(option::of("[ab]")).prop_map(|document| SettingRow { document })
}

fn any_access_key() -> impl Strategy<Value = AccessKeyRow> {
    let permissions = any::<[bool; 3]>();
    let permissions =
        permissions.prop_map(|[read, write, owner]| Permissions { read, write, owner });
    let key = (
        0..3_u64,
        (
            "[st]",
            any_lww(option::of(
                "[uv]".prop_map(|secret| crate::table::access::KeyRotation {
                    secret,
                    previous: None,
                }),
            )),
        ),
        any_lww("[ab]".prop_map(String::from)),
        any::<bool>(),
        any_lww(option::of(0..3_u64).prop_map(|max_size| Quotas { max_size, max_objects: None })),
        any_lww(any::<bool>()),
        btree_map(any_bucket_id(), any_lww(permissions), 0..3),
        any_lww(option::of((0..3_u64).prop_map(Timestamp))),
        btree_map("[ab]", any_lww(option::of(any_bucket_id())), 0..3),
        btree_map(any_bucket_id(), any_lww(btree_map("[ab]", Just(Permissions::ALL), 0..2)), 0..2),
    );
    key.prop_map(
        |(
            created,
            (secret, rotation),
            name,
            deleted,
            quotas,
            create_bucket,
            buckets,
            expiration,
            aliases,
            prefixes,
        )| {
            AccessKeyRow {
                created: Timestamp(created),
                secret,
                rotation,
                name,
                deleted,
                create_bucket,
                quotas,
                buckets,
                prefixes,
                expiration,
                aliases,
            }
        },
    )
}

fn any_admin_token() -> impl Strategy<Value = AdminTokenRow> {
    let scope =
        prop_oneof![Just(token::Scope::All), btree_set("[ab]", 0..3).prop_map(token::Scope::Calls)];
    let token = (
        0..3_u64,
        0..2_u8,
        any::<bool>(),
        any_lww("[ab]".prop_map(String::from)),
        any_lww(option::of((0..3_u64).prop_map(Timestamp))),
        any_lww(scope),
    );
    token.prop_map(|(created, hash, deleted, name, expires, scope)| AdminTokenRow {
        created: Timestamp(created),
        hash: [hash; 32],
        deleted,
        parent: (hash > 0).then_some(token::TokenParent::Configured([hash; 32])),
        name,
        expires,
        scope,
    })
}

/// The laws hold for rows and for bytes: in any order, every replica ends with the same bytes.
fn assert_merge_laws<R: Row + Debug>(a: R, b: R, c: R) {
    let merge = |x: &R, y: &R| x.clone().merge(y.clone());
    assert_eq!(merge(&a, &b), merge(&b, &a), "commutative");
    assert_eq!(merge(&merge(&a, &b), &c), merge(&a, &merge(&b, &c)), "associative");
    assert_eq!(merge(&a, &a), a, "idempotent");
    assert_eq!(merge(&merge(&a, &b), &b), merge(&a, &b), "absorbing");

    let a = encode(&a);
    let b = encode(&b);
    let c = encode(&c);
    let merge = |x: &[u8], y: &[u8]| {
        merge_encoded(R::TABLE, x.to_vec(), y.to_vec()).expect("rows of this table decode")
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
                    assert_merge_laws(a, b, c);
                }
            })*
        }
    };
}

merge_laws!(
    any_object,
    any_upload,
    any_part,
    any_manifest,
    any_intent,
    any_block_list,
    any_block_ref,
    any_alias,
    any_bucket,
    any_setting,
    any_access_key,
    any_admin_token,
);

#[test]
fn completed_upload_wins_a_merge_with_an_aborted_one() {
    let completed = UploadRow::Closed { etag: Some(String::new()) };
    let aborted = UploadRow::Closed { etag: None };
    assert_eq!(aborted.clone().merge(completed.clone()), completed);
    assert_eq!(completed.clone().merge(aborted), completed);
}

#[test]
fn a_merge_that_changes_nothing_writes_nothing() {
    let old = ObjectRow::new(VersionId::new(Stamp(2), [0; 8]), Content::Inline(Meta::default()));
    let new = ObjectRow::new(VersionId::new(Stamp(1), [9; 8]), Content::Deleted);
    let merged =
        merge_with_stored::<ObjectRow>(Some(&encode(&old)), &encode(&new)).expect("rows decode");
    assert_eq!((merged.bytes_to_write, &merged.after), (None, &old));
}

fn encoded_row(at: u64, content: Content) -> Vec<u8> {
    encode(&ObjectRow::new(VersionId::new(Stamp(at), [0; 8]), content))
}

#[test]
fn merged_replica_answers_have_the_newest_row_and_its_payload() {
    let read = Read::Object { key: vec![0; 21], payload: true };
    let answer = |at, payload: &'static [u8]| {
        let row = encoded_row(at, Content::Inline(Meta::default()));
        Answer::Object(Some(ObjectReply { row, inline: Some(payload.into()), blocks: Vec::new() }))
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
fn merged_replica_answers_have_the_latest_tags() {
    let read = Read::Object { key: vec![0; 21], payload: true };
    let content = || Content::Inline(Meta::default());
    let old = ObjectRow::new(VersionId::new(Stamp(1), [0; 8]), content());
    let copy = ObjectRow::self_copy(&old, VersionId::new(Stamp(2), [0; 8]), content());
    let tagged = |row: &ObjectRow| {
        let tags = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
        ObjectRow { attrs: MutableAttrs::new(Stamp(3), tags.into()), ..row.clone() }
    };
    let answer = |row: &ObjectRow, payload: &'static [u8]| {
        let row = encode(row);
        let inline = Some(payload.into());
        Answer::Object(Some(ObjectReply { row, inline, blocks: Vec::new() }))
    };
    let untagged = answer(&copy, b"copy");
    for other in [answer(&tagged(&old), b"old"), answer(&tagged(&copy), b"copy")] {
        let expected = Ok(answer(&tagged(&copy), b"copy"));
        assert_eq!(answers(&read, untagged.clone(), other.clone()), expected);
        assert_eq!(answers(&read, other, untagged.clone()), expected);
    }
}

/// With all optional fields, and with numbers and lengths of each width.
fn any_full_meta() -> impl Strategy<Value = Meta> {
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
    fn object_rows_decode_equally_with_and_without_serde(any in any_object(), meta in any_full_meta()) {
        for row in [ObjectRow::new(any.version, Content::Inline(meta)), any] {
            let encoded = crate::table::encode(&row);
            let decode_object_row = |bytes: &[u8]| crate::table::decode::<ObjectRow>(Table::Object, bytes);
            prop_assert_eq!(crate::table::deserialize_row(Table::Object, &encoded), Ok(row.clone()));
            prop_assert_eq!(decode_object_row(&encoded), Ok(row));
            prop_assert!(decode_object_row(&encoded[..encoded.len() - 1]).is_err());
            prop_assert!(decode_object_row(&[&encoded[..], &[0]].concat()).is_err());
        }
    }

    #[test]
    fn object_summary_matches_the_fully_decoded_row(mut row in any_object(), full in any_full_meta(), late in option::of(any::<u64>()), date in option::of(any::<u64>())) {
        if let Content::Inline(meta) | Content::Blocks(meta, _) | Content::Parts(meta, _) = &mut row.content {
            *meta = full;
        }
        row.written_at = late.map(Stamp);
        row.date = date.map(Timestamp);
        let encoded = crate::table::encode(&row);
        let summary = ObjectSummary::decode(&encoded).unwrap();
        prop_assert_eq!(summary.is_some(), row.content.meta().is_some());
        if let Some((summary, meta)) = summary.zip(row.content.meta()) {
            prop_assert_eq!((summary.last_modified, summary.size, summary.etag), (row.last_modified(), meta.size, &meta.etag[..]));
            prop_assert_eq!((summary.version, summary.is_inline), (row.version, matches!(row.content, Content::Inline(_))));
            let kind = meta.checksum.as_ref().map(|sum| ChecksumKind { algorithm: sum.algorithm, scope: sum.scope });
            prop_assert_eq!(summary.checksum, kind);
            let header = meta.headers.iter().find(|(name, _)| name == "ab");
            prop_assert_eq!(summary.header("ab"), header.map(|(_, value)| &value[..]));
        }
        prop_assert!(ObjectSummary::decode(&encoded[..encoded.len() - 1]).is_err());
    }
}

proptest! {
    #[test]
    fn key_rows_are_read_directly(key in any_access_key()) {
        prop_assert_eq!(crate::table::summary::read_key_row(&encode(&key)), Some(key));
    }
}
