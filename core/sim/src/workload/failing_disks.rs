//! The [disk faults](DiskFault) of a single machine.
//!
//! Outages strike while the clients work, and must lose nothing. Lasting damage destroys the only
//! copy, so it strikes after all other checks. The objects that can still be read then tell exactly
//! what a remedy must keep.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_core::{
    admin,
    admin_api::{
        api::{ChoiceKind, GetClusterStatusResponse, StepResp},
        call::Call,
    },
    block::refusal::TRIAL_INTERVAL,
    daemon::startup::StartupError,
    id::Hash,
    problem::{Code, Problem, code},
    store::Table,
    time::Instant,
    view::Consistency,
};
use serde_json::{Value, json};

use super::SingleNodeRun;
use crate::{
    client::{BUCKET, ClientRequest, TestContent, xml_texts},
    copies,
    disk_faults::{self, DiskFault},
    host::{Crash, Host},
    planted::{BECOMES_WHOLE, COUNTS_ON_EVIDENCE, KEEPS_READABLE},
    rng::Rng,
    sim::STARTUP_WORK_TIME,
};

/// The wake-up that ends an outage. No client has this number.
pub(super) const WAKE_END_OUTAGE: u64 = u64::MAX;

/// One request in this many begins an outage.
const OUTAGE_EVERY: u64 = 40;

/// An outage ends early after this many requests, or else all others would fail at once.
const OUTAGE_REQUESTS_MAX: u64 = 12;

/// The time that the node takes to notice that a disk works again.
const DISK_CHECK_TIME: Duration = Duration::from_secs(3);

/// The time that the node takes to report the damage that it has met.
const REPORT_TIME: Duration = Duration::from_mins(1);

/// How often the operator looks at the status, a minute apart, before the node must be healthy.
const ROUNDS_MAX: usize = 60;

/// The contents of the objects that can be read, by key.
type Objects = BTreeMap<String, Vec<u8>>;

pub(super) struct FailingDisks {
    pub faults: Vec<DiskFault>,
    rng: Rng,
    /// The number of sent requests at which the outage ends.
    last_request: u64,
    /// Requests may fail until then.
    noticed_at: Instant,
}

impl FailingDisks {
    pub(super) fn new(seed: u64, faults: Vec<DiskFault>) -> Self {
        Self { faults, rng: disk_faults::create_rng(seed), last_request: 0, noticed_at: Instant(0) }
    }

    fn choose_fault(&mut self, is_outage: bool) -> Option<DiskFault> {
        let mut faults = self.faults.clone();
        faults.retain(|fault| fault.is_outage() == is_outage && *fault != DiskFault::FewerCopies);
        (!faults.is_empty()).then(|| self.rng.pick(&faults))
    }
}

impl SingleNodeRun {
    /// Call before each request. Returns whether a disk may make it fail.
    pub(super) fn fail_disks_at_random(&mut self) -> bool {
        if self.sent >= self.disks.last_request {
            self.end_outage();
        }
        if self.sim.host().find_outage().is_none()
            && self.disks.rng.one_in(OUTAGE_EVERY)
            && let Some(fault) = self.disks.choose_fault(true)
        {
            let cluster = &mut self.sim.cluster;
            cluster.hosts[0].begin_outage(&mut cluster.world, fault, &mut self.disks.rng);
            cluster.wake_in(disk_faults::choose_duration(&mut self.disks.rng), WAKE_END_OUTAGE);
            self.disks.last_request = self.sent + OUTAGE_REQUESTS_MAX;
            self.clients.allow_503();
        }
        self.sim.host().find_outage().is_some()
            || self.sim.cluster.world.now < self.disks.noticed_at
    }

    pub(super) fn end_outage(&mut self) {
        let cluster = &mut self.sim.cluster;
        if cluster.hosts[0].find_outage().is_some() {
            cluster.hosts[0].end_outage(&mut cluster.world);
            let may_refuse = self.disks.faults.contains(&DiskFault::DataRefuses);
            let trial_wait = if may_refuse { TRIAL_INTERVAL } else { Duration::ZERO };
            self.disks.noticed_at = cluster.world.now.after(DISK_CHECK_TIME + trial_wait);
        }
    }

