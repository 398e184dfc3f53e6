//! Waits for the end of long operations, and reports their progress on stderr.

use std::{
    thread,
    time::{Duration, Instant},
};

use mews_core::placement::explain::Bytes;
use serde_json::{Value, json};

use super::{
    Client, Failure, errors, find, layout,
    value::{duration, fields, list, short, text},
};

use crate::terminal;

const EVERY: Duration = Duration::from_millis(500);

/// The interval between lines that are not on a terminal, so that a log of hours stays readable.
const LINES_EVERY: Duration = Duration::from_secs(5);

/// The maximum number of consecutive failed checks. A restarting node is available again within half a minute.
const FAILURES_MAX: u32 = 60;

/// The progress of an operation.
enum Stage {
    /// The remaining work.
    Working(String),
    /// The operation is complete, with this message.
    Through(String),
    /// Ended without success, for this reason.
    Failed(String),
}

/// Waits for the end of a layout change. Returns the final message.
pub(super) fn transition(client: &Client) -> Result<String, Failure> {
    terminal::print_message("Waiting for the nodes. Ctrl-C does not stop the layout change.");
    until_through(|| look_at_transition(client))
}

/// Waits for the end of a repair on these nodes. Returns the final message.
pub(super) fn repair(client: &Client, node: &str, what: &str) -> Result<String, Failure> {
    terminal::print_message("Waiting for the repair. Ctrl-C does not stop it.");
    until_through(|| {
        let workers = find::at_nodes(client, "ListWorkers", node, Some(&json!({})))?;
        judge_repair(&workers, what)
    })
}

/// The stage of a repair, from the answer of `ListWorkers`.
fn judge_repair(answer: &Value, what: &str) -> Result<Stage, Failure> {
    if let Some(left) = repair_left(answer, &format!("repair {what}")) {
        return Ok(Stage::Working(left));
    }
    if let Some(errors) = errors(answer) {
        return Err(Failure::Failed(format!(
            "cannot tell whether the repair is complete; see `mews worker list`\n{errors}"
        )));
    }
    let nodes = fields(&answer["success"]);
    if let Some(left) = blocks_left(answer).filter(|_| what == "blocks") {
        return Ok(Stage::Working(left));
    }
    let describe = |(node, workers): (&String, &Value)| {
        Some(format!("node {}: {}", short(node), find_leftovers(list(workers), what)?))
    };
    let failures: Vec<String> = nodes.iter().filter_map(describe).collect();
    Ok(if !failures.is_empty() {
        Stage::Failed(format!("the repair is incomplete\n{}", failures.join("\n")))
    } else if nodes.values().all(|workers| reports_leftovers(list(workers))) {
        Stage::Through("Repair complete.\n".to_owned())
    } else {
        Stage::Through(
            "Repair ended. Nodes of earlier releases tell only their log what is left.\n"
                .to_owned(),
        )
    })
}

/// Releases before 0.3.0 do not report unrepaired items.
fn reports_leftovers(workers: &[Value]) -> bool {
    workers.iter().any(|worker| worker["unrepaired"].is_object())
}

/// Describes the items that a finished repair could not fix on one node.
fn find_leftovers(workers: &[Value], what: &str) -> Option<String> {
    let unfetched: u64 =
        workers.iter().filter_map(|worker| worker["persistentErrors"].as_u64()).sum();
    if what == "blocks" && unfetched > 0 {
        Some(format!("{unfetched} blocks could not be fetched; see `mews block list-errors`"))
    } else if what == "rebalance" && !reports_leftovers(workers) {
        // The next step would be to remove a disk.
        Some("its release does not tell whether all blocks have moved; upgrade it before you remove a disk".to_owned())
    } else {
        workers.iter().find_map(|worker| worker["unrepaired"][what].as_str()).map(str::to_owned)
    }
}

