//! Reads the settings of a bucket, such as its versioning or its lifecycle rules: those of another
//! store through the S3 API, and those of the cluster from the bucket's record.
//!
//! The settings of another store are converted to the form in which Mews prints them, so that they
//! can be compared as text. What Mews does not support is left out, and reported in the notes.

use mews_admin_api::api::BucketRecord;
use mews_domain::bucket::public::effective_acl;
use mews_s3::{bucket::document::normalize_setting, request::acl::canned_name};
use mews_store::table::public::Acl;
use serde_json::Value;

use super::cors::convert_cors;
use crate::{
    client::{S3Bucket, S3Connection, S3Request},
    transfer::model::{
        attributes::parse_acl,
        inventory::{Purpose, SourceBucket},
        notes::Notes,
        setting::{
            ACL, CORS, ENCRYPTION, LIFECYCLE, OBJECT_LOCK, POLICY, Setting, SettingKind, TAGS,
            VERSIONING, WEBSITE,
        },
        xml::{self, Element, escape_xml},
    },
};

/// The settings of S3 that Mews lacks: their names in messages, and their query parameters.
const FOREIGN_SETTINGS: [(&str, &str); 2] =
    [("replication", "replication"), ("access logging", "logging")];

/// Builds the S3 document of a website from its description in the Admin API. That description is
/// available even if no access key may read the bucket's settings. `None` if there is no website.
pub fn website_from_config(config: &Value) -> Option<String> {
    let index = config["indexDocument"].as_str().filter(|index| !index.is_empty())?;
    let index = format!("<IndexDocument><Suffix>{}</Suffix></IndexDocument>", escape_xml(index));
    let error = config["errorDocument"]
        .as_str()
        .map(|key| format!("<ErrorDocument><Key>{}</Key></ErrorDocument>", escape_xml(key)));
    let error = error.unwrap_or_default();
    let document = format!("<WebsiteConfiguration>{index}{error}</WebsiteConfiguration>");
    Some(normalize_setting(WEBSITE.name(), &document).unwrap_or(document))
}

/// What a store answers when it is asked for one setting.
enum FetchedSetting {
    Set(String),
    Unset,
    Unsupported,
    /// The store has answered with this error, such as "access denied".
    Refused(String),
}

/// Asks a store for one setting of a bucket. Fails only if the store does not answer.
fn fetch_setting(
    connection: &mut S3Connection,
    s3_bucket: &S3Bucket,
    parameter: &str,
) -> Result<FetchedSetting, String> {
    let request = S3Request::bucket("GET").query(format!("{parameter}="));
    let response = smol::block_on(connection.send(s3_bucket, &request))?;
    let document = response.text();
    // SeaweedFS ignores a parameter that it does not know, and answers with a listing of the
    // bucket.
    let is_listing = xml::has_root(&document, "ListBucketResult");
    // Some settings are never absent, but come as an empty document, such as
    // `<VersioningConfiguration/>`.
    let is_blank_xml =
        parameter != POLICY.name() && Element::parse_any(&document).is_ok_and(|it| it.is_blank());
    Ok(if response.is_unsupported() || is_listing {
        FetchedSetting::Unsupported
    } else if response.status == 404 {
        FetchedSetting::Unset
    } else if !response.is_success() {
        FetchedSetting::Refused(response.summary())
    } else if document.trim().is_empty() || is_blank_xml {
        FetchedSetting::Unset
    } else {
        FetchedSetting::Set(document)
    })
}

/// The settings of a bucket of the cluster, in a form that can be compared as text with those of
/// the source.
///
/// For a restore, the documents stay as they are, because a backup has stored the same record. An
/// import has converted the documents of its source, so the cluster's documents get the same
/// conversion. It leaves out the event notifications, which an import does not copy.
pub fn convert_cluster_settings(record: &BucketRecord, purpose: Purpose) -> Vec<Setting> {
    let convert = |kind: SettingKind| {
        let recorded = record.settings.get(kind.name())?;
        // A record has the name of an ACL, which needs no conversion.
        let document = if purpose.is_restore() || kind == ACL {
            recorded.clone()
        } else {
            // A document that cannot be converted stays as it is, and so counts as different.
            let converted = convert_setting(kind, recorded, &mut Notes::default());
            converted.unwrap_or_else(|_| Some(recorded.clone()))?
        };
        Some(Setting { kind, document })
    };
    let kinds = SettingKind::list_documents();
    kinds.filter(|kind| kind.is_imported() || purpose.is_restore()).filter_map(convert).collect()
}

