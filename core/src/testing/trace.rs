//! Effects as short lines of text.

use crate::{
    effect::{ClientEffect, Effect, LocalEffect, PeerEffect, ResponseBody},
    store::{Batch, Guard, Op, Read, Table},
    table::{self, queue::QueueItem, upload::IntentRow},
};

#[allow(clippy::wildcard_enum_match_arm, reason = "the name suffices for the others")]
pub(super) fn describe(effect: &Effect) -> String {
    match effect {
        Effect::At(_, PeerEffect::Read(read)) => format!("Read {}", describe_read(read)),
        Effect::At(_, PeerEffect::ReadSnapshot { read, .. }) => {
            format!("ReadSnapshot {}", describe_read(read))
        }
        Effect::At(_, PeerEffect::Commit(batch)) => format!("Commit{}", describe_batch(batch)),
        Effect::At(_, PeerEffect::StoreBlock { block, then }) => {
            format!("StoreBlock {} B{}", block.len(), describe_batch(then))
        }
        Effect::At(_, PeerEffect::Holds(blocks)) => format!("Holds {blocks:?}"),
        Effect::Local(LocalEffect::Chore(chore)) => format!("Chore {chore:?}"),
        Effect::Local(LocalEffect::Snapshot(shot)) => format!("Snapshot {shot:?}"),
        Effect::Local(LocalEffect::Acme(command)) => format!("Acme {command:?}"),
        Effect::Local(LocalEffect::Control(command)) => format!("Control {command:?}"),
        Effect::At(_, PeerEffect::Ask(call)) => format!("Ask {}", call.call),
        Effect::Local(LocalEffect::Alert(_)) => "Alert".to_owned(),
        Effect::Local(LocalEffect::InitializeDisk(path)) => format!("InitializeDisk {path}"),
        Effect::Local(LocalEffect::Notify { webhook, .. }) => format!("Notify {webhook}"),
        Effect::Client(ClientEffect::Respond { head, body }) => {
            let body = match body {
                ResponseBody::Empty => "empty",
                ResponseBody::Full(_) => "full",
                ResponseBody::Stream => "stream",
                ResponseBody::Unsized => "unsized",
            };
            format!("Respond {} {body}", head.status)
        }
        Effect::Client(ClientEffect::Send(bytes)) => format!("Send {} B", bytes.len()),
        other => other.name().to_owned(),
    }
}

fn describe_read(read: &Read) -> String {
    match read {
        Read::Get(keys) => {
            let tables: Vec<_> = keys.iter().map(|(table, _)| table.name()).collect();
            tables.join(" ")
        }
        Read::Object { payload: true, .. } => "object and payload".to_owned(),
        Read::Object { payload: false, .. } => "object".to_owned(),
        Read::ObjectDigest(_) => "object digest".to_owned(),
        Read::Scan { table, .. } => format!("scan {}", table.name()),
        Read::Count(tables) => format!("count {} tables", tables.len()),
        Read::List(list) => format!("list {}", list.table.name()),
        Read::ListDigest(list) => format!("list {} digest", list.table.name()),
        Read::Filter(query) => format!("filter {}", query.table.name()),
        Read::Trash(_) => "trash".to_owned(),
        Read::Recount(_) => "recount".to_owned(),
        Read::Compare(_) => "compare".to_owned(),
    }
}

fn describe_batch(batch: &Batch) -> String {
    let ops: Vec<_> = batch.ops.iter().map(describe_op).collect();
    let guards: Vec<_> = batch.guards.iter().map(describe_guard).collect();
    let guards =
        if guards.is_empty() { String::new() } else { format!(" if {}", guards.join(", ")) };
    format!(": {}{guards}", ops.join(", "))
}

fn describe_op(op: &Op) -> String {
    match op {
        Op::Merge { table: Table::Intent, value, .. } => {
            match table::decode::<IntentRow>(Table::Intent, value) {
                Ok(IntentRow::Writing { .. }) => "intent writing".to_owned(),
                Ok(IntentRow::Abandoned) => "intent abandoned".to_owned(),
                Ok(IntentRow::Done) => "intent done".to_owned(),
                Ok(IntentRow::Dropped) => "intent dropped".to_owned(),
                Err(error) => error.to_string(),
            }
        }
        Op::Merge { table, inline: Some(bytes), .. } => {
            format!("{} and {} B", table.name(), bytes.len())
        }
        Op::Merge { table, .. } => table.name().to_owned(),
        Op::Remove { table, .. } => format!("remove {}", table.name()),
        Op::Correct(_) => "correct a count".to_owned(),
        Op::Forget { table, .. } => format!("forget {}", table.name()),
        Op::Collect { table, .. } => format!("collect {}", table.name()),
        Op::Enqueue { job, .. } => match job {
            QueueItem::DropData { .. } => "queue DropData".to_owned(),
            QueueItem::DropUpload { .. } => "queue DropUpload".to_owned(),
            QueueItem::DropPart { .. } => "queue DropPart".to_owned(),
            QueueItem::TidyUpload { .. } => "queue TidyUpload".to_owned(),
            QueueItem::Promote { .. } => "queue Promote".to_owned(),
            QueueItem::Collect { .. } => "queue Collect".to_owned(),
            QueueItem::Reap { .. } => "queue Reap".to_owned(),
            QueueItem::Follow { .. } => "queue Follow".to_owned(),
            QueueItem::Fetch { .. } => "queue Fetch".to_owned(),
        },
        Op::Reap { .. } => "reap".to_owned(),
        Op::Claim { proposal: None, .. } => "claim".to_owned(),
        Op::Claim { .. } => "propose".to_owned(),
    }
}

fn describe_guard(guard: &Guard) -> String {
    match guard {
        Guard::Absent { table, .. } => format!("{} absent", table.name()),
        Guard::Live { table, .. } => format!("{} live", table.name()),
        Guard::NotDeleted { table, .. } => format!("{} not deleted", table.name()),
        Guard::Before { .. } => "in time".to_owned(),
        Guard::Unchanged { table, .. } => format!("{} unchanged", table.name()),
        Guard::Empty { .. } => "bucket empty".to_owned(),
        Guard::Unsealed { .. } => "bucket unsealed".to_owned(),
        Guard::Newest { .. } => "newest".to_owned(),
        Guard::After { .. } => "no longer locked".to_owned(),
        Guard::Rules { .. } => "same rules".to_owned(),
        Guard::Wanted { .. } => "data wanted".to_owned(),
        Guard::Uncopied { .. } => "not copied yet".to_owned(),
        Guard::Held { .. } => "block held".to_owned(),
    }
}
