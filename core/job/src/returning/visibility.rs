//! Finds out what clients would get if this node merged an object's row into the present holders.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::{BucketId, NodeId};
use mews_cluster::{effect::PeerError, quorum::FULL_COPY_PAGE, task::Cx};
use mews_domain::bucket::name::build_new_name;
use mews_store::{
    Read, Rows, Table,
    digest::FULL_COPY_TABLES,
    table::{
        self,
        access::{AliasRow, BucketRow},
        key,
        merge::Row,
        object::ObjectRow,
        upload::IntentRow,
    },
};

use crate::rows::{get_row, parse_position};

/// Why a publication would not make a held object readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The holders have later contents at its key.
    Replaced,
    /// The holders have a later deletion at its key.
    Deleted,
    BucketDeleted,
    /// The bucket has moved to other shards without this object.
    BucketResharded,
    /// The holders have dropped its data, and accept none under that ID.
    DataDropped,
}

/// What becomes of an object's row if the holders merge it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// Clients get it under its bucket's name, or it has no contents.
    Returns,
    /// Clients get it, but another bucket has taken a name of its bucket.
    ReturnsRenamed,
    /// Clients do not get it under its bucket's name, but the same contents.
    Present,
    Blocked(Obstacle),
}

#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub fate: Fate,
    /// The later write that the holders have at the same key.
    pub successor: Option<ObjectRow>,
}

/// A bucket as it is once this node and the holders have merged their rows.
struct MergedBucket {
    row: BucketRow,
    /// The holders' row, or else the local one.
    theirs: BucketRow,
    has_lost_name: bool,
    /// The live bucket in which clients look for its objects.
    named: Option<(BucketId, BucketRow)>,
}

/// A row with contents, in a bucket that this node knows.
struct Candidate<'a> {
    /// Its index among the examined rows.
    at: usize,
    row_key: Vec<u8>,
    row: ObjectRow,
    bucket: &'a MergedBucket,
    shard: u16,
    key: Vec<u8>,
}

impl Candidate<'_> {
    fn find_successor(&self, theirs: Option<ObjectRow>) -> Option<ObjectRow> {
        let Self { row, .. } = self;
        theirs.filter(|it| it.write_order() > row.write_order() && it.version != row.version)
    }

    fn find_obstacle(&self, successor: Option<&ObjectRow>) -> Option<Obstacle> {
        // A copy in a new shard is part of a move in progress, which relies on it.
        let reshard = self.bucket.theirs.reshard.as_ref();
        let is_left_behind =
            reshard.is_some_and(|it| self.shard < it.first_shard && it.frozen.covers(&self.key));
        if self.bucket.row.deleted {
            Some(Obstacle::BucketDeleted)
        } else if is_left_behind {
            Some(Obstacle::BucketResharded)
        } else if successor?.content.meta().is_some() {
            Some(Obstacle::Replaced)
        } else {
            Some(Obstacle::Deleted)
        }
    }

    /// The keys at which clients would find the same contents.
    fn list_named_keys(&self) -> Vec<Vec<u8>> {
        let Some((id, bucket)) = &self.bucket.named else { return Vec::new() };
        let current = key::object(*id, bucket.shard_of(&self.key), &self.key);
        vec![key::version(&current, Some(self.row.version)), key::version(&current, None), current]
    }

    fn has_contents_of(&self, other: &ObjectRow) -> bool {
        let both = self.row.content.meta().zip(other.content.meta());
        both.is_some_and(|(ours, theirs)| (ours.size, &ours.etag) == (theirs.size, &theirs.etag))
    }

    fn find_intent_key(&self) -> Option<Vec<u8>> {
        Some(key::intent(key::position_of(&self.row_key)?, self.row.content.data_id()?))
    }
}

/// The fate of each of these rows of [`Table::Object`]. Fails if too few holders answer.
pub(crate) async fn examine_rows(
    cx: &Cx,
    rows: &[(&[u8], ObjectRow)],
) -> Result<Vec<Finding>, PeerError> {
    let with_contents = rows.iter().filter(|(_, row)| row.content.meta().is_some());
    let ids = with_contents.filter_map(|(row_key, _)| key::bucket_of(row_key)).collect();
    let buckets = merge_buckets(cx, ids).await?;
    let candidates = list_candidates(rows, &buckets);

    let keys = candidates.iter().map(|candidate| candidate.row_key.clone()).collect();
    let theirs = read_at_holders::<ObjectRow>(cx, keys).await?;
    let keys = candidates.iter().filter_map(Candidate::find_intent_key).collect();
    let intents = read_at_holders::<IntentRow>(cx, keys).await?;
    let mut findings = vec![Finding { fate: Fate::Returns, successor: None }; rows.len()];
    let mut hidden = Vec::new();
    for candidate in &candidates {
        let successor = candidate.find_successor(theirs.get(&candidate.row_key).cloned());
        let obstacle = candidate.find_obstacle(successor.as_ref());
        if obstacle.is_some() || candidate.bucket.has_lost_name {
            hidden.push(candidate);
        }
        let intent = candidate.find_intent_key().and_then(|key| intents.get(&key));
        let fate = match (obstacle, intent) {
            (Some(obstacle), _) => Fate::Blocked(obstacle),
            (None, Some(IntentRow::Dropped)) => Fate::Blocked(Obstacle::DataDropped),
            (None, _) if candidate.bucket.has_lost_name => Fate::ReturnsRenamed,
            (None, _) => Fate::Returns,
        };
        findings[candidate.at] = Finding { fate, successor };
    }

    let keys = hidden.iter().flat_map(|candidate| candidate.list_named_keys()).collect();
    let named = read_at_holders::<ObjectRow>(cx, keys).await?;
    for candidate in hidden {
        let keys = candidate.list_named_keys();
        if keys.iter().filter_map(|key| named.get(key)).any(|it| candidate.has_contents_of(it)) {
            findings[candidate.at].fate = Fate::Present;
        }
    }
    Ok(findings)
}

