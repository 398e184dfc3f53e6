//! Decides how much a restore may change about each bucket of the cluster, and so who gets access.
//!
//! The result is a [`Treatment`]. Into a new cluster, a restore must bring everything back, also
//! permissions and public access. In a bucket that is in use, the same would undo what the owner
//! has decided since the backup, such as locking out a stolen key. [`choose_treatment`] tells these
//! cases apart.

use std::collections::BTreeMap;

use mews_daemon::quickstart::DEFAULT_BUCKET;
use mews_domain::bucket::mark;

use super::{args::RestoreArgs, objects_only, withdrawn::keep_withdrawals};
use crate::{
    client::S3Store,
    transfer::{
        model::inventory::{Inventory, InventoryBucket, Purpose, Treatment},
        plan::changes::find_target_bucket,
        read::settings::read_from_cluster,
    },
};

/// The contents of the folder that the user restores: a backup, or an ordinary folder.
pub struct FolderContents {
    pub kind: FolderKind,
    pub inventory: Inventory,
    /// If the restore is of an earlier run: the last state of each bucket in the later runs, by its
    /// ID.
    pub later_states: BTreeMap<String, InventoryBucket>,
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
    /// `--prefix` or `--objects-only`: only objects. An existing bucket keeps its settings and
    /// permissions.
    Objects,
    /// `--lost`: only the data that the cluster has lost.
    LostData,
}

/// The state of the cluster's bucket that would receive the objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TargetState {
    Missing,
    /// An interrupted restore has created the bucket, but has not given it its permissions.
    AwaitsAccess,
    /// An interrupted restore has given the bucket its permissions, but not all its objects.
    AwaitsObjects,
    /// The bucket `default` that a new store begins with, and that nobody has used.
    Unused,
    InUse,
}

/// How the restore treats a bucket; `None` leaves it out. `Create` gives the bucket all settings
/// and access of the backup, and `Finish` completes an interrupted restore. `Compare` needs
/// `--overwrite` for a change of settings or access, and `ObjectsOnly` never makes one.
fn choose_treatment(
    folder: FolderKind,
    request: Request,
    target: TargetState,
) -> Option<Treatment> {
    Some(match (folder, request, target) {
        // A bucket that does not exist has no lost objects.
        (_, Request::LostData, TargetState::Missing) => return None,
        (_, Request::LostData, _) | (FolderKind::Plain, ..) => Treatment::ObjectsOnly,
        // Nobody can have withdrawn access from these buckets, so they get all access of the
        // backup.
        (_, _, TargetState::Missing | TargetState::AwaitsAccess)
        | (FolderKind::Backup, Request::WholeBucket, TargetState::Unused) => Treatment::Create,
        (_, _, TargetState::AwaitsObjects) => Treatment::Finish,
        (FolderKind::DamagedBackup, ..) | (_, Request::Objects, _) => Treatment::ObjectsOnly,
        (FolderKind::Backup, Request::WholeBucket | Request::OtherName, _) => Treatment::Compare,
    })
}

/// Of several options, the one that restores least decides.
fn classify_request(args: &RestoreArgs) -> Request {
    if args.lost {
        Request::LostData
    } else if args.prefix.is_some() || args.objects_only {
        Request::Objects
    } else if args.to.is_some() {
        Request::OtherName
    } else {
        Request::WholeBucket
    }
}

