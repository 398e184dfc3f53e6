//! Recently replaced object versions.
//!
//! A reader may write a version back to this node before the writer's own message arrives. If a
//! later version has replaced it by then, the writer must be told: clients may have seen the
//! version, so it must not be written again over the later one. Messages do not outlive their
//! connection, and writers distrust late answers. So this set is kept in memory for a while, and
//! begins empty with each process.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use mews_base::{
    id::{Hash, VersionId},
    time::Timestamp,
};

/// Bounds the memory to some 2 MiB: the versions of [`VERSION_RETENTION`] at 3,000 overwrites a
/// second. Beyond that rate, a superseded writer may not learn whether its version had been seen.
const REMEMBERED_VERSIONS_MAX: usize = 1 << 16;

/// How long a version is remembered at least, if there is room: longer than a writer trusts an
/// answer.
pub const VERSION_RETENTION: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default)]
pub struct ReplacedVersions {
    /// When the last evicted version was replaced.
    last_evicted_at: Option<Timestamp>,
    /// In order of replacement.
    order: VecDeque<(Timestamp, u64)>,
    hashes: BTreeSet<u64>,
}

impl ReplacedVersions {
    pub(super) fn add(&mut self, at: Timestamp, row_key: &[u8], version: VersionId) {
        let hash = version_hash(row_key, version);
        if !self.hashes.insert(hash) {
            return;
        }
        self.order.push_back((at, hash));
        debug_assert_eq!(self.order.len(), self.hashes.len());
        if self.order.len() > REMEMBERED_VERSIONS_MAX
            && let Some((at, hash)) = self.order.pop_front()
        {
            self.hashes.remove(&hash);
            self.last_evicted_at = Some(at);
        }
    }

    /// Whether this version was stored here before it was replaced. `None` if it may have been
    /// evicted.
    pub(super) fn was_replaced(
        &self,
        at: Timestamp,
        row_key: &[u8],
        version: VersionId,
    ) -> Option<bool> {
        if self.hashes.contains(&version_hash(row_key, version)) {
            return Some(true);
        }
        let is_complete =
            self.last_evicted_at.is_none_or(|forgotten| forgotten.after(VERSION_RETENTION) < at);
        is_complete.then_some(false)
    }
}

/// A hash that identifies a version of an object. It includes the key, because one DeleteObjects
/// gives many objects the same version.
fn version_hash(row_key: &[u8], version: VersionId) -> u64 {
    let Hash(hash) = Hash::of(&[&version.0, row_key].concat());
    let mut prefix = [0; 8];
    prefix.copy_from_slice(&hash[..8]);
    u64::from_be_bytes(prefix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mews_base::time::Stamp;

    #[test]
    fn recently_evicted_replaced_version_is_reported_as_unknown() {
        let version = |n| VersionId::new(Stamp(n), [0; 8]);
        let now = Timestamp(1_000_000);
        let mut replaced = ReplacedVersions::default();
        for n in 0..REMEMBERED_VERSIONS_MAX as u64 {
            replaced.add(now, b"k", version(n));
        }
        assert_eq!(replaced.was_replaced(now, b"k", version(0)), Some(true));
        assert_eq!(replaced.was_replaced(now, b"l", version(0)), Some(false));
        replaced.add(now, b"k", version(REMEMBERED_VERSIONS_MAX as u64));
        assert_eq!(replaced.was_replaced(now, b"k", version(0)), None);
        assert_eq!(replaced.was_replaced(now, b"k", version(1)), Some(true));
        let later = now.after(VERSION_RETENTION * 2);
        assert_eq!(
            replaced.was_replaced(later, b"k", version(0)),
            Some(false),
            "nobody waits any more"
        );
        assert_eq!(replaced.order.len(), replaced.hashes.len());
    }
}
