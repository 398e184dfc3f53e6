//! Buckets through the Admin API.

use mews_core::testing::{Host, KEY_ID, Req, cluster::Cluster};
use serde_json::{Value, json};

/// The id of the bucket with this global alias.
pub(super) fn get_bucket_id(host: &mut Host, name: &str) -> String {
    let info = host.admin(&format!("GetBucketInfo?globalAlias={name}"), &Value::Null).ok();
    info["id"].as_str().expect("an id").to_owned()
}

#[test]
fn bucket_info_has_the_expected_json() {
    let mut host = Host::new();
    assert_eq!(host.send(Req::put("/bucket/a", "12345")).status, 200);
    assert_eq!(host.send(Req::put("/bucket/b", "678")).status, 200);
    let id = get_bucket_id(&mut host, "bucket");
    let mut info = host.admin(&format!("GetBucketInfo?id={id}"), &Value::Null).ok();
    assert!(info["created"].as_str().is_some_and(|text| text.starts_with("2023-11-14T22:13:20.")));
    info["created"] = json!("then");
    let expected = json!({
        "id": id,
        "created": "then",
        "globalAliases": ["bucket"],
        "websiteAccess": false,
        "websiteConfig": null,
        "corsRules": null,
        "lifecycleRules": null,
        "revision": mews_domain::bucket::revision::compute_bucket_revision(&Default::default()),
        "keys": [{
            "accessKeyId": KEY_ID,
            "name": "key MKtest",
            "permissions": { "read": true, "write": true, "owner": true },
            "prefixes": [],
            "bucketLocalAliases": [],
        }],
        "objects": 2,
        "bytes": 8,
        "versions": 0,
        "metadataBytes": 298,
        "unfinishedUploads": 0,
        "unfinishedMultipartUploads": 0,
        "unfinishedMultipartUploadParts": 0,
        "unfinishedMultipartUploadBytes": 0,
        "quotas": { "maxSize": null, "maxObjects": null },
        "publicRead": { "enabled": false, "prefixes": [] },
        "publicAccess": { "isPublic": false, "objectAcls": true, "openings": [] },
        "ways": [{
            "who": "anybody",
            "setting": "objectAcl",
            "actions": ["s3:GetObject", "s3:GetObjectVersion"],
            "isLimited": false,
            "text": "everybody can read objects with a public ACL of their own",
        }],
        "versioning": null,
        "objectLock": false,
        "defaultRetention": null,
        "defaultEncryption": false,
        "notificationRules": [],
        "indexShards": 16,
        "resharding": false,
        "acl": "private",
        "policy": null,
    });
    assert_eq!(info, expected);
    let key = host.admin(&format!("GetKeyInfo?id={KEY_ID}"), &Value::Null).ok();
    let bucket = json!([{
        "id": id,
        "globalAliases": ["bucket"],
        "localAliases": [],
        "permissions": { "read": true, "write": true, "owner": true },
        "prefixes": [],
    }]);
    assert_eq!(key["buckets"], bucket);
}

#[test]
fn bucket_is_found_by_alias_or_id_prefix() {
    let mut host = Host::new();
    let id = get_bucket_id(&mut host, "bucket");
    for query in [format!("id={id}"), format!("search={}", &id[..8]), "search=bucket".to_owned()] {
        let found = host.admin(&format!("GetBucketInfo?{query}"), &Value::Null).ok();
        assert_eq!(found["id"], id.as_str(), "{query}");
    }
    for query in ["id=abc", "globalAlias=none", "search=none"] {
        let none = host.admin(&format!("GetBucketInfo?{query}"), &Value::Null);
        assert_eq!(none.error(), "404 NoSuchBucket", "{query}");
    }
    host.admin("CreateBucket", &json!({ "globalAlias": "second" })).ok();
    let both = host.admin("GetBucketInfo?id=a&search=b", &Value::Null);
    assert_eq!(both.error(), "400 InvalidRequest");
}

