use super::*;
use crate::{
    DAMAGED_COUNT_KEY, ListFilter, ListQuery, ListStart, NEW_DAMAGE_KEY, digest::CompareQuery,
    recount::RecountQuery,
};

fn open_with_damaged_row() -> Db {
    let db = open_db(&TestDisk::default());
    write_damaged_row(&db);
    db
}

fn write_damaged_row(db: &Db) {
    db.commit(&[put_batch("a", 1)]).unwrap();
    change_stored(db, Table::Object, &named_key("a"), |stored| stored[3] ^= 1);
}

/// Whether the next commit leaves damage on record. Removes the record, as a repair does.
fn take_record(db: &Db) -> bool {
    db.commit(&[]).unwrap();
    let keys = [NEW_DAMAGE_KEY, DAMAGED_COUNT_KEY];
    let rows = db.snapshot().unwrap();
    let removals = keys.map(|key| Op::Remove { table: Table::Meta, key: key.to_vec() });
    db.commit(&[Batch::new(Timestamp(1), removals.to_vec())]).unwrap();
    keys.iter().all(|key| rows.get(Table::Meta, key).unwrap().is_some())
}

#[test]
fn each_kind_of_read_records_the_damage_that_it_meets() {
    let table = Table::Object;
    let bucket = BucketId([5; 16]);
    let list = ListQuery {
        table,
        bucket,
        shards: vec![0],
        prefix: Vec::new(),
        delimiter: Vec::new(),
        from: ListStart::Start,
        limit: 9,
        merged: false,
        filter: ListFilter::All,
    };
    for read in [
        Read::Get(vec![(table, named_key("a"))]),
        Read::Object { key: named_key("a"), payload: false },
        Read::ObjectDigest(named_key("a")),
        Read::Scan { table, from: Vec::new(), until: None, limit: 9 },
        Read::List(list.clone()),
        Read::ListDigest(list),
        Read::Compare(CompareQuery::Hashes { table, range: Default::default(), limit: 9 }),
        Read::Recount(RecountQuery::Bucket { bucket, shards: 1 }),
    ] {
        let db = open_with_damaged_row();
        assert!(!take_record(&db));
        let answer = answer_read(&read, &db.snapshot().unwrap());
        assert!(db.has_unrecorded_damage() && take_record(&db), "{read:?}: {answer:?}");
    }
}

#[test]
fn each_kind_of_write_records_the_damage_that_it_meets() {
    let table = Table::Object;
    let batch = |ops| Batch::new(Timestamp(1), ops);
    for write in [
        put_batch("a", 2),
        batch(vec![Op::Remove { table, key: named_key("a") }]),
        batch(vec![Op::Forget { table, key: named_key("a") }]),
        batch(Vec::new()).with_guard(Guard::Absent { table, key: named_key("a") }),
    ] {
        let db = open_with_damaged_row();
        db.commit(std::slice::from_ref(&write)).unwrap();
        assert!(db.has_unrecorded_damage() && take_record(&db), "{write:?}");
    }
}

#[test]
fn damaged_row_is_recorded_once_until_it_is_written_again() {
    let db = open_with_damaged_row();
    let scan_and_take_record = || {
        for table in Table::ALL {
            let scan = Read::Scan { table, from: Vec::new(), until: None, limit: 99 };
            answer_read(&scan, &db.snapshot().unwrap()).unwrap();
        }
        take_record(&db)
    };
    assert!(scan_and_take_record());
    assert!(!scan_and_take_record());
    write_damaged_row(&db);
    assert!(scan_and_take_record());
}

#[test]
fn format_marker_without_a_checksum_is_no_damage() {
    let db = open_db(&TestDisk::default());
    assert!(!db.snapshot().unwrap().get(Table::Meta, FORMAT_KEY).unwrap().unwrap().is_damaged());
    assert!(!take_record(&db));
}

#[test]
fn a_zeroed_page_causes_errors_but_no_panic_and_no_wrong_answer() {
    let sound = TestDisk::default();
    let names: Vec<_> = (0..120).map(|n| format!("object {n}")).collect();
    let put_all = |at| names.iter().map(|name| put_batch(name, at)).collect::<Vec<_>>();
    open_db(&sound).commit(&put_all(1)).unwrap();
    let bytes = sound.lock_state().0.clone();
    let mut has_written_beside_damage = false;
    for (page, _) in bytes.chunks(4096).enumerate().filter(|(_, page)| page[0] != 0) {
        let disk = TestDisk(Arc::new(Mutex::new((bytes.clone(), false))));
        // The damage comes after the file is open, so that opening always succeeds. No cache hides
        // it.
        let db = Db::open(disk.clone(), 0, DELAYS).unwrap();
        disk.lock_state().0[page * 4096..][..4096].fill(0);
        let mut errors = Vec::new();
        let is_sound = crate::copy::verify_rows(&db, &mut || {}) == Ok(true);
        errors.extend(crate::copy::copy_database(&db, TestDisk::default(), &mut || {}).err());
        assert_eq!(is_sound, errors.is_empty(), "page {page}");
        assert_eq!(db.is_damaged(), db.verify_pages().is_err(), "page {page}");
        assert_eq!(db.metrics().table(Table::Meta).damaged.get(), 0, "no false alarm");
        errors.extend(db.used_bytes().err());
        for name in &names {
            match db.snapshot().and_then(|rows| rows.get(Table::Object, &named_key(name))) {
                Ok(row) => assert!(row.is_some(), "page {page}: {name}"),
                Err(error) => errors.push(error),
            }
        }
        for batch in put_all(2).into_iter().step_by(20) {
            match db.commit(&[batch]).and_then(|mut outcomes| outcomes.remove(0)) {
                Ok(_) => has_written_beside_damage |= db.is_damaged(),
                Err(error) => errors.push(error),
            }
        }
        assert!(errors.iter().all(is_page_damage), "page {page}: {errors:?}");
        assert_eq!(db.is_damaged(), !errors.is_empty(), "page {page}");
        // A daemon never closes a damaged database either.
        std::mem::forget(db);
    }
    assert!(has_written_beside_damage);
}
