//! Multipart uploads and copies on several nodes.

use std::time::Duration;

use super::{get_object, put_object, spread_cluster, test_bytes};
use crate::{
    domain::data::intent_op,
    id::{Position, VersionId},
    job::{Job, JobOutcome},
    store::{Op, Snapshot, Table},
    table::{
        self, key,
        object::{Content, ObjectRow},
        upload::{IntentRow, ManifestRow},
    },
    testing::{
        Host, Reply, Req,
        cluster::{Cluster, Delivery, build_layout},
    },
};

const PART_SIZE_MIN: usize = 5 << 20;

pub(super) fn create_upload(cluster: &mut Cluster, at: usize) -> String {
    let reply = cluster.send(at, Req::new("POST", "/bucket/big?uploads"));
    assert_eq!(reply.status, 200);
    reply.element("UploadId").expect("an id").to_owned()
}

pub(super) fn upload_part(
    cluster: &mut Cluster,
    at: usize,
    id: &str,
    number: u16,
    body: Vec<u8>,
) -> Reply {
    cluster.send(at, Req::put(&format!("/bucket/big?partNumber={number}&uploadId={id}"), body))
}

pub(super) fn expect_etag(reply: &Reply) -> String {
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    reply.header("etag").expect("an etag").to_owned()
}

pub(super) fn complete_upload(
    cluster: &mut Cluster,
    at: usize,
    id: &str,
    etags: &[String],
) -> Reply {
    cluster.send(at, build_completion(id, etags))
}

fn build_completion(id: &str, etags: &[String]) -> Req {
    let lines = etags.iter().zip(1..).map(|(etag, number)| {
        format!("<Part><ETag>{etag}</ETag><PartNumber>{number}</PartNumber></Part>")
    });
    let body =
        format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", lines.collect::<String>());
    Req::new("POST", &format!("/bucket/big?uploadId={id}")).body(body)
}

/// Larger blocks, so that parts of 5 MiB have few of them.
fn with_large_blocks(mut cluster: Cluster) -> Cluster {
    for host in &mut cluster.hosts {
        let mut view = crate::view::View::clone(&host.view);
        view.config.block_size = 1 << 20;
        host.view = view.into();
    }
    cluster
}

#[test]
fn abort_succeeds_if_its_cleanup_arrives_first() {
    let mut cluster = Cluster::replicated(3);
    let id = create_upload(&mut cluster, 0);
    // The node that was asked has closed the upload and begun to drop it everywhere, before the
    // request reaches the others.
    let upload = VersionId::from_hex(&id).expect("an id");
    let rows: Vec<_> = cluster.hosts[0].store.rows(Table::Upload).collect();
    let (row_key, _) = rows.first().expect("the upload").to_owned();
    let position = Position(u16::from_be_bytes([row_key[0], row_key[1]]));
    for at in [1, 2] {
        cluster.hosts[at].apply_ops(vec![intent_op(position, upload, IntentRow::Dropped)]);
    }
    let abort = || Req::new("DELETE", &format!("/bucket/big?uploadId={id}"));
    assert_eq!(cluster.send(0, abort()).outcome(), "204");
}

