//! Gives each key a file of its own again, after a backup has moved to a disk that ignores letter
//! case.
//!
//! Copying a backup to exFAT turns `IMG_1.JPG` and `img_1.jpg` into one file, which the catalog
//! names for both keys. Each run would then copy one object over the other. Only the file system
//! knows which names it takes for equal, so the first run on such a disk creates each name as an
//! empty file in a temporary tree. If a name exists there already, an earlier key has that file.

use std::{fs::File, io::ErrorKind};

use crate::{
    catalog::{self, Catalog, KeyChanges},
    content::{ContentFacts, ContentVerifier},
    durable::{Root, parent_of},
    error::BackupError,
    folder::Folder,
    format::{self, Entry, Identity, MissingReason},
    journal::Journal,
    names::{list_equal_names, mirror_file},
};

/// Separates all keys that share a file, unless the last run had a disk with the same rules for
/// names. The run that follows copies the contents that the move has lost.
pub fn separate_after_move(folder: &Folder, identity: &mut Identity) -> Result<(), BackupError> {
    let equal_names = list_equal_names(&folder.root)?;
    let mut is_separated = true;
    if !equal_names.is_empty() && equal_names != identity.equal_names {
        for bucket in catalog::list_buckets(folder)? {
            match separate_in_bucket(folder, &bucket) {
                // One unreadable catalog must not stop the backup of all other buckets. The copy of
                // that bucket reports it, and the next run tries again.
                Err(error) if error.is_local() => is_separated = false,
                result => result?,
            }
        }
    }
    if is_separated {
        identity.equal_names = equal_names;
    }
    // The empty files would otherwise look like names that this run has reserved.
    folder.recover()
}

fn separate_in_bucket(folder: &Folder, bucket: &str) -> Result<(), BackupError> {
    let mut catalog = Catalog::open(folder, bucket)?;
    let mut keys = catalog.read_keys("");
    while let Some(entries) = keys.next_key()? {
        let mut files = entries.iter().filter_map(|entry| Some((entry, entry.content_file()?)));
        let Some((entry, file)) = files.find(|(_, file)| format::is_in_tree(file)) else {
            continue;
        };
        if !is_file_of_earlier_key(&folder.root, file)? {
            continue;
        }
        let mut journal = Journal::default();
        let own_file = plan_takeover(&folder.root, bucket, entry, file, &mut journal)?;
        let mut changed = entries.clone();
        for entry in changed.iter_mut().filter(|entry| entry.content_file() == Some(file)) {
            entry.file.clone_from(&own_file);
            if own_file.is_none() {
                entry.missing = Some(MissingReason::LostFile);
            }
        }
        let changes = KeyChanges::from([(entry.object.key.clone(), changed)]);
        journal.enter = catalog.stage_changes(changes)?;
        journal.commit(&folder.root)?;
    }
    Ok(())
}

/// Creates the name of a key's file in the temporary tree. Returns true if it was there already.
fn is_file_of_earlier_key(root: &Root, file: &str) -> Result<bool, BackupError> {
    // The move has left out the names that this disk refuses, so an error means no file.
    if !root.join(file).symlink_metadata().is_ok_and(|found| found.is_file()) {
        return Ok(false);
    }
    let mirror = mirror_file(file);
    root.create_folders(parent_of(&mirror))?;
    root.attempt("create", &mirror, |path| match File::create_new(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(true),
        created => created.map(|_| false),
    })
}

/// If the shared `file` has the content of `entry`, plans its move out of the earlier key's place,
/// and returns its new path. Otherwise, the file stays with the earlier key.
fn plan_takeover(
    root: &Root,
    bucket: &str,
    entry: &Entry,
    file: &str,
    journal: &mut Journal,
) -> Result<Option<String>, BackupError> {
    let facts = ContentFacts::of(entry);
    let verifier = ContentVerifier::new(&entry.object, &facts);
    if root.attempt_if_present("read", file, |path| verifier.matches_file(path, drop))?
        != Some(true)
    {
        return Ok(None);
    }
    let own_file = format::version_file(&format::identify_content(bucket, &entry.object));
    // A rename in `leave` counts as done if its destination exists.
    root.remove_file(&own_file)?;
    journal.leave.push((file.to_owned(), own_file.clone()));
    Ok(Some(own_file))
}
