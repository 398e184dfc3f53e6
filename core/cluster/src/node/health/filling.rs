//! Warns of disks that fill up.

use std::collections::BTreeMap;

use crate::{
    node::gossip::{DiskFill, HoldSummary},
    problem::{Problem, Subject, code, fill},
};

/// The [step](fill::find_step) that each nearly full disk has reached, by its path.
#[derive(Default)]
pub(super) struct FillingDisks(BTreeMap<String, u8>);

impl FillingDisks {
    /// Deleted data yields to new data, and so counts as free. After a loss, it may be all that is
    /// left of an object, so it counts as used, and the warning comes before it yields.
    pub(super) fn find_problems(
        &mut self,
        fills: &[DiskFill],
        holds: &HoldSummary,
    ) -> Vec<Problem> {
        let is_in_doubt = holds.is_paused_by_problem();
        let held_bytes = if is_in_doubt { 0 } else { holds.bytes };
        let data = fills.iter().filter(|disk| !disk.is_metadata);
        let data_bytes: u128 = data.map(|disk| u128::from(disk.used)).sum();
        let before = std::mem::take(&mut self.0);
        let mut problems = Vec::new();
        for DiskFill { path, is_metadata, used, available } in fills {
            let share = u128::from(held_bytes) * u128::from(*used) / data_bytes.max(1);
            let held = if *is_metadata { 0 } else { u64::try_from(share).unwrap_or(u64::MAX) };
            let all = used.saturating_add(*available);
            let step = fill::find_step(used.saturating_sub(held), all, before.get(path).copied());
            let Some(step) = step else { continue };
            self.0.insert(path.clone(), step);
            let kind = if *is_metadata { "metadata" } else { "data" };
            // Exact figures would cause gossip all the time.
            let mut seen = format!("The {kind} disk {path} has reached {step} % of its size.");
            if is_in_doubt && !*is_metadata {
                seen += " If it fills up, deleted data that may be the last copy is purged.";
            }
            let problem = code::NEARLY_FULL.report(Subject::Disk(path.clone()), seen);
            problems.push(problem.acceptable(fill::format_extent(step)));
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use mews_base::time::Now;
    use mews_store::block::{checks::FileSystemInfo, disk::Space, status::DiskStatus};

    use super::*;
    use crate::{
        node::{
            Node,
            gossip::{DiskReport, PauseSummary},
        },
        testing::{create_disk, create_single_node},
    };

    /// Data and metadata share a file system of 100 GiB. It has 50 GiB more that only root may use.
    fn report_usage(node: &mut Node, used_gib: u64) -> Vec<Problem> {
        let space = Space { total: 150 << 30, available: (100 - used_gib) << 30 };
        let info = FileSystemInfo {
            device: 1,
            change_stamp: 0,
            space,
            used: used_gib << 30,
            writable: true,
            lacks_inodes: false,
            has_few_inodes: false,
        };
        let disks = [("/data", false), ("/meta", true)].map(|(path, is_metadata)| {
            let Space { total, available } = space;
            (DiskStatus { is_metadata, total, available, ..create_disk(path) }, Some(info))
        });
        node.record_disks(Now::default(), DiskReport::summarize(disks.into()));
        node.status(Now::default()).list_problems()
    }

    #[test]
    fn a_nearly_full_disk_warns_once_and_returns_at_95_percent() {
        let mut node = create_single_node(Now::default());
        assert_eq!(report_usage(&mut node, 84), []);
        let [at_85, at_94, at_95] = [85, 94, 95].map(|used| {
            let [problem] = &report_usage(&mut node, used)[..] else { panic!("one problem") };
            problem.clone()
        });
        assert!(at_85.seen.ends_with("The data disk /data has reached 85 % of its size."));
        let mut status = node.status(Now::default());
        for (accepted, expected) in [(&at_85, [true, true, false]), (&at_95, [true; 3])] {
            status.accepted_problems.insert(accepted.name(), accepted.extent.clone().unwrap());
            assert_eq!([&at_85, &at_94, &at_95].map(|it| status.is_accepted(it)), expected);
        }
    }

    #[test]
    fn data_that_only_the_undo_holds_counts_as_free() {
        let mut node = create_single_node(Now::default());
        node.cluster.membership.info.notices.holds.bytes = 10 << 30;
        assert_eq!(report_usage(&mut node, 94), []);
        assert_eq!(report_usage(&mut node, 95).len(), 1);
    }

    #[test]
    fn deleted_data_counts_as_used_while_a_problem_puts_data_in_doubt() {
        for (problem, count) in [(None, 0), (Some("data-loss".to_owned()), 1)] {
            let mut node = create_single_node(Now::default());
            let holds = &mut node.cluster.membership.info.notices.holds;
            holds.bytes = 10 << 30;
            holds.pause = Some(PauseSummary { until: None, problem });
            assert_eq!(report_usage(&mut node, 84), []);
            assert_eq!(report_usage(&mut node, 85).len(), count);
        }
    }
}
