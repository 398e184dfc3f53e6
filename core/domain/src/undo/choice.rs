//! Adds the alternatives to the verdict of the [rule](super::rule): an older version, and a better
//! time.

use mews_base::{sort, time::Timestamp};
use mews_store::table::object::ObjectRow;

use super::{
    Omission,
    rule::{Candidate, KeyRecord, Rule, Sighting, Verdict},
    until::Ending,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    pub verdict: Verdict,
    /// Another version that the sources without the trash would give. It returns if that of the
    /// verdict is incomplete.
    pub fallback: Option<Box<Candidate>>,
    /// The verdict has only that other version, for this reason.
    pub shortfall: Option<Omission>,
    /// The key was deleted, and now has the contents of that other version. Either a client has
    /// uploaded them again, or an undo fell back, whose report may never have reached the operator.
    pub may_have_fallen_back: bool,
    /// No source tells whether the version of the verdict was deleted or overwritten before
    /// [`Rule::until`].
    pub is_undated: bool,
}

impl From<Verdict> for Choice {
    fn from(verdict: Verdict) -> Self {
        Self {
            verdict,
            fallback: None,
            shortfall: None,
            may_have_fallen_back: false,
            is_undated: false,
        }
    }
}

impl Verdict {
    fn candidate(&self) -> Option<&Candidate> {
        match self {
            Self::Deleted { candidate, .. } | Self::Overwritten { candidate, .. } => {
                Some(candidate)
            }
            Self::Unchanged
            | Self::Written { .. }
            | Self::DeletedEarlier(_)
            | Self::DeletedLater
            | Self::OverwrittenLater
            | Self::AlreadyRestored
            | Self::Omitted(_) => None,
        }
    }
}

impl Rule<'_> {
    /// Depends on no other key, so an interrupted undo chooses the same versions when it is
    /// repeated.
    pub fn choose_versions(&self, record: &KeyRecord) -> Choice {
        let choice = self.decide_with_fallback(record);
        let Some(candidate) = choice.verdict.candidate() else { return choice };
        if self.keeps_restored && self.has_returned_to_older(record, &candidate.sighting) {
            return Verdict::AlreadyRestored.into();
        }
        let is_deleted = matches!(choice.verdict, Verdict::Deleted { .. });
        match self.judge_ending(record, &candidate.sighting) {
            Ending::DuringAccident => choice,
            Ending::Undated => Choice { is_undated: true, ..choice },
            Ending::AfterAccident if is_deleted => Verdict::DeletedLater.into(),
            Ending::AfterAccident => Verdict::OverwrittenLater.into(),
        }
    }

    /// Decides with and without the trash, so that a gap in the trash hides nothing that the
    /// snapshots have.
    fn decide_with_fallback(&self, record: &KeyRecord) -> Choice {
        let mut choice = Choice::from(self.decide(record));
        if record.sightings.iter().all(|sighting| sighting.trash().is_none()) {
            return choice;
        }
        let mut without_trash = record.clone();
        without_trash.sightings.retain(|sighting| sighting.trash().is_none());
        let verdict = self.decide(&without_trash);
        choice.may_have_fallen_back = verdict == Verdict::Unchanged
            && matches!(choice.verdict, Verdict::Overwritten { .. })
            && self.was_deleted_since(record);
        let Some(older) = verdict.candidate() else { return choice };
        if self.was_withdrawn(record, &older.sighting.row) {
            return choice;
        }
        let shortfall = match &choice.verdict {
            Verdict::Deleted { candidate, .. } | Verdict::Overwritten { candidate, .. } => {
                if candidate.sighting.row.version != older.sighting.row.version {
                    choice.fallback = Some(Box::new(older.clone()));
                }
                return choice;
            }
            Verdict::Omitted(omission) => omission.clone(),
            Verdict::Written { has_replaced: true } => Omission::not_kept(),
            Verdict::Written { has_replaced: false }
            | Verdict::Unchanged
            | Verdict::DeletedEarlier(_)
            | Verdict::DeletedLater
            | Verdict::OverwrittenLater
            | Verdict::AlreadyRestored => return choice,
        };
        Choice { verdict, shortfall: Some(shortfall), ..choice }
    }

    /// Whether a deletion lies between this version and the time.
    fn was_withdrawn(&self, record: &KeyRecord, row: &ObjectRow) -> bool {
        let is_early_deletion = |sighting: &Sighting| {
            if !sighting.has_contents() {
                return self.is_before(record, &sighting.row);
            }
            self.find_early_successor(record, &sighting.row).is_some_and(|it| it.is_deletion)
        };
        let rank = self.rank(row);
        let mut valid = self.select_valid(record).into_iter();
        self.is_purged(record, row)
            || valid.any(|it| self.rank(&it.row) >= rank && is_early_deletion(it))
    }

    /// For a key that was created after the time: its last overwrite with other contents. An undo
    /// since then finds the contents before it.
    pub fn find_rewrite(&self, record: &KeyRecord, verdict: &Verdict) -> Option<Timestamp> {
        if !matches!(
            verdict,
            Verdict::Written { .. } | Verdict::Deleted { is_short_lived: true, .. }
        ) {
            return None;
        }
        let mut later = self.select_valid(record);
        later.retain(|it| !it.row.is_restored() && !self.is_before(record, &it.row));
        later.retain(|it| !self.is_after_accident(record, &it.row));
        sort::by_key(&mut later, |sighting| self.rank(&sighting.row));
        let last_contents = later.iter().rev().find_map(|it| it.row.content.meta())?;
        later.array_windows().rev().find_map(|[earlier, following]| {
            let row = &earlier.row;
            if row.content.meta()? == last_contents {
                return None;
            }
            let next = self.date_row(record, &following.row);
            let end = self.find_successor(record, row).map_or(next, |it| it.at.min(next));
            // No time separates two writes within one millisecond.
            if self.date_row(record, row) < end { Some(end) } else { None }
        })
    }
}
