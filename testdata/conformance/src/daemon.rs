//! The process of a daemon under test.

use std::{
    fs,
    io::{BufRead, BufReader, Read},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};
use serde_json::Value;
use tempfile::TempDir;

/// The bucket of every daemon under test.
pub const BUCKET: &str = "conformance";
/// The access key with all permissions for it.
pub const ACCESS_KEY: &str = "conformance-key";
/// The secret of that key.
pub const SECRET_KEY: &str = "conformance-secret";

/// Begins the last line of the addresses that a daemon prints once it serves.
pub(crate) const LAST_ADDRESS_LABEL: &str = "\n  node        ";

/// A start takes milliseconds, but a busy machine with an unoptimised build may need longer.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The daemon gives requests in flight eight seconds. The rest of its shutdown must be short.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// The highest limit of open files that every release of macOS accepts.
const OPEN_FILES_WANTED: u64 = 10_240;

/// A running daemon with its own directory. Killed when dropped, and the test fails if the daemon
/// has panicked.
#[derive(Debug)]
pub struct Daemon {
    binary: PathBuf,
    dir: Arc<TempDir>,
    args: Vec<String>,
    env_vars: Vec<(String, String)>,
    child: Child,
    s3: SocketAddr,
    output: Arc<Mutex<String>>,
}

impl Daemon {
    /// Starts `binary` with an empty directory, and waits until it serves.
    pub fn start(binary: impl AsRef<Path>) -> Self {
        Self::start_with(binary, &[])
    }

    /// The same with these environment variables.
    pub fn start_with(binary: impl AsRef<Path>, env_vars: &[(&str, &str)]) -> Self {
        let dir =
            tempfile::Builder::new().prefix("mews-").tempdir().expect("a temporary directory");
        let args = quickstart_args(dir.path());
        Self::launch_with(binary.as_ref(), Arc::new(dir), args, to_owned_pairs(env_vars))
    }

    /// Starts `binary` with these arguments, which refer to this directory, and waits until it
    /// serves.
    pub fn launch(binary: &Path, dir: Arc<TempDir>, args: Vec<String>) -> Self {
        Self::launch_with(binary, dir, args, Vec::new())
    }

    pub(crate) fn launch_with(
        binary: &Path,
        dir: Arc<TempDir>,
        args: Vec<String>,
        env_vars: Vec<(String, String)>,
    ) -> Self {
        raise_open_file_limit();
        let mut command = build_command(binary, &args);
        command.envs(env_vars.iter().cloned());
        let mut child = command.spawn().expect("the daemon's binary runs");
        let output = Arc::new(Mutex::new(String::new()));
        collect_output(child.stdout.take().expect("it is piped"), Arc::clone(&output));
        collect_output(child.stderr.take().expect("it is piped"), Arc::clone(&output));
        let began = Instant::now();
        let s3 = loop {
            if let Some(address) = find_address(&read_output(&output), "endpoint") {
                break address;
            }
            let exited = child.try_wait().expect("the child can be waited for");
            let late = began.elapsed() > START_TIMEOUT;
            assert!(exited.is_none() && !late, "no start ({exited:?}):\n{}", read_output(&output));
            thread::sleep(Duration::from_millis(5));
        };
        Self { binary: binary.to_owned(), dir, args, env_vars, child, s3, output }
    }

    /// The address of the S3 API.
    pub fn s3(&self) -> SocketAddr {
        self.s3
    }

