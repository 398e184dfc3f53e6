//! A backup as the source of a restore: describes the buckets and access keys of one run as an
//! *inventory*, the list that the restore then compares with the cluster.
//!
//! A *run* is one execution of `mews backup`. Its file has a *state* for each bucket: the settings
//! and permissions, and the name of the bucket's folder in the backup.

use std::{cmp::Ordering, rc::Rc};

use mews_admin_api::api::{
    BucketRecord, GrantRecord, ListBucketRecordsResponse, PrefixGrantRecord,
};
use mews_backup::{BucketState, Catalog, Folder, RunRecord, is_taken_by_stranger};
use mews_base::{plural::format_count, shell::quote};

use super::{
    args::RestoreArgs,
    consent::{RunOrigin, find_consent},
    exposure,
    keys::select_keys,
    placement::{FolderContents, FolderKind},
    policy::rename_policy,
    repetition::check_age,
    run::{
        SelectedRun, add_stranded_buckets, advise_largest_run, advise_runs, check_overwrite,
        note_omissions, read_earlier_runs, select_run,
    },
};
use crate::{
    admin::{Client, prefix::warn_of_odd_prefixes},
    backup::{fetch_buckets, strip_marks},
    failure::Failure,
    transfer::{
        model::{
            cluster::{ClusterBucket, ClusterInventory},
            exclusion::Exclusions,
            grant::{Grant, Permissions},
            inventory::{Inventory, InventoryKey, SourceBucket},
            notes::Notes,
            options::AccessConsent,
            placement::ReaderLimit,
            setting::{LIFECYCLE, NOTIFICATIONS, OBJECT_LOCK, Setting, SettingKind},
            source::{FileBucket, FileOrigin, ObjectSource},
            version::ObjectFeatures,
        },
        plan::pairing::find_restored_bucket,
        read::folder::list_keys,
    },
};

/// Opens the backup, and describes what the arguments select from it. `target` is the cluster's
/// inventory.
pub fn read_backup(
    client: &Client,
    args: &RestoreArgs,
    exclude: &Exclusions,
    target: &ClusterInventory,
) -> Result<FolderContents, Failure> {
    let folder = Rc::new(Folder::open_for_reading(&args.dir).map_err(Failure::failed)?);
    let mut inventory = Inventory { is_complete: true, ..Inventory::default() };
    let mut run_notes = Notes::default();
    let mut run = select_run(&folder, args.at.as_deref(), &mut run_notes)?;
    add_stranded_buckets(&folder, &mut run.record, &args.bucket, &mut run_notes)?;
    let states = select_states(&folder, &run.record, args)?;
    // `--lost` takes contents from any run, so the damage and the omissions of the selected run do
    // not matter.
    if !args.lost {
        note_omissions(&folder, &states, &mut run_notes);
        inventory.notes = run_notes;
    }
    let number = run.record.number;
    let store = fetch_buckets(client)?;
    let origin = RunOrigin {
        is_last_run: folder.find_last_run().map_err(Failure::failed)? == Some(number),
        is_other_store: folder
            .find_cluster_id(&run.record)
            .is_some_and(|id| id != store.cluster_id),
        has_target_objects: target.buckets.iter().any(ClusterBucket::may_have_objects),
    };
    let consent = find_consent(args, Some(origin));
    if args.keys {
        inventory.keys = select_keys(&folder, number, target, consent, &mut inventory.notes)?;
    }
    let reader =
        RunReader { folder: &folder, run: &run, args, exclude, target, store: &store, consent };
    let mut restored = Vec::new();
    let mut limits = Vec::new();
    for state in states {
        if let Some((bucket, limit)) = reader.read_bucket(state, &mut inventory)? {
            inventory.buckets.push(bucket);
            limits.push(Some(limit));
            restored.push(state);
        }
    }
    check_age(client, (&folder, number), (&inventory.buckets, target), args)?;
    check_overwrite(&folder, &run, &restored, args)?;
    if !args.bucket.is_empty() {
        let buckets = &inventory.buckets;
        inventory.keys.retain(|key| buckets.iter().any(|bucket| bucket.mentions_key(&key.id)));
    }
    if args.bucket.is_empty() {
        note_expired_buckets(&run.record, exclude, &mut inventory.notes);
    }
    Ok(FolderContents {
        kind: if run.is_rebuilt { FolderKind::DamagedBackup } else { FolderKind::Backup },
        inventory,
        limits,
        consent,
    })
}

