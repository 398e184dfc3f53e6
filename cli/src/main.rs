//! `mews`: the command line of Mews, with commands for operators, a load generator and a test of S3
//! endpoints.
#![deny(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "`terminal` escapes what users have written"
)]

mod admin;
mod backup;
mod bench;
mod client;
mod command;
mod doctor;
mod failure;
mod help;
mod import;
mod manual;
mod metrics;
mod page;
#[cfg(test)]
mod printed_value_tests;
mod restore;
mod terminal;
mod times;
mod transfer;
mod words;

use std::{io, process::ExitCode};

use command::{Command, TopLevel};
use failure::Failure;
use mews_base::release::Build;
use page::Screen;

const EXIT_SUCCESS: u8 = 0;
const EXIT_FAILURE: u8 = 1;
const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    let mut words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let program = words.next().unwrap_or_else(|| "mews".to_owned());
    let program = program.rsplit('/').next().unwrap_or("mews").to_owned();
    let words: Vec<String> = words.collect();
    if let Some((manual::COMPLETE_COMMAND, words)) =
        words.split_first().map(|(word, rest)| (word.as_str(), rest))
    {
        return to_exit_code(terminal::print_lines(&manual::complete_line(words)), EXIT_SUCCESS);
    }
    match words::parse_args(&program, words) {
        Err(exit) if exit.status.is_ok() => {
            to_exit_code(terminal::print_lines(&exit.output), EXIT_SUCCESS)
        }
        Err(exit) => report_usage_error(&program, &exit.output),
        Ok(TopLevel { version: true, .. }) => {
            let build = Build::current(option_env!("MEWS_COMMIT"), cfg!(unoptimised));
            let text = format!("{program} {build}\n");
            to_exit_code(terminal::print_lines(&text), EXIT_SUCCESS)
        }
        Ok(TopLevel { command: None, .. }) => {
            terminal::print_to_stderr(&words::format_help(&program).into());
            ExitCode::from(EXIT_USAGE)
        }
        Ok(TopLevel { command: Some(command), admin, token, dir, config, json, .. }) => {
            run_and_print(
                &program,
                command,
                admin::AdminOptions { url: admin, token, dir, config },
                json,
            )
        }
    }
}

/// Executes a command, and prints its result.
fn run_and_print(
    program: &str,
    command: Command,
    options: admin::AdminOptions,
    json: bool,
) -> ExitCode {
    match command::run_command(command, options, json) {
        Ok(done) => {
            let failure_code = done.failure_code.unwrap_or(EXIT_FAILURE);
            let (text, reason) = done.render(json, Screen::of_stdout());
            let code = if reason.is_some() { failure_code } else { EXIT_SUCCESS };
            if let Some(reason) = reason.filter(|reason| !reason.is_empty()) {
                terminal::print_message(&format!("{program}: {reason}"));
            }
            to_exit_code(terminal::print_escaped(&text), code)
        }
        Err(Failure::Usage(reason)) => report_usage_error(program, &reason),
        Err(Failure::Unconfirmed(reason)) => report_failure(program, &reason, EXIT_USAGE),
        Err(
            Failure::Failed(reason)
            | Failure::Api { message: reason, .. }
            | Failure::Node { message: reason, .. },
        ) => report_failure(program, &reason, EXIT_FAILURE),
    }
}

fn report_usage_error(program: &str, reason: &str) -> ExitCode {
    let code = report_failure(program, reason, EXIT_USAGE);
    terminal::print_message(&format!("See `{program} --help`."));
    code
}

fn report_failure(program: &str, reason: &str, code: u8) -> ExitCode {
    terminal::print_message(&format!("{program}: {reason}"));
    ExitCode::from(code)
}

/// The exit code, which is 1 if the output has failed.
fn to_exit_code(printed: io::Result<()>, code: u8) -> ExitCode {
    ExitCode::from(if printed.is_ok() { code } else { EXIT_FAILURE })
}
