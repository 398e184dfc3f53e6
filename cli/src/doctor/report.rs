//! Prints findings: line by line, or as JSON at the end.

use serde::Serialize;

use super::{
    Failure,
    session::{Answer, RequestError},
};
use crate::terminal;

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The feature works.
    Honoured,
    /// The client gets an error.
    Refused,
    /// The client gets a success, but the feature has no effect.
    Ignored,
    /// The feature has a wrong effect.
    Wrong,
}

/// A verdict with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub verdict: Verdict,
    /// The observation.
    pub detail: String,
}

impl Finding {
    pub fn honoured(detail: impl Into<String>) -> Self {
        Self { verdict: Verdict::Honoured, detail: detail.into() }
    }

    pub fn ignored(detail: impl Into<String>) -> Self {
        Self { verdict: Verdict::Ignored, detail: detail.into() }
    }

    pub fn wrong(detail: impl Into<String>) -> Self {
        Self { verdict: Verdict::Wrong, detail: detail.into() }
    }

    pub fn refused(answer: &Answer) -> Self {
        Self { verdict: Verdict::Refused, detail: answer.short() }
    }
}

impl From<RequestError> for Finding {
    /// For a probe that could not continue.
    fn from(trouble: RequestError) -> Self {
        match trouble {
            RequestError::Refused(answer) if answer.not_offered() => Self::refused(&answer),
            RequestError::Refused(answer) => Self::wrong(answer.short()),
            RequestError::Broken(reason) => Self::wrong(reason),
        }
    }
}

#[derive(Serialize)]
struct ReportLine {
    feature: &'static str,
    verdict: Verdict,
    detail: String,
}

/// Fields may be added, but never removed.
#[derive(Serialize)]
struct ReportJson<'a> {
    version: &'a str,
    endpoint: &'a str,
    features: &'a [ReportLine],
    honoured: usize,
    refused: usize,
    ignored: usize,
    wrong: usize,
}

/// Collects and prints findings.
pub struct Report {
    endpoint: String,
    json: bool,
    lines: Vec<ReportLine>,
}

impl Report {
    /// An empty report.
    pub fn new(endpoint: &str, json: bool) -> Self {
        Self { endpoint: endpoint.to_owned(), json, lines: Vec::new() }
    }

    pub fn finding(&mut self, feature: &'static str, finding: Finding) -> Result<(), Failure> {
        let Finding { verdict, detail } = finding;
        if !self.json {
            let word = match verdict {
                Verdict::Honoured => "honoured",
                Verdict::Refused => "refused",
                Verdict::Ignored => "IGNORED",
                Verdict::Wrong => "WRONG",
            };
            let head =
                if self.lines.is_empty() { format!("{}\n", self.endpoint) } else { String::new() };
            print(&format!("{head}{word:<9} {feature:<28} {}\n", terminal::escape(&detail)))?;
        }
        self.lines.push(ReportLine { feature, verdict, detail });
        Ok(())
    }

    /// The number of features that are ignored or wrong.
    pub fn bad(&self) -> usize {
        self.count(Verdict::Ignored) + self.count(Verdict::Wrong)
    }

    fn count(&self, verdict: Verdict) -> usize {
        self.lines.iter().filter(|line| line.verdict == verdict).count()
    }

    /// Completes the output.
    pub fn finish(&self) -> Result<(), Failure> {
        let [honoured, refused, ignored, wrong] =
            [Verdict::Honoured, Verdict::Refused, Verdict::Ignored, Verdict::Wrong]
                .map(|verdict| self.count(verdict));
        if !self.json {
            return print(&format!(
                "{honoured} honoured, {refused} refused, {ignored} silently ignored, {wrong} wrong\n"
            ));
        }
        let (version, endpoint, features) =
            (env!("CARGO_PKG_VERSION"), self.endpoint.as_str(), &self.lines[..]);
        let document =
            ReportJson { version, endpoint, features, honoured, refused, ignored, wrong };
        let text = serde_json::to_string_pretty(&document).map_err(Failure::failed)?;
        print(&terminal::escape_json(&format!("{text}\n")))
    }
}

fn print(text: &str) -> Result<(), Failure> {
    terminal::print_lines(text).map_err(Failure::failed)
}
