//! Decides whether the target of an undo may get a version, and with which ACL.

use mews_base::time::Timestamp;
use mews_cluster::view::Config;
use mews_store::table::{
    access::BucketRow,
    object::{AttrValues, Meta, MutableAttrs, Sse, SseKey},
    public::Acl,
};

use super::{Omission, OmissionKind, rule::Candidate};
use crate::{
    bucket::{
        public::effective_acl,
        readers::{Object, Readers, Way, Who},
    },
    encryption::cluster_decryptor,
    lifecycle::{ItemKind, LifecycleItem, find_due_rule},
};

const UNDATED_AND_PUBLIC: &str =
    "the object would be public and may have been deleted on purpose after the accident";

/// The circumstances in which a version would come back.
#[derive(Clone, Copy)]
pub struct Arrival<'a> {
    pub key: &'a [u8],
    /// The row of the bucket that gets it.
    pub target: &'a BucketRow,
    /// The target is neither the source nor made by the undo, so its access keys are others.
    pub is_foreign: bool,
    /// The row that its bucket had: see [`Candidate::audience`].
    pub audience: Option<&'a BucketRow>,
    /// A null version that is not current, and that the write would destroy, because versioning is
    /// suspended.
    pub hidden_null: Option<&'a Meta>,
    /// The version may have been withdrawn on purpose after the accident.
    pub is_undated: bool,
    pub allows_access: bool,
    pub config: &'a Config,
    pub now: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Judgement {
    Accepted {
        attrs: AttrValues,
        /// Its ACL was public, and the operator has not allowed that.
        is_made_private: bool,
    },
    /// A lifecycle rule has deleted it, or would have by now. That is no accident.
    Expired,
    /// These settings would give it new readers.
    Exposed(Vec<String>),
    Omitted(Omission),
}

pub fn judge_candidate(candidate: &Candidate, arrival: &Arrival<'_>) -> Judgement {
    let Arrival { key, target, config, .. } = *arrival;
    let row = &candidate.sighting.row;
    let meta = candidate.meta();
    let MutableAttrs { tags, acl } = &row.attrs;
    let tags = &tags.value;
    let item = LifecycleItem {
        kind: ItemKind::Current,
        key,
        size: Some(meta.size),
        tags: Some(tags),
        since: row.last_modified(),
    };
    if find_due_rule(&target.lifecycle.value, &item).is_some_and(|due| due.at <= arrival.now) {
        return Judgement::Expired;
    }
    if arrival.hidden_null.is_some_and(|hidden| hidden != meta) {
        let message =
            "it would replace an older null version; enable versioning and repeat the undo";
        return Judgement::Omitted(Omission::new(OmissionKind::Occupied, message));
    }
    if let Some(Sse { key: SseKey::Cluster(id), .. }) = meta.sse
        && cluster_decryptor(config, id).is_err()
    {
        let message = format!("its encryption key {} is missing on this node", hex::encode(id));
        return Judgement::Omitted(Omission::new(OmissionKind::MissingKey, message));
    }
    if !arrival.allows_access {
        let openings = list_openings(candidate, arrival);
        if !openings.is_empty() {
            return Judgement::Exposed(openings);
        }
    }
    // A public ACL that the bucket ignores today is dropped. Otherwise, enabling ACLs later would
    // make the object public.
    let mut acl = effective_acl(target, acl.value);
    if target.public_access_block.value.is_some_and(|block| block.block_acls) {
        acl = Acl::Private;
    }
    let is_made_private = acl != Acl::Private && !arrival.allows_access;
    if is_made_private {
        acl = Acl::Private;
    }
    Judgement::Accepted { attrs: AttrValues { tags: tags.clone(), acl }, is_made_private }
}

/// Describes each reason for which somebody could read the version who could not read it before.
/// Without consent, it returns with a private ACL, so its own ACL does not count.
fn list_openings(candidate: &Candidate, arrival: &Arrival<'_>) -> Vec<String> {
    let Arrival { key, target, audience, .. } = *arrival;
    let last = Object { key, tags: &candidate.last_tags, acl: Acl::Private };
    let returning = Object { tags: &candidate.sighting.row.attrs.tags.value, ..last };
    let present = Readers::of(target, true);
    let after = present.narrow(returning);
    let before = audience.map_or_default(|row| Readers::of(row, true)).narrow(last);

    let mut gains = after.list_gains(&before);
    // A bucket that the undo creates lacks the `Deny` of the former policy, but also all
    // permissions.
    if target.policy.value.is_none() {
        gains.retain(|gain| gain.who != Who::PermittedKeys);
    }
    let mut openings: Vec<_> = gains.iter().map(Way::describe).collect();
    if arrival.is_foreign {
        openings.push("the access keys of the other bucket can read all its objects".to_owned());
    }
    let newest = Object { tags: &candidate.newest_tags, ..last };
    if !after.list_gains(&present.narrow(newest)).is_empty() {
        openings.push("the policy depends on tags, and earlier tags would be restored".to_owned());
    }
    if arrival.is_undated && after.may_be_public() {
        openings.push(UNDATED_AND_PUBLIC.to_owned());
    }
    openings
}
