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
}

impl Plan {
    pub(super) fn names_key(&self, key: &str) -> bool {
        let lines = self.shown.message.iter();
        lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric())).any(|word| word == key)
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
        Ok(Plan { host, call, request, shown })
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
