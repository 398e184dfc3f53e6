//! Several nodes in memory, with a network that the test controls.
//!
//! Every call to another node is encoded, served there by a task, and decoded, as between real nodes. A call takes one
//! [`RTT`], and local effects take no time. So a request's latency divided by [`RTT`] is [`Session::round_trips`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use super::{Ask, BodyReader, Host, KEY_ID, Reply, Running, SECRET, START, running::Step, trace};
use crate::{
    effect::{Completion, Effect, EffectId, PeerError},
    id::NodeId,
    placement::layout::Layout,
    rpc,
    s3::serve,
    seed::Seed,
    service,
    store::{
        Answer, Op, Read, Table,
        digest::{Findings, Question},
    },
    task::Task,
    time::{Instant, Now},
    view::{Consistency, Peer, PeerClock, Ring, View},
    web,
    wire::Message,
};

/// How long a call to another node takes.
pub const RTT: Duration = Duration::from_millis(10);

const PATIENCE: Duration = Duration::from_secs(10);

/// How the network treats a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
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
}

/// A call to another node, as a test sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub from: usize,
    pub to: usize,
    /// Its line in [`Host::trace`].
    pub what: String,
    /// Set for a comparison of rows (anti-entropy).
    pub question: Option<Question>,
}

type Network = Box<dyn FnMut(&Call) -> Fate>;

type Meanwhile = Box<dyn FnOnce(&mut Cluster)>;

/// Counters of the calls between nodes.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Bytes of loaded blocks, by sender and receiver.
    pub blocks: BTreeMap<(usize, usize), u64>,
    /// Blocks that writers have sent.
    pub stored: usize,
    /// Anti-entropy requests, and the rows and hashes in their responses.
    pub asked: usize,
    pub rows: usize,
    pub hashes: usize,
    /// Pages of listings, and their entries.
    pub pages: usize,
    pub entries: usize,
    /// The most concurrent calls of one task.
    pub side_by_side: usize,
}

