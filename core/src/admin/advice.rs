//! The state of the cluster in sentences, with advice for the operator: for `mews status`, the console and scripts.
//!
//! They are made from answers of the Admin API, so that `mews` also has them for answers of earlier releases.

mod zones;

use serde_json::Value;

pub use super::api::Advice;
use super::value::{as_list, format_bytes, short_id, to_text};
use crate::block::disk::Space;

fn note(text: impl Into<String>) -> Advice {
    Advice { is_warning: false, text: text.into() }
}

pub(super) fn warning(text: impl Into<String>) -> Advice {
    Advice { is_warning: true, text: text.into() }
}

fn read_number(of: &Value, field: &str) -> u64 {
    of[field].as_u64().unwrap_or(0)
}

/// The cluster's health, in a sentence. From the answer of `GetClusterHealth`.
pub fn describe_health(health: &Value) -> Advice {
    let number = |field: &str| read_number(health, field);
    let (all, quorum, complete) =
        (number("partitions"), number("partitionsQuorum"), number("partitionsAllOk"));
    let nodes =
        format!("{} of {} storage nodes are up", number("storageNodesUp"), number("storageNodes"));
    match health["status"].as_str() {
        Some("healthy") => note(format!(
            "All data can be read and written, and all replicas are available: {nodes}."
        )),
        Some("degraded") if number("nodesWithUnreadableData") > 0 => {
            warning(format!("Some objects cannot be read; {nodes}."))
        }
        Some("degraded") if number("storageNodesFull") > 0 => warning(format!(
            "{}, but {} of {} storage nodes reject writes: {}.",
            if number("partitionsWritable") < all {
                "All data can be read"
            } else {
                "All data can be read and written"
            },
            number("storageNodesFull"),
            number("storageNodes"),
            if number("unwritableDirectories") > 0 {
                "their disks are full, read-only or failing"
            } else {
                "their disks are full. Free space or add capacity"
            }
        )),
        Some("degraded") if number("unwritableDirectories") > 0 => warning(format!(
            "{} directories of storage nodes are not writable: their disks are read-only or failing.",
            number("unwritableDirectories")
        )),
        Some("degraded") if number("failedRequests") > 0 => warning(format!(
            "{} recent requests failed; {nodes}. See the logs of the nodes.",
            number("failedRequests")
        )),
        Some("degraded") if complete == all && number("blocksFailed") > 0 => warning(format!(
            "{} copies of blocks could not be fetched from any node, so their objects may be unreadable. See `mews block list-errors --node '*'`.",
            number("blocksFailed")
        )),
        Some("degraded") if complete == all && number("nodesWithProblems") > 0 => warning(format!(
            "Requests are served, but attention is needed at {} of the nodes; {nodes}.",
            number("nodesWithProblems")
        )),
        Some("degraded")
            if complete == all && number("blocksMissing") == 0 && number("nodesCatchingUp") > 0 =>
        {
            note(format!(
                "All data can be read and written, and a check for missed writes is under way at {} of the nodes: {nodes}.",
                number("nodesCatchingUp")
            ))
        }
        Some("degraded") if complete == all => warning(format!(
            "All data can be read and written, but {} blocks (about {}) lack a replica and are being fetched.",
            number("blocksMissing"),
            format_bytes(&health["bytesMissing"])
        )),
        Some("degraded") => warning(format!(
            "All data can be read and written, but {} of {all} partitions lack a replica: {nodes}.",
            all - complete.min(all)
        )),
        _ if all == 0 => warning("The cluster cannot store data yet."),
        _ => warning(format!(
            "{} of {all} partitions have no quorum, so their data is unavailable: {nodes}. Start or reconnect the other nodes. If too many are permanently lost, run `mews layout recover`.",
            all - quorum.min(all)
        )),
    }
}

