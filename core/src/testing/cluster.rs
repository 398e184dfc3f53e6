//! Several nodes in memory, with a network that the test controls.
//!
//! Every call to another node is encoded, served there by a task, and decoded, as between real
//! nodes. A call takes one [`RTT`], and local effects take no time. So a request's latency divided
//! by [`RTT`] is [`Session::round_trips`].

mod session;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

pub use session::Session;

use super::{
    BodyReader, Host, KEY_ID, Reply, Req, RunningTask, SECRET, START, running::EffectStep,
};
use crate::{
    effect::{Completion, Effect, PeerEffect},
    id::NodeId,
    placement::layout::Layout,
    rpc,
    s3::serve,
    seed::Seed,
    service,
    store::{
        Answer,
        digest::{CompareQuery, CompareResult},
    },
    task::Task,
    time::{Instant, Now},
    view::{Consistency, Peer, PeerClock, Ring, View},
    web,
    wire::Message,
};

/// How long a call to another node takes.
pub const RTT: Duration = Duration::from_millis(10);

const RPC_TIMEOUT: Duration = Duration::from_secs(10);

/// How the network treats a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The peer serves it after half a round trip, and the response arrives after a whole one.
    Answered,
    /// Answered, with this round-trip time.
    Slow(Duration),
    /// It never arrives, and fails at once.
    Unreachable,
    /// It never arrives, and times out.
    Lost,
    /// The peer serves it, but the caller times out.
    AnswerLost,
    /// It fails at once, as on a broken connection, but arrives at [`Cluster::deliver_delayed`].
    Delayed,
}

/// A call to another node, as a test sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCall {
    pub from: usize,
    pub to: usize,
    /// Its line in [`Host::trace`].
    pub effect: String,
    /// Set for a comparison of rows (anti-entropy).
    pub question: Option<CompareQuery>,
}

type DeliveryFn = Box<dyn FnMut(&PeerCall) -> Delivery>;

type ClusterHook = Box<dyn FnOnce(&mut Cluster)>;

/// Counters of the calls between nodes.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Bytes of all requests and responses, without framing.
    pub bytes: u64,
    /// Bytes of loaded blocks on the line, by sender and receiver.
    pub blocks: BTreeMap<(usize, usize), u64>,
    /// Blocks that writers have sent.
    pub stored_blocks: usize,
    /// Anti-entropy requests, and the rows and hashes in their responses.
    pub comparisons: usize,
    pub rows: usize,
    pub hashes: usize,
    /// Pages of listings, and their entries.
    pub pages: usize,
    pub entries: usize,
    /// The most concurrent calls of one task.
    pub max_in_flight: usize,
}

impl Traffic {
    fn count(&mut self, call: &PeerCall, answer: &Completion, payload_len: usize) {
        if let Completion::Read(Ok(Answer::Listing(page))) = answer {
            self.pages += 1;
            self.entries += page.entries.len();
        }
        self.stored_blocks += usize::from(call.effect.starts_with("StoreBlock"));
        if let Completion::Loaded(Ok(_)) | Completion::LoadedRange(Ok(_)) = answer {
            *self.blocks.entry((call.to, call.from)).or_default() += payload_len as u64;
        }
        if let Completion::Read(Ok(Answer::Compared(findings))) = answer {
            self.comparisons += 1;
            match findings {
                CompareResult::Rows(rows) => self.rows += rows.len(),
                CompareResult::Objects(rows) => self.rows += rows.len(),
                CompareResult::Hashes(hashes) => self.hashes += hashes.len(),
                _ => {}
            }
        }
    }
}

pub struct Cluster {
    pub hosts: Vec<Host>,
    /// The shared clock. Each node's wall clock adds its [`Cluster::skew`].
    pub now: Now,
    /// How far each node's wall clock is ahead, in milliseconds.
    pub skew: Vec<u64>,
    pub traffic: Traffic,
    /// Nodes that cannot be reached.
    pub down: BTreeSet<usize>,
    /// The consistency mode, from the next layouts on.
    pub mode: Consistency,
    /// The newest version that went ahead without a write quorum, from the next layouts on.
    pub forced_version: u64,
    /// Runs once, just before a node merges an object's row into its own tables.
    pub before_merge: Option<ClusterHook>,
    /// Local effects complete only after all calls and timers.
    pub slow_disks: bool,
    /// The node whose commits never complete. A task that waits for one fails the test.
    pub hung_disk: Option<usize>,
    /// All layouts that have been in force, as far as the nodes remember.
    layouts: BTreeMap<u64, Layout>,
    /// The nodes that may have rows of forgotten layouts.
    former_holders: BTreeSet<NodeId>,
    network: DeliveryFn,
    delayed: Vec<(PeerCall, Message)>,
    pub(super) seed: Seed,
}

