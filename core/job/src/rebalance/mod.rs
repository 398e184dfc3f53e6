//! Moves rows and blocks to their new holders after a change of the layout.

mod delivery;
pub(super) mod hand_over;
mod hidden_writes;
mod named_data;
pub mod offload;
mod open_uploads;
mod returned_buckets;
mod void_rows;
