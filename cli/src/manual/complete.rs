//! Completes command lines.

use std::time::Duration;

use argh::{ArgsInfo, CommandInfoWithArgs, FlagInfo, FlagInfoKind, Optionality};
use mews_admin_api::call::Call;

use super::Shell;
use crate::{
    admin::{self, AdminOptions, Client, NamedItem},
    command::TopLevel,
    terminal,
    words::{self, CommandPath},
};

/// The command with which shells request completions.
pub const COMPLETE_COMMAND: &str = "__complete";

/// The timeout of requests for names: users do not wait longer.
const COMPLETION_TIMEOUT: Duration = Duration::from_millis(1500);

/// A kind of items with names to complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NameKind {
    Bucket,
    Key,
    Node,
    Token,
}

/// The possible completions.
#[derive(Debug, PartialEq, Eq)]
enum Candidates {
    /// One of these words, each with its description.
    Words(Vec<(String, String)>),
    /// The name of an existing item.
    Name(NameKind),
    /// The name of a file.
    File,
}

/// The completions of the last word, in the format of the shells' scripts. The first line is
/// `files` if the name of a file is possible, or else `words`. Then there is a line for each word,
/// with its description after a tab.
pub fn complete_line(words: &[String]) -> String {
    let Some((last, before)) = words.split_last() else { return "words\n".to_owned() };
    let top = TopLevel::get_args_info();
    let candidates = match find_candidates(&top, before, last) {
        Candidates::Words(words) => words,
        Candidates::Name(kind) => fetch_names(kind, parse_admin_options(&top, before)),
        Candidates::File => return "files\n".to_owned(),
    };
    let fits = |word: &str| word.starts_with(last.as_str()) && !word.contains(terminal::is_control);
    let fitting = candidates.iter().filter(|(word, _)| fits(word));
    let line =
        |(word, meaning): &(String, String)| format!("{word}\t{}\n", terminal::escape(meaning));
    ["words\n".to_owned()].into_iter().chain(fitting.map(line)).collect()
}

fn find_candidates(top: &CommandInfoWithArgs, before: &[String], last: &str) -> Candidates {
    let path = words::resolve_command(top, before);
    if let Some(FlagInfo { kind: FlagInfoKind::Option { arg_name }, .. }) = path.pending_option {
        return argument_candidates(arg_name);
    }
    if path.unknown_command.is_some() {
        return Candidates::Words(Vec::new());
    }
    if last.starts_with('-') {
        return flag_candidates(top, &path);
    }
    if !path.command.commands.is_empty() {
        let meaning = |text: &str| first_sentence(text).to_owned();
        let words = path.command.commands.iter();
        let words = words.map(|sub| (sub.name.to_owned(), meaning(sub.command.description)));
        return Candidates::Words(words.collect());
    }
    let positionals = path.command.positionals;
    let repeated = positionals.last().filter(|last| last.optionality == Optionality::Repeating);
    match positionals.get(path.positionals).or(repeated) {
        Some(positional) => argument_candidates(positional.name),
        None => flag_candidates(top, &path),
    }
}

fn first_sentence(text: &str) -> &str {
    text.split_once(". ").map_or(text, |(first, _)| first).trim_end_matches('.')
}

fn flag_candidates(top: &CommandInfoWithArgs, path: &CommandPath<'_>) -> Candidates {
    let all = path.command.flags.iter().chain(words::global_flags(top, path.command));
    let all = all.filter(|flag| !flag.hidden);
    Candidates::Words(all.map(|flag| (flag.long.to_owned(), flag.description.to_owned())).collect())
}

/// The completions of an argument with this name.
fn argument_candidates(name: &str) -> Candidates {
    let plain = |words: &mut dyn Iterator<Item = &str>| {
        Candidates::Words(words.map(|word| (word.to_owned(), String::new())).collect())
    };
    match name {
        "bucket" => Candidates::Name(NameKind::Bucket),
        "key" => Candidates::Name(NameKind::Key),
        "token" => Candidates::Name(NameKind::Token),
        "node" | "old" | "new" => Candidates::Name(NameKind::Node),
        "shell" => plain(&mut Shell::ALL.iter().map(|(name, _)| *name)),
        "call" => plain(&mut Call::ALL.iter().map(|call| call.name())),
        "repair" => plain(&mut admin::repair::KINDS.iter().map(|(name, _)| *name)),
        "setting" => plain(&mut admin::settings::SETTINGS.iter().map(|(name, _)| *name)),
        "file" | "dir" => Candidates::File,
        _ => Candidates::Words(Vec::new()),
    }
}

