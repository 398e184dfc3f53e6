//! Quorum reads and writes of tables and blocks, for handlers. With one member, a quorum is one
//! call.
//!
//! A read asks a quorum of the nearest replicas, and others when these fail or are slow. A write
//! goes to every member of every replica set in force, and returns when each set has its quorum;
//! the rest continues in the background. So the quorums of a node with an older layout and of one
//! with a newer layout always overlap.

mod access_change;
mod ballot;
mod beyond_one;
mod blocks;
mod claim;
mod client_write;
mod confirmed_rows;
mod digests;
mod edit;
mod full_copy;
mod hedged;
mod latest_write;
mod list;
mod load;
mod own_zone;
mod pages;
mod read;
mod repair;
mod restore;
mod slow_lines;
mod timer;
mod unsynced;
mod usage;
mod write;

pub use access_change::{AccessChangeError, write_access_change};
pub use ballot::{NameChange, ROUND_BACKOFF, change_alias, finish_alias_change, release_alias};
pub use beyond_one::{read_fresh_if_possible, read_referenced};
pub use blocks::{
    load_rtt, queue_block_repair, release_refused_block, store_block, store_rtt, write_references,
};
pub use claim::{
    ClaimOutcome, ClaimQuorum, GrantedClaim, Proposal, ProposalOutcome, claim_key, propose_row,
    write_back_latest,
};
pub use client_write::write_for_client;
pub use confirmed_rows::{ConfirmedRows, list_confirmed_rows};
pub use edit::{edit_access_row, edit_row, get_confirmed_row};
pub use full_copy::{
    FULL_COPY_PAGE, distrust_full_copies, get_confirmed, get_local, read_holder, read_local,
    scan_confirmed, write_full_copy_at, write_full_copy_everywhere, write_full_copy_to_majority,
};
pub use latest_write::{
    LatestWrite, has_late_replica, read_stamps, write_as_latest, write_each_as_latest,
};
pub use list::{list_among, list_bucket};
pub use load::{load_block, load_from_sources, load_range, size_load_window};
pub use read::{ask_read_quorum, read, read_from_nearest, read_from_write_quorum, read_guarded};
pub use repair::build_object_ops;
pub use restore::restore_local_rows;
pub use slow_lines::{
    UplinkFull, end_uplink_turn, refresh_line_rates, take_uplink_turn, wait_for_uplink,
};
pub use unsynced::read_unsynced_stamp;
pub use usage::{
    BucketShards, BucketUsage, add_usage, read_usage, read_usage_or_bound, read_usages,
};
pub use write::{write, write_rtt, write_to_all};

use mews_base::id::Position;

use crate::{
    effect::PeerError,
    view::{Replicas, View},
};

/// Whether rows at these two positions may share a batch and a read.
pub fn have_same_replicas(view: &View, a: Position, b: Position) -> bool {
    view.ring.replicas(a) == view.ring.replicas(b)
        && view.ring.write_sets(a) == view.ring.write_sets(b)
}

/// Whether a single replica decides about the rows of `position`. Then a guard is exact, because
/// the only writer checks it inside its transaction. With several replicas, one may apply a batch
/// that another refuses.
pub fn has_single_replica(view: &View, position: Position) -> bool {
    is_single_node(&view.ring.write_sets(position))
}

/// Whether rows of `position` may be removed without a tombstone: a single node has held it in all
/// remembered layouts. Another holder might hand over its rows later, and would have to find out
/// that they were dropped.
pub fn has_single_source(view: &View, position: Position) -> bool {
    view.ring.sources(position).len() == 1
}

/// The same as [`has_single_replica`] for the full-copy tables.
pub fn has_single_full_copy(view: &View) -> bool {
    view.ring.members().len() <= 1 && is_single_node(&view.ring.full_copy_write_sets())
}

fn is_single_node(sets: &[Replicas<'_>]) -> bool {
    matches!(sets, [set] if set.nodes.len() == 1)
}

/// The error to report of two. A temporary error takes precedence, because it tells the client to
/// retry.
fn prefer_temporary(a: Option<PeerError>, b: PeerError) -> PeerError {
    match a {
        // A disk that fails may well have a sound copy, so the block is not proven lost.
        Some(PeerError::Missing | PeerError::Corrupt) if matches!(b, PeerError::Disk(_)) => b,
        Some(a) if a.is_temporary() || !b.is_temporary() => a,
        Some(_) | None => b,
    }
}
