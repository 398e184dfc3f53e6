//! Applies planted faults to effects and completions in the host.

use std::time::Duration;

use mews_core::{
    block::chore::{BlockChore, ChoreReport},
    effect::{Completion, Effect, LocalEffect, PeerEffect, PeerError},
    job::{Job, gc::pause::PauseRow},
    store::{
        Answer, Batch, COLLECTED_COUNT_KEY, Guard, Op, Outcome, Read, StoreError, Table,
        claim::ClaimReply,
        digest::{CompareQuery, CompareResult},
        filter::FilteredPage,
        kept,
    },
    table::{
        self, CounterRow,
        access::BucketRow,
        key,
        lock::Lock,
        names::MetaKey,
        object::{Content, ObjectRow},
        origin::{ORIGIN_KEY, OriginRow},
        upload::IntentRow,
    },
    time::{Stamp, Timestamp},
};
use redb::{Database, ReadableTable, TableDefinition};

use crate::{disk_image::DiskImage, fault::PlantedFault, guard_faults, host::Method};

/// Changes a batch before its commit, as required by the fault.
pub fn corrupt_batch(fault: PlantedFault, batch: &mut Batch) {
    match fault {
        PlantedFault::NoGuards => batch.guards.clear(),
        PlantedFault::LostBlockRefs => batch.ops.retain(|op| !is_merge_into(op, Table::BlockRef)),
        PlantedFault::LostTombstones => batch.ops.retain(|op| !is_tombstone(op)),
        PlantedFault::LostIntents => batch.ops.retain(|op| !is_intent(op)),
        PlantedFault::ShortPayloads => batch.ops.iter_mut().for_each(truncate_payload),
        // Items that hooks enqueue cannot be removed here, but those of handlers and jobs can.
        PlantedFault::LostQueueItems => batch.ops.retain(|op| !matches!(op, Op::Enqueue { .. })),
        PlantedFault::NoFencing => {
            disable_guards(batch, |guard| matches!(guard, Guard::Wanted { .. }))
        }
        PlantedFault::IgnoredSeal => {
            disable_guards(batch, |guard| matches!(guard, Guard::Unsealed { .. }))
        }
        PlantedFault::IgnoredPromises => disable_guards(batch, is_promise_guard),
        PlantedFault::LostClaims => forget_claims(batch),
        PlantedFault::SelfCopyWins => batch.ops.iter_mut().for_each(forget_base),
        PlantedFault::SelfCopyTagsWin => batch.ops.iter_mut().for_each(postdate_tags),
        PlantedFault::LostVersions => forget_versions(batch),
        PlantedFault::LostVersionDeletes => {
            batch.ops.retain(|op| !(is_tombstone(op) && is_version(op)));
        }
        PlantedFault::LostLocks => batch.ops.iter_mut().for_each(forget_lock),
        PlantedFault::NoKeptData => batch.ops.retain(|op| {
            !matches!(op, Op::Merge { table: Table::Meta, key, .. } if key == kept::SWITCH_KEY)
        }),
        PlantedFault::NoRestoration => batch.ops.retain(|op| {
            !matches!(op, Op::Merge { table: Table::Meta, key, .. } if key == MetaKey::RestorationDue.bytes())
        }),
        PlantedFault::ForgedOrigin => batch.ops.iter_mut().for_each(hide_foreign_rows),
        PlantedFault::NoPause => batch.ops.iter_mut().for_each(end_pause),
        PlantedFault::NoReshardFreeze => batch.ops.iter_mut().for_each(unfreeze_keys),
        PlantedFault::RevivedRows => disable_guards(batch, is_tombstone_gc_guard),
        PlantedFault::NoDatabaseSync
        | PlantedFault::NoJournalSync
        | PlantedFault::NoFileSync
        | PlantedFault::NoDirectorySync
        | PlantedFault::NoCheckpointSync
        | PlantedFault::NoBlockReplay
        | PlantedFault::EarlyCommitAck
        | PlantedFault::EarlyBlockAck
        | PlantedFault::RowsBeforeFile
        | PlantedFault::NoBlockPin
        | PlantedFault::NoBlockDelay
        | PlantedFault::StaleReads
        | PlantedFault::WrongCounters
        | PlantedFault::QuorumOfOne
        | PlantedFault::NoAntiEntropy
        | PlantedFault::EarlyTombstoneGc
        | PlantedFault::NoBlockFetch
        | PlantedFault::NoReadRepair
        | PlantedFault::ForgedLayout
        | PlantedFault::BlindOffload
        | PlantedFault::HiddenRecovery
        | PlantedFault::UnnoticedRestore
        | PlantedFault::RepeatedWrite
        | PlantedFault::ReplacedRowRead
        | PlantedFault::BlindOrphanGc
        | PlantedFault::BlindSearches
        | PlantedFault::KeptOldDrops
        | PlantedFault::BlindIntentDrop
        | PlantedFault::LocalProofsOnly
        | PlantedFault::NoHandOver
        | PlantedFault::AdoptedRecovery
        | PlantedFault::BlindBlockCopy
        | PlantedFault::UnverifiedPieces
        | PlantedFault::EarlyRelease
        | PlantedFault::EndlessHold
        | PlantedFault::IgnoredChecksums
        | PlantedFault::LostEvents
        | PlantedFault::ForgedLevel
        | PlantedFault::BlindPromotion
        | PlantedFault::HiddenIsolation
        | PlantedFault::ForgottenBan
        | PlantedFault::NoHearing
        | PlantedFault::TrustedCutOffRows
        | PlantedFault::AssumedCopies
        | PlantedFault::EmptySalvage
        | PlantedFault::UnverifiedSnapshot
        | PlantedFault::EndlessWait
        | PlantedFault::UncheckedCopy
        | PlantedFault::RemovedRottenRow
        | PlantedFault::ForgottenCopies
        | PlantedFault::IdleRemedy | PlantedFault::AssumedSurvival | PlantedFault::HiddenFullDisk | PlantedFault::UncheckedChange | PlantedFault::ForgottenRelay | PlantedFault::SilentLoss
        | PlantedFault::StaleSnapshot
        | PlantedFault::LateUndo
        | PlantedFault::ForgedAudience
| PlantedFault::StaleTrash
| PlantedFault::SilentGap
| PlantedFault::NeedlessGap
| PlantedFault::IgnoredUntil
| PlantedFault::IgnoredAsDeleted
| PlantedFault::SilentRotation
| PlantedFault::ShortSightedTrash
| PlantedFault::IgnoredOverwrite
| PlantedFault::RedatedDeletion
| PlantedFault::FloodedSnapshot
| PlantedFault::StubbornTrash
        | PlantedFault::HiddenTwinVersion
        | PlantedFault::HiddenUsedPart
        | PlantedFault::HiddenCompletion
        | PlantedFault::DeniedBlock
        | PlantedFault::AlwaysHealthy => {}
    }
}

