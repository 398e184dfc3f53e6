//! The end of a run with failing disks. The cluster must become whole, by itself or by the advice
//! of its problems, and its disks must bear out each claim on the way.

use std::time::Duration;

use mews_core::{
    admin,
    admin_api::call::Call,
    domain::loss::{LOSS_KEY, WITNESS_KEY, Witness},
    id::{ClusterId, Hash, Position},
    node::status::Status,
    placement::layout::{Parameters, Redundancy},
    problem::{Code, Problem, Severity, code},
    store::{DAMAGED_COUNT_KEY, HELD_COUNT_KEY, Table},
};
use serde_json::json;

use super::{CONVERGE_TIMEOUT, MONTH, RECOVERY_TIME, Stress, health::STATUS_AGE_MAX};
use crate::{
    convergence, copies,
    disk_faults::DiskFault,
    host::{Crash, Host, SCRUB_INTERVAL},
    planted::{BECOMES_WHOLE, COUNTS_ON_EVIDENCE},
};

const POLL_INTERVAL: Duration = Duration::from_secs(4);

/// The operator reacts to a problem when its alert arrives.
const ALERT_DELAY: Duration = Duration::from_mins(3);

impl Stress {
    /// Call when the other faults have ended. Afterwards, no disk has any damage.
    pub(crate) fn wait_until_whole(&mut self) -> Result<(), String> {
        for host in 0..self.cluster.hosts.len() {
            self.end_outage(host)?;
            if !self.cluster.hosts[host].is_up() {
                self.boot(host)?;
            }
        }
        self.wait_for_remedies(Self::find_known_problem)?;
        if self.find_damage()?.is_some() {
            // Damage is unknown until a read meets it. After two days without power, the caches are
            // empty, and the daily snapshot and the scrub read everything.
            self.heal_after_downtime(2 * SCRUB_INTERVAL)?;
        }
        if self.disks.has_damaged_queue {
            self.heal_after_downtime(MONTH)?;
        }
        self.cluster.hosts.iter_mut().for_each(Host::forget_damage);
        // Their newest daily snapshots would hold blocks for ever.
        self.disks.victims.clone().into_iter().try_for_each(|host| self.set_hold_to_zero(host))
    }

    fn heal_after_downtime(&mut self, downtime: Duration) -> Result<(), String> {
        self.add_trace_line(&format!("all hosts are off for {} days", downtime.as_secs() / 86_400));
        for host in 0..self.cluster.hosts.len() {
            self.stop_host(host, Crash::Power);
        }
        self.cluster.stay_down(downtime);
        self.disks.have_days_passed = true;
        for host in 0..self.cluster.hosts.len() {
            self.boot(host)?;
        }
        self.wait_for_remedies(Self::find_anything_wrong)
    }

    fn find_anything_wrong(&self) -> Result<Option<String>, String> {
        self.find_known_problem()?.map_or_else(|| self.find_damage(), |problem| Ok(Some(problem)))
    }

    /// Lets time pass until nothing is wrong. Checks the claims of all hosts meanwhile, and follows
    /// their advice.
    fn wait_for_remedies(
        &mut self,
        find_wrong: impl Fn(&Self) -> Result<Option<String>, String>,
    ) -> Result<(), String> {
        let end = self.cluster.world.now.after(CONVERGE_TIMEOUT);
        let mut alert_at = self.cluster.world.now.after(ALERT_DELAY);
        let mut suspicion = None;
        self.run_until(self.cluster.world.now.after(STATUS_AGE_MAX))?;
        loop {
            // Gossip and the writes of jobs may be on their way, so a false claim must last.
            match self.find_false_claim()? {
                Some(claim) if suspicion.as_ref() == Some(&claim) => {
                    return Err(format!("{COUNTS_ON_EVIDENCE}: {claim}"));
                }
                claim => suspicion = claim,
            }
            let now = self.cluster.world.now;
            if suspicion.is_some() {
                // A suspended machine could not correct its claim.
                self.suspend_at = now.after(POLL_INTERVAL);
            }
            match find_wrong(self)? {
                None if suspicion.is_none() => return Ok(()),
                Some(wrong) if now >= end => {
                    return Err(format!("{BECOMES_WHOLE}: an hour after the faults, {wrong}"));
                }
                Some(_) | None => {}
            }
            if now >= alert_at {
                self.follow_advice()?;
                alert_at = now.after(ALERT_DELAY);
            }
            let is_early = end.since(now) > CONVERGE_TIMEOUT - ALERT_DELAY;
            let pause = if is_early || suspicion.is_some() { POLL_INTERVAL } else { RECOVERY_TIME };
            self.run_until(self.cluster.world.now.after(pause))?;
        }
    }

