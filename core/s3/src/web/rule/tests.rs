use proptest::{collection::vec, option, prelude::*};

use super::*;

const HOST: &str = "site.example:3902";

fn empty_rule() -> RoutingRule {
    RoutingRule::default()
}

fn key_prefix(text: &str) -> Option<String> {
    Some(text.to_owned())
}

fn replace_prefix(text: &str) -> Option<KeyRewrite> {
    Some(KeyRewrite::Prefix(text.to_owned()))
}

fn replace_key(text: &str) -> Option<KeyRewrite> {
    Some(KeyRewrite::Key(text.to_owned()))
}

fn with_rules(rules: impl IntoIterator<Item = RoutingRule>) -> Website {
    let rules = rules.into_iter().collect();
    Website { index: "index.html".to_owned(), rules, ..Website::default() }
}

fn with_rule(rule: RoutingRule) -> Website {
    with_rules([rule])
}

fn route_request(site: &Website, key: &[u8], host: &str) -> Option<RoutingAction> {
    super::route_request(site, PageUrl { host, key, query: None })
}

fn route_error(site: &Website, key: &[u8], status: u16, host: &str) -> Option<RoutingAction> {
    super::route_error(site, PageUrl { host, key, query: None }, status)
}

#[test]
fn redirect_keeps_the_query_only_where_it_keeps_the_path() {
    let url = PageUrl { host: HOST, key: b"a", query: Some("t=é%20".as_bytes()) };
    let prefix = |text: &str| Some(KeyRewrite::Prefix(text.to_owned()));
    for (replace, location) in [
        (None, "/a?t=%C3%A9%20"),
        (prefix("new/"), "/new/a?t=%C3%A9%20"),
        (prefix("find?key="), "/find?key=a"),
        (prefix("#!/"), "/#!/a"),
        (Some(KeyRewrite::Key("gone".to_owned())), "/gone"),
    ] {
        let site = with_rule(RoutingRule { replace, ..RoutingRule::default() });
        assert_eq!(super::route_request(&site, url), redirect_to(301, location));
    }
    let redirect_all = Some(RedirectAll { host: "o.example".to_owned(), protocol: None });
    let site = Website { redirect_all, ..Website::default() };
    assert_eq!(super::route_request(&site, url), redirect_to(301, "//o.example/a?t=%C3%A9%20"));
}

fn redirect_to(status: u16, location: &str) -> Option<RoutingAction> {
    Some(RoutingAction::Redirect { status, location: location.to_owned() })
}

fn serve_key(status: u16, key: &str) -> Option<RoutingAction> {
    Some(RoutingAction::Serve { status, key: key.as_bytes().to_vec() })
}

#[test]
fn website_without_rules_has_no_routing_action() {
    assert_eq!(route_request(&with_rules([]), b"a", HOST), None);
    assert_eq!(route_error(&with_rules([]), b"a", 404, HOST), None);
}

#[test]
fn a_prefix_is_replaced_and_the_rest_of_the_key_stays() {
    let site = with_rule(RoutingRule {
        prefix: key_prefix("docs/"),
        replace: replace_prefix("documents/"),
        ..empty_rule()
    });
    assert_eq!(
        route_request(&site, b"docs/a/b.html", HOST),
        redirect_to(301, "/documents/a/b.html")
    );
    assert_eq!(route_request(&site, b"docs/", HOST), redirect_to(301, "/documents/"));
    assert_eq!(route_request(&site, b"docs", HOST), None);
    assert_eq!(route_request(&site, b"a/docs/", HOST), None);
    assert_eq!(route_request(&site, b"", HOST), None);
}

#[test]
fn only_the_first_of_several_equal_prefixes_is_replaced() {
    let site = with_rule(RoutingRule {
        prefix: key_prefix("a/"),
        replace: replace_prefix("b/"),
        ..empty_rule()
    });
    assert_eq!(route_request(&site, b"a/a/a/", HOST), redirect_to(301, "/b/a/a/"));
}

