//! Reads a page of a bucket's keys, with their tombstones, from all snapshots, all present replicas
//! and each trash.
//!
//! The page ends where the first truncated list ends. So each source has answered for each of its
//! keys, and its memory does not depend on the size of the bucket.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use mews_base::{
    id::{BucketId, NodeId, Position, VersionId},
    sort,
    time::Timestamp,
};
use mews_cluster::{
    effect::PeerError,
    flow::{self, BoxFuture, join_all},
    task::Cx,
    view::View,
};
use mews_daemon::snapshots::format_name;
use mews_domain::{
    index::ListKind,
    undo::{
        rule::{KeyRecord, Origin, Sighting},
        source::SnapshotSource,
        trash::TrashOrigin,
    },
};
use mews_store::{
    Answer, ListEntry, ListQuery, ListStart, Listing, Read, Table,
    table::{
        self,
        access::BucketRow,
        key,
        object::{Content, Meta, ObjectRow},
    },
    trash::{NEWEST_ENTRIES, TrashEntry, TrashPage, TrashQuery},
};

use super::{
    bucket::UndoSource,
    coverage::has_quorums,
    equal_pages::{ListAnswer, ListSource, read_pages},
    gaps::{TrashSource, find_horizon},
    period::Period,
    snapshots::Offers,
};
use crate::error::AdminError;

/// The rows of all lists of a page together: some megabytes.
const PAGE_ROWS: usize = 16_384;

/// The rows of one list. The greatest is that of a listing of S3.
const LIST_ROWS: (usize, usize) = (32, 1000);

/// The bytes per second that a line needs for each row of a page. Rows of 300 bytes then arrive
/// within three seconds.
const RATE_PER_ROW: u64 = 100;

pub(super) struct KeyPage {
    /// In the order of their keys.
    pub records: Vec<KeyRecord>,
    /// `None` on the last page.
    pub last_key: Option<Vec<u8>>,
    /// Those that have answered.
    pub snapshots: Vec<SnapshotSource>,
    /// Those that have answered.
    pub trashes: Vec<TrashSource>,
    pub missing_nodes: BTreeMap<String, String>,
}

/// The list of one source for the old or the new shards.
struct ShardList {
    shards: Range<u16>,
    listing: Listing,
}

/// The lists of one snapshot, after its row of the bucket, unless that is missing or deleted.
type SnapshotPage = (Option<BucketRow>, Vec<ShardList>);

type SourceAnswers<T> = Vec<Result<T, PeerError>>;

/// Builds the reads of one page.
struct ListReader<'a> {
    cx: &'a Cx,
    bucket: BucketId,
    /// See [`UndoSource::list_shard_groups`].
    groups: Vec<Range<u16>>,
    query: ListQuery,
}

