//! The table of all calls. The server, its history, its OpenAPI document and `mews` derive from it.
//!
//! A row is `Name(body) -> answer: section, method (query parameters), effect(check), level, [scopes];`
//!
//! * `=>` instead of `->` marks a call about nodes, and is followed by the answer of one node.
//! * The check is the command of `mews` that shows whether a change has taken effect. It is empty if nothing is stored.
//! * The level is the lowest one of a cluster that may answer the call.
//! * The scopes permit the call besides its own name.

use std::collections::BTreeMap;

use mews_base::level::Level;
#[cfg(test)]
use schemars::{Schema, SchemaGenerator};

use super::{BACKUP_SCOPE, Effect, Method, NoBody, READ_OBJECTS, Target, TypedCall};
use crate::api::*;

/// For the calls of the oldest release, and for later ones that send and store nothing new. `ListLostObjects` and
/// `ContinueClusterLayout` must work while a lost node or a fork keeps the level from rising, and the listings of
/// records let a backup work during an upgrade.
const ANY: Level = Level::OLDEST_PEER;

calls! {
    /// List the nodes, their roles and status.
    GetClusterStatus() -> GetClusterStatusResponse: "Cluster", Get, Reads, ANY;
    /// Get the health of the cluster.
    GetClusterHealth() -> GetClusterHealthResponse: "Cluster", Get, Reads, ANY;
    /// Get the disk usage of the cluster.
    GetClusterStatistics() -> GetClusterStatisticsResponse:
        "Cluster", Get ("showUsage"), Reads, ANY;
    /// Connect to nodes.
    ConnectClusterNodes(Vec<String>) -> Vec<ConnectNodeResponse>:
        "Cluster", Post, ChangesWithoutSecret("node list"), ANY;
    /// Get the current layout and the staged changes.
    GetClusterLayout() -> GetClusterLayoutResponse: "Cluster layout", Get, Reads, ANY;
    /// Stage changes of roles and parameters.
    UpdateClusterLayout(UpdateLayoutRequest) -> GetClusterLayoutResponse:
        "Cluster layout", Post, Changes("layout show"), ANY;
    /// Preview the staged changes.
    PreviewClusterLayoutChanges() -> PreviewClusterLayoutChangesResponse:
        "Cluster layout", Post, Reads, ANY;
    /// Apply the staged changes as a new version.
    ApplyClusterLayout(ApplyLayoutRequest) -> ApplyClusterLayoutResponse:
        "Cluster layout", Post, Changes("layout show"), ANY;
    /// Discard the staged changes.
    RevertClusterLayout() -> GetClusterLayoutResponse:
        "Cluster layout", Post, Changes("layout show"), ANY;
    /// List the layout versions and the progress of each node.
    GetClusterLayoutHistory() -> GetClusterLayoutHistoryResponse: "Cluster layout", Get, Reads, ANY;
    /// Stop waiting for permanently lost nodes.
    ClusterLayoutSkipDeadNodes(SkipDeadRequest) -> ClusterLayoutSkipDeadNodesResponse:
        "Cluster layout", Post, Changes("layout history"), ANY;
    /// Remove permanently lost nodes, even without a quorum. Not in Garage.
    RecoverClusterLayout(RecoverRequest) -> RecoverClusterLayoutResponse:
        "Cluster layout", Post, ChangesWithVersion("layout show"), ANY;
    /// End a fork: name the side that continues. Not in Garage.
    ContinueClusterLayout(ContinueRequest) -> ContinueClusterLayoutResponse:
        "Cluster layout", Post, ChangesWithVersion("status"), ANY;
    /// Stage the removal of a node. Not in Garage.
    DrainNode(NodeRequest) -> GetClusterLayoutResponse:
        "Cluster layout", Post, Changes("layout show"), ANY;
    /// Stage the replacement of a node. Not in Garage.
    ReplaceNode(ReplaceNodeRequest) -> GetClusterLayoutResponse:
        "Cluster layout", Post, ChangesWithoutSecret("layout show"), ANY;
    /// Remove or replace a node, running or destroyed, in one step. Not in Garage.
    RemoveNode(RemoveNodeRequest) -> StepResp: "Cluster", Post, ChangesAfterPlan("status"), ANY;
    /// Set the wanted number of copies, and make them if there are enough nodes. Not in Garage.
    SetCopies(SetCopiesRequest) -> StepResp: "Cluster", Post, ChangesAfterPlan("settings"), ANY;
    /// Answer the question of a problem. The token must also permit the calls of the choice. Not in Garage.
    ApplyRemedy(ApplyRemedyRequest) -> StepResp: "Cluster", Post, ChangesAfterPlan("status"), ANY;
    /// Set the time that a node may be away without an alert. Not in Garage.
    SetNodeAbsence(SetNodeAbsenceRequest) -> SetNodeAbsenceResponse:
        "Cluster", Post, Changes("status"), Level(6);
    /// Forget a node without a role. Not in Garage.
    ForgetNode(NodeRequest) -> Done: "Cluster", Post, Changes("node list"), ANY;
    /// Create a token with which new nodes join at this node. Not in Garage.
    CreateInvitation(Option<InvitationRequest>) -> CreateInvitationResponse:
        "Cluster", Post, Creates("node invitations"), ANY;
    /// List the invitations of a node. Not in Garage.
    ListInvitations() => Vec<InvitationResp>: "Node", Get ("node"), Reads, ANY;
    /// Revoke an invitation of a node. Not in Garage.
    RevokeInvitation(RevokeInvitationRequest) => Nothing:
        "Node", Post ("node"), Changes("node invitations"), ANY;
    /// Stage the role of a new node, as `mewsd join` does, and describe the result. A third node brings three copies. Not in Garage.
    AssignJoinedNode(JoinedNodeRequest) => Vec<String>:
        "Node", Post ("node"), Changes("node list"), ANY;
    /// Lock nodes out for good, and change the secret of the cluster. Not in Garage.
    BanNodes(BanRequest) -> BanNodesResponse: "Cluster", Post, Changes("status"), ANY;
    /// Encrypt new objects with a new key, on all nodes. Not in Garage.
    RotateEncryptionKey() -> RotateEncryptionKeyResponse:
        "Cluster", Post, Changes("encryption status"), Level(4);
    /// Check a page of all objects and versions, and list those whose data no reachable node has. Not in Garage.
    ListLostObjects(Option<LostListRequest>) -> ListLostObjectsResponse:
        "Cluster", Post, Reads, ANY;
    /// List the TLS certificates that the cluster gets by ACME. Not in Garage.
    ListCertificates() -> Vec<ListCertificatesResponseItem>:
        "Cluster", Get, Reads, Level(3),
        [Call::RenewCertificate.name(), Call::ReplaceCertificateKeys.name()];
    /// Order a new TLS certificate by ACME, in the background. Not in Garage.
    RenewCertificate(RenewCertificateRequest) -> RenewCertificateResponse:
        "Cluster", Post, Changes("tls list"), Level(3);
    /// Replace the ACME account, revoke all its TLS certificates, and order new ones. Not in Garage.
    ReplaceCertificateKeys() -> ReplaceCertificateKeysResponse:
        "Cluster", Post, Changes("tls list"), Level(4);
    /// List the targets of alerts, without their secrets. Not in Garage.
    ListAlertTargets() -> Vec<AlertTargetResp>: "Cluster", Get, Reads, Level(4);
    /// Add a target for alerts or heartbeats. Needs the scope `*`. Not in Garage.
    AddAlertTarget(AddAlertTargetRequest) -> AlertTargetResp:
        "Cluster", Post, Changes("alert list"), Level(4);
    /// Remove a target of alerts. Needs the scope `*`. Not in Garage.
    RemoveAlertTarget() -> Nothing: "Cluster", Post ("id"), Changes("alert list"), Level(4);
    /// Send a test message from a node to each target of alerts. Not in Garage.
    TestAlertTargets() => Vec<AlertTestResp>: "Node", Post ("node"), Reads, Level(4);
    /// List the admin tokens.
    ListAdminTokens() -> Vec<GetAdminTokenInfoResponse>: "Admin API token", Get, Reads, ANY;
    /// Get an admin token.
    GetAdminTokenInfo() -> GetAdminTokenInfoResponse:
        "Admin API token", Get ("id", "search"), Reads, ANY;
    /// Get the admin token of this request.
    GetCurrentAdminTokenInfo() -> GetAdminTokenInfoResponse: "Admin API token", Get, Reads, ANY;
    /// Create an admin token.
    CreateAdminToken(TokenChange) -> CreateAdminTokenResponse:
        "Admin API token", Post, Creates("token list"), ANY;
    /// Update an admin token.
    UpdateAdminToken(TokenChange) -> GetAdminTokenInfoResponse:
        "Admin API token", Post ("id"), Changes("token info TOKEN"), ANY;
    /// Delete an admin token.
    DeleteAdminToken() -> Nothing: "Admin API token", Post ("id"), Changes("token list"), ANY;
    /// Get the version and features of a node.
    GetNodeInfo() => LocalGetNodeInfoResponse: "Node", Get ("node"), Reads, ANY;
    /// Get the storage statistics of a node.
    GetNodeStatistics() => LocalGetNodeStatisticsResponse: "Node", Get ("node"), Reads, ANY;
    /// Start or cancel a repair.
    LaunchRepairOperation(RepairRequest) => Nothing:
        "Node", Post ("node"), Changes("worker list"), ANY;
    /// Get the requests, errors and latencies of a node in each minute of the last day. Not in Garage.
    GetNodeHistory() => LocalGetNodeHistoryResponse: "Node", Get ("node"), Reads, ANY;
    /// List the newest changes, deletions and slow requests of all nodes. Not in Garage.
    ListHistory(Option<ListHistoryRequest>) -> ListHistoryResponse:
        "Cluster", Post, Reads, Level(4);
    /// List the newest changes, deletions and slow requests of a node. Not in Garage.
    ListNodeHistory(Option<ListHistoryRequest>) => ListHistoryResponse:
        "Node", Post ("node"), Reads, Level(4);
    /// List the recent requests of all nodes, with the reasons of refusals. Needs the scope `*`. Not in Garage.
    ListRequests(Option<ListRequestsRequest>) -> ListRequestsResponse: "Cluster", Post, Reads, ANY;
    /// List the recent requests of a node. Needs the scope `*`. Not in Garage.
    ListNodeRequests(Option<ListRequestsRequest>) => ListRequestsResponse:
        "Node", Post ("node"), Reads, ANY;
    /// List the requests, bytes and last use of each access key. Needs the scope `*`. Not in Garage.
    ListKeyTraffic() -> ListKeyTrafficResponse: "Access key", Get, Reads, ANY;
    /// List the requests, bytes and last use of each access key at a node. Needs the scope `*`. Not in Garage.
    ListNodeKeyTraffic() => LocalListKeyTrafficResponse: "Node", Get ("node"), Reads, ANY;
    /// List the background workers.
    ListWorkers(Option<WorkerFilter>) => Vec<WorkerInfoResp>: "Worker", Post ("node"), Reads, ANY;
    /// Get a background worker.
    GetWorkerInfo(WorkerRequest) => WorkerInfoResp: "Worker", Post ("node"), Reads, ANY;
    /// Get the settings of background workers.
    GetWorkerVariable(Option<GetVariableRequest>) => BTreeMap<String, String>:
        "Worker", Post ("node"), Reads, ANY;
    /// Change a setting of background workers.
    SetWorkerVariable(SetVariableRequest) => LocalSetWorkerVariableResponse:
        "Worker", Post ("node"), ChangesWithoutSecret("worker get"), ANY;
    /// Create a snapshot of the metadata database.
    CreateMetadataSnapshot() => LocalCreateMetadataSnapshotResponse:
        "Node", Post ("node"), Creates("history"), ANY;
    /// List the snapshots of a node that keep deleted data. Not in Garage.
    ListSnapshots() => LocalListSnapshotsResponse: "Node", Get ("node"), Reads, Level(6);
    /// Make a daily snapshot now, in the background. Not in Garage.
    RequestSnapshot() => LocalRequestSnapshotResponse:
        "Node", Post ("node"), Changes("history"), Level(6);
    /// Confirm the clock of a node, its known loss, or the deletion of the rows that it holds back. Not in Garage.
    ConfirmNodeWarning(Confirmation) => LocalConfirmNodeWarningResponse:
        "Node", Post ("node"), Changes("status"), Level(3);
    /// Reset the error counts of the disks of a node. Not in Garage.
    ClearDiskErrors(Option<DiskClearRequest>) => LocalClearDiskErrorsResponse:
        "Node", Post ("node"), Changes("disk list"), Level(4);
    /// Use an empty data directory of a node as a new disk, as `mewsd init-disk` does. Not in Garage.
    InitializeDisk(InitializeDiskRequest) => Nothing:
        "Node", Post ("node"), Changes("disk list"), Level(5);
    /// List a page of the objects and uploads that a node holds back. Not in Garage.
    ListHeldObjects(Option<HeldListRequest>) => LocalListHeldObjectsResponse:
        "Node", Post ("node"), Reads, Level(4);
    /// List a page of the objects that need another encryption key than the first one of a node. Not in Garage.
    ListObjectsWithOldKey(Option<OldKeyListRequest>) => LocalListObjectsWithOldKeyResponse:
        "Node", Post ("node"), Reads, Level(3);
    /// List a page of the overwritten and deleted objects whose earlier contents a node keeps. Not in Garage.
    ListKeptObjects(Option<KeptListRequest>) => LocalListKeptObjectsResponse:
        "Node", Post ("node"), Reads, Level(4);
    /// Restore the objects that a node keeps, deleted ones included, in the background. Not in Garage.
    RestoreKeptObjects(Option<KeptRestoreRequest>) => Nothing:
        "Node", Post ("node"), Changes("kept list"), Level(4);
    /// Delete the earlier contents that a node keeps, in the background. Not in Garage.
    DiscardKeptObjects() => Nothing: "Node", Post ("node"), Changes("kept list"), Level(4);
    /// List blocks with fetch errors.
    ListBlockErrors() => Vec<BlockErrorResp>: "Block", Get ("node"), Reads, ANY;
    /// Get a block and its references.
    GetBlockInfo(BlockRequest) => LocalGetBlockInfoResponse: "Block", Post ("node"), Reads, ANY;
    /// Retry fetching blocks now.
    RetryBlockResync(RetryRequest) => LocalRetryBlockResyncResponse:
        "Block", Post ("node"), Changes("block list-errors"), ANY;
    /// List the objects and uploads that `PurgeBlocks` would delete. Not in Garage.
    PreviewPurgeBlocks(PurgeRequest) => LocalPreviewPurgeBlocksResponse:
        "Block", Post ("node"), Reads, Level(4);
    /// Delete all objects and uploads that refer to these blocks, if no node has them.
    PurgeBlocks(PurgeRequest) => LocalPurgeBlocksResponse:
        "Block", Post ("node"), ChangesWithoutSecret("block list-errors"), ANY;
    /// List the access keys.
    ListKeys() -> Vec<ListKeysResponseItem>: "Access key", Get ("offset", "limit"), Reads, ANY;
    /// List the access keys with their permissions.
    ListKeysInfo() -> Vec<GetKeyInfoResponse>: "Access key", Get ("offset", "limit"), Reads, ANY;
    /// Get an access key and its permissions.
    GetKeyInfo() -> GetKeyInfoResponse:
        "Access key", Get ("id", "search", "showSecretKey"), Reads, ANY;
    /// Create an access key.
    CreateKey(Option<UpdateKeyRequest>) -> GetKeyInfoResponse:
        "Access key", Post, Creates("key list"), ANY;
    /// Import an existing access key.
    ImportKey(ImportKeyRequest) -> GetKeyInfoResponse: "Access key", Post, Changes("key list"), ANY;
    /// Update the name, expiry and permissions of an access key.
    UpdateKey(UpdateKeyRequest) -> GetKeyInfoResponse:
        "Access key", Post ("id"), Changes("key info KEY"), ANY;
    /// Replace the secret of an access key, and return the new one. Not in Garage.
    RotateKey(Option<RotateKeyRequest>) -> GetKeyInfoResponse:
        "Access key", Post ("id"), Changes("key info KEY --show-secret"), Level(4);
    /// Delete an access key.
    DeleteKey() -> Nothing: "Access key", Post ("id"), Changes("key list"), ANY;
    /// List the buckets.
    ListBuckets() -> Vec<ListBucketsResponseItem>: "Bucket", Get ("offset", "limit"), Reads, ANY;
    /// List the buckets with their usage, permissions and settings.
    ListBucketsInfo() -> Vec<GetBucketInfoResponse>: "Bucket", Get ("offset", "limit"), Reads, ANY;
    /// Get a bucket with its usage, permissions and settings.
    GetBucketInfo() -> GetBucketInfoResponse:
        "Bucket", Get ("id", "globalAlias", "search"), Reads, ANY;
    /// Create a bucket.
    CreateBucket(Option<CreateBucketRequest>) -> GetBucketInfoResponse:
        "Bucket", Post, CreatesBucket("bucket list"), ANY;
    /// Update the quotas, website, public access and CORS rules of a bucket.
    UpdateBucket(UpdateBucketRequest) -> GetBucketInfoResponse:
        "Bucket", Post ("id"), ChangesBucket("bucket info BUCKET"), ANY;
    /// Delete an empty bucket.
    DeleteBucket() -> Nothing: "Bucket", Post ("id"), ChangesBucket("bucket list"), ANY;
    /// Grant permissions on a bucket to an access key.
    AllowBucketKey(PermissionChange) -> GetBucketInfoResponse:
        "Permission", Post, Changes("bucket info BUCKET"), ANY;
    /// Revoke permissions on a bucket from an access key.
    DenyBucketKey(PermissionChange) -> GetBucketInfoResponse:
        "Permission", Post, Changes("bucket info BUCKET"), ANY;
    /// Add an alias to a bucket.
    AddBucketAlias(AliasRequest) -> GetBucketInfoResponse:
        "Bucket alias", Post, Changes("bucket info BUCKET"), ANY;
    /// Remove an alias from a bucket.
    RemoveBucketAlias(AliasRequest) -> GetBucketInfoResponse:
        "Bucket alias", Post, Changes("bucket info BUCKET"), ANY;
    /// Abort incomplete multipart uploads.
    CleanupIncompleteUploads(CleanupRequest) -> CleanupIncompleteUploadsResponse:
        "Bucket", Post, Changes("bucket info BUCKET"), ANY;
    /// Bring back a page of the deleted objects of a bucket, from the snapshots of all nodes. Not in Garage.
    UndoDeletions(UndoRequest) -> UndoPage:
        "Bucket", Post, Changes("bucket info BUCKET"), Level(6);
    /// Get the versions and blocks of an object.
    InspectObject() -> InspectObjectResponse: "Bucket", Get ("bucketId", "key"), Reads, ANY;
    /// Create a ticket that allows to read one object for ten minutes, for URLs below `/s3/`. Not in Garage.
    CreateObjectTicket(TicketRequest) -> CreateObjectTicketResponse:
        "Object", Post, Reads, ANY, [READ_OBJECTS];
    /// Create a link with which anybody can download an object for some time. Not in Garage.
    CreateShareLink(ShareLinkRequest) -> CreateShareLinkResponse: "Object", Post, Creates(""), ANY;
    /// List a page of the buckets with all their settings, as backups store them. Not in Garage.
    ListBucketRecords() -> ListBucketRecordsResponse:
        "Backup", Get ("after"), Reads, ANY, [BACKUP_SCOPE];
    /// List a page of the versions in a bucket with all their properties, as backups store them. Not in Garage.
    ListObjectRecords() -> ListObjectRecordsResponse:
        "Backup", Get ("bucketId", "prefix", "after", "limit", "skipDamaged"), Reads, ANY,
        [BACKUP_SCOPE];
    /// List the sizes of the parts of a version. Not in Garage.
    ListObjectParts() -> ListObjectPartsResponse:
        "Backup", Get ("bucketId", "key", "versionId"), Reads, ANY, [BACKUP_SCOPE];
    /// Report a run of a backup. Not in Garage.
    ReportBackup(ReportBackupRequest) -> BackupResp:
        "Backup", Post, Changes("backup list"), Level(4), [BACKUP_SCOPE];
    /// List the backups that have reported a run. Not in Garage.
    ListBackups() -> Vec<BackupResp>: "Backup", Get, Reads, Level(4), [BACKUP_SCOPE];
    /// Forget the reports of a backup. Its files stay. Not in Garage.
    ForgetBackup() -> Nothing: "Backup", Post ("name"), Changes("backup list"), Level(4);
}
