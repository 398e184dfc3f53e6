use super::*;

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
        // In a debug build, redb reads all pages when it opens a file. So the damage comes later, and there is no cache.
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
