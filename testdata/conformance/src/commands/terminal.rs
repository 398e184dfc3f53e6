//! Confirmation prompts of `mews`, and its escaping of control characters.

use std::{
    fs::File,
    io::{Read, Write},
    path::Path,
    process::Stdio,
    sync::mpsc,
    thread,
    time::Instant,
};

use rustix::{
    fs::{Mode, OFlags},
    io::{FdFlags, fcntl_setfd},
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
};

use super::{CliRunner, trust::TIMEOUT};
use crate::{daemon::BUCKET, programs, signed};

/// End of input, as typed at a terminal.
const CONTROL_D: &str = "\x04";

test_both_daemons! {
    destructive_commands_ask_for_confirmation,
    control_characters_in_names_are_shown_as_text,
}

fn destructive_commands_ask_for_confirmation(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["bucket", "create", "asked"]);
    cli.run_ok(&["key", "create", "asked"]);
    cli.run_ok(&["token", "create", "asked", "--scope", "GetClusterHealth"]);
    for what in ["bucket", "key", "token"] {
        let delete = [what, "delete", "asked"];
        for answer in ["no\n", "\n", "yess\n", CONTROL_D] {
            let (code, shown) = run_in_terminal(cli, &delete, answer);
            assert!(shown.contains(". Continue? [y/N] "), "{delete:?}: {shown}");
            assert!(
                shown.contains("mews: aborted; nothing was changed"),
                "{delete:?} {answer:?}: {shown}"
            );
            assert_eq!(code, Some(1), "{delete:?} {answer:?}: {shown}");
        }
        cli.expect(&[what, "info", "asked"], "asked");
        let (code, shown) = run_in_terminal(cli, &delete, "yes\n");
        assert_eq!(code, Some(0), "{delete:?}: {shown}");
        cli.expect_err(&[what, "info", "asked"], 1, "asked");
    }
    let purge = ["block", "purge", &"ab".repeat(32)];
    assert_eq!(run_in_terminal(cli, &purge, "n\n").0, Some(1));
    assert_eq!(run_in_terminal(cli, &purge, "Y\n").0, Some(0));
}

#[test]
fn new_key_comes_with_the_settings_for_applications_only_at_a_terminal() {
    let cli = &CliRunner::start(&programs::mewsd());
    let (code, shown) = converse(cli, &["key", "create", "person"], |_| None);
    let endpoint = format!("endpoint    http://{}", cli.daemon.s3());
    assert!(code == Some(0) && shown.contains(&endpoint), "{shown}");
    let output = cli.output(&["key", "create", "script"]);
    assert_eq!(String::from_utf8_lossy(&output.stdout).lines().count(), 6, "{output:?}");
    assert!(output.stderr.is_empty(), "{output:?}");
}

#[test]
fn duration_needs_its_unit_at_a_terminal_and_gets_a_warning_in_a_script() {
    let cli = &CliRunner::start(&programs::mewsd());
    cli.run_ok(&["key", "create", "app"]);
    for command in [
        &["key", "rotate", "app", "--overlap", "7"][..],
        &["bucket", "cleanup-incomplete-uploads", BUCKET, "--older-than", "7"],
        &["worker", "set", "metadata-snapshot-hold", "7", "--yes"],
        &["history", "--since", "7"],
    ] {
        let (code, shown) = run_in_terminal(cli, command, "");
        assert!(code == Some(2) && shown.contains("7 needs a unit"), "{command:?}: {shown}");
        let output = cli.output(command);
        let warning = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && warning.contains("counts as seconds"), "{output:?}");
    }
    cli.expect(&["worker", "get", "metadata-snapshot-hold"], "7s");
    cli.run_ok(&["key", "create", "other"]);
    let (code, shown) = run_in_terminal(cli, &["key", "rotate", "other", "--overlap", "6m"], "");
    assert!(code == Some(0) && shown.contains("6m means 6 minutes"), "{shown}");
}

