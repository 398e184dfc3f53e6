//! Runs on a store in memory, into a real folder.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Write,
    path::{Path, PathBuf},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use mews_admin_api::api::{BucketRecord, ObjectRecord};
use mews_base::{date, time::Timestamp};
use mews_domain::digest;
use mews_golden::search;

use super::*;

mod decisions;
mod nights;
mod opening;
mod rollback;
mod selection;
mod unfinished;
mod vanished;

const DAY: u64 = 86_400_000;

/// Lets all accesses to the backup's folder fail after `last_step`, as if the process had been
/// killed.
#[derive(Default)]
pub struct KillSwitch {
    steps: AtomicU64,
    last_step: Option<u64>,
}

impl KillSwitch {
    pub fn take_step(&self) -> Result<(), BackupError> {
        let step = self.steps.fetch_add(1, Ordering::Relaxed);
        if self.last_step.is_some_and(|last| step > last) {
            Err(BackupError::ThreadsEnded)
        } else {
            Ok(())
        }
    }
}

/// The contents of the versions of each key, the oldest first. `-` is a delete marker.
type Objects = BTreeMap<String, Vec<String>>;

/// Parses a bucket such as `a=old,new b=x`: the key `a` with two versions, and `b` with one.
fn parse_objects(words: &str) -> Objects {
    let pairs = words.split_whitespace().map(|word| word.rsplit_once('=').unwrap());
    pairs.map(|(key, all)| (key.to_owned(), all.split(',').map(str::to_owned).collect())).collect()
}

/// The listing of one key. Each content is also the ID of its version.
fn to_records(key: &str, contents: &[String]) -> Vec<ObjectRecord> {
    let to_record = |content: &String| ObjectRecord {
        key: key.to_owned(),
        version_id: Some(content.clone()),
        modified: date::to_iso8601(Timestamp(1_700_000_000_000)),
        delete_marker: content == "-",
        size: if content == "-" { 0 } else { content.len() as u64 },
        etag: digest::to_hex(&digest::md5(content.as_bytes())),
        encryption: if content.starts_with("SSE") { Some(content.clone()) } else { None },
        ..ObjectRecord::default()
    };
    contents.iter().map(to_record).collect()
}

/// A store with the one bucket `files`. A content that begins with `wrong` arrives damaged.
#[derive(Default)]
struct MemoryStore {
    listed: Objects,
    /// The objects after the first listing, if a test lets the store change during a run.
    later: Option<Objects>,
    /// The key, or the ID of the bucket, that `--exclude` leaves out.
    excluded: &'static str,
    reads: Mutex<Vec<String>>,
    listings: AtomicU64,
}

impl Source for MemoryStore {
    fn list_keys<'a>(&'a self, _: &'a BucketRecord) -> KeyListing<'a> {
        let list = |(key, all): (&String, &Vec<String>)| match key.as_str() {
            "unlistable" => Err(crate::ListError::Failed("no quorum".to_owned())),
            _ => Ok(to_records(key, all)),
        };
        let is_repeated = self.listings.fetch_add(1, Ordering::Relaxed) > 0;
        let objects = match &self.later {
            Some(later) if is_repeated => later,
            Some(_) | None => &self.listed,
        };
        Box::new(objects.iter().map(list))
    }

    fn excludes_bucket(&self, bucket: &BucketRecord) -> bool {
        bucket.id == self.excluded
    }

    fn excludes_key(&self, _: &BucketRecord, key: &str) -> bool {
        key == self.excluded
    }

    fn open_reader(&self) -> Box<dyn ObjectReader + '_> {
        Box::new(self)
    }
}

impl ObjectReader for &MemoryStore {
    fn look_up_key(&mut self, _: &BucketRecord, key: &str) -> Result<Vec<ObjectRecord>, String> {
        let present = self.later.as_ref().unwrap_or(&self.listed);
        Ok(present.get(key).map_or_default(|all| to_records(key, all)))
    }