#[test]
#[ignore = "left to .ci/run"]
fn multipart_upload_works_through_any_node() {
    for (cluster, nodes) in [(Cluster::replicated(3), 3), (spread_cluster(), 7)] {
        let mut cluster = with_large_blocks(cluster);
        let id = create_upload(&mut cluster, 0);
        let first = expect_etag(&upload_part(&mut cluster, 1, &id, 1, test_bytes(PART_SIZE_MIN)));
        let second = expect_etag(&upload_part(&mut cluster, nodes - 1, &id, 2, test_bytes(70_000)));
        let second_again = expect_etag(&upload_part(&mut cluster, 0, &id, 2, test_bytes(80_000)));
        let listed = cluster.send(2, Req::get(&format!("/bucket/big?uploadId={id}")));
        assert_eq!(listed.elements("Size"), ["5242880", "80000"]);
        let uploads = cluster.send(1, Req::get("/bucket?uploads"));
        assert_eq!(uploads.elements("UploadId"), [&id]);
        let stale = complete_upload(&mut cluster, 1, &id, &[first.clone(), second]);
        assert_eq!(stale.outcome(), "400 InvalidPart");
        let etags = [first, second_again];
        assert_eq!(complete_upload(&mut cluster, 1, &id, &etags).outcome(), "200");
        assert_eq!(complete_upload(&mut cluster, 2, &id, &etags).outcome(), "200", "asked again");
        let whole = [test_bytes(PART_SIZE_MIN), test_bytes(80_000)].concat();
        for at in [0, nodes - 1] {
            assert_eq!(get_object(&mut cluster, at, "big").expect("it is there"), whole);
            assert_eq!(
                upload_part(&mut cluster, at, &id, 3, test_bytes(5)).outcome(),
                "404 NoSuchUpload"
            );
        }
        let uploads = cluster.send(1, Req::get("/bucket?uploads"));
        assert_eq!(uploads.elements("UploadId"), Vec::<&str>::new());
        let abort = Req::new("DELETE", &format!("/bucket/big?uploadId={id}"));
        assert_eq!(cluster.send(0, abort).outcome(), "404 NoSuchUpload");
    }
}

#[test]
fn aborted_upload_refuses_parts_and_completion() {
    let mut cluster = Cluster::replicated(3);
    let id = create_upload(&mut cluster, 0);
    let first = expect_etag(&upload_part(&mut cluster, 0, &id, 1, test_bytes(2500)));
    // The third node misses the request.
    cluster.set_down(&[2]);
    let abort = || Req::new("DELETE", &format!("/bucket/big?uploadId={id}"));
    assert_eq!(cluster.send(1, abort()).outcome(), "204");
    cluster.set_down(&[]);
    for at in 0..3 {
        assert_eq!(cluster.send(at, abort()).outcome(), "404 NoSuchUpload");
        assert_eq!(
            upload_part(&mut cluster, at, &id, 2, test_bytes(5)).outcome(),
            "404 NoSuchUpload"
        );
        let completed = complete_upload(&mut cluster, at, &id, std::slice::from_ref(&first));
        assert_eq!(completed.outcome(), "404 NoSuchUpload");
    }
    assert_eq!(get_object(&mut cluster, 0, "big"), Err("404 NoSuchKey".to_owned()));
}

/// An upload whose final batch has reached only the last of three replicas.
fn complete_on_one_replica(cluster: &mut Cluster) -> (String, String) {
    put_object(cluster, 0, "big", "old");
    let id = create_upload(cluster, 0);
    let first = expect_etag(&upload_part(cluster, 0, &id, 1, test_bytes(2500)));
    cluster.set_network(|call| match call.effect.starts_with("Commit: manifest") {
        true if call.to == 2 => Delivery::AnswerLost,
        true => Delivery::Unreachable,
        false => Delivery::Answered,
    });
    let before = cluster.hosts[0].store.clone();
    let completed = complete_upload(cluster, 0, &id, std::slice::from_ref(&first));
    assert_eq!(completed.outcome(), "503 ServiceUnavailable");
    cluster.hosts[0].store = before;
    (id, first)
}

/// A read spreads its row, together with the manifest and the closed upload.
#[test]
fn read_repair_spreads_completion_with_its_manifest() {
    let mut cluster = Cluster::replicated(3);
    let (id, _) = complete_on_one_replica(&mut cluster);
    cluster.set_down(&[1]);
    assert_eq!(get_object(&mut cluster, 0, "big"), Ok(test_bytes(2500)));
    cluster.set_down(&[2]);
    assert_eq!(get_object(&mut cluster, 1, "big"), Ok(test_bytes(2500)));
    let abort = Req::new("DELETE", &format!("/bucket/big?uploadId={id}"));
    assert_eq!(cluster.send(1, abort).outcome(), "404 NoSuchUpload");
}

