//! The writes of the operator's client, and what the cluster still owes for them.
//!
//! The cluster *owes* the last acknowledged contents of each key, and each acknowledged version. A
//! *debt* is one such key or version. After a loss of nodes, a new version that restores kept data
//! may be current. The versions that it covers are then still owed by their IDs.

use std::{collections::BTreeMap, fmt};

use mews_core::id::NodeId;

use super::{client::Body, deletions::Deletion, remains::Remains};
use crate::planted::KEEPS_LAST_COPY;

pub(super) struct Write {
    /// `None` for the deletion of the key. No two writes of a key have the same length.
    pub body: Option<Body>,
    pub is_acknowledged: bool,
    /// Its ID, if a bucket with versioning has acknowledged it.
    pub version: Option<String>,
    /// The client has sent a deletion of its ID.
    pub is_deleted_by_id: bool,
    /// The acknowledged deletion of the key or of this version, for as long as the deleted object
    /// must not return.
    pub deletion: Option<Deletion>,
    /// Its last copy went with a disk, or with a confirmed deletion.
    is_excused: bool,
    /// Since then, a problem or a plan has told of a loss.
    is_announced: bool,
    /// One side of a fork has given it up, or cannot know of it. The plan of the recovery has said
    /// so.
    is_apart: bool,
}

impl Write {
    pub(super) fn size(&self) -> Option<usize> {
        self.body.as_ref().map(Body::size)
    }

    fn is_standing(&self) -> bool {
        self.is_acknowledged && !self.is_deleted_by_id
    }
}

/// A key or a version that must be readable.
#[derive(Clone)]
pub(super) struct Debt {
    pub key: String,
    /// `None` for the current contents.
    pub version: Option<String>,
    /// It may have any of these.
    pub bodies: Vec<Body>,
    /// The property that the loss of its last copy violates.
    pub property: &'static str,
    is_apart: bool,
}

impl Debt {
    /// A write that must keep a copy because of another property than the ledger's.
    pub(super) fn for_property(property: &'static str, key: &str, body: Body) -> Self {
        Self { key: key.to_owned(), version: None, bodies: vec![body], property, is_apart: false }
    }

    pub(super) fn has_copy(&self, remains: &Remains) -> bool {
        self.bodies.iter().any(|body| remains.has_copy(&self.key, body.size()))
    }
}

impl fmt::Display for Debt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.version {
            Some(version) => write!(f, "version {version} of {}", self.key),
            None => f.write_str(&self.key),
        }
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The writes of each key, oldest first.
    pub writes: BTreeMap<String, Vec<Write>>,
    pub is_versioned: bool,
    /// Whether two groups of nodes may be taking writes separately.
    pub is_forked: bool,
    /// From the start of a fork until the group that yields has handed over its writes. That group
    /// counts as destroyed, so no status misses it if it is cut off again meanwhile.
    pub awaits_hand_over: bool,
}

/// The index of the last acknowledged write, if the key must still have its contents or those of a
/// later write.
fn find_first_owed(writes: &[Write]) -> Option<usize> {
    let first = writes.iter().rposition(Write::is_standing)?;
    let mut later = writes[first..].iter().filter(|write| !is_gone_for_good(write));
    // The key is not owed after a deletion, because even an unacknowledged one may take effect. Nor
    // is it while a deleted version may return, which may have lost its data.
    let is_owed = later.all(|it| it.body.is_some() && !it.is_excused && !it.is_deleted_by_id);
    is_owed.then_some(first)
}

fn is_gone_for_good(write: &Write) -> bool {
    write.is_deleted_by_id && write.deletion.is_some()
}

fn find_current_debt(key: &str, writes: &[Write]) -> Option<Debt> {
    let owed = &writes[find_first_owed(writes)?..];
    let possible = owed.iter().filter(|write| !is_gone_for_good(write));
    Some(Debt {
        key: key.to_owned(),
        version: None,
        bodies: possible.filter_map(|write| write.body.clone()).collect(),
        property: KEEPS_LAST_COPY,
        // Deleted versions count here too, because their deletion may have reached only one side of
        // a fork.
        is_apart: owed.iter().any(|write| write.is_apart),
    })
}

fn find_version_debt(key: &str, write: &Write) -> Option<Debt> {
    if !write.is_standing() || write.is_excused {
        return None;
    }
    Some(Debt {
        key: key.to_owned(),
        version: Some(write.version.clone()?),
        bodies: vec![write.body.clone()?],
        property: KEEPS_LAST_COPY,
        is_apart: write.is_apart,
    })
}

impl Ledger {
    /// Records a write before it is sent. Returns its index among the writes of the key.
    pub(super) fn begin_write(&mut self, key: &str, body: Option<Body>) -> usize {
        let writes = self.writes.entry(key.to_owned()).or_default();
        writes.push(Write {
            body,
            is_acknowledged: false,
            version: None,
            is_deleted_by_id: false,
            deletion: None,
            is_excused: false,
            is_announced: false,
            is_apart: self.is_forked,
        });
        writes.len() - 1
    }

