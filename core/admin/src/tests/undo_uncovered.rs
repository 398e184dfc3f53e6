//! An undo fails if no trash covers the requested period for some shard.

use mews_base::{
    date::to_iso8601,
    id::{BucketId, Position},
    time::Timestamp,
};
use mews_cluster::{
    job::Job,
    node::{control::ReadStatus, status::NodeStatus},
    task::Cx,
};
use mews_core::testing::cluster::build_layout;
use mews_store::{Answer, Read, trash::TrashQuery};

use super::{
    undo::{HOUR, Store},
    *,
};

impl Store {
    /// An undo asks only the nodes in the status for their trash.
    fn list_all_nodes_in_status(&mut self) {
        let ids: Vec<_> = self.cluster.hosts.iter().map(|host| host.view.node).collect();
        for host in &mut self.cluster.hosts {
            let mut status = host.run_flow(|cx| async move { cx.ask(ReadStatus).await });
            let own = status.nodes[0].clone();
            status.nodes = ids.iter().map(|id| NodeStatus { id: *id, ..own.clone() }).collect();
            host.status = Some(status);
        }
    }
}

#[test]
fn a_gap_is_uncovered_only_if_no_present_or_former_holder_has_its_trash() {
    for holders in [vec![1], vec![0, 1, 2]] {
        let mut store = Store::new(3);
        let first = build_layout(2, 3, |_| vec![0]);
        store.cluster.set_layouts(&[&first], 2);
        store.run_jobs(&[Job::Trash]);
        store.mark_time();
        store.cluster.set_layouts(&[&build_layout(3, 3, |_| holders.clone())], 3);
        store.run_jobs(&[Job::Trash]);
        store.list_all_nodes_in_status();
        let plan = store.make_plan();
        assert!(!plan.gaps.is_empty() && !plan.has_uncovered_gap, "{holders:?}: {plan:?}");

        // Node 2 is a former holder too, but has left before the period.
        store.cluster.set_down(&[0]);
        let request = store.build_request(json!({ "dryRun": true, "summarize": true }));
        let page = store.cluster.admin(1, "UndoDeletions", &request).ok();
        assert_eq!(page["hasUncoveredGap"], true, "{holders:?}");
        assert!(page["summary"]["facts"].to_string().contains("No running node has a complete"));
    }
}

#[test]
fn a_former_holder_covers_no_gap_that_began_after_it_left() {
    let mut store = Store::new(2);
    store.cluster.set_layouts(&[&build_layout(2, 2, |_| vec![0])], 2);
    store.run_jobs(&[Job::Trash]);
    store.mark_time();
    let until = to_iso8601(store.cluster.now.wall);
    store.cluster.set_layouts(&[&build_layout(3, 2, |_| vec![1])], 3);
    store.run_jobs(&[Job::Trash]);
    store.cluster.elapse(HOUR);
    store.list_all_nodes_in_status();
    assert!(!store.make_plan().has_uncovered_gap, "the successor has taken over in time");

    // A start in which the job has not run breaks the trash.
    store.cluster.hosts[1].view_mut().boot += 2;
    store.run_jobs(&[Job::Trash]);
    assert!(store.make_plan().has_uncovered_gap);
    let plan = store.run_page(json!({ "dryRun": true, "until": until }));
    assert!(!plan.has_uncovered_gap, "the former holder has seen the whole accident");
}

#[test]
fn fast_clocks_do_not_extend_the_cover_of_a_former_holder() {
    const AHEAD: u64 = 10 * 60 * 60 * 1000;
    for (skew, later_skew) in [([AHEAD, 0], [0, 0]), ([AHEAD, 0], [AHEAD, 0]), ([AHEAD; 2], [0, 0])]
    {
        let mut store = Store::new(2);
        store.cluster.set_layouts(&[&build_layout(2, 2, |_| vec![0])], 2);
        store.run_jobs(&[Job::Trash]);
        store.mark_time();
        store.cluster.skew = skew.to_vec();
        store.cluster.set_layouts(&[&build_layout(3, 2, |_| vec![1])], 3);
        store.cluster.gossip_clocks();
        store.run_jobs(&[Job::Trash]);
        store.cluster.skew = later_skew.to_vec();
        store.cluster.elapse(HOUR);
        store.cluster.gossip_clocks();

        // A start in which the job has not run breaks the trash.
        store.cluster.hosts[1].view_mut().boot += 2;
        store.run_jobs(&[Job::Trash]);
        store.list_all_nodes_in_status();
        let request = store.build_request(json!({ "dryRun": true }));
        let page = store.cluster.admin(1, "UndoDeletions", &request).ok();
        assert_eq!(page["hasUncoveredGap"], true, "{skew:?}, {later_skew:?}");
    }
}

