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
//! | `placement` | how much of each bucket in the cluster the restore may change |
//! | `objects_only` | what `--objects-only` leaves out, and what it must report |
//! | `withdrawn` | which access a deleted bucket does not get back |

mod args;
mod backup;
mod keys;
mod objects_only;
mod placement;
mod plain;
mod run;
mod withdrawn;

use std::path::Path;

pub use args::RestoreArgs;
use mews_backup::Folder;
use placement::FolderKind;

use crate::{
    admin::{
        Client, Output,
        confirm::{ask_yes_or_no, can_ask},
    },
    failure::Failure,
    page::Page,
    terminal,
    transfer::{
        self, AccessQuestion, Session,
        model::{inventory::Purpose, options::TransferOptions},
        read::admin::fetch_inventory,
    },
};

/// The restores that `mews fix` runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FixStep {
    /// `mews restore DIR --lost`.
    Unreadable,
    /// The same, if `Missing` follows.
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
/// `--overwrite` also restores access that the owner has taken away since the backup, perhaps from
/// a stolen key. So at a terminal, the user confirms such access separately, before the rest of the
/// plan. If the answer is no, the restore is planned anew with `--objects-only`.
pub fn run_restore(client: Client, mut args: RestoreArgs) -> Result<Output, Failure> {
    args.check_usage()?;
    let mut session = plan_restore(&client, &args, false)?;
    let mut findings = transfer::compare_stores(&mut session)?;
    let asks_about_access = args.overwrite && !args.yes && !args.diff && can_ask();
    if asks_about_access && !confirm_access(findings.build_access_question(&session)) {
        args.objects_only = true;
        args.keys = false;
        session = plan_restore(&client, &args, false)?;
        findings = transfer::compare_stores(&mut session)?;
    }
    transfer::carry_out(&mut session, findings)
}

/// Shows the changes that give access, and asks whether to make them. Without such changes, the
/// answer is yes, and the user is not asked.
fn confirm_access(question: AccessQuestion) -> bool {
    if question.given.is_empty() {
        return true;
    }
    let heading = "The backup has access that the cluster does not give now:";
    let mut page = Page::new().line(heading).lines(question.given);
    if !question.kept_after_no.is_empty() {
        let warning = "After a no, the cluster keeps all its settings. These have changed since the \
                       backup, and may give access or delete objects:";
        page = page.line(warning).lines(question.kept_after_no);
    }
    terminal::print_to_stderr(&page);
    ask_yes_or_no("Restore this access, too? Otherwise, only the objects come back.")
}

/// Reads the folder and the cluster, and plans the changes to access keys and buckets. Changes
/// nothing. `only_missing` is that of the [`TransferOptions`].
fn plan_restore<'a>(
    client: &'a Client,
    args: &RestoreArgs,
    only_missing: bool,
) -> Result<Session<'a>, Failure> {
    let cluster = client.open_store()?;
    let mut target = fetch_inventory(client, &cluster)?;
    let options = TransferOptions { only_missing, ..args.to_options() };
    let mut contents = if Folder::is_backup(&args.dir).map_err(Failure::failed)? {
        backup::read_backup(args, &options.exclude, &target)?
    } else {
        plain::read_plain_folder(args)?
    };
    let is_selection = !args.bucket.is_empty() || !args.exclude.is_empty() || args.to.is_some();
    contents.inventory.purpose =
        if args.lost { Purpose::HealLost { is_selection } } else { Purpose::Restore };
    if !args.lost && contents.kind != FolderKind::Plain {
        contents.inventory.scope = Some(args.to_scope(only_missing));
    }
    let source = placement::place_buckets(contents, &mut target, &cluster, args);
    Ok(Session::new(client, cluster, source, target, options))
}
