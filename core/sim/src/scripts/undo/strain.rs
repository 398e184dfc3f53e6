//! The hard cases of the trash: writes that arrive out of order, a flood of overwrites, and a full
//! metadata disk.

use mews_core::{
    effect::{Effect, PeerEffect},
    id::NodeId,
    store::{Op, Table},
};

use super::{
    INLINE_MAX, MINUTE,
    gaps::GapCause,
    ledger::{Age, Encryption, Harm, KeyRecord},
    requests::Shape,
    story::Story,
};
use crate::{
    client::ClientRequest,
    disk::{DirFault, METADATA_DIR},
    scripts::SECOND,
};

/// Several times the rows of a story without a flood.
pub(super) const TRASH_BUDGET: u64 = 768 << 10;

/// Enough to reach each shard.
pub(super) const FLOOD_KEYS: u64 = 16;

/// Long keys fill the trash with few writes.
const FLOOD_KEY_LEN: usize = 1000;
const FLOOD_WRITES: u64 = TRASH_BUDGET / FLOOD_KEY_LEN as u64;

impl Story<'_> {
    /// Writes a new key twice, and deletes it. One host gets the first write last, yet the second
    /// one must come back.
    pub(super) fn reorder_writes(&mut self) -> Result<(), String> {
        let index = self.ledger.len();
        let key = format!("photos/{index}");
        self.ledger.push(KeyRecord::new(key, Encryption::Plain, Age::Young));
        let late_host = self.pick_host();
        self.stress.cluster.hosts[late_host].hold_effects(Some(commits_object_row));
        self.write_own_object(index, Shape::Inline)?;
        self.wait_awake(SECOND)?;
        self.stress.cluster.hosts[late_host].hold_effects(None);

        let shape = self.stress.rng.pick(&Shape::ALL);
        self.write_own_object(index, shape)?;
        self.delete_object(index)?;
        self.ledger[index].harm = Harm::Deleted;
        self.wait_awake(SECOND)?;
        let cluster = &mut self.stress.cluster;
        cluster.hosts[late_host].release_effects(&mut cluster.world);
        Ok(())
    }

    /// Overwrites a few keys until their rows exceed the budget of the trash.
    pub(super) fn flood_trash(&mut self) -> Result<(), String> {
        self.stress.add_trace_line("a client floods the trash");
        self.gap_causes.insert(GapCause::Flood);
        for number in 0..FLOOD_WRITES {
            let key = format!("flood/{:0FLOOD_KEY_LEN$}", number % FLOOD_KEYS);
            let content = self.create_content(INLINE_MAX as usize);
            self.expect_success(&ClientRequest::Put(key, content))?;
        }
        self.stress.check_trash_budgets()?;
        self.settle()
    }

    /// The trash must give its room back while the metadata disks of all hosts are full.
    pub(super) fn run_with_full_metadata_disks(&mut self) -> Result<(), String> {
        self.gap_causes.insert(GapCause::FullMetadataDisk);
        self.set_metadata_fault(Some(DirFault::Full));
        self.stress.wait_for_empty_trash()?;
        self.set_metadata_fault(None);
        self.wait(MINUTE)
    }

    fn set_metadata_fault(&mut self, fault: Option<DirFault>) {
        for host in &self.stress.cluster.hosts {
            host.disk().set_dir_fault(METADATA_DIR, fault);
        }
    }
}

fn commits_object_row(effect: &Effect, me: NodeId) -> bool {
    let Effect::At(at, PeerEffect::Commit(batch)) = effect else { return false };
    *at == me && batch.ops.iter().any(|op| matches!(op, Op::Merge { table: Table::Object, .. }))
}
