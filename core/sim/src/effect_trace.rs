//! Hashes and describes effects and completions for the trace.

use mews_core::{
    effect::{ClientEffect, Completion, Effect, LocalEffect, PeerEffect},
    id::VersionId,
    store::{Answer, Batch, Op, Outcome, Read, Table},
    table::{self, upload::IntentRow},
};

/// A number that distinguishes an effect from others, cheaper than a description.
pub fn hash_effect(effect: &Effect) -> u64 {
    match effect {
        Effect::At(_, PeerEffect::Read(read) | PeerEffect::ReadSnapshot { read, .. }) => match read
        {
            Read::Get(keys) => hash_rows(keys.iter().map(|(_, key)| (&key[..], &[][..]))),
            Read::Object { key, .. } | Read::ObjectDigest(key) => {
                hash_rows([(&key[..], &[][..])].into_iter())
            }
            Read::Scan { from, limit, .. } => {
                hash_rows([(&from[..], &limit.to_le_bytes()[..])].into_iter())
            }
            // The hash of the completion already distinguishes these reads.
            Read::Count(_)
            | Read::List(_)
            | Read::ListDigest(_)
            | Read::Compare(_)
            | Read::Filter(_)
            | Read::Recount(_)
            | Read::Trash(_) => 1,
        },
        Effect::At(_, PeerEffect::Commit(batch)) => hash_batch(batch),
        Effect::At(_, PeerEffect::StoreBlock { block, then }) => {
            hash_batch(then) ^ u64::from(block.len())
        }
        Effect::Client(ClientEffect::Send(bytes)) => bytes.len() as u64,
        Effect::At(_, PeerEffect::LoadBlock { hash, .. }) => {
            u64::from(hash.0[0]) << 8 | u64::from(hash.0[1])
        }
        Effect::At(_, PeerEffect::LoadPieces { range, .. }) => {
            u64::from(range.offset()) << 32 | u64::from(range.count_bytes())
        }
        Effect::Client(ClientEffect::AskShare) => 16,
        Effect::At(_, PeerEffect::Holds(blocks)) => blocks.len() as u64,
        Effect::Local(LocalEffect::Chore(_)) => 2,
        Effect::Local(LocalEffect::Snapshot(_)) => 9,
        Effect::Local(LocalEffect::Acme(_)) => 12,
        Effect::Local(LocalEffect::Control(_)) => 7,
        Effect::Waited(_) | Effect::Record(_) | Effect::Local(LocalEffect::SearchHistory(_)) => 10,
        Effect::Local(LocalEffect::Alert(_)) => 13,
        Effect::Local(LocalEffect::InitializeDisk(_)) => 14,
        Effect::Local(LocalEffect::Notify { document, .. }) => 12 ^ (document.len() as u64) << 8,
        Effect::At(_, PeerEffect::Ask(call)) => 8 ^ (call.parameters.len() as u64) << 8,
        Effect::Client(ClientEffect::Reserve { bytes, .. }) => 11 ^ u64::from(*bytes) << 8,
        Effect::Lease(request) => 15 ^ u64::from(request.bytes) << 8,
        Effect::Client(ClientEffect::Open(_)) => 3,
        Effect::Client(ClientEffect::Pull { .. }) => 4,
        Effect::Client(ClientEffect::Collect { .. }) => 5,
        Effect::Client(ClientEffect::Respond { .. }) => 6,
        Effect::Cancel(id) => id.0,
    }
}

/// As [`hash_effect`], for an answer.
pub fn hash_completion(completion: &Completion) -> u64 {
    #[allow(clippy::wildcard_enum_match_arm, reason = "small answers show in what comes of them")]
    match completion {
        Completion::Read(Ok(Answer::Rows(rows))) => {
            hash_rows(rows.iter().map(|(key, value)| (&key[..], value.as_wire())))
        }
        Completion::Read(Ok(Answer::Values(values))) => hash_rows(
            values.iter().map(|value| (value.as_ref().map_or(&[][..], |it| it.as_wire()), &[][..])),
        ),
        Completion::Read(Ok(Answer::Object(object))) => {
            let rows = object.iter();
            hash_rows(
                rows.map(|found| (&found.row[..], found.inline.as_deref().unwrap_or_default())),
            )
        }
        Completion::Read(Err(_)) => 1,
        Completion::Committed(Ok(Outcome::Applied(applied))) => {
            2 + applied.superseded_by.map_or(0, |stamp| stamp.0)
        }
        Completion::Committed(Ok(Outcome::Refused { guard })) => 3 + *guard as u64,
        Completion::Committed(Err(_)) => 4,
        Completion::Loaded(Ok(block)) => u64::from(block.len()),
        Completion::Loaded(Err(_)) => 5,
        _ => 6,
    }
}

fn hash_rows<'a>(rows: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> u64 {
    let mut eight = [0; 8];
    eight.copy_from_slice(&build_row_hasher(rows).finalize().as_bytes()[..8]);
    u64::from_le_bytes(eight)
}

fn hash_batch(batch: &Batch) -> u64 {
    hash_rows(list_batch_rows(batch))
}

