//! The operator, who makes the calls of `mews undo`, and repeats the command after a failure.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_core::{
    admin_api::{
        api::{KeptOverwrites, OmissionReason, UndoGap, UndoPage, UndoRequest, read_answer},
        call::Call,
    },
    date,
    time::Timestamp,
};
use serde_json::json;

use super::{
    MINUTE,
    gaps::GapCause,
    ledger::{Age, Harm},
    meanwhile::Meanwhile,
    requests::describe_response,
    story::{BucketState, Story},
    strain::FLOOD_KEYS,
    verdict::{Circumstances, is_loss_excused, judge_key, judge_unnamed_keys},
};
use crate::{
    client::BUCKET,
    host::SentRequest,
    planted::{UNDO_GIVES_NO_ACCESS, UNDO_KEEPS_WRITES, UNDO_RETURNS},
    scripts::SECOND,
    sim::access_key,
    undo_faults,
};

/// The pause before a repetition doubles each time. All pauses together are 21 minutes.
const ATTEMPTS_MAX: u32 = 9;
const FIRST_PAUSE: Duration = Duration::from_secs(5);

/// The tombstone of a key that was deleted on purpose exists for at least this time after the
/// accident.
const TOMBSTONE_TIME_MIN: Duration = Duration::from_hours(19);

/// For this time after the accident, a tight disk ends no hold of a snapshot.
const HOLD_TIME_MIN: Duration = Duration::from_hours(48);

/// The output of one command.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub omitted: BTreeMap<String, OmissionReason>,
    pub missing_nodes: BTreeSet<String>,
    pub gaps: Vec<UndoGap>,
    /// The objects that the plan has announced as deleted.
    pub planned: u64,
    pub restored: u64,
    /// The objects that the work has counted as written, with no earlier contents in any source.
    pub written: u64,
}

impl Report {
    pub(super) fn add_page(&mut self, page: &UndoPage) {
        for omission in &page.omitted {
            self.omitted.insert(omission.key.clone(), omission.reason.clone());
        }
        self.missing_nodes.extend(page.missing_nodes.keys().cloned());
        self.gaps.extend(page.gaps.iter().cloned());
        self.restored += page.restored.objects;
    }

    fn has_omission(&self, reason: &OmissionReason) -> bool {
        self.omitted.values().any(|found| found == reason)
    }
}

/// The end of a command, or of one of its calls.
pub(super) enum Attempt<T> {
    Done(T),
    /// With the message that the operator gets.
    Failed(String),
}

pub(super) fn parse_time(text: &str) -> Result<Timestamp, String> {
    date::parse_iso8601(text.as_bytes()).ok_or_else(|| format!("`{text}` is no time"))
}

