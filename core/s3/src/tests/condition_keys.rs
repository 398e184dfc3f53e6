//! The values of condition keys, for whole requests.

use std::time::Duration;

use mews_core::testing::{Host, KEY_ID, Reply, Req, SECRET};
use mews_store::table::access::Permissions;
use serde_json::{Value, json};

use super::{
    access::set_permissions,
    lock::{date_in_days, host_with_lock, put_hold, put_retention},
    put_ok,
};
use crate::sign::RequestSigner;

const DENIED: &str = "403 AccessDenied";

/// A statement for everybody, about the bucket and its objects.
fn build_statement(effect: &str, action: &str, condition: &Value) -> Value {
    let resources = ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"];
    json!({ "Effect": effect, "Principal": "*", "Action": action, "Resource": resources, "Condition": condition })
}

fn put_policy(host: &mut Host, statements: &[Value]) -> Reply {
    let policy = json!({ "Version": "2012-10-17", "Statement": statements });
    host.send(Req::put("/bucket?policy", policy.to_string()))
}

fn deny_action_if(host: &mut Host, action: &str, condition: &Value) {
    let reply = put_policy(host, &[build_statement("Deny", action, condition)]);
    assert_eq!(reply.outcome(), "204", "{}", reply.text());
}

#[test]
fn missing_key_is_404_only_under_a_listable_prefix() {
    let mut host = Host::new();
    let under_home = json!({ "StringLike": { "s3:prefix": "home/*" } });
    let list = build_statement("Allow", "s3:ListBucket", &under_home);
    let read = build_statement("Allow", "s3:GetObject", &json!({}));
    assert_eq!(put_policy(&mut host, &[list, read]).outcome(), "204");
    for (target, status) in
        [("/bucket/home/k", 404), ("/bucket/k", 403), ("/bucket/k?prefix=home/", 403)]
    {
        for method in ["GET", "HEAD"] {
            assert_eq!(host.send(Req::new(method, target).anonymous()).status, status, "{target}");
        }
    }
}

#[test]
fn lock_conditions_apply_to_headers_and_documents() {
    let mut host = host_with_lock();
    put_ok(&mut host, "/bucket/k", "x");
    let near = date_in_days(&host, 10);
    let far = date_in_days(&host, 11);
    let upload = |mode: &str, until: &str| {
        let req = Req::put("/bucket/new", "x").with_md5().header("x-amz-object-lock-mode", mode);
        req.header("x-amz-object-lock-retain-until-date", until)
    };
    for (condition, mode) in [
        (
            json!({ "NumericGreaterThan": { "s3:object-lock-remaining-retention-days": 10 } }),
            "GOVERNANCE",
        ),
        (json!({ "DateGreaterThan": { "s3:object-lock-retain-until-date": near } }), "GOVERNANCE"),
        (json!({ "StringNotEquals": { "s3:object-lock-mode": "GOVERNANCE" } }), "COMPLIANCE"),
    ] {
        deny_action_if(&mut host, "s3:PutObjectRetention", &condition);
        for (mode, until, expected) in [(mode, &far, DENIED), ("GOVERNANCE", &near, "200")] {
            for req in [upload(mode, until), put_retention("/bucket/k", mode, until)] {
                assert_eq!(host.send(req).outcome(), expected, "{condition}");
            }
        }
    }
    let ends_hold = json!({ "StringEquals": { "s3:object-lock-legal-hold": "OFF" } });
    deny_action_if(&mut host, "s3:PutObjectLegalHold", &ends_hold);
    assert_eq!(host.send(put_hold("/bucket/k", "ON")).outcome(), "200");
    assert_eq!(host.send(put_hold("/bucket/k", "OFF")).outcome(), DENIED);
}

#[test]
fn lock_condition_can_grant_access_but_not_by_a_made_up_header() {
    let mut host = host_with_lock();
    put_ok(&mut host, "/bucket/k", "x");
    let begins_hold = json!({ "StringEquals": { "s3:object-lock-legal-hold": "ON" } });
    assert_eq!(
        put_policy(&mut host, &[build_statement("Allow", "s3:*", &begins_hold)]).status,
        204
    );
    set_permissions(&mut host, KEY_ID, Permissions::default());
    assert_eq!(host.send(put_hold("/bucket/k", "ON")).outcome(), "200");
    assert_eq!(host.send(put_hold("/bucket/k", "OFF")).outcome(), DENIED);
    let made_up = |req: Req| req.header("x-amz-object-lock-legal-hold", "ON");
    assert_eq!(host.send(made_up(put_hold("/bucket/k", "OFF"))).status, 501);
    assert_eq!(host.send(made_up(Req::new("DELETE", "/bucket/k"))).outcome(), DENIED);
}

