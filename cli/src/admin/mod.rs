//! Commands for operators. Each makes a few calls of the Admin API, and formats the answers.

mod address;
pub mod alert;
mod answer;
pub mod apply;
pub mod backups;
pub mod block;
pub mod bucket;
pub mod change;
mod client;
pub mod cluster;
pub mod confirm;
pub mod console;
pub mod disk;
pub mod encryption;
mod endpoints;
mod equal_causes;
pub mod expire;
mod find;
pub mod fix;
mod held;
pub mod history;
pub mod json_api;
pub mod kept;
pub mod key;
pub mod layout;
mod locate;
pub mod lost;
pub mod meta;
pub mod node;
mod node_change;
mod plan;
pub mod prefix;
pub mod repair;
pub mod saved_key;
pub mod settings;
mod status;
#[cfg(test)]
mod tests;
pub mod tls;
pub mod token;
pub mod trace;
mod trust;
pub mod undo;
pub mod value;
mod wait;
pub mod worker;

pub use answer::Json;
pub use answer::follow_pages;
pub use client::{Client, LIST_PAGE_SIZE};
pub use find::{NamedItem, fetch_status, list_buckets, list_keys, list_nodes, list_tokens};
pub use locate::AdminOptions;
use mews_admin_api::api::PerNode;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub use crate::failure::Failure;
use crate::{
    page::{Page, Screen},
    terminal,
};

/// The result of a command.
#[derive(Debug)]
pub struct Output {
    /// The output for people.
    page: Page,
    /// The output for `--json`; `None` if there is only text.
    json: Option<Value>,
    /// The reason for an exit code of 1, despite the output.
    failure: Option<String>,
    /// The exit code for a failure, if it is not the usual 1.
    pub failure_code: Option<u8>,
}

impl Output {
    pub fn with_page(json: impl Into<Value>, words: impl Into<Page>) -> Self {
        Self { page: words.into(), json: Some(json.into()), failure: None, failure_code: None }
    }

    fn with_line(json: impl Into<Value>, line: String) -> Self {
        Self::with_page(json, Page::new().line(line))
    }

    /// An answer of the Admin API.
    fn parse<T: DeserializeOwned>(
        json: Json<T>,
        show: impl FnOnce(T) -> Page,
    ) -> Result<Self, Failure> {
        let page = show(json.parse()?);
        Ok(Self::with_page(json, page))
    }

    /// The answers of several nodes. A failure if any of them has failed.
    fn per_node<T: DeserializeOwned>(
        json: Json<PerNode<T>>,
        show: impl Fn(T) -> Page,
    ) -> Result<Self, Failure> {
        let answers = json.parse()?;
        let failure = format_node_errors(&answers);
        let is_alone = answers.success.len() == 1;
        let page = answers.success.into_iter().fold(Page::new(), |page, (node, answer)| {
            let page = if is_alone {
                page
            } else {
                page.line(format!("Node {}:", value::shorten_id(&node)))
            };
            page.append(show(answer))
        });
        Ok(Self::with_page(json, page).with_failure(failure))
    }

    /// A text that is the same for people and programs.
    pub fn text(text: String) -> Self {
        Self { page: text.into(), json: None, failure: None, failure_code: None }
    }

    /// Marks the result as failed, if there is a reason.
    pub fn with_failure(self, failure: Option<String>) -> Self {
        Self { failure, ..self }
    }

    /// A failure then shows only in the exit code.
    pub fn without_reason(self) -> Self {
        Self { failure: self.failure.map(|_| String::new()), ..self }
    }

    /// The text to print, and the reason for a failure, if any.
    pub fn render(self, as_json: bool, screen: Screen) -> (String, Option<String>) {
        let text = match self.json.filter(|_| as_json) {
            Some(json) => terminal::escape_json(&format!("{json:#}\n")),
            None => self.page.render(screen),
        };
        (text, self.failure)
    }
}

fn read_stdin() -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let text = std::io::copy(&mut std::io::stdin(), &mut bytes)
        .and_then(|_| mews_base::text::decode(&bytes).map_err(std::io::Error::other));
    text.map_err(|error| Failure::Failed(format!("cannot read standard input: {error}")))
}

/// The errors of several nodes.
fn format_node_errors<T>(answers: &PerNode<T>) -> Option<String> {
    let line =
        |(node, error): (&String, &String)| format!("node {}: {error}", value::shorten_id(node));
    let lines: Vec<String> = answers.error.iter().map(line).collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Runs a command about nodes, and replaces their IDs by names in everything but JSON.
pub fn run_with_node_names<A>(
    client: &Client,
    run: impl FnOnce(&Client, A) -> Result<Output, Failure>,
    args: A,
) -> Result<Output, Failure> {
    let name = |text: &str| client.name_nodes(text);
    let Output { page, json, failure, failure_code } =
        run(client, args).map_err(|it| it.map_reason(name))?;
    Ok(Output {
        page: page.map_texts(name),
        json,
        failure: failure.as_deref().map(name),
        failure_code,
    })
}
