//! Formats buckets and objects.

use std::collections::BTreeMap;

use mews_admin_api::api::{self, GetBucketInfoResponse, PermissionFlags};
use mews_base::{
    plural::format_count,
    size::{BinarySize, RoundSize},
    span::format_seconds,
};

use super::{public, site};
use crate::{
    admin::value::{format_time, join_or_dash, labelled_row, or_dash, shorten_id},
    page::Page,
};

/// The first global alias of a bucket, or else its id. Commands accept it.
pub fn display_name(bucket: &GetBucketInfoResponse) -> String {
    bucket.global_aliases.first().cloned().unwrap_or_else(|| shorten_id(&bucket.id))
}

/// `usage` has the objects and bytes by bucket ID.
pub fn bucket_table(
    buckets: Vec<api::ListBucketsResponseItem>,
    usage: &BTreeMap<String, (u64, u64)>,
) -> Page {
    if buckets.is_empty() {
        return Page::new().line("No buckets. Create one: mews bucket create NAME");
    }
    let headings = ["bucket", "id", "objects", "size", "created", "aliases", "public"];
    let has_footnote = buckets.iter().any(public::needs_footnote);
    let rows = buckets.into_iter().map(|bucket| {
        let access = public::summarize_access(&bucket);
        let (objects, bytes) = usage.get(&bucket.id).copied().unzip();
        let local = bucket.local_aliases.iter();
        let local = local.map(|it| format!("{} (key {})", it.alias, it.access_key_id));
        let mut names = bucket.global_aliases.into_iter().chain(local);
        [
            or_dash(names.next()),
            shorten_id(&bucket.id),
            or_dash(objects),
            or_dash(bytes.map(BinarySize)),
            format_time(&bucket.created),
            join_or_dash(&names.collect::<Vec<_>>()),
            access,
        ]
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort();
    let page = Page::new().table(headings, rows);
    if has_footnote { page.blank_line().line(public::OBJECT_ACL_FOOTNOTE) } else { page }
}

pub fn format_usage(bucket: &GetBucketInfoResponse) -> String {
    format!("{}, {}", format_count(bucket.objects, "object", "objects"), BinarySize(bucket.bytes))
}

pub fn bucket_details(bucket: GetBucketInfoResponse) -> Page {
    let mut rows = vec![
        labelled_row("bucket", join_or_dash(&bucket.global_aliases)),
        labelled_row("id", &bucket.id),
    ];
    if !bucket.created.is_empty() {
        rows.push(labelled_row("created", format_time(&bucket.created)));
    }
    rows.push(labelled_row("usage", format_usage(&bucket)));
    if bucket.versions > 0 {
        rows.push(labelled_row(
            "versions",
            format!("{}, delete markers included", bucket.versions),
        ));
    }
    if bucket.metadata_bytes > 0 {
        rows.push(labelled_row("metadata", BinarySize(bucket.metadata_bytes).to_string()));
    }
    if bucket.resharding {
        let shards = bucket.index_shards;
        let state = format!("resharding to {shards} shards; the usage counts moved objects twice");
        rows.push(labelled_row("index", state));
    }
    if bucket.unfinished_multipart_uploads > 0 {
        let size = BinarySize(bucket.unfinished_multipart_upload_bytes);
        let open = format_count(bucket.unfinished_multipart_uploads, "upload", "uploads");
        rows.push(labelled_row("incomplete", format!("{open}, {size}")));
    }
    rows.push(labelled_row("quotas", format_quotas(&bucket.quotas)));
    rows.push(labelled_row("versioning", format_versioning(&bucket)));
    rows.extend(
        bucket.default_retention.iter().map(|it| labelled_row("retention", format_retention(it))),
    );
    if bucket.default_encryption {
        rows.push(labelled_row("encryption", "SSE-S3 for new objects"));
    }
    if let Some(rules) = bucket.lifecycle_rules.as_ref().filter(|rules| !rules.is_empty()) {
        rows.push(labelled_row("lifecycle", format_count(rules.len(), "rule", "rules")));
    }
    rows.push(labelled_row("website", site::summarize_website(&bucket)));
    rows.extend(site::list_rule_rows(&bucket));
    rows.extend(public::list_access_rows(&bucket));
    if bucket.acl != "private" {
        rows.push(labelled_row("acl", &bucket.acl));
    }
    match bucket.policy.as_deref() {
        Some("public") => rows.push(labelled_row("policy", "allows something to everybody")),
        Some(_) => rows.push(labelled_row("policy", "set")),
        None => {}
    }
    rows.extend(
        bucket.cors_rules.iter().flatten().map(|rule| labelled_row("cors", format_cors_rule(rule))),
    );
    let notifications = bucket.notification_rules.iter().map(format_notification);
    rows.extend(notifications.map(|rule| labelled_row("events", rule)));
    let page = Page::new().pairs(rows).blank_line();
    if bucket.keys.is_empty() {
        return page.line(format!(
            "No key has permissions. Grant access: mews bucket allow {} --key KEY --read",
            display_name(&bucket)
        ));
    }
    let rows = bucket.keys.into_iter().map(|key| {
        let grant = format_grant(key.permissions, &key.prefixes);
        [key.access_key_id, key.name, grant, join_or_dash(&key.bucket_local_aliases)]
    });
    page.table(["access key", "name", "permissions", "local alias"], rows)
}

/// The permissions of a key for a whole bucket, and for its prefixes.
pub fn format_grant(whole: PermissionFlags, prefixes: &[api::GetBucketInfoKeyPrefix]) -> String {
    let in_part = prefixes
        .iter()
        .map(|it| format!("{} in {}", format_permissions([it.read, it.write, false]), it.prefix));
    let whole = [whole.read, whole.write, whole.owner];
    let whole = (whole.contains(&true) || prefixes.is_empty()).then(|| format_permissions(whole));
    whole.into_iter().chain(in_part).collect::<Vec<_>>().join("; ")
}

fn format_permissions(flags: [bool; 3]) -> String {
    let names = ["read", "write", "owner"].into_iter().zip(flags);
    let names: Vec<&str> = names.filter_map(|(name, is_set)| is_set.then_some(name)).collect();
    if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }
}

pub fn format_quotas(quotas: &api::NewQuotas) -> String {
    let size = quotas.max_size.map(|size| RoundSize(size).to_string());
    let objects = quotas.max_objects.map(|count| format_count(count, "object", "objects"));
    let limits: Vec<String> = size.into_iter().chain(objects).collect();
    if limits.is_empty() { "none".to_owned() } else { format!("at most {}", limits.join(" and ")) }
}

fn format_versioning(bucket: &GetBucketInfoResponse) -> String {
    let status = match bucket.versioning.as_deref() {
        Some("Enabled") => "enabled",
        Some("Suspended") => "suspended",
        Some(_) | None => "no",
    };
    let lock = if bucket.object_lock { ", with object lock" } else { "" };
    format!("{status}{lock}")
}

fn format_retention(retention: &api::BucketRetention) -> String {
    let period = match retention.years {
        Some(years) => format_count(years, "year", "years"),
        None => format_count(retention.days.unwrap_or_default(), "day", "days"),
    };
    format!("{period} for new versions, in {} mode", retention.mode.to_lowercase())
}

fn format_notification(rule: &api::BucketNotificationRule) -> String {
    let keys = match (&rule.prefix, &rule.suffix) {
        (None, None) => String::new(),
        (prefix, suffix) => {
            let [prefix, suffix] = [prefix, suffix].map(|part| part.as_deref().unwrap_or_default());
            format!(" of {prefix}*{suffix}")
        }
    };
    format!("{}{keys} to {}", rule.events.join(", "), rule.arn)
}

/// The versioning of a bucket, in a sentence.
pub fn describe_versioning(bucket: &GetBucketInfoResponse) -> String {
    format!("Versioning of bucket {}: {}.", display_name(bucket), format_versioning(bucket))
}

/// A bucket's quotas, in a sentence.
pub fn describe_quotas(bucket: &GetBucketInfoResponse) -> String {
    format!("Quotas of bucket {}: {}.", display_name(bucket), format_quotas(&bucket.quotas))
}

pub fn format_cors_rule(rule: &api::CorsRuleResponse) -> String {
    let methods = rule.allowed_method.join(", ");
    let origins = rule.allowed_origin.join(", ");
    let origins = if origins == "*" { "any origin" } else { &origins };
    let some = |names: &[String], what: &str| match names {
        [] => String::new(),
        names => format!("; {what} {}", names.join(", ")),
    };
    let sent = some(&rule.allowed_header, "request headers");
    let read = some(&rule.expose_header, "exposed headers");
    let max_age = rule
        .max_age_seconds
        .map(|seconds| format!("; max age {}", format_seconds(seconds.try_into().unwrap_or(0))));
    format!("{methods} from {origins}{sent}{read}{}", max_age.unwrap_or_default())
}

pub fn object_details(object: api::InspectObjectResponse) -> Page {
    let count = format_count(object.versions.len(), "version", "versions");
    let bucket = shorten_id(&object.bucket_id);
    let page = Page::new().line(format!("{} in bucket {bucket}: {count}.", object.key));
    object.versions.into_iter().fold(page, |page, it| page.blank_line().append(show_version(it)))
}

fn show_version(version: api::InspectObjectVersion) -> Page {
    let states = [
        (version.uploading, "being uploaded"),
        (version.aborted, "aborted"),
        (version.delete_marker, "deletion"),
        (version.encrypted, "encrypted"),
        (version.inline, "stored in its row"),
    ];
    let states: Vec<&str> =
        states.into_iter().filter_map(|(is, text)| is.then_some(text)).collect();
    let mut rows = vec![
        labelled_row("version", version.uuid),
        labelled_row("written", format_time(&version.timestamp)),
    ];
    if !states.is_empty() {
        rows.push(labelled_row("state", states.join(", ")));
    }
    if let Some(size) = version.size {
        rows.extend([
            labelled_row("size", BinarySize(size)),
            labelled_row("etag", or_dash(version.etag)),
        ]);
    }
    rows.extend(version.headers.into_iter().map(Vec::from));
    let page = Page::new().pairs(rows);
    if version.blocks.is_empty() {
        return page;
    }
    let rows = version.blocks.into_iter().map(|block| {
        let part = block.part_number.to_string();
        let offset = block.offset.to_string();
        [block.hash, part, offset, BinarySize(block.size).to_string()]
    });
    page.table(["block", "part", "offset", "size"], rows)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{admin::value::sample, page::Screen};

    fn render_plain(page: Page) -> String {
        page.render(Screen::default())
    }

    fn sample_bucket() -> Value {
        json!({
            "id": "8e1a23f0c4d5b697aaaaaaaa", "created": "2026-11-30T01:02:03.4Z",
            "globalAliases": ["photos", "pictures"],
            "websiteAccess": true,
            "websiteConfig": {
                "indexDocument": "index.html", "errorDocument": "404.html",
                "routingRules": [{
                    "Condition": { "KeyPrefixEquals": "old/" },
                    "Redirect": { "ReplaceKeyPrefixWith": "new/", "HttpRedirectCode": 302 },
                }],
            },
            "keys": [{
                "accessKeyId": "GK1f", "name": "phone", "bucketLocalAliases": ["mine"],
                "permissions": { "read": true, "write": false, "owner": false },
            }],
            "objects": 1, "bytes": 3_145_728, "unfinishedUploads": 2,
            "unfinishedMultipartUploads": 2, "unfinishedMultipartUploadParts": 3,
            "unfinishedMultipartUploadBytes": 1024,
            "quotas": { "maxSize": 200_000_000_000_u64, "maxObjects": null },
            "publicRead": { "enabled": true, "prefixes": ["img/", "doc/"] }, "acl": "private",
            "publicAccess": {
                "isPublic": true, "objectAcls": true,
                "openings": [{ "setting": "website", "text": "the website serves all objects" }],
            },
            "versioning": "Enabled", "objectLock": true, "lifecycleRules": [{}],
            "indexShards": 256, "resharding": true,
        })
    }

    #[test]
    fn bucket_info_shows_usage_settings_and_keys() {
        let expected = "\
bucket      photos, pictures
id          8e1a23f0c4d5b697aaaaaaaa
created     2026-11-30T01:02:03Z
usage       1 object, 3.0 MiB
index       resharding to 256 shards; the usage counts moved objects twice
incomplete  2 uploads, 1.0 KiB
quotas      at most 200 GB
versioning  enabled, with object lock
lifecycle   1 rule
website     yes, index index.html, error document 404.html
rule 1      old/...: redirect to /new/... (302)
public      yes: the website serves all objects

access key  name   permissions  local alias
GK1f        phone  read         mine
";
        assert_eq!(render_plain(bucket_details(sample(&sample_bucket()))), expected);
        let mut bare = sample_bucket();
        bare["keys"] = json!([]);
        bare["quotas"] = json!({ "maxSize": null, "maxObjects": null });
        let text = render_plain(bucket_details(sample(&bare)));
        assert!(text.contains("mews bucket allow photos --key KEY --read"), "{text}");
        assert!(text.contains("quotas      none\n"), "{text}");
    }

    #[test]
    fn bucket_info_shows_ways_retention_encryption_and_events() {
        let mut bucket = sample_bucket();
        bucket["ways"] = json!([
            { "who": "anybody", "setting": "website", "text": "told under public" },
            { "who": "key", "setting": "policy", "text": "the policy lets key GK2 (tv) read a/*" },
        ]);
        bucket["defaultRetention"] = json!({ "mode": "COMPLIANCE", "years": 10 });
        bucket["defaultEncryption"] = json!(true);
        bucket["notificationRules"] =
            json!([{ "arn": "arn:hook", "events": ["s3:ObjectCreated:*"], "suffix": ".jpg" }]);
        let text = render_plain(bucket_details(sample(&bucket)));
        for line in [
            "retention   10 years for new versions, in compliance mode\n",
            "encryption  SSE-S3 for new objects\n",
            "access      the policy lets key GK2 (tv) read a/*\n",
            "events      s3:ObjectCreated:* of *.jpg to arn:hook\n",
        ] {
            assert!(text.contains(line), "{text}");
        }
        assert!(!text.contains("told under public"), "{text}");
    }

    #[test]
    fn buckets_are_sorted_by_name_and_show_their_usage() {
        let answer = json!([
            {
                "id": "1234", "created": "2026-11-30T01:02:03Z", "globalAliases": [],
                "localAliases": [{ "accessKeyId": "GK1f", "alias": "tmp" }],
            },
            sample_bucket(),
        ]);
        let usage = [("8e1a23f0c4d5b697aaaaaaaa".to_owned(), (12, 3 << 20))].into();
        let expected = "\
bucket          id                objects  size     created               aliases   public
photos          8e1a23f0c4d5b697  12       3.0 MiB  2026-11-30T01:02:03Z  pictures  yes (website)
tmp (key GK1f)  1234              -        -        2026-11-30T01:02:03Z  -         no
";
        assert_eq!(render_plain(bucket_table(sample(&answer), &usage)), expected);
        assert!(render_plain(bucket_table(Vec::new(), &usage)).contains("mews bucket create"));
    }

    #[test]
    fn bucket_info_shows_one_line_per_cors_rule() {
        let mut bucket = sample_bucket();
        bucket["corsRules"] = json!([
            {
                "AllowedOrigin": ["https://a.example", "https://b.example"],
                "AllowedMethod": ["GET", "PUT"], "AllowedHeader": ["content-type"],
                "ExposeHeader": ["ETag"], "MaxAgeSeconds": 600,
            },
            { "AllowedOrigin": ["*"], "AllowedMethod": ["GET"], "AllowedHeader": [], "ExposeHeader": [] },
        ]);
        let text: String = render_plain(bucket_details(sample(&bucket)))
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        for line in [
            "cors GET, PUT from https://a.example, https://b.example; request headers \
             content-type; exposed headers ETag; max age 10 min",
            "cors GET from any origin",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }

    #[test]
    fn quota_message_lists_the_limits_that_are_set() {
        let mut bucket = sample_bucket();
        assert_eq!(describe_quotas(&sample(&bucket)), "Quotas of bucket photos: at most 200 GB.");
        bucket["quotas"] = json!({ "maxSize": null, "maxObjects": 1 });
        assert_eq!(describe_quotas(&sample(&bucket)), "Quotas of bucket photos: at most 1 object.");
        bucket["quotas"] = Value::Null;
        assert_eq!(describe_quotas(&sample(&bucket)), "Quotas of bucket photos: none.");
    }

    #[test]
    fn an_object_shows_its_versions_and_blocks() {
        let answer = json!({
            "bucketId": "1234", "key": "a//b",
            "versions": [{
                "uuid": "77aa", "timestamp": "2026-11-30T01:02:03Z", "encrypted": false,
                "uploading": false, "aborted": false, "deleteMarker": false, "inline": false,
                "size": 2048, "etag": "e7a9", "headers": [["content-type", "text/plain"]],
                "blocks": [{ "partNumber": 1, "offset": 0, "hash": "b10c", "size": 2048 }],
            }],
        });
        let expected = "\
a//b in bucket 1234: 1 version.

version       77aa
written       2026-11-30T01:02:03Z
size          2.0 KiB
etag          e7a9
content-type  text/plain
block  part  offset  size
b10c   1     0       2.0 KiB
";
        assert_eq!(render_plain(object_details(sample(&answer))), expected);
    }
}
