//! Holds back the objects of a returning node that would vanish in the present holders' rows.
//!
//! An ordinary [hand-over](super::hand_over) is content if the holders have a later row. After a
//! skipped write quorum, that row may be a restored backup or the deletion of a lost object, and
//! the bucket may be gone. The operator must learn of each such write that the holders never had.

use mews_cluster::effect::PeerError;
use mews_store::{
    Rows, Stored, Table,
    table::{self, object::ObjectRow},
};

use super::hand_over::HandOver;
use crate::{
    facts::{offload_progress::HandOverProgress, received::is_deleted_as_lost},
    returning::{
        decision::{Answer, decide_before_sending},
        evidence::{Evidence, HidingCause, Occasion},
        held_rows,
        visibility::{Fate, examine_rows},
    },
};

impl HandOver<'_> {
    /// Returns the rows that it has not held back. If too few holders answer, all rows wait.
    pub(super) async fn hold_hidden_writes(
        &self,
        table: Table,
        rows: &[(Vec<u8>, Stored)],
        progress: &mut HandOverProgress,
    ) -> Result<Rows, PeerError> {
        let Some(received) = self.received.filter(|_| table == Table::Object) else {
            return Ok(rows.to_vec());
        };
        // The hand-over reports rows that do not decode.
        let objects = rows.iter().filter_map(|(row_key, value)| {
            let Stored::Sound(value) = value else { return None };
            let row: ObjectRow = table::decode(table, value).ok()?;
            Some(((&row_key[..], row), &value[..]))
        });
        let (objects, values): (Vec<_>, Vec<_>) = objects.unzip();
        let findings = match examine_rows(self.cx, &objects).await {
            Err(PeerError::Unreachable) => {
                progress.waiting += 1;
                return Ok(Rows::new());
            }
            findings => findings?,
        };
        let mut blocked = Vec::new();
        let mut renamed = Vec::new();
        for (((row_key, row), value), finding) in objects.iter().zip(values).zip(findings) {
            let was_replaced_knowingly = finding.successor.is_some_and(|successor| {
                received.includes(row) && !is_deleted_as_lost(row, &successor)
            });
            let mut evidence = Evidence::new(Occasion::HandOver(self.purpose), table);
            evidence.hiding_cause = match finding.fate {
                Fate::Blocked(_) if !was_replaced_knowingly => Some(HidingCause::Blocked),
                Fate::ReturnsRenamed => Some(HidingCause::Renamed),
                Fate::Returns | Fate::Present | Fate::Blocked(_) => None,
            };
            if decide_before_sending(&evidence) == Some(Answer::Hold) {
                let is_blocked = evidence.hiding_cause == Some(HidingCause::Blocked);
                if is_blocked { &mut blocked } else { &mut renamed }.push((*row_key, value));
            }
        }
        // A second try meets rows that are held already, so the stored count decides.
        let before = held_rows::count_rows(self.cx).await?;
        held_rows::hold_back(self.cx, table, &blocked).await?;
        progress.blocked += held_rows::count_rows(self.cx).await?.saturating_sub(before);
        held_rows::hold_back(self.cx, table, &renamed).await?;
        let hidden = [blocked, renamed].concat();
        progress.held = progress.held.max(hidden.len() as u64);
        let is_held = |row_key: &[u8]| hidden.iter().any(|(held, _)| *held == row_key);
        Ok(rows.iter().filter(|(row_key, _)| !is_held(row_key)).cloned().collect())
    }
}
