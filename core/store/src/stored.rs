//! The value of a row, which may be damaged on disk.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::ByteBuf;

use crate::{StoreError, Table};

/// The value of an existing row. A damaged row keeps its key, so scans continue past it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored<T = Vec<u8>> {
    Sound(T),
    Damaged,
}

impl<T> Stored<T> {
    pub fn is_damaged(&self) -> bool {
        matches!(self, Self::Damaged)
    }

    /// The value, for callers that can do without a damaged row.
    pub fn sound(self) -> Option<T> {
        match self {
            Self::Sound(value) => Some(value),
            Self::Damaged => None,
        }
    }

    /// The value, for callers that fail at a damaged row. `table` is named in the error.
    pub fn require(self, table: Table) -> Result<T, StoreError> {
        let reason = || "wrong checksum".to_owned();
        self.sound().ok_or_else(|| StoreError::Damaged { table, reason: reason() })
    }

    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Stored<U> {
        match self {
            Self::Sound(value) => Stored::Sound(change(value)),
            Self::Damaged => Stored::Damaged,
        }
    }
}

impl<T: Default> Stored<T> {
    pub fn sound_or_default(self) -> T {
        self.sound().unwrap_or_default()
    }
}

impl<T: AsRef<[u8]>> Stored<T> {
    pub fn as_slice(&self) -> Stored<&[u8]> {
        match self {
            Self::Sound(value) => Stored::Sound(value.as_ref()),
            Self::Damaged => Stored::Damaged,
        }
    }

    pub fn cloned(&self) -> Stored {
        self.as_slice().map(<[u8]>::to_vec)
    }

    /// Whether the row is sound, and has exactly these bytes.
    pub fn equals(&self, bytes: &[u8]) -> bool {
        self.as_slice() == Stored::Sound(bytes)
    }

    /// The form in messages, and in the hashes that replicas compare. Damage is empty there, which
    /// no encoded row is.
    pub fn as_wire(&self) -> &[u8] {
        self.as_slice().sound_or_default()
    }

    /// Reverses [`Self::as_wire`]. An empty payload arrives as damaged, so its reader goes by the
    /// object's size.
    pub fn from_wire(bytes: T) -> Self {
        if bytes.as_ref().is_empty() { Self::Damaged } else { Self::Sound(bytes) }
    }
}

impl Serialize for Stored {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(self.as_wire())
    }
}

impl<'de> Deserialize<'de> for Stored {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(Self::from_wire(ByteBuf::deserialize(from)?.into_vec()))
    }
}

/// The input of a decoder: plain bytes, or a [`Stored`] value.
pub trait Encoded {
    fn as_stored(&self) -> Stored<&[u8]>;
}

impl<T: AsRef<[u8]> + ?Sized> Encoded for T {
    fn as_stored(&self) -> Stored<&[u8]> {
        Stored::Sound(self.as_ref())
    }
}

impl<T: AsRef<[u8]>> Encoded for Stored<T> {
    fn as_stored(&self) -> Stored<&[u8]> {
        self.as_slice()
    }
}

impl<T: AsRef<[u8]>> Encoded for &Stored<T> {
    fn as_stored(&self) -> Stored<&[u8]> {
        self.as_slice()
    }
}
