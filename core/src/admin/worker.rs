//! Calls about background jobs and repairs: list, launch, configure.

use std::{collections::BTreeMap, time::Duration};

use serde::Deserialize;
use serde_json::{Value, json};

use super::{cluster, encryption, error::Error};
use crate::{
    daemon::plan,
    effect::PeerError,
    job::{
        Job, Resync, blocks, events, offload,
        repair::{self, Leftovers, Repair},
        scrub, snapshot,
        variables::{self, SetError, Variable},
    },
    node::{control::Command, pace::PaceStatus, status::JobError},
    placement::explain::Bytes,
    task::Cx,
    time::{Instant, Timestamp},
    view::View,
};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Launch {
    repair_type: RepairType,
    /// Cancels the repair instead. Not in Garage's API.
    #[serde(default)]
    cancel: bool,
    /// The length of a pause of the scrub, by default a day. Not in Garage's API.
    pause_secs: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum RepairType {
    Tables,
    Blocks,
    Versions,
    #[serde(alias = "uploads")]
    MultipartUploads,
    BlockRefs,
    #[serde(alias = "counters")]
    BlockRc,
    Rebalance,
    /// Not in Garage's API.
    HandOver,
    /// Not in Garage's API.
    Objects,
    /// Not in Garage's API.
    Encryption,
    Scrub(ScrubCommand),
}

/// See [`scrub::Command`].
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
enum ScrubCommand {
    Start,
    Pause,
    Resume,
    Cancel,
}

async fn tell_scrub(
    cx: Cx,
    view: &View,
    command: ScrubCommand,
    cancel: bool,
    pause: Option<u64>,
) -> Result<Value, Error> {
    let pause = match (pause, command) {
        (Some(secs), ScrubCommand::Pause) => Duration::from_secs(secs),
        (None, _) => scrub::PAUSE,
        (Some(_), _) => return Err(Error::bad("pauseSecs requires the scrub command pause")),
    };
    if pause > scrub::PAUSE_MAX {
        let most = scrub::PAUSE_MAX.as_secs();
        return Err(Error::bad(format!("pauseSecs: the maximum is {most}")));
    }
    let status = scrub::status(cx, view).await?;
    let command = match command {
        _ if cancel => scrub::Command::Cancel,
        ScrubCommand::Start => scrub::Command::Start,
        ScrubCommand::Pause => scrub::Command::Pause(pause),
        ScrubCommand::Resume => scrub::Command::Resume,
        ScrubCommand::Cancel => scrub::Command::Cancel,
    };
    match command {
        scrub::Command::Resume if status.paused_until.is_none() => {
            return Err(Error::bad("the scrub is not paused"));
        }
        scrub::Command::Cancel if status.started.is_none() || status.ended => {
            return Err(Error::bad("no scrub is running"));
        }
        scrub::Command::Start
        | scrub::Command::Pause(_)
        | scrub::Command::Resume
        | scrub::Command::Cancel => {}
    }
    scrub::command(cx, view, command).await?;
    // The scrub reads its commands when it runs, so start it now.
    cx.control(Command::Start(Job::Scrub)).await?;
    Ok(Value::Null)
}

/// Sends rows that only this node has to the other nodes, even if they may have been deleted there.
async fn hand_over(cx: Cx, view: &View, what: &Launch) -> Result<Value, Error> {
    if what.cancel || what.pause_secs.is_some() {
        return Err(Error::bad("the repair handOver supports only start"));
    }
    if view.recovering {
        return Err(Error::bad(
            "this node is still fetching rows; retry when `mews status` shows it as up",
        ));
    }
    if !offload::restore(cx, view).await? {
        return Err(Error::bad("this node has no rows to hand over"));
    }
    cx.control(Command::Start(Job::Offload)).await?;
    Ok(Value::Null)
}

pub(super) async fn launch(cx: Cx, view: &View, what: Launch) -> Result<Value, Error> {
    let repair = match what.repair_type {
        RepairType::Tables => Repair::Tables,
        RepairType::Blocks => Repair::Blocks,
        RepairType::Versions => Repair::Versions,
        RepairType::MultipartUploads => Repair::Uploads,
        RepairType::BlockRefs => Repair::BlockRefs,
        RepairType::BlockRc => Repair::Counters,
        RepairType::Rebalance => Repair::Rebalance,
        RepairType::Objects => Repair::Objects,
        RepairType::Encryption => Repair::Encryption,
        RepairType::HandOver => return hand_over(cx, view, &what).await,
        RepairType::Scrub(command) => {
            return tell_scrub(cx, view, command, what.cancel, what.pause_secs).await;
        }
    };
    if what.pause_secs.is_some() {
        return Err(Error::bad("pauseSecs requires the scrub command pause"));
    }
    if repair == Repair::Encryption && !what.cancel {
        encryption::check_same_key(cx, view).await?;
    }
    let changed = if what.cancel {
        repair::cancel(cx, view, repair).await?
    } else {
        repair::launch(cx, view, repair).await?
    };
    if !changed {
        let is = if what.cancel { "not running" } else { "already running" };
        return Err(Error::bad(format!("repair {} is {is}", repair.name())));
    }
    // The job finds the new row when it runs. Start it now, instead of within a minute.
    cx.control(Command::Start(Job::Repair)).await?;
    Ok(Value::Null)
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Filter {
    #[serde(default)]
    busy_only: bool,
    #[serde(default)]
    error_only: bool,
}

fn describe_failures(repair: Repair, Leftovers { count, names }: Leftovers) -> String {
    let (name, names) = (repair.name(), names.join(", "));
    match (repair, count) {
        (Repair::Rebalance, 0) => "the last rebalance did not finish. Keep all disks in data_dir, and run `mews repair rebalance` again".to_owned(),
        (Repair::Rebalance, _) => format!("blocks that could not be moved: {count}. Keep all disks in data_dir. Add space, or see the log of the node; then run `mews repair rebalance` again"),
        (Repair::Tables, 0) => "the last repair of tables was cancelled, or a damaged row was found since; in that case, it begins by itself".to_owned(),
        (Repair::Tables, _) => format!("damaged rows that no other node could replace: {count}. The log of the node names them; upload these objects again, or restore a snapshot"),
        (_, 0) => format!("the last repair {name} was cancelled; run `mews repair {name}` again"),
        (Repair::Objects, _) => format!("objects or versions that cannot be read: {count}. The log of the node names all: {names}"),
        (_, _) => format!("objects that the repair {name} has left: {count}. The log of the node names all, and says why: {names}"),
    }
}

/// Without a filter, lists everything.
pub(super) async fn list(cx: Cx, view: &View, filter: Option<Filter>) -> Result<Value, Error> {
    let filter = filter.unwrap_or_default();
    let status = cluster::status(cx).await?;
    let resync = blocks::resync(cx, view).await?;
    let scrub = scrub::status(cx, view).await?;
    let (waiting, webhooks) = webhooks(cx, view).await?;
    // Read running repairs before failures, so that a repair that ends in between is not missed.
    let repairs = repair::list(cx, view).await?;
    let failures = repair::list_failures(cx, view).await?;
    let unrepaired: BTreeMap<&str, String> = failures
        .into_iter()
        .map(|(repair, left)| (repair.name(), describe_failures(repair, left)))
        .collect();
    let now = cx.now();
    let jobs = status.jobs.iter().map(|job| {
        let busy = job.due.is_none();
        let queue = (job.job == Job::Fetch).then_some(resync.queued);
        let queue = queue.or((job.job == Job::Events).then_some(waiting));
        let errors = (job.job == Job::Fetch).then_some(resync.errors);
        let wait = job.due.map(|due| due.since(now.mono).as_secs());
        let pace = busy.then(|| pace_text(&status.pace)).flatten();
        let wait = wait.map(|secs| format!("next run in {secs} s"));
        let mut freeform: Vec<String> = wait.into_iter().chain(pace).collect();
        freeform.extend(job.stall.map(|reason| format!("no progress: {reason}")));
        let (mut left, mut progress) = (None, Value::Null);
        if job.job == Job::Fetch {
            left = resync.time_left;
            freeform.extend(resync_text(&resync));
        } else if job.job == Job::Events {
            freeform.extend(webhooks.iter().cloned());
        } else if job.job == Job::Repair {
            freeform.extend(unrepaired.values().cloned());
        } else if job.job == Job::Scrub {
            left = scrub.left;
            freeform.extend(scrub_text(&scrub, now.wall));
            progress = scrub.started.map_or(Value::Null, |_| json!(percent(scrub.thousandths)));
        }
        json!({
            "name": job.job.name(),
            "state": if busy { "busy" } else { "idle" },
            "errors": job.errors,
            "consecutiveErrors": job.failures,
            "lastError": job.last_error.as_ref().map(|error| last_error(error, now.mono)),
            // The pause after a step, as a multiple of the step's duration.
            "tranquility": rests(job.job).then_some(status.pace.times()),
            "progress": progress,
            "queueLength": queue,
            "persistentErrors": errors,
            "freeform": freeform,
            // Not in Garage's API: what is still to be fetched, extrapolated from the blocks checked so far.
            "bytesLeft": (job.job == Job::Fetch).then_some(resync.bytes_left),
            "secsLeft": left.map(|left| left.as_secs()),
            "unrepaired": (job.job == Job::Repair).then_some(&unrepaired),
        })
    });
    let repairs = repairs.iter().map(|(repair, row)| {
        let left = row.time_left(now.wall).map(|left| format!("{} s left", left.as_secs()));
        let done = format!("{} checked, {} repaired", row.checked, row.repaired);
        let freeform: Vec<String> = [done].into_iter().chain(left).collect();
        json!({
            "name": format!("repair {}", repair.name()),
            "state": "busy",
            "errors": 0,
            "consecutiveErrors": 0,
            "lastError": Value::Null,
            "tranquility": Value::Null,
            "progress": percent(row.thousandths()),
            "queueLength": Value::Null,
            "persistentErrors": Value::Null,
            "freeform": freeform,
            "secsLeft": row.time_left(now.wall).map(|left| left.as_secs()),
        })
    });
    let wanted = |worker: &Value| {
        (!filter.busy_only || worker["state"] == "busy")
            && (!filter.error_only || worker["consecutiveErrors"] != 0)
    };
    // Numbered before filtering, so that a job has the same number in every list until a repair begins.
    let numbered = jobs.chain(repairs).enumerate().map(|(id, mut worker)| {
        worker["id"] = json!(id + 1);
        worker
    });
    Ok(numbered.filter(wanted).collect())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OneWorker {
    id: u64,
}

pub(super) async fn info(cx: Cx, view: &View, one: OneWorker) -> Result<Value, Error> {
    let all = list(cx, view, None).await?;
    let found = all.as_array().into_iter().flatten().find(|worker| worker["id"] == one.id);
    let missing =
        || Error::not_found("NoSuchWorker", format!("no worker has the number {}", one.id));
    found.cloned().ok_or_else(missing)
}

/// The body of GetWorkerVariable. Without a name, the answer contains all variables.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct WhichVariable {
    variable: Option<String>,
}

pub(super) async fn variables(
    cx: Cx,
    view: &View,
    which: Option<WhichVariable>,
) -> Result<Value, Error> {
    let wanted = match which.unwrap_or_default().variable {
        Some(name) => vec![Variable::from_name(&name).map_err(no_variable)?],
        None => Variable::ALL.to_vec(),
    };
    let mut values = serde_json::Map::new();
    for variable in wanted {
        values.insert(variable.name().to_owned(), json!(variable.get(cx, view).await?));
    }
    Ok(Value::Object(values))
}

fn no_variable(reason: String) -> Error {
    Error::not_found("NoSuchVariable", reason)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewValue {
    variable: String,
    value: String,
}

pub(super) async fn set_variable(cx: Cx, view: &View, new: NewValue) -> Result<Value, Error> {
    let variable = Variable::from_name(&new.variable).map_err(no_variable)?;
    let tuning =
        variables::set(cx, view, variable, &new.value).await.map_err(|error| match error {
            SetError::Value(reason) => Error::bad(reason),
            SetError::Failed(reason) => Error::internal(reason),
        })?;
    if variable == Variable::SnapshotsKept {
        snapshot::tidy(cx, view, tuning.snapshots_kept).await?;
    }
    Ok(json!({ "variable": variable.name(), "value": new.value }))
}

pub(super) async fn take_snapshot(cx: Cx, view: &View) -> Result<Value, Error> {
    if view.config.tuning.snapshots_kept == 0 {
        let message = "metadata-snapshots-kept is 0 on this node, so no snapshot would be kept; increase it first";
        return Err(Error::bad(message));
    }
    match snapshot::take(cx, view).await {
        Ok(at) => Ok(json!({ "snapshot": plan::snapshot_name(at) })),
        Err(PeerError::Busy) => Err(Error {
            status: 409,
            code: "Busy",
            message: "another snapshot is in progress".to_owned(),
        }),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn last_error(error: &JobError, now: Instant) -> Value {
    json!({ "message": error.reason, "secsAgo": now.since(error.at).as_secs() })
}

fn percent(thousandths: u16) -> String {
    format!("{}.{} %", thousandths / 10, thousandths % 10)
}

fn resync_text(resync: &Resync) -> Option<String> {
    (resync.queued > 0).then(|| {
        let left = resync.time_left.map(|left| format!(", {} s", left.as_secs()));
        let bytes = Bytes(resync.bytes_left);
        format!("{bytes}{} left", left.unwrap_or_default())
    })
}

/// The number of events queued on this node, and a line for each webhook with queued events or failures.
async fn webhooks(cx: Cx, view: &View) -> Result<(u64, Vec<String>), PeerError> {
    let (mut all, mut lines) = (0, Vec::new());
    for name in &view.config.webhooks {
        let (queue, state) = events::state(cx, view, name).await?;
        all += queue.waiting;
        if state.failures > 0 {
            let (waiting, error) = (queue.waiting, state.error);
            lines.push(format!("webhook {name}: {waiting} events wait: {error}"));
        } else if queue.waiting > 0 {
            lines.push(format!("webhook {name}: {} events wait", queue.waiting));
        }
    }
    Ok((all, lines))
}

/// Whether the pauses of a job depend on the latency of requests. A snapshot depends only on the configured
/// pace, and certificates on their authority.
fn rests(job: Job) -> bool {
    !matches!(job, Job::Snapshot | Job::Certificates | Job::Watch)
}

/// Why background jobs are slow, if they yield to requests.
fn pace_text(pace: &PaceStatus) -> Option<String> {
    let slowest = pace.slowest().filter(|_| pace.factor > 1)?;
    let millis = |time: Duration| time.as_secs_f64() * 1000.0;
    let (name, recent, usual) =
        (slowest.operation.name(), millis(slowest.recent), millis(slowest.usual));
    Some(format!("slowed down for requests: {name} takes {recent:.1} ms, usually {usual:.1} ms"))
}

fn scrub_text(scrub: &scrub::Status, now: Timestamp) -> Vec<String> {
    let mut texts = Vec::new();
    if let Some(until) = scrub.paused_until {
        texts.push(format!("paused for {} min", until.0.saturating_sub(now.0) / 60_000));
    }
    if scrub.started.is_some() {
        let ended = if scrub.ended { "pass complete: " } else { "" };
        texts.push(format!("{ended}{} checked, {} bad", scrub.checked, scrub.bad));
    }
    texts
}
