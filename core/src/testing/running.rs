//! Performs the effects of a task on a node in memory.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use super::{BodyReader, CommitFault, Host, Reply, trace};
use crate::{
    block::files::Pin,
    effect::{Completion, Effect, EffectId, PeerError, ResponseBody, SnapshotCommand},
    http::ResponseHead,
    node::control::{Command, Report},
    rpc::Origin,
    store::{Batch, Outcome, read},
    task::Task,
};

/// A request, a job or another flow in progress.
pub struct Running {
    pub(super) task: Task,
    pub(super) queue: VecDeque<(EffectId, Step)>,
    /// Effects that are no longer waited for.
    pub(super) cancelled: Vec<EffectId>,
    pump: BodyReader,
    /// The response so far.
    pub reply: Reply,
}

/// The next step of an effect in progress.
pub(super) enum Step {
    Effect(Box<Effect>),
    /// A block that is on disk, pinned; its rows are to be committed.
    Rows {
        then: Box<Batch>,
        pin: Pin,
    },
    /// The rows are committed. Unlinks reaped blocks, drops the pin, and completes the effect.
    After {
        pin: Option<Pin>,
        outcome: Box<Outcome>,
    },
}

enum Progress {
    Next(Step),
    Done(Completion),
    Unanswered,
}

impl Step {
    /// Its line in the trace.
    fn describe(&self) -> String {
        match self {
            Self::Effect(effect) => trace::describe(effect),
            Self::Rows { .. } => "the rows of a block".to_owned(),
            Self::After { .. } => "what follows a commit".to_owned(),
        }
    }
}

impl Running {
    pub(super) fn start(host: &Host, mut task: Task, pump: BodyReader) -> Self {
        task.start(host.now);
        let (queue, cancelled) = (VecDeque::new(), Vec::new());
        let mut running = Self { task, queue, cancelled, pump, reply: Reply::default() };
        running.drain();
        running
    }

    pub fn is_done(&self) -> bool {
        self.task.is_done()
    }

    /// The trace line of the next effect.
    pub fn next(&self) -> Option<String> {
        self.queue.front().map(|(_, step)| step.describe())
    }

    /// How many effects of this kind wait to be performed.
    pub fn in_flight(&self, kind: &str) -> usize {
        self.queue.iter().filter(|(_, step)| step.describe().starts_with(kind)).count()
    }

    /// Performs the oldest effect, or fires the task's timer. False if the task has ended and no effect is left.
    pub fn step(&mut self, host: &mut Host) -> bool {
        let Some((id, step)) = self.queue.pop_front() else { return self.wait(host) };
        host.pass(Duration::from_millis(1));
        self.finish(host, id, step);
        true
    }

    /// Performs one step of the effect that `choice` picks, in no time. The power may fail between any two steps.
    pub fn advance(&mut self, host: &mut Host, choice: usize) {
        let at = choice % self.queue.len().max(1);
        match self.queue.remove(at) {
            Some((id, step)) => {
                if let Some(next) = self.perform(host, id, step) {
                    self.queue.push_back((id, next));
                }
            }
            None => drop(self.wait(host)),
        }
    }

    fn wait(&mut self, host: &mut Host) -> bool {
        let Some((at, _)) = self.task.poll_timeout() else {
            assert!(self.is_done(), "waits for {:?}", self.task.waiting_for());
            return false;
        };
        host.pass(at.since(host.now.mono));
        self.task.handle_timeout(host.now);
        self.drain();
        true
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
        while !self.next().is_some_and(|line| line.starts_with(next)) {
            assert!(self.step(host), "the request ended before any {next}");
        }
    }

    pub(super) fn drain(&mut self) {
        while let Some((id, effect)) = self.task.poll_effect() {
            if let Effect::Cancel(cancelled) = effect {
                self.queue.retain(|(each, _)| *each != cancelled);
                self.cancelled.push(cancelled);
            } else {
                self.queue.push_back((id, Step::Effect(Box::new(effect))));
            }
        }
    }

    /// Performs an effect to its end.
    pub(super) fn finish(&mut self, host: &mut Host, id: EffectId, mut step: Step) {
        while let Some(next) = self.perform(host, id, step) {
            step = next;
        }
    }

    /// Returns the effect's next step, if any.
    fn perform(&mut self, host: &mut Host, id: EffectId, step: Step) -> Option<Step> {
        let progress = match step {
            Step::Effect(effect) => {
                host.trace.push(trace::describe(&effect));
                self.begin(host, *effect)
            }
            Step::Rows { then, pin } => host.commit(&then, Some(pin)),
            Step::After { pin, outcome } => {
                if let Outcome::Applied(applied) = &*outcome {
                    host.unlink(&applied.reaped);
                }
                drop(pin);
                Progress::Done(Completion::Committed(Ok(*outcome)))
            }
        };
        if let Progress::Next(step) = progress {
            return Some(step);
        }
        if self.pump.is_gone() {
            self.task.handle_disconnect(host.now);
            self.drain();
        }
        if let Progress::Done(completion) = progress {
            self.task.handle_event(host.now, id, completion);
        }
        self.drain();
        None
    }

