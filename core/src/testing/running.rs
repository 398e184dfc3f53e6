//! Performs the effects of a task on a node in memory.

use std::{collections::VecDeque, time::Duration};

use super::{BodyReader, CommitFault, Host, Reply, counting::count_read, trace};
use crate::{
    block::files::BlockPin,
    block::pieces::PIECE_LEN,
    effect::{
        ClientEffect, Completion, Effect, EffectId, LocalEffect, PeerEffect, PeerError,
        ResponseBody, SnapshotCommand, SnapshotListing, Unsent,
    },
    history::{Record, search::Search},
    http::ResponseHead,
    lease::Lease,
    s3::early_answer::find_late_failure,
    store::{Batch, Outcome, read},
    task::Task,
};

/// A request, a job or another flow in progress.
pub struct RunningTask {
    pub(super) task: Task,
    pub(super) queue: VecDeque<(EffectId, EffectStep)>,
    /// Effects that are no longer waited for.
    pub(super) cancelled: Vec<EffectId>,
    body_reader: BodyReader,
    /// Entries for the host's history. They take no step, and are not in the trace.
    records: Vec<Record>,
    /// The response so far.
    pub reply: Reply,
}

/// The next step of an effect in progress.
pub(super) enum EffectStep {
    Effect(Box<Effect>),
    /// A block that is on disk, pinned; its rows are to be committed.
    CommitRows {
        then: Box<Batch>,
        pin: BlockPin,
    },
    /// The rows are committed. Drops the pin, and completes the effect.
    AfterCommit {
        pin: Option<BlockPin>,
        outcome: Box<Outcome>,
    },
}

enum StepResult {
    Next(EffectStep),
    Done(Completion),
    NoCompletion,
}

impl EffectStep {
    /// Its line in the trace.
    fn describe(&self) -> String {
        match self {
            Self::Effect(effect) => trace::describe(effect),
            Self::CommitRows { .. } => "the rows of a block".to_owned(),
            Self::AfterCommit { .. } => "what follows a commit".to_owned(),
        }
    }
}

impl RunningTask {
    pub(super) fn start(host: &Host, mut task: Task, body_reader: BodyReader) -> Self {
        task.start(host.now);
        let queue = VecDeque::new();
        let cancelled = Vec::new();
        let mut running = Self {
            task,
            queue,
            cancelled,
            body_reader,
            records: Vec::new(),
            reply: Reply::default(),
        };
        running.collect_effects();
        running
    }

    pub fn is_done(&self) -> bool {
        self.task.is_done()
    }

    /// Tells the task that its client sends the body without `100 Continue`.
    pub fn mark_body_begun(&mut self) {
        self.task.mark_body_begun();
    }

    /// Tells the task that its client has gone.
    pub fn disconnect(&mut self, host: &Host) {
        self.task.handle_disconnect(host.now);
        self.collect_effects();
    }

    /// The trace line of the next effect.
    pub fn peek_effect(&self) -> Option<String> {
        self.queue.front().map(|(_, step)| step.describe())
    }

    /// How many effects of this kind wait to be performed.
    pub fn in_flight(&self, kind: &str) -> usize {
        self.queue.iter().filter(|(_, step)| step.describe().starts_with(kind)).count()
    }

    /// Performs the oldest effect, or fires the task's timer. False if the task has ended and no
    /// effect is left.
    pub fn step(&mut self, host: &mut Host) -> bool {
        let Some((id, step)) = self.queue.pop_front() else { return self.fire_timer(host) };
        host.elapse(Duration::from_millis(1));
        self.finish_effect(host, id, step);
        true
    }

    /// Performs one step of the effect that `choice` picks, in no time. The power may fail between
    /// any two steps.
    pub fn advance(&mut self, host: &mut Host, choice: usize) {
        let at = choice % self.queue.len().max(1);
        match self.queue.remove(at) {
            Some((id, step)) => {
                if let Some(next) = self.perform_step(host, id, step) {
                    self.queue.push_back((id, next));
                }
            }
            None => drop(self.fire_timer(host)),
        }
    }