/// The Admin API that the options on the command line select.
fn parse_admin_options(top: &CommandInfoWithArgs, before: &[String]) -> AdminOptions {
    let value = |name: &str| {
        let at = before.iter().position(|word| word == name);
        at.and_then(|at| before.get(at + 1)).cloned()
    };
    debug_assert!(
        ["--admin", "--token", "--dir", "--config"]
            .iter()
            .all(|name| top.flags.iter().any(|flag| flag.long == *name))
    );
    AdminOptions {
        url: value("--admin"),
        token: value("--token"),
        dir: value("--dir"),
        config: value("--config"),
    }
}

/// The names of existing items; none if the API does not answer.
fn fetch_names(kind: NameKind, options: AdminOptions) -> Vec<(String, String)> {
    let Ok(client) = Client::new(options) else { return Vec::new() };
    let client = client.with_timeout(COMPLETION_TIMEOUT);
    let found = match kind {
        NameKind::Bucket => admin::list_buckets(&client),
        NameKind::Key => admin::list_keys(&client),
        NameKind::Token => admin::list_tokens(&client),
        NameKind::Node => admin::fetch_status(&client).map(admin::list_nodes),
    };
    found.unwrap_or_default().into_iter().flat_map(|it| list_item_completions(kind, it)).collect()
}

/// Each name of an item, with the item's id.
fn list_item_completions(
    kind: NameKind,
    NamedItem { id, names, .. }: NamedItem,
) -> Vec<(String, String)> {
    if kind == NameKind::Node || names.is_empty() {
        // A host may run several nodes, so its name may be ambiguous.
        return vec![(id, names.into_iter().next().unwrap_or_default())];
    }
    names.into_iter().map(|name| (name, id.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidates_after(line: &str) -> Candidates {
        let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let last = words.pop().expect("a word");
        find_candidates(&TopLevel::get_args_info(), &words, &last)
    }

    fn words_after(line: &str) -> Vec<String> {
        let Candidates::Words(words) = candidates_after(line) else { panic!("{line}") };
        words.into_iter().map(|(word, _)| word).collect()
    }

    #[test]
    fn completion_offers_commands_options_or_names_by_position() {
        assert!(words_after("").contains(&"layout".to_owned()));
        assert_eq!(words_after("layout ")[..2], ["show", "assign"]);
        assert_eq!(words_after("--json layout ")[..2], ["show", "assign"]);
        assert!(words_after("layout assign -").contains(&"--zone".to_owned()));
        assert!(words_after("layout assign -").contains(&"--admin".to_owned()));
        assert_eq!(candidates_after("layout assign "), Candidates::Name(NameKind::Node));
        assert_eq!(candidates_after("worker list --node "), Candidates::Name(NameKind::Node));
        assert_eq!(candidates_after("--dir "), Candidates::File);
        assert_eq!(words_after("completions "), ["bash", "zsh", "fish"]);
        assert!(words_after("json-api ").contains(&"GetClusterHealth".to_owned()));
        assert!(words_after("repair ").contains(&"scrub".to_owned()));
        assert_eq!(words_after("layout frobnicate "), [""; 0]);
    }

    #[test]
    fn completion_prints_one_line_per_candidate() {
        let asked = ["layout", "s"].map(str::to_owned);
        let expected = "words\nshow\tShow the current layout and staged changes\n\
             skip-dead-nodes\tStop waiting for permanently lost nodes\n";
        assert_eq!(complete_line(&asked), expected);
        assert_eq!(complete_line(&["--dir".to_owned(), String::new()]), "files\n");
        assert_eq!(complete_line(&[]), "words\n");
    }
}
