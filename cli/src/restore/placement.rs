//! Decides how much a restore may change about each bucket of the cluster.
//!
//! The result is a [`Treatment`]. A new bucket must get all its settings back. In a bucket that is
//! in use, the same would undo what the owner has decided since the backup, such as the removal of
//! a lifecycle rule. [`choose_treatment`] tells these cases apart. Access is a separate matter,
//! which needs consent in either kind of bucket.

use mews_daemon::quickstart::DEFAULT_BUCKET;
use mews_domain::bucket::mark;

use super::{args::RestoreArgs, objects_only};
use crate::transfer::{
    model::{
        cluster::{ClusterBucket, ClusterInventory},
        grant::Grant,
        inventory::{Inventory, SourceBucket},
        options::AccessConsent,
        placement::{Destination, Placement, ReaderLimit, Stance, Treatment},
    },
    plan::{cutover::Placements, pairing::find_restored_bucket},
};

/// The contents of the folder that the user restores: a backup, or an ordinary folder.
pub struct FolderContents {
    pub kind: FolderKind,
    pub inventory: Inventory,
    /// One for each bucket of the inventory; `None` if its objects may have any readers.
    pub limits: Vec<Option<ReaderLimit>>,
    pub consent: AccessConsent,
}

/// How much the folder knows about its buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FolderKind {
    /// A backup, with the settings and permissions of each bucket.
    Backup,
    /// A backup in which the file with the settings and permissions is damaged.
    DamagedBackup,
    /// An ordinary folder, which has only files.
    Plain,
}

/// What the user has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    WholeBucket,
    /// `--to`: a copy of the bucket under another name.
    OtherName,
    /// `--prefix`: some objects. A bucket in use keeps its settings and permissions.
    Prefix,
    /// `--objects-only`, or `--prefix` with `--to`: an existing bucket keeps its settings, and no
    /// bucket gets permissions.
    Objects,
    /// `--lost`: only the data that the cluster has lost.
    LostData,
}

/// The state of the cluster's bucket that would receive the objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TargetState {
    Missing,
    /// An interrupted restore has created the bucket, but has not written its first settings.
    AwaitsAccess,
    /// An interrupted restore has given the bucket its first settings, but not all its objects.
    AwaitsObjects,
    /// The bucket `default` that a new store begins with, and that nobody has used.
    Unused,
    /// A successor of the backup's bucket that no access key may use, as a restore without consent
    /// leaves it.
    Closed,
    InUse,
}

/// How the restore treats a bucket; `None` leaves it out. `Create` gives the bucket all settings
/// of the backup, and `Finish` completes an interrupted restore. `Compare` needs `--overwrite` for
/// a change of settings, and `ObjectsOnly` never makes one.
fn choose_treatment(
    folder: FolderKind,
    request: Request,
    target: TargetState,
) -> Option<Treatment> {
    Some(match (folder, request, target) {
        // A bucket that does not exist has no lost objects.
        (_, Request::LostData, TargetState::Missing) => return None,
        (_, Request::LostData, _) | (FolderKind::Plain, ..) => Treatment::ObjectsOnly,
        (_, _, TargetState::Missing | TargetState::AwaitsAccess)
        | (FolderKind::Backup, Request::WholeBucket, TargetState::Unused) => Treatment::Create,
        (_, _, TargetState::AwaitsObjects) => Treatment::Finish,
        // Otherwise, the same command with `--allow-access` could not add the withheld access.
        (FolderKind::Backup, Request::Prefix, TargetState::Closed) => Treatment::Compare,
        (FolderKind::DamagedBackup, ..) | (_, Request::Prefix | Request::Objects, _) => {
            Treatment::ObjectsOnly
        }
        (FolderKind::Backup, Request::WholeBucket | Request::OtherName, _) => Treatment::Compare,
    })
}

/// Of several options, the one that restores least decides.
fn classify_request(args: &RestoreArgs) -> Request {
    if args.lost {
        Request::LostData
    } else if args.objects_only || (args.prefix.is_some() && args.to.is_some()) {
        Request::Objects
    } else if args.prefix.is_some() {
        Request::Prefix
    } else if args.to.is_some() {
        Request::OtherName
    } else {
        Request::WholeBucket
    }
}

