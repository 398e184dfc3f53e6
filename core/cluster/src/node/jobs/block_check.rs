//! Tracks whether the files of this node's blocks are checked. Until they are, it claims no
//! complete copy.
//!
//! It gossips that it may lack writes, and that its count of missing blocks is for no layout. Its
//! peers take that for an incomplete node.

use std::collections::BTreeMap;

use mews_base::time::Now;
use mews_store::block::status::{DiskState, DiskStatus};

use super::Jobs;
use crate::{
    job::{BlockCheck, Job},
    node::{health::Problems, state::ClusterState},
    problem::{Subject, code},
};

impl Jobs {
    /// Tells the jobs that a data directory has failed, is back or was replaced, so that they need
    /// not poll the disks.
    pub(in crate::node) fn publish_faulty_dirs(
        &mut self,
        now: Now,
        disks: &[DiskStatus],
        cluster: &mut ClusterState,
        problems: &mut Problems,
    ) {
        let faulty_dirs: BTreeMap<String, DiskState> = disks
            .iter()
            .filter(|it| !it.is_metadata && it.state.is_faulty())
            .map(|it| (it.path.clone(), it.state))
            .collect();
        let count_returns = |disks: &[DiskStatus]| disks.iter().map(|it| it.returns).sum::<u64>();
        let has_returned = count_returns(disks) != count_returns(&cluster.membership.info.disks);
        if faulty_dirs == cluster.view.faulty_dirs && !has_returned {
            return;
        }
        if faulty_dirs.is_empty() {
            // That job repeats the unlinks that have failed meanwhile.
            self.schedule.make_due(now.mono, Job::Orphans);
        }
        let view = cluster.view_mut();
        view.faulty_dirs = faulty_dirs;
        view.dir_changes += 1;
        self.schedule.make_due(now.mono, Job::Scrub);
        self.require_block_check(now, cluster, problems);
    }

    pub(in crate::node) fn require_block_check(
        &mut self,
        now: Now,
        cluster: &mut ClusterState,
        problems: &mut Problems,
    ) {
        self.schedule.make_due(now.mono, Job::Fetch);
        self.record_block_check(now, BlockCheck::Due, cluster, problems);
    }

    pub(super) fn record_block_check(
        &mut self,
        now: Now,
        check: BlockCheck,
        cluster: &mut ClusterState,
        problems: &mut Problems,
    ) {
        self.has_unchecked_blocks = check != BlockCheck::Passed;
        if self.has_unchecked_blocks
            && let Some(missing) = &mut cluster.membership.info.missing
        {
            missing.version = 0;
        }
        let problem = match check {
            BlockCheck::Passed | BlockCheck::Due => None,
            BlockCheck::Full { percent } => Some(code::UNCHECKED_BLOCKS.report(
                Subject::Node,
                format!(
                    "It is verifying that its data disks contain all blocks ({percent} % done)."
                ),
            )),
        };
        problems.set(now, code::UNCHECKED_BLOCKS, problem, cluster);
        self.report_lag(cluster);
    }
}
