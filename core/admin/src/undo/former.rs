//! The settings and permissions that the source of an undo had, for a target that the undo creates.

use std::collections::BTreeMap;

use mews_admin_api::api::BucketRecord;
use mews_base::id::{BucketId, NodeId};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::bucket::find::RowSource;
use mews_domain::{
    pager::{PAGE_ROWS, RowPage},
    undo::{
        rule::Rule,
        source::{SnapshotSource, read_trash},
    },
};
use mews_store::{
    Answer, Read,
    table::{
        self,
        access::{AccessKeyRow, BucketRow, SettingRow},
        key::{self, RowRange},
        merge::Row,
    },
};

use super::gaps::TrashSource;
use crate::{error::AdminError, record::describe_bucket};

pub(super) struct FormerBucket<'a> {
    pub row: &'a BucketRow,
    origin: BucketOrigin<'a>,
}

#[derive(Clone, Copy)]
enum BucketOrigin<'a> {
    Snapshot(&'a SnapshotSource),
    Trash(NodeId),
    /// The bucket is live, or only its tombstone is left.
    Present,
}

impl<'a> FormerBucket<'a> {
    /// Prefers a snapshot: the trash has only the last settings, which may be a thief's.
    pub(super) fn find(rule: &Rule<'a>, trashes: &'a [TrashSource]) -> Self {
        let snapshots = rule.snapshots;
        let with_bucket = (0..snapshots.len()).filter(|index| snapshots[*index].bucket.is_some());
        if let Some(index) = rule.choose_snapshot(with_bucket)
            && let Some(row) = &snapshots[index].bucket
        {
            return Self { row, origin: BucketOrigin::Snapshot(&snapshots[index]) };
        }
        let trashed = trashes.iter().find_map(|trash| {
            Some(Self { row: trash.bucket.as_ref()?, origin: BucketOrigin::Trash(trash.node) })
        });
        trashed.unwrap_or(Self { row: rule.bucket, origin: BucketOrigin::Present })
    }

    /// The bucket's rows of the table `Setting`, by their names.
    pub(super) async fn read_setting_rows(
        &self,
        cx: &Cx,
        id: BucketId,
    ) -> Result<BTreeMap<String, SettingRow>, PeerError> {
        let mut settings = BTreeMap::new();
        let add_setting = |name: &[u8], row: SettingRow| {
            let name = String::from_utf8_lossy(name.trim_prefix(&id.0));
            settings.insert(name.into_owned(), row);
        };
        self.scan_rows(cx, key::prefix_range(id.0), add_setting).await?;
        Ok(settings)
    }

    /// The settings, with the permissions of the access keys that still exist.
    pub(super) async fn describe(&self, cx: &Cx, id: BucketId) -> Result<BucketRecord, AdminError> {
        let settings = self.read_setting_rows(cx, id).await?;
        let present_keys = mews_domain::key::list_all(cx, RowSource::Quorum).await?;
        if !matches!(self.origin, BucketOrigin::Snapshot(_)) {
            // The trash keeps no access keys, because their rows have secrets.
            return Ok(describe_bucket(id, self.row, &settings, &present_keys)?);
        }
        let mut keys = BTreeMap::new();
        let add_key = |key_id: &[u8], key: AccessKeyRow| {
            let has_alias = key.local_aliases(id).next().is_some();
            if has_alias || key.buckets.contains_key(&id) || key.prefixes.contains_key(&id) {
                keys.insert(String::from_utf8_lossy(key_id).into_owned(), key);
            }
        };
        self.scan_rows(cx, key::ALL, add_key).await?;
        keys.retain(|key_id, _| present_keys.contains_key(key_id));
        Ok(describe_bucket(id, self.row, &settings, &keys)?)
    }

    /// Visits the sound rows of a range.
    async fn scan_rows<R: Row>(
        &self,
        cx: &Cx,
        (from, until): RowRange,
        mut visit: impl FnMut(&[u8], R),
    ) -> Result<(), PeerError> {
        let mut next = Some(from);
        while let Some(from) = next {
            let read = Read::Scan { table: R::TABLE, from, until: until.clone(), limit: PAGE_ROWS };
            let answer = match self.origin {
                BucketOrigin::Snapshot(snapshot) => snapshot.read(cx, read).await?,
                BucketOrigin::Trash(node) => read_trash(cx, node, read).await?,
                BucketOrigin::Present => cx.read(cx.view().node, read).await?,
            };
            let Answer::Rows(rows) = answer else { return Err(PeerError::Malformed) };
            let page = RowPage::new(rows, PAGE_ROWS);
            for (row_key, value) in page.rows {
                match table::decode(R::TABLE, &value) {
                    Ok(row) => visit(&row_key, row),
                    Err(error) => log::warn!("undo: skipping a record of a former bucket: {error}"),
                }
            }
            next = page.next;
        }
        Ok(())
    }
}
