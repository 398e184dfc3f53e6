//! Start, refused start, and stop of a daemon.

use std::{
    fs,
    io::{BufRead, BufReader},
    net::{SocketAddr, TcpStream},
    os::unix::{
        fs::{MetadataExt, PermissionsExt},
        net::UnixDatagram,
    },
    path::Path,
    process::{Child, Command, Output, Stdio},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{
    daemon::{ACCESS_KEY, BUCKET, Daemon, LAST_ADDRESS_LABEL},
    metrics::get_admin,
    signed::{self, BucketAccess},
    wire::RawConnection,
};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

test_both_daemons! {
    objects_and_secrets_survive_a_restart,
    second_daemon_in_the_same_directory_is_refused,
    shutdown_completes_requests_in_flight,
    #[cfg(target_os = "linux")]
    a_stop_whose_last_checkpoint_fails_exits_with_1,
    start_error_names_the_port_in_use,
    quickstart_refuses_a_foreign_directory,
    another_secret_for_a_known_key_is_refused,
    first_start_creates_an_access_key_that_survives_restarts,
    a_full_port_makes_room_for_tenants_and_for_visitors,
    usage_errors_exit_with_2_and_help_with_0,
    systemd_is_notified_of_start_and_stop,
    only_the_journal_gets_priorities,
    quickstart_uses_or_refuses_each_variable,
}

/// A quickstart with free ports, except for the S3 API's.
fn quickstart_args<'a>(dir: &'a str, s3: &'a str) -> Vec<&'a str> {
    let any = "127.0.0.1:0";
    let others = ["--rpc-addr", any, "--web-addr", any, "--admin-addr", any];
    [&["quickstart", "--dir", dir, "--s3-addr", s3][..], &others].concat()
}

/// Runs the daemon until it exits.
pub(crate) fn run_to_exit(binary: &Path, args: &[&str]) -> Output {
    Command::new(binary).args(args).output().expect("the daemon's binary runs")
}

/// Runs the daemon with invalid arguments. It must fail with this exit code. Returns its output on
/// stderr.
pub(crate) fn expect_exit(binary: &Path, args: &[&str], code: i32) -> String {
    let output = run_to_exit(binary, args);
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
    text
}

fn read_secrets(dir: &Path) -> Vec<String> {
    let names = ["credentials", "admin.token", "meta/node_key", "meta/rpc_secret"];
    let read = |name| {
        let path = dir.join(name);
        let mode = fs::metadata(&path).expect(name).permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
        fs::read_to_string(&path).expect(name)
    };
    names.map(read).to_vec()
}

fn objects_and_secrets_survive_a_restart(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    assert_eq!(signed::put(&daemon, "kept", b"what was stored").status, 200);
    let before = read_secrets(daemon.dir());
    assert!(before[0].contains(ACCESS_KEY), "{}", before[0]);
    daemon.restart();
    assert_eq!(signed::get(&daemon, "kept").body, b"what was stored");
    assert_eq!(read_secrets(daemon.dir()), before);
    daemon.kill_and_restart();
    assert_eq!(signed::get(&daemon, "kept").body, b"what was stored");
    assert_eq!(read_secrets(daemon.dir()), before);
    assert!(daemon.output().contains(BUCKET), "{}", daemon.output());
}

fn second_daemon_in_the_same_directory_is_refused(binary: &Path) {
    let daemon = Daemon::start(binary);
    let (success, text) = daemon.start_second_instance();
    assert!(!success, "{text}");
    assert!(text.contains("in use by another Mews daemon"), "{text}");
    assert_eq!(signed::put(&daemon, "k", b"v").status, 200, "the first one serves on");
}

fn shutdown_completes_requests_in_flight(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    let mut idle = RawConnection::connect(daemon.s3());
    assert!(idle.send(b"GET / HTTP/1.1\r\nhost: h\r\n\r\n"));
    assert_eq!(idle.response(false, RESPONSE_TIMEOUT).expect("a response").status, 403);
    let target = signed::presign_target(&daemon, "PUT", "in-flight", &[]);
    let mut conn = RawConnection::connect(daemon.s3());
    let head =
        format!("PUT {target} HTTP/1.1\r\nhost: {}\r\ncontent-length: 10\r\n\r\n", daemon.s3());
    assert!(conn.send(format!("{head}first").as_bytes()));
    thread::sleep(Duration::from_millis(300));
    daemon.signal(Signal::TERM);
    assert_eq!(
        idle.wait_for_close(RESPONSE_TIMEOUT),
        Ok(true),
        "a connection without a request is closed at once"
    );
    // The port is closed last. A late client is served, but its connection is closed.
    let mut late = RawConnection::connect(daemon.s3());
    assert!(late.send(b"GET / HTTP/1.1\r\nhost: h\r\n\r\n"));
    let answer = late.response(false, RESPONSE_TIMEOUT).expect("a response");
    assert_eq!((answer.status, answer.header("connection")), (403, Some("close")));
    assert!(conn.send(b" half"));
    let response = conn.response(false, RESPONSE_TIMEOUT).expect("a request in flight is answered");
    assert_eq!(response.status, 200);
    let status = daemon.wait_for_exit();
    assert!(status.success(), "{status}: {}", daemon.output());
    assert!(TcpStream::connect(daemon.s3()).is_err(), "it is gone");
    daemon.kill_and_restart();
    assert_eq!(signed::get(&daemon, "in-flight").body, b"first half");
}

fn start_error_names_the_port_in_use(binary: &Path) {
    let daemon = Daemon::start(binary);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path().display().to_string();
    let address = daemon.s3().to_string();
    let text = expect_exit(binary, &quickstart_args(&dir, &address), 1);
    assert!(text.contains(&address) && text.contains("in use"), "{text}");
    assert!(text.contains("--s3-addr"), "{text}");
}

fn only_the_journal_gets_priorities(binary: &Path) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    // The start warns that it has no API, and fails because its directories are below a file.
    let config = "metadata_dir = 'journal/meta'\ndata_dir = 'journal/data'";
    fs::write(dir.path().join("node.toml"), config).expect("written");
    let path = dir.path().join("journal");
    let journal = fs::File::create(&path).expect("a file");
    let stream = journal.metadata().expect("its inode");
    let mut command = Command::new(binary);
    command.args(["serve", "--config", "node.toml"]).current_dir(dir.path());
    command.env("JOURNAL_STREAM", format!("{}:{}", stream.dev(), stream.ino()));

    let piped = command.output().expect("the daemon's binary runs").stderr;
    let piped = String::from_utf8_lossy(&piped);
    assert!(piped.contains("WARN") && !piped.lines().any(|line| line.starts_with('<')), "{piped}");

    command.stderr(journal).status().expect("the daemon's binary runs");
    let logged = fs::read_to_string(path).expect("text");
    assert!(logged.starts_with("<4>") && logged.contains("\n<3>mewsd"), "{logged}");
}

