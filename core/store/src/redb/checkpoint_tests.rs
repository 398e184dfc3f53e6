//! The bytes that rare commits write, the age that the journal reaches, and damage to its end.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::*;
use crate::journal::{
    FIRST_RECORD_OFFSET, JOURNAL_BYTES, SyncPolicy, empty_journal, encode_record, parse_journal,
};

const PAGE_BYTES: usize = 4096;

/// A file that counts the bytes written to it.
#[derive(Clone, Debug, Default)]
struct CountingDisk {
    disk: TestDisk,
    written: Arc<AtomicUsize>,
}

impl StorageBackend for CountingDisk {
    fn len(&self) -> Result<u64, BackendError> {
        self.disk.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.disk.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.disk.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.disk.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.written.fetch_add(data.len(), Relaxed);
        self.disk.write(offset, data)
    }
}

/// A database with a journal, and the files of both.
fn open_with_journal() -> (Db, CountingDisk, CountingDisk) {
    open_with_journal_of(JOURNAL_BYTES)
}

fn open_with_journal_of(bytes: usize) -> (Db, CountingDisk, CountingDisk) {
    let file = CountingDisk::default();
    let journal = CountingDisk::default();
    let db = Db::open(file.clone(), 16 * CACHE_BYTES, DELAYS).unwrap();
    journal.disk.lock_state().0 = empty_journal(&[1; 16], SyncPolicy::EachRecord, bytes);
    db.begin_journal(journal.clone(), [1; 16], SyncPolicy::EachRecord).unwrap();
    (db, file, journal)
}

#[test]
fn a_small_database_needs_no_journal_after_ten_idle_seconds() {
    let (db, file, _) = open_with_journal();
    let count_bytes_of_seconds = |seconds: usize| {
        (0..seconds).for_each(|_| db.tick_journal(400_000_000).unwrap());
        file.written.swap(0, Relaxed)
    };
    count_bytes_of_seconds(0);
    for name in ["first", "second"] {
        db.commit(&[put_batch(name, 1)]).unwrap();
        assert_eq!(count_bytes_of_seconds(10), 0);
    }
    assert!(count_bytes_of_seconds(1) > 0);
    assert_eq!(count_bytes_of_seconds(5000), 0);
    let copy = TestDisk(Arc::new(Mutex::new(file.disk.lock_state().clone())));
    assert_eq!(read_text(&open_db(&copy), "second").as_deref(), Some("second 1"));
}

#[test]
fn the_repair_of_a_row_is_replayed_although_the_row_reads_as_sound_again() {
    let (db, file, journal) = open_with_journal();
    let table = Table::Meta;
    let key = b"garbled".to_vec();
    db.set_meta(&key, b"sound").unwrap();
    let guard = crate::Guard::Unchanged { table, key: key.clone(), value: crate::Stored::Damaged };
    let repair =
        Batch::new(Timestamp(1), vec![Op::Remove { table, key: key.clone() }]).with_guard(guard);
    let record = encode_record(&[1; 16], 1, &[(&repair, None)], &[]);
    journal.write(FIRST_RECORD_OFFSET, &record).unwrap();

    let crashed = open_db(&TestDisk(Arc::new(Mutex::new(file.disk.lock_state().clone()))));
    let bytes = journal.disk.lock_state().0.clone();
    let replay = crashed.replay(Some(parse_journal(&bytes, "").unwrap()));
    assert_eq!(replay, Ok(JournalReplay::Records { count: 1, is_complete: true }));
    assert_eq!(crashed.snapshot().unwrap().get(table, &key), Ok(None));
}

#[test]
fn a_journal_that_is_cut_short_is_replayed_and_incomplete() {
    let (db, file, journal) = open_with_journal();
    db.commit(&[put_batch("first", 1)]).unwrap();
    db.commit(&[put_batch("second", 1)]).unwrap();
    let crashed = open_db(&TestDisk(Arc::new(Mutex::new(file.disk.lock_state().clone()))));
    let bytes = journal.disk.lock_state().0.clone();
    let replay = crashed.replay(Some(parse_journal(&bytes[..8192], "").unwrap()));
    assert_eq!(replay, Ok(JournalReplay::Records { count: 1, is_complete: false }));
}

