//! When a run deletes, repeats a bucket, or goes on after an error.

use mews_admin_api::api::BackupAnswer;

use super::*;

/// Objects for the store of a test, as ` p0=content0 p1=content1`.
fn list_photos(range: std::ops::Range<u32>) -> String {
    range.map(|at| format!(" p{at}=content{at}")).collect()
}

/// Like [`list_photos`], after a rule with `Days` has put a delete marker on each photo.
fn list_expired_photos(range: std::ops::Range<u32>) -> String {
    range.map(|at| format!(" p{at}=content{at},-")).collect()
}

/// A store with objects such as `a=old,new b=x`: the key `a` with two versions, and `b` with one.
fn build_store(words: &str) -> MemoryStore {
    MemoryStore { listed: parse_objects(words), ..MemoryStore::default() }
}

fn run_with_answer(bench: &Bench, words: &str, answer: Answer) -> RunReport {
    bench.run_with(&build_store(words), RunOptions { answers: vec![answer], ..bench.options() })
}

/// What a verification of the backup names as left out.
fn verify_omissions(bench: &Bench) -> Vec<String> {
    let folder = Folder::open_for_reading(&bench.dir).unwrap();
    verify_backup(&folder, &mut |_| {}).unwrap().omissions.texts
}

#[test]
fn emptied_bucket_stays_until_the_owner_confirms_what_was_shown() {
    let confirm = || Answer::ConfirmDeletion("files".to_owned());
    let mut bench = Bench::begin_short_backup(&list_photos(0..30));
    let early = run_with_answer(&bench, &list_photos(0..10), confirm());
    assert!(early.notes[0].contains("has no effect"));
    let report = bench.back_up_daily(&list_photos(0..10), 4);
    assert_eq!((report.deletions[0].objects, report.deletions[0].restore_run), (20, 1));
    assert_eq!(bench.read_state(1), parse_objects(&list_photos(0..30)));

    let report = run_with_answer(&bench, "", confirm());
    assert_eq!((report.expired.objects, report.deletions[0].objects), (20, 10));
    bench.back_up_daily("", 4);
    assert_eq!(bench.count_version_files(), 10);
}

#[test]
fn deleted_bucket_stays_although_the_file_of_its_run_is_lost() {
    let mut bench = Bench::begin_short_backup(&list_photos(0..10));
    fs::remove_file(bench.dir.join(".mews/runs/000001.json")).unwrap();
    for _ in 0..5 {
        bench.day += 1;
        let options = RunOptions { buckets: Vec::new(), ..bench.options() };
        assert_eq!(bench.run_with(&MemoryStore::default(), options).deletions.len(), 1);
    }
    assert_eq!(bench.count_version_files(), 10);
}

#[test]
fn answer_from_the_cluster_counts_once_and_only_for_its_disk() {
    let mut bench = Bench::begin_short_backup(&list_photos(0..10));
    let shown = bench.back_up_daily(&list_photos(10..20), 1).deletions.remove(0);
    let answer = |noticed: &str| {
        let bucket = shown.bucket.clone();
        let noticed = noticed.to_owned();
        Answer::Reported(BackupAnswer { bucket, run: shown.run, noticed, turns_over: true })
    };
    let ask = |words: &str, answer| run_with_answer(&bench, words, answer).deletions.len();
    assert_eq!(ask(&list_photos(10..20), answer("on another disk")), 1);
    assert_eq!(ask(&list_photos(20..30), answer(&shown.noticed)), 0);
    assert_eq!(ask(&list_photos(20..30), Answer::Protect("files".to_owned())), 0);
    assert_eq!(ask("", answer(&shown.noticed)), 1);
    assert_eq!(ask("", Answer::TurnsOver("files".to_owned())), 0);
}

