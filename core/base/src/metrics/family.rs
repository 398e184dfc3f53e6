//! All metrics, with names, labels and help texts.
//!
//! Metrics that Garage has too keep its names, so that its dashboards and alerts work. Others begin
//! with `mews_` and follow Prometheus's naming rules.

use std::fmt::Write as _;

/// A metric, with one sample for each set of labels.
#[derive(Debug, PartialEq, Eq)]
pub struct Family {
    pub name: &'static str,
    pub kind: MetricKind,
    pub labels: &'static [&'static str],
    /// One line of help.
    pub help: &'static str,
}

/// The type of a metric in Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Only grows, until the process ends.
    Counter,
    Gauge,
    /// Counts of values by size, as `_bucket`, `_sum` and `_count`.
    Histogram,
}

impl MetricKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

macro_rules! families {
    ($($id:ident = $name:literal $kind:ident [$($label:literal),*] $help:literal;)*) => {
        $(
            #[doc = $help]
            pub static $id: Family =
                Family { name: $name, kind: MetricKind::$kind, labels: &[$($label),*], help: $help };
        )*

        /// In the order of the page.
        pub static ALL: &[&Family] = &[$(&$id),*];
    };
}

families! {
    BUILD_INFO = "garage_build_info" Gauge ["version"] "Version of the program. Always 1.";
    MEWS_BUILD_INFO = "mews_build_info" Gauge ["version"] "Version of the program. Always 1.";
    NODE_INFO = "mews_node_info" Gauge ["id", "name"] "ID and name of this node. Always 1.";
    UPTIME = "mews_uptime_seconds" Gauge [] "Uptime of the process.";
    REPLICATION_FACTOR = "garage_replication_factor" Gauge [] "Replication factor of the current layout.";
    LOCAL_DISK_AVAIL = "garage_local_disk_avail" Gauge ["volume"] "Free bytes on the file systems \
         of the data directories (data) and the metadata directory (metadata), updated every ten \
         seconds.";
    LOCAL_DISK_TOTAL = "garage_local_disk_total" Gauge ["volume"] "Size of the file systems of the \
         data directories (data) and the metadata directory (metadata).";
    REQUESTS_IN_FLIGHT = "mews_requests_in_flight" Gauge [] "Client requests in progress.";
    PEER_REQUESTS_IN_FLIGHT = "mews_peer_requests_in_flight" Gauge [] "Requests from other nodes in progress.";
    PANICS = "mews_panics_total" Counter [] "Panics, each of which ended one request or background \
         job.";

    CLUSTER_HEALTHY = "cluster_healthy" Gauge [] "1 if all storage nodes are connected.";
    CLUSTER_AVAILABLE = "cluster_available" Gauge [] "1 if all partitions have a quorum.";
    CLUSTER_KNOWN_NODES = "cluster_known_nodes" Gauge [] "Known nodes, including this one.";
    CLUSTER_CONNECTED_NODES = "cluster_connected_nodes" Gauge [] "Connected nodes, including this one.";
    CLUSTER_STORAGE_NODES = "cluster_storage_nodes" Gauge [] "Storage nodes of the active layouts.";
    CLUSTER_STORAGE_NODES_OK = "cluster_storage_nodes_ok" Gauge [] "Connected storage nodes.";
    CLUSTER_PARTITIONS = "cluster_partitions" Gauge [] "Partitions of the current layout.";
    CLUSTER_PARTITIONS_QUORUM = "cluster_partitions_quorum" Gauge [] "Partitions with a quorum.";
    CLUSTER_PARTITIONS_ALL_OK = "cluster_partitions_all_ok" Gauge [] "Partitions with all nodes connected.";
    CLUSTER_WRITABLE = "mews_cluster_writable" Gauge [] "1 if all partitions have a write quorum \
         of storage nodes with free disk space.";
    NODES_WITH_PROBLEMS = "mews_nodes_with_problems" Gauge [] "Nodes that need their operator: \
         known loss, unreadable objects, a missing encryption key, rows that are held back, a jump \
         of the clock, no free inodes.";
    PROBLEMS = "mews_problems" Gauge ["code", "severity"] "Problems of the cluster that this node \
         knows of, as in `mews status`.";
    PRESSING_PROBLEMS = "mews_pressing_problems" Gauge ["code", "severity", "id", "name"] "Problems \
         that deserve an alert if they last three more minutes, with their node, or the bucket or \
         key of their quota. Without deliberate and accepted ones, planned absences, and symptoms \
         of other problems.";
    STORAGE_NODES_AWAY = "mews_storage_nodes_away" Gauge [] "Storage nodes that are off on \
         purpose, and within the time that they may be away.";
    BACKUP_LAST_SUCCESS = "mews_backup_last_success_timestamp_seconds" Gauge ["name"] "When a \
         backup has last reported a success. 0 if it never has.";
    UNWRITABLE_DIRECTORIES = "mews_unwritable_directories" Gauge [] "Directories of this node on a \
         disk that is read-only, failing, hung or missing.";
    DISK_STATE = "mews_disk_state" Gauge ["volume", "path", "state"] "1 for the state of each \
         directory of this node: `ok`, `full`, `failing`, `hung` or `missing`.";
    DISK_ERRORS = "mews_disk_errors" Gauge ["volume", "path", "kind"] "`read`, `write` and \
         `checksum` errors of a directory since the last `mews disk clear`.";
    DISK_AVAILABLE = "mews_disk_available_bytes" Gauge ["volume", "path"] "Free space in the file \
         system of a directory. Absent while it is failing, hung or missing.";
    DISK_SIZE = "mews_disk_size_bytes" Gauge ["volume", "path"] "Size of the file system of a \
         directory. Absent while it is failing, hung or missing.";
    DISK_VERIFIED = "mews_disk_verified_timestamp_seconds" Gauge ["volume", "path"] "When IO has \
         last found the disk of a directory in place. An idle disk is not checked.";
    CERTIFICATE_EXPIRY = "mews_certificate_expiry_seconds" Gauge [] "Time until the first TLS \
         certificate of this node expires. 0 if it has expired. Absent without TLS.";
    CERTIFICATE_EXPIRES_SOON = "mews_certificate_expires_soon" Gauge [] "1 if a TLS certificate of \
         this node expires within 14 days, or within the last 7 % of its life if that is shorter, \
         or if it is missing.";
    CLUSTER_NODE_CONNECTED = "cluster_layout_node_connected" Gauge ["id", "role_zone", "role_capacity", "role_gateway"] "1 if this node of the layout is connected.";
    CLUSTER_NODE_DISCONNECTED_TIME = "cluster_layout_node_disconnected_time" Gauge ["id", "role_zone", "role_capacity", "role_gateway"] "Seconds \
         since this node of the layout was last connected. Absent if it never was.";
    PEER_ROUND_TRIP = "mews_peer_round_trip_seconds" Gauge ["id", "name"] "Smoothed round-trip time \
         to a connected node. 0 for the node itself.";
    PEER_CLOCK_SKEW = "mews_peer_clock_skew_seconds" Gauge ["id", "name"] "Clock offset of a \
         connected node. Positive if its clock is ahead of this node.";
    MISSING_BLOCKS = "mews_missing_blocks" Gauge ["id"] "Blocks that a storage node may lack: \
         queued for fetching, or unavailable on all nodes.";
    LAG_BYTES = "mews_lag_bytes" Gauge ["id"] "Estimate of the bytes that a storage node lacks, \
         also while it is down.";
    CATCH_UP = "mews_catch_up_seconds" Gauge ["id"] "Estimate of the time in which a connected \
         storage node fetches its missing blocks. 0 without an estimate.";
    COPIES = "mews_copies" Gauge [] "Copies of each object in the newest layout.";
    COMPLETE_COPIES = "mews_complete_copies" Gauge [] "Copies of each object that are known to be \
         complete and reachable.";
    RELAYED_PAIRS = "mews_relayed_pairs" Gauge [] "Pairs of nodes that talk through a relay.";
    LINE_ROUND_TRIP = "mews_line_round_trip_seconds" Gauge ["from_zone", "to_zone"] "Smoothed round-trip time between two zones.";
    LINE_RATE = "mews_line_bytes_per_second" Gauge ["from_zone", "to_zone"] "Rate at which blocks \
         have last moved from one zone to another. Absent before any have.";
    LAYOUT_VERSION = "mews_layout_version" Gauge [] "Newest known layout version.";
    LAYOUT_VERSIONS_IN_FORCE = "mews_layout_versions_in_force" Gauge [] "Active layout versions. \
         More than 1 during a layout change.";
    LAYOUT_WAITING = "mews_layout_waiting_nodes" Gauge [] "Nodes that block a layout change.";
    RECOVERING = "mews_recovering" Gauge [] "1 while this node fetches rows that its database \
         lost.";

    API_S3_REQUESTS = "api_s3_request_counter" Counter ["api_endpoint"] "Requests to the S3 API.";
    API_S3_ERRORS = "api_s3_error_counter" Counter ["api_endpoint", "status_code"] "Failed requests to the S3 API.";
    API_S3_DURATION = "api_s3_request_duration" Histogram ["api_endpoint"] "Request duration, from \
         the request head to the last byte of the response.";
    S3_RECEIVED = "mews_s3_received_bytes_total" Counter [] "Bytes received in request bodies of \
         the S3 API.";
    S3_SENT = "mews_s3_sent_bytes_total" Counter [] "Bytes sent in response bodies of the S3 API.";
    WEB_REQUESTS = "web_request_counter" Counter ["method"] "Requests to websites.";
    WEB_ERRORS = "web_error_counter" Counter ["method", "status_code"] "Failed requests to websites.";
    WEB_DURATION = "web_request_duration" Histogram ["method"] "Request duration, from the request \
         head to the last byte of the response.";
    WEB_SENT = "mews_web_sent_bytes_total" Counter [] "Bytes sent in response bodies of websites.";
    API_ADMIN_REQUESTS = "api_admin_request_counter" Counter ["api_endpoint"] "Requests to the Admin API.";
    API_ADMIN_ERRORS = "api_admin_error_counter" Counter ["api_endpoint", "status_code"] "Failed requests to the Admin API.";
    API_ADMIN_DURATION = "api_admin_request_duration" Histogram ["api_endpoint"] "Request \
         duration, from the request head to the response.";

    BLOCK_COMPRESSION_LEVEL = "block_compression_level" Gauge [] "Compression level of new blocks. \
         0 if compression is disabled.";
    BLOCK_RC_SIZE = "block_rc_size" Gauge [] "Blocks with a reference counter on this node.";
    BLOCK_BUFFER_FREE = "block_ram_buffer_free_kb" Gauge [] "Free KiB of the buffer for uploaded \
         blocks. Clients wait while it is 0.";
    BLOCK_BYTES_READ = "block_bytes_read" Counter [] "Bytes read from block files, as stored.";
    BLOCK_READ_DURATION = "block_read_duration" Histogram [] "Duration of reading and verifying a \
         block file.";
    BLOCK_BYTES_WRITTEN = "block_bytes_written" Counter [] "Bytes written to block files, as stored.";
    BLOCK_WRITE_DURATION = "block_write_duration" Histogram [] "Duration of writing and syncing a \
         group of blocks.";
    BLOCK_WRITE_GROUP = "mews_block_write_group_size" Histogram [] "Blocks per synced group.";
    BLOCK_DELETES = "block_delete_counter" Counter [] "Deleted block files.";
    BLOCK_CORRUPTIONS = "block_corruption_counter" Counter [] "Damaged block files that were set aside.";
    BLOCK_ORPHANS = "mews_block_orphans" Gauge [] "Orphaned blocks found by the last daily check. \
         They stay until a repair of block-refs frees them.";
    BLOCK_RESYNC_QUEUE = "block_resync_queue_length" Gauge [] "Blocks queued for a check, and for \
         fetching if they are missing.";
    BLOCK_RESYNC_ERRORED = "block_resync_errored_blocks" Gauge [] "Blocks that failed on all nodes \
         and will be retried.";
    BLOCK_RESYNCS = "block_resync_counter" Counter [] "Checked blocks.";
    BLOCK_RESYNC_ERRORS = "block_resync_error_counter" Counter [] "Block checks after which the \
         block was still missing.";
    BLOCK_RESYNC_DURATION = "block_resync_duration" Histogram [] "Duration of checking a block, \
         and of fetching it if it was missing.";
    BLOCK_RESYNC_RECEIVED = "block_resync_recv_counter" Counter [] "Blocks fetched from other nodes.";

    BLOCK_RESYNC_SENT = "block_resync_send_counter" Counter ["to"] "Blocks sent to another node \
         for storage. 0 for the node itself.";

    CONNECTIONS_REFUSED = "mews_connections_refused_total" Counter ["api", "reason"] "Connections \
         that were refused or cut: at a limit of connections or downloads (limit), or after a \
         failed handshake with another node (handshake).";

    RPC_REQUESTS = "rpc_request_counter" Counter ["rpc_endpoint"] "Requests to other nodes.";
    RPC_TIMEOUTS = "rpc_timeout_counter" Counter ["rpc_endpoint"] "Requests to other nodes that timed out.";
    RPC_UNREACHABLE = "rpc_netapp_error_counter" Counter ["rpc_endpoint"] "Requests to nodes that \
         were unreachable or overloaded.";
    RPC_FAILURES = "rpc_garage_error_counter" Counter ["rpc_endpoint"] "Requests to other nodes \
         that failed with an error.";
    RPC_DURATION = "rpc_duration" Histogram ["rpc_endpoint"] "Response time of other nodes.";

    TABLE_SIZE = "table_size" Gauge ["table_name"] "Rows per table on this node.";
    TABLE_GETS = "table_get_request_counter" Counter ["table_name"] "Reads per table on this node.";
    TABLE_PUTS = "table_put_request_counter" Counter ["table_name"] "Rows received for merging, per table.";
    TABLE_UPDATES = "table_internal_update_counter" Counter ["table_name"] "Written rows per table.";
    TABLE_DELETES = "table_internal_delete_counter" Counter ["table_name"] "Deleted rows per table.";
    TABLE_DAMAGED = "mews_table_damaged_reads_total" Counter ["table_name"] "Reads of damaged rows \
         per table. They are repaired from other replicas, if there are any.";
    TABLE_RECEIVED = "table_sync_items_received" Counter ["table_name"] "Rows fetched from other \
         replicas by anti-entropy.";
    TABLE_SENT = "table_sync_items_sent" Counter ["table_name"] "Rows sent to other replicas by \
         anti-entropy.";
    QUEUE_LENGTH = "mews_queue_length" Gauge [] "Queued tasks, such as deleting data and blocks.";
    TRASH_BYTES = "mews_trash_bytes" Gauge [] "Estimated space that the trash takes on this node.";

    EVENTS_WAITING = "mews_events_waiting" Gauge ["webhook"] "Events on this node that wait for \
         their delivery to a webhook.";
    EVENTS_DELIVERED = "mews_events_delivered_total" Counter [] "Events that this node has \
         delivered to webhooks.";
    EVENTS_FAILED = "mews_event_failures_total" Counter [] "Deliveries of events that failed and \
         are repeated.";
    EVENTS_DROPPED = "mews_events_dropped_total" Counter ["webhook"] "Events that this node has \
         dropped: the queue of the webhook was full, or they were three days old.";

    STORAGE_DURATION = "mews_storage_duration_seconds" Histogram ["operation"] "Time that a \
         request or job waited for the local database or disk, including the queue.";
    COMMIT_DURATION = "mews_commit_duration_seconds" Histogram [] "Duration of a durable database transaction.";
    COMMIT_BATCHES = "mews_commit_batches" Histogram [] "Batches per transaction.";

    JOB_RUNNING = "mews_job_running" Gauge ["worker"] "1 while the background job is running.";
    JOB_FAILURES = "mews_job_failures" Gauge ["worker"] "Consecutive failures of a background job, \
         including incomplete runs.";
    JOB_ERRORS = "mews_job_errors_total" Counter ["worker"] "Failures of a background job, \
         including incomplete runs.";

    PACE_FACTOR = "mews_pace_rest_factor" Gauge [] "Pause after each step of background work, as a \
         multiple of the duration of the step, at the pace normal. 1 within ten seconds after an \
         S3 or website request, otherwise 0.";
    PACE_REST = "mews_pace_rest_seconds" Gauge [] "Current pause of the background job that paused \
         last.";
    PACE_RECENT = "mews_pace_wait_recent_seconds" Gauge ["operation"] "Smoothed recent time that \
         requests waited for the database, the disk or another node (Remote). 0 before the first \
         request.";
    PACE_USUAL = "mews_pace_wait_usual_seconds" Gauge ["operation"] "Usual time that requests \
         wait, for comparison with the recent time.";

    BUCKET_BYTES = "mews_bucket_bytes" Gauge ["id", "name"] "Bytes of a bucket's objects and old \
         versions, as far as this node has their metadata.";
    BUCKET_OBJECTS = "mews_bucket_objects" Gauge ["id", "name"] "Objects of a bucket whose \
         metadata this node has.";
    BUCKET_REQUESTS = "mews_bucket_requests_total" Counter ["id", "name"] "Requests to a bucket: \
         by the S3 API, its website, the console and backups.";
    BUCKET_RECEIVED = "mews_bucket_received_bytes_total" Counter ["id", "name"] "Bytes received in \
         request bodies for a bucket.";
    BUCKET_SENT = "mews_bucket_sent_bytes_total" Counter ["id", "name"] "Bytes sent in response bodies for a bucket.";
    QUOTA_LIMIT = "mews_quota_limit" Gauge ["kind", "id", "name", "resource"] "Quota of a `bucket` \
         or `key`, in `bytes` or `objects`. Covers the 256 fullest.";
    QUOTA_USED = "mews_quota_used" Gauge ["kind", "id", "name", "resource"] "Usage of that quota, as \
         far as this node has the metadata. Bytes include old versions and incomplete uploads.";
}

