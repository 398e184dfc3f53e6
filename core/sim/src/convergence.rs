//! Checks that a cluster has converged: all replicas of each row are equal, byte for byte, and no
//! node has rows that it should not have. Also checks that all rows together are consistent.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::{
    id::{Hash, NodeId, Position},
    store::{StoreError, Table, Writer, map::MapStore},
    table::{block::BlockListRow, decode, upload::IntentRow},
    view::Ring,
};

use crate::{cluster::Cluster, consistency, host::Host};

/// Tables whose rows are stored by the replicas of their position.
const SHARDED_TABLES: [Table; 8] = [
    Table::Object,
    Table::Inline,
    Table::Upload,
    Table::Part,
    Table::Manifest,
    Table::Intent,
    Table::BlockList,
    Table::BlockRef,
];

/// Tables of which every node has a full copy.
const GLOBAL_TABLES: [Table; 5] =
    [Table::Alias, Table::Bucket, Table::AccessKey, Table::AdminToken, Table::Setting];

/// The length of an intent's key, with which the keys of the block list of its data begin.
const INTENT_KEY_LEN: usize = 2 + 16;

/// The maximum number of differences to report of each kind.
const REPORTED_MAX: usize = 5;

/// Whether a host still has work queued. A cheap check to make before the expensive ones.
pub fn has_queued_work(cluster: &Cluster) -> bool {
    cluster.hosts.iter().any(consistency::has_queued_work)
}

/// The reasons for which the cluster has not converged; empty if it has.
pub fn check_convergence(cluster: &Cluster) -> Vec<String> {
    let mut errors = Vec::new();
    for host in &cluster.hosts {
        match consistency::describe_queue(host) {
            Ok(None) => {}
            Ok(Some(jobs)) => errors.push(format!("host {} still has {jobs}", host.number)),
            Err(error) => errors.push(format!("host {}: {error}", host.number)),
        }
    }
    errors.extend(compare_replicas(cluster));
    errors
}

/// The differences between replicas: rows and block files. Queued work may still remove them.
pub fn compare_replicas(cluster: &Cluster) -> Vec<String> {
    compare_hosts(&Vec::from_iter(&cluster.hosts), &|_| false)
}

/// The same among these hosts, which need no file of a lost block.
pub(crate) fn compare_hosts(hosts: &[&Host], is_lost: &dyn Fn(Hash) -> bool) -> Vec<String> {
    let ring = match find_common_ring(hosts) {
        Ok(ring) => ring,
        Err(error) => return vec![error],
    };
    let mut errors = Vec::new();
    let mut listed = match collect_live_blocks(hosts) {
        Ok(listed) => listed,
        Err(error) => return vec![error],
    };
    listed.retain(|block| !is_lost(*block));
    for host in hosts {
        match consistency::count_missing_files(host, &listed) {
            Ok(0) => {}
            Ok(missing) => errors.push(format!("host {} lacks {missing} block files", host.number)),
            Err(error) => errors.push(format!("host {}: {error}", host.number)),
        }
    }
    for table in SHARDED_TABLES {
        errors.extend(compare_table(hosts, table, &|row, node| {
            Some(ring.holds(node, decode_position(row)))
        }));
    }
    for table in GLOBAL_TABLES {
        // Rows of these tables are never forgotten, so a node that is no member may keep its own.
        let belongs = |node| ring.members().contains(&node).then_some(true);
        errors.extend(compare_table(hosts, table, &|_, node| belongs(node)));
    }
    errors
}

/// The blocks that objects may refer to. Excludes the leftovers of aborted writes, which may be
/// lost with a disk: jobs drop their data after a day, and the operator their references.
fn collect_live_blocks(hosts: &[&Host]) -> Result<BTreeSet<Hash>, String> {
    let mut listed = BTreeSet::new();
    for host in hosts {
        let intents = host.read_rows(Table::Intent)?;
        for (key, value) in &host.read_rows(Table::BlockList)? {
            let intent = intents.get(key.get(..INTENT_KEY_LEN).unwrap_or_default());
            let intent = intent.map(|intent| decode(Table::Intent, intent)).transpose();
            let intent = intent.map_err(|error| error.to_string())?;
            if matches!(intent, Some(IntentRow::Writing { .. } | IntentRow::Abandoned)) {
                continue;
            }
            let row: BlockListRow =
                decode(Table::BlockList, value).map_err(|error| error.to_string())?;
            listed.insert(row.block);
        }
    }
    Ok(listed)
}