#[test]
fn neither_a_doubtful_source_nor_a_jump_of_all_clocks_expires_anything() {
    let mut bench = Bench::begin_short_backup("a=1 b=2");
    bench.back_up("b=2");
    bench.day += 365;
    assert!(bench.back_up_daily("b=2", 1).notes[0].starts_with("The 366 days since"));
    for _ in 0..3 {
        bench.day += 1;
        let doubt = Some("data-loss".to_owned());
        bench.run_with(&build_store("b=2"), RunOptions { doubt, ..bench.options() });
    }
    assert_eq!(bench.count_version_files(), 1);
    assert_eq!(bench.back_up_daily("b=2", 1).expired.objects, 1);
}

#[test]
fn partial_source_only_adds_and_its_gaps_are_verified() {
    let bench = Bench::new();
    let export = |words: &str, omissions: &[&str]| {
        let omissions = omissions.iter().map(|text| (*text).to_owned()).collect();
        let options = RunOptions { coverage: Coverage::Partial, omissions, ..bench.options() };
        bench.run_with(&build_store(words), options)
    };
    export("a=1,2 b=3", &[]);
    assert_eq!(export("a=1 c=4", &["a node is missing"]).left_in_place, 2);
    assert_eq!(verify_omissions(&bench), ["a node is missing"]);
    let options =
        RunOptions { coverage: Coverage::Partial, buckets: Vec::new(), ..bench.options() };
    bench.run_with(&MemoryStore::default(), options);
    assert_eq!(bench.list_files("files"), ["/a=2", "/b=3", "/c=4"]);
    let earlier = ["run 2 is incomplete; repeat it for all buckets", "a node is missing"];
    assert_eq!(verify_omissions(&bench), earlier);
    export("a=1", &[]);
    assert_eq!((verify_omissions(&bench), bench.list_damage()), (vec![], vec![]));
}

#[test]
fn object_that_moves_into_a_finished_bucket_is_copied() {
    /// The object moves from `later` to `files` after the first listing of each.
    struct MovingStore(MemoryStore);

    impl Source for MovingStore {
        fn list_keys<'a>(&'a self, bucket: &'a BucketRecord) -> KeyListing<'a> {
            let has_moved = self.0.listings.fetch_add(1, Ordering::Relaxed) >= 2;
            let has_object = has_moved == (bucket.id == "1");
            let keys =
                if has_object { vec![Ok(to_records("a", &["1".to_owned()]))] } else { Vec::new() };
            Box::new(keys.into_iter())
        }

        fn open_reader(&self) -> Box<dyn ObjectReader + '_> {
            self.0.open_reader()
        }
    }

    let bench = Bench::new();
    let store = MovingStore(build_store("a=1"));
    let back_up = || {
        let mut options = bench.options();
        let global_aliases = vec!["later".to_owned()];
        let id = "2".to_owned();
        options.buckets.push(BucketRecord { id, global_aliases, ..Default::default() });
        let mut folder = Folder::open_for_run(&bench.dir, "cluster", false).unwrap();
        run_backup(&mut folder, &store, options, &Unattended).unwrap()
    };
    let report = back_up();
    assert_eq!((report.describe_failure(), report.progress.objects), (None, 1));
    assert_eq!(bench.list_files("files"), ["/a=1"]);
    let listings = store.0.listings.load(Ordering::Relaxed);
    back_up();
    assert_eq!(store.0.listings.load(Ordering::Relaxed), listings + 2);
}

#[test]
fn object_that_is_renamed_during_a_run_is_copied_and_a_quiet_bucket_is_listed_once() {
    let bench = Bench::new();
    let store = MemoryStore { later: Some(parse_objects("a=1 new=2")), ..build_store("a=1 old=2") };
    let report = bench.run_with(&store, bench.options());
    assert_eq!((report.progress.objects, report.newly_gone, report.changing.len()), (2, 0, 0));
    assert_eq!(bench.list_files("files"), ["/a=1", "/new=2"]);
    let quiet = build_store("a=1 new=2");
    bench.run_with(&quiet, bench.options());
    assert_eq!(quiet.listings.into_inner(), 1);
}

