//! The paths and documents in `.mews`, the hidden folder of a backup.
//!
//! Each document is one line of JSON that ends with a *seal*: a checksum of the line. So a flipped
//! bit is detected, and costs only that line.
//!
//! A *run* is one execution of the backup. Runs are numbered from 1. The *catalog* has an [`Entry`]
//! for each version of each object, which says in which runs the store had that version.

use std::collections::{BTreeMap, BTreeSet};

use mews_admin_api::api::{BucketRecord, ObjectRecord};
use mews_base::{checksum::Algorithm, date, time::Timestamp};
use mews_domain::digest;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The version of this format. Only a change that earlier releases would misread raises the number.
/// A new field does not, because earlier releases ignore unknown fields.
pub const FORMAT: u32 = 1;

// All these paths are relative to the folder of the backup.
pub const META_DIR: &str = ".mews";
pub const IDENTITY_FILE: &str = ".mews/backup.json";
pub const LOCK_FILE: &str = ".mews/lock";
pub const JOURNAL_FILE: &str = ".mews/journal.json";
pub const DAMAGED_LINES_FILE: &str = ".mews/damaged-lines.txt";
pub const RUNS_DIR: &str = ".mews/runs";
/// A second copy of the last run's file. If the backup has only one run, damage to that file would
/// otherwise cost all settings and permissions of the buckets.
pub const SPARE_RUN_FILE: &str = ".mews/last-run.json";
pub const CATALOG_DIR: &str = ".mews/catalog";
/// The contents of deleted objects, and of versions that are not the current ones.
pub const VERSIONS_DIR: &str = ".mews/versions";
/// Unknown files that a run has moved out of the place of an object.
pub const FOUND_DIR: &str = ".mews/found";
/// New files wait here until a commit renames them into place.
pub const STAGING_DIR: &str = ".mews/incoming";

/// The file `backup.json`: the store that this backup belongs to, and the options that it
/// remembers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    pub format: u32,
    pub cluster_id: String,
    /// Whether only `mewsd export` has written to the folder, so that an export may continue it.
    #[serde(rename = "export", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_export: bool,
    /// The kinds of different names that the disk of the last run took for equal, such as `case`.
    /// If they change, the backup has moved, and two keys may share a file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub equal_names: Vec<String>,
    /// The number of the last run that has begun. Entries of the catalog refer to runs by their
    /// numbers, so no number may be used twice, even if the files of all runs are lost.
    pub last_run: u64,
    /// How long deleted and replaced objects stay in the backup (`--keep`).
    pub keep_secs: u64,
    /// Whether the operator has agreed that objects with SSE-S3 are stored decrypted.
    pub decrypts: bool,
    /// The owner's answers about large deletions, by the name of the bucket's folder.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub consents: BTreeMap<String, Consent>,
    /// The first run that has looked for purged versions. Earlier purges raise no question. `None`
    /// in the backups of 0.10.0 and earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purges_from_run: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success: Option<ReportedSuccess>,
    /// The random ID under which the store keeps the number of this folder's last run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The last number that the store has acknowledged under that ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledged_run: Option<u64>,
    /// Whether a run has found the store rolled back, and objects may still be missing there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rolled_back: bool,
}

impl Identity {
    /// Forgets what was true only of the store so far, for `--adopt`.
    pub fn forget_store(&mut self) {
        self.forget_acknowledgements();
        for consent in self.consents.values_mut() {
            consent.bucket_id = None;
        }
    }

    /// Ends a rollback. Until the store acknowledges another run, no further one is noticed.
    pub fn forget_acknowledgements(&mut self) {
        self.last_success = None;
        self.acknowledged_run = None;
        self.rolled_back = false;
    }

    pub fn is_rolled_back(&self) -> bool {
        self.rolled_back || self.last_success.as_ref().is_some_and(|success| success.rolled_back)
    }
}

/// The last successful run whose report the store has acknowledged. A store that later has an older
/// report was rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportedSuccess {
    /// The name of the report.
    pub name: String,
    /// The `lastSuccess` of the report, by the store's clock.
    pub time: String,
    /// Means the same as [`Identity::rolled_back`]. Release 0.11.0 knows only this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rolled_back: bool,
}

/// The state of the question "Most of this bucket was deleted. Was that meant?" for one bucket. The
/// deleted objects stay in the backup until the owner agrees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Consent {
    /// The owner has been asked about the deletions that runs up to this number have noticed.
    pub shown_run: u64,
    /// The owner has agreed to the deletions that runs up to this number have noticed.
    pub agreed_run: u64,
    /// Whether the owner has agreed to all future deletions, too (`--turns-over`).
    pub turns_over: bool,
    /// The bucket to which `turns_over` applies. `None` until a run has copied that bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket_id: Option<String>,
    /// The IDs and further aliases by which answers have named the bucket. They are remembered,
    /// because a scheduled command goes on using them after the bucket's deletion.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub other_names: BTreeSet<String>,
}

