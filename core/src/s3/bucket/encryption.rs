//! GetBucketEncryption, PutBucketEncryption, DeleteBucketEncryption.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketEncryption.html>

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::setting::{self, Setting};
use crate::{
    s3::{
        call::{Response, S3Call},
        error::{Code, S3Error},
        sse, xml,
    },
    table::access::{BucketRow, Lww},
    task::Cx,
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
    apply_server_side_encryption_by_default: Option<SseDefaultXml>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket_key_enabled: Option<bool>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SseDefaultXml {
    #[serde(rename = "SSEAlgorithm")]
    algorithm: String,
    #[serde(rename = "KMSMasterKeyID", skip_serializing_if = "Option::is_none")]
    kms_key: Option<String>,
}

/// Whether new objects of a bucket are encrypted with a key of the cluster.
pub(crate) struct BucketEncryption;

impl Setting for BucketEncryption {
    type Value = bool;
    type Row = BucketRow;
    const NEEDS_DIGEST: bool = false;
    const UNSET_ERROR: Option<(Code, &str)> = Some((
        Code::ServerSideEncryptionConfigurationNotFoundError,
        "The server side encryption configuration was not found",
    ));

    fn field_mut(row: &mut BucketRow) -> &mut Lww<bool> {
        &mut row.encryption
    }

    fn parse(document: &[u8]) -> Result<bool, S3Error> {
        let EncryptionXml { rule } = xml::parse_strict(document, ROOT)?;
        let wanted = rule
            .apply_server_side_encryption_by_default
            .ok_or_else(|| xml::malformed_error("ApplyServerSideEncryptionByDefault is missing"))?;
        match &*wanted.algorithm {
            "AES256" if wanted.kms_key.is_none() => Ok(true),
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

    fn to_xml(_: &bool) -> Result<Bytes, S3Error> {
        let default = SseDefaultXml { algorithm: "AES256".to_owned(), kms_key: None };
        let rule = EncryptionRuleXml {
            apply_server_side_encryption_by_default: Some(default),
            bucket_key_enabled: None,
        };
        xml::to_xml(ROOT, &EncryptionXml { rule })
    }
}

/// Refuses default encryption if the cluster has no key: every upload would fail.
pub(crate) async fn put_bucket_encryption(cx: Cx, call: &S3Call) -> Result<Response, S3Error> {
    if call.view.config.encryption_keys.is_empty() {
        return Err(sse::no_key_error());
    }
    setting::put::<BucketEncryption>(cx, call).await
}
