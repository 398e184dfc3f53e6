//! Performs effects.

use std::time::Duration;

use mews_core::{
    acme::{AcmeError, AcmeErrorKind},
    block::Payload,
    effect::{ClientGone, Completion, Effect, EffectId, PeerError},
    id::Hash,
    job::Job,
    rpc::Origin,
    store::{Answer, Applied, Batch, Outcome, Read, StoreError, Table, group::Group, read::read},
    table::key,
};

use super::{Event, Host, Waiter};
use crate::{database::Database, fault::Fault, fault_injection, proof, world::World};

impl Host {
    pub(super) fn perform(&mut self, world: &mut World, task: u64, id: EffectId) {
        let given = self.process().given.remove(&(task, id));
        let Some((effect, origin)) = given else { return };
        world.met.effects += 1;
        if let Effect::Commit { batch, .. } | Effect::StoreBlock { then: batch, .. } = &effect {
            self.check_level(world, |level| crate::level_check::check_batch(batch, level));
        }
        let digest = fault_injection::weigh_effect(&effect);
        world.trace.mark(world.now, &[0, self.number as u64, task, id.0, digest], || {
            let what = fault_injection::describe(&effect);
            format!("host {} task {task} effect {}: {what}", self.number, id.0)
        });
        let name = self.running(task).map_or("", |running| running.task.name());
        let hearsay =
            self.options.fault.and_then(|fault| fault_injection::hearsay(fault, name, &effect));
        if let Some(hearsay) = hearsay {
            return self.soon(world, Event::Complete(task, id, hearsay));
        }
        if effect.at().is_some_and(|at| at != self.node) {
            return self.ask_another(world, task, id, effect, origin);
        }
        let fault = self.options.fault;
        let completion = match effect {
            Effect::Read { at: _, read: plan } => {
                Completion::Read(self.read(world, &plan).map_err(PeerError::Store))
            }
            Effect::Commit { .. } if self.skips_repair(task) => applied(),
            Effect::Commit { at: _, batch } => {
                let waiter = Waiter { task, effect: id, _pin: None, late: None };
                if fault == Some(Fault::EarlyAnswer) {
                    self.soon(world, Event::Complete(task, id, applied()));
                }
                return self.enqueue(world, batch, waiter);
            }
            Effect::StoreBlock { at: _, block, then } => {
                return self.store_block(world, task, id, block, then);
            }
            Effect::LoadBlock { hash, .. } => Completion::Loaded(self.process().files.load(hash)),
            Effect::Holds { at: _, blocks } => {
                Completion::Held(self.process().files.holds(&blocks))
            }
            Effect::Chore(chore) => {
                let process = self.process();
                let counted = |hash| is_counted(&process.db, hash);
                Completion::Chore(process.files.chore(&chore, &counted))
            }
            // No scenario makes snapshots.
            Effect::Snapshot(_) => Completion::Snapshots(Ok(Vec::new())),
            // No scenario has an authority.
            Effect::Acme(_) => {
                Completion::Acme(Err(AcmeError::new(AcmeErrorKind::Unavailable, "no authority")))
            }
            Effect::Control(command) => {
                let now = self.now(world);
                let report = self.process().node.control(now, *command);
                self.drain_node(world);
                Completion::Control(report)
            }
            Effect::Ask { .. } => Completion::Asked(Err(PeerError::Malformed)),
            Effect::Notify { document, .. } => {
                let answer = notified(world, &document);
                let is_believed = fault == Some(Fault::Deliveries);
                Completion::Notified(if is_believed { Ok(200) } else { answer })
            }
            Effect::Pull { block, inline } => {
                let level = self.options.config.compression;
                let Some(body) = self.running(task).and_then(|r| r.body.as_mut()) else { return };
                Completion::Pulled(body.pull(block, inline, level))
            }
            Effect::Collect { max } => {
                let Some(body) = self.running(task).and_then(|r| r.body.as_mut()) else { return };
                Completion::Collected(body.collect(max))
            }
            Effect::Reserve { .. } => Completion::Reserved(true),
            Effect::Send(bytes) => {
                let Some(running) = self.running(task) else { return };
                let received = running.received.as_mut().expect("a head comes before its body");
                received.body.extend_from_slice(&bytes);
                received.complete = received.body.len() as u64 == received.head.len;
                let sent = Completion::Sent(if running.gone { Err(ClientGone) } else { Ok(()) });
                if running.slow {
                    let wait = Duration::from_millis(100 + world.rng.below(1400));
                    return self.schedule(world, wait, Event::Complete(task, id, sent));
                }
                sent
            }
            Effect::Open(_) | Effect::Respond { .. } | Effect::Waited(_) | Effect::Cancel(_) => {
                unreachable!("these are not scheduled")
            }
        };
        self.soon(world, Event::Complete(task, id, completion));
    }

