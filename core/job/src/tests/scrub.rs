//! The scrub: its schedule, its saved progress, and the damage that it finds.

use std::assert_matches;

use mews_cluster::node::pace::{Operation, Waits};
use mews_store::block::disk::Disk;

use super::*;
use crate::block::scrub::{self, DEFAULT_INTERVAL, PROGRESS_ROW, ScrubRow};

pub(super) fn read_scrub_row(host: &Host) -> ScrubRow {
    let value = host.store.get(Table::Meta, PROGRESS_ROW.key()).unwrap().unwrap();
    table::decode(Table::Meta, &value).unwrap()
}

#[test]
#[ignore = "left to .ci/run"]
fn scrub_checks_each_block_once_spread_over_its_interval() {
    let mut host = bare_host(1);
    let blocks: Vec<Payload> = (0..1000).map(test_block).collect();
    host.put_data(POSITION, test_id(1), &blocks);
    for day in 0..30 {
        assert_eq!(host.run(Job::Scrub), JobOutcome::Done);
        let expected = 1000 * day / 30;
        let checked = read_scrub_row(&host).checked;
        assert!(checked.abs_diff(expected) < 50, "day {day}: {checked}, about {expected}");
        host.elapse(DEFAULT_INTERVAL / 30);
        if day == 13 {
            host.crash();
        }
    }
    host.run(Job::Scrub);
    assert_eq!((read_scrub_row(&host).checked, read_scrub_row(&host).ended), (1000, true));
    let first = read_scrub_row(&host);
    host.elapse(DEFAULT_INTERVAL);
    host.run(Job::Scrub);
    assert!(
        read_scrub_row(&host).started > first.started && !read_scrub_row(&host).ended,
        "a second pass"
    );
}

#[test]
fn scrub_catches_up_after_downtime() {
    let mut host = bare_host(2);
    host.put_data(POSITION, test_id(1), &(0..100).map(test_block).collect::<Vec<_>>());
    host.run(Job::Scrub);
    host.elapse(DEFAULT_INTERVAL * 2);
    host.run(Job::Scrub);
    assert_eq!((read_scrub_row(&host).checked, read_scrub_row(&host).ended), (100, true));
}

#[test]
fn scrub_counts_bad_blocks_and_quarantines_damaged_files() {
    let mut host = bare_host(3);
    host.put_data(POSITION, test_id(1), &(0..5).map(test_block).collect::<Vec<_>>());
    // Until the fetch has seen the files, the blocks count as under way.
    assert_eq!(host.run(Job::Fetch), JobOutcome::Done);
    let file_of = |host: &Host, n: u64| {
        let name = test_block(n).hash().to_string();
        host.disk.list_files().into_iter().find(|file| file.contains(&name)).unwrap()
    };
    host.disk.damage_file(&file_of(&host, 1), |bytes| bytes[0] ^= 1);
    mews_store::block::disk::Disk::unlink(&*host.disk, &file_of(&host, 2)).unwrap();
    // A missing block without references does not count as bad.
    host.put_data(POSITION, test_id(2), &[test_block(6)]);
    host.apply_ops(vec![drop_data_op(host.now.wall, test_id(2))]);
    host.run(Job::Queue);
    mews_store::block::disk::Disk::unlink(&*host.disk, &file_of(&host, 6)).unwrap();
    host.run(Job::Scrub);
    host.elapse(DEFAULT_INTERVAL);
    assert_eq!(host.run(Job::Scrub), JobOutcome::Done);
    assert_eq!((read_scrub_row(&host).checked, read_scrub_row(&host).bad_blocks), (6, 2));
    assert!(file_of(&host, 1).ends_with(".corrupted"));
}

