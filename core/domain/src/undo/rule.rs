//! Decides for one key whether it was deleted or overwritten since a time, and which version it had
//! then.
//!
//! Each row that any source has of the key is a *sighting*. The last sighting from before the time
//! is the state to bring back. A missing row proves nothing, because the node may have lagged or
//! held other partitions: see `Rule::has_vanished` for the exception.

use mews_base::{
    id::{NodeId, VersionId},
    time::Timestamp,
};
use mews_store::table::{
    access::{BucketRow, Lww},
    merge::Row,
    object::{Content, Meta, MutableAttrs, ObjectRow, Tags, VersionSlot, WriteOrder},
};

use super::{
    Omission, OmissionKind, removal::Timeline, source::SnapshotSource, trash::TrashOrigin,
    until::Until,
};
use crate::data::Version;

const HIDDEN_BY_DAMAGE: &str = "a copy of its metadata is damaged; an undo that starts on an \
                                earlier day may find an older version";

/// Where a row was seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// As the object row in this one of [`Rule::snapshots`].
    Snapshot(usize),
    /// As the object row of a present replica, which may lag.
    Replica,
    /// Among the present versions of the key.
    VersionRow,
    /// As an object row or a version row in the trash of a node.
    Trash(TrashOrigin),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    pub origin: Origin,
    pub shard: u16,
    pub row: ObjectRow,
}

impl Sighting {
    /// A listing has a placeholder without a version for a damaged row.
    pub(super) fn is_damaged(&self) -> bool {
        self.row.version == VersionId::default()
    }

    pub(super) fn has_contents(&self) -> bool {
        self.row.content.meta().is_some()
    }

    /// A client that deletes all versions makes each of them current for a moment, even a withdrawn
    /// one.
    fn is_uncovered(&self) -> bool {
        self.trash().is_some() && self.row.is_restored()
    }

    fn is_new_version(&self) -> bool {
        self.has_contents() && !self.is_uncovered()
    }
}

/// All that the sources know of one key.
#[derive(Clone, Debug, Default)]
pub struct KeyRecord {
    pub key: Vec<u8>,
    pub sightings: Vec<Sighting>,
    /// The versions that were deleted by their IDs before [`Rule::since`], with their tombstones.
    pub purges: Vec<(Version, ObjectRow)>,
}

impl KeyRecord {
    pub fn count_replicas_with(&self, version: VersionId) -> usize {
        let same = self.sightings.iter().filter(|sighting| sighting.row.version == version);
        same.filter(|sighting| sighting.origin == Origin::Replica).count()
    }

    /// The snapshots that have this version as the object row.
    pub fn list_snapshots_with(&self, version: VersionId) -> impl Iterator<Item = usize> {
        let same = self.sightings.iter().filter(move |sighting| sighting.row.version == version);
        same.filter_map(|sighting| match sighting.origin {
            Origin::Snapshot(index) => Some(index),
            Origin::Replica | Origin::VersionRow | Origin::Trash(_) => None,
        })
    }
}

/// A version that should come back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Its best copy, with the tags and the ACL from before [`Rule::since`]. With
    /// [`Rule::as_deleted`], from before its deletion.
    pub sighting: Sighting,
    pub audience: Audience,
    /// The tags that the version had last with its [`Audience`]. They may be newer than those with
    /// which it returns.
    pub last_tags: Tags,
    /// The newest tags of any copy. If the bucket's policy depends on tags, they may have kept the
    /// object private.
    pub newest_tags: Tags,
}

/// The row of the bucket that tells who could read a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    Snapshot(usize),
    Present,
    /// The version counts as private.
    Unknown,
}

