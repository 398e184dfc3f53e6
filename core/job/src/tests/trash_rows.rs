//! The job `trash`: the switch, expiry, eviction and gaps of the trash's rows.

use mews_base::id::BucketId;
use mews_core::testing::YEAR;
use mews_domain::meta::TRASH_SWITCH;
use mews_store::{
    Answer, Writer as _,
    trash::{self, TrashPage, TrashQuery},
};

use super::{
    repair::{finish_repairs, run_repair},
    *,
};
use crate::{facts::damage::read_damage_count, repair::Repair};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const QUIET: BucketId = BucketId([1; 16]);
const BUSY: BucketId = BucketId([2; 16]);
const BUDGET: u64 = 32 << 10;

fn create_host() -> Host {
    let mut host = bare_host(1);
    host.view_mut().config.trash_budget = BUDGET;
    run_after(&mut host, Duration::ZERO);
    host
}

fn run_after(host: &mut Host, time: Duration) {
    host.elapse(time);
    advance_expiry_time(host);
    run_job(host);
}

/// `Host::run` uses another build of this crate, which does not share the time of expiry.
fn run_job(host: &mut Host) {
    let (task, slot) = crate::create_task(Job::Trash, host.view.clone(), host.seed.child());
    host.run_task(task);
    assert_eq!(slot.get().unwrap().outcome, JobOutcome::Done);
}

/// Does the part of the job `watch` that lets entries expire.
fn advance_expiry_time(host: &mut Host) {
    host.run_flow(|cx| async move {
        let clock = mews_domain::clock::assess_clock(&cx).await.unwrap();
        gc::pause::review_pause(&cx, clock, gc::pause::OwnFindings::default()).await.unwrap();
    });
}

/// Writes an object of one part. Returns its ID, which is also its key and the ID of its part.
fn put_object(host: &mut Host, bucket: BucketId) -> VersionId {
    host.elapse(SECOND);
    let id = test_id(host.now.wall.0);
    host.apply_ops(vec![block_list_op(Position::of_shard(bucket, 0), id, 0, &test_block(1))]);
    host.apply_ops(completion_ops(key::object(bucket, 0, &id.0), key::invert_id(id), id));
    id
}

fn list_data_keys(bucket: BucketId, id: VersionId) -> Vec<(Table, Vec<u8>)> {
    let position = Position::of_shard(bucket, 0);
    vec![
        (Table::Manifest, key::manifest(position, key::invert_id(id), 0)),
        (Table::BlockList, key::block_list(position, id, 0)),
    ]
}

fn delete_object(host: &mut Host, bucket: BucketId, id: VersionId) {
    host.elapse(SECOND);
    let tombstone = ObjectRow::new(test_id(host.now.wall.0), Content::Deleted);
    host.apply_ops(vec![Op::merge(key::object(bucket, 0, &id.0), &tombstone)]);
    for (table, key) in list_data_keys(bucket, id) {
        host.apply_ops(vec![remove_op(table, key)]);
    }
}

fn trash_object(host: &mut Host, bucket: BucketId) -> VersionId {
    let id = put_object(host, bucket);
    delete_object(host, bucket, id);
    id
}

fn list_trash(host: &Host, bucket: BucketId) -> TrashPage {
    let query = TrashQuery::List {
        bucket,
        prefix: Vec::new(),
        after: None,
        through: None,
        since: Timestamp(0),
        limit: 1000,
    };
    let Ok(Answer::Trash(page)) = answer_read(&Read::Trash(query), &host.store) else {
        panic!("no page")
    };
    page
}

/// How many of the object's three rows are in the trash.
fn count_kept(host: &Host, bucket: BucketId, id: VersionId) -> usize {
    let read = Read::Trash(TrashQuery::Get(list_data_keys(bucket, id)));
    let data = answer_read(&read, &host.store).unwrap().into_values();
    let entries = list_trash(host, bucket).entries;
    data.iter().flatten().count() + entries.iter().filter(|entry| entry.key == id.0).count()
}

fn weigh_entries(host: &Host) -> u64 {
    let rows = host.store.rows(Table::Meta);
    let entries = rows.filter(|(key, _)| (trash::PREFIX..trash::GAP_PREFIX).contains(key));
    entries.map(|(key, value)| trash::weigh(key, value)).sum()
}

fn list_trash_keys(host: &Host) -> Vec<Vec<u8>> {
    let keys = host.store.rows(Table::Meta).map(|(key, _)| key.to_vec());
    keys.filter(|key| trash::is_trash_row(Table::Meta, key)).collect()
}

