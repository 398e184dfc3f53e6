//! Finds noncurrent versions and lone delete markers among version rows, which come in the order of
//! their keys.

use mews_base::time::Timestamp;
use mews_domain::lifecycle::ItemKind;
use mews_store::table::{
    key,
    object::{Content, ObjectRow},
};

use super::Candidate;

/// The versions of one object.
#[derive(Debug, Default)]
pub(super) struct VersionWalk {
    /// The beginning of their row keys.
    key_prefix: Vec<u8>,
    /// The null version sorts first whatever its age. It waits here until an older version follows.
    pending_null: Option<(Vec<u8>, ObjectRow)>,
    /// When the previously visited version was written.
    newer_written: Option<Timestamp>,
    noncurrent: u32,
    /// The only version so far, if that is a delete marker.
    lone_marker: Option<Candidate>,
}

impl VersionWalk {
    pub(super) fn add(&mut self, row_key: Vec<u8>, row: ObjectRow, found: &mut Vec<Candidate>) {
        let Some((object, id)) = key::split_version(&row_key) else { return };
        if object != self.key_prefix {
            self.finish(found);
            self.key_prefix = object.to_vec();
        }
        if row.content == Content::Deleted {
            return;
        }
        if id.is_none() {
            self.pending_null = Some((row_key, row));
            return;
        }
        if let Some((null_key, null)) =
            self.pending_null.take_if(|(_, null)| null.version_rank() > row.version_rank())
        {
            self.visit_version(null_key, null, found);
        }
        self.visit_version(row_key, row, found);
    }

    fn visit_version(&mut self, row_key: Vec<u8>, row: ObjectRow, found: &mut Vec<Candidate>) {
        let at = row.last_modified();
        match self.newer_written.replace(at) {
            None if row.content == Content::Marker => {
                self.lone_marker =
                    Some(Candidate { row_key, row, kind: ItemKind::Marker, since: at });
            }
            None => {}
            Some(since) => {
                self.lone_marker = None;
                let kind = ItemKind::Noncurrent { newer: self.noncurrent };
                found.push(Candidate { row_key, row, kind, since });
                self.noncurrent = self.noncurrent.saturating_add(1);
            }
        }
    }

    /// Ends the object: there are no more rows.
    pub(super) fn finish(&mut self, found: &mut Vec<Candidate>) {
        if let Some((row_key, row)) = self.pending_null.take() {
            self.visit_version(row_key, row, found);
        }
        found.extend(self.lone_marker.take());
        *self = Self::default();
    }

    /// Where to continue without this state: at the object's first version, or at `next` if no
    /// object is open.
    pub(super) fn resume_key(&self, next: Vec<u8>) -> Vec<u8> {
        key::strip_shard_prefix(&self.key_prefix).map_or(next, <[u8]>::to_vec)
    }
}

#[cfg(test)]
mod tests {
    use mews_base::{
        id::{BucketId, VersionId},
        time::Stamp,
    };
    use mews_store::table::object::{Meta, VersionSlot};

    use super::*;

    /// The key and row of a version that was written at this second.
    fn version_row(
        object: &str,
        second: u64,
        content: Content,
        slot: VersionSlot,
    ) -> (Vec<u8>, ObjectRow) {
        let version = VersionId::new(Stamp::from_wall(Timestamp(second * 1000)), [0; 8]);
        let row_key = key::object(BucketId([1; 16]), 0, object.as_bytes());
        let id = (slot == VersionSlot::Id).then_some(version);
        let row = ObjectRow { slot: Some(slot), ..ObjectRow::new(version, content) };
        (key::version(&row_key, id), row)
    }

    fn find_candidates(mut rows: Vec<(Vec<u8>, ObjectRow)>) -> Vec<(u64, ItemKind, u64)> {
        rows.sort_by(|(a, _), (b, _)| a.cmp(b));
        let mut walk = VersionWalk::default();
        let mut found = Vec::new();
        rows.into_iter().for_each(|(row_key, row)| walk.add(row_key, row, &mut found));
        walk.finish(&mut found);
        let second = |at: Timestamp| at.seconds();
        let show =
            |found: Candidate| (second(found.row.last_modified()), found.kind, second(found.since));
        found.into_iter().map(show).collect()
    }

    #[test]
    fn versions_are_noncurrent_since_their_successor_was_written() {
        let object = || Content::Inline(Meta::default());
        let noncurrent = |newer| ItemKind::Noncurrent { newer };
        let rows = vec![
            version_row("a", 9, Content::Marker, VersionSlot::Id),
            version_row("a", 7, object(), VersionSlot::Null),
            version_row("a", 8, Content::Deleted, VersionSlot::Id),
            version_row("a", 5, object(), VersionSlot::Id),
            version_row("a", 3, Content::Marker, VersionSlot::Id),
            version_row("b", 4, object(), VersionSlot::Id),
            version_row("c", 6, object(), VersionSlot::Id),
            version_row("c", 2, object(), VersionSlot::Null),
        ];
        let expected = [
            (7, noncurrent(0), 9),
            (5, noncurrent(1), 7),
            (3, noncurrent(2), 5),
            (2, noncurrent(0), 6),
        ];
        assert_eq!(find_candidates(rows), expected);
    }

    #[test]
    fn delete_marker_is_a_candidate_only_without_other_versions() {
        let marker =
            |object: &str, second, slot| version_row(object, second, Content::Marker, slot);
        let rows = vec![
            marker("a", 1, VersionSlot::Id),
            version_row("a", 2, Content::Deleted, VersionSlot::Id),
            marker("b", 3, VersionSlot::Null),
            marker("c", 4, VersionSlot::Id),
            marker("c", 5, VersionSlot::Id),
        ];
        let expected = [
            (1, ItemKind::Marker, 1),
            (3, ItemKind::Marker, 3),
            (4, ItemKind::Noncurrent { newer: 0 }, 5),
        ];
        assert_eq!(find_candidates(rows), expected);
    }
}
