//! Runs tasks: requests, jobs, and the node itself.

use std::time::Duration;

use mews_core::{
    api::Api,
    effect::{ClientEffect, Completion, Effect, EffectId, PeerEffect, PeerError, ResponseBody},
    node::{NodeEffect, NodeEvent},
    rpc::{self, Origin},
    store::StoreError,
    task::Task,
};

use super::{
    ClientEvent, Host, HostEvent, HttpResponse, Method, OPERATOR, RunningTask, SentRequest,
    TaskKind, isolation::Isolation,
};
use crate::{
    body::IncomingBody,
    effect_trace,
    fault::PlantedFault,
    fault_injection,
    net::{Caller, DialAttempt, NetOutput, OutgoingCall},
    world::World,
};

impl Host {
    /// Sends a request to the running node. [`ClientEvent::Response`] with this number answers it.
    pub fn send(&mut self, world: &mut World, request: u64, sent: SentRequest) {
        let now = self.now(world);
        let Some(process) = &mut self.process else {
            world.client_events.push_back(ClientEvent::Response(request, None));
            return;
        };
        let method = &sent.head.method;
        let target = String::from_utf8_lossy(&sent.head.target);
        world.trace.record(
            now.mono,
            format_args!("host {} request {request}: {method} {target}", self.number),
        );
        let api = if sent.head.peer == OPERATOR { Api::Admin } else { Api::S3 };
        let task = process.node.admit(api, now, sent.head.clone());
        let body = IncomingBody::new(sent.pieces, sent.is_broken);
        let method = match &*sent.head.method {
            "GET" | "HEAD" => Method::Read,
            "DELETE" => Method::Delete,
            _ => Method::Other,
        };
        self.spawn_task(world, task, TaskKind::Request(request), Some(body), method);
    }

    /// Runs a task without a client.
    pub fn start_task(&mut self, world: &mut World, task: Task) {
        let origin = Origin::from_ring(&self.process().node.view().ring);
        let task = task.with_origin(origin);
        self.run_task(world, task, TaskKind::Standalone);
    }

    fn find_request_task(&self, request: u64) -> Option<u64> {
        let of =
            |running: &RunningTask| matches!(running.kind, TaskKind::Request(n) if n == request);
        let mut tasks = self.process.iter().flat_map(|process| &process.tasks);
        tasks.find(|(_, running)| of(running)).map(|(task, _)| *task)
    }

    /// The client of a request disconnects after this time, if there is no answer by then.
    pub fn disconnect_in(&mut self, world: &mut World, request: u64, wait: Duration) {
        if let Some(task) = self.find_request_task(request) {
            self.schedule(world, wait, HostEvent::Disconnect(task));
        }
    }

    /// Makes the client of a request read its answer slowly.
    pub fn read_slowly(&mut self, request: u64) {
        if let Some(running) = self.find_request_task(request).and_then(|task| self.find_task(task))
        {
            running.is_client_slow = true;
        }
    }

    pub(super) fn run_task(&mut self, world: &mut World, task: Task, kind: TaskKind) {
        self.spawn_task(world, task, kind, None, Method::Other);
    }

    fn spawn_task(
        &mut self,
        world: &mut World,
        mut task: Task,
        kind: TaskKind,
        body: Option<IncomingBody>,
        method: Method,
    ) {
        let number = self.next_task;
        self.next_task += 1;
        task.start(self.now(world));
        let may_write = matches!(kind, TaskKind::Request(_)) && method != Method::Read;
        let isolation = if may_write { Isolation::find(&self.process().node) } else { None };
        let running = RunningTask {
            task,
            kind,
            body,
            response: None,
            is_client_gone: false,
            is_client_slow: false,
            timeout_at: None,
            method,
            damaged_reads: 0,
            isolation,
        };
        self.process().tasks.insert(number, running);
        self.drain_task(world, number);
    }

