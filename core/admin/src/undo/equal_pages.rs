//! Lists one page in many sources, without fetching equal pages twice.
//!
//! Most pages of a bucket are equal in all snapshots and replicas. So other nodes first send only
//! the digests of their pages. Each source still gets its own copy of its page, because the rule
//! takes a missing row for a deletion, and depends on the origin of each row.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::{Hash, NodeId};
use mews_cluster::{
    effect::PeerError,
    flow::{BoxFuture, join_all},
    quorum,
    task::Cx,
};
use mews_domain::undo::source::SnapshotSource;
use mews_store::{Answer, ListQuery, Read};

#[derive(Clone, Copy)]
pub(super) enum ListSource<'a> {
    Snapshot(&'a SnapshotSource),
    Replica(NodeId),
}

impl<'a> ListSource<'a> {
    fn node(self) -> NodeId {
        match self {
            Self::Snapshot(snapshot) => snapshot.node,
            Self::Replica(node) => node,
        }
    }

    fn read(self, cx: &'a Cx, read: Read) -> BoxFuture<'a, ListAnswer> {
        match self {
            Self::Snapshot(snapshot) => Box::pin(snapshot.read(cx, read)),
            Self::Replica(node) => Box::pin(quorum::read_holder(cx, node, read)),
        }
    }
}

pub(super) type ListAnswer = Result<Answer, PeerError>;

/// Answers each query as its source would answer a [`Read::List`], in the order of the queries.
pub(super) async fn read_pages(
    cx: &Cx,
    queries: &[(ListSource<'_>, ListQuery)],
) -> Vec<ListAnswer> {
    let view = cx.view();
    let reads = queries.iter().map(|(source, query)| {
        if source.node() != view.node {
            source.read(cx, Read::ListDigest(query.clone()))
        } else {
            source.read(cx, Read::List(query.clone()))
        }
    });
    let mut answers = join_all(reads.collect()).await;

    let mut unknown = expand_digests(&mut answers);
    let mut digests = BTreeSet::new();
    unknown.retain(|(_, digest)| digests.insert(*digest));
    fetch_pages(cx, queries, &unknown, &mut answers).await;

    // The chosen source of a page may have failed, or changed since its digest. The other sources
    // are then asked at once, because a timeout for each in turn would take too long.
    let unknown = expand_digests(&mut answers);
    fetch_pages(cx, queries, &unknown, &mut answers).await;
    answers
}

/// Replaces each digest by an equal page among the answers. Returns the other digests, with their
/// indexes.
fn expand_digests(answers: &mut [ListAnswer]) -> Vec<(usize, Hash)> {
    let mut unknown = Vec::new();
    for (index, answer) in answers.iter().enumerate() {
        if let Ok(Answer::Digest(digest)) = answer {
            unknown.push((index, *digest));
        }
    }
    if unknown.is_empty() {
        return unknown;
    }
    let mut pages = BTreeMap::new();
    for (index, answer) in answers.iter().enumerate() {
        if let Ok(page @ Answer::Listing(_)) = answer {
            pages.extend(page.digest().map(|digest| (digest, index)));
        }
    }
    for (index, digest) in &unknown {
        if let Some(equal) = pages.get(digest) {
            answers[*index] = answers[*equal].clone();
        }
    }
    unknown.retain(|(_, digest)| !pages.contains_key(digest));
    unknown
}

/// Replaces these digests by the whole answers of their own sources.
async fn fetch_pages(
    cx: &Cx,
    queries: &[(ListSource<'_>, ListQuery)],
    digests: &[(usize, Hash)],
    answers: &mut [ListAnswer],
) {
    let reads = digests.iter().map(|(index, _)| {
        let (source, query) = &queries[*index];
        source.read(cx, Read::List(query.clone()))
    });
    for ((index, _), answer) in digests.iter().zip(join_all(reads.collect()).await) {
        answers[*index] = answer;
    }
}

#[cfg(test)]
mod tests;
