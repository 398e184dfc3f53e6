//! The arguments of `mews restore`.

use std::path::PathBuf;

use argh::{ArgsInfo, FromArgs};
use mews_base::shell::quote;
use mews_domain::bucket::name;

use crate::{
    backup,
    failure::Failure,
    transfer::model::{
        exclusion::{Exclusions, expand_folder},
        options::{Flags, TransferOptions},
        scope::RestoreScope,
    },
};

pub const DEFAULT_CONNECTIONS: usize = 16;

/// Restore buckets and objects from a backup, or upload an ordinary folder. If repeated, it copies
/// only data that is missing from the cluster.
#[derive(FromArgs, ArgsInfo, Debug, Default)]
#[argh(
    subcommand,
    name = "restore",
    example = "Restore everything, including access keys:\n  {command_name} /mnt/usb/mews --keys",
    example = "Restore a folder as it was two days ago:\n  {command_name} /mnt/usb/mews \
               --bucket photos --prefix 2026/ --at 2d",
    example = "Restore a deleted bucket with its permissions:\n  {command_name} /mnt/usb/mews \
               --bucket photos --at 12 --allow-access",
    example = "Undo an attack without restoring the stolen key's access:\n  {command_name} \
               /mnt/usb/mews --at 12 --overwrite --objects-only",
    example = "Test a restore in a new private bucket:\n  {command_name} /mnt/usb/mews --bucket \
               photos --to photos-test",
    example = "Upload an ordinary folder:\n  {command_name} ~/Pictures --to photos",
    note = "A restore never deletes objects from the cluster, and its plan lists everything that \
            will become public. Output lines starting with ! report remaining differences from the \
            backup.",
    note = "Permissions, access keys and public access return without --allow-access only from \
            the latest run, into a new store without objects. Otherwise, a terminal asks for \
            consent. Without it, the restore copies the objects, lists the withheld access, and \
            exits with 1.",
    note = "Not to be confused with `mewsd restore`, which replaces a node's database with a \
            snapshot.",
    error_code(0, "Objects and settings match the backup."),
    error_code(
        1,
        "Failure, or differences remain. With --diff: also if there is something to restore."
    ),
    error_code(2, "Usage error, or a missing confirmation.")
)]
pub struct RestoreArgs {
    /// backup folder, or an ordinary folder to upload
    #[argh(positional)]
    pub dir: PathBuf,
    /// bucket to restore; can be repeated (default: all buckets)
    #[argh(option)]
    pub bucket: Vec<String>,
    /// restore only objects under this prefix; an existing bucket keeps its settings
    #[argh(option)]
    pub prefix: Option<String>,
    /// backup run to restore: a run number, or a time such as 2026-12-24, 2026-12-24T18:00:00+01:00
    /// or 2d (ago). A time selects the last run that had ended by then, and is in UTC unless it
    /// includes a time zone (default: the latest run)
    #[argh(option, arg_name = "run")]
    pub at: Option<String>,
    /// restore a single bucket under this name, without its permissions, public access, locks or
    /// lifecycle rules (default for an ordinary folder: the folder's name)
    #[argh(option, arg_name = "bucket")]
    pub to: Option<String>,
    /// also restore access keys and their secrets; keys that were deleted in this cluster cannot be
    /// restored
    #[argh(switch)]
    pub keys: bool,
    /// restore only objects whose data the cluster has lost, using any run
    #[argh(switch)]
    pub lost: bool,
    /// skip buckets or objects (BUCKET/KEY) matching this pattern, with * and ? as wildcards and a
    /// final / for a folder; can be repeated
    #[argh(option, arg_name = "pattern")]
    pub exclude: Vec<String>,
    /// number of objects to copy in parallel (default: 16)
    #[argh(option, default = "DEFAULT_CONNECTIONS")]
    pub connections: usize,
    /// show what a restore would do, without changing anything
    #[argh(switch)]
    pub diff: bool,
    /// resolve conflicts in favour of the backup: overwrite newer objects and changed settings.
    /// Does not imply --allow-access
    #[argh(switch)]
    pub overwrite: bool,
    /// also restore permissions and public access, even if they were revoked after the backup, and
    /// objects that would become public. With --keys, this includes secrets that have since been
    /// rotated or deleted
    #[argh(switch)]
    pub allow_access: bool,
    /// restore only objects, even with --overwrite: do not grant permissions, public access or
    /// ACLs, or change the settings of existing buckets. Settings that an attacker may have changed
    /// are reported
    #[argh(switch)]
    pub objects_only: bool,
    /// skip the confirmation; does not imply --allow-access
    #[argh(switch)]
    pub yes: bool,
}

