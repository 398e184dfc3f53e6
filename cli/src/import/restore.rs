//! `mews restore`: an import whose source is a backup, or an ordinary folder.

use std::{
    path::{Path, PathBuf},
    rc::Rc,
};

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::api::GrantRecord;
use mews_backup::{BucketState, Folder, KeyRecord, RunRecord};
use mews_base::{date, span, time::Timestamp};
use mews_domain::bucket::name;

use super::{
    args::CommonArgs,
    files::{FileBucket, FileOrigin},
    garage,
    inventory::{
        Grant, Inventory, InventoryBucket, InventoryKey, Notes, ObjectFeatures, Permissions,
    },
    plan::find_target_bucket,
    settings::{LIFECYCLE, NOTIFICATIONS, OBJECT_LOCK, Setting, list_cluster_kinds},
    source::ObjectSource,
    transfer_inventory,
    unfinished::{build_mark, is_mark},
};
use crate::{
    admin::{
        Client, Output,
        value::{format_count, format_time},
    },
    backup,
    client::wall_clock,
    failure::Failure,
};

/// Restore buckets and objects from a backup, or upload an ordinary folder. Repeated, it copies only what the cluster lacks.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "restore",
    example = "Restore everything, also the access keys:\n  {command_name} /mnt/usb/mews --keys",
    example = "Bring a folder back as it was two days ago:\n  {command_name} /mnt/usb/mews \
               --bucket photos --prefix 2026/ --at 2d",
    example = "Try a restore, into a new private bucket:\n  {command_name} /mnt/usb/mews --bucket \
               photos --to photos-test",
    example = "Upload an ordinary folder:\n  {command_name} ~/Pictures --to photos",
    note = "No object of the cluster is deleted. Lines that begin with ! name what stays different \
            from the backup.",
    error_code(0, "Objects and settings are as in the backup."),
    error_code(
        1,
        "Failure, or something stays different. With --diff: also if there is something to restore."
    ),
    error_code(2, "Usage error, or a missing confirmation.")
)]
pub struct RestoreArgs {
    /// the folder of the backup, or an ordinary folder
    #[argh(positional)]
    dir: PathBuf,
    /// bucket to restore; can be repeated (default: all buckets)
    #[argh(option)]
    bucket: Vec<String>,
    /// restore only the keys with this prefix, and no settings of an existing bucket
    #[argh(option)]
    prefix: Option<String>,
    /// the number of a run, or the last run before a time such as 2026-12-24, 2026-12-24T18:00:00+01:00 or 2d (ago); a time without a zone is UTC (default: the last run)
    #[argh(option, arg_name = "run")]
    at: Option<String>,
    /// restore one bucket under this name, without its permissions, public access, locks and lifecycle rules (default for an ordinary folder: its name)
    #[argh(option, arg_name = "bucket")]
    to: Option<String>,
    /// restore the access keys. A cluster that has deleted a key refuses its ID
    #[argh(switch)]
    keys: bool,
    /// skip the buckets, or the objects as BUCKET/KEY, that match this pattern with * and ?; can be repeated
    #[argh(option, arg_name = "pattern")]
    exclude: Vec<String>,
    /// number of objects copied at the same time (default 16)
    #[argh(option, default = "16")]
    connections: usize,
    /// show what a restore would do, without changing anything
    #[argh(switch)]
    diff: bool,
    /// let the backup win over the cluster: replace newer objects, and different settings and permissions
    #[argh(switch)]
    overwrite: bool,
    /// skip the confirmation
    #[argh(switch)]
    yes: bool,
}

/// `mews restore`.
pub fn run_restore(client: Client, args: RestoreArgs) -> Result<Output, Failure> {
    let mut common = CommonArgs {
        bucket: Vec::new(),
        exclude: args.exclude.clone(),
        endpoint: None,
        connections: args.connections,
        diff: args.diff,
        verify: false,
        overwrite: args.overwrite,
        ignore_etags: false,
        yes: args.yes,
    };
    backup::check_connections(args.connections)?;
    if let Some(Err(invalid)) = args.to.as_deref().map(name::check) {
        return Err(Failure::Usage(format!("--to: invalid bucket name: {}", invalid.rule)));
    }
    let cluster = client.open_store()?;
    let target = garage::fetch_responses(&client)?.to_inventory(&cluster);
    let source = match Folder::is_backup(&args.dir) {
        true => read_backup(&args, &target)?,
        false => read_plain_folder(&args)?,
    };
    // Patterns may also call a renamed bucket by its old name.
    if let ([old], Some(new)) = (&args.bucket[..], &args.to) {
        let rests =
            args.exclude.iter().filter_map(|pattern| pattern.strip_prefix(&format!("{old}/")));
        common.exclude.extend(rests.map(|rest| format!("{new}/{rest}")));
    }
    transfer_inventory(&client, cluster, (source, target), common)
}

