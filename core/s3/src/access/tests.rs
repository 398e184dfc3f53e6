use mews_base::time::Timestamp;
use mews_cluster::view::Config;
use mews_core::testing::Req;
use mews_domain::policy::{
    action::{all_actions, for_operation},
    *,
};
use mews_store::table::object::Tags;

use super::context::{KnownTags, PolicyContext};
use crate::request::{self, Requirement, operations};

/// A request as policies see it.
struct PolicyInput {
    req: Req,
    sender: Option<&'static str>,
    tags: Option<Tags>,
}

fn signed_input(req: Req) -> PolicyInput {
    PolicyInput { req, sender: Some("MK1"), tags: None }
}

impl PolicyInput {
    fn signed_by(self, sender: Option<&'static str>) -> Self {
        Self { sender, ..self }
    }

    fn with_tag(self, key: &str, value: &str) -> Self {
        Self { tags: Some(Tags::from([(key.to_owned(), value.to_owned())])), ..self }
    }
}

fn eval_policy(policy: &str, action: &str, key: Option<&str>, sent: PolicyInput) -> Decision {
    let now = Timestamp(1_700_000_000_000);
    let proxies = ["10.0.0.1", "10.0.1.0/24"].map(|text| parse_network(text).expect("a network"));
    let config = Config { trusted_proxies: Some(proxies.to_vec()), ..Config::default() };
    let (head, ..) = sent.req.into_head(now);
    let request = request::parse(head, &config).expect("a request");
    let context = PolicyContext {
        request: &request,
        key_as_prefix: None,
        op: request.op,
        version: request.version(),
        config: &config,
        now,
        sender: sent.sender,
        existing_tags: sent
            .tags
            .as_ref()
            .map_or(KnownTags::Unread, |tags| KnownTags::Read(Some(tags))),
        body_tags: KnownTags::Unread,
        budget: &Budget::new(STEPS_MAX),
    };
    parse_policy(policy)
        .unwrap_or_else(|error| panic!("{policy}: {error}"))
        .evaluate(action, key, &context)
}

fn parse_policy(policy: &str) -> Result<BucketPolicy, String> {
    BucketPolicy::parse(policy, |name| name == "b").map_err(|error| error.to_string())
}

/// A policy with one statement; `rest` are further members of it.
fn policy_json(effect: &str, action: &str, resource: &str, rest: &str) -> String {
    format!(
        r#"{{"Version": "2012-10-17", "Statement": [{{"Effect": "{effect}", "Principal": "*", "Action": "{action}",
        "Resource": "arn:aws:s3:::{resource}"{rest}}}]}}"#
    )
}

