//! A listing shows an empty object in place of a damaged row, if no sound copy of that row can be
//! reached. The checker excuses such an entry only on the evidence of the simulated disks and
//! connections, never on a node's word.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::table::key;

use super::Stress;
use crate::{client::ClientRequest, host::RowState};

/// A host, and the number of the connection to it. The listing's own host needs none.
type Route = (usize, Option<u64>);

/// The disks and connections at one moment of a listing.
#[derive(Default)]
pub(super) struct ListingEvidence {
    /// The hosts that the listing's host can reach.
    routes: BTreeSet<Route>,
    /// The keys of the object rows that are damaged somewhere, each with the holders of a sound
    /// copy.
    damaged_rows: BTreeMap<Vec<u8>, BTreeSet<usize>>,
}

impl ListingEvidence {
    /// The objects of which no sound row was reachable from this moment to the `end`.
    fn list_unreachable_objects(&self, end: &Self) -> BTreeSet<String> {
        let mut objects = BTreeSet::new();
        for (row_key, sound_holders) in self.damaged_rows.iter().chain(&end.damaged_rows) {
            let mut lasting = self.routes.intersection(&end.routes);
            if !lasting.any(|(host, _)| sound_holders.contains(host)) {
                objects
                    .insert(String::from_utf8_lossy(key::parse_object_key(row_key)).into_owned());
            }
        }
        objects
    }
}

impl Stress {
    /// Call when a request is sent.
    pub(super) fn watch_listing(&mut self, request: u64, host: usize, s3_op: &ClientRequest) {
        let is_listing = matches!(s3_op, ClientRequest::List(..) | ClientRequest::ListPage(..));
        if !is_listing || !self.plan.options.has_failing_disks {
            return;
        }
        match self.gather_evidence(host) {
            Ok(evidence) => drop(self.disks.listings.insert(request, (host, evidence))),
            Err(error) => self.clients.errors.push(error),
        }
    }

    /// Call before the clients check the response.
    pub(super) fn excuse_unreachable_rows(&mut self, request: u64) {
        let Some((host, start)) = self.disks.listings.remove(&request) else { return };
        match self.gather_evidence(host) {
            Ok(end) => {
                self.clients.allow_placeholders(request, start.list_unreachable_objects(&end))
            }
            Err(error) => self.clients.errors.push(error),
        }
    }

    fn gather_evidence(&self, from: usize) -> Result<ListingEvidence, String> {
        let mut evidence = ListingEvidence::default();
        let hosts = &self.cluster.hosts;
        let Some(view) = hosts[from].view() else { return Ok(evidence) };
        let connections = self.cluster.net.list_working_connections(from);
        evidence.routes.extend(connections.map(|(peer, number)| (peer, Some(number))));
        evidence.routes.insert((from, None));
        for row_key in hosts.iter().flat_map(|host| host.list_flipped_objects()) {
            let position = key::position_of(row_key).ok_or("an object has no position")?;
            let mut sound_holders = BTreeSet::new();
            let mut is_damaged = false;
            for host in hosts.iter().filter(|it| it.is_up() && view.ring.holds(it.node, position)) {
                match host.inspect_object_row(row_key)? {
                    RowState::Sound => _ = sound_holders.insert(host.number),
                    RowState::Damaged => is_damaged = true,
                    RowState::Absent => {}
                }
            }
            if is_damaged {
                evidence.damaged_rows.insert(row_key.to_vec(), sound_holders);
            }
        }
        Ok(evidence)
    }
}

#[cfg(test)]
mod tests {
    use mews_core::id::BucketId;

    use super::*;

    #[test]
    fn a_sound_row_behind_a_lasting_connection_allows_no_placeholder() {
        let observe = |route| ListingEvidence {
            routes: [(0, None), route].into(),
            damaged_rows: [(key::object(BucketId([1; 16]), 0, b"photo"), [2].into())].into(),
        };
        let start = observe((2, Some(7)));
        assert!(start.list_unreachable_objects(&start).is_empty());
        for other_route in [(1, Some(7)), (2, Some(8))] {
            let excused = start.list_unreachable_objects(&observe(other_route));
            assert_eq!(excused, ["photo".to_owned()].into());
        }
    }
}
