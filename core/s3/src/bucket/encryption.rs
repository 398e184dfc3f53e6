//! GetBucketEncryption, PutBucketEncryption, DeleteBucketEncryption.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketEncryption.html>

use bytes::Bytes;
use mews_cluster::task::Cx;
use mews_store::table::access::{BucketRow, EncryptionOptions};
use serde::{Deserialize, Serialize};

use super::setting;
use crate::{
    call::{Response, S3Call},
    error::{Code, S3Error},
    sse, xml,
};

const ROOT: &str = "ServerSideEncryptionConfiguration";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct EncryptionXml {
    rule: EncryptionRuleXml,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct EncryptionRuleXml {
    #[serde(skip_serializing_if = "Option::is_none")]
    apply_server_side_encryption_by_default: Option<SseDefaultXml>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket_key_enabled: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    blocked_encryption_types: Option<BlockedTypesXml>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SseDefaultXml {
    #[serde(rename = "SSEAlgorithm")]
    algorithm: String,
    #[serde(rename = "KMSMasterKeyID", skip_serializing_if = "Option::is_none")]
    kms_key: Option<String>,
}

impl SseDefaultXml {
    fn check(&self) -> Result<(), S3Error> {
        match &*self.algorithm {
            "AES256" if self.kms_key.as_deref().is_none_or(str::is_empty) => Ok(()),
            "AES256" => Err(S3Error::new(
                Code::InvalidArgument,
                "a KMSMasterKeyID is not applicable if the default sse algorithm is not aws:kms",
            )),
            kms if kms.starts_with("aws:kms") => {
                Err(S3Error::not_implemented(&format!("Encryption with {kms}")))
            }
            other => Err(xml::malformed_error(&format!("no SSEAlgorithm {other}"))),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct BlockedTypesXml {
    #[serde(default)]
    encryption_type: Vec<String>,
}

impl BlockedTypesXml {
    fn blocks_customer_keys(&self) -> Result<bool, S3Error> {
        let mut types = self.encryption_type.iter().map(String::as_str);
        match types.find(|name| !matches!(*name, "NONE" | "SSE-C")) {
            Some(other) => Err(xml::malformed_error(&format!("no EncryptionType {other}"))),
            None => Ok(self.encryption_type.iter().any(|name| name == "SSE-C")),
        }
    }
}

pub(crate) async fn get_bucket_encryption(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let Some(document) = print_encryption(&setting::read_bucket_row(cx, call).await?)? else {
        let message = "The server side encryption configuration was not found";
        let error = S3Error::new(Code::ServerSideEncryptionConfigurationNotFoundError, message);
        return Err(error.detail("BucketName", &call.bucket().name));
    };
    Ok(Response::xml(200, document))
}

/// The document of a bucket's encryption configuration; `None` if it has none.
pub(super) fn print_encryption(row: &BucketRow) -> Result<Option<Bytes>, S3Error> {
    let encrypts = row.encryption.value;
    let options = row.encryption_options.value;
    if !encrypts && options == EncryptionOptions::default() {
        return Ok(None);
    }
    let rule = EncryptionRuleXml {
        apply_server_side_encryption_by_default: encrypts
            .then(|| SseDefaultXml { algorithm: "AES256".to_owned(), kms_key: None }),
        bucket_key_enabled: options.bucket_key,
        blocked_encryption_types: options.blocks_customer_keys.map(|blocks| BlockedTypesXml {
            encryption_type: vec![if blocks { "SSE-C" } else { "NONE" }.to_owned()],
        }),
    };
    xml::to_xml(ROOT, &EncryptionXml { rule }).map(Some)
}

/// A document may set the default encryption, the blocked types, or both. The other part stays, so
/// that a block of SSE-C does not turn encryption off.
pub(crate) async fn put_bucket_encryption(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let EncryptionXml { rule } = xml::parse_strict(&call.read_document(cx).await?, ROOT)?;
    let blocked = rule.blocked_encryption_types.as_ref();
    let blocks = blocked.map(BlockedTypesXml::blocks_customer_keys).transpose()?;
    let default = rule.apply_server_side_encryption_by_default;
    match &default {
        // Every upload would fail.
        Some(_) if cx.view().config.encryption_keys.is_empty() => return Err(sse::no_key_error()),
        Some(default) => default.check()?,
        None if blocks.is_some() => {}
        None => return Err(xml::malformed_error("ApplyServerSideEncryptionByDefault is missing")),
    }
    let now = cx.now().wall;
    let change = |row: &mut BucketRow| {
        if default.is_some() {
            row.encryption.set(true, now);
        }
        let before = row.encryption_options.value;
        let options = EncryptionOptions {
            blocks_customer_keys: blocks.or(before.blocks_customer_keys),
            bucket_key: rule.bucket_key_enabled,
        };
        row.encryption_options.set(options, now);
        Ok(())
    };
    setting::edit_bucket(cx, call, change).await?;
    Ok(Response::empty(200))
}

pub(crate) async fn delete_bucket_encryption(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let now = cx.now().wall;
    let change = |row: &mut BucketRow| {
        row.encryption.set(false, now);
        row.encryption_options.set(EncryptionOptions::default(), now);
        Ok(())
    };
    setting::edit_bucket(cx, call, change).await?;
    Ok(Response::empty(204))
}