#[test]
fn a_prefix_may_be_replaced_by_nothing() {
    let site = with_rule(RoutingRule {
        prefix: key_prefix("old/"),
        replace: replace_prefix(""),
        ..empty_rule()
    });
    assert_eq!(route_request(&site, b"old/page", HOST), redirect_to(301, "/page"));
    assert_eq!(route_request(&site, b"old/", HOST), redirect_to(301, "/"));
}

#[test]
fn replacement_is_prepended_if_the_rule_has_no_prefix() {
    let site = with_rule(RoutingRule {
        replace: replace_prefix("report/"),
        error: Some(404),
        ..empty_rule()
    });
    assert_eq!(route_error(&site, b"images/x", 404, HOST), redirect_to(301, "/report/images/x"));
}

#[test]
fn a_whole_key_is_replaced() {
    let site = with_rule(RoutingRule {
        prefix: key_prefix("images/"),
        replace: replace_key("gone.html"),
        ..empty_rule()
    });
    assert_eq!(route_request(&site, b"images/cat.jpg", HOST), redirect_to(301, "/gone.html"));
    assert_eq!(route_request(&site, b"imagine", HOST), None);
}

#[test]
fn rule_without_a_condition_matches_every_request() {
    let host = Some("other.example".to_owned());
    let site = with_rule(RoutingRule { host, ..empty_rule() });
    assert_eq!(route_request(&site, b"", HOST), redirect_to(301, "//other.example/"));
    assert_eq!(route_request(&site, b"a/b", HOST), redirect_to(301, "//other.example/a/b"));
    let empty = with_rule(RoutingRule {
        prefix: key_prefix(""),
        replace: replace_key("x"),
        ..empty_rule()
    });
    assert_eq!(route_request(&empty, b"a", HOST), redirect_to(301, "/x"));
}

#[test]
fn error_rule_matches_only_its_error_status() {
    let site = with_rule(RoutingRule {
        error: Some(404),
        replace: replace_key("404.html"),
        ..empty_rule()
    });
    assert_eq!(route_request(&site, b"a", HOST), None);
    assert_eq!(route_error(&site, b"a", 404, HOST), redirect_to(301, "/404.html"));
    assert_eq!(route_error(&site, b"a", 403, HOST), None);
}

#[test]
fn prefix_rule_does_not_apply_after_an_error() {
    let site = with_rule(RoutingRule {
        prefix: key_prefix("a"),
        replace: replace_key("b"),
        ..empty_rule()
    });
    assert_eq!(route_error(&site, b"a", 404, HOST), None);
}

#[test]
fn prefix_and_error_conditions_must_both_match() {
    let site = with_rule(RoutingRule {
        prefix: key_prefix("images/"),
        error: Some(404),
        replace: replace_prefix("lost/"),
        ..empty_rule()
    });
    assert_eq!(route_error(&site, b"images/x", 404, HOST), redirect_to(301, "/lost/x"));
    assert_eq!(route_error(&site, b"x", 404, HOST), None);
    assert_eq!(route_error(&site, b"images/x", 403, HOST), None);
    assert_eq!(route_request(&site, b"images/x", HOST), None);
}

#[test]
fn first_matching_rule_wins() {
    let to = |text: &str, key: &str| RoutingRule {
        prefix: key_prefix(text),
        replace: replace_key(key),
        ..empty_rule()
    };
    let late = RoutingRule { error: Some(404), ..to("", "late") };
    let site = with_rules([late, to("a/b/", "1"), to("a/", "2"), to("a/b/", "3")]);
    assert_eq!(route_request(&site, b"a/b/c", HOST), redirect_to(301, "/1"));
    assert_eq!(route_request(&site, b"a/c", HOST), redirect_to(301, "/2"));
    assert_eq!(route_request(&site, b"c", HOST), None);
    assert_eq!(route_error(&site, b"c", 404, HOST), redirect_to(301, "/late"));
}

#[test]
fn redirect_uses_the_status_of_its_rule() {
    for status in [301, 302, 303, 307, 308] {
        let site = with_rule(RoutingRule {
            status: Some(status),
            replace: replace_key("x"),
            ..empty_rule()
        });
        assert_eq!(route_request(&site, b"a", HOST), redirect_to(status, "/x"));
    }
}

