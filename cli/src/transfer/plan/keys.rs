//! Decides what happens to each access key of the source.
//!
//! A key is only transferred if it is safe to use. The secret of a key in the cluster is never
//! replaced, and a key that is disabled or expired at the source does not become usable in the
//! cluster.

use mews_base::{date, shell::quote};

use super::transfer_plan::TransferPlan;
use crate::{
    admin::change::Change,
    client::wall_clock,
    transfer::model::{cluster::ClusterInventory, inventory::InventoryKey},
};

#[derive(Debug, PartialEq, Eq)]
enum KeyVerdict {
    /// The cluster gets the key, or has it already. The key may get permissions.
    Transfer,
    /// The cluster has another key with the same ID. Permissions would go to the wrong person.
    OtherSecret,
    /// The source refuses the key for this reason, but the cluster still accepts it.
    Expire(String),
    /// The source refuses the key for this reason, and the cluster lacks or refuses it, too.
    Disabled(String),
    /// The source shows the past, and the user has not consented to the key.
    Withheld,
    /// The ID or the secret breaks this rule of Mews.
    Invalid(String),
}

/// Judges a key of the source. `existing` is the cluster's key with the same ID.
fn judge_key(key: &InventoryKey, existing: Option<&InventoryKey>) -> KeyVerdict {
    if existing.is_some_and(|existing| existing.secret != key.secret) {
        return KeyVerdict::OtherSecret;
    }
    if let Some(reason) = key.disabled_reason.clone() {
        let is_valid_in_cluster =
            existing.is_some_and(|existing| existing.disabled_reason.is_none());
        return if is_valid_in_cluster {
            KeyVerdict::Expire(reason)
        } else {
            KeyVerdict::Disabled(reason)
        };
    }
    if key.is_withheld {
        return KeyVerdict::Withheld;
    }
    // The credentials of an existing key are not checked: the cluster has accepted them already,
    // and a restore may not even have read the secret.
    if existing.is_some() {
        return KeyVerdict::Transfer;
    }
    match mews_domain::key::check_credentials(&key.id, &key.secret) {
        Ok(_) => KeyVerdict::Transfer,
        Err(rule) => KeyVerdict::Invalid(rule.to_string()),
    }
}

/// The IDs of those of the source's `keys` that may get permissions in the `cluster`.
pub fn list_usable_keys<'a>(keys: &'a [InventoryKey], cluster: &ClusterInventory) -> Vec<&'a str> {
    let is_usable =
        |key: &&InventoryKey| judge_key(key, cluster.find_key(&key.id)) == KeyVerdict::Transfer;
    keys.iter().filter(is_usable).map(|key| key.id.as_str()).collect()
}

/// Plans the transfer of one key. `existing` is the cluster's key with the same ID. `knows_expiry`
/// tells whether the source shows when keys expire.
pub fn plan_key(
    plan: &mut TransferPlan,
    key: &InventoryKey,
    existing: Option<&InventoryKey>,
    knows_expiry: bool,
) {
    let subject = format!("key {} ({})", key.id, key.name);
    match judge_key(key, existing) {
        KeyVerdict::Transfer => {
            plan.notes.append(format_args!("key {}", key.id), &key.notes);
            if let Some(doubt) = &key.doubt {
                plan.notes.hint(format!("{subject}: restored, although {doubt}"));
            }
            plan_existence(plan, key, existing, knows_expiry);
            plan_rights(plan, key, existing);
        }
        KeyVerdict::OtherSecret => plan.notes.report_omission(format!(
            "{subject}: the cluster has a key with this ID and another secret, which stays as it is"
        )),
        KeyVerdict::Expire(reason) => {
            plan.notes.hint(format!("{subject}: still valid in the cluster, but {reason}"));
            let expiration = Some(date::to_iso8601(wall_clock()));
            plan.plan_overwrite(Change::Expiry { key: key.id.clone(), expiration });
        }
        KeyVerdict::Disabled(reason) => {
            plan.notes.hint(format!("{subject}: not imported, because {reason}"));
        }
        KeyVerdict::Withheld => {
            let doubt = key.doubt.as_ref().map_or_default(|doubt| format!(", although {doubt}"));
            plan.notes.withhold_access(format!("{subject} with its permissions{doubt}"));
        }
        KeyVerdict::Invalid(rule) => {
            plan.notes.report_omission(format!("{subject}: not imported: {rule}"))
        }
    }
}

