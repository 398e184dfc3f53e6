//! The time at which the contents of a key replaced other contents.

use super::*;

/// The time for the contents that were first written at `written`.
fn find_time(case: &Case, horizon: u64, written: u64) -> Option<u64> {
    let rule = Rule { horizon: Timestamp(horizon), ..case.build_rule() };
    let row = put_at(written);
    rule.find_overwrite(&case.record, row.content.meta().unwrap()).map(|time| time.0)
}

#[test]
fn contents_count_at_their_first_sighting_if_other_contents_preceded_it() {
    let old = || (Snapshot(1), put_at(10));
    let present = |time| (Replica, put_at(time));
    let replaced = |time, end| trash_row(put_at(time), &put_at(end));
    let again = |time, written| ObjectRow { version: to_version(time), ..put_at(written) };
    let copy = ObjectRow::self_copy(&put_at(10), to_version(70), put_at(70).content);
    let damaged = ObjectRow::new(VersionId::default(), Content::Inline(Meta::default()));
    let cases = [
        (vec![present(46)], 46, None),
        (vec![(Snapshot(1), damaged), present(46)], 46, None),
        (vec![(Snapshot(1), delete_at(30)), present(46)], 46, None),
        // The period of the undo begins at 50, and does not matter.
        (vec![old(), present(46)], 46, Some(46)),
        (vec![old(), present(60)], 60, Some(60)),
        (vec![old(), (Replica, copy)], 70, Some(70)),
        // After two attacks, the plan that reverts the second shows the first.
        (vec![old(), replaced(46, 60), present(60)], 60, Some(60)),
        (vec![old(), replaced(46, 60), present(60)], 46, Some(46)),
        (vec![old(), replaced(46, 60), present(60)], 10, None),
        // An undo has restored the original, and a second one has reversed that.
        (vec![old(), replaced(46, 70), (Replica, again(70, 10))], 10, None),
        (vec![old(), replaced(46, 70), (Replica, again(90, 46))], 46, Some(46)),
        // An undo must begin no later than the end of the earlier contents.
        (vec![old(), trash_row(delete_at(42), &put_at(60)), present(60)], 60, Some(42)),
        (vec![trash_row(put_at(10), &delete_at(42)), present(60)], 60, Some(42)),
        // The next snapshot of the node lacks the key, so the new object has replaced nothing.
        (vec![(Snapshot(0), put_at(10)), present(60)], 60, None),
        // A clock that was far ahead must not give a `since` in the future.
        (vec![(Snapshot(2), put_at(10)), present(900)], 900, Some(NOW)),
    ];
    for (index, (rows, written, expected)) in cases.into_iter().enumerate() {
        assert_eq!(find_time(&Case::new(rows), 0, written), expected, "case {index}");
    }
}

#[test]
fn overwrite_before_the_horizon_does_not_count() {
    let case = Case::new(vec![(Snapshot(1), put_at(10)), (Replica, put_at(46))]);
    assert_eq!([46, 47].map(|horizon| find_time(&case, horizon, 46)), [Some(46), None]);
}

#[test]
fn purged_original_counts_with_a_time_that_precedes_its_purge() {
    for (purged_at, expected) in [(48, 46), (44, 44)] {
        let original = keep_version(put_at(10));
        let place = Place::Version(original.version);
        let purge = Trash(TrashOrigin { node: NodeId([1; 32]), place, successor: None });
        let mut case = Case::new(vec![
            (Snapshot(1), original),
            (purge, delete_at(purged_at)),
            (Replica, keep_version(put_at(46))),
        ]);
        case.bucket.versioning = set(Versioning::Enabled);
        assert_eq!(find_time(&case, 0, 46), Some(expected));
    }
}
