//! Garbage collection: tombstones, orphaned blocks, and data that no object refers to.

mod claims;
mod drop_replaced;
pub(super) mod drop_replicated;
pub(super) mod drop_single;
pub(super) mod intents;
pub mod orphans;
pub(super) mod queue;
pub(super) mod reference_check;
pub(super) mod tombstones;
pub(super) mod unlink;
pub(super) mod upload_cleanup;
pub(super) mod veto;