#[test]
fn scrub_does_not_blame_a_block_that_is_under_way() {
    let mut host = bare_host(9);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    let block = test_block(1).hash();
    let file = host.disk.list_files().into_iter().find(|file| file.contains(&block.to_string()));
    mews_store::block::disk::Disk::unlink(&*host.disk, &file.unwrap()).unwrap();
    host.run_flow(|cx| async move { crate::block::inspect::queue_retry(&cx, &[block]).await })
        .unwrap();
    send_command(&mut host, scrub::ScrubRequest::Start);
    assert_eq!(host.run(Job::Scrub), JobOutcome::Done);
    assert_eq!((read_scrub_row(&host).checked, read_scrub_row(&host).bad_blocks), (1, 0));
}

#[test]
fn scrub_restarts_if_progress_is_unreadable_or_in_the_future() {
    let mut host = bare_host(4);
    host.put_data(POSITION, test_id(1), &[test_block(1)]);
    mews_store::Writer::put(&mut host.store, Table::Meta, PROGRESS_ROW.key(), b"\x07").unwrap();
    host.run(Job::Scrub);
    assert_eq!(read_scrub_row(&host).started, host.now.wall);
    let future =
        ScrubRow { started: host.now.wall.after(DEFAULT_INTERVAL), ..read_scrub_row(&host) };
    let value = table::encode(&future);
    mews_store::Writer::put(&mut host.store, Table::Meta, PROGRESS_ROW.key(), &value).unwrap();
    host.run(Job::Scrub);
    assert_eq!(read_scrub_row(&host).started, host.now.wall);
}

fn send_command(host: &mut Host, command: scrub::ScrubRequest) -> scrub::ScrubStatus {
    host.run_flow(|cx| async move { scrub::store_command(&cx, command).await.unwrap() });
    host.run_flow(|cx| async move { scrub::read_status(&cx).await.unwrap() })
}

#[test]
fn scrub_can_be_started_paused_resumed_and_cancelled() {
    use scrub::ScrubRequest::{Cancel, Pause, Resume, Start};
    let mut host = bare_host(5);
    host.put_data(POSITION, test_id(1), &(0..100).map(test_block).collect::<Vec<_>>());
    host.run(Job::Scrub);
    host.elapse(Duration::from_secs(10));
    assert!(send_command(&mut host, Start).is_requested, "before the job has run");
    assert!(send_command(&mut host, Pause(scrub::DEFAULT_PAUSE)).paused_until.is_some());
    assert_eq!(host.run(Job::Scrub), JobOutcome::Done);
    assert_eq!(read_scrub_row(&host).checked, 0, "it pauses");
    send_command(&mut host, Resume);
    assert_eq!(host.run(Job::Scrub), JobOutcome::Done);
    assert_eq!(
        (read_scrub_row(&host).checked, read_scrub_row(&host).ended),
        (100, true),
        "all at once"
    );
    // The next pass goes at its own pace again.
    host.elapse(DEFAULT_INTERVAL);
    host.run(Job::Scrub);
    host.elapse(DEFAULT_INTERVAL / 2);
    host.run(Job::Scrub);
    assert!((20..80).contains(&read_scrub_row(&host).checked), "{:?}", read_scrub_row(&host));
    assert!(!read_scrub_row(&host).ended);
    assert!(send_command(&mut host, Cancel).is_cancelled);
    host.run(Job::Scrub);
    assert!(read_scrub_row(&host).ended && read_scrub_row(&host).checked < 100);
    host.elapse(DEFAULT_INTERVAL);
    host.run(Job::Scrub);
    assert!(!read_scrub_row(&host).ended, "the next one begins in its time");
    let day = Duration::from_hours(25);
    send_command(&mut host, Pause(scrub::DEFAULT_PAUSE));
    host.elapse(day);
    let before = read_scrub_row(&host).checked;
    host.elapse(DEFAULT_INTERVAL / 4);
    host.run(Job::Scrub);
    assert!(read_scrub_row(&host).checked > before, "a pause ends by itself");
}

