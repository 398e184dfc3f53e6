//! Decides whether a block file may be deleted.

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

pub(crate) const DAY: Duration = Duration::from_secs(24 * 3600);
