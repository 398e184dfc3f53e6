//! `mews bench`: generates load on any S3 endpoint, and measures its performance.
//!
//! Connections are kept alive, and each sends its next request after the last answer. Payloads are
//! created in advance, and bodies are never inspected. So the generator costs little compared with
//! the store that it measures.

mod compare;
mod fixture;
mod histogram;
mod load;
mod process;
mod report;
mod suite;
#[cfg(test)]
mod tests;
mod workload;

use std::time::Duration;

use argh::{ArgsInfo, FromArgs};

use crate::{client::BucketOptions, failure::Failure, terminal};
use compare::Contender;
use fixture::Fixture;
use workload::{SHARED_THREADS_MAX, Workload, WorkloadKind};

/// The maximum number of client threads.
const THREADS_MAX: usize = 256;

/// Benchmark an S3 endpoint: throughput, latency percentiles, errors, and server CPU and memory.
#[derive(FromArgs, ArgsInfo, Debug, Clone)]
#[argh(
    subcommand,
    name = "bench",
    example = "Upload objects of 1 KiB over 64 connections for 10 seconds:\n  {command_name} put \
               --size 1KiB --connections 64 --duration 10s",
    example = "Run the benchmark suite, with CPU and memory of the server:\n  {command_name} \
               --suite --pid $(pidof mewsd)",
    example = "Compare two endpoints:\n  {command_name} --suite --compare http://127.0.0.1:9000 \
               --compare-dir ./other-data",
    example = "Benchmark another endpoint, with credentials from the environment:\n  \
               AWS_ACCESS_KEY_ID=... AWS_SECRET_ACCESS_KEY=... \\\n    {command_name} get \
               --endpoint http://10.0.0.2:9000 --json"
)]
pub struct BenchArgs {
    /// operation: put, get, head, list, delete or mixed
    #[argh(positional)]
    pub kind: Option<WorkloadKind>,
    /// run the full benchmark suite
    #[argh(switch)]
    pub suite: bool,
    /// S3 endpoint (default: that of --dir, or http://127.0.0.1:3900)
    #[argh(option)]
    pub endpoint: Option<String>,
    /// bucket, created if missing (default mews-bench)
    #[argh(option, default = "String::from(\"mews-bench\")")]
    pub bucket: String,
    /// region (default AWS_REGION, or us-east-1)
    #[argh(option)]
    pub region: Option<String>,
    /// access key ID (default AWS_ACCESS_KEY_ID, or from --dir)
    #[argh(option)]
    pub access_key: Option<String>,
    /// secret key (default AWS_SECRET_ACCESS_KEY, or from --dir)
    #[argh(option)]
    pub secret_key: Option<String>,
    /// read the key from DIR/credentials (default ./mews-data)
    #[argh(option)]
    pub dir: Option<String>,
    /// object size (default 1KiB)
    #[argh(option, default = "1 << 10", from_str_fn(mews_base::size::parse))]
    pub size: u64,
    /// concurrent connections (default 1)
    #[argh(option, default = "1")]
    pub connections: usize,
    /// client threads: 1, 2, or one for each connection (default: 2 from 8 connections on)
    #[argh(option)]
    pub threads: Option<usize>,
    /// duration (default 6s)
    #[argh(option, default = "Duration::from_secs(6)", from_str_fn(parse_duration))]
    pub duration: Duration,
    /// number of operations, instead of a duration
    #[argh(option)]
    pub count: Option<u64>,
    /// number of prepared objects for get, head, list, delete and mixed (default by operation and
    /// size; with --suite, for list and delete)
    #[argh(option)]
    pub objects: Option<u64>,
    /// key prefix that put writes to; other operations then use the objects of an earlier put with
    /// --keep, and need --objects
    #[argh(option)]
    pub prefix: Option<String>,
    /// percentage of puts in mixed (default 30)
    #[argh(option, default = "30")]
    pub puts: u64,
    /// sign the payload, instead of UNSIGNED-PAYLOAD
    #[argh(switch)]
    pub signed: bool,
    /// PID of a local server process, to measure CPU time and memory;
    /// can be repeated for a cluster
    #[argh(option)]
    pub pid: Vec<u32>,
    /// second endpoint to compare with
    #[argh(option)]
    pub compare: Option<String>,
    /// access key ID for --compare (default: the same key)
    #[argh(option)]
    pub compare_access_key: Option<String>,
    /// secret key for --compare
    #[argh(option)]
    pub compare_secret_key: Option<String>,
    /// read the key for --compare from DIR/credentials
    #[argh(option)]
    pub compare_dir: Option<String>,
    /// like --pid, for --compare
    #[argh(option)]
    pub compare_pid: Vec<u32>,
    /// keep the bucket and its objects
    #[argh(switch)]
    pub keep: bool,
    /// output JSON
    #[argh(switch)]
    pub json: bool,
}