#[test]
fn scrub_commands_from_a_clock_that_was_ahead_affect_no_later_pass() {
    use mews_core::testing::{START, YEAR};
    use scrub::ScrubRequest::{Cancel, Pause, Resume, Start};
    for command in [Start, Pause(scrub::DEFAULT_PAUSE), Resume, Cancel] {
        let mut host = bare_host(6);
        host.put_data(POSITION, test_id(1), &(0..10).map(test_block).collect::<Vec<_>>());
        host.set_date(START.after(YEAR));
        host.run(Job::Scrub);
        send_command(&mut host, command);
        host.set_date(START);
        assert_eq!(host.run(Job::Scrub), JobOutcome::Done, "{command:?}");
        host.elapse(DEFAULT_INTERVAL);
        assert_eq!(host.run(Job::Scrub), JobOutcome::Done, "{command:?}");
        assert_eq!(read_scrub_row(&host).checked, 10, "{command:?}");
    }
}

/// The hours, counted from a midnight, in which the jobs of an idle node use its data disk.
fn list_busy_hours(scrub_hours: &str) -> Vec<u64> {
    let mut host = bare_host(7);
    let tuning = &mut host.view_mut().config.tuning;
    variables::Variable::ScrubHours.set_in(tuning, scrub_hours).unwrap();
    host.elapse(Duration::from_secs(86_400 - host.now.wall.seconds() % 86_400));
    host.put_data(POSITION, test_id(1), &(0..300).map(test_block).collect::<Vec<_>>());
    let is_busy = |_: &u64| {
        host.trace.clear();
        for job in [Job::Fetch, Job::Scrub, Job::Queue, Job::Repair, Job::Offload, Job::Watch] {
            host.run(job);
        }
        host.elapse(Duration::from_hours(1));
        host.trace.iter().any(|line| line.contains("Holds") || line.contains("Chore"))
    };
    (0..60).filter(is_busy).collect()
}

#[test]
#[ignore = "left to .ci/run"]
fn an_idle_node_reads_blocks_at_its_start_and_in_one_batch_a_day() {
    assert_eq!(list_busy_hours("any"), [0, 24, 48]);
    assert_eq!(list_busy_hours("12-20 UTC+2"), [0, 10, 34, 58]);
}

/// A node on the third day of a pass, which has stored its time.
fn host_in_a_pass() -> Host {
    let mut host = bare_host(8);
    host.put_data(POSITION, test_id(1), &(0..100).map(test_block).collect::<Vec<_>>());
    host.run(Job::Scrub);
    host.elapse(DEFAULT_INTERVAL / 10);
    host.run(Job::Watch);
    host.run(Job::Scrub);
    host
}

#[test]
fn scrub_keeps_its_position_and_pace_after_a_wrong_clock() {
    use mews_core::testing::{START, YEAR};
    for wrong in [Timestamp(0), START.before(YEAR), START.after(YEAR)] {
        let mut host = host_in_a_pass();
        let before = read_scrub_row(&host);
        assert!((1..30).contains(&before.checked), "{before:?}");
        let right = host.now.wall;
        host.set_date(wrong);
        assert_matches!(host.run(Job::Scrub), JobOutcome::Stalled(_), "{wrong:?}");
        host.set_date(right);
        assert_eq!(host.run(Job::Scrub), JobOutcome::Done);
        assert_eq!(read_scrub_row(&host), before, "{wrong:?}");
    }
}

#[test]
fn scrub_stays_paused_after_a_start_in_1970() {
    let mut host = host_in_a_pass();
    send_command(&mut host, scrub::ScrubRequest::Pause(DEFAULT_INTERVAL));
    let before = read_scrub_row(&host);
    for date in [Timestamp(0), host.now.wall.after(DEFAULT_INTERVAL / 10)] {
        host.set_date(date);
        host.run(Job::Scrub);
    }
    host.run_flow(|cx| async move { mews_domain::clock::confirm_clock(&cx).await }).unwrap();
    assert_eq!(host.run(Job::Scrub), JobOutcome::Done);
    assert_eq!(read_scrub_row(&host), before);
}

