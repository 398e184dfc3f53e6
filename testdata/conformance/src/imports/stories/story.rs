//! The stores of a story, what it remembers about them, and the steps that are no import.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::domain::digest;

use super::{
    checks::Violation,
    run::Fault,
    store::{BucketView, READER_KEYS, Reader, Store},
};
use crate::{daemon::ACCESS_KEY, seeds::Dice};

/// The buckets of the two old stores. One name occurs in both.
const BUCKET_NAMES: [[&str; 2]; 2] = [["uploads", "archive"], ["music", "archive"]];

const OBJECT_KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// How the imports read the old stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// `mews import garage`.
    WithIds,
    /// `mews import s3`, which sees neither IDs nor permissions.
    Plain,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Old,
    Cluster,
}

/// Most steps concern the bucket in focus, or its copy. One that finds nothing to act on does
/// nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Selects an old store, and one of its two buckets.
    Focus(usize, usize),
    Write(Side),
    /// Replaces the first object.
    Replace(Side),
    /// Deletes the first object.
    Delete(Side),
    /// Sets or clears the tag of the first object.
    Tag(Side, bool),
    Grant(Side),
    Revoke(Side),
    Publish(Side),
    Unpublish(Side),
    Rename(Side),
    /// Gives the bucket's name to the other bucket of its old store.
    MoveAlias,
    /// Deletes the bucket at the old store, and fills a new one with its name.
    Recreate,
    /// Replaces all objects at the old store by some with other keys, as with nightly dumps.
    Rotate,
    /// Deletes all objects but one at the old store.
    NearlyEmpty,
    ChangePort,
    /// Deletes all that clients have written to the cluster.
    RemoveProbes,
    /// Replaces the cluster by a restore of its backup, which has no origins.
    BackUpAndRestore,
    /// With these flags. `--bucket` selects the bucket in focus.
    Import(&'static [&'static str]),
    /// The same, killed at a random request, and repeated.
    KilledImport(&'static [&'static str]),
    /// The same as a step of the manual, which may only end with one of these exit codes.
    ManualImport(&'static [&'static str], &'static [i32]),
}

/// A bucket of an old store, as far as an import can tell them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub store: usize,
    number: usize,
}

pub struct OldStore {
    pub store: Store,
    /// The IDs of its two present buckets.
    pub buckets: [(String, Origin); 2],
}

pub struct Story {
    pub reading: Reading,
    pub old_stores: Vec<OldStore>,
    pub cluster: Store,
    /// An old store, and one of its buckets.
    pub focus: (usize, usize),
    /// By their ETags, the contents that were written at an old store. All others are clients'.
    pub origins: BTreeMap<String, Origin>,
    /// By their IDs, the cluster's buckets that the next import must recognise under any name.
    pub copies: BTreeMap<String, Origin>,
    /// The access that an import has given to a bucket of the cluster, and that its origin has not
    /// withdrawn since.
    pub given: BTreeSet<(String, Reader)>,
    /// The origins that the user has merged with `--overwrite`. No check concerns them any more.
    pub merged: BTreeSet<Origin>,
    pub fault: Option<Fault>,
    pub dice: Dice,
    pub log: Vec<String>,
    /// Makes contents, names and origins unique.
    counter: usize,
}

impl Story {
    pub fn begin(seed: u64, reading: Reading) -> Self {
        let mut story = Self {
            reading,
            old_stores: Vec::new(),
            cluster: Store::start(),
            focus: (0, 0),
            origins: BTreeMap::new(),
            copies: BTreeMap::new(),
            given: BTreeSet::new(),
            merged: BTreeSet::new(),
            fault: None,
            dice: Dice(seed),
            log: vec![format!("{reading:?}")],
            counter: 0,
        };
        for (position, names) in BUCKET_NAMES.into_iter().enumerate() {
            let store = Store::start();
            store.import_key(READER_KEYS[position]);
            let buckets =
                names.map(|name| (create_bucket(&store, name), story.draw_origin(position)));
            story.old_stores.push(OldStore { store, buckets });
            for slot in 0..names.len() {
                story.focus = (position, slot);
                story.fill_bucket("");
            }
        }
        story.focus = (0, 0);
        story
    }

    /// Stops at the first step that violates a property.
    pub fn play_steps(&mut self, steps: &[Step]) -> Vec<Violation> {
        for step in steps {
            self.log.push(format!("{step:?}"));
            let violations = self.play_step(*step);
            if !violations.is_empty() {
                return violations;
            }
        }
        Vec::new()
    }

