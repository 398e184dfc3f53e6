//! Decides which *marks* a restore sets and removes. [`mark`] describes these aliases.
//!
//! A restore treats an existing bucket with care, because people may have changed it on purpose.
//! But if an interrupted restore has created that bucket, the repeated restore must complete it. So
//! a new bucket gets an access mark and a creation mark. Besides, each bucket that is to get
//! objects has a copy mark meanwhile, which makes the status warn and backups keep those objects.

use mews_domain::bucket::mark;

use crate::{admin::change::Change, transfer::model::scope::RestoreScope};

/// What a restore does about the marks of a bucket that it has gone through.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MarkRemoval {
    /// The marks to remove, in this order.
    pub finished: Vec<String>,
    /// Whether another restore into the bucket stays unfinished.
    pub leaves_other_restore: bool,
}

/// Plans the end of a restore into the bucket with this ID, which has this `name` in the backup.
/// `before` has the aliases of the bucket before the command, and `added` the marks that the
/// command has set. `has_all_objects` is false if a repetition may copy more.
pub fn plan_removal(
    (id, name): (&str, &str),
    scope: &RestoreScope,
    before: &[String],
    added: &[String],
    has_all_objects: bool,
) -> MarkRemoval {
    let creation_mark = mark::build_creation_mark(name);
    // A creation mark alone names no scope, so its restore may have been of the whole bucket.
    let has_unknown_scope = before.contains(&creation_mark)
        && before.iter().all(|alias| mark::parse_copy_mark(id, alias).is_none());
    let mut removal = MarkRemoval {
        leaves_other_restore: has_unknown_scope && !scope.is_whole(),
        ..MarkRemoval::default()
    };
    for alias in before.iter().chain(added) {
        match mark::parse_copy_mark(id, alias) {
            Some(other) if !scope.covers(other) => removal.leaves_other_restore = true,
            Some(_) if has_all_objects => removal.finished.push(alias.clone()),
            Some(_) | None => {}
        }
    }
    // The creation mark is removed even if objects have failed. It lets a restore treat the bucket
    // as its own unfinished work, and with a damaged backup it would stay for ever. The copy mark
    // remains in that case, and keeps up the warning.
    let has_creation_mark = before.contains(&creation_mark) || added.contains(&creation_mark);
    if has_creation_mark && !removal.leaves_other_restore {
        removal.finished.insert(0, creation_mark);
    }
    removal
}

/// The change that gives an existing bucket this mark.
pub fn add_mark(bucket: &str, alias: String) -> Change {
    Change::Alias { bucket: bucket.to_owned(), alias, key: None }
}

/// Rewrites the creation of a bucket, so that the bucket is created under a mark, and gets its real
/// name last. So after an interruption at any point, the bucket has a mark. Other changes stay as
/// they are.
pub fn mark_creation(change: &Change) -> Vec<Change> {
    let Change::MakeBucket { bucket, alias, key } = change.clone() else {
        return vec![change.clone()];
    };
    vec![
        Change::MakeBucket {
            bucket: bucket.clone(),
            alias: mark::build_access_mark(&bucket),
            key: None,
        },
        add_mark(&bucket, mark::build_creation_mark(&bucket)),
        Change::Alias { bucket, alias, key },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_ends_only_the_marks_of_restores_that_it_covers() {
        let whole = &RestoreScope::new(None, false);
        let earlier = &RestoreScope::new(None, true);
        let part = &RestoreScope::new(Some("2026/"), false);
        let other_part = &RestoreScope::new(Some("2027/"), false);
        let copy = |scope: &RestoreScope| mark::build_copy_mark("1", &scope.to_string());
        let creation = || mark::build_creation_mark("photos");
        for (scope, before, has_all_objects, finished, leaves_other_restore) in [
            (whole, vec![creation(), copy(part)], true, vec![creation(), copy(part)], false),
            (whole, vec![creation(), copy(whole)], false, vec![creation()], false),
            (whole, vec![copy(earlier)], true, vec![], true),
            (earlier, vec![copy(whole)], true, vec![copy(whole)], false),
            (part, vec![creation(), copy(part)], true, vec![creation(), copy(part)], false),
            (part, vec![creation(), copy(whole), copy(part)], true, vec![copy(part)], true),
            (part, vec![copy(other_part)], true, vec![], true),
            (part, vec![creation()], true, vec![], true),
            (whole, vec![creation()], true, vec![creation()], false),
        ] {
            let removal = plan_removal(("1", "photos"), scope, &before, &[], has_all_objects);
            assert_eq!(removal, MarkRemoval { finished, leaves_other_restore }, "{before:?}");
        }
    }
}
