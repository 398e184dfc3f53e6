//! Samples of the rows that every node has: buckets, aliases, keys, tokens and settings.

use super::*;

fn sample_website(error: Option<&str>) -> Website {
    let error = error.map(str::to_owned);
    Website { index: "index.html".to_owned(), error, ..Website::default() }
}

/// A website with one rule that sets all fields, and two that set few.
fn sample_routed_website() -> Website {
    let whole = RoutingRule {
        prefix: Some("old/".to_owned()),
        error: Some(404),
        host: Some("www.example.org".to_owned()),
        protocol: Some(Protocol::Https),
        status: Some(302),
        replace: Some(KeyRewrite::Prefix("new/".to_owned())),
    };
    let key = Some(KeyRewrite::Key("app.html".to_owned()));
    let some = RoutingRule { status: Some(200), replace: key, ..RoutingRule::default() };
    let plain = RoutingRule { protocol: Some(Protocol::Http), ..RoutingRule::default() };
    Website { rules: vec![whole, some, plain], ..sample_website(None) }
}

/// One rule with all fields, and one with only the required fields.
fn sample_cors_rules() -> Vec<CorsRule> {
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    use CorsMethod::{Delete, Get, Head, Post, Put};
    let whole = CorsRule {
        id: Some("uploads".to_owned()),
        origins: texts(&["https://*.example.org", "https://example.org"]),
        methods: vec![Get, Put, Post, Delete, Head],
        headers: texts(&["x-amz-*"]),
        expose_headers: texts(&["ETag"]),
        max_age: Some(3600),
    };
    let bare = CorsRule { origins: texts(&["*"]), methods: vec![Get], ..CorsRule::default() };
    vec![whole, bare]
}

/// Rules with every kind of filter and action.
fn sample_lifecycle_rules() -> Vec<LifecycleRule> {
    let rule = |id: &str| LifecycleRule { id: id.to_owned(), ..LifecycleRule::default() };
    let prefix = RuleFilter::Prefix("tmp/".to_owned());
    let tag = RuleFilter::Tag("colour".to_owned(), "blue".to_owned());
    vec![
        LifecycleRule {
            enabled: true,
            filter: vec![RuleFilter::And(vec![
                prefix,
                tag,
                RuleFilter::Larger(1),
                RuleFilter::Smaller(1 << 40),
            ])],
            expiration: Some(Expiration::Days(30)),
            noncurrent: Some(Noncurrent { days: 7, versions_kept: Some(3) }),
            ..rule("all")
        },
        LifecycleRule {
            prefix: Some(String::new()),
            expiration: Some(Expiration::Date(Timestamp(1_700_006_400_000))),
            noncurrent: Some(Noncurrent { days: 7, versions_kept: None }),
            abort_days: Some(7),
            ..rule("old")
        },
        LifecycleRule { expiration: Some(Expiration::Marker(true)), ..rule("marker") },
    ]
}

fn sample_reshard() -> Reshard {
    let key = KeyBound::Through(b"k".to_vec());
    let at = Timestamp(1_700_000_000_000);
    Reshard {
        since: Stamp(1 << 33),
        first_shard: 256,
        shards: 256,
        frozen: KeyBound::All,
        frozen_at: at,
        copied: key.clone(),
        moved: key.clone(),
        expiring: (key, at),
        cleaned: KeyBound::Nothing,
    }
}

