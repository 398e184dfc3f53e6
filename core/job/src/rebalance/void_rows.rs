//! Finds the rows that their holders discard on arrival, so that a hand-over does not wait for
//! them.
//!
//! An old row that one holder has usually reaches the others by anti-entropy. But a holder stores
//! no part of an upload that has ended, and no row of data that it has dropped. Such a row never
//! reaches a write quorum, and the last holder's cleanup may be an hour away.

use std::collections::BTreeSet;

use mews_base::id::NodeId;
use mews_cluster::{effect::PeerError, view::Replicas};
use mews_domain::{data::intent_op, pager::Pager};
use mews_store::{
    Op, Read, Stored, Table,
    table::{self, key, upload::IntentRow},
};

use super::hand_over::{HandOver, has_write_quorum};
use crate::returning::{
    decision::{Answer, decide_after_sending, may_be_deleted},
    evidence::VoidCause,
    pending_row::PendingRow,
};

impl HandOver<'_> {
    /// The intents that make the holders discard the parts of completed uploads. Such an intent may
    /// have been collected while this node was away. No job would then remove the parts again.
    pub(super) async fn plan_completions(
        &self,
        table: Table,
        rows: &[(Vec<u8>, Stored)],
    ) -> Result<Vec<Op>, PeerError> {
        if table != Table::Part {
            return Ok(Vec::new());
        }
        let intents = rows.iter().filter_map(|(row_key, _)| key::intent_of(row_key));
        let uploads = BTreeSet::from_iter(intents.filter_map(key::parse_intent));
        let mut ops = Vec::new();
        for (position, upload) in uploads {
            let manifest = key::data_range(position, upload);
            if Pager::local(self.cx, Table::Manifest, manifest).has_rows().await? {
                ops.push(intent_op(position, upload, IntentRow::Done));
            }
        }
        Ok(ops)
    }

    /// Asks about the old rows that wait for anti-entropy, which may be in vain.
    pub(super) async fn ask_if_void(
        &self,
        table: Table,
        sets: &[Replicas<'_>],
        rows: &mut [Option<PendingRow>],
    ) {
        if !matches!(table, Table::Part | Table::Manifest | Table::BlockList) {
            return;
        }
        let waiting =
            rows.iter_mut().flatten().filter_map(|PendingRow { key, evidence, .. }| {
                let awaits_anti_entropy = evidence.all_answered
                    && may_be_deleted(evidence)
                    && decide_after_sending(evidence) == Answer::Wait;
                let intent = key::intent_of(key).filter(|_| awaits_anti_entropy)?;
                Some(((Table::Intent, intent.to_vec()), evidence))
            });
        let (keys, evidence): (Vec<_>, Vec<_>) = waiting.unzip();
        if keys.is_empty() {
            return;
        }
        let question = Read::Get(keys);
        let intents = self.read_from_all(sets, &question, |it| Some(it.into_values())).await;
        for (at, evidence) in evidence.into_iter().enumerate() {
            let find_cause =
                |node: &NodeId| find_void_cause(table, intents.get(node)?.get(at)?.as_ref()?);
            if has_write_quorum(sets, |node| find_cause(node).is_some()) {
                evidence.void_cause = intents.keys().filter_map(find_cause).max();
            }
        }
    }
}

/// A damaged intent proves nothing.
fn find_void_cause(table: Table, intent: &Stored) -> Option<VoidCause> {
    match table::decode(Table::Intent, intent).ok()? {
        IntentRow::Done if table == Table::Part => Some(VoidCause::Completed),
        IntentRow::Dropped => Some(VoidCause::Dropped),
        IntentRow::Done | IntentRow::Writing { .. } | IntentRow::Abandoned => None,
    }
}