/// Reads these kinds of settings from a bucket of another store into `bucket`, and notes each that
/// cannot be read or imported. The answers also show whether objects can have tags, locks and ACLs.
pub fn read_from_source(
    bucket: &mut SourceBucket,
    s3_bucket: &S3Bucket,
    kinds: &[SettingKind],
) -> Result<(), String> {
    let mut connection = S3Connection::new(&s3_bucket.store);
    let mut unreadable = Vec::new();
    for kind in kinds.iter().copied() {
        let fetched = fetch_setting(&mut connection, s3_bucket, kind.name())?;
        let is_supported = !matches!(fetched, FetchedSetting::Unsupported);
        // A store with tags or ACLs for buckets is assumed to have them for objects, too.
        bucket.features.hides_tags |= kind == TAGS && is_supported;
        bucket.features.has_acls |= kind == ACL && is_supported;
        match fetched {
            FetchedSetting::Set(document) => {
                match convert_setting(kind, &document, &mut bucket.notes) {
                    Ok(document) => bucket.replace_setting(kind, document),
                    Err(reason) => {
                        bucket
                            .notes
                            .report_omission(format!("{}: not imported: {reason}", kind.title()));
                        bucket.unknown_settings.push(kind);
                    }
                }
            }
            FetchedSetting::Unset | FetchedSetting::Unsupported => {}
            FetchedSetting::Refused(reason) => {
                unreadable.push(format!("{} ({reason})", kind.title()));
                bucket.unknown_settings.push(kind);
            }
        }
    }
    let left_out = SettingKind::list_documents().filter(|kind| !kind.is_imported());
    for (title, parameter) in
        left_out.map(|kind| (kind.title(), kind.name())).chain(FOREIGN_SETTINGS)
    {
        if let FetchedSetting::Set(_) = fetch_setting(&mut connection, s3_bucket, parameter)? {
            bucket.notes.report_omission(format!("{title}: not imported"));
        }
    }
    if !unreadable.is_empty() {
        bucket
            .notes
            .report_omission(format!("cannot read its settings: {}", unreadable.join(", ")));
    }
    let row = bucket.find_access().to_row();
    let ignores_acls = effective_acl(&row, Acl::PublicRead) == Acl::Private;
    if ignores_acls {
        bucket.features.has_acls = false;
    }
    bucket.features.hides_locks = bucket.find_setting(OBJECT_LOCK).is_some();
    bucket.features.has_attributes = true;
    Ok(())
}

/// Converts the document of a setting to the part that Mews supports, and notes the rest. Returns
/// `None` if nothing is left. A policy stays as it is, because its conversion depends on which
/// access keys are imported.
fn convert_setting(
    kind: SettingKind,
    document: &str,
    notes: &mut Notes,
) -> Result<Option<String>, String> {
    if kind == POLICY {
        return Ok(Some(document.to_owned()));
    }
    if kind == ACL {
        let (canned, is_exact) = parse_acl(document)?;
        if !is_exact {
            notes.report_omission(
                "ACL: only canned ACLs are imported. Use a bucket policy for other grants",
            );
        }
        return Ok(canned.map(|acl| canned_name(acl).to_owned()));
    }
    let mut root = Element::parse_any(document)?;
    if kind == ENCRYPTION {
        return Ok(convert_encryption(&root, notes));
    }
    if kind == CORS {
        convert_cors(&mut root, notes);
    } else if kind == LIFECYCLE {
        convert_lifecycle(&mut root, notes);
    } else if kind == VERSIONING {
        convert_versioning(&mut root, notes);
    } else if kind == OBJECT_LOCK {
        remove_default_event_hold(&mut root, notes);
    }
    if root.children.is_empty() {
        return Ok(None);
    }
    normalize_setting(kind.name(), &root.to_xml()).map(Some)
}