/// All metrics as a table in Markdown, as printed by `mews metrics list`.
pub fn format_reference() -> String {
    let mut text = "| name | type | labels | description |\n|---|---|---|---|\n".to_owned();
    for Family { name, kind, labels, help } in ALL {
        let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
        let kind = kind.name();
        let labels = labels.join(", ");
        writeln!(text, "| `{name}` | {kind} | {labels} | {help} |").expect("text grows");
    }
    text
}

/// The family of a series; a histogram has several series.
pub fn find_by_series(series: &str) -> Option<&'static Family> {
    ALL.iter().copied().find(|family| {
        let rest = series.strip_prefix(family.name);
        rest.is_some_and(|rest| match family.kind {
            MetricKind::Counter | MetricKind::Gauge => rest.is_empty(),
            MetricKind::Histogram => matches!(rest, "_bucket" | "_sum" | "_count"),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_names_are_unique_and_counters_end_in_total() {
        let mut names: Vec<_> = ALL.iter().map(|family| family.name).collect();
        names.sort_unstable();
        assert!(names.is_sorted_by(|a, b| a < b), "a name stands twice");
        for Family { name, kind, .. } in
            ALL.iter().filter(|family| family.name.starts_with("mews_"))
        {
            assert_eq!(name.ends_with("_total"), *kind == MetricKind::Counter, "{name}");
        }
    }

    #[test]
    fn metrics_reference_is_up_to_date() {
        let written = include_str!("../../../METRICS.md");
        let (page, _) = written.split_once("\n\n| ").expect("a table after the introduction");
        mews_golden::check("core/METRICS.md", &format!("{page}\n\n{}", format_reference()));
    }

    /// The metrics in Garage's reference, which its dashboards use.
    const GARAGE_METRICS: &str = "garage_build_info garage_replication_factor garage_local_disk_avail garage_local_disk_total
        cluster_healthy cluster_available cluster_known_nodes cluster_connected_nodes cluster_storage_nodes
        cluster_storage_nodes_ok cluster_partitions cluster_partitions_quorum cluster_partitions_all_ok
        cluster_layout_node_connected cluster_layout_node_disconnected_time
        api_s3_request_counter api_s3_error_counter api_s3_request_duration
        api_k2v_request_counter api_k2v_error_counter api_k2v_request_duration
        api_admin_request_counter api_admin_error_counter api_admin_request_duration
        web_request_counter web_error_counter web_request_duration
        block_compression_level block_rc_size block_resync_queue_length block_resync_errored_blocks
        block_ram_buffer_free_kb block_resync_counter block_resync_error_counter block_resync_duration
        block_resync_send_counter block_resync_recv_counter block_bytes_read block_read_duration
        block_read_semaphore_timeouts block_bytes_written block_write_duration block_delete_counter
        block_corruption_counter rpc_request_counter rpc_timeout_counter rpc_netapp_error_counter
        rpc_garage_error_counter rpc_duration table_size table_merkle_tree_size
        table_merkle_updater_todo_queue_length table_insert_queue_length table_gc_todo_queue_length
        table_get_request_counter table_get_request_duration table_put_request_counter
        table_put_request_duration table_internal_update_counter table_internal_delete_counter
        table_sync_items_sent table_sync_items_received";

    #[test]
    fn garage_metrics_are_exported_or_documented_as_absent() {
        let (page, _) = include_str!("../../../METRICS.md").split_once("\n\n| ").expect("a table");
        for name in GARAGE_METRICS.split_whitespace() {
            let here = ALL.iter().any(|family| family.name == name);
            assert!(here || page.contains(&format!("`{name}`")), "{name}");
        }
    }

    #[test]
    fn series_name_resolves_to_its_metric_family() {
        assert_eq!(find_by_series("api_s3_request_duration_bucket"), Some(&API_S3_DURATION));
        assert_eq!(find_by_series("api_s3_request_counter"), Some(&API_S3_REQUESTS));
        for none in ["api_s3_request_duration", "api_s3_request_counter_sum", "up"] {
            assert_eq!(find_by_series(none), None, "{none}");
        }
    }
}
