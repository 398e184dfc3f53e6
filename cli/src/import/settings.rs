//! Settings of buckets that S3 has documents for.

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::s3::digest;
use serde_json::Value;

use super::{
    inventory::Access,
    store::{Connection, Request, Store},
};

/// A setting of a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub kind: Kind,
    pub document: String,
}

/// The display name, and the query parameter.
pub type Kind = (&'static str, &'static str);

pub const POLICY: Kind = ("policy", "policy");
const WEBSITE: Kind = ("website", "website");
pub const OBJECT_LOCK: Kind = ("object lock", "object-lock");

/// In the order in which they can be set: object lock needs versioning.
const KINDS: [Kind; 10] = [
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
const FOREIGN: [Kind; 3] = [
    ("event notifications", "notification"),
    ("replication", "replication"),
    ("access logging", "logging"),
];

/// Converts the Admin API's website configuration. Reading that needs no permission for the bucket.
pub fn website(config: &Value) -> Option<Setting> {
    let index = config["indexDocument"].as_str().filter(|index| !index.is_empty())?;
    let index = format!("<IndexDocument><Suffix>{}</Suffix></IndexDocument>", escaped(index));
    let error = config["errorDocument"]
        .as_str()
        .map(|key| format!("<ErrorDocument><Key>{}</Key></ErrorDocument>", escaped(key)));
    let document = format!(
        "<WebsiteConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{index}{}</WebsiteConfiguration>",
        error.unwrap_or_default()
    );
    Some(Setting { kind: WEBSITE, document })
}

pub fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// MinIO lists the actions of a policy in any order.
fn sorted(json: Value) -> Value {
    match json {
        Value::Array(list) => {
            let mut list: Vec<Value> = list.into_iter().map(sorted).collect();
            list.sort_by_key(Value::to_string);
            Value::Array(list)
        }
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, sorted(value))).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => json,
    }
}

/// The values in a document, which are the same in every notation of it. Empty if nothing is set.
fn values(document: &str) -> Vec<String> {
    if let Ok(json) = serde_json::from_str::<Value>(document) {
        return vec![sorted(json).to_string()];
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

/// Reads a setting. `None` if it is not set.
pub async fn get(store: &Store, bucket: &str, kind: Kind) -> Result<Option<Setting>, String> {
    ask(&mut Connection::new(store), store, bucket, kind).await
}

async fn ask(
    connection: &mut Connection,
    store: &Store,
    bucket: &str,
    kind: Kind,
) -> Result<Option<Setting>, String> {
    let request = Request::new("GET", bucket, None).query(format!("{}=", kind.1));
    let answer = connection.ask(store, &request).await?;
    match answer.status() {
        404 | 405 | 501 => Ok(None),
        _ => {
            let document = answer.done()?.text();
            // SeaweedFS ignores parameters that it does not know, and lists the bucket.
            let is_set = !document.contains("<ListBucketResult") && !values(&document).is_empty();
            Ok(is_set.then_some(Setting { kind, document }))
        }
    }
}

/// Reads the settings of a bucket, and replaces those that are known already. Appends what cannot be imported to `notes`.
pub fn read(access: &Access, settings: &mut Vec<Setting>, notes: &mut Vec<String>) {
    let (store, bucket) = (&access.store, &access.name);
    let mut connection = Connection::new(store);
    for kind in KINDS {
        match smol::block_on(ask(&mut connection, store, bucket, kind)) {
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
    for kind in FOREIGN {
        if let Ok(Some(_)) = smol::block_on(ask(&mut connection, store, bucket, kind)) {
            notes.push(format!("bucket {bucket}: Mews has no {}", kind.0));
        }
    }
}

/// The state of the target bucket before the import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receiver {
    New,
    Empty,
    /// With objects, which a setting might publish or delete.
    Used,
}

/// Settings that were not applied.
#[derive(Default)]
pub struct Differences {
    /// The cluster has refused them.
    pub refused: Vec<String>,
    pub kept: Vec<String>,
}

/// Applies the settings where this is safe.
pub async fn write(
    store: &Store,
    bucket: &str,
    receiver: Receiver,
    settings: &[Setting],
) -> Result<Differences, String> {
    let mut connection = Connection::new(store);
    let mut differences = Differences::default();
    for setting in settings {
        let (name, query) = setting.kind;
        let there = ask(&mut connection, store, bucket, setting.kind).await?;
        let is_set = there.is_some();
        if there.is_some_and(|there| values(&there.document) == values(&setting.document)) {
            continue;
        }
        if receiver == Receiver::Used || (is_set && receiver == Receiver::Empty) {
            let note = format!("bucket {bucket}: {name}: different from the source, not changed");
            differences.kept.push(note);
            continue;
        }
        let body = setting.document.as_bytes();
        let request = Request::new("PUT", bucket, None)
            .query(format!("{query}="))
            .header("content-md5", STANDARD.encode(digest::md5(body)))
            .body(body);
        if let Err(reason) = connection.ask(store, &request).await?.done() {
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
    fn notations_of_a_document_are_equal() {
        let one = "<?xml version=\"1.0\"?>\n<A xmlns=\"x\"><B>1</B>\n  <C>2</C><D/></A>";
        assert_eq!(values(one), values("<A><C>2</C><B>1</B></A>"));
        assert_ne!(values(one), values("<A><C>1</C><B>2</B></A>"));
        assert_eq!(values(r#"{"a": [1, 3], "b": 2}"#), values(r#"{"b":2,"a":[3,1]}"#));
        assert_eq!(values("<VersioningConfiguration xmlns=\"x\"/>"), [""; 0]);
        assert_eq!(values("<A><!--<B>1</B>--></A>"), [""; 0]);
    }

    #[test]
    fn a_website_needs_an_index() {
        let site = website(&json!({ "indexDocument": "a&b", "errorDocument": null }));
        assert!(site.is_some_and(|site| site.document.contains("<Suffix>a&amp;b</Suffix>")));
        assert_eq!(website(&Value::Null), None);
    }
}
