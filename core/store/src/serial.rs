//! Encodes bytes inside lists and pairs as CBOR byte strings. Serde would encode them as lists of
//! numbers.

use serde::{Deserialize, Deserializer, Serializer};
use serde_bytes::{ByteBuf, Bytes as Slice};

use super::{Rows, Stored, Table};

pub(super) mod keys {
    use super::*;

    pub fn serialize<S: Serializer>(keys: &[(Table, Vec<u8>)], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(keys.iter().map(|(table, key)| (table, Slice::new(key))))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Vec<(Table, Vec<u8>)>, D::Error> {
        let keys = Vec::<(Table, ByteBuf)>::deserialize(from)?;
        Ok(keys.into_iter().map(|(table, key)| (table, key.into_vec())).collect())
    }
}

pub(super) mod rows {
    use super::*;

    pub fn serialize<S: Serializer>(rows: &[(Vec<u8>, Stored)], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(rows.iter().map(|(key, value)| (Slice::new(key), value)))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Rows, D::Error> {
        let rows = Vec::<(ByteBuf, Stored)>::deserialize(from)?;
        Ok(rows.into_iter().map(|(key, value)| (key.into_vec(), value)).collect())
    }
}
