//! The error of every command.

use std::fmt::Display;

/// Why a command has failed.
#[derive(Debug)]
pub enum Failure {
    Usage(String),
    /// The command needs a confirmation, but there is no terminal.
    Unconfirmed(String),
    /// The text says what to do.
    Failed(String),
}

impl Failure {
    pub fn usage(reason: impl Display) -> Self {
        Self::Usage(reason.to_string())
    }

    pub fn failed(reason: impl Display) -> Self {
        Self::Failed(reason.to_string())
    }
}
