//! Deletes the contents of a bucket, for `mews bucket delete --force`.

use mews_admin_api::{api::ObjectRecord, call};
use mews_base::date;
use serde::Deserialize;

use super::requests::{
    VersionPageXml, VersionXml, decode_key, for_each_page, parse_xml, send_request,
};
use crate::{
    admin::{Client, Failure, follow_pages, value::format_time, wait::ProgressPrinter},
    client::wall_clock,
    terminal,
};

/// The limit of S3 for one DeleteObjects.
const DELETIONS_MAX: usize = 1000;

/// Deletes all versions and delete markers. With object lock, it first checks that none is locked.
pub fn delete_contents(
    client: &Client,
    bucket_id: &str,
    has_object_lock: bool,
) -> Result<(), Failure> {
    let unlocked = if has_object_lock { check_unlocked(client, bucket_id) } else { Ok(()) };
    let result = unlocked.and_then(|()| delete_pages(client, bucket_id));
    terminal::clear_status_line();
    result.map_err(|failure| {
        failure.map_reason(|reason| format!("cannot empty the bucket: {reason}"))
    })
}

/// Fails at the first locked version. If a lock cannot be read, or is set later, the deletion
/// itself is refused.
fn check_unlocked(client: &Client, bucket_id: &str) -> Result<(), Failure> {
    let mut checked = 0;
    let mut progress = ProgressPrinter::new();
    follow_pages(|after: Option<String>| {
        let mut query = vec![("bucketId", bucket_id), ("skipDamaged", "true")];
        query.extend(after.as_deref().map(|after| ("after", after)));
        let page = client.fetch(call::ListObjectRecords, &query)?;
        for version in &page.versions {
            if let Some(lock) = describe_lock(version) {
                let key = terminal::escape(&version.key);
                let id = version.version_id.as_deref().unwrap_or("null");
                return Err(Failure::Failed(format!(
                    "{key}: its version {id} has {lock}. Nothing was deleted"
                )));
            }
        }
        checked += page.versions.len();
        if page.next.is_some() {
            progress.print(&format!("Checked the locks of {checked} versions."));
        }
        Ok(page.next)
    })
}

/// The lock that protects a version now.
fn describe_lock(version: &ObjectRecord) -> Option<String> {
    if version.legal_hold {
        return Some("a legal hold".to_owned());
    }
    let until = &version.retention.as_ref()?.until;
    let is_ahead = date::parse_iso8601(until.as_bytes())? > wall_clock();
    is_ahead.then(|| format!("a retention until {}", format_time(until)))
}

/// Stops at the first request with a version that cannot be deleted.
fn delete_pages(client: &Client, bucket_id: &str) -> Result<(), Failure> {
    let mut current = Vec::new();
    let mut deleted = 0;
    let mut progress = ProgressPrinter::new();
    for_each_page(client, bucket_id, "", |page| {
        let has_more = page.is_truncated;
        for versions in order_deletions(page, &mut current) {
            delete_versions(client, bucket_id, versions.iter())?;
            deleted += versions.len();
        }
        if has_more {
            progress.print(&format!("Deleted {deleted} objects and versions."));
        }
        Ok(())
    })
}

/// The requests for a page. The current version of a key is deleted after all its others, so that
/// no interruption makes an older one current. `waiting` has the current version of a key that
/// continues on the next page.
fn order_deletions(page: VersionPageXml, waiting: &mut Vec<VersionXml>) -> Vec<Vec<VersionXml>> {
    let listed = page.version.into_iter().chain(page.delete_marker);
    let (mut current, older): (Vec<_>, _) = listed.partition(|version| version.is_latest);
    current.append(waiting);
    let continues =
        |version: &mut VersionXml| page.is_truncated && version.key == page.next_key_marker;
    waiting.extend(current.extract_if(.., continues));
    // With the waiting version, a full page exceeds one request.
    let requests = older.chunks(DELETIONS_MAX).chain(current.chunks(DELETIONS_MAX));
    requests.map(<[VersionXml]>::to_vec).collect()
}

