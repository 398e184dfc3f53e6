//! Reads in which one replica sends its answer, and the others only a digest of theirs.

use mews_base::id::NodeId;
use mews_store::{Answer, Read};

use super::hedged::order_for_read;
use crate::{
    effect::PeerError,
    task::{Cx, Wait},
    view::{Replicas, View},
};

/// Decides which replicas are asked for a digest.
pub(super) struct DigestPlan<'a> {
    read: &'a Read,
    /// Fewer than the read needs, so every quorum has a whole answer. Replicas that replace a slow
    /// or failed one are not among them.
    digest_nodes: Vec<NodeId>,
}

impl<'a> DigestPlan<'a> {
    /// Of the `need` replicas that are asked first, only the nearest sends its whole answer.
    pub(super) fn new(view: &View, read: &'a Read, replicas: Replicas<'_>, need: usize) -> Self {
        if !matches!(read, Read::Object { .. } | Read::List(_)) {
            return Self::without_digests(read);
        }
        let nodes = order_for_read(view, replicas.nodes).into_iter();
        Self { read, digest_nodes: nodes.take(need).skip(1).collect() }
    }

    pub(super) fn without_digests(read: &'a Read) -> Self {
        Self { read, digest_nodes: Vec::new() }
    }

    pub(super) fn has_digests(&self) -> bool {
        !self.digest_nodes.is_empty()
    }

    pub(super) fn ask(&self, cx: &Cx, node: NodeId) -> Wait<Result<Answer, PeerError>> {
        let read = match self.read {
            Read::Object { key, .. } if self.digest_nodes.contains(&node) => {
                Read::ObjectDigest(key.clone())
            }
            Read::List(list) if self.digest_nodes.contains(&node) => Read::ListDigest(list.clone()),
            Read::Get(_)
            | Read::Object { .. }
            | Read::ObjectDigest(_)
            | Read::Scan { .. }
            | Read::Count(_)
            | Read::List(_)
            | Read::ListDigest(_)
            | Read::Compare(_)
            | Read::Filter(_)
            | Read::Recount(_)
            | Read::Trash(_) => self.read.clone(),
        };
        cx.read(node, read)
    }
}

/// The position of the answer that all others equal, or have the digest of.
pub(super) fn find_agreed(answers: &[Answer]) -> Option<usize> {
    let at = answers.iter().position(|answer| !matches!(answer, Answer::Digest(_)))?;
    let others = answers.iter().enumerate().filter(|(each, _)| *each != at);
    let agrees = |other: &Answer| other == &answers[at] || is_digest_of(other, &answers[at]);
    others.map(|(_, other)| other).all(agrees).then_some(at)
}

/// Replaces each digest with the answer that it stands for. `None` if no replica has sent that
/// answer.
pub(super) fn expand_digests(mut answers: Vec<Answer>) -> Option<Vec<Answer>> {
    for at in 0..answers.len() {
        if matches!(answers[at], Answer::Digest(_)) {
            answers[at] = answers.iter().find(|whole| is_digest_of(&answers[at], whole))?.clone();
        }
    }
    Some(answers)
}

fn is_digest_of(digest: &Answer, whole: &Answer) -> bool {
    matches!(digest, Answer::Digest(digest) if whole.digest() == Some(*digest))
}
