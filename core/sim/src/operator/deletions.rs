//! A deleted object may return only if the nodes that have acknowledged its deletion were lost,
//! restored or forked off, or if the operator has asked for it.
//!
//! In a settled cluster, no holder may have a deleted object or version as the newest row. These
//! cases are excused:
//!
//! * A write quorum of the holders was lost, restored or forked off, so all nodes that knew of the
//!   deletion may be gone.
//! * Nodes have continued alone under a layout that then loses against another of the same version.
//!   They count as forked off, but only for deletions that are older than the life of a tombstone.
//! * The operator has restored held rows or kept data of the key.
//! * No write quorum had the object, so its deletion may have written nothing.
//! * A restoration of kept data had copied a version before that version was deleted by its ID. The
//!   copy has another ID, and stays.

use std::{collections::BTreeSet, sync::Arc};

use mews_core::{
    admin_api::api::{ChoiceKind, ChoiceResp},
    id::{NodeId, Position, VersionId},
    table::key,
    time::Instant,
    view::Ring,
};

use super::{
    MINUTE, Operator,
    ledger::Write,
    remains::{Remains, StoredObject},
    remedies::Plan,
};
use crate::{host::Host, planted::STAYS_DELETED};

/// The nodes that answer for an acknowledged deletion.
pub(super) struct Deletion {
    position: Position,
    acknowledged_at: Instant,
    /// The replicas of the key in each layout since, with their write quorum. New holders inherit
    /// the deletion.
    keepers: BTreeSet<(Vec<NodeId>, usize)>,
    /// The nodes that were lost, restored or forked off since.
    struck: BTreeSet<NodeId>,
    /// The other versions that already had the deleted version's contents. A restoration of kept
    /// data writes such copies, and the deletion of one ID leaves the others.
    copies: BTreeSet<VersionId>,
}

impl Deletion {
    /// `None` unless a write quorum had a row for which `is_target` holds. The deletion of an
    /// absent object may write nothing, and then cannot cover an object that lost nodes bring back.
    pub(super) fn of_object(
        name: &str,
        is_target: impl Fn(&StoredObject) -> bool,
        before: &Remains,
        ring: &Ring,
        now: Instant,
    ) -> Option<Self> {
        let rows = before.list_rows(name).filter(|(_, it)| !it.is_held && is_target(it));
        let rows: Vec<_> = rows.collect();
        let position = rows.first()?.1.position;
        let nodes: Vec<NodeId> = rows.iter().filter_map(|(node, _)| *node).collect();
        if !ring.replicas(position).has_write_quorum(&nodes) {
            return None;
        }
        let mut deletion = Self {
            position,
            acknowledged_at: now,
            keepers: BTreeSet::new(),
            struck: BTreeSet::new(),
            copies: BTreeSet::new(),
        };
        deletion.add_keepers(ring);
        Some(deletion)
    }

    /// The deletion of this write by its ID. `None` unless a write quorum had that version.
    pub(super) fn of_version(
        name: &str,
        write: &Write,
        before: &Remains,
        ring: &Ring,
        now: Instant,
    ) -> Option<Self> {
        let has_id = |it: &StoredObject| write.version == Some(it.row.version.to_string());
        let has_contents = |it: &StoredObject| it.size() == write.size();
        let is_target =
            |it: &StoredObject| key::is_version(&it.row_key) && has_id(it) && has_contents(it);
        let mut deletion = Self::of_object(name, is_target, before, ring, now)?;
        let copies = before.list_rows(name).filter(|(_, it)| has_contents(it) && !has_id(it));
        deletion.copies = copies.map(|(_, it)| it.row.version).collect();
        Some(deletion)
    }

    fn add_keepers(&mut self, ring: &Ring) {
        for set in ring.write_sets(self.position).iter().filter(|set| !set.nodes.is_empty()) {
            let mut nodes = set.nodes.to_vec();
            nodes.sort_unstable();
            self.keepers.insert((nodes, set.write_quorum()));
        }
    }

    /// Returns whether the struck nodes now include a write quorum, which may be all that knew of
    /// the deletion.
    pub(super) fn strike(&mut self, nodes: &[NodeId]) -> bool {
        self.struck.extend(nodes);
        self.keepers.iter().any(|(keepers, quorum)| {
            keepers.iter().filter(|node| self.struck.contains(node)).count() >= *quorum
        })
    }
}

/// Whether this row brings back one of the writes of its key, despite a deletion.
fn is_revived(object: &StoredObject, writes: &[Write]) -> bool {
    let Some(size) = object.size() else { return false };
    let Some(index) = writes.iter().position(|it| it.size() == Some(size)) else { return false };
    let deletes_key = |write: &Write| write.body.is_none() && write.deletion.is_some();
    let is_current = !key::is_version(&object.row_key);
    let deletion = writes[index].deletion.as_ref();
    let is_deleted = deletion.is_some_and(|it| !it.copies.contains(&object.row.version));
    is_deleted || (is_current && writes[index..].iter().any(deletes_key))
}

