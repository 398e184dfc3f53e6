//! Tests of the in-memory disk.

use super::*;

#[test]
fn only_synced_files_always_survive_a_crash() {
    let mut lost = 0;
    let mut kept = 0;
    for n in 0..64 {
        let disk = MemDisk::new();
        disk.create_dir("d").unwrap();
        disk.sync_dirs(&[String::new()]).unwrap();
        disk.create("d/sure", b"abc").unwrap();
        disk.sync(&["d/sure".to_owned()]).unwrap();
        disk.sync_dirs(&["d".to_owned()]).unwrap();
        disk.create("d/unsynced", b"abc").unwrap();
        disk.crash(&mut Seed::new([n; 32]));
        assert_eq!(disk.read("d/sure").unwrap(), b"abc");
        match disk.read("d/unsynced") {
            Ok(bytes) if bytes == b"abc" => kept += 1,
            _ => lost += 1,
        }
    }
    assert!(lost > 16 && kept > 4, "{lost} lost, {kept} kept: a crash must be able to do both");
}

#[test]
fn crash_may_lose_a_file_in_an_unsynced_directory() {
    let lost = (0..64).filter(|n| {
        let disk = MemDisk::new();
        disk.create_dir("d").unwrap();
        disk.create("d/f", b"abc").unwrap();
        disk.sync(&["d/f".to_owned()]).unwrap();
        disk.sync_dirs(&["d".to_owned()]).unwrap();
        disk.crash(&mut Seed::new([*n; 32]));
        disk.list_files().is_empty()
    });
    assert!(lost.count() > 8, "the name of `d` was never synced");
}

#[test]
fn full_disk_keeps_a_partially_written_file() {
    let disk = MemDisk::new();
    disk.set_capacity(2);
    assert_eq!(disk.create("f", b"abc"), Err(DiskError::NoSpace));
    assert_eq!(disk.read("f").unwrap(), b"ab");
    assert_eq!(disk.space("").unwrap().available, 0);
}
