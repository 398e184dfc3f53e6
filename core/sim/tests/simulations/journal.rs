//! The journal under torn and lost writes: no committed transaction is lost, and none is applied
//! twice or in part.

use std::time::Duration;

use mews_core::{
    id::{BucketId, VersionId},
    seed::Seed,
    store::{
        Batch, Op, Snapshot, StoreError, Table,
        apply::DeletionDelays,
        journal::{self, SyncPolicy},
        redb::{Db, JournalReplay},
    },
    table::{
        encode, key,
        object::{Content, Meta, ObjectRow},
    },
    time::{Stamp, Timestamp},
};
use mews_sim::{
    database::{Database, DatabaseDisk, Engine, JOURNAL_SIZE},
    disk_image::DiskImage,
};

use crate::search;

const BUCKET: BucketId = BucketId([5; 16]);
const DELAYS: DeletionDelays = DeletionDelays { block: Duration::ZERO, tombstone: Duration::ZERO };

/// Writes the object with this number. Objects are counted, so that a batch applied twice, or in
/// part, is noticed.
fn build_put(number: u64) -> Batch {
    let version = VersionId::new(Stamp(number + 1), [1; 8]);
    let value = encode(&ObjectRow::new(version, Content::Inline(Meta::default())));
    let key = key::object(BUCKET, 0, format!("{number:06}").as_bytes());
    let inline = Some(vec![b'x'; 300].into());
    Batch::new(Timestamp(1), vec![Op::Merge { table: Table::Object, key, value, inline }])
}

fn open_db(disk_image: &DiskImage) -> Db {
    Db::open(disk_image.open(), 1 << 20, DELAYS).expect("the database opens")
}

/// Replays the journal, and begins the next one.
fn try_boot_db(database_disk: &DatabaseDisk) -> Result<Database, String> {
    let db = database_disk.open(DELAYS)?;
    let Database::Redb(redb) = &db else { unreachable!("the engine is redb") };
    redb.end_journal().map_err(|error| error.to_string())?;
    database_disk.begin_journal(redb, JOURNAL_SIZE)?;
    Ok(db)
}

fn boot_db(database_disk: &DatabaseDisk) -> Database {
    try_boot_db(database_disk).expect("it starts")
}

fn read_counter(rows: &dyn Snapshot) -> Result<Option<Vec<u8>>, StoreError> {
    let mut counter = rows.cursor(Table::Counter, &[], None)?;
    Ok(counter.advance()?.then(|| counter.value().as_wire().to_vec()))
}

/// The number of objects. Checks that there are no gaps, and that the counter is right.
fn count_and_check_objects(db: &Database) -> u64 {
    let look = |rows: &dyn Snapshot| {
        let count = rows.count(Table::Object)?;
        for number in 0..count {
            let key = key::object(BUCKET, 0, format!("{number:06}").as_bytes());
            assert!(rows.get(Table::Object, &key)?.is_some(), "{number} of {count}");
        }
        assert_eq!(rows.count(Table::Inline)?, count);
        Ok((count, read_counter(rows)?))
    };
    let (count, counted) = db.read(look).expect("readable");
    // Compares the counter with that of a database which was never killed.
    let never = open_db(&DiskImage::default());
    never.commit(&(0..count).map(build_put).collect::<Vec<_>>()).expect("committed");
    assert_eq!(counted, read_counter(&never.snapshot().expect("a snapshot")).expect("readable"));
    count
}

/// Commits groups until the disk fails, at most 30, and ticks before some. Returns the number of
/// objects committed, and of those in the group that failed.
fn commit_until_failure(db: &Database, mut done: u64, seed: &mut Seed) -> (u64, u64) {
    let Database::Redb(redb) = db else { unreachable!("the engine is redb") };
    for round in 0..30 {
        if round % 4 == 1 && round < 20 && redb.tick_journal(u64::MAX).is_err() {
            assert!(db.commit(&[build_put(done)]).is_err(), "nothing follows a failed write");
            return (done, 1);
        }
        let group: Vec<Batch> = (0..=seed.below(3)).map(|more| build_put(done + more)).collect();
        if db.commit(&group).is_err() {
            return (done, group.len() as u64);
        }
        done += group.len() as u64;
    }
    (done, 0)
}

/// Fails the power at this step of a run that makes several checkpoints, and then while the store
/// starts again. The second run writes records with the same numbers over the remains of the first.
fn fail_power_at(step: u64) -> bool {
    let mut seed = Seed::new([u8::try_from(step % 251).expect("small"); 32]);
    let database_disk = DatabaseDisk::new(Engine::Redb);
    let disk_image = &database_disk.disk_image;
    let mut done = 0;
    let mut failed = true;
    for _ in 0..2 {
        let db = boot_db(&database_disk);
        assert_eq!(count_and_check_objects(&db), done);
        disk_image.stop_at(disk_image.steps() + step);
        let (committed, open) = commit_until_failure(&db, done, &mut seed);
        failed = open > 0;
        disk_image.crash(&mut seed);
        drop(db);
        disk_image.stop_at(disk_image.steps() + seed.below(40));
        let interrupted = try_boot_db(&database_disk);
        disk_image.crash(&mut seed);
        drop(interrupted);
        let left = count_and_check_objects(&boot_db(&database_disk));
        assert!(left == committed || left == committed + open, "{committed} + {open}, {left} left");
        done = left;
        disk_image.kill();
    }
    failed
}

#[test]
fn a_power_failure_at_any_step_loses_nothing() {
    let stride = search::size(11, 1);
    let steps = (0..10_000).step_by(stride).take_while(|step| fail_power_at(*step)).count();
    assert!(steps * stride > 100, "only {steps} steps");
}

