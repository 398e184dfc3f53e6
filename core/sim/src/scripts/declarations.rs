//! A survivor loses its power while the operator declares other nodes destroyed.

use mews_core::{
    admin_api::call::Call,
    effect::{Effect, PeerEffect},
    id::NodeId,
    store::{Op, Table},
    table::names::MetaKey,
};
use serde_json::{Value, json};

use super::{
    MILLISECOND, SCRIPT_TIMEOUT, SECOND, Script, ScriptFn, THREE_HOSTS, release_effects,
    run_script, sites::wait,
};
use crate::{
    host::{Crash, SentRequest},
    stress::Stress,
};

const SURVIVOR: usize = 2;

const ONE_COPY: &[(&str, &str)] =
    &[("replication", "1"), ("hosts", "3"), ("zones", "1"), ("gateways", "0"), ("spare", "0")];

#[test]
#[ignore = "left to .ci/run"]
fn declaration_that_stops_halfway_raises_its_warning() {
    let scripts: [(_, ScriptFn); 4] = [
        (ONE_COPY, |it| interrupt(it, &[0], Call::RecoverClusterLayout, "data-loss")),
        (ONE_COPY, |it| interrupt(it, &[0], Call::RemoveNode, "data-loss")),
        (THREE_HOSTS, |it| {
            interrupt(it, &[0, 1], Call::RecoverClusterLayout, "recent-writes-lost")
        }),
        (THREE_HOSTS, |it| interrupt(it, &[0, 1], Call::RemoveNode, "recent-writes-lost")),
    ];
    let run = |((lines, run), seed)| run_script(Script { lines, run }, seed, None);
    let errors: Vec<String> = scripts.into_iter().zip(1..).filter_map(run).collect();
    assert!(errors.is_empty(), "{errors:#?}");
}

/// Cuts the power as soon as the layout without the `lost` hosts is in use.
fn interrupt(stress: &mut Stress, lost: &[usize], call: Call, code: &str) -> Result<(), String> {
    wait(stress, 30 * SECOND)?;
    lost.iter().for_each(|host| stress.stop_host(*host, Crash::Power));
    wait(stress, 90 * SECOND)?;
    let request = plan_declaration(stress, lost, call)?;
    let read_version = |it: &Stress| it.cluster.hosts[SURVIVOR].view().map(|it| it.ring.version());
    let old_version = read_version(stress);
    let check_applied = |stress: &Stress| match read_version(stress) > old_version {
        true => Ok(()),
        false => Err("the old layout is in use".to_owned()),
    };
    stress.cluster.hosts[SURVIVOR].hold_effects(Some(records_loss));
    stress.send_as_is(SURVIVOR, SentRequest::for_admin(call, "", &request));
    wait(stress, SECOND)?;
    // Release the record of the loss only if the layout waits for it. Otherwise the power fails
    // without the record, and the check finds that bug.
    if check_applied(stress).is_err() {
        release_effects(stress);
    }
    stress.wait_until(
        "the declaration is not applied",
        SCRIPT_TIMEOUT,
        MILLISECOND,
        check_applied,
    )?;
    if !has_problem_after_power_cut(stress, code)? {
        return Err(format!("{call:?} has raised no {code}"));
    }
    let acceptance = json!({ "warning": "loss" });
    stress.call_admin(SURVIVOR, Call::ConfirmNodeWarning, "node=self", &acceptance)?;
    if has_problem_after_power_cut(stress, code)? {
        return Err(format!("{code} has returned after its acceptance"));
    }
    Ok(())
}

/// The request that loses data. `RemoveNode` names one node, so it declares the others first.
fn plan_declaration(stress: &mut Stress, lost: &[usize], call: Call) -> Result<Value, String> {
    let nodes: Vec<_> =
        lost.iter().map(|host| stress.cluster.hosts[*host].node.to_string()).collect();
    if call == Call::RecoverClusterLayout {
        let plan = stress.call_admin(SURVIVOR, call, "", &json!({ "lostNodes": nodes }))?;
        return Ok(json!({ "lostNodes": nodes, "version": plan["version"] }));
    }
    let mut request = Value::Null;
    for node in nodes {
        if !request.is_null() {
            stress.call_admin(SURVIVOR, call, "", &request)?;
        }
        request = json!({ "node": node, "isDestroyed": true });
        request["state"] = stress.call_admin(SURVIVOR, call, "", &request)?["state"].take();
    }
    Ok(request)
}

fn has_problem_after_power_cut(stress: &mut Stress, code: &str) -> Result<bool, String> {
    stress.stop_host(SURVIVOR, Crash::Power);
    release_effects(stress);
    stress.boot(SURVIVOR)?;
    wait(stress, 10 * SECOND)?;
    let status = stress.call_admin(SURVIVOR, Call::GetClusterStatus, "", &Value::Null)?;
    let problems = status["problems"].as_array().ok_or("the status has no problems")?;
    Ok(problems.iter().any(|problem| problem["code"] == code))
}

fn records_loss(effect: &Effect, _: NodeId) -> bool {
    let Effect::At(_, PeerEffect::Commit(batch)) = effect else { return false };
    let records = [MetaKey::Loss.bytes(), MetaKey::GivenUp.bytes()];
    let is_record = |op: &Op| {
        let Op::Merge { table: Table::Meta, key, .. } = op else { return false };
        records.contains(&&key[..])
    };
    batch.ops.iter().any(is_record)
}
