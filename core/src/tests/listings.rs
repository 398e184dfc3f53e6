//! Listings of replicas that have each missed some changes contain exactly what was acknowledged.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_golden::search;
use proptest::{collection::vec, prelude::*};

use super::put_object;
use crate::{
    id::{BucketId, NodeId, Position, VersionId},
    placement::layout::Layout,
    quorum,
    store::{ListEntry, ListFilter, ListQuery, ListStart, Listing, Op, Table, Writer as _},
    table::{
        self, key,
        object::{BlockListRef, Content, Meta, ObjectRow},
        upload::UploadRow,
    },
    testing::{
        Req,
        cluster::{Cluster, Delivery, build_layout},
    },
    time::Stamp,
};

const BUCKET: BucketId = BucketId([5; 16]);
const SHARDS: u16 = 6;

/// A change of a key that a write quorum has: two of three replicas. `left_out` is the index of the
/// third.
#[derive(Clone, Debug)]
struct KeyChange {
    key: String,
    live: bool,
    left_out: usize,
}

fn any_change() -> impl Strategy<Value = KeyChange> {
    ("[ab/]{1,4}", any::<bool>(), 0..3_usize).prop_map(|(key, live, left_out)| KeyChange {
        key,
        live,
        left_out,
    })
}

fn encode_row(table: Table, at: u64, live: bool) -> Vec<u8> {
    if table == Table::Upload {
        return table::encode(&if live {
            UploadRow::Open(Default::default())
        } else {
            UploadRow::Closed { etag: None }
        });
    }
    let version = VersionId::new(Stamp(at), [0; 8]);
    let blocks = Content::Blocks(Meta::default(), BlockListRef { data: version, block_max: 1 });
    table::encode(&ObjectRow::new(version, if live { blocks } else { Content::Deleted }))
}

fn upload_id() -> VersionId {
    VersionId::new(Stamp(3), [3; 8])
}

/// Applies the changes in turn, each on two of the three replicas of its key. Returns the keys that
/// exist in the end.
fn apply_changes(cluster: &mut Cluster, table: Table, changes: &[KeyChange]) -> BTreeSet<String> {
    let mut live = BTreeMap::new();
    for (at, change) in (1..).zip(changes) {
        let shard = key::shard_of(change.key.as_bytes(), SHARDS);
        let key = match table {
            Table::Upload => key::upload(BUCKET, shard, change.key.as_bytes(), upload_id()),
            _ => key::object(BUCKET, shard, change.key.as_bytes()),
        };
        let ring = cluster.hosts[0].view.ring.clone();
        let mut nodes: Vec<NodeId> =
            ring.replicas(Position::of_shard(BUCKET, shard)).nodes.to_vec();
        nodes.sort_unstable();
        if nodes.len() == 3 {
            nodes.remove(change.left_out);
        }
        for host in &mut cluster.hosts {
            if nodes.contains(&host.view.node) {
                let value = encode_row(table, at, change.live);
                host.apply_ops(vec![Op::Merge { table, key: key.clone(), value, inline: None }]);
            }
        }
        // A closed upload is never opened again.
        let open = table != Table::Upload || live.get(&change.key) != Some(&false);
        live.insert(change.key.clone(), change.live && open);
    }
    live.into_iter().filter(|(_, live)| *live).map(|(key, _)| key).collect()
}

/// The expected keys and prefixes, computed in the simplest way.
fn expected_listing(
    live: &BTreeSet<String>,
    list: &ListQuery,
    after: Option<&str>,
) -> (Vec<String>, bool) {
    let prefix = std::str::from_utf8(&list.prefix).expect("text");
    let mut lines = Vec::new();
    for key in live.iter().filter(|key| key.starts_with(prefix)) {
        let rolled = key[prefix.len()..].find('/').filter(|_| !list.delimiter.is_empty());
        let line = rolled.map_or(&key[..], |at| &key[..prefix.len() + at + 1]);
        let past = after.is_some_and(|after| {
            key.as_str() <= after || (rolled.is_some() && after.starts_with(line))
        });
        if !past && lines.last().map(String::as_str) != Some(line) {
            lines.push(line.to_owned());
        }
    }
    let truncated = lines.len() > list.limit;
    lines.truncate(list.limit);
    (lines, truncated)
}

fn listed_names(listing: Listing) -> (Vec<String>, bool) {
    let line = |entry| match entry {
        ListEntry::Row { key, .. } => key,
        ListEntry::CommonPrefix { prefix, .. } => prefix,
    };
    let lines = listing.entries.into_iter().map(line);
    (lines.map(|line| String::from_utf8(line).expect("text")).collect(), listing.truncated)
}

