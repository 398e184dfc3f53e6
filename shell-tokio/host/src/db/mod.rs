//! The database: its file, its journal, the thread that commits to it, and its snapshots.

mod backlog;
pub(crate) mod commit_timer;
pub(crate) mod file;
pub(crate) mod journal;
mod overlay;
pub(crate) mod restore;
pub(crate) mod rows;
pub(crate) mod salvage;
pub(crate) mod snapshot_reader;
pub(crate) mod snapshots;
pub(crate) mod writer;
