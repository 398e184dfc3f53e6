//! Calls about background jobs and repairs: list, launch, configure.

use std::{collections::BTreeMap, time::Duration};

use mews_admin_api::{
    api::{
        self, ErrorCode, GetVariableRequest, RepairRequest, RepairType, ScrubAction,
        SetVariableRequest, WorkerFilter, WorkerRequest,
    },
    refusal,
};
use mews_base::{
    size::BinarySize,
    span::format_seconds,
    time::{Instant, Timestamp},
};
use mews_cluster::{
    effect::PeerError,
    node::{control, status::JobError},
    task::Cx,
};
use mews_daemon::snapshots;
use mews_job::{
    FetchProgress, Job,
    block::{inspect, scrub},
    events,
    repair::{
        self, Repair, Unrepaired,
        unclaimed::{self, Freeing},
    },
    returning::held_rows,
    snapshot,
    variables::{self, SetError, Variable},
};

use crate::{cluster, encryption, error::AdminError, unclaimed::describe_search};

async fn control_scrub(
    cx: &Cx,
    command: ScrubAction,
    request: &RepairRequest,
) -> Result<api::Nothing, AdminError> {
    let pause = match (request.pause_secs, command) {
        (Some(secs), ScrubAction::Pause) => Duration::from_secs(secs),
        (None, _) => scrub::DEFAULT_PAUSE,
        (Some(_), _) => {
            return Err(AdminError::invalid("pauseSecs requires the scrub command pause"));
        }
    };
    if pause > scrub::PAUSE_MAX {
        let most = scrub::PAUSE_MAX.as_secs();
        return Err(AdminError::invalid(format!("pauseSecs: the maximum is {most}")));
    }
    let status = scrub::read_status(cx).await?;
    let command = match command {
        _ if request.cancel => scrub::ScrubRequest::Cancel,
        ScrubAction::Start => scrub::ScrubRequest::Start,
        ScrubAction::Pause => scrub::ScrubRequest::Pause(pause),
        ScrubAction::Resume => scrub::ScrubRequest::Resume,
        ScrubAction::Cancel => scrub::ScrubRequest::Cancel,
    };
    if matches!(command, scrub::ScrubRequest::Resume) && status.paused_until.is_none() {
        return Err(AdminError::invalid("the scrub is not paused"));
    }
    if matches!(command, scrub::ScrubRequest::Cancel) && (status.started.is_none() || status.ended)
    {
        return Err(AdminError::invalid("no scrub is running"));
    }
    scrub::store_command(cx, command).await?;
    // The scrub reads its commands when it runs, so start it now.
    cx.ask(control::StartJob(Job::Scrub)).await;
    Ok(api::Nothing)
}

/// Publishes the rows that this node holds back: the other nodes get them, even if they may have
/// been deleted there.
async fn hand_over_rows(cx: &Cx, request: &RepairRequest) -> Result<api::Nothing, AdminError> {
    if request.cancel || request.pause_secs.is_some() {
        return Err(AdminError::invalid("the repair handOver supports only start"));
    }
    if cx.view().recovering {
        return Err(AdminError::invalid(
            "this node is still fetching rows; retry when `mews status` shows it as up",
        ));
    }
    if !held_rows::request_publication(cx).await? {
        return Err(
            AdminError::invalid(refusal::NOTHING_HELD).with_refusal(api::Refusal::NothingHeld)
        );
    }
    cx.ask(control::StartJob(Job::Offload)).await;
    Ok(api::Nothing)
}