pub(super) async fn read_keys(
    cx: &Cx,
    source: &UndoSource,
    offers: Offers,
    period: Period,
    prefix: &[u8],
    after: Option<&[u8]>,
) -> Result<KeyPage, AdminError> {
    let Offers { snapshots: offered, trashes, missing, .. } = offers;
    let reader = ListReader::new(cx, source, offered.len() + trashes.len(), prefix, after);
    let positions = source.list_positions();
    let replicas = list_replicas(cx.view(), &positions);
    let (of_snapshots, of_replicas) = reader.read_sources(&offered, &replicas).await;

    // The replicas whose snapshots and trash have all answered, or can never answer.
    let mut complete_nodes = replicas.clone();
    complete_nodes.retain(|node| !missing.contains_key(&node.to_string()));
    let mut missing_nodes = missing;
    let mut snapshots = Vec::new();
    let mut lists = Vec::new();
    for (snapshot, answer) in offered.into_iter().zip(of_snapshots) {
        match answer {
            Ok((bucket, found)) => {
                let origin = Origin::Snapshot(snapshots.len());
                lists.extend(found.into_iter().map(|list| (origin, list)));
                snapshots.push(SnapshotSource { bucket, ..snapshot });
            }
            Err(error) => {
                if error.is_temporary() {
                    complete_nodes.retain(|node| *node != snapshot.node);
                }
                missing_nodes
                    .insert(snapshot.node.to_string(), describe_failure(&snapshot, &error));
            }
        }
    }
    let mut present_nodes = Vec::new();
    for (node, answer) in replicas.into_iter().zip(of_replicas) {
        match answer {
            Ok(found) => {
                lists.extend(found.into_iter().map(|list| (Origin::Replica, list)));
                present_nodes.push(node);
            }
            Err(error) => log::debug!("an undo cannot list the objects of node {node}: {error}"),
        }
    }
    if !has_quorums(&cx.view().ring, &positions, &present_nodes) {
        return Err(PeerError::Unreachable.into());
    }
    let (records, last_key) = merge_lists(lists)?;
    let mut page = KeyPage { records, last_key, snapshots, trashes: Vec::new(), missing_nodes };
    // After the replicas: a row that leaves one in between is then in its trash.
    let query = TrashQuery::List {
        bucket: source.id,
        prefix: prefix.to_vec(),
        after: after.map(<[u8]>::to_vec),
        through: page.last_key.clone(),
        since: period.since,
        limit: reader.query.limit,
    };
    let silent_nodes = page.add_trashes(cx, trashes, &query, period).await;
    complete_nodes.retain(|node| !silent_nodes.contains(node));
    // Otherwise a timeout would choose an older version, which a repeated undo takes for a later
    // write.
    if !has_quorums(&cx.view().ring, &positions, &complete_nodes) {
        let message = "the snapshots or trash that hold part of this bucket did not respond; check \
                       `mews status`, then retry";
        return Err(AdminError::unavailable(message));
    }
    Ok(page)
}

impl KeyPage {
    /// Returns the nodes that have not answered, but may do so later.
    async fn add_trashes(
        &mut self,
        cx: &Cx,
        offered: Vec<TrashSource>,
        query: &TrashQuery,
        Period { since, until }: Period,
    ) -> Vec<NodeId> {
        let reads =
            offered.iter().map(|trash| list_trash(cx, trash.node, query.clone(), until)).collect();
        let answers = join_all(reads).await;
        let horizon = find_horizon(cx).await;
        let mut silent_nodes = Vec::new();
        for (trash, answer) in offered.into_iter().zip(answers) {
            match answer {
                Ok(listed) => self.add_trash(trash, listed, since..horizon),
                Err(error) => {
                    if error.is_temporary() {
                        silent_nodes.push(trash.node);
                    }
                    let reason = format!("cannot read its trash: {error}");
                    self.missing_nodes.insert(trash.node.to_string(), reason);
                }
            }
        }
        silent_nodes
    }

    /// Skips the versions that were replaced in the `expired` period. They await a sweep, and their
    /// blocks are gone.
    fn add_trash(&mut self, mut trash: TrashSource, listed: TrashPage, expired: Range<Timestamp>) {
        if listed.truncated
            && let Some(last) = listed.entries.last()
            && self.last_key.as_ref().is_none_or(|end| last.key < *end)
        {
            self.last_key = Some(last.key.clone());
        }
        for TrashEntry { key, shard, place, row, successor } in listed.entries {
            // The placeholder for a damaged row, as in a listing.
            let row = table::decode(Table::Object, &row).unwrap_or_else(|_| {
                ObjectRow::new(VersionId::default(), Content::Inline(Meta::default()))
            });
            if row.content.meta().is_some() && successor.is_some_and(|it| expired.contains(&it.at))
            {
                continue;
            }
            let origin = Origin::Trash(TrashOrigin { node: trash.node, place, successor });
            let index = self.records.partition_point(|record| record.key < key);
            if self.records.get(index).is_none_or(|record| record.key != key) {
                self.records.insert(index, KeyRecord { key, ..KeyRecord::default() });
            }
            self.records[index].sightings.push(Sighting { origin, shard, row });
        }
        if let Some(end) = &self.last_key {
            self.records.retain(|record| record.key <= *end);
        }
        trash.complete_since = listed.coverage.complete_since.map(|start| start.max(expired.end));
        trash.earlier = listed.earlier;
        trash.releases = listed.releases;
        trash.rows_evicted_until = trash.rows_evicted_until.max(listed.coverage.evicted_until);
        match table::decode_optional(Table::Bucket, listed.bucket) {
            Ok(bucket) => trash.bucket = bucket,
            Err(error) => log::warn!("undo: skipping a record of a former bucket: {error}"),
        }
        self.trashes.push(trash);
    }
}

