//! Reads and writes XML.
//!
//! XML 1.0 cannot represent most control characters, U+FFFE and U+FFFF, but keys may contain them.
//! Documents have them as references nevertheless, like those of AWS: strict parsers refuse these,
//! and no parser reads another key. Clients can avoid that by `encoding-type=url`. Error messages
//! and the result of DeleteObjects replace them.

pub(crate) mod common;
mod elements;

use std::num::NonZeroUsize;

use bytes::Bytes;
pub use elements::{Element, ElementReader, for_each_element};
use mews_base::error::describe_with_causes;
use quick_xml::{de::Deserializer, events::Event, reader::Reader, writer::Writer};
use serde::{Serialize, de::DeserializeOwned};

use crate::error::{Code, S3Error};

pub const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// The namespace of all S3 documents except errors.
pub const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// The maximum size of a `SampleDelete` document: 1,000 keys of 1,024 bytes with their markup, and
/// the same again for references.
pub const DELETE_XML_MAX: u32 = 2 << 20;

/// The maximum size of a `CompleteMultipartUpload` document: 10,000 parts, each with an ETag and
/// every kind of checksum.
pub const COMPLETE_XML_MAX: u32 = 6 << 20;

/// The maximum size of a `WebsiteConfiguration`: 1,000 rules with all their markup, and the maximum
/// text of a website.
pub const WEBSITE_XML_MAX: u32 = 1 << 20;

/// The maximum size of a `LifecycleConfiguration`: 1,000 rules with all their markup, and the
/// maximum text of them.
pub const LIFECYCLE_XML_MAX: u32 = 1 << 20;

/// The maximum size of any other document.
pub const DOCUMENT_MAX: u32 = 64 << 10;

/// The maximum nesting of elements. The deepest S3 document read here needs four levels.
const DEPTH_MAX: usize = 16;

/// Events that the parser buffers while it searches the rest of a list whose elements are not
/// adjacent: 1.5 MiB. A CORS configuration of [`DOCUMENT_MAX`] has fewer, and no other document
/// that is parsed as a whole has such lists.
const BUFFERED_EVENTS_MAX: NonZeroUsize = NonZeroUsize::new(16 << 10).expect("not zero");

/// Serialises `value` as an element `root` of the S3 namespace.
pub fn to_xml<T: Serialize>(root: &str, value: &T) -> Result<Bytes, S3Error> {
    to_xml_with(root, value, "")
}

/// Like [`to_xml`], and appends the preformatted elements `more` inside the root.
pub fn to_xml_with<T: Serialize>(root: &str, value: &T, more: &str) -> Result<Bytes, S3Error> {
    let mut text = String::with_capacity(1024 + more.len());
    text.push_str(DECLARATION);
    let start = text.len();
    quick_xml::se::to_writer_with_root(&mut text, root, value)
        .map_err(|error| encoding_error(&error))?;
    text.insert_str(start + 1 + root.len(), &format!(" xmlns=\"{NAMESPACE}\""));
    if !more.is_empty() {
        let end = format!("</{root}>");
        let len = text.strip_suffix(&end).expect("the element has contents").len();
        text.truncate(len);
        text.extend([more, &end]);
    }
    // Our markup contains no such characters, so all of them are text.
    if is_xml_text(&text) && !text.contains('\r') {
        return Ok(Bytes::from(text));
    }
    let mut escaped = String::with_capacity(text.len() + 64);
    for c in text.chars() {
        // Parsers turn a bare carriage return into a line feed.
        if is_xml_char(c) && c != '\r' {
            escaped.push(c);
        } else {
            escaped.push_str(&format!("&#{};", u32::from(c)));
        }
    }
    Ok(Bytes::from(escaped))
}

/// Replaces the characters that XML cannot represent.
pub(crate) fn to_lossy_text(text: &str) -> String {
    text.replace(|c| !is_xml_char(c), "\u{fffd}")
}

/// Serialises `value` as an element within a document.
pub fn to_element<T: Serialize>(name: &str, value: &T) -> Result<String, S3Error> {
    quick_xml::se::to_string_with_root(name, value).map_err(|error| encoding_error(&error))
}

fn encoding_error(error: &quick_xml::SeError) -> S3Error {
    let message = format!("The response could not be encoded as XML: {error}.");
    S3Error::new(Code::InternalError, message)
}

