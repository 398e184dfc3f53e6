//! The texts that daemons print and write for people.

use core::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use mews_base::{id::NodeId, release::OPTIMISATION_ADVICE, shell, size::BinarySize};
use mews_cluster::{
    node::Api,
    view::{Ports, WebConfig},
};
use mews_http::reject::Reject;
use mews_store::redb::Format;

use crate::{
    folder, identity::KeyPair, plan, quickstart::QuickstartOutcome, restore::RestoreKind,
    setup::Setup,
};

/// The bound addresses of a daemon.
#[derive(Clone, Debug)]
pub struct BoundAddresses {
    /// For other nodes.
    pub rpc: SocketAddr,
    /// The enabled APIs, for plain HTTP.
    pub apis: Vec<(Api, SocketAddr)>,
    /// The enabled APIs, for TLS.
    pub tls_apis: Vec<(Api, SocketAddr)>,
}

impl BoundAddresses {
    pub fn find_address(&self, api: Api) -> Option<SocketAddr> {
        self.apis.iter().find(|(each, _)| *each == api).map(|(_, address)| *address)
    }

    pub fn ports(&self, api: Api) -> Ports {
        let port = |all: &[(Api, SocketAddr)]| {
            all.iter().find(|(each, _)| *each == api).map(|(_, address)| address.port())
        };
        Ports { http: port(&self.apis), tls: port(&self.tls_apis) }
    }
}

/// The content of the message after a successful start.
#[derive(Clone, Copy, Debug)]
pub struct StartupInfo<'a> {
    pub setup: &'a Setup,
    pub bound: &'a BoundAddresses,
    pub node: NodeId,
    /// The key and the bucket of quickstart.
    pub prepared: Option<&'a QuickstartOutcome>,
}

/// The URL at which a client on this machine reaches a listening address.
pub fn endpoint_url(address: SocketAddr) -> String {
    format!("http://{}", to_connectable(address))
}

/// The host name pattern of websites.
fn format_website_host(address: SocketAddr, web: &WebConfig) -> String {
    match &web.root_domain {
        Some(root) => format!("BUCKET.{root}:{}", address.port()),
        None => format!("BUCKET:{}", address.port()),
    }
}

/// The address that reaches a listening socket from this machine. An unspecified address becomes
/// the loopback address.
pub fn to_connectable(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        ip if !ip.is_unspecified() => ip,
        IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    SocketAddr::new(ip, address.port())
}

/// The message on stdout after a successful start. Contains the secret key only on a terminal, and
/// not after a start without a command.
pub fn format_banner(ready: &StartupInfo<'_>, is_terminal: bool) -> String {
    let StartupInfo { setup, bound, node, prepared } = *ready;
    let dir = setup.quickstart_dir.as_deref();
    let build = setup.config.build;
    let place = match dir {
        Some(dir) => format!("Data directory: {dir}"),
        None => format!("Metadata directory: {}", setup.metadata_dir),
    };
    let mut text = format!("Mews {build} is running. {place}\n");
    if build.is_unoptimised {
        text += &format!("This build is unoptimised, and therefore slow. {OPTIMISATION_ADVICE}\n");
    }
    text += "\n";
    let apis = |wanted| {
        let plain = bound.apis.iter().map(|(api, address)| (*api, "http", *address));
        let secure = bound.tls_apis.iter().map(|(api, address)| (*api, "https", *address));
        plain.chain(secure).filter(move |(api, ..)| *api == wanted)
    };
    for (_, scheme, address) in apis(Api::S3) {
        text += &format!("  endpoint    {scheme}://{}\n", to_connectable(address));
    }
    if setup.has_api(Api::S3) {
        text += &format!("  region      {}\n", setup.config.region);
    }
    if let Some(bucket) = prepared.and_then(|prepared| prepared.bucket.as_ref()) {
        text += &format!("  bucket      {bucket}\n");
    }
    if let Some(KeyPair { id, secret }) = prepared.and_then(|prepared| prepared.key.as_ref()) {
        text += &format!("  access key  {id}\n");
        let is_restart = setup.quickstart.as_ref().is_some_and(|it| it.is_restart);
        match dir {
            Some(dir) if !is_terminal || is_restart => {
                text += &format!("  secret key  in {}\n", credentials_file(dir));
            }
            Some(_) | None => text += &format!("  secret key  {secret}\n"),
        }
    }
    for (_, scheme, address) in apis(Api::Web) {
        text += &format!(
            "  websites    {scheme}://{}\n",
            format_website_host(address, &setup.config.web)
        );
    }
    for (_, scheme, address) in apis(Api::Admin) {
        let address = to_connectable(address);
        text += &format!("  admin       {scheme}://{address}\n");
        if setup.config.console {
            text += &format!(
                "  console     {scheme}://{address}/console/ (sign in with the link of `mews \
                 console`)\n"
            );
        }
    }
    let rpc = setup.rpc_public.clone().unwrap_or_else(|| to_connectable(bound.rpc).to_string());
    text += &format!("  node        {node}@{rpc}\n");
    match (dir, prepared, bound.find_address(Api::S3)) {
        (Some(dir), Some(QuickstartOutcome { key: Some(_), bucket }), Some(s3)) => {
            text += "\n";
            text +=
                &format_examples(dir, &endpoint_url(s3), &setup.config.region, bucket.as_deref());
        }
        (Some(_), Some(QuickstartOutcome { key: None, .. }), _) => {
            text += "\nThe access key of quickstart was deleted or renamed. To create a new one, \
                     start `quickstart` with --access-key and --secret-key.\n";
        }
        (_, Some(_) | None, _) => {}
    }
    // Services and containers have other commands to stop and to start.
    if !is_terminal {
        return text;
    }
    text += "\nStop with Ctrl-C.";
    if let Some(dir) = dir {
        text += &format!(" To start this node again, run: {}", folder::format_start_command(dir));
    }
    text += "\n";
    text
}

