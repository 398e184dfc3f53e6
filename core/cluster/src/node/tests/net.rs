//! A network of nodes in virtual time: connections, state files, clocks; no store behind them.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_base::{
    id::NodeId,
    level::Level,
    seed::Seed,
    time::{Instant, Now, Timestamp},
};
use mews_store::Answer;
use mews_wire::Message;

use crate::{
    effect::{Completion, EffectId, PeerError},
    job::Job,
    node::{
        Contact, LinkId, Node, NodeEffect, NodeEvent, PeerResponse, SavedState, Setup, StateFile,
        Ticket,
    },
    placement::lineage::Lineage,
    task::Task,
    view::{Config, Consistency},
};

/// How long a message takes.
pub(super) const LATENCY: Duration = Duration::from_millis(5);

/// How long a job takes.
const JOB_DURATION: Duration = Duration::from_millis(100);

/// How long it takes a node to fetch its data.
const SYNC_DURATION: Duration = Duration::from_secs(2);

/// How long a connection may be silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// A host, and its ID for one of its connections.
pub(super) type LinkEnd = (usize, LinkId);

enum NetEvent {
    Dialled { from: LinkEnd, address: String, expected: Option<NodeId> },
    LegsJoined { ends: [LinkEnd; 2] },
    Request { to: LinkEnd, back: (usize, EffectId), message: Message },
    Answered { to: (usize, EffectId), answer: Result<Message, PeerError> },
    Saved { to: (usize, EffectId), file: StateFile, bytes: Vec<u8> },
    MarkSaved { to: (usize, EffectId) },
    Done { to: (usize, EffectId) },
    Synced { host: usize, version: u64, acknowledged: u64 },
    Silent { end: LinkEnd },
    Measured { end: LinkEnd, rtt: Duration },
}

/// A node and its surroundings.
pub(super) struct TestMachine {
    pub(super) id: NodeId,
    pub(super) address: String,
    pub(super) bootstrap: Vec<Contact>,
    pub(super) saved: SavedState,
    /// The level of its release.
    pub(super) level: Level,
    pub(super) clock_skew: Duration,
    pub(super) disk_fails: bool,
    /// It closes every connection as soon as it is up.
    pub(super) hangs_up: bool,
    /// Attempts to connect to it get no answer, as behind NAT.
    pub(super) drops_dials: bool,
    /// The mode at its next start.
    pub(super) consistency: Consistency,
    /// Its data cannot be fetched.
    pub(super) sync_hangs: bool,
    /// Its jobs end only when they are cancelled.
    pub(super) jobs_hang: bool,
    pub(super) access_job_fails: bool,
    /// Delays its replies.
    pub(super) uplink_mbit: Option<u64>,
    boot: u64,
    /// The layout version that it is syncing.
    syncing: Option<u64>,
    pub(super) node: Option<Node>,
    /// The node's timeout after its last input. Asking every node at each step would be slow.
    timeout: Option<Instant>,
    /// The layout file that was decoded last, and its contents.
    decoded_layout: RefCell<(Vec<u8>, Lineage)>,
}

impl TestMachine {
    /// Decodes the layout file only after a change, because invariants are checked every few
    /// milliseconds.
    pub(super) fn read_saved_layout(&self) -> Lineage {
        let Some(bytes) = &self.saved.layout else { return Lineage::default() };
        let mut decoded = self.decoded_layout.borrow_mut();
        if decoded.0 != *bytes {
            *decoded = (bytes.clone(), Lineage::decode(bytes).unwrap());
        }
        decoded.1.clone()
    }

    fn update_timeout(&mut self) {
        self.timeout = self.node.as_ref().and_then(Node::poll_timeout).map(|(at, _)| at);
    }
}

