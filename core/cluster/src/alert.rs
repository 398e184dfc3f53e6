//! Alerts as the host sees them. The module `alert` of `mews-admin` decides what is sent.

use std::fmt;

/// A message, ready for the host.
#[derive(Clone, PartialEq, Eq)]
pub enum Delivery {
    /// A POST, or without a body a GET. The host follows no redirect.
    Http { url: String, headers: Vec<(&'static str, String)>, body: Option<String> },
    /// A program and its arguments, only ever from the node's configuration. Its success counts as
    /// the status 200.
    Command { words: Vec<String>, title: String, text: String },
}

/// The answer of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub status: u16,
    /// The beginning of the body.
    pub text: String,
}

impl Receipt {
    pub const ACCEPTED: Self = Self { status: 200, text: String::new() };
}

/// Addresses and arguments contain secrets.
impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Delivery")
    }
}
