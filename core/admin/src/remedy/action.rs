//! The steps that Mews takes for the operator. Each is first planned, and taken only if its plan is
//! still the same.

use std::{collections::BTreeSet, time::Duration};

use mews_admin_api::{
    api::{self, ErrorCode},
    call::Call,
    node_names::NodeNames,
};
use mews_base::id::{BucketId, NodeId};
use mews_cluster::{
    node::{control, layouts::spare, status::Status},
    options::{Differences, describe_differences},
    placement::lineage::{Change, Draft},
    problem::format_ids,
    task::Cx,
    trust::Predecessor,
};
use mews_domain::backup::{DeletionAnswer, KeptDeletion};

use super::{
    copies,
    objects::{self, Decision, NodeRequest},
    removal::{self, Removal},
};
use crate::{
    absence,
    accepted::{self, Acceptance},
    authorize::AdminPrincipal,
    backup, backup_deletion, cluster,
    error::AdminError,
    fork, invitation, keyring, layout, recovery, unclaimed, unfinished_restore,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Remove(Removal),
    /// A ban of nobody, which unites with that of another side.
    RepeatBan,
    SetCopies(u16),
    /// An invitation for this number of nodes.
    Invite(u16),
    /// An invitation for the successor of a node that keeps its place meanwhile.
    InviteSuccessor(NodeId),
    /// Gives roles to spare or leaving nodes, to come closer to the wish.
    UseNodes(Change),
    /// The first layout, of all connected nodes.
    Found,
    ApplyStaged,
    Revert,
    EndConflict,
    FreeUnclaimed,
    /// The side of this node continues after a fork.
    Continue(NodeId),
    /// An answer that one node needs.
    Decide(NodeId, Decision),
    AcceptDifferences(Differences),
    Accept(Acceptance),
    /// Sets the time that a node may be away.
    AllowAbsence(NodeId, Duration),
    ForgetBackup(String),
    /// Gives up the unfinished restore of the bucket with this name.
    KeepBucket(String),
    /// Lets a backup expire the deletion that is the subject of a problem.
    AnswerDeletion {
        subject: String,
        turns_over: bool,
    },
}

/// One effect of a step.
#[derive(Debug)]
pub(crate) enum Operation {
    Ban {
        banned: BTreeSet<NodeId>,
        members: BTreeSet<NodeId>,
    },
    Apply(Box<Draft>),
    /// Applies a draft by which writes may be lost, or are for certain, and records that.
    GiveUp {
        draft: Box<Draft>,
        is_certain: bool,
    },
    Forget(NodeId),
    Invite {
        nodes: u16,
        predecessor: Option<Predecessor>,
    },
    Found,
    Revert,
    Continue(api::ContinueRequest),
    Call(NodeRequest),
    AcceptDifferences(Differences),
    Accept(Acceptance),
    /// Sets the time that a node may be away.
    AllowAbsence(NodeId, Duration),
    /// With the name of the backup.
    AnswerDeletion(String, DeletionAnswer),
    ForgetBackup(String),
    /// Removes the aliases that mark an unfinished restore.
    RemoveMarks(BucketId, Vec<String>),
}

#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub lines: Vec<String>,
    pub loses_data: bool,
    /// The change may fill the disks of the nodes that get data.
    pub may_not_fit: bool,
    /// Identifies the data that it gives up.
    pub given_up: Vec<String>,
    pub operations: Vec<Operation>,
    /// The message once it is done.
    pub result: String,
}

impl Plan {
    pub fn new(lines: Vec<String>, operation: Operation, result: impl Into<String>) -> Self {
        Self { lines, operations: vec![operation], result: result.into(), ..Self::default() }
    }
}

pub(super) fn refuse_outdated(reason: &str) -> AdminError {
    let message = format!("{reason}. Nothing was changed; see `mews status` and begin again");
    AdminError::conflict(ErrorCode::OperationAborted, message).with_refusal(api::Refusal::Outdated)
}

