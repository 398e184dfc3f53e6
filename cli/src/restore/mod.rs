//! `mews restore`: brings buckets and objects back from a backup, or uploads an ordinary folder.
//!
//! This module decides *what* is restored, and describes that as an *inventory* of access keys and
//! buckets. The module `transfer` then compares the inventory with the cluster, and copies what is
//! missing.
//!
//! | module | decides |
//! |---|---|
//! | `backup`, `plain` | which buckets the folder has |
//! | `run`, `keys` | which run of a backup is used, and which of its access keys |
//! | `repetition` | whether an age still means the run of an unfinished restore |
//! | `policy` | by which name a policy refers to its bucket |
//! | `placement` | how much of each bucket in the cluster the restore may change |
//! | `objects_only` | what `--objects-only` leaves out, and what it must report |
//! | `consent` | whether the restore may give access |
//! | `exposure` | which buckets would show their objects to the wrong readers |

mod args;
mod backup;
mod consent;
mod exposure;
mod keys;
mod objects_only;
mod placement;
mod plain;
mod policy;
mod repetition;
mod run;

use std::path::Path;

pub use args::RestoreArgs;
use mews_backup::Folder;
use placement::FolderKind;

use crate::{
    admin::{Client, Output},
    failure::Failure,
    transfer::{
        self, Session,
        model::{inventory::Purpose, options::TransferOptions},
        read::cluster::fetch_inventory,
    },
};

/// The restores that `mews fix` runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FixStep {
    /// `mews restore DIR --lost`.
    Unreadable,
    /// Like `Unreadable`, if the step `Missing` follows.
    UnreadableBeforeMissing,
    /// Like `--objects-only`, but only for keys of which the cluster has no version at all.
    Missing,
}

pub fn restore_for_fix(
    client: &Client,
    dir: &Path,
    step: FixStep,
    yes: bool,
) -> Result<Output, Failure> {
    let args = RestoreArgs {
        dir: dir.to_owned(),
        lost: step != FixStep::Missing,
        objects_only: step == FixStep::Missing,
        connections: args::DEFAULT_CONNECTIONS,
        yes,
        ..RestoreArgs::default()
    };
    let mut session = plan_restore(client, &args, step != FixStep::Unreadable)?;
    let findings = transfer::compare_stores(&mut session)?;
    transfer::carry_out(&mut session, findings)
}

/// `mews restore`.
///
/// If the plan withholds access, and a user at a terminal consents to it, the restore is planned
/// anew with `--allow-access`.
pub fn run_restore(client: Client, mut args: RestoreArgs) -> Result<Output, Failure> {
    args.check_usage()?;
    let mut session = plan_restore(&client, &args, false)?;
    let mut findings = transfer::compare_stores(&mut session)?;
    if args.wants_access() && transfer::ask_for_consent(&session, &findings) {
        args.allow_access = true;
        session = plan_restore(&client, &args, false)?;
        findings = transfer::compare_stores(&mut session)?;
    }
    transfer::carry_out(&mut session, findings)
}

/// Reads the folder and the cluster, and plans the changes to access keys and buckets. Changes
/// nothing. `only_missing` is that of the [`TransferOptions`].
fn plan_restore<'a>(
    client: &'a Client,
    args: &RestoreArgs,
    only_missing: bool,
) -> Result<Session<'a>, Failure> {
    let cluster = client.open_store()?;
    let target = fetch_inventory(client, Purpose::Restore)?;
    let mut options = TransferOptions { only_missing, ..args.to_options() };
    let mut contents = if Folder::is_backup(&args.dir).map_err(Failure::failed)? {
        backup::read_backup(client, args, &options.exclude, &target)?
    } else {
        plain::read_plain_folder(args)?
    };
    options.flags.consent = contents.consent;
    let is_selection = !args.bucket.is_empty() || !args.exclude.is_empty() || args.to.is_some();
    contents.inventory.purpose =
        if args.lost { Purpose::HealLost { is_selection } } else { Purpose::Restore };
    if !args.lost && contents.kind != FolderKind::Plain {
        contents.inventory.scope = Some(args.to_scope(only_missing));
    }
    let (source, placements) = placement::place_buckets(contents, &target, args);
    Session::for_restore(client, cluster, (source, target), placements, options)
}
