//! A bucket moves to more index shards.

use std::time::Duration;

use mews_golden::search;
use serde_json::Value;

use super::{
    get_object, get_path, put_object, schedules::run_in_random_order, spread_cluster, test_bytes,
};
use crate::{
    id::{BucketId, Position},
    job::{Job, JobOutcome},
    store::{Op, Table},
    table::{
        self,
        access::{AccessKeyRow, BucketRow, Lww, Permissions, Quotas},
        key, object,
        reshard::KeyBound,
    },
    testing::{
        Req,
        cluster::{Cluster, Delivery, Session},
    },
    time::Stamp,
    view::Resharding,
};

const GATEWAY: usize = 6;
const HOUR: Duration = Duration::from_hours(1);
const KEYS: [&str; 8] = ["a", "b/1", "b/2", "b/3", "c", "d/e/1", "d/f", "e"];

/// Six storage nodes and a gateway, with a bucket of two shards that moves one key of each at a
/// time.
fn outgrown_cluster() -> Cluster {
    let mut cluster = spread_cluster();
    for host in &mut cluster.hosts {
        let config = &mut host.view_mut().config;
        config.index_shards = 2;
        config.resharding =
            Some(Resharding { objects_min: 1, shards: 8, page_rows: 1, ..Resharding::default() });
    }
    expect_success(&mut cluster, Req::new("DELETE", "/bucket"));
    expect_success(&mut cluster, Req::put("/bucket", ""));
    cluster
}

fn filled_cluster() -> Cluster {
    let mut cluster = outgrown_cluster();
    for (key, len) in KEYS.into_iter().zip([5, 2500].into_iter().cycle()) {
        put_object(&mut cluster, 0, key, test_bytes(len));
    }
    cluster
}

/// Returns the body of a successful request.
fn expect_success(cluster: &mut Cluster, ask: Req) -> String {
    let reply = cluster.send(GATEWAY, ask);
    assert!(reply.status < 300, "{}", reply.text());
    String::from_utf8_lossy(&reply.body).into_owned()
}

fn bucket_row(cluster: &Cluster, at: usize) -> BucketRow {
    let rows = cluster.hosts[at].store.rows(Table::Bucket);
    let mut rows = rows.map(|(_, value)| table::decode::<BucketRow>(Table::Bucket, value).unwrap());
    rows.find(|row| !row.deleted).expect("a bucket")
}

fn run_everywhere(cluster: &mut Cluster) {
    for at in 0..GATEWAY {
        assert_ne!(cluster.run(at, Job::Reshard), JobOutcome::Failed);
    }
}

fn finish_move(cluster: &mut Cluster) {
    for _ in 0..8 {
        run_everywhere(cluster);
        cluster.elapse(HOUR);
    }
    assert!(bucket_row(cluster, 0).reshard.is_some_and(|reshard| reshard.is_finished()));
}

/// The job that moves the keys, at the moment when the bucket's row on any node passes a test, and
/// its node.
fn run_move_until(cluster: &mut Cluster, test: impl Fn(&BucketRow) -> bool) -> (Session, usize) {
    for at in (0..GATEWAY).cycle().take(4 * GATEWAY) {
        let mut job = cluster.begin_job(at, Job::Reshard);
        while job.step(cluster) {
            if (0..GATEWAY).any(|at| test(&bucket_row(cluster, at))) {
                return (job, at);
            }
        }
    }
    panic!("the move does not get there");
}

fn in_transit(key: &'static str) -> impl Fn(&BucketRow) -> bool {
    |row| row.active_reshard().is_some_and(|reshard| reshard.is_in_transit(key.as_bytes()))
}

/// The keys and prefixes of a listing, in pages of this size.
fn list_in_pages(cluster: &mut Cluster, query: &str, page: usize) -> Vec<String> {
    let mut all = Vec::new();
    let mut token = String::new();
    loop {
        let target = format!("/bucket?list-type=2&max-keys={page}{query}{token}");
        let reply = cluster.send(GATEWAY, Req::get(&target));
        let prefixes = reply.elements("CommonPrefixes").into_iter();
        let prefixes = prefixes.map(|prefix| prefix.trim_start_matches("<Prefix>"));
        let prefixes = prefixes.map(|prefix| prefix.trim_end_matches("</Prefix>"));
        let mut entries: Vec<_> = prefixes.chain(reply.elements("Key")).collect();
        entries.sort_unstable();
        all.extend(entries.into_iter().map(str::to_owned));
        let Some(next) = reply.element("NextContinuationToken") else { return all };
        token = format!("&continuation-token={next}");
    }
}

