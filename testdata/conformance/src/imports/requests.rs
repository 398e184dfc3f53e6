//! The requests that an import sends to its source for each object.

use super::{
    mock::{MockImport, MockObject},
    parse_incomplete, parse_summary,
};
use crate::signed;

const EXPIRES: &str = "Sun, 01 Jan 2040 00:00:00 GMT";

fn build_object(colour: &str, tag: &'static str) -> MockObject {
    let fields = format!("expires: {EXPIRES}\r\nx-amz-meta-colour: {colour}\r\n");
    MockObject { fields, tag: Some(tag), ..MockObject::with_parts(&["content"]) }
}

#[test]
fn object_of_minio_is_read_once_and_then_compared_by_its_listing() {
    let import = MockImport::start_minio();
    import.put_object("a", build_object("red", "team=one"));
    assert_eq!(parse_summary(&import.run_minio_import(&["--yes"]))["objects"], 1);
    assert_eq!(import.take_object_requests(), ["GET a"]);
    let copy = signed::get(&import.target, "a");
    assert_eq!(copy.header("expires"), Some(EXPIRES));
    assert_eq!(copy.header("x-amz-tagging-count"), Some("1"));

    assert_eq!(parse_summary(&import.run_minio_import(&["--yes"]))["objects"], 0);
    assert_eq!(import.take_object_requests(), [""; 0]);
}

#[test]
fn changed_tag_or_metadata_in_a_listing_of_minio_arrives() {
    let import = MockImport::start_minio();
    import.put_object("a", build_object("red", "team=one"));
    parse_summary(&import.run_minio_import(&["--yes"]));
    import.put_object("a", build_object("red", "team=two"));
    let tags = "<Tagging><TagSet><Tag><Key>team</Key><Value>two</Value></Tag></TagSet></Tagging>";
    import.put_answer("GET /conformance/a?tagging=", "", tags);
    assert_eq!(parse_summary(&import.run_minio_import(&["--yes"]))["updates"], 1);
    import.put_object("a", build_object("blue", "team=two"));
    assert_eq!(parse_summary(&import.run_minio_import(&["--yes"]))["objects"], 1);
    assert_eq!(signed::get(&import.target, "a").header("x-amz-meta-colour"), Some("blue"));
}

#[test]
fn verify_finds_a_difference_that_no_listing_shows() {
    let import = MockImport::start_minio();
    import.put_object("a", build_object("red", "team=one"));
    parse_summary(&import.run_minio_import(&["--yes"]));
    let fields = "x-amz-meta-colour: red\r\n".to_owned();
    import.put_object("a", MockObject { fields, ..build_object("red", "team=one") });
    let verified = parse_incomplete(&import.run_minio_import(&["--verify"]));
    assert_eq!(verified["buckets"][0]["objects"], 1, "{verified}");
}

#[test]
fn object_of_another_store_is_inspected_once_in_each_run() {
    let import = MockImport::start();
    import.put_object("a", MockObject::with_parts(&["content"]));
    for first in ["GET a", "HEAD a"] {
        parse_summary(&import.run_import(&["--yes"]));
        let mut expected = [first, "GET a?acl=", "GET a?tagging="];
        expected.sort_unstable();
        assert_eq!(import.take_object_requests(), expected);
    }
}