#[test]
fn signature_age_limits_presigned_urls() {
    let mut host = Host::new();
    put_ok(&mut host, "/bucket/k", "x");
    let is_old = json!({ "NumericGreaterThan": { "s3:signatureAge": 600_000 } });
    deny_action_if(&mut host, "s3:GetObject", &is_old);
    let mut signer = RequestSigner::new(KEY_ID, SECRET, "mews");
    let url = signer.presign("GET", "s3.test", "/bucket/k", Duration::from_hours(1), host.now.wall);
    let link = Req::get(&url.expect("a URL")).host("s3.test").anonymous();
    host.elapse(Duration::from_secs(590));
    assert_eq!(host.send(link.clone()).outcome(), "200");
    host.elapse(Duration::from_secs(20));
    assert_eq!(host.send(link).outcome(), DENIED);
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "200");
}

#[test]
fn conditions_about_the_sender_tell_signed_from_anonymous_requests() {
    let mut host = Host::new();
    let public = Req::put("/bucket/k", "x").header("x-amz-acl", "public-read");
    assert_eq!(host.send(public).outcome(), "200");
    let region = host.view.config.region.clone();
    for (condition, expected) in [
        (json!({ "StringEquals": { "aws:PrincipalType": "Anonymous" } }), [200, 403]),
        (json!({ "StringEquals": { "aws:PrincipalType": "User" } }), [403, 200]),
        (json!({ "StringEquals": { "aws:PrincipalAccount": "anonymous" } }), [200, 403]),
        (json!({ "Bool": { "aws:PrincipalIsAWSService": false } }), [403, 200]),
        (json!({ "Bool": { "aws:ViaAWSService": false } }), [403, 403]),
        (json!({ "StringEquals": { "aws:RequestedRegion": region } }), [403, 403]),
        (json!({ "StringEquals": { "aws:PrincipalTag/team": "a" } }), [200, 200]),
        (json!({ "Null": { "s3:RequestObjectTagKeys": true } }), [403, 403]),
    ] {
        deny_action_if(&mut host, "s3:GetObject", &condition);
        let requests = [Req::get("/bucket/k"), Req::get("/bucket/k").anonymous()];
        assert_eq!(requests.map(|req| host.send(req).status), expected, "{condition}");
    }
}

#[test]
fn tls_version_condition_is_accepted_only_if_it_can_be_decided() {
    let mut host = Host::new();
    let older_than = |version: f64| json!({ "NumericLessThan": { "s3:TlsVersion": version } });
    let deny = |version| [build_statement("Deny", "s3:GetObject", &older_than(version))];
    assert!(put_policy(&mut host, &deny(1.2)).text().contains("trusted_proxies"));
    host.view_mut().config.trusted_proxies = Some(vec!["10.0.0.1/32".parse().expect("a network")]);
    assert_eq!(put_policy(&mut host, &deny(1.3)).outcome(), "400 MalformedPolicy");
    let secure = || Req::get("/bucket/k").peer("10.0.0.1:5").header("x-forwarded-proto", "https");
    assert_eq!(put_policy(&mut host, &deny(1.2)).outcome(), "204");
    assert_eq!(host.send(secure()).status, 404);
    deny_action_if(&mut host, "s3:GetObject", &json!({ "Null": { "s3:TlsVersion": true } }));
    assert_eq!([secure(), Req::get("/bucket/k")].map(|req| host.send(req).status), [404, 403]);
}

#[test]
fn key_that_is_only_for_conditions_is_refused_as_a_variable() {
    let condition = json!({ "StringLike": { "aws:Referer": "${aws:PrincipalType}" } });
    let reply =
        put_policy(&mut Host::new(), &[build_statement("Deny", "s3:PutObject", &condition)]);
    assert_eq!(reply.outcome(), "400 MalformedPolicy");
}

#[test]
fn grant_header_meets_conditions_on_itself_and_on_its_canned_acl() {
    let mut host = Host::new();
    let everybody = "uri=\"http://acs.amazonaws.com/groups/global/AllUsers\"";
    for condition in [
        json!({ "StringLike": { "s3:x-amz-grant-read": "*AllUsers*" } }),
        json!({ "StringEquals": { "s3:x-amz-acl": "public-read" } }),
    ] {
        deny_action_if(&mut host, "s3:PutObject", &condition);
        let req = Req::put("/bucket/k", "x").header("x-amz-grant-read", everybody);
        assert_eq!(host.send(req).outcome(), DENIED, "{condition}");
        put_ok(&mut host, "/bucket/k", "x");
    }
}
