//! Formats the website settings of buckets.

use mews_admin_api::api::GetBucketInfoResponse;
use mews_base::plural::format_count;
use mews_domain::website::WebsiteRule;

use super::show::display_name;
use crate::admin::value::or_dash;

/// Whether a bucket is a website, and its documents, without the rules.
pub fn summarize_website(bucket: &GetBucketInfoResponse) -> String {
    let Some(site) = &bucket.website_config else { return "no".to_owned() };
    match (find_redirect_all(bucket), &site.error_document) {
        (Some(host), _) => format!("yes, redirects all requests to {host}"),
        (None, None) => format!("yes, index {}", site.index_document),
        (None, Some(error)) => {
            format!("yes, index {}, error document {error}", site.index_document)
        }
    }
}

/// The target of a website that redirects all requests.
pub fn find_redirect_all(bucket: &GetBucketInfoResponse) -> Option<String> {
    let all = bucket.website_config.as_ref()?.redirect_all_requests_to.as_ref()?;
    Some(format_redirect_host(all.protocol.as_deref(), Some(&all.host_name)))
}

pub fn list_rules(bucket: &GetBucketInfoResponse) -> &[WebsiteRule] {
    bucket.website_config.as_ref().map_or(&[], |site| &site.routing_rules)
}

pub fn format_rule_count(rules: usize) -> String {
    format_count(rules, "routing rule", "routing rules")
}

/// The effect of each routing rule, in order. The first match applies.
pub fn list_rule_rows(bucket: &GetBucketInfoResponse) -> Vec<Vec<String>> {
    let rules = list_rules(bucket).iter().enumerate();
    rules.map(|(at, rule)| vec![format!("rule {}", at + 1), format_rule(rule)]).collect()
}

/// One rule, such as `docs/...: redirect to /documents/... (301)`.
fn format_rule(rule: &WebsiteRule) -> String {
    let condition = rule.condition.as_ref();
    let redirect = &rule.redirect;
    let keys = match condition.and_then(|it| it.key_prefix_equals.as_deref()) {
        None | Some("") => "all requests".to_owned(),
        Some(prefix) => format!("{prefix}..."),
    };
    let which = match condition.and_then(|it| it.http_error_code_returned_equals) {
        None => keys,
        Some(error) => format!("{keys} with error {error}"),
    };
    let prefix = redirect.replace_key_prefix_with.as_ref().map(|prefix| format!("{prefix}..."));
    let key = redirect.replace_key_with.clone().or(prefix);
    let code = or_dash(redirect.http_redirect_code);
    if matches!(code.as_str(), "200" | "404") {
        let key = key.unwrap_or_else(|| "the same object".to_owned());
        return format!("{which}: serve {key} ({code})");
    }
    let host = format_redirect_host(redirect.protocol.as_deref(), redirect.host_name.as_deref());
    match key {
        Some(key) => format!("{which}: redirect to {host}/{key} ({code})"),
        None => format!("{which}: redirect to {host}, same key ({code})"),
    }
}

/// The protocol and host of a redirect, as far as they are set.
fn format_redirect_host(protocol: Option<&str>, host: Option<&str>) -> String {
    match (protocol, host) {
        (None, host) => host.unwrap_or_default().to_owned(),
        (Some(protocol), Some(host)) => format!("{protocol}://{host}"),
        (Some(protocol), None) => format!("{protocol}://(same host)"),
    }
}

/// The effects of a change of website settings, in sentences.
pub fn describe_change(bucket: &GetBucketInfoResponse, rules_before: usize) -> String {
    let (state, fate) =
        if bucket.website_access { ("enabled", "kept") } else { ("disabled", "deleted") };
    let rules = (rules_before > 0).then(|| format!(", {} {fate}", format_rule_count(rules_before)));
    format!(
        "Website hosting for bucket {}: {state}{}.",
        display_name(bucket),
        rules.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::admin::value::sample;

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
            assert_eq!(format_rule(&sample(&rule)), expected);
        }
    }

    #[test]
    fn rules_are_numbered_in_their_order() {
        let rule =
            |key: &str| json!({ "Redirect": { "ReplaceKeyWith": key, "HttpRedirectCode": 301 } });
        let rows = list_rule_rows(&sample(&website_bucket(
            json!({ "routingRules": [rule("a"), rule("b")] }),
        )));
        assert_eq!(rows[1], ["rule 2", "all requests: redirect to /b (301)"]);
        assert_eq!(list_rule_rows(&sample(&json!({ "websiteConfig": null }))).len(), 0);
    }

    #[test]
    fn redirect_all_summary_shows_the_target() {
        let all = json!({ "HostName": "o.example", "Protocol": "https" });
        let moved = website_bucket(json!({ "indexDocument": "", "redirectAllRequestsTo": all }));
        assert_eq!(
            summarize_website(&sample(&moved)),
            "yes, redirects all requests to https://o.example"
        );
    }

    #[test]
    fn website_change_reports_kept_or_deleted_rules() {
        let mut bucket = website_bucket(json!({ "routingRules": [{}] }));
        let kept = "Website hosting for bucket photos: enabled, 1 routing rule kept.";
        assert_eq!(describe_change(&sample(&bucket), 1), kept);
        assert_eq!(
            describe_change(&sample(&bucket), 0),
            "Website hosting for bucket photos: enabled."
        );
        bucket["websiteAccess"] = json!(false);
        let gone = "Website hosting for bucket photos: disabled, 2 routing rules deleted.";
        assert_eq!(describe_change(&sample(&bucket), 2), gone);
        let none = "Website hosting for bucket photos: disabled.";
        assert_eq!(describe_change(&sample(&bucket), 0), none);
    }
}
