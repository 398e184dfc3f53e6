//! The state of each disk: the host's observations, with the errors since the operator last cleared
//! them.

use std::time::Duration;

use mews_base::{id::NodeId, sort, time::Now};
use mews_store::block::status::{DiskErrors, DiskState, DiskStatus, ErrorRecord};

use crate::{
    job::Job,
    node::{
        gossip::Space, jobs::Schedule, membership::revocations::watch_access_rows,
        state::ClusterState, status::NodeStatus,
    },
    problem::{
        disk::{describe_errors, describe_state},
        format_id,
    },
};

/// With [`TEXT_LEN_MAX`], this keeps the disks in a gossip message below 16 KiB.
const GOSSIP_DISKS_MAX: usize = 32;

/// The bytes of a path or a cause in gossip.
const TEXT_LEN_MAX: usize = 200;

/// Includes a regular round of gossip, for the peers with an exchange in progress.
const ANNOUNCEMENT_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(in crate::node) struct Disks {
    /// The host's last report.
    observed: Vec<DiskStatus>,
    record: ErrorRecord,
    /// The record includes the errors of earlier processes.
    is_loaded: bool,
    /// Why the database rejects writes. The file system may still look sound.
    database_failure: Option<String>,
}

impl Disks {
    fn add_errors(&mut self, path: &str, errors: DiskErrors) {
        if !errors.is_empty() {
            let sum = self.record.entry(path.to_owned()).or_default();
            *sum = sum.combine(errors, u64::saturating_add);
        }
    }

    fn describe_disk(&self, disk: &DiskStatus) -> DiskStatus {
        let errors = self.record.get(&disk.path).copied().unwrap_or_default();
        if disk.is_metadata && self.database_failure.is_some() {
            let seen = self.database_failure.clone();
            return DiskStatus { state: DiskState::Failing, errors, seen, ..disk.clone() };
        }
        let seen = disk.seen.clone().filter(|_| disk.state.is_faulty() || !errors.is_empty());
        DiskStatus { errors, seen, ..disk.clone() }
    }

    pub(super) fn measure_metadata_room(&self) -> Option<u64> {
        let disk = self.observed.iter().find(|disk| disk.is_metadata && disk.total > 0)?;
        let space = mews_store::block::disk::Space { total: disk.total, available: disk.available };
        Some(space.trash_room())
    }

    pub(super) fn record_states(
        &mut self,
        now: Now,
        observed: Vec<DiskStatus>,
        cluster: &mut ClusterState,
        schedule: &mut Schedule,
    ) {
        for disk in &observed {
            let before = find_same(&self.observed, disk).map(|it| it.errors);
            let new = disk.errors.combine(before.unwrap_or_default(), u64::saturating_sub);
            self.add_errors(&disk.path, new);
        }
        self.observed = observed;
        self.publish(now, cluster, schedule);
    }

    /// Returns how long the peers need to learn of it.
    pub(in crate::node) fn announce_database_failure(
        &mut self,
        now: Now,
        reason: String,
        cluster: &mut ClusterState,
        schedule: &mut Schedule,
    ) -> Duration {
        self.database_failure = Some(reason);
        self.publish(now, cluster, schedule);
        cluster.membership.up_peers().next().map_or(Duration::ZERO, |_| ANNOUNCEMENT_TIME)
    }

    /// See [`MergeDiskErrors`](super::commands::MergeDiskErrors).
    pub(super) fn merge_errors(
        &mut self,
        now: Now,
        stored: ErrorRecord,
        cluster: &mut ClusterState,
        schedule: &mut Schedule,
    ) -> ErrorRecord {
        if !std::mem::replace(&mut self.is_loaded, true) {
            for (path, errors) in stored {
                self.add_errors(&path, errors);
            }
            self.publish(now, cluster, schedule);
        }
        self.record.clone()
    }

    pub(super) fn clear_errors(
        &mut self,
        now: Now,
        paths: &[String],
        cluster: &mut ClusterState,
        schedule: &mut Schedule,
    ) {
        self.record.retain(|path, _| !paths.contains(path));
        self.publish(now, cluster, schedule);
    }

    /// Updates the status. Logs a change of state or a first error, and tells all peers at once.
    fn publish(&self, now: Now, cluster: &mut ClusterState, schedule: &mut Schedule) {
        let disks: Vec<_> = self.observed.iter().map(|it| self.describe_disk(it)).collect();
        let name = format_id(cluster.view.node);
        let mut has_news = false;
        for disk in &disks {
            let before = find_same(&cluster.membership.info.disks, disk);
            if before.map_or(DiskState::Ok, |it| it.state) != disk.state {
                has_news = true;
                match describe_state(&name, disk) {
                    Some(problem) => log::error!("{}", problem.text()),
                    None => log::info!("the {} disk {} works again", disk.kind(), disk.path),
                }
            }
            if before.is_none_or(|it| it.errors.is_empty()) != disk.errors.is_empty() {
                has_news = true;
                match describe_errors(&name, disk) {
                    Some(problem) => log::warn!("{}", problem.text()),
                    None => log::info!("the errors of {} are cleared", disk.path),
                }
                // That job stores the record.
                schedule.make_due(now.mono, Job::Watch);
            }
        }
        cluster.membership.info.disks = disks;
        if watch_access_rows(now, cluster) {
            schedule.make_due(now.mono, Job::Access);
        }
        if has_news {
            let peers: Vec<NodeId> = cluster.membership.up_peers().map(|(id, _)| id).collect();
            peers.into_iter().for_each(|peer| cluster.membership.schedule_gossip(peer));
        }
    }
}

