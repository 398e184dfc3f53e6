use std::assert_matches;

use mews_domain::{
    cors as config,
    cors::{CorsRuleError, CorsRuleSpec},
};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

fn parse_json(rules: Value) -> Result<Vec<CorsRule>, CorsRuleError> {
    config::parse_rules(serde_json::from_value(rules).expect("rules"))
}

fn valid_rules(rules: Value) -> Vec<CorsRule> {
    parse_json(rules).expect("valid rules")
}

fn preflight_request(origin: &str, method: &str, headers: &[&str]) -> CorsRequest {
    let headers = headers.iter().map(|name| (*name).to_owned()).collect();
    let origin = origin.to_owned();
    let method = method.to_owned();
    CorsRequest { origin, method, headers, is_preflight: true, needs_rule: true }
}

/// Each rule allows a request that the earlier ones do not.
fn sample_rules() -> Vec<CorsRule> {
    valid_rules(json!([
        { "ID": "app", "AllowedOrigin": ["https://app.example"], "AllowedMethod": ["PUT", "POST"],
          "AllowedHeader": ["Content-Type", "x-amz-*"] },
        { "ID": "all of it", "AllowedOrigin": ["http://*.example.org", "https://*.example.org"],
          "AllowedMethod": ["PUT"], "AllowedHeader": ["*"] },
        { "ID": "inside", "AllowedOrigin": ["https://www*bc.example"], "AllowedMethod": ["DELETE"] },
        { "ID": "read", "AllowedOrigin": ["*"], "AllowedMethod": ["GET", "HEAD"] },
    ]))
}

#[test]
fn first_rule_matching_origin_method_and_headers_wins() {
    let rules = sample_rules();
    for (origin, method, headers, id) in [
        ("https://app.example", "PUT", &[][..], Some("app")),
        ("https://app.example", "POST", &["content-type"], Some("app")),
        ("https://app.example", "POST", &["content-type", "x-amz-date"], Some("app")),
        ("https://app.example", "POST", &["x-amz-"], Some("app")),
        ("https://app.example", "POST", &["x-amz"], None),
        ("https://app.example", "POST", &["content-type", "authorization"], None),
        ("https://app.example", "DELETE", &[], None),
        ("https://app.example", "GET", &[], Some("read")),
        ("https://app.example", "GET", &["content-type"], None),
        ("https://app.example:443", "PUT", &[], None),
        ("HTTPS://app.example", "PUT", &[], None),
        ("http://app.example", "PUT", &[], None),
        ("https://app.example", "put", &[], None),
        ("https://a.example.org", "PUT", &["authorization", "x"], Some("all of it")),
        ("https://.example.org", "PUT", &[], Some("all of it")),
        ("https://a.b.example.org", "PUT", &[], Some("all of it")),
        ("https://example.org", "PUT", &[], None),
        ("https://a.example.org.evil.example", "PUT", &[], None),
        ("https://wwwabc.example", "DELETE", &[], Some("inside")),
        ("https://wwwbc.example", "DELETE", &[], Some("inside")),
        ("https://wwwb.example", "DELETE", &[], None),
        ("null", "HEAD", &[], Some("read")),
        ("null", "PUT", &[], None),
        ("null", "PATCH", &[], None),
    ] {
        let found = find_rule(&rules, &preflight_request(origin, method, headers));
        let found = found.and_then(|allowed| allowed.rule.id.as_deref());
        assert_eq!(found, id, "{method} from {origin} with {headers:?}");
    }
    assert_eq!(find_rule(&[], &preflight_request("null", "GET", &[])), None);
}

#[test]
fn response_headers_reflect_the_matching_rule() {
    let rules = valid_rules(json!([
        { "AllowedOrigin": ["https://*.example", "*"], "AllowedMethod": ["GET", "PUT"],
          "AllowedHeader": ["*"], "ExposeHeader": ["ETag", "x-amz-meta-a"], "MaxAgeSeconds": 600 },
    ]));
    let headers_for = |origin, is_preflight| {
        let asked =
            CorsRequest { is_preflight, ..preflight_request(origin, "PUT", &["x-a", "x-b"]) };
        let fields = allow_headers(&rules, &asked).expect("allowed");
        fields.iter().map(|(name, value)| format!("{name}: {value}")).collect::<Vec<_>>()
    };
    let vary =
        "vary: Origin, Access-Control-Request-Headers, Access-Control-Request-Method".to_owned();
    let before = [
        "access-control-allow-methods: GET, PUT",
        "access-control-allow-origin: https://a.example",
        "access-control-allow-credentials: true",
        "access-control-expose-headers: ETag, x-amz-meta-a",
        "access-control-allow-headers: x-a, x-b",
        "access-control-max-age: 600",
        &vary,
    ];
    assert_eq!(headers_for("https://a.example", true), before);
    let then = [
        "access-control-allow-methods: GET, PUT",
        "access-control-allow-origin: *",
        "access-control-expose-headers: ETag, x-amz-meta-a",
        "access-control-max-age: 600",
        &vary,
    ];
    assert_eq!(headers_for("https://other", false), then);
}

