//! Bucket websites through the S3 API.

use mews_core::testing::{Host, KEY_ID, Req, cluster::Cluster};
use mews_store::table::access::Permissions;

use super::access::set_permissions;

const TARGET: &str = "/bucket?website";

/// Like documents of real clients, with blanks between the elements.
const SITE: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<WebsiteConfiguration xmlns="http://s3.amazonaws.com/doc/2006-03-01/">
  <IndexDocument><Suffix>index.html</Suffix></IndexDocument>
  <ErrorDocument><Key>404.html</Key></ErrorDocument>
  <RoutingRules>
    <RoutingRule>
      <Condition>
        <KeyPrefixEquals>docs/</KeyPrefixEquals>
        <HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>
      </Condition>
      <Redirect>
        <HostName>o.example</HostName>
        <Protocol>https</Protocol>
        <HttpRedirectCode>302</HttpRedirectCode>
        <ReplaceKeyPrefixWith/>
      </Redirect>
    </RoutingRule>
    <RoutingRule>
      <Redirect><ReplaceKeyWith>moved.html</ReplaceKeyWith></Redirect>
    </RoutingRule>
  </RoutingRules>
</WebsiteConfiguration>
"#;

fn site_xml(content: &str) -> String {
    format!("<WebsiteConfiguration>{content}</WebsiteConfiguration>")
}

fn index_xml(more: &str) -> String {
    site_xml(&format!("<IndexDocument><Suffix>index.html</Suffix></IndexDocument>{more}"))
}

/// Returns a website with one rule, which has these elements.
fn rule_xml(content: &str) -> String {
    index_xml(&format!("<RoutingRules><RoutingRule>{content}</RoutingRule></RoutingRules>"))
}

fn put_website(host: &mut Host, document: &str) -> String {
    host.send(Req::put(TARGET, document.to_owned())).outcome()
}

#[test]
fn website_configuration_round_trips() {
    let mut host = Host::new();
    assert_eq!(put_website(&mut host, SITE), "200");
    let reply = host.send(Req::get(TARGET));
    assert_eq!(reply.outcome(), "200");
    mews_golden::check("testdata/s3/website.xml", reply.text());
    assert_eq!(put_website(&mut host, reply.text()), "200", "what is got can be put");
    assert_eq!(host.send(Req::get(TARGET)).text(), reply.text());
}

#[test]
fn website_xml_accepts_namespace_declarations() {
    let mut host = Host::new();
    let other = SITE.replace("<Redirect>", "<Redirect xmlns=\"\">");
    assert_eq!(
        put_website(&mut host, &other.replace("<IndexDocument>", "<IndexDocument xmlns=\"\">")),
        "200"
    );
    let prefixed = "<s3:WebsiteConfiguration xmlns:s3=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
         <s3:IndexDocument><s3:Suffix>index.html</s3:Suffix></s3:IndexDocument></\
         s3:WebsiteConfiguration>";
    assert_eq!(put_website(&mut host, prefixed), "200");
}

#[test]
fn website_configuration_is_consistent_across_nodes() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(cluster.send(0, Req::put(TARGET, SITE)).outcome(), "200");
    mews_golden::check("testdata/s3/website.xml", cluster.send(1, Req::get(TARGET)).text());
    // A node that missed the deletion learns of it from the others.
    cluster.set_down(&[2]);
    assert_eq!(cluster.send(1, Req::new("DELETE", TARGET)).outcome(), "204");
    cluster.set_down(&[]);
    let reply = cluster.send(2, Req::get(TARGET));
    assert_eq!(reply.outcome(), "404 NoSuchWebsiteConfiguration");
}

#[test]
fn put_website_replaces_the_whole_configuration() {
    let mut host = Host::new();
    assert_eq!(put_website(&mut host, SITE), "200");
    assert_eq!(put_website(&mut host, &index_xml("")), "200");
    let reply = host.send(Req::get(TARGET));
    assert_eq!((reply.element("Suffix"), reply.element("Key")), (Some("index.html"), None));
    assert_eq!(reply.element("RoutingRule"), None);
}

#[test]
fn redirect_all_requests_to_round_trips() {
    let mut host = Host::new();
    let all = "<RedirectAllRequestsTo><HostName>o.example</HostName></RedirectAllRequestsTo>";
    assert_eq!(put_website(&mut host, &site_xml(all)), "200");
    assert!(
        host.send(Req::get(TARGET)).text().ends_with(&format!(">{all}</WebsiteConfiguration>"))
    );
}

