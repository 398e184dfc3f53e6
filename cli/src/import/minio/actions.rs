//! Maps the actions in MinIO's policies to those of Mews, which follows AWS.
//!
//! For some operations, MinIO checks another action than AWS does. For example, `s3:GetObject` also
//! allows reading old versions there. In Mews, that needs `s3:GetObjectVersion`.

/// Each action of MinIO on buckets, and the actions of Mews whose operations it allows.
const BUCKET_ACTIONS: &[(&str, &[&str])] = &[
    ("CreateBucket", &["CreateBucket"]),
    ("DeleteBucket", &["DeleteBucket"]),
    ("DeleteBucketPolicy", &["DeleteBucketPolicy"]),
    ("GetBucketCors", &["GetBucketCORS"]),
    ("GetBucketLocation", &["GetBucketLocation"]),
    ("GetBucketNotification", &["GetBucketNotification"]),
    ("GetBucketObjectLockConfiguration", &["GetBucketObjectLockConfiguration"]),
    (
        "GetBucketPolicy",
        &[
            "GetAccelerateConfiguration",
            "GetBucketAcl",
            "GetBucketLogging",
            "GetBucketOwnershipControls",
            "GetBucketPolicy",
            "GetBucketPublicAccessBlock",
            "GetBucketRequestPayment",
            "GetBucketWebsite",
            "GetObjectAcl",
            "GetObjectVersionAcl",
        ],
    ),
    ("GetBucketPolicyStatus", &["GetBucketPolicyStatus"]),
    ("GetBucketTagging", &["GetBucketTagging"]),
    ("GetBucketVersioning", &["GetBucketVersioning"]),
    ("GetEncryptionConfiguration", &["GetEncryptionConfiguration"]),
    ("GetLifecycleConfiguration", &["GetLifecycleConfiguration"]),
    ("GetReplicationConfiguration", &["GetReplicationConfiguration"]),
    ("ListBucket", &["ListBucket", "ListBucketVersions"]),
    ("ListBucketMultipartUploads", &["ListBucketMultipartUploads"]),
    ("ListBucketVersions", &["ListBucketVersions"]),
    ("PutBucketCors", &["PutBucketCORS"]),
    ("PutBucketNotification", &["PutBucketNotification"]),
    ("PutBucketObjectLockConfiguration", &["PutBucketObjectLockConfiguration"]),
    (
        "PutBucketPolicy",
        &[
            "DeleteBucketWebsite",
            "PutBucketAcl",
            "PutBucketOwnershipControls",
            "PutBucketPolicy",
            "PutBucketPublicAccessBlock",
            "PutBucketWebsite",
        ],
    ),
    ("PutBucketTagging", &["PutBucketTagging"]),
    ("PutBucketVersioning", &["PutBucketVersioning"]),
    ("PutEncryptionConfiguration", &["PutEncryptionConfiguration"]),
    ("PutLifecycleConfiguration", &["PutLifecycleConfiguration"]),
];

/// Each action of MinIO on objects, and the actions of Mews whose operations it allows.
const OBJECT_ACTIONS: &[(&str, &[&str])] = &[
    ("AbortMultipartUpload", &["AbortMultipartUpload"]),
    ("BypassGovernanceRetention", &["BypassGovernanceRetention"]),
    ("DeleteObject", &["DeleteObject", "DeleteObjectVersion"]),
    ("DeleteObjectTagging", &["DeleteObjectTagging", "DeleteObjectVersionTagging"]),
    ("GetObject", &["GetObject", "GetObjectVersion"]),
    ("GetObjectAttributes", &["GetObjectAttributes"]),
    ("GetObjectLegalHold", &["GetObjectLegalHold"]),
    ("GetObjectRetention", &["GetObjectRetention"]),
    ("GetObjectTagging", &["GetObjectTagging", "GetObjectVersionTagging"]),
    ("GetObjectVersionAttributes", &["GetObjectVersionAttributes"]),
    ("ListMultipartUploadParts", &["ListMultipartUploadParts"]),
    // Many clients send an ACL with each upload, which needs `PutObjectAcl` in Mews. That publishes
    // nothing, because an imported bucket ignores public ACLs, as MinIO does.
    ("PutObject", &["PutObject", "PutObjectAcl"]),
    ("PutObjectLegalHold", &["PutObjectLegalHold"]),
    ("PutObjectRetention", &["PutObjectRetention"]),
    ("PutObjectTagging", &["PutObjectTagging", "PutObjectVersionTagging"]),
];

/// What an action is applied to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    Bucket,
    Object,
}

/// An action of MinIO. All names lack the prefix `s3:`.
pub struct SourceAction {
    pub name: &'static str,
    pub subject: Subject,
    /// The actions of Mews that allow the same operations.
    pub counterparts: &'static [&'static str],
}

/// All actions of MinIO that have a counterpart in Mews.
pub fn list_source_actions() -> impl Iterator<Item = SourceAction> {
    let tables = [(BUCKET_ACTIONS, Subject::Bucket), (OBJECT_ACTIONS, Subject::Object)];
    tables.into_iter().flat_map(|(table, subject)| {
        table.iter().map(move |&(name, counterparts)| SourceAction { name, subject, counterparts })
    })
}

/// Whether Mews applies this action to an object, and not to a bucket. For reading the ACL of an
/// object, MinIO checks an action on the bucket instead.
pub fn is_object_action(action: &str) -> bool {
    matches!(action, "GetObjectAcl" | "GetObjectVersionAcl")
        || OBJECT_ACTIONS.iter().any(|(_, counterparts)| counterparts.contains(&action))
}
