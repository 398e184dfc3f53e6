//! The setup of a daemon, from quickstart's arguments or from a configuration file.

use core::net::SocketAddr;

use mews_base::id::NodeId;
use mews_cluster::{
    node::{ADMIN_CONNECTIONS_MAX, Api, Contact},
    view::Config,
};
use mews_store::block::files::{DataDir, DataFsync};

use crate::{
    args::Quickstart,
    bounds::{CONNECTIONS_MIN, ResourceLimits},
    folder::LastStart,
    identity::KeyPair,
    join::JoinOptions,
    plan,
    quickstart::{self, WantedBucket},
    startup::StartupError,
    webhook::Webhook,
};

/// Everything that a start needs, validated.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Quickstart's directory, which also contains its credentials. `None` with a configuration
    /// file, which names each directory.
    pub quickstart_dir: Option<String>,
    /// The directory of the database, the keys and the node's state files.
    pub metadata_dir: String,
    pub data_dirs: Vec<DataDir>,
    /// Whether to use data directories of other nodes, or without their database.
    pub adopt_data: bool,
    /// The same, only for the directories of this node.
    pub adopt_data_of: Option<NodeId>,
    /// Replaces the measured bytes of memory.
    pub memory_limit: Option<u64>,
    /// The directory of snapshots. The default is [`plan::SNAPSHOTS_DIR`] in `meta`.
    pub snapshots_dir: Option<String>,
    pub data_fsync: DataFsync,
    pub s3: Option<Listen>,
    pub web: Option<Listen>,
    /// For other nodes.
    pub rpc: Listen,
    /// Whether that port moves from loopback to all interfaces once the node has invited another
    /// machine.
    pub opens_rpc_on_invitation: bool,
    pub join: Option<JoinOptions>,
    pub admin: Option<Listen>,
    pub tls: Option<Tls>,
    /// The address at which other nodes reach this one, `HOST:PORT`, if it differs from that of the
    /// socket.
    pub rpc_public: Option<String>,
    /// The first nodes to contact.
    pub bootstrap: Vec<Contact>,
    /// The secret shared by all nodes of the cluster. The default is in the file
    /// [`plan::RPC_SECRET`], created at the first start.
    pub rpc_secret: Option<[u8; 32]>,
    /// The unrestricted token of the Admin API. The default is in the file [`plan::ADMIN_TOKEN`],
    /// if `home` is set.
    pub admin_token: Option<String>,
    /// The token that can only read metrics.
    pub metrics_token: Option<String>,
    /// Whether metrics require a token even without [`Self::metrics_token`].
    pub metrics_require_token: bool,
    /// The webhooks for events.
    pub webhooks: Vec<Webhook>,
    /// The configuration of requests and background work.
    pub config: Config,
    pub quickstart: Option<QuickstartResources>,
    /// What this start leaves for the next one without a command.
    pub last_start: LastStart,
}

/// TLS of the APIs, beside or instead of plain HTTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    pub certificate: Certificate,
    pub listen: Vec<(Api, Listen)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Certificate {
    /// PEM files. They are read again when they change.
    Files { certificate: String, key: String },
    /// Created at the first start, in [`plan::TLS_CERTIFICATE`].
    SelfSigned,
    /// Signed by [`Config::acme`], for each domain.
    Acme,
}

impl Setup {
    /// The enabled APIs and their addresses for plain HTTP.
    pub fn apis(&self) -> impl Iterator<Item = (Api, Listen)> + use<> {
        let all = [(Api::S3, self.s3), (Api::Web, self.web), (Api::Admin, self.admin)];
        all.into_iter().filter_map(|(api, listen)| Some((api, listen?)))
    }

