//! Finds the time at which the contents of a key replaced other contents. The result does not
//! depend on the period of the undo, because an attack may have begun long before its deletions.

use mews_base::{sort, time::Timestamp};
use mews_store::{
    table::object::{Meta, ObjectRow},
    trash::Place,
};

use super::rule::{KeyRecord, Rule, Sighting};

impl Rule<'_> {
    /// The `since` of an undo that brings back the predecessor of `contents`. `None` if the
    /// contents have replaced nothing, or did so before [`Rule::horizon`].
    ///
    /// Only the first sighting of the contents counts. An undo after a ransomware attack writes the
    /// original contents again, and the time of that write would bring the encrypted ones back.
    pub fn find_overwrite(&self, record: &KeyRecord, contents: &Meta) -> Option<Timestamp> {
        let has_other_contents =
            |sighting: &Sighting| sighting.row.content.meta().is_some_and(|meta| meta != contents);
        // Most keys never had other contents, so this check keeps large buckets cheap.
        if !record.sightings.iter().any(has_other_contents) {
            return None;
        }
        // Purged versions stay in, because ransomware purges the originals.
        let states = self.select_states(record);
        let rank = |sighting: &&Sighting| self.rank(&sighting.row);
        let equal = states.iter().copied().filter(|it| it.row.content.meta() == Some(contents));
        let first = equal.min_by_key(rank)?;
        let earlier = states.iter().copied().filter(|it| rank(it) < rank(&first));
        let replaced = earlier.filter(|it| has_other_contents(it)).max_by_key(rank)?;

        // A deletion may lie between the two, and the undo must begin no later than that deletion.
        let between = states.iter().filter(|it| {
            it.row.version != replaced.row.version
                && rank(it) > rank(&replaced)
                && rank(it) <= rank(&first)
        });
        let time = between
            .map(|it| self.date_row(record, &it.row))
            .chain(self.find_successor(record, &replaced.row).map(|successor| successor.at))
            .chain(self.find_purge(record, &replaced.row))
            .min()?;
        let was_gone = Rule { since: time, ..*self }.has_vanished(record, &replaced.row);
        if was_gone || time < self.horizon {
            return None;
        }
        Some(time)
    }

    /// Whether a later version of the key has contents that it already had before those of
    /// `version`. Somebody has then restored them, so `version` is probably the damage.
    ///
    /// Any later version counts, and not only the present one, because a restored object may have
    /// been edited since. A return that was reversed does not count.
    pub(super) fn has_returned_to_older(&self, record: &KeyRecord, version: &Sighting) -> bool {
        let mut states = self.select_states(record);
        states.retain(|it| it.has_contents());
        sort::by_key(&mut states, |it| self.rank(&it.row));
        let contents: Vec<_> = states.iter().map(|it| it.row.content.meta()).collect();
        let find_first = |wanted| contents.iter().position(|it| *it == wanted);
        let Some(first) = find_first(version.row.content.meta()) else { return false };
        let is_older = |it| contents[..first].contains(it);
        let last_return = contents.iter().rposition(is_older);
        let is_later = |at: &usize| self.rank(&states[*at].row) > self.rank(&version.row);
        let Some(last_return) = last_return.filter(is_later) else { return false };
        // An edit has new contents, whereas a reversal has some from before the return.
        contents.last().is_some_and(|last| is_older(last) || find_first(*last) > Some(last_return))
    }

    /// When the trash saw this version deleted by its ID. The object row changes a moment later.
    fn find_purge(&self, record: &KeyRecord, row: &ObjectRow) -> Option<Timestamp> {
        let version_rows = record.sightings.iter().filter(|entry| {
            entry.row.version == row.version
                && entry.trash().is_some_and(|it| it.place != Place::Current)
        });
        let successors = version_rows.filter_map(|entry| self.read_successor(record, entry));
        let tombstones = record.sightings.iter().filter(|entry| {
            entry.purged_version().is_some_and(|it| self.purges_row(it, &entry.row, row))
                && !self.is_cleanup(record, entry)
        });
        let deletions = successors.filter(|it| it.is_deletion).map(|it| it.at);
        deletions.chain(tombstones.map(|entry| self.date_row(record, &entry.row))).min()
    }
}
