//! The journal under torn and lost writes: no committed transaction is lost, and none is applied twice or in part.

use std::time::Duration;

use mews_core::{
    id::{BucketId, DatabaseId, VersionId},
    seed::Seed,
    store::{
        Batch, Op, Snapshot, StoreError, Table,
        apply::Delays,
        journal::{self, Syncs},
        redb::{Db, Replayed},
    },
    table::{
        encode, key,
        object::{Content, Meta, ObjectRow},
    },
    time::{Stamp, Timestamp},
};
use mews_sim::{
    database::{Database, Engine, Medium},
    disk_image::DiskImage,
};

const BUCKET: BucketId = BucketId([5; 16]);
const DELAYS: Delays = Delays { block: Duration::ZERO, tombstone: Duration::ZERO };

/// Writes the object with this number. Objects are counted, so that a batch applied twice, or in part, is noticed.
fn put(number: u64) -> Batch {
    let version = VersionId::new(Stamp(number + 1), [1; 8]);
    let value = encode(&ObjectRow::new(version, Content::Inline(Meta::default())));
    let key = key::object(BUCKET, 0, format!("{number:06}").as_bytes());
    let inline = Some(vec![b'x'; 300].into());
    Batch::new(Timestamp(1), vec![Op::Merge { table: Table::Object, key, value, inline }])
}

fn open(disk_image: &DiskImage) -> Db {
    Db::open(disk_image.open(), 1 << 20, DELAYS).expect("the database opens")
}

fn start(medium: &Medium) -> Database {
    medium.open(DELAYS).expect("it starts")
}

fn counter(rows: &dyn Snapshot) -> Result<Option<Vec<u8>>, StoreError> {
    let mut counter = rows.cursor(Table::Counter, &[], None)?;
    Ok(counter.advance()?.then(|| counter.value().to_vec()))
}

/// The number of objects. Checks that there are no gaps, and that the counter is right.
fn objects(db: &Database) -> u64 {
    let look = |rows: &dyn Snapshot| {
        let count = rows.count(Table::Object)?;
        for number in 0..count {
            let key = key::object(BUCKET, 0, format!("{number:06}").as_bytes());
            assert!(rows.get(Table::Object, &key)?.is_some(), "{number} of {count}");
        }
        assert_eq!(rows.count(Table::Inline)?, count);
        Ok((count, counter(rows)?))
    };
    let (count, counted) = db.look(look).expect("readable");
    // Compares the counter with that of a database which was never killed.
    let never = open(&DiskImage::default());
    never.commit(&(0..count).map(put).collect::<Vec<_>>()).expect("committed");
    assert_eq!(counted, counter(&never.snapshot().expect("a snapshot")).expect("readable"));
    count
}

/// Commits groups until the disk fails, at most 30. Returns the number of objects committed, and of those in the group
/// that failed.
fn write(db: &Database, mut done: u64, seed: &mut Seed) -> (u64, u64) {
    for _ in 0..30 {
        let group: Vec<Batch> = (0..=seed.below(3)).map(|more| put(done + more)).collect();
        if db.commit(&group).is_err() {
            return (done, group.len() as u64);
        }
        done += group.len() as u64;
    }
    (done, 0)
}

/// Fails the power at this step of a run that makes several checkpoints, and then while the store starts again. The
/// second run writes records with the same numbers over the remains of the first.
fn fail_at(step: u64) -> bool {
    let mut seed = Seed::new([u8::try_from(step % 251).expect("small"); 32]);
    let medium = Medium::new(Engine::Redb, DatabaseId::default());
    let disk_image = &medium.disk_image;
    let (mut done, mut failed) = (0, true);
    for _ in 0..2 {
        let db = start(&medium);
        assert_eq!(objects(&db), done);
        disk_image.stop_at(disk_image.steps() + step);
        let (committed, open) = write(&db, done, &mut seed);
        failed = open > 0;
        disk_image.crash(&mut seed);
        drop(db);
        disk_image.stop_at(disk_image.steps() + seed.below(40));
        let interrupted = medium.open(DELAYS);
        disk_image.crash(&mut seed);
        drop(interrupted);
        let left = objects(&start(&medium));
        assert!(left == committed || left == committed + open, "{committed} + {open}, {left} left");
        done = left;
        disk_image.kill();
    }
    failed
}

#[test]
fn a_power_failure_at_any_step_loses_nothing() {
    let steps = (0..10_000).take_while(|step| fail_at(*step)).count();
    assert!(steps > 100, "only {steps} steps");
}

