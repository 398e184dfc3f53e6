//! Collects tombstones.
//!
//! A tombstone may go once every node that holds its position, in any layout in force, has exactly
//! this row, and no row that it voids. Former holders must have removed the deleted row: a later
//! layout may give them the position again. Then no node can revive the deleted data. One node
//! checks this and tells the others. They have queued the same job, and find it done. A node that
//! is away delays the tombstones of its rows, and nothing else.

use std::{collections::BTreeMap, iter::repeat, time::Duration};

use mews_base::{
    backoff::Backoff,
    id::{NodeId, Position},
    time::Timestamp,
};
use mews_cluster::{
    effect::PeerError,
    task::{Cx, PageKind},
    view::OwnTime,
};
use mews_domain::{pager::Pager, pages::split_into_pages};
use mews_store::{
    Batch, Op, Read, Table,
    digest::{CompareQuery, RowHash, RowKey},
    table::{self, key, queue::QueueItem, upload::IntentRow},
    tombstone,
};

use crate::{
    facts::offload_progress::{PROGRESS_ROW, Phase},
    pacing::{backoff_since, run_concurrently},
    report::{NEXT_RUN, fail, note},
    rows::{malformed_key, parse_position, remove_op},
};

/// Retry delays of a tombstone that waits for a node. While a node is away for weeks, a million
/// tombstones cost some ten rows a second.
pub(crate) const BACKOFF: Backoff = Backoff::from_secs(60, 24 * 3600);

/// Groups of tombstones that are checked concurrently. A cluster of ten nodes has 120 groups of
/// three holders. One after the other, each page of the queue would take some hundred round trips.
/// A group then has two or three rows of a page, so this takes little memory.
const CONCURRENT_GROUPS: usize = 16;

/// A queued [`QueueItem::Collect`].
#[derive(Clone)]
pub(crate) struct Tombstone {
    pub(crate) table: u8,
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
    /// Since when it has waited for other nodes to have it.
    pub(crate) waiting_since: Option<Timestamp>,
    pub(crate) queue_key: Vec<u8>,
}

impl Tombstone {
    fn table(&self) -> Result<Table, PeerError> {
        let table = Table::ALL.get(usize::from(self.table));
        table.copied().ok_or_else(|| malformed_key(Table::Queue, &self.queue_key))
    }

    fn is_reference(&self) -> bool {
        self.table == u8::from(Table::BlockRef)
    }

    fn position(&self) -> Result<Position, PeerError> {
        parse_position(Table::Queue, &self.key)
    }

    /// Holders allow for differing clocks, but the collecting node waits for the whole delay. After
    /// the correction of its clock, its jobs run early, and the next daily snapshot would lack the
    /// deletion.
    fn is_recent(&self, now: OwnTime, delay: Duration) -> bool {
        let Ok(table) = self.table() else { return false };
        let times = [now.date(), now.date().before(tombstone::compute_clock_tolerance(delay))];
        times.into_iter().any(|time| {
            tombstone::is_recent_tombstone(table, &self.value, time, delay).unwrap_or(false)
        })
    }

    fn hash(&self) -> RowHash {
        RowHash::of(&self.key, &self.value)
    }
    pub(crate) fn into_queue_item(self) -> QueueItem {
        let Self { table, key, value, waiting_since, .. } = self;
        QueueItem::Collect { table, key, value, since: waiting_since }
    }

    fn collect_op(&self) -> Result<Op, PeerError> {
        let key = self.key.clone();
        let value = self.value.clone();
        Ok(Op::Collect { table: self.table()?, key, value })
    }
}

/// Collects the tombstones of a page that every holder has, removes the jobs of those that were
/// replaced, and postpones the others. Fails only if this node's database does.
pub(crate) async fn collect_tombstones(
    cx: &Cx,
    tombstones: Vec<Tombstone>,
) -> Result<(), PeerError> {
    let mut groups: BTreeMap<HolderGroup, Vec<Tombstone>> = BTreeMap::new();
    let mut ops = Vec::new();
    for tombstone in tombstones {
        match (tombstone.table(), tombstone.position()) {
            (Ok(_), Ok(position)) => {
                let holders = cx.view().ring.holders(position);
                let former = cx.view().ring.former_holders(position);
                groups.entry(HolderGroup { holders, former }).or_default().push(tombstone);
            }
            (Err(error), _) | (_, Err(error)) => {
                note!("dropping an invalid tombstone from the queue: {error}");
                ops.push(remove_op(Table::Queue, tombstone.queue_key));
            }
        }
    }
    let groups = groups.into_iter().map(|(nodes, group)| collect_group(cx, nodes, group)).collect();
    ops.extend(run_concurrently(CONCURRENT_GROUPS, groups).await?.into_iter().flatten());
    commit_collections(cx, cx.view().node, &ops).await
}