fn control_characters_in_names_are_shown_as_text(binary: &Path) {
    const KEY: &str = "a\u{9b}2J\nforged\u{202e}";
    let cli = &CliRunner::start(binary);
    assert_eq!(signed::put(&cli.daemon, KEY, b"bytes").status, 200);
    let inspect = ["bucket", "inspect-object", BUCKET, KEY];
    let missing = cli.output(&["bucket", "info", KEY]).stderr;
    let json = cli.run_ok(&[&inspect[..], &["--json"]].concat());
    for shown in [cli.run_ok(&inspect), String::from_utf8_lossy(&missing).into_owned(), json] {
        assert!(shown.contains("forged") && !shown.contains("\nforged"), "{shown:?}");
        assert!(!shown.contains(['\u{9b}', '\u{202e}']), "{shown:?}");
    }
    assert_eq!(cli.json(&inspect)["key"], KEY);
}

/// The side of the user, and that of the program.
fn open_terminal() -> (File, File) {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY;
    // Without CLOEXEC, the daemons of other tests would inherit the terminal and keep it open.
    // macOS can set it only in a second step.
    #[cfg(target_os = "linux")]
    let flags = flags | OpenptFlags::CLOEXEC;
    let master = openpt(flags).expect("a terminal");
    fcntl_setfd(&master, FdFlags::CLOEXEC).expect("it is open");
    grantpt(&master).and_then(|()| unlockpt(&master)).expect("it is ours");
    let name = ptsname(&master, Vec::new()).expect("it has a name");
    let terminal =
        rustix::fs::open(name, OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty());
    let terminal = File::from(terminal.expect("its other side"));
    (File::from(master), terminal)
}

/// Runs a command at a terminal. `reply` gets the output since its last answer, and answers once
/// that is a question. Returns the exit code and the output.
pub(super) fn converse(
    cli: &CliRunner,
    args: &[&str],
    reply: impl Fn(&str) -> Option<String>,
) -> (Option<i32>, String) {
    let (mut master, terminal) = open_terminal();
    let share = |file: &File| file.try_clone().expect("a handle");
    let mut command = cli.command(args);
    command.stdin(share(&terminal)).stdout(share(&terminal)).stderr(terminal);
    let mut child = command.spawn().expect("mews runs");
    drop(command);
    let (sender, pieces) = mpsc::channel();
    let mut screen = share(&master);
    thread::spawn(move || {
        let mut piece = [0; 4096];
        // Linux reports the end of a terminal as an error.
        while let Ok(len @ 1..) = screen.read(&mut piece) {
            if sender.send(String::from_utf8_lossy(&piece[..len]).into_owned()).is_err() {
                break;
            }
        }
    });
    let deadline = Instant::now() + TIMEOUT;
    let mut shown = String::new();
    let mut answered = 0;
    while let Ok(piece) = pieces.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        shown += &piece;
        if let Some(answer) = reply(&shown[answered..]) {
            answered = shown.len();
            master.write_all(format!("{answer}\n").as_bytes()).expect("somebody types");
        }
    }
    if Instant::now() >= deadline {
        child.kill().expect("the child is ours");
    }
    (child.wait().expect("it ends").code(), shown)
}

/// Runs a command at a terminal with this input. Returns the exit code and the output.
fn run_in_terminal(cli: &CliRunner, args: &[&str], answer: &str) -> (Option<i32>, String) {
    let (mut master, terminal) = open_terminal();
    master.write_all(answer.as_bytes()).expect("somebody types");
    let mut command = cli.command(args);
    command.stdin(terminal.try_clone().expect("a handle")).stdout(Stdio::null()).stderr(terminal);
    let mut child = command.spawn().expect("mews runs");
    // Closes the last handles of the terminal on this side, except for the child's own.
    drop(command);
    let status = child.wait().expect("it ends");
    let mut shown = Vec::new();
    // Linux reports the end of a terminal as an error.
    let end = master.read_to_end(&mut shown).map_err(|error| error.raw_os_error());
    let hung_up = Some(rustix::io::Errno::IO.raw_os_error());
    assert!(end.is_ok() || end == Err(hung_up), "{args:?}: {end:?}");
    (status.code(), String::from_utf8_lossy(&shown).into_owned())
}
