//! How a client learns the [`Refusal`] behind an error. The JSON of an error is Garage's, and has
//! no field for it.
//!
//! A node names it in [`HEADER`] if the request has `Prefer:` [`PREFERENCE`]. Only
//! [`Refusal::from_message`] reads words.

use crate::api::Refusal;

pub const PREFERENCE: &str = "refusal";

pub const HEADER: &str = "x-mews-refusal";

/// The error of the repair `handOver` at a node that holds nothing back. Never reword it: nodes
/// forward only the text.
pub const NOTHING_HELD: &str = "this node has no rows to hand over";

/// In the error of a repair that is launched twice. Never reword it either.
pub const ALREADY_RUNNING: &str = "already running";

impl Refusal {
    /// For errors without the header: those of the JSON parser, and of other nodes in a
    /// [`PerNode`](crate::api::PerNode).
    pub fn from_message(message: &str) -> Option<Self> {
        let known = [
            ("unknown field", Self::UnknownField),
            ("unknown variant", Self::UnknownField),
            (ALREADY_RUNNING, Self::RepairRunning),
            (NOTHING_HELD, Self::NothingHeld),
        ];
        known.into_iter().find(|(words, _)| message.contains(words)).map(|(_, refusal)| refusal)
    }
}
