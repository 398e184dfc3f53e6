//! The part of the [rule](super::rule) that reads entries of the trash. Unlike a snapshot, an entry
//! tells when its row ended.

use mews_base::id::NodeId;
use mews_store::{
    table::object::{Content, ObjectRow},
    trash::{Place, Successor},
};

use super::{
    access::date_last_change,
    rule::{KeyRecord, Origin, Rule, Sighting},
};
use crate::data::Version;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrashOrigin {
    pub node: NodeId,
    pub place: Place,
    pub successor: Option<Successor>,
}

impl TrashOrigin {
    /// `None` for an object row.
    fn to_version(self) -> Option<Version> {
        match self.place {
            Place::Current => None,
            Place::NullVersion => Some(Version::Null),
            Place::Version(id) => Some(Version::Id(id)),
        }
    }
}

impl Sighting {
    pub(super) fn trash(&self) -> Option<TrashOrigin> {
        if let Origin::Trash(origin) = self.origin { Some(origin) } else { None }
    }

    /// The version that this tombstone has deleted by its ID. Such a tombstone is no state of the
    /// key.
    pub(super) fn purged_version(&self) -> Option<Version> {
        if self.row.content == Content::Deleted { self.trash()?.to_version() } else { None }
    }
}

impl Rule<'_> {
    /// The write that has replaced this row as the current one. A replica that lagged knows only a
    /// later write.
    pub(super) fn find_successor(&self, record: &KeyRecord, row: &ObjectRow) -> Option<Successor> {
        // A version can become current again, so its ID is not enough.
        let is_same_period = |other: &ObjectRow| {
            other.version == row.version
                && (other.cas_order == row.cas_order || !(other.is_restored() || row.is_restored()))
        };
        let entries = record.sightings.iter().filter(|entry| {
            entry.trash().is_some_and(|it| it.place == Place::Current) && is_same_period(&entry.row)
        });
        entries.filter_map(|entry| self.read_successor(record, entry)).min_by_key(|it| it.at)
    }

    /// The successor of a row that was no longer current at the time.
    pub(super) fn find_early_successor(
        &self,
        record: &KeyRecord,
        row: &ObjectRow,
    ) -> Option<Successor> {
        // The present versions tell better: the successor may have been deleted by its ID.
        let is_kept =
            |it: &Sighting| it.origin == Origin::VersionRow && it.row.version == row.version;
        if record.sightings.iter().any(is_kept) {
            return None;
        }
        self.find_successor(record, row).filter(|successor| successor.at < self.since)
    }

    /// The successor of an entry, unless resharding may have written it to clean an old shard.
    pub(super) fn read_successor(&self, record: &KeyRecord, entry: &Sighting) -> Option<Successor> {
        let successor = entry.trash()?.successor?;
        if let Some(reshard) = &self.bucket.reshard
            && successor.is_deletion
            && !self.is_in_new_shard(entry)
        {
            let is_during_move = successor.at >= reshard.since.wall();
            let mut moved = record.sightings.iter().filter(|it| self.is_in_new_shard(it));
            // The move copies a client's tombstone to the new shard, but never one of its own.
            let is_copy = |it: &Sighting| {
                it.row.content == Content::Deleted && it.row.last_modified() == successor.at
            };
            if !moved.clone().any(is_copy)
                && moved.any(|it| is_during_move || it.row.version == entry.row.version)
            {
                return None;
            }
        }
        Some(successor)
    }

    /// Whether the trash proves that this version was deleted by its ID before the time.
    pub(super) fn is_purged_in_trash(&self, record: &KeyRecord, row: &ObjectRow) -> bool {
        record.sightings.iter().any(|entry| {
            if let Some(version) = entry.purged_version() {
                return self.purges_row(version, &entry.row, row)
                    && !self.is_cleanup(record, entry)
                    && self.is_before(record, &entry.row);
            }
            entry.row.version == row.version
                && entry.trash().is_some_and(|it| it.place != Place::Current)
                && self
                    .read_successor(record, entry)
                    .is_some_and(|it| it.is_deletion && it.at < self.since)
        })
    }

    /// Whether an intact entry tells all that a damaged one on this node could tell: it is from
    /// another replica, or its row was current at the time.
    pub(super) fn replaces_damaged_entry(
        &self,
        record: &KeyRecord,
        intact: &Sighting,
        node: NodeId,
    ) -> bool {
        let Some(entry) = intact.trash() else { return false };
        let ends_later =
            self.find_successor(record, &intact.row).is_some_and(|it| it.at >= self.since);
        entry.node != node || (ends_later && self.is_before(record, &intact.row))
    }

    /// Whether this tombstone suggests that the trash has lost an object. It does not if it is
    /// older than the trash reaches, or if it has only replaced another tombstone, as a repeated
    /// DELETE does.
    pub(super) fn may_have_deleted_object(
        &self,
        record: &KeyRecord,
        tombstone: &ObjectRow,
    ) -> bool {
        let at = self.date_row(record, tombstone);
        let is_replaced_tombstone = |entry: &Sighting| {
            !entry.has_contents()
                && entry.row.version != tombstone.version
                && self
                    .find_successor(record, &entry.row)
                    .is_some_and(|it| it.at == at && it.is_deletion)
        };
        at >= self.horizon && !record.sightings.iter().any(is_replaced_tombstone)
    }

    /// Whether the bucket had its present access settings while this version was current, so that
    /// the version's return exposes nothing new. A thief may have opened the bucket after `since`.
    /// Settings from after `since` therefore count only for versions that were written under them.
    pub(super) fn had_present_readers(&self, record: &KeyRecord, row: &ObjectRow) -> bool {
        let Some(successor) = self.find_successor(record, row) else { return false };
        let changed_at = date_last_change(self.bucket);
        let is_dated_earlier = changed_at < successor.at.min(row.last_modified().max(self.since));
        is_dated_earlier && self.had_present_access_sum(record, row)
    }

    /// Dates from two clocks prove no order, so the replicas must have had the present settings
    /// when the version ended. One replica with other settings refutes the rest, which may have got
    /// the successor late.
    fn had_present_access_sum(&self, record: &KeyRecord, row: &ObjectRow) -> bool {
        let copies = record.sightings.iter().filter(|it| it.row.version == row.version);
        let sums: Vec<u64> = copies.filter_map(|it| it.trash()?.successor?.access_sum).collect();
        !sums.is_empty() && sums.iter().all(|sum| *sum == self.bucket.sum_access_stamps())
    }

    /// Whether the key may have been deleted since the time. During resharding, a client's deletion
    /// looks like a move.
    pub(super) fn was_deleted_since(&self, record: &KeyRecord) -> bool {
        let mut successors = record.sightings.iter().filter_map(|entry| entry.trash()?.successor);
        successors.any(|successor| successor.is_deletion && successor.at >= self.since)
    }
}
