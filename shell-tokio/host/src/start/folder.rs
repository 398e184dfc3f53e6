//! Reads what a node's directory knows of its last start, and records this one.

use std::{fs, path::Path, sync::LazyLock};

use mews_core::daemon::{
    args::{self, Invocation},
    config::is_complete,
    folder::{FolderFacts, LastStart},
    plan,
    setup::Setup,
    startup::StartupError,
};

use super::{
    config::read_text,
    store_dir::{startup_error, write_if_changed},
};
use crate::disk::state_files::StateFiles;

/// An unreadable file counts as missing here. The start reports those that it needs.
pub(super) fn read_facts(dir: &str) -> FolderFacts {
    let meta = Path::new(dir).join(plan::META_DIR);
    let keyring = StateFiles { meta: meta.clone() }.load_keyring().unwrap_or_default();
    let read = |name| fs::read_to_string(meta.join(name)).ok();
    FolderFacts {
        last_start: read(plan::LAST_START_FILE).and_then(|text| LastStart::parse(&text)),
        admin_url: read(plan::ADMIN_URL),
        public_address: keyring.public_address,
        has_inviter: keyring.inviter.is_some() || meta.join(plan::JOINED_FILE).exists(),
        is_joining: meta.join(plan::JOINING_FILE).exists(),
        has_layout: meta.join(plan::LAYOUT_FILE).exists(),
        has_peers: meta.join(plan::PEERS_FILE).exists(),
        has_admin_token: Path::new(dir).join(plan::ADMIN_TOKEN).exists(),
    }
}

/// Whether a node has run in these directories, or is about to. Its metadata may be lost.
pub(super) fn has_store(setup: &Setup) -> Result<bool, StartupError> {
    let names = [plan::DATABASE, plan::LAYOUT_FILE, plan::JOINING_FILE];
    let meta = names.map(|name| Path::new(&setup.metadata_dir).join(name));
    let data = setup.data_dirs.iter().map(|dir| Path::new(&dir.path).join(plan::OWNER_FILE));
    for path in meta.into_iter().chain(data) {
        if path.try_exists().map_err(startup_error(&path))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The [`plan::CONFIG_FILE`] in a node's directory, if it exists.
pub(super) fn find_own_config(dir: &str) -> Option<String> {
    let path = Path::new(dir).join(plan::CONFIG_FILE);
    // A dangling link is an error of the start, because the node would lack its options.
    path.symlink_metadata().is_ok().then(|| path.display().to_string())
}

/// The configuration file for a start without a command.
pub(super) fn find_config(dir: &str) -> Option<String> {
    if let Some(path) = find_own_config(dir) {
        return Some(path);
    }
    match read_facts(dir).last_start {
        Some(last) => last.config,
        // The node of a package has lost its metadata, or keeps it elsewhere.
        None if is_package_dir(dir) => Some(plan::SYSTEM_CONFIG.to_owned()),
        None => None,
    }
}

pub(super) fn is_package_dir(dir: &str) -> bool {
    mews_local::is_system_dir(dir) && mews_local::has_package_config()
}

/// The configuration file for `quickstart` or `join`.
pub(super) fn find_command_config(dir: &str, is_join: bool) -> Option<String> {
    let path = find_own_config(dir)?;
    let is_complete = read_text(&path).is_ok_and(|text| is_complete(&text) == Some(true));
    let is_ignored = is_complete && read_facts(dir).ignores_complete_file(is_join);
    (!is_ignored).then_some(path)
}

/// Users of containers expect that the file of a package is read there, too.
pub(super) fn warn_of_unread_config(setup: &Setup) {
    let Some(dir) = &setup.quickstart_dir else { return };
    let Ok(unread) = fs::canonicalize(plan::SYSTEM_CONFIG) else { return };
    let own = Path::new(dir).join(plan::CONFIG_FILE);
    if !fs::canonicalize(&own).is_ok_and(|own| own == unread) {
        log::warn!("ignoring {}: this node reads only {}", plan::SYSTEM_CONFIG, own.display());
    }
}

/// Whether this is a [`plan::CONFIG_FILE`] that only changes the options of its directory.
pub(super) fn is_partial_config(path: &Path) -> bool {
    path.ends_with(plan::CONFIG_FILE)
        && read_text(path).is_ok_and(|text| is_complete(&text) == Some(false))
}

/// The command line of this process.
pub(super) fn parse_invocation() -> Invocation {
    let words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    parse_words("", &Vec::from_iter(words))
}

/// The directory of a command without `--dir`. It stays the same while the process runs.
pub(super) static DEFAULT_DIR: LazyLock<&str> = LazyLock::new(mews_local::find_default_dir);

pub(super) fn parse_words(program: &str, words: &[String]) -> Invocation {
    args::parse_with_default_dir(program, words, |name| std::env::var(name).ok(), *DEFAULT_DIR)
}

/// The environment of this process. Without a command, it includes variables of the last start.
pub(super) fn list_variables() -> Vec<(String, String)> {
    let to_text = |word: std::ffi::OsString| word.to_string_lossy().into_owned();
    let mut variables: Vec<_> =
        std::env::vars_os().map(|(name, value)| (to_text(name), to_text(value))).collect();
    if let Invocation::Start(args) = parse_invocation()
        && let Some(last) = read_facts(&args.dir).last_start
    {
        last.restore_variables(&mut variables);
    }
    variables
}

/// Only warns of a failure, because a node with a full disk must start.
pub(super) fn record_start(setup: &Setup) {
    let path = Path::new(&setup.metadata_dir).join(plan::LAST_START_FILE);
    if let Err(error) = write_if_changed(&path, &setup.last_start.to_text(&list_variables())) {
        log::warn!("{error} A start without a command will lack the options of this one");
    }
}
