//! The rules for deleting: tombstones, data that no object refers to, and block files. The jobs
//! apply them.

pub mod blocks;
pub(crate) mod claims;
pub(crate) mod drop_replaced;
pub(crate) mod drop_replicated;
pub(crate) mod drop_single;
pub mod own_drops;
pub mod pause;
pub(crate) mod reference_check;
pub(crate) mod remains;
pub(crate) mod stale_intent;
pub(crate) mod tombstones;
pub(crate) mod upload_cleanup;
pub(crate) mod veto;
