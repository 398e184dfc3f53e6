//! Runs after a whole bucket was deleted, renamed or replaced.

use super::*;

const PHOTOS: &str = "a=1 b=2 c=3";

fn build_store(words: &str) -> MemoryStore {
    MemoryStore { listed: parse_objects(words), ..MemoryStore::default() }
}

fn build_bucket(id: &str, aliases: &[&str]) -> BucketRecord {
    let global_aliases = aliases.iter().map(|alias| (*alias).to_owned()).collect();
    BucketRecord { id: id.to_owned(), global_aliases, ..BucketRecord::default() }
}

/// The next day's run of a store with these buckets, each of which has the objects in `words`.
fn run_next_day(
    bench: &mut Bench,
    buckets: &[BucketRecord],
    words: &str,
    answers: &[Answer],
) -> RunReport {
    bench.day += 1;
    let options =
        RunOptions { buckets: buckets.to_vec(), answers: answers.to_vec(), ..bench.options() };
    let report = bench.run_with(&build_store(words), options);
    assert_eq!(report.describe_failure(), None);
    report
}

/// The state of the bucket `files` in the file of a run.
fn find_state(bench: &Bench, run: u64) -> Option<BucketState> {
    let run = Folder::open_for_reading(&bench.dir).unwrap().read_run(run).unwrap();
    run.buckets.into_iter().find(|state| state.folder == "files")
}

#[test]
fn deleted_bucket_stays_in_the_run_that_its_question_names_after_a_kill_at_any_step() {
    let others = [build_bucket("2", &["other"])];
    for last_step in (0..).step_by(search::size(3, 1)) {
        let mut bench = Bench::begin_short_backup(PHOTOS);
        let mut folder = Folder::open_for_run(&bench.dir, "cluster", false).unwrap();
        folder.root.kill = KillSwitch { last_step: Some(last_step), ..KillSwitch::default() };
        let options = RunOptions { buckets: others.to_vec(), ..bench.options() };
        let result = run_backup(&mut folder, &build_store("d=4"), options, &Unattended);
        drop(folder);
        assert_eq!(bench.list_damage(), [""; 0], "step {last_step}");
        if bench.dir.join(".mews/runs/000002.json").exists() {
            let is_recorded = find_state(&bench, 2).is_some();
            assert!(is_recorded || bench.read_state(2).is_empty(), "step {last_step}");
            assert!(!(is_recorded && bench.dir.join("other").exists()), "step {last_step}");
        }
        for _ in 0..4 {
            let run = run_next_day(&mut bench, &others, "d=4", &[]).deletions[0].restore_run;
            let objects = find_state(&bench, run).and_then(|state| state.objects);
            assert_eq!(objects, Some(3), "step {last_step}");
            assert_eq!(bench.read_state(run), parse_objects(PHOTOS), "step {last_step}");
        }
        if result.is_ok_and(|report| report.abort.is_none()) {
            return assert!(last_step > 20);
        }
    }
}

#[test]
fn renamed_bucket_keeps_its_complete_run_while_each_copy_ends_early() {
    /// Ends each run at its first transfer, as a full disk does.
    struct FailingStore(MemoryStore);

    impl Source for FailingStore {
        fn list_keys<'a>(&'a self, bucket: &'a BucketRecord) -> KeyListing<'a> {
            self.0.list_keys(bucket)
        }

        fn open_reader(&self) -> Box<dyn ObjectReader + '_> {
            Box::new(self)
        }
    }

    impl ObjectReader for &FailingStore {
        fn look_up_key(&mut self, _: &BucketRecord, _: &str) -> Result<Vec<ObjectRecord>, String> {
            Err("down".to_owned())
        }

        fn list_parts(
            &mut self,
            _: &BucketRecord,
            _: &ObjectRecord,
        ) -> Result<Vec<u64>, ReadError> {
            Ok(Vec::new())
        }

        fn read_content(
            &mut self,
            _: &BucketRecord,
            _: &ObjectRecord,
            _: &mut dyn Write,
        ) -> Result<(), ReadError> {
            Err(ReadError::Unreachable("down".to_owned()))
        }
    }

    let mut bench = Bench::begin_short_backup(PHOTOS);
    for _ in 0..6 {
        bench.day += 1;
        let options = RunOptions { buckets: vec![build_bucket("1", &["new"])], ..bench.options() };
        let mut folder = Folder::open_for_run(&bench.dir, "cluster", false).unwrap();
        let store = FailingStore(build_store(PHOTOS));
        let report = run_backup(&mut folder, &store, options, &Unattended).unwrap();
        assert!(report.abort.is_some());
        assert_eq!(Vec::from_iter(report.deletions.iter().map(|it| it.restore_run)), [1]);
    }
    assert_eq!(find_state(&bench, 1).unwrap().objects, Some(3));
}

