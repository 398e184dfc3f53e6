//! Chooses the entries to evict. The trash has no index by bucket and date, which would cost each
//! write another row.
//!
//! A [`Survey`] takes 3 MiB however many entries there are, plus 40 bytes for each bucket.
//! [`DataUsers`] takes about 32 bytes for each large object or part. Its entries weigh at least 15
//! times as much, so the budget bounds that memory.

use std::collections::BTreeMap;

use mews_base::{
    id::{BucketId, VersionId},
    time::Timestamp,
};
use mews_store::trash::entry::Owner;

use super::budget::{compute_target, lacks_room};

/// A survey merges its groups after this many further entries.
const MERGE_INTERVAL: usize = 1 << 15;

/// A merged group has at most this fraction of all weight. Each merge can move a cutoff by one
/// group, which adds up to less than 1 % for the largest trash.
const GROUP_DIVISOR: u64 = 1 << 13;

/// The bucket that an entry counts for. `None` for a block list or a manifest that no entry names,
/// as after an aborted upload.
pub(super) type Account = Option<BucketId>;

/// For each account that loses entries, the date of the last one.
pub(super) type Cutoffs = BTreeMap<Account, Timestamp>;

/// Packed, because a sweep may keep a million.
#[derive(Clone, Copy, Debug)]
#[repr(C, packed(4))]
struct DataUser {
    date: Timestamp,
    /// An index into [`DataUsers::buckets`].
    bucket: u32,
}

/// The newest object that names each block list and manifest.
#[derive(Debug, Default)]
pub(super) struct DataUsers {
    /// By [`shorten_id`].
    users: BTreeMap<u64, DataUser>,
    buckets: Vec<BucketId>,
    bucket_indexes: BTreeMap<BucketId, u32>,
}

/// Two IDs collide in fewer than one of ten million full sweeps. Both then share the fate of the
/// newer object.
fn shorten_id(data: VersionId) -> u64 {
    u64::from_le_bytes(*blake3::hash(&data.0).as_bytes().first_chunk().expect("32 bytes"))
}

impl DataUsers {
    /// The account of an entry, and its date there. A block list or a manifest shares the fate of
    /// its object.
    pub(super) fn find_account(&self, owner: Owner, date: Timestamp) -> (Account, Timestamp) {
        match owner {
            Owner::Bucket(bucket) => (Some(bucket), date),
            Owner::Data(data) => match self.users.get(&shorten_id(data)) {
                Some(user) => (Some(self.buckets[user.bucket as usize]), user.date),
                None => (None, date),
            },
        }
    }

    /// Call in key order, so that each entry precedes the data that it names.
    pub(super) fn add_user(&mut self, account: Account, date: Timestamp, named: Vec<VersionId>) {
        let Some(id) = account else { return };
        for data in named {
            let bucket = *self.bucket_indexes.entry(id).or_insert_with(|| {
                self.buckets.push(id);
                u32::try_from(self.buckets.len() - 1).expect("the budget bounds the entries")
            });
            let user = DataUser { date, bucket };
            let newest = self.users.entry(shorten_id(data)).or_insert(user);
            let newest_date = newest.date;
            if newest_date < date {
                *newest = user;
            }
        }
    }
}

/// Entries of one account with adjacent dates.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    account: Account,
    /// The date of the newest entry.
    date: Timestamp,
    weight: u64,
}

/// The weight of the entries, by account and date.
#[derive(Debug, Default)]
pub(super) struct Survey {
    groups: Vec<Group>,
    /// The number of groups that the last merge has left.
    merged_count: usize,
}

impl Survey {
    pub(super) fn add_entry(&mut self, account: Account, date: Timestamp, weight: u64) {
        self.groups.push(Group { account, date, weight });
        if self.groups.len() >= self.merged_count + MERGE_INTERVAL {
            self.merge_groups();
        }
    }

    /// Merges by weight. With periods of a fixed length, a whole burst of deletions would be
    /// evicted at once.
    fn merge_groups(&mut self) {
        let weight_max = sum_weights(&self.groups) / GROUP_DIVISOR;
        self.groups.sort_unstable();
        self.groups.dedup_by(|next, group| {
            let fits = next.account == group.account && group.weight + next.weight <= weight_max;
            if fits {
                group.date = next.date;
                group.weight += next.weight;
            }
            fits
        });
        self.merged_count = self.groups.len();
    }

    /// Makes room if it is lacking. Entries without a bucket go first, then the oldest of the
    /// largest buckets.
    pub(super) fn choose_cutoffs(mut self, budget: u64) -> Cutoffs {
        let mut cutoffs = Cutoffs::new();
        if !lacks_room(sum_weights(&self.groups), budget) {
            return cutoffs;
        }
        self.groups.sort_unstable();
        let list_accounts = || self.groups.chunk_by(|a, b| a.account == b.account);
        let buckets = list_accounts().filter(|groups| groups[0].account.is_some());
        let share = find_share(buckets.map(sum_weights).collect(), compute_target(budget));
        for groups in list_accounts() {
            let limit = if groups[0].account.is_some() { share } else { 0 };
            let mut newer_weight = 0;
            for group in groups.iter().rev() {
                newer_weight += group.weight;
                if newer_weight > limit {
                    cutoffs.insert(group.account, group.date);
                    break;
                }
            }
        }
        cutoffs
    }
}

fn sum_weights(groups: &[Group]) -> u64 {
    groups.iter().map(|group| group.weight).sum()
}

/// The greatest limit for each bucket with which these weights fit into the room.
fn find_share(mut weights: Vec<u64>, mut room: u64) -> u64 {
    weights.sort_unstable();
    for (index, weight) in weights.iter().enumerate() {
        let share = room / (weights.len() - index) as u64;
        if *weight > share {
            return share;
        }
        room -= weight;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: Account = Some(BucketId([2; 16]));
    const BUDGET: u64 = 512 << 20;

    #[test]
    fn survey_of_many_entries_has_bounded_memory_and_evicts_little_extra() {
        const COUNT: u64 = 1 << 17;
        const WEIGHT: u64 = BUDGET / COUNT;
        let mut survey = Survey::default();
        survey.add_entry(Some(BucketId([1; 16])), Timestamp(0), WEIGHT);
        for index in 0..COUNT {
            // Each date occurs once, in an order that is unrelated to the keys.
            survey.add_entry(BUSY, Timestamp(1 + index * 48_271 % COUNT), WEIGHT);
        }
        assert!(survey.groups.capacity() * size_of::<Group>() <= 3 << 20);
        let cutoffs = survey.choose_cutoffs(BUDGET);
        assert_eq!(Vec::from_iter(cutoffs.keys()), [&BUSY]);
        let kept = (COUNT - cutoffs[&BUSY].0) * WEIGHT;
        let target = compute_target(BUDGET);
        assert!((target - target / 100..=target).contains(&kept), "{kept} of {target}");
    }

    #[test]
    fn eviction_leaves_20_000_objects_of_8_kib() {
        let weight = mews_store::trash::weigh(&[0; 300], &[0; 8192 + 500]);
        let mut survey = Survey::default();
        for date in 1..=29_000 {
            survey.add_entry(BUSY, Timestamp(date), weight);
        }
        assert!(survey.choose_cutoffs(BUDGET)[&BUSY] <= Timestamp(9000));
    }
}