/// See the [module](self).
pub(super) struct Net {
    pub(super) machines: Vec<TestMachine>,
    pub(super) now: Instant,
    events: BTreeMap<(Instant, u64), (u64, usize, NetEvent)>,
    next_event: u64,
    /// Both ends of each connection.
    wires: BTreeMap<LinkEnd, LinkEnd>,
    /// An address that resolves to each of these hosts in turn.
    pub(super) alias: (&'static str, Vec<usize>),
    /// Pairs that cannot talk.
    pub(super) cut_pairs: BTreeSet<(usize, usize)>,
    /// How many messages have been sent, and their bytes.
    pub(super) sent: (u64, u64),
    pub(super) dials: u64,
    /// Otherwise, legs fail, because the relay is not the expected node.
    pub(super) has_relays: bool,
    /// The latest leg of each ticket, and the address of its relay.
    legs: BTreeMap<Ticket, (LinkEnd, String)>,
    /// A larger TCP segment stalls its connection.
    pub(super) segment_max: Option<u16>,
    segment_sizes: BTreeMap<LinkEnd, u16>,
}

pub(super) fn host_id(number: usize) -> NodeId {
    NodeId(mews_base::id::Hash::of(&number.to_le_bytes()).0)
}

/// Answers the only read of a job, which then succeeds. A job whose task is dropped instead has
/// failed.
fn complete_idle_job(mut task: Task, now: Now) {
    task.start(now);
    let (id, _) = task.poll_effect().expect("the job reads");
    task.handle_event(now, id, Completion::Read(Ok(Answer::Counts(vec![0]))));
}

impl Net {
    /// Stopped machines; all but the first know the first one's address.
    pub(super) fn new(count: usize) -> Self {
        let machine = |number: usize| {
            let contact = Contact { id: None, address: "host-0:1".to_owned() };
            TestMachine {
                id: host_id(number),
                address: format!("host-{number}:1"),
                bootstrap: if number == 0 { vec![] } else { vec![contact] },
                saved: SavedState::default(),
                level: Level::CURRENT,
                clock_skew: Duration::ZERO,
                disk_fails: false,
                hangs_up: false,
                drops_dials: false,
                consistency: Consistency::default(),
                sync_hangs: false,
                jobs_hang: false,
                access_job_fails: false,
                uplink_mbit: None,
                boot: 0,
                syncing: None,
                node: None,
                timeout: None,
                decoded_layout: RefCell::default(),
            }
        };
        Self {
            machines: (0..count).map(machine).collect(),
            now: Instant(0),
            events: BTreeMap::new(),
            next_event: 0,
            wires: BTreeMap::new(),
            alias: ("all:1", Vec::new()),
            cut_pairs: BTreeSet::new(),
            sent: (0, 0),
            dials: 0,
            has_relays: false,
            legs: BTreeMap::new(),
            segment_max: None,
            segment_sizes: BTreeMap::new(),
        }
    }

    /// The same, running.
    pub(super) fn running(count: usize) -> Self {
        let mut net = Self::new(count);
        (0..count).for_each(|host| net.start(host));
        net
    }

    pub(super) fn clock(&self, host: usize) -> Now {
        let wall = Timestamp(1_750_000_000_000 + self.now.0 / 1_000_000);
        Now { mono: self.now, wall: wall.after(self.machines[host].clock_skew) }
    }

    pub(super) fn start(&mut self, host: usize) {
        let now = self.clock(host);
        let machine = &mut self.machines[host];
        assert!(machine.node.is_none(), "it is running");
        machine.boot += 1;
        let mut key = [0; 32];
        key[0] = u8::try_from(host).unwrap();
        key[1] = u8::try_from(machine.boot).unwrap();
        let setup = Setup {
            id: machine.id,
            boot: machine.boot,
            level: machine.level,
            config: Config { consistency: machine.consistency, ..Config::default() },
            rpc_secret: Default::default(),
            seed: Seed::new(key),
            hostname: format!("host-{host}"),
            listen_port: Some(1),
            public_address: None,
            disk: None,
            bootstrap: machine.bootstrap.clone(),
            saved: machine.saved.clone(),
        };
        machine.node = Some(crate::testing::create_idle_node(setup, now));
        machine.update_timeout();
        machine.syncing = None;
    }

    /// Ends a machine's process; the others learn of it.
    pub(super) fn stop(&mut self, host: usize) {
        self.machines[host].node = None;
        self.events.retain(|_, (_, of, _)| *of != host);
        let ends: Vec<LinkEnd> = self.wires.keys().filter(|(of, _)| *of == host).copied().collect();
        let relayed = self.legs.values().filter(|(_, relay)| *relay == self.machines[host].address);
        for end in relayed.map(|(end, _)| *end).chain(ends).collect::<Vec<_>>() {
            self.hang_up(end);
        }
    }

    /// A machine loses its power: nobody is told, and the others find out by its silence.
    pub(super) fn lose_power(&mut self, host: usize) {
        self.machines[host].node = None;
        self.events.retain(|_, (_, of, _)| *of != host);
        let ends: Vec<LinkEnd> = self.wires.keys().filter(|(of, _)| *of == host).copied().collect();
        for end in ends {
            let other = self.wires.remove(&end).unwrap();
            self.wires.remove(&other);
            self.schedule_event(SILENCE_TIMEOUT, other.0, NetEvent::Silent { end: other });
        }
    }

