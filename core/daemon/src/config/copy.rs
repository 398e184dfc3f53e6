//! Adds the inviting node's options of the store to the configuration file of a joining node.

use std::fmt::Write;

use mews_cluster::options::{
    Sharing, StoreOptions, ValueType, clean_text, describe_value, list_compared,
};
use toml::de::DeTable;

use super::{ConfigSource, parse_config};

/// The section with which a new package serves websites. No operator has chosen it, so a store
/// without public access removes it.
const PACKAGED_WEBSITES: &str = r#"
# Websites, for the buckets of `mews bucket website`.
[s3_web]
bind_addr = "[::]:3902"
root_domain = "web.localhost"
"#;

/// The file with the options that it has lacked.
#[derive(Debug, PartialEq, Eq)]
pub struct CompletedFile {
    pub text: String,
    /// The additions for a message, such as `[s3_api] s3_region = "home"`.
    pub added: Vec<String>,
}

/// Changes nothing that the file says itself, and adds nothing that would make it invalid.
/// [`list_uncopied`] names the rest. `None` if there is nothing to add.
pub fn complete_file(text: &str, theirs: &StoreOptions) -> Option<CompletedFile> {
    let without_websites = text.replace(PACKAGED_WEBSITES, "");
    let is_private = theirs.get("allow_public_access") == Some("false");
    let may_remove = is_private
        && !has_key(text, None, "allow_public_access")
        && list_keys(text, "s3_web") == list_keys(PACKAGED_WEBSITES, "s3_web");
    let text = if may_remove { &without_websites } else { text };
    let mut completed = text.to_owned();
    let mut added = Vec::new();
    let mut names = Vec::new();
    for (name, sharing, _) in list_compared() {
        let (Sharing::Copied(value_type, _), Some(value)) = (sharing, theirs.get(name)) else {
            continue;
        };
        let (section, key) = split_name(name);
        let serves_websites = name == "allow_public_access" && has_key(text, None, "s3_web");
        if serves_websites || has_key(text, section, key) {
            continue;
        }
        let value = format_value(value_type, value).filter(|it| is_valid(section, key, it));
        let Some(value) = value else { continue };
        let Some(changed) = insert_option(&completed, section, key, &value) else { continue };
        completed = changed;
        added.push(format!("{name} = {value}"));
        names.push(key);
    }
    let text = format!(
        "# `mewsd join` has copied these options of the store from the inviting node:\n\
         # {}. Keep them the same on all nodes.\n{completed}",
        names.join(", ")
    );
    (!added.is_empty()).then_some(CompletedFile { text, added })
}

/// A sentence for each option that is left to the operator. `theirs` is `None` if the inviting node
/// tells none.
pub fn list_uncopied(own: &StoreOptions, theirs: Option<&StoreOptions>) -> Vec<String> {
    let Some(theirs) = theirs else {
        let names = Vec::from_iter(list_compared().map(|(name, ..)| name)).join(", ");
        return vec![format!(
            "The inviting node is too old to tell its options. If it has any of these, copy them: \
             {names}."
        )];
    };
    let known = list_compared().filter_map(|(name, sharing, _)| {
        let is_optional = matches!(sharing, Sharing::NamedIfSet(_));
        if own.get(name) == theirs.get(name) || (is_optional && theirs.get(name).is_none()) {
            return None;
        }
        let [here, there] = [own, theirs].map(|options| describe_value(name, options.get(name)));
        let advice = match (own.get(name), is_optional) {
            (Some(_), _) => "This node keeps its own value.",
            (None, true) if name.starts_with("[tls") => {
                "If this node is to serve HTTPS, copy that section by hand."
            }
            (None, true) => "Unless this node can do without it, set it by hand.",
            (None, false) if matches!(sharing, Sharing::Copied(..)) => {
                "Unless that is intended, set it by hand, and restart this node."
            }
            (None, false) => "Copy it by hand, with its secrets: a join cannot bring it.",
        };
        Some(format!("{name} is {there} at the inviting node, and {here} here. {advice}"))
    });
    let unknown = theirs.0.keys().filter(|name| list_compared().all(|(it, ..)| it != *name));
    let unknown = unknown.map(|name| {
        format!("The inviting node has {}, which needs a later release.", clean_text(name))
    });
    known.chain(unknown).collect()
}

fn split_name(name: &str) -> (Option<&str>, &str) {
    match name.split_once("] ") {
        Some((section, key)) => (Some(section.trim_start_matches('[')), key),
        None => (None, name),
    }
}

/// False if the text is not TOML.
fn has_key(text: &str, section: Option<&str>, key: &str) -> bool {
    let Ok(file) = DeTable::parse(text) else { return false };
    let table = match section {
        Some(section) => file.get_ref().get(section).and_then(|it| it.get_ref().as_table()),
        None => Some(file.get_ref()),
    };
    table.is_some_and(|table| table.contains_key(key))
}

/// The options in a section.
fn list_keys(text: &str, section: &str) -> Option<Vec<String>> {
    let file = DeTable::parse(text).ok()?;
    let table = file.get_ref().get(section)?.get_ref().as_table()?;
    Some(table.keys().map(|key| key.get_ref().to_string()).collect())
}

