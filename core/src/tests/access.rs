//! Access that is taken away at one node.

use std::time::Duration;

use super::put_object;
use crate::testing::{
    Req,
    cluster::{Cluster, Delivery},
};

const PUBLIC_ACCESS_BLOCK: &str = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets>\
                     </PublicAccessBlockConfiguration>";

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