    /// Performs an effect on another node, as changed by the fault.
    fn ask_another(
        &mut self,
        world: &mut World,
        task: u64,
        id: EffectId,
        effect: Effect,
        origin: Origin,
    ) {
        if let Some(fault) = self.options.fault {
            let name = self.running(task).map_or("", |running| running.task.name());
            let process = self.process();
            let here = |plan: &Read| process.db.look(|snapshot| read(plan, snapshot));
            if let Some(answer) = fault_injection::answer(fault, name, &effect, here) {
                return self.soon(world, Event::Complete(task, id, answer));
            }
            if matches!(effect, Effect::Commit { .. }) && self.skips_repair(task) {
                return self.soon(world, Event::Complete(task, id, applied()));
            }
            let writes = matches!(effect, Effect::Commit { .. } | Effect::StoreBlock { .. });
            if fault == Fault::QuorumOfOne && writes {
                self.soon(world, Event::Complete(task, id, applied()));
            }
        }
        self.ask(world, task, id, effect, origin);
    }

    /// Whether [`Fault::ReadRepair`] suppresses this task's commit.
    fn skips_repair(&mut self, task: u64) -> bool {
        self.options.fault == Some(Fault::ReadRepair)
            && self.running(task).is_some_and(|running| running.reads)
    }

    fn read(&mut self, world: &mut World, plan: &Read) -> Result<Answer, StoreError> {
        if self.options.fault == Some(Fault::StaleReads) && world.rng.below(4) == 0 {
            let process = self.process();
            let fresh = process.db.keep()?;
            if let Some(old) = process.old.replace(fresh) {
                return read(plan, &*old);
            }
        }
        self.process().db.look(|snapshot| read(plan, snapshot))
    }

    fn store_block(
        &mut self,
        world: &mut World,
        task: u64,
        id: EffectId,
        block: Payload,
        then: Batch,
    ) {
        let fault = self.options.fault;
        let pin = self.process().files.pin(block.hash());
        let then = then.with_stored(block.hash());
        let mut waiter = Waiter { task, effect: id, _pin: None, late: None };
        if fault == Some(Fault::EarlyBlockAnswer) {
            self.soon(world, Event::Complete(task, id, applied()));
        }
        if fault == Some(Fault::RowsBeforeFile) {
            waiter.late = Some(block);
            return self.enqueue(world, then, waiter);
        }
        if fault == Some(Fault::Fetch)
            && self.running(task).is_some_and(|running| running.task.name() == Job::Fetch.name())
        {
            return self.enqueue(world, then, waiter);
        }
        let process = self.process();
        process.blocks.push((block, pin, then, waiter));
        if !std::mem::replace(&mut process.storing, true) {
            self.soon(world, Event::Store);
        }
    }

    /// The block threads: store all waiting blocks in one group.
    pub(super) fn store(&mut self, world: &mut World) {
        let fault = self.options.fault;
        let process = self.process();
        process.storing = false;
        let group = std::mem::take(&mut process.blocks);
        let payloads: Vec<Payload> = group.iter().map(|(block, ..)| block.clone()).collect();
        let results = process.files.store(&payloads);
        let count = results.len();
        world.trace.note(world.now, format_args!("{count} blocks stored"));
        for ((_, pin, then, mut waiter), result) in group.into_iter().zip(results) {
            match result {
                Ok(()) => {
                    waiter._pin = (fault != Some(Fault::Pin)).then_some(pin);
                    self.enqueue(world, then, waiter);
                }
                Err(error) => {
                    self.process().node.note_unstored();
                    let failed = Completion::Committed(Err(error));
                    self.soon(world, Event::Complete(waiter.task, waiter.effect, failed));
                }
            }
        }
    }