    /// The enabled APIs and their addresses for TLS.
    pub fn tls_apis(&self) -> impl Iterator<Item = (Api, Listen)> + '_ {
        self.tls.iter().flat_map(|tls| tls.listen.iter().copied())
    }

    /// Whether the API is enabled, with or without TLS.
    pub fn has_api(&self, api: Api) -> bool {
        self.apis().chain(self.tls_apis()).any(|(each, _)| each == api)
    }

    /// Whether websites have the address of the S3 API, for TLS or for plain HTTP. One listener
    /// then serves both.
    pub fn shares_port(&self, is_secure: bool) -> bool {
        let all: Vec<_> = if is_secure { self.tls_apis().collect() } else { self.apis().collect() };
        let find = |api| all.iter().find(|(each, _)| *each == api).map(|(_, at)| at.address);
        find(Api::S3).is_some_and(|s3| s3.port() != 0 && find(Api::Web) == Some(s3))
    }

    /// The maximum number of client connections of each port of an API. The ports of websites share
    /// theirs.
    pub fn max_connections(&self, api: Api, bounds: &ResourceLimits) -> usize {
        let has_web_port = (self.web.is_some() && !self.shares_port(false))
            || (self.tls_apis().any(|(each, _)| each == Api::Web) && !self.shares_port(true));
        let all = match api {
            Api::S3 if has_web_port => CONNECTIONS_MIN.max(bounds.connections - bounds.visitors),
            Api::S3 => bounds.connections,
            Api::Web => return bounds.visitors,
            Api::Admin => return ADMIN_CONNECTIONS_MAX,
        };
        // Plain HTTP and TLS have a port each.
        let ports = self.apis().chain(self.tls_apis()).filter(|(each, _)| *each == api).count();
        all.min(bounds.s3_connections) / ports.max(1)
    }
}

/// The maximum number of an API's connections that are unproven. The others are reserved for
/// clients that were served before.
pub fn max_unproven(connections: usize) -> usize {
    connections.div_ceil(2)
}

/// Parses `IP:PORT`, `localhost:PORT`, or `:PORT` for all IPv4 interfaces.
pub fn parse_listen_address(text: &str) -> Result<SocketAddr, String> {
    let address = match text.split_once(':') {
        Some(("", port)) => format!("0.0.0.0:{port}").parse(),
        Some(("localhost", port)) => format!("127.0.0.1:{port}").parse(),
        Some(_) | None => text.parse(),
    };
    address.map_err(|_| "expected IP:PORT, localhost:PORT or :PORT".to_owned())
}

/// A message for each option whose address equals that of an earlier one. Port 0 selects any free
/// port, so it never conflicts.
pub(super) fn list_address_conflicts(all: &[(&str, SocketAddr)]) -> impl Iterator<Item = String> {
    all.iter().enumerate().filter_map(|(at, (option, address))| {
        let (other, _) = all[..at].iter().find(|(_, each)| each == address && each.port() != 0)?;
        Some(format!("{other} and {option} are both {address}"))
    })
}

/// A listening address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listen {
    /// The option or configuration key of the address, for messages.
    pub option: &'static str,
    pub address: SocketAddr,
    /// Whether the daemon starts without this listener if it fails, because no user has requested
    /// it.
    pub is_optional: bool,
}

