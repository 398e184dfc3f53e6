//! Pages of random rows stay small on a slow disk, and soon have their full size on a fast one.

use std::{cell::RefCell, rc::Rc};

use mews_store::{COLLECTED_COUNT_KEY, Writer as _};

use super::*;

/// Two seeks.
const HARD_DISK_ROW_TIME: Duration = Duration::from_millis(16);

/// The references, reaps and collected tombstones in a line of the trace.
fn count_random_rows(effect: &str) -> usize {
    let Some(ops) = effect.strip_prefix("Commit: ") else { return 0 };
    let is_random = |op: &&str| op.contains(Table::BlockRef.name()) || op.starts_with("reap");
    ops.split(", ").filter(is_random).count()
}

fn list_pages(trace: &[String]) -> Vec<usize> {
    trace.iter().map(|line| count_random_rows(line)).filter(|rows| *rows > 0).collect()
}

fn put_film(host: &mut Host, film: u64, blocks: u64) {
    let blocks: Vec<Payload> = (film * blocks..(film + 1) * blocks).map(test_block).collect();
    host.put_data(POSITION, test_id(film + 1), &blocks);
}

fn host_with_deleted_films(films: u64, blocks: u64) -> Host {
    let mut host = bare_host(1);
    for film in 0..films {
        put_film(&mut host, film, blocks);
        host.apply_ops(vec![drop_data_op(host.now.wall, test_id(film + 1))]);
    }
    host
}

/// Runs the queue, and returns the random rows of each commit. `row_time` gets the number of the
/// earlier pages.
fn run_queue(host: &mut Host, row_time: impl Fn(usize) -> Duration) -> Vec<usize> {
    let (task, _) = create_task(Job::Queue, host.view.clone(), Seed::new([0; 32]));
    let mut running = host.start_task(task);
    let mut pages = Vec::new();
    while !running.is_done() {
        let rows = running.peek_effect().map_or(0, |line| count_random_rows(&line));
        if rows > 0 {
            host.elapse(row_time(pages.len()) * u32::try_from(rows).unwrap());
            pages.push(rows);
        }
        running.step(host);
    }
    pages
}

#[test]
fn deleted_films_are_dropped_and_reaped_in_small_commits_on_a_hard_disk() {
    let host = &mut host_with_deleted_films(4, 300);
    for _ in ["drops", "reaps"] {
        let pages = run_queue(host, |_| HARD_DISK_ROW_TIME);
        assert_eq!(pages.iter().sum::<usize>(), 1200);
        assert!(pages.iter().all(|rows| *rows <= 32), "{pages:?}");
        host.elapse(DELAYS.block);
    }
    assert!(host.blocks().is_empty());
}

#[test]
fn cleanup_on_an_ssd_takes_two_more_commits_than_with_full_pages() {
    let host = &mut host_with_deleted_films(1, 1024);
    assert_eq!(run_queue(host, |_| Duration::ZERO), [16, 64, 256, 256, 256, 176]);
    host.elapse(DELAYS.block);
    assert_eq!(run_queue(host, |_| Duration::ZERO), [16, 64, 176, 256, 256, 256]);
}

#[test]
fn later_objects_of_a_run_begin_with_the_grown_page() {
    let pages = run_queue(&mut host_with_deleted_films(24, 100), |_| Duration::ZERO);
    assert_eq!(pages.iter().filter(|rows| **rows == 100).count(), 16, "{pages:?}");
}

#[test]
fn page_shrinks_after_one_slow_commit() {
    let row_time = |page| if page < 2 { Duration::ZERO } else { HARD_DISK_ROW_TIME };
    let pages = run_queue(&mut host_with_deleted_films(1, 400), row_time);
    assert_eq!(pages, [16, 64, 256, 24, 24, 16]);
}

#[test]
fn slow_replicas_get_small_pages_of_references_and_tombstones() {
    for (time, rows_max) in [(Duration::from_secs(1), 16), (Duration::from_millis(1), 256)] {
        let mut cluster = fully_replicated(3);
        cluster.hosts.iter_mut().for_each(|host| put_film(host, 0, 300));
        cluster.apply_on_replicas(vec![drop_data_op(cluster.now.wall, test_id(1))]);
        let calls = Rc::new(RefCell::new(Vec::new()));
        let seen = Rc::clone(&calls);
        cluster.set_network(move |call| {
            seen.borrow_mut().push(call.effect.clone());
            Delivery::Slow(time)
        });
        cluster.run_jobs_for_days();
        cluster.assert_rows(Table::BlockRef, 0);
        let (collections, drops): (Vec<_>, Vec<_>) =
            calls.take().into_iter().partition(|call| call.contains("collect"));
        assert_eq!(list_pages(&drops).into_iter().max(), Some(rows_max.min(64)));
        let largest = list_pages(&collections).into_iter().max().unwrap();
        assert!((rows_max / 2..=rows_max).contains(&largest), "{largest}");
    }
}

/// The first node lacks 300 references.
fn cluster_with_missing_references() -> Cluster {
    let mut cluster = fully_replicated(3);
    let blocks = (0..300).map(|number| ref_row(test_id(number), &test_block(0)));
    let references: Vec<Op> = blocks.collect();
    cluster.hosts[1..].iter_mut().for_each(|host| host.apply_ops(references.clone()));
    cluster
}

#[test]
fn sync_begins_with_a_small_page() {
    let mut cluster = cluster_with_missing_references();
    cluster.run(0, Job::Sync);
    cluster.assert_rows(Table::BlockRef, 300);
    let pages = list_pages(&cluster.hosts[0].trace);
    assert_eq!(pages[..2], [16, 64]);
}

#[test]
fn collection_between_two_pages_of_a_sync_repeats_only_the_refused_rows() {
    let mut cluster = cluster_with_missing_references();
    // Otherwise, one step would perform all commits of an answer.
    cluster.slow_disks = true;
    let mut sync = cluster.begin_job(0, Job::Sync);
    while cluster.hosts[0].count(Table::BlockRef) == 0 {
        assert!(sync.step(&mut cluster));
    }
    cluster.hosts[0].store.put(Table::Meta, COLLECTED_COUNT_KEY, &1_u64.to_be_bytes()).unwrap();
    sync.run(&mut cluster);
    cluster.assert_rows(Table::BlockRef, 300);
    let pages = list_pages(&cluster.hosts[0].trace);
    let refused = pages[1];
    assert_eq!(pages.iter().sum::<usize>(), 300 + refused, "{pages:?}");
}
