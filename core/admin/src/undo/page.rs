//! Works through the keys of one page, and counts the outcomes.

use std::time::Duration;

use mews_admin_api::api::{
    EarlierDeletions, OmissionReason, Overwrite, OverwriteHour, ReturningObject, UndoOmission,
    UndoPage,
};
use mews_base::{date, sort, time::Timestamp};
use mews_cluster::{
    flow::{self, CONCURRENT_CALLS, Window},
    quorum::ClaimQuorum,
};
use mews_domain::{
    bucket::readers::{Object, Readers},
    data::Target,
    object::{ObjectError, register::complete_proposals},
    undo::{
        Omission, OmissionKind,
        blocks::CHUNK_BYTES,
        choice::Choice,
        judge::Judgement,
        rule::{Candidate, KeyRecord, Verdict},
        versions::{add_versions, needs_versions},
    },
};
use mews_s3::undo::count_freed_bytes;
use mews_store::table::object::{Content, Meta};

use super::{
    cursor::{Cursor, UnfinishedUpload},
    object::{ObjectOutcome, ObjectUndo, Progress, WantedObject},
};
use crate::error::AdminError;

/// A page begins no further object after this time. A layout change waits for the page, and a
/// client for ten minutes.
pub(super) const PAGE_TIME: Duration = Duration::from_secs(20);

/// The bytes of all objects in flight. Their holders read and hash these, and a slow disk must do
/// so within seconds.
const WEIGHT_MAX: u64 = 4 * CHUNK_BYTES;

/// An object with parts and more blocks than this may take several pages. With blocks of 1 MiB,
/// that is 1 GiB.
const LARGE_OBJECT_BLOCKS: u64 = 1024;

/// Returns the cursor of the next page. `last_key` is that of the records, unless they are the last
/// ones.
pub(super) async fn undo_keys(
    undo: &ObjectUndo<'_>,
    mut records: Vec<KeyRecord>,
    last_key: Option<Vec<u8>>,
    page: &mut UndoPage,
) -> Result<Option<Cursor>, AdminError> {
    let cx = undo.cx;
    let versioned = records.iter_mut().filter(|record| needs_versions(&undo.rule, record));
    let reads = versioned.map(|record| add_versions(cx, &undo.rule, undo.source, record));
    flow::try_join_bounded(reads.collect()).await?;
    if !undo.request.dry_run && undo.target.is_source() {
        Box::pin(complete_interrupted_writes(undo, &records)).await?;
    }

    let deadline = cx.now().mono.after(PAGE_TIME);
    let mut tally = Tally {
        undo,
        page,
        first_rewrite: None,
        overwrites: Vec::new(),
        earlier: EarlierDeletions::default(),
        unfinished: None,
    };
    let mut window = Window::new(CONCURRENT_CALLS);
    let mut weight_in_flight = 0;
    let mut has_begun = false;
    let mut done = 0_usize;
    for record in &records {
        let Some(mut wanted) = tally.select_wanted(record) else {
            done += 1;
            continue;
        };
        let versions = || wanted.fallback.iter().chain([&wanted.candidate]);
        let weight = versions().map(|it| compute_weight(it)).fold(0, u64::max);
        while window.is_full() || weight_in_flight + weight > WEIGHT_MAX {
            let Some((wanted, weight, outcome)) = window.next_ready().await else { break };
            weight_in_flight -= weight;
            tally.count_outcome(&wanted, outcome);
        }
        let is_large = !undo.request.dry_run && versions().any(|it| is_large(undo, it));
        if has_begun && (is_large || cx.now().mono >= deadline || cx.is_client_gone()) {
            break;
        }
        if is_large {
            wanted.deadline = Some(deadline);
            let upload = undo.cursor.upload.as_ref().filter(|upload| upload.key == record.key);
            if upload.is_some_and(|upload| upload.is_fallback) {
                wanted.fall_back();
            }
            if upload.is_some() {
                // The page that began the upload has named the object.
                wanted.shortfall = None;
            }
            wanted.upload = upload.and_then(UnfinishedUpload::id);
        }
        has_begun = true;
        done += 1;
        weight_in_flight += weight;
        window.push(async move {
            let outcome = undo.undo_object(&mut wanted).await;
            (wanted, weight, outcome)
        });
        if is_large {
            break;
        }
    }
    // A dropped write would leave an open intent, which stays until this process ends.
    while let Some((wanted, _, outcome)) = window.next_ready().await {
        tally.count_outcome(&wanted, outcome);
    }

    let unfinished = tally.finish();
    if !undo.request.dry_run {
        abandon_earlier_upload(undo, unfinished.as_ref()).await;
    }
    if unfinished.is_some() {
        done -= 1;
    }
    let after = match done.checked_sub(1) {
        _ if done == records.len() && last_key.is_none() => return Ok(None),
        Some(last_done) => Some(records[last_done].key.clone()),
        // The page had only expired entries of the trash.
        None if records.is_empty() => last_key,
        None => undo.cursor.after.clone(),
    };
    Ok(Some(Cursor { after, upload: unfinished, ..undo.cursor.clone() }))
}

