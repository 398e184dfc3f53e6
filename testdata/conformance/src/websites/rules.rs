//! Website settings that the bucket's owner makes through the S3 API, and their effects.

use std::path::Path;

use super::{BUCKET, get_page, put_object, request_page, site_host, start_website};
use crate::{daemon::Daemon, signed};

/// The query of a bucket's website settings.
const WEBSITE_QUERY: &str = "?website=";

const DOCUMENTS: &str = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument><ErrorDocument>\
     <Key>404.html</Key></ErrorDocument>";

const ROUTING_RULES: &str = "<RoutingRules><RoutingRule><Condition><KeyPrefixEquals>old/</\
     KeyPrefixEquals></Condition><Redirect><ReplaceKeyPrefixWith>blog/</ReplaceKeyPrefixWith></\
     Redirect></RoutingRule><RoutingRule><Condition><KeyPrefixEquals>bare</KeyPrefixEquals></\
     Condition><Redirect><ReplaceKeyPrefixWith/><HttpRedirectCode>307</HttpRedirectCode></Redirect>\
     </RoutingRule><RoutingRule><Condition><KeyPrefixEquals>app/</KeyPrefixEquals>\
     <HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals></Condition><Redirect>\
     <ReplaceKeyWith>app/start.html</ReplaceKeyWith><HttpRedirectCode>200</HttpRedirectCode></\
     Redirect></RoutingRule><RoutingRule><Condition><KeyPrefixEquals>moved/</KeyPrefixEquals></\
     Condition><Redirect><HostName>www.example.org</HostName><Protocol>https</Protocol></Redirect>\
     </RoutingRule></RoutingRules>";

test_both_daemons! {
    routing_rules_are_followed,
    invalid_website_configuration_keeps_the_previous_one,
    redirect_all_applies_to_every_path,
    delete_bucket_website_disables_the_website,
}

/// Sets the website configuration. Returns the status and the answer.
fn put_website_config(daemon: &Daemon, content: &str) -> (u16, String) {
    let document = format!("<WebsiteConfiguration>{content}</WebsiteConfiguration>");
    let response = signed::send(daemon, "PUT", WEBSITE_QUERY, document.as_bytes());
    (response.status, String::from_utf8(response.body).expect("UTF-8"))
}

/// Gets the website configuration. Returns the status and the document.
fn get_website_config(daemon: &Daemon) -> (u16, String) {
    let response = signed::send(daemon, "GET", WEBSITE_QUERY, b"");
    (response.status, String::from_utf8(response.body).expect("UTF-8"))
}

fn assert_redirect(daemon: &Daemon, path: &str, status: u16, location: &str) {
    let sent = get_page(daemon, path);
    assert_eq!((sent.status, sent.header("location")), (status, Some(location)), "{path}");
}

fn routing_rules_are_followed(binary: &Path) {
    let daemon = &start_website(binary);
    put_object(daemon, "404.html", b"nothing here");
    put_object(daemon, "app/start.html", b"the app");
    assert_eq!(
        put_website_config(daemon, &format!("{DOCUMENTS}{ROUTING_RULES}")),
        (200, String::new())
    );
    let (status, document) = get_website_config(daemon);
    assert!(status == 200 && document.contains("<ReplaceKeyPrefixWith/>"), "{document}");
    assert_redirect(daemon, "/old/a%20page.html?x=1", 301, "/blog/a%20page.html?x=1");
    assert_redirect(daemon, "/moved/x", 301, "https://www.example.org/moved/x");
    // A rule that removes the start of a path must not lead to another host.
    assert_redirect(daemon, "/bare//evil.example/", 307, "/.///evil.example/");
    assert_redirect(daemon, "/bare%5Cevil.example", 307, "/%5Cevil.example");
    let shown = get_page(daemon, "/app/any/thing");
    assert_eq!((shown.status, &shown.body[..]), (200, &b"the app"[..]));
    let head = request_page(daemon, "HEAD", &site_host(), "/app/any/thing", "");
    assert_eq!((head.status, head.header("content-length")), (200, Some("7")));
    assert_eq!(get_page(daemon, "/none").body, b"nothing here", "no rule is for it");
    assert_eq!(get_page(daemon, "/blog/").body, b"blog");
}

fn invalid_website_configuration_keeps_the_previous_one(binary: &Path) {
    let daemon = &start_website(binary);
    assert_eq!(put_website_config(daemon, &format!("{DOCUMENTS}{ROUTING_RULES}")).0, 200);
    let before = get_website_config(daemon);
    for (content, code) in [
        ("<IndexDocument><Suffix>a/b</Suffix></IndexDocument>", "InvalidArgument"),
        ("<IndexDocument/>", "MalformedXML"),
    ] {
        let (status, response) = put_website_config(daemon, content);
        assert!(status == 400 && response.contains(&format!("<Code>{code}</Code>")), "{response}");
    }
    assert_eq!(get_website_config(daemon), before);
}

fn redirect_all_applies_to_every_path(binary: &Path) {
    let daemon = &start_website(binary);
    assert_eq!(put_website_config(daemon, &format!("{DOCUMENTS}{ROUTING_RULES}")).0, 200);
    let all = "<RedirectAllRequestsTo><HostName>www.example.org</HostName></RedirectAllRequestsTo>";
    assert_eq!(put_website_config(daemon, all).0, 200);
    assert_redirect(daemon, "/blog/a%20page.html", 301, "//www.example.org/blog/a%20page.html");
    assert_redirect(daemon, "/", 301, "//www.example.org/");
}

fn delete_bucket_website_disables_the_website(binary: &Path) {
    let daemon = &start_website(binary);
    assert_eq!(put_website_config(daemon, &format!("{DOCUMENTS}{ROUTING_RULES}")).0, 200);
    for _ in 0..2 {
        assert_eq!(signed::send(daemon, "DELETE", WEBSITE_QUERY, b"").status, 204);
    }
    let (status, response) = get_website_config(daemon);
    assert!(
        status == 404 && response.contains("<Code>NoSuchWebsiteConfiguration</Code>"),
        "{response}"
    );
    assert_eq!(request_page(daemon, "GET", BUCKET, "/", "").status, 404);
}
