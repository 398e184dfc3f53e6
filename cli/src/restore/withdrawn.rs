//! Keeps the restore of a deleted bucket from reviving access that its owner had withdrawn.
//!
//! Say that a bucket was public in run 3 of the backup, private in run 5, and then deleted.
//! `--at 3` creates the bucket again, and the cluster no longer knows of the owner's decision. But
//! run 5 does. So the bucket gets only the access that both its *earlier* and its *later* state
//! give.

use crate::transfer::{
    model::{
        grant::{Grant, subtract_grant},
        inventory::InventoryBucket,
        setting::SettingKind,
    },
    plan::risks::may_allow_more,
};

/// Removes the access from `bucket` that its `later` state no longer gives, and notes that.
pub fn keep_withdrawals(bucket: &mut InventoryBucket, later: &InventoryBucket) {
    for grant in &mut bucket.grants {
        if limit_grant(grant, later.find_grant(&grant.key)) {
            let key = &grant.key;
            bucket.notes.report_omission(format!(
                "key {key} has lost permissions in a later run. They return only with --overwrite"
            ));
        }
    }
    let prefixes = match (&bucket.public_prefixes, &later.public_prefixes) {
        (Some(earlier), Some(later)) => intersect_prefixes(earlier, later),
        _ => None,
    };
    let mut has_changed = prefixes != bucket.public_prefixes;
    bucket.public_prefixes = prefixes;
    for kind in SettingKind::list_access_documents() {
        let later_document = later.find_setting(kind);
        if may_allow_more(kind, bucket.find_setting(kind), later_document) {
            bucket.replace_setting(kind, later_document.map(str::to_owned));
            has_changed = true;
        }
    }
    if has_changed {
        bucket.notes.report_omission(
            "a later run has changed its policy or public access. The earlier ones return only \
             with --overwrite",
        );
    }
}

/// Removes the permissions from a grant that the `later` grant lacks. Returns whether there were
/// any.
fn limit_grant(grant: &mut Grant, later: Option<&Grant>) -> bool {
    let withdrawals = subtract_grant(grant, later);
    for (withdrawn, prefix) in &withdrawals {
        let Some(prefix) = prefix else {
            grant.permissions = grant.permissions.subtract(*withdrawn);
            continue;
        };
        for (_, given) in grant.prefixes.iter_mut().filter(|(each, _)| each == prefix) {
            *given = given.subtract(*withdrawn);
        }
    }
    !withdrawals.is_empty()
}

/// The public prefixes that both lists cover. In the lists and in the result, an empty list means
/// all objects. `None` means that nothing is public in both.
fn intersect_prefixes(earlier: &[String], later: &[String]) -> Option<Vec<String>> {
    if later.is_empty() {
        return Some(earlier.to_vec());
    }
    let has_beginning_in =
        |list: &[String], prefix: &str| list.iter().any(|it| prefix.starts_with(it));
    // Of `a/` and `a/b/`, the longer one is public in both, whichever list has it.
    let of_earlier: Vec<String> =
        earlier.iter().filter(|prefix| has_beginning_in(later, prefix)).cloned().collect();
    let mut both = of_earlier.clone();
    for prefix in later {
        let was_public = earlier.is_empty() || has_beginning_in(earlier, prefix);
        if was_public && !has_beginning_in(&of_earlier, prefix) {
            both.push(prefix.clone());
        }
    }
    if both.is_empty() { None } else { Some(both) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_prefixes_that_are_public_in_both_runs_stay_public() {
        let split = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        // The empty text publishes all objects.
        for (earlier, later, both) in [
            ("", "", Some("")),
            ("a/", "", Some("a/")),
            ("", "a/", Some("a/")),
            ("a/", "a/b/", Some("a/b/")),
            ("a/b/ c/", "a/", Some("a/b/")),
            ("a/", "b/", None),
        ] {
            let found = intersect_prefixes(&split(earlier), &split(later));
            assert_eq!(found, both.map(split), "{earlier} and {later}");
        }
    }
}