/// The layout, the nodes and the jobs. From the answer of `GetClusterStatus`.
pub fn describe_status(status: &Value) -> Vec<Advice> {
    let nodes = as_list(&status["nodes"]).iter().flat_map(describe_node);
    let failing = as_list(&status["jobs"]).iter().filter(|job| read_number(job, "failures") > 0);
    let failing = failing.map(|job| {
        warning(format!(
            "The job {} failed {} times in a row; see `mews worker list`.",
            to_text(&job["name"]),
            to_text(&job["failures"])
        ))
    });
    let stalled = as_list(&status["jobs"]).iter().filter_map(|job| {
        let reason = job["stall"].as_str()?;
        Some(warning(format!("The job {} makes no progress: {reason}.", to_text(&job["name"]))))
    });
    let all = describe_layout(status)
        .into_iter()
        .chain(zones::describe_zones(status))
        .chain(describe_upgrade(status))
        .chain(nodes);
    all.chain(describe_certificates(status)).chain(failing).chain(stalled).collect()
}

/// An unfinished upgrade, and the nodes that are refused because of their release.
fn describe_upgrade(status: &Value) -> Vec<Advice> {
    let refused: Vec<&Value> =
        as_list(&status["nodes"]).iter().filter(|node| node["refusal"].is_string()).collect();
    let refusals = refused.iter().map(|node| format!("Refused: {}.", to_text(&node["refusal"])));
    let release = to_text(&status["level"]["release"]);
    let waiting = as_list(&status["level"]["waitingFor"]).iter();
    let waiting = waiting.filter(|each| refused.iter().all(|node| node["id"] != each["node"]));
    let waiting = waiting.map(|each| {
        note(format!("Only the features of {release} are available: {}.", to_text(&each["reason"])))
    });
    refusals.map(warning).chain(waiting).collect()
}

/// TLS certificates that expire soon. Nodes with the same certificate share a line.
fn describe_certificates(status: &Value) -> Vec<Advice> {
    let mut warnings: Vec<(&str, Vec<String>)> = Vec::new();
    for node in as_list(&status["nodes"]) {
        let Some(warning) = node["certificate"]["warning"].as_str() else { continue };
        match warnings.iter_mut().find(|(other, _)| *other == warning) {
            Some((_, nodes)) => nodes.push(short_id(&node["id"])),
            None => warnings.push((warning, vec![short_id(&node["id"])])),
        }
    }
    let line =
        |(text, nodes): (&str, Vec<String>)| warning(format!("{}: {text}", nodes.join(", ")));
    warnings.into_iter().map(line).collect()
}

fn describe_layout(status: &Value) -> Vec<Advice> {
    let mut all = match status["layoutVersion"].as_u64() {
        Some(0) | None => vec![note(
            "No layout exists. Assign roles with `mews layout assign`, then run `mews layout apply`.",
        )],
        Some(version) => vec![note(format!("Layout version {version}."))],
    };
    let mut steps = describe_waiting(status);
    if let Some(first) = steps.first_mut() {
        *first = format!("Layout change in progress. {first}");
        all.extend(steps.into_iter().map(note));
        let dead = list_dead_blockers(status);
        if !dead.is_empty() {
            all.push(warning(format!(
                "The layout change is waiting for nodes that are down: {}. Start them. If they are permanently lost, run `mews layout skip-dead-nodes`.",
                dead.join(", ")
            )));
        }
    }
    all.extend(describe_copying(status).into_iter().map(note));
    match status["consistencyMode"].as_str() {
        None | Some("consistent") => {}
        Some("degraded") => {
            all.push(warning("consistency_mode = \"degraded\": reads may return stale data."));
        }
        Some(mode) => {
            all.push(warning(format!("consistency_mode = \"{mode}\": recent writes may be lost.")));
        }
    }
    all
}

/// The steps that a layout change waits for. From the answer of `GetClusterLayoutHistory` or `GetClusterStatus`.
pub fn describe_waiting(answer: &Value) -> Vec<String> {
    let line = |waiting: &Value| {
        let nodes: Vec<String> = as_list(&waiting["nodes"]).iter().map(short_id).collect();
        let step = match waiting["step"].as_str() {
            Some("ack") => "to finish earlier requests",
            Some("sync") if nodes.len() == 1 => "to fetch its data",
            Some("sync") => "to fetch their data",
            _ => "to switch reads to it",
        };
        format!("Version {} waits for {} {step}.", waiting["version"], nodes.join(", "))
    };
    as_list(&answer["waitingFor"]).iter().map(line).collect()
}

