//! Gives a joining node the options of its store, before it opens its database.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use mews_core::{
    daemon::{
        config::{self, CompletedFile},
        plan,
        setup::Setup,
        startup::StartupError,
    },
    options::StoreOptions,
};

use crate::{
    disk::{if_found, parent_dir, sync_dir},
    start::{config::read_text, process},
};

/// If it has to change the node's file, the program starts again, and repeats the join with that
/// file. So the node never runs with other options than at its next start.
pub(super) fn adopt_options(
    setup: &Setup,
    theirs: Option<&StoreOptions>,
) -> Result<(), StartupError> {
    let in_dir = setup.quickstart_dir.as_ref().map(|dir| Path::new(dir).join(plan::CONFIG_FILE));
    let path = in_dir.or_else(|| setup.last_start.config.as_ref().map(PathBuf::from));
    let path = path.ok_or_else(|| StartupError::explained("this node has no configuration"))?;
    let name = path.display();
    if let Some(theirs) = theirs
        && let Some(added) = copy_options(&path, theirs)?
    {
        process::print_text(&format!("Copied the options of the store to {name}: {added}\n"));
        return Err(process::restart(std::env::current_exe()));
    }
    let notes = config::list_uncopied(&StoreOptions::from_config(&setup.config), theirs);
    if !notes.is_empty() {
        let notes = notes.join("\n  ");
        process::print_text(&format!("Check these options in {name}:\n  {notes}\n\n"));
    }
    Ok(())
}

/// Returns what it has added. A file that may not be changed, as in many containers, does not stop
/// the join: the difference becomes a problem.
fn copy_options(path: &Path, theirs: &StoreOptions) -> Result<Option<String>, StartupError> {
    let name = path.display();
    let opened = open_incomplete_file(path, theirs).unwrap_or_else(|error| {
        log::warn!("cannot copy the options of the store to {name}: {error}");
        None
    });
    let Some((file, CompletedFile { text, added })) = opened else { return Ok(None) };
    let added = added.join("; ");
    write_in_place(path, &file, &text).map_err(|error| {
        StartupError::explained(format!(
            "cannot join: {name}: {error}. Check that file, add the options of the store by hand \
             ({added}), and run the same command again"
        ))
    })?;
    Ok(Some(added))
}

/// The file for writing, and its new text. `None` if there is nothing to add.
fn open_incomplete_file(
    path: &Path,
    theirs: &StoreOptions,
) -> io::Result<Option<(File, CompletedFile)>> {
    if theirs.0.is_empty() {
        return Ok(None);
    }
    // A pipe cannot be read twice.
    if if_found(fs::metadata(path))?.is_some_and(|found| !found.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    let text = if_found(read_text(path))?.unwrap_or_default();
    let Some(completed) = config::complete_file(&text, theirs) else { return Ok(None) };
    let file =
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    Ok(Some((file, completed)))
}

fn write_in_place(path: &Path, file: &File, text: &str) -> io::Result<()> {
    let old = fs::read(path)?;
    mews_local::write_in_place(file, &old, text.as_bytes())?;
    // It may be new.
    if old.is_empty() { sync_dir(parent_dir(path)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_changes_a_file_once_and_goes_on_if_it_may_not() {
        let theirs = StoreOptions([("max_retention_days".to_owned(), "30".to_owned())].into());
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(plan::CONFIG_FILE);
        fs::write(&path, "block_size = '4MiB'\n").unwrap();
        let added = copy_options(&path, &theirs).unwrap();
        assert_eq!(added.as_deref(), Some("max_retention_days = 30"));
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.ends_with("\nmax_retention_days = 30\nblock_size = '4MiB'\n"), "{text}");
        // Modes would not stop root.
        let impossible = dir.path().join("missing/mews.toml");
        for path in [path.as_path(), impossible.as_path(), dir.path()] {
            assert_eq!(copy_options(path, &theirs).unwrap(), None, "{}", path.display());
        }
    }
}
