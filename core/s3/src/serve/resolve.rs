//! Finds the access key and the bucket of a request, and verifies its signature.
//!
//! This node's copy of their rows may lag behind. A refusal needs a quorum. So does a permission,
//! while this node may have missed a revocation.

use mews_base::id::Tenant;
use mews_cluster::{
    effect::PeerError,
    history::ActorKind,
    node::{control, lookups::LookupDecision},
    quorum,
    task::Cx,
};
use mews_domain::bucket::find::{RowSource, decode_live_key, resolve_alias};
use mews_store::{Stored, Table, table::access::AccessKeyRow};

use crate::{
    access::{self, AccessGrant},
    auth::{self, SignatureClaim, VerifiedRequest},
    call::{S3Call, Signer},
    error::{Code, S3Error},
    refusal::{Refusal, shorten_key_id},
    request::Request,
};

/// The readings of a request's rows, in their order. Most requests end after the first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    Local,
    Quorum,
    /// From a quorum again, after the creation of the bucket has ended.
    AfterCreation,
}

pub(super) struct Resolver {
    /// `None` for unsigned requests.
    claim: Option<SignatureClaim>,
    reading: Reading,
    /// This node's rows when the request began.
    local_rows: Vec<Option<Stored>>,
}

impl Resolver {
    pub(super) fn new(claim: Option<SignatureClaim>) -> Self {
        Self { claim, reading: Reading::Local, local_rows: Vec::new() }
    }

    /// Sets the signer and the bucket of the call, which then needs authorisation.
    pub(super) async fn resolve_call(&mut self, cx: &Cx, call: &mut S3Call) -> Result<(), S3Error> {
        call.allowed = AccessGrant::Nothing;
        call.object = None;
        let S3Call { request, signer, bucket, .. } = call;
        let keys = self.list_row_keys(request);
        let confirmed = self.reading != Reading::Local;
        let (source, rows) = if confirmed {
            (RowSource::Quorum, &quorum::get_confirmed(cx, keys).await?)
        } else {
            self.local_rows = quorum::get_local(cx, keys).await?;
            (RowSource::Local, &self.local_rows)
        };
        let mut rows = rows.iter();
        if let Some(claim) = &self.claim {
            let row = rows.next().and_then(Option::as_ref);
            *signer = Some(authenticate_request(cx, request, claim, row)?);
        }
        if let Some(name) = &request.bucket {
            let key = signer.as_ref().map(|signer| &*signer.key);
            let alias = rows.next().and_then(Option::as_ref);
            *bucket = resolve_alias(cx, key, name, alias, source).await?;
        }
        access::check_owner(cx, (request, access::OWNER_HEADER), bucket.as_ref(), source).await
    }

    /// Whether the verdict on the call stands. If not, [`Resolver::resolve_call`] reads newer rows
    /// next.
    pub(super) async fn is_final(
        &mut self,
        cx: &Cx,
        call: &S3Call,
        verdict: &Result<(), S3Error>,
    ) -> Result<bool, S3Error> {
        let is_unconfirmed = self.reading == Reading::Local && cx.view().may_lack_revocations();
        let refusal = match verdict {
            _ if quorum::has_single_full_copy(cx.view()) => return Ok(true),
            // The body can be read only once, so confirm the permissions before the operation runs.
            Ok(()) if call.awaits_document() => auth::unsigned_error(),
            Err(error) if may_be_stale_refusal(error.code) => error.clone(),
            // The secret may be newer than this node's copy.
            Err(error) if is_unconfirmed && error.code == Code::SignatureDoesNotMatch => {
                error.clone()
            }
            _ if is_unconfirmed => {
                self.reading = Reading::Quorum;
                return Ok(false);
            }
            Ok(()) | Err(_) => return Ok(true),
        };
        // Boxed to keep this rarely needed future out of every request's task.
        let next = Box::pin(self.find_next_reading(cx, call, refusal)).await?;
        self.reading = next.unwrap_or(self.reading);
        Ok(next.is_none())
    }

    /// The reading that may still lift a refusal, if any.
    async fn find_next_reading(
        &self,
        cx: &Cx,
        call: &S3Call,
        refusal: S3Error,
    ) -> Result<Option<Reading>, S3Error> {
        let key = self.claim.as_ref().map(|claim| claim.key_id().to_owned());
        let may_have_changed = match (self.reading, key, refusal.code) {
            (Reading::Local, key, code) => {
                if key.is_none()
                    || matches!(code, Code::InvalidAccessKeyId | Code::SignatureDoesNotMatch)
                {
                    check_lookup_limit(cx, key, refusal).await?;
                }
                return Ok(Some(Reading::Quorum));
            }
            (_, Some(key), Code::InvalidAccessKeyId) => {
                cx.ask(control::RecordAbsent(key)).detach();
                false
            }
            (Reading::Quorum, Some(_), Code::NoSuchBucket) => {
                finish_bucket_creation(cx, call).await?
            }
            (Reading::Quorum, Some(_), Code::AccessDenied) => {
                self.may_have_new_grant(cx, call).await?
            }
            _ => false,
        };
        Ok(may_have_changed.then_some(Reading::AfterCreation))
    }

