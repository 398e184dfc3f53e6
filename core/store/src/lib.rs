//! Local metadata: the transaction body, the reads and the table engine.
//!
//! [`apply_batch`](apply::apply_batch) is the *transaction body*: a synchronous pure function over
//! [`Writer`] that makes all changes of one [`Batch`], with hooks, counters and queues. The
//! *commit* is an effect. The shell collects the batches that arrive during a sync, applies them in
//! one transaction, commits durably once, and then completes the waiters. Reads
//! ([`answer_read`](read::answer_read)) run on snapshots and never wait for the writer.

#![forbid(unsafe_code)]
// Tests may match one variant and ignore all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

mod answer;
pub mod apply;
mod batch;
pub mod block;
pub mod claim;
pub mod copy;
mod counters;
mod counts;
mod damaged_rows;
pub mod digest;
pub mod events;
pub mod filter;
pub mod group;
mod guard;
mod hook;
pub mod journal;
pub mod kept;
pub mod key_use;
mod list;
pub mod map;
pub mod read;
pub mod recent;
pub mod recount;
pub mod redb;
pub mod replaced;
pub mod reserve;
mod reshard;
pub mod row_limit;
mod serial;
pub mod snapshots;
mod stored;
pub mod table;
pub mod tombstone;
pub mod trash;
mod versions;
pub mod weight;

use std::collections::BTreeSet;

use mews_base::id::Position;
pub use mews_base::{error::StoreError, table::Table};

pub use answer::{
    Answer, ListEntry, ListFilter, ListQuery, ListStart, Listing, ObjectReply, Read, Rows, Witness,
};
pub use batch::{Applied, Batch, Guard, Op, Outcome, Refusable, Superseded};
pub use claim::ClaimReply;
pub use counts::{count_commit, count_read};
pub use list::placeholder_row;
pub use replaced::ReplacedVersions;
pub use stored::{Encoded, Stored};
use table::names::MetaKey;
pub use versions::find_kept_version;

/// Key in [`Table::Meta`] of the format marker, such as `mews 4`. The only value without a
/// checksum.
pub const FORMAT_KEY: &[u8] = MetaKey::Format.bytes();

/// Key in [`Table::Meta`] of the boot counter, a big-endian `u64`.
pub const BOOT_COUNT_KEY: &[u8] = MetaKey::BootCount.bytes();

/// Key in [`Table::Meta`] that marks a [`copy`] of a database, until its node has noticed that it
/// was restored.
pub const COPY_MARKER_KEY: &[u8] = MetaKey::CopyMarker.bytes();

/// Key in [`Table::Meta`] of the [`DatabaseId`](mews_base::id::DatabaseId). Format 1 has none.
pub const DATABASE_ID_KEY: &[u8] = MetaKey::DatabaseId.bytes();

/// Key in [`Table::Meta`] of the layout version up to which the database has all rows of this node:
/// a big-endian `u64`, written by the first sync. If it is missing although other nodes regard this
/// node as synced, the database has lost rows.
pub const SYNCED_LAYOUT_KEY: &[u8] = MetaKey::SyncedLayout.bytes();

/// Value of [`SYNCED_LAYOUT_KEY`] in a database that is known to have lost rows.
pub const ROWS_LOST: u64 = 0;

/// Key in [`Table::Meta`] that counts the tombstones collected on this node: a big-endian `u64`. A
/// merge of rows read from another node checks that it has not changed since: a collected tombstone
/// may have voided such a row.
pub const COLLECTED_COUNT_KEY: &[u8] = MetaKey::CollectedCount.bytes();

/// Key in [`Table::Meta`] of the time before which this replica takes no part in conditional
/// writes: a big-endian `u64`. Written after the database has lost rows, and with them its
/// promises.
pub const CLAIM_SUSPENSION_KEY: &[u8] = MetaKey::ClaimSuspension.bytes();

/// Key in [`Table::Meta`] that counts damaged rows that no other node could replace. Reading a
/// damaged row sets it to 0 until all rows are verified.
pub const DAMAGED_COUNT_KEY: &[u8] = MetaKey::DamagedCount.bytes();

/// Key in [`Table::Meta`] that exists if a damaged row was read since the last repair of tables
/// began. That repair may have passed the row before, so it does not prove that all rows are sound.
pub const NEW_DAMAGE_KEY: &[u8] = MetaKey::NewDamage.bytes();

/// Key in [`Table::Meta`] that exists if a layout change has continued without a damaged row that
/// no other node has.
pub const WITHHELD_KEY: &[u8] = MetaKey::Withheld.bytes();

/// Key in [`Table::Meta`] of the progress of a running repair of tables.
pub const TABLE_REPAIR_KEY: &[u8] = b"repair/tables";

/// Key in [`Table::Meta`] that exists if a count may have become wrong since the last repair of
/// counters began.
pub const RECOUNT_DUE_KEY: &[u8] = MetaKey::RecountDue.bytes();

/// Key in [`Table::Meta`] of the progress of a running repair of counters.
pub const COUNTER_REPAIR_KEY: &[u8] = b"repair/counters";

/// Key in [`Table::Meta`] of the number of [held rows](table::key::held_row). Missing if there are
/// none.
pub const HELD_COUNT_KEY: &[u8] = MetaKey::DoubtfulCount.bytes();

/// Key in [`Table::Meta`] of the last [`journal`] record that the database contains: a big-endian
/// `u64`, and the ID of the run that has written it. Zeros instead of the ID mean that the database
/// is complete without a journal. Missing if there never was one.
pub const JOURNAL_KEY: &[u8] = MetaKey::Journal.bytes();

/// Value of [`JOURNAL_KEY`] in a copy, which does not need the journal of the original.
const NO_JOURNAL: [u8; 24] = [0; 24];

/// A consistent view of the database.
pub trait Snapshot {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Stored>, StoreError>;

    /// A cursor over the rows with `from <= key < until` (to the table's end if `until` is `None`),
    /// before the first row.
    fn cursor<'a>(
        &'a self,
        table: Table,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'a>, StoreError>;

    /// The number of rows in a table, in constant time.
    fn count(&self, table: Table) -> Result<u64, StoreError>;

    /// Records damage that no checksum shows: another row requires this one, which is missing.
    fn report_missing(&self, _table: Table, _key: &[u8]) {}

    /// At most `limit` keys of [recently changed](recent) rows. They are hints, and no part of the
    /// consistent view.
    fn list_recent_keys(
        &self,
        _table: Table,
        _position: Position,
        _limit: usize,
    ) -> BTreeSet<Vec<u8>> {
        BTreeSet::new()
    }
}

/// Steps through rows in key order, without copying them.
pub trait Cursor {
    /// Moves to the next row; false at the end.
    fn advance(&mut self) -> Result<bool, StoreError>;
    /// The current row's key. Only after `advance` has returned true.
    fn key(&self) -> &[u8];
    /// The current row's value. Only after `advance` has returned true.
    fn value(&self) -> Stored<&[u8]>;
}

/// The write transaction. Reads see its own writes.
pub trait Writer: Snapshot {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError>;
    /// Idempotent.
    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError>;
    /// Recently replaced versions. Not part of the transaction: entries of a failed one do no harm.
    fn replaced_versions(&mut self) -> &mut ReplacedVersions;
}