#[test]
fn unsynced_journal_survives_a_kill_but_loses_its_tail_on_power_failure() {
    let mut lost = 0;
    let mut replayed = 0;
    for number in 0..search::size(3, 25) {
        let mut seed = Seed::new([number; 32]);
        let mut database_disk = DatabaseDisk::new(Engine::Redb);
        database_disk.skips_journal_sync = true;
        let mut done = 0;
        for _ in 0..4 {
            let db = boot_db(&database_disk);
            let (synced, _) = commit_until_failure(&db, done, &mut seed);
            let Database::Redb(redb) = &db else { unreachable!("the engine is redb") };
            redb.tick_journal(u64::MAX).expect("the disk works");
            (done, _) = commit_until_failure(&db, synced, &mut seed);
            let power = seed.below(2) == 0;
            if power {
                database_disk.disk_image.crash(&mut seed);
            } else {
                database_disk.disk_image.kill();
            }
            drop(db);
            let left = count_and_check_objects(&boot_db(&database_disk));
            if power {
                assert!((synced..=done).contains(&left), "{synced} <= {left} <= {done}");
                lost += done - left;
            } else {
                assert_eq!(left, done, "seed {number}");
                replayed += done - synced;
            }
            done = left;
            database_disk.disk_image.kill();
        }
    }
    assert!(
        search::is_quick() || (lost > 20 && replayed > 20),
        "nothing was tried: {lost} lost, {replayed} replayed"
    );
}

/// A database with a journal of one record, which follows a checkpoint.
fn db_with_one_record() -> (Db, DiskImage) {
    let disk_image = DiskImage::default();
    let db = open_db(&disk_image);
    let run = [1; 16];
    let file = disk_image
        .replace_journal(journal::empty_journal(&run, SyncPolicy::EachRecord, 64 << 10))
        .expect("it works");
    db.begin_journal(file, run, SyncPolicy::EachRecord).expect("the database is fine");
    db.commit(&[build_put(0)]).expect("committed");
    db.checkpoint().expect("the disk works");
    db.commit(&[build_put(1)]).expect("committed");
    (db, disk_image)
}

fn count_objects(db: &Db) -> u64 {
    db.snapshot().expect("a snapshot").count(Table::Object).expect("readable")
}

#[test]
fn journal_of_another_database_is_not_replayed() {
    let (_db, disk_image) = db_with_one_record();
    let journal = disk_image.journal();
    let left = || Some(journal::parse_journal(&journal, "").expect("it has a header"));
    let other = open_db(&DiskImage::default());
    assert_eq!(other.replay(left()), Ok(JournalReplay::Foreign));
    assert_eq!(count_objects(&other), 0);
    disk_image.kill();
    let db = open_db(&disk_image);
    assert_eq!(db.replay(None), Ok(JournalReplay::Missing));
    for replayed in [1, 0] {
        let records = JournalReplay::Records { count: replayed, is_complete: true };
        assert_eq!(db.replay(left()), Ok(records));
        assert_eq!(count_objects(&db), 2);
    }
    db.end_journal().expect("the disk works");
    let nothing = JournalReplay::Records { count: 0, is_complete: true };
    assert_eq!((db.replay(left()), db.replay(None)), (Ok(nothing), Ok(nothing)));
}

#[test]
fn a_damaged_record_before_others_is_noticed() {
    let (db, disk_image) = db_with_one_record();
    db.commit(&[build_put(2)]).expect("committed");
    let mut journal = disk_image.journal();
    let record = (4 << 10) + 100;
    journal[record] ^= 1;
    disk_image.kill();
    let db = open_db(&disk_image);
    let left = journal::parse_journal(&journal, "").expect("it has a header");
    assert_eq!(db.replay(Some(left)), Ok(JournalReplay::Records { count: 0, is_complete: false }));
}

/// A record that does not fit becomes a checkpoint.
#[test]
fn a_full_journal_does_not_grow() {
    let (db, disk_image) = db_with_one_record();
    let len = disk_image.journal().len();
    db.commit(&(2..200).map(build_put).collect::<Vec<_>>()).expect("committed");
    assert_eq!(count_objects(&open_db(&disk_image.copy())), 200);
    assert_eq!(disk_image.journal().len(), len);
}

#[test]
fn aging_or_ending_the_journal_checkpoints_all_records() {
    let (db, disk_image) = db_with_one_record();
    assert_eq!(
        count_objects(&open_db(&disk_image.copy())),
        1,
        "the second record is only in the journal"
    );
    for _ in 0..3600 {
        db.tick_journal(u64::MAX).expect("the disk works");
    }
    assert_eq!(count_objects(&open_db(&disk_image.copy())), 2);
    db.commit(&[build_put(2)]).expect("committed");
    db.end_journal().expect("the disk works");
    assert_eq!(count_objects(&open_db(&disk_image.copy())), 3);
    db.commit(&[build_put(3)]).expect("committed");
    assert_eq!(count_objects(&open_db(&disk_image.copy())), 4);
}

/// The journal's sync fails: the transaction must not become visible, and no later one may succeed.
#[test]
fn nothing_is_committed_after_a_failed_sync() {
    let (db, disk_image) = db_with_one_record();
    // The write succeeds.
    disk_image.stop_at(disk_image.steps() + 1);
    assert!(db.commit(&[build_put(2)]).is_err());
    disk_image.stop_at(u64::MAX);
    assert!(db.commit(&[build_put(3)]).is_err());
    assert_eq!(count_objects(&db), 2);
}
