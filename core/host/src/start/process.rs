//! The process of a daemon: command line, output, exit code.

use std::{
    io::{self, IsTerminal, Write},
    path::Path,
    process::ExitCode,
};

use mews_core::daemon::{
    args::{self, Invocation, RestoreTarget},
    bounds::ResourceLimits,
    config::ValidConfig,
    log::LogConfig,
    messages::{self, StartupInfo},
    plan,
    setup::Setup,
    startup::StartupError,
};
use mews_core::release::Build;

use crate::{
    clock::Clock,
    start::{
        config::{self, ConfigError},
        logger, machine,
        store_dir::StoreDir,
    },
};

/// The `main` of the daemon `name`: reads the command line, starts the log, and runs the daemon until it ends.
/// `commit` is the commit that it was built from.
pub fn main(
    name: &str,
    commit: Option<&'static str>,
    run: impl FnOnce(&Setup, &ResourceLimits) -> Result<(), StartupError>,
) -> ExitCode {
    let mut words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let program = words.next().unwrap_or_else(|| name.to_owned());
    let words: Vec<String> = words.collect();
    let variable = |name| std::env::var(name).ok();
    let (rules, form) = (variable("MEWS_LOG"), variable("MEWS_LOG_FORMAT"));
    let logging = match LogConfig::parse(rules.as_deref(), form.as_deref()) {
        Ok(logging) => logging,
        Err(text) => {
            return print_for_exit(&mut io::stderr(), &format!("{text}\n"), args::EXIT_USAGE);
        }
    };
    logger::start(logging);
    let mut setup = match args::parse(&program, &words, |name| std::env::var(name).ok()) {
        Invocation::Quickstart(quickstart) => Setup::from(quickstart),
        Invocation::Serve { config, adopt_data } => match config::read(&config) {
            Ok(ValidConfig { setup, warnings, mistakes }) => {
                if let Some(mistakes) = mistakes {
                    if !has_database(&setup) {
                        return print_for_exit(
                            &mut io::stderr(),
                            &format!("{mistakes}\n"),
                            args::EXIT_FAILED,
                        );
                    }
                    mistakes.to_string().lines().for_each(|line| log::warn!("{line}"));
                }
                warnings.iter().for_each(|note| log::warn!("{config}: {note}"));
                Setup { adopt_data, ..setup }
            }
            Err(error) => {
                return print_for_exit(
                    &mut io::stderr(),
                    &format_config_error(name, &error),
                    args::EXIT_FAILED,
                );
            }
        },
        Invocation::Check { config } => return check_config(name, &config),
        Invocation::Restore { from, store } => return restore_snapshot(name, &from, store),
        Invocation::Version => {
            let text = format!("{name} {}\n", Build::current(commit));
            return print_for_exit(&mut io::stdout(), &text, args::EXIT_SUCCESS);
        }
        Invocation::Print(text) => {
            return print_for_exit(&mut io::stdout(), &text, args::EXIT_SUCCESS);
        }
        Invocation::UsageError(text) => {
            return print_for_exit(&mut io::stderr(), &text, args::EXIT_USAGE);
        }
    };
    setup.config.commit = commit;
    match run(&setup, &machine::measure_bounds()) {
        Ok(()) => ExitCode::from(args::EXIT_SUCCESS),
        Err(error) => {
            print_for_exit(&mut io::stderr(), &format!("{name}: {error}\n"), args::EXIT_FAILED)
        }
    }
}

/// Restores a snapshot.
fn restore_snapshot(name: &str, from: &str, store: RestoreTarget) -> ExitCode {
    let setup = match store {
        RestoreTarget::Quickstart(quickstart) => Setup::from(*quickstart),
        RestoreTarget::Config(config) => match config::read(&config) {
            Ok(ValidConfig { setup, .. }) => setup,
            Err(error) => {
                return print_for_exit(
                    &mut io::stderr(),
                    &format_config_error(name, &error),
                    args::EXIT_FAILED,
                );
            }
        },
    };
    let now = Clock::start().now().wall;
    match StoreDir::restore(&setup, from, now) {
        Ok(text) => print_for_exit(&mut io::stdout(), &text, args::EXIT_SUCCESS),
        Err(error) => {
            print_for_exit(&mut io::stderr(), &format!("{name}: {error}\n"), args::EXIT_FAILED)
        }
    }
}

/// Checks a configuration and the files that it refers to, and prints the result.
fn check_config(name: &str, path: &str) -> ExitCode {
    let ValidConfig { setup, warnings, mistakes } = match config::read(path) {
        Ok(checked) => checked,
        Err(error) => {
            return print_for_exit(
                &mut io::stderr(),
                &format_config_error(name, &error),
                args::EXIT_FAILED,
            );
        }
    };
    if let Some(mistakes) = mistakes {
        // Service managers run this check before each start, so it is no stricter than that.
        if !has_database(&setup) {
            return print_for_exit(&mut io::stderr(), &format!("{mistakes}\n"), args::EXIT_FAILED);
        }
        mistakes.to_string().lines().for_each(|line| log::warn!("{line}"));
    }
    let problems = config::check_paths(&setup);
    if problems.is_empty() {
        return print_for_exit(
            &mut io::stdout(),
            &messages::config_is_valid(path, &warnings),
            args::EXIT_SUCCESS,
        );
    }
    let lines = problems.iter().map(|problems| format!("{path}: {problems}\n")).collect::<String>();
    print_for_exit(&mut io::stderr(), &lines, args::EXIT_FAILED)
}

fn has_database(setup: &Setup) -> bool {
    Path::new(&setup.metadata_dir).join(plan::DATABASE).exists()
}

/// The text for an unusable configuration. Each mistake names the configuration file. If that is unreadable, the
/// text begins with the daemon's name.
fn format_config_error(name: &str, error: &ConfigError) -> String {
    match error {
        ConfigError::File(error) => format!("{name}: {error}\n"),
        ConfigError::Problems(problems) => format!("{problems}\n"),
    }
}

/// Writes a text. Returns `code`, or 1 if the text could not be written.
fn print_for_exit(to: &mut impl Write, text: &str, code: u8) -> ExitCode {
    let written = to.write_all(text.as_bytes()).and_then(|()| to.flush());
    ExitCode::from(if written.is_ok() { code } else { args::EXIT_FAILED })
}

/// Tells the user that the store is ready, and how to use it.
pub fn print_ready(ready: &StartupInfo<'_>) {
    let mut out = io::stdout();
    // If the output is no terminal, it is probably a log, which more people read and which is kept.
    let text = messages::format_banner(ready, out.is_terminal());
    if let Err(error) = out.write_all(text.as_bytes()) {
        log::warn!("cannot write to standard output: {error}");
    }
}
