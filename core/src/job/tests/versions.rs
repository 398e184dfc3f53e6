//! Versions of objects, after the jobs have run.

use super::*;
use crate::testing::{Ask, Reply};

fn enable() -> Ask {
    let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    Ask::put("/bucket?versioning", document)
}

fn version(reply: &Reply) -> String {
    reply.header("x-amz-version-id").unwrap_or_else(|| panic!("{}", reply.text())).to_owned()
}

#[test]
fn tags_of_an_older_version_leave_the_object_deleted() {
    let mut host = Host::new();
    host.ask(enable());
    let id = version(&host.ask(Ask::put("/bucket/k", "a")));
    assert_eq!(host.ask(Ask::new("DELETE", "/bucket/k")).outcome(), "204");
    host.settle();
    let document = "<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>";
    let ask = Ask::put(&format!("/bucket/k?tagging&versionId={id}"), document);
    let ask = ask.digested();
    assert_eq!(host.ask(ask).outcome(), "200");
    assert_eq!(host.ask(Ask::get("/bucket/k")).outcome(), "404 NoSuchKey");
}

#[test]
fn an_interrupted_deletion_of_an_old_delete_marker_is_completed() {
    for steps in 0.. {
        let mut host = Host::new();
        host.ask(enable());
        host.ask(Ask::put("/bucket/k", "a"));
        let marker = version(&host.ask(Ask::new("DELETE", "/bucket/k")));
        // The tombstone in the object row is collected.
        host.settle();
        let mut running = host.begin(Ask::new("DELETE", &format!("/bucket/k?versionId={marker}")));
        for _ in 0..steps {
            if running.is_done() {
                return;
            }
            running.advance(&mut host, 0);
        }
        drop(running);
        host.settle();
        let has_marker = host.ask(Ask::get("/bucket?versions")).text().contains("<DeleteMarker>");
        let expected = if has_marker { "404 NoSuchKey" } else { "200" };
        assert_eq!(host.ask(Ask::get("/bucket/k")).outcome(), expected, "after {steps} steps");
    }
}

/// A completion that reached one node seems to have failed, and is repeated. Each makes a version of the same parts.
#[test]
fn an_upload_stays_while_any_version_has_it() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(cluster.ask(0, enable()).outcome(), "200");
    let begun = cluster.ask(0, Ask::new("POST", "/bucket/k?uploads"));
    let upload = begun.element("UploadId").expect("an id").to_owned();
    let body = vec![7; 9000];
    let part = format!("/bucket/k?partNumber=1&uploadId={upload}");
    let etag = cluster.ask(0, Ask::put(&part, body.clone()));
    let etag = etag.header("etag").expect("a tag").to_owned();
    let complete = || {
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
        let document = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
        Ask::new("POST", &format!("/bucket/k?uploadId={upload}")).body(document)
    };
    cluster.network(|call| {
        let is_completion =
            call.from == 2 && call.what.contains("manifest") && call.what.starts_with("Commit");
        if is_completion { Fate::Unreachable } else { Fate::Answered }
    });
    let failed = cluster.ask(2, complete());
    assert_eq!(failed.status, 503, "{}", failed.text());
    cluster.down(&[2]);
    let reply = cluster.ask(0, complete());
    assert_eq!(reply.outcome(), "200");
    let second = version(&reply);
    cluster.down(&[]);
    cluster.sync();
    let listed = cluster.ask(0, Ask::get("/bucket?versions"));
    let ids: Vec<String> = listed.elements("VersionId").into_iter().map(str::to_owned).collect();
    assert_eq!(ids.len(), 2, "{}", listed.text());
    let first = ids.iter().find(|id| **id != second).expect("another one");
    assert_eq!(cluster.ask(0, Ask::put("/bucket/k", "new")).outcome(), "200");
    let delete = Ask::new("DELETE", &format!("/bucket/k?versionId={first}"));
    assert_eq!(cluster.ask(0, delete).outcome(), "204");
    cluster.settle();
    let reply = cluster.ask(1, Ask::get(&format!("/bucket/k?versionId={second}")));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    assert!(reply.body == body);
}

