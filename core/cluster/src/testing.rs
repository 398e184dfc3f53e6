//! For tests: layouts, and a node that does nothing.

use std::sync::Arc;

use mews_base::{api::Api, id::NodeId, seed::Seed, time::Now};
use mews_http::RequestHead;
use mews_store::{
    Read, Table,
    block::status::{DiskErrors, DiskState, DiskStatus},
};
use mews_wire::Message;

use crate::{
    job::{self, Job, JobOutcome, JobResult},
    node::{Node, RefusalReason, Service, Setup},
    placement::layout::{Layout, Parameters, Redundancy, Role},
    rpc,
    task::Task,
    view::{Config, View},
};

/// Requests that never get an answer, and jobs that end after one read of the own database.
#[derive(Debug)]
pub struct IdleService;

impl Service for IdleService {
    fn is_administrative(&self, api: Api, _: &View, _: &RequestHead) -> bool {
        api == Api::Admin
    }

    fn create_request_task(
        &self,
        _api: Api,
        view: Arc<View>,
        seed: Seed,
        _head: RequestHead,
        refusal: Option<RefusalReason>,
    ) -> Task {
        let name = if refusal.is_some() { "refusal" } else { "request" };
        Task::new(name, seed, view, |_| async {})
    }

    fn create_peer_task(
        &self,
        view: Arc<View>,
        _: NodeId,
        _: Message,
        seed: Seed,
    ) -> (Task, rpc::ReplySlot) {
        (Task::new("peer's request", seed, view, |_| async {}), rpc::ReplySlot::default())
    }

    fn create_job_task(&self, job: Job, view: Arc<View>, seed: Seed) -> (Task, job::ResultSlot) {
        let slot = job::ResultSlot::default();
        let result = Arc::clone(&slot);
        let task = Task::new(job.name(), seed, view, |cx| async move {
            let answer = cx.read(cx.view().node, Read::Count(vec![Table::Queue])).await;
            let done = if job == Job::Sync {
                JobOutcome::Synced { version: cx.view().ring.version() }
            } else {
                JobOutcome::Done
            };
            let ended = match answer {
                Ok(_) => JobResult::new(done, None),
                Err(error) => JobResult::new(JobOutcome::Failed, Some(error.to_string())),
            };
            slot.set(ended).expect("a job ends once");
        });
        (task, result)
    }
}

/// A node whose tasks are [`IdleService`].
pub fn create_idle_node(setup: Setup, now: Now) -> Node {
    Node::new(setup, Arc::new(IdleService), now).expect("sound state files")
}

/// The same, alone in its cluster.
pub fn create_single_node(now: Now) -> Node {
    create_idle_node(Setup::single_node(node_id(0), 1, Config::default(), Seed::new([1; 32])), now)
}

/// The id of a node.
pub fn node_id(index: usize) -> NodeId {
    NodeId([u8::try_from(index + 1).expect("few nodes"); 32])
}

/// A layout of `count` nodes in which partition p is held by `holders(p)`.
pub fn build_layout(version: u64, count: usize, holders: impl Fn(usize) -> Vec<usize>) -> Layout {
    let mut storage: Vec<usize> = (0..1 << 8).flat_map(&holders).collect();
    storage.sort_unstable();
    storage.dedup();
    let replication = u16::try_from(holders(0).len()).expect("few copies");
    let indices = |p| {
        holders(p).into_iter().map(|holder| {
            let at = storage.iter().position(|each| *each == holder).expect("it holds something");
            u16::try_from(at).expect("few nodes")
        })
    };
    Layout {
        version,
        parameters: Parameters {
            replication,
            redundancy: Redundancy::AtLeast(1),
            bits: 8,
            primary_zone: None,
            wanted: None,
        },
        wanted_zones: None,
        is_one_copy_unchosen: false,
        assignment: (0..1 << 8).flat_map(indices).collect(),
        roles: (0..count)
            .map(|index| {
                let capacity = storage.contains(&index).then_some(1 << 40);
                (node_id(index), Role { zone: "z".to_owned(), capacity, tags: Vec::new() })
            })
            .collect(),
        storage: storage.into_iter().map(node_id).collect(),
    }
}

/// A sound data disk.
pub fn create_disk(path: &str) -> DiskStatus {
    DiskStatus {
        path: path.to_owned(),
        is_metadata: false,
        is_read_only: false,
        state: DiskState::Ok,
        seen: None,
        errors: DiskErrors::default(),
        verified_at: Some(Now::default().wall),
        returns: 0,
        confirmed_refusals: None,
        compaction: None,
        total: 1 << 40,
        available: 1 << 39,
    }
}
