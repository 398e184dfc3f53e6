//! The arguments of `mews undo`.

use argh::{ArgsInfo, FromArgs};
use mews_base::time::Timestamp;

use crate::times::{parse_accident_end, parse_since};

/// Restore deleted or overwritten objects from the trash and snapshots of all nodes.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "undo",
    example = "Choose the deletion from a menu:\n  {command_name} photos",
    example = "Undo the deletions made within one hour:\n  {command_name} photos --since 3h \
               --until 2h",
    example = "Show when objects were overwritten:\n  {command_name} documents --since 0s \
               --dry-run",
    example = "Undo an attack that overwrote objects:\n  {command_name} documents --since 8h \
               --overwrite",
    note = "Objects can be restored for four days after their deletion, provided that the nodes \
            have enough space. The command shows a plan first and is safe to repeat. It exits with \
            code 1 if an object is skipped, if records of the bucket were purged from the trash, \
            if a storage node is unavailable, or if the start of the deletion chosen from the menu \
            is unknown."
)]
pub struct UndoArgs {
    /// full name or ID of an existing or deleted bucket
    #[argh(positional)]
    pub bucket: String,
    /// a time before the deletion: an age such as 2h, or a timestamp such as 2026-01-31T12:00:00Z;
    /// UTC unless it includes a zone such as +0100 (default in a terminal: choose from a menu)
    #[argh(option, from_str_fn(parse_since))]
    pub since: Option<Timestamp>,
    /// a time after the deletion, in the same format; later deletions and overwrites are not undone
    #[argh(option, from_str_fn(parse_accident_end))]
    pub until: Option<Timestamp>,
    /// restore only objects with this key prefix, such as 2026/
    #[argh(option)]
    pub prefix: Option<String>,
    /// restore into this bucket, creating it if necessary
    #[argh(option, arg_name = "bucket")]
    pub to: Option<String>,
    /// restore objects as they were when deleted rather than at --since (default in the menu,
    /// unless --overwrite is given)
    #[argh(switch)]
    pub as_deleted: bool,
    /// also restore the earlier contents of overwritten objects
    #[argh(switch)]
    pub overwrite: bool,
    /// leave objects alone that have returned to older contents since then, as after another undo
    #[argh(switch)]
    pub keep_restored: bool,
    /// keep public ACLs and restore objects that would be exposed to new readers
    #[argh(switch)]
    pub allow_access: bool,
    /// only show the plan and list the objects that would be restored
    #[argh(switch)]
    pub dry_run: bool,
    /// skip the confirmation; does not imply --allow-access
    #[argh(switch)]
    pub yes: bool,
}
