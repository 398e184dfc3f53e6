//! Checks each deletion when it happens, because a later overwrite would hide the loss from the
//! clients.
//!
//! * After a commit that drops data, no write quorum may have a row that refers to that data.
//! * After the unlink of a block's last sound file, the same holds for all data that lists the
//!   block and is not dropped. Data that the simulator has dropped wrongly on purpose counts as not
//!   dropped for as long as expiry must pause (`wrong_drops`).
//!
//! The checks read the disks of all hosts, including those that are off. They excuse three cases:
//!
//! * After a loss or during a fork, an old row may refer to data that was rightly dropped. Only the
//!   first drop of that data is checked, because the later ones merely copy it.
//! * A host that has yielded in a fork, or has an old database, drops only its own copy. That drop
//!   is checked if it reaches a present holder.
//! * A loss may take a line of a block list from all hosts. No store can then tell that the data
//!   needs that block, so its unlink is excused, unless the data was dropped wrongly on purpose.

mod wrong_drops;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use mews_core::{
    id::{Hash, Position, VersionId},
    store::{Batch, Op, Outcome, Snapshot, StoreError, Table},
    table::{
        Decode,
        block::BlockListRow,
        decode, key,
        object::{Content, ObjectRow},
        upload::{IntentRow, ManifestRow},
    },
};

use crate::{host::Host, planted::KEEPS_FILES_IN_DOUBT};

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

/// Something that a host has deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    Data(DataKey),
    /// A sound file of this block.
    File(Hash),
}

/// The checker's record of the data in a cluster.
///
/// If all holders of a newer row are lost or on another side of a fork, an old row may name data
/// that was rightly dropped. The nodes that then copy the drop decide nothing, so they are not
/// checked again.
#[derive(Default)]
pub struct DropCheck {
    /// The data that has ever listed each block. With it, most unlinks need no read of a database.
    listers: BTreeMap<Hash, BTreeSet<DataKey>>,
    listed_before_loss: BTreeSet<DataKey>,
    listed_since_loss: BTreeSet<DataKey>,
    dropped_before_loss: BTreeSet<DataKey>,
    dropped_since_loss: BTreeSet<DataKey>,
    /// The victims of wrong drops whose files must still be kept.
    wrongly_dropped: BTreeSet<DataKey>,
}

impl DropCheck {
    /// The cluster has reported a loss of data, or is forked.
    pub fn note_loss(&mut self) {
        self.listed_before_loss.append(&mut self.listed_since_loss);
        self.dropped_before_loss.append(&mut self.dropped_since_loss);
    }

    /// Notes the block lists in a group of committed batches. Returns the data that the group has
    /// dropped.
    pub fn note_commit(
        &mut self,
        batches: &[Batch],
        outcomes: &[Result<Outcome, StoreError>],
    ) -> Vec<Removal> {
        let applied = batches
            .iter()
            .zip(outcomes)
            .filter(|(_, outcome)| matches!(outcome, Ok(Outcome::Applied(_))));
        let mut dropped = Vec::new();
        for op in applied.flat_map(|(batch, _)| &batch.ops) {
            if let Some((block, data)) = find_listed_block(op) {
                self.listers.entry(block).or_default().insert(data);
                self.listed_since_loss.insert(data);
            }
            dropped.extend(find_dropped(op).map(Removal::Data));
        }
        dropped.dedup();
        dropped
    }

    /// Call directly after the event in which host `at` has made the removal.
    pub fn check_removal(
        &mut self,
        hosts: &[Host],
        at: usize,
        removal: Removal,
    ) -> Result<(), String> {
        match removal {
            Removal::Data(data) => self.check_drop(hosts, at, data),
            Removal::File(block) => self.check_unlink(hosts, at, block),
        }
    }

    fn check_drop(&mut self, hosts: &[Host], at: usize, data: DataKey) -> Result<(), String> {
        if self.dropped_before_loss.contains(&data) || self.wrongly_dropped.contains(&data) {
            return Ok(());
        }
        if hosts[at].view().is_some_and(|view| view.is_left_out || view.must_forget_drops) {
            // A job that began before its side yielded, or before its database turned out to be
            // old, drops only this host's copy. The drop stays unproven, so it is checked if it
            // reaches a present holder.
            return Ok(());
        }
        if let Some(referrer) = find_quorum_referrer(hosts, at, data) {
            return Err(format!("host {at} drops data {:?}, and {referrer} names it", data.id));
        }
        self.dropped_since_loss.insert(data);
        Ok(())
    }

