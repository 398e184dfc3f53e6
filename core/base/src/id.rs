//! The identifiers of rows, messages and files.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::time::Stamp;

macro_rules! byte_id {
    ($(#[$doc:meta])* $name:ident, $len:literal, shows $shown:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(#[serde(with = "serde_bytes")] pub [u8; $len]);

        impl $name {
            /// Parses exactly the hexadecimal form.
            pub fn from_hex(text: &str) -> Option<Self> {
                let mut id = [0; $len];
                hex::decode_to_slice(text, &mut id).ok()?;
                Some(Self(id))
            }

            /// `None` if the length is wrong.
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(Self)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                // Enough bytes to distinguish ids in a trace, which keeps its lines short.
                self.0.iter().take($shown).try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }
    };
}

byte_id!(
    /// The BLAKE3 hash of a block's plain bytes, which is the block's name everywhere.
    Hash,
    32,
    shows 4
);
byte_id!(
    /// A node's static X25519 public key.
    NodeId,
    32,
    shows 4
);
byte_id!(
    /// A cluster: chosen at random when its first layout is applied, so that clusters are never
    /// confused.
    ClusterId,
    16,
    shows 4
);
byte_id!(
    /// A metadata database: chosen at random when it is created, and kept by its snapshots.
    DatabaseId,
    16,
    shows 4
);
byte_id!(
    /// A bucket, whatever its aliases.
    BucketId,
    16,
    shows 4
);
byte_id!(
    /// One version of an object, one upload or one part: a [`Stamp`] in big-endian order, then 8
    /// random bytes. So ids sort by (timestamp, id), the order that decides between concurrent
    /// writers of one key.
    VersionId,
    16,
    shows 10
);

byte_id!(
    /// A client's request, in its response and in the logs of all nodes that it involves.
    RequestId,
    8,
    shows 8
);

/// Appends bytes in upper-case hexadecimal, without an allocation of its own.
pub fn push_hex(text: &mut String, bytes: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    for byte in bytes {
        text.push(char::from(DIGITS[usize::from(byte >> 4)]));
        text.push(char::from(DIGITS[usize::from(byte & 15)]));
    }
}

impl RequestId {
    /// The last byte of the IDs of administrative requests. Calls between nodes carry the ID, so
    /// the mark needs no field.
    const ADMINISTRATIVE_MARK: u8 = 0xad;

    pub fn new(mut random: [u8; 8], is_administrative: bool) -> Self {
        if is_administrative {
            random[7] = Self::ADMINISTRATIVE_MARK;
        } else if random[7] == Self::ADMINISTRATIVE_MARK {
            random[7] = 0;
        }
        Self(random)
    }

    /// Whether the request is a call of the Admin API or a health check. Background jobs do not
    /// rest for such requests, and nothing else may depend on this.
    pub fn is_administrative(self) -> bool {
        self.0[7] == Self::ADMINISTRATIVE_MARK
    }

    /// The form in responses and logs.
    pub fn to_text(self) -> String {
        let mut text = String::with_capacity(2 * self.0.len());
        push_hex(&mut text, &self.0);
        text
    }
}

impl Hash {
    pub fn of(plain: &[u8]) -> Self {
        Self(*blake3::hash(plain).as_bytes())
    }
}

/// An access key or an admin token, among which a node shares its capacity. The default stands for
/// all anonymous clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tenant(u64);

impl Tenant {
    /// The token of the configuration.
    pub const OPERATOR: Self = Self(1);

    /// FNV-1a. Only administrators choose IDs, so nobody aims at a collision.
    pub fn of(id: &str) -> Self {
        let add = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        Self(id.bytes().fold(0xcbf2_9ce4_8422_2325, add))
    }
}

impl VersionId {
    pub fn new(stamp: Stamp, random: [u8; 8]) -> Self {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&stamp.0.to_be_bytes());
        id[8..].copy_from_slice(&random);
        Self(id)
    }

    /// An id directly after this one, at the same time. It is unique because of some random bits of
    /// `other`.
    #[must_use]
    pub fn next(self, other: Self) -> Self {
        let step = 1 + u128::from_be_bytes(other.0) % (1 << 48);
        Self(u128::from_be_bytes(self.0).saturating_add(step).to_be_bytes())
    }

    /// The time at which this version was created.
    pub fn stamp(self) -> Stamp {
        let mut stamp = [0; 8];
        stamp.copy_from_slice(&self.0[..8]);
        Stamp(u64::from_be_bytes(stamp))
    }
}

/// A position on the placement ring: the first 16 bits of a hash. A layout of 2ⁿ partitions gives a
/// partition the positions that share their first n bits. So a partition's rows are one contiguous
/// range of every sharded table.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Position(pub u16);

impl Position {
    /// Set in a shard number, it selects the shard's version rows. They have the same position as
    /// the shard.
    pub const VERSIONS_FLAG: u16 = 1 << 15;

    /// Shards from this number on are those of resharded buckets. They are spread evenly: each 256
    /// of them have one in every partition.
    pub const FIRST_EVEN_SHARD: u16 = 256;

    /// The position of an index shard of a bucket, and of all rows of its keys.
    pub fn of_shard(bucket: BucketId, shard: u16) -> Self {
        let shard = shard & !Self::VERSIONS_FLAG;
        let mut input = [0; size_of::<BucketId>() + 2];
        input[..size_of::<BucketId>()].copy_from_slice(&bucket.0);
        input[size_of::<BucketId>()..].copy_from_slice(&shard.to_be_bytes());
        let [high, low, ..] = Hash::of(&input).0;
        let even = shard.to_be_bytes()[1].reverse_bits() ^ bucket.0[0];
        Self(u16::from_be_bytes([if shard < Self::FIRST_EVEN_SHARD { high } else { even }, low]))
    }

    /// The position of a block and of its references.
    pub fn of_block(hash: Hash) -> Self {
        Self(u16::from_be_bytes([hash.0[0], hash.0[1]]))
    }
}
