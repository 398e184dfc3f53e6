//! Checks that data is dropped only on proof that nothing refers to it. After each commit that drops data, no write
//! quorum may have a row that refers to it.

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
pub struct Listed {
    position: Position,
    id: VersionId,
}

impl Listed {
    /// Decodes the key of a row that begins with a position and an id.
    fn of(row_key: &[u8]) -> Option<Self> {
        let position = Position(u16::from_be_bytes(*row_key.first_chunk()?));
        Some(Self { position, id: VersionId::from_slice(row_key.get(2..18)?)? })
    }
}

/// The data dropped by a group of committed batches.
pub fn dropped(batches: &[Batch], outcomes: &[Result<Outcome, StoreError>]) -> Vec<Listed> {
    let applied = batches
        .iter()
        .zip(outcomes)
        .filter(|(_, outcome)| matches!(outcome, Ok(Outcome::Applied(_))));
    let mut dropped: Vec<Listed> =
        applied.flat_map(|(batch, _)| &batch.ops).filter_map(dropped_by).collect();
    dropped.dedup();
    dropped
}

fn dropped_by(op: &Op) -> Option<Listed> {
    match op {
        Op::Merge { table: Table::Intent, key, value, .. } => {
            let drops = matches!(decode(Table::Intent, value), Ok(IntentRow::Dropped));
            drops.then(|| Listed::of(key)).flatten()
        }
        Op::Remove { table: Table::BlockList, key } => Listed::of(key),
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
pub fn objection(hosts: &[Host], at: usize, listed: Listed) -> Option<String> {
    let view = hosts[at].view()?;
    let replicas = view.ring.replicas(listed.position);
    let holders = hosts.iter().filter(|host| replicas.nodes.contains(&host.node));
    let naming: Vec<(usize, String)> = holders
        .filter_map(|host| Some((host.number, host.peek(|rows| named_by(rows, listed))??)))
        .collect();
    let (_, key) = naming.first()?;
    (naming.len() >= replicas.write_quorum()).then(|| {
        let hosts: Vec<usize> = naming.iter().map(|(host, _)| *host).collect();
        format!("host {at} drops data {:?}, and {key} on hosts {hosts:?} names it", listed.id)
    })
}

/// The key of an object that refers to this data, if any.
fn named_by(rows: &dyn Snapshot, listed: Listed) -> Result<Option<String>, StoreError> {
    let prefix = listed.position.0.to_be_bytes();
    let until = key::after_prefix(&prefix);
    let mut cursor = rows.cursor(Table::Object, &prefix, until.as_deref())?;
    while cursor.advance()? {
        let named = match decode::<ObjectRow>(Table::Object, cursor.value())?.content {
            Content::Blocks(_, data) => data.data == listed.id,
            Content::Parts(_, parts) => {
                parts.upload == listed.id || has_part(rows, listed, parts.upload)?
            }
            Content::Deleted | Content::Marker | Content::Inline(_) => false,
        };
        if named {
            return Ok(Some(String::from_utf8_lossy(key::object_key(cursor.key())).into_owned()));
        }
    }
    Ok(None)
}

fn has_part(rows: &dyn Snapshot, listed: Listed, upload: VersionId) -> Result<bool, StoreError> {
    let prefix = key::intent(listed.position, upload);
    let until = key::after_prefix(&prefix);
    let mut cursor = rows.cursor(Table::Manifest, &prefix, until.as_deref())?;
    while cursor.advance()? {
        let page = decode::<ManifestRow>(Table::Manifest, cursor.value())?;
        if page.parts.iter().any(|part| part.part.data == listed.id) {
            return Ok(true);
        }
    }
    Ok(false)
}
