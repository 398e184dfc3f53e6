//! Checks that data is dropped only on proof that nothing refers to it. After each commit that drops data, no write
//! quorum may have a row that refers to it.

use std::collections::BTreeSet;

use mews_core::{
    id::{Position, VersionId},
    store::{Batch, Op, Outcome, Snapshot, StoreError, Table},
    table::{
        decode, key,
        object::{Content, ObjectRow},
        upload::{IntentRow, ManifestRow},
    },
};

use crate::host::Host;

/// Data, or the parts of an upload: the position of its list, and its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataKey {
    position: Position,
    id: VersionId,
}

impl DataKey {
    /// Decodes the key of a row that begins with a position and an id.
    fn decode(row_key: &[u8]) -> Option<Self> {
        let position = Position(u16::from_be_bytes(*row_key.first_chunk()?));
        Some(Self { position, id: VersionId::from_slice(row_key.get(2..18)?)? })
    }
}

/// The drops that have passed the check.
///
/// If all holders of a newer row are lost, an old row elsewhere may name data that was rightly dropped. The nodes that
/// then copy the drop decide nothing, so they are not checked again.
#[derive(Default)]
pub struct ProvenDrops {
    before_loss: BTreeSet<DataKey>,
    since_loss: BTreeSet<DataKey>,
}

impl ProvenDrops {
    /// The cluster has reported a loss of data.
    pub fn note_loss(&mut self) {
        self.before_loss.append(&mut self.since_loss);
    }

    pub fn check_drop(&mut self, hosts: &[Host], at: usize, data: DataKey) -> Result<(), String> {
        if self.before_loss.contains(&data) {
            return Ok(());
        }
        if let Some(objection) = find_unsafe_drop(hosts, at, data) {
            return Err(objection);
        }
        self.since_loss.insert(data);
        Ok(())
    }
}

/// The data dropped by a group of committed batches.
pub fn list_dropped(batches: &[Batch], outcomes: &[Result<Outcome, StoreError>]) -> Vec<DataKey> {
    let applied = batches
        .iter()
        .zip(outcomes)
        .filter(|(_, outcome)| matches!(outcome, Ok(Outcome::Applied(_))));
    let mut dropped: Vec<DataKey> =
        applied.flat_map(|(batch, _)| &batch.ops).filter_map(find_dropped).collect();
    dropped.dedup();
    dropped
}

fn find_dropped(op: &Op) -> Option<DataKey> {
    match op {
        Op::Merge { table: Table::Intent, key, value, .. } => {
            let drops = matches!(decode(Table::Intent, value), Ok(IntentRow::Dropped));
            drops.then(|| DataKey::decode(key)).flatten()
        }
        Op::Remove { table: Table::BlockList, key } => DataKey::decode(key),
        Op::Merge { .. }
        | Op::Claim { .. }
        | Op::Remove { .. }
        | Op::Forget { .. }
        | Op::Correct(_)
        | Op::Collect { .. }
        | Op::Enqueue { .. }
        | Op::Reap { .. } => None,
    }
}

/// The error in dropping this data on a host, if any. During a layout change, only the replicas that reads use count,
/// because the others may have old rows.
fn find_unsafe_drop(hosts: &[Host], at: usize, data_key: DataKey) -> Option<String> {
    let view = hosts[at].view()?;
    let replicas = view.ring.replicas(data_key.position);
    let holders = hosts.iter().filter(|host| replicas.nodes.contains(&host.node));
    let naming: Vec<(usize, String)> = holders
        .filter_map(|host| Some((host.number, host.peek(|rows| find_referrer(rows, data_key))??)))
        .collect();
    let (_, key) = naming.first()?;
    (naming.len() >= replicas.write_quorum()).then(|| {
        let hosts: Vec<usize> = naming.iter().map(|(host, _)| *host).collect();
        format!("host {at} drops data {:?}, and {key} on hosts {hosts:?} names it", data_key.id)
    })
}

/// The key of an object that refers to this data, if any.
fn find_referrer(rows: &dyn Snapshot, data_key: DataKey) -> Result<Option<String>, StoreError> {
    let prefix = data_key.position.0.to_be_bytes();
    let until = key::after_prefix(&prefix);
    let mut cursor = rows.cursor(Table::Object, &prefix, until.as_deref())?;
    while cursor.advance()? {
        let named = match decode::<ObjectRow>(Table::Object, cursor.value())?.content {
            Content::Blocks(_, data) => data.data == data_key.id,
            Content::Parts(_, parts) => {
                parts.upload == data_key.id || has_part(rows, data_key, parts.upload)?
            }
            Content::Deleted | Content::Marker | Content::Inline(_) => false,
        };
        if named {
            return Ok(Some(
                String::from_utf8_lossy(key::parse_object_key(cursor.key())).into_owned(),
            ));
        }
    }
    Ok(None)
}

fn has_part(rows: &dyn Snapshot, data_key: DataKey, upload: VersionId) -> Result<bool, StoreError> {
    let prefix = key::intent(data_key.position, upload);
    let until = key::after_prefix(&prefix);
    let mut cursor = rows.cursor(Table::Manifest, &prefix, until.as_deref())?;
    while cursor.advance()? {
        let page = decode::<ManifestRow>(Table::Manifest, cursor.value())?;
        if page.parts.iter().any(|part| part.part.data == data_key.id) {
            return Ok(true);
        }
    }
    Ok(false)
}