pub(super) async fn launch_repair(
    cx: &Cx,
    request: RepairRequest,
) -> Result<api::Nothing, AdminError> {
    if request.free_unclaimed.is_some()
        && (request.cancel || !RepairType::FREEING.contains(&request.repair_type))
    {
        return Err(AdminError::invalid(
            "freeUnclaimed requires the start of versions, multipartUploads or blockRefs",
        ));
    }
    let repair = match request.repair_type {
        RepairType::Tables => Repair::Tables,
        RepairType::Blocks => Repair::Blocks,
        RepairType::Versions => Repair::Versions,
        RepairType::MultipartUploads => Repair::Uploads,
        RepairType::BlockRefs => Repair::BlockRefs,
        RepairType::BlockRc => Repair::Counters,
        RepairType::Rebalance => Repair::Rebalance,
        RepairType::Objects => Repair::Objects,
        RepairType::Encryption => Repair::Encryption,
        RepairType::HandOver => return hand_over_rows(cx, &request).await,
        RepairType::Scrub(command) => return control_scrub(cx, command, &request).await,
    };
    if request.pause_secs.is_some() {
        return Err(AdminError::invalid("pauseSecs requires the scrub command pause"));
    }
    if repair == Repair::Encryption && !request.cancel {
        encryption::check_same_key(cx).await?;
    }
    let changed = if request.cancel {
        repair::cancel(cx, repair).await?
    } else if repair.searches_unclaimed_data() {
        let freeing = match request.free_unclaimed {
            None => Freeing::UnlessNodesWereLost,
            Some(true) => Freeing::Confirmed,
            Some(false) => Freeing::Never,
        };
        unclaimed::launch_search(cx, repair, freeing).await?
    } else {
        repair::launch(cx, repair).await?
    };
    if !changed {
        let refuse = |is: &str| AdminError::invalid(format!("repair {} is {is}", repair.name()));
        return Err(match request.cancel {
            true => refuse("not running"),
            false => refuse(refusal::ALREADY_RUNNING).with_refusal(api::Refusal::RepairRunning),
        });
    }
    // The job finds the new row when it runs. Start it now, instead of within a minute.
    cx.ask(control::StartJob(Job::Repair)).await;
    Ok(api::Nothing)
}

fn describe_failures(repair: Repair, Unrepaired { count, names }: Unrepaired) -> String {
    let name = repair.name();
    let names = names.join(", ");
    match (repair, count) {
        (Repair::Rebalance, 0) => "the last rebalance did not finish. Keep all disks in data_dir, \
             and run `mews repair rebalance` again"
            .to_owned(),
        (Repair::Rebalance, _) => format!(
            "blocks that could not be moved: {count}. Keep all disks in data_dir. Add space, or \
             see the log of the node; then run `mews repair rebalance` again"
        ),
        (Repair::Tables, 0) => "the last repair of tables was cancelled, or a damaged row was \
             found since; in that case, it begins by itself"
            .to_owned(),
        (Repair::Tables, _) => format!(
            "damaged rows that no other node could replace: {count}. The log of the node names \
             them; upload these objects again, or restore a snapshot"
        ),
        (_, 0) => format!("the last repair {name} was cancelled; run `mews repair {name}` again"),
        (Repair::BlockRefs, _) => format!(
            "quarantined files that were not deleted: {count}. Too many files are unclaimed. Either \
             failed or refused writes have left them, or the database is outdated or wrong. If no \
             object is missing, run `mews worker set orphans-max-percent 100` on this node, and \
             repeat the repair. A restore of the database loses all writes since its snapshot"
        ),
        (Repair::Objects, _) => format!(
            "objects or versions that cannot be read: {count}. The log of the node names all: \
             {names}"
        ),
        (_, _) => format!(
            "objects that the repair {name} has left: {count}. The log of the node names all, and \
             says why: {names}"
        ),
    }
}

