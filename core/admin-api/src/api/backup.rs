//! The reports of backups.

use mews_base::shell::quote;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReportBackupRequest {
    /// Such as `HOST:DIR`.
    pub name: String,
    /// Why the run has not copied everything. Null after a success.
    pub failure: Option<String>,
    /// The versions in the backup.
    pub objects: u64,
    pub bytes: u64,
    /// The time without a success after which the status warns. 0 for never. Null keeps the present
    /// value.
    pub overdue_after_secs: Option<u64>,
    /// The deletions that await an answer. Null keeps the present ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletions: Option<Vec<BackupDeletion>>,
}

impl ReportBackupRequest {
    /// The most bytes in `name`.
    pub const NAME_MAX: usize = 1024;
    /// The most bytes in `failure`. Every node stores it, and each status contains it.
    pub const FAILURE_MAX: usize = 4096;
    /// The most items in `deletions`.
    pub const DELETIONS_MAX: usize = 16;
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct BackupResp {
    pub name: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub last_run: String,
    /// Why the last run has not copied everything.
    pub failure: Option<String>,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub last_success: Option<String>,
    /// The versions in the backup at its last success.
    pub objects: u64,
    pub bytes: u64,
    pub overdue_after_secs: Option<u64>,
    pub overdue: bool,
    /// The deletions that the last run has asked about.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deletions: Vec<BackupDeletion>,
    /// The last answers, for the next run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub answers: Vec<BackupAnswer>,
}

/// Most of the objects or versions in a bucket were deleted or overwritten. The backup keeps them
/// until the owner agrees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupDeletion {
    /// Its folder in the backup.
    pub bucket: String,
    /// The objects that were deleted or overwritten. 0 if the question is about permanently deleted
    /// versions instead.
    pub objects: u64,
    /// The run that has noticed the last of them.
    pub run: u64,
    /// The start of that run. Empty if it is unknown.
    pub noticed: String,
    /// The run that has most of them. 0 if they have vanished during the first one.
    pub restore_run: u64,
    /// The folder of the backup, on its machine.
    pub dir: Option<String>,
}

impl BackupDeletion {
    /// Whether most versions of the bucket were deleted for good, although most of its current
    /// objects are still there.
    pub fn is_purge(&self) -> bool {
        self.objects == 0
    }

    /// The command that gets the objects back.
    pub fn format_recovery(&self) -> String {
        let dir = self.dir.as_deref().map_or("DIR".to_owned(), quote);
        match self.restore_run {
            0 => format!("mews backup find {dir} {}", quote(&format!("{}/", self.bucket))),
            // Restore into a new bucket, because in the bucket itself the old versions would end up
            // on top of the current ones.
            run if self.is_purge() => {
                let bucket = quote(&self.bucket);
                let copy = self.name_copy();
                format!("mews restore {dir} --bucket {bucket} --at {run} --to {copy}")
            }
            run => format!("mews restore {dir} --bucket {} --at {run}", quote(&self.bucket)),
        }
    }

    /// A valid name for a new bucket, such as `dumps-run-7`.
    fn name_copy(&self) -> String {
        // With the longest number, this leaves a name of 63 characters, the most that S3 allows.
        const STEM_MAX: usize = 38;
        let letters = self.bucket.chars().take(STEM_MAX);
        let stem: String =
            letters.map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
        format!("{stem}-run-{}", self.restore_run)
    }
}

/// The owner agrees that a deletion may expire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct BackupAnswer {
    pub bucket: String,
    /// As in the deletion. The answer covers no later run.
    pub run: u64,
    pub noticed: String,
    /// Whether all later deletions in the bucket may expire, too.
    pub turns_over: bool,
}

/// What the cluster remembers of the folder of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct BackupFolderResp {
    /// The number of the last run that has reached its end. Null if none was recorded.
    pub last_run: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UpdateBackupFolderRequest {
    /// 32 random hexadecimal digits in lower case.
    pub id: String,
    /// A number below the recorded one changes nothing.
    pub last_run: u64,
}

/// The machine and the folder in the default name of a backup: `HOST:DIR`, or
/// `HOST:DIR for BUCKET,BUCKET`.
pub fn locate_backup(name: &str) -> Option<(&str, &str)> {
    let (host, rest) = name.split_once(':').filter(|(_, rest)| rest.starts_with('/'))?;
    let selection = rest.rsplit_once(" for ").filter(|(_, buckets)| !buckets.contains(['/', ' ']));
    Some((host, selection.map_or(rest, |(folder, _)| folder)))
}
