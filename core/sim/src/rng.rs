//! The simulator's own randomness. The generator must be fast, because every event uses it.

/// SplitMix64 (Steele, Lea and Flood, 2014). The core gets its randomness from
/// [`Seed`](mews_core::seed::Seed) instead.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(seed ^ 0x6d65_7773_2064_6963)
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    }

    /// A nearly uniform number below `bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "nothing is below zero");
        let wide = u128::from(self.next_u64()) * u128::from(bound);
        u64::try_from(wide >> 64).unwrap_or(0)
    }

    /// A random index into a sequence of this length.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).unwrap_or(0)
    }

    /// A number from `from` to `to`, inclusive.
    pub fn range(&mut self, from: u64, to: u64) -> u64 {
        from + self.below(to - from + 1)
    }

    /// True with a probability of one in `many`; never if that is 0.
    pub fn one_in(&mut self, many: u64) -> bool {
        many > 0 && self.below(many) == 0
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.index(from.len())]
    }

    /// An independent generator.
    pub fn child(&mut self) -> Self {
        Self::new(self.next_u64())
    }

    /// A seed for the core.
    pub fn seed(&mut self) -> mews_core::seed::Seed {
        let mut bytes = [0; 32];
        for eight in bytes.as_chunks_mut().0 {
            *eight = self.next_u64().to_le_bytes();
        }
        mews_core::seed::Seed::new(bytes)
    }
}
