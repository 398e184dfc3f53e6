//! A node returns after a skipped write quorum, with writes that no client would get.

use mews_base::id::ClusterId;
use mews_cluster::{
    node::{
        control,
        gossip::{DoubtState, MissingBlocks},
        status::{NodeStatus, Status},
    },
    placement::{lineage::Lineage, trackers::Step as Tracker},
};
use mews_core::testing::Req;
use mews_store::table::{access::BucketRow, reshard};

use super::{recovery::adopt_lineage, *};
use crate::{
    facts::{offload_progress::assess_doubt, received},
    returning::{held_rows::HeldPage, visibility::Obstacle},
};

pub(super) const SURVIVOR: usize = 1;
pub(super) const LOST: [usize; 2] = [0, 2];
const TEN_MINUTES: Duration = Duration::from_mins(10);

/// Three nodes, of which the survivor continues alone. Requests go to node 0 until then.
pub(super) struct Disaster {
    pub cluster: Cluster,
    lineage: Lineage,
    serving: usize,
}

impl Disaster {
    pub fn new() -> Self {
        Self::with_layout(build_layout(1, 3, |_| vec![0, 1, 2]))
    }

    fn with_layout(layout: Layout) -> Self {
        let cluster = Cluster::new(layout.roles.len(), &layout);
        let lineage = Lineage::new(ClusterId([1; 16]), layout);
        let mut disaster = Self { cluster, lineage, serving: 0 };
        disaster.finish_layout_change();
        disaster
    }

    /// Afterwards, each status shows all nodes as complete.
    fn finish_layout_change(&mut self) {
        let version = self.lineage.version();
        for step in [Tracker::Ack, Tracker::Sync, Tracker::Read] {
            for node in self.lineage.members() {
                self.lineage.record_step(step, node, version);
            }
        }
        self.lineage.retire_versions();
        let missing = Some(MissingBlocks { version, ..MissingBlocks::default() });
        let nodes = (0..self.cluster.hosts.len()).map(node_id);
        let nodes = nodes.map(|id| NodeStatus { id, up: true, missing, ..NodeStatus::default() });
        let nodes: Vec<_> = nodes.collect();
        for host in &mut self.cluster.hosts {
            adopt_lineage(host, &self.lineage);
            let view = host.view_mut();
            view.ring = view.ring.clone().with_forced(self.lineage.forced_version());
            let status = host.run_flow(|cx| async move { cx.ask(control::ReadStatus).await });
            let lineage = Arc::new(self.lineage.clone());
            host.status = Some(Status { lineage, nodes: nodes.clone(), ..status });
        }
    }

    /// Each node looks at the others so many times, ten minutes apart.
    pub fn observe(&mut self, times: usize) {
        for _ in 0..times {
            self.cluster.elapse(TEN_MINUTES);
            for at in 0..self.cluster.hosts.len() {
                let record = |cx| async move { received::record_receipts(&cx).await };
                self.cluster.run_flow(at, record).unwrap();
            }
        }
    }

    pub fn stop_survivor(&mut self) {
        self.cluster.set_down(&[SURVIVOR]);
    }

    pub fn continue_alone(&mut self) {
        self.give_up(&LOST);
    }

    fn give_up(&mut self, lost: &[usize]) {
        let draft = self.lineage.draft_without(lost.iter().copied().map(node_id).collect());
        self.lineage.apply(draft.unwrap(), ClusterId([1; 16]), self.cluster.now.wall).unwrap();
        self.finish_layout_change();
        self.cluster.set_down(lost);
        self.cluster.elapse(TEN_MINUTES);
        self.serving = SURVIVOR;
    }

    pub fn hand_over(&mut self, at: usize) {
        self.cluster.set_down(&[]);
        assert_eq!(self.cluster.run(at, Job::Offload), JobOutcome::Done);
    }

    pub fn publish(&mut self, at: usize) {
        let request = |cx| async move { held_rows::request_publication(&cx).await };
        assert_eq!(self.cluster.run_flow(at, request), Ok(true));
        self.hand_over(at);
    }

    pub fn send(&mut self, request: Req) {
        self.cluster.elapse(Duration::from_secs(1));
        let reply = self.cluster.send(self.serving, request);
        assert!(reply.status < 300, "{}", reply.text());
    }

    pub fn put(&mut self, path: &str, body: &str) {
        self.send(Req::put(path, body.to_owned()));
    }

