//! The table that says which doubts stop which deletions. A block file must also pass the checks of
//! [`super::blocks`].
//!
//! A proof that no row refers to some data covers only the rows that reads find. A [`Doubt`] is a
//! reason why further rows may exist. [`decide`] says for each kind of [`Deletion`] whether it
//! waits for that doubt to end. The functions that delete demand a [`Permit`], which only
//! [`request_permit`] creates.

use std::collections::BTreeSet;

use mews_base::id::{NodeId, Position};
use mews_cluster::{
    effect::PeerError,
    flow,
    node::{control, status::NodeStatus},
    quorum,
    task::Cx,
};
use mews_domain::{meta, pager::Pager};
use mews_store::{
    Read, StoreError, Table,
    digest::{CompareQuery, Fingerprint, SHARDED_TABLES},
    table::key::{self, RowRange},
};

use crate::facts::released::has_released_rows;

/// A reason why rows may exist that no read finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// A node [holds rows back](crate::returning::held_rows), which the operator may publish.
    HeldRows,
    /// A connected node that is no possible holder has rows to hand over. Its references and block
    /// lists arrive before its objects.
    HandOver,
    /// A database has damaged rows. No lookup finds a row whose key is damaged.
    Damage,
    /// A salvage has lost rows, which a recovery or a snapshot may bring back.
    Salvage,
    /// The operator has not accepted a loss, and may still restore a later database.
    Loss,
}

impl Doubt {
    /// A veto names the first doubt that it finds. The doubts about rows that still exist come
    /// first, because such rows can show that the data is in use.
    pub(crate) const ALL: [Self; 5] =
        [Self::HeldRows, Self::HandOver, Self::Damage, Self::Salvage, Self::Loss];

    /// Why a job waits, for the status.
    pub(crate) const fn describe_wait(self) -> &'static str {
        match self {
            Self::HeldRows => "it keeps unused data until you restore or discard the held objects",
            Self::HandOver => {
                "it keeps unused data until a removed or restored node has handed over its own"
            }
            Self::Damage => "it drops no data while rows are damaged",
            Self::Salvage => "it keeps unused data until a salvaged node has recovered",
            Self::Loss => "it keeps unused data until you accept the data loss",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deletion {
    /// Drops data that a row gives up: a tombstone, a later version or part, a closed upload, or a
    /// dropped intent.
    GivenUpData,
    /// Deletes the file of a block whose last reference was dropped.
    UnreferencedBlock,
    /// Drops the data of a write whose writer is gone.
    InterruptedWrite,
    /// Aborts a multipart upload because of its age.
    StaleUpload,
    /// Drops data, parts or references that no row names.
    OrphanedData,
    /// Lowers the count of a block to the references that a recount finds.
    SurplusCount,
    /// Sets a block file aside that no row counts.
    Quarantine,
    /// Deletes such a file for the operator.
    OrphanedFile,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Proceed,
    Wait,
}

pub(crate) const fn decide(deletion: Deletion, doubt: Doubt) -> Verdict {
    use Doubt::{Damage, HandOver, HeldRows, Loss, Salvage};
    use Verdict::{Proceed, Wait};
    match deletion {
        Deletion::GivenUpData => match doubt {
            // An existing row orders the drop, and a client's deletion or abort must free space
            // however long a doubt lasts.
            HeldRows | HandOver | Damage | Salvage | Loss => Proceed,
        },
        Deletion::UnreferencedBlock => match doubt {
            // A held reference stays in its table, and so keeps its block.
            HeldRows => Proceed,
            // The leaving node keeps its own file until the holders have the block.
            HandOver => Proceed,
            // The store keeps a block whose count or reference is damaged.
            Damage => Proceed,
            // The salvage has counted only the references that it could read.
            Salvage => Wait,
            // A client's deletion must free space. The blocks of lost objects have no count, and
            // are orphaned files.
            Loss => Proceed,
        },
        Deletion::InterruptedWrite => match doubt {
            // An old snapshot may have the open intent of an object that is held back.
            HeldRows => Wait,
            // The write may have ended on the leaving node.
            HandOver => Wait,
            // The row that ended the write may have a damaged key.
            Damage => Wait,
            // The row that ended the write may be among the lost ones.
            Salvage => Wait,
            // A restored snapshot may be from the middle of a write that the later database has
            // acknowledged.
            Loss => Wait,
        },
        Deletion::StaleUpload => match doubt {
            // The completed object may be held back.
            HeldRows => Wait,
            // The upload may have been completed on the leaving node.
            HandOver => Wait,
            // An active upload looks idle if the key of its newest part is damaged.
            Damage => Wait,
            // A salvage may have taken the table of uploads from the commit before the completion.
            Salvage => Wait,
            // The later database may have the completed object, which needs these parts.
            Loss => Wait,
        },
        Deletion::OrphanedData => match doubt {
            // A held row may name any data at its position.
            HeldRows => Wait,
            // The object that names the data may be yet to arrive.
            HandOver => Wait,
            // The data of a row with a damaged key looks orphaned.
            Damage => Wait,
            // The data of a lost row looks orphaned.
            Salvage => Wait,
            // The later database may have the row that names the data.
            Loss => Wait,
        },
        Deletion::SurplusCount => match doubt {
            // A count covers only this database. A reference that arrives later raises the count
            // itself.
            HeldRows | HandOver | Salvage | Loss => Proceed,
            // The recount misses a reference whose key is damaged.
            Damage => Wait,
        },
        Deletion::Quarantine => match doubt {
            // A read brings the file back, so a row that appears later loses nothing.
            HeldRows | HandOver | Salvage | Loss => Proceed,
            // A damaged row may count the file, and its block would be set aside again after each
            // read.
            Damage => Wait,
        },
        Deletion::OrphanedFile => match doubt {
            // A held object may need a block whose reference is lost.
            HeldRows => Wait,
            // The list that names the block may be yet to arrive.
            HandOver => Wait,
            // A damaged row may count the file.
            Damage => Wait,
            // A lost row may have counted the file.
            Salvage => Wait,
            // The later database may count the file.
            Loss => Wait,
        },
    }
}

/// The nodes whose doubts count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// This node alone, for its own files.
    Node,
    /// All nodes that may have rows of this position. All have to answer.
    Position(Position),
    /// All nodes, for unclaimed data. All storage nodes have to answer.
    Cluster,
}

/// Shows that no doubt forbids a deletion. The caller still has to prove that no readable row
/// refers to the data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Permit {
    deletion: Deletion,
    scope: Scope,
}

