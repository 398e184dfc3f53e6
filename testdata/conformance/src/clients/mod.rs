//! Real S3 clients: a script for each in `testdata/clients`.

mod model;
mod setup;

use std::{
    fs::{self, File},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::daemon::plan;
pub use setup::{find_promtool, python_venv};
use tempfile::TempDir;

use crate::{
    daemon::{ACCESS_KEY, BUCKET, Daemon, SECRET_KEY},
    metrics::get_admin,
    programs,
    shared::SharedFixture,
    signed,
};

/// A client's key for its objects, of 32 bytes.
const CUSTOMER_KEY: &str = "the key of one client, 32 bytes.";

/// The timeout of a client. The slowest is the browser, which takes over five minutes on a busy
/// machine.
const CLIENT_TIMEOUT: Duration = Duration::from_mins(15);

/// The length of the file for multipart uploads.
const BIG_FILE_SIZE: usize = 100 << 20;

/// The number of keys in the bucket that every client lists: 50 folders of 100.
const LISTED_KEYS: usize = 5000;

test_both_daemons! {
    #[ignore = "needs Python"]
    aws_cli_works,
    #[ignore = "needs Python"]
    boto3_works,
    #[ignore = "needs Python"]
    acls_and_policies_work_with_boto3,
    #[ignore = "needs Python"]
    minio_py_works,
    #[ignore = "needs Python"]
    s3cmd_works,
    #[ignore = "needs Python"]
    s5cmd_works,
    #[ignore = "needs Python and Debian's packages"]
    rclone_works,
    #[ignore = "needs Python and Debian's packages"]
    restic_works,
    #[ignore = "needs Python, Debian's packages, mc, caddy and nginx"]
    clients_report_late_failures,
    #[ignore = "needs Node"]
    the_javascript_sdk_works,
    #[ignore = "needs Node and Chromium"]
    the_console_works_in_a_browser,
    #[ignore = "needs Node and Chromium"]
    the_console_replaces_destroyed_nodes,
}

fn aws_cli_works(binary: &Path) {
    run_on_single_node(binary, ClientScript::Python("awscli_client.py"));
}

fn boto3_works(binary: &Path) {
    run_on_single_node(binary, ClientScript::Python("boto3_client.py"));
}

fn acls_and_policies_work_with_boto3(binary: &Path) {
    run_on_single_node(binary, ClientScript::Python("access_client.py"));
}

fn minio_py_works(binary: &Path) {
    run_on_single_node(binary, ClientScript::Python("minio_client.py"));
}

fn s3cmd_works(binary: &Path) {
    run_on_single_node(binary, ClientScript::Python("s3cmd_client.py"));
}

fn s5cmd_works(binary: &Path) {
    run_on_single_node(binary, ClientScript::Python("s5cmd_client.py"));
}

fn rclone_works(binary: &Path) {
    run_on_single_node(binary, ClientScript::Debian("rclone_client.py"));
}

fn restic_works(binary: &Path) {
    run_on_single_node(binary, ClientScript::Debian("restic_client.py"));
}

fn clients_report_late_failures(binary: &Path) {
    run_with_own_daemons(ClientScript::Debian("late_failures.py"), binary);
}

fn the_javascript_sdk_works(binary: &Path) {
    run_on_single_node(binary, ClientScript::Node("js_client.mjs"));
}

fn the_console_works_in_a_browser(binary: &Path) {
    run_on_single_node(binary, ClientScript::Browser("console_client.mjs"));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_console_is_complete_at_the_edges_of_pages() {
    ClientScript::Browser("console_pages.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_console_finds_shares_and_traces_a_file() {
    ClientScript::Browser("console_trace.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_console_names_missing_protection_and_errors_of_proxies() {
    ClientScript::Browser("console_messages.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_console_manages_and_serves_a_key_on_a_phone() {
    ClientScript::Browser("console_keys.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn an_open_console_tab_overwrites_no_change_of_rules() {
    ClientScript::Browser("console_rules.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn console_tabs_share_only_a_session_token() {
    ClientScript::Browser("console_tabs.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn a_web_application_fetches_a_cached_picture_and_uploads() {
    ClientScript::Browser("website_browser.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn no_click_among_the_consoles_files_loses_data_unasked() {
    ClientScript::Browser("console_files.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_console_replaces_and_cancels_only_the_chosen_uploads() {
    ClientScript::Browser("console_uploads.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_consoles_forms_take_what_people_type_or_say_why_not() {
    ClientScript::Browser("console_forms.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_consoles_history_and_trace_name_the_real_cause() {
    ClientScript::Browser("console_history.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_console_ends_and_limits_sessions_with_a_clear_message() {
    ClientScript::Browser("console_sessions.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_console_undoes_deletions_and_overwrites_without_a_terminal() {
    ClientScript::Browser("console_undo.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_console_shows_what_a_cancelled_or_outdated_action_has_done() {
    ClientScript::Browser("console_actions.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_console_says_saved_only_of_settings_that_are_in_force() {
    ClientScript::Browser("console_settings.mjs").run(&Daemon::start(programs::mewsd()));
}

#[test]
#[ignore = "needs Node and Chromium"]
fn the_console_says_which_nodes_are_silent_or_gone() {
    run_with_own_daemons(ClientScript::Browser("console_outages.mjs"), &programs::mewsd());
}

fn the_console_replaces_destroyed_nodes(binary: &Path) {
    run_with_own_daemons(ClientScript::Browser("console_nodes.mjs"), binary);
}

#[test]
#[ignore = "needs Python, Debian's packages, curl and openssl"]
fn the_commands_of_the_manual_work() {
    follow_manual("manual.py");
}

#[test]
#[ignore = "needs Python, Debian's packages and openssl"]
fn the_steps_for_disasters_bring_the_objects_back() {
    follow_manual("manual_disasters.py");
}

/// These tests make machines from namespaces, so they need root.
mod installed {
    use super::{ClientScript, programs, run_with_own_daemons};

    #[test]
    #[ignore = "needs root, Python, dpkg, iproute2, strip and curl"]
    fn the_manual_works_in_a_folder_a_package_and_a_container() {
        run_with_own_daemons(ClientScript::Python("manual_installed.py"), &programs::mewsd());
    }

    #[test]
    #[ignore = "needs root, Python, iproute2, caddy and curl"]
    fn clients_of_a_proxy_and_of_a_gateway_survive_a_silent_node() {
        run_with_own_daemons(ClientScript::Python("failover.py"), &programs::mewsd());
    }
}

fn follow_manual(script: &'static str) {
    run_with_own_daemons(ClientScript::Debian(script), &programs::mewsd());
}

/// The script gets `mewsd`, `mews` and a directory, and starts the daemons itself.
fn run_with_own_daemons(script: ClientScript, mewsd: &Path) {
    let work = TempDir::with_prefix("mews-script-").expect("a temporary directory");
    let mut command = script.command(work.path());
    command.arg(mewsd).arg(programs::mews()).arg(work.path());
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    let output = command.stdin(Stdio::null()).output().expect("the interpreter runs");
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}

/// The modules that scripts for Node may import.
const SHARED_MODULES: [&str; 2] = ["console_harness.mjs", "console_machines.mjs"];

/// The script of a client, by its requirements.
#[derive(Clone, Copy, Debug)]
pub enum ClientScript {
    Python(&'static str),
    /// A Python script that runs a program from Debian.
    Debian(&'static str),
    Node(&'static str),
    /// A script for Node that drives the machine's browser.
    Browser(&'static str),
}

/// Concurrent clients use one daemon, because filling it takes longer than most of them.
static DAEMONS: SharedFixture<Daemon> = SharedFixture::new();

fn run_on_single_node(binary: &Path, client: ClientScript) {
    let daemon = DAEMONS.get_or_start(binary, || {
        let daemon = Daemon::start(binary);
        fill_bucket(&[&daemon]);
        daemon
    });
    client.run(&daemon);
    assert_keys_are_hidden(&daemon);
}

/// Neither the log nor the metrics have a key of a client or of the cluster.
fn assert_keys_are_hidden(daemon: &Daemon) {
    let metrics = get_admin(daemon, "/metrics", None).body;
    let shown = daemon.output() + &String::from_utf8_lossy(&metrics);
    let cluster = fs::read_to_string(daemon.dir().join(plan::META_DIR).join(plan::ENCRYPTION_KEY));
    let cluster = cluster.expect("quickstart creates a key");
    for key in [SECRET_KEY, CUSTOMER_KEY, &STANDARD.encode(CUSTOMER_KEY), cluster.trim()] {
        assert!(!shown.contains(key), "{key} is in the log or in the metrics");
    }
}

/// Stores the keys that every client lists.
pub fn fill_bucket(daemons: &[&Daemon]) {
    let next = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..16 {
            scope.spawn(|| {
                loop {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    if n >= LISTED_KEYS {
                        return;
                    }
                    let key = format!("dir-{:02}/key-{:02}", n / 100, n % 100);
                    let response = signed::put(daemons[n % daemons.len()], &key, b"");
                    assert_eq!(response.status, 200, "{}", String::from_utf8_lossy(&response.body));
                }
            });
        }
    });
}

/// Writes the file for multipart uploads. Its bytes do not compress, and no two blocks are equal.
fn write_big_file(path: &Path) {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut bytes = Vec::with_capacity(BIG_FILE_SIZE);
    while bytes.len() < BIG_FILE_SIZE {
        // xorshift64 (Marsaglia, 2003).
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    fs::write(path, bytes).expect("room for 100 MiB in the temporary directory");
}

impl ClientScript {
    /// Runs the script against a daemon that [`fill_bucket`] has filled; panics if it fails.
    pub fn run(self, daemon: &Daemon) {
        let dir = TempDir::with_prefix("mews-client-").expect("a temporary directory");
        let [work, big_file, log] = ["work", "big", "log"].map(|name| dir.path().join(name));
        fs::create_dir(&work).expect("a folder in a directory of ours");
        write_big_file(&big_file);
        let mut command = self.command(&work);
        set_environment(&mut command, daemon, &big_file, &work);
        let out = File::create(&log).expect("a file in a directory of ours");
        let err = out.try_clone().expect("a second handle");
        let child = command.stdin(Stdio::null()).stdout(out).stderr(err).spawn();
        let child = child.unwrap_or_else(|error| panic!("{self:?}: {error}"));
        let status = wait_for_exit(child, CLIENT_TIMEOUT).expect("a child can be waited for");
        let text = String::from_utf8_lossy(&fs::read(&log).unwrap_or_default()).into_owned();
        let succeeded = status.is_some_and(|status| status.success());
        assert!(succeeded, "{self:?}: {status:?}\n{text}\nThe daemon:\n{}", daemon.output());
    }

    /// The script's command, without the machine's configuration: no proxy, no credentials, no
    /// certificates.
    fn command(self, work: &Path) -> Command {
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients");
        // The clients under test come before the machine's own.
        let mut path: Vec<PathBuf> = Vec::new();
        let (interpreter, script) = match self {
            Self::Python(script) | Self::Debian(script) => {
                path.push(setup::python_clients().join("bin"));
                (path[0].join("python"), scripts.join(script))
            }
            Self::Node(script) | Self::Browser(script) => {
                // Node looks for modules beside the script.
                let modules = setup::node_clients().join("node_modules");
                symlink(modules, work.join("node_modules")).expect("a link");
                for file in [script].into_iter().chain(SHARED_MODULES) {
                    fs::copy(scripts.join(file), work.join(file)).expect("a copy");
                }
                (PathBuf::from("node"), work.join(script))
            }
        };
        let mut command = Command::new(interpreter);
        // Some scripts start daemons.
        command.arg(script).env_clear().env("MEWSD_NO_DISK_WARNING", "1");
        match self {
            Self::Debian(_) => path.push(setup::debian_clients()),
            Self::Browser(_) => _ = command.env("CHROMIUM", setup::find_chromium()),
            Self::Python(_) | Self::Node(_) => {}
        }
        path.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
        command.env("PATH", std::env::join_paths(path).expect("paths without colons"));
        command
    }
}

/// Waits for the end of a child process; `None` if it timed out.
pub(crate) fn wait_for_exit(mut child: Child, max: Duration) -> Result<Option<ExitStatus>, String> {
    let began = Instant::now();
    loop {
        if let Some(status) = child.try_wait().map_err(|error| error.to_string())? {
            return Ok(Some(status));
        }
        if began.elapsed() > max {
            child.kill().map_err(|error| error.to_string())?;
            child.wait().map_err(|error| error.to_string())?;
            return Ok(None);
        }
        thread::sleep(Duration::from_millis(20));
    }
}

fn set_environment(command: &mut Command, daemon: &Daemon, big_file: &Path, work: &Path) {
    command.env("LANG", "C.UTF-8");
    command.env("HOME", work).env("WORK", work).env("TMPDIR", work);
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    command.env("ENDPOINT", format!("http://{}", daemon.s3()));
    command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
    // The region that the daemon prints.
    command.env("AWS_DEFAULT_REGION", "mews").env("AWS_EC2_METADATA_DISABLED", "true");
    command.env("CUSTOMER_KEY", CUSTOMER_KEY);
    // Nodes of a cluster have the token in their configuration, and run no client that needs it.
    let token = fs::read_to_string(daemon.dir().join(plan::ADMIN_TOKEN)).unwrap_or_default();
    command.env("ADMIN", format!("http://{}/", daemon.admin())).env("ADMIN_TOKEN", token.trim());
    command.env("MANY", BUCKET).env("BIG", big_file).env("MEWS", programs::mews());
    command.env("TREE", Path::new(env!("CARGO_MANIFEST_DIR")).join("../../core/admin"));
}
