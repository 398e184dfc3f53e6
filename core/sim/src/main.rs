//! `mews-sim`: runs the simulator from the command line.

use std::{
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    process::ExitCode,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use argh::FromArgs;
use mews_sim::{
    disk_faults::DiskFaultChoice,
    fault::PlantedFault,
    planted, round_trips,
    scale::{self, TrafficCost},
    scenario::{self, PlanOverrides, RunSetup},
    workload::{RunReport, SingleNodeScenario},
    world::RunStats,
};
use serde_json::json;

/// The deterministic simulator of Mews: whole clusters, their disks, the network and the clients,
/// from one seed.
#[derive(FromArgs)]
struct Arguments {
    #[argh(subcommand)]
    command: Command,
}

#[derive(FromArgs)]
#[argh(subcommand)]
enum Command {
    Run(RunCommand),
    Replay(ReplayCommand),
    Faults(FaultsCommand),
    Scale(ScaleCommand),
    RoundTrips(RoundTripsCommand),
}

/// Run many seeds; exit 0 if all held.
#[derive(FromArgs)]
#[argh(subcommand, name = "run", example = "mews-sim run --seeds 1..1000 --ops 300")]
struct RunCommand {
    /// seeds, from A to B, B excluded: A..B
    #[argh(option, from_str_fn(parse_seeds))]
    seeds: Range<u64>,
    /// requests to a seed
    #[argh(option)]
    ops: Option<u64>,
    /// a file that says how the run is set up
    #[argh(option)]
    scenario: Option<String>,
    /// one machine instead of a cluster
    #[argh(switch)]
    single: bool,
    /// begin no further seed after so many seconds
    #[argh(option)]
    seconds: Option<u64>,
    /// tell of seeds that failed only
    #[argh(switch)]
    brief: bool,
}

/// Run one seed again, and print what happened.
#[derive(FromArgs)]
#[argh(subcommand, name = "replay", example = "mews-sim replay 42 --ops 300")]
struct ReplayCommand {
    /// the seed
    #[argh(positional)]
    seed: u64,
    /// requests
    #[argh(option)]
    ops: Option<u64>,
    /// a file that says how the run is set up
    #[argh(option)]
    scenario: Option<String>,
    /// one machine instead of a cluster
    #[argh(switch)]
    single: bool,
}

/// Plant each known fault; exit 0 only if every one is caught.
#[derive(FromArgs)]
#[argh(subcommand, name = "faults")]
struct FaultsCommand {
    /// only this one
    #[argh(option, from_str_fn(parse_fault))]
    only: Option<PlantedFault>,
}

/// Fill a large cluster, and print its messages, bytes and memory as JSON.
#[derive(FromArgs)]
#[argh(subcommand, name = "scale", example = "mews-sim scale --nodes 100 --objects 1000000")]
struct ScaleCommand {
    /// storage nodes, from 3 to 500
    #[argh(option)]
    nodes: usize,
    /// objects in the bucket
    #[argh(option)]
    objects: u64,
}

/// Count the round trips of every request, and print them as Markdown; exit 0 if all are within
/// their limits.
#[derive(FromArgs)]
#[argh(subcommand, name = "round-trips", example = "mews-sim round-trips DeleteObjects")]
struct RoundTripsCommand {
    /// only the rows whose name contains this text
    #[argh(positional)]
    filter: Option<String>,
}

fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let parse = |text: &str| text.parse::<u64>().map_err(|error| format!("`{text}`: {error}"));
    let (from, to) = text.split_once("..").ok_or("seeds are given as A..B")?;
    let from = parse(from)?;
    let to = parse(to)?;
    if from < to { Ok(from..to) } else { Err(format!("{text} has no seeds in it")) }
}

fn parse_fault(name: &str) -> Result<PlantedFault, String> {
    PlantedFault::from_name(name).ok_or_else(|| {
        let names = PlantedFault::SINGLE_NODE
            .iter()
            .chain(&PlantedFault::CLUSTER)
            .map(|fault| fault.name());
        format!("no such fault; there are: {}", names.collect::<Vec<_>>().join(", "))
    })
}

