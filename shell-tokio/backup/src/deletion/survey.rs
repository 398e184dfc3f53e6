//! Decides whether so much of a bucket has vanished that the backup must ask the owner.
//!
//! A *run* is one execution of the backup, and has a number. A *span* is the range of runs in which
//! a version was the current one of its key.
//!
//! An object has *vanished* if it was deleted or overwritten; ransomware does either. The present
//! state is compared with each earlier run, and not only with the last one, because one slow `rm`
//! may span several runs. For example, a bucket has 40 objects in run 1, and loses 8 before each of
//! the next three runs. No run sees a large deletion, but most objects of run 1 have vanished.
//!
//! "Most" means more than half of the objects, or more than half of the bytes: the originals of a
//! gallery may be few among their thumbnails. An object that a lifecycle rule has removed on time
//! counts among the objects of its runs, but not as vanished.
//!
//! Each bucket has two surveys. One counts the current versions, and the other all versions, of
//! which the purged ones have vanished.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    lifecycle::StoredRules,
    spans::{Span, Vanishing},
};
use crate::format::{Consent, Entry};

/// A loss is *small* if it is below both of these limits. In a small loss, overwritten objects do
/// not count, because a tiny bucket with a status file or a lock file is overwritten all the time.
const LARGE_LOSS_OBJECTS: i64 = 10;
const LARGE_LOSS_BYTES: i64 = 100 << 20;

/// A small loss raises no question if the bucket now has this many times the deleted objects, and
/// this many times the vanished bytes. An example is the test photo of a bucket that has been
/// filled since. The factor is well above 1, because ransomware leaves a new file, and perhaps a
/// ransom note, for each file that it deletes.
const GROWTH_FACTOR: i64 = 4;

/// The objects that a bucket had in one run, and what has become of them since. The numbers are
/// signed, because this type also describes the difference between two runs.
#[derive(Clone, Copy, Default)]
struct Counts {
    objects: i64,
    bytes: i64,
    /// The objects that have vanished, unless the owner has agreed to their loss, or a lifecycle
    /// rule explains it.
    vanished: i64,
    vanished_bytes: i64,
    /// The vanished objects that were deleted, and not overwritten.
    deleted: i64,
    /// The vanished objects that nobody has restored.
    missing: i64,
    /// The missing objects about which an earlier run has asked already.
    shown: i64,
    /// The *fleeting* objects: the next run has copied them, and has found them deleted before it
    /// ended. They existed at the end of no run, so they are counted for this run.
    fleeting: i64,
}

impl Counts {
    /// Adds `other` if `sign` is 1, and subtracts it if `sign` is -1.
    fn add(&mut self, other: Self, sign: i64) {
        self.objects += other.objects * sign;
        self.bytes += other.bytes * sign;
        self.vanished += other.vanished * sign;
        self.vanished_bytes += other.vanished_bytes * sign;
        self.deleted += other.deleted * sign;
        self.missing += other.missing * sign;
        self.shown += other.shown * sign;
        self.fleeting += other.fleeting * sign;
    }
}

/// Whether the owner must be asked about the objects of one run. `next` has the counts of the run
/// after it, and `present` has those of the bucket as it is now.
fn needs_answer(run: &Counts, next: &Counts, present: &Counts) -> bool {
    // The question ends by itself only when all vanished objects are back. After a partial restore,
    // the backup still has the last copies of the other objects.
    if run.missing == 0 {
        return false;
    }
    // If all objects are fleeting, the next run was the first one to see the bucket, and clients
    // deleted objects during that run. The bucket's size before the deletion then also includes the
    // objects that have survived, which only `next` counts.
    let survivors = if run.fleeting == run.objects { *next } else { Counts::default() };
    let objects = run.objects + survivors.objects;
    let bytes = run.bytes + survivors.bytes;
    if run.vanished >= LARGE_LOSS_OBJECTS || run.vanished_bytes >= LARGE_LOSS_BYTES {
        return run.vanished * 2 > objects || run.vanished_bytes * 2 > bytes;
    }
    // Growth only prevents a new question. A question that a run has shown stays until the owner
    // answers.
    let is_outgrown = run.shown == 0
        && present.objects >= run.deleted * GROWTH_FACTOR
        && present.bytes >= run.vanished_bytes * GROWTH_FACTOR;
    run.deleted * 2 > objects && !is_outgrown
}

/// A question names this many keys.
const EXAMPLES_MAX: usize = 3;