/// Parses a document with the root element `root`, in any namespace. Fails with `MalformedXML`.
pub fn parse<T: DeserializeOwned>(document: &[u8], root: &str) -> Result<T, S3Error> {
    deserialize_text(decode_and_check(document, root)?)
}

/// Like [`parse`], for types that refuse unknown elements: these are `NotImplemented`. Ignores
/// attributes, which only declare namespaces here.
pub fn parse_strict<T: DeserializeOwned>(document: &[u8], root: &str) -> Result<T, S3Error> {
    let bare = without_attributes(decode_and_check(document, root)?);
    deserialize_text(&bare.map_err(|error| malformed_error(&describe_with_causes(error)))?)
}

/// Whether a text is a well-formed document with any root, but without an element of this name.
pub fn lacks_element(text: &str, name: &str) -> bool {
    let mut reader = Reader::from_str(text);
    let mut root = None;
    loop {
        match reader.read_event() {
            Ok(Event::Start(element) | Event::Empty(element)) => {
                let found = element.local_name();
                let found: &str = found.as_ref();
                if found == name {
                    return false;
                }
                root.get_or_insert_with(|| found.to_owned());
            }
            Ok(Event::Eof) => return root.is_some_and(|root| check_structure(text, &root).is_ok()),
            Ok(_) => {}
            Err(_) => return false,
        }
    }
}

fn decode_and_check<'a>(document: &'a [u8], root: &str) -> Result<&'a str, S3Error> {
    let text = decode_utf8(document)?;
    check_structure(text, root).map_err(|what| malformed_error(&what))?;
    Ok(text)
}

fn decode_utf8(document: &[u8]) -> Result<&str, S3Error> {
    let document = document.trim_prefix(b"\xEF\xBB\xBF");
    std::str::from_utf8(document).map_err(|_| malformed_error("not UTF-8"))
}

fn deserialize_text<T: DeserializeOwned>(text: &str) -> Result<T, S3Error> {
    let mut deserializer = Deserializer::from_str(text);
    deserializer.event_buffer_size(Some(BUFFERED_EVENTS_MAX));
    T::deserialize(&mut deserializer).map_err(|error| {
        let message = describe_with_causes(error);
        match find_unknown_element(&message) {
            Some(name) => S3Error::not_implemented(&format!("The element {name}")),
            None => malformed_error(&message),
        }
    })
}

/// The name of an unknown element, which serde only reports in its message. It may belong to a
/// newer feature of S3.
fn find_unknown_element(message: &str) -> Option<&str> {
    let rest = message.strip_prefix("unknown field `");
    let (name, _) = rest.or_else(|| message.strip_prefix("unknown variant `"))?.split_once('`')?;
    // Stray text is `$text`.
    name.starts_with(char::is_alphabetic).then_some(name)
}

/// The error for a document that does not fit the operation.
pub fn malformed_error(what: &str) -> S3Error {
    S3Error::new(
        Code::MalformedXML,
        format!(
            "The XML you provided was not well-formed or did not validate against our published \
             schema: {what}."
        ),
    )
}

fn without_attributes(text: &str) -> Result<String, quick_xml::Error> {
    let mut reader = Reader::from_str(text);
    let mut writer = Writer::new(Vec::new());
    loop {
        let mut event = reader.read_event()?;
        if let Event::Start(element) | Event::Empty(element) = &mut event {
            element.clear_attributes();
        }
        if matches!(event, Event::Eof) {
            return Ok(String::from_utf8_lossy(&writer.into_inner()).into_owned());
        }
        writer.write_event(event)?;
    }
}

fn check_structure(text: &str, root: &str) -> Result<(), String> {
    let mut reader = Reader::from_str(text);
    let mut checker = StructureChecker::new(root);
    while !checker.check_event(&reader.read_event().map_err(describe_with_causes)?)? {}
    Ok(())
}

/// Checks the structure of a document: one root with the right name, only blanks and comments
/// around it, no document type, limited nesting.
struct StructureChecker<'a> {
    root: &'a str,
    depth: usize,
    has_root: bool,
}

impl<'a> StructureChecker<'a> {
    fn new(root: &'a str) -> Self {
        Self { root, depth: 0, has_root: false }
    }

