//! Parses the table of cases.

use std::time::Duration;

#[derive(Debug)]
pub(super) struct HttpCase {
    pub name: String,
    /// Its first line in the table.
    pub line: usize,
    pub steps: Vec<CaseStep>,
}

/// A line of a case.
#[derive(Debug)]
pub(super) enum CaseStep {
    /// Text with escapes, not expanded yet.
    Send(String),
    Split(usize),
    Pause(Duration),
    HalfClose,
    SetTimeout(Duration),
    PutObject {
        key: String,
        text: String,
    },
    Expect {
        head_only: bool,
        any_of: Vec<ExpectedOutcome>,
    },
    ExpectBody(String),
    /// The value `*` matches any.
    ExpectHeader {
        name: String,
        value: String,
    },
    ExpectNoHeader(String),
    ExpectStored {
        key: String,
        text: String,
    },
    ExpectAbsent(String),
}

impl CaseStep {
    pub(super) fn is_expectation(&self) -> bool {
        matches!(self, Self::Expect { .. })
    }
}

#[derive(Debug)]
pub(super) enum ExpectedOutcome {
    Response {
        statuses: Vec<u16>,
        connection: ConnectionState,
    },
    /// The connection ends without a response.
    Closed,
}

impl ExpectedOutcome {
    pub(super) fn allows(&self, status: u16) -> bool {
        match self {
            Self::Response { statuses, .. } => statuses.contains(&status),
            Self::Closed => false,
        }
    }
}

/// The expected state of the connection after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionState {
    /// The case continues.
    Open,
    Close,
    KeepAlive,
    Any,
}

pub(super) fn parse(table: &str) -> Vec<HttpCase> {
    let mut cases: Vec<HttpCase> = Vec::new();
    for (at, line) in table.lines().enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some(name) = line.strip_prefix("== ") {
            cases.push(HttpCase { name: name.to_owned(), line: at + 1, steps: Vec::new() });
            continue;
        }
        let case = cases.last_mut().expect("a case begins with its name");
        let step = parse_step(line).unwrap_or_else(|| panic!("line {}: {line:?}", at + 1));
        case.steps.push(step);
    }
    cases
}

fn parse_step(line: &str) -> Option<CaseStep> {
    if let Some(bytes) = line.strip_prefix(">>") {
        return Some(CaseStep::Send(bytes.strip_prefix(' ')?.to_owned()));
    }
    if let Some(line) = line.strip_prefix('>') {
        return Some(CaseStep::Send(format!("{}\\r\\n", line.trim_prefix(' '))));
    }
    let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
    let key_and_text = || {
        let (key, text) = rest.split_once(' ').unwrap_or((rest, ""));
        (key.to_owned(), text.to_owned())
    };
    Some(match word {
        "<" | "<HEAD" => CaseStep::Expect {
            head_only: word == "<HEAD",
            any_of: rest.split(" or ").map(parse_outcome).collect::<Option<_>>()?,
        },
        "split" => CaseStep::Split(rest.parse().ok()?),
        "pause" => CaseStep::Pause(parse_duration(rest)?),
        "patience" => CaseStep::SetTimeout(parse_duration(rest)?),
        "half" => CaseStep::HalfClose,
        "with" => {
            let (key, text) = key_and_text();
            CaseStep::PutObject { key, text }
        }
        "stored" => {
            let (key, text) = key_and_text();
            CaseStep::ExpectStored { key, text }
        }
        "absent" => CaseStep::ExpectAbsent(rest.to_owned()),
        "body" => CaseStep::ExpectBody(rest.to_owned()),
        "header" => {
            let (name, value) = rest.split_once(": ")?;
            CaseStep::ExpectHeader { name: name.to_owned(), value: value.to_owned() }
        }
        "noheader" => CaseStep::ExpectNoHeader(rest.to_owned()),
        _ => return None,
    })
}

fn parse_outcome(text: &str) -> Option<ExpectedOutcome> {
    if text == "closed" {
        return Some(ExpectedOutcome::Closed);
    }
    let (statuses, fate) = text.split_once(' ').unwrap_or((text, ""));
    let fate = match fate {
        "" => ConnectionState::Open,
        "close" => ConnectionState::Close,
        "keep" => ConnectionState::KeepAlive,
        "any" => ConnectionState::Any,
        _ => return None,
    };
    let statuses = statuses.split('|').map(|status| status.parse().ok()).collect::<Option<_>>()?;
    Some(ExpectedOutcome::Response { statuses, connection: fate })
}

fn parse_duration(text: &str) -> Option<Duration> {
    if let Some(millis) = text.strip_suffix("ms") {
        return millis.parse().ok().map(Duration::from_millis);
    }
    text.strip_suffix('s')?.parse().ok().map(Duration::from_secs)
}

/// Expands escapes and `{…}`. `named` resolves names; this function handles `{N*TEXT}` itself.
pub(super) fn expand_template(text: &str, named: &dyn Fn(&str) -> Option<String>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut rest = text;
    while let Some(start) = rest.find('{') {
        let len = rest[start..].find('}').expect("braces are closed");
        let before = &rest[..start];
        let inside = &rest[start + 1..start + len];
        out.extend(decode_escapes(before));
        if let Some((count, piece)) = parse_repeat(inside) {
            out.extend(decode_escapes(piece).repeat(count));
        } else {
            let value = named(inside);
            out.extend(value.unwrap_or_else(|| panic!("{{{inside}}} means nothing")).into_bytes());
        }
        rest = &rest[start + len + 1..];
    }
    out.extend(decode_escapes(rest));
    out
}

fn parse_repeat(inside: &str) -> Option<(usize, &str)> {
    let (count, piece) = inside.split_once('*')?;
    Some((count.parse().ok()?, piece))
}

fn decode_escapes(text: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte != b'\\' {
            out.push(byte);
            continue;
        }
        out.push(match bytes.next().expect("an escape has a letter") {
            b'r' => b'\r',
            b'n' => b'\n',
            b't' => b'\t',
            b'0' => 0,
            b'\\' => b'\\',
            b'x' => {
                let mut digit = || {
                    let digit = bytes.next().and_then(|digit| char::from(digit).to_digit(16));
                    u8::try_from(digit.expect("two hexadecimal digits")).expect("a digit")
                };
                digit() << 4 | digit()
            }
            other => panic!("\\{} is no escape", char::from(other)),
        });
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_names_and_repeats_are_expanded() {
        let named = |name: &str| (name == "host").then(|| "h:1".to_owned());
        assert_eq!(expand_template(r"a\x0b\0{host}{3*x\r}\\", &named), b"a\x0b\0h:1x\rx\rx\r\\");
    }
}