/// An interrupted undo may have left an object on one replica. This run takes that object for
/// restored, so reads must find it.
async fn complete_interrupted_writes(
    undo: &ObjectUndo<'_>,
    records: &[KeyRecord],
) -> Result<(), ObjectError> {
    let cx = undo.cx;
    let mut targets = Vec::new();
    for record in records {
        let Some(present) = undo.rule.find_present(record) else { continue };
        if present.cas_order.is_none() || undo.rule.is_before(record, &present) {
            continue;
        }
        let shard = undo.rule.bucket.shard_of(&record.key);
        let target = Target::in_shard(undo.source, shard, &record.key);
        let quorum = cx.view().ring.replicas(target.position).write_quorum();
        if record.count_replicas_with(present.version) < quorum {
            targets.push(target);
        }
    }
    let writes = targets.iter().map(|target| complete_proposals(cx, target, ClaimQuorum::Majority));
    flow::try_join_bounded(writes.collect()).await.map(drop)
}

/// Aborts the upload of the last page, unless the next page continues it. That changes nothing if
/// it is complete.
async fn abandon_earlier_upload(undo: &ObjectUndo<'_>, unfinished: Option<&UnfinishedUpload>) {
    if let (Some(earlier), Some(writer)) = (&undo.cursor.upload, &undo.writer)
        && Some(earlier) != unfinished
        && let Some(id) = earlier.id()
    {
        writer.abandon_upload(undo.cx, &earlier.key, id).await;
    }
}

/// The bytes of a version that are in flight at once.
fn compute_weight(candidate: &Candidate) -> u64 {
    let has_parts = matches!(candidate.sighting.row.content, Content::Parts(..));
    candidate.meta().size.min(if has_parts { WEIGHT_MAX } else { CHUNK_BYTES })
}

fn is_large(undo: &ObjectUndo<'_>, candidate: &Candidate) -> bool {
    let size_min = LARGE_OBJECT_BLOCKS * u64::from(undo.cx.view().config.block_size);
    matches!(&candidate.sighting.row.content, Content::Parts(meta, _) if meta.size > size_min)
}

/// The contents that a key has after this outcome. `None` if the key stays deleted, or if a later
/// page finishes the object.
fn find_final_contents<'a>(
    wanted: &'a WantedObject<'_>,
    outcome: &'a ObjectOutcome,
) -> Option<&'a Meta> {
    match outcome {
        ObjectOutcome::AlreadyBack
        | ObjectOutcome::Accepted { progress: Progress::Planned | Progress::Restored, .. } => {
            Some(wanted.candidate.meta())
        }
        ObjectOutcome::Occupied(contents) => Some(contents),
        ObjectOutcome::Accepted { progress: Progress::Unfinished(_), .. } => None,
        ObjectOutcome::Overwritten
        | ObjectOutcome::FallenBack
        | ObjectOutcome::Skipped
        | ObjectOutcome::Rejected(_)
        | ObjectOutcome::Accepted { progress: Progress::Failed(_), .. } => {
            wanted.present.as_ref()?.content.meta()
        }
    }
}

struct Tally<'a> {
    undo: &'a ObjectUndo<'a>,
    page: &'a mut UndoPage,
    first_rewrite: Option<Timestamp>,
    overwrites: Vec<Overwrite>,
    earlier: EarlierDeletions,
    unfinished: Option<UnfinishedUpload>,
}

