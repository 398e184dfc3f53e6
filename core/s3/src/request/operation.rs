//! The table of S3 operations, by their names on AWS. Routing, access control, body limits and the
//! names in metrics and errors derive from it.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_Operations_Amazon_Simple_Storage_Service.html>

use mews_store::table::access::Permissions;

use crate::xml;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    Service,
    Bucket,
    Object,
}

/// The requests that select an operation.
pub(super) struct Route {
    pub(super) resource: Resource,
    pub(super) method: &'static str,
    /// The query parameter that distinguishes the operation from others with the same method.
    pub(super) parameter: Option<&'static str>,
    pub(super) operation: Operation,
}

/// Every operation with a route.
pub fn operations() -> impl Iterator<Item = Operation> {
    ROUTES.iter().map(|route| route.operation)
}

/// For each supported operation: its method, whether it is about an object, and its parameter.
#[cfg(test)]
pub(crate) fn list_routes() -> impl Iterator<Item = (&'static str, bool, Option<&'static str>)> {
    let routes =
        ROUTES.iter().filter(|route| !matches!(route.operation, Operation::Unsupported { .. }));
    routes.map(|route| (route.method, route.resource == Resource::Object, route.parameter))
}

macro_rules! operations {
    (
        supported { $($name:ident $on:ident $method:ident $parameter:tt $needs:ident $($document_max:ident)?;)* }
        unset { $($unset:ident $unset_on:ident $unset_method:ident $unset_parameter:tt $unset_needs:ident;)* }
        unsupported { $($lacks:ident $lacks_on:ident $lacks_method:ident $lacks_parameter:tt;)* }
    ) => {
        /// An operation, by its name on AWS.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the names are AWS's, and so is their documentation")]
        pub enum Operation {
            $($name,)*
            /// A CORS preflight.
            Options,
            /// A read of a setting that this store does not support. The response is that for a
            /// setting that was never set.
            ReadUnset {
                /// The name on AWS.
                name: &'static str,
                needs: Requirement,
            },
            /// An operation of AWS that this store does not support.
            Unsupported {
                /// The name on AWS.
                name: &'static str,
            },
        }

        /// The first matching route applies.
        pub(super) const ROUTES: &[Route] = &[
            $(operations!(@ $on $method $parameter Operation::$name),)*
            $(operations!(
                @ $unset_on $unset_method $unset_parameter
                Operation::ReadUnset { name: stringify!($unset), needs: Requirement::$unset_needs }
            ),)*
            $(operations!(
                @ $lacks_on $lacks_method $lacks_parameter
                Operation::Unsupported { name: stringify!($lacks) }
            ),)*
        ];

        impl Operation {
            /// The name on AWS.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                    Self::Options => "Options",
                    Self::ReadUnset { name, .. } | Self::Unsupported { name } => name,
                }
            }

            /// The required permission for the request's bucket.
            pub fn needs(self) -> Requirement {
                match self {
                    $(Self::$name => Requirement::$needs,)*
                    Self::Options | Self::Unsupported { .. } => Requirement::Signature,
                    Self::ReadUnset { needs, .. } => needs,
                }
            }

            /// Whether the operation reads a document from the body.
            pub(crate) fn document_is_read(self) -> bool {
                matches!(
                    self,
                    Self::DeleteObjects
                        | Self::PutObjectTagging
                        | Self::PutObjectAcl
                        | Self::PutObjectRetention
                        | Self::PutObjectLegalHold
                )
            }

            /// The maximum size of the document in the body.
            #[allow(clippy::wildcard_enum_match_arm, reason = "most have one limit")]
            pub(crate) fn document_max(self) -> u32 {
                match self {
                    $($(Self::$name => xml::$document_max,)?)*
                    _ => xml::DOCUMENT_MAX,
                }
            }
        }
    };
    (@ $on:ident $method:ident $parameter:tt $operation:expr) => {
        Route {
            resource: Resource::$on,
            method: stringify!($method),
            parameter: operations!(@ $parameter),
            operation: $operation,
        }
    };
    (@ -) => { None };
    (@ $parameter:literal) => { Some($parameter) };
}

