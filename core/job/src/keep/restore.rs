//! After a loss of nodes, gives each object whose current version can never be complete its last
//! complete one.
//!
//! The kept objects come first, because they are few. Then all others are checked: the drop of a
//! version's data may have arrived without the row that replaces it. Deleted objects are restored
//! only on request.

use mews_base::{
    date,
    id::{BucketId, NodeId},
};
use mews_cluster::{effect::PeerError, node::pace::WorkKind};
use mews_domain::data::Target;
use mews_store::{
    StoreError, Table,
    table::{
        self,
        access::BucketRow,
        key,
        object::{ObjectRow, VersionSlot},
    },
};
use serde::{Deserialize, Serialize};

use super::{
    Keeper,
    contents::{Completeness, Reader},
    inventory::{KeptObjects, KeptVersions},
    write_back::{self, Source},
};
use crate::{
    pacing::yield_to_requests,
    report::note,
    rows::{get_row, malformed_key, parse_position, scan_from},
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Restoration {
    #[serde(rename = "p")]
    pass: RestorePass,
    /// The key at which the pass continues.
    #[serde(rename = "n", with = "serde_bytes")]
    next: Vec<u8>,
    /// The buckets whose deleted objects the first pass restores. `None` stands for all.
    #[serde(rename = "d")]
    deleted_in: Vec<Option<BucketId>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum RestorePass {
    #[serde(rename = "k")]
    Kept,
    #[serde(rename = "a")]
    All,
    /// The kept objects again, until the layout change has ended. A new holder may have pulled a
    /// lost version before it was removed.
    #[serde(rename = "r")]
    Repeated,
}

impl Restoration {
    /// Begins again, and includes the requests that an `earlier` one has not finished.
    pub(super) fn new(earlier: Option<Self>, mut deleted_in: Vec<Option<BucketId>>) -> Self {
        deleted_in.extend(earlier.into_iter().flat_map(|earlier| earlier.deleted_in));
        deleted_in.sort_unstable();
        deleted_in.dedup();
        Self { pass: RestorePass::Kept, next: Vec::new(), deleted_in }
    }

    pub(super) fn is_in_first_pass(&self) -> bool {
        self.pass == RestorePass::Kept
    }

    /// Continues this pass at the key `next`. Without one, begins the `following` pass.
    fn advance(self, next: Option<Vec<u8>>, following: RestorePass) -> Self {
        match next {
            Some(next) => Self { next, ..self },
            None => Self { pass: following, next: Vec::new(), deleted_in: Vec::new() },
        }
    }
}

/// The result of one step over the kept objects.
#[derive(Default)]
struct KeptStep {
    /// The key of the following objects.
    next: Option<Vec<u8>>,
    has_restored: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    WasComplete,
    Restored,
    /// The object is deleted, has no complete version, or is complete only with another zone.
    Left,
}

/// Objects between two commits of the progress.
const OBJECTS_PER_STEP: usize = 64;

impl Keeper<'_> {
    /// Continues the restoration. Returns whether it has ended.
    pub(super) async fn restore_objects(&mut self) -> Result<bool, PeerError> {
        while let Some(restoration) = self.state.restoration.clone() {
            self.state.restoration = match restoration.pass {
                RestorePass::Kept => {
                    let from = restoration.next.clone();
                    let step = self.restore_kept(from, &restoration.deleted_in).await?;
                    Some(restoration.advance(step.next, RestorePass::All))
                }
                RestorePass::All => {
                    let next = self.restore_current(&restoration.next).await?;
                    Some(restoration.advance(next, RestorePass::Repeated))
                }
                RestorePass::Repeated => {
                    if !self.recheck_kept().await? {
                        return Ok(false);
                    }
                    log::info!("keep: all objects are checked after the loss of nodes");
                    None
                }
            };
            self.save(Vec::new()).await?;
            // The operator waits for it, and the check of all objects may take hours.
            self.take_request().await?;
        }
        Ok(true)
    }

    /// Runs [`RestorePass::Repeated`] once. Returns whether it needs no further repetition.
    async fn recheck_kept(&self) -> Result<bool, PeerError> {
        let mut next = Some(Vec::new());
        let mut has_restored = false;
        while let Some(from) = next {
            let step = self.restore_kept(from, &[]).await?;
            has_restored |= step.has_restored;
            next = step.next;
        }
        let ring = &self.cx.view().ring;
        let is_changing_layout = ring.oldest() < ring.version();
        Ok(!has_restored && !is_changing_layout)
    }

    /// Restores the next kept objects.
    async fn restore_kept(
        &self,
        from: Vec<u8>,
        deleted_in: &[Option<BucketId>],
    ) -> Result<KeptStep, PeerError> {
        let mut objects = KeptObjects::new(self.cx, self.cx.view().node, from);
        let mut step = KeptStep::default();
        for _ in 0..OBJECTS_PER_STEP {
            let Some(object) = objects.next().await? else {
                return Ok(KeptStep { next: None, ..step });
            };
            let bucket = key::bucket_of(&object.newest.row_key);
            let may_undelete = object.newest.losses < self.switch.losses
                && deleted_in.iter().any(|wanted| wanted.is_none() || *wanted == bucket);
            let outcome = self.try_restore(&object.newest.row_key, may_undelete).await?;
            step.has_restored |= outcome == Outcome::Restored;
            step.next = object.range.1.clone();
            if outcome != Outcome::Left {
                self.release_range(object.range, |_| true).await?;
            }
        }
        Ok(step)
    }

    /// Checks the next object rows of this node. Returns the key of the following ones.
    async fn restore_current(&self, from: &[u8]) -> Result<Option<Vec<u8>>, PeerError> {
        let began = self.cx.now().mono;
        let page = scan_from(self.cx, Table::Object, from).await?;
        for (row_key, value) in page.rows.iter().filter(|(row_key, _)| !key::is_version(row_key)) {
            // The repair of tables replaces damaged rows.
            let row = table::decode::<ObjectRow>(Table::Object, value);
            if row.is_ok_and(|row| row.content.data_id().is_some()) {
                self.try_restore(row_key, false).await?;
            }
        }
        yield_to_requests(self.cx, WorkKind::Recovery, began, 1).await;
        Ok(page.next)
    }

    /// One object with a damaged row or block does not block the others.
    async fn try_restore(&self, row_key: &[u8], may_undelete: bool) -> Result<Outcome, PeerError> {
        match Box::pin(self.restore_object(row_key, may_undelete)).await {
            Err(
                error @ (PeerError::Store(StoreError::Damaged { .. })
                | PeerError::Missing
                | PeerError::Corrupt),
            ) => {
                note!("keep: cannot restore the object at {}: {error}", hex::encode(row_key));
                Ok(Outcome::Left)
            }
            done => done,
        }
    }

    async fn restore_object(
        &self,
        row_key: &[u8],
        may_undelete: bool,
    ) -> Result<Outcome, PeerError> {
        let cx = self.cx;
        let view = self.cx.view();
        let place = key::bucket_of(row_key).zip(key::parse_shard_and_key(Table::Object, row_key));
        let (id, (_, name)) = place.ok_or_else(|| malformed_key(Table::Object, row_key))?;
        let bucket: Option<BucketRow> = get_row(cx, Table::Bucket, &id.0).await?;
        let Some(bucket) = bucket.filter(|bucket| !bucket.deleted) else {
            return Ok(Outcome::Left);
        };
        // The bucket may have moved to other shards.
        let target = Target::with_bucket_rules(id, &bucket, &name);
        let nodes = view.ring.list_storage_nodes();
        let reader = Reader { cx, nodes: &nodes };
        let current = reader.read_object(&target.row_key).await?;
        let live = current.as_ref().filter(|row| row.content.meta().is_some());
        let source = match live {
            None if !may_undelete => None,
            None => self.find_last_complete(reader, row_key, &target, None, true).await?,
            Some(row) => match reader.check_version(target.position, &row.content).await? {
                Completeness::Complete if self.lacks_blocks(&target, row).await? => None,
                Completeness::Complete => return Ok(Outcome::WasComplete),
                Completeness::Dropped => {
                    Some(Source { position: target.position, row: row.clone(), inline: None })
                }
                Completeness::Incomplete if self.has_returned(&target, row, &nodes).await? => None,
                Completeness::Incomplete => {
                    self.find_last_complete(reader, row_key, &target, Some(row), may_undelete)
                        .await?
                }
            },
        };
        let Some(source) = source else { return Ok(Outcome::Left) };
        let modified = date::to_iso8601(source.row.last_modified());
        write_back::restore_version(reader, &target, source, current.as_ref()).await?;
        let bucket = bucket.global_aliases().next().map_or_else(|| id.to_string(), str::to_owned);
        let name = format!("{bucket}/{}", String::from_utf8_lossy(&name));
        note!("keep: restored {name:?} to its contents of {modified}");
        Ok(Outcome::Restored)
    }

    /// Whether this site lacks a part of a version that a zone ahead of it has.
    async fn lacks_blocks(&self, target: &Target, row: &ObjectRow) -> Result<bool, PeerError> {
        let reader = Reader { cx: self.cx, nodes: &self.site.nodes };
        Ok(self.site.may_lag
            && reader.check_version(target.position, &row.content).await? < Completeness::Complete)
    }

    /// Whether lost nodes are back with the missing blocks of this version. They will hand them
    /// over.
    async fn has_returned(
        &self,
        target: &Target,
        row: &ObjectRow,
        members: &[NodeId],
    ) -> Result<bool, PeerError> {
        let others =
            self.cx.view().peers.iter().filter(|(node, peer)| peer.up && !members.contains(node));
        let nodes: Vec<NodeId> =
            members.iter().copied().chain(others.map(|(node, _)| *node)).collect();
        let reader = Reader { cx: self.cx, nodes: &nodes };
        Ok(nodes.len() > members.len()
            && reader.check_version(target.position, &row.content).await?
                > Completeness::Incomplete)
    }

    /// The newest complete version that is kept under `row_key`, which may be in an old shard.
    /// Unless `may_undelete`, none that was deleted by its ID, and none from before a deletion of
    /// the object. `current` is the incomplete version, unless the object is deleted.
    async fn find_last_complete(
        &self,
        reader: Reader<'_>,
        row_key: &[u8],
        target: &Target,
        current: Option<&ObjectRow>,
        may_undelete: bool,
    ) -> Result<Option<Source>, PeerError> {
        let position = parse_position(Table::Object, row_key)?;
        let mut versions = KeptVersions::of_object(self.cx, row_key);
        let promoted = current.filter(|row| row.is_promoted());
        let is_current_null = current.is_some_and(|row| row.slot != Some(VersionSlot::Id));
        let mut has_passed_null = is_current_null;
        let mut has_passed_deletion = false;
        let mut is_null_row_reused = false;
        while let Some(kept) = versions.next().await?.map(|version| version.object) {
            if !may_undelete {
                // A version without an ID may never have had a version row. So its deletion has to
                // be inferred from the rows that have replaced it.
                let lacks_id = kept.row.slot != Some(VersionSlot::Id);
                let is_above_promoted = promoted.is_some_and(|row| kept.row.version > row.version);
                has_passed_deletion |= kept.is_deleted && !is_above_promoted;
                // While versioning is suspended, a later null version replaces the delete marker.
                has_passed_null |= lacks_id && !is_above_promoted;
                if (lacks_id || has_passed_null) && has_passed_deletion {
                    break;
                }
                // A later null version has replaced the row that may have been the tombstone.
                is_null_row_reused |= has_passed_null && !lacks_id;
                if (lacks_id && (is_above_promoted || is_null_row_reused))
                    || reader.is_purged(target, &kept.row, is_current_null).await?
                {
                    continue;
                }
            }
            if reader.check_version(position, &kept.row.content).await? > Completeness::Incomplete {
                if !may_undelete && reader.has_marker_after(target, &kept.row).await? {
                    break;
                }
                let inline = kept.inline.map(|payload| payload.into_vec().into());
                return Ok(Some(Source { position, row: kept.row, inline }));
            }
        }
        Ok(None)
    }
}
