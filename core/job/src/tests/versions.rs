//! Versions of objects, after the jobs have run.

use mews_core::testing::{Reply, Req};

use super::*;

fn enable_versioning() -> Req {
    let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    Req::put("/bucket?versioning", document)
}

fn version_id_of(reply: &Reply) -> String {
    reply.header("x-amz-version-id").unwrap_or_else(|| panic!("{}", reply.text())).to_owned()
}

#[test]
fn tagging_noncurrent_version_does_not_undelete_object() {
    let mut host = Host::new();
    host.send(enable_versioning());
    let id = version_id_of(&host.send(Req::put("/bucket/k", "a")));
    assert_eq!(host.send(Req::new("DELETE", "/bucket/k")).outcome(), "204");
    host.run_jobs_for_days();
    let document = "<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>";
    let ask = Req::put(&format!("/bucket/k?tagging&versionId={id}"), document);
    let ask = ask.with_md5();
    assert_eq!(host.send(ask).outcome(), "200");
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchKey");
}

#[test]
fn an_interrupted_deletion_of_an_old_delete_marker_is_completed() {
    for steps in 0.. {
        let mut host = Host::new();
        host.send(enable_versioning());
        host.send(Req::put("/bucket/k", "a"));
        let marker = version_id_of(&host.send(Req::new("DELETE", "/bucket/k")));
        // The tombstone in the object row is collected.
        host.run_jobs_for_days();
        let mut running = host.begin(Req::new("DELETE", &format!("/bucket/k?versionId={marker}")));
        for _ in 0..steps {
            if running.is_done() {
                return;
            }
            running.advance(&mut host, 0);
        }
        drop(running);
        host.run_jobs_for_days();
        let has_marker = host.send(Req::get("/bucket?versions")).text().contains("<DeleteMarker>");
        let expected = if has_marker { "404 NoSuchKey" } else { "200" };
        assert_eq!(host.send(Req::get("/bucket/k")).outcome(), expected, "after {steps} steps");
    }
}

/// A completion that reached one node seems to have failed, and is repeated. Each makes a version
/// of the same parts.
#[test]
fn upload_data_is_kept_while_any_version_references_it() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(cluster.send(0, enable_versioning()).outcome(), "200");
    let begun = cluster.send(0, Req::new("POST", "/bucket/k?uploads"));
    let upload = begun.element("UploadId").expect("an id").to_owned();
    let body = vec![7; 9000];
    let part = format!("/bucket/k?partNumber=1&uploadId={upload}");
    let etag = cluster.send(0, Req::put(&part, body.clone()));
    let etag = etag.header("etag").expect("a tag").to_owned();
    let complete = || {
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
        let document = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
        Req::new("POST", &format!("/bucket/k?uploadId={upload}")).body(document)
    };
    cluster.set_network(|call| {
        let is_completion =
            call.from == 2 && call.effect.contains("manifest") && call.effect.starts_with("Commit");
        if is_completion { Delivery::Unreachable } else { Delivery::Answered }
    });
    let failed = cluster.send(2, complete());
    assert_eq!(failed.status, 503, "{}", failed.text());
    cluster.set_down(&[2]);
    let reply = cluster.send(0, complete());
    assert_eq!(reply.outcome(), "200");
    let second = version_id_of(&reply);
    cluster.set_down(&[]);
    cluster.sync_all();
    let listed = cluster.send(0, Req::get("/bucket?versions"));
    let ids: Vec<String> = listed.elements("VersionId").into_iter().map(str::to_owned).collect();
    assert_eq!(ids.len(), 2, "{}", listed.text());
    let first = ids.iter().find(|id| **id != second).expect("another one");
    assert_eq!(cluster.send(0, Req::put("/bucket/k", "new")).outcome(), "200");
    let delete = Req::new("DELETE", &format!("/bucket/k?versionId={first}"));
    assert_eq!(cluster.send(0, delete).outcome(), "204");
    cluster.run_jobs_for_days();
    let reply = cluster.send(1, Req::get(&format!("/bucket/k?versionId={second}")));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    assert!(reply.body == body);
}

/// Only one of two replicas has the write that was to replace an object.
#[test]
fn data_is_kept_while_a_replica_still_serves_its_object() {
    let mut cluster = Cluster::replicated(2);
    let put = |len| Req::put("/bucket/k", vec![7; len]);
    assert_eq!(cluster.send(0, put(9000)).outcome(), "200");
    cluster.set_network(|call| {
        let is_row =
            call.to == 1 && call.effect.starts_with("Commit") && call.effect.contains("object");
        if is_row { Delivery::Unreachable } else { Delivery::Answered }
    });
    assert_eq!(cluster.send(0, put(9001)).status, 503);
    // The job is not told that the other replica still has the row.
    cluster.set_network(|call| {
        if call.effect.starts_with("Read object") {
            Delivery::Unreachable
        } else {
            Delivery::Answered
        }
    });
    cluster.elapse(cluster.hosts[0].view.config.block_delay + Duration::from_secs(1));
    cluster.run(0, Job::Queue);
    cluster.run(1, Job::Queue);
    cluster.set_down(&[0]);
    let reply = cluster.send(1, Req::get("/bucket/k"));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    assert_eq!(reply.body.len(), 9000);
}

