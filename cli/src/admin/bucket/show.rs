//! Formats buckets and objects.

use serde_json::{Value, json};

use super::{public, site};
use crate::{
    admin::{
        key::permissions,
        value::{bytes, count, given, id, list, moment, text, words},
    },
    page::{Page, row},
};

/// The display name of a bucket: its first alias, or else its id.
pub fn name(bucket: &Value) -> String {
    let global = list(&bucket["globalAliases"]).first().map(text);
    global.or_else(|| local_names(bucket).into_iter().next()).unwrap_or_else(|| id(&bucket["id"]))
}

/// The bucket as a word of a command: its first global alias, or else its id.
pub fn name_for_command(bucket: &Value) -> String {
    list(&bucket["globalAliases"]).first().map_or_else(|| id(&bucket["id"]), text)
}

/// The bucket's local aliases, with their keys.
fn local_names(bucket: &Value) -> Vec<String> {
    let of_key =
        |local: &Value| format!("{} (key {})", text(&local["alias"]), text(&local["accessKeyId"]));
    list(&bucket["localAliases"]).iter().map(of_key).collect()
}

/// Formats the answer of `ListBuckets`.
pub fn buckets(buckets: &Value) -> Page {
    if list(buckets).is_empty() {
        return Page::new().line("No buckets. Create one: mews bucket create NAME");
    }
    let mut rows = vec![row(&["bucket", "id", "created", "aliases", "public"])];
    for bucket in list(buckets) {
        let global = list(&bucket["globalAliases"]).iter().map(text);
        let mut names = global.chain(local_names(bucket));
        let first = names.next().unwrap_or_else(|| "-".to_owned());
        let others: Vec<String> = names.collect();
        let others = if others.is_empty() { "-".to_owned() } else { others.join(", ") };
        rows.push(vec![
            first,
            id(&bucket["id"]),
            moment(&bucket["created"]),
            others,
            public::summarize(bucket),
        ]);
    }
    Page::new().table(rows)
}

/// Formats the answer of `GetBucketInfo`.
pub fn info(bucket: &Value) -> Page {
    let names = words(&bucket["globalAliases"]);
    let mut rows = vec![
        vec!["bucket".to_owned(), if names.is_empty() { "-".to_owned() } else { names }],
        vec!["id".to_owned(), text(&bucket["id"])],
    ];
    if !bucket["created"].is_null() {
        rows.push(vec!["created".to_owned(), moment(&bucket["created"])]);
    }
    let holds =
        format!("{}, {}", count(&bucket["objects"], "object", "objects"), bytes(&bucket["bytes"]));
    rows.push(vec!["usage".to_owned(), holds]);
    if bucket["resharding"] == true {
        let shards = &bucket["indexShards"];
        let state = format!("resharding to {shards} shards; the usage counts moved objects twice");
        rows.push(vec!["index".to_owned(), state]);
    }
    let open = &bucket["unfinishedMultipartUploads"];
    if open.as_u64().is_some_and(|open| open > 0) {
        let size = bytes(&bucket["unfinishedMultipartUploadBytes"]);
        let open = count(open, "upload", "uploads");
        rows.push(vec!["incomplete".to_owned(), format!("{open}, {size}")]);
    }
    rows.push(vec!["quotas".to_owned(), limits(bucket)]);
    rows.push(vec!["versioning".to_owned(), kept(bucket)]);
    let rules = list(&bucket["lifecycleRules"]).len();
    if rules > 0 {
        rows.push(vec!["lifecycle".to_owned(), count(&json!(rules), "rule", "rules")]);
    }
    rows.push(vec!["website".to_owned(), site::summary(bucket)]);
    rows.extend(site::rule_rows(bucket));
    rows.push(vec!["public".to_owned(), public::describe(bucket)]);
    // Older daemons have neither.
    if let Some(acl) = bucket["acl"].as_str().filter(|acl| *acl != "private") {
        rows.push(vec!["acl".to_owned(), acl.to_owned()]);
    }
    match bucket["policy"].as_str() {
        Some("public") => rows.push(row(&["policy", "allows something to everybody"])),
        Some(_) => rows.push(row(&["policy", "set"])),
        None => {}
    }
    let rules = list(&bucket["corsRules"]).iter();
    rows.extend(rules.map(|rule| vec!["cors".to_owned(), pages(rule)]));
    let page = Page::new().pairs(rows).gap();
    if list(&bucket["keys"]).is_empty() {
        return page.line(format!(
            "No key has permissions. Grant access: mews bucket allow {} --key KEY --read",
            name_for_command(bucket)
        ));
    }
    let mut rows = vec![row(&["access key", "name", "permissions", "local alias"])];
    for key in list(&bucket["keys"]) {
        let own = words(&key["bucketLocalAliases"]);
        rows.push(vec![
            text(&key["accessKeyId"]),
            text(&key["name"]),
            granted(key),
            if own.is_empty() { "-".to_owned() } else { own },
        ]);
    }
    page.table(rows)
}

/// The permissions of a key in the answer of `GetBucketInfo`. Older daemons know no prefixes.
pub fn granted(key: &Value) -> String {
    let whole = permissions(&key["permissions"]);
    let in_part = list(&key["prefixes"]).iter();
    let in_part = in_part.map(|part| format!("{} in {}", permissions(part), text(&part["prefix"])));
    let is_none =
        key["permissions"].as_object().is_some_and(|all| all.values().all(|it| it == false));
    let whole = (!is_none || list(&key["prefixes"]).is_empty()).then_some(whole);
    whole.into_iter().chain(in_part).collect::<Vec<_>>().join("; ")
}

