#[path = "redb/checkpoint_tests.rs"]
mod checkpoint;
#[path = "redb/copy_tests.rs"]
mod copy;
#[path = "redb/damage_tests.rs"]
mod damage;
#[path = "redb/journaled_blocks_tests.rs"]
mod journaled_blocks;
#[path = "redb/migration_tests.rs"]
mod migration;
#[path = "redb/salvage_tests.rs"]
mod salvage;

use std::{
    assert_matches, io,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use ::redb::{BackendError, ReadableTable};
use mews_base::{
    id::BucketId,
    time::{Stamp, Timestamp},
};

use super::*;
use crate::{
    Answer, FORMAT_KEY, Guard, Op, Read, Snapshot, Stored,
    read::answer_read,
    table::{
        encode, key,
        object::{Content, Meta, ObjectRow},
    },
};

const DELAYS: DeletionDelays = DeletionDelays { block: Duration::ZERO, tombstone: Duration::ZERO };
const CACHE_BYTES: usize = 1 << 20;

/// A disk that outlives its database, and can be told to fail.
#[derive(Clone, Debug, Default)]
struct TestDisk(Arc<Mutex<(Vec<u8>, bool)>>);

impl TestDisk {
    fn lock_state(&self) -> MutexGuard<'_, (Vec<u8>, bool)> {
        self.0.lock().expect("no test panics with the disk in hand")
    }

    fn lock_if_healthy(&self) -> io::Result<MutexGuard<'_, (Vec<u8>, bool)>> {
        let disk = self.lock_state();
        if disk.1 { Err(io::Error::other("the disk is on fire")) } else { Ok(disk) }
    }
}

impl StorageBackend for TestDisk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.lock_if_healthy()?.0.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let disk = self.lock_if_healthy()?;
        let at = usize::try_from(offset).expect("a small disk");
        let bytes =
            disk.0.get(at..at + out.len()).ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(bytes);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.lock_if_healthy()?.0.resize(usize::try_from(len).expect("a small disk"), 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.lock_if_healthy().map(drop)?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let at = usize::try_from(offset).expect("a small disk");
        self.lock_if_healthy()?.0[at..at + data.len()].copy_from_slice(data);
        Ok(())
    }
}

fn open_db(disk: &TestDisk) -> Db {
    Db::open(disk.clone(), CACHE_BYTES, DELAYS).expect("the database opens")
}

fn named_key(name: &str) -> Vec<u8> {
    key::object(BucketId([5; 16]), 0, name.as_bytes())
}

fn put_batch(name: &str, at: u64) -> Batch {
    let version = mews_base::id::VersionId::new(Stamp(at), [1; 8]);
    let value = encode(&ObjectRow::new(version, Content::Inline(Meta::default())));
    let inline = Some(format!("{name} {at}").into());
    Batch::new(
        Timestamp(1),
        vec![Op::Merge { table: Table::Object, key: named_key(name), value, inline }],
    )
}

fn read_text(db: &Db, name: &str) -> Option<String> {
    let plan = Read::Object { key: named_key(name), payload: true };
    let snapshot = db.snapshot().expect("a snapshot");
    match answer_read(&plan, &snapshot).expect("the row decodes") {
        Answer::Object(found) => {
            let bytes = found?.inline.expect("an inline payload");
            Some(String::from_utf8(bytes.to_vec()).expect("text"))
        }
        other => panic!("{other:?} is no object"),
    }
}

#[test]
fn the_shared_snapshot_is_that_of_the_last_commit() {
    let db = open_db(&TestDisk::default());
    let before = db.shared_snapshot().expect("a snapshot");
    assert!(Arc::ptr_eq(&before, &db.shared_snapshot().expect("a snapshot")));
    db.commit(&[put_batch("k", 1)]).expect("committed");
    let after = db.shared_snapshot().expect("a snapshot");
    assert!(after.get(Table::Object, &named_key("k")).expect("readable").is_some());
    assert!(before.get(Table::Object, &named_key("k")).expect("readable").is_none());
}

#[test]
fn reopening_keeps_commits_and_increments_the_boot_counter() {
    let disk = TestDisk::default();
    let db = open_db(&disk);
    assert_eq!(db.boot_count(), 1);
    db.commit(&[put_batch("a", 1)]).expect("committed");
    drop(db);
    let db = open_db(&disk);
    assert_eq!((db.boot_count(), read_text(&db, "a").as_deref()), (2, Some("a 1")));
    // A kill: the current bytes, without closing the database.
    let killed = TestDisk(Arc::new(Mutex::new(disk.lock_state().clone())));
    assert_eq!(open_db(&killed).boot_count(), 3);
}

