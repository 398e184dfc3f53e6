//! The protocol between nodes: one [`Connection`] for each TCP connection, bytes in, bytes out.
//!
//! A connection begins with a preamble in the clear (the versions and ciphers of each end). The
//! handshake follows: Noise, `Noise_XXpsk3_25519_{ChaChaPoly|AESGCM}_BLAKE2s`. A node's id is its
//! static public key, and the cluster's secret is the pre-shared key. The prologue is both
//! preambles, which prevents downgrade attacks. Then encrypted records of up to 16 KiB carry the
//! frames of many streams. A stream is one request and its response.
//!
//! The first message may name a [preferred secret](Identity::preferred_secrets) by its hash. If the
//! second one repeats that name after its hello, this secret is the pre-shared key.
//!
//! The shell does this for each connection:
//! 1. read from the socket into a buffer and pass it to [`Connection::handle_input`];
//! 2. write the output of [`Connection::poll_output`], whenever the socket accepts more and after
//!    every other call;
//! 3. call [`Connection::poll_event`] until it returns `None`, after every call above and below;
//! 4. call [`Connection::handle_timeout`] at the time given by [`Connection::poll_timeout`];
//! 5. after an error, or when the socket has closed: call [`Connection::close`], take the last
//!    events, drop the connection.

#![forbid(unsafe_code)]
// Tests may match one variant and ignore all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

mod cipher;
mod connection;
mod delay;
mod error;
mod frame;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod handshake;
mod incoming;
mod keepalive;
pub mod limits;
mod noise;
mod outgoing;
mod pacer;
mod preamble;
mod rate_meter;
mod receive;
mod send;
#[cfg(test)]
mod tests;
mod throttle;
mod timeout;
mod traffic;

use std::fmt;

use bytes::Bytes;
use curve25519_dalek::MontgomeryPoint;

pub use connection::Connection;
pub use error::WireError;
use mews_base::{error::PeerError, id::NodeId};
pub use noise::Cipher;
pub use preamble::{PREAMBLE_LEN, PROTOCOL_VERSIONS};
pub use rate_meter::{Rate, Rates};
pub use timeout::RequestTimeout;
pub use traffic::{RateLimits, TrafficSchedule, TrafficShare};

/// Priority classes for sending. They are strict: less urgent classes wait as long as a more urgent
/// one has data to send and credit for it. A response has the priority of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Priority {
    /// Cluster management: gossip, layouts.
    Control,
    /// Client requests for rows.
    Request,
    /// Client requests with a block in the request or in the response.
    Bulk,
    /// Background jobs: anti-entropy, repair, rebalancing.
    Background,
}

impl Priority {
    /// The most urgent first.
    pub const ALL: [Self; 4] = [Self::Control, Self::Request, Self::Bulk, Self::Background];
}

/// A request or a response: a head to be decoded, and a payload that passes through.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Message {
    pub head: Bytes,
    /// A block as it is stored, or nothing.
    pub payload: Bytes,
}

impl Message {
    pub fn len(&self) -> usize {
        self.head.len() + self.payload.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Message({} + {} bytes)", self.head.len(), self.payload.len())
    }
}

/// A node's keys.
#[derive(Clone)]
pub struct Identity {
    /// The static X25519 private key.
    pub key: [u8; 32],
    /// The static public key.
    pub id: NodeId,
    /// The cluster's pre-shared secret.
    pub secret: [u8; 32],
    /// Secrets that replace it if both ends have one. A dialer offers the first, and an acceptor
    /// takes any.
    pub preferred_secrets: Vec<[u8; 32]>,
    /// Whether this machine has instructions for AES. If both ends have them, AES-GCM is used.
    pub has_aes: bool,
    /// The oldest and the newest protocol version to offer.
    pub versions: (u8, u8),
}

impl Identity {
    pub fn new(key: [u8; 32], secret: [u8; 32], has_aes: bool) -> Self {
        // RFC 7748 §5: the base point times the clamped scalar.
        let id = NodeId(MontgomeryPoint::mul_base_clamped(key).to_bytes());
        Self {
            key,
            id,
            secret,
            preferred_secrets: Vec::new(),
            has_aes,
            versions: PROTOCOL_VERSIONS,
        }
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({:?}, aes: {})", self.id, self.has_aes)
    }
}

/// One request and its response, on one connection. Both ends may open streams; each end has its
/// own ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub(crate) u64);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The peer is authenticated and knows the secret. The first event, and only once.
    Established {
        peer: NodeId,
        /// The newest protocol version of both ends.
        protocol: u8,
    },
    /// A request of the peer. Requires one [`Connection::respond`], unless [`Event::Cancelled`]
    /// comes first.
    Request {
        stream: StreamId,
        /// Chosen by the peer.
        priority: Priority,
        message: Message,
    },
    /// The result of a request of this end. Exactly one for each, unless it was cancelled by
    /// [`Connection::cancel`].
    Response {
        stream: StreamId,
        /// The peer's response; [`PeerError::TimedOut`] after a timeout, [`PeerError::Unreachable`]
        /// if the connection ended, [`PeerError::Busy`] if the peer had no room for its response.
        result: Result<Message, PeerError>,
    },
    /// The peer has cancelled this request; a response would be ignored.
    Cancelled { stream: StreamId },
}