/// Gives each bucket of the folder its treatment, and returns the inventory of those that are
/// restored. It also adds the settings of the receiving buckets to `target`, the inventory of the
/// cluster.
pub fn place_buckets(
    contents: FolderContents,
    target: &mut Inventory,
    cluster: &S3Store,
    args: &RestoreArgs,
) -> Inventory {
    let FolderContents { kind, mut inventory, later_states } = contents;
    let request = classify_request(args);
    for mut bucket in std::mem::take(&mut inventory.buckets) {
        let state = match examine_target(&bucket, target, cluster) {
            Ok(state) => state,
            Err(reason) => {
                inventory.notes.report_omission(format!("bucket {}: {reason}", bucket.name()));
                continue;
            }
        };
        let Some(treatment) = choose_treatment(kind, request, state) else { continue };
        bucket.treatment = treatment;
        match (treatment, later_states.get(&bucket.id)) {
            (Treatment::Create, Some(later)) if !args.overwrite => {
                keep_withdrawals(&mut bucket, later)
            }
            // The bucket's hints are about its permissions and aliases. `ObjectsOnly` changes
            // neither, so the hints would mislead.
            (Treatment::ObjectsOnly, _) => bucket.notes.hints.clear(),
            (Treatment::Create | Treatment::Finish | Treatment::Compare, _) => {}
        }
        if args.objects_only && request == Request::Objects {
            // Only a sound backup of this very bucket tells which settings the bucket had.
            let knows_settings = kind == FolderKind::Backup && args.to.is_none();
            if knows_settings
                && treatment == Treatment::ObjectsOnly
                && let Some(position) = find_target_bucket(&bucket, target)
            {
                objects_only::note_risky_settings(&mut bucket, &target.buckets[position]);
            }
            objects_only::withhold_access(&mut bucket);
        }
        inventory.buckets.push(bucket);
    }
    inventory
}

/// Finds the cluster's bucket that would receive `bucket`, reads its settings into `target`, and
/// tells its state. A restore gives its new buckets temporary aliases, its *marks*. A bucket that
/// still has a mark is the work of an interrupted restore.
fn examine_target(
    bucket: &InventoryBucket,
    target: &mut Inventory,
    cluster: &S3Store,
) -> Result<TargetState, String> {
    let Some(position) = find_target_bucket(bucket, target) else {
        return Ok(TargetState::Missing);
    };
    let is_store_empty = !target.buckets.iter().any(InventoryBucket::may_have_objects);
    let existing = &mut target.buckets[position];
    existing.settings = read_from_cluster(&cluster.bucket(&existing.id), Purpose::Restore)?;
    // An empty store is not always a new one. If the bucket has the same ID as in the backup, this
    // is the old store, and somebody has deleted its objects.
    let is_new_store = is_store_empty && existing.id != bucket.id;
    Ok(if existing.aliases.contains(&mark::build_access_mark(&bucket.name())) {
        TargetState::AwaitsAccess
    } else if existing.aliases.contains(&mark::build_creation_mark(&bucket.name())) {
        TargetState::AwaitsObjects
    } else if is_new_store && is_untouched_default(existing) {
        TargetState::Unused
    } else {
        TargetState::InUse
    })
}

/// Whether this is the bucket `default`, without any setting that the first start of a store does
/// not make.
fn is_untouched_default(bucket: &InventoryBucket) -> bool {
    bucket.aliases == [DEFAULT_BUCKET]
        && bucket.settings.is_empty()
        && bucket.public_prefixes.is_none()
        && (bucket.max_size, bucket.max_objects) == (None, None)
}

#[cfg(test)]
mod tests {
    use super::{FolderKind::*, Request::*, TargetState::*, *};

    #[test]
    fn only_a_bucket_that_nobody_has_used_gets_the_access_of_the_backup() {
        let [create, finish, compare, objects] =
            [Treatment::Create, Treatment::Finish, Treatment::Compare, Treatment::ObjectsOnly]
                .map(Some);
        let columns = [Missing, AwaitsAccess, AwaitsObjects, Unused, InUse];
        for (folder, request, treatments) in [
            (Backup, WholeBucket, [create, create, finish, create, compare]),
            (Backup, OtherName, [create, create, finish, compare, compare]),
            (Backup, Objects, [create, create, finish, objects, objects]),
            (Backup, LostData, [None, objects, objects, objects, objects]),
            (DamagedBackup, WholeBucket, [create, create, finish, objects, objects]),
            (DamagedBackup, OtherName, [create, create, finish, objects, objects]),
            (DamagedBackup, Objects, [create, create, finish, objects, objects]),
            (DamagedBackup, LostData, [None, objects, objects, objects, objects]),
            (Plain, WholeBucket, [objects; 5]),
            (Plain, OtherName, [objects; 5]),
            (Plain, Objects, [objects; 5]),
            (Plain, LostData, [None, objects, objects, objects, objects]),
        ] {
            let chosen = columns.map(|target| choose_treatment(folder, request, target));
            assert_eq!(chosen, treatments, "{folder:?} {request:?}");
        }
    }
}