/// Returns the inventory of the buckets that are restored, and their placements in the cluster,
/// whose inventory is `target`.
pub fn place_buckets(
    contents: FolderContents,
    target: &ClusterInventory,
    args: &RestoreArgs,
) -> (Inventory, Placements) {
    let FolderContents { kind, mut inventory, limits, .. } = contents;
    let request = classify_request(args);
    let stance = if args.objects_only { Stance::ObjectsOnly } else { Stance::Restoring };
    let mut placements = Placements { stance, ..Placements::default() };
    for (mut bucket, limit) in std::mem::take(&mut inventory.buckets).into_iter().zip(limits) {
        let destination =
            find_restored_bucket(&bucket, target).map_or(Destination::New, Destination::Existing);
        let existing = destination.find_bucket(target);
        let state = existing.map_or(TargetState::Missing, |it| examine_target(&bucket, it, target));
        let Some(treatment) = choose_treatment(kind, request, state) else { continue };
        // The bucket's hints are about its permissions and aliases. `ObjectsOnly` changes neither,
        // so the hints would mislead.
        if treatment == Treatment::ObjectsOnly {
            bucket.notes.hints.clear();
        }
        if args.objects_only && request == Request::Objects {
            // Only a sound backup of this very bucket tells which settings the bucket had.
            let knows_settings = kind == FolderKind::Backup && args.to.is_none();
            if knows_settings
                && treatment == Treatment::ObjectsOnly
                && let Some(existing) = existing
            {
                let risks = objects_only::describe_risky_settings(&bucket, existing);
                bucket.notes.omissions.extend(risks);
            }
            bucket = objects_only::remove_access(bucket, treatment);
        }
        inventory.buckets.push(bucket);
        placements.buckets.push(Placement { destination, treatment, stance, witness: None, limit });
    }
    (inventory, placements)
}

/// The state of `existing`, the cluster's bucket that would receive `bucket`. A restore gives its
/// new buckets temporary aliases, its *marks*. A bucket that still has a mark is the work of an
/// interrupted restore.
fn examine_target(
    bucket: &SourceBucket,
    existing: &ClusterBucket,
    target: &ClusterInventory,
) -> TargetState {
    let is_store_empty = !target.buckets.iter().any(ClusterBucket::may_have_objects);
    // An empty store is not always a new one. If the bucket has the same ID as in the backup, this
    // is the old store, and somebody has deleted its objects.
    let is_new_store = is_store_empty && existing.id != bucket.id;
    if existing.aliases.contains(&mark::build_access_mark(&bucket.name())) {
        TargetState::AwaitsAccess
    } else if existing.aliases.contains(&mark::build_creation_mark(&bucket.name())) {
        TargetState::AwaitsObjects
    } else if is_new_store && is_untouched_default(existing) {
        TargetState::Unused
    } else if existing.id != bucket.id && !existing.grants.iter().any(Grant::has_permissions) {
        TargetState::Closed
    } else {
        TargetState::InUse
    }
}

/// Whether this is the bucket `default`, without any setting that the first start of a store does
/// not make.
fn is_untouched_default(bucket: &ClusterBucket) -> bool {
    bucket.aliases == [DEFAULT_BUCKET]
        && bucket.settings.is_empty()
        && bucket.public_prefixes.is_none()
        && bucket.quotas == (None, None)
}

#[cfg(test)]
mod tests {
    use super::{FolderKind::*, Request::*, TargetState::*, *};

    #[test]
    fn only_a_bucket_that_nobody_has_used_gets_the_settings_of_the_backup() {
        let [create, finish, compare, objects] =
            [Treatment::Create, Treatment::Finish, Treatment::Compare, Treatment::ObjectsOnly]
                .map(Some);
        let columns = [Missing, AwaitsAccess, AwaitsObjects, Unused, Closed, InUse];
        for (folder, request, treatments) in [
            (Backup, WholeBucket, [create, create, finish, create, compare, compare]),
            (Backup, OtherName, [create, create, finish, compare, compare, compare]),
            (Backup, Prefix, [create, create, finish, objects, compare, objects]),
            (Backup, Objects, [create, create, finish, objects, objects, objects]),
            (Backup, LostData, [None, objects, objects, objects, objects, objects]),
            (DamagedBackup, WholeBucket, [create, create, finish, objects, objects, objects]),
            (DamagedBackup, OtherName, [create, create, finish, objects, objects, objects]),
            (DamagedBackup, Prefix, [create, create, finish, objects, objects, objects]),
            (DamagedBackup, Objects, [create, create, finish, objects, objects, objects]),
            (DamagedBackup, LostData, [None, objects, objects, objects, objects, objects]),
            (Plain, WholeBucket, [objects; 6]),
            (Plain, OtherName, [objects; 6]),
            (Plain, Prefix, [objects; 6]),
            (Plain, Objects, [objects; 6]),
            (Plain, LostData, [None, objects, objects, objects, objects, objects]),
        ] {
            let chosen = columns.map(|target| choose_treatment(folder, request, target));
            assert_eq!(chosen, treatments, "{folder:?} {request:?}");
        }
    }
}
