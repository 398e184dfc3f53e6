//! Performs effects.

use std::time::Duration;

use mews_core::{
    acme::{
        Account, AcmeCommand, AcmeError, AcmeErrorKind, AcmeReport, Certificate, Order, Validity,
    },
    block::{
        Payload,
        chore::BlockChore,
        deferred::{DEFERRED_BLOCK_MAX, DeferredBlock},
    },
    effect::{
        ClientEffect, ClientGone, Completion, Effect, EffectId, LocalEffect, PeerEffect, PeerError,
    },
    id::{Hash, NodeId},
    job::Job,
    lease::Lease,
    rpc::Origin,
    store::{
        Answer, Applied, Batch, Outcome, Read, StoreError, Table,
        group::QueuedBatch,
        read::{answer_read, has_accepted_block},
        redb::is_page_damage,
    },
    table::key,
};

use super::{CommitWaiter, Host, HostEvent, Process, downloads};
use crate::{
    database::{Database, Engine},
    effect_trace,
    fault::PlantedFault,
    fault_injection, undo_faults,
    world::World,
};

impl Host {
    pub(super) fn perform_effect(&mut self, world: &mut World, task: u64, id: EffectId) {
        let given = self.process().pending_effects.remove(&(task, id));
        let Some((mut effect, origin)) = given else { return };
        world.stats.effects += 1;
        let Process { tasks, node, .. } = self.process();
        if let Some(running) = tasks.get_mut(&task) {
            running.isolation.take_if(|isolation| isolation.has_ended(node));
        }
        if let Effect::At(
            _,
            PeerEffect::Commit(batch) | PeerEffect::StoreBlock { then: batch, .. },
        ) = &effect
        {
            self.check_level(world, |level| crate::level_check::check_batch(batch, level));
        }
        let digest = effect_trace::hash_effect(&effect);
        world.trace.record_lazily(world.now, &[0, self.number as u64, task, id.0, digest], || {
            let what = effect_trace::describe_effect(&effect);
            format!("host {} task {task} effect {}: {what}", self.number, id.0)
        });
        let name = self.find_task(task).map_or("", |running| running.task.name());
        if let Some(fault) = self.options.fault {
            let snapshots = self.list_snapshots();
            undo_faults::corrupt_effect(fault, name, self.node, &snapshots, &mut effect);
        }
        let forged = self
            .options
            .fault
            .and_then(|fault| fault_injection::forge_completion(fault, name, &effect));
        if let Some(forged) = forged {
            return self.schedule_soon(world, HostEvent::Complete(task, id, forged));
        }
        let fault = self.options.fault;
        if fault == Some(PlantedFault::RemovedRottenRow) && name == Job::Repair.name() {
            self.remove_rotten_rows(world, &effect);
        }
        let completion = match effect {
            Effect::At(to, effect) if to != self.node => {
                return self.perform_remotely(world, task, id, to, effect, origin);
            }
            Effect::At(_, PeerEffect::Read(plan)) => {
                Completion::Read(self.read(world, &plan).map_err(PeerError::Store))
            }
            Effect::At(_, PeerEffect::ReadSnapshot { read, .. })
                if fault == Some(PlantedFault::FloodedSnapshot)
                    && self.peek(undo_faults::has_gap) == Some(true) =>
            {
                Completion::Read(self.read(world, &read).map_err(PeerError::Store))
            }
            Effect::At(_, PeerEffect::ReadSnapshot { id, read }) => {
                Completion::Read(self.read_snapshot(id, &read))
            }
            Effect::At(_, PeerEffect::Commit(_)) if self.skips_repair(task) => applied_completion(),
            Effect::At(_, PeerEffect::Commit(batch)) => {
                let waiter = CommitWaiter::new(task, id, origin);
                if fault == Some(PlantedFault::EarlyCommitAck) {
                    self.schedule_soon(world, HostEvent::Complete(task, id, applied_completion()));
                }
                return self.enqueue_batch(world, batch, waiter);
            }
            Effect::At(_, PeerEffect::StoreBlock { block, then }) => {
                return self.store_block(world, CommitWaiter::new(task, id, origin), block, then);
            }
            Effect::At(_, PeerEffect::LoadBlock { hash, form }) if origin.background => {
                Completion::Loaded(self.process().files.load_as(hash, form))
            }
            Effect::At(_, PeerEffect::LoadBlock { hash, form }) => {
                Completion::Loaded(self.process().files.load_for_client(hash, form))
            }
            Effect::At(_, PeerEffect::LoadPieces { range, form, .. }) => {
                Completion::LoadedRange(self.load_pieces(range, form))
            }
            Effect::At(_, PeerEffect::Holds(blocks)) => {
                let process = self.process();
                let is_accepted = |block| process.db.read(|rows| has_accepted_block(rows, block));
                Completion::Held(process.files.holds_blocks(&blocks, &is_accepted))
            }
            Effect::Local(LocalEffect::Chore(chore)) => {
                let process = self.process();
                let skips_recheck = matches!(
                    (fault, &chore),
                    (Some(PlantedFault::NoBlockPin), BlockChore::Unlink(_))
                        | (Some(PlantedFault::BlindSearches), BlockChore::Orphan { .. })
                );
                let counted = |hash| Ok(!skips_recheck && is_counted(&process.db, hash)?);
                let report = process.files.run_chore(&chore, &counted);
                self.record_deletion(world, &chore);
                Completion::Chore(report)
            }
            Effect::Local(LocalEffect::Snapshot(command)) => {
                Completion::Snapshots(self.perform_snapshot(world, command))
            }
            Effect::Local(LocalEffect::Acme(command)) => {
                Completion::Acme(simulate_authority(world, &command))
            }
            Effect::Local(LocalEffect::Control(command)) => {
                let now = self.now(world);
                let answer = self.process().node.control(now, command);
                self.drain_node(world);
                self.check_withdrawal(world);
                Completion::Control(answer)
            }
            Effect::Local(LocalEffect::SearchHistory(filter)) => {
                Completion::Searched(Ok(self.search_history(*filter)))
            }
            Effect::Local(LocalEffect::InitializeDisk(path)) => {
                Completion::Initialized(self.initialize_disk(&path))
            }
            Effect::At(_, PeerEffect::Ask(_)) => Completion::Asked(Err(PeerError::Malformed)),
            Effect::Local(LocalEffect::Alert(_)) if world.offline_hosts.contains(&self.number) => {
                Completion::Alerted(Err("no route".to_owned()))
            }
            Effect::Local(LocalEffect::Alert(delivery)) => {
                world.alerts.push(*delivery);
                Completion::Alerted(Ok(mews_core::alert::Receipt::ACCEPTED))
            }
            Effect::Local(LocalEffect::Notify { document, .. }) => {
                let answer = simulate_webhook(world, &document);
                let ignores_failure = fault == Some(PlantedFault::LostEvents);
                Completion::Notified(if ignores_failure { Ok(200) } else { answer })
            }
            Effect::Client(ClientEffect::Pull { block, inline }) => {
                let level = self.options.config.compression;
                let Some(body) = self.find_task(task).and_then(|r| r.body.as_mut()) else { return };
                Completion::Pulled(body.pull(block, inline, level))
            }
            Effect::Client(ClientEffect::Collect { max }) => {
                let Some(body) = self.find_task(task).and_then(|r| r.body.as_mut()) else { return };
                Completion::Collected(body.collect(max))
            }
            Effect::Client(ClientEffect::Reserve { .. }) => Completion::Reserved(true),
            Effect::Lease(_) => Completion::Leased(Some(Lease::default())),
            Effect::Client(ClientEffect::AskShare) => {
                Completion::Share(downloads::draw_share(world))
            }
            Effect::Client(ClientEffect::Send(bytes)) => {
                let (taken, unsent) = self.draw_shrinking(world, &bytes);
                let Some(running) = self.find_task(task) else { return };
                let response = running.response.as_mut().expect("a head comes before its body");
                response.receive_piece(&bytes[..taken]);
                let sent = Completion::Sent(if running.is_client_gone {
                    Err(ClientGone)
                } else {
                    Ok(unsent)
                });
                if running.is_client_slow {
                    let wait = Duration::from_millis(100 + world.rng.below(1400));
                    return self.schedule(world, wait, HostEvent::Complete(task, id, sent));
                }
                sent
            }
            Effect::Client(ClientEffect::Open(_) | ClientEffect::Respond { .. })
            | Effect::Waited(_)
            | Effect::Record(_)
            | Effect::Cancel(_) => {
                unreachable!("these are not scheduled")
            }
        };
        self.schedule_soon(world, HostEvent::Complete(task, id, completion));
    }

