//! A store grows from one node to three, and the first node dies while most blocks are still only
//! there.

use mews_core::{
    id::ClusterId,
    placement::layout::{CAPACITY_MIN, Parameters},
    problem::code,
};

use super::{SCRIPT_TIMEOUT, SECOND, Script, content_of_blocks, is_block_fetch, release_effects};
use crate::{client::ClientRequest, host::Crash, stress::Stress};

pub(crate) const EARLY_DEATH: Script = Script {
    lines: &[("replication", "1"), ("hosts", "1"), ("gateways", "0"), ("spare", "2")],
    run: lose_the_first_of_three,
};

pub(crate) fn lose_the_first_of_three(stress: &mut Stress) -> Result<(), String> {
    let content = content_of_blocks(stress, 3);
    stress.retry_until_ok(&ClientRequest::Put("key/0".to_owned(), content))?;
    for host in &mut stress.cluster.hosts[1..] {
        host.hold_effects(Some(is_block_fetch));
    }
    let roles = [1, 2]
        .map(|host| (stress.cluster.hosts[host].node, stress.build_role(host, Some(CAPACITY_MIN))));
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(0, |lineage| {
        for (node, role) in roles {
            lineage.stage_role(node, Some(role), now).map_err(|error| error.to_string())?;
        }
        lineage.stage_parameters(Parameters::default(), now).map_err(|error| error.to_string())?;
        let applied =
            lineage.draft().and_then(|draft| lineage.apply(draft, ClusterId([7; 16]), now));
        applied.map(drop).map_err(|error| error.to_string())
    })?;
    watch_claims(stress, 20)?;
    stress.wait_for_layout(2, SCRIPT_TIMEOUT, SECOND)?;
    stress.stop_host(0, Crash::Kill);
    watch_claims(stress, 40)?;
    let status = stress.cluster.hosts[1].status(&stress.cluster.world).ok_or("it is down")?;
    if !status.list_problems().iter().any(|problem| problem.is(code::UNREACHABLE_BLOCKS)) {
        return Err(format!("the status hides the loss: {:?}", status.list_problems()));
    }
    // Once the blocks are copied, the status must say so.
    release_effects(stress);
    stress.boot(0)?;
    stress.wait_until("three copies are not claimed", 5 * SCRIPT_TIMEOUT, SECOND, |stress| {
        stress.check_copy_claims(1)?;
        let status = stress.cluster.hosts[1].status(&stress.cluster.world).ok_or("it is down")?;
        let claim = status.assess();
        if claim.complete_copies == (3, 3) { Ok(()) } else { Err(format!("{claim:?}")) }
    })
}

fn watch_claims(stress: &mut Stress, seconds: u32) -> Result<(), String> {
    for _ in 0..2 * seconds {
        stress.run_until(stress.cluster.world.now.after(SECOND / 2))?;
        (0..3).try_for_each(|host| stress.check_copy_claims(host))?;
    }
    Ok(())
}
