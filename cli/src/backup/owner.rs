//! Chooses the user as whom `sudo mews backup` runs. Files of root would make the next run of a
//! service fail.

use std::path::Path;

use mews_backup::Folder;
use mews_base::shell;
use mews_local::User;

use crate::{admin::Client, failure::Failure, terminal};

/// Continues as the user of the last run. A new backup goes to the user of the node if the place is
/// that user's.
pub(super) fn assume_owner(client: &Client, dir: &Path) -> Result<(), Failure> {
    if !mews_local::is_root() {
        return Ok(());
    }
    let user = match Folder::locate_last_write(dir) {
        Some(file) => User::find_file_owner(&file),
        None => choose_first_user(client, dir),
    };
    if let Some(user) = user
        && !user.is_locked_out(dir)
    {
        user.assume().map_err(Failure::Failed)?;
    }
    Ok(())
}

/// No other user gets a new backup, because its files show all objects.
fn choose_first_user(client: &Client, dir: &Path) -> Option<User> {
    let user = mews_local::find_folder_user(client.node_dir()?.to_str()?)?;
    if User::find_nearest_owner(dir)?.id() == user.id() {
        return Some(user);
    }
    if !user.is_root() {
        let name = user.name();
        terminal::print_message(&format!(
            "note: this backup belongs to root. To let the user {name} continue it, as the timer \
             of a package does, run afterwards: sudo chown -R {name} {}",
            shell::quote(&dir.to_string_lossy())
        ));
    }
    None
}