    /// Performs an effect on another node, as changed by the fault.
    fn perform_remotely(
        &mut self,
        world: &mut World,
        task: u64,
        id: EffectId,
        to: NodeId,
        effect: PeerEffect,
        origin: Origin,
    ) {
        if let Some(fault) = self.options.fault {
            let name = self.find_task(task).map_or("", |running| running.task.name());
            let process = self.process();
            let read_locally =
                |plan: &Read| process.db.read(|snapshot| answer_read(plan, snapshot));
            if let Some(answer) =
                fault_injection::forge_peer_reply(fault, name, &effect, read_locally)
            {
                return self.schedule_soon(world, HostEvent::Complete(task, id, answer));
            }
            if matches!(effect, PeerEffect::Commit(_)) && self.skips_repair(task) {
                return self
                    .schedule_soon(world, HostEvent::Complete(task, id, applied_completion()));
            }
            let writes = matches!(effect, PeerEffect::Commit(_) | PeerEffect::StoreBlock { .. });
            if fault == PlantedFault::QuorumOfOne && writes {
                self.schedule_soon(world, HostEvent::Complete(task, id, applied_completion()));
            }
        }
        self.call_peer(world, task, id, to, effect, origin);
    }

    /// Whether [`PlantedFault::NoReadRepair`] suppresses this task's commit.
    fn skips_repair(&mut self, task: u64) -> bool {
        self.options.fault == Some(PlantedFault::NoReadRepair)
            && self.find_task(task).is_some_and(|running| running.method == super::Method::Read)
    }