#[test]
fn bucket_that_keeps_changing_is_named_and_fails_nothing() {
    /// Its only key has another name in each listing.
    struct BusyStore(MemoryStore);

    impl Source for BusyStore {
        fn list_keys<'a>(&'a self, _: &'a BucketRecord) -> KeyListing<'a> {
            let key = self.0.listings.fetch_add(1, Ordering::Relaxed).to_string();
            Box::new(std::iter::once(Ok(to_records(&key, &["x".to_owned()]))))
        }

        fn open_reader(&self) -> Box<dyn ObjectReader + '_> {
            self.0.open_reader()
        }
    }

    let bench = Bench::new();
    let store = BusyStore(build_store("0=x 1=x 2=x 3=x"));
    let mut folder = Folder::open_for_run(&bench.dir, "cluster", false).unwrap();
    let report = run_backup(&mut folder, &store, bench.options(), &Unattended).unwrap();
    assert_eq!((report.describe_failure(), report.changing), (None, vec!["files".to_owned()]));
    assert_eq!(bench.list_files("files"), ["/3=x"]);
}

#[test]
fn unreadable_catalog_costs_only_its_bucket() {
    let bench = Bench::new();
    bench.back_up("a=1");
    fs::create_dir_all(bench.dir.join(".mews/catalog/archive/000001.jsonl")).unwrap();
    let mut options = bench.options();
    let global_aliases = vec!["archive".to_owned()];
    options.buckets.push(BucketRecord { id: "2".to_owned(), global_aliases, ..Default::default() });
    let report = bench.run_with(&build_store("a=1 b=2"), options);
    assert!(report.abort.is_none() && report.omissions.texts[0].starts_with("bucket archive: "));
    assert_eq!(bench.list_files("files"), ["/a=1", "/b=2"]);
    assert_eq!(bench.list_damage().len(), 1);
}

#[test]
fn damaged_identity_is_replaced_by_its_copy() {
    let mut bench = Bench::begin_short_backup("a=1");
    fs::write(bench.dir.join(format::IDENTITY_FILE), "rot").unwrap();
    assert!(Folder::open_for_run(&bench.dir, "other", false).is_err());
    let report = bench.back_up_daily("a=1", 1);
    assert_eq!((report.keep, report.notes.len()), (Duration::from_millis(2 * DAY), 1));
    assert_eq!(bench.list_damage(), [""; 0]);
}

#[test]
fn search_lists_each_version_with_its_state_and_file() {
    let mut bench = Bench::begin_short_backup("a=1 b=2");
    bench.back_up_daily("a=3", 1);
    let folder = Folder::open_for_reading(&bench.dir).unwrap();
    let mut found = Vec::new();
    let mut take = |it: FoundVersion| {
        let content = fs::read_to_string(it.file.unwrap()).unwrap();
        found.push((content, it.is_current, it.gone_since.is_some(), it.last_run));
    };
    assert_eq!(find_versions(&folder, &|_, key| key == "a", &mut take).unwrap().count, 0);
    assert_eq!(found, [("3".to_owned(), true, false, 2), ("1".to_owned(), false, true, 1)]);
}

/// A store in which the bucket `files` has the first objects, and any other bucket the second ones.
struct TwoBuckets(MemoryStore, MemoryStore);

impl Source for TwoBuckets {
    fn list_keys<'a>(&'a self, bucket: &'a BucketRecord) -> KeyListing<'a> {
        if bucket.id == "1" { self.0.list_keys(bucket) } else { self.1.list_keys(bucket) }
    }

    /// The second store has no object that the first one lacks.
    fn open_reader(&self) -> Box<dyn ObjectReader + '_> {
        self.0.open_reader()
    }
}

