//! Commands that list a bucket, with one object less, exactly, and one more than one and two pages.

use std::fs;

use super::{Site, assert_equal_folders};

#[test]
#[ignore = "stores 9,000 objects"]
fn restore_backup_and_forced_deletion_are_complete_at_the_edges_of_pages() {
    let site = Site::start();
    let photos = site.path("photos");
    fs::create_dir(&photos).expect("a folder");
    for count in [999, 1000, 1001, 1999, 2000, 2001] {
        for number in 0..count {
            fs::write(format!("{photos}/{number}"), "x").expect("a file");
        }
        site.run_ok(&["restore", &photos, "--yes"]);
        site.expect(&["restore", &photos, "--yes"], 0, "Copied 0 objects");
        let backup = site.path(&format!("backup-{count}"));
        site.run_ok(&["backup", &backup]);
        assert_equal_folders(&photos, &format!("{backup}/photos"));
        site.expect(&["restore", &backup, "--yes"], 0, "Copied 0 objects");
        site.expect(&["bucket", "delete", "photos", "--force", "--yes"], 0, "Deleted bucket");
    }
}