/// Reports the buckets that a run once had, but whose objects of that time the backup has deleted
/// as too old. Buckets that the user has excluded are not reported.
fn note_expired_buckets(run: &RunRecord, exclude: &Exclusions, notes: &mut Notes) {
    for state @ BucketState { folder, .. } in &run.expired_buckets {
        if !exclude.excludes_bucket(folder, &convert_state(state).list_pattern_names()) {
            notes.report_omission(format!(
                "bucket {folder}: it has expired from run {}",
                run.number
            ));
        }
    }
}

/// Converts the buckets of the selected run.
struct RunReader<'a> {
    folder: &'a Rc<Folder>,
    run: &'a SelectedRun,
    args: &'a RestoreArgs,
    exclude: &'a Exclusions,
    /// The inventory of the cluster.
    target: &'a ClusterInventory,
    /// The cluster's ID and its buckets, with their creators.
    store: &'a ListBucketRecordsResponse,
    consent: AccessConsent,
}

impl RunReader<'_> {
    /// Returns one bucket, and how public its objects may become. `None` if it is excluded, or
    /// would go into the wrong bucket. The inventory gets the notes, and the keys that the bucket
    /// needs.
    fn read_bucket(
        &self,
        state: &BucketState,
        inventory: &mut Inventory,
    ) -> Result<Option<(SourceBucket, ReaderLimit)>, Failure> {
        let args = self.args;
        let files = Rc::new(self.locate_files(state));
        let mut bucket = convert_state(state);
        bucket.object_source = Some(ObjectSource::Files(files.clone()));
        let mut limit =
            ReaderLimit { readers: bucket.find_access().find_readers(), is_final: false };
        // Without the bucket's settings, it is unknown whether the ACLs of its objects had any
        // effect.
        bucket.features.has_acls = !self.run.is_rebuilt;
        if let Some(name) = &args.to {
            rename_bucket(&mut bucket, name);
        }
        if !args.lost {
            resolve_grants(&mut bucket, &mut inventory.keys, self.target, args);
        }
        // A restore that has withheld a bucket's access key has given it this name. The next one,
        // which brings the key, must find the same bucket.
        let spare_name = state.folder.replace('~', "-");
        let has_spare_name = bucket.aliases.is_empty()
            && self.target.buckets.iter().any(|other| other.aliases.contains(&spare_name));
        if has_spare_name || !has_usable_name(&bucket, &inventory.keys) {
            bucket.aliases.push(spare_name);
            bucket.notes.hint("it gets this name, because it has no other in the cluster");
        }
        if self.exclude.excludes_bucket(&bucket.name(), &bucket.list_pattern_names())
            || !self.admit_target(state, &bucket, &mut inventory.notes)
            || !self.admit_objects(state, &mut inventory.notes)?
        {
            return Ok(None);
        }
        if !args.lost {
            let existing = find_restored_bucket(&bucket, self.target);
            rename_policy(&mut bucket, existing.map(|position| &self.target.buckets[position]));
            let exposure = match state.objects {
                Some(recorded) if self.has_surplus(state, recorded) => {
                    inventory.notes.report_omission(format!(
                        "bucket {}: its catalog has objects that were deleted before this run, so \
                         they come back too. See `mews backup verify`",
                        bucket.name()
                    ));
                    Some(exposure::Exposure::default())
                }
                None if !self.run.is_rebuilt => self.find_exposure(state, &limit)?,
                Some(_) | None => None,
            };
            if let Some(exposure) = exposure {
                // Even a restore that gives no access must keep these objects out of a bucket that
                // is public now.
                limit = ReaderLimit { is_final: true, ..ReaderLimit::default() };
                if args.wants_access() {
                    bucket = exposure::close_bucket(bucket, exposure);
                }
            }
            inventory
                .notes
                .append(format_args!("bucket {}", bucket.name()), &self.note_state(state, &files));
        }
        Ok(Some((bucket, limit)))
    }

    /// Returns whether the objects in the folder of a bucket may go into that bucket. If not, the
    /// notes get the reason. After another key has reused a name, the folder has the objects of the
    /// former bucket until a run has fully listed the new one.
    fn admit_objects(&self, state: &BucketState, notes: &mut Notes) -> Result<bool, Failure> {
        if state.objects.is_some() || self.args.to.is_some() || self.args.lost {
            return Ok(true);
        }
        let cluster_id = self.folder.find_cluster_id(&self.run.record);
        for run in read_earlier_runs(self.folder, self.run.record.number)?.flatten() {
            let same = run.buckets.iter().find(|other| other.folder == state.folder);
            // The search ends at a run of another store, because a different creator proves nothing
            // there. For example, each store creates `default` with its own first key.
            let Some(same) = same.filter(|_| self.folder.find_cluster_id(&run) == cluster_id)
            else {
                break;
            };
            if is_taken_by_stranger(&same.bucket, &state.bucket) {
                notes.report_omission(format!(
                    "bucket {}: not restored, because another key has reused this name, and this \
                     run still has objects of the former bucket. Restore it with --bucket and --to",
                    state.folder
                ));
                return Ok(false);
            } else if same.objects.is_some() {
                break;
            }
        }
        Ok(true)
    }

    /// Whether the catalog has more versions than the run has `recorded`, as in a copy of the
    /// backup that has kept an expired file. The listing of the objects reports an unreadable
    /// catalog.
    fn has_surplus(&self, state: &BucketState, recorded: u64) -> bool {
        let catalog = Catalog::open(self.folder, &state.folder);
        let compared = catalog.and_then(|it| it.compare_lines(self.run.record.number, recorded));
        compared.is_ok_and(Ordering::is_gt)
    }

    /// Whether a bucket that the run has not fully listed was less public at its last full listing.
    fn find_exposure(
        &self,
        state: &BucketState,
        limit: &ReaderLimit,
    ) -> Result<Option<exposure::Exposure>, Failure> {
        let earlier = read_earlier_runs(self.folder, self.run.record.number)?.map(|run| {
            let run = run?;
            let same = run.buckets.iter().find(|other| other.folder == state.folder)?;
            let readers = convert_state(same).find_access().find_readers();
            Some(exposure::EarlierState {
                run: run.number,
                readers,
                is_listed: same.objects.is_some(),
            })
        });
        Ok(exposure::find_exposure(&limit.readers, earlier))
    }

    /// Describes where the restore reads the objects of a bucket: in which backup and run, and with
    /// which prefix.
    fn locate_files(&self, state: &BucketState) -> FileBucket {
        let origin = FileOrigin::Backup {
            folder: self.folder.clone(),
            run: self.run.record.number,
            state: state.clone().into(),
        };
        FileBucket { origin, prefix: self.args.prefix.clone().unwrap_or_default() }
    }

    /// Returns whether `bucket` may go into the cluster's bucket of its name, which may be another
    /// one than in the backup. If not, the notes get the reason.
    fn admit_target(&self, state: &BucketState, bucket: &SourceBucket, notes: &mut Notes) -> bool {
        let existing = find_restored_bucket(bucket, self.target).map(|at| &self.target.buckets[at]);
        let Some(existing) = existing.filter(|it| it.id != bucket.id && self.args.to.is_none())
        else {
            return true;
        };
        let name = &state.folder;
        // For example, `photos` was deleted, and `public` was renamed to `photos`. The objects of
        // the two must not be mixed.
        let RunRecord { buckets, expired_buckets, backup, .. } = &self.run.record;
        let mut others = buckets.iter().chain(expired_buckets);
        if let Some(heir) = others.find(|other| other.bucket.id == existing.id) {
            notes.report_omission(format!(
                "bucket {name}: the former bucket {} has this name now. Restore it with --bucket \
                 and --to",
                heir.folder
            ));
            return false;
        }
        // A different creator is suspicious only within one store: each store creates `default`
        // with its own first key, for example. `--lost` needs no check either, because it only
        // heals contents that the bucket has had.
        let is_same_store =
            backup.as_ref().is_some_and(|it| it.cluster_id == self.store.cluster_id);
        if !is_same_store || self.args.lost || self.consent == AccessConsent::Given {
            return true;
        }
        let record = self.store.buckets.iter().find(|record| record.id == existing.id);
        let creator = record.and_then(|record| record.creator.as_ref());
        let Some(creator) =
            creator.filter(|it| exposure::is_stranger(it, existing, &convert_state(state)))
        else {
            return true;
        };
        let key = format!("key {} ({})", creator.access_key_id, creator.name);
        notes.report_omission(format!(
            "bucket {name}: not restored, because {key}, which had no permission on it, has \
             created another bucket of this name. Restore it with --bucket and --to"
        ));
        if self.args.wants_access() {
            notes.withhold_access(format!("bucket {name}: copy its objects into that of {key}"));
        }
        false
    }

    /// Notes where a bucket is not what the user may expect of this run: incomplete, older, or
    /// empty.
    fn note_state(&self, state: &BucketState, files: &FileBucket) -> Notes {
        let args = self.args;
        let run = self.run.record.number;
        let mut notes = Notes::default();
        if state.objects.is_none() && !self.run.is_rebuilt {
            notes.report_omission(
                "this run has not seen all its objects. The others are as in the run before",
            );
        }
        if state.copied_in_run < run {
            let copied = state.copied_in_run;
            notes.hint(format!("as of run {copied}, because later runs have left it out"));
        }
        let is_named_by_user = args.prefix.is_some() || !args.bucket.is_empty();
        // An error of the listing is ignored here. The comparison of the objects meets and reports
        // it.
        if is_named_by_user && list_keys(files).is_ok_and(|mut keys| keys.next().is_none()) {
            warn_of_odd_prefixes(&state.folder, &args.prefix);
            let path = format!("{}/{}", state.folder, files.prefix);
            let text = format!(
                "run {run} has no objects in {path}. Find their run for --at with: mews backup find {} {}",
                quote(&args.dir.to_string_lossy()),
                quote(&path)
            );
            // An empty bucket is worth restoring. An empty prefix means that the user gets nothing
            // back.
            if args.prefix.is_some() { notes.report_omission(text) } else { notes.hint(text) }
        }
        notes
    }
}