#[test]
fn open_question_holds_back_only_its_own_bucket() {
    let mut bench = Bench::begin_short_backup("a=0");
    // Each day, `files` has a new content. `test` has an object on the first day, and is then
    // emptied.
    let back_up = |bench: &mut Bench, day: u32, answers| {
        bench.day += 1;
        let words = format!("a={day}");
        let store =
            TwoBuckets(build_store(&words), build_store(if day == 1 { &words } else { "" }));
        let mut options = RunOptions { answers, ..bench.options() };
        let global_aliases = vec!["test".to_owned()];
        options.buckets.push(BucketRecord {
            id: "2".to_owned(),
            global_aliases,
            ..Default::default()
        });
        let mut folder = Folder::open_for_run(&bench.dir, "cluster", false).unwrap();
        run_backup(&mut folder, &store, options, &Unattended).unwrap()
    };
    for day in 1..10 {
        let asked: Vec<_> = back_up(&mut bench, day, Vec::new())
            .deletions
            .into_iter()
            .map(|it| it.bucket)
            .collect();
        assert_eq!(asked, if day == 1 { vec![] } else { vec!["test"] });
    }
    // The object of `test`, and the contents of `files` from the last two days.
    assert_eq!(bench.count_version_files(), 3);
    assert_eq!(bench.list_damage(), [""; 0]);
    let oldest = Folder::open_for_reading(&bench.dir).unwrap().read_run(2).unwrap();
    assert_eq!([&oldest.buckets[0].folder, &oldest.expired_buckets[0].folder], ["test", "files"]);

    back_up(&mut bench, 10, vec![Answer::ConfirmDeletion("test".to_owned())]);
    assert_eq!(bench.count_version_files(), 2);
    assert_eq!(Folder::open_for_reading(&bench.dir).unwrap().list_runs().unwrap(), [9, 10, 11]);
}

#[test]
fn lifecycle_rule_excuses_a_deletion_only_if_the_earlier_runs_have_stored_it() {
    let rule = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status><Expiration><Days>1\
                </Days></Expiration></Rule></LifecycleConfiguration>";
    for (first_run_with_rule, questions) in [(1, 0), (2, 1)] {
        // The objects of these tests are from day 19,675, so they are due.
        let mut bench = Bench { day: 20_000, ..Bench::new() };
        let mut report = RunReport::default();
        let listings = [list_photos(0..20), list_photos(0..20), list_expired_photos(0..20)];
        for (run, words) in (1..).zip(listings) {
            bench.day += 1;
            let mut options = bench.options();
            if run >= first_run_with_rule {
                options.buckets[0].settings.insert("lifecycle".to_owned(), rule.to_owned());
            }
            report = bench.run_with(&build_store(&words), options);
        }
        assert_eq!(report.deletions.len(), questions, "from run {first_run_with_rule}");
    }
}

/// The day on which the objects of [`MemoryStore`] were written.
const DAY_OF_UPLOADS: u64 = 19_675;

/// The next day's run of a bucket whose lifecycle rule has this content in its `<Expiration>`.
fn run_with_rule(bench: &mut Bench, words: &str, expiration: &str) -> RunReport {
    bench.day += 1;
    let rule = format!(
        "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>\
         <Expiration>{expiration}</Expiration></Rule></LifecycleConfiguration>"
    );
    let mut options = RunOptions { keep: Some(Duration::from_millis(4 * DAY)), ..bench.options() };
    options.buckets[0].settings.insert("lifecycle".to_owned(), rule);
    // This clock is a year ahead, which must excuse nothing.
    options.clocks.push(Timestamp((bench.day + 365) * DAY));
    bench.run_with(&build_store(words), options)
}

#[test]
fn question_stays_open_when_the_stolen_objects_would_have_become_due() {
    let mut bench = Bench { day: DAY_OF_UPLOADS, ..Bench::new() };
    run_with_rule(&mut bench, &list_photos(0..20), "<Days>4</Days>");
    for day in 2..12 {
        let report = run_with_rule(&mut bench, "", "<Days>4</Days>");
        assert_eq!(Vec::from_iter(report.deletions.iter().map(|it| it.objects)), [20], "day {day}");
    }
    assert_eq!(bench.count_version_files(), 20);
}

