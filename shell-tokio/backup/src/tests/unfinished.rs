//! Runs while a restore into the store has not finished, or the store may lack objects otherwise.

use mews_admin_api::api::BucketCreator;

use super::*;

/// A run on the next day, while the restore of the bucket with the ID `1` is unfinished.
fn run_during_restore(bench: &mut Bench, words: &str, edit: fn(&mut BucketRecord)) -> RunReport {
    bench.day += 1;
    let mut options = RunOptions { unfinished: ["1".to_owned()].into(), ..bench.options() };
    edit(&mut options.buckets[0]);
    bench.run_with(&MemoryStore { listed: parse_objects(words), ..Default::default() }, options)
}

#[test]
fn missing_keys_and_versions_stay_until_the_restore_has_ended() {
    let mut bench = Bench::begin_short_backup("a=1 b=2,3 c=4 d=5");
    for _ in 0..5 {
        let report = run_during_restore(&mut bench, "b=2 c=4 d=6 e=7", |_| {});
        assert_eq!((report.describe_failure(), report.left_in_place), (None, 2));
        assert_eq!(bench.read_state(report.run), parse_objects("a=1 b=2,3 c=4 d=6 e=7"));
    }
    assert_eq!(bench.read_state(1), parse_objects("a=1 b=2,3 c=4 d=5"));
    let report = bench.back_up_daily("b=2 c=4 d=6 e=7", 4);
    assert_eq!(bench.read_state(report.run), parse_objects("b=2 c=4 d=6 e=7"));
    assert_eq!(bench.count_version_files(), 0);
}

#[test]
fn a_delete_marker_that_the_restore_has_yet_to_override_is_not_recorded() {
    let mut bench = Bench::begin_short_backup("a=1 b=2,-");
    let report = run_during_restore(&mut bench, "a=1,- b=2,-", |_| {});
    assert_eq!(bench.read_state(report.run), parse_objects("a=1 b=2,-"));
}

#[test]
fn a_bucket_that_the_restore_has_yet_to_create_stays() {
    let mut bench = Bench::begin_short_backup("a=1");
    bench.day += 1;
    let other = BucketRecord { id: "2".to_owned(), ..BucketRecord::default() };
    let unfinished = ["2".to_owned()].into();
    let options = RunOptions { buckets: vec![other], unfinished, ..bench.options() };
    assert_eq!(bench.run_with(&MemoryStore::default(), options).left_in_place, 1);
    assert_eq!(bench.list_files("files"), ["/a=1"]);
}

#[test]
fn an_unfinished_bucket_with_other_access_is_left_out() {
    let mut bench = Bench::begin_short_backup("a=1");
    let report = run_during_restore(&mut bench, "b=2", |it| it.public_prefixes = Some(Vec::new()));
    assert!(report.describe_failure().unwrap().contains("access") && report.is_retry_useless());
    assert_eq!(bench.read_state(report.run), parse_objects("a=1"));
    let run = Folder::open_for_reading(&bench.dir).unwrap().read_run(report.run).unwrap();
    assert_eq!(run.buckets[0].bucket.public_prefixes, None);
}

#[test]
fn kept_objects_get_no_readers_from_a_later_bucket() {
    let publish: fn(&mut BucketRecord) = |bucket| bucket.public_prefixes = Some(Vec::new());
    let reuse_name: fn(&mut BucketRecord) = |bucket| {
        bucket.id = "2".to_owned();
        let key = "stranger".to_owned();
        bucket.creator = Some(BucketCreator { access_key_id: key.clone(), name: key });
    };
    for coverage in [Coverage::Partial, Coverage::AfterLoss] {
        for edit in [publish, reuse_name] {
            let bench = Bench::begin_short_backup("private=1");
            let mut options = RunOptions { coverage, ..bench.options() };
            edit(&mut options.buckets[0]);
            let report = bench.run_with(&MemoryStore::default(), options);
            assert_eq!(report.omissions.count, 1, "{coverage:?}");
            let run = Folder::open_for_reading(&bench.dir).unwrap().read_run(report.run).unwrap();
            assert_eq!(run.buckets[0].bucket, bench.options().buckets[0], "{coverage:?}");
        }
    }
}
