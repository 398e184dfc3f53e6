//! Drops live data on purpose, as an unknown bug in a recovery might. Its files must survive.
//!
//! The pause of expiry follows from the true events, and not from the problems that nodes report.
//! Otherwise the check would pass whenever no node notices the drop. Nothing expires during a
//! recovery, the drop must then become a problem, and that problem lasts until the operator accepts
//! the loss.
//!
//! The check covers only runs with the default undo period and ample disks, and without cuts or
//! wiped nodes (`swarm::recoveries`).

use std::collections::BTreeSet;

use mews_core::{domain::data::intent_op, store::Batch, table::upload::IntentRow, time::Timestamp};

use super::{DataKey, DropCheck, find_quorum_referrer};
use crate::{host::Host, rng::Rng};

impl DropCheck {
    /// Drops the data of one or two listed objects, on its running holders in the layout of host
    /// `at`. The nodes then remove its list and its references. Returns the keys of the objects.
    pub(crate) fn drop_live_data(
        &mut self,
        hosts: &[Host],
        at: usize,
        rng: &mut Rng,
        time: Timestamp,
    ) -> Result<Vec<String>, String> {
        let Some(view) = hosts[at].view() else { return Ok(Vec::new()) };
        let mut known: BTreeSet<DataKey> = self.listers.values().flatten().copied().collect();
        known.retain(|data| !self.is_dropped(*data) && !self.wrongly_dropped.contains(data));
        let find_key = |data| Some((data, find_quorum_referrer(hosts, at, data)?.key));
        let mut live: Vec<(DataKey, String)> = known.into_iter().filter_map(find_key).collect();
        let count = live.len().min(1 + rng.index(2));
        let mut keys = Vec::new();
        for _ in 0..count {
            let (data, key) = live.swap_remove(rng.index(live.len()));
            self.wrongly_dropped.insert(data);
            let holders = view.ring.holders(data.position);
            for host in hosts.iter().filter(|host| holders.contains(&host.node)) {
                commit_drop(host, data, time)?;
            }
            keys.push(key);
        }
        Ok(keys)
    }

    /// The operator has accepted a loss. That excuses only the earlier drops.
    pub(crate) fn end_pause(&mut self) {
        self.dropped_before_loss.append(&mut self.wrongly_dropped);
    }
}

/// Does nothing on a host that is off.
fn commit_drop(host: &Host, data: DataKey, time: Timestamp) -> Result<(), String> {
    let Some((db, _)) = host.stores() else { return Ok(()) };
    let batch = Batch::new(time, vec![intent_op(data.position, data.id, IntentRow::Dropped)]);
    let outcomes = db.commit(&[batch]);
    let committed = outcomes.and_then(|all| all.into_iter().try_for_each(|it| it.map(drop)));
    committed.map_err(|error| format!("host {} refuses a wrong drop: {error}", host.number))
}