impl Action {
    /// The calls that do the same, and that the token must permit.
    pub fn list_calls(&self) -> Vec<Call> {
        match self {
            Self::Remove(Removal { is_stolen, is_replaced, .. }) => {
                let ban = is_stolen.then_some(Call::BanNodes);
                let invitation = is_replaced.then_some(Call::CreateInvitation);
                [ban, Some(Call::RemoveNode), invitation].into_iter().flatten().collect()
            }
            Self::RepeatBan => vec![Call::BanNodes],
            Self::SetCopies(_) | Self::UseNodes(_) => vec![Call::SetCopies],
            Self::Invite(_) | Self::InviteSuccessor(_) => vec![Call::CreateInvitation],
            Self::Found => vec![Call::UpdateClusterLayout, Call::ApplyClusterLayout],
            Self::ApplyStaged | Self::EndConflict => vec![Call::ApplyClusterLayout],
            Self::FreeUnclaimed => vec![Call::LaunchRepairOperation],
            Self::Revert => vec![Call::RevertClusterLayout],
            Self::Continue(_) => vec![Call::ContinueClusterLayout],
            Self::Decide(_, decision) => decision.list_calls(),
            Self::AcceptDifferences(_) | Self::Accept(_) => vec![Call::ConfirmNodeWarning],
            Self::AllowAbsence(..) => vec![Call::SetNodeAbsence],
            Self::ForgetBackup(_) | Self::AnswerDeletion { .. } => vec![Call::ForgetBackup],
            Self::KeepBucket(_) => vec![Call::RemoveBucketAlias],
        }
    }

    /// Whether its problem ends only after the call.
    pub fn works_in_background(&self) -> bool {
        matches!(self, Self::Decide(..) | Self::AcceptDifferences(_) | Self::Accept(_))
    }

    async fn plan(&self, cx: &Cx, status: &Status) -> Result<Plan, AdminError> {
        let lineage = &status.lineage;
        Ok(match self {
            Self::Remove(removal) => Box::pin(removal::plan_removal(cx, status, *removal)).await?,
            Self::RepeatBan => removal::plan_repeated_ban(status),
            Self::SetCopies(wanted) => copies::plan_copies(cx, status, *wanted).await?,
            Self::Invite(nodes) => {
                let line = format!(
                    "The invitation is valid for a week. Number of new machines that can use it: \
                     {nodes}."
                );
                let operation = Operation::Invite { nodes: *nodes, predecessor: None };
                Plan::new(
                    vec![line],
                    operation,
                    "The copies will be made once the new machines have joined.",
                )
            }
            Self::InviteSuccessor(node) => removal::plan_awaited_successor(status, *node)?,
            Self::UseNodes(change) => {
                copies::check_can_change(status)?;
                copies::plan_layout(cx, status, lineage.draft_change(change)).await?
            }
            Self::Found => {
                let nodes = Vec::from_iter(spare::list_spare_nodes(status).into_keys());
                let line = format!(
                    "Each object will have {}, on {}. Each node forms its own zone and offers its \
                     whole disk.",
                    copies::format_copies(status.parameters.replication),
                    format_ids(&nodes)
                );
                Plan::new(vec![line], Operation::Found, "The nodes now store data.")
            }
            Self::ApplyStaged => copies::plan_layout(cx, status, lineage.draft()).await?,
            Self::EndConflict => {
                copies::plan_layout(cx, status, lineage.draft_change(&Change::default())).await?
            }
            Self::FreeUnclaimed => unclaimed::plan_freeing(status),
            Self::Revert => {
                let nodes = Vec::from_iter(lineage.staged().roles().map(|(node, _)| node));
                let mut lines = vec!["All data stays where it is.".to_owned()];
                let discarded = format!("The change to {} is discarded.", format_ids(&nodes));
                lines.extend((!nodes.is_empty()).then_some(discarded));
                Plan::new(lines, Operation::Revert, "The change is discarded.")
            }
            Self::Continue(node) => {
                let (lines, version) = fork::plan_continuation(status, *node)?;
                let request =
                    api::ContinueRequest { node: node.to_string(), version: Some(version) };
                let result = "The other group is now handing over its writes. Keep it running.";
                Plan::new(lines, Operation::Continue(request), result)
            }
            Self::Decide(node, decision) => {
                Box::pin(objects::plan_decision(cx, status, *node, decision)).await?
            }
            Self::AcceptDifferences(found) => {
                let mut lines = describe_differences(found);
                let line = "Each node keeps its own values. Mews warns again if a value changes or \
                    a node is added.";
                lines.push(line.to_owned());
                let operation = Operation::AcceptDifferences(found.clone());
                Plan::new(lines, operation, "The difference is accepted.")
            }
            Self::Accept(acceptance) => {
                let line = "Mews will not alert you about this unless it gets worse or returns \
                    after more than a week. The status still lists it and does not say \"safe\".";
                let operation = Operation::Accept(acceptance.clone());
                Plan::new(vec![line.to_owned()], operation, "The problem is accepted.")
            }
            Self::AllowAbsence(node, time) => {
                let lines = absence::describe_setting(status, *node, *time);
                Plan::new(
                    lines,
                    Operation::AllowAbsence(*node, *time),
                    "The absence has been recorded.",
                )
            }
            Self::AnswerDeletion { subject, turns_over } => {
                Box::pin(plan_deletion_answer(cx, subject, *turns_over)).await?
            }
            Self::KeepBucket(name) => {
                let found = Box::pin(unfinished_restore::find_bucket(cx, name)).await?;
                let bucket = found.ok_or_else(|| refuse_outdated("that restore has finished"))?;
                Box::pin(unfinished_restore::plan_keeping(cx, bucket)).await?
            }
            Self::ForgetBackup(name) => {
                let line =
                    format!("Mews no longer expects the backup {name}. Its files are not deleted.");
                Plan::new(
                    vec![line],
                    Operation::ForgetBackup(name.clone()),
                    "The backup is forgotten.",
                )
            }
        })
    }
}

