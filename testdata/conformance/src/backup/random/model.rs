//! What the story so far obliges the backup and a restore to.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    run::{Run, RunBucket},
    survey::{BucketName, Content, Reader, Store},
};

/// What has happened to each content, in any store.
#[derive(Default)]
pub struct History {
    /// The number of uploads before that of each content.
    pub upload_numbers: BTreeMap<Content, usize>,
    readers: BTreeMap<Content, BTreeSet<Reader>>,
}

impl History {
    pub fn add_upload(&mut self, content: Content) {
        self.upload_numbers.insert(content, self.upload_numbers.len());
    }

    pub fn add_readers(&mut self, store: &Store) {
        for bucket in store.buckets.iter().filter(|it| !it.readers.is_empty()) {
            for content in bucket.list_contents() {
                self.readers.entry(content.clone()).or_default().extend(&bucket.readers);
            }
        }
    }

    pub fn was_readable(&self, content: &Content, reader: Reader) -> bool {
        self.readers.get(content).is_some_and(|readers| readers.contains(&reader))
    }
}

/// A run has asked about a bucket, has promised to keep its objects until the owner agrees, and has
/// printed a command that restores them.
#[derive(Clone, Debug)]
pub struct Promise {
    /// The values of `--bucket` and `--at`.
    pub folder: String,
    pub run: u64,
    /// The arguments after the path of the backup.
    pub options: Vec<String>,
    /// It has only the versions that are not back yet.
    pub missing: RunBucket,
}

/// The obligations of one backup folder.
#[derive(Clone, Default)]
pub struct Model {
    pub runs: Vec<Run>,
    /// The former names of buckets that the owner has renamed during an unfinished restore.
    pub renamed_while_marked: Vec<BucketName>,
    /// For each content, the true hour of the last run that had it.
    pub last_hours: BTreeMap<Content, u64>,
    /// The contents that have vanished with most of this bucket, until the owner agrees.
    pub held: BTreeMap<Content, BucketName>,
    /// The vanished contents that the owner has given up.
    agreed: BTreeSet<Content>,
    /// The contents that a rollback has taken from the store, if the backup can notice it.
    pub rolled_back: BTreeSet<Content>,
    /// The story's count of acknowledged runs after the last one in this folder: the last that is
    /// sure to be acknowledged, and the last that may be.
    pub acknowledged: Option<u64>,
    pub perhaps_acknowledged: Option<u64>,
    /// The options of the restore that the first run after a rollback has printed.
    pub recovery: Option<Vec<String>>,
    /// The contents that the present run may erase before their time.
    pub erasable: BTreeSet<Content>,
    pub promises: Vec<Promise>,
    /// The buckets that the last run has asked about, as it has named them.
    pub questions: Vec<String>,
    /// The buckets with `--turns-over`, each with the ID of its cluster.
    pub turning: Vec<(BucketName, String)>,
    /// The objects that a run has seen without a lifecycle rule, as the alias of their bucket,
    /// their content and their time. No later rule excuses them.
    unruled: BTreeSet<(String, Content, String)>,
    /// The contents whose file or line of the catalog the world has damaged.
    pub spoiled: BTreeSet<Content>,
}

impl Model {
    pub fn turns_over(&self, bucket: &BucketName) -> bool {
        self.turning.iter().any(|(name, _)| name.matches_bucket(bucket))
    }