impl Permit {
    /// Call after a search for rows. A row that was held back during the search has left its table.
    pub(crate) async fn renew(self, cx: &Cx) -> Result<Self, CleanupError> {
        request_permit(cx, self.deletion, self.scope).await
    }

    pub(crate) fn is_for(self, deletion: Deletion) -> bool {
        self.deletion == deletion
    }

    pub(crate) fn covers(self, position: Position) -> bool {
        self.scope == Scope::Position(position) || self.scope == Scope::Cluster
    }
}

/// Why a cleanup has not ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CleanupError {
    #[error("{}", .0.describe_wait())]
    Vetoed(Doubt),
    #[error(transparent)]
    Failed(#[from] PeerError),
}

impl From<StoreError> for CleanupError {
    fn from(error: StoreError) -> Self {
        Self::Failed(error.into())
    }
}

/// Looks for each doubt that the deletion waits for.
///
/// Call this before the search for rows that refer to the data. A row whose doubt ends meanwhile is
/// then found in its table.
pub(crate) async fn request_permit(
    cx: &Cx,
    deletion: Deletion,
    scope: Scope,
) -> Result<Permit, CleanupError> {
    if scope == Scope::Cluster && has_absent_storage(cx).await {
        return Err(PeerError::Unreachable.into());
    }
    for doubt in Doubt::ALL {
        if decide(deletion, doubt) == Verdict::Wait && has_doubt(cx, scope, doubt).await? {
            return Err(CleanupError::Vetoed(doubt));
        }
    }
    Ok(Permit { deletion, scope })
}

/// [`request_permit`] for a caller that leaves the data to a later run.
pub(crate) async fn find_permit(
    cx: &Cx,
    deletion: Deletion,
    scope: Scope,
) -> Result<Option<Permit>, PeerError> {
    match request_permit(cx, deletion, scope).await {
        Ok(permit) => Ok(Some(permit)),
        Err(CleanupError::Vetoed(_)) => Ok(None),
        Err(CleanupError::Failed(error)) => Err(error),
    }
}

/// Whether a node is out of reach that stores data, has yet to hand some over, or runs on another
/// side of a fork.
async fn has_absent_storage(cx: &Cx) -> bool {
    let view = cx.view();
    let status = cx.ask(control::ReadStatus).await;
    let former = status.former_holders();
    let owes_rows = |node: &NodeStatus| former.contains(&node.id) && !status.has_handed_over(node);
    status.fork.is_some()
        || view.ring.list_storage_nodes().into_iter().any(|node| !view.is_up(node))
        || status.nodes.iter().any(|node| !node.up && owes_rows(node))
}

