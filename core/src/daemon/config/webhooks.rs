//! Reads the webhooks for event notifications.

use super::{
    Problem,
    keys::WEBHOOK,
    placeholders,
    reader::{At, Reader, Table},
    secrets::Secrets,
};
use crate::{
    daemon::webhook::{Webhook, authorization},
    domain::notification,
};

/// The webhooks of `[[webhook]]`.
pub(super) fn read(
    reader: &mut Reader<'_>,
    top: Table<'_, '_>,
    secrets: &Secrets<'_>,
) -> Vec<Webhook> {
    let mut webhooks: Vec<Webhook> = Vec::new();
    for At { line, value: table } in reader.tables(top, &WEBHOOK) {
        let before = reader.problems.len();
        let name = reader.string(table, "name");
        let url = reader.string(table, "url");
        let token = secrets.configured(reader, Some(table), "token");
        if reader.problems.len() > before {
            continue;
        }
        let (Some(name), Some(url)) = (name, url) else {
            reader.wrong(line, "[[webhook]] needs a name and a url");
            continue;
        };
        let At { line, value: name } = name;
        if !notification::is_name(&name) {
            let must = "must have 1 to 64 letters, digits, `-` or `_`";
            reader.wrong(line, format!("[[webhook]] name {must}, not \"{name}\""));
        }
        if webhooks.iter().any(|other| other.name == name) {
            reader.wrong(line, format!("two [[webhook]] have the name {name}"));
        }
        if token.as_ref().is_some_and(|token| !token.bytes().all(|b| matches!(b, b' '..=b'~'))) {
            reader.wrong(line, format!("the token of the webhook {name} must be visible ASCII"));
        }
        if token.as_deref().is_some_and(placeholders::is_placeholder) {
            let text = format!(
                "the token of the webhook {name} looks like a variable, which is not expanded; use token_file"
            );
            reader.mistakes.push(Problem { line: Some(line), text });
        }
        let authorization = token.as_deref().map(authorization);
        match url.value.parse() {
            Ok(url) => webhooks.push(Webhook { name, url, authorization }),
            Err(()) => {
                let must = "must be an address such as \"https://hooks.example.org/mews\"";
                reader.wrong(url.line, format!("[[webhook]] url {must}, not \"{}\"", url.value));
            }
        }
    }
    webhooks
}
