//! Reads and checks the configuration file, its secrets and its directories.

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use mews_core::daemon::{
    config::{self, ConfigErrors, ConfigSource, SecretFile, ValidConfig},
    setup::Setup,
    startup::StartupError,
};
use rustix::fs::{Access, access};

use crate::tls::certificate_files::FileCertificate;

/// Why a configuration cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// The file cannot be read.
    File(StartupError),
    /// The file has mistakes.
    Problems(ConfigErrors),
}

/// Reads a configuration file, with the environment and the files that it refers to. Reports all mistakes at once.
pub fn read(path: &str) -> Result<ValidConfig, ConfigError> {
    let SecretFile { text, mode } = read_file_with_mode(path)
        .map_err(|error| ConfigError::File(StartupError::from_file_error(path, &error)))?;
    let env = |name: &str| std::env::var(name).ok();
    let secret = |path: &str| read_file_with_mode(path).map_err(|error| error.to_string());
    let source = ConfigSource { path, text: &text, mode, read_env: &env, read_file: &secret };
    config::parse_config(&source).map_err(ConfigError::Problems)
}

/// Adds the secrets in the environment to the setup of `quickstart`. Fails with all errors.
pub fn apply_environment(setup: &mut Setup) -> Result<(), Vec<String>> {
    let to_text = |word: std::ffi::OsString| word.to_string_lossy().into_owned();
    let variables: Vec<_> =
        std::env::vars_os().map(|(name, value)| (to_text(name), to_text(value))).collect();
    let read_file = |path: &str| read_file_with_mode(path).map_err(|error| error.to_string());
    config::apply_environment(setup, &variables, &read_file)
}

fn read_file_with_mode(path: &str) -> std::io::Result<SecretFile> {
    let mode = fs::metadata(path)?.permissions().mode();
    Ok(SecretFile { text: fs::read_to_string(path)?, mode })
}

/// Lists everything about a setup's directories that would keep a daemon from starting. Changes nothing.
pub fn check_paths(setup: &Setup) -> Vec<String> {
    let meta = find_dir_problem("metadata_dir", &setup.metadata_dir, true);
    let data =
        setup.data_dirs.iter().map(|dir| find_dir_problem("data_dir", &dir.path, !dir.read_only));
    let snapshots = setup.snapshots_dir.iter();
    let snapshots = snapshots.map(|dir| find_dir_problem("metadata_snapshots_dir", dir, true));
    let tls = setup.tls.as_ref().and_then(FileCertificate::find_problem);
    std::iter::once(meta).chain(data).chain(snapshots).chain([tls]).flatten().collect()
}

/// The problem with a directory, if any. A missing one is fine if its parent allows the daemon to create it.
fn find_dir_problem(key: &str, path: &str, needs_write: bool) -> Option<String> {
    let mut needed = Access::READ_OK | Access::EXEC_OK;
    needed.set(Access::WRITE_OK, needs_write);
    match fs::metadata(path) {
        Ok(meta) if !meta.is_dir() => Some(format!("{key}: {path} is not a directory")),
        Ok(_) => access(path, needed).err().map(|_| {
            format!("{key}: no permission to use {path}; change its owner to the user of the daemon (chown -R)")
        }),
        Err(error) if is_missing(&error) && !needs_write => {
            Some(format!("{key}: {path} is read-only and does not exist; check that its disk is mounted"))
        }
        Err(error) if is_missing(&error) => {
            let parent = find_existing_parent(Path::new(path))?;
            let parent = parent.display();
            match fs::metadata(parent.to_string()) {
                Ok(meta) if !meta.is_dir() => {
                    Some(format!("{key}: cannot create {path}: {parent} is not a directory"))
                }
                Ok(_) => access(parent.to_string(), needed)
                    .err()
                    .map(|_| format!("{key}: no permission to create {path} in {parent}")),
                Err(error) => Some(format!("{key}: cannot access {parent}: {error}")),
            }
        }
        Err(error) => Some(format!("{key}: cannot access {path}: {error}")),
    }
}

/// Whether a path does not exist, or cannot exist because a part of it is a file.
fn is_missing(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// The nearest existing parent of a path.
fn find_existing_parent(path: &Path) -> Option<PathBuf> {
    let parents = path.ancestors().skip(1);
    let named =
        parents.map(|parent| if parent.as_os_str().is_empty() { Path::new(".") } else { parent });
    named.map(Path::to_owned).find(|parent| fs::symlink_metadata(parent).is_ok())
}
