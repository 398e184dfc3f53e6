//! Parses the metadata, tags and locks that MinIO adds to a listing with `metadata=true`.

use std::collections::BTreeMap;

use mews_base::date;
use mews_s3::object::meta::CLASS_HEADER;
use percent_encoding::percent_decode_str;

use crate::{
    client::HttpResponse,
    transfer::model::{
        version::{ListedMetadata, ListedVersion, UNLISTED_HEADER, USER_PREFIX},
        xml::Element,
    },
};

/// Marks a version that nobody can read without the client's key.
const CUSTOMER_KEY_HEADER: &str = "x-amz-server-side-encryption-customer-algorithm";

/// Parses the `entry` of a listing, whose usual fields are those of `version`. Returns `None` if
/// the entry cannot replace a HEAD request.
pub fn parse_metadata(entry: &Element, version: &ListedVersion) -> Option<ListedMetadata> {
    // An entry without tags has no `UserTags`, but neither has any entry of an old release. The
    // element `Internal` is younger than `UserTags`, and so tells the two cases apart.
    entry.find("Internal")?;
    let tags = parse_tags(entry.find_text("UserTags").unwrap_or_default())?;
    let mut headers = vec![
        ("content-length".to_owned(), version.size.to_string()),
        ("etag".to_owned(), version.etag.clone()),
        ("last-modified".to_owned(), date::to_http(version.modified)),
        ("x-amz-tagging-count".to_owned(), tags.len().to_string()),
        (CLASS_HEADER.to_owned(), entry.find_text("StorageClass")?.to_owned()),
    ];
    for field in &entry.find("UserMetadata")?.children {
        let name = field.name.to_ascii_lowercase();
        // A retention that was removed leaves empty fields behind.
        let is_unset = field.text.is_empty() && !name.starts_with(USER_PREFIX);
        if name == CUSTOMER_KEY_HEADER {
            return None;
        } else if !is_unset && name != CLASS_HEADER && name != UNLISTED_HEADER {
            headers.push((name, field.text.clone()));
        }
    }
    let head = HttpResponse { status: 200, headers, ..HttpResponse::default() };
    Some(ListedMetadata { head, tags })
}

/// Parses tags in the form of a query, such as `team=a+b&year=2026`.
fn parse_tags(query: &str) -> Option<BTreeMap<String, String>> {
    let decode = |text: &str| {
        percent_decode_str(&text.replace('+', " ")).decode_utf8().ok().map(String::from)
    };
    let parse_tag = |tag: &str| {
        let (key, value) = tag.split_once('=').unwrap_or((tag, ""));
        decode(key).zip(decode(value))
    };
    query.split('&').filter(|tag| !tag.is_empty()).map(parse_tag).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_entry(fields: &str, rest: &str) -> Option<ListedMetadata> {
        let entry = format!(
            "<Version><StorageClass>STANDARD</StorageClass>\
             <UserMetadata>{fields}</UserMetadata>{rest}</Version>"
        );
        parse_metadata(&Element::parse_any(&entry).expect("XML"), &ListedVersion::default())
    }

    #[test]
    fn entry_has_the_fields_and_tags_of_its_version() {
        let fields = "<X-Amz-Meta-Empty/><x-amz-object-lock-mode/><expires>0</expires>\
                      <content-type>text/a</content-type>";
        let rest = "<UserTags>k=v+w&amp;empty=&amp;sum=a%2Bb</UserTags><Internal/>";
        let ListedMetadata { head, tags } = parse_entry(fields, rest).expect("complete");
        assert_eq!(head.header("x-amz-meta-empty"), Some(""));
        assert_eq!(head.header("content-type"), Some("text/a"));
        assert_eq!([head.header("x-amz-object-lock-mode"), head.header("expires")], [None, None]);
        let tags: Vec<_> = tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(tags, ["empty=", "k=v w", "sum=a+b"]);
    }

    #[test]
    fn entry_of_an_old_release_or_with_a_client_key_does_not_replace_a_request() {
        assert_eq!(parse_entry("", ""), None);
        let fields = format!("<{CUSTOMER_KEY_HEADER}>AES256</{CUSTOMER_KEY_HEADER}>");
        assert_eq!(parse_entry(&fields, "<Internal/>"), None);
    }
}