pub use mews_cluster::testing::{build_layout, node_id};

impl Cluster {
    /// Nodes with an access key and a bucket called `bucket`, created by the first. Each node holds
    /// all partitions.
    pub fn replicated(count: usize) -> Self {
        Self::new(count, &build_layout(1, count, |_| (0..count).collect()))
    }

    /// Nodes with an access key, a bucket and this layout.
    pub fn new(count: usize, layout: &Layout) -> Self {
        let mut cluster = Self::without_bucket(count, layout);
        let created = cluster.send(0, Req::put("/bucket", ""));
        assert_eq!(created.status, 200, "{}", created.text());
        cluster
    }

    /// Nodes with only an access key.
    pub fn without_bucket(count: usize, layout: &Layout) -> Self {
        let mut cluster = Self::without_rows(count, layout);
        cluster.hosts.iter_mut().for_each(|host| host.add_key(KEY_ID, SECRET, true));
        cluster
    }

    pub fn without_rows(count: usize, layout: &Layout) -> Self {
        let now = Now { mono: Instant(0), wall: START };
        let hosts = (0..count)
            .map(|index| Host::without_rows(node_id(index), Seed::new([index as u8; 32])));
        let mut cluster = Self {
            hosts: hosts.collect(),
            now,
            skew: vec![0; count],
            traffic: Traffic::default(),
            down: BTreeSet::new(),
            mode: Consistency::Consistent,
            forced_version: 0,
            before_merge: None,
            slow_disks: false,
            hung_disk: None,
            layouts: BTreeMap::new(),
            former_holders: BTreeSet::new(),
            network: Box::new(|_| Delivery::Answered),
            delayed: Vec::new(),
            seed: Seed::new([9; 32]),
        };
        cluster.set_layouts(&[layout], layout.version);
        cluster
    }

    /// An independent copy of the nodes, with a sound network. See [`Host::fork`].
    pub fn fork(&mut self) -> Self {
        let layout = self.layouts.values().next().expect("a layout");
        let empty = Self::without_rows(self.hosts.len(), layout);
        let hosts = self.hosts.iter_mut().map(Host::fork).collect();
        let layouts = self.layouts.clone();
        Self { hosts, layouts, now: self.now, seed: self.seed.child(), ..empty }
    }

    /// Puts these versions of the layout in force on every node.
    pub fn set_layouts(&mut self, active: &[&Layout], read: u64) {
        self.layouts.extend(active.iter().map(|layout| (layout.version, Layout::clone(layout))));
        let retired = self.layouts.range(..active[0].version).rev();
        let retired: Vec<_> = retired.map(|(_, layout)| layout).collect();
        let count = self.hosts.len();
        for (index, host) in self.hosts.iter_mut().enumerate() {
            let me = node_id(index);
            let near = |other: NodeId| (u64::from(other != me), other);
            let others = (0..count).filter(|other| *other != index);
            let clock = Some(PeerClock::new(self.now.wall, self.now.mono));
            let peer = Peer {
                holds_rows_back: false,
                relay: None,
                up: true,
                rtt: Some(RTT),
                clock,
                boot: 0,
                slow_rates: crate::view::SlowRates::default(),
            };
            let ring = Ring::new(active, read, &retired, self.mode, &near);
            // A node without a storage role has not synced any partition.
            let stores = self.layouts[&read].storage.contains(&me);
            host.view = Arc::new(View {
                ring: ring
                    .with_forced(self.forced_version)
                    .with_stale_holders(self.former_holders.clone()),
                peers: others.map(|other| (node_id(other), peer)).collect(),
                complete_version: if stores { read } else { host.view.complete_version },
                ..View::clone(&host.view)
            });
        }
    }

    /// All nodes forget the past layouts. The given node may still have rows of them.
    pub fn forget_layouts(&mut self, former_holder: usize) {
        self.layouts.clear();
        self.former_holders.insert(node_id(former_holder));
    }

    /// Decides the delivery of all further calls, and brings all nodes up.
    pub fn set_network(&mut self, delivery: impl FnMut(&PeerCall) -> Delivery + 'static) {
        self.network = Box::new(delivery);
        self.down.clear();
    }

