//! `mews backup find`: the versions of some objects in a backup, and their files.

use mews_backup::{Folder, FoundVersion, find_versions};
use mews_base::size::BinarySize;
use serde_json::{Value, json};

use super::{args::FindArgs, report::append_findings};
use crate::{
    admin::{Output, value::format_time},
    failure::Failure,
    page::Page,
    transfer::model::glob,
};

/// Whether the search finds `BUCKET/KEY`. Any part of the path is found as plain text. A pattern
/// with `*` or `?` must match the whole path, or all that follows some slash: `cat.*` finds
/// `a/cat.jpg`.
fn matches_path(pattern: &str, path: &str) -> bool {
    if path.contains(pattern) {
        return true;
    }
    pattern.contains(['*', '?'])
        && (glob::matches(pattern, path) || glob::matches(&format!("*/{pattern}"), path))
}

/// Lists the matching versions, grouped by key. Fails if none matches, or if damage may hide some.
pub fn run_find(args: &FindArgs) -> Result<Output, Failure> {
    if args.limit == 0 {
        return Err(Failure::usage("--limit must be at least 1"));
    }
    let folder = Folder::open_for_reading(&args.dir).map_err(Failure::failed)?;
    let mut found = Vec::new();
    let mut more = 0_u64;
    let is_wanted =
        |bucket: &str, key: &str| matches_path(&args.pattern, &format!("{bucket}/{key}"));
    let mut take = |version: FoundVersion| {
        if found.len() < args.limit {
            found.push(version);
        } else {
            more += 1;
        }
    };
    let damage = find_versions(&folder, &is_wanted, &mut take).map_err(Failure::failed)?;
    let mut page = append_findings(Page::new(), &damage);
    for versions in found.chunk_by(|one, other| format_path(one) == format_path(other)) {
        page = page.line(format_path(&versions[0])).lines(versions.iter().flat_map(format_version));
    }
    if more > 0 {
        page = page.line(format!("Versions left out: {more}. Raise --limit for them."));
    }
    let failure = match (damage.count, found.len()) {
        (1.., _) => Some("the backup is damaged, so versions may be missing here".to_owned()),
        (0, 0) => Some(format!("no object in the backup matches {}", args.pattern)),
        (0, _) => None,
    };
    let versions: Vec<Value> = found.iter().map(describe_version).collect();
    let json = json!({ "versions": versions, "more": more, "damage": damage.texts });
    Ok(Output::with_page(json, page).with_failure(failure))
}

fn format_path(version: &FoundVersion) -> String {
    format!("{}/{}", version.bucket, version.entry.object.key)
}

/// The lines for one version. They are no table, because a table cuts long paths on a narrow
/// screen.
fn format_version(version: &FoundVersion) -> Vec<String> {
    let FoundVersion { entry, gone_since, last_run, file, .. } = version;
    let state = match (entry.gone_in_run, gone_since) {
        (Some(_), Some(time)) => {
            format!("gone since {}, last in run {last_run}", format_time(time))
        }
        (Some(_), None) => format!("gone, last in run {last_run}"),
        (None, _) if version.is_current => "current".to_owned(),
        (None, _) => "older version".to_owned(),
    };
    let size = if entry.object.delete_marker {
        "delete marker".to_owned()
    } else {
        BinarySize(entry.object.size).to_string()
    };
    let mut lines = vec![format!("  {}  {size}  {state}", format_time(&entry.object.modified))];
    lines.extend(file.iter().map(|file| format!("    {}", file.display())));
    lines.extend(entry.missing.iter().map(|reason| format!("    not in the backup: {reason}")));
    lines
}

/// One version in the output of `--json`.
fn describe_version(version: &FoundVersion) -> Value {
    let entry = &version.entry;
    json!({
        "bucket": version.bucket,
        "key": entry.object.key,
        "versionId": entry.object.version_id,
        "modified": entry.object.modified,
        "size": entry.object.size,
        "deleteMarker": entry.object.delete_marker,
        "current": version.is_current,
        "firstRun": entry.first_run,
        "lastRun": version.last_run,
        "goneInRun": entry.gone_in_run,
        "goneSince": version.gone_since,
        "file": version.file.as_ref().map(|file| file.to_string_lossy()),
        "missing": entry.missing,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_matches_a_part_of_the_name_or_a_pattern() {
        let is_match = |pattern| matches_path(pattern, "photos/2026/cat.jpg");
        assert_eq!(["cat", "*.jpg", "cat.*", "photos/*"].map(is_match), [true; 4]);
        assert_eq!(["dog", "*.jp", "at.*"].map(is_match), [false; 3]);
    }
}
