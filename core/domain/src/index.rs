//! The index of a bucket, also while it [moves](mews_store::table::reshard) to more shards.

use mews_base::{
    id::{BucketId, Position},
    time::Instant,
};
use mews_cluster::{effect::PeerError, quorum, task::Cx, view::View};
use mews_store::{
    Batch, ListEntry, ListFilter, ListQuery, ListStart, Listing, Op, Read, Table,
    table::{self, access::BucketRow, key, merge::Row, reshard::KeyBound},
};

/// Whether so many shards are too few for the cluster: fewer than two for each storage node.
pub fn is_outgrown(view: &View, shards: u16) -> bool {
    let is_more = view.config.resharding.is_some_and(|config| config.shards > shards);
    is_more && usize::from(shards) < 2 * view.ring.storage_nodes()
}

/// Whether this node may not know of a move: it has lost rows, or had no role when the move was
/// announced.
pub fn may_have_missed_reshard(view: &View) -> bool {
    let lacks_rows = view.recovering || view.complete_version < view.ring.version();
    lacks_rows && is_outgrown(view, view.config.index_shards)
}

/// Whether a move may have frozen keys since the bucket's row was read without one. A move first
/// notifies all nodes, and then waits twice as long as this function allows.
pub fn may_reshard_have_begun(view: &View, read_at: Instant, now: Instant) -> bool {
    may_have_missed_reshard(view)
        || view
            .config
            .resharding
            .is_some_and(|config| now.since(read_at) > config.start_delay() / 2)
}

pub async fn read_local_row(cx: &Cx, id: BucketId) -> Result<Option<BucketRow>, PeerError> {
    let value = quorum::get_local(cx, vec![(Table::Bucket, id.0.to_vec())]).await?.pop();
    let row = value.flatten().map(|value| table::decode(Table::Bucket, &value));
    row.transpose().map_err(PeerError::Store)
}

/// The bucket's row as a read quorum of this old shard knows it, merged with `known`. Every step of
/// a move is on a write quorum of each shard. Also updates the local row if it is outdated.
pub async fn read_row_at_shard(
    cx: &Cx,
    (bucket, known): (BucketId, &BucketRow),
    shard: u16,
) -> Result<BucketRow, PeerError> {
    let read = Read::Get(vec![(Table::Bucket, bucket.0.to_vec())]);
    let answer = quorum::read(cx, Position::of_shard(bucket, shard), read).await?;
    let Some(value) = answer.into_values().pop().flatten() else { return Ok(known.clone()) };
    let row: BucketRow = table::decode(Table::Bucket, &value).map_err(PeerError::Store)?;
    let row = row.merge(known.clone());
    if row.reshard != known.reshard {
        cx.commit(cx.view().node, Batch::new(cx.now().wall, vec![Op::merge(bucket.0, &row)]))
            .detach();
    }
    Ok(row)
}

/// The old shard of a key.
pub fn old_shard(row: &BucketRow, key: &[u8]) -> u16 {
    key::shard_of(key, row.shards)
}

/// The rows that a listing reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListKind {
    Objects,
    Versions,
    Uploads,
}

impl ListKind {
    pub const ALL: [Self; 3] = [Self::Objects, Self::Versions, Self::Uploads];

    pub fn table(self) -> Table {
        if self == Self::Uploads { Table::Upload } else { Table::Object }
    }

    /// The number of a shard in the keys of these rows.
    pub fn shard(self, shard: u16) -> u16 {
        if self == Self::Versions { shard | Position::VERSIONS_FLAG } else { shard }
    }

    /// The first page of a listing of all keys. [`list_page`] chooses its shards.
    pub fn first_page(self, bucket: BucketId, limit: usize) -> ListQuery {
        let (shards, prefix, delimiter) = Default::default();
        let table = self.table();
        let from = ListStart::Start;
        let filter = ListFilter::All;
        ListQuery { table, bucket, shards, prefix, delimiter, from, limit, merged: false, filter }
    }
}

/// One page of a listing, from the shards in which its keys are. During a move, a majority must
/// have confirmed `row` since the request began.
pub async fn list_page(
    cx: &Cx,
    row: &BucketRow,
    kind: ListKind,
    page: ListQuery,
) -> Result<Listing, PeerError> {
    let with_shards = |shards: std::ops::Range<u16>, page| ListQuery {
        shards: shards.map(|shard| kind.shard(shard)).collect(),
        ..page
    };
    match row.reshard.as_ref().map(|reshard| (reshard.new_shards(), &reshard.copied)) {
        None | Some((_, KeyBound::Nothing)) => {
            quorum::list_bucket(cx, with_shards(0..row.shards, page)).await
        }
        Some((new, KeyBound::All)) => quorum::list_bucket(cx, with_shards(new, page)).await,
        Some((new, KeyBound::Through(last))) => {
            let new = with_shards(new, page.clone());
            let old = with_shards(0..row.shards, page);
            Box::pin(list_across_reshard(cx, new, last, old)).await
        }
    }
}

/// A page with the keys up to `last` from the new shards, and later ones from the old shards.
async fn list_across_reshard(
    cx: &Cx,
    new: ListQuery,
    last: &[u8],
    old: ListQuery,
) -> Result<Listing, PeerError> {
    let after = match &old.from {
        ListStart::Start => None,
        ListStart::After(key) | ListStart::AfterUpload(key, _) => Some(key.clone()),
    };
    if after.as_deref() > Some(last) {
        return quorum::list_bucket(cx, old).await;
    }
    let Listing { mut entries, truncated } = quorum::list_bucket(cx, new).await?;
    let all = entries.len();
    entries.retain(|entry| entry.key() <= last);
    if truncated && entries.len() == all {
        return Ok(Listing { entries, truncated });
    }
    let old = ListQuery { from: ListStart::After(last.to_vec()), ..old };
    // The rest of the page skips the common prefix of `last`, which may have only later keys.
    let is_missing = |prefix: &Vec<u8>| {
        after.as_ref() < Some(prefix) && entries.last().is_none_or(|entry| entry.key() != prefix)
    };
    if let Some(prefix) = old.common_prefix(last).filter(is_missing) {
        let under =
            ListQuery { prefix: prefix.clone(), delimiter: Vec::new(), limit: 1, ..old.clone() };
        if !quorum::list_bucket(cx, under).await?.entries.is_empty() {
            entries.push(ListEntry::CommonPrefix { prefix, witnesses: Vec::new() });
        }
    }
    let limit = old.limit;
    let rest = quorum::list_bucket(cx, old).await?;
    entries.extend(rest.entries);
    let truncated = rest.truncated || entries.len() > limit;
    entries.truncate(limit);
    Ok(Listing { entries, truncated })
}