fn delete_versions<'a>(
    client: &Client,
    bucket_id: &str,
    versions: impl Iterator<Item = &'a VersionXml>,
) -> Result<(), Failure> {
    let mut objects = String::new();
    for version @ VersionXml { key, version_id, .. } in versions {
        let key = decode_key(key);
        if key.contains(|c: char| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}')) {
            // XML cannot carry all of these characters.
            send_request(client, "DELETE", bucket_id, &version.to_query(), "")?;
        } else {
            let key = quick_xml::escape::escape(&key);
            objects +=
                &format!("<Object><Key>{key}</Key><VersionId>{version_id}</VersionId></Object>");
        }
    }
    if objects.is_empty() {
        return Ok(());
    }
    let body = format!("<Delete><Quiet>true</Quiet>{objects}</Delete>");
    let result: DeleteResultXml =
        parse_xml(&send_request(client, "POST", bucket_id, "delete=", &body)?)?;
    match result.error.first() {
        None => Ok(()),
        Some(DeleteErrorXml { key, message }) => Err(Failure::Failed(format!(
            "{}: {message}\nThe bucket stays, but other objects may have been deleted",
            terminal::escape(key)
        ))),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteResultXml {
    #[serde(default)]
    error: Vec<DeleteErrorXml>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteErrorXml {
    key: String,
    message: String,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::tests::{list_page_edges, response_with_body, start_server};

    /// Each version is its key and a number. Number 9 is the current one.
    fn build_page(versions: &[&str], next_key: &str) -> VersionPageXml {
        let to_version = |name: &&str| VersionXml {
            key: name[..1].to_owned(),
            version_id: (*name).to_owned(),
            is_latest: name.ends_with('9'),
            ..VersionXml::default()
        };
        VersionPageXml {
            version: versions.iter().map(to_version).collect(),
            delete_marker: Vec::new(),
            is_truncated: !next_key.is_empty(),
            next_key_marker: next_key.to_owned(),
            next_version_id_marker: String::new(),
        }
    }

    #[test]
    fn full_pages_are_deleted_within_the_limit_of_a_request() {
        let to_version = |key: &String| VersionXml {
            key: key.clone(),
            version_id: "null".to_owned(),
            is_latest: true,
            ..VersionXml::default()
        };
        for count in list_page_edges(1000) {
            let keys: Vec<_> = (0..count).map(|number| format!("{number:04}")).collect();
            let mut waiting = Vec::new();
            let mut deleted = Vec::new();
            for listed in keys.chunks(1000) {
                let next_key = if listed.last() == keys.last() { "" } else { &listed[999] };
                let version = listed.iter().map(to_version).collect();
                let page = VersionPageXml { version, ..build_page(&[], next_key) };
                for request in order_deletions(page, &mut waiting) {
                    assert!(request.len() <= 1000, "{count} objects");
                    deleted.extend(request.into_iter().map(|version| version.key));
                }
            }
            deleted.sort();
            assert_eq!(deleted, keys);
        }
    }

    #[test]
    fn current_version_is_deleted_after_all_older_ones_of_its_key() {
        let pages = [
            build_page(&["a9", "a1", "b9", "b3"], "b"),
            build_page(&["b2"], "b"),
            build_page(&["b1", "c9"], ""),
        ];
        let mut waiting = Vec::new();
        let requests = pages.into_iter().flat_map(|page| order_deletions(page, &mut waiting));
        let names = |versions: Vec<VersionXml>| {
            versions.into_iter().map(|version| version.version_id).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(requests.map(names).collect::<Vec<_>>(), ["a1 b3", "a9", "b2", "b1", "c9 b9"]);
    }

    #[test]
    fn locks_are_read_with_one_request_for_each_page() {
        let ended = json!({ "key": "a", "retention": { "until": "2001-01-01T00:00:00.000Z" } });
        let retention = json!({ "until": "2999-01-01T00:00:00.000Z" });
        for (last, lock) in [
            (ended.clone(), None),
            (json!({ "key": "b", "legalHold": true }), Some("null has a legal hold")),
            (json!({ "versionId": "v", "retention": retention }), Some("v has a retention until")),
        ] {
            let pages =
                [json!({ "versions": [ended, ended], "next": "n" }), json!({ "versions": [last] })];
            let answers = pages.map(|page| vec![response_with_body(&page.to_string())]);
            let (addr, server) = start_server(answers.into());
            let client = Client::for_import_source(&format!("http://{addr}"), "t".into()).unwrap();
            let refusal = check_unlocked(&client, "ab").err().map(|failure| failure.to_string());
            assert_eq!(refusal.is_some(), lock.is_some(), "{refusal:?}");
            assert!(refusal.unwrap_or_default().contains(lock.unwrap_or_default()));
            assert!(server.join().unwrap()[1].contains("after=n"));
        }
    }
}
