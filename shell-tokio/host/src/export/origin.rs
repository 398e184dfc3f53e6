//! Reads the cluster of a database without changing it, for a join.

use std::{fs, path::Path};

use mews_core::daemon::{
    join::{Origin, explain_unknown_origin, find_origin},
    plan,
    start::replay_journal,
    startup::StartupError,
};

use super::nodes::open_database;
use crate::{disk::if_found, start::store_dir::startup_error, system};

/// See [`find_origin`]. A metadata directory without a database has no cluster.
pub(crate) fn read_origin(meta: &Path) -> Result<Origin, StartupError> {
    let path = meta.join(plan::DATABASE);
    let file = if_found(fs::metadata(&path)).map_err(startup_error(&path))?;
    if file.is_none_or(|file| file.len() == 0) {
        return Ok(Origin::default());
    }
    let journal = meta.join(plan::JOURNAL);
    let read_journal = || if_found(fs::read(&journal)).map_err(startup_error(&journal));
    let origin = open_database(&path).and_then(|(db, _)| {
        replay_journal(db, &journal.display().to_string(), read_journal, &system::read_boot_id())
            .map_err(|error| error.to_string())?;
        find_origin(&db.snapshot().map_err(|error| error.to_string())?)
    });
    origin.map_err(|reason| {
        StartupError::explained(explain_unknown_origin(&path.display().to_string(), &reason))
    })
}