    /// Cuts or restores the line between two hosts.
    pub(super) fn set_cut(&mut self, a: usize, b: usize, cut: bool) {
        let pair = (a.min(b), a.max(b));
        if !cut {
            self.cut_pairs.remove(&pair);
            return;
        }
        self.cut_pairs.insert(pair);
        let between = |((x, _), (y, _)): (&LinkEnd, &LinkEnd)| (*x.min(y), *x.max(y)) == pair;
        let ends: Vec<LinkEnd> =
            self.wires.iter().filter(|wire| between(*wire)).map(|(end, _)| *end).collect();
        for end in ends {
            self.hang_up(end);
        }
    }

    pub(super) fn node(&self, host: usize) -> &Node {
        self.machines[host].node.as_ref().expect("it is running")
    }

    /// Calls `act` on a node, then performs the node's effects.
    pub(super) fn with_node<T>(&mut self, host: usize, act: impl FnOnce(&mut Node, Now) -> T) -> T {
        let now = self.clock(host);
        let node = self.machines[host].node.as_mut().expect("it is running");
        let result = act(node, now);
        self.perform_effects(host);
        result
    }

    fn schedule_event(&mut self, wait: Duration, host: usize, event: NetEvent) {
        let boot = self.machines[host].boot;
        self.events.insert((self.now.after(wait), self.next_event), (boot, host, event));
        self.next_event += 1;
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        let end = self.now.after(time);
        let mut steps = 0;
        loop {
            steps += 1;
            assert!(steps < 3_000_000, "it does not come to rest");
            let event = self.events.first_key_value().map(|((at, _), _)| *at);
            let nodes = self.machines.iter().enumerate().filter_map(|(host, machine)| {
                let at = machine.node.as_ref().and(machine.timeout)?;
                Some((at.max(self.now), host))
            });
            let due = nodes.min();
            match (event, due) {
                (Some(at), due) if at <= end && due.is_none_or(|(due, _)| at <= due) => {
                    self.now = self.now.max(at);
                    let (_, (boot, host, event)) = self.events.pop_first().unwrap();
                    if self.machines[host].boot == boot && self.machines[host].node.is_some() {
                        self.handle_event(event);
                    }
                }
                (_, Some((at, host))) if at <= end => {
                    self.now = self.now.max(at);
                    self.with_node(host, |node, now| node.handle_timeout(now));
                }
                _ => break,
            }
        }
        self.now = end;
    }