/// Commits in pages. Each page begins with a collection, so that the two changes that postpone a
/// job stay in one batch.
async fn commit_collections(cx: &Cx, node: NodeId, ops: &[Op]) -> Result<(), PeerError> {
    let units: Vec<&[Op]> = ops.chunk_by(|_, next| !matches!(next, Op::Collect { .. })).collect();
    for page in split_into_pages(cx, PageKind::at(node, "collect tombstones"), &units) {
        cx.commit(node, Batch::new(cx.now().wall, page.concat())).await?;
    }
    Ok(())
}

/// The nodes that may have a deleted row.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct HolderGroup {
    holders: Vec<NodeId>,
    former: Vec<NodeId>,
}

/// Collects tombstones with the same holders. Returns the changes to this node's rows.
async fn collect_group(
    cx: &Cx,
    HolderGroup { holders, former }: HolderGroup,
    tombstones: Vec<Tombstone>,
) -> Result<Vec<Op>, PeerError> {
    let view = cx.view();
    let is_current = are_current(cx, &tombstones).await?;
    let (tombstones, gone) = split_by_flags(tombstones, is_current);
    let mut ops: Vec<Op> =
        gone.into_iter().map(|gone| remove_op(Table::Queue, gone.queue_key)).collect();
    let now = cx.own_time();
    let delay = view.config.tombstone_delay;
    let is_recent = |each: &Tombstone| each.is_recent(now, delay);

    let current = tombstones.len();
    // Holders keep what is recent by their own clocks.
    let (mut waiting, mut collectable): (Vec<_>, Vec<_>) =
        tombstones.into_iter().partition(is_recent);
    let others = holders.iter().filter(|node| **node != view.node);
    let is_down = |node: &NodeId| view.peers.get(node).is_some_and(|peer| !peer.up);
    if others.clone().chain(&former).any(is_down) {
        // The node that is down delays them anyway, so the others need not be asked.
        waiting.append(&mut collectable);
    }
    if view.is_clock_ahead(cx.now()) {
        // The holders would agree three hours early, and the next daily snapshot would then lack
        // the deletion.
        waiting.append(&mut collectable);
    }
    // This node is last, here and below: while its own jobs are queued, it retries.
    let asked =
        repeat(false).zip(&former).chain(repeat(true).zip(others.clone().chain([&view.node])));
    for (is_holder, node) in asked {
        let (confirmed, rest) = split_collectable(cx, *node, collectable, is_holder).await?;
        collectable = confirmed;
        waiting.extend(rest);
    }
    for node in others {
        if collectable.is_empty() {
            break;
        }
        let forget: Vec<Op> =
            collectable.iter().map(Tombstone::collect_op).collect::<Result<_, _>>()?;
        if let Err(error) = commit_collections(cx, *node, &forget).await {
            // That node collects them later. Nodes that have collected them sync them back from it,
            // and wait again.
            log::debug!("cannot collect {} tombstones on {node}: {error}", collectable.len());
            waiting.append(&mut collectable);
        }
    }
    debug_assert!(!collectable.iter().any(is_recent), "a tombstone lives for its whole delay");
    debug_assert_eq!(collectable.len() + waiting.len(), current, "no tombstone loses its job");
    for tombstone in collectable {
        ops.extend([tombstone.collect_op()?, remove_op(Table::Queue, tombstone.queue_key)]);
    }
    ops.extend(repeat_cleanups(cx, &waiting).await?);
    let now = cx.own_time();
    for mut tombstone in waiting {
        let since = *tombstone.waiting_since.get_or_insert(now.date());
        let due = now.after(backoff_since(now, since, BACKOFF));
        ops.push(remove_op(Table::Queue, tombstone.queue_key.clone()));
        ops.push(Op::Enqueue { due, job: tombstone.into_queue_item() });
    }
    Ok(ops)
}

/// Queues the cleanup of each ended intent again that still has rows on this node when it first has
/// to wait. A damaged queue may have lost that job, and the intent would then stay on all nodes for
/// good.
async fn repeat_cleanups(cx: &Cx, waiting: &[Tombstone]) -> Result<Vec<Op>, PeerError> {
    let is_new_intent =
        |each: &&Tombstone| each.table == u8::from(Table::Intent) && each.waiting_since.is_none();
    let intents = waiting.iter().filter(is_new_intent).cloned().collect();
    let (_, needed) = split_collectable(cx, cx.view().node, intents, true).await?;
    let mut ops = Vec::new();
    for intent in needed {
        let (position, id) = key::parse_intent(&intent.key)
            .ok_or_else(|| malformed_key(Table::Intent, &intent.key))?;
        let parts = Pager::local(cx, Table::Part, key::data_range(position, id));
        let job = match table::decode(Table::Intent, &intent.value)? {
            IntentRow::Dropped => QueueItem::DropData { position, data: id, unless: None },
            // Only parts prove that it is an upload. That job would drop other data, because it has
            // no manifest.
            IntentRow::Done if parts.has_rows().await? => {
                QueueItem::TidyUpload { position, upload: id }
            }
            IntentRow::Done | IntentRow::Writing { .. } | IntentRow::Abandoned => continue,
        };
        ops.push(Op::Enqueue { due: cx.own_time().date(), job });
    }
    Ok(ops)
}

