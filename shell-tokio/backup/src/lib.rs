//! Backups as plain files. `core/architecture/backups.md` describes the format of the folder.
//!
//! A [run](run_backup) compares the listing of a [`Source`] with the *catalog*, fetches the missing contents into a staging
//! folder, and commits them by renames. A [`Folder`] also reads the state after any kept run.
//!
//! **Invariant:** the catalog names only verified, durable files, whenever a run is interrupted (`journal`).
//!
//! **Invariant:** only `expiry` deletes contents, and only those that no kept run refers to. `retention` decides which
//! runs are kept.

mod catalog;
mod content;
mod deletion;
mod durable;
mod error;
mod expiry;
mod fetch;
mod find;
mod folder;
mod format;
mod fstab;
mod history;
mod journal;
mod names;
mod recall;
mod report;
mod retention;
mod run;
mod source;
#[cfg(test)]
mod tests;
mod verify;
mod walk;

pub use catalog::{Catalog, CatalogReader};
pub use deletion::Answer;
pub use error::BackupError;
pub use find::{FoundVersion, find_versions};
pub use folder::{DEFAULT_KEEP, Folder};
pub use format::{BucketState, Entry, KeyRecord, MissingReason, RunRecord};
pub use report::{Expired, Findings, RunProgress, RunReport};
pub use run::{Operator, RunOptions, run_backup};
pub use source::{KeyListing, ObjectReader, ReadError, Source};
pub use verify::{VerifyReport, verify_backup};
