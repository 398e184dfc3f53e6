//! Lists the objects of one bucket in the folder that the user restores. That folder is a backup,
//! or an ordinary folder with files to upload.
//!
//! A backup has a *catalog* for each bucket: an index with an entry for each version, which says in
//! which runs of the backup the store had that version.

use std::{collections::BTreeMap, rc::Rc};

use mews_backup::{BackupError, BucketState, Catalog, CatalogReader, Entry, Folder, MissingReason};
use mews_base::date;

use super::{listing::ListedKey, plain_folder};
use crate::transfer::model::{
    setting::VERSIONING,
    source::{FileBucket, FileOrigin},
    version::{ListedVersion, SourceFile},
};

/// The keys of a folder in the order of an S3 listing. After an error, the caller must stop,
/// because the iterator would repeat the error.
pub type FileKeys<'a> = Box<dyn Iterator<Item = Result<ListedKey, String>> + 'a>;

/// Lists the keys to restore. For a backup, these are the keys of the chosen run.
pub fn list_keys(bucket: &FileBucket) -> Result<FileKeys<'_>, String> {
    match &bucket.origin {
        FileOrigin::Backup { folder, run, state } => {
            let mut keys = BackupKeys::open(folder, *run, state, &bucket.prefix)
                .map_err(|error| error.to_string())?;
            Ok(Box::new(std::iter::from_fn(move || keys.next_key().transpose())))
        }
        FileOrigin::Plain(dir) => {
            let files = plain_folder::list_files(dir, &bucket.prefix)?;
            let to_key = |file: SourceFile| (file.entry.object.key.clone(), vec![to_listed(file)]);
            Ok(Box::new(files.map(to_key).map(Ok)))
        }
    }
}

/// For each key that `is_wanted`, all versions whose content the folder has. In a backup, the
/// versions of all runs count, because any of them may have the data that the cluster has lost.
pub fn list_contents(
    bucket: &FileBucket,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<BTreeMap<String, Vec<ListedVersion>>, String> {
    let mut contents = BTreeMap::<_, Vec<_>>::new();
    let mut add = |file: SourceFile| {
        let Entry { object, missing, .. } = &file.entry;
        if file.path.is_some() && missing.is_none() && is_wanted(&object.key) {
            contents.entry(object.key.clone()).or_default().push(to_listed(file));
        }
    };
    match &bucket.origin {
        FileOrigin::Backup { folder, state, .. } => {
            let catalog =
                Catalog::open(folder, &state.folder).map_err(|error| error.to_string())?;
            let mut reader = catalog.read_keys(&bucket.prefix);
            while let Some(entries) = reader.next_key().map_err(|error| error.to_string())? {
                for entry in entries {
                    add(locate_entry(folder, entry));
                }
            }
        }
        FileOrigin::Plain(dir) => plain_folder::list_files(dir, &bucket.prefix)?.for_each(add),
    }
    Ok(contents)
}

/// Looks at one key again, because its file has changed since the listing. In a backup, such a
/// change is an error, because a backup is locked while it is read.
pub fn look_up_key(bucket: &FileBucket, key: &str) -> Result<Vec<ListedVersion>, String> {
    match &bucket.origin {
        FileOrigin::Backup { .. } => Err("the backup has changed".to_owned()),
        FileOrigin::Plain(dir) => {
            Ok(vec![to_listed(plain_folder::describe_file(dir.join(key), key.to_owned()))])
        }
    }
}

/// Lists the keys that one run of a backup has for a bucket. Damage is reported only after the last
/// key, so that all sound objects are restored first.
struct BackupKeys<'a> {
    folder: &'a Folder,
    run: u64,
    catalog: Catalog<'a>,
    reader: CatalogReader<'a>,
    /// Whether only the keys with some prefix are listed.
    has_prefix: bool,
    is_versioned: bool,
    /// The number of versions that the run has counted in the whole bucket, if it has seen them
    /// all.
    recorded: Option<u64>,
    /// The number of versions that were listed so far.
    listed: u64,
    /// Why a file of the catalog could not be read.
    failure: Option<BackupError>,
}

