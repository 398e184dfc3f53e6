//! The operator's own record of the copies and zones that the cluster must keep. No loss changes
//! it.

use std::{collections::BTreeSet, sync::Arc};

use mews_core::{admin_api::api::GetClusterStatusResponse, placement::layout::Layout};

use super::{CarefulOperator, GROWN_COPIES};
use crate::operator::SECOND;

#[derive(Default)]
pub(super) struct Wish {
    /// Several if a choice may not have left its side of a cut, or if the store may yet grow.
    pub copies: Vec<u16>,
    /// The store has one copy, and nobody has chosen that.
    pub is_unchosen: bool,
    /// The most nodes over which the operator has agreed to spread a single copy.
    pub spread: usize,
    /// Those over which each object is spread.
    pub zones: usize,
    pub primary_zone: Option<String>,
}

fn list_zones(layout: &Layout) -> Vec<String> {
    layout.storage.iter().map(|node| layout.roles[node].zone.clone()).collect()
}

fn count_zones(layout: &Layout) -> usize {
    BTreeSet::from_iter(list_zones(layout)).len()
}

impl CarefulOperator<'_> {
    /// The newest one of a host.
    pub(super) fn read_layout(&self, host: usize) -> Option<Arc<Layout>> {
        let cluster = &self.operator.stress.cluster;
        cluster.hosts[host].status(&cluster.world)?.lineage.current().cloned()
    }

    /// The zone of each storage node.
    pub(super) fn list_storage_zones(&self, host: usize) -> Vec<String> {
        self.read_layout(host).map_or_default(|layout| list_zones(&layout))
    }

    pub(super) fn record_first_wish(&mut self) -> Result<(), String> {
        let layout = self.read_layout(0).ok_or("the new cluster has no layout")?;
        let is_unchosen = self.day.joins.is_some_and(|joins| joins + 1 < GROWN_COPIES.into());
        let copies = match self.day.joins {
            Some(_) if is_unchosen => vec![1, GROWN_COPIES],
            Some(_) => vec![GROWN_COPIES],
            None => vec![self.operator.stress.plan.replication],
        };
        let primary_zone = layout.parameters.primary_zone.clone();
        let spread = layout.storage.len();
        let zones = count_zones(&layout).min(layout.parameters.replication.into());
        self.wish = Wish { copies, is_unchosen, spread, zones, primary_zone };
        Ok(())
    }

    /// A store that has made three copies by joins wants them from then on.
    pub(super) fn note_growth(&mut self, status: &GetClusterStatusResponse) {
        if self.wish.is_unchosen && status.complete_copies >= Some(GROWN_COPIES.into()) {
            self.wish.is_unchosen = false;
            self.wish.copies = vec![GROWN_COPIES];
        }
    }

    pub(super) fn note_chosen_copies(&mut self, copies: u16) -> Result<(), String> {
        self.wish.is_unchosen = false;
        self.wish.zones = self.wish.zones.min(copies.into());
        if self.is_whole() && !self.may_have_forked {
            self.wish.copies.clear();
            // The wish must leave its machine before the next mishap.
            self.operator.wait(20 * SECOND)?;
        }
        self.wish.copies.push(copies);
        Ok(())
    }

    /// Call this after a change that the operator has made freely. Only that gives up a zone.
    /// `is_staged` if the operator has applied the staged changes, which is the only way to spread
    /// a single copy.
    pub(super) fn note_free_change(
        &mut self,
        host: usize,
        before: Option<Arc<Layout>>,
        is_staged: bool,
    ) {
        let Some((before, after)) = before.zip(self.read_layout(host)) else { return };
        if count_zones(&after) < count_zones(&before) {
            self.wish.zones = self.wish.zones.min(count_zones(&after));
        }
        // Lowering the copies of several nodes to one is an agreement, too.
        if is_staged || before.parameters.replication > 1 || after.parameters.replication > 1 {
            self.wish.spread = self.wish.spread.max(after.storage.len());
        }
    }
}