    fn list_parts(&mut self, _: &BucketRecord, _: &ObjectRecord) -> Result<Vec<u64>, ReadError> {
        Ok(Vec::new())
    }

    fn read_content(
        &mut self,
        bucket: &BucketRecord,
        version: &ObjectRecord,
        into: &mut dyn Write,
    ) -> Result<(), ReadError> {
        if !self.look_up_key(bucket, &version.key).unwrap().contains(version) {
            return Err(ReadError::Changed);
        }
        let content = version.version_id.clone().unwrap();
        self.reads.lock().unwrap().push(content.clone());
        let sent = content.replace("wrong", "WRONG");
        into.write_all(sent.as_bytes()).map_err(|error| ReadError::Unreachable(error.to_string()))
    }
}

struct Unattended;

impl Operator for Unattended {
    fn show_progress(&self, _: &RunProgress) {}

    fn confirm_decryption(&self) -> bool {
        false
    }
}

/// A backup in a temporary folder, with a clock that counts days.
struct Bench {
    _parent: tempfile::TempDir,
    dir: PathBuf,
    day: u64,
}

impl Bench {
    /// Prefers a folder in memory, because the tests make thousands of syncs.
    fn new() -> Self {
        let parent = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        Self { dir: parent.path().join("backup"), _parent: parent, day: 100 }
    }

    /// The options of an ordinary run of the bucket `files`, on the present day.
    fn options(&self) -> RunOptions {
        let global_aliases = vec!["files".to_owned()];
        RunOptions {
            buckets: vec![BucketRecord {
                id: "1".to_owned(),
                global_aliases,
                ..Default::default()
            }],
            selection: Vec::new(),
            keys: None,
            keep: None,
            clocks: vec![Timestamp(self.day * DAY)],
            threads: 2,
            rate: None,
            repairs: false,
            decrypts: false,
            omissions: Vec::new(),
            doubt: None,
            coverage: Coverage::Whole,
            unfinished: BTreeSet::new(),
            answers: Vec::new(),
        }
    }

    fn run_with(&self, store: &MemoryStore, options: RunOptions) -> RunReport {
        let mut folder = Folder::open_for_run(&self.dir, "cluster", false).unwrap();
        run_backup(&mut folder, store, options, &Unattended).unwrap()
    }

    /// Backs up the objects in `words`, which must succeed. Returns the contents that the run has
    /// fetched.
    fn back_up(&self, words: &str) -> String {
        let store = MemoryStore { listed: parse_objects(words), ..MemoryStore::default() };
        assert_eq!(self.run_with(&store, self.options()).describe_failure(), None);
        let mut reads = store.reads.into_inner().unwrap();
        reads.sort();
        reads.join(" ")
    }

    /// Backs up the same objects on each of the next `days`. Returns the last report.
    fn back_up_daily(&mut self, words: &str, days: u64) -> RunReport {
        let store = MemoryStore { listed: parse_objects(words), ..MemoryStore::default() };
        let mut report = RunReport::default();
        for _ in 0..days {
            self.day += 1;
            report = self.run_with(&store, self.options());
            assert_eq!(report.describe_failure(), None);
        }
        report
    }

    /// The first run of a backup that keeps deleted objects for two days.
    fn begin_short_backup(words: &str) -> Self {
        let bench = Self::new();
        let store = MemoryStore { listed: parse_objects(words), ..MemoryStore::default() };
        let keep = Some(Duration::from_millis(2 * DAY));
        bench.run_with(&store, RunOptions { keep, ..bench.options() });
        bench
    }

