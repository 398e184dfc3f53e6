//! Two sites, of which the primary one is lost. A scenario names the script with `script =`.

use std::time::Duration;

use mews_core::{
    id::ClusterId,
    job::keep::{self, KeepRequest},
    placement::layout::Parameters,
    task::Task,
};

use super::{
    SCRIPT_TIMEOUT, SECOND, Script, ScriptFn, content_of_blocks, is_block_fetch, partition_hosts,
    release_effects,
};
use crate::{
    client::{ClientRequest, TestContent},
    host::Crash,
    stress::Stress,
};

const PRIMARY: [usize; 2] = [0, 2];
const SITE: [usize; 2] = [1, 3];
const KEYS: u64 = 6;

/// Longer than both delays of a deletion, and than the rounds after which a site releases its old
/// data.
const PAST_DELETION: Duration = Duration::from_mins(7);

pub(crate) const LOST_PRIMARY_ZONE: Script = Script {
    lines: &[
        ("replication", "3"),
        ("hosts", "4"),
        ("zones", "2"),
        ("gateways", "0"),
        ("spare", "0"),
        ("events", "no"),
    ],
    run: lose_the_primary_zone,
};

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    (name == "lose-the-primary-zone").then_some(lose_the_primary_zone)
}

/// Objects are overwritten and deleted during a cut. Their rows then reach the other site, and
/// their blocks do not.
fn lose_the_primary_zone(stress: &mut Stress) -> Result<(), String> {
    set_primary_zone(stress, "zone-0")?;
    let len = content_of_blocks(stress, 3).len;
    let content =
        |key: u64, version: u64| TestContent { number: 2 * (1_000 + 10 * key + version), len };
    let name = |key: u64| format!("kept/{key}");
    let is_deleted = |key: u64| key.is_multiple_of(3);
    for key in 0..KEYS {
        stress.expect_status(0, &ClientRequest::Put(name(key), content(key, 0)), 200)?;
    }
    wait(stress, 10 * SECOND)?;
    partition_hosts(stress, &PRIMARY, &SITE);
    // Waits for hanging connections to time out.
    wait(stress, 60 * SECOND)?;
    for key in 0..KEYS {
        if is_deleted(key) {
            stress.expect_status(0, &ClientRequest::Delete(name(key)), 204)?;
            continue;
        }
        for version in 1..3 {
            stress.expect_status(0, &ClientRequest::Put(name(key), content(key, version)), 200)?;
        }
    }
    let cut = stress.rng.pick(&[0, 90]) * SECOND;
    wait(stress, cut)?;
    SITE.iter().for_each(|host| stress.cluster.hosts[*host].hold_effects(Some(is_block_fetch)));
    stress.cluster.net.heal(&mut stress.cluster.world);
    wait(stress, PAST_DELETION)?;
    PRIMARY.iter().for_each(|host| stress.stop_host(*host, Crash::Power));
    stress.stop_host(SITE[1], Crash::Kill);
    release_effects(stress);
    stress.boot(SITE[1])?;
    wait(stress, 60 * SECOND)?;
    let lost = PRIMARY.map(|host| stress.cluster.hosts[host].node);
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(SITE[0], |lineage| {
        let draft = lineage.draft_without(lost.to_vec());
        let applied = draft.and_then(|draft| lineage.apply(draft, ClusterId([7; 16]), now));
        applied.map(drop).map_err(|error| error.to_string())
    })?;
    stress.members = SITE.to_vec();
    stress.wait_for_layout(3, 5 * SCRIPT_TIMEOUT, SECOND)?;
    wait(stress, PAST_DELETION)?;
    for key in (0..KEYS).filter(|key| is_deleted(*key)) {
        stress.expect_status(SITE[0], &ClientRequest::Get(name(key)), 404)?;
    }
    submit_request(stress, KeepRequest::Restore(None))?;
    for key in 0..KEYS {
        let found = stress.expect_status(SITE[0], &ClientRequest::Get(name(key)), 200)?;
        if (0..3).all(|version| found.body != content(key, version).bytes()) {
            return Err(format!("{} has neither old nor new contents", name(key)));
        }
    }
    Ok(())
}

pub(super) fn wait(stress: &mut Stress, time: Duration) -> Result<(), String> {
    stress.run_until(stress.cluster.world.now.after(time))
}

pub(super) fn set_primary_zone(stress: &mut Stress, zone: &str) -> Result<(), String> {
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(0, |lineage| {
        let parameters =
            Parameters { primary_zone: Some(zone.to_owned()), ..Parameters::default() };
        lineage.stage_parameters(parameters, now).map_err(|error| error.to_string())?;
        let applied =
            lineage.draft().and_then(|draft| lineage.apply(draft, ClusterId([7; 16]), now));
        applied.map(drop).map_err(|error| error.to_string())
    })?;
    stress.wait_for_layout(2, 5 * SCRIPT_TIMEOUT, SECOND)
}

/// As `mews kept` does.
fn submit_request(stress: &mut Stress, request: KeepRequest) -> Result<(), String> {
    for host in SITE {
        let view = stress.cluster.hosts[host].view().ok_or("it is down")?;
        let task = Task::new("operator", stress.rng.seed(), view, |cx| async move {
            keep::submit_request(&cx, request).await.expect("the first request is accepted");
        });
        stress.cluster.start_task(host, task);
    }
    wait(stress, 10 * SECOND)
}
