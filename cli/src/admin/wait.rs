//! Waits for the end of long operations, and reports their progress on stderr.

use std::{
    thread,
    time::{Duration, Instant},
};

use mews_admin_api::api::RepairType;
use mews_admin_api::{
    advice,
    api::{
        GetClusterLayoutHistoryResponse, GetClusterStatusResponse, STALL_PREFIX, ScrubPass,
        ScrubState, WorkerInfoResp,
    },
    call,
};
use mews_base::{size::BinarySize, span::format_seconds};

use super::repair::name_repair;
use super::{
    Client, Failure, format_node_errors,
    value::{or_dash, shorten_id},
    worker::{WorkersByNode, fetch_workers},
};
use crate::terminal;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The interval between lines that are not on a terminal, so that a log of hours stays readable.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of consecutive failed checks. A restarting node is available again within
/// half a minute.
const FAILURES_MAX: u32 = 60;

/// This many runs of the job `fetch` fail in a row within about a minute.
const FETCH_FAILURES_MAX: u64 = 7;

/// The progress of an operation.
#[derive(Debug)]
pub(super) enum WaitStatus {
    /// The remaining work.
    Running(String),
    /// The operation is complete, with this message.
    Complete(String),
    /// Ended without success, for this reason.
    Failed(String),
}

/// Waits for the end of a layout change. Returns the final message.
pub(super) fn for_layout_change(client: &Client) -> Result<String, Failure> {
    terminal::print_message("Waiting for the nodes. Ctrl-C does not stop the layout change.");
    poll_until_complete(|| poll_layout_change(client), |text| client.name_nodes(text))
}

/// Waits for the end of a repair on these nodes. Returns the final message.
pub(super) fn for_repair(
    client: &Client,
    node: &str,
    repair: RepairType,
) -> Result<String, Failure> {
    terminal::print_message("Waiting for the repair. Ctrl-C does not stop it.");
    poll_until_complete(
        || assess_repair(&fetch_workers(client, node)?, repair),
        |text| client.name_nodes(text),
    )
}

/// The stage of a repair, from the answer of `ListWorkers`.
fn assess_repair(answer: &WorkersByNode, repair: RepairType) -> Result<WaitStatus, Failure> {
    let passes = || answer.success.values().filter_map(|workers| find_pass(workers));
    let is_scrubbing = is_scrub(repair) && passes().any(|pass| pass.state == ScrubState::Requested);
    let worker =
        if is_scrubbing { "scrub".to_owned() } else { format!("repair {}", name_repair(repair)) };
    if let Some(left) = format_repair_progress(answer, &worker) {
        return Ok(WaitStatus::Running(left));
    }
    if let Some(errors) = format_node_errors(answer) {
        return Err(Failure::Failed(format!(
            "cannot tell whether the repair is complete; see `mews worker list`\n{errors}"
        )));
    }
    let nodes = &answer.success;
    let is_fetching = |workers: &Vec<WorkerInfoResp>| {
        needs_fetches(workers, repair)
            && find_busy_fetch(workers).is_some_and(|it| it.consecutive_errors < FETCH_FAILURES_MAX)
    };
    if let Some(left) = format_blocks_left(answer).filter(|_| nodes.values().any(is_fetching)) {
        return Ok(WaitStatus::Running(left));
    }
    let describe = |(node, workers): (&String, &Vec<WorkerInfoResp>)| {
        Some(format!("node {}: {}", shorten_id(node), find_leftovers(workers, repair)?))
    };
    let failures: Vec<String> = nodes.iter().filter_map(describe).collect();
    Ok(if !failures.is_empty() {
        WaitStatus::Failed(format!("the repair is incomplete\n{}", failures.join("\n")))
    } else if is_scrub(repair) {
        let checked: u64 = passes().map(|pass| pass.checked).sum();
        let found = match passes().map(|pass| pass.bad_blocks).sum::<u64>() {
            0 => "none is damaged".to_owned(),
            bad => format!("{bad} were damaged or missing and have been repaired"),
        };
        WaitStatus::Complete(format!("Scrub complete: {checked} blocks checked; {found}.\n"))
    } else {
        WaitStatus::Complete(format!("{}Repair complete.\n", list_unclaimed(answer, repair)))
    })
}

