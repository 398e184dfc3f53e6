//! Nightly runs of a bucket whose versions have real times, and expire by its lifecycle rule.

use mews_admin_api::api::BackupDeletion;
use mews_domain::lifecycle::{ItemKind, LifecycleItem, find_due_rule};
use mews_s3::bucket::document::parse_lifecycle_rules;

use super::*;

const HOUR: u64 = DAY / 24;

const WEEK_OF_OBJECTS: &str = "<Expiration><Days>7</Days></Expiration>";
const WEEK_OF_VERSIONS: &str =
    "<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration>";
const TWELVE_OLD_VERSIONS: &str = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
     <NewerNoncurrentVersions>12</NewerNoncurrentVersions></NoncurrentVersionExpiration>";

/// The bucket `files`. The content of a version is the time of its upload.
#[derive(Default)]
struct TimedBucket {
    /// The versions of each key, the oldest first.
    keys: BTreeMap<String, Vec<ObjectRecord>>,
    is_versioned: bool,
    /// The actions of its lifecycle rule, which applies to all keys.
    actions: Option<String>,
    now: u64,
}

impl TimedBucket {
    fn add_version(&mut self, key: &str, delete_marker: bool) {
        self.now += 1;
        let modified = date::to_iso8601(Timestamp(self.now));
        let content = if delete_marker { "" } else { &modified };
        let version = ObjectRecord {
            key: key.to_owned(),
            version_id: self.is_versioned.then(|| self.now.to_string()),
            delete_marker,
            size: content.len() as u64,
            etag: digest::to_hex(&digest::md5(content.as_bytes())),
            modified: modified.clone(),
            ..ObjectRecord::default()
        };
        let versions = self.keys.entry(key.to_owned()).or_default();
        if !self.is_versioned {
            versions.clear();
        }
        if self.is_versioned || !delete_marker {
            versions.push(version);
        }
    }

    fn put(&mut self, key: &str) {
        self.add_version(key, false);
    }

    fn delete(&mut self, key: &str) {
        self.add_version(key, true);
    }

    /// Deletes all versions of a key but the newest `kept` ones.
    fn purge(&mut self, key: &str, kept: usize) {
        let versions = self.keys.get_mut(key).unwrap();
        versions.drain(..versions.len() - kept);
    }

    fn format_lifecycle(&self) -> Option<String> {
        let actions = self.actions.as_ref()?;
        Some(format!(
            "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>{actions}</Rule>\
             </LifecycleConfiguration>"
        ))
    }

    /// Does the work of the store's lifecycle job.
    fn apply_rule(&mut self) {
        let Some(document) = self.format_lifecycle() else { return };
        let rules = parse_lifecycle_rules(&document).unwrap();
        let now = Timestamp(self.now);
        let is_due = |kind, since: &ObjectRecord| {
            let since = format::parse_time(&since.modified);
            let item = LifecycleItem { kind, key: b"", size: None, tags: None, since };
            find_due_rule(&rules, &item).is_some_and(|due| due.at <= now)
        };
        let mut expired_keys = Vec::new();
        for (key, versions) in &mut self.keys {
            while let [_, next, newer @ ..] = &versions[..]
                && is_due(ItemKind::Noncurrent { newer: newer.len().try_into().unwrap() }, next)
            {
                versions.remove(0);
            }
            match &versions[..] {
                [only] if only.delete_marker => versions.clear(),
                [.., last] if !last.delete_marker && is_due(ItemKind::Current, last) => {
                    expired_keys.push(key.clone());
                }
                _ => {}
            }
        }
        expired_keys.iter().for_each(|key| self.delete(key));
    }
}

impl Source for TimedBucket {
    fn list_keys<'a>(&'a self, _: &'a BucketRecord) -> KeyListing<'a> {
        Box::new(self.keys.values().filter(|versions| !versions.is_empty()).cloned().map(Ok))
    }

    fn open_reader(&self) -> Box<dyn ObjectReader + '_> {
        Box::new(self)
    }
}

impl ObjectReader for &TimedBucket {
    fn look_up_key(&mut self, _: &BucketRecord, key: &str) -> Result<Vec<ObjectRecord>, String> {
        Ok(self.keys[key].clone())
    }

    fn list_parts(&mut self, _: &BucketRecord, _: &ObjectRecord) -> Result<Vec<u64>, ReadError> {
        Ok(Vec::new())
    }

