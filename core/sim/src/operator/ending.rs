//! The end of both operators' runs: the replicas must converge, and each object must have all its
//! copies.
//!
//! They get two hours after the last remedy. A month later, no work may be queued either. These
//! cases are excused:
//!
//! * The retry for a tombstone that is already collected may take one more day.
//! * If the reference of a listed block still has a tombstone after the two hours, they begin again
//!   a day later, once. The next attempt to collect the tombstone can be that far away.
//! * A block of which no disk has a file need not be fetched. The ledger judges its loss.
//! * A node that was called lost keeps its rows. It must become drained, unless the cluster has
//!   fewer copies than before.

use std::time::Duration;

use mews_core::{id::Hash, store::Table};

use super::{DAY, MINUTE, Operator};
use crate::{
    consistency, convergence, copies, host::Host, planted::CONVERGES_AFTER_REMEDIES,
    reference_check,
};

/// Some rounds of anti-entropy, and an hourly retry.
const CONVERGE_TIME_MAX: Duration = Duration::from_hours(2);

/// After this much of that time, connections no longer break at random. A break can fail any
/// attempt of a job, so one hourly retry must be free of breaks.
const CONVERGE_TIME_WITH_RESETS: Duration = Duration::from_mins(30);

/// Whether the hosts must also finish their queued work. That takes the life of a tombstone after
/// the last deletion.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Queues {
    Ignored,
    Empty,
}

/// The end of a wait for convergence.
#[derive(PartialEq, Eq)]
pub(super) enum Convergence {
    Reached,
    /// A node has found rows that only it has, and keeps all its data until the operator decides.
    AwaitsOperator,
}

impl Operator<'_> {
    pub(super) fn converge(&mut self, queues: Queues) -> Result<Convergence, String> {
        let mut began = self.stress.cluster.world.now;
        let mut has_awaited_collection = false;
        while let Some(difference) = self.find_difference(queues)? {
            if self.are_rows_held() {
                return Ok(Convergence::AwaitsOperator);
            }
            let waited = self.stress.cluster.world.now.since(began);
            if waited >= CONVERGE_TIME_WITH_RESETS {
                self.stress.cluster.net.conditions.reset_every = 0;
            }
            if waited < CONVERGE_TIME_MAX {
                self.wait((waited / 4).max(MINUTE))?;
            } else if waited < DAY && self.are_only_obsolete_retries_left()? {
                // The days that the machines have slept through count as a tombstone's wait, so
                // its next retry is a day away. Only that retry finds the tombstone collected.
                self.wait(DAY)?;
            } else if !has_awaited_collection
                && reference_check::has_listed_tombstone(&self.stress.cluster)?
            {
                // A node that has restored rows keeps all its rows until this reference is back.
                // That needs the collection of the tombstone, whose next retry may be a day away.
                self.wait(DAY)?;
                has_awaited_collection = true;
                began = self.stress.cluster.world.now;
            } else {
                return Err(format!("{CONVERGES_AFTER_REMEDIES}: {difference}"));
            }
        }
        self.check_deletions()?;
        Ok(Convergence::Reached)
    }

    /// Whether the replicas are equal, and all queued jobs are about collected tombstones.
    fn are_only_obsolete_retries_left(&self) -> Result<bool, String> {
        for host in &self.stress.cluster.hosts {
            let is_compared = host.is_up() && !self.may_keep_rows(host);
            if is_compared && !consistency::has_only_obsolete_retries(host)? {
                return Ok(false);
            }
        }
        Ok(self.find_difference(Queues::Ignored)?.is_none())
    }

    /// Excuses only the blocks of which no disk has a file. The ledger judges their loss.
    fn find_difference(&self, queues: Queues) -> Result<Option<String>, String> {
        let cluster = &self.stress.cluster;
        let remains = self.inspect_disks()?;
        let is_lost = |block| !remains.has_file(block);
        let is_compared = |host: &&Host| host.is_up() && !self.may_keep_rows(host);
        let running: Vec<&Host> = cluster.hosts.iter().filter(is_compared).collect();
        let mut differences = convergence::compare_hosts(&running, &is_lost);
        for host in running.iter().filter(|_| queues == Queues::Empty) {
            let jobs = consistency::describe_queue(host)?;
            differences.extend(jobs.map(|jobs| format!("host {} still has {jobs}", host.number)));
        }
        if !differences.is_empty() {
            return Ok(Some(differences.join("; ")));
        }
        let observer = running.first().ok_or("no host is up")?;
        Ok(copies::check_copies_except(cluster, observer, &is_lost).err())
    }

    /// A node that was called lost erases nothing. Its hand-over must end, unless the cluster has
    /// fewer copies than before.
    fn may_keep_rows(&self, host: &Host) -> bool {
        let Some(status) = host.status(&self.stress.cluster.world) else { return false };
        let is_drained = status.nodes.iter().any(|it| it.id == host.node && status.is_drained(it));
        let layout = status.lineage.current();
        let lacks_copies = layout.is_some_and(|it| it.parameters.replication < self.copies_max);
        status.lineage.is_left_out(host.node) && (is_drained || lacks_copies)
    }

    /// A fetch that has failed although some disk has its block.
    pub(super) fn find_failed_fetch(&self) -> Result<Option<String>, String> {
        let remains = self.inspect_disks()?;
        for host in self.stress.cluster.hosts.iter().filter(|host| host.is_up()) {
            let errors = host.read_rows(Table::BlockError)?;
            let mut failed = errors.keys().filter_map(|row_key| Hash::from_slice(row_key));
            if let Some(block) = failed.find(|block| remains.has_file(*block)) {
                return Ok(Some(format!("host {} fails to fetch {block:?}", host.number)));
            }
        }
        Ok(None)
    }
}
