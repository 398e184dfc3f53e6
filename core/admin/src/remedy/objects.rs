//! Plans the answers that one node needs, and names the objects that they concern.

use std::collections::BTreeSet;

use mews_admin_api::{
    api::{self, PURGE_MAX},
    call::{Call, Target},
};
use mews_base::id::{Hash, NodeId};
use mews_cluster::{
    flow,
    node::status::Status,
    problem::{code, format_id},
    task::Cx,
};
use mews_job::block::purge::{self, Purge};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    action::{Operation, Plan},
    held, snapshots,
};
use crate::{error::AdminError, lost, per_node, undo};

/// The objects that a plan lists. It names a command for the rest.
const NAMES_MAX: usize = 100;

/// Each block may need the scan of another shard, and a call to another node times out after 10 s.
const BLOCKS_PER_CALL: usize = 4;

/// The pages of all objects that a plan searches for lost ones.
const LOST_PAGES_MAX: usize = 4;

pub(super) const RESTORED: &str =
    "These objects will be restored, even if they were deleted on purpose:";
pub(super) const DISCARDED: &str = "These objects will be deleted for good:";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    RestoreHeld,
    DiscardHeld,
    RestoreKept,
    DiscardKept,
    AcceptLoss,
    /// Delete the objects whose blocks the node finds nowhere.
    DeleteLost,
    /// With the path of a directory.
    UseNewDisk(String),
    ClearErrors(String),
    TrustClock,
}

impl Decision {
    /// The first one acts. The others read names for the plan, or finish the work.
    pub fn list_calls(&self) -> Vec<Call> {
        match self {
            Self::RestoreHeld => vec![Call::LaunchRepairOperation, Call::ListHeldObjects],
            Self::DiscardHeld => vec![Call::ConfirmNodeWarning, Call::ListHeldObjects],
            Self::RestoreKept => vec![Call::RestoreKeptObjects, Call::ListKeptObjects],
            Self::DiscardKept => vec![Call::DiscardKeptObjects, Call::ListKeptObjects],
            Self::AcceptLoss => vec![Call::ConfirmNodeWarning, Call::ListLostObjects],
            Self::DeleteLost => {
                vec![Call::PurgeBlocks, Call::PreviewPurgeBlocks, Call::RetryBlockResync]
            }
            Self::UseNewDisk(_) => vec![Call::InitializeDisk],
            Self::ClearErrors(_) => vec![Call::ClearDiskErrors],
            Self::TrustClock => vec![Call::ConfirmNodeWarning],
        }
    }
}

/// A call about one node.
#[derive(Debug)]
pub(crate) struct NodeRequest {
    node: NodeId,
    call: Call,
    body: Value,
}

impl NodeRequest {
    pub fn new(node: NodeId, call: Call, body: impl Serialize) -> Self {
        Self { node, call, body: json!(body) }
    }

    pub async fn send<T: DeserializeOwned>(self, cx: &Cx) -> Result<T, AdminError> {
        let Self { node, call, body } = self;
        let Target::Nodes(call) = call.target() else {
            return Err(AdminError::internal(format!("{} is no call about nodes", call.name())));
        };
        let id = node.to_string();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut answers = Box::pin(per_node::fan_out(cx, call, Some(&id), body.as_bytes())).await?;
        let Some(answer) = answers.success.remove(&id) else {
            let reason = answers.error.remove(&id).unwrap_or_else(|| "no answer".to_owned());
            return Err(AdminError::invalid(format!("node {}: {reason}", format_id(node))));
        };
        serde_json::from_value(answer).map_err(|error| AdminError::internal(error.to_string()))
    }
}

/// Objects by their names.
#[derive(Default)]
pub(super) struct Listing {
    pub names: Vec<String>,
    pub has_more: bool,
    /// Changes with the objects, also with those that are not named.
    pub count: u64,
}

impl Listing {
    /// `rest` says how to find the objects that are not listed.
    pub fn describe(&self, heading: String, rest: &str) -> Vec<String> {
        let shown = self.names.iter().take(NAMES_MAX).map(|name| format!("  {name}"));
        let more = (self.has_more || self.names.len() > NAMES_MAX).then(|| rest.to_owned());
        [heading].into_iter().chain(shown).chain(more).collect()
    }

    pub fn identify(&self) -> Vec<String> {
        self.names.iter().cloned().chain([self.count.to_string()]).collect()
    }
}

