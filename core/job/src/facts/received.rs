//! Records up to when this node and each storage node had exchanged all writes.
//!
//! After a skipped write quorum, a returning node finds that the present holders have later rows at
//! some of its keys. If the holders had received its write, a client has replaced that write
//! knowingly. Otherwise the write is hidden, and must be reported to the operator. The holders
//! cannot tell these cases apart, because the replaced rows are gone, so the returning node goes by
//! the time that it has recorded here.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{
    id::{NodeId, VersionId},
    time::{Stamp, Timestamp},
};
use mews_cluster::{
    effect::PeerError,
    node::{control, status::Status},
    placement::{layout::Layout, lineage::Lineage},
    task::Cx,
};
use mews_domain::meta::MetaRow;
use mews_store::table::{names::MetaKey, object::ObjectRow};
use serde::{Deserialize, Serialize};

use super::offload_progress::read_clean_version;

const RECEIVED_ROW: MetaRow<ReceivedRow> = MetaRow::new(MetaKey::Received);

/// The time between two observations of a peer. It covers a period of anti-entropy, clocks that
/// differ, and the gossip of a peer's previous process.
const RECEIPT_INTERVAL: Duration = Duration::from_mins(10);

/// Receipts of nodes that have left stay while their layout is known, because these nodes may be
/// the other side of a fork.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ReceivedRow {
    #[serde(rename = "p")]
    peers: BTreeMap<NodeId, Receipt>,
}

mews_store::impl_decode!(ReceivedRow);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Receipt {
    /// The layout for which the peer was complete.
    #[serde(rename = "v")]
    version: u64,
    /// The last time at which both nodes were seen complete.
    #[serde(rename = "s")]
    seen: Timestamp,
    /// The observation before that, or 0. Both nodes had every earlier write of their partitions.
    #[serde(rename = "u")]
    until: Timestamp,
    /// The greatest lag of any node's clock, in milliseconds, at or after the last observation.
    #[serde(rename = "l", default)]
    clock_lag: u64,
}

/// The writes that this node and the survivors of the last skipped write quorum both had.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Received {
    /// All writes before this time. It is 0 if any write may be missing.
    pub until: Timestamp,
    /// A later write may have a stamp that is this much too early, because of a slow clock.
    clock_lag: Duration,
}

impl Received {
    pub fn includes(self, row: &ObjectRow) -> bool {
        // A row has a date if its writer saw that the majority's clocks were far ahead, or after
        // a long copy.
        self.includes_stamp(row.stamp()) && row.date.unwrap_or_default() < self.until
    }

    pub fn includes_stamp(self, stamp: Stamp) -> bool {
        stamp.wall().after(self.clock_lag) < self.until
    }
}

impl ReceivedRow {
    fn is_due(&self, peer: NodeId, version: u64, now: Timestamp) -> bool {
        self.peers.get(&peer).is_none_or(|receipt| {
            receipt.version != version
                || receipt.seen > now
                || receipt.seen.after(RECEIPT_INTERVAL) <= now
        })
    }

    fn observe(&mut self, status: &Status, layout: &Layout, now: Timestamp, clock_lag: u64) {
        let version = layout.version;
        self.peers.retain(|peer, receipt| {
            // A receipt from another layout is dropped, because the peer may since have handed its
            // rows to nodes that are lost later.
            let has_moved = receipt.version != version && layout.storage.contains(peer);
            !has_moved && receipt.seen <= now && status.lineage.layout(receipt.version).is_some()
        });
        for receipt in self.peers.values_mut() {
            receipt.clock_lag = receipt.clock_lag.max(clock_lag);
        }
        if status.find_node(status.node).is_none_or(|own| own.network.is_comparing) {
            return;
        }
        for peer in &status.nodes {
            let is_storage_peer = peer.id != status.node && layout.storage.contains(&peer.id);
            let is_complete = peer.has_all_blocks(version) && !peer.network.is_comparing;
            if is_storage_peer && is_complete && self.is_due(peer.id, version, now) {
                let until = self.peers.get(&peer.id).map_or(Timestamp(0), |last| last.seen);
                self.peers.insert(peer.id, Receipt { version, seen: now, until, clock_lag });
            }
        }
    }

    /// The time before which, in every partition, some survivor had exchanged all writes with this
    /// node. It is one time for all partitions, because the blocks of an object are spread over
    /// them.
    fn find_received_time(&self, lineage: &Lineage) -> Option<Received> {
        let survivors = &lineage.layout(lineage.forced_version())?.storage;
        let receipts = survivors.iter().filter_map(|node| {
            let receipt = self.peers.get(node)?;
            Some((node, receipt, lineage.layout(receipt.version)?))
        });
        let receipts: Vec<_> = receipts.collect();
        let bits = receipts.iter().map(|(_, _, layout)| layout.parameters.bits).max()?;
        let find_time = |partition: usize| {
            let holders = receipts.iter().filter(|(node, _, layout)| {
                layout.replicas(partition >> (bits - layout.parameters.bits)).contains(*node)
            });
            holders.map(|(_, receipt, _)| receipt.until).max()
        };
        let until = (0..1 << bits).map(find_time).min()??;
        let clock_lag = receipts.iter().map(|(_, receipt, _)| receipt.clock_lag).max()?;
        Some(Received { until, clock_lag: Duration::from_millis(clock_lag) })
    }
}

/// Notes the peers that have all writes. A skipped write quorum freezes the receipts until this
/// node has handed over its rows.
pub(crate) async fn record_receipts(cx: &Cx) -> Result<(), PeerError> {
    let view = cx.view();
    let version = view.ring.version();
    let mut peers = view.ring.list_storage_nodes();
    peers.retain(|peer| *peer != view.node && view.is_up(*peer));
    if peers.is_empty() || !view.has_role() || view.recovering || view.ring.oldest() != version {
        return Ok(());
    }
    let Some(agreed) = view.agreed_time(cx.now()) else { return Ok(()) };
    let now = agreed.date();
    let clock_lag = view.find_clock_lag(agreed, cx.now());
    let stored = RECEIVED_ROW.read_sound(cx).await?.unwrap_or_default();
    if !peers.iter().any(|peer| stored.is_due(*peer, version, now))
        || view.ring.forced_version() > read_clean_version(cx).await?
    {
        return Ok(());
    }
    let status = cx.ask(control::ReadStatus).await;
    let mut row = stored.clone();
    if let Some(layout) = status.lineage.current().filter(|layout| layout.version == version) {
        row.observe(&status, layout, now, clock_lag);
    }
    if row == stored { Ok(()) } else { RECEIVED_ROW.save(cx, &row).await }
}

pub(crate) async fn read_received_time(cx: &Cx, lineage: &Lineage) -> Result<Received, PeerError> {
    let row = RECEIVED_ROW.read_sound(cx).await?.unwrap_or_default();
    Ok(row.find_received_time(lineage).unwrap_or_default())
}

/// The ID of the tombstone of a version whose data is lost. Its random part is the complement of
/// the version's, so a node that returns with the data can tell it from a client's deletion.
pub(crate) fn build_lost_id(stamp: Stamp, deleted: VersionId) -> VersionId {
    let [_, _, _, _, _, _, _, _, random @ ..] = deleted.0;
    VersionId::new(stamp, random.map(|byte| !byte))
}

pub(crate) fn is_deleted_as_lost(row: &ObjectRow, successor: &ObjectRow) -> bool {
    successor.version == build_lost_id(successor.version.stamp(), row.version)
}
