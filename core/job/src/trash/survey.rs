//! Chooses the entries to evict. The trash has no index by bucket and date, which would cost each write another row.
//!
//! A survey keeps no keys: 16 bytes for each entry, and 40 for each ID of data. The budget bounds both numbers.

use std::collections::BTreeMap;

use mews_base::{
    id::{BucketId, VersionId},
    time::Timestamp,
};
use mews_store::trash::entry::Owner;

/// Whether entries must be evicted. The rest of the budget lasts until the job has done that.
pub(super) fn lacks_room(weight: u64, budget: u64) -> bool {
    weight > budget - budget / 4
}

/// The bucket that an entry counts for. `None` for a block list or a manifest that no entry names, as after an aborted upload.
type Account = Option<BucketId>;

/// For each account that loses entries, the date of the last one.
pub(super) type Cutoffs = BTreeMap<Account, Timestamp>;

#[derive(Default)]
pub(super) struct Survey {
    /// The date and the weight of each entry.
    accounts: BTreeMap<Account, Vec<(Timestamp, u64)>>,
    /// The date and the bucket of the newest object that names the data.
    users: BTreeMap<VersionId, (Timestamp, BucketId)>,
}

impl Survey {
    /// The account of an entry, and its date there. A block list or a manifest shares the fate of its object.
    pub(super) fn find_account(&self, owner: Owner, date: Timestamp) -> (Account, Timestamp) {
        match owner {
            Owner::Bucket(bucket) => (Some(bucket), date),
            Owner::Data(data) => {
                self.users.get(&data).map_or((None, date), |(date, bucket)| (Some(*bucket), *date))
            }
        }
    }

    /// Call in key order, so that each entry precedes the data that it names.
    pub(super) fn add_entry(
        &mut self,
        owner: Owner,
        date: Timestamp,
        weight: u64,
        named: Vec<VersionId>,
    ) {
        let (account, date) = self.find_account(owner, date);
        self.accounts.entry(account).or_default().push((date, weight));
        let Some(bucket) = account else { return };
        for data in named {
            let user = self.users.entry(data).or_insert((date, bucket));
            *user = (date, bucket).max(*user);
        }
    }

    /// Frees half of the budget if room is lacking. Entries without a bucket go first, then the oldest of the largest buckets.
    pub(super) fn choose_cutoffs(&mut self, budget: u64) -> Cutoffs {
        let sum_weights =
            |entries: &Vec<(Timestamp, u64)>| entries.iter().map(|(_, weight)| weight).sum::<u64>();
        let mut cutoffs = Cutoffs::new();
        if !lacks_room(self.accounts.values().map(sum_weights).sum(), budget) {
            return cutoffs;
        }
        let buckets = self.accounts.iter().filter(|(account, _)| account.is_some());
        let share =
            find_share(buckets.map(|(_, entries)| sum_weights(entries)).collect(), budget / 2);
        for (account, entries) in &mut self.accounts {
            let limit = if account.is_some() { share } else { 0 };
            entries.sort_unstable();
            let mut newer_weight = 0;
            for (date, weight) in entries.iter().rev() {
                newer_weight += weight;
                if newer_weight > limit {
                    cutoffs.insert(*account, *date);
                    break;
                }
            }
        }
        cutoffs
    }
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
