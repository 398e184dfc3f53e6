//! The handler of each call about the cluster.

use bytes::Bytes;
use mews_admin_api::{
    api::GetBucketInfoResponse,
    call::{ClusterCall, TypedCall},
};
use mews_base::id::BucketId;
use mews_cluster::task::Cx;

use crate::{
    alert, alias,
    auth::Tokens,
    authorize::AdminPrincipal,
    backup, backup_folder, bucket, certificate, cluster,
    error::AdminError,
    fork, health, history, inspect, invitation, key, keyring, layout, lost, permission,
    query::{AdminQuery, INFO_LIST_DEFAULT, LIST_MAX},
    record_pages, recovery, remedy, share, space, ticket, token, trace,
    typed_call::{Answer, ServedCall},
    undo, upload,
};

/// The inputs of a call about the cluster.
pub(super) struct ClusterRequest<'a> {
    pub query: AdminQuery,
    pub body: Bytes,
    pub principal: AdminPrincipal,
    pub tokens: &'a Tokens,
    pub is_minimal: bool,
}

pub(super) async fn dispatch_call(
    cx: &Cx,
    call: ClusterCall,
    request: &ClusterRequest<'_>,
) -> Result<Answer, AdminError> {
    let query = &request.query;
    let body = &*request.body;
    let id = || query.require("id");
    Ok(match call {
        ClusterCall::GetClusterStatus(call) => {
            call.encode(cluster::get_status_with_policies(cx).await?)
        }
        ClusterCall::GetClusterHealth(call) => {
            call.encode(health::get_health(&backup::read_status_with_backups(cx).await?.0))
        }
        ClusterCall::GetClusterStatistics(call) => {
            call.encode(space::get_statistics(cx, query.is_set("showUsage")?).await?)
        }
        ClusterCall::ConnectClusterNodes(call) => {
            call.encode(cluster::connect_nodes(cx, call.parse(body)?).await?)
        }
        ClusterCall::GetClusterLayout(call) => {
            call.encode(layout::get(&cluster::read_status(cx).await))
        }
        ClusterCall::UpdateClusterLayout(call) => {
            call.encode(layout::update(cx, call.parse(body)?).await?)
        }
        ClusterCall::PreviewClusterLayoutChanges(call) => call.encode(layout::preview(cx).await?),
        ClusterCall::ApplyClusterLayout(call) => {
            call.encode(layout::apply(cx, call.parse(body)?).await?)
        }
        ClusterCall::RevertClusterLayout(call) => call.encode(layout::revert(cx).await?),
        ClusterCall::GetClusterLayoutHistory(call) => {
            call.encode(layout::get_history(&cluster::read_status(cx).await))
        }
        ClusterCall::ClusterLayoutSkipDeadNodes(call) => {
            call.encode(layout::skip_dead(cx, call.parse(body)?).await?)
        }
        ClusterCall::RecoverClusterLayout(call) => {
            call.encode(recovery::recover_layout(cx, call.parse(body)?).await?)
        }
        ClusterCall::ContinueClusterLayout(call) => {
            call.encode(fork::continue_layout(cx, call.parse(body)?).await?)
        }
        ClusterCall::DrainNode(call) => {
            call.encode(layout::drain_node(cx, call.parse(body)?).await?)
        }
        ClusterCall::ReplaceNode(call) => {
            call.encode(layout::replace_node(cx, call.parse(body)?).await?)
        }
        ClusterCall::RemoveNode(call) => {
            call.encode(remedy::remove_node(cx, &request.principal, call.parse(body)?).await?)
        }
        ClusterCall::SetCopies(call) => {
            call.encode(remedy::set_copies(cx, &request.principal, call.parse(body)?).await?)
        }
        ClusterCall::ApplyRemedy(call) => {
            call.encode(remedy::apply_remedy(cx, &request.principal, call.parse(body)?).await?)
        }
        ClusterCall::SetNodeAbsence(call) => {
            call.encode(crate::absence::set_node_absence(cx, call.parse(body)?).await?)
        }
        ClusterCall::ForgetNode(call) => {
            call.encode(cluster::forget_node(cx, call.parse(body)?).await?)
        }
        ClusterCall::CreateInvitation(call) => {
            call.encode(invitation::create(cx, call.parse(body)?).await?)
        }
        ClusterCall::BanNodes(call) => {
            call.encode(keyring::ban_nodes(cx, call.parse(body)?).await?)
        }
        ClusterCall::RotateEncryptionKey(call) => {
            call.encode(keyring::rotate_encryption_key(cx).await?)
        }
        ClusterCall::ListLostObjects(call) => {
            call.encode(lost::list_objects(cx, call.parse(body)?).await?)
        }
        ClusterCall::ListHistory(call) => {
            call.encode(history::list_entries(cx, call.parse(body)?, body).await?)
        }
        ClusterCall::ListRequests(call) => {
            call.encode(trace::list_requests(cx, call.parse(body)?).await?)
        }
        ClusterCall::ListKeyTraffic(call) => call.encode(trace::list_traffic(cx).await?),
        ClusterCall::ListCertificates(call) => call.encode(certificate::list(cx).await?),
        ClusterCall::RenewCertificate(call) => {
            call.encode(certificate::renew(cx, call.parse(body)?).await?)
        }
        ClusterCall::ReplaceCertificateKeys(call) => {
            call.encode(certificate::replace_keys(cx).await?)
        }
        ClusterCall::ListAlertTargets(call) => call.encode(alert::list(cx).await?),
        ClusterCall::AddAlertTarget(call) => {
            call.encode(alert::add(cx, &request.principal, call.parse(body)?).await?)
        }
        ClusterCall::RemoveAlertTarget(call) => {
            call.encode(alert::remove(cx, &request.principal, id()?).await?)
        }
        ClusterCall::ListAdminTokens(call) => call.encode(token::list(cx, request.tokens).await?),
        ClusterCall::GetAdminTokenInfo(call) => call.encode(token::get(cx, query).await?),
        ClusterCall::GetCurrentAdminTokenInfo(call) => {
            call.encode(token::get_current(cx, &request.principal))
        }
        ClusterCall::CreateAdminToken(call) => call.encode(
            token::create(cx, request.tokens, &request.principal, call.parse(body)?).await?,
        ),
        ClusterCall::UpdateAdminToken(call) => {
            call.encode(token::update(cx, id()?, call.parse(body)?).await?)
        }
        ClusterCall::DeleteAdminToken(call) => {
            call.encode(token::delete(cx, &request.principal, query).await?)
        }
        ClusterCall::ListKeys(call) => {
            call.encode_large(key::list(cx, query.page(LIST_MAX)?).await?)?
        }
        ClusterCall::ListKeysInfo(call) => {
            call.encode_large(key::list_info(cx, query.page(INFO_LIST_DEFAULT)?).await?)?
        }
        ClusterCall::GetKeyInfo(call) => {
            call.encode(key::get(cx, &request.principal, query).await?)
        }
        ClusterCall::CreateKey(call) => call.encode(key::create(cx, call.parse(body)?).await?),
        ClusterCall::ImportKey(call) => call.encode(key::import(cx, call.parse(body)?).await?),
        ClusterCall::UpdateKey(call) => {
            call.encode(key::update(cx, id()?, call.parse(body)?).await?)
        }
        ClusterCall::RotateKey(call) => {
            call.encode(key::rotate(cx, id()?, call.parse(body)?).await?)
        }
        ClusterCall::DeleteKey(call) => call.encode(key::delete(cx, id()?).await?),
        ClusterCall::ListBuckets(call) => {
            call.encode_large(bucket::list(cx, query.page(LIST_MAX)?).await?)?
        }
        ClusterCall::ListBucketsInfo(call) => {
            call.encode_large(bucket::list_info(cx, query.page(INFO_LIST_DEFAULT)?).await?)?
        }
        ClusterCall::GetBucketInfo(call) => call.encode(bucket::get(cx, query).await?),
        ClusterCall::CreateBucket(call) => {
            let id = bucket::create(cx, call.parse(body)?).await?;
            describe_changed(cx, call, request, id).await?
        }
        ClusterCall::UpdateBucket(call) => {
            let id = bucket::update(cx, id()?, call.parse(body)?).await?;
            describe_changed(cx, call, request, id).await?
        }
        ClusterCall::DeleteBucket(call) => call.encode(bucket::delete(cx, id()?).await?),
        ClusterCall::AllowBucketKey(call) => {
            let id = permission::allow(cx, call.parse(body)?).await?;
            describe_changed(cx, call, request, id).await?
        }
        ClusterCall::DenyBucketKey(call) => {
            let id = permission::deny(cx, call.parse(body)?).await?;
            describe_changed(cx, call, request, id).await?
        }
        ClusterCall::AddBucketAlias(call) => {
            let id = alias::add(cx, call.parse(body)?).await?;
            describe_changed(cx, call, request, id).await?
        }
        ClusterCall::RemoveBucketAlias(call) => {
            let id = alias::remove(cx, call.parse(body)?).await?;
            describe_changed(cx, call, request, id).await?
        }
        ClusterCall::CleanupIncompleteUploads(call) => {
            call.encode(upload::abort_incomplete(cx, call.parse(body)?).await?)
        }
        ClusterCall::UndoDeletions(call) => {
            call.encode(undo::run_page(cx, &request.principal, call.parse(body)?).await?)
        }
        ClusterCall::InspectObject(call) => call.encode(
            inspect::inspect_object(cx, query.require("bucketId")?, query.require("key")?).await?,
        ),
        ClusterCall::CreateObjectTicket(call) => {
            call.encode(ticket::create(cx, &request.principal, call.parse(body)?)?)
        }
        ClusterCall::CreateShareLink(call) => {
            call.encode(share::create_link(cx, &request.principal, call.parse(body)?).await?)
        }
        ClusterCall::ListBucketRecords(call) => {
            call.encode(record_pages::list_buckets(cx, query).await?)
        }
        // A backup without changes consists of these pages.
        ClusterCall::ListObjectRecords(call) => {
            call.encode_large(Box::pin(record_pages::list_objects(cx, query)).await?)?
        }
        ClusterCall::ListObjectParts(call) => {
            call.encode(record_pages::list_parts(cx, query).await?)
        }
        ClusterCall::ReportBackup(call) => {
            call.encode(backup::report(cx, &request.principal, call.parse(body)?).await?)
        }
        ClusterCall::ListBackups(call) => call.encode(backup::list(cx).await?),
        ClusterCall::GetBackupFolder(call) => {
            call.encode(backup_folder::get_last_run(cx, query.require("id")?).await?)
        }
        ClusterCall::UpdateBackupFolder(call) => {
            call.encode(backup_folder::record_last_run(cx, call.parse(body)?).await?)
        }
        ClusterCall::ForgetBackup(call) => {
            call.encode(backup::forget(cx, query.require("name")?).await?)
        }
    })
}

/// The whole answer needs every access key, so many changes in a row would be quadratic without the
/// minimal one.
async fn describe_changed(
    cx: &Cx,
    call: impl TypedCall<Answer = GetBucketInfoResponse>,
    request: &ClusterRequest<'_>,
    id: BucketId,
) -> Result<Answer, AdminError> {
    if request.is_minimal {
        return Ok(call.encode_minimal(id));
    }
    Ok(call.encode(bucket::read_info(cx, id).await?))
}
