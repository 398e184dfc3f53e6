//! `mewsd export`: a run of a backup whose source is snapshots, or the directories of stopped
//! nodes. `daemon::export` has its decisions.

mod nodes;
pub(crate) mod origin;
mod source;
mod target;

use std::{
    cell::Cell,
    io::{self, IsTerminal, Write},
    path::Path,
    time::{Duration, Instant},
};

use mews_backup::{Coverage, Folder, Operator, RunOptions, RunProgress, run_backup};
use mews_core::{
    daemon::{
        export::{
            args::ExportArgs,
            coverage::find_cluster,
            moment::{HOLD_ADVICE, find_deadline},
        },
        log::escape_control,
        moment::{Moment, check_bare_number},
        setup::Setup,
    },
    date, shell,
    view::Consistency,
};

use crate::clock::read_wall_clock;
use nodes::StoppedNodes;
use source::ExportSource;

/// Objects that are copied at a time. Each holds a block in memory, and more would make a hard disk
/// seek.
const THREADS: usize = 4;

/// The time between two lines of progress, if stderr is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Says at a terminal how `--at` is understood. Fails there for a number without a unit.
pub fn report_time(at: Moment) -> Result<(), String> {
    let is_terminal = io::stdin().is_terminal() && io::stderr().is_terminal();
    if let Moment::Number(number) = at {
        print_to_stderr(&format!("warning: --at {}\n", check_bare_number(number, is_terminal)?));
    } else if is_terminal {
        let time = date::to_iso8601(find_deadline(at, read_wall_clock()));
        print_to_stderr(&format!("Looking for the last snapshot up to {time}.\n"));
    }
    Ok(())
}

/// Returns the summary for stdout. Fails with the text for stderr unless the export is proven to be
/// complete.
pub fn run_export(args: &ExportArgs, setups: &[Setup]) -> Result<String, String> {
    silence_redb_panics();
    let nodes = StoppedNodes::open(args, setups)?;
    let cluster = find_cluster(&nodes.list_facts())?;
    let mut modes = setups.iter().map(|setup| setup.config.consistency);
    let weakest = modes.find(|mode| *mode == Consistency::Dangerous);
    let source = ExportSource::new(&nodes, weakest.unwrap_or(Consistency::Consistent), args);
    if args.at.is_some() {
        target::check_room(args, &nodes, &source)?;
    }
    let options = RunOptions {
        buckets: source.describe_buckets()?,
        selection: args.bucket.clone(),
        keys: args.keys.then(|| source.describe_keys()),
        keep: None,
        clocks: vec![nodes.find_snapshot_time().unwrap_or_else(read_wall_clock)],
        threads: THREADS,
        rate: None,
        repairs: false,
        decrypts: args.yes,
        omissions: Vec::from_iter(source.take_gap()),
        doubt: None,
        // After a disaster, an earlier run in the folder may have the last copies.
        coverage: Coverage::Partial,
        unfinished: std::collections::BTreeSet::new(),
        answers: Vec::new(),
    };
    let cluster = cluster.map_or_else(|| "unknown".to_owned(), |id| id.to_string());
    let mut folder = Folder::open_for_export(Path::new(&args.target), &cluster)
        .map_err(|error| error.to_string())?;
    if let Some(time) = args.at.and(nodes.find_snapshot_time()).map(date::to_iso8601) {
        target::check_earlier_runs(&args.target, &time, &folder)?;
        print_to_stderr(&format!("Reading the snapshot of {time}.\n"));
    }
    let terminal = Terminal { begun: Instant::now(), logged_at: Cell::default() };
    let report = run_backup(&mut folder, &source, options, &terminal);
    terminal.clear_progress();
    let warnings = nodes.list_warnings().into_iter().map(|text| format!("warning: {text}"));
    print_to_stderr(&format_lines(warnings));
    let report = report.map_err(|error| escape_text(&error.to_string()))?;
    let summary = format_lines(report.summarize());
    if report.describe_failure().is_none() {
        if let Some(prefix) = args.prefix.as_ref().filter(|_| !source.has_listed_object()) {
            return Err(escape_text(&format!(
                "nothing was exported, because no object has the prefix {prefix}. A prefix is \
                 taken literally: it needs no bucket name, leading slash or wildcard"
            )));
        }
        // Held objects get no hint, because their restore needs further options, and `mews fix` has
        // printed that command.
        if args.at.is_none() || source.has_only_held {
            return Ok(summary);
        }
        let next = format!("Next: mews restore {}", shell::quote(&args.target));
        return Ok(summary + &format_lines([next]));
    }
    let abort = report.abort.map(|error| error.to_string());
    let findings = report.omissions.to_lines().into_iter().chain(abort);
    let findings = format_lines(findings.map(|text| format!("  {text}")));
    let advice = format_lines(args.at.map(|_| HOLD_ADVICE.to_owned()));
    Err(format!("the export is incomplete:\n{findings}{advice}{}", summary.trim_end()))
}

/// redb panics at each read of a damaged page. The report names that damage once.
fn silence_redb_panics() {
    let log_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.location().is_some_and(|at| at.file().contains("/redb-")) {
            log_panic(panic);
        }
    }));
}

/// Keys are users' text, and must not control the terminal.
fn escape_text(text: &str) -> String {
    text.chars().flat_map(escape_control).collect()
}

fn format_lines(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| escape_text(&line) + "\n").collect()
}

fn print_to_stderr(text: &str) {
    // If stderr is closed, the error cannot be reported anywhere, and the export is still of use.
    drop(io::stderr().write_all(text.as_bytes()));
}

struct Terminal {
    begun: Instant,
    /// The time since `begun` of the last line of progress.
    logged_at: Cell<Duration>,
}

impl Terminal {
    fn clear_progress(&self) {
        if io::stderr().is_terminal() {
            print_to_stderr("\r\x1b[K");
        }
    }
}

impl Operator for Terminal {
    fn show_progress(&self, progress: &RunProgress) {
        let elapsed = self.begun.elapsed();
        if io::stderr().is_terminal() {
            print_to_stderr(&format!("\r{}\x1b[K", progress.format_line(elapsed)));
        } else if elapsed >= self.logged_at.get() + LOG_INTERVAL {
            self.logged_at.set(elapsed);
            print_to_stderr(&format_lines([progress.format_line(elapsed)]));
        }
    }

    fn confirm_decryption(&self) -> bool {
        if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
            return false;
        }
        self.clear_progress();
        print_to_stderr(
            "Some objects are encrypted with SSE-S3. Write them to the folder decrypted? [y/N] ",
        );
        let mut answer = String::new();
        // Without an answer, the report names these objects as left out.
        io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim(), "y" | "Y" | "yes")
    }
}