    /// Checks the next event. Returns true at the end.
    fn check_event(&mut self, event: &Event<'_>) -> Result<bool, String> {
        let Self { root, depth, has_root } = self;
        match event {
            Event::Start(element) | Event::Empty(element) => {
                if *depth == 0 {
                    let name = element.local_name();
                    if *has_root || name.as_ref() != *root {
                        return Err(format!("the root element must be {root}"));
                    }
                    *has_root = true;
                }
                if matches!(event, Event::Start(_)) {
                    *depth += 1;
                }
                if *depth > DEPTH_MAX {
                    return Err("elements are nested too deep".to_owned());
                }
            }
            // The reader has already matched start and end tags.
            Event::End(_) => *depth = depth.saturating_sub(1),
            Event::Text(text) if *depth == 0 => {
                if !text.bytes().all(|b| b.is_ascii_whitespace()) {
                    return Err("text outside of the root element".to_owned());
                }
            }
            Event::CData(_) | Event::GeneralRef(_) if *depth == 0 => {
                return Err("text outside of the root element".to_owned());
            }
            Event::DocType(_) => return Err("document types are not allowed".to_owned()),
            Event::Eof if *depth == 0 && *has_root => return Ok(true),
            Event::Eof => return Err(format!("no whole {root} element")),
            Event::Text(_)
            | Event::CData(_)
            | Event::GeneralRef(_)
            | Event::Comment(_)
            | Event::Decl(_)
            | Event::PI(_) => {}
        }
        Ok(false)
    }
}

pub use mews_domain::limits::is_xml_text;

/// Appends `<name>value</name>`, and replaces characters that XML cannot represent with U+FFFD. For
/// texts that people read.
pub(crate) fn push_element_lossy(out: &mut String, name: &str, value: &str) {
    out.push('<');
    out.push_str(name);
    out.push('>');
    for c in value.chars() {
        match c {
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '&' => out.push_str("&amp;"),
            '\r' => out.push_str("&#13;"),
            c if is_xml_char(c) => out.push(c),
            _ => out.push(char::REPLACEMENT_CHARACTER),
        }
    }
    out.push_str("</");
    out.push_str(name);
    out.push('>');
}