async fn plan_deletion_answer(
    cx: &Cx,
    subject: &str,
    turns_over: bool,
) -> Result<Plan, AdminError> {
    let found = backup_deletion::find_deletion(cx, subject).await?;
    let (name, deletion) =
        found.ok_or_else(|| refuse_outdated("the backup no longer asks about that bucket"))?;
    let is_purge = backup_deletion::describe_deletion(&deletion).is_purge();
    let KeptDeletion { bucket, objects, run, noticed, .. } = deletion;
    let copies = if is_purge {
        format!("those versions in {bucket}")
    } else {
        format!("those objects in {bucket} ({objects})")
    };
    let mut lines = vec![format!(
        "The backup {name} will delete its copies of {copies} for good once they are older than \
         its --keep, which may be as soon as its next run."
    )];
    lines.extend(turns_over.then(|| {
        format!(
            "It will no longer ask about {bucket}. To make it ask again, add --protect {bucket} to \
             your backup command once."
        )
    }));
    let given_up = vec![format!("{run} {noticed} {objects}")];
    let answer = DeletionAnswer { bucket, run, noticed, turns_over };
    let operation = Operation::AnswerDeletion(name, answer);
    let plan = Plan::new(lines, operation, "The backup will apply this answer on its next run.");
    Ok(Plan { loses_data: true, given_up, ..plan })
}

/// A request for an action.
pub(super) struct Step {
    pub action: Action,
    /// For an invitation.
    pub address: Option<String>,
    /// `None` only asks for the plan.
    pub state: Option<String>,
}

