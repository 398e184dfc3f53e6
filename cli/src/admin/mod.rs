//! Commands for operators. Each makes one or two calls of the Admin API, and formats the answer.

pub mod apply;
pub mod block;
pub mod bucket;
mod client;
pub mod cluster;
pub mod confirm;
pub mod console;
pub mod encryption;
mod expire;
mod find;
pub mod json_api;
pub mod key;
pub mod layout;
pub mod meta;
pub mod node;
pub mod repair;
#[cfg(test)]
mod tests;
pub mod tls;
pub mod token;
pub mod value;
mod wait;
pub mod worker;

use serde_json::Value;

pub use client::{Client, Target};
use client::{INFO_PAGE, LIST_PAGE};
pub use find::{Named, buckets, keys, nodes_of, tokens};

use crate::{
    bench,
    page::{Page, Screen},
    terminal,
};

/// Why a command has failed.
#[derive(Debug)]
pub enum Failure {
    Usage(String),
    /// The command needs a confirmation, but there is no terminal.
    Unconfirmed(String),
    /// The text says what to do.
    Failed(String),
}

impl From<bench::Failure> for Failure {
    fn from(failure: bench::Failure) -> Self {
        match failure {
            bench::Failure::Usage(reason) => Self::Usage(reason),
            bench::Failure::Failed(reason) => Self::Failed(reason),
        }
    }
}

/// The result of a command.
#[derive(Debug)]
pub struct Done {
    /// The output for people.
    page: Page,
    /// The output for `--json`; `None` if there is only text.
    json: Option<Value>,
    /// The reason for an exit code of 1, despite the output.
    failed: Option<String>,
}

impl Done {
    fn new(json: Value, show: impl Fn(&Value) -> Page) -> Self {
        Self { page: show(&json), json: Some(json), failed: None }
    }

    pub fn said(json: Value, words: impl Into<Page>) -> Self {
        Self { page: words.into(), json: Some(json), failed: None }
    }

    /// The answers of several nodes. A failure if any of them has failed.
    fn each(json: Value, one: impl Fn(&Value) -> Page) -> Self {
        Self { page: each(&json, one), failed: errors(&json), json: Some(json) }
    }

    /// A text that is the same for people and programs.
    pub fn text(text: String) -> Self {
        Self { page: text.into(), json: None, failed: None }
    }

    /// Marks the result as failed, if there is a reason.
    pub fn but(self, failed: Option<String>) -> Self {
        Self { failed, ..self }
    }

    /// The text to print, and the reason for a failure, if any.
    pub fn outcome(self, as_json: bool, screen: Screen) -> (String, Option<String>) {
        let text = match self.json.filter(|_| as_json) {
            Some(json) => terminal::escape_json(&format!("{json:#}\n")),
            None => self.page.render(screen),
        };
        (text, self.failed)
    }
}

/// Formats the answers of several nodes with `one`, followed by the errors.
fn each(answer: &Value, one: impl Fn(&Value) -> Page) -> Page {
    let success = value::fields(&answer["success"]);
    let alone = success.len() == 1;
    success.iter().fold(Page::new(), |page, (node, answer)| {
        let page = if alone { page } else { page.line(format!("Node {}:", value::short(node))) };
        page.then(one(answer))
    })
}

/// The errors of several nodes.
fn errors(answer: &Value) -> Option<String> {
    let errors = value::fields(&answer["error"]);
    let line = |(node, error): (&String, &Value)| {
        format!("node {}: {}", value::short(node), value::text(error))
    };
    let lines: Vec<String> = errors.iter().map(line).collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}
