//! Requests and their replies on a connection.

use mews_core::{
    effect::PeerError,
    wire::{Message, Priority, Rate, Rates},
};

use super::{CallToken, Caller, ConnectionEnd, FAST_RATE, Net, NetEvent, OpenCall, OutgoingCall};
use crate::{
    host::Host,
    world::{self, World},
};

impl Net {
    /// No message may go to a node that the sender has locked out, and nobody may admit the thief.
    pub(super) fn check_ban(&self, world: &mut World, hosts: &[Host], conn: u64, end: usize) {
        let from = &self.conns[&conn].ends[end];
        let ConnectionEnd { host: to, node, .. } = self.conns[&conn].ends[1 - end];
        if from.alive && hosts[from.host].keyring().is_some_and(|it| it.locks_out(node)) {
            world
                .errors
                .push(format!("host {} sends to host {to}, which is locked out", from.host));
        }
        if from.alive
            && world.thief == Some(to)
            && hosts[from.host].view().is_some_and(|view| view.is_up(node))
        {
            world.errors.push(format!("host {} serves a banned node", from.host));
        }
    }

    pub(super) fn send_call(&mut self, world: &mut World, hosts: &mut [Host], call: OutgoingCall) {
        let OutgoingCall { host, link, caller, expect, .. } = call;
        let end = self.ends.get(&(host, link)).copied();
        let Some((number, from)) = end else {
            let peer = hosts[host].node;
            let gone = Err(PeerError::Unreachable);
            return hosts[host].handle_peer_reply(world, peer, caller, expect, gone);
        };
        world.stats.messages += 1;
        self.check_ban(world, hosts, number, from);
        let token = CallToken { conn: number, stream: self.next_id, from };
        self.next_id += 1;
        self.count_message(token, from, caller, &call.message);
        let conn = self.conns.get_mut(&number).expect("its end is known");
        conn.calls.insert(token.stream, OpenCall { from, begun: world.now, caller, expect });
        self.callers.insert((host, caller), token);
        if self.conditions.uplink_rate.is_some() {
            return self.request_by_wire(world, hosts, token, call);
        }
        let wait = self.draw_delay(world, number, from, call.message.len());
        world.schedule(
            call.timeout.duration(),
            world::WorldEvent::Net(NetEvent::CallTimeout(token)),
        );
        let request = NetEvent::Request(token, call.priority, call.message);
        world.schedule(wait, world::WorldEvent::Net(request));
    }

    pub(super) fn deliver_request(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        token: CallToken,
        priority: Priority,
        message: Message,
    ) {
        let Some(conn) = self.conns.get(&token.conn) else { return };
        // The caller may have given up by now, but the request still arrives.
        let from = token.from;
        let there = conn.ends[1 - from].host;
        let link = conn.ends[1 - from].link;
        if !conn.ends[1 - from].alive {
            return;
        }
        let every = self.conditions.reset_every;
        if self.rng.one_in(every) {
            return self.reset_connection(world, hosts, token.conn);
        }
        let request = NetEvent::Request(token, priority, message);
        let Some(NetEvent::Request(token, priority, message)) =
            self.hold_if_blocked(world, token.conn, from, request)
        else {
            return;
        };
        hosts[there].serve_peer(world, link, token, priority, message);
    }

    pub(super) fn deliver_reply(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        token: CallToken,
        message: Message,
    ) {
        let Some(conn) = self.conns.get(&token.conn) else { return };
        if !conn.calls.contains_key(&token.stream) {
            return;
        }
        let every = self.conditions.reset_every;
        if self.rng.one_in(every) {
            return self.reset_connection(world, hosts, token.conn);
        }
        let Some(NetEvent::Reply(token, message)) = self.hold_if_blocked(
            world,
            token.conn,
            1 - token.from,
            NetEvent::Reply(token, message),
        ) else {
            return;
        };
        self.finish_call(world, hosts, token, Ok(message));
    }

    /// Ends a call.
    pub(super) fn finish_call(
        &mut self,
        world: &mut World,
        hosts: &mut [Host],
        token: CallToken,
        result: Result<Message, PeerError>,
    ) {
        let Some(conn) = self.conns.get_mut(&token.conn) else { return };
        let Some(open) = conn.calls.remove(&token.stream) else { return };
        let host = conn.ends[open.from].host;
        let peer = conn.ends[1 - open.from].host;
        self.callers.remove(&(host, open.caller));
        let peer = self.node_ids[peer];
        if let (Caller::Node(_), Ok(_), None) = (open.caller, &result, &conn.wire) {
            // Gossip replaces the wire's measurements.
            let sample = world.now.since(open.begun);
            let end = &mut conn.ends[open.from];
            let rtt = end.rtt.map_or(sample, |rtt| rtt - rtt / 8 + sample / 8);
            end.rtt = Some(rtt);
            let link = end.link;
            let rate = Some(Rate { bytes_per_second: FAST_RATE, at: hosts[host].now(world).mono });
            hosts[host].record_rates(
                world,
                link,
                Rates { incoming: rate, outgoing: rate, ..Rates::default() },
            );
            hosts[host].record_rtt(world, link, rtt);
        }
        hosts[host].handle_peer_reply(world, peer, open.caller, open.expect, result);
    }
}