fn read_plain_folder(args: &RestoreArgs) -> Result<Inventory, Failure> {
    let shown = args.dir.display();
    let check = |dir: PathBuf| Ok((std::fs::read_dir(&dir)?.next().is_none(), dir));
    let (is_empty, dir) = args.dir.canonicalize().and_then(check).map_err(|error| {
        Failure::Failed(format!("{shown}: {error}. Check the path, and that its disk is mounted"))
    })?;
    if let Some(backup) = dir.ancestors().find(|above| Folder::is_backup(above)) {
        let backup = mews_base::shell::quote(&backup.to_string_lossy());
        return Err(Failure::Failed(format!(
            "{shown} is inside a backup, which also has the metadata. Use: mews restore {backup} \
             --bucket BUCKET --prefix PREFIX"
        )));
    } else if is_empty {
        return Err(Failure::Failed(format!("{shown} is empty. Check that its disk is mounted")));
    } else if args.at.is_some() || args.keys || args.bucket.len() + args.to.iter().len() > 1 {
        return Err(Failure::Failed(format!(
            "{shown} is no backup: it lacks the folder .mews. To upload it, name only its bucket, \
             with --to"
        )));
    }
    let own_name = || dir.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let name = args.to.clone().or_else(|| args.bucket.first().cloned()).unwrap_or_else(own_name);
    if name::check(&name).is_err() {
        return Err(Failure::Usage(format!(
            "{name} is no valid name for a bucket. Choose one with --to"
        )));
    }
    let mut notes = Notes::default();
    notes.hint(format!(
        "{shown} is an ordinary folder, no backup. Its files become objects of the bucket {name}"
    ));
    let access = Some(build_source(FileOrigin::Plain(dir), args));
    let bucket =
        InventoryBucket { aliases: vec![name], access, is_partial: true, ..Default::default() };
    Ok(Inventory { buckets: vec![bucket], is_restore: true, notes, ..Inventory::default() })
}

fn build_source(origin: FileOrigin, args: &RestoreArgs) -> ObjectSource {
    let prefix = args.prefix.clone().unwrap_or_default();
    ObjectSource::Files(Rc::new(FileBucket { origin, prefix }))
}

fn read_backup(args: &RestoreArgs, target: &Inventory) -> Result<Inventory, Failure> {
    let folder = Rc::new(Folder::open_for_reading(&args.dir).map_err(Failure::failed)?);
    let mut source = Inventory { is_complete: true, is_restore: true, ..Inventory::default() };
    let run = select_run(&folder, args.at.as_deref(), &mut source.notes)?;
    let states = select_states(&run, args)?;
    source.keys = if args.keys { read_keys(&folder, run.number)? } else { Vec::new() };
    for state in states {
        let mut bucket = to_inventory_bucket(state);
        let origin = FileOrigin::Backup {
            folder: folder.clone(),
            run: run.number,
            state: state.clone().into(),
        };
        bucket.access = Some(build_source(origin, args));
        if let Some(name) = &args.to {
            rename_bucket(&mut bucket, name);
        }
        resolve_grants(&mut bucket, &mut source.keys, target);
        if bucket.aliases.is_empty() && bucket.grants.iter().all(|it| it.aliases.is_empty()) {
            bucket.aliases.push(state.folder.replace('~', "-"));
            bucket.notes.hint("it gets this name, because it has no other in the cluster");
        }
        let existing = find_target_bucket(&bucket, target).map(|at| &target.buckets[at]);
        bucket.is_unfinished =
            existing.is_none_or(|it| it.aliases.contains(&build_mark(&bucket.name())));
        bucket.is_partial = args.prefix.is_some() && !bucket.is_unfinished;
        if bucket.is_partial {
            bucket.notes.hints.clear();
        }
        note_state(&mut bucket, state, run.number, args)?;
        source.buckets.push(bucket);
    }
    if !args.bucket.is_empty() {
        source.keys.retain(|key| source.buckets.iter().any(|it| it.mentions_key(&key.id)));
    }
    Ok(source)
}

