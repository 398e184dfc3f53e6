//! An ordinary folder as the source of a restore: its files become the objects of one bucket.
//!
//! A mistyped path must not upload somebody's private files, or a whole disk. So this module
//! refuses a folder if anything suggests that the user has meant a backup.

use std::{
    path::{Path, PathBuf},
    rc::Rc,
};

use mews_backup::Folder;
use mews_base::shell::quote;
use mews_domain::bucket::name;

use super::{
    args::RestoreArgs,
    consent::find_consent,
    placement::{FolderContents, FolderKind},
};
use crate::{
    admin::prefix::warn_of_odd_prefixes,
    failure::Failure,
    transfer::model::{
        inventory::{Inventory, SourceBucket},
        placement::ReaderLimit,
        source::{FileBucket, FileOrigin, ObjectSource},
    },
};

/// Describes the folder as one bucket. Its name is that of `--to` or `--bucket`, or else the
/// folder's own.
pub fn read_plain_folder(args: &RestoreArgs) -> Result<FolderContents, Failure> {
    let dir = check_folder(args)?;
    let name = match args.to.as_ref().or(args.bucket.first()) {
        Some(name) => name.clone(),
        None => dir.file_name().unwrap_or_default().to_string_lossy().to_lowercase(),
    };
    if name::check(&name).is_err() {
        return Err(Failure::Usage(format!(
            "{name} is no valid name for a bucket. Choose one with --to"
        )));
    }
    let mut inventory = Inventory::default();
    inventory.notes.hint(format!(
        "{} is an ordinary folder, no backup. Its files become objects of the bucket {name}",
        args.dir.display()
    ));
    warn_of_odd_prefixes(&name, &args.prefix);
    let prefix = args.prefix.clone().unwrap_or_default();
    let files = FileBucket { origin: FileOrigin::Plain(dir), prefix };
    inventory.buckets.push(SourceBucket {
        aliases: vec![name],
        object_source: Some(ObjectSource::Files(Rc::new(files))),
        ..SourceBucket::default()
    });
    // The files must stay private, unless `--to` shows that they are meant for this very bucket.
    let limits = vec![if args.to.is_some() { None } else { Some(ReaderLimit::default()) }];
    Ok(FolderContents {
        kind: FolderKind::Plain,
        inventory,
        limits,
        consent: find_consent(args, None),
    })
}

/// Returns the absolute path of the folder, if it is plausible that the user wants to upload it.
fn check_folder(args: &RestoreArgs) -> Result<PathBuf, Failure> {
    let shown = args.dir.display();
    let unreadable = |error| {
        Failure::Failed(format!("{shown}: {error}. Check the path, and that its disk is mounted"))
    };
    let dir = args.dir.canonicalize().map_err(unreadable)?;
    let is_empty = std::fs::read_dir(&dir).map_err(unreadable)?.next().is_none();
    for above in dir.ancestors() {
        if !Folder::is_backup(above).map_err(Failure::failed)? {
            continue;
        }
        let backup = quote(&above.to_string_lossy());
        return Err(Failure::Failed(format!(
            "{shown} is inside a backup, which also has the metadata. Use: mews restore {backup} \
             --bucket BUCKET --prefix PREFIX"
        )));
    }
    if is_empty {
        return Err(Failure::Failed(format!("{shown} is empty. Check that its disk is mounted")));
    }
    let names_several_buckets = args.bucket.len() + args.to.iter().len() > 1;
    if args.at.is_some() || args.keys || names_several_buckets {
        return Err(Failure::Failed(format!(
            "{shown} is no backup: it lacks the folder .mews. To upload it, name only its bucket, \
             with --to"
        )));
    }
    if args.to.is_none() {
        check_children(&dir, args)?;
    }
    Ok(dir)
}

/// Refuses a folder that contains a backup, as the top of a USB disk does. Also refuses one that
/// has a subfolder with the name in `--bucket`: that looks like a backup which has lost its folder
/// `.mews`.
fn check_children(dir: &Path, args: &RestoreArgs) -> Result<(), Failure> {
    let shown = args.dir.display();
    let unreadable = |error| Failure::Failed(format!("cannot list {shown}: {error}"));
    for child in std::fs::read_dir(dir).map_err(unreadable)? {
        let child = child.map_err(unreadable)?.path();
        // The upload names each unreadable folder, such as `lost+found`, and goes on.
        if matches!(Folder::is_backup(&child), Ok(true)) {
            let backup = quote(&child.to_string_lossy());
            return Err(Failure::Failed(format!(
                "{shown} is no backup, but has one. Use: mews restore {backup}"
            )));
        }
    }
    let Some(bucket) = args.bucket.first() else { return Ok(()) };
    let found = mews_local::examine(dir.join(bucket)).map_err(unreadable)?;
    if found.is_none_or(|found| !found.is_dir()) {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "{shown} is no backup: it lacks the folder .mews. To upload the files of this bucket, use: \
         mews restore {} --to {}",
        quote(&dir.join(bucket).to_string_lossy()),
        quote(bucket)
    )))
}
