//! Finds noncurrent versions and lone delete markers among version rows, which come in the order of their keys.

use super::Found;
use crate::{
    domain::lifecycle::Kind,
    table::{
        key,
        object::{Content, ObjectRow},
    },
    time::Timestamp,
};

/// The versions of one object.
#[derive(Debug, Default)]
pub(super) struct Walk {
    /// The beginning of their row keys.
    object: Vec<u8>,
    /// The null version sorts first whatever its age. It waits here until an older version follows.
    null: Option<(Vec<u8>, ObjectRow)>,
    /// When the previously visited version was written.
    newer: Option<Timestamp>,
    noncurrent: u32,
    /// The only version so far, if that is a delete marker.
    marker: Option<Found>,
}

impl Walk {
    pub(super) fn add(&mut self, row_key: Vec<u8>, row: ObjectRow, found: &mut Vec<Found>) {
        let (object, id) = row_key.split_at(row_key.len().saturating_sub(key::NULL.len()));
        if object != self.object {
            self.finish(found);
            self.object = object.to_vec();
        }
        if row.content == Content::Deleted {
            return;
        }
        if id == key::NULL {
            self.null = Some((row_key, row));
            return;
        }
        if let Some((null_key, null)) = self.null.take_if(|(_, null)| null.rank() > row.rank()) {
            self.next(null_key, null, found);
        }
        self.next(row_key, row, found);
    }

    fn next(&mut self, row_key: Vec<u8>, row: ObjectRow, found: &mut Vec<Found>) {
        let at = row.written();
        match self.newer.replace(at) {
            None if row.content == Content::Marker => {
                self.marker = Some(Found { row_key, row, kind: Kind::Marker, since: at });
            }
            None => {}
            Some(since) => {
                self.marker = None;
                let kind = Kind::Noncurrent { newer: self.noncurrent };
                found.push(Found { row_key, row, kind, since });
                self.noncurrent = self.noncurrent.saturating_add(1);
            }
        }
    }

    /// Ends the object: there are no more rows.
    pub(super) fn finish(&mut self, found: &mut Vec<Found>) {
        if let Some((row_key, row)) = self.null.take() {
            self.next(row_key, row, found);
        }
        found.extend(self.marker.take());
        *self = Self::default();
    }

    /// Where to continue without this state: at the object's first version, or at `next` if no object is open.
    pub(super) fn resume(&self, next: Vec<u8>) -> Vec<u8> {
        self.object.get(key::SHARD_PREFIX_LEN..).map_or(next, <[u8]>::to_vec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        id::{BucketId, VersionId},
        table::object::{Meta, Slot},
        time::Stamp,
    };

    /// The key and row of a version that was written at this second.
    fn row(object: &str, second: u64, content: Content, slot: Slot) -> (Vec<u8>, ObjectRow) {
        let version = VersionId::new(Stamp::from_wall(Timestamp(second * 1000)), [0; 8]);
        let row_key = key::object(BucketId([1; 16]), 0, object.as_bytes());
        let id = (slot == Slot::Id).then_some(version);
        let row = ObjectRow { slot: Some(slot), ..ObjectRow::new(version, content) };
        (key::version(&row_key, id), row)
    }

    fn found(mut rows: Vec<(Vec<u8>, ObjectRow)>) -> Vec<(u64, Kind, u64)> {
        rows.sort_by(|(a, _), (b, _)| a.cmp(b));
        let (mut walk, mut found) = (Walk::default(), Vec::new());
        rows.into_iter().for_each(|(row_key, row)| walk.add(row_key, row, &mut found));
        walk.finish(&mut found);
        let second = |at: Timestamp| at.seconds();
        let show = |found: Found| (second(found.row.written()), found.kind, second(found.since));
        found.into_iter().map(show).collect()
    }

    #[test]
    fn versions_are_noncurrent_since_the_next_newer_one() {
        let object = || Content::Inline(Meta::default());
        let noncurrent = |newer| Kind::Noncurrent { newer };
        let rows = vec![
            row("a", 9, Content::Marker, Slot::Id),
            row("a", 7, object(), Slot::Null),
            row("a", 8, Content::Deleted, Slot::Id),
            row("a", 5, object(), Slot::Id),
            row("a", 3, Content::Marker, Slot::Id),
            row("b", 4, object(), Slot::Id),
            row("c", 6, object(), Slot::Id),
            row("c", 2, object(), Slot::Null),
        ];
        let expected = [
            (7, noncurrent(0), 9),
            (5, noncurrent(1), 7),
            (3, noncurrent(2), 5),
            (2, noncurrent(0), 6),
        ];
        assert_eq!(found(rows), expected);
    }

    #[test]
    fn only_a_delete_marker_without_other_versions_is_alone() {
        let marker = |object: &str, second, slot| row(object, second, Content::Marker, slot);
        let rows = vec![
            marker("a", 1, Slot::Id),
            row("a", 2, Content::Deleted, Slot::Id),
            marker("b", 3, Slot::Null),
            marker("c", 4, Slot::Id),
            marker("c", 5, Slot::Id),
        ];
        let expected =
            [(1, Kind::Marker, 1), (3, Kind::Marker, 3), (4, Kind::Noncurrent { newer: 0 }, 5)];
        assert_eq!(found(rows), expected);
    }
}
