//! Several daemons as a cluster on one machine: real processes with configuration files,
//! administrated with `mews`. The network between them can partition nodes.

mod apply;
mod cases;
mod certificates;
// The proxies between the nodes need `/proc`.
#[cfg(target_os = "linux")]
mod first_layout;
mod growth;
mod homes;
mod load;
mod net;
mod recorded;
mod refused_upgrade;
mod restarts;
mod salvage;
mod undo_upgrade;
mod upgrade;

use std::{
    fs, mem,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use mews_core::{
    daemon::{identity::NodeKey, plan},
    id::NodeId,
};
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::Value;
use tempfile::TempDir;

pub use net::ProxyNet;

use crate::{daemon::Daemon, programs};

/// The maximum time until a cluster has settled. A sync begins within seconds, and there is hardly
/// any data. A hand-over after a loss takes two runs of the job `offload`, which are a minute
/// apart.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(3);

/// The maximum number of nodes in a cluster, including removed ones.
const NODES_MAX: usize = 8;

const ADMIN_TOKEN: &str = "the-operator-of-the-conformance-suite";

#[derive(Debug)]
pub struct Cluster {
    pub nodes: Vec<Daemon>,
    /// The network between the daemons.
    pub net: ProxyNet,
    configs: Vec<NodeConfig>,
    rpc_secret: String,
    extra: ExtraConfig,
}

/// A part of the configuration that only some clusters have.
#[derive(Debug, Default)]
struct ExtraConfig {
    subnet: Subnet,
    /// The port for HTTPS, if there is one.
    tls_port: Option<u16>,
    /// TOML for the top of the configuration file.
    options: String,
    /// TOML to append to the configuration file.
    sections: String,
    env_vars: Vec<(String, String)>,
}

/// The configuration of a node before its start.
#[derive(Debug)]
struct NodeConfig {
    binary: PathBuf,
    dir: Arc<TempDir>,
    id: NodeId,
    rpc: SocketAddr,
    public: SocketAddr,
    /// The address for clients, which a restart keeps.
    s3: SocketAddr,
}

fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the machine has random bytes");
    bytes
}

/// The loopback addresses of one cluster, 127.A.B.0/24. No other test takes their ports while a
/// node is down.
#[derive(Clone, Copy, Debug)]
struct Subnet([u8; 2]);

impl Default for Subnet {
    fn default() -> Self {
        let [a, b] = random_bytes();
        Self([a.clamp(1, 254), b])
    }
}

impl Subnet {
    /// A node's own address. Connections come from 127.0.0.1, where only the proxies listen. So a
    /// node that guesses the address of another one from its connection and its port finds nothing.
    fn address(self, node: usize) -> IpAddr {
        let last = u8::try_from(node + 1).expect("few nodes");
        IpAddr::V4(Ipv4Addr::new(127, self.0[0], self.0[1], last))
    }

    /// Different free ports at a node's address.
    fn free_ports<const N: usize>(self, node: usize) -> [SocketAddr; N] {
        let listeners =
            [(); N].map(|()| TcpListener::bind((self.address(node), 0)).expect("a port"));
        listeners.map(|listener| listener.local_addr().expect("bound"))
    }
}

fn write_secret(path: &Path, text: &str) {
    let mut options = fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(plan::SECRET_MODE).open(path);
    std::io::Write::write_all(&mut file.expect("a writable directory"), text.as_bytes())
        .expect("there is space");
}