    fn play_step(&mut self, step: Step) -> Vec<Violation> {
        match step {
            Step::Import(flags) => return self.check_import(flags, None),
            Step::ManualImport(flags, codes) => return self.check_import(flags, Some(codes)),
            Step::KilledImport(flags) => return self.check_killed_import(flags),
            Step::Focus(store, slot) => self.focus = (store, slot),
            Step::Write(side) => {
                let key = OBJECT_KEYS[self.dice.roll(OBJECT_KEYS.len())];
                self.write_object(side, key);
            }
            Step::Replace(side) => {
                if let Some((_, key)) = self.find_first_object(side) {
                    self.write_object(side, &key);
                }
            }
            Step::Delete(side) => {
                if let Some((id, key)) = self.find_first_object(side) {
                    self.delete_objects(side, &id, [&key]);
                }
            }
            Step::Tag(side, is_tagged) => {
                if let Some((id, key)) = self.find_first_object(side) {
                    self.select_store(side).set_tag(&id, &key, is_tagged);
                }
            }
            Step::Grant(side) => self.change_permission(side, true),
            Step::Revoke(side) => self.change_permission(side, false),
            Step::Publish(side) => self.change_policy(side, true),
            Step::Unpublish(side) => self.change_policy(side, false),
            Step::Rename(side) => drop(self.rename_bucket(side)),
            Step::MoveAlias => self.move_alias(),
            Step::Recreate => self.recreate_bucket(),
            Step::Rotate => {
                self.empty_old_bucket(0);
                let prefix = self.draw_name("dump");
                self.fill_bucket(&prefix);
            }
            Step::NearlyEmpty => self.empty_old_bucket(1),
            Step::ChangePort => {
                self.old_stores[self.focus.0].store.daemon.kill_and_restart();
                let store = self.focus.0;
                self.forget_plain_copies(|origin| origin.store == store);
            }
            Step::RemoveProbes => self.remove_probes(),
            Step::BackUpAndRestore => self.back_up_and_restore(),
        }
        Vec::new()
    }

    fn draw_name(&mut self, prefix: &str) -> String {
        self.counter += 1;
        format!("{prefix}-{}", self.counter)
    }

    fn draw_origin(&mut self, store: usize) -> Origin {
        self.counter += 1;
        Origin { store, number: self.counter }
    }

    fn select_store(&self, side: Side) -> &Store {
        match side {
            Side::Old => &self.old_stores[self.focus.0].store,
            Side::Cluster => &self.cluster,
        }
    }

    /// The ID and the origin of the bucket in focus.
    pub fn find_focus(&self) -> &(String, Origin) {
        &self.old_stores[self.focus.0].buckets[self.focus.1]
    }

    /// The bucket in focus or its copy, with its ID.
    pub fn find_bucket(&self, side: Side) -> Option<(String, BucketView)> {
        let (old_id, origin) = self.find_focus();
        self.select_store(side).list_buckets().into_iter().find(|(id, bucket)| match side {
            Side::Old => id == old_id,
            Side::Cluster => {
                self.copies.get(id) == Some(origin) || self.list_origins(bucket).contains(origin)
            }
        })
    }

    pub fn list_origins(&self, bucket: &BucketView) -> BTreeSet<Origin> {
        bucket.list_etags().filter_map(|etag| self.origins.get(etag).copied()).collect()
    }

    /// The ID of its bucket, and its key.
    fn find_first_object(&self, side: Side) -> Option<(String, String)> {
        let (id, bucket) = self.find_bucket(side)?;
        Some((id, bucket.objects.into_keys().next()?))
    }

    fn write_object(&mut self, side: Side, key: &str) {
        let Some((id, _)) = self.find_bucket(side) else { return };
        let content = self.draw_name("content");
        self.select_store(side).send_s3("PUT", &id, &format!("key={key}"), &content);
        let etag = hex::encode(digest::md5(content.as_bytes()));
        self.log.push(format!("  {key}: {etag}"));
        if side == Side::Old {
            self.origins.insert(etag, self.find_focus().1);
        }
    }

    fn fill_bucket(&mut self, prefix: &str) {
        for key in &OBJECT_KEYS[..3] {
            self.write_object(Side::Old, &format!("{prefix}{key}"));
        }
    }

