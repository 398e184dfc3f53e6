//! Decides about the rows of a node that returns with an old database.
//!
//! A row that its holders lack was either deleted meanwhile, or is the last copy. A
//! [recovery](crate::sync) and a [hand-over](crate::rebalance) both meet such rows. Their passes
//! collect the facts and carry out the answers, and the rules are here.

pub mod held_rows;
pub(crate) mod judge;
pub(crate) mod old_drops;
pub(crate) mod origin;
pub(crate) mod pending_row;
pub mod visibility;
pub(crate) mod witness;