/// Whether the bucket gets any name in the cluster: a global alias, or a local alias of an access
/// key that the cluster will have. `keys` are the access keys of the restore.
fn has_usable_name(bucket: &SourceBucket, keys: &[InventoryKey]) -> bool {
    let is_withheld = |id: &String| keys.iter().any(|key| key.id == *id && key.is_withheld);
    let gives_name = |grant: &Grant| !grant.aliases.is_empty() && !is_withheld(&grant.key);
    !bucket.aliases.is_empty() || bucket.grants.iter().any(gives_name)
}

/// The buckets of a run that `--bucket` selects. Fails if the run lacks one of them.
fn select_states<'a>(
    folder: &Folder,
    run: &'a RunRecord,
    args: &RestoreArgs,
) -> Result<Vec<&'a BucketState>, Failure> {
    let number = run.number;
    for name in &args.bucket {
        if run.buckets.iter().any(|state| state.is_named(name)) {
            continue;
        }
        let (reason, other) = if run.expired_buckets.iter().any(|state| state.is_named(name)) {
            (format!("the bucket {name} has expired from run {number}"), "a later")
        } else {
            (format!("run {number} has no bucket {name}"), "an earlier")
        };
        let advice = advise_largest_run(folder, name, args)
            .unwrap_or_else(|| format!("Choose {other} one with --at. {}", advise_runs(&args.dir)));
        return Err(Failure::Failed(format!("{reason}. {advice}")));
    }
    if run.buckets.is_empty() {
        return Err(Failure::Failed(format!(
            "run {number} has no buckets. Choose an earlier one with --at. {}",
            advise_runs(&args.dir)
        )));
    }
    let is_selected = |state: &&BucketState| {
        args.bucket.is_empty() || args.bucket.iter().any(|name| state.is_named(name))
    };
    let selected: Vec<_> = run.buckets.iter().filter(is_selected).collect();
    // A run with `--bucket` keeps the states of all other folders. So after a bucket was renamed,
    // the run also has an outdated state of that bucket, under the old name.
    let is_outdated = |state: &BucketState| {
        selected.iter().any(|other| {
            other.bucket.id == state.bucket.id && other.copied_in_run > state.copied_in_run
        })
    };
    let states: Vec<_> = selected.iter().copied().filter(|state| !is_outdated(state)).collect();
    if (args.to.is_some() || args.prefix.is_some()) && states.len() > 1 {
        return Err(Failure::usage("--to and --prefix need one bucket. Name it with --bucket"));
    }
    Ok(states)
}

