//! Reads and checks the configuration file, its secrets and its directories.

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use mews_core::{
    block::files::DataDir,
    daemon::{
        args::Invocation,
        config::{self, ConfigErrors, ConfigSource, SecretFile, ValidConfig},
        folder::StartArgs,
        plan,
        setup::Setup,
        start::dirs::{DirPolicy, DirProblem, DirUse},
        startup::StartupError,
    },
};
use rustix::fs::{Access, access};

use crate::{
    start::{folder, probe},
    tls::certificate_files::FileCertificate,
};

/// Why a configuration cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// The file cannot be read.
    File(StartupError),
    /// The file has mistakes.
    Problems(ConfigErrors),
}

/// Reads a configuration file, with the environment and the files that it refers to. Reports all
/// mistakes at once.
pub fn read(path: &str) -> Result<ValidConfig, ConfigError> {
    let base = match recall_base(path) {
        // A complete file needs nothing from its directory.
        Err(_) if !folder::is_partial_config(Path::new(path)) => None,
        base => base.map_err(ConfigError::File)?,
    };
    read_with_base(path, base.as_ref())
}

/// The setup of the node in whose directory this file is.
fn recall_base(path: &str) -> Result<Option<Setup>, StartupError> {
    let path = Path::new(path);
    let dir = match path.parent().and_then(Path::to_str) {
        _ if !path.ends_with(plan::CONFIG_FILE) => return Ok(None),
        None | Some("") => ".",
        Some(dir) => dir,
    };
    let args = StartArgs { dir: dir.to_owned(), ..StartArgs::default() };
    match folder::read_facts(dir)?.recall_setup(&args, |_| None) {
        Ok(base) if folder::has_store(&base)? => Ok(Some(base)),
        Ok(_) | Err(_) => Ok(None),
    }
}

/// See [`config::parse_folder_config`].
pub(super) fn read_with_base(path: &str, base: Option<&Setup>) -> Result<ValidConfig, ConfigError> {
    let SecretFile { text, mode } = read_file_with_mode(path)
        .map_err(|error| ConfigError::File(StartupError::from_file_error(path, &error)))?;
    let variables = folder::list_variables().map_err(ConfigError::File)?;
    let env = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.clone());
    let secret = |path: &str| read_file_with_mode(path).map_err(|error| error.to_string());
    let source = ConfigSource { path, text: &text, mode, read_env: &env, read_file: &secret };
    let mut valid = config::parse_folder_config(&source, base).map_err(ConfigError::Problems)?;
    if valid.setup.quickstart_dir.is_none() {
        // Links stay: the operator may point them to another file.
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.into());
        valid.setup.last_start.config = Some(absolute.display().to_string());
    }
    Ok(valid)
}

/// Whether the configuration file on this process's command line, if any, allows another start.
pub(super) fn is_still_valid() -> bool {
    find_own_path().is_ok_and(|path| path.is_none_or(|path| read(&path).is_ok()))
}

/// The configuration file of this process, if it has one.
pub(super) fn find_own_path() -> Result<Option<String>, StartupError> {
    let invocation = folder::parse_invocation();
    if let Invocation::Start(args) = &invocation {
        return folder::find_config(&args.dir);
    }
    if let Invocation::Quickstart(args) | Invocation::Join(args, _) = &invocation {
        let is_join = matches!(invocation, Invocation::Join(..));
        return folder::find_command_config(&args.dir, is_join);
    }
    if let Invocation::Serve { config, .. } = invocation { Ok(Some(config)) } else { Ok(None) }
}

/// Adds the environment to the setup of `quickstart`. Fails with all errors.
pub fn apply_environment(setup: &mut Setup) -> Result<(), Vec<String>> {
    let variables = folder::list_variables().map_err(|error| vec![error.to_string()])?;
    let read_file = |path: &str| read_file_with_mode(path).map_err(|error| error.to_string());
    config::apply_environment(setup, &variables, &read_file)
}

/// Reads a file that a user may have written.
pub(crate) fn read_text(path: impl AsRef<Path>) -> std::io::Result<String> {
    mews_core::text::decode(&fs::read(path)?).map_err(std::io::Error::other)
}

