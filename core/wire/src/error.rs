//! Errors that end a connection.

use mews_base::id::NodeId;

/// Why a connection ended. No error is recoverable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The peer does not speak this protocol at all.
    #[error("the peer is not a Mews node")]
    NotMews,
    /// The two ends have no protocol version in common.
    #[error("the peer supports protocol versions {} to {}, this node {ours}", theirs.0, theirs.1)]
    Version {
        /// The newest version of this end.
        ours: u8,
        /// The range of versions of the peer.
        theirs: (u8, u8),
    },
    #[error("the handshake timed out")]
    HandshakeTimedOut,
    /// A handshake message is damaged or forged.
    #[error("the handshake is corrupted")]
    Handshake,
    /// The peer does not know the cluster's secret.
    #[error("the peer has a different rpc_secret")]
    Secret,
    /// The peer closed the connection at the check of the secret, which probably differs.
    #[error(
        "the peer closed the connection during the handshake; check that both nodes have the same \
         rpc_secret (after a ban, the one from before it), and that no ban has locked this node out"
    )]
    Refused,
    /// Another node answered than the one that was dialled.
    #[error("expected node {expected}, but found {found}")]
    WrongPeer { expected: NodeId, found: NodeId },
    /// The dialer has closed the connection after it had learned the ID of this node. So it does for a [wrong one](Self::WrongPeer).
    #[error("the peer has left during the handshake; it may look for another node")]
    Abandoned,
    /// The node has dialled itself.
    #[error("this is the address of this node itself")]
    Myself,
    /// The peer was silent for too long.
    #[error("the peer stopped responding")]
    Silent,
    /// A record is damaged, forged, repeated or out of order.
    #[error("a record is corrupted")]
    Damaged,
    /// The peer broke this rule of the protocol.
    #[error("protocol violation of the peer: {0}")]
    Protocol(&'static str),
    #[error("the connection is closed")]
    Closed,
}
