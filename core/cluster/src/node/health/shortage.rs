//! How many bytes a node must free, from the blocks of its trash and its daily snapshots.
//!
//! The data disks count as a sum, because a new block passes a full disk by, and each object has
//! blocks on all of them. A single full disk counts only if it has the database: any other may be
//! full of live data for good.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use mews_base::time::Instant;
use mews_store::block::{
    checks::FileSystemInfo,
    disk::count_missing_bytes,
    status::{DiskState, DiskStatus},
};

/// The least shortage if a write has found no room, in percent of the smallest disk. The bytes
/// alone do not show that.
const STEP_PERCENT: u64 = 2;

/// The size of a disk says nothing about a limit that its file system does not report. So a node
/// that has reached such a limit purges this fraction of its deleted data at a time.
const PURGE_DIVISOR: u64 = 10;

/// The least purge: room for the ballast, a trial and some uploads.
const PURGE_BYTES_MIN: u64 = 64 << 20;

/// Seconds for which a refused snapshot counts: enough for the job `watch` to see it once.
const REFUSAL_SECONDS: u64 = 15;

/// How long freed bytes are subtracted. Disks are measured every 10 s, and btrfs and ZFS free space
/// later.
const FREED_LIFETIME: Duration = Duration::from_secs(30);

/// How long an undo counts as running after one of its pages. The operator may be reading its plan.
const UNDO_LIFETIME: Duration = Duration::from_mins(5);

/// The lack of room of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shortage {
    /// The bytes to free; 0 if the node has enough room.
    pub bytes: u64,
    /// For how long the node has been refusing writes without a break.
    pub refusing_for: Option<Duration>,
    /// An undo may be about to need held blocks.
    pub is_undo_running: bool,
    /// The free bytes of the data disks. `None` if no disk that takes blocks was measured.
    pub available: Option<u64>,
    /// The least shortage after a write or a snapshot has found no room.
    pub step: u64,
    /// The disks may not show all freed room yet, so a refusal may have ended.
    pub is_outdated: bool,
}

impl Shortage {
    /// While an undo runs, only a refusal of writes evicts deleted data. After a mass overwrite,
    /// the disk stays at the limit, and the undo's own rows would evict the data that the undo
    /// needs next.
    pub fn pauses_eviction(self) -> bool {
        self.is_undo_running && self.refusing_for.is_none()
    }
}

/// The lack of room in one measurement of the disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MeasuredShortage {
    bytes: u64,
    /// See [`STEP_PERCENT`].
    step: u64,
    is_refusing: bool,
    available: Option<u64>,
    /// The sum of [`DiskStatus::confirmed_refusals`], if only those make the node refuse writes.
    confirmed_refusals: u64,
}

/// The data directories on one device.
struct Device {
    info: FileSystemInfo,
    /// The measured space explains why a directory is full.
    is_plainly_full: bool,
    confirmed_refusals: u64,
}

pub(super) fn find_shortage(disks: &[(DiskStatus, Option<FileSystemInfo>)]) -> MeasuredShortage {
    let mut devices = BTreeMap::new();
    let mut database_device = None;
    for (disk, info) in disks {
        let Some(info) = *info else { continue };
        if disk.is_metadata {
            database_device = Some(info.device);
        } else if !disk.is_read_only && !disk.state.is_faulty() && info.space.total > 0 {
            let unused = Device { info, is_plainly_full: false, confirmed_refusals: 0 };
            let device = devices.entry(info.device).or_insert(unused);
            device.is_plainly_full |=
                disk.state == DiskState::Full && disk.confirmed_refusals.is_none();
            device.confirmed_refusals += disk.confirmed_refusals.unwrap_or(0);
        }
    }
    let size_of = |device: &Device| device.info.used.saturating_add(device.info.space.available);
    let Some(smallest) = devices.values().map(size_of).min() else {
        return MeasuredShortage::default();
    };
    let used = devices.values().map(|it| it.info.used).fold(0, u64::saturating_add);
    let available = devices.values().map(|it| it.info.space.available).fold(0, u64::saturating_add);
    let mut bytes = count_missing_bytes(used, available);

    let database_disk = database_device.and_then(|device| devices.get(&device));
    let stops_writes = |is_full: fn(&Device) -> bool| {
        devices.values().all(is_full) || database_disk.is_some_and(is_full)
    };
    let is_plainly_full = stops_writes(|device| device.is_plainly_full);
    let is_refusing = stops_writes(|it| it.is_plainly_full || it.confirmed_refusals > 0);
    let step = take_percent(smallest, STEP_PERCENT).max(1);
    if is_plainly_full || devices.values().all(|device| device.info.has_few_inodes) {
        bytes = bytes.max(step);
    }
    let mut confirmed_refusals = 0;
    if is_refusing && !is_plainly_full {
        confirmed_refusals = devices.values().map(|device| device.confirmed_refusals).sum();
    }
    MeasuredShortage { bytes, step, is_refusing, available: Some(available), confirmed_refusals }
}

