//! Scripts that test the interaction of two features. A scenario names one with `script =`.

use std::time::Duration;

use mews_core::{
    admin,
    effect::{Effect, PeerEffect},
    id::NodeId,
    node::control,
    placement::layout::{Parameters, Redundancy},
    store::{Op, Table},
    table::key,
    view::EncryptionKey,
};

use super::{
    KEY, MILLISECOND, SCRIPT_TIMEOUT, SECOND, ScriptFn, content_of_blocks, release_effects,
    replace_host, send_put, send_request, wait_for_response, writes_object_row,
};
use crate::{
    client::{ClientRequest, TestContent},
    host::{Crash, HttpResponse},
    stress::{SYNC_TIME, Stress},
};

const DAY: Duration = Duration::from_hours(24);
const SMALL: TestContent = TestContent { number: 1_001, len: 21 };

const SET_DEFAULT_RETENTION: ClientRequest = ClientRequest::Configure(
    "object-lock",
    "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
        <Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>30</Days></DefaultRetention></Rule>\
    </ObjectLockConfiguration>",
);

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    Some(match name {
        "correct-a-fast-clock" => correct_a_fast_clock,
        "miss-a-default-retention" => miss_a_default_retention,
        "kill-an-undelete" => kill_an_undelete,
        "kill-a-conditional-write" => kill_a_conditional_write,
        "return-after-joining" => return_after_joining,
        "roll-back-a-start" => roll_back_a_start,
        "remove-the-only-key" => remove_the_only_key,
        "lock-many-versions" => lock_many_versions,
        _ => return None,
    })
}

fn run_for(stress: &mut Stress, time: Duration) -> Result<(), String> {
    stress.run_until(stress.cluster.world.now.after(time))
}

fn wait_for_held_effect(stress: &mut Stress, host: usize) -> Result<(), String> {
    stress.wait_until("nothing is held back", SCRIPT_TIMEOUT, MILLISECOND, |stress| {
        if stress.cluster.hosts[host].held_count() > 0 {
            Ok(())
        } else {
            Err(format!("on host {host}"))
        }
    })
}

fn restart_host(stress: &mut Stress, host: usize) -> Result<(), String> {
    stress.stop_host(host, Crash::Kill);
    release_effects(stress);
    stress.boot(host)?;
    stress.wait_until("a host is not there again", SCRIPT_TIMEOUT, MILLISECOND, Stress::check_mesh)
}

fn read_version_id(response: &HttpResponse) -> Result<String, String> {
    response.header("x-amz-version-id").ok_or_else(|| "an answer has no version".to_owned())
}

fn correct_a_fast_clock(stress: &mut Stress) -> Result<(), String> {
    stress.cluster.hosts[2].back_up_database();
    stress.stop_host(2, Crash::Power);
    stress.cluster.hosts[2].restore_backup(&mut stress.cluster.world);
    stress.cluster.hosts[2].set_skew(8 * 3_600_000);
    stress.boot(2)?;
    run_for(stress, 20 * SECOND)?;
    stress.cluster.hosts[2].set_skew(0);
    run_for(stress, 300 * SECOND)?;
    stress.stop_host(1, Crash::Kill);
    stress.expect_status(0, &ClientRequest::PutIfAbsent(KEY.to_owned(), SMALL), 200).map(drop)
}

fn miss_a_default_retention(stress: &mut Stress) -> Result<(), String> {
    stress.cluster.hosts[1].set_skew(-60_000);
    run_for(stress, 5 * SECOND)?;
    stress.stop_host(2, Crash::Kill);
    stress.expect_status(1, &SET_DEFAULT_RETENTION, 200)?;
    stress.boot(2)?;
    let mut versions = Vec::new();
    for _ in 0..120 {
        let response = stress.call(2, &ClientRequest::PutWithChecksum(KEY.to_owned()))?;
        if response.head.status == 200 {
            versions.push(read_version_id(&response)?);
        }
        run_for(stress, 100 * MILLISECOND)?;
    }
    if versions.is_empty() {
        return Err("no write has succeeded".to_owned());
    }
    for id in versions {
        stress.expect_status(0, &ClientRequest::DeleteVersion(KEY.to_owned(), id), 403)?;
    }
    Ok(())
}

fn kill_an_undelete(stress: &mut Stress) -> Result<(), String> {
    stress.expect_status(0, &ClientRequest::Put(KEY.to_owned(), SMALL), 200)?;
    let marker =
        read_version_id(&stress.expect_status(0, &ClientRequest::Delete(KEY.to_owned()), 204)?)?;
    // The tombstone in the object's own row is collected meanwhile.
    stress.idle_for_days()?;
    stress.cluster.hosts[0].hold_effects(Some(writes_current_row));
    stress.send(0, &ClientRequest::DeleteVersion(KEY.to_owned(), marker));
    wait_for_held_effect(stress, 0)?;
    restart_host(stress, 0)?;
    run_for(stress, SYNC_TIME)?;
    stress.converge()?;
    stress.read_listed_versions()
}

fn writes_current_row(effect: &Effect, _: NodeId) -> bool {
    let Effect::At(_, PeerEffect::Commit(batch)) = effect else { return false };
    let is_current = |op: &Op| {
        matches!(op, Op::Merge { table: Table::Object, key, .. }
            if !key::is_version(key))
    };
    batch.ops.iter().any(is_current)
}

