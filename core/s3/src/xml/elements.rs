//! Reads long XML lists one element at a time. Memory is bounded by the longest element and by what
//! the caller keeps. Other tasks run between two pieces of the document.

use std::time::Duration;

use mews_base::error::describe_with_causes;
use mews_cluster::task::{Cx, Reason};
use quick_xml::{events::Event, reader::Reader};
use serde::de::DeserializeOwned;

use super::{DOCUMENT_MAX, StructureChecker, decode_utf8, deserialize_text, malformed_error};
use crate::error::S3Error;

/// Bytes per step: a small board needs some milliseconds for them.
const BYTES_PER_STEP: u64 = 128 << 10;

/// One element of a document's root.
pub struct Element<'a> {
    name: &'a str,
    text: &'a str,
}

impl Element<'_> {
    /// Without a namespace.
    pub fn name(&self) -> &str {
        self.name
    }

    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, S3Error> {
        deserialize_text(self.text)
    }
}

/// Visits each child of the root element.
pub async fn for_each_element(
    cx: &Cx,
    document: &[u8],
    root: &str,
    mut visit: impl FnMut(&Element<'_>) -> Result<(), S3Error>,
) -> Result<(), S3Error> {
    let mut elements = ElementReader::new(document, root)?;
    while elements.read(BYTES_PER_STEP, &mut visit)? {
        // A task can only yield its thread by sleeping.
        cx.sleep(Duration::from_nanos(1), Reason("reading a long document")).await;
    }
    Ok(())
}

/// Incrementally reads the elements of a document's root.
pub struct ElementReader<'a> {
    text: &'a str,
    reader: Reader<&'a [u8]>,
    checker: StructureChecker<'a>,
    /// The offset and the name of the current element.
    open_element: Option<(usize, &'a str)>,
}

impl<'a> ElementReader<'a> {
    pub fn new(document: &'a [u8], root: &'a str) -> Result<Self, S3Error> {
        let text = decode_utf8(document)?;
        Ok(Self {
            text,
            reader: Reader::from_str(text),
            checker: StructureChecker::new(root),
            open_element: None,
        })
    }

    /// Reads about `bytes` bytes. Returns false at the end of the document.
    pub fn read(
        &mut self,
        bytes: u64,
        mut visit: impl FnMut(&Element<'_>) -> Result<(), S3Error>,
    ) -> Result<bool, S3Error> {
        let until = self.reader.buffer_position().saturating_add(bytes);
        while self.reader.buffer_position() < until {
            let start = self.position();
            let event = self.reader.read_event();
            let event = event.map_err(|error| malformed_error(&describe_with_causes(error)))?;
            if self.checker.check_event(&event).map_err(|what| malformed_error(&what))? {
                return Ok(false);
            }
            let is_empty = matches!(event, Event::Empty(_));
            if let Event::Start(element) | Event::Empty(element) = &event
                && self.checker.depth == if is_empty { 1 } else { 2 }
            {
                let name = element.local_name();
                let name = name.as_ref();
                // The prefix and the name directly follow the bracket.
                let tag = &self.text[start..];
                let at = tag.find(name).unwrap_or_default();
                self.open_element = Some((start, &tag[at..at + name.len()]));
            }
            let Some((from, name)) = self.open_element else { continue };
            let text = &self.text[from..self.position()];
            if text.len() > DOCUMENT_MAX as usize {
                return Err(malformed_error("an element of the list is too long"));
            }
            if self.checker.depth == 1 {
                self.open_element = None;
                visit(&Element { name, text })?;
            }
        }
        Ok(true)
    }

    fn position(&self) -> usize {
        usize::try_from(self.reader.buffer_position()).expect("a position in memory")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Code;

    /// Returns the names and values of the elements, and the number of pieces read.
    fn read_elements(
        document: &str,
        piece: u64,
    ) -> Result<(Vec<(String, String)>, usize), S3Error> {
        let mut all = Vec::new();
        let mut pieces = 1;
        let mut elements = ElementReader::new(document.as_bytes(), "List")?;
        while elements.read(piece, |element| {
            all.push((element.name().to_owned(), element.parse()?));
            Ok(())
        })? {
            pieces += 1;
        }
        Ok((all, pieces))
    }

    #[test]
    fn parsed_elements_do_not_depend_on_step_size() {
        let document = "\u{FEFF}<?xml version=\"1.0\"?>\n\
             <x:List xmlns:x=\"y\"> <x:a> 1 </x:a>text<b/><!-- c --><b>&lt;é</b>\n\
             </x:List> ";
        let expected = [("a", " 1 "), ("b", ""), ("b", "<é")];
        for piece in [1, 7, 20, u64::MAX] {
            let (all, _) = read_elements(document, piece).expect("a good document");
            let all: Vec<_> = all.iter().map(|(name, text)| (&name[..], &text[..])).collect();
            assert_eq!(all, expected, "{piece} bytes at a time");
        }
    }

    #[test]
    fn long_document_is_parsed_in_several_steps() {
        let document = format!("<List>{}</List>", "<a/><!---->".repeat(100_000));
        let (all, pieces) = read_elements(&document, BYTES_PER_STEP).expect("a good document");
        assert_eq!(
            (all.len(), pieces),
            (100_000, document.len().div_ceil(BYTES_PER_STEP as usize))
        );
    }

    #[test]
    fn invalid_element_lists_fail_with_malformed_xml() {
        let long = format!("<List><a>{}</a></List>", "<b/>".repeat(DOCUMENT_MAX as usize / 4));
        let open = format!("<List><a>{}", "<b/>".repeat(DOCUMENT_MAX as usize / 4));
        for text in ["", "<List>", "<List/><List/>", "<Other/>", "<List><a></List>", &long, &open] {
            let error = read_elements(text, BYTES_PER_STEP).expect_err("malformed");
            assert_eq!(error.code, Code::MalformedXML, "{}", &text[..text.len().min(80)]);
        }
    }
}