/// Separates the tombstones that `node` no longer needs from the others. Without an answer, it
/// needs them.
async fn split_collectable(
    cx: &Cx,
    node: NodeId,
    tombstones: Vec<Tombstone>,
    is_holder: bool,
) -> Result<(Vec<Tombstone>, Vec<Tombstone>), PeerError> {
    if tombstones.is_empty() {
        return Ok((Vec::new(), Vec::new()));
    }
    let asked = if is_holder {
        are_collectable(cx, node, &tombstones).await
    } else {
        are_removed(cx, node, &tombstones).await
    };
    let flags = match asked {
        Ok(flags) if flags.len() == tombstones.len() => flags,
        Ok(_) => {
            fail!(cx, NEXT_RUN, "unexpected answer of node {node} to a tombstone request");
            vec![false; tombstones.len()]
        }
        Err(error) if node == cx.view().node => return Err(error),
        Err(error) => {
            log::debug!("tombstone collection is waiting for {node}: {error}");
            vec![false; tombstones.len()]
        }
    };
    Ok(split_by_flags(tombstones, flags))
}

/// Returns the items whose flag is set, and the others.
fn split_by_flags<T>(items: Vec<T>, flags: Vec<bool>) -> (Vec<T>, Vec<T>) {
    let mut flags = flags.into_iter();
    items.into_iter().take(flags.len()).partition(|_| flags.next() == Some(true))
}

/// For each tombstone, whether a holder has exactly this row, and none that it voids.
async fn are_collectable(
    cx: &Cx,
    node: NodeId,
    tombstones: &[Tombstone],
) -> Result<Vec<bool>, PeerError> {
    let rows = tombstones
        .iter()
        .map(|each| Ok((each.table()?, RowKey::from(each.key.clone()), each.hash())));
    let question = CompareQuery::Forgettable(rows.collect::<Result<_, PeerError>>()?);
    let answer = cx.read(node, Read::Compare(question)).await?;
    Ok(answer.into_compared().into_flags().unwrap_or_default())
}

/// For each tombstone, whether a former holder has removed the deleted row, or cannot do so before
/// the collection.
async fn are_removed(
    cx: &Cx,
    node: NodeId,
    tombstones: &[Tombstone],
) -> Result<Vec<bool>, PeerError> {
    let values = cx.read(node, Read::Get(list_row_keys(tombstones)?)).await?.into_values();
    let pairs = tombstones.iter().zip(values);
    let mut flags: Vec<bool> =
        pairs.map(|(each, value)| value.is_none_or(|value| value.equals(&each.value))).collect();
    let is_kept_reference =
        |(each, is_removed): (&Tombstone, &bool)| each.is_reference() && !is_removed;
    if tombstones.iter().zip(&flags).any(is_kept_reference)
        && waits_for_references(cx, node).await?
    {
        // Waiting would never end. If the node revives a reference later, only a block is kept in
        // vain.
        for (each, flag) in tombstones.iter().zip(&mut flags) {
            *flag |= each.is_reference();
        }
    }
    Ok(flags)
}

/// Whether a node has restored held rows, and keeps all its references until the holders have
/// restored theirs. The holders can do that only after they have collected the tombstones of those
/// references.
async fn waits_for_references(cx: &Cx, node: NodeId) -> Result<bool, PeerError> {
    let progress = PROGRESS_ROW.get_at(cx, node).await?;
    Ok(progress.is_some_and(|row| row.has_restored() && row.phase() == Phase::Removing))
}

fn list_row_keys(tombstones: &[Tombstone]) -> Result<Vec<(Table, Vec<u8>)>, PeerError> {
    tombstones.iter().map(|each| Ok((each.table()?, each.key.clone()))).collect()
}

/// For each tombstone, whether it is still the current row on this node.
async fn are_current(cx: &Cx, tombstones: &[Tombstone]) -> Result<Vec<bool>, PeerError> {
    let values = mews_cluster::quorum::get_local(cx, list_row_keys(tombstones)?).await?;
    let pairs = tombstones.iter().zip(values);
    Ok(pairs.map(|(each, value)| value.is_some_and(|it| it.equals(&each.value))).collect())
}