    /// Calls to and from these nodes fail, and all others are answered.
    pub fn set_down(&mut self, nodes: &[usize]) {
        self.set_network(|_| Delivery::Answered);
        self.down.extend(nodes);
    }

    /// Serves the [delayed](Delivery::Delayed) calls, and returns their number.
    pub fn deliver_delayed(&mut self) -> usize {
        let delayed = std::mem::take(&mut self.delayed);
        for (call, message) in &delayed {
            self.serve_peer(call.from, call.to, message.clone());
        }
        delayed.len()
    }

    /// Runs a request at a node to its end, including its detached calls.
    pub fn send(&mut self, at: usize, req: Req) -> Reply {
        let mut session = self.begin(at, req);
        session.run(self);
        session.running.reply
    }

    /// Runs a request at a node to its end. Returns its outcome and its number of round trips.
    pub fn send_timed(&mut self, at: usize, req: Req) -> (String, u32) {
        let mut session = self.begin(at, req);
        session.run(self);
        (session.running.reply.outcome(), session.round_trips())
    }

    /// Starts a request at a node.
    pub fn begin(&mut self, at: usize, req: Req) -> Session {
        let (head, body, cut) = req.into_head(self.now.wall);
        let view = Arc::clone(&self.hosts[at].view);
        let origin = rpc::Origin::from_ring(&view.ring);
        let task = Task::new("s3", self.seed.child(), view, |cx| serve::serve_request(cx, head));
        self.start_task(at, task, BodyReader::new(body, cut), origin)
    }

    /// Runs a request to a website, sent to a node, to its end.
    pub fn send_web(&mut self, at: usize, req: Req) -> Reply {
        let (head, body, cut) = req.anonymous().into_head(self.now.wall);
        let view = Arc::clone(&self.hosts[at].view);
        let origin = rpc::Origin::from_ring(&view.ring);
        let task = Task::new("page", self.seed.child(), view, |cx| web::serve::serve(cx, head));
        let mut session = self.start_task(at, task, BodyReader::new(body, cut), origin);
        session.run(self);
        session.running.reply
    }

    pub(super) fn start_task(
        &mut self,
        node_index: usize,
        task: Task,
        body_reader: BodyReader,
        origin: rpc::Origin,
    ) -> Session {
        self.set_clock(node_index);
        let running =
            RunningTask::start(&self.hosts[node_index], task.with_origin(origin), body_reader);
        Session::start(self, node_index, running)
    }

    fn set_clock(&mut self, at: usize) {
        let ahead = Duration::from_millis(self.skew[at]);
        self.hosts[at].set_clock(Now { mono: self.now.mono, wall: self.now.wall.after(ahead) });
    }

    /// Tells every node the clocks of the others, as gossip does.
    pub fn gossip_clocks(&mut self) {
        for (at, skew) in self.skew.iter().enumerate() {
            let time = self.now.wall.after(Duration::from_millis(*skew));
            for host in &mut self.hosts {
                if let Some(peer) = host.view_mut().peers.get_mut(&node_id(at)) {
                    peer.clock = Some(PeerClock::new(time, self.now.mono));
                }
            }
        }
    }

    /// Advances the clocks of all nodes.
    pub fn elapse(&mut self, time: Duration) {
        self.now = Now { mono: self.now.mono.after(time), wall: self.now.wall.after(time) };
        (0..self.hosts.len()).for_each(|at| self.set_clock(at));
    }

    fn serve_peer(&mut self, from: usize, at: usize, message: Message) -> Message {
        self.set_clock(at);
        let view = Arc::clone(&self.hosts[at].view);
        let seed = self.seed.child();
        let (task, slot) = service::peer::serve(view, self.hosts[from].view.node, message, seed);
        let host = &mut self.hosts[at];
        let mut running =
            RunningTask::start(host, task, BodyReader::new(bytes::Bytes::new(), None));
        while let Some((id, step)) = running.queue.pop_front() {
            let is_hung = self.hung_disk == Some(at)
                && matches!(&step, EffectStep::Effect(effect) if is_commit(effect));
            if !is_hung {
                running.finish_effect(host, id, step);
            }
        }
        drop(running);
        let reply = Arc::into_inner(slot).and_then(OnceLock::into_inner);
        let reply = reply.expect("a request is answered");
        self.traffic.bytes += reply.len() as u64;
        reply
    }
}

fn is_commit(effect: &Effect) -> bool {
    matches!(effect, Effect::At(_, PeerEffect::Commit(_)))
}
