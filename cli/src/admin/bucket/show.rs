//! Formats buckets and objects.

use serde_json::{Value, json};

use super::{public, site};
use crate::{
    admin::{
        key::format_permissions,
        value::{
            as_list, format_bytes, format_capacity, format_count, format_time, join_list, short_id,
            to_text,
        },
    },
    page::{Page, to_row},
};

/// The display name of a bucket: its first alias, or else its id.
pub fn display_name(bucket: &Value) -> String {
    let global = as_list(&bucket["globalAliases"]).first().map(to_text);
    global
        .or_else(|| local_aliases(bucket).into_iter().next())
        .unwrap_or_else(|| short_id(&bucket["id"]))
}

/// The bucket as a word of a command: its first global alias, or else its id.
pub fn name_for_command(bucket: &Value) -> String {
    as_list(&bucket["globalAliases"]).first().map_or_else(|| short_id(&bucket["id"]), to_text)
}

/// The bucket's local aliases, with their keys.
fn local_aliases(bucket: &Value) -> Vec<String> {
    let of_key = |local: &Value| {
        format!("{} (key {})", to_text(&local["alias"]), to_text(&local["accessKeyId"]))
    };
    as_list(&bucket["localAliases"]).iter().map(of_key).collect()
}

/// Formats the answer of `ListBuckets`.
pub fn bucket_table(buckets: &Value) -> Page {
    if as_list(buckets).is_empty() {
        return Page::new().line("No buckets. Create one: mews bucket create NAME");
    }
    let mut rows = vec![to_row(&["bucket", "id", "created", "aliases", "public"])];
    for bucket in as_list(buckets) {
        let global = as_list(&bucket["globalAliases"]).iter().map(to_text);
        let mut names = global.chain(local_aliases(bucket));
        let first = names.next().unwrap_or_else(|| "-".to_owned());
        let others: Vec<String> = names.collect();
        let others = if others.is_empty() { "-".to_owned() } else { others.join(", ") };
        rows.push(vec![
            first,
            short_id(&bucket["id"]),
            format_time(&bucket["created"]),
            others,
            public::summarize_access(bucket),
        ]);
    }
    Page::new().table(rows)
}

/// Formats the answer of `GetBucketInfo`.
pub fn bucket_details(bucket: &Value) -> Page {
    let names = join_list(&bucket["globalAliases"]);
    let mut rows = vec![
        vec!["bucket".to_owned(), if names.is_empty() { "-".to_owned() } else { names }],
        vec!["id".to_owned(), to_text(&bucket["id"])],
    ];
    if !bucket["created"].is_null() {
        rows.push(vec!["created".to_owned(), format_time(&bucket["created"])]);
    }
    let usage = format!(
        "{}, {}",
        format_count(&bucket["objects"], "object", "objects"),
        format_bytes(&bucket["bytes"])
    );
    rows.push(vec!["usage".to_owned(), usage]);
    if bucket["resharding"] == true {
        let shards = &bucket["indexShards"];
        let state = format!("resharding to {shards} shards; the usage counts moved objects twice");
        rows.push(vec!["index".to_owned(), state]);
    }
    let open = &bucket["unfinishedMultipartUploads"];
    if open.as_u64().is_some_and(|open| open > 0) {
        let size = format_bytes(&bucket["unfinishedMultipartUploadBytes"]);
        let open = format_count(open, "upload", "uploads");
        rows.push(vec!["incomplete".to_owned(), format!("{open}, {size}")]);
    }
    rows.push(vec!["quotas".to_owned(), format_quotas(bucket)]);
    rows.push(vec!["versioning".to_owned(), format_versioning(bucket)]);
    let rules = as_list(&bucket["lifecycleRules"]).len();
    if rules > 0 {
        rows.push(vec!["lifecycle".to_owned(), format_count(&json!(rules), "rule", "rules")]);
    }
    rows.push(vec!["website".to_owned(), site::summarize_website(bucket)]);
    rows.extend(site::rule_rows(bucket));
    rows.push(vec!["public".to_owned(), public::describe_access(bucket)]);
    // Older daemons have neither.
    if let Some(acl) = bucket["acl"].as_str().filter(|acl| *acl != "private") {
        rows.push(vec!["acl".to_owned(), acl.to_owned()]);
    }
    match bucket["policy"].as_str() {
        Some("public") => rows.push(to_row(&["policy", "allows something to everybody"])),
        Some(_) => rows.push(to_row(&["policy", "set"])),
        None => {}
    }
    let rules = as_list(&bucket["corsRules"]).iter();
    rows.extend(rules.map(|rule| vec!["cors".to_owned(), format_cors_rule(rule)]));
    let page = Page::new().pairs(rows).blank_line();
    if as_list(&bucket["keys"]).is_empty() {
        return page.line(format!(
            "No key has permissions. Grant access: mews bucket allow {} --key KEY --read",
            name_for_command(bucket)
        ));
    }
    let mut rows = vec![to_row(&["access key", "name", "permissions", "local alias"])];
    for key in as_list(&bucket["keys"]) {
        let own = join_list(&key["bucketLocalAliases"]);
        rows.push(vec![
            to_text(&key["accessKeyId"]),
            to_text(&key["name"]),
            format_grant(key),
            if own.is_empty() { "-".to_owned() } else { own },
        ]);
    }
    page.table(rows)
}