    /// Handles an event in this process.
    pub fn handle_event(&mut self, world: &mut World, event: HostEvent) {
        if self.is_frozen || self.is_held_up_by_disk(&event) {
            return self.schedule(world, Duration::from_millis(100), event);
        }
        let now = self.now(world);
        self.disk.mem.set_clock(now.wall.0);
        match event {
            HostEvent::Perform(task, id) => self.perform_effect(world, task, id),
            HostEvent::Complete(task, id, mut completion) => {
                if let Some(fault) = self.options.fault {
                    let method = self.find_task(task).map_or(Method::Other, |it| it.method);
                    fault_injection::corrupt_outcome(fault, method, &mut completion);
                }
                self.draw_crash(world, task, &completion);
                let what = &completion;
                let digest = effect_trace::hash_completion(&completion);
                world.trace.record_lazily(
                    now.mono,
                    &[1, self.number as u64, task, id.0, digest],
                    || {
                        let what = effect_trace::describe_completion(what);
                        format!("host {} task {task} effect {}: {what}", self.number, id.0)
                    },
                );
                if let Some(running) = self.find_task(task) {
                    if let Completion::Read(Err(PeerError::Store(StoreError::Damaged { .. }))) =
                        completion
                    {
                        running.damaged_reads += 1;
                    }
                    running.task.handle_event(now, id, completion);
                    self.drain_task(world, task);
                }
            }
            HostEvent::CommitBatches => self.commit_queued_batches(world),
            HostEvent::StoreBlocks => self.store_queued_blocks(world),
            HostEvent::StoreLate(block, task, id, done) => {
                self.store_late(world, block, task, id, done);
            }
            HostEvent::TaskTimeout(task) => {
                // Ignore this one if the task has requested an earlier time since.
                if let Some(running) = self.find_task(task)
                    && running.timeout_at.is_some_and(|due| due <= now.mono)
                {
                    running.timeout_at = None;
                    running.task.handle_timeout(now);
                    self.drain_task(world, task);
                }
            }
            HostEvent::NodeTimeout => {
                let process = self.process();
                if process.node_timeout_at.is_some_and(|due| due <= now.mono) {
                    process.node_timeout_at = None;
                    self.monitor_disks(world);
                    self.process().node.handle_timeout(now);
                    self.drain_node(world);
                }
            }
            HostEvent::Disconnect(task) => self.disconnect_client(world, task),
            HostEvent::FileSaved(id, file, bytes) => self.save_state_file(world, id, file, bytes),
            HostEvent::MarkSaved(id, mark) => self.save_ban_mark(world, id, &mark),
        }
    }

    fn disconnect_client(&mut self, world: &mut World, task: u64) {
        let now = self.now(world);
        let number = self.number;
        if let Some(running) = self.find_task(task) {
            running.is_client_gone = true;
            running.body.iter_mut().for_each(IncomingBody::abort);
            running.task.handle_disconnect(now);
            world.stats.disconnects += 1;
            world
                .trace
                .record(now.mono, format_args!("host {number}: the client of task {task} leaves"));
            self.drain_task(world, task);
        }
    }

