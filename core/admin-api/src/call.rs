//! The calls of the Admin API.

use mews_base::level::Level;
#[cfg(test)]
use schemars::{Schema, SchemaGenerator};

#[cfg(test)]
use crate::api::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Only reads.
    Get,
    /// May change something.
    Post,
}

impl Method {
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
        }
    }
}

macro_rules! calls {
    ($(
        $(#[doc = $doc:literal])*
        $name:ident($($body:ty)?) -> $answer:ty: $tag:literal, $method:ident $(($($parameter:literal),*))?;
    )*) => {
        /// A call of the Admin API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Call {
            $($(#[doc = $doc])* $name,)*
        }

        impl Call {
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            /// The name in the path.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// The documentation of the variant, for the OpenAPI document.
            pub fn summary(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($($doc),*).trim_ascii(),)*
                }
            }

            pub fn method(self) -> Method {
                match self {
                    $(Self::$name => Method::$method,)*
                }
            }

            /// Its section in the OpenAPI document.
            #[cfg(test)]
            pub(super) fn tag(self) -> &'static str {
                match self {
                    $(Self::$name => $tag,)*
                }
            }

            pub fn takes_body(self) -> bool {
                match self {
                    $(Self::$name => !matches!(stringify!($($body)?), ""),)*
                }
            }

            #[cfg(test)]
            pub(super) fn body_schema(self, generator: &mut SchemaGenerator) -> Option<Schema> {
                match self {
                    $(Self::$name => [$(generator.subschema_for::<$body>())?].into_iter().next(),)*
                }
            }

            /// For a call about nodes, the answer of one node.
            #[cfg(test)]
            pub(super) fn answer_schema(self, generator: &mut SchemaGenerator) -> Schema {
                match self {
                    $(Self::$name => generator.subschema_for::<$answer>(),)*
                }
            }

            /// The names of its query parameters.
            pub fn parameters(self) -> &'static [&'static str] {
                match self {
                    $(Self::$name => &[$($($parameter),*)?],)*
                }
            }
        }
    };
}