fn quickstart_refuses_a_foreign_directory(binary: &Path) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("thesis.txt"), "years").expect("a writable directory");
    let name = dir.path().display().to_string();
    let text = expect_exit(binary, &quickstart_args(&name, "127.0.0.1:0"), 1);
    assert!(text.contains("thesis.txt") && text.contains("--dir"), "{text}");
    assert_eq!(fs::read_dir(dir.path()).expect("it is there").count(), 1, "it left something");
}

fn another_secret_for_a_known_key_is_refused(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    assert!(daemon.terminate().success());
    let dir = daemon.dir().display().to_string();
    let key = ["--access-key", ACCESS_KEY, "--secret-key", "another-secret"];
    let args = [&quickstart_args(&dir, "127.0.0.1:0")[..], &key].concat();
    let text = expect_exit(binary, &args, 1);
    assert!(text.contains(ACCESS_KEY) && text.contains("another secret"), "{text}");
}

fn first_start_creates_an_access_key_that_survives_restarts(binary: &Path) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let start = dir.path().join("new/data");
    let mut printed = Vec::new();
    for _ in 0..2 {
        let output = start_and_stop(binary, &start);
        let find = |name: &str| {
            let line = output.lines().find_map(|line| line.trim().strip_prefix(name));
            line.unwrap_or_else(|| panic!("no {name}in:\n{output}")).trim().to_owned()
        };
        printed.push(["bucket ", "access key ", "secret key ", "region "].map(find));
    }
    assert_eq!(printed[0], printed[1]);
    let [bucket, key, secret, _] = &printed[0];
    assert_eq!((bucket.as_str(), key.len()), ("default", 26));
    assert!(key.starts_with("GK"), "{key}");
    // If the output is not a terminal, it may be a log.
    let credentials = start.join("credentials");
    assert_eq!(*secret, format!("in {}", credentials.display()));
    let credentials = std::fs::read_to_string(credentials).expect("a file");
    let secret = credentials.lines().find_map(|line| line.strip_prefix("aws_secret_access_key = "));
    assert_eq!(secret.map(str::len), Some(64));
}

