//! An import tells its user when the cutover seems to be over, and how to go on.

use super::{
    ImportPair,
    differences::{send_with, start_empty},
    parse_summary,
};
use crate::signed;

#[test]
fn withheld_copy_exits_with_2_and_names_the_witness_and_the_ways_on() {
    let stores = start_empty();
    let ImportPair { source, target } = &stores;
    send_with(source, "PUT early", &[], "early");
    stores.import_all();
    send_with(target, "PUT probe", &[], "a test");
    send_with(source, "PUT late", &[], "late");
    let output = stores.import_garage(&["--yes"]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    let text = String::from_utf8_lossy(&output.stderr);
    let last_line = text.lines().last().expect("a message");
    for part in ["1 object", "conformance/probe", "delete it", "--bucket", "--after-cutover"] {
        assert!(last_line.contains(part), "`{part}` is missing: {last_line}");
    }
    assert_eq!(signed::get(target, "late").status, 404);
    send_with(target, "DELETE probe", &[], "");
    assert_eq!(stores.import_all()["objects"], 1);
}

#[test]
fn key_that_was_deleted_in_the_cluster_is_a_note_and_does_not_return() {
    let stores = start_empty();
    stores.run_at_source(&["key", "import", "LEAVER", "secret-of-the-leaver"]);
    stores.import_all();
    let mut delete =
        stores.command(&stores.target, &["key", "delete", "LEAVER", "--yes", "--json"]);
    parse_summary(&delete.output().expect("it runs"));
    let summary = stores.import_all();
    assert!(summary["notes"].to_string().contains("LEAVER"), "{summary}");
}
