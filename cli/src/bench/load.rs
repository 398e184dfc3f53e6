//! Generates load: each connection sends its next request after the last answer.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{
        Barrier,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use mews_core::time::Timestamp;
use smol::future;

use crate::bench::{
    ToolError,
    client::{HttpClient, HttpResponse},
    histogram::Histogram,
    target::S3Target,
    workload::{
        BenchRequest, LIST_PAGE_KEYS, Random, RandomPayload, RequestBuilder, Workload, WorkloadKind,
    },
};

/// How long to wait for answers after the end.
const GRACE_PERIOD: Duration = Duration::from_secs(60);

/// The pause of a connection after an error, so that a server that refuses requests is not flooded.
const ERROR_PAUSE: Duration = Duration::from_millis(10);

/// The result of a workload.
#[derive(Clone, Default)]
pub struct Measurement {
    /// From the first request to the last answer.
    pub elapsed: Duration,
    /// Latencies of successful operations.
    pub latencies: Histogram,
    /// Bytes of payload transferred by these.
    pub bytes: u64,
    /// The number of failed operations, by S3 error code or kind of error.
    pub errors: BTreeMap<String, u64>,
    /// CPU time of the server, if observed.
    pub server_cpu: Option<Duration>,
    /// The server's maximum memory so far, if observed.
    pub server_peak_memory: Option<u64>,
    /// CPU time of the load generator.
    pub client_cpu: Duration,
}

impl Measurement {
    pub fn failed(&self) -> u64 {
        self.errors.values().sum()
    }

    /// Adds the results of another round.
    pub fn append(&mut self, other: &Self) {
        let elapsed = self.elapsed + other.elapsed;
        self.merge(other);
        self.elapsed = elapsed;
        self.client_cpu += other.client_cpu;
        let both = |one: Option<Duration>, other: Option<Duration>| one.into_iter().chain(other);
        self.server_cpu = both(self.server_cpu, other.server_cpu).reduce(|one, other| one + other);
        self.server_peak_memory = self.server_peak_memory.max(other.server_peak_memory);
    }

    fn merge(&mut self, other: &Self) {
        self.elapsed = self.elapsed.max(other.elapsed);
        self.latencies.merge(&other.latencies);
        self.bytes += other.bytes;
        for (code, count) in &other.errors {
            *self.errors.entry(code.clone()).or_default() += count;
        }
    }
}

/// The objects of a workload, and its progress. Shared by all connections.
#[derive(Debug, Default)]
pub struct KeySeries {
    pub existing_prefix: String,
    pub new_prefix: String,
    /// The number of operations begun.
    pub operations: AtomicU64,
    /// The number of new objects begun.
    pub created: AtomicU64,
}

impl KeySeries {
    /// The key of object `index` in a series.
    pub fn key(series: &str, index: u64) -> String {
        format!("{series}{index:08}")
    }
}

/// Runs a workload.
pub fn run(
    work: &Workload,
    target: &S3Target,
    signed: bool,
    keys: &KeySeries,
) -> Result<Measurement, ToolError> {
    let ready = Barrier::new(work.threads);
    let shares = (0..work.threads)
        .map(|thread| (0..work.connections).filter(move |index| index % work.threads == thread));
    let results = std::thread::scope(|scope| {
        let threads: Vec<_> = shares
            .map(|share| {
                let share: Vec<usize> = share.collect();
                let ready = &ready;
                scope.spawn(move || run_thread(&share, work, target, signed, keys, ready))
            })
            .collect();
        let joined = threads.into_iter().map(|thread| {
            thread.join().unwrap_or_else(|_| Err(ToolError::failed("a load thread panicked")))
        });
        joined.collect::<Result<Vec<_>, _>>()
    })?;
    let mut measurement = Measurement::default();
    results.iter().for_each(|result| measurement.merge(result));
    Ok(measurement)
}

/// Runs a thread's connections. The time starts when every thread is ready, so it does not include the creation of
/// payloads.
fn run_thread(
    share: &[usize],
    work: &Workload,
    target: &S3Target,
    signed: bool,
    keys: &KeySeries,
    ready: &Barrier,
) -> Result<Measurement, ToolError> {
    let executor = smol::LocalExecutor::new();
    let connections: Result<Vec<_>, _> =
        share.iter().map(|index| LoadConnection::new(*index, work, target, signed, keys)).collect();
    // Before any return. Otherwise the other threads would wait for ever.
    ready.wait();
    let begun = Instant::now();
    let end = begun + work.duration;
    let tasks: Vec<_> =
        connections?.into_iter().map(|each| executor.spawn(each.run(end))).collect();
    smol::block_on(executor.run(async {
        let mut measurement = Measurement::default();
        for task in tasks {
            measurement.merge(&task.await?);
        }
        measurement.elapsed = begun.elapsed();
        Ok(measurement)
    }))
}

struct LoadConnection<'a> {
    work: &'a Workload,
    keys: &'a KeySeries,
    client: HttpClient,
    builder: RequestBuilder,
    payload: RandomPayload,
    random: Random,
    measurement: Measurement,
}