/// Without a filter, lists everything.
pub(super) async fn list(
    cx: &Cx,
    filter: Option<WorkerFilter>,
) -> Result<Vec<api::WorkerInfoResp>, AdminError> {
    let filter = filter.unwrap_or_default();
    let status = cluster::read_status(cx).await;
    // The scrub comes first, so that the counts include all blocks that a complete pass has queued.
    let scrub = scrub::read_status(cx).await?;
    let resync = inspect::read_resync_progress(cx).await?;
    let (waiting, webhooks) = describe_webhooks(cx).await?;
    // Read running repairs before failures, so that a repair that ends in between is not missed.
    let repairs = repair::list_running(cx).await?;
    let failures = repair::list_failures(cx).await?;
    let unrepaired: BTreeMap<String, String> = failures
        .into_iter()
        .map(|(repair, left)| (repair.name().to_owned(), describe_failures(repair, left)))
        .collect();
    let searches = unclaimed::list_searches(cx).await?;
    let searches: BTreeMap<String, String> = searches
        .into_iter()
        .map(|(repair, search)| (repair.name().to_owned(), describe_search(repair, &search)))
        .collect();
    let now = cx.now();
    let jobs = status.jobs.iter().map(|job| {
        let busy = job.due.is_none();
        let wait = job.due.map(|due| due.since(now.mono).as_secs());
        let rest_ratio = job.job.traits().is_paced.then_some(status.pace.rest_ratio());
        let is_slowed = busy && status.pace.has_clients && rest_ratio.is_some_and(|it| it > 0);
        let pace = is_slowed.then(|| "slowed down for requests".to_owned());
        let wait = wait.map(|secs| format!("next run in {}", format_seconds(secs)));
        let mut freeform: Vec<String> = wait.into_iter().chain(pace).collect();
        freeform.extend(job.stall.map(|reason| format!("{}{reason}", api::STALL_PREFIX)));
        let mut info = api::WorkerInfoResp {
            id: 0,
            name: job.job.name().to_owned(),
            state: if busy { api::WorkerStateResp::Busy } else { api::WorkerStateResp::Idle },
            errors: job.errors,
            consecutive_errors: job.failures.into(),
            last_error: job.last_error.as_ref().map(|error| describe_job_error(error, now.mono)),
            tranquility: rest_ratio.map(u64::from),
            progress: None,
            queue_length: None,
            persistent_errors: None,
            freeform,
            bytes_left: Some(None),
            secs_left: None,
            unrepaired: Some(None),
            unclaimed: None,
            scrub: None,
            stall: job.stall.map(str::to_owned),
        };
        match job.job {
            Job::Fetch => {
                info.queue_length = Some(resync.queued);
                info.persistent_errors = Some(resync.errors);
                info.bytes_left = Some(Some(resync.bytes_left));
                info.secs_left = resync.time_left.map(|left| left.as_secs());
                info.freeform.extend(describe_resync(&resync));
            }
            Job::Events => {
                info.queue_length = Some(waiting);
                info.freeform.extend(webhooks.iter().cloned());
            }
            Job::Repair => {
                info.unrepaired = Some(Some(unrepaired.clone()));
                info.unclaimed = Some(searches.clone());
                info.freeform.extend(unrepaired.values().chain(searches.values()).cloned());
            }
            Job::Scrub => {
                info.progress = scrub.started.map(|_| format_percent(scrub.thousandths));
                info.secs_left = scrub.time_left.map(|left| left.as_secs());
                info.scrub = Some(describe_pass(&scrub, now.wall));
                info.freeform.extend(describe_scrub(&scrub, now.wall));
            }
            Job::Queue
            | Job::Sync
            | Job::Intents
            | Job::Uploads
            | Job::Lifecycle
            | Job::Orphans
            | Job::Offload
            | Job::Snapshot
            | Job::Certificates
            | Job::Reshard
            | Job::Watch
            | Job::Keep
            | Job::Alerts
            | Job::Access
            | Job::Quotas
            | Job::Trash => {}
        }
        info
    });
    let repairs = repairs.iter().map(|(repair, row)| {
        let left =
            row.time_left(now.wall).map(|left| format!("{} left", format_seconds(left.as_secs())));
        let done = format!("{} checked, {} repaired", row.checked, row.repaired);
        let freeform: Vec<String> = [done].into_iter().chain(left).collect();
        api::WorkerInfoResp {
            name: format!("repair {}", repair.name()),
            state: api::WorkerStateResp::Busy,
            progress: Some(format_percent(row.thousandths())),
            freeform,
            secs_left: row.time_left(now.wall).map(|left| left.as_secs()),
            ..Default::default()
        }
    });
    let wanted = |worker: &api::WorkerInfoResp| {
        (!filter.busy_only || worker.state == api::WorkerStateResp::Busy)
            && (!filter.error_only || worker.consecutive_errors != 0)
    };
    // Numbered before filtering, so that a job has the same number in every list until a repair
    // begins.
    let numbered =
        jobs.chain(repairs).zip(1..).map(|(worker, id)| api::WorkerInfoResp { id, ..worker });
    Ok(numbered.filter(wanted).collect())
}

pub(super) async fn get_info(
    cx: &Cx,
    request: WorkerRequest,
) -> Result<api::WorkerInfoResp, AdminError> {
    let all = list(cx, None).await?;
    let found = all.into_iter().find(|worker| worker.id == request.id);
    let missing = || {
        AdminError::not_found(
            ErrorCode::NoSuchWorker,
            format!("no worker has the number {}", request.id),
        )
    };
    found.ok_or_else(missing)
}

pub(super) async fn get_variables(
    cx: &Cx,
    request: Option<GetVariableRequest>,
) -> Result<BTreeMap<String, String>, AdminError> {
    let wanted = match request.unwrap_or_default().variable {
        Some(name) => vec![Variable::from_name(&name).map_err(no_such_variable)?],
        None => Variable::ALL.to_vec(),
    };
    let mut values = BTreeMap::new();
    for variable in wanted {
        values.insert(variable.name().to_owned(), variable.get(cx).await?);
    }
    Ok(values)
}

fn no_such_variable(reason: String) -> AdminError {
    AdminError::not_found(ErrorCode::NoSuchVariable, reason)
}

