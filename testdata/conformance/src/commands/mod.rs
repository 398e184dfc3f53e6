//! Every command of `mews`.

mod alerts;
mod apply;
mod audit;
mod bad_days;
mod buckets;
mod cluster;
mod disks;
mod every_command;
mod held;
mod history;
mod hosting;
mod keys;
mod losses;
mod names;
mod path;
mod place;
mod restore;
mod setup;
mod terminal;
mod tls;
mod tokens;
mod trace;
mod trust;
mod undo;
mod undo_accidents;
#[cfg(target_os = "linux")]
mod undo_menu;
#[cfg(target_os = "linux")]
mod undo_ransomware;
mod words;

use std::{
    fs,
    path::Path,
    process::{Command, Output, Stdio},
};

use serde_json::Value;

use crate::{daemon::Daemon, programs};

/// Commands for any S3 endpoint, which [`tools`](crate::tools) and [`imports`](crate::imports) run
/// against both daemons.
const S3_TOOL_COMMANDS: [&str; 4] = ["bench", "doctor s3", "import garage", "import s3"];

/// Runs `mews` beside a daemon.
struct CliRunner {
    daemon: Daemon,
}

impl CliRunner {
    fn start(binary: &Path) -> Self {
        Self { daemon: Daemon::start(binary) }
    }

    /// `mews` with these arguments, without a terminal.
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(programs::mews());
        // The directory alone suffices to find the API.
        command.env_remove("MEWS_ADMIN_URL").env_remove("MEWS_ADMIN_TOKEN");
        command.arg("--dir").arg(self.daemon.dir()).args(args).stdin(Stdio::null());
        command
    }

    fn output(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("mews runs")
    }

    /// Runs a command that must succeed. Returns its output.
    fn run_ok(&self, args: &[&str]) -> String {
        let output = self.output(args);
        assert!(output.status.success(), "mews {args:?}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// Runs a command whose output must contain `part`.
    fn expect(&self, args: &[&str], part: &str) {
        let text = self.run_ok(args);
        assert!(text.contains(part), "mews {args:?} does not say `{part}`:\n{text}");
    }

    /// The daemon's node as texts name it.
    fn node_name(&self) -> String {
        let status =
            mews_core::admin_api::api::read_answer(&self.json(&["status"])).expect("a status");
        mews_core::admin_api::node_names::NodeNames::from_answer(&status).get(&status.node)
    }

    /// The output with `--json`.
    fn json(&self, args: &[&str]) -> Value {
        let text = self.run_ok(&[args, &["--json"]].concat());
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("mews {args:?}: {error}\n{text}"))
    }

    /// Runs a command that must fail with this exit code, and whose output on stderr must contain
    /// `part`.
    fn expect_err(&self, args: &[&str], code: i32, part: &str) {
        let output = self.output(args);
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "mews {args:?}: {output:?}");
        assert!(text.contains(part), "mews {args:?} does not say `{part}`:\n{text}");
    }
}

/// The contents of the files in a folder, relative to this package.
fn read_files(folder: &str) -> Vec<String> {
    let entries = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).expect(folder);
    let files = entries.map(|entry| entry.expect("an entry").path()).filter(|path| path.is_file());
    files.map(|path| fs::read_to_string(path).expect("text")).collect()
}

/// Each command with a help text begins a list of arguments in this module, or in
/// [`backup`](crate::backup).
#[test]
fn every_command_has_a_test() {
    let files = [read_files("src/commands"), read_files("src/backup")].concat();
    let tests: String = files.concat().split_whitespace().collect();
    for help in read_files("../cli/help").iter().filter(|help| !help.contains("\nCommands:\n")) {
        let usage = help.lines().next().expect("a usage");
        let words = usage.trim_start_matches("Usage: mews ").split(' ');
        let words = words.take_while(|word| word.starts_with(|c: char| c.is_ascii_lowercase()));
        let command = words.collect::<Vec<_>>().join(" ");
        let arguments = format!("[\"{}\"", command.replace(' ', "\",\""));
        let is_tested = tests.contains(&arguments) || S3_TOOL_COMMANDS.contains(&command.as_str());
        assert!(is_tested, "no test runs `mews {command}`");
    }
}
