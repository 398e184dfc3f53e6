//! `mews`: the command line of Mews, with commands for operators, a load generator and a test of S3 endpoints.

mod admin;
mod bench;
mod command;
mod doctor;
mod import;
mod manual;
mod metrics;
mod page;
mod words;

use std::{io::Write, process::ExitCode};

use admin::Failure;
use command::{Command, TopLevel};
use mews_core::release::Build;
use page::Screen;

/// Exit code of a success.
const DONE: u8 = 0;
/// Exit code of a failure.
const FAILED: u8 = 1;
/// Exit code of a usage error.
const USAGE: u8 = 2;

fn main() -> ExitCode {
    let mut words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let program = words.next().unwrap_or_else(|| "mews".to_owned());
    let program = program.rsplit('/').next().unwrap_or("mews").to_owned();
    let words: Vec<String> = words.collect();
    if let Some((manual::ASKED_BY_SHELLS, words)) =
        words.split_first().map(|(word, rest)| (word.as_str(), rest))
    {
        return say(&mut std::io::stdout(), &manual::complete(words), DONE);
    }
    match words::parse(&program, words) {
        Err(exit) if exit.status.is_ok() => say(&mut std::io::stdout(), &exit.output, DONE),
        Err(exit) => misused(&program, &exit.output),
        Ok(TopLevel { version: true, .. }) => {
            let text = format!("{program} {}\n", Build::current(option_env!("MEWS_COMMIT")));
            say(&mut std::io::stdout(), &text, DONE)
        }
        Ok(TopLevel { command: None, .. }) => {
            misused(&program, "missing command, for example `status`")
        }
        Ok(TopLevel { command: Some(command), admin, token, dir, json, .. }) => {
            run(&program, command, admin::Target { url: admin, token, dir }, json)
        }
    }
}

/// Executes a command, and prints its result.
fn run(program: &str, command: Command, target: admin::Target, json: bool) -> ExitCode {
    match command::run(command, target) {
        Ok(done) => {
            let (text, reason) = done.outcome(json, Screen::of_stdout());
            let code = if reason.is_some() { FAILED } else { DONE };
            if let Some(reason) = reason.filter(|reason| !reason.is_empty()) {
                // If this fails, the exit code still reports the error.
                let _unheard = writeln!(std::io::stderr(), "{program}: {reason}");
            }
            say(&mut std::io::stdout(), &text, code)
        }
        Err(Failure::Usage(reason)) => misused(program, &reason),
        Err(Failure::Unconfirmed(reason)) => {
            say(&mut std::io::stderr(), &format!("{program}: {reason}\n"), USAGE)
        }
        Err(Failure::Failed(reason)) => failed(program, &reason),
    }
}

fn misused(program: &str, reason: &str) -> ExitCode {
    let hint = format!("See `{program} --help`.");
    say(&mut std::io::stderr(), &format!("{program}: {}\n{hint}\n", reason.trim_end()), USAGE)
}

fn failed(program: &str, reason: &str) -> ExitCode {
    say(&mut std::io::stderr(), &format!("{program}: {reason}\n"), FAILED)
}

/// Writes a text. Returns the exit code, which is 1 if that fails.
fn say(to: &mut impl Write, text: &str, code: u8) -> ExitCode {
    let written = to.write_all(text.as_bytes()).and_then(|()| to.flush());
    ExitCode::from(if written.is_ok() { code } else { FAILED })
}