fn assert_idle_after(host: &mut Host, time: Duration) {
    host.elapse(time);
    advance_expiry_time(host);
    host.trace.clear();
    run_job(host);
    assert!(!host.trace.iter().any(|line| line.contains("Commit")), "{:?}", host.trace);
}

#[test]
fn entries_expire_after_four_days_and_other_runs_write_nothing() {
    let mut host = create_host();
    let id = trash_object(&mut host, QUIET);
    let deleted_at = host.now.wall;
    assert_idle_after(&mut host, 96 * HOUR);
    assert_eq!(count_kept(&host, QUIET, id), 3);
    run_after(&mut host, 4 * HOUR);
    assert_eq!(weigh_entries(&host), 0);
    let coverage = list_trash(&host, QUIET).coverage;
    assert!(coverage.complete_since > Some(deleted_at) && coverage.evicted_until.is_none());
    assert_idle_after(&mut host, YEAR);
}

#[test]
fn flood_evicts_only_the_oldest_objects_of_its_own_bucket() {
    let mut host = create_host();
    let quiet = trash_object(&mut host, QUIET);
    let mut flood = Vec::new();
    for _ in 0..100 {
        flood.push((trash_object(&mut host, BUSY), host.now.wall));
        assert!(weigh_entries(&host) <= BUDGET);
        run_after(&mut host, SECOND);
    }
    assert_eq!(count_kept(&host, QUIET, quiet), 3);
    assert_eq!(list_trash(&host, QUIET).coverage.evicted_until, None);
    let until = list_trash(&host, BUSY).coverage.evicted_until.unwrap();
    assert!(until < flood[95].1);
    for (id, deleted_at) in flood {
        assert_eq!(count_kept(&host, BUSY, id), if deleted_at > until { 3 } else { 0 });
    }
}

#[test]
fn bucket_with_a_gap_leaves_room_for_others_between_two_runs() {
    let mut host = create_host();
    for _ in 0..2 {
        run_after(&mut host, SECOND);
        for _ in 0..200 {
            host.elapse(SECOND);
            let row = ObjectRow::new(test_id(host.now.wall.0), Content::Deleted);
            host.apply_ops(vec![Op::merge(key::object(BUSY, 0, b"lock"), &row)]);
        }
    }
    let id = trash_object(&mut host, QUIET);
    assert_eq!(count_kept(&host, QUIET, id), 3);
}

#[test]
fn undo_pauses_eviction_but_delays_expiry_only_for_hours() {
    let mut host = create_host();
    let ids: Vec<_> = (0..50).map(|_| trash_object(&mut host, BUSY)).collect();
    host.faults.shortage.is_undo_running = true;
    run_after(&mut host, 100 * HOUR);
    assert_eq!(count_kept(&host, BUSY, ids[0]), 3);
    run_after(&mut host, 3 * HOUR);
    assert_eq!(list_trash_keys(&host), [trash::ADDED_KEY, trash::STATE_KEY, trash::SWITCH_KEY]);
}

#[test]
fn full_metadata_disk_empties_the_trash_and_records_a_gap() {
    let mut host = create_host();
    trash_object(&mut host, QUIET);
    host.faults.metadata_room = Some(0);
    host.faults.shortage.is_undo_running = true;
    run_after(&mut host, SECOND);
    trash_object(&mut host, BUSY);
    assert_eq!(weigh_entries(&host), 0);
    assert!([QUIET, BUSY].iter().all(|it| list_trash(&host, *it).coverage.evicted_until.is_some()));
    assert_idle_after(&mut host, SECOND);
    host.faults.metadata_room = Some(1 << 30);
    run_after(&mut host, SECOND);
    let id = trash_object(&mut host, QUIET);
    assert_eq!(count_kept(&host, QUIET, id), 3);
}

#[test]
fn trash_is_off_and_empty_without_holds() {
    let mut host = create_host();
    trash_object(&mut host, QUIET);
    host.view_mut().config.tuning.snapshot_hold = Duration::ZERO;
    run_after(&mut host, SECOND);
    trash_object(&mut host, QUIET);
    assert!(list_trash_keys(&host).is_empty());
    assert_idle_after(&mut host, SECOND);
}