/// Starts the daemon without a bucket and a key, and stops it once it serves. Returns its output.
fn start_and_stop(binary: &Path, dir: &Path) -> String {
    let mut command = Command::new(binary);
    command.args(quickstart_args(&dir.display().to_string(), "127.0.0.1:0"));
    let (child, printed) = start_daemon(command);
    stop_daemon(child);
    printed
}

/// A process that is killed if a test fails.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a daemon and reads its output until it serves.
fn start_daemon(mut command: Command) -> (KillOnDrop, String) {
    let child = command.stdout(Stdio::piped()).spawn().expect("the daemon's binary runs");
    let mut child = KillOnDrop(child);
    let mut stdout = BufReader::new(child.0.stdout.take().expect("it is piped"));
    let mut printed = String::new();
    while !printed.contains(LAST_ADDRESS_LABEL) {
        assert!(stdout.read_line(&mut printed).expect("text") > 0, "it ended: {printed}");
    }
    (child, printed)
}

fn stop_daemon(mut child: KillOnDrop) {
    kill_process(Pid::from_child(&child.0), Signal::TERM).expect("the child is ours");
    assert!(child.0.wait().expect("the child can be waited for").success());
}

#[cfg(target_os = "linux")]
fn a_stop_whose_last_checkpoint_fails_exits_with_1(binary: &Path) {
    use rustix::process::{Resource, Rlimit, prlimit};
    // Writes beyond the limit of a file's size then fail, instead of ending the process.
    let shell = ["-c", "trap '' XFSZ && exec \"$0\" \"$@\"", &binary.display().to_string()];
    let dir = tempfile::tempdir().expect("a temporary directory");
    let args = [shell.map(str::to_owned).to_vec(), crate::daemon::quickstart_args(dir.path())];
    let mut daemon = Daemon::launch(Path::new("sh"), dir.into(), args.concat());
    assert_eq!(signed::put(&daemon, "journaled", b"kept").status, 200);
    let pid = Pid::from_raw(daemon.process_id().cast_signed());
    prlimit(pid, Resource::Fsize, Rlimit { current: Some(0), maximum: Some(0) }).expect("a limit");
    assert_eq!(daemon.terminate().code(), Some(1), "{}", daemon.output());
    daemon.start_again();
    assert_eq!(signed::get(&daemon, "journaled").body, b"kept");
}

