//! Copies of a database that is being written.

use super::*;
use crate::copy::{FULL_CHUNK_BYTES, copy_database, copy_in_chunks, verify_rows};

fn fill_database(count: u64) -> Db {
    let db = open_db(&TestDisk::default());
    let batches: Vec<Batch> = (0..count).map(|n| put_batch(&format!("{n:04}"), 1)).collect();
    db.commit(&batches).expect("committed");
    db
}

/// All rows as stored, except those of [`Table::Meta`], which marks a copy.
fn list_rows(db: &Db) -> Vec<(Table, Vec<u8>, Vec<u8>)> {
    let snapshot = db.snapshot().unwrap();
    let mut rows = Vec::new();
    for table in Table::ALL.into_iter().filter(|table| *table != Table::Meta) {
        for (key, value) in snapshot.raw_rows(table).unwrap().map(Result::unwrap) {
            rows.push((table, key.value().to_vec(), value.value().to_vec()));
        }
    }
    rows
}

#[test]
fn copy_equals_the_database_at_its_last_step() {
    let db = fill_database(1000);
    let copied = TestDisk::default();
    let mut steps = 1;
    let mut write = || {
        steps += 1;
        // On both sides of the cursor: new objects, replaced ones, and removed rows.
        for name in [steps, 500 + steps, 990 - steps].map(|n| format!("{n:04}")) {
            let table = Table::Object;
            let key = named_key(&format!("{:04}", 100 + steps));
            let remove = Batch::new(Timestamp(1), vec![Op::Remove { table, key }]);
            db.commit(&[put_batch(&name, steps), put_batch(&format!("{name}+"), 1), remove])
                .unwrap();
        }
    };
    copy_database(&db, copied.clone(), &mut write).expect("copied");
    assert!(steps > 5, "only {steps} steps");
    assert!(list_rows(&open_db(&copied)) == list_rows(&db));
}

#[test]
fn copy_that_falls_behind_the_writer_is_finished_from_one_state() {
    let db = fill_database(500);
    let copied = TestDisk::default();
    let mut states = Vec::new();
    let mut write = || {
        let at = states.len() as u64 + 2;
        let batches: Vec<Batch> = (0..500).map(|n| put_batch(&format!("{n:04}"), at)).collect();
        db.commit(&batches).unwrap();
        states.push(list_rows(&db));
    };
    copy_database(&db, copied.clone(), &mut write).expect("copied");
    assert!(states.len() > 2 && list_rows(&open_db(&copied)) == states[0]);
    assert!(db.lock_change_log().is_none());
}

#[test]
fn writes_during_a_copy_reuse_the_pages_of_the_database() {
    let db = fill_database(1000);
    let count_pages = || db.database.begin_write().unwrap().stats().unwrap().allocated_pages();
    let before = count_pages();
    let mut most = 0;
    let mut commits = 0;
    let mut write = || {
        for _ in 0..10 {
            commits += 1;
            db.commit(&[put_batch("rewritten", commits)]).unwrap();
        }
        most = most.max(count_pages());
    };
    copy_database(&db, TestDisk::default(), &mut write).expect("copied");
    // Without reuse, each commit takes several pages.
    assert!(
        commits > 50 && most < before + commits,
        "{before} pages, {most} after {commits} commits"
    );
}

#[test]
fn copy_lacks_the_trash() {
    use crate::trash::{self, TrashSwitch};
    let db = fill_database(500);
    let switch = TrashSwitch { budget: 1 << 20, ..TrashSwitch::default() };
    db.set_meta(trash::SWITCH_KEY, &crate::table::encode(&switch)).unwrap();
    db.set_meta(trash::ADDED_KEY, &crate::table::encode(&0_u64)).unwrap();
    let mut at = 1;
    let mut overwrite = || {
        at += 1;
        db.commit(&[put_batch("0001", at)]).unwrap();
    };
    overwrite();
    let copied = TestDisk::default();
    copy_database(&db, copied.clone(), &mut overwrite).expect("copied");
    let count_trash = |db: &Db| {
        let snapshot = db.snapshot().unwrap();
        let rows = snapshot.raw_rows(Table::Meta).unwrap().map(Result::unwrap);
        rows.filter(|(key, _)| trash::is_trash_row(Table::Meta, key.value())).count()
    };
    assert!(count_trash(&db) > 3);
    assert_eq!(count_trash(&open_db(&copied)), 0);
}

