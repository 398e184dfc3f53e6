//! The two former deciders, with their reads replaced by given facts, compared with the table.

use super::{super::decision::may_be_deleted, *};

/// `SyncRun::judge_rows` and `filter_unlisted`. Returns whether the row is deleted, whether it is
/// held, and whether the earlier rows are fetched again.
fn decide_in_former_recovery(facts: &Evidence, role: Role) -> (bool, bool, bool) {
    let table = facts.table;
    let holds = role != Role::FormerHolder;
    let may_hold_back = matches!(table, Table::Object | Table::Upload)
        && if role == Role::Replica {
            !facts.is_dangerous && facts.reports == Reports::ReadQuorum
        } else {
            facts.reports != Reports::None
        };
    let is_unknown = facts.holders_row == HolderRow::Missing
        || (facts.holders_row == HolderRow::Earlier
            && matches!(table, Table::Object | Table::Part | Table::Manifest));
    let has_earlier = facts.holders_row != HolderRow::Missing;
    let is_alone = !holds || !matches!(table, Table::Part | Table::Manifest) || has_earlier;
    if !is_unknown || !is_alone {
        return (false, false, false);
    }
    if facts.verdict == Verdict::Deleted {
        if table == Table::Object && facts.is_pending_marker == Finding::Yes {
            return (false, false, false);
        }
        let is_doubtful = matches!(facts.is_held_elsewhere, Finding::Yes | Finding::Unanswered);
        let is_unlisted = table != Table::BlockRef || facts.is_listed == Finding::No;
        (!is_doubtful && is_unlisted, is_doubtful, holds && has_earlier)
    } else {
        (false, may_hold_back && !has_earlier, false)
    }
}

#[test]
fn table_equals_the_former_recovery() {
    let mut compared = 0;
    for facts in list_all_evidence() {
        let Recovery(role) = facts.occasion else { continue };
        let is_suspect =
            facts.state == RowState::Live && (facts.has_foreign_rows || !facts.is_young);
        let has_facts = match facts.table {
            Table::Object => matches!(facts.is_pending_marker, Finding::No | Finding::Yes),
            Table::BlockRef => facts.is_listed != Finding::NotAsked,
            _ => true,
        };
        if !is_suspect || !has_facts {
            continue;
        }
        let unasked = Evidence {
            is_pending_marker: Finding::NotAsked,
            is_listed: Finding::NotAsked,
            ..facts
        };
        let row = if decide_after_sending(&unasked) == Answer::Wait { facts } else { unasked };
        let answer = decide_after_sending(&row);
        assert_ne!(answer, Answer::Wait, "{facts:?}");
        let (is_deleted, is_held) = (answer == Answer::Forget, answer == Answer::Hold);
        let is_refetched = (is_deleted || is_held)
            && role != Role::FormerHolder
            && row.holders_row == HolderRow::Earlier;
        let former = decide_in_former_recovery(&facts, role);
        assert_eq!((is_deleted, is_held, is_refetched), former, "{facts:?}");
        compared += 1;
    }
    println!("compared {compared} combinations");
    assert!(compared > 5_000);
}

/// `PendingRow`, after `classify_row` and the `mark_*` passes.
struct FormerRow {
    may_be_deleted: bool,
    is_complete: bool,
}

impl FormerRow {
    fn new(facts: &Evidence, restore: bool) -> Self {
        let table = facts.table;
        let mut may_be_deleted = !restore && !facts.is_young;
        let mut is_complete = restore || !facts.follows_doubt || facts.is_data_young;
        let may_lack_data = !(restore || (facts.has_skipped_quorum && facts.is_young));
        if restore && matches!(table, Table::Object | Table::Upload) {
            may_be_deleted = facts.is_published == Finding::No
                && !facts.is_young
                && facts.state != RowState::Tombstone;
        }
        if may_lack_data && (!facts.is_data_young || facts.is_completed_otherwise) {
            is_complete = facts.is_data_named;
        }
        if table == Table::Object && may_be_deleted {
            is_complete &= !facts.is_foreign_promotion;
        }
        if facts.is_dropped == Finding::Yes {
            is_complete = false;
        }
        if facts.is_listed == Finding::Yes {
            may_be_deleted = false;
        }
        Self { may_be_deleted, is_complete }
    }