/// The keys whose latest missing content has vanished in one run.
#[derive(Default)]
struct VanishedKeys {
    count: u64,
    examples: Vec<String>,
}

/// A loss that needs the owner's answer.
pub struct Loss {
    /// The number of keys that have lost a content since `first_run`.
    pub keys: u64,
    /// A few of those keys, from the runs that have lost the most.
    pub examples: Vec<String>,
    /// The last run that has noticed a vanished object.
    pub noticed_in_run: u64,
    /// The oldest run whose objects have mostly vanished since.
    pub first_run: u64,
    /// The run that has most of the missing objects, and so is the best one to restore.
    pub restore_run: u64,
}

/// Adds up the keys of one bucket. Its memory grows with the number of runs, not of keys.
#[derive(Default)]
pub struct Survey {
    consent: Consent,
    rules: StoredRules,
    /// For each run, by how much its counts differ from those of the run before. An object is added
    /// at its first run and subtracted after its last, so a running sum gives the counts of each
    /// run.
    steps: BTreeMap<u64, Counts>,
    keys_by_run: BTreeMap<u64, VanishedKeys>,
    /// The oldest run for which the catalog has a deleted version. The file of that run may be
    /// lost.
    oldest_run: Option<u64>,
}

impl Survey {
    pub fn new(consent: Consent, rules: StoredRules) -> Self {
        Self { consent, rules, ..Self::default() }
    }

    /// Counts one key. `entries` are all its versions in the catalog, also the deleted ones, and
    /// `spans` are the spans of those that this survey counts.
    pub fn add_key(&mut self, entries: &[Entry], spans: &[Span<'_>]) {
        for gone in entries.iter().filter_map(|entry| entry.gone_in_run) {
            let last_run = gone.saturating_sub(1);
            self.oldest_run = Some(self.oldest_run.map_or(last_run, |oldest| oldest.min(last_run)));
        }
        let mut latest_loss: Option<u64> = None;
        for span in spans {
            // The backup has no copy of this version, so there is nothing to protect.
            if span.entry.content_file().is_none() {
                continue;
            }
            let existence = Counts {
                objects: 1,
                bytes: span.entry.object.size.cast_signed(),
                fleeting: span.is_fleeting().into(),
                ..Counts::default()
            };
            self.add_to_runs(existence, span.from, span.until);

            let (Some(until), Some(vanishing)) = (span.until, span.vanishing) else { continue };
            if vanishing.run <= self.consent.agreed_run {
                continue;
            }
            let loss = self.count_loss(span.entry.object.size, vanishing);
            for runs in self.rules.list_unexcused_runs(span, span.from..until, vanishing.run) {
                self.add_to_runs(loss, runs.start, Some(runs.end));
                if loss.missing > 0 {
                    latest_loss = latest_loss.max(Some(vanishing.run));
                }
            }
        }
        if let Some(run) = latest_loss {
            let keys = self.keys_by_run.entry(run).or_default();
            keys.count += 1;
            if keys.examples.len() < EXAMPLES_MAX {
                keys.examples.push(entries[0].object.key.clone());
            }
        }
    }

    /// What a vanished version of `size` bytes adds to the losses of each run that had the version.
    fn count_loss(&self, size: u64, vanishing: Vanishing) -> Counts {
        let is_missing = !vanishing.is_back;
        Counts {
            vanished: 1,
            vanished_bytes: size.cast_signed(),
            deleted: vanishing.is_deleted.into(),
            missing: is_missing.into(),
            shown: (is_missing && vanishing.run <= self.consent.shown_run).into(),
            ..Counts::default()
        }
    }

    /// Adds `counts` to each run that is at least `from`, and before `until`.
    fn add_to_runs(&mut self, counts: Counts, from: u64, until: Option<u64>) {
        self.steps.entry(from).or_default().add(counts, 1);
        if let Some(until) = until {
            self.steps.entry(until).or_default().add(counts, -1);
        }
    }

    /// The counts of each run that differs from the run before, the oldest first.
    fn list_counts(&self) -> Vec<(u64, Counts)> {
        let mut sum = Counts::default();
        let mut counts = Vec::new();
        for (run, step) in &self.steps {
            sum.add(*step, 1);
            counts.push((*run, sum));
        }
        counts
    }

    /// The verdict, once all keys are added. `first_kept` is the oldest run that has not expired,
    /// and `full_listings` are the runs that have listed the bucket to its end.
    pub fn find_loss(&self, first_kept: u64, full_listings: &BTreeSet<u64>) -> Option<Loss> {
        let (&noticed_in_run, _) = self.keys_by_run.last_key_value()?;
        // For a run that has expired, the catalog lists only the objects that have survived. The
        // counts of such a run would mislead, so the comparison begins after it.
        let oldest_complete = self.oldest_run.map_or(first_kept, |oldest| oldest.min(first_kept));
        // Each run that has lost most of its objects, with the number that are still missing.
        let mut affected: Vec<(u64, i64)> = Vec::new();
        let counts_by_run = self.list_counts();
        let (_, present) = counts_by_run.last()?;
        for &[(from, counts), (next_run, next_counts)] in counts_by_run.array_windows() {
            // These counts hold for each run in this range, and the last one stands for all. A full
            // listing is preferred, because the restore of an interrupted run exits with 1.
            let full = full_listings.range(from..next_run).next_back();
            let run = full.filter(|run| **run >= oldest_complete).map_or(next_run - 1, |run| *run);
            if run >= oldest_complete && needs_answer(&counts, &next_counts, present) {
                affected.push((run, counts.missing));
            }
        }
        let &(first_run, _) = affected.first()?;
        let &(restore_run, _) = affected.iter().max_by_key(|(_, missing)| *missing)?;
        let mut lost = Vec::from_iter(self.keys_by_run.range(first_run + 1..).map(|(_, it)| it));
        lost.sort_by_key(|keys| Reverse(keys.count));
        let keys = lost.iter().map(|keys| keys.count).sum();
        let examples = lost.iter().flat_map(|keys| &keys.examples).take(EXAMPLES_MAX);
        let examples = examples.cloned().collect();
        Some(Loss { keys, examples, noticed_in_run, first_run, restore_run })
    }
}

#[cfg(test)]
mod tests {
    use mews_admin_api::api::ObjectRecord;

