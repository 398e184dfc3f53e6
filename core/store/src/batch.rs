//! Batches: changes with their conditions, and their outcomes.

use bytes::Bytes;
use mews_base::{
    error::PeerError,
    id::{BucketId, Hash, Position, VersionId},
    time::{Stamp, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::{
    ClaimReply, DAMAGED_COUNT_KEY, NEW_DAMAGE_KEY, ObjectReply, Stored, Table,
    digest::{FULL_COPY_TABLES, SHARDED_TABLES},
    recount,
    table::{block::BlockRefRow, encode, key, merge::Row},
};

/// A set of changes that become visible and durable together, or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The database file that the batch belongs to, derived from the ring position of its rows.
    /// Always 0 while a node has one file.
    pub shard: u16,
    /// The wall clock where the batch was made. Due times of queued work count from it.
    pub at: Timestamp,
    /// All must hold, or nothing changes.
    pub guards: Vec<Guard>,
    pub ops: Vec<Op>,
    /// The trash records a gap instead of the rows that this batch replaces. Only the node that
    /// commits the batch [sets it](crate::reserve::SpaceReserve::bypass_trash_if_refusing), and
    /// only its journal stores it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bypasses_trash: bool,
    /// A block whose file is on this node, and durable with this batch: its first reference need
    /// not queue a fetch. Set where `PeerEffect::StoreBlock` turns into a commit, and by
    /// [`Batch::release_block`].
    #[serde(skip)]
    pub stored: Option<Hash>,
}

impl Batch {
    /// An unconditional batch.
    pub fn new(at: Timestamp, ops: Vec<Op>) -> Self {
        Self { shard: 0, at, guards: Vec::new(), ops, bypasses_trash: false, stored: None }
    }

    /// The batches that record that a row is damaged on this node, unless that is known. Commit
    /// them in this order: a repair that ends in between then sees the first.
    pub fn record_damage(at: Timestamp) -> [Self; 2] {
        [NEW_DAMAGE_KEY, DAMAGED_COUNT_KEY].map(|key| {
            let table = Table::Meta;
            let op = Op::Merge { table, key: key.to_vec(), value: encode(&0_u64), inline: None };
            Self::new(at, vec![op]).with_guard(Guard::Absent { table, key: key.to_vec() })
        })
    }

    /// Queues the deletion of a block that has no count, by adding a reference and removing it
    /// again. So the block passes the same delay, holds and checks as that of a deleted object. An
    /// existing count stays as it is, because it has the holds.
    pub fn release_block(at: Timestamp, block: Hash) -> Self {
        let key = key::block_ref(block, VersionId::default());
        let add = Op::merge(key.clone(), &BlockRefRow::Live { owner: None });
        let remove = Op::Remove { table: Table::BlockRef, key };
        let is_uncounted = Guard::Absent { table: Table::BlockCount, key: key::block_count(block) };
        Self::new(at, vec![add, remove]).with_guard(is_uncounted).with_stored_block(block)
    }

    /// Whether it writes rows that other replicas get, too.
    pub fn is_replicated(&self) -> bool {
        self.ops
            .iter()
            .any(|op| matches!(op, Op::Merge { table, .. } if SHARDED_TABLES.contains(table)))
    }

    /// Whether it writes rows that every node has.
    pub fn writes_full_copy(&self) -> bool {
        self.ops
            .iter()
            .any(|op| matches!(op, Op::Merge { table, .. } if FULL_COPY_TABLES.contains(table)))
    }

    #[must_use]
    pub fn with_stored_block(mut self, block: Hash) -> Self {
        self.stored = Some(block);
        self
    }

    #[must_use]
    pub fn with_guard(mut self, guard: Guard) -> Self {
        self.guards.push(guard);
        self
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Merges an encoded row into the table by its schema, and runs the schema's hook.
    Merge {
        table: Table,
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        /// Encoded by [`crate::table::encode`].
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
        /// The payload of an object row with [`crate::table::object::Content::Inline`]. It is kept
        /// while that version is the current one.
        inline: Option<Bytes>,
    },
    /// Removes a row and runs the schema's hook for deletions. Only for rows that every replica has
    /// agreed to forget: collected tombstones, block lists and references of dropped data, finished
    /// queue entries.
    Remove {
        table: Table,
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
    },
    /// Removes a sharded row whose position this node no longer holds. Unlike [`Op::Remove`], it
    /// drops no data, because the row lives on with its new holders. Only the counts of this node
    /// change.
    ///
    /// Also removes a payload or an entry of the queue, but only a damaged one.
    Forget {
        table: Table,
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
    },
    /// Removes a tombstone that every replica has, if the stored row equals `value` and everything
    /// that it voids is gone from this node. Otherwise nothing happens.
    Collect {
        table: Table,
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
    },
    /// One replica's part in the consensus on a conditional write. See [`claim`](crate::claim).
    Claim {
        /// The key of the object row.
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        ballot: VersionId,
        /// The object row to accept, with its payload. `None` asks for a promise.
        proposal: Option<ObjectReply>,
        /// The process that sends this.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        writer: Option<Box<crate::claim::ProcessId>>,
    },
    /// Corrects a count by the difference that [`Read::Recount`](super::Read::Recount) has found.
    /// Only on the own node.
    Correct(recount::Correction),
    Enqueue {
        due: Timestamp,
        job: crate::table::queue::QueueItem,
    },
    /// Deletes a block without references. If it still has none when the batch is applied, its
    /// count row is deleted and its hash added to [`Applied::reaped`]. A [row](key::pending_unlink)
    /// stays until the job has unlinked the file. A [kept](crate::kept) block stays.
    Reap {
        block: Hash,
    },
}

impl Op {
    /// Merges a row without a payload.
    pub fn merge<R: Row>(key: impl Into<Vec<u8>>, row: &R) -> Self {
        Self::Merge { table: R::TABLE, key: key.into(), value: encode(row), inline: None }
    }

    /// Whether it writes the current row of an object.
    pub fn is_object_write(&self) -> bool {
        matches!(self, Self::Merge { table: Table::Object, key, .. } if !key::is_version(key))
    }
}

/// A condition checked inside the writer's transaction, before any change of its batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guard {
    /// No live row has this key.
    Absent {
        table: Table,
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
    },
    /// A live row has this key: a bucket that is not deleted, an open upload.
    Live {
        table: Table,
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
    },
    /// The row is live or has not arrived on this node. For writers that have found a bucket or an
    /// upload live on other replicas: a replica that lags behind must not refuse.
    NotDeleted {
        table: Table,
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
    },
    /// The batch arrives before the deadline, by [`Batch::at`], which a node that receives a batch
    /// sets to its own clock. So writes abandoned by the deadline stay abandoned.
    Before {
        /// The first moment that is too late.
        deadline: Timestamp,
    },
    /// The batch does not arrive before this time, by the same clock. It keeps one wrong clock from
    /// ending an object lock's retention early.
    After { time: Timestamp },
    /// The stored row equals this value, byte for byte, or both are damaged.
    Unchanged {
        table: Table,
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        value: Stored,
    },
    /// The bucket has no objects and no versions on this node.
    Empty { bucket: BucketId },
    /// As far as this node knows, no deletion of the bucket is in progress. Required by batches
    /// that create an object, because a deletion seals the bucket before it checks that it is
    /// empty.
    Unsealed { bucket: BucketId },
    /// As far as this node knows, the bucket's rules for versions have not changed since this time.
    /// Required by batches that replace or delete an object: a node that has missed a change would
    /// delete versions that are to be kept. Nor does the batch write an object to a shard that its
    /// key is leaving.
    Rules { bucket: BucketId, since: Stamp },
    /// No stored object row has this version or a greater one, so the batch's own row will win.
    /// Required by rows whose data lives in other rows (blocks, parts): the data of a losing row is
    /// dropped, while a writer that retries under a later version keeps its data. For the same
    /// reason a row replaced by one with the same data drops nothing.
    Newest {
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        version: VersionId,
    },
    /// The intent of the data is neither abandoned nor dropped. Required by the batch that refers
    /// to the data.
    Wanted {
        /// The ring position of its block list.
        position: Position,
        data: VersionId,
    },
    /// This node has a reference count for the block, so a new reference keeps its file.
    Held { block: Hash },
    /// As far as this node knows, a move to more shards has not finished the copy of this S3 key.
    Uncopied {
        bucket: BucketId,
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
    },
}

impl Guard {
    /// The guard that a replica's refusal names by its index.
    ///
    /// # Errors
    /// [`PeerError::Malformed`] if the batch had no such guard.
    pub fn at(guards: &[Self], index: usize) -> Result<&Self, PeerError> {
        guards.get(index).ok_or(PeerError::Malformed)
    }

    /// Whether it checks the presence or the value of a row in this table.
    pub fn checks_row_in(&self, wanted: Table) -> bool {
        matches!(
            self,
            Self::Absent { table, .. }
            | Self::Live { table, .. }
            | Self::NotDeleted { table, .. }
            | Self::Unchanged { table, .. } if *table == wanted
        )
    }
}

/// The outcome of a batch that a guard may have refused.
///
/// On the wire, a refusal has the index of its guard. Callers decide by the guard itself, so that
/// one more guard in a batch changes no meaning.
pub trait Refusable {
    /// The index into [`Batch::guards`], if the batch was refused.
    fn refused_index(&self) -> Option<usize>;

    /// The first of the batch's `guards` that did not hold. `None` if all held.
    ///
    /// # Errors
    /// As [`Guard::at`]'s.
    fn find_refusal<'a>(&self, guards: &'a [Guard]) -> Result<Option<&'a Guard>, PeerError> {
        self.refused_index().map(|index| Guard::at(guards, index)).transpose()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Applied and durable.
    Applied(Applied),
    /// A guard did not hold; nothing changed.
    Refused {
        /// Index into [`Batch::guards`]. [`Refusable::find_refusal`] returns the guard.
        guard: usize,
    },
}

