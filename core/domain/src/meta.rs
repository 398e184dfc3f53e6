//! Typed access to the local rows in [`Table::Meta`], and the rows whose types the store or this
//! crate defines. Each job defines the rows of its own types.

use std::{borrow::Cow, marker::PhantomData};

use mews_base::id::NodeId;
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_store::{
    Batch, Encoded, Guard, Op, Outcome, Read, StoreError, Stored, Table,
    block::presence::CheckRow,
    digest::FullRow,
    kept::{KeepSwitch, KeptObject},
    snapshots::{HoldRow, OwnSnapshot, SalvageRow},
    table::{
        self, Decode,
        names::{MetaKey, MetaPrefix},
        origin::{OriginRow, RestoredRow},
    },
    trash::TrashSwitch,
};
use serde::Serialize;

use crate::loss::{Loss, Witness};

pub const BLOCK_CHECK: MetaRow<CheckRow> = MetaRow::new(MetaKey::BlockCheck);
pub const CLAIM_SUSPENSION: MetaRow<Raw> = MetaRow::new(MetaKey::ClaimSuspension);
pub const COLLECTED_COUNT: MetaRow<Raw> = MetaRow::new(MetaKey::CollectedCount);
pub const DAMAGED_COUNT: MetaRow<u64> = MetaRow::new(MetaKey::DamagedCount);
pub const HELD_COUNT: MetaRow<u64> = MetaRow::new(MetaKey::DoubtfulCount);
pub const KEEP_SWITCH: MetaRow<KeepSwitch> = MetaRow::new(MetaKey::KeepSwitch);
pub const LOSS: MetaRow<Loss> = MetaRow::new(MetaKey::Loss);
pub const NEW_DAMAGE: MetaRow<u64> = MetaRow::new(MetaKey::NewDamage);
pub const ORIGIN: MetaRow<OriginRow> = MetaRow::new(MetaKey::Origin);
pub const OWN_SNAPSHOTS: MetaRow<Vec<OwnSnapshot>> = MetaRow::new(MetaKey::OwnSnapshots);
pub const RECOUNT_DUE: MetaRow<()> = MetaRow::new(MetaKey::RecountDue);
pub const RESTORED: MetaRow<RestoredRow> = MetaRow::new(MetaKey::Restored);
pub const SALVAGED: MetaRow<SalvageRow> = MetaRow::new(MetaKey::Salvaged);
pub const WITHHELD: MetaRow<bool> = MetaRow::new(MetaKey::Withheld);
pub const SNAPSHOT_EPOCH: MetaRow<u64> = MetaRow::new(MetaKey::SnapshotEpoch);
pub const SNAPSHOT_REQUEST: MetaRow<u64> = MetaRow::new(MetaKey::SnapshotRequest);
pub const TRASH_SWITCH: MetaRow<TrashSwitch> = MetaRow::new(MetaKey::TrashSwitch);
pub const WITNESS: MetaRow<Witness> = MetaRow::new(MetaKey::Witness);

pub const HELD_ROWS: MetaRows<FullRow> = MetaRows::new(MetaPrefix::HeldRow);
pub const KEPT_OBJECTS: MetaRows<KeptObject> = MetaRows::new(MetaPrefix::KeptObject);
pub const KEY_USES: MetaRows<bool> = MetaRows::new(MetaPrefix::KeyUse);
pub const SNAPSHOT_HOLDS: MetaRows<HoldRow> = MetaRows::new(MetaPrefix::Snapshot);

/// Stands for a value that is not encoded as a row, such as a big-endian number.
pub enum Raw {}

/// A row of [`Table::Meta`] whose value is a `T`.
pub struct MetaRow<T> {
    key: Cow<'static, [u8]>,
    value: PhantomData<fn() -> T>,
}

impl<T> MetaRow<T> {
    pub const fn new(key: MetaKey) -> Self {
        Self { key: Cow::Borrowed(key.bytes()), value: PhantomData }
    }

    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// The stored bytes on this node.
    pub async fn read_encoded(&self, cx: &Cx) -> Result<Option<Stored>, PeerError> {
        read_value(cx, self.key.to_vec()).await
    }

