//! Blocks: addressed by their BLAKE3 hash, compressed where that makes them smaller, verified end
//! to end, counted by live references, deleted after a delay, scrubbed.

pub mod checks;
pub mod chore;
mod chores;
pub mod deferred;
pub mod dirs;
pub mod disk;
pub mod encoding;
pub mod files;
mod fresh;
pub mod hash_cache;
#[cfg(any(test, feature = "testing"))]
pub mod mem;
mod orphans;
mod partial;
pub mod pieces;
mod pins;
pub mod presence;
mod rebalance;
pub mod refusal;
pub mod status;
#[cfg(test)]
mod tests;
pub mod watch;
pub mod write;

use bytes::Bytes;
use mews_base::id::Hash;
use serde::{Deserialize, Serialize};

/// A block in memory. The core moves it and never reads it. A clone copies no bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Payload {
    hash: Hash,
    len: u32,
    form: BlockEncoding,
    bytes: Bytes,
}

/// How a block's bytes are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockEncoding {
    /// Uncompressed.
    #[serde(rename = "p")]
    Plain,
    /// A zstd frame.
    #[serde(rename = "z")]
    Zstd,
}

/// The form in which a load returns its block. Both are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadForm {
    /// Uncompressed, for a reader of the contents.
    Plain,
    /// As on the holder's disk, for a block that is only passed on.
    Stored,
}

impl Payload {
    /// The hash of the plain bytes, which is the block's name.
    pub fn hash(&self) -> Hash {
        self.hash
    }

    /// The number of plain bytes.
    pub fn len(&self) -> u32 {
        self.len
    }

    /// Always false: blocks are never empty, and objects without bytes have no blocks.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The plain bytes, without a copy. `None` if they are compressed: use
    /// [`encoding::decode_block`].
    pub fn plain_bytes(&self) -> Option<Bytes> {
        match self.form {
            BlockEncoding::Plain => Some(self.bytes.clone()),
            BlockEncoding::Zstd => None,
        }
    }

    /// The same block, its bytes wrapped by `wrap`, which must not change them. With it a shell
    /// reserves memory for as long as the block lives.
    #[must_use]
    pub fn wrap_bytes(self, wrap: impl FnOnce(Bytes) -> Bytes) -> Self {
        Self { bytes: wrap(self.bytes), ..self }
    }

    /// The number of bytes on a disk or a line.
    pub fn stored_len(&self) -> u32 {
        u32::try_from(self.bytes.len()).unwrap_or(u32::MAX)
    }

    /// The bytes as they are stored and sent.
    pub fn stored_bytes(&self) -> (BlockEncoding, &Bytes) {
        (self.form, &self.bytes)
    }
}

impl std::fmt::Debug for Payload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Payload({:?}, {} B, {:?})", self.hash, self.len, self.form)
    }
}