/// Disconnected nodes that the layout waits for.
fn list_dead_blockers(status: &Value) -> Vec<String> {
    let waiting = as_list(&status["waitingFor"]).iter().flat_map(|step| as_list(&step["nodes"]));
    let waits = |node: &&Value| waiting.clone().any(|waiting| *waiting == node["id"]);
    let down = as_list(&status["nodes"]).iter().filter(|node| node["isUp"] == false);
    down.filter(waits).map(|node| short_id(&node["id"])).collect()
}

/// The blocks that the newest layout's nodes still lack; empty if there are none. From the answer of
/// `GetClusterLayoutHistory` or `GetClusterStatus`.
pub fn describe_copying(answer: &Value) -> Vec<String> {
    let copying = &answer["copying"];
    let mut lines = Vec::new();
    if read_number(copying, "blocks") > 0 {
        lines.push(format!(
            "{} blocks remain to be copied (about {}).",
            read_number(copying, "blocks"),
            format_bytes(&copying["bytes"])
        ));
    }
    if read_number(copying, "failed") > 0 {
        lines.push(format!(
            "{} of them failed on all nodes and will be retried. See `mews block list-errors --node '*'`.",
            read_number(copying, "failed")
        ));
    }
    let unknown: Vec<String> = as_list(&copying["unknown"]).iter().map(short_id).collect();
    if !unknown.is_empty() {
        lines.push(format!("The missing blocks of {} are not known yet.", unknown.join(", ")));
    }
    lines
}

fn describe_node(node: &Value) -> Vec<Advice> {
    let (name, mut all) = (short_id(&node["id"]), Vec::new());
    if node["recovering"] == true {
        all.push(note(format!(
            "{name} is fetching missing rows; meanwhile, other replicas serve them."
        )));
    }
    let rows = read_number(node, "unconfirmedRows");
    if rows > 0 {
        all.push(warning(format!(
            "{name} has {rows} rows that exist on no other node: written during a network partition, or lost or deleted elsewhere since. See \"A node that was cut off\" in core/docs/cluster.md."
        )));
    }
    let damaged = read_number(node, "damagedRows");
    if damaged > 0 {
        all.push(warning(format!(
            "{name} has {damaged} damaged rows without a replica; their objects are unreadable. Find them in its log. Upload them again or restore a snapshot, then run `mews repair tables --node {name}`."
        )));
    }
    for problem in as_list(&node["problems"]) {
        all.push(warning(format!("{name}: {}", to_text(&problem["text"]))));
    }
    all.extend(describe_keys(node).map(warning));
    all.extend(describe_blocks(node));
    if read_number(node, "lagBytes") > read_number(&node["missingBlocks"], "bytes") {
        all.push(warning(format!(
            "{name} has missed about {} of writes.",
            format_bytes(&node["lagBytes"])
        )));
    }
    let skew = node["clockSkewMillis"].as_i64().unwrap_or(0);
    if skew.abs() > 3000 {
        all.push(warning(format!(
            "The clock of {name} is {} s {} the clock of this node. Synchronise both, for example with NTP.",
            skew.abs() / 1000,
            if skew > 0 { "ahead of" } else { "behind" },
        )));
    }
    all
}

/// Encryption keys that a node lacks, or that would leave with it.
fn describe_keys(node: &Value) -> Option<String> {
    let name = short_id(&node["id"]);
    let join = |field: &str| {
        let ids: Vec<String> =
            as_list(&node["encryptionKeys"][field]).iter().map(to_text).collect();
        (!ids.is_empty()).then(|| ids.join(", "))
    };
    if let Some(keys) = join("onlyHere") {
        Some(format!(
            "Only {name} has the key {keys}, which encrypted objects may need. Before you shut it down, add its key to encryption_key on the other nodes; it may be in meta/encryption_key."
        ))
    } else if let Some(keys) = join("missing") {
        Some(format!(
            "{name} cannot read encrypted objects that need the key {keys}. Add it to encryption_key; `mews encryption status` shows which nodes have it."
        ))
    } else {
        (node["lacksEncryptionKey"] == true).then(|| format!(
            "{name} cannot read objects that other nodes encrypt. Set the same encryption_key on all nodes; the first node may have it in meta/encryption_key."
        ))
    }
}