    fn read(&mut self, world: &mut World, plan: &Read) -> Result<Answer, StoreError> {
        if self.options.fault == Some(PlantedFault::StaleReads) && world.rng.below(4) == 0 {
            let process = self.process();
            let fresh = process.db.snapshot()?;
            if let Some(old) = process.stale_snapshot.replace(fresh) {
                return answer_read(plan, &*old);
            }
        }
        let mut answer = self.process().db.read(|snapshot| answer_read(plan, snapshot))?;
        undo_faults::corrupt_answer(self.options.fault, plan, &mut answer);
        Ok(answer)
    }

    fn store_block(
        &mut self,
        world: &mut World,
        mut waiter: CommitWaiter,
        block: Payload,
        then: Batch,
    ) {
        let CommitWaiter { task, effect: id, .. } = waiter;
        let fault = self.options.fault;
        let pin = self.process().files.pin(block.hash());
        let then = then.with_stored_block(block.hash());
        if fault == Some(PlantedFault::EarlyBlockAck) {
            self.schedule_soon(world, HostEvent::Complete(task, id, applied_completion()));
        }
        if fault == Some(PlantedFault::RowsBeforeFile) {
            waiter.late_block = Some(block);
            return self.enqueue_batch(world, then, waiter);
        }
        if fault == Some(PlantedFault::NoBlockFetch)
            && self.find_task(task).is_some_and(|running| running.task.name() == Job::Fetch.name())
        {
            return self.enqueue_batch(world, then, waiter);
        }
        let process = self.process();
        process.block_queue.push((block, pin, then, waiter));
        if !std::mem::replace(&mut process.is_storing, true) {
            self.schedule_soon(world, HostEvent::StoreBlocks);
        }
    }

