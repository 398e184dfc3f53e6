//! Finds two cases in which a restore would show objects to readers who never had them, although it
//! gives no more access than the backup has: a run with outdated objects, and a reused name.

use mews_admin_api::api::BucketCreator;
use mews_domain::bucket::readers::Readers;

use crate::transfer::model::{
    grant::Grant, inventory::InventoryBucket, setting::POLICY, statement::has_deny,
};

/// A bucket in a run before the restored one.
pub struct EarlierState {
    pub run: u64,
    pub readers: Readers,
    /// Whether that run has listed all objects of the bucket.
    pub is_listed: bool,
}

/// Takes the public access out of a bucket that its run has not fully listed, unless the bucket has
/// had that access ever since its last full listing.
///
/// A run records the settings before it lists the objects. If the owner has deleted a private
/// object, and then published the bucket, an interrupted run has both. No consent lifts this guard,
/// because the user cannot see such an object in the plan.
///
/// `earlier` has the bucket in each earlier run, the newest first, and `None` for a run that is
/// damaged or lacks the bucket. Without `wants_access`, the restore gives no public access anyway,
/// but its objects must still stay out of a bucket that is public now.
pub fn withhold_new_readers(
    bucket: &mut InventoryBucket,
    earlier: impl Iterator<Item = Option<EarlierState>>,
    wants_access: bool,
) {
    let Some(readers) = &bucket.former_readers else { return };
    let mut was_as_public = true;
    let mut listing_run = None;
    for state in earlier {
        let former = state.as_ref().map_or_default(|state| state.readers.clone());
        was_as_public &= readers.list_public_gains(&former).is_empty();
        listing_run = state.filter(|state| state.is_listed).map(|state| state.run);
        if listing_run.is_some() {
            break;
        }
    }
    if listing_run.is_none() {
        was_as_public &= readers.list_public_gains(&Readers::default()).is_empty();
    }
    if was_as_public {
        return;
    }
    bucket.former_readers = Some(Readers::default());
    bucket.is_limit_final = true;
    if !wants_access {
        return;
    }
    let advice = listing_run.map_or_default(|run| {
        format!("Run {run} is the last one with a full listing; select it with --at {run}. ")
    });
    bucket.notes.report_omission(format!(
        "its public access, policy and ACLs are not restored, because this run may have objects \
         that were deleted before the bucket became public. {advice}To publish these objects, \
         check them, and use `mews bucket public`"
    ));
    if bucket.find_setting(POLICY).is_some_and(has_deny) {
        bucket.notes.report_omission("no key gets permissions, because a Deny is not in force");
        bucket.withhold_all_grants();
    }
    bucket.close_public_access();
}

/// Whether the `creator` of the cluster's bucket, `existing`, had no permission on the `original`
/// bucket of that name.
pub fn is_stranger(
    creator: &BucketCreator,
    existing: &InventoryBucket,
    original: &InventoryBucket,
) -> bool {
    let key = &creator.access_key_id;
    let may_use =
        |bucket: &InventoryBucket| bucket.find_grant(key).is_some_and(Grant::has_permissions);
    // A restore gives its new bucket the original's creator, even if that key had lost its
    // permissions on the original. Such a key has none on `existing` either, and is no stranger.
    let is_set_by_restore =
        original.creator.as_ref().is_some_and(|it| it.access_key_id == *key) && !may_use(existing);
    !may_use(original) && !is_set_by_restore
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_bucket_stays_public_only_if_it_was_public_since_its_last_full_listing() {
        // A letter for each earlier run, the newest first: `p` for public, and `c` for closed, in
        // upper case with a full listing. `-` is a damaged run.
        for (runs, stays_public) in [
            ("P", true),
            ("pPC", true),
            ("C", false),
            ("pC", false),
            ("cP", false),
            ("-P", false),
            ("p", false),
            ("", false),
        ] {
            let mut bucket =
                InventoryBucket { public_prefixes: Some(Vec::new()), ..Default::default() };
            let public = bucket.find_access().find_readers();
            bucket.former_readers = Some(public.clone());
            let earlier = runs.chars().map(|letter| {
                let was_public = letter.eq_ignore_ascii_case(&'p');
                let readers = if was_public { public.clone() } else { Readers::default() };
                let state = EarlierState { run: 1, readers, is_listed: letter.is_uppercase() };
                (letter != '-').then_some(state)
            });
            withhold_new_readers(&mut bucket, earlier, true);
            assert_eq!(bucket.public_prefixes.is_some(), stays_public, "{runs}");
            assert_eq!(bucket.is_limit_final, !stays_public, "{runs}");
        }
    }

    #[test]
    fn creator_is_a_stranger_without_a_permission_on_the_original() {
        let creator = BucketCreator { access_key_id: "key".to_owned(), name: String::new() };
        let closed = InventoryBucket::default();
        let usable = InventoryBucket { grants: vec![Grant::full("key")], ..closed.clone() };
        let taken_away = InventoryBucket { creator: Some(creator.clone()), ..closed.clone() };
        for (row, (existing, original, expected)) in (1..).zip([
            (&usable, &closed, true),
            (&usable, &usable, false),
            (&usable, &taken_away, true),
            (&closed, &taken_away, false),
        ]) {
            assert_eq!(is_stranger(&creator, existing, original), expected, "row {row}");
        }
    }
}
