//! The length of the loads of a download that has shrunk: its share of the memory, and more once
//! its client is fast.

use std::time::Duration;

/// The kernel and TLS take up to this many bytes at once, however slow the client is.
const BUFFERED_BYTES_MAX: usize = 192 << 10;

/// A client with 8 Mbit/s counts as fast even if its loads are faster, as those from the page cache
/// always are. For a slower client, the kernel's buffer bridges a load from a hard disk or another
/// home.
const FAST_MICROS_PER_BYTE: u64 = 1;

#[derive(Debug, Default)]
pub(super) struct Regrowth {
    doublings: u32,
    /// The bytes that the client has taken since it was last slow.
    fast_bytes: usize,
}

impl Regrowth {
    pub(super) fn limit_load(&self, share: u32) -> u32 {
        share.saturating_mul(2_u32.saturating_pow(self.doublings))
    }

    /// Doubles the limit if the client has taken these bytes faster than they were loaded.
    pub(super) fn record_send(&mut self, bytes: usize, load_time: Duration, send_time: Duration) {
        let fast_time = Duration::from_micros(bytes as u64 * FAST_MICROS_PER_BYTE);
        if send_time > load_time.max(fast_time) {
            self.fast_bytes = 0;
            return;
        }
        self.fast_bytes = self.fast_bytes.saturating_add(bytes);
        if self.fast_bytes > BUFFERED_BYTES_MAX {
            self.doublings += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit in KiB after sends of these durations, with a share of 80 KiB.
    fn find_limit(load_millis: u64, send_millis: &[u64]) -> u32 {
        let mut regrowth = Regrowth::default();
        for millis in send_millis {
            let bytes = regrowth.limit_load(80 << 10) as usize;
            let load_time = Duration::from_millis(load_millis);
            regrowth.record_send(bytes, load_time, Duration::from_millis(*millis));
        }
        regrowth.limit_load(80 << 10) >> 10
    }

    #[test]
    fn fast_client_is_soon_back_at_whole_blocks() {
        assert_eq!(find_limit(0, &[10; 6]), 1280);
        assert_eq!(find_limit(2000, &[1000; 6]), 1280);
    }

    #[test]
    fn socket_buffer_does_not_make_a_slow_client_look_fast() {
        // The socket buffer takes two sends at once, which is faster than their loads of 50 ms. The
        // third send waits nine seconds for the client, so the limit stays at the share of 80 KiB.
        assert_eq!(find_limit(50, &[0, 0, 9000, 0, 0, 9000]), 80);
    }
}
