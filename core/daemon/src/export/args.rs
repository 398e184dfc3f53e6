//! The arguments of `mewsd export`.

use argh::FromArgs;

/// Export objects from stopped nodes to a folder, as plain files in the format of `mews backup`. Needs no cluster, and never writes to its sources.
#[derive(FromArgs, Debug, PartialEq, Eq)]
#[argh(
    subcommand,
    name = "export",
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
    /// also export access keys, with their secrets
    #[argh(switch)]
    pub keys: bool,
    /// write objects of SSE-S3 decrypted, without asking
    #[argh(switch)]
    pub yes: bool,
}

impl ExportArgs {
    /// Fails with the reason for a usage error.
    pub(crate) fn check(self) -> Result<Self, String> {
        let sources = [&self.dir, &self.config, &self.metadata, &self.data];
        if sources[..3].iter().all(|paths| paths.is_empty()) {
            return Err("missing --dir, --config or --metadata".to_owned());
        }
        if sources.into_iter().flatten().chain([&self.target]).any(String::is_empty) {
            return Err("a path is empty".to_owned());
        }
        Ok(self)
    }
}
