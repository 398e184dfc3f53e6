//! Chooses the user as whom a command of the daemon runs, before it opens the node's files.

use std::{fs, io::ErrorKind, path::Path};

use mews_core::daemon::{
    args::{Invocation, RestoreTarget},
    config::list_dirs,
    plan,
};
use mews_local::{User, find_folder_user, find_node_user};

use super::{config::read_text, folder};

/// Under `sudo`, continues as the user of the node. A new node, and one that root has started last, stay with root.
pub(super) fn assume_owner(invocation: &Invocation) -> Result<(), String> {
    if !mews_local::is_root() {
        return Ok(());
    }
    if let Some(user) = find_user(invocation)
        && user.assume()?
    {
        log::info!("continuing as the user {}, who owns these files", user.name());
    }
    Ok(())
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
        Invocation::Quickstart(args) | Invocation::Join(args, _) => find_folder_user(&args.dir),
        Invocation::Serve { config, .. } => find_node_user(read_dirs(config)),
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
        // It writes only to its target.
        Invocation::Export(args) => {
            User::find_owner(&mews_backup::Folder::locate_last_write(Path::new(&args.target))?)
        }
        Invocation::Check { .. }
        | Invocation::Version
        | Invocation::Print(_)
        | Invocation::UsageError(_) => None,
    }
}

fn find_user_of_dir(dir: &str) -> Option<User> {
    find_folder_user(dir).or_else(|| find_node_user(read_dirs(&folder::find_config(dir)?)))
}

/// The command itself reports a file that it cannot read.
fn read_dirs(config: &str) -> Vec<String> {
    // A pipe cannot be read twice.
    if !Path::new(config).is_file() {
        return Vec::new();
    }
    read_text(config).map(|text| list_dirs(&text)).unwrap_or_default()
}
