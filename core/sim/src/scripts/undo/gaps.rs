//! The gaps that an undo reports in the trash. Only a gap excuses a young object, and each gap
//! needs a cause.

use std::collections::BTreeSet;

use mews_core::{admin_api::api::UndoGapKind, date, time::Timestamp};

use super::{HOUR, operator::Report};
use crate::planted::UNDO_HAS_NO_GAP;

/// Each acknowledged write was on this many nodes. So the gaps of fewer nodes excuse nothing.
const WRITE_QUORUM: usize = 2;

/// The events of a story that can cost the trash something. Power cuts, absences and resharding
/// cannot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GapCause {
    /// A layout change, or the loss of a node's disks.
    ChangedNodes,
    /// A clock that is off by days.
    WrongClock,
    Flood,
    LostSnapshots,
    FullMetadataDisk,
    TightDisk,
}

impl GapCause {
    fn explains(self, kind: &UndoGapKind) -> bool {
        match self {
            Self::ChangedNodes => *kind == UndoGapKind::NotKept,
            Self::Flood | Self::LostSnapshots => *kind == UndoGapKind::RowsEvicted,
            Self::TightDisk => *kind != UndoGapKind::NotKept,
            Self::WrongClock | Self::FullMetadataDisk => true,
        }
    }
}

impl Report {
    pub(super) fn check_gaps(
        &self,
        causes: &BTreeSet<GapCause>,
        now: Timestamp,
    ) -> Result<(), String> {
        for gap in &self.gaps {
            let has_sound_end = match &gap.until {
                Some(until) => {
                    date::parse_iso8601(until.as_bytes()).is_some_and(|it| it < now.after(HOUR))
                }
                // Only a layout change lasts into the undo.
                None => causes.contains(&GapCause::ChangedNodes),
            };
            if !has_sound_end || !causes.iter().any(|cause| cause.explains(&gap.kind)) {
                return Err(format!("{UNDO_HAS_NO_GAP}: {gap:?}, after {causes:?}"));
            }
        }
        Ok(())
    }

    pub(super) fn admits_lost_rows(&self) -> bool {
        self.has_gaps_in_quorum(|kind| *kind != UndoGapKind::BlocksEvicted)
    }

    pub(super) fn admits_lost_blocks(&self) -> bool {
        self.has_gaps_in_quorum(|kind| *kind != UndoGapKind::RowsEvicted)
    }

    fn has_gaps_in_quorum(&self, is_relevant: fn(&UndoGapKind) -> bool) -> bool {
        let gaps = self.gaps.iter().filter(|gap| is_relevant(&gap.kind));
        let nodes: BTreeSet<&String> =
            gaps.map(|gap| &gap.node).chain(&self.missing_nodes).collect();
        nodes.len() >= WRITE_QUORUM
    }
}
