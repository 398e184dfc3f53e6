//! Databases of earlier formats. `testdata/releases` has some that their releases have written.

use std::sync::atomic::{AtomicUsize, Ordering};

use mews_base::id::{Position, VersionId};

use super::*;
use crate::{
    DAMAGED_COUNT_KEY, JOURNAL_KEY,
    table::{
        CounterRow,
        access::BucketRow,
        upload::{PartRow, UploadRow},
    },
};

const UPGRADE_TIME: Timestamp = Timestamp(1_800_000_000_000);

/// More than one chunk.
const OBJECT_COUNT: u8 = 20;

fn make_version(n: u8) -> VersionId {
    VersionId::new(Stamp(1), [n; 8])
}

fn object_key(n: u8) -> Vec<u8> {
    named_key(&format!("{n:02}"))
}

fn payload_key(n: u8) -> Vec<u8> {
    key::inline(Position::of_shard(BucketId([5; 16]), 0), make_version(n))
}

/// An object of `n` bytes.
fn put_object(n: u8) -> Batch {
    let meta = Meta { size: n.into(), ..Meta::default() };
    let value = encode(&ObjectRow::new(make_version(n), Content::Inline(meta)));
    let inline = Some(vec![n; n.into()].into());
    let op = Op::Merge { table: Table::Object, key: object_key(n), value, inline };
    Batch::new(Timestamp(1), vec![op])
}

fn list_stored(db: &Db, table: Table) -> Vec<(Vec<u8>, Vec<u8>)> {
    let snapshot = db.snapshot().unwrap();
    let rows = snapshot.raw_rows(table).unwrap().map(Result::unwrap);
    rows.map(|(row_key, stored)| (row_key.value().to_vec(), stored.value().to_vec())).collect()
}

/// All rows but those of `Meta`, as they are on disk.
fn list_all_stored(db: &Db) -> Vec<Vec<(Vec<u8>, Vec<u8>)>> {
    Table::ALL[1..].iter().map(|table| list_stored(db, *table)).collect()
}

/// A database with some objects, in this release's format.
fn fill_database(disk: &TestDisk) -> Db {
    let db = open_db(disk);
    db.commit(&(0..OBJECT_COUNT).map(put_object).collect::<Vec<_>>()).expect("committed");
    db
}

/// Closes a database as the release of this format would have left it. In format 2, every second
/// row is from format 1.
fn close_in_format(db: Db, format: u32) {
    for table in Table::ALL {
        for (at, (row_key, _)) in list_stored(&db, table).into_iter().enumerate() {
            let is_legacy = format == 1 || format == 2 && (table == Table::Meta || at % 2 == 0);
            if row_key != FORMAT_KEY && is_legacy {
                change_stored(&db, table, &row_key, |stored| stored.truncate(stored.len() - 8));
            }
        }
    }
    change_stored(&db, Table::Meta, FORMAT_KEY, |marker| *marker = format!("mews {format}").into());
}

fn migrate_database(disk: &TestDisk) -> Db {
    let mut db = open_db(disk);
    db.migrate(UPGRADE_TIME).expect("migrated");
    db
}

fn read_object(db: &Db, n: u8) -> Result<Answer, StoreError> {
    answer_read(&Read::Object { key: object_key(n), payload: true }, &db.snapshot().unwrap())
}

fn is_damage_recorded(db: &Db) -> bool {
    db.snapshot().unwrap().get(Table::Meta, DAMAGED_COUNT_KEY).unwrap().is_some()
}

#[test]
fn migration_gives_every_row_its_checksum() {
    for format in [1, 2, 3] {
        let disk = TestDisk::default();
        let db = fill_database(&disk);
        let expected = list_all_stored(&db);
        close_in_format(db, format);
        assert_eq!(open_db(&disk).format(), Format(format), "opening alone changes no format");
        drop(migrate_database(&disk));
        let db = open_db(&disk);
        assert_eq!((db.format(), db.boot_count()), (Format::CURRENT, 4));
        assert_eq!(list_all_stored(&db), expected);
        let meta = list_stored(&db, Table::Meta);
        let bare = meta
            .iter()
            .filter(|(row_key, stored)| checksum::verify_checksum(row_key, stored).is_none());
        let marker = format!("mews {}", Format::CURRENT).into_bytes();
        assert_eq!(bare.collect::<Vec<_>>(), [&(FORMAT_KEY.to_vec(), marker)]);
        assert!(meta.iter().any(|(row_key, _)| *row_key == key::upgrade_snapshot(UPGRADE_TIME)));
        assert!(!is_damage_recorded(&db));
    }
}