    /// Records the deletion of a version before it is sent.
    pub(super) fn begin_version_deletion(&mut self, key: &str, index: usize) {
        let is_forked = self.is_forked;
        let write = self.edit_write(key, index);
        write.is_deleted_by_id = true;
        write.is_apart |= is_forked;
    }

    pub(super) fn edit_write(&mut self, key: &str, index: usize) -> &mut Write {
        &mut self.writes.get_mut(key).expect("the write has begun")[index]
    }

    pub(super) fn list_writes(&self, key: &str) -> &[Write] {
        self.writes.get(key).map_or(&[], Vec::as_slice)
    }

    /// Excuses the writes of the chosen keys that had a copy before, and have none after. Returns
    /// their keys.
    pub(super) fn excuse_destroyed(
        &mut self,
        before: &Remains,
        after: &Remains,
        is_chosen: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut excused = Vec::new();
        for (key, writes) in self.writes.iter_mut().filter(|(key, _)| is_chosen(key)) {
            let current = find_current_debt(key, writes);
            let has_nothing_left = current.is_some_and(|debt| !debt.has_copy(after));
            // With versioning, all writes are examined, because any version may become the current
            // one again.
            let first = if self.is_versioned { Some(0) } else { find_first_owed(writes) };
            let first = first.unwrap_or(writes.len());
            for write in writes[first..].iter_mut().filter(|write| !write.is_excused) {
                let Some(size) = write.size() else { continue };
                if !before.has_copy(key, size) || after.has_copy(key, size) {
                    continue;
                }
                // An unacknowledged write matters only if it has replaced the acknowledged one, or
                // still can.
                if write.is_acknowledged || has_nothing_left || after.has_row(key, size) {
                    write.is_excused = true;
                    excused.push(key.clone());
                }
            }
        }
        excused.dedup();
        excused
    }

    /// The operator has deleted these keys.
    pub(super) fn excuse_keys(&mut self, is_deleted: impl Fn(&str) -> bool) {
        let deleted = self.writes.iter_mut().filter(|(key, _)| is_deleted(key));
        deleted.flat_map(|(_, writes)| writes).for_each(|write| write.is_excused = true);
    }

    /// Notes that these nodes have lost their rows, have got older ones, or are cut out of a
    /// layout. A deletion is no longer checked once that has happened to a write quorum of its
    /// holders.
    pub(super) fn strike_nodes(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        let nodes = Vec::from_iter(nodes);
        for write in self.writes.values_mut().flatten() {
            write.deletion.take_if(|deletion| deletion.strike(&nodes));
        }
    }

    /// The operator has been told that data is lost, or may be. In a fork, that is also about the
    /// data of the other side.
    pub(super) fn announce_losses(&mut self) {
        for write in self.writes.values_mut().flatten() {
            write.is_announced = write.is_excused;
            write.is_apart |= self.is_forked;
        }
    }

    /// Owes the lost writes again of which nothing has told the operator.
    pub(super) fn withdraw_silent_excuses(&mut self) {
        for write in self.writes.values_mut().flatten() {
            write.is_excused &= write.is_announced || write.is_apart;
        }
    }

    /// The keys that must be readable, and then the versions.
    pub(super) fn list_debts(&self) -> Vec<Debt> {
        let mut debts = self.list_current_debts();
        for (key, writes) in &self.writes {
            debts.extend(writes.iter().filter_map(|write| find_version_debt(key, write)));
        }
        debts
    }

    pub(super) fn list_current_debts(&self) -> Vec<Debt> {
        self.writes.iter().filter_map(|(key, writes)| find_current_debt(key, writes)).collect()
    }

    /// The keys of which some write is lost.
    pub(super) fn list_excused(&self) -> Vec<String> {
        let lost = self.writes.iter().filter(|(_, writes)| writes.iter().any(|it| it.is_excused));
        lost.map(|(key, _)| key.clone()).collect()
    }

    /// Whether only one side of a fork may have the owed contents of this key so far.
    pub(super) fn may_differ_by_side(&self, key: &str) -> bool {
        let debt = find_current_debt(key, self.list_writes(key));
        self.awaits_hand_over && debt.is_some_and(|debt| debt.is_apart)
    }

    /// A debt of which the disks have fewer copies. One that only the other side of a fork has is
    /// left out until the hand-over.
    pub(super) fn find_short_of(&self, copies: usize, remains: &Remains) -> Option<Debt> {
        let is_short = |debt: &Debt| {
            let sizes = debt.bodies.iter().map(Body::size);
            match sizes.filter_map(|size| remains.count_copies(&debt.key, size)).max() {
                // This side may have the row, while only the other side has the data.
                None | Some(0) => !(self.awaits_hand_over && debt.is_apart),
                Some(found) => found < copies,
            }
        };
        self.list_debts().into_iter().find(is_short)
    }
}
