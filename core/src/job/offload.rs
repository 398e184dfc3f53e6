//! Offloads rows and blocks of partitions that other nodes hold after a change of the layout.
//!
//! First, `job::hand_over` sends rows to the present holders that lack them. Only after all are handed over, this node
//! removes its own. It removes a reference only when every present holder of the block has answered, and each of them
//! that needs the block has its file. The hook then queues the block to be deleted. Until then, this node is a source
//! for holders that still have to fetch it.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    Offloaded, PAGE, Page, Verdict, commit_local, damaged,
    hand_over::{HandOver, Progress},
    held,
    pace::Slice,
    repair, scan_local, sync,
};
use crate::{
    effect::PeerError,
    flow,
    id::{Hash, NodeId, Position},
    node::pace::Work,
    quorum,
    store::{
        Op, Read, Table,
        digest::{Fingerprint, Question, SHARDED},
    },
    table::{self, block::BlockCountRow, key},
    task::Cx,
    time::Timestamp,
    view::View,
};

/// Tables whose rows are removed once they are handed over. Inline payloads go with their objects.
const ROWS: [Table; 6] =
    [Table::Object, Table::Upload, Table::Part, Table::Manifest, Table::Intent, Table::BlockList];

/// Ranges of positions per question: with seven tables, fingerprints of 12 KiB.
const RANGES: usize = 64;

/// The interval between checks of rows that only this node has.
const LOOK_AGAIN: Duration = Duration::from_secs(3600);

/// The key of the [`OffloadRow`] in [`Table::Meta`].
const KEY: &[u8] = b"offload";

/// The progress of offloading: the value of the row at [`KEY`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct OffloadRow {
    /// The layout version that this progress belongs to.
    #[serde(rename = "v")]
    version: u64,
    /// The oldest version in force when this progress began. When it retires, the node gives up more partitions.
    #[serde(rename = "o", default)]
    oldest: u64,
    /// When a pass over everything last ended with nothing left.
    #[serde(rename = "e")]
    ended: Option<Timestamp>,
    /// The reference up to which the current pass has come.
    #[serde(rename = "a", with = "serde_bytes")]
    after: Vec<u8>,
    /// References that had to stay in the current pass.
    #[serde(rename = "k")]
    kept: u64,
    #[serde(rename = "h", default)]
    handed: Progress,
    /// The number of rows that only this node has and that cannot be handed over, and when they were counted.
    #[serde(rename = "u", default)]
    unconfirmed: Option<(u64, Timestamp)>,
    /// The newest layout version for which this node had nothing to offload while no other version was in force.
    #[serde(rename = "s", default)]
    settled: u64,
    /// Whether the operator wants the unconfirmed rows handed over after all.
    #[serde(rename = "r", default)]
    restore: bool,
}

/// Hands over and removes rows for one time slice.
pub(super) async fn run(cx: Cx, view: &View) -> Result<Verdict, PeerError> {
    let version = view.ring.version();
    // Without a layout, no other node holds anything.
    if version == 0 || view.recovering {
        return Ok(Verdict::Done);
    }
    // Offloading would drop the data of held rows, which the operator may still publish.
    if held::count_rows(cx, view).await? > 0 {
        return Ok(Verdict::Done);
    }
    let mut row = load(cx, view).await?;
    let oldest = view.ring.oldest();
    if (row.version, row.oldest) != (version, oldest) {
        let restore = row.restore && row.version == version;
        row =
            OffloadRow { version, oldest, restore, settled: row.settled, ..OffloadRow::default() };
    }
    let strange = strange(view);
    // Rows also arrive after the end: from requests that began under an older layout, and from detached calls.
    let clean = is_clean(cx, view, &strange).await?;
    let settled = clean && oldest == version;
    if clean && row.ended.is_some() && settled == (row.settled == version) {
        return Ok(Verdict::Done);
    }
    if let Some((rows, at)) = row.unconfirmed
        && !row.restore
        && cx.now().wall < at.after(LOOK_AGAIN)
    {
        return Ok(Verdict::Kept { rows });
    }
    row.ended = None;
    let slice = Slice::begin(cx, view);
    let mut verdict = hand_over(cx, view, slice, &mut row).await;
    if verdict == Ok(Verdict::Done) && !clean {
        let strange: Vec<Range> = strange.into_iter().map(keys).collect();
        verdict = walk(cx, view, slice, &strange, &mut row).await;
    }
    if verdict == Ok(Verdict::Done) {
        if row.handed.damaged > 0 {
            repair::report_lost(cx, view, row.handed.damaged).await?;
        }
        (row.handed, row.ended) = (Progress::default(), Some(cx.now().wall));
        row.restore = false;
        row.settled = if settled { version } else { row.settled };
    }
    save(cx, view, &row).await?;
    verdict
}

