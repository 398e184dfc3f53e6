//! Rules for the pages of the manual.

use std::{
    fs,
    path::{Path, PathBuf},
};

use mews_core::level::Level;

use crate::{list_sources, read_code};

/// The pages and sections that the programs of the previous release name.
const LINKS_OF_PREVIOUS_RELEASE: [&str; 5] = [
    // An error of `mews backup`.
    "docs/backup.md#off-site-and-cloud-backups",
    // `mewsd config-reference`.
    "docs/alerts.md#mail",
    "docs/cluster.md#options-of-the-store",
    "docs/ports.md#one-public-port",
    // The systemd unit.
    "CONFIGURATION.md",
];

/// Readers search for these, so each is in a heading.
const SEARCH_TERMS: [&str; 11] = [
    "bandwidth",
    "deduplication",
    "disaster recovery",
    "downgrade",
    "failover",
    "hardware requirements",
    "migration",
    "ram",
    "ransomware",
    "split brain",
    "undelete",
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
    let folders =
        ["..", "../.github", "../testdata", "../testdata/bench", ".", "docs", "architecture"];
    let mut broken = Vec::new();
    for page in folders.map(list_pages).concat() {
        let prose = read_prose(&page);
        let links = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let links = links.filter(|link| !link.contains("://") && !link_exists(&page, link));
        broken.extend(links.map(|link| format!("{}: {link}", page.display())));
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn links_that_the_previous_release_prints_still_exist() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("CONFIGURATION.md");
    for link in LINKS_OF_PREVIOUS_RELEASE {
        assert!(link_exists(&page, link), "keep {link}, at least with a link to its new place");
    }
}

#[test]
fn contents_list_each_page() {
    let contents = read_prose(&Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/SUMMARY.md"));
    for (folder, prefix) in [("docs", ""), ("architecture", "../architecture/")] {
        for page in list_pages(folder) {
            let name = page.file_name().expect("a file").to_string_lossy();
            let is_listed = contents.contains(&format!("]({prefix}{name})"));
            assert!(is_listed || name == "SUMMARY.md", "SUMMARY.md lacks {folder}/{name}");
        }
    }
}

#[test]
fn headings_have_the_usual_search_terms() {
    let prose: String = list_pages("docs").iter().map(|page| read_prose(page)).collect();
    let headings = prose.lines().filter(|line| line.starts_with('#'));
    let anchors: Vec<String> = headings.map(|line| format!("-{}-", format_anchor(line))).collect();
    for term in SEARCH_TERMS {
        let words = format!("-{}-", format_anchor(term));
        assert!(anchors.iter().any(|anchor| anchor.contains(&words)), "no heading has {term:?}");
    }
}

/// Whether this is the number of a release of Mews, other than the current one.
fn is_other_release(number: &str) -> bool {
    (1..Level::CURRENT.0).any(|level| Level(level).release() == number)
}

fn mentions_other_release(line: &str) -> bool {
    let line = line.to_lowercase();
    let mut numbers = line.split(|it: char| !it.is_ascii_digit() && it != '.');
    numbers.any(|number| is_other_release(number.trim_matches('.')))
        || ["earlier release", "older release"].iter().any(|words| line.contains(words))
}

#[test]
fn only_the_pages_on_upgrades_mention_other_releases() {
    assert!(mentions_other_release("It needs 0.3.0."));
    assert!(mentions_other_release("docker load -i mews-0.9.0-x86_64.image.tar"));
    assert!(!mentions_other_release(Level::CURRENT.release()));
    assert!(!mentions_other_release("Listen on 0.0.0.0:3900, with restic 0.14.0."));

    let core = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut pages = ["docs", "architecture"].map(list_pages).concat();
    // The page on levels describes the migrations of stored formats.
    pages.retain(|page| !page.ends_with("upgrades.md") && !page.ends_with("levels.md"));
    pages.extend(["../README.md", "CONFIGURATION.md", "METRICS.md"].map(|name| core.join(name)));
    let mut remarks = Vec::new();
    for page in pages {
        // Includes the code blocks, whose commands name packages and images by their release.
        let text = fs::read_to_string(&page).expect("a readable page");
        let lines = text.lines().filter(|line| mentions_other_release(line));
        remarks.extend(lines.map(|line| format!("{}: {line}", page.display())));
    }
    assert!(remarks.is_empty(), "move these to docs/upgrades.md: {remarks:#?}");
}

#[test]
fn installation_page_names_the_current_release() {
    let page = include_str!("../../docs/install.md");
    let release = Level::CURRENT.release();
    for prefix in ["./mews-", "image: mews:", "CHART --version "] {
        assert!(page.contains(&format!("{prefix}{release}")), "no {prefix}{release}");
    }
}

#[test]
fn readme_of_testdata_describes_each_folder() {
    let testdata = Path::new(env!("CARGO_MANIFEST_DIR")).join("../testdata");
    let readme = fs::read_to_string(testdata.join("README.md")).expect("the README");
    for entry in fs::read_dir(&testdata).expect("the folder") {
        let path = entry.expect("a readable folder").path();
        let name = path.file_name().expect("a name").to_string_lossy();
        let row = if name.starts_with("backup-0.") { "backup-VERSION" } else { &name };
        let is_described = readme.contains(&format!("| `{row}` |"));
        assert!(is_described || !path.is_dir(), "testdata/README.md lacks {name}");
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

/// By default, Apache compresses text, and Traefik merges slashes. Both change the files or keys of
/// clients.
#[test]
fn section_on_proxies_turns_off_harmful_defaults() {
    let mut sections = include_str!("../../docs/ports.md").split("\n## ");
    let section = sections.find(|it| it.starts_with("Reverse proxies")).expect("the section");
    for words in ["not compress", "no-gzip", "nocanon", "ProxyPreserveHost", "sanitizePath"] {
        assert!(section.contains(words), "{words}");
    }
}