fn take_percent(bytes: u64, percent: u64) -> u64 {
    bytes / 100 * percent + bytes % 100 * percent / 100
}

/// The deleted data that a node gives up for one confirmed refusal.
#[derive(Clone, Copy, Default)]
struct Purge {
    freed_bytes: u64,
    /// 0 once the purge is complete.
    missing_bytes: u64,
    last_freed_at: Option<Instant>,
}

impl Purge {
    /// Whether the disk may not show all freed bytes yet.
    fn is_at_work(self, now: Instant) -> bool {
        self.last_freed_at.is_some_and(|at| now.since(at) < FREED_LIFETIME)
    }

    fn record_freed(&mut self, now: Instant, bytes: u64) {
        if self.missing_bytes > 0 {
            self.freed_bytes = self.freed_bytes.saturating_add(bytes);
            self.missing_bytes = self.missing_bytes.saturating_sub(bytes);
            self.last_freed_at = Some(now);
        }
    }

    /// Adjusts the size of a running purge to the deleted data that the node now keeps. That amount
    /// may grow during the purge, because owners often begin to delete only once the disk is full.
    fn resize(&mut self, deleted_bytes: u64) {
        if self.missing_bytes > 0 {
            let share = deleted_bytes.saturating_add(self.freed_bytes) / PURGE_DIVISOR;
            self.missing_bytes = share.max(PURGE_BYTES_MIN).saturating_sub(self.freed_bytes);
        }
    }
}

/// The last measurement, and what has happened that it does not show yet.
#[derive(Default)]
pub(in crate::node) struct ShortageWatch {
    measured: MeasuredShortage,
    refusing_since: Option<Instant>,
    /// Each report expires by itself. One sum that each report prolongs would grow under steady
    /// writes, and hide the shortage.
    freed: VecDeque<(Instant, u64)>,
    purge: Purge,
    /// When the daily snapshot last found no room.
    pub(super) snapshot_refused_at: Option<Instant>,
    /// When an undo last asked for the snapshots.
    pub(super) undo_seen_at: Option<Instant>,
}

impl ShortageWatch {
    pub(super) fn record_measurement(&mut self, now: Instant, measured: MeasuredShortage) {
        // A purge at work goes on after a successful trial, or it would leave room for only a few
        // uploads. A trial that fails meanwhile begins no second purge.
        if !self.purge.is_at_work(now) {
            if measured.confirmed_refusals == 0 {
                self.purge = Purge::default();
            } else if measured.confirmed_refusals != self.measured.confirmed_refusals {
                self.purge = Purge { missing_bytes: PURGE_BYTES_MIN, ..Purge::default() };
            }
        }
        self.measured = measured;
        if measured.is_refusing {
            self.refusing_since.get_or_insert(now);
        } else {
            self.refusing_since = None;
        }
    }

    pub(super) fn record_freed(&mut self, now: Instant, bytes: u64) {
        self.forget_old_reports(now);
        self.freed.push_back((now, bytes));
        self.purge.record_freed(now, bytes);
    }

    fn forget_old_reports(&mut self, now: Instant) {
        self.freed.retain(|(at, _)| now.since(*at) < FREED_LIFETIME);
    }