    /// The contents of a bucket that no lifecycle rule may remove without a question.
    fn list_protected<'a>(&self, bucket: &'a RunBucket) -> Vec<&'a Content> {
        if !bucket.has_lifecycle_rule {
            return bucket.list_contents().collect();
        }
        let alias = bucket.name.main_alias();
        let unruled = bucket.items.iter().filter(|it| {
            self.unruled.contains(&(alias.to_owned(), it.content.clone(), it.modified.clone()))
        });
        unruled.map(|item| &item.content).collect()
    }

    /// Holds what the last conclusive run had, if most of its bucket is not in `store`. A complete
    /// run since may have added to the bucket.
    ///
    /// A run may have seen a few more objects than its items. So "most" has a margin: three
    /// quarters, and one more than the ten that the manual names for overwriting. A run with a
    /// `selection` sees only the bucket with that alias.
    pub fn hold_vanished(&mut self, store: &Store, selection: Option<&String>) {
        let Some(last) = self.runs.iter().rposition(|run| run.is_conclusive) else { return };
        for bucket in &self.runs[last].buckets {
            if selection.is_some_and(|alias| !bucket.name.aliases.contains(alias)) {
                continue;
            }
            let since = self.runs[last..].iter().filter(|run| run.ended.is_some());
            let since = since.filter_map(|run| run.find_namesake(&bucket.name));
            let all: BTreeSet<_> = since.flat_map(RunBucket::list_contents).collect();
            let mut gone = self.list_protected(bucket);
            gone.retain(|content| !store.has_content(content) && !self.agreed.contains(*content));
            if gone.len() > 10 && gone.len() * 4 >= all.len() * 3 && !self.turns_over(&bucket.name)
            {
                self.held.extend(gone.into_iter().map(|it| (it.clone(), bucket.name.clone())));
            }
        }
    }

    /// The owner gives up what has vanished from the bucket with this alias.
    pub fn agree(&mut self, alias: &str, store: &Store) {
        let buckets = self.runs.iter().flat_map(|run| &run.buckets);
        for bucket in buckets.filter(|it| it.name.aliases.iter().any(|it| it == alias)) {
            self.held.retain(|_, name| !name.matches_bucket(&bucket.name));
            self.agreed.extend(bucket.list_contents().filter(|it| !store.has_content(it)).cloned());
            self.promises.retain(|it| !it.missing.name.matches_bucket(&bucket.name));
        }
    }

    /// `--turns-over` ends with its bucket. A new store has other IDs, and keeps that consent.
    pub fn end_turnovers(&mut self, store: &Store) {
        self.turning.retain(|(name, cluster_id)| {
            *cluster_id != store.cluster_id || store.find_bucket(&name.id).is_some()
        });
    }

    /// The store has gone back to a state with so many acknowledged runs. Returns whether the
    /// backup may take that for a rollback.
    pub fn hold_rolled_back(&mut self, acknowledgements: u64, store: &Store) -> bool {
        if let Some(run) = self.runs.last()
            && self.acknowledged > Some(acknowledgements)
        {
            let items = run.buckets.iter().flat_map(|it| &it.items).filter(|it| it.is_copied);
            let lacking = items.filter(|item| !store.has_content(&item.content));
            self.rolled_back.extend(lacking.map(|item| item.content.clone()));
        }
        self.perhaps_acknowledged > Some(acknowledgements)
    }

    /// Ends the obligations after a rollback, which the backup cannot notice without an
    /// acknowledged run.
    pub fn forget_acknowledgement(&mut self) {
        self.acknowledged = None;
        self.rolled_back.clear();
        self.recovery = None;
    }

    /// A content that is back may be deleted like any other.
    pub fn release_restored(&mut self, store: &Store) {
        self.held.retain(|content, _| !store.has_content(content));
        self.agreed.retain(|content| !store.has_content(content));
        self.rolled_back.retain(|content| !store.has_content(content));
        for Promise { missing, .. } in &mut self.promises {
            retain_missing(missing, store);
        }
        self.promises.retain(|it| it.missing.list_contents().next().is_some());
    }

    /// A bucket of a run, with the ID of the renamed bucket in which its restore continues.
    pub fn follow_rename(&self, mut bucket: RunBucket, store: &Store) -> RunBucket {
        let is_continued = |former: &&BucketName| {
            former.shares_alias(&bucket.name)
                && store.find_bucket(&former.id).is_some_and(|it| it.is_marked)
        };
        if let Some(former) = self.renamed_while_marked.iter().find(is_continued) {
            bucket.name.id.clone_from(&former.id);
        }
        bucket
    }

    pub fn add_run(&mut self, run: Run, hour: u64) {
        for bucket in &run.buckets {
            let copied = bucket.items.iter().filter(|item| item.is_copied);
            for content in copied.clone().map(|item| &item.content).chain(&bucket.older) {
                self.last_hours.insert(content.clone(), hour);
            }
            if !bucket.has_lifecycle_rule {
                let alias = bucket.name.main_alias();
                let seen =
                    copied.map(|it| (alias.to_owned(), it.content.clone(), it.modified.clone()));
                self.unruled.extend(seen);
            }
        }
        self.runs.push(run);
    }

    /// Gives the last run, which had `--bucket`, the other buckets of the run before.
    pub fn inherit_unselected_buckets(&mut self) {
        let [.., previous, run] = &mut self.runs[..] else { return };
        let is_left_out = |it: &&RunBucket| run.find_namesake(&it.name).is_none();
        let mut others: Vec<_> = previous.buckets.iter().filter(is_left_out).cloned().collect();
        run.inherit_vanished_buckets(previous);
        // A restore skips the former name of a renamed bucket.
        others.retain(|other| run.buckets.iter().all(|it| it.name.id != other.name.id));
        run.is_conclusive &= previous.is_conclusive;
        run.has_marks |= others.iter().any(|it| it.is_marked);
        run.buckets.extend(others);
    }

    /// Records the printed command with these `options`, which restores a `folder` as of a `run`.
    ///
    /// An inconclusive run still has objects that the store lacked by then. If the command names
    /// such a run, it must bring those back.
    pub fn add_promise(&mut self, folder: &str, run: u64, options: Vec<String>, store: &Store) {
        self.questions.push(folder.to_owned());
        if self.promises.iter().any(|it| it.options == options) {
            return;
        }
        for source in self.runs.iter().rev().filter(|it| it.number <= run) {
            let is_named = |it: &&RunBucket| it.name.aliases.iter().any(|alias| alias == folder);
            let Some(mut missing) = source.buckets.iter().find(is_named).cloned() else { continue };
            retain_missing(&mut missing, store);
            if source.is_conclusive || missing.list_contents().next().is_some() {
                missing.items.retain(|item| item.is_copied);
                if !options.iter().any(|it| it == "--to") {
                    missing.older.clear();
                }
                return self.promises.push(Promise {
                    folder: folder.to_owned(),
                    run,
                    options,
                    missing,
                });
            }
        }
    }

    /// The last run that has ended by this time. An interrupted one ends when the next one begins.
    pub fn find_run_before(&self, time: &str) -> Option<&Run> {
        let has_ended = |&(at, run): &(usize, &Run)| {
            let end = run.ended.as_ref().or(self.runs.get(at + 1).map(|next| &next.began));
            end.is_some_and(|end| end.as_str() <= time)
        };
        self.runs.iter().enumerate().rfind(has_ended).map(|(_, run)| run)
    }
}

/// Keeps the objects that are not current in the store, and the older versions that it lacks.
pub fn retain_missing(bucket: &mut RunBucket, store: &Store) {
    bucket.items.retain(|item| !store.list_objects().any(|it| it.content == item.content));
    bucket.older.retain(|content| !store.has_content(content));
}
