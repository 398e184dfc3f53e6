//! A node's metrics for Prometheus: `GET /metrics` of the Admin API.
//!
//! Each node has one [`Metrics`] of atomic numbers. Tasks find it in their view; the database and
//! the block store get it at the start. Only the metrics page reads it.
//!
//! **Architecture Invariant:** no decision depends on a metric. So metrics may be shared where
//! state may not, and a run of the simulator does not depend on them.
//!
//! The state of the cluster and of jobs, and the sizes of tables, are not counted here: the page
//! reads them on request. Labels are names in the program (operations, statuses, tables), nodes of
//! the cluster, or a bounded number of buckets. This bounds the memory of all metrics to a few
//! hundred KiB.
//!
//! These are plain atomics, because the existing crates for metrics do not fit. They end the name
//! of each counter with `_total`, which Garage does not, and keep labels in a hash table behind a
//! lock, with a seed of its own.

pub mod family;
pub mod page;
pub mod value;

use std::time::Duration;

use crate::{
    api,
    error::PeerError,
    id::{BucketId, NodeId},
    table::Table,
};
use value::{Counter, Gauge, Histogram, Labelled, Seconds, Sizes};

/// All metrics of a node.
#[derive(Debug, Default)]
pub struct Metrics {
    pub s3: ApiMetrics,
    /// Websites, by method.
    pub web: ApiMetrics,
    pub admin: ApiMetrics,
    pub buckets: Labelled<BucketId, BucketMetrics, BUCKETS_MAX>,
    pub blocks: BlockMetrics,
    /// Blocks fetched from other nodes.
    pub fetches: FetchMetrics,
    pub events: EventMetrics,
    /// The database's tables, by name.
    pub tables: Labelled<&'static str, TableMetrics, 32>,
    pub commits: CommitMetrics,
    /// How long tasks wait for the own database and disk, by kind of effect.
    pub storage: Labelled<&'static str, Histogram<Seconds>, 16>,
    /// Requests to other nodes, by kind of effect.
    pub rpc: Labelled<&'static str, RpcMetrics, 16>,
    /// Blocks that other nodes have fetched from this one, by node.
    pub blocks_sent: Labelled<NodeId, Counter, 64>,
    /// Connections that were not served.
    pub refused: RefusedConnections,
    /// Panics that were caught.
    pub panics: Counter,
    /// Space in the data directories.
    pub data_space: SpaceMetrics,
    /// Space in the metadata directory.
    pub metadata_space: SpaceMetrics,
    /// The size of the newest daily snapshot, or 0. The host keeps it here, so that the statistics
    /// wake no disk.
    pub snapshot_bytes: Gauge,
}

/// The buckets with series of their own in a metric. Tenants may create any number.
pub const BUCKETS_MAX: usize = 256;

/// Requests to one bucket, by any API.
#[derive(Debug, Default)]
pub struct BucketMetrics {
    pub requests: Counter,
    pub received: Counter,
    pub sent: Counter,
}

/// Requests to one API.
#[derive(Debug, Default)]
pub struct ApiMetrics {
    /// By operation, including unsupported ones of S3.
    pub operations: Labelled<&'static str, RequestMetrics, 128>,
    /// Bytes of request bodies.
    pub received: Counter,
    /// Bytes of response bodies.
    pub sent: Counter,
}

/// Requests for one operation.
#[derive(Debug, Default)]
pub struct RequestMetrics {
    /// Requests answered.
    pub count: Counter,
    /// Responses with an error, by status.
    pub errors: Labelled<u16, Counter, 24>,
    /// From the request's head to the end of the response.
    pub duration: Histogram<Seconds>,
}

impl ApiMetrics {
    pub fn record_response(&self, operation: &'static str, status: u16, elapsed: Duration) {
        let requests = self.operations.with_label(operation);
        requests.count.increment();
        requests.duration.record_duration(elapsed);
        if status >= 400 {
            requests.errors.with_label(status).increment();
        }
    }
}