#[test]
fn bucket_is_created_with_a_global_alias() {
    let mut host = Host::new();
    let info = host.admin("CreateBucket", &json!({ "globalAlias": "photos" })).ok();
    assert_eq!((&info["globalAliases"], &info["keys"]), (&json!(["photos"]), &json!([])));
    let again = host.admin("CreateBucket", &json!({ "globalAlias": "photos" }));
    assert_eq!(again.error(), "409 BucketAlreadyExists");
    assert_eq!(host.send(Req::put("/photos", "")).outcome(), "409 BucketAlreadyExists");
    let bad = host.admin("CreateBucket", &json!({ "globalAlias": "Photos" }));
    assert_eq!(bad.error(), "400 InvalidBucketName");
    let unknown = host.admin("CreateBucket", &json!({ "alias": "photos" }));
    assert_eq!(unknown.error(), "400 InvalidRequest");
}

#[test]
fn bucket_is_created_with_a_local_alias() {
    let mut host = Host::new();
    let local = |alias: &str| json!({ "localAlias": { "accessKeyId": KEY_ID, "alias": alias, "allow": { "read": true, "write": true } } });
    let info = host.admin("CreateBucket", &local("mine")).ok();
    assert_eq!(info["globalAliases"], json!([]));
    let key = json!([{
        "accessKeyId": KEY_ID,
        "name": "key MKtest",
        "permissions": { "read": true, "write": true, "owner": false },
        "prefixes": [],
        "bucketLocalAliases": ["mine"],
    }]);
    assert_eq!(info["keys"], key);
    assert_eq!(host.send(Req::put("/mine/k", "x")).outcome(), "200");
    assert_eq!(host.send(Req::put("/mine", "")).outcome(), "200");
    host.add_key("other", "other secret", true);
    let other = Req::get("/mine/k").key("other", "other secret");
    assert_eq!(host.send(other).outcome(), "404 NoSuchBucket");
    assert_eq!(host.admin("CreateBucket", &local("mine")).error(), "409 BucketAlreadyExists");
    let nobody = json!({ "localAlias": { "accessKeyId": "nobody", "alias": "mine" } });
    assert_eq!(host.admin("CreateBucket", &nobody).error(), "404 NoSuchAccessKey");
    let nameless = host.admin("CreateBucket", &Value::Null).ok();
    assert_eq!(nameless["globalAliases"], json!([]));
}

#[test]
fn update_bucket_stores_quotas_and_website() {
    let mut host = Host::new();
    let update = format!("UpdateBucket?id={}", get_bucket_id(&mut host, "bucket"));
    let info =
        host.admin(&update, &json!({ "quotas": { "maxSize": 1000, "maxObjects": null } })).ok();
    assert_eq!(info["quotas"], json!({ "maxSize": 1000, "maxObjects": null }));
    let website =
        json!({ "enabled": true, "indexDocument": "index.html", "errorDocument": "404.html" });
    let info = host.admin(&update, &json!({ "websiteAccess": website, "corsRules": [] })).ok();
    let config =
        json!({ "indexDocument": "index.html", "errorDocument": "404.html", "routingRules": [] });
    assert_eq!((&info["websiteAccess"], &info["websiteConfig"]), (&json!(true), &config));
    assert_eq!(info["quotas"]["maxSize"], 1000, "what is not named stays");
    let info = host.admin(&update, &json!({ "websiteAccess": { "enabled": true } })).ok();
    let default =
        json!({ "indexDocument": "index.html", "errorDocument": null, "routingRules": [] });
    assert_eq!(info["websiteConfig"], default, "the index document of the configuration");
    let info =
        host.admin(&update, &json!({ "websiteAccess": { "enabled": false }, "quotas": {} })).ok();
    assert_eq!((&info["websiteAccess"], &info["websiteConfig"]), (&json!(false), &Value::Null));
    assert_eq!(info["quotas"], json!({ "maxSize": null, "maxObjects": null }));
}