#[test]
fn host_without_protocol_gives_a_protocol_relative_url() {
    let site = with_rule(RoutingRule { host: Some("o.example:81".to_owned()), ..empty_rule() });
    assert_eq!(route_request(&site, b"a b", HOST), redirect_to(301, "//o.example:81/a%20b"));
}

#[test]
fn host_and_protocol_give_an_absolute_url() {
    let site = with_rule(RoutingRule {
        host: Some("o.example".to_owned()),
        protocol: Some(Protocol::Https),
        replace: replace_key("x"),
        ..empty_rule()
    });
    assert_eq!(route_request(&site, b"a", HOST), redirect_to(301, "https://o.example/x"));
}

#[test]
fn protocol_without_host_redirects_to_the_request_host() {
    let site = with_rule(RoutingRule { protocol: Some(Protocol::Http), ..empty_rule() });
    assert_eq!(route_request(&site, b"a", HOST), redirect_to(301, "http://site.example:3902/a"));
    assert_eq!(route_request(&site, b"a", "[::1]:80"), redirect_to(301, "http://[::1]:80/a"));
    assert_eq!(
        route_request(&site, b"a", ""),
        redirect_to(301, "/a"),
        "without a Host header, the redirect is relative"
    );
}

#[test]
fn request_host_is_escaped_in_redirects() {
    let site = with_rule(RoutingRule { protocol: Some(Protocol::Https), ..empty_rule() });
    let odd = route_request(&site, b"a", "x@evil.example/\r\n\"");
    assert_eq!(odd, redirect_to(301, "https://x%40evil.example%2F%0D%0A%22/a"));
}

#[test]
fn redirect_path_never_begins_with_two_slashes() {
    let rename = with_rule(RoutingRule {
        prefix: key_prefix("old"),
        replace: replace_prefix(""),
        ..empty_rule()
    });
    let found = route_request(&rename, b"old//evil.example/", HOST);
    assert_eq!(found, redirect_to(301, "/.///evil.example/"));
    let written = with_rule(RoutingRule { replace: replace_key("/x"), ..empty_rule() });
    assert_eq!(route_request(&written, b"a", HOST), redirect_to(301, "/.//x"));
}

#[test]
fn backslashes_are_escaped_in_redirects() {
    let site = with_rule(RoutingRule {
        prefix: key_prefix("old"),
        replace: replace_prefix(""),
        ..empty_rule()
    });
    assert_eq!(
        route_request(&site, b"old\\evil.example", HOST),
        redirect_to(301, "/%5Cevil.example")
    );
    let written = with_rule(RoutingRule { replace: replace_key("\\x"), ..empty_rule() });
    assert_eq!(route_request(&written, b"a", HOST), redirect_to(301, "/%5Cx"));
}

#[test]
fn keys_are_percent_encoded_in_redirects() {
    let site = with_rule(RoutingRule {
        prefix: key_prefix("o/"),
        replace: replace_prefix("n/"),
        ..empty_rule()
    });
    let key = "o/é ?#%20\"'<>\r\n\t&+".as_bytes();
    let expected = "/n/%C3%A9%20%3F%23%2520%22%27%3C%3E%0D%0A%09%26%2B";
    assert_eq!(route_request(&site, key, HOST), redirect_to(301, expected));
    assert_eq!(route_request(&site, b"o/\xFF", HOST), redirect_to(301, "/n/%FF"));
}

#[test]
fn replacement_may_contain_a_query_or_fragment() {
    let resize = with_rule(RoutingRule {
        error: Some(404),
        replace: replace_prefix("resize?key="),
        ..empty_rule()
    });
    assert_eq!(
        route_error(&resize, b"a/b&c.png", 404, HOST),
        redirect_to(301, "/resize?key=a/b%26c.png")
    );
    let app =
        with_rule(RoutingRule { error: Some(404), replace: replace_prefix("#!/"), ..empty_rule() });
    assert_eq!(route_error(&app, b"about", 404, HOST), redirect_to(301, "/#!/about"));
}