/// Keeps only the `Status` of a versioning configuration. Any other option that is on gets a note.
fn convert_versioning(root: &mut Element, notes: &mut Notes) {
    root.children.retain(|child| {
        let is_on = !child.is_blank() && !matches!(&*child.text, "Disabled" | "false");
        if is_on && child.name != "Status" {
            notes.report_omission(format!("versioning: {} is not imported", child.name));
        }
        is_on && child.name == "Status"
    });
}

/// Removes AWS's default event hold from an object lock configuration. Mews would refuse the whole
/// configuration, and the copies could then get no lock at all.
fn remove_default_event_hold(root: &mut Element, notes: &mut Notes) {
    for rule in root.children.iter_mut().filter(|child| child.name == "Rule") {
        for retention in &mut rule.children {
            if retention.children.extract_if(.., |it| it.name == "DefaultEventHold").count() > 0 {
                notes.report_omission("object lock: its default event hold is not imported");
            }
        }
        rule.children.retain(|it| it.find("Days").or_else(|| it.find("Years")).is_some());
    }
    root.children.retain(|child| child.name != "Rule" || !child.children.is_empty());
}

/// Builds an encryption configuration with the two things that Mews supports: encryption by
/// default, always with SSE-S3, and the refusal of uploads with SSE-C. `None` if the source has
/// neither.
fn convert_encryption(root: &Element, notes: &mut Notes) -> Option<String> {
    const DEFAULT: &str = "ApplyServerSideEncryptionByDefault";
    const BLOCKED: &str = "BlockedEncryptionTypes";
    let find = |name: &str| root.find_all("Rule").find_map(|rule| rule.find(name));
    let mut content = String::new();
    if let Some(algorithm) = find(DEFAULT).and_then(|it| it.find_text("SSEAlgorithm")) {
        if algorithm != "AES256" {
            notes.report_omission("default encryption: with the key of the cluster instead of KMS");
        }
        content += &format!("<{DEFAULT}><SSEAlgorithm>AES256</SSEAlgorithm></{DEFAULT}>");
    }
    if find(BLOCKED).is_some_and(|types| types.children.iter().any(|it| it.text == "SSE-C")) {
        content += &format!("<{BLOCKED}><EncryptionType>SSE-C</EncryptionType></{BLOCKED}>");
    }
    let name = "ServerSideEncryptionConfiguration";
    if content.is_empty() { None } else { Some(format!("<{name}><Rule>{content}</Rule></{name}>")) }
}

