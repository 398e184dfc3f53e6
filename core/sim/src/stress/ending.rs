//! The end of a run: the faults are healed, the replicas converge, and all data is read.

use std::time::Duration;

use mews_core::{
    block::disk::Disk,
    problem::code,
    store::Table,
    table::{decode, object::ObjectRow},
    time::Timestamp,
};

use super::{CONVERGE_TIMEOUT, MONTH, RECOVERY_TIME, SYNC_TIME, Stress, holds::DAY};
use crate::{
    client::{ClientRequest, xml_texts},
    convergence,
    host::Crash,
    reference_check,
};

const HOUR: Duration = Duration::from_hours(1);

/// The search for orphaned files begins five minutes after a start.
const ORPHAN_SEARCH_TIME: Duration = Duration::from_secs(400);

impl Stress {
    pub(crate) fn heal_faults(&mut self) -> Result<(), String> {
        self.faults_stopped = true;
        self.cluster.net.heal(&mut self.cluster.world);
        self.cluster.net.conditions.reset_every = 0;
        self.upgrade_remaining_hosts();
        for host in 0..self.cluster.hosts.len() {
            self.cluster.hosts[host].set_slowdown(1);
            self.cluster.hosts[host].set_skew(0);
            self.cluster.hosts[host].disk().mem.kill();
            if !self.cluster.hosts[host].is_up() {
                self.boot(host)?;
            }
        }
        if !self.plan.disk_faults.is_empty() {
            self.wait_until_whole()?;
        }
        self.watch_health_until(self.cluster.world.now.after(RECOVERY_TIME))?;
        self.reload_members()?;
        self.wait_for_reshards()?;
        if self.plan.replication == 1 {
            let every = Duration::from_secs(10);
            let what = "a recovery did not end";
            self.wait_until(what, CONVERGE_TIMEOUT, every, Self::check_no_row_blocks_reads)?;
        }
        // Earlier writes are over by now, except for remains on which the replicas disagree.
        self.read_all()?;
        self.abort_uploads()
    }

    /// While the only copy moves to a recovering host, a failed write may have reached that host
    /// alone. It serves no reads, and rejects the earlier row of the former holder. So that key
    /// gets 503 until the recovery ends, which can take longer than [`RECOVERY_TIME`].
    ///
    /// This matches any later row on a recovering host, whatever its origin.
    fn check_no_row_blocks_reads(&self) -> Result<(), String> {
        let hosts = &self.cluster.hosts;
        let find_stamp =
            |value: &[u8]| decode::<ObjectRow>(Table::Object, value).ok().map(|row| row.stamp());
        for host in hosts.iter().filter(|it| it.view().is_some_and(|view| view.recovering)) {
            let rows = host.read_rows(Table::Object)?;
            for other in hosts.iter().filter(|it| it.is_up()) {
                let is_outdated = |(key, value): (&Vec<u8>, &Vec<u8>)| {
                    rows.get(key).is_some_and(|later| find_stamp(later) > find_stamp(value))
                };
                if other.read_rows(Table::Object)?.iter().any(is_outdated) {
                    return Err(format!("host {} is recovering with a later row", host.number));
                }
            }
        }
        Ok(())
    }

    /// Reads the members from the current layout: of two layouts applied during a partition, only
    /// one has won.
    pub(crate) fn reload_members(&mut self) -> Result<(), String> {
        let newest = self.cluster.change_layout(0, |lineage| {
            lineage.current().cloned().ok_or_else(|| "there is no layout".to_owned())
        })?;
        let hosts = self.cluster.hosts.iter();
        let hosts = hosts.filter(|host| newest.roles.contains_key(&host.node));
        self.members = hosts.map(|host| host.number).collect();
        Ok(())
    }