    pub fn delete(&mut self, path: &str) {
        self.send(Req::new("DELETE", path));
    }

    pub fn enable_versioning(&mut self) {
        let body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        self.put("/bucket?versioning", body);
    }

    /// `None` for the status 404.
    pub fn get(&mut self, path: &str) -> Option<String> {
        let reply = self.cluster.send(self.serving, Req::get(path));
        assert!([200, 404].contains(&reply.status), "{}", reply.text());
        (reply.status == 200).then(|| reply.text().to_owned())
    }

    fn read_held(&mut self, at: usize) -> HeldPage {
        let list = |cx| async move { held_rows::list_held(&cx, &[]).await };
        self.cluster.run_flow(at, list).unwrap()
    }

    /// The paths of the held objects, in order.
    pub fn list_held(&mut self, at: usize) -> Vec<(String, Option<Obstacle>)> {
        let objects = self.read_held(at).objects.into_iter();
        let objects =
            objects.map(|it| (format!("/{}/{}", it.name.bucket, it.name.key), it.obstacle));
        BTreeMap::from_iter(objects).into_iter().collect()
    }

    fn assess_doubt(&mut self, at: usize) -> DoubtState {
        let held = self.cluster.count_held(at);
        self.cluster.run_flow(at, |cx| async move { assess_doubt(&cx, held).await }).unwrap()
    }

    fn read_received_time(&mut self) -> Timestamp {
        let lineage = self.lineage.clone();
        let read = |cx| async move { received::read_received_time(&cx, &lineage).await };
        self.cluster.run_flow(0, read).unwrap().until
    }

    fn edit_survivor_status(&mut self, edit: fn(&mut NodeStatus)) {
        edit(&mut self.cluster.hosts[0].status.as_mut().unwrap().nodes[SURVIVOR]);
    }
}

fn blocked(path: &str, obstacle: Obstacle) -> (String, Option<Obstacle>) {
    (path.to_owned(), Some(obstacle))
}

/// Contents that need blocks.
fn build_large_body() -> String {
    "large".repeat(4000)
}

#[test]
fn unseen_writes_that_lose_are_held_with_their_obstacles() {
    let mut disaster = Disaster::new();
    disaster.put("/scans", "");
    disaster.put("/bucket/deleted", "old");
    disaster.observe(2);
    disaster.stop_survivor();
    for path in ["/bucket/replaced", "/bucket/deleted", "/scans/a"] {
        disaster.put(path, &build_large_body());
    }
    disaster.put("/bucket/new", "new");
    disaster.continue_alone();
    disaster.put("/bucket/replaced", "backup");
    disaster.delete("/bucket/deleted");
    disaster.delete("/scans");
    let listed_blocks = disaster.cluster.hosts[0].count(Table::BlockList);
    disaster.hand_over(0);
    let expected = [
        blocked("/bucket/deleted", Obstacle::Deleted),
        blocked("/bucket/replaced", Obstacle::Replaced),
        blocked("/scans/a", Obstacle::BucketDeleted),
    ];
    assert_eq!(disaster.list_held(0), expected);
    assert_eq!(disaster.assess_doubt(0), DoubtState::Unrestorable);
    assert_eq!(disaster.get("/bucket/new").unwrap(), "new");

    disaster.publish(0);
    assert_eq!(disaster.list_held(0), expected);
    assert_eq!(disaster.get("/bucket/replaced").unwrap(), "backup");
    assert_eq!(disaster.get("/bucket/deleted"), None);
    assert_eq!(disaster.cluster.hosts[0].count(Table::BlockList), listed_blocks);
    disaster.cluster.hosts[0].assert_blocks_sound();
}

#[test]
fn an_unseen_write_in_a_shard_that_the_holders_have_left_is_held() {
    let mut disaster = Disaster::new();
    disaster.stop_survivor();
    disaster.put("/bucket/a", "new");
    disaster.continue_alone();
    let host = &mut disaster.cluster.hosts[SURVIVOR];
    let (id, value) = host.store.rows(Table::Bucket).next().unwrap();
    let mut row: BucketRow = table::decode(Table::Bucket, value).unwrap();
    let all = reshard::KeyBound::All;
    row.reshard = Some(Box::new(reshard::Reshard {
        first_shard: 256,
        shards: 256,
        frozen: all.clone(),
        copied: all.clone(),
        moved: all,
        ..reshard::Reshard::default()
    }));
    host.apply_ops(vec![Op::merge(id.to_vec(), &row)]);
    disaster.hand_over(0);
    assert_eq!(disaster.list_held(0), [blocked("/bucket/a", Obstacle::BucketResharded)]);
}