    fn fire_timer(&mut self, host: &mut Host) -> bool {
        let Some((at, _)) = self.task.poll_timeout() else {
            assert!(self.is_done(), "waits for {:?}", self.task.waiting_for());
            return false;
        };
        host.elapse(at.since(host.now.mono));
        self.task.handle_timeout(host.now);
        self.collect_effects();
        true
    }

    /// Lets time pass while no effect completes.
    pub fn wait(&mut self, host: &mut Host, time: Duration) {
        host.elapse(time);
        self.task.handle_timeout(host.now);
        self.collect_effects();
    }

    /// Performs the oldest effect of this kind. False if there is none.
    pub fn step_first(&mut self, host: &mut Host, kind: &str) -> bool {
        let at = self.queue.iter().position(|(_, each)| each.describe().starts_with(kind));
        match at.and_then(|at| self.queue.remove(at)) {
            Some(step) => {
                self.queue.push_front(step);
                self.step(host)
            }
            None => false,
        }
    }

    /// Performs effects until the next one is of this kind: the beginning of its line in the trace.
    pub fn run_until(&mut self, host: &mut Host, next: &str) {
        while !self.peek_effect().is_some_and(|line| line.starts_with(next)) {
            assert!(self.step(host), "the request ended before any {next}");
        }
    }

    pub(super) fn collect_effects(&mut self) {
        while let Some((id, effect)) = self.task.poll_effect() {
            if let Effect::Cancel(cancelled) = effect {
                self.queue.retain(|(each, _)| *each != cancelled);
                self.cancelled.push(cancelled);
            } else if let Effect::Record(record) = effect {
                self.records.push(record);
            } else {
                self.queue.push_back((id, EffectStep::Effect(Box::new(effect))));
            }
        }
        if self.is_done() && self.reply.is_unfinished {
            self.reply.status = find_late_failure(&self.reply.body).map_or(503, |it| it.status);
        }
    }

    /// Performs an effect to its end.
    pub(super) fn finish_effect(&mut self, host: &mut Host, id: EffectId, mut step: EffectStep) {
        while let Some(next) = self.perform_step(host, id, step) {
            step = next;
        }
    }

    /// Returns the effect's next step, if any.
    fn perform_step(
        &mut self,
        host: &mut Host,
        id: EffectId,
        step: EffectStep,
    ) -> Option<EffectStep> {
        let progress = match step {
            EffectStep::Effect(effect) => {
                host.trace.push(trace::describe(&effect));
                self.begin_effect(host, *effect)
            }
            EffectStep::CommitRows { then, pin } => host.commit(&then, Some(pin)),
            EffectStep::AfterCommit { pin, outcome } => {
                drop(pin);
                StepResult::Done(Completion::Committed(Ok(*outcome)))
            }
        };
        if let StepResult::Next(step) = progress {
            return Some(step);
        }
        if self.body_reader.is_disconnected() {
            self.task.handle_disconnect(host.now);
            self.collect_effects();
        }
        if let StepResult::Done(completion) = progress {
            self.task.handle_event(host.now, id, completion);
        }
        self.collect_effects();
        host.history.append(&mut self.records);
        if let Some(entry) = self.task.take_trace_entry() {
            host.requests.record_request(entry);
        }
        None
    }

