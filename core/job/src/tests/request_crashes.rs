//! S3 handlers and jobs together: after a crash at any step of a request,
//! the jobs leave no orphaned row or block.

use mews_core::testing::{Host, Reply, Req};
use mews_store::table::{
    object::{Content, ObjectRow},
    upload::{ManifestRow, PartRow, UploadRow},
};

use super::*;

fn decode_rows<T: table::Decode>(host: &Host, table: Table) -> Vec<(Vec<u8>, T)> {
    let rows = host.store.rows(table);
    rows.map(|(key, value)| (key.to_vec(), table::decode(table, value).unwrap())).collect()
}

fn collect_ids(host: &Host, table: Table) -> BTreeSet<VersionId> {
    let rows = host.store.rows(table);
    rows.map(|(key, _)| VersionId::from_slice(&key[2..18]).unwrap()).collect()
}

/// Asserts that each row and block is reachable from an object or an open upload.
fn assert_no_garbage(host: &Host) {
    let mut data = BTreeSet::new();
    let mut uploads = BTreeSet::new();
    let mut inline = BTreeSet::new();
    for (_, row) in decode_rows::<ObjectRow>(host, Table::Object) {
        match row.content {
            Content::Deleted | Content::Marker => {}
            Content::Inline(_) => drop(inline.insert(row.version)),
            Content::Blocks(_, listed) => drop(data.insert(listed.data)),
            Content::Parts(_, parts) => drop(uploads.insert(parts.upload)),
        }
    }
    for (row_key, row) in decode_rows::<ManifestRow>(host, Table::Manifest) {
        assert!(uploads.contains(&VersionId::from_slice(&row_key[2..18]).unwrap()));
        data.extend(row.parts.iter().map(|part| part.part.data));
    }
    let open =
        decode_rows::<UploadRow>(host, Table::Upload).into_iter().filter(|(_, row)| row.is_open());
    let open: BTreeSet<VersionId> =
        open.map(|(key, _)| key::parse_key_and_id(&key).unwrap().1).collect();
    for (row_key, row) in decode_rows::<PartRow>(host, Table::Part) {
        assert!(open.contains(&VersionId::from_slice(&row_key[2..18]).unwrap()));
        data.insert(row.data);
    }
    assert_eq!(collect_ids(host, Table::BlockList), data);
    assert_eq!(collect_ids(host, Table::Inline), inline);
    let refs = host.store.rows(Table::BlockRef).map(|(key, _)| key.split_at(32));
    let (blocks, referrers): (BTreeSet<Hash>, BTreeSet<VersionId>) = refs
        .map(|(hash, data)| (Hash::from_slice(hash).unwrap(), VersionId::from_slice(data).unwrap()))
        .unzip();
    assert_eq!((host.blocks(), referrers), (blocks, data));
    for table in [Table::Intent, Table::Queue] {
        assert_eq!(host.count(table), 0, "{table:?}");
    }
}

/// Different for each number; a little more than `blocks` blocks of 1,000 bytes.
fn random_body(number: u8, blocks: usize) -> Vec<u8> {
    let mut seed = Seed::new([number; 32]);
    let mut bytes: Vec<u8> = (0..blocks * 1000 / 32 + 1).flat_map(|_| seed.bytes::<32>()).collect();
    bytes.truncate(blocks * 1000 + 10);
    bytes
}

fn expect_status(reply: Reply, status: u16) -> Reply {
    assert_eq!(reply.status, status, "{}", reply.text());
    reply
}

fn put_object(host: &mut Host, key: &str, number: u8, blocks: usize) {
    expect_status(host.send(Req::put(key, random_body(number, blocks))), 200);
}

/// An open upload with three parts; its id and the tags.
fn upload_three_parts(host: &mut Host, key: &str) -> (String, Vec<String>) {
    let created = expect_status(host.send(Req::new("POST", &format!("{key}?uploads"))), 200);
    let id = created.element("UploadId").unwrap().to_owned();
    let tags = (1..=3_u8).map(|number| {
        let target = format!("{key}?partNumber={number}&uploadId={id}");
        let reply = expect_status(host.send(Req::put(&target, random_body(40 + number, 2))), 200);
        reply.header("etag").unwrap().to_owned()
    });
    let tags = tags.collect();
    (id, tags)
}

fn complete_request(key: &str, id: &str, number: u8, tag: &str) -> Req {
    let body = format!(
        "<CompleteMultipartUpload><Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>\
         </CompleteMultipartUpload>"
    );
    Req::new("POST", &format!("{key}?uploadId={id}")).body(body)
}

/// Crashes the request from `prepare` after each of its effects, runs the jobs, and checks for
/// garbage. The objects in `kept` must stay readable.
fn crash_at_every_effect(prepare: impl Fn(&mut Host) -> Req, kept: &[(&str, u8, usize)]) {
    for steps in 0.. {
        let mut host = Host::new();
        let request = prepare(&mut host);
        let mut running = host.begin(request);
        let ended = (0..steps).any(|_| !running.step(&mut host));
        drop(running);
        host.crash();
        // Longer than any write can be in flight.
        host.elapse(Duration::from_hours(2));
        host.run_jobs_for_days();
        host.assert_blocks_sound();
        assert_no_garbage(&host);
        // Acknowledged objects are still readable.
        for (key, number, blocks) in kept {
            let reply = expect_status(host.send(Req::get(key)), 200);
            assert!(reply.body == random_body(*number, *blocks), "{key} after {steps} effects");
        }
        if ended {
            assert!(steps > 3, "a request of {steps} effects");
            return;
        }
    }
}