#[test]
fn old_rows_are_skipped_only_while_a_held_snapshot_has_them() {
    let mut host = create_host();
    let old = [(); 2].map(|()| put_object(&mut host, QUIET));
    host.elapse(50 * HOUR);
    let recent = put_object(&mut host, QUIET);
    host.run(Job::Snapshot);
    run_after(&mut host, SECOND);
    delete_object(&mut host, QUIET, old[0]);
    delete_object(&mut host, QUIET, recent);
    host.apply_ops(vec![remove_op(Table::Meta, key::daily_snapshot(host.snapshots[0].at))]);
    run_after(&mut host, SECOND);
    delete_object(&mut host, QUIET, old[1]);
    assert_eq!([old[0], recent, old[1]].map(|id| count_kept(&host, QUIET, id)), [0, 3, 3]);
}

#[test]
fn only_a_start_without_the_job_restarts_the_complete_period() {
    for (starts, is_restarted) in [(1, false), (2, true)] {
        let mut host = create_host();
        let id = trash_object(&mut host, QUIET);
        host.view_mut().boot += starts;
        run_after(&mut host, HOUR);
        let since = list_trash(&host, QUIET).coverage.complete_since.unwrap();
        assert_eq!(since > id.stamp().wall(), is_restarted);
        assert_eq!(count_kept(&host, QUIET, id), 3);
    }
}

#[test]
fn waiting_for_peers_after_a_start_ends_the_complete_period_only_with_lost_rows() {
    let mut host = create_host();
    host.view_mut().recovering = true;
    for (complete_version, is_complete) in [(host.view.ring.version(), true), (0, false)] {
        host.view_mut().complete_version = complete_version;
        run_after(&mut host, SECOND);
        assert_eq!(list_trash(&host, QUIET).coverage.complete_since.is_some(), is_complete);
    }
}

#[test]
fn only_a_new_holder_restarts_the_complete_period() {
    let layouts = [layout_held_by(1, &[0, 1, 2]), layout_held_by(2, &[0, 1, 3])];
    let mut cluster = Cluster::without_rows(4, &layouts[0]);
    let [before, during, after] = [&layouts[..1], &layouts[..], &layouts[1..]].map(|in_force| {
        cluster.activate_layouts(in_force);
        cluster.elapse(HOUR);
        [0, 2, 3].map(|at| {
            cluster.run(at, Job::Trash);
            list_trash(&cluster.hosts[at], QUIET).coverage.complete_since
        })
    });
    assert!(before.iter().all(Option::is_some));
    assert_eq!(during, [before[0], before[1], None]);
    assert!(after[..2] == before[..2] && after[2] > before[2]);
}

#[test]
fn wrong_clock_neither_expires_entries_nor_keeps_them_for_a_year() {
    let mut host = create_host();
    host.run(Job::Watch);
    let id = trash_object(&mut host, QUIET);
    let right = host.now.wall;
    for wrong in [Timestamp(0), right.after(YEAR)] {
        host.set_date(wrong);
        run_after(&mut host, SECOND);
    }
    for _ in 0..50 {
        trash_object(&mut host, BUSY);
    }
    host.set_date(right.after(200 * SECOND));
    run_after(&mut host, SECOND);
    assert_eq!(count_kept(&host, QUIET, id), 3);
    assert!(list_trash(&host, BUSY).coverage.evicted_until.unwrap() <= host.now.wall);
    trash_object(&mut host, QUIET);
    run_after(&mut host, 100 * HOUR);
    assert_eq!(list_trash_keys(&host).len(), 3);
}

#[test]
fn misdated_entry_expires_a_lifetime_after_the_next_sweep() {
    let mut host = create_host();
    let right = host.now.wall;
    host.set_date(right.after(YEAR));
    let id = trash_object(&mut host, QUIET);
    host.set_date(right);
    for kept in [3, 0] {
        run_after(&mut host, 100 * HOUR);
        assert_eq!(count_kept(&host, QUIET, id), kept);
    }
}

#[test]
fn repair_replaces_damaged_rows_of_the_trash_by_a_gap() {
    let mut cluster = fully_replicated(1);
    cluster.run(0, Job::Trash);
    let host = &mut cluster.hosts[0];
    trash_object(host, QUIET);
    let damaged_at = Some(host.now.wall);
    for key in list_trash_keys(host).into_iter().chain([trash::entry::gap_key(BUSY)]) {
        host.store.put(Table::Meta, &key, b"").unwrap();
    }
    cluster.elapse(HOUR);
    run_repair(&mut cluster, 0, Repair::Tables);
    // Damage counts as gone after a further repair, which starts by itself.
    finish_repairs(&mut cluster, 0);
    cluster.run(0, Job::Trash);
    assert_eq!(cluster.run_flow(0, |cx| async move { read_damage_count(&cx).await }), Ok(None));
    for bucket in [QUIET, BUSY] {
        let coverage = list_trash(&cluster.hosts[0], bucket).coverage;
        assert!(coverage.evicted_until > damaged_at && coverage.complete_since > damaged_at);
    }
}

