//! Delays between retries.

use std::time::Duration;

/// A delay that grows with each failure in a row, up to a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    pub first: Duration,
    pub max: Duration,
    pub factor: u32,
}

impl Backoff {
    /// Doubles from `first` to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, factor: 2 }
    }

    pub const fn from_secs(first: u64, max: u64) -> Self {
        Self::new(Duration::from_secs(first), Duration::from_secs(max))
    }

    pub const fn from_millis(first: u64, max: u64) -> Self {
        Self::new(Duration::from_millis(first), Duration::from_millis(max))
    }

    /// The delay before a retry. The first retry has the number 0.
    pub fn delay(self, retry: u32) -> Duration {
        self.first.saturating_mul(self.factor.saturating_pow(retry)).min(self.max)
    }

    /// A random multiple of the first delay, up to [`Self::delay`], so that rivals retry at
    /// different times.
    pub fn random_delay(self, retry: u32, [random]: [u8; 1]) -> Duration {
        let multiples = self.delay(retry).as_nanos() / self.first.as_nanos().max(1);
        self.first * (1 + u32::from(random) % multiples.clamp(1, 256) as u32)
    }

    /// The delay for work that counts no failures: half of the time that it has waited.
    pub fn delay_after_waiting(self, waited: Duration) -> Duration {
        (waited / 2).clamp(self.first, self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_up_to_the_limit() {
        let backoff = Backoff::from_secs(2, 30);
        assert_eq!(
            [0, 1, 3, 4, u32::MAX].map(|retry| backoff.delay(retry).as_secs()),
            [2, 4, 16, 30, 30]
        );
        assert_eq!([0, 3, 4].map(|byte| backoff.random_delay(2, [byte]).as_secs()), [2, 8, 2]);
        let waited = [0, 20, 99].map(Duration::from_secs);
        assert_eq!(waited.map(|time| backoff.delay_after_waiting(time).as_secs()), [2, 10, 30]);
    }
}
