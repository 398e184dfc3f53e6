//! Runs a backup of a cluster: once, or again and again with `--every`.
//!
//! A *run* is one update of the backup's folder. The cluster remembers a *report* of each backup,
//! under a name such as `laptop:/mnt/usb/mews`. The report has the outcome of the last run, and the
//! owner's answers from `mews fix`. The report also proves that this folder had a backup. So if the
//! folder is empty now, its disk is probably not mounted, and the run is refused.

use std::{
    fmt::Display,
    path::Path,
    time::{Duration, Instant},
};

use mews_admin_api::{api, call};
use mews_backup::{
    Answer, Folder, KeyRecord, Operator, RunOptions, RunProgress, RunReport, Source,
};
use mews_base::date;

use super::{
    args::BackupArgs,
    cluster::{self, ClusterSource},
    deletions, report, rollback,
    unfinished::{refuse_adoption, take_unfinished},
};
use crate::{
    admin::{Client, Output, confirm::require_confirmation, value::format_time},
    client::wall_clock,
    failure::Failure,
    page::Screen,
    terminal::{self, StatusLine},
    transfer::model::exclusion::Exclusions,
};

const DEFAULT_CONNECTIONS: usize = 8;

/// The exit code of `--detailed-exit-code`. The systemd unit repeats a failed run, except after
/// this code.
const EXIT_RETRY_IS_USELESS: u8 = 3;

/// With `--every`, a run that has ended early is repeated after this time at the latest.
const RETRY_INTERVAL: Duration = Duration::from_hours(1);

/// Joins the name of a backup and its `--bucket` options: `laptop:/mnt/usb/mews for photos,docs`.
const SELECTION_SEPARATOR: &str = " for ";

/// Whether this command has already recorded a run in the folder.
///
/// Only the first run obeys `--new`, `--adopt` and `--confirm-deletion`. The user has given these
/// flags for the state of that moment. With `--every`, a run weeks later would otherwise accept a
/// wrong disk, or confirm another deletion.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    First,
    Later,
}

pub struct Backup<'a> {
    client: Client,
    args: &'a BackupArgs,
    dir: &'a Path,
    /// The name under which the cluster knows this backup, without a list of buckets.
    name: String,
}

impl<'a> Backup<'a> {
    pub fn new(client: Client, args: &'a BackupArgs, dir: &'a Path) -> Result<Self, Failure> {
        let name = match &args.name {
            Some(name) => name.clone(),
            None => build_default_name(dir)?,
        };
        Ok(Self { client, args, dir, name })
    }

    /// `mews backup DIR`, without `--every`.
    pub fn run_single(&self) -> Result<Output, Failure> {
        let report = self.run_and_report(Turn::First)?;
        let mut output = report::show_report(&report, &self.build_report_name(), self.dir);
        if self.args.detailed_exit_code && report.is_retry_useless() {
            output.failure_code = Some(EXIT_RETRY_IS_USELESS);
        }
        Ok(output)
    }

    /// `mews backup DIR --every INTERVAL`. A failed run is printed, and does not end the command.
    /// The function returns only if it cannot print.
    pub fn repeat_runs(&self, interval: Duration, as_json: bool) -> Result<Output, Failure> {
        let mut turn = Turn::First;
        loop {
            let begun = wall_clock();
            let mut wait = interval.min(RETRY_INTERVAL);
            let (text, failure) = match self.run_and_report(turn) {
                Ok(report) => {
                    turn = Turn::Later;
                    if report.abort.is_none() {
                        wait = interval;
                    }
                    let output = report::show_report(&report, &self.build_report_name(), self.dir);
                    output.render(as_json, Screen::of_stdout())
                }
                Err(failure) => (String::new(), Some(failure.to_string())),
            };
            terminal::print_escaped(&text).map_err(Failure::failed)?;
            if let Some(reason) = failure {
                terminal::print_message(&format!("mews: {reason}"));
            }
            let next = begun.after(wait).max(wall_clock());
            terminal::print_message(&format!("Next run: {}", format_time(&date::to_iso8601(next))));
            // Either clock ends the wait. Only the wall clock runs while a laptop sleeps, and only
            // the monotonic clock is safe from being set back.
            let waiting = Instant::now();
            while wall_clock() < next && waiting.elapsed() < wait {
                std::thread::sleep(Duration::from_secs(1));
            }
        }
    }