    fn check_unlink(&self, hosts: &[Host], at: usize, block: Hash) -> Result<(), String> {
        let listers = self.listers.get(&block).into_iter().flatten();
        let live: Vec<DataKey> = listers.copied().filter(|data| !self.is_dropped(*data)).collect();
        if live.is_empty() || hosts.iter().any(|host| host.keeps_block(block)) {
            return Ok(());
        }
        let find_need = |data| Some((data, find_quorum_referrer(hosts, at, data)?));
        let mut listed = live.into_iter().filter(|data| !self.is_line_lost(hosts, *data, block));
        let Some((data, referrer)) = listed.find_map(find_need) else { return Ok(()) };
        let error =
            format!("host {at} deletes the last file of block {block:?}, and {referrer} needs it");
        if self.wrongly_dropped.contains(&data) {
            return Err(format!("{KEEPS_FILES_IN_DOUBT}: {error}"));
        }
        Err(error)
    }

    /// Whether no host can tell any more, after a loss, that the block belongs to the data. A
    /// snapshot from the middle of a write can have the object without the last line of its list.
    fn is_line_lost(&self, hosts: &[Host], data: DataKey, block: Hash) -> bool {
        let has_line = |host: &Host| host.peek(|rows| lists_block(rows, data, block)) == Some(true);
        self.listed_before_loss.contains(&data)
            && !self.wrongly_dropped.contains(&data)
            && !hosts.iter().any(has_line)
    }

    fn is_dropped(&self, data: DataKey) -> bool {
        self.dropped_before_loss.contains(&data) || self.dropped_since_loss.contains(&data)
    }
}

fn find_listed_block(op: &Op) -> Option<(Hash, DataKey)> {
    let Op::Merge { table: Table::BlockList, key, value, .. } = op else { return None };
    let line: BlockListRow = decode(Table::BlockList, value).ok()?;
    Some((line.block, DataKey::decode(key)?))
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

/// An object that refers to some data, and the hosts that have its row.
struct Referrer {
    key: String,
    hosts: Vec<usize>,
}

impl fmt::Display for Referrer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on hosts {:?}", self.key, self.hosts)
    }
}

/// Describes an object that refers to this data on a write quorum, if there is one. The layout of
/// host `at` names the replicas, so each side of a fork is judged by its own rows. During a layout
/// change, only the replicas that reads use count, because the others may have old rows.
fn find_quorum_referrer(hosts: &[Host], at: usize, data: DataKey) -> Option<Referrer> {
    let view = hosts[at].view()?;
    let replicas = view.ring.replicas(data.position);
    let holders = hosts.iter().filter(|host| replicas.nodes.contains(&host.node));
    let naming: Vec<(usize, String)> = holders
        .filter_map(|host| Some((host.number, host.peek(|rows| find_referrer(rows, data))??)))
        .collect();
    let (_, key) = naming.first()?;
    if naming.len() < replicas.write_quorum() {
        return None;
    }
    let hosts: Vec<usize> = naming.iter().map(|(host, _)| *host).collect();
    Some(Referrer { key: key.clone(), hosts })
}

/// The key of an object that refers to this data, if any.
fn find_referrer(rows: &dyn Snapshot, data: DataKey) -> Result<Option<String>, StoreError> {
    let prefix = data.position.0.to_be_bytes();
    for (row_key, row) in read_sound_rows::<ObjectRow>(rows, Table::Object, &prefix)? {
        let is_named = match row.content {
            Content::Blocks(_, list) => list.data == data.id,
            Content::Parts(_, parts) => {
                parts.upload == data.id || has_part(rows, data, parts.upload)?
            }
            Content::Deleted | Content::Marker | Content::Inline(_) => false,
        };
        if is_named {
            let name = key::parse_shard_and_key(Table::Object, &row_key).map(|(_, name)| name);
            return Ok(Some(name.unwrap_or(row_key).escape_ascii().to_string()));
        }
    }
    Ok(None)
}

fn lists_block(rows: &dyn Snapshot, data: DataKey, block: Hash) -> Result<bool, StoreError> {
    let prefix = key::intent(data.position, data.id);
    let lines = read_sound_rows::<BlockListRow>(rows, Table::BlockList, &prefix)?;
    Ok(lines.iter().any(|(_, line)| line.block == block))
}

fn has_part(rows: &dyn Snapshot, data: DataKey, upload: VersionId) -> Result<bool, StoreError> {
    let prefix = key::intent(data.position, upload);
    let pages = read_sound_rows::<ManifestRow>(rows, Table::Manifest, &prefix)?;
    Ok(pages.iter().flat_map(|(_, page)| &page.parts).any(|part| part.part.data == data.id))
}

/// The rows with this prefix. A damaged row is left out, so that it does not hide the other rows of
/// its host.
fn read_sound_rows<T: Decode>(
    rows: &dyn Snapshot,
    table: Table,
    prefix: &[u8],
) -> Result<Vec<(Vec<u8>, T)>, StoreError> {
    let until = key::after_prefix(prefix);
    let mut cursor = rows.cursor(table, prefix, until.as_deref())?;
    let mut found = Vec::new();
    while cursor.advance()? {
        if !cursor.value().is_damaged() {
            found.push((cursor.key().to_vec(), decode(table, cursor.value())?));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
