//! The secrets that the members of a cluster share, and their merge.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::{Hash, NodeId};
use serde::{Deserialize, Serialize};

use super::Secret;
use crate::{cbor, view::EncryptionKey};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keyring {
    pub ban: Option<Ban>,
    /// The keys of `mews encryption rotate`, each with the nodes that have saved it.
    pub keys: BTreeMap<Secret, BTreeSet<NodeId>>,
    /// The number of rotations since the last ban, and the key that encrypts new objects.
    pub active_key: Option<(u64, Secret)>,
}

/// The result of all bans so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban {
    /// One for each ban. A node that a ban has locked out lacks its share.
    shares: BTreeSet<Secret>,
    /// The only nodes that may connect.
    pub members: BTreeSet<NodeId>,
    /// No invitation admits these.
    pub banned: BTreeSet<NodeId>,
    /// The members that have saved all shares.
    pub saved_by: BTreeSet<NodeId>,
}

/// Two bans were made without knowledge of each other, and keep different members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RivalBan;

impl Ban {
    /// Whether a majority of the nodes with a role has saved it, or all of them that remain.
    pub fn holds(&self, with_role: &BTreeSet<NodeId>) -> bool {
        let saved = self.saved_by.intersection(with_role).count();
        saved * 2 > with_role.len() || saved == self.members.intersection(with_role).count()
    }
}

impl Keyring {
    /// `None` for an empty one.
    pub(crate) fn digest(&self) -> Option<Hash> {
        (*self != Self::default()).then(|| Hash::of(&cbor::append_encoded(Vec::new(), self)))
    }

    /// The secret of the cluster, if a ban has changed it.
    pub fn secret(&self) -> Option<Secret> {
        let shares: Vec<u8> = self.ban.as_ref()?.shares.iter().flat_map(|share| share.0).collect();
        Some(Secret(blake3::derive_key("Mews 2026 secret of a cluster", &shares)))
    }

    pub fn locks_out(&self, node: NodeId) -> bool {
        self.ban.as_ref().is_some_and(|ban| !ban.members.contains(&node))
    }

    pub fn is_banned(&self, node: NodeId) -> bool {
        self.ban.as_ref().is_some_and(|ban| ban.banned.contains(&node))
    }

    pub(crate) fn count_bans(&self) -> usize {
        self.ban.as_ref().map_or(0, |ban| ban.shares.len())
    }

    /// Those of the shares.
    pub(super) fn list_fingerprints(&self) -> BTreeSet<Hash> {
        self.ban.iter().flat_map(|ban| &ban.shares).map(|share| share.to_fingerprint()).collect()
    }

    pub fn lacks_ban_of(&self, other: &Self) -> bool {
        !other.list_fingerprints().is_subset(&self.list_fingerprints())
    }

    /// Whether each has a ban that the other lacks, and they keep different members.
    pub(crate) fn is_rival_of(&self, other: &Self) -> bool {
        self.ban.as_ref().zip(other.ban.as_ref()).is_some_and(|(ours, theirs)| {
            !ours.shares.is_subset(&theirs.shares)
                && !ours.shares.is_superset(&theirs.shares)
                && ours.members != theirs.members
        })
    }

    pub(crate) fn add_member(&mut self, node: NodeId) {
        if let Some(ban) = self.ban.as_mut().filter(|ban| !ban.banned.contains(&node)) {
            ban.members.insert(node);
        }
    }

    /// Changes the secret, and locks out all nodes but `members`.
    pub(crate) fn add_ban(
        &mut self,
        banned: &BTreeSet<NodeId>,
        members: BTreeSet<NodeId>,
        share: Secret,
    ) {
        let ban = self.ban.get_or_insert_default();
        ban.shares.insert(share);
        ban.banned = &(&ban.banned | banned) - &members;
        ban.members = members;
        ban.saved_by = BTreeSet::new();
        // The thief may have chosen a number that no rotation can exceed.
        self.active_key = self.active_key.map(|(_, key)| (0, key));
    }

    pub(crate) fn activate_key(&mut self, key: Secret) {
        self.keys.entry(key).or_default();
        self.active_key = Some((self.active_key.map_or(0, |it| it.0).saturating_add(1), key));
    }

