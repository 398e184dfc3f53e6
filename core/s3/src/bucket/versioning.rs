//! GetBucketVersioning and PutBucketVersioning.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketVersioning.html>

use bytes::Bytes;
use mews_domain::bucket::lock_allows_versioning;
use mews_store::table::access::{BucketRow, Lww, Versioning};
use serde::{Deserialize, Serialize};

use super::setting::Setting;
use crate::{
    error::{Code, S3Error},
    xml,
};

const ROOT: &str = "VersioningConfiguration";

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct VersioningXml {
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
    /// Some of MinIO's SDKs use the other spelling.
    #[serde(alias = "MFADelete", skip_serializing_if = "Option::is_none")]
    mfa_delete: Option<String>,
}

pub(crate) struct BucketVersioning;

impl Setting for BucketVersioning {
    type Value = Versioning;
    type Row = BucketRow;
    const GUARDS_WRITES: bool = true;
    const UNSET_ERROR: Option<(Code, &str)> = None;

    fn field_mut(row: &mut BucketRow) -> &mut Lww<Versioning> {
        &mut row.versioning
    }

    fn parse(document: &[u8]) -> Result<Versioning, S3Error> {
        let parsed: VersioningXml = xml::parse_strict(document, ROOT)?;
        match parsed.mfa_delete.as_deref() {
            None | Some("Disabled") => {}
            Some(_) => return Err(S3Error::not_implemented("MfaDelete")),
        }
        parsed.status.as_deref().and_then(Versioning::from_name).ok_or_else(|| {
            S3Error::new(
                Code::IllegalVersioningConfigurationException,
                "The versioning configuration specified in the request is invalid: Status must be \
                 Enabled or Suspended.",
            )
        })
    }

    fn check(row: &BucketRow, value: &Versioning) -> Result<(), S3Error> {
        if lock_allows_versioning(row, *value) {
            return Ok(());
        }
        let message = "An Object Lock configuration is present on this bucket, so the versioning \
             state cannot be changed.";
        Err(S3Error::new(Code::InvalidBucketState, message))
    }

    /// A document without a status means that versioning was never enabled.
    fn to_xml(value: &Versioning) -> Result<Bytes, S3Error> {
        let status = value.name().map(str::to_owned);
        xml::to_xml(ROOT, &VersioningXml { status, mfa_delete: None })
    }
}