fn end_pause(op: &mut Op) {
    if let Op::Merge { table: Table::Meta, key, value, .. } = op
        && key == MetaKey::ExpiryPause.bytes()
        && let Ok(mut row) = table::decode::<PauseRow>(Table::Meta, &*value)
    {
        row.cut_short();
        *value = table::encode(&row);
    }
}

fn hide_foreign_rows(op: &mut Op) {
    if let Op::Merge { table: Table::Meta, key, value, .. } = op
        && key == ORIGIN_KEY
        && let Ok(origin) = table::decode::<OriginRow>(Table::Meta, &*value)
    {
        *value = table::encode(&OriginRow { foreign_since: None, ..origin });
    }
}

/// The forged completion of an effect of the named task, on any node, if the fault requires one.
pub fn forge_completion(fault: PlantedFault, task: &str, effect: &Effect) -> Option<Completion> {
    if let Some(forged) = guard_faults::forge_answer(fault, task, effect) {
        return Some(forged);
    }
    if let (PlantedFault::BlindBlockCopy, "request", Effect::At(_, PeerEffect::Holds(blocks))) =
        (fault, task, effect)
    {
        return Some(Completion::Held(Ok(vec![true; blocks.len()])));
    }
    if let (
        PlantedFault::UncheckedCopy,
        Effect::Local(LocalEffect::Chore(BlockChore::Search { .. })),
    ) = (fault, effect)
    {
        return Some(Completion::Chore(Ok(ChoreReport::Files(Vec::new()))));
    }
    let Effect::At(_, PeerEffect::Read(read)) = effect else { return None };
    if fault == PlantedFault::BlindSearches
        && [Job::Repair.name(), Job::Orphans.name()].contains(&task)
    {
        return hide_claims(read).map(|answer| Completion::Read(Ok(answer)));
    }
    let hides_holds = (fault == PlantedFault::EarlyRelease && task == Job::Queue.name())
        || (fault == PlantedFault::EndlessHold && task == Job::Watch.name());
    if let Read::Scan { table: Table::Meta, from, .. } = read
        && hides_holds
        && from == key::SNAPSHOT_PREFIX
    {
        return Some(Completion::Read(Ok(Answer::Rows(Vec::new()))));
    }
    // Otherwise a tight disk would free the blocks of the endless hold.
    if let Read::Scan { table: Table::Queue, from, .. } = read
        && fault == PlantedFault::EndlessHold
        && *from >= key::queue_from(key::PARKED_FROM)
    {
        return Some(Completion::Read(Ok(Answer::Rows(Vec::new()))));
    }
    if fault != PlantedFault::BlindIntentDrop || task != Job::Intents.name() {
        return None;
    }
    let names_data = |table: &Table| matches!(table, Table::Object | Table::Part | Table::Manifest);
    let answer = if let Read::Get(keys) = read
        && keys.iter().all(|(table, _)| names_data(table))
    {
        Answer::Values(vec![None; keys.len()])
    } else if let Read::Scan { table, .. } = read
        && names_data(table)
    {
        Answer::Rows(Vec::new())
    } else if let Read::Filter(_) = read {
        Answer::Filtered(FilteredPage::default())
    } else {
        return None;
    };
    Some(Completion::Read(Ok(answer)))
}