    /// Starts the node. If an outage prevents that, the operator ends it.
    pub(super) fn boot(&mut self) -> Result<(), String> {
        let mut booted = self.sim.boot();
        if booted.is_err() && self.sim.host().find_outage().is_some() {
            self.end_outage();
            booted = self.sim.boot();
        }
        booted.map_err(|error| format!("it does not start again: {error}"))
    }

    pub(super) fn handle_exit(&mut self) -> Result<(), String> {
        self.clients.allow_all_to_break();
        self.sim.cluster.crash(0, Crash::Kill);
        self.clients.timeline.record_crash();
        self.boot()
    }

    /// Damages a disk of the idle node, and follows the advice until it is healthy again.
    pub(super) fn damage_and_heal(&mut self) -> Result<(), String> {
        let Some(fault) = self.disks.choose_fault(false) else { return Ok(()) };
        self.abort_uploads()?;
        let written = self.read_objects(&Objects::new(), true)?;
        self.take_daily_snapshot();
        let snapshots = self.sim.host().list_snapshots();
        let refusal = self.restart_with_damage(fault)?;
        let mut readable = Objects::new();
        if refusal.is_none() {
            self.take_daily_snapshot();
            readable = self.read_objects(&written, false)?;
            self.sim.run_for(REPORT_TIME);
            self.check_health_claim(&written, &readable)?;
        }
        let is_salvage_advised = match &refusal {
            Some(refusal) => matches!(refusal, StartupError::DamagedDatabase { .. }),
            None => self.has_problem(&[code::DATABASE_DAMAGED, code::DAMAGED_ROWS]),
        };
        // For a damaged row of an object, the advice begins with a new upload.
        if fault != DiskFault::RowRot && is_salvage_advised {
            readable = self.salvage_database(&written, &readable)?;
            let kept = self.sim.host().list_snapshots();
            if readable != written && !snapshots.iter().any(|id| kept.contains(id)) {
                return Err(format!("{KEEPS_READABLE}: no snapshot has the lost objects any more"));
            }
        } else if !self.sim.host().is_up() {
            return Err(format!("{BECOMES_WHOLE}: the refusal names no remedy: {refusal:?}"));
        }
        // The bucket or the access key may be among the lost rows.
        self.sim.run_quickstart().map_err(|error| format!("{BECOMES_WHOLE}: {error}"))?;
        if readable.is_empty() {
            self.sim.call(&ClientRequest::CreateBucket(BUCKET.to_owned()));
        }
        for key in written.keys().filter(|key| !readable.contains_key(*key)) {
            let put = ClientRequest::Put(key.clone(), TestContent { number: 0, len: 9 });
            let status = self.sim.call(&put).map(|response| response.head.status);
            if status != Some(200) {
                return Err(format!("{BECOMES_WHOLE}: a new upload of {key} gets {status:?}"));
            }
        }
        self.confirm_losses()?;
        let objects = self.read_objects(&readable, false)?;
        match written.keys().find(|key| !objects.contains_key(*key)) {
            Some(key) => {
                Err(format!("{COUNTS_ON_EVIDENCE}: it is healthy, but {key} is unreadable"))
            }
            None => Ok(()),
        }
    }

    /// Returns the refusal of the start, if there is one.
    fn restart_with_damage(&mut self, fault: DiskFault) -> Result<Option<StartupError>, String> {
        let blocks = copies::list_blocks(&self.sim.cluster, self.sim.host())?;
        let rng = &mut self.disks.rng;
        let cluster = &mut self.sim.cluster;
        let mut files = cluster.hosts[0].list_block_files(Some("data"));
        files.retain(|(block, _)| blocks.iter().any(|(_, live)| live == block) && rng.one_in(3));
        let paths: BTreeSet<String> = files.iter().map(|(_, path)| path.clone()).collect();
        if fault.damages_database() {
            // Only a restore replaces other single rows.
            let is_object = fault == DiskFault::RowRot || rng.one_in(2);
            let tables = if is_object { &[Table::Object, Table::Inline][..] } else { &Table::ALL };
            if let Some(planned) = cluster.hosts[0].plan_damage(fault, tables, rng)? {
                cluster.hosts[0].damage_database(&mut cluster.world, planned);
            }
        }
        cluster.crash(0, Crash::Kill);
        if fault == DiskFault::PartialReturn {
            cluster.hosts[0].copy_partly(&mut cluster.world, "data", &paths);
        } else if !fault.damages_database() {
            paths
                .iter()
                .for_each(|it| cluster.hosts[0].damage_block_file(&mut cluster.world, it, fault));
        }
        if let Err(refusal) = self.sim.boot() {
            return Ok(Some(refusal.error));
        }
        let files = select_lost_files(self.sim.host(), files);
        // Rot is unknown until a read meets it, but a copied directory must be checked first.
        let end = self.sim.cluster.world.now.after(REPORT_TIME);
        while fault == DiskFault::PartialReturn
            && !files.is_empty()
            && self.sim.cluster.world.now < end
        {
            if self.is_healthy() {
                return Err(format!(
                    "{COUNTS_ON_EVIDENCE}: it is healthy, but its copied directory lacks {files:?}"
                ));
            }
            self.sim.run_for(Duration::from_millis(250));
        }
        Ok(None)
    }