#[test]
fn replacement_is_not_percent_encoded_twice() {
    let site =
        with_rule(RoutingRule { replace: replace_key("a%20b 100% %zz%\n\"é"), ..empty_rule() });
    assert_eq!(
        route_request(&site, b"k", HOST),
        redirect_to(301, "/a%20b%20100%25%20%25zz%25%0A%22%C3%A9")
    );
}

#[test]
fn status_200_or_404_rewrites_instead_of_redirecting() {
    let app = RoutingRule { error: Some(404), status: Some(200), ..empty_rule() };
    let page = with_rule(RoutingRule { replace: replace_key("app.html"), ..app.clone() });
    assert_eq!(route_error(&page, b"any/thing", 404, HOST), serve_key(200, "app.html"));
    let moved =
        with_rule(RoutingRule { prefix: key_prefix("a/"), replace: replace_prefix("b?/"), ..app });
    assert_eq!(route_error(&moved, "a/é #".as_bytes(), 404, HOST), serve_key(200, "b?/é #"));
    let same =
        with_rule(RoutingRule { prefix: key_prefix("hidden/"), status: Some(404), ..empty_rule() });
    assert_eq!(route_request(&same, b"hidden/x", HOST), serve_key(404, "hidden/x"));
}

#[test]
fn redirect_all_sends_every_key_to_the_other_host() {
    let all = |protocol| Website {
        redirect_all: Some(RedirectAll { host: "www.o.example".to_owned(), protocol }),
        ..Website::default()
    };
    assert_eq!(route_request(&all(None), b"", HOST), redirect_to(301, "//www.o.example/"));
    assert_eq!(
        route_request(&all(None), b"a/ b", HOST),
        redirect_to(301, "//www.o.example/a/%20b")
    );
    let secure = all(Some(Protocol::Https));
    assert_eq!(route_request(&secure, b"/x", HOST), redirect_to(301, "https://www.o.example//x"));
    assert_eq!(route_error(&secure, b"x", 404, HOST), None);
}

fn any_replacement() -> impl Strategy<Value = Option<KeyRewrite>> {
    let text = "[/\\\\.a%?#@:\\n\"é ]{0,4}";
    prop_oneof![
        Just(None),
        text.prop_map(|text| Some(KeyRewrite::Prefix(text))),
        text.prop_map(|text| Some(KeyRewrite::Key(text))),
    ]
}

proptest! {
    #[test]
    fn a_redirect_leaves_the_host_only_if_the_rule_says_so(
        key in vec(prop_oneof![Just(b'/'), Just(b'\\'), Just(b'.'), Just(b'a'), any::<u8>()], 0..8),
        prefix in option::of("[/\\\\.a]{0,2}"),
        replace in any_replacement(),
        protocol in option::of(prop_oneof![Just(Protocol::Http), Just(Protocol::Https)]),
        host in option::of(Just("o.example".to_owned())),
    ) {
        let elsewhere = host.is_some();
        let site = with_rule(RoutingRule { prefix, replace, protocol, host, ..empty_rule() });
        let Some(action) = route_request(&site, &key, HOST) else { return Ok(()) };
        let RoutingAction::Redirect { location, .. } = action else { panic!("no redirect: {action:?}") };
        let begins = match (protocol, elsewhere) {
            (None, false) => "/",
            (None, true) => "//o.example/",
            (Some(Protocol::Http), false) => "http://site.example:3902/",
            (Some(Protocol::Https), false) => "https://site.example:3902/",
            (Some(Protocol::Http), true) => "http://o.example/",
            (Some(Protocol::Https), true) => "https://o.example/",
        };
        prop_assert!(location.starts_with(begins), "{location}");
        if protocol.is_none() && !elsewhere {
            prop_assert!(!location.starts_with("//") && !location.starts_with("/\\"), "{location}");
        }
        prop_assert!(location.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"'\\<>".contains(&byte)), "{location}");
    }

    #[test]
    fn key_escaping_round_trips(key in vec(any::<u8>(), 0..16)) {
        let decoded: Vec<u8> = percent_encoding::percent_decode_str(&escape_key(&key)).collect();
        prop_assert_eq!(decoded, key);
    }
}
