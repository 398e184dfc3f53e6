//! Works out which content a key had in which runs, and what became of each content.
//!
//! A *run* is one execution of the backup, and an *entry* is its record of one version. A *span* is
//! a range of runs in which one version was the current one of its key. So in a versioned bucket,
//! a delete marker ends a span as a deletion does. For example, a key with the contents A, B,
//! nothing, and A again has these spans:
//!
//! | runs | content | what became of it |
//! |---|---|---|
//! | 1 to 2 | A | overwritten in run 3, but back since |
//! | 3 to 4 | B | deleted in run 5 |
//! | from 6 on | A | still there |

use std::collections::BTreeSet;

use mews_base::time::Timestamp;

use crate::format::{Entry, has_content};

/// A range of runs in which one entry of the catalog was the current version of its key.
pub struct Span<'a> {
    pub entry: &'a Entry,
    /// The first run of the span.
    pub from: u64,
    /// The first run after the span. `None` if the entry is still current.
    pub until: Option<u64>,
    /// `None` if the key has had the same content ever since.
    pub vanishing: Option<Vanishing>,
    /// `None` for the span of a current version. The module `purges` has the other kind of span.
    pub succession: Option<Succession>,
}

/// The newer versions of a key, in the run that has found a version purged. A lifecycle rule for
/// noncurrent versions depends on them.
#[derive(Clone, Copy, Default)]
pub struct Succession {
    /// When the next version was written. `None` if no run has seen one.
    pub replaced: Option<Timestamp>,
    /// The number of newer versions and delete markers that the store still has.
    pub newer: u32,
}

impl<'a> Span<'a> {
    /// Whether this version is *fleeting*: one run has copied it, and the same run has then found
    /// it deleted, when it listed the bucket again.
    ///
    /// Such a version existed at the end of no run, so no comparison of runs would notice its loss.
    /// But the backup may have its last copy. So its span is moved to the previous run, where the
    /// version counts like any other.
    pub fn is_fleeting(&self) -> bool {
        self.until == Some(self.entry.first_run)
    }

    /// The ETag and the size, which are equal for two versions with the same bytes.
    pub fn identify_content(&self) -> (&'a str, u64) {
        (&self.entry.object.etag, self.entry.object.size)
    }
}

/// How a content has ceased to be the current one of its key.
#[derive(Clone, Copy)]
pub struct Vanishing {
    /// The run that has noticed the deletion or the overwriting.
    pub run: u64,
    /// Whether the key was deleted, and not overwritten. A fleeting version, such as a lock file,
    /// does not count as deleted.
    pub is_deleted: bool,
    /// Whether the key has had the same content again later, as after a restore.
    pub is_back: bool,
}

/// The spans of a key, the newest first. Delete markers and empty objects that stand for folders
/// get no span, because they have no content to lose.
pub fn list_spans(entries: &[Entry]) -> Vec<Span<'_>> {
    let mut spans: Vec<Span<'_>> = Vec::new();
    let mut later_contents = BTreeSet::new();
    for mut span in list_current_entries(entries).into_iter().rev() {
        if has_content(&span.entry.object) {
            let is_back = !later_contents.insert(span.identify_content());
            span.vanishing = find_vanishing(&span, spans.last(), is_back);
            spans.push(span);
        }
    }
    spans
}

/// Decides what became of the content of a span. `next` is the key's next span with any content.
fn find_vanishing(span: &Span<'_>, next: Option<&Span<'_>>, is_back: bool) -> Option<Vanishing> {
    let run = span.until?;
    match next.filter(|next| next.from == run) {
        // Only tags or other metadata have changed, so the content shares the fate of the next
        // span.
        Some(next) if next.identify_content() == span.identify_content() => next.vanishing,
        Some(_) => Some(Vanishing { run, is_deleted: false, is_back }),
        None => Some(Vanishing { run, is_deleted: !span.is_fleeting(), is_back }),
    }
}

/// The first run in which an entry counts. An entry that was both copied and found gone in the
/// key's first run is fleeting. Its span begins one run earlier, so that the span is not empty.
pub fn find_span_start(entry: &Entry, first_run_of_key: Option<u64>) -> u64 {
    let is_fleeting = entry.gone_in_run == first_run_of_key;
    if is_fleeting { entry.first_run.saturating_sub(1) } else { entry.first_run }
}

/// The beginning or the end of an entry. Within one run, beginnings sort before ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Appears,
    Disappears,
}

/// The ranges of runs in which each entry was current, the oldest first, still without `vanishing`.
/// Among the entries that exist in a run, the last one in `entries` is the current one.
fn list_current_entries(entries: &[Entry]) -> Vec<Span<'_>> {
    let first_run_of_key = entries.iter().map(|entry| entry.first_run).min();
    let mut events = Vec::new();
    for (position, entry) in entries.iter().enumerate() {
        events.push((find_span_start(entry, first_run_of_key), Event::Appears, position));
        if let Some(gone) = entry.gone_in_run {
            events.push((gone, Event::Disappears, position));
        }
    }
    events.sort_unstable();

    let mut spans = Vec::new();
    let mut existing = BTreeSet::new();
    for (index, &(run, event, position)) in events.iter().enumerate() {
        match event {
            Event::Appears => existing.insert(position),
            Event::Disappears => existing.remove(&position),
        };
        let until = events.get(index + 1).map(|(next_run, ..)| *next_run);
        let is_last_event_of_run = until != Some(run);
        if is_last_event_of_run && let Some(current) = existing.last() {
            let entry = &entries[*current];
            spans.push(Span { entry, from: run, until, vanishing: None, succession: None });
        }
    }
    spans
}
