//! A single node, in whose database a bit of one object's row has flipped.

use mews_core::daemon::plan;

use super::*;

const MARK: &str = "the row that rots";

fn damage_marked_row(daemon: &mut Daemon) {
    assert!(daemon.terminate().success());
    let path = daemon.dir().join(plan::META_DIR).join(plan::DATABASE);
    let mut bytes = fs::read(&path).expect("a database");
    for at in 0..bytes.len() {
        if bytes[at..].starts_with(MARK.as_bytes()) {
            bytes[at] ^= 1;
        }
    }
    fs::write(path, bytes).expect("a database");
    daemon.start_again();
}

#[test]
fn backup_names_a_damaged_object_keeps_its_copy_and_copies_the_others() {
    let mut site = Site::start();
    let backup = site.path("backup");
    let read_copy = |key: &str| fs::read_to_string(format!("{backup}/{BUCKET}/{key}")).unwrap();
    site.bucket(BUCKET).send_ok("PUT", ("b", ""), &[("x-amz-meta-mark", MARK)], b"old");
    site.run_ok(&["backup", &backup]);
    damage_marked_row(&mut site.daemon);
    let bucket = site.bucket(BUCKET);
    bucket.put("a", b"before");
    bucket.put("c", b"after");
    let omission = format!("{BUCKET}/b: its record in the store is damaged");
    for _ in 0..2 {
        site.expect(&["backup", &backup, "--keep", "0"], 1, &omission);
        assert_eq!(["a", "b", "c"].map(read_copy), ["before", "old", "after"]);
    }
    assert_eq!(bucket.list_versions().len(), 3);

    // The counter has the size of the old content, which is too little for this deletion.
    bucket.put("b", &[7; 1000]);
    bucket.send_ok("DELETE", ("b", ""), &[], b"");
}