    fn begin(&mut self, host: &mut Host, effect: Effect) -> Progress {
        let completion = match effect {
            Effect::Read { read, .. } => {
                Completion::Read(read::read(&read, &host.store).map_err(PeerError::Store))
            }
            Effect::Commit { batch, .. } => return host.commit(&batch, None),
            Effect::StoreBlock { block, then, .. } => {
                let pin = host.files.pin(block.hash());
                match host.files.store(std::slice::from_ref(&block)).remove(0) {
                    Ok(()) => {
                        let then = Box::new(then.with_stored(block.hash()));
                        return Progress::Next(Step::Rows { then, pin });
                    }
                    Err(error) => Completion::Committed(Err(error)),
                }
            }
            Effect::LoadBlock { hash, .. } => Completion::Loaded(host.load(hash)),
            Effect::Holds { blocks, .. } => Completion::Held(host.files.holds(&blocks)),
            Effect::Chore(chore) => Completion::Chore(host.chore(&chore)),
            Effect::Snapshot(shot) => {
                match shot {
                    SnapshotCommand::List => {}
                    SnapshotCommand::Take { at, .. } => host.snapshots.push(at),
                    SnapshotCommand::Remove { at } => host.snapshots.retain(|other| *other != at),
                }
                Completion::Snapshots(Ok(host.snapshots.clone()))
            }
            Effect::Acme(command) => Completion::Acme(host.acme(*command)),
            Effect::Open(intake) => {
                self.pump.open(intake);
                return Progress::Unanswered;
            }
            Effect::Pull { block, inline } => {
                let level = host.view.config.compression;
                Completion::Pulled(self.pump.pull(block, inline, level))
            }
            Effect::Collect { max } => Completion::Collected(self.pump.collect(max)),
            Effect::Respond { head, body } => {
                self.respond(head, body);
                return Progress::Unanswered;
            }
            Effect::Reserve { spare, .. } => {
                Completion::Reserved(!spare || !host.faults.no_spare_memory)
            }
            Effect::Send(bytes) => {
                self.reply.body.extend_from_slice(&bytes);
                Completion::Sent(Ok(()))
            }
            Effect::Control(command) => Completion::Control(Ok(host.control(*command))),
            Effect::Ask { .. } => panic!("no request of S3 asks for this"),
            Effect::Notify { document, .. } => {
                let answer = host.faults.webhook.clone().map_or(Ok(200), Err);
                if answer.is_ok() {
                    host.notified.push(document);
                }
                Completion::Notified(answer)
            }
            Effect::Waited(_) => return Progress::Unanswered,
            Effect::Cancel(_) => unreachable!("taken out when drained"),
        };
        Progress::Done(completion)
    }

    fn respond(&mut self, head: ResponseHead, body: ResponseBody) {
        self.reply.status = head.status;
        self.reply.len = head.len;
        self.reply.headers = head.headers;
        self.reply.responses += 1;
        match body {
            ResponseBody::Empty | ResponseBody::Stream => {}
            ResponseBody::Full(bytes) => self.reply.body = bytes.to_vec(),
        }
    }
}

impl Host {
    fn commit(&mut self, batch: &Batch, pin: Option<Pin>) -> Progress {
        let outcome = match self.faults.commit.take() {
            Some((0, CommitFault::Nothing(error))) => Err(error),
            Some((0, CommitFault::Done(error))) => self.apply(batch).and(Err(error)),
            Some((n, fault)) => {
                self.faults.commit = Some((n - 1, fault));
                self.apply(batch)
            }
            None => self.apply(batch),
        };
        match outcome {
            Ok(outcome) => Progress::Next(Step::After { pin, outcome: Box::new(outcome) }),
            Err(error) => Progress::Done(Completion::Committed(Err(error))),
        }
    }

    #[allow(clippy::wildcard_enum_match_arm)]
    fn control(&mut self, command: Command) -> Report {
        let now = self.now.mono;
        match command {
            Command::LookUp(key) => {
                Report::Lookup(self.lookups.begin(now, key.as_deref().map(str::as_bytes)))
            }
            Command::Absent(key) => {
                self.lookups.absent(now, key.as_bytes());
                Report::Done
            }
            Command::Renew(origin) => {
                let renewed = Origin { request: origin.request, ..Origin::of(&self.view.ring) };
                Report::Renewed(Arc::clone(&self.view), renewed)
            }
            Command::WantedCertificates => Report::Names(self.authority.wanted.clone()),
            Command::SettleCertificate(name) => {
                self.authority.wanted.retain(|wanted| *wanted != name);
                Report::Done
            }
            Command::Certificate(info) => {
                self.authority.told = info;
                Report::Done
            }
            Command::Watched(watched) => {
                self.view_mut().trusted_clock = Some(watched.trusted_clock);
                self.watched = Some(watched);
                Report::Done
            }
            Command::Rest(ask) => {
                Report::Rest(self.pacer.rest(now, self.view.config.tuning.pace, 0, ask))
            }
            Command::TakeTurn(_) | Command::AdmitBackground(_) => {
                Report::Admission(crate::node::uplink::Admission::Now)
            }
            Command::Rates(_) => Report::Rates(crate::wire::Rates::default()),
            Command::EndTurn(_) | Command::Missing(_) => Report::Done,
            other => panic!("neither a request of S3 nor a job asks for this: {other:?}"),
        }
    }
}