#[test]
fn restored_database_advances_its_boot_counter_and_records_lost_rows() {
    let disk = TestDisk::default();
    let mut db = open_db(&disk);
    let synced = |db: &Db| crate::read::read_synced_layout(&db.snapshot().expect("a snapshot"));
    let value = 7_u64.to_be_bytes().to_vec();
    let key = crate::SYNCED_LAYOUT_KEY.to_vec();
    let mark = Op::Merge { table: Table::Meta, key, value, inline: None };
    db.commit(&[Batch::new(Timestamp(0), vec![mark])]).expect("committed");
    db.advance_boot_past(8, false).expect("written");
    assert_eq!((db.boot_count(), synced(&db)), (9, Ok(7)));
    let lost = |db: &Db| crate::read::has_lost_rows(&db.snapshot().expect("a snapshot"));
    assert_eq!(lost(&db), Ok(false));
    db.advance_boot_past(11, true).expect("written");
    assert_eq!((db.boot_count(), synced(&db)), (12, Ok(0)));
    drop(db);
    let db = open_db(&disk);
    assert_eq!(
        (db.boot_count(), synced(&db), lost(&db)),
        (13, Ok(0), Ok(true)),
        "and that is durable"
    );
}

/// A check takes minutes for a large database, and one damaged row makes it refuse the whole.
#[test]
fn crash_after_advancing_the_boot_counter_needs_no_full_repair() {
    let disk = TestDisk::default();
    let mut db = open_db(&disk);
    db.commit(&[put_batch("rotten", 1), put_batch("sound", 1)]).expect("committed");
    db.advance_boot_past(8, false).expect("written");
    let (mut bytes, _) = disk.lock_state().clone();
    let rotten = |bytes: &[u8]| bytes.windows(6).position(|some| some == b"rotten");
    assert!(rotten(&bytes).is_some());
    while let Some(at) = rotten(&bytes) {
        bytes[at] ^= 1;
    }
    let killed = TestDisk(Arc::new(Mutex::new((bytes, false))));
    assert_eq!(read_text(&open_db(&killed), "sound").as_deref(), Some("sound 1"));
}

#[test]
fn a_snapshot_does_not_see_later_commits() {
    let db = open_db(&TestDisk::default());
    let before = db.snapshot().expect("a snapshot");
    db.commit(&[put_batch("a", 1)]).expect("committed");
    assert_eq!(before.get(Table::Object, &named_key("a")), Ok(None));
    assert_eq!(read_text(&db, "a").as_deref(), Some("a 1"));
}

#[test]
fn refused_or_invalid_batch_does_not_affect_others_in_its_commit() {
    let db = open_db(&TestDisk::default());
    db.commit(&[put_batch("taken", 1)]).expect("committed");
    let taken = Guard::Absent { table: Table::Object, key: named_key("taken") };
    let mut damaged = put_batch("c", 1);
    damaged.ops.push(Op::Remove { table: Table::Counter, key: vec![5; 16] });
    let group = [
        put_batch("a", 1),
        put_batch("b", 1).with_guard(taken),
        damaged,
        put_batch("d", 1),
        put_batch("taken", 0),
    ];
    let outcomes = db.commit(&group).expect("committed");
    assert_matches!(outcomes[0], Ok(Outcome::Applied(_)));
    assert_eq!(outcomes[1], Ok(Outcome::Refused { guard: 0 }));
    assert_matches!(outcomes[2], Err(StoreError::Damaged { table: Table::Counter, .. }));
    assert_matches!(outcomes[3], Ok(Outcome::Applied(_)));
    assert_matches!(&outcomes[4], Ok(Outcome::Applied(applied)) if applied.superseded_by == Some(Stamp(1)));
    let there = ["a", "b", "c", "d", "taken"].map(|name| read_text(&db, name).is_some());
    assert_eq!(there, [true, false, false, true, true]);
}

#[test]
fn later_batch_in_a_commit_sees_earlier_ones() {
    let db = open_db(&TestDisk::default());
    let absent = || Guard::Absent { table: Table::Object, key: named_key("a") };
    let group = [put_batch("a", 1).with_guard(absent()), put_batch("a", 2).with_guard(absent())];
    let outcomes = db.commit(&group).expect("committed");
    assert_eq!(outcomes[1], Ok(Outcome::Refused { guard: 0 }));
    assert_eq!(read_text(&db, "a").as_deref(), Some("a 1"));
}