    /// The objects that a restore of this run would find.
    fn read_state(&self, run: u64) -> Objects {
        let folder = Folder::open_for_reading(&self.dir).unwrap();
        let mut objects = Objects::new();
        let mut reader = Catalog::open(&folder, "files").unwrap().read_keys("");
        while let Some(entries) = reader.next_key().unwrap() {
            for entry in entries.into_iter().filter(|entry| entry.is_in_run(run)) {
                let content = match entry.content_file() {
                    Some(file) => fs::read_to_string(folder.locate_file(file)).unwrap(),
                    None if entry.object.delete_marker => "-".to_owned(),
                    None => entry.missing.map_or_default(|_| "missing".to_owned()),
                };
                objects.entry(entry.object.key).or_default().push(content);
            }
        }
        objects
    }

    /// The files and empty folders below a path, as `path=content`.
    fn list_files(&self, below: &str) -> Vec<String> {
        fn visit(path: &Path, name: &str, found: &mut Vec<String>) {
            let Ok(children) = fs::read_dir(path) else {
                return found.extend(fs::read_to_string(path).map(|it| format!("{name}={it}")));
            };
            let before = found.len();
            for child in children.map(Result::unwrap) {
                visit(&child.path(), &format!("{name}/{}", child.file_name().display()), found);
            }
            if found.len() == before {
                found.push(format!("{name}/"));
            }
        }
        let mut found = Vec::new();
        visit(&self.dir.join(below), "", &mut found);
        found.sort();
        found
    }

    fn count_version_files(&self) -> usize {
        self.list_files(".mews/versions").iter().filter(|file| file.contains('=')).count()
    }

    fn list_damage(&self) -> Vec<String> {
        let folder = Folder::open_for_reading(&self.dir).unwrap();
        verify_backup(&folder, &mut |_| {}).unwrap().damage.texts
    }
}

#[test]
fn current_versions_are_ordinary_files_with_their_time() {
    let bench = Bench::new();
    bench.back_up("a.jpg=old,new b/c:d=x empty/= gone=y,- zero=");
    assert_eq!(bench.list_files("files"), ["/a.jpg=new", "/b/c:d=x", "/empty/", "/zero="]);
    let modified = fs::metadata(bench.dir.join("files/a.jpg")).unwrap().modified().unwrap();
    assert_eq!(modified, SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000));
}

#[test]
fn odd_keys_stay_inside_their_bucket() {
    let bench = Bench::new();
    let long = "é".repeat(300);
    let deep = "/".repeat(1000);
    let words = format!(
        "../../out=1 ../.mews/lock=2 /abs=3 a=4 a/b=5 a//b=6 .=7 dir/=8 nul\0=9 {long}=10 \
         {deep}x=11 {deep}="
    );
    bench.back_up(&words);
    assert_eq!(bench.read_state(1), parse_objects(&words));
    assert_eq!(bench.list_files("files").len(), 11);
    assert!(bench.list_files("..").iter().all(|file| file.starts_with("/backup/")));
    assert_eq!(bench.back_up(&words), "");
}

#[test]
fn symbolic_links_are_not_followed_and_foreign_files_are_kept() {
    let bench = Bench::new();
    bench.back_up("");
    let outside = bench.dir.with_file_name("outside");
    fs::create_dir(&outside).unwrap();
    std::os::unix::fs::symlink(&outside, bench.dir.join("files/link")).unwrap();
    fs::write(bench.dir.join("files/note"), "mine").unwrap();
    bench.back_up("link/a=1 note=2");
    assert_eq!(bench.read_state(2), parse_objects("link/a=1 note=2"));
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    assert_eq!(bench.list_files(".mews/found"), ["/2/files/note=mine"]);

    bench.back_up("moved/a=3");
    fs::rename(bench.dir.join("files/moved"), &outside).unwrap();
    std::os::unix::fs::symlink(&outside, bench.dir.join("files/moved")).unwrap();
    let report = bench.run_with(&MemoryStore::default(), bench.options());
    assert!(report.abort.is_none());
    assert!(report.describe_failure().unwrap().contains("files/moved/a: "));
    assert!(outside.join("a").exists());
}