fn allow_if(condition: &str) -> String {
    policy_json("Allow", "s3:*", "b/*", &format!(r#", "Condition": {condition}"#))
}

fn get_input() -> PolicyInput {
    signed_input(Req::get("/b/k"))
}

#[test]
fn actions_resources_and_principals_select_requests() {
    let allow = policy_json("Allow", "s3:GetObject", "b/img/*", "");
    assert_eq!(eval_policy(&allow, "GetObject", Some("img/k"), get_input()), Decision::Allow);
    assert_eq!(
        eval_policy(&allow, "GetObject", Some("img/k"), get_input().signed_by(None)),
        Decision::Allow
    );
    assert_eq!(eval_policy(&allow, "GetObject", Some("k"), get_input()), Decision::NoMatch);
    assert_eq!(
        eval_policy(&allow, "GetObjectVersion", Some("img/k"), get_input()),
        Decision::NoMatch
    );
    assert_eq!(eval_policy(&allow, "ListBucket", None, get_input()), Decision::NoMatch);
    let all = policy_json("Allow", "s3:Get*", "b*", "");
    assert_eq!(eval_policy(&all, "GetObject", Some("k"), get_input()), Decision::Allow);
    assert_eq!(eval_policy(&all, "GetBucketLocation", None, get_input()), Decision::Allow);
    let named = allow.replace(r#""*""#, r#"{"AWS": ["arn:aws:iam:::user/MK1", "111122223333"]}"#);
    let root = allow.replace(r#""*""#, r#"{"AWS": "arn:aws:iam:::root"}"#);
    assert_eq!(
        eval_policy(&root, "GetObject", Some("img/k"), get_input().signed_by(Some("MK2"))),
        Decision::Allow
    );
    assert_eq!(
        eval_policy(&root, "GetObject", Some("img/k"), get_input().signed_by(None)),
        Decision::NoMatch
    );
    let elsewhere = named.replace("iam:::user", "iam::123456789012:user");
    assert_eq!(eval_policy(&elsewhere, "GetObject", Some("img/k"), get_input()), Decision::NoMatch);
    assert_eq!(eval_policy(&named, "GetObject", Some("img/k"), get_input()), Decision::Allow);
    assert_eq!(
        eval_policy(&named, "GetObject", Some("img/k"), get_input().signed_by(Some("MK2"))),
        Decision::NoMatch
    );
    assert_eq!(
        eval_policy(&named, "GetObject", Some("img/k"), get_input().signed_by(None)),
        Decision::NoMatch
    );
    // Everybody but one key, everything but one action, everywhere but in one folder.
    let but = policy_json("Deny", "s3:GetObject", "b/open/*", "")
        .replace(r#""Principal": "*""#, r#""NotPrincipal": {"AWS": "arn:aws:iam:::user/MK1"}"#)
        .replace(r#""Action""#, r#""NotAction""#)
        .replace(r#""Resource""#, r#""NotResource""#);
    assert_eq!(
        eval_policy(&but, "PutObject", Some("k"), get_input().signed_by(None)),
        Decision::Deny
    );
    assert_eq!(eval_policy(&but, "PutObject", Some("k"), get_input()), Decision::NoMatch);
    assert_eq!(
        eval_policy(&but, "GetObject", Some("k"), get_input().signed_by(None)),
        Decision::NoMatch
    );
    assert_eq!(
        eval_policy(&but, "PutObject", Some("open/k"), get_input().signed_by(None)),
        Decision::NoMatch
    );
}

/// Examples of AWS's documentation, shortened.
#[test]
fn conditions_match_aws_examples() {
    let allowed = |condition: &str, sent: PolicyInput| {
        eval_policy(&allow_if(condition), "GetObject", Some("k"), sent)
    };
    let header = |name: &str, value: &str| signed_input(Req::put("/b/k", "").header(name, value));
    let yes = Decision::Allow;
    let no = Decision::NoMatch;
    for (condition, sent, expected) in [
        (
            r#"{"StringEquals": {"s3:x-amz-acl": ["public-read", "private"]}}"#,
            header("x-amz-acl", "private"),
            yes,
        ),
        (r#"{"StringEquals": {"s3:x-amz-acl": "public-read"}}"#, get_input(), no),
        (r#"{"StringNotEquals": {"s3:x-amz-acl": "public-read"}}"#, get_input(), yes),
        (
            r#"{"StringNotEquals": {"s3:x-amz-acl": ["private", "public-read"]}}"#,
            header("x-amz-acl", "private"),
            no,
        ),
        (r#"{"StringEqualsIfExists": {"s3:x-amz-acl": "public-read"}}"#, get_input(), yes),
        (r#"{"Null": {"s3:x-amz-acl": "true"}}"#, get_input(), yes),
        (r#"{"Null": {"s3:x-amz-acl": false}}"#, get_input(), no),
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
        (r#"{"DateGreaterThan": {"aws:CurrentTime": "2023-11-14T00:00:00Z"}}"#, get_input(), yes),
        (r#"{"DateLessThan": {"aws:EpochTime": "1699999999"}}"#, get_input(), no),
        (r#"{"ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*:user/MK?"}}"#, get_input(), yes),
        (
            r#"{"StringEquals": {"aws:username": "MK1"}, "Null": {"s3:prefix": "true"}}"#,
            get_input(),
            yes,
        ),
        (
            r#"{"StringEquals": {"aws:username": "MK1"}, "Null": {"s3:prefix": "false"}}"#,
            get_input(),
            no,
        ),
        (
            r#"{"StringEquals": {"s3:ExistingObjectTag/class": "open"}}"#,
            get_input().with_tag("class", "open"),
            yes,
        ),
        (
            r#"{"StringEquals": {"s3:ExistingObjectTag/class": "open"}}"#,
            get_input().with_tag("class", "secret"),
            no,
        ),
        (
            r#"{"StringEquals": {"s3:ExistingObjectTag/class": "open"}}"#,
            get_input(),
            Decision::NeedsTags,
        ),
        (r#"{"Bool": {"s3:ObjectCreationOperation": "true"}}"#, get_input(), yes),
    ] {
        assert_eq!(allowed(condition, sent), expected, "{condition}");
    }
}

#[test]
fn conditions_ignore_values_that_the_operation_does_not_use() {
    let prefix = allow_if(r#"{"StringLike": {"s3:prefix": "open/*"}}"#);
    let get = signed_input(Req::get("/b/k?prefix=open/"));
    assert_eq!(eval_policy(&prefix, "GetObject", Some("k"), get), Decision::NoMatch);
    let acl = allow_if(r#"{"StringEquals": {"s3:x-amz-acl": "private"}}"#);
    let get = signed_input(Req::get("/b/k").header("x-amz-acl", "private"));
    assert_eq!(eval_policy(&acl, "GetObject", Some("k"), get), Decision::NoMatch);
    let new = allow_if(r#"{"Null": {"s3:if-none-match": "false"}}"#);
    for (value, expected) in [("*", Decision::Allow), ("\"x\"", Decision::NoMatch)] {
        let put = signed_input(Req::put("/b/k", "").header("if-none-match", value));
        assert_eq!(eval_policy(&new, "PutObject", Some("k"), put), expected, "{value}");
    }
    let key =
        allow_if(r#"{"ArnEquals": {"aws:PrincipalArn": "arn:aws:iam::123456789012:user/MK1"}}"#);
    assert_eq!(eval_policy(&key, "GetObject", Some("k"), get_input()), Decision::Allow);
}

#[test]
fn numeric_and_tag_key_conditions_are_evaluated() {
    let list = |target: &str| signed_input(Req::get(target));
    let few = policy_json(
        "Allow",
        "s3:ListBucket",
        "b",
        r#", "Condition": {"NumericLessThanEquals": {"s3:max-keys": "10"}}"#,
    );
    assert_eq!(eval_policy(&few, "ListBucket", None, list("/b?max-keys=9")), Decision::Allow);
    assert_eq!(eval_policy(&few, "ListBucket", None, list("/b?max-keys=11")), Decision::NoMatch);
    assert_eq!(eval_policy(&few, "ListBucket", None, list("/b")), Decision::NoMatch);
    let put = |tags: &str| signed_input(Req::put("/b/k", "").header("x-amz-tagging", tags));
    for (quantity, tags, expected) in [
        ("ForAllValues", "a=1&b=2", Decision::Allow),
        ("ForAllValues", "a=1&c=2", Decision::NoMatch),
        ("ForAllValues", "", Decision::Allow),
        ("ForAnyValue", "a=1&c=2", Decision::Allow),
        ("ForAnyValue", "", Decision::NoMatch),
    ] {
        let policy = allow_if(&format!(
            r#"{{"{quantity}:StringEquals": {{"s3:RequestObjectTagKeys": ["a", "b"]}}}}"#
        ));
        assert_eq!(
            eval_policy(&policy, "PutObject", Some("k"), put(tags)),
            expected,
            "{quantity} {tags}"
        );
    }
}

#[test]
fn policy_variables_expand_to_request_values() {
    let own = policy_json("Allow", "s3:*", "b/home/${aws:username}/*", "");
    assert_eq!(eval_policy(&own, "GetObject", Some("home/MK1/k"), get_input()), Decision::Allow);
    assert_eq!(eval_policy(&own, "GetObject", Some("home/MK2/k"), get_input()), Decision::NoMatch);
    assert_eq!(
        eval_policy(&own, "GetObject", Some("home//k"), get_input().signed_by(None)),
        Decision::NoMatch
    );
    // A value is never a pattern.
    assert_eq!(
        eval_policy(&own, "GetObject", Some("home/MK1/k"), get_input().signed_by(Some("*"))),
        Decision::NoMatch
    );
    let default = own.replace("aws:username", "aws:username, 'guest'");
    assert_eq!(
        eval_policy(&default, "GetObject", Some("home/guest/k"), get_input().signed_by(None)),
        Decision::Allow
    );
    let escaped = policy_json("Allow", "s3:*", "b/${*}", "");
    assert_eq!(eval_policy(&escaped, "GetObject", Some("*"), get_input()), Decision::Allow);
    assert_eq!(eval_policy(&escaped, "GetObject", Some("k"), get_input()), Decision::NoMatch);
    // The older policy version has no variables.
    let old = own.replace("2012-10-17", "2008-10-17");
    assert_eq!(eval_policy(&old, "GetObject", Some("home/MK1/k"), get_input()), Decision::NoMatch);
}

#[test]
fn source_ip_is_the_last_untrusted_forwarded_address() {
    let near = allow_if(r#"{"IpAddress": {"aws:SourceIp": ["192.0.2.0/24", "2001:db8::1"]}}"#);
    let tls = allow_if(r#"{"Bool": {"aws:SecureTransport": "true"}}"#);
    let from = |peer: &'static str, hops: &str| {
        signed_input(
            Req::get("/b/k")
                .peer(peer)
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
        let expected = if is_near { Decision::Allow } else { Decision::NoMatch };
        assert_eq!(
            eval_policy(&near, "GetObject", Some("k"), from(peer, hops)),
            expected,
            "{peer} {hops}"
        );
    }
    assert_eq!(
        eval_policy(&tls, "GetObject", Some("k"), from("10.0.0.1:5", "192.0.2.7")),
        Decision::Allow
    );
    assert_eq!(
        eval_policy(&tls, "GetObject", Some("k"), from("192.0.2.7:5", "")),
        Decision::NoMatch
    );
}

#[test]
fn invalid_policy_errors_name_the_bad_element() {
    let good = policy_json("Allow", "s3:GetObject", "b/*", "");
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
            "\"Condition\": {\"Bool\": {\"aws:ViaAWSServise\": \"true\"}}, \"Effect\"",
            "ViaAWSServise",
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
        let error = parse_policy(&policy).expect_err(&policy);
        assert!(error.contains(named), "{policy}: {error}");
    }
    assert!(parse_policy(&good).is_ok());
    assert!(parse_policy(r#"{"Statement": []}"#).is_err());
    assert!(parse_policy("[]").is_err());
}

#[test]
fn wildcard_principal_is_public_unless_a_condition_restricts_it() {
    let is_public = |policy: &str| parse_policy(policy).expect("a policy").is_public();
    assert!(is_public(&policy_json("Allow", "s3:GetObject", "b/*", "")));
    assert!(!is_public(&policy_json("Deny", "s3:GetObject", "b/*", "")));
    for (condition, expected) in [
        (r#"{"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}"#, false),
        (r#"{"IpAddress": {"aws:SourceIp": "0.0.0.0/1"}}"#, true),
        (r#"{"NotIpAddress": {"aws:SourceIp": "192.0.2.0/24"}}"#, true),
        (r#"{"StringEquals": {"aws:username": "MK1"}}"#, false),
        (r#"{"ForAllValues:StringEquals": {"aws:username": "MK1"}}"#, true),
        (r#"{"StringLike": {"aws:username": "MK*"}}"#, true),
        (r#"{"StringLike": {"aws:Referer": "http://example.com/*"}}"#, true),
    ] {
        assert_eq!(is_public(&allow_if(condition)), expected, "{condition}");
    }
}

mod more_denials {
    use proptest::{prelude::*, sample::select};

    use super::*;

    fn any_statement() -> impl Strategy<Value = String> {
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
        fn adding_a_deny_statement_never_allows_more(
            statements in proptest::collection::vec(any_statement(), 1..4),
            denial in any_statement(),
            action in select(vec!["GetObject", "PutObject", "ListBucket"]),
            is_signed in any::<bool>(),
            tags in select(vec![None, Some("1"), Some("2")]),
        ) {
            let denial = denial.replace("Allow", "Deny");
            let policy = |all: &[String]| format!(r#"{{"Statement": [{}]}}"#, all.join(","));
            let ask = || {
                let sent = get_input().signed_by(is_signed.then_some("MK1"));
                match tags {
                    Some(value) => sent.with_tag("a", value),
                    None => sent,
                }
            };
            let key = (action != "ListBucket").then_some("k");
            let rank = |decision| match decision {
                Decision::Deny | Decision::OverBudget => 0,
                Decision::NoMatch => 1,
                // It may become any other.
                Decision::NeedsTags => 2,
                Decision::Allow => 3,
            };
            let before = eval_policy(&policy(&statements), action, key, ask());
            let more = [statements, vec![denial]].concat();
            let after = eval_policy(&policy(&more), action, key, ask());
            prop_assert!(rank(after) <= rank(before) || after == Decision::NeedsTags && before == Decision::NoMatch);
        }
    }
}

#[test]
fn resource_with_username_variable_is_not_public() {
    let is_public =
        |resource| parse_policy(&policy_json("Allow", "s3:*", resource, "")).unwrap().is_public();
    assert!(!is_public("b/home/${aws:username}/*"));
    assert!(is_public("b/home/${aws:username, 'guest'}/*"));
}

#[test]
fn every_operation_on_a_bucket_has_an_action() {
    for op in operations().filter(|op| op.needs() != Requirement::Signature) {
        for names_version in [false, true] {
            let action = for_operation(op.name(), names_version);
            assert!(all_actions().any(|(name, _)| name == action), "{}: {action}", op.name());
        }
    }
}