/// Converts the state of a bucket in the backup into the form that a transfer works with.
fn convert_state(state: &BucketState) -> SourceBucket {
    // The backup may have recorded the aliases that mark an unfinished restore. They are removed,
    // so that the restored bucket does not get them as names.
    let mut record = state.bucket.clone();
    strip_marks(&mut record);
    // Each field is named, so a restore cannot overlook a new one.
    let BucketRecord {
        id,
        global_aliases,
        grants,
        max_size,
        max_objects,
        public_prefixes,
        settings,
        creator,
    } = record;
    let mut bucket = SourceBucket {
        id,
        aliases: global_aliases,
        grants: grants.iter().map(convert_grant).collect(),
        max_size,
        max_objects,
        public_prefixes,
        creator,
        features: ObjectFeatures { has_attributes: true, has_acls: true, ..Default::default() },
        ..SourceBucket::default()
    };
    // Messages use the first alias. That should be the name which the user sees in the backup.
    bucket.aliases.sort_by_key(|alias| *alias != state.folder);
    for (parameter, document) in settings {
        match SettingKind::list_documents().find(|kind| kind.name() == parameter) {
            Some(kind) => bucket.settings.push(Setting { kind, document }),
            None => bucket
                .notes
                .report_omission(format!("this release does not know its setting {parameter}")),
        }
    }
    bucket
}

