//! Compares the table with the code's own lists of operations, calls and pages.

use std::collections::BTreeSet;

use mews_core::{
    admin::SPECIAL_PATHS,
    admin_api::call::Call,
    s3::request::{Operation, operations},
};

use super::table::Table;

const CONSOLE_APP: &str = include_str!("../../../admin/console/app.js");

/// The keys of the console's object `PAGES`.
fn list_pages() -> impl Iterator<Item = &'static str> {
    let lines = CONSOLE_APP.lines().skip_while(|line| *line != "const PAGES = {").skip(1);
    lines.take_while(|line| *line != "};").filter_map(|line| Some(line.split_once(':')?.0.trim()))
}

/// The requests without a row, and the rows without a request.
pub(super) fn find_gaps(table: &Table) -> Vec<String> {
    let served = operations().filter(|it| !matches!(it, Operation::Unsupported { .. }));
    let s3 = served.chain([Operation::Options]).map(|it| format!("S3 {}", it.name()));
    let admin = Call::ALL.iter().map(|call| call.name()).chain(SPECIAL_PATHS);
    let admin = admin.map(|name| format!("Admin {name}"));
    let console = list_pages().map(|page| format!("Console {page}"));
    let known: BTreeSet<String> = s3.chain(admin).chain(console).collect();
    let listed: BTreeSet<String> = table.rows().map(|row| row.subject().to_owned()).collect();
    let missing = known.difference(&listed);
    let missing = missing.map(|name| format!("{name}: add a row in core/sim/round-trips"));
    let unknown = listed.difference(&known).map(|name| format!("{name}: no such request"));
    missing.chain(unknown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operation_call_and_page_has_a_row() {
        let mut table = Table::load().unwrap();
        assert_eq!(find_gaps(&table), Vec::<String>::new());
        table.retain_blocks("Console");
        assert!(find_gaps(&table).iter().any(|gap| gap.starts_with("S3 PutObject:")));
    }
}