    /// `deleted_bytes` is the deleted data that the node still keeps.
    pub(super) fn measure(&mut self, now: Instant, deleted_bytes: u64) -> Shortage {
        self.forget_old_reports(now);
        let mut bytes = self.measured.bytes;
        if self.snapshot_refused_at.is_some_and(|at| now.since(at).as_secs() < REFUSAL_SECONDS) {
            bytes = bytes.max(self.measured.step);
        }
        let freed = self.freed.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
        self.purge.resize(deleted_bytes);
        // A removed snapshot is reported as 0 bytes, because its size is unknown, and always
        // outdates the measurement. A trickle of deletions does not, because it would put off each
        // further step for as long as it lasts.
        let is_outdated = self.freed.iter().any(|(_, bytes)| *bytes == 0)
            || freed > self.measured.step.min(PURGE_BYTES_MIN) / 2;
        Shortage {
            bytes: bytes.saturating_sub(freed).max(self.purge.missing_bytes),
            refusing_for: self.refusing_since.map(|since| now.since(since)),
            is_undo_running: self.undo_seen_at.is_some_and(|at| now.since(at) < UNDO_LIFETIME),
            available: self.measured.available.map(|available| available.saturating_add(freed)),
            step: self.measured.step,
            is_outdated,
        }
    }
}

#[cfg(test)]
mod tests {
    use mews_store::block::disk::Space;

    use super::*;
    use crate::testing::create_disk;

    type Measured = (DiskStatus, Option<FileSystemInfo>);

    /// A data disk of 1,000 bytes. A full one lacks room.
    fn measure_disk(device: u64, used: u64) -> Measured {
        let available = 1000 - used;
        let info = FileSystemInfo {
            device,
            change_stamp: 0,
            space: Space { total: 1000, available },
            used,
            writable: true,
            lacks_inodes: false,
            has_few_inodes: false,
        };
        let state = if available == 0 { DiskState::Full } else { DiskState::Ok };
        (DiskStatus { state, ..create_disk("/data") }, Some(info))
    }

    /// An empty file system of 100 TiB, whose directory refuses writes.
    fn measure_pool(confirmed_refusals: u64) -> Measured {
        let (disk, info) = measure_disk(1, 0);
        let space = Space { total: 100 << 40, available: 100 << 40 };
        let confirmed_refusals = Some(confirmed_refusals);
        let disk = DiskStatus { state: DiskState::Full, confirmed_refusals, ..disk };
        (disk, info.map(|info| FileSystemInfo { space, ..info }))
    }

    fn measure_database(device: u64) -> Measured {
        let (disk, info) = measure_disk(device, 0);
        (DiskStatus { is_metadata: true, ..disk }, info)
    }

    fn at(seconds: u64) -> Instant {
        Instant(0).after(Duration::from_secs(seconds))
    }

    #[test]
    fn the_shortage_is_that_of_all_data_disks_together() {
        let disk = measure_disk;
        let read_only = (DiskStatus { is_read_only: true, ..disk(2, 0).0 }, disk(2, 0).1);
        let mut few_inodes = disk(1, 100);
        few_inodes.1.as_mut().unwrap().has_few_inodes = true;
        let cases = [
            (vec![], 0, false),
            (vec![disk(1, 850)], 0, false),
            (vec![disk(1, 880)], 30, false),
            (vec![disk(1, 880), disk(1, 880)], 30, false),
            (vec![disk(1, 880), read_only], 30, false),
            (vec![disk(1, 1000)], 150, true),
            (vec![disk(1, 900), disk(2, 10)], 0, false),
            (vec![disk(1, 1000), disk(2, 10), measure_database(2)], 0, false),
            (vec![disk(1, 1000), disk(2, 10), measure_database(1)], 20, true),
            (vec![few_inodes.clone()], 20, false),
            (vec![few_inodes, disk(2, 10)], 0, false),
        ];
        for (index, (disks, bytes, is_refusing)) in cases.into_iter().enumerate() {
            let found = find_shortage(&disks);
            assert_eq!((found.bytes, found.is_refusing), (bytes, is_refusing), "case {index}");
        }
    }