pub(super) async fn set_variable(
    cx: &Cx,
    request: SetVariableRequest,
) -> Result<api::LocalSetWorkerVariableResponse, AdminError> {
    let variable = Variable::from_name(&request.variable).map_err(no_such_variable)?;
    let removed =
        variables::set(cx, variable, &request.value).await.map_err(|error| match error {
            SetError::Value(reason) => AdminError::invalid(reason),
            SetError::Failed(reason) => AdminError::internal(reason),
        })?;
    Ok(api::LocalSetWorkerVariableResponse {
        variable: variable.name().to_owned(),
        value: request.value,
        removed_snapshots: removed.into_iter().map(snapshots::format_name).collect(),
    })
}

/// Keeps a value that was set for all nodes, for those that have `failed` and those that join
/// later.
pub(super) async fn share_variable(
    cx: &Cx,
    request: SetVariableRequest,
    set_at: Timestamp,
    failed: &mut BTreeMap<String, String>,
) -> Result<(), AdminError> {
    let variable = Variable::from_name(&request.variable).map_err(no_such_variable)?;
    variables::share_value(cx, variable, request.value, set_at).await?;
    failed
        .values_mut()
        .for_each(|message| message.push_str("; it gets the setting when it is back"));
    Ok(())
}

pub(super) async fn take_snapshot(
    cx: &Cx,
) -> Result<api::LocalCreateMetadataSnapshotResponse, AdminError> {
    if cx.view().config.tuning.snapshots_kept == 0 {
        let message = "metadata-snapshots-kept is 0 on this node, so no snapshot would be kept; \
             increase it first";
        return Err(AdminError::invalid(message));
    }
    match snapshot::take(cx, false).await {
        Ok(id) => {
            Ok(api::LocalCreateMetadataSnapshotResponse { snapshot: snapshots::format_name(id) })
        }
        Err(PeerError::Busy) => {
            Err(AdminError::conflict(ErrorCode::Busy, "another snapshot is in progress"))
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) fn describe_job_error(error: &JobError, now: Instant) -> api::WorkerLastError {
    api::WorkerLastError { message: error.reason.clone(), secs_ago: now.since(error.at).as_secs() }
}

fn format_percent(thousandths: u16) -> String {
    format!("{}.{} %", thousandths / 10, thousandths % 10)
}

fn describe_resync(resync: &FetchProgress) -> Option<String> {
    (resync.queued > 0).then(|| {
        let left = resync.time_left.map(|left| format!(", {}", format_seconds(left.as_secs())));
        let bytes = BinarySize(resync.bytes_left);
        format!("{bytes}{} left", left.unwrap_or_default())
    })
}

/// The number of events queued on this node, and a line for each webhook with queued events or
/// failures.
async fn describe_webhooks(cx: &Cx) -> Result<(u64, Vec<String>), PeerError> {
    let mut all = 0;
    let mut lines = Vec::new();
    for name in &cx.view().config.webhooks {
        let (queue, state) = events::read_state(cx, name).await?;
        all += queue.waiting;
        if state.has_failed_events() && queue.waiting > 0 {
            let waiting = queue.waiting;
            let error = state.error;
            lines.push(format!("webhook {name}: {waiting} events wait: {error}"));
        } else if queue.waiting > 0 {
            lines.push(format!("webhook {name}: {} events wait", queue.waiting));
        }
    }
    Ok((all, lines))
}

fn describe_pass(scrub: &scrub::ScrubStatus, now: Timestamp) -> api::ScrubPass {
    let state = match scrub {
        scrub::ScrubStatus { is_cancelled: true, .. } => api::ScrubState::Cancelled,
        scrub::ScrubStatus { ended: true, .. } => api::ScrubState::Complete,
        scrub::ScrubStatus { is_requested: true, .. } => api::ScrubState::Requested,
        scrub::ScrubStatus { .. } => api::ScrubState::Scheduled,
    };
    let paused_for_secs = scrub.paused_until.map(|until| until.0.saturating_sub(now.0) / 1000);
    api::ScrubPass { state, checked: scrub.checked, bad_blocks: scrub.bad_blocks, paused_for_secs }
}

fn describe_scrub(scrub: &scrub::ScrubStatus, now: Timestamp) -> Vec<String> {
    let mut texts = Vec::new();
    if let Some(until) = scrub.paused_until {
        texts.push(format!("paused for {} min", until.0.saturating_sub(now.0) / 60_000));
    }
    if scrub.started.is_some() {
        let ended = if scrub.ended { "pass complete: " } else { "" };
        texts.push(format!("{ended}{} checked, {} bad", scrub.checked, scrub.bad_blocks));
    }
    texts
}
