//! For tests: layouts, and a node that does nothing.

use std::sync::Arc;

use mews_base::{api::Api, id::NodeId, seed::Seed, time::Now};
use mews_http::RequestHead;
use mews_store::{Read, Table};
use mews_wire::Message;

use crate::{
    job::{self, Ended, Job, Verdict},
    node::{Node, Service, Setup, Unserved},
    placement::layout::{Layout, Parameters, Redundancy, Role},
    rpc,
    task::Task,
    view::{Config, View},
};

/// Requests that never get an answer, and jobs that end after one read of the own database.
#[derive(Debug)]
pub struct Idle;

impl Service for Idle {
    fn request(
        &self,
        _api: Api,
        _view: Arc<View>,
        seed: Seed,
        _head: RequestHead,
        refusal: Option<Unserved>,
    ) -> Task {
        let name = if refusal.is_some() { "refusal" } else { "request" };
        Task::new(name, seed, |_| async {})
    }

    fn peer(&self, _: Arc<View>, _: NodeId, _: Message, seed: Seed) -> (Task, rpc::Slot) {
        (Task::new("peer's request", seed, |_| async {}), rpc::Slot::default())
    }

    fn job(&self, job: Job, view: Arc<View>, seed: Seed) -> (Task, job::Slot) {
        let slot = job::Slot::default();
        let result = Arc::clone(&slot);
        let task = Task::new(job.name(), seed, |cx| async move {
            let answer = cx.read(view.node, Read::Count(vec![Table::Queue])).await;
            let done = if job == Job::Sync {
                Verdict::Synced { version: view.ring.version() }
            } else {
                Verdict::Done
            };
            let ended = match answer {
                Ok(_) => Ended { verdict: done, error: None, missing: None, offloaded: None },
                Err(error) => Ended {
                    verdict: Verdict::Failed,
                    error: Some(error.to_string()),
                    missing: None,
                    offloaded: None,
                },
            };
            slot.set(ended).expect("a job ends once");
        });
        (task, result)
    }
}

/// A node whose tasks are [`Idle`].
pub fn idle(setup: Setup, now: Now) -> Node {
    Node::new(setup, Arc::new(Idle), now).expect("sound state files")
}

/// The same, alone in its cluster.
pub fn alone(now: Now) -> Node {
    idle(Setup::alone(node(0), 1, Config::default(), Seed::new([1; 32])), now)
}

/// The id of a node.
pub fn node(index: usize) -> NodeId {
    NodeId([u8::try_from(index + 1).expect("few nodes"); 32])
}

/// A layout of `count` nodes in which partition p is held by `holders(p)`.
pub fn layout(version: u64, count: usize, holders: impl Fn(usize) -> Vec<usize>) -> Layout {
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
        },
        assignment: (0..1 << 8).flat_map(indices).collect(),
        roles: (0..count)
            .map(|index| {
                let capacity = storage.contains(&index).then_some(1 << 40);
                (node(index), Role { zone: "z".to_owned(), capacity, tags: Vec::new() })
            })
            .collect(),
        storage: storage.into_iter().map(node).collect(),
    }
}
