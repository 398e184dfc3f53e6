//! Remedies of problems, and the calls that change nodes and copies in one step.
//!
//! Each of these calls has two halves. Without `state`, it changes nothing, and answers with a plan
//! and its `state`. With that `state`, it acts, unless the cluster has moved on.

use serde::{Deserialize, Serialize};

use super::{ChoiceKind, CreateInvitationResponse, RemedyKind};

/// What to do about a problem. The answering node builds it from the problem's code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Remedy"))]
#[serde(rename_all = "camelCase")]
pub struct RemedyResp {
    /// Names the problem in `ApplyRemedy`, and stays the same while it lasts.
    pub problem: String,
    /// The `problem` that causes this one. Then only that needs attention.
    pub caused_by: Option<String>,
    pub kind: RemedyKind,
    /// The problem in one line.
    pub summary: String,
    /// The next step in one line.
    pub step: String,
    /// Only with the kind `question`.
    pub question: Option<String>,
    /// The answers to the question. Other kinds may have further ways out.
    pub choices: Vec<ChoiceResp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Choice"))]
#[serde(rename_all = "camelCase")]
pub struct ChoiceResp {
    /// Names it in `ApplyRemedy`.
    pub id: String,
    pub kind: ChoiceKind,
    /// The answer, as the operator would give it.
    pub label: String,
    /// The IDs of the nodes that it is about.
    pub nodes: Vec<String>,
    /// The calls that it makes, which the token must permit. With none, the operator acts instead
    /// of Mews.
    pub calls: Vec<String>,
    /// The same for a script.
    pub command: Option<String>,
    /// The name of the backup, with the kind `restoreBackup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApplyRemedyRequest {
    /// `remedy.problem` of a problem in the status of this node.
    pub problem: String,
    /// The `id` of one of its choices.
    pub choice: String,
    /// For an invitation, as in `CreateInvitation`.
    pub address: Option<String>,
    /// That of the plan. Without it, the call only shows the plan.
    pub state: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RemoveNodeRequest {
    pub node: String,
    /// The machine is gone for good. Required for a node that is down, and refused for one that
    /// runs.
    #[serde(default)]
    pub is_destroyed: bool,
    /// Also invite a machine that inherits its name and zone. A running node stays until that has
    /// joined.
    #[serde(default)]
    pub is_replaced: bool,
    /// For the invitation, as in `CreateInvitation`.
    pub address: Option<String>,
    /// That of the plan. Without it, the call only shows the plan.
    pub state: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetNodeAbsenceRequest {
    pub node: String,
    /// Each absence of up to this length causes no alert. At most 366 days; 0 ends that.
    pub may_be_away_secs: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SetNodeAbsenceResponse {
    /// The effects of the setting.
    pub message: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetCopiesRequest {
    /// The wanted copies of each object. With too few nodes, later joins make them.
    pub copies: u16,
    /// That of the plan. Without it, the call only shows the plan.
    pub state: Option<String>,
}

/// A plan, or its result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Step"))]
#[serde(rename_all = "camelCase")]
pub struct StepResp {
    /// What would happen, or what has happened.
    pub message: Vec<String>,
    /// Whether it gives up data, or may. The plan says which.
    pub loses_data: bool,
    /// Identifies the plan, and the state of the cluster that it is for.
    pub state: String,
    pub applied: bool,
    /// For the new machine, once the step is applied.
    pub invitation: Option<CreateInvitationResponse>,
}

/// A node that is gone for good, or was switched off after its removal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "GoneNode"))]
pub struct GoneNodeResp {
    pub id: String,
    pub hostname: Option<String>,
    /// As for a node in `nodes`.
    pub display_name: String,
    /// Copies or a zone are missing until a new machine takes the place of this node.
    #[serde(default)]
    pub vacant: bool,
}
