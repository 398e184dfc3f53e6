//! The hooks that fill the trash. They decide from the database and the batch alone, because the
//! journal replays them.

use std::time::Duration;

use mews_base::{id::BucketId, time::Timestamp};

use super::{
    ADDED_KEY, Successor, TrashSwitch,
    entry::{self, ObjectBody, Owner},
    query::date_row,
    read_switch, weigh,
};
use crate::{
    StoreError, Stored, Table, Writer,
    apply::BatchApplier,
    hook::short_key_error,
    read::parse_position,
    table::{
        self,
        access::BucketRow,
        key,
        merge::Merged,
        object::{Content, ObjectRow},
        upload::ManifestRow,
    },
};

/// A block list has only the time at which its upload began. No batch may name data that is older
/// than this.
const WRITING_TIME_MAX: Duration = Duration::from_hours(2 * 24);

/// This part of the budget is closed to buckets with a gap, so that a flood leaves room for the
/// other buckets.
const RESERVED_DIVISOR: u64 = 8;

/// That part is never larger, so that the job begins to evict well before the hooks refuse an
/// entry.
const RESERVED_MAX: u64 = 16 << 20;

/// The payload for the entry of an inline object.
#[derive(Clone, Copy)]
pub(crate) enum Payload<'a> {
    /// The version lives on, so its entry needs no payload.
    Live,
    /// The payload is about to be dropped. Unless it came with the batch, it is in its table.
    Dropped(Option<&'a [u8]>),
}

/// A trash that is switched on, for one entry.
struct Trash<'a> {
    writer: &'a mut dyn Writer,
    now: Timestamp,
    switch: TrashSwitch,
    added: u64,
    is_bypassed: bool,
}

impl<'a> Trash<'a> {
    fn open(applier: &'a mut BatchApplier<'_>) -> Result<Option<Self>, StoreError> {
        let Some((switch, added)) = read_switch(&*applier.writer)? else { return Ok(None) };
        let is_bypassed = applier.bypasses_trash;
        Ok(Some(Self { writer: &mut *applier.writer, now: applier.at, switch, added, is_bypassed }))
    }

    /// A snapshot from the future shows that a clock is wrong, and excuses nothing.
    fn is_in_snapshot(&self, written_at: Timestamp) -> bool {
        written_at < self.switch.keeps_from && self.switch.keeps_from <= self.now
    }

    /// Stores an entry, or records a gap for its bucket if the trash has no room or is bypassed.
    ///
    /// Block lists and manifests belong to no bucket, so they leave no gap, and the undo reports
    /// their object instead. They are stored even during a bypass, because they are dropped minutes
    /// after their objects, whose entries would be useless without them.
    fn add_entry(self, entry_key: &[u8], date: Timestamp, value: &[u8]) -> Result<(), StoreError> {
        let added = self.added.saturating_add(weigh(entry_key, value));
        let weight = self.switch.estimate_weight(added);
        let budget = self.switch.budget;
        let is_refused = self.is_bypassed || weight > budget;
        if (is_refused || weight > budget - (budget / RESERVED_DIVISOR).min(RESERVED_MAX))
            && let Some(Owner::Bucket(bucket)) = entry::parse_owner(entry_key)
        {
            let gap = self.writer.get(Table::Meta, &entry::gap_key(bucket))?;
            if gap.is_some() || is_refused {
                return self.extend_gap(bucket, gap.as_ref(), date);
            }
        }
        if weight > budget {
            return Ok(());
        }
        self.writer.put(Table::Meta, entry_key, value)?;
        self.writer.put(Table::Meta, ADDED_KEY, &table::encode(&added))
    }

    fn extend_gap(
        self,
        bucket: BucketId,
        gap: Option<&Stored>,
        date: Timestamp,
    ) -> Result<(), StoreError> {
        if gap.and_then(entry::split_date).is_some_and(|(until, _)| date <= until) {
            return Ok(());
        }
        self.writer.put(Table::Meta, &entry::gap_key(bucket), &entry::join_date(date, &[]))
    }

    /// See [`Successor::access_sum`].
    fn read_access_sum(&self, row_key: &[u8], row: &ObjectRow) -> Result<Option<u64>, StoreError> {
        if row.content.meta().is_none() || self.is_in_snapshot(row.changed_at().wall()) {
            return Ok(None);
        }
        let id = key::bucket_of(row_key).ok_or_else(|| short_key_error(Table::Object, row_key))?;
        let stored = self.writer.get(Table::Bucket, &id.0)?;
        // The trash must not fail a write. Without the sum, the object counts as private.
        let bucket = stored.and_then(|it| table::decode::<BucketRow>(Table::Bucket, &it).ok());
        Ok(bucket.as_ref().map(BucketRow::sum_access_stamps))
    }