// Name(body) -> answer: section, method (query parameters).
calls! {
    /// List the nodes, their roles and status.
    GetClusterStatus() -> GetClusterStatusResponse: "Cluster", Get;
    /// Get the health of the cluster.
    GetClusterHealth() -> GetClusterHealthResponse: "Cluster", Get;
    /// Get the disk usage of the cluster.
    GetClusterStatistics() -> GetClusterStatisticsResponse: "Cluster", Get ("showUsage");
    /// Connect to nodes.
    ConnectClusterNodes(Vec<String>) -> Vec<ConnectNodeResponse>: "Cluster", Post;
    /// Get the current layout and the staged changes.
    GetClusterLayout() -> GetClusterLayoutResponse: "Cluster layout", Get;
    /// Stage changes of roles and parameters.
    UpdateClusterLayout(UpdateLayoutRequest) -> GetClusterLayoutResponse: "Cluster layout", Post;
    /// Preview the staged changes.
    PreviewClusterLayoutChanges() -> PreviewClusterLayoutChangesResponse: "Cluster layout", Post;
    /// Apply the staged changes as a new version.
    ApplyClusterLayout(ApplyLayoutRequest) -> ApplyClusterLayoutResponse: "Cluster layout", Post;
    /// Discard the staged changes.
    RevertClusterLayout() -> GetClusterLayoutResponse: "Cluster layout", Post;
    /// List the layout versions and the progress of each node.
    GetClusterLayoutHistory() -> GetClusterLayoutHistoryResponse: "Cluster layout", Get;
    /// Stop waiting for permanently lost nodes.
    ClusterLayoutSkipDeadNodes(SkipDeadRequest) -> ClusterLayoutSkipDeadNodesResponse: "Cluster layout", Post;
    /// Remove permanently lost nodes, even without a quorum. Not in Garage.
    RecoverClusterLayout(RecoverRequest) -> RecoverClusterLayoutResponse: "Cluster layout", Post;
    /// End a fork: name the side that continues. Not in Garage.
    ContinueClusterLayout(ContinueRequest) -> ContinueClusterLayoutResponse: "Cluster layout", Post;
    /// Stage the removal of a node. Not in Garage.
    DrainNode(NodeRequest) -> GetClusterLayoutResponse: "Cluster layout", Post;
    /// Stage the replacement of a node. Not in Garage.
    ReplaceNode(ReplaceNodeRequest) -> GetClusterLayoutResponse: "Cluster layout", Post;
    /// Forget a node without a role. Not in Garage.
    ForgetNode(NodeRequest) -> Done: "Cluster", Post;
    /// Create a token with which new nodes join at this node. Not in Garage.
    CreateInvitation(Option<InvitationRequest>) -> CreateInvitationResponse: "Cluster", Post;
    /// List the invitations of a node. Not in Garage.
    ListInvitations() -> Vec<InvitationResp>: "Node", Get ("node");
    /// Revoke an invitation of a node. Not in Garage.
    RevokeInvitation(RevokeInvitationRequest) -> Nothing: "Node", Post ("node");
    /// Stage the role of a new node, as `mewsd join` does, and describe the result. A third node brings three copies. Not in Garage.
    AssignJoinedNode(JoinedNodeRequest) -> Vec<String>: "Node", Post ("node");
    /// Lock nodes out for good, and change the secret of the cluster. Not in Garage.
    BanNodes(BanRequest) -> BanNodesResponse: "Cluster", Post;
    /// Encrypt new objects with a new key, on all nodes. Not in Garage.
    RotateEncryptionKey() -> RotateEncryptionKeyResponse: "Cluster", Post;
    /// Check a page of all objects and versions, and list those whose data no reachable node has. Not in Garage.
    ListLostObjects(Option<LostListRequest>) -> ListLostObjectsResponse: "Cluster", Post;
    /// List the TLS certificates that the cluster gets by ACME. Not in Garage.
    ListCertificates() -> Vec<ListCertificatesResponseItem>: "Cluster", Get;
    /// Order a new TLS certificate by ACME, in the background. Not in Garage.
    RenewCertificate(RenewCertificateRequest) -> RenewCertificateResponse: "Cluster", Post;
    /// Replace the ACME account, revoke all its TLS certificates, and order new ones. Not in Garage.
    ReplaceCertificateKeys() -> ReplaceCertificateKeysResponse: "Cluster", Post;
    /// List the targets of alerts, without their secrets. Not in Garage.
    ListAlertTargets() -> Vec<AlertTargetResp>: "Cluster", Get;
    /// Add a target for alerts or heartbeats. Needs the scope `*`. Not in Garage.
    AddAlertTarget(AddAlertTargetRequest) -> AlertTargetResp: "Cluster", Post;
    /// Remove a target of alerts. Needs the scope `*`. Not in Garage.
    RemoveAlertTarget() -> Nothing: "Cluster", Post ("id");
    /// Send a test message from a node to each target of alerts. Not in Garage.
    TestAlertTargets() -> Vec<AlertTestResp>: "Node", Post ("node");
    /// List the admin tokens.
    ListAdminTokens() -> Vec<GetAdminTokenInfoResponse>: "Admin API token", Get;
    /// Get an admin token.
    GetAdminTokenInfo() -> GetAdminTokenInfoResponse: "Admin API token", Get ("id", "search");
    /// Get the admin token of this request.
    GetCurrentAdminTokenInfo() -> GetAdminTokenInfoResponse: "Admin API token", Get;
    /// Create an admin token.
    CreateAdminToken(TokenChange) -> CreateAdminTokenResponse: "Admin API token", Post;
    /// Update an admin token.
    UpdateAdminToken(TokenChange) -> GetAdminTokenInfoResponse: "Admin API token", Post ("id");
    /// Delete an admin token.
    DeleteAdminToken() -> Nothing: "Admin API token", Post ("id");
    /// Get the version and features of a node.
    GetNodeInfo() -> LocalGetNodeInfoResponse: "Node", Get ("node");
    /// Get the storage statistics of a node.
    GetNodeStatistics() -> LocalGetNodeStatisticsResponse: "Node", Get ("node");
    /// Start or cancel a repair.
    LaunchRepairOperation(RepairRequest) -> Nothing: "Node", Post ("node");
    /// Get the requests, errors and latencies of a node in each minute of the last day. Not in Garage.
    GetNodeHistory() -> LocalGetNodeHistoryResponse: "Node", Get ("node");
    /// List the newest changes, deletions and slow requests of all nodes. Not in Garage.
    ListHistory(Option<ListHistoryRequest>) -> ListHistoryResponse: "Cluster", Post;
    /// List the newest changes, deletions and slow requests of a node. Not in Garage.
    ListNodeHistory(Option<ListHistoryRequest>) -> ListHistoryResponse: "Node", Post ("node");
    /// List the background workers.
    ListWorkers(Option<WorkerFilter>) -> Vec<WorkerInfoResp>: "Worker", Post ("node");
    /// Get a background worker.
    GetWorkerInfo(WorkerRequest) -> WorkerInfoResp: "Worker", Post ("node");
    /// Get the settings of background workers.
    GetWorkerVariable(Option<GetVariableRequest>) -> std::collections::BTreeMap<String, String>: "Worker", Post ("node");
    /// Change a setting of background workers.
    SetWorkerVariable(SetVariableRequest) -> LocalSetWorkerVariableResponse: "Worker", Post ("node");
    /// Create a snapshot of the metadata database.
    CreateMetadataSnapshot() -> LocalCreateMetadataSnapshotResponse: "Node", Post ("node");
    /// Confirm the clock of a node, its known loss, or the deletion of the rows that it holds back. Not in Garage.
    ConfirmNodeWarning(Confirmation) -> LocalConfirmNodeWarningResponse: "Node", Post ("node");
    /// Reset the error counts of the disks of a node. Not in Garage.
    ClearDiskErrors(Option<DiskClearRequest>) -> LocalClearDiskErrorsResponse: "Node", Post ("node");
    /// List a page of the objects and uploads that a node holds back. Not in Garage.
    ListHeldObjects(Option<HeldListRequest>) -> LocalListHeldObjectsResponse: "Node", Post ("node");
    /// List a page of the objects that need another encryption key than the first one of a node. Not in Garage.
    ListObjectsWithOldKey(Option<OldKeyListRequest>) -> LocalListObjectsWithOldKeyResponse: "Node", Post ("node");
    /// List a page of the overwritten and deleted objects whose earlier contents a node keeps. Not in Garage.
    ListKeptObjects(Option<KeptListRequest>) -> LocalListKeptObjectsResponse: "Node", Post ("node");
    /// Restore the objects that a node keeps, deleted ones included, in the background. Not in Garage.
    RestoreKeptObjects(Option<KeptRestoreRequest>) -> Nothing: "Node", Post ("node");
    /// Delete the earlier contents that a node keeps, in the background. Not in Garage.
    DiscardKeptObjects() -> Nothing: "Node", Post ("node");
    /// List blocks with fetch errors.
    ListBlockErrors() -> Vec<BlockErrorResp>: "Block", Get ("node");
    /// Get a block and its references.
    GetBlockInfo(BlockRequest) -> LocalGetBlockInfoResponse: "Block", Post ("node");
    /// Retry fetching blocks now.
    RetryBlockResync(RetryRequest) -> LocalRetryBlockResyncResponse: "Block", Post ("node");
    /// List the objects and uploads that `PurgeBlocks` would delete. Not in Garage.
    PreviewPurgeBlocks(PurgeRequest) -> LocalPreviewPurgeBlocksResponse: "Block", Post ("node");
    /// Delete all objects and uploads that refer to these blocks, if no node has them.
    PurgeBlocks(PurgeRequest) -> LocalPurgeBlocksResponse: "Block", Post ("node");
    /// List the access keys.
    ListKeys() -> Vec<ListKeysResponseItem>: "Access key", Get ("offset", "limit");
    /// List the access keys with their permissions.
    ListKeysInfo() -> Vec<GetKeyInfoResponse>: "Access key", Get ("offset", "limit");
    /// Get an access key and its permissions.
    GetKeyInfo() -> GetKeyInfoResponse: "Access key", Get ("id", "search", "showSecretKey");
    /// Create an access key.
    CreateKey(Option<UpdateKeyRequest>) -> GetKeyInfoResponse: "Access key", Post;
    /// Import an existing access key.
    ImportKey(ImportKeyRequest) -> GetKeyInfoResponse: "Access key", Post;
    /// Update the name, expiry and permissions of an access key.
    UpdateKey(UpdateKeyRequest) -> GetKeyInfoResponse: "Access key", Post ("id");
    /// Replace the secret of an access key, and return the new one. Not in Garage.
    RotateKey(Option<RotateKeyRequest>) -> GetKeyInfoResponse: "Access key", Post ("id");
    /// Delete an access key.
    DeleteKey() -> Nothing: "Access key", Post ("id");
    /// List the buckets.
    ListBuckets() -> Vec<ListBucketsResponseItem>: "Bucket", Get ("offset", "limit");
    /// List the buckets with their usage, permissions and settings.
    ListBucketsInfo() -> Vec<GetBucketInfoResponse>: "Bucket", Get ("offset", "limit");
    /// Get a bucket with its usage, permissions and settings.
    GetBucketInfo() -> GetBucketInfoResponse: "Bucket", Get ("id", "globalAlias", "search");
    /// Create a bucket.
    CreateBucket(Option<CreateBucketRequest>) -> GetBucketInfoResponse: "Bucket", Post;
    /// Update the quotas, website, public access and CORS rules of a bucket.
    UpdateBucket(UpdateBucketRequest) -> GetBucketInfoResponse: "Bucket", Post ("id");
    /// Delete an empty bucket.
    DeleteBucket() -> Nothing: "Bucket", Post ("id");
    /// Grant permissions on a bucket to an access key.
    AllowBucketKey(PermissionChange) -> GetBucketInfoResponse: "Permission", Post;
    /// Revoke permissions on a bucket from an access key.
    DenyBucketKey(PermissionChange) -> GetBucketInfoResponse: "Permission", Post;
    /// Add an alias to a bucket.
    AddBucketAlias(AliasRequest) -> GetBucketInfoResponse: "Bucket alias", Post;
    /// Remove an alias from a bucket.
    RemoveBucketAlias(AliasRequest) -> GetBucketInfoResponse: "Bucket alias", Post;
    /// Abort incomplete multipart uploads.
    CleanupIncompleteUploads(CleanupRequest) -> CleanupIncompleteUploadsResponse: "Bucket", Post;
    /// Get the versions and blocks of an object.
    InspectObject() -> InspectObjectResponse: "Bucket", Get ("bucketId", "key");
    /// Create a ticket that allows to read one object for ten minutes, for URLs below `/s3/`. Not in Garage.
    CreateObjectTicket(TicketRequest) -> CreateObjectTicketResponse: "Object", Post;
    /// Create a link with which anybody can download an object for some time. Not in Garage.
    CreateShareLink(ShareLinkRequest) -> CreateShareLinkResponse: "Object", Post;
    /// List a page of the buckets with all their settings, as backups store them. Not in Garage.
    ListBucketRecords() -> ListBucketRecordsResponse: "Backup", Get ("after");
    /// List a page of the versions in a bucket with all their properties, as backups store them. Not in Garage.
    ListObjectRecords() -> ListObjectRecordsResponse: "Backup", Get ("bucketId", "prefix", "after", "limit");
    /// List the sizes of the parts of a version. Not in Garage.
    ListObjectParts() -> ListObjectPartsResponse: "Backup", Get ("bucketId", "key", "versionId");
    /// Report a run of a backup. Not in Garage.
    ReportBackup(ReportBackupRequest) -> BackupResp: "Backup", Post;
    /// List the backups that have reported a run. Not in Garage.
    ListBackups() -> Vec<BackupResp>: "Backup", Get;
    /// Forget the reports of a backup. Its files stay. Not in Garage.
    ForgetBackup() -> Nothing: "Backup", Post ("name");
}