/// The ring, if all nodes have the same one and no layout change is in progress.
fn find_common_ring(hosts: &[&Host]) -> Result<Ring, String> {
    let mut common: Option<Ring> = None;
    for host in hosts {
        let view = host.view().ok_or_else(|| format!("host {} is down", host.number))?;
        let ring = &view.ring;
        if ring.version() == 0 || ring.oldest() != ring.version() {
            let oldest = ring.oldest();
            let newest = ring.version();
            return Err(format!("host {} goes by layouts {oldest} to {newest}", host.number));
        }
        match &common {
            Some(other) if other.version() != ring.version() => {
                let one = other.version();
                let other = ring.version();
                return Err(format!(
                    "host {} goes by layout {other}, others by {one}",
                    host.number
                ));
            }
            Some(_) | None => common = Some(ring.clone()),
        }
    }
    common.ok_or_else(|| "there are no hosts".to_owned())
}

pub(crate) fn read_rows(
    cluster: &Cluster,
    host: usize,
    table: Table,
) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, String> {
    cluster.hosts[host].read_rows(table)
}

/// The errors in a table. `belongs` tells whether a node must have a row; `None` if either is
/// right.
fn compare_table(
    hosts: &[&Host],
    table: Table,
    belongs: &dyn Fn(&[u8], NodeId) -> Option<bool>,
) -> Vec<String> {
    let mut errors = Vec::new();
    let mut all: BTreeMap<Vec<u8>, BTreeMap<usize, Vec<u8>>> = BTreeMap::new();
    for host in hosts {
        match host.read_rows(table) {
            Ok(rows) => {
                for (key, value) in rows {
                    if belongs(&key, host.node).is_none() {
                        continue;
                    }
                    all.entry(key).or_default().insert(host.number, value);
                }
            }
            Err(error) => errors.push(error),
        }
    }
    for (key, copies) in &all {
        let mut values = copies.values();
        let first = values.next();
        let what = || format!("{} {}", table.name(), hex::encode(key));
        let differ = values.any(|value| Some(value) != first);
        if differ {
            let copies: Vec<String> = copies
                .iter()
                .map(|(host, value)| format!("{host}: {}", hex::encode(value)))
                .collect();
            errors.push(format!("{} differs: {}", what(), copies.join(", ")));
        }
        for host in hosts {
            match (belongs(key, host.node), copies.contains_key(&host.number)) {
                (Some(true), false) => {
                    errors.push(format!("{} is not on host {}", what(), host.number))
                }
                (Some(false), true) => {
                    errors.push(format!("{} is on host {} still", what(), host.number));
                }
                (Some(true), true) | (Some(false), false) | (None, _) => {}
            }
        }
        if errors.len() > REPORTED_MAX {
            break;
        }
    }
    errors
}

/// All errors in a cluster that has converged and is idle.
pub fn check_idle_cluster(cluster: &Cluster) -> Vec<String> {
    let mut errors = Vec::new();
    match merge_all_rows(cluster) {
        Ok(all) => {
            let is_writer_alive = |boot: u64, node: NodeId| {
                let mut hosts = cluster.hosts.iter();
                hosts.any(|host| {
                    host.node == node && host.stores().is_some_and(|(db, _)| db.boot() == boot)
                })
            };
            let whole = consistency::check_sharded_rows(&all, &is_writer_alive);
            errors.extend(whole.unwrap_or_else(|error| vec![error.to_string()]));
        }
        Err(error) => errors.push(error),
    }
    for host in &cluster.hosts {
        errors.extend(consistency::check_local_state(host));
    }
    errors
}

/// All sharded rows of all hosts and their queued work, merged into one store.
fn merge_all_rows(cluster: &Cluster) -> Result<MapStore, String> {
    let mut all = MapStore::default();
    for table in SHARDED_TABLES.into_iter().chain([Table::Queue]) {
        for host in 0..cluster.hosts.len() {
            for (key, value) in read_rows(cluster, host, table)? {
                all.put(table, &key, &value).map_err(|error: StoreError| error.to_string())?;
            }
        }
    }
    Ok(all)
}

pub(crate) fn decode_position(row_key: &[u8]) -> Position {
    let byte = |at: usize| row_key.get(at).copied().unwrap_or_default();
    Position(u16::from_be_bytes([byte(0), byte(1)]))
}
