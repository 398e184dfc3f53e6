//! Runs one request or job in a cluster, and carries its calls to the other nodes.

use std::{collections::BTreeMap, time::Duration};

use super::{Cluster, Delivery, PeerCall, RPC_TIMEOUT, RTT, is_commit, node_id};
use crate::{
    effect::{ClientEffect, Completion, Effect, EffectId, PeerEffect, PeerError},
    rpc,
    store::{Op, Read, Table},
    testing::{RunningTask, running::EffectStep, trace},
    time::Instant,
    wire::Message,
};

struct PendingCall {
    call: PeerCall,
    message: Message,
    expect: rpc::ExpectedReply,
    delivery: Delivery,
    /// Set once the peer has served the call.
    answer: Option<Result<Message, PeerError>>,
}

/// A request or job in progress in a cluster.
pub struct Session {
    pub running: RunningTask,
    node_index: usize,
    calls: BTreeMap<EffectId, PendingCall>,
    /// The time of each call's next event: its arrival at the peer, or its completion.
    due: BTreeMap<(Instant, EffectId), ()>,
    started_at: Instant,
    responded_at: Option<Instant>,
}

impl Session {
    pub(super) fn start(cluster: &mut Cluster, node_index: usize, running: RunningTask) -> Self {
        let started_at = cluster.now.mono;
        let calls = BTreeMap::new();
        let due = BTreeMap::new();
        let mut session = Self { running, node_index, calls, due, started_at, responded_at: None };
        session.drain_effects(cluster);
        session
    }

    /// Runs the task to its end, including its detached calls.
    pub fn run(&mut self, cluster: &mut Cluster) {
        while self.step(cluster) {}
    }

    pub fn run_until_response(&mut self, cluster: &mut Cluster) {
        while self.responded_at.is_none() {
            assert!(self.step(cluster), "the request ended without a response");
        }
    }

    /// The number of sequential round trips before the response.
    pub fn round_trips(&self) -> u32 {
        let took = self.responded_at.expect("a response").since(self.started_at);
        let trips = took.as_nanos() / RTT.as_nanos();
        assert_eq!(took.as_nanos() % RTT.as_nanos(), 0, "took {took:?}");
        u32::try_from(trips).expect("a short request")
    }

    pub fn latency(&self) -> Duration {
        self.responded_at.expect("a response").since(self.started_at)
    }

    /// The calls that no peer has served yet, oldest first.
    pub fn pending_calls(&self) -> Vec<(EffectId, PeerCall)> {
        let open = self.calls.iter().filter(|(_, pending)| pending.answer.is_none());
        open.map(|(id, pending)| (*id, pending.call.clone())).collect()
    }

    /// Whether the task still waits for this call. An answer to another call may have cancelled it.
    pub fn is_awaiting(&self, id: EffectId) -> bool {
        self.calls.contains_key(&id)
    }

    /// Whether the task has ended; calls may still be in flight.
    pub fn is_done(&self) -> bool {
        self.running.task.is_done()
    }

    /// Serves and completes a call now, whatever the network has decided for it.
    pub fn deliver(&mut self, cluster: &mut Cluster, id: EffectId) {
        let mut pending = self.calls.remove(&id).expect("a call under way");
        self.due.retain(|(_, each), ()| *each != id);
        let message = pending.message.clone();
        pending.answer = Some(Ok(cluster.serve_peer(self.node_index, pending.call.to, message)));
        self.complete_call(cluster, id, pending);
    }

    /// Lets a timer of the request fire, if it has one. For tests that deliver calls themselves.
    pub fn fire_timer(&mut self, cluster: &mut Cluster) -> bool {
        let Some((at, _)) = self.running.task.poll_timeout() else { return false };
        cluster.elapse(at.since(cluster.now.mono));
        cluster.set_clock(self.node_index);
        self.running.task.handle_timeout(cluster.hosts[self.node_index].now);
        self.running.collect_effects();
        self.drain_effects(cluster);
        true
    }

    /// Handles the earliest event. False if none is left.
    pub fn step(&mut self, cluster: &mut Cluster) -> bool {
        let timer = self.running.task.poll_timeout().map(|(at, _)| at);
        let call = self.due.first_key_value().map(|(due, ())| *due);
        match (call, timer) {
            (Some((at, id)), timer) if timer.is_none_or(|timer| at <= timer) => {
                self.due.remove(&(at, id));
                cluster.elapse(at.since(cluster.now.mono));
                self.handle_due_call(cluster, at, id);
                true
            }
            (_, Some(_)) => self.fire_timer(cluster),
            (_, None) if !self.running.queue.is_empty() => {
                let (id, step) = self.running.queue.pop_front().expect("the disk is at work");
                cluster.set_clock(self.node_index);
                self.running.finish_effect(&mut cluster.hosts[self.node_index], id, step);
                self.drain_effects(cluster);
                true
            }
            (_, None) => {
                let waiting = self.running.task.waiting_for();
                assert!(self.is_done(), "waits for {waiting:?}");
                false
            }
        }
    }

    /// When the next step is due. `None` if it takes no time. Sessions that step in this order
    /// share a clock as on a real node.
    pub fn find_next_time(&self) -> Option<Instant> {
        let timer = self.running.task.poll_timeout().map(|(at, _)| at);
        timer.into_iter().chain(self.due.first_key_value().map(|((at, _), ())| *at)).min()
    }

