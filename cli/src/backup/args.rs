//! The arguments of `mews backup`.

use std::{path::PathBuf, time::Duration};

use argh::{ArgsInfo, FromArgs};

use crate::admin::value::parse_duration;

/// Back up buckets to a folder as ordinary files. Later runs are incremental: they copy only
/// changes, and retain deleted objects.
#[derive(FromArgs, ArgsInfo, Debug, Default, PartialEq)]
#[argh(
    subcommand,
    name = "backup",
    example = "Back up all buckets and access keys to a USB disk:\n  {command_name} /mnt/usb/mews \
               --keys",
    example = "Back up daily from another machine, using a read-only token:\n  mews \
               token create backup --scope Backup\n  MEWS_ADMIN_TOKEN=... {command_name} \
               /srv/backup --admin https://home.example.org:3903 --every 24h",
    note = "SSE-S3 objects are stored decrypted, and SSE-C objects are skipped. Output lines \
            starting with ! report anything missing from the backup. To restore a backup, use \
            `mews restore`.",
    error_code(0, "The backup is complete."),
    error_code(1, "Failure, something is missing, or the store has lost data."),
    error_code(2, "Usage error."),
    error_code(3, "With --detailed-exit-code: same as 1, but retrying will not help.")
)]
pub struct BackupArgs {
    /// backup folder; must be new or empty on the first run
    #[argh(positional)]
    pub dir: Option<PathBuf>,
    /// bucket to back up; can be repeated. Other buckets in the backup are left unchanged (default:
    /// all buckets)
    #[argh(option)]
    pub bucket: Vec<String>,
    /// exclude buckets or objects (BUCKET/KEY) matching this pattern, with * and ? as wildcards and
    /// a final / for a folder; can be repeated. Copies from earlier runs are treated as deleted
    #[argh(option, arg_name = "pattern")]
    pub exclude: Vec<String>,
    /// how long to retain deleted and replaced objects; remembered for later runs, but with
    /// --bucket only if it is longer than before (default: 30d)
    #[argh(option, arg_name = "duration", from_str_fn(parse_duration))]
    pub keep: Option<Duration>,
    /// also back up access keys and their secrets, in a file that other users cannot read;
    /// remembered for later runs
    #[argh(switch)]
    pub keys: bool,
    /// delete the access keys from the backup and stop backing them up
    #[argh(switch)]
    pub forget_keys: bool,
    /// confirm that a large deletion in this bucket, flagged by an earlier run, was intentional, so
    /// that the deleted objects expire from the backup as usual; can be repeated
    #[argh(option, arg_name = "bucket")]
    pub confirm_deletion: Vec<String>,
    /// never ask for confirmation when most of this bucket is deleted or overwritten; remembered
    /// until the bucket is deleted; can be repeated
    #[argh(option, arg_name = "bucket")]
    pub turns_over: Vec<String>,
    /// undo --turns-over, so that large deletions in this bucket require confirmation again; can be
    /// repeated
    #[argh(option, arg_name = "bucket")]
    pub protect: Vec<String>,
    /// bandwidth limit in bits per second, such as 5Mbit
    #[argh(option, from_str_fn(parse_rate))]
    pub rate: Option<u64>,
    /// keep running and repeat the backup at this interval, such as 24h
    #[argh(option, arg_name = "duration", from_str_fn(parse_duration))]
    pub every: Option<Duration>,
    /// warn in `mews status` if this backup has not succeeded for this long; 0 disables the
    /// warning. The cluster remembers this setting (default: two intervals of --every, or after
    /// three runs twice their longest recent pause, and at least two days)
    #[argh(option, arg_name = "duration", from_str_fn(parse_duration))]
    pub overdue_after: Option<Duration>,
    /// name of this backup in `mews status` (default: HOST:DIR)
    #[argh(option)]
    pub name: Option<String>,
    /// start over in an empty folder that previously held a backup, such as on a second disk
    #[argh(switch)]
    pub new: bool,
    /// continue a backup made from another store; use after restoring that backup into this store,
    /// or to give up the objects that a rolled-back store lacks
    #[argh(switch)]
    pub adopt: bool,
    /// read every file in the backup and copy damaged ones again
    #[argh(switch)]
    pub repair: bool,
    /// number of objects to copy in parallel (default: 8)
    #[argh(option)]
    pub connections: Option<usize>,
    /// exit with 3 instead of 1 if retrying will not help, for example with SSE-C objects or while
    /// the store reports lost data
    #[argh(switch)]
    pub detailed_exit_code: bool,
    /// accept that SSE-S3 objects are stored decrypted; remembered for later runs
    #[argh(switch)]
    pub yes: bool,
    #[argh(subcommand)]
    pub command: Option<BackupCommand>,
}

#[derive(FromArgs, ArgsInfo, Debug, PartialEq)]
#[argh(subcommand)]
pub enum BackupCommand {
    Verify(VerifyArgs),
    Find(FindArgs),
    Runs(RunsArgs),
    List(ListArgs),
    Forget(ForgetArgs),
}

/// Verify every file in a backup against its checksum. Works without a cluster and changes nothing.
#[derive(FromArgs, ArgsInfo, Debug, PartialEq)]
#[argh(
    subcommand,
    name = "verify",
    example = "  {command_name} /mnt/usb/mews",
    error_code(0, "The backup is intact and complete."),
    error_code(1, "Something is damaged or missing.")
)]
pub struct VerifyArgs {
    /// backup folder
    #[argh(positional)]
    pub dir: PathBuf,
}

/// List the object versions in a backup, including deleted ones, and the file that holds each.
/// Works without a cluster.
#[derive(FromArgs, ArgsInfo, Debug, PartialEq)]
#[argh(
    subcommand,
    name = "find",
    example = "  {command_name} /mnt/usb/mews cat.jpg\n  {command_name} /mnt/usb/mews \
               'photos/2026/*.jpg'",
    error_code(0, "At least one match was found."),
    error_code(1, "No match was found, or the backup is damaged.")
)]
pub struct FindArgs {
    /// backup folder
    #[argh(positional)]
    pub dir: PathBuf,
    /// substring of BUCKET/KEY, or a pattern with * and ? as wildcards
    #[argh(positional)]
    pub pattern: String,
    /// maximum number of versions to list (default: 1000)
    #[argh(option, default = "1000")]
    pub limit: usize,
}

/// List a backup's runs, for use with `mews restore --at`. Works without a cluster.
#[derive(FromArgs, ArgsInfo, Debug, PartialEq)]
#[argh(subcommand, name = "runs", example = "  {command_name} /mnt/usb/mews")]
pub struct RunsArgs {
    /// backup folder
    #[argh(positional)]
    pub dir: PathBuf,
}

/// List the backups that have reported to the cluster, and when each last succeeded.
#[derive(FromArgs, ArgsInfo, Debug, PartialEq)]
#[argh(subcommand, name = "list")]
pub struct ListArgs {}

/// Remove a backup from `mews status`. The backup folder is left untouched.
#[derive(FromArgs, ArgsInfo, Debug, PartialEq)]
#[argh(subcommand, name = "forget", example = "  {command_name} laptop:/mnt/usb/mews")]
pub struct ForgetArgs {
    /// backup name, as shown by `mews backup list`
    #[argh(positional)]
    pub name: String,
}

fn parse_rate(text: &str) -> Result<u64, String> {
    let rate = mews_base::rate::parse(text).filter(|rate| *rate > 0);
    rate.ok_or_else(|| format!("invalid rate `{text}`; examples: 500kbit, 20Mbit"))
}
