//! Tags in headers, documents and forms.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/object-tagging.html>

use bytes::Bytes;
use mews_store::table::object::Tags;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::{
    error::{Code, S3Error},
    request::{QueryParams, Request},
    xml,
};

pub(crate) const OBJECT_TAGS_MAX: usize = 10;

/// In characters.
const TAG_KEY_MAX: usize = 128;

/// In characters.
const TAG_VALUE_MAX: usize = 256;

/// The header field with the tags of a new object.
const TAGGING_HEADER: &str = "x-amz-tagging";

const XML_ROOT: &str = "Tagging";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Tagging {
    #[serde(default)]
    tag_set: TagSet,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct TagSet {
    #[serde(default)]
    tag: Vec<Tag>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Tag {
    key: String,
    value: String,
}

/// Parses a document with at most `max` tags.
pub(crate) fn parse_tags(document: &[u8], max: usize) -> Result<Tags, S3Error> {
    let Tagging { tag_set } = xml::parse_strict(document, XML_ROOT)?;
    collect_tags(tag_set, max)
}

pub(crate) fn collect_tags(tag_set: TagSet, max: usize) -> Result<Tags, S3Error> {
    let mut tags = Tags::new();
    for Tag { key, value } in tag_set.tag {
        if tags.insert(key, value).is_some() {
            return Err(invalid_tag_error("Cannot provide multiple Tags with the same key"));
        }
    }
    check_tags(&tags, max)?;
    Ok(tags)
}

/// Returns the XML document, with tags sorted by key.
pub(crate) fn to_xml(tags: &Tags) -> Result<Bytes, S3Error> {
    let tag = tags.iter().map(|(key, value)| Tag { key: key.clone(), value: value.clone() });
    xml::to_xml(XML_ROOT, &Tagging { tag_set: TagSet { tag: tag.collect() } })
}

/// Converts the tags of a form to the format of the header. As on AWS, an empty field and XML of
/// another shape set none. A tag in the wrong place is refused, because it would be lost.
pub(crate) fn to_header(document: &str) -> Result<String, S3Error> {
    if document.trim().is_empty() || xml::lacks_element(document, "Tag") {
        return Ok(String::new());
    }
    let tags = parse_tags(document.as_bytes(), OBJECT_TAGS_MAX)?;
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let pairs = tags.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value)));
    Ok(pairs.collect::<Vec<_>>().join("&"))
}

/// Parses the tags of a new object from `x-amz-tagging`, which has the format of a query.
pub fn parse_header(request: &Request) -> Result<Tags, S3Error> {
    let value = request.header(TAGGING_HEADER).unwrap_or_default();
    let wrong = || {
        let message = "The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL \
             query parameters without tag name duplicates.";
        S3Error::invalid_argument(TAGGING_HEADER, String::from_utf8_lossy(value), message)
    };
    let pairs = QueryParams::parse(value).map_err(|_| wrong())?;
    let mut tags = Tags::new();
    for (key, value) in pairs.iter() {
        if tags.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(wrong());
        }
    }
    check_tags(&tags, OBJECT_TAGS_MAX)?;
    Ok(tags)
}

fn check_tags(tags: &Tags, max: usize) -> Result<(), S3Error> {
    if tags.len() > max {
        return Err(invalid_tag_error(format!(
            "There are {} tags, and at most {max} are allowed",
            tags.len()
        )));
    }
    for (key, value) in tags {
        if key.is_empty() || !is_valid_text(key, TAG_KEY_MAX) {
            return Err(
                invalid_tag_error("The TagKey you have provided is invalid").detail("TagKey", key)
            );
        }
        if !is_valid_text(value, TAG_VALUE_MAX) {
            return Err(invalid_tag_error("The TagValue you have provided is invalid")
                .detail("TagValue", value));
        }
        if key.get(..4).is_some_and(|prefix| prefix.eq_ignore_ascii_case("aws:")) {
            let message = "System tags cannot be added/updated by requester";
            return Err(invalid_tag_error(message).detail("TagKey", key));
        }
    }
    Ok(())
}