/// The output of `check` for a valid configuration.
pub fn config_is_valid(path: &str, notes: &[String]) -> String {
    let notes = notes.iter().map(|note| format!("note: {note}\n")).collect::<String>();
    format!("{path} is valid.\n{notes}")
}

fn format_examples(dir: &str, endpoint: &str, region: &str, bucket: Option<&str>) -> String {
    let bucket = bucket.unwrap_or("BUCKET");
    let credentials = credentials_file(dir);
    let file = shell::quote(&credentials);
    let region = shell::quote(region);
    // Shells take the brackets of an IPv6 address for a pattern.
    let endpoint = shell::quote(endpoint);
    format!(
        "Try it (credentials in {credentials}):\n\n  \
         export AWS_SHARED_CREDENTIALS_FILE={file} AWS_DEFAULT_REGION={region}\n  \
         echo hello | aws --endpoint-url {endpoint} s3 cp - s3://{bucket}/hello.txt\n  \
         aws --endpoint-url {endpoint} s3 ls s3://{bucket}/\n  \
         aws --endpoint-url {endpoint} s3 cp s3://{bucket}/hello.txt -\n"
    )
}

fn credentials_file(dir: &str) -> String {
    format!("{}/{}", dir.trim_end_matches('/'), plan::CREDENTIALS)
}

/// The file [`plan::CREDENTIALS`], in the format of AWS's shared credentials file.
pub fn format_credentials(key: &KeyPair) -> String {
    format!(
        "# Created by mewsd quickstart. Keep this file secret.\n\
         [default]\naws_access_key_id = {}\n\
         aws_secret_access_key = {}\n",
        key.id, key.secret
    )
}

/// The file [`plan::ADMIN_URL`], through which `mews` on this machine finds the Admin API.
pub fn admin_url(admin: SocketAddr) -> String {
    format!("{}\n", endpoint_url(admin))
}

/// Logged for each API when the process receives a signal to stop.
pub fn stopping_message(api: Api, open: usize) -> String {
    let s = if open == 1 { "" } else { "s" };
    let api = match api {
        Api::S3 => "the S3 API",
        Api::Web => "websites",
        Api::Admin => "the Admin API",
    };
    format!("stopping {api}: waiting up to {SHUTDOWN_GRACE_SECS} s for {open} open connection{s}")
}

/// Logged at the end of the process. `left` is the number of connections that were cut off.
pub fn stopped_message(left: usize) -> String {
    match left {
        0 => "stopped".to_owned(),
        1 => "stopped; 1 connection was closed early".to_owned(),
        n => format!("stopped; {n} connections were closed early"),
    }
}

/// The time for requests in flight after a signal, in seconds. Docker kills the daemon after ten,
/// and the last checkpoint must come before that.
pub const SHUTDOWN_GRACE_SECS: u64 = 8;

pub const TOO_MANY_CONNECTIONS: Reject = Reject::new(503, "Too many connections. Try again later.");
/// The response to plain HTTP on a TLS port.
pub const NEEDS_TLS: Reject =
    Reject::new(400, "This port requires TLS. Use a URL that begins with https://");

