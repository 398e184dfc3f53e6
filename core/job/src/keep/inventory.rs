//! Reads the kept objects of a node, and counts them for the status and for `mews layout recover`.

use std::collections::{BTreeSet, VecDeque};

use mews_base::{id::NodeId, size::BinarySize};
use mews_cluster::{
    effect::PeerError,
    node::pace::WorkKind,
    problem::{self, Subject, code},
    task::Cx,
};
use mews_domain::{
    meta,
    pager::{Pager, ScanSource},
};
use mews_store::{
    Stored, Table,
    kept::{self, KeptObject},
    key_use::{self, KeyId},
    table::key::{self, RowRange},
};

use crate::pacing::rest_after_page;

/// Kept versions per page: some 600 KiB with their payloads.
const VERSIONS_PER_PAGE: usize = 64;

pub(super) struct KeptVersion {
    /// Its key and its value in [`Table::Meta`].
    pub stored: (Vec<u8>, Stored),
    pub object: KeptObject,
}

/// The kept versions of a node, by object, and the newest one first. Leaves out damaged rows.
pub(super) struct KeptVersions<'a> {
    pager: Pager<'a>,
    page: VecDeque<KeptVersion>,
}

impl<'a> KeptVersions<'a> {
    pub(super) fn new(cx: &'a Cx, node: NodeId, range: RowRange) -> Self {
        let source = ScanSource::Node(node);
        let pager = Pager::new(cx, source, Table::Meta, range).limit(VERSIONS_PER_PAGE);
        Self { pager, page: VecDeque::new() }
    }

    /// This node's versions of one object.
    pub(super) fn of_object(cx: &'a Cx, row_key: &[u8]) -> Self {
        Self::new(cx, cx.view().node, key::prefix_range(kept::object_prefix(row_key)))
    }

    pub(super) async fn next(&mut self) -> Result<Option<KeptVersion>, PeerError> {
        while self.page.is_empty() {
            let Some(rows) = self.pager.next_page().await? else { return Ok(None) };
            self.page.extend(rows.into_iter().filter_map(|stored| {
                let object = meta::KEPT_OBJECTS.decode(&stored.1).ok()?;
                Some(KeptVersion { stored, object })
            }));
            rest_after_page(&self.pager, WorkKind::Backlog).await;
        }
        Ok(self.page.pop_front())
    }
}

/// All kept versions of one object.
pub struct KeptSummary {
    /// The newest version, without its payload.
    pub newest: KeptObject,
    /// The keys of these versions, without those that a hook keeps later. The next object begins at
    /// the end.
    pub range: RowRange,
    pub versions: u64,
    /// The sum of their sizes. Some of their blocks may never have arrived.
    pub bytes: u64,
    /// Whether the object was deleted after one of them.
    pub is_deleted: bool,
    encryption_keys: BTreeSet<KeyId>,
}

/// The kept objects of a node.
pub struct KeptObjects<'a> {
    versions: KeptVersions<'a>,
    ahead: Option<KeptVersion>,
}

impl<'a> KeptObjects<'a> {
    /// `from` is empty, or the end of a [`KeptSummary::range`].
    pub fn new(cx: &'a Cx, node: NodeId, from: Vec<u8>) -> Self {
        let (first, until) = key::prefix_range(kept::OBJECT_PREFIX);
        Self { versions: KeptVersions::new(cx, node, (first.max(from), until)), ahead: None }
    }

    pub async fn next(&mut self) -> Result<Option<KeptSummary>, PeerError> {
        let mut found: Option<KeptSummary> = None;
        loop {
            if self.ahead.is_none() {
                self.ahead = self.versions.next().await?;
            }
            let is_same = |it: &mut KeptVersion| {
                found.as_ref().is_none_or(|found| found.newest.row_key == it.object.row_key)
            };
            let Some(KeptVersion { stored, object }) = self.ahead.take_if(is_same) else {
                return Ok(found);
            };
            let summary = found.get_or_insert_with(|| KeptSummary {
                newest: KeptObject { inline: None, ..object.clone() },
                range: (stored.0.clone(), key::after_prefix(kept::object_prefix_of(&stored.0))),
                versions: 0,
                bytes: 0,
                is_deleted: false,
                encryption_keys: BTreeSet::new(),
            });
            let meta = object.row.content.meta();
            summary.versions += 1;
            summary.bytes = summary.bytes.saturating_add(meta.map_or(0, |meta| meta.size));
            summary.is_deleted |= object.is_deleted;
            summary.encryption_keys.extend(key_use::find_cluster_key(meta.and_then(|it| it.sse)));
        }
    }
}

/// The number of losses that a node has seen. It offers the objects with a smaller
/// [`KeptObject::losses`].
pub async fn count_losses(cx: &Cx, node: NodeId) -> Result<u64, PeerError> {
    let switch = meta::KEEP_SWITCH.get_at(cx, node).await?;
    Ok(switch.map_or(0, |switch| switch.losses))
}

/// The numbers of the objects of which a node keeps earlier contents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    pub overwritten: u64,
    pub deleted: u64,
    pub bytes: u64,
    /// Whether any of them is from before a loss.
    pub(super) has_offers: bool,
    /// The number and the bytes of the deleted ones among those.
    offered: (u64, u64),
    pub(super) encryption_keys: BTreeSet<KeyId>,
}

pub async fn count_objects(cx: &Cx, node: NodeId) -> Result<Inventory, PeerError> {
    let losses = count_losses(cx, node).await?;
    let mut all = Inventory::default();
    let mut objects = KeptObjects::new(cx, node, Vec::new());
    while let Some(object) = objects.next().await? {
        *(if object.is_deleted { &mut all.deleted } else { &mut all.overwritten }) += 1;
        all.bytes = all.bytes.saturating_add(object.bytes);
        let is_offered = object.newest.losses < losses;
        all.has_offers |= is_offered;
        if is_offered && object.is_deleted {
            all.offered = (all.offered.0 + 1, all.offered.1.saturating_add(object.bytes));
        }
        all.encryption_keys.extend(object.encryption_keys);
    }
    Ok(all)
}

impl Inventory {
    /// Shows the kept space in the status, unless the site keeps up and frees it within minutes.
    pub(super) async fn report(&self, cx: &Cx, is_waiting: bool, has_tried_offers: bool) {
        let (offered, offered_bytes) = self.offered;
        let left = (offered > 0 && has_tried_offers).then(|| {
            code::UNRESTORABLE_OBJECTS.report(
                Subject::Node,
                format!("Deleted objects that it keeps but could not restore: {offered}."),
            )
        });
        problem::report(cx, code::UNRESTORABLE_OBJECTS, left).await;
        let offer = (offered > 0 && !has_tried_offers).then(|| {
            let seen = format!(
                "Objects that were deleted shortly before nodes were lost are still kept: \
                 {offered}, with up to {}. A backup program may need them if the data that \
                 replaced them is lost.",
                BinarySize(offered_bytes)
            );
            code::RESTORABLE_OBJECTS.report(Subject::Node, seen)
        });
        problem::report(cx, code::RESTORABLE_OBJECTS, offer).await;
        let overwritten = self.overwritten;
        let deleted = self.deleted - offered;
        let size = BinarySize(self.bytes.saturating_sub(offered_bytes));
        let kept = (is_waiting && overwritten + deleted > 0).then(|| {
            let seen = format!(
                "Its site is behind, so it keeps the earlier contents of {overwritten} overwritten \
                 and {deleted} deleted objects, up to {size}."
            );
            code::KEPT_DATA.report(Subject::Node, seen)
        });
        problem::report(cx, code::KEPT_DATA, kept).await;
    }
}
