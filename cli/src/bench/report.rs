//! Prints the results: a table, line by line, or JSON.

use std::time::Duration;

use serde::Serialize;

use super::{BenchArgs, load::Measurement, workload::Workload};
use crate::{failure::Failure, terminal};

/// Collects and prints results.
pub struct BenchReport<'a> {
    args: &'a BenchArgs,
    endpoint: String,
    rows: Vec<ResultRow>,
    /// The rows of the other endpoint.
    compare_rows: Vec<ResultRow>,
}

/// A row in the JSON output. Fields may be added, but never removed.
#[derive(Serialize)]
struct ResultRow {
    work: String,
    kind: &'static str,
    size: u64,
    connections: usize,
    seconds: f64,
    operations: u64,
    operations_per_second: f64,
    /// 10⁶ bytes of payload per second.
    megabytes_per_second: f64,
    latency_ms: Latency,
    failed: u64,
    errors: std::collections::BTreeMap<String, u64>,
    /// Only with `--pid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    server_cpu_us_per_operation: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    server_peak_bytes: Option<u64>,
    client_cpu_us_per_operation: f64,
}

#[derive(Serialize)]
struct Latency {
    mean: f64,
    p50: f64,
    p90: f64,
    p99: f64,
    p999: f64,
    max: f64,
}

#[derive(Serialize)]
struct BenchJson<'a> {
    version: &'a str,
    endpoint: &'a str,
    rows: &'a [ResultRow],
    /// Only with `--compare`.
    #[serde(skip_serializing_if = "Option::is_none")]
    compared: Option<ComparisonJson<'a>>,
}

#[derive(Serialize)]
struct ComparisonJson<'a> {
    endpoint: &'a str,
    rows: &'a [ResultRow],
    ratios: Vec<Ratio>,
}

/// The first endpoint's results, divided by the other's; `None` where the other's are zero.
#[derive(Serialize)]
struct Ratio {
    work: String,
    operations_per_second: Option<f64>,
    p50: Option<f64>,
    p99: Option<f64>,
    server_cpu: Option<f64>,
}

impl Ratio {
    fn new(one: &ResultRow, other: &ResultRow) -> Self {
        let divided = |one: f64, other: f64| (other > 0.0).then(|| one / other);
        let cpu = one.server_cpu_us_per_operation.zip(other.server_cpu_us_per_operation);
        Self {
            work: one.work.clone(),
            operations_per_second: divided(one.operations_per_second, other.operations_per_second),
            p50: divided(one.latency_ms.p50, other.latency_ms.p50),
            p99: divided(one.latency_ms.p99, other.latency_ms.p99),
            server_cpu: cpu.and_then(|(one, other)| divided(one, other)),
        }
    }

    fn format_line(&self) -> String {
        let times = |ratio: Option<f64>| {
            ratio.map_or_else(|| "-".to_owned(), |ratio| format!("x{ratio:.2}"))
        };
        let cpu = self.server_cpu.map(|_| format!("  CPU/op {}", times(self.server_cpu)));
        format!(
            "  ratio 1 to 2: ops/s {}  p50 {}  p99 {}{}\n",
            times(self.operations_per_second),
            times(self.p50),
            times(self.p99),
            cpu.unwrap_or_default()
        )
    }
}

impl ResultRow {
    fn new(work: &Workload, outcome: &Measurement) -> Self {
        let seconds = outcome.elapsed.as_secs_f64().max(1e-9);
        let operations = outcome.latencies.count();
        let each = |cpu: Duration| cpu.as_secs_f64() * 1e6 / operations.max(1) as f64;
        let times = &outcome.latencies;
        Self {
            work: work.title(),
            kind: work.kind.name(),
            size: work.size,
            connections: work.connections,
            seconds,
            operations,
            operations_per_second: operations as f64 / seconds,
            megabytes_per_second: outcome.bytes as f64 / 1e6 / seconds,
            latency_ms: Latency {
                mean: to_millis(times.mean()),
                p50: to_millis(times.quantile(0.5)),
                p90: to_millis(times.quantile(0.9)),
                p99: to_millis(times.quantile(0.99)),
                p999: to_millis(times.quantile(0.999)),
                max: to_millis(times.max()),
            },
            failed: outcome.failed(),
            errors: outcome.errors.clone(),
            server_cpu_us_per_operation: outcome.server_cpu.map(each),
            server_peak_bytes: outcome.server_peak_memory,
            client_cpu_us_per_operation: each(outcome.client_cpu),
        }
    }
}

