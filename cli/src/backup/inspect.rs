//! The commands that only read a backup: `mews backup verify` and `mews backup runs`.

use std::path::Path;

use mews_backup::{Folder, RunRecord, VerifyReport, verify_backup};
use mews_base::{date, plural::format_count, size::BinarySize, time::Timestamp};
use serde_json::{Value, json};

use super::report::append_findings;
use crate::{
    admin::{Output, value::format_time},
    failure::Failure,
    page::Page,
    terminal::{self, StatusLine},
};

/// Reads all files of a backup. Fails if one is damaged, or if the last run has left something out.
pub fn run_verify(dir: &Path) -> Result<Output, Failure> {
    let folder = Folder::open_for_reading(dir).map_err(Failure::failed)?;
    let status = StatusLine::new();
    let format_read = |report: &VerifyReport| {
        format!("{}, {}", format_count(report.files, "file", "files"), BinarySize(report.bytes))
    };
    let verified = verify_backup(&folder, &mut |report| {
        status.update(|| format!("read {}", format_read(report)))
    });
    terminal::clear_status_line();
    let report = verified.map_err(Failure::failed)?;
    let VerifyReport { files, bytes, damage, omissions } = &report;
    let json = json!({
        "files": files,
        "bytes": bytes,
        "damaged": damage.count,
        "damage": damage.texts,
        "omitted": omissions.count,
        "omissions": omissions.texts,
    });
    let failure = match (damage.count, omissions.count) {
        (0, 0) => None,
        (0, _) => Some(
            "the backup is intact, but incomplete; see the lines with an exclamation mark"
                .to_owned(),
        ),
        _ => Some(
            "the backup is damaged. Check its disk. To copy the versions again that the store \
             still has, add --repair to your backup command once"
                .to_owned(),
        ),
    };
    let result = if failure.is_none() { " The backup is intact." } else { "" };
    let page = append_findings(append_findings(Page::new(), damage), omissions);
    let page = page.line(format!("Read {}.{result}", format_read(&report)));
    Ok(Output::with_page(json, page).with_failure(failure))
}

/// Formats the end of a run so that `--at` with this text selects that run. `--at` takes a time
/// without a fraction for the end of its second. The text therefore includes the fraction if the
/// next run has ended within the same second.
pub fn format_run_end(end: Timestamp, next_end: Option<Timestamp>) -> String {
    let exact = date::to_iso8601(end);
    let rounded = format_time(&exact);
    let is_ambiguous = next_end.is_some_and(|next| format_time(&date::to_iso8601(next)) == rounded);
    if is_ambiguous { exact } else { rounded }
}

/// Lists the runs that have not expired. Fails if the file of a run is damaged.
pub fn run_runs(dir: &Path) -> Result<Output, Failure> {
    let folder = Folder::open_for_reading(dir).map_err(Failure::failed)?;
    let mut rows = Vec::new();
    let mut json = Vec::new();
    let mut damage = Vec::new();
    let mut next_start = None;
    let mut next_end = None;
    // The newest run comes first, because an interrupted run ends when the next one begins.
    for number in folder.list_runs().map_err(Failure::failed)?.into_iter().rev() {
        let run = match folder.read_run(number) {
            Ok(run) => run,
            Err(error) => {
                damage.insert(0, error.to_string());
                continue;
            }
        };
        let end = run.find_end(next_start);
        let shown_end = end.map(|end| format_run_end(end, next_end));
        (next_start, next_end) = (Some(run.start_time()), end);
        let RunRecord {
            started, finished, omissions, after_loss, buckets, expired_buckets, ..
        } = run;
        // The totals are unknown if the run has not listed some bucket to its end.
        let objects: Option<u64> = buckets.iter().map(|state| state.objects).sum();
        let bytes = objects.map(|_| buckets.iter().map(|state| state.bytes).sum::<u64>());
        let result = match (&finished, omissions) {
            (None, _) => "interrupted",
            (Some(_), 0) if !after_loss => "complete",
            (Some(_), _) => "incomplete",
        };
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        rows.push([
            number.to_string(),
            or_dash(shown_end),
            buckets.len().to_string(),
            or_dash(objects.map(|count| count.to_string())),
            or_dash(bytes.map(|bytes| BinarySize(bytes).to_string())),
            if expired_buckets.is_empty() { result } else { "partly expired" }.to_owned(),
        ]);
        let names: Vec<_> = buckets.into_iter().map(|state| state.folder).collect();
        let expired: Vec<_> = expired_buckets.into_iter().map(|state| state.folder).collect();
        json.push(json!({
            "run": number,
            "started": started,
            "finished": finished,
            "ended": end.map(date::to_iso8601),
            "buckets": names,
            "expiredBuckets": expired,
            "objects": objects,
            "bytes": bytes,
            "result": result,
        }));
    }
    rows.reverse();
    json.reverse();
    let page = Page::new().table(["run", "ended", "buckets", "objects", "size", "result"], rows);
    let failure = if damage.is_empty() { None } else { Some(damage.join("\n")) };
    Ok(Output::with_page(Value::Array(json), page).with_failure(failure))
}
