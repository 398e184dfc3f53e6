//! Adds up the pages of an undo in bounded memory. `mews` does that itself. The console cannot
//! link this code, so the node does it on request, and keeps the sums in the cursor.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{date, sort, time::Timestamp};
use serde::{Deserialize, Serialize};

use super::{
    BucketRecord, DeletionSpan, EarlierDeletions, HARMLESS_CHANGES_MAX, KeptOverwrites,
    ObjectCount, OmissionReason, OverwriteHour, QuotaRoom, ReturningObject, UndoFact, UndoGap,
    UndoGapKind, UndoOmission, UndoPage, UndoRequest, UndoTarget, undo_overwrites::HourSum,
};

/// The objects of each list that the sums keep.
const LISTED_MAX: usize = 1000;

/// The number of short-lived objects, and of changed ones, that a plan names.
const EXAMPLES_MAX: usize = 5;

/// The sums of all pages of the plan, or of the work. [`UndoPage`] describes most fields.
/// `mews undo --json` prints them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UndoSums {
    pub bucket_id: String,
    pub bucket_name: Option<String>,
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
    pub deleted_earlier: u64,
    pub last_earlier_deletion: Option<String>,
    pub public_settings: BTreeSet<String>,
    /// The first omissions.
    pub omitted: Vec<UndoOmission>,
    /// The number of all omissions.
    pub omitted_objects: u64,
    /// The number of omitted objects that neither the trash nor a snapshot has.
    pub too_new: u64,
    pub missing_nodes: BTreeMap<String, String>,
    pub oldest_snapshot: Option<String>,
    pub is_shortened: bool,
    pub has_versions: bool,
    /// The first objects that would come back.
    pub returning: Vec<ReturningObject>,
    pub short_lived: ObjectCount,
    pub skipped: ObjectCount,
    pub supports_until: bool,
    pub deleted_later: u64,
    pub overwritten_later: u64,
    #[serde(default)]
    pub already_restored: u64,
    /// The first keys that come back without a date.
    pub undated: Vec<String>,
    pub public_since: Option<String>,
    pub rewritten: u64,
    pub first_rewrite: Option<String>,
    #[serde(skip_deserializing)]
    pub kept_overwrites: KeptOverwrites,
    pub earlier_gap_until: Option<String>,
    pub growth: ObjectCount,
    pub quota_room: Option<QuotaRoom>,
    pub has_trash: bool,
    pub gaps: Vec<UndoGap>,
    #[serde(default)]
    pub has_uncovered_gap: bool,
    /// The `since` of a second undo that brings back the contents that this one has replaced.
    pub reversal_time: Option<String>,
    #[serde(skip)]
    pub earlier: EarlierDeletions,
    /// The clock of the node.
    #[serde(skip)]
    pub now: Option<Timestamp>,
    #[serde(skip)]
    pub details: UndoDetails,
}

/// The part of the sums that only their sentences need.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UndoDetails {
    /// The first deleted object that comes back.
    pub(super) deleted_key: Option<String>,
    /// The first keys that count as `changed` or `outdated`.
    pub(super) changed_keys: Vec<String>,
    /// A few short-lived objects of all pages, public ones first.
    pub(super) short_lived: Vec<ReturningObject>,
    /// The objects that come back although they may be outside the period.
    undated: u64,
}

/// The sums of an undo up to and including one page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct UndoSummary {
    /// In a dry run, the plan. Otherwise, the reasons why the result may be incomplete.
    pub facts: Vec<UndoFact>,
    /// The number of objects that the request brings back.
    pub planned: u64,
    pub overwritten: u64,
    pub restored: u64,
    pub public_acls: u64,
    pub exposed: u64,
    pub changed: u64,
    pub deleted_later: u64,
    pub omitted: u64,
    /// The objects in `undated`, and those with `mayBeDeletedLater`.
    pub undated: u64,
    /// So many objects are `changed` that ransomware is likely. Let the operator choose.
    pub needs_choice_of_contents: bool,
    /// The plan exceeds a quota. Make it again with `skipShortLived`.
    pub should_skip_short_lived: bool,
    /// A `since` that includes the previous burst of deletions. Null if there is none.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub earlier_start: Option<String>,
    /// A `since` that includes the rest of a burst with `isStartUnknown`.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub burst_start: Option<String>,
    /// The `keptOverwrites` of all pages, oldest first.
    pub overwrites: Vec<OverwriteReversal>,
    /// Their total, as a heading.
    pub overwrite_total: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OverwriteReversal {
    pub hour: OverwriteHour,
    /// The `to` of the undo that reverts this hour.
    pub to: Option<String>,
}

