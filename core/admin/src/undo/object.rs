//! Judges one version against the target of the undo, and writes it unless the undo is a dry run.

use mews_admin_api::api::UndoRequest;
use mews_base::{
    id::{BucketId, NodeId, Position, VersionId},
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
use mews_s3::undo::{RestoreAttempt, RestoreOutcome, SeenRow, UndoWriter, convert_error};
use mews_store::table::{
    access::BucketRow,
    object::{AttrValues, Meta, ObjectRow, VersionSlot},
};

use super::{bucket::UndoTarget, contents::check_contents, cursor::Cursor, overwrite};

/// A further attempt follows only a change of the bucket's rules, or the move of the key to another
/// shard.
const ATTEMPTS_MAX: usize = 3;

/// What all objects of a page share.
pub(super) struct ObjectUndo<'a> {
    pub cx: &'a Cx,
    pub request: &'a UndoRequest,
    pub cursor: &'a Cursor,
    pub rule: Rule<'a>,
    /// The nodes whose trash has answered.
    pub trashes: Vec<NodeId>,
    pub source: BucketId,
    pub target: &'a UndoTarget,
    /// See [`UndoTarget::find_first_key`]. The condition of a write still finds a key that has
    /// arrived since.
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
    pub is_changed: bool,
    pub is_short_lived: bool,
    /// See [`Arrival::is_undated`].
    pub is_undated: bool,
    /// Takes the place of an incomplete candidate.
    pub fallback: Option<Box<Candidate>>,
    /// The fallback has taken that place.
    pub is_fallback: bool,
    /// The key stays as it is, and the candidate is only checked. See
    /// [`Choice::may_have_fallen_back`](mews_domain::undo::choice::Choice::may_have_fallen_back).
    pub may_have_fallen_back: bool,
    /// Why the candidate is not the version that the key had at the time.
    pub shortfall: Option<Omission>,
    /// See [`RestoreAttempt::upload`].
    pub upload: Option<VersionId>,
    /// See [`RestoreAttempt::deadline`].
    pub deadline: Option<Instant>,
}

impl WantedObject<'_> {
    /// Replaces the candidate by the fallback, if there is one. Returns the former candidate.
    pub(super) fn fall_back(&mut self) -> Option<Box<Candidate>> {
        let fallback = self.fallback.take()?;
        self.is_fallback = true;
        self.upload = None;
        Some(std::mem::replace(&mut self.candidate, fallback))
    }
}

pub(super) enum ObjectOutcome {
    /// Another target has it already.
    AlreadyBack,
    /// Another target has these other contents under its key.
    Occupied(Box<Meta>),
    /// The key keeps older contents, although the candidate could return.
    Overwritten,
    /// The key keeps older contents, and the candidate is incomplete.
    FallenBack,
    /// It was created after `since`, and the request leaves such objects out.
    Skipped,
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

/// The rows that the target has of a key.
#[derive(Default)]
struct TargetState {
    current: Option<ObjectRow>,
    /// See [`Arrival::hidden_null`].
    hidden_null: Option<Meta>,
}

enum Plan {
    Write { attrs: AttrValues, is_made_private: bool, seen: SeenRow },
    Skip(ObjectOutcome),
}

impl ObjectUndo<'_> {
    /// Afterwards, `wanted` has the candidate to which the outcome belongs.
    pub(super) async fn undo_object(&self, wanted: &mut WantedObject<'_>) -> ObjectOutcome {
        if wanted.may_have_fallen_back {
            return match Box::pin(self.check_candidate(wanted)).await {
                Ok(()) => ObjectOutcome::Overwritten,
                Err(omission) if omission.is_incomplete() => ObjectOutcome::FallenBack,
                // Other failures, such as a timeout, do not show whether an undo fell back. They
                // must not count as an overwrite, because `--overwrite` might then bring back
                // contents that ransomware has encrypted.
                Err(omission) => ObjectOutcome::Rejected(Judgement::Omitted(omission)),
            };
        }
        let outcome = self.undo_version(wanted).await;
        if let ObjectOutcome::Rejected(Judgement::Omitted(omission))
        | ObjectOutcome::Accepted { progress: Progress::Failed(omission), .. } = &outcome
            && omission.is_incomplete()
            && let Some(incomplete) = wanted.fall_back()
        {
            if incomplete.meta() != wanted.candidate.meta() {
                wanted.shortfall = Some(omission.clone());
            }
            return self.undo_version(wanted).await;
        }
        outcome
    }

