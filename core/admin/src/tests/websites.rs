//! Websites of buckets, through the Admin API.

use mews_core::testing::Host;
use serde_json::{Value, json};

use super::buckets::get_bucket_id;

/// A bucket whose website is configured.
struct WebsiteFixture {
    host: Host,
    call: String,
}

impl WebsiteFixture {
    fn new() -> Self {
        let mut host = Host::new();
        let call = format!("UpdateBucket?id={}", get_bucket_id(&mut host, "bucket"));
        Self { host, call }
    }

    fn set(&mut self, access: &Value) -> Value {
        let mut info = self.host.admin(&self.call, &json!({ "websiteAccess": access })).ok();
        info["websiteConfig"].take()
    }

    fn expect_refusal(&mut self, access: &Value) -> String {
        let answer = self.host.admin(&self.call, &json!({ "websiteAccess": access }));
        assert_eq!(answer.error(), "400 InvalidRequest", "{access}");
        answer.json["message"].as_str().expect("a message").to_owned()
    }
}

fn sample_rule() -> Value {
    json!({
        "Condition": { "HttpErrorCodeReturnedEquals": 404, "KeyPrefixEquals": "old/" },
        "Redirect": {
            "HostName": "o.example", "Protocol": "https", "HttpRedirectCode": 307,
            "ReplaceKeyPrefixWith": "new/",
        },
    })
}

fn with_rules(rules: Value) -> Value {
    json!({ "enabled": true, "indexDocument": "index.html", "routingRules": rules })
}

#[test]
fn routing_rules_are_shown_as_they_were_set() {
    let mut site = WebsiteFixture::new();
    let shown = json!([{ "Redirect": { "ReplaceKeyWith": "app.html", "HttpRedirectCode": 200 } }, sample_rule()]);
    let config = site.set(&with_rules(shown.clone()));
    assert_eq!(config["routingRules"], shown);
    assert_eq!(config["redirectAllRequestsTo"], Value::Null);
}

#[test]
fn a_rule_without_a_status_is_a_temporary_redirect() {
    let mut site = WebsiteFixture::new();
    let bare = json!([{ "Condition": null, "Redirect": { "HostName": "o", "Protocol": null } }]);
    let shown = json!([{ "Redirect": { "HostName": "o", "HttpRedirectCode": 302 } }]);
    assert_eq!(site.set(&with_rules(bare))["routingRules"], shown);
}

#[test]
fn omitted_routing_rules_stay_unchanged() {
    let mut site = WebsiteFixture::new();
    site.set(&with_rules(json!([sample_rule()])));
    let documents = json!({ "enabled": true, "indexDocument": "main.html", "errorDocument": "e" });
    let expected = json!({ "indexDocument": "main.html", "errorDocument": "e", "routingRules": [sample_rule()] });
    assert_eq!(site.set(&documents), expected);
    let null = json!({ "enabled": true, "indexDocument": "main.html", "routingRules": null });
    assert_eq!(site.set(&null)["routingRules"], json!([sample_rule()]));
    assert_eq!(site.set(&with_rules(json!([])))["routingRules"], json!([]));
}

#[test]
fn omitted_index_document_uses_the_configured_default() {
    let mut site = WebsiteFixture::new();
    site.set(&json!({ "enabled": true, "indexDocument": "main.html" }));
    assert_eq!(site.set(&json!({ "enabled": true }))["indexDocument"], "index.html");
}

#[test]
fn disabling_a_website_removes_its_routing_rules() {
    let mut site = WebsiteFixture::new();
    site.set(&with_rules(json!([sample_rule()])));
    assert_eq!(site.set(&json!({ "enabled": false, "routingRules": [] })), Value::Null);
    let again = site.set(&json!({ "enabled": true, "indexDocument": "index.html" }));
    assert_eq!(again["routingRules"], json!([]));
}

#[test]
fn redirect_all_requests_is_stored_and_shown() {
    let mut site = WebsiteFixture::new();
    let all = json!({ "HostName": "www.o.example", "Protocol": "https" });
    let config = site.set(&json!({ "enabled": true, "redirectAllRequestsTo": all }));
    let expected = json!({
        "indexDocument": "", "errorDocument": null, "routingRules": [],
        "redirectAllRequestsTo": all,
    });
    assert_eq!(config, expected);
}

#[test]
fn redirect_all_and_routing_rules_never_overwrite_each_other() {
    let mut site = WebsiteFixture::new();
    let all = json!({ "enabled": true, "redirectAllRequestsTo": { "HostName": "o.example" } });
    site.set(&with_rules(json!([sample_rule()])));
    assert!(site.expect_refusal(&all).contains("`enabled: false` first"));
    site.set(&json!({ "enabled": false }));
    site.set(&all);
    let message = site.expect_refusal(&json!({ "enabled": true, "indexDocument": "index.html" }));
    assert!(message.contains("redirect of all requests to o.example"), "{message}");
}

#[test]
fn invalid_website_settings_are_refused() {
    let mut site = WebsiteFixture::new();
    for (access, expected) in [
        (json!({ "enabled": true, "indexDocument": "a/b" }), "without a slash"),
        (with_rules(json!([{ "Redirect": {} }])), "at least one of"),
        (with_rules(json!([{ "Redirect": { "HostName": "o", "To": "x" } }])), "unknown field"),
        (
            with_rules(json!([{ "Condition": {}, "Redirect": { "HostName": "o" } }])),
            "for all requests, omit the Condition",
        ),
        (with_rules(json!(vec![sample_rule(); 1001])), "exceed the maximum of 1000"),
        (json!({ "enabled": false, "routingRules": [sample_rule()] }), "require `enabled: true`"),
        (
            json!({ "enabled": false, "redirectAllRequestsTo": { "HostName": "o" } }),
            "require `enabled: true`",
        ),
        (
            json!({ "enabled": true, "indexDocument": "i", "redirectAllRequestsTo": { "HostName": "o" } }),
            "excludes IndexDocument",
        ),
        (json!({ "enabled": true, "redirectAllRequestsTo": { "HostName": "" } }), "must be HOST"),
    ] {
        let message = site.expect_refusal(&access);
        assert!(message.contains(expected), "{access}: {message}");
    }
    assert_eq!(
        site.host.admin("GetBucketInfo?globalAlias=bucket", &Value::Null).ok()["websiteAccess"],
        false
    );
}