#[test]
fn few_early_deletions_raise_no_question_once_the_rule_has_removed_the_rest() {
    let mut bench = Bench { day: DAY_OF_UPLOADS, ..Bench::new() };
    for photos in [list_photos(0..30), list_photos(0..20), list_expired_photos(0..20)] {
        let report = run_with_rule(&mut bench, &photos, "<Days>2</Days>");
        assert_eq!(report.deletions.len(), 0);
    }
}

#[test]
fn lifecycle_rule_with_a_date_excuses_nothing() {
    let mut bench = Bench { day: 20_000, ..Bench::new() };
    let date = "<Date>2024-01-01T00:00:00Z</Date>";
    run_with_rule(&mut bench, &list_photos(0..20), date);
    assert_eq!(run_with_rule(&mut bench, &list_expired_photos(0..20), date).deletions.len(), 1);
}

#[test]
fn omission_in_an_expired_bucket_does_not_spoil_the_run_that_stays_for_a_question() {
    let mut bench = Bench::new();
    for (files, test) in [("a=1 own=SSE-C", "a=1"), ("a=1", ""), ("a=1", "")] {
        bench.day += 1;
        let store = TwoBuckets(build_store(files), build_store(test));
        let mut options = RunOptions { keep: Some(Duration::ZERO), ..bench.options() };
        let global_aliases = vec!["test".to_owned()];
        options.buckets.push(BucketRecord { id: "2".into(), global_aliases, ..Default::default() });
        let mut folder = Folder::open_for_run(&bench.dir, "cluster", false).unwrap();
        run_backup(&mut folder, &store, options, &Unattended).unwrap();
    }
    let folder = Folder::open_for_reading(&bench.dir).unwrap();
    let first = folder.read_run(1).unwrap();
    assert_eq!(first.expired_buckets[0].folder, "files");
    assert!(folder.locates_all_omissions(&first).unwrap());
}

#[test]
fn only_a_changed_access_setting_ends_the_protection_after_a_loss() {
    for (setting, left_in_place) in [("cors", 1), ("tagging", 1), ("policy", 0), ("website", 0)] {
        let bench = Bench::new();
        bench.back_up("a=1 b=2");
        let mut options = RunOptions { coverage: Coverage::AfterLoss, ..bench.options() };
        options.buckets[0].settings.insert(setting.to_owned(), "new".to_owned());
        assert_eq!(
            bench.run_with(&build_store("b=2"), options).left_in_place,
            left_in_place,
            "{setting}"
        );
    }
}

#[test]
fn excluded_keys_and_buckets_are_not_taken_for_lost() {
    let bench = Bench::new();
    let after_loss = || RunOptions { coverage: Coverage::AfterLoss, ..bench.options() };
    bench.back_up("excluded=1 lost=2");
    let store = MemoryStore { excluded: "excluded", ..MemoryStore::default() };
    assert_eq!(bench.run_with(&store, after_loss()).left_in_place, 1);
    assert_eq!(bench.list_files("files"), ["/lost=2"]);

    let store = MemoryStore { excluded: "1", ..MemoryStore::default() };
    let without_bucket = RunOptions { buckets: Vec::new(), ..after_loss() };
    assert_eq!(bench.run_with(&store, without_bucket).left_in_place, 0);
    assert!(!bench.dir.join("files").exists());
}

