//! The configuration of a node, as its tasks see it.

use std::time::Duration;

use ipnet::IpNet;
use mews_base::release::Build;

use super::{Consistency, DailyHours, EncryptionKey, Pace};
use crate::acme::Authority;

/// Settings of background work that can change at run time: see `job::variables`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuning {
    pub pace: Pace,
    /// The period in which the scrub checks every block once.
    pub scrub_interval: Duration,
    /// When the scrub may read; `None` for any time.
    pub scrub_hours: Option<DailyHours>,
    /// Whether to keep a daily snapshot of the metadata.
    pub daily_snapshot: bool,
    /// The number of other snapshots to keep. With 0, there is no daily one either.
    pub snapshots_kept: u32,
    /// How long after a daily snapshot the blocks of deleted data stay on disk. The newest one
    /// holds them for as long as it is the newest, unless this is zero.
    pub snapshot_hold: Duration,
    /// The operator has chosen that duration, so it applies to the [other
    /// snapshots](Self::firm_hold) too.
    pub is_hold_set: bool,
    /// The highest percentage of blocks that may be orphans for their quarantine or deletion. Above
    /// it, the database is probably the wrong one.
    pub orphans_max: u8,
    /// The bytes per second that this node may send in blocks of background jobs.
    pub background_rate: Option<u64>,
    /// When that limit is lifted.
    pub background_hours: Option<DailyHours>,
    /// The bytes per second that this node may send to other zones.
    pub traffic_rate: Option<u64>,
    /// When that limit is lifted.
    pub traffic_hours: Option<DailyHours>,
}

impl Tuning {
    /// The duration of the holds that never yield. Their default is shorter, because they can fill
    /// a disk.
    pub fn firm_hold(self) -> Duration {
        const DEFAULT: Duration = Duration::from_hours(3 * 24);
        if self.is_hold_set { self.snapshot_hold } else { self.snapshot_hold.min(DEFAULT) }
    }

    /// How long the trash keeps a deletion: as long as the daily holds do at least. `None` if the
    /// settings turn it off.
    pub fn trash_lifetime(self) -> Option<Duration> {
        const DAY: Duration = Duration::from_hours(24);
        if !self.daily_snapshot || self.snapshots_kept == 0 || self.snapshot_hold <= DAY {
            return None;
        }
        Some(self.snapshot_hold.saturating_sub(DAY))
    }
}

impl Default for Tuning {
    fn default() -> Self {
        const DAY: Duration = Duration::from_hours(24);
        Self {
            pace: Pace::Normal,
            scrub_interval: 30 * DAY,
            scrub_hours: None,
            daily_snapshot: true,
            snapshots_kept: 2,
            snapshot_hold: 5 * DAY,
            is_hold_set: false,
            orphans_max: 50,
            background_rate: None,
            background_hours: None,
            traffic_rate: None,
            traffic_hours: None,
        }
    }
}

/// The configuration of websites.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebConfig {
    /// `bucket.ROOT_DOMAIN` in a Host header selects a bucket's website. Lower case, without a
    /// leading dot.
    pub root_domain: Option<String>,
    /// The default index document of a website.
    pub index: String,
    /// Whether to serve pages from the copies within reach if there is no quorum.
    pub serve_stale: bool,
    pub redirect_to_https: bool,
}

/// The ports of an API on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ports {
    pub http: Option<u16>,
    pub tls: Option<u16>,
}

impl Default for WebConfig {
    fn default() -> Self {
        Self {
            root_domain: None,
            index: "index.html".to_owned(),
            serve_stale: false,
            redirect_to_https: false,
        }
    }
}

/// When and how buckets move to more index shards: see `job::reshard`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resharding {
    /// A bucket moves once a node has this many of its objects or versions.
    pub objects_min: u64,
    /// The number of new shards: at most 256, one for each partition.
    pub shards: u16,
    /// Rows of each old shard in a slice. With 16 shards, 64 make slices of about 800 keys.
    pub page_rows: usize,
    /// The time between two runs of the job.
    pub interval: Duration,
}

impl Resharding {
    /// The time from the moment that all nodes know of a move to its first slice.
    pub fn start_delay(&self) -> Duration {
        6 * self.interval
    }
}

impl Default for Resharding {
    fn default() -> Self {
        Self { objects_min: 100_000, shards: 256, page_rows: 64, interval: Duration::from_secs(10) }
    }
}

/// The sizes of the steps of anti-entropy: see `job::sync`. Only the simulator changes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncLimits {
    /// A range with at most this many rows is not split further: their keys and hashes take a few
    /// KiB.
    pub leaf_rows: u64,
    /// Hashes or payloads per question: some 256 KiB of hashes with keys of 1 KiB, usually a tenth
    /// of that.
    pub page_rows: usize,
    /// The memory for rows that wait for their payloads: some 70,000 rows.
    pub waiting_bytes: usize,
}

impl Default for SyncLimits {
    fn default() -> Self {
        Self { leaf_rows: 64, page_rows: 256, waiting_bytes: 16 << 20 }
    }
}

/// The minimum length in bytes of a part, except for the last one.
pub const PART_MIN: u64 = 5 << 20;