    /// With [`Fault::RowsBeforeFile`]: writes the file after its rows.
    pub(super) fn store_late(
        &mut self,
        world: &mut World,
        block: Payload,
        task: u64,
        id: EffectId,
        done: Completion,
    ) {
        for result in self.process().files.store(&[block]) {
            world.trace.note(world.now, format_args!("stored late: {result:?}"));
        }
        self.soon(world, Event::Complete(task, id, done));
    }

    fn enqueue(&mut self, world: &mut World, mut batch: Batch, waiter: Waiter) {
        if let Some(fault) = self.options.fault {
            fault_injection::batch(fault, &mut batch);
        }
        let process = self.process();
        process.queue.push_back((batch, waiter));
        if !std::mem::replace(&mut process.writing, true) {
            self.soon(world, Event::Write);
        }
    }

    /// The writer: commits all waiting batches in one transaction.
    pub(super) fn write(&mut self, world: &mut World) {
        let process = self.process();
        let mut group = Group::default();
        while !group.is_full(false)
            && let Some((batch, waiter)) = process.queue.pop_front()
        {
            group.push(batch, waiter);
        }
        let committed = process.db.commit(group.batches());
        world.met.commits += 1;
        let count = group.batches().len();
        world.trace.note(world.now, format_args!("{count} batches committed"));
        if let Ok(outcomes) = &committed {
            let dropped = proof::dropped(group.batches(), outcomes);
            world.dropped.extend(dropped.into_iter().map(|listed| (self.number, listed)));
        }
        let mut reaped = Vec::new();
        let are_replicated: Vec<bool> = group.batches().iter().map(Batch::is_replicated).collect();
        for (at, waiter) in group.finish().into_iter().enumerate() {
            let outcome = match &committed {
                Ok(outcomes) => outcomes[at].clone(),
                Err(error) => Err(error.clone()),
            };
            if let Ok(Outcome::Applied(applied)) = &outcome {
                reaped.extend_from_slice(&applied.reaped);
            } else if are_replicated[at] {
                self.process().node.note_unstored();
            }
            let done = Completion::Committed(outcome.map_err(PeerError::Store));
            self.soon(
                world,
                match waiter.late {
                    Some(block) => Event::StoreLate(block, waiter.task, waiter.effect, done),
                    None => Event::Complete(waiter.task, waiter.effect, done),
                },
            );
        }
        // The writer continues after it has unlinked the files.
        self.soon(world, Event::Unlink(reaped));
    }

    pub(super) fn unlink(&mut self, world: &mut World, hashes: &[Hash]) {
        let careless = self.options.fault == Some(Fault::Pin);
        if !hashes.is_empty() {
            let process = self.process();
            let counted = |hash| if careless { Ok(false) } else { is_counted(&process.db, hash) };
            let result = process.files.unlink_reaped(hashes, &counted);
            world.trace.note(world.now, format_args!("unlinked of {}: {result:?}", hashes.len()));
        }
        let process = self.process();
        process.writing = !process.queue.is_empty();
        if process.writing {
            self.soon(world, Event::Write);
        }
    }
}

/// A webhook, which sometimes fails, also after it has received the event.
fn notified(world: &mut World, document: &str) -> Result<u16, String> {
    let outcome = world.rng.below(8);
    if outcome == 0 {
        return Err("no connection".to_owned());
    }
    let id = document.split("\"x-amz-request-id\":\"").nth(1);
    let id = id.and_then(|rest| rest.split('"').next());
    world.notified.extend(id.map(str::to_owned));
    Ok(if outcome == 1 { 500 } else { 204 })
}

fn applied() -> Completion {
    Completion::Committed(Ok(Outcome::Applied(Applied::default())))
}

/// Whether a row counts this block now.
fn is_counted(db: &Database, hash: Hash) -> Result<bool, StoreError> {
    db.look(|rows| Ok(rows.get(Table::BlockCount, &key::block_count(hash))?.is_some()))
}