    fn is_sent_to(&self, has_row: bool) -> bool {
        self.is_complete && (!self.may_be_deleted || has_row)
    }

    /// `PendingRow::judge`, with each `RowVerdict` as the answer of the same effect.
    fn judge(&self, facts: &Evidence) -> Answer {
        let (delivered, obsolete) =
            (Answer::Leave(LeftTo::Offload), Answer::Leave(LeftTo::Offload));
        let follow_owner = Answer::Leave(LeftTo::Owner);
        let table = facts.table;
        let all_lack_key = facts.holders_row == HolderRow::Missing;
        if facts.state == RowState::Damaged {
            return match (all_lack_key, facts.all_answered) {
                (false, _) => delivered,
                (true, false) => Answer::Wait,
                (true, true) => Answer::Hold,
            };
        }
        if facts.has_quorum {
            return delivered;
        }
        let can_be_sent = self.is_complete && !(self.may_be_deleted && all_lack_key);
        if !facts.all_answered {
            return Answer::Wait;
        }
        if can_be_sent {
            return match (facts.void_cause, facts.verdict) {
                (None, _) => Answer::Wait,
                (Some(VoidCause::Completed), _) => obsolete,
                (Some(VoidCause::Dropped), Verdict::Deleted) => obsolete,
                (Some(VoidCause::Dropped), Verdict::InDoubt) => follow_owner,
            };
        }
        if facts.state == RowState::Tombstone {
            return obsolete;
        }
        let is_owner = matches!(table, Table::Object | Table::Upload);
        let stands_alone = table == Table::BlockRef || (table == Table::Part && !all_lack_key);
        match facts.verdict {
            Verdict::Deleted if is_owner => Answer::Forget,
            Verdict::Deleted => obsolete,
            Verdict::InDoubt if is_owner || stands_alone => Answer::Hold,
            Verdict::InDoubt => follow_owner,
        }
    }
}

#[test]
fn table_equals_the_former_hand_over() {
    let mut compared = 0;
    for facts in list_all_evidence() {
        let HandOver(purpose) = facts.occasion else { continue };
        let restore = purpose != Purpose::Offload;
        if purpose == Purpose::NamedData && is_owner(facts.table) {
            continue;
        }
        compared += 1;
        let before = decide_before_sending(&facts);
        // `hold_hidden_writes` and `send_or_hold_parts`.
        let is_held_early = facts.hiding_cause == Some(HidingCause::Blocked)
            || (facts.hiding_cause == Some(HidingCause::Renamed) && !restore)
            || facts.has_all_references == Finding::No;
        assert_eq!(before == Some(Answer::Hold), is_held_early, "{facts:?}");
        if is_held_early {
            continue;
        }
        let former = FormerRow::new(&facts, restore);
        assert_eq!(decide_after_sending(&facts), former.judge(&facts), "{facts:?}");
        if facts.state == RowState::Damaged {
            continue;
        }
        assert_eq!(may_be_deleted(&facts), former.may_be_deleted, "{facts:?}");
        for has_row in [false, facts.holders_row != HolderRow::Missing] {
            let is_sent = before == Some(Answer::Spread) && (!may_be_deleted(&facts) || has_row);
            assert_eq!(is_sent, former.is_sent_to(has_row), "{facts:?}");
        }
        let is_on_too_few =
            facts.all_answered && !facts.has_quorum && facts.holders_row != HolderRow::Missing;
        let asks_if_void = facts.all_answered
            && may_be_deleted(&facts)
            && decide_after_sending(&Evidence { void_cause: None, ..facts }) == Answer::Wait;
        let awaits_anti_entropy = is_on_too_few && former.is_complete && former.may_be_deleted;
        assert_eq!(asks_if_void, awaits_anti_entropy, "{facts:?}");
    }
    println!("compared {compared} combinations");
    assert!(compared > 500_000);
}