/// The checked configuration, with defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub build: Build<'static>,
    pub region: String,
    /// Whether to refuse signatures for another region.
    pub region_strict: bool,
    /// Whether to accept Signature Version 2.
    pub signature_v2: bool,
    /// `bucket.ROOT_DOMAIN` in a Host header selects a bucket. Lower case, without a leading dot.
    pub root_domain: Option<String>,
    pub web: WebConfig,
    /// The URL of the S3 API for clients, if the configuration names it.
    pub public_url: Option<String>,
    pub s3_ports: Ports,
    pub web_ports: Ports,
    /// Whether the Admin API serves the web console.
    pub console: bool,
    /// The size of the blocks that objects are cut into, in bytes.
    pub block_size: u32,
    /// The bytes of blocks from slow lines that this node keeps for further reads.
    pub block_cache_size: u64,
    /// Payloads up to this many bytes are stored in a row.
    pub inline_max: u32,
    /// The minimum length of a part, except for the last one: [`PART_MIN`], but for the simulator.
    pub part_min: u64,
    /// The zstd level for blocks; `None` disables compression.
    pub compression: Option<i32>,
    /// The number of index shards of a new bucket, in a cluster of up to eight storage nodes.
    pub index_shards: u16,
    /// The tombstones that a replica skips for one page of a listing, at most.
    pub list_skips_max: usize,
    /// Only tests lower this, so that the scans of a small store have many pages.
    pub page_rows_max: usize,
    /// A job's run ends after this time, and the job starts again. A run keeps the view from its
    /// start, and a new layout waits for every run with an older view. Only the simulator changes
    /// it.
    pub slice_length: Duration,
    /// `None` only in the simulator, where most runs have no moves.
    pub resharding: Option<Resharding>,
    pub sync: SyncLimits,
    /// How long replaced or deleted data stays listed, for reads in flight. After that, its blocks
    /// stay on disk for the same time.
    pub block_delay: Duration,
    /// How long closed uploads and tombstones are kept.
    pub tombstone_delay: Duration,
    /// The bytes of the database that the trash's rows may take, however large the disk is.
    pub trash_budget: u64,
    pub consistency: Consistency,
    pub tuning: Tuning,
    /// The interval between automatic snapshots that hold blocks; `None` disables them.
    pub snapshot_interval: Option<Duration>,
    /// Whether daily snapshots have a directory of their own, instead of the data directories.
    pub has_snapshots_dir: bool,
    /// The replication factor of a cluster's first layout. Later, each layout has its own.
    pub replication_factor: u16,
    /// Whether changes are synced to disk before they are acknowledged, instead of only handed to
    /// the operating system.
    pub metadata_fsync: bool,
    /// The time without a new part after which an unfinished upload is aborted, if ever.
    pub upload_idle_max: Option<Duration>,
    /// The longest retention that a client may give a version.
    pub retention_days_max: Option<u32>,
    /// Whether requests without a signature can be allowed.
    pub allow_public_access: bool,
    /// The proxies whose `X-Forwarded-*` fields are believed; `None` if the configuration does not
    /// say whether there are any.
    pub trusted_proxies: Option<Vec<IpNet>>,
    /// The cluster's keys for encrypted objects: the first encrypts, all decrypt.
    pub encryption_keys: Vec<EncryptionKey>,
    /// Where TLS certificates come from, if the cluster gets them by ACME.
    pub acme: Option<Authority>,
    /// The names of the webhooks to which this node can deliver events.
    pub webhooks: Vec<String>,
    /// For each of them, its name with the host and the port of its URL, whose rest may be a
    /// secret.
    pub webhook_hosts: Vec<String>,
    /// The program that gets alerts, and its arguments. Empty if there is none.
    pub alert_command: Vec<String>,
}

impl Config {
    pub fn has_webhook(&self, name: &str) -> bool {
        self.webhooks.iter().any(|each| each == name)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            build: Build::current(None, false),
            region: "mews".to_owned(),
            region_strict: false,
            signature_v2: true,
            root_domain: None,
            web: WebConfig::default(),
            public_url: None,
            s3_ports: Ports::default(),
            web_ports: Ports::default(),
            console: true,
            block_size: 1 << 20,
            block_cache_size: 256 << 20,
            // Two pages of the database. A larger row would be cheaper as a file.
            inline_max: 8 << 10,
            sync: SyncLimits::default(),
            part_min: PART_MIN,
            compression: Some(1),
            index_shards: 16,
            // Some 15 MB of rows, which a board reads well within the timeout of a call.
            list_skips_max: 1 << 17,
            page_rows_max: usize::MAX,
            slice_length: Duration::from_secs(20),
            resharding: Some(Resharding::default()),
            block_delay: Duration::from_mins(10),
            tombstone_delay: Duration::from_hours(24),
            trash_budget: 512 << 20,
            consistency: Consistency::Consistent,
            tuning: Tuning::default(),
            snapshot_interval: None,
            has_snapshots_dir: false,
            replication_factor: 3,
            metadata_fsync: true,
            upload_idle_max: Some(Duration::from_hours(7 * 24)),
            retention_days_max: None,
            allow_public_access: true,
            trusted_proxies: None,
            encryption_keys: Vec::new(),
            acme: None,
            webhooks: Vec::new(),
            webhook_hosts: Vec::new(),
            alert_command: Vec::new(),
        }
    }
}
