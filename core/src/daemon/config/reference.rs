//! Prints the reference of all options from the parser's table of keys.

use std::fmt::Write;

use super::keys::{
    ACME, ADMIN, DATA_DIR, Elsewhere, Fallback, Key, S3_API, S3_WEB, TLS, TOP, WEBHOOK,
};

const INTRODUCTION: &str = "\
# Configuration

Options of the configuration file, for `mewsd serve --config mews.toml` and `mewsd-smol`. The format is TOML. An unknown option stops the
start. `mewsd check --config mews.toml` validates a file. Sizes: `\"2T\"` is 2 x 1000^4 bytes, `\"2TiB\"` is 2 x 1024^4 bytes.

Secrets can be in this file, in a separate file (`KEY_file`) or in the environment (`MEWS_KEY`, or a file name in `MEWS_KEY_FILE`). The
environment takes precedence. World-readable files with secrets are rejected.

Values are taken literally: `~` and variables such as `${HOME}` are not expanded. For a new store, `mewsd check` and the start refuse them; for an existing one, they warn.

`mewsd config-reference` prints this page.
";

/// Environment variables without a configuration key: name, default and description.
const ENVIRONMENT: [(&str, &str, &str); 1] =
    [("MEWS_LOG", "`info`", "Log level: `off`, `error`, `warn`, `info`, `debug` or `trace`.")];

/// Returns every option with its forms, default, meaning and an example, as Markdown.
pub fn reference() -> String {
    let mut text = INTRODUCTION.to_owned();
    for section in [&TOP, &DATA_DIR, &S3_API, &S3_WEB, &ADMIN, &TLS, &ACME, &WEBHOOK] {
        let title = match section.name {
            "" => "Top-level options".to_owned(),
            name if name == DATA_DIR.name => format!("`{name}`"),
            name if name == WEBHOOK.name => format!("`[[{name}]]`"),
            name => format!("`[{name}]`"),
        };
        paragraph(&mut text, &format!("## {title}"));
        paragraph(&mut text, section.about);
        let options = section.keys.iter().filter(|key| !key.meaning.is_empty());
        options.for_each(|key| option(&mut text, key));
    }
    paragraph(&mut text, "## Environment variables");
    for (name, default, meaning) in ENVIRONMENT {
        paragraph(&mut text, &format!("### `{name}`"));
        paragraph(&mut text, meaning);
        paragraph(&mut text, &format!("Default: {default}."));
    }
    text
}

fn option(text: &mut String, key: &Key) {
    let Key { name, default, meaning, example, source } = key;
    let upper = name.to_ascii_uppercase();
    let title = match source {
        Elsewhere::Secret | Elsewhere::File => format!("### `{name}`, `{name}_file`"),
        Elsewhere::No | Elsewhere::Environment(_) => format!("### `{name}`"),
    };
    paragraph(text, &title);
    paragraph(text, meaning);
    let default = match default {
        Fallback::Value(value) => format!("Default: `{value}`."),
        Fallback::Words(words) => format!("Default: {words}."),
        Fallback::Required => "Required.".to_owned(),
    };
    let environment = match source {
        Elsewhere::No | Elsewhere::File => String::new(),
        Elsewhere::Secret => format!(" Environment: `MEWS_{upper}`, `MEWS_{upper}_FILE`."),
        Elsewhere::Environment(variable) => format!(" Environment: `{variable}`."),
    };
    paragraph(text, &format!("{default}{environment}"));
    paragraph(text, &format!("```toml\n{name} = {example}\n```"));
}

/// Appends a paragraph without wrapping it: Markdown viewers do that.
fn paragraph(text: &mut String, paragraph: &str) {
    // Writing to a `String` cannot fail.
    let _infallible = write!(text, "\n{paragraph}\n");
}

#[cfg(test)]
mod tests {
    use super::{
        super::{keys::Section, tests::Machine},
        *,
    };

    /// A minimal valid configuration with `assignment` in `section`.
    fn file(section: &Section, assignment: &str) -> String {
        let starts = |name: &str| section.name.is_empty() && assignment.starts_with(name);
        let meta = if starts("metadata_dir") { "" } else { "metadata_dir = \"meta\"\n" };
        let dirs = section.name == DATA_DIR.name;
        let data = if starts("data_dir") || dirs { "" } else { "data_dir = \"data\"\n" };
        let path = if assignment.starts_with("path") { "" } else { "path = \"data\"" };
        let both = if path.is_empty() || assignment.is_empty() { "" } else { ", " };
        let starts_tls = assignment.starts_with("tls_bind_addr");
        match section.name {
            "" => format!("{meta}{data}{assignment}\n"),
            "data_dir" => format!("{meta}data_dir = [{{ {path}{both}{assignment} }}]\n"),
            "tls.acme" => {
                let other = match assignment.split(' ').next() {
                    Some("external_account_id") => "external_account_key = \"a2V5\"\n",
                    Some("external_account_key") => "external_account_id = \"id\"\n",
                    _ => "",
                };
                format!(
                    "{meta}{data}[s3_api]\ntls_bind_addr = \"[::]:443\"\n[{}]\n{assignment}\n{other}",
                    section.name
                )
            }
            "webhook" => {
                let others = ["name = \"n\"", "url = \"http://h/\""];
                let key = assignment.split(' ').next().unwrap_or_default();
                let others =
                    others.into_iter().filter(|other| other.split(' ').next() != Some(key));
                let others = others.collect::<Vec<_>>().join("\n");
                format!("{meta}{data}[[webhook]]\n{others}\n{assignment}\n")
            }
            name => {
                let tls = if starts_tls { "[tls]\nself_signed = true\n" } else { "" };
                format!("{meta}{data}[{name}]\n{assignment}\n{tls}")
            }
        }
    }

    fn options() -> impl Iterator<Item = (&'static Section, &'static Key)> {
        let sections: [&'static Section; 6] = [&TOP, &DATA_DIR, &S3_API, &ADMIN, &ACME, &WEBHOOK];
        let all = sections.into_iter().flat_map(|s| s.keys.iter().map(move |key| (s, key)));
        all.filter(|(_, key)| !key.meaning.is_empty())
    }

    #[test]
    fn the_reference_in_the_repository_is_what_is_printed() {
        mews_golden::check("core/CONFIGURATION.md", &reference());
    }

    #[test]
    fn every_example_is_read_and_changes_something_or_is_the_default() {
        let machine = Machine::with_files();
        for (section, key) in options() {
            let read = |text: &str| match machine.read(text, 0o600) {
                Ok(checked) => format!("{:?}", checked.setup),
                Err(problems) => panic!("{}: {problems}\n{text}", key.name),
            };
            let with = read(&file(section, &format!("{} = {}", key.name, key.example)));
            let is_default = match key.default {
                Fallback::Value(value) => value == key.example,
                Fallback::Words(_) => false,
                Fallback::Required => continue,
            };
            let without = read(&file(section, ""));
            assert_eq!(with == without, is_default, "{}", key.name);
        }
    }

    #[test]
    fn every_default_is_what_is_taken_for_a_missing_key() {
        let machine = Machine::with_files();
        for (section, key) in options() {
            let Fallback::Value(value) = key.default else { continue };
            let read = |text: &str| match machine.read(text, 0o600) {
                Ok(checked) => (format!("{:?}", checked.setup), checked.notes),
                Err(problems) => panic!("{}: {problems}\n{text}", key.name),
            };
            let said = read(&file(section, &format!("{} = {value}", key.name)));
            assert_eq!(said, read(&file(section, "")), "{}", key.name);
        }
    }
}