#[test]
fn vary_header_is_sent_even_without_a_matching_rule() {
    let vary = response_headers(&sample_rules(), None);
    assert_eq!(vary.iter().map(|(name, _)| *name).collect::<Vec<_>>(), ["vary"]);
    assert_eq!(
        response_headers(&sample_rules(), Some(&preflight_request("null", "PUT", &[]))),
        vary
    );
    assert_eq!(response_headers(&[], Some(&preflight_request("null", "GET", &[]))), []);
}

#[test]
fn cors_rules_round_trip_through_json() {
    let shown = json!([
        { "ID": "a", "AllowedOrigin": ["https://*.example"], "AllowedMethod": ["GET", "PUT", "POST", "DELETE", "HEAD"],
          "AllowedHeader": ["Content-*"], "ExposeHeader": ["ETag"], "MaxAgeSeconds": 0 },
        { "AllowedOrigin": ["*"], "AllowedMethod": ["HEAD"], "AllowedHeader": [], "ExposeHeader": [] },
    ]);
    let rules = valid_rules(shown.clone());
    assert_eq!(json!(rules.iter().map(CorsRuleSpec::from).collect::<Vec<_>>()), shown);
    assert_eq!(parse_json(json!([])), Ok(vec![]));
}

#[test]
fn invalid_cors_rules_are_refused() {
    let with = |field: &str, value: Value| {
        let mut rule = json!({ "AllowedOrigin": ["*"], "AllowedMethod": ["GET"] });
        rule[field] = value;
        parse_json(json!([rule])).expect_err("no such rule")
    };
    let text = str::to_owned;
    for (field, value, error) in [
        ("AllowedOrigin", json!([]), CorsRuleError::NoOrigin),
        ("AllowedOrigin", json!(["http://a b"]), CorsRuleError::Origin(text("http://a b"))),
        (
            "AllowedOrigin",
            json!(["a", "*.*"]),
            CorsRuleError::TooManyWildcards("AllowedOrigin", text("*.*")),
        ),
        ("AllowedMethod", json!([]), CorsRuleError::NoMethod),
        ("AllowedMethod", json!(["OPTIONS"]), CorsRuleError::Method(text("OPTIONS"))),
        ("AllowedMethod", json!(["get"]), CorsRuleError::Method(text("get"))),
        ("AllowedMethod", json!(["*"]), CorsRuleError::Method(text("*"))),
        (
            "AllowedHeader",
            json!(["x-*-*"]),
            CorsRuleError::TooManyWildcards("AllowedHeader", text("x-*-*")),
        ),
        ("AllowedHeader", json!(["a, b"]), CorsRuleError::Header("AllowedHeader", text("a, b"))),
        ("ExposeHeader", json!(["*"]), CorsRuleError::ExposedWildcard(text("*"))),
        ("ExposeHeader", json!(["a\r\nb"]), CorsRuleError::Header("ExposeHeader", text("a\r\nb"))),
        ("MaxAgeSeconds", json!(-1), CorsRuleError::MaxAge(-1)),
        ("MaxAgeSeconds", json!(1_u64 << 31), CorsRuleError::MaxAge(1 << 31)),
        ("ID", json!("\u{e9}".repeat(256)), CorsRuleError::IdTooLong(256)),
        ("ID", json!("a\u{1}"), CorsRuleError::NotXmlText(text("a\u{1}"))),
    ] {
        assert_eq!(with(field, value), error, "{field}");
        assert!(error.to_string().len() > 30, "{error}");
    }
    let rule = json!({ "AllowedOrigin": ["*"], "AllowedMethod": ["GET"] });
    assert_eq!(parse_json(json!(vec![rule.clone(); 101])), Err(CorsRuleError::TooManyRules(101)));
    assert_eq!(parse_json(json!(vec![rule; 100])).map(|rules| rules.len()), Ok(100));
    let many = json!([{ "AllowedOrigin": vec!["https://www.example.org"; 3000], "AllowedMethod": ["GET"] }]);
    assert_matches!(parse_json(many), Err(CorsRuleError::TooMuchText(_)));
}

proptest! {
    #[test]
    fn wildcard_pattern_matches_by_prefix_and_suffix(start in "[a.*]{0,3}", middle in "[a.*]{0,3}", end in "[a.*]{0,3}") {
        prop_assume!(!start.contains('*') && !end.contains('*'));
        let pattern = format!("{start}*{end}");
        let made = format!("{start}{middle}{end}");
        prop_assert!(matches_pattern(&pattern, &made));
        let text = format!("{middle}{start}");
        let expected = text.len() >= start.len() + end.len() && text.starts_with(&start) && text.ends_with(&end);
        prop_assert_eq!(matches_pattern(&pattern, &text), expected);
    }
}
