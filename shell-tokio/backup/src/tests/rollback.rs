//! Runs after the store was rolled back.

use mews_admin_api::api::BackupResp;

use super::*;

const OLD: &str = "a=1 b=2 c=3 d=4";
/// Too little is missing in `OLD` for a question about a deletion.
const NEW: &str = "a=1 b=2 c=3 d=4,5 e=6";

/// A backup that keeps deleted objects for two days, and the store's report about it.
struct ReportedBackup {
    bench: Bench,
    reports: Vec<BackupResp>,
}

impl ReportedBackup {
    /// Backs up `OLD` and `NEW`. The store's report then returns to its state after the first run.
    fn roll_back() -> Self {
        let mut backup = Self { bench: Bench::begin_short_backup(OLD), reports: Vec::new() };
        backup.run(OLD, |_| {});
        let old_reports = backup.reports.clone();
        backup.run(NEW, |_| {});
        Self { reports: old_reports, ..backup }
    }

    /// The next day's run, with the steps of `mews backup`.
    fn run(&mut self, words: &str, edit: impl FnOnce(&mut RunOptions)) -> RunReport {
        self.bench.day += 1;
        let mut folder = Folder::open_for_run(&self.bench.dir, "cluster", false).unwrap();
        if folder.is_ahead_of(&self.reports) {
            folder.record_rollback().unwrap();
        }
        let mut options = self.bench.options();
        edit(&mut options);
        let store = MemoryStore { listed: parse_objects(words), ..MemoryStore::default() };
        let report = run_backup(&mut folder, &store, options, &Unattended).unwrap();
        self.report_run(report.describe_failure());
        folder.record_report(&self.reports[0]).unwrap();
        report
    }

    fn report_run(&mut self, failure: Option<String>) {
        let last_run = date::to_iso8601(Timestamp(self.bench.day * DAY));
        let earlier = self.reports.pop().and_then(|report| report.last_success);
        let last_success = if failure.is_none() { Some(last_run.clone()) } else { earlier };
        let name = "usb".to_owned();
        self.reports = vec![BackupResp { name, last_run, failure, last_success, ..<_>::default() }];
    }
}

#[test]
fn objects_outlast_a_rollback_a_failed_run_and_forty_days() {
    for answers in [vec![], vec![Answer::TurnsOver("files".to_owned())]] {
        let mut backup = ReportedBackup::roll_back();
        backup.bench.day += 1;
        backup.report_run(Some("its disk is not mounted".to_owned()));
        for _ in 0..40 {
            let report = backup.run(&format!("{OLD} f=7"), |it| it.answers = answers.clone());
            let failure = report.describe_failure().unwrap();
            assert!(failure.contains("`mews restore ") && failure.contains("--adopt"), "{failure}");
            assert!(report.is_retry_useless());
            assert_eq!((report.left_in_place, report.expired), (2, Expired::default()));
            assert_eq!(backup.bench.read_state(report.run), parse_objects(&format!("{NEW} f=7")));
        }
    }
}

#[test]
fn rollback_ends_only_when_a_run_over_all_buckets_finds_nothing_missing() {
    let mut backup = ReportedBackup::roll_back();
    backup.run(OLD, |_| {});
    backup.reports.clear();
    assert!(backup.run(OLD, |_| {}).is_rolled_back);
    let selective = backup.run(NEW, |it| it.selection = vec!["files".to_owned()]);
    assert!(selective.is_rolled_back);
    let unlisted = backup.run(&format!("{NEW} unlistable="), |_| {});
    assert!(unlisted.summarize().concat().contains("--adopt"));
    // The last run has not counted the objects of the bucket that is now missing.
    assert!(backup.run("", |it| it.buckets.clear()).is_rolled_back);

    let report = backup.run(NEW, |_| {});
    assert_eq!(report.describe_failure(), None);
    let run = Folder::open_for_reading(&backup.bench.dir).unwrap().read_run(report.run).unwrap();
    assert!(!run.after_loss);
    assert_eq!(backup.run(OLD, |_| {}).newly_gone, 2);
}

#[test]
fn adoption_gives_up_the_missing_objects() {
    let mut backup = ReportedBackup::roll_back();
    backup.run(OLD, |_| {});
    drop(Folder::open_for_run(&backup.bench.dir, "cluster", true).unwrap());
    let report = backup.run(OLD, |_| {});
    assert_eq!((report.describe_failure(), report.newly_gone), (None, 2));
}

