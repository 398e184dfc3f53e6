//! The partitions that a node does not hold, and whether it still has rows of them.
use mews_base::id::{NodeId, Position};
use mews_cluster::{effect::PeerError, task::Cx, view::View};
use mews_store::{
    Read, Table,
    digest::{CompareQuery, Fingerprint},
};

/// Ranges of positions per question: with seven tables, fingerprints of 12 KiB.
const RANGES_PER_READ: usize = 64;

/// The ranges of positions that this node does not hold, both ends inclusive.
pub(crate) fn list_released_ranges(view: &View) -> Vec<(Position, Position)> {
    list_ranges_without(view, view.node)
}

fn list_ranges_without(view: &View, node: NodeId) -> Vec<(Position, Position)> {
    let mut ranges: Vec<(Position, Position)> = Vec::new();
    for (first, last) in view.ring.partitions() {
        if view.ring.holds(node, first) {
            continue;
        }
        match ranges.last_mut() {
            Some((_, end)) if end.0.checked_add(1) == Some(first.0) => *end = last,
            Some(_) | None => ranges.push((first, last)),
        }
    }
    ranges
}

/// Whether a node has rows of these tables at positions that it does not hold. Reads only a few
/// fingerprints.
pub(crate) async fn has_released_rows(
    cx: &Cx,
    node: NodeId,
    tables: &[Table],
) -> Result<bool, PeerError> {
    for chunk in list_ranges_without(cx.view(), node).chunks(RANGES_PER_READ) {
        let of = |table: Table| chunk.iter().map(move |(first, last)| (table, *first, *last));
        let question = CompareQuery::Positions(tables.iter().copied().flat_map(of).collect());
        let answer = cx.read(node, Read::Compare(question)).await?;
        let fingerprints =
            answer.into_compared().into_fingerprints().ok_or(PeerError::Malformed)?;
        if fingerprints.iter().any(|each| *each != Fingerprint::default()) {
            return Ok(true);
        }
    }
    Ok(false)
}
