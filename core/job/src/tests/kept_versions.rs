//! After the loss of the primary zone, no object reverts to a version that a client has deleted.

use mews_core::testing::Req;

use super::{two_sites::*, *};
use crate::keep::KeepRequest;

/// What a client does to one key. Versions count from 1, in the order of their steps.
#[derive(Clone, Copy, Debug)]
enum Step {
    EnableVersioning,
    SuspendVersioning,
    /// Uploads a version whose blocks reach the other site.
    Put,
    /// Uploads a version whose blocks stay in the primary zone.
    PutIncomplete,
    Delete,
    /// Deletes the version or the delete marker with this number by its ID.
    Purge(usize),
    /// Lets the nodes collect their tombstones.
    Wait,
}

use Step::{Delete, EnableVersioning, Purge, Put, PutIncomplete, SuspendVersioning, Wait};

fn lose_primary_after(steps: &[Step]) -> Cluster {
    let mut cluster = two_sites();
    let mut ids: Vec<String> = Vec::new();
    for step in steps {
        let upload = Req::put("/bucket/key", blocks(u8::try_from(ids.len() + 1).expect("a few")));
        let mut request = None;
        cluster.block_line();
        match step {
            EnableVersioning => cluster.enable_versioning(),
            SuspendVersioning => {
                let body = "<VersioningConfiguration><Status>Suspended</Status>\
                            </VersioningConfiguration>";
                cluster.expect_ok(0, Req::put("/bucket?versioning", body));
            }
            Put => {
                cluster.set_down(&[]);
                request = Some(upload);
            }
            PutIncomplete => request = Some(upload),
            Delete => request = Some(Req::new("DELETE", "/bucket/key")),
            Purge(number) => {
                cluster.delete_at_primary(&format!("key?versionId={}", ids[number - 1]));
            }
            Wait => {
                cluster.elapse(PAST_ALL_DELAYS);
                cluster.work_for(&ALL, 3);
            }
        }
        if let Some(request) = request {
            let reply = cluster.expect_ok(0, request);
            ids.push(reply.header("x-amz-version-id").unwrap_or("null").to_owned());
        }
        cluster.elapse(Duration::from_secs(1));
    }
    cluster.lose_primary();
    cluster
}

/// `expected` is the number of the version that is current afterwards, if any is readable.
#[track_caller]
fn assert_reverts_to(expected: Option<u8>, steps: &[Step]) {
    let body = lose_primary_after(steps).read_at_site("key");
    let found = body.map(|body| (1..10).find(|number| blocks(*number) == body).unwrap_or(0));
    assert_eq!(found, expected, "{steps:?}");
}

#[test]
fn version_that_was_deleted_by_its_id_is_skipped() {
    assert_reverts_to(Some(2), &[EnableVersioning, Put, Put, PutIncomplete]);
    assert_reverts_to(Some(1), &[EnableVersioning, Put, Put, PutIncomplete, Purge(2)]);
    assert_reverts_to(Some(1), &[EnableVersioning, Put, Put, PutIncomplete, Purge(2), Wait]);
}

#[test]
fn deletion_by_id_does_not_hide_earlier_versions() {
    let steps = [EnableVersioning, Put, PutIncomplete, Purge(2), PutIncomplete];
    assert_reverts_to(Some(1), &steps);
    assert_reverts_to(Some(1), &[Put, EnableVersioning, Put, PutIncomplete, Purge(2)]);
}

#[test]
fn delete_marker_hides_earlier_versions_while_it_exists() {
    assert_reverts_to(None, &[EnableVersioning, Put, Delete, PutIncomplete]);
    assert_reverts_to(None, &[EnableVersioning, Put, Put, Delete, PutIncomplete, Purge(2)]);
    assert_reverts_to(None, &[Put, EnableVersioning, Put, Delete, PutIncomplete, Purge(2)]);
    assert_reverts_to(Some(1), &[EnableVersioning, Put, Delete, PutIncomplete, Purge(2)]);
    assert_reverts_to(Some(3), &[EnableVersioning, Put, Delete, Put, PutIncomplete]);
}

#[test]
fn null_marker_hides_earlier_versions_after_a_null_version_has_replaced_it() {
    assert_reverts_to(Some(1), &[EnableVersioning, Put, SuspendVersioning, PutIncomplete]);
    assert_reverts_to(None, &[EnableVersioning, Put, SuspendVersioning, Delete, PutIncomplete]);
}

#[test]
fn purged_null_version_does_not_return() {
    assert_reverts_to(Some(1), &[Put, EnableVersioning, PutIncomplete]);
    assert_reverts_to(None, &[Put, EnableVersioning, PutIncomplete, Purge(1)]);
    assert_reverts_to(None, &[Put, EnableVersioning, PutIncomplete, Purge(1), Wait]);
    assert_reverts_to(None, &[Put, EnableVersioning, Purge(1), PutIncomplete]);
    let steps = [Put, EnableVersioning, PutIncomplete, Purge(1), SuspendVersioning, PutIncomplete];
    assert_reverts_to(None, &steps);
    let steps = [Put, EnableVersioning, Put, Purge(1), Purge(2), PutIncomplete, Wait];
    assert_reverts_to(None, &steps);
}

#[test]
fn purged_previous_version_returns_on_request() {
    let mut cluster = lose_primary_after(&[EnableVersioning, Put, PutIncomplete, Purge(1)]);
    cluster.work_for(&SITE, 4);
    assert!(cluster.read_at_site("key").is_none());
    cluster.ask_site(KeepRequest::Restore(None));
    assert!(cluster.read_at_site("key") == Some(blocks(1)));
}