#[test]
fn turnover_ends_with_its_bucket_and_has_covered_only_the_earlier_deletions() {
    let turns_over = [Answer::TurnsOver("files".to_owned())];
    for successors in [vec![], vec![build_bucket("2", &["files"])]] {
        let mut bench = Bench::begin_short_backup(PHOTOS);
        let bucket = [build_bucket("1", &["files"])];
        assert_eq!(run_next_day(&mut bench, &bucket, "d=4", &turns_over).deletions, []);
        let asked = run_next_day(&mut bench, &successors, "e=5", &[]).deletions;
        assert_eq!(Vec::from_iter(asked.iter().map(|it| (it.objects, it.restore_run))), [(1, 2)]);

        let successor = [build_bucket("2", &["files"])];
        run_next_day(&mut bench, &successor, "e=5", &[Answer::ConfirmDeletion("files".to_owned())]);
        assert_eq!(run_next_day(&mut bench, &successor, "", &[]).deletions.len(), 1);
    }
}

#[test]
fn turnover_outlasts_the_new_ids_of_an_adopted_store() {
    let mut bench = Bench::begin_short_backup(PHOTOS);
    let turns_over = [Answer::TurnsOver("files".to_owned())];
    run_next_day(&mut bench, &[build_bucket("1", &["files"])], PHOTOS, &turns_over);
    drop(Folder::open_for_run(&bench.dir, "cluster", true).unwrap());
    // This run leaves the state of `files` with its former ID.
    let buckets = [build_bucket("2", &["files"]), build_bucket("3", &["other"])];
    let selection = vec!["other".to_owned()];
    let options = RunOptions { buckets: buckets.to_vec(), selection, ..bench.options() };
    bench.run_with(&MemoryStore::default(), options);
    for words in ["d=4", ""] {
        assert_eq!(run_next_day(&mut bench, &buckets[..1], words, &[]).deletions, []);
    }
}

#[test]
fn command_may_name_a_deleted_bucket_as_turning_over_for_ever() {
    for name in ["files", "second-alias", "1"] {
        let mut bench = Bench::begin_short_backup(PHOTOS);
        let turns_over = [Answer::TurnsOver(name.to_owned())];
        let bucket = build_bucket("1", &["files", "second-alias"]);
        run_next_day(&mut bench, &[bucket], PHOTOS, &turns_over);
        for _ in 0..40 {
            assert_eq!(run_next_day(&mut bench, &[], "", &turns_over).deletions, [], "{name}");
        }
        assert_eq!(bench.count_version_files(), 0);

        let successor = [build_bucket("2", &["files"])];
        run_next_day(&mut bench, &successor, PHOTOS, &[]);
        assert_eq!(run_next_day(&mut bench, &successor, "", &[]).deletions.len(), 1, "{name}");
    }
}

#[test]
fn object_that_moves_into_a_busy_bucket_is_copied_in_one_further_pass() {
    /// The key of `files` has another name in each listing. The object `moved` leaves the second
    /// bucket for `files` just before the second bucket is listed.
    #[derive(Default)]
    struct BusyStore {
        contents: MemoryStore,
        later_listings: AtomicU64,
    }

    impl Source for BusyStore {
        fn list_keys<'a>(&'a self, bucket: &'a BucketRecord) -> KeyListing<'a> {
            let mut keys = Vec::new();
            if bucket.id == "1" {
                keys.push(self.contents.listings.fetch_add(1, Ordering::Relaxed).to_string());
                let has_moved = self.later_listings.load(Ordering::Relaxed) > 0;
                keys.extend(has_moved.then(|| "moved".to_owned()));
            } else {
                self.later_listings.fetch_add(1, Ordering::Relaxed);
            }
            Box::new(keys.into_iter().map(|key| Ok(to_records(&key, &["x".to_owned()]))))
        }

        fn open_reader(&self) -> Box<dyn ObjectReader + '_> {
            self.contents.open_reader()
        }
    }

    let mut bench = Bench::new();
    let buckets = [build_bucket("1", &["files"]), build_bucket("2", &["later"])];
    run_next_day(&mut bench, &buckets[1..], "moved=x", &[]);
    let store =
        BusyStore { contents: build_store("0=x 1=x 2=x 3=x 4=x moved=x"), ..BusyStore::default() };
    let options = RunOptions { buckets: buckets.to_vec(), ..bench.options() };
    let mut folder = Folder::open_for_run(&bench.dir, "cluster", false).unwrap();
    let report = run_backup(&mut folder, &store, options, &Unattended).unwrap();
    assert_eq!((report.describe_failure(), report.progress.objects), (None, 2));
    assert_eq!(report.changing, ["files"]);
    assert_eq!(bench.list_files("files"), ["/4=x", "/moved=x"]);
}