fn to_millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

impl<'a> BenchReport<'a> {
    pub fn new(args: &'a BenchArgs, endpoint: String) -> Self {
        Self { args, endpoint, rows: Vec::new(), compare_rows: Vec::new() }
    }

    /// The number of failed operations so far.
    pub fn errors(&self) -> u64 {
        self.rows.iter().chain(&self.compare_rows).map(|row| row.failed).sum()
    }

    /// Adds the results of a row, for one endpoint or both.
    pub fn add_row(&mut self, work: &Workload, outcomes: &[Measurement]) -> Result<(), Failure> {
        let mut rows = outcomes.iter().map(|outcome| ResultRow::new(work, outcome));
        let (Some(row), other) = (rows.next(), rows.next()) else { return Ok(()) };
        if !self.args.json {
            let head = if self.rows.is_empty() { self.format_header() } else { String::new() };
            let mut text =
                format!("{head}{}", self.format_row(if other.is_some() { "1 " } else { "" }, &row));
            if let Some(other) = &other {
                text += &self.format_row("2 ", other);
                text += &Ratio::new(&row, other).format_line();
            }
            terminal::print_lines(&text).map_err(Failure::failed)?;
        }
        self.compare_rows.extend(other);
        self.rows.push(row);
        Ok(())
    }

    /// Completes the output.
    pub fn finish(&self) -> Result<(), Failure> {
        if !self.args.json {
            return Ok(());
        }
        let version = env!("CARGO_PKG_VERSION");
        let pairs = self.rows.iter().zip(&self.compare_rows);
        let compared = self.args.compare.as_deref().map(|endpoint| ComparisonJson {
            endpoint,
            rows: &self.compare_rows,
            ratios: pairs.map(|(one, other)| Ratio::new(one, other)).collect(),
        });
        let endpoint = &self.endpoint;
        let rows = &self.rows;
        let document = BenchJson { version, endpoint, rows, compared };
        terminal::print_json(&document).map_err(Failure::failed)
    }

    fn format_header(&self) -> String {
        let has_server_usage = !self.args.pid.is_empty() || !self.args.compare_pid.is_empty();
        let server = if has_server_usage { "  CPU/op    peak" } else { "" };
        let endpoints = match &self.args.compare {
            Some(other) => format!("1: {}\n2: {other}", self.endpoint),
            None => self.endpoint.clone(),
        };
        format!(
            "{endpoints}\n{:<20} {:>5} {:>9} {:>8} {:>8} {:>8} {:>8} {:>8} {:>8} {:>9}{server}  \
             errors\n",
            "work",
            "conns",
            "ops/s",
            "MB/s",
            "p50 ms",
            "p90 ms",
            "p99 ms",
            "p99.9 ms",
            "max ms",
            "own CPU"
        )
    }

    fn format_row(&self, mark: &str, row: &ResultRow) -> String {
        let latency = &row.latency_ms;
        let server = match (row.server_cpu_us_per_operation, row.server_peak_bytes) {
            (Some(cpu), Some(peak)) => {
                format!(" {:>7} {:>7}", format_micros(cpu), format!("{} MiB", peak >> 20))
            }
            _ => String::new(),
        };
        let errors = match row.failed {
            0 => "-".to_owned(),
            _ => {
                let codes = row.errors.iter().map(|(code, count)| format!("{code} {count}"));
                codes.collect::<Vec<_>>().join(", ")
            }
        };
        format!(
            "{:<20} {:>5} {:>9.0} {:>8.1} {:>8.2} {:>8.2} {:>8.2} {:>8.2} {:>8.1} {:>9}{server}  \
             {errors}\n",
            format!("{mark}{}", row.work),
            row.connections,
            row.operations_per_second,
            row.megabytes_per_second,
            latency.p50,
            latency.p90,
            latency.p99,
            latency.p999,
            latency.max,
            format_micros(row.client_cpu_us_per_operation),
        )
    }
}

fn format_micros(value: f64) -> String {
    if value < 10_000.0 { format!("{value:.0} µs") } else { format!("{:.1} ms", value / 1e3) }
}
