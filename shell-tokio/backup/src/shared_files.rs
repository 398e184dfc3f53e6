//! Gives each key a file of its own again, after a backup has moved to a disk that ignores letter
//! case.
//!
//! Copying a backup to exFAT turns `IMG_1.JPG` and `img_1.jpg` into one file, which the catalog
//! names for both keys. Each run would then copy one object over the other. Only the file system
//! knows which names it takes for equal, so the first run on such a disk creates each name as an
//! empty file in a temporary tree. If a name exists there already, an earlier key has that file.

use std::{
    fs::File,
    io::{self, ErrorKind},
    time::Duration,
};

use crate::{
    catalog::{self, Catalog, KeyChanges},
    content::{ContentFacts, ContentVerifier},
    durable::{Root, parent_of},
    error::BackupError,
    fetch::set_file_time,
    folder::Folder,
    format::{self, Entry, Identity, MissingReason, STAGING_DIR},
    journal::Journal,
    names::{is_refusal, list_equal_names, mirror_file},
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
                result => is_separated &= result?,
            }
        }
    }
    if is_separated {
        identity.equal_names = equal_names;
    }
    // The empty files would otherwise look like names that this run has reserved.
    folder.recover()
}

/// Returns false if an error of one key's file has left that key to the next run.
fn separate_in_bucket(folder: &Folder, bucket: &str) -> Result<bool, BackupError> {
    let mut catalog = Catalog::open(folder, bucket)?;
    let mut keys = catalog.read_keys("");
    let mut is_separated = true;
    while let Some(entries) = keys.next_key()? {
        match separate_key(&folder.root, bucket, &mut catalog, &entries) {
            Err(error) if error.is_local() => is_separated = false,
            result => result?,
        }
    }
    Ok(is_separated)
}

fn separate_key(
    root: &Root,
    bucket: &str,
    catalog: &mut Catalog,
    entries: &[Entry],
) -> Result<(), BackupError> {
    let mut files = entries.iter().filter_map(|entry| Some((entry, entry.content_file()?)));
    let Some((entry, file)) = files.find(|(_, file)| format::is_in_tree(file)) else {
        return Ok(());
    };
    match is_file_of_earlier_key(root, file) {
        Ok(true) => {}
        Ok(false) => return Ok(()),
        // The disk refuses this name, so the move has left the file out.
        Err(BackupError::Io { error, .. }) if is_refusal(&error) => return Ok(()),
        Err(error) => return Err(error),
    }
    let mut journal = Journal::default();
    let own_file = stage_own_copy(root, bucket, entry, file, &mut journal)?;
    let mut changed = entries.to_vec();
    for entry in changed.iter_mut().filter(|entry| entry.content_file() == Some(file)) {
        entry.file.clone_from(&own_file);
        if own_file.is_none() {
            entry.missing = Some(MissingReason::LostFile);
        }
    }
    let changes = KeyChanges::from([(entry.object.key.clone(), changed)]);
    journal.enter.extend(catalog.stage_changes(changes)?);
    journal.commit(root)
}

/// Creates the name of a key's file in the temporary tree. Returns true if it was there already.
fn is_file_of_earlier_key(root: &Root, file: &str) -> Result<bool, BackupError> {
    let mirror = mirror_file(file);
    root.create_folders(parent_of(&mirror))?;
    root.attempt("create", &mirror, |path| match File::create_new(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(true),
        created => created.map(|_| false),
    })
}

/// If the shared `file` has the content of `entry`, stages a copy of it, and returns the path that
/// the `journal` gives to that copy.
///
/// The file itself stays with the earlier key. If it moved, a FUSE driver could still show it under
/// one spelling, and let the other key take the name again.
fn stage_own_copy(
    root: &Root,
    bucket: &str,
    entry: &Entry,
    file: &str,
    journal: &mut Journal,
) -> Result<Option<String>, BackupError> {
    let facts = ContentFacts::of(entry);
    let verifier = ContentVerifier::new(&entry.object, &facts);
    // A missing file is copied again like one with wrong bytes. An unreadable one may be the last
    // copy of a deleted object, so its error is returned, and the next run tries again.
    let matches =
        root.attempt_if_present("read", file, |path| verifier.matches_file(path, drop))?;
    if matches != Some(true) {
        return Ok(None);
    }
    let content_id = format::identify_content(bucket, &entry.object);
    let staged = format!("{STAGING_DIR}/{content_id}");
    root.attempt("copy", file, |path| {
        let mut shared = File::open(path)?;
        let mut copy = File::create(root.join(&staged))?;
        io::copy(&mut shared, &mut copy)?;
        root.sync_staged_file(&copy)?;
        // The two objects may have one size and time. A wrong time makes the run read the file for
        // the earlier key, instead of trusting it.
        set_file_time(&shared, shared.metadata()?.modified()? - Duration::from_hours(1))
    })?;
    let own_file = format::version_file(&content_id);
    journal.enter.push((staged, own_file.clone()));
    Ok(Some(own_file))
}
