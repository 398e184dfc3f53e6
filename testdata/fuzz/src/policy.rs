//! Bucket policies and their matching. A zero byte separates the policy from a request.

use mews_core::{
    s3::{access::fuzz, request},
    view::Config,
};

use crate::routing::read_head;

pub fn check_input(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let Some((document, head)) = text.split_once('\0') else { return };
    let proxies = vec!["192.0.2.0/24".parse().expect("a network")];
    let config = Config { trusted_proxies: Some(proxies), ..Config::default() };
    if let Ok(request) = request::parse(read_head(head.as_bytes()), &config) {
        fuzz::check_policy(document, &request, &config);
    }
}

pub fn list_samples() -> Vec<Vec<u8>> {
    let conditions = [
        r#""StringLike": {"s3:prefix": ["home/${aws:username}/*", "a?*b${*}"], "aws:UserAgent": "*a*a?b*"}"#,
        r#""NotIpAddress": {"aws:SourceIp": ["10.0.0.0/8", "::1"]}, "Bool": {"aws:SecureTransport": false}"#,
        r#""NumericLessThanIfExists": {"s3:max-keys": 10}, "DateGreaterThan": {"aws:CurrentTime": "2020-01-01T00:00:00Z"}"#,
        r#""ForAllValues:StringEqualsIgnoreCase": {"s3:RequestObjectTagKeys": "A"}, "Null": {"s3:x-amz-acl": "true"}"#,
        r#""ArnNotLike": {"aws:PrincipalArn": "arn:aws:iam:::user/M*"}, "StringNotEquals": {"s3:x-amz-copy-source": "b/k"}"#,
    ];
    let heads = [
        "GET /b?prefix=home/MK1/a&max-keys=5\nhost h\nuser-agent banana\nx-forwarded-for 10.1.1.1",
        "PUT /b/home/MK1/k\nhost h\nx-amz-tagging a=b\nx-amz-acl private\nx-amz-copy-source /b/k",
    ];
    let make_sample = |condition, head| {
        format!(
            r#"{{"Version": "2012-10-17", "Statement": [
            {{"Effect": "Allow", "Principal": "*", "Action": ["s3:Get*", "s3:ListBucket"], "Resource": "arn:aws:s3:::b*"}},
            {{"Effect": "Deny", "NotPrincipal": {{"AWS": "arn:aws:iam:::user/MK2"}}, "NotAction": "s3:Delete*",
            "Resource": ["arn:aws:s3:::b", "arn:aws:s3:::b/home/${{aws:username, 'x'}}/*"], "Condition": {{{condition}}}}}]}}{}{head}"#,
            '\0'
        )
    };
    conditions
        .iter()
        .flat_map(|condition| heads.map(|head| make_sample(condition, head).into()))
        .collect()
}
