//! Reads the pages of an undo, and adds them up in bounded memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
    time::{Duration, Instant},
};

use mews_admin_api::{
    api::{
        BucketRecord, EarlierDeletions, KeptOverwrites, ObjectCount, OmissionReason, QuotaRoom,
        ReturningObject, UndoGap, UndoOmission, UndoPage, UndoRequest, UndoTarget,
    },
    call,
};
use mews_base::{date, time::Timestamp};
use serde::Serialize;

use super::gaps::merge_gap;
use crate::{
    admin::{Client, Failure, follow_pages},
    page::{Page, Screen},
    terminal,
    times::format_with_age,
};

/// The objects of each list that are kept for `--json`. All of them are printed as they arrive.
const LISTED_MAX: usize = 1000;

/// The number of short-lived objects, and of changed ones, that a plan names.
const EXAMPLES_MAX: usize = 5;

/// How long a page is repeated after a 503. A node restarts within that time.
const RETRY_TIMEOUT: Duration = Duration::from_mins(1);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The sums of all pages of the plan, or of the work. [`UndoPage`] describes most fields.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Sums {
    pub bucket_id: String,
    pub target: UndoTarget,
    pub former_bucket: Option<BucketRecord>,
    pub deleted: ObjectCount,
    pub overwritten: ObjectCount,
    pub restored: ObjectCount,
    pub public_acls: u64,
    pub exposed: u64,
    pub expired: u64,
    pub written: u64,
    pub outdated: u64,
    pub changed: u64,
    /// The first keys that count as `changed` or `outdated`.
    #[serde(skip)]
    pub changed_keys: Vec<String>,
    #[serde(skip)]
    pub earlier: EarlierDeletions,
    /// The clock of the node.
    #[serde(skip)]
    pub now: Option<Timestamp>,
    pub deleted_earlier: u64,
    pub last_earlier_deletion: Option<String>,
    pub public_settings: BTreeSet<String>,
    /// The first [`LISTED_MAX`] omissions.
    pub omitted: Vec<UndoOmission>,
    /// The number of all omissions.
    pub omitted_objects: u64,
    /// The number of omitted objects that neither the trash nor a snapshot has.
    pub too_new: u64,
    pub missing_nodes: BTreeMap<String, String>,
    pub oldest_snapshot: Option<String>,
    pub is_shortened: bool,
    pub has_versions: bool,
    /// The first [`LISTED_MAX`] objects that would come back.
    pub returning: Vec<ReturningObject>,
    pub short_lived: ObjectCount,
    /// A few short-lived objects of all pages, public ones first.
    #[serde(skip)]
    pub examples: Vec<ReturningObject>,
    pub skipped: ObjectCount,
    pub supports_until: bool,
    pub deleted_later: u64,
    pub overwritten_later: u64,
    /// The first [`LISTED_MAX`] keys that come back without a date.
    pub undated: Vec<String>,
    pub public_since: Option<String>,
    pub rewritten: u64,
    pub first_rewrite: Option<String>,
    pub kept_overwrites: KeptOverwrites,
    pub earlier_gap_until: Option<String>,
    pub growth: ObjectCount,
    pub quota_room: Option<QuotaRoom>,
    pub has_trash: bool,
    pub gaps: Vec<UndoGap>,
    /// The `--since` of a second undo that brings back the contents that this one has replaced.
    pub reversal_time: Option<String>,
}

impl Sums {
    pub fn format_time(&self, time: &str) -> String {
        format_with_age(time, self.now)
    }