/// The permissions of a key in the answer of `GetBucketInfo`. Older daemons know no prefixes.
pub fn format_grant(key: &Value) -> String {
    let whole = format_permissions(&key["permissions"]);
    let in_part = as_list(&key["prefixes"]).iter();
    let in_part =
        in_part.map(|part| format!("{} in {}", format_permissions(part), to_text(&part["prefix"])));
    let is_none =
        key["permissions"].as_object().is_some_and(|all| all.values().all(|it| it == false));
    let whole = (!is_none || as_list(&key["prefixes"]).is_empty()).then_some(whole);
    whole.into_iter().chain(in_part).collect::<Vec<_>>().join("; ")
}

fn format_quotas(bucket: &Value) -> String {
    let quotas = &bucket["quotas"];
    match (&quotas["maxSize"], &quotas["maxObjects"]) {
        (Value::Null, Value::Null) => "none".to_owned(),
        (size, Value::Null) => format!("at most {}", format_capacity(size)),
        (Value::Null, objects) => format!("at most {}", format_count(objects, "object", "objects")),
        (size, objects) => {
            format!(
                "at most {} and {}",
                format_capacity(size),
                format_count(objects, "object", "objects")
            )
        }
    }
}

/// Older daemons lack the field.
fn format_versioning(bucket: &Value) -> String {
    let status = match bucket["versioning"].as_str() {
        Some("Enabled") => "enabled",
        Some("Suspended") => "suspended",
        Some(_) | None => "no",
    };
    let lock = if bucket["objectLock"] == true { ", with object lock" } else { "" };
    format!("{status}{lock}")
}

/// The versioning of a bucket, in a sentence.
pub fn describe_versioning(bucket: &Value) -> String {
    format!("Versioning of bucket {}: {}.", display_name(bucket), format_versioning(bucket))
}

/// A bucket's quotas, in a sentence.
pub fn describe_quotas(bucket: &Value) -> String {
    match format_quotas(bucket).as_str() {
        "none" => format!("Quotas of bucket {}: none.", display_name(bucket)),
        limits => format!("Quotas of bucket {}: {limits}.", display_name(bucket)),
    }
}

fn format_cors_rule(rule: &Value) -> String {
    let (methods, origins) = (join_list(&rule["AllowedMethod"]), join_list(&rule["AllowedOrigin"]));
    let origins = if origins == "*" { "any origin".to_owned() } else { origins };
    let some = |field: &str, what: &str| match join_list(&rule[field]) {
        names if names.is_empty() => String::new(),
        names => format!("; {what} {names}"),
    };
    let (sent, read) =
        (some("AllowedHeader", "request headers"), some("ExposeHeader", "exposed headers"));
    let max_age = match rule["MaxAgeSeconds"].as_u64() {
        Some(seconds) => format!("; max age {seconds} s"),
        None => String::new(),
    };
    format!("{methods} from {origins}{sent}{read}{max_age}")
}

