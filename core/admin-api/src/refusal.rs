//! How a client learns the [`Refusal`] behind an error. The JSON of an error is Garage's, and has no field for it.
//!
//! A node names it in [`HEADER`] if the request has `Prefer:` [`PREFERENCE`]. Only [`Refusal::from_message`] reads words.

use crate::api::Refusal;

pub const PREFERENCE: &str = "refusal";

pub const HEADER: &str = "x-mews-refusal";

/// The error of the repair `handOver` at a node that holds nothing back. Never reword it: nodes forward only the text.
pub const NOTHING_HELD: &str = "this node has no rows to hand over";

/// In the error of a repair that is launched twice. Never reword it either.
pub const ALREADY_RUNNING: &str = "already running";

impl Refusal {
    /// For errors without the header: those of release 0.4.0 and earlier, of the JSON parser, and of other nodes in a
    /// [`PerNode`](crate::api::PerNode).
    pub fn from_message(message: &str) -> Option<Self> {
        let known = [
            ("unknown field", Self::UnknownField),
            ("unknown variant", Self::UnknownField),
            ("not empty", Self::HasObjects),
            ("token has no access to", Self::OutOfScope),
            ("was deleted, and the ID of a deleted key is never used again", Self::DeletedKey),
            (ALREADY_RUNNING, Self::RepairRunning),
            (NOTHING_HELD, Self::NothingHeld),
        ];
        known.into_iter().find(|(words, _)| message.contains(words)).map(|(_, refusal)| refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn held_objects_are_told_from_others_in_the_words_of_0_4_0() {
        let others = "the bucket is not empty: it has 2 objects; delete them first";
        assert_eq!(Refusal::from_message(others), Some(Refusal::HasObjects));
        let held = "a node holds objects of this bucket back; publish or discard them first";
        assert_eq!(Refusal::from_message(held), None);
    }
}