/// The file `runs/N.json`: the outcome of one run, and the settings of all buckets at that time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunRecord {
    pub number: u64,
    pub started: String,
    /// `None` if the run was interrupted. The objects that it did not reach are as in the previous
    /// run.
    pub finished: Option<String>,
    /// The end of the run by the slowest clock; `started` and `finished` are by the fastest one. A
    /// lifecycle rule explains a deletion only if the object was due by this time. `None` if the
    /// run was killed, and in the runs of 0.5.0 and earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earliest_end: Option<String>,
    /// Whether the store reported lost data or was rolled back, so that objects may be missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub after_loss: bool,
    /// The number of *omissions*: objects, buckets and other items that the run could not copy.
    pub omissions: u64,
    /// A line of text for each of the first omissions. In the file, this field is called `gaps`.
    #[serde(rename = "gaps", default, skip_serializing_if = "Vec::is_empty")]
    pub omission_texts: Vec<String>,
    pub buckets: Vec<BucketState>,
    /// The buckets that this run had, but whose objects have expired. The run itself is kept only
    /// because another bucket has lost most of its objects, and the owner has not said yet whether
    /// that was meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expired_buckets: Vec<BucketState>,
    /// A copy of `backup.json`, which replaces that file if it is damaged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Identity>,
}

impl RunRecord {
    pub fn start_time(&self) -> Timestamp {
        parse_time(&self.started)
    }

    /// The time after which the run has copied nothing. An interrupted run has recorded no end, so
    /// it ends with `next_start`, the start of the next run. Without one, it has not ended.
    pub fn find_end(&self, next_start: Option<Timestamp>) -> Option<Timestamp> {
        match &self.finished {
            Some(finished) => Some(parse_time(finished)),
            None => next_start.map(|next_start| next_start.max(self.start_time())),
        }
    }
}

/// One bucket, as a run has recorded it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BucketState {
    /// The name of the bucket's folder in the backup. Usually, this is the bucket's global alias.
    pub folder: String,
    pub bucket: BucketRecord,
    /// The last run that has copied this bucket. A run with `--bucket` leaves the others as they
    /// are.
    pub copied_in_run: u64,
    /// The number of versions that the bucket had. `None` if the run has not listed them all.
    pub objects: Option<u64>,
    pub bytes: u64,
    /// The start of the run that first saw the bucket's lifecycle configuration. `None` if the
    /// bucket had it in its first run, and in the runs of 0.10.0 and earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifecycle_since: Option<String>,
    /// Whether a restore of the bucket was unfinished when it was copied. The run may then have the
    /// very contents that this restore was to replace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub during_restore: bool,
}

impl BucketState {
    /// Whether a name on the command line means this bucket: its folder, its ID or a global alias.
    pub fn is_named(&self, name: &String) -> bool {
        *name == self.folder || *name == self.bucket.id || self.bucket.global_aliases.contains(name)
    }
}

/// An access key with its secret, as `--keys` stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyRecord {
    pub access_key_id: String,
    pub secret_access_key: String,
    pub name: String,
    pub create_bucket: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_objects: Option<u64>,
    pub expiration: Option<String>,
}

/// A line of the catalog: one version of an object, and the range of runs in which the store had
/// it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    pub object: ObjectRecord,
    /// The run that has first seen this version.
    pub first_run: u64,
    /// The first run that has found this version deleted or changed. `None` while the store has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gone_in_run: Option<u64>,
    /// The path of the content, relative to the backup. Entries of one object key share a file if
    /// their bytes are equal. For an empty object such as `photos/`, which stands for a folder,
    /// this is that folder, with a final slash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The lengths of the parts, if the version was a multipart upload. Its ETag depends on them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<u64>,
    /// The backup's own checksum, for a version that has no usable checksum or ETag in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crc64nvme: Option<String>,
    /// Why the backup lacks the content. `None` if nothing is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<MissingReason>,
}

/// Why the backup lacks the content of a version. The catalog stores the reason as text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum MissingReason {
    /// The backup once had the file, but the file has disappeared.
    LostFile,
    /// The version has SSE-C, so it can only be read with the encryption key of its client.
    ClientKey,
    /// The version has SSE-S3, and the operator has not agreed to a decrypted copy.
    NotDecrypted,
    /// The file would exceed the size limit of the backup's file system.
    TooLarge,
    /// No run could copy the content, for this other reason.
    NotCopied(String),
}

impl MissingReason {
    /// The text in messages and in the catalog. Existing backups have these texts, and a stored
    /// reason is recognised by its text. So the texts must not change.
    fn as_text(&self) -> &str {
        match self {
            Self::LostFile => "its file is gone from the backup, and the store no longer has it",
            Self::ClientKey => "encrypted with a key of its client (SSE-C)",
            Self::NotDecrypted => {
                "encrypted (SSE-S3). To store such objects decrypted, add --yes once"
            }
            Self::TooLarge => "too large for this file system",
            Self::NotCopied(reason) => reason,
        }
    }