    fn list_statuses(&self) -> impl Iterator<Item = (&Host, Status)> {
        let hosts = self.cluster.hosts.iter();
        hosts.filter_map(|host| Some((host, host.status(&self.cluster.world)?)))
    }

    /// The reason why a host does not call the cluster healthy.
    fn find_known_problem(&self) -> Result<Option<String>, String> {
        if let Some(host) = self.cluster.hosts.iter().find(|host| !host.is_up()) {
            return Ok(Some(format!("host {} is down", host.number)));
        }
        for (host, status) in self.list_statuses() {
            let mut problems = status.list_problems();
            problems.retain(|problem| problem.severity >= Severity::Error);
            let is_failed_fetch =
                |it: &Problem| it.is_any(&[code::FAILED_BLOCKS, code::MISSING_BLOCKS]);
            // If all holders fail to fetch a block, none of them is known to be complete.
            problems.retain(|problem| !problem.is(code::UNREACHABLE_BLOCKS));
            // No host may have the file of an unacknowledged write. Its data is dropped after a
            // day.
            let lacks_only_garbage = !problems.is_empty()
                && problems.iter().all(is_failed_fetch)
                && status.copy_progress().blocks == status.copy_progress().failed
                && !status.nodes.iter().any(|node| node.is_catching_up())
                && copies::check_copies(&self.cluster, host).is_ok();
            let is_healthy = admin::is_healthy(&status, self.plan.options.config.consistency);
            if !(is_healthy || lacks_only_garbage) || !status.lineage.waiting_for().is_empty() {
                let problems = status.list_problems().into_iter();
                let texts: Vec<String> =
                    problems.map(|it| format!("{}: {} {}", it.code, it.seen, it.advice)).collect();
                let steps = status.lineage.waiting_for();
                return Ok(Some(format!(
                    "host {} is not healthy: {texts:?}; its layouts wait for {steps:?}",
                    host.number
                )));
            }
        }
        Ok(None)
    }

    /// The blocks of all objects, each with the key of its object.
    fn list_live_blocks(&self) -> Result<Vec<(String, Hash)>, String> {
        let observer = self.cluster.hosts.iter().find(|host| host.is_up());
        observer.map_or(Ok(Vec::new()), |observer| copies::list_blocks(&self.cluster, observer))
    }

    /// Damage on a disk, whether its node knows of it or not.
    fn find_damage(&self) -> Result<Option<String>, String> {
        let blocks = self.list_live_blocks()?;
        for host in &self.cluster.hosts {
            if let Some(damage) = host.find_database_damage() {
                return Ok(Some(format!(
                    "the database of host {} is damaged: {damage}",
                    host.number
                )));
            }
            let Some(view) = host.view() else { continue };
            let lacks = |block| {
                view.ring.holds(host.node, Position::of_block(block)) && !host.has_sound_file(block)
            };
            if let Some((key, block)) = blocks.iter().find(|(_, block)| lacks(*block)) {
                return Ok(Some(format!(
                    "host {} has no sound file of {block:?} of {key:?}",
                    host.number
                )));
            }
        }
        Ok(None)
    }