/// Tells where a bucket is not what the user may expect of this run.
fn note_state(
    bucket: &mut InventoryBucket,
    state: &BucketState,
    run: u64,
    args: &RestoreArgs,
) -> Result<(), Failure> {
    if state.objects.is_none() {
        bucket
            .notes
            .omit("this run has not seen all its objects. The others are as in the run before");
    }
    if state.copied_in_run < run {
        bucket.notes.hint(format!(
            "as of run {}, because later runs have left it out",
            state.copied_in_run
        ));
    }
    let Some(ObjectSource::Files(files)) = &bucket.access else { return Ok(()) };
    let is_selected = args.prefix.is_some() || !args.bucket.is_empty();
    if is_selected && files.list_keys().map_err(Failure::failed)?.next().is_none() {
        let text = format!(
            "run {run} has no objects in {}/{}. Earlier runs may have; see --at",
            state.folder, files.prefix
        );
        if args.prefix.is_some() { bucket.notes.omit(text) } else { bucket.notes.hint(text) }
    }
    Ok(())
}

/// The run that `--at` names.
enum RunChoice {
    Number(u64),
    Before(Timestamp),
}

fn parse_choice(text: &str, now: Timestamp) -> Option<RunChoice> {
    let text = text.trim();
    if let Ok(number) = text.parse() {
        return Some(RunChoice::Number(number));
    }
    let written = text.replacen(' ', "T", 1);
    let complete = |end| date::parse_iso8601(format!("{written}{end}").as_bytes());
    // A time that lacks its last digits includes the whole second, minute or day.
    let endings = [".999Z", ":59.999Z", "T23:59:59.999Z"];
    let time = complete("").map(|it| Timestamp(it.0 + if text.contains('.') { 0 } else { 999 }));
    let ago = || span::parse(text.trim_end_matches("ago")).map(|ago| now.before(ago));
    time.or_else(|| endings.into_iter().find_map(complete)).or_else(ago).map(RunChoice::Before)
}

fn select_run(folder: &Folder, at: Option<&str>, notes: &mut Notes) -> Result<RunRecord, Failure> {
    let invalid = || {
        Failure::usage(
            "--at: invalid run or time; examples: 12, 2026-12-24, 2026-12-24T18:00:00Z, 2d",
        )
    };
    let choice = at.map(|text| parse_choice(text, wall_clock()).ok_or_else(invalid)).transpose()?;
    let mut numbers = folder.list_runs().map_err(Failure::failed)?;
    if let Some(RunChoice::Number(wanted)) = choice {
        numbers.retain(|number| *number == wanted);
    }
    for number in numbers.into_iter().rev() {
        match (folder.read_run(number), &choice) {
            (Err(error), _) => notes.omit(error.to_string()),
            (Ok(run), Some(RunChoice::Before(time))) if run.start_time() > *time => {}
            (Ok(run), _) => {
                let advice =
                    if at.is_none() && number > 1 { "; --at selects an earlier one" } else { "" };
                notes.hint(format!("as of run {number}, of {}{advice}", format_time(&run.started)));
                return Ok(run);
            }
        }
    }
    let damage = notes.omissions.iter().map(|reason| format!("{reason}. ")).collect::<String>();
    Err(Failure::Failed(format!(
        "{damage}the backup has no such run. {}",
        advise_runs(folder.path())
    )))
}

fn advise_runs(dir: &Path) -> String {
    format!(
        "See its runs with: mews backup runs {}",
        mews_base::shell::quote(&dir.to_string_lossy())
    )
}

fn select_states<'a>(
    run: &'a RunRecord,
    args: &RestoreArgs,
) -> Result<Vec<&'a BucketState>, Failure> {
    let lacks = |what: String| {
        let number = run.number;
        let advice = advise_runs(&args.dir);
        Failure::Failed(format!(
            "run {number} has {what}. Choose an earlier one with --at. {advice}"
        ))
    };
    if let Some(name) =
        args.bucket.iter().find(|name| !run.buckets.iter().any(|it| it.is_named(name)))
    {
        return Err(lacks(format!("no bucket {name}")));
    } else if run.buckets.is_empty() {
        return Err(lacks("no buckets".to_owned()));
    }
    let is_selected = |state: &&BucketState| {
        args.bucket.is_empty() || args.bucket.iter().any(|name| state.is_named(name))
    };
    let states: Vec<_> = run.buckets.iter().filter(is_selected).collect();
    if (args.to.is_some() || args.prefix.is_some()) && states.len() > 1 {
        return Err(Failure::usage("--to and --prefix need one bucket. Name it with --bucket"));
    }
    Ok(states)
}