/// An empty answer, if a search for unclaimed data uses this read to find the rows that claim some.
fn hide_claims(read: &Read) -> Option<Answer> {
    if let Read::Get(keys) = read
        && let [(Table::BlockCount, _), (Table::Meta, unlink), ..] = &keys[..]
        && unlink.starts_with(key::UNLINK_PREFIX)
    {
        return Some(Answer::Values(vec![None; keys.len()]));
    }
    if let Read::Get(keys) = read
        && let [(Table::Intent, _), (Table::BlockList, _), ..] = &keys[..]
    {
        return Some(Answer::Values(vec![None; keys.len()]));
    }
    if let Read::Filter(query) = read
        && query.from == key::position_range(key::position_of(&query.from)?).0
    {
        return Some(Answer::Filtered(FilteredPage::default()));
    }
    let Read::Scan { table, from, until, limit } = read else { return None };
    let position = key::position_of(from)?;
    let range = (from.clone(), until.clone());
    let owners = [Table::Claim, Table::Object, Table::Upload, Table::Part, Table::Manifest];
    let seeks_owners =
        owners.contains(table) && *limit > 1 && range == key::position_range(position);
    let seeks_list = *table == Table::BlockList
        && *limit == 1
        && key::data_of(from).is_some_and(|data| range == key::data_range(position, data));
    if seeks_owners || seeks_list { Some(Answer::Rows(Vec::new())) } else { None }
}

/// Changes a task's answer to its commit, as required by the fault.
pub(crate) fn corrupt_outcome(fault: PlantedFault, method: Method, completion: &mut Completion) {
    let is_read = method == Method::Read;
    let Completion::Committed(Ok(Outcome::Applied(applied))) = completion else { return };
    if (fault, method) == (PlantedFault::BlindPromotion, Method::Delete)
        && let Some(ClaimReply::Granted { proposal, .. }) = applied.claimed.as_deref_mut()
    {
        *proposal = None;
    }
    if fault == PlantedFault::RepeatedWrite && !is_read {
        applied.superseded.iter_mut().for_each(|row| row.stood = Some(false));
    }
    if fault == PlantedFault::ReplacedRowRead && is_read {
        applied.superseded_by = None;
        applied.superseded = Vec::new();
    }
}