    fn handle_due_call(&mut self, cluster: &mut Cluster, at: Instant, id: EffectId) {
        let Some(mut pending) = self.calls.remove(&id) else { return };
        if pending.answer.is_some()
            || matches!(
                pending.delivery,
                Delivery::Unreachable | Delivery::Delayed | Delivery::Lost
            )
        {
            let error = match pending.delivery {
                Delivery::Unreachable | Delivery::Delayed => Some(PeerError::Unreachable),
                Delivery::Lost | Delivery::AnswerLost => Some(PeerError::TimedOut),
                Delivery::Answered | Delivery::Slow(_) => None,
            };
            if let Some(error) = error {
                pending.answer = Some(Err(error));
            }
            self.complete_call(cluster, id, pending);
            return;
        }
        let message = pending.message.clone();
        pending.answer = Some(Ok(cluster.serve_peer(self.node_index, pending.call.to, message)));
        let rest = match pending.delivery {
            Delivery::Answered => RTT / 2,
            Delivery::Slow(time) => time / 2,
            Delivery::AnswerLost => RPC_TIMEOUT,
            Delivery::Unreachable | Delivery::Delayed | Delivery::Lost => {
                unreachable!("handled above")
            }
        };
        self.due.insert((at.after(rest), id), ());
        self.calls.insert(id, pending);
    }

    fn complete_call(&mut self, cluster: &mut Cluster, id: EffectId, pending: PendingCall) {
        let answer = pending.answer.expect("it is done");
        let payload_len = answer.as_ref().map_or(0, |message| message.payload.len());
        let completion = rpc::to_completion(pending.expect, answer);
        cluster.traffic.count(&pending.call, &completion, payload_len);
        self.notify_task(cluster, id, completion);
        self.drain_effects(cluster);
    }

    fn notify_task(&mut self, cluster: &mut Cluster, id: EffectId, completion: Completion) {
        cluster.set_clock(self.node_index);
        self.running.task.handle_event(cluster.hosts[self.node_index].now, id, completion);
        self.running.collect_effects();
    }

    /// The next effect that does not wait for a slow disk.
    fn next_step(&mut self, slow_disks: bool) -> Option<(EffectId, EffectStep)> {
        let me = Some(node_id(self.node_index));
        let waits =
            |step: &EffectStep| matches!(step, EffectStep::Effect(effect) if effect.at() == me);
        let queue = &mut self.running.queue;
        let at = queue.iter().position(|(_, step)| !(slow_disks && waits(step)))?;
        queue.remove(at)
    }

    /// Performs the queued local effects, and sends the others to their nodes.
    fn drain_effects(&mut self, cluster: &mut Cluster) {
        while let Some((id, step)) = self.next_step(cluster.slow_disks) {
            let EffectStep::Effect(effect) = step else {
                unreachable!("effects are finished at once")
            };
            if effect.at().is_some_and(|to| to != node_id(self.node_index)) {
                self.send_call(cluster, id, *effect);
                continue;
            }
            if cluster.hung_disk == Some(self.node_index) && is_commit(&effect) {
                continue;
            }
            if matches!(*effect, Effect::Client(ClientEffect::Respond { .. })) {
                self.responded_at = Some(cluster.now.mono);
            }
            if merges_object(&effect)
                && let Some(hook) = cluster.before_merge.take()
            {
                hook(cluster);
            }
            cluster.set_clock(self.node_index);
            self.running.finish_effect(
                &mut cluster.hosts[self.node_index],
                id,
                EffectStep::Effect(effect),
            );
        }
        let cancelled = std::mem::take(&mut self.running.cancelled);
        for id in cancelled {
            // The peer may have served it, but the task gets no completion.
            self.calls.remove(&id);
        }
    }

    fn send_call(&mut self, cluster: &mut Cluster, id: EffectId, effect: Effect) {
        let what = trace::describe(&effect);
        let Effect::At(node, effect) = effect else { panic!("{what} names no node") };
        let to = usize::from(node.0[0]) - 1;
        let question = match &effect {
            PeerEffect::Read(Read::Compare(question)) => Some(question.clone()),
            _ => None,
        };
        let sent = rpc::build_call(node, effect, self.running.task.origin());
        cluster.traffic.bytes += sent.message.len() as u64;
        let call = PeerCall { from: self.node_index, to, effect: what, question };
        let is_down = [to, self.node_index].iter().any(|node| cluster.down.contains(node));
        let delivery = if is_down { Delivery::Unreachable } else { (cluster.network)(&call) };
        let wait = match delivery {
            Delivery::Answered | Delivery::AnswerLost => RTT / 2,
            Delivery::Slow(time) => time / 2,
            Delivery::Unreachable | Delivery::Delayed => Duration::ZERO,
            Delivery::Lost => RPC_TIMEOUT,
        };
        if delivery == Delivery::Delayed {
            cluster.delayed.push((call.clone(), sent.message.clone()));
        }
        self.due.insert((cluster.now.mono.after(wait), id), ());
        let pending = PendingCall {
            call,
            message: sent.message,
            expect: sent.expected,
            delivery,
            answer: None,
        };
        self.calls.insert(id, pending);
        cluster.traffic.max_in_flight = cluster.traffic.max_in_flight.max(self.calls.len());
    }
}

fn merges_object(effect: &Effect) -> bool {
    let merges = |op: &Op| matches!(op, Op::Merge { table: Table::Object, .. });
    matches!(effect, Effect::At(_, PeerEffect::Commit(batch)) if batch.ops.iter().any(merges))
}