#[test]
fn crash_during_multi_block_put_leaves_no_garbage() {
    crash_at_every_effect(
        |host| {
            put_object(host, "/bucket/other", 2, 3);
            // The first block is one that another object has, too.
            let bytes = [&random_body(2, 3)[..1000], &random_body(1, 4)].concat();
            Req::put("/bucket/key", bytes)
        },
        &[("/bucket/other", 2, 3)],
    );
}

#[test]
fn crash_during_small_overwrite_leaves_no_garbage() {
    for blocks in [0, 1] {
        crash_at_every_effect(
            |host| {
                put_object(host, "/bucket/key", 1, 3);
                put_object(host, "/bucket/other", 2, 3);
                let mut bytes = random_body(3, 1);
                bytes.truncate(blocks * 800 + 50);
                Req::put("/bucket/key", bytes)
            },
            &[("/bucket/other", 2, 3)],
        );
    }
}

#[test]
fn crash_during_delete_leaves_no_garbage() {
    crash_at_every_effect(
        |host| {
            put_object(host, "/bucket/key", 1, 3);
            put_object(host, "/bucket/same", 1, 3);
            Req::new("DELETE", "/bucket/key")
        },
        &[("/bucket/same", 1, 3)],
    );
}

#[test]
fn crash_during_overwriting_copy_leaves_no_garbage() {
    crash_at_every_effect(
        |host| {
            put_object(host, "/bucket/key", 1, 3);
            put_object(host, "/bucket/source", 2, 5);
            Req::put("/bucket/key", "").header("x-amz-copy-source", "/bucket/source")
        },
        &[("/bucket/source", 2, 5)],
    );
}

#[test]
#[ignore = "left to .ci/run"]
fn crash_during_part_replacement_leaves_no_garbage() {
    crash_at_every_effect(
        |host| {
            put_object(host, "/bucket/other", 41, 2);
            let (id, _) = upload_three_parts(host, "/bucket/key");
            Req::put(&format!("/bucket/key?partNumber=1&uploadId={id}"), random_body(9, 3))
        },
        &[("/bucket/other", 41, 2)],
    );
}

#[test]
fn crash_during_completion_with_unused_parts_leaves_no_garbage() {
    crash_at_every_effect(
        |host| {
            put_object(host, "/bucket/key", 1, 3);
            put_object(host, "/bucket/other", 41, 2);
            let (id, tags) = upload_three_parts(host, "/bucket/key");
            complete_request("/bucket/key", &id, 2, &tags[1])
        },
        &[("/bucket/other", 41, 2)],
    );
}

#[test]
#[ignore = "left to .ci/run"]
fn crash_during_multipart_abort_or_overwrite_leaves_no_garbage() {
    crash_at_every_effect(
        |host| {
            put_object(host, "/bucket/other", 41, 2);
            let (id, _) = upload_three_parts(host, "/bucket/key");
            Req::new("DELETE", &format!("/bucket/key?uploadId={id}"))
        },
        &[("/bucket/other", 41, 2)],
    );
    crash_at_every_effect(
        |host| {
            put_object(host, "/bucket/other", 42, 2);
            let (id, tags) = upload_three_parts(host, "/bucket/key");
            expect_status(host.send(complete_request("/bucket/key", &id, 2, &tags[1])), 200);
            put_object(host, "/bucket/copy", 42, 2);
            Req::put("/bucket/key", random_body(7, 2))
        },
        &[("/bucket/other", 42, 2), ("/bucket/copy", 42, 2)],
    );
}

#[test]
fn crash_deleting_bucket_with_open_upload_leaves_no_garbage() {
    crash_at_every_effect(
        |host| {
            put_object(host, "/bucket/other", 41, 2);
            expect_status(host.send(Req::put("/second", "")), 200);
            upload_three_parts(host, "/second/key");
            Req::new("DELETE", "/second")
        },
        &[("/bucket/other", 41, 2)],
    );
}

/// Three versions of an object; returns their ids.
fn put_three_versions(host: &mut Host) -> [String; 3] {
    let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    expect_status(host.send(Req::put("/bucket?versioning", document)), 200);
    [(1, 3), (2, 0), (3, 3)].map(|(number, blocks)| {
        let reply =
            expect_status(host.send(Req::put("/bucket/key", random_body(number, blocks))), 200);
        reply.header("x-amz-version-id").expect("an id").to_owned()
    })
}

#[test]
#[ignore = "left to .ci/run"]
fn crash_during_version_deletion_leaves_no_garbage() {
    // All hosts draw the same ids.
    let ids = put_three_versions(&mut Host::new());
    let key = ids.each_ref().map(|id| format!("/bucket/key?versionId={id}"));
    let kept = [(&key[0][..], 1, 3), (&key[1][..], 2, 0), (&key[2][..], 3, 3)];
    for (deleted, others) in [(0, &kept[1..]), (2, &kept[..2])] {
        crash_at_every_effect(
            |host| {
                put_three_versions(host);
                Req::new("DELETE", &key[deleted])
            },
            others,
        );
    }
}

#[test]
fn deleted_versions_leave_no_garbage() {
    let mut host = Host::new();
    let mut ids = put_three_versions(&mut host).to_vec();
    let marker = expect_status(host.send(Req::new("DELETE", "/bucket/key")), 204);
    ids.push(marker.header("x-amz-version-id").expect("an id").to_owned());
    for id in ids {
        expect_status(host.send(Req::new("DELETE", &format!("/bucket/key?versionId={id}"))), 204);
    }
    for _ in 0..3 {
        host.elapse(Duration::from_hours(24));
        host.run_jobs_for_days();
    }
    assert_no_garbage(&host);
    for table in [Table::Object, Table::Counter] {
        assert_eq!(host.count(table), 0, "{table:?}");
    }
}
