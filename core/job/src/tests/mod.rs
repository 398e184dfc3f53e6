//! Tests of the jobs on nodes in memory, with crashes that lose unsynced writes, and tasks stepped
//! in any order.

#![allow(clippy::wildcard_enum_match_arm)]

mod certificates;
mod cleanup;
mod clocks;
mod daily_holds;
mod damaged_rows;
mod earlier_snapshots;
mod fetch;
mod hand_over;
mod held_search;
mod hidden_writes;
mod keep;
mod kept_versions;
mod keys;
mod lifecycle;
mod lost;
mod named_data;
mod objects;
mod offload;
mod old_drops;
mod old_images;
mod origin;
mod page_sizes;
mod passes;
mod pause;
mod pause_boundary;
mod presence;
mod proof;
mod proof_cost;
mod publication;
mod queue;
mod random_crashes;
mod recheck;
mod recovering_holder;
mod recovery;
mod repair;
mod request_crashes;
mod reshard_sites;
mod restoring_node;
mod returned_buckets;
mod returning_node;
mod scrub;
mod scrub_lag;
mod shared_variables;
mod sleeping_node;
mod snapshot;
mod sync;
mod sync_cost;
mod tight_disks;
pub(crate) mod times;
mod tombstones;
mod trash_rows;
mod trashed_blocks;
mod two_sites;
mod unchanged_days;
mod unclaimed;
mod unlink;
mod unreadable_snapshots;
mod unused_parts;
mod uploads;
mod usage;
mod versions;
mod veto;
mod void_rows;
mod wrong_counts;

