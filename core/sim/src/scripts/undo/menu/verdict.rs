//! Compares the menu, the plan and the bucket with the changes that the clients have made.

use std::collections::BTreeMap;

use mews_core::{
    admin_api::api::{DeletionBurst, ReturningObject, UndoPage, UndoRequest},
    time::Timestamp,
};

use super::{Change, MINUTE, MenuStory, ROUTINE_KEY_ID};
use crate::{
    planted::{UNDO_HAS_A_START, UNDO_HAS_AN_END, UNDO_KEEPS_WRITES, UNDO_RETURNS},
    scripts::undo::{STAMP_LEAD, operator::parse_time},
};

impl Change {
    fn may_have_date(&self, time: Timestamp) -> bool {
        (self.sent..=self.answered.after(STAMP_LEAD)).contains(&time)
    }
}

/// Whether `since` is a minute before the start of the last burst among these deletions.
fn is_before_last_burst(mut deletions: Vec<&Change>, since: Timestamp) -> bool {
    deletions.sort_by_key(|deletion| deletion.sent);
    while let Some(first) = deletions.pop() {
        let previous = deletions.last();
        if first.may_have_date(since.after(MINUTE)) && previous.is_none_or(|it| it.sent < since) {
            return true;
        }
        if previous.is_some_and(|it| it.answered.after(MINUTE + STAMP_LEAD) < first.sent) {
            break;
        }
    }
    false
}

/// The versions of one key that an undo chooses from.
struct Versions<'a> {
    /// At the start of the period.
    original: Option<&'a Change>,
    /// By the last deletion within the period.
    removed: Option<&'a Change>,
    /// The last write within the period.
    newest: Option<&'a Change>,
}

impl<'a> Versions<'a> {
    fn find(changes: &'a [Change], since: Timestamp, until: Timestamp) -> Self {
        let is_within = |change: &Change| (since..=until).contains(&change.sent);
        let removal = changes
            .array_windows()
            .rfind(|[one, next]| one.bytes.is_some() && next.bytes.is_none() && is_within(next));
        Self {
            original: changes.iter().rfind(|it| it.sent < since).filter(|it| it.bytes.is_some()),
            removed: removal.map(|[removed, _]| removed),
            newest: changes.iter().rfind(|it| is_within(it) && it.bytes.is_some()),
        }
    }

    fn choose_expected(&self, as_deleted: bool) -> Option<&'a Change> {
        match (self.original, self.removed, self.newest) {
            _ if as_deleted => self.removed,
            (Some(_), Some(_), _) | (Some(_), _, Some(_)) => self.original,
            (None, Some(removed), Some(newest)) if removed.bytes == newest.bytes => self.removed,
            _ => None,
        }
    }

    /// Judges a key that was missing before the undo, and now has the bytes `current`.
    fn judge_return(
        &self,
        as_deleted: bool,
        current: Option<&Vec<u8>>,
        announced: Option<&ReturningObject>,
    ) -> Result<(), String> {
        let Some(expected) = self.choose_expected(as_deleted) else {
            if current.is_none() && announced.is_none() {
                return Ok(());
            }
            return Err(format!("{UNDO_HAS_AN_END}: a deletion outside the period is undone"));
        };
        if current != expected.bytes.as_ref() {
            return Err(format!("{UNDO_RETURNS}: the write at {:?} is not back", expected.sent));
        }
        let announced = announced.ok_or_else(|| format!("{UNDO_RETURNS}: it is not announced"))?;
        let last = if as_deleted { self.removed } else { self.newest };
        let is_changed = self.original.zip(last).is_some_and(|(a, b)| a.bytes != b.bytes);
        if !expected.may_have_date(parse_time(&announced.last_modified)?)
            || announced.is_changed != is_changed
            || announced.is_short_lived != self.original.is_none()
        {
            return Err(format!("{UNDO_RETURNS}: the plan has announced other contents"));
        }
        if announced.may_be_deleted_later != self.removed.is_none() {
            return Err(format!("{UNDO_HAS_AN_END}: the plan misdates the deletion"));
        }
        Ok(())
    }
}