#[test]
fn received_writes_and_equal_contents_are_not_named() {
    let mut disaster = Disaster::new();
    disaster.put("/scans", "");
    disaster.put("/bucket/replaced", "old");
    disaster.put("/bucket/deleted", "old");
    disaster.observe(2);
    disaster.stop_survivor();
    disaster.put("/bucket/equal", "same");
    disaster.put("/scans/equal", "same");
    disaster.continue_alone();
    disaster.put("/bucket/replaced", "new");
    disaster.delete("/bucket/deleted");
    disaster.put("/bucket/equal", "same");
    disaster.delete("/scans");
    disaster.put("/scans", "");
    disaster.put("/scans/equal", "same");
    disaster.hand_over(0);
    assert_eq!(disaster.cluster.count_held(0), 0);
}

/// The gateway's clock is so slow that its write seems to be from before the cut.
#[test]
fn an_unseen_write_of_a_slow_clock_is_named() {
    const GATEWAY: usize = 3;
    // Requests are signed with the cluster's time, so the gateway keeps that, and the others lead.
    let set_lag = |cluster: &mut Cluster, minutes: u64| {
        let lead = minutes * 60_000;
        cluster.now.wall = Timestamp(cluster.now.wall.0 + cluster.skew[0] - lead);
        cluster.skew = vec![lead, lead, lead, 0];
        cluster.gossip_clocks();
    };
    // A lag of 14 minutes gives the row no date, and no observation sees the later lag of an hour.
    for [lag_before_cut, lag_after_cut] in [[14, 14], [0, 60]] {
        let mut disaster = Disaster::with_layout(build_layout(1, 4, |_| vec![0, 1, 2]));
        set_lag(&mut disaster.cluster, lag_before_cut);
        disaster.observe(2);
        disaster.stop_survivor();
        set_lag(&mut disaster.cluster, lag_after_cut);
        disaster.serving = GATEWAY;
        disaster.put("/bucket/replaced", "unseen");
        set_lag(&mut disaster.cluster, 0);
        disaster.continue_alone();
        disaster.put("/bucket/replaced", "restored");
        disaster.hand_over(0);
        let held = [blocked("/bucket/replaced", Obstacle::Replaced)];
        assert_eq!(disaster.list_held(0), held, "{lag_after_cut} minutes");
    }
}

#[test]
fn an_unseen_write_returns_as_an_older_version() {
    let mut disaster = Disaster::new();
    disaster.enable_versioning();
    disaster.stop_survivor();
    disaster.put("/bucket/a", "unseen");
    disaster.continue_alone();
    disaster.put("/bucket/a", "backup");
    disaster.hand_over(0);
    assert_eq!(disaster.cluster.count_held(0), 0);
    assert_eq!(disaster.get("/bucket?versions").unwrap().matches("<Version>").count(), 2);
}

#[test]
fn an_object_that_was_deleted_as_lost_is_named_although_it_had_arrived() {
    for is_versioned in [false, true] {
        let mut disaster = Disaster::new();
        if is_versioned {
            disaster.enable_versioning();
        }
        disaster.put("/bucket/a", &build_large_body());
        disaster.observe(2);
        disaster.continue_alone();
        let references = disaster.cluster.hosts[SURVIVOR].store.rows(Table::BlockRef);
        let blocks: Vec<_> = references.filter_map(|(row_key, _)| key::block_of(row_key)).collect();
        let purge = |cx| async move { block::purge::purge_blocks(&cx, &blocks).await };
        assert_eq!(disaster.cluster.run_flow(SURVIVOR, purge).unwrap().objects, 1);
        disaster.hand_over(0);
        assert_eq!(disaster.list_held(0), [blocked("/bucket/a", Obstacle::Deleted)]);
        disaster.publish(0);
        assert_eq!(disaster.get("/bucket/a"), None, "the deletion keeps its tombstone");
    }
}