pub const HEAD_TOO_LARGE: Reject = Reject::new(431, "The URL or the header fields are too large.");

pub const NOT_HTTP: Reject = Reject::new(
    400,
    "The request is not valid HTTP/1.1. The client may use https:// on a port without TLS.",
);

/// The response when the task of a request has panicked.
pub const INTERNAL_ERROR: Reject = Reject::new(500, "Internal error. See the server log.");

/// The advice that ends the log line when the writer of the database has panicked.
pub const DAMAGED_DATABASE: &str = ". If this repeats after a restart, the database is damaged: \
     check the disk, then run `mewsd salvage` with the same --dir or --config";

/// Logged at a start with a database older than the files beside it. `alone`: no other node has any
/// data.
pub fn older_database(alone: bool) -> &'static str {
    if alone {
        "the database was restored from a backup. Later writes are lost, because no other node has \
         replicas"
    } else {
        "the database was restored from a backup. This node serves no rows until it has fetched \
         later writes and deletions from other nodes"
    }
}

/// Logged at a start with an empty database, if the node had another one before. `alone`: no other
/// node has any data.
pub fn new_database(alone: bool) -> &'static str {
    if alone {
        "the database is new and empty. Earlier objects are lost, because no other node has \
         replicas"
    } else {
        "the database is new and empty. This node serves no rows until it has fetched them from \
         other nodes"
    }
}

/// Logged at a start after the machine stopped with unsynced changes. `alone`: no other node has
/// any data.
pub fn unsynced_lost(alone: bool) -> &'static str {
    if alone {
        "the machine went down with metadata_fsync = false. Writes acknowledged in the last second \
         before that may be lost"
    } else {
        "the machine went down with metadata_fsync = false. This node serves no rows until it has \
         fetched the last second of writes from other nodes"
    }
}

/// Logged at a start whose journal is missing or damaged. `alone`: no other node has any data.
pub fn journal_lost(alone: bool) -> &'static str {
    if alone {
        "the metadata database may lack its latest changes. Then these writes are lost, because no \
         other node has replicas"
    } else {
        "the metadata database may lack its latest changes. This node serves no rows until it has \
         fetched them from other nodes"
    }
}

/// Logged when quickstart founds a cluster with a database that it has not created.
pub const CLUSTER_FROM_RESTORED_DATABASE: &str = "the database was restored without its cluster \
     layout, so this node is now a cluster of its own. It serves the objects in that database. \
     Later writes are lost";

/// The cause of a loss of metadata, with its consequence for blocks.
pub fn loss_with_orphans(cause: &str) -> String {
    format!(
        "{cause}. The blocks of the lost objects stay until you free them, so you can \
         still restore a later database"
    )
}

/// What `--adopt-data` does to blocks.
pub const UNKNOWN_BLOCKS: &str =
    "Blocks that no object refers to afterwards stay until you run `mews repair block-refs`";

/// Logged at the first start of a node that has the data directories of the one that it replaces.
pub const BLOCKS_INHERITED: &str =
    "this node uses the blocks of the one that it replaces, and fetches only what is missing";

/// Logged at each start with `--adopt-data`.
pub const ADOPT_ONCE: &str =
    "--adopt-data is needed for one start only; remove it from the command line";

/// How to restore one of these snapshots, of which the last is the newest.
fn suggest_restore(snapshots: &[String]) -> String {
    const SHOWN: usize = 5;
    let command = "`mewsd restore --from SNAPSHOT` and the same --dir or --config";
    if snapshots.is_empty() {
        return format!("if you have a snapshot, restore it with {command}");
    }
    let names = snapshots[snapshots.len().saturating_sub(SHOWN)..].join(", ");
    format!("restore a snapshot with {command}. These exist: {names}")
}

/// Logged at a start with `--adopt-data` that has blocks, but no database.
pub fn blocks_adopted(snapshots: &[String]) -> String {
    format!(
        "starting with an empty database, although there are blocks. {UNKNOWN_BLOCKS}. Unless \
         other nodes have the metadata, stop this node before then, and {}",
        suggest_restore(snapshots)
    )
}

/// Logged at a start without these data directories.
pub fn searching_blocks(paths: &str) -> String {
    format!("{paths} is no longer in data_dir; looking for all blocks in the other directories")
}

/// The refusal of a start without these data directories.
pub fn data_dir_missing(paths: &str) -> String {
    format!(
        "data_dir no longer lists {paths}, and blocks are missing of which there is no other copy. \
         List it again with read_only = true, and empty it with `mews repair rebalance --wait`. If \
         the disk is dead, start once with --adopt-data: its objects are lost"
    )
}