#[test]
fn update_bucket_stores_public_read_prefixes() {
    let mut host = Host::new();
    let update = format!("UpdateBucket?id={}", get_bucket_id(&mut host, "bucket"));
    for (wanted, kept) in [
        (json!({ "enabled": true }), json!({ "enabled": true, "prefixes": [] })),
        (
            json!({ "enabled": true, "prefixes": ["b/", "a/", "b/"] }),
            json!({ "enabled": true, "prefixes": ["a/", "b/"] }),
        ),
        (
            json!({ "enabled": false, "prefixes": null }),
            json!({ "enabled": false, "prefixes": [] }),
        ),
    ] {
        let info = host.admin(&update, &json!({ "publicRead": wanted })).ok();
        assert_eq!(info["publicRead"], kept, "{wanted}");
        let info = host.admin(&update, &json!({ "quotas": {} })).ok();
        assert_eq!(info["publicRead"], kept, "what is not named stays");
    }
}

#[test]
fn update_bucket_stores_cors_rules() {
    let mut host = Host::new();
    let update = format!("UpdateBucket?id={}", get_bucket_id(&mut host, "bucket"));
    let rules = json!([{
        "ID": "app", "AllowedOrigin": ["https://app.example"], "AllowedMethod": ["GET", "PUT"],
        "AllowedHeader": ["*"], "ExposeHeader": ["ETag"], "MaxAgeSeconds": 60,
    }]);
    let info = host.admin(&update, &json!({ "corsRules": rules })).ok();
    assert_eq!(info["corsRules"], rules);
    for body in [json!({ "quotas": {} }), json!({ "corsRules": null })] {
        assert_eq!(host.admin(&update, &body).ok()["corsRules"], rules, "what is not named stays");
    }
    let shown = host.send(Req::get("/bucket?cors"));
    assert_eq!(shown.elements("AllowedOrigin"), ["https://app.example"]);
    assert_eq!(host.admin(&update, &json!({ "corsRules": [] })).ok()["corsRules"], Value::Null);
    assert_eq!(host.send(Req::get("/bucket?cors")).outcome(), "404 NoSuchCORSConfiguration");
}

#[test]
fn invalid_bucket_updates_are_refused() {
    let mut host = Host::new();
    let update = format!("UpdateBucket?id={}", get_bucket_id(&mut host, "bucket"));
    let site = |more: Value| {
        let mut site = json!({ "enabled": true, "indexDocument": "i" });
        site.as_object_mut().expect("a map").extend(more.as_object().expect("a map").clone());
        json!({ "websiteAccess": site })
    };
    for (body, error) in [
        (json!({ "corsRules": [{ "allowOrigins": ["*"] }] }), "400 InvalidRequest"),
        (json!({ "corsRules": [{ "AllowedOrigin": ["*"] }] }), "400 InvalidRequest"),
        (json!({ "lifecycleRules": [{}] }), "501 NotImplemented"),
        (site(json!({ "routingRules": [{}] })), "400 InvalidRequest"),
        (site(json!({ "indexDocument": "" })), "400 InvalidRequest"),
        (site(json!({ "indexDocument": "pages/index.html" })), "400 InvalidRequest"),
        (
            json!({ "websiteAccess": { "enabled": false, "indexDocument": "i" } }),
            "400 InvalidRequest",
        ),
        (site(json!({ "errorDocument": "" })), "400 InvalidRequest"),
        (json!({ "quotas": { "maxSize": -1 } }), "400 InvalidRequest"),
        (json!({ "quota": {} }), "400 InvalidRequest"),
        (json!({ "publicRead": { "prefixes": ["a"] } }), "400 InvalidRequest"),
        (json!({ "publicRead": { "enabled": false, "prefixes": ["a"] } }), "400 InvalidRequest"),
        (json!({ "publicRead": { "enabled": true, "prefixes": [""] } }), "400 InvalidRequest"),
        (
            json!({ "publicRead": { "enabled": true, "prefixes": ["a".repeat(1025)] } }),
            "400 InvalidRequest",
        ),
    ] {
        let answer = host.admin(&update, &body);
        assert_eq!(answer.error(), error, "{body}");
    }
    let none = host.admin(&format!("UpdateBucket?id={}", "0".repeat(32)), &json!({}));
    assert_eq!(none.error(), "404 NoSuchBucket");
    assert_eq!(host.admin("UpdateBucket", &json!({})).error(), "400 InvalidRequest");
}

