//! Converts the CORS rules of a store that accepts more than S3 does.
//!
//! Garage accepts any word as a method or an origin, and `*` as a method or an exposed header. A
//! single such value would make Mews refuse all rules of the bucket.

use mews_domain::cors::EXPOSED_HEADERS;
use mews_s3::bucket::document::normalize_setting;

use crate::transfer::model::{notes::Notes, setting::CORS, xml::Element};

pub const ALL_METHODS: &str = "GET,HEAD,PUT,POST,DELETE";

/// Expands wildcards, and removes invalid values. The result never allows more than the source.
pub(super) fn convert_cors(root: &mut Element, notes: &mut Notes) {
    for rule in &mut root.children {
        let values = std::mem::take(&mut rule.children).into_iter();
        rule.children = values.flat_map(|value| convert_value(value, notes)).collect();
    }
    // A rule without an origin or a method matches no request.
    root.children.retain(|rule| {
        rule.find("AllowedOrigin").is_some() && rule.find("AllowedMethod").is_some()
    });
}

/// The elements that replace one element of a rule.
fn convert_value(value: Element, notes: &mut Notes) -> Vec<Element> {
    let expand = |list: &str| -> Vec<Element> {
        list.split(',').map(|text| Element { text: text.to_owned(), ..value.clone() }).collect()
    };
    match (value.name.as_str(), value.text.as_str()) {
        ("AllowedMethod", "*") => expand(ALL_METHODS),
        // A preflight needs no permission of its own, and an empty age is an absent one.
        ("AllowedMethod", "OPTIONS") | ("MaxAgeSeconds", "") => Vec::new(),
        ("ExposeHeader", "*") => {
            notes.hint(
                "CORS rules: ExposeHeader * becomes a list of the usual headers. Add the \
                 x-amz-meta- fields that scripts read",
            );
            expand(EXPOSED_HEADERS)
        }
        (name, text) if is_invalid(&value) => {
            notes.hint(format!("CORS rules: the invalid {name} {text:?} is left out"));
            Vec::new()
        }
        _ => vec![value],
    }
}

/// Whether Mews knows an element, and refuses its value. An unknown element may restrict its rule,
/// so it stays, and the rules are reported as not imported.
fn is_invalid(value: &Element) -> bool {
    const KNOWN: [&str; 6] =
        ["ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds"];
    let document = format!(
        "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin>{}\
         <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>",
        value.to_xml()
    );
    KNOWN.contains(&value.name.as_str()) && normalize_setting(CORS.name(), &document).is_err()
}
