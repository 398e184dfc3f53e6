//! The error of every command.

use std::fmt::{self, Display};

/// Why a command has failed.
#[derive(Debug)]
pub enum Failure {
    Usage(String),
    /// The command needs a confirmation, but there is no terminal.
    Unconfirmed(String),
    /// The text says what to do.
    Failed(String),
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Usage(reason) | Self::Unconfirmed(reason) | Self::Failed(reason)) = self;
        f.write_str(reason)
    }
}

impl Failure {
    pub fn usage(reason: impl Display) -> Self {
        Self::Usage(reason.to_string())
    }

    /// The same kind of failure with another text.
    pub fn map_reason(self, change: impl FnOnce(&str) -> String) -> Self {
        match self {
            Self::Usage(reason) => Self::Usage(change(&reason)),
            Self::Unconfirmed(reason) => Self::Unconfirmed(change(&reason)),
            Self::Failed(reason) => Self::Failed(change(&reason)),
        }
    }

    pub fn failed(reason: impl Display) -> Self {
        Self::Failed(reason.to_string())
    }
}