pub(super) async fn plan_decision(
    cx: &Cx,
    status: &Status,
    node: NodeId,
    decision: &Decision,
) -> Result<Plan, AdminError> {
    let name = format_id(node);
    let build_plan = |lines, body: Value, result: &str| {
        let request = NodeRequest::new(node, decision.list_calls()[0], body);
        Plan::new(lines, Operation::Call(request), result)
    };
    let confirm = |warning| json!(api::Confirmation { warning });
    let kept_rest = "There are more; `mews kept list` lists them all.";
    Ok(match decision {
        Decision::RestoreHeld => {
            let (lines, result) =
                held::describe_restoration(node, &held::fetch_page(cx, node).await?);
            let repair_type = api::RepairType::HandOver;
            let body = json!(api::RepairRequest::start(repair_type));
            build_plan(lines, body, result)
        }
        Decision::DiscardHeld => {
            let (lines, given_up) =
                held::describe_discard(node, &held::fetch_page(cx, node).await?);
            let result = format!("The objects are deleted. {}", crate::unclaimed::DISCARD_ADVICE);
            let plan = build_plan(lines, confirm(api::Warning::Deletion), &result);
            Plan { loses_data: true, given_up, ..plan }
        }
        Decision::RestoreKept => {
            let lines = list_kept(cx, node).await?.describe(RESTORED.to_owned(), kept_rest);
            build_plan(lines, Value::Null, "The objects are being restored.")
        }
        Decision::DiscardKept => {
            let kept = list_kept(cx, node).await?;
            let lines = kept.describe(DISCARDED.to_owned(), kept_rest);
            let plan = build_plan(lines, Value::Null, "The objects are being deleted.");
            Plan { loses_data: true, given_up: kept.identify(), ..plan }
        }
        Decision::AcceptLoss => {
            let mut lines = describe_lost(cx).await;
            // Accepting any loss on a node also ends its problem `data-loss`, and with it the undo
            // that this problem may offer. So the plan shows that problem's text too.
            let mut problems = status.list_problems().into_iter();
            let data_loss = problems.find(|it| it.is(code::DATA_LOSS) && it.node == Some(node));
            let frees_data = data_loss.is_some();
            lines.extend(data_loss.map(|problem| problem.seen));
            lines.push(format!(
                "Objects that have left no trace cannot be listed. {name} will stop warning about \
                 the loss."
            ));
            let freed = "It will resume cleaning up unfinished uploads, so restore any snapshots \
                first. Data that no object claims is kept until you free it.";
            lines.extend(frees_data.then(|| freed.to_owned()));
            if frees_data {
                lines.extend(snapshots::warn_of_acceptance(status));
            }
            let problems = status.list_problems();
            if problems.iter().any(|it| it.is(code::UNREADABLE_OBJECTS) && it.node == Some(node)) {
                let reminder = "Until you delete or replace the unreadable objects, each check of \
                    the objects reports them again. With versioning, delete the versions that \
                    `mews lost` lists.";
                lines.push(reminder.to_owned());
            }
            let plan = build_plan(lines, confirm(api::Warning::Loss), "The warning is cleared.");
            Plan { loses_data: frees_data, ..plan }
        }
        Decision::DeleteLost => plan_purge(cx, node).await?,
        Decision::UseNewDisk(path) => {
            let line = format!(
                "{name} will treat {path} as an empty disk and fetch its copies again. First check \
                 that the new disk is mounted there."
            );
            let body = json!(api::InitializeDiskRequest { path: path.clone() });
            let loses_data =
                status.lineage.copies() == 1 || status.count_partitions_lacking_blocks() > 0;
            let loss = "The old disk may hold the only copies of some objects, so keep it.";
            let lines = [line].into_iter().chain(loses_data.then(|| loss.to_owned())).collect();
            Plan { loses_data, ..build_plan(lines, body, "The disk will be back in use shortly.") }
        }
        Decision::ClearErrors(path) => {
            let line = format!("{name} will reset the error counts of {path} to zero.");
            let body = json!(api::DiskClearRequest { path: Some(path.clone()) });
            build_plan(vec![line], body, "The counts are reset.")
        }
        Decision::TrustClock => {
            let line =
                format!("{name} will trust its clock and use it to expire objects and locks.");
            build_plan(vec![line], confirm(api::Warning::Clock), "The node now trusts its clock.")
        }
    })
}

