//! The arguments of `mewsd export`.

use argh::{ArgsInfo, FromArgs};

use crate::moment::{Moment, parse_moment};

/// Export objects from snapshots or stopped nodes to a folder, as plain files in the `mews backup`
/// format. Works without a cluster and never writes to its sources.
#[derive(FromArgs, ArgsInfo, Debug, PartialEq, Eq)]
#[argh(
    subcommand,
    name = "export",
    example = "Undo a deletion from two hours ago while the node is running:\n  {command_name} \
               /mnt/usb/rescue --at 2h --bucket photos\n  mews restore /mnt/usb/rescue \
               --allow-access",
    example = "Export a stopped node:\n  {command_name} /mnt/usb/rescue --config \
               /etc/mews/mews.toml",
    example = "Combine the disks of two nodes:\n  {command_name} /mnt/usb/rescue --dir /mnt/a/mews \
               --dir /mnt/b/mews",
    example = "Export one bucket as of a snapshot:\n  {command_name} /mnt/usb/rescue --bucket \
               photos --data /mnt/disk1/mews \\\n    --metadata \
               /mnt/disk1/mews/metadata-snapshots/2026-03-01T12-00-00.000Z-daily",
    error_code(0, "The export is complete."),
    error_code(1, "The export failed, or could not be verified as complete."),
    error_code(2, "Usage error.")
)]
pub struct ExportArgs {
    /// destination folder
    #[argh(positional)]
    pub target: String,
    /// read the last snapshot before this time, such as 2h, 2026-01-31 or 2026-01-31T12:00:00Z; the
    /// node can keep running (default node: the one in ./mews-data, then /var/lib/mews)
    #[argh(option, from_str_fn(parse_moment))]
    pub at: Option<Moment>,
    /// directory of a quickstart or package installation, containing meta and data; can be repeated
    #[argh(option)]
    pub dir: Vec<String>,
    /// configuration file of a node; can be repeated
    #[argh(option)]
    pub config: Vec<String>,
    /// metadata directory or snapshot; can be repeated
    #[argh(option)]
    pub metadata: Vec<String>,
    /// data directory; can be repeated
    #[argh(option)]
    pub data: Vec<String>,
    /// file containing SSE-S3 keys, in the format of encryption_key; can be repeated
    #[argh(option)]
    pub encryption_key_file: Vec<String>,
    /// bucket to export; can be repeated (default: all)
    #[argh(option)]
    pub bucket: Vec<String>,
    /// export only objects under this prefix
    #[argh(option)]
    pub prefix: Option<String>,
    /// also export access keys and their secrets
    #[argh(switch)]
    pub keys: bool,
    /// write SSE-S3 objects decrypted without asking for confirmation
    #[argh(switch)]
    pub yes: bool,
}

impl ExportArgs {
    /// Fails with the reason for a usage error.
    pub(crate) fn check(mut self, default_dir: &str) -> Result<Self, String> {
        if self.at.is_some() && !self.metadata.is_empty() {
            return Err("--at chooses the snapshot; remove it or --metadata".to_owned());
        }
        if self.at.is_some() && self.dir.is_empty() && self.config.is_empty() {
            self.dir.push(default_dir.to_owned());
        }
        if self.dir.is_empty() && self.config.is_empty() && self.metadata.is_empty() {
            return Err("missing --at, --dir, --config or --metadata".to_owned());
        }
        Ok(self)
    }
}
