//! Enters the changes that a recovery makes to buckets in the history, where their owners look for
//! the cause of a new name.

use mews_base::id::BucketId;
use mews_cluster::{
    history::{Action, ActorKind, EntryKind},
    task::Cx,
};
use mews_domain::request_log::record_change;

/// `name` is the one by which users know the bucket.
pub(crate) fn record_bucket_change(cx: &Cx, (id, name): (BucketId, &str), change: &str) {
    cx.set_actor(ActorKind::Admin, "", "recovery");
    cx.with_facts(|facts| (facts.bucket_id, facts.bucket) = (Some(id), name.to_owned()));
    let detail = &format!("change={change:?}");
    let action = Action {
        kind: EntryKind::Change,
        operation: "RecoverBucket",
        key: "",
        detail,
        failure: "",
    };
    record_change(cx, action);
}