    pub fn add_page(&mut self, page: UndoPage) {
        self.kept_overwrites.add_page(&page);
        self.bucket_id = page.bucket_id;
        self.target = page.target;
        self.former_bucket = self.former_bucket.take().or(page.former_bucket);
        add_count(&mut self.deleted, page.deleted);
        add_count(&mut self.overwritten, page.overwritten);
        add_count(&mut self.restored, page.restored);
        self.public_acls += page.public_acls;
        self.exposed += page.exposed;
        self.expired += page.expired;
        self.written += page.written;
        self.outdated += page.outdated;
        self.changed += page.changed;
        let changed = page.returning.iter().filter(|it| it.is_changed).map(|it| it.key.clone());
        self.changed_keys.extend(changed.take(EXAMPLES_MAX - self.changed_keys.len()));
        self.earlier.add_spans(&page.earlier_spans);
        self.now = date::parse_iso8601(page.time.as_bytes());
        self.deleted_earlier += page.deleted_earlier;
        // The times have one format, so their texts sort like them.
        self.last_earlier_deletion =
            self.last_earlier_deletion.take().max(page.last_earlier_deletion);
        self.public_settings.extend(page.public_settings);
        for omission in page.omitted {
            self.omitted_objects += 1;
            self.too_new += u64::from(omission.reason == OmissionReason::TooNew);
            if self.omitted.len() < LISTED_MAX {
                self.omitted.push(omission);
            }
        }
        self.missing_nodes.extend(page.missing_nodes);
        self.oldest_snapshot = self.oldest_snapshot.take().or(page.oldest_snapshot);
        self.is_shortened |= page.is_shortened;
        self.has_versions |= page.has_versions;
        self.examples.extend(page.returning.iter().filter(|it| it.is_short_lived).cloned());
        self.examples.sort_by_key(|object| !object.is_public);
        self.examples.truncate(EXAMPLES_MAX);
        add_count(&mut self.skipped, page.skipped);
        self.supports_until = page.supports_until;
        self.deleted_later += page.deleted_later;
        self.overwritten_later += page.overwritten_later;
        self.undated.extend(page.undated);
        self.undated.truncate(LISTED_MAX);
        self.public_since = self.public_since.take().or(page.public_since);
        let room = LISTED_MAX - self.returning.len();
        self.returning.extend(page.returning.into_iter().take(room));
        add_count(&mut self.short_lived, page.short_lived);
        self.rewritten += page.rewritten;
        self.first_rewrite = self.first_rewrite.take().into_iter().chain(page.first_rewrite).min();
        self.earlier_gap_until = self.earlier_gap_until.take().max(page.earlier_gap_until);
        add_count(&mut self.growth, page.growth);
        self.quota_room = self.quota_room.or(page.quota_room);
        self.has_trash |= page.has_trash;
        for gap in page.gaps {
            merge_gap(&mut self.gaps, gap);
        }
    }
}

fn add_count(sum: &mut ObjectCount, count: ObjectCount) {
    sum.objects += count.objects;
    sum.bytes += count.bytes;
}

/// Visits each page of a plan, or of the work.
pub(super) fn read_pages(
    client: &Client,
    request: &UndoRequest,
    mut visit: impl FnMut(UndoPage) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut request = request.clone();
    let result = follow_pages(|cursor: Option<String>| {
        request.cursor = cursor;
        let mut page = fetch_page(client, &request)?;
        // Another bucket may take the name between two pages.
        request.bucket = None;
        request.bucket_id = Some(page.bucket_id.clone());
        let next = page.next.take();
        visit(page)?;
        Ok(next)
    });
    terminal::clear_status_line();
    result
}

/// A page may be repeated: the objects that are back by then stay as they are.
fn fetch_page(client: &Client, request: &UndoRequest) -> Result<UndoPage, Failure> {
    let until = Instant::now() + RETRY_TIMEOUT;
    let mut has_warned = false;
    loop {
        match client.post(call::UndoDeletions, request) {
            Err(Failure::Api { status: 503, message, .. }) if Instant::now() < until => {
                if !has_warned {
                    terminal::clear_status_line();
                    terminal::print_warning(&format!("retrying for up to a minute: {message}"));
                    has_warned = true;
                }
                thread::sleep(RETRY_DELAY);
            }
            answer => return answer?.parse(),
        }
    }
}