async fn list_kept(cx: &Cx, node: NodeId) -> Result<Listing, AdminError> {
    let kept: api::LocalListKeptObjectsResponse =
        NodeRequest::new(node, Call::ListKeptObjects, ()).send(cx).await?;
    let name = |it: &api::KeptObjectResp| {
        format!("{}/{}", it.bucket.as_ref().unwrap_or(&it.bucket_id), it.key)
    };
    Ok(Listing {
        names: kept.objects.iter().map(name).collect(),
        has_more: kept.next.is_some(),
        count: 0,
    })
}

/// The objects that cannot be read, as far as a short search finds them.
async fn describe_lost(cx: &Cx) -> Vec<String> {
    let mut lost = Listing::default();
    let mut offers = api::UndoOffers::default();
    let mut without_bucket = 0;
    let mut doubts = BTreeSet::new();
    let mut after = None;
    for _ in 0..LOST_PAGES_MAX {
        let request = api::LostListRequest { after, ..Default::default() };
        let page = match lost::list_objects(cx, Some(request)).await {
            Ok(page) => page,
            Err(error) => return vec![format!("Cannot list the lost objects: {}.", error.message)],
        };
        lost.names.extend(page.objects.iter().map(|it| format!("{}/{}", it.bucket, it.key)));
        without_bucket += page.objects.iter().filter(|it| it.lacks_bucket()).count() as u64;
        doubts.extend(page.doubts);
        offers.add_page(page.undo);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    lost.has_more = after.is_some();
    let heading = match (lost.names.is_empty(), lost.has_more) {
        (true, false) => "No unreadable object was found.",
        (true, true) => "The objects checked so far can be read.",
        (false, _) => "These objects cannot be read:",
    };
    let mut lines =
        lost.describe(heading.to_owned(), "There may be more; `mews lost` checks all objects.");
    lines.extend(doubts);
    lines.extend(api::LostObject::describe_missing_buckets(without_bucket));
    lines.extend(offers.describe());
    lines
}

/// The undos for the objects that a purge would delete, and for the locked ones. The end of the
/// pause may cost the earlier contents of either kind.
async fn describe_undos(cx: &Cx, found: &Purge) -> Vec<String> {
    let names = [&found.names[..], &found.locked_names].concat();
    let mut offers = undo::find_offers(cx, &names, undo::RESCUE_TIME).await;
    let named = names.iter().filter(|name| name.upload.is_none()).count();
    offers.unchecked += (found.objects + found.locked_versions).saturating_sub(named as u64);
    offers.describe()
}

/// The locked versions whose data a purge gives up. Empty if there are none.
fn describe_locked(found: &Purge) -> Vec<String> {
    if found.locked.is_empty() {
        return Vec::new();
    }
    let listing = Listing {
        names: found.locked_names.iter().map(ToString::to_string).collect(),
        has_more: found.locked_versions > found.locked_names.len() as u64,
        ..Listing::default()
    };
    let heading = "These versions are locked, so they stay, but their data is given up. Deleted \
                   data in all buckets will expire again:";
    listing.describe(heading.to_owned(), "There are more; `mews lost` lists them all.")
}

/// Says why a purge leaves some of its blocks in use. `None` if it leaves none.
fn describe_rest(found: &Purge) -> Option<&'static str> {
    if found.more {
        Some("More objects are affected than one step can cover, so you will be asked again.")
    } else if found.unknown > 0 {
        Some(
            "Some affected objects were not found. Run `mews repair block-refs`, and answer again.",
        )
    } else {
        None
    }
}

