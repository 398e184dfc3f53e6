//! Listings: reads every index shard from a read quorum of its replicas, and asks each node once.
//!
//! Replicas skip their tombstones, so that the round trips do not grow with the deletions. A row
//! that too few of them list is either new or deleted, and one more call decides on all such rows
//! of a page.
//!
//! A damaged row may have been the only one in the read quorum that knew the latest write. So for
//! each page with a placeholder, a further replica is asked, as long as there is one. If that
//! replica fails, too few sound copies cannot replace the placeholder: the page fails, as a read of
//! the row does. Without any sound copy, the placeholder stays, unless that replica is connected
//! and may answer a retry.

use std::collections::BTreeMap;

use mews_base::id::{BucketId, NodeId, Position};
use mews_store::{Answer, ListEntry, ListFilter, ListQuery, Listing, Read};

use super::{
    digests::{DigestPlan, find_agreed},
    hedged::{PendingCalls, hedge_delay, hedged_read_of_sets, order_for_read},
    pages, prefer_temporary,
    read::check_answer,
};
use crate::{
    effect::PeerError,
    flow::{Either, Window, either},
    task::{Cx, Reason, Wait},
    view::{Replicas, View},
};

/// The maximum number of uncertain prefixes to check concurrently.
const PREFIX_CHECKS_MAX: usize = 8;

/// The minimum page size of a replica's answer: after many deletions, a page contains mostly
/// tombstones.
const PAGE_MIN: usize = 100;

/// The size of further pages if the first one has too few live rows: as large as any client can ask
/// for.
const PAGE_MAX: usize = 1001;

/// One page of a bucket's listing, over the shards in `list`: live rows and common prefixes, as a
/// read quorum of each shard has them.
///
/// # Errors
/// [`PeerError`] if too few replicas of a shard answer.
pub async fn list_bucket(cx: &Cx, list: ListQuery) -> Result<Listing, PeerError> {
    if let Some([node]) = find_common_replicas(cx.view(), &list).map(|replicas| replicas.nodes) {
        let read = Read::List(ListQuery { merged: false, ..list });
        return Ok(check_answer(&read, cx.read(*node, read.clone()).await?)?.into_listing());
    }
    Box::pin(list_replicated(cx, list, None)).await
}

/// The replicas of the listing's shards, if all have the same.
fn find_common_replicas<'a>(view: &'a View, list: &ListQuery) -> Option<Replicas<'a>> {
    let positions = list.shards.iter().map(|shard| Position::of_shard(list.bucket, *shard));
    let mut sets = positions.map(|position| view.ring.replicas(position));
    sets.next().filter(|first| sets.all(|set| set.nodes == first.nodes))
}

/// The page on which a read quorum agrees, for which all replicas but one send only a digest.
/// `None` if they differ, if they agree on a damaged row, or if the shards have different replicas.
async fn read_agreed_page(cx: &Cx, list: &ListQuery) -> Result<Option<Listing>, PeerError> {
    let Some(replicas) = find_common_replicas(cx.view(), list) else { return Ok(None) };
    let read = Read::List(list.clone());
    let need = replicas.read_quorum();
    let plan = DigestPlan::new(cx.view(), &read, replicas, need);
    if !plan.has_digests() {
        return Ok(None);
    }
    let ask = |node| plan.ask(cx, node);
    let answers = hedged_read_of_sets(cx, (replicas, need), &[], ask, |_, _| ()).await?;
    let mut answers: Vec<Answer> = answers.into_iter().map(|(_, answer)| answer).collect();
    let Some(agreed) = find_agreed(&answers) else { return Ok(None) };
    let page = check_answer(&read, answers.swap_remove(agreed))?.into_listing();
    if page.truncated && page.entries.is_empty() {
        return Err(PeerError::Malformed);
    }
    if pages::has_placeholder(&page) {
        return Ok(None);
    }
    Ok(Some(page))
}

/// Like [`list_bucket`], as seen by `nodes`. It asks enough of them that every write to a shard
/// needs one, in each layout in force.
///
/// # Errors
/// [`PeerError`] if these are too few, or too few of them answer.
pub async fn list_among(cx: &Cx, list: ListQuery, nodes: &[NodeId]) -> Result<Listing, PeerError> {
    Box::pin(list_replicated(cx, list, Some(nodes))).await
}