/// Keeps the lifecycle rules that Mews accepts, without their transitions to other storage classes.
/// Each rule is checked alone, so that one unsupported rule does not cost the others.
fn convert_lifecycle(root: &mut Element, notes: &mut Notes) {
    let rules = std::mem::take(&mut root.children).into_iter().filter(|it| it.name == "Rule");
    for (number, mut rule) in (1..).zip(rules) {
        let name = rule.find_text("ID").map_or_else(|| format!("{number}"), str::to_owned);
        // S3 demands a filter in each rule, but Garage leaves it out if it is empty.
        if rule.find("Filter").is_none() && rule.find("Prefix").is_none() {
            let name = "Filter".to_owned();
            let text = String::new();
            rule.children.push(Element { name, text, children: Vec::new() });
        }
        let count = rule.children.len();
        rule.children.retain(|child| !child.name.ends_with("Transition"));
        if rule.children.len() < count {
            notes.report_omission(format!(
                "lifecycle rule {name}: its transitions are not imported"
            ));
        }
        let alone = format!("<{0}>{1}</{0}>", root.name, rule.to_xml());
        match normalize_setting(LIFECYCLE.name(), &alone) {
            Ok(_) => root.children.push(rule),
            Err(reason) => {
                notes.report_omission(format!("lifecycle rule {name}: not imported: {reason}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn convert_document(kind: SettingKind, document: &str) -> (String, Vec<String>) {
        let mut notes = Notes::default();
        let converted = convert_setting(kind, document, &mut notes).expect("supported");
        (converted.unwrap_or_default(), notes.omissions)
    }

    #[test]
    fn lifecycle_rule_without_a_filter_is_imported_beside_an_unsupported_one() {
        let expires = "<Status>Enabled</Status><Expiration><Days>30</Days></Expiration>";
        let moves = "<Transition><Days>9</Days><StorageClass>GLACIER</StorageClass></Transition>";
        let document = format!(
            "<LifecycleConfiguration><Rule>{expires}</Rule><Rule><ID>cold</ID>\
             <Filter/>{expires}{moves}</Rule><Rule><ID>odd</ID><Filter><Colour>red</Colour></\
             Filter>{expires}</Rule></LifecycleConfiguration>"
        );
        let (converted, omissions) = convert_document(LIFECYCLE, &document);
        assert_eq!(converted.matches("<Days>30</Days>").count(), 2, "{converted}");
        assert!(omissions.len() == 2 && omissions[0].contains("cold: its transitions"));
        assert!(omissions[1].contains("odd: not imported"), "{omissions:?}");
        // The cluster's answer compares as equal.
        assert_eq!(convert_document(LIFECYCLE, &converted), (converted, vec![]));
    }

    #[test]
    fn cors_rules_of_garage_keep_their_effect() {
        let document = "<CORSConfiguration>\
             <CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>OPTIONS</AllowedMethod>\
             </CORSRule>\
             <CORSRule><AllowedOrigin>https://a.example</AllowedOrigin><MaxAgeSeconds/>\
             <AllowedMethod>*</AllowedMethod><ExposeHeader>*</ExposeHeader></CORSRule>\
             <CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedOrigin>a, b</AllowedOrigin>\
             <AllowedMethod>GET</AllowedMethod><AllowedMethod>put</AllowedMethod>\
             <ExposeHeader>x-amz-*</ExposeHeader></CORSRule></CORSConfiguration>";
        let (converted, omissions) = convert_document(CORS, document);
        assert_eq!(omissions, [""; 0]);
        let rules = Element::parse_any(&converted).unwrap().children;
        assert_eq!(rules.len(), 2, "{converted}");
        assert_eq!(rules[0].find_all("AllowedMethod").count(), 5);
        assert_eq!(rules[0].find_text("ExposeHeader"), Some("ETag"));
        let values: Vec<_> = rules[1].children.iter().map(|it| it.text.as_str()).collect();
        assert_eq!(values, ["*", "GET"]);
        // The cluster's answer compares as equal.
        assert_eq!(convert_document(CORS, &converted), (converted, vec![]));
    }

    #[test]
    fn default_encryption_with_kms_stays_encrypted_and_is_named() {
        let document = "<ServerSideEncryptionConfiguration><Rule>\
             <ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm>\
             <KMSMasterKeyID>k</KMSMasterKeyID></ApplyServerSideEncryptionByDefault></Rule></\
             ServerSideEncryptionConfiguration>";
        let (converted, omissions) = convert_document(ENCRYPTION, document);
        assert!(converted.contains("AES256") && omissions.len() == 1, "{converted}");
    }

    #[test]
    fn versioning_is_imported_without_the_extensions_of_minio() {
        let document = "<VersioningConfiguration><Status>Enabled</Status><MfaDelete>Disabled</\
             MfaDelete><ExcludedPrefixes><Prefix>tmp/</Prefix></ExcludedPrefixes></\
             VersioningConfiguration>";
        let (converted, omissions) = convert_document(VERSIONING, document);
        assert!(converted.contains("<Status>Enabled</Status>"), "{converted}");
        assert_eq!(omissions, ["versioning: ExcludedPrefixes is not imported"]);
    }

    #[test]
    fn a_website_needs_an_index() {
        let site = website_from_config(&json!({ "indexDocument": "a&b", "errorDocument": null }));
        assert!(site.is_some_and(|site| site.contains("<Suffix>a&amp;b</Suffix>")));
        assert_eq!(website_from_config(&Value::Null), None);
    }

    #[test]
    fn default_event_hold_costs_neither_the_object_lock_nor_its_default_retention() {
        for period in ["<Days>3</Days>", ""] {
            let document = format!(
                "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
                 <DefaultRetention><Mode>COMPLIANCE</Mode>{period}\
                 <DefaultEventHold><Years>1</Years></DefaultEventHold></DefaultRetention></Rule>\
                 </ObjectLockConfiguration>"
            );
            let (converted, omissions) = convert_document(OBJECT_LOCK, &document);
            assert!(converted.contains("Enabled") && converted.contains(period), "{converted}");
            assert_eq!(omissions, ["object lock: its default event hold is not imported"]);
        }
    }
}