    /// The block threads: store all waiting blocks in one group.
    pub(super) fn store_queued_blocks(&mut self, world: &mut World) {
        let fault = self.options.fault;
        let deferred_max = match self.options.engine {
            // Full blocks stand for large ones, so that a run has both kinds.
            Engine::Redb => DEFERRED_BLOCK_MAX.min(self.options.config.block_size - 1),
            Engine::Map => 0,
        };
        let process = self.process();
        process.is_storing = false;
        let group = std::mem::take(&mut process.block_queue);
        let payloads: Vec<Payload> = group.iter().map(|(block, ..)| block.clone()).collect();
        let results = process.files.store_or_defer(&payloads, deferred_max);
        let count = results.len();
        world.trace.record(world.now, format_args!("{count} blocks stored"));
        for ((_, pin, then, mut waiter), result) in group.into_iter().zip(results) {
            match result {
                Ok(deferred) => {
                    waiter.deferred = deferred;
                    waiter._pin = (fault != Some(PlantedFault::NoBlockPin)).then_some(pin);
                    self.enqueue_batch(world, then, waiter);
                }
                Err(error) => {
                    self.process().node.record_failed_store();
                    let failed = Completion::Committed(Err(error));
                    self.schedule_soon(
                        world,
                        HostEvent::Complete(waiter.task, waiter.effect, failed),
                    );
                }
            }
        }
    }

    /// With [`PlantedFault::RowsBeforeFile`]: writes the file after its rows.
    pub(super) fn store_late(
        &mut self,
        world: &mut World,
        block: Payload,
        task: u64,
        id: EffectId,
        done: Completion,
    ) {
        for result in self.process().files.store(&[block]) {
            world.trace.record(world.now, format_args!("stored late: {result:?}"));
        }
        self.schedule_soon(world, HostEvent::Complete(task, id, done));
    }

    fn enqueue_batch(&mut self, world: &mut World, mut batch: Batch, waiter: CommitWaiter) {
        if let Some(fault) = self.options.fault {
            fault_injection::corrupt_batch(fault, &mut batch);
        }
        if let Err(error) = self.admit_batch(&batch) {
            self.process().node.record_failed_store();
            let refused = Completion::Committed(Err(error));
            return self
                .schedule_soon(world, HostEvent::Complete(waiter.task, waiter.effect, refused));
        }
        let process = self.process();
        let is_background = waiter.is_background;
        let block_bytes = waiter.deferred.as_ref().map_or(0, DeferredBlock::stored_len);
        let queued = QueuedBatch { batch, waiter, is_background, block_bytes };
        process.commit_queue.push(world.now, queued);
        if !std::mem::replace(&mut process.is_committing, true) {
            self.schedule_commit(world);
        }
    }

    fn schedule_commit(&self, world: &mut World) {
        let wait = world.random_delay() * self.slowdown + world.flush_time;
        self.schedule(world, wait, HostEvent::CommitBatches);
    }

    /// Fails the background batches that give up their wait for the writer.
    fn fail_abandoned_batches(&mut self, world: &mut World) {
        let Process { commit_queue, tasks, .. } = self.process();
        let is_abandoned = |waiter: &CommitWaiter| {
            let running = tasks.get(&waiter.task);
            running.is_none_or(|running| !running.task.is_waiting_for(waiter.effect))
        };
        for waiter in commit_queue.remove_abandoned(world.now, is_abandoned) {
            self.process().node.record_failed_store();
            let failed = Completion::Committed(Err(PeerError::Busy));
            self.schedule_soon(world, HostEvent::Complete(waiter.task, waiter.effect, failed));
        }
    }