/// Formats the answer of `InspectObject`.
pub fn object_details(object: &Value) -> Page {
    let versions = as_list(&object["versions"]);
    let page = Page::new().line(format!(
        "{} in bucket {}: {}.",
        to_text(&object["key"]),
        short_id(&object["bucketId"]),
        match versions.len() {
            1 => "1 version".to_owned(),
            several => format!("{several} versions"),
        }
    ));
    versions.iter().fold(page, |page, version| page.blank_line().append(show_version(version)))
}

fn show_version(version: &Value) -> Page {
    let states = [
        ("uploading", "being uploaded"),
        ("aborted", "aborted"),
        ("deleteMarker", "deletion"),
        ("encrypted", "encrypted"),
        ("inline", "stored in its row"),
    ];
    let states = states.iter().filter(|(field, _)| version[*field] == true);
    let states: Vec<&str> = states.map(|(_, shown)| *shown).collect();
    let mut rows = vec![
        vec!["version".to_owned(), to_text(&version["uuid"])],
        vec!["written".to_owned(), format_time(&version["timestamp"])],
    ];
    if !states.is_empty() {
        rows.push(vec!["state".to_owned(), states.join(", ")]);
    }
    if !version["size"].is_null() {
        rows.push(vec!["size".to_owned(), format_bytes(&version["size"])]);
        rows.push(vec!["etag".to_owned(), to_text(&version["etag"])]);
    }
    for header in as_list(&version["headers"]) {
        rows.push(vec![to_text(&header[0]), to_text(&header[1])]);
    }
    let page = Page::new().pairs(rows);
    if as_list(&version["blocks"]).is_empty() {
        return page;
    }
    let mut rows = vec![to_row(&["block", "part", "offset", "size"])];
    for block in as_list(&version["blocks"]) {
        rows.push(vec![
            to_text(&block["hash"]),
            to_text(&block["partNumber"]),
            to_text(&block["offset"]),
            format_bytes(&block["size"]),
        ]);
    }
    page.table(rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::page::Screen;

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
            "publicRead": { "enabled": true, "prefixes": ["img/", "doc/"] },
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
        assert_eq!(render_plain(bucket_details(&sample_bucket())), expected);
        let mut bare = sample_bucket();
        bare["keys"] = json!([]);
        bare["quotas"] = json!({ "maxSize": null, "maxObjects": null });
        let text = render_plain(bucket_details(&bare));
        assert!(text.contains("mews bucket allow photos --key KEY --read"), "{text}");
        assert!(text.contains("quotas      none\n"), "{text}");
    }

    #[test]
    fn buckets_are_listed_by_their_names() {
        let answer = json!([
            sample_bucket(),
            {
                "id": "1234", "created": "2026-11-30T01:02:03Z", "globalAliases": [],
                "localAliases": [{ "accessKeyId": "GK1f", "alias": "tmp" }],
            },
        ]);
        let expected = "\
bucket          id                created               aliases   public
photos          8e1a23f0c4d5b697  2026-11-30T01:02:03Z  pictures  yes (website)
tmp (key GK1f)  1234              2026-11-30T01:02:03Z  -         -
";
        assert_eq!(render_plain(bucket_table(&answer)), expected);
        assert!(render_plain(bucket_table(&json!([]))).contains("mews bucket create"));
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
        let text: String =
            render_plain(bucket_details(&bucket)).split_whitespace().collect::<Vec<_>>().join(" ");
        for line in [
            "cors GET, PUT from https://a.example, https://b.example; request headers content-type; exposed headers ETag; max age 600 s",
            "cors GET from any origin",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }

    #[test]
    fn quota_message_lists_the_limits_that_are_set() {
        let mut bucket = sample_bucket();
        assert_eq!(describe_quotas(&bucket), "Quotas of bucket photos: at most 200 GB.");
        bucket["quotas"] = json!({ "maxSize": null, "maxObjects": 1 });
        assert_eq!(describe_quotas(&bucket), "Quotas of bucket photos: at most 1 object.");
        bucket["quotas"] = Value::Null;
        assert_eq!(describe_quotas(&bucket), "Quotas of bucket photos: none.");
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
        assert_eq!(render_plain(object_details(&answer)), expected);
    }
}
