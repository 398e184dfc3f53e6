//! Finds the objects and versions whose data no reachable node has, in the whole cluster or in one
//! bucket. It changes nothing.
//!
//! It asks the nodes for each block's file. Their lists of failed fetches would miss the blocks
//! that they have not tried yet, and those whose references are lost too.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

use mews_base::id::{BucketId, Hash, NodeId, Position};
use mews_cluster::{effect::PeerError, flow::Window, quorum, task::Cx};
use mews_domain::{
    object::{
        manifest::Manifest,
        slices::{BlockSlices, DataSource},
    },
    pager::{PAGE_ROWS, Pager},
};
use mews_store::{
    Rows, StoreError, Stored, Table,
    table::{
        self,
        access::BucketRow,
        key::{self, RowRange},
        object::{Content, ObjectRow},
    },
};

use crate::{
    file_presence::ask_for_files,
    rows::{get_value, malformed_key, parse_position},
    version_name::{VersionName, name_version, name_without_bucket},
};

/// A call begins no further page after this time, so that it delays no layout change.
const CALL_TIME: Duration = Duration::from_secs(2);

/// Each check waits for some round trips, and holds a page of a block list.
const CHECKS_IN_FLIGHT: usize = 16;

/// What is missing of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Blocks,
    /// The list of its blocks or parts.
    List,
    /// The row of its bucket, without which no request finds the object.
    Bucket,
}

/// The result of one call. It has at most two pages of objects.
#[derive(Debug, Default)]
pub struct LostPage {
    pub objects: Vec<(VersionName, Loss)>,
    /// The number of objects and versions that were checked.
    pub checked: u64,
    /// Some rows came from fewer replicas than a read quorum.
    pub lacks_quorum: bool,
    /// Some lost rows belong to no bucket that this node knows.
    pub has_unnamed: bool,
    /// Why some rows could not be read or checked at all.
    pub error: Option<PeerError>,
    /// Connected nodes that have not answered a question about blocks.
    pub failed_nodes: BTreeSet<NodeId>,
    /// The key at which the next call continues.
    pub next: Option<Vec<u8>>,
}

/// The rows of objects that a search checks: disjoint ranges in the order of their keys, each with
/// a position whose replicas have it.
pub struct SearchArea(Vec<(Position, RowRange)>);

impl SearchArea {
    /// All rows, including those whose bucket is unknown.
    pub fn of_cluster(cx: &Cx) -> Self {
        let partitions = cx.view().ring.partitions();
        Self(partitions.map(|partition| (partition.0, key::partition_range(partition))).collect())
    }

    /// The objects and versions of one bucket whose keys begin with `prefix`.
    pub fn of_bucket(id: BucketId, bucket: &BucketRow, prefix: &[u8]) -> Self {
        let mut ranges = Vec::new();
        for shard in bucket.all_shards() {
            let position = Position::of_shard(id, shard);
            let of_shard = key::object_ranges(id, shard, prefix);
            ranges.extend(of_shard.map(|range| (position, range)));
        }
        ranges.sort();
        Self(ranges)
    }
}

/// Checks the rows of `area` from the key `from` on, for about `CALL_TIME`.
pub async fn list_lost(
    cx: &Cx,
    area: SearchArea,
    mut from: Vec<u8>,
) -> Result<LostPage, PeerError> {
    let began = cx.now().mono;
    let mut found = LostPage::default();
    let by_quorum = cx.for_deletion();
    let by_nearest = cx.for_stale_reads();
    for (position, (start, until)) in area.0 {
        from = from.max(start);
        while until.as_ref().is_none_or(|until| from < *until) {
            let read_page = |cx| {
                let range = (from.clone(), until.clone());
                Pager::quorum(cx, position, Table::Object, range).first_page()
            };
            let (page, best) = match read_page(&by_quorum).await {
                Ok(page) => (Ok(page), &by_quorum),
                Err(_) => (read_page(&by_nearest).await, &by_nearest),
            };
            let next = match page {
                Ok(page) => {
                    found.lacks_quorum |= std::ptr::eq(best, &by_nearest);
                    check_rows([&by_nearest, best], page.rows, &mut found).await?;
                    page.next
                }
                Err(error) => {
                    found.error = Some(error);
                    None
                }
            };
            let Some(next) = next.or_else(|| until.clone()) else { return Ok(found) };
            from = next;
            if found.objects.len() >= PAGE_ROWS || cx.now().mono.since(began) >= CALL_TIME {
                return Ok(LostPage { next: Some(from), ..found });
            }
        }
    }
    Ok(found)
}

/// `views`: one that reads from the nearest replica, and the best that works.
async fn check_rows(views: [&Cx; 2], rows: Rows, found: &mut LostPage) -> Result<(), PeerError> {
    let mut window = Window::new(CHECKS_IN_FLIGHT);
    let mut results = Vec::new();
    for (row_key, value) in rows {
        if window.is_full() {
            results.extend(window.next().await);
        }
        window.push(async move {
            let mut failed_nodes = BTreeSet::new();
            let checked = check_row(views, &row_key, &value, &mut failed_nodes).await;
            (row_key, checked, failed_nodes)
        });
    }
    while let Some(result) = window.next().await {
        results.push(result);
    }
    let mut known_buckets = BTreeMap::new();
    for (row_key, checked, failed_nodes) in results {
        found.failed_nodes.extend(failed_nodes);
        let loss = match checked {
            Ok(Verdict::NoObject) => continue,
            Ok(Verdict::Complete) => None,
            Ok(Verdict::Lost(loss)) => Some(loss),
            Err(error) => {
                found.error = Some(error);
                continue;
            }
        };
        let bucket = key::bucket_of(&row_key);
        let bucket = bucket.ok_or_else(|| malformed_key(Table::Object, &row_key))?;
        let has_bucket = match known_buckets.entry(bucket) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(has_bucket_row(views[1], bucket).await),
        };
        match (has_bucket, loss) {
            (Ok(true), None) => found.checked += 1,
            (Ok(true), Some(loss)) => {
                let name = name_version(views[1], Table::Object, &row_key).await?;
                found.has_unnamed |= name.is_none();
                found.checked += u64::from(name.is_some());
                found.objects.extend(name.map(|name| (name, loss)));
            }
            (Ok(false), _) => {
                found.checked += 1;
                found.objects.push((name_without_bucket(bucket, &row_key)?, Loss::Bucket));
            }
            (Err(error), _) => found.error = Some(error.clone()),
        }
    }
    Ok(())
}

