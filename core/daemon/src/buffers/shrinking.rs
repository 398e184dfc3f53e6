//! Chooses the downloads that give memory back: first the silent ones, and then those that exceed
//! their share.

use std::time::Duration;

use super::{Buffers, Direction, Ticket};
use crate::downloads::SILENCE_MIN;

/// A silent download keeps this many bytes, so that it notices when its client reads again.
const SILENT_BYTES: usize = 4 << 10;

/// For how long the client of a lent block has accepted no bytes.
pub type SilenceCheck<'a> = &'a dyn Fn(Ticket) -> Duration;

impl Buffers {
    /// Makes room for the next request, and returns the lent blocks whose downloads must now
    /// shrink. Besides the silent ones, these are the oldest ones of downloads that exceed their
    /// share. A fast client's block is always young.
    pub fn shrink_downloads(&mut self, silence: SilenceCheck) -> Vec<Ticket> {
        if self.direction != Direction::Download {
            return Vec::new();
        }
        let Some(next) = self.choose_waiter() else { return Vec::new() };
        let needed = self.count_needed_bytes(&self.queue[next].request);
        if self.free >= needed {
            return Vec::new();
        }
        let mut chosen = self.shrink_silent_downloads(silence);
        let share = self.divide_memory(needed, silence);
        let kept = leave_margin(share);
        let blocks = self.lent.values();
        let returning = blocks.filter_map(|it| Some(it.held_bytes.saturating_sub(it.shrink_to?)));
        let mut expected_free = self.free + returning.sum::<usize>();
        for (ticket, block) in &mut self.lent {
            if expected_free >= needed {
                break;
            }
            if block.held_bytes > share && block.shrink_to.is_none() {
                block.shrink_to = Some(kept);
                chosen.push(*ticket);
                expected_free += block.held_bytes - kept;
            }
        }
        chosen
    }

    /// Returns the lent blocks of silent downloads that must now shrink. Call it when a download
    /// cannot prefetch. Without any shortage, a player that reads in bursts keeps its blocks, and
    /// need not load them again after each pause.
    pub fn shrink_silent_downloads(&mut self, silence: SilenceCheck) -> Vec<Ticket> {
        let mut chosen = Vec::new();
        for (ticket, block) in &mut self.lent {
            let may_shrink = block.held_bytes > SILENT_BYTES && block.shrink_to.is_none();
            if may_shrink && silence(*ticket) >= SILENCE_MIN {
                block.shrink_to = Some(SILENT_BYTES);
                chosen.push(*ticket);
            }
        }
        chosen
    }

    /// The bytes that a download can hold without having to shrink.
    pub fn find_share(&self, silence: SilenceCheck) -> usize {
        leave_margin(self.divide_memory(0, silence))
    }

    /// The bytes that the download of a lent block may keep, if it must shrink.
    pub fn find_shrink_target(&self, lent: Ticket) -> Option<usize> {
        self.lent.get(&lent)?.shrink_to
    }

    /// The share of each download that is not silent, if `needed` bytes and at least a quarter of
    /// the memory stay free.
    fn divide_memory(&self, needed: usize, silence: SilenceCheck) -> usize {
        let shared = self.capacity.total - needed.max(self.capacity.total / 4);
        let silent = self.lent.keys().filter(|ticket| silence(**ticket) >= SILENCE_MIN).count();
        let active = (self.clients.len() + self.queue.len()).saturating_sub(silent);
        (shared.saturating_sub(silent * SILENT_BYTES) / active.max(1)).max(1)
    }
}

/// With a whole share, each further download would make all the others copy their bytes again.
fn leave_margin(share: usize) -> usize {
    share - share / 16
}