impl BenchArgs {
    fn bucket_options(&self) -> BucketOptions<'_> {
        BucketOptions {
            endpoint: self.endpoint.as_deref(),
            bucket: &self.bucket,
            region: self.region.as_deref(),
            access_key: self.access_key.as_deref(),
            secret_key: self.secret_key.as_deref(),
            dir: self.dir.as_deref(),
        }
    }

    fn has_compare_key(&self) -> bool {
        self.compare_access_key.is_some()
            || self.compare_secret_key.is_some()
            || self.compare_dir.is_some()
    }

    /// The endpoint to compare with.
    fn compare_options(&self) -> Option<BucketOptions<'_>> {
        let endpoint = Some(self.compare.as_deref()?);
        if !self.has_compare_key() {
            return Some(BucketOptions { endpoint, ..self.bucket_options() });
        }
        Some(BucketOptions {
            endpoint,
            access_key: self.compare_access_key.as_deref(),
            secret_key: self.compare_secret_key.as_deref(),
            dir: self.compare_dir.as_deref(),
            ..self.bucket_options()
        })
    }
}

/// Runs the benchmark and prints the results. Also fails if any measured operation has failed.
pub fn run(mut args: BenchArgs, dir: Option<String>) -> Result<(), Failure> {
    args.dir = args.dir.or(dir.filter(|_| args.endpoint.is_none()));
    let rows = plan_workloads(&args)?;
    let bucket = args.bucket_options().resolve()?;
    for pid in args.pid.iter().chain(&args.compare_pid) {
        process::read_usage(*pid).map_err(|error| {
            Failure::Failed(format!("cannot read the usage of process {pid}: {error}. Check --pid"))
        })?;
    }
    let other = args.compare_options().map(|options| options.resolve()).transpose()?;
    if cfg!(unoptimised) {
        terminal::print_warning("this build of `mews` is unoptimised, so it may limit the rates");
    }
    let mut report = report::BenchReport::new(&args, bucket.store.url.clone());
    let mut stages = vec![Contender {
        fixture: Fixture::open(bucket, args.signed, args.prefix.clone())?,
        pids: &args.pid,
    }];
    let result = match other.map(|other| Fixture::open(other, args.signed, None)).transpose() {
        Ok(other) => {
            stages.extend(other.map(|fixture| Contender { fixture, pids: &args.compare_pid }));
            rows.into_iter().try_for_each(|row| {
                let outcomes = compare::measure_all(&mut stages, &row)?;
                report.add_row(&row, &outcomes)
            })
        }
        Err(failure) => Err(failure),
    };
    // Clean up even if a workload has failed.
    let clean = |side: &mut Contender<'_>| if args.keep { Ok(()) } else { side.fixture.clean_up() };
    // If both endpoints are the same store, the bucket belongs to the first one.
    let cleaned = stages.iter_mut().rev().map(clean).collect::<Vec<_>>();
    result?;
    report.finish()?;
    cleaned.into_iter().collect::<Result<(), _>>()?;
    match report.errors() {
        0 => Ok(()),
        errors => Err(Failure::Failed(format!("{errors} operations failed"))),
    }
}

fn plan_workloads(args: &BenchArgs) -> Result<Vec<Workload>, Failure> {
    let usage = |reason: &str| Err(Failure::usage(reason));
    if args.connections == 0 || args.connections > 4096 {
        return usage("--connections must be from 1 to 4096");
    }
    if let Some(threads) = args.threads {
        let is_per_connection =
            threads == args.connections && threads <= THREADS_MAX && !args.suite;
        if !(1..=SHARED_THREADS_MAX).contains(&threads) && !is_per_connection {
            return usage(
                "--threads must be 1 or 2; without --suite, it may also equal --connections, up to \
                 256",
            );
        }
    }
    if let Some(prefix) = &args.prefix {
        // Keys go into queries and XML without escaping.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_/".contains(&byte);
        if prefix.is_empty() || !prefix.bytes().all(is_plain) {
            return usage("--prefix must consist of letters, digits, -, _ and /");
        }
        if args.suite || args.compare.is_some() {
            return usage("--prefix cannot be combined with --suite or --compare");
        }
        if args.kind.is_some_and(|kind| kind != WorkloadKind::Put) && args.objects.is_none() {
            return usage(
                "--prefix requires --objects: the number of objects that put has written",
            );
        }
    }
    if args.puts > 100 {
        return usage("--puts must be a percentage from 0 to 100");
    }
    if args.size > workload::OBJECT_SIZE_MAX {
        return usage("--size must be at most 5GiB");
    }
    if args.objects == Some(0) || args.count == Some(0) {
        return usage("--objects and --count must be at least 1");
    }
    if args.compare.is_none() && (args.has_compare_key() || !args.compare_pid.is_empty()) {
        return usage("options --compare-... require --compare");
    }
    match (args.suite, args.kind) {
        (true, Some(_)) => usage("the operation and --suite are mutually exclusive"),
        (true, None) => Ok(suite::list_workloads(args)),
        (false, Some(kind)) => Ok(vec![Workload::new(kind, args.size, args.connections, args)]),
        (false, None) => {
            usage("missing operation: put, get, head, list, delete, mixed, or --suite")
        }
    }
}

/// Parses a duration: `10s`, `2m`, `500ms`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = match text.strip_suffix("ms") {
        Some(millis) => millis.trim_end().parse().ok().map(Duration::from_millis),
        None => mews_base::span::parse(text),
    };
    let duration = duration.ok_or_else(|| format!("invalid duration {text}; example: 10s"))?;
    if duration.is_zero() || duration > Duration::from_hours(24) {
        return Err("the duration must be more than 0 and at most one day".to_owned());
    }
    Ok(duration)
}