impl RestoreArgs {
    /// Refuses options that are invalid, or contradict each other.
    pub fn check_usage(&self) -> Result<(), Failure> {
        backup::check_connections(self.connections)?;
        if let Some(Err(invalid)) = self.to.as_deref().map(name::check) {
            return Err(Failure::Usage(format!("--to: invalid bucket name: {}", invalid.rule)));
        }
        if self.lost && (self.keys || self.overwrite || self.at.is_some()) {
            return Err(Failure::usage("--lost cannot be used with --at, --keys or --overwrite"));
        }
        if self.objects_only && self.keys {
            return Err(Failure::usage("--objects-only and --keys exclude each other"));
        }
        if self.allow_access && (self.objects_only || self.lost) {
            let reason = "--allow-access cannot be used with --objects-only or --lost";
            return Err(Failure::usage(reason));
        }
        Ok(())
    }

    /// Whether the restore is meant to bring permissions and public access back.
    pub fn wants_access(&self) -> bool {
        !self.objects_only && !self.lost && self.to.is_none()
    }

    /// This command for the run with another number. It has neither `--yes` nor `--allow-access`,
    /// because the user has not seen the plan for that run.
    pub fn format_command(&self, run: u64) -> String {
        let mut command = format!("mews restore {} --at {run}", quote(&self.dir.to_string_lossy()));
        for (option, values) in [
            ("bucket", self.bucket.as_slice()),
            ("prefix", self.prefix.as_slice()),
            ("to", self.to.as_slice()),
            ("exclude", self.exclude.as_slice()),
        ] {
            command.extend(values.iter().map(|value| format!(" --{option} {}", quote(value))));
        }
        for (switch, is_set) in [
            (" --keys", self.keys),
            (" --overwrite", self.overwrite),
            (" --objects-only", self.objects_only),
            (" --diff", self.diff),
        ] {
            if is_set {
                command += switch;
            }
        }
        command
    }

    /// Which objects of each bucket the restore copies. `only_missing` is set if it copies only the
    /// keys of which the cluster has no version.
    pub fn to_scope(&self, only_missing: bool) -> RestoreScope {
        // A pattern without a slash or a wildcard can only exclude a whole bucket, so it does not
        // narrow the scope within a restored one.
        let mut parts: Vec<String> = self.exclude.iter().map(|it| expand_folder(it)).collect();
        parts.retain(|pattern| pattern.contains(['/', '*', '?']));
        parts.sort();
        parts.extend(self.prefix.iter().map(|prefix| format!("--prefix {prefix}")));
        // `--to` narrows the scope, too. Copying another bucket into the target, such as that of
        // held objects, must not count as finishing an interrupted restore of the target itself.
        parts.extend(self.to.iter().map(|name| format!("--to {name}")));
        if only_missing {
            parts.push("only missing".to_owned());
        }
        let selection = if parts.is_empty() { None } else { Some(parts.join("\n")) };
        RestoreScope::new(selection.as_deref(), self.at.is_some())
    }

    /// The options for the transfer. `--bucket` is not among these options, because it refers to
    /// the names in the backup. The restore selects those buckets before the transfer begins.
    pub fn to_options(&self) -> TransferOptions {
        TransferOptions {
            exclude: Exclusions::new(&self.exclude).into(),
            connections: self.connections,
            diff: self.diff,
            flags: Flags { overwrite: self.overwrite, ..Flags::default() },
            yes: self.yes,
            ..TransferOptions::default()
        }
    }
}