impl Listen {
    /// Returns `None` if listening failed and the listener is optional. Fails if it is required.
    pub fn skip_if_optional<T>(
        self,
        listener: Result<T, StartupError>,
    ) -> Result<Option<T>, StartupError> {
        match listener {
            Ok(listener) => Ok(Some(listener)),
            Err(error) if self.is_optional => {
                log::warn!("{error} Continuing without it.");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// Quickstart's guarantees: a cluster of one node if there is none, a key and a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuickstartResources {
    /// `--bucket`.
    pub buckets: Vec<WantedBucket>,
    /// `--access-key` and `--secret-key`.
    pub key: Option<KeyPair>,
    /// `MINIO_ROOT_USER` and `MINIO_ROOT_PASSWORD`, or why they are invalid.
    pub minio_key: Option<Result<KeyPair, String>>,
    /// See [`QuickstartOptions::is_restart`](quickstart::QuickstartOptions::is_restart).
    pub is_restart: bool,
    /// `MEWS_CREATE_STORE=true`, as in the image: this command also runs on an empty volume,
    /// without an operator who has asked for a new store.
    pub creates_store_unasked: bool,
}

impl From<Quickstart> for Setup {
    fn from(args: Quickstart) -> Self {
        let dir = args.dir.trim_end_matches('/');
        // If `dir` is "/", this is still an absolute path.
        let within = |name: &str| format!("{dir}/{name}");
        let listen = |option, address| Listen { option, address, is_optional: false };
        // Few users who try the store need websites, and many already use that port.
        let is_optional = args.web_addr.is_none();
        let web = Listen { is_optional, ..listen("--web-addr", args.web_address()) };
        let data = DataDir { path: within(plan::DATA_DIR), capacity: 1, read_only: false };
        let buckets = args.buckets();
        let last_start = LastStart::from_args(&args);
        let rpc = listen("--rpc-addr", args.rpc_address());
        let s3 = listen("--s3-addr", args.s3_address());
        let admin = listen("--admin-addr", args.admin_address());
        let key = args.access_key.zip(args.secret_key).map(|(id, secret)| KeyPair { id, secret });
        Self {
            metadata_dir: within(plan::META_DIR),
            data_dirs: vec![data],
            adopt_data: args.adopt_data,
            adopt_data_of: None,
            memory_limit: None,
            snapshots_dir: None,
            data_fsync: DataFsync::Batch,
            s3: Some(s3),
            web: Some(web),
            rpc,
            opens_rpc_on_invitation: args.rpc_addr.is_none(),
            join: None,
            admin: Some(admin),
            tls: None,
            rpc_public: None,
            bootstrap: Vec::new(),
            rpc_secret: None,
            admin_token: None,
            metrics_token: None,
            metrics_require_token: false,
            webhooks: Vec::new(),
            config: quickstart::default_config(),
            quickstart: Some(QuickstartResources {
                creates_store_unasked: false,
                buckets,
                key,
                minio_key: None,
                is_restart: false,
            }),
            quickstart_dir: Some(args.dir),
            last_start,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        args::{self, Invocation},
        bounds::compute_limits,
    };

    fn parse_setup(line: &str) -> Setup {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let Invocation::Quickstart(args) = args::parse("mewsd", &args, |_| None) else {
            panic!("not understood")
        };
        Setup::from(args)
    }

    #[test]
    fn websites_get_at_most_a_quarter_of_connections() {
        let with = parse_setup("quickstart");
        let without = Setup { web: None, ..with.clone() };
        let of = |setup: &Setup, files| {
            let bounds = compute_limits(files, 1 << 30, 4);
            [Api::S3, Api::Web, Api::Admin].map(|api| setup.max_connections(api, &bounds))
        };
        assert_eq!(of(&with, 1 << 20), [4096, 768, 64]);
        assert_eq!([of(&with, 1024)[0], of(&without, 1024)[0]], [672, 896]);
        assert_eq!(of(&with, 144), [16, 4, 64], "however few there are");
    }

    #[test]
    fn s3_ports_share_four_connections_for_each_mib() {
        let plain = parse_setup("quickstart");
        let listen = vec![(Api::S3, plain.s3.unwrap())];
        let tls = Some(Tls { certificate: Certificate::SelfSigned, listen });
        let both = Setup { tls, ..plain.clone() };
        let list_limits = |setup: &Setup, api| {
            let bounds = [64, 256, 512, 4096].map(|mib| compute_limits(1 << 20, mib << 20, 4));
            bounds.map(|bounds| setup.max_connections(api, &bounds))
        };
        assert_eq!(list_limits(&plain, Api::S3), [1024, 1024, 2048, 7168]);
        assert_eq!(list_limits(&both, Api::S3), [512, 512, 1024, 3584]);
        assert_eq!(list_limits(&both, Api::Web), [512, 512, 512, 1024]);
    }

    #[test]
    fn only_the_default_web_listener_may_fail_to_bind() {
        let taken = || Err::<(), _>(StartupError::System { reason: "taken".to_owned() });
        let apis = |line| {
            parse_setup(line).apis().map(|(api, at)| (api, at.skip_if_optional(taken()).is_ok()))
        };
        let asked: Vec<_> = apis("quickstart --web-addr 127.0.0.1:3902").collect();
        assert_eq!(asked, [(Api::S3, false), (Api::Web, false), (Api::Admin, false)]);
        let usual: Vec<_> = apis("quickstart").collect();
        assert_eq!(usual, [(Api::S3, false), (Api::Web, true), (Api::Admin, false)]);
    }
}