fn find_same<'a>(disks: &'a [DiskStatus], disk: &DiskStatus) -> Option<&'a DiskStatus> {
    disks.iter().find(|it| it.path == disk.path && it.is_metadata == disk.is_metadata)
}

/// Bounds the size of gossip. Sound disks are left out first.
pub(in crate::node) fn limit_disks(disks: &mut Vec<DiskStatus>) {
    if disks.len() > GOSSIP_DISKS_MAX {
        sort::by_key(disks, |it| {
            (!it.state.is_faulty(), it.errors.is_empty(), it.state == DiskState::Ok)
        });
        disks.truncate(GOSSIP_DISKS_MAX);
    }
    for text in disks.iter_mut().flat_map(|it| it.seen.iter_mut().chain([&mut it.path])) {
        if text.len() > TEXT_LEN_MAX {
            // The end tells paths apart, and has the cause of an error.
            let end = (text.len() - TEXT_LEN_MAX..text.len()).find_map(|at| text.get(at..));
            *text = format!("…{}", end.unwrap_or_default());
        }
    }
}

impl NodeStatus {
    /// The space of its data disks. The blocks of daily snapshots count as free, because they yield
    /// to new data.
    pub fn find_data_room(&self) -> Option<Space> {
        let Space { total, available } = self.disk?;
        // No room comes back on a disk that takes no data.
        let held = if available == 0 { 0 } else { self.notices.holds.bytes };
        Some(Space { total, available: available.saturating_add(held).min(total.max(available)) })
    }

    /// Whether the blocks on one of its disks may be out of reach. A disk that only rejects writes
    /// still has them.
    pub fn has_unreadable_disk(&self) -> bool {
        self.disks.iter().filter(|disk| !disk.is_metadata).any(|disk| match disk.state {
            DiskState::Hung | DiskState::Missing => true,
            DiskState::Failing => disk.errors.read > 0,
            DiskState::Ok | DiskState::Full => false,
        })
    }

    pub fn find_faulty_metadata_disk(&self) -> Option<&DiskStatus> {
        self.disks.iter().find(|disk| disk.is_metadata && disk.state.is_faulty())
    }

    /// Whether it refuses a whole block, because no data disk has room for one.
    pub fn has_full_data_disks(&self) -> bool {
        let states = || {
            let disks = self.disks.iter().filter(|disk| !disk.is_metadata && !disk.is_read_only);
            disks.map(|disk| disk.state)
        };
        // Gossip may have left out the sound disks.
        let is_complete = self.disks.len() < GOSSIP_DISKS_MAX;
        let are_all_full = is_complete
            && states().any(|state| state == DiskState::Full)
            && states().all(|state| state != DiskState::Ok);
        are_all_full || self.has_used_up_space(false)
    }

    /// Whether its database has room for a few more objects at most.
    pub fn has_full_metadata_disk(&self) -> bool {
        self.disks.iter().any(|disk| disk.is_metadata && disk.state == DiskState::Full)
            || self.has_used_up_space(true)
    }

    /// Whether only the reserve is left of its space for metadata, or for data. A faulty disk has
    /// no space either, but is not full.
    pub fn has_used_up_space(&self, is_metadata: bool) -> bool {
        let space = if is_metadata { self.condition.metadata } else { self.disk };
        let Some(space) = space.filter(|space| space.is_full()) else { return false };
        if self.disks.is_empty() {
            return self.condition.unwritable == 0 || space.available > 0;
        }
        let disks = || self.disks.iter().filter(|disk| disk.is_metadata == is_metadata);
        disks().any(|it| it.state == DiskState::Full) || !disks().any(|it| it.state.is_faulty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::create_disk;

    #[test]
    fn trash_runs_out_of_room_before_writes_do() {
        // The reserve is 1024 MiB.
        for (available_mib, room_mib) in [(1024, 0), (1280, 0), (1290, 10)] {
            let available = available_mib << 20;
            let disk =
                DiskStatus { is_metadata: true, total: 64 << 30, available, ..create_disk("meta") };
            let disks = Disks { observed: vec![disk], ..Disks::default() };
            assert_eq!(disks.measure_metadata_room(), Some(room_mib << 20));
        }
    }
}