fn load_setup(file: Option<&str>, single: bool, ops: Option<u64>) -> Result<RunSetup, String> {
    let mut setup = match file {
        Some(path) => {
            let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
            scenario::parse(&text).map_err(|error| format!("{path}: {error}"))?.setup
        }
        None if single => RunSetup::SingleNode(Box::new(SingleNodeScenario {
            disk_faults: DiskFaultChoice::Random,
            ..SingleNodeScenario::default()
        })),
        None => RunSetup::Cluster(
            PlanOverrides::default()
                .with("disk_faults", "random")
                .with("bad_day", "random")
                .with("daily_snapshots", "random")
                .with("theft", "random")
                .with("rotten_growth", "random")
                .with("partial_reads", "random"),
        ),
    };
    if let Some(ops) = ops {
        setup.set_ops(ops);
    }
    Ok(setup)
}

fn main() -> ExitCode {
    let arguments: Arguments = argh::from_env();
    hide_panics_of_redb();
    let passed = match arguments.command {
        Command::Run(run) => run_seeds(&run),
        Command::Replay(replay) => replay_seed(&replay),
        Command::Faults(faults) => Ok(plant_faults(faults.only)),
        Command::Scale(size) => measure_scale(&size),
        Command::RoundTrips(rows) => print_round_trips(&rows),
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("mews-sim: {error}");
            ExitCode::from(2)
        }
    }
}

/// redb panics on each damaged page, and the store catches that. A panic that is not caught still
/// fails the run.
fn hide_panics_of_redb() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.location().is_some_and(|location| location.file().contains("/redb-")) {
            report(panic);
        }
    }));
}

fn format_stats(stats: &RunStats) -> String {
    let numbers = [
        (stats.effects, "effects"),
        (stats.commits, "commits"),
        (stats.messages, "messages"),
        (stats.kills, "kills"),
        (stats.power_failures, "power failures"),
        (stats.disconnects, "clients gone"),
        (stats.resets, "connections broken"),
        (stats.relayed, "connections relayed"),
        (stats.partitions, "partitions"),
        (stats.slowdowns, "slow links and disks"),
        (stats.disk_errors, "disk errors"),
        (stats.corruptions, "rotten blocks"),
        (stats.outages, "outages of disks"),
        (stats.bad_pages, "bad pages"),
        (stats.partial_copies, "disks copied partly"),
        (stats.salvages, "salvages"),
        (stats.snapshots, "snapshots"),
        (stats.exports, "objects exported"),
        (stats.wipes, "disks lost"),
        (stats.restores, "old databases put back"),
        (stats.losses, "partial losses"),
        (stats.absences, "long absences"),
        (stats.skews, "clocks set wrong"),
        (stats.layouts, "layouts"),
        (stats.wrong_drops, "wrong drops"),
        (stats.stranded_writes, "stranded writes"),
        (stats.upgrades, "releases installed"),
        (stats.reshards, "buckets resharded"),
        (stats.unavailable, "answers of 503"),
        (stats.leak_checks, "checks for leaks"),
        (stats.unclaimed_rows, "unclaimed rows"),
        (stats.quarantined_files, "quarantined files"),
    ];
    let stats = numbers.iter().filter(|(number, _)| *number > 0);
    stats.map(|(number, what)| format!("{number} {what}")).collect::<Vec<_>>().join(", ")
}

fn print_report(report: &RunReport) {
    let RunReport { seed, ops, stats, trace_hash, errors, .. } = report;
    let verdict = if errors.is_empty() { "" } else { ": WRONG" };
    println!("seed {seed}: {ops} operations, {}, trace {trace_hash}{verdict}", format_stats(stats));
    for errors in errors {
        println!("    {errors}");
    }
}

/// The totals of all seeds: work done, faults met, failed seeds, and a hash over all traces.
#[derive(Default)]
struct SeedTotals {
    ops: u64,
    stats: RunStats,
    hashes: Vec<(u64, String)>,
    failed: Vec<u64>,
}

fn run_seeds(run: &RunCommand) -> Result<bool, String> {
    let setup = load_setup(run.scenario.as_deref(), run.single, run.ops)?;
    let next = AtomicU64::new(run.seeds.start);
    let sum = Mutex::new(SeedTotals::default());
    let began = Instant::now();
    let is_over = || run.seconds.is_some_and(|most| began.elapsed().as_secs() >= most);
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= run.seeds.end || is_over() {
                        return;
                    }
                    let report = run_catching_panics(&setup, seed);
                    let mut sum = sum.lock().unwrap_or_else(PoisonError::into_inner);
                    if !run.brief || !report.errors.is_empty() {
                        print_report(&report);
                    }
                    sum.ops += report.ops;
                    sum.stats += report.stats;
                    if !report.errors.is_empty() {
                        sum.failed.push(seed);
                        println!("    see it: {}", replay_command(run, seed));
                    }
                    sum.hashes.push((seed, report.trace_hash));
                }
            });
        }
    });
    let mut sum = sum.into_inner().unwrap_or_else(PoisonError::into_inner);
    sum.hashes.sort();
    let hasher = sum.hashes.iter().fold(blake3::Hasher::new(), |mut hasher, (_, hash)| {
        hasher.update(hash.as_bytes());
        hasher
    });
    let hash = hex::encode(&hasher.finalize().as_bytes()[..16]);
    let seeds = sum.hashes.len();
    let seconds = began.elapsed().as_secs();
    println!(
        "{seeds} seeds, {} operations in {seconds} s; met: {}",
        sum.ops,
        format_stats(&sum.stats)
    );
    println!("trace {hash}");
    sum.failed.sort_unstable();
    match &sum.failed[..] {
        [] => println!("all held"),
        failed => println!("{} of {seeds} seeds failed: {failed:?}", failed.len()),
    }
    Ok(sum.failed.is_empty())
}

