//! Imitates behaviour that MinIO has for the whole server, by settings of each imported bucket.
//!
//! MinIO lets browsers of all origins use every bucket, and can encrypt all uploads. Neither
//! behaviour appears in the settings of a bucket. Without this module, web applications would stop
//! working after the import, and new objects would be stored unencrypted.

use mews_domain::cors::EXPOSED_HEADERS;
use mews_s3::bucket::document::normalize_setting;
use serde_json::Value;

use crate::{
    client::{S3Bucket, S3Connection, S3Request},
    transfer::{
        model::{
            inventory::SourceBucket,
            notes::Notes,
            setting::{CORS, ENCRYPTION},
            xml::escape_xml,
        },
        read::cors::ALL_METHODS,
    },
};

/// The patterns for "any origin". `*` alone would not do, because a rule with that origin does not
/// let browsers send credentials, whereas MinIO does. The first two patterns allow credentials.
const ALL_ORIGINS: &str = "https://*,http://*,*";

/// Gives a bucket a CORS rule and a default encryption like those of the server, unless the bucket
/// has its own. `info` is MinIO's description of the server, as for `mc admin info`; null if it is
/// unknown.
///
/// Each such setting is listed in the bucket's `default_settings`, with notes for the user about
/// how the setting differs from the server's behaviour.
pub fn apply_defaults(bucket: &mut SourceBucket, s3_bucket: &S3Bucket, info: &Value) {
    let variables = &info["servers"][0]["minio_env_vars"];
    let [lacks_cors, lacks_encryption] = [CORS, ENCRYPTION].map(|kind| {
        bucket.find_setting(kind).is_none() && !bucket.unknown_settings.contains(&kind)
    });
    if lacks_cors {
        let mut notes = Notes::default();
        if let Err(reason) = add_cors_rule(bucket, s3_bucket, variables) {
            let note = format!("{reason}. If browsers use the bucket, add a CORS rule");
            // Without `info`, the origins are expected to be unknown, so that is no failure.
            if info.is_null() { notes.hint(note) } else { notes.report_omission(note) }
        }
        bucket.default_settings.push((CORS, notes));
    }
    if lacks_encryption && variables["MINIO_KMS_AUTO_ENCRYPTION"] == "on" {
        let document = "<ServerSideEncryptionConfiguration><Rule>\
             <ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></\
             ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
        bucket.replace_setting(ENCRYPTION, Some(document.to_owned()));
        let mut notes = Notes::default();
        notes.report_omission("with the key of the cluster instead of KMS");
        bucket.default_settings.push((ENCRYPTION, notes));
    }
}

/// Gives a bucket a CORS rule for the origins that MinIO allows. `variables` is the server's
/// environment.
fn add_cors_rule(
    bucket: &mut SourceBucket,
    s3_bucket: &S3Bucket,
    variables: &Value,
) -> Result<(), String> {
    // MinIO's configuration cannot be read, because it is sent encrypted. But if a preflight
    // request from an invented origin is allowed, then all origins are.
    let preflight = S3Request::bucket("OPTIONS")
        .header("origin", "other://any-origin.invalid")
        .header("access-control-request-method", "PUT");
    let response = smol::block_on(S3Connection::new(&s3_bucket.store).send(s3_bucket, &preflight))?;
    let origins = match response.header("access-control-allow-origin") {
        Some("*" | "other://any-origin.invalid") => ALL_ORIGINS,
        Some(_) | None => variables["MINIO_API_CORS_ALLOW_ORIGIN"]
            .as_str()
            .ok_or("MinIO does not tell which origins it allows")?,
    };
    let to_elements = |(name, list): (&str, &str)| -> String {
        list.split(',').map(|it| format!("<{name}>{}</{name}>", escape_xml(it.trim()))).collect()
    };
    let rule = [
        ("AllowedOrigin", origins),
        ("AllowedMethod", ALL_METHODS),
        ("AllowedHeader", "*"),
        ("ExposeHeader", EXPOSED_HEADERS),
    ];
    let rule = rule.map(to_elements).concat();
    let document = format!("<CORSConfiguration><CORSRule>{rule}</CORSRule></CORSConfiguration>");
    bucket.replace_setting(CORS, Some(normalize_setting(CORS.name(), &document)?));
    Ok(())
}
