//! Plans whose features are drawn independently. [`RunPlan::from_seed`] takes features from
//! remainders of the seed, which keeps recorded seeds meaningful, but never combines some features.
//!
//! No scenario records a failure by these draws, so a new feature is one more line here.

use std::time::Duration;

use mews_core::view::{Config, Consistency, EncryptionKey, SyncLimits};

use super::{DUPLICATE_EVERY, Disruption, RunPlan};
use crate::{
    clients::Workload,
    database::Engine,
    disaster::Disaster,
    disk_faults::{DiskFault, DiskFaultChoice},
    host::HostOptions,
    rng::Rng,
};

/// One run in this many has redb, which is several times slower than the in-memory tables.
const REDB_EVERY: u64 = 10;

/// One run in this many is `degraded`, which switches off the checks of stale reads.
const DEGRADED_EVERY: u64 = 12;

impl RunPlan {
    /// Draws the features anew. A plan with an operator keeps its cluster and its story.
    pub fn draw_independent_features(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ 0x696e_6465_7065);
        if self.moves.is_empty() && self.bad_day.is_none() {
            self.draw_for_clients(seed, &mut rng);
        } else {
            self.draw_for_operator();
        }
        self.draw_host_options(&mut rng);
    }

    /// Makes the jobs pause and resume all the time, as they do in a large store.
    pub fn shrink_job_steps(&mut self) {
        let config = &mut self.options.config;
        config.page_rows_max = 2;
        config.sync = SyncLimits { leaf_rows: 2, page_rows: 2, waiting_bytes: 1000 };
        // The slice ends with the first effect, because only effects take time.
        config.slice_length = Duration::from_nanos(1);
    }

    fn draw_host_options(&mut self, rng: &mut Rng) {
        if !rng.one_in(4) {
            self.shrink_job_steps();
        }
        self.options.engine = if rng.one_in(REDB_EVERY) { Engine::Redb } else { Engine::Map };
        self.options.compacts_at_start = rng.one_in(2);
    }

    fn draw_for_operator(&mut self) {
        self.enable_holds();
        self.options.config.upload_idle_max = Config::default().upload_idle_max;
        // Long suspensions save time: an operator waits for hours, in which hosts mostly run jobs
        // that find no work.
        self.sleeps_long = true;
    }

    fn draw_for_clients(&mut self, seed: u64, rng: &mut Rng) {
        let HostOptions { fault, keep_trace, .. } = self.options;
        *self = Self::base_plan(seed, self.ops).with_fault(fault);
        self.options.keep_trace = keep_trace;
        self.draw_workload(seed, rng);
        self.draw_cluster(seed, rng);
        self.draw_losses(seed, rng);
        self.draw_shipped_defaults(rng);
    }

    fn draw_workload(&mut self, seed: u64, rng: &mut Rng) {
        let versions = rng.one_in(2);
        self.workload = Workload {
            conditional: rng.one_in(2),
            tags: rng.one_in(3),
            versions,
            legal_holds: versions && rng.one_in(3),
            deletes_current_versions: versions && rng.one_in(2),
            uses_counter: rng.one_in(4),
            events: rng.one_in(3),
            lifecycle: rng.one_in(2),
            duplicate_every: rng.pick(&[0, 0, DUPLICATE_EVERY]),
            ..self.workload
        };
        // Object lock excludes null versions.
        if versions && !self.workload.legal_holds && rng.one_in(2) {
            self.toggle_versioning();
        }
        self.bucket_clients = rng.pick(&[0, 0, 3]);
        if rng.one_in(3) {
            self.encrypts = true;
            self.options.config.encryption_keys = vec![EncryptionKey::new([1; 32])];
        }
        if rng.one_in(8) {
            self.enable_partial_reads(seed);
        }
    }

    fn draw_cluster(&mut self, seed: u64, rng: &mut Rng) {
        if rng.one_in(5) {
            self.enable_resharding(seed);
        }
        if rng.one_in(6) {
            self.enable_upgrade();
        }
        if rng.one_in(8) {
            self.use_household_lines(seed);
        }
        if rng.one_in(DEGRADED_EVERY) {
            self.options.config.consistency = Consistency::Degraded;
        }
        self.options.delays_commits = rng.one_in(3);
        self.options.crashes_after_jobs = rng.one_in(3);
    }

    /// Failing disks replace all other losses, because together they may destroy a last copy.
    fn draw_losses(&mut self, seed: u64, rng: &mut Rng) {
        self.faults.retain(|fault| *fault != Disruption::RestoreBackup);
        if rng.one_in(4) {
            self.faults.push(Disruption::RestoreBackup);
        }
        let count = rng.pick(&[0, 0, 1, 2]);
        self.disasters = (0..count).map(|_| rng.pick(&Disaster::ALL)).collect();
        if rng.one_in(6) {
            let faults = DiskFault::ALL.into_iter().filter(|_| rng.one_in(2)).collect();
            self.enable_disk_faults(seed, &DiskFaultChoice::Listed(faults));
        }
    }

    fn draw_shipped_defaults(&mut self, rng: &mut Rng) {
        // Runs with failing disks omit the check of offered snapshots, which excuses no such disk.
        // Their damaged hosts make snapshots anyway.
        if self.disk_faults.is_empty() && !rng.one_in(4) {
            self.enable_holds();
            // With the small budget, the trash evicts rows while the clients work.
            let config = &mut self.options.config;
            config.trash_budget = rng.pick(&[config.trash_budget, 32 << 10]);
        }
        // These disasters take weeks, and the clients then go on with their uploads. So the nodes
        // must not abort idle uploads in such runs.
        let takes_weeks = |it: &Disaster| [Disaster::RowRot, Disaster::ClockJump].contains(it);
        if !self.disasters.iter().any(takes_weeks) {
            self.options.config.upload_idle_max = Config::default().upload_idle_max;
        }
        self.ends_with_downtime = rng.one_in(2);
    }
}

