//! Memory for blocks that neither come from a client nor go to one, such as those of a copy.

use bytes::Bytes;
use mews_store::block::Payload;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    pub bytes: u32,
    pub purpose: LeasePurpose,
    /// Take memory only if plenty is free, and do not wait for it.
    pub is_spare: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeasePurpose {
    /// The task only reads the block, as a download does.
    Read,
    /// The task stores the block, as an upload does.
    Store,
    /// The same for the first block of a copy, whose client hears nothing until a block is stored.
    StoreFirst,
}

/// Memory for one block, which the host counts until this is dropped. The default is for hosts that
/// count none.
#[derive(Default)]
pub struct Lease {
    _permit: Option<Box<dyn Send + Sync>>,
}

impl Lease {
    pub fn new(permit: impl Send + Sync + 'static) -> Self {
        Self { _permit: Some(Box::new(permit)) }
    }

    /// The same block, which keeps the lease until the last replica has received it.
    pub fn attach_to(self, block: Payload) -> Payload {
        block.wrap_bytes(|bytes| Bytes::from_owner(LeasedBytes { bytes, _lease: self }))
    }
}

impl std::fmt::Debug for Lease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Lease")
    }
}

struct LeasedBytes {
    bytes: Bytes,
    _lease: Lease,
}

impl AsRef<[u8]> for LeasedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