/// Publishes the rows that may have been deleted elsewhere, or makes the next run hand them over. Returns false if there are none.
pub async fn restore(cx: Cx, view: &View) -> Result<bool, PeerError> {
    let published = held::publish_rows(cx, view).await?;
    let mut row = load(cx, view).await?;
    if published == 0 && row.unconfirmed.is_none() {
        return Ok(false);
    }
    if row.version != view.ring.version() {
        row = OffloadRow {
            version: view.ring.version(),
            settled: row.settled,
            ..OffloadRow::default()
        };
    }
    (row.restore, row.ended) = (true, None);
    save(cx, view, &row).await?;
    Ok(true)
}

/// Hands rows over to their present holders. Done once these have all of them.
async fn hand_over(
    cx: Cx,
    view: &View,
    slice: Slice,
    row: &mut OffloadRow,
) -> Result<Verdict, PeerError> {
    let forced = view.ring.forced() > row.settled;
    let compared = sync::compared(cx, view).await?;
    let hand_over = HandOver { cx, view, slice, forced, restore: row.restore, compared };
    if !hand_over.run(&mut row.handed).await? {
        return Ok(Verdict::Paused);
    }
    let (waiting, rows) = (row.handed.waiting, row.handed.unconfirmed);
    row.unconfirmed = (rows > 0).then_some((rows, cx.now().wall));
    if waiting == 0 && rows == 0 {
        return Ok(Verdict::Done);
    }
    row.handed = Progress::default();
    if rows > 0 {
        log::warn!(
            "offload: keeping {rows} objects, uploads and block references that exist on this node only: written during a network partition, or lost or deleted elsewhere since"
        );
    }
    if waiting > 0 {
        log::info!("offload: keeping {waiting} rows until enough of their new nodes have them");
        return Ok(Verdict::Failed);
    }
    Ok(Verdict::Kept { rows })
}

/// Removes all rows at positions that this node does not hold, references last.
async fn walk(
    cx: Cx,
    view: &View,
    slice: Slice,
    strange: &[Range],
    row: &mut OffloadRow,
) -> Result<Verdict, PeerError> {
    for table in ROWS {
        for (first, until) in strange {
            if !forget(cx, view, slice, table, first.clone(), until.clone()).await? {
                return Ok(Verdict::Paused);
            }
        }
    }
    references(cx, view, slice, strange, row).await
}

pub(super) async fn offloaded(cx: Cx, view: &View) -> Result<Offloaded, PeerError> {
    let row = load(cx, view).await?;
    let has_handed_over = row.ended.is_some() || row.handed.is_over();
    let handed_over = if has_handed_over { row.oldest } else { 0 };
    Ok(Offloaded { handed_over, settled: row.settled })
}

/// The newest layout version for which this node had nothing to offload while no other version was in force.
pub(super) async fn settled(cx: Cx, view: &View) -> Result<u64, PeerError> {
    Ok(load(cx, view).await?.settled)
}

/// The first key, and the first key after the range.
type Range = (Vec<u8>, Option<Vec<u8>>);