fn kill_a_conditional_write(stress: &mut Stress) -> Result<(), String> {
    let create = ClientRequest::PutIfAbsent(KEY.to_owned(), SMALL);
    stress.cluster.hosts[0].hold_effects(Some(|effect, _| writes_object_row(effect)));
    stress.send(0, &create);
    wait_for_held_effect(stress, 0)?;
    restart_host(stress, 0)?;
    run_for(stress, 5 * SECOND)?;
    // The proposal was accepted, so the next writer completes it.
    stress.expect_status(1, &create, 412)?;
    stress.expect_status(2, &ClientRequest::Get(KEY.to_owned()), 200).map(drop)
}

/// Gives roles to the first `count` of three hosts, and stores a copy on each. Returns the version
/// of the layout.
fn resize_cluster(stress: &mut Stress, count: u16) -> Result<u64, String> {
    let parameters =
        Parameters { replication: count, redundancy: Redundancy::Maximum, ..Parameters::default() };
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(0, |lineage| {
        lineage.stage_parameters(parameters, now).map_err(|error| error.to_string())
    })?;
    stress.members = (0..usize::from(count)).collect();
    let mut roles = Vec::new();
    for host in 0..3 {
        let role = stress.members.contains(&host).then(|| stress.random_role(host, false));
        roles.push((stress.cluster.hosts[host].node, role));
    }
    stress.apply_roles(0, roles, false)
}

fn return_after_joining(stress: &mut Stress) -> Result<(), String> {
    resize_cluster(stress, 3)?;
    stress.wait_for_one_layout()?;
    let written = send_put(stress, 0, content_of_blocks(stress, 3));
    wait_for_response(stress, written)?;
    run_for(stress, 2 * SECOND)?;
    stress.stop_host(2, Crash::Kill);
    let version = resize_cluster(stress, 2)?;
    // A node counts as dead only after this long.
    run_for(stress, 90 * SECOND)?;
    let nodes = vec![stress.cluster.hosts[2].node];
    stress.cluster.control(0, control::SkipDead { version, nodes, missing_data: false })?;
    stress.wait_for_one_layout()?;
    stress.retry_until_ok(&ClientRequest::Delete(KEY.to_owned()))?;
    stress.idle_for_days()?;
    stress.boot(2)?;
    run_for(stress, 5 * SECOND)?;
    resize_cluster(stress, 3)?;
    stress.wait_for_one_layout()?;
    run_for(stress, SYNC_TIME)?;
    stress.read_all()
}

fn roll_back_a_start(stress: &mut Stress) -> Result<(), String> {
    stress.retry_until_ok(&ClientRequest::Put(KEY.to_owned(), SMALL))?;
    run_for(stress, SECOND)?;
    stress.stop_host(2, Crash::Kill);
    let image = stress.cluster.hosts[2].snapshot_disks();
    stress.boot(2)?;
    run_for(stress, 8 * SECOND)?;
    stress.stop_host(1, Crash::Kill);
    stress.retry_until_ok(&ClientRequest::Put(
        KEY.to_owned(),
        TestContent { number: 1_002, len: 22 },
    ))?;
    stress.stop_host(2, Crash::Kill);
    stress.cluster.hosts[2].roll_back(&mut stress.cluster.world, image);
    // No running host has the second write.
    stress.stop_host(0, Crash::Kill);
    stress.boot(2)?;
    stress.boot(1)?;
    for host in [1, 2].repeat(10) {
        run_for(stress, SECOND)?;
        let read = send_request(stress, host, ClientRequest::Get(KEY.to_owned()));
        wait_for_response(stress, read)?;
    }
    stress.heal_faults()
}

fn remove_the_only_key(stress: &mut Stress) -> Result<(), String> {
    let give_key = |stress: &mut Stress, host: usize| {
        stress.cluster.hosts[host].set_keys(vec![EncryptionKey::new([9; 32])]);
        restart_host(stress, host)
    };
    // Whether host 0 may be shut down, and whether the cluster is healthy.
    let drained_and_healthy = |stress: &Stress| {
        let status = stress.cluster.hosts[1].status(&stress.cluster.world)?;
        let removed = status.nodes.iter().find(|node| node.id == stress.cluster.hosts[0].node)?;
        Some((
            status.is_drained(removed),
            admin::is_healthy(&status, stress.plan.options.config.consistency),
        ))
    };
    give_key(stress, 0)?;
    stress.retry_until_ok(&ClientRequest::ENABLE_ENCRYPTION)?;
    stress.retry_until_ok(&ClientRequest::PutWithChecksum(KEY.to_owned()))?;
    replace_host(stress, 0, 1)?;
    for has_key in [false, true] {
        if has_key {
            give_key(stress, 1)?;
        }
        run_for(stress, SYNC_TIME)?;
        if drained_and_healthy(stress) != Some((has_key, has_key)) {
            return Err(format!(
                "host 1 has the key: {has_key}; drained and healthy: {:?}",
                drained_and_healthy(stress)
            ));
        }
    }
    stress.expect_status(1, &ClientRequest::Get(KEY.to_owned()), 200).map(drop)
}

fn lock_many_versions(stress: &mut Stress) -> Result<(), String> {
    stress.retry_until_ok(&SET_DEFAULT_RETENTION)?;
    // The lifecycle rules match its locked versions, too, and it sorts before the other expiring
    // objects.
    let locked = ClientRequest::PutWithChecksum("expiring/0".to_owned());
    (0..1500).try_for_each(|_| stress.retry_until_ok(&locked))?;
    stress.cluster.skip_time(3 * DAY);
    stress.wait_for_expiry()
}