#[test]
fn requested_scrub_runs_under_a_wrong_clock() {
    let mut host = host_in_a_pass();
    host.set_date(Timestamp(1000));
    send_command(&mut host, scrub::ScrubRequest::Start);
    assert_eq!(host.run(Job::Scrub), JobOutcome::Done);
    assert_eq!(read_scrub_row(&host).checked, 100);
}

#[test]
fn scrub_runs_under_a_clock_that_stays_in_1970_and_does_not_catch_up_afterwards() {
    let mut host = host_in_a_pass();
    let right = host.now.wall;
    host.set_date(Timestamp(0));
    for _ in 0..4 {
        host.run(Job::Watch);
        host.run(Job::Scrub);
        host.elapse(DEFAULT_INTERVAL / 30);
    }
    let row = read_scrub_row(&host);
    assert!(!row.started.is_set() && row.checked > 0, "{row:?}");
    host.set_date(right);
    host.run_flow(|cx| async move { mews_domain::clock::confirm_clock(&cx).await }).unwrap();
    assert_eq!(host.run(Job::Scrub), JobOutcome::Done);
    assert_eq!(read_scrub_row(&host).checked, 0);
}

#[test]
fn scrub_tries_to_unlink_only_the_leftovers_of_blocks_that_have_some() {
    let mut host = bare_host(9);
    let blocks: Vec<Payload> = (0..100).map(test_block).collect();
    host.put_data(POSITION, test_id(1), &blocks);
    host.open_counted_dirs(&["data", "second"]);
    let files = host.disk.list_files();
    let suffixes = [".corrupted", ".orphan", ".corrupted.orphan"];
    for (block, suffix) in blocks.iter().zip(suffixes) {
        let leftover = host.block_path(block.hash()).unwrap() + suffix;
        host.disk.create(&leftover, b"leftover").unwrap();
    }
    send_command(&mut host, scrub::ScrubRequest::Start);
    while host.run(Job::Scrub) == JobOutcome::Paused {}
    assert_eq!((read_scrub_row(&host).checked, read_scrub_row(&host).bad_blocks), (100, 0));
    assert_eq!(host.disk.list_files(), files);
    assert_eq!(host.unlinks_tried(), 3 * 2 * 12, "three blocks, with twelve names on each disk");
}

/// The blocks that a requested pass verifies in 200 ms, if each effect takes a millisecond.
fn count_verified_blocks(mut host: Host) -> usize {
    send_command(&mut host, scrub::ScrubRequest::Start);
    let (task, _) = crate::create_task(Job::Scrub, host.view.clone(), host.seed.child());
    let mut running = host.start_task(task);
    let end = host.now.mono.after(Duration::from_millis(200));
    host.trace.clear();
    while host.now.mono < end && running.step(&mut host) {}
    host.trace.iter().filter(|line| line.starts_with("Chore Scrub")).count()
}

#[test]
fn scrub_keeps_a_fifth_of_its_speed_beside_a_light_client() {
    let build_host = || {
        let mut host = bare_host(10);
        host.put_data(POSITION, test_id(1), &(0..200).map(test_block).collect::<Vec<_>>());
        host
    };
    let alone = count_verified_blocks(build_host());
    let mut host = build_host();
    for request in 0..120 {
        // After a while, the client also reads blocks that are not in the page cache.
        let needs_seek = request >= 80 && request % 5 == 0;
        let mut waits = Waits::default();
        waits.add(
            Operation::LoadBlock,
            Duration::from_micros(if needs_seek { 15_000 } else { 100 }),
        );
        host.elapse(Duration::from_millis(250));
        host.pacer.record_waits(host.now.mono, &waits);
    }
    let beside = count_verified_blocks(host);
    assert!(alone / 5 < beside && beside < alone * 2 / 3, "{beside} blocks, and {alone} alone");
}
