//! A bucket moves to more index shards.

use std::time::Duration;

use super::{bytes, get, get_at, orders::by_chance, put, spread};
use crate::{
    id::{BucketId, Position},
    job::{Job, Verdict},
    store::{Op, Table},
    table::{self, access::BucketRow, key, object, reshard::KeyBound},
    testing::{
        Ask,
        cluster::{Cluster, Fate, Session},
    },
    view::Resharding,
};

const GATEWAY: usize = 6;
const HOUR: Duration = Duration::from_secs(3600);
const KEYS: [&str; 8] = ["a", "b/1", "b/2", "b/3", "c", "d/e/1", "d/f", "e"];

/// Six storage nodes and a gateway, with a bucket of two shards that moves one key of each at a time.
fn outgrown() -> Cluster {
    let mut cluster = spread();
    for host in &mut cluster.hosts {
        let config = &mut host.view_mut().config;
        config.index_shards = 2;
        config.resharding =
            Some(Resharding { objects: 1, shards: 8, page: 1, ..Resharding::default() });
    }
    ok(&mut cluster, Ask::new("DELETE", "/bucket"));
    ok(&mut cluster, Ask::put("/bucket", ""));
    cluster
}

fn filled() -> Cluster {
    let mut cluster = outgrown();
    for (key, len) in KEYS.into_iter().zip([5, 2500].into_iter().cycle()) {
        put(&mut cluster, 0, key, bytes(len));
    }
    cluster
}

/// Returns the body of a successful request.
fn ok(cluster: &mut Cluster, ask: Ask) -> String {
    let reply = cluster.ask(GATEWAY, ask);
    assert!(reply.status < 300, "{}", reply.text());
    String::from_utf8_lossy(&reply.body).into_owned()
}

fn row(cluster: &Cluster, at: usize) -> BucketRow {
    let rows = cluster.hosts[at].store.rows(Table::Bucket);
    let mut rows = rows.map(|(_, value)| table::decode::<BucketRow>(Table::Bucket, value).unwrap());
    rows.find(|row| !row.deleted).expect("a bucket")
}

fn run_everywhere(cluster: &mut Cluster) {
    for at in 0..GATEWAY {
        assert_ne!(cluster.run(at, Job::Reshard), Verdict::Failed);
    }
}

fn finish(cluster: &mut Cluster) {
    for _ in 0..8 {
        run_everywhere(cluster);
        cluster.pass(HOUR);
    }
    assert!(row(cluster, 0).reshard.is_some_and(|reshard| reshard.is_finished()));
}

/// The job that moves the keys, at the moment when the bucket's row on any node passes a test, and its node.
fn moving_until(cluster: &mut Cluster, test: impl Fn(&BucketRow) -> bool) -> (Session, usize) {
    for at in (0..GATEWAY).cycle().take(4 * GATEWAY) {
        let mut job = cluster.begin_job(at, Job::Reshard);
        while job.step(cluster) {
            if (0..GATEWAY).any(|at| test(&row(cluster, at))) {
                return (job, at);
            }
        }
    }
    panic!("the move does not get there");
}

fn in_transit(key: &'static str) -> impl Fn(&BucketRow) -> bool {
    |row| row.moving().is_some_and(|reshard| reshard.is_in_transit(key.as_bytes()))
}

