//! Whether the given nodes have every acknowledged write. They do if they include a read quorum of
//! each partition.

use std::collections::BTreeSet;

use mews_base::{
    date,
    id::{ClusterId, NodeId},
    time::Timestamp,
};
use mews_cluster::{
    placement::{layout::Layout, lineage::Lineage},
    view::Consistency,
};
use mews_store::{
    Snapshot, StoreError, Table,
    snapshots::HoldRow,
    table::{
        self, key,
        origin::{ORIGIN_KEY, OriginRow},
    },
};

use crate::start::{JournalState, RowFacts};

/// What is known about one of the given databases.
#[derive(Clone, Debug, Default)]
pub struct SourceFacts {
    pub path: String,
    /// `None` for a snapshot outside of its node's directories.
    pub node: Option<NodeId>,
    pub lineage: Option<Lineage>,
    /// The cluster that the database itself records, if it records one.
    pub origin: Option<ClusterId>,
    /// Set if the operator has named a snapshot: its time.
    pub snapshot_time: Option<Timestamp>,
    /// It was chosen with `--at`. Later writes are missing anyway, so one copy of each partition
    /// suffices.
    pub is_chosen_by_time: bool,
    /// It is a daily snapshot of a node that held every partition.
    pub has_all_partitions: bool,
    pub synced_version: u64,
    pub has_held_rows: bool,
    /// The reasons for which the database may lack acknowledged writes. With any, it counts towards
    /// no quorum.
    pub defects: Vec<String>,
}

impl SourceFacts {
    /// Adds the facts in the database. `is_outdated` says that the node was started since the
    /// database was last opened.
    pub fn read_rows(&mut self, rows: &dyn Snapshot, is_outdated: bool) -> Result<(), StoreError> {
        let facts = RowFacts::read(rows)?;
        self.synced_version = facts.synced_version;
        if facts.has_lost_rows {
            self.defects.push("the node had lost metadata, and had not recovered it".to_owned());
        }
        if (facts.is_copy || is_outdated) && self.snapshot_time.is_none() {
            self.defects.push("the database is a copy from an earlier time".to_owned());
        }
        let origin = table::decode_optional(Table::Meta, rows.get(Table::Meta, ORIGIN_KEY)?)?;
        self.origin = origin.and_then(|row: OriginRow| row.cluster);
        if self.snapshot_time.is_some() {
            // The node may have joined another cluster since.
            self.lineage.take_if(|it| self.origin.is_some() && it.cluster() != self.origin);
        }
        if let Some(at) = self.snapshot_time.filter(|_| self.is_chosen_by_time) {
            let hold = rows.get(Table::Meta, &key::daily_snapshot(at))?;
            let hold: Option<HoldRow> = table::decode_optional(Table::Meta, hold)?;
            let daily = hold.and_then(|hold| hold.daily);
            self.has_all_partitions = daily.is_some_and(|daily| daily.has_all_partitions);
        }
        let (from, until) = key::held_range(&[]);
        self.has_held_rows = rows.cursor(Table::Meta, &from, until.as_deref())?.advance()?;
        Ok(())
    }

    pub fn add_journal_state(&mut self, state: JournalState) {
        let reason = match state {
            JournalState::Ended | JournalState::Complete => return,
            JournalState::Unsynced => "the node ran with metadata_fsync = false",
            JournalState::Incomplete => "its journal is missing or damaged",
            JournalState::Newer => "its journal needs a newer version of Mews",
        };
        self.defects.push(format!("the last writes may be missing, because {reason}"));
    }

    fn cluster(&self) -> Option<ClusterId> {
        self.lineage.as_ref().and_then(Lineage::cluster).or(self.origin)
    }

    /// Everything that the operator should know about this source.
    pub fn list_warnings(&self) -> Vec<String> {
        let snapshot = self.snapshot_time.map(|at| {
            let at = date::to_iso8601(at);
            format!(
                "this is a snapshot of {at}. It lacks later writes, and has objects that were \
                 deleted since"
            )
        });
        let held = self.has_held_rows.then(|| {
            "the node holds back objects that may have been deleted. They are exported separately, \
             as buckets named BUCKET-held-ID"
                .to_owned()
        });
        let lines = snapshot.into_iter().chain(held).chain(self.defects.iter().cloned());
        lines.map(|line| format!("{}: {line}", self.path)).collect()
    }
}

