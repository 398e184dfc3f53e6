use proptest::prelude::*;

use super::*;
use crate::{request::Requirement, tests::build_head};

fn test_config() -> Config {
    Config { root_domain: Some("s3.example.org".to_owned()), ..Config::default() }
}

fn parse_target(method: &str, target: &str) -> Result<Request, S3Error> {
    parse(build_head(method, target.as_bytes(), &[("host", "127.0.0.1")]), &test_config())
}

fn parse_with_header(
    method: &str,
    target: &str,
    name: &str,
    value: &str,
) -> Result<Request, S3Error> {
    parse(build_head(method, target.as_bytes(), &[(name, value)]), &test_config())
}

fn route_op(method: &str, target: &str) -> Operation {
    parse_target(method, target).unwrap_or_else(|error| panic!("{method} {target}: {error}")).op
}

fn error_code(result: Result<Request, S3Error>) -> Code {
    result.expect_err("it must be refused").code
}

#[test]
fn requests_route_to_their_operations() {
    use Operation as Op;
    for (method, target, expected) in [
        ("GET", "/", Op::ListBuckets),
        ("GET", "/?x-id=ListBuckets&max-buckets=10", Op::ListBuckets),
        ("PUT", "/b", Op::CreateBucket),
        ("PUT", "/b/", Op::CreateBucket),
        ("HEAD", "/b", Op::HeadBucket),
        ("DELETE", "/b", Op::DeleteBucket),
        ("GET", "/b?location", Op::GetBucketLocation),
        ("GET", "/b?versioning", Op::GetBucketVersioning),
        ("GET", "/b?website", Op::GetBucketWebsite),
        ("PUT", "/b?website", Op::PutBucketWebsite),
        ("DELETE", "/b?website=", Op::DeleteBucketWebsite),
        ("GET", "/b", Op::ListObjects),
        ("GET", "/b?prefix=a&delimiter=/", Op::ListObjects),
        ("GET", "/b/?list-type=2", Op::ListObjectsV2),
        ("GET", "/b?uploads=", Op::ListMultipartUploads),
        ("POST", "/b?delete", Op::DeleteObjects),
        ("POST", "/b/", Op::PostObject),
        ("PUT", "/b/k?x-id=PutObject", Op::PutObject),
        ("GET", "/b/k", Op::GetObject),
        ("GET", "/b/k?partNumber=2&versionId=null", Op::GetObject),
        ("HEAD", "/b/k", Op::HeadObject),
        ("GET", "/b/k?attributes", Op::GetObjectAttributes),
        ("DELETE", "/b/k", Op::DeleteObject),
        ("POST", "/b/k?uploads", Op::CreateMultipartUpload),
        ("PUT", "/b/k?partNumber=1&uploadId=u", Op::UploadPart),
        ("POST", "/b/k?uploadId=u", Op::CompleteMultipartUpload),
        ("DELETE", "/b/k?uploadId=u", Op::AbortMultipartUpload),
        ("GET", "/b/k?uploadId=u", Op::ListParts),
        (
            "GET",
            "/b?logging",
            Op::ReadUnset { name: "GetBucketLogging", needs: Requirement::Owner },
        ),
        ("GET", "/b?list-type=2&cors", Op::GetBucketCors),
        ("PUT", "/b?cors", Op::PutBucketCors),
        ("DELETE", "/b?cors", Op::DeleteBucketCors),
        ("GET", "/b?acl", Op::GetBucketAcl),
        ("PUT", "/b?versioning", Op::PutBucketVersioning),
        ("GET", "/b?versions&prefix=a", Op::ListObjectVersions),
        ("GET", "/b?tagging", Op::GetBucketTagging),
        ("PUT", "/b?tagging", Op::PutBucketTagging),
        ("DELETE", "/b?tagging", Op::DeleteBucketTagging),
        ("GET", "/b/k?tagging", Op::GetObjectTagging),
        ("PUT", "/b/k?tagging", Op::PutObjectTagging),
        ("DELETE", "/b/k?tagging", Op::DeleteObjectTagging),
        ("OPTIONS", "/b/k?uploadId=u&acl", Op::Options),
        ("OPTIONS", "/", Op::Options),
    ] {
        assert_eq!(route_op(method, target), expected, "{method} {target}");
    }
    let copy =
        |target| parse_with_header("PUT", target, "x-amz-copy-source", "/b/other").unwrap().op;
    assert_eq!(copy("/b/k"), Op::CopyObject);
    assert_eq!(copy("/b/k?partNumber=1&uploadId=u"), Op::UploadPartCopy);
}