fn list_candidates<'a>(
    rows: &[(&[u8], ObjectRow)],
    buckets: &'a BTreeMap<BucketId, MergedBucket>,
) -> Vec<Candidate<'a>> {
    let candidates = rows.iter().enumerate().filter_map(|(at, (row_key, row))| {
        row.content.meta()?;
        let bucket = buckets.get(&key::bucket_of(row_key)?)?;
        let (shard, key) = key::parse_shard_and_key(Table::Object, row_key)?;
        // A current version shares the fate of the row that keeps it.
        let version = row.to_version_row(row_key, false);
        let (row_key, row) = version.unwrap_or_else(|| (row_key.to_vec(), row.clone()));
        Some(Candidate { at, row_key, row, bucket, shard, key })
    });
    candidates.collect()
}

/// Leaves out the buckets of which this node has no row.
async fn merge_buckets(
    cx: &Cx,
    ids: BTreeSet<BucketId>,
) -> Result<BTreeMap<BucketId, MergedBucket>, PeerError> {
    let mut buckets = BTreeMap::new();
    for id in ids {
        let Some(ours) = get_row::<BucketRow>(cx, Table::Bucket, &id.0).await? else { continue };
        let theirs = read_one::<BucketRow>(cx, &id.0).await?.unwrap_or_else(|| ours.clone());
        let row = ours.merge(theirs.clone());
        let lost_name = find_lost_name(id, &row);
        let named = match lost_name {
            Some(name) => resolve_name(cx, Some(name)).await?,
            None if row.deleted => resolve_name(cx, row.find_last_name()).await?,
            None => Some((id, theirs.clone())),
        };
        let has_lost_name = lost_name.is_some();
        buckets.insert(id, MergedBucket { row, theirs, has_lost_name, named });
    }
    Ok(buckets)
}

/// The name that a hand-over has replaced, while the bucket still has the replacement.
fn find_lost_name(id: BucketId, row: &BucketRow) -> Option<&str> {
    let is_used = |name: &str| row.aliases.get(name).is_some_and(|used| used.value);
    let mut names = row.aliases.keys().map(String::as_str);
    names.find(|name| !is_used(name) && is_used(&build_new_name(name, id)))
}

/// The live bucket that has this name at the holders.
async fn resolve_name(
    cx: &Cx,
    name: Option<&str>,
) -> Result<Option<(BucketId, BucketRow)>, PeerError> {
    let Some(name) = name else { return Ok(None) };
    let alias = read_one::<AliasRow>(cx, name.as_bytes()).await?;
    let Some(id) = alias.and_then(|alias| alias.bucket.value) else { return Ok(None) };
    let row = read_one::<BucketRow>(cx, &id.0).await?;
    Ok(row.filter(|row| !row.deleted).map(|row| (id, row)))
}

/// [`read_at_holders`] for one key.
pub(crate) async fn read_one<R: Row>(cx: &Cx, row_key: &[u8]) -> Result<Option<R>, PeerError> {
    Ok(read_at_holders(cx, vec![row_key.to_vec()]).await?.remove(row_key))
}

/// The merged rows that the present holders have at these keys. A damaged row counts as absent.
///
/// The usual reads of full copies do not serve here: if one storage node is left, they read the
/// copy of this node, even if it has no role.
pub(crate) async fn read_at_holders<R: Row>(
    cx: &Cx,
    keys: Vec<Vec<u8>>,
) -> Result<BTreeMap<Vec<u8>, R>, PeerError> {
    let mut rows = BTreeMap::new();
    for keys in keys.chunks(FULL_COPY_PAGE) {
        for (row_key, value) in read_copies(cx, R::TABLE, keys).await? {
            let Ok(mut row) = table::decode::<R>(R::TABLE, &value) else { continue };
            if let Some(other) = rows.remove(&row_key) {
                row = row.merge(other);
            }
            rows.insert(row_key, row);
        }
    }
    Ok(rows)
}

/// Each holder's copy of each row. Fails unless a read quorum answers for each key.
async fn read_copies(cx: &Cx, table: Table, keys: &[Vec<u8>]) -> Result<Rows, PeerError> {
    let view = cx.view();
    let mut lacking = Vec::new();
    let mut questions: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (at, row_key) in keys.iter().enumerate() {
        let replicas = if FULL_COPY_TABLES.contains(&table) {
            view.ring.full_copy()
        } else {
            view.ring.replicas(parse_position(table, row_key)?)
        };
        lacking.push(replicas.sync_quorum());
        for node in replicas.nodes.iter().filter(|node| view.is_up(**node)) {
            questions.entry(*node).or_default().push(at);
        }
    }
    if view.recovering {
        questions.remove(&view.node);
    }
    let calls = questions.into_iter().map(|(node, asked)| {
        let read = Read::Get(asked.iter().map(|at| (table, keys[*at].clone())).collect());
        (node, asked, cx.read(node, read))
    });
    let mut copies = Rows::new();
    for (node, asked, call) in calls.collect::<Vec<_>>() {
        match call.await {
            Ok(answer) => {
                for (at, value) in asked.into_iter().zip(answer.into_values()) {
                    lacking[at] = lacking[at].saturating_sub(1);
                    copies.extend(value.map(|value| (keys[at].clone(), value)));
                }
            }
            Err(error) => log::debug!("cannot read the rows of {node}: {error}"),
        }
    }
    if lacking.iter().any(|answers| *answers > 0) {
        return Err(PeerError::Unreachable);
    }
    Ok(copies)
}