/// The sums between two pages, without the lists of objects.
#[derive(Serialize, Deserialize)]
struct SavedSums(UndoSums, UndoDetails, Vec<DeletionSpan>, BTreeMap<String, HourSum>);

/// Saturates, because a client can forge the saved sums.
fn add_number(sum: &mut u64, number: u64) {
    *sum = sum.saturating_add(number);
}

fn add_count(sum: &mut ObjectCount, count: ObjectCount) {
    add_number(&mut sum.objects, count.objects);
    add_number(&mut sum.bytes, count.bytes);
}

fn extend_list<T>(list: &mut Vec<T>, items: impl IntoIterator<Item = T>, max: usize) {
    let room = max.saturating_sub(list.len());
    list.extend(items.into_iter().take(room));
}

impl UndoGap {
    /// A gap that lasts ends latest. The times have one format, so their texts sort like them.
    pub(super) fn rank_end(&self) -> (bool, Option<&str>) {
        (self.until.is_none(), self.until.as_deref())
    }
}

impl UndoSums {
    pub fn add_page(&mut self, page: UndoPage) {
        self.add_numbers(&page);
        self.details.add_page(&page);
        self.kept_overwrites.add_page(&page);
        self.earlier.add_spans(&page.earlier_spans);
        self.now = date::parse_iso8601(page.time.as_bytes());
        self.bucket_id = page.bucket_id;
        self.bucket_name = page.bucket_name;
        self.target = page.target;
        self.supports_until = page.supports_until;
        self.is_shortened |= page.is_shortened;
        self.has_versions |= page.has_versions;
        self.has_trash |= page.has_trash;
        self.has_uncovered_gap |= page.has_uncovered_gap;
        self.former_bucket = self.former_bucket.take().or(page.former_bucket);
        self.oldest_snapshot = self.oldest_snapshot.take().or(page.oldest_snapshot);
        self.public_since = self.public_since.take().or(page.public_since);
        self.quota_room = self.quota_room.or(page.quota_room);
        // The times have one format, so their texts sort like them.
        self.last_earlier_deletion =
            self.last_earlier_deletion.take().max(page.last_earlier_deletion);
        self.first_rewrite = self.first_rewrite.take().into_iter().chain(page.first_rewrite).min();
        self.earlier_gap_until = self.earlier_gap_until.take().max(page.earlier_gap_until);
        self.public_settings.extend(page.public_settings);
        self.missing_nodes.extend(page.missing_nodes);
        extend_list(&mut self.omitted, page.omitted, LISTED_MAX);
        extend_list(&mut self.undated, page.undated, LISTED_MAX);
        extend_list(&mut self.returning, page.returning, LISTED_MAX);
        page.gaps.into_iter().for_each(|gap| self.merge_gap(gap));
    }

    fn add_numbers(&mut self, page: &UndoPage) {
        add_count(&mut self.deleted, page.deleted);
        add_count(&mut self.overwritten, page.overwritten);
        add_count(&mut self.restored, page.restored);
        add_count(&mut self.skipped, page.skipped);
        add_count(&mut self.short_lived, page.short_lived);
        add_count(&mut self.growth, page.growth);
        add_number(&mut self.public_acls, page.public_acls);
        add_number(&mut self.exposed, page.exposed);
        add_number(&mut self.expired, page.expired);
        add_number(&mut self.written, page.written);
        add_number(&mut self.outdated, page.outdated);
        add_number(&mut self.changed, page.changed);
        add_number(&mut self.deleted_earlier, page.deleted_earlier);
        add_number(&mut self.deleted_later, page.deleted_later);
        add_number(&mut self.overwritten_later, page.overwritten_later);
        add_number(&mut self.already_restored, page.already_restored);
        add_number(&mut self.rewritten, page.rewritten);
        add_number(&mut self.omitted_objects, page.omitted.len() as u64);
        let too_new = page.omitted.iter().filter(|it| it.reason == OmissionReason::TooNew);
        add_number(&mut self.too_new, too_new.count() as u64);
    }