/// Whether a text has only characters that AWS allows, and at most `max` of them.
fn is_valid_text(text: &str, max: usize) -> bool {
    let is_allowed = |c: char| {
        c.is_alphanumeric() || "+-=._:/@".contains(c) || (c.is_whitespace() && !c.is_control())
    };
    text.chars().count() <= max && text.chars().all(is_allowed)
}

fn invalid_tag_error(message: impl Into<String>) -> S3Error {
    S3Error::new(Code::InvalidTag, message)
}

#[cfg(test)]
mod tests {
    use mews_cluster::view::Config;

    use super::*;
    use crate::{request, tests::build_head};

    fn to_tags(pairs: &[(&str, &str)]) -> Tags {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn tagging_xml(pairs: &[(&str, &str)]) -> String {
        let tag = |(key, value): &(&str, &str)| {
            format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>")
        };
        let tags: String = pairs.iter().map(tag).collect();
        format!("<Tagging xmlns=\"{}\"><TagSet>{tags}</TagSet></Tagging>", xml::NAMESPACE)
    }

    fn parse_header_value(value: &str) -> Result<Tags, Code> {
        let head = build_head("PUT", b"/b/k", &[(TAGGING_HEADER, value)]);
        let request = request::parse(head, &Config::default()).expect("a request");
        parse_header(&request).map_err(|error| error.code)
    }

    #[test]
    fn tagging_xml_round_trips_and_malformed_xml_is_refused() {
        for pairs in [&[][..], &[("a", ""), ("colour of the sky", "blue + grey/é")]] {
            let read = parse_tags(tagging_xml(pairs).as_bytes(), OBJECT_TAGS_MAX);
            assert_eq!(read, Ok(to_tags(pairs)));
            let written = to_xml(&to_tags(pairs)).expect("plain text");
            assert_eq!(parse_tags(&written, OBJECT_TAGS_MAX), read);
        }
        for wrong in ["<Tagging><TagSet><Tag><Key>a</Key></Tag></TagSet></Tagging>", "<TagSet/>"] {
            let error = parse_tags(wrong.as_bytes(), OBJECT_TAGS_MAX).expect_err(wrong);
            assert_eq!(error.code, Code::MalformedXML, "{wrong}");
        }
    }

    #[test]
    fn tags_beyond_aws_limits_are_refused() {
        let key = "é".repeat(TAG_KEY_MAX);
        let value = "é".repeat(TAG_VALUE_MAX);
        let names: Vec<String> = (0..=OBJECT_TAGS_MAX).map(|n| format!("k{n}")).collect();
        let many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "")).collect();
        assert!(parse_tags(tagging_xml(&[(&key, &value)]).as_bytes(), 1).is_ok());
        assert!(parse_tags(tagging_xml(&many[1..]).as_bytes(), OBJECT_TAGS_MAX).is_ok());
        for refused in [
            &many[..],
            &[("", "v")],
            &[("a", ""), ("a", "")],
            &[("AWS:a", "")],
            &[("a!", "")],
            &[("a", "b?")],
            &[("a\n", "")],
            &[(&format!("{key}a"), "")],
            &[("a", &format!("{value}a"))],
        ] {
            let error =
                parse_tags(tagging_xml(refused).as_bytes(), OBJECT_TAGS_MAX).expect_err("refused");
            assert_eq!(error.code, Code::InvalidTag, "{refused:?}");
        }
    }

    #[test]
    fn tagging_header_is_parsed_as_query_string() {
        assert_eq!(parse_header_value("a=1&b"), Ok(to_tags(&[("a", "1"), ("b", "")])));
        assert_eq!(parse_header_value("a%20b=c+d%2B"), Ok(to_tags(&[("a b", "c d+")])));
        assert_eq!(parse_header_value(""), Ok(Tags::new()));
        assert_eq!(parse_header_value("a=1&a=2"), Err(Code::InvalidArgument));
        assert_eq!(parse_header_value("a=%FF"), Err(Code::InvalidArgument));
        assert_eq!(parse_header_value("=1"), Err(Code::InvalidTag));
        assert_eq!(parse_header_value("aws:a=1"), Err(Code::InvalidTag));
    }
}