#[test]
fn vanished_keys_and_buckets_stay_in_place_while_the_store_reports_a_loss() {
    let bench = Bench::new();
    let after_loss = || RunOptions { coverage: Coverage::AfterLoss, ..bench.options() };
    bench.back_up("a=1 b=2");
    let report = bench.run_with(&build_store("b=3 c=4"), after_loss());
    assert_eq!(bench.list_files("files"), ["/a=1", "/b=3", "/c=4"]);
    assert_eq!(report.left_in_place, 1);
    assert!(report.describe_failure().unwrap().contains("lost data") && report.is_retry_useless());
    assert!(Folder::open_for_reading(&bench.dir).unwrap().read_run(2).unwrap().after_loss);
    assert!(!report.summarize().concat().contains("is complete"));

    let without_bucket = RunOptions { buckets: Vec::new(), ..after_loss() };
    assert_eq!(bench.run_with(&MemoryStore::default(), without_bucket).left_in_place, 3);
    assert_eq!(bench.read_state(3), parse_objects("a=1 b=3 c=4"));

    // The private object must not become a part of a run in which its bucket is public.
    let mut published = after_loss();
    published.buckets[0].public_prefixes = Some(Vec::new());
    let report = bench.run_with(&build_store("b=3 c=4 d=5"), published);
    assert_eq!(bench.list_files("files"), ["/a=1", "/b=3", "/c=4"]);
    let run = Folder::open_for_reading(&bench.dir).unwrap().read_run(report.run).unwrap();
    assert_eq!(run.buckets[0].bucket.public_prefixes, None);
}

#[test]
fn only_omissions_that_no_repetition_cures_are_lasting() {
    let bench = Bench::new();
    for (words, is_lasting) in
        [("a=1", false), ("a=SSE-C", true), ("a=SSE-C b=SSE-S3", true), ("a=SSE-C c=wrong", false)]
    {
        let report = bench.run_with(&build_store(words), bench.options());
        assert_eq!(report.is_retry_useless(), is_lasting, "{words}");
    }
}

#[test]
fn search_notices_a_lost_file_of_the_catalog() {
    let bench = Bench::new();
    bench.back_up(&list_photos(0..30));
    fs::remove_file(bench.dir.join(".mews/catalog/files/000002.jsonl")).unwrap();
    let folder = Folder::open_for_reading(&bench.dir).unwrap();
    let damage = find_versions(&folder, &|_, _| true, &mut drop).unwrap();
    assert_eq!(damage.texts, ["bucket files: its catalog lacks objects"]);
}

#[test]
fn unreadable_run_stops_the_expiry_and_fails_the_run_after_its_copies() {
    let mut bench = Bench::begin_short_backup("a=1");
    // Each access to a link to itself fails, even for root.
    let file = bench.dir.join(".mews/runs/000001.json");
    fs::remove_file(&file).unwrap();
    std::os::unix::fs::symlink(&file, &file).unwrap();
    Folder::is_backup(&file).expect_err("an error is no absence");
    let store = MemoryStore { listed: parse_objects("a=1 b=2"), ..MemoryStore::default() };
    for _ in 0..5 {
        bench.day += 1;
        let report = bench.run_with(&store, bench.options());
        assert!(report.describe_failure().unwrap().contains("000001.json"));
        assert_eq!(report.expired.runs, 0);
        assert_eq!(bench.read_state(report.run), store.listed);
    }
    fs::remove_file(&file).unwrap();
    assert!(bench.back_up_daily("a=1 b=2", 1).expired.runs > 0);
}

#[test]
fn runs_that_end_early_let_no_part_of_a_large_deletion_expire() {
    // Each listing fails after the first of twelve overwritten objects.
    let cut_short = build_store("p0=ciphertext unlistable=x");
    for (answers, kept) in [(vec![], true), (vec![Answer::TurnsOver("files".to_owned())], false)] {
        let photos: String = (1..12).map(|at| format!(" z{at}=content{at}")).collect();
        let mut bench = Bench::begin_short_backup(&format!("p0=original {photos}"));
        let mut report = RunReport::default();
        for _ in 0..5 {
            bench.day += 1;
            let options = RunOptions { answers: answers.clone(), ..bench.options() };
            report = bench.run_with(&cut_short, options);
        }
        assert_eq!(bench.count_version_files(), usize::from(kept));
        assert_eq!(report.notes.iter().any(|note| note.contains("beyond run 1")), kept);

        let encrypted = format!("p0=ciphertext {}", photos.replace("content", "ciphertext"));
        let questions = bench.back_up_daily(&encrypted, 1).deletions;
        assert_eq!(questions.first().map(|it| it.restore_run), kept.then_some(1));
    }
}
