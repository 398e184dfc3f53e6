//! The files of deleted blocks go, also if their disk is away or fails at that time.

use mews_store::block::{disk::Disk, status::DiskState, watch};

use super::*;

/// A node whose blocks are due to be reaped.
fn drop_blocks(count: u64) -> Host {
    let mut host = bare_host(1);
    host.put_data(POSITION, test_id(1), &Vec::from_iter((0..count).map(test_block)));
    host.apply_ops(vec![drop_data_op(host.now.wall, test_id(1))]);
    while host.run(Job::Queue) == JobOutcome::Paused {}
    host.elapse(DELAYS.block);
    host
}

fn count_pending(host: &Host) -> usize {
    host.store.rows(Table::Meta).filter(|(it, _)| it.starts_with(key::UNLINK_PREFIX)).count()
}

fn assert_retry_frees_all(host: &mut Host) {
    assert_eq!(host.run(Job::Orphans), JobOutcome::Done);
    assert_eq!(
        (host.disk.list_files().len(), count_pending(host)),
        (1, 0),
        "only the marker stays"
    );
}

#[test]
#[ignore = "left to .ci/run"]
fn blocks_deleted_beside_a_missing_disk_go_when_it_returns() {
    // More than the search for orphans accepts.
    let mut host = drop_blocks(1200);
    host.disk.rename("data/mews-marker", "data/away").unwrap();
    host.files.tick(host.now.wall);
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!((host.count(Table::BlockCount), host.blocks().len()), (0, 1200));
    host.disk.rename("data/away", "data/mews-marker").unwrap();
    host.crash();
    host.elapse(PAST_ALL_DELAYS);
    assert_retry_frees_all(&mut host);
}

#[test]
fn unlinks_in_the_second_in_which_a_disk_vanishes_are_repeated() {
    let mut host = drop_blocks(3);
    host.disk.rename("data/mews-marker", "data/away").unwrap();
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!(count_pending(&host), 3);
}

#[test]
fn blocks_deleted_beside_a_hung_disk_go_when_it_answers() {
    let mut host = drop_blocks(3);
    let call = host.files.begin_call("data", watch::Access::Write).unwrap();
    for _ in 0..watch::HUNG_SECONDS {
        host.files.tick(host.now.wall);
    }
    host.view_mut().faulty_dirs.insert("data".to_owned(), DiskState::Hung);
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    assert_eq!(host.blocks().len(), 3);
    drop(call);
    host.view_mut().faulty_dirs.clear();
    assert_retry_frees_all(&mut host);
}

#[test]
#[ignore = "left to .ci/run"]
fn files_that_resist_their_unlink_are_retried_and_are_no_orphans() {
    let mut host = drop_blocks(1200);
    host.disk.fail_at_step(host.disk.steps(), true);
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    host.elapse(PAST_ALL_DELAYS);
    assert_eq!(host.run(Job::Orphans), JobOutcome::Done, "the database is not blamed");
    assert_eq!(count_pending(&host), 1200);
    host.disk.kill();
    assert_retry_frees_all(&mut host);
}

#[test]
fn pending_unlink_spares_a_block_that_is_in_use_again() {
    let mut host = drop_blocks(2);
    host.disk.fail_at_step(host.disk.steps(), true);
    assert_eq!(host.run(Job::Queue), JobOutcome::Done);
    host.disk.kill();
    host.put_data(POSITION, test_id(2), &[test_block(1)]);
    assert_eq!(host.run(Job::Orphans), JobOutcome::Done);
    assert_eq!((host.blocks(), count_pending(&host)), ([test_block(1).hash()].into(), 0));
}
