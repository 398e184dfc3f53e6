//! The queues of events, one for each webhook. An event is queued in the transaction that writes
//! the object's row.

use serde::{Deserialize, Serialize};

use super::{Snapshot, StoreError, Table, apply::BatchApplier, read::read_count};
use crate::table::{
    self,
    event::{DeliveredRow, EventRow},
    key,
    names::MetaPrefix,
};

/// Events that wait for a webhook on one node at most: usually 60 MB in the database, and 250 MB
/// with the longest keys. In the format of MinIO, the metadata of their objects adds to that.
///
/// A webhook that is down must neither fill the disk nor stop writes, so later events are dropped.
pub const QUEUE_MAX: u64 = 100_000;

/// The value of a row in [`Table::Meta`], keyed by [`queue_key`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRow {
    /// Rows in [`Table::Event`].
    #[serde(rename = "n")]
    pub waiting: u64,
    /// Events that found the queue full, ever.
    #[serde(rename = "d")]
    pub dropped: u64,
}

crate::impl_decode!(QueueRow);

pub fn queue_key(webhook: &str) -> Vec<u8> {
    [MetaPrefix::EventQueue.bytes(), webhook.as_bytes()].concat()
}

fn update_queue_counts(
    applier: &mut BatchApplier<'_>,
    event_key: &[u8],
    change: impl FnOnce(&mut QueueRow) -> bool,
) -> Result<bool, StoreError> {
    let webhook = key::webhook_of(event_key).ok_or_else(|| StoreError::Damaged {
        table: Table::Event,
        reason: format!("malformed key {}", hex::encode(event_key)),
    })?;
    let row_key = queue_key(webhook);
    let mut row = match read_count(applier.writer, Table::Meta, &row_key)? {
        Some(row) => row,
        None => QueueRow { waiting: count_events(applier.writer, webhook)?, dropped: 0 },
    };
    let accepted = change(&mut row);
    applier.writer.put(Table::Meta, &row_key, &table::encode(&row))?;
    Ok(accepted)
}

/// Replaces a damaged count.
fn count_events(snapshot: &dyn Snapshot, webhook: &str) -> Result<u64, StoreError> {
    let (from, until) = key::webhook_range(webhook);
    let mut count = 0;
    let mut cursor = snapshot.cursor(Table::Event, &from, until.as_deref())?;
    while cursor.advance()? {
        count += 1;
    }
    Ok(count)
}

/// Queues an event, unless it is queued or delivered already.
pub(super) fn enqueue_event(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    value: &[u8],
) -> Result<(), StoreError> {
    let event: EventRow = table::decode(Table::Event, value)?;
    if applier.writer.get(Table::Delivered, row_key)?.is_some()
        || applier.writer.get(Table::Event, row_key)?.is_some()
    {
        return Ok(());
    }
    let accepted = update_queue_counts(applier, row_key, |queue| {
        let has_room = queue.waiting < QUEUE_MAX;
        queue.waiting += u64::from(has_room);
        queue.dropped += u64::from(!has_room);
        has_room
    })?;
    if !accepted {
        return Ok(());
    }
    let event = EventRow { arrived_at: Some(event.arrived_at.unwrap_or(applier.at)), ..event };
    applier.writer.put(Table::Event, row_key, &table::encode(&event))
}

/// Ends an event that was delivered. The write itself may reach this replica later, so the delivery
/// is remembered.
pub(super) fn mark_delivered(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
) -> Result<(), StoreError> {
    on_event_removed(applier, row_key)?;
    applier.writer.delete(Table::Event, row_key)?;
    let row = DeliveredRow { at: applier.at };
    applier.writer.put(Table::Delivered, row_key, &table::encode(&row))
}

/// Decrements the queue's length. Runs before an event is removed.
pub(super) fn on_event_removed(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
) -> Result<(), StoreError> {
    if applier.writer.get(Table::Event, row_key)?.is_none() {
        return Ok(());
    }
    update_queue_counts(applier, row_key, |queue| {
        queue.waiting = queue.waiting.saturating_sub(1);
        true
    })
    .map(drop)
}