/// With two copies, only one may know a completion that was never acknowledged. A read may get the
/// object's row from that one, and ask the other for the rest.
#[test]
fn completion_on_one_of_two_replicas_is_readable() {
    let mut cluster = Cluster::new(3, &build_layout(1, 3, |_| vec![0, 1]));
    let id = create_upload(&mut cluster, 2);
    let first = expect_etag(&upload_part(&mut cluster, 2, &id, 1, test_bytes(2500)));
    let before = cluster.hosts[0].store.clone();
    assert_eq!(
        complete_upload(&mut cluster, 2, &id, std::slice::from_ref(&first)).outcome(),
        "200"
    );
    // The first copy has missed the completion, and answers too late.
    cluster.hosts[0].store = before;
    cluster.set_network(|call| match call.effect.starts_with("Read object") {
        true if call.to == 0 => Delivery::Slow(Duration::from_secs(5)),
        _ => Delivery::Answered,
    });
    assert_eq!(get_object(&mut cluster, 2, "big"), Ok(test_bytes(2500)));
}

/// A completion that was applied on one replica and never acknowledged has other parts than the
/// acknowledged one after it.
#[test]
fn second_completion_does_not_mix_parts_with_first() {
    let mut cluster = Cluster::replicated(3);
    let (id, _) = complete_on_one_replica(&mut cluster);
    cluster.set_down(&[2]);
    let other = expect_etag(&upload_part(&mut cluster, 0, &id, 1, test_bytes(3000)));
    assert_eq!(
        complete_upload(&mut cluster, 1, &id, std::slice::from_ref(&other)).outcome(),
        "200"
    );
    cluster.set_down(&[]);
    for at in 0..3 {
        assert_eq!(get_object(&mut cluster, at, "big"), Ok(test_bytes(3000)), "at {at}");
    }
}

/// The second request has found the upload open, and the third replica misses the first request.
#[test]
fn duplicate_completion_writes_no_row_once_it_has_seen_the_first() {
    let mut cluster = Cluster::replicated(3);
    let id = create_upload(&mut cluster, 0);
    let etags = [expect_etag(&upload_part(&mut cluster, 0, &id, 1, test_bytes(2500)))];
    let mut duplicate = cluster.begin(0, build_completion(&id, &etags));
    while !duplicate.pending_calls().iter().any(|(_, call)| call.effect.contains("part")) {
        assert!(duplicate.step(&mut cluster), "the request reads the parts");
    }
    cluster.set_down(&[2]);
    assert_eq!(complete_upload(&mut cluster, 1, &id, &etags).outcome(), "200");
    cluster.set_down(&[]);
    duplicate.run(&mut cluster);
    assert_eq!(duplicate.running.reply.outcome(), "200");
    assert_eq!(cluster.hosts[2].count(Table::Manifest), 0);
}

/// A failed completion is on one replica, whose clock is ahead. The retry succeeds on the others,
/// and is overwritten.
#[test]
fn upload_stays_while_a_hidden_completion_can_still_become_current() {
    let mut cluster = Cluster::replicated(3);
    cluster.skew[0] = 60_000;
    let id = create_upload(&mut cluster, 1);
    let etags = [expect_etag(&upload_part(&mut cluster, 1, &id, 1, test_bytes(2500)))];
    cluster.set_network(|call| match call.effect.starts_with("Commit: manifest") {
        true => Delivery::Unreachable,
        false => Delivery::Answered,
    });
    assert_eq!(complete_upload(&mut cluster, 0, &id, &etags).outcome(), "503 ServiceUnavailable");
    cluster.set_down(&[0]);
    assert_eq!(complete_upload(&mut cluster, 1, &id, &etags).outcome(), "200");
    put_object(&mut cluster, 1, "big", "new");
    // The first replica answers again, but too late for a quorum.
    cluster.down.clear();
    cluster.set_network(|call| match call.to {
        0 => Delivery::Slow(Duration::from_secs(5)),
        _ => Delivery::Answered,
    });
    cluster.elapse(Duration::from_hours(1));
    assert_eq!(cluster.run(1, Job::Queue), JobOutcome::Done);
    cluster.set_down(&[]);
    for job in [Job::Queue, Job::Sync, Job::Queue] {
        (0..3).for_each(|at| assert_ne!(cluster.run(at, job), JobOutcome::Failed));
    }
    assert_eq!(get_object(&mut cluster, 1, "big"), Ok(test_bytes(2500)));
}

