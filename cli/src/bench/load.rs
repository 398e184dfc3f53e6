//! Generates load: each connection sends its next request after the last answer.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{
        Barrier,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use smol::future;

use super::{
    histogram::Histogram,
    workload::{
        LIST_PAGE_KEYS, Random, RandomPayload, SHARED_THREADS_MAX, Workload, WorkloadKind,
        choose_page_start, sign_head,
    },
};
use crate::{
    client::{HttpClient, HttpResponse, S3Bucket, S3Request, wall_clock},
    failure::Failure,
};

/// How long to wait for answers after the end.
const GRACE_PERIOD: Duration = Duration::from_mins(1);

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
    bucket: &S3Bucket,
    signed: bool,
    keys: &KeySeries,
) -> Result<Measurement, Failure> {
    let ready = Barrier::new(work.threads);
    let results = std::thread::scope(|scope| {
        let spawn = |thread| {
            let bucket = bucket.clone();
            let ready = &ready;
            scope.spawn(move || {
                let share = (thread..work.connections).step_by(work.threads);
                let open = |index| LoadConnection::new(index, work, &bucket, signed, keys);
                run_thread(share.map(open).collect(), work.duration, ready)
            })
        };
        let threads: Vec<_> = (0..work.threads).map(spawn).collect();
        let joined = threads.into_iter().map(|thread| {
            thread.join().unwrap_or_else(|_| Err(Failure::failed("a load thread panicked")))
        });
        joined.collect::<Result<Vec<_>, _>>()
    })?;
    let mut measurement = Measurement::default();
    results.iter().for_each(|result| measurement.merge(result));
    Ok(measurement)
}

/// Runs a thread's connections. The time starts when every thread is ready, so it does not include
/// the creation of payloads.
fn run_thread(
    connections: Result<Vec<LoadConnection<'_>>, Failure>,
    duration: Duration,
    ready: &Barrier,
) -> Result<Measurement, Failure> {
    let executor = smol::LocalExecutor::new();
    // Before any return. Otherwise the other threads would wait for ever.
    ready.wait();
    let begun = Instant::now();
    let end = begun + duration;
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
    bucket: &'a S3Bucket,
    signed: bool,
    payload: RandomPayload,
    random: Random,
    measurement: Measurement,
}

impl<'a> LoadConnection<'a> {
    fn new(
        index: usize,
        work: &'a Workload,
        bucket: &'a S3Bucket,
        signed: bool,
        keys: &'a KeySeries,
    ) -> Result<Self, Failure> {
        let puts = work.kind == WorkloadKind::Put || work.put_percent > 0;
        // No two runs, workloads or connections send the same bytes, because a store that
        // deduplicates blocks must not benefit.
        let mut hasher = DefaultHasher::new();
        (&keys.new_prefix, index, wall_clock().0).hash(&mut hasher);
        let seed = hasher.finish();
        // Otherwise all threads would wait in one shared event loop, unlike independent clients.
        let endpoint = match work.threads > SHARED_THREADS_MAX {
            true => bucket.store.endpoint.with_blocking_io(GRACE_PERIOD),
            false => bucket.store.endpoint.clone(),
        };
        Ok(Self {
            work,
            keys,
            client: HttpClient::new(&endpoint),
            bucket,
            signed,
            payload: RandomPayload::new(if puts { work.size } else { 0 }, seed)?,
            random: Random::new(seed),
            measurement: Measurement::default(),
        })
    }

    /// Works until the time or the number of operations is reached. An answer that comes too late
    /// counts as one error.
    async fn run(mut self, end: Instant) -> Result<Measurement, Failure> {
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

    async fn run_operations(&mut self, end: Instant) -> Result<(), Failure> {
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

    async fn run_operation(&mut self, index: u64) -> Result<(), Failure> {
        let is_mixed = self.work.kind == WorkloadKind::Mixed;
        let puts = is_mixed && self.random.next() % 100 < self.work.put_percent;
        let kind = if puts { WorkloadKind::Put } else { self.work.kind };
        let key = self.next_key(kind, index);
        let (request, expected) = match kind {
            WorkloadKind::Put => (S3Request::put(&key, self.payload.with_mark(index)), Some(0)),
            WorkloadKind::Get | WorkloadKind::Mixed => {
                (S3Request::object("GET", &key), Some(self.work.size))
            }
            WorkloadKind::Head => (S3Request::object("HEAD", &key), None),
            WorkloadKind::Delete => (S3Request::object("DELETE", &key), None),
            WorkloadKind::List => {
                let mut query = format!("list-type=2&max-keys={LIST_PAGE_KEYS}&prefix={key}");
                let start = choose_page_start(self.work.objects, &mut self.random);
                if let Some(previous) = start.checked_sub(1) {
                    query += &format!("&start-after={}", KeySeries::key(&key, previous));
                }
                (S3Request::bucket("GET").query(query), None)
            }
        };
        let body = request.body;
        let begun = Instant::now();
        let head = sign_head(self.bucket, request, self.signed)?;
        let response = self.client.request(&head, body, false).await;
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

    /// The key for an operation, or the encoded prefix of a listing.
    fn next_key(&mut self, kind: WorkloadKind, index: u64) -> String {
        let KeySeries { existing_prefix, new_prefix, created, .. } = self.keys;
        match kind {
            WorkloadKind::Put => {
                KeySeries::key(new_prefix, created.fetch_add(1, Ordering::Relaxed))
            }
            WorkloadKind::Delete => KeySeries::key(existing_prefix, index),
            WorkloadKind::List => existing_prefix.replace('/', "%2F"),
            WorkloadKind::Get | WorkloadKind::Head | WorkloadKind::Mixed => {
                KeySeries::key(existing_prefix, self.random.next() % self.work.objects.max(1))
            }
        }
    }
}

/// The error in an answer, with S3's name for it. `expected` is the required length of the body.
fn find_error(response: &std::io::Result<HttpResponse>, expected: Option<u64>) -> Option<String> {
    match response {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => Some("NoAnswer".to_owned()),
        Err(error) => Some(format!("{:?}", error.kind())),
        Ok(response) if !response.is_success() => Some(error_code(response)),
        Ok(response) => {
            expected.is_some_and(|len| len != response.len).then(|| "WrongLength".to_owned())
        }
    }
}

/// The code in an error document, or else the status.
pub fn error_code(response: &HttpResponse) -> String {
    response.element("Code").unwrap_or_else(|| format!("Status{}", response.status))
}