/// The cluster of all sources; `None` if none records it. Fails if they belong to several.
pub fn find_cluster(sources: &[SourceFacts]) -> Result<Option<ClusterId>, String> {
    let mut known = sources.iter().filter_map(|source| Some((source.cluster()?, &source.path)));
    let Some((cluster, first)) = known.next() else { return Ok(None) };
    match known.find(|(other, _)| *other != cluster) {
        Some((_, second)) => Err(format!(
            "{first} and {second} belong to different clusters; export each to a folder of its own"
        )),
        None => Ok(Some(cluster)),
    }
}

/// Fails with the reason if the sources may lack acknowledged writes. With `consistency` dangerous,
/// one copy acknowledges them.
pub fn prove_complete(sources: &[SourceFacts], consistency: Consistency) -> Result<(), String> {
    // The layout may have changed since the snapshot.
    if sources.iter().any(|source| source.has_all_partitions && source.defects.is_empty()) {
        return Ok(());
    }
    let mut lineage = Lineage::default();
    for other in sources.iter().filter_map(|source| source.lineage.as_ref()) {
        lineage.merge(other).map_err(|error| format!("a layout {error}"))?;
    }
    // Writes go to all layouts in force, so the quorums of any of them suffice.
    let gaps = lineage.active().map(|layout| find_gap(sources, &lineage, layout, consistency));
    let Some(gap) = gaps.min_by_key(|gap| (gap.without_quorum, gap.without_copy)) else {
        return Err("the layout of the cluster is unknown. If it had other nodes, objects may be \
                    missing or outdated; add their directories"
            .to_owned());
    };
    let Gap { partitions, without_copy, without_quorum, helpful_nodes } = gap;
    let problem = match (without_copy, without_quorum) {
        (_, 0) => return Ok(()),
        (0, count) => format!("the sources have too few copies of {count}"),
        (count, _) => format!("the sources have no complete copy of {count}"),
    };
    let advice = if helpful_nodes.is_empty() {
        "see the warnings".to_owned()
    } else {
        format!("add the directories of further nodes: {}", helpful_nodes.join(", "))
    };
    Err(format!(
        "objects may be missing or outdated: {problem} of {partitions} partitions; {advice}"
    ))
}

/// The partitions of a layout that the sources do not cover.
#[derive(Default)]
struct Gap {
    partitions: usize,
    without_copy: usize,
    without_quorum: usize,
    /// The replicas of those partitions that were not given.
    helpful_nodes: Vec<String>,
}

fn find_gap(sources: &[SourceFacts], lineage: &Lineage, layout: &Layout, mode: Consistency) -> Gap {
    // The only node of a new cluster has all rows even before its first sync.
    let synced_min = u64::from(layout.roles.len() == 1);
    let vouches = |source: &&SourceFacts| {
        source.defects.is_empty() && source.synced_version.max(synced_min) >= layout.version
    };
    let complete: BTreeSet<_> = sources.iter().filter(vouches).filter_map(|it| it.node).collect();
    let mut gap = Gap::default();
    let mut helpful = BTreeSet::new();
    for partition in 0..layout.partitions() {
        let replicas = lineage.replicas(layout, partition);
        let needed = if sources.iter().all(|source| source.is_chosen_by_time) {
            1
        } else if mode == Consistency::Dangerous {
            replicas.len()
        } else {
            let copies = usize::from(layout.parameters.replication);
            Consistency::Consistent.quorums(replicas.len(), copies).read
        };
        let found = replicas.iter().filter(|node| complete.contains(node)).count();
        gap.partitions += 1;
        if found < needed.max(1) {
            gap.without_quorum += 1;
            gap.without_copy += usize::from(found == 0);
            helpful.extend(replicas);
        }
    }
    helpful.retain(|node| sources.iter().all(|source| source.node != Some(*node)));
    let roles = layout.roles.iter().filter(|(node, _)| helpful.contains(node));
    let names = roles.map(|(node, role)| format!("{:.16} (zone {})", node.to_string(), role.zone));
    Gap { helpful_nodes: names.collect(), ..gap }
}
