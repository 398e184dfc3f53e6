//! Read-modify-write of settings. A write names the revision that was read, and the edit is
//! repeated after a conflict.
//!
//! In a cluster, a write can take effect and still meet a conflict, so each edit must be
//! idempotent.

use mews_admin_api::{
    api::{GetBucketInfoResponse, Refusal, UpdateBucketRequest},
    call::{self, NoBody, TypedCall},
};
use serde_json::{Value, json};

use crate::admin::{Client, Failure, Json};

/// An attempt fails only if another edit succeeds, so this many commands can run in parallel.
const ATTEMPTS_MAX: usize = 100;

/// `attempt` returns `None` after a conflict.
pub fn repeat_on_conflict<T>(
    mut attempt: impl FnMut() -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    for _ in 0..ATTEMPTS_MAX {
        if let Some(result) = attempt()? {
            return Ok(result);
        }
    }
    Err(Failure::failed("other clients keep changing the bucket's settings; repeat the command"))
}

pub fn edit_bucket(
    client: &Client,
    id: &str,
    mut change: impl FnMut(&GetBucketInfoResponse) -> Result<UpdateBucketRequest, Failure>,
) -> Result<Json<GetBucketInfoResponse>, Failure> {
    let calls = (call::GetBucketInfo, call::UpdateBucket);
    edit_json(client, calls, id, |bucket| Ok(json!(change(&bucket.parse()?)?)))
}

/// Reads a bucket or an access key with the first call, and updates it with the second, whose body
/// `change` derives from the answer. If another client changes the bucket in between, the edit is
/// repeated. Access keys have no revision, so such a conflict goes unnoticed for them.
pub fn edit_json<G: TypedCall<Body = NoBody>, U: TypedCall>(
    client: &Client,
    _: (G, U),
    id: &str,
    mut change: impl FnMut(&Json<G::Answer>) -> Result<Value, Failure>,
) -> Result<Json<U::Answer>, Failure> {
    let query = [("id", id)];
    repeat_on_conflict(|| {
        let present = Json::new(client.send(G::CALL, &query, None)?);
        let mut body = change(&present)?;
        if let Some(revision) = present.raw().get("revision") {
            body["ifRevision"] = revision.clone();
        }
        match client.send(U::CALL, &query, Some(&body)) {
            Ok(answer) => Ok(Some(Json::new(answer))),
            Err(failure) if failure.is_refusal(Refusal::Outdated) => Ok(None),
            Err(failure) => Err(failure),
        }
    })
}
