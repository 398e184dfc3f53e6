//! The part of the [rule](super::rule) that separates an accident from later changes.
//!
//! A version *ends* with its first deletion, delete marker or overwrite. It stays out only on proof
//! that it ended after the accident. A late tombstone alone is no proof: a repeated DELETE replaces
//! the tombstone of the first one.

use std::collections::BTreeSet;

use mews_base::{id::NodeId, time::Timestamp};
use mews_store::{
    table::object::{ObjectRow, VersionSlot},
    trash::Place,
};

use super::rule::{KeyRecord, Origin, Rule, Sighting};

/// The end of an accident, and the means to prove that a change came later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Until {
    /// The last moment of the accident.
    pub time: Timestamp,
    /// The trash and the snapshots of a quorum have no gap after [`Rule::since`], so they have each
    /// acknowledged write.
    pub has_all_writes: bool,
    /// Among this many replicas of a key, one has got each acknowledged write.
    pub quorum: usize,
}

/// When a version ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    DuringAccident,
    AfterAccident,
    Undated,
}

impl Rule<'_> {
    pub(super) fn is_after_accident(&self, record: &KeyRecord, row: &ObjectRow) -> bool {
        self.until.is_some_and(|until| self.date_row(record, row) > until.time)
    }

    /// Splits sightings into those up to the end of the accident, and the later ones. The order of
    /// the writes overrules the date from a fast clock.
    pub(super) fn split_at_until<'r>(
        &self,
        record: &KeyRecord,
        sightings: Vec<&'r Sighting>,
    ) -> (Vec<&'r Sighting>, Vec<&'r Sighting>) {
        if self.until.is_none() {
            return (sightings, Vec::new());
        }
        let in_time = sightings.iter().filter(|it| !self.is_after_accident(record, &it.row));
        let last_rank = in_time.map(|it| self.rank(&it.row)).max();
        sightings.into_iter().partition(|it| Some(self.rank(&it.row)) <= last_rank)
    }

    /// Whether no write of this key after [`Rule::since`] can have got lost. Known only with an end
    /// of the accident.
    pub(super) fn knows_all_writes(&self, record: &KeyRecord) -> bool {
        self.until.is_some_and(|until| until.has_all_writes)
            && !record.sightings.iter().any(Sighting::is_damaged)
    }

    pub(super) fn judge_ending(&self, record: &KeyRecord, version: &Sighting) -> Ending {
        let Some(until) = self.until else { return Ending::DuringAccident };
        let end = self.find_first_end(record, &version.row);
        if until.time >= self.now || end.is_some_and(|end| end <= until.time) {
            return Ending::DuringAccident;
        }
        // Versioning keeps each delete marker, also after a repeated DELETE.
        let has_all_versions = version.origin == Origin::VersionRow
            && self.bucket.new_version_slot() == Some(VersionSlot::Id);
        let is_first_end = has_all_versions || self.knows_all_writes(record);
        let has_later_end = end.is_some_and(|end| self.is_credibly_after(end, until));
        if (has_later_end && is_first_end)
            || self.list_witnesses(record, &version.row, until).len() >= until.quorum
        {
            return Ending::AfterAccident;
        }
        Ending::Undated
    }

    /// A date in the future is from a wrong clock, and proves nothing.
    fn is_credibly_after(&self, date: Timestamp, until: Until) -> bool {
        date > until.time && !date.is_ahead_of(self.now)
    }

    /// The date of the first known write that follows both this version and [`Rule::since`].
    fn find_first_end(&self, record: &KeyRecord, row: &ObjectRow) -> Option<Timestamp> {
        let rank = self.rank(row);
        let mut following = self.select_valid(record);
        following.retain(|it| it.row.version != row.version && self.rank(&it.row) > rank);
        let dates = following.iter().map(|it| self.read_date(record, &it.row));
        let replaced_at = self.find_successor(record, row).map(|successor| successor.at);
        dates.chain(replaced_at).filter(|date| *date >= self.since).min()
    }

    /// The nodes on which this version was still current after the accident. A single one may have
    /// missed its deletion.
    fn list_witnesses(
        &self,
        record: &KeyRecord,
        row: &ObjectRow,
        until: Until,
    ) -> BTreeSet<NodeId> {
        let copies = record.sightings.iter().filter(|it| it.row.version == row.version);
        let last_seen = copies.filter_map(|copy| match copy.origin {
            Origin::Snapshot(index) => {
                let snapshot = &self.snapshots[index];
                Some((snapshot.node, snapshot.dated))
            }
            Origin::Trash(entry) if entry.place == Place::Current => {
                Some((entry.node, self.read_successor(record, copy)?.at))
            }
            Origin::Trash(_) | Origin::Replica | Origin::VersionRow => None,
        });
        let seen_later = last_seen.filter(|(_, date)| self.is_credibly_after(*date, until));
        seen_later.map(|(node, _)| node).collect()
    }
}
