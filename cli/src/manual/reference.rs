//! The page `core/docs/commands.md`, from the help texts of `mews` and `mewsd`.

use argh::{ArgsInfo, CommandInfoWithArgs};
use mews_daemon::args::{self, Invocation};

use super::tests::read_full_help;
use crate::command::TopLevel;

const INTRODUCTION: &str = "\
# Commands

`mews` manages a cluster through its [Admin API](admin-api.md), and [`mewsd`](#mewsd) runs a node. This page is generated from their `--help` output.

* `mews --help` shows the everyday commands. This page covers all of them, like `mews help all`.
* Write the name of a bucket, key, token or node in full, with its exact case. You can abbreviate a generated ID to its first eight digits (after `GK` for a key), or four for a node.
* A bucket without a global name is also found by a local alias, but commands that delete or overwrite its data need its ID.
* An empty argument is a usage error, and so is an option that is followed by another option of its command. To pass such a value to `mews`, write `--prefix=--diff`.
* `--json` prints the Admin API's response.
* Destructive commands ask for confirmation; `--yes` skips it.
* `mewsd-smol` has the same commands as `mewsd`.
";

const TIMES: &str = "
## Times and durations

| kind | examples | options |
|---|---|---|
| duration | `45s`, `90min`, `12h`, `30d`, `6w`, `1y`, `'1d 12h'` | `--expires-in`, `--overlap`, `--keep` and others |
| time | an age such as `2d`; `2026-12-24`, `'2026-12-24 18:00'`, `2026-12-24T18:00:00+01:00` | `--at`, `--since`, `--until` |

* You can paste a size, rate, duration or time exactly as Mews prints it.
* A time without a time zone is in UTC. The console shows local times, so add your UTC offset if it does not show one.
* If you give only a day or a minute, `--since` uses its start and the other options use its end.
* In a terminal, a number requires a unit. In a script, a plain number means seconds, except that in `mews restore --at` it selects a backup run.
";

/// Returns a help without its list of commands, and the names in that list.
fn split_off_commands(help: &str) -> (String, Vec<&str>) {
    let Some((before, rest)) = help.split_once("Commands:\n") else {
        return (help.to_owned(), Vec::new());
    };
    let (list, after) = rest.split_once("\n\n").unwrap_or((rest, ""));
    // The further lines of a description are indented more deeply, so their first word is empty.
    let first_words = list.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let names = first_words.filter(|name| !name.is_empty()).collect();
    (format!("{before}{after}"), names)
}

/// A command's heading and help. The lines that all commands share stand only under the program.
/// Links replace the list of subcommands, because the section of each has its description.
fn format_section(program: &str, names: &[&str], help: &str) -> String {
    let (help, subcommands) = split_off_commands(help);
    let is_shared = |line: &str| line.starts_with("  --help") || line.starts_with("Global options");
    let lines = help.lines().filter(|line| names.is_empty() || !is_shared(line));
    let text = lines.collect::<Vec<_>>().join("\n") + "\n\n";
    let text = text.replace("Options:\n\n", "");
    let level = "#".repeat(names.len() + 2);
    let title = [&[program], names].concat().join(" ");
    let links = format_links(&title, &subcommands);
    format!("\n{level} {title}\n\n{links}```text\n{}\n```\n", text.trim_end())
}

fn format_links(command: &str, subcommands: &[&str]) -> String {
    if subcommands.is_empty() {
        return String::new();
    }
    let anchor = command.replace(' ', "-");
    let links = subcommands.iter().map(|name| format!("[{name}](#{anchor}-{name})"));
    format!("Commands: {}.\n\n", links.collect::<Vec<_>>().join(", "))
}

/// The sections of a command of `mews` and of all commands below it.
fn format_cli_sections(names: &[&str], command: &CommandInfoWithArgs) -> String {
    let mut text = format_section("mews", names, &read_full_help(names));
    for sub in &command.commands {
        text += &format_cli_sections(&[names, &[sub.name]].concat(), &sub.command);
    }
    text
}

fn read_daemon_help(names: &[&str]) -> String {
    let words: Vec<String> = names.iter().copied().chain(["--help"]).map(str::to_owned).collect();
    let Invocation::Print(help) = args::parse("mewsd", &words, |_| None) else {
        panic!("mewsd {names:?} has no help");
    };
    help
}

fn format_daemon_sections() -> String {
    let help = read_daemon_help(&[]);
    let (_, commands) = split_off_commands(&help);
    let mut text = format_section("mewsd", &[], &help);
    for name in commands {
        text += &format_section("mewsd", &[name], &read_daemon_help(&[name]));
    }
    text
}

#[test]
fn command_reference_matches_golden_file() {
    let top = TopLevel::get_args_info();
    let page = format!(
        "{INTRODUCTION}{TIMES}{}{}",
        format_cli_sections(&[], &top),
        format_daemon_sections(),
    );
    mews_golden::check("core/docs/commands.md", &page);
}