/// The `Char` production of XML 1.0 (section 2.2). A `char` is never a surrogate.
fn is_xml_char(c: char) -> bool {
    matches!(c, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct SampleDelete {
        #[serde(rename = "Object", default)]
        objects: Vec<SampleObject>,
        #[serde(rename = "Quiet", default)]
        quiet: bool,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct SampleObject {
        #[serde(rename = "Key")]
        key: String,
    }

    fn sample_delete(keys: &[&str]) -> SampleDelete {
        let objects = keys.iter().map(|key| SampleObject { key: (*key).to_owned() }).collect();
        SampleDelete { objects, quiet: true }
    }

    #[test]
    fn malformed_xml_is_refused_with_its_reason() {
        for (key, reason) in [("<Key>a</Kye>", "Kye"), ("<Key>&nbsp;</Key>", "nbsp")] {
            let document = format!("<Delete><Object>{key}</Object></Delete>");
            let error = parse::<SampleDelete>(document.as_bytes(), "Delete").unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }

    #[test]
    fn xml_output_has_declaration_and_namespace() {
        let text = to_xml("Delete", &sample_delete(&["a<&>\r\nb"])).unwrap();
        assert_eq!(
            std::str::from_utf8(&text).unwrap(),
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Object><Key>a&lt;&amp;&\
             gt;&#13;\nb</Key></Object><Quiet>true</Quiet></Delete>"
        );
        #[derive(Serialize)]
        struct Empty {}
        let text = to_xml("Empty", &Empty {}).unwrap();
        assert!(
            text.ends_with(b"<Empty xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"/>"),
            "{text:?}"
        );
    }

    #[test]
    fn illegal_xml_characters_are_written_as_character_references() {
        let text = to_xml("Delete", &sample_delete(&["a\u{1}b\u{FFFF}"])).unwrap();
        assert!(text.windows(17).any(|part| part == b"<Key>a&#1;b&#6553"), "{text:?}");
        assert!(is_xml_text("tab\tand é and \u{10FFFF}") && !is_xml_text("\u{0}"));
    }

    #[test]
    fn error_xml_escapes_markup_and_replaces_illegal_characters() {
        let error =
            S3Error::new(Code::NoSuchKey, "The <key> does not exist.").detail("Key", "a\u{0}&b");
        assert_eq!(
            std::str::from_utf8(&error.to_xml("/b/a", "1", "2")).unwrap(),
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <Error><Code>NoSuchKey</Code><Message>The &lt;key&gt; does not exist.</Message>\
             <Key>a\u{FFFD}&amp;b</Key><Resource>/b/a</Resource><RequestId>1</RequestId><HostId>2</\
             HostId></Error>"
        );
    }

    #[test]
    fn parser_accepts_bom_namespaces_comments_and_entities() {
        let keys = |text: &str| {
            parse::<SampleDelete>(text.as_bytes(), "Delete").map(|delete| {
                delete.objects.into_iter().map(|object| object.key).collect::<Vec<_>>()
            })
        };
        for text in [
            "<Delete><Object><Key>a</Key></Object><Quiet>true</Quiet><Object><Key>b</Key></Object>\
             </Delete>",
            "\u{FEFF}<?xml version=\"1.0\"?>\n\
             <Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\n  <Object>\n\
             <Key>a</Key><VersionId>null</VersionId></Object><!-- c \
             --><Object><Key>b</Key></Object></Delete>\n",
            "<s3:Delete xmlns:s3=\"http://s3.amazonaws.com/doc/2006-03-01/\"><s3:Object><s3:Key>a</\
             s3:Key></s3:Object><s3:Object><s3:Key>&#x62;</s3:Key></s3:Object></s3:Delete>",
        ] {
            assert_eq!(keys(text).unwrap(), ["a", "b"], "{text}");
        }
        assert_eq!(
            keys("<Delete><Object><Key>&amp;&lt;<![CDATA[<]]>&#13;é</Key></Object></Delete>")
                .unwrap(),
            ["&<<\ré"]
        );
    }

    #[test]
    fn parser_preserves_whitespace_around_keys() {
        let text = "<Delete><Object><Key> a </Key></Object><Object><Key>\n</Key></Object></Delete>";
        let delete: SampleDelete = parse(text.as_bytes(), "Delete").unwrap();
        assert_eq!((delete.objects[0].key.as_str(), delete.objects[1].key.as_str()), (" a ", "\n"));
    }

    #[test]
    fn invalid_documents_fail_with_malformed_xml() {
        let deep = format!("<Delete>{}{}</Delete>", "<a>".repeat(100_000), "</a>".repeat(100_000));
        for text in [
            "",
            "Delete",
            "<Delete>",
            "<Delete></Create>",
            "<Create/>",
            "<Delete/><Delete/>",
            "<Delete/>x",
            "<Delete><Object></Delete>",
            "<Delete><Object/></Delete>",
            "<!DOCTYPE x [<!ENTITY a \"b\">]><Delete><Object><Key>&a;</Key></Object></Delete>",
            "<Delete><Object><Key>&unknown;</Key></Object></Delete>",
            &deep,
        ] {
            let error = parse::<SampleDelete>(text.as_bytes(), "Delete").unwrap_err();
            assert_eq!(error.code, Code::MalformedXML, "{}", &text[..text.len().min(80)]);
        }
        assert!(parse::<SampleDelete>(b"<Delete>\xFF</Delete>", "Delete").is_err());
    }

    #[test]
    fn parser_event_buffer_is_bounded() {
        let interrupted = |by: usize| {
            let one = "<Object><Key>a</Key></Object>";
            let document = format!("<Delete>{one}{}{one}</Delete>", "<a/>".repeat(by));
            parse::<SampleDelete>(document.as_bytes(), "Delete").map(|delete| delete.objects.len())
        };
        assert_eq!(interrupted(BUFFERED_EVENTS_MAX.get() / 2).expect("within the bound"), 2);
        assert_eq!(interrupted(BUFFERED_EVENTS_MAX.get()).unwrap_err().code, Code::MalformedXML);
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back(key in "[\\PC\\t\\n\\r]{1,20}") {
            prop_assume!(is_xml_text(&key));
            let document = to_xml("Delete", &sample_delete(&[&key])).unwrap();
            prop_assert_eq!(parse::<SampleDelete>(&document, "Delete").unwrap(), sample_delete(&[&key]));
        }

        #[test]
        fn what_is_representable_consists_of_characters(text in "[\\x00-\\x7F\u{FFF0}-\u{FFFF}\u{10FFFF}]{0,4}") {
            prop_assert_eq!(is_xml_text(&text), text.chars().all(is_xml_char));
        }

        #[test]
        fn any_bytes_are_read_or_refused(text in "[<>/a-cDelete&;#x0-9 =\"\\]\\[!?-]{0,60}") {
            let _ = parse::<SampleDelete>(text.as_bytes(), "Delete");
            let _ = parse::<SampleDelete>(format!("<Delete>{text}</Delete>").as_bytes(), "Delete");
        }
    }
}