#[test]
fn deleted_upload_is_dropped_while_a_holder_is_down() {
    let mut cluster = Cluster::replicated(3);
    let id = create_upload(&mut cluster, 0);
    let etags = [expect_etag(&upload_part(&mut cluster, 0, &id, 1, test_bytes(2500)))];
    assert_eq!(complete_upload(&mut cluster, 0, &id, &etags).outcome(), "200");
    cluster.set_down(&[2]);
    assert_eq!(cluster.send(0, Req::new("DELETE", "/bucket/big")).outcome(), "204");
    for _ in 0..6 {
        cluster.elapse(Duration::from_mins(10));
        cluster.run(0, Job::Queue);
    }
    assert_eq!(cluster.hosts[0].count(Table::BlockList), 0);
}

/// Completes an upload twice in a bucket with versioning. The first completion has a part of 2500
/// bytes and reaches one replica. Returns the result of a GET of each version, newest first.
fn complete_twice(second_len: usize, change_rows: fn(&mut Host)) -> Vec<Result<Vec<u8>, String>> {
    let mut cluster = Cluster::replicated(3);
    super::versions::enable_versioning(&mut cluster);
    let (id, _) = complete_on_one_replica(&mut cluster);
    cluster.set_down(&[2]);
    let second = expect_etag(&upload_part(&mut cluster, 0, &id, 1, test_bytes(second_len)));
    assert_eq!(complete_upload(&mut cluster, 1, &id, &[second]).outcome(), "200");
    cluster.set_down(&[]);
    cluster.hosts.iter_mut().for_each(change_rows);
    for job in [Job::Sync, Job::Queue] {
        (0..3).for_each(|at| assert_ne!(cluster.run(at, job), JobOutcome::Failed));
    }
    let listing = cluster.send(0, Req::get("/bucket?versions"));
    let ids = listing.elements("VersionId").into_iter().take(2);
    ids.map(|id| get_object(&mut cluster, 0, &format!("big?versionId={id}"))).collect()
}

#[test]
fn each_completion_of_an_upload_leaves_a_readable_version() {
    for len in [2500, 3000] {
        assert_eq!(complete_twice(len, |_| {}), [Ok(test_bytes(len)), Ok(test_bytes(2500))]);
    }
}

/// Gives the rows the stored form in which all completions of an upload have the same pages.
fn share_manifests(host: &mut Host) {
    let mut ops = Vec::new();
    for (row_key, value) in host.store.rows(Table::Object) {
        let row: ObjectRow = table::decode(Table::Object, value).unwrap();
        let Content::Parts(_, own) = row.content else { continue };
        let position = key::position_of(row_key).unwrap();
        let own_key = own.page_key(position, 0);
        let page = host.store.get(Table::Manifest, &own_key).unwrap().unwrap();
        let page: ManifestRow = table::decode(Table::Manifest, &page).unwrap();
        let key = key::manifest(position, own.upload, 0);
        ops.push(Op::Merge {
            table: Table::Manifest,
            key,
            value: table::encode(&page),
            inline: None,
        });
        ops.push(Op::Remove { table: Table::Manifest, key: own_key });
    }
    host.apply_ops(ops);
    host.store.rewrite_rows(Table::Object, |row: &mut ObjectRow| {
        if let Content::Parts(_, parts) = &mut row.content {
            parts.has_own_pages = false;
        }
    });
}