impl Story<'_> {
    /// The arguments of `mews undo BUCKET --since TIME [--until TIME]`.
    pub(super) fn build_command(&self) -> UndoRequest {
        UndoRequest {
            since: date::to_iso8601(self.since),
            until: self.until.map(date::to_iso8601),
            ..UndoRequest::default()
        }
    }

    pub(super) fn undo_accident(&mut self) -> Result<(), String> {
        let mut command = self.build_command();
        command.overwrite = self.bucket != BucketState::Deleted && self.stress.rng.one_in(2);
        let report = self.undo_amid_events(&command)?;
        if self.bucket == BucketState::Deleted {
            self.grant_returned_bucket()?;
        }
        self.judge_keys(&command, &report)?;
        self.check_access()?;
        if report.has_omission(&OmissionReason::Exposed) {
            command.allow_access = true;
            let report = self.undo_amid_events(&command)?;
            self.judge_keys(&command, &report)?;
        }
        if self.until.is_some() {
            let mut meanwhile = Meanwhile::calm(self);
            let report = self.repeat_command(&mut meanwhile, &command)?;
            self.judge_keys(&command, &report)?;
        }
        self.heal_faults()?;
        self.reverse_overwrites()
    }

    fn undo_amid_events(&mut self, command: &UndoRequest) -> Result<Report, String> {
        let mut meanwhile = Meanwhile::draw(self);
        let report = self.repeat_command(&mut meanwhile, command)?;
        meanwhile.finish(self)?;
        Ok(report)
    }

    /// Repeats the command until it has reached each node but the absent one, and names no object
    /// as unavailable.
    pub(super) fn repeat_command(
        &mut self,
        meanwhile: &mut Meanwhile,
        command: &UndoRequest,
    ) -> Result<Report, String> {
        let hosts = &self.stress.cluster.hosts;
        let absent = self.absent_host.map(|host| hosts[host].node.to_string());
        let absent: BTreeSet<String> = absent.into_iter().collect();
        let mut failure = String::new();
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                self.stress.add_trace_line(&format!("the operator repeats the undo: {failure}"));
                self.has_interrupted_write = true;
                meanwhile.pause(self, FIRST_PAUSE * 2_u32.pow(attempt - 1))?;
            }
            failure = match self.run_command(meanwhile, command)? {
                Attempt::Failed(message) => message,
                Attempt::Done(report) if !report.missing_nodes.is_superset(&absent) => {
                    return Err(format!("{UNDO_RETURNS}: {absent:?} is off, and is not named"));
                }
                Attempt::Done(report) if report.missing_nodes != absent => {
                    format!("it does not reach {:?}", report.missing_nodes)
                }
                // After the last attempt, the verdict decides whether these objects have an excuse.
                Attempt::Done(report)
                    if report.has_omission(&OmissionReason::Unavailable)
                        && attempt + 1 < ATTEMPTS_MAX =>
                {
                    format!("it omits {:?}", report.omitted)
                }
                Attempt::Done(report) => return Ok(report),
            };
        }
        Err(format!("{UNDO_RETURNS}: the undo fails {ATTEMPTS_MAX} times: {failure}"))
    }

    /// Makes the plan, and then does the work, at one random host.
    pub(super) fn run_command(
        &mut self,
        meanwhile: &mut Meanwhile,
        command: &UndoRequest,
    ) -> Result<Attempt<Report>, String> {
        let host = self.pick_host();
        self.stress.add_trace_line(&format!("the operator undoes at host {host}: {command:?}"));
        let mut report = Report::default();
        self.kept_by_work = KeptOverwrites::default();
        let mut request =
            UndoRequest { bucket: Some(BUCKET.to_owned()), dry_run: true, ..command.clone() };
        // With `overwrite`, the first pages of the work only wait for snapshots.
        let mut awaits_snapshots = command.overwrite;
        loop {
            if !request.dry_run && !awaits_snapshots {
                meanwhile.schedule_all_events(self);
            }
            let page = match self.request_page(meanwhile, host, &request)? {
                Attempt::Done(page) => page,
                Attempt::Failed(message) => {
                    self.has_lost_answer |= !request.dry_run;
                    return Ok(Attempt::Failed(message));
                }
            };
            report.add_page(&page);
            self.record_undated(&page, &report)?;
            if !request.dry_run {
                self.kept_by_work.add_page(&page);
            }
            if request.dry_run {
                report.planned += page.deleted.objects;
            } else if !awaits_snapshots {
                report.written += page.written;
            } else if !page.is_waiting {
                awaits_snapshots = false;
                self.reversal_times.push(page.time);
            }
            request.cursor = page.next;
            if request.cursor.is_some() {
                continue;
            }
            if !request.dry_run {
                report.check_gaps(&self.gap_causes, self.stress.cluster.world.true_time())?;
                return Ok(Attempt::Done(report));
            }
            if report.restored > 0 {
                return Err(format!("{UNDO_KEEPS_WRITES}: a dry run has restored objects"));
            }
            request = UndoRequest { bucket_id: Some(page.bucket_id), ..command.clone() };
            if awaits_snapshots {
                meanwhile.schedule_some_events(self);
            }
        }
    }

    /// The pages of a dry run, each from a random host.
    pub(super) fn read_plan(&mut self, command: &UndoRequest) -> Result<Vec<UndoPage>, String> {
        let request =
            UndoRequest { bucket: Some(BUCKET.to_owned()), dry_run: true, ..command.clone() };
        let mut request = undo_faults::corrupt_request(self.stress.plan.options.fault, request);
        let mut pages = Vec::new();
        loop {
            let answer = self.call_admin(Call::UndoDeletions, "", &json!(request))?;
            let mut page: UndoPage = read_answer(&answer).map_err(|error| error.to_string())?;
            request.cursor = page.next.take();
            pages.push(page);
            if request.cursor.is_none() {
                return Ok(pages);
            }
        }
    }

    fn request_page(
        &mut self,
        meanwhile: &mut Meanwhile,
        host: usize,
        request: &UndoRequest,
    ) -> Result<Attempt<UndoPage>, String> {
        let request = undo_faults::corrupt_request(self.stress.plan.options.fault, request.clone());
        let body = serde_json::to_value(request).map_err(|error| error.to_string())?;
        let sent = SentRequest::for_admin(Call::UndoDeletions, "", &body);
        let Some(response) = meanwhile.exchange(self, host, sent)? else {
            return Ok(Attempt::Failed(format!("host {host} is down")));
        };
        if response.head.status != 200 {
            return Ok(Attempt::Failed(describe_response(&response, &Call::UndoDeletions)));
        }
        let page = serde_json::from_slice(&response.body).map_err(|error| error.to_string())?;
        Ok(Attempt::Done(page))
    }

    /// Checks that the new bucket has no permission, and gives the clients theirs.
    fn grant_returned_bucket(&mut self) -> Result<(), String> {
        let info = self.read_bucket_info();
        let info = info.map_err(|error| format!("{UNDO_RETURNS}: the bucket is gone: {error}"))?;
        if info["keys"] != json!([]) {
            let keys = &info["keys"];
            return Err(format!("{UNDO_GIVES_NO_ACCESS}: the returned bucket admits {keys}"));
        }
        let body = json!({
            "bucketId": info["id"],
            "accessKeyId": access_key().id,
            "permissions": { "read": true, "write": true, "owner": true },
        });
        self.call_admin(Call::AllowBucketKey, "", &body)?;
        self.wait_awake(SECOND)
    }

    pub(super) fn judge_keys(
        &mut self,
        command: &UndoRequest,
        report: &Report,
    ) -> Result<(), String> {
        // The deletion of a bucket with versioning also deletes the markers of earlier deletions.
        let has_lost_markers =
            self.bucket == BucketState::Deleted && self.stress.plan.workload.versions;
        let delay = self.now().since(self.accident_at);
        let had_tight_disk = self.gap_causes.contains(&GapCause::TightDisk);
        let circumstances = Circumstances {
            overwrites: command.overwrite,
            would_expose: self.bucket == BucketState::Public && !command.allow_access,
            had_tight_disk,
            admits_lost_rows: report.admits_lost_rows(),
            admits_lost_blocks: report.admits_lost_blocks(),
            may_lack_tombstones: has_lost_markers || delay > TOMBSTONE_TIME_MIN,
            may_lack_snapshots: had_tight_disk && delay > HOLD_TIME_MIN,
        };
        self.read_all_keys().map_err(|error| format!("{UNDO_RETURNS}: {error}"))?;
        for record in &self.ledger {
            match record.later_change {
                Some(_) => self.judge_later_change(record, command.overwrite, report)?,
                None => judge_key(record, report.omitted.get(&record.name), circumstances)?,
            }
        }
        if command.overwrite {
            let unnamed = self.ledger.iter().filter(|it| !report.omitted.contains_key(&it.name));
            let flooded = if self.gap_causes.contains(&GapCause::Flood) { FLOOD_KEYS } else { 0 };
            judge_unnamed_keys(unnamed, report.written.saturating_sub(flooded))?;
        }
        Ok(())
    }

    /// Call before the operator has allowed access.
    pub(super) fn check_access(&mut self) -> Result<(), String> {
        for index in 0..self.ledger.len() {
            let record = &self.ledger[index];
            let was_gone = record.age == Age::Purged
                || record.harm != Harm::Spared
                || record.later_change.is_some()
                || record.concurrent_write.is_some();
            let has_returned = was_gone && record.has_former_object();
            // Everybody could read this object from the accident until a client has replaced it.
            let was_published = self.bucket == BucketState::Public
                && record.age != Age::Purged
                && record.harm == Harm::Spared
                && record.later_change.is_none()
                && record.has_last_object();
            if !has_returned || record.is_public || was_published {
                continue;
            }
            let key = record.name.clone();
            let headers = record.encryption.list_key_headers();
            if self.is_readable_by_all(&key, headers)? {
                return Err(format!("{UNDO_GIVES_NO_ACCESS}: everybody can read {key}"));
            }
        }
        Ok(())
    }

    /// Each write that an undo has replaced must come back by one of the reversals that the
    /// commands have offered.
    fn reverse_overwrites(&mut self) -> Result<(), String> {
        let mut replaced: Vec<usize> = (0..self.ledger.len()).collect();
        replaced.retain(|key| {
            let record = &self.ledger[*key];
            record.find_last_write().is_some() && !record.has_last_write()
        });
        if !replaced.is_empty() && self.stress.rng.one_in(2) {
            // A reversal must not depend on the trash, so a gap excuses nothing here.
            self.flood_trash()?;
        }
        let had_tight_disk = self.gap_causes.contains(&GapCause::TightDisk);
        for since in std::mem::take(&mut self.reversal_times).into_iter().rev() {
            if replaced.is_empty() {
                break;
            }
            // Until then, a clock that is ten minutes off may prevent an overwrite.
            self.pass_time(30 * MINUTE)?;
            self.wait_awake(5 * SECOND)?;
            let command =
                UndoRequest { since, overwrite: true, allow_access: true, ..Default::default() };
            let mut meanwhile = Meanwhile::calm(self);
            let report = self.repeat_command(&mut meanwhile, &command)?;
            self.read_all_keys().map_err(|error| format!("{UNDO_KEEPS_WRITES}: {error}"))?;
            replaced.retain(|key| {
                let record = &self.ledger[*key];
                let size = record.find_last_write().map_or(0, Vec::len);
                let reason = report.omitted.get(&record.name);
                let is_excused = reason.is_some_and(|it| is_loss_excused(it, size, had_tight_disk));
                !record.has_last_write() && !is_excused
            });
        }
        match replaced.first() {
            None => Ok(()),
            Some(key) => Err(format!(
                "{UNDO_KEEPS_WRITES}: no reversal brings the last write back; {}",
                self.ledger[*key].describe()
            )),
        }
    }
}
