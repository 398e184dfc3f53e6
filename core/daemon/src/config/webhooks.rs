//! Reads the webhooks for event notifications, and the command for alerts.

use mews_domain::notification;

use super::{
    ConfigError,
    keys::WEBHOOK,
    placeholders,
    reader::{ConfigReader, Located, Table},
    secrets::SecretReader,
};
use crate::webhook::{Webhook, format_authorization};

/// The webhooks of `[[webhook]]`.
pub(super) fn read_webhooks(
    reader: &mut ConfigReader<'_>,
    top: Table<'_, '_>,
    secrets: &SecretReader<'_>,
) -> Vec<Webhook> {
    let mut webhooks: Vec<Webhook> = Vec::new();
    for Located { line, value: table } in reader.tables(top, &WEBHOOK) {
        let before = reader.errors.len();
        let name = reader.string(table, "name");
        let url = reader.string(table, "url");
        let token = secrets.read_from_config(reader, Some(table), "token");
        if reader.errors.len() > before {
            continue;
        }
        let (Some(name), Some(url)) = (name, url) else {
            reader.error_at(line, "[[webhook]] needs a name and a url");
            continue;
        };
        let Located { line, value: name } = name;
        if !notification::is_webhook_name(&name) {
            let expected = "must have 1 to 64 letters, digits, `-` or `_`";
            reader.error_at(line, format!("[[webhook]] name {expected}, not \"{name}\""));
        }
        if webhooks.iter().any(|other| other.name == name) {
            reader.error_at(line, format!("two [[webhook]] have the name {name}"));
        }
        if token.as_ref().is_some_and(|token| !token.bytes().all(|b| matches!(b, b' '..=b'~'))) {
            reader.error_at(line, format!("the token of the webhook {name} must be visible ASCII"));
        }
        if token.as_deref().is_some_and(placeholders::is_placeholder) {
            let text = format!(
                "the token of the webhook {name} looks like a variable, which is not expanded; use \
                 token_file"
            );
            reader.mistakes.push(ConfigError { line: Some(line), text });
        }
        let authorization = token.as_deref().map(format_authorization);
        match url.value.parse() {
            Ok(url) => webhooks.push(Webhook { name, url, authorization }),
            Err(()) => {
                // The text may contain a password, so it must not reach the log.
                let text = "[[webhook]] url must be an address such as \
                            \"https://hooks.example.org/mews\", without USER:PASSWORD@. For a \
                            secret, use token";
                reader.error_at(url.line, text.to_owned());
            }
        }
    }
    webhooks
}

/// Unlike other values, its words may contain variables: they can be a script for a shell.
pub(super) fn read_alert_command(reader: &mut ConfigReader<'_>, top: Table<'_, '_>) -> Vec<String> {
    let expected = r#"a list of a program and its arguments: ["...", "..."]"#;
    let words = reader.read_value(top, "alert_command", expected, |value| {
        let words = value.as_array()?.iter().map(|word| word.get_ref().as_str().map(str::to_owned));
        words
            .collect::<Option<Vec<_>>>()
            .filter(|words| words.first().is_some_and(|it| !it.is_empty()))
    });
    words.map_or_default(|words| words.value)
}