    /// The name of this run's report. A run for some buckets gets a name of its own, so that its
    /// success does not hide that the backup of all buckets is overdue.
    fn build_report_name(&self) -> String {
        if self.args.name.is_none() && !self.args.bucket.is_empty() {
            format!("{}{SELECTION_SEPARATOR}{}", self.name, self.args.bucket.join(","))
        } else {
            self.name.clone()
        }
    }

    /// Fetches the cluster's reports about all backups.
    ///
    /// If the call fails, the run goes on without the reports, because a backup matters most while
    /// the cluster has trouble. The exception is a folder without a backup:
    /// only the reports can tell whether that folder is new, or its disk is not mounted.
    /// `may_begin_anew` (`--new`) settles that question.
    fn fetch_reports(&self, may_begin_anew: bool) -> Result<Vec<api::BackupResp>, Failure> {
        match cluster::fetch_list(&self.client, call::ListBackups, &[]) {
            Ok(reports) => Ok(reports),
            // No warning is needed here, because sending this run's report will fail with one.
            Err(_) if may_begin_anew || Folder::is_backup(self.dir).map_err(Failure::failed)? => {
                Ok(Vec::new())
            }
            Err(failure) => Err(failure.map_reason(|reason| {
                format!(
                    "cannot ask whether this folder had a backup: {reason}. If its disk is \
                     mounted, add --new"
                )
            })),
        }
    }

    /// The reports about this folder: for all buckets, and for each selection.
    fn select_own_reports(&self, reports: &[api::BackupResp]) -> Vec<api::BackupResp> {
        let selection_prefix = format!("{}{SELECTION_SEPARATOR}", self.name);
        let is_own = |name: &String| *name == self.name || name.starts_with(&selection_prefix);
        reports.iter().filter(|report| is_own(&report.name)).cloned().collect()
    }

    /// Performs one run, and reports its outcome to the cluster.
    fn run_and_report(&self, turn: Turn) -> Result<RunReport, Failure> {
        let store = cluster::fetch_buckets(&self.client)?;
        let is_first = turn == Turn::First;
        let may_begin_anew = is_first && self.args.new;
        let all_reports = self.fetch_reports(may_begin_anew)?;
        let reports = self.select_own_reports(&all_reports);
        let is_backup = Folder::is_backup(self.dir);
        let has_disappeared = !reports.is_empty() && matches!(is_backup, Ok(false));
        let result = if let Err(error) = is_backup {
            Err(Failure::failed(error))
        } else if has_disappeared && !may_begin_anew {
            Err(Failure::Failed(format!(
                "{} had a backup, and has none now. Check that its disk is mounted. To begin a new \
                 backup there, add --new",
                self.dir.display()
            )))
        } else {
            let answers = deletions::list_answers(self.args, &reports, is_first);
            self.copy_store(store, &all_reports, is_first && self.args.adopt, answers)
        };
        let (folder, result) = match result {
            Ok((folder, report)) => (Some(folder), Ok(report)),
            Err(failure) => (None, Err(failure)),
        };

        let name = self.build_report_name();
        let earlier = reports.iter().find(|report| report.name == name);
        // If the very first run cannot begin, the path may be a typing error. `mews status` must
        // not warn about such a backup for ever.
        if result.is_ok() || earlier.is_some() {
            let request = report::build_request(self.args, self.dir, name, &result);
            let stored = report::send_report(&self.client, &request);
            if let (Some(mut folder), Some(stored)) = (folder, stored)
                && let Err(error) = folder.record_report(&stored)
            {
                warn_of_missing_evidence(&error);
            }
        }
        result
    }

