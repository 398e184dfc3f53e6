//! The workloads of a benchmark, and their requests.

use std::{str::FromStr, time::Duration};

use mews_http::RequestHead;
use mews_s3::sign::PayloadSigning;

use super::BenchArgs;
use crate::{
    client::{S3Bucket, S3Request},
    failure::Failure,
};

/// The maximum size of an object in a single PUT.
pub const OBJECT_SIZE_MAX: u64 = 5 << 30;

/// The number of keys on a page of a listing.
pub const LIST_PAGE_KEYS: u64 = 1000;

/// The maximum number of threads that share the connections. With more, each connection has its own
/// thread.
pub const SHARED_THREADS_MAX: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkloadKind {
    /// Each creates a new object.
    Put,
    /// Each reads a random existing object.
    Get,
    /// Each requests the metadata of a random existing object.
    Head,
    /// Each lists a page that begins at a random object.
    List,
    /// Deletes each object once.
    Delete,
    /// Gets, with a share of puts.
    Mixed,
}

impl WorkloadKind {
    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Head => "head",
            Self::List => "list",
            Self::Delete => "delete",
            Self::Mixed => "mixed",
        }
    }
}

impl FromStr for WorkloadKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [Self::Put, Self::Get, Self::Head, Self::List, Self::Delete, Self::Mixed];
        all.into_iter().find(|kind| kind.name() == text).ok_or_else(|| {
            format!("unknown operation {text}; use put, get, head, list, delete or mixed")
        })
    }
}

/// One measurement: a row of the report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workload {
    pub kind: WorkloadKind,
    /// The size of the objects, in bytes.
    pub size: u64,
    pub connections: usize,
    /// The number of threads that run these.
    pub threads: usize,
    /// How long to run.
    pub duration: Duration,
    /// The maximum number of operations.
    pub count: Option<u64>,
    /// The number of objects to create in advance.
    pub objects: u64,
    /// The share of puts, in percent.
    pub put_percent: u64,
}

impl Workload {
    /// A workload of this kind, with the other parameters from the arguments.
    pub fn new(kind: WorkloadKind, size: u64, connections: usize, args: &BenchArgs) -> Self {
        let threads = args.threads.unwrap_or(if connections >= 8 { 2 } else { 1 });
        let objects = match kind {
            WorkloadKind::Put => 0,
            WorkloadKind::List => args.objects.unwrap_or(LIST_PAGE_KEYS),
            WorkloadKind::Delete => args.objects.or(args.count).unwrap_or(10_000),
            // A quarter of a GiB, within limits: more than one object, but quickly created.
            WorkloadKind::Get | WorkloadKind::Head | WorkloadKind::Mixed => {
                args.objects.unwrap_or(((256 << 20) / size.max(1)).clamp(8, 1000))
            }
        };
        // With a number of operations, the duration is only an upper limit for any benchmark.
        let duration = if args.count.is_some() { Duration::from_hours(24) } else { args.duration };
        let put_percent = if kind == WorkloadKind::Mixed { args.puts } else { 0 };
        Self { kind, size, connections, threads, duration, count: args.count, objects, put_percent }
    }

    /// The name of the row in a table.
    pub fn title(&self) -> String {
        let size = match self.size {
            size if size >= 1 << 20 && size % (1 << 20) == 0 => format!("{} MiB", size >> 20),
            size if size >= 1 << 10 && size % (1 << 10) == 0 => format!("{} KiB", size >> 10),
            size => format!("{size} B"),
        };
        match self.kind {
            WorkloadKind::Put => format!("PUT {size}"),
            WorkloadKind::Get => format!("GET {size}"),
            WorkloadKind::Head => "HEAD".to_owned(),
            WorkloadKind::List => {
                format!("LIST {} of {}", self.objects.min(LIST_PAGE_KEYS), self.objects)
            }
            WorkloadKind::Delete => "DELETE".to_owned(),
            WorkloadKind::Mixed => format!("{} % PUT, GET {size}", self.put_percent),
        }
    }
}

/// The index of a page's first object, such that the page is full.
pub fn choose_page_start(objects: u64, random: &mut Random) -> u64 {
    random.next() % (objects.saturating_sub(LIST_PAGE_KEYS) + 1)
}

/// The signed head of a request. `signs_body` is `--signed`.
pub fn sign_head(
    bucket: &S3Bucket,
    mut request: S3Request<'_>,
    signs_body: bool,
) -> Result<RequestHead, Failure> {
    if !signs_body {
        request.signing = PayloadSigning::Unsigned;
    }
    if !matches!(request.method, "PUT" | "POST") {
        request.content_length = None;
    }
    Ok(bucket.sign(&request).map_err(Failure::Failed)?.0)
}

/// Bytes that neither compress nor repeat. Each connection has its own.
pub struct RandomPayload {
    bytes: Vec<u8>,
}

/// The interval of marks in a payload. They prevent two objects from sharing a block, however small
/// blocks are.
const MARK_INTERVAL: usize = 64 << 10;

impl RandomPayload {
    /// A payload of `size` bytes.
    pub fn new(size: u64, seed: u64) -> Result<Self, Failure> {
        let size = usize::try_from(size).map_err(Failure::failed)?;
        let mut bytes = vec![0; size];
        let mut random = Random::new(seed);
        for word in bytes.chunks_mut(8) {
            word.copy_from_slice(&random.next().to_le_bytes()[..word.len()]);
        }
        Ok(Self { bytes })
    }

    /// The payload with this mark, which distinguishes it from all earlier ones.
    pub fn with_mark(&mut self, mark: u64) -> &[u8] {
        for block in self.bytes.chunks_mut(MARK_INTERVAL) {
            let len = block.len().min(8);
            block[..len].copy_from_slice(&mark.to_le_bytes()[..len]);
        }
        &self.bytes
    }
}

/// SplitMix64: fast, and random enough to choose objects and fill payloads.
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }
}
