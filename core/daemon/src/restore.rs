//! Decides whether `mewsd restore` may replace a database by a snapshot of another cluster.
//!
//! Such a snapshot has none of the present cluster's writes, so the node must fetch them all from
//! its peers. If those are restored too before it has done so, the writes are lost.

use mews_base::{
    id::{ClusterId, NodeId},
    time::Timestamp,
};
use mews_cluster::placement::lineage::Lineage;
use mews_store::{
    Snapshot, StoreError, Table,
    table::{
        self,
        origin::{ORIGIN_KEY, OriginRow, RestoredRow},
    },
};
use serde::{Deserialize, Serialize};

/// The file [`LAST_STOP_FILE`](crate::plan::LAST_STOP_FILE), as JSON. A clean stop writes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastStop {
    /// The number of the start that has ended. Each later start, of any release, voids the record.
    pub start_count: u64,
    /// The names of the other storage nodes that were down or lacked rows.
    pub incomplete: Vec<String>,
}

impl LastStop {
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("numbers and strings always encode")
    }

    /// `None` for a damaged file.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// A stopped node that has a key and a layout.
#[derive(Clone, Debug)]
pub struct StoppedNode {
    pub id: NodeId,
    pub lineage: Lineage,
    pub has_database: bool,
    /// The number of its last start, by its [owner file](crate::plan::OWNER_FILE).
    pub start_count: Option<u64>,
    pub last_stop: Option<LastStop>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreRefusal {
    #[error(
        "the snapshot is from another cluster, and this cluster keeps one copy, so no other node \
         has the objects in this database. Start this node, run `mews settings copies 2`, and wait \
         for the copies. To give up those objects instead, add --force"
    )]
    OnlyCopy,
    #[error(
        "the snapshot is from another cluster, and the state of the other nodes is unknown, \
         because this node did not stop cleanly or has no record of that stop. {WAIT_ADVICE}"
    )]
    UnknownStop,
    #[error(
        "the snapshot is from another cluster, and these nodes were down or still fetching \
         metadata when this node stopped: {names}. {WAIT_ADVICE}"
    )]
    IncompletePeers { names: String },
}

const WAIT_ADVICE: &str = "This database may have the only copy of recent writes. Start this node, \
    and wait until `mews node list` shows all storage nodes as up and none as recovering, and any \
    layout change has ended. Then stop the node, and repeat this command. To restore at the risk \
    of losing those writes, add --force";

/// The cluster of a snapshot, if the snapshot names one.
pub fn read_origin(rows: &dyn Snapshot) -> Result<Option<ClusterId>, StoreError> {
    let origin = rows.get(Table::Meta, ORIGIN_KEY)?;
    Ok(table::decode_optional::<OriginRow>(Table::Meta, origin)?.and_then(|origin| origin.cluster))
}

/// Returns the row that the restored database gets, unless the snapshot is from the node's cluster.
///
/// `origin` is the snapshot's cluster, and `taken_at` the time in its name.
pub fn plan_restore(
    origin: ClusterId,
    taken_at: Option<Timestamp>,
    node: Option<&StoppedNode>,
    is_forced: bool,
) -> Result<Option<RestoredRow>, RestoreRefusal> {
    if let Some(node) = node {
        if node.lineage.cluster() == Some(origin) {
            return Ok(None);
        }
        if !is_forced {
            check_peers(node)?;
        }
    }
    let at = taken_at.unwrap_or(Timestamp(0));
    Ok(Some(RestoredRow { cluster: origin, at, is_accepted: false }))
}

