//! Daily snapshots in a run of a cluster, and the check of [`FREES_HELD_BLOCKS`].

use std::{collections::BTreeSet, time::Duration};

use mews_core::{
    admin_api::call::Call,
    id::Hash,
    job::variables::Variable,
    problem::{DataState, code},
    store::{Snapshot, StoreError, Table, kept},
    table::{block::BlockCountRow, decode},
};
use serde_json::json;

use super::{SYNC_TIME, Stress};
use crate::{host::Host, planted::FREES_HELD_BLOCKS, rng::Rng, swarm::RunPlan};

pub(crate) const DAY: Duration = Duration::from_hours(24);

/// The average number of snapshots that each host makes while the clients work.
const SNAPSHOTS_PER_HOST: u64 = 3;

/// A hold ends five days after its snapshot. A wrong clock may cost a day, and so may each wait for
/// a daily job.
const HOLD_DAYS_MAX: u32 = 9;

/// The operator waits this long for the end of a pause of expiry.
const PAUSE_DAYS_MAX: u32 = 14;

impl RunPlan {
    /// Lets the daily snapshots hold their blocks, and checks that.
    pub fn enable_holds(&mut self) {
        self.options.checks_holds = true;
        self.options.config.tuning.daily_snapshot = true;
    }

    /// In half of the runs without failing disks or an operator.
    pub fn enable_holds_at_random(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ 0x0068_6f6c_6473);
        let is_plain = self.disk_faults.is_empty() && self.bad_day.is_none();
        if is_plain && rng.one_in(2) {
            self.enable_holds();
            // With the short one, holds end while the clients work.
            self.options.config.tuning.snapshot_hold =
                rng.pick(&[5 * DAY, 5 * DAY, Duration::from_secs(20)]);
            // With the small one, the trash evicts rows while the clients work.
            let config = &mut self.options.config;
            config.trash_budget = rng.pick(&[config.trash_budget, 32 << 10]);
        }
    }
}

impl Stress {
    /// Call for each request. The clients work for a minute, so the day of a host must end early to
    /// meet their faults.
    pub(super) fn end_day_at_random(&mut self) {
        let count = SNAPSHOTS_PER_HOST * self.cluster.hosts.len() as u64;
        if !self.plan.options.checks_holds || !self.rng.one_in(self.plan.ops / count) {
            return;
        }
        let host = self.rng.index(self.cluster.hosts.len());
        // The snapshots of the operator share their epochs and their queue with the daily ones.
        let is_daily = !self.rng.one_in(5);
        let machine = &self.cluster.hosts[host];
        if is_daily && machine.has_snapshot_task() {
            // Start no second daily snapshot. The product makes them in one job, whose rotation
            // would take another unfinished one for the remains of a crash.
            return;
        }
        // As in the job.
        if machine.view().is_some_and(|view| view.ring.version() > 0 && !view.recovering)
            && let Some(task) = machine.create_snapshot_task(is_daily, &mut self.rng)
        {
            self.cluster.start_task(host, task);
        }
    }

    pub(crate) fn check_offers(&mut self) {
        for host in &self.cluster.hosts {
            host.check_offers(&mut self.cluster.world);
        }
    }

    /// Call when the cluster has converged. Afterwards no snapshot holds a block.
    pub(super) fn end_holds_at_random(&mut self) -> Result<(), String> {
        if !self.plan.options.checks_holds {
            return Ok(());
        }
        self.check_trash_budgets()?;
        if self.rng.one_in(3) {
            self.check_offers();
            self.wait_for_end_of_holds()?;
        }
        self.switch_holds_off()
    }

    /// Lets days pass, until the blocks that are held now are gone.
    pub(crate) fn wait_for_end_of_holds(&mut self) -> Result<(), String> {
        let held = self.list_unreferenced_blocks()?;
        self.wait_for_deletion(&held, HOLD_DAYS_MAX)
    }

    /// Sets the hold to zero on each node, and waits until the held blocks are gone.
    pub(crate) fn switch_holds_off(&mut self) -> Result<(), String> {
        self.check_offers();
        let held = self.list_unreferenced_blocks()?;
        for host in 0..self.cluster.hosts.len() {
            self.set_hold_to_zero(host)?;
        }
        // A clock that was days ahead has dated some deletions.
        let days_max = if self.plan.disasters.is_empty() { 0 } else { HOLD_DAYS_MAX };
        self.wait_for_deletion(&held, days_max)?;
        self.wait_for_empty_trash()
    }

    /// From now on, the host converges only when its queue is empty.
    pub(crate) fn set_hold_to_zero(&mut self, host: usize) -> Result<(), String> {
        self.set_hold(host, "0s")?;
        self.cluster.hosts[host].stop_checking_holds();
        Ok(())
    }

