//! Checks the table of decisions on every combination of evidence.

use mews_store::{Table, digest::SHARDED_TABLES};

use super::{
    decision::{Answer, LeftTo, decide_after_sending, decide_before_sending},
    evidence::{
        Evidence, Finding, HidingCause, HolderRow,
        Occasion::{self, HandOver, Recovery},
        Purpose, Reports, Role, RowState, VoidCause,
    },
    judge::Verdict,
};

const BOOLS: [bool; 2] = [false, true];
const FINDINGS: [Finding; 4] = [Finding::NotAsked, Finding::Unanswered, Finding::No, Finding::Yes];
const HOLDER_ROWS: [HolderRow; 4] =
    [HolderRow::Missing, HolderRow::Earlier, HolderRow::Damaged, HolderRow::SameOrLater];
const REPORTS: [Reports; 3] = [Reports::None, Reports::Some, Reports::ReadQuorum];
const VERDICTS: [Verdict; 2] = [Verdict::Deleted, Verdict::InDoubt];
const OCCASIONS: [Occasion; 6] = [
    Recovery(Role::Replica),
    Recovery(Role::Holder),
    Recovery(Role::FormerHolder),
    HandOver(Purpose::Offload),
    HandOver(Purpose::Publication),
    HandOver(Purpose::NamedData),
];

/// Replaces each of the rows by one for each value of a field.
macro_rules! vary {
    ($rows:ident, $field:ident, $values:expr) => {
        let vary = |row: Evidence| $values.map(|$field| Evidence { $field, ..row });
        $rows = $rows.into_iter().flat_map(vary).collect();
    };
}

/// All values of each field that the occasion fills for this table.
fn list_evidence(occasion: Occasion, table: Table) -> Vec<Evidence> {
    let mut rows = vec![Evidence::new(occasion, table)];
    vary!(rows, state, [RowState::Live, RowState::Tombstone, RowState::Damaged]);
    vary!(rows, is_young, BOOLS);
    vary!(rows, holders_row, HOLDER_ROWS);
    vary!(rows, verdict, VERDICTS);
    if table == Table::BlockRef {
        vary!(rows, is_listed, FINDINGS);
    }
    if let Recovery(_) = occasion {
        vary!(rows, has_foreign_rows, BOOLS);
        vary!(rows, is_dangerous, BOOLS);
        vary!(rows, reports, REPORTS);
        vary!(rows, postdates_layout, BOOLS);
        if table == Table::Object {
            vary!(rows, is_held_elsewhere, FINDINGS);
            vary!(rows, is_pending_marker, FINDINGS);
            vary!(rows, is_overruled, BOOLS);
            rows.retain(|row| !row.is_overruled || row.state == RowState::Tombstone);
        }
        return rows;
    }
    vary!(rows, all_answered, BOOLS);
    vary!(rows, has_quorum, BOOLS);
    if matches!(table, Table::Object | Table::Part | Table::Manifest) {
        vary!(rows, has_skipped_quorum, BOOLS);
        vary!(rows, follows_doubt, BOOLS);
        vary!(rows, is_data_young, BOOLS);
        vary!(rows, is_data_named, BOOLS);
        vary!(rows, is_completed_otherwise, BOOLS);
        vary!(rows, is_dropped, [Finding::NotAsked, Finding::No, Finding::Yes]);
    } else {
        vary!(rows, is_data_young, [true]);
    }
    if occasion == HandOver(Purpose::Publication) && is_owner(table) {
        vary!(rows, is_published, [Finding::No, Finding::Yes]);
    }
    if table == Table::Object {
        vary!(rows, is_foreign_promotion, BOOLS);
        vary!(rows, hiding_cause, [None, Some(HidingCause::Blocked), Some(HidingCause::Renamed)]);
    }
    if matches!(table, Table::Part | Table::Manifest | Table::BlockList) {
        vary!(rows, void_cause, [None, Some(VoidCause::Completed), Some(VoidCause::Dropped)]);
    }
    if occasion == HandOver(Purpose::NamedData) && table == Table::Part {
        vary!(rows, has_all_references, [Finding::NotAsked, Finding::No, Finding::Yes]);
    }
    rows
}

fn list_all_evidence() -> impl Iterator<Item = Evidence> {
    let list =
        |occasion| SHARDED_TABLES.into_iter().flat_map(move |it| list_evidence(occasion, it));
    OCCASIONS.into_iter().flat_map(list)
}

fn is_owner(table: Table) -> bool {
    matches!(table, Table::Object | Table::Upload)
}

#[test]
fn object_is_forgotten_only_with_the_proof_of_the_judge() {
    for row in list_all_evidence().filter(|row| decide_after_sending(row) == Answer::Forget) {
        let is_overruled_deletion = row.state == RowState::Tombstone && row.is_overruled;
        assert!(row.verdict == Verdict::Deleted || is_overruled_deletion, "{row:?}");
        match row.occasion {
            Recovery(_) => assert!(row.holders_row <= HolderRow::Earlier, "{row:?}"),
            HandOver(_) => assert!(row.all_answered && !row.has_quorum, "{row:?}"),
        }
    }
}