#[test]
fn missing_website_configuration_returns_404() {
    let mut host = Host::new();
    let reply = host.send(Req::get(TARGET));
    assert_eq!(reply.outcome(), "404 NoSuchWebsiteConfiguration");
    assert_eq!(reply.element("BucketName"), Some("bucket"));
    assert_eq!(host.send(Req::get("/none?website")).outcome(), "404 NoSuchBucket");
    assert_eq!(host.send(Req::put("/none?website", SITE)).outcome(), "404 NoSuchBucket");
}

#[test]
fn delete_website_is_idempotent() {
    let mut host = Host::new();
    assert_eq!(put_website(&mut host, SITE), "200");
    for _ in 0..2 {
        assert_eq!(host.send(Req::new("DELETE", TARGET)).outcome(), "204");
    }
    assert_eq!(host.send(Req::get(TARGET)).outcome(), "404 NoSuchWebsiteConfiguration");
}

#[test]
fn website_configuration_needs_owner_permission() {
    let mut host = Host::new();
    set_permissions(&mut host, KEY_ID, Permissions { read: true, write: true, owner: false });
    for req in [Req::get(TARGET), Req::put(TARGET, SITE), Req::new("DELETE", TARGET)] {
        assert_eq!(host.send(req).outcome(), "403 AccessDenied");
    }
    set_permissions(&mut host, KEY_ID, Permissions { read: false, write: false, owner: true });
    assert_eq!(put_website(&mut host, SITE), "200");
    assert_eq!(host.send(Req::get(TARGET)).outcome(), "200");
}

#[test]
fn put_website_verifies_digest_headers() {
    let mut host = Host::new();
    let wrong = Req::put(TARGET, SITE).header("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg==");
    assert_eq!(host.send(wrong).outcome(), "400 BadDigest");
    let wrong = Req::put(TARGET, SITE).header("x-amz-checksum-crc32", "AAAAAA==");
    assert_eq!(host.send(wrong).outcome(), "400 BadDigest");
    assert_eq!(host.send(Req::get(TARGET)).outcome(), "404 NoSuchWebsiteConfiguration");
}

#[test]
fn malformed_website_xml_is_refused() {
    let mut host = Host::new();
    assert_eq!(put_website(&mut host, ""), "400 MissingRequestBodyError");
    for document in [
        "<WebsiteConfiguration>".to_owned(),
        "<Website/>".to_owned(),
        index_xml("<ErrorDocument/>"),
        index_xml("<ErrorDocument><Key></Key></ErrorDocument>"),
        rule_xml(""),
        rule_xml(
            "<Redirect><HostName>o</HostName><HttpRedirectCode>3xx</HttpRedirectCode></Redirect>",
        ),
        site_xml("<IndexDocument/>"),
        site_xml("<RedirectAllRequestsTo><Protocol>http</Protocol></RedirectAllRequestsTo>"),
    ] {
        assert_eq!(put_website(&mut host, &document), "400 MalformedXML", "{document}");
    }
    for unknown in [
        index_xml("<Cache>1</Cache>"),
        rule_xml("<Redirect><HostName>o</HostName><Path>/</Path></Redirect>"),
    ] {
        assert_eq!(put_website(&mut host, &unknown), "501 NotImplemented", "{unknown}");
    }
}

#[test]
fn invalid_website_argument_errors_name_the_argument() {
    let mut host = Host::new();
    let all = "<RedirectAllRequestsTo><HostName>o</HostName></RedirectAllRequestsTo>";
    for (document, name) in [
        (site_xml(""), "IndexDocument"),
        (site_xml("<IndexDocument><Suffix></Suffix></IndexDocument>"), "IndexDocument"),
        (site_xml("<IndexDocument><Suffix>a/b</Suffix></IndexDocument>"), "IndexDocument"),
        (index_xml(all), "RedirectAllRequestsTo"),
    ] {
        let reply = host.send(Req::put(TARGET, document.clone()));
        assert_eq!(reply.outcome(), "400 InvalidArgument", "{document}");
        assert_eq!(reply.element("ArgumentName"), Some(name), "{document}");
    }
}