    /// These keys and the `configured` ones. The first one encrypts.
    pub fn list_encryption_keys(&self, configured: &[EncryptionKey]) -> Vec<EncryptionKey> {
        let to_key = |secret: &Secret| EncryptionKey::new(secret.0);
        let mut keys = Vec::from_iter(self.active_key.map(|(_, key)| to_key(&key)));
        if keys.is_empty() && configured.is_empty() {
            // A key that few nodes have saved must not become the first.
            return keys;
        }
        for key in configured.iter().copied().chain(self.keys.keys().map(to_key)) {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        keys
    }

    /// Records that `node` has the keyring `saved` on its disk.
    pub(crate) fn record_saved(&mut self, node: NodeId, saved: &Self) {
        for key in saved.keys.keys() {
            self.keys.entry(*key).or_default().insert(node);
        }
        if self.secret() == saved.secret()
            && let Some(ban) = &mut self.ban
        {
            ban.saved_by.insert(node);
        }
    }

    pub(super) fn add_keys_of(&mut self, other: &Self) {
        for (key, holders) in &other.keys {
            self.keys.entry(*key).or_default().extend(holders);
        }
    }

    /// Merges the keyring of a member. A rival's changes nothing.
    pub(crate) fn merge(&mut self, other: &Self) -> Result<(), RivalBan> {
        if self.is_rival_of(other) {
            return Err(RivalBan);
        }
        let latest_key = self.active_key.max(other.active_key);
        match (&mut self.ban, &other.ban) {
            (None, None) => self.active_key = latest_key,
            (Some(ours), Some(theirs)) if ours.shares == theirs.shares => {
                ours.members.extend(&theirs.members);
                ours.saved_by.extend(&theirs.saved_by);
                ours.banned.extend(&theirs.banned);
                self.active_key = latest_key;
            }
            (Some(_), None) => {}
            (Some(ours), Some(theirs)) if ours.shares.is_superset(&theirs.shares) => {}
            (Some(ours), Some(theirs)) if !ours.shares.is_subset(&theirs.shares) => {
                ours.shares.extend(&theirs.shares);
                ours.banned.extend(&theirs.banned);
                ours.saved_by.clear();
                self.active_key = latest_key;
            }
            (_, Some(_)) => {
                self.ban.clone_from(&other.ban);
                self.active_key = other.active_key.or(self.active_key.map(|(_, key)| (0, key)));
            }
        }
        self.add_keys_of(other);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_ids(names: &[u8]) -> BTreeSet<NodeId> {
        names.iter().map(|name| NodeId([*name; 32])).collect()
    }

    fn with_ban(mut keyring: Keyring, share: u8, members: &[u8]) -> Keyring {
        keyring.add_ban(&to_ids(&[9]), to_ids(members), Secret([share; 32]));
        keyring
    }

    #[test]
    fn rotation_after_a_ban_wins_over_a_key_of_the_thief_and_no_key_is_lost() {
        let planted = Secret([200; 32]);
        let fresh = Secret([1; 32]);
        let keys = [(planted, to_ids(&[2]))].into();
        let absent = Keyring { ban: None, keys, active_key: Some((u64::MAX, planted)) };
        for mut absent in [with_ban(absent.clone(), 2, &[1, 2]), absent] {
            let mut ours = with_ban(Keyring::default(), 1, &[1, 2]);
            ours.activate_key(fresh);
            ours.merge(&absent).and_then(|()| absent.merge(&ours)).expect("no rivals");
            assert_eq!(ours, absent);
            assert_eq!(
                ours.list_encryption_keys(&[]),
                [fresh.0, planted.0].map(EncryptionKey::new)
            );
        }
    }

    #[test]
    fn a_rival_with_more_bans_changes_nothing() {
        let ours = with_ban(Keyring::default(), 1, &[1, 2]);
        let rival = (2..9).fold(Keyring::default(), |it, share| with_ban(it, share, &[1, 2, 3]));
        let mut merged = ours.clone();
        assert_eq!(merged.merge(&rival), Err(RivalBan));
        assert_eq!(merged, ours);
    }

    #[test]
    fn a_ban_holds_on_a_majority_or_on_all_that_remain() {
        let holds = |members, saved_by| {
            let ban =
                Ban { members: to_ids(members), saved_by: to_ids(saved_by), ..Ban::default() };
            ban.holds(&to_ids(&[1, 2, 3, 4, 5]))
        };
        assert!(holds(&[1, 2, 3, 4], &[1, 2, 3]) && holds(&[1, 2], &[1, 2]));
        assert!(!holds(&[1, 2, 3, 4, 6], &[1, 2, 6]));
    }
}