fn a_full_port_makes_room_for_tenants_and_for_visitors(binary: &Path) {
    // With this limit of descriptors, the daemon allows sixteen connections to the S3 API, and four
    // to websites.
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 144 && exec \"$0\" \"$@\""]).arg(binary);
    command.args(quickstart_args(&dir.path().join("data").display().to_string(), "127.0.0.1:0"));
    let (child, printed) = start_daemon(command);
    let line = printed.lines().find_map(|line| line.trim().strip_prefix("endpoint"));
    let address = line.and_then(|line| line.trim().strip_prefix("http://"));
    let address = address.and_then(|address| address.parse().ok()).expect("an address");
    let request = build_list_request(&dir.path().join("data"), address);
    // Retries, because a closed connection frees its place a moment later.
    let hold_connection = |address, request: &str| {
        let began = Instant::now();
        loop {
            let mut conn = RawConnection::connect(address);
            conn.send(request.as_bytes());
            if conn.response(false, RESPONSE_TIMEOUT).expect("a response").status == 200 {
                return conn;
            }
            assert!(began.elapsed() < RESPONSE_TIMEOUT, "no place for {request}");
            thread::sleep(Duration::from_millis(20));
        }
    };
    let mut tenant: Vec<_> = (0..32).map(|_| hold_connection(address, &request)).collect();
    hold_connection(address, "GET /minio/health/live HTTP/1.1\r\nhost: s3\r\n\r\n");
    tenant[0].send(request.as_bytes());
    assert_eq!(tenant[0].response(false, RESPONSE_TIMEOUT).expect("its share stays").status, 200);

    let line = printed.lines().find(|line| line.trim().starts_with("websites")).expect("a line");
    let port = line.rsplit(':').find_map(|text| text.split([' ', '/']).next()?.parse().ok());
    let web = SocketAddr::new(address.ip(), port.expect("a port"));
    let visit = || hold_connection(web, "OPTIONS / HTTP/1.1\r\nhost: web\r\n\r\n");
    let mut visitors: Vec<_> = (0..4).map(|_| visit()).collect();
    visit();
    assert_eq!(visitors[0].wait_for_close(RESPONSE_TIMEOUT), Ok(true));
    stop_daemon(child);
}

/// A signed request that lists quickstart's bucket.
fn build_list_request(dir: &Path, address: SocketAddr) -> String {
    let credentials = std::fs::read_to_string(dir.join("credentials")).expect("a file");
    let value = |name: &str| {
        let mut lines = credentials.lines().filter_map(|line| line.split_once(" = "));
        lines.find_map(|(key, value)| (key == name).then_some(value)).expect(name)
    };
    let id = value("aws_access_key_id");
    let secret = value("aws_secret_access_key");
    let access = BucketAccess { id, secret, bucket: "default" };
    let target = access.presign_at(address, "GET", "?list-type=2", &[]);
    format!("GET {target} HTTP/1.1\r\nhost: {address}\r\n\r\n")
}

fn usage_errors_exit_with_2_and_help_with_0(binary: &Path) {
    for args in [&[][..], &["serv"], &["quickstart", "--s3-addr", "here"]] {
        expect_exit(binary, args, 2);
    }
    for args in [&["--version"][..], &["--help"], &["quickstart", "--help"]] {
        let output = run_to_exit(binary, args);
        assert_eq!(output.status.code(), Some(0), "{args:?}");
        assert!(!output.stdout.is_empty() && output.stderr.is_empty(), "{args:?}");
    }
}

fn systemd_is_notified_of_start_and_stop(binary: &Path) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("notify");
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("a timeout");
    let receive = || {
        let mut state = [0; 64];
        let len = systemd.recv(&mut state).expect("a notification");
        String::from_utf8_lossy(&state[..len]).into_owned()
    };
    let mut daemon = Daemon::start_with(binary, &[("NOTIFY_SOCKET", &path.to_string_lossy())]);
    assert_eq!(receive(), "READY=1");
    assert!(daemon.terminate().success());
    assert_eq!(receive(), "STOPPING=1");
}

fn quickstart_uses_or_refuses_each_variable(binary: &Path) {
    const TOKEN: &str = "a-token-from-the-environment";
    let read_token = |daemon: &Daemon| {
        fs::read_to_string(daemon.dir().join("admin.token")).expect("a token").trim().to_owned()
    };
    let mut daemon = Daemon::start(binary);
    let random = read_token(&daemon);
    daemon.set_env(&[("MEWS_ADMIN_TOKEN", TOKEN)]);
    daemon.restart();
    let status = |token| get_admin(&daemon, "/v2/GetClusterHealth", Some(token)).status;
    assert_eq!([status(TOKEN), status(&random)], [200, 403]);
    assert_eq!(read_token(&daemon), TOKEN, "`mews --dir` needs it");

    let dir = daemon.dir().to_string_lossy();
    let mut command = Command::new(binary);
    command.args(quickstart_args(&dir, "127.0.0.1:0")).env("MEWS_BUCKET", "photos");
    let output = command.output().expect("the daemon's binary runs");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && text.contains("support MEWS_BUCKET;"), "{text}");
}