impl<'a> BackupKeys<'a> {
    /// Begins to list the keys with `prefix` that the run with this number has for the bucket
    /// `state`.
    fn open(
        folder: &'a Folder,
        run: u64,
        state: &BucketState,
        prefix: &str,
    ) -> Result<Self, BackupError> {
        let catalog = Catalog::open(folder, &state.folder)?;
        Ok(Self {
            folder,
            run,
            reader: catalog.read_keys(prefix),
            catalog,
            has_prefix: !prefix.is_empty(),
            is_versioned: state.bucket.settings.contains_key(VERSIONING.name()),
            recorded: state.objects,
            listed: 0,
            failure: None,
        })
    }

    /// The next key that has versions in this run. At the end, fails if the catalog may have lost
    /// entries.
    fn next_key(&mut self) -> Result<Option<ListedKey>, String> {
        loop {
            let mut entries = match self.reader.next_key() {
                Ok(Some(entries)) => entries,
                Ok(None) => return self.check_completeness().map(|()| None),
                // The next call of the reader continues with the next file of the catalog.
                Err(error) => {
                    self.failure = Some(error);
                    continue;
                }
            };
            entries.retain(|entry| entry.is_in_run(self.run));
            let Some(key) = entries.first().map(|entry| entry.object.key.clone()) else { continue };
            self.listed += entries.len() as u64;
            // An older version must not become current, because it might be public then.
            if let Some(newest) = entries.last_mut()
                && self.is_versioned
                && self.reader.may_lack_newer_version(newest)
            {
                let reason = "a damaged line of the catalog may have had its current version";
                newest.missing = Some(MissingReason::NotCopied(reason.to_owned()));
            }
            let files = entries.into_iter().map(|entry| locate_entry(self.folder, entry));
            return Ok(Some((key, files.map(to_listed).collect())));
        }
    }

    /// Fails if the catalog has an unreadable file, a damaged line, or fewer versions than the run
    /// has recorded. Only the count reveals that a whole file of the catalog has disappeared.
    fn check_completeness(&self) -> Result<(), String> {
        if let Some(error) = &self.failure {
            return Err(format!("{error}, so objects may be missing"));
        }
        let lacks_versions = match self.recorded {
            None => false,
            // The run has recorded only the number of versions in the whole bucket, and this
            // listing has seen only those with the prefix. A lost file of the catalog may have
            // contained keys with the prefix. So the whole catalog is counted, and compared with
            // the recorded number.
            Some(recorded) if self.has_prefix => self
                .catalog
                .compare_lines(self.run, recorded)
                .map_err(|error| format!("{error}, so objects may be missing"))?
                .is_lt(),
            Some(recorded) => self.listed < recorded,
        };
        if self.reader.damaged_lines > 0 || lacks_versions {
            return Err("its catalog in the backup is damaged, so objects may be missing or \
                        outdated. See `mews backup verify`"
                .to_owned());
        }
        Ok(())
    }
}

/// Pairs an entry of a backup's catalog with the path of its content.
fn locate_entry(folder: &Folder, entry: Entry) -> SourceFile {
    let path = entry.content_file().map(|file| folder.locate_file(file));
    SourceFile { entry, path, is_from_backup: true }
}

/// Describes a file as a listing of S3 would.
fn to_listed(file: SourceFile) -> ListedVersion {
    let object = &file.entry.object;
    let modified = date::parse_iso8601(object.modified.as_bytes()).unwrap_or_default();
    ListedVersion {
        id: object.version_id.clone(),
        is_marker: object.delete_marker,
        size: object.size,
        etag: object.etag.clone(),
        modified: date::round_to_second(modified),
        file: Some(Rc::new(file)),
        ..ListedVersion::default()
    }
}
