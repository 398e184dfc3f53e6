//! The process of a daemon: command line, output, exit code.

use std::{
    io::{self, IsTerminal, Write},
    path::Path,
    process::ExitCode,
};

use mews_core::daemon::{
    args::{self, Invocation, Store},
    bounds::Bounds,
    config::Checked,
    log::Logging,
    plan,
    setup::Setup,
    startup::StartupError,
    texts::{self, Ready},
};
use mews_core::release::Build;

use crate::{
    clock::Clock,
    config::{self, ConfigError},
    logger, machine,
    store_dir::StoreDir,
};

/// The `main` of the daemon `name`: reads the command line, starts the log, and runs the daemon until it ends.
/// `commit` is the commit that it was built from.
pub fn main(
    name: &str,
    commit: Option<&'static str>,
    run: impl FnOnce(&Setup, &Bounds) -> Result<(), StartupError>,
) -> ExitCode {
    let mut words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let program = words.next().unwrap_or_else(|| name.to_owned());
    let words: Vec<String> = words.collect();
    let variable = |name| std::env::var(name).ok();
    let (rules, form) = (variable("MEWS_LOG"), variable("MEWS_LOG_FORMAT"));
    let logging = match Logging::parse(rules.as_deref(), form.as_deref()) {
        Ok(logging) => logging,
        Err(text) => return say(&mut io::stderr(), &format!("{text}\n"), args::EXIT_USAGE),
    };
    logger::start(logging);
    let mut setup = match args::parse(&program, &words, |name| std::env::var(name).ok()) {
        Invocation::Quickstart(quickstart) => Setup::from(quickstart),
        Invocation::Serve { config, adopt_data } => match config::read(&config) {
            Ok(Checked { setup, notes, mistakes }) => {
                if let Some(mistakes) = mistakes {
                    if !has_store(&setup) {
                        return say(&mut io::stderr(), &format!("{mistakes}\n"), args::EXIT_FAILED);
                    }
                    mistakes.to_string().lines().for_each(|line| log::warn!("{line}"));
                }
                notes.iter().for_each(|note| log::warn!("{config}: {note}"));
                Setup { adopt_data, ..setup }
            }
            Err(error) => {
                return say(&mut io::stderr(), &refused(name, &error), args::EXIT_FAILED);
            }
        },
        Invocation::Check { config } => return check(name, &config),
        Invocation::Restore { from, store } => return restore(name, &from, store),
        Invocation::Version => {
            let text = format!("{name} {}\n", Build::current(commit));
            return say(&mut io::stdout(), &text, args::EXIT_DONE);
        }
        Invocation::Say(text) => return say(&mut io::stdout(), &text, args::EXIT_DONE),
        Invocation::Misused(text) => return say(&mut io::stderr(), &text, args::EXIT_USAGE),
    };
    setup.config.commit = commit;
    match run(&setup, &machine::measure()) {
        Ok(()) => ExitCode::from(args::EXIT_DONE),
        Err(error) => say(&mut io::stderr(), &format!("{name}: {error}\n"), args::EXIT_FAILED),
    }
}

/// Restores a snapshot.
fn restore(name: &str, from: &str, store: Store) -> ExitCode {
    let setup = match store {
        Store::Quickstart(quickstart) => Setup::from(*quickstart),
        Store::Config(config) => match config::read(&config) {
            Ok(Checked { setup, .. }) => setup,
            Err(error) => {
                return say(&mut io::stderr(), &refused(name, &error), args::EXIT_FAILED);
            }
        },
    };
    let now = Clock::start().now().wall;
    match StoreDir::restore(&setup, from, now) {
        Ok(text) => say(&mut io::stdout(), &text, args::EXIT_DONE),
        Err(error) => say(&mut io::stderr(), &format!("{name}: {error}\n"), args::EXIT_FAILED),
    }
}

/// Checks a configuration and the files that it refers to, and prints the result.
fn check(name: &str, path: &str) -> ExitCode {
    let Checked { setup, notes, mistakes } = match config::read(path) {
        Ok(checked) => checked,
        Err(error) => return say(&mut io::stderr(), &refused(name, &error), args::EXIT_FAILED),
    };
    if let Some(mistakes) = mistakes {
        // Service managers run this check before each start, so it is no stricter than that.
        if !has_store(&setup) {
            return say(&mut io::stderr(), &format!("{mistakes}\n"), args::EXIT_FAILED);
        }
        mistakes.to_string().lines().for_each(|line| log::warn!("{line}"));
    }
    let wrong = config::check(&setup);
    if wrong.is_empty() {
        return say(&mut io::stdout(), &texts::fine(path, &notes), args::EXIT_DONE);
    }
    let lines = wrong.iter().map(|wrong| format!("{path}: {wrong}\n")).collect::<String>();
    say(&mut io::stderr(), &lines, args::EXIT_FAILED)
}

fn has_store(setup: &Setup) -> bool {
    Path::new(&setup.meta).join(plan::DATABASE).exists()
}

/// The text for an unusable configuration. Each mistake names the configuration file. If that is unreadable, the
/// text begins with the daemon's name.
fn refused(name: &str, error: &ConfigError) -> String {
    match error {
        ConfigError::File(error) => format!("{name}: {error}\n"),
        ConfigError::Problems(problems) => format!("{problems}\n"),
    }
}

/// Writes a text. Returns `code`, or 1 if the text could not be written.
fn say(to: &mut impl Write, text: &str, code: u8) -> ExitCode {
    let written = to.write_all(text.as_bytes()).and_then(|()| to.flush());
    ExitCode::from(if written.is_ok() { code } else { args::EXIT_FAILED })
}

/// Tells the user that the store is ready, and how to use it.
pub fn say_ready(ready: &Ready<'_>) {
    let mut out = io::stdout();
    // If the output is no terminal, it is probably a log, which more people read and which is kept.
    let text = texts::ready(ready, out.is_terminal());
    if let Err(error) = out.write_all(text.as_bytes()) {
        log::warn!("cannot write to standard output: {error}");
    }
}