/// One value of TOML, whatever the other node has sent.
pub(super) fn format_value(value_type: ValueType, value: &str) -> Option<String> {
    match value_type {
        ValueType::Boolean => value.parse::<bool>().ok().map(|it| it.to_string()),
        ValueType::Integer => value.parse::<u32>().ok().map(|it| it.to_string()),
        ValueType::Text => {
            let mut quoted = String::new();
            for c in value.chars() {
                if c.is_control() || "\"\\".contains(c) {
                    write!(quoted, "\\u{:04X}", u32::from(c)).ok()?;
                } else {
                    quoted.push(c);
                }
            }
            Some(format!("\"{quoted}\""))
        }
    }
}

/// Whether a new node starts with this value.
fn is_valid(section: Option<&str>, key: &str, value: &str) -> bool {
    let prefix = section.map_or_default(|section| format!("{section}."));
    let text = format!("metadata_dir = 'meta'\ndata_dir = 'data'\n{prefix}{key} = {value}\n");
    let source = ConfigSource {
        path: "",
        text: &text,
        mode: 0,
        read_env: &|_| None,
        read_file: &|_| Err(String::new()),
    };
    parse_config(&source).is_ok_and(|valid| valid.mistakes.is_none())
}

/// TOML has three ways to write a table, and its name may also be in comments. So the parser judges
/// each place.
fn insert_option(text: &str, section: Option<&str>, key: &str, value: &str) -> Option<String> {
    let line = format!("{key} = {value}");
    let Some(name) = section else { return Some(format!("{line}\n{text}")) };
    let insert_after = |from: usize, sign: char, addition: String| {
        let (before, after) = text.split_at(from + text[from..].find(sign)? + 1);
        Some(format!("{before}{addition}{after}"))
    };
    let within = text.match_indices(name).flat_map(|(at, _)| {
        [insert_after(at, '\n', format!("{line}\n")), insert_after(at, '{', format!(" {line},"))]
    });
    let around = [
        format!("{text}\n[{name}]\n{line}\n"),
        format!("{text}\n{line}\n"),
        format!("{name}.{line}\n{text}"),
    ];
    within.flatten().chain(around).find(|changed| has_key(changed, section, key))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mews_cluster::view::Config;

    use super::{super::tests::FakeMachine, *};

    const DIRS: &str = "metadata_dir = '/m'\ndata_dir = '/d' # [s3_api] {\n";

    fn build_options(values: &[(&str, &str)]) -> StoreOptions {
        StoreOptions(values.iter().map(|it| (it.0.to_owned(), it.1.to_owned())).collect())
    }

    fn read_options(text: &str) -> StoreOptions {
        let valid = FakeMachine::with_files().read(text, 0o600);
        let valid = valid.unwrap_or_else(|errors| panic!("{errors}\n{text}"));
        StoreOptions::from_config(&valid.setup.config)
    }

    #[test]
    fn each_copied_option_takes_effect_in_each_form_of_file_and_stays_a_value() {
        let theirs = StoreOptions::from_config(&Config {
            retention_days_max: Some(30),
            allow_public_access: false,
            upload_idle_max: Some(Duration::from_hours(36)),
            region: "a\"\nalert_command = ['x']\n#\\".to_owned(),
            region_strict: true,
            signature_v2: false,
            ..Config::default()
        });
        let copied = list_compared().filter(|it| matches!(it.1, Sharing::Copied(..)));
        assert_eq!(theirs.0.len(), copied.count());
        for rest in [
            "",
            "[s3_api]",
            "[ s3_api ] # S3\r\napi_bind_addr = ':1'\r\n[admin]\r\n",
            "s3_api = { api_bind_addr = ':1' }\n[admin]\n",
            "s3_api.api_bind_addr = ':1'\n[admin]\n",
        ] {
            let file = complete_file(&format!("{DIRS}{rest}"), &theirs).unwrap();
            assert_eq!(read_options(&file.text), theirs, "{}", file.text);
            assert!(file.text.starts_with("# `mewsd join`") && file.text.contains(DIRS));
            assert_eq!(complete_file(&file.text, &theirs), None, "a repeated join");
        }
    }

    #[test]
    fn a_join_keeps_own_values_and_names_all_that_it_leaves() {
        let theirs = build_options(&[
            ("max_retention_days", "30"),
            ("[[webhook]] name", "photos"),
            ("alert_command", "set"),
            ("trusted_proxies", "set"),
            ("data_dir", "/elsewhere"),
        ]);
        let text = format!("{DIRS}max_retention_days = 9\n");
        assert_eq!(complete_file(&text, &theirs), None);
        let notes = list_uncopied(&read_options(&text), Some(&theirs)).join("\n");
        for part in ["30 at the inviting node, and 9 here", "photos", "alert_command", "data_dir"] {
            assert!(notes.contains(part), "{notes}");
        }
        assert!(notes.contains("trusted_proxies is set at the inviting node"), "{notes}");
        assert!(list_uncopied(&theirs, None)[0].contains("allow_public_access"));
    }

    #[test]
    fn a_join_names_an_option_that_would_make_the_file_invalid() {
        let with_websites = format!("{DIRS}[s3_web]\nbind_addr = ':2'");
        for (text, name, value) in [
            (DIRS, "max_retention_days", "1\nconsole = false"),
            (DIRS, "max_retention_days", "99999"),
            (with_websites.as_str(), "allow_public_access", "false"),
        ] {
            let theirs = build_options(&[(name, value)]);
            assert_eq!(complete_file(text, &theirs), None);
            let notes = list_uncopied(&read_options(text), Some(&theirs)).concat();
            assert!(notes.starts_with(name) && notes.contains("set it by hand"), "{notes}");
        }
    }
}
