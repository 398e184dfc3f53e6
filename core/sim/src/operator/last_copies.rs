//! Checks each deletion when it happens: the last copy of a write that the ledger owes must not go.
//! A check at the end would miss the loss after a later overwrite, or blame a later mishap for it.
//!
//! The check follows each commit that removes or replaces rows, each unlink, and each wiping of a
//! drained node. A write has a copy while each of its pieces is on some disk. Held rows,
//! quarantined files and files without a reference count too, because each of them can still be
//! brought back.
//!
//! Only these events excuse a write:
//!
//! * A loss of disks, or a deletion whose plan names the key, if the write had a copy just before
//!   it and has none afterwards. If a plan refers to `mews node held` for more keys, those count as
//!   named once the operator has read them.
//! * A discard of held references, if it takes the last file of an object that is not published.
//!   Its plan warns of such data, but cannot name the object.
//! * `mews layout recover`, or the removal of destroyed nodes, if the key reverts to kept data. The
//!   remaining nodes must lack a part of the write, and no lost node may have a row of its key.

use std::collections::BTreeSet;

use mews_core::{
    id::VersionId,
    store::{Batch, Op, Table},
    table::{decode, key, upload::IntentRow},
};

use super::{
    Operator,
    ledger::Debt,
    remains::{HostRemains, Remains},
    stranded::Fire,
};
use crate::host::Host;

/// The part of an operator's records that the cluster consults after each event. Idle in runs
/// without an operator.
#[derive(Default)]
pub(crate) struct LastCopies {
    /// Each had a copy at the last look.
    debts: Vec<Debt>,
    /// The last look at each host, in order, followed by `snapshots`. A host may have gained rows
    /// and files since.
    remains: Remains,
    /// Whether the host of the current event may have removed or replaced a row.
    has_removed: bool,
    /// The snapshots that the operator is about to restore.
    pub(super) snapshots: Vec<HostRemains>,
    /// The machines that have lost their node. Their files count again if they join as its
    /// successor.
    pub(super) detached_hosts: BTreeSet<usize>,
    /// The victims of wrong drops, which `drop_check` judges.
    exempt_keys: BTreeSet<String>,
    /// The held versions that each host has discarded.
    discarded_versions: BTreeSet<(usize, VersionId)>,
}

fn may_remove_copy(op: &Op) -> bool {
    let is_piece = |table: Table, row_key: &[u8]| {
        [Table::Object, Table::Inline, Table::Manifest, Table::BlockList].contains(&table)
            || (table == Table::Meta && key::parse_held_row(row_key).is_some())
    };
    match op {
        Op::Merge { table: Table::Intent, value, .. } => {
            matches!(decode(Table::Intent, value), Ok(IntentRow::Dropped))
        }
        // Only these rows replace one with other contents.
        Op::Merge {
            table: table @ (Table::Object | Table::Manifest | Table::Meta), key, ..
        }
        | Op::Remove { table, key }
        | Op::Forget { table, key }
        | Op::Collect { table, key, .. } => is_piece(*table, key),
        Op::Merge { .. }
        | Op::Claim { .. }
        | Op::Correct(_)
        | Op::Enqueue { .. }
        | Op::Reap { .. } => false,
    }
}

impl LastCopies {
    pub(super) fn release_debts(&mut self, property: &str) {
        self.debts.retain(|debt| debt.property != property);
    }

    /// Ends the watch over this key for the rest of the run.
    pub(crate) fn exempt_key(&mut self, key: String) {
        self.debts.retain(|debt| debt.key != key);
        self.exempt_keys.insert(key);
    }

    pub(crate) fn note_commit(&mut self, batches: &[Batch]) {
        let mut ops = batches.iter().flat_map(|batch| &batch.ops);
        self.has_removed |= !self.debts.is_empty() && ops.any(may_remove_copy);
    }

    /// Call after each event of host `at`. Reads only that host, unless a copy seems to be gone.
    pub(crate) fn check_event(
        &mut self,
        hosts: &[Host],
        at: usize,
        has_unlinked: bool,
    ) -> Result<(), String> {
        let has_removed = std::mem::take(&mut self.has_removed) || has_unlinked;
        if !has_removed || self.debts.is_empty() {
            return Ok(());
        }
        if self.remains.0.len() == hosts.len() + self.snapshots.len() {
            self.remains.0[at] = HostRemains::inspect(&hosts[at])?;
            if self.debts.iter().all(|debt| debt.has_copy(&self.remains)) {
                return Ok(());
            }
        }
        self.check_disks(hosts, &format!("host {at}"))
    }

    /// Reads all hosts, and blames `cause` for each debt without a copy.
    fn check_disks(&mut self, hosts: &[Host], cause: &str) -> Result<(), String> {
        self.remains = self.inspect(hosts)?;
        let (kept, lost): (Vec<_>, Vec<_>) =
            self.debts.drain(..).partition(|debt| debt.has_copy(&self.remains));
        self.debts = kept;
        match lost.first() {
            Some(debt) => Err(format!("{}: {cause} has destroyed {debt}", debt.property)),
            None => Ok(()),
        }
    }

    fn inspect(&self, hosts: &[Host]) -> Result<Remains, String> {
        let inspect = |host: &Host| {
            if self.detached_hosts.contains(&host.number) {
                return Ok(HostRemains::default());
            }
            HostRemains::inspect(host)
        };
        let snapshots = self.snapshots.iter().cloned().map(Ok);
        hosts.iter().map(inspect).chain(snapshots).collect::<Result<_, _>>().map(Remains)
    }
}

