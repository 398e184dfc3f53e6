use super::*;
use crate::{s3::request, table::object::Tags, testing::Ask, time::Timestamp, view::Config};

/// A request as policies see it.
struct Sent {
    ask: Ask,
    sender: Option<&'static str>,
    tags: Option<Tags>,
}

fn sent(ask: Ask) -> Sent {
    Sent { ask, sender: Some("MK1"), tags: None }
}

impl Sent {
    fn by(self, sender: Option<&'static str>) -> Self {
        Self { sender, ..self }
    }

    fn tagged(self, key: &str, value: &str) -> Self {
        Self { tags: Some(Tags::from([(key.to_owned(), value.to_owned())])), ..self }
    }
}

fn decide(policy: &str, action: &str, key: Option<&str>, sent: Sent) -> Decision {
    let now = Timestamp(1_700_000_000_000);
    let proxies = ["10.0.0.1", "10.0.1.0/24"].map(|text| network(text).expect("a network"));
    let config = Config { trusted_proxies: Some(proxies.to_vec()), ..Config::default() };
    let (head, ..) = sent.ask.into_head(now);
    let request = request::parse(head, &config).expect("a request");
    let context = Context {
        request: &request,
        op: request.op,
        version: request.version(),
        config: &config,
        now,
        sender: sent.sender,
        existing: sent.tags.as_ref().map_or(KnownTags::Unread, |tags| KnownTags::Read(Some(tags))),
        document: KnownTags::Unread,
        budget: &Budget::new(STEPS_MAX),
    };
    parse(policy).unwrap_or_else(|error| panic!("{policy}: {error}")).decide(action, key, &context)
}

fn parse(policy: &str) -> Result<Policy, String> {
    Policy::parse(policy, |name| name == "b")
}

/// A policy with one statement; `rest` are further members of it.
fn one(effect: &str, action: &str, resource: &str, rest: &str) -> String {
    format!(
        r#"{{"Version": "2012-10-17", "Statement": [{{"Effect": "{effect}", "Principal": "*", "Action": "{action}",
        "Resource": "arn:aws:s3:::{resource}"{rest}}}]}}"#
    )
}