impl Operator<'_> {
    /// Notes the replicas in the layouts of all running hosts, and the nodes without which any of
    /// them continues.
    pub(super) fn follow_layouts(&mut self) {
        let cluster = &self.stress.cluster;
        let mut left_out = self.skipped.clone();
        let mut overruled = Vec::new();
        for host in &cluster.hosts {
            let Some((view, status)) = host.view().zip(host.status(&cluster.world)) else {
                continue;
            };
            let writes = self.ledger.writes.values_mut().flatten();
            for deletion in writes.filter_map(|write| write.deletion.as_mut()) {
                deletion.add_keepers(&view.ring);
            }
            left_out.extend(status.lineage.list_left_out());
            let oldest = view.ring.oldest();
            if let Some(layout) = status.lineage.layout(oldest)
                && let Some((version, earlier)) =
                    self.oldest_layouts.insert(host.node, (oldest, Arc::clone(layout)))
                && status.lineage.layout(version).is_some_and(|it| *it != earlier)
            {
                overruled.push(host.node);
            }
            let copies = status.lineage.current().map_or(0, |it| it.parameters.replication);
            self.copies_max = self.copies_max.max(copies);
        }
        // In a fork, each side drops data by its own rows, and the other side copies these drops
        // later. So the check of drops treats a fork as a loss, and skips such copies.
        let is_forked = cluster.hosts.iter().any(|host| left_out.contains(&host.node));
        let world = &mut self.stress.cluster.world;
        if std::mem::replace(&mut world.is_split_brain, is_forked) {
            world.drop_check.note_loss();
        }
        self.ledger.strike_nodes(left_out);
        self.strike_overruled(&overruled);
    }

    /// These nodes have continued alone under a layout that has lost against another one of the
    /// same version. They may have collected old tombstones without the present holders, but must
    /// pass on the young ones.
    fn strike_overruled(&mut self, nodes: &[NodeId]) {
        let now = self.stress.cluster.world.now;
        let delay = self.stress.plan.options.config.tombstone_delay;
        for write in self.ledger.writes.values_mut().flatten() {
            write.deletion.take_if(|it| now.since(it.acknowledged_at) >= delay && it.strike(nodes));
        }
    }

    /// Excuses the effects that the operator asks for with this choice. Call before the operator
    /// acts on the plan. A restoration may bring back the deleted objects that its plan names, and
    /// those in held rows, which not every plan can name.
    pub(super) fn expect_choice(&mut self, choice: &ChoiceResp, plan: &Plan) -> Result<(), String> {
        if [ChoiceKind::AcceptLoss, ChoiceKind::DeleteObjects].contains(&choice.kind) {
            self.stress.cluster.world.drop_check.end_pause();
        }
        if choice.kind != ChoiceKind::Restore {
            return Ok(());
        }
        let remains = self.inspect_disks()?;
        for (name, writes) in &mut self.ledger.writes {
            let is_held = remains.list_rows(name).any(|(_, it)| it.is_held && it.size().is_some());
            if is_held || plan.names_key(name) {
                writes.iter_mut().for_each(|write| write.deletion = None);
                if let Some(fire) = &mut self.fire {
                    fire.release_writes(|write| write.key == *name && write.body.is_none());
                }
            }
        }
        self.watch_debts()
    }

    /// For a settled cluster. Reads only the disks, because a client's read would repair the
    /// replicas.
    pub(super) fn check_deletions(&mut self) -> Result<(), String> {
        if self.find_revived()?.is_none() {
            return Ok(());
        }
        // Look again later, because the replicas may need a minute to replace a deleted current
        // version.
        self.wait(2 * MINUTE)?;
        self.find_revived()?.map_or(Ok(()), |revived| Err(format!("{STAYS_DELETED}: {revived}")))
    }

    /// A deleted write that a holder has, and that no later row on any host replaces.
    fn find_revived(&self) -> Result<Option<String>, String> {
        let remains = self.inspect_disks()?;
        let find_holder = |node: Option<NodeId>, position| {
            let holds =
                |host: &&Host| host.view().is_some_and(|it| it.ring.holds(host.node, position));
            self.stress.cluster.hosts.iter().filter(holds).find(|host| Some(host.node) == node)
        };
        for (name, writes) in &self.ledger.writes {
            let rows: Vec<_> = remains.list_rows(name).filter(|(_, it)| !it.is_held).collect();
            for (node, object) in rows.iter().filter(|(_, object)| is_revived(object, writes)) {
                let replaces = |other: &StoredObject| {
                    let deletes_version = key::is_version(&other.row_key) && other.size().is_none();
                    other.row_key == object.row_key
                        && (deletes_version || other.row.write_order() > object.row.write_order())
                };
                if let Some(host) = find_holder(*node, object.position)
                    && !rows.iter().any(|(_, other)| replaces(other))
                {
                    let version = object.row.version;
                    return Ok(Some(format!("host {} has {name}, {version:?}", host.number)));
                }
            }
        }
        Ok(None)
    }
}