// Columns: name, resource, method, parameter, required permission, and the maximum size of the
// document if it is not `DOCUMENT_MAX`.
operations! {
    supported {
        ListBuckets             Service GET    -            Signature;
        CreateBucket            Bucket  PUT    -            CreateBucket;
        HeadBucket              Bucket  HEAD   -            Any;
        DeleteBucket            Bucket  DELETE -            Owner;
        GetBucketLocation       Bucket  GET    "location"   Any;
        GetBucketVersioning     Bucket  GET    "versioning" Any;
        PutBucketVersioning     Bucket  PUT    "versioning" Owner;
        GetBucketWebsite        Bucket  GET    "website"    Owner;
        PutBucketWebsite        Bucket  PUT    "website"    Owner        WEBSITE_XML_MAX;
        DeleteBucketWebsite     Bucket  DELETE "website"    Owner;
        GetBucketCors           Bucket  GET    "cors"       Owner;
        PutBucketCors           Bucket  PUT    "cors"       Owner;
        DeleteBucketCors        Bucket  DELETE "cors"       Owner;
        GetBucketTagging        Bucket  GET    "tagging"    Owner;
        PutBucketTagging        Bucket  PUT    "tagging"    Owner;
        DeleteBucketTagging     Bucket  DELETE "tagging"    Owner;
        GetBucketLifecycleConfiguration Bucket GET "lifecycle" Owner;
        PutBucketLifecycleConfiguration Bucket PUT "lifecycle" Owner LIFECYCLE_XML_MAX;
        DeleteBucketLifecycle   Bucket  DELETE "lifecycle"  Owner;
        GetBucketNotificationConfiguration Bucket GET "notification" Owner;
        PutBucketNotificationConfiguration Bucket PUT "notification" Owner;
        GetObjectLockConfiguration Bucket GET  "object-lock" Any;
        PutObjectLockConfiguration Bucket PUT  "object-lock" Owner;
        GetBucketAcl            Bucket  GET    "acl"        Any;
        PutBucketAcl            Bucket  PUT    "acl"        Owner;
        GetBucketOwnershipControls Bucket GET  "ownershipControls" Owner;
        PutBucketOwnershipControls Bucket PUT  "ownershipControls" Owner;
        DeleteBucketOwnershipControls Bucket DELETE "ownershipControls" Owner;
        GetBucketEncryption     Bucket  GET    "encryption" Any;
        PutBucketEncryption     Bucket  PUT    "encryption" Owner;
        DeleteBucketEncryption  Bucket  DELETE "encryption" Owner;
        GetBucketPolicy         Bucket  GET    "policy"     Owner;
        PutBucketPolicy         Bucket  PUT    "policy"     Owner;
        DeleteBucketPolicy      Bucket  DELETE "policy"     Owner;
        GetBucketPolicyStatus   Bucket  GET    "policyStatus" Owner;
        GetPublicAccessBlock    Bucket  GET    "publicAccessBlock" Owner;
        PutPublicAccessBlock    Bucket  PUT    "publicAccessBlock" Owner;
        DeletePublicAccessBlock Bucket  DELETE "publicAccessBlock" Owner;
        ListObjects             Bucket  GET    -            Read;
        ListObjectsV2           Bucket  GET    -            Read;
        ListObjectVersions      Bucket  GET    "versions"   Read;
        ListMultipartUploads    Bucket  GET    "uploads"    ReadOrWrite;
        DeleteObjects           Bucket  POST   "delete"     Write        DELETE_XML_MAX;
        PostObject              Bucket  POST   -            Write;
        PutObject               Object  PUT    -            Write;
        CopyObject              Object  PUT    -            Write;
        GetObject               Object  GET    -            Read;
        HeadObject              Object  HEAD   -            Read;
        GetObjectAttributes     Object  GET    "attributes" Read;
        DeleteObject            Object  DELETE -            Write;
        GetObjectTagging        Object  GET    "tagging"    Read;
        PutObjectTagging        Object  PUT    "tagging"    Write;
        DeleteObjectTagging     Object  DELETE "tagging"    Write;
        GetObjectAcl            Object  GET    "acl"        Read;
        PutObjectAcl            Object  PUT    "acl"        Write;
        GetObjectRetention      Object  GET    "retention"  Read;
        PutObjectRetention      Object  PUT    "retention"  Write;
        GetObjectLegalHold      Object  GET    "legal-hold" Read;
        PutObjectLegalHold      Object  PUT    "legal-hold" Write;
        CreateMultipartUpload   Object  POST   "uploads"    Write;
        UploadPart              Object  PUT    "uploadId"   Write;
        UploadPartCopy          Object  PUT    "uploadId"   Write;
        CompleteMultipartUpload Object  POST   "uploadId"   Write        COMPLETE_XML_MAX;
        AbortMultipartUpload    Object  DELETE "uploadId"   Write;
        ListParts               Object  GET    "uploadId"   ReadOrWrite;
    }
    // Answered by `unset`.
    unset {
        GetBucketAccelerateConfiguration         Bucket GET "accelerate"          Any;
        GetBucketAnalyticsConfiguration          Bucket GET "analytics"           Owner;
        GetBucketIntelligentTieringConfiguration Bucket GET "intelligent-tiering" Owner;
        GetBucketInventoryConfiguration          Bucket GET "inventory"           Owner;
        GetBucketLogging                         Bucket GET "logging"             Owner;
        GetBucketMetricsConfiguration            Bucket GET "metrics"             Owner;
        GetBucketReplication                     Bucket GET "replication"         Owner;
        GetBucketRequestPayment                  Bucket GET "requestPayment"      Any;
    }
    unsupported {
        ListDirectoryBuckets                            Service GET   "max-directory-buckets";
        GetBucketAbac                                   Bucket GET    "abac";
        PutBucketAbac                                   Bucket PUT    "abac";
        PutBucketAccelerateConfiguration                Bucket PUT    "accelerate";
        PutBucketAnalyticsConfiguration                 Bucket PUT    "analytics";
        DeleteBucketAnalyticsConfiguration              Bucket DELETE "analytics";
        GetBucketDefaultStorageClass                    Bucket GET    "default-storage-class";
        PutBucketDefaultStorageClass                    Bucket PUT    "default-storage-class";
        PutBucketIntelligentTieringConfiguration        Bucket PUT    "intelligent-tiering";
        DeleteBucketIntelligentTieringConfiguration     Bucket DELETE "intelligent-tiering";
        PutBucketInventoryConfiguration                 Bucket PUT    "inventory";
        DeleteBucketInventoryConfiguration              Bucket DELETE "inventory";
        PutBucketLogging                                Bucket PUT    "logging";
        GetBucketMetadataConfiguration                  Bucket GET    "metadataConfiguration";
        CreateBucketMetadataConfiguration               Bucket POST   "metadataConfiguration";
        DeleteBucketMetadataConfiguration               Bucket DELETE "metadataConfiguration";
        UpdateBucketMetadataAnnotationTableConfiguration Bucket PUT   "metadataAnnotationTable";
        UpdateBucketMetadataInventoryTableConfiguration Bucket PUT    "metadataInventoryTable";
        UpdateBucketMetadataJournalTableConfiguration   Bucket PUT    "metadataJournalTable";
        GetBucketMetadataTableConfiguration             Bucket GET    "metadataTable";
        CreateBucketMetadataTableConfiguration          Bucket POST   "metadataTable";
        DeleteBucketMetadataTableConfiguration          Bucket DELETE "metadataTable";
        PutBucketMetricsConfiguration                   Bucket PUT    "metrics";
        DeleteBucketMetricsConfiguration                Bucket DELETE "metrics";
        PutBucketReplication                            Bucket PUT    "replication";
        DeleteBucketReplication                         Bucket DELETE "replication";
        PutBucketRequestPayment                         Bucket PUT    "requestPayment";
        CreateSession                                   Bucket GET    "session";
        GetObjectAnnotation                             Object GET    "annotation";
        PutObjectAnnotation                             Object PUT    "annotation";
        DeleteObjectAnnotation                          Object DELETE "annotation";
        ListObjectAnnotations                           Object GET    "annotation";
        GetPart                                         Object GET    "uploadId";
        UpdateObjectEncryption                          Object PUT    "encryption";
        RenameObject                                    Object PUT    "renameObject";
        RestoreObject                                   Object POST   "restore";
        SelectObjectContent                             Object POST   "select";
        GetObjectTorrent                                Object GET    "torrent";
    }
}