#[test]
fn same_bucket_name_cannot_be_created_on_two_nodes() {
    let mut cluster = Cluster::replicated(3);
    let body = json!({ "globalAlias": "photos" });
    let info = cluster.admin(0, "CreateBucket", &body).ok();
    assert_eq!(cluster.admin(1, "CreateBucket", &body).error(), "409 BucketAlreadyExists");
    assert_eq!(cluster.send(2, Req::put("/photos", "")).outcome(), "409 BucketAlreadyExists");
    for at in 0..3 {
        let found = cluster.admin(at, "GetBucketInfo?search=photos", &Value::Null).ok();
        assert_eq!(found["id"], info["id"], "at {at}");
    }
}

#[test]
fn versioning_can_be_set_but_not_suspended_with_object_lock() {
    let mut host = Host::new();
    let id = get_bucket_id(&mut host, "bucket");
    let set = |host: &mut Host, status: &str| {
        let update = json!({ "versioning": status });
        host.admin(&format!("UpdateBucket?id={id}"), &update)
    };
    assert_eq!(set(&mut host, "Suspended").ok()["versioning"], "Suspended");
    assert_eq!(set(&mut host, "on").error(), "400 InvalidRequest");
    assert_eq!(set(&mut host, "Enabled").ok()["versioning"], "Enabled");
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></\
                ObjectLockConfiguration>";
    assert_eq!(host.send(Req::put("/bucket?object-lock", lock).with_md5()).outcome(), "200");
    assert_eq!(set(&mut host, "Suspended").error(), "409 InvalidBucketState");
    assert_eq!(set(&mut host, "Enabled").ok()["objectLock"], true);
}

#[test]
fn lifecycle_rules_are_shown_as_in_aws_cli() {
    let mut host = Host::new();
    let id = get_bucket_id(&mut host, "bucket");
    let tag = |key: &str| format!("<Tag><Key>{key}</Key><Value>1</Value></Tag>");
    let rules = format!(
        "<Rule><ID>old</ID><Status>Enabled</Status><Filter><And><Prefix>log/</Prefix>{}</And></\
         Filter><Expiration><Days>3</Days></Expiration></Rule><Rule><ID>tagged</ID>\
         <Status>Disabled</Status><Filter>{}</Filter><NoncurrentVersionExpiration>\
         <NoncurrentDays>5</NoncurrentDays></NoncurrentVersionExpiration></Rule>",
        tag("a"),
        tag("b"),
    );
    assert_eq!(host.send(Req::put_lifecycle(&rules)).outcome(), "200");
    let info = host.admin(&format!("GetBucketInfo?id={id}"), &Value::Null).ok();
    let expected = json!([
        {
            "ID": "old",
            "Status": "Enabled",
            "Filter": { "And": { "Prefix": "log/", "Tags": [{ "Key": "a", "Value": "1" }] } },
            "Expiration": { "Days": 3 },
        },
        {
            "ID": "tagged",
            "Status": "Disabled",
            "Filter": { "Tag": { "Key": "b", "Value": "1" } },
            "NoncurrentVersionExpiration": { "NoncurrentDays": 5 },
        },
    ]);
    assert_eq!(info["lifecycleRules"], expected);
}

#[test]
fn origin_of_an_import_keeps_its_first_id_and_is_in_no_backup() {
    let mut host = Host::new();
    let created = host.admin("CreateBucket", &json!({ "globalAlias": "copy" })).ok();
    let id = created["id"].as_str().expect("an ID");
    let mut record = |address: &str, origin_id: Option<&str>| {
        let origin = json!({ "address": address, "bucket": "a", "id": origin_id, "given": [] });
        host.admin(&format!("UpdateBucket?id={id}"), &json!({ "importOrigin": origin }))
    };
    record("first", Some("one")).ok();
    record("moved", None).ok();
    assert_eq!(record("other", Some("two")).error(), "409 InvalidBucketState");
    let records = host.admin("ListBucketRecords?showOrigins=true", &Value::Null).ok();
    let origin = &records["importOrigins"][id];
    assert_eq!([&origin["address"], &origin["id"]], ["moved", "one"]);
    let for_backups = host.admin("ListBucketRecords", &Value::Null).ok();
    assert!(!for_backups.to_string().contains("moved"), "{for_backups}");
}
