//! Stored damage of objects is repaired by the first check, or listed by name.

use mews_cluster::problem::code;
use mews_core::testing::Req;

use super::{
    repair::{finish_repairs, run_repair},
    *,
};
use crate::repair::Repair;

pub(super) const ENABLE_VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

pub(super) fn send_expecting_success(cluster: &mut Cluster, ask: Req) -> Option<String> {
    let reply = cluster.send(0, ask);
    assert_eq!(reply.status / 100, 2, "{}", reply.text());
    reply.header("x-amz-version-id").map(str::to_owned)
}

/// Removes rows from all replicas, without their hooks.
pub(super) fn lose_rows(
    cluster: &mut Cluster,
    table: Table,
    is_lost: impl Fn(&[u8], &[u8]) -> bool,
) {
    for host in &mut cluster.hosts {
        let lost = host.store.rows(table).filter(|(key, value)| is_lost(key, value));
        let lost = lost.map(|(key, _)| Op::Forget { table, key: key.to_vec() }).collect();
        host.apply_ops(lost);
    }
}

pub(super) fn list_unreadable(cluster: &mut Cluster) -> Vec<String> {
    let find = |at| {
        assert_eq!(cluster.run(at, Job::Watch), JobOutcome::Done);
        cluster.hosts[at].find_problem(code::UNREADABLE_OBJECTS)
    };
    (0..3).filter_map(find).collect()
}

/// Returns the ID of the version.
fn store_unreadable_version(cluster: &mut Cluster) -> String {
    send_expecting_success(cluster, Req::put("/bucket?versioning", ENABLE_VERSIONING));
    let id =
        send_expecting_success(cluster, Req::put("/bucket/lost", vec![7; 9000])).expect("an ID");
    lose_rows(cluster, Table::BlockList, |_, _| true);
    send_expecting_success(cluster, Req::put("/bucket/lost", vec![8; 9000]));
    (0..3).for_each(|at| finish_repairs(cluster, at));
    id
}

#[test]
fn unreadable_version_is_reported_until_deleted() {
    let mut cluster = Cluster::replicated(3);
    let id = store_unreadable_version(&mut cluster);
    let [problem] = &list_unreadable(&mut cluster)[..] else { panic!("one node names it") };
    assert!(problem.contains(&format!("1, such as \"bucket/lost\" (version {id})")), "{problem}");
    send_expecting_success(
        &mut cluster,
        Req::new("DELETE", &format!("/bucket/lost?versionId={id}")),
    );
    (0..3).for_each(|at| run_repair(&mut cluster, at, Repair::Objects));
    assert_eq!(list_unreadable(&mut cluster), [""; 0]);
}

#[test]
fn the_operator_can_accept_the_loss_of_a_version() {
    let mut cluster = Cluster::replicated(3);
    store_unreadable_version(&mut cluster);
    let confirm = |at| cluster.run_flow(at, |cx| async move { watch::confirm_loss(&cx).await });
    assert_eq!((0..3).map(confirm).filter(|was_known| *was_known == Ok(true)).count(), 1);
    assert_eq!(list_unreadable(&mut cluster), [""; 0]);
}

#[test]
fn object_repair_completes_interrupted_undelete() {
    let mut cluster = Cluster::replicated(3);
    send_expecting_success(&mut cluster, Req::put("/bucket?versioning", ENABLE_VERSIONING));
    for key in ["/bucket/undeleted", "/bucket/deleted"] {
        send_expecting_success(&mut cluster, Req::put(key, "data"));
        send_expecting_success(&mut cluster, Req::new("DELETE", key));
    }
    cluster.run_jobs_for_days();
    lose_rows(&mut cluster, Table::Object, |row_key, value| {
        let is_marker =
            table::decode::<ObjectRow>(Table::Object, value).unwrap().content == Content::Marker;
        is_marker
            && key::current_of_version(row_key)
                .is_some_and(|current| current.ends_with(b"undeleted"))
    });
    assert_eq!(cluster.send(0, Req::get("/bucket/undeleted")).status, 404);
    (0..3).for_each(|at| finish_repairs(&mut cluster, at));
    cluster.run_jobs_for_days();
    assert_eq!(cluster.send(0, Req::get("/bucket/undeleted")).text(), "data");
    assert_eq!(cluster.send(0, Req::get("/bucket/deleted")).status, 404);
}

#[test]
fn object_repair_restores_the_lost_row_of_a_current_version() {
    for body in [vec![7; 10], vec![7; 9000]] {
        let mut cluster = Cluster::replicated(3);
        send_expecting_success(&mut cluster, Req::put("/bucket?versioning", ENABLE_VERSIONING));
        let id = send_expecting_success(&mut cluster, Req::put("/bucket/key", body.clone()));
        let id = id.expect("an ID");
        let is_listed = |cluster: &mut Cluster| {
            cluster.send(0, Req::get("/bucket?versions")).text().contains(&id)
        };
        forget_version_rows(&mut cluster);
        assert!(!is_listed(&mut cluster));
        (0..3).for_each(|at| finish_repairs(&mut cluster, at));
        assert!(is_listed(&mut cluster));
        assert_eq!(cluster.send(0, Req::get(&format!("/bucket/key?versionId={id}"))).body, body);
    }
}

#[test]
fn object_repair_restores_the_lost_row_of_a_current_delete_marker() {
    let mut cluster = Cluster::replicated(3);
    send_expecting_success(&mut cluster, Req::put("/bucket?versioning", ENABLE_VERSIONING));
    send_expecting_success(&mut cluster, Req::put("/bucket/key", vec![7; 10]));
    let id =
        send_expecting_success(&mut cluster, Req::new("DELETE", "/bucket/key")).expect("an ID");
    forget_version_rows(&mut cluster);
    (0..3).for_each(|at| finish_repairs(&mut cluster, at));
    assert!(cluster.send(0, Req::get("/bucket?versions")).text().contains(&id));
}

#[test]
fn unreadable_object_is_reported_although_the_row_of_its_version_is_lost() {
    let mut cluster = Cluster::replicated(3);
    send_expecting_success(&mut cluster, Req::put("/bucket?versioning", ENABLE_VERSIONING));
    send_expecting_success(&mut cluster, Req::put("/bucket/lost", vec![7; 9000]));
    forget_version_rows(&mut cluster);
    lose_rows(&mut cluster, Table::BlockList, |_, _| true);
    (0..3).for_each(|at| finish_repairs(&mut cluster, at));
    let [problem] = &list_unreadable(&mut cluster)[..] else { panic!("one node names it") };
    assert!(problem.contains("bucket/lost"), "{problem}");
}

fn forget_version_rows(cluster: &mut Cluster) {
    lose_rows(cluster, Table::Object, |row_key, _| key::is_version(row_key));
}
