//! Sums up the disks of a node.

use std::collections::BTreeSet;

use mews_store::block::{
    checks::FileSystemInfo,
    status::{DiskState, DiskStatus},
};

use super::shortage::find_shortage;
use crate::node::gossip::{DiskFill, DiskReport, Space};

impl DiskReport {
    /// Counts each file system once. A directory that takes no data has no free space.
    pub fn summarize(disks: Vec<(DiskStatus, Option<FileSystemInfo>)>) -> Self {
        let mut report = Self { shortage: find_shortage(&disks), ..Self::default() };
        let mut counted = BTreeSet::new();
        let mut offered = BTreeSet::new();
        let mut filling = BTreeSet::new();
        for (disk, info) in disks {
            let works = matches!(disk.state, DiskState::Ok | DiskState::Full);
            report.unwritable += u64::from(!works);
            let sum = if disk.is_metadata { &mut report.metadata } else { &mut report.data };
            if !works {
                sum.get_or_insert_default();
            }
            if let Some(info) = info.filter(|info| info.space.total > 0) {
                let sum: &mut Space = sum.get_or_insert_default();
                let device = (disk.is_metadata, info.device);
                if counted.insert(device) {
                    sum.total = sum.total.saturating_add(disk.total);
                }
                let takes_data =
                    works && !disk.is_read_only && (disk.is_metadata || !info.lacks_inodes);
                if takes_data && offered.insert(device) {
                    sum.available = sum.available.saturating_add(disk.available);
                }
                if !disk.is_read_only && filling.insert(info.device) && disk.state == DiskState::Ok
                {
                    report.fills.push(DiskFill {
                        path: disk.path.clone(),
                        is_metadata: disk.is_metadata,
                        used: info.used,
                        available: disk.available,
                    });
                }
                report.lacks_inodes |= info.lacks_inodes && !disk.is_read_only;
            }
            report.disks.push(disk);
        }
        report
    }
}