/// A short description of an effect, with a digest of its contents.
#[allow(clippy::wildcard_enum_match_arm, reason = "the others are small")]
pub fn describe_effect(effect: &Effect) -> String {
    match effect {
        Effect::At(_, PeerEffect::Read(read)) => {
            format!("Read {} {}", digest_debug(read), truncate_text(&format!("{read:?}")))
        }
        Effect::At(_, PeerEffect::Commit(batch)) => {
            format!("Commit {} {}", digest_batch(batch), describe_ops(batch))
        }
        Effect::At(_, PeerEffect::StoreBlock { block, then }) => {
            format!("StoreBlock {} {block:?} then {}", digest_batch(then), describe_ops(then))
        }
        Effect::Client(ClientEffect::Send(bytes)) => {
            format!("Send {} B {}", bytes.len(), format_short_hash(&blake3::hash(bytes)))
        }
        other => {
            let text = format!("{other:?}");
            format!("{} {} {}", other.name(), digest_debug(&text), truncate_text(&text))
        }
    }
}

/// A short description of an answer, with a digest of its contents.
pub fn describe_completion(completion: &Completion) -> String {
    match completion {
        Completion::Read(Ok(Answer::Rows(rows))) => {
            let digest = digest_rows(rows.iter().map(|(key, value)| (&key[..], value.as_wire())));
            format!("→ {} rows {digest}", rows.len())
        }
        other @ (Completion::Read(_)
        | Completion::Committed(_)
        | Completion::Loaded(_)
        | Completion::LoadedRange(_)
        | Completion::Share(_)
        | Completion::Held(_)
        | Completion::Chore(_)
        | Completion::Snapshots(_)
        | Completion::Acme(_)
        | Completion::Control(_)
        | Completion::Asked(_)
        | Completion::Notified(_)
        | Completion::Alerted(_)
        | Completion::Searched(_)
        | Completion::Initialized(_)
        | Completion::Pulled(_)
        | Completion::Collected(_)
        | Completion::Reserved(_)
        | Completion::Leased(_)
        | Completion::Sent(_)) => {
            let text = format!("{other:?}");
            format!("→ {} {}", digest_debug(&text), truncate_text(&text))
        }
    }
}

fn digest_debug(what: &dyn std::fmt::Debug) -> String {
    format_short_hash(&blake3::hash(format!("{what:?}").as_bytes()))
}

fn format_short_hash(hash: &blake3::Hash) -> String {
    hex::encode(&hash.as_bytes()[..4])
}

/// As [`digest_debug`], without formatting every byte first, because rows are most of a run's
/// output.
fn digest_rows<'a>(rows: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> String {
    format_short_hash(&build_row_hasher(rows).finalize())
}

fn build_row_hasher<'a>(rows: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> blake3::Hasher {
    let mut hasher = blake3::Hasher::new();
    for (key, value) in rows {
        hasher.update(&(key.len() as u64).to_le_bytes()).update(key);
        hasher.update(&(value.len() as u64).to_le_bytes()).update(value);
    }
    hasher
}

fn list_batch_rows(batch: &Batch) -> impl Iterator<Item = (&[u8], &[u8])> {
    batch.ops.iter().map(|op| match op {
        Op::Merge { key, value, .. } => (&key[..], &value[..]),
        Op::Correct(_) => (&[][..], &[][..]),
        Op::Remove { key, .. } | Op::Forget { key, .. } => (&key[..], &[][..]),
        Op::Claim { key, ballot, .. } => (&key[..], &ballot.0[..]),
        Op::Collect { key, value, .. } => (&key[..], &value[..]),
        Op::Enqueue { .. } => (&[][..], &[][..]),
        Op::Reap { block } => (&block.0[..], &[][..]),
    })
}

fn digest_batch(batch: &Batch) -> String {
    digest_rows(list_batch_rows(batch))
}

/// The start of a text: enough to identify it.
fn truncate_text(text: &str) -> &str {
    const CHARS_MAX: usize = 100;
    match text.char_indices().nth(CHARS_MAX) {
        Some((at, _)) => &text[..at],
        None => text,
    }
}

fn describe_ops(batch: &Batch) -> String {
    let name = |op: &Op| match op {
        Op::Merge { table, key, value, .. } => {
            format!(
                "+{}{}{}",
                table.name(),
                describe_data_key(*table, key),
                describe_intent(*table, value)
            )
        }
        Op::Remove { table, .. } => format!("-{}", table.name()),
        Op::Forget { table, .. } => format!("forget {}", table.name()),
        Op::Correct(correction) => format!("{correction:?}"),
        Op::Collect { table, .. } => format!("collect {}", table.name()),
        Op::Enqueue { job, .. } => truncate_text(&format!("{job:?}")).to_owned(),
        Op::Reap { block } => format!("reap {block:?}"),
        Op::Claim { ballot, proposal: None, .. } => format!("claim {ballot}"),
        Op::Claim { ballot, .. } => format!("propose {ballot}"),
    };
    let ops: Vec<String> = batch.ops.iter().take(8).map(name).collect();
    let guards = if batch.guards.is_empty() { "" } else { " guarded" };
    format!("[{}]{guards}", ops.join(", "))
}

/// The data or upload that a row belongs to, and the place in it.
fn describe_data_key(table: Table, key: &[u8]) -> String {
    // Position and id, then the place. In a reference, the block comes first.
    let (begin, end) = if table == Table::BlockRef {
        (32, 48)
    } else if matches!(table, Table::BlockList | Table::Intent | Table::Part | Table::Manifest) {
        (2, 18)
    } else {
        return String::new();
    };
    let id = key.get(begin..end).and_then(VersionId::from_slice).unwrap_or_default();
    format!("({id:?} {})", hex::encode(key.get(end..).unwrap_or_default()))
}

/// The state in an intent's row.
fn describe_intent(table: Table, value: &[u8]) -> String {
    if table != Table::Intent {
        return String::new();
    }
    match table::decode::<IntentRow>(table, value) {
        Ok(row) => format!("={row:?}"),
        Err(error) => format!("={error}"),
    }
}