impl Tally<'_> {
    /// Decides about a key. Counts it at once, unless a version should come back or needs a check.
    fn select_wanted<'r>(&mut self, record: &'r KeyRecord) -> Option<WantedObject<'r>> {
        let undo = self.undo;
        let Choice { verdict, fallback, shortfall, may_have_fallen_back, is_undated } =
            undo.rule.choose_versions(record);
        if let Some(time) = undo.rule.find_rewrite(record, &verdict) {
            self.page.rewritten += 1;
            self.first_rewrite = Some(self.first_rewrite.map_or(time, |first| first.min(time)));
        }
        let want = |candidate| WantedObject {
            record,
            candidate,
            present: None,
            is_changed: false,
            is_short_lived: false,
            is_undated,
            fallback,
            is_fallback: false,
            may_have_fallen_back: false,
            shortfall,
            upload: None,
            deadline: None,
        };
        match verdict {
            Verdict::Deleted { candidate, is_changed, is_short_lived } => {
                return Some(WantedObject { is_changed, is_short_lived, ..want(candidate) });
            }
            Verdict::Overwritten { candidate, present, is_changed } if undo.request.overwrite => {
                return Some(WantedObject {
                    present: Some(present),
                    is_changed,
                    ..want(candidate)
                });
            }
            Verdict::Overwritten { candidate, present, .. } if may_have_fallen_back => {
                let present = Some(present);
                return Some(WantedObject { present, may_have_fallen_back, ..want(candidate) });
            }
            Verdict::Overwritten { candidate, .. } => {
                self.page.overwritten.add_object(candidate.meta().size);
            }
            Verdict::Written { has_replaced: true } if undo.request.overwrite => {
                let message = "its earlier contents are neither in the trash nor in a snapshot";
                self.omit_key(&record.key, Omission::new(OmissionKind::TooNew, message));
            }
            Verdict::Written { .. } => self.page.written += 1,
            Verdict::DeletedEarlier(time) => {
                self.page.deleted_earlier += 1;
                if let Some(time) = time {
                    self.earlier.add_time(time);
                }
            }
            Verdict::DeletedLater => self.page.deleted_later += 1,
            Verdict::OverwrittenLater => self.page.overwritten_later += 1,
            Verdict::AlreadyRestored => self.page.already_restored += 1,
            Verdict::Omitted(omission) => self.omit_key(&record.key, omission),
            Verdict::Unchanged => {}
        }
        let present = undo.rule.find_present(record);
        self.count_kept_overwrite(record, present.as_ref().and_then(|row| row.content.meta()));
        None
    }

    /// `contents` are those that the key has after the undo.
    fn count_kept_overwrite(&mut self, record: &KeyRecord, contents: Option<&Meta>) {
        if let Some(contents) = contents
            && let Some(time) = self.undo.rule.find_overwrite(record, contents)
        {
            let key = String::from_utf8_lossy(&record.key).into_owned();
            self.overwrites.push(Overwrite { time, key });
        }
    }

    fn count_outcome(&mut self, wanted: &WantedObject<'_>, outcome: ObjectOutcome) {
        let key = &wanted.record.key;
        if let Some(shortfall) = &wanted.shortfall {
            self.name_shortfall(key, shortfall.clone(), &outcome);
        }
        self.count_kept_overwrite(wanted.record, find_final_contents(wanted, &outcome));
        match outcome {
            ObjectOutcome::AlreadyBack | ObjectOutcome::Rejected(Judgement::Accepted { .. }) => {}
            ObjectOutcome::Occupied(_) => {
                let message = "a different object with this key exists in the destination bucket; \
                               use --to with a new bucket";
                self.omit_key(key, Omission::new(OmissionKind::Occupied, message));
            }
            ObjectOutcome::Overwritten => {
                self.page.overwritten.add_object(wanted.candidate.meta().size);
            }
            ObjectOutcome::FallenBack => {
                let message = "only an older version was restored; use --overwrite to try the \
                               newer one";
                self.omit_key(key, Omission::new(OmissionKind::Occupied, message));
            }
            ObjectOutcome::Skipped => self.page.skipped.add_object(wanted.candidate.meta().size),
            ObjectOutcome::Rejected(Judgement::Expired) => self.page.expired += 1,
            ObjectOutcome::Rejected(Judgement::Omitted(omission)) => self.omit_key(key, omission),
            ObjectOutcome::Rejected(Judgement::Exposed(settings)) => {
                self.count_exposed(key, settings)
            }
            // The page that finishes the object counts it.
            ObjectOutcome::Accepted { progress: Progress::Unfinished(id), .. } => {
                self.unfinished = Some(UnfinishedUpload::new(key, id, wanted.is_fallback));
            }
            ObjectOutcome::Accepted { is_made_private, progress } => {
                let size = wanted.candidate.meta().size;
                self.count_returning(wanted);
                self.page.public_acls += u64::from(is_made_private);
                match progress {
                    Progress::Restored => self.page.restored.add_object(size),
                    Progress::Failed(omission) => self.omit_key(key, omission),
                    Progress::Planned | Progress::Unfinished(_) => {}
                }
            }
        }
    }

    fn count_returning(&mut self, wanted: &WantedObject<'_>) {
        let ObjectUndo { request, target, .. } = self.undo;
        let size = wanted.candidate.meta().size;
        match wanted.present {
            Some(_) => self.page.overwritten.add_object(size),
            None => self.page.deleted.add_object(size),
        }
        if request.as_deleted {
            self.page.changed += u64::from(wanted.is_changed);
        } else {
            self.page.outdated += u64::from(wanted.is_changed);
        }
        if wanted.is_short_lived {
            self.page.short_lived.add_object(size);
        }
        match wanted.present.as_ref().and_then(|row| count_freed_bytes(&target.row, row)) {
            Some(freed) if target.is_source() => {
                self.page.growth.bytes += size.saturating_sub(freed)
            }
            Some(_) | None => self.page.growth.add_object(size),
        }
        let key = String::from_utf8_lossy(&wanted.record.key);
        if wanted.is_undated {
            self.page.undated.push(key.to_string());
        }
        if request.dry_run {
            let is_public = self.is_public(wanted);
            self.page.returning.push(ReturningObject {
                key: key.into_owned(),
                size,
                last_modified: date::to_iso8601(wanted.candidate.sighting.row.last_modified()),
                is_overwritten: wanted.present.is_some(),
                is_short_lived: wanted.is_short_lived,
                is_public,
                is_changed: wanted.is_changed,
                may_be_deleted_later: wanted.present.is_none()
                    && !wanted.is_undated
                    && self.undo.rule.may_be_deleted_later(wanted.record),
            });
        }
    }

    /// A public ACL counts also without `allowAccess`, because the operator may allow it after the
    /// plan.
    fn is_public(&self, wanted: &WantedObject<'_>) -> bool {
        let attrs = &wanted.candidate.sighting.row.attrs;
        let object =
            Object { key: &wanted.record.key, tags: &attrs.tags.value, acl: attrs.acl.value };
        Readers::of(&self.undo.target.row, true).narrow(object).may_be_public()
    }

    /// Names an object whose outcome is that of an older version, unless that outcome names it.
    fn name_shortfall(&mut self, key: &[u8], mut shortfall: Omission, outcome: &ObjectOutcome) {
        match outcome {
            ObjectOutcome::Rejected(Judgement::Omitted(_) | Judgement::Exposed(_))
            | ObjectOutcome::Occupied(_)
            | ObjectOutcome::FallenBack
            | ObjectOutcome::Skipped
            | ObjectOutcome::Accepted { progress: Progress::Failed(_), .. } => return,
            ObjectOutcome::Overwritten
            | ObjectOutcome::Rejected(Judgement::Expired | Judgement::Accepted { .. }) => {}
            ObjectOutcome::AlreadyBack | ObjectOutcome::Accepted { .. } => {
                shortfall
                    .message
                    .insert_str(0, "only an older version can be restored. Newer version: ");
            }
        }
        self.omit_key(key, shortfall);
    }

    fn count_exposed(&mut self, key: &[u8], settings: Vec<String>) {
        let message = format!("it would be exposed to new readers: {}", settings.join("; "));
        self.omit_key(key, Omission::new(OmissionKind::Exposed, message));
        self.page.exposed += 1;
        for setting in settings {
            if !self.page.public_settings.contains(&setting) {
                self.page.public_settings.push(setting);
            }
        }
    }

    fn omit_key(&mut self, key: &[u8], Omission { kind, message }: Omission) {
        let reason = match kind {
            OmissionKind::TooNew => OmissionReason::TooNew,
            OmissionKind::Exposed => OmissionReason::Exposed,
            OmissionKind::Lost => OmissionReason::Lost,
            OmissionKind::Damaged => OmissionReason::Damaged,
            OmissionKind::MissingKey => OmissionReason::MissingKey,
            OmissionKind::Changed => OmissionReason::Changed,
            OmissionKind::Occupied => OmissionReason::Occupied,
            OmissionKind::Refused => OmissionReason::Refused,
            OmissionKind::Unavailable => OmissionReason::Unavailable,
        };
        let key = String::from_utf8_lossy(key).into_owned();
        self.page.omitted.push(UndoOmission { key, reason, message });
    }

    /// Completes the page, and returns the upload that the next one continues.
    fn finish(self) -> Option<UnfinishedUpload> {
        let spans = self.earlier.to_spans();
        self.page.last_earlier_deletion = spans.last().map(|span| span.last.clone());
        if self.undo.request.dry_run {
            self.page.earlier_spans = spans;
        }
        self.page.first_rewrite = self.first_rewrite.map(date::to_iso8601);
        self.page.kept_overwrites = Some(OverwriteHour::group_overwrites(self.overwrites));
        sort::by_key(&mut self.page.returning, |object| object.key.clone());
        sort::by_key(&mut self.page.omitted, |omission| omission.key.clone());
        self.page.undated.sort();
        self.unfinished
    }
}