fn until_through(mut look: impl FnMut() -> Result<Stage, Failure>) -> Result<String, Failure> {
    let (mut teller, mut failures) = (Teller::new(), 0);
    loop {
        match look() {
            Ok(Stage::Through(words)) => {
                terminal::clear_progress();
                return Ok(words);
            }
            Ok(Stage::Failed(reason)) => {
                terminal::clear_progress();
                return Err(Failure::Failed(reason));
            }
            Ok(Stage::Working(left)) => {
                failures = 0;
                teller.tell(&left);
            }
            Err(error) if failures >= FAILURES_MAX => return Err(error),
            Err(_) => failures += 1,
        }
        thread::sleep(EVERY);
    }
}

/// Reports progress: in a single line on a terminal, otherwise in a new line now and then.
struct Teller {
    terminal: bool,
    said: String,
    last: Option<Instant>,
}

impl Teller {
    fn new() -> Self {
        Self { terminal: terminal::is_interactive(), said: String::new(), last: None }
    }

    fn tell(&mut self, line: &str) {
        let early = self.last.is_some_and(|last| last.elapsed() < LINES_EVERY);
        if line == self.said || (early && !self.terminal) {
            return;
        }
        terminal::print_progress(line);
        line.clone_into(&mut self.said);
        self.last = Some(Instant::now());
    }
}

/// The progress of a layout change, which includes copying all blocks.
fn look_at_transition(client: &Client) -> Result<Stage, Failure> {
    let history = client.get("GetClusterLayoutHistory", &[])?;
    let end = transition_end(&history);
    if let Some(end) = end.clone().filter(|_| history["copying"].is_object()) {
        return Ok(Stage::Through(end));
    }
    let workers = find::at_nodes(client, "ListWorkers", "*", Some(&json!({})))?;
    // Release 0.1.0 does not count missing copies. Only its fetch queues show them.
    if let Some(end) = end.filter(|_| blocks_left(&workers).is_none()) {
        return Ok(Stage::Through(end));
    }
    let changing = !list(&history["waitingFor"]).is_empty();
    let steps = if changing { layout::waiting(&history) } else { layout::copying(&history) };
    let steps = steps.trim_end().replace('\n', " ");
    let parts: Vec<String> = [steps].into_iter().chain(blocks_left(&workers)).collect();
    Ok(Stage::Working(parts.join(" ")))
}

/// The final message of a layout change, from the answer of `GetClusterLayoutHistory`; `None` while data is still being
/// copied. Until then, former nodes may have the only copies.
fn transition_end(history: &Value) -> Option<String> {
    let through =
        list(&history["waitingFor"]).is_empty() && history["copying"]["complete"] != false;
    through.then(|| {
        "Layout change complete. `mews status` says when removed nodes can be shut down.\n"
            .to_owned()
    })
}

/// The blocks still to be fetched, from all nodes' answers to `ListWorkers`; `None` if there are none.
fn blocks_left(answer: &Value) -> Option<String> {
    let nodes = fields(&answer["success"]);
    let workers = nodes.values().flat_map(list);
    let (mut blocks, mut left, mut secs) = (0, 0, 0);
    for worker in workers.filter(|worker| worker["name"] == "fetch") {
        blocks += worker["queueLength"].as_u64().unwrap_or(0);
        left += worker["bytesLeft"].as_u64().unwrap_or(0);
        secs = secs.max(worker["secsLeft"].as_u64().unwrap_or(0));
    }
    let eta = if secs > 0 { format!(", {}", duration(secs)) } else { String::new() };
    (blocks > 0).then(|| format!("Remaining blocks: {blocks} (about {}{eta}).", Bytes(left)))
}

