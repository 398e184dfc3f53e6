//! Recognises the copy of a node's folder that would write into its original.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

use mews_core::daemon::{
    config::list_data_dirs, folder::describe_copied_folder, plan, setup::Setup,
};

use super::{config::read_text, probe::resolve_path};

/// The part of a setup that the thread of each data directory needs.
#[derive(Clone)]
pub(super) struct CopyCheck {
    folder: Option<String>,
    listed: Vec<String>,
}

impl CopyCheck {
    pub(super) fn new(setup: &Setup) -> Self {
        let listed = setup.data_dirs.iter().map(|dir| dir.path.clone()).collect();
        Self { folder: setup.quickstart_dir.clone(), listed }
    }

    /// Fails with the refusal if `dir` is in the original of this folder. Writes nothing, and may
    /// hang with the disk.
    pub(super) fn check_dir(&self, dir: &str) -> Result<(), String> {
        let Some(folder) = self.folder.as_deref().map(Path::new) else { return Ok(()) };
        for other in Path::new(dir).ancestors().skip(1) {
            match self.find_unused_copy(folder, other, dir) {
                Ok(None) => {}
                Ok(Some(copy)) => {
                    let config = folder.join(plan::CONFIG_FILE).display().to_string();
                    return Err(describe_copied_folder(&config, dir, &copy));
                }
                // A dead disk, or the file of a stranger, must not prevent the start.
                Err(error) => log::warn!(
                    "cannot check whether this folder is a copy of {}: {error}",
                    other.display()
                ),
            }
        }
        Ok(())
    }

    /// The counterpart of `dir` in `folder`, if `folder` has inherited that path from the
    /// configuration in `other`. A path that only `folder` names is the operator's choice.
    fn find_unused_copy(
        &self,
        folder: &Path,
        other: &Path,
        dir: &str,
    ) -> io::Result<Option<String>> {
        let config = other.join(plan::CONFIG_FILE);
        if resolve_path(&config) == resolve_path(&folder.join(plan::CONFIG_FILE)) {
            return Ok(None);
        }
        let text = match read_text(&config) {
            Err(error) if mews_local::is_absence(&error) => String::new(),
            text => text?,
        };
        let named = list_data_dirs(&text, other.join(plan::DATA_DIR).to_str());
        let is_inherited = named.iter().any(|named| named == dir);
        let database = other.join(plan::META_DIR).join(plan::DATABASE);
        if !is_inherited && mews_local::examine(database)?.is_none() {
            return Ok(None);
        }
        let copy = folder.join(Path::new(dir).strip_prefix(other).map_err(io::Error::other)?);
        if mews_local::examine(copy.join(plan::OWNER_FILE))?.is_none() {
            return Ok(None);
        }
        // A bind mount gives one directory two paths.
        let found = fs::metadata(&copy)?;
        let is_copy = |listed: &String| {
            fs::metadata(listed).is_ok_and(|it| (it.dev(), it.ino()) == (found.dev(), found.ino()))
        };
        if self.listed.iter().any(is_copy) {
            return Ok(None);
        }
        let copy = resolve_path(&copy);
        if !is_inherited {
            log::warn!(
                "this node uses {dir} in another node's folder, not {copy}; keep that folder"
            );
            return Ok(None);
        }
        Ok(Some(copy))
    }
}