/// Builds the listing page by page. Merging shrinks the replicas' pages, because one replica may
/// know of deletions that others have missed.
async fn list_replicated(
    cx: &Cx,
    list: ListQuery,
    among: Option<&[NodeId]>,
) -> Result<Listing, PeerError> {
    let limit = list.limit;
    let mut entries: Vec<ListEntry> = Vec::new();
    // One more entry than requested shows whether there are more.
    let page = limit.saturating_add(1).max(PAGE_MIN);
    let filter = ListFilter::Live { skips_max: cx.view().config.list_skips_max };
    // No larger page, because each further live row might lie behind many tombstones.
    let mut query = ListQuery { merged: true, filter, limit: limit.saturating_add(1), ..list };
    let mut is_first = true;
    let mut tries_digests = among.is_none();
    loop {
        let agreed = if tries_digests { read_agreed_page(cx, &query).await? } else { None };
        tries_digests = agreed.is_some();
        let mut merged = match agreed {
            Some(page) => {
                pages::merge_pages(&query, vec![page], |_| 1).map_err(PeerError::Store)?
            }
            // Most pages have few tombstones. With them, a concurrent write costs no further call.
            None if is_first => {
                let query = ListQuery { filter: ListFilter::All, limit: page, ..query.clone() };
                read_merged_page(cx, &query, among, true).await?
            }
            None => read_merged_page(cx, &query, among, false).await?,
        };
        verify_rows(cx, &query, among, &mut merged).await?;
        is_first = false;
        let wanted = limit + 1 - entries.len();
        // Check further entries only if some of these turn out not to exist.
        let mut lines = merged.entries.into_iter();
        while entries.len() <= limit {
            let candidates: Vec<pages::MergedEntry> = lines.by_ref().take(wanted).collect();
            if candidates.is_empty() {
                break;
            }
            entries.extend(verify_prefixes(cx, &query, among, candidates).await?);
        }
        let more = entries.len() > limit;
        match merged.next {
            Some(next) if !more => {
                query.from = next;
                query.limit = page.max(PAGE_MAX);
            }
            Some(_) | None => {
                entries.truncate(limit);
                return Ok(Listing { entries, truncated: more });
            }
        }
    }
}

/// One page, merged from a read quorum of each shard.
async fn read_merged_page(
    cx: &Cx,
    list: &ListQuery,
    among: Option<&[NodeId]>,
    by_share: bool,
) -> Result<pages::MergedPage, PeerError> {
    let mut reader = ShardReader::new(cx, list, among, by_share)?;
    let answered = reader.read_pages().await?;
    let page = pages::merge_pages(list, answered, |shard| reader.quorum_of(shard));
    let page = page.map_err(PeerError::Store)?;
    let may_find_row_soon = page.keeps_placeholder && reader.has_hindered_replica;
    if (page.has_unproven_stand_in || may_find_row_soon)
        && reader.shards.iter().any(ShardProgress::lacks_sound_quorum)
        && let Some(failure) = reader.failure
    {
        return Err(failure);
    }
    Ok(page)
}

/// Reads the uncertain rows of a page again, now with their tombstones, and keeps those that are
/// live.
async fn verify_rows(
    cx: &Cx,
    list: &ListQuery,
    among: Option<&[NodeId]>,
    page: &mut pages::MergedPage,
) -> Result<(), PeerError> {
    let is_uncertain = |line: &mut pages::MergedEntry| {
        !line.certain && matches!(line.entry, ListEntry::Row { .. })
    };
    let wanted = page.entries.extract_if(.., is_uncertain).map(|line| {
        let (key, upload) = pages::sort_key(&line.entry);
        (key.to_vec().into(), upload)
    });
    let wanted: Vec<_> = wanted.collect();
    if wanted.is_empty() {
        return Ok(());
    }
    let query = ListQuery { filter: ListFilter::Only(wanted), ..list.clone() };
    let live = read_merged_page(cx, &query, among, false).await?;
    if live.next.is_some() {
        return Err(PeerError::Malformed);
    }
    page.entries.extend(live.entries);
    page.entries.sort_by(|a, b| pages::sort_key(&a.entry).cmp(&pages::sort_key(&b.entry)));
    Ok(())
}

