use std::assert_matches;

use serde_json::{Value, json};

use super::*;

fn parse_rule(rule: Value) -> Result<RoutingRule, WebsiteError> {
    serde_json::from_value::<WebsiteRule>(rule).expect("the form of a rule").parse()
}

fn parse_redirect(redirect: Value) -> Result<RoutingRule, WebsiteError> {
    parse_rule(json!({ "Redirect": redirect }))
}

fn sample_website() -> Website {
    Website { index: "index.html".to_owned(), ..Website::default() }
}

fn redirect_to(host: &str) -> RoutingRule {
    RoutingRule { host: Some(host.to_owned()), ..RoutingRule::default() }
}

#[test]
fn routing_rule_round_trips_through_json() {
    let whole = json!({
        "Condition": { "HttpErrorCodeReturnedEquals": 404, "KeyPrefixEquals": "old/" },
        "Redirect": {
            "HostName": "o.example:81",
            "HttpRedirectCode": 307,
            "Protocol": "https",
            "ReplaceKeyPrefixWith": "new/",
        },
    });
    let rule = parse_rule(whole.clone()).expect("a rule");
    let expected = RoutingRule {
        prefix: Some("old/".to_owned()),
        error: Some(404),
        host: Some("o.example:81".to_owned()),
        protocol: Some(Protocol::Https),
        status: Some(307),
        replace: Some(KeyRewrite::Prefix("new/".to_owned())),
    };
    assert_eq!(rule, expected);
    assert_eq!(json!(WebsiteRule::from(&rule)), whole);
}

#[test]
fn unset_rule_fields_are_not_serialized() {
    for whole in [
        json!({ "Redirect": { "ReplaceKeyWith": "" } }),
        json!({ "Condition": { "KeyPrefixEquals": "" }, "Redirect": { "Protocol": "http" } }),
        json!({ "Condition": { "HttpErrorCodeReturnedEquals": 400 }, "Redirect": { "HostName": "o" } }),
    ] {
        assert_eq!(json!(WebsiteRule::from(&parse_rule(whole.clone()).expect("a rule"))), whole);
    }
}

#[test]
fn unknown_rule_fields_are_refused() {
    for unknown in [
        json!({ "Redirect": { "HostName": "o", "Path": "/" } }),
        json!({ "Redirect": { "HostName": "o" }, "Id": "1" }),
        json!({ "Redirect": { "HostName": "o" }, "Condition": { "Method": "GET" } }),
        json!({}),
    ] {
        assert!(serde_json::from_value::<WebsiteRule>(unknown.clone()).is_err(), "{unknown}");
    }
}

#[test]
fn empty_condition_is_refused() {
    let rule = json!({ "Condition": {}, "Redirect": { "HostName": "o" } });
    assert_eq!(parse_rule(rule), Err(WebsiteError::EmptyCondition));
}

#[test]
fn key_and_prefix_replacement_are_mutually_exclusive() {
    let both = json!({ "ReplaceKeyPrefixWith": "a", "ReplaceKeyWith": "b" });
    assert_eq!(parse_redirect(both), Err(WebsiteError::TwoReplacements));
}

#[test]
fn empty_redirect_is_refused() {
    assert_eq!(parse_redirect(json!({})), Err(WebsiteError::EmptyRedirect));
    assert!(parse_redirect(json!({ "HttpRedirectCode": 307 })).is_ok(), "as on AWS");
    assert!(parse_redirect(json!({ "HttpRedirectCode": 200 })).is_ok(), "it shows what is there");
}

#[test]
fn only_redirect_and_rewrite_status_codes_are_accepted() {
    for code in 0..1000 {
        let found = parse_redirect(json!({ "HttpRedirectCode": code, "ReplaceKeyWith": "x" }));
        let known = [200, 301, 302, 303, 307, 308, 404].contains(&code);
        assert_eq!(found.is_ok(), known, "{code}");
    }
    for code in [-1, 70_000, 65_536 + 301] {
        let found = parse_redirect(json!({ "HttpRedirectCode": code, "HostName": "o" }));
        assert_eq!(found, Err(WebsiteError::RedirectCode(code)));
    }
}

#[test]
fn rewrite_with_host_or_protocol_is_refused() {
    for elsewhere in [
        json!({ "HttpRedirectCode": 200, "HostName": "o" }),
        json!({ "HttpRedirectCode": 200, "Protocol": "https", "ReplaceKeyWith": "x" }),
    ] {
        assert_eq!(parse_redirect(elsewhere), Err(WebsiteError::RewriteToOtherHost(200)));
    }
}

#[test]
fn error_code_condition_accepts_only_4xx() {
    for code in 0..1000 {
        let rule = json!({
            "Condition": { "HttpErrorCodeReturnedEquals": code },
            "Redirect": { "HostName": "o" },
        });
        let expected =
            if (400..500).contains(&code) { Ok(()) } else { Err(WebsiteError::ErrorCode(code)) };
        assert_eq!(parse_rule(rule).map(|_| ()), expected);
    }
}

#[test]
fn redirect_protocol_must_be_http_or_https() {
    for protocol in ["ftp", "HTTP", "", "javascript"] {
        let found = parse_redirect(json!({ "Protocol": protocol, "HostName": "o" }));
        assert_eq!(found, Err(WebsiteError::Protocol(protocol.to_owned())));
    }
}

