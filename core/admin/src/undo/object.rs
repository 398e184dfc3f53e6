//! Judges one version against the target of the undo, and writes it unless the undo is a dry run.

use mews_admin_api::api::UndoRequest;
use mews_base::{
    id::{BucketId, Position, VersionId},
    time::Instant,
};
use mews_cluster::task::Cx;
use mews_domain::{
    data::{Target, Version},
    object::row,
    undo::{
        Omission, OmissionKind,
        judge::{Arrival, Judgement, judge_candidate},
        rule::{Candidate, KeyRecord, Rule},
        source::SourceReader,
    },
};
use mews_s3::undo::{Restoration, RestoreOutcome, SeenRow, UndoWriter, convert_error};
use mews_store::table::object::{Meta, ObjectRow, VersionSlot};

use super::{bucket::UndoTarget, cursor::Cursor, overwrite};

/// A further attempt follows only a change of the bucket's rules, or the move of the key to another shard.
const ATTEMPTS_MAX: usize = 3;

/// What all objects of a page share.
pub(super) struct ObjectUndo<'a> {
    pub cx: &'a Cx,
    pub request: &'a UndoRequest,
    pub cursor: &'a Cursor,
    pub rule: Rule<'a>,
    pub source: BucketId,
    pub target: &'a UndoTarget,
    /// See [`UndoTarget::find_first_key`]. The condition of a write still finds a key that has arrived since.
    pub first_target_key: Option<Vec<u8>>,
    /// `None` in the dry run for a bucket that does not exist yet.
    pub writer: Option<UndoWriter>,
}

/// A version that should come back.
pub(super) struct WantedObject<'a> {
    pub record: &'a KeyRecord,
    pub candidate: Box<Candidate>,
    /// The row that has overwritten it; `None` if it was deleted.
    pub present: Option<Box<ObjectRow>>,
    pub is_outdated: bool,
    /// See [`Restoration::upload`].
    pub upload: Option<VersionId>,
    /// See [`Restoration::deadline`].
    pub deadline: Option<Instant>,
}

pub(super) enum ObjectOutcome {
    /// Another target has it already.
    AlreadyBack,
    /// The judgement is against it.
    Rejected(Judgement),
    Accepted {
        is_made_private: bool,
        progress: Progress,
    },
}

pub(super) enum Progress {
    Planned,
    Restored,
    Unfinished(VersionId),
    Failed(Omission),
}

impl ObjectUndo<'_> {
    pub(super) async fn undo_object(&self, wanted: &WantedObject<'_>) -> ObjectOutcome {
        let mut writer = self.writer.clone();
        for _ in 0..ATTEMPTS_MAX {
            match self.try_object(writer.as_mut(), wanted).await {
                Ok(Some(outcome)) => return outcome,
                Ok(None) => {}
                Err(omission) => return ObjectOutcome::Rejected(Judgement::Omitted(omission)),
            }
        }
        let message = "the settings of its bucket keep changing; repeat the undo";
        ObjectOutcome::Rejected(Judgement::Omitted(Omission::new(
            OmissionKind::Unavailable,
            message,
        )))
    }

    /// `None` if the writer has got a newer row of the bucket, by which the object must be judged again.
    async fn try_object(
        &self,
        mut writer: Option<&mut UndoWriter>,
        wanted: &WantedObject<'_>,
    ) -> Result<Option<ObjectOutcome>, Omission> {
        let cx = self.cx;
        let key = &wanted.record.key[..];
        let mut current = wanted.present.as_deref().cloned();
        if !self.target.is_source() {
            current = None;
        }
        let mut hidden_null = None;
        if let Some(writer) = &mut writer {
            if !self.request.dry_run {
                writer.wait_for_key(cx, key).await?;
            }
            let target = writer.bucket().target(key);
            if self.first_target_key.as_deref().is_some_and(|first| first <= key) {
                current = read_live_row(cx, &target).await?;
            }
            hidden_null = find_hidden_null(cx, &target, current.as_ref()).await?;
        }
        if let Some(current) = &current
            && !self.target.is_source()
        {
            if current.content.meta() == Some(wanted.candidate.meta()) {
                return Ok(Some(ObjectOutcome::AlreadyBack));
            }
            let message = "the target has another object with this key";
            return Err(Omission::new(OmissionKind::Occupied, message));
        }

        let audience = wanted.candidate.audience.map(|index| &self.rule.snapshots[index]);
        let bucket = writer.as_ref().map_or(&self.target.row, |writer| &writer.bucket().row);
        let arrival = Arrival {
            key,
            // A dry run has the settings that a new bucket will get only in its own row.
            target: if self.request.dry_run { &self.target.row } else { bucket },
            is_foreign: !self.target.is_source() && !self.target.is_new(),
            audience: audience.and_then(|snapshot| snapshot.bucket.as_ref()),
            hidden_null: hidden_null.as_ref(),
            allows_access: self.request.allow_access,
            config: &cx.view().config,
            now: self.rule.now,
        };
        let judgement = judge_candidate(&wanted.candidate, &arrival);
        let Judgement::Accepted { marks, is_made_private } = judgement else {
            return Ok(Some(ObjectOutcome::Rejected(judgement)));
        };
        let accept = |progress| Ok(Some(ObjectOutcome::Accepted { is_made_private, progress }));
        let is_reversible = |present: &ObjectRow| {
            let snapshots = self.rule.snapshots;
            overwrite::is_reversible(self.cursor, snapshots, bucket, wanted.record, present)
        };
        let seen = match &current {
            _ if self.request.dry_run => return accept(Progress::Planned),
            Some(present) if is_reversible(present) => SeenRow::Live(present.version),
            Some(_) => return accept(Progress::Failed(Omission::changed())),
            None => SeenRow::Missing,
        };
        let writer = writer.expect("a change has created its target");
        let sighting = &wanted.candidate.sighting;
        let reader = SourceReader {
            cx,
            snapshots: self.rule.snapshots,
            origin: sighting.origin,
            position: Position::of_shard(self.source, sighting.shard),
        };
        let WantedObject { candidate, upload, deadline, .. } = wanted;
        let restoration = Restoration {
            key,
            candidate,
            reader,
            marks,
            seen,
            upload: *upload,
            deadline: *deadline,
        };
        match writer.restore_object(cx, restoration).await {
            RestoreOutcome::Restored => accept(Progress::Restored),
            RestoreOutcome::Unfinished(upload) => accept(Progress::Unfinished(upload)),
            RestoreOutcome::Omitted(omission) => accept(Progress::Failed(omission)),
            RestoreOutcome::BucketChanged => Ok(None),
        }
    }
}

async fn read_live_row(cx: &Cx, target: &Target) -> Result<Option<ObjectRow>, Omission> {
    let stored = Box::pin(row::read(cx, target, false)).await.map_err(convert_error)?;
    Ok(stored.map(|stored| stored.row).filter(|row| row.content.meta().is_some()))
}

/// See [`Arrival::hidden_null`].
async fn find_hidden_null(
    cx: &Cx,
    target: &Target,
    current: Option<&ObjectRow>,
) -> Result<Option<Meta>, Omission> {
    if target.slot != Some(VersionSlot::Null) {
        return Ok(None);
    }
    let null = read_live_row(cx, &target.version_row(Version::Null)).await?;
    let hidden = null.filter(|null| current.is_none_or(|current| current.version != null.version));
    Ok(hidden.and_then(|row| row.content.meta().cloned()))
}