    /// Runs until the condition holds. Returns the elapsed time.
    pub(super) fn run_until(
        &mut self,
        timeout: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Duration {
        let begun = self.now;
        while !is_done(self) {
            assert!(self.now.since(begun) < timeout, "it has not happened");
            self.run_for(Duration::from_millis(10));
        }
        self.now.since(begun)
    }

    fn perform_effects(&mut self, host: usize) {
        while let Some((id, effect)) = self.machines[host].node.as_mut().and_then(Node::poll_effect)
        {
            let to = (host, id);
            match effect {
                NodeEffect::Run(task) => {
                    if task.name() == Job::Access.name() && !self.machines[host].access_job_fails {
                        complete_idle_job(task, self.clock(host));
                    }
                    if !self.machines[host].jobs_hang {
                        self.schedule_event(JOB_DURATION, host, NetEvent::Done { to });
                    }
                }
                NodeEffect::Stop(run) => {
                    self.schedule_event(Duration::ZERO, host, NetEvent::Done { to: (host, run) });
                }
                NodeEffect::Dial { link, address, leg: Some(leg), .. } if self.has_relays => {
                    if let Some((first, _)) = self.legs.insert(leg.ticket, ((host, link), address))
                    {
                        self.schedule_event(
                            LATENCY * 4,
                            host,
                            NetEvent::LegsJoined { ends: [first, (host, link)] },
                        );
                    }
                }
                NodeEffect::Dial { link, address, expected, segment_size, .. } => {
                    self.segment_sizes.extend(segment_size.map(|size| ((host, link), size)));
                    self.dials += 1;
                    let from = (host, link);
                    // A name that stands for several is looked up first.
                    let wait = if address == self.alias.0 { LATENCY * 4 } else { LATENCY * 2 };
                    self.schedule_event(wait, host, NetEvent::Dialled { from, address, expected });
                }
                NodeEffect::Close { link } => self.hang_up((host, link)),
                NodeEffect::Call { link, message, .. } => {
                    self.sent.0 += 1;
                    self.sent.1 += message.len() as u64;
                    match self.wires.get(&(host, link)).copied() {
                        Some(end) if self.drops_message([(host, link), end], &message) => {
                            for end in [(host, link), end] {
                                self.schedule_event(
                                    SILENCE_TIMEOUT,
                                    end.0,
                                    NetEvent::Silent { end },
                                );
                            }
                        }
                        Some(end) => {
                            let request = NetEvent::Request { to: end, back: to, message };
                            self.schedule_event(LATENCY, end.0, request);
                        }
                        None => {
                            let answer = Err(PeerError::Unreachable);
                            self.schedule_event(LATENCY, host, NetEvent::Answered { to, answer });
                        }
                    }
                }
                NodeEffect::SaveBanMark { bytes } => {
                    self.machines[host].saved.ban_marks = vec![bytes.to_vec()];
                    self.schedule_event(Duration::ZERO, host, NetEvent::MarkSaved { to });
                }
                NodeEffect::Save { file, bytes } => {
                    self.schedule_event(
                        Duration::from_millis(3),
                        host,
                        NetEvent::Saved { to, file, bytes },
                    );
                }
            }
        }
        let machine = &mut self.machines[host];
        machine.update_timeout();
        let wanted = machine.node.as_ref().and_then(|node| node.cluster.layouts.version_to_sync());
        if wanted.is_some() && machine.syncing != wanted && !machine.sync_hangs {
            machine.syncing = wanted;
            // Like the sync job: syncs the newest layout, and notes the version acknowledged at its
            // start.
            let node = self.node(host);
            let version = node.view().ring.version();
            let acknowledged = node.cluster.layouts.acknowledged_version();
            self.schedule_event(
                SYNC_DURATION,
                host,
                NetEvent::Synced { host, version, acknowledged },
            );
        }
    }

    fn drops_message(&self, ends: [LinkEnd; 2], message: &Message) -> bool {
        let size = ends.iter().find_map(|end| self.segment_sizes.get(end)).unwrap_or(&u16::MAX);
        self.segment_max.is_some_and(|max| *size > max && message.len() > max.into())
    }

    fn hang_up(&mut self, end: LinkEnd) {
        let Some(other) = self.wires.remove(&end) else { return };
        self.wires.remove(&other);
        for (host, link) in [end, other] {
            if self.machines[host].node.is_some() {
                self.with_node(host, |node, now| node.handle_link_down(now, link, "hung up"));
            }
        }
        // Requests in flight on this connection fail.
        let lost = |(_, _, event): &(u64, usize, NetEvent)| match event {
            NetEvent::Request { to, back, .. } if *to == other || *to == end => Some(*back),
            _ => None,
        };
        let back: Vec<_> = self.events.values().filter_map(lost).collect();
        self.events.retain(|_, event| lost(event).is_none());
        for to in back {
            let answer = Err(PeerError::Unreachable);
            self.schedule_event(LATENCY, to.0, NetEvent::Answered { to, answer });
        }
    }

    fn handle_dial(&mut self, from: LinkEnd, address: &str, expected: Option<NodeId>) {
        let is_dropped = self.machines.iter().any(|it| it.drops_dials && it.address == address);
        if address.starts_with("hole-") || is_dropped {
            // A black hole: the attempt never ends.
            return;
        }
        let mut target = self.machines.iter().position(|machine| machine.address == address);
        if address == self.alias.0 && !self.alias.1.is_empty() {
            target = self.alias.1.first().copied();
            self.alias.1.rotate_left(1);
        }
        let target = target.filter(|host| {
            let pair = (from.0.min(*host), from.0.max(*host));
            self.machines[*host].node.is_some() && !self.cut_pairs.contains(&pair)
        });
        if target == Some(from.0) {
            // Like the real host: reports a self-dial, whichever node was expected.
            let address = address.to_owned();
            return self.with_node(from.0, |node, now| node.handle_self_dial(now, from.1, address));
        }
        let found = target.filter(|host| expected.is_none_or(|id| self.machines[*host].id == id));
        let Some(host) = found else {
            return self.with_node(from.0, |node, now| {
                node.record_refused_dial(from.1);
                node.handle_link_down(now, from.1, "nobody there");
            });
        };
        let me = self.machines[from.0].id;
        let peer = self.machines[host].id;
        if self.node(host).keyring().locks_out(me) {
            return self
                .with_node(from.0, |node, now| node.handle_link_down(now, from.1, "refused"));
        }
        let (name, _) = self.machines[from.0].address.rsplit_once(':').unwrap();
        let seen = format!("{name}:50000");
        let protocol = self.machines[host].level.min(self.machines[from.0].level).protocol();
        let now = self.clock(host);
        let link = self.machines[host].node.as_mut().unwrap().accept_link(now, me, protocol, seen);
        self.wires.insert(from, (host, link));
        self.wires.insert((host, link), from);
        self.perform_effects(host);
        self.with_node(from.0, |node, now| {
            node.handle_link_up(now, from.1, peer, protocol, address.to_owned())
        });
        for end in [from, (host, link)] {
            self.schedule_event(LATENCY * 2, end.0, NetEvent::Measured { end, rtt: LATENCY * 2 });
        }
        if self.machines[host].hangs_up {
            self.hang_up((host, link));
        }
    }

    fn handle_event(&mut self, event: NetEvent) {
        match event {
            NetEvent::Dialled { from, address, expected } => {
                self.handle_dial(from, &address, expected)
            }
            NetEvent::LegsJoined { ends: [one, other] } => {
                self.wires.extend([(one, other), (other, one)]);
                for ((host, link), peer) in [(one, other.0), (other, one.0)] {
                    let peer = self.machines[peer].id;
                    let protocol = Level::CURRENT.protocol();
                    self.with_node(host, |node, now| {
                        node.handle_link_up(now, link, peer, protocol, "relay:1".to_owned())
                    });
                }
            }
            NetEvent::Request { to, back, message } => {
                match self.with_node(to.0, |node, now| node.serve_peer(now, to.1, message)) {
                    PeerResponse::Reply(reply) => {
                        self.sent.1 += reply.len() as u64;
                        let uplink = self.machines[to.0].uplink_mbit;
                        let micros = uplink.map_or(0, |mbit| reply.len() as u64 * 8 / mbit);
                        self.schedule_event(
                            LATENCY + Duration::from_micros(micros),
                            back.0,
                            NetEvent::Answered { to: back, answer: Ok(reply) },
                        );
                    }
                    PeerResponse::LockedOut => {}
                    PeerResponse::Run(..) => panic!("only gossip is sent"),
                }
            }
            NetEvent::Answered { to, answer } => {
                self.with_node(to.0, |node, now| {
                    node.handle_event(now, to.1, NodeEvent::Answered(answer))
                });
            }
            NetEvent::Saved { to, file, bytes } => {
                let machine = &mut self.machines[to.0];
                let result = if machine.disk_fails {
                    Err("no space".to_owned())
                } else {
                    match file {
                        StateFile::Layout => machine.saved.layout = Some(bytes),
                        StateFile::Keyring => machine.saved.keyring = Some(bytes),
                        StateFile::Peers => machine.saved.peers = Some(bytes),
                    }
                    Ok(())
                };
                self.with_node(to.0, |node, now| {
                    node.handle_event(now, to.1, NodeEvent::Saved(result))
                });
            }
            NetEvent::MarkSaved { to } => {
                let saved = NodeEvent::Saved(Ok(()));
                self.with_node(to.0, |node, now| node.handle_event(now, to.1, saved));
            }
            NetEvent::Done { to } => {
                self.with_node(to.0, |node, now| node.handle_event(now, to.1, NodeEvent::Done));
            }
            NetEvent::Measured { end, rtt } => {
                self.with_node(end.0, |node, now| node.record_rtt(now, end.1, rtt));
            }
            NetEvent::Silent { end } => {
                self.with_node(end.0, |node, now| node.handle_link_down(now, end.1, "silent"));
            }
            NetEvent::Synced { host, version, acknowledged } => {
                self.machines[host].saved.synced_version = version;
                self.with_node(host, |node, now| {
                    if node.view().must_forget_drops {
                        node.control(now, crate::node::control::ReportForgottenDrops);
                    }
                    node.jobs.record_sync(now, version, acknowledged, &mut node.cluster);
                    node.handle_timeout(now);
                });
            }
        }
    }

    /// The host and the link ID at the other end of a connection.
    pub(super) fn other_end(&self, end: LinkEnd) -> LinkEnd {
        self.wires[&end]
    }

    /// Whether each of these is connected to each other.
    pub(super) fn is_mesh(&self, hosts: &[usize]) -> bool {
        hosts.iter().all(|a| {
            let others = hosts.iter().filter(|b| *b != a);
            let up = others.filter(|b| self.node(*a).link_to(self.machines[**b].id).is_some());
            up.count() == hosts.len() - 1
        })
    }
}