/// The entries that exist. If the replicas disagree on a prefix, it exists if it has a live key.
async fn verify_prefixes(
    cx: &Cx,
    list: &ListQuery,
    among: Option<&[NodeId]>,
    lines: Vec<pages::MergedEntry>,
) -> Result<Vec<ListEntry>, PeerError> {
    if lines.iter().all(|line| line.certain) {
        return Ok(lines.into_iter().map(|line| line.entry).collect());
    }
    let mut entries = Vec::with_capacity(lines.len());
    let mut window = Window::new(PREFIX_CHECKS_MAX);
    for line in lines {
        if window.is_full() {
            entries.extend(window.next().await.transpose()?.flatten());
        }
        window.push(Box::pin(async move {
            let prefix = match &line.entry {
                ListEntry::CommonPrefix { prefix, .. } if !line.certain => prefix.clone(),
                ListEntry::CommonPrefix { .. } | ListEntry::Row { .. } => {
                    return Ok(Some(line.entry));
                }
            };
            let under = ListQuery {
                prefix,
                delimiter: Vec::new(),
                limit: 1,
                shards: list.shards.clone(),
                from: list.from.clone(),
                filter: ListFilter::All,
                ..*list
            };
            let found = list_replicated(cx, under, among).await?;
            Ok::<_, PeerError>((!found.entries.is_empty()).then_some(line.entry))
        }));
    }
    while let Some(entry) = window.next().await {
        entries.extend(entry?);
    }
    Ok(entries)
}

/// A shard that needs answers of a read quorum of its replicas.
struct ShardProgress {
    number: u16,
    /// The replicas to ask, in this order.
    order: Vec<NodeId>,
    needed: usize,
    /// The number of replicas asked.
    asked: usize,
    /// The number of replicas that have not answered yet.
    pending: usize,
    answered: usize,
    /// The number of answers that have a placeholder for a damaged row.
    damaged: usize,
}

impl ShardProgress {
    fn new(
        view: &View,
        number: u16,
        bucket: BucketId,
        among: Option<&[NodeId]>,
    ) -> Result<Self, PeerError> {
        let position = Position::of_shard(bucket, number);
        let (order, needed) = match among {
            None => {
                let replicas = view.ring.replicas(position);
                // An empty ring has no quorum, but also no replicas to ask.
                (order_for_read(view, replicas.nodes), replicas.read_quorum().max(1))
            }
            Some(nodes) => select_write_holders(view, position, nodes)?,
        };
        Ok(Self { number, order, needed, asked: 0, pending: 0, answered: 0, damaged: 0 })
    }

    fn is_covered(&self) -> bool {
        let has_heard_all = self.asked == self.order.len() && self.pending == 0;
        let counted = if has_heard_all { self.answered } else { self.answered - self.damaged };
        counted >= self.needed
    }

    /// Whether a replica has failed that should have answered in place of a damaged one.
    fn lacks_sound_quorum(&self) -> bool {
        self.answered < self.asked && self.answered - self.damaged < self.needed
    }

    /// The number of further replicas to ask, after a failure or a damaged row.
    fn count_unasked(&self) -> usize {
        self.needed.saturating_sub(self.answered - self.damaged + self.pending)
    }

    fn next_replica(&mut self) -> Option<NodeId> {
        let node = self.order.get(self.asked).copied()?;
        self.asked += 1;
        self.pending += 1;
        Some(node)
    }
}

/// The members of `nodes` that hold `position`, and how many of them must answer for an overlap
/// with every write.
fn select_write_holders(
    view: &View,
    position: Position,
    nodes: &[NodeId],
) -> Result<(Vec<NodeId>, usize), PeerError> {
    let order = order_for_read(view, nodes);
    let sets = view.ring.write_sets(position);
    let present = |set: &Replicas<'_>| order.iter().filter(|node| set.nodes.contains(node)).count();
    if sets.iter().any(|set| present(set) < set.write_quorum().max(1)) {
        return Err(if view.recovering { PeerError::Syncing } else { PeerError::Unreachable });
    }
    let holders: Vec<NodeId> =
        order.iter().filter(|node| view.ring.holds(**node, position)).copied().collect();
    // With several sets, ask all holders. It is not worth finding out which of them make a quorum
    // of each set.
    let need = if let [set] = &sets[..] { set.write_quorum() } else { holders.len() };
    Ok((holders, need))
}

/// The entries that a node probably contributes to a page if it is asked for `shards` shards. In a
/// large cluster, whole pages of all nodes would be mostly discarded. If a share is too small, the
/// merged page ends early, and a second round with whole pages follows.
fn estimate_page_share(list: &ListQuery, shards: usize) -> usize {
    // Keys are spread by their hashes. Five standard deviations more suffice for all of a hundred
    // nodes, nearly always.
    let expected = list.limit.saturating_mul(shards).div_ceil(list.shards.len());
    let share = expected.saturating_add(5 * expected.isqrt() + 5);
    // A common prefix may be in every shard.
    let least = if list.delimiter.is_empty() { 0 } else { PAGE_MIN };
    share.max(least).min(list.limit)
}

type PendingPage = Wait<Result<Answer, PeerError>>;

