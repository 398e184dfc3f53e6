//! Rules for the arguments of all commands. The tests read the usage lines of the help, which come
//! from the command table, so they cover a new command by themselves.

use serde_json::Value;

use super::{CliRunner, read_files};
use crate::programs;

/// The first line of a command's help.
struct Usage {
    command: String,
    arguments: Vec<Argument>,
    has_yes: bool,
}

/// A positional argument, or an option with a value.
struct Argument {
    option: Option<String>,
    /// The name of the value, such as `bucket`.
    name: String,
    is_required: bool,
}

impl Usage {
    fn parse(help: &str) -> Self {
        let line = help.lines().next().expect("a usage");
        let words: Vec<&str> = line.split(' ').skip(2).collect();
        let is_command = |word: &str| word.starts_with(|c: char| c.is_ascii_lowercase());
        let command: Vec<&str> = words.iter().copied().take_while(|it| is_command(it)).collect();
        let mut arguments = Vec::new();
        for (at, word) in words.iter().enumerate().filter(|(_, word)| word.contains('<')) {
            let name = word.trim_matches(['[', '<', '.', '>', ']']).to_owned();
            let before = at.checked_sub(1).map(|at| words[at]);
            let option = before.filter(|it| !it.ends_with([']', '>']) && !is_command(it));
            if !matches!(&*name, "command" | "args") {
                arguments.push(Argument {
                    option: option.map(|it| it.trim_start_matches('[').to_owned()),
                    name,
                    is_required: !option.unwrap_or(word).starts_with('['),
                });
            }
        }
        Self { command: command.join(" "), arguments, has_yes: words.contains(&"[--yes]") }
    }

    /// A command line that has `value` for the argument at `position`, and valid required ones.
    fn build_line(&self, position: usize, value: &str, items: &Items) -> Vec<String> {
        let mut line: Vec<String> = self.command.split_whitespace().map(str::to_owned).collect();
        for (at, argument) in self.arguments.iter().enumerate() {
            if at == position || argument.is_required {
                line.extend(argument.option.clone());
                line.push(if at == position { value.to_owned() } else { items.fill(argument) });
            }
        }
        // `node replace OLD NEW` asks nothing, and refuses the flag.
        let takes_yes = self.has_yes && self.arguments[position].name != "new";
        line.extend(takes_yes.then(|| "--yes".to_owned()));
        line
    }
}

fn list_usages() -> Vec<Usage> {
    read_files("../cli/help").iter().map(|help| Usage::parse(help)).collect()
}

/// The name and the ID of one existing item of each kind, and other valid values.
struct Items {
    bucket: [String; 2],
    key: [String; 2],
    token: [String; 2],
    node: [String; 2],
    backup: tempfile::TempDir,
    /// The S3 API of the daemon, so that no command can reach another server.
    url: String,
}

impl Items {
    fn create(cli: &CliRunner) -> Self {
        let to_text = |value: &Value| value.as_str().expect("a text").to_owned();
        let bucket = cli.json(&["bucket", "create", "site12"]);
        cli.run_ok(&["key", "import", "user12", "an-imported-secret", "--name", "tenant12"]);
        let token = cli.json(&["token", "create", "monitor12", "--scope", "Metrics"]);
        let node = cli.json(&["node", "list"])[0].take();
        let backup = tempfile::tempdir().expect("a folder");
        cli.run_ok(&["backup", &backup.path().display().to_string()]);
        Self {
            bucket: ["site12".to_owned(), to_text(&bucket["id"])],
            key: ["tenant12".to_owned(), "user12".to_owned()],
            token: ["monitor12".to_owned(), to_text(&token["id"])],
            node: [to_text(&node["hostname"]), to_text(&node["id"])],
            backup,
            url: format!("http://{}", cli.daemon.s3()),
        }
    }

    /// The item that an argument names, and the length of the longest prefix of its ID that must
    /// be refused.
    fn find(&self, argument: &Argument) -> Option<(&[String; 2], usize)> {
        match &*argument.name {
            "bucket" => Some((&self.bucket, 7)),
            "key" => Some((&self.key, 5)),
            "token" => Some((&self.token, 7)),
            "node" | "nodes" | "old" | "new" | "keep" => Some((&self.node, 3)),
            _ => None,
        }
    }

