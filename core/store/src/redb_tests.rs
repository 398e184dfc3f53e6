#[path = "redb/migration_tests.rs"]
mod migration;

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use mews_base::{
    id::BucketId,
    time::{Stamp, Timestamp},
};

use super::*;
use crate::{
    Answer, FORMAT_KEY, Guard, Op, Read,
    read::read,
    table::{
        encode, key,
        object::{Content, Meta, ObjectRow},
    },
};

const DELAYS: Delays = Delays { block: Duration::ZERO, tombstone: Duration::ZERO };
const CACHE: usize = 1 << 20;

/// A disk that outlives its database, and can be told to fail.
#[derive(Clone, Debug, Default)]
struct Disk(Arc<Mutex<(Vec<u8>, bool)>>);

impl Disk {
    fn bytes(&self) -> MutexGuard<'_, (Vec<u8>, bool)> {
        self.0.lock().expect("no test panics with the disk in hand")
    }

    fn working(&self) -> io::Result<MutexGuard<'_, (Vec<u8>, bool)>> {
        let disk = self.bytes();
        if disk.1 { Err(io::Error::other("the disk is on fire")) } else { Ok(disk) }
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> io::Result<u64> {
        Ok(self.working()?.0.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let disk = self.working()?;
        let at = usize::try_from(offset).expect("a small disk");
        let bytes = disk.0.get(at..at + out.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        out.copy_from_slice(bytes);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.working()?.0.resize(usize::try_from(len).expect("a small disk"), 0);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.working().map(drop)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let at = usize::try_from(offset).expect("a small disk");
        self.working()?.0[at..at + data.len()].copy_from_slice(data);
        Ok(())
    }
}

fn open(disk: &Disk) -> Db {
    Db::open(disk.clone(), CACHE, DELAYS).expect("the database opens")
}

fn key(name: &str) -> Vec<u8> {
    key::object(BucketId([5; 16]), 0, name.as_bytes())
}

fn put(name: &str, at: u64) -> Batch {
    let version = mews_base::id::VersionId::new(Stamp(at), [1; 8]);
    let value = encode(&ObjectRow::new(version, Content::Inline(Meta::default())));
    let inline = Some(format!("{name} {at}").into());
    Batch::new(
        Timestamp(1),
        vec![Op::Merge { table: Table::Object, key: key(name), value, inline }],
    )
}

fn payload(db: &Db, name: &str) -> Option<String> {
    let plan = Read::Object { key: key(name), payload: true };
    let snapshot = db.snapshot().expect("a snapshot");
    match read(&plan, &snapshot).expect("the row decodes") {
        Answer::Object(found) => {
            let bytes = found?.inline.expect("an inline payload");
            Some(String::from_utf8(bytes.to_vec()).expect("text"))
        }
        other => panic!("{other:?} is no object"),
    }
}

#[test]
fn the_shared_snapshot_is_that_of_the_last_commit() {
    let db = open(&Disk::default());
    let before = db.latest().expect("a snapshot");
    assert!(Arc::ptr_eq(&before, &db.latest().expect("a snapshot")));
    db.commit(&[put("k", 1)]).expect("committed");
    let after = db.latest().expect("a snapshot");
    assert!(after.get(Table::Object, &key("k")).expect("readable").is_some());
    assert!(before.get(Table::Object, &key("k")).expect("readable").is_none());
}

#[test]
fn what_was_committed_is_there_after_reopening_and_boots_are_counted() {
    let disk = Disk::default();
    let db = open(&disk);
    assert_eq!(db.boot(), 1);
    db.commit(&[put("a", 1)]).expect("committed");
    drop(db);
    let db = open(&disk);
    assert_eq!((db.boot(), payload(&db, "a").as_deref()), (2, Some("a 1")));
    // A kill: the current bytes, without closing the database.
    let killed = Disk(Arc::new(Mutex::new(disk.bytes().clone())));
    assert_eq!(open(&killed).boot(), 3);
}

#[test]
fn an_older_database_counts_on_and_does_not_vouch_for_its_rows() {
    let disk = Disk::default();
    let mut db = open(&disk);
    let synced = |db: &Db| crate::read::synced(&db.snapshot().expect("a snapshot"));
    let value = 7_u64.to_be_bytes().to_vec();
    let key = crate::SYNCED_KEY.to_vec();
    let mark = Op::Merge { table: Table::Meta, key, value, inline: None };
    db.commit(&[Batch::new(Timestamp(0), vec![mark])]).expect("committed");
    db.count_on(8, false).expect("written");
    assert_eq!((db.boot(), synced(&db)), (9, Ok(7)));
    let lost = |db: &Db| crate::read::lost(&db.snapshot().expect("a snapshot"));
    assert_eq!(lost(&db), Ok(false));
    db.count_on(11, true).expect("written");
    assert_eq!((db.boot(), synced(&db)), (12, Ok(0)));
    drop(db);
    let db = open(&disk);
    assert_eq!((db.boot(), synced(&db), lost(&db)), (13, Ok(0), Ok(true)), "and that is durable");
}

/// A check takes minutes for a large database, and one damaged row makes it refuse the whole.
#[test]
fn a_database_that_has_counted_on_is_not_checked_after_a_crash() {
    let disk = Disk::default();
    let mut db = open(&disk);
    db.commit(&[put("rotten", 1), put("sound", 1)]).expect("committed");
    db.count_on(8, false).expect("written");
    let (mut bytes, _) = disk.bytes().clone();
    let rotten = |bytes: &[u8]| bytes.windows(6).position(|some| some == b"rotten");
    assert!(rotten(&bytes).is_some());
    while let Some(at) = rotten(&bytes) {
        bytes[at] ^= 1;
    }
    let killed = Disk(Arc::new(Mutex::new((bytes, false))));
    assert_eq!(payload(&open(&killed), "sound").as_deref(), Some("sound 1"));
}

#[test]
fn a_snapshot_does_not_see_later_commits() {
    let db = open(&Disk::default());
    let before = db.snapshot().expect("a snapshot");
    db.commit(&[put("a", 1)]).expect("committed");
    assert_eq!(before.get(Table::Object, &key("a")), Ok(None));
    assert_eq!(payload(&db, "a").as_deref(), Some("a 1"));
}

#[test]
fn one_batch_refused_or_damaged_does_not_disturb_its_neighbours() {
    let db = open(&Disk::default());
    db.commit(&[put("taken", 1)]).expect("committed");
    let taken = Guard::Absent { table: Table::Object, key: key("taken") };
    let mut damaged = put("c", 1);
    damaged.ops.push(Op::Remove { table: Table::Counter, key: vec![5; 16] });
    let group = [put("a", 1), put("b", 1).guarded(taken), damaged, put("d", 1), put("taken", 0)];
    let outcomes = db.commit(&group).expect("committed");
    assert!(matches!(outcomes[0], Ok(Outcome::Applied(_))));
    assert_eq!(outcomes[1], Ok(Outcome::Refused { guard: 0 }));
    assert!(matches!(outcomes[2], Err(StoreError::Damaged { table: Table::Counter, .. })));
    assert!(matches!(outcomes[3], Ok(Outcome::Applied(_))));
    assert!(
        matches!(&outcomes[4], Ok(Outcome::Applied(applied)) if applied.superseded_by == Some(Stamp(1)))
    );
    let there = ["a", "b", "c", "d", "taken"].map(|name| payload(&db, name).is_some());
    assert_eq!(there, [true, false, false, true, true]);
}

#[test]
fn batches_of_one_group_see_each_other() {
    let db = open(&Disk::default());
    let absent = || Guard::Absent { table: Table::Object, key: key("a") };
    let group = [put("a", 1).guarded(absent()), put("a", 2).guarded(absent())];
    let outcomes = db.commit(&group).expect("committed");
    assert_eq!(outcomes[1], Ok(Outcome::Refused { guard: 0 }));
    assert_eq!(payload(&db, "a").as_deref(), Some("a 1"));
}

#[test]
fn cursors_walk_a_range_in_order() {
    let db = open(&Disk::default());
    db.commit(&["c", "a", "d", "b"].map(|name| put(name, 1))).expect("committed");
    let snapshot = db.snapshot().expect("a snapshot");
    let walk = |from: &str, until: Option<&str>| {
        let until = until.map(key);
        let cursor = snapshot.cursor(Table::Object, &key(from), until.as_deref());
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
fn a_failing_disk_is_an_error_and_not_a_success() {
    let disk = Disk::default();
    let db = open(&disk);
    db.commit(&[put("a", 1)]).expect("committed");
    disk.bytes().1 = true;
    assert!(matches!(db.commit(&[put("b", 1)]), Err(StoreError::Engine(_))));
    disk.bytes().1 = false;
    let again = db.commit(&[put("c", 1)]);
    assert!(matches!(again, Err(StoreError::Engine(_))), "not before it was opened again");
    drop(db);
    assert_eq!(payload(&open(&disk), "a").as_deref(), Some("a 1"));
    disk.bytes().1 = true;
    let error = Db::open(disk.clone(), CACHE, DELAYS).expect_err("the disk fails");
    assert!(matches!(error, OpenError::Disk(_)), "{error}");
}

/// A redb file with this marker in a table of our name, or without a marker.
fn marked(marker: Option<&str>) -> Disk {
    let disk = Disk::default();
    let database = Builder::new().create_with_backend(disk.clone()).expect("a database");
    let transaction = database.begin_write().expect("a transaction");
    if let Some(marker) = marker {
        let mut meta = transaction.open_table(definition(Table::Meta)).expect("a table");
        meta.insert(FORMAT_KEY, marker.as_bytes()).expect("a row");
    } else {
        transaction.open_table(TableDefinition::<u64, u64>::new("theirs")).expect("a table");
    }
    transaction.commit().expect("committed");
    drop(database);
    disk
}

#[test]
fn what_is_not_ours_is_refused_and_left_alone() {
    let text = Disk::default();
    text.bytes().0 = b"this is a letter to my aunt".repeat(1000);
    for disk in [marked(None), marked(Some("mice 1")), marked(Some("mews one")), text] {
        let before = disk.bytes().0.clone();
        let error = Db::open(disk.clone(), CACHE, DELAYS).expect_err("it is not ours");
        assert!(matches!(error, OpenError::Foreign(_)), "{error:?}");
        assert!(error.to_string().contains("Check the path of the metadata directory"), "{error}");
        if matches!(&before[..4], b"this") {
            assert_eq!(disk.bytes().0, before);
        }
    }
}

#[test]
fn a_creation_that_a_crash_broke_off_is_done_again() {
    let disk = Disk::default();
    drop(Builder::new().create_with_backend(disk.clone()).expect("a database"));
    // As redb leaves it just before it writes its magic number: a header, and space.
    disk.bytes().0[..9].fill(0);
    disk.bytes().0[512..].fill(0);
    assert_eq!(open(&disk).boot(), 1);
    // A file with anything behind the header is not ours to overwrite.
    disk.bytes().0[..9].fill(0);
    let error = Db::open(disk.clone(), CACHE, DELAYS).expect_err("it is damaged");
    assert!(matches!(error, OpenError::Foreign(_)), "{error:?}");
}

#[test]
fn a_newer_format_is_refused_by_name() {
    let error = Db::open(marked(Some("mews 4")), CACHE, DELAYS).expect_err("it is newer");
    assert_eq!(error, OpenError::Newer { format: 4 });
    assert!(error.to_string().contains("Use the newer version"), "{error}");
}

/// Flips a bit in each occurrence of these bytes in the file, because redb keeps old copies of pages.
fn rot(disk: &Disk, text: &[u8]) {
    let mut bytes = disk.bytes();
    let found = bytes.0.windows(text.len()).enumerate().filter(|(_, bytes)| *bytes == text);
    let found: Vec<usize> = found.map(|(at, _)| at).collect();
    assert!(!found.is_empty(), "{text:x?} is not in {} bytes", bytes.0.len());
    found.into_iter().for_each(|at| bytes.0[at] ^= 1);
}

#[test]
fn a_row_with_a_flipped_bit_is_reported_and_breaks_no_other() {
    let disk = Disk::default();
    let db = open(&disk);
    let names = ["a", "rotten", "z"];
    let sized = |name: &str, at| {
        let mut batch = put(name, at);
        if let Op::Merge { value, inline, .. } = &mut batch.ops[0] {
            let meta = Meta { size: inline.as_ref().unwrap().len() as u64, ..Meta::default() };
            let version = mews_base::id::VersionId::new(Stamp(at), [name.as_bytes()[0]; 8]);
            *value = encode(&ObjectRow::new(version, Content::Inline(meta)));
        }
        batch
    };
    db.commit(&names.map(|name| sized(name, 7))).expect("committed");
    drop(db);
    rot(&disk, b"rotten 7");
    let db = open(&disk);
    let damaged = |db: &Db| {
        let plan = Read::Object { key: key("rotten"), payload: true };
        matches!(read(&plan, &db.snapshot().unwrap()), Err(StoreError::Damaged { .. }))
    };
    assert!(damaged(&db));
    assert_eq!((payload(&db, "a"), payload(&db, "z")), (Some("a 7".into()), Some("z 7".into())));
    assert_eq!(db.metrics().table(Table::Inline).damaged.get(), 1);
    // A copy must not make it look sound.
    let copied = Disk::default();
    crate::copy::copy(&db.snapshot().unwrap(), copied.clone(), &mut || {}).expect("copied");
    assert!(damaged(&open(&copied)));
    // Another replica sends the row again.
    db.commit(&[sized("rotten", 7)]).expect("committed");
    assert_eq!(payload(&db, "rotten").as_deref(), Some("rotten 7"));
    // The object's own row.
    let row = db.snapshot().unwrap().get(Table::Object, &key("rotten")).unwrap().unwrap();
    drop(db);
    rot(&disk, &row);
    let db = open(&disk);
    let rows = Read::Scan { table: Table::Object, from: vec![], until: None, limit: 9 };
    let rows = read(&rows, &db.snapshot().unwrap()).expect("a scan").into_rows();
    let damaged = |(_, value): &(Vec<u8>, Vec<u8>)| crate::is_damaged(Table::Object, value);
    assert_eq!(rows.iter().map(damaged).collect::<Vec<_>>(), [false, true, false]);
    db.commit(&names.map(|name| sized(name, 8))).expect("committed");
    assert_eq!(names.map(|name| payload(&db, name)), names.map(|name| Some(format!("{name} 8"))));
}

#[test]
fn a_row_with_damage_in_any_byte_of_its_checksum_can_be_replaced() {
    for from_end in 1..=8 {
        let db = open(&Disk::default());
        db.commit(&[put("a", 1)]).expect("committed");
        change_stored(&db, Table::Object, &key("a"), |stored| {
            let at = stored.len() - from_end;
            stored[at] ^= 1;
        });
        assert_eq!(db.snapshot().unwrap().get(Table::Object, &key("a")), Ok(Some(Vec::new())));
        db.commit(&[put("a", 2)]).expect("committed");
        assert_eq!(payload(&db, "a").as_deref(), Some("a 2"));
    }
}

/// Changes the bytes of a row as they are on disk.
fn change_stored(db: &Db, table: Table, row_key: &[u8], change: impl FnOnce(&mut Vec<u8>)) {
    let transaction = db.database.begin_write().expect("a transaction");
    {
        let mut rows = transaction.open_table(definition(table)).expect("a table");
        let mut stored = rows.get(row_key).expect("readable").expect("a row").value().to_vec();
        change(&mut stored);
        rows.insert(row_key, &stored[..]).expect("a row");
    }
    transaction.commit().expect("committed");
}

#[test]
fn a_damaged_database_is_reported_with_what_to_do() {
    let disk = Disk::default();
    let db = open(&disk);
    let batches: Vec<_> = (0..200).map(|n| put(&format!("object {n}"), 1)).collect();
    db.commit(&batches).expect("committed");
    drop(db);
    // Overwrite everything but the header.
    disk.bytes().0[4096..].fill(0xa5);
    let error = Db::open(disk.clone(), CACHE, DELAYS).expect_err("it is damaged");
    assert!(matches!(error, OpenError::Damaged(_)), "{error:?}");
    assert!(error.to_string().contains("restore a snapshot"), "{error}");
    // Cut short.
    let cut = Disk::default();
    open(&cut).commit(&batches).expect("committed");
    let half = cut.bytes().0.len() / 2;
    cut.bytes().0.truncate(half);
    let error = Db::open(cut, CACHE, DELAYS).expect_err("it is cut short");
    assert!(matches!(error, OpenError::Damaged(_)), "{error:?}");
}

#[test]
fn databases_and_snapshots_are_shared_by_threads() {
    fn shared<T: Send + Sync + 'static>() {}
    shared::<Db>();
    shared::<DbSnapshot>();
}

#[test]
fn pages_of_deleted_rows_count_as_free_and_a_start_gives_them_back() {
    const ROWS: u64 = 3000;
    let disk = Disk::default();
    let len = || disk.bytes().0.len() as u64;
    let change = |db: &Db, rows: std::ops::Range<u64>, value: Option<&[u8]>| {
        let transaction = db.database.begin_write().expect("nobody else writes");
        {
            let mut table = transaction.open_table(definition(Table::Inline)).expect("it is there");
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
    let db = open(&disk);
    change(&db, 0..ROWS, Some(&[7; 6000]));
    let (full, used) = (len(), db.used_bytes().expect("it is readable"));
    assert!(used >= ROWS * 6000 && used <= full, "{used} of {full} bytes");
    change(&db, ROWS / 50..ROWS, None);
    let used = db.used_bytes().expect("it is readable");
    assert!(used < full / 20, "{used} of {full} bytes");
    drop(db);

    let mut db = open(&disk);
    let opened = len();
    assert_eq!(db.compact(opened, 0), Ok(()));
    assert_eq!(len(), opened, "the disk is too full for that");
    assert_eq!(db.compact(opened, full), Ok(()));
    assert!(len() < full / 5, "{} of {full} bytes", len());
    assert_eq!(db.snapshot().and_then(|rows| rows.count(Table::Inline)), Ok(ROWS / 50));
}
