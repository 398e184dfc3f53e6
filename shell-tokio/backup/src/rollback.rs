//! Notices that the store was rolled back, as to an old folder or the image of a virtual machine.
//!
//! A single node cannot notice that by itself, and its missing objects look deleted. So each folder
//! has a random ID, under which the store keeps the number of its last run. The folder remembers
//! the number that the store has *acknowledged*. If the store has a lower one or none, it has
//! forgotten a run.
//!
//! While that number is unknown, the time of the last success in the backup's report stands in for
//! it. That evidence is weaker, because disks may share a report, and the owner may remove it.
//!
//! After a rollback, runs go on as after a reported loss, until the owner gives up the missing
//! objects with `--adopt`, or a run finds none missing.

use mews_admin_api::api::BackupResp;
use mews_base::shell::quote;

use crate::{
    error::BackupError,
    folder::Folder,
    format::{Identity, ReportedSuccess, RunRecord, parse_time},
    report::RunReport,
    source::Coverage,
};

/// What the number that the store has under a folder's ID proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The store has not forgotten the acknowledged run.
    Sound,
    /// The store has acknowledged no run, so the number proves nothing.
    Unknown,
    RolledBack,
    /// A copy of this folder has made a later run. The folder needs a new ID, because each run of
    /// the copy would otherwise hide a rollback from it.
    SharedId,
}

impl Folder {
    /// `None` until the store has acknowledged a run.
    pub fn find_id(&self) -> Option<&str> {
        self.identity.as_ref()?.id.as_deref()
    }

    /// `stored` is the number that a majority of the store has under [`Self::find_id`].
    pub fn judge_last_run(&self, stored: Option<u64>) -> Verdict {
        let Some(identity) = &self.identity else { return Verdict::Unknown };
        match identity.acknowledged_run {
            _ if stored > Some(identity.last_run) => Verdict::SharedId,
            Some(acknowledged) if stored < Some(acknowledged) => Verdict::RolledBack,
            Some(_) => Verdict::Sound,
            None => Verdict::Unknown,
        }
    }

    /// Remembers that the store has recorded the end of this run under this ID.
    pub fn record_acknowledgement(&mut self, id: String, run: u64) -> Result<(), BackupError> {
        let identity = self.identity.clone().ok_or(BackupError::ReadOnly)?;
        self.update_identity(Identity { id: Some(id), acknowledged_run: Some(run), ..identity })
    }

    /// Whether the store's `reports` lack a success that the store has acknowledged.
    ///
    /// A missing report proves nothing, because `mews backup forget` removes it. Neither does a
    /// report without a success, which a failed run creates after that.
    pub fn is_ahead_of(&self, reports: &[BackupResp]) -> bool {
        let known = self.identity.as_ref().and_then(|identity| identity.last_success.as_ref());
        let Some(known) = known else { return false };
        let report = reports.iter().find(|report| report.name == known.name);
        let reported = report.and_then(|report| report.last_success.as_deref());
        reported.is_some_and(|time| parse_time(time) < parse_time(&known.time))
    }

    /// Remembers a rollback, because a later run may be unable to ask the store.
    pub fn record_rollback(&mut self) -> Result<(), BackupError> {
        let mut identity = self.identity.clone().ok_or(BackupError::ReadOnly)?;
        identity.rolled_back = true;
        if let Some(success) = &mut identity.last_success {
            success.rolled_back = true;
        }
        self.update_identity(identity)
    }

    /// Remembers the store's answer to the report of a run, if that run has succeeded.
    pub fn record_report(&mut self, report: &BackupResp) -> Result<(), BackupError> {
        let (None, Some(time)) = (&report.failure, &report.last_success) else { return Ok(()) };
        let identity = self.identity.clone().ok_or(BackupError::ReadOnly)?;
        let success =
            ReportedSuccess { name: report.name.clone(), time: time.clone(), rolled_back: false };
        self.update_identity(Identity { last_success: Some(success), ..identity })
    }
}

/// The coverage of a run. `reported` is the coverage according to the store.
pub fn choose_coverage(identity: &mut Identity, reported: Coverage) -> Coverage {
    match reported {
        Coverage::Whole if identity.is_rolled_back() => Coverage::AfterLoss,
        Coverage::Whole | Coverage::Partial => reported,
        Coverage::AfterLoss => {
            // The store knows of this loss, and asks the owner about it. The backup must not also
            // report a rollback, which would need a second answer.
            identity.forget_acknowledgements();
            reported
        }
    }
}

/// How the owner of a store that has lost data gets it back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Restores the last run before the loss. Later runs have the objects too, but they have the
    /// access keys and permissions of the damaged store.
    pub command: String,
    /// The last acknowledged run, if later ones have ended before the rollback was noticed. They
    /// may have been unable to ask the store, and have then taken its missing objects for deleted.
    pub acknowledged_run: Option<u64>,
}

impl Recovery {
    pub(crate) fn plan(folder: &Folder, identity: &Identity) -> Result<Self, BackupError> {
        let mut command = format!("mews restore {}", quote(&folder.path().to_string_lossy()));
        let runs = folder.list_runs()?.into_iter().rev();
        let runs = runs.filter_map(|number| folder.read_run_or_spare(number));
        let mut sound_runs = runs.filter(|run| !run.after_loss).peekable();
        if let Some(run) = sound_runs.peek() {
            command += &format!(" --at {}", run.number);
            if folder.has_keys_for_run(run.number)? {
                command += " --keys";
            }
        }
        let last_ended = sound_runs.find(|run| run.finished.is_some()).map(|run| run.number);
        let acknowledged_run = identity.acknowledged_run.filter(|run| Some(*run) < last_ended);
        Ok(Self { command, acknowledged_run })
    }

    /// What the owner of a rolled-back store can do.
    pub(crate) fn advise_after_rollback(&self) -> String {
        let command = &self.command;
        let choice = match self.acknowledged_run {
            None => "or give them up by adding --adopt to your backup command once".to_owned(),
            Some(run) => format!(
                "and restore run {run} too, because later ones may lack objects. Then add --adopt \
                 to your backup command once"
            ),
        };
        format!("Get its missing objects back with `{command}`, {choice}. {REVIVED_KEYS}")
    }
}

const REVIVED_KEYS: &str =
    "Access keys that you had deleted may be valid again; see `mews key list`";

/// Turns a finished run after a rollback into an ordinary one, if it has compared all buckets to
/// their ends, and the store lacks none of their objects.
pub fn end_if_nothing_is_missing(
    identity: &mut Identity,
    record: &mut RunRecord,
    report: &mut RunReport,
) {
    let Some(recovery) = report.recovery.as_ref().filter(|_| report.is_rolled_back) else { return };
    let has_seen_all =
        !report.is_selective && record.buckets.iter().all(|state| state.objects.is_some());
    if has_seen_all && report.left_in_place == 0 && recovery.acknowledged_run.is_none() {
        report.notes.push(format!(
            "The store was rolled back, and lacks no object now. If it lacks access keys or \
             permissions, get them back with `{}`. {REVIVED_KEYS}.",
            recovery.command
        ));
        identity.forget_acknowledgements();
        record.after_loss = false;
        report.coverage = Coverage::Whole;
        report.recovery = None;
        report.is_rolled_back = false;
    }
}