pub(super) async fn has_doubt(cx: &Cx, scope: Scope, doubt: Doubt) -> Result<bool, PeerError> {
    let only = |row_key: &[u8]| (row_key.to_vec(), Some(key::successor(row_key)));
    let records = match (doubt, scope) {
        (Doubt::HandOver, Scope::Node) => return Ok(!list_leaving_nodes(cx).await.is_empty()),
        (Doubt::HandOver, Scope::Position(at)) => {
            return Ok(!list_handing_nodes(cx, at).await?.is_empty());
        }
        (Doubt::HandOver, Scope::Cluster) => {
            return Ok(!list_leaving_nodes(cx).await.is_empty() || has_stray_rows(cx).await?);
        }
        (Doubt::HeldRows, Scope::Node | Scope::Cluster) => key::held_range(&[]),
        (Doubt::HeldRows, Scope::Position(at)) => key::held_range(&key::position_range(at).0),
        (Doubt::Damage, _) => only(meta::DAMAGED_COUNT.key()),
        (Doubt::Salvage, _) => only(meta::SALVAGED.key()),
        (Doubt::Loss, _) => only(meta::LOSS.key()),
    };
    let view = cx.view();
    let nodes = match scope {
        Scope::Node => return Pager::local(cx, Table::Meta, records).has_rows().await,
        Scope::Position(position) => {
            let mut nodes = BTreeSet::from_iter(view.ring.possible_holders(position));
            if doubt == Doubt::Loss {
                // A restored node records the loss, but passes its open writes on to holders that
                // have no such record.
                nodes.extend(
                    view.ring.list_storage_nodes().into_iter().filter(|it| view.is_up(*it)),
                );
            }
            nodes
        }
        Scope::Cluster => {
            // A gateway has the record of a loss that the operator has declared there.
            let members = view.ring.members().iter().copied().filter(|node| view.is_up(*node));
            members.chain(view.ring.list_storage_nodes()).chain([view.node]).collect()
        }
    };
    has_record_anywhere(cx, nodes, records).await
}

/// Whether a storage node has rows that may name data, in partitions that it does not hold.
async fn has_stray_rows(cx: &Cx) -> Result<bool, PeerError> {
    let tables = Vec::from_iter(list_naming_tables());
    let mut reads = Vec::new();
    for node in cx.view().ring.list_storage_nodes() {
        reads.push(has_released_rows(cx, node, &tables));
    }
    Ok(flow::try_join_bounded(reads).await?.contains(&true))
}

fn list_naming_tables() -> impl Iterator<Item = Table> {
    SHARDED_TABLES.into_iter().filter(|table| *table != Table::BlockRef)
}

/// Whether one of these nodes, or one that holds rows back, has a row of [`Table::Meta`] in this
/// range, sound or damaged.
async fn has_record_anywhere(
    cx: &Cx,
    mut nodes: BTreeSet<NodeId>,
    records: RowRange,
) -> Result<bool, PeerError> {
    nodes.extend(cx.view().list_keepers());
    let mut reads = Vec::new();
    for node in nodes {
        reads.push(Pager::holder(cx, node, Table::Meta, records.clone()).has_rows());
    }
    Ok(flow::try_join_bounded(reads).await?.contains(&true))
}

/// The connected nodes that may yet hand over rows of the position. They are no possible holders,
/// so no proof asks them.
pub(crate) async fn list_handing_nodes(
    cx: &Cx,
    position: Position,
) -> Result<Vec<NodeId>, PeerError> {
    let view = cx.view();
    // A restored database has rows by the layouts of its own time and cluster, which the ring may
    // not know.
    let holders = view.ring.possible_holders(position);
    let mut others = view.ring.list_storage_nodes();
    others.retain(|node| view.is_up(*node) && !holders.contains(node));
    let mut reads = Vec::new();
    for node in &others {
        reads.push(has_rows_at(cx, *node, position));
    }
    let answers = flow::try_join_bounded(reads).await?;
    let mut nodes = list_leaving_nodes(cx).await;
    for (node, has_rows) in others.into_iter().zip(answers) {
        nodes.extend(has_rows.then_some(node));
    }
    Ok(nodes)
}

/// Whether a node has rows of the position that may name data, in their tables or held back.
async fn has_rows_at(cx: &Cx, node: NodeId, position: Position) -> Result<bool, PeerError> {
    let tables = list_naming_tables();
    let question =
        CompareQuery::Positions(tables.map(|table| (table, position, position)).collect());
    let answer = quorum::read_holder(cx, node, Read::Compare(question)).await?;
    let fingerprints = answer.into_compared().into_fingerprints().ok_or(PeerError::Malformed)?;
    if fingerprints.iter().any(|each| *each != Fingerprint::default()) {
        return Ok(true);
    }
    // Gossip may not have told yet that the node holds rows back.
    let held = key::held_range(&key::position_range(position).0);
    Pager::holder(cx, node, Table::Meta, held).has_rows().await
}

/// The connected nodes without a role that have rows to hand over.
async fn list_leaving_nodes(cx: &Cx) -> Vec<NodeId> {
    let view = cx.view();
    let is_outside = |node: &NodeId| view.is_up(*node) && !view.ring.members().contains(node);
    if !view.peers.keys().any(is_outside) {
        return Vec::new();
    }
    let status = cx.ask(control::ReadStatus).await;
    let former = status.former_holders();
    let mut leaving = Vec::new();
    for node in status.nodes.iter().filter(|node| is_outside(&node.id)) {
        let has_stored = former.contains(&node.id) || status.lineage.is_left_out(node.id);
        if has_stored && !status.has_handed_over(node) {
            leaving.push(node.id);
        }
    }
    leaving
}
