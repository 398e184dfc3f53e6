//! Requests of operators, which the Admin API has authorised. They carry no signature, and have
//! permissions for one bucket, which they name by its ID.

use std::{collections::BTreeMap, sync::Arc};

use mews_base::{id::BucketId, time::Stamp};
use mews_cluster::{flow::BoxFuture, task::Cx};
use mews_domain::{
    bucket::find::{RowSource, resolve_alias},
    key::OPERATOR_ID,
};
use mews_store::table::access::{AccessKeyRow, Lww, Permissions};

use crate::{
    access,
    auth::VerifiedRequest,
    call::{Response, S3Call, Signer},
    error::{Code, S3Error},
    request::{self, Operation, Request},
    serve::{authorize_call, run_call},
};

/// Whether operators can use an operation. They create and delete buckets by calls of the Admin
/// API.
pub(crate) fn is_for_operators(op: Operation) -> bool {
    !matches!(
        op,
        Operation::ListBuckets
            | Operation::CreateBucket
            | Operation::DeleteBucket
            | Operation::PostObject
            | Operation::Options
    )
}

/// What the Admin API has granted to a request.
#[derive(Clone, Copy, Debug)]
pub struct OperatorGrant {
    /// They also decide about what else the request does: reading the source of a copy, comparing
    /// the object, or bypassing its lock.
    pub permissions: Permissions,
    /// For backups and restores, which the policy of a tenant must not hinder.
    pub ignores_policy: bool,
}

/// Runs the operation of a request that names `bucket` by its ID.
pub fn handle_request(
    cx: &Cx,
    bucket: BucketId,
    grant: OperatorGrant,
    request: Request,
) -> BoxFuture<'_, Result<Response, S3Error>> {
    Box::pin(async move {
        if let Operation::Unsupported { name } = request.op {
            return Err(S3Error::not_implemented(name));
        }
        if !is_for_operators(request.op) {
            let message = format!("{} is not available here.", request.op.name());
            return Err(S3Error::new(Code::MethodNotAllowed, message));
        }
        request::check_duplicates(&request)?;
        let name = bucket.to_string();
        let key = temporary_key(bucket, grant.permissions);
        let mut found = resolve_alias(cx, Some(&key), &name, None, RowSource::Local).await?;
        if found.is_none() || cx.view().may_lack_revocations() {
            // The bucket or its policy may be too new for this node's copy.
            found = resolve_alias(cx, Some(&key), &name, None, RowSource::Quorum).await?;
        }
        let owner = (&request, access::OWNER_HEADER);
        access::check_owner(cx, owner, found.as_ref(), RowSource::Local).await?;
        if let Some(bucket) = &mut found {
            // Other clients know the bucket by its name.
            bucket.name = bucket.row.global_aliases().next().map_or(name, str::to_owned);
            bucket.ignores_policy = grant.ignores_policy;
        }
        let verified = VerifiedRequest::preauthorized(OPERATOR_ID);
        let signer = Some(Signer { id: OPERATOR_ID.to_owned(), verified, key: Arc::new(key) });
        let mut call = S3Call { signer, bucket: found, ..S3Call::new(request) };
        authorize_call(cx, &mut call).await?;
        run_call(cx, &call).await
    })
}

/// A key that exists for one request. Its local alias for the bucket is the ID.
fn temporary_key(bucket: BucketId, granted: Permissions) -> AccessKeyRow {
    let at = Stamp::default();
    AccessKeyRow {
        buckets: BTreeMap::from([(bucket, Lww { at, value: granted })]),
        aliases: BTreeMap::from([(bucket.to_string(), Lww { at, value: Some(bucket) })]),
        ..AccessKeyRow::default()
    }
}