use std::{
    assert_matches,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use mews_base::{
    id::{Hash, NodeId, Position, VersionId},
    time::{Stamp, Timestamp},
};
use mews_cluster::{
    effect::PeerError,
    placement::layout::Layout,
    quorum,
    view::{Config, Pace, Ring},
};
use mews_core::testing::{
    Host, RunningTask,
    cluster::{Cluster, Delivery, Traffic, build_layout, node_id},
};
use mews_domain::{data::intent_op, meta, object::block_writer::block_list_op};
use mews_store::{
    Batch, Op, Outcome, Read, Snapshot, StoreError, Table,
    apply::DeletionDelays,
    block::{Payload, encoding::encode_block},
    digest::SHARDED_TABLES,
    map::MapStore,
    read::answer_read,
    table::{
        self,
        block::{BlockCountRow, BlockRefRow},
        key,
        object::{Content, ManifestRef, Meta, ObjectRow},
        queue::QueueItem,
        upload::{IntentRow, ManifestPart, ManifestRow, PartRow},
    },
};

use crate::{
    outcome::NO_AGREED_TIME,
    returning::held_rows,
    rows::{commit_quorum, merge_op, parse_position, remove_op},
    *,
};

const DELAYS: DeletionDelays =
    DeletionDelays { block: Duration::from_mins(10), tombstone: Duration::from_hours(24) };

/// More than an hour longer than the tombstone delay.
const PAST_ALL_DELAYS: Duration = Duration::from_hours(26);

/// Keys and values.
type RawRows = Vec<(Vec<u8>, Vec<u8>)>;

/// A single node without peers.
fn bare_host(seed: u8) -> Host {
    Host::without_rows(node_id(0), Seed::new([seed; 32]))
}

/// A cluster in which each node holds all partitions.
fn fully_replicated(count: usize) -> Cluster {
    Cluster::without_rows(count, &build_layout(1, count, |_| (0..count).collect()))
}

/// A layout in which these nodes hold everything, and no others have a role.
fn layout_held_by(version: u64, nodes: &[usize]) -> Layout {
    let count = nodes.iter().max().expect("a node") + 1;
    let mut layout = build_layout(version, count, |_| nodes.to_vec());
    layout.roles.retain(|node, _| layout.storage.contains(node));
    layout
}

/// Six nodes, of which some have synced the first of these layouts. Now all of them are in force.
fn cluster_with_layouts(layouts: &[Layout]) -> Cluster {
    let mut cluster = Cluster::without_rows(6, &layouts[0]);
    cluster.hosts.iter_mut().for_each(|host| host.view_mut().complete_version = 0);
    cluster.sync_all();
    cluster.traffic = Traffic::default();
    cluster.activate_layouts(layouts);
    cluster
}

/// Six nodes, of which the first three hold all partitions.
fn three_replicas() -> Cluster {
    cluster_with_layouts(&[layout_held_by(1, &[0, 1, 2])])
}

/// The node answers reads, but its connection breaks before each commit.
fn refuse_commits_at(cluster: &mut Cluster, node: usize) {
    cluster.set_network(move |call| match call.to == node && call.effect.starts_with("Commit") {
        true => Delivery::Unreachable,
        false => Delivery::Answered,
    });
}

trait ClusterJobs {
    /// Puts these layouts in force. Reads go to the oldest.
    fn activate_layouts(&mut self, layouts: &[Layout]);
    /// These nodes, and no others, have lost rows.
    fn set_recovering(&mut self, nodes: &[usize]);
    /// All processes are started again.
    fn restart(&mut self);
    /// The nodes that have a role and are up.
    fn list_up_nodes(&self) -> Vec<usize>;
    /// Every node that is up syncs once.
    fn sync_all(&mut self);
    /// Runs the cleanup jobs and the sync on all nodes that are up, while some days pass.
    fn run_jobs_for_days(&mut self);
    fn count_held(&mut self, at: usize) -> u64;
    /// Publishes the rows that a node holds back, as its operator would.
    fn publish_held(&mut self, at: usize);
    /// Applies the changes on the first three nodes.
    fn apply_on_replicas(&mut self, ops: Vec<Op>);
    /// Asserts that each of the first three nodes has so many rows.
    fn assert_rows(&self, table: Table, rows: usize);
    fn assert_empty(&self);
    /// The rows that must be equal on all replicas: the synced tables, and those that hooks derive
    /// from them.
    fn replicated_rows(&self, at: usize) -> BTreeMap<Table, RawRows>;
}

impl ClusterJobs for Cluster {
    fn activate_layouts(&mut self, layouts: &[Layout]) {
        self.set_layouts(&layouts.iter().collect::<Vec<_>>(), layouts[0].version);
    }

    fn set_recovering(&mut self, nodes: &[usize]) {
        for (at, host) in self.hosts.iter_mut().enumerate() {
            host.view_mut().recovering = nodes.contains(&at);
        }
    }

    fn restart(&mut self) {
        self.hosts.iter_mut().for_each(|host| host.view_mut().boot += 1);
    }

    fn list_up_nodes(&self) -> Vec<usize> {
        let everyone = self.hosts[0].view.ring.members();
        let up = |at: &usize| everyone.contains(&node_id(*at)) && !self.down.contains(at);
        (0..self.hosts.len()).filter(up).collect()
    }

    fn sync_all(&mut self) {
        for at in self.list_up_nodes() {
            let verdict = self.run(at, Job::Sync);
            assert_matches!(verdict, JobOutcome::Synced { .. }, "{at}: {verdict:?}");
        }
    }

    fn run_jobs_for_days(&mut self) {
        for _ in 0..8 {
            for job in [Job::Intents, Job::Queue, Job::Sync] {
                for at in self.list_up_nodes() {
                    let verdict = self.run(at, job);
                    assert!(verdict != JobOutcome::Failed, "{job:?} on {at}");
                }
            }
            self.elapse(Duration::from_hours(13));
        }
    }

    fn count_held(&mut self, at: usize) -> u64 {
        self.run_flow(at, |cx| async move { held_rows::count_rows(&cx).await }).unwrap()
    }

    fn publish_held(&mut self, at: usize) {
        let requested =
            self.run_flow(at, |cx| async move { held_rows::request_publication(&cx).await });
        assert_eq!(requested, Ok(true));
        assert_ne!(self.run(at, Job::Offload), JobOutcome::Paused);
        assert_eq!(self.count_held(at), 0);
    }

    fn apply_on_replicas(&mut self, ops: Vec<Op>) {
        self.hosts[..3].iter_mut().for_each(|host| host.apply_ops(ops.clone()));
    }

    fn assert_rows(&self, table: Table, rows: usize) {
        for (at, host) in self.hosts[..3].iter().enumerate() {
            assert_eq!(host.count(table), rows, "{table:?} of {at}");
        }
    }

    fn assert_empty(&self) {
        for table in SHARDED_TABLES.into_iter().chain([Table::Fingerprint, Table::Queue]) {
            self.assert_rows(table, 0);
        }
    }

    fn replicated_rows(&self, at: usize) -> BTreeMap<Table, RawRows> {
        let tables =
            SHARDED_TABLES.into_iter().chain([Table::Inline, Table::Counter, Table::Fingerprint]);
        let store = &self.hosts[at].store;
        let rows = |table| store.rows(table).map(|(key, value)| (key.into(), value.into()));
        tables.map(|table| (table, rows(table).collect())).collect()
    }
}

trait HostJobs {
    /// Runs the cleanup jobs several times, because one run queues work for the next.
    fn run_jobs_for_days(&mut self);
    /// Writes a piece of data, all its blocks and rows, as a writer does that succeeds.
    fn put_data(&mut self, position: Position, data: VersionId, blocks: &[Payload]);
    /// Asserts that the counts match the references, and that each referenced block has a sound
    /// file.
    fn assert_blocks_sound(&self);
}

impl HostJobs for Host {
    fn run_jobs_for_days(&mut self) {
        for _ in 0..4 {
            for job in [Job::Intents, Job::Queue, Job::Uploads, Job::Queue, Job::Orphans] {
                assert_eq!(self.run(job), JobOutcome::Done);
            }
            self.elapse(PAST_ALL_DELAYS);
        }
    }

    fn put_data(&mut self, position: Position, data: VersionId, blocks: &[Payload]) {
        let mut offset = 0;
        for block in blocks {
            assert_eq!(self.files.store(std::slice::from_ref(block)), [Ok(())]);
            self.apply_ops(vec![
                block_list_op(position, data, offset, block),
                ref_row(data, block),
            ]);
            offset += u64::from(block.len());
        }
    }

    fn assert_blocks_sound(&self) {
        let mut refs = std::collections::BTreeMap::new();
        for (row_key, value) in self.store.rows(Table::BlockRef) {
            let row: BlockRefRow = table::decode(Table::BlockRef, value).unwrap();
            let hash = Hash::from_slice(&row_key[..32]).unwrap();
            *refs.entry(hash).or_insert(0) += u64::from(row.is_live());
        }
        for (hash, refs) in refs {
            let value = self.store.get(Table::BlockCount, &key::block_count(hash)).unwrap();
            let count: BlockCountRow = table::decode(Table::BlockCount, value.unwrap()).unwrap();
            assert_eq!(count.refs, refs, "{hash:?}");
            assert!(self.is_block_intact(hash), "{hash:?} is referred to");
        }
    }
}

fn ref_row(data: VersionId, block: &Payload) -> Op {
    Op::Merge {
        table: Table::BlockRef,
        key: key::block_ref(block.hash(), data),
        value: table::encode(&BlockRefRow::Live { owner: Some(POSITION) }),
        inline: None,
    }
}

fn test_block(number: u64) -> Payload {
    encode_block(number.to_le_bytes().to_vec().into(), None)
}

fn test_id(number: u64) -> VersionId {
    VersionId::new(Stamp::from_wall(Timestamp(number)), number.to_be_bytes())
}

const POSITION: Position = Position(0x1234);

/// A part of one byte.
fn one_byte_part(data: VersionId) -> PartRow {
    PartRow {
        data,
        size: 1,
        block_max: 1,
        etag: String::new(),
        checksum: None,
        salt: None,
        finished: None,
    }
}

/// The rows of a completion, which makes the version `made` of one part.
fn completion_ops(object: Vec<u8>, upload: VersionId, made: VersionId) -> Vec<Op> {
    let position = parse_position(Table::Object, &object).unwrap();
    let part = one_byte_part(made);
    let parts = vec![ManifestPart { number: 1, offset: 0, part }];
    let page = ManifestRow { parts, completion: Some(made) };
    let parts = ManifestRef {
        upload,
        count: 1,
        pages: vec![0],
        completion: Some(made),
        has_own_pages: false,
    };
    let content = Content::Parts(Meta { size: 1, ..Meta::default() }, parts);
    let row = ObjectRow::new(made, content);
    vec![Op::merge(key::manifest(position, upload, 0), &page), Op::merge(object, &row)]
}

fn drop_data_op(due: Timestamp, data: VersionId) -> Op {
    Op::Enqueue { due, job: QueueItem::DropData { position: POSITION, data, unless: None } }
}