#[test]
fn without_syncs_a_kill_loses_nothing_and_a_power_failure_the_last_records() {
    let (mut lost, mut replayed) = (0, 0);
    for number in 0..25 {
        let mut seed = Seed::new([number; 32]);
        let mut medium = Medium::new(Engine::Redb, DatabaseId::default());
        medium.syncs_later = true;
        let mut done = 0;
        for _ in 0..4 {
            let db = start(&medium);
            let (synced, _) = write(&db, done, &mut seed);
            let Database::Redb(redb) = &db else { unreachable!("the engine is redb") };
            redb.rest().expect("the disk works");
            (done, _) = write(&db, synced, &mut seed);
            let power = seed.below(2) == 0;
            if power {
                medium.disk_image.crash(&mut seed);
            } else {
                medium.disk_image.kill();
            }
            drop(db);
            let left = objects(&start(&medium));
            if power {
                assert!((synced..=done).contains(&left), "{synced} <= {left} <= {done}");
                lost += done - left;
            } else {
                assert_eq!(left, done, "seed {number}");
                replayed += done - synced;
            }
            done = left;
            medium.disk_image.kill();
        }
    }
    assert!(lost > 20 && replayed > 20, "nothing was tried: {lost} lost, {replayed} replayed");
}

/// A database with a journal of one record, which follows a checkpoint.
fn journaled() -> (Db, DiskImage) {
    let disk_image = DiskImage::default();
    let db = open(&disk_image);
    let run = [1; 16];
    let file =
        disk_image.replace_journal(journal::blank(&run, Syncs::Each, 64 << 10)).expect("it works");
    db.begin_journal(file, run, Syncs::Each).expect("the database is fine");
    db.commit(&[put(0)]).expect("committed");
    db.checkpoint().expect("the disk works");
    db.commit(&[put(1)]).expect("committed");
    (db, disk_image)
}

fn count(db: &Db) -> u64 {
    db.snapshot().expect("a snapshot").count(Table::Object).expect("readable")
}

#[test]
fn a_journal_that_continues_where_the_database_never_was_is_not_applied() {
    let (_db, disk_image) = journaled();
    let journal = disk_image.journal();
    let left = || Some(journal::open(&journal, "").expect("it has a header"));
    let other = open(&DiskImage::default());
    assert_eq!(other.replay(left()), Ok(Replayed::Foreign));
    assert_eq!(count(&other), 0);
    disk_image.kill();
    let db = open(&disk_image);
    assert_eq!(db.replay(None), Ok(Replayed::Missing));
    for replayed in [1, 0] {
        let records = Replayed::Records { count: replayed, whole: true };
        assert_eq!(db.replay(left()), Ok(records));
        assert_eq!(count(&db), 2);
    }
    db.end_journal().expect("the disk works");
    let nothing = Replayed::Records { count: 0, whole: true };
    assert_eq!((db.replay(left()), db.replay(None)), (Ok(nothing), Ok(nothing)));
}

#[test]
fn a_damaged_record_before_others_is_noticed() {
    let (db, disk_image) = journaled();
    db.commit(&[put(2)]).expect("committed");
    let mut journal = disk_image.journal();
    let record = (4 << 10) + 100;
    journal[record] ^= 1;
    disk_image.kill();
    let db = open(&disk_image);
    let left = journal::open(&journal, "").expect("it has a header");
    assert_eq!(db.replay(Some(left)), Ok(Replayed::Records { count: 0, whole: false }));
}

/// A record that does not fit becomes a checkpoint.
#[test]
fn a_full_journal_does_not_grow() {
    let (db, disk_image) = journaled();
    let len = disk_image.journal().len();
    db.commit(&(2..200).map(put).collect::<Vec<_>>()).expect("committed");
    assert_eq!(count(&open(&disk_image.copy())), 200);
    assert_eq!(disk_image.journal().len(), len);
}

#[test]
fn a_database_is_complete_after_a_rest_or_without_its_journal() {
    let (db, disk_image) = journaled();
    assert_eq!(count(&open(&disk_image.copy())), 1, "the second record is only in the journal");
    for _ in 0..20 {
        db.rest().expect("the disk works");
    }
    assert_eq!(count(&open(&disk_image.copy())), 2);
    db.commit(&[put(2)]).expect("committed");
    db.end_journal().expect("the disk works");
    assert_eq!(count(&open(&disk_image.copy())), 3);
    db.commit(&[put(3)]).expect("committed");
    assert_eq!(count(&open(&disk_image.copy())), 4);
}

/// The journal's sync fails: the transaction must not become visible, and no later one may succeed.
#[test]
fn nothing_is_committed_after_a_failed_sync() {
    let (db, disk_image) = journaled();
    // The write succeeds.
    disk_image.stop_at(disk_image.steps() + 1);
    assert!(db.commit(&[put(2)]).is_err());
    disk_image.stop_at(u64::MAX);
    assert!(db.commit(&[put(3)]).is_err());
    assert_eq!(count(&db), 2);
}
