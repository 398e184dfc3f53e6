//! Tells a client that has stalled from one that shares a line with others.

use std::time::Duration;

use mews_base::time::Instant;

/// In bytes per second, like all rates here. A client at 1 Mbit/s always keeps its memory: a block of 1 MiB takes 8 s.
const FAST_RATE: u64 = 128 << 10;

/// The kernel requests more once half of [`UNSENT_BYTES_MAX`](super::UNSENT_BYTES_MAX) is sent: every 2 s at [`FAST_RATE`].
const FAST_LAG_MAX: Duration = Duration::from_secs(2);

/// The least mean rate of transfers on a shared line.
const SHARED_RATE: u64 = 4 << 10;

/// Enough for any number of uploads: a node with more memory has no faster line.
const JOINT_RATE_MAX: u64 = 64 << 10;

/// Outlasts a hiccup of Wi-Fi or DSL. Other tenants do not wait meanwhile, because some memory stays free for them.
const JOINT_LAG_MAX: Duration = Duration::from_secs(10);

/// On a crowded line, TCP may leave one connection silent for seconds while the others move.
const STALL_RATE: u64 = 1 << 10;
const STALL_LAG_MAX: Duration = Duration::from_secs(10);

/// An upload is far slower than its siblings once it is [`SIBLING_DEFICIT_MAX`] bytes behind this part of their mean.
const SIBLING_DIVISOR: u64 = 8;
const SIBLING_DEFICIT_MAX: u64 = 128 << 10;

/// The time over which a download that cannot pause must reach [`SHARED_RATE`].
const DELIVERY_PERIOD: Duration = Duration::from_secs(6);

fn compute_transfer_time(bytes: u64, rate: u64) -> Duration {
    Duration::from_micros(bytes.saturating_mul(1_000_000) / rate)
}

/// The progress of all clients of one tenant. The daemon's own delays do not count.
#[derive(Debug, Default)]
pub(super) struct JointPace {
    /// The clients for which the daemon waits.
    awaited: u64,
    /// The bytes that an average client would have moved if the daemon had always waited for it.
    mean_bytes: u64,
    /// The delay behind [`SHARED_RATE`] for each client, up to [`JOINT_RATE_MAX`].
    lag: Duration,
    updated_at: Instant,
}

impl JointPace {
    fn lag_at(&self, now: Instant) -> Duration {
        if self.awaited == 0 { self.lag } else { self.lag + now.since(self.updated_at) }
    }

    fn update_lag(&mut self, now: Instant) {
        // Capped, so that an outage is soon forgiven.
        self.lag = self.lag_at(now).min(2 * JOINT_LAG_MAX);
        self.updated_at = now;
    }
}

/// The progress of one client. Earlier speed earns no credit for a later stall.
#[derive(Debug, Default)]
pub(super) struct ClientPace {
    /// While the daemon waits for the client: the time and [`JointPace::mean_bytes`] at the beginning.
    wait: Option<(Instant, u64)>,
    /// The arrears before that wait.
    arrears: Arrears,
}

#[derive(Clone, Copy, Debug, Default)]
struct Arrears {
    fast_lag: Duration,
    shared_lag: Duration,
    stall_lag: Duration,
    sibling_deficit: u64,
}

impl ClientPace {
    pub(super) fn begin_wait(&mut self, now: Instant, joint: &mut JointPace) {
        if self.wait.is_none() {
            joint.update_lag(now);
            joint.awaited += 1;
            self.wait = Some((now, joint.mean_bytes));
        }
    }

    pub(super) fn end_wait(&mut self, joint: &mut JointPace) {
        if self.wait.take().is_some() {
            joint.awaited -= 1;
        }
    }

    pub(super) fn record_progress(&mut self, now: Instant, bytes: u64, joint: &mut JointPace) {
        let Arrears { fast_lag, shared_lag, stall_lag, sibling_deficit } =
            self.arrears_at(now, joint);
        self.arrears = Arrears {
            fast_lag: fast_lag.saturating_sub(compute_transfer_time(bytes, FAST_RATE)),
            shared_lag: shared_lag.saturating_sub(compute_transfer_time(bytes, SHARED_RATE)),
            stall_lag: stall_lag.saturating_sub(compute_transfer_time(bytes, STALL_RATE)),
            sibling_deficit: sibling_deficit.saturating_sub(bytes),
        };
        joint.update_lag(now);
        self.end_wait(joint);
        let clients = joint.awaited + 1;
        let rate = JOINT_RATE_MAX.min(clients * SHARED_RATE);
        joint.mean_bytes += bytes / clients;
        joint.lag = joint.lag.saturating_sub(compute_transfer_time(bytes, rate));
    }

    /// The delay behind [`FAST_RATE`], if that is too long and the daemon waits for the client.
    pub(super) fn find_excess_lag(&self, now: Instant, joint: &JointPace) -> Option<Duration> {
        let lag = self.arrears_at(now, joint).fast_lag;
        if self.wait.is_some() && lag >= FAST_LAG_MAX { Some(lag) } else { None }
    }

    /// Whether the tenant's clients move together, and this client keeps up with them.
    pub(super) fn shares_line(&self, now: Instant, joint: &JointPace) -> bool {
        let arrears = self.arrears_at(now, joint);
        // Stalled siblings lower the joint rate, which is no fault of a client that does its part.
        let does_its_part = arrears.shared_lag < FAST_LAG_MAX;
        (does_its_part || joint.lag_at(now) < JOINT_LAG_MAX)
            && arrears.stall_lag < STALL_LAG_MAX
            && arrears.sibling_deficit < SIBLING_DEFICIT_MAX
    }

    fn arrears_at(&self, now: Instant, joint: &JointPace) -> Arrears {
        let Some((since, mean_bytes)) = self.wait else { return self.arrears };
        let due = (joint.mean_bytes - mean_bytes) / SIBLING_DIVISOR;
        Arrears {
            fast_lag: self.arrears.fast_lag + now.since(since),
            shared_lag: self.arrears.shared_lag + now.since(since),
            stall_lag: self.arrears.stall_lag + now.since(since),
            sibling_deficit: self.arrears.sibling_deficit + due,
        }
    }
}

/// The progress of a download by the kernel's send queue. On a shared line, the daemon's writes are too far apart to
/// show whether the client reads.
#[derive(Debug, Default)]
pub struct DeliveryPace {
    period_began: Option<Instant>,
    /// The bytes that were queued at the beginning of the period, or written since.
    offered: u64,
}

impl DeliveryPace {
    pub fn record_write(&mut self, bytes: usize) {
        self.offered += bytes as u64;
    }

    /// Records that the kernel still has `queued` bytes. Returns whether the client reads fast enough to stay.
    pub fn check_progress(&mut self, now: Instant, queued: u64) -> bool {
        let delivered = self.offered.saturating_sub(queued);
        match self.period_began {
            Some(began) if compute_transfer_time(delivered, SHARED_RATE) < DELIVERY_PERIOD => {
                now.since(began) < DELIVERY_PERIOD
            }
            Some(_) | None => {
                *self = Self { period_began: Some(now), offered: queued };
                true
            }
        }
    }
}
