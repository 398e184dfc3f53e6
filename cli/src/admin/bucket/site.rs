//! Formats the website settings of buckets.

use serde_json::Value;

use super::show::display_name;
use crate::admin::value::{as_list, format_count, to_text};

/// Whether a bucket is a website, and its documents, without the rules.
pub fn summarize_website(bucket: &Value) -> String {
    if bucket["websiteAccess"] != true {
        return "no".to_owned();
    }
    let site = &bucket["websiteConfig"];
    if let Some(host) = find_redirect_all(site) {
        return format!("yes, redirects all requests to {host}");
    }
    let index = to_text(&site["indexDocument"]);
    match site["errorDocument"].as_str() {
        None => format!("yes, index {index}"),
        Some(error) => format!("yes, index {index}, error document {error}"),
    }
}

/// The target of a website that redirects all requests.
pub fn find_redirect_all(site: &Value) -> Option<String> {
    let all = &site["redirectAllRequestsTo"];
    all["HostName"].as_str().map(|_| format_redirect_host(all))
}

pub fn count_rules(site: &Value) -> usize {
    as_list(&site["routingRules"]).len()
}

pub fn format_rule_count(rules: usize) -> String {
    format_count(&rules.into(), "routing rule", "routing rules")
}

/// The effect of each routing rule, in order. The first match applies.
pub fn rule_rows(bucket: &Value) -> Vec<Vec<String>> {
    let rules = as_list(&bucket["websiteConfig"]["routingRules"]).iter().enumerate();
    rules.map(|(at, rule)| vec![format!("rule {}", at + 1), format_rule(rule)]).collect()
}

/// One rule, such as `docs/...: redirect to /documents/... (301)`.
fn format_rule(rule: &Value) -> String {
    let (condition, redirect) = (&rule["Condition"], &rule["Redirect"]);
    let keys = match condition["KeyPrefixEquals"].as_str() {
        None | Some("") => "all requests".to_owned(),
        Some(prefix) => format!("{prefix}..."),
    };
    let which = match condition["HttpErrorCodeReturnedEquals"].as_u64() {
        None => keys,
        Some(error) => format!("{keys} with error {error}"),
    };
    let replaced = |field: &str| redirect[field].as_str();
    let key = match (replaced("ReplaceKeyWith"), replaced("ReplaceKeyPrefixWith")) {
        (Some(key), _) => Some(key.to_owned()),
        (None, Some(prefix)) => Some(format!("{prefix}...")),
        (None, None) => None,
    };
    let code = to_text(&redirect["HttpRedirectCode"]);
    if matches!(code.as_str(), "200" | "404") {
        let key = key.unwrap_or_else(|| "the same object".to_owned());
        return format!("{which}: serve {key} ({code})");
    }
    let host = format_redirect_host(redirect);
    match key {
        Some(key) => format!("{which}: redirect to {host}/{key} ({code})"),
        None => format!("{which}: redirect to {host}, same key ({code})"),
    }
}

/// The protocol and host of a redirect, as far as they are set.
fn format_redirect_host(target: &Value) -> String {
    match (target["Protocol"].as_str(), target["HostName"].as_str()) {
        (None, host) => host.unwrap_or_default().to_owned(),
        (Some(protocol), Some(host)) => format!("{protocol}://{host}"),
        (Some(protocol), None) => format!("{protocol}://(same host)"),
    }
}

/// The effects of a change of website settings, in sentences.
pub fn describe_change(bucket: &Value, before: &Value) -> String {
    let name = display_name(bucket);
    match (bucket["websiteAccess"] == true, count_rules(before)) {
        (true, 0) => format!("Website hosting for bucket {name}: enabled."),
        (true, rules) => {
            let rules = format_rule_count(rules);
            format!("Website hosting for bucket {name}: enabled, {rules} kept.")
        }
        (false, 0) => format!("Website hosting for bucket {name}: disabled."),
        (false, rules) => {
            let rules = format_rule_count(rules);
            format!("Website hosting for bucket {name}: disabled, {rules} deleted.")
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn website_bucket(config: Value) -> Value {
        json!({ "globalAliases": ["photos"], "websiteAccess": true, "websiteConfig": config })
    }

    #[test]
    fn routing_rules_are_formatted_as_text() {
        for (rule, expected) in [
            (
                json!({
                    "Condition": { "KeyPrefixEquals": "docs/" },
                    "Redirect": { "ReplaceKeyPrefixWith": "documents/", "HttpRedirectCode": 301 },
                }),
                "docs/...: redirect to /documents/... (301)",
            ),
            (
                json!({
                    "Condition": { "HttpErrorCodeReturnedEquals": 404 },
                    "Redirect": {
                        "HostName": "o.example", "Protocol": "https",
                        "ReplaceKeyWith": "404.html", "HttpRedirectCode": 302,
                    },
                }),
                "all requests with error 404: redirect to https://o.example/404.html (302)",
            ),
            (
                json!({
                    "Condition": { "HttpErrorCodeReturnedEquals": 404, "KeyPrefixEquals": "app/" },
                    "Redirect": { "ReplaceKeyWith": "app.html", "HttpRedirectCode": 200 },
                }),
                "app/... with error 404: serve app.html (200)",
            ),
            (
                json!({ "Redirect": { "HostName": "o.example", "HttpRedirectCode": 307 } }),
                "all requests: redirect to o.example, same key (307)",
            ),
            (
                json!({ "Redirect": { "Protocol": "https", "HttpRedirectCode": 301 } }),
                "all requests: redirect to https://(same host), same key (301)",
            ),
        ] {
            assert_eq!(format_rule(&rule), expected);
        }
    }

    #[test]
    fn rules_are_numbered_in_their_order() {
        let rule =
            |key: &str| json!({ "Redirect": { "ReplaceKeyWith": key, "HttpRedirectCode": 301 } });
        let rows = rule_rows(&website_bucket(json!({ "routingRules": [rule("a"), rule("b")] })));
        assert_eq!(rows[1], ["rule 2", "all requests: redirect to /b (301)"]);
        assert_eq!(rule_rows(&json!({ "websiteConfig": null })).len(), 0);
    }

    #[test]
    fn redirect_all_summary_shows_the_target() {
        let all = json!({ "HostName": "o.example", "Protocol": "https" });
        let moved = website_bucket(json!({ "indexDocument": "", "redirectAllRequestsTo": all }));
        assert_eq!(summarize_website(&moved), "yes, redirects all requests to https://o.example");
    }

    #[test]
    fn website_change_reports_kept_or_deleted_rules() {
        let before = json!({ "routingRules": [{}] });
        let mut bucket = website_bucket(before.clone());
        let kept = "Website hosting for bucket photos: enabled, 1 routing rule kept.";
        assert_eq!(describe_change(&bucket, &before), kept);
        assert_eq!(
            describe_change(&bucket, &Value::Null),
            "Website hosting for bucket photos: enabled."
        );
        bucket["websiteAccess"] = json!(false);
        let several = json!({ "routingRules": [{}, {}] });
        let gone = "Website hosting for bucket photos: disabled, 2 routing rules deleted.";
        assert_eq!(describe_change(&bucket, &several), gone);
        let none = "Website hosting for bucket photos: disabled.";
        assert_eq!(describe_change(&bucket, &Value::Null), none);
    }
}
