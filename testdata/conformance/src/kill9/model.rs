//! The possible contents of each key after a crash: those of the last acknowledged write, or of a
//! later unanswered one.

/// The content of an object; `None` if it is deleted.
pub type Content = Option<SeededBytes>;

/// Bytes that can be generated again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeededBytes {
    /// Determines all bytes.
    pub seed: u64,
    pub len: usize,
}

impl SeededBytes {
    pub fn bytes(self) -> Vec<u8> {
        let mut random = XorShift::new(self.seed);
        let mut bytes = Vec::with_capacity(self.len + 8);
        while bytes.len() < self.len {
            bytes.extend_from_slice(&random.next().to_le_bytes());
        }
        bytes.truncate(self.len);
        bytes
    }
}

/// A key. Only one writer uses it at a time.
#[derive(Clone, Debug)]
pub struct KeyModel {
    pub name: String,
    /// The last content known for certain.
    pub acknowledged: Content,
    /// Possible other contents, because the daemon died before it answered.
    pub unacknowledged: Vec<Content>,
    /// Whether the key was written since it was last read.
    pub is_dirty: bool,
}

impl KeyModel {
    /// A key that was never written.
    pub fn new(name: String) -> Self {
        Self { name, acknowledged: None, unacknowledged: Vec::new(), is_dirty: false }
    }

    /// Records a write, and whether it was acknowledged.
    pub fn record_write(&mut self, content: Content, acknowledged: bool) {
        self.is_dirty = true;
        if acknowledged {
            self.acknowledged = content;
            self.unacknowledged.clear();
        } else {
            self.unacknowledged.push(content);
        }
    }

    /// Records a read. `found` is the body, or `None` if the key does not exist. Fails if that is
    /// none of the possible contents.
    pub fn check_read(&mut self, found: Option<&[u8]>) -> Result<(), String> {
        let candidates =
            std::iter::once(self.acknowledged).chain(self.unacknowledged.iter().copied());
        let held = candidates.into_iter().find(|content| match (content, found) {
            (None, None) => true,
            (Some(blob), Some(found)) => blob.len == found.len() && blob.bytes() == found,
            (None, Some(_)) | (Some(_), None) => false,
        });
        let Some(held) = held else {
            return Err(format!(
                "{}: acknowledged {:?}, unanswered {:?}, and there is {:?} bytes",
                self.name,
                self.acknowledged,
                self.unacknowledged,
                found.map(<[u8]>::len)
            ));
        };
        self.acknowledged = held;
        self.unacknowledged.clear();
        self.is_dirty = false;
        Ok(())
    }
}

/// xorshift64* (Vigna, 2014): good enough for random choices, and deterministic.
#[derive(Clone, Debug)]
pub struct XorShift(u64);

impl XorShift {
    /// A generator with any seed.
    pub fn new(seed: u64) -> Self {
        // A state of zero would remain zero, and similar seeds should not begin alike.
        Self((seed ^ 0x9e37_79b9_7f4a_7c15).wrapping_mul(0xbf58_476d_1ce4_e5b9) | 1)
    }

    pub fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    /// A number from `from` up to, but not including, `until`.
    pub fn range(&mut self, from: u64, until: u64) -> u64 {
        from + self.next() % (until - from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SeededBytes = SeededBytes { seed: 1, len: 20 };
    const B: SeededBytes = SeededBytes { seed: 2, len: 20 };

    fn written_key() -> KeyModel {
        let mut key = KeyModel::new("k".to_owned());
        key.record_write(Some(A), true);
        key
    }

    #[test]
    fn read_must_return_the_acknowledged_write() {
        assert!(written_key().check_read(Some(&A.bytes())).is_ok());
        assert!(written_key().check_read(None).is_err());
        assert!(written_key().check_read(Some(&B.bytes())).is_err());
        assert!(written_key().check_read(Some(&A.bytes()[..19])).is_err());
    }

    #[test]
    fn unacknowledged_write_may_be_read_but_never_partially() {
        let mut key = written_key();
        key.record_write(Some(B), false);
        for held in [A, B] {
            assert!(key.clone().check_read(Some(&held.bytes())).is_ok());
        }
        let half = [&B.bytes()[..10], &A.bytes()[10..]].concat();
        assert!(key.clone().check_read(Some(&half)).is_err());
        // After a read, the content is certain.
        key.check_read(Some(&B.bytes())).expect("one of the two");
        assert!(key.check_read(Some(&A.bytes())).is_err());
    }

    #[test]
    fn a_deletion_counts_as_a_write() {
        let mut key = written_key();
        key.record_write(None, true);
        assert!(key.clone().check_read(None).is_ok());
        assert!(key.check_read(Some(&A.bytes())).is_err());
    }
}