#[test]
fn migration_gives_no_checksum_to_a_damaged_row() {
    let flip_last: fn(&mut Vec<u8>) = |stored| *stored.last_mut().unwrap() ^= 1;
    let zero_checksum: fn(&mut Vec<u8>) =
        |stored| stored.iter_mut().rev().take(8).for_each(|byte| *byte = 0);
    let cut: fn(&mut Vec<u8>) = |stored| stored.truncate(stored.len() - 9);
    for (table, row_key) in [(Table::Object, object_key(3)), (Table::Inline, payload_key(3))] {
        for damage in [flip_last, zero_checksum, cut] {
            let disk = TestDisk::default();
            close_in_format(fill_database(&disk), 2);
            change_stored(&open_db(&disk), table, &row_key, damage);
            let db = migrate_database(&disk);
            assert_eq!(db.snapshot().unwrap().get(table, &row_key), Ok(Some(Stored::Damaged)));
            assert!(is_damage_recorded(&db));
            let damaged = (0..OBJECT_COUNT).filter(|n| read_object(&db, *n).is_err());
            assert_eq!(damaged.collect::<Vec<_>>(), [3]);
            db.commit(&[put_object(3)]).expect("committed");
            assert!(read_object(&db, 3).is_ok(), "another replica's row replaces it");
        }
    }
}

#[test]
fn migration_refuses_a_row_of_another_table() {
    let disk = TestDisk::default();
    close_in_format(fill_database(&disk), 1);
    let counter = encode(&CounterRow::default());
    change_stored(&open_db(&disk), Table::Object, &object_key(3), |stored| *stored = counter);
    let value = migrate_database(&disk).snapshot().unwrap().get(Table::Object, &object_key(3));
    assert!(value.unwrap().unwrap().is_damaged());
}

/// A disk that fails for good at its sync with this number, and loses what that should have synced.
#[derive(Debug)]
struct FailingDisk {
    disk: TestDisk,
    synced: TestDisk,
    syncs_left: AtomicUsize,
}

impl StorageBackend for FailingDisk {
    fn len(&self) -> Result<u64, BackendError> {
        self.disk.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.disk.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.disk.set_len(len)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.disk.write(offset, data)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if self.syncs_left.fetch_sub(1, Ordering::Relaxed) == 0 {
            self.disk.lock_state().1 = true;
        }
        self.synced.lock_state().0 = self.disk.lock_if_healthy()?.0.clone();
        Ok(())
    }
}

#[test]
fn an_interrupted_migration_is_finished_by_the_next_start() {
    let old = TestDisk::default();
    let db = fill_database(&old);
    let expected = list_all_stored(&db);
    close_in_format(db, 1);
    let copy = || TestDisk(Arc::new(Mutex::new(old.lock_state().clone())));
    let mut resumed = 0;
    for syncs in 0.. {
        let synced = copy();
        let disk = FailingDisk { disk: copy(), synced: synced.clone(), syncs_left: syncs.into() };
        if Db::open(disk, CACHE_BYTES, DELAYS).and_then(|mut db| db.migrate(UPGRADE_TIME)).is_ok() {
            break;
        }
        let mut db = open_db(&synced);
        if db.format() == Format::CURRENT {
            resumed += 1;
        } else {
            db.migrate(UPGRADE_TIME).expect("migrated");
        }
        assert_eq!(list_all_stored(&db), expected, "after {syncs} syncs");
    }
    assert!(resumed > Table::ALL.len(), "{resumed}");
}

