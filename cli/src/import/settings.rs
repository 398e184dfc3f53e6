//! Settings of buckets that S3 has documents for.

use serde_json::Value;

use crate::client::{S3Bucket, S3Connection, S3Request};

/// A setting of a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub kind: SettingKind,
    pub document: String,
}

/// The display name, and the query parameter.
pub type SettingKind = (&'static str, &'static str);

pub const POLICY: SettingKind = ("policy", "policy");
const WEBSITE: SettingKind = ("website", "website");
const OBJECT_LOCK: SettingKind = ("object lock", "object-lock");

/// In the order in which they can be set: object lock needs versioning.
const KINDS: [SettingKind; 10] = [
    ("versioning", "versioning"),
    OBJECT_LOCK,
    ("CORS rules", "cors"),
    ("lifecycle rules", "lifecycle"),
    ("tags", "tagging"),
    ("default encryption", "encryption"),
    ("ownership controls", "ownershipControls"),
    ("public access block", "publicAccessBlock"),
    WEBSITE,
    POLICY,
];

/// Settings that Mews does not have.
const UNSUPPORTED_KINDS: [SettingKind; 3] = [
    ("event notifications", "notification"),
    ("replication", "replication"),
    ("access logging", "logging"),
];

/// Converts the Admin API's website configuration. Reading that needs no permission for the bucket.
pub fn website_from_config(config: &Value) -> Option<Setting> {
    let index = config["indexDocument"].as_str().filter(|index| !index.is_empty())?;
    let index = format!("<IndexDocument><Suffix>{}</Suffix></IndexDocument>", escape_xml(index));
    let error = config["errorDocument"]
        .as_str()
        .map(|key| format!("<ErrorDocument><Key>{}</Key></ErrorDocument>", escape_xml(key)));
    let document = format!(
        "<WebsiteConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{index}{}</WebsiteConfiguration>",
        error.unwrap_or_default()
    );
    Some(Setting { kind: WEBSITE, document })
}

pub fn escape_xml(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// MinIO lists the actions of a policy in any order.
fn sort_arrays(json: Value) -> Value {
    match json {
        Value::Array(list) => {
            let mut list: Vec<Value> = list.into_iter().map(sort_arrays).collect();
            list.sort_by_key(Value::to_string);
            Value::Array(list)
        }
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, sort_arrays(value))).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => json,
    }
}

/// The values in a document, which are the same in every notation of it. Empty if nothing is set.
fn normalize_document(document: &str) -> Vec<String> {
    if let Ok(json) = serde_json::from_str::<Value>(document) {
        return vec![sort_arrays(json).to_string()];
    }
    let value = |piece: &str| {
        let (tag, text) = piece.split_once('>')?;
        let name = tag.split([' ', '/']).next().filter(|name| !name.is_empty())?;
        (!text.trim().is_empty()).then(|| format!("{name}={}", text.trim()))
    };
    // MinIO answers with examples in comments.
    let mut pieces = document.split("<!--");
    let first = pieces.next().into_iter();
    let parts = first.chain(pieces.filter_map(|piece| piece.split_once("-->").map(|it| it.1)));
    let mut values: Vec<String> =
        parts.flat_map(|part| part.split('<')).filter_map(value).collect();
    values.sort();
    values
}

/// Whether a bucket accepts retention and legal holds.
pub fn has_object_lock(bucket: &S3Bucket) -> bool {
    let mut connection = S3Connection::new(&bucket.store);
    matches!(smol::block_on(fetch_setting(&mut connection, bucket, OBJECT_LOCK)), Ok(Some(_)))
}

/// Reads a setting. `None` if it is not set.
async fn fetch_setting(
    connection: &mut S3Connection,
    access: &S3Bucket,
    kind: SettingKind,
) -> Result<Option<Setting>, String> {
    let request = S3Request::bucket("GET").query(format!("{}=", kind.1));
    let response = connection.send(access, &request).await?;
    if matches!(response.status, 404 | 405 | 501) {
        return Ok(None);
    }
    let document = response.require_success()?.text();
    // SeaweedFS ignores parameters that it does not know, and lists the bucket.
    let is_set =
        !document.contains("<ListBucketResult") && !normalize_document(&document).is_empty();
    Ok(is_set.then_some(Setting { kind, document }))
}