    /// Whether this node has the row, sound or damaged.
    pub async fn exists(&self, cx: &Cx) -> Result<bool, PeerError> {
        Ok(self.read_encoded(cx).await?.is_some())
    }

    pub fn remove_op(&self) -> Op {
        Op::Remove { table: Table::Meta, key: self.key.to_vec() }
    }

    /// Holds while the row has these bytes, or stays absent.
    pub fn guard_encoded(&self, value: Option<Stored>) -> Guard {
        let table = Table::Meta;
        let key = self.key.to_vec();
        match value {
            Some(value) => Guard::Unchanged { table, key, value },
            None => Guard::Absent { table, key },
        }
    }
}

impl<T: Decode> MetaRow<T> {
    pub fn decode(&self, value: impl Encoded) -> Result<T, StoreError> {
        table::decode(Table::Meta, value)
    }

    /// The row of this node. A damaged one is an error.
    pub async fn get(&self, cx: &Cx) -> Result<Option<T>, PeerError> {
        Ok(table::decode_optional(Table::Meta, self.read_encoded(cx).await?)?)
    }

    /// The row of any node. A damaged one is an error.
    pub async fn get_at(&self, cx: &Cx, node: NodeId) -> Result<Option<T>, PeerError> {
        let answer = cx.read(node, Read::Get(vec![(Table::Meta, self.key.to_vec())])).await?;
        Ok(table::decode_optional(Table::Meta, answer.into_values().pop().flatten())?)
    }

    /// The row of this node, if it exists. One that does not decode counts as damaged.
    pub async fn read(&self, cx: &Cx) -> Result<Option<Stored<T>>, PeerError> {
        let value = self.read_encoded(cx).await?;
        Ok(value.map(|value| self.decode(value).map_or(Stored::Damaged, Stored::Sound)))
    }

    /// The row of this node, unless it is missing or damaged.
    pub async fn read_sound(&self, cx: &Cx) -> Result<Option<T>, PeerError> {
        Ok(self.read(cx).await?.and_then(Stored::sound))
    }
}

impl<T: Serialize> MetaRow<T> {
    pub fn set_op(&self, value: &T) -> Op {
        let key = self.key.to_vec();
        Op::Merge { table: Table::Meta, key, value: table::encode(value), inline: None }
    }

    /// Commits the value on this node.
    pub async fn save(&self, cx: &Cx, value: &T) -> Result<(), PeerError> {
        commit_op(cx, self.set_op(value)).await
    }

    /// Holds while the row has this value.
    pub fn guard(&self, value: &T) -> Guard {
        self.guard_encoded(Some(Stored::Sound(table::encode(value))))
    }
}

/// The rows of [`Table::Meta`] with one prefix, whose values are `T`s.
pub struct MetaRows<T> {
    prefix: MetaPrefix,
    value: PhantomData<fn() -> T>,
}

impl<T> MetaRows<T> {
    pub const fn new(prefix: MetaPrefix) -> Self {
        Self { prefix, value: PhantomData }
    }

    /// The row whose key is the prefix and this name.
    pub fn named(&self, name: &str) -> MetaRow<T> {
        self.at([self.prefix.bytes(), name.as_bytes()].concat())
    }

    /// The row with this whole key, from a scan of the prefix or from [`table::key`].
    pub fn at(&self, key: Vec<u8>) -> MetaRow<T> {
        MetaRow { key: Cow::Owned(key), value: PhantomData }
    }
}

impl<T: Decode> MetaRows<T> {
    pub fn decode(&self, value: impl Encoded) -> Result<T, StoreError> {
        table::decode(Table::Meta, value)
    }
}

async fn read_value(cx: &Cx, key: Vec<u8>) -> Result<Option<Stored>, PeerError> {
    Ok(quorum::get_local(cx, vec![(Table::Meta, key)]).await?.pop().flatten())
}

async fn commit_op(cx: &Cx, op: Op) -> Result<(), PeerError> {
    let batch = Batch::new(cx.now().wall, vec![op]);
    cx.commit(cx.view().node, batch).await.map(Outcome::assert_applied)
}