/// A line for each node that reports what the repair has done with unclaimed data.
fn list_unclaimed(answer: &WorkersByNode, repair: RepairType) -> String {
    let mut lines = String::new();
    for (node, workers) in &answer.success {
        let found = workers.iter().find_map(|it| it.unclaimed.as_ref()?.get(name_repair(repair)));
        lines.extend(found.map(|text| format!("{}: {text}\n", shorten_id(node))));
    }
    lines
}

fn find_pass(workers: &[WorkerInfoResp]) -> Option<&ScrubPass> {
    workers.iter().find_map(|worker| worker.scrub.as_ref())
}

/// The job `fetch`, if its queue has blocks.
fn find_busy_fetch(workers: &[WorkerInfoResp]) -> Option<&WorkerInfoResp> {
    workers.iter().find(|worker| worker.name == "fetch" && worker.queue_length > Some(0))
}

fn is_scrub(repair: RepairType) -> bool {
    matches!(repair, RepairType::Scrub(_))
}

/// Whether the repair has left blocks to the job `fetch`.
fn needs_fetches(workers: &[WorkerInfoResp], repair: RepairType) -> bool {
    repair == RepairType::Blocks
        || (is_scrub(repair) && find_pass(workers).is_some_and(|it| it.bad_blocks > 0))
}

/// Describes the items that a finished repair could not fix on one node.
fn find_leftovers(workers: &[WorkerInfoResp], repair: RepairType) -> Option<String> {
    let unfetched: u64 = workers.iter().filter_map(|worker| worker.persistent_errors).sum();
    let state = find_pass(workers).map(|pass| &pass.state);
    if is_scrub(repair) && state == Some(&ScrubState::Cancelled) {
        Some("the scrub was cancelled".to_owned())
    } else if is_scrub(repair) && state != Some(&ScrubState::Complete) {
        Some(
            "it does not report the result of this pass; see `mews worker info scrub` and its log"
                .to_owned(),
        )
    } else if needs_fetches(workers, repair) && find_busy_fetch(workers).is_some() {
        Some(
            "it cannot fetch or store blocks at the moment and will retry; see `mews worker info \
             fetch`"
                .to_owned(),
        )
    } else if needs_fetches(workers, repair) && unfetched > 0 {
        Some(format!("{unfetched} blocks could not be fetched; see `mews block list-errors`"))
    } else {
        workers
            .iter()
            .find_map(|worker| worker.unrepaired.as_ref()?.as_ref()?.get(name_repair(repair)))
            .cloned()
    }
}

