//! What one run of the backup has to contain.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use super::survey::{BucketName, Content, Files, Object, Reader, Store, StoreBucket};

/// A content that was current in its bucket during a whole run. It has two keys if it was renamed
/// meanwhile.
#[derive(Clone, Debug)]
pub struct Item {
    pub keys: Vec<String>,
    pub content: Content,
    pub modified: String,
    /// Whether the store could still serve it after the run.
    pub is_readable: bool,
    /// False if the run may have ended before it got there.
    pub is_copied: bool,
}

impl Item {
    /// Its plain file `BUCKET/KEY`, if that has the right bytes.
    pub fn find_file(&self, bucket: &BucketName, files: &Files) -> Option<PathBuf> {
        let list_paths = |alias| self.keys.iter().map(move |key| Path::new(alias).join(key));
        let mut paths = bucket.aliases.iter().flat_map(list_paths);
        paths.find(|path| files.by_path.get(path) == Some(&self.content))
    }

    pub fn is_served_by(&self, bucket: &StoreBucket) -> bool {
        let mut objects = self.keys.iter().filter_map(|key| bucket.objects.get(key));
        objects.any(|object| object.is_readable && object.content == self.content)
    }
}

#[derive(Clone, Debug)]
pub struct RunBucket {
    pub name: BucketName,
    pub items: Vec<Item>,
    /// The contents of the versions that were not current.
    pub older: BTreeSet<Content>,
    /// Who could read it before or after the run.
    pub readers: BTreeSet<Reader>,
    /// Those of [`StoreBucket`], before and after the run.
    pub publicities: BTreeSet<String>,
    pub has_lifecycle_rule: bool,
    pub is_marked: bool,
}

impl RunBucket {
    /// `new` is the same bucket after the run, unless somebody has deleted it.
    fn from_surveys(old: &StoreBucket, new: Option<&StoreBucket>) -> Self {
        let mut bucket = Self {
            name: old.name.clone(),
            items: Vec::new(),
            older: BTreeSet::new(),
            readers: old.readers.clone(),
            publicities: [old.publicity.clone()].into(),
            has_lifecycle_rule: old.has_lifecycle_rule,
            is_marked: old.is_marked,
        };
        let Some(new) = new else { return bucket };
        let added_aliases = new.name.aliases.iter().filter(|it| !old.name.aliases.contains(it));
        bucket.name.aliases.extend(added_aliases.cloned());
        bucket.readers.extend(&new.readers);
        bucket.publicities.insert(new.publicity.clone());
        bucket.older = &old.older & &new.older;
        let follow = |(key, object): (&String, &Object)| {
            let is_same = |it: &(&String, &Object)| it.1.content == object.content;
            let mut added = new.objects.iter().filter(|it| !old.objects.contains_key(it.0));
            let stayed = new.objects.get_key_value(key).filter(is_same);
            let (last_key, last) = stayed.or_else(|| added.find(is_same))?;
            let mut keys = vec![key.clone(), last_key.clone()];
            keys.dedup();
            let Object { content, modified, is_readable } = last.clone();
            Some(Item { keys, content, modified, is_readable, is_copied: true })
        };
        bucket.items = old.objects.iter().filter_map(follow).collect();
        bucket
    }

    /// The contents of all versions.
    pub fn list_contents(&self) -> impl Iterator<Item = &Content> {
        self.items.iter().map(|item| &item.content).chain(&self.older)
    }

    pub fn find_same_item(&self, item: &Item) -> Option<&Item> {
        self.items.iter().find(|it| it.keys == item.keys && it.content == item.content)
    }

    /// A store that may have lost writes replaces no object of the `previous` run by an older one.
    pub fn keep_newer_items(&mut self, previous: &Self, files: &Files) {
        for item in &mut self.items {
            let is_newer = |it: &&Item| {
                let is_known = item.modified <= it.modified || files.has_content(&item.content);
                it.keys == item.keys && is_known && it.find_file(&self.name, files).is_some()
            };
            if let Some(newer) = previous.items.iter().find(is_newer) {
                *item = newer.clone();
            }
        }
    }
}

#[derive(Clone, Debug)]
pub struct Run {
    pub number: u64,
    pub cluster_id: String,
    pub buckets: Vec<RunBucket>,
    /// Buckets of earlier runs that this one may still have, although the store did not.
    pub former: Vec<RunBucket>,
    /// The readers whose secrets it may have stored.
    pub signers: BTreeSet<Reader>,
    pub began: String,
    /// `None` if it was killed, or has filled the disk.
    pub ended: Option<String>,
    /// Whether it has taken every vanished object for deleted. It has not if it was interrupted,
    /// or if the store may have lacked objects, as after a loss or during a restore.
    pub is_conclusive: bool,
    /// Whether a restore was unfinished.
    pub has_marks: bool,
}

impl Run {
    /// Describes a complete run by the store before and after it.
    pub fn from_surveys(number: u64, before: &Store, after: &Store) -> Self {
        let describe =
            |old: &StoreBucket| RunBucket::from_surveys(old, after.find_bucket(&old.name.id));
        Self {
            number,
            cluster_id: before.cluster_id.clone(),
            buckets: before.buckets.iter().map(describe).collect(),
            former: Vec::new(),
            signers: &before.signers | &after.signers,
            began: String::new(),
            ended: None,
            is_conclusive: true,
            has_marks: before.has_marks,
        }
    }

    pub fn list_all_buckets(&self) -> impl Iterator<Item = &RunBucket> {
        self.buckets.iter().chain(&self.former)
    }

    /// The bucket that has the same folder in the backup.
    pub fn find_namesake(&self, name: &BucketName) -> Option<&RunBucket> {
        self.list_all_buckets().find(|bucket| bucket.name.shares_alias(name))
    }

    /// An interrupted run is sure to have only what it shares with the run before.
    pub fn doubt_new_items(&mut self, previous: Option<&Self>) {
        for bucket in &mut self.buckets {
            let mut earlier = previous.into_iter().flat_map(|run| &run.buckets);
            let earlier = earlier.find(|it| it.name.aliases == bucket.name.aliases);
            for item in &mut bucket.items {
                let same = earlier.and_then(|it| it.find_same_item(item));
                item.is_copied = item.keys.len() == 1 && same.is_some_and(|it| it.is_copied);
            }
            bucket.older.retain(|content| earlier.is_some_and(|it| it.older.contains(content)));
        }
    }

    pub fn inherit_vanished_buckets(&mut self, previous: &Self) {
        let vanished =
            previous.list_all_buckets().filter(|it| self.find_namesake(&it.name).is_none());
        let vanished: Vec<_> = vanished.cloned().collect();
        self.former.extend(vanished);
    }
}
