//! The settings that `mews bucket website --deny` deletes, and the command that restores them.

use mews_admin_api::api::{GetBucketInfoResponse, GetBucketInfoWebsiteResponse, WebsiteAccess};
use mews_base::shell::quote;
use serde_json::json;

use super::{show::display_name, site};
use crate::{page::Page, terminal};

/// A longer document is passed through a pipe, because Linux refuses an argument of 128 KiB.
const ARGUMENT_BYTES_MAX: usize = 100_000;

pub(super) struct DeletedSite {
    /// The rows of a table, each with the name and the value of a setting.
    settings: Vec<Vec<String>>,
    pub(super) restore_command: String,
}

impl DeletedSite {
    /// `None` if the bucket has no website.
    pub(super) fn of(bucket: &GetBucketInfoResponse) -> Option<Self> {
        let config = bucket.website_config.as_ref()?;
        let row = |name: &str, value: &str| vec![name.to_owned(), value.to_owned()];
        let mut settings = match site::find_redirect_all(bucket) {
            Some(host) => vec![row("redirect", &format!("all requests to {host}"))],
            None => vec![row("index document", &config.index_document)],
        };
        settings.extend(config.error_document.iter().map(|key| row("error document", key)));
        settings.extend(site::list_rule_rows(bucket));
        let restore_command = format_plain_command(bucket, config)
            .unwrap_or_else(|| format_api_command(&bucket.id, config));
        Some(Self { settings, restore_command })
    }

    pub(super) fn show(self) -> Page {
        let page = Page::new().line("Deleted settings:").pairs(self.settings);
        page.line(format!("To restore the website: {}", self.restore_command))
    }
}

/// `None` if the options of `mews bucket website` cannot express the settings.
fn format_plain_command(
    bucket: &GetBucketInfoResponse,
    config: &GetBucketInfoWebsiteResponse,
) -> Option<String> {
    // The bucket's owner may have given a document any name. The command cannot take a name that
    // needs quotes or looks like an option, nor `none`, which means no error document.
    let is_plain = |key: &String| quote(key) == *key && !key.starts_with('-') && key != "none";
    if !config.routing_rules.is_empty()
        || config.redirect_all_requests_to.is_some()
        || !config.error_document.iter().chain([&config.index_document]).all(is_plain)
    {
        return None;
    }
    let name = quote(&display_name(bucket));
    let index = &config.index_document;
    let error = config.error_document.as_ref().map_or_default(|key| format!(" --error {key}"));
    Some(format!("mews bucket website {name} --allow --index {index}{error}"))
}

fn format_api_command(id: &str, config: &GetBucketInfoWebsiteResponse) -> String {
    let has_documents = config.redirect_all_requests_to.is_none();
    let access = WebsiteAccess {
        enabled: true,
        index_document: has_documents.then(|| config.index_document.clone()),
        error_document: config.error_document.clone(),
        routing_rules: has_documents.then(|| config.routing_rules.clone()),
        redirect_all_requests_to: config.redirect_all_requests_to.clone(),
    };
    let document = json!({ "id": id, "body": { "websiteAccess": access } });
    let argument = quote(&terminal::escape_json(&document.to_string()));
    if argument.len() > ARGUMENT_BYTES_MAX {
        return format!("printf %s {argument} | mews json-api UpdateBucket -");
    }
    format!("mews json-api UpdateBucket {argument}")
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::admin::value::sample;

    fn format_command(config: &Value) -> String {
        let bucket = json!({ "id": "1d", "globalAliases": ["blog"], "websiteConfig": config });
        DeletedSite::of(&sample(&bucket)).expect("a website").restore_command
    }

    #[test]
    fn only_plain_documents_become_options() {
        let with_error =
            |key| format_command(&json!({ "indexDocument": "a.html", "errorDocument": key }));
        assert_eq!(
            with_error("404.html"),
            "mews bucket website blog --allow --index a.html --error 404.html"
        );
        for key in ["none", "--json", "$(id)", "a\u{9b}\n"] {
            let command = with_error(key);
            let document = command.strip_circumfix("mews json-api UpdateBucket '", "'").unwrap();
            assert_eq!(terminal::escape(document), document);
            let document: Value = serde_json::from_str(document).unwrap();
            assert_eq!(document["body"]["websiteAccess"]["errorDocument"], key);
        }
    }

    #[test]
    fn rules_that_exceed_an_argument_are_piped() {
        let rule = json!({ "Redirect": { "ReplaceKeyWith": "k".repeat(100) } });
        let command = format_command(&json!({ "routingRules": vec![rule; 1000] }));
        assert!(command.ends_with("' | mews json-api UpdateBucket -"));
    }
}