fn build_list(
    table: Table,
    prefix: &str,
    delimiter: bool,
    after: Option<&str>,
    limit: usize,
) -> ListQuery {
    ListQuery {
        table,
        bucket: BUCKET,
        shards: (0..SHARDS).collect(),
        prefix: prefix.as_bytes().to_vec(),
        delimiter: if delimiter { b"/".to_vec() } else { Vec::new() },
        from: after.map_or(ListStart::Start, |after| ListStart::After(after.as_bytes().to_vec())),
        limit,
        merged: false,
        filter: ListFilter::All,
    }
}

fn any_layout() -> impl Strategy<Value = Layout> {
    prop_oneof![
        Just(build_layout(1, 4, |_| vec![0, 1, 2])),
        Just(build_layout(1, 6, |p| vec![p % 5, (p + 1) % 5, (p + 2) % 5])),
        Just(build_layout(1, 4, |p| vec![p % 3])),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search::size(32, 512)))]

    #[test]
    fn quorum_listing_contains_exactly_the_acknowledged_keys(
        layout in any_layout(),
        uploads in proptest::bool::weighted(0.3),
        changes in vec(any_change(), 0..60),
        prefix in "[a/]{0,1}",
        delimiter in any::<bool>(),
        after in proptest::option::of("[ab/]{1,3}"),
        limit in 1..8_usize,
        at in 0..4_usize,
        dead in proptest::option::of(0..5_usize),
        // More tombstones than the first page has rows, so that the changes are on a page without
        // them.
        deleted in prop_oneof![Just(0), Just(150_usize)],
        skips_max in prop_oneof![0..5_usize, Just(1000)],
    ) {
        let table = if uploads { Table::Upload } else { Table::Object };
        let copies = usize::from(layout.parameters.replication);
        let count = layout.roles.len();
        let mut cluster = Cluster::without_bucket(count, &layout);
        cluster.hosts[at].view_mut().config.list_skips_max = skips_max;
        let tombstone = |n| KeyChange { key: format!("{prefix}!{n}"), live: false, left_out: n % 3 };
        let changes: Vec<KeyChange> = (0..deleted).map(tombstone).chain(changes).collect();
        let live = apply_changes(&mut cluster, table, &changes);
        // Any one of three replicas may be dead, but not the node that is asked.
        if let Some(dead) = dead.filter(|dead| copies == 3 && *dead != at) {
            cluster.set_network(move |call| {
                if call.to == dead { Delivery::Unreachable } else { Delivery::Answered }
            });
        }
        let after = after.as_deref();
        let list = build_list(table, &prefix, delimiter, after, limit);
        let expected = expected_listing(&live, &list, after);
        let listing = cluster.run_flow(at, |cx| async move { quorum::list_bucket(&cx, list).await });
        prop_assert_eq!(listed_names(listing.expect("a quorum is there")), expected);
    }
}

/// More tombstones in a row than a page has lines, and a page that ends among them.
#[test]
fn listing_skips_long_runs_of_tombstones() {
    let mut cluster = Cluster::without_bucket(3, &build_layout(1, 3, |_| vec![0, 1, 2]));
    let deleted = |n: usize| KeyChange { key: format!("a{n:04}"), live: false, left_out: n % 3 };
    let mut changes: Vec<KeyChange> = (0..500).map(deleted).collect();
    changes.push(KeyChange { key: "b".to_owned(), live: true, left_out: 0 });
    changes.push(KeyChange { key: "c/d".to_owned(), live: true, left_out: 1 });
    apply_changes(&mut cluster, Table::Object, &changes);
    for limit in [1, 2, 3] {
        let list = build_list(Table::Object, "", true, None, limit);
        let listing = cluster.run_flow(1, |cx| async move { quorum::list_bucket(&cx, list).await });
        let expected = ["b", "c/"].map(str::to_owned);
        let expected = (expected[..limit.min(2)].to_vec(), limit == 1);
        assert_eq!(listed_names(listing.expect("all answer")), expected);
    }
}

#[test]
fn listing_asks_each_node_once() {
    let layout = build_layout(1, 6, |p| vec![p % 6, (p + 1) % 6, (p + 2) % 6]);
    let mut cluster = Cluster::without_bucket(6, &layout);
    let changes: Vec<KeyChange> =
        (0..40).map(|n| KeyChange { key: format!("k{n}/x"), live: true, left_out: 2 }).collect();
    apply_changes(&mut cluster, Table::Object, &changes);
    let mut asked = BTreeSet::new();
    cluster.set_network(move |call| {
        assert!(asked.insert(call.to), "{} is asked twice", call.to);
        Delivery::Answered
    });
    let list = build_list(Table::Object, "", false, None, 100);
    let listing = cluster.run_flow(0, |cx| async move { quorum::list_bucket(&cx, list).await });
    assert_eq!(listing.expect("all answer").entries.len(), 40);
}

