//! The end of a run: without holds, no upload, intent, reference, block or row of the trash may be
//! left over.
//!
//! After a crash, a failed request or moved rows, unclaimed data may rightly remain. Only then do
//! the operator's repairs run before the search.

use std::time::Duration;

use super::{HOUR, MINUTE, story::Story};
use crate::{
    client::{ClientRequest, xml_texts},
    consistency, convergence,
    host::Crash,
    planted::FREES_HELD_BLOCKS,
    scripts::SECOND,
    sim::LONG_DOWNTIME,
    stress::{SYNC_TIME, holds::DAY},
};

/// After this time, all unclaimed data is old enough for the repairs.
const MONTH: Duration = Duration::from_hours(32 * 24);

/// The search for orphaned files begins five minutes after a start.
const STARTUP_WORK_TIME: Duration = Duration::from_secs(400);

/// Tombstones wait for a day. A wrong clock may have dated some a day later, and their collection
/// may queue further ones.
const QUEUE_DAYS: u32 = 3;

/// After a suspension, the first attempt of due work may find no connection. The next ones follow
/// each minute.
const QUEUE_TIME: Duration = MINUTE.saturating_mul(3);

impl Story<'_> {
    pub(super) fn check_leftovers(&mut self) -> Result<(), String> {
        self.find_leftover().map_err(|error| format!("{FREES_HELD_BLOCKS}: {error}"))
    }

    fn find_leftover(&mut self) -> Result<(), String> {
        let info = self.read_bucket_info()?;
        let resharding = self.stress.plan.options.config.resharding;
        if resharding.is_some_and(|it| info["indexShards"].as_u64() == Some(it.shards.into())) {
            self.stress.cluster.world.stats.reshards += 1;
        }
        if self.has_interrupted_write {
            self.stress.abort_uploads()?;
        } else {
            self.check_open_writes()?;
        }
        for host in 0..self.stress.cluster.hosts.len() {
            self.stress.cluster.hosts[host].set_skew(0);
            self.stress.set_hold_to_zero(host)?;
        }
        self.settle()?;
        self.stress.wait_for_empty_trash()?;
        self.converge()?;
        // Only such runs may need the operator's repairs, which would hide the leftovers of a plain
        // undo.
        let needs_repairs = self.has_interrupted_write || self.has_moved_rows;
        let set_back_clocks = self.stress.list_set_back_clocks();
        self.restart_hosts(Crash::Kill, if needs_repairs { MONTH } else { LONG_DOWNTIME })?;
        self.stress.confirm_clocks_of(set_back_clocks)?;
        self.wait(STARTUP_WORK_TIME)?;
        if needs_repairs {
            self.stress.free_unclaimed_data()?;
        }
        self.converge()?;
        let errors = convergence::check_idle_cluster(&self.stress.cluster);
        if !errors.is_empty() {
            return Err(errors.join("; "));
        }
        self.check_objects_stay()
    }

    /// A restart would hide the writes that an undo has begun and forgotten.
    fn check_open_writes(&mut self) -> Result<(), String> {
        let listing = self.expect_success(&ClientRequest::ListUploads)?;
        let listing = String::from_utf8_lossy(&listing.body);
        if let Some(key) = xml_texts(&listing, "Key").first() {
            return Err(format!("an upload of {key} is open"));
        }
        if self.stress.plan.options.config.resharding.is_some() {
            // A move that repeats a slice leaves intents of its own.
            return Ok(());
        }
        self.stress.wait_until("an intent is not closed", 2 * SYNC_TIME, 20 * SECOND, |stress| {
            let mut hosts = stress.cluster.hosts.iter();
            let writing = hosts.find(|host| consistency::has_write_in_progress(host));
            writing.map_or(Ok(()), |host| Err(format!("host {} has it", host.number)))
        })
    }

    /// Most runs need one day, for their tombstones.
    fn converge(&mut self) -> Result<(), String> {
        for _ in 0..QUEUE_DAYS {
            if !convergence::has_queued_work(&self.stress.cluster) {
                break;
            }
            self.stress.cluster.skip_time(DAY + HOUR);
            let end = self.now().after(QUEUE_TIME);
            while convergence::has_queued_work(&self.stress.cluster) && self.now() < end {
                // A longer suspension would time the connections out.
                self.wait(10 * SECOND)?;
            }
        }
        if convergence::has_queued_work(&self.stress.cluster) {
            return self.stress.converge_within_days();
        }
        self.stress.converge()
    }

    /// The returned objects must not depend on a hold.
    fn check_objects_stay(&mut self) -> Result<(), String> {
        for index in 0..self.ledger.len() {
            let found = self.read_object(index)?;
            let record = &self.ledger[index];
            if found != record.current {
                return Err(format!("the end of the holds changes a key: {}", record.describe()));
            }
        }
        Ok(())
    }
}
