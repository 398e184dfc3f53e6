//! What the test sees of the store and the backup at one moment. It comes from the node's APIs and
//! from plain files, never from a command's words.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use mews_core::domain::digest;
use serde_json::Value;

/// The MD5 of an object's bytes, which is also its ETag. Each upload has other bytes.
pub type Content = String;

pub fn identify_content(bytes: &[u8]) -> Content {
    hex::encode(digest::md5(bytes))
}

/// Somebody other than the owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    Anonymous,
    /// A secret of the guest's key, counted from the first one.
    Guest(usize),
    /// A key that may create buckets, and that the owner never grants anything.
    Stranger,
}

#[derive(Clone, Debug)]
pub struct Object {
    pub content: Content,
    /// In ISO 8601, as are all times of the stories. So they compare as texts.
    pub modified: String,
    /// Whether a GET returns those bytes.
    pub is_readable: bool,
}

#[derive(Clone, Debug)]
pub struct BucketName {
    pub id: String,
    pub aliases: Vec<String>,
}

impl BucketName {
    /// A new store has other IDs, and a renamed bucket has other aliases.
    pub fn matches_bucket(&self, other: &Self) -> bool {
        self.id == other.id || self.shares_alias(other)
    }

    pub fn shares_alias(&self, other: &Self) -> bool {
        self.aliases.iter().any(|alias| other.aliases.contains(alias))
    }

    pub fn main_alias(&self) -> &str {
        &self.aliases[0]
    }
}

#[derive(Clone, Debug)]
pub struct StoreBucket {
    pub name: BucketName,
    /// The current versions, by their keys.
    pub objects: BTreeMap<String, Object>,
    /// The contents of the other versions.
    pub older: BTreeSet<Content>,
    /// Who could read a new object.
    pub readers: BTreeSet<Reader>,
    /// Its policy and its public prefixes, to be compared with those of another moment.
    pub publicity: String,
    pub has_lifecycle_rule: bool,
    /// A restored bucket has its former creator, even without that key's permissions.
    pub is_created_by_stranger: bool,
    /// Whether it has the mark of an unfinished restore.
    pub is_marked: bool,
}

impl StoreBucket {
    /// Whether a current version has this content.
    pub fn lists_content(&self, content: &Content) -> bool {
        self.objects.values().any(|object| object.content == *content)
    }

    /// The contents of all versions.
    pub fn list_contents(&self) -> impl Iterator<Item = &Content> {
        self.objects.values().map(|object| &object.content).chain(&self.older)
    }
}

#[derive(Clone, Debug)]
pub struct Store {
    pub cluster_id: String,
    pub buckets: Vec<StoreBucket>,
    /// The readers whose signatures the store accepts.
    pub signers: BTreeSet<Reader>,
    /// Whether any bucket has the mark of an unfinished restore, even one that has no name yet.
    pub has_marks: bool,
}

impl Store {
    pub fn find_bucket(&self, id: &str) -> Option<&StoreBucket> {
        self.buckets.iter().find(|bucket| bucket.name.id == id)
    }

    pub fn list_namesakes(&self, name: &BucketName) -> impl Iterator<Item = &StoreBucket> {
        self.buckets.iter().filter(move |bucket| bucket.name.matches_bucket(name))
    }

    /// The current versions.
    pub fn list_objects(&self) -> impl Iterator<Item = &Object> {
        self.buckets.iter().flat_map(|bucket| bucket.objects.values())
    }

    /// Whether any version has this content, readable or not.
    pub fn has_content(&self, content: &Content) -> bool {
        self.has_older(content) || self.list_objects().any(|it| it.content == *content)
    }

    pub fn has_older(&self, content: &Content) -> bool {
        self.buckets.iter().any(|bucket| bucket.older.contains(content))
    }

    /// Whether a GET of some key returns this content.
    pub fn serves_content(&self, content: &Content) -> bool {
        self.list_objects().any(|it| it.is_readable && it.content == *content)
    }
}

/// A running program may delete files at any time.
fn skip_missing<T>(result: io::Result<T>) -> Option<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        result => Some(result.expect("a read")),
    }
}

/// The paths of all files below a folder.
pub fn list_files(root: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in skip_missing(fs::read_dir(folder)).into_iter().flatten() {
            let entry = entry.expect("an entry");
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            if is_folder { &mut folders } else { &mut files }.push(entry.path());
        }
    }
    files
}

/// The files of a backup, by their relative paths.
pub struct Files {
    pub by_path: BTreeMap<PathBuf, Content>,
    contents: BTreeSet<Content>,
}

impl Files {
    /// Leaves out the temporary files of a killed run, unless its journal has committed them.
    pub fn read_backup(root: &Path) -> Self {
        let has_journal = root.join(".mews/journal.json").exists();
        let mut by_path = BTreeMap::new();
        for path in list_files(root) {
            let relative = path.strip_prefix(root).expect("a child");
            if (has_journal || !relative.starts_with(".mews/incoming"))
                && let Some(bytes) = skip_missing(fs::read(&path))
            {
                by_path.insert(relative.to_owned(), identify_content(&bytes));
            }
        }
        Self { contents: by_path.values().cloned().collect(), by_path }
    }

    pub fn has_content(&self, content: &Content) -> bool {
        self.contents.contains(content)
    }

    /// The files in `.mews/runs` whose names are a number and this ending, the oldest first.
    pub fn list_run_files(&self, ending: &str) -> Vec<(u64, &Path)> {
        let parse = |path: &Path| -> Option<u64> {
            path.to_str()?.strip_circumfix(".mews/runs/", ending)?.parse().ok()
        };
        self.by_path.keys().filter_map(|path| Some((parse(path)?, path.as_path()))).collect()
    }

    /// 0 without a run.
    pub fn find_last_run(&self) -> u64 {
        self.list_run_files(".json").last().map_or(0, |(number, _)| *number)
    }
}

/// The path of a run's file, relative to the backup.
pub fn locate_run_file(number: u64) -> PathBuf {
    format!(".mews/runs/{number:06}.json").into()
}

/// The file of a run, in the documented format. `None` if it is missing, or no JSON.
pub fn read_run_file(backup: &Path, number: u64) -> Option<Value> {
    serde_json::from_slice(&skip_missing(fs::read(backup.join(locate_run_file(number))))?).ok()
}

/// The store and the files of the backup, before or after a command.
pub struct Survey {
    pub store: Store,
    pub files: Files,
}
