//! The part of the [rule](super::rule) for [`Rule::as_deleted`]: finds the version that the last
//! deletion of the accident removed.

use std::time::Duration;

use mews_base::time::Timestamp;

use super::{
    Omission, OmissionKind,
    rule::{KeyRecord, Rule, Sighting, Verdict},
};

const UNKNOWN_CONTENTS: &str = "its contents at the time of its deletion were not found";

/// A version, and the time of its deletion.
#[derive(Clone, Copy)]
struct Removal<'r> {
    version: &'r Sighting,
    at: Timestamp,
}

/// The states of one key during the accident.
pub(super) struct Timeline<'r> {
    /// The version at [`Rule::since`].
    pub original: Option<&'r Sighting>,
    /// The key had an object at that time, which no source has.
    pub is_original_unknown: bool,
    /// The sightings from then to [`Rule::until`].
    pub during: &'r [&'r Sighting],
}

impl Sighting {
    /// An older version becomes current only when a newer one is deleted by its ID.
    fn is_deletion(&self) -> bool {
        !self.has_contents() || self.row.is_restored()
    }

    fn is_new_marker(&self) -> bool {
        !self.has_contents() && self.row.slot.is_some() && !self.row.is_restored()
    }
}

impl Rule<'_> {
    /// `None` if the accident has deleted no known version. The ordinary rule then decides.
    pub(super) fn decide_as_deleted(
        &self,
        record: &KeyRecord,
        valid: &[&Sighting],
        timeline: &Timeline<'_>,
    ) -> Option<Verdict> {
        let present = self.find_present(record).filter(|row| row.content.meta().is_some());
        if present.as_ref().is_some_and(|row| self.is_before(record, row)) {
            return None;
        }
        let versions = self.list_versions(timeline);
        let removals = versions.iter().filter_map(|it| self.find_removal(record, timeline, it));
        let removal = match removals.max_by_key(|it| self.rank(&it.version.row)) {
            Some(removal) => removal,
            None if present.is_some() => return None,
            // The deletion is later or has no date, which `judge_ending` tells apart.
            None => Removal {
                version: versions.into_iter().max_by_key(|it| self.rank(&it.row))?,
                at: self.until.map_or(self.now, |until| until.time),
            },
        };
        let contents = removal.version.row.content.meta();
        if present.as_ref().is_some_and(|row| row.content.meta() == contents) {
            // An earlier undo has brought the version back.
            return Some(Verdict::Unchanged);
        }
        if (Rule { since: removal.at, ..*self }).is_hidden_by_damage(record, valid) {
            return Some(Verdict::omit_hidden());
        }
        if self.has_unknown_successor(record, timeline, removal) {
            return Some(Verdict::Omitted(Omission::new(OmissionKind::TooNew, UNKNOWN_CONTENTS)));
        }
        let attrs_before = removal.at.after(Duration::from_millis(1));
        let candidate = self.choose_copy(record, valid, removal.version, attrs_before);
        let Timeline { original, is_original_unknown, .. } = *timeline;
        let is_changed =
            original.map_or(is_original_unknown, |it| it.row.content.meta() != contents);
        if let Some(present) = present {
            return Some(Verdict::Overwritten {
                candidate,
                present: Box::new(present),
                is_changed,
            });
        }
        Some(Verdict::Deleted {
            candidate,
            is_changed,
            is_short_lived: original.is_none() && !is_original_unknown,
        })
    }

    /// For an object that returns as it was at [`Rule::since`]: whether the accident may only have
    /// overwritten it, so that its deletion came later.
    pub fn may_be_deleted_later(&self, record: &KeyRecord) -> bool {
        if self.as_deleted || self.until.is_none() {
            return false;
        }
        let choice = Rule { as_deleted: true, ..*self }.choose_versions(record);
        choice.is_undated || choice.verdict == Verdict::DeletedLater
    }

    /// A client that deletes all versions makes each older one current for a moment. Such a version
    /// counts only if a delete marker follows it.
    fn list_versions<'r>(&self, timeline: &Timeline<'r>) -> Vec<&'r Sighting> {
        let written = timeline.during.iter().copied().filter(|it| it.has_contents());
        let lasting = written.filter(|it| {
            !it.row.is_restored() || self.list_following(timeline, it).any(Sighting::is_new_marker)
        });
        timeline.original.into_iter().chain(lasting).collect()
    }

    fn list_following<'r>(
        &self,
        timeline: &Timeline<'r>,
        version: &Sighting,
    ) -> impl Iterator<Item = &'r Sighting> {
        let rank = self.rank(&version.row);
        let during = timeline.during.iter().copied();
        during.filter(move |it| it.row.version != version.row.version && self.rank(&it.row) > rank)
    }

    /// The first deletion of the accident that follows this version, perhaps after other versions.
    fn find_removal<'r>(
        &self,
        record: &KeyRecord,
        timeline: &Timeline<'_>,
        version: &'r Sighting,
    ) -> Option<Removal<'r>> {
        let deletions = self.list_following(timeline, version).filter(|it| it.is_deletion());
        let dates = deletions.map(|it| self.date_row(record, &it.row));
        let successor = self.find_successor(record, &version.row).filter(|successor| {
            successor.is_deletion
                && successor.at >= self.since
                && self.until.is_none_or(|until| successor.at <= until.time)
        });
        let at = dates.chain(successor.map(|successor| successor.at)).min()?;
        Some(Removal { version, at })
    }

    /// Whether a write that no source lists has replaced the version before the deletion.
    fn has_unknown_successor(
        &self,
        record: &KeyRecord,
        timeline: &Timeline<'_>,
        Removal { version, at }: Removal<'_>,
    ) -> bool {
        let successor = self.find_successor(record, &version.row);
        // After a deletion by ID, the successor is an older version.
        successor.is_some_and(|it| !it.is_deletion && (self.since..at).contains(&it.at))
            && !self.list_following(timeline, version).any(|it| it.row.is_restored())
    }
}