/// Plans to create a key that the cluster lacks, or to give an `existing` one the source's expiry.
fn plan_existence(
    plan: &mut TransferPlan,
    key: &InventoryKey,
    existing: Option<&InventoryKey>,
    knows_expiry: bool,
) {
    let InventoryKey { id, name, secret, expiration, .. } = key.clone();
    let Some(existing) = existing else {
        return plan.changes.push(Change::ImportKey { id, name, secret, expiration });
    };
    // Stores print times with different precision, so only whole seconds are compared.
    let to_seconds = |time: &Option<String>| {
        date::parse_iso8601(time.as_ref()?.as_bytes()).map(|time| time.0 / 1000)
    };
    if knows_expiry && to_seconds(&existing.expiration) != to_seconds(&expiration) {
        plan.plan_overwrite(Change::Expiry { key: id, expiration });
    }
}

/// Plans the quotas of a key, and its right to create buckets. Replacing a quota of the cluster, or
/// taking that right away, needs `--overwrite`.
fn plan_rights(plan: &mut TransferPlan, key: &InventoryKey, existing: Option<&InventoryKey>) {
    const NO_QUOTAS: (Option<u64>, Option<u64>) = (None, None);
    let present_quotas = existing.map_or(NO_QUOTAS, |existing| existing.quotas);
    // Only Mews has quotas for keys. So a source without them is no reason to remove the cluster's.
    if key.quotas != NO_QUOTAS && key.quotas != present_quotas {
        let (max_size, max_objects) = key.quotas;
        let change = Change::KeyQuotas { key: key.id.clone(), max_size, max_objects };
        if present_quotas == NO_QUOTAS {
            plan.changes.push(change);
        } else {
            plan.plan_overwrite(change);
        }
    }
    let change = Change::CreateBucket { key: key.id.clone(), allow: key.creates_buckets };
    match (key.creates_buckets, existing.is_some_and(|existing| existing.creates_buckets)) {
        (true, false) => plan.changes.push(change),
        // The operator has given the permission that the import withholds.
        (false, true) if key.creates_local_buckets => {}
        (false, false) if key.creates_local_buckets => plan.notes.report_omission(format!(
            "key {} ({}): it may not create buckets, because in Mews it could serve a website \
             under any unused host name. Revoke that permission in Garage, or give it: mews key \
             allow {} --create-bucket",
            key.id,
            key.name,
            quote(&key.id)
        )),
        (false, true) => plan.plan_overwrite(change),
        (true, true) | (false, false) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn only_a_valid_and_current_key_is_transferred() {
        let why = || "why".to_owned();
        let valid =
            InventoryKey { id: "alice".into(), secret: "a-secret-1".into(), ..Default::default() };
        let namesake = InventoryKey { secret: "another-secret".into(), ..valid.clone() };
        let disabled = InventoryKey { disabled_reason: Some(why()), ..valid.clone() };
        let withheld = InventoryKey { is_withheld: true, ..valid.clone() };
        for (source, cluster, verdict) in [
            (&valid, None, KeyVerdict::Transfer),
            (&valid, Some(&valid), KeyVerdict::Transfer),
            (&valid, Some(&namesake), KeyVerdict::OtherSecret),
            (&disabled, Some(&namesake), KeyVerdict::OtherSecret),
            (&disabled, Some(&valid), KeyVerdict::Expire(why())),
            (&disabled, Some(&disabled), KeyVerdict::Disabled(why())),
            (&disabled, None, KeyVerdict::Disabled(why())),
            (&withheld, None, KeyVerdict::Withheld),
        ] {
            assert_eq!(judge_key(source, cluster), verdict, "{source:?} {cluster:?}");
        }
        let invalid = InventoryKey { secret: "ü".into(), ..valid };
        assert_matches!(judge_key(&invalid, None), KeyVerdict::Invalid(_));
    }
}