/// A migration has changed the marker to format 3, and was interrupted.
#[test]
fn unfinished_migration_to_format_3_is_finished_before_the_next_one() {
    let old = TestDisk::default();
    let db = fill_database(&old);
    let expected = list_all_stored(&db);
    close_in_format(db, 2);
    let mut resumed = 0;
    for syncs in (0..).step_by(3) {
        let copy = || TestDisk(Arc::new(Mutex::new(old.lock_state().clone())));
        let synced = copy();
        let disk = FailingDisk { disk: copy(), synced: synced.clone(), syncs_left: syncs.into() };
        if Db::open(disk, CACHE_BYTES, DELAYS).and_then(|mut db| db.migrate(UPGRADE_TIME)).is_ok() {
            break;
        }
        let database = Builder::new().create_with_backend(synced.clone()).unwrap();
        let transaction = database.begin_write().unwrap();
        let meta = transaction.open_table(table_definition(Table::Meta)).unwrap();
        if meta.get(&b"migration"[..]).unwrap().is_none() {
            continue;
        }
        drop(meta);
        Format(3).write_marker(&transaction).unwrap();
        transaction.commit().unwrap();
        drop(database);
        let mut db = open_db(&synced);
        // So the snapshot that precedes the next migration is a sound one of format 3.
        assert_eq!((db.format(), list_all_stored(&db)), (Format(3), expected.clone()));
        db.migrate(UPGRADE_TIME).expect("migrated");
        assert_eq!((db.format(), list_all_stored(&db)), (Format::CURRENT, expected.clone()));
        resumed += 1;
    }
    assert!(resumed > 3, "{resumed}");
}

#[test]
fn a_snapshot_before_the_migration_has_the_earlier_format() {
    let disk = TestDisk::default();
    close_in_format(fill_database(&disk), 1);
    let db = open_db(&disk);
    // As the replay of a journal does.
    db.commit(&[put_object(OBJECT_COUNT)]).expect("committed");
    db.end_journal().expect("ended");
    let copied = TestDisk::default();
    crate::copy::copy_database(&db, copied.clone(), &mut || {}).expect("copied");
    let snapshot = open_db(&copied);
    assert_eq!(snapshot.format(), Format(1));
    assert_eq!(snapshot.boot_count(), db.boot_count(), "by that, a start notices the restore");
    let mut rows = Table::ALL.into_iter().flat_map(|table| list_stored(&snapshot, table));
    assert!(rows.all(|(_, stored)| !stored.ends_with(&checksum::CHECKSUM_TRAILER)));
    let journal = snapshot.snapshot().unwrap().get(Table::Meta, JOURNAL_KEY);
    assert_eq!(journal, Ok(Some(Stored::Sound(vec![0; 8]))), "format 1 has only a number there");
    assert!(read_object(&snapshot, OBJECT_COUNT).is_ok_and(|found| found.into_object().is_some()));
}

#[test]
fn migration_from_format_1_counts_the_parts_of_open_uploads() {
    let disk = TestDisk::default();
    let db = open_db(&disk);
    let bucket = BucketId([7; 16]);
    let id = make_version(1);
    let part = PartRow {
        data: id,
        size: 20,
        block_max: 8,
        etag: String::new(),
        checksum: None,
        salt: None,
        finished: None,
    };
    let ops = vec![
        Op::merge(bucket.0, &BucketRow { shards: 1, ..BucketRow::default() }),
        Op::merge(key::upload(bucket, 0, b"k", id), &UploadRow::Open(Default::default())),
        Op::merge(key::part(Position::of_shard(bucket, 0), id, 1), &part),
    ];
    db.commit(&[Batch::new(Timestamp(1), ops)]).expect("committed");
    let expected = list_all_stored(&db);
    let old = checksum::append_checksum(
        &bucket.0,
        &encode(&CounterRow { uploads: 1, ..CounterRow::default() }),
    );
    change_stored(&db, Table::Counter, &bucket.0, |stored| *stored = old);
    let transaction = db.database.begin_write().expect("a transaction");
    transaction.delete_table(table_definition(Table::OpenUpload)).expect("deleted");
    transaction.open_table(table_definition(Table::OpenUpload)).expect("an empty table");
    transaction.commit().expect("committed");
    close_in_format(db, 1);
    assert_eq!(list_all_stored(&migrate_database(&disk)), expected);
}

#[test]
fn migration_from_format_3_weighs_metadata() {
    let disk = TestDisk::default();
    let db = fill_database(&disk);
    let bucket = [5; 16];
    let op = Op::merge(bucket, &BucketRow { shards: 1, ..BucketRow::default() });
    db.commit(&[Batch::new(Timestamp(1), vec![op])]).expect("committed");
    let expected = list_all_stored(&db);
    let old = encode(&CounterRow { objects: 20, bytes: 190, ..CounterRow::default() });
    change_stored(&db, Table::Counter, &bucket, |it| {
        *it = checksum::append_checksum(&bucket, &old)
    });
    close_in_format(db, 3);
    assert_eq!(list_all_stored(&migrate_database(&disk)), expected);
}