#[test]
fn key_gets_its_own_name_once_that_is_free() {
    let bench = Bench::new();
    bench.back_up("a=1 d/e=2");
    bench.back_up("a/b=3 d=4");
    assert_eq!(bench.back_up("a/b=3 d=4"), "");
    assert_eq!(bench.list_files("files"), ["/a/b=3", "/d=4"]);
}

#[test]
fn folder_stays_exactly_as_long_as_its_marker_or_its_files() {
    let bench = Bench::new();
    bench.back_up("a/= a/b/c=1 d/e/f=2 g/=");
    bench.back_up("a/=");
    assert_eq!(bench.list_files("files"), ["/a/"]);
}

#[test]
fn contents_that_the_backup_has_are_not_read_again() {
    let bench = Bench::new();
    assert_eq!(bench.back_up("a=1,2 b=3"), "1 2 3");
    assert_eq!(bench.back_up("a=1,2,4"), "4");
    assert_eq!(bench.back_up("a=1 b=3"), "");
    assert_eq!(bench.list_files("files"), ["/a=1", "/b=3"]);
}

#[test]
fn deleted_contents_stay_for_thirty_days_after_the_run_that_missed_them() {
    let mut bench = Bench::new();
    bench.back_up("a=1 b=2");
    bench.day += 500;
    bench.back_up("b=3");
    bench.back_up_daily("b=3", 29);
    assert_eq!(bench.read_state(1), parse_objects("a=1 b=2"));
    // Another clock is a year ahead.
    let clocks = vec![Timestamp(bench.day * DAY), Timestamp((bench.day + 365) * DAY)];
    let store = MemoryStore { listed: parse_objects("b=3"), ..MemoryStore::default() };
    bench.run_with(&store, RunOptions { clocks, ..bench.options() });
    assert_eq!(bench.count_version_files(), 2);
    let report = bench.back_up_daily("b=3", 1);
    assert_eq!(report.expired, Expired { runs: 1, objects: 2, bytes: 2 });
    assert!(report.summarize()[0].starts_with("Expired, and deleted for good: 1 earlier run, "));
    assert_eq!((bench.count_version_files(), bench.list_damage()), (0, vec![]));
    assert_eq!(Folder::open_for_reading(&bench.dir).unwrap().list_runs().unwrap()[0], 2);
}

#[test]
fn longer_keep_is_remembered_by_runs_without_the_option() {
    let mut bench = Bench::new();
    let store = MemoryStore { listed: parse_objects("a=1 b=2"), ..MemoryStore::default() };
    bench.run_with(&store, RunOptions { keep: Some(DEFAULT_KEEP * 3), ..bench.options() });
    bench.back_up("b=2");
    bench.back_up_daily("b=2", 32);
    assert_eq!(bench.read_state(1), store.listed);
}

#[test]
fn deleted_bucket_leaves_the_files_and_stays_in_earlier_runs() {
    let bench = Bench::new();
    bench.back_up("a/b=1");
    bench.run_with(&MemoryStore::default(), RunOptions { buckets: Vec::new(), ..bench.options() });
    assert!(!bench.dir.join("files").exists());
    assert_eq!(
        (bench.read_state(1), bench.read_state(2)),
        (parse_objects("a/b=1"), Objects::new())
    );
}

#[test]
fn failed_listing_retires_nothing_behind_it() {
    let bench = Bench::new();
    bench.back_up("a=1 z=2");
    let store = MemoryStore { listed: parse_objects("b=3 unlistable="), ..MemoryStore::default() };
    let failure = bench.run_with(&store, bench.options()).describe_failure();
    assert_eq!(failure.as_deref(), Some("incomplete: bucket files: cannot list it: no quorum"));
    assert_eq!(bench.read_state(2), parse_objects("b=3 z=2"));
}

