//! Reads that ask one replica: with a weaker `consistency_mode`, and for websites with
//! `serve_stale`.

use super::{
    get_object, get_path,
    multipart::{complete_upload, create_upload, expect_etag, upload_part},
    put_object, test_bytes,
};
use crate::{
    store::{Op, Table},
    testing::{
        Req,
        cluster::{Cluster, build_layout},
    },
    view::Consistency,
};

/// The node that misses writes.
const BEHIND: usize = 0;

/// Five blocks.
const PART_LEN: usize = 4500;

const UNAVAILABLE: &str = "503 ServiceUnavailable";

fn create_cluster(mode: Consistency, count: usize) -> Cluster {
    let layout = build_layout(1, count, |_| (0..count).collect());
    let mut cluster = Cluster::new(count, &layout);
    cluster.mode = mode;
    cluster.set_layouts(&[&layout], 1);
    for host in &mut cluster.hosts {
        let config = &mut host.view_mut().config;
        config.consistency = mode;
        config.part_min = 1;
    }
    cluster
}

fn build_contents() -> Vec<u8> {
    test_bytes(2 * PART_LEN)
}

/// Uploads two parts of `big` at node 1, while these nodes miss the second one.
fn upload_parts(cluster: &mut Cluster, away: &[usize]) -> (String, [String; 2]) {
    let id = create_upload(cluster, 1);
    let contents = build_contents();
    let first = expect_etag(&upload_part(cluster, 1, &id, 1, contents[..PART_LEN].to_vec()));
    cluster.set_down(away);
    let second = expect_etag(&upload_part(cluster, 1, &id, 2, contents[PART_LEN..].to_vec()));
    cluster.set_down(&[]);
    (id, [first, second])
}

/// All nodes get the completion.
fn upload_object(cluster: &mut Cluster, away: &[usize]) {
    let (id, etags) = upload_parts(cluster, away);
    assert_eq!(complete_upload(cluster, 1, &id, &etags).outcome(), "200");
}

/// Removes the rows of a table on one node whose indices `is_lost` selects.
fn lose_rows(cluster: &mut Cluster, at: usize, table: Table, is_lost: impl Fn(usize) -> bool) {
    let rows = cluster.hosts[at].store.rows(table).enumerate();
    let lost = rows.filter(|(index, _)| is_lost(*index));
    let ops: Vec<Op> = lost.map(|(_, (key, _))| Op::Forget { table, key: key.to_vec() }).collect();
    assert!(!ops.is_empty(), "no row in {table:?}");
    cluster.hosts[at].apply_ops(ops);
}

fn get_second_part(cluster: &mut Cluster) -> Result<Vec<u8>, String> {
    let reply = cluster.send(BEHIND, Req::get("/bucket/big?partNumber=2"));
    if reply.status == 206 { Ok(reply.body) } else { Err(reply.outcome()) }
}

fn copy_object(cluster: &mut Cluster, path: &str) -> String {
    let copy = Req::put(path, "").header("x-amz-copy-source", "/bucket/big");
    cluster.send(BEHIND, copy).outcome()
}

fn list_parts(cluster: &mut Cluster, id: &str) -> Result<usize, String> {
    let reply = cluster.send(BEHIND, Req::get(&format!("/bucket/big?uploadId={id}")));
    if reply.status == 200 { Ok(reply.elements("PartNumber").len()) } else { Err(reply.outcome()) }
}

#[test]
fn node_without_a_block_list_asks_the_other_holders() {
    for mode in [Consistency::Degraded, Consistency::Dangerous] {
        let mut cluster = create_cluster(mode, 3);
        upload_object(&mut cluster, &[BEHIND]);
        assert_eq!(get_object(&mut cluster, BEHIND, "big"), Ok(build_contents()));
        assert_eq!(copy_object(&mut cluster, "/bucket/copy"), "200");
        assert_eq!(get_object(&mut cluster, 2, "copy"), Ok(build_contents()));
        let id = create_upload(&mut cluster, 1);
        let part = format!("/bucket/big?partNumber=1&uploadId={id}");
        assert_eq!(copy_object(&mut cluster, &part), "200");
    }
}

#[test]
fn earlier_version_without_a_block_list_is_read_from_the_other_holders() {
    let mut cluster = create_cluster(Consistency::Degraded, 3);
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(cluster.send(1, Req::put("/bucket?versioning", enabled)).outcome(), "200");
    let (id, etags) = upload_parts(&mut cluster, &[BEHIND]);
    let reply = complete_upload(&mut cluster, 1, &id, &etags);
    let path = format!("/bucket/big?versionId={}", reply.header("x-amz-version-id").unwrap());
    put_object(&mut cluster, 1, "big", "later");
    assert_eq!(get_path(&mut cluster, BEHIND, &path), Ok(build_contents()));
}

