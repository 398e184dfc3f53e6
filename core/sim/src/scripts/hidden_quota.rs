//! A data disk that reports more room than it has, as under a btrfs quota or in a pool.
//!
//! A refusal must be named for as long as it lasts. A short one must cost no deleted data, and
//! deletions must end a lasting one.

use mews_core::{
    block::refusal::{CONFIRMATION_TIME, TRIAL_INTERVAL},
    problem::{Problem, code},
};

use super::{SECOND, content_of_blocks, sites::wait};
use crate::{
    client::{ClientRequest, TestContent},
    disk::DirFault,
    host::Crash,
    stress::{SYNC_TIME, Stress, holds::DAY},
};

/// The quota has room for about this many objects.
const OBJECTS_MAX: u64 = 24;

const BLOCKS_PER_OBJECT: usize = 4;

pub(super) fn fill_hidden_quota(stress: &mut Stress) -> Result<(), String> {
    stress.waits_for_days = true;
    let object_len = content_of_blocks(stress, BLOCKS_PER_OBJECT).len as u64;
    stress.cluster.hosts[0].disk().set_hidden_quota(OBJECTS_MAX * object_len);
    (0..8).try_for_each(|number| put_object(stress, number, 200))?;
    pass_day(stress)?;
    (0..4).try_for_each(|number| delete_object(stress, number))?;
    pass_day(stress)?;
    refuse_briefly(stress)?;

    // The first refusal purges the deleted objects, and the second one finds nothing to purge.
    let mut next = 9;
    for is_final in [false, true] {
        while put_object(stress, next, 200).is_ok() {
            next += 1;
            if next > 2 * OBJECTS_MAX {
                return Err("the quota refuses nothing".to_owned());
            }
        }
        wait(stress, CONFIRMATION_TIME + 3 * TRIAL_INTERVAL)?;
        let problem = find_full_disk(stress)?;
        if problem.as_ref().is_some_and(|it| it.advice.contains("quota")) != is_final {
            return Err(format!("after {next} uploads, the problem of the disk is {problem:?}"));
        }
    }
    if stress.rng.one_in(2) {
        stress.stop_host(0, Crash::Kill);
        stress.boot(0)?;
        wait(stress, TRIAL_INTERVAL)?;
    }
    (4..next).try_for_each(|number| delete_object(stress, number))?;
    pass_day(stress)?;
    // After a restart, only this upload shows the node its quota.
    if put_object(stress, next, 200).is_err() {
        wait(stress, CONFIRMATION_TIME + 3 * TRIAL_INTERVAL)?;
        put_object(stress, next, 200)?;
    }
    if let Some(problem) = find_full_disk(stress)? {
        return Err(format!("the deletions have not ended {problem:?}"));
    }
    stress.cluster.hosts[0].disk().set_hidden_quota(u64::MAX);
    stress.switch_holds_off()
}

/// Another program fills the disk for less than a minute, while the node keeps deleted objects.
fn refuse_briefly(stress: &mut Stress) -> Result<(), String> {
    let disk = stress.cluster.hosts[0].disk();
    let files = stress.cluster.hosts[0].list_block_files(None);
    if stress.list_unreferenced_blocks()?[0].is_empty() {
        return Err("the node keeps no deleted data".to_owned());
    }
    disk.set_dir_fault("data", Some(DirFault::Refusing));
    put_object(stress, 8, 503)?;
    let seconds = stress.rng.range(1, CONFIRMATION_TIME.as_secs() - 1);
    for second in 0..2 * CONFIRMATION_TIME.as_secs() {
        if second == seconds {
            disk.set_dir_fault("data", None);
        }
        wait(stress, SECOND)?;
        // The problem may appear a second late, because the disks are reported each second. It may
        // last until the next trial write, which alone ends a refusal.
        let problem = find_full_disk(stress)?;
        let is_missing = problem.is_none() && (1..seconds).contains(&second);
        let is_stale = problem.is_some() && second > seconds + TRIAL_INTERVAL.as_secs() + 1;
        if is_missing || is_stale {
            return Err(format!("{second} s into a refusal of {seconds} s, it has {problem:?}"));
        }
    }
    if stress.cluster.hosts[0].list_block_files(None) != files {
        return Err(format!("a refusal of {seconds} s has purged deleted data"));
    }
    put_object(stress, 8, 200)
}

fn find_full_disk(stress: &Stress) -> Result<Option<Problem>, String> {
    let status = stress.cluster.hosts[0].status(&stress.cluster.world).ok_or("it is down")?;
    Ok(status.list_problems().into_iter().find(|problem| problem.is(code::DISK_FULL)))
}

/// Lets the delays of deletions end, and the node take its daily snapshot.
fn pass_day(stress: &mut Stress) -> Result<(), String> {
    for _ in 0..2 {
        wait(stress, SYNC_TIME)?;
        stress.cluster.skip_time(DAY / 2);
    }
    wait(stress, SYNC_TIME)
}

fn put_object(stress: &mut Stress, number: u64, status: u16) -> Result<(), String> {
    let content = content_of_blocks(stress, BLOCKS_PER_OBJECT);
    // Even numbers do not compress.
    let content = TestContent { number: 2 * (1_000 + number), ..content };
    let put = ClientRequest::Put(format!("quota/{number}"), content);
    stress.expect_status(0, &put, status).map(drop)
}

fn delete_object(stress: &mut Stress, number: u64) -> Result<(), String> {
    stress.expect_status(0, &ClientRequest::Delete(format!("quota/{number}")), 204).map(drop)
}
