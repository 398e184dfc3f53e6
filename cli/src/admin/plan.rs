//! Calls that first show a plan, and act only if the cluster is still in the state of that plan.

use mews_admin_api::{
    api::{ApplyRemedyRequest, Refusal, RemoveNodeRequest, SetCopiesRequest, StepResp},
    call,
};

use super::{Client, Failure, Json, address::ask_for_own_address, confirm, trust};
use crate::{page::Page, terminal};

pub(super) enum Action {
    ApplyRemedy { problem: String, choice: String },
    RemoveNode { node: String, is_destroyed: bool, is_replaced: bool },
    SetCopies(u16),
}

impl Action {
    fn send(
        &self,
        client: &Client,
        address: Option<String>,
        state: Option<String>,
    ) -> Result<Json<StepResp>, Failure> {
        match self {
            Self::ApplyRemedy { problem, choice } => {
                let problem = problem.clone();
                let request =
                    ApplyRemedyRequest { problem, choice: choice.clone(), address, state };
                client.post(call::ApplyRemedy, &request)
            }
            Self::RemoveNode { node, is_destroyed, is_replaced } => {
                let request = RemoveNodeRequest {
                    node: node.clone(),
                    is_destroyed: *is_destroyed,
                    is_replaced: *is_replaced,
                    address,
                    state,
                };
                client.post(call::RemoveNode, &request)
            }
            Self::SetCopies(copies) => {
                client.post(call::SetCopies, &SetCopiesRequest { copies: *copies, state })
            }
        }
    }
}

/// A plan that the operator has seen.
pub(super) struct Plan {
    action: Action,
    address: Option<String>,
    state: String,
    pub loses_data: bool,
}

impl Plan {
    /// Prints the plan to stderr, because the operator needs it before the question. Only the
    /// result goes to stdout.
    pub fn show(
        client: &Client,
        action: Action,
        mut address: Option<String>,
    ) -> Result<Self, Failure> {
        let mut answer = action.send(client, address.clone(), None);
        if answer.as_ref().is_err_and(|failure| failure.is_refusal(Refusal::NoAddress)) {
            address = Some(ask_for_own_address(client)?);
            answer = action.send(client, address.clone(), None);
        }
        let StepResp { message, loses_data, state, .. } = answer?.parse()?;
        terminal::print_to_stderr(&Page::new().lines(message));
        Ok(Self { action, address, state, loses_data })
    }

    /// The sentence before the confirmation.
    pub fn describe_effect(&self) -> &'static str {
        match self.loses_data {
            true => "This plan may lose data for good",
            false => "Nothing has been changed yet",
        }
    }

    pub fn apply(self, client: &Client) -> Result<Json<StepResp>, Failure> {
        self.action.send(client, self.address, Some(self.state))
    }

    pub fn confirm_and_apply(self, client: &Client, yes: bool) -> Result<Json<StepResp>, Failure> {
        confirm::require_confirmation(yes, self.describe_effect())?;
        self.apply(client)
    }
}

/// Has the operator state that machines are gone for good. `--yes` never does.
pub(super) fn require_destroyed(names: &str) -> Result<(), Failure> {
    if !confirm::can_ask() {
        return Err(Failure::Unconfirmed(format!(
            "Mews cannot tell whether {names} will come back. If so, wait until then; if not, add \
             --destroyed"
        )));
    }
    let question = format!("Mews cannot reach {names}. Destroyed, or otherwise gone for good?");
    if confirm::ask_yes_or_no(&question) { Ok(()) } else { Err(confirm::abort()) }
}

/// What has happened, and the join line if there is one.
pub(super) fn show_result(step: StepResp) -> Page {
    let page = Page::new().lines(step.message);
    match step.invitation {
        Some(invitation) => page.append(trust::show_invitation(&invitation)),
        None => page,
    }
}