pub(super) fn poll_until_complete(
    mut poll: impl FnMut() -> Result<WaitStatus, Failure>,
    name_nodes: impl Fn(&str) -> String,
) -> Result<String, Failure> {
    let mut printer = ProgressPrinter::new();
    let mut failures = 0;
    loop {
        match poll() {
            Ok(WaitStatus::Complete(message)) => {
                terminal::clear_status_line();
                return Ok(message);
            }
            Ok(WaitStatus::Failed(reason)) => {
                terminal::clear_status_line();
                return Err(Failure::Failed(reason));
            }
            Ok(WaitStatus::Running(left)) => {
                failures = 0;
                printer.print(&name_nodes(&left));
            }
            Err(error) if failures >= FAILURES_MAX => return Err(error),
            Err(_) => failures += 1,
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// The data that nodes still have to fetch, as a sentence that follows another.
pub(super) fn format_bytes_left(status: &GetClusterStatusResponse) -> String {
    match status.copying.bytes {
        0 => String::new(),
        bytes => format!(" About {} remain to be copied.", BinarySize(bytes)),
    }
}

/// Reports progress: in a single line on a terminal, otherwise in a new line now and then.
pub(super) struct ProgressPrinter {
    is_terminal: bool,
    last_line: String,
    last_printed: Option<Instant>,
}

impl ProgressPrinter {
    pub(super) fn new() -> Self {
        Self {
            is_terminal: terminal::is_interactive(),
            last_line: String::new(),
            last_printed: None,
        }
    }

    pub(super) fn print(&mut self, line: &str) {
        let early = self.last_printed.is_some_and(|last| last.elapsed() < LOG_INTERVAL);
        if line == self.last_line || (early && !self.is_terminal) {
            return;
        }
        terminal::replace_status_line(line);
        line.clone_into(&mut self.last_line);
        self.last_printed = Some(Instant::now());
    }
}

/// The progress of a layout change, which includes copying all blocks.
fn poll_layout_change(client: &Client) -> Result<WaitStatus, Failure> {
    let history = client.fetch(call::GetClusterLayoutHistory, &[])?;
    if is_layout_complete(&history) {
        return Ok(WaitStatus::Complete(LAYOUT_COMPLETE.to_owned()));
    }
    let blocks_left = format_blocks_left(&fetch_workers(client, "*")?);
    let mut steps = advice::describe_waiting(&history.waiting_for);
    if steps.is_empty() {
        steps = advice::describe_copying(&history.copying);
    }
    let parts: Vec<String> = [steps.join(" ")].into_iter().chain(blocks_left).collect();
    Ok(WaitStatus::Running(parts.join(" ")))
}

const LAYOUT_COMPLETE: &str =
    "Layout change complete. `mews status` says when removed nodes can be shut down.\n";

/// Until all data is copied, former nodes may have the only copies.
fn is_layout_complete(history: &GetClusterLayoutHistoryResponse) -> bool {
    history.waiting_for.is_empty() && history.copying.complete
}

/// The blocks still to be fetched, from all nodes' answers to `ListWorkers`; `None` if there are
/// none.
fn format_blocks_left(answer: &WorkersByNode) -> Option<String> {
    let workers = answer.success.values().flatten();
    let mut blocks = 0;
    let mut left = 0;
    let mut secs = 0;
    for worker in workers.filter(|worker| worker.name == "fetch") {
        blocks += worker.queue_length.unwrap_or(0);
        left += worker.bytes_left.flatten().unwrap_or(0);
        secs = secs.max(worker.secs_left.unwrap_or(0));
    }
    let eta = if secs > 0 { format!(", {}", format_seconds(secs)) } else { String::new() };
    (blocks > 0).then(|| format!("Remaining blocks: {blocks} (about {}{eta}).", BinarySize(left)))
}

/// The progress of this repair on each node, from the answer of `ListWorkers`; `None` if no node is
/// running it.
fn format_repair_progress(answer: &WorkersByNode, name: &str) -> Option<String> {
    let left = answer.success.iter().filter_map(|(node, workers)| {
        let worker = workers.iter().find(|worker| worker.name == name)?;
        let job = workers.iter().find(|worker| worker.name == "repair");
        let stall = job.into_iter().flat_map(|job| &job.freeform);
        let stall = stall.filter(|line| line.starts_with(STALL_PREFIX));
        let mut parts = vec![or_dash(worker.progress.as_ref())];
        parts.extend(worker.freeform.iter().chain(stall).cloned());
        Some((shorten_id(node), parts.join(", ")))
    });
    let left: Vec<(String, String)> = left.collect();
    match &left[..] {
        [] => None,
        [(_, one)] => Some(format!("{name}: {one}")),
        several => {
            let each = several.iter().map(|(node, left)| format!("{node}: {left}"));
            Some(each.collect::<Vec<_>>().join("; "))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::{Value, json};

    use mews_admin_api::api::ScrubAction;

    use super::*;
    use crate::admin::value::sample;

    #[test]
    fn remaining_work_is_formatted_in_one_line() {
        let fetch = |blocks: u64| json!({ "name": "fetch", "queueLength": blocks, "bytesLeft": blocks << 20, "secsLeft": 300 });
        let tables = json!({
            "name": "repair tables", "progress": "42.0 %", "freeform": ["7 looked at", "30 s left"],
        });
        let one = json!({ "success": { "aa": [fetch(2), tables] } });
        let expected = "Remaining blocks: 2 (about 2.0 MiB, 5 min).";
        assert_eq!(format_blocks_left(&sample(&one)).as_deref(), Some(expected));
        let expected = "repair tables: 42.0 %, 7 looked at, 30 s left";
        assert_eq!(
            format_repair_progress(&sample(&one), "repair tables").as_deref(),
            Some(expected)
        );
        assert_eq!(format_repair_progress(&sample(&one), "repair blocks"), None);
        assert_eq!(format_blocks_left(&sample(&json!({ "success": { "aa": [fetch(0)] } }))), None);
        let two = json!({ "success": { "aa": [tables], "bb": [tables] } });
        let text = format_repair_progress(&sample(&two), "repair tables").expect("it goes on");
        assert!(text.starts_with("aa: 42.0 %") && text.contains("; bb: 42.0 %"), "{text}");
    }

    #[test]
    fn a_repair_is_complete_only_if_every_node_has_answered_and_left_nothing() {
        let worker = json!({ "name": "repair", "unrepaired": { "rebalance": "23 blocks" } });
        let answer = json!({ "success": { "aa": [worker] }, "error": {} });
        assert_matches!(
            assess_repair(&sample(&answer), RepairType::Tables),
            Ok(WaitStatus::Complete(_))
        );
        let Ok(WaitStatus::Failed(reason)) = assess_repair(&sample(&answer), RepairType::Rebalance)
        else {
            panic!("blocks are left");
        };
        assert_eq!(reason, "the repair is incomplete\nnode aa: 23 blocks");
        let answer = json!({ "success": { "aa": [worker] }, "error": { "bb": "not connected" } });
        assert!(assess_repair(&sample(&answer), RepairType::Tables).is_err());
    }

    #[test]
    fn a_repair_of_blocks_is_complete_once_they_are_fetched() {
        let judge = |queued: u64, errors: u64| {
            let fetch =
                json!({ "name": "fetch", "queueLength": queued, "persistentErrors": errors });
            assess_repair(
                &sample(&json!({ "success": { "aa": [fetch, { "unrepaired": {} }] } })),
                RepairType::Blocks,
            )
        };
        assert_matches!(judge(3, 0), Ok(WaitStatus::Running(_)));
        assert_matches!(judge(0, 3), Ok(WaitStatus::Failed(_)));
        assert_matches!(judge(0, 0), Ok(WaitStatus::Complete(words)) if words.contains("complete"));
    }

    #[test]
    fn a_scrub_is_complete_once_its_bad_blocks_are_fetched() {
        for (state, bad, [queued, failures, errors], expected) in [
            ("requested", 0, [0, 0, 0], "running"),
            ("complete", 0, [5, 0, 0], "complete"),
            ("complete", 2, [2, 0, 0], "running"),
            ("complete", 2, [0, 0, 0], "complete"),
            ("complete", 2, [2, FETCH_FAILURES_MAX, 0], "failed"),
            ("complete", 2, [0, 0, 1], "failed"),
            ("cancelled", 0, [0, 0, 0], "failed"),
        ] {
            let answer = json!({ "success": { "aa": [
                { "name": "scrub", "scrub": { "state": state, "badBlocks": bad } },
                { "name": "fetch", "queueLength": queued, "consecutiveErrors": failures, "persistentErrors": errors },
            ] } });
            let found = match assess_repair(&sample(&answer), RepairType::Scrub(ScrubAction::Start))
            {
                Ok(WaitStatus::Running(_)) => "running",
                Ok(WaitStatus::Complete(_)) => "complete",
                Ok(WaitStatus::Failed(_)) | Err(_) => "failed",
            };
            assert_eq!(found, expected, "{answer}");
        }
    }

    #[test]
    fn layout_change_completes_when_all_blocks_are_copied() {
        let history = |waiting: Value, complete: bool| {
            is_layout_complete(&sample(
                &json!({ "waitingFor": waiting, "copying": { "complete": complete } }),
            ))
        };
        assert!(!history(json!([{ "version": 2 }]), true));
        assert!(!history(json!([]), false), "blocks are still to be copied");
        assert!(history(json!([]), true));
    }

    #[test]
    fn polling_continues_after_a_failed_poll() {
        let mut stages = vec![
            Ok(WaitStatus::Complete("done".to_owned())),
            Err(Failure::Failed("restarting".to_owned())),
            Ok(WaitStatus::Running("half".to_owned())),
        ];
        let words = poll_until_complete(|| stages.pop().expect("it has ended"), str::to_owned);
        assert_eq!(words.ok().as_deref(), Some("done"));
    }
}