/// The forged reply of a peer to a read of the named task, if the fault requires one. The last
/// argument performs the read on this node's own rows.
pub fn forge_peer_reply(
    fault: PlantedFault,
    task: &str,
    effect: &PeerEffect,
    read_locally: impl FnOnce(&Read) -> Result<Answer, StoreError>,
) -> Option<Completion> {
    if let (PlantedFault::BlindOffload, PeerEffect::Holds(blocks)) = (fault, effect) {
        return Some(Completion::Held(Ok(vec![true; blocks.len()])));
    }
    let PeerEffect::Read(read) = effect else { return None };
    let offloads = task == Job::Offload.name();
    let deletes = [Job::Queue, Job::Intents, Job::Uploads].iter().any(|job| task == job.name());
    let answer = match (fault, read) {
        (PlantedFault::NoHandOver, Read::Compare(CompareQuery::Positions(_))) if offloads => {
            read_locally(read)
        }
        (PlantedFault::NoHandOver, Read::Compare(CompareQuery::Same { rows, .. })) if offloads => {
            Ok(Answer::Compared(CompareResult::Flags(vec![true; rows.len()])))
        }
        (
            PlantedFault::LocalProofsOnly,
            Read::Get(_)
            | Read::Scan { .. }
            | Read::Filter(_)
            | Read::Object { .. }
            | Read::ObjectDigest(_),
        ) if deletes => read_locally(read),
        (PlantedFault::NoAntiEntropy, Read::Compare(CompareQuery::Positions(_))) => {
            read_locally(read)
        }
        (PlantedFault::EarlyTombstoneGc, Read::Compare(CompareQuery::Forgettable(tombstones))) => {
            Ok(Answer::Compared(CompareResult::Flags(vec![true; tombstones.len()])))
        }
        _ => return None,
    };
    Some(Completion::Read(answer.map_err(PeerError::Store)))
}

fn unfreeze_keys(op: &mut Op) {
    let Op::Merge { table: Table::Bucket, value, .. } = op else { return };
    let Ok(mut row) = table::decode::<BucketRow>(Table::Bucket, &*value) else { return };
    if let Some(reshard) = &mut row.reshard {
        reshard.frozen = reshard.moved.clone();
    }
    *value = table::encode(&row);
}

/// Disables these guards. They are replaced instead of removed, because a refused guard is
/// identified by its index.
fn disable_guards(batch: &mut Batch, is_target: impl Fn(&Guard) -> bool) {
    const ALWAYS_TRUE: Guard = Guard::Before { deadline: Timestamp(u64::MAX) };
    for guard in batch.guards.iter_mut().filter(|guard| is_target(guard)) {
        *guard = ALWAYS_TRUE;
    }
}

/// Whether this guard checks that a replica has collected no tombstones since.
pub(crate) fn is_tombstone_gc_guard(guard: &Guard) -> bool {
    matches!(guard, Guard::Unchanged { key, .. } | Guard::Absent { key, .. }
        if key == COLLECTED_COUNT_KEY)
}

fn is_promise_guard(guard: &Guard) -> bool {
    matches!(
        guard,
        Guard::Unchanged { table: Table::Ballot, .. } | Guard::Absent { table: Table::Ballot, .. }
    )
}

fn is_merge_into(op: &Op, into: Table) -> bool {
    matches!(op, Op::Merge { table, .. } if *table == into)
}

fn is_tombstone(op: &Op) -> bool {
    match op {
        Op::Merge { table: Table::Object, value, .. } => {
            let row = table::decode::<ObjectRow>(Table::Object, value);
            row.is_ok_and(|row| row.content == Content::Deleted)
        }
        Op::Merge { .. }
        | Op::Claim { .. }
        | Op::Remove { .. }
        | Op::Forget { .. }
        | Op::Correct(_)
        | Op::Collect { .. }
        | Op::Enqueue { .. }
        | Op::Reap { .. } => false,
    }
}

