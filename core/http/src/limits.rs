//! Size and time limits of a connection, shared by both shells.

use std::time::Duration;

use mews_base::time::Instant;

/// The bounds of one HTTP connection. Every number is a default that a configuration may replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of a request's head, from the request line to the empty line. A key of 1024 bytes
    /// takes 3 KiB when percent-encoded, user metadata up to 2 KiB, a presigned query 1 KiB: four
    /// times that is generous. More is a 431.
    pub head_bytes: usize,
    /// Header fields in a head. More is a 431.
    pub header_count: usize,
    /// Bytes of one chunk-size line, with its extensions. A signature in an extension would take
    /// 256; clients send none.
    pub chunk_line_bytes: usize,
    /// Bytes of a chunked body's trailer section.
    pub trailer_bytes: usize,
    /// Fields in a trailer section.
    pub trailer_count: usize,
    /// How long any connection may stay open without a request.
    pub idle_timeout: Duration,
    /// The same after a successful or a proxied request, while the port has room. A proxy must
    /// close first, or it answers 502 to an upload that it has sent at that moment. Caddy keeps
    /// idle connections for 120 s, Traefik for 90 s.
    pub keep_alive_timeout: Duration,
    /// How long a head may take, from its first byte to its last. Longer is a 408.
    pub head_timeout: Duration,
    /// While the server waits for a body, `min_progress_bytes` of it must arrive in this time, or
    /// its end.
    pub body_timeout: Duration,
    /// While the server waits to write, `min_progress_bytes` must be sent in this time. Twice
    /// `body`, because a kernel reports space in steps of a third of its send buffer, which a slow
    /// line needs long to empty.
    pub write_timeout: Duration,
    /// The least progress that renews `body` and `write`. A client that sends a byte a minute must
    /// not keep a buffer for ever.
    pub min_progress_bytes: u64,
    /// An unread body up to this length is read and dropped to keep the connection open. With a
    /// longer one, the connection is closed.
    pub drain_bytes: u64,
    /// Bytes that a lingering close reads at most. Without it, a reset could destroy the response
    /// before the client reads it.
    pub linger_bytes: u64,
    /// How long a lingering close takes at most.
    pub linger_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            head_bytes: 16 << 10,
            header_count: 128,
            chunk_line_bytes: 256,
            trailer_bytes: 8 << 10,
            trailer_count: 32,
            idle_timeout: Duration::from_secs(30),
            keep_alive_timeout: Duration::from_secs(130),
            head_timeout: Duration::from_secs(15),
            body_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_mins(1),
            min_progress_bytes: 4 << 10,
            drain_bytes: 64 << 10,
            linger_bytes: 4 << 20,
            linger_timeout: Duration::from_secs(2),
        }
    }
}

/// A download gives its memory back on demand, so it may pause for ten timeouts.
const EXTENSIONS_MAX: u8 = 9;

/// The deadline for one direction of a connection. It runs only while the server waits for the
/// peer, and only real progress renews it.
#[derive(Clone, Copy, Debug)]
pub struct ProgressDeadline {
    timeout: Duration,
    min_bytes: u64,
    moved: u64,
    extensions: u8,
    clock: Clock,
}

#[derive(Clone, Copy, Debug)]
enum Clock {
    /// Stopped, with this much time left.
    Stopped(Duration),
    /// Running, until this time.
    Running(Instant),
}

impl ProgressDeadline {
    /// A deadline that requires `min_bytes` bytes in each `timeout`. It starts stopped.
    pub fn new(timeout: Duration, min_bytes: u64) -> Self {
        Self { timeout, min_bytes, moved: 0, extensions: 0, clock: Clock::Stopped(timeout) }
    }

    /// The deadline for a request's body.
    pub fn of_body(limits: &Limits) -> Self {
        Self::new(limits.body_timeout, limits.min_progress_bytes)
    }

    /// The deadline for a client that receives a response.
    pub fn of_write(limits: &Limits) -> Self {
        Self::new(limits.write_timeout, limits.min_progress_bytes)
    }

    /// Starts the deadline, or continues it.
    pub fn resume(&mut self, now: Instant) {
        if let Clock::Stopped(left) = self.clock {
            self.clock = Clock::Running(now.after(left));
        }
    }

    /// Records that the peer has moved `bytes`, and stops the deadline until the next wait: the
    /// peer is not charged for delays of the server.
    pub fn record_progress(&mut self, now: Instant, bytes: u64) {
        if let Clock::Running(until) = self.clock {
            self.clock = Clock::Stopped(until.since(now));
        }
        self.moved = self.moved.saturating_add(bytes);
        if self.moved >= self.min_bytes {
            *self = Self::new(self.timeout, self.min_bytes);
        }
    }

    /// Grants another timeout, unless there were too many since the last real progress.
    pub fn extend(&mut self) -> bool {
        self.clock = Clock::Stopped(self.timeout);
        self.extensions = self.extensions.saturating_add(1);
        self.extensions <= EXTENSIONS_MAX
    }

    /// When the time runs out; `None` while stopped.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        match self.clock {
            Clock::Stopped(_) => None,
            Clock::Running(until) => Some(until),
        }
    }

    #[must_use]
    pub fn is_expired(&self, now: Instant) -> bool {
        self.deadline().is_some_and(|until| until <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at_second(seconds: u64) -> Instant {
        Instant::default().after(Duration::from_secs(seconds))
    }

    #[test]
    fn trickled_bytes_do_not_renew_the_deadline() {
        let mut timer = ProgressDeadline::new(10 * SECOND, 100);
        for second in 0..9 {
            timer.resume(at_second(second));
            timer.record_progress(at_second(second + 1), 1);
        }
        timer.resume(at_second(9));
        assert_eq!(timer.deadline(), Some(at_second(10)));
        assert!(timer.is_expired(at_second(10)));
    }

    #[test]
    fn real_progress_renews_the_deadline() {
        let mut timer = ProgressDeadline::new(10 * SECOND, 100);
        timer.resume(at_second(0));
        timer.record_progress(at_second(4), 60);
        timer.resume(at_second(4));
        timer.record_progress(at_second(9), 60);
        timer.resume(at_second(9));
        assert_eq!(timer.deadline(), Some(at_second(19)));
    }

    #[test]
    fn download_may_pause_for_ten_minutes_after_each_progress() {
        let mut timer = ProgressDeadline::of_write(&Limits::default());
        let mut now = at_second(0);
        for end in [600, 1200] {
            loop {
                timer.resume(now);
                now = timer.deadline().expect("it runs");
                if !timer.extend() {
                    break;
                }
            }
            assert_eq!(now, at_second(end));
            timer.record_progress(now, 4096);
        }
    }

    #[test]
    fn server_delays_do_not_count_against_the_deadline() {
        let mut timer = ProgressDeadline::new(10 * SECOND, 100);
        timer.resume(at_second(0));
        timer.record_progress(at_second(3), 1);
        assert!(!timer.is_expired(at_second(1000)));
        timer.resume(at_second(1000));
        assert_eq!(timer.deadline(), Some(at_second(1007)));
    }
}