    fn begin_effect(&mut self, host: &mut Host, effect: Effect) -> StepResult {
        let completion = match effect {
            Effect::At(_, PeerEffect::Read(read)) => {
                Completion::Read(host.answer_read(&read).map_err(PeerError::Store))
            }
            Effect::At(_, PeerEffect::ReadSnapshot { id, read }) => {
                Completion::Read(match host.snapshot_rows.get(&id) {
                    Some(rows) if host.snapshots.contains(&id) => {
                        count_read(&read, rows, &mut host.rows_read).map_err(PeerError::Store)
                    }
                    Some(_) | None => Err(PeerError::Missing),
                })
            }
            Effect::At(_, PeerEffect::Commit(batch)) => return host.commit(&batch, None),
            Effect::At(_, PeerEffect::StoreBlock { block, then }) => {
                let pin = host.files.pin(block.hash());
                match host.files.store(std::slice::from_ref(&block)).remove(0) {
                    Ok(()) => {
                        let then = Box::new(then.with_stored_block(block.hash()));
                        return StepResult::Next(EffectStep::CommitRows { then, pin });
                    }
                    Err(error) => Completion::Committed(Err(error)),
                }
            }
            Effect::At(_, PeerEffect::LoadBlock { hash, form }) => {
                let begun = host.begin_load();
                Completion::Loaded(begun.and_then(|()| host.files.load_for_client(hash, form)))
            }
            Effect::At(_, PeerEffect::LoadPieces { range, form, .. }) => {
                let begun = host.begin_load();
                Completion::LoadedRange(begun.and_then(|()| host.files.load_pieces(range, form)))
            }
            Effect::At(_, PeerEffect::Holds(blocks)) => {
                let is_accepted = |block| read::has_accepted_block(&host.store, block);
                Completion::Held(host.files.holds_blocks(&blocks, &is_accepted))
            }
            Effect::Local(LocalEffect::Chore(chore)) => Completion::Chore(host.run_chore(&chore)),
            Effect::Local(LocalEffect::Snapshot(SnapshotCommand::Take { .. }))
                if host.faults.snapshot.is_some() =>
            {
                Completion::Snapshots(Err(host.faults.snapshot.clone().expect("see the guard")))
            }
            Effect::Local(LocalEffect::Snapshot(SnapshotCommand::Verify { id, .. }))
                if !host.snapshots.contains(&id) =>
            {
                Completion::Snapshots(Err(PeerError::Disk("it is gone".to_owned())))
            }
            Effect::Local(LocalEffect::Snapshot(shot)) => {
                match shot {
                    SnapshotCommand::List { .. } | SnapshotCommand::Verify { .. } => {}
                    SnapshotCommand::Take { id, .. } => {
                        host.snapshots.push(id);
                        host.snapshot_rows.insert(id, host.store.clone());
                    }
                    SnapshotCommand::Remove { id } => {
                        host.snapshots.retain(|other| *other != id);
                        host.snapshot_rows.remove(&id);
                    }
                }
                let listed = host.snapshots.iter().filter(|id| id.is_daily == shot.is_daily());
                let hidden = &host.faults.hidden_snapshots;
                let ids = listed.copied().filter(|id| !hidden.contains(id)).collect();
                Completion::Snapshots(Ok(SnapshotListing { ids, is_complete: hidden.is_empty() }))
            }
            Effect::Local(LocalEffect::SearchHistory(filter)) => {
                let mut search = Search::new(*filter);
                for Record { section, line } in &host.history {
                    if search.needs_section(*section) {
                        search.add_line(*section, false, line.as_bytes());
                    }
                }
                Completion::Searched(Ok(search.finish()))
            }
            Effect::Local(LocalEffect::Acme(command)) => {
                Completion::Acme(host.handle_acme(*command))
            }
            Effect::Client(ClientEffect::Open(decoder)) => {
                self.body_reader.open(decoder);
                return StepResult::NoCompletion;
            }
            Effect::Client(ClientEffect::Pull { block, inline }) => {
                let level = host.view.config.compression;
                Completion::Pulled(self.body_reader.pull(block, inline, level))
            }
            Effect::Client(ClientEffect::Collect { max }) => {
                Completion::Collected(self.body_reader.collect(max))
            }
            Effect::Client(ClientEffect::Respond { head, body }) => {
                self.record_response(head, body);
                return StepResult::NoCompletion;
            }
            Effect::Client(ClientEffect::Reserve { spare, .. }) => {
                Completion::Reserved(!spare || !host.faults.no_spare_memory)
            }
            Effect::Lease(request) if request.is_spare && host.faults.no_spare_memory => {
                Completion::Leased(None)
            }
            Effect::Lease(_) => Completion::Leased(Some(Lease::default())),
            Effect::Client(ClientEffect::AskShare) => Completion::Share(PIECE_LEN),
            Effect::Client(ClientEffect::Send(bytes)) => {
                if bytes.is_empty() {
                    self.reply.is_unfinished = false;
                }
                let taken = host.faults.pause_after.unwrap_or(usize::MAX).min(bytes.len());
                self.reply.body.extend_from_slice(&bytes[..taken]);
                let rest = &bytes[taken..];
                Completion::Sent(Ok(Unsent::copy_from(rest, rest.len().div_ceil(2))))
            }
            Effect::Local(LocalEffect::Control(command)) => {
                Completion::Control(host.answer_command(command))
            }
            Effect::At(_, PeerEffect::Ask(_)) => panic!("no request of S3 asks for this"),
            Effect::Local(LocalEffect::InitializeDisk(path)) => {
                host.initialized_disks.push(path);
                Completion::Initialized(Ok(()))
            }
            Effect::Local(LocalEffect::Alert(delivery)) => {
                let is_heartbeat =
                    matches!(*delivery, crate::alert::Delivery::Http { body: None, .. });
                host.heartbeats += usize::from(is_heartbeat);
                Completion::Alerted(match host.faults.refuses_alerts && !is_heartbeat {
                    true => Err("no connection".to_owned()),
                    false => Ok(crate::alert::Receipt::ACCEPTED),
                })
            }
            Effect::Local(LocalEffect::Notify { document, .. }) => {
                let refusal =
                    host.faults.webhook_refusal.filter(|(text, _)| document.contains(text));
                let status = refusal.map_or(200, |(_, status)| status);
                let answer = host.faults.webhook.clone().map_or(Ok(status), Err);
                if answer == Ok(200) {
                    host.webhook_events.push(document);
                }
                Completion::Notified(answer)
            }
            Effect::Waited(_) => return StepResult::NoCompletion,
            Effect::Record(_) | Effect::Cancel(_) => unreachable!("taken out when drained"),
        };
        StepResult::Done(completion)
    }