    /// Keeps one gap for each node and kind: under a flood, each page reports a later end.
    fn merge_gap(&mut self, gap: UndoGap) {
        match self.gaps.iter_mut().find(|known| known.node == gap.node && known.kind == gap.kind) {
            Some(known) if known.rank_end() < gap.rank_end() => *known = gap,
            Some(_) => {}
            None => self.gaps.push(gap),
        }
    }

    /// The objects that the request brings back.
    pub fn count_planned(&self, request: &UndoRequest) -> u64 {
        let overwritten = if request.overwrite { self.overwritten.objects } else { 0 };
        self.deleted.objects.saturating_add(overwritten)
    }

    /// A deleted bucket comes back even if all its objects were deleted after `until`.
    pub fn revives_bucket(&self, request: &UndoRequest) -> bool {
        request.until.is_some() && request.to.is_none() && self.target.id.is_none()
    }

    /// In a plan that exceeds a quota, the short-lived objects would take the room of older ones.
    pub fn should_skip_short_lived(&self) -> bool {
        let exceeds_quota = self.quota_room.is_some_and(|room| !room.admits_growth(self.growth));
        exceeds_quota && self.short_lived.objects > 0
    }

    pub fn summarize(&self, request: &UndoRequest) -> UndoSummary {
        let offer_hour = |hour: &OverwriteHour| OverwriteReversal {
            to: hour.build_undo(request, &self.target).to,
            hour: hour.clone(),
        };
        UndoSummary {
            facts: self.list_facts(request),
            planned: self.count_planned(request),
            overwritten: self.overwritten.objects,
            restored: self.restored.objects,
            public_acls: self.public_acls,
            exposed: self.exposed,
            changed: self.changed,
            deleted_later: self.deleted_later,
            omitted: self.omitted_objects,
            undated: self.details.undated,
            needs_choice_of_contents: self.changed > HARMLESS_CHANGES_MAX,
            should_skip_short_lived: self.should_skip_short_lived(),
            earlier_start: self.earlier.find_earlier_start(&request.since, false),
            burst_start: self.earlier.find_earlier_start(&request.since, true),
            overwrites: self.kept_overwrites.list_hours().into_iter().map(offer_hour).collect(),
            overwrite_total: self.describe_kept_overwrites(request.dry_run),
        }
    }

    fn list_facts(&self, request: &UndoRequest) -> Vec<UndoFact> {
        let mut facts =
            if request.dry_run { self.describe_plan(request) } else { self.describe_quota() };
        facts.extend(self.describe_publication());
        facts.extend(self.describe_uncovered_gap());
        // After the work, only purged records can hide further objects from the result.
        let is_relevant = |gap: &&UndoGap| request.dry_run || gap.kind == UndoGapKind::RowsEvicted;
        facts.extend(UndoFact::describe_gaps(self.gaps.iter().filter(is_relevant)));
        let missing = self.missing_nodes.iter();
        facts.extend(missing.map(|(id, reason)| UndoFact::describe_missing_node(id, reason)));
        facts
    }

    /// A text for [`Self::load`]. It lacks the lists of objects, which would not fit into a
    /// request.
    pub fn save(self) -> String {
        let Self { details, earlier, kept_overwrites, .. } = self.clone();
        let sums = Self {
            former_bucket: None,
            omitted: Vec::new(),
            undated: Vec::new(),
            returning: Vec::new(),
            kept_overwrites: KeptOverwrites::default(),
            ..self
        };
        let saved = SavedSums(sums, details, earlier.to_spans(), kept_overwrites.hours);
        serde_json::json!(saved).to_string()
    }

    pub fn load(text: &str) -> Option<Self> {
        let SavedSums(mut sums, details, spans, hours) = serde_json::from_str(text).ok()?;
        sums.earlier.add_spans(&spans);
        Some(Self { details, kept_overwrites: KeptOverwrites { hours }, ..sums })
    }
}

