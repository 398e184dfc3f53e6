//! What the test knows of the store and the backup. It comes from S3 and from plain files, never
//! from a command's words.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use mews_core::domain::digest;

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
}

#[derive(Clone, Debug)]
pub struct Object {
    pub content: Content,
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
        self.id == other.id || self.aliases.iter().any(|alias| other.aliases.contains(alias))
    }

    pub fn main_alias(&self) -> &str {
        &self.aliases[0]
    }
}

#[derive(Debug)]
pub struct StoreBucket {
    pub name: BucketName,
    pub objects: BTreeMap<String, Object>,
    /// Who could read a new object.
    pub readers: BTreeSet<Reader>,
}

impl StoreBucket {
    pub fn lists_content(&self, content: &Content) -> bool {
        self.objects.values().any(|object| object.content == *content)
    }

    pub fn serves_item(&self, item: &Item) -> bool {
        let mut objects = item.keys.iter().filter_map(|key| self.objects.get(key));
        objects.any(|object| object.is_readable && object.content == item.content)
    }
}

/// The store at one moment.
#[derive(Debug)]
pub struct Store {
    pub buckets: Vec<StoreBucket>,
}

impl Store {
    pub fn find_bucket(&self, id: &str) -> Option<&StoreBucket> {
        self.buckets.iter().find(|bucket| bucket.name.id == id)
    }

    pub fn list_namesakes(&self, name: &BucketName) -> impl Iterator<Item = &StoreBucket> {
        self.buckets.iter().filter(move |bucket| bucket.name.matches_bucket(name))
    }

    pub fn list_objects(&self) -> impl Iterator<Item = &Object> {
        self.buckets.iter().flat_map(|bucket| bucket.objects.values())
    }
}

/// A content that was in its bucket during a whole run. It has two keys if it was renamed
/// meanwhile.
#[derive(Clone, Debug)]
pub struct Item {
    pub keys: Vec<String>,
    pub content: Content,
    /// Whether the store could still serve it after the run.
    pub is_readable: bool,
}

#[derive(Clone, Debug)]
pub struct RunBucket {
    pub name: BucketName,
    pub items: Vec<Item>,
    /// Who could read it before or after the run.
    pub readers: BTreeSet<Reader>,
}

/// What a run of the backup has to copy.
#[derive(Clone, Debug)]
pub struct Run {
    pub number: u64,
    pub buckets: Vec<RunBucket>,
    /// The number of secrets that the guest had got until then.
    pub secrets: usize,
}

/// The buckets of a run, from the store before and after it.
pub fn list_run_buckets(before: &Store, after: &Store) -> Vec<RunBucket> {
    let describe = |old: &StoreBucket| {
        let mut name = old.name.clone();
        let mut readers = old.readers.clone();
        let Some(new) = after.find_bucket(&name.id) else {
            return RunBucket { name, items: Vec::new(), readers };
        };
        name.aliases.extend(new.name.aliases.iter().cloned());
        readers.extend(&new.readers);
        let follow = |(key, object): (&String, &Object)| {
            let is_same = |it: &(&String, &Object)| it.1.content == object.content;
            let mut added = new.objects.iter().filter(|it| !old.objects.contains_key(it.0));
            let stayed = new.objects.get_key_value(key).filter(is_same);
            let (last_key, last) = stayed.or_else(|| added.find(is_same))?;
            let mut keys = vec![key.clone(), last_key.clone()];
            keys.dedup();
            Some(Item { keys, content: last.content.clone(), is_readable: last.is_readable })
        };
        let items = old.objects.iter().filter_map(follow).collect();
        RunBucket { name, items, readers }
    };
    before.buckets.iter().map(describe).collect()
}

/// A running program may delete files at any time.
fn skip_missing<T>(result: io::Result<T>) -> Option<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        result => Some(result.expect("a read")),
    }
}

/// The files below a folder, by their relative paths.
pub struct Files(pub BTreeMap<PathBuf, Content>);

impl Files {
    pub fn read_folder(root: &Path) -> Self {
        let mut files = BTreeMap::new();
        let mut folders = vec![root.to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in skip_missing(fs::read_dir(folder)).into_iter().flatten() {
                let path = entry.expect("an entry").path();
                if path.is_dir() {
                    folders.push(path);
                } else if let Some(bytes) = skip_missing(fs::read(&path)) {
                    let content = identify_content(&bytes);
                    files.insert(path.strip_prefix(root).expect("a child").to_owned(), content);
                }
            }
        }
        Self(files)
    }

    pub fn has_content(&self, content: &Content) -> bool {
        self.0.values().any(|it| it == content)
    }

    /// The plain file `BUCKET/KEY` of an item, if it has the right bytes.
    pub fn find_item(&self, bucket: &BucketName, item: &Item) -> Option<PathBuf> {
        let list_paths = |alias| item.keys.iter().map(move |key| Path::new(alias).join(key));
        let mut paths = bucket.aliases.iter().flat_map(list_paths);
        paths.find(|path| self.0.get(path) == Some(&item.content))
    }

    /// The files in `.mews/runs` whose names are a number and this ending, the oldest first.
    pub fn list_run_files(&self, ending: &str) -> Vec<(u64, &Path)> {
        let parse = |path: &Path| -> Option<u64> {
            path.to_str()?.strip_circumfix(".mews/runs/", ending)?.parse().ok()
        };
        self.0.keys().filter_map(|path| Some((parse(path)?, path.as_path()))).collect()
    }
}

/// What the runs so far oblige the backup to.
#[derive(Default)]
pub struct Model {
    pub runs: Vec<Run>,
    /// For each content, the true hour of the last run that had it.
    pub last_hours: BTreeMap<Content, u64>,
    /// The contents that have vanished with most of this bucket, until the owner agrees.
    pub held: BTreeMap<Content, BucketName>,
    /// The contents whose file or line of the catalog the world has damaged.
    pub spoiled: BTreeSet<Content>,
}

impl Model {
    /// Holds what the last run had, if most of its bucket is not in `store`.
    ///
    /// A run may have seen a few more objects than its items. So "most" has a margin: three
    /// quarters, and one more than the ten that the manual names for overwriting.
    pub fn hold_vanished(&mut self, store: &Store) {
        let is_gone = |item: &&Item| !store.list_objects().any(|it| it.content == item.content);
        for bucket in self.runs.last().into_iter().flat_map(|run| &run.buckets) {
            let gone: Vec<_> = bucket.items.iter().filter(is_gone).collect();
            if gone.len() > 10 && gone.len() * 4 >= bucket.items.len() * 3 {
                self.held.extend(gone.iter().map(|it| (it.content.clone(), bucket.name.clone())));
            }
        }
    }

    /// A content that is back may be deleted like any other.
    pub fn release_restored(&mut self, store: &Store) {
        self.held.retain(|content, _| !store.list_objects().any(|it| it.content == *content));
    }

    pub fn add_run(&mut self, run: Run, hour: u64) {
        for item in run.buckets.iter().flat_map(|bucket| &bucket.items) {
            self.last_hours.insert(item.content.clone(), hour);
        }
        self.runs.push(run);
    }
}
