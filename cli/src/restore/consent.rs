//! Decides whether a restore may give access: permissions, access keys and public access.
//!
//! A backup may have access that the owner has withdrawn since, as from a stolen key. The cluster
//! cannot always tell that: a thief may have deleted the bucket, or all objects of the store. So
//! access returns unasked only after the loss of a whole store, as the backup saw it last.

use super::args::RestoreArgs;
use crate::transfer::model::options::AccessConsent;

/// How the restored run of a backup relates to the cluster.
#[derive(Clone, Copy, Debug)]
pub struct RunOrigin {
    pub is_last_run: bool,
    /// Whether the run is known to be of a store with another cluster ID.
    pub is_other_store: bool,
    /// Whether any bucket of the cluster has an object.
    pub has_target_objects: bool,
}

/// `origin` is `None` for an ordinary folder.
pub fn find_consent(args: &RestoreArgs, origin: Option<RunOrigin>) -> AccessConsent {
    let fills_new_store =
        origin.is_some_and(|it| it.is_last_run && it.is_other_store && !it.has_target_objects);
    if args.allow_access {
        AccessConsent::Given
    } else if fills_new_store && args.wants_access() {
        AccessConsent::Implied
    } else {
        AccessConsent::Missing
    }
}

#[cfg(test)]
mod tests {
    use super::{AccessConsent::*, *};

    #[test]
    fn access_returns_unasked_only_from_the_last_run_into_a_new_store() {
        let new = RunOrigin { is_last_run: true, is_other_store: true, has_target_objects: false };
        let forceful = || RestoreArgs { yes: true, overwrite: true, ..RestoreArgs::default() };
        for (args, origin, consent) in [
            (RestoreArgs::default(), Some(new), Implied),
            (forceful(), Some(RunOrigin { is_last_run: false, ..new }), Missing),
            (forceful(), Some(RunOrigin { is_other_store: false, ..new }), Missing),
            (forceful(), Some(RunOrigin { has_target_objects: true, ..new }), Missing),
            (forceful(), None, Missing),
            (RestoreArgs { objects_only: true, ..forceful() }, Some(new), Missing),
            (RestoreArgs { to: Some("trial".to_owned()), ..forceful() }, Some(new), Missing),
            (RestoreArgs { allow_access: true, ..RestoreArgs::default() }, None, Given),
        ] {
            assert_eq!(find_consent(&args, origin), consent, "{args:?} {origin:?}");
        }
    }
}