#[test]
fn cursors_walk_a_range_in_order() {
    let db = open_db(&TestDisk::default());
    db.commit(&["c", "a", "d", "b"].map(|name| put_batch(name, 1))).expect("committed");
    let snapshot = db.snapshot().expect("a snapshot");
    let walk = |from: &str, until: Option<&str>| {
        let until = until.map(named_key);
        let cursor = snapshot.cursor(Table::Object, &named_key(from), until.as_deref());
        let mut cursor = cursor.expect("a cursor");
        let mut found = String::new();
        while cursor.advance().expect("a row") {
            found.push(char::from(*cursor.key().last().expect("a key")));
        }
        found
    };
    assert_eq!(walk("b", None), "bcd");
    assert_eq!(walk("a", Some("c")), "ab");
    assert_eq!(walk("c", Some("c")) + &walk("d", Some("b")), "");
}

#[test]
fn disk_failure_fails_commits_until_the_database_is_reopened() {
    let disk = TestDisk::default();
    let db = open_db(&disk);
    db.commit(&[put_batch("a", 1)]).expect("committed");
    disk.lock_state().1 = true;
    assert_matches!(db.commit(&[put_batch("b", 1)]), Err(StoreError::Engine(_)));
    disk.lock_state().1 = false;
    let again = db.commit(&[put_batch("c", 1)]);
    assert_matches!(again, Err(StoreError::Engine(_)), "not before it was opened again");
    drop(db);
    assert_eq!(read_text(&open_db(&disk), "a").as_deref(), Some("a 1"));
    disk.lock_state().1 = true;
    let error = Db::open(disk.clone(), CACHE_BYTES, DELAYS).expect_err("the disk fails");
    assert_matches!(error, OpenError::Disk(_), "{error}");
}

/// A redb file with this marker in a table of our name, or without a marker.
fn disk_with_marker(marker: Option<&str>) -> TestDisk {
    let disk = TestDisk::default();
    let database = Builder::new().create_with_backend(disk.clone()).expect("a database");
    let transaction = database.begin_write().expect("a transaction");
    if let Some(marker) = marker {
        let mut meta = transaction.open_table(table_definition(Table::Meta)).expect("a table");
        meta.insert(FORMAT_KEY, marker.as_bytes()).expect("a row");
    } else {
        transaction.open_table(TableDefinition::<u64, u64>::new("theirs")).expect("a table");
    }
    transaction.commit().expect("committed");
    drop(database);
    disk
}

#[test]
fn foreign_file_is_refused_and_left_unchanged() {
    let text = TestDisk::default();
    text.lock_state().0 = b"this is a letter to my aunt".repeat(1000);
    for disk in [
        disk_with_marker(None),
        disk_with_marker(Some("mice 1")),
        disk_with_marker(Some("mews one")),
        text,
    ] {
        let before = disk.lock_state().0.clone();
        let error = Db::open(disk.clone(), CACHE_BYTES, DELAYS).expect_err("it is not ours");
        assert_matches!(error, OpenError::Foreign(_));
        assert!(error.to_string().contains("Check the path of the metadata directory"), "{error}");
        if matches!(&before[..4], b"this") {
            assert_eq!(disk.lock_state().0, before);
        }
    }
}

#[test]
fn interrupted_database_creation_is_repeated() {
    let disk = TestDisk::default();
    drop(Builder::new().create_with_backend(disk.clone()).expect("a database"));
    // As redb leaves it just before it writes its magic number: a header, and space.
    disk.lock_state().0[..9].fill(0);
    disk.lock_state().0[512..].fill(0);
    assert_eq!(open_db(&disk).boot_count(), 1);
    // A file with anything behind the header is not ours to overwrite.
    disk.lock_state().0[..9].fill(0);
    let error = Db::open(disk.clone(), CACHE_BYTES, DELAYS).expect_err("it is damaged");
    assert_matches!(error, OpenError::Foreign(_));
}

#[test]
fn newer_database_format_is_refused() {
    let error =
        Db::open(disk_with_marker(Some("mews 99")), CACHE_BYTES, DELAYS).expect_err("it is newer");
    assert_eq!(error, OpenError::Newer { format: 99 });
    assert!(error.to_string().contains("Use the newer version"), "{error}");
}

