//! Finds two cases in which a restore would show objects to readers who never had them, although it
//! gives no more access than the backup has: a run with outdated objects, and a reused name.

use mews_admin_api::api::BucketCreator;
use mews_domain::bucket::readers::Readers;

use crate::transfer::model::{
    cluster::ClusterBucket, grant::Grant, inventory::SourceBucket, setting::POLICY,
    statement::has_deny,
};

/// A bucket in a run before the restored one.
pub struct EarlierState {
    pub run: u64,
    pub readers: Readers,
    /// Whether that run has listed all objects of the bucket.
    pub is_listed: bool,
}

/// A bucket that may have objects from a time at which it was less public.
#[derive(Default)]
pub struct Exposure {
    /// The last run with a full listing of the bucket.
    listing_run: Option<u64>,
}

/// Checks a bucket that its run has not fully listed, and that has these `readers` there. It is not
/// exposed if it has had them ever since its last full listing.
///
/// A run records the settings before it lists the objects. If the owner has deleted a private
/// object, and then published the bucket, an interrupted run has both. No consent lifts this guard,
/// because the user cannot see such an object in the plan.
///
/// `earlier` has the bucket in each earlier run, the newest first, and `None` for a run that is
/// damaged or lacks the bucket.
pub fn find_exposure(
    readers: &Readers,
    earlier: impl Iterator<Item = Option<EarlierState>>,
) -> Option<Exposure> {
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
    if was_as_public { None } else { Some(Exposure { listing_run }) }
}

/// An exposed bucket without its public access.
pub fn close_bucket(mut bucket: SourceBucket, Exposure { listing_run }: Exposure) -> SourceBucket {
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
    bucket
}

/// Whether the `creator` of the cluster's bucket, `existing`, had no permission on the `original`
/// bucket of that name.
pub fn is_stranger(
    creator: &BucketCreator,
    existing: &ClusterBucket,
    original: &SourceBucket,
) -> bool {
    let key = &creator.access_key_id;
    let may_use = |grant: Option<&Grant>| grant.is_some_and(Grant::has_permissions);
    // A restore gives its new bucket the original's creator, even if that key had lost its
    // permissions on the original. Such a key has none on `existing` either, and is no stranger.
    let is_set_by_restore = original.creator.as_ref().is_some_and(|it| it.access_key_id == *key)
        && !may_use(existing.find_grant(key));
    !may_use(original.find_grant(key)) && !is_set_by_restore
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
            let bucket = SourceBucket { public_prefixes: Some(Vec::new()), ..Default::default() };
            let public = bucket.find_access().find_readers();
            let earlier = runs.chars().map(|letter| {
                let was_public = letter.eq_ignore_ascii_case(&'p');
                let readers = if was_public { public.clone() } else { Readers::default() };
                let state = EarlierState { run: 1, readers, is_listed: letter.is_uppercase() };
                (letter != '-').then_some(state)
            });
            let exposure = find_exposure(&public, earlier);
            assert_eq!(exposure.is_none(), stays_public, "{runs}");
            assert!(exposure.is_none_or(|it| close_bucket(bucket, it).public_prefixes.is_none()));
        }
    }

    #[test]
    fn creator_is_a_stranger_without_a_permission_on_the_original() {
        let creator = BucketCreator { access_key_id: "key".to_owned(), name: String::new() };
        let closed = SourceBucket::default();
        let usable = SourceBucket { grants: vec![Grant::full("key")], ..closed.clone() };
        let taken_away = SourceBucket { creator: Some(creator.clone()), ..closed.clone() };
        for (row, (existing, original, expected)) in (1..).zip([
            (&usable, &closed, true),
            (&usable, &usable, false),
            (&usable, &taken_away, true),
            (&closed, &taken_away, false),
        ]) {
            assert_eq!(
                is_stranger(&creator, &existing.clone().into(), original),
                expected,
                "row {row}"
            );
        }
    }
}