    /// The writer: commits the next group of the waiting batches in one transaction.
    pub(super) fn commit_queued_batches(&mut self, world: &mut World) {
        self.fail_abandoned_batches(world);
        let process = self.process();
        let mut group = process.commit_queue.take_group(world.now, false);
        let waiters = group.waiters.iter();
        let blocks: Vec<_> = waiters.filter_map(|waiter| waiter.deferred.clone()).collect();
        // A simulated commit takes no time. Some count as slow, so that requests pass the jobs.
        let batch_time =
            Duration::from_millis(if world.stats.commits.is_multiple_of(3) { 100 } else { 1 });
        let mut now = world.now;
        for index in 0..group.batches.len() {
            now = now.after(batch_time);
            if group.timer.end_batch(now, index) {
                break;
            }
        }
        process.commit_queue.end_group(&mut group);
        let committed = process.db.commit_with_blocks(&group.batches, &blocks);
        world.stats.commits += 1;
        let count = group.batches.len();
        world.trace.record(world.now, format_args!("{count} batches committed"));
        if let Err(error) = &committed
            && self.options.has_failing_disks
            && !is_page_damage(error)
        {
            self.exit(world, &error.to_string());
        }
        if let Ok(outcomes) = &committed {
            world.last_copies.note_commit(&group.batches);
            let dropped = world.drop_check.note_commit(&group.batches, outcomes);
            world.removals.extend(dropped.into_iter().map(|removal| (self.number, removal)));
        }
        let are_replicated: Vec<bool> = group.batches.iter().map(Batch::is_replicated).collect();
        for (at, waiter) in group.waiters.into_iter().enumerate() {
            let outcome = match &committed {
                Ok(outcomes) => outcomes[at].clone(),
                Err(error) => Err(error.clone()),
            };
            if are_replicated[at] && !matches!(outcome, Ok(Outcome::Applied(_))) {
                self.process().node.record_failed_store();
            }
            let done = Completion::Committed(outcome.map_err(PeerError::Store));
            self.schedule_soon(
                world,
                match waiter.late_block {
                    Some(block) => HostEvent::StoreLate(block, waiter.task, waiter.effect, done),
                    None => HostEvent::Complete(waiter.task, waiter.effect, done),
                },
            );
        }
        let process = self.process();
        process.is_committing = !process.commit_queue.is_empty();
        if process.is_committing {
            self.schedule_commit(world);
        }
    }
}

/// A certificate authority that needs no challenge, and whose certificates last for a month.
fn simulate_authority(world: &mut World, command: &AcmeCommand) -> Result<AcmeReport, AcmeError> {
    match (command, &mut world.refused_orders) {
        (AcmeCommand::Register { .. }, _) => {
            Ok(AcmeReport::Registered(Account { url: "account".to_owned(), key: "key".to_owned() }))
        }
        (AcmeCommand::Deactivate { .. }, _) => Ok(AcmeReport::Done),
        (_, None) => Err(AcmeError::new(AcmeErrorKind::Unavailable, "no certificates")),
        (AcmeCommand::Order { .. }, Some(refusals @ 1..)) => {
            *refusals -= 1;
            Err(AcmeError::new(AcmeErrorKind::Refused, "cannot check the domain"))
        }
        (AcmeCommand::Order { name, .. }, Some(0)) => {
            let (url, authorization, finalize) = Default::default();
            let order = Order { name: name.clone(), url, authorization, finalize, challenge: None };
            Ok(AcmeReport::Ordered(order, None))
        }
        (AcmeCommand::Finish { .. }, Some(_)) => {
            world.issued_certificates += 1;
            let from = world.true_time();
            Ok(AcmeReport::Issued(Certificate {
                chain: world.issued_certificates.to_string(),
                key: "key".to_owned(),
                valid: Validity {
                    from,
                    until: from.after(std::time::Duration::from_hours(30 * 24)),
                },
                issuance: None,
            }))
        }
        (AcmeCommand::Revoke { .. }, Some(_)) => Ok(AcmeReport::Done),
        (AcmeCommand::RenewalInfo { .. }, Some(_)) => Ok(AcmeReport::RenewalInfo(None)),
    }
}

/// A webhook, which sometimes fails, also after it has received the event.
fn simulate_webhook(world: &mut World, document: &str) -> Result<u16, String> {
    let outcome = world.rng.below(8);
    if outcome == 0 {
        return Err("no connection".to_owned());
    }
    let id = document.split("\"x-amz-request-id\":\"").nth(1);
    let id = id.and_then(|rest| rest.split('"').next());
    world.webhook_events.extend(id.map(str::to_owned));
    Ok(if outcome == 1 { 500 } else { 204 })
}

fn applied_completion() -> Completion {
    Completion::Committed(Ok(Outcome::Applied(Applied::default())))
}

/// Whether a row counts this block now.
fn is_counted(db: &Database, hash: Hash) -> Result<bool, StoreError> {
    db.read(|rows| Ok(rows.get(Table::BlockCount, &key::block_count(hash))?.is_some()))
}
