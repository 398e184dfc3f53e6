//! The error of every command.

use std::fmt::{self, Display};

use mews_admin_api::api::{ErrorCode, Refusal};

/// Why a command has failed.
#[derive(Debug)]
pub enum Failure {
    Usage(String),
    /// The command needs a confirmation, but there is no terminal.
    Unconfirmed(String),
    /// The text says what to do.
    Failed(String),
    /// The Admin API has answered with an error. Decide on the other fields; the message is for
    /// people.
    Api {
        status: u16,
        code: ErrorCode,
        refusal: Option<Refusal>,
        message: String,
    },
    /// The Admin API has passed on the error of another node, which has no code.
    Node {
        refusal: Option<Refusal>,
        message: String,
    },
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Usage(reason)
        | Self::Unconfirmed(reason)
        | Self::Failed(reason)
        | Self::Api { message: reason, .. }
        | Self::Node { message: reason, .. }) = self;
        f.write_str(reason)
    }
}

impl Failure {
    pub fn usage(reason: impl Display) -> Self {
        Self::Usage(reason.to_string())
    }

    /// The same kind of failure with another text.
    pub fn map_reason(mut self, change: impl FnOnce(&str) -> String) -> Self {
        let (Self::Usage(reason)
        | Self::Unconfirmed(reason)
        | Self::Failed(reason)
        | Self::Api { message: reason, .. }
        | Self::Node { message: reason, .. }) = &mut self;
        *reason = change(reason);
        self
    }

    pub fn has_code(&self, wanted: ErrorCode) -> bool {
        matches!(self, Self::Api { code, .. } if *code == wanted)
    }

    pub fn is_refusal(&self, wanted: Refusal) -> bool {
        let (Self::Api { refusal, .. } | Self::Node { refusal, .. }) = self else { return false };
        *refusal == Some(wanted)
    }

    pub fn failed(reason: impl Display) -> Self {
        Self::Failed(reason.to_string())
    }
}
