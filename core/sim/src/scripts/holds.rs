//! Daily snapshots over days, made by the job alone. A scenario names the script with `script =`.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use mews_core::{admin_api::call::Call, date::to_iso8601, node::control, time::Instant};
use serde_json::json;

use super::{SECOND, Script, ScriptFn, content_of_blocks, replace_host, sites::wait};
use crate::{
    client::{BUCKET, ClientRequest, TestContent},
    export::export_objects,
    host::{Crash, Host},
    planted::{EXPORTS_WHOLE, FITS_WITH_HOLDS},
    stress::{SYNC_TIME, Stress, holds::DAY},
};

const KEYS: u64 = 12;

const HOUR: Duration = Duration::from_hours(1);

/// A write may be refused for this long until held blocks have yielded. The scenarios delay
/// deletions for longer.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(150);

type Objects = BTreeMap<String, TestContent>;

pub(crate) const SMALL_DISK: Script = Script {
    lines: &[
        ("daily_snapshots", "yes"),
        ("replication", "1"),
        ("hosts", "1"),
        ("gateways", "0"),
        ("spare", "0"),
        ("versions", "no"),
        ("block_size", "4096"),
        ("data_dirs", "1"),
    ],
    run: fill_small_disks,
};

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    match name {
        "undo-a-deletion" => Some(undo_deletion),
        "fill-small-disks" => Some(fill_small_disks),
        "declare-a-week-late" => Some(declare_a_week_late),
        _ => None,
    }
}

/// All objects are deleted or overwritten. For four days, whatever happens to the hosts, an export
/// brings them back.
fn undo_deletion(stress: &mut Stress) -> Result<(), String> {
    stress.waits_for_days = true;
    let objects = write_objects(stress, 0, Duration::ZERO)?;
    wait(stress, SYNC_TIME)?;
    let written_at = stress.cluster.world.now;
    pass_time(stress, DAY)?;
    let quiet_time = stress.rng.pick(&[Duration::ZERO, 12 * HOUR, 23 * HOUR]);
    pass_time(stress, quiet_time)?;
    let deleted_at = stress.cluster.world.now;
    write_objects(stress, 1, Duration::ZERO)?;
    for key in objects.keys().step_by(2) {
        stress.expect_status(0, &ClientRequest::Delete(key.clone()), 204)?;
    }
    let mut mishaps: Vec<ScriptFn> =
        vec![cut_power, set_clock_ahead, set_clock_back, replace_member, cut_power];
    // With its waits, each step takes a little longer.
    let step = (4 * DAY - 6 * HOUR) / 5;
    while !mishaps.is_empty() {
        let mishap = mishaps.swap_remove(stress.rng.index(mishaps.len()));
        mishap(stress)?;
        pass_time(stress, step)?;
        check_export(stress, &objects, written_at..deleted_at)?;
    }
    let rest = deleted_at.after(4 * DAY - SYNC_TIME).since(stress.cluster.world.now);
    pass_time(stress, rest)?;
    check_export(stress, &objects, written_at..deleted_at)?;
    stress.wait_for_end_of_holds()?;
    stress.check_offers();
    Ok(())
}

/// Two of three hosts burn after an overwrite. A week later, the layout that declares them lost
/// brings the agreed time back, and no node reports a problem yet. The earlier contents must stay.
fn declare_a_week_late(stress: &mut Stress) -> Result<(), String> {
    stress.waits_for_days = true;
    write_objects(stress, 0, Duration::ZERO)?;
    wait(stress, SYNC_TIME)?;
    pass_time(stress, DAY)?;
    let since = to_iso8601(stress.cluster.world.true_time());
    wait(stress, SECOND)?;
    write_objects(stress, 1, Duration::ZERO)?;
    wait(stress, SYNC_TIME)?;
    pass_time(stress, DAY)?;
    for host in [1, 2] {
        stress.stop_host(host, Crash::Kill);
    }
    for _ in 0..7 {
        pass_time(stress, DAY)?;
    }
    let files = stress.cluster.hosts[0].list_block_files(None).len();
    let status = stress.cluster.hosts[0].status(&stress.cluster.world).ok_or("it is down")?;
    let lost = [1, 2].map(|host| stress.cluster.hosts[host].node);
    let draft = status.lineage.draft_without(lost.into_iter().collect());
    stress.cluster.control(0, control::Apply(draft.map_err(|error| error.to_string())?))?;
    wait(stress, SYNC_TIME)?;
    let left = stress.cluster.hosts[0].list_block_files(None).len();
    if left < files {
        return Err(format!("the declaration has left {left} of {files} block files"));
    }
    let request = json!({ "bucket": BUCKET, "since": since, "dryRun": true });
    let plan = stress.call_admin(0, Call::UndoDeletions, "", &request)?;
    if plan["overwritten"]["objects"] != KEYS {
        return Err(format!("the undo lacks earlier contents: {plan}"));
    }
    Ok(())
}

/// Suspends the hosts for this time, and then lets them do the work that has become due.
fn pass_time(stress: &mut Stress, time: Duration) -> Result<(), String> {
    stress.cluster.skip_time(time);
    wait(stress, SYNC_TIME)
}

fn cut_power(stress: &mut Stress) -> Result<(), String> {
    restart_hosts(stress, Crash::Power)
}

fn restart_hosts(stress: &mut Stress, how: Crash) -> Result<(), String> {
    let count = stress.cluster.hosts.len();
    (0..count).for_each(|host| stress.stop_host(host, how));
    (0..count).try_for_each(|host| stress.boot(host))
}

fn set_clock_ahead(stress: &mut Stress) -> Result<(), String> {
    let days = stress.rng.pick(&[2, 7, 400]);
    run_with_wrong_clock(stress, days)
}