/// The loss after a start without these data directories.
pub fn data_dir_given_up(paths: &str) -> String {
    format!(
        "{paths} was removed from data_dir with the only copies of some blocks. `mews lost` lists \
         their objects"
    )
}

pub fn no_dir_to_initialize(dir: &str) -> String {
    format!("{dir} does not exist. Mount its disk, and create it for the user of the daemon")
}

pub fn dir_on_system_disk(dir: &str) -> String {
    format!(
        "{dir} is on the system disk, so its own disk may not be mounted. Nothing was changed. To \
         store blocks on the system disk, run `mewsd init-disk --force {}` on that machine",
        shell::quote(dir)
    )
}

/// The output of `init-disk`, for a file system of `total` bytes.
pub fn disk_initialized(dir: &str, total: u64) -> String {
    format!(
        "{dir} is ready, on a file system of {}. A running node that misses it now restarts \
         by itself. Otherwise, start or restart the daemon.\n",
        BinarySize(total)
    )
}

/// Logged at a start without the keys with these IDs.
pub fn encryption_keys_missing(ids: &str) -> String {
    format!(
        "stored objects need the encryption key {ids}, which this node lacks. Add it to \
         encryption_key, or restore the file encryption_key in the metadata directory"
    )
}

/// Logged for a connection to a distant node, if the kernel's buffers of `buffer` bytes make it
/// slower than a gigabit line.
pub fn slow_connection(address: &str, rtt: Duration, buffer: u64) -> Option<String> {
    // The kernel's own records take about half of a buffer. Bytes per microsecond are MB/s.
    let speed = u128::from(buffer / 2) / rtt.as_micros().max(1);
    (speed < GIGABIT_MB_PER_SEC).then(|| {
        format!(
            "{address} is {} ms away. The TCP buffers of this machine limit the connection to \
             about {speed} MB/s. To raise them, set the third value of the sysctls \
             net.ipv4.tcp_wmem and net.ipv4.tcp_rmem to 33554432 or more on each node, and restart \
             it",
            rtt.as_millis()
        )
    })
}

const GIGABIT_MB_PER_SEC: u128 = 100;

/// Why a start could not apply its journal.
pub fn unusable_journal(path: &str, reason: &str) -> String {
    format!(
        "cannot apply {path}, which has the latest changes of the metadata database: {reason}. If \
         the disk is full, free some space. If another version of Mews has written it, start that \
         version once more. If you restore a snapshot instead, these changes are lost"
    )
}

/// Why a start could not write the blocks in the journal to their files.
pub fn unwritable_journaled_blocks(reason: &str) -> String {
    format!(
        "cannot write the latest blocks from the journal to a data directory: {reason}. The \
         journal keeps them. Free 16 MiB on a data disk, repair it, or add a writable directory to \
         data_dir"
    )
}

/// Why a start could not write to its database.
pub fn unwritable_database(path: &str, reason: &str) -> String {
    format!("cannot write {path}: {reason}. Check the disk and its free space")
}

/// The log line before a migration of the database.
pub fn migration_begins(from: Format, snapshot: &str) -> String {
    format!(
        "converting the metadata database from format {from} to {}. To go back, run `mewsd restore \
         --from {snapshot}` with the earlier release",
        Format::CURRENT
    )
}

/// Why a start has not finished the migration of its database.
pub fn migration_interrupted(reason: &str) -> String {
    format!("{reason}. The next start continues the upgrade")
}

/// Why a start has not migrated its database.
pub fn no_upgrade_snapshot(reason: &str) -> String {
    format!(
        "cannot take the snapshot that precedes an upgrade: {reason}. Free space, or set \
         metadata_snapshots_dir to another disk. The database has its earlier format, so the \
         earlier release still starts"
    )
}

