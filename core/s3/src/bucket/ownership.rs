//! GetBucketOwnershipControls, PutBucketOwnershipControls, DeleteBucketOwnershipControls.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/about-object-ownership.html>

use bytes::Bytes;
use mews_store::table::{
    access::{BucketRow, Lww},
    public::{Acl, Ownership},
};
use serde::{Deserialize, Serialize};

use super::setting::Setting;
use crate::{
    error::{Code, S3Error},
    request::acl::{OWNERSHIPS, parse_ownership},
    xml,
};

const ROOT: &str = "OwnershipControls";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct OwnershipXml {
    rule: OwnershipRuleXml,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct OwnershipRuleXml {
    object_ownership: String,
}

/// Checks whether a bucket with this ACL may have this ownership.
pub(crate) fn check_acl(ownership: Option<Ownership>, acl: Acl) -> Result<(), S3Error> {
    if ownership != Some(Ownership::BucketOwnerEnforced) || acl == Acl::Private {
        return Ok(());
    }
    Err(S3Error::new(
        Code::InvalidBucketAclWithObjectOwnership,
        "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting",
    ))
}

/// The object ownership of a bucket.
pub(crate) struct BucketOwnership;

impl Setting for BucketOwnership {
    type Value = Option<Ownership>;
    type Row = BucketRow;
    const UNSET_ERROR: Option<(Code, &str)> = Some((
        Code::OwnershipControlsNotFoundError,
        "The bucket ownership controls were not found",
    ));

    fn field_mut(row: &mut BucketRow) -> &mut Lww<Option<Ownership>> {
        &mut row.ownership
    }

    fn parse(document: &[u8]) -> Result<Option<Ownership>, S3Error> {
        let OwnershipXml { rule } = xml::parse_strict(document, ROOT)?;
        let unknown =
            || xml::malformed_error(&format!("no ObjectOwnership {}", rule.object_ownership));
        parse_ownership(&rule.object_ownership).map(Some).ok_or_else(unknown)
    }

    fn check(row: &BucketRow, value: &Option<Ownership>) -> Result<(), S3Error> {
        check_acl(*value, row.acl.value)
    }

    fn to_xml(value: &Option<Ownership>) -> Result<Bytes, S3Error> {
        let name = OWNERSHIPS.iter().find(|(_, each)| Some(*each) == *value).map(|(name, _)| *name);
        let object_ownership = name.unwrap_or_default().to_owned();
        xml::to_xml(ROOT, &OwnershipXml { rule: OwnershipRuleXml { object_ownership } })
    }
}