#[test]
fn loss_that_the_store_has_reported_needs_no_second_answer() {
    let mut backup = ReportedBackup::roll_back();
    let report = backup.run(OLD, |it| it.coverage = Coverage::AfterLoss);
    assert!(report.describe_failure().unwrap().contains("mews fix"));
    assert_eq!(backup.run(OLD, |_| {}).describe_failure(), None);
}

#[test]
fn forgotten_report_proves_no_rollback_even_after_a_failed_run() {
    for has_failed in [false, true] {
        let mut backup = ReportedBackup::roll_back();
        backup.reports.clear();
        if has_failed {
            backup.report_run(Some("incomplete".to_owned()));
        }
        assert_eq!(backup.run(OLD, |_| {}).describe_failure(), None);
    }
}

#[test]
fn lost_version_stays_although_its_key_was_deleted_or_written_again() {
    for (listed, kept) in [("4,-", "4,5"), ("4,7", "4,5,7")] {
        let mut backup = ReportedBackup::roll_back();
        for _ in 0..5 {
            let report = backup.run(&format!("a=1 b=2 c=3 d={listed} e=6"), |_| {});
            assert!(report.describe_failure().is_some());
            assert_eq!(backup.bench.read_state(report.run)["d"].join(","), kept);
        }
    }
}

#[test]
fn version_that_was_written_and_deleted_after_a_rollback_is_copied() {
    let mut backup = ReportedBackup::roll_back();
    for _ in 0..2 {
        let report = backup.run("a=1 b=2 c=3 d=4,7,- e=6", |_| {});
        assert!(report.describe_failure().is_some());
        let mut versions = backup.bench.read_state(report.run)["d"].clone();
        assert_eq!(versions.pop().unwrap(), "-");
        // All versions of the tests have one date, which leaves their order open.
        versions.sort();
        assert_eq!(versions, ["4", "5", "7"]);
    }
}

#[test]
fn number_in_the_store_proves_a_rollback_only_below_an_acknowledged_one() {
    let bench = Bench::new();
    (0..3).for_each(|_| drop(bench.back_up("a=1")));
    let mut folder = Folder::open_for_run(&bench.dir, "cluster", false).unwrap();
    let judge = |folder: &Folder| {
        [None, Some(1), Some(2), Some(3), Some(4)].map(|it| folder.judge_last_run(it))
    };
    use Verdict::*;
    assert_eq!(judge(&folder), [Unknown, Unknown, Unknown, Unknown, SharedId]);
    folder.record_acknowledgement("id".to_owned(), 2).unwrap();
    assert_eq!(judge(&folder), [RolledBack, RolledBack, Sound, Sound, SharedId]);
    drop(folder);
    let adopted = Folder::open_for_run(&bench.dir, "other", true).unwrap();
    assert_eq!((adopted.find_id(), adopted.judge_last_run(None)), (Some("id"), Unknown));
}

#[test]
fn rollback_that_release_0_11_has_stored_goes_on() {
    let mut backup = ReportedBackup::roll_back();
    backup.run(OLD, |_| {});
    let mut folder = Folder::open_for_run(&backup.bench.dir, "cluster", false).unwrap();
    let identity = format::Identity { rolled_back: false, ..folder.identity.clone().unwrap() };
    folder.update_identity(identity).unwrap();
    drop(folder);
    backup.reports.clear();
    assert!(backup.run(OLD, |_| {}).is_rolled_back);
}

#[test]
fn advice_names_the_last_run_before_the_rollback_and_only_keys_that_it_has() {
    let mut backup = ReportedBackup::roll_back();
    for _ in 0..2 {
        let report = backup.run(OLD, |it| it.keys = Some(Vec::new()));
        let command = report.recovery.unwrap().command;
        assert!(command.ends_with("backup --at 3"), "{command}");
    }
}

#[test]
fn rollback_does_not_end_by_itself_after_a_run_that_could_not_ask_the_store() {
    let mut bench = Bench::begin_short_backup(NEW);
    let open = |bench: &Bench| Folder::open_for_run(&bench.dir, "cluster", false).unwrap();
    open(&bench).record_acknowledgement("id".to_owned(), 1).unwrap();
    // This run takes the missing objects for deleted.
    bench.back_up_daily(OLD, 1);
    open(&bench).record_rollback().unwrap();
    let store = MemoryStore { listed: parse_objects(OLD), ..MemoryStore::default() };
    for _ in 0..5 {
        bench.day += 1;
        let failure = bench.run_with(&store, bench.options()).describe_failure().unwrap();
        assert!(failure.contains("restore run 1 too"), "{failure}");
    }
    assert_eq!(bench.read_state(1), parse_objects(NEW));
}
