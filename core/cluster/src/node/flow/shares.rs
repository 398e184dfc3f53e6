//! Keeps one tenant from taking all places of requests in flight. Only a crowded node counts them.

use std::collections::BTreeMap;

use mews_base::id::{RequestId, Tenant};

use super::{REQUESTS_MAX, uplink::Admission};

/// With more requests in flight, a node is crowded.
pub(super) const UNSHARED_REQUESTS_MAX: usize = REQUESTS_MAX / 4 * 3;

/// The requests that began while the node was crowded.
#[derive(Default)]
pub(super) struct RequestShares(BTreeMap<RequestId, Tenant>);

impl RequestShares {
    /// A tenant gets at most as many places as it leaves free.
    pub(super) fn admit_request(
        &mut self,
        request: RequestId,
        tenant: Tenant,
        in_flight: usize,
    ) -> Admission {
        let taken = self.0.values().filter(|other| **other == tenant).count();
        if taken > REQUESTS_MAX.saturating_sub(in_flight) {
            return Admission::Refused;
        }
        self.0.insert(request, tenant);
        Admission::Now
    }

    pub(super) fn forget_request(&mut self, request: RequestId) {
        self.0.remove(&request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_leaves_half_of_the_remaining_places() {
        let mut shares = RequestShares::default();
        let mut in_flight = UNSHARED_REQUESTS_MAX;
        let admitted = ["a", "b", "a", "c"].map(|name| {
            let count = (in_flight + 1..)
                .take_while(|number| {
                    let request = RequestId((*number as u64).to_be_bytes());
                    shares.admit_request(request, Tenant::of(name), *number) == Admission::Now
                })
                .count();
            in_flight += count;
            count
        });
        assert_eq!(admitted, [256, 128, 0, 64]);
    }
}