/// Reads pages until every shard is covered.
struct ShardReader<'a> {
    cx: &'a Cx,
    list: &'a ListQuery,
    shards: Vec<ShardProgress>,
    /// Whether nodes are asked only for their [`estimate_page_share`] of the page.
    by_share: bool,
    /// Calls in flight: the node, and the indices of the `shards`.
    pending: PendingCalls<(NodeId, Vec<usize>), PendingPage>,
    /// The most telling error of the replicas that have failed.
    failure: Option<PeerError>,
    /// Whether a connected replica has failed for a temporary reason.
    has_hindered_replica: bool,
}

impl<'a> ShardReader<'a> {
    fn new(
        cx: &'a Cx,
        list: &'a ListQuery,
        among: Option<&[NodeId]>,
        by_share: bool,
    ) -> Result<Self, PeerError> {
        let numbers = list.shards.iter();
        let shards =
            numbers.map(|number| ShardProgress::new(cx.view(), *number, list.bucket, among));
        let shards = shards.collect::<Result<_, _>>()?;
        Ok(Self {
            cx,
            list,
            shards,
            by_share,
            pending: PendingCalls::new(),
            failure: None,
            has_hindered_replica: false,
        })
    }

    fn quorum_of(&self, number: u16) -> usize {
        let shard = self.shards.iter().find(|shard| shard.number == number);
        // A replica that reports a shard without having been asked for it does not count.
        shard.map_or(usize::MAX, |shard| shard.needed)
    }

    async fn read_pages(&mut self) -> Result<Vec<Listing>, PeerError> {
        let mut pages = Vec::new();
        self.ask_replicas(|shard| shard.needed);
        while self.shards.iter().any(|shard| !shard.is_covered()) {
            if self.shards.iter().any(|shard| shard.answered + shard.pending < shard.needed) {
                return Err(self.failure.take().unwrap_or(PeerError::Unreachable));
            }
            let Some(event) = self.next_response().await else {
                // Slow answers: ask one more replica for each shard that is not covered.
                self.ask_replicas(|shard| if shard.is_covered() { 0 } else { 1 });
                continue;
            };
            let ((_, covered), answer) = event;
            let page = answer.and_then(|answer| check_answer(&self.build_read(&covered), answer));
            let page = page.map(Answer::into_listing);
            let is_damaged = page.as_ref().is_ok_and(pages::has_placeholder);
            for at in covered {
                self.shards[at].pending -= 1;
                self.shards[at].answered += usize::from(page.is_ok());
                self.shards[at].damaged += usize::from(is_damaged);
            }
            match page {
                Ok(page) if page.truncated && page.entries.is_empty() => {
                    return Err(PeerError::Malformed);
                }
                Ok(page) => pages.push(page),
                Err(error) => {
                    self.has_hindered_replica |=
                        error.is_temporary() && error != PeerError::Unreachable;
                    self.failure = Some(prefer_temporary(self.failure.take(), error));
                }
            }
            self.ask_replicas(ShardProgress::count_unasked);
        }
        Ok(pages)
    }

    fn build_read(&self, shards: &[usize]) -> Read {
        let limit = if self.by_share {
            estimate_page_share(self.list, shards.len())
        } else {
            self.list.limit
        };
        let shards = shards.iter().map(|at| self.shards[*at].number).collect();
        Read::List(ListQuery { shards, limit, ..self.list.clone() })
    }

    /// Asks `more` further replicas of each shard, with one call per node.
    fn ask_replicas(&mut self, more: impl Fn(&ShardProgress) -> usize) {
        let mut calls: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (at, shard) in self.shards.iter_mut().enumerate() {
            for _ in 0..more(shard) {
                if let Some(node) = shard.next_replica() {
                    calls.entry(node).or_default().push(at);
                }
            }
        }
        for (node, shards) in calls {
            let read = self.build_read(&shards);
            self.pending.push((node, shards), self.cx.read(node, read));
        }
    }

    /// The next answer; `None` if it takes too long and there are other nodes to ask.
    #[allow(clippy::type_complexity, reason = "an answer with what it was asked for")]
    async fn next_response(&mut self) -> Option<((NodeId, Vec<usize>), Result<Answer, PeerError>)> {
        let others =
            self.shards.iter().any(|each| !each.is_covered() && each.asked < each.order.len());
        if !others || self.pending.is_empty() {
            return Some(self.pending.next().await);
        }
        let delay = hedge_delay(self.cx.view(), self.pending.keys().map(|(node, _)| *node));
        let slow = self.cx.sleep(delay, Reason("asking another replica beside a slow one"));
        match either(self.pending.next(), slow).await {
            Either::Left(answer) => Some(answer),
            Either::Right(()) => None,
        }
    }
}