/// Flips a bit in each occurrence of these bytes in the file, because redb keeps old copies of
/// pages.
fn flip_bits(disk: &TestDisk, text: &[u8]) {
    let mut bytes = disk.lock_state();
    let found = bytes.0.windows(text.len()).enumerate().filter(|(_, bytes)| *bytes == text);
    let found: Vec<usize> = found.map(|(at, _)| at).collect();
    assert!(!found.is_empty(), "{text:x?} is not in {} bytes", bytes.0.len());
    found.into_iter().for_each(|at| bytes.0[at] ^= 1);
}

#[test]
fn bit_flip_in_a_row_is_detected_and_affects_no_other_row() {
    let disk = TestDisk::default();
    let db = open_db(&disk);
    let names = ["a", "rotten", "z"];
    let sized = |name: &str, at| {
        let mut batch = put_batch(name, at);
        if let Op::Merge { value, inline, .. } = &mut batch.ops[0] {
            let meta = Meta { size: inline.as_ref().unwrap().len() as u64, ..Meta::default() };
            let version = mews_base::id::VersionId::new(Stamp(at), [name.as_bytes()[0]; 8]);
            *value = encode(&ObjectRow::new(version, Content::Inline(meta)));
        }
        batch
    };
    db.commit(&names.map(|name| sized(name, 7))).expect("committed");
    drop(db);
    flip_bits(&disk, b"rotten 7");
    let db = open_db(&disk);
    let damaged = |db: &Db| {
        let plan = Read::Object { key: named_key("rotten"), payload: true };
        matches!(answer_read(&plan, &db.snapshot().unwrap()), Err(StoreError::Damaged { .. }))
    };
    assert!(damaged(&db));
    assert_eq!(
        (read_text(&db, "a"), read_text(&db, "z")),
        (Some("a 7".into()), Some("z 7".into()))
    );
    assert_eq!(db.metrics().table(Table::Inline).damaged.get(), 1);
    // A copy must not make it look sound.
    let copied = TestDisk::default();
    crate::copy::copy_database(&db, copied.clone(), &mut || {}).expect("copied");
    assert!(damaged(&open_db(&copied)));
    // Another replica sends the row again.
    db.commit(&[sized("rotten", 7)]).expect("committed");
    assert_eq!(read_text(&db, "rotten").as_deref(), Some("rotten 7"));
    // The object's own row.
    let row = db.snapshot().unwrap().get(Table::Object, &named_key("rotten")).unwrap().unwrap();
    drop(db);
    flip_bits(&disk, &row.sound().unwrap());
    let db = open_db(&disk);
    let rows = Read::Scan { table: Table::Object, from: vec![], until: None, limit: 9 };
    let rows = answer_read(&rows, &db.snapshot().unwrap()).expect("a scan").into_rows();
    let damaged = |(_, value): &(Vec<u8>, Stored)| value.is_damaged();
    assert_eq!(rows.iter().map(damaged).collect::<Vec<_>>(), [false, true, false]);
    db.commit(&names.map(|name| sized(name, 8))).expect("committed");
    assert_eq!(names.map(|name| read_text(&db, name)), names.map(|name| Some(format!("{name} 8"))));
}

#[test]
fn a_row_with_damage_in_any_byte_of_its_checksum_can_be_replaced() {
    for from_end in 1..=8 {
        let db = open_db(&TestDisk::default());
        db.commit(&[put_batch("a", 1)]).expect("committed");
        change_stored(&db, Table::Object, &named_key("a"), |stored| {
            let at = stored.len() - from_end;
            stored[at] ^= 1;
        });
        assert_eq!(
            db.snapshot().unwrap().get(Table::Object, &named_key("a")),
            Ok(Some(Stored::Damaged))
        );
        db.commit(&[put_batch("a", 2)]).expect("committed");
        assert_eq!(read_text(&db, "a").as_deref(), Some("a 2"));
    }
}

/// Changes the bytes of a row as they are on disk.
fn change_stored(db: &Db, table: Table, row_key: &[u8], change: impl FnOnce(&mut Vec<u8>)) {
    let transaction = db.database.begin_write().expect("a transaction");
    {
        let mut rows = transaction.open_table(table_definition(table)).expect("a table");
        let mut stored = rows.get(row_key).expect("readable").expect("a row").value().to_vec();
        change(&mut stored);
        rows.insert(row_key, &stored[..]).expect("a row");
    }
    transaction.commit().expect("committed");
}