/// The keys and prefixes of a listing, in pages of this size.
fn listed(cluster: &mut Cluster, query: &str, page: usize) -> Vec<String> {
    let (mut all, mut token) = (Vec::new(), String::new());
    loop {
        let target = format!("/bucket?list-type=2&max-keys={page}{query}{token}");
        let reply = cluster.ask(GATEWAY, Ask::get(&target));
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

fn upload(cluster: &mut Cluster, key: &str) -> (String, Ask) {
    let created = cluster.ask(0, Ask::new("POST", &format!("/bucket/{key}?uploads")));
    let target = format!("/bucket/{key}?uploadId={}", created.element("UploadId").unwrap());
    let part = cluster.ask(0, Ask::put(&format!("{target}&partNumber=1"), bytes(1500)).digested());
    let document = format!(
        "<CompleteMultipartUpload><Part><ETag>{}</ETag><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>",
        part.header("etag").unwrap()
    );
    (target.clone(), Ask::new("POST", &target).body(document))
}

#[test]
fn versions_locks_tags_and_uploads_survive_and_the_old_rows_go() {
    let mut cluster = filled();
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    ok(&mut cluster, Ask::put("/bucket?versioning", versioning));
    ok(&mut cluster, Ask::put("/bucket?object-lock", lock).digested());
    ok(&mut cluster, Ask::new("DELETE", "/bucket/c"));
    let held = Ask::put("/bucket/a", bytes(2000)).header("x-amz-object-lock-legal-hold", "ON");
    let held = cluster.ask(0, held.header("x-amz-tagging", "k=v").digested());
    let held = format!("/bucket/a?versionId={}", held.header("x-amz-version-id").unwrap());
    let ((_, completion), (open, later)) = (upload(&mut cluster, "m"), upload(&mut cluster, "n"));
    ok(&mut cluster, completion.clone());
    let shown = |cluster: &mut Cluster| {
        let objects = ["/bucket/a?versionId=null", "/bucket/b/1", "/bucket/m?partNumber=1", &held];
        let lists = ["/bucket?versions", "/bucket?uploads", "/bucket/a?tagging", &open];
        [objects, lists].map(|all| all.map(|target| ok(cluster, Ask::get(target))))
    };
    let before = shown(&mut cluster);

    finish(&mut cluster);
    for _ in 0..4 {
        for at in 0..GATEWAY {
            cluster.run(at, Job::Queue);
        }
        cluster.pass(HOUR);
    }

    let [objects, lists] = shown(&mut cluster);
    assert_eq!(lists, before[1]);
    assert!(objects == before[0]);
    assert_eq!(cluster.ask(0, Ask::new("DELETE", &held)).outcome(), "403 AccessDenied");
    ok(&mut cluster, completion);
    ok(&mut cluster, later);
    assert_eq!(get(&mut cluster, 0, "n"), Ok(bytes(1500)));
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
fn listings_are_the_same_wherever_the_move_stands() {
    let listings = |cluster: &mut Cluster| {
        let queries = ["", "&delimiter=/", "&delimiter=/&prefix=d/", "&start-after=b/1"];
        queries.map(|query| [1, 3, 100].map(|page| listed(cluster, query, page)))
    };
    let mut cluster = filled();
    // Only a later key proves the prefix `b/` once this one has moved.
    ok(&mut cluster, Ask::new("DELETE", "/bucket/b/1"));
    let before = listings(&mut cluster);
    assert_eq!(before[1][0], ["a", "b/", "c", "d/", "e"]);
    for key in KEYS {
        // The job fails in the middle of each slice, and the next run continues.
        drop(moving_until(&mut cluster, in_transit(key)));
        assert_eq!(listings(&mut cluster), before, "at {key}");
    }
}

#[test]
fn a_write_during_its_slice_lasts_or_is_not_acknowledged() {
    let mut outcomes = std::collections::BTreeSet::new();
    for seed in 0..30 {
        let mut cluster = outgrown();
        put(&mut cluster, 0, "k", bytes(7));
        let (mut job, _) = moving_until(&mut cluster, |row| row.reshard.is_some());
        job.run(&mut cluster);
        let (job, _) = moving_until(&mut cluster, in_transit("k"));
        let body = bytes(if seed % 2 == 0 { 9 } else { 1500 });
        let mut sessions = [job, cluster.begin(GATEWAY, Ask::put("/bucket/k", body.clone()))];
        by_chance(&mut cluster, &mut sessions, seed);
        let (outcome, found) = (sessions[1].running.reply.outcome(), get(&mut cluster, 0, "k"));
        let is_old = found == Ok(bytes(7)) && outcome == "503 ServiceUnavailable";
        assert!(found == Ok(body) || is_old, "seed {seed}: {outcome}");
        outcomes.insert(outcome);
    }
    assert!(outcomes.contains("503 ServiceUnavailable"), "no write has met the slice");
}

#[test]
fn a_node_that_has_missed_the_progress_finds_the_new_shards() {
    let mut cluster = filled();
    let (mut job, _) = moving_until(&mut cluster, in_transit("a"));
    cluster.network(|call| if call.to == GATEWAY { Fate::Unreachable } else { Fate::Answered });
    while row(&cluster, 0).shard_of(b"a") < Position::EVEN {
        assert!(job.step(&mut cluster));
    }
    cluster.down(&[]);
    put(&mut cluster, 0, "a", "new");
    assert_eq!(row(&cluster, GATEWAY).shard_of(b"a"), key::shard_of(b"a", 2));
    assert_eq!(get(&mut cluster, GATEWAY, "a"), Ok(b"new".to_vec()));
}

#[test]
fn a_node_that_got_its_role_after_the_move_began_finds_the_new_shards() {
    let mut cluster = filled();
    let before = row(&cluster, GATEWAY);
    let rows = cluster.hosts[GATEWAY].store.clone();
    finish(&mut cluster);
    put(&mut cluster, 0, "a", "new");
    cluster.hosts[GATEWAY].store = rows;
    cluster.hosts[GATEWAY].view_mut().complete = 0;
    assert_eq!(row(&cluster, GATEWAY), before);
    assert_eq!(get(&mut cluster, GATEWAY, "a"), Ok(b"new".to_vec()));
}

#[test]
fn another_node_finishes_the_slice_of_a_failed_one_and_freezes_no_more() {
    let mut cluster = filled();
    let (mut job, mover) = moving_until(&mut cluster, in_transit("a"));
    while !(0..=GATEWAY).all(|at| in_transit("a")(&row(&cluster, at))) {
        job.step(&mut cluster);
    }
    assert_eq!(get(&mut cluster, GATEWAY, "a"), Err("503 ServiceUnavailable".to_owned()));
    let keys =
        Ask::new("POST", "/bucket?delete").body("<Delete><Object><Key>a</Key></Object></Delete>");
    assert_eq!(cluster.ask(GATEWAY, keys.digested()).outcome(), "503 ServiceUnavailable");
    assert_eq!(get(&mut cluster, GATEWAY, "e"), Ok(bytes(2500)));
    let failed = cluster.hosts[mover].view.node;
    cluster.down(&[mover]);
    for at in (0..GATEWAY).filter(|at| *at != mover) {
        cluster.hosts[at].view_mut().peers.get_mut(&failed).unwrap().up = false;
        assert_eq!(cluster.run(at, Job::Reshard), Verdict::Done);
    }
    assert_eq!(get(&mut cluster, GATEWAY, "a"), Ok(bytes(5)));
    let reshard = row(&cluster, GATEWAY).reshard.unwrap();
    assert!(reshard.frozen == reshard.moved && reshard.moved != KeyBound::All);
}

#[test]
fn a_bucket_is_empty_once_its_moved_and_unmoved_keys_are_deleted() {
    let mut cluster = filled();
    let has_moved = |row: &BucketRow| row.shard_of(b"b/2") >= Position::EVEN;
    let (mut job, _) = moving_until(&mut cluster, has_moved);
    while !(0..=GATEWAY).all(|at| has_moved(&row(&cluster, at))) {
        job.step(&mut cluster);
    }
    for keys in [&KEYS[1..], &KEYS[..1]] {
        assert_eq!(cluster.ask(0, Ask::new("DELETE", "/bucket")).outcome(), "409 BucketNotEmpty");
        let keys = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>"));
        let document = format!("<Delete>{}</Delete>", keys.collect::<String>());
        let result = ok(&mut cluster, Ask::new("POST", "/bucket?delete").body(document).digested());
        assert!(!result.contains("<Error>"), "{result}");
    }
    ok(&mut cluster, Ask::new("DELETE", "/bucket"));
    for _ in 0..8 {
        run_everywhere(&mut cluster);
        cluster.pass(HOUR);
    }
    assert!(cluster.hosts.iter().all(|host| host.count(Table::Counter) == 0));
    assert_eq!(get_at(&mut cluster, 0, "/bucket/a"), Err("404 NoSuchBucket".to_owned()));
}

#[test]
fn a_long_request_notices_a_move_that_it_has_missed() {
    let keys = "<Delete><Object><Key>a</Key><ETag>other</ETag></Object></Delete>";
    let deletion = Ask::new("POST", "/bucket?delete").body(keys).digested();
    for ask in [Ask::get("/bucket/a"), deletion] {
        let mut cluster = filled();
        let mut request = cluster.begin(GATEWAY, ask.clone());
        while request.calls().is_empty() {
            request.step(&mut cluster);
        }
        finish(&mut cluster);
        request.run(&mut cluster);
        let reply = request.running.reply;
        assert!(reply.status == 503 || reply.body == bytes(5), "{ask:?}: {}", reply.text());
    }
}

#[test]
fn an_incomplete_object_stops_the_move_and_keeps_no_slice_frozen() {
    let damage = |cluster: &mut Cluster| {
        for host in &mut cluster.hosts {
            let keys = host.store.rows(Table::BlockList).map(|(key, _)| key.to_vec());
            let ops = keys.map(|key| Op::Remove { table: Table::BlockList, key }).collect();
            host.change(ops);
        }
    };
    let fails = |cluster: &mut Cluster| {
        (0..2 * GATEWAY).any(|at| cluster.run(at % GATEWAY, Job::Reshard) == Verdict::Failed)
    };
    for is_frozen in [false, true] {
        let mut cluster = outgrown();
        put(&mut cluster, 0, "k", bytes(2500));
        if is_frozen {
            let (mut job, _) = moving_until(&mut cluster, in_transit("k"));
            while !(0..GATEWAY).all(|at| in_transit("k")(&row(&cluster, at))) {
                job.step(&mut cluster);
            }
        }
        damage(&mut cluster);
        assert!(fails(&mut cluster));
        if is_frozen {
            cluster.pass(2 * HOUR);
            assert!(!fails(&mut cluster));
            assert_eq!(get(&mut cluster, 0, "k"), Err("500 InternalError".to_owned()));
        }
        ok(&mut cluster, Ask::new("DELETE", "/bucket/k"));
        finish(&mut cluster);
    }
}

#[test]
fn lifecycle_rules_expire_objects_in_the_new_shards() {
    let mut cluster = filled();
    finish(&mut cluster);
    let rule = "<Rule><Prefix>b/</Prefix><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>";
    ok(&mut cluster, Ask::lifecycle(rule));
    cluster.pass(72 * HOUR);
    for at in 0..GATEWAY {
        assert_eq!(cluster.run(at, Job::Lifecycle), Verdict::Done);
    }
    assert_eq!(listed(&mut cluster, "", 100), ["a", "c", "d/e/1", "d/f", "e"]);
}

#[test]
fn no_move_begins_while_a_node_cannot_take_part() {
    let mut cluster = filled();
    cluster.down(&[GATEWAY]);
    let verdicts: Vec<_> = (0..GATEWAY).map(|at| cluster.run(at, Job::Reshard)).collect();
    assert!(verdicts.contains(&Verdict::Failed));
    assert_eq!(row(&cluster, 0).reshard, None);
}

#[test]
fn the_new_shards_are_in_different_partitions() {
    let positions = (256..512).map(|shard| Position::of_shard(BucketId([7; 16]), shard).0 >> 8);
    assert_eq!(positions.collect::<std::collections::BTreeSet<_>>().len(), 256);
}

#[test]
fn an_unacknowledged_version_that_a_failed_run_has_copied_is_also_the_current_one() {
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    for holder in 0..3 {
        let mut cluster = outgrown();
        ok(&mut cluster, Ask::put("/bucket?versioning", versioning));
        put(&mut cluster, 0, "a", "old");
        let mut holders = (0..GATEWAY).filter(|at| cluster.hosts[*at].count(Table::Object) > 0);
        let holder = holders.nth(holder).expect("three copies");
        cluster.network(|call| {
            if call.what.starts_with("Commit") { Fate::Unreachable } else { Fate::Answered }
        });
        assert_eq!(cluster.ask(holder, Ask::put("/bucket/a", "newer")).status, 503);
        cluster.network(|_| Fate::Answered);

        let (mut job, mover) = moving_until(&mut cluster, in_transit("a"));
        let count_keys = |cluster: &Cluster| {
            let rows = cluster.hosts.iter().flat_map(|host| host.store.rows(Table::Object));
            rows.map(|(key, _)| key).collect::<std::collections::BTreeSet<_>>().len()
        };
        // The object row and two versions in the old shard, and the first version in the new one.
        while count_keys(&cluster) < 4 && job.step(&mut cluster) {}
        let failed = cluster.hosts[holder].view.node;
        cluster.down(&[holder]);
        for at in (0..GATEWAY).filter(|at| *at != holder) {
            cluster.hosts[at].view_mut().peers.get_mut(&failed).unwrap().up = false;
            cluster.run(at, Job::Reshard);
            cluster.hosts[at].view_mut().peers.get_mut(&failed).unwrap().up = true;
        }
        cluster.down(&[]);
        finish(&mut cluster);
        let latest =
            cluster.ask(GATEWAY, Ask::get("/bucket?versions")).element("Size").map(str::to_owned);
        let current = get(&mut cluster, GATEWAY, "a").map(|body| body.len().to_string());
        assert_eq!(current.ok(), latest, "on node {holder}, moved by {mover}");
    }
}