/// Three nodes with both daemons, each in its own zone.
pub fn mixed_nodes() -> [(PathBuf, &'static str); 3] {
    [(programs::mewsd(), "a"), (programs::mewsd_smol(), "b"), (programs::mewsd(), "c")]
}

impl Cluster {
    /// A cluster with one node for each binary, in these zones, with up to three copies. It has
    /// grown from a quickstart with the first binary, and has settled.
    pub fn start(nodes: &[(PathBuf, &str)]) -> Self {
        Self::start_with(nodes, ExtraConfig::default())
    }

    /// A cluster without nodes.
    fn new(extra: ExtraConfig) -> Self {
        Self {
            nodes: Vec::new(),
            net: ProxyNet::new(NODES_MAX),
            configs: Vec::new(),
            rpc_secret: hex::encode(random_bytes::<32>()),
            extra,
        }
    }

    fn start_with(nodes: &[(PathBuf, &str)], extra: ExtraConfig) -> Self {
        let mut cluster = Self::new(extra);
        // First a single-node cluster, which creates the bucket and the key.
        let mut first = Daemon::start(&nodes[0].0);
        assert!(first.terminate().success(), "{}", first.output());
        cluster.launch(&nodes[0].0, first.shared_dir());
        for (binary, _) in &nodes[1..] {
            cluster.add_node(binary);
        }
        cluster.wait_for_peers(&(0..nodes.len()).collect::<Vec<_>>());
        for (node, (_, zone)) in nodes.iter().enumerate() {
            cluster.assign_role(node, zone);
        }
        let copies = nodes.len().min(3).to_string();
        cluster.run_cli(0, &["layout", "config", "--replication-factor", &copies]);
        cluster.run_cli(0, &["layout", "apply", "--wait"]);
        cluster.wait_for_layout(2);
        cluster
    }

    /// Starts another node without a role. Returns its number.
    pub fn add_node(&mut self, binary: &Path) -> usize {
        let dir = tempfile::Builder::new().prefix("mews-").tempdir().expect("a directory");
        self.launch(binary, Arc::new(dir));
        self.nodes.len() - 1
    }

    /// Starts another node with a different secret. Returns its number.
    pub fn add_with_wrong_secret(&mut self, binary: &Path) -> usize {
        let secret = mem::replace(&mut self.rpc_secret, hex::encode(random_bytes::<32>()));
        let stranger = self.add_node(binary);
        self.rpc_secret = secret;
        stranger
    }

    fn launch(&mut self, binary: &Path, dir: Arc<TempDir>) {
        let index = self.nodes.len();
        let plan = NodeConfig::new(index, binary, dir, &self.net, self.extra.subnet);
        let first = self.configs.first().unwrap_or(&plan);
        let bootstrap = format!("{}@{}", first.id, first.public);
        let args = plan.write_config(&self.rpc_secret, &bootstrap, "consistent", &self.extra);
        let env_vars = self.extra.env_vars.clone();
        self.nodes.push(Daemon::launch_with(&plan.binary, Arc::clone(&plan.dir), args, env_vars));
        self.configs.push(plan);
        self.net.set_pid(index, Some(self.nodes[index].process_id()));
    }

    /// A node's id in hexadecimal.
    pub fn id(&self, node: usize) -> String {
        self.configs[node].id.to_string()
    }

    /// Runs this `mews` against a node, whatever its exit code.
    fn run_program(&self, mews: &Path, node: usize, args: &[&str]) -> Output {
        let admin = format!("http://{}", self.nodes[node].admin());
        let mut command = Command::new(mews);
        command.args(["--admin", &admin, "--token", ADMIN_TOKEN]).args(args);
        command.output().expect("mews runs")
    }

    /// Runs the `mews` of a node's release against that node. Returns its output.
    pub fn run_cli(&self, node: usize, args: &[&str]) -> String {
        let output = self.run_program(&self.nodes[node].mews(), node, args);
        assert!(output.status.success(), "mews {args:?}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// The answer of a node's Admin API.
    pub fn call_admin(&self, node: usize, call: &str) -> Value {
        serde_json::from_str(&self.run_cli(node, &["json-api", call])).expect("JSON")
    }

    pub fn assign_role(&self, node: usize, zone: &str) {
        let args = ["layout", "assign", &self.id(node), "--zone", zone, "--capacity", "1G"];
        self.run_cli(0, &args);
    }

    /// Waits until the first node is connected to all of these.
    pub fn wait_for_peers(&self, nodes: &[usize]) {
        self.wait_until(|| {
            let status = self.call_admin(0, "GetClusterStatus");
            let known = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
            let is_up = |node: &usize| {
                let id = self.id(*node);
                known.iter().any(|known| known["id"] == id && known["isUp"] == true)
            };
            nodes.iter().all(is_up).ok_or_else(|| status.to_string())
        });
    }

    /// Waits until every running node uses only this layout.
    pub fn wait_for_layout(&self, version: u64) {
        for node in self.list_running() {
            self.wait_until(|| {
                let history = self.call_admin(node, "GetClusterLayoutHistory");
                let waits = history["waitingFor"].as_array().is_none_or(|list| !list.is_empty());
                let here = history["readVersion"] == version && !waits;
                here.ok_or_else(|| history.to_string())
            });
        }
    }

    /// Waits until a node has compared its tables with the others', and has fetched all missing
    /// blocks.
    pub fn wait_until_healed(&self, node: usize) {
        // A sync begins as soon as the others are connected. The next one is only due ten minutes
        // later.
        self.wait_until(|| {
            let workers = self.run_cli(node, &["json-api", "ListWorkers", "null"]);
            let parsed: Value = serde_json::from_str(&workers).expect("JSON");
            let list = &parsed["success"][self.id(node)];
            let list = list.as_array().unwrap_or_else(|| panic!("no list: {workers}"));
            let worker = |name: &str| list.iter().find(|worker| worker["name"] == name);
            let due = worker("sync").and_then(|sync| {
                let text = sync["freeform"][0].as_str()?.strip_prefix("next run in ")?;
                mews_core::span::parse(text).map(|wait| wait.as_secs())
            });
            let fetched = worker("fetch").is_some_and(|fetch| fetch["queueLength"] == 0);
            let healed = fetched && due.is_some_and(|secs| secs > 60);
            healed.ok_or(workers)
        });
    }

    /// Waits until each of the first three nodes reports all copies.
    pub fn wait_until_healthy(&self) {
        for node in 0..3 {
            self.wait_until(|| {
                let health = self.call_admin(node, "GetClusterHealth");
                let is_whole = health["partitionsAllOk"] == health["partitions"];
                is_whole.ok_or_else(|| health.to_string())
            });
        }
    }

    fn wait_until(&self, ready: impl Fn() -> Result<(), String>) {
        let began = Instant::now();
        while let Err(state) = ready() {
            assert!(began.elapsed() < SETTLE_TIMEOUT, "after {SETTLE_TIMEOUT:?}: {state}");
            thread::sleep(Duration::from_millis(200));
        }
    }

    fn list_running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.net.is_running(*node)).collect()
    }

    /// Kills a node, as a power failure would.
    pub fn kill(&mut self, node: usize) {
        self.nodes[node].kill();
        self.net.set_pid(node, None);
    }

    /// Stops a node cleanly and restarts it.
    pub fn restart(&mut self, node: usize) {
        self.nodes[node].restart();
        self.net.set_pid(node, Some(self.nodes[node].process_id()));
    }

    /// Restarts a killed node.
    pub fn start_again(&mut self, node: usize) {
        self.nodes[node].start_again();
        self.net.set_pid(node, Some(self.nodes[node].process_id()));
    }

    /// Restarts a killed node with this `consistency_mode`.
    pub fn start_again_in_mode(&mut self, node: usize, mode: &str) {
        let bootstrap = format!("{}@{}", self.configs[0].id, self.configs[0].public);
        self.configs[node].write_config(&self.rpc_secret, &bootstrap, mode, &self.extra);
        self.start_again(node);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            for (index, node) in self.nodes.iter().enumerate() {
                eprintln!("---- node {index}:\n{}", node.output());
            }
        }
    }
}

