//! The mark of a ban: enough to keep a thief out after the loss of the keyring. It has no secret,
//! so it can be on each disk of a node, and in its snapshots.

use std::collections::BTreeSet;

use mews_base::id::{Hash, NodeId};
use serde::{Deserialize, Serialize};

use super::{Ban, Keyring, KeyringFile, Secret, decode_file, encode_file};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BanMark {
    /// The fingerprints of the values of `rpc_secret` that a thief may know.
    old_secrets: BTreeSet<Hash>,
    /// The fingerprints of the shares.
    shares: BTreeSet<Hash>,
    members: BTreeSet<NodeId>,
    banned: BTreeSet<NodeId>,
}

impl BanMark {
    /// `None` without a ban. `rpc_secret` is the configured one, which a stolen node may have, too.
    pub(crate) fn describe_file(file: &KeyringFile, rpc_secret: Secret) -> Option<Self> {
        let ban = file.keyring.ban.as_ref()?;
        Some(Self {
            old_secrets: [file.first_secret, rpc_secret].map(Secret::to_fingerprint).into(),
            shares: file.keyring.list_fingerprints(),
            members: ban.members.clone(),
            banned: ban.banned.clone(),
        })
    }

    /// The latest of the saved marks whose ban the keyring has lost. A new `rpc_secret` voids those
    /// of a node without a ban.
    pub fn find_lost(saved: &[Vec<u8>], file: &KeyringFile, rpc_secret: Secret) -> Option<Self> {
        let secret = if file.keyring.ban.is_some() { file.first_secret } else { rpc_secret };
        // The node replaces a damaged one.
        let marks = saved.iter().filter_map(|bytes| decode_file::<Self>(bytes).ok());
        marks
            .filter(|mark| mark.old_secrets.contains(&secret.to_fingerprint()))
            .filter(|mark| mark.is_ahead_of(file))
            .max_by_key(|mark| (mark.shares.len(), mark.members.len()))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        encode_file(self)
    }

    pub fn locks_out(&self, node: NodeId) -> bool {
        !self.members.contains(&node)
    }

    /// Whether it has all bans of the file, and a further one that the operator has not given up.
    pub(crate) fn is_ahead_of(&self, file: &KeyringFile) -> bool {
        let own = file.keyring.list_fingerprints();
        own.is_subset(&self.shares)
            && self.shares.difference(&own).any(|share| !file.given_up.contains(share))
    }

    /// As [`Keyring::is_rival_of`].
    pub(crate) fn is_rival_of(&self, other: &Keyring) -> bool {
        let theirs = other.list_fingerprints();
        other.ban.as_ref().is_some_and(|ban| ban.members != self.members)
            && !theirs.is_subset(&self.shares)
            && !theirs.is_superset(&self.shares)
    }

    /// For the status: a ban that no node is known to have saved.
    pub(crate) fn to_ban(&self) -> Ban {
        let mut ban = Ban::default();
        ban.members.clone_from(&self.members);
        ban.banned.clone_from(&self.banned);
        ban
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trust::{JoinToken, Welcome};

    const OLD: Secret = Secret([1; 32]);
    const CONFIGURED: Secret = Secret([2; 32]);

    fn with_bans(shares: &[u8]) -> KeyringFile {
        let mut file = KeyringFile { first_secret: OLD, ..KeyringFile::default() };
        for share in shares {
            let members = [NodeId([1; 32])].into();
            file.keyring.add_ban(&BTreeSet::new(), members, Secret([*share; 32]));
        }
        file
    }

    fn is_lost(file: &KeyringFile, rpc_secret: Secret) -> bool {
        let mark = BanMark::describe_file(&with_bans(&[5, 6]), CONFIGURED).expect("a ban");
        BanMark::find_lost(&[b"damaged".to_vec(), mark.encode()], file, rpc_secret).is_some()
    }

    #[test]
    fn mark_counts_until_the_ban_is_back_or_the_secret_is_new() {
        let fresh = Secret([3; 32]);
        assert!(is_lost(&with_bans(&[]), OLD) && is_lost(&with_bans(&[]), CONFIGURED));
        assert!(!is_lost(&with_bans(&[]), fresh));
        assert!(is_lost(&with_bans(&[5]), fresh), "a keyring with a ban keeps the old secret");
        for shares in [&[5, 6][..], &[5, 6, 7], &[7]] {
            assert!(!is_lost(&with_bans(shares), OLD), "{shares:?}");
        }
    }

    #[test]
    fn mark_of_a_ban_that_a_join_has_given_up_does_not_count() {
        let mut file = with_bans(&[5, 6]);
        let token = JoinToken { node: NodeId([2; 32]), address: "a:1".to_owned(), secret: OLD };
        let welcome = Welcome {
            first_secret: OLD,
            keyring: Keyring::default(),
            configured_keys: Vec::new(),
            predecessor: None,
            options: None,
        };
        file.accept_welcome(&token, &welcome);
        assert!(file.keyring.ban.is_none() && !is_lost(&file, OLD));
    }
}