impl Step {
    pub async fn take(
        self,
        cx: &Cx,
        principal: &AdminPrincipal,
        status: &Status,
    ) -> Result<api::StepResp, AdminError> {
        for call in self.action.list_calls() {
            principal.check_scope(call.name())?;
            crate::serve::check_call_level(cx, call)?;
        }
        let plan = Box::pin(self.action.plan(cx, status)).await?;
        // Before anything changes.
        let address = match plan.operations.iter().any(|it| matches!(it, Operation::Invite { .. }))
        {
            true => invitation::choose_address(cx, status, self.address).await?,
            false => String::new(),
        };
        let names = NodeNames::from_status(status);
        let mut answer = api::StepResp {
            message: plan.lines.iter().map(|line| names.replace_ids(line)).collect(),
            loses_data: plan.loses_data,
            state: hash_state(status, &self.action, &plan),
            ..api::StepResp::default()
        };
        let Some(state) = self.state else { return Ok(answer) };
        if state != answer.state {
            return Err(refuse_outdated("the cluster has changed since the plan was shown"));
        }
        answer.applied = true;
        answer.message = vec![names.replace_ids(&plan.result)];
        for (done, operation) in plan.operations.into_iter().enumerate() {
            let is_invitation = matches!(operation, Operation::Invite { .. });
            match Box::pin(perform_operation(cx, operation, &address)).await {
                Ok(invitation) => answer.invitation = invitation,
                // An error would hide that the node is gone.
                Err(error) if is_invitation && done > 0 => answer.message.push(format!(
                    "No invitation was created: {}. Run `mews fix` later to create one.",
                    error.message
                )),
                Err(error) => return Err(error),
            }
        }
        Ok(answer)
    }
}

/// Sizes and times are left out, because they change all the time.
fn hash_state(status: &Status, action: &Action, plan: &Plan) -> String {
    let lineage = &status.lineage;
    let up: Vec<NodeId> = status.nodes.iter().filter(|it| it.up).map(|it| it.id).collect();
    let sides = status.fork.iter().flat_map(|fork| &fork.sides);
    let sides: Vec<_> = sides.map(|side| (side.lineage.version(), &side.nodes)).collect();
    let cluster = (lineage.cluster(), lineage.version(), lineage.proposed(), up, sides);
    let text = format!("{:?}", (action, cluster, plan.loses_data, &plan.given_up));
    hex::encode(&blake3::hash(text.as_bytes()).as_bytes()[..16])
}

async fn perform_operation(
    cx: &Cx,
    operation: Operation,
    address: &str,
) -> Result<Option<api::CreateInvitationResponse>, AdminError> {
    match operation {
        Operation::Invite { nodes, predecessor } => {
            return invitation::invite_for_week(cx, address, nodes, predecessor).await.map(Some);
        }
        Operation::Ban { banned, members } => keyring::spread_ban(cx, banned, members).await?,
        Operation::Apply(draft) => {
            layout::apply_draft(cx, *draft).await?;
            cluster::wait_for_save(cx).await?;
        }
        Operation::GiveUp { draft, is_certain } => {
            recovery::give_up_nodes(cx, *draft, is_certain).await?;
        }
        Operation::Forget(node) => {
            cluster::forget_node(cx, api::NodeRequest { node: node.to_string() }).await?;
        }
        Operation::Found => {
            let spare = spare::list_spare_nodes(&cluster::read_status(cx).await);
            let roles = spare.into_iter().collect();
            cx.ask(control::Stage { roles, parameters: None, force: false }).await?;
            layout::apply(cx, api::ApplyLayoutRequest { version: 1 }).await?;
        }
        Operation::Revert => drop(layout::revert(cx).await?),
        Operation::Continue(request) => fork::continue_and_wait(cx, request).await?,
        Operation::Call(request) => drop(request.send::<serde_json::Value>(cx).await?),
        Operation::AcceptDifferences(found) => accepted::accept_differences(cx, &found).await?,
        Operation::Accept(acceptance) => accepted::accept_problem(cx, &acceptance).await?,
        Operation::AllowAbsence(node, time) => absence::store_time(cx, node, time).await?,
        Operation::AnswerDeletion(name, answer) => {
            backup_deletion::record_answer(cx, &name, answer).await?;
        }
        Operation::ForgetBackup(name) => _ = backup::forget(cx, &name).await?,
        Operation::RemoveMarks(id, marks) => {
            unfinished_restore::remove_marks(cx, id, &marks).await?
        }
    }
    Ok(None)
}