#[test]
fn hand_over_leaves_a_live_object_to_the_offload_only_if_a_write_quorum_has_it() {
    for row in list_all_evidence() {
        if matches!(row.occasion, HandOver(_))
            && is_owner(row.table)
            && row.state == RowState::Live
            && matches!(decide_after_sending(&row), Answer::Leave(_))
        {
            assert!(row.has_quorum, "{row:?}");
        }
    }
}

/// The offload would release the block, although another image may hold its object back.
#[test]
fn former_holder_holds_each_reference_that_old_images_may_have_acknowledged() {
    for row in list_evidence(Recovery(Role::FormerHolder), Table::BlockRef) {
        if (row.postdates_layout && row.is_listed == Finding::NotAsked)
            && (row.state, row.is_young) == (RowState::Live, false)
            && (row.holders_row, row.verdict) == (HolderRow::Missing, Verdict::Deleted)
        {
            assert_eq!(decide_after_sending(&row), Answer::Hold, "{row:?}");
        }
    }
}

/// The evidence that a pass may get instead if one more holder is silent.
fn silence_holder(row: Evidence) -> Vec<Evidence> {
    let is_held_elsewhere = match row.is_held_elsewhere {
        Finding::NotAsked => Finding::NotAsked,
        Finding::Unanswered | Finding::No | Finding::Yes => Finding::Unanswered,
    };
    let mut rows = vec![Evidence { all_answered: false, is_held_elsewhere, ..row }];
    vary!(rows, holders_row, HOLDER_ROWS);
    rows.retain(|less| less.holders_row <= row.holders_row);
    vary!(rows, verdict, [row.verdict, Verdict::InDoubt]);
    if let Recovery(_) = row.occasion {
        vary!(rows, reports, REPORTS.map(|reports| reports.min(row.reports)));
    }
    rows
}

/// The evidence that a pass gets instead if one of its further questions fails.
fn fail_question(row: Evidence) -> [Evidence; 6] {
    let fail = |finding| if finding == Finding::NotAsked { finding } else { Finding::Unanswered };
    [
        Evidence { is_held_elsewhere: fail(row.is_held_elsewhere), ..row },
        Evidence { is_pending_marker: fail(row.is_pending_marker), ..row },
        Evidence { has_all_references: fail(row.has_all_references), ..row },
        Evidence { is_dropped: fail(row.is_dropped), ..row },
        Evidence { is_listed: fail(row.is_listed), ..row },
        Evidence { void_cause: None, ..row },
    ]
}

#[test]
#[ignore = "left to .ci/run"]
fn missing_answer_never_turns_hold_or_wait_into_forget() {
    let is_undecided = |row: &_| matches!(decide_after_sending(row), Answer::Hold | Answer::Wait);
    for row in list_all_evidence().filter(is_undecided) {
        for less in silence_holder(row).into_iter().chain(fail_question(row)) {
            assert_ne!(decide_after_sending(&less), Answer::Forget, "{row:?}, but {less:?}");
        }
    }
}

/// An old, live row that each holder lacks, that the judge calls deleted, and for which no other
/// finding speaks.
fn is_plainly_deleted(row: &Evidence) -> bool {
    let has_all_answers = match (row.occasion, row.table) {
        (Recovery(_), Table::Object) => {
            row.is_pending_marker == Finding::No
                && matches!(row.is_held_elsewhere, Finding::NotAsked | Finding::No)
        }
        (Recovery(_), Table::BlockRef) => row.is_listed == Finding::No,
        (Recovery(_), _) => true,
        (HandOver(purpose), _) => {
            (purpose == Purpose::Offload || row.is_published == Finding::No)
                && (row.all_answered && !row.has_quorum)
                && (row.hiding_cause.is_none() && row.is_listed != Finding::Yes)
        }
    };
    has_all_answers
        && !row.postdates_layout
        && (row.state, row.is_young) == (RowState::Live, false)
        && (row.holders_row, row.verdict) == (HolderRow::Missing, Verdict::Deleted)
}

#[test]
fn deleted_row_never_spreads() {
    let mut cells = Vec::new();
    for row in list_all_evidence().filter(is_plainly_deleted) {
        let expected = match (row.occasion, row.table) {
            (_, Table::Object | Table::Upload) => Answer::Forget,
            (HandOver(_), _) => Answer::Leave(LeftTo::Offload),
            (Recovery(Role::Replica | Role::Holder), Table::Part | Table::Manifest) => {
                Answer::Leave(LeftTo::Owner)
            }
            (Recovery(_), _) => Answer::Forget,
        };
        assert_eq!(decide_before_sending(&row), None, "{row:?}");
        assert_eq!(decide_after_sending(&row), expected, "{row:?}");
        cells.push((row.occasion, row.table));
    }
    cells.dedup();
    // Each table in the three recoveries and the offload, and the two owners in a publication.
    assert_eq!(cells.len(), 4 * SHARDED_TABLES.len() + 2);
}
