//! The arguments of `mewsd export`.

use argh::FromArgs;

use crate::moment::{Moment, parse_moment};

/// Export objects from snapshots or stopped nodes to a folder, as plain files in the format of `mews backup`. Needs no cluster, and never writes to its sources.
#[derive(FromArgs, Debug, PartialEq, Eq)]
#[argh(
    subcommand,
    name = "export",
    example = "Undo a deletion of two hours ago, while the node runs:\n  {command_name} \
               /mnt/usb/rescue --at 2h --bucket photos\n  mews restore /mnt/usb/rescue",
    example = "Export a stopped node:\n  {command_name} /mnt/usb/rescue --config \
               /etc/mews/mews.toml",
    example = "Combine the disks of two nodes:\n  {command_name} /mnt/usb/rescue --dir /mnt/a/mews \
               --dir /mnt/b/mews",
    example = "Export one bucket as of a snapshot:\n  {command_name} /mnt/usb/rescue --bucket \
               photos --data /mnt/disk1/mews \\\n    --metadata \
               /mnt/disk1/mews/metadata-snapshots/2026-03-01T12-00-00.000Z-daily",
    error_code(0, "The export is complete."),
    error_code(1, "The export failed, or is not proven to be complete."),
    error_code(2, "Usage error.")
)]
pub struct ExportArgs {
    /// folder for the files
    #[argh(positional)]
    pub target: String,
    /// read the last snapshot before this time, such as 2h, 2026-01-31 or 2026-01-31T12:00:00Z; the node may run (default node: that of ./mews-data, then /var/lib/mews)
    #[argh(option, from_str_fn(parse_moment))]
    pub at: Option<Moment>,
    /// directory of a quickstart or package, with meta and data in it; repeatable
    #[argh(option)]
    pub dir: Vec<String>,
    /// configuration file of a node; repeatable
    #[argh(option)]
    pub config: Vec<String>,
    /// metadata directory or snapshot; repeatable
    #[argh(option)]
    pub metadata: Vec<String>,
    /// data directory; repeatable
    #[argh(option)]
    pub data: Vec<String>,
    /// file with keys of SSE-S3, as in encryption_key; repeatable
    #[argh(option)]
    pub encryption_key_file: Vec<String>,
    /// bucket to export; repeatable (default: all)
    #[argh(option)]
    pub bucket: Vec<String>,
    /// export only the keys with this prefix
    #[argh(option)]
    pub prefix: Option<String>,
    /// also export access keys, with their secrets
    #[argh(switch)]
    pub keys: bool,
    /// write objects of SSE-S3 decrypted, without asking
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
        let sources = [&self.dir, &self.config, &self.metadata, &self.data];
        if sources[..3].iter().all(|paths| paths.is_empty()) {
            return Err("missing --at, --dir, --config or --metadata".to_owned());
        }
        if sources.into_iter().flatten().chain([&self.target]).any(String::is_empty) {
            return Err("a path is empty".to_owned());
        }
        Ok(self)
    }
}