    #[test]
    fn large_disk_is_tight_only_below_50_gib_or_with_few_inodes() {
        for (free_gib, has_few_inodes, missing_gib) in
            [(1100, false, 0), (50, false, 0), (49, false, 1), (1100, true, 160)]
        {
            let (disk, info) = measure_disk(1, 0);
            let space = Space { total: 8000 << 30, available: free_gib << 30 };
            let used = space.total - space.available;
            let info = info.map(|info| FileSystemInfo { space, used, has_few_inodes, ..info });
            assert_eq!(find_shortage(&[(disk, info)]).bytes, missing_gib << 30, "{free_gib} GiB");
        }
    }

    #[test]
    fn each_report_of_freed_bytes_counts_for_half_a_minute() {
        let mut watch = ShortageWatch::default();
        watch.record_measurement(at(0), find_shortage(&[measure_disk(1, 950)]));
        watch.record_freed(at(0), 60);
        watch.record_freed(at(20), 10);
        assert_eq!(watch.measure(at(20), 0).available, Some(120));
        assert_eq!([29, 30, 50].map(|second| watch.measure(at(second), 0).bytes), [30, 90, 100]);
        watch.record_freed(at(60), 0);
        assert_eq!([89, 90].map(|second| watch.measure(at(second), 0).is_outdated), [true, false]);
        watch.record_freed(at(100), 1);
        assert!(!watch.measure(at(100), 0).is_outdated, "a trickle must not prolong a refusal");
        watch.record_freed(at(100), 20);
        assert!(watch.measure(at(100), 0).is_outdated);
    }

    #[test]
    fn confirmed_refusal_purges_a_tenth_of_the_deleted_data_for_each_later_trial() {
        let mut watch = ShortageWatch::default();
        let mut deleted_mib = 1000;
        // Each line: the second, the confirmations, the shortage, and the MiB that are then freed.
        for (second, confirmations, shortage_mib, freed_mib) in [
            (0, 0, 0, 0),
            (60, 1, 100, 40),
            (61, 1, 60, 60),
            (70, 2, 0, 0),
            (95, 2, 0, 0),
            (100, 3, 90, 10),
            (110, 0, 80, 70),
            (140, 0, 0, 0),
        ] {
            watch.record_measurement(at(second), find_shortage(&[measure_pool(confirmations)]));
            let shortage = watch.measure(at(second), deleted_mib << 20);
            assert_eq!(shortage.bytes, shortage_mib << 20, "second {second}");
            assert_eq!(shortage.refusing_for.is_some(), confirmations > 0);
            if freed_mib > 0 {
                watch.record_freed(at(second), freed_mib << 20);
                deleted_mib -= freed_mib;
            }
        }
    }

    #[test]
    fn confirmed_refusal_purges_at_least_64_mib_unless_another_disk_has_room() {
        for (disks, bytes) in
            [(vec![measure_pool(1)], 64 << 20), (vec![measure_pool(1), measure_disk(2, 10)], 0)]
        {
            let mut watch = ShortageWatch::default();
            watch.record_measurement(at(0), find_shortage(&disks));
            assert_eq!(watch.measure(at(0), 1 << 20).bytes, bytes);
        }
    }

    #[test]
    fn a_break_restarts_the_time_of_refusal() {
        let mut watch = ShortageWatch::default();
        for (second, used) in [(0, 1000), (10, 900), (20, 1000), (30, 1000)] {
            watch.record_measurement(at(second), find_shortage(&[measure_disk(1, used)]));
        }
        assert_eq!(watch.measure(at(35), 0).refusing_for, Some(Duration::from_secs(15)));
    }

    #[test]
    fn a_refused_snapshot_and_an_undo_count_for_a_limited_time() {
        let mut watch = ShortageWatch::default();
        watch.record_measurement(at(0), find_shortage(&[measure_disk(1, 500)]));
        watch.snapshot_refused_at = Some(at(0));
        watch.undo_seen_at = Some(at(0));
        let measured = [1, REFUSAL_SECONDS, 300].map(|second| {
            let shortage = watch.measure(at(second), 0);
            (shortage.bytes, shortage.is_undo_running)
        });
        assert_eq!(measured, [(20, true), (0, true), (0, false)]);
    }
}