fn is_intent(op: &Op) -> bool {
    match op {
        Op::Merge { table: Table::Intent, value, .. } => {
            let row = table::decode::<IntentRow>(Table::Intent, value);
            row.is_ok_and(|row| matches!(row, IntentRow::Writing { .. }))
        }
        Op::Merge { .. }
        | Op::Claim { .. }
        | Op::Remove { .. }
        | Op::Forget { .. }
        | Op::Correct(_)
        | Op::Collect { .. }
        | Op::Enqueue { .. }
        | Op::Reap { .. } => false,
    }
}

fn truncate_payload(op: &mut Op) {
    if let Op::Merge { inline: Some(payload), .. } = op {
        payload.truncate(payload.len().saturating_sub(1));
    }
}

fn forget_claims(batch: &mut Batch) {
    let claimed = batch.ops.iter().filter_map(|op| {
        let Op::Claim { key, .. } = op else { return None };
        Some(Op::Remove { table: Table::Claim, key: key.clone() })
    });
    batch.ops = claimed.chain(batch.ops.iter().cloned()).collect();
}

/// Orders a copy of an object onto itself like an ordinary write.
fn forget_base(op: &mut Op) {
    if let Op::Merge { table: Table::Object, value, .. } = op
        && let Ok(row) = table::decode::<ObjectRow>(Table::Object, &*value)
    {
        *value = table::encode(&ObjectRow { copy_source: None, ..row });
    }
}

/// Makes the tags of a copy of an object onto itself later than concurrently set tags.
fn postdate_tags(op: &mut Op) {
    if let Op::Merge { table: Table::Object, value, .. } = op
        && let Ok(mut row) = table::decode::<ObjectRow>(Table::Object, &*value)
        && row.copy_source.is_some()
    {
        let later = row.version.stamp().wall().after(Duration::from_secs(1));
        row.attrs.tags.at = row.attrs.tags.at.max(Stamp::from_wall(later));
        *value = table::encode(&row);
    }
}

fn is_version(op: &Op) -> bool {
    matches!(op, Op::Merge { table: Table::Object, key, .. } if key::is_version(key))
}

fn forget_lock(op: &mut Op) {
    if let Op::Merge { table: Table::Object, value, .. } = op
        && let Ok(row) = table::decode::<ObjectRow>(Table::Object, &*value)
        && let Some(lock) = row.lock
    {
        let lock = Some(Lock { ballot: lock.ballot, ..Lock::default() });
        *value = table::encode(&ObjectRow { lock, ..row });
    }
}

fn forget_versions(batch: &mut Batch) {
    batch.ops.retain(|op| !is_version(op));
    for op in &mut batch.ops {
        if let Op::Merge { table: Table::Object, value, .. } = op
            && let Ok(row) = table::decode::<ObjectRow>(Table::Object, &*value)
        {
            *value = table::encode(&ObjectRow { slot: None, ..row });
        }
    }
}

/// Increments the object count of the first bucket with a counter, bypassing the store.
pub fn corrupt_counter(disk_image: &DiskImage) -> Result<(), String> {
    const COUNTER: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("counter");
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let database = Database::builder().create_with_backend(disk_image.open());
    let database = database.map_err(|error| text(&error))?;
    let transaction = database.begin_write().map_err(|error| text(&error))?;
    {
        let mut table = transaction.open_table(COUNTER).map_err(|error| text(&error))?;
        let first = table.first().map_err(|error| text(&error))?;
        let first = first.map(|(key, value)| (key.value().to_vec(), value.value().to_vec()));
        if let Some((key, value)) = first {
            let mut row: CounterRow =
                table::decode(Table::Counter, &value).map_err(|error| text(&error))?;
            row.objects += 1;
            let value = table::encode(&row);
            table.insert(&key[..], &value[..]).map_err(|error| text(&error))?;
        }
    }
    transaction.commit().map_err(|error| text(&error))
}