    fn add_row(self, table: Table, row_key: &[u8], row: &[u8]) -> Result<(), StoreError> {
        let prefix = entry::table_prefix(table).expect("only tables of the trash have this hook");
        let date = self.now;
        self.add_entry(&[&prefix, row_key].concat(), date, &entry::join_date(date, row))
    }

    fn add_object(
        self,
        row_key: &[u8],
        row: &ObjectRow,
        successor: Option<Successor>,
        payload: Payload<'_>,
    ) -> Result<(), StoreError> {
        if self.is_in_snapshot(row.changed_at().wall()) {
            return Ok(());
        }
        let stored;
        let payload = match payload {
            Payload::Dropped(Some(bytes)) => bytes,
            Payload::Dropped(None) if matches!(row.content, Content::Inline(_)) => {
                let position = parse_position(Table::Object, row_key)?;
                stored = self.writer.get(Table::Inline, &key::inline(position, row.version))?;
                // The row is worth keeping without its payload, which another replica may have.
                stored.as_ref().map_or_default(Stored::as_wire)
            }
            Payload::Dropped(None) | Payload::Live => &[],
        };
        let entry_key = entry::object_key(row_key, row, !payload.is_empty())
            .ok_or_else(|| short_key_error(Table::Object, row_key))?;
        // By a clock that is behind, the entry would expire early.
        let date = self.now.max(successor.map_or(date_row(row), |successor| successor.at));
        let value = ObjectBody { successor, row: &table::encode(row), payload }.encode(date);
        self.add_entry(&entry_key, date, &value)
    }
}

/// Runs when a row was replaced or has lost on arrival, and before its payload is dropped.
pub(crate) fn keep_loser(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    loser: &ObjectRow,
    winner: &ObjectRow,
    payload: Payload<'_>,
) -> Result<(), StoreError> {
    let is_rewritten = loser.version == winner.version && loser.content == winner.content;
    // Such a tombstone has deleted nothing.
    let has_lost_to_lock =
        key::is_version(row_key) && loser.content == Content::Deleted && winner.lock.is_some();
    if is_rewritten || has_lost_to_lock {
        return Ok(());
    }
    let Some(trash) = Trash::open(applier)? else { return Ok(()) };
    let successor = Successor {
        at: date_row(winner),
        is_deletion: winner.content.meta().is_none(),
        access_sum: trash.read_access_sum(row_key, loser)?,
    };
    trash.add_object(row_key, loser, Some(successor), payload)
}

/// Runs after a merge. An undo restores the tags and the ACL from before its time, and these change
/// without a new version.
pub(crate) fn keep_former_attrs(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    before: &ObjectRow,
    after: &ObjectRow,
) -> Result<(), StoreError> {
    if before.version != after.version || before.attrs == after.attrs {
        return Ok(());
    }
    let Some(trash) = Trash::open(applier)? else { return Ok(()) };
    trash.add_object(row_key, before, None, Payload::Live)
}

/// Runs when the tombstone of an object or a version is collected.
pub(crate) fn keep_tombstone(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    tombstone: &[u8],
) -> Result<(), StoreError> {
    let Some(trash) = Trash::open(applier)? else { return Ok(()) };
    trash.add_object(row_key, &table::decode(Table::Object, tombstone)?, None, Payload::Live)
}

/// Runs before a row of a block list, a page of a manifest or a setting of a deleted bucket is
/// removed.
pub(crate) fn keep_row(
    applier: &mut BatchApplier<'_>,
    table: Table,
    row_key: &[u8],
) -> Result<(), StoreError> {
    let Some(trash) = Trash::open(applier)? else { return Ok(()) };
    let Some(Stored::Sound(row)) = trash.writer.get(table, row_key)? else { return Ok(()) };
    if find_latest_write(table, row_key, &row).is_some_and(|at| trash.is_in_snapshot(at)) {
        return Ok(());
    }
    trash.add_row(table, row_key, &row)
}

/// The latest time at which a row can have been written, if the row shows one.
fn find_latest_write(table: Table, row_key: &[u8], row: &[u8]) -> Option<Timestamp> {
    if table == Table::BlockList {
        Some(key::data_of(row_key)?.stamp().wall().after(WRITING_TIME_MAX))
    } else if table == Table::Manifest {
        // The version of a conditional write may have an earlier time than the write.
        let completion = table::decode::<ManifestRow>(table, row).ok()?.completion?;
        Some(completion.stamp().wall().after(WRITING_TIME_MAX))
    } else {
        None
    }
}

/// Runs after the row of a bucket was merged. A deletion clears most of its settings.
pub(crate) fn keep_deleted_bucket(
    applier: &mut BatchApplier<'_>,
    row_key: &[u8],
    merged: &Merged<BucketRow>,
) -> Result<(), StoreError> {
    let Some(before) = &merged.before else { return Ok(()) };
    if before.deleted || !merged.after.deleted {
        return Ok(());
    }
    let Some(trash) = Trash::open(applier)? else { return Ok(()) };
    trash.add_row(Table::Bucket, row_key, &table::encode(before))
}