    /// Whether each further run will fail in the same way, until a person changes something.
    pub fn is_lasting(&self) -> bool {
        matches!(self, Self::ClientKey | Self::NotDecrypted | Self::TooLarge)
    }
}

impl std::fmt::Display for MissingReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_text())
    }
}

impl From<String> for MissingReason {
    fn from(stored: String) -> Self {
        let known = [Self::LostFile, Self::ClientKey, Self::NotDecrypted, Self::TooLarge];
        known
            .into_iter()
            .find(|reason| reason.as_text() == stored)
            .unwrap_or(Self::NotCopied(stored))
    }
}

impl From<MissingReason> for String {
    fn from(reason: MissingReason) -> Self {
        reason.to_string()
    }
}

impl Entry {
    /// Whether the store had this version at the end of the run with this number.
    pub fn is_in_run(&self, run: u64) -> bool {
        self.first_run <= run && self.gone_in_run.is_none_or(|gone| run < gone)
    }

    /// Whether the store still had this version in the last run.
    pub fn is_present(&self) -> bool {
        self.gone_in_run.is_none()
    }

    /// The file with the bytes of this version. Delete markers and folder markers have none.
    pub fn content_file(&self) -> Option<&str> {
        if has_content(&self.object) { self.file.as_deref() } else { None }
    }
}

/// Whether this is one of the empty objects with which clients create folders, such as `photos/`.
pub fn is_folder_marker(object: &ObjectRecord) -> bool {
    !object.delete_marker && object.size == 0 && object.key.ends_with('/')
}

/// Whether a version needs a file in the backup.
pub fn has_content(object: &ObjectRecord) -> bool {
    !object.delete_marker && !is_folder_marker(object)
}

/// An ID that is equal for all versions of one key that have the same bytes. The ETag alone would
/// not do, because two contents can have one MD5 sum.
pub fn identify_content(folder: &str, object: &ObjectRecord) -> String {
    let ObjectRecord { key, etag, size, checksum, .. } = object;
    let checksum = checksum.as_ref().map_or("", |checksum| &checksum.value);
    let text = format!("{folder}\n{etag}\n{size}\n{checksum}\n{key}");
    digest::sha256_hex(text.as_bytes())[..32].to_owned()
}

/// The path for a content that is not the current version of its key, such as
/// `.mews/versions/4f/4f07…`.
pub fn version_file(content_id: &str) -> String {
    format!("{VERSIONS_DIR}/{}/{content_id}", &content_id[..2])
}

/// Whether a path is in the *tree*: the ordinary folders of the buckets, outside `.mews`.
pub fn is_in_tree(path: &str) -> bool {
    path.split('/').next() != Some(META_DIR)
}

/// Whether a path that was read from a document stays inside the backup. `../x` and `/x` do not.
pub fn is_contained(path: &str) -> bool {
    let path = path.trim_suffix('/');
    path.split('/').all(|name| !matches!(name, "" | "." | ".."))
}

/// Parses a time in ISO 8601. An invalid text gives the beginning of 1970.
pub fn parse_time(text: &str) -> Timestamp {
    date::parse_iso8601(text.as_bytes()).unwrap_or_default()
}

/// The end of a line whose JSON begins with `content`: the field `crc32`, and the closing brace.
fn format_seal(content: &[u8]) -> String {
    let checksum = digest::compute_checksum(Algorithm::Crc32, content);
    format!(",\"crc32\":\"{}\"}}", digest::to_hex(&checksum.value))
}

const SEAL_LEN: usize = r#","crc32":"00000000"}"#.len();

/// Appends a document to `text`, as a sealed line. The document must be a JSON object.
pub fn push_line(text: &mut Vec<u8>, document: &impl Serialize) {
    let start = text.len();
    serde_json::to_writer(&mut *text, document).expect("documents have only strings as keys");
    // The seal has its own closing brace.
    text.pop();
    let seal = format_seal(&text[start..]);
    text.extend(seal.bytes().chain(*b"\n"));
}

/// Whether a line ends with the right checksum.
pub fn is_sealed(line: &[u8]) -> bool {
    let line = line.trim_ascii_end();
    let Some(content_len) = line.len().checked_sub(SEAL_LEN) else { return false };
    let (content, seal) = line.split_at(content_len);
    seal == format_seal(content).as_bytes()
}

/// Parses a sealed line. Returns `None` if the line is damaged.
pub fn parse_line<T: DeserializeOwned>(line: &[u8]) -> Option<T> {
    if !is_sealed(line) {
        return None;
    }
    // Checking the whole line for UTF-8 is faster than letting the parser check each string.
    serde_json::from_str(std::str::from_utf8(line).ok()?).ok()
}

/// Names a version in a message, such as `photos/cat.jpg (version 3f)`.
pub fn format_version(bucket: &str, object: &ObjectRecord) -> String {
    match &object.version_id {
        Some(id) => format!("{bucket}/{} (version {id})", object.key),
        None => format!("{bucket}/{}", object.key),
    }
}