    /// Checks whether the candidate is complete, to find out why the key has older contents again.
    /// Either an earlier undo fell back to them, or a client has uploaded them again, and the rows
    /// look the same in both cases. But an undo falls back only from an incomplete candidate.
    async fn check_candidate(&self, wanted: &WantedObject<'_>) -> Result<(), Omission> {
        let arrival = self.build_arrival(wanted, &self.target.row, None);
        if let Judgement::Omitted(omission) = judge_candidate(&wanted.candidate, &arrival)
            && omission.is_incomplete()
        {
            return Err(omission);
        }
        check_contents(&self.build_reader(wanted), &wanted.candidate.sighting.row).await
    }

    async fn undo_version(&self, wanted: &WantedObject<'_>) -> ObjectOutcome {
        let mut writer = self.writer.clone();
        for _ in 0..ATTEMPTS_MAX {
            match self.try_object(writer.as_mut(), wanted).await {
                Ok(Some(outcome)) => return outcome,
                Ok(None) => {}
                Err(omission) => return ObjectOutcome::Rejected(Judgement::Omitted(omission)),
            }
        }
        let message = "the bucket's settings keep changing; repeat the undo";
        ObjectOutcome::Rejected(Judgement::Omitted(Omission::new(
            OmissionKind::Unavailable,
            message,
        )))
    }

    /// `None` if the writer has got a newer row of the bucket, by which the object must be judged
    /// again.
    async fn try_object(
        &self,
        mut writer: Option<&mut UndoWriter>,
        wanted: &WantedObject<'_>,
    ) -> Result<Option<ObjectOutcome>, Omission> {
        let state = self.read_target(writer.as_deref_mut(), wanted).await?;
        let bucket = match &writer {
            Some(writer) if !self.request.dry_run => &*writer.bucket().row,
            // A dry run has the settings that a new bucket will get only in its own row.
            Some(_) | None => &self.target.row,
        };
        let (attrs, is_made_private, seen) = match self.plan_object(wanted, bucket, &state) {
            Plan::Write { attrs, is_made_private, seen } => (attrs, is_made_private, seen),
            Plan::Skip(outcome) => return Ok(Some(outcome)),
        };
        let writer = writer.expect("a change has created its target");
        let progress = self.write_object(writer, wanted, attrs, seen).await;
        Ok(progress.map(|progress| ObjectOutcome::Accepted { is_made_private, progress }))
    }

    async fn read_target(
        &self,
        writer: Option<&mut UndoWriter>,
        wanted: &WantedObject<'_>,
    ) -> Result<TargetState, Omission> {
        let Some(writer) = writer else { return Ok(TargetState::default()) };
        let cx = self.cx;
        let key = &wanted.record.key[..];
        if !self.request.dry_run {
            writer.wait_for_key(cx, key).await?;
        }
        let target = writer.bucket().target(key);
        let current = if self.target.is_source() {
            wanted.present.as_deref().cloned()
        } else if self.first_target_key.as_deref().is_some_and(|first| first <= key) {
            read_live_row(cx, &target).await?
        } else {
            None
        };
        let hidden_null = find_hidden_null(cx, &target, current.as_ref()).await?;
        Ok(TargetState { current, hidden_null })
    }