    fn read_content(
        &mut self,
        _: &BucketRecord,
        version: &ObjectRecord,
        into: &mut dyn Write,
    ) -> Result<(), ReadError> {
        let written = into.write_all(version.modified.as_bytes());
        written.map_err(|error| ReadError::Unreachable(error.to_string()))
    }
}

struct Nights {
    bench: Bench,
    bucket: TimedBucket,
    /// The number of contents that have expired from the backup.
    expired: u64,
}

impl Nights {
    fn new(is_versioned: bool, actions: Option<&str>) -> Self {
        let bench = Bench::new();
        let actions = actions.map(str::to_owned);
        let now = bench.day * DAY + 12 * HOUR;
        let bucket = TimedBucket { is_versioned, actions, now, ..TimedBucket::default() };
        Self { bench, bucket, expired: 0 }
    }

    /// A versioned bucket with 20 versions of the key `dump`, after the first run.
    fn begin_with_history(actions: Option<&str>) -> Self {
        let mut nights = Self::new(true, actions);
        (0..20).for_each(|_| nights.bucket.put("dump"));
        assert_eq!(nights.back_up(), []);
        nights
    }

    /// Goes on to the next noon, without a run.
    fn skip_night(&mut self) {
        self.bench.day += 1;
        self.bucket.now = self.bench.day * DAY + HOUR;
        self.bucket.apply_rule();
        self.bucket.now += 11 * HOUR;
    }

    /// Goes on to the next noon, with a run at three o'clock. Returns its questions.
    fn back_up(&mut self) -> Vec<BackupDeletion> {
        self.back_up_with(Vec::new())
    }

    fn back_up_with(&mut self, answers: Vec<Answer>) -> Vec<BackupDeletion> {
        self.skip_night();
        let clocks = vec![Timestamp(self.bench.day * DAY + 3 * HOUR)];
        let mut options = RunOptions { clocks, answers, ..self.bench.options() };
        let lifecycle = self.bucket.format_lifecycle();
        options.buckets[0].settings.extend(lifecycle.map(|it| ("lifecycle".to_owned(), it)));
        let mut folder = Folder::open_for_run(&self.bench.dir, "cluster", false).unwrap();
        let report = run_backup(&mut folder, &self.bucket, options, &Unattended).unwrap();
        assert_eq!(report.describe_failure(), None);
        self.expired += report.expired.objects;
        report.deletions
    }

    /// Uses the bucket on 100 days. No run may ask, and old contents must still expire.
    fn assert_no_question(mut self, pause: u64, use_bucket: impl Fn(&mut TimedBucket, u64)) {
        for day in 0..100 {
            use_bucket(&mut self.bucket, day);
            if day % pause == 0 {
                assert_eq!(self.back_up(), [], "day {day}");
            } else {
                self.skip_night();
            }
        }
        assert!(self.expired > 0);
    }
}

fn write_logs(bucket: &mut TimedBucket, day: u64) {
    (0..3).for_each(|number| bucket.put(&format!("{day}-{number}.log")));
}

fn write_dumps(bucket: &mut TimedBucket, _: u64) {
    (0..3).for_each(|_| bucket.put("dump"));
}

#[test]
fn rule_of_seven_days_raises_no_question_in_100_nights() {
    Nights::new(false, Some(WEEK_OF_OBJECTS)).assert_no_question(1, write_logs);
}

#[test]
fn rule_that_precedes_its_objects_raises_no_question_in_100_nights() {
    let mut nights = Nights::new(true, None);
    nights.back_up();
    nights.bucket.actions = Some([WEEK_OF_OBJECTS, WEEK_OF_VERSIONS].concat());
    nights.back_up();
    nights.assert_no_question(1, write_logs);
}

#[test]
fn expiring_versions_raise_no_question_in_100_nights() {
    for actions in [WEEK_OF_VERSIONS, TWELVE_OLD_VERSIONS] {
        Nights::new(true, Some(actions)).assert_no_question(1, write_dumps);
    }
}

#[test]
fn versions_that_expire_between_two_runs_raise_no_question() {
    let actions = [WEEK_OF_OBJECTS, WEEK_OF_VERSIONS].concat().replace('7', "2");
    Nights::new(true, Some(&actions)).assert_no_question(7, |bucket, day| {
        write_dumps(bucket, day);
        (0..4).for_each(|number| bucket.put(&format!("{day}-{number}.log")));
    });
}