    fn delete_objects<'a>(&self, side: Side, id: &str, keys: impl IntoIterator<Item = &'a String>) {
        for key in keys {
            self.select_store(side).send_s3("DELETE", id, &format!("key={key}"), "");
        }
    }

    fn empty_old_bucket(&self, kept: usize) {
        let (id, bucket) = self.find_bucket(Side::Old).expect("the bucket in focus");
        self.delete_objects(Side::Old, &id, bucket.objects.keys().skip(kept));
    }

    fn remove_probes(&self) {
        for (id, mut bucket) in self.cluster.list_buckets() {
            bucket.objects.retain(|_, object| !self.origins.contains_key(&object.etag));
            self.delete_objects(Side::Cluster, &id, bucket.objects.keys());
        }
    }

    fn change_permission(&mut self, side: Side, is_allowed: bool) {
        let key = READER_KEYS[self.focus.0];
        let Some((id, _)) = self.find_bucket(side) else { return };
        if self.reading == Reading::WithIds && self.select_store(side).has_key(key) {
            let call = if is_allowed { "AllowBucketKey" } else { "DenyBucketKey" };
            self.select_store(side).change_permissions(call, &id, key, false);
        }
        if side == Side::Old && !is_allowed {
            self.forget_given(Reader::Key(key));
        }
    }

    fn change_policy(&mut self, side: Side, is_public: bool) {
        let Some((id, bucket)) = self.find_bucket(side) else { return };
        if is_public {
            self.select_store(side).publish_by_tag(&id, &bucket.names[0]);
        } else {
            self.select_store(side).send_s3("DELETE", &id, "policy", "");
        }
        if side == Side::Old && !is_public {
            self.forget_given(Reader::Anybody);
        }
    }

    /// If the old store gives this access again, that is a new decision.
    fn forget_given(&mut self, reader: Reader) {
        let origin = self.find_focus().1;
        let copies = &self.copies;
        self.given.retain(|(id, to)| *to != reader || copies.get(id) != Some(&origin));
    }

    /// An import knows a bucket of a plain store only by its address and its name.
    fn forget_plain_copies(&mut self, has_moved: impl Fn(&Origin) -> bool) {
        if self.reading == Reading::Plain {
            self.copies.retain(|_, origin| !has_moved(origin));
            self.given.retain(|(id, _)| self.copies.contains_key(id));
        }
    }

    /// Returns the former name.
    fn rename_bucket(&mut self, side: Side) -> Option<String> {
        let (id, mut bucket) = self.find_bucket(side)?;
        let new_name = self.draw_name("renamed");
        let old_name = bucket.names.remove(0);
        self.select_store(side).change_alias("AddBucketAlias", &id, &new_name);
        self.select_store(side).change_alias("RemoveBucketAlias", &id, &old_name);
        if side == Side::Old {
            let renamed = self.find_focus().1;
            self.forget_plain_copies(|origin| *origin == renamed);
        }
        Some(old_name)
    }

    fn move_alias(&mut self) {
        // The known limit "two plain stores at one address": without IDs, the same name at the same
        // address is the same bucket.
        if self.reading == Reading::Plain {
            return;
        }
        let name = self.rename_bucket(Side::Old).expect("the bucket in focus");
        let OldStore { store, buckets } = &self.old_stores[self.focus.0];
        store.change_alias("AddBucketAlias", &buckets[1 - self.focus.1].0, &name);
    }

    fn recreate_bucket(&mut self) {
        let (id, bucket) = self.find_bucket(Side::Old).expect("the bucket in focus");
        self.forget_given(Reader::Anybody);
        let origin = match self.reading {
            Reading::WithIds => self.draw_origin(self.focus.0),
            // The same limit as for a moved alias.
            Reading::Plain => self.find_focus().1,
        };
        let OldStore { store, buckets } = &mut self.old_stores[self.focus.0];
        store.run_mews(&["bucket", "delete", &id, "--force", "--yes"]);
        buckets[self.focus.1] = (create_bucket(store, &bucket.names[0]), origin);
        self.fill_bucket("");
    }

    fn back_up_and_restore(&mut self) {
        if self.cluster.list_buckets().is_empty() {
            return;
        }
        let disk = tempfile::tempdir().expect("a folder");
        let backup = disk.path().join("backup").display().to_string();
        self.cluster.run_mews(&["backup", &backup, "--keys"]);
        self.cluster = Store::start();
        self.cluster.run_mews(&["restore", &backup, "--keys", "--allow-access", "--yes"]);
        self.copies.clear();
        self.given.clear();
    }
}

/// Returns the ID of a new bucket that an import can read.
fn create_bucket(store: &Store, name: &str) -> String {
    let id = store.create_bucket(name);
    store.change_permissions("AllowBucketKey", &id, ACCESS_KEY, true);
    id
}