/// Each node has few of the shards. Only directories that all of them have need a second round.
#[test]
#[ignore = "left to .ci/run"]
fn nodes_with_few_shards_send_their_share_of_a_page() {
    let layout = build_layout(1, 18, |p| (0..3).map(|copy| p % 6 * 3 + copy).collect());
    let mut cluster = Cluster::without_bucket(18, &layout);
    let key = |n: usize| format!("{:03}/{}", n / 20, n % 20);
    let changes: Vec<_> =
        (0..6000).map(|n| KeyChange { key: key(n), live: true, left_out: 2 }).collect();
    let live = apply_changes(&mut cluster, Table::Object, &changes);
    let mut listed = |delimiter, limit| {
        let list = build_list(Table::Object, "", delimiter, None, limit);
        let expected = expected_listing(&live, &list, None);
        let listing = cluster.run_flow(0, |cx| async move { quorum::list_bucket(&cx, list).await });
        assert_eq!(listed_names(listing.expect("all answer")), expected);
        std::mem::take(&mut cluster.traffic)
    };
    let keys = listed(false, 1000);
    assert!(keys.entries < 3000, "two copies of the page took {} entries", keys.entries);
    assert_eq!([listed(true, 90).pages, listed(true, 290).pages], [keys.pages, 2 * keys.pages]);
}

/// The second replica has missed a write, and the row of that write is damaged on the first.
fn damage_latest_row(earlier: Req, write: Req) -> Cluster {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "key", "first");
    assert!(cluster.send(0, earlier).status < 300);
    cluster.set_down(&[1]);
    assert!(cluster.send(0, write).status < 300);
    cluster.set_down(&[]);
    damage_first_replica(&mut cluster);
    cluster
}

fn damage_first_replica(cluster: &mut Cluster) {
    let damaged = &mut cluster.hosts[0].store;
    let row_key = damaged.rows(Table::Object).next().expect("the row").0.to_vec();
    damaged.put(Table::Object, &row_key, b"").expect("in memory");
}

fn list_beside_damaged_row(write: Req) -> Vec<String> {
    let mut cluster = damage_latest_row(Req::put("/bucket/key", "old"), write);
    cluster.set_network(|call| match call.to {
        2 => Delivery::Slow(Duration::from_secs(5)),
        _ => Delivery::Answered,
    });
    let listing = cluster.send(0, Req::get("/bucket"));
    assert_eq!(listing.outcome(), "200");
    listing.elements("Size").into_iter().map(str::to_owned).collect()
}

#[test]
fn listing_asks_a_further_replica_in_place_of_a_damaged_row() {
    assert_eq!(list_beside_damaged_row(Req::put("/bucket/key", "newer")), ["5"]);
    assert_eq!(list_beside_damaged_row(Req::new("DELETE", "/bucket/key")), Vec::<String>::new());
}

#[test]
fn listing_fails_if_only_a_stale_copy_could_replace_a_damaged_row() {
    for earlier in [Req::put("/bucket/key", "old"), Req::new("DELETE", "/bucket/key")] {
        let mut cluster = damage_latest_row(earlier, Req::put("/bucket/key", "newer"));
        cluster.set_down(&[2]);
        assert_eq!(cluster.send(0, Req::get("/bucket")).status, 503);
        assert_eq!(cluster.send(0, Req::get("/bucket?prefix=other")).status, 200);
        cluster.set_down(&[]);
        assert_eq!(cluster.send(0, Req::get("/bucket")).elements("Size"), ["5"]);
    }
}

#[test]
fn listing_shows_no_placeholder_while_a_connected_replica_may_have_the_row() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[1]);
    put_object(&mut cluster, 0, "key", "new");
    damage_first_replica(&mut cluster);
    cluster.set_network(|call| if call.to == 2 { Delivery::Lost } else { Delivery::Answered });
    assert_eq!(cluster.send(0, Req::get("/bucket")).status, 503);
    assert_eq!(cluster.send(0, Req::get("/bucket?prefix=other")).status, 200);
    cluster.set_down(&[2]);
    assert_eq!(cluster.send(0, Req::get("/bucket")).elements("Size"), ["1"]);
    cluster.set_down(&[]);
    assert_eq!(cluster.send(0, Req::get("/bucket")).elements("Size"), ["3"]);
}

#[test]
fn damaged_object_is_listed_with_one_byte_and_an_empty_one_with_none() {
    let mut cluster = Cluster::replicated(1);
    put_object(&mut cluster, 0, "damaged", "contents");
    damage_first_replica(&mut cluster);
    put_object(&mut cluster, 0, "empty", "");
    for target in ["/bucket", "/bucket?list-type=2", "/bucket?versions"] {
        assert_eq!(cluster.send(0, Req::get(target)).elements("Size"), ["1", "0"], "{target}");
    }
    assert_eq!(cluster.send(0, Req::get("/bucket/damaged")).status, 500);
}