    pub(super) fn drain_node(&mut self, world: &mut World) {
        while let Some((id, effect)) = self.process().node.poll_effect() {
            match effect {
                NodeEffect::Run(job) => {
                    world
                        .trace
                        .record(world.now, format_args!("host {} job {}", self.number, job.name()));
                    self.plan_wrong_drop(world, job.name(), id);
                    self.run_task(world, job, TaskKind::Job(id));
                }
                NodeEffect::Stop(run) => self.abort_job(world, run),
                NodeEffect::Dial { link, address, expected, leg, segment_size: _ } => {
                    if self.options.fault == Some(PlantedFault::NoHearing) {
                        self.record_refused_dial(link);
                    }
                    let host = self.number;
                    world.net_output.push_back(NetOutput::Dial(DialAttempt {
                        host,
                        link,
                        address,
                        expected,
                        leg,
                    }));
                }
                NodeEffect::Close { link } => {
                    world.net_output.push_back(NetOutput::Close { host: self.number, link });
                }
                NodeEffect::Call { link, priority, message, timeout } => {
                    let host = self.number;
                    let caller = Caller::Node(id);
                    let expect = None;
                    let timeout = timeout.into();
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
                NodeEffect::SaveBanMark { bytes } => {
                    self.schedule(world, Duration::from_millis(3), HostEvent::MarkSaved(id, bytes));
                }
                NodeEffect::Save { file, bytes } => {
                    // Saves complete in order: each is done before the next one can begin.
                    let wait = Duration::from_millis(3);
                    self.schedule(world, wait, HostEvent::FileSaved(id, file, bytes));
                }
            }
        }
        let process = self.process();
        let due = process.node.poll_timeout().map(|(at, _)| at);
        if let Some(at) = due
            && process.node_timeout_at.is_none_or(|before| at < before)
        {
            process.node_timeout_at = due;
            let wait = at.since(world.now);
            self.schedule(world, wait, HostEvent::NodeTimeout);
        }
    }

    /// Aborts a job. As in a crash, its effects in flight may be abandoned or not. But as in the
    /// real shell, no local commit of the job enters the writer's queue afterwards.
    fn abort_job(&mut self, world: &mut World, run: EffectId) {
        let now = self.now(world);
        let is_it = |kind: &TaskKind| matches!(kind, TaskKind::Job(id) if *id == run);
        let me = self.node;
        let process = self.process();
        let job = process.tasks.iter().find(|(_, running)| is_it(&running.kind));
        let Some(number) = job.map(|(number, _)| *number) else { return };
        process.tasks.remove(&number);
        let is_local_commit =
            |effect: &Effect| matches!(effect, Effect::At(at, PeerEffect::Commit(_)) if *at == me);
        let pending = &mut process.pending_effects;
        pending.retain(|(task, _), (effect, _)| *task != number || !is_local_commit(effect));
        process.node.handle_event(now, run, NodeEvent::Done);
    }

    /// Performs all pending effects of a task, and ends the task if it is done.
    fn drain_task(&mut self, world: &mut World, number: u64) {
        while let Some((id, effect)) = self.find_task(number).and_then(|r| r.task.poll_effect()) {
            self.dispatch_effect(world, number, id, effect);
        }
        let now = self.now(world);
        let Some(running) = self.find_task(number) else { return };
        if !running.task.is_done() {
            let due = running.task.poll_timeout().map(|(at, _)| at);
            if let Some(at) = due
                && running.timeout_at.is_none_or(|before| at < before)
            {
                running.timeout_at = due;
                self.schedule(world, at.since(now.mono), HostEvent::TaskTimeout(number));
            }
            return;
        }
        let Some(mut running) = self.process().tasks.remove(&number) else { return };
        if let Some(entry) = running.task.take_trace_entry() {
            self.process().node.record_request(entry);
        }
        let origin = running.task.origin();
        match running.kind {
            TaskKind::Request(request) => {
                let was_isolated = running.isolation.is_some();
                let response = running.response.filter(|_| !running.is_client_gone);
                let response = response.map(|it| HttpResponse { was_isolated, ..it.close() });
                let status = response.as_ref().map_or(0, |response| response.head.status);
                world.trace.record(now.mono, format_args!("request {request} answered: {status}"));
                world.client_events.push_back(ClientEvent::Response(request, response));
                self.process().node.end_request(now, origin);
                self.drain_node(world);
            }
            TaskKind::Job(id) => {
                self.wrong_drops.note_job_end(self.boots, id);
                self.process().node.handle_event(now, id, NodeEvent::Done);
                self.drain_node(world);
            }
            TaskKind::Standalone => {}
            TaskKind::PeerRequest(token, slot) => {
                let reply = slot.get().cloned();
                let reply = reply.unwrap_or_else(|| rpc::encode_error(PeerError::Busy));
                world.net_output.push_back(NetOutput::Reply(token, reply));
                self.process().node.end_peer_request(now, origin);
                self.drain_node(world);
            }
        }
    }

    fn dispatch_effect(&mut self, world: &mut World, task: u64, id: EffectId, effect: Effect) {
        match effect {
            Effect::Cancel(cancelled) => {
                // At random, the effect is abandoned or completed.
                if world.rng.below(2) == 0 {
                    self.process().pending_effects.remove(&(task, cancelled));
                }
                let caller = Caller::Task(task, cancelled);
                world.net_output.push_back(NetOutput::Cancel { host: self.number, caller });
            }
            Effect::Client(ClientEffect::Open(decoder)) => {
                let body = self.find_task(task).and_then(|running| running.body.as_mut());
                body.expect("only requests have bodies").open(decoder);
            }
            Effect::Client(ClientEffect::Respond { head, body }) => {
                let running = self.find_task(task).expect("it gave the effect");
                assert!(running.response.is_none(), "a request is answered once");
                let (body, complete) = match body {
                    ResponseBody::Empty => (Vec::new(), true),
                    ResponseBody::Full(bytes) => (bytes.to_vec(), true),
                    ResponseBody::Stream => (Vec::new(), head.len == 0),
                    ResponseBody::Unsized => (Vec::new(), false),
                };
                running.response = Some(HttpResponse {
                    head,
                    body,
                    complete,
                    damaged_reads: running.damaged_reads,
                    was_isolated: false,
                });
            }
            Effect::Record(record) => self.append_record(record),
            Effect::Waited(waits) => {
                let now = self.now(world);
                self.process().node.record_waits(now, &waits);
            }
            effect @ (Effect::At(..) | Effect::Local(_) | Effect::Client(_) | Effect::Lease(_)) => {
                let origin = self.find_task(task).map(|running| running.task.origin());
                let origin = origin.expect("it gave the effect");
                let held = self.hold_filter.is_some_and(|held| held(&effect, self.node));
                let delay = self.draw_commit_delay(world, &effect);
                self.process().pending_effects.insert((task, id), (effect, origin));
                if held {
                    self.process().held_effects.push((task, id));
                } else if let Some(delay) = delay {
                    self.schedule(world, delay, HostEvent::Perform(task, id));
                } else {
                    self.schedule_soon(world, HostEvent::Perform(task, id));
                }
            }
        }
    }
}
