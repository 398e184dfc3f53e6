//! Why a block has a row in [`Table::BlockError`](mews_store::Table::BlockError).
//!
//! A stored row may have only a text. [`read_cause`] recognises these texts, so they must not
//! change.

use std::fmt;

use mews_base::id::{Hash, NodeId, Position};
use mews_cluster::{effect::PeerError, view::View};
use mews_store::table::block::{BlockErrorCause, BlockErrorRow};

const MOVED: &str = "its partition moved to other nodes; it is removed here once they have it";

const GIVEN_UP: &str = "it was purged, and no object contains it";

pub(crate) fn is_given_up(row: &BlockErrorRow) -> bool {
    read_cause(row, &[]) == BlockErrorCause::GivenUp
}

/// Marks the block as given up. The row still names the unreached nodes, because one of them may
/// return with both the block and an object that contains it.
pub(crate) fn mark_given_up(row: BlockErrorRow) -> BlockErrorRow {
    let unreached = match read_cause(&row, &[]) {
        BlockErrorCause::NotProvided(unreached) => unreached,
        BlockErrorCause::GivenUp | BlockErrorCause::Moved => row.unreached,
    };
    let reason = FailureReason::GivenUp;
    BlockErrorRow { reason: reason.to_string(), cause: Some(reason.to_cause()), unreached, ..row }
}

/// The text of an old row abbreviates IDs, so it is searched for the `holders`.
fn read_cause(row: &BlockErrorRow, holders: &[NodeId]) -> BlockErrorCause {
    row.cause.clone().unwrap_or_else(|| match row.reason.as_str() {
        GIVEN_UP => BlockErrorCause::GivenUp,
        MOVED => BlockErrorCause::Moved,
        text => {
            let is_named =
                |node: &NodeId| text.contains(&describe_error(*node, &PeerError::Unreachable));
            BlockErrorCause::NotProvided(holders.iter().copied().filter(is_named).collect())
        }
    })
}

pub(crate) enum FailureReason {
    /// It is lost, but only leftover references need it. It is still retried, but does not count as
    /// missing.
    GivenUp,
    /// This node no longer holds the block.
    Moved,
    /// The block is queued again, because a holder was unreachable and is up now.
    HolderReturned,
    /// The error of each other node.
    NotProvided(Vec<(NodeId, PeerError)>),
}

impl FailureReason {
    pub(crate) fn to_cause(&self) -> BlockErrorCause {
        match self {
            Self::GivenUp => BlockErrorCause::GivenUp,
            Self::Moved => BlockErrorCause::Moved,
            Self::HolderReturned => BlockErrorCause::NotProvided(Vec::new()),
            Self::NotProvided(errors) => {
                let unreached = errors.iter().filter(|(_, error)| *error == PeerError::Unreachable);
                BlockErrorCause::NotProvided(unreached.map(|(node, _)| *node).collect())
            }
        }
    }

    pub(super) fn has_unreached_holder(&self, view: &View, block: Hash) -> bool {
        let Self::NotProvided(errors) = self else { return false };
        let holders = view.ring.holders(Position::of_block(block));
        errors
            .iter()
            .any(|(node, error)| *error == PeerError::Unreachable && holders.contains(node))
    }
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::GivenUp => f.write_str(GIVEN_UP),
            Self::Moved => f.write_str(MOVED),
            Self::HolderReturned => f.write_str("a holder is back"),
            Self::NotProvided(errors) if errors.is_empty() => {
                f.write_str("no other node stores it")
            }
            Self::NotProvided(errors) => {
                let texts = errors.iter().map(|(node, error)| describe_error(*node, error));
                f.write_str(&Vec::from_iter(texts).join(", "))
            }
        }
    }
}

fn describe_error(node: NodeId, error: &PeerError) -> String {
    format!("{node:?}: {error}")
}

/// The event after which a failed block is fetched again without its retry delay.
pub(super) enum RetryTrigger {
    /// This node holds the block again.
    PartitionReturns,
    /// One of these unreached holders is up. There may be none.
    HolderReturns(Vec<NodeId>),
}

impl RetryTrigger {
    pub(super) fn from_stored(row: &BlockErrorRow, view: &View, block: Hash) -> Self {
        let holders = view.ring.holders(Position::of_block(block));
        let mut unreached = match read_cause(row, &holders) {
            BlockErrorCause::Moved => return Self::PartitionReturns,
            BlockErrorCause::GivenUp => row.unreached.clone(),
            BlockErrorCause::NotProvided(unreached) => unreached,
        };
        unreached.retain(|node| holders.contains(node));
        Self::HolderReturns(unreached)
    }
}

#[cfg(test)]
mod tests {
    use mews_base::time::Timestamp;

    use super::*;

    #[test]
    fn cause_of_a_block_error_is_its_type_or_else_the_text_of_an_old_row() {
        let node = NodeId([1; 32]);
        let unreached = FailureReason::NotProvided(vec![(node, PeerError::Unreachable)]);
        for (text, reason) in [
            (format!("{node:?}: node unreachable"), unreached),
            ("it was purged, and no object contains it".to_owned(), FailureReason::GivenUp),
            (MOVED.to_owned(), FailureReason::Moved),
        ] {
            assert_eq!(reason.to_string(), text);
            let old = BlockErrorRow {
                errors: 1,
                first_failure: Timestamp(1),
                last_failure: Timestamp(1),
                next_attempt: Timestamp(2),
                reason: text,
                cause: None,
                unreached: Vec::new(),
            };
            assert_eq!(read_cause(&old, &[node]), reason.to_cause());
            let cause = Some(reason.to_cause());
            let new = BlockErrorRow { reason: "reworded".to_owned(), cause, ..old };
            assert_eq!(read_cause(&new, &[node]), reason.to_cause());
        }
    }
}
