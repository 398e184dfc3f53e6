//! Checks the page `core/docs/compatibility.md` against the table of operations.

use std::collections::BTreeSet;

use crate::request::{Operation, operations};

const PAGE: &str = include_str!("../../docs/compatibility.md");

/// The names in backticks in the second column of the table under this heading.
fn list_documented(heading: &str) -> BTreeSet<&'static str> {
    let (_, rest) = PAGE.split_once(&format!("\n### {heading}\n")).expect("the heading");
    let lines = rest.lines().take_while(|line| !line.starts_with('#'));
    let cells = lines.filter_map(|line| line.split('|').nth(2));
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

fn find_heading(op: Operation) -> &'static str {
    if matches!(op, Operation::ReadUnset { .. }) {
        "Answered as never set"
    } else if matches!(op, Operation::Unsupported { .. }) {
        "Refused"
    } else {
        "Supported"
    }
}

#[test]
fn compatibility_page_matches_operation_table() {
    for heading in operations().map(find_heading).collect::<BTreeSet<_>>() {
        let routed = operations().filter(|op| find_heading(*op) == heading);
        let routed: BTreeSet<_> = routed.map(Operation::name).collect();
        let documented = list_documented(heading);
        let wrong: Vec<_> = routed.symmetric_difference(&documented).collect();
        assert!(wrong.is_empty(), "add or remove these under \"{heading}\": {wrong:?}");
    }
}
