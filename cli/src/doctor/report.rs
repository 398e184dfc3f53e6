//! Prints findings: line by line, or as JSON at the end.

use serde::Serialize;

use super::session::RequestError;
use crate::{client::HttpResponse, failure::Failure, terminal};

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ProbeVerdict {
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
    pub verdict: ProbeVerdict,
    /// The observation.
    pub detail: String,
}

impl Finding {
    pub fn honoured(detail: impl Into<String>) -> Self {
        Self { verdict: ProbeVerdict::Honoured, detail: detail.into() }
    }

    pub fn ignored(detail: impl Into<String>) -> Self {
        Self { verdict: ProbeVerdict::Ignored, detail: detail.into() }
    }

    pub fn wrong(detail: impl Into<String>) -> Self {
        Self { verdict: ProbeVerdict::Wrong, detail: detail.into() }
    }

    pub fn refused(response: &HttpResponse) -> Self {
        Self { verdict: ProbeVerdict::Refused, detail: response.summary() }
    }
}

impl From<RequestError> for Finding {
    /// For a probe that could not continue.
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Refused(response) if response.is_unsupported() => {
                Self::refused(&response)
            }
            RequestError::Refused(response) => Self::wrong(response.summary()),
            RequestError::Broken(reason) => Self::wrong(reason),
        }
    }
}

#[derive(Serialize)]
struct ReportLine {
    feature: &'static str,
    verdict: ProbeVerdict,
    detail: String,
}

/// Fields may be added, but never removed.
#[derive(Serialize)]
struct DoctorJson<'a> {
    version: &'a str,
    endpoint: &'a str,
    features: &'a [ReportLine],
    honoured: usize,
    refused: usize,
    ignored: usize,
    wrong: usize,
}

/// Collects and prints findings.
pub struct DoctorReport {
    endpoint: String,
    json: bool,
    lines: Vec<ReportLine>,
}

impl DoctorReport {
    /// An empty report.
    pub fn new(endpoint: &str, json: bool) -> Self {
        Self { endpoint: endpoint.to_owned(), json, lines: Vec::new() }
    }

    pub fn add_finding(&mut self, feature: &'static str, finding: Finding) -> Result<(), Failure> {
        let Finding { verdict, detail } = finding;
        if !self.json {
            let word = match verdict {
                ProbeVerdict::Honoured => "honoured",
                ProbeVerdict::Refused => "refused",
                ProbeVerdict::Ignored => "IGNORED",
                ProbeVerdict::Wrong => "WRONG",
            };
            let head =
                if self.lines.is_empty() { format!("{}\n", self.endpoint) } else { String::new() };
            print_text(&format!("{head}{word:<9} {feature:<28} {}\n", terminal::escape(&detail)))?;
        }
        self.lines.push(ReportLine { feature, verdict, detail });
        Ok(())
    }

    /// The number of features that are ignored or wrong.
    pub fn count_failures(&self) -> usize {
        self.count(ProbeVerdict::Ignored) + self.count(ProbeVerdict::Wrong)
    }

    fn count(&self, verdict: ProbeVerdict) -> usize {
        self.lines.iter().filter(|line| line.verdict == verdict).count()
    }

    /// Completes the output.
    pub fn finish(&self) -> Result<(), Failure> {
        let [honoured, refused, ignored, wrong] = [
            ProbeVerdict::Honoured,
            ProbeVerdict::Refused,
            ProbeVerdict::Ignored,
            ProbeVerdict::Wrong,
        ]
        .map(|verdict| self.count(verdict));
        if !self.json {
            return print_text(&format!(
                "{honoured} honoured, {refused} refused, {ignored} silently ignored, {wrong} \
                 wrong\n"
            ));
        }
        let version = env!("CARGO_PKG_VERSION");
        let endpoint = self.endpoint.as_str();
        let features = &self.lines[..];
        let document =
            DoctorJson { version, endpoint, features, honoured, refused, ignored, wrong };
        terminal::print_json(&document).map_err(Failure::failed)
    }
}

fn print_text(text: &str) -> Result<(), Failure> {
    terminal::print_lines(text).map_err(Failure::failed)
}