fn prepare_upload(cluster: &mut Cluster, key: &str) -> (String, Req) {
    let created = cluster.send(0, Req::new("POST", &format!("/bucket/{key}?uploads")));
    let target = format!("/bucket/{key}?uploadId={}", created.element("UploadId").unwrap());
    let part =
        cluster.send(0, Req::put(&format!("{target}&partNumber=1"), test_bytes(1500)).with_md5());
    let document = format!(
        "<CompleteMultipartUpload><Part><ETag>{}</ETag><PartNumber>1</PartNumber></Part></\
         CompleteMultipartUpload>",
        part.header("etag").unwrap()
    );
    (target.clone(), Req::new("POST", &target).body(document))
}

#[test]
#[ignore = "left to .ci/run"]
fn reshard_keeps_versions_locks_tags_uploads_and_deletes_old_rows() {
    let mut cluster = filled_cluster();
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></\
                ObjectLockConfiguration>";
    expect_success(&mut cluster, Req::put("/bucket?versioning", versioning));
    expect_success(&mut cluster, Req::put("/bucket?object-lock", lock).with_md5());
    expect_success(&mut cluster, Req::new("DELETE", "/bucket/c"));
    let held = Req::put("/bucket/a", test_bytes(2000)).header("x-amz-object-lock-legal-hold", "ON");
    let held = cluster.send(0, held.header("x-amz-tagging", "k=v").with_md5());
    let held = format!("/bucket/a?versionId={}", held.header("x-amz-version-id").unwrap());
    let (_, completion) = prepare_upload(&mut cluster, "m");
    let (open, later) = prepare_upload(&mut cluster, "n");
    expect_success(&mut cluster, completion.clone());
    let shown = |cluster: &mut Cluster| {
        let objects = ["/bucket/a?versionId=null", "/bucket/b/1", "/bucket/m?partNumber=1", &held];
        let lists = ["/bucket?versions", "/bucket?uploads", "/bucket/a?tagging", &open];
        [objects, lists].map(|all| all.map(|target| expect_success(cluster, Req::get(target))))
    };
    let before = shown(&mut cluster);

    finish_move(&mut cluster);
    for _ in 0..4 {
        for at in 0..GATEWAY {
            cluster.run(at, Job::Queue);
        }
        cluster.elapse(HOUR);
    }

    let [objects, lists] = shown(&mut cluster);
    assert_eq!(lists, before[1]);
    assert!(objects == before[0]);
    assert_eq!(cluster.send(0, Req::new("DELETE", &held)).outcome(), "403 AccessDenied");
    expect_success(&mut cluster, completion);
    expect_success(&mut cluster, later);
    assert_eq!(get_object(&mut cluster, 0, "n"), Ok(test_bytes(1500)));
    let (id, _) = cluster.hosts[0].store.rows(Table::Counter).next().expect("objects");
    let old = [0, 1].map(|shard| Position::of_shard(BucketId::from_slice(id).unwrap(), shard));
    let is_old = |row_key: &[u8]| old.iter().any(|old| row_key.starts_with(&old.0.to_be_bytes()));
    for host in &cluster.hosts {
        let live = host.store.rows(Table::Object).filter(|(_, row)| object::is_live(row).unwrap());
        let data = [Table::Inline, Table::BlockList, Table::Part, Table::Manifest];
        let mut rows = live.chain(data.into_iter().flat_map(|table| host.store.rows(table)));
        assert_eq!(rows.find(|(row_key, _)| is_old(row_key)), None);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn listings_are_unchanged_during_reshard() {
    let listings = |cluster: &mut Cluster| {
        let queries = ["", "&delimiter=/", "&delimiter=/&prefix=d/", "&start-after=b/1"];
        queries.map(|query| [1, 3, 100].map(|page| list_in_pages(cluster, query, page)))
    };
    let mut cluster = filled_cluster();
    // Only a later key proves the prefix `b/` once this one has moved.
    expect_success(&mut cluster, Req::new("DELETE", "/bucket/b/1"));
    let before = listings(&mut cluster);
    assert_eq!(before[1][0], ["a", "b/", "c", "d/", "e"]);
    for key in KEYS {
        // The job fails in the middle of each slice, and the next run continues.
        drop(run_move_until(&mut cluster, in_transit(key)));
        assert_eq!(listings(&mut cluster), before, "at {key}");
    }
}

#[test]
fn search_in_one_bucket_finds_lost_objects_in_old_and_new_shards() {
    let mut cluster = filled_cluster();
    let bucket = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    drop(run_move_until(&mut cluster, in_transit("c")));
    cluster.hosts.iter().for_each(|host| host.lose_blocks());
    let request = serde_json::json!({ "bucketId": bucket["id"] });
    let page = cluster.admin(GATEWAY, "ListLostObjects", &request).ok();
    let is_lost = |key: &str| page["objects"].as_array().unwrap().iter().any(|it| it["key"] == key);
    let row = bucket_row(&cluster, 0);
    assert!(row.shard_of(b"b/1") >= row.shards && row.shard_of(b"e") < row.shards);
    assert!(is_lost("b/1") && is_lost("e"), "{page}");
}

#[test]
#[ignore = "left to .ci/run"]
fn object_records_are_unchanged_during_reshard() {
    let mut cluster = filled_cluster();
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    expect_success(&mut cluster, Req::put("/bucket?versioning", versioning));
    for key in ["a", "b/2", "b/2", "e"] {
        put_object(&mut cluster, 0, key, test_bytes(9));
    }
    let bucket = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    let first = format!("ListObjectRecords?bucketId={}", bucket["id"].as_str().unwrap());
    let list = |cluster: &mut Cluster, limit: usize| {
        let mut all = Vec::new();
        let mut after = String::new();
        loop {
            let call = format!("{first}&limit={limit}{after}");
            let page = cluster.admin(GATEWAY, &call, &Value::Null).ok();
            all.extend(page["versions"].as_array().unwrap().clone());
            let Some(next) = page["next"].as_str() else { return all };
            after = format!("&after={next}");
        }
    };
    let before = list(&mut cluster, 100);
    assert_eq!(before.len(), KEYS.len() + 4);
    for key in KEYS {
        drop(run_move_until(&mut cluster, in_transit(key)));
        for limit in [1, 3, 100] {
            assert_eq!(list(&mut cluster, limit), before, "at {key}, in pages of {limit}");
        }
    }
    finish_move(&mut cluster);
    assert_eq!(list(&mut cluster, 2), before);
}

#[test]
fn write_to_frozen_slice_is_durable_or_unacknowledged() {
    let mut outcomes = std::collections::BTreeSet::new();
    for seed in 0..search::size(4, 30) {
        let mut cluster = outgrown_cluster();
        put_object(&mut cluster, 0, "k", test_bytes(7));
        let (mut job, _) = run_move_until(&mut cluster, |row| row.reshard.is_some());
        job.run(&mut cluster);
        let (job, _) = run_move_until(&mut cluster, in_transit("k"));
        let body = test_bytes(if seed % 2 == 0 { 9 } else { 1500 });
        let mut sessions = [job, cluster.begin(GATEWAY, Req::put("/bucket/k", body.clone()))];
        run_in_random_order(&mut cluster, &mut sessions, seed);
        let outcome = sessions[1].running.reply.outcome();
        let found = get_object(&mut cluster, 0, "k");
        let is_old = found == Ok(test_bytes(7)) && outcome == "503 ServiceUnavailable";
        assert!(found == Ok(body) || is_old, "seed {seed}: {outcome}");
        outcomes.insert(outcome);
    }
    assert!(
        search::is_quick() || outcomes.contains("503 ServiceUnavailable"),
        "no write has met the slice"
    );
}

#[test]
fn lagging_node_finds_moved_keys() {
    let mut cluster = filled_cluster();
    let (mut job, _) = run_move_until(&mut cluster, in_transit("a"));
    cluster.set_network(|call| {
        if call.to == GATEWAY { Delivery::Unreachable } else { Delivery::Answered }
    });
    while bucket_row(&cluster, 0).shard_of(b"a") < Position::FIRST_EVEN_SHARD {
        assert!(job.step(&mut cluster));
    }
    cluster.set_down(&[]);
    put_object(&mut cluster, 0, "a", "new");
    assert_eq!(bucket_row(&cluster, GATEWAY).shard_of(b"a"), key::shard_of(b"a", 2));
    assert_eq!(get_object(&mut cluster, GATEWAY, "a"), Ok(b"new".to_vec()));
}

#[test]
fn node_added_during_reshard_finds_moved_keys() {
    let mut cluster = filled_cluster();
    let before = bucket_row(&cluster, GATEWAY);
    let rows = cluster.hosts[GATEWAY].store.clone();
    finish_move(&mut cluster);
    put_object(&mut cluster, 0, "a", "new");
    cluster.hosts[GATEWAY].store = rows;
    cluster.hosts[GATEWAY].view_mut().complete_version = 0;
    assert_eq!(bucket_row(&cluster, GATEWAY), before);
    assert_eq!(get_object(&mut cluster, GATEWAY, "a"), Ok(b"new".to_vec()));
}

#[test]
fn deputy_finishes_frozen_slice_of_failed_node_and_stops() {
    let mut cluster = filled_cluster();
    let (mut job, mover) = run_move_until(&mut cluster, in_transit("a"));
    while !(0..=GATEWAY).all(|at| in_transit("a")(&bucket_row(&cluster, at))) {
        job.step(&mut cluster);
    }
    assert_eq!(get_object(&mut cluster, GATEWAY, "a"), Err("503 ServiceUnavailable".to_owned()));
    let keys =
        Req::new("POST", "/bucket?delete").body("<Delete><Object><Key>a</Key></Object></Delete>");
    assert_eq!(cluster.send(GATEWAY, keys.with_md5()).outcome(), "503 ServiceUnavailable");
    assert_eq!(get_object(&mut cluster, GATEWAY, "e"), Ok(test_bytes(2500)));
    let failed = cluster.hosts[mover].view.node;
    cluster.set_down(&[mover]);
    for at in (0..GATEWAY).filter(|at| *at != mover) {
        cluster.hosts[at].view_mut().peers.get_mut(&failed).unwrap().up = false;
        assert_eq!(cluster.run(at, Job::Reshard), JobOutcome::Done);
    }
    assert_eq!(get_object(&mut cluster, GATEWAY, "a"), Ok(test_bytes(5)));
    let reshard = bucket_row(&cluster, GATEWAY).reshard.unwrap();
    assert!(reshard.frozen == reshard.moved && reshard.moved != KeyBound::All);
}

#[test]
#[ignore = "left to .ci/run"]
fn emptied_bucket_can_be_deleted_during_reshard() {
    let mut cluster = filled_cluster();
    let has_moved = |row: &BucketRow| row.shard_of(b"b/2") >= Position::FIRST_EVEN_SHARD;
    let (mut job, _) = run_move_until(&mut cluster, has_moved);
    while !(0..=GATEWAY).all(|at| has_moved(&bucket_row(&cluster, at))) {
        job.step(&mut cluster);
    }
    for keys in [&KEYS[1..], &KEYS[..1]] {
        assert_eq!(cluster.send(0, Req::new("DELETE", "/bucket")).outcome(), "409 BucketNotEmpty");
        let keys = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>"));
        let document = format!("<Delete>{}</Delete>", keys.collect::<String>());
        let result = expect_success(
            &mut cluster,
            Req::new("POST", "/bucket?delete").body(document).with_md5(),
        );
        assert!(!result.contains("<Error>"), "{result}");
    }
    expect_success(&mut cluster, Req::new("DELETE", "/bucket"));
    for _ in 0..8 {
        run_everywhere(&mut cluster);
        cluster.elapse(HOUR);
    }
    assert!(cluster.hosts.iter().all(|host| host.count(Table::Counter) == 0));
    assert_eq!(get_path(&mut cluster, 0, "/bucket/a"), Err("404 NoSuchBucket".to_owned()));
}

#[test]
#[ignore = "left to .ci/run"]
fn long_request_notices_completed_reshard() {
    let keys = "<Delete><Object><Key>a</Key><ETag>other</ETag></Object></Delete>";
    let deletion = Req::new("POST", "/bucket?delete").body(keys).with_md5();
    for ask in [Req::get("/bucket/a"), deletion] {
        let mut cluster = filled_cluster();
        let mut request = cluster.begin(GATEWAY, ask.clone());
        while request.pending_calls().is_empty() {
            request.step(&mut cluster);
        }
        finish_move(&mut cluster);
        request.run(&mut cluster);
        let reply = request.running.reply;
        assert!(reply.status == 503 || reply.body == test_bytes(5), "{ask:?}: {}", reply.text());
    }
}

#[test]
fn incomplete_object_stalls_reshard_without_freezing_keys_for_good() {
    let damage = |cluster: &mut Cluster| {
        for host in &mut cluster.hosts {
            let keys = host.store.rows(Table::BlockList).map(|(key, _)| key.to_vec());
            let ops = keys.map(|key| Op::Remove { table: Table::BlockList, key }).collect();
            host.apply_ops(ops);
        }
    };
    let fails = |cluster: &mut Cluster| {
        (0..2 * GATEWAY).any(|at| cluster.run(at % GATEWAY, Job::Reshard) == JobOutcome::Failed)
    };
    for is_frozen in [false, true] {
        let mut cluster = outgrown_cluster();
        put_object(&mut cluster, 0, "k", test_bytes(2500));
        if is_frozen {
            let (mut job, _) = run_move_until(&mut cluster, in_transit("k"));
            while !(0..GATEWAY).all(|at| in_transit("k")(&bucket_row(&cluster, at))) {
                job.step(&mut cluster);
            }
        }
        damage(&mut cluster);
        assert!(fails(&mut cluster));
        if is_frozen {
            cluster.elapse(2 * HOUR);
            assert!(!fails(&mut cluster));
            assert_eq!(get_object(&mut cluster, 0, "k"), Err("500 InternalError".to_owned()));
        }
        expect_success(&mut cluster, Req::new("DELETE", "/bucket/k"));
        finish_move(&mut cluster);
    }
}

#[test]
fn lifecycle_rules_expire_objects_in_the_new_shards() {
    let mut cluster = filled_cluster();
    finish_move(&mut cluster);
    let rule = "<Rule><Prefix>b/</Prefix><Status>Enabled</Status><Expiration><Days>1</Days></\
                Expiration></Rule>";
    expect_success(&mut cluster, Req::put_lifecycle(rule));
    cluster.elapse(72 * HOUR);
    for at in 0..GATEWAY {
        assert_eq!(cluster.run(at, Job::Lifecycle), JobOutcome::Done);
    }
    assert_eq!(list_in_pages(&mut cluster, "", 100), ["a", "c", "d/e/1", "d/f", "e"]);
}

#[test]
fn reshard_does_not_begin_while_a_node_is_down() {
    let mut cluster = filled_cluster();
    cluster.set_down(&[GATEWAY]);
    let verdicts: Vec<_> = (0..GATEWAY).map(|at| cluster.run(at, Job::Reshard)).collect();
    assert!(verdicts.contains(&JobOutcome::Failed));
    assert_eq!(bucket_row(&cluster, 0).reshard, None);
}

#[test]
fn reshard_does_not_begin_while_an_owner_key_has_a_quota() {
    for is_owner in [true, false] {
        let mut cluster = filled_cluster();
        let (id, _) =
            cluster.hosts.iter().find_map(|it| it.store.rows(Table::Counter).next()).unwrap();
        let id = BucketId::from_slice(id).unwrap();
        let at = Stamp::from_wall(cluster.now.wall);
        let quotas = Quotas { max_objects: Some(100), ..Quotas::default() };
        let mut key = AccessKeyRow { quotas: Lww { at, value: quotas }, ..AccessKeyRow::default() };
        let granted = Permissions { owner: is_owner, ..Permissions::ALL };
        key.buckets.insert(id, Lww { at, value: granted });
        for host in &mut cluster.hosts {
            host.merge(Table::AccessKey, b"MKtenant", table::encode(&key));
        }
        run_everywhere(&mut cluster);
        assert_eq!(bucket_row(&cluster, 0).reshard.is_none(), is_owner);
    }
}

#[test]
fn the_new_shards_are_in_different_partitions() {
    let positions = (256..512).map(|shard| Position::of_shard(BucketId([7; 16]), shard).0 >> 8);
    assert_eq!(positions.collect::<std::collections::BTreeSet<_>>().len(), 256);
}

/// A bucket with a version of "a", and a newer one that has reached only this replica. Returns the
/// replica's node.
fn cluster_with_failed_write(replica: usize) -> (Cluster, usize) {
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let mut cluster = outgrown_cluster();
    expect_success(&mut cluster, Req::put("/bucket?versioning", versioning));
    put_object(&mut cluster, 0, "a", "old");
    let mut holders = (0..GATEWAY).filter(|at| cluster.hosts[*at].count(Table::Object) > 0);
    let holder = holders.nth(replica).expect("three copies");
    cluster.set_network(|call| {
        if call.effect.starts_with("Commit") { Delivery::Unreachable } else { Delivery::Answered }
    });
    assert_eq!(cluster.send(holder, Req::put("/bucket/a", "newer")).status, 503);
    cluster.set_network(|_| Delivery::Answered);
    (cluster, holder)
}

fn run_until_a_row_is_copied(cluster: &mut Cluster, job: &mut Session) {
    let count_keys = |cluster: &Cluster| {
        let rows = cluster.hosts.iter().flat_map(|host| host.store.rows(Table::Object));
        rows.map(|(key, _)| key).collect::<std::collections::BTreeSet<_>>().len()
    };
    let before = count_keys(cluster);
    while count_keys(cluster) == before && job.step(cluster) {}
}

#[track_caller]
fn assert_newest_version_is_current(cluster: &mut Cluster) {
    let latest =
        cluster.send(GATEWAY, Req::get("/bucket?versions")).element("Size").map(str::to_owned);
    let current = get_object(cluster, GATEWAY, "a").map(|body| body.len().to_string());
    assert_eq!(current.ok(), latest);
}

#[test]
#[ignore = "left to .ci/run"]
fn reshard_keeps_current_version_consistent_after_failed_run() {
    for replica in 0..3 {
        let (mut cluster, holder) = cluster_with_failed_write(replica);
        let (mut job, _) = run_move_until(&mut cluster, in_transit("a"));
        run_until_a_row_is_copied(&mut cluster, &mut job);
        let failed = cluster.hosts[holder].view.node;
        cluster.set_down(&[holder]);
        for at in (0..GATEWAY).filter(|at| *at != holder) {
            cluster.hosts[at].view_mut().peers.get_mut(&failed).unwrap().up = false;
            cluster.run(at, Job::Reshard);
            cluster.hosts[at].view_mut().peers.get_mut(&failed).unwrap().up = true;
        }
        cluster.set_down(&[]);
        finish_move(&mut cluster);
        assert_newest_version_is_current(&mut cluster);
    }
}

#[test]
fn reshard_keeps_current_version_consistent_beside_a_run_with_another_quorum() {
    for replica in 0..3 {
        let (mut cluster, holder) = cluster_with_failed_write(replica);
        for host in &mut cluster.hosts {
            // A run that reads a second page notices the other one.
            host.view_mut().config.resharding.as_mut().unwrap().page_rows = 10;
        }
        let (mut first, mover) = run_move_until(&mut cluster, in_transit("a"));
        cluster.set_down(&[holder]);
        run_until_a_row_is_copied(&mut cluster, &mut first);
        cluster.set_down(&[]);
        let mut second = cluster.begin_job(mover, Job::Reshard);
        run_until_a_row_is_copied(&mut cluster, &mut second);
        first.run(&mut cluster);
        finish_move(&mut cluster);
        assert_newest_version_is_current(&mut cluster);
    }
}

#[test]
fn reshard_finishes_after_a_clock_was_ahead() {
    let mut cluster = filled_cluster();
    let right = cluster.now.wall;
    let (mut job, _) = run_move_until(&mut cluster, in_transit("a"));
    cluster.elapse(crate::testing::YEAR);
    job.run(&mut cluster);
    run_everywhere(&mut cluster);
    let reshard = bucket_row(&cluster, 0).reshard.expect("a move");
    assert!(reshard.expiring.1.is_ahead_of(right), "old rows wait for their deletion");
    cluster.now.wall = right;
    cluster.elapse(HOUR);
    cluster.gossip_clocks();
    finish_move(&mut cluster);
}