pub(super) fn check_access_rows(samples: &mut EncodingSamples) {
    check_row(samples, Table::Alias, "alias.taken", &AliasRow { bucket: lww(Some(BUCKET)) });
    check_row(samples, Table::Alias, "alias.free", &AliasRow { bucket: lww(None) });
    let bucket = BucketRow {
        created: Timestamp(1_700_000_000_000),
        shards: 16,
        deleted: false,
        aliases: BTreeMap::from([("photos".to_owned(), lww(true))]),
        ..BucketRow::default()
    };
    check_row(samples, Table::Bucket, "bucket", &bucket);
    let seals = BTreeMap::from([("photos".to_owned(), Stamp(1 << 33))]);
    check_row(samples, Table::Bucket, "bucket.sealed", &BucketRow { seals, ..bucket.clone() });
    let moving = BucketRow { reshard: Some(Box::new(sample_reshard())), ..bucket.clone() };
    check_row(samples, Table::Bucket, "bucket.resharding", &moving);
    let quotas = Quotas { max_size: Some(1 << 40), max_objects: Some(1000) };
    let configured = BucketRow {
        quotas: lww(quotas),
        website: lww(Some(sample_website(Some("404.html")))),
        ..bucket.clone()
    };
    check_row(samples, Table::Bucket, "bucket.configured", &configured);
    let some = Quotas { max_size: Some(1 << 40), max_objects: None };
    let part =
        BucketRow { quotas: lww(some), website: lww(Some(sample_website(None))), ..bucket.clone() };
    check_row(samples, Table::Bucket, "bucket.configured.part", &part);
    let routed = BucketRow { website: lww(Some(sample_routed_website())), ..bucket.clone() };
    check_row(samples, Table::Bucket, "bucket.website.rules", &routed);
    let all = RedirectAll { host: "www.example.org".to_owned(), protocol: None };
    let all = Website { redirect_all: Some(all), ..Website::default() };
    let moved = BucketRow { website: lww(Some(all)), ..bucket.clone() };
    check_row(samples, Table::Bucket, "bucket.website.moved", &moved);
    let public = |prefixes| lww(Some(PublicRead { prefixes }));
    let whole = BucketRow { public_read: public(BTreeSet::new()), ..bucket.clone() };
    check_row(samples, Table::Bucket, "bucket.public", &whole);
    let prefixes = BTreeSet::from(["img/".to_owned()]);
    let part = BucketRow { public_read: public(prefixes), ..bucket.clone() };
    check_row(samples, Table::Bucket, "bucket.public.part", &part);
    check_row(
        samples,
        Table::Bucket,
        "bucket.cors",
        &BucketRow { cors: lww(sample_cors_rules()), ..bucket.clone() },
    );
    let versioned = BucketRow { versioning: lww(Versioning::Enabled), ..bucket.clone() };
    check_row(samples, Table::Bucket, "bucket.versioning", &versioned);
    let expiring = BucketRow { lifecycle: lww(sample_lifecycle_rules()), ..bucket.clone() };
    check_row(samples, Table::Bucket, "bucket.lifecycle", &expiring);
    for (name, period) in
        [("bucket.lock", Period::Days(30)), ("bucket.lock.years", Period::Years(7))]
    {
        let default = Some(DefaultRetention { mode: RetentionMode::Governance, period });
        let locked = BucketRow { lock: lww(Some(ObjectLock { default })), ..bucket.clone() };
        check_row(samples, Table::Bucket, name, &locked);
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
    check_row(samples, Table::Bucket, "bucket.shared", &shared);
    let encrypted = BucketRow { encryption: lww(true), ..bucket.clone() };
    check_row(samples, Table::Bucket, "bucket.encryption", &encrypted);
    let options = EncryptionOptions { blocks_customer_keys: Some(true), bucket_key: Some(false) };
    let blocking = BucketRow { encryption_options: lww(options), ..bucket.clone() };
    check_row(samples, Table::Bucket, "bucket.encryption-options", &blocking);
    let setting = SettingRow { document: lww(Some("<Tagging/>".to_owned())) };
    check_row(samples, Table::Setting, "setting", &setting);
    check_row(samples, Table::Setting, "setting.deleted", &SettingRow { document: lww(None) });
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
    check_row(samples, Table::AccessKey, "access_key", &key);
    let quotas = lww(Quotas { max_size: Some(1 << 30), max_objects: Some(1000) });
    check_row(
        samples,
        Table::AccessKey,
        "access_key.quotas",
        &AccessKeyRow { quotas, ..key.clone() },
    );
    let prefixes = BTreeMap::from([("reports/".to_owned(), permissions)]);
    let prefixes = BTreeMap::from([(BUCKET, lww(prefixes))]);
    let part = AccessKeyRow { prefixes, ..key.clone() };
    check_row(samples, Table::AccessKey, "access_key.prefixes", &part);
    let aliases = [("mine".to_owned(), lww(Some(BUCKET))), ("gone".to_owned(), lww(None))];
    let key = AccessKeyRow {
        expiration: lww(Some(Timestamp(1_800_000_000_000))),
        aliases: BTreeMap::from(aliases),
        ..key
    };
    check_row(samples, Table::AccessKey, "access_key.local", &key);
    let previous = Some(("sekrit".to_owned(), Timestamp(1_750_000_000_000)));
    let rotation = lww(Some(KeyRotation { secret: "new".to_owned(), previous }));
    check_row(samples, Table::AccessKey, "access_key.rotated", &AccessKeyRow { rotation, ..key });
    let token = AdminTokenRow {
        created: Timestamp(1_700_000_000_000),
        hash: [0x66; 32],
        deleted: false,
        parent: None,
        name: lww("dashboard".to_owned()),
        expires: lww(Some(Timestamp(1_800_000_000_000))),
        scope: lww(token::Scope::Calls(
            ["GetClusterHealth".to_owned(), "Metrics".to_owned()].into(),
        )),
    };
    check_row(samples, Table::AdminToken, "admin_token", &token);
    for (name, parent) in [
        ("admin_token.session", token::TokenParent::Stored("0a".repeat(12))),
        ("admin_token.config-session", token::TokenParent::Configured([0x77; 32])),
    ] {
        let session = AdminTokenRow { parent: Some(parent), ..token.clone() };
        check_row(samples, Table::AdminToken, name, &session);
    }
    let token =
        AdminTokenRow { deleted: true, expires: lww(None), scope: lww(token::Scope::All), ..token };
    check_row(samples, Table::AdminToken, "admin_token.deleted", &token);
}
