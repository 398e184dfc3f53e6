//! Errors that end a connection.

use mews_base::{
    id::NodeId,
    level::{FULL_STOP_ADVICE, Level},
};

use crate::preamble::FIRST_LEVEL_VERSION;

fn explain_versions(ours: u8, (oldest, newest): (u8, u8)) -> String {
    if newest >= ours {
        return format!(
            "the peer supports protocol versions {oldest} to {newest}, this node {ours}; upgrade \
             this node"
        );
    }
    let release =
        if newest < FIRST_LEVEL_VERSION { "0.2.0 or earlier" } else { Level(newest).release() };
    format!("the peer runs {release}, which is too old for this node; {FULL_STOP_ADVICE}")
}

/// Why a connection ended. No error is recoverable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The peer does not speak this protocol at all.
    #[error("the peer is not a Mews node")]
    NotMews,
    /// The two ends have no protocol version in common.
    #[error("{}", explain_versions(*ours, *theirs))]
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
    /// The dialer has closed the connection after it had learned the ID of this node. So it does
    /// for a [wrong one](Self::WrongPeer).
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_negotiation_names_the_node_to_upgrade() {
        let explain = |theirs| WireError::Version { ours: Level::CURRENT.0, theirs }.to_string();
        assert!(explain((1, 1)).starts_with("the peer runs 0.2.0 or earlier"));
        assert!(explain((1, 9)).starts_with("the peer runs 0.9.0"));
        assert!(explain((1, 9)).ends_with(FULL_STOP_ADVICE));
        assert!(explain((100, 102)).ends_with("upgrade this node"));
    }
}