/// Of a key with many entries, a trash lists only the ones around the time of the query, and the
/// newest. The last version from before `until` then needs a second query.
fn list_trash(
    cx: &Cx,
    node: NodeId,
    mut query: TrashQuery,
    until: Option<Timestamp>,
) -> BoxFuture<'_, Result<TrashPage, PeerError>> {
    Box::pin(async move {
        let first = query_trash(cx, node, query.clone()).await?;
        let mut keys = first.entries.chunk_by(|one, other| one.key == other.key);
        if let Some(until) = until
            && keys.any(|entries| entries.len() > NEWEST_ENTRIES)
            && let TrashQuery::List { since, .. } = &mut query
        {
            *since = until;
            return Ok(merge_trash_pages(first, query_trash(cx, node, query).await?));
        }
        Ok(first)
    })
}

async fn query_trash(cx: &Cx, node: NodeId, query: TrashQuery) -> Result<TrashPage, PeerError> {
    let answer = cx.read(node, Read::Trash(query)).await?;
    if let Answer::Trash(page) = answer { Ok(page) } else { Err(PeerError::Malformed) }
}

/// Keeps the entries of the keys that both pages cover. The rule does not mind duplicates.
fn merge_trash_pages(mut first: TrashPage, second: TrashPage) -> TrashPage {
    let truncated = [&first, &second].into_iter().filter(|page| page.truncated);
    let end = truncated.filter_map(|page| Some(page.entries.last()?.key.clone())).min();
    first.entries.extend(second.entries);
    sort::by_key(&mut first.entries, |entry| entry.key.clone());
    if let Some(end) = end {
        first.entries.retain(|entry| entry.key <= end);
        first.truncated = true;
    }
    first
}

fn list_replicas(view: &View, positions: &[Position]) -> Vec<NodeId> {
    let nodes = positions.iter().flat_map(|position| view.ring.replicas(*position).nodes);
    nodes.copied().collect::<BTreeSet<_>>().into_iter().collect()
}

fn describe_failure(snapshot: &SnapshotSource, error: &PeerError) -> String {
    let name = format_name(snapshot.id);
    if *error == PeerError::Missing {
        return format!("its snapshot {name} no longer exists");
    }
    format!("cannot read its snapshot {name}: {error}")
}

/// The rows of each list. `slowest_rate` is that of the slowest incoming line, in bytes per second.
/// Each page costs several round trips, so distance alone must not shorten it.
fn choose_limit(slowest_rate: Option<u64>, lists: usize) -> usize {
    let (least, most) = LIST_ROWS;
    let carried = slowest_rate.and_then(|rate| usize::try_from(rate / RATE_PER_ROW).ok());
    let page_rows = carried.map_or(PAGE_ROWS, |rows| rows.min(PAGE_ROWS));
    (page_rows / lists.max(1)).clamp(least, most)
}

impl<'a> ListReader<'a> {
    fn new(
        cx: &'a Cx,
        source: &UndoSource,
        offer_count: usize,
        prefix: &[u8],
        after: Option<&[u8]>,
    ) -> Self {
        let groups = source.list_shard_groups();
        let sources = offer_count + cx.view().ring.storage_nodes();
        let rates = cx.view().peers.values().filter_map(|peer| peer.slow_rates.incoming);
        let limit = choose_limit(rates.min(), sources * groups.len());
        let query = ListQuery {
            prefix: prefix.to_vec(),
            from: after.map_or(ListStart::Start, |key| ListStart::After(key.to_vec())),
            merged: true,
            ..ListKind::Objects.first_page(source.id, limit)
        };
        Self { cx, bucket: source.id, groups, query }
    }

