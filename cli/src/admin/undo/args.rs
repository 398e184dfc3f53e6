//! The arguments of `mews undo`.

use argh::{ArgsInfo, FromArgs};
use mews_base::time::Timestamp;

use crate::times::{parse_accident_end, parse_since};

/// Bring deleted or overwritten objects back, from the trash and the snapshots of all nodes.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "undo",
    example = "Choose the accident from a menu:\n  {command_name} photos",
    example = "Undo the deletions of one hour:\n  {command_name} photos --since 3h --until 2h",
    example = "Undo an attack that has overwritten objects:\n  {command_name} documents --since \
               8h --overwrite",
    note = "An object can come back for four days after its deletion, if the nodes have room for \
            it. The command shows its plan first, and can be repeated. The exit code is 1 if an \
            object is left out, if the trash has dropped entries of the bucket, if a node with \
            data is missing, or if the menu does not know the start of the accident."
)]
pub struct UndoArgs {
    /// full name or ID of a bucket, also of a deleted one
    #[argh(positional)]
    pub bucket: String,
    /// a time before the deletion: an age such as 2h, or 2026-01-31T12:00:00Z; UTC unless it has a zone such as +0100 (default at a terminal: choose from a menu)
    #[argh(option, from_str_fn(parse_since))]
    pub since: Option<Timestamp>,
    /// a time after the deletion, in the same form; later deletions and overwrites stay
    #[argh(option, from_str_fn(parse_accident_end))]
    pub until: Option<Timestamp>,
    /// only objects whose keys begin like this, such as 2026/
    #[argh(option)]
    pub prefix: Option<String>,
    /// put the objects into this bucket, which is created if necessary
    #[argh(option, arg_name = "bucket")]
    pub to: Option<String>,
    /// bring objects back as they were when deleted, and not as at --since (default in the menu, unless with --overwrite)
    #[argh(switch)]
    pub as_deleted: bool,
    /// also bring back the earlier contents of overwritten objects
    #[argh(switch)]
    pub overwrite: bool,
    /// keep public ACLs, and bring back objects that get new readers
    #[argh(switch)]
    pub allow_access: bool,
    /// only show the plan, and list the objects that would come back
    #[argh(switch)]
    pub dry_run: bool,
    /// skip the confirmation; this gives no access
    #[argh(switch)]
    pub yes: bool,
}
