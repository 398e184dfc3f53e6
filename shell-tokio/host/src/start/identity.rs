//! Chooses the user as whom a command of the daemon runs, before it opens the node's files.

use std::{
    env, fs,
    io::{self, ErrorKind, IsTerminal},
    path::Path,
};

use mews_core::daemon::{
    args::{Invocation, RestoreTarget},
    config::list_dirs,
    export::args::ExportArgs,
    plan,
};
use mews_local::{User, find_folder_user, find_node_user};

use super::{config::read_text, folder};

/// Under `sudo`, continues as the user of the node. A new node, and one that root has started last,
/// stay with root.
pub(super) fn assume_owner(invocation: &Invocation) -> Result<(), String> {
    if !mews_local::is_root() || is_start_of_service(invocation) {
        return Ok(());
    }
    if let Some(user) = find_user(invocation)
        && user.assume()?
    {
        log::info!("continuing as the user {}, who owns these files", user.name());
    }
    Ok(())
}

/// The manager of a service has chosen its user. Root may be needed for ports or secrets, although
/// the files belong to another user, as all do on exFAT or NFS.
fn is_start_of_service(invocation: &Invocation) -> bool {
    let is_usual_start = match invocation {
        Invocation::Start(args) => !args.adopt_data,
        Invocation::Quickstart(args) | Invocation::Join(args, _) => !args.adopt_data,
        Invocation::Serve { adopt_data, .. } => !*adopt_data,
        Invocation::Restore { .. }
        | Invocation::Salvage(_)
        | Invocation::InitDisk { .. }
        | Invocation::Export(_)
        | Invocation::Check { .. }
        | Invocation::Version
        | Invocation::Print(_)
        | Invocation::UsageError(_) => false,
    };
    is_usual_start && env::var_os("SUDO_UID").is_none() && !io::stdin().is_terminal()
}

/// Fails if the user may not enter the directory of the system's node.
pub(super) fn check_system_access() -> Result<(), String> {
    match fs::read_dir(plan::SYSTEM_DIR) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(format!(
            "the node in {} belongs to another user. Run the command with sudo",
            plan::SYSTEM_DIR
        )),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn find_user(invocation: &Invocation) -> Option<User> {
    match invocation {
        Invocation::Start(args) => find_user_of_dir(&args.dir),
        Invocation::Quickstart(args) | Invocation::Join(args, _) => {
            find_folder_user(&args.dir).or_else(|| find_system_user(&args.dir))
        }
        Invocation::Serve { config, .. } => find_user_of_config(config),
        // A restore may fill directories in which no node has run.
        Invocation::Restore { store, .. } | Invocation::Salvage(store) => match store {
            RestoreTarget::Quickstart(args) => find_user_of_dir(&args.dir)
                .or_else(|| User::find_nearest_owner(Path::new(&args.dir))),
            RestoreTarget::Config(config) => {
                let dirs = read_dirs(config);
                find_node_user(&dirs).or_else(|| User::find_nearest_owner(Path::new(dirs.first()?)))
            }
        },
        Invocation::InitDisk { dir, .. } => User::find_owner(Path::new(dir)),
        Invocation::Export(args) => find_user_of_export(args),
        Invocation::Check { .. }
        | Invocation::Version
        | Invocation::Print(_)
        | Invocation::UsageError(_) => None,
    }
}

fn find_user_of_dir(dir: &str) -> Option<User> {
    // The command itself reports a file that it cannot read.
    find_folder_user(dir).or_else(|| find_user_of_config(&folder::find_config(dir).ok()??))
}

fn find_user_of_config(config: &str) -> Option<User> {
    let dirs = read_dirs(config);
    find_node_user(&dirs).or_else(|| find_system_user(dirs.first()?))
}

/// A new node in the system's directory is that of its service.
fn find_system_user(dir: &str) -> Option<User> {
    if !Path::new(dir).starts_with(plan::SYSTEM_DIR) {
        return None;
    }
    User::find_owner(Path::new(plan::SYSTEM_DIR))
}

/// The user of the target's last run, if that is the node's user. No other one could read the
/// node's files.
fn find_user_of_export(args: &ExportArgs) -> Option<User> {
    let last_write = mews_backup::Folder::locate_last_write(Path::new(&args.target))?;
    let writer = User::find_file_owner(&last_write)?;
    let reader = match args.config.first() {
        Some(config) => find_user_of_config(config)?,
        None => find_user_of_dir(args.dir.first()?)?,
    };
    if writer.id() == reader.id() && !writer.is_locked_out(&last_write) {
        Some(writer)
    } else {
        None
    }
}

/// The command itself reports a file that it cannot read.
fn read_dirs(config: &str) -> Vec<String> {
    // A pipe cannot be read twice.
    if fs::metadata(config).is_ok_and(|found| !found.is_file()) {
        return Vec::new();
    }
    read_text(config).map_or_default(|text| list_dirs(&text))
}