    /// Runs `mewsd salvage`, and lets the jobs do their worst. Returns the objects that can be read
    /// then.
    fn salvage_database(
        &mut self,
        written: &Objects,
        readable: &Objects,
    ) -> Result<Objects, String> {
        let cluster = &mut self.sim.cluster;
        if cluster.hosts[0].is_up() {
            cluster.crash(0, Crash::Kill);
        }
        let salvaged = cluster.hosts[0].salvage_by_command(&mut cluster.world);
        salvaged.and_then(|()| self.boot()).map_err(|error| format!("{BECOMES_WHOLE}: {error}"))?;
        self.sim.run_for(STARTUP_WORK_TIME);
        self.take_daily_snapshot();
        let left = self.read_objects(written, true)?;
        if let Some(key) = readable.keys().find(|key| !left.contains_key(*key)) {
            return Err(format!("{KEEPS_READABLE}: {key} was readable before the salvage"));
        }
        if let Some(key) = left.keys().find(|key| !written.contains_key(*key)) {
            return Err(format!("the salvage has brought {key} back"));
        }
        self.check_health_claim(written, &left)?;
        Ok(left)
    }

    /// Reads all keys. An expected object may fail, but must not have other bytes, nor be absent
    /// unless it `may_vanish`.
    fn read_objects(&mut self, expected: &Objects, may_vanish: bool) -> Result<Objects, String> {
        let mut objects = Objects::new();
        for key in self.clients.timeline.keys() {
            let response = self
                .sim
                .call(&ClientRequest::Get(key.clone()))
                .ok_or("the node does not answer")?;
            let is_read = response.head.status == 200 && response.complete;
            let is_absent = response.head.status == 404 && !may_vanish;
            if expected
                .get(&key)
                .is_some_and(|bytes| is_absent || (is_read && *bytes != response.body))
            {
                return Err(format!("a damaged disk has changed {key}: {}", response.head.status));
            }
            objects.extend(is_read.then_some((key, response.body)));
        }
        Ok(objects)
    }