    /// A claim of health, of complete copies or of a drained node that the disks refute. The
    /// deletion of a copy is such a claim, too.
    fn find_false_claim(&self) -> Result<Option<String>, String> {
        // A host that has just gone down is still in the others' status.
        if self.count_down_hosts() > 0 {
            return Ok(None);
        }
        let statuses: Vec<(&Host, Status)> = self.list_statuses().collect();
        let is_drained = |host: &Host| {
            statuses.iter().any(|(_, status)| {
                let node = status.nodes.iter().find(|node| node.id == host.node);
                status.lineage.role(host.node).is_none()
                    && node.is_some_and(|it| status.is_drained(it))
            })
        };
        let (drained, needed): (Vec<&Host>, Vec<&Host>) =
            self.cluster.hosts.iter().partition(|host| is_drained(host));
        for (key, block) in self.list_live_blocks()? {
            if !needed.iter().any(|host| host.has_sound_file(block)) {
                let claim = match drained.iter().find(|host| host.has_sound_file(block)) {
                    Some(host) => format!("host {} may be switched off with", host.number),
                    None => "a node has deleted".to_owned(),
                };
                return Ok(Some(format!("{claim} the last sound copy of {block:?} of {key:?}")));
            }
        }
        let mode = self.plan.options.config.consistency;
        let Some((host, _)) = statuses.iter().find(|(_, status)| admin::is_healthy(status, mode))
        else {
            return Ok(self.check_copy_claims(self.members[0]).err());
        };
        let lack = copies::check_copies(&self.cluster, host).err();
        Ok(lack.map(|lack| format!("the cluster is called healthy, but {lack}")))
    }

    /// Fails if a host counts itself as a complete copy, and believes to have a block that its
    /// copied directory lacks.
    pub(super) fn check_copied_dir(&mut self, number: usize) -> Result<(), String> {
        let host = &self.cluster.hosts[number];
        let Some(status) = host.status(&self.cluster.world) else { return Ok(()) };
        let uncopied = &mut self.disks.uncopied_blocks;
        let own =
            uncopied.iter().filter(|(of, block)| *of == number && !host.has_sound_file(*block));
        let unnoticed = host.select_accepted(&own.map(|(_, block)| *block).collect::<Vec<_>>())?;
        uncopied.retain(|(of, block)| *of != number || unnoticed.contains(block));
        let partitions = status.assess().partitions;
        for block in unnoticed {
            let partition = (usize::from(Position::of_block(block).0) * partitions) >> 16;
            let claim =
                status.assess_partitions(partition..partition + 1, |node| node == host.node);
            if claim.complete_copies.0 > 0 {
                return Err(format!(
                    "{COUNTS_ON_EVIDENCE}: host {number} counts as a complete copy, but its copied \
                     directory lacks {block:?}"
                ));
            }
        }
        Ok(())
    }

    /// Does what each node's problems and its log ask of the operator, and nothing else.
    fn follow_advice(&mut self) -> Result<(), String> {
        for host in 0..self.cluster.hosts.len() {
            let Some(status) = self.cluster.hosts[host].status(&self.cluster.world) else {
                continue;
            };
            let mut problems = status.list_problems();
            problems.retain(|problem| problem.node == Some(status.node));
            let has = |codes: &[Code]| problems.iter().any(|problem| problem.is_any(codes));
            let has_one_copy = status.lineage.active().any(|it| it.parameters.replication == 1);
            if has(&[code::DAMAGED_ROWS]) || (has_one_copy && has(&[code::DATABASE_DAMAGED])) {
                self.add_trace_line(&format!("the operator salvages host {host}"));
                self.stop_host(host, Crash::Kill);
                self.cluster.hosts[host].salvage_by_command(&mut self.cluster.world)?;
                self.boot(host)?;
            } else if self.cluster.hosts[host].asks_for_restart() {
                self.add_trace_line(&format!("the operator restarts host {host}"));
                self.restart_host(host)?;
            } else if has(&[code::DATA_LOSS, code::RECENT_WRITES_LOST, code::UNREADABLE_OBJECTS]) {
                self.confirm_warning(host, "loss");
            } else if has(&[code::HELD_ROWS]) {
                // No fault has destroyed a last copy. So the history shows it if this loses an
                // acknowledged write.
                self.confirm_warning(host, "deletion");
            }
        }
        Ok(())
    }

    /// Discards the held rows of all members, because their data stays until the operator decides.
    /// They can only be of deleted objects, since no fault has destroyed a last copy. If this loses
    /// an acknowledged write, the clients' checks fail. Returns whether any member held rows.
    pub(super) fn discard_held_rows(&mut self) -> bool {
        let mut has_found_rows = false;
        for host in self.members.clone() {
            let count =
                self.cluster.hosts[host].inspect(|rows| rows.get(Table::Meta, HELD_COUNT_KEY));
            if matches!(count, Ok(Some(_))) {
                self.confirm_warning(host, "deletion");
                has_found_rows = true;
            }
        }
        has_found_rows
    }

