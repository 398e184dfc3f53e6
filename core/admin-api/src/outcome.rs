//! Whether a failed call has changed something. The node says so in the message, and for programs
//! in [`HEADER`].

use crate::call::Call;

pub const HEADER: &str = "x-mews-outcome";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A refusal.
    Unchanged,
    /// The change is made, and the error says why that is not enough.
    Changed,
    /// This call may have made its change, or a part of it.
    Unknown(Call),
}

impl Outcome {
    /// The value of [`HEADER`].
    pub fn name(self) -> &'static str {
        match self {
            Self::Unchanged => "unchanged",
            Self::Changed => "changed",
            Self::Unknown(_) => "unknown",
        }
    }

    /// The reason of a failure. If the outcome is unknown, it says so, and how to find out.
    pub fn explain_failure(self, reason: &str) -> String {
        let Self::Unknown(call) = self else { return reason.to_owned() };
        let Some(command) = call.check_command() else { return reason.to_owned() };
        format!(
            "{reason}. The change may have taken effect, or may still do so; check with `mews \
             {command}` before you repeat it"
        )
    }
}