    fn check_health_claim(&self, written: &Objects, readable: &Objects) -> Result<(), String> {
        match written.keys().find(|key| !readable.contains_key(*key)) {
            Some(key) if self.is_healthy() => Err(format!(
                "{COUNTS_ON_EVIDENCE}: it is healthy, although a read of {key} has failed"
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Follows the remedies of the problems, until the node is healthy.
    fn confirm_losses(&mut self) -> Result<(), String> {
        let mut refusal = String::new();
        for _ in 0..ROUNDS_MAX {
            if self.is_healthy() {
                return Ok(());
            }
            // The operator tries again later, for example if a repair is still running.
            refusal = self.follow_remedies().err().unwrap_or_default();
            self.sim.run_for(REPORT_TIME);
        }
        Err(format!(
            "{BECOMES_WHOLE}: an hour after the damage, it says: {} {refusal}",
            self.read_advice()
        ))
    }

    fn follow_remedies(&mut self) -> Result<(), String> {
        let status: GetClusterStatusResponse =
            self.sim.call_admin(Call::GetClusterStatus, "", &Value::Null)?;
        for problem in status.problems {
            if problem.code == code::DAMAGED_ROWS.name {
                let repair = json!({ "repairType": "tables" });
                self.sim.call_admin::<Value>(Call::LaunchRepairOperation, "node=self", &repair)?;
            }
            let Some(remedy) = problem.remedy else { continue };
            let accept = remedy.choices.iter().find(|it| it.kind == ChoiceKind::AcceptLoss);
            let Some(accept) = accept else { continue };
            let mut request = json!({ "problem": remedy.problem, "choice": accept.id });
            let plan: StepResp = self.sim.call_admin(Call::ApplyRemedy, "", &request)?;
            request["state"] = plan.state.into();
            self.sim.call_admin::<StepResp>(Call::ApplyRemedy, "", &request)?;
        }
        Ok(())
    }

    fn is_healthy(&self) -> bool {
        let status = self.sim.host().status(&self.sim.cluster.world);
        status.is_some_and(|status| admin::is_healthy(&status, Consistency::Consistent))
    }

    fn has_problem(&self, codes: &[Code]) -> bool {
        let status = self.sim.host().status(&self.sim.cluster.world);
        status.is_some_and(|status| status.list_problems().iter().any(|it| it.is_any(codes)))
    }

    fn read_advice(&self) -> String {
        let status = self.sim.host().status(&self.sim.cluster.world);
        let problems = status.iter().flat_map(|status| status.list_problems());
        problems
            .map(|Problem { code, seen, advice, .. }| format!("{code}: {seen} {advice} "))
            .collect()
    }

    fn take_daily_snapshot(&mut self) {
        if let Some(task) = self.sim.host().create_snapshot_task(true, &mut self.disks.rng) {
            self.sim.cluster.start_task(0, task);
            self.sim.run_for(DISK_CHECK_TIME);
        }
    }

    /// Their parts may share blocks with the objects, and nobody would upload those again.
    fn abort_uploads(&mut self) -> Result<(), String> {
        let listing =
            self.sim.call(&ClientRequest::ListUploads).ok_or("the node does not answer")?;
        let listing = String::from_utf8_lossy(&listing.body).into_owned();
        for (key, id) in xml_texts(&listing, "Key").into_iter().zip(xml_texts(&listing, "UploadId"))
        {
            let abort = ClientRequest::Abort(key.to_owned(), id.to_owned());
            self.sim
                .call(&abort)
                .filter(|it| it.head.status == 204)
                .ok_or("an upload is not aborted")?;
        }
        self.sim.run_until_idle()
    }
}

/// Those of these removed files whose blocks the node now lacks. A block that was stored during an
/// outage of its directory has a second file in another one, and a start writes the blocks in its
/// journal again.
fn select_lost_files(host: &Host, files: Vec<(Hash, String)>) -> Vec<String> {
    let lost = files.into_iter().filter(|(block, _)| !host.has_sound_file(*block));
    lost.map(|(_, path)| path).collect()
}

#[cfg(test)]
mod tests {
    use mews_core::block::disk::Disk;

    use super::*;
    use crate::{host::HostOptions, sim::SingleNodeSim};

    #[test]
    fn a_copied_directory_lacks_no_block_that_another_directory_has() {
        for has_second_file in [false, true] {
            let options = HostOptions { data_dirs: Some(2), ..HostOptions::default() };
            let len = 20 * options.config.block_size as usize;
            let mut sim = SingleNodeSim::new(1, options).unwrap();
            sim.call(&ClientRequest::Put("key".to_owned(), TestContent { number: 2, len }));
            // After this start, the journal has no blocks.
            sim.cluster.crash(0, Crash::Kill);
            sim.boot().unwrap();
            sim.cluster.crash(0, Crash::Kill);
            let (block, path) = sim.host().list_block_files(Some("data")).remove(0);
            if has_second_file {
                let disk = &sim.host().disk().mem;
                let second = path.replacen("data", "data-1", 1);
                disk.create_dir(second.rsplit_once('/').unwrap().0).unwrap();
                disk.create(&second, &disk.read(&path).unwrap()).unwrap();
            }
            sim.cluster.hosts[0].copy_partly(
                &mut sim.cluster.world,
                "data",
                &[path.clone()].into(),
            );
            sim.boot().unwrap();
            sim.run_for(DISK_CHECK_TIME);
            let status = sim.host().status(&sim.cluster.world).unwrap();
            assert_eq!(admin::is_healthy(&status, Consistency::Consistent), has_second_file);
            let lost = select_lost_files(sim.host(), vec![(block, path)]);
            assert_eq!(lost.is_empty(), has_second_file);
        }
    }
}
