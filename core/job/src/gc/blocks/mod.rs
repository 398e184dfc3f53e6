//! All code of this crate that decides whether a block file may be deleted.
//!
//! # From a DELETE to the unlink
//!
//! 1. The DELETE writes a tombstone, and the store queues the drop of the replaced object's data.
//! 2. The job `queue` proves that no row names that data, and drops its references. When a block
//!    loses its last reference on a node, the store queues a `Reap` there. The entry is due after a
//!    delay, so that running downloads can finish.
//! 3. The `gate` judges the due block. It postpones the block during a doubt (`gc::veto`), before
//!    the sync that follows a missed write, and while the `hold` of an explicit snapshot covers the
//!    block.
//! 4. A block that only daily snapshots or the trash keep moves to a range of the queue that is
//!    never due (`entries`, [`trashed`]). `parked` takes it from there once its holds have ended
//!    (`expiry`) and its time in the trash is over, or earlier if a disk is tight. The block then
//!    passes the gate's checks for doubts and for the sync again.
//! 5. `unlink` commits the reap. The store's transaction has the last word: it spares a block that
//!    has a reference again, or that the node keeps for a lagging site.
//! 6. `unlink` removes the files, unless the block store finds that the block was stored again. A
//!    row leads to the files until they are gone.
//!
//! # Other ways
//!
//! * After a layout change, `holders` gives up a reference only if no holder needs this node's
//!   file. The block then continues with the `Reap` of step 2. So does a block that the job `keep`
//!   releases. Before the reap, the gate asks the holders again, because they may have lost their
//!   files meanwhile.
//! * A file that no row counts never reaches the queue. [`quarantine`] sets it aside, and deletes
//!   it only for the operator.
//!
//! `earlier` converts the stored holds that have an end or a due time.

use std::time::Duration;

pub(crate) mod earlier;
pub(crate) mod entries;
pub(crate) mod expiry;
pub(crate) mod gate;
pub(crate) mod hold;
pub(crate) mod holders;
pub(crate) mod parked;
pub mod quarantine;
pub mod trashed;
pub(crate) mod unlink;

pub(crate) const DAY: Duration = Duration::from_hours(24);