    fn record_response(&mut self, head: ResponseHead, body: ResponseBody) {
        self.reply.status = head.status;
        self.reply.len = head.len;
        self.reply.headers =
            head.headers.into_iter().map(|(name, value)| (name.into(), value)).collect();
        self.reply.response_count += 1;
        match body {
            ResponseBody::Empty | ResponseBody::Stream => {}
            ResponseBody::Unsized => self.reply.is_unfinished = true,
            ResponseBody::Full(bytes) => self.reply.body = bytes.to_vec(),
        }
    }
}

impl Host {
    fn commit(&mut self, batch: &Batch, pin: Option<BlockPin>) -> StepResult {
        let outcome = match self.faults.commit.take() {
            Some((0, CommitFault::NotApplied(error))) => Err(error),
            Some((0, CommitFault::Applied(error))) => self.apply(batch).and(Err(error)),
            Some((n, fault)) => {
                self.faults.commit = Some((n - 1, fault));
                self.apply(batch)
            }
            None => self.apply(batch),
        };
        match outcome {
            Ok(outcome) => {
                StepResult::Next(EffectStep::AfterCommit { pin, outcome: Box::new(outcome) })
            }
            Err(error) => StepResult::Done(Completion::Committed(Err(error))),
        }
    }

    /// The text of a problem that a job has reported.
    pub fn find_problem(&self, code: crate::problem::Code) -> Option<String> {
        let watched = self.watch_report.iter().flat_map(|report| &report.problems);
        Some(watched.chain(&self.problems).find(|problem| problem.is(code))?.text())
    }
}