impl<'a> LoadConnection<'a> {
    fn new(
        index: usize,
        work: &'a Workload,
        target: &S3Target,
        signed: bool,
        keys: &'a KeySeries,
    ) -> Result<Self, ToolError> {
        let puts = work.kind == WorkloadKind::Put || work.put_percent > 0;
        // No two runs, workloads or connections send the same bytes, because a store that deduplicates blocks must not
        // benefit.
        let mut hasher = DefaultHasher::new();
        (&keys.new_prefix, index).hash(&mut hasher);
        let seed = hasher.finish();
        Ok(Self {
            work,
            keys,
            client: HttpClient::new(target.addr.clone()),
            builder: RequestBuilder::new(
                &target.host,
                &target.bucket,
                target.signer.clone(),
                signed,
            ),
            payload: RandomPayload::new(if puts { work.size } else { 0 }, seed)?,
            random: Random::new(seed),
            measurement: Measurement::default(),
        })
    }

    /// Works until the time or the number of operations is reached. An answer that comes too late counts as one error.
    async fn run(mut self, end: Instant) -> Result<Measurement, ToolError> {
        let late = end + GRACE_PERIOD;
        let finished = {
            let work = async { self.run_operations(end).await.map(|()| true) };
            let timer = async {
                smol::Timer::at(late).await;
                Ok(false)
            };
            future::or(work, timer).await?
        };
        if !finished {
            *self.measurement.errors.entry("NoAnswer".to_owned()).or_default() += 1;
        }
        Ok(self.measurement)
    }

    async fn run_operations(&mut self, end: Instant) -> Result<(), ToolError> {
        while Instant::now() < end {
            let index = self.keys.operations.fetch_add(1, Ordering::Relaxed);
            let all_deleted = self.work.kind == WorkloadKind::Delete && index >= self.work.objects;
            if all_deleted || self.work.count.is_some_and(|count| index >= count) {
                break;
            }
            self.run_operation(index).await?;
        }
        Ok(())
    }

    async fn run_operation(&mut self, index: u64) -> Result<(), ToolError> {
        let puts = match self.work.kind {
            WorkloadKind::Put => true,
            WorkloadKind::Mixed => self.random.next() % 100 < self.work.put_percent,
            WorkloadKind::Get | WorkloadKind::Head | WorkloadKind::List | WorkloadKind::Delete => {
                false
            }
        };
        let (method, rest) = self.next_request(index, puts);
        let body = if puts { self.payload.with_mark(index) } else { &[] };
        let request = BenchRequest { method, key_or_query: &rest, body, header: None };
        let begun = Instant::now();
        let head = self.builder.sign_head(&request, wall_clock())?;
        let response = self.client.request(head, body, method == "HEAD", false).await;
        let expected = match self.work.kind {
            _ if puts => Some(0),
            WorkloadKind::Get | WorkloadKind::Mixed => Some(self.work.size),
            WorkloadKind::Put | WorkloadKind::Head | WorkloadKind::List | WorkloadKind::Delete => {
                None
            }
        };
        match find_error(&response, expected) {
            None => {
                self.measurement.latencies.record(begun.elapsed());
                let moved = response.map_or(0, |response| response.len);
                self.measurement.bytes += moved + body.len() as u64;
            }
            Some(code) => {
                *self.measurement.errors.entry(code).or_default() += 1;
                smol::Timer::after(ERROR_PAUSE).await;
            }
        }
        Ok(())
    }

    /// The method, and the part of the target after the bucket.
    fn next_request(&mut self, index: u64, puts: bool) -> (&'static str, String) {
        if puts {
            let made = self.keys.created.fetch_add(1, Ordering::Relaxed);
            return ("PUT", KeySeries::key(&self.keys.new_prefix, made));
        }
        let any = self.random.next() % self.work.objects.max(1);
        match self.work.kind {
            WorkloadKind::Get | WorkloadKind::Mixed | WorkloadKind::Put => {
                ("GET", KeySeries::key(&self.keys.existing_prefix, any))
            }
            WorkloadKind::Head => ("HEAD", KeySeries::key(&self.keys.existing_prefix, any)),
            WorkloadKind::Delete => ("DELETE", KeySeries::key(&self.keys.existing_prefix, index)),
            WorkloadKind::List => {
                let prefix = self.keys.existing_prefix.replace('/', "%2F");
                ("GET", format!("?list-type=2&max-keys={LIST_PAGE_KEYS}&prefix={prefix}"))
            }
        }
    }
}

/// The error in an answer, with S3's name for it. `expected` is the required length of the body.
pub fn find_error(
    response: &std::io::Result<HttpResponse>,
    expected: Option<u64>,
) -> Option<String> {
    match response {
        Err(error) => Some(format!("{:?}", error.kind())),
        Ok(response) if !(200..300).contains(&response.status) => Some(error_code(response)),
        Ok(response) if expected.is_some_and(|expected| expected != response.len) => {
            Some("WrongLength".to_owned())
        }
        Ok(_) => None,
    }
}

/// The code in an error document, or else the status.
fn error_code(response: &HttpResponse) -> String {
    let text = String::from_utf8_lossy(&response.body);
    let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
    code.map_or_else(|| format!("Status{}", response.status), |(code, _)| code.to_owned())
}

/// The wall-clock time, for signatures.
pub fn wall_clock() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