fn convert_grant(grant: &GrantRecord) -> Grant {
    let convert_prefix = |part: &PrefixGrantRecord| {
        (part.prefix.clone(), Permissions { read: part.read, write: part.write, owner: false })
    };
    Grant {
        key: grant.access_key_id.clone(),
        permissions: Permissions { read: grant.read, write: grant.write, owner: grant.owner },
        prefixes: grant.prefixes.iter().map(convert_prefix).collect(),
        aliases: grant.local_aliases.clone(),
    }
}

/// Turns a bucket into a harmless copy with another name, for `--to`. Nobody has access to the
/// copy, no rule deletes its objects, it sends no events, and no lock keeps the user from deleting
/// it again.
fn rename_bucket(bucket: &mut SourceBucket, name: &str) {
    bucket.former_names = bucket.list_pattern_names();
    // With its ID, the transfer would find the original bucket, and restore into that.
    bucket.id = String::new();
    bucket.aliases = vec![name.to_owned()];
    bucket.grants = Vec::new();
    bucket.creator = None;
    bucket.close_public_access();
    bucket.features.drops_locks = true;
    for kind in [LIFECYCLE, NOTIFICATIONS, OBJECT_LOCK] {
        bucket.skip_setting(kind);
    }
}

/// Drops the permissions of the access keys that neither the restore nor the cluster has, and notes
/// that. With `--keys`, it is an omission, because the user expects all applications to work again.
///
/// The plan gives permissions only to the access keys in `keys`. An access key that exists only in
/// the cluster shall get its permissions, too, so it is added to `keys`. It is added exactly as the
/// cluster has it, so the plan changes nothing else about it.
fn resolve_grants(
    bucket: &mut SourceBucket,
    keys: &mut Vec<InventoryKey>,
    target: &ClusterInventory,
    args: &RestoreArgs,
) {
    let mut lacking = 0;
    for grant in std::mem::take(&mut bucket.grants) {
        if !keys.iter().any(|key| key.id == grant.key) {
            let Some(existing) = target.keys.iter().find(|key| key.id == grant.key) else {
                lacking += 1;
                continue;
            };
            if existing.disabled_reason.is_none() {
                keys.push(existing.clone());
            }
        }
        bucket.grants.push(grant);
    }
    if lacking > 0 {
        let lacking = format_count(
            lacking,
            "access key that had permissions",
            "access keys that had permissions",
        );
        if args.keys {
            bucket.notes.report_omission(format!(
                "this run and the cluster lack {lacking}. Try another run with --at, or see `mews \
                 bucket allow`"
            ));
        } else {
            let hint = format!("the cluster lacks {lacking}. See --keys, or `mews bucket allow`");
            bucket.notes.hint(hint);
        }
    }
}