#[test]
fn a_later_release_of_other_partitions_does_not_extend_the_cover_of_a_former_holder() {
    let mut store = Store::new(2);
    let bucket = BucketId::from_hex(&store.id).unwrap();
    let find_partition = |shard| usize::from(Position::of_shard(bucket, shard).0 >> 8);
    let has_shard = |partition| (0..64).any(|it| find_partition(it) == partition);
    store.cluster.set_layouts(&[&build_layout(2, 2, |_| vec![0])], 2);
    store.run_jobs(&[Job::Trash]);
    store.mark_time();
    let without_bucket = build_layout(3, 2, |partition| vec![usize::from(has_shard(partition))]);
    store.cluster.set_layouts(&[&without_bucket], 3);
    store.run_jobs(&[Job::Trash]);
    store.cluster.elapse(HOUR);

    // A start in which the job has not run breaks the trash.
    store.cluster.hosts[1].view_mut().boot += 2;
    store.cluster.set_layouts(&[&build_layout(4, 2, |_| vec![1])], 4);
    store.run_jobs(&[Job::Trash]);
    store.list_all_nodes_in_status();
    assert!(store.make_plan().has_uncovered_gap);
}

#[test]
fn a_page_of_the_trash_has_the_gains_and_releases_of_its_node() {
    let mut store = Store::new(2);
    for (version, holder) in [(2, 0), (3, 1), (4, 0)] {
        store.cluster.set_layouts(&[&build_layout(version, 2, |_| vec![holder])], version);
        store.run_jobs(&[Job::Trash]);
    }
    let bucket = BucketId::from_hex(&store.id).unwrap();
    let peer = store.cluster.hosts[0].view.node;
    let query = TrashQuery::List {
        bucket,
        prefix: Vec::new(),
        after: None,
        through: None,
        since: Timestamp(0),
        limit: 1,
    };
    let read = move |cx: Cx| async move { cx.read(peer, Read::Trash(query)).await };
    let Ok(Answer::Trash(page)) = store.cluster.run_flow(1, read) else { panic!("no page") };
    assert_eq!([page.earlier.is_empty(), page.releases.is_empty()], [false; 2]);
}

#[test]
fn a_holder_that_gains_partitions_still_covers_those_that_it_had() {
    for gains_a_shard in [false, true] {
        let mut store = Store::new(2);
        let bucket = BucketId::from_hex(&store.id).unwrap();
        let find_partition = |shard| usize::from(Position::of_shard(bucket, shard).0 >> 8);
        let is_unused = |partition: &usize| (0..64).all(|it| find_partition(it) != *partition);
        let gained = if gains_a_shard { find_partition(0) } else { (0..).find(is_unused).unwrap() };
        // An earlier gain, from before the period, must not matter.
        let first = build_layout(2, 2, |partition| vec![usize::from(partition != gained)]);
        let second = build_layout(3, 2, |partition| vec![usize::from(partition == gained)]);
        for layout in [first, second] {
            store.cluster.set_layouts(&[&layout], layout.version);
            store.run_jobs(&[Job::Trash]);
        }
        store.mark_time();
        store.cluster.set_layouts(&[&build_layout(4, 2, |_| vec![0])], 4);
        store.run_jobs(&[Job::Trash]);
        store.cluster.set_down(&[1]);
        assert_eq!(store.make_plan().has_uncovered_gap, gains_a_shard);
    }
}

#[test]
fn a_gap_is_uncovered_only_within_the_undo_period() {
    let mut store = Store::with_trash(1);
    store.mark_time();
    store.pass_hours(1);
    assert!(!store.make_plan().has_uncovered_gap);
    // A start in which the job has not run breaks the trash.
    store.cluster.hosts[0].view_mut().boot += 2;
    store.pass_hours(95);
    assert!(store.make_plan().has_uncovered_gap);
    store.pass_hours(2);
    let plan = store.make_plan();
    assert!(!plan.gaps.is_empty() && !plan.has_uncovered_gap, "{plan:?}");
}

#[test]
fn an_undo_of_30_days_has_no_uncovered_gap_in_a_new_or_an_old_store() {
    // The longer time exceeds the undo period, so the trash then begins at the horizon.
    for hours in [1, 120] {
        let mut store = Store::with_trash(1);
        store.put("key", "contents");
        store.delete("key");
        store.pass_hours(hours);
        store.since = to_iso8601(store.cluster.now.wall.before(HOUR * (30 * 24)));
        let plan = store.make_plan();
        assert!(plan.has_trash && !plan.has_uncovered_gap, "after {hours} h: {plan:?}");
    }
}
