//! Public access: canned ACLs, object ownership and the public access block.

use serde::{Deserialize, Serialize};

/// A canned ACL.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Acl {
    #[default]
    #[serde(rename = "p")]
    Private,
    /// Everybody reads the object, or lists the bucket.
    #[serde(rename = "r")]
    PublicRead,
    /// Also, everybody writes and deletes the objects of the bucket.
    #[serde(rename = "w")]
    PublicReadWrite,
    /// Every access key reads the object, or lists the bucket.
    #[serde(rename = "a")]
    AuthenticatedRead,
}

impl Acl {
    #[allow(clippy::trivially_copy_pass_by_ref, reason = "for serde")]
    pub(super) fn is_private(&self) -> bool {
        *self == Self::Private
    }
}

/// The object ownership of a bucket: whether ACLs are enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Ownership {
    /// ACLs are disabled.
    #[serde(rename = "e")]
    BucketOwnerEnforced,
    #[serde(rename = "p")]
    BucketOwnerPreferred,
    #[serde(rename = "w")]
    ObjectWriter,
}

/// The public access block of a bucket.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[allow(clippy::struct_excessive_bools, reason = "AWS defines these four switches")]
pub struct PublicAccessBlock {
    /// Refuses requests that set a public ACL.
    #[serde(rename = "a", default, skip_serializing_if = "std::ops::Not::not")]
    pub block_acls: bool,
    /// Public ACLs count as private.
    #[serde(rename = "i", default, skip_serializing_if = "std::ops::Not::not")]
    pub ignore_acls: bool,
    /// Refuses public policies.
    #[serde(rename = "p", default, skip_serializing_if = "std::ops::Not::not")]
    pub block_policy: bool,
    /// Public policies, public objects and the website are closed.
    #[serde(rename = "r", default, skip_serializing_if = "std::ops::Not::not")]
    pub restrict: bool,
}
