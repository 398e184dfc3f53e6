//! The operator's limits on what a node sends, shared among its connections.
//!
//! A connection sends a piece, books its time at the end of the node's schedule, and waits until
//! then. So connections take turns. Small messages are counted, but never wait.

use std::time::Duration;

use mews_base::time::Instant;

use super::{
    pacer::{Pacer, Piece},
    send::{Cargo, Pieces},
};

/// Rows have a fixed timeout. After this time, they exceed the limit instead of failing.
const ROW_WAIT_MAX: Duration = Duration::from_secs(3);

/// How long the bytes that did not wait can hold up others.
const DEBT_MAX: Duration = Duration::from_millis(500);

/// For this time after a client's block, background blocks get only one part in so many.
const CLIENT_PRECEDENCE: (Duration, u64) = (Duration::from_millis(50), 40);

/// The limits that apply to a connection now, in bytes per second for the whole node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateLimits {
    pub total: Option<u64>,
    /// For the blocks of background jobs.
    pub background: Option<u64>,
}

/// The time that the connections of one node have booked under each limit.
#[derive(Debug, Default)]
pub struct TrafficSchedule {
    total: Pacer,
    background: Pacer,
    clients_until: Instant,
}

/// The place of one connection in the schedule.
#[derive(Debug, Default)]
pub struct TrafficShare {
    pub limits: RateLimits,
    total: Pacer,
    background: Pacer,
    behind_clients: Pacer,
    rows_waiting_since: Option<Instant>,
}

impl TrafficShare {
    /// The length of the piece that the total limit allows now, or else when to ask again.
    pub fn find_piece(&self, now: Instant) -> Result<usize, Instant> {
        find_piece_within(self.total, now, self.limits.total)
    }

    /// Books bytes under the total limit.
    pub fn record_sent(&mut self, now: Instant, schedule: &mut TrafficSchedule, bytes: usize) {
        if let Some(rate) = self.limits.total {
            schedule.total.record_sent(now, rate, bytes);
            self.total = schedule.total;
        }
    }

    /// `throttled` is what the throttle allows.
    pub(super) fn find_pieces(&self, now: Instant, throttled: Piece) -> Pieces {
        let total = self.find_piece(now);
        let others = [
            throttled,
            find_piece_within(self.background, now, self.limits.background),
            find_piece_within(self.behind_clients, now, self.limits.total),
        ];
        let background_blocks = others.into_iter().fold(total, |one, other| match (one, other) {
            (Ok(one), Ok(other)) => Ok(one.min(other)),
            // A wait is greater than any length.
            _ => one.max(other),
        });
        let rows = if self.are_rows_overdue(now) { Ok(usize::MAX) } else { total };
        Pieces { rows, client_blocks: total, background_blocks }
    }

    fn are_rows_overdue(&self, now: Instant) -> bool {
        self.rows_waiting_since.is_some_and(|since| now >= since.after(ROW_WAIT_MAX))
    }

    pub(super) fn record_waiting_rows(&mut self, now: Instant, are_waiting: bool) {
        self.rows_waiting_since = are_waiting.then(|| self.rows_waiting_since.unwrap_or(now));
    }

    pub(super) fn record_frame(
        &mut self,
        now: Instant,
        schedule: &mut TrafficSchedule,
        cargo: Cargo,
        bytes: usize,
    ) {
        if cargo == Cargo::Urgent || (cargo == Cargo::Rows && self.are_rows_overdue(now)) {
            // The own turn stays, or frequent small messages would postpone it for ever.
            if let Some(rate) = self.limits.total
                && schedule.total.free_at < now.after(DEBT_MAX)
            {
                schedule.total.record_sent(now, rate, bytes);
            }
            return;
        }
        self.record_sent(now, schedule, bytes);
        if cargo == Cargo::ClientBlock && self.limits.total.is_some() {
            schedule.clients_until = schedule.total.free_at.after(CLIENT_PRECEDENCE.0);
        } else if cargo == Cargo::BackgroundBlock {
            if let Some(rate) = self.limits.background {
                schedule.background.record_sent(now, rate, bytes);
                self.background = schedule.background;
            }
            if let Some(rate) = self.limits.total.filter(|_| now < schedule.clients_until) {
                self.behind_clients.record_sent(now, rate / CLIENT_PRECEDENCE.1, bytes);
            }
        }
    }
}

fn find_piece_within(pacer: Pacer, now: Instant, limit: Option<u64>) -> Piece {
    limit.map_or(Ok(usize::MAX), |rate| pacer.find_piece(now, rate))
}
