//! The arguments of `mews restore`.

use std::path::PathBuf;

use argh::{ArgsInfo, FromArgs};
use mews_domain::bucket::name;

use crate::{backup, failure::Failure, transfer::model::options::TransferOptions};

pub const DEFAULT_CONNECTIONS: usize = 16;

/// Restore buckets and objects from a backup, or upload an ordinary folder. Repeated, it copies only what the cluster lacks.
#[derive(FromArgs, ArgsInfo, Debug, Default)]
#[argh(
    subcommand,
    name = "restore",
    example = "Restore everything, also the access keys:\n  {command_name} /mnt/usb/mews --keys",
    example = "Bring a folder back as it was two days ago:\n  {command_name} /mnt/usb/mews \
               --bucket photos --prefix 2026/ --at 2d",
    example = "Undo an attack, without letting the stolen key in again:\n  {command_name} \
               /mnt/usb/mews --at 2d --overwrite --objects-only",
    example = "Try a restore, into a new private bucket:\n  {command_name} /mnt/usb/mews --bucket \
               photos --to photos-test",
    example = "Upload an ordinary folder:\n  {command_name} ~/Pictures --to photos",
    note = "No object of the cluster is deleted. The plan names everything that becomes public. \
            Lines that begin with ! name what stays different from the backup.",
    note = "`mewsd restore` is another command: it replaces a node's database by a snapshot.",
    error_code(0, "Objects and settings are as in the backup."),
    error_code(
        1,
        "Failure, or something stays different. With --diff: also if there is something to restore."
    ),
    error_code(2, "Usage error, or a missing confirmation.")
)]
pub struct RestoreArgs {
    /// the folder of the backup, or an ordinary folder whose files to upload
    #[argh(positional)]
    pub dir: PathBuf,
    /// bucket to restore; can be repeated (default: all buckets)
    #[argh(option)]
    pub bucket: Vec<String>,
    /// restore only the objects whose names begin with this prefix. An existing bucket keeps its settings
    #[argh(option)]
    pub prefix: Option<String>,
    /// the run of the backup to restore: its number, or a time such as 2026-12-24, 2026-12-24T18:00:00+01:00 or 2d (ago). A time selects the last run before it, and is in UTC unless it has a zone (default: the last run)
    #[argh(option, arg_name = "run")]
    pub at: Option<String>,
    /// restore one bucket under this name, without its permissions, public access, locks and lifecycle rules (default for an ordinary folder: its name)
    #[argh(option, arg_name = "bucket")]
    pub to: Option<String>,
    /// also restore the access keys with their secrets. An access key that was deleted in this cluster cannot come back
    #[argh(switch)]
    pub keys: bool,
    /// restore only the objects whose data the cluster has lost, from any run
    #[argh(switch)]
    pub lost: bool,
    /// skip the buckets, or the objects as BUCKET/KEY, that match this pattern with * and ?; can be repeated
    #[argh(option, arg_name = "pattern")]
    pub exclude: Vec<String>,
    /// number of objects copied at the same time (default 16)
    #[argh(option, default = "DEFAULT_CONNECTIONS")]
    pub connections: usize,
    /// show what a restore would do, without changing anything
    #[argh(switch)]
    pub diff: bool,
    /// let the backup win where the cluster differs: replace newer objects and changed settings. This also brings back withdrawn permissions and public access, and with --keys the access keys that were rotated or deleted later. At a terminal, you confirm such access separately
    #[argh(switch)]
    pub overwrite: bool,
    /// restore only objects, also with --overwrite: give no permission, public access or ACL, and change no setting of an existing bucket. Settings that an attacker may have changed are reported
    #[argh(switch)]
    pub objects_only: bool,
    /// skip the confirmation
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
        Ok(())
    }

    /// The options for the transfer. `--bucket` is not among these options, because it refers to
    /// the names in the backup. The restore selects those buckets before the transfer begins.
    pub fn to_options(&self) -> TransferOptions {
        let mut exclude = self.exclude.clone();
        // With `--bucket old --to new`, the transfer knows the objects as `new/KEY`. A pattern for
        // `old/KEY` must exclude them, too.
        if let ([old], Some(new)) = (&self.bucket[..], &self.to) {
            let old_prefix = format!("{old}/");
            let keys = self.exclude.iter().filter_map(|pattern| pattern.strip_prefix(&old_prefix));
            exclude.extend(keys.map(|key| format!("{new}/{key}")));
        }
        TransferOptions {
            exclude,
            connections: self.connections,
            diff: self.diff,
            overwrite: self.overwrite,
            objects_only: self.objects_only,
            yes: self.yes,
            ..TransferOptions::default()
        }
    }
}