fn with(condition: &str) -> String {
    one("Allow", "s3:*", "b/*", &format!(r#", "Condition": {condition}"#))
}

fn get() -> Sent {
    sent(Ask::get("/b/k"))
}

#[test]
fn actions_resources_and_principals_select_requests() {
    let allow = one("Allow", "s3:GetObject", "b/img/*", "");
    assert_eq!(decide(&allow, "GetObject", Some("img/k"), get()), Decision::Allow);
    assert_eq!(decide(&allow, "GetObject", Some("img/k"), get().by(None)), Decision::Allow);
    assert_eq!(decide(&allow, "GetObject", Some("k"), get()), Decision::Silent);
    assert_eq!(decide(&allow, "GetObjectVersion", Some("img/k"), get()), Decision::Silent);
    assert_eq!(decide(&allow, "ListBucket", None, get()), Decision::Silent);
    let all = one("Allow", "s3:Get*", "b*", "");
    assert_eq!(decide(&all, "GetObject", Some("k"), get()), Decision::Allow);
    assert_eq!(decide(&all, "GetBucketLocation", None, get()), Decision::Allow);
    let named = allow.replace(r#""*""#, r#"{"AWS": ["arn:aws:iam:::user/MK1", "111122223333"]}"#);
    let root = allow.replace(r#""*""#, r#"{"AWS": "arn:aws:iam:::root"}"#);
    assert_eq!(decide(&root, "GetObject", Some("img/k"), get().by(Some("MK2"))), Decision::Allow);
    assert_eq!(decide(&root, "GetObject", Some("img/k"), get().by(None)), Decision::Silent);
    let elsewhere = named.replace("iam:::user", "iam::123456789012:user");
    assert_eq!(decide(&elsewhere, "GetObject", Some("img/k"), get()), Decision::Silent);
    assert_eq!(decide(&named, "GetObject", Some("img/k"), get()), Decision::Allow);
    assert_eq!(decide(&named, "GetObject", Some("img/k"), get().by(Some("MK2"))), Decision::Silent);
    assert_eq!(decide(&named, "GetObject", Some("img/k"), get().by(None)), Decision::Silent);
    // Everybody but one key, everything but one action, everywhere but in one folder.
    let but = one("Deny", "s3:GetObject", "b/open/*", "")
        .replace(r#""Principal": "*""#, r#""NotPrincipal": {"AWS": "arn:aws:iam:::user/MK1"}"#)
        .replace(r#""Action""#, r#""NotAction""#)
        .replace(r#""Resource""#, r#""NotResource""#);
    assert_eq!(decide(&but, "PutObject", Some("k"), get().by(None)), Decision::Deny);
    assert_eq!(decide(&but, "PutObject", Some("k"), get()), Decision::Silent);
    assert_eq!(decide(&but, "GetObject", Some("k"), get().by(None)), Decision::Silent);
    assert_eq!(decide(&but, "PutObject", Some("open/k"), get().by(None)), Decision::Silent);
}

/// Examples of AWS's documentation, shortened.
#[test]
fn conditions_are_those_of_aws() {
    let allowed =
        |condition: &str, sent: Sent| decide(&with(condition), "GetObject", Some("k"), sent);
    let header = |name: &str, value: &str| sent(Ask::put("/b/k", "").header(name, value));
    let (yes, no) = (Decision::Allow, Decision::Silent);
    for (condition, sent, expected) in [
        (
            r#"{"StringEquals": {"s3:x-amz-acl": ["public-read", "private"]}}"#,
            header("x-amz-acl", "private"),
            yes,
        ),
        (r#"{"StringEquals": {"s3:x-amz-acl": "public-read"}}"#, get(), no),
        (r#"{"StringNotEquals": {"s3:x-amz-acl": "public-read"}}"#, get(), yes),
        (
            r#"{"StringNotEquals": {"s3:x-amz-acl": ["private", "public-read"]}}"#,
            header("x-amz-acl", "private"),
            no,
        ),
        (r#"{"StringEqualsIfExists": {"s3:x-amz-acl": "public-read"}}"#, get(), yes),
        (r#"{"Null": {"s3:x-amz-acl": "true"}}"#, get(), yes),
        (r#"{"Null": {"s3:x-amz-acl": false}}"#, get(), no),
        (
            r#"{"StringLike": {"aws:Referer": ["http://www.example.com/*"]}}"#,
            header("referer", "http://www.example.com/a"),
            yes,
        ),
        (
            r#"{"StringLike": {"aws:Referer": ["http://www.example.com/*"]}}"#,
            header("referer", "http://example.com/a"),
            no,
        ),
        (
            r#"{"StringEqualsIgnoreCase": {"aws:UserAgent": "CURL"}}"#,
            header("user-agent", "curl"),
            yes,
        ),
        (r#"{"DateGreaterThan": {"aws:CurrentTime": "2023-11-14T00:00:00Z"}}"#, get(), yes),
        (r#"{"DateLessThan": {"aws:EpochTime": "1699999999"}}"#, get(), no),
        (r#"{"ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*:user/MK?"}}"#, get(), yes),
        (r#"{"StringEquals": {"aws:username": "MK1"}, "Null": {"s3:prefix": "true"}}"#, get(), yes),
        (r#"{"StringEquals": {"aws:username": "MK1"}, "Null": {"s3:prefix": "false"}}"#, get(), no),
        (
            r#"{"StringEquals": {"s3:ExistingObjectTag/class": "open"}}"#,
            get().tagged("class", "open"),
            yes,
        ),
        (
            r#"{"StringEquals": {"s3:ExistingObjectTag/class": "open"}}"#,
            get().tagged("class", "secret"),
            no,
        ),
        (r#"{"StringEquals": {"s3:ExistingObjectTag/class": "open"}}"#, get(), Decision::Open),
        (r#"{"Bool": {"s3:ObjectCreationOperation": "true"}}"#, get(), yes),
    ] {
        assert_eq!(allowed(condition, sent), expected, "{condition}");
    }
}

#[test]
fn only_facts_with_a_meaning_for_the_operation_count() {
    let prefix = with(r#"{"StringLike": {"s3:prefix": "open/*"}}"#);
    let get = sent(Ask::get("/b/k?prefix=open/"));
    assert_eq!(decide(&prefix, "GetObject", Some("k"), get), Decision::Silent);
    let acl = with(r#"{"StringEquals": {"s3:x-amz-acl": "private"}}"#);
    let get = sent(Ask::get("/b/k").header("x-amz-acl", "private"));
    assert_eq!(decide(&acl, "GetObject", Some("k"), get), Decision::Silent);
    let new = with(r#"{"Null": {"s3:if-none-match": "false"}}"#);
    for (value, expected) in [("*", Decision::Allow), ("\"x\"", Decision::Silent)] {
        let put = sent(Ask::put("/b/k", "").header("if-none-match", value));
        assert_eq!(decide(&new, "PutObject", Some("k"), put), expected, "{value}");
    }
    let key = with(r#"{"ArnEquals": {"aws:PrincipalArn": "arn:aws:iam::123456789012:user/MK1"}}"#);
    assert_eq!(decide(&key, "GetObject", Some("k"), self::get()), Decision::Allow);
}

#[test]
fn numbers_and_tags_of_a_request_are_compared() {
    let list = |target: &str| sent(Ask::get(target));
    let few = one(
        "Allow",
        "s3:ListBucket",
        "b",
        r#", "Condition": {"NumericLessThanEquals": {"s3:max-keys": "10"}}"#,
    );
    assert_eq!(decide(&few, "ListBucket", None, list("/b?max-keys=9")), Decision::Allow);
    assert_eq!(decide(&few, "ListBucket", None, list("/b?max-keys=11")), Decision::Silent);
    assert_eq!(decide(&few, "ListBucket", None, list("/b")), Decision::Silent);
    let put = |tags: &str| sent(Ask::put("/b/k", "").header("x-amz-tagging", tags));
    for (quantity, tags, expected) in [
        ("ForAllValues", "a=1&b=2", Decision::Allow),
        ("ForAllValues", "a=1&c=2", Decision::Silent),
        ("ForAllValues", "", Decision::Allow),
        ("ForAnyValue", "a=1&c=2", Decision::Allow),
        ("ForAnyValue", "", Decision::Silent),
    ] {
        let policy = with(&format!(
            r#"{{"{quantity}:StringEquals": {{"s3:RequestObjectTagKeys": ["a", "b"]}}}}"#
        ));
        assert_eq!(
            decide(&policy, "PutObject", Some("k"), put(tags)),
            expected,
            "{quantity} {tags}"
        );
    }
}

#[test]
fn a_variable_has_the_value_of_the_request() {
    let own = one("Allow", "s3:*", "b/home/${aws:username}/*", "");
    assert_eq!(decide(&own, "GetObject", Some("home/MK1/k"), get()), Decision::Allow);
    assert_eq!(decide(&own, "GetObject", Some("home/MK2/k"), get()), Decision::Silent);
    assert_eq!(decide(&own, "GetObject", Some("home//k"), get().by(None)), Decision::Silent);
    // A value is never a pattern.
    assert_eq!(
        decide(&own, "GetObject", Some("home/MK1/k"), get().by(Some("*"))),
        Decision::Silent
    );
    let default = own.replace("aws:username", "aws:username, 'guest'");
    assert_eq!(
        decide(&default, "GetObject", Some("home/guest/k"), get().by(None)),
        Decision::Allow
    );
    let escaped = one("Allow", "s3:*", "b/${*}", "");
    assert_eq!(decide(&escaped, "GetObject", Some("*"), get()), Decision::Allow);
    assert_eq!(decide(&escaped, "GetObject", Some("k"), get()), Decision::Silent);
    // The older policy version has no variables.
    let old = own.replace("2012-10-17", "2008-10-17");
    assert_eq!(decide(&old, "GetObject", Some("home/MK1/k"), get()), Decision::Silent);
}

#[test]
fn the_client_behind_a_proxy_is_the_last_one_that_no_proxy_has_named() {
    let near = with(r#"{"IpAddress": {"aws:SourceIp": ["192.0.2.0/24", "2001:db8::1"]}}"#);
    let tls = with(r#"{"Bool": {"aws:SecureTransport": "true"}}"#);
    let from = |peer: &'static str, hops: &str| {
        sent(
            Ask::get("/b/k")
                .from(peer)
                .header("x-forwarded-for", hops)
                .header("x-forwarded-proto", "https"),
        )
    };
    for (peer, hops, is_near) in [
        ("192.0.2.7:5", "", true),
        ("[::ffff:192.0.2.7]:5", "", true),
        ("[2001:db8::1]:5", "", true),
        ("198.51.100.1:5", "192.0.2.7", false),
        ("10.0.0.1:5", "192.0.2.7", true),
        ("10.0.0.1:5", "192.0.2.7, 10.0.1.3", true),
        ("10.0.0.1:5", "192.0.2.7, 198.51.100.1", false),
        ("10.0.0.1:5", "192.0.2.7, unknown", false),
        ("10.0.0.1:5", "192.0.2.7:5123", true),
    ] {
        let expected = if is_near { Decision::Allow } else { Decision::Silent };
        assert_eq!(
            decide(&near, "GetObject", Some("k"), from(peer, hops)),
            expected,
            "{peer} {hops}"
        );
    }
    assert_eq!(
        decide(&tls, "GetObject", Some("k"), from("10.0.0.1:5", "192.0.2.7")),
        Decision::Allow
    );
    assert_eq!(decide(&tls, "GetObject", Some("k"), from("192.0.2.7:5", "")), Decision::Silent);
}

#[test]
fn what_is_not_understood_is_refused_and_named() {
    let good = one("Allow", "s3:GetObject", "b/*", "");
    for (from, to, named) in [
        ("\"Effect\"", "\"Efect\"", "Efect"),
        ("Allow", "Permit", "Permit"),
        ("s3:GetObject", "s3:GetObjekt", "GetObjekt"),
        ("s3:GetObject", "ec2:RunInstances", "ec2"),
        ("s3:GetObject", "s3:ListBucket", "no action"),
        ("arn:aws:s3:::b/*", "arn:aws:s3:::other/*", "other"),
        ("arn:aws:s3:::b/*", "*", "not in this bucket"),
        ("2012-10-17", "2013-10-17", "Version"),
        ("\"Principal\"", "\"NotPrincipal\"", "NotPrincipal"),
        ("\"Principal\": \"*\"", "\"Principal\": {\"Service\": \"x.amazonaws.com\"}", "Service"),
        ("\"Principal\": \"*\"", "\"Principal\": {\"AWS\": \"somebody\"}", "somebody"),
        ("\"Principal\": \"*\",", "", "Principal"),
        (
            "\"Effect\"",
            "\"Condition\": {\"StringIs\": {\"s3:prefix\": \"\"}}, \"Effect\"",
            "StringIs",
        ),
        (
            "\"Effect\"",
            "\"Condition\": {\"Bool\": {\"aws:ViaAWSService\": \"true\"}}, \"Effect\"",
            "ViaAWSService",
        ),
        (
            "\"Effect\"",
            "\"Condition\": {\"NumericEquals\": {\"s3:max-keys\": \"few\"}}, \"Effect\"",
            "few",
        ),
        (
            "\"Effect\"",
            "\"Condition\": {\"StringEquals\": {\"aws:SourceIp\": \"10.0.0.1\"}}, \"Effect\"",
            "SourceIp",
        ),
        ("\"Effect\"", "\"Effect\": \"Deny\", \"Effect\"", "twice"),
        ("\"Effect\"", "\"Sid\": null, \"Effect\"", "null"),
        (
            "\"Effect\"",
            "\"Condition\": {\"NotNull\": {\"s3:prefix\": \"true\"}}, \"Effect\"",
            "NotNull",
        ),
        ("b/*", "b/${s3:ExistingObjectTag/a}/*", "tags"),
        ("\"Principal\": \"*\"", "\"Principal\": {\"AWS\": \"arn:aws:iam:::user/*\"}", "user/*"),
    ] {
        let policy = good.replacen(from, to, 1);
        let error = parse(&policy).expect_err(&policy);
        assert!(error.contains(named), "{policy}: {error}");
    }
    assert!(parse(&good).is_ok());
    assert!(parse(r#"{"Statement": []}"#).is_err());
    assert!(parse("[]").is_err());
}

#[test]
fn a_policy_for_everybody_is_public_unless_a_condition_names_the_senders() {
    let is_public = |policy: &str| parse(policy).expect("a policy").is_public();
    assert!(is_public(&one("Allow", "s3:GetObject", "b/*", "")));
    assert!(!is_public(&one("Deny", "s3:GetObject", "b/*", "")));
    for (condition, expected) in [
        (r#"{"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}"#, false),
        (r#"{"IpAddress": {"aws:SourceIp": "0.0.0.0/1"}}"#, true),
        (r#"{"NotIpAddress": {"aws:SourceIp": "192.0.2.0/24"}}"#, true),
        (r#"{"StringEquals": {"aws:username": "MK1"}}"#, false),
        (r#"{"ForAllValues:StringEquals": {"aws:username": "MK1"}}"#, true),
        (r#"{"StringLike": {"aws:username": "MK*"}}"#, true),
        (r#"{"StringLike": {"aws:Referer": "http://example.com/*"}}"#, true),
    ] {
        assert_eq!(is_public(&with(condition)), expected, "{condition}");
    }
}

mod more_denials {
    use proptest::{prelude::*, sample::select};

    use super::*;

    fn statement() -> impl Strategy<Value = String> {
        let effect = select(vec!["Allow", "Deny"]);
        let action = select(vec!["s3:*", "s3:GetObject", "s3:Put*", "s3:ListBucket"]);
        let principal = select(vec![r#""*""#, r#"{"AWS": "arn:aws:iam:::user/MK1"}"#]);
        let condition = select(vec![
            "",
            r#", "Condition": {"StringEquals": {"s3:ExistingObjectTag/a": "1"}}"#,
            r#", "Condition": {"Null": {"s3:prefix": "true"}}"#,
        ]);
        (effect, action, principal, condition).prop_map(|(effect, action, principal, condition)| {
            format!(
                r#"{{"Effect": "{effect}", "Principal": {principal}, "Action": "{action}", "Resource": ["arn:aws:s3:::b", "arn:aws:s3:::b/*"]{condition}}}"#
            )
        })
    }

    proptest! {
        /// Adding a denial never allows more, whatever the policy and the request are.
        #[test]
        fn never_allow_more(
            statements in proptest::collection::vec(statement(), 1..4),
            denial in statement(),
            action in select(vec!["GetObject", "PutObject", "ListBucket"]),
            is_signed in any::<bool>(),
            tags in select(vec![None, Some("1"), Some("2")]),
        ) {
            let denial = denial.replace("Allow", "Deny");
            let policy = |all: &[String]| format!(r#"{{"Statement": [{}]}}"#, all.join(","));
            let ask = || {
                let sent = get().by(is_signed.then_some("MK1"));
                match tags {
                    Some(value) => sent.tagged("a", value),
                    None => sent,
                }
            };
            let key = (action != "ListBucket").then_some("k");
            let rank = |decision| match decision {
                Decision::Deny | Decision::TooCostly => 0,
                Decision::Silent => 1,
                // It may become any other.
                Decision::Open => 2,
                Decision::Allow => 3,
            };
            let before = decide(&policy(&statements), action, key, ask());
            let more = [statements, vec![denial]].concat();
            let after = decide(&policy(&more), action, key, ask());
            prop_assert!(rank(after) <= rank(before) || after == Decision::Open && before == Decision::Silent);
        }
    }
}

#[test]
fn a_statement_for_the_own_folder_of_each_key_is_not_public() {
    let is_public = |resource| parse(&one("Allow", "s3:*", resource, "")).unwrap().is_public();
    assert!(!is_public("b/home/${aws:username}/*"));
    assert!(is_public("b/home/${aws:username, 'guest'}/*"));
}