/// Replays a damaged copy of the journal onto a copy of the database, as after a crash.
fn replay_damaged(
    file: &CountingDisk,
    journal: &CountingDisk,
    damage: fn(&mut [u8]),
) -> Result<JournalReplay, StoreError> {
    let crashed = open_db(&TestDisk(Arc::new(Mutex::new(file.disk.lock_state().clone()))));
    let mut bytes = journal.disk.lock_state().0.clone();
    damage(&mut bytes);
    crashed.replay(Some(parse_journal(&bytes, "").expect("it has a header")))
}

#[test]
fn damage_to_the_last_records_is_noticed_after_a_tick() {
    let (db, file, journal) = open_with_journal_of(4 * PAGE_BYTES);
    // The second round overwrites the records of the first, and begins beside its mark.
    for round in 1..=2 {
        db.commit(&[put_batch("first", round)]).unwrap();
        db.commit(&[put_batch("second", round)]).unwrap();
        let replay = |damage| replay_damaged(&file, &journal, damage).unwrap();
        let flip_bit: fn(&mut [u8]) = |bytes| bytes[2 * PAGE_BYTES + 40] ^= 1;
        let torn = JournalReplay::Records { count: 1, is_complete: true };
        assert_eq!(replay(flip_bit), torn, "the record may still be unacknowledged");
        db.tick_journal(u64::MAX).unwrap();
        assert_eq!(replay(flip_bit), JournalReplay::Records { count: 1, is_complete: false });
        let erased = replay(|bytes| bytes[PAGE_BYTES..3 * PAGE_BYTES].fill(0));
        assert_eq!(erased, JournalReplay::Records { count: 0, is_complete: false });
        let whole = JournalReplay::Records { count: 2, is_complete: true };
        assert_eq!(replay(|_| {}), whole, "the mark is not applied");
        assert_eq!(replay(|bytes| bytes[3 * PAGE_BYTES + 5] ^= 1), whole, "a torn mark");
        db.checkpoint().unwrap();
        assert_eq!(replay(flip_bit), JournalReplay::Records { count: 0, is_complete: true });
    }
}

#[test]
fn journal_without_records_gets_no_mark() {
    // A full disk's journal has only its header, and that of three pages has room for one record.
    for pages in [1, 3] {
        let (db, file, journal) = open_with_journal_of(pages * PAGE_BYTES);
        db.commit(&[put_batch("first", 1)]).unwrap();
        db.commit(&[put_batch("does not fit", 1)]).unwrap();
        journal.written.store(0, Relaxed);
        (0..100).for_each(|_| db.tick_journal(u64::MAX).unwrap());
        assert_eq!(journal.written.load(Relaxed), 0, "{pages} pages");
        let replay = replay_damaged(&file, &journal, |_| {});
        assert_eq!(replay, Ok(JournalReplay::Records { count: 0, is_complete: true }));
    }
}

#[test]
fn commits_once_a_minute_write_only_the_journal_of_a_large_database_for_exactly_an_hour() {
    let (db, file, journal) = open_with_journal();
    let count_bytes_of_seconds = |seconds: usize| {
        (0..seconds).for_each(|_| db.tick_journal(400_000_001).unwrap());
        file.written.swap(0, Relaxed)
    };
    count_bytes_of_seconds(0);
    assert_eq!(count_bytes_of_seconds(5000), 0, "an empty journal does not age");
    for minute in 1..=120 {
        db.commit(&[put_batch(&format!("{minute}"), 1)]).unwrap();
        assert_eq!(count_bytes_of_seconds(60) > 0, minute % 60 == 0, "minute {minute}");
        assert_eq!(journal.written.swap(0, Relaxed), 2 * PAGE_BYTES, "a record and its mark");
    }
    let copy = TestDisk(Arc::new(Mutex::new(file.disk.lock_state().clone())));
    assert_eq!(read_text(&open_db(&copy), "120").as_deref(), Some("120 1"), "without the journal");
}
