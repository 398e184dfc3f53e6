//! The arguments of `mews backup`.

use std::{path::PathBuf, time::Duration};

use argh::{ArgsInfo, FromArgs};

use crate::admin::value::parse_duration;

/// Copy buckets to a folder, as ordinary files. Repeated, it copies only what has changed, and keeps what was deleted.
#[derive(FromArgs, ArgsInfo, Debug, Default, PartialEq)]
#[argh(
    subcommand,
    name = "backup",
    example = "Back up all buckets and access keys to a USB disk:\n  {command_name} /mnt/usb/mews \
               --keys",
    example = "Back up each day from another machine, with a token that can only read:\n  mews \
               token create backup --scope Backup\n  MEWS_ADMIN_TOKEN=... {command_name} \
               /srv/backup --admin https://home.example.org:3903 --every 24h",
    note = "Objects with SSE-S3 arrive decrypted. Objects with SSE-C are left out. Lines that \
            begin with ! name what the backup lacks. `mews restore` brings it back.",
    error_code(0, "Everything is in the backup."),
    error_code(1, "Failure, something is missing, or the store reports lost data."),
    error_code(2, "Usage error."),
    error_code(3, "With --detailed-exit-code: as 1, but a retry would be useless.")
)]
pub struct BackupArgs {
    /// the folder of the backup; the first run needs a new or empty one
    #[argh(positional)]
    pub dir: Option<PathBuf>,
    /// bucket to copy; can be repeated. Others stay in the backup as they are (default: all buckets)
    #[argh(option)]
    pub bucket: Vec<String>,
    /// leave out the buckets or objects (BUCKET/KEY) that match this pattern with * and ?. Their earlier copies count as deleted; can be repeated
    #[argh(option, arg_name = "pattern")]
    pub exclude: Vec<String>,
    /// how long deleted and replaced objects stay; the backup remembers it (default 30d)
    #[argh(option, arg_name = "duration", from_str_fn(parse_duration))]
    pub keep: Option<Duration>,
    /// also store the access keys with their secrets, in a file that others cannot read; the backup remembers it
    #[argh(switch)]
    pub keys: bool,
    /// delete the access keys in the backup, and store none from now on
    #[argh(switch)]
    pub forget_keys: bool,
    /// confirm that the large deletion in this bucket, about which an earlier run has asked, was meant. The deleted objects then expire from the backup as usual; can be repeated
    #[argh(option, arg_name = "bucket")]
    pub confirm_deletion: Vec<String>,
    /// never ask when most of this bucket is deleted or overwritten; the backup remembers it; can be repeated
    #[argh(option, arg_name = "bucket")]
    pub turns_over: Vec<String>,
    /// ask again about large deletions in this bucket, which undoes --turns-over; can be repeated
    #[argh(option, arg_name = "bucket")]
    pub protect: Vec<String>,
    /// limit the transfer, in bits per second, such as 5Mbit
    #[argh(option, from_str_fn(parse_rate))]
    pub rate: Option<u64>,
    /// keep running, and repeat the backup at this interval, such as 24h
    #[argh(option, arg_name = "duration", from_str_fn(parse_duration))]
    pub every: Option<Duration>,
    /// let `mews status` warn if this backup has had no successful run for this time; 0 for never. The cluster remembers the time (default with --every: two intervals)
    #[argh(option, arg_name = "duration", from_str_fn(parse_duration))]
    pub overdue_after: Option<Duration>,
    /// the name of this backup in `mews status` (default HOST:DIR)
    #[argh(option)]
    pub name: Option<String>,
    /// begin again in an empty folder that had a backup before, such as a second disk
    #[argh(switch)]
    pub new: bool,
    /// continue a backup that was made of another store. Use it after you have restored that backup into this store
    #[argh(switch)]
    pub adopt: bool,
    /// read all files of the backup, and copy damaged ones again
    #[argh(switch)]
    pub repair: bool,
    /// number of objects copied at the same time (default 8)
    #[argh(option)]
    pub connections: Option<usize>,
    /// exit with 3 instead of 1 if a retry would be useless, as for objects with SSE-C, or while the store reports lost data
    #[argh(switch)]
    pub detailed_exit_code: bool,
    /// agree that objects with SSE-S3 are stored decrypted; the backup remembers it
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

/// Read all files of a backup, and compare them with their checksums. It needs no cluster, and changes nothing.
#[derive(FromArgs, ArgsInfo, Debug, PartialEq)]
#[argh(
    subcommand,
    name = "verify",
    example = "  {command_name} /mnt/usb/mews",
    error_code(0, "The backup is intact and complete."),
    error_code(1, "Something is damaged or missing.")
)]
pub struct VerifyArgs {
    /// the folder of the backup
    #[argh(positional)]
    pub dir: PathBuf,
}

/// List the versions of objects in a backup, also deleted ones, with the file of each. It needs no cluster.
#[derive(FromArgs, ArgsInfo, Debug, PartialEq)]
#[argh(
    subcommand,
    name = "find",
    example = "  {command_name} /mnt/usb/mews cat.jpg\n  {command_name} /mnt/usb/mews \
               'photos/2026/*.jpg'",
    error_code(0, "Something was found."),
    error_code(1, "Nothing was found, or the backup is damaged.")
)]
pub struct FindArgs {
    /// the folder of the backup
    #[argh(positional)]
    pub dir: PathBuf,
    /// a part of BUCKET/KEY, or a pattern with * and ?
    #[argh(positional)]
    pub pattern: String,
    /// the most versions to list (default 1000)
    #[argh(option, default = "1000")]
    pub limit: usize,
}

/// List the runs of a backup, for `mews restore --at`. It needs no cluster.
#[derive(FromArgs, ArgsInfo, Debug, PartialEq)]
#[argh(subcommand, name = "runs", example = "  {command_name} /mnt/usb/mews")]
pub struct RunsArgs {
    /// the folder of the backup
    #[argh(positional)]
    pub dir: PathBuf,
}

/// List the backups that have reported to the cluster, with their last success.
#[derive(FromArgs, ArgsInfo, Debug, PartialEq)]
#[argh(subcommand, name = "list")]
pub struct ListArgs {}

/// Remove a backup from `mews status`. Its folder stays as it is.
#[derive(FromArgs, ArgsInfo, Debug, PartialEq)]
#[argh(subcommand, name = "forget", example = "  {command_name} laptop:/mnt/usb/mews")]
pub struct ForgetArgs {
    /// its name in `mews backup list`
    #[argh(positional)]
    pub name: String,
}

fn parse_rate(text: &str) -> Result<u64, String> {
    let rate = mews_base::rate::parse(text).filter(|rate| *rate > 0);
    rate.ok_or_else(|| format!("invalid rate `{text}`; examples: 500kbit, 20Mbit"))
}