fn read_file_with_mode(path: &str) -> std::io::Result<SecretFile> {
    let mode = fs::metadata(path)?.permissions().mode();
    Ok(SecretFile { text: read_text(path)?, mode })
}

/// Lists everything about a setup's directories that would keep a daemon from starting, and adds
/// other findings to `notes`. Changes nothing.
pub fn check_paths(setup: &Setup, notes: &mut Vec<String>) -> Result<Vec<String>, StartupError> {
    let explain = |key: &str, path: &str| {
        check_access(path, true).err().map(|it| format!("{key}: {}", it.explain(path)))
    };
    let mut problems = Vec::from_iter(explain("metadata_dir", &setup.metadata_dir));
    let policy = probe::read_policy(setup).unwrap_or_else(|error| {
        if problems.is_empty() {
            problems.push(format!("metadata_dir: {error}"));
        }
        DirPolicy { has_database: false, has_other_copies: false }
    });
    let mut lacks_disk = false;
    let results = probe::visit_data_dirs(setup, policy, check_data_dir)?;
    for (DataDir { path, read_only, .. }, result) in setup.data_dirs.iter().zip(results) {
        match result.unwrap_or(Err(DirProblem::Hung)) {
            Err(problem) if policy.has_other_copies => {
                lacks_disk = true;
                notes.push(problem.explain_absence(path));
            }
            _ if *read_only && matches!(fs::exists(path), Ok(false)) => problems.push(format!(
                "data_dir: {path} is read-only and does not exist; check that its disk is mounted"
            )),
            Err(problem) => problems.push(format!("data_dir: {}", problem.explain(path))),
            Ok(DirUse::Postpone) => notes.push(format!(
                "the node does not start if it has blocks, or has used this directory: {}",
                DirProblem::NoMarker.explain(path)
            )),
            Ok(_) => notes.extend(compare_owners(&setup.metadata_dir, path)),
        }
    }
    // The snapshots may be on the missing disk.
    let snapshots = setup.snapshots_dir.as_ref().filter(|_| !lacks_disk);
    problems.extend(snapshots.and_then(|dir| explain("metadata_snapshots_dir", dir)));
    problems.extend(setup.tls.as_ref().and_then(FileCertificate::find_problem));
    Ok(problems)
}

pub(super) fn check_data_dir(dir: &DataDir, policy: DirPolicy) -> Result<DirUse, DirProblem> {
    let chosen = policy.choose_use(dir, probe::read_contents(&dir.path)?);
    match (chosen, check_access(&dir.path, !dir.read_only)) {
        // The owner of a mount point does not matter.
        (DirUse::LeaveOut, _) | (DirUse::Postpone, Err(_)) => Err(DirProblem::NoMarker),
        (_, access) => access.map(|()| chosen),
    }
}

/// Root may use any directory, but the daemon probably runs as the owner of its metadata.
fn compare_owners(meta: &str, data: &str) -> Option<String> {
    let user = fs::metadata(meta).ok()?.uid();
    let owner = fs::metadata(data).ok()?.uid();
    (rustix::process::geteuid().is_root() && user != 0 && user != owner).then(|| {
        format!(
            "{data} and {meta} have different owners; repeat this check as the user of the daemon"
        )
    })
}

/// A missing directory is fine if its parent allows the daemon to create it.
fn check_access(path: &str, needs_write: bool) -> Result<(), DirProblem> {
    let mut needed = Access::READ_OK | Access::EXEC_OK;
    needed.set(Access::WRITE_OK, needs_write);
    let check = |dir: &Path| -> std::io::Result<()> {
        if !fs::metadata(dir)?.is_dir() {
            return Err(ErrorKind::NotADirectory.into());
        }
        Ok(access(dir, needed)?)
    };
    let checked = match check(Path::new(path)) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            find_existing_parent(Path::new(path)).map_or(Ok(()), |parent| check(&parent))
        }
        checked => checked,
    };
    checked.map_err(|error| probe::diagnose(path, &error))
}

/// The nearest existing parent of a path.
fn find_existing_parent(path: &Path) -> Option<PathBuf> {
    let parents = path.ancestors().skip(1);
    let named =
        parents.map(|parent| if parent.as_os_str().is_empty() { Path::new(".") } else { parent });
    named.map(Path::to_owned).find(|parent| fs::symlink_metadata(parent).is_ok())
}