/// Prints lines while the command runs. With `--json`, stdout is only for the document.
#[derive(Clone, Copy, Debug)]
pub(super) struct Printer {
    pub as_json: bool,
}

impl Printer {
    pub fn print(self, page: &Page) -> Result<(), Failure> {
        terminal::clear_status_line();
        if self.as_json {
            terminal::print_to_stderr(page);
            return Ok(());
        }
        terminal::print_escaped(&page.render(Screen::of_stdout()))
            .map_err(|error| Failure::Failed(format!("cannot write the output: {error}")))
    }

    /// Names the omitted and the undated objects of a page, except those in `printed`.
    pub fn print_exceptions(self, page: &UndoPage, printed: &Sums) -> Result<(), Failure> {
        let mut lines = Vec::new();
        for omission in page.omitted.iter().filter(|it| !printed.omitted.contains(it)) {
            lines.push(format!("! {}: {}", omission.key, omission.message));
        }
        for key in page.undated.iter().filter(|key| !printed.undated.contains(key)) {
            lines.push(format!(
                "? {key}: included, but may have been deleted or overwritten after --until"
            ));
        }
        for object in page.returning.iter().filter(|it| it.may_be_deleted_later) {
            lines.push(format!(
                "? {}: included because it was modified in this period, but may have been deleted \
                 after --until",
                object.key
            ));
        }
        if lines.is_empty() {
            return Ok(());
        }
        self.print(&Page::new().lines(lines))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::value::sample;

    #[test]
    fn public_object_of_a_late_page_is_the_first_example() {
        let private = vec![json!({ "key": "tmp", "isShortLived": true }); LISTED_MAX];
        let public = [json!({ "key": "www/.env", "isShortLived": true, "isPublic": true })];
        let mut sums = Sums::default();
        sums.add_page(sample(&json!({ "returning": private })));
        sums.add_page(sample(&json!({ "returning": public })));
        assert_eq!(sums.examples.len(), EXAMPLES_MAX);
        assert_eq!(sums.examples[0].key, "www/.env");
    }

    #[test]
    fn sums_keep_the_first_keys_and_the_earliest_rewrite() {
        let mut sums = Sums::default();
        for time in [None, Some("2026-03-02"), Some("2026-03-01"), Some("2026-03-03"), None] {
            let returning = vec![ReturningObject::default(); 300];
            let first_rewrite = time.map(str::to_owned);
            sums.add_page(UndoPage { returning, first_rewrite, ..UndoPage::default() });
        }
        assert_eq!(sums.returning.len(), LISTED_MAX);
        assert_eq!(sums.first_rewrite.as_deref(), Some("2026-03-01"));
    }

    #[test]
    fn sums_count_all_omissions_and_keep_only_the_first() {
        let omitted = vec![json!({ "key": "k", "reason": "too-new" }); 600];
        let mut sums = Sums::default();
        sums.add_page(sample(&json!({
            "deleted": { "objects": 2, "bytes": 10 }, "omitted": omitted, "formerBucket": { "id": "ab" },
            "lastEarlierDeletion": "2026-03-02T12:00:00.000Z", "missingNodes": { "aa": "down" },
        })));
        sums.add_page(sample(&json!({
            "deleted": { "objects": 3, "bytes": 5 }, "omitted": omitted,
            "lastEarlierDeletion": "2026-03-01T12:00:00.000Z",
        })));
        assert_eq!(sums.deleted, ObjectCount { objects: 5, bytes: 15 });
        assert_eq!((sums.omitted.len(), sums.omitted_objects, sums.too_new), (1000, 1200, 1200));
        assert_eq!(sums.last_earlier_deletion.as_deref(), Some("2026-03-02T12:00:00.000Z"));
        assert!(sums.former_bucket.is_some() && sums.missing_nodes.contains_key("aa"));
    }
}