impl Traffic {
    fn count(&mut self, call: &Call, answer: &Completion) {
        if let Completion::Read(Ok(Answer::Listing(page))) = answer {
            self.pages += 1;
            self.entries += page.entries.len();
        }
        self.stored += usize::from(call.what.starts_with("StoreBlock"));
        if let Completion::Loaded(Ok(block)) = answer {
            *self.blocks.entry((call.to, call.from)).or_default() += u64::from(block.len());
        }
        if let Completion::Read(Ok(Answer::Compared(findings))) = answer {
            self.asked += 1;
            match findings {
                Findings::Rows(rows) => self.rows += rows.len(),
                Findings::Hashes(hashes) => self.hashes += hashes.len(),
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
    pub forced: u64,
    /// Runs once, just before a node merges an object's row into its own tables.
    pub before_merge: Option<Meanwhile>,
    /// Local effects complete only after all calls and timers.
    pub slow_disks: bool,
    /// All layouts that have been in force, as far as the nodes remember.
    layouts: BTreeMap<u64, Layout>,
    /// The nodes that may have rows of forgotten layouts.
    hoarders: BTreeSet<NodeId>,
    network: Network,
    pub(super) seed: Seed,
}

pub use mews_cluster::testing::{layout, node};

impl Cluster {
    /// Nodes with an access key and a bucket called `bucket`, created by the first. Each node holds all partitions.
    pub fn replicated(count: usize) -> Self {
        Self::new(count, &layout(1, count, |_| (0..count).collect()))
    }

    /// Nodes with an access key, a bucket and this layout.
    pub fn new(count: usize, layout: &Layout) -> Self {
        let mut cluster = Self::empty(count, layout);
        let created = cluster.ask(0, Ask::put("/bucket", ""));
        assert_eq!(created.status, 200, "{}", created.text());
        cluster
    }

    /// Nodes with only an access key.
    pub fn empty(count: usize, layout: &Layout) -> Self {
        let mut cluster = Self::bare(count, layout);
        cluster.hosts.iter_mut().for_each(|host| host.add_key(KEY_ID, SECRET, true));
        cluster
    }

    pub fn bare(count: usize, layout: &Layout) -> Self {
        let now = Now { mono: Instant(0), wall: START };
        let hosts = (0..count).map(|index| Host::bare(node(index), Seed::new([index as u8; 32])));
        let mut cluster = Self {
            hosts: hosts.collect(),
            now,
            skew: vec![0; count],
            traffic: Traffic::default(),
            down: BTreeSet::new(),
            mode: Consistency::Consistent,
            forced: 0,
            before_merge: None,
            slow_disks: false,
            layouts: BTreeMap::new(),
            hoarders: BTreeSet::new(),
            network: Box::new(|_| Fate::Answered),
            seed: Seed::new([9; 32]),
        };
        cluster.set_layouts(&[layout], layout.version);
        cluster
    }

    /// Puts these versions of the layout in force on every node.
    pub fn set_layouts(&mut self, active: &[&Layout], read: u64) {
        self.layouts.extend(active.iter().map(|layout| (layout.version, Layout::clone(layout))));
        let retired = self.layouts.range(..active[0].version).rev();
        let retired: Vec<_> = retired.map(|(_, layout)| layout).collect();
        let count = self.hosts.len();
        for (index, host) in self.hosts.iter_mut().enumerate() {
            let me = node(index);
            let near = |other: NodeId| (u64::from(other != me), other);
            let others = (0..count).filter(|other| *other != index);
            let clock = Some(PeerClock::new(self.now.wall, self.now.mono));
            let peer = Peer {
                up: true,
                rtt: Some(RTT),
                clock,
                boot: 0,
                slow: crate::view::SlowRates::default(),
            };
            let ring = Ring::new(active, read, &retired, self.mode, &near);
            // A node without a storage role has not synced any partition.
            let stores = self.layouts[&read].storage.contains(&me);
            host.view = Arc::new(View {
                ring: ring.with_forced(self.forced).with_hoarders(self.hoarders.clone()),
                peers: others.map(|other| (node(other), peer)).collect(),
                complete: if stores { read } else { host.view.complete },
                ..View::clone(&host.view)
            });
        }
    }

    /// All nodes forget the past layouts. The given node may still have rows of them.
    pub fn forget_layouts(&mut self, hoarder: usize) {
        self.layouts.clear();
        self.hoarders.insert(node(hoarder));
    }

    /// Decides the delivery of all further calls, and brings all nodes up.
    pub fn network(&mut self, fate: impl FnMut(&Call) -> Fate + 'static) {
        self.network = Box::new(fate);
        self.down.clear();
    }

    /// Calls to and from these nodes fail, and all others are answered.
    pub fn down(&mut self, nodes: &[usize]) {
        self.network(|_| Fate::Answered);
        self.down.extend(nodes);
    }

    /// Runs a request at a node to its end, including its detached calls.
    pub fn ask(&mut self, at: usize, ask: Ask) -> Reply {
        let mut session = self.begin(at, ask);
        session.run(self);
        session.running.reply
    }

    /// Runs a request at a node to its end. Returns its outcome and its number of round trips.
    pub fn timed(&mut self, at: usize, ask: Ask) -> (String, u32) {
        let mut session = self.begin(at, ask);
        session.run(self);
        (session.running.reply.outcome(), session.round_trips())
    }

    /// Starts a request at a node.
    pub fn begin(&mut self, at: usize, ask: Ask) -> Session {
        let (head, body, cut) = ask.into_head(self.now.wall);
        let view = Arc::clone(&self.hosts[at].view);
        let origin = rpc::Origin::of(&view.ring);
        let task = Task::new("s3", self.seed.child(), |cx| serve::serve(cx, view, head));
        self.start(at, task, BodyReader::new(body, cut), origin)
    }

    /// Runs a request to a website, sent to a node, to its end.
    pub fn browse(&mut self, at: usize, ask: Ask) -> Reply {
        let (head, body, cut) = ask.anonymous().into_head(self.now.wall);
        let view = Arc::clone(&self.hosts[at].view);
        let origin = rpc::Origin::of(&view.ring);
        let task = Task::new("page", self.seed.child(), |cx| web::serve::serve(cx, view, head));
        let mut session = self.start(at, task, BodyReader::new(body, cut), origin);
        session.run(self);
        session.running.reply
    }

    pub(super) fn start(
        &mut self,
        at: usize,
        task: Task,
        pump: BodyReader,
        origin: rpc::Origin,
    ) -> Session {
        self.set_clock(at);
        let running = Running::start(&self.hosts[at], task.of(origin), pump);
        let began = self.now.mono;
        let (calls, due) = (BTreeMap::new(), BTreeMap::new());
        let mut session = Session { running, at, calls, due, began, responded: None };
        session.settle(self);
        session
    }

    fn set_clock(&mut self, at: usize) {
        let ahead = Duration::from_millis(self.skew[at]);
        self.hosts[at].set_clock(Now { mono: self.now.mono, wall: self.now.wall.after(ahead) });
    }

    /// Tells every node the clocks of the others, as gossip does.
    pub fn compare_clocks(&mut self) {
        for (at, skew) in self.skew.iter().enumerate() {
            let time = self.now.wall.after(Duration::from_millis(*skew));
            for host in &mut self.hosts {
                if let Some(peer) = host.view_mut().peers.get_mut(&node(at)) {
                    peer.clock = Some(PeerClock::new(time, self.now.mono));
                }
            }
        }
    }

    /// Advances the clocks of all nodes.
    pub fn pass(&mut self, time: Duration) {
        self.now = Now { mono: self.now.mono.after(time), wall: self.now.wall.after(time) };
        (0..self.hosts.len()).for_each(|at| self.set_clock(at));
    }

    fn serve(&mut self, from: usize, at: usize, message: Message) -> Message {
        self.set_clock(at);
        let (view, seed) = (Arc::clone(&self.hosts[at].view), self.seed.child());
        let (task, slot) = service::peer::serve(view, self.hosts[from].view.node, message, seed);
        let host = &mut self.hosts[at];
        let mut running = Running::start(host, task, BodyReader::new(bytes::Bytes::new(), None));
        while let Some((id, step)) = running.queue.pop_front() {
            running.finish(host, id, step);
        }
        drop(running);
        Arc::into_inner(slot).and_then(OnceLock::into_inner).expect("a request is answered")
    }
}

struct Away {
    call: Call,
    message: Message,
    expect: rpc::Expect,
    fate: Fate,
    /// Set once the peer has served the call.
    answer: Option<Result<Message, PeerError>>,
}

/// A request or job in progress in a cluster.
pub struct Session {
    pub running: Running,
    at: usize,
    calls: BTreeMap<EffectId, Away>,
    /// The time of each call's next event: its arrival at the peer, or its completion.
    due: BTreeMap<(Instant, EffectId), ()>,
    began: Instant,
    responded: Option<Instant>,
}

impl Session {
    /// Runs the task to its end, including its detached calls.
    pub fn run(&mut self, cluster: &mut Cluster) {
        while self.step(cluster) {}
    }

    pub fn respond(&mut self, cluster: &mut Cluster) {
        while self.responded.is_none() {
            assert!(self.step(cluster), "the request ended without a response");
        }
    }

    /// The number of sequential round trips before the response.
    pub fn round_trips(&self) -> u32 {
        let took = self.responded.expect("a response").since(self.began);
        let trips = took.as_nanos() / RTT.as_nanos();
        assert_eq!(took.as_nanos() % RTT.as_nanos(), 0, "took {took:?}");
        u32::try_from(trips).expect("a short request")
    }

    pub fn took(&self) -> Duration {
        self.responded.expect("a response").since(self.began)
    }

    /// The calls that no peer has served yet, oldest first.
    pub fn calls(&self) -> Vec<(EffectId, Call)> {
        let open = self.calls.iter().filter(|(_, away)| away.answer.is_none());
        open.map(|(id, away)| (*id, away.call.clone())).collect()
    }

    /// Whether the task has ended; calls may still be in flight.
    pub fn is_done(&self) -> bool {
        self.running.task.is_done()
    }

    /// Serves and completes a call now, whatever the network has decided for it.
    pub fn deliver(&mut self, cluster: &mut Cluster, id: EffectId) {
        let mut away = self.calls.remove(&id).expect("a call under way");
        self.due.retain(|(_, each), ()| *each != id);
        let message = away.message.clone();
        away.answer = Some(Ok(cluster.serve(self.at, away.call.to, message)));
        self.complete(cluster, id, away);
    }

    /// Lets a timer of the request fire, if it has one. For tests that deliver calls themselves.
    pub fn wake(&mut self, cluster: &mut Cluster) -> bool {
        let Some((at, _)) = self.running.task.poll_timeout() else { return false };
        cluster.pass(at.since(cluster.now.mono));
        cluster.set_clock(self.at);
        self.running.task.handle_timeout(cluster.hosts[self.at].now);
        self.running.drain();
        self.settle(cluster);
        true
    }

    /// Handles the earliest event. False if none is left.
    pub fn step(&mut self, cluster: &mut Cluster) -> bool {
        let timer = self.running.task.poll_timeout().map(|(at, _)| at);
        let call = self.due.first_key_value().map(|(due, ())| *due);
        match (call, timer) {
            (Some((at, id)), timer) if timer.is_none_or(|timer| at <= timer) => {
                self.due.remove(&(at, id));
                cluster.pass(at.since(cluster.now.mono));
                self.happen(cluster, at, id);
                true
            }
            (_, Some(_)) => self.wake(cluster),
            (_, None) if !self.running.queue.is_empty() => {
                let (id, step) = self.running.queue.pop_front().expect("the disk is at work");
                cluster.set_clock(self.at);
                self.running.finish(&mut cluster.hosts[self.at], id, step);
                self.settle(cluster);
                true
            }
            (_, None) => {
                let waiting = self.running.task.waiting_for();
                assert!(self.is_done(), "waits for {waiting:?}");
                false
            }
        }
    }

    fn happen(&mut self, cluster: &mut Cluster, at: Instant, id: EffectId) {
        let Some(mut away) = self.calls.remove(&id) else { return };
        if away.answer.is_some() || matches!(away.fate, Fate::Unreachable | Fate::Lost) {
            let error = match away.fate {
                Fate::Unreachable => Some(PeerError::Unreachable),
                Fate::Lost | Fate::AnswerLost => Some(PeerError::TimedOut),
                Fate::Answered | Fate::Slow(_) => None,
            };
            if let Some(error) = error {
                away.answer = Some(Err(error));
            }
            self.complete(cluster, id, away);
            return;
        }
        let message = away.message.clone();
        away.answer = Some(Ok(cluster.serve(self.at, away.call.to, message)));
        let rest = match away.fate {
            Fate::Answered => RTT / 2,
            Fate::Slow(time) => time / 2,
            Fate::AnswerLost => PATIENCE,
            Fate::Unreachable | Fate::Lost => unreachable!("handled above"),
        };
        self.due.insert((at.after(rest), id), ());
        self.calls.insert(id, away);
    }

    fn complete(&mut self, cluster: &mut Cluster, id: EffectId, away: Away) {
        let answer = away.answer.expect("it is done");
        let completion = rpc::completion(away.expect, answer);
        cluster.traffic.count(&away.call, &completion);
        self.tell(cluster, id, completion);
        self.settle(cluster);
    }

    fn tell(&mut self, cluster: &mut Cluster, id: EffectId, completion: Completion) {
        cluster.set_clock(self.at);
        self.running.task.handle_event(cluster.hosts[self.at].now, id, completion);
        self.running.drain();
    }

    /// The next effect that does not wait for a slow disk.
    fn next(&mut self, slow_disks: bool) -> Option<(EffectId, Step)> {
        let me = Some(node(self.at));
        let waits = |step: &Step| matches!(step, Step::Effect(effect) if effect.at() == me);
        let queue = &mut self.running.queue;
        let at = queue.iter().position(|(_, step)| !(slow_disks && waits(step)))?;
        queue.remove(at)
    }

    /// Performs the queued local effects, and sends the others to their nodes.
    fn settle(&mut self, cluster: &mut Cluster) {
        while let Some((id, step)) = self.next(cluster.slow_disks) {
            let Step::Effect(effect) = step else { unreachable!("effects are finished at once") };
            if let Some(to) = effect.at().filter(|to| *to != node(self.at)) {
                self.send(cluster, id, to, *effect);
                continue;
            }
            if matches!(*effect, Effect::Respond { .. }) {
                self.responded = Some(cluster.now.mono);
            }
            if merges_object(&effect)
                && let Some(meanwhile) = cluster.before_merge.take()
            {
                meanwhile(cluster);
            }
            cluster.set_clock(self.at);
            self.running.finish(&mut cluster.hosts[self.at], id, Step::Effect(effect));
        }
        let cancelled = std::mem::take(&mut self.running.cancelled);
        for id in cancelled {
            // The peer may have served it, but the task gets no completion.
            self.calls.remove(&id);
        }
    }

    fn send(&mut self, cluster: &mut Cluster, id: EffectId, to: NodeId, effect: Effect) {
        let to = usize::from(to.0[0]) - 1;
        let what = trace::describe(&effect);
        let question = match &effect {
            Effect::Read { read: Read::Compare(question), .. } => Some(question.clone()),
            _ => None,
        };
        let sent =
            rpc::call(effect, self.running.task.origin()).expect("an effect of another node's");
        let call = Call { from: self.at, to, what, question };
        let is_down = [to, self.at].iter().any(|node| cluster.down.contains(node));
        let fate = if is_down { Fate::Unreachable } else { (cluster.network)(&call) };
        let wait = match fate {
            Fate::Answered | Fate::AnswerLost => RTT / 2,
            Fate::Slow(time) => time / 2,
            Fate::Unreachable => Duration::ZERO,
            Fate::Lost => PATIENCE,
        };
        self.due.insert((cluster.now.mono.after(wait), id), ());
        let away = Away { call, message: sent.message, expect: sent.expect, fate, answer: None };
        self.calls.insert(id, away);
        cluster.traffic.side_by_side = cluster.traffic.side_by_side.max(self.calls.len());
    }
}

fn merges_object(effect: &Effect) -> bool {
    let merges = |op: &Op| matches!(op, Op::Merge { table: Table::Object, .. });
    matches!(effect, Effect::Commit { batch, .. } if batch.ops.iter().any(merges))
}