#[test]
fn key_that_changes_after_its_listing_is_copied_as_it_is_then() {
    let listed = parse_objects("a=1 b=2 c=3,4");
    let later = parse_objects("a=5 c=4,6");
    let bench = Bench::new();
    let store = MemoryStore { listed, later: Some(later.clone()), ..Default::default() };
    assert_eq!(bench.run_with(&store, bench.options()).describe_failure(), None);
    assert_eq!(bench.read_state(1), later);
    assert_eq!(bench.list_files("files"), ["/a=5", "/c=6"]);
}

#[test]
fn damaged_and_encrypted_objects_are_named_until_they_are_copied() {
    let bench = Bench::new();
    let store =
        MemoryStore { listed: parse_objects("a=1,wrong b=SSE-C c=SSE-S3"), ..Default::default() };
    let count_omissions = |decrypts| {
        bench.run_with(&store, RunOptions { decrypts, ..bench.options() }).omissions.count
    };
    assert_eq!([false, false, true, false].map(count_omissions), [3, 3, 2, 2]);
    assert_eq!(bench.read_state(4), parse_objects("a=1,missing b=missing c=SSE-S3"));
    assert_eq!(bench.list_files("files"), ["/c=SSE-S3"]);
}

#[test]
fn deleted_and_edited_files_are_copied_again_and_touched_ones_are_not() {
    let bench = Bench::new();
    bench.back_up("a=1 b=2 c=3");
    fs::remove_file(bench.dir.join("files/a")).unwrap();
    fs::write(bench.dir.join("files/b"), "x").unwrap();
    fs::write(bench.dir.join("files/c"), "3").unwrap();
    assert_eq!(bench.back_up("a=1 b=2 c=3"), "1 2");
    assert_eq!(bench.list_files("files"), ["/a=1", "/b=2", "/c=3"]);
}

#[test]
fn verification_finds_a_flipped_bit_in_any_file() {
    let bench = Bench::new();
    bench.back_up("a=1,2 b=3");
    bench.back_up("a=2");
    assert_eq!(bench.list_damage(), [""; 0]);
    let files = bench.list_files("");
    let files = files.iter().filter_map(|file| file.split_once('=').filter(|it| !it.1.is_empty()));
    for (file, content) in files {
        let path = bench.dir.join(&file[1..]);
        let mut rotten = content.as_bytes().to_vec();
        rotten[content.len() / 2] ^= 1;
        fs::write(&path, rotten).unwrap();
        assert_eq!(bench.list_damage().len(), 1, "{file}");
        fs::write(&path, content).unwrap();
    }
    fs::remove_dir_all(bench.dir.join(".mews/catalog")).unwrap();
    assert!(bench.list_damage()[0].ends_with("it lacks objects of run 2"));
}

#[test]
fn repair_replaces_rot_that_keeps_size_and_time() {
    let bench = Bench::new();
    bench.back_up("a=1 b=2");
    let path = bench.dir.join("files/a");
    let modified = fs::metadata(&path).unwrap().modified().unwrap();
    fs::write(&path, "0").unwrap();
    fs::File::open(&path).unwrap().set_modified(modified).unwrap();
    let store = MemoryStore { listed: parse_objects("a=1 b=2"), ..MemoryStore::default() };
    assert_eq!(bench.run_with(&store, RunOptions { repairs: true, ..bench.options() }).repaired, 1);
    assert_eq!(bench.list_damage(), [""; 0]);
}

#[test]
fn damaged_line_of_the_catalog_costs_only_its_version() {
    let bench = Bench::new();
    bench.back_up("a=1 b=2");
    let path = bench.dir.join(".mews/catalog/files/000001.jsonl");
    fs::write(&path, fs::read_to_string(&path).unwrap().replacen("\"a\"", "\"A\"", 1)).unwrap();
    assert_eq!(bench.read_state(1), parse_objects("b=2"));
    let store = MemoryStore { listed: parse_objects("a=1 b=2"), ..MemoryStore::default() };
    assert_eq!(bench.run_with(&store, bench.options()).omissions.count, 1);
    assert_eq!(bench.read_state(2), store.listed);
    assert_eq!(bench.list_files("files"), ["/a=1", "/b=2"]);
}