/// The keys of this run, or of the last one before it that has stored them.
fn read_keys(folder: &Folder, run: u64) -> Result<Vec<InventoryKey>, Failure> {
    let numbers = folder.list_runs().map_err(Failure::failed)?;
    let mut earlier = numbers.into_iter().rev().filter(|number| *number <= run);
    let found = earlier.find_map(|number| folder.read_keys(number).transpose());
    let missing = "the backup has no access keys, because it was made without --keys. Restore \
         without --keys, and create new ones";
    let keys = found.ok_or_else(|| Failure::failed(missing))?.map_err(Failure::failed)?;
    let has_passed = |time: &String| date::parse_iso8601(time.as_bytes()) < Some(wall_clock());
    let convert = |key: KeyRecord| InventoryKey {
        id: key.access_key_id,
        name: key.name,
        secret: key.secret_access_key,
        creates_buckets: key.create_bucket,
        quotas: (key.max_size, key.max_objects),
        disabled_reason: key.expiration.iter().any(has_passed).then(|| "it has expired".to_owned()),
        expiration: key.expiration,
        notes: Notes::default(),
    };
    Ok(keys.into_iter().map(convert).collect())
}

fn to_inventory_bucket(state: &BucketState) -> InventoryBucket {
    let record = &state.bucket;
    let to_grant = |grant: &GrantRecord| Grant {
        key: grant.access_key_id.clone(),
        permissions: Permissions { read: grant.read, write: grant.write, owner: grant.owner },
        prefixes: grant
            .prefixes
            .iter()
            .map(|it| {
                (it.prefix.clone(), Permissions { read: it.read, write: it.write, owner: false })
            })
            .collect(),
        aliases: grant.local_aliases.clone(),
    };
    let mut bucket = InventoryBucket {
        id: record.id.clone(),
        aliases: record.global_aliases.clone(),
        grants: record.grants.iter().map(to_grant).collect(),
        max_size: record.max_size,
        max_objects: record.max_objects,
        public_prefixes: record.public_prefixes.clone(),
        features: ObjectFeatures { has_attributes: true, has_acls: true, ..Default::default() },
        ..InventoryBucket::default()
    };
    bucket.aliases.retain(|alias| !is_mark(alias));
    // Messages then call it by its folder.
    bucket.aliases.sort_by_key(|alias| *alias != state.folder);
    for (parameter, document) in &record.settings {
        match list_cluster_kinds().find(|kind| kind.parameter == parameter) {
            Some(kind) => bucket.settings.push(Setting { kind, document: document.clone() }),
            None => {
                bucket.notes.omit(format!("this release does not know its setting {parameter}"))
            }
        }
    }
    bucket
}

/// A copy under another name publishes nothing, expires nothing, reports no events, and can be deleted again.
fn rename_bucket(bucket: &mut InventoryBucket, name: &str) {
    bucket.aliases = vec![name.to_owned()];
    bucket.grants = Vec::new();
    bucket.close_public_access();
    bucket.features.drops_locks = true;
    for kind in [LIFECYCLE, NOTIFICATIONS, OBJECT_LOCK] {
        bucket.replace_setting(kind, None);
        bucket.unknown_settings.push(kind);
    }
}

/// Keeps the grants of keys that are restored, or that the cluster has. It adds those to `keys`, unchanged.
fn resolve_grants(bucket: &mut InventoryBucket, keys: &mut Vec<InventoryKey>, target: &Inventory) {
    let before = bucket.grants.len();
    bucket.grants.retain(|grant| {
        if keys.iter().any(|key| key.id == grant.key) {
            return true;
        }
        let existing = target.keys.iter().find(|key| key.id == grant.key);
        keys.extend(existing.filter(|key| key.disabled_reason.is_none()).cloned());
        existing.is_some()
    });
    if let lost @ 1.. = before - bucket.grants.len() {
        let lost = format_count(
            lost as u64,
            "access key that had permissions",
            "access keys that had permissions",
        );
        bucket.notes.hint(format!("the cluster lacks {lost}. See --keys, or `mews bucket allow`"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_chosen_by_number_time_or_age() {
        let now = date::parse_iso8601(b"2026-12-28T12:00:00Z").unwrap();
        let parse = |text| match parse_choice(text, now) {
            Some(RunChoice::Number(number)) => number.to_string(),
            Some(RunChoice::Before(time)) => date::to_iso8601(time),
            None => "invalid".to_owned(),
        };
        for (text, expected) in [
            ("12", "12"),
            ("2026-12-24", "2026-12-24T23:59:59.999Z"),
            ("2026-12-24 18:00", "2026-12-24T18:00:59.999Z"),
            ("2026-12-24T18:00:05Z", "2026-12-24T18:00:05.999Z"),
            ("2026-12-24T18:00:05+01:00", "2026-12-24T17:00:05.999Z"),
            ("2026-12-24T18:00:05.250Z", "2026-12-24T18:00:05.250Z"),
            ("2d", "2026-12-26T12:00:00.000Z"),
            ("2 days ago", "2026-12-26T12:00:00.000Z"),
            ("24.12.2026", "invalid"),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
    }
}