    /// A valid value.
    fn fill(&self, argument: &Argument) -> String {
        match (self.find(argument), &*argument.name) {
            (Some(([_, id], _)), _) => id.clone(),
            (None, "dir") => self.backup.path().display().to_string(),
            (None, "url") => self.url.clone(),
            (None, "call") => "GetNodeInfo".to_owned(),
            (None, "hash") => "ab".repeat(32),
            (None, "repair") => "versions".to_owned(),
            (None, "warning") => "clock".to_owned(),
            (None, _) => "other".to_owned(),
        }
    }
}

/// The arguments that look like the name of an existing item, but are none.
fn is_no_lookup(usage: &Usage, argument: &Argument) -> bool {
    let option = argument.option.as_deref().unwrap_or_default();
    // These commands talk to another store, or only compare the text with their records.
    let program = usage.command.split(' ').next().unwrap_or_default();
    matches!(program, "" | "bench" | "doctor" | "import" | "history" | "trace")
        || matches!(option, "--to" | "--nodes")
}

/// The words without which a command would end in a usage error, or would only show something.
fn list_further_words(usage: &Usage, argument: &Argument, items: &Items) -> Vec<String> {
    let words = match &*usage.command {
        "backup" => return vec![items.backup.path().display().to_string()],
        "block retry-now" => "--all",
        "bucket allow" | "bucket deny" | "bucket public" => "--read",
        "bucket cors" => "--allow *",
        "bucket expire" => "--all --days 1",
        "bucket set-quotas" | "key set-quotas" => "--max-objects 1",
        "bucket versioning" => "--enable",
        "bucket website" => "--allow",
        "key allow" | "key deny" => "--create-bucket",
        "key set" | "token set" => "--expires-in 1h",
        "layout assign" | "node set" => "--zone other",
        "node ban" if argument.option.is_some() => "--unknown",
        "undo" => "--since 1h --overwrite",
        _ => "",
    };
    words.split_whitespace().map(str::to_owned).collect()
}

/// The operations of all changes through the Admin API so far, from the node's history.
fn read_changes(cli: &CliRunner) -> Vec<Value> {
    let entries = cli.json(&["history", "--kind", "change"])["entries"].take();
    entries.as_array().expect("a list").iter().map(|entry| entry["operation"].clone()).collect()
}

#[test]
fn beginning_of_another_name_or_id_fails_and_changes_nothing() {
    let cli = &CliRunner::start(&programs::mewsd());
    let items = Items::create(cli);
    let changes = read_changes(cli);
    let mut mistakes = Vec::new();
    let mut tried = 0;
    for usage in list_usages() {
        for (position, argument) in usage.arguments.iter().enumerate() {
            let Some(([name, id], id_length)) = items.find(argument) else { continue };
            if is_no_lookup(&usage, argument) {
                continue;
            }
            for missing in [&name[..name.len() - 1], &id[..id_length]] {
                // A host name of one letter has no beginning to try.
                if missing.is_empty() {
                    continue;
                }
                let mut line = usage.build_line(position, missing, &items);
                line.extend(list_further_words(&usage, argument, &items));
                let output = cli.command(&[]).args(&line).output().expect("mews runs");
                let error = String::from_utf8_lossy(&output.stderr);
                let is_named = error
                    .split([' ', '`', '\n'])
                    .any(|word| word.trim_end_matches(['.', ';', ',']) == missing);
                if output.status.code() != Some(1) || !is_named {
                    mistakes.push(format!("{line:?}: {}: {error}", output.status));
                }
                tried += 1;
            }
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
    assert!(tried > 100, "only {tried} command lines were tried");
    // The only permitted change is the report that a failed backup sends.
    let mut later = read_changes(cli).split_off(changes.len());
    later.retain(|operation| operation != "ReportBackup");
    assert_eq!(later, [""; 0]);
}

#[test]
fn empty_value_of_any_argument_is_a_usage_error_and_changes_nothing() {
    let cli = &CliRunner::start(&programs::mewsd());
    let items = Items::create(cli);
    let changes = read_changes(cli);
    let mut mistakes = Vec::new();
    let mut tried = 0;
    for usage in list_usages() {
        for (position, argument) in usage.arguments.iter().enumerate() {
            let line = usage.build_line(position, "", &items);
            let output = cli.command(&[]).args(&line).output().expect("mews runs");
            let error = String::from_utf8_lossy(&output.stderr);
            let name = argument.option.as_deref().unwrap_or("an argument");
            if output.status.code() != Some(2) || !error.contains(&format!("{name} is empty")) {
                mistakes.push(format!("{line:?}: {}: {error}", output.status));
            }
            tried += 1;
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
    assert!(tried > 200, "only {tried} command lines were tried");
    assert_eq!(read_changes(cli), changes);
}