impl UndoDetails {
    fn add_page(&mut self, page: &UndoPage) {
        let objects = || page.returning.iter();
        let deleted = objects().find(|it| !it.is_overwritten).map(|it| it.key.clone());
        self.deleted_key = self.deleted_key.take().or(deleted);
        let changed = objects().filter(|it| it.is_changed).map(|it| it.key.clone());
        extend_list(&mut self.changed_keys, changed, EXAMPLES_MAX);
        self.short_lived.extend(objects().filter(|it| it.is_short_lived).cloned());
        sort::by_key(&mut self.short_lived, |object| !object.is_public);
        self.short_lived.truncate(EXAMPLES_MAX);
        let undated = page.undated.len() + objects().filter(|it| it.may_be_deleted_later).count();
        add_number(&mut self.undated, undated as u64);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::api::read_answer;

    fn build_page(fields: &Value) -> UndoPage {
        read_answer(fields).unwrap()
    }

    #[test]
    fn public_object_of_a_late_page_is_the_first_example() {
        let private = vec![json!({ "key": "tmp", "isShortLived": true }); LISTED_MAX];
        let public = [json!({ "key": "www/.env", "isShortLived": true, "isPublic": true })];
        let mut sums = UndoSums::default();
        sums.add_page(build_page(&json!({ "returning": private })));
        sums.add_page(build_page(&json!({ "returning": public })));
        assert_eq!(sums.details.short_lived.len(), EXAMPLES_MAX);
        assert_eq!(sums.details.short_lived[0].key, "www/.env");
    }

    #[test]
    fn sums_keep_the_first_keys_and_the_earliest_rewrite() {
        let mut sums = UndoSums::default();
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
        let mut sums = UndoSums::default();
        sums.add_page(build_page(&json!({
            "deleted": { "objects": 2, "bytes": 10 }, "omitted": omitted,
            "formerBucket": { "id": "ab" }, "missingNodes": { "aa": "down" },
            "lastEarlierDeletion": "2026-03-02T12:00:00.000Z",
        })));
        sums.add_page(build_page(&json!({
            "deleted": { "objects": 3, "bytes": 5 }, "omitted": omitted,
            "lastEarlierDeletion": "2026-03-01T12:00:00.000Z",
        })));
        assert_eq!(sums.deleted, ObjectCount { objects: 5, bytes: 15 });
        assert_eq!((sums.omitted.len(), sums.omitted_objects, sums.too_new), (1000, 1200, 1200));
        assert_eq!(sums.last_earlier_deletion.as_deref(), Some("2026-03-02T12:00:00.000Z"));
        assert!(sums.former_bucket.is_some() && sums.missing_nodes.contains_key("aa"));
    }

    #[test]
    fn saving_the_sums_between_pages_changes_no_summary() {
        let since = "2026-03-02T12:00:00.000Z".to_owned();
        let request = UndoRequest { since, dry_run: true, ..UndoRequest::default() };
        let mut linked = UndoSums::default();
        let mut carried = UndoSums::default();
        for (minute, objects) in [(10, 2), (11, 2), (12, 3)] {
            let time = format!("2026-03-02T11:{minute}:00.000Z");
            let page = build_page(&json!({
                "deleted": { "objects": 1 }, "shortLived": { "objects": 1 }, "changed": 4,
                "returning": [{ "key": time, "isShortLived": true, "isChanged": true }],
                "undated": ["a"], "earlierSpans": [{ "first": time, "last": time }],
                "keptOverwrites": [{ "objects": objects, "first": time, "key": time }],
                "gaps": [{ "node": "aa", "kind": "not-kept", "until": time }],
            }));
            linked.add_page(page.clone());
            carried = UndoSums::load(&carried.save()).unwrap();
            carried.add_page(page);
        }
        let summary = json!(carried.summarize(&request));
        assert_eq!(summary, json!(linked.summarize(&request)));
        assert_eq!([&summary["planned"], &summary["undated"]], [3, 3]);
        assert_eq!(summary["earlierStart"], "2026-03-02T11:09:00.000Z");
        assert_eq!(summary["needsChoiceOfContents"], true);
    }
}