#[test]
fn quiet_versioned_bucket_with_deletions_and_an_undo_raises_no_question_in_100_nights() {
    let mut nights = Nights::new(true, None);
    (0..80).for_each(|number| nights.bucket.put(&number.to_string()));
    nights.back_up();
    // The rule comes after the photos, so it excuses none of them.
    nights.bucket.actions = Some(WEEK_OF_VERSIONS.to_owned());
    nights.assert_no_question(1, |bucket, day| {
        let photos = (0..12).map(|number| (day / 40 * 12 + number).to_string());
        match day {
            5 | 45 | 85 => photos.for_each(|key| bucket.delete(&key)),
            47 => photos.for_each(|key| drop(bucket.keys.get_mut(&key).unwrap().pop())),
            _ => {}
        }
    });
}

#[test]
fn rule_excuses_nothing_that_was_written_before_the_backup_saw_it() {
    for (is_versioned, actions) in [(false, WEEK_OF_OBJECTS), (true, WEEK_OF_VERSIONS)] {
        let mut nights = Nights::new(is_versioned, None);
        for number in 0..20 {
            nights.bucket.put(&if is_versioned { "dump".to_owned() } else { number.to_string() });
        }
        nights.back_up();
        nights.bucket.actions = Some(actions.replace('7', "35"));
        let questions = (0..70).filter(|_| !nights.back_up().is_empty()).count();
        assert_eq!((questions, nights.expired), (36, 0), "{actions}");
    }
}

#[test]
fn purged_history_stays_until_the_owner_agrees() {
    let mut nights = Nights::begin_with_history(None);
    nights.bucket.put("dump");
    nights.bucket.purge("dump", 1);
    for _ in 0..35 {
        let [question] = &nights.back_up()[..] else { panic!("one question") };
        let command = "mews restore DIR --bucket files --at 1 --to files-run-1";
        assert_eq!(question.format_recovery(), command);
    }
    assert_eq!(nights.bench.read_state(1)["dump"].len(), 20);
    assert_eq!(nights.back_up_with(vec![Answer::ConfirmDeletion("files".to_owned())]), []);
    assert_eq!(nights.expired, 20);
}

#[test]
fn only_a_purge_of_most_versions_that_no_rule_explains_needs_an_answer() {
    for (actions, kept, questions) in [
        (None, 10, 0),
        (None, 9, 1),
        // The versions are not yet due.
        (Some(WEEK_OF_VERSIONS), 1, 1),
        // The rule would have kept them.
        (Some(TWELVE_OLD_VERSIONS), 1, 1),
    ] {
        let mut nights = Nights::begin_with_history(actions);
        nights.bucket.purge("dump", kept);
        assert_eq!(nights.back_up().len(), questions, "{kept} with {actions:?}");
    }
}

#[test]
fn retagged_and_restored_versions_are_not_purged() {
    let mut nights = Nights::begin_with_history(None);
    let edits: [fn(&mut ObjectRecord); 2] = [
        |version| drop(version.tags.insert("state".to_owned(), "old".to_owned())),
        |version| version.version_id.as_mut().unwrap().push_str("-restored"),
    ];
    for edit in edits {
        nights.bucket.keys.values_mut().flatten().for_each(edit);
        nights.bucket.keys.get_mut("dump").unwrap().remove(0);
        assert_eq!(nights.back_up(), []);
    }
    let history = nights.bucket.keys.clone();
    nights.bucket.purge("dump", 1);
    assert_eq!(nights.back_up().len(), 1);
    nights.bucket.keys = history;
    // The two oldest versions are still missing.
    assert_eq!(nights.back_up()[0].restore_run, 1);
}

#[test]
fn purge_that_an_earlier_release_has_noticed_raises_no_question() {
    let mut nights = Nights::begin_with_history(None);
    nights.bucket.purge("dump", 1);
    nights.back_up();
    let mut folder = Folder::open_for_run(&nights.bench.dir, "cluster", false).unwrap();
    let identity = folder.identity.clone().unwrap();
    let consents = BTreeMap::new();
    folder
        .update_identity(format::Identity { purges_from_run: None, consents, ..identity })
        .unwrap();
    drop(folder);
    assert_eq!(nights.back_up(), []);
}