/// The state of a node's blocks: how many it lacks, and whether other nodes still need its own.
fn describe_blocks(node: &Value) -> Vec<Advice> {
    let (name, missing) = (short_id(&node["id"]), &node["missingBlocks"]);
    let is_down = node["isUp"] == false;
    match node["mayBeSwitchedOff"].as_bool() {
        // Unconfirmed rows have their own warning.
        Some(false) if read_number(node, "unconfirmedRows") > 0 => Vec::new(),
        Some(false) if !is_down && !as_list(&node["encryptionKeys"]["onlyHere"]).is_empty() => {
            Vec::new()
        }
        Some(true) if is_down => Vec::new(),
        Some(false) if is_down => vec![warning(format!(
            "{name} is down and may hold data that is not replicated yet. Start it, unless it is permanently lost."
        ))],
        Some(true) => vec![note(format!("{name} is drained and can be shut down."))],
        Some(false) => {
            vec![warning(format!("{name} is draining. Do not shut it down yet."))]
        }
        None if node["isUp"] == true => {
            let lacking = read_number(missing, "blocks");
            let fetching = (lacking > 0).then(|| {
                warning(format!(
                    "{name} is fetching {lacking} missing blocks (about {}) from other nodes.{}",
                    format_bytes(&missing["bytes"]),
                    describe_catch_up(node).unwrap_or_default(),
                ))
            });
            fetching.into_iter().chain(describe_disks(node)).collect()
        }
        None => describe_absence(node),
    }
}

fn describe_catch_up(node: &Value) -> Option<String> {
    let seconds = node["catchUpSecs"].as_u64().filter(|seconds| *seconds > 0)?;
    let time = match seconds {
        ..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    };
    let rate = crate::rate::format_rounded(read_number(&node["missingBlocks"], "bytes") / seconds);
    Some(format!(" That takes about {time} at {rate}."))
}

/// A storage node that has been down for days. The others keep the tombstones that it lacks.
fn describe_absence(node: &Value) -> Vec<Advice> {
    let (name, days) = (short_id(&node["id"]), read_number(node, "lastSeenSecsAgo") / (24 * 3600));
    if node["role"]["capacity"].is_null() || days == 0 {
        return Vec::new();
    }
    vec![warning(format!(
        "{name} has been down for more than {days} d. Until it is back, records of deleted objects take space on the other nodes. If it is permanently lost, replace it with `mews node replace {name} NEW`."
    ))]
}

/// Disk problems of a connected node that prevent it from storing data or serving clients.
fn describe_disks(node: &Value) -> Vec<Advice> {
    let (name, mut all) = (short_id(&node["id"]), Vec::new());
    let unwritable = read_number(node, "unwritableDirectories");
    if !node["role"]["capacity"].is_null() {
        for (disk, space) in [("data", "dataPartition"), ("metadata", "metadataPartition")] {
            // An unwritable directory counts as full too.
            if is_full(&node[space]) && !(unwritable > 0 && node[space]["available"] == 0) {
                all.push(warning(format!(
                    "The {disk} disk of {name} is full and rejects writes. Free space or add capacity."
                )));
            }
        }
    }
    if unwritable > 0 {
        all.push(warning(format!(
            "{unwritable} directories of {name} are not writable: the disk is read-only or failing. See the log of {name}."
        )));
    }
    let failed = read_number(node, "failedRequests");
    if failed > 0 {
        all.push(warning(format!("{failed} recent requests to {name} failed. See its log.")));
    }
    all
}

/// Whether only the reserve of a file system is left, so that nothing more is stored there.
fn is_full(space: &Value) -> bool {
    let (available, total) = (space["available"].as_u64(), space["total"].as_u64());
    available
        .zip(total)
        .is_some_and(|(available, total)| Space { total, available }.usable_bytes(None) == 0)
}
