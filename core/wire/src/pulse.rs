//! Keepalive: pings, round-trip times, and the timeout after silence.

use std::time::Duration;

use mews_base::time::{Instant, Now, Reason};

use super::{
    WireError,
    limits::{PING_EVERY, PONG_PATIENCE},
};

/// At most one ping is in flight, so that memory and responses stay constant however slow the peer is.
pub(super) struct Pulse {
    next_ping: Instant,
    /// The token of the last ping.
    token: u64,
    left: Option<Instant>,
    /// Whether the last ping is still unsent.
    due: bool,
    /// Whether its round trip counts for the smoothed one. The throttle's extra pings include queueing delay.
    is_regular: bool,
    /// Since when data from the peer is due.
    listening: Option<Instant>,
    /// The token of the peer's last ping, if unanswered.
    owed: Option<u64>,
    rtt: Option<Duration>,
}

impl Pulse {
    /// The first ping is due immediately. It measures early, and its response tells a dialer that its secret is right.
    pub fn new(now: Now) -> Self {
        Self {
            next_ping: now.mono.after(PING_EVERY),
            token: 1,
            left: None,
            due: true,
            is_regular: true,
            listening: Some(now.mono),
            owed: None,
            rtt: None,
        }
    }

    /// Records that a valid record has arrived, which proves that the peer is alive.
    pub fn heard(&mut self) {
        self.listening = None;
    }

    /// Creates a ping if it is time.
    pub fn handle_timeout(&mut self, now: Now) -> Result<(), WireError> {
        if self.listening.is_some_and(|since| now.mono >= since.after(PONG_PATIENCE)) {
            return Err(WireError::Silent);
        }
        if now.mono >= self.next_ping {
            self.next_ping = now.mono.after(PING_EVERY);
            self.listening.get_or_insert(now.mono);
            self.is_regular = true;
            self.want_ping();
        }
        Ok(())
    }

    /// Creates a ping, unless one is under way.
    pub fn want_ping(&mut self) {
        if !self.due && self.left.is_none() {
            self.token += 1;
            self.due = true;
        }
    }

    pub fn poll_timeout(&self) -> (Instant, Reason) {
        let ping = (self.next_ping, Reason("next ping"));
        match self.listening {
            Some(since) if since.after(PONG_PATIENCE) < ping.0 => {
                (since.after(PONG_PATIENCE), Reason("silence"))
            }
            _ => ping,
        }
    }

    /// The ping to send now.
    pub fn take_ping(&mut self, now: Now) -> Option<u64> {
        std::mem::take(&mut self.due).then(|| {
            self.left = Some(now.mono);
            self.token
        })
    }

    pub fn ping(&mut self, token: u64) {
        self.owed = Some(token);
    }

    /// The pong to send now.
    pub fn take_pong(&mut self) -> Option<u64> {
        self.owed.take()
    }

    /// Handles a pong, and returns its round trip. One that matches no ping is ignored.
    pub fn pong(&mut self, now: Now, token: u64) -> Option<Duration> {
        let sample = now.mono.since(self.left.take_if(|_| token == self.token)?);
        if std::mem::take(&mut self.is_regular) {
            // RFC 6298 §2: a new sample has a weight of one eighth.
            self.rtt = Some(self.rtt.map_or(sample, |rtt| rtt - rtt / 8 + sample / 8));
        }
        Some(sample)
    }

    pub fn rtt(&self) -> Option<Duration> {
        self.rtt
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Now {
        Now { mono: Instant(millis * 1_000_000), ..Now::default() }
    }

    #[test]
    fn a_silent_peer_is_given_up_after_fifteen_seconds() {
        let mut pulse = Pulse::new(at(0));
        assert_eq!(pulse.handle_timeout(at(0)), Ok(()));
        assert_eq!(pulse.take_ping(at(0)), Some(1));
        pulse.heard();
        pulse.pong(at(30), 1);
        assert_eq!(pulse.rtt(), Some(Duration::from_millis(30)));
        assert_eq!(pulse.poll_timeout(), (at(5000).mono, Reason("next ping")));
        assert_eq!(pulse.handle_timeout(at(5000)), Ok(()));
        assert_eq!(pulse.take_ping(at(5000)), Some(2));
        assert_eq!(pulse.handle_timeout(at(10_000)), Ok(()));
        assert_eq!(pulse.take_ping(at(10_000)), None, "one ping at a time");
        assert_eq!(pulse.poll_timeout(), (at(15_000).mono, Reason("next ping")));
        assert_eq!(pulse.handle_timeout(at(14_999)), Ok(()));
        assert_eq!(pulse.handle_timeout(at(15_000)), Err(WireError::Silent));
    }

    #[test]
    fn whatever_is_heard_proves_life() {
        let mut pulse = Pulse::new(at(0));
        for second in 0..100 {
            assert_eq!(pulse.handle_timeout(at(second * 1000)), Ok(()));
            pulse.heard();
        }
        assert_eq!(pulse.rtt(), None, "but measures nothing");
    }

    #[test]
    fn round_trips_are_smoothed_and_strange_pongs_ignored() {
        let mut pulse = Pulse::new(at(0));
        let mut round = |begin: u64, end: u64| {
            pulse.handle_timeout(at(begin)).expect("alive");
            let token = pulse.take_ping(at(begin)).expect("due");
            pulse.heard();
            pulse.pong(at(begin), token + 7);
            pulse.pong(at(end), token);
            pulse.pong(at(end + 1000), token);
            pulse.rtt()
        };
        assert_eq!(round(0, 80), Some(Duration::from_millis(80)));
        assert_eq!(round(5000, 5160), Some(Duration::from_millis(90)));
    }
}