    /// Waits until all replicas have the same rows, and every block that these refer to.
    pub(crate) fn wait_for_equal_replicas(&mut self) -> Result<(), String> {
        let wait = |stress: &mut Self| {
            // The cleanup of an old upload is postponed by an hour if a holder does not answer.
            let limit = Duration::from_hours(2);
            stress.wait_until("the replicas were not equal", limit, Duration::from_mins(1), |it| {
                let lacks = convergence::compare_replicas(&it.cluster);
                if lacks.is_empty() { Ok(()) } else { Err(lacks.join("; ")) }
            })
        };
        match wait(self) {
            Err(_) if self.has_late_witness() && self.discard_held_rows() => wait(self),
            result => result,
        }
    }

    /// Whether a member cannot prove that it has never lost a row, as after a layout change that
    /// came before a founder's first sync. A returning node must then ask about its early rows.
    fn has_late_witness(&self) -> bool {
        self.members.iter().any(|host| {
            let row = self.cluster.hosts[*host].inspect(|rows| rows.get(Table::Meta, WITNESS_KEY));
            let witness = row.ok().and_then(|row| Witness::decode(row.as_ref()));
            witness.is_some_and(|it| it.since > Witness::default().since)
        })
    }

    /// Unused data stays until the operator has accepted each loss. The acceptance excuses nothing
    /// in the history.
    pub(super) fn accept_losses(&mut self) {
        for host in 0..self.cluster.hosts.len() {
            let loss = self.cluster.hosts[host].inspect(|rows| rows.get(Table::Meta, LOSS_KEY));
            if matches!(loss, Ok(Some(_))) {
                self.confirm_warning(host, "loss");
            }
        }
    }

    /// A refusal is no error: the operator tries again after the next alert.
    pub(crate) fn confirm_warning(&mut self, host: usize, warning: &str) {
        let body = json!({ "warning": warning });
        let answer = self.call_admin(host, Call::ConfirmNodeWarning, "node=self", &body);
        self.add_trace_line(&format!(
            "the operator confirms the {warning} at host {host}: {answer:?}"
        ));
    }

    /// A node that has met a damaged row leaves orphaned files alone until it has read all rows.
    pub(super) fn wait_for_table_repairs(&mut self) -> Result<(), String> {
        if !self.plan.options.has_failing_disks {
            return Ok(());
        }
        let what = format!("{BECOMES_WHOLE}: the repair of tables has not ended");
        self.wait_until(&what, CONVERGE_TIMEOUT, RECOVERY_TIME, |stress| {
            for host in &stress.cluster.hosts {
                if host.inspect(|rows| rows.get(Table::Meta, DAMAGED_COUNT_KEY))?.is_some() {
                    return Err(format!("host {} still records damage", host.number));
                }
            }
            Ok(())
        })
    }

    /// [`DiskFault::FewerCopies`], in a cluster that is whole.
    pub(super) fn lower_copies_beside_rot(&mut self) -> Result<(), String> {
        if !self.plan.disk_faults.contains(&DiskFault::FewerCopies) || self.plan.replication == 1 {
            return Ok(());
        }
        for host in self.disks.victims.clone() {
            self.damage_block_files(host, DiskFault::BlockRot)?;
        }
        let parameters =
            Parameters { replication: 1, redundancy: Redundancy::Maximum, ..Parameters::default() };
        let now = self.cluster.world.true_time();
        self.cluster.change_layout(self.members[0], |lineage| {
            lineage.stage_parameters(parameters, now).map_err(|error| error.to_string())?;
            let applied =
                lineage.draft().and_then(|draft| lineage.apply(draft, ClusterId([7; 16]), now));
            applied.map(drop).map_err(|error| error.to_string())
        })?;
        self.add_trace_line("the operator lowers the copies to one");
        self.cluster.world.stats.layouts += 1;
        self.plan.replication = 1;
        self.wait_for_remedies(Self::find_anything_wrong)?;
        self.converge()?;
        self.read_all()
    }
}
