//! The list of lost objects.

use mews_core::testing::Req;
use mews_domain::loss::Witness;
use mews_store::Writer as _;

use super::{
    objects::{ENABLE_VERSIONING, lose_rows, send_expecting_success},
    *,
};
use crate::block::{
    lost::{self, Loss, LostPage, SearchArea},
    purge,
};

/// All pages as one, with the names of the objects.
fn list_lost(cluster: &mut Cluster, at: usize) -> (Vec<(String, Loss)>, LostPage) {
    let mut all = LostPage { next: Some(Vec::new()), ..LostPage::default() };
    while let Some(from) = all.next.take() {
        let page = cluster.run_flow(at, |cx| async move {
            lost::list_lost(&cx, SearchArea::of_cluster(&cx), from).await
        });
        let page = page.expect("a page");
        all.objects.extend(page.objects);
        all.checked += page.checked;
        all.lacks_quorum |= page.lacks_quorum;
        all.error = all.error.or(page.error);
        all.next = page.next;
    }
    let mut names: Vec<_> =
        all.objects.iter().map(|(name, loss)| (name.to_string(), *loss)).collect();
    names.sort_by(|a, b| a.0.cmp(&b.0));
    (names, all)
}

#[test]
fn a_version_is_lost_only_if_no_reachable_node_has_its_blocks() {
    let mut cluster = Cluster::replicated(3);
    send_expecting_success(&mut cluster, Req::put("/bucket?versioning", ENABLE_VERSIONING));
    let id = send_expecting_success(&mut cluster, Req::put("/bucket/old", vec![7; 9000])).unwrap();
    (0..2).for_each(|at| cluster.hosts[at].lose_blocks());
    send_expecting_success(&mut cluster, Req::put("/bucket/old", vec![8; 9000]));
    send_expecting_success(&mut cluster, Req::put("/bucket/small", "x"));
    let (names, page) = list_lost(&mut cluster, 0);
    assert_eq!((names, page.checked, page.error), (vec![], 3, None));
    let lost = vec![(format!("\"bucket/old\" (version {id})"), Loss::Blocks)];
    for (down, lacks_quorum) in [(&[2][..], false), (&[1, 2], true)] {
        cluster.set_down(down);
        let (names, page) = list_lost(&mut cluster, 0);
        assert_eq!((&names, page.lacks_quorum, page.error), (&lost, lacks_quorum, None));
    }
}