#[test]
fn damaged_database_fails_to_open_with_recovery_advice() {
    let disk = TestDisk::default();
    let db = open_db(&disk);
    let batches: Vec<_> = (0..200).map(|n| put_batch(&format!("object {n}"), 1)).collect();
    db.commit(&batches).expect("committed");
    drop(db);
    // Overwrite everything but the header.
    disk.lock_state().0[4096..].fill(0xa5);
    let error = Db::open(disk.clone(), CACHE_BYTES, DELAYS).expect_err("it is damaged");
    assert_matches!(error, OpenError::Damaged(_));
    assert!(error.to_string().contains("restore a snapshot"), "{error}");
    // Cut short.
    let cut = TestDisk::default();
    open_db(&cut).commit(&batches).expect("committed");
    let half = cut.lock_state().0.len() / 2;
    cut.lock_state().0.truncate(half);
    let error = Db::open(cut, CACHE_BYTES, DELAYS).expect_err("it is cut short");
    assert_matches!(error, OpenError::Damaged(_));
}

#[test]
fn databases_and_snapshots_are_shared_by_threads() {
    fn assert_send_sync<T: Send + Sync + 'static>() {}
    assert_send_sync::<Db>();
    assert_send_sync::<DbSnapshot>();
}

#[test]
#[ignore = "left to .ci/run"]
fn compaction_releases_the_pages_of_deleted_rows() {
    const ROWS: u64 = 3000;
    let disk = TestDisk::default();
    let len = || disk.lock_state().0.len() as u64;
    let change = |db: &Db, rows: std::ops::Range<u64>, value: Option<&[u8]>| {
        let transaction = db.database.begin_write().expect("nobody else writes");
        {
            let mut table =
                transaction.open_table(table_definition(Table::Inline)).expect("it is there");
            for row in rows {
                let key = &mews_base::id::Hash::of(&row.to_be_bytes()).0[..];
                match value {
                    Some(value) => table.insert(key, value).map(drop),
                    None => table.remove(key).map(drop),
                }
                .expect("the disk works");
            }
        }
        transaction.commit().expect("the disk works");
    };
    let db = open_db(&disk);
    change(&db, 0..ROWS, Some(&[7; 6000]));
    let full = len();
    let used = db.used_bytes().expect("it is readable");
    assert!(used >= ROWS * 6000 && used <= full, "{used} of {full} bytes");
    change(&db, ROWS / 50..ROWS, None);
    let used = db.used_bytes().expect("it is readable");
    assert!(used < full / 20, "{used} of {full} bytes");
    // The number of remaining rows is no obstacle.
    let transaction = db.database.begin_write().unwrap();
    let mut small = transaction.open_table(table_definition(Table::Fetch)).unwrap();
    for row in 0..100_001_u32 {
        small.insert(&row.to_be_bytes()[..], &[][..]).unwrap();
    }
    drop(small);
    transaction.commit().unwrap();
    drop(db);

    let mut db = open_db(&disk);
    let opened = len();
    let planned = db.plan_compaction(opened, Overwrite::MayCopy).unwrap().unwrap();
    let needed = planned.needed_bytes;
    assert!(needed >= 3 * db.used_bytes().unwrap() && planned.freed_bytes > opened / 2);
    for (available, overwrite, granted) in [
        (0, Overwrite::InPlace, u64::MAX),
        (needed - 1, Overwrite::MayCopy, u64::MAX),
        (u64::MAX, Overwrite::MayCopy, needed - 1),
    ] {
        assert_eq!(db.compact(opened, available, overwrite, |bytes| bytes <= granted), Ok(()));
        assert_eq!(len(), opened, "{available} bytes are reported, and {granted} are granted");
    }
    let copy = TestDisk(Arc::new(Mutex::new(disk.lock_state().clone())));
    assert_eq!(open_db(&copy).compact(opened, needed, Overwrite::MayCopy, |_| true), Ok(()));
    assert!((copy.lock_state().0.len() as u64) < full / 5);
    assert_eq!(db.compact(opened, 1 << 20, Overwrite::InPlace, |_| false), Ok(()));
    assert!(len() < full / 5, "{} of {full} bytes", len());
    assert_eq!(db.snapshot().and_then(|rows| rows.count(Table::Inline)), Ok(ROWS / 50));
}