fn set_clock_back(stress: &mut Stress) -> Result<(), String> {
    let days = stress.rng.pick(&[-2, -7, -400]);
    run_with_wrong_clock(stress, days)
}

fn run_with_wrong_clock(stress: &mut Stress, days: i64) -> Result<(), String> {
    let host = stress.rng.pick(&stress.members);
    stress.cluster.world.stats.skews += 1;
    stress.add_trace_line(&format!("the clock of host {host} is off by {days} days"));
    stress.cluster.hosts[host].set_skew(days * 24 * 3_600_000);
    wait(stress, SYNC_TIME)?;
    stress.cluster.hosts[host].set_skew(0);
    Ok(())
}

/// The former holder gives up its references, and must keep the blocks.
fn replace_member(stress: &mut Stress) -> Result<(), String> {
    let spare = stress.cluster.hosts.len() - 1;
    if stress.members.contains(&spare) {
        return Ok(());
    }
    // Not the first, at which the script changes the layout.
    let leaves = stress.members.pop().ok_or("there is no member")?;
    replace_host(stress, leaves, spare)?;
    stress.members.push(spare);
    stress.cluster.world.stats.layouts += 1;
    stress.wait_for_one_layout()
}

/// Each host must still offer a snapshot from this time, and together they must have all objects.
fn check_export(
    stress: &mut Stress,
    objects: &Objects,
    time: Range<Instant>,
) -> Result<(), String> {
    stress.check_offers();
    let hosts = &stress.cluster.hosts;
    let hours = stress.cluster.world.now.since(time.end).as_secs() / 3600;
    let describe = |reason| format!("{EXPORTS_WHOLE}: {hours} hours after the deletion, {reason}");
    let find_snapshot = |host: &Host| {
        let rows = host.find_offer(&stress.cluster.world, &time);
        rows.ok_or_else(|| format!("host {} offers none", host.number))
    };
    let replicas: Result<Vec<_>, String> = hosts.iter().map(find_snapshot).collect();
    let load_block = |block| {
        let bytes = hosts.iter().find_map(|host| host.read_sound_file(block));
        bytes.ok_or_else(|| format!("no host has {block:?}"))
    };
    let exported = export_objects(&replicas.map_err(describe)?, &[], &load_block);
    for (key, content) in objects {
        let found = exported.iter().find(|object| object.key == *key);
        match found.map(|object| &object.content) {
            Some(Ok(bytes)) if *bytes == content.bytes() => {}
            Some(Ok(_)) => return Err(describe(format!("{key} has other bytes"))),
            Some(Err(error)) => return Err(describe(format!("{key} fails: {error}"))),
            None => return Err(describe(format!("{key} is missing"))),
        }
    }
    Ok(())
}

/// All objects are overwritten each day. The disks have room for two generations of them, and holds
/// would keep six.
fn fill_small_disks(stress: &mut Stress) -> Result<(), String> {
    stress.waits_for_days = true;
    let generation_len = KEYS * content_of_blocks(stress, 4).len as u64;
    for host in 0..stress.cluster.hosts.len() {
        let percent = stress.rng.range(240, 330);
        stress.cluster.hosts[host].disk().mem.set_capacity(generation_len * percent / 100);
    }
    let mut has_held_after_yield = false;
    for generation in 0..6 {
        let written = write_objects(stress, generation, RELEASE_TIME_MAX);
        written.map_err(|error| format!("{FITS_WITH_HOLDS}: on day {generation}, {error}"))?;
        if stress.rng.one_in(3) {
            // After a power failure, the simulated disk has files again that were deleted days ago,
            // with or without holds.
            restart_hosts(stress, Crash::Kill)?;
        }
        // Each holder must also get the blocks that it has refused.
        wait(stress, SYNC_TIME)?;
        stress.converge().map_err(|error| format!("{FITS_WITH_HOLDS}: {error}"))?;
        let world = &stress.cluster.world;
        let yields: Vec<bool> =
            stress.cluster.hosts.iter().map(|host| host.reports_yield(world)).collect();
        // After this day, the delays of the deletions are over, so only a hold keeps a block
        // without references.
        pass_time(stress, DAY)?;
        for (held, has_yielded) in stress.list_unreferenced_blocks()?.iter().zip(yields) {
            has_held_after_yield |= has_yielded && !held.is_empty();
        }
    }
    if !has_held_after_yield {
        return Err("no host has both yielded and kept some held blocks".to_owned());
    }
    stress.switch_holds_off()?;
    // Without holds, no write is refused.
    for generation in 6..8 {
        // Both delays of a deletion.
        wait(stress, 2 * SYNC_TIME)?;
        write_objects(stress, generation, Duration::ZERO)?;
    }
    Ok(())
}

/// Writes other bytes to each key. The client repeats a refused write for this time.
fn write_objects(
    stress: &mut Stress,
    generation: u64,
    retry_time: Duration,
) -> Result<Objects, String> {
    let mut objects = Objects::new();
    for number in 0..KEYS {
        let key = format!("daily/{number}");
        // Even numbers do not compress.
        let number = 2 * (1_000 + generation * KEYS + number);
        let content = TestContent { number, ..content_of_blocks(stress, 4) };
        let put = ClientRequest::Put(key.clone(), content);
        let end = stress.cluster.world.now.after(retry_time);
        while let Err(refusal) = stress.expect_status(0, &put, 200) {
            if stress.cluster.world.now >= end {
                return Err(refusal);
            }
            wait(stress, SECOND)?;
        }
        objects.insert(key, content);
    }
    Ok(objects)
}