#[test]
fn unsupported_operations_route_to_their_aws_names() {
    for (method, target, name) in [
        ("PUT", "/b?logging", "PutBucketLogging"),
        ("DELETE", "/b?replication", "DeleteBucketReplication"),
        ("PUT", "/b?requestPayment", "PutBucketRequestPayment"),
        ("PUT", "/b/k?encryption", "UpdateObjectEncryption"),
        ("POST", "/b/k?select&select-type=2", "SelectObjectContent"),
        ("POST", "/b/k?restore", "RestoreObject"),
    ] {
        assert_eq!(route_op(method, target), Operation::Unsupported { name }, "{method} {target}");
    }
}

#[test]
fn invalid_method_and_parameter_combinations_are_refused() {
    for (method, target) in [
        ("PUT", "/"),
        ("HEAD", "/"),
        ("PATCH", "/b/k"),
        ("get", "/b/k"),
        ("POST", "/b/k"),
        ("HEAD", "/b?acl"),
        ("HEAD", "/b?cors"),
        ("POST", "/b?cors"),
        ("DELETE", "/b?location"),
        ("GET", "/b?delete"),
        ("PUT", "/b?uploads"),
        ("POST", "/b?website"),
        ("HEAD", "/b?website"),
        ("HEAD", "/b/k?uploadId=u"),
        ("DELETE", "/b/k?uploads"),
        ("PUT", "/b/k?attributes"),
    ] {
        assert_eq!(
            error_code(parse_target(method, target)),
            Code::MethodNotAllowed,
            "{method} {target}"
        );
    }
    for (method, target) in [
        ("PUT", "/b/k?partNumber=1"),
        ("PUT", "/b/k?uploadId=u"),
        ("GET", "/b?acl&versioning"),
        ("DELETE", "/b/k?lifecycle"),
        ("PUT", "/b/k?policy"),
        ("GET", "/b?start-after=a"),
        ("GET", "/b?continuation-token=a"),
        ("GET", "/b?list-type=2&marker=a"),
    ] {
        assert_eq!(
            error_code(parse_target(method, target)),
            Code::InvalidArgument,
            "{method} {target}"
        );
    }
}

#[test]
fn keys_are_decoded_once_and_not_normalised() {
    for (target, key) in [
        ("/b/a//b", "a//b"),
        ("/b//x", "/x"),
        ("/b/../y", "../y"),
        ("/b/.", "."),
        ("/b/%2E%2E/y", "../y"),
        ("/b/a%2Fb", "a/b"),
        ("/b/a+b%2B%20c", "a+b+ c"),
        ("/b/a%252F", "a%2F"),
        ("/b/100%", "100%"),
        ("/b/%zz", "%zz"),
        ("/b/%E1%88%B4", "\u{1234}"),
        ("/b/\u{1234}", "\u{1234}"),
        ("/b/a;b=c&d#e", "a;b=c&d#e"),
    ] {
        let request = parse_target("GET", target).unwrap();
        assert_eq!(request.bucket.as_deref(), Some("b"), "{target}");
        assert_eq!(request.key.as_deref(), Some(key.as_bytes()), "{target}");
    }
    assert_eq!(error_code(parse_target("GET", "/b/%FF")), Code::InvalidURI);
    assert_eq!(error_code(parse_target("GET", "b/k")), Code::InvalidURI);
    assert_eq!(error_code(parse_target("GET", "*")), Code::InvalidURI);
    assert_eq!(error_code(parse_target("GET", "//k")), Code::InvalidBucketName);
    parse_target("PUT", &format!("/b/{}", "k".repeat(KEY_MAX))).unwrap();
    assert_eq!(
        error_code(parse_target("PUT", &format!("/b/{}", "k".repeat(KEY_MAX + 1)))),
        Code::KeyTooLongError
    );
}

#[test]
fn virtual_hosted_bucket_is_parsed_from_the_host() {
    let ask = |host: &str, target: &str| {
        let request =
            parse(build_head("GET", target.as_bytes(), &[("host", host)]), &test_config()).unwrap();
        let key = request.key.map(|key| String::from_utf8(key).unwrap());
        (request.bucket.unwrap_or_default(), key.unwrap_or_default())
    };
    let pair = |bucket: &str, key: &str| (bucket.to_owned(), key.to_owned());
    assert_eq!(ask("photos.s3.example.org", "/a/b"), pair("photos", "a/b"));
    assert_eq!(ask("Photos.S3.Example.Org:3900", "//a"), pair("photos", "/a"));
    assert_eq!(ask("my.photos.s3.example.org.", "/"), pair("my.photos", ""));
    assert_eq!(ask("s3.example.org", "/photos/a"), pair("photos", "a"));
    assert_eq!(ask("xs3.example.org", "/photos/a"), pair("photos", "a"));
    assert_eq!(ask(".s3.example.org", "/photos/a"), pair("photos", "a"));
    assert_eq!(ask("[::1]:3900", "/photos/a"), pair("photos", "a"));
}

