//! How many bytes a node must free, from the blocks of its trash and its daily snapshots.
//!
//! The data disks count as a sum, because a new block passes a full disk by, and each object has blocks on all of them. A
//! single full disk counts only if it has the database: any other may be full of live data for good.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use mews_base::time::Instant;
use mews_store::block::{
    checks::FileSystemInfo, disk::count_missing_bytes, status::DiskStatus, watch::REFUSAL_SECONDS,
};

/// The least shortage if a write has found no room, in percent of the smallest disk. The bytes alone do not show that.
const STEP_PERCENT: u64 = 2;

/// How long freed bytes are subtracted. Disks are measured every 10 s, and btrfs and ZFS free space later.
const FREED_LIFETIME: Duration = Duration::from_secs(30);

/// How long an undo counts as running after one of its pages. The operator may be reading its plan.
const UNDO_LIFETIME: Duration = Duration::from_secs(300);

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
}

impl Shortage {
    /// While an undo runs, only a refusal of writes evicts deleted data. After a mass overwrite, the disk stays at the
    /// limit, and the undo's own rows would evict the data that the undo needs next.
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
}

/// The data directories on one device.
struct Device {
    info: FileSystemInfo,
    lacks_room: bool,
}

pub(super) fn find_shortage(disks: &[(DiskStatus, Option<FileSystemInfo>)]) -> MeasuredShortage {
    let mut devices = BTreeMap::new();
    let mut database_device = None;
    for (disk, info) in disks {
        let Some(info) = *info else { continue };
        if disk.is_metadata {
            database_device = Some(info.device);
        } else if !disk.is_read_only && !disk.state.is_faulty() && info.space.total > 0 {
            let device = devices.entry(info.device).or_insert(Device { info, lacks_room: false });
            device.lacks_room |= disk.lacks_room;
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
    let is_refusing = devices.values().all(|device| device.lacks_room)
        || database_disk.is_some_and(|device| device.lacks_room);
    let step = take_percent(smallest, STEP_PERCENT).max(1);
    if is_refusing || devices.values().all(|device| device.info.has_few_inodes) {
        bytes = bytes.max(step);
    }
    MeasuredShortage { bytes, step, is_refusing, available: Some(available) }
}

fn take_percent(bytes: u64, percent: u64) -> u64 {
    bytes / 100 * percent + bytes % 100 * percent / 100
}

/// The last measurement, and what has happened that it does not show yet.
#[derive(Default)]
pub(in crate::node) struct ShortageWatch {
    measured: MeasuredShortage,
    refusing_since: Option<Instant>,
    /// Each report expires by itself. One sum that each report prolongs would grow under steady writes, and hide the
    /// shortage.
    freed: VecDeque<(Instant, u64)>,
    /// When the daily snapshot last found no room.
    pub(super) snapshot_refused_at: Option<Instant>,
    /// When an undo last asked for the snapshots.
    pub(super) undo_seen_at: Option<Instant>,
}

impl ShortageWatch {
    pub(super) fn record_measurement(&mut self, now: Instant, measured: MeasuredShortage) {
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
    }

    fn forget_old_reports(&mut self, now: Instant) {
        self.freed.retain(|(at, _)| now.since(*at) < FREED_LIFETIME);
    }

    pub(super) fn measure(&mut self, now: Instant) -> Shortage {
        self.forget_old_reports(now);
        let mut bytes = self.measured.bytes;
        if self.snapshot_refused_at.is_some_and(|at| now.since(at).as_secs() < REFUSAL_SECONDS) {
            bytes = bytes.max(self.measured.step);
        }
        let freed = self.freed.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
        Shortage {
            bytes: bytes.saturating_sub(freed),
            refusing_for: self.refusing_since.map(|since| now.since(since)),
            is_undo_running: self.undo_seen_at.is_some_and(|at| now.since(at) < UNDO_LIFETIME),
            available: self.measured.available.map(|available| available.saturating_add(freed)),
            step: self.measured.step,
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
        (DiskStatus { lacks_room: available == 0, ..create_disk("/data") }, Some(info))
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
        assert_eq!(watch.measure(at(20)).available, Some(120));
        assert_eq!([29, 30, 50].map(|second| watch.measure(at(second)).bytes), [30, 90, 100]);
    }

    #[test]
    fn a_break_restarts_the_time_of_refusal() {
        let mut watch = ShortageWatch::default();
        for (second, used) in [(0, 1000), (10, 900), (20, 1000), (30, 1000)] {
            watch.record_measurement(at(second), find_shortage(&[measure_disk(1, used)]));
        }
        assert_eq!(watch.measure(at(35)).refusing_for, Some(Duration::from_secs(15)));
    }

    #[test]
    fn a_refused_snapshot_and_an_undo_count_for_a_limited_time() {
        let mut watch = ShortageWatch::default();
        watch.record_measurement(at(0), find_shortage(&[measure_disk(1, 500)]));
        watch.snapshot_refused_at = Some(at(0));
        watch.undo_seen_at = Some(at(0));
        let measured = [1, REFUSAL_SECONDS, 300].map(|second| {
            let shortage = watch.measure(at(second));
            (shortage.bytes, shortage.is_undo_running)
        });
        assert_eq!(measured, [(20, true), (0, true), (0, false)]);
    }
}