    /// Opens the folder, and brings it up to date with `store`, the cluster's list of buckets. With
    /// `adopts`, the folder may be the backup of another cluster. The returned folder is still
    /// locked.
    fn copy_store(
        &self,
        mut store: api::ListBucketRecordsResponse,
        reports: &[api::BackupResp],
        adopts: bool,
        answers: Vec<Answer>,
    ) -> Result<(Folder, RunReport), Failure> {
        let Self { client, args, dir, .. } = self;
        let unfinished = take_unfinished(&mut store.buckets);
        if adopts && !unfinished.is_empty() {
            return Err(refuse_adoption(&unfinished, dir));
        }
        let mut keys = self.fetch_demanded_keys()?;
        let mut folder =
            Folder::open_for_run(dir, &store.cluster_id, adopts).map_err(Failure::failed)?;
        let evidence = rollback::detect_rollback(client, &mut folder, reports)?;
        let mut omissions = Vec::new();
        if args.forget_keys {
            folder.forget_keys().map_err(Failure::failed)?;
        } else if keys.is_none() && folder.has_keys().map_err(Failure::failed)? {
            keys = self.refresh_keys(&mut omissions);
        }
        let problem_codes = store.doubts.unwrap_or_default();
        let mut clocks = vec![wall_clock()];
        clocks.extend(date::parse_iso8601(store.time.as_bytes()));
        let exclude = Exclusions::new(&args.exclude);
        let source = ClusterSource::new(client, &exclude, &store.buckets);
        let mut buckets = store.buckets;
        buckets.retain(|bucket| !source.excludes_bucket(bucket));
        let options = RunOptions {
            buckets,
            selection: args.bucket.clone(),
            keys,
            keep: args.keep,
            clocks,
            threads: args.connections.unwrap_or(DEFAULT_CONNECTIONS),
            rate: args.rate,
            repairs: args.repair,
            decrypts: args.yes,
            omissions,
            doubt: cluster::describe_problem_codes(&problem_codes),
            coverage: cluster::judge_coverage(&problem_codes),
            unfinished: unfinished.into_keys().collect(),
            answers,
        };
        let operator = TerminalOperator { dir, status: StatusLine::new(), begun: Instant::now() };
        let report = mews_backup::run_backup(&mut folder, &source, options, &operator);
        terminal::clear_status_line();
        let mut report = report.map_err(Failure::failed)?;
        if let Err(failure) = rollback::record_run(client, &mut folder, evidence, &report) {
            warn_of_missing_evidence(&failure);
        }
        let remarks = exclude.describe(report.abort.is_none());
        report.notes.extend(remarks.into_iter().map(|remark| remark + "."));
        Ok((folder, report))
    }

    /// Fetches the access keys if the command has `--keys`. A failure then prevents the run.
    fn fetch_demanded_keys(&self) -> Result<Option<Vec<KeyRecord>>, Failure> {
        if !self.args.keys {
            return Ok(None);
        }
        let advice = "--keys needs a token whose scope also has ListKeys and GetKeyInfo";
        match cluster::fetch_keys(&self.client) {
            Ok(keys) => Ok(Some(keys)),
            Err(failure) => Err(failure.map_reason(|reason| format!("{advice}: {reason}"))),
        }
    }

    /// Fetches the access keys for a backup that has stored them since an earlier `--keys`. With
    /// outdated access keys, a restore would bring back secrets that the owner has replaced.
    fn refresh_keys(&self, omissions: &mut Vec<String>) -> Option<Vec<KeyRecord>> {
        match cluster::fetch_keys(&self.client) {
            Ok(keys) => return Some(keys),
            // A daily timer may have a token without access to secrets on purpose. Its runs
            // succeed.
            Err(Failure::Api { status: 403, .. }) => terminal::print_warning(
                "the access keys in this backup are from an earlier run, because this token may \
                 not read them. Give it the scopes ListKeys and GetKeyInfo, or delete them with \
                 --forget-keys",
            ),
            Err(failure) => omissions.push(format!("access keys: {failure}")),
        }
        None
    }
}

/// It is only a warning, because the backup itself is done.
fn warn_of_missing_evidence(reason: &impl Display) {
    terminal::print_warning(&format!(
        "the backup may not notice a rollback of the store: {reason}"
    ));
}

/// Builds the name `HOST:DIR`. Symbolic links are not resolved, because the name must be the same
/// while the disk is not mounted.
fn build_default_name(dir: &Path) -> Result<String, Failure> {
    let path = std::path::absolute(dir)
        .map_err(|error| Failure::Failed(format!("{}: {error}", dir.display())))?;
    // Drops a final slash, so that `/mnt/usb/` and `/mnt/usb` are one backup.
    let path = path.components().as_path();
    let system = rustix::system::uname();
    Ok(format!("{}:{}", system.nodename().to_string_lossy(), path.display()))
}

/// Shows the progress of a run at the terminal, and asks there whether encrypted objects may be
/// stored decrypted.
struct TerminalOperator<'a> {
    dir: &'a Path,
    status: StatusLine,
    begun: Instant,
}

impl Operator for TerminalOperator<'_> {
    fn show_progress(&self, progress: &RunProgress) {
        self.status.update(|| progress.format_line(self.begun.elapsed()));
    }

    fn confirm_decryption(&self) -> bool {
        terminal::clear_status_line();
        let effect = format!(
            "Some objects are encrypted (SSE-S3). They are stored decrypted in {}, where anybody \
             with that disk can read them",
            self.dir.display()
        );
        require_confirmation(false, &effect).is_ok()
    }
}
