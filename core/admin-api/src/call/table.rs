//! The table of all calls. The server, its history, its OpenAPI document and `mews` derive from it.
//!
//! A row is `Name(body) -> answer: section, method (query parameters), effect(check), [scopes],
//! level N;`
//!
//! * `=>` instead of `->` marks a call about nodes, and is followed by the answer of one node.
//! * The check is the command of `mews` that shows whether a change has taken effect. It is empty
//!   if nothing is stored.
//! * The scopes permit the call besides its own name.
//! * Only a new call has a level, and only if it sends or stores something new. A cluster below
//!   that level refuses it.

use std::collections::BTreeMap;

use mews_base::level::Level;
#[cfg(test)]
use schemars::{Schema, SchemaGenerator};

use super::{BACKUP_SCOPE, Effect, Method, NoBody, READ_OBJECTS, Target, TypedCall};
use crate::api::*;

calls! {
    /// List the nodes, their roles and status.
    GetClusterStatus() -> GetClusterStatusResponse: "Cluster", Get, Reads;
    /// Get the health of the cluster.
    GetClusterHealth() -> GetClusterHealthResponse: "Cluster", Get, Reads;
    /// Get the disk usage of the cluster.
    GetClusterStatistics() -> GetClusterStatisticsResponse:
        "Cluster", Get ("showUsage"), Reads;
    /// Connect to nodes.
    ConnectClusterNodes(Vec<String>) -> Vec<ConnectNodeResponse>:
        "Cluster", Post, ChangesWithoutSecret("node list");
    /// Get the current layout and the staged changes.
    GetClusterLayout() -> GetClusterLayoutResponse: "Cluster layout", Get, Reads;
    /// Stage changes of roles and parameters.
    UpdateClusterLayout(UpdateLayoutRequest) -> GetClusterLayoutResponse:
        "Cluster layout", Post, Changes("layout show");
    /// Preview the staged changes.
    PreviewClusterLayoutChanges() -> PreviewClusterLayoutChangesResponse:
        "Cluster layout", Post, Reads;
    /// Apply the staged changes as a new version.
    ApplyClusterLayout(ApplyLayoutRequest) -> ApplyClusterLayoutResponse:
        "Cluster layout", Post, Changes("layout show");
    /// Discard the staged changes.
    RevertClusterLayout() -> GetClusterLayoutResponse:
        "Cluster layout", Post, Changes("layout show");
    /// List the layout versions and the progress of each node.
    GetClusterLayoutHistory() -> GetClusterLayoutHistoryResponse: "Cluster layout", Get, Reads;
    /// Stop waiting for permanently lost nodes.
    ClusterLayoutSkipDeadNodes(SkipDeadRequest) -> ClusterLayoutSkipDeadNodesResponse:
        "Cluster layout", Post, Changes("layout history");
    /// Remove permanently lost nodes, even without a quorum. Not in Garage.
    RecoverClusterLayout(RecoverRequest) -> RecoverClusterLayoutResponse:
        "Cluster layout", Post, ChangesWithVersion("layout show");
    /// End a fork: name the side that continues. Not in Garage.
    ContinueClusterLayout(ContinueRequest) -> ContinueClusterLayoutResponse:
        "Cluster layout", Post, ChangesWithVersion("status");
    /// Stage the removal of a node. Not in Garage.
    DrainNode(NodeRequest) -> GetClusterLayoutResponse:
        "Cluster layout", Post, Changes("layout show");
    /// Stage the replacement of a node. Not in Garage.
    ReplaceNode(ReplaceNodeRequest) -> GetClusterLayoutResponse:
        "Cluster layout", Post, ChangesWithoutSecret("layout show");
    /// Remove or replace a node, running or destroyed, in one step. Not in Garage.
    RemoveNode(RemoveNodeRequest) -> StepResp: "Cluster", Post, ChangesAfterPlan("status");
    /// Set the wanted number of copies, and make them if there are enough nodes. Not in Garage.
    SetCopies(SetCopiesRequest) -> StepResp: "Cluster", Post, ChangesAfterPlan("settings");
    /// Answer the question of a problem. The token must also permit the calls of the choice. Not in
    /// Garage.
    ApplyRemedy(ApplyRemedyRequest) -> StepResp: "Cluster", Post, ChangesAfterPlan("status");
    /// Set the time that a node may be away without an alert. Not in Garage.
    SetNodeAbsence(SetNodeAbsenceRequest) -> SetNodeAbsenceResponse:
        "Cluster", Post, Changes("status");
    /// Forget a node without a role. Not in Garage.
    ForgetNode(NodeRequest) -> Done: "Cluster", Post, Changes("node list");
    /// Create a token with which new nodes join at this node. Not in Garage.
    CreateInvitation(Option<InvitationRequest>) -> CreateInvitationResponse:
        "Cluster", Post, Creates("node invitations");
    /// List the invitations of a node. Not in Garage.
    ListInvitations() => Vec<InvitationResp>: "Node", Get ("node"), Reads;
    /// Revoke an invitation of a node. Not in Garage.
    RevokeInvitation(RevokeInvitationRequest) => Nothing:
        "Node", Post ("node"), Changes("node invitations");
    /// Stage the role of a new node, as `mewsd join` does, and describe the result. A third node
    /// brings three copies. Not in Garage.
    AssignJoinedNode(JoinedNodeRequest) => Vec<String>:
        "Node", Post ("node"), Changes("node list");
    /// Lock nodes out for good, and change the secret of the cluster. Not in Garage.
    BanNodes(BanRequest) -> BanNodesResponse: "Cluster", Post, Changes("status");
    /// Encrypt new objects with a new key, on all nodes. Not in Garage.
    RotateEncryptionKey() -> RotateEncryptionKeyResponse:
        "Cluster", Post, Changes("encryption status");
    /// Check a page of the objects and versions of the cluster or of a bucket, and list those whose
    /// data no reachable node has. Not in Garage.
    ListLostObjects(Option<LostListRequest>) -> ListLostObjectsResponse:
        "Cluster", Post, Reads;
    /// List the TLS certificates that the cluster gets by ACME. Not in Garage.
    ListCertificates() -> Vec<ListCertificatesResponseItem>:
        "Cluster", Get, Reads,
        [Call::RenewCertificate.name(), Call::ReplaceCertificateKeys.name()];
    /// Order a new TLS certificate by ACME, in the background. Not in Garage.
    RenewCertificate(RenewCertificateRequest) -> RenewCertificateResponse:
        "Cluster", Post, Changes("tls list");
    /// Replace the ACME account, revoke all its TLS certificates, and order new ones. Not in
    /// Garage.
    ReplaceCertificateKeys() -> ReplaceCertificateKeysResponse:
        "Cluster", Post, Changes("tls list");
    /// List the targets of alerts, without their secrets. Not in Garage.
    ListAlertTargets() -> Vec<AlertTargetResp>: "Cluster", Get, Reads;
    /// Add a target for alerts or heartbeats. Needs the scope `*`. Not in Garage.
    AddAlertTarget(AddAlertTargetRequest) -> AlertTargetResp:
        "Cluster", Post, Changes("alert list");
    /// Remove a target of alerts. Needs the scope `*`. Not in Garage.
    RemoveAlertTarget() -> Nothing: "Cluster", Post ("id"), Changes("alert list");
    /// Send a test message from a node to each target of alerts. Not in Garage.
    TestAlertTargets() => Vec<AlertTestResp>: "Node", Post ("node"), Reads;
    /// List the admin tokens.
    ListAdminTokens() -> Vec<GetAdminTokenInfoResponse>: "Admin API token", Get, Reads;
    /// Get an admin token.
    GetAdminTokenInfo() -> GetAdminTokenInfoResponse:
        "Admin API token", Get ("id", "search"), Reads;
    /// Get the admin token of this request.
    GetCurrentAdminTokenInfo() -> GetAdminTokenInfoResponse: "Admin API token", Get, Reads;
    /// Create an admin token.
    CreateAdminToken(TokenChange) -> CreateAdminTokenResponse:
        "Admin API token", Post, Creates("token list");
    /// Update an admin token.
    UpdateAdminToken(TokenChange) -> GetAdminTokenInfoResponse:
        "Admin API token", Post ("id"), Changes("token info TOKEN");
    /// Delete an admin token.
    DeleteAdminToken() -> Nothing: "Admin API token", Post ("id"), Changes("token list");
    /// Get the version and features of a node.
    GetNodeInfo() => LocalGetNodeInfoResponse: "Node", Get ("node"), Reads;
    /// Get the storage statistics of a node.
    GetNodeStatistics() => LocalGetNodeStatisticsResponse: "Node", Get ("node"), Reads;
    /// Start or cancel a repair.
    LaunchRepairOperation(RepairRequest) => Nothing:
        "Node", Post ("node"), Changes("worker list");
    /// Get the requests, errors and latencies of a node in each minute of the last day. Not in
    /// Garage.
    GetNodeHistory() => LocalGetNodeHistoryResponse: "Node", Get ("node"), Reads;
    /// List the newest changes, deletions and slow requests of all nodes. Not in Garage.
    ListHistory(Option<ListHistoryRequest>) -> ListHistoryResponse:
        "Cluster", Post, Reads;
    /// List the newest changes, deletions and slow requests of a node. Not in Garage.
    ListNodeHistory(Option<ListHistoryRequest>) => ListHistoryResponse:
        "Node", Post ("node"), Reads;
    /// List the recent requests of all nodes, with the reasons of refusals. Needs the scope `*`.
    /// Not in Garage.
    ListRequests(Option<ListRequestsRequest>) -> ListRequestsResponse: "Cluster", Post, Reads;
    /// List the recent requests of a node. Needs the scope `*`. Not in Garage.
    ListNodeRequests(Option<ListRequestsRequest>) => ListRequestsResponse:
        "Node", Post ("node"), Reads;
    /// List the requests, bytes and last use of each access key. Needs the scope `*`. Not in
    /// Garage.
    ListKeyTraffic() -> ListKeyTrafficResponse: "Access key", Get, Reads;
    /// List the requests, bytes and last use of each access key at a node. Needs the scope `*`. Not
    /// in Garage.
    ListNodeKeyTraffic() => LocalListKeyTrafficResponse: "Node", Get ("node"), Reads;
    /// List the background workers.
    ListWorkers(Option<WorkerFilter>) => Vec<WorkerInfoResp>: "Worker", Post ("node"), Reads;
    /// Get a background worker.
    GetWorkerInfo(WorkerRequest) => WorkerInfoResp: "Worker", Post ("node"), Reads;
    /// Get the settings of background workers.
    GetWorkerVariable(Option<GetVariableRequest>) => BTreeMap<String, String>:
        "Worker", Post ("node"), Reads;
    /// Change a setting of background workers.
    SetWorkerVariable(SetVariableRequest) => LocalSetWorkerVariableResponse:
        "Worker", Post ("node"), ChangesWithoutSecret("worker get");
    /// Create a snapshot of the metadata database.
    CreateMetadataSnapshot() => LocalCreateMetadataSnapshotResponse:
        "Node", Post ("node"), Creates("history");
    /// List the snapshots of a node that keep deleted data. Not in Garage.
    ListSnapshots() => LocalListSnapshotsResponse: "Node", Get ("node"), Reads;
    /// Make a daily snapshot now, in the background. Not in Garage.
    RequestSnapshot() => LocalRequestSnapshotResponse:
        "Node", Post ("node"), Changes("history");
    /// Confirm the clock of a node, its known loss, or the deletion of the rows that it holds back.
    /// Not in Garage.
    ConfirmNodeWarning(Confirmation) => LocalConfirmNodeWarningResponse:
        "Node", Post ("node"), Changes("status");
    /// Reset the error counts of the disks of a node. Not in Garage.
    ClearDiskErrors(Option<DiskClearRequest>) => LocalClearDiskErrorsResponse:
        "Node", Post ("node"), Changes("disk list");
    /// Use an empty data directory of a node as a new disk, as `mewsd init-disk` does. Not in
    /// Garage.
    InitializeDisk(InitializeDiskRequest) => Nothing:
        "Node", Post ("node"), Changes("disk list");
    /// List a page of the objects and uploads that a node holds back. Not in Garage.
    ListHeldObjects(Option<HeldListRequest>) => LocalListHeldObjectsResponse:
        "Node", Post ("node"), Reads;
    /// List a page of the objects that need another encryption key than the first one of a node.
    /// Not in Garage.
    ListObjectsWithOldKey(Option<OldKeyListRequest>) => LocalListObjectsWithOldKeyResponse:
        "Node", Post ("node"), Reads;
    /// List a page of the overwritten and deleted objects whose earlier contents a node keeps. Not
    /// in Garage.
    ListKeptObjects(Option<KeptListRequest>) => LocalListKeptObjectsResponse:
        "Node", Post ("node"), Reads;
    /// Restore the objects that a node keeps, deleted ones included, in the background. Not in
    /// Garage.
    RestoreKeptObjects(Option<KeptRestoreRequest>) => Nothing:
        "Node", Post ("node"), Changes("kept list");
    /// Delete the earlier contents that a node keeps, in the background. Not in Garage.
    DiscardKeptObjects() => Nothing: "Node", Post ("node"), Changes("kept list");
    /// List blocks with fetch errors.
    ListBlockErrors() => Vec<BlockErrorResp>: "Block", Get ("node"), Reads;
    /// Get a block and its references.
    GetBlockInfo(BlockRequest) => LocalGetBlockInfoResponse: "Block", Post ("node"), Reads;
    /// Retry fetching blocks now.
    RetryBlockResync(RetryRequest) => LocalRetryBlockResyncResponse:
        "Block", Post ("node"), Changes("block list-errors");
    /// List the objects and uploads that `PurgeBlocks` would delete. Not in Garage.
    PreviewPurgeBlocks(PurgeRequest) => LocalPreviewPurgeBlocksResponse:
        "Block", Post ("node"), Reads;
    /// Delete all objects and uploads that refer to these blocks, if no node has them.
    PurgeBlocks(PurgeRequest) => LocalPurgeBlocksResponse:
        "Block", Post ("node"), ChangesWithoutSecret("block list-errors");
    /// List the access keys.
    ListKeys() -> Vec<ListKeysResponseItem>: "Access key", Get ("offset", "limit"), Reads;
    /// List the access keys with their permissions.
    ListKeysInfo() -> Vec<GetKeyInfoResponse>: "Access key", Get ("offset", "limit"), Reads;
    /// Get an access key and its permissions.
    GetKeyInfo() -> GetKeyInfoResponse:
        "Access key", Get ("id", "search", "showSecretKey", "showWays"), Reads;
    /// Create an access key.
    CreateKey(Option<UpdateKeyRequest>) -> GetKeyInfoResponse:
        "Access key", Post, Creates("key list");
    /// Import an existing access key.
    ImportKey(ImportKeyRequest) -> GetKeyInfoResponse: "Access key", Post, Changes("key list");
    /// Update the name, expiry and permissions of an access key.
    UpdateKey(UpdateKeyRequest) -> GetKeyInfoResponse:
        "Access key", Post ("id"), Changes("key info KEY");
    /// Replace the secret of an access key, and return the new one. Not in Garage.
    RotateKey(Option<RotateKeyRequest>) -> GetKeyInfoResponse:
        "Access key", Post ("id"), Changes("key info KEY --show-secret");
    /// Delete an access key.
    DeleteKey() -> Nothing: "Access key", Post ("id"), Changes("key list");
    /// List the buckets.
    ListBuckets() -> Vec<ListBucketsResponseItem>: "Bucket", Get ("offset", "limit"), Reads;
    /// List the buckets with their usage, permissions and settings.
    ListBucketsInfo() -> Vec<GetBucketInfoResponse>: "Bucket", Get ("offset", "limit"), Reads;
    /// Get a bucket with its usage, permissions and settings.
    GetBucketInfo() -> GetBucketInfoResponse:
        "Bucket", Get ("id", "globalAlias", "search"), Reads;
    /// Create a bucket.
    CreateBucket(Option<CreateBucketRequest>) -> GetBucketInfoResponse:
        "Bucket", Post, CreatesBucket("bucket list");
    /// Update the quotas, website, public access and CORS rules of a bucket.
    UpdateBucket(UpdateBucketRequest) -> GetBucketInfoResponse:
        "Bucket", Post ("id"), ChangesBucket("bucket info BUCKET");
    /// Delete an empty bucket.
    DeleteBucket() -> Nothing: "Bucket", Post ("id"), ChangesBucket("bucket list");
    /// Grant permissions on a bucket to an access key.
    AllowBucketKey(PermissionChange) -> GetBucketInfoResponse:
        "Permission", Post, Changes("bucket info BUCKET");
    /// Revoke permissions on a bucket from an access key.
    DenyBucketKey(PermissionChange) -> GetBucketInfoResponse:
        "Permission", Post, Changes("bucket info BUCKET");
    /// Add an alias to a bucket.
    AddBucketAlias(AliasRequest) -> GetBucketInfoResponse:
        "Bucket alias", Post, Changes("bucket info BUCKET");
    /// Remove an alias from a bucket.
    RemoveBucketAlias(AliasRequest) -> GetBucketInfoResponse:
        "Bucket alias", Post, Changes("bucket info BUCKET");
    /// Abort incomplete multipart uploads.
    CleanupIncompleteUploads(CleanupRequest) -> CleanupIncompleteUploadsResponse:
        "Bucket", Post, Changes("bucket info BUCKET");
    /// Bring back a page of the deleted objects of a bucket, from the snapshots of all nodes. Not
    /// in Garage.
    UndoDeletions(UndoRequest) -> UndoPage:
        "Bucket", Post, Changes("bucket info BUCKET");
    /// Get the versions and blocks of an object.
    InspectObject() -> InspectObjectResponse: "Bucket", Get ("bucketId", "key"), Reads;
    /// Create a ticket that allows to read one object for ten minutes, for URLs below `/s3/`. Not
    /// in Garage.
    CreateObjectTicket(TicketRequest) -> CreateObjectTicketResponse:
        "Object", Post, Reads, [READ_OBJECTS];
    /// Create a link with which anybody can download an object for some time. Not in Garage.
    CreateShareLink(ShareLinkRequest) -> CreateShareLinkResponse: "Object", Post, Creates("");
    /// List a page of the buckets with all their settings, as backups store them. Not in Garage.
    ListBucketRecords() -> ListBucketRecordsResponse:
        "Backup", Get ("after", "showOrigins"), Reads, [BACKUP_SCOPE];
    /// List a page of the versions in a bucket with all their properties, as backups store them.
    /// Not in Garage.
    ListObjectRecords() -> ListObjectRecordsResponse:
        "Backup", Get ("bucketId", "prefix", "after", "limit", "skipDamaged"), Reads,
        [BACKUP_SCOPE];
    /// List the sizes of the parts of a version. Not in Garage.
    ListObjectParts() -> ListObjectPartsResponse:
        "Backup", Get ("bucketId", "key", "versionId"), Reads, [BACKUP_SCOPE];
    /// Report a run of a backup. Not in Garage.
    ReportBackup(ReportBackupRequest) -> BackupResp:
        "Backup", Post, Changes("backup list"), [BACKUP_SCOPE];
    /// List the backups that have reported a run. Not in Garage.
    ListBackups() -> Vec<BackupResp>: "Backup", Get, Reads, [BACKUP_SCOPE];
    /// Get the last run that a backup has recorded for its folder. Not in Garage.
    GetBackupFolder() -> BackupFolderResp:
        "Backup", Get ("id"), Reads, [BACKUP_SCOPE, "ListBackups"], level 12;
    /// Record the last run in the folder of a backup, so that it notices a rollback. Not in Garage.
    UpdateBackupFolder(UpdateBackupFolderRequest) -> Nothing:
        "Backup", Post, Changes("backup list"), [BACKUP_SCOPE, "ReportBackup"], level 12;
    /// Forget the reports of a backup. Its files stay. Not in Garage.
    ForgetBackup() -> Nothing: "Backup", Post ("name"), Changes("backup list");
}