/// A panic fails its seed, and names it.
fn run_catching_panics(setup: &RunSetup, seed: u64) -> RunReport {
    catch_unwind(AssertUnwindSafe(|| setup.run(seed))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        RunReport::failed(seed, format!("panic: {}", text.unwrap_or_default()))
    })
}

fn replay_command(run: &RunCommand, seed: u64) -> String {
    let mut command = format!("cargo run --profile sim -p mews-sim -- replay {seed}");
    if let Some(ops) = run.ops {
        command += &format!(" --ops {ops}");
    }
    if let Some(file) = &run.scenario {
        command += &format!(" --scenario {file}");
    }
    if run.single {
        command += " --single";
    }
    command
}

fn replay_seed(replay: &ReplayCommand) -> Result<bool, String> {
    let mut setup = load_setup(replay.scenario.as_deref(), replay.single, replay.ops)?;
    setup.keep_trace();
    let report = run_catching_panics(&setup, replay.seed);
    for line in &report.trace_lines {
        println!("{line}");
    }
    print_report(&report);
    Ok(report.errors.is_empty())
}

fn plant_faults(only: Option<PlantedFault>) -> bool {
    let mut missed = 0;
    for planted in planted::ALL.iter().filter(|each| only.is_none_or(|only| only == each.fault)) {
        let name = planted.fault.name();
        let place = planted.setting_name();
        match planted.detect() {
            Some(caught) => {
                // The first line tells which checker caught it; `replay` shows the rest.
                let by: String =
                    caught.error.lines().next().unwrap_or_default().chars().take(160).collect();
                println!("{name} ({place}): caught by seed {}: {by}", caught.seed);
            }
            None => {
                missed += 1;
                println!(
                    "{name} ({place}): MISSED; with the first seed: {}",
                    planted.describe_seed(1)
                );
            }
        }
    }
    println!("{}", if missed == 0 { "every fault was caught" } else { "some faults were missed" });
    missed == 0
}

fn print_round_trips(command: &RoundTripsCommand) -> Result<bool, String> {
    let report = round_trips::run(command.filter.as_deref().unwrap_or_default())?;
    print!("{}", report.markdown);
    report.violations.iter().for_each(|violation| eprintln!("{violation}"));
    Ok(report.violations.is_empty())
}

fn measure_scale(&ScaleCommand { nodes, objects }: &ScaleCommand) -> Result<bool, String> {
    if !(3..=500).contains(&nodes) || objects == 0 {
        return Err("scale needs 3 to 500 nodes, and at least one object".to_owned());
    }
    let before = read_heap_size();
    let mut heap_after_start = None;
    let costs = match scale::run(nodes, objects, || heap_after_start = read_heap_size()) {
        Ok(costs) => costs,
        Err(error) => {
            eprintln!("{nodes} nodes: {error}");
            return Ok(false);
        }
    };
    // One more host waits for its role.
    let memory =
        heap_after_start.zip(before).map(|(now, before)| (now - before) / (nodes as u64 + 1));
    let cost = |TrafficCost { messages, bytes }| json!({ "messages": messages, "bytes": bytes });
    let report = json!({
        "nodes": nodes,
        "objects": objects,
        "put": cost(costs.put),
        "get": cost(costs.get),
        "list": cost(costs.list),
        "idle": cost(costs.idle),
        "join": cost(costs.join),
        "join_seconds": costs.join_took.as_secs(),
        "imbalance": costs.imbalance,
        "memory": memory,
    });
    println!("{report}");
    Ok(true)
}

/// The bytes of this process in memory, without those of files. `None` on other systems than Linux.
fn read_heap_size() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}