#[test]
fn parameters_are_decoded_in_order() {
    let request = parse_target("GET", "/b?prefix=a+b%2Bc&marker&prefix=second&&x=%C3%A9").unwrap();
    assert_eq!(request.query.get("prefix"), Some("a b+c"));
    assert_eq!(request.query.get("marker"), Some(""));
    assert!(request.query.has("x") && !request.query.has("X"));
    let pairs: Vec<_> = request.query.iter().collect();
    assert_eq!(pairs, [("prefix", "a b+c"), ("marker", ""), ("prefix", "second"), ("x", "é")]);
    assert_eq!(error_code(parse_target("GET", "/b?prefix=%FF")), Code::InvalidURI);
    assert_eq!(
        error_code(parse_target("GET", &format!("/b?{}", "a&".repeat(300)))),
        Code::InvalidURI
    );
}

#[test]
fn version_id_parameter_is_validated() {
    parse_target("DELETE", "/b/k?versionId=null").unwrap();
    let id = "0123456789abcdef0123456789abcdef";
    parse_target("GET", &format!("/b/k?versionId={id}")).unwrap();
    assert_eq!(
        error_code(parse_target("PUT", &format!("/b/k?versionId={id}"))),
        Code::InvalidArgument
    );
    assert_eq!(
        error_code(parse_target("DELETE", "/b/k?versionId=3sL4kqtJlcpXroDTDmJ")),
        Code::InvalidArgument
    );
    assert_eq!(error_code(parse_target("GET", "/b/k?versionId=")), Code::InvalidArgument);
}

#[test]
fn unsupported_headers_are_refused_by_name() {
    for (name, value) in [
        ("x-amz-object-lock-event-hold", "ON"),
        ("x-amz-bypass-governance-retention", "true"),
        ("x-amz-grant-list", "id=1"),
        ("x-amz-storage-class", "GLACIER"),
        ("x-amz-write-offset-bytes", "5"),
        ("content-range", "bytes 0-4/10"),
    ] {
        let error = parse_with_header("PUT", "/b/k", name, value).unwrap_err();
        assert_eq!((error.code, error.code.status()), (Code::NotImplemented, 501), "{name}");
        assert!(error.message.contains(name), "{}", error.message);
        assert!(!format!("{error:?}").contains("c2VjcmV0"), "keys are not echoed");
    }
    assert_eq!(
        error_code(parse_with_header("PUT", "/b/k", "x-amz-storage-class", "FAST")),
        Code::InvalidStorageClass
    );
    for (name, value) in [
        ("x-amz-acl", "private"),
        ("x-amz-acl", "bucket-owner-full-control"),
        ("x-amz-storage-class", "STANDARD"),
        ("x-amz-tagging", "a=b"),
        ("x-amz-meta-acl", "public-read"),
        ("x-amz-bucket-object-lock-enabled", "false"),
        ("x-amz-object-lock-legal-hold", "OFF"),
        ("x-amz-object-ownership", "BucketOwnerEnforced"),
    ] {
        parse_with_header("PUT", "/b/k", name, value).unwrap();
    }
}

#[test]
fn aws_chunked_is_removed_from_content_encoding() {
    let coding = |value| {
        parse_with_header("PUT", "/b/k", "content-encoding", value)
            .unwrap()
            .content_encoding()
            .map(|coding| String::from_utf8(coding).unwrap())
    };
    assert_eq!(coding("aws-chunked"), None);
    assert_eq!(coding("gzip"), Some("gzip".to_owned()));
    assert_eq!(coding("aws-chunked, gzip"), Some("gzip".to_owned()));
    assert_eq!(coding("gzip,AWS-Chunked,br"), Some("gzip, br".to_owned()));
    assert_eq!(parse_target("PUT", "/b/k").unwrap().content_encoding(), None);
}

proptest! {
    #[test]
    fn percent_encoded_keys_round_trip(key in "\\PC{1,40}", host in any::<bool>()) {
        let encoded: String = key.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let (host, target) = match host {
            true => ("b.s3.example.org", format!("/{encoded}")),
            false => ("other", format!("/b/{encoded}")),
        };
        let request = parse(build_head("PUT", target.as_bytes(), &[("host", host)]), &test_config()).unwrap();
        prop_assert_eq!(request.bucket.as_deref(), Some("b"));
        prop_assert_eq!(request.key.as_deref(), Some(key.as_bytes()));
    }

    #[test]
    fn parsing_random_targets_never_panics(
        method in "GET|PUT|POST|HEAD|DELETE|OPTIONS|\\PC{0,5}",
        target in proptest::collection::vec(any::<u8>(), 0..60),
        host in "\\PC{0,20}",
    ) {
        let _ = parse(build_head(&method, &target, &[("host", &host)]), &test_config());
        let _ = parse(build_head(&method, &[&b"/"[..], &target].concat(), &[("host", &host)]), &test_config());
    }
}