    /// Aborts uploads that clients have left open, as a lifecycle rule would, because replaced
    /// parts are only dropped then. An upload that was never acknowledged may be on one replica
    /// only. Until it has spread, readers of the others do not find it.
    pub(crate) fn abort_uploads(&mut self) -> Result<(), String> {
        let mut left = Vec::new();
        for _ in 0..3 {
            let listing = self.call(self.members[0], &ClientRequest::ListUploads)?;
            let listing = String::from_utf8_lossy(&listing.body).into_owned();
            let mut missed = Vec::new();
            for (key, id) in
                xml_texts(&listing, "Key").into_iter().zip(xml_texts(&listing, "UploadId"))
            {
                let host = self.rng.pick(&self.members);
                let response =
                    self.call(host, &ClientRequest::Abort(key.to_owned(), id.to_owned()))?;
                if response.head.status != 204 {
                    missed.push(format!("{id} of {key} ({})", response.head.status));
                }
            }
            if missed.is_empty() {
                self.clients.forget_uploads();
                return Ok(());
            }
            left = missed;
            let now = self.cluster.world.now;
            self.run_until(now.after(SYNC_TIME))?;
        }
        Err(format!("uploads are listed and cannot be aborted: {}", left.join(", ")))
    }

    pub(crate) fn converge(&mut self) -> Result<(), String> {
        self.accept_losses();
        let every = Duration::from_secs(10);
        let converged = self.wait_until(
            "a healed cluster did not converge",
            CONVERGE_TIMEOUT,
            every,
            |stress| {
                if convergence::has_queued_work(&stress.cluster) {
                    return Err("there is work left".to_owned());
                }
                let differences = convergence::check_convergence(&stress.cluster);
                if differences.is_empty() { Ok(()) } else { Err("replicas differ".to_owned()) }
            },
        );
        if let Err(error) = converged {
            return Err(format!(
                "{error}: {}",
                convergence::check_convergence(&self.cluster).join("; ")
            ));
        }
        // All replicas are equal, so unanswered writes have either left nothing, or have
        // permanently taken effect.
        self.clients.timeline.mark_converged();
        self.bucket_clients.mark_converged();
        reference_check::check_references(&self.cluster)
    }

    /// A failure that a job has left behind must end with its retry. That of a lifecycle rule is on
    /// the next day.
    pub(crate) fn wait_for_sound_jobs(&mut self) -> Result<(), String> {
        let find_failing_job = |stress: &Self| {
            for host in &stress.cluster.hosts {
                let Some(status) = host.status(&stress.cluster.world) else { continue };
                let problems = status.list_problems();
                let mut own = problems.iter().filter(|it| it.node == Some(host.node));
                if let Some(problem) = own.find(|it| it.is(code::JOB_FAILING)) {
                    return Err(format!("host {}: {}", host.number, problem.seen));
                }
            }
            Ok(())
        };
        let waited_for_days = std::mem::replace(&mut self.waits_for_days, true);
        let what = "after the faults, a job did not stop failing";
        let ended = self.wait_until(what, DAY + 2 * HOUR, HOUR / 6, find_failing_job);
        self.waits_for_days = waited_for_days;
        ended
    }

