//! The calls that first show a plan, and then act on it.

use mews_core::admin_api::{
    api::{ChoiceResp, RemedyResp, StepResp},
    call::Call,
};
use serde_json::{Value, json};

use super::Operator;
use crate::{fault::PlantedFault, stress::Refused};

/// A step that the operator has seen, and may take.
pub(super) struct Plan {
    pub host: usize,
    call: Call,
    request: Value,
    pub shown: StepResp,
    /// The keys in the full list to which the plan refers, if the operator has read that list.
    listed_keys: Vec<String>,
}

impl Plan {
    pub(super) fn names_key(&self, key: &str) -> bool {
        let lines = self.shown.message.iter();
        let mut words = lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric()));
        words.any(|word| word == key) || self.listed_keys.iter().any(|listed| listed == key)
    }
}

impl Operator<'_> {
    fn call_step(&mut self, host: usize, call: Call, body: &Value) -> Result<StepResp, Refused> {
        let answer = self.stress.try_admin(host, call, "", body).map(|answer| {
            serde_json::from_value::<StepResp>(answer).expect("an answer has the type of its call")
        });
        let outcome = match &answer {
            Ok(step) => format!("{} Loses data: {}.", step.message.join(" "), step.loses_data),
            Err(refused) => format!("refused: {}", refused.message),
        };
        self.record(&format!("calls {} at host {host} with {body}: {outcome}", call.name()));
        answer
    }

    pub(super) fn plan_step(
        &mut self,
        host: usize,
        call: Call,
        request: Value,
    ) -> Result<Plan, Refused> {
        let shown = self.call_step(host, call, &request)?;
        Ok(Plan { host, call, request, shown, listed_keys: Vec::new() })
    }

    pub(super) fn plan_choice(
        &mut self,
        host: usize,
        remedy: &RemedyResp,
        choice: &ChoiceResp,
    ) -> Result<Plan, Refused> {
        let request = json!({ "problem": remedy.problem, "choice": choice.id });
        self.plan_step(host, Call::ApplyRemedy, request)
    }

    /// A plan shows only the first page of held rows. Before a deletion, the operator reads the
    /// others with the command that the plan names. Returns false if a page was refused.
    pub(super) fn read_full_list(&mut self, plan: &mut Plan, choice: &ChoiceResp) -> bool {
        let refers_to_list = |line: &String| line.starts_with("There are more; `mews node held ");
        if !plan.shown.loses_data || !plan.shown.message.iter().any(refers_to_list) {
            return true;
        }
        let node = choice.nodes.first().expect("a choice about held rows names their node");
        let (objects, is_complete) = self.list_held_objects(plan.host, node);
        plan.listed_keys = objects.into_iter().map(|object| object.key).collect();
        is_complete
    }

    pub(super) fn take_step(&mut self, plan: &Plan) -> Result<StepResp, Refused> {
        if self.stress.plan.options.fault == Some(PlantedFault::IdleRemedy) {
            return Ok(StepResp { applied: true, ..plan.shown.clone() });
        }
        let mut request = plan.request.clone();
        request["state"] = plan.shown.state.as_str().into();
        self.call_step(plan.host, plan.call, &request)
    }

    /// Both halves at once. `None` if either is refused.
    pub(super) fn run_step(&mut self, host: usize, call: Call, request: Value) -> Option<StepResp> {
        let plan = self.plan_step(host, call, request).ok()?;
        self.take_step(&plan).ok()
    }
}