impl Call {
    /// The lowest level of a cluster that may answer it. `ListLostObjects` and `ContinueClusterLayout` send and store
    /// nothing new, and must work while a lost node or a fork keeps the level from rising. Nor do the listings of
    /// records, so a backup works during an upgrade.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a test checks the level of each call")]
    pub fn level(self) -> Level {
        match self {
            Self::ConfirmNodeWarning
            | Self::ListObjectsWithOldKey
            | Self::ListCertificates
            | Self::RenewCertificate => Level(3),
            Self::ListKeptObjects
            | Self::RestoreKeptObjects
            | Self::RotateEncryptionKey
            | Self::DiscardKeptObjects
            | Self::RotateKey
            | Self::ReplaceCertificateKeys
            | Self::ListAlertTargets
            | Self::AddAlertTarget
            | Self::RemoveAlertTarget
            | Self::TestAlertTargets
            | Self::PreviewPurgeBlocks
            | Self::ListHistory
            | Self::ListNodeHistory
            | Self::ClearDiskErrors
            | Self::ListHeldObjects
            | Self::ReportBackup
            | Self::ListBackups
            | Self::ForgetBackup => Level(4),
            _ => Level::OLDEST_PEER,
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|call| call.name() == name)
    }

    /// Whether it goes to the nodes that its parameter `node` selects.
    pub fn is_per_node(self) -> bool {
        self.parameters() == ["node"]
    }
}