#[cfg(test)]
mod tests {
    use mews_core::level::Level;

    use super::*;

    fn draw_plans() -> Vec<RunPlan> {
        let draw = |seed| {
            let mut plan = RunPlan::from_seed(seed, 100);
            plan.draw_independent_features(seed);
            plan
        };
        (1..2000).map(draw).collect()
    }

    #[test]
    fn independent_plans_have_each_disaster_and_each_pair_of_features() {
        let plans = draw_plans();
        for disaster in Disaster::ALL {
            assert!(plans.iter().any(|plan| plan.disasters.contains(&disaster)), "{disaster:?}");
        }
        let features: [fn(&RunPlan) -> bool; 15] = [
            |plan| plan.workload.conditional,
            |plan| plan.workload.tags,
            |plan| plan.workload.uses_counter,
            |plan| plan.workload.lifecycle,
            |plan| plan.workload.events,
            |plan| plan.workload.legal_holds,
            |plan| plan.workload.deletes_current_versions,
            |plan| plan.options.delays_commits,
            |plan| plan.options.crashes_after_jobs,
            |plan| plan.encrypts,
            RunPlan::is_degraded,
            |plan| plan.options.checks_holds,
            |plan| plan.options.engine == Engine::Redb,
            |plan| plan.options.level < Level::CURRENT,
            |plan| plan.options.config.resharding.is_some(),
        ];
        for (first, has_first) in features.iter().enumerate() {
            for (second, has_second) in features.iter().enumerate() {
                let has_both = |plan| has_first(plan) && has_second(plan);
                assert!(plans.iter().any(has_both), "features {first} and {second}");
            }
        }
    }

    #[test]
    fn failing_disks_never_meet_other_losses() {
        let losses = [Disruption::BitRot, Disruption::Wipe, Disruption::RestoreBackup];
        for plan in draw_plans().iter().filter(|plan| !plan.disk_faults.is_empty()) {
            assert_eq!(plan.disasters, []);
            assert!(!plan.faults.iter().any(|fault| losses.contains(fault)));
        }
    }
}