impl Operation {
    /// Whether the operation lists the keys with a prefix.
    pub(crate) fn is_listing(self) -> bool {
        matches!(
            self,
            Self::ListObjects
                | Self::ListObjectsV2
                | Self::ListObjectVersions
                | Self::ListMultipartUploads
        )
    }

    /// Whether the request sets the metadata of a new object.
    pub(crate) fn creates_object(self) -> bool {
        matches!(
            self,
            Self::PutObject | Self::PostObject | Self::CopyObject | Self::CreateMultipartUpload
        )
    }

    /// Whether the operation has a source.
    pub(crate) fn is_copy(self) -> bool {
        matches!(self, Self::CopyObject | Self::UploadPartCopy)
    }
}

/// The permission that an operation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// None: a valid signature is enough.
    Signature,
    CreateBucket,
    /// At least one permission for the bucket.
    Any,
    Read,
    ReadOrWrite,
    Write,
    Owner,
}

impl Requirement {
    /// Whether these permissions for an existing bucket are enough.
    pub fn is_met_by(self, permissions: Permissions) -> bool {
        let Permissions { read, write, owner } = permissions;
        match self {
            Self::Signature => true,
            // A key with any permission for the bucket may learn that it exists already.
            Self::CreateBucket | Self::Any => read || write || owner,
            Self::Read => read,
            Self::ReadOrWrite => read || write,
            Self::Write => write,
            Self::Owner => owner,
        }
    }
}
