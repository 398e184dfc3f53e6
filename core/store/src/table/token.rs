//! Tokens of the Admin API.

use std::collections::BTreeSet;

use mews_base::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::access::Lww;

/// The value of a row in [`Table::AdminToken`](crate::Table::AdminToken), keyed by the token's id.
/// Never removed, so that the id of a deleted token stays invalid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminTokenRow {
    /// When it was created; the earlier wins.
    #[serde(rename = "c")]
    pub created: Timestamp,
    /// SHA-256 of the whole token. A token has 256 random bits, so no slower hash is needed against
    /// guessing. Never changed; a new secret is a new token.
    #[serde(rename = "h", with = "serde_bytes")]
    pub hash: [u8; 32],
    /// Permanent: true wins every merge.
    #[serde(rename = "x")]
    pub deleted: bool,
    /// A name for users.
    #[serde(rename = "n")]
    pub name: Lww<String>,
    /// `None` for no expiry.
    #[serde(rename = "e")]
    pub expires: Lww<Option<Timestamp>>,
    #[serde(rename = "s")]
    pub scope: Lww<Scope>,
    /// Set for a session, which permits nothing that its parent does not. Never changed.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<TokenParent>,
}

/// The token from which a session derives. It is no session itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TokenParent {
    /// Its ID.
    #[serde(rename = "s")]
    Stored(String),
    /// A salted hash of the admin token of a configuration.
    #[serde(rename = "c")]
    Configured(#[serde(with = "serde_bytes")] [u8; 32]),
}

impl AdminTokenRow {
    /// The session with the limits of its parent. Not to be stored.
    #[must_use]
    pub fn limit_to(mut self, parent: &Self) -> Self {
        self.deleted |= parent.deleted;
        self.expires.value = self.expires.value.into_iter().chain(parent.expires.value).min();
        self.scope.value = self.scope.value.intersect(parent.scope.value.clone());
        self
    }

    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.value.is_some_and(|at| at <= now)
    }
}

/// The scope of a token.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    #[serde(rename = "a")]
    All,
    /// API calls by name, because a later release may have more of them.
    #[serde(rename = "c")]
    Calls(BTreeSet<String>),
}

impl Scope {
    /// Whether the scope includes this call.
    pub fn covers(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Calls(names) => names.contains(name),
        }
    }

    /// The intersection of both.
    #[must_use]
    pub fn intersect(self, other: Self) -> Self {
        match (self, other) {
            (Self::All, scope) | (scope, Self::All) => scope,
            (Self::Calls(a), Self::Calls(b)) => Self::Calls(a.intersection(&b).cloned().collect()),
        }
    }
}
