//! Finds out what clients would get if this node merged an object's row into the present holders.

/// Why a publication would not make a held object readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The holders have later contents at its key.
    Replaced,
    /// The holders have a later deletion at its key.
    Deleted,
    BucketDeleted,
    /// The bucket has moved to other shards without this object.
    BucketResharded,
    /// The holders have dropped its data, and accept none under that ID.
    DataDropped,
}