    /// The answers of the snapshots and of the replicas, each in their order.
    async fn read_sources(
        &self,
        snapshots: &[SnapshotSource],
        replicas: &[NodeId],
    ) -> (SourceAnswers<SnapshotPage>, SourceAnswers<Vec<ShardList>>) {
        let sources = snapshots.iter().map(ListSource::Snapshot);
        let mut queries = Vec::new();
        for source in sources.chain(replicas.iter().copied().map(ListSource::Replica)) {
            for shards in &self.groups {
                queries.push((source, self.build_query(source, shards.clone())));
            }
        }
        let row_reads = snapshots.iter().map(|snapshot| self.read_bucket_row(snapshot)).collect();
        let (rows, answers) = flow::join(join_all(row_reads), read_pages(self.cx, &queries)).await;
        let mut answers = answers.into_iter();
        let mut of_snapshots = Vec::new();
        for row in rows {
            let lists = self.take_lists(&mut answers);
            of_snapshots.push(row.and_then(|row| Ok((row, lists?))));
        }
        (of_snapshots, replicas.iter().map(|_| self.take_lists(&mut answers)).collect())
    }

    fn build_query(&self, source: ListSource<'_>, shards: Range<u16>) -> ListQuery {
        let ring = &self.cx.view().ring;
        let is_listed = |shard: &u16| match source {
            ListSource::Snapshot(_) => true,
            ListSource::Replica(node) => {
                ring.replicas(Position::of_shard(self.bucket, *shard)).nodes.contains(&node)
            }
        };
        ListQuery { shards: shards.filter(is_listed).collect(), ..self.query.clone() }
    }

    fn read_bucket_row<'s>(
        &'s self,
        snapshot: &'s SnapshotSource,
    ) -> BoxFuture<'s, Result<Option<BucketRow>, PeerError>> {
        Box::pin(async move {
            let read = Read::Get(vec![(Table::Bucket, self.bucket.0.to_vec())]);
            let Answer::Values(mut values) = snapshot.read(self.cx, read).await? else {
                return Err(PeerError::Malformed);
            };
            let row: Option<BucketRow> =
                table::decode_optional(Table::Bucket, values.pop().flatten())?;
            Ok(row.filter(|row| !row.deleted))
        })
    }

    /// Takes the answers of the next source: one for each group of shards, also if one has failed.
    fn take_lists(
        &self,
        answers: &mut impl Iterator<Item = ListAnswer>,
    ) -> Result<Vec<ShardList>, PeerError> {
        let answers: Vec<_> = answers.take(self.groups.len()).collect();
        let mut lists = Vec::new();
        for (shards, answer) in self.groups.iter().zip(answers) {
            let Answer::Listing(listing) = answer? else { return Err(PeerError::Malformed) };
            lists.push(ShardList { shards: shards.clone(), listing });
        }
        Ok(lists)
    }
}

/// The records of the keys that all lists cover, and the last of these keys if a list has further
/// ones.
fn merge_lists(
    lists: Vec<(Origin, ShardList)>,
) -> Result<(Vec<KeyRecord>, Option<Vec<u8>>), AdminError> {
    let truncated = lists.iter().filter(|(_, list)| list.listing.truncated);
    let last_keys = truncated.filter_map(|(_, list)| list.listing.entries.last());
    let last_key = last_keys.map(ListEntry::key).min().map(<[u8]>::to_vec);
    let mut sightings: BTreeMap<Vec<u8>, Vec<Sighting>> = BTreeMap::new();
    for (origin, ShardList { shards, listing }) in lists {
        for entry in listing.entries {
            let ListEntry::Row { key, value, .. } = entry else { continue };
            if last_key.as_ref().is_some_and(|last| key > *last) {
                break;
            }
            let shard = shards.start + key::shard_of(&key, shards.end - shards.start);
            let row = table::decode(Table::Object, &value)?;
            sightings.entry(key).or_default().push(Sighting { origin, shard, row });
        }
    }
    let to_record = |(key, sightings)| KeyRecord { key, sightings, purges: Vec::new() };
    Ok((sightings.into_iter().map(to_record).collect(), last_key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_lists_or_a_narrow_line_shorten_a_page() {
        // The rate that is assumed for a distant node without a measurement.
        assert_eq!(choose_limit(Some(2_500_000), 12), 1000);
        assert_eq!(choose_limit(Some(125_000), 12), 104);
        assert_eq!(choose_limit(None, 128), 128);
        assert_eq!(choose_limit(Some(1), 12), 32);
    }
}