    fn set_hold(&mut self, host: usize, value: &str) -> Result<(), String> {
        let body = json!({ "variable": Variable::SnapshotHold.name(), "value": value });
        let answer = self.call_admin(host, Call::SetWorkerVariable, "node=self", &body)?;
        if answer["error"] != json!({}) {
            return Err(format!("host {host} does not shorten its holds: {answer}"));
        }
        Ok(())
    }

    /// Of each host.
    pub(crate) fn list_unreferenced_blocks(&self) -> Result<Vec<BTreeSet<Hash>>, String> {
        self.cluster.hosts.iter().map(|host| host.inspect(read_unreferenced)).collect()
    }

    fn wait_for_deletion(&mut self, held: &[BTreeSet<Hash>], days_max: u32) -> Result<(), String> {
        let find_leftover = |stress: &Self| {
            let mut hosts = stress.cluster.hosts.iter().zip(held);
            hosts.try_for_each(|(host, held)| check_deleted(host, held))
        };
        self.waits_for_days = true;
        let what = format!("{FREES_HELD_BLOCKS}: no deletion after {days_max} days and");
        let mut days = 0;
        let mut paused_days = 0;
        loop {
            let deleted = self.wait_until(&what, SYNC_TIME, SYNC_TIME / 15, find_leftover);
            if deleted.is_ok() || days == days_max {
                return deleted;
            }
            if paused_days < PAUSE_DAYS_MAX && self.is_expiry_paused() {
                paused_days += 1;
                if paused_days == PAUSE_DAYS_MAX && self.is_doubt_reported() {
                    self.shorten_undo()?;
                }
            } else {
                days += 1;
            }
            self.cluster.skip_time(DAY);
        }
    }

    /// Whether a problem other than a clock jump reports that data is in doubt. Only such a problem
    /// may keep a pause going until the operator acts.
    fn is_doubt_reported(&self) -> bool {
        let statuses = self.cluster.hosts.iter().filter_map(|it| it.status(&self.cluster.world));
        let mut problems = statuses.flat_map(|status| status.list_problems());
        problems.any(|problem| {
            problem.kind().is_some_and(|kind| kind.data != DataState::Sound)
                && !problem.is(code::CLOCK_JUMP)
        })
    }

    /// Ends the pause on each running host, by taking a second off its undo period.
    fn shorten_undo(&mut self) -> Result<(), String> {
        for host in 0..self.cluster.hosts.len() {
            let Some(view) = self.cluster.hosts[host].view() else { continue };
            let seconds = view.config.tuning.snapshot_hold.as_secs().saturating_sub(1);
            self.set_hold(host, &format!("{seconds}s"))?;
        }
        Ok(())
    }

    /// Whether any host keeps deleted data because data is in doubt.
    fn is_expiry_paused(&self) -> bool {
        let statuses = self.cluster.hosts.iter().filter_map(|it| it.status(&self.cluster.world));
        let mut nodes = statuses.flat_map(|status| status.nodes);
        nodes.any(|node| node.up && node.notices.holds.pause.is_some())
    }
}

/// Neither a row nor a file of these blocks may be left.
fn check_deleted(host: &Host, blocks: &BTreeSet<Hash>) -> Result<(), String> {
    if let Some(block) = host.inspect(read_unreferenced)?.intersection(blocks).next() {
        return Err(format!("host {} still counts {block:?}", host.number));
    }
    for (block, path) in host.list_block_files(None) {
        // Another upload may have brought the same bytes.
        let is_counted = |rows: &dyn Snapshot| rows.get(Table::BlockCount, &block.0);
        if blocks.contains(&block) && host.inspect(is_counted)?.is_none() {
            return Err(format!("host {} still has {path}", host.number));
        }
    }
    Ok(())
}

/// The blocks that wait for their deletion, except for those that a site keeps until it has caught
/// up.
fn read_unreferenced(rows: &dyn Snapshot) -> Result<BTreeSet<Hash>, StoreError> {
    let mut blocks = BTreeSet::new();
    let mut cursor = rows.cursor(Table::BlockCount, &[], None)?;
    while cursor.advance()? {
        let count: BlockCountRow = decode(Table::BlockCount, cursor.value())?;
        let kept_key = [kept::BLOCK_PREFIX, cursor.key()].concat();
        if count.refs == 0 && rows.get(Table::Meta, &kept_key)?.is_none() {
            blocks.extend(Hash::from_slice(cursor.key()));
        }
    }
    Ok(blocks)
}