impl Operator<'_> {
    pub(super) fn last_copies(&mut self) -> &mut LastCopies {
        &mut self.stress.cluster.world.last_copies
    }

    pub(super) fn inspect_disks(&self) -> Result<Remains, String> {
        let cluster = &self.stress.cluster;
        cluster.world.last_copies.inspect(&cluster.hosts)
    }

    /// For causes outside the events of hosts, such as the wiping of a drained node. Returns the
    /// contents of the disks.
    pub(super) fn check_last_copies(&mut self, cause: &str) -> Result<Remains, String> {
        let cluster = &mut self.stress.cluster;
        cluster.world.last_copies.check_disks(&cluster.hosts, cause)?;
        Ok(self.last_copies().remains.clone())
    }

    /// Call after each change of the ledger.
    pub(super) fn watch_debts(&mut self) -> Result<(), String> {
        self.watch_debts_except(|_| false)
    }

    pub(super) fn watch_debts_except(
        &mut self,
        is_exempt: impl Fn(&Debt) -> bool,
    ) -> Result<(), String> {
        let remains = self.inspect_disks()?;
        let mut debts = self.fire.as_ref().map_or_default(Fire::list_debts);
        debts.extend(self.ledger.list_debts().into_iter().filter(|debt| !is_exempt(debt)));
        let victims = &self.last_copies().exempt_keys;
        debts.retain(|debt| !victims.contains(&debt.key) && debt.has_copy(&remains));
        self.last_copies().debts = debts;
        self.last_copies().remains = remains;
        Ok(())
    }

    /// Takes or replaces disks of these hosts, in no time. Excuses only the writes that had a copy
    /// just before, and have none afterwards.
    pub(super) fn lose_disks(
        &mut self,
        hosts: &[usize],
        mishap: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let before = self.begin_loss(hosts)?;
        mishap(self)?;
        self.excuse_destroyed(&before, |_| true)
    }

    /// Returns the contents of the disks for [`Operator::excuse_destroyed`].
    pub(super) fn begin_loss(&mut self, hosts: &[usize]) -> Result<Remains, String> {
        self.follow_layouts();
        self.end_fire();
        let cluster = &mut self.stress.cluster;
        self.ledger.strike_nodes(hosts.iter().map(|host| cluster.hosts[*host].node));
        cluster.world.drop_check.note_loss();
        self.check_last_copies("a power failure or a start")
    }

    /// Runs a command whose plan has named the keys that it destroys. All other keys stay under
    /// watch.
    pub(super) fn destroy_named<T>(
        &mut self,
        is_named: impl Fn(&str) -> bool,
        command: impl FnOnce(&mut Self) -> T,
    ) -> Result<T, String> {
        let before = self.check_last_copies("a power failure or a start")?;
        self.watch_debts_except(|debt| is_named(&debt.key))?;
        let outcome = command(self);
        self.excuse_discarded_blocks(&before)?;
        self.excuse_destroyed(&before, is_named)?;
        Ok(outcome)
    }

    /// Runs a command that declares these nodes lost, and returns whether it was applied. A site
    /// then gives up its incomplete version of a key for the one that it has kept. That version is
    /// excused if no lost node has a row of the key, and so none can bring it back.
    pub(super) fn declare_lost(
        &mut self,
        ids: &[String],
        command: impl FnOnce(&mut Self) -> bool,
    ) -> Result<bool, String> {
        let before = self.check_last_copies("a power failure or a start")?;
        let (lost, remaining) = before.separate_nodes(ids);
        let may_revert = |key: &str| {
            remaining.keeps_earlier_version(key) && lost.list_rows(key).next().is_none()
        };
        self.watch_debts_except(|debt| may_revert(&debt.key) && !debt.has_copy(&remaining))?;
        let is_applied = command(self);
        if is_applied {
            let reverted = self.ledger.excuse_destroyed(&before, &remaining, may_revert);
            if !reverted.is_empty() {
                self.record(&format!("has given up the incomplete versions of {reverted:?}"));
            }
        }
        self.watch_debts()?;
        Ok(is_applied)
    }

    /// Excuses the writes whose last file of a block has lost its held references. The plan of a
    /// discard warns of such data, but cannot name an object that only another node has. A discard
    /// must keep the references of a published object, so that one is not excused.
    fn excuse_discarded_blocks(&mut self, before: &Remains) -> Result<(), String> {
        let on_disks = self.inspect_disks()?;
        let mut kept = on_disks.clone();
        kept.omit_discarded_blocks(before);
        let hosts = &self.stress.cluster.hosts;
        let serving = Vec::from_iter(self.list_serving().into_iter().map(|host| hosts[host].node));
        let is_unpublished = |key: &str| !before.is_published(key, &serving);
        let lost = self.ledger.excuse_destroyed(&on_disks, &kept, is_unpublished);
        if !lost.is_empty() {
            self.record(&format!("has discarded the blocks of {lost:?}"));
        }
        Ok(())
    }

    /// Excuses the writes of the chosen keys that have lost their last copy since `before`.
    pub(super) fn excuse_destroyed(
        &mut self,
        before: &Remains,
        is_chosen: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        let mut after = self.inspect_disks()?;
        after.omit_discarded_versions(before, &mut self.last_copies().discarded_versions);
        let lost = self.ledger.excuse_destroyed(before, &after, is_chosen);
        self.record(&format!("has no copy left of {lost:?}"));
        self.watch_debts()
    }
}
