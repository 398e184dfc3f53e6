//! Access that is given or taken away at one node.

use std::time::Duration;

use super::put_object;
use crate::{
    effect::PeerError,
    job::{Job, JobOutcome},
    store::digest::FULL_COPY_TABLES,
    testing::{
        CommitFault, Req,
        cluster::{Cluster, Delivery},
    },
};

const PUBLIC_ACCESS_BLOCK: &str = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</\
     RestrictPublicBuckets></PublicAccessBlockConfiguration>";

/// A bucket policy about reads by everybody.
fn put_policy(effect: &str) -> Req {
    let document = format!(
        r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "{effect}", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::bucket/*"}}}}"#
    );
    Req::put("/bucket?policy", document)
}

fn put_acl(target: &str, name: &str) -> Req {
    Req::put(target, "").header("x-amz-acl", name)
}

#[test]
fn revoking_access_on_one_node_takes_effect_on_all() {
    let object = "/bucket/k?acl";
    for (give, take) in [
        (put_policy("Allow"), Req::new("DELETE", "/bucket?policy")),
        (put_policy("Allow"), put_policy("Deny")),
        (put_policy("Allow"), Req::put("/bucket?publicAccessBlock", PUBLIC_ACCESS_BLOCK)),
        (put_acl(object, "public-read"), put_acl(object, "private")),
        (put_acl(object, "public-read"), put_policy("Deny")),
    ] {
        let mut cluster = Cluster::replicated(3);
        put_object(&mut cluster, 0, "k", "x");
        let case = format!("{give:?}, then {take:?}");
        assert!(cluster.send(0, give).status < 300, "{case}");
        let read = || Req::get("/bucket/k").anonymous();
        for at in 0..3 {
            assert_eq!(cluster.send(at, read()).outcome(), "200", "at {at}: {case}");
        }
        cluster.set_network(|call| match (call.to, call.effect.starts_with("Commit")) {
            (2, true) => Delivery::Slow(Duration::from_millis(500)),
            _ => Delivery::Answered,
        });
        assert!(cluster.send(1, take).status < 300, "{case}");
        for at in 0..3 {
            assert_eq!(cluster.send(at, read()).outcome(), "403 AccessDenied", "at {at}: {case}");
        }
    }
}

/// A cluster with the object `k`, whose node 2 has missed a policy that allows everything to
/// everybody.
fn cluster_with_missed_policy() -> Cluster {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "x");
    cluster.set_down(&[2]);
    let policy = r#"{"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:*",
        "Resource": "arn:aws:s3:::bucket/*"}}"#;
    assert!(cluster.send(0, Req::put("/bucket?policy", policy)).status < 300);
    cluster.set_down(&[]);
    cluster
}

#[test]
fn lagging_node_confirms_refusal_by_object_acl() {
    let reply = cluster_with_missed_policy().send(2, Req::get("/bucket/k").anonymous());
    assert_eq!((reply.status, &reply.body[..]), (200, &b"x"[..]));
}

#[test]
fn grant_headers_survive_a_second_authorization() {
    let everybody = "uri=http://acs.amazonaws.com/groups/global/AllUsers";
    let put = Req::put("/bucket/new", "x").header("x-amz-grant-read", everybody).anonymous();
    let mut cluster = cluster_with_missed_policy();
    assert_eq!(cluster.send(2, put).outcome(), "200");
    assert!(cluster.send(0, Req::new("DELETE", "/bucket?policy")).status < 300);
    assert_eq!(cluster.send(0, Req::get("/bucket/new").anonymous()).outcome(), "200");
}

#[test]
fn read_that_depends_on_the_object_takes_one_round_trip() {
    for give in [put_acl("/bucket/k?acl", "public-read"), put_policy("Allow")] {
        let mut cluster = Cluster::replicated(3);
        put_object(&mut cluster, 0, "k", "x");
        assert!(cluster.send(0, give).status < 300);
        for method in ["GET", "HEAD"] {
            let read = Req::new(method, "/bucket/k").anonymous();
            assert_eq!(cluster.send_timed(2, read), ("200".to_owned(), 1), "{method}");
        }
    }
}

#[test]
fn node_that_fails_to_store_a_revocation_asks_a_quorum() {
    for at in [0, 2] {
        let mut cluster = Cluster::replicated(3);
        put_object(&mut cluster, 0, "k", "x");
        assert!(cluster.send(0, put_policy("Allow")).status < 300);
        cluster.hosts[2].faults.commit =
            Some((0, CommitFault::NotApplied(PeerError::MetadataFull)));
        assert!(cluster.send(at, Req::new("DELETE", "/bucket?policy")).status < 300);
        let read = Req::get("/bucket/k").anonymous();
        assert_eq!(cluster.send(2, read).outcome(), "403 AccessDenied", "revoked at {at}");
    }
}

#[test]
fn comparison_of_keys_and_buckets_needs_only_a_quorum_that_is_ready() {
    let mut cluster = cluster_with_missed_policy();
    let are_equal = |cluster: &Cluster| {
        let [ahead, behind] = [0, 2].map(|at| &cluster.hosts[at].store);
        FULL_COPY_TABLES.iter().all(|table| ahead.rows(*table).eq(behind.rows(*table)))
    };
    assert!(!are_equal(&cluster));
    cluster.hosts[..2].iter_mut().for_each(|host| host.view_mut().recovering = true);
    assert_eq!(cluster.run(2, Job::Access), JobOutcome::Paused);
    cluster.hosts[0].view_mut().recovering = false;
    cluster.set_network(|call| {
        assert_eq!(call.to, 0, "the nearest peer makes a quorum");
        Delivery::Answered
    });
    assert_eq!(cluster.run(2, Job::Access), JobOutcome::Done);
    assert!(are_equal(&cluster));
    cluster.set_network(|_| Delivery::Lost);
    assert_eq!(cluster.run(2, Job::Access), JobOutcome::Failed);
}
