//! Website settings that the bucket's owner makes through the S3 API, and their effects.

use std::path::Path;

use super::{BUCKET, ask, get, put, site, start_website};
use crate::{daemon::Daemon, signed};

/// The query of a bucket's website settings.
const SETTINGS: &str = "?website=";

const DOCUMENTS: &str = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument><ErrorDocument><Key>404.html</Key></ErrorDocument>";

const RULES: &str = "<RoutingRules>\
    <RoutingRule><Condition><KeyPrefixEquals>old/</KeyPrefixEquals></Condition>\
        <Redirect><ReplaceKeyPrefixWith>blog/</ReplaceKeyPrefixWith></Redirect></RoutingRule>\
    <RoutingRule><Condition><KeyPrefixEquals>bare</KeyPrefixEquals></Condition>\
        <Redirect><ReplaceKeyPrefixWith/><HttpRedirectCode>307</HttpRedirectCode></Redirect></RoutingRule>\
    <RoutingRule><Condition><KeyPrefixEquals>app/</KeyPrefixEquals>\
        <HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals></Condition>\
        <Redirect><ReplaceKeyWith>app/start.html</ReplaceKeyWith><HttpRedirectCode>200</HttpRedirectCode></Redirect></RoutingRule>\
    <RoutingRule><Condition><KeyPrefixEquals>moved/</KeyPrefixEquals></Condition>\
        <Redirect><HostName>www.example.org</HostName><Protocol>https</Protocol></Redirect></RoutingRule>\
    </RoutingRules>";

test_both_daemons! {
    routing_rules_are_followed,
    a_wrong_document_changes_nothing,
    redirect_all_applies_to_every_path,
    delete_bucket_website_disables_the_website,
}

/// Sets the website configuration. Returns the status and the answer.
fn set(daemon: &Daemon, content: &str) -> (u16, String) {
    let document = format!("<WebsiteConfiguration>{content}</WebsiteConfiguration>");
    let answer = signed::send(daemon, "PUT", SETTINGS, document.as_bytes());
    (answer.status, String::from_utf8(answer.body).expect("UTF-8"))
}

/// Gets the website configuration. Returns the status and the document.
fn told(daemon: &Daemon) -> (u16, String) {
    let answer = signed::send(daemon, "GET", SETTINGS, b"");
    (answer.status, String::from_utf8(answer.body).expect("UTF-8"))
}

fn is_sent(daemon: &Daemon, path: &str, status: u16, location: &str) {
    let sent = get(daemon, path);
    assert_eq!((sent.status, sent.header("location")), (status, Some(location)), "{path}");
}

fn routing_rules_are_followed(binary: &Path) {
    let daemon = &start_website(binary);
    put(daemon, "404.html", b"nothing here");
    put(daemon, "app/start.html", b"the app");
    assert_eq!(set(daemon, &format!("{DOCUMENTS}{RULES}")), (200, String::new()));
    let (status, document) = told(daemon);
    assert!(status == 200 && document.contains("<ReplaceKeyPrefixWith/>"), "{document}");
    is_sent(daemon, "/old/a%20page.html?x=1", 301, "/blog/a%20page.html");
    is_sent(daemon, "/moved/x", 301, "https://www.example.org/moved/x");
    // A rule that removes the start of a path must not lead to another host.
    is_sent(daemon, "/bare//evil.example/", 307, "/.///evil.example/");
    is_sent(daemon, "/bare%5Cevil.example", 307, "/%5Cevil.example");
    let shown = get(daemon, "/app/any/thing");
    assert_eq!((shown.status, &shown.body[..]), (200, &b"the app"[..]));
    let head = ask(daemon, "HEAD", &site(), "/app/any/thing", "");
    assert_eq!((head.status, head.header("content-length")), (200, Some("7")));
    assert_eq!(get(daemon, "/none").body, b"nothing here", "no rule is for it");
    assert_eq!(get(daemon, "/blog/").body, b"blog");
}

fn a_wrong_document_changes_nothing(binary: &Path) {
    let daemon = &start_website(binary);
    assert_eq!(set(daemon, &format!("{DOCUMENTS}{RULES}")).0, 200);
    let before = told(daemon);
    for (content, code) in [
        ("<IndexDocument><Suffix>a/b</Suffix></IndexDocument>", "InvalidArgument"),
        ("<Index>index.html</Index>", "MalformedXML"),
    ] {
        let (status, answer) = set(daemon, content);
        assert!(status == 400 && answer.contains(&format!("<Code>{code}</Code>")), "{answer}");
    }
    assert_eq!(told(daemon), before);
}

fn redirect_all_applies_to_every_path(binary: &Path) {
    let daemon = &start_website(binary);
    assert_eq!(set(daemon, &format!("{DOCUMENTS}{RULES}")).0, 200);
    let all = "<RedirectAllRequestsTo><HostName>www.example.org</HostName></RedirectAllRequestsTo>";
    assert_eq!(set(daemon, all).0, 200);
    is_sent(daemon, "/blog/a%20page.html", 301, "//www.example.org/blog/a%20page.html");
    is_sent(daemon, "/", 301, "//www.example.org/");
}

fn delete_bucket_website_disables_the_website(binary: &Path) {
    let daemon = &start_website(binary);
    assert_eq!(set(daemon, &format!("{DOCUMENTS}{RULES}")).0, 200);
    for _ in 0..2 {
        assert_eq!(signed::send(daemon, "DELETE", SETTINGS, b"").status, 204);
    }
    let (status, answer) = told(daemon);
    assert!(
        status == 404 && answer.contains("<Code>NoSuchWebsiteConfiguration</Code>"),
        "{answer}"
    );
    assert_eq!(ask(daemon, "GET", BUCKET, "/", "").status, 404);
}
