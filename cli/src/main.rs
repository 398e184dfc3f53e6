//! `mews`: the command line of Mews, with commands for operators, a load generator and a test of S3 endpoints.
#![deny(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "`terminal` escapes what users have written"
)]

mod admin;
mod bench;
mod command;
mod doctor;
mod import;
mod manual;
mod metrics;
mod page;
mod terminal;
mod words;

use std::{io, process::ExitCode};

use admin::Failure;
use command::{Command, TopLevel};
use mews_core::release::Build;
use page::Screen;

const DONE: u8 = 0;
const FAILED: u8 = 1;
const USAGE: u8 = 2;

fn main() -> ExitCode {
    let mut words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let program = words.next().unwrap_or_else(|| "mews".to_owned());
    let program = program.rsplit('/').next().unwrap_or("mews").to_owned();
    let words: Vec<String> = words.collect();
    if let Some((manual::ASKED_BY_SHELLS, words)) =
        words.split_first().map(|(word, rest)| (word.as_str(), rest))
    {
        return exit_after(terminal::print_lines(&manual::complete(words)), DONE);
    }
    match words::parse(&program, words) {
        Err(exit) if exit.status.is_ok() => exit_after(terminal::print_lines(&exit.output), DONE),
        Err(exit) => misused(&program, &exit.output),
        Ok(TopLevel { version: true, .. }) => {
            let text = format!("{program} {}\n", Build::current(option_env!("MEWS_COMMIT")));
            exit_after(terminal::print_lines(&text), DONE)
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
                terminal::print_message(&format!("{program}: {reason}"));
            }
            exit_after(terminal::print_escaped(&text), code)
        }
        Err(Failure::Usage(reason)) => misused(program, &reason),
        Err(Failure::Unconfirmed(reason)) => report_failure(program, &reason, USAGE),
        Err(Failure::Failed(reason)) => report_failure(program, &reason, FAILED),
    }
}

fn misused(program: &str, reason: &str) -> ExitCode {
    let code = report_failure(program, reason, USAGE);
    terminal::print_message(&format!("See `{program} --help`."));
    code
}

fn report_failure(program: &str, reason: &str, code: u8) -> ExitCode {
    terminal::print_message(&format!("{program}: {reason}"));
    ExitCode::from(code)
}

/// The exit code, which is 1 if the output has failed.
fn exit_after(printed: io::Result<()>, code: u8) -> ExitCode {
    ExitCode::from(if printed.is_ok() { code } else { FAILED })
}