impl Outcome {
    /// For a batch without guards, which nothing can refuse.
    pub fn assert_applied(self) {
        if let Self::Refused { guard } = self {
            panic!("guard {guard} of a batch without guards");
        }
    }
}

impl Refusable for Outcome {
    fn refused_index(&self) -> Option<usize> {
        if let Self::Refused { guard } = self { Some(*guard) } else { None }
    }
}

/// The result of an applied batch, for the shell and for the batch's writer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// A row with a greater version was stored already and stays. A writer that must be last
    /// retries with a stamp past this one.
    pub superseded_by: Option<Stamp>,
    /// Blocks whose count rows were deleted. The shell unlinks their files.
    pub reaped: Vec<Hash>,
    /// The object rows of the batch that were superseded, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub superseded: Vec<Superseded>,
    /// The answer to the batch's [`Op::Claim`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claimed: Option<Box<ClaimReply>>,
}

/// An object row that lost against a later version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Superseded {
    /// Index into [`Batch::ops`].
    pub op: usize,
    /// The later version's stamp; 0 if the replica lacks rows and so cannot tell whether a later
    /// version exists.
    pub by: Stamp,
    /// Whether the row was stored here before, written back by a reader, and has been replaced
    /// since. `None` if the node may have forgotten it.
    pub stood: Option<bool>,
}

impl Applied {
    /// Marks every object write as possibly superseded. A replica that has lost rows cannot rule
    /// out later versions.
    #[must_use]
    pub fn mark_uncertain(mut self, ops: &[Op]) -> Self {
        let objects = ops.iter().enumerate().filter(|(_, op)| op.is_object_write());
        let unsure = objects.filter(|(op, _)| self.find_superseded(*op).is_none());
        let unsure: Vec<_> =
            unsure.map(|(op, _)| Superseded { op, by: Stamp(0), stood: None }).collect();
        self.superseded.extend(unsure);
        self.superseded.sort_unstable_by_key(|row| row.op);
        self
    }

    /// The later version that superseded the object row at this index of [`Batch::ops`].
    pub fn find_superseded(&self, op: usize) -> Option<Superseded> {
        let at = self.superseded.binary_search_by_key(&op, |row| row.op).ok()?;
        Some(self.superseded[at])
    }
}
