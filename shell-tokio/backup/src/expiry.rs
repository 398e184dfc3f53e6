//! Removes the runs that are older than `--keep`, and the contents that only they refer to.

use std::{collections::BTreeSet, fs::OpenOptions, io::Write, time::Duration};

use mews_base::time::Timestamp;

use crate::{
    catalog::{self, Catalog, Segment},
    durable::Access,
    error::BackupError,
    folder::Folder,
    format::{self, CATALOG_DIR, DAMAGED_LINES_FILE, Entry, RUNS_DIR},
    report::Findings,
};

/// The oldest run to keep: the one whose state was in force at `now - keep`. `starts` has the numbers and times of runs.
fn find_oldest_kept(starts: &[(u64, Timestamp)], now: Timestamp, keep: Duration) -> Option<u64> {
    let mut oldest = None;
    let mut latest = Timestamp(0);
    // A run with a date in the future has had a wrong clock. So has one that seems older than an earlier one.
    for (number, started) in starts.iter().filter(|(_, started)| *started <= now) {
        latest = latest.max(*started);
        if latest <= now.before(keep) {
            oldest = Some(*number);
        }
    }
    oldest
}

/// Needs no free space before it has deleted the contents. Also takes damaged lines out of the catalog.
pub fn expire_runs(
    folder: &Folder,
    now: Timestamp,
    keep: Duration,
    findings: &mut Findings,
) -> Result<(), BackupError> {
    let numbers = folder.list_runs()?;
    // A damaged run expires with the one after it, and the verification names it.
    let runs = numbers.iter().filter_map(|number| folder.read_run(*number).ok());
    let starts: Vec<_> = runs.map(|run| (run.number, run.start_time())).collect();
    let oldest = find_oldest_kept(&starts, now, keep).or(numbers.first().copied()).unwrap_or(0);
    for pair in numbers.windows(2).take_while(|pair| pair[0] < oldest) {
        folder.remove_run(pair[0], pair[1])?;
    }
    folder.root.sync_folder(RUNS_DIR)?;
    for bucket in catalog::list_buckets(folder)? {
        for file in Catalog::open(folder, &bucket)?.list_files() {
            expire_segment(folder, &file, oldest, findings)?;
        }
        folder.root.remove_empty_folder(&format!("{CATALOG_DIR}/{bucket}"))?;
    }
    Ok(())
}

fn expire_segment(
    folder: &Folder,
    file: &str,
    oldest: u64,
    findings: &mut Findings,
) -> Result<(), BackupError> {
    let root = &folder.root;
    // No segment is empty, so such a file counts as one damaged line.
    let text =
        root.read_file(file)?.filter(|text| !text.is_empty()).unwrap_or_else(|| b"\n".to_vec());
    // Much faster than parsing, which most segments do not need.
    let has_no_history = std::str::from_utf8(&text).is_ok_and(|it| !it.contains("\"goneInRun\""));
    if has_no_history && catalog::split_lines(&text).all(format::is_sealed) {
        return Ok(());
    }
    let Segment { entries, damaged } = Segment::parse(&text);
    let is_expired = |entry: &Entry| entry.gone_in_run.is_some_and(|gone| gone <= oldest);
    let (expired, kept): (Vec<_>, Vec<_>) = entries.into_iter().partition(is_expired);
    if expired.is_empty() && damaged.is_empty() {
        return Ok(());
    }
    let used: BTreeSet<&str> = kept.iter().filter_map(Entry::content_file).collect();
    let unused = expired.iter().filter_map(Entry::content_file).filter(|it| !used.contains(it));
    // A damaged line may refer to any of them.
    for content in unused.filter(|it| damaged.is_empty() && !format::is_in_tree(it)) {
        root.remove_file(content)?;
    }
    if !damaged.is_empty() {
        root.attempt("write", DAMAGED_LINES_FILE, |path| {
            let mut saved = OpenOptions::new().append(true).create(true).open(path)?;
            saved.write_all(&damaged.concat())?;
            saved.sync_all()
        })?;
        findings.add(format!(
            "{}: check its disk. Versions that the store still has are copied again. The damaged \
             lines are in {DAMAGED_LINES_FILE}",
            folder.build_damage_error(file)
        ));
    }
    let mut text = Vec::new();
    kept.iter().for_each(|entry| format::push_line(&mut text, entry));
    if kept.is_empty() {
        root.remove_file(file)
    } else {
        root.replace_file(file, &text, Access::Usual)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find_oldest(days: &[u64], today: u64) -> Option<u64> {
        let at = |day: u64| Timestamp(day * 86_400_000);
        let starts: Vec<_> = (1..).zip(days.iter().map(|day| at(*day))).collect();
        find_oldest_kept(&starts, at(today), Duration::from_secs(30 * 86_400))
    }

    #[test]
    fn a_run_stays_until_the_next_one_is_older_than_the_limit() {
        assert_eq!(find_oldest(&[100, 110], 120), None);
        assert_eq!(find_oldest(&[100, 110], 139), Some(1));
        assert_eq!(find_oldest(&[100, 110, 120], 140), Some(2));
        assert_eq!(find_oldest(&[100], 9000), Some(1));
    }

    #[test]
    fn runs_with_a_wrong_clock_neither_hasten_nor_stop_the_expiry() {
        assert_eq!(find_oldest(&[100, 0, 102], 103), None);
        assert_eq!(find_oldest(&[100, 9000, 102], 140), Some(3));
    }
}