/// Reads the settings of a bucket, and replaces those that are known already. Appends what cannot be imported to `notes`.
pub fn read_all(access: &S3Bucket, settings: &mut Vec<Setting>, notes: &mut Vec<String>) {
    let (bucket, mut connection) = (&access.name, S3Connection::new(&access.store));
    for kind in KINDS {
        match smol::block_on(fetch_setting(&mut connection, access, kind)) {
            Ok(None) => {}
            Ok(Some(setting)) => {
                settings.retain(|known| known.kind != kind);
                settings.push(setting);
            }
            Err(reason) if reason.starts_with("403") => {
                notes.push(format!("bucket {bucket}: the key may not read its settings"));
                return;
            }
            Err(reason) => notes.push(format!("bucket {bucket}: cannot read {}: {reason}", kind.0)),
        }
    }
    for kind in UNSUPPORTED_KINDS {
        if let Ok(Some(_)) = smol::block_on(fetch_setting(&mut connection, access, kind)) {
            notes.push(format!("bucket {bucket}: Mews has no {}", kind.0));
        }
    }
}

/// The state of the target bucket before the import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetState {
    New,
    Empty,
    /// With objects, which a setting might publish or delete.
    Used,
}

/// Settings that were not applied.
#[derive(Default)]
pub struct SkippedSettings {
    /// The cluster has refused them.
    pub refused: Vec<String>,
    pub kept: Vec<String>,
}

/// Applies the settings where this is safe.
pub async fn write_all(
    access: &S3Bucket,
    state: TargetState,
    settings: &[Setting],
) -> Result<SkippedSettings, String> {
    let (bucket, mut connection) = (&access.name, S3Connection::new(&access.store));
    let mut differences = SkippedSettings::default();
    for setting in settings {
        let (name, query) = setting.kind;
        let existing = fetch_setting(&mut connection, access, setting.kind).await?;
        let is_set = existing.is_some();
        if existing.is_some_and(|existing| {
            normalize_document(&existing.document) == normalize_document(&setting.document)
        }) {
            continue;
        }
        if state == TargetState::Used || (is_set && state == TargetState::Empty) {
            let note = format!("bucket {bucket}: {name}: different from the source, not changed");
            differences.kept.push(note);
            continue;
        }
        let body = setting.document.as_bytes();
        let request = S3Request::bucket("PUT").query(format!("{query}=")).body_with_md5(body);
        if let Err(reason) = connection.send(access, &request).await?.require_success() {
            differences
                .refused
                .push(format!("bucket {bucket}: {name}: refused, to be set by hand: {reason}"));
        }
    }
    Ok(differences)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn normalization_ignores_order_whitespace_and_comments() {
        let one = "<?xml version=\"1.0\"?>\n<A xmlns=\"x\"><B>1</B>\n  <C>2</C><D/></A>";
        assert_eq!(normalize_document(one), normalize_document("<A><C>2</C><B>1</B></A>"));
        assert_ne!(normalize_document(one), normalize_document("<A><C>1</C><B>2</B></A>"));
        assert_eq!(
            normalize_document(r#"{"a": [1, 3], "b": 2}"#),
            normalize_document(r#"{"b":2,"a":[3,1]}"#)
        );
        assert_eq!(normalize_document("<VersioningConfiguration xmlns=\"x\"/>"), [""; 0]);
        assert_eq!(normalize_document("<A><!--<B>1</B>--></A>"), [""; 0]);
    }

    #[test]
    fn a_website_needs_an_index() {
        let site = website_from_config(&json!({ "indexDocument": "a&b", "errorDocument": null }));
        assert!(site.is_some_and(|site| site.document.contains("<Suffix>a&amp;b</Suffix>")));
        assert_eq!(website_from_config(&Value::Null), None);
    }
}
