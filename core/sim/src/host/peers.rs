//! The host's connections and messages to other hosts.

use std::time::Duration;

use mews_core::{
    effect::{Completion, EffectId, PeerEffect, PeerError},
    id::NodeId,
    node::{LinkId, NodeEvent, PeerResponse, StateFile, Ticket, control::Command},
    placement::{lineage::Lineage, trackers::Step},
    rpc::{self, ExpectedReply, Origin},
    wire::{Message, Priority, Rates},
};

use super::{Host, HostEvent, TaskKind};
use crate::{
    fault::PlantedFault,
    level_check,
    net::{CallToken, Caller, NetOutput, OutgoingCall},
    world::World,
};

impl Host {
    /// Changes the layouts, as an operator would.
    ///
    /// # Errors
    /// Errors of `change`, or that the host is down.
    pub fn change_layout<T>(
        &mut self,
        world: &mut World,
        change: impl FnOnce(&mut Lineage) -> Result<T, String>,
    ) -> Result<T, String> {
        let now = self.now(world);
        let process = self.process.as_mut().ok_or("the host is down")?;
        let changed = process.node.change_layout(now, change);
        self.drain_node(world);
        changed
    }

    /// Executes an operator's command on the node.
    ///
    /// # Errors
    /// The host is down.
    pub fn control<C: Command>(
        &mut self,
        world: &mut World,
        command: C,
    ) -> Result<C::Answer, String> {
        let now = self.now(world);
        let process = self.process.as_mut().ok_or("the host is down")?;
        let answer = process.node.control(now, command);
        self.drain_node(world);
        Ok(answer)
    }

    /// Reports a missed write with its size, as the real host does. Simulated ones count no bytes.
    #[cfg(test)]
    pub(crate) fn record_missed_write(&mut self, peer: NodeId, bytes: usize) {
        self.process.as_mut().expect("the host runs").node.record_missed_write(peer, bytes);
    }

    /// Reports a connection that the node has dialled.
    pub fn link_up(
        &mut self,
        world: &mut World,
        link: LinkId,
        peer: NodeId,
        protocol: u8,
        address: String,
    ) {
        let now = self.now(world);
        if let Some(process) = &mut self.process {
            process.node.handle_link_up(now, link, peer, protocol, address);
            self.drain_node(world);
        }
    }

    /// Reports an incoming connection.
    pub fn link_accepted(
        &mut self,
        world: &mut World,
        peer: NodeId,
        protocol: u8,
        address: String,
    ) -> LinkId {
        let now = self.now(world);
        let link = self.process().node.accept_link(now, peer, protocol, address);
        self.drain_node(world);
        link
    }

    /// Reports the round-trip time of a connection.
    pub fn record_rtt(&mut self, world: &mut World, link: LinkId, rtt: Duration) {
        let now = self.now(world);
        if let Some(process) = &mut self.process {
            process.node.record_rtt(now, link, rtt);
            self.drain_node(world);
        }
    }

    pub fn record_rates(&mut self, world: &mut World, link: LinkId, rates: Rates) {
        let now = self.now(world);
        if let Some(process) = &mut self.process {
            process.node.record_rates(now, link, rates);
            self.drain_node(world);
        }
    }

    pub fn find_rate_limits(&self, world: &World, peer: NodeId) -> mews_core::wire::RateLimits {
        let node = self.process.as_ref().map(|process| &process.node);
        node.map_or_default(|node| node.find_rate_limits(self.now(world), Some(peer)))
    }

    pub fn record_reached_address(&mut self, link: LinkId, reached: std::net::SocketAddr) {
        self.process().node.record_reached_address(link, reached);
    }

    /// Deletes the file of peers.
    pub fn forget_peers(&mut self) {
        self.state_files.peers = None;
    }

    pub fn record_local_address(&mut self, address: String) {
        self.process().node.record_local_address(address);
    }

    /// Whether this host relays a connection with this ticket.
    pub fn admit_leg(&mut self, world: &World, ticket: Ticket) -> bool {
        let now = self.now(world);
        self.process.as_mut().is_some_and(|process| process.node.admit_relay_leg(now, ticket))
    }

    /// Reports a broken connection.
    pub fn link_down(&mut self, world: &mut World, link: LinkId, reason: &str) {
        let now = self.now(world);
        if let Some(process) = &mut self.process {
            process.node.handle_link_down(now, link, reason);
            self.drain_node(world);
        }
    }

    /// Handles a peer's request.
    pub fn serve_peer(
        &mut self,
        world: &mut World,
        link: LinkId,
        token: CallToken,
        priority: Priority,
        message: Message,
    ) {
        self.check_level(world, |level| level_check::check_request(&message, level));
        let message = self.forge_gossip(message);
        let now = self.now(world);
        let Some(process) = &mut self.process else { return };
        match process.node.serve_peer(now, link, message) {
            PeerResponse::Reply(reply) => {
                world.net_output.push_back(NetOutput::Reply(token, reply))
            }
            PeerResponse::LockedOut => {}
            PeerResponse::Run(task, slot) => {
                let origin =
                    Origin { background: priority == Priority::Background, ..task.origin() };
                self.run_task(world, task.with_origin(origin), TaskKind::PeerRequest(token, slot))
            }
        }
        self.drain_node(world);
    }

    /// With [`PlantedFault::AdoptedRecovery`], each recovery that calls this node lost looks like
    /// the operator's choice.
    fn forge_gossip(&self, mut message: Message) -> Message {
        if self.options.fault == Some(PlantedFault::AdoptedRecovery)
            && let Ok(mut lineage) = Lineage::decode(&message.payload)
            && let Some(since) = lineage.lost_since(self.node)
        {
            lineage.record_step(Step::Ack, self.node, since);
            message.payload = lineage.encode().into();
        }
        message
    }

