//! The process of a daemon: command line, output, exit code.

use std::{
    io::{self, IsTerminal, Write},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use mews_core::daemon::{
    args::{self, Invocation, Quickstart, RestoreTarget},
    bounds::ResourceLimits,
    config::ValidConfig,
    export::moment::describe_no_node,
    folder::{ADDRESSES_UNKNOWN, FolderFacts, StartArgs, describe_no_store},
    identity::parse_encryption_keys,
    join::{JoinOptions, PACKAGE_JOINS_BY_SETUP},
    log::LogConfig,
    messages::{self, StartupInfo},
    plan,
    setup::Setup,
    startup::StartupError,
};
use mews_core::release::Build;

use crate::{
    clock::Clock,
    db::snapshots::Snapshots,
    export,
    start::{
        config::{self, ConfigError},
        data_dirs, folder, identity, logger, machine,
        new_folder::NewFolder,
        probe,
        store_dir::{self, StoreDir},
    },
};

/// The `main` of the daemon `name`: reads the command line, starts the log, and runs the daemon
/// until it ends.
pub fn main(
    name: &str,
    build: Build<'static>,
    run: impl FnOnce(&Setup, &ResourceLimits) -> Result<(), StartupError>,
) -> ExitCode {
    let write_error = |text: &str| logger::write_to_stderr(log::Level::Error, text);
    let (written, code) = match run_command(name, build, run) {
        Ok(text) => (write_and_flush(io::stdout(), &text), args::EXIT_SUCCESS),
        Err(Exit::Failed(text)) => (write_error(&text), args::EXIT_FAILED),
        Err(Exit::Usage(text)) => (write_error(&text), args::EXIT_USAGE),
    };
    ExitCode::from(if written.is_ok() { code } else { args::EXIT_FAILED })
}

/// Runs the program again in this process, which needs no service manager. Returns only if that
/// fails.
pub(super) fn restart(program: io::Result<PathBuf>) -> StartupError {
    let mut words = std::env::args_os();
    let name = words.next().unwrap_or_default();
    let (Ok(error) | Err(error)) =
        program.map(|program| Command::new(program).arg0(name).args(words).exec());
    StartupError::explained(format!("cannot restart: {error}. Start the daemon again"))
}

/// An unsuccessful end of the process, with the text for stderr.
#[derive(Debug)]
pub(super) enum Exit {
    Failed(String),
    Usage(String),
}

impl Exit {
    fn from_startup_error(name: &str, error: &StartupError) -> Self {
        Self::Failed(format!("{name}: {error}\n"))
    }
}

/// Returns the text for stdout.
fn run_command(
    name: &str,
    build: Build<'static>,
    run: impl FnOnce(&Setup, &ResourceLimits) -> Result<(), StartupError>,
) -> Result<String, Exit> {
    let mut words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let program = words.next().unwrap_or_else(|| name.to_owned());
    let words: Vec<String> = words.collect();
    let variable = |name: &str| std::env::var(name).ok();
    let rules = variable("MEWS_LOG");
    let form = variable("MEWS_LOG_FORMAT");
    let logging = LogConfig::parse(rules.as_deref(), form.as_deref());
    logger::start(logging.map_err(|text| Exit::Usage(format!("{text}\n")))?);
    let failed = |error| Exit::from_startup_error(name, &error);
    let refuse = |reason: String| failed(StartupError::explained(reason));
    let invocation = folder::parse_words(&program, &words);
    let has_option = |option: &str| words.iter().any(|word| word == option);
    if invocation.node_dir() == Some(plan::SYSTEM_DIR) && !has_option("--dir") {
        announce_system_node(&invocation).map_err(refuse)?;
    }
    // The copy may be readable only for root.
    let encryption_keys = read_encryption_keys(&invocation).map_err(refuse)?;
    identity::assume_owner(&invocation).map_err(refuse)?;
    let mut setup = match invocation {
        Invocation::Start(args) => recall_setup(name, &args)?,
        Invocation::Quickstart(args) => build_setup(name, args, None)?,
        Invocation::Join(args, options) => build_setup(name, args, Some(*options))?,
        Invocation::Serve { config, adopt_data, join } => {
            if join.is_some() {
                check_join_config(name, &config)?;
            }
            let ValidConfig { setup, warnings, .. } = read_config_for_start(name, &config)?;
            warnings.iter().for_each(|note| log::warn!("{config}: {note}"));
            Setup { adopt_data, join: join.map(|options| *options), quickstart: None, ..setup }
        }
        Invocation::Check { mut config } => {
            if !has_option("--config") && !mews_local::may_exist(&config) {
                config =
                    folder::find_config(*folder::DEFAULT_DIR).map_err(failed)?.unwrap_or(config);
            }
            return check_config(name, &config);
        }
        Invocation::Restore { from, store, force, .. } => {
            let setup = read_target(name, store)?;
            let now = Clock::start().now().wall;
            let report = StoreDir::restore(&setup, &from, force, now).map_err(failed)?;
            if let Some(keys) = encryption_keys {
                store_dir::add_key_lines(Path::new(&setup.metadata_dir), &keys).map_err(failed)?;
            }
            return Ok(report);
        }
        Invocation::Salvage(store) => {
            let setup = read_target(name, store)?;
            return StoreDir::salvage(&setup, Clock::start().now().wall).map_err(failed);
        }
        Invocation::Export(mut args) => {
            if let Some(at) = args.at {
                export::report_time(at)
                    .map_err(|it| Exit::Usage(format!("{name}: --at {it}\n")))?;
            }
            let setups = args.config.iter().map(|path| Ok(read_config(name, path)?.setup));
            let mut setups = setups.collect::<Result<Vec<_>, Exit>>()?;
            if args.at.is_some() {
                for dir in std::mem::take(&mut args.dir) {
                    setups.push(find_exported_setup(name, dir)?);
                }
            }
            return export::run_export(&args, &setups)
                .map_err(|text| Exit::Failed(format!("{name}: {text}\n")));
        }
        Invocation::InitDisk { dir, force } => {
            return data_dirs::init_disk(&dir, force).map_err(failed);
        }
        Invocation::Version => return Ok(format!("{name} {build}\n")),
        Invocation::Print(text) => return Ok(text),
        Invocation::UsageError(text) => return Err(Exit::Usage(text)),
    };
    setup.config.build = build;
    folder::warn_of_unread_config(&setup);
    let new_folder = NewFolder::find(&setup);
    if let Err(error) = run(&setup, &machine::measure_bounds(setup.memory_limit)) {
        if let Some(new_folder) = new_folder {
            new_folder.remove_if_unused(&error);
        }
        return Err(failed(Snapshots::new(&setup).name_in_refusal(error)));
    }
    Ok(String::new())
}

/// Says that a command without `--dir` uses the node of the system, or fails with the reason why it
/// cannot.
fn announce_system_node(invocation: &Invocation) -> Result<(), String> {
    if matches!(invocation, Invocation::Join(..)) && mews_local::has_package_config() {
        return Err(PACKAGE_JOINS_BY_SETUP.to_owned());
    }
    identity::check_system_access()?;
    log::info!("using the node in {}, because there is no {}", plan::SYSTEM_DIR, plan::DEFAULT_DIR);
    Ok(())
}

/// The contents of `restore --encryption-key-file`.
fn read_encryption_keys(invocation: &Invocation) -> Result<Option<String>, String> {
    let Invocation::Restore { encryption_key_file: Some(path), .. } = invocation else {
        return Ok(None);
    };
    let text = if path == "-" { io::read_to_string(io::stdin()) } else { config::read_text(path) };
    let text = text.map_err(|error| format!("cannot read the encryption key {path}: {error}"))?;
    if parse_encryption_keys(&text).is_none() {
        return Err("--encryption-key-file needs lines of 64 hexadecimal digits. Nothing was \
                    changed"
            .to_owned());
    }
    Ok(Some(text))
}

/// The setup of `quickstart` or `join`.
pub(super) fn build_setup(
    name: &str,
    args: Quickstart,
    join: Option<JoinOptions>,
) -> Result<Setup, Exit> {
    let failed = |error| Exit::from_startup_error(name, &error);
    let given = StartArgs::from_command(&args);
    let prefers_config = args.prefer_config;
    let base = folder::read_facts(&given.dir).map_err(failed)?.build_setup(args, join.clone());
    let Some(path) = folder::find_command_config(&given.dir, join.is_some()).map_err(failed)?
    else {
        if let Some(path) = folder::find_own_config(&given.dir) {
            log::warn!(
                "ignoring {path}, which has a metadata_dir; `mewsd serve --config` reads it"
            );
        }
        return add_environment(name, base);
    };
    // The first key of a new store may be in the environment.
    let base = if join.is_none() { add_environment(name, base)? } else { base };
    let setup = read_folder_config(name, &path, &base)?;
    if !prefers_config {
        let refuse = |reason| Exit::from_startup_error(name, &StartupError::explained(reason));
        given.check_addresses(&setup).map_err(refuse)?;
    }
    Ok(Setup { adopt_data: given.adopt_data, join, ..setup })
}

fn read_folder_config(name: &str, path: &str, base: &Setup) -> Result<Setup, Exit> {
    let read = config::read_with_base(path, Some(base));
    let config = read.map_err(|error| explain_config_error(name, error))?;
    check_mistakes(&config)?;
    config.warnings.iter().for_each(|note| log::warn!("{path}: {note}"));
    Ok(config.setup)
}

/// Only `--dir` says that the directory of a partial file is to get the metadata of a new node.
pub(super) fn check_join_config(name: &str, path: &str) -> Result<(), Exit> {
    if !folder::is_partial_config(Path::new(path)) {
        return Ok(());
    }
    Err(Exit::Failed(format!(
        "{name}: {path}: metadata_dir is missing. Set it, or join with --dir and the directory of \
         this file instead of --config.\n"
    )))
}

/// The setup of a start without a command. Creates nothing.
fn recall_setup(name: &str, args: &StartArgs) -> Result<Setup, Exit> {
    let usage = |reason: String| Exit::Usage(format!("{name}: {reason}\n"));
    let refuse = |reason: String| Exit::from_startup_error(name, &StartupError::explained(reason));
    let failed = |error| Exit::from_startup_error(name, &error);
    let facts = folder::read_facts(&args.dir).map_err(failed)?;
    let base = facts.recall_setup(args, |name| std::env::var(name).ok()).map_err(usage)?;
    let setup = match folder::find_config(&args.dir).map_err(failed)? {
        None => add_environment(name, base)?,
        Some(path) => {
            let setup = read_folder_config(name, &path, &base)?;
            let resolve = |setup: &Setup| probe::resolve_path(Path::new(&setup.metadata_dir));
            // Relative paths in the file begin at the working directory.
            let is_recalled =
                facts.last_start.is_some() && folder::find_own_config(&args.dir).is_none();
            if is_recalled && resolve(&setup) != resolve(&base) {
                return Err(refuse(format!(
                    "the last start read {path}, whose metadata_dir is now {}. Start in the same \
                     working directory, or with `serve --config`",
                    resolve(&setup)
                )));
            }
            let mut setup = Setup { adopt_data: args.adopt_data, ..setup };
            if folder::is_package_dir(&args.dir) && facts.founds_store_again(&setup) {
                setup.quickstart = base.quickstart;
            }
            setup
        }
    };
    if !folder::has_store(&setup).map_err(failed)? {
        return Err(usage(describe_no_store(&args.dir)));
    }
    facts.check_setup(args, &setup).map_err(refuse)?;
    if facts.last_start.is_none() && facts.has_layout && setup.quickstart_dir.is_some() {
        log::warn!("{ADDRESSES_UNKNOWN}");
    }
    Ok(setup)
}

/// The setup with which the node of a directory runs, because its snapshots may be on other disks.
fn find_exported_setup(name: &str, dir: String) -> Result<Setup, Exit> {
    let args = StartArgs { dir, ..StartArgs::default() };
    recall_setup(name, &args).or_else(|exit| {
        // It would not start here: it may be the disk of another machine, or lack its secrets.
        let facts = folder::read_facts(&args.dir).unwrap_or_else(|error| {
            log::warn!("{error} The export looks for snapshots only in the usual places");
            FolderFacts::default()
        });
        let usual = facts.recall_setup(&args, |_| None).ok();
        let has_store = usual.as_ref().and_then(|setup| folder::has_store(setup).ok());
        if has_store == Some(false) && folder::find_config(&args.dir) == Ok(None) {
            return Err(Exit::Usage(format!("{name}: {}\n", describe_no_node(&args.dir))));
        }
        usual.filter(|_| has_store == Some(true)).ok_or(exit)
    })
}

fn add_environment(name: &str, mut setup: Setup) -> Result<Setup, Exit> {
    config::apply_environment(&mut setup).map_err(|errors| {
        Exit::Usage(errors.iter().map(|error| format!("{name}: {error}\n")).collect())
    })?;
    Ok(setup)
}

/// Checks a configuration and the files that it refers to. Service managers run this check before
/// each start, so it is no stricter than that.
fn check_config(name: &str, path: &str) -> Result<String, Exit> {
    let ValidConfig { setup, mut warnings, .. } = read_config_for_start(name, path)?;
    let problems = config::check_paths(&setup, &mut warnings)
        .map_err(|error| Exit::from_startup_error(name, &error))?;
    if problems.is_empty() {
        return Ok(messages::config_is_valid(path, &warnings));
    }
    Err(Exit::Failed(problems.iter().map(|problem| format!("{path}: {problem}\n")).collect()))
}

fn read_config(name: &str, path: &str) -> Result<ValidConfig, Exit> {
    config::read(path).map_err(|error| explain_config_error(name, error))
}

/// Each error in the configuration names its file. If that is unreadable, the text begins with the
/// daemon's name.
fn explain_config_error(name: &str, error: ConfigError) -> Exit {
    match error {
        ConfigError::File(error) => Exit::from_startup_error(name, &error),
        ConfigError::Problems(problems) => Exit::Failed(format!("{problems}\n")),
    }
}

fn read_config_for_start(name: &str, path: &str) -> Result<ValidConfig, Exit> {
    let config = read_config(name, path)?;
    check_mistakes(&config)?;
    Ok(config)
}

/// Refuses [`ValidConfig::mistakes`] for a new store, and logs them for an existing one.
fn check_mistakes(config: &ValidConfig) -> Result<(), Exit> {
    if let Some(mistakes) = &config.mistakes {
        if !mews_local::may_exist(Path::new(&config.setup.metadata_dir).join(plan::DATABASE)) {
            return Err(Exit::Failed(format!("{mistakes}\n")));
        }
        mistakes.to_string().lines().for_each(|line| log::warn!("{line}"));
    }
    Ok(())
}

fn write_and_flush(mut to: impl Write, text: &str) -> io::Result<()> {
    // After a daemon's run, an output that was closed meanwhile is no failure.
    if text.is_empty() {
        return Ok(());
    }
    to.write_all(text.as_bytes())?;
    to.flush()
}

/// Tells the user that the store is ready, and how to use it.
pub fn print_ready(ready: &StartupInfo<'_>) {
    // If the output is no terminal, it is probably a log, which more people read and which is kept.
    print_text(&messages::format_banner(ready, io::stdout().is_terminal()));
}

pub(super) fn print_text(text: &str) {
    if let Err(error) = io::stdout().write_all(text.as_bytes()) {
        log::warn!("cannot write to standard output: {error}");
    }
}

fn read_target(name: &str, store: RestoreTarget) -> Result<Setup, Exit> {
    let failed = |error| Exit::from_startup_error(name, &error);
    Ok(match store {
        RestoreTarget::Quickstart(quickstart) => {
            let path = folder::find_own_config(&quickstart.dir);
            // Not for any other directory: that may be a copy, whose last start names the file of
            // the original.
            if path.is_none()
                && mews_local::is_system_dir(&quickstart.dir)
                && let Some(config) = folder::find_config(&quickstart.dir).map_err(failed)?
            {
                let database = Path::new(&quickstart.dir).join(plan::META_DIR).join(plan::DATABASE);
                match read_config(name, &config) {
                    // The file may name secrets that only the running service has.
                    Err(_) if store_dir::is_present(&database).map_err(failed)? => {
                        log::warn!("ignoring {config}; see `mewsd check` for its errors");
                    }
                    read => return Ok(read?.setup),
                }
            }
            let base = Setup::from(*quickstart);
            let Some(path) = path else { return Ok(base) };
            // The file may name other data directories. A complete one needs `--config`.
            match config::read_with_base(&path, Some(&base)) {
                Ok(valid) if valid.setup.quickstart_dir.is_some() => valid.setup,
                Ok(_) => base,
                Err(_) => {
                    log::warn!("ignoring {path}; see `mewsd check --config` for its errors");
                    base
                }
            }
        }
        RestoreTarget::Config(config) => read_config(name, &config)?.setup,
    })
}