impl NodeConfig {
    fn new(index: usize, binary: &Path, dir: Arc<TempDir>, net: &ProxyNet, subnet: Subnet) -> Self {
        let meta = dir.path().join(plan::META_DIR);
        fs::create_dir_all(&meta).expect("a writable directory");
        let path = meta.join(plan::NODE_KEY);
        if !path.exists() {
            write_secret(&path, &NodeKey::from_random(random_bytes()).to_text());
        }
        let key = NodeKey::from_text(&fs::read_to_string(&path).expect("a key")).expect("a key");
        let [rpc, s3] = subnet.free_ports(index);
        let public = net.start_proxy(index, rpc);
        Self { binary: binary.to_owned(), dir, id: key.id(), rpc, public, s3 }
    }

    /// Writes the configuration file. Returns the arguments that name it.
    fn write_config(
        &self,
        secret: &str,
        bootstrap: &str,
        mode: &str,
        extra: &ExtraConfig,
    ) -> Vec<String> {
        let dir = self.dir.path();
        let tls =
            extra.tls_port.map(|port| format!("tls_bind_addr = \"{}:{port}\"\n", self.s3.ip()));
        let text = format!(
            "metadata_dir = {meta:?}\n\
             data_dir = {data:?}\n\
             replication_factor = 3\n\
             consistency_mode = \"{mode}\"\n\
             rpc_secret = \"{secret}\"\n\
             rpc_bind_addr = \"{rpc}\"\n\
             rpc_public_addr = \"{public}\"\n\
             bootstrap_peers = [\"{bootstrap}\"]\n\
             {options}\n\
             [s3_api]\n\
             api_bind_addr = \"{s3}\"\n\
             s3_region = \"mews\"\n\
             root_domain = \"{domain}\"\n\
             {tls}\
             [admin]\n\
             api_bind_addr = \"127.0.0.1:0\"\n\
             admin_token = \"{ADMIN_TOKEN}\"\n\
             {sections}",
            meta = dir.join(plan::META_DIR),
            data = dir.join(plan::DATA_DIR),
            rpc = self.rpc,
            public = self.public,
            s3 = self.s3,
            domain = if tls.is_some() { certificates::DOMAIN } else { "localhost" },
            tls = tls.unwrap_or_default(),
            options = extra.options,
            sections = extra.sections,
        );
        let path = dir.join("mews.toml");
        write_secret(&path, &text);
        vec!["serve".to_owned(), "--config".to_owned(), path.display().to_string()]
    }
}
