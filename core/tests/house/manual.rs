//! Rules for the pages of the manual.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{list_sources, read_code};

/// The pages and sections that messages and `mewsd config-reference` of 0.2.0 to 0.6.0 name, and the changelogs of 0.5.0 and 0.6.0.
const LINKS_OF_EARLIER_RELEASES: [&str; 25] = [
    "architecture/backups.md#access",
    "docs/advanced.md#erase-something-for-good",
    "docs/alerts.md#mail",
    "docs/alerts.md#what-safe-means",
    "docs/backup-rules.md#access",
    "docs/backup.md#when-nothing-expires",
    "docs/cluster.md#a-node-that-was-cut-off",
    "docs/cluster.md#change-the-number-of-copies",
    "docs/cluster.md#distant-sites",
    "docs/cluster.md#options-of-the-store",
    "docs/cluster.md#remove-a-node",
    "docs/cluster.md#replace-a-node",
    "docs/compatibility.md#copies-and-long-requests",
    "docs/consistency.md#a-crash-and-a-damaged-journal",
    "docs/disasters.md#a-bucket-was-deleted-by-mistake",
    "docs/disasters.md#a-damaged-database",
    "docs/disasters.md#all-metadata-is-lost",
    "docs/disasters.md#lost-objects",
    "docs/disk-care.md#size-and-writes-of-the-metadata",
    "docs/install.md#a-cluster-of-containers",
    "docs/ports.md#one-public-port",
    "docs/ports.md#reverse-proxies",
    "docs/ports.md#when-a-clients-node-is-down",
    "docs/upgrades.md",
    "docs/upgrades.md#go-back",
];

fn list_pages(folder: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let entries = fs::read_dir(folder).expect("the folder");
    let files = entries.map(|entry| entry.expect("a readable folder").path());
    files.filter(|file| file.extension().is_some_and(|end| end == "md")).collect()
}

/// The lines of a page outside its code blocks.
fn read_prose(page: &Path) -> String {
    let text = fs::read_to_string(page).expect("a readable page");
    text.split("```").step_by(2).collect()
}

fn format_anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|it| it.is_alphanumeric() || ['-', '_'].contains(it)).collect()
}

fn link_exists(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let has_anchor = || {
        let prose = read_prose(&target);
        prose.lines().any(|line| line.starts_with('#') && format_anchor(line) == anchor)
    };
    target.exists() && (anchor.is_empty() || has_anchor())
}

#[test]
fn links_lead_to_existing_pages_and_sections() {
    let mut broken = Vec::new();
    for page in [".", "docs", "architecture"].map(list_pages).concat() {
        let prose = read_prose(&page);
        let links = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let links = links.filter(|link| !link.contains("://") && !link_exists(&page, link));
        broken.extend(links.map(|link| format!("{}: {link}", page.display())));
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn links_that_earlier_releases_print_still_exist() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("CONFIGURATION.md");
    for link in LINKS_OF_EARLIER_RELEASES {
        assert!(link_exists(&page, link), "keep {link}, at least with a link to its new place");
    }
}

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
