//! Parses XML into a tree of elements. Other stores differ in the elements that they send, and in
//! their order, so a fixed schema would refuse too much. Attributes and namespaces are ignored.

use mews_base::error::describe_with_causes;
use quick_xml::{Reader, escape::unescape, events::Event};

/// An element of a well-formed document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Element {
    /// The name of the element, without a namespace prefix.
    pub name: String,
    /// The unescaped text. It is empty if the element has children.
    pub text: String,
    pub children: Vec<Self>,
}

/// The deepest nesting that is parsed. No document of S3 comes near it, and it protects the stack.
const DEPTH_MAX: usize = 16;

impl Element {
    /// Parses a document whose root has this name.
    pub fn parse(document: &str, root: &str) -> Result<Self, String> {
        let found = Self::parse_any(document)?;
        if found.name == root { Ok(found) } else { Err(format!("the answer is no {root}")) }
    }

    /// Parses a document, whatever the name of its root is.
    pub fn parse_any(document: &str) -> Result<Self, String> {
        // A byte order mark must go first. `quick_xml` skips it, and then reports shifted offsets.
        let roots = parse_elements(document.trim_start_matches('\u{feff}'), 0)?;
        roots.into_iter().next().ok_or_else(|| "the answer is no XML".to_owned())
    }

    /// The children with this name.
    pub fn find_all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The first child with this name.
    pub fn find(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    /// The text of a child, unless it is missing or empty.
    pub fn find_text(&self, name: &str) -> Option<&str> {
        self.find(name).map(|child| child.text.as_str()).filter(|text| !text.is_empty())
    }

    /// Whether neither this element nor any element below it has text.
    pub fn is_blank(&self) -> bool {
        self.text.trim().is_empty() && self.children.iter().all(Self::is_blank)
    }

    pub fn to_xml(&self) -> String {
        let children: String = self.children.iter().map(Self::to_xml).collect();
        format!("<{0}>{1}{children}</{0}>", self.name, escape_xml(&self.text))
    }
}

/// Whether the first element of a document has this name, even if the rest is malformed.
pub fn has_root(document: &str, name: &str) -> bool {
    let mut reader = Reader::from_str(document);
    loop {
        match reader.read_event() {
            Ok(Event::Start(start) | Event::Empty(start)) => {
                return start.name().0.rsplit(':').next() == Some(name);
            }
            Ok(Event::Eof) | Err(_) => return false,
            Ok(_) => {}
        }
    }
}

/// Parses the sibling elements in `xml`, and recursively their children. `depth` counts the
/// parents. Comments, declarations, and text between the siblings are skipped.
fn parse_elements(xml: &str, depth: usize) -> Result<Vec<Element>, String> {
    if depth > DEPTH_MAX {
        return Err("the XML is nested too deeply".to_owned());
    }
    let mut reader = Reader::from_str(xml);
    let mut elements = Vec::new();
    loop {
        let event = reader.read_event().map_err(describe_with_causes)?;
        let (start, content) = if let Event::Start(start) = &event {
            let span = reader.read_to_end(start.name()).map_err(describe_with_causes)?;
            (start, xml.get(span.start as usize..span.end as usize).unwrap_or_default())
        } else if let Event::Empty(start) = &event {
            (start, "")
        } else if event == Event::Eof {
            return Ok(elements);
        } else {
            continue;
        };
        let name = start.name().0.rsplit(':').next().unwrap_or_default().to_owned();
        let literal = content.strip_circumfix("<![CDATA[", "]]>");
        let (text, children) = match literal {
            Some(text) => (text.to_owned(), Vec::new()),
            None if content.contains('<') => (String::new(), parse_elements(content, depth + 1)?),
            None => (unescape(content).map_err(describe_with_causes)?.into(), Vec::new()),
        };
        elements.push(Element { name, text, children });
    }
}

pub fn escape_xml(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('\r', "&#13;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_keep_their_order_and_white_space() {
        let text = "<?xml version=\"1.0\"?>\n<s:A xmlns:s=\"x\">\n\
                    <!--<Z>1</Z>--><B> a&amp;b </B><C/><B><![CDATA[<]]></B></s:A>";
        let root = Element::parse(text, "A").expect("well-formed");
        assert_eq!(root.to_xml(), "<A><B> a&amp;b </B><C></C><B>&lt;</B></A>");
        assert!(Element::parse("<A><!--<B>1</B>--><C/></A>", "A").expect("XML").is_blank());
        for wrong in ["<html></html>", "<A><B></A>", "<A><B>1</B>", ""] {
            assert!(Element::parse(wrong, "A").is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_root_is_known_in_a_malformed_document() {
        assert!(has_root("<?xml version=\"1.0\"?>\n<A><B>a&b</B>", "A"));
        assert!(!has_root("<B><A/></B>", "A"));
        assert!(!has_root("{}", "A"));
    }
}