impl Candidate {
    pub fn meta(&self) -> &Meta {
        self.sighting.row.content.meta().expect("only a row with contents is a candidate")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Unchanged,
    Deleted {
        candidate: Box<Candidate>,
        /// The key had other contents between the time and its deletion.
        is_changed: bool,
        /// The key was created after the time.
        is_short_lived: bool,
    },
    Overwritten {
        candidate: Box<Candidate>,
        present: Box<ObjectRow>,
        /// With [`Rule::as_deleted`]: the candidate has other contents than the key had at the
        /// time.
        is_changed: bool,
    },
    /// It was written since the time, and no source has an earlier object. It is new, or has
    /// replaced an unknown one.
    Written {
        /// The key had an object at the time: the trash tells so, or this is a copy of that object
        /// onto itself.
        has_replaced: bool,
    },
    /// It was deleted before the time: then, if that is known.
    DeletedEarlier(Option<Timestamp>),
    /// It was deleted after [`Rule::until`].
    DeletedLater,
    /// It was first overwritten after [`Rule::until`].
    OverwrittenLater,
    /// See [`Rule::keeps_restored`].
    AlreadyRestored,
    Omitted(Omission),
}

impl Verdict {
    pub(super) fn omit_hidden() -> Self {
        Self::Omitted(Omission::new(OmissionKind::Damaged, HIDDEN_BY_DAMAGE))
    }
}

/// What the verdicts about all keys of a page depend on.
#[derive(Clone, Copy)]
pub struct Rule<'a> {
    pub since: Timestamp,
    /// `None` if all changes up to now belong to the accident.
    pub until: Option<Until>,
    /// A deleted object returns as its last deletion within the accident found it, and not as it
    /// was at `since`.
    pub as_deleted: bool,
    /// A key stays as it is if it has returned to older contents than it had at `since`.
    pub keeps_restored: bool,
    pub now: Timestamp,
    /// The trash has expired up to this time. Earlier deletions are a gap, so their keys are not
    /// named one by one.
    pub horizon: Timestamp,
    /// The node that decides. Its own snapshots are the nearest.
    pub node: NodeId,
    /// The present row of the bucket.
    pub bucket: &'a BucketRow,
    /// The snapshots that have answered for all keys of the page.
    pub snapshots: &'a [SnapshotSource],
}