/// The progress of this repair on each node, from the answer of `ListWorkers`; `None` if no node is running it.
fn repair_left(answer: &Value, name: &str) -> Option<String> {
    let nodes = fields(&answer["success"]);
    let at = |(node, workers): (&String, &Value)| {
        let worker = list(workers).iter().find(|worker| worker["name"] == name)?;
        let said = list(&worker["freeform"]).iter().map(text);
        let job = list(workers).iter().find(|worker| worker["name"] == "repair");
        let stall = job.into_iter().flat_map(|job| list(&job["freeform"])).map(text);
        let stall = stall.filter(|line| line.starts_with("no progress"));
        let parts: Vec<String> =
            [text(&worker["progress"])].into_iter().chain(said).chain(stall).collect();
        Some((short(node), parts.join(", ")))
    };
    let left: Vec<(String, String)> = nodes.iter().filter_map(at).collect();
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
    use super::*;

    #[test]
    fn what_is_left_is_told_in_a_line() {
        let fetch = |blocks: u64| json!({ "name": "fetch", "queueLength": blocks, "bytesLeft": blocks << 20, "secsLeft": 300 });
        let tables = json!({
            "name": "repair tables", "progress": "42.0 %", "freeform": ["7 looked at", "30 s left"],
        });
        let one = json!({ "success": { "aa": [fetch(2), tables] } });
        let expected = "Remaining blocks: 2 (about 2.0 MiB, 5 min).";
        assert_eq!(blocks_left(&one).as_deref(), Some(expected));
        let expected = "repair tables: 42.0 %, 7 looked at, 30 s left";
        assert_eq!(repair_left(&one, "repair tables").as_deref(), Some(expected));
        assert_eq!(repair_left(&one, "repair blocks"), None);
        assert_eq!(blocks_left(&json!({ "success": { "aa": [fetch(0)] } })), None);
        let two = json!({ "success": { "aa": [tables], "bb": [tables] } });
        let text = repair_left(&two, "repair tables").expect("it goes on");
        assert!(text.starts_with("aa: 42.0 %") && text.contains("; bb: 42.0 %"), "{text}");
    }

    #[test]
    fn a_repair_is_complete_only_if_every_node_has_answered_and_left_nothing() {
        let worker = json!({ "name": "repair", "unrepaired": { "rebalance": "23 blocks" } });
        let answer = json!({ "success": { "aa": [worker] }, "error": {} });
        assert!(matches!(judge_repair(&answer, "tables"), Ok(Stage::Through(_))));
        let Ok(Stage::Failed(reason)) = judge_repair(&answer, "rebalance") else {
            panic!("blocks are left");
        };
        assert_eq!(reason, "the repair is incomplete\nnode aa: 23 blocks");
        let answer = json!({ "success": { "aa": [worker] }, "error": { "bb": "not connected" } });
        assert!(judge_repair(&answer, "tables").is_err());
    }

    #[test]
    fn a_repair_of_blocks_is_complete_once_they_are_fetched() {
        let judge = |queued: u64, errors: u64| {
            let fetch =
                json!({ "name": "fetch", "queueLength": queued, "persistentErrors": errors });
            judge_repair(&json!({ "success": { "aa": [fetch, { "unrepaired": {} }] } }), "blocks")
        };
        assert!(matches!(judge(3, 0), Ok(Stage::Working(_))));
        assert!(matches!(judge(0, 3), Ok(Stage::Failed(_))));
        assert!(matches!(judge(0, 0), Ok(Stage::Through(words)) if words.contains("complete")));
    }

    #[test]
    fn no_repair_of_an_earlier_release_is_called_complete() {
        let answer = json!({ "success": { "aa": [{ "name": "repair" }] } });
        assert!(matches!(judge_repair(&answer, "rebalance"), Ok(Stage::Failed(_))));
        assert!(
            matches!(judge_repair(&answer, "tables"), Ok(Stage::Through(words)) if !words.contains("complete"))
        );
    }

    #[test]
    fn a_change_ends_when_all_blocks_are_copied() {
        let history = |waiting: Value, complete: bool| {
            transition_end(&json!({ "waitingFor": waiting, "copying": { "complete": complete } }))
        };
        assert_eq!(history(json!([{ "version": 2 }]), true), None);
        assert_eq!(history(json!([]), false), None, "blocks are still to be copied");
        assert!(history(json!([]), true).is_some());
    }

    #[test]
    fn a_few_looks_may_fail_and_many_may_not() {
        let mut stages = vec![
            Ok(Stage::Through("done".to_owned())),
            Err(Failure::Failed("restarting".to_owned())),
            Ok(Stage::Working("half".to_owned())),
        ];
        let words = until_through(|| stages.pop().expect("it has ended"));
        assert_eq!(words.ok().as_deref(), Some("done"));
    }
}
