//! Errors that end a connection.

use std::fmt;

use mews_base::id::NodeId;

/// Why a connection ended. No error is recoverable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WireError {
    /// The peer does not speak this protocol at all.
    NotMews,
    /// The two ends have no protocol version in common.
    Version {
        /// The newest version of this end.
        ours: u8,
        /// The range of versions of the peer.
        theirs: (u8, u8),
    },
    HandshakeTimedOut,
    /// A handshake message is damaged or forged.
    Handshake,
    /// The peer does not know the cluster's secret.
    Secret,
    /// The peer closed the connection at the check of the secret, which probably differs.
    Refused,
    /// Another node answered than the one that was dialled.
    WrongPeer {
        expected: NodeId,
        found: NodeId,
    },
    /// The node has dialled itself.
    Myself,
    /// The peer was silent for too long.
    Silent,
    /// A record is damaged, forged, repeated or out of order.
    Damaged,
    /// The peer broke this rule of the protocol.
    Protocol(&'static str),
    Closed,
}

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotMews => write!(f, "the peer is not a Mews node"),
            Self::Version { ours, theirs: (low, high) } => {
                write!(f, "the peer supports protocol versions {low} to {high}, this node {ours}")
            }
            Self::HandshakeTimedOut => write!(f, "the handshake timed out"),
            Self::Handshake => write!(f, "the handshake is corrupted"),
            Self::Secret => write!(f, "the peer has a different rpc_secret"),
            Self::Refused => {
                write!(
                    f,
                    "the peer closed the connection during the handshake; check that both nodes have the same rpc_secret"
                )
            }
            Self::WrongPeer { expected, found } => {
                write!(f, "expected node {expected}, but found {found}")
            }
            Self::Myself => write!(f, "this is the address of this node itself"),
            Self::Silent => write!(f, "the peer stopped responding"),
            Self::Damaged => write!(f, "a record is corrupted"),
            Self::Protocol(rule) => write!(f, "protocol violation of the peer: {rule}"),
            Self::Closed => write!(f, "the connection is closed"),
        }
    }
}

impl std::error::Error for WireError {}