    use super::*;
    use crate::deletion::spans::list_spans;

    /// The content, the first run, and the run that has found it gone. The content `-` is a delete
    /// marker, and the last number is 0 for a version that the store still has.
    type Version = (&'static str, u64, u64);

    /// Surveys a bucket with groups of keys. Each group has a number of keys, and the versions that
    /// each of them has. Returns the number of lost keys, the run to restore, and the oldest run to
    /// keep.
    fn survey_keys(groups: &[(usize, &[Version])], agreed_run: u64) -> Option<[u64; 3]> {
        survey_with_consent(groups, Consent { agreed_run, ..Consent::default() })
    }

    /// Like [`survey_keys`], for any state of the question. The content `huge` has 1 GiB, `photo`
    /// has 1 MiB, and any other has 1 byte.
    fn survey_with_consent(groups: &[(usize, &[Version])], consent: Consent) -> Option<[u64; 3]> {
        let to_entry = |&(content, first_run, end): &Version| Entry {
            object: ObjectRecord {
                etag: content.to_owned(),
                delete_marker: content == "-",
                size: match content {
                    "huge" => 1 << 30,
                    "photo" => 1 << 20,
                    _ => 1,
                },
                ..ObjectRecord::default()
            },
            first_run,
            gone_in_run: if end > 0 { Some(end) } else { None },
            file: Some("file".to_owned()),
            ..Entry::default()
        };
        let mut survey = Survey::new(consent, StoredRules::default());
        for (count, versions) in groups {
            let entries: Vec<_> = versions.iter().map(to_entry).collect();
            (0..*count).for_each(|_| survey.add_key(&entries, &list_spans(&entries)));
        }
        let loss = survey.find_loss(1, &BTreeSet::new());
        loss.map(|loss| [loss.keys, loss.restore_run, loss.first_run])
    }

    #[test]
    fn deletion_overwriting_and_delete_markers_of_most_objects_need_an_answer() {
        let deleted: &[Version] = &[("a", 1, 5)];
        for versions in [deleted, &[("b", 5, 0), ("a", 1, 5)], &[("a", 1, 0), ("-", 5, 0)]] {
            assert_eq!(survey_keys(&[(11, versions), (10, &[("a", 1, 0)])], 0), Some([11, 4, 4]));
            assert_eq!(survey_keys(&[(11, versions), (11, &[("a", 1, 0)])], 0), None);
        }
    }

    #[test]
    fn deletion_that_spans_runs_counts_as_one() {
        let groups: [(usize, &[Version]); 4] =
            [(8, &[("a", 1, 2)]), (8, &[("a", 1, 3)]), (8, &[("a", 1, 4)]), (16, &[("a", 1, 0)])];
        assert_eq!(survey_keys(&groups, 0), Some([24, 1, 1]));
    }

    #[test]
    fn bucket_that_is_emptied_during_its_first_run_needs_an_answer() {
        assert_eq!(survey_keys(&[(20, &[("a", 1, 1)])], 0), Some([20, 0, 0]));
        assert_eq!(survey_keys(&[(20, &[("a", 1, 1)]), (20, &[("a", 1, 0)])], 0), None);
    }

    #[test]
    fn tiny_bucket_needs_an_answer_if_it_is_emptied_but_not_if_it_is_overwritten() {
        assert_eq!(survey_keys(&[(1, &[("a", 1, 2)])], 0), Some([1, 1, 1]));
        assert_eq!(survey_keys(&[(1, &[("a", 1, 0), ("-", 2, 0)])], 0), Some([1, 1, 1]));
        assert_eq!(survey_keys(&[(1, &[("new", 3, 0), ("a", 1, 2)])], 0), Some([1, 1, 1]));
        assert_eq!(survey_keys(&[(1, &[("b", 2, 0), ("huge", 1, 2)])], 0), Some([1, 1, 1]));
        assert_eq!(survey_keys(&[(9, &[("b", 2, 0), ("a", 1, 2)])], 0), None);
        assert_eq!(survey_keys(&[(1, &[("a", 1, 1)]), (5, &[("a", 1, 0)])], 0), None);
    }

    #[test]
    fn most_of_the_bytes_need_an_answer_although_most_objects_stay() {
        let thumbnails: (usize, &[Version]) = (60, &[("thumbnail", 1, 0)]);
        let deleted: &[Version] = &[("photo", 1, 2)];
        assert_eq!(survey_keys(&[(30, deleted), thumbnails], 0), Some([30, 1, 1]));
        assert_eq!(survey_keys(&[(15, deleted), (15, &[("photo", 1, 0)]), thumbnails], 0), None);
        // One large file among small ones is a small loss, unless it is huge.
        assert_eq!(survey_keys(&[(1, deleted), thumbnails], 0), None);
        assert_eq!(survey_keys(&[(1, &[("huge", 1, 2)]), thumbnails], 0), Some([1, 1, 1]));
    }

    #[test]
    fn growth_excuses_only_a_small_loss_that_nobody_was_asked_about() {
        for (deleted, uploaded, shown_run, is_asked) in [
            (1, 200, 0, false),
            (1, 200, 3, true),
            // Ransomware has replaced each file, and has added a note to each.
            (5, 10, 0, true),
            (10, 2000, 0, true),
        ] {
            let groups: [(usize, &[Version]); 2] =
                [(deleted, &[("a", 1, 3)]), (uploaded, &[("b", 3, 0)])];
            let loss = survey_with_consent(&groups, Consent { shown_run, ..Consent::default() });
            assert_eq!(loss.is_some(), is_asked, "{deleted} deleted, {uploaded} uploaded");
        }
    }

    #[test]
    fn growth_in_objects_excuses_no_loss_of_most_bytes() {
        let deleted: (usize, &[Version]) = (9, &[("photo", 1, 2)]);
        assert_eq!(survey_keys(&[deleted, (36, &[("tiny", 2, 0)])], 0), Some([9, 1, 1]));
        assert_eq!(survey_keys(&[deleted, (36, &[("photo", 2, 0)])], 0), None);
    }

    #[test]
    fn question_stays_until_the_last_object_is_back() {
        let restored: &[Version] = &[("a", 3, 0), ("a", 1, 2)];
        assert_eq!(survey_keys(&[(11, restored), (1, &[("a", 1, 2)])], 0), Some([1, 1, 1]));
        assert_eq!(survey_keys(&[(11, restored), (1, &[("a", 3, 5), ("a", 1, 2)])], 0), None);
    }

    #[test]
    fn retagged_restored_and_agreed_objects_need_no_answer() {
        assert_eq!(survey_keys(&[(20, &[("a", 2, 0), ("a", 1, 2)]), (1, &[("a", 1, 2)])], 0), None);
        assert_eq!(survey_keys(&[(20, &[("a", 3, 0), ("a", 1, 2)])], 0), None);
        assert_eq!(survey_keys(&[(20, &[("a", 1, 2)])], 2), None);
        assert_eq!(survey_keys(&[(90, &[("a", 1, 2)]), (10, &[("a", 1, 3)])], 2), Some([10, 2, 2]));
    }
}
