//! GetPublicAccessBlock, PutPublicAccessBlock, DeletePublicAccessBlock.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/access-control-block-public-access.html>

use bytes::Bytes;
use mews_store::table::{
    access::{BucketRow, Lww},
    public::PublicAccessBlock,
};
use serde::{Deserialize, Serialize};

use super::setting::Setting;
use crate::{
    error::{Code, S3Error},
    xml,
};

const ROOT: &str = "PublicAccessBlockConfiguration";

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
#[allow(clippy::struct_excessive_bools, reason = "AWS defines these four switches")]
struct AccessBlockXml {
    block_public_acls: bool,
    ignore_public_acls: bool,
    block_public_policy: bool,
    restrict_public_buckets: bool,
}

/// The public access block of a bucket.
pub(crate) struct BucketPublicAccess;

impl Setting for BucketPublicAccess {
    type Value = Option<PublicAccessBlock>;
    type Row = BucketRow;
    const UNSET_ERROR: Option<(Code, &str)> = Some((
        Code::NoSuchPublicAccessBlockConfiguration,
        "The public access block configuration was not found",
    ));

    fn field_mut(row: &mut BucketRow) -> &mut Lww<Option<PublicAccessBlock>> {
        &mut row.public_access_block
    }

    fn parse(document: &[u8]) -> Result<Option<PublicAccessBlock>, S3Error> {
        let parsed: AccessBlockXml = xml::parse_strict(document, ROOT)?;
        Ok(Some(PublicAccessBlock {
            block_acls: parsed.block_public_acls,
            ignore_acls: parsed.ignore_public_acls,
            block_policy: parsed.block_public_policy,
            restrict: parsed.restrict_public_buckets,
        }))
    }

    fn to_xml(value: &Option<PublicAccessBlock>) -> Result<Bytes, S3Error> {
        let block = value.unwrap_or_default();
        let configuration = AccessBlockXml {
            block_public_acls: block.block_acls,
            ignore_public_acls: block.ignore_acls,
            block_public_policy: block.block_policy,
            restrict_public_buckets: block.restrict,
        };
        xml::to_xml(ROOT, &configuration)
    }
}
