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
use mews_core::trust::KeyringFile;

use super::{
    config::read_text,
    store_dir::{is_present, startup_error, write_if_changed},
};

/// Fails for an unreadable file, because the node would start without its options.
pub(super) fn read_facts(dir: &str) -> Result<FolderFacts, StartupError> {
    let meta = Path::new(dir).join(plan::META_DIR);
    let has = |name| is_present(&meta.join(name));
    let read = |name| {
        let path = meta.join(name);
        match fs::read(&path) {
            Err(error) if mews_local::is_absence(&error) => Ok(None),
            read => read.map(Some).map_err(startup_error(&path)),
        }
    };
    let to_text = |bytes| String::from_utf8(bytes).ok();
    let last_start = read(plan::LAST_START_FILE)?.and_then(to_text);
    // A start reports a damaged keyring later. A restore or an export goes on without it.
    let keyring = read(plan::KEYRING_FILE)?.and_then(|bytes| KeyringFile::decode(&bytes).ok());
    let keyring = keyring.unwrap_or_default();
    Ok(FolderFacts {
        last_start: last_start.and_then(|text| LastStart::parse(&text)),
        admin_url: read(plan::ADMIN_URL)?.and_then(to_text),
        public_address: keyring.public_address,
        has_inviter: keyring.inviter.is_some() || has(plan::JOINED_FILE)?,
        is_joining: has(plan::JOINING_FILE)?,
        has_layout: has(plan::LAYOUT_FILE)?,
        has_peers: has(plan::PEERS_FILE)?,
        has_admin_token: is_present(&Path::new(dir).join(plan::ADMIN_TOKEN))?,
    })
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

/// The [`plan::CONFIG_FILE`] in a node's directory, unless it certainly does not exist.
pub(super) fn find_own_config(dir: &str) -> Option<String> {
    let path = Path::new(dir).join(plan::CONFIG_FILE);
    match path.symlink_metadata() {
        Err(error) if mews_local::is_absence(&error) => None,
        // Reading a dangling link or a failing disk refuses the start, because the node would lack
        // its options.
        Ok(_) | Err(_) => Some(path.display().to_string()),
    }
}

/// The configuration file for a start without a command.
pub(super) fn find_config(dir: &str) -> Result<Option<String>, StartupError> {
    if let Some(path) = find_own_config(dir) {
        return Ok(Some(path));
    }
    Ok(match read_facts(dir)?.last_start {
        Some(last) => last.config,
        // The node of a package has lost its metadata, or keeps it elsewhere.
        None if is_package_dir(dir) => Some(plan::SYSTEM_CONFIG.to_owned()),
        None => None,
    })
}

pub(super) fn is_package_dir(dir: &str) -> bool {
    mews_local::is_system_dir(dir) && mews_local::has_package_config()
}

/// The configuration file for `quickstart` or `join`.
pub(super) fn find_command_config(
    dir: &str,
    is_join: bool,
) -> Result<Option<String>, StartupError> {
    let Some(path) = find_own_config(dir) else { return Ok(None) };
    let text = read_text(&path).map_err(startup_error(Path::new(&path)))?;
    if is_complete(&text) == Some(true) && read_facts(dir)?.ignores_complete_file(is_join) {
        return Ok(None);
    }
    Ok(Some(path))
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
pub(super) fn list_variables() -> Result<Vec<(String, String)>, StartupError> {
    let to_text = |word: std::ffi::OsString| word.to_string_lossy().into_owned();
    let mut variables: Vec<_> =
        std::env::vars_os().map(|(name, value)| (to_text(name), to_text(value))).collect();
    if let Invocation::Start(args) = parse_invocation()
        && let Some(last) = read_facts(&args.dir)?.last_start
    {
        last.restore_variables(&mut variables);
    }
    Ok(variables)
}

/// Only warns of a failure, because a node with a full disk must start.
pub(super) fn record_start(setup: &Setup) {
    let path = Path::new(&setup.metadata_dir).join(plan::LAST_START_FILE);
    let text = list_variables().map(|variables| setup.last_start.to_text(&variables));
    if let Err(error) = text.and_then(|text| write_if_changed(&path, &text)) {
        log::warn!("{error} A start without a command will lack the options of this one");
    }
}