fn check_peers(node: &StoppedNode) -> Result<(), RestoreRefusal> {
    let lineage = &node.lineage;
    let storage = || lineage.active().flat_map(|layout| lineage.storage(layout));
    let may_have_writes = node.has_database && lineage.find_last_role(node.id).is_some();
    // The operator of a single node has chosen to go back, and no wait would change that.
    if !may_have_writes || storage().all(|id| id == node.id) {
        return Ok(());
    }
    if lineage.copies() == 1 && storage().any(|id| id == node.id) {
        return Err(RestoreRefusal::OnlyCopy);
    }
    let stop = node.last_stop.as_ref().filter(|stop| Some(stop.start_count) == node.start_count);
    let stop = stop.ok_or(RestoreRefusal::UnknownStop)?;
    if !stop.incomplete.is_empty() {
        let names = stop.incomplete.join(", ").replace(char::is_control, "?");
        return Err(RestoreRefusal::IncompletePeers { names });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mews_cluster::{
        node::layouts::default_role,
        placement::{
            layout::{Parameters, Role},
            solve::compute_layout,
        },
    };

    use super::*;

    const EARLIER: ClusterId = ClusterId([1; 16]);
    const PRESENT: ClusterId = ClusterId([2; 16]);
    const GATEWAY: NodeId = NodeId([9; 32]);
    const ROW: RestoredRow = RestoredRow { cluster: EARLIER, at: Timestamp(5), is_accepted: false };

    /// The first of some storage nodes. Its last start has ended with these peers incomplete.
    fn create_node(nodes: u8, replication: u16, incomplete: &[&str]) -> StoppedNode {
        let role = |n: u8| Role { zone: n.to_string(), ..default_role(1 << 30) };
        let storage = (0..nodes).map(|n| (NodeId([n; 32]), role(n)));
        let roles = storage.chain([(GATEWAY, Role { capacity: None, ..role(0) })]).collect();
        let parameters = Parameters { replication, ..Parameters::default() };
        let layout = compute_layout(None, 1, roles, parameters).unwrap();
        let incomplete = incomplete.iter().map(|name| (*name).to_owned()).collect();
        StoppedNode {
            id: NodeId([0; 32]),
            lineage: Lineage::new(PRESENT, layout),
            has_database: true,
            start_count: Some(7),
            last_stop: LastStop::decode(&LastStop { start_count: 7, incomplete }.encode()),
        }
    }

    #[test]
    fn restore_of_another_cluster_needs_a_clean_stop_beside_complete_peers() {
        let sound = || create_node(3, 3, &[]);
        let names = "shed, at?tic".to_owned();
        for (node, refusal) in [
            (create_node(3, 3, &["shed", "at\ntic"]), RestoreRefusal::IncompletePeers { names }),
            (StoppedNode { last_stop: None, ..sound() }, RestoreRefusal::UnknownStop),
            (StoppedNode { start_count: Some(8), ..sound() }, RestoreRefusal::UnknownStop),
            (StoppedNode { start_count: None, ..sound() }, RestoreRefusal::UnknownStop),
            (create_node(3, 1, &[]), RestoreRefusal::OnlyCopy),
        ] {
            let plan = |origin, force| plan_restore(origin, Some(ROW.at), Some(&node), force);
            assert_eq!(plan(EARLIER, false), Err(refusal));
            assert_eq!(plan(EARLIER, true), Ok(Some(ROW)));
            assert_eq!(plan(PRESENT, false), Ok(None));
        }
    }

    #[test]
    fn restore_is_allowed_if_waiting_would_save_no_write() {
        for node in [
            Some(create_node(3, 3, &[])),
            None,
            Some(StoppedNode { has_database: false, ..create_node(3, 3, &["shed"]) }),
            Some(StoppedNode { last_stop: None, ..create_node(1, 1, &[]) }),
            Some(StoppedNode { id: NodeId([8; 32]), ..create_node(3, 3, &["shed"]) }),
            Some(StoppedNode { id: GATEWAY, ..create_node(3, 1, &[]) }),
        ] {
            assert_eq!(plan_restore(EARLIER, Some(ROW.at), node.as_ref(), false), Ok(Some(ROW)));
        }
    }

    #[test]
    fn renamed_snapshot_is_older_than_all_others() {
        let row = RestoredRow { at: Timestamp(0), ..ROW };
        assert_eq!(plan_restore(EARLIER, None, None, false), Ok(Some(row)));
    }
}
