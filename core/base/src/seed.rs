//! Randomness as an argument: one seed at the start, from which everything else derives.

/// A deterministic source of random bytes: the extendable output of BLAKE3 keyed with a seed.
/// Sufficient for ids and for choices. The shell makes keys from the operating system's randomness.
#[derive(Clone, Debug)]
pub struct Seed {
    key: [u8; 32],
    counter: u64,
}

impl Seed {
    pub fn new(key: [u8; 32]) -> Self {
        Self { key, counter: 0 }
    }

    pub fn bytes<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        let counter = self.counter.to_le_bytes();
        if N <= blake3::OUT_LEN {
            // The same bytes, without the 2 KiB of a hasher.
            bytes.copy_from_slice(&blake3::keyed_hash(&self.key, &counter).as_bytes()[..N]);
        } else {
            blake3::Hasher::new_keyed(&self.key).update(&counter).finalize_xof().fill(&mut bytes);
        }
        self.counter += 1;
        bytes
    }

    /// A number below `bound`, near enough to uniform for choices.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "nothing is below zero");
        let wide = u128::from(u64::from_le_bytes(self.bytes())) * u128::from(bound);
        u64::try_from(wide >> 64).unwrap_or(0)
    }

    /// An independent source.
    pub fn child(&mut self) -> Self {
        Self::new(self.bytes())
    }
}