#[test]
fn copy_owns_no_snapshots() {
    use crate::{
        snapshots::{OWN_SNAPSHOTS_KEY, OwnSnapshot},
        table,
    };
    let db = fill_database(1);
    let copied = TestDisk::default();
    let own = [OwnSnapshot { at: Timestamp(1), is_daily: true, is_complete: true, state: None }];
    db.set_meta(OWN_SNAPSHOTS_KEY, &table::encode(&own.to_vec())).unwrap();
    copy_database(&db, copied.clone(), &mut || {}).expect("copied");
    let value = open_db(&copied).snapshot().unwrap().get(Table::Meta, OWN_SNAPSHOTS_KEY).unwrap();
    assert_eq!(table::decode::<Vec<OwnSnapshot>>(Table::Meta, &value.unwrap()), Ok(Vec::new()));
}

#[test]
fn a_copy_records_rot_that_nobody_has_read() {
    let disk = TestDisk::default();
    let is_recorded = |db: &Db| {
        copy_database(db, TestDisk::default(), &mut || {}).unwrap();
        db.snapshot().unwrap().get(Table::Meta, crate::DAMAGED_COUNT_KEY).unwrap().is_some()
    };
    let db = open_db(&disk);
    db.commit(&[put_batch("the only copy", 7)]).unwrap();
    assert!(!is_recorded(&db));
    drop(db);
    flip_bits(&disk, b"the only copy 7");
    assert!(is_recorded(&open_db(&disk)));
}

#[test]
fn verification_finds_rot_in_any_step_and_writes_nothing() {
    let disk = TestDisk::default();
    let db = open_db(&disk);
    let batches: Vec<Batch> = (0..500).map(|n| put_batch(&format!("row {n:04}"), 7)).collect();
    db.commit(&batches).unwrap();
    let before = disk.lock_state().0.clone();
    let mut steps = 0;
    assert_eq!(verify_rows(&db, &mut || steps += 1), Ok(true));
    assert!(steps > Table::ALL.len() + 5 && disk.lock_state().0 == before, "{steps} steps");
    drop(db);
    flip_bits(&disk, b"row 0499 7");
    assert_eq!(verify_rows(&open_db(&disk), &mut || {}), Ok(false));
}

/// Records the offset and the length of each write.
#[derive(Clone, Debug, Default)]
struct RecordingDisk(TestDisk, Arc<Mutex<Vec<(u64, usize)>>>);

impl StorageBackend for RecordingDisk {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.1.lock().unwrap().push((offset, data.len()));
        self.0.write(offset, data)
    }
}

#[test]
fn copy_writes_each_page_about_once() {
    let db = open_db(&TestDisk::default());
    let ops = (0..40_000).map(|number| Op::Merge {
        table: Table::Meta,
        key: format!("{number:050}").into_bytes(),
        value: vec![1; 100],
        inline: None,
    });
    db.commit(&[Batch::new(Timestamp(1), ops.collect())]).unwrap();
    let measure_percent = |chunk_bytes| {
        let disk = RecordingDisk::default();
        copy_in_chunks(&db, disk.clone(), chunk_bytes, &mut || ()).unwrap();
        let writes = disk.1.lock().unwrap().clone();
        let written: usize = writes.iter().map(|(_, len)| len).sum();
        let distinct: usize = std::collections::BTreeMap::from_iter(writes).values().sum();
        println!("chunks of {chunk_bytes} bytes: {written} bytes written, {distinct} distinct");
        100 * written / distinct
    };
    let [fitting, oversized] = [FULL_CHUNK_BYTES, 8 * FULL_CHUNK_BYTES].map(measure_percent);
    assert!(fitting < 110 && oversized > 110, "{fitting} % and {oversized} %");
}
