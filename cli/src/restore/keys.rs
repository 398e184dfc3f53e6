//! Chooses the access keys that `mews restore --keys` brings back.
//!
//! The owner may have replaced a secret because it had leaked, and an old run of the backup still
//! has that secret. So even a new store gets an access key unasked only if the backup's *last* run
//! has it with the same secret.

use mews_backup::{Folder, KeyRecord};
use mews_base::date;

use crate::{
    client::wall_clock,
    failure::Failure,
    transfer::model::{
        cluster::ClusterInventory, inventory::InventoryKey, notes::Notes, options::AccessConsent,
    },
};

/// The access keys as of a run. An access key that may have been rotated or deleted after that run
/// gets a `doubt`, a text that says so. `target` is the inventory of the cluster.
pub fn select_keys(
    folder: &Folder,
    run: u64,
    target: &ClusterInventory,
    consent: AccessConsent,
    notes: &mut Notes,
) -> Result<Vec<InventoryKey>, Failure> {
    let Some((number, keys)) = find_keys(folder, run, notes)? else { return Ok(Vec::new()) };
    if number == run {
        notes.hint(format!("access keys as of run {number}"));
    } else {
        // The access keys may be older than run `number`. When a run expires, the next run takes
        // over its file of access keys, if it has none of its own.
        notes.hint(format!("access keys as of run {number} or earlier; later runs lack them"));
    }
    let last_run = folder.find_last_run().map_err(Failure::failed)?.unwrap_or(run);
    // If the last run's keys are missing or damaged, it confirms no key.
    let latest = folder.read_keys(last_run).ok().flatten();
    let doubt = match latest {
        Some(_) => format!("it was changed or deleted before run {last_run}"),
        None => format!("it may have been changed or deleted since run {number}"),
    };
    let mut selected = Vec::new();
    for record in keys {
        let is_confirmed = latest.iter().flatten().any(|latest| gives_same_access(latest, &record));
        // An access key that the cluster has already needs no consent, because a restore never
        // replaces a secret in the cluster.
        let is_in_cluster = target.keys.iter().any(|key| key.id == record.access_key_id);
        let mut key = convert_key(record);
        if !is_in_cluster {
            key.doubt = if is_confirmed { None } else { Some(doubt.clone()) };
            key.is_withheld = match consent {
                AccessConsent::Missing => true,
                AccessConsent::Implied => !is_confirmed,
                AccessConsent::Given => false,
            };
        }
        selected.push(key);
    }
    Ok(selected)
}

/// Whether two records are the same key, with the same secret, expiry and right to create buckets.
fn gives_same_access(one: &KeyRecord, other: &KeyRecord) -> bool {
    one.access_key_id == other.access_key_id
        && one.secret_access_key == other.secret_access_key
        && one.expiration == other.expiration
        && one.create_bucket == other.create_bucket
}

/// Searches backwards from `run` for a run that has stored the keys. Returns its number and the
/// keys, or `None` if only damaged files were found. Fails if the backup never had keys.
fn find_keys(
    folder: &Folder,
    run: u64,
    notes: &mut Notes,
) -> Result<Option<(u64, Vec<KeyRecord>)>, Failure> {
    let mut numbers = folder.list_runs().map_err(Failure::failed)?;
    numbers.retain(|number| *number < run);
    // The keys have a file of their own, which may exist even if the run's main file is lost.
    numbers.push(run);
    let mut is_damaged = false;
    for number in numbers.into_iter().rev() {
        match folder.read_keys(number) {
            Ok(Some(keys)) => return Ok(Some((number, keys))),
            Ok(None) => {}
            Err(error) => {
                is_damaged = true;
                notes.report_omission(format!("access keys of run {number}: {error}"));
            }
        }
    }
    let missing = "the backup has no access keys, because it was made without --keys. Restore \
         without --keys, and create new ones";
    if is_damaged { Ok(None) } else { Err(Failure::failed(missing)) }
}

/// Converts a key of the backup. If it has expired meanwhile, it counts as disabled.
fn convert_key(key: KeyRecord) -> InventoryKey {
    let has_passed = |time: &String| date::parse_iso8601(time.as_bytes()) < Some(wall_clock());
    let has_expired = key.expiration.as_ref().is_some_and(has_passed);
    InventoryKey {
        id: key.access_key_id,
        name: key.name,
        secret: key.secret_access_key,
        creates_buckets: key.create_bucket,
        quotas: (key.max_size, key.max_objects),
        disabled_reason: if has_expired { Some("it has expired".to_owned()) } else { None },
        expiration: key.expiration,
        ..InventoryKey::default()
    }
}