impl MenuStory<'_> {
    pub(super) fn judge_start(&self, burst: &DeletionBurst) -> Result<(), String> {
        let since = parse_time(&burst.since)?;
        let end = parse_time(&burst.entry.time)?;
        let is_routine = burst.entry.actor_id.as_deref() == Some(ROUTINE_KEY_ID);
        let mut deletions: Vec<&Change> =
            self.changes.iter().flatten().filter(|it| it.bytes.is_none()).collect();
        let has_rotated = Some(deletions.len()) > self.story.stress.plan.options.history_lines;
        deletions.retain(|it| it.is_routine == is_routine && it.sent <= end);
        let is_right = if burst.is_start_unknown {
            has_rotated && deletions.iter().any(|it| it.may_have_date(since.after(MINUTE)))
        } else {
            is_before_last_burst(deletions, since)
        };
        if is_right { Ok(()) } else { Err(format!("{UNDO_HAS_A_START}: {burst:?}")) }
    }

    pub(super) fn judge_earlier_start(
        &self,
        old: &str,
        new: &str,
        was_unknown: bool,
    ) -> Result<(), String> {
        let since = parse_time(old)?;
        let last_changes = self.changes.iter().filter_map(|changes| changes.last());
        let mut deletions: Vec<&Change> =
            last_changes.filter(|it| it.bytes.is_none() && it.sent < since).collect();
        deletions.sort_by_key(|deletion| deletion.sent);
        loop {
            let is_right = match deletions.last() {
                None => old == new,
                Some(last) if old == new => was_unknown && last.sent.after(MINUTE) < since,
                Some(last) if was_unknown && last.answered.after(MINUTE + STAMP_LEAD) < since => {
                    false
                }
                Some(_) => is_before_last_burst(deletions.clone(), parse_time(new)?),
            };
            if is_right {
                return Ok(());
            }
            // A deletion that was in flight at the old start may belong to the period.
            if !deletions.pop().is_some_and(|last| last.may_have_date(since)) {
                return Err(format!("{UNDO_HAS_A_START}: `earlier` moves it from {old} to {new}"));
            }
        }
    }

    pub(super) fn judge_outcome(
        &self,
        command: &UndoRequest,
        plan: &[UndoPage],
    ) -> Result<(), String> {
        let since = parse_time(&command.since)?;
        let until = command.until.as_deref().map_or(Ok(Timestamp(u64::MAX)), parse_time)?;
        let returning = plan.iter().flat_map(|page| &page.returning);
        let announced: BTreeMap<_, _> = returning.map(|object| (&object.key, object)).collect();
        let mut staying_out = 0;
        for (record, changes) in self.story.ledger.iter().zip(&self.changes) {
            let current = record.current.as_ref().map(|object| &object.bytes);
            let live = changes.last().and_then(|last| last.bytes.as_ref());
            if live.is_some() && live != current {
                return Err(format!("{UNDO_KEEPS_WRITES}: {} has other bytes", record.name));
            }
            // Only the node knows on which side of the edge such a request lies.
            if changes.iter().any(|it| it.may_have_date(since) || it.may_have_date(until)) {
                continue;
            }
            let versions = Versions::find(changes, since, until);
            let object = announced.get(&record.name).copied();
            staying_out += u64::from(versions.removed.is_some() && object.is_none());
            if live.is_none() {
                let verdict = versions.judge_return(command.as_deleted, current, object);
                verdict.map_err(|error| format!("{error}: {}, {object:?}", record.name))?;
            }
        }
        let sum = |count: fn(&UndoPage) -> u64| plan.iter().map(count).sum::<u64>();
        let mut explained = sum(|page| page.overwritten.objects);
        if !command.as_deleted {
            explained += sum(|page| page.written + page.deleted_later);
        }
        let changed = announced.values().filter(|object| object.is_changed).count() as u64;
        if explained < staying_out || changed != sum(|page| page.changed + page.outdated) {
            return Err(format!(
                "{UNDO_RETURNS}: {staying_out} stay out, but the plan is {plan:?}"
            ));
        }
        Ok(())
    }
}