/// Whether the bucket has a row, even a deleted one. This node may lag, so only a quorum proves
/// that it has none.
async fn has_bucket_row(cx: &Cx, bucket: BucketId) -> Result<bool, PeerError> {
    if get_value(cx, Table::Bucket, &bucket.0).await?.is_some() {
        return Ok(true);
    }
    let keys = vec![(Table::Bucket, bucket.0.to_vec())];
    let values = quorum::get_confirmed(&cx.for_deletion(), keys).await?;
    Ok(values.iter().any(Option::is_some))
}

enum Verdict {
    NoObject,
    Complete,
    Lost(Loss),
}

async fn check_row(
    [nearest, best]: [&Cx; 2],
    row_key: &[u8],
    value: &Stored,
    failed_nodes: &mut BTreeSet<NodeId>,
) -> Result<Verdict, PeerError> {
    let row: ObjectRow = table::decode(Table::Object, value)?;
    if !key::is_version(row_key) && row.slot.is_some() {
        // The row that keeps this version is checked.
        return Ok(Verdict::NoObject);
    }
    let (size, source) = match &row.content {
        Content::Deleted | Content::Marker => return Ok(Verdict::NoObject),
        Content::Inline(_) => return Ok(Verdict::Complete),
        Content::Blocks(meta, data) => (meta.size, DataSource::Blocks(*data, None)),
        Content::Parts(meta, parts) => (meta.size, DataSource::Parts(Manifest::new(meta, parts))),
    };
    let position = parse_position(Table::Object, row_key)?;
    let slices = || BlockSlices::new(position, &source, size, 0..size, &[]);
    // One replica's lists usually prove the object complete, which saves the round trips to a
    // quorum.
    if let Ok(None) = find_loss(nearest, slices(), failed_nodes).await {
        return Ok(Verdict::Complete);
    }
    let Some(loss) = find_loss(best, slices(), failed_nodes).await? else {
        return Ok(Verdict::Complete);
    };
    // A client may have replaced the object meanwhile.
    let range = (row_key.to_vec(), Some(key::successor(row_key)));
    let again = Pager::quorum(best, position, Table::Object, range).first_page().await?;
    let again = again.rows.into_iter().next().map(|(_, value)| value);
    let again = table::decode_optional::<ObjectRow>(Table::Object, again)?;
    let is_same = again.is_some_and(|it| it.version == row.version && it.content.meta().is_some());
    Ok(if is_same { Verdict::Lost(loss) } else { Verdict::NoObject })
}

async fn find_loss(
    cx: &Cx,
    mut slices: BlockSlices,
    failed_nodes: &mut BTreeSet<NodeId>,
) -> Result<Option<Loss>, PeerError> {
    loop {
        let mut blocks = Vec::new();
        while blocks.len() < PAGE_ROWS {
            match slices.next(cx).await {
                Ok(Some(slice)) => blocks.push(slice.block),
                Ok(None) => break,
                Err(PeerError::Store(StoreError::Damaged { .. })) => return Ok(Some(Loss::List)),
                // Without a quorum, a list counts as lost if no connected node has it, like a
                // block.
                Err(PeerError::Unreachable) if cx.view().has_stale_reads() => {
                    return Ok(Some(Loss::List));
                }
                Err(error) => return Err(error),
            }
        }
        if blocks.is_empty() {
            return Ok(None);
        }
        if !find_files(cx, blocks, failed_nodes).await {
            return Ok(Some(Loss::Blocks));
        }
    }
}

/// Whether each block has a file on a connected node. Asks its holders first, and then all others,
/// as a fetch does.
pub async fn find_files(
    cx: &Cx,
    mut missing: Vec<Hash>,
    failed_nodes: &mut BTreeSet<NodeId>,
) -> bool {
    let view = cx.view();
    let mut nodes = vec![view.node];
    nodes.extend(view.peers.iter().filter(|(_, peer)| peer.up).map(|(node, _)| *node));
    let turns: Vec<(NodeId, bool)> =
        [true, false].iter().flat_map(|turn| nodes.iter().map(|node| (*node, *turn))).collect();
    for (node, as_holder) in turns {
        let is_turn = |block: &Hash| {
            view.ring.sources(Position::of_block(*block)).contains(&node) == as_holder
        };
        let asked: Vec<Hash> = missing.iter().copied().filter(is_turn).collect();
        if asked.is_empty() {
            continue;
        }
        match ask_for_files(cx, node, &asked).await {
            Ok(has_files) => {
                failed_nodes.extend(has_files.contains(&None).then_some(node));
                let has_files = asked
                    .into_iter()
                    .zip(has_files)
                    .filter(|(_, has_file)| *has_file == Some(true));
                let has_files: BTreeSet<Hash> = has_files.map(|(block, _)| block).collect();
                missing.retain(|block| !has_files.contains(block));
            }
            Err(error) => {
                log::debug!("cannot ask node {node} for its blocks: {error}");
                failed_nodes.insert(node);
            }
        }
    }
    missing.is_empty()
}