impl Rule<'_> {
    /// Ignores the versions from after [`Rule::until`]. [`Rule::choose_versions`] then checks when
    /// the chosen one ended.
    pub(super) fn decide(&self, record: &KeyRecord) -> Verdict {
        let sightings = self.select_valid(record);
        let is_earlier = |sighting: &&Sighting| self.is_before(record, &sighting.row);
        let (earlier, later): (Vec<&Sighting>, Vec<&Sighting>) =
            sightings.iter().copied().partition(is_earlier);
        let then = earlier.into_iter().max_by_key(|sighting| self.rank(&sighting.row));
        let last_version =
            then.filter(|then| then.has_contents() && !self.has_vanished(record, &then.row));
        let successor = last_version.and_then(|then| self.find_early_successor(record, &then.row));
        let version_then = if successor.is_none() { last_version } else { None };
        let is_then_unknown = successor.is_some_and(|successor| !successor.is_deletion);
        let (during, after) = self.split_at_until(record, later);
        let timeline = Timeline {
            original: version_then,
            is_original_unknown: is_then_unknown,
            during: &during,
        };
        if self.as_deleted
            && let Some(verdict) = self.decide_as_deleted(record, &sightings, &timeline)
        {
            return verdict;
        }
        let choose =
            |sighting: &Sighting| self.choose_copy(record, &sightings, sighting, self.since);
        let is_hidden = self.is_hidden_by_damage(record, &sightings);

        if let Some(present) = self.find_present(record)
            && let Some(meta) = present.content.meta()
        {
            return match version_then {
                _ if self.is_before(record, &present) => Verdict::Unchanged,
                // An earlier undo has brought it back.
                Some(then) if then.row.content.meta() == Some(meta) => Verdict::Unchanged,
                _ if is_hidden => Verdict::omit_hidden(),
                Some(then) => Verdict::Overwritten {
                    candidate: choose(then),
                    present: Box::new(present),
                    is_changed: false,
                },
                None => {
                    // A copy onto itself has the place of its source.
                    let is_copy = present.copy_source.is_some()
                        && present.write_order().stamp().wall() < self.since;
                    Verdict::Written { has_replaced: is_copy || is_then_unknown }
                }
            };
        }

        if is_hidden {
            return Verdict::omit_hidden();
        }
        if is_then_unknown {
            return Verdict::Omitted(Omission::not_kept());
        }
        let new_versions = during.iter().filter(|it| it.is_new_version());
        let newest = new_versions.max_by_key(|sighting| self.rank(&sighting.row));
        if let Some(then) = version_then {
            let is_changed =
                newest.is_some_and(|newest| newest.row.content.meta() != then.row.content.meta());
            return Verdict::Deleted { candidate: choose(then), is_changed, is_short_lived: false };
        }
        if let Some(newest) = newest {
            return Verdict::Deleted {
                candidate: choose(newest),
                is_changed: false,
                is_short_lived: true,
            };
        }
        let has_damage = record.sightings.iter().any(Sighting::is_damaged);
        let is_withdrawn =
            then.is_some() && during.iter().chain(&after).any(|it| it.is_uncovered());
        let has_lost_object = |rows: &[&Sighting]| {
            !is_withdrawn && rows.iter().any(|it| self.may_have_deleted_object(record, &it.row))
        };
        match then {
            None if has_damage => {
                Verdict::Omitted(Omission::new(OmissionKind::Damaged, "its metadata is damaged"))
            }
            _ if has_lost_object(&during) => Verdict::Omitted(Omission::not_kept()),
            _ if after.iter().any(|it| it.is_new_version()) => Verdict::DeletedLater,
            // Without a gap, such a DELETE has found no object.
            _ if has_lost_object(&after) && !self.knows_all_writes(record) => {
                Verdict::Omitted(Omission::not_kept())
            }
            Some(then) if then.has_contents() => Verdict::DeletedEarlier(successor.map(|it| it.at)),
            Some(then) => Verdict::DeletedEarlier(Some(self.date_row(record, &then.row))),
            None => Verdict::Unchanged,
        }
    }

    /// Whether a damaged row may be the state to bring back. An older version must not take its
    /// place unsaid.
    pub(super) fn is_hidden_by_damage(&self, record: &KeyRecord, intact: &[&Sighting]) -> bool {
        let mut damaged = record.sightings.iter().filter(|sighting| sighting.is_damaged());
        damaged.any(|sighting| match sighting.origin {
            Origin::Snapshot(index) => {
                let dated = self.snapshots[index].dated;
                !intact.iter().any(|other| self.replaces_damaged_row(record, other, dated))
            }
            Origin::Trash(entry) => {
                !intact.iter().any(|other| self.replaces_damaged_entry(record, other, entry.node))
            }
            Origin::Replica | Origin::VersionRow => false,
        })
    }

    /// Whether an intact sighting tells all that a row in a snapshot from `damaged_at` could tell.
    fn replaces_damaged_row(
        &self,
        record: &KeyRecord,
        intact: &Sighting,
        damaged_at: Timestamp,
    ) -> bool {
        if !self.is_before(record, &intact.row) {
            // The damaged row is then from after the time, too.
            return self.date_row(record, &intact.row) <= damaged_at;
        }
        match intact.origin {
            Origin::Snapshot(index) => self.snapshots[index].dated >= damaged_at.min(self.since),
            // A replica that lags may also have missed the write in the damaged row.
            Origin::Replica => {
                self.find_present(record).is_some_and(|row| row.version == intact.row.version)
            }
            // A null version leaves no version row when it is replaced.
            Origin::VersionRow => self.bucket.new_version_slot() == Some(VersionSlot::Id),
            Origin::Trash(_) => self.date_row(record, &intact.row) > damaged_at,
        }
    }

    /// The merged row of the present replicas, in the shard in which requests find the key.
    pub fn find_present(&self, record: &KeyRecord) -> Option<ObjectRow> {
        let shard = self.bucket.shard_of(&record.key);
        let present = record.sightings.iter().filter(|sighting| {
            sighting.origin == Origin::Replica && sighting.shard == shard && !sighting.is_damaged()
        });
        present.map(|sighting| sighting.row.clone()).reduce(Row::merge)
    }

    pub fn is_before(&self, record: &KeyRecord, row: &ObjectRow) -> bool {
        self.date_row(record, row) < self.since
    }

    /// When a row became the current one, by the clocks of the writers. No row is later than its
    /// successor.
    pub(super) fn read_date(&self, record: &KeyRecord, row: &ObjectRow) -> Timestamp {
        let time = if row.is_restored() { row.stamp().wall() } else { row.last_modified() };
        self.find_successor(record, row).map_or(time, |next| next.at.min(time))
    }

    /// When a row became the current one. A time in the future is from a wrong clock, so the oldest
    /// snapshot with the row stands in.
    pub(super) fn date_row(&self, record: &KeyRecord, row: &ObjectRow) -> Timestamp {
        let time = self.read_date(record, row);
        if time <= self.now {
            return time;
        }
        let snapshots = record.list_snapshots_with(row.version);
        snapshots.map(|index| self.snapshots[index].dated).fold(self.now, Timestamp::min)
    }

    /// Orders rows as their writes are ordered. Stamps would not do: a copy onto itself may have a
    /// later one than the write that has replaced it.
    pub(super) fn rank(&self, row: &ObjectRow) -> (WriteOrder, Option<VersionId>) {
        // A locked version row would outrank all others.
        let unlocked = ObjectRow { lock: None, ..row.clone() };
        let mut order = unlocked.write_order();
        if self.bucket.new_version_slot().is_some()
            && let Some(base) = row.base_version()
        {
            // The version row of a conditional write has only its ID, which is just after its place
            // as an object row.
            order = order.max(WriteOrder::of(base));
        }
        (order, unlocked.ballot())
    }

    pub(super) fn is_in_new_shard(&self, sighting: &Sighting) -> bool {
        self.bucket.reshard.as_ref().is_some_and(|reshard| sighting.shard >= reshard.first_shard)
    }

    /// Resharding cleans the old shards with ordinary tombstones. One from before the move is a
    /// client's, unless the row that it has deleted has moved: a slow clock may have dated the
    /// cleanup.
    pub(super) fn is_cleanup(&self, record: &KeyRecord, sighting: &Sighting) -> bool {
        let Some(reshard) = &self.bucket.reshard else { return false };
        if sighting.has_contents() || self.is_in_new_shard(sighting) {
            return false;
        }
        let is_during_move = sighting.row.stamp() >= reshard.since;
        let mut moved = record.sightings.iter().filter(|it| self.is_in_new_shard(it));
        moved.any(|it| is_during_move || self.rank(&it.row) <= self.rank(&sighting.row))
    }

    /// The sightings that tell a state of the key, including the versions that were purged.
    pub(super) fn select_states<'r>(&self, record: &'r KeyRecord) -> Vec<&'r Sighting> {
        let states = record.sightings.iter().filter(|sighting| {
            !sighting.is_damaged()
                && sighting.purged_version().is_none()
                && !self.is_cleanup(record, sighting)
        });
        states.collect()
    }

    /// The states without the versions that were purged before the time.
    pub(super) fn select_valid<'r>(&self, record: &'r KeyRecord) -> Vec<&'r Sighting> {
        let mut valid = self.select_states(record);
        valid.retain(|sighting| !self.is_purged(record, &sighting.row));
        valid
    }

    pub(super) fn is_purged(&self, record: &KeyRecord, row: &ObjectRow) -> bool {
        let is_plain_tombstone = row.content == Content::Deleted && row.slot.is_none();
        let mut purges = record.purges.iter();
        !is_plain_tombstone
            && (purges.any(|(version, tombstone)| self.purges_row(*version, tombstone, row))
                || self.is_purged_in_trash(record, row))
    }

    pub(super) fn purges_row(
        &self,
        version: Version,
        tombstone: &ObjectRow,
        row: &ObjectRow,
    ) -> bool {
        // A later null version has the same name.
        version == Version::of(row)
            && (version != Version::Null || self.rank(row) < self.rank(tombstone))
    }

    /// Whether a version was deleted before the time, although no source has its tombstone any
    /// more: one node had the version in a snapshot, and no row of the key in a later one from
    /// before the time.
    pub(super) fn has_vanished(&self, record: &KeyRecord, row: &ObjectRow) -> bool {
        let lacks_key = |index: usize| {
            record.sightings.iter().all(|sighting| sighting.origin != Origin::Snapshot(index))
        };
        record.list_snapshots_with(row.version).any(|with_row| {
            let earlier = &self.snapshots[with_row];
            self.snapshots.iter().enumerate().any(|(index, later)| {
                later.node == earlier.node
                    && later.number > earlier.number
                    && later.dated < self.since
                    && self.is_comparable(earlier, later)
                    && lacks_key(index)
            })
        })
    }

    /// Whether the node held each key of the earlier snapshot in the later one, too. A layout
    /// change and resharding also make keys vanish from a node.
    fn is_comparable(&self, earlier: &SnapshotSource, later: &SnapshotSource) -> bool {
        let has_same_layout =
            earlier.layout_version != 0 && earlier.layout_version == later.layout_version;
        later.has_all_partitions || (has_same_layout && self.bucket.reshard.is_none())
    }

    /// Chooses among the sightings of one version.
    pub(super) fn choose_copy(
        &self,
        record: &KeyRecord,
        sightings: &[&Sighting],
        chosen: &Sighting,
        attrs_before: Timestamp,
    ) -> Box<Candidate> {
        let version = chosen.row.version;
        let copies = || sightings.iter().copied().filter(|it| it.row.version == version);
        let best = copies().max_by_key(|copy| {
            // The data of a version row is in use. That of a lagging replica's row may be dropped
            // already.
            let (durability, is_near) = match copy.origin {
                Origin::VersionRow => (3, false),
                Origin::Snapshot(index) => (2, self.snapshots[index].node == self.node),
                Origin::Trash(entry) => (1, entry.node == self.node),
                Origin::Replica => (0, false),
            };
            (durability, self.is_in_new_shard(copy), is_near)
        });
        let mut sighting = best.unwrap_or(chosen).clone();

        sighting.row.attrs = MutableAttrs {
            tags: Self::choose_value(attrs_before, copies().map(|copy| &copy.row.attrs.tags)),
            acl: Self::choose_value(attrs_before, copies().map(|copy| &copy.row.attrs.acl)),
        };
        let attrs = &sighting.row.attrs;

        let audience = match self.choose_snapshot(record.list_snapshots_with(version)) {
            Some(index) => Audience::Snapshot(index),
            None if self.had_present_readers(record, &chosen.row) => Audience::Present,
            None => Audience::Unknown,
        };
        let seen_by_audience = copies().filter(|copy| match audience {
            Audience::Snapshot(index) => copy.origin == Origin::Snapshot(index),
            Audience::Present | Audience::Unknown => true,
        });
        let seen_tags = seen_by_audience.map(|copy| &copy.row.attrs.tags).max_by_key(|it| it.at);
        let later_tags = seen_tags.filter(|seen| seen.at > attrs.tags.at);
        let last_tags = later_tags.unwrap_or(&attrs.tags).value.clone();
        let newest = copies().map(|copy| &copy.row.attrs.tags).max_by_key(|it| it.at);
        let newest_tags = newest.unwrap_or(&attrs.tags).value.clone();
        Box::new(Candidate { sighting, audience, last_tags, newest_tags })
    }

    /// The last value from before the time, or else the first. Tags and ACL are dated separately,
    /// perhaps by different clocks.
    fn choose_value<'v, T: Clone + Default + 'v>(
        time: Timestamp,
        values: impl Iterator<Item = &'v Lww<T>> + Clone,
    ) -> Lww<T> {
        let earlier = values.clone().filter(|value| value.at.wall() < time);
        let chosen = earlier.max_by_key(|value| value.at).or(values.min_by_key(|value| value.at));
        chosen.cloned().unwrap_or_default()
    }

    pub fn find_audience_row(&self, candidate: &Candidate) -> Option<&BucketRow> {
        match candidate.audience {
            Audience::Snapshot(index) => self.snapshots[index].bucket.as_ref(),
            Audience::Present => Some(self.bucket),
            Audience::Unknown => None,
        }
    }

    /// The one of these snapshots that is closest to the state at the time: the newest from before
    /// it, or else the oldest.
    pub fn choose_snapshot(&self, indices: impl Iterator<Item = usize>) -> Option<usize> {
        let date_of = |index: &usize| self.snapshots[*index].dated;
        let (earlier, later): (Vec<usize>, Vec<usize>) =
            indices.partition(|index| date_of(index) < self.since);
        earlier.into_iter().max_by_key(date_of).or(later.into_iter().min_by_key(date_of))
    }
}