/// The output of a restore, with the next steps.
pub fn restored_message(from: &str, aside: Option<&str>, kind: RestoreKind) -> String {
    let kept = aside.map(|aside| {
        format!(
            "The previous database was moved to {aside}. To undo this restore, restore that file.\n"
        )
    });
    let next = match kind {
        RestoreKind::OwnCluster => {
            "Start the daemon now. A node of a cluster fetches later changes from the other nodes. \
             On a single node, they are lost."
        }
        RestoreKind::OtherCluster => "Start the daemon once with --adopt-data.",
        RestoreKind::NoCluster => {
            "To return this node to a cluster that is running, get a token there, and run `mewsd \
             join TOKEN --adopt-data`.\nStart the daemon once with --adopt-data only for a drill, \
             on a single node, on the first node after all have lost their metadata, or in a \
             cluster without invitations."
        }
    };
    format!("Restored the metadata database from {from}.\n{}{next}\n", kept.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{self, Invocation};

    fn quickstart_banner(address: &str, prepared: &QuickstartOutcome, is_terminal: bool) -> String {
        let line = ["quickstart", "--s3-addr", address].map(str::to_owned);
        let Invocation::Quickstart(args) = args::parse("mewsd", &line, |_| None) else {
            panic!("not understood");
        };
        let rpc = args.rpc_address();
        let setup = Setup::from(args);
        let apis = setup.apis().map(|(api, listen)| (api, listen.address)).collect();
        let bound = BoundAddresses { rpc, apis, tls_apis: Vec::new() };
        let setup = &setup;
        let bound = &bound;
        let node = NodeId([0xab; 32]);
        let ready = StartupInfo { setup, bound, node, prepared: Some(prepared) };
        super::format_banner(&ready, is_terminal).replace(env!("CARGO_PKG_VERSION"), "VERSION")
    }

    fn sample_key() -> KeyPair {
        KeyPair { id: "GK0123".to_owned(), secret: "5ec4e7".to_owned() }
    }

    #[test]
    fn quickstart_banner_matches_golden_file() {
        let prepared =
            QuickstartOutcome { key: Some(sample_key()), bucket: Some("default".to_owned()) };
        let shown = quickstart_banner("127.0.0.1:3900", &prepared, true);
        mews_golden::check("testdata/daemon/ready.txt", &shown);
        let (logged, _) = shown.split_once("\nStop with Ctrl-C").unwrap();
        let logged = logged.replace("key  5ec4e7", "key  in ./mews-data/credentials");
        assert_eq!(quickstart_banner("127.0.0.1:3900", &prepared, false), logged);
        let prepared = QuickstartOutcome { key: None, bucket: None };
        let shown = quickstart_banner("[::]:3900", &prepared, true);
        mews_golden::check("testdata/daemon/ready-without-key.txt", &shown);
    }

    #[test]
    fn start_without_a_command_names_the_file_of_the_secret_key() {
        let given = folder::StartArgs { dir: "store".to_owned(), ..Default::default() };
        let setup = &folder::FolderFacts::default().recall_setup(&given, |_| None).unwrap();
        let bound =
            &BoundAddresses { rpc: setup.rpc.address, apis: Vec::new(), tls_apis: Vec::new() };
        let prepared = Some(&QuickstartOutcome { key: Some(sample_key()), bucket: None });
        let text =
            format_banner(&StartupInfo { setup, bound, node: NodeId([1; 32]), prepared }, true);
        assert!(text.ends_with("again, run: mewsd --dir store\n"), "{text}");
        assert!(
            text.contains("secret key  in store/credentials") && !text.contains("5ec4e7"),
            "{text}"
        );
    }

    #[test]
    fn credentials_file_matches_golden_file() {
        mews_golden::check("testdata/daemon/credentials.txt", &format_credentials(&sample_key()));
    }

    #[test]
    fn unspecified_addresses_are_printed_as_loopback() {
        let of = |address: &str| endpoint_url(address.parse().expect("an address"));
        assert_eq!(of("0.0.0.0:80"), "http://127.0.0.1:80");
        assert_eq!(of("[::]:80"), "http://[::1]:80");
        assert_eq!(of("192.0.2.1:80"), "http://192.0.2.1:80");
        assert_eq!(admin_url("[::]:3903".parse().expect("an address")), "http://[::1]:3903\n");
    }

    #[test]
    fn shutdown_messages_count_connections() {
        assert!(stopping_message(Api::S3, 1).contains("1 open connection"));
        assert_eq!(stopped_message(0), "stopped");
        assert_eq!(stopped_message(2), "stopped; 2 connections were closed early");
    }

    #[test]
    fn small_buffers_are_reported_for_distant_nodes_only() {
        let hint =
            |millis, mib: u64| slow_connection("b:1", Duration::from_millis(millis), mib << 20);
        assert!(hint(100, 4).expect("too small").contains(
            "100 ms away. The TCP buffers of this machine limit the connection to about 20 MB/s"
        ));
        assert_eq!([hint(1, 4), hint(0, 4), hint(100, 32)], [None, None, None]);
    }
}