    /// All hosts are off for a month. After that and the operator's repairs, everything on them
    /// must be consistent.
    pub(crate) fn check_after_downtime(&mut self) -> Result<(), String> {
        let had_faults = self.plan.script.is_some() || self.cluster.world.stats.has_faults();
        self.discard_held_rows();
        self.accept_losses();
        self.wait_for_table_repairs()?;
        self.abandon_uploads()?;
        let set_back = self.list_set_back_clocks();
        for host in 0..self.cluster.hosts.len() {
            // A power cut is a fault: it brings unlinked files back.
            let how = if !had_faults || self.rng.one_in(2) { Crash::Kill } else { Crash::Power };
            self.cluster.crash(host, how);
        }
        self.cluster.stay_down(MONTH);
        let has_misdated_file = self.has_file_dated_today()?;
        for host in 0..self.cluster.hosts.len() {
            self.boot(host)?;
        }
        self.confirm_clock()?;
        self.confirm_clocks_of(set_back)?;
        let now = self.cluster.world.now;
        self.run_until(now.after(ORPHAN_SEARCH_TIME))?;
        let may_move_files =
            self.plan.options.has_failing_disks && self.plan.options.data_dirs > Some(1);
        if may_move_files {
            // A file that has just moved to another directory is too young for that search, but not
            // for the next day's.
            self.cluster.skip_time(DAY);
            self.run_until(self.cluster.world.now.after(ORPHAN_SEARCH_TIME))?;
        }
        if has_misdated_file {
            self.cluster.skip_time(DAY + 2 * HOUR);
            self.run_until(self.cluster.world.now.after(ORPHAN_SEARCH_TIME))?;
        }
        self.wait_for_expiry()?;
        self.wait_for_abandoned_uploads()?;
        if let Err(error) = self.converge() {
            let has_skipped_day = may_move_files || has_misdated_file;
            if !has_skipped_day || !convergence::has_queued_work(&self.cluster) {
                return Err(error);
            }
            // Work that fell due in the skipped day has run before the hosts had connected again.
            // It has failed, and is retried only many hours later.
            self.converge_within_days()?;
        }
        if !self.plan.frees_unclaimed {
            self.read_listed_versions()?;
            return self.read_all();
        }
        self.count_unclaimed_data(had_faults)?;
        self.free_unclaimed_data()?;
        self.converge()?;
        self.clients.errors.extend(convergence::check_idle_cluster(&self.cluster));
        self.read_listed_versions()?;
        self.read_all()?;
        self.empty_quarantine()
    }

    /// Whether a fast clock has dated a block file to the end of the downtime. No node can tell
    /// such a file from one that is being written, so only a later day's search may take it for an
    /// orphan.
    fn has_file_dated_today(&self) -> Result<bool, String> {
        let now = self.cluster.world.true_time();
        let today = now.before(HOUR)..now.after(DAY + HOUR);
        for host in &self.cluster.hosts {
            for (_, path) in host.list_block_files(None) {
                let entry = host.disk().mem.stat(&path).map_err(|error| error.to_string())?;
                if entry.is_some_and(|entry| today.contains(&Timestamp(entry.modified))) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Reads every key and a listing from every host with a role.
    pub(crate) fn read_all(&mut self) -> Result<(), String> {
        for s3_op in self.clients.list_final_reads() {
            let host = self.rng.pick(&self.members);
            let began = self.clients.timeline.tick();
            let response = self.call(host, &s3_op)?;
            self.clients.check_final_read(s3_op, began, &response);
        }
        for s3_op in self.bucket_clients.list_final_reads() {
            let host = self.rng.pick(&self.members);
            let may_get_503 = self.lacks_majority_for_missing_bucket(&s3_op);
            let request = self.send(host, &s3_op);
            self.bucket_clients.record_request(request, 0, s3_op.clone(), may_get_503);
            let response = self.wait_for_response(host, request, &s3_op)?;
            let result = self.bucket_clients.handle_response(request, &Some(response));
            self.clients.errors.extend(result.and_then(|(_, result)| result.err()));
        }
        Ok(())
    }

    /// Only a majority can confirm that a bucket does not exist, and a recovering host has no vote.
    fn lacks_majority_for_missing_bucket(&self, s3_op: &ClientRequest) -> bool {
        let ClientRequest::InBucket(name, _) = s3_op else { return false };
        let views = self.members.iter().filter_map(|host| self.cluster.hosts[*host].view());
        let recovering = views.filter(|view| view.recovering).count();
        if 2 * recovering < self.members.len() {
            return false;
        }
        let buckets = self.read_bucket_rows(&self.members);
        let mut live_buckets = buckets.iter().filter(|row| !row.deleted);
        !live_buckets.any(|row| row.global_aliases().any(|alias| alias == name))
    }
}
