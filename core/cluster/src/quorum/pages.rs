//! Merges several replicas' pages of a listing into one. Pure.
//!
//! A truncated page says nothing about keys after its last entry, so the merged page ends where the
//! first truncated page does. Up to there, each row is the merge of a read quorum's rows,
//! tombstones included. A common prefix is certain if a read quorum names the same live row under
//! it. Otherwise, it may come from a replica that has missed a deletion.
//!
//! If the replicas have skipped their tombstones, the same holds for a row: it is certain if a read
//! quorum lists it. The placeholder of a damaged row does not count towards that quorum, because
//! the damaged row may be a tombstone.

use mews_base::id::VersionId;
use mews_store::{
    ListEntry, ListFilter, ListQuery, ListStart, Listing, StoreError, Table, Witness,
    placeholder_row,
    table::{self, merge, object, upload::UploadRow},
};

/// The sort key of an entry: key or prefix, and in listings of uploads also the upload.
pub(super) type SortKey<'a> = (&'a [u8], Option<VersionId>);

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct MergedPage {
    /// Live rows and prefixes, in order.
    pub entries: Vec<MergedEntry>,
    /// The start of the next page, if there may be more.
    pub next: Option<ListStart>,
    /// Whether fewer sound copies than a read quorum stand in for a damaged row. These copies may
    /// all be stale.
    pub has_unproven_stand_in: bool,
    /// Whether no page has a sound copy of a damaged row.
    pub keeps_placeholder: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct MergedEntry {
    pub entry: ListEntry,
    /// Whether a read quorum agrees on it.
    pub certain: bool,
}

pub(super) fn sort_key(entry: &ListEntry) -> SortKey<'_> {
    match entry {
        ListEntry::Row { key, upload, .. } => (key, *upload),
        ListEntry::CommonPrefix { prefix, .. } => (prefix, None),
    }
}

/// Whether a replica's page has a placeholder for a damaged row.
pub(super) fn has_placeholder(page: &Listing) -> bool {
    let placeholder = placeholder_row();
    page.entries.iter().any(|entry| has_value(entry, &placeholder))
}

fn has_value(entry: &ListEntry, expected: &[u8]) -> bool {
    matches!(entry, ListEntry::Row { value, .. } if value == expected)
}

/// Merges `pages`, each of which covers some of the shards. `need` returns the read quorum of a
/// shard.
pub(super) fn merge_pages(
    list: &ListQuery,
    pages: Vec<Listing>,
    need: impl Fn(u16) -> usize,
) -> Result<MergedPage, StoreError> {
    let truncated_pages = pages.iter().filter(|page| page.truncated);
    let bound = truncated_pages.filter_map(|page| page.entries.last().map(sort_key)).min();
    let mut bound = bound.map(|(key, upload)| (key.to_vec(), upload));
    let mut all: Vec<ListEntry> = pages.into_iter().flat_map(|page| page.entries).collect();
    // This sort finds the pages as sorted runs, and only merges them.
    all.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
    if let Some((key, upload)) = &bound {
        all.truncate(all.partition_point(|entry| sort_key(entry) <= (&key[..], *upload)));
    }
    let mut entries = Vec::with_capacity(all.len());
    // An entry does not name its shard, so it needs the largest quorum.
    let quorum = list.shards.iter().map(|shard| need(*shard)).max().unwrap_or(1);
    let copies_needed = match list.filter {
        ListFilter::Live { .. } => quorum,
        // Pages with tombstones decide on every row, also on a placeholder that no replica has
        // replaced.
        ListFilter::All | ListFilter::Only(_) => 0,
    };
    let placeholder = placeholder_row();
    let count_sound = |entry: &ListEntry| usize::from(!has_value(entry, &placeholder));
    let mut uncertain_rows = 0;
    let mut has_unproven_stand_in = false;
    let mut keeps_placeholder = false;
    let mut all = all.into_iter().peekable();
    while let Some(mut entry) = all.next() {
        let mut copies = 1;
        let mut sound_copies = count_sound(&entry);
        while let Some(other) = all.next_if(|other| sort_key(other) == sort_key(&entry)) {
            copies += 1;
            sound_copies += count_sound(&other);
            entry = merge_entries(list.table, entry, other)?;
        }
        has_unproven_stand_in |= sound_copies < copies && (1..quorum).contains(&sound_copies);
        keeps_placeholder |= sound_copies == 0;
        let certain = match &mut entry {
            ListEntry::Row { value, .. } if is_listable(list.table, value)? => {
                uncertain_rows += usize::from(sound_copies < copies_needed);
                sound_copies >= copies_needed
            }
            ListEntry::Row { .. } => continue,
            ListEntry::CommonPrefix { witnesses, .. } => {
                let mut seen = std::mem::take(witnesses);
                seen.sort_unstable_by_key(|Witness { shard, mark }| (*shard, *mark));
                seen.chunk_by(Witness::eq).any(|same| same.len() >= need(same[0].shard))
            }
        };
        // One more page must be able to decide on all uncertain rows.
        let is_last = uncertain_rows == list.limit;
        if is_last {
            let (key, upload) = sort_key(&entry);
            bound = Some((key.to_vec(), upload));
        }
        entries.push(MergedEntry { entry, certain });
        if is_last {
            break;
        }
    }
    let next = bound.map(|(key, upload)| match upload {
        Some(upload) => ListStart::AfterUpload(key, upload),
        None => ListStart::After(key),
    });
    Ok(MergedPage { entries, next, has_unproven_stand_in, keeps_placeholder })
}

/// Merges two entries with the same sort key. A prefix keeps the witnesses of both.
fn merge_entries(table: Table, a: ListEntry, b: ListEntry) -> Result<ListEntry, StoreError> {
    Ok(match (a, b) {
        (ListEntry::Row { key, upload, value }, ListEntry::Row { value: other, .. }) => {
            ListEntry::Row { key, upload, value: merge::merge_encoded(table, value, other)? }
        }
        (
            ListEntry::CommonPrefix { prefix, mut witnesses },
            ListEntry::CommonPrefix { witnesses: others, .. },
        ) => {
            witnesses.extend(others);
            ListEntry::CommonPrefix { prefix, witnesses }
        }
        (_, later) => later,
    })
}

fn is_listable(table: Table, value: &[u8]) -> Result<bool, StoreError> {
    if table == Table::Upload {
        return Ok(table::decode::<UploadRow>(table, value)?.is_open());
    }
    object::is_live(value)
}