#[test]
fn a_later_pass_names_no_write_that_was_handed_over() {
    let mut disaster = Disaster::new();
    disaster.stop_survivor();
    disaster.put("/bucket/handed-over", "unseen");
    disaster.put("/bucket/held", "unseen");
    disaster.continue_alone();
    disaster.put("/bucket/held", "backup");
    disaster.hand_over(0);
    disaster.put("/bucket/handed-over", "edited");
    disaster.publish(0);
    assert_eq!(disaster.list_held(0), [blocked("/bucket/held", Obstacle::Replaced)]);
}

#[test]
fn a_held_object_is_no_longer_listed_once_the_store_has_its_contents() {
    let mut disaster = Disaster::new();
    disaster.stop_survivor();
    disaster.put("/bucket/a", "unseen");
    disaster.continue_alone();
    disaster.put("/bucket/a", "backup");
    disaster.hand_over(0);
    disaster.put("/bucket/a", "unseen");
    assert_eq!(disaster.read_held(0), HeldPage { present: 1, ..HeldPage::default() });
    disaster.publish(0);
    assert_eq!(disaster.cluster.count_held(0), 0);
}

#[test]
fn a_publication_of_several_pages_keeps_only_the_blocked_objects() {
    let mut disaster = Disaster::new();
    disaster.stop_survivor();
    let paths: Vec<_> = (0..140).map(|number| format!("/bucket/{number}")).collect();
    paths.iter().for_each(|path| disaster.put(path, "unseen"));
    disaster.continue_alone();
    disaster.cluster.elapse(PAST_ALL_DELAYS);
    disaster.cluster.set_down(&[]);
    while disaster.cluster.run(0, Job::Offload) == JobOutcome::Paused {}
    assert_eq!(disaster.assess_doubt(0), DoubtState::Open);
    paths.iter().step_by(2).for_each(|path| disaster.put(path, "backup"));
    disaster.publish(0);
    assert_eq!(disaster.cluster.count_held(0), 70);
    assert_eq!(disaster.list_held(0).len(), 70);
    assert_eq!(disaster.assess_doubt(0), DoubtState::Unrestorable);
    for (path, body) in paths.iter().zip(["backup", "unseen"].iter().cycle()) {
        assert_eq!(disaster.get(path).unwrap(), *body);
    }
}

#[test]
fn without_the_holders_nothing_counts_as_delivered_and_held_objects_are_listed() {
    let mut disaster = Disaster::new();
    disaster.stop_survivor();
    disaster.put("/bucket/a", "unseen");
    disaster.continue_alone();
    disaster.put("/bucket/a", "backup");
    disaster.stop_survivor();
    assert_ne!(disaster.cluster.run(0, Job::Offload), JobOutcome::Done);
    assert_eq!(disaster.assess_doubt(0), DoubtState::Growing);
    disaster.hand_over(0);
    disaster.stop_survivor();
    assert_eq!(disaster.list_held(0), [("/bucket/a".to_owned(), None)]);
}

#[test]
fn the_received_time_lags_by_one_observation_of_a_complete_survivor() {
    let lags: [fn(&mut NodeStatus); 3] = [
        |node| node.up = false,
        |node| node.network.is_comparing = true,
        |node| node.missing.get_or_insert_default().queued = 1,
    ];
    for lag in lags {
        let mut disaster = Disaster::new();
        disaster.observe(2);
        let second = disaster.cluster.now.wall;
        disaster.observe(1);
        let third = disaster.cluster.now.wall;
        disaster.edit_survivor_status(lag);
        disaster.observe(3);
        disaster.continue_alone();
        disaster.observe(3);
        let received = disaster.read_received_time();
        assert!(
            received.after(TEN_MINUTES / 2) > second && received.after(TEN_MINUTES / 2) < third
        );
    }
}

#[test]
fn any_write_may_be_missing_after_one_observation_or_the_loss_of_a_whole_partition() {
    let mut disaster = Disaster::new();
    disaster.observe(1);
    disaster.continue_alone();
    assert_eq!(disaster.read_received_time(), Timestamp(0));

    let pairs = |partition| if partition < 128 { vec![0, 2] } else { vec![1, 3] };
    for (lost, is_known) in [([0, 2], false), ([0, 3], true)] {
        let mut disaster = Disaster::with_layout(build_layout(1, 4, pairs));
        disaster.observe(2);
        disaster.give_up(&lost);
        assert_eq!(disaster.read_received_time() > Timestamp(0), is_known);
    }
}