#[test]
fn lost_file_of_a_deleted_object_is_named_while_its_run_is_kept() {
    let bench = Bench::new();
    bench.back_up("a=1");
    fs::remove_file(bench.dir.join("files/a")).unwrap();
    assert_eq!(bench.run_with(&MemoryStore::default(), bench.options()).omissions.count, 1);
    let folder = Folder::open_for_reading(&bench.dir).unwrap();
    assert_eq!(verify_backup(&folder, &mut |_| {}).unwrap().omissions.count, 1);
}

#[test]
fn replaced_content_survives_the_loss_of_a_journal() {
    let bench = Bench::new();
    bench.back_up("a=1");
    let path = bench.dir.join(".mews/catalog/files/000001.jsonl");
    let segment = fs::read(&path).unwrap();
    bench.back_up("a=2");
    fs::write(&path, segment).unwrap();
    bench.back_up("a=2");
    assert_eq!([1, 3].map(|run| bench.read_state(run)), ["a=1", "a=2"].map(parse_objects));
}

#[test]
fn last_access_keys_outlive_their_run() {
    let mut bench = Bench::new();
    let keys = Some(vec![KeyRecord::default()]);
    bench.run_with(&MemoryStore::default(), RunOptions { keys: keys.clone(), ..bench.options() });
    for _ in 0..3 {
        bench.day += 40;
        bench.back_up("");
    }
    let folder = Folder::open_for_reading(&bench.dir).unwrap();
    assert_eq!((folder.list_runs().unwrap(), folder.read_keys(3).unwrap()), (vec![3, 4], keys));
}

#[test]
fn kill_at_any_step_damages_no_earlier_state_and_the_next_run_continues() {
    let many =
        |content: &str| (0..12).map(|at| format!(" m/{at}={content}{at}")).collect::<String>();
    let first = "expired=0 a=1 b=2,3 c/d=4 e=5".to_owned();
    let second = "a=1 b=2,3 c/d=4 e=5".to_owned() + &many("x");
    let third = "a=6 b=2 c=7 e=5,- f/= g=8".to_owned() + &many("y");
    for last_step in (0..).step_by(search::size(7, 1)) {
        let mut bench = Bench::new();
        let store = MemoryStore { listed: parse_objects(&first), ..MemoryStore::default() };
        let keep = Some(Duration::from_millis(DAY));
        bench.run_with(&store, RunOptions { keep, ..bench.options() });
        bench.back_up(&second);
        bench.day += 1;
        let mut folder = Folder::open_for_run(&bench.dir, "cluster", false).unwrap();
        folder.root.kill = KillSwitch { last_step: Some(last_step), ..KillSwitch::default() };
        let store = MemoryStore { listed: parse_objects(&third), ..MemoryStore::default() };
        let result = run_backup(&mut folder, &store, bench.options(), &Unattended);
        drop(folder);
        assert_eq!(bench.read_state(2), parse_objects(&second), "step {last_step}");
        assert_eq!(bench.list_damage(), [""; 0], "step {last_step}");
        bench.back_up(&third);
        bench.back_up(&third);
        assert_eq!(bench.read_state(2), parse_objects(&second), "step {last_step}");
        assert_eq!(bench.read_state(99), store.listed, "step {last_step}");
        let files = bench.list_files("files");
        assert_eq!(files[..5], ["/a=6", "/b=2", "/c=7", "/f/", "/g=8"], "step {last_step}");
        assert_eq!((files.len(), bench.count_version_files()), (17, 16), "step {last_step}");
        if result.is_ok_and(|report| report.abort.is_none()) {
            return assert!(last_step > 100);
        }
    }
}