#[test]
fn invalid_routing_rules_are_refused() {
    let mut host = Host::new();
    let many =
        "<RoutingRule><Redirect><HostName>o</HostName></Redirect></RoutingRule>".repeat(1001);
    for (document, why) in [
        (rule_xml("<Redirect/>"), "at least one of"),
        (
            rule_xml("<Condition/><Redirect><HostName>o</HostName></Redirect>"),
            "for all requests, omit the Condition",
        ),
        (
            rule_xml(
                "<Redirect><ReplaceKeyWith>a</ReplaceKeyWith><ReplaceKeyPrefixWith>b</\
                 ReplaceKeyPrefixWith></Redirect>",
            ),
            "ReplaceKeyPrefixWith and ReplaceKeyWith are mutually exclusive.",
        ),
        (
            rule_xml(
                "<Redirect><HostName>o</HostName><HttpRedirectCode>304</HttpRedirectCode></\
                 Redirect>",
            ),
            "HttpRedirectCode is 304; ",
        ),
        (
            rule_xml(
                "<Condition><HttpErrorCodeReturnedEquals>503</HttpErrorCodeReturnedEquals></\
                 Condition><Redirect><HostName>o</HostName></Redirect>",
            ),
            "400 to 499",
        ),
        (
            rule_xml("<Redirect><HostName>o</HostName><Protocol>gopher</Protocol></Redirect>"),
            "must be http or https",
        ),
        (rule_xml("<Redirect><HostName>o/p</HostName></Redirect>"), "must be HOST or HOST:PORT"),
        (index_xml(&format!("<RoutingRules>{many}</RoutingRules>")), "1001 routing rules"),
    ] {
        let reply = host.send(Req::put(TARGET, document));
        assert_eq!(reply.outcome(), "400 InvalidRequest", "{why}");
        let message = reply.element("Message").expect("a message");
        assert!(message.contains(why), "{why}: {message}");
    }
    assert_eq!(host.send(Req::get(TARGET)).outcome(), "404 NoSuchWebsiteConfiguration");
}

#[test]
fn maximum_number_of_routing_rules_is_accepted() {
    let mut host = Host::new();
    let condition = "<Condition><HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>\
         <KeyPrefixEquals>a</KeyPrefixEquals></Condition>";
    let redirect = "<Redirect><HostName>o</HostName><HttpRedirectCode>301</HttpRedirectCode>\
         <Protocol>https</Protocol><ReplaceKeyPrefixWith>b</ReplaceKeyPrefixWith></Redirect>";
    let rules = format!("<RoutingRule>{condition}{redirect}</RoutingRule>").repeat(1000);
    let document = index_xml(&format!("<RoutingRules>{rules}</RoutingRules>"));
    assert_eq!(put_website(&mut host, &document), "200");
    assert_eq!(host.send(Req::get(TARGET)).elements("RoutingRule").len(), 1000);
}

#[test]
fn empty_routing_rules_element_is_omitted() {
    let mut host = Host::new();
    assert_eq!(put_website(&mut host, &index_xml("<RoutingRules></RoutingRules>")), "200");
    assert_eq!(host.send(Req::get(TARGET)).element("RoutingRules"), None);
}

#[test]
fn routing_rule_with_code_200_is_accepted() {
    let mut host = Host::new();
    let redirect = "<Redirect><HttpRedirectCode>200</HttpRedirectCode><ReplaceKeyWith>app.html</\
         ReplaceKeyWith></Redirect>";
    assert_eq!(put_website(&mut host, &rule_xml(redirect)), "200");
    assert!(host.send(Req::get(TARGET)).text().contains(redirect));
}

#[test]
fn website_redirect_location_header_is_validated() {
    let mut host = Host::new();
    let long = format!("/{}", "a".repeat(2048));
    for (location, outcome) in [
        ("/other", "200"),
        ("http://o.example/", "200"),
        ("https://o.example/", "200"),
        (&long[..2048], "200"),
        (&long[..], "400 InvalidRedirectLocation"),
        ("other", "400 InvalidRedirectLocation"),
        ("ftp://o.example/", "400 InvalidRedirectLocation"),
        ("javascript:alert(1)", "400 InvalidRedirectLocation"),
    ] {
        let with = |req: Req| req.header("x-amz-website-redirect-location", location);
        let put = with(Req::put("/bucket/k", "x"));
        assert_eq!(host.send(put).outcome(), outcome, "PutObject {location}");
        let create = with(Req::new("POST", "/bucket/k?uploads"));
        assert_eq!(host.send(create).outcome(), outcome, "CreateMultipartUpload {location}");
        super::put_ok(&mut host, "/bucket/source", "x");
        for directive in ["COPY", "REPLACE"] {
            let copy = with(Req::put("/bucket/copy", ""))
                .header("x-amz-copy-source", "/bucket/source")
                .header("x-amz-metadata-directive", directive);
            assert_eq!(host.send(copy).outcome(), outcome, "CopyObject {directive} {location}");
        }
    }
}
