//! `mews backup`: copies the objects of a running cluster into a folder, and inspects such folders.
//!
//! The crate `mews_backup` does the work on the folder. This module gives it the cluster as a
//! source (`cluster`), runs it once or repeatedly (`run`), and tells the outcome to the user and to
//! the cluster (`report`), so that `mews status` can warn about a failed or overdue backup.

mod args;
mod cluster;
mod deletions;
mod find;
mod inspect;
mod owner;
mod report;
mod rollback;
mod run;
mod unfinished;

use std::{path::Path, time::Duration};

pub use args::BackupArgs;
use args::BackupCommand;
pub use cluster::fetch_buckets;
pub use inspect::format_run_end;
use mews_backup::Folder;
use run::Backup;
pub use unfinished::strip_marks;

use crate::{
    admin::{Client, Output, backups},
    failure::Failure,
    terminal,
};

/// The limit for `--connections`. It leaves half of the Admin API's connections to the operator.
const CONNECTIONS_MAX: usize = 32;

/// `mews backup`. Only the subcommands that need a cluster call `connect`.
pub fn run_backup(
    connect: impl FnOnce() -> Result<Client, Failure>,
    mut args: BackupArgs,
    as_json: bool,
) -> Result<Output, Failure> {
    let command = args.command.take();
    if command.is_some() && args != BackupArgs::default() {
        return Err(Failure::usage(
            "a subcommand of `mews backup` takes no folder or option before it",
        ));
    }
    match (command, &args.dir) {
        (Some(BackupCommand::Verify(args)), _) => inspect::run_verify(&args.dir),
        (Some(BackupCommand::Find(args)), _) => find::run_find(&args),
        (Some(BackupCommand::Runs(args)), _) => inspect::run_runs(&args.dir),
        (Some(BackupCommand::List(_)), _) => backups::run_list(&connect()?),
        (Some(BackupCommand::Forget(args)), _) => backups::run_forget(&connect()?, &args.name),
        (None, None) => Err(Failure::usage("missing folder; example: mews backup /mnt/usb/mews")),
        (None, Some(dir)) => {
            check_usage(&args)?;
            check_target(dir)?;
            let client = connect()?;
            owner::assume_owner(&client, dir)?;
            let backup = Backup::new(client, &args, dir)?;
            match args.every {
                Some(interval) => backup.repeat_runs(interval, as_json),
                None => backup.run_single(),
            }
        }
    }
}

/// Checks `--connections` of a backup or a restore. Both transfer objects through the Admin API.
pub fn check_connections(count: usize) -> Result<(), Failure> {
    if (1..=CONNECTIONS_MAX).contains(&count) {
        Ok(())
    } else {
        Err(Failure::usage(format!("--connections must be from 1 to {CONNECTIONS_MAX}")))
    }
}

/// Refuses a remote target before the first run, because `--every` outlives failed runs.
fn check_target(dir: &Path) -> Result<(), Failure> {
    Folder::check_target(dir).map_err(Failure::failed)?;
    if mews_backup::looks_remote(dir) {
        terminal::print_warning(&format!(
            "{} is a local folder on this machine, not a remote target. If you want that, put ./ \
             before its name",
            dir.display()
        ));
    }
    Ok(())
}

/// Refuses options that contradict each other, or are probably a mistake.
fn check_usage(args: &BackupArgs) -> Result<(), Failure> {
    if let Some(count) = args.connections {
        check_connections(count)?;
    }
    if args.every.is_some_and(|interval| interval.is_zero()) {
        return Err(Failure::usage("--every must be longer than 0; example: --every 24h"));
    }
    if args.keys && args.forget_keys {
        return Err(Failure::usage("--keys and --forget-keys exclude each other"));
    }
    if let Some(bucket) = args.protect.iter().find(|bucket| args.turns_over.contains(bucket)) {
        return Err(Failure::usage(format!("{bucket} is in both --turns-over and --protect")));
    }
    // `--keep 30` means 30 seconds. If days were meant, all deleted objects would expire at once.
    if args.keep.is_some_and(|keep| !keep.is_zero() && keep < Duration::from_hours(1)) {
        return Err(Failure::usage("--keep must be 0 or at least 1h; example: --keep 30d"));
    }
    Ok(())
}