    /// Handles the cancellation of a peer's request.
    pub fn cancel_peer_request(&mut self, world: &mut World, token: CallToken) {
        let now = self.now(world);
        let Some(process) = &mut self.process else { return };
        let is_it = |kind: &TaskKind| matches!(kind, TaskKind::PeerRequest(of, _) if *of == token);
        let served = process.tasks.iter().find(|(_, running)| is_it(&running.kind));
        let Some(number) = served.map(|(number, _)| *number) else { return };
        if let Some(running) = process.tasks.remove(&number) {
            process.node.end_peer_request(now, running.task.origin());
            self.drain_node(world);
        }
    }

    /// Handles a peer's answer, or its absence.
    pub fn handle_peer_reply(
        &mut self,
        world: &mut World,
        peer: NodeId,
        caller: Caller,
        expect: Option<ExpectedReply>,
        result: Result<Message, PeerError>,
    ) {
        if let Ok(message) = &result {
            self.check_level(world, |level| level_check::check_reply(message, level));
        }
        let result = result.map(|message| self.forge_gossip(message));
        let now = self.now(world);
        let Some(process) = &mut self.process else { return };
        match (caller, expect) {
            (Caller::Node(id), _) => {
                process.node.handle_event(now, id, NodeEvent::Answered(result));
                self.drain_node(world);
            }
            (Caller::Task(task, id), Some(expect)) => {
                let completion = rpc::to_completion(expect, result);
                self.report_call_end(world, peer, &completion);
                self.handle_event(world, HostEvent::Complete(task, id, completion));
            }
            (Caller::Task(..), None) => unreachable!("an effect of a task expects something"),
        }
    }

    /// Sends a task's effect to another node.
    pub(super) fn call_peer(
        &mut self,
        world: &mut World,
        task: u64,
        id: EffectId,
        to: NodeId,
        effect: PeerEffect,
        origin: Origin,
    ) {
        let forged = Origin { layout: u64::MAX, ..origin };
        let origin =
            if self.options.fault == Some(PlantedFault::ForgedLayout) { forged } else { origin };
        if matches!(effect, PeerEffect::Commit(_)) && !origin.background && self.watches_commits() {
            let now = self.now(world);
            self.process().node.record_commit_start(now, to);
        }
        let call = rpc::build_call(to, effect, origin);
        let host = self.number;
        let caller = Caller::Task(task, id);
        match self.process().node.link_to(call.to) {
            Some(link) => {
                let expect = Some(call.expected);
                let message = call.message;
                let priority = call.priority;
                let timeout = call.timeout;
                let call = NetOutput::Call(OutgoingCall {
                    host,
                    link,
                    caller,
                    expect,
                    message,
                    priority,
                    timeout,
                });
                world.net_output.push_back(call);
            }
            None => {
                let failed = rpc::to_completion(call.expected, Err(PeerError::Unreachable));
                self.report_call_end(world, call.to, &failed);
                self.schedule_soon(world, HostEvent::Complete(task, id, failed));
            }
        }
    }

    /// Beside a late replica, writes are never repeated, and reading a replaced row does no harm.
    fn watches_commits(&self) -> bool {
        self.options.fault != Some(PlantedFault::ReplacedRowRead)
    }

    /// Reports the end of a commit, and any failure of a peer, to the node.
    fn report_call_end(&mut self, world: &mut World, peer: NodeId, completion: &Completion) {
        let now = self.now(world);
        let is_watched = self.watches_commits();
        let Some(process) = &mut self.process else { return };
        if let (true, Completion::Committed(outcome)) = (is_watched, completion) {
            process.node.record_commit_end(now, peer, outcome.is_err());
        }
        if let Some(error) = find_peer_error(completion) {
            process.node.record_peer_failure(now, peer, error);
            if matches!(completion, Completion::Committed(_)) {
                process.node.record_missed_write(peer, 0);
            }
            self.drain_node(world);
        }
    }

    pub(super) fn save_state_file(
        &mut self,
        world: &mut World,
        id: EffectId,
        file: StateFile,
        bytes: Vec<u8>,
    ) {
        match file {
            StateFile::Layout => self.state_files.layout = Some(bytes),
            StateFile::Keyring => self.state_files.keyring = Some(bytes),
            StateFile::Peers => self.state_files.peers = Some(bytes),
        }
        let now = self.now(world);
        self.process().node.handle_event(now, id, NodeEvent::Saved(Ok(())));
        self.drain_node(world);
    }
}

fn find_peer_error(completion: &Completion) -> Option<&PeerError> {
    match completion {
        Completion::Read(Err(error))
        | Completion::Committed(Err(error))
        | Completion::Loaded(Err(error))
        | Completion::LoadedRange(Err(error))
        | Completion::Held(Err(error))
        | Completion::Asked(Err(error)) => Some(error),
        Completion::Read(Ok(_))
        | Completion::Committed(Ok(_))
        | Completion::Loaded(Ok(_))
        | Completion::LoadedRange(Ok(_))
        | Completion::Share(_)
        | Completion::Held(Ok(_))
        | Completion::Asked(Ok(_))
        | Completion::Control(_)
        | Completion::Chore(_)
        | Completion::Snapshots(_)
        | Completion::Acme(_)
        | Completion::Notified(_)
        | Completion::Alerted(_)
        | Completion::Searched(_)
        | Completion::Initialized(_)
        | Completion::Pulled(_)
        | Completion::Collected(_)
        | Completion::Reserved(_)
        | Completion::Leased(_)
        | Completion::Sent(_) => None,
    }
}