/// Only one of two replicas has the write that was to replace an object.
#[test]
fn the_data_of_an_object_stays_while_a_replica_shows_it() {
    let mut cluster = Cluster::replicated(2);
    let put = |len| Ask::put("/bucket/k", vec![7; len]);
    assert_eq!(cluster.ask(0, put(9000)).outcome(), "200");
    cluster.network(|call| {
        let is_row =
            call.to == 1 && call.what.starts_with("Commit") && call.what.contains("object");
        if is_row { Fate::Unreachable } else { Fate::Answered }
    });
    assert_eq!(cluster.ask(0, put(9001)).status, 503);
    // The job is not told that the other replica still has the row.
    cluster.network(|call| {
        if call.what.starts_with("Read object") { Fate::Unreachable } else { Fate::Answered }
    });
    cluster.pass(cluster.hosts[0].view.config.block_delay + Duration::from_secs(1));
    cluster.run(0, Job::Queue);
    cluster.run(1, Job::Queue);
    cluster.down(&[0]);
    let reply = cluster.ask(1, Ask::get("/bucket/k"));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    assert_eq!(reply.body.len(), 9000);
}

/// The job that drops the data of the only object, unless a row names it.
fn make_drop_of_current(host: &Host) -> QueueItem {
    let mut rows = host.store.rows(Table::Object);
    let (row_key, value) = rows.find(|(row_key, _)| !key::is_version(row_key)).unwrap();
    let row: ObjectRow = table::decode(Table::Object, value).unwrap();
    let Content::Blocks(_, blocks) = row.content else { panic!("{row:?}") };
    let position = position(Table::Object, row_key).unwrap();
    QueueItem::DropData { position, data: blocks.data, unless: Some(row_key.to_vec()) }
}

/// Release 0.1.0 queues this for each replaced object, and then looks at the current version alone.
#[test]
fn a_queued_drop_keeps_the_data_of_an_older_version() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(cluster.ask(0, enable()).outcome(), "200");
    // The node with the queued item has no row of the version.
    cluster.down(&[2]);
    let body = vec![7; 9000];
    let first = version(&cluster.ask(0, Ask::put("/bucket/k", body.clone())));
    let job = make_drop_of_current(&cluster.hosts[0]);
    assert_eq!(cluster.ask(0, Ask::put("/bucket/k", "new")).outcome(), "200");
    cluster.down(&[]);
    cluster.hosts[2].change(vec![Op::Enqueue { due: Timestamp(0), job }]);
    assert_eq!(cluster.run(2, Job::Queue), Verdict::Done);
    cluster.settle();
    let reply = cluster.ask(1, Ask::get(&format!("/bucket/k?versionId={first}")));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    assert!(reply.body == body);
}

#[test]
fn the_data_of_a_null_version_stays_while_its_only_row_is_away() {
    let mut cluster = Cluster::replicated(3);
    let body = vec![7; 9000];
    cluster.down(&[2]);
    assert_eq!(cluster.ask(0, Ask::put("/bucket/k", body.clone())).outcome(), "200");
    let job = make_drop_of_current(&cluster.hosts[0]);
    // Only node 1 has the object when a version replaces it.
    cluster.down(&[0]);
    assert_eq!(cluster.ask(2, enable()).outcome(), "200");
    assert_eq!(cluster.ask(2, Ask::put("/bucket/k", "version")).outcome(), "200");
    // Node 0 has missed all that. Its write is refused, but replaces its own row.
    cluster.down(&[1]);
    assert_eq!(cluster.ask(0, Ask::put("/bucket/k", "late")).outcome(), "503 ServiceUnavailable");
    cluster.hosts[0].change(vec![Op::Enqueue { due: Timestamp(0), job }]);
    cluster.run(0, Job::Queue);
    cluster.down(&[]);
    cluster.settle();
    let reply = cluster.ask(1, Ask::get("/bucket/k?versionId=null"));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    assert!(reply.body == body);
}

#[test]
fn a_purge_deletes_an_object_from_before_versioning() {
    let mut host = Host::new();
    host.ask(Ask::put("/bucket/k", vec![7; 9000]));
    host.ask(enable());
    host.pass(Duration::from_secs(60));
    let block = host.blocks().pop_first().expect("a block");
    host.flow(move |cx, view| async move { purge::purge(cx, &view, block).await }).unwrap();
    assert_eq!(host.ask(Ask::get("/bucket?versions")).elements("Key"), [""; 0]);
}