/// The ranges of positions that this node does not hold, both ends inclusive.
fn strange(view: &View) -> Vec<(Position, Position)> {
    let mut ranges: Vec<(Position, Position)> = Vec::new();
    for (first, last) in view.ring.partitions() {
        if view.ring.holds(view.node, first) {
            continue;
        }
        match ranges.last_mut() {
            Some((_, end)) if end.0.checked_add(1) == Some(first.0) => *end = last,
            Some(_) | None => ranges.push((first, last)),
        }
    }
    ranges
}

pub(super) fn keys((first, last): (Position, Position)) -> Range {
    let bytes = |position: u16| position.to_be_bytes().to_vec();
    (bytes(first.0), last.0.checked_add(1).map(bytes))
}

/// Whether this node has no rows at these positions. Reads only a few fingerprints.
async fn is_clean(
    cx: Cx,
    view: &View,
    strange: &[(Position, Position)],
) -> Result<bool, PeerError> {
    for some in strange.chunks(RANGES) {
        let of = |table: Table| some.iter().map(move |(first, last)| (table, *first, *last));
        let question = Question::Positions(SHARDED.into_iter().flat_map(of).collect());
        let answer = quorum::read_local(cx, view, Read::Compare(question)).await?;
        let fingerprints = answer.into_compared().fingerprints();
        let fingerprints = fingerprints.expect("the node answers what it was asked");
        if fingerprints.iter().any(|each| *each != Fingerprint::default()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Removes a range of rows. Returns false if the time slice ends first.
async fn forget(
    cx: Cx,
    view: &View,
    slice: Slice,
    table: Table,
    mut from: Vec<u8>,
    until: Option<Vec<u8>>,
) -> Result<bool, PeerError> {
    loop {
        let began = cx.now().mono;
        let page = scan_local(cx, view, table, from, until.clone(), PAGE).await?;
        if !page.rows.is_empty() {
            let keys = page.rows.into_iter().map(|(key, _)| Op::Forget { table, key });
            commit_local(cx, view, keys.collect()).await?;
        }
        let Some(next) = page.next else { return Ok(true) };
        if slice.is_over(cx) {
            return Ok(false);
        }
        from = next;
        slice.rest(cx, Work::Upkeep, began).await;
    }
}

/// Continues the pass over references.
async fn references(
    cx: Cx,
    view: &View,
    slice: Slice,
    strange: &[Range],
    row: &mut OffloadRow,
) -> Result<Verdict, PeerError> {
    for (first, until) in strange {
        if until.as_ref().is_some_and(|until| *until <= row.after) {
            continue;
        }
        let mut from = first.clone().max(row.after.clone());
        loop {
            let began = cx.now().mono;
            let page = scan_local(cx, view, Table::BlockRef, from, until.clone(), PAGE).await?;
            let next = page.next.clone();
            row.kept += let_go(cx, view, page).await?;
            let Some(next) = next else { break };
            row.after.clone_from(&next);
            if slice.is_over(cx) {
                return Ok(Verdict::Paused);
            }
            from = next;
            slice.rest(cx, Work::Upkeep, began).await;
        }
    }
    let kept = std::mem::take(&mut row.kept);
    row.after.clear();
    if kept > 0 {
        log::info!("offload: keeping {kept} references until the new nodes have their blocks");
        return Ok(Verdict::Failed);
    }
    row.ended = Some(cx.now().wall);
    Ok(Verdict::Done)
}

/// A block of a page, with the answers of its holders.
#[derive(Default)]
struct Strange {
    /// The keys of its references.
    rows: Vec<Vec<u8>>,
    /// Holders that need the block.
    needed: usize,
    /// Holders that need the block and have its file.
    held: usize,
    unknown: bool,
}

impl Strange {
    /// Whether no holder depends on this copy. By now, the holders have the references: if none needs the block, its
    /// references have been dropped.
    fn may_go(&self) -> bool {
        !self.unknown && self.held == self.needed
    }
}

/// Removes the references of a page whose blocks are on all holders that need them. Returns how many references had to
/// stay.
async fn let_go(cx: Cx, view: &View, page: Page) -> Result<u64, PeerError> {
    let mut blocks: BTreeMap<Hash, Strange> = BTreeMap::new();
    for (row_key, _) in page.rows {
        let hash = row_key.get(..32).and_then(Hash::from_slice);
        let hash = hash.ok_or_else(|| damaged(Table::BlockRef, &row_key))?;
        blocks.entry(hash).or_default().rows.push(row_key);
    }
    ask_holders(cx, view, &mut blocks).await;
    let (gone, kept): (Vec<_>, Vec<_>) = blocks.into_values().partition(Strange::may_go);
    let keys = gone.into_iter().flat_map(|block| block.rows);
    let ops: Vec<Op> = keys.map(|key| Op::Forget { table: Table::BlockRef, key }).collect();
    if !ops.is_empty() {
        commit_local(cx, view, ops).await?;
    }
    Ok(kept.into_iter().map(|block| block.rows.len() as u64).sum())
}

/// Asks each holder once about all its blocks.
async fn ask_holders(cx: Cx, view: &View, blocks: &mut BTreeMap<Hash, Strange>) {
    let mut by_holder: BTreeMap<NodeId, Vec<Hash>> = BTreeMap::new();
    for hash in blocks.keys() {
        for holder in view.ring.holders(Position::of_block(*hash)) {
            by_holder.entry(holder).or_default().push(*hash);
        }
    }
    for (holder, hashes) in by_holder {
        if let Err(error) = ask(cx, holder, &hashes, blocks).await {
            log::debug!("offload: cannot compare blocks with {holder:?}: {error}");
            for hash in &hashes {
                blocks.get_mut(hash).expect("made from the same blocks").unknown = true;
            }
        }
    }
}

/// Asks a holder which of the blocks it needs, and which of these it stores.
async fn ask(
    cx: Cx,
    node: NodeId,
    hashes: &[Hash],
    blocks: &mut BTreeMap<Hash, Strange>,
) -> Result<(), PeerError> {
    let counts = hashes.iter().map(|hash| (Table::BlockCount, key::block_count(*hash)));
    let rows = cx.read(node, Read::Get(counts.collect()));
    let held = cx.holds(node, hashes.to_vec());
    let (rows, held) = flow::join(rows, held).await;
    let (rows, held) = (rows?.into_values(), held?);
    if rows.len() != hashes.len() || held.len() != hashes.len() {
        return Err(PeerError::Malformed);
    }
    for (hash, (count, held)) in hashes.iter().zip(rows.into_iter().zip(held)) {
        let count = count.map(|value| table::decode(Table::BlockCount, &value));
        let count: Option<BlockCountRow> = count.transpose().map_err(PeerError::Store)?;
        let needed = count.is_some_and(|row| row.refs > 0);
        let block = blocks.get_mut(hash).expect("made from the same blocks");
        block.needed += usize::from(needed);
        block.held += usize::from(needed && held);
    }
    Ok(())
}

async fn load(cx: Cx, view: &View) -> Result<OffloadRow, PeerError> {
    let mut values = quorum::get_local(cx, view, vec![(Table::Meta, KEY.to_vec())]).await?;
    let Some(value) = values.pop().flatten() else { return Ok(OffloadRow::default()) };
    Ok(table::decode(Table::Meta, &value).unwrap_or_else(|error| {
        log::warn!("offload: cannot read the saved progress, starting over: {error}");
        OffloadRow::default()
    }))
}

async fn save(cx: Cx, view: &View, row: &OffloadRow) -> Result<(), PeerError> {
    let (key, value) = (KEY.to_vec(), table::encode(row));
    commit_local(cx, view, vec![Op::Merge { table: Table::Meta, key, value, inline: None }]).await
}
