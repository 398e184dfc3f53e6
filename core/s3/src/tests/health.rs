//! The health checks of MinIO.

use std::time::Duration;

use mews_base::seed::Seed;
use mews_cluster::{
    effect::{Completion, Effect, PeerError},
    node::RefusalReason,
};
use mews_core::testing::{HOST, Host, KEY_ID, Req, SECRET};

use super::put_ok;
use crate::{sign::RequestSigner, task::create_api_task};

#[test]
fn health_checks_work_with_and_without_a_bucket_named_minio() {
    let mut host = Host::new();
    let req = |method, check| Req::new(method, &format!("/minio/health/{check}")).anonymous();
    let expect_health = |host: &mut Host| {
        for check in ["live", "ready", "cluster", "cluster/read"] {
            assert_eq!(host.send(req("GET", check)).outcome(), "200", "{check}");
            assert_eq!(host.send(req("HEAD", check)).outcome(), "200", "{check}");
            assert_eq!(host.send(req("OPTIONS", check)).outcome(), "200", "{check}");
            let preflight = req("OPTIONS", check).header("origin", "https://app.example");
            assert_eq!(host.send(preflight).outcome(), "403 AccessForbidden", "{check}");
        }
    };
    expect_health(&mut host);
    assert_eq!(host.send(req("GET", "other")).outcome(), "404 NoSuchBucket");
    assert_eq!(host.send(Req::put("/minio", "")).outcome(), "200");
    expect_health(&mut host);
}

#[test]
fn signed_requests_reach_the_bucket_named_minio() {
    let mut host = Host::new();
    let path = "/minio/health/live";
    host.send(Req::put("/minio", ""));
    put_ok(&mut host, path, "object");
    let mut signer = RequestSigner::new(KEY_ID, SECRET, "mews");
    let url = signer.presign("GET", HOST, path, Duration::from_mins(1), host.now.wall).unwrap();
    assert_eq!(host.send(Req::get(path)).text(), "object");
    assert_eq!(host.send(Req::get(&url).anonymous()).text(), "object");
    assert_eq!(host.send(Req::get(path).anonymous()).text(), "");
}

/// Whether a request reports a failure to its node. All of its reads time out.
fn counts_as_failed(path: &str, refusal: Option<RefusalReason>) -> bool {
    let host = Host::new();
    let (head, ..) = Req::get(path).anonymous().into_head(host.now.wall);
    let mut task = create_api_task(host.view.clone(), Seed::new([0; 32]), head, refusal)
        .with_request_id(false)
        .with_metrics(host.view.node, host.view.metrics.clone());
    task.start(host.now);
    let mut has_failed = false;
    while let Some((id, effect)) = task.poll_effect() {
        if let Effect::Waited(waits) = &effect {
            has_failed |= waits.failed;
        } else if effect.at().is_some() {
            task.handle_event(host.now, id, Completion::Read(Err(PeerError::TimedOut)));
        }
    }
    assert!(task.is_done());
    has_failed
}

#[test]
fn refused_health_check_is_no_failed_request() {
    for refusal in [Some(RefusalReason::NoCluster), Some(RefusalReason::NoRole), None] {
        assert!(counts_as_failed("/bucket/k", refusal));
        assert!(!counts_as_failed("/minio/health/ready", refusal));
    }
}