    /// `bucket` is the newest row of the target.
    fn plan_object(
        &self,
        wanted: &WantedObject<'_>,
        bucket: &BucketRow,
        state: &TargetState,
    ) -> Plan {
        if let Some(current) = state.current.as_ref().and_then(|row| row.content.meta())
            && !self.target.is_source()
        {
            if current == wanted.candidate.meta() {
                return Plan::Skip(ObjectOutcome::AlreadyBack);
            }
            return Plan::Skip(ObjectOutcome::Occupied(Box::new(current.clone())));
        }
        if wanted.is_short_lived && self.request.skip_short_lived {
            return Plan::Skip(ObjectOutcome::Skipped);
        }
        let arrival = self.build_arrival(wanted, bucket, state.hidden_null.as_ref());
        let judgement = judge_candidate(&wanted.candidate, &arrival);
        let Judgement::Accepted { attrs, is_made_private } = judgement else {
            return Plan::Skip(ObjectOutcome::Rejected(judgement));
        };
        let skip = |progress| Plan::Skip(ObjectOutcome::Accepted { is_made_private, progress });
        let is_reversible = |present: &ObjectRow| {
            let snapshots = self.rule.snapshots;
            overwrite::is_reversible(self.cursor, snapshots, bucket, wanted.record, present)
        };
        let seen = match &state.current {
            _ if self.request.dry_run => return skip(Progress::Planned),
            Some(present) if is_reversible(present) => SeenRow::Live(present.version),
            Some(_) => return skip(Progress::Failed(Omission::changed())),
            None => SeenRow::Missing,
        };
        Plan::Write { attrs, is_made_private, seen }
    }

    fn build_arrival<'s>(
        &'s self,
        wanted: &'s WantedObject<'_>,
        bucket: &'s BucketRow,
        hidden_null: Option<&'s Meta>,
    ) -> Arrival<'s> {
        Arrival {
            key: &wanted.record.key,
            target: bucket,
            is_foreign: !self.target.is_source() && !self.target.is_new(),
            audience: self.rule.find_audience_row(&wanted.candidate),
            hidden_null,
            is_undated: wanted.is_undated,
            allows_access: self.request.allow_access,
            config: &self.cx.view().config,
            now: self.rule.now,
        }
    }

    fn build_reader<'s>(&'s self, wanted: &'s WantedObject<'_>) -> SourceReader<'s> {
        let sighting = &wanted.candidate.sighting;
        SourceReader {
            cx: self.cx,
            snapshots: self.rule.snapshots,
            trashes: &self.trashes,
            bucket: self.source,
            key: &wanted.record.key,
            origin: sighting.origin,
            position: Position::of_shard(self.source, sighting.shard),
        }
    }

    /// `None` if the bucket has changed.
    async fn write_object(
        &self,
        writer: &mut UndoWriter,
        wanted: &WantedObject<'_>,
        attrs: AttrValues,
        seen: SeenRow,
    ) -> Option<Progress> {
        let attempt = RestoreAttempt {
            key: &wanted.record.key,
            candidate: &wanted.candidate,
            reader: self.build_reader(wanted),
            attrs,
            seen,
            upload: wanted.upload,
            deadline: wanted.deadline,
        };
        match writer.restore_object(self.cx, attempt).await {
            RestoreOutcome::Restored => Some(Progress::Restored),
            RestoreOutcome::Unfinished(upload) => Some(Progress::Unfinished(upload)),
            RestoreOutcome::Omitted(omission) => Some(Progress::Failed(omission)),
            RestoreOutcome::BucketChanged => None,
        }
    }
}

pub(super) async fn read_live_row(cx: &Cx, target: &Target) -> Result<Option<ObjectRow>, Omission> {
    let stored = Box::pin(row::read(cx, target, false)).await.map_err(convert_error)?;
    Ok(stored.map(|stored| stored.row).filter(|row| row.content.meta().is_some()))
}

/// See [`Arrival::hidden_null`].
pub(super) async fn find_hidden_null(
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