#[test]
fn versions_that_share_a_manifest_are_readable_if_their_parts_are_equal() {
    assert_eq!(complete_twice(2500, share_manifests), [Ok(test_bytes(2500)), Ok(test_bytes(2500))]);
    let lost = Err("500 InternalError".to_owned());
    assert_eq!(complete_twice(3000, share_manifests), [Ok(test_bytes(3000)), lost]);
}

/// A client that is told that its upload is complete finds the object.
#[test]
fn repeated_completion_succeeds_only_if_object_is_readable() {
    let mut cluster = Cluster::replicated(3);
    let (id, first) = complete_on_one_replica(&mut cluster);
    // The only node that knows the object reports on the upload, and then fails.
    let mut told = false;
    cluster.set_network(move |call| match call.to {
        1 if !told => Delivery::Unreachable,
        2 if told => Delivery::Unreachable,
        _ => {
            told |= call.to == 2 && call.effect == "Read upload";
            Delivery::Answered
        }
    });
    let again = complete_upload(&mut cluster, 0, &id, std::slice::from_ref(&first));
    cluster.set_down(&[2]);
    let read = get_object(&mut cluster, 1, "big");
    assert!(
        again.status == 503 || read == Ok(test_bytes(2500)),
        "{} and {read:?}",
        again.outcome()
    );
    cluster.set_down(&[1]);
    assert_eq!(
        complete_upload(&mut cluster, 0, &id, std::slice::from_ref(&first)).outcome(),
        "200"
    );
}

/// An upload may take longer than tombstones and intents live.
#[test]
fn upload_older_than_tombstone_delay_can_be_completed() {
    let mut cluster = Cluster::replicated(3);
    let id = create_upload(&mut cluster, 0);
    let first = expect_etag(&upload_part(&mut cluster, 0, &id, 1, test_bytes(2500)));
    cluster.elapse(2 * cluster.hosts[0].view.config.tombstone_delay);
    assert_eq!(
        complete_upload(&mut cluster, 1, &id, std::slice::from_ref(&first)).outcome(),
        "200"
    );
    assert_eq!(get_object(&mut cluster, 2, "big"), Ok(test_bytes(2500)));
}

#[test]
fn copies_share_blocks_across_nodes() {
    for mut cluster in [Cluster::replicated(3), spread_cluster()] {
        put_object(&mut cluster, 0, "small", "hello");
        put_object(&mut cluster, 0, "big", test_bytes(12_500));
        let copy = |from: &str, to: &str| {
            Req::put(&format!("/bucket/{to}"), "")
                .header("x-amz-copy-source", format!("bucket/{from}"))
        };
        assert_eq!(cluster.send(1, copy("small", "small2")).outcome(), "200");
        assert_eq!(get_object(&mut cluster, 2, "small2"), Ok(b"hello".to_vec()));
        assert_eq!(cluster.send(1, copy("big", "big2")).outcome(), "200");
        assert_eq!(cluster.send(1, Req::new("DELETE", "/bucket/big")).status, 204);
        assert_eq!(get_object(&mut cluster, 2, "big2"), Ok(test_bytes(12_500)));
        let relabel = copy("big2", "big2").header("x-amz-metadata-directive", "REPLACE");
        let relabel = relabel.header("content-type", "text/plain");
        assert_eq!(cluster.send(0, relabel).outcome(), "200");
        let reply = cluster.send(2, Req::get("/bucket/big2"));
        assert_eq!(reply.header("content-type"), Some("text/plain"));
        assert_eq!(reply.body, test_bytes(12_500));
        let id = create_upload(&mut cluster, 2);
        let part = copy("big2", &format!("big?partNumber=1&uploadId={id}"));
        let part = part.header("x-amz-copy-source-range", "bytes=500-10499");
        assert_eq!(cluster.send(0, part).outcome(), "200");
    }
}