#[test]
fn each_gap_in_a_block_list_is_filled_by_the_other_holders() {
    for gaps in 1..32_usize {
        let mut cluster = create_cluster(Consistency::Degraded, 3);
        put_object(&mut cluster, 1, "big", test_bytes(PART_LEN));
        lose_rows(&mut cluster, BEHIND, Table::BlockList, |index| gaps & (1 << index) != 0);
        assert_eq!(get_object(&mut cluster, BEHIND, "big"), Ok(test_bytes(PART_LEN)), "{gaps:b}");
        let range = Req::get("/bucket/big").header("range", "bytes=1500-3499");
        assert_eq!(cluster.send(BEHIND, range).body, test_bytes(PART_LEN)[1500..3500], "{gaps:b}");
    }
}

#[test]
fn one_other_holder_is_enough_and_none_gives_503() {
    for mode in [Consistency::Degraded, Consistency::Dangerous] {
        for table in [Table::BlockList, Table::Manifest] {
            let mut cluster = create_cluster(mode, 5);
            upload_object(&mut cluster, &[]);
            lose_rows(&mut cluster, BEHIND, table, |_| true);
            cluster.set_down(&[1, 2, 3]);
            assert_eq!(get_object(&mut cluster, BEHIND, "big"), Ok(build_contents()), "{table:?}");
            cluster.set_down(&[1, 2, 3, 4]);
            assert_eq!(get_second_part(&mut cluster), Err(UNAVAILABLE.to_owned()), "{table:?}");
        }
    }
}

#[test]
fn rows_that_no_holder_has_are_reported_as_damage() {
    for mode in [Consistency::Consistent, Consistency::Degraded, Consistency::Dangerous] {
        for table in [Table::BlockList, Table::Manifest] {
            let mut cluster = create_cluster(mode, 3);
            upload_object(&mut cluster, &[]);
            (0..3).for_each(|at| lose_rows(&mut cluster, at, table, |_| true));
            let reply = cluster.send(BEHIND, Req::get("/bucket/big"));
            assert_eq!(reply.outcome(), "500 InternalError", "{mode:?}, {table:?}");
            assert!(reply.text().contains("metadata of this request is damaged"));
        }
    }
}

#[test]
fn node_without_an_inline_payload_asks_the_other_holders() {
    for (down, expected) in [(&[2][..], "200"), (&[1, 2], UNAVAILABLE)] {
        let mut cluster = create_cluster(Consistency::Degraded, 3);
        put_object(&mut cluster, 1, "small", "bytes");
        let store = &mut cluster.hosts[BEHIND].store;
        let key = store.rows(Table::Inline).next().unwrap().0.to_vec();
        crate::store::Writer::delete(store, Table::Inline, &key).unwrap();
        cluster.set_down(down);
        assert_eq!(cluster.send(BEHIND, Req::get("/bucket/small")).outcome(), expected);
    }
}

/// The node has missed an overwrite, and the data of its own row is dropped everywhere.
#[test]
fn stale_row_without_its_data_is_not_reported_as_damage() {
    let copy = || Req::put("/bucket/copy", "").header("x-amz-copy-source", "/bucket/big");
    let head = || Req::new("HEAD", "/bucket/big?partNumber=1");
    let requests: [fn() -> Req; 3] = [|| Req::get("/bucket/big"), head, copy];
    for build_request in requests {
        let mut cluster = create_cluster(Consistency::Degraded, 3);
        upload_object(&mut cluster, &[]);
        cluster.set_down(&[BEHIND]);
        put_object(&mut cluster, 1, "big", "later");
        cluster.set_down(&[]);
        (0..3).for_each(|at| lose_rows(&mut cluster, at, Table::Manifest, |_| true));
        let reply = cluster.send(BEHIND, build_request());
        assert!(reply.status < 300, "{}", reply.outcome());
        assert_eq!(get_object(&mut cluster, BEHIND, "big"), Ok(b"later".to_vec()));
    }
}

