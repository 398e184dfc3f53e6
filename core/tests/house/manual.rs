//! Rules for the pages of the manual.

use std::{fs, path::Path};

use crate::{list_sources, read_code};

/// A reworded message must also change on the page on which users search for it.
#[test]
fn troubleshooting_quotes_only_existing_messages() {
    let core = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = [".", "../shell-tokio", "../cli/src"]
        .map(|folder| list_sources(&core.join(folder)))
        .concat();
    let is_test = |file: &Path| {
        file.strip_prefix(core).is_ok_and(|path| path.to_string_lossy().contains("tests"))
    };
    let code: String =
        files.iter().filter(|file| !is_test(file)).map(|file| read_code(file)).collect();
    // Joins the lines of wrapped strings.
    let code: String = code.split("\\\n").map(str::trim_start).collect();
    let page = fs::read_to_string(core.join("docs/troubleshooting.md")).expect("the page");
    let cells = page.lines().filter(|line| line.starts_with("| `"));
    let cells = cells.filter_map(|row| row.split('|').nth(1));
    let quotes: Vec<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(!quotes.is_empty(), "the page has no table of messages");
    let missing: Vec<&str> = quotes.into_iter().filter(|quote| !code.contains(quote)).collect();
    assert!(missing.is_empty(), "docs/troubleshooting.md quotes unknown messages: {missing:?}");
}