#[test]
fn budget_follows_the_room_of_the_metadata_disk() {
    let mut host = bare_host(1);
    for (room_mib, budget_mib) in [
        (None, 64),
        (Some(100), 16),
        (Some(256), 64),
        (Some(2300), 64),
        (Some(4096), 128),
        (Some(16_383), 504),
        (Some(1 << 20), 512),
        (None, 512),
    ] {
        host.faults.metadata_room = room_mib.map(|mib: u64| mib << 20);
        run_after(&mut host, SECOND);
        let switch = host.run_flow(|cx| async move { TRASH_SWITCH.read_sound(&cx).await });
        assert_eq!(switch.unwrap().unwrap().budget >> 20, budget_mib, "{room_mib:?}");
    }
}

#[test]
fn large_disk_keeps_a_new_folder_of_small_objects() {
    let mut host = bare_host(1);
    host.faults.metadata_room = Some(18 << 30);
    run_after(&mut host, SECOND);
    for number in 0..4000_u32 {
        let key = key::object(BUSY, 0, &number.to_be_bytes());
        let [row, tombstone] =
            [Content::Inline(Default::default()), Content::Deleted].map(|content| {
                host.elapse(SECOND);
                ObjectRow::new(test_id(host.now.wall.0), content)
            });
        let deletion = Op::merge(key.clone(), &tombstone);
        let value = table::encode(&row);
        let inline = Some(vec![1; 8192].into());
        host.apply_ops(vec![Op::Merge { table: Table::Object, key, value, inline }, deletion]);
    }
    run_after(&mut host, SECOND);
    assert_eq!(list_trash(&host, BUSY).coverage.evicted_until, None);
    assert!(weigh_entries(&host) > 4000 * 2 * 8192);
}

/// Runs the job while a newer layout waits for it.
fn run_with_stale_view(host: &mut Host) -> JobOutcome {
    let view = host.view.clone();
    let (task, slot) = crate::create_task(Job::Trash, view.clone(), host.seed.child());
    let newer = Cluster::without_rows(1, &layout_held_by(view.ring.version() + 1, &[0]));
    host.view = newer.hosts[0].view.clone();
    host.run_task(task);
    host.view = view;
    slot.get().unwrap().outcome
}

#[test]
fn sweep_pauses_after_one_page_for_a_layout_change_and_continues_there() {
    type Cause = fn(&mut Host);
    // The 300 entries are three pages. Only an eviction reads them twice.
    let causes: [(Cause, usize); 4] = [
        (|host| host.view_mut().config.trash_budget = BUDGET, 4),
        (|host| host.elapse(50 * HOUR), 2),
        (|host| host.store.put(Table::Meta, trash::SWITCH_KEY, b"").unwrap(), 2),
        (|host| host.view_mut().config.tuning.snapshot_hold = Duration::ZERO, 2),
    ];
    for (cause, pauses) in causes {
        let [mut paused, mut unbroken] = [(); 2].map(|()| {
            let mut host = bare_host(1);
            run_after(&mut host, SECOND);
            for _ in 0..100 {
                host.elapse(HOUR * 3 / 4);
                trash_object(&mut host, BUSY);
            }
            cause(&mut host);
            advance_expiry_time(&mut host);
            host
        });
        for _ in 0..pauses {
            assert_eq!(run_with_stale_view(&mut paused), JobOutcome::Paused);
        }
        assert_eq!(run_with_stale_view(&mut paused), JobOutcome::Done);
        run_after(&mut unbroken, Duration::ZERO);
        assert_eq!(list_trash_keys(&paused), list_trash_keys(&unbroken));
        let summary = paused.run_flow(|cx| async move { crate::trash::read_summary(&cx).await });
        assert_eq!(summary.unwrap().bytes, weigh_entries(&paused));
    }
}

#[test]
fn status_tells_of_dropped_deletions_until_they_would_have_expired() {
    let mut host = create_host();
    for (deletions, hours, has_dropped) in
        [(1, 1, false), (50, 1, true), (0, 94, true), (0, 2, false)]
    {
        for _ in 0..deletions {
            trash_object(&mut host, BUSY);
        }
        run_after(&mut host, hours * HOUR);
        host.run(Job::Watch);
        let report = host.watch_report.take().unwrap();
        assert_eq!(report.notices.holds.has_dropped_early, has_dropped, "{hours} h");
        assert!(report.problems.is_empty() && host.problems.is_empty());
    }
}
