//! The expiry in runs with `--bucket`.

use super::*;

const ALL: &str = "a=1 b=2 c=3 d=4";
const REST: &str = "b=2 c=3 d=4";

impl Bench {
    /// The next day's run of a store whose buckets `files` and `other` both have these objects.
    fn run_for(&mut self, selection: &[&str], words: &str, keep_days: Option<u64>) -> RunReport {
        self.day += 1;
        let mut options = self.options();
        let global_aliases = vec!["other".to_owned()];
        options.buckets.push(BucketRecord { id: "2".to_owned(), global_aliases, ..<_>::default() });
        options.selection = selection.iter().map(|name| (*name).to_owned()).collect();
        options.keep = keep_days.map(|days| Duration::from_millis(days * DAY));
        let store = MemoryStore { listed: parse_objects(words), ..MemoryStore::default() };
        let report = self.run_with(&store, options);
        assert_eq!(report.describe_failure(), None);
        report
    }

    fn count_runs(&self) -> usize {
        Folder::open_for_reading(&self.dir).unwrap().list_runs().unwrap().len()
    }
}

#[test]
fn keep_for_one_bucket_erases_only_there_and_is_not_remembered() {
    let mut bench = Bench::new();
    bench.run_for(&[], ALL, None);
    bench.run_for(&[], REST, None);
    assert_eq!(bench.run_for(&["other"], REST, Some(0)).expired.objects, 1);
    for _ in 0..3 {
        let report = bench.run_for(&[], REST, None);
        assert_eq!((report.keep, report.expired), (DEFAULT_KEEP, Expired::default()));
    }
    assert_eq!(bench.read_state(1), parse_objects(ALL));
    let folder = Folder::open_for_reading(&bench.dir).unwrap();
    assert_eq!(verify_backup(&folder, &mut |_| {}).unwrap().damage, Findings::default());
}

#[test]
fn longer_keep_for_one_bucket_is_remembered() {
    let mut bench = Bench::new();
    bench.run_for(&["other"], ALL, Some(90));
    assert_eq!(bench.run_for(&[], ALL, None).keep, Duration::from_millis(90 * DAY));
}

#[test]
fn bucket_that_is_left_out_keeps_its_deleted_objects() {
    let mut bench = Bench::new();
    bench.run_for(&[], ALL, Some(2));
    bench.run_for(&[], REST, None);
    (0..6).for_each(|_| drop(bench.run_for(&["other"], REST, None)));
    assert_eq!(bench.read_state(1), parse_objects(ALL));
}

#[test]
fn runs_do_not_pile_up_for_buckets_that_take_turns_or_have_no_deleted_object() {
    // Each version of these tests has an ID, so only an empty bucket is known to have no history.
    for (turns, words) in [(["files", "other"], ALL), (["other", "other"], "")] {
        let mut bench = Bench::new();
        bench.run_for(&[], words, Some(2));
        turns.iter().cycle().take(12).for_each(|it| drop(bench.run_for(&[it], words, None)));
        assert!(bench.count_runs() <= 5, "{turns:?}: {}", bench.count_runs());
    }
}