fn limits(bucket: &Value) -> String {
    let quotas = &bucket["quotas"];
    match (&quotas["maxSize"], &quotas["maxObjects"]) {
        (Value::Null, Value::Null) => "none".to_owned(),
        (size, Value::Null) => format!("at most {}", given(size)),
        (Value::Null, objects) => format!("at most {}", count(objects, "object", "objects")),
        (size, objects) => {
            format!("at most {} and {}", given(size), count(objects, "object", "objects"))
        }
    }
}

/// Older daemons lack the field.
fn kept(bucket: &Value) -> String {
    let status = match bucket["versioning"].as_str() {
        Some("Enabled") => "enabled",
        Some("Suspended") => "suspended",
        Some(_) | None => "no",
    };
    let lock = if bucket["objectLock"] == true { ", with object lock" } else { "" };
    format!("{status}{lock}")
}

/// The versioning of a bucket, in a sentence.
pub fn versioning(bucket: &Value) -> String {
    format!("Versioning of bucket {}: {}.", name(bucket), kept(bucket))
}

/// A bucket's quotas, in a sentence.
pub fn quotas(bucket: &Value) -> String {
    match limits(bucket).as_str() {
        "none" => format!("Quotas of bucket {}: none.", name(bucket)),
        limits => format!("Quotas of bucket {}: {limits}.", name(bucket)),
    }
}

fn pages(rule: &Value) -> String {
    let (methods, origins) = (words(&rule["AllowedMethod"]), words(&rule["AllowedOrigin"]));
    let origins = if origins == "*" { "any origin".to_owned() } else { origins };
    let some = |field: &str, what: &str| match words(&rule[field]) {
        names if names.is_empty() => String::new(),
        names => format!("; {what} {names}"),
    };
    let (sent, read) =
        (some("AllowedHeader", "request headers"), some("ExposeHeader", "exposed headers"));
    let again = match rule["MaxAgeSeconds"].as_u64() {
        Some(seconds) => format!("; max age {seconds} s"),
        None => String::new(),
    };
    format!("{methods} from {origins}{sent}{read}{again}")
}

/// Formats the answer of `InspectObject`.
pub fn object(object: &Value) -> Page {
    let versions = list(&object["versions"]);
    let page = Page::new().line(format!(
        "{} in bucket {}: {}.",
        text(&object["key"]),
        id(&object["bucketId"]),
        match versions.len() {
            1 => "1 version".to_owned(),
            several => format!("{several} versions"),
        }
    ));
    versions.iter().fold(page, |page, version| page.gap().then(show_version(version)))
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
        vec!["version".to_owned(), text(&version["uuid"])],
        vec!["written".to_owned(), moment(&version["timestamp"])],
    ];
    if !states.is_empty() {
        rows.push(vec!["state".to_owned(), states.join(", ")]);
    }
    if !version["size"].is_null() {
        rows.push(vec!["size".to_owned(), bytes(&version["size"])]);
        rows.push(vec!["etag".to_owned(), text(&version["etag"])]);
    }
    for header in list(&version["headers"]) {
        rows.push(vec![text(&header[0]), text(&header[1])]);
    }
    let page = Page::new().pairs(rows);
    if list(&version["blocks"]).is_empty() {
        return page;
    }
    let mut rows = vec![row(&["block", "part", "offset", "size"])];
    for block in list(&version["blocks"]) {
        rows.push(vec![
            text(&block["hash"]),
            text(&block["partNumber"]),
            text(&block["offset"]),
            bytes(&block["size"]),
        ]);
    }
    page.table(rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::page::Screen;

    fn plain(page: Page) -> String {
        page.render(Screen::default())
    }

    fn a_bucket() -> Value {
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
    fn a_bucket_shows_what_is_in_it_and_who_may_use_it() {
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
        assert_eq!(plain(info(&a_bucket())), expected);
        let mut bare = a_bucket();
        bare["keys"] = json!([]);
        bare["quotas"] = json!({ "maxSize": null, "maxObjects": null });
        let text = plain(info(&bare));
        assert!(text.contains("mews bucket allow photos --key KEY --read"), "{text}");
        assert!(text.contains("quotas      none\n"), "{text}");
    }

    #[test]
    fn buckets_are_listed_by_their_names() {
        let answer = json!([
            a_bucket(),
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
        assert_eq!(plain(buckets(&answer)), expected);
        assert!(plain(buckets(&json!([]))).contains("mews bucket create"));
    }

    #[test]
    fn rules_for_pages_of_other_websites_have_a_line_each() {
        let mut bucket = a_bucket();
        bucket["corsRules"] = json!([
            {
                "AllowedOrigin": ["https://a.example", "https://b.example"],
                "AllowedMethod": ["GET", "PUT"], "AllowedHeader": ["content-type"],
                "ExposeHeader": ["ETag"], "MaxAgeSeconds": 600,
            },
            { "AllowedOrigin": ["*"], "AllowedMethod": ["GET"], "AllowedHeader": [], "ExposeHeader": [] },
        ]);
        let text: String = plain(info(&bucket)).split_whitespace().collect::<Vec<_>>().join(" ");
        for line in [
            "cors GET, PUT from https://a.example, https://b.example; request headers content-type; exposed headers ETag; max age 600 s",
            "cors GET from any origin",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }

    #[test]
    fn changes_are_told_in_sentences() {
        let mut bucket = a_bucket();
        assert_eq!(quotas(&bucket), "Quotas of bucket photos: at most 200 GB.");
        bucket["quotas"] = json!({ "maxSize": null, "maxObjects": 1 });
        assert_eq!(quotas(&bucket), "Quotas of bucket photos: at most 1 object.");
        bucket["quotas"] = Value::Null;
        assert_eq!(quotas(&bucket), "Quotas of bucket photos: none.");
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
        assert_eq!(plain(object(&answer)), expected);
    }
}
