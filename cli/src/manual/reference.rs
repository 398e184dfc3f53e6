//! The page `core/docs/commands.md`, from the help texts of `mews` and `mewsd`.

use argh::{ArgsInfo, CommandInfoWithArgs};
use mews_daemon::args::{self, Invocation};

use super::tests::read_full_help;
use crate::command::TopLevel;

const INTRODUCTION: &str = "\
# Commands

`mews` manages a cluster through its [Admin API](admin-api.md), and [`mewsd`](#mewsd) runs a node. A test creates this page from their `--help`.

* `mews --help` shows the everyday commands. This page has all, as `mews help all` does.
* `mews` accepts any unique prefix of a name or ID. If a command grants access by such a prefix, it asks at a terminal, and warns elsewhere.
* `--json` prints the answer of the Admin API.
* Destructive commands ask for confirmation; `--yes` skips it.
* `mewsd-smol` has the same commands as `mewsd`.
";

const TIMES: &str = "
## Times and durations

| kind | examples | options |
|---|---|---|
| duration | `45s`, `90min`, `12h`, `30d`, `6w`, `1y`, `'1d 12h'` | `--expires-in`, `--overlap`, `--keep` and others |
| time | an age such as `2d`; `2026-12-24`, `'2026-12-24 18:00'`, `2026-12-24T18:00:00+01:00` | `--at`, `--since`, `--until` |

* You can paste a size, rate, duration or time as Mews prints it.
* A time without a time zone is in UTC. The console shows local times, so add your offset where it shows none.
* If you give only a day or a minute, `--since` takes its beginning, and the other options take its end.
* At a terminal, a number needs its unit. In a script, a plain number counts as seconds. For `mews restore --at`, it selects a run of the backup.
";

/// A command's heading and help. The lines that all commands share stand only under the program.
fn format_section(program: &str, names: &[&str], help: &str) -> String {
    let is_shared =
        |line: &str| line.contains("--help, help") || line.starts_with("Global options");
    let lines = help.lines().filter(|line| names.is_empty() || !is_shared(line));
    let text = lines.collect::<Vec<_>>().join("\n") + "\n\n";
    let text = text.replace("Options:\n\n", "");
    let level = "#".repeat(names.len() + 2);
    let title = [&[program], names].concat().join(" ");
    format!("\n{level} {title}\n\n```text\n{}\n```\n", text.trim_end())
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
    let (_, list) = help.split_once("Commands:\n").expect("a list of commands");
    let mut text = format_section("mewsd", &[], &help);
    for line in list.lines().take_while(|line| !line.is_empty()) {
        // The further lines of a description are indented more deeply.
        let name = line.strip_prefix("  ").and_then(|line| line.split(' ').next());
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            text += &format_section("mewsd", &[name], &read_daemon_help(&[name]));
        }
    }
    text
}

#[test]
fn command_reference_matches_golden_file() {
    let top = TopLevel::get_args_info();
    let links = top.commands.iter().map(|sub| format!("[{0}](#mews-{0})", sub.name));
    let page = format!(
        "{INTRODUCTION}\nCommands of `mews`: {}.\n{TIMES}{}{}",
        links.collect::<Vec<_>>().join(", "),
        format_cli_sections(&[], &top),
        format_daemon_sections(),
    );
    mews_golden::check("core/docs/commands.md", &page);
}