#[test]
fn redirect_host_must_be_hostname_or_ip_address() {
    for host in ["o.example", "o.example:8080", "xn--bcher-kva.example", "[::1]:80", "10.0.0.1"] {
        assert_eq!(parse_redirect(json!({ "HostName": host })), Ok(redirect_to(host)));
    }
    let long = "a".repeat(HOST_MAX + 1);
    for host in
        ["", "o.example/path", "a b", "bücher.example", "u@o", "o?x", "o\r\nx: y", "\"", &long]
    {
        let found = parse_redirect(json!({ "HostName": host }));
        assert_matches!(found, Err(WebsiteError::Host(_)), "{host:?}: {found:?}");
    }
}

#[test]
fn default_redirect_code_applies_only_if_unset() {
    let rule =
        |redirect: Value| serde_json::from_value::<WebsiteRule>(json!({ "Redirect": redirect }));
    let bare = rule(json!({ "HostName": "o" })).expect("a rule").with_default_code(302).parse();
    assert_eq!(bare.map(|rule| rule.status), Ok(Some(302)));
    let own = rule(json!({ "HostName": "o", "HttpRedirectCode": 308 })).expect("a rule");
    assert_eq!(own.with_default_code(302).parse().map(|rule| rule.status), Ok(Some(308)));
}

#[test]
fn redirect_all_target_round_trips_through_json() {
    let form = json!({ "HostName": "o", "Protocol": "http" });
    let target = serde_json::from_value::<RedirectTarget>(form.clone()).expect("a target");
    let all = target.parse().expect("somewhere");
    assert_eq!(all, RedirectAll { host: "o".to_owned(), protocol: Some(Protocol::Http) });
    assert_eq!(json!(RedirectTarget::from(&all)), form);
    let nowhere = RedirectTarget { host_name: String::new(), protocol: None };
    assert_eq!(nowhere.parse(), Err(WebsiteError::Host(String::new())));
}

#[test]
fn index_document_must_be_nonempty_without_slash() {
    assert_eq!(check_config(&sample_website()), Ok(()));
    for index in ["", "a/index.html", "/"] {
        let index = index.to_owned();
        let wrong = Website { index: index.clone(), ..Website::default() };
        assert_eq!(check_config(&wrong), Err(WebsiteError::Index(index)));
    }
}

#[test]
fn empty_error_document_key_is_refused() {
    let error = |error: &str| Website { error: Some(error.to_owned()), ..sample_website() };
    assert_eq!(check_config(&error("errors/404.html")), Ok(()));
    assert_eq!(check_config(&error("")), Err(WebsiteError::EmptyErrorDocument));
}

#[test]
fn redirect_all_excludes_documents_and_rules() {
    let redirect_all = Some(RedirectAll { host: "o".to_owned(), protocol: None });
    let all = Website { redirect_all, ..Website::default() };
    assert_eq!(check_config(&all), Ok(()));
    for more in [
        Website { index: "index.html".to_owned(), ..all.clone() },
        Website { error: Some("404.html".to_owned()), ..all.clone() },
        Website { rules: vec![redirect_to("o")], ..all },
    ] {
        assert_eq!(check_config(&more), Err(WebsiteError::RedirectAllNotAlone));
    }
}

#[test]
fn rules_are_limited_in_number_and_size() {
    let with = |rules| Website { rules, ..sample_website() };
    assert_eq!(check_config(&with(vec![redirect_to("o"); RULES_MAX])), Ok(()));
    let over = check_config(&with(vec![redirect_to("o"); RULES_MAX + 1]));
    assert_eq!(over, Err(WebsiteError::TooManyRules(RULES_MAX + 1)));
    let long =
        |len| RoutingRule { replace: Some(KeyRewrite::Key("k".repeat(len))), ..redirect_to("o") };
    assert_eq!(check_config(&with(vec![long(KEY_MAX)])), Ok(()));
    assert_matches!(
        check_config(&with(vec![long(KEY_MAX + 1)])),
        Err(WebsiteError::TextTooLong(_))
    );
    let much = check_config(&with(vec![long(KEY_MAX); 64]));
    assert_eq!(much, Err(WebsiteError::ConfigTooLarge("index.html".len() + 64 * (KEY_MAX + 1))));
}

#[test]
fn text_with_illegal_xml_characters_is_refused() {
    let prefix = Some("a\u{1}".to_owned());
    let odd =
        Website { rules: vec![RoutingRule { prefix, ..redirect_to("o") }], ..sample_website() };
    assert_eq!(check_config(&odd), Err(WebsiteError::IllegalXmlCharacter("a\u{1}".to_owned())));
}

#[test]
fn website_errors_suggest_a_fix() {
    for (refusal, hint) in [
        (WebsiteError::EmptyCondition, "for all requests, omit the Condition"),
        (WebsiteError::EmptyRedirect, "at least one of"),
        (WebsiteError::ErrorCode(500), "400 to 499"),
        (WebsiteError::Host("a/b".to_owned()), "ReplaceKeyPrefixWith"),
        (WebsiteError::Index("a/b".to_owned()), "such as index.html"),
        (WebsiteError::RedirectCode(304), "301, 302, 303, 307, 308"),
    ] {
        assert!(refusal.to_string().contains(hint), "{refusal}");
    }
}
