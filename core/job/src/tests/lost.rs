//! The list of lost objects.

use mews_core::testing::Req;

use super::{
    objects::{ENABLE_VERSIONING, lose_rows, send_expecting_success},
    *,
};
use crate::block::lost::{self, Loss, LostPage};

/// All pages as one, with the names of the objects.
fn list_lost(cluster: &mut Cluster, at: usize) -> (Vec<(String, Loss)>, LostPage) {
    let mut all = LostPage { next: Some(Vec::new()), ..LostPage::default() };
    while let Some(from) = all.next.take() {
        let page = cluster.run_flow(at, |cx| async move { lost::list_lost(&cx, from).await });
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