/// Deletes only the objects of blocks that every node has denied having. The node fetches the
/// others again.
async fn plan_purge(cx: &Cx, node: NodeId) -> Result<Plan, AdminError> {
    let errors: Vec<api::BlockErrorResp> =
        NodeRequest::new(node, Call::ListBlockErrors, ()).send(cx).await?;
    let blocks = errors.iter().take(PURGE_MAX).filter_map(|it| Hash::from_hex(&it.block_hash));
    let checks = blocks.map(|block| async move {
        let is_lost = purge::find_survival(cx, block).await.is_none();
        Ok::<_, AdminError>(is_lost.then_some(block))
    });
    let lost = flow::try_join_bounded(checks.collect()).await?;
    let hashes: Vec<Hash> = lost.into_iter().flatten().collect();
    let lost: Vec<String> = hashes.iter().map(ToString::to_string).collect();
    let retry = api::RetryRequest { all: true, block_hashes: Vec::new() };
    let retry = Operation::Call(NodeRequest::new(node, Call::RetryBlockResync, retry));
    let mut plan = if lost.is_empty() {
        let line = "Nothing is deleted, because other nodes have or may have that data.".to_owned();
        Plan::new(vec![line], retry, format!("{} is trying again.", format_id(node)))
    } else {
        let mut listing = Listing::default();
        let mut operations = Vec::new();
        for blocks in lost.chunks(BLOCKS_PER_CALL) {
            let preview: api::LocalPreviewPurgeBlocksResponse =
                NodeRequest::new(node, Call::PreviewPurgeBlocks, blocks).send(cx).await?;
            listing.names.extend(preview.names);
            listing.has_more |= preview.more;
            operations.push(Operation::Call(NodeRequest::new(node, Call::PurgeBlocks, blocks)));
        }
        operations.push(retry);
        listing.names.sort_unstable();
        listing.names.dedup();
        // The other node's preview has the names only as text, and does not say what stays.
        let found = Box::pin(purge::preview_purge(cx, &hashes)).await?;
        let rest = describe_rest(&found);
        let (heading, result) = match (listing.names.is_empty(), rest.is_none()) {
            (true, true) if !found.locked.is_empty() => (
                "No object can be deleted now.",
                "The problem is cleared. `mews lost` still lists the locked versions.",
            ),
            (true, true) => {
                ("No object needs the missing data any more.", "The problem is cleared.")
            }
            (true, false) => ("No object can be deleted now.", "Nothing was deleted."),
            (false, _) => (
                "No node has the data of these objects, so they will be deleted:",
                "The objects are deleted.",
            ),
        };
        let mut lines = describe_undos(cx, &found).await;
        lines.extend(
            listing.describe(heading.to_owned(), "There are more; `mews lost` lists them all."),
        );
        lines.extend(describe_locked(&found));
        lines.extend(rest.map(str::to_owned));
        Plan {
            lines,
            loses_data: true,
            may_not_fit: false,
            given_up: [listing.names, lost].concat(),
            operations,
            result: rest.map_or_else(|| result.to_owned(), |rest| format!("{result} {rest}")),
        }
    };
    if errors.len() > PURGE_MAX {
        let line = "More data is missing than one step can cover, so you will be asked again.";
        plan.lines.push(line.to_owned());
        plan.result = format!("{} {line}", plan.result);
    }
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use mews_core::testing::{Req, cluster::Cluster};
    use mews_job::{Job, block::inspect};

    use super::*;

    /// The plan for a single node that has lost the only block of its only object. That object was
    /// uploaded with a legal hold, whose status is now `hold`.
    fn plan_purge_with_legal_hold(hold: &str) -> Plan {
        let mut cluster = Cluster::replicated(1);
        let versioning =
            "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
                    </ObjectLockConfiguration>";
        let put = Req::put("/bucket/k", "x".repeat(9000)).with_md5();
        let status = format!("<LegalHold><Status>{hold}</Status></LegalHold>");
        for request in [
            Req::put("/bucket?versioning", versioning),
            Req::put("/bucket?object-lock", lock).with_md5(),
            put.header("x-amz-object-lock-legal-hold", "ON"),
            Req::put("/bucket/k?legal-hold", status).with_md5(),
        ] {
            assert_eq!(cluster.send(0, request).outcome(), "200");
        }
        let blocks = Vec::from_iter(cluster.hosts[0].blocks());
        cluster.hosts[0].lose_blocks();
        cluster
            .run_flow(0, move |cx| async move { inspect::queue_retry(&cx, &blocks).await })
            .unwrap();
        cluster.run(0, Job::Fetch);
        cluster.run_flow(0, |cx| async move { plan_purge(&cx, cx.view().node).await }).unwrap()
    }

    #[test]
    fn plan_of_a_purge_says_that_locked_objects_stay() {
        for (hold, stays) in [("ON", true), ("OFF", false)] {
            let Plan { lines, result, .. } = plan_purge_with_legal_hold(hold);
            for text in [lines.join(" "), result] {
                assert_eq!(text.contains("locked"), stays, "{text}");
                assert_eq!(text.contains("be deleted:") || text.contains("are deleted"), !stays);
            }
        }
    }
}