#[test]
fn without_a_quorum_a_list_is_lost_only_if_no_reachable_node_has_it() {
    let mut cluster = Cluster::replicated(5);
    send_expecting_success(&mut cluster, Req::put("/bucket/key", vec![7; 9000]));
    let keys = cluster.hosts[0].store.rows(Table::BlockList).map(|(key, _)| key.to_vec());
    let ops = keys.map(|key| Op::Forget { table: Table::BlockList, key }).collect();
    cluster.hosts[0].apply_ops(ops);
    let lost = vec![("\"bucket/key\"".to_owned(), Loss::List)];
    for (down, expected) in [(&[2, 3, 4][..], vec![]), (&[1, 2, 3, 4], lost)] {
        cluster.set_down(down);
        let (names, page) = list_lost(&mut cluster, 0);
        assert_eq!((names, page.lacks_quorum, page.error), (expected, true, None));
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn objects_without_a_block_list_are_listed_once_over_several_pages() {
    let mut cluster = Cluster::replicated(1);
    for number in 0..300 {
        send_expecting_success(
            &mut cluster,
            Req::put(&format!("/bucket/{number:03}"), vec![7; 9000]),
        );
    }
    lose_rows(&mut cluster, Table::BlockList, |_, _| true);
    let expected: Vec<_> =
        (0..300).map(|number| (format!("\"bucket/{number:03}\""), Loss::List)).collect();
    assert_eq!(list_lost(&mut cluster, 0).0, expected);
}

/// Host 0 is the only holder, and has lost the references and the file of an object. Host 1 has
/// joined with `has_file`.
fn lose_references(has_file: bool) -> (Cluster, Hash) {
    let mut cluster = Cluster::new(2, &build_layout(1, 1, |_| vec![0]));
    send_expecting_success(&mut cluster, Req::put("/bucket/key", vec![7; 9000]));
    let blocks = cluster.hosts[0].blocks();
    if has_file {
        for block in blocks.iter().copied() {
            let load = |cx: Cx| async move { cx.load_block(node_id(0), block).await };
            let payload = cluster.run_flow(0, load).expect("the block");
            assert_eq!(cluster.hosts[1].files.store(&[payload]), [Ok(())]);
        }
    }
    lose_rows(&mut cluster, Table::BlockRef, |_, _| true);
    cluster.hosts[0].lose_blocks();
    (cluster, *blocks.first().expect("a block"))
}

#[test]
fn an_object_that_is_not_listed_as_lost_can_be_read_from_a_node_without_a_role() {
    let (mut cluster, block) = lose_references(true);
    assert_eq!(list_lost(&mut cluster, 0).0, []);
    let survival = cluster.run_flow(0, |cx| async move { purge::find_survival(&cx, block).await });
    assert_eq!(survival, Some(purge::Survival::Sound(node_id(1))));
    let reply = cluster.send(0, Req::get("/bucket/key"));
    assert_eq!((reply.status, reply.text().len()), (200, 9000));
    cluster.run_to_end(0, Job::Fetch);
    assert!(cluster.hosts[0].is_block_intact(block), "the holder has fetched its copy");
}

#[test]
fn a_failed_read_makes_the_holder_report_a_block_whose_reference_was_lost() {
    let (mut cluster, _) = lose_references(false);
    assert_eq!(cluster.send(0, Req::get("/bucket/key")).status, 500);
    cluster.run_to_end(0, Job::Fetch);
    assert_eq!(cluster.hosts[0].count(Table::BlockError), 1);
}

#[test]
fn references_of_young_objects_are_restored_at_once_and_once_for_each_loss() {
    let (mut cluster, block) = lose_references(true);
    let witness = Witness { since: cluster.hosts[0].now.wall, ..Witness::default() };
    cluster.hosts[0].apply_ops(vec![meta::WITNESS.set_op(&witness)]);
    let run_jobs = |cluster: &mut Cluster| {
        for job in [Job::Sync, Job::Repair, Job::Fetch] {
            cluster.run(0, job);
        }
    };
    run_jobs(&mut cluster);
    assert!(cluster.hosts[0].is_block_intact(block));
    lose_rows(&mut cluster, Table::BlockRef, |_, _| true);
    run_jobs(&mut cluster);
    assert_eq!(cluster.hosts[0].count(Table::BlockRef), 0);
}

/// Three hosts with an inline object and a large one. Returns the ID of their bucket too.
fn store_two_objects() -> (Cluster, String) {
    let mut cluster = Cluster::replicated(3);
    send_expecting_success(&mut cluster, Req::put("/bucket/large", vec![7; 9000]));
    send_expecting_success(&mut cluster, Req::put("/bucket/small", "x"));
    let ids = cluster.hosts[0].store.rows(Table::Bucket).map(|(key, _)| hex::encode(key));
    let [id] = ids.collect::<Vec<_>>().try_into().expect("one bucket");
    (cluster, id)
}

fn lose_bucket_row(host: &mut Host, id: &str) {
    host.store.delete(Table::Bucket, &hex::decode(id).unwrap()).unwrap();
}

#[test]
fn objects_of_a_bucket_without_a_row_are_lost() {
    let (mut cluster, id) = store_two_objects();
    cluster.hosts.iter_mut().for_each(|host| lose_bucket_row(host, &id));
    let expected = ["large", "small"].map(|key| (format!("\"{id}/{key}\""), Loss::Bucket));
    for _ in ["with their blocks", "without"] {
        let (names, page) = list_lost(&mut cluster, 0);
        assert_eq!((names, page.checked, page.error), (expected.to_vec(), 2, None));
        cluster.hosts.iter().for_each(|host| host.lose_blocks());
    }
}

#[test]
fn only_a_quorum_proves_that_a_bucket_has_no_row() {
    let (mut cluster, id) = store_two_objects();
    lose_bucket_row(&mut cluster.hosts[0], &id);
    cluster.set_down(&[1, 2]);
    let (names, page) = list_lost(&mut cluster, 0);
    assert_eq!((names, page.checked, page.error.is_some()), (vec![], 0, true));
    cluster.set_down(&[]);
    let (names, page) = list_lost(&mut cluster, 0);
    assert_eq!((names, page.checked, page.error), (vec![], 2, None));
}
