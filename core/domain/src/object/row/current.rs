//! Reads the current version of an object, and repairs the replicas that lack it.

use std::ops::Range;

use bytes::Bytes;
use mews_base::id::BucketId;
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_store::{
    Answer, Guard, ObjectReply, Read, StoreError, Stored, Table,
    table::{self, object::ObjectRow},
};

use super::{RETRIES_MAX, damaged_error};
use crate::{bucket::seal, data::Target, object::ObjectError};

/// An object row as read from the store.
#[derive(Clone, Debug)]
pub struct StoredObject {
    pub row: ObjectRow,
    /// The encoded row, for [`Guard::Unchanged`].
    pub encoded: Vec<u8>,
    /// The inline payload, if requested.
    pub inline: Option<Bytes>,
    /// The beginning of the block list, if requested.
    pub blocks: Vec<(Vec<u8>, Stored)>,
}

impl StoredObject {
    /// The whole inline payload; empty for objects of size 0.
    pub fn payload(&self) -> Result<Bytes, PeerError> {
        let bytes = self.inline.clone().unwrap_or_default();
        let size = self.row.content.meta().map_or(0, |meta| meta.size);
        if bytes.len() as u64 == size {
            Ok(bytes)
        } else {
            Err(damaged_error(Table::Inline, "the payload is missing or cut"))
        }
    }

    /// These bytes of the inline payload. `range` must lie within the object.
    pub fn slice_payload(&self, range: &Range<u64>) -> Result<Bytes, PeerError> {
        let within = |n: u64| usize::try_from(n).expect("an inline payload is small");
        Ok(self.payload()?.slice(within(range.start)..within(range.end)))
    }
}

/// Reads the current version of an object, which may be a tombstone.
pub async fn read(
    cx: &Cx,
    target: &Target,
    payload: bool,
) -> Result<Option<StoredObject>, ObjectError> {
    read_with_repair(cx, target, payload, false).await
}

/// Like [`read`], but without the payload, and for callers that acknowledge the version: it is on a
/// write quorum.
pub async fn read_from_write_quorum(
    cx: &Cx,
    target: &Target,
) -> Result<Option<StoredObject>, ObjectError> {
    read_with_repair(cx, target, false, true).await
}

/// Read repair may give replicas an object whose writer reached too few of them. While the bucket
/// is being deleted, these replicas may already have reported that it is empty. So a reader lifts
/// the bucket's seal first, like a writer.
async fn read_with_repair(
    cx: &Cx,
    target: &Target,
    payload: bool,
    needs_write_quorum: bool,
) -> Result<Option<StoredObject>, ObjectError> {
    let bucket = target.bucket;
    let guards = write_back_guards(target.bucket);
    for _ in 0..RETRIES_MAX {
        let read = Read::Object { key: target.row_key.clone(), payload };
        let answer =
            quorum::read_guarded(cx, target.position, read, needs_write_quorum, &guards).await?;
        if let Some(answer) = answer {
            return Ok(decode_object(answer).map_err(PeerError::Store)?);
        }
        Box::pin(seal::lift_seal(cx, bucket, &[target.position])).await?;
    }
    Err(ObjectError::Sealed)
}

/// The guards of a read repair.
pub(in crate::object) fn write_back_guards(bucket: BucketId) -> [Guard; 2] {
    let table = Table::Bucket;
    let key = bucket.0.to_vec();
    [Guard::NotDeleted { table, key }, Guard::Unsealed { bucket }]
}

fn decode_object(answer: Answer) -> Result<Option<StoredObject>, StoreError> {
    let Some(ObjectReply { row: encoded, inline, blocks }) = answer.into_object() else {
        return Ok(None);
    };
    let row = table::decode(Table::Object, &encoded)?;
    Ok(Some(StoredObject { row, encoded, inline, blocks }))
}