/// The job that drops the data of the only object, unless a row names it.
fn make_drop_of_current(host: &Host) -> QueueItem {
    let mut rows = host.store.rows(Table::Object);
    let (row_key, value) = rows.find(|(row_key, _)| !key::is_version(row_key)).unwrap();
    let row: ObjectRow = table::decode(Table::Object, value).unwrap();
    let Content::Blocks(_, blocks) = row.content else { panic!("{row:?}") };
    let position = parse_position(Table::Object, row_key).unwrap();
    QueueItem::DropData { position, data: blocks.data, unless: Some(row_key.to_vec()) }
}

/// A stored queue may have this item for a replaced object whose version is kept.
#[test]
fn a_queued_drop_keeps_the_data_of_an_older_version() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(cluster.send(0, enable_versioning()).outcome(), "200");
    // The node with the queued item has no row of the version.
    cluster.set_down(&[2]);
    let body = vec![7; 9000];
    let first = version_id_of(&cluster.send(0, Req::put("/bucket/k", body.clone())));
    let job = make_drop_of_current(&cluster.hosts[0]);
    assert_eq!(cluster.send(0, Req::put("/bucket/k", "new")).outcome(), "200");
    cluster.set_down(&[]);
    cluster.hosts[2].apply_ops(vec![Op::Enqueue { due: Timestamp(0), job }]);
    assert_eq!(cluster.run(2, Job::Queue), JobOutcome::Done);
    cluster.run_jobs_for_days();
    let reply = cluster.send(1, Req::get(&format!("/bucket/k?versionId={first}")));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    assert!(reply.body == body);
}

#[test]
fn null_version_data_is_kept_while_its_only_replica_is_down() {
    let mut cluster = Cluster::replicated(3);
    let body = vec![7; 9000];
    cluster.set_down(&[2]);
    assert_eq!(cluster.send(0, Req::put("/bucket/k", body.clone())).outcome(), "200");
    let job = make_drop_of_current(&cluster.hosts[0]);
    // Only node 1 has the object when a version replaces it.
    cluster.set_down(&[0]);
    assert_eq!(cluster.send(2, enable_versioning()).outcome(), "200");
    assert_eq!(cluster.send(2, Req::put("/bucket/k", "version")).outcome(), "200");
    // Node 0 has missed all that. Its write is refused, but replaces its own row.
    cluster.set_down(&[1]);
    assert_eq!(cluster.send(0, Req::put("/bucket/k", "late")).outcome(), "503 ServiceUnavailable");
    cluster.hosts[0].apply_ops(vec![Op::Enqueue { due: Timestamp(0), job }]);
    cluster.run(0, Job::Queue);
    cluster.set_down(&[]);
    cluster.run_jobs_for_days();
    let reply = cluster.send(1, Req::get("/bucket/k?versionId=null"));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    assert!(reply.body == body);
}

#[test]
fn a_purge_deletes_an_object_from_before_versioning() {
    let mut host = Host::new();
    host.send(Req::put("/bucket/k", vec![7; 9000]));
    host.send(enable_versioning());
    host.elapse(Duration::from_mins(1));
    let block = host.blocks().pop_first().expect("a block");
    host.run_flow(move |cx| async move { crate::block::purge::purge_blocks(&cx, &[block]).await })
        .unwrap();
    assert_eq!(host.send(Req::get("/bucket?versions")).elements("Key"), [""; 0]);
}

#[test]
fn a_purge_of_many_versions_of_one_key_leaves_the_sound_one_current() {
    let mut host = Host::new();
    host.send(enable_versioning());
    host.send(Req::put("/bucket/k", "sound"));
    for byte in 0..20 {
        host.send(Req::put("/bucket/k", vec![byte; 9000]));
    }
    let blocks = Vec::from_iter(host.blocks());
    let purged = host
        .run_flow(move |cx| async move { crate::block::purge::purge_blocks(&cx, &blocks).await })
        .unwrap();
    assert_eq!((purged.objects, purged.unneeded.len()), (20, 20));
    assert_eq!(host.send(Req::get("/bucket?versions")).elements("Key"), ["k"]);
    assert_eq!(host.send(Req::get("/bucket/k")).text(), "sound");
}
