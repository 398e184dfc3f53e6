//! Keeps the limits of a connection current. They change with the settings, the layout and the time
//! of day.

use std::{sync::Arc, time::Duration};

use mews_core::{id::NodeId, time::Instant, wire::RateLimits};

use crate::{host::Host, runtime::Runtime};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct LimitsPoller {
    next_at: Instant,
}

impl LimitsPoller {
    /// Asks the node if it is time. Call it before sending; an idle connection needs no timer for
    /// it.
    pub fn poll<R: Runtime>(
        &mut self,
        host: &Arc<Host<R>>,
        peer: Option<NodeId>,
    ) -> Option<RateLimits> {
        let now = host.clock.mono();
        (now >= self.next_at).then(|| {
            self.next_at = now.after(POLL_INTERVAL);
            host.with_node_now(|node, now| node.find_rate_limits(now, peer))
        })
    }
}