    /// Whether the creation of the request's bucket may have granted permissions that a quorum did
    /// not have yet. Anti-entropy can deliver a bucket's name before them.
    async fn may_have_new_grant(&self, cx: &Cx, call: &S3Call) -> Result<bool, PeerError> {
        match finish_bucket_creation(cx, call).await {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            // This needs a majority. The verdict of a read quorum stands without one.
            Err(error) => {
                log::debug!("cannot look for an interrupted creation of a bucket: {error}")
            }
        }
        let keys = self.list_row_keys(&call.request);
        Ok(quorum::get_local(cx, keys).await? != self.local_rows)
    }

    /// The rows of the access key, if the request is signed, and of the bucket's alias, if any.
    fn list_row_keys(&self, request: &Request) -> Vec<(Table, Vec<u8>)> {
        let key = self.claim.iter().map(|claim| (Table::AccessKey, claim.key_id().into()));
        let alias = request.bucket.iter().map(|name| (Table::Alias, name.as_bytes().to_vec()));
        key.chain(alias).collect()
    }
}

/// Verifies a signature with the row of its access key.
fn authenticate_request(
    cx: &Cx,
    request: &Request,
    claim: &SignatureClaim,
    row: Option<&Stored>,
) -> Result<Signer, S3Error> {
    let Some(key) = decode_live_key(row)? else {
        let message = "The AWS Access Key Id you provided does not exist in our records.";
        let error = S3Error::new(Code::InvalidAccessKeyId, message);
        let refusal = explain_missing_key(cx, claim.key_id(), row)?;
        return Err(error.detail("AWSAccessKeyId", claim.key_id()).because(refusal));
    };
    // Not earlier: an unknown ID may be a secret in the wrong place.
    cx.set_actor(ActorKind::Client, claim.key_id(), &key.name.value);
    let verified = verify_with_any_secret(cx, request, claim, &key);
    cx.with_facts(|facts| {
        facts.is_verified = verified.is_ok();
        facts.has_previous_secret = matches!(verified, Ok((_, UsedSecret::Previous)));
    });
    let (verified, _) = verified?;
    if let Some(form) = &request.form {
        form.check_policy()?;
    }
    // Most keys never expire, and their requests need not compare the clocks of all nodes.
    if key.expiration.value.is_some() {
        access::check_expiration(&key, cx.expiry_time().date())?;
    }
    cx.set_tenant(Tenant::of(claim.key_id()));
    Ok(Signer { id: claim.key_id().to_owned(), verified, key })
}

/// The tombstone of a key keeps its name, by which the operator searches the trace.
fn explain_missing_key(cx: &Cx, id: &str, tombstone: Option<&Stored>) -> Result<Refusal, S3Error> {
    let Some(tombstone) = tombstone else {
        return Ok(Refusal::UnknownKey { id: shorten_key_id(id) });
    };
    let key: AccessKeyRow = mews_store::table::decode(Table::AccessKey, tombstone)?;
    cx.set_actor(ActorKind::Client, id, &key.name.value);
    Ok(Refusal::DeletedKey)
}

enum UsedSecret {
    Current,
    /// The one from before a rotation, during its overlap.
    Previous,
}

fn verify_with_any_secret(
    cx: &Cx,
    request: &Request,
    claim: &SignatureClaim,
    key: &AccessKeyRow,
) -> Result<(VerifiedRequest, UsedSecret), S3Error> {
    let by_current = claim.verify(key.current_secret(), request);
    by_current.map(|verified| (verified, UsedSecret::Current)).or_else(|error| {
        let mut secrets = vec![key.current_secret()];
        if let Some((previous, _)) = key.previous_secret(cx.expiry_time().date()) {
            if let Ok(verified) = claim.verify(previous, request) {
                return Ok((verified, UsedSecret::Previous));
            }
            secrets.push(previous);
        }
        Err(error.or_because(|| claim.explain_mismatch(&secrets, request, &cx.view().config)))
    })
}

/// Finishes an interrupted creation of the request's bucket.
async fn finish_bucket_creation(cx: &Cx, call: &S3Call) -> Result<bool, PeerError> {
    match &call.request.bucket {
        Some(name) => quorum::finish_alias_change(cx, name).await,
        None => Ok(false),
    }
}

/// Limits how often other nodes are asked on behalf of unauthenticated clients. This node has
/// refused the request with `error`. See [`lookups`](mews_cluster::node::lookups).
async fn check_lookup_limit(cx: &Cx, key: Option<String>, error: S3Error) -> Result<(), S3Error> {
    let is_signed = key.is_some();
    let lookup = cx.ask(control::LookUp(key)).await;
    match lookup {
        LookupDecision::Ask => Ok(()),
        LookupDecision::Later if is_signed => Err(S3Error::new(
            Code::SlowDown,
            "This node does not know the access key, and the limit of lookups on other nodes is \
             reached. Please try again.",
        )),
        LookupDecision::Absent | LookupDecision::Later => Err(error),
    }
}

/// Whether a refusal may be due to a key, a permission or a bucket that is too new for this node's
/// copy.
fn may_be_stale_refusal(code: Code) -> bool {
    matches!(
        code,
        Code::InvalidAccessKeyId
            | Code::NoSuchBucket
            | Code::AccessDenied
            | Code::AccessForbidden
            | Code::InvalidBucketOwnerAWSAccountID
    )
}