#[derive(Debug, Default)]
pub struct BlockMetrics {
    /// Bytes read, as stored.
    pub bytes_read: Counter,
    /// Bytes written, as stored.
    pub bytes_written: Counter,
    /// Duration of a read.
    pub read_duration: Histogram<Seconds>,
    /// Time until a group of blocks is durable.
    pub write_duration: Histogram<Seconds>,
    /// Blocks in a group.
    pub group_size: Histogram<Sizes>,
    pub deleted: Counter,
    /// Damaged files that were set aside.
    pub corrupted: Counter,
    /// Blocks that no row counts, as of the last scan of all files.
    pub orphans: Gauge,
    /// Bytes of the buffers for uploads.
    pub buffer_capacity: Gauge,
    /// Bytes of these buffers in use.
    pub buffer_used: Gauge,
}

/// Blocks fetched from other nodes.
#[derive(Debug, Default)]
pub struct FetchMetrics {
    /// Blocks checked.
    pub checked: Counter,
    /// Checked blocks that could not be fetched.
    pub failed: Counter,
    /// Checked blocks that were fetched.
    pub fetched: Counter,
    /// Duration of a check, including the fetch.
    pub duration: Histogram<Seconds>,
}

/// Events for webhooks.
#[derive(Debug, Default)]
pub struct EventMetrics {
    pub delivered: Counter,
    /// Deliveries that failed and are repeated.
    pub failed: Counter,
}

#[derive(Debug, Default)]
pub struct TableMetrics {
    /// Reads.
    pub gets: Counter,
    /// Rows to be merged.
    pub puts: Counter,
    pub updates: Counter,
    pub deletes: Counter,
    /// Reads of rows with a wrong checksum.
    pub damaged: Counter,
    /// Rows fetched from other replicas.
    pub received: Counter,
    /// Rows that other replicas have fetched.
    pub sent: Counter,
}

#[derive(Debug, Default)]
pub struct CommitMetrics {
    /// Duration of a transaction.
    pub duration: Histogram<Seconds>,
    /// Batches in a transaction.
    pub batches: Histogram<Sizes>,
}

/// Requests to other nodes.
#[derive(Debug, Default)]
pub struct RpcMetrics {
    pub count: Counter,
    /// Requests without a timely response.
    pub timeouts: Counter,
    /// Requests that could not be sent: no connection, or too many requests.
    pub unreachable: Counter,
    /// Responses with an error.
    pub failures: Counter,
    /// Time until the response, including errors.
    pub duration: Histogram<Seconds>,
}

impl RpcMetrics {
    /// Records the outcome of a request.
    pub fn record_reply(&self, elapsed: Duration, failure: Option<&PeerError>) {
        self.duration.record_duration(elapsed);
        match failure {
            None => {}
            Some(PeerError::TimedOut) => self.timeouts.increment(),
            Some(PeerError::Unreachable | PeerError::Busy) => self.unreachable.increment(),
            Some(_) => self.failures.increment(),
        }
    }
}

/// Connections that were closed before they sent a request.
#[derive(Debug, Default)]
pub struct RefusedConnections {
    /// Over the limit of the S3 API.
    pub s3: Counter,
    /// Over the limit of the websites.
    pub web: Counter,
    /// Over the limit of the Admin API.
    pub admin: Counter,
    /// Over the limit of the node port.
    pub rpc: Counter,
    /// Failed handshakes: foreign or incompatible nodes.
    pub handshakes: Counter,
}

impl RefusedConnections {
    /// Connections over the limit of an API.
    pub fn for_api(&self, api: api::Api) -> &Counter {
        match api {
            api::Api::S3 => &self.s3,
            api::Api::Web => &self.web,
            api::Api::Admin => &self.admin,
        }
    }
}

/// Space on some file systems.
#[derive(Debug, Default)]
pub struct SpaceMetrics {
    pub available: Gauge,
    /// 0 before the first measurement.
    pub total: Gauge,
}

impl SpaceMetrics {
    pub fn set(&self, available: u64, total: u64) {
        self.available.set(available);
        self.total.set(total);
    }
}

impl Metrics {
    pub fn bucket(&self, id: BucketId) -> &BucketMetrics {
        self.buckets.with_hashed_label(id, id.0[15])
    }

    pub fn table(&self, table: Table) -> &TableMetrics {
        self.tables.with_label(table.name())
    }
}