    /// The address of the Admin API.
    pub fn admin(&self) -> SocketAddr {
        let began = Instant::now();
        loop {
            // It is printed a few lines after the endpoint.
            if let Some(address) = find_address(&self.output(), "admin") {
                return address;
            }
            assert!(began.elapsed() < START_TIMEOUT, "no Admin API:\n{}", self.output());
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// The address of websites, if it serves any.
    pub fn web(&self) -> Option<SocketAddr> {
        // It is printed before the line that ends the list.
        let began = Instant::now();
        while !self.output().contains(LAST_ADDRESS_LABEL) {
            assert!(began.elapsed() < START_TIMEOUT, "no start:\n{}", self.output());
            thread::sleep(Duration::from_millis(5));
        }
        let output = self.output();
        let line = output.lines().find_map(|line| line.trim().strip_prefix("websites "))?;
        let port = line.rsplit_once(':')?.1.parse().expect("a port");
        Some(SocketAddr::new(self.s3.ip(), port))
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The address for other nodes.
    pub fn rpc(&self) -> SocketAddr {
        let began = Instant::now();
        loop {
            let output = self.output();
            let node = output.lines().find_map(|line| line.trim().strip_prefix("node "));
            if let Some((_, address)) = node.and_then(|node| node.split_once('@')) {
                return address.parse().expect("an address");
            }
            assert!(began.elapsed() < START_TIMEOUT, "no node:\n{output}");
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// The `mews` of the daemon's own release.
    pub fn mews(&self) -> PathBuf {
        self.binary.with_file_name("mews")
    }

    /// Sets the program from the next start on.
    pub fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Sets the environment variables from the next start on.
    pub fn set_env(&mut self, env_vars: &[(&str, &str)]) {
        self.env_vars = to_owned_pairs(env_vars);
    }

    /// The log lines of a request, as JSON.
    pub fn find_log_lines(&self, request: &str) -> Vec<Value> {
        let output = self.output();
        let lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.filter(|line| line["request"] == *request).collect()
    }

    /// All output so far, from stdout and stderr.
    pub fn output(&self) -> String {
        read_output(&self.output)
    }

    /// Drops the output before this text, after the daemon has restarted itself.
    pub fn forget_output_until(&self, text: &str) {
        let mut output = self.output.lock().unwrap_or_else(PoisonError::into_inner);
        let end = output.find(text).expect("the daemon has printed it");
        output.drain(..end);
    }

    /// Kills the daemon, as a power failure would, and restarts it with the same directory.
    pub fn kill_and_restart(&mut self) {
        self.kill();
        self.start_again();
    }

    /// Restarts a killed daemon with the same directory.
    pub fn start_again(&mut self) {
        let args = self.args.clone();
        let env_vars = self.env_vars.clone();
        *self = Self::launch_with(&self.binary, Arc::clone(&self.dir), args, env_vars);
    }

    /// The directory, which outlives the daemon.
    pub fn shared_dir(&self) -> Arc<TempDir> {
        Arc::clone(&self.dir)
    }

    pub fn process_id(&self) -> u32 {
        self.child.id()
    }

    /// Starts a killed daemon with the same directory, and does not wait until it serves. Its
    /// output is piped.
    pub fn spawn_again(&self) -> Child {
        build_command(&self.binary, &self.args).spawn().expect("the daemon's binary runs")
    }

    /// Starts a killed daemon with the same directory, and kills it again after this time, ready or
    /// not.
    pub fn kill_during_start(&self, after: Duration) {
        let mut child = self.spawn_again();
        thread::sleep(after);
        child.kill().expect("the child is ours");
        child.wait().expect("the child can be waited for");
    }

    /// Stops the daemon cleanly, and restarts it with the same directory.
    pub fn restart(&mut self) {
        let status = self.terminate();
        assert!(status.success(), "{status} after SIGTERM:\n{}", self.output());
        self.start_again();
    }

    /// Stops the daemon cleanly, and restarts it with this configuration file.
    pub fn restart_as_configured(&mut self, config: &Path) {
        let status = self.terminate();
        assert!(status.success(), "{status} after SIGTERM:\n{}", self.output());
        let args = ["serve", "--config"].map(str::to_owned).to_vec();
        self.args = [args, vec![config.display().to_string()]].concat();
        self.start_again();
    }

    /// The same with a new file for the directories of this daemon, free ports, these options, and
    /// `more`, which follows those of `[s3_api]`. Returns the file.
    pub fn restart_with(&mut self, options: &str, more: &str) -> PathBuf {
        let dir = self.dir().display();
        let text = format!(
            r#"
            metadata_dir = "{dir}/meta"
            data_dir = "{dir}/data"
            rpc_bind_addr = "127.0.0.1:0"
            {options}
            [s3_api]
            api_bind_addr = "127.0.0.1:0"
            {more}
            "#
        );
        let config = self.dir().join("mews.toml");
        fs::write(&config, text).expect("a file");
        self.restart_as_configured(&config);
        config
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&mut self) {
        self.child.kill().expect("the child is ours");
        self.child.wait().expect("the child can be waited for");
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("the child is ours");
    }

    /// Sends SIGTERM, and waits for the exit.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_for_exit()
    }

    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let began = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().expect("the child can be waited for") {
                return status;
            }
            assert!(began.elapsed() < STOP_TIMEOUT, "it does not stop:\n{}", self.output());
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Starts a second daemon with the same directory. Returns whether it succeeded, and its
    /// output.
    pub fn start_second_instance(&self) -> (bool, String) {
        let child =
            build_command(&self.binary, &self.args).output().expect("the daemon's binary runs");
        let text = [child.stdout, child.stderr].concat();
        (child.status.success(), String::from_utf8_lossy(&text).into_owned())
    }

    /// The present and the maximum resident memory, in bytes, without the mapped program. Its size
    /// varies with the build. Both are zero outside Linux, so tests check their bounds of memory
    /// only there.
    pub fn memory_usage(&self) -> (u64, u64) {
        if !cfg!(target_os = "linux") {
            return (0, 0);
        }
        let status = format!("/proc/{}/status", self.child.id());
        let status = std::fs::read_to_string(status).expect("the process is alive");
        let field = |name: &str| {
            let line = status.lines().find(|line| line.starts_with(name));
            let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok());
            kib.expect("a number of KiB") * 1024
        };
        let program = field("RssFile:");
        (field("VmRSS:") - program, field("VmHWM:") - program)
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        let output = self.output();
        assert!(
            thread::panicking() || !output.contains("panicked"),
            "the daemon panicked:\n{output}"
        );
    }
}

/// The arguments of a quickstart with free ports.
pub(crate) fn quickstart_args(dir: &Path) -> Vec<String> {
    let mut args = vec!["quickstart".to_owned(), "--dir".to_owned(), dir.display().to_string()];
    for address in ["--s3-addr", "--rpc-addr", "--web-addr", "--admin-addr"] {
        args.extend([address, "127.0.0.1:0"].map(str::to_owned));
    }
    let key = ["--bucket", BUCKET, "--access-key", ACCESS_KEY, "--secret-key", SECRET_KEY];
    args.extend(key.map(str::to_owned));
    args
}

/// The tests share one process, and together open more sockets than the 256 that macOS allows by
/// default.
fn raise_open_file_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(u64::MAX).min(OPEN_FILES_WANTED);
    if current.is_some_and(|current| current < wanted) {
        let limit = Rlimit { current: Some(wanted), maximum };
        setrlimit(Resource::Nofile, limit).expect("it is within the hard limit");
    }
}

fn to_owned_pairs(env_vars: &[(&str, &str)]) -> Vec<(String, String)> {
    let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    env_vars.iter().map(pair).collect()
}

fn build_command(binary: &Path, args: &[String]) -> Command {
    let mut command = Command::new(binary);
    command.args(args);
    // The disk of the machine may be nearly full. That must not be a problem of the daemon under
    // test.
    command.env("MEWSD_NO_DISK_WARNING", "1");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The address of an API, from the line that prints it. `endpoint` is that of S3.
fn find_address(output: &str, api: &str) -> Option<SocketAddr> {
    // Without its end, the line may lack digits of the port.
    let complete = output.rsplit_once('\n')?.0;
    let line = complete.lines().find_map(|line| line.trim().strip_prefix(api))?;
    line.trim().strip_prefix("http://")?.parse().ok()
}

fn collect_output(pipe: impl Read + Send + 'static, output: Arc<Mutex<String>>) {
    thread::spawn(move || {
        for line in BufReader::new(pipe).lines().map_while(Result::ok) {
            let mut output = output.lock().unwrap_or_else(PoisonError::into_inner);
            output.push_str(&line);
            output.push('\n');
        }
    });
}

fn read_output(output: &Mutex<String>) -> String {
    output.lock().unwrap_or_else(PoisonError::into_inner).clone()
}
