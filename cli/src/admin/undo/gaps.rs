//! The periods in which the trash of a node is incomplete.

use mews_admin_api::api::{UndoFact, UndoGap, UndoGapKind, UndoSums};
use mews_base::time::Timestamp;

use super::plan::format_parts;

/// One line for each kind, with the IDs of the nodes. Leaves out the kinds in `printed`.
pub(super) fn describe_gaps(
    gaps: &[UndoGap],
    printed: &[UndoGap],
    now: Option<Timestamp>,
) -> Vec<String> {
    let new = gaps.iter().filter(|gap| printed.iter().all(|known| known.kind != gap.kind));
    UndoFact::describe_gaps(new).iter().map(|fact| format_parts(&fact.parts, now)).collect()
}

/// The error message if the records of deletions have a gap, which makes the command exit with 1.
/// The undo cannot name the objects that no trash has recorded, so the user must check the bucket.
pub(super) fn find_harmful_gap(sums: &UndoSums) -> Option<&'static str> {
    if sums.gaps.iter().any(|gap| gap.kind == UndoGapKind::RowsEvicted) {
        return Some(
            "the undo may be incomplete because a node has purged records of this bucket. Check \
             the bucket's objects, especially those from the day before the accident",
        );
    }
    sums.has_uncovered_gap.then_some(
        "the undo may be incomplete because no running node has a complete trash for this period. \
         If you have replaced or removed a node since then, start it and repeat the undo. \
         Otherwise, check the bucket's objects",
    )
}

#[cfg(test)]
mod tests {
    use mews_admin_api::api::UndoPage;

    use super::*;

    const EARLY: Option<&str> = Some("2026-03-02T12:00:00.000Z");
    const LATE: Option<&str> = Some("2026-03-02T13:00:00.000Z");

    fn make_gap(node: &str, kind: &str, until: Option<&str>) -> UndoGap {
        UndoGap { node: node.to_owned(), kind: kind.into(), until: until.map(str::to_owned) }
    }

    #[test]
    fn gaps_of_one_kind_share_a_line_with_the_latest_end() {
        let mut sums = UndoSums::default();
        for (node, kind, until) in [
            ("aa", "metadata-evicted", EARLY),
            ("bb", "metadata-evicted", EARLY),
            ("aa", "not-kept", None),
            ("aa", "metadata-evicted", LATE),
            ("aa", "not-kept", LATE),
        ] {
            let gaps = vec![make_gap(node, kind, until)];
            sums.add_page(UndoPage { gaps, ..UndoPage::default() });
        }
        let gaps = sums.gaps;
        let lines = describe_gaps(&gaps, &[], None);
        assert_eq!((gaps.len(), lines.len()), (3, 2));
        assert!(lines[0].contains("aa, bb purged") && lines[0].contains("T13:00:00Z"));
        assert!(lines[1].contains("before now."), "{lines:?}");
        assert_eq!(describe_gaps(&gaps, &gaps[..1], None), lines[1..]);
    }

    #[test]
    fn only_evicted_metadata_and_a_gap_that_no_node_covers_fail_the_command() {
        for (kind, has_uncovered_gap, fails) in [
            ("not-kept", false, false),
            ("not-kept", true, true),
            ("data-evicted", false, false),
            ("metadata-evicted", false, true),
        ] {
            let gaps = vec![make_gap("aa", kind, LATE)];
            let mut sums = UndoSums::default();
            sums.add_page(UndoPage { gaps, has_uncovered_gap, ..UndoPage::default() });
            sums.add_page(UndoPage::default());
            assert_eq!(find_harmful_gap(&sums).is_some(), fails, "{kind}, {has_uncovered_gap}");
        }
    }
}
