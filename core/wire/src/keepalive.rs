//! Keepalive: pings, round-trip times, and the timeout after silence.

use std::{collections::VecDeque, time::Duration};

use mews_base::time::{Instant, Now, Reason};

use super::{
    WireError,
    limits::{PING_INTERVAL, PONG_TIMEOUT},
};

/// Unanswered pings: the throttle's of more than two seconds.
const PINGS_MAX: usize = 128;

/// An answered ping.
#[derive(Clone, Copy)]
pub(super) struct Echo {
    pub sent_at: Instant,
    /// By the peer's clock.
    pub arrived_at: Instant,
    pub rtt: Duration,
    /// The bytes of background blocks that were sent before it.
    pub block_bytes: u64,
}

/// Only the peer's latest ping is answered, so that memory and responses stay constant however slow
/// the peer is.
pub(super) struct Keepalive {
    next_ping: Instant,
    /// The token of the last ping.
    token: u64,
    /// The time and the `block_bytes` of each unanswered ping. Their tokens are consecutive.
    pings: VecDeque<(Instant, u64)>,
    is_ping_due: bool,
    /// Whether the next round trip counts for the smoothed one. The throttle's extra pings include
    /// queueing delay.
    is_regular: bool,
    /// Since when data from the peer is due.
    waiting_since: Option<Instant>,
    /// The token and the arrival of the peer's last ping, if unanswered.
    pending_pong: Option<(u64, Instant)>,
    rtt: Option<Duration>,
}

impl Keepalive {
    /// The first ping is due immediately. It measures early, and its response tells a dialer that
    /// its secret is right.
    pub fn new(now: Now) -> Self {
        Self {
            next_ping: now.mono.after(PING_INTERVAL),
            token: 0,
            pings: VecDeque::new(),
            is_ping_due: true,
            is_regular: true,
            waiting_since: Some(now.mono),
            pending_pong: None,
            rtt: None,
        }
    }

    /// Records that a valid record has arrived, which proves that the peer is alive.
    pub fn mark_alive(&mut self) {
        self.waiting_since = None;
    }

    /// Creates a ping if it is time.
    pub fn handle_timeout(&mut self, now: Now) -> Result<(), WireError> {
        if self.waiting_since.is_some_and(|since| now.mono >= since.after(PONG_TIMEOUT)) {
            return Err(WireError::Silent);
        }
        if now.mono >= self.next_ping {
            self.next_ping = now.mono.after(PING_INTERVAL);
            self.waiting_since.get_or_insert(now.mono);
            self.is_regular = true;
            self.schedule_ping();
        }
        Ok(())
    }

    /// Creates a ping, unless one is under way.
    pub fn schedule_ping(&mut self) {
        self.is_ping_due |= self.pings.is_empty();
    }

    /// Creates a ping, even if others are under way.
    pub fn schedule_extra_ping(&mut self) {
        self.is_ping_due |= self.pings.len() < PINGS_MAX;
    }

    pub fn poll_timeout(&self) -> (Instant, Reason) {
        let ping = (self.next_ping, Reason("next ping"));
        match self.waiting_since {
            Some(since) if since.after(PONG_TIMEOUT) < ping.0 => {
                (since.after(PONG_TIMEOUT), Reason("silence"))
            }
            _ => ping,
        }
    }

    /// The ping to send now.
    pub fn take_ping(&mut self, now: Now, block_bytes: u64) -> Option<u64> {
        std::mem::take(&mut self.is_ping_due).then(|| {
            self.pings.push_back((now.mono, block_bytes));
            self.token += 1;
            self.token
        })
    }

    pub fn handle_ping(&mut self, now: Now, token: u64) {
        self.pending_pong = Some((token, now.mono));
    }

    /// The pong to send now.
    pub fn take_pong(&mut self) -> Option<(u64, Instant)> {
        self.pending_pong.take()
    }

    /// Handles a pong. One that matches no ping is ignored.
    pub fn handle_pong(&mut self, now: Now, token: u64, arrived_at: Instant) -> Option<Echo> {
        let later = usize::try_from(self.token.checked_sub(token)?).ok()?;
        let answered = self.pings.len().checked_sub(later)?;
        let (sent_at, block_bytes) = self.pings.drain(..answered).next_back()?;
        let sample = now.mono.since(sent_at);
        if std::mem::take(&mut self.is_regular) {
            // RFC 6298 §2: a new sample has a weight of one eighth.
            self.rtt = Some(self.rtt.map_or(sample, |rtt| rtt - rtt / 8 + sample / 8));
        }
        Some(Echo { sent_at, arrived_at, rtt: sample, block_bytes })
    }

    pub fn memory_bytes(&self) -> usize {
        self.pings.capacity() * size_of::<(Instant, u64)>()
    }

    pub fn rtt(&self) -> Option<Duration> {
        self.rtt
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_ms(millis: u64) -> Now {
        Now { mono: Instant(millis * 1_000_000), ..Now::default() }
    }

    #[test]
    fn silent_peer_times_out_after_fifteen_seconds() {
        let mut keepalive = Keepalive::new(at_ms(0));
        assert_eq!(keepalive.handle_timeout(at_ms(0)), Ok(()));
        assert_eq!(keepalive.take_ping(at_ms(0), 0), Some(1));
        keepalive.mark_alive();
        keepalive.handle_pong(at_ms(30), 1, Instant(0));
        assert_eq!(keepalive.rtt(), Some(Duration::from_millis(30)));
        assert_eq!(keepalive.poll_timeout(), (at_ms(5000).mono, Reason("next ping")));
        assert_eq!(keepalive.handle_timeout(at_ms(5000)), Ok(()));
        assert_eq!(keepalive.take_ping(at_ms(5000), 0), Some(2));
        assert_eq!(keepalive.handle_timeout(at_ms(10_000)), Ok(()));
        assert_eq!(keepalive.take_ping(at_ms(10_000), 0), None, "one ping at a time");
        assert_eq!(keepalive.poll_timeout(), (at_ms(15_000).mono, Reason("next ping")));
        assert_eq!(keepalive.handle_timeout(at_ms(14_999)), Ok(()));
        assert_eq!(keepalive.handle_timeout(at_ms(15_000)), Err(WireError::Silent));
    }

    #[test]
    fn any_received_record_resets_the_keepalive_timeout() {
        let mut keepalive = Keepalive::new(at_ms(0));
        for second in 0..100 {
            assert_eq!(keepalive.handle_timeout(at_ms(second * 1000)), Ok(()));
            keepalive.mark_alive();
        }
        assert_eq!(keepalive.rtt(), None, "but measures nothing");
    }

    #[test]
    fn rtt_is_smoothed_and_unmatched_pongs_are_ignored() {
        let mut keepalive = Keepalive::new(at_ms(0));
        let mut round = |begin: u64, end: u64| {
            keepalive.handle_timeout(at_ms(begin)).expect("alive");
            let token = keepalive.take_ping(at_ms(begin), 0).expect("due");
            keepalive.mark_alive();
            keepalive.handle_pong(at_ms(begin), token + 7, Instant(0));
            keepalive.handle_pong(at_ms(end), token, Instant(0));
            keepalive.handle_pong(at_ms(end + 1000), token, Instant(0));
            keepalive.rtt()
        };
        assert_eq!(round(0, 80), Some(Duration::from_millis(80)));
        assert_eq!(round(5000, 5160), Some(Duration::from_millis(90)));
    }
}