#[test]
fn cut_off_node_serves_everything_that_it_has() {
    let mut cluster = create_cluster(Consistency::Degraded, 3);
    upload_object(&mut cluster, &[]);
    put_object(&mut cluster, 1, "small", "bytes");
    // More blocks than one page of their list has.
    put_object(&mut cluster, 1, "long", test_bytes(300_000));
    let (id, _) = upload_parts(&mut cluster, &[]);
    cluster.set_down(&[1, 2]);
    assert_eq!(get_object(&mut cluster, BEHIND, "big"), Ok(build_contents()));
    assert_eq!(get_second_part(&mut cluster), Ok(build_contents().split_off(PART_LEN)));
    assert_eq!(get_object(&mut cluster, BEHIND, "small"), Ok(b"bytes".to_vec()));
    assert_eq!(get_object(&mut cluster, BEHIND, "long"), Ok(test_bytes(300_000)));
    assert_eq!(list_parts(&mut cluster, &id), Ok(2));
    assert_eq!(cluster.send(BEHIND, Req::get("/bucket")).elements("Key"), ["big", "long", "small"]);
}

#[test]
fn cut_off_node_serves_a_multipart_page_of_a_website_if_it_has_its_rows() {
    let website = "<WebsiteConfiguration><IndexDocument><Suffix>big</Suffix></IndexDocument>\
         </WebsiteConfiguration>";
    for (lost, status) in [(None, 200), (Some(Table::BlockList), 503), (Some(Table::Manifest), 503)]
    {
        let mut cluster = create_cluster(Consistency::Consistent, 3);
        assert_eq!(cluster.send(1, Req::put("/bucket?website", website).with_md5()).status, 200);
        upload_object(&mut cluster, &[]);
        if let Some(table) = lost {
            lose_rows(&mut cluster, BEHIND, table, |_| true);
        }
        cluster.hosts[BEHIND].view_mut().config.web.serve_stale = true;
        cluster.set_down(&[1, 2]);
        let page = cluster.send_web(BEHIND, Req::get("/").host("bucket"));
        assert_eq!((page.status, page.header("x-mews-stale")), (status, Some("true")), "{lost:?}");
        assert_eq!(page.body == build_contents(), status == 200);
    }
}

#[test]
fn node_that_has_missed_a_part_lists_it_and_completes_the_upload() {
    let mut cluster = create_cluster(Consistency::Degraded, 3);
    let (id, etags) = upload_parts(&mut cluster, &[BEHIND]);
    assert_eq!(list_parts(&mut cluster, &id), Ok(2));
    assert_eq!(complete_upload(&mut cluster, BEHIND, &id, &etags).outcome(), "200");
    assert_eq!(get_object(&mut cluster, 2, "big"), Ok(build_contents()));
}

#[test]
fn node_that_has_missed_an_upload_does_not_deny_it() {
    let mut cluster = create_cluster(Consistency::Degraded, 3);
    cluster.set_down(&[BEHIND]);
    let id = create_upload(&mut cluster, 1);
    cluster.set_down(&[1, 2]);
    assert_eq!(list_parts(&mut cluster, &id), Err(UNAVAILABLE.to_owned()));
    cluster.set_down(&[]);
    assert_eq!(list_parts(&mut cluster, &id), Ok(0));
    expect_etag(&upload_part(&mut cluster, BEHIND, &id, 1, test_bytes(PART_LEN)));
}

/// The writer's own copy lacks the latest row, which has a time in the future.
#[test]
fn writes_of_blocks_and_parts_keep_their_order() {
    for is_multipart in [false, true] {
        let mut cluster = create_cluster(Consistency::Degraded, 3);
        let (id, etags) = upload_parts(&mut cluster, &[]);
        cluster.skew[1] = 600_000;
        cluster.set_down(&[BEHIND]);
        put_object(&mut cluster, 1, "big", "ahead");
        cluster.set_down(&[]);
        if is_multipart {
            assert_eq!(complete_upload(&mut cluster, BEHIND, &id, &etags).outcome(), "200");
        } else {
            put_object(&mut cluster, BEHIND, "big", build_contents());
        }
        assert_eq!(get_object(&mut cluster, 2, "big"), Ok(build_contents()));
    }
}

#[test]
fn stale_row_does_not_refuse_a_conditional_write() {
    let mut cluster = create_cluster(Consistency::Degraded, 3);
    put_object(&mut cluster, 1, "big", "earlier");
    cluster.set_down(&[BEHIND]);
    assert_eq!(cluster.send(1, Req::new("DELETE", "/bucket/big")).status, 204);
    cluster.set_down(&[]);
    let put = Req::put("/bucket/big", build_contents()).header("if-none-match", "*");
    assert_eq!(cluster.send(BEHIND, put).outcome(), "200");
}
