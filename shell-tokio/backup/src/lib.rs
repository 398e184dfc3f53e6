//! Backups as plain files. `core/architecture/backups.md` describes the format of the folder.
//!
//! A [run](run_backup) is one execution of `mews backup` or `mewsd export`. It compares the listing
//! of a [`Source`] with the [`Catalog`], which is the backup's index of all versions. It fetches
//! the missing contents into a staging folder, and commits them by renames. A [`Folder`] can also
//! read the state after each earlier run that has not expired.
//!
//! | layer, from the top | modules |
//! |---|---|
//! | commands | `run`, `verify`, `find`, `recall` |
//! | deciding what to delete | `expiry`, `retention`, `deletion`, `rollback` |
//! | preparing a disk | `mounts`, `shared_files` |
//! | copying a bucket | `buckets`, `walk`, `fetch`, `placement`, `merge`, `names`, `context` |
//! | the folder | `kept`, `catalog`, `folder`, `journal`, `durable`, `format` |
//!
//! **Invariant:** the catalog refers only to verified, durable files, even after an interrupted
//! run. The module `journal` ensures this.
//!
//! **Invariant:** only the module `expiry` deletes contents, and only contents that no kept run
//! refers to.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may use `Path::exists`"))]

mod buckets;
mod catalog;
mod content;
mod context;
mod deletion;
mod durable;
mod error;
mod expiry;
mod fetch;
mod find;
mod folder;
mod format;
mod journal;
mod kept;
mod merge;
mod mounts;
mod names;
mod placement;
mod recall;
mod remote;
mod report;
mod retention;
mod rollback;
mod run;
mod shared_files;
mod source;
#[cfg(test)]
mod tests;
mod verify;
mod walk;

pub use buckets::is_taken_by_stranger;
pub use catalog::{Catalog, CatalogReader};
pub use content::{ContentFacts, ContentVerifier};
pub use context::Operator;
pub use deletion::Answer;
pub use error::BackupError;
pub use find::{FoundVersion, find_versions};
pub use folder::{DEFAULT_KEEP, Folder};
pub use format::{BucketState, Entry, KeyRecord, MissingReason, RunRecord};
pub use remote::looks_remote;
pub use report::{Expired, Findings, RunProgress, RunReport};
pub use rollback::{Recovery, Verdict};
pub use run::{RunOptions, run_backup};
pub use source::{Coverage, KeyListing, ListError, ObjectReader, ReadError, Source};
pub use verify::{VerifyReport, verify_backup};
