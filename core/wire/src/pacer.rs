//! Spreads bytes evenly over time.

use std::time::Duration;

use mews_base::time::Instant;

/// The shortest wait. A fast line gets several records at once, instead of a timer for each.
const WAIT_MIN: Duration = Duration::from_millis(4);

/// How much unused time still counts, because timers are late.
const CATCH_UP_MAX: Duration = Duration::from_millis(15);

/// With its headers and a ping, such a piece fits into one packet.
const PACKET_BYTES: u64 = 1350;
const PIECE_MIN: u64 = 400;

/// The length of the piece that may be sent now, or else when to ask again.
pub(super) type Piece = Result<usize, Instant>;

/// Rates are in bytes per second.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pacer {
    /// When the bytes so far have had their time.
    pub free_at: Instant,
}

impl Pacer {
    pub fn find_piece(self, now: Instant, rate: u64) -> Piece {
        if self.free_at > now {
            return Err(self.free_at.max(now.after(WAIT_MIN)));
        }
        // Whole packets for 4 ms. On the thinnest lines, a part of one for 25 ms.
        let packets = rate / 250 / PACKET_BYTES * PACKET_BYTES;
        let piece = packets.max((rate / 40).clamp(PIECE_MIN, PACKET_BYTES));
        Ok(usize::try_from(piece).unwrap_or(usize::MAX))
    }

    pub fn record_sent(&mut self, now: Instant, rate: u64, bytes: usize) {
        let unused = now.since(self.free_at).saturating_sub(CATCH_UP_MAX);
        let time = Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate.max(1));
        self.free_at = self.free_at.after(unused + time);
    }
}
