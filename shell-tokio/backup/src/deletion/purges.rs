//! Works out in which runs a key had each content in any of its versions, current or not.
//!
//! A version is *purged* if it is deleted for good, by its ID or by a lifecycle rule. That can
//! destroy most of a bucket while hardly any current version changes, as with a nightly dump under
//! one key.
//!
//! The spans follow contents, not version IDs, because a change of tags gives a version a new entry
//! in the catalog, and a restore gives it a new ID.

use std::collections::BTreeMap;

use super::spans::{Span, Succession, Vanishing, find_span_start};
use crate::format::{Entry, parse_time};

/// The ranges of runs in which the key had each content. A purged version counts as overwritten,
/// not as deleted, so that a small purge raises no question.
pub fn list_content_spans(entries: &[Entry]) -> Vec<Span<'_>> {
    let mut spans = list_entry_spans(entries);
    spans.retain(|span| span.entry.content_file().is_some() && span.until != Some(span.from));
    spans.sort_by_key(|span| (span.identify_content(), span.from));
    let mut spans = join_equal_contents(spans);
    // A key without version IDs can only lose its current content. The survey of current versions
    // counts that loss, so it is not counted here.
    if entries.iter().any(|entry| entry.object.version_id.is_some()) {
        let mut later_content = None;
        for span in spans.iter_mut().rev() {
            let content = span.identify_content();
            let is_back = later_content.replace(content) == Some(content);
            span.vanishing = span.until.map(|run| Vanishing { run, is_deleted: false, is_back });
        }
    }
    spans
}

/// A span for each entry, the newest version first, still without `vanishing`.
fn list_entry_spans(entries: &[Entry]) -> Vec<Span<'_>> {
    let first_run_of_key = entries.iter().map(|entry| entry.first_run).min();
    // The catalog keeps the order of versions only among the entries of one run, so all entries are
    // sorted by their times.
    let mut by_age = Vec::from_iter(entries);
    by_age.sort_by_key(|entry| &entry.object.modified);
    // For each run that has found a version gone: the versions that are newer than the present one.
    let gone_runs = entries.iter().filter_map(|entry| entry.gone_in_run);
    let mut successions: BTreeMap<_, _> =
        gone_runs.map(|run| (run, Succession::default())).collect();
    let mut spans = Vec::new();
    for entry in by_age.into_iter().rev() {
        let until = entry.gone_in_run;
        spans.push(Span {
            entry,
            from: find_span_start(entry, first_run_of_key),
            until,
            vanishing: None,
            succession: until.and_then(|run| successions.get(&run).copied()),
        });
        // A version that was purged together with its predecessor has still replaced that one.
        let runs = successions.range_mut(entry.first_run..);
        for (run, succession) in runs.take_while(|(run, _)| until.is_none_or(|end| **run <= end)) {
            succession.replaced = Some(parse_time(&entry.object.modified));
            succession.newer += u32::from(entry.is_in_run(*run));
        }
    }
    spans
}

/// Joins the spans of one content that touch or overlap. The result has the entry that has lasted
/// longest. `spans` are sorted by their contents, and then by their first runs.
fn join_equal_contents(spans: Vec<Span<'_>>) -> Vec<Span<'_>> {
    let find_end = |span: &Span<'_>| span.until.unwrap_or(u64::MAX);
    let mut joined: Vec<Span<'_>> = Vec::new();
    for span in spans {
        let continues = |last: &&mut Span<'_>| {
            last.identify_content() == span.identify_content() && span.from <= find_end(last)
        };
        match joined.last_mut().filter(continues) {
            Some(last) if find_end(last) < find_end(&span) => {
                *last = Span { from: last.from, ..span };
            }
            Some(_) => {}
            None => joined.push(span),
        }
    }
    joined
}
