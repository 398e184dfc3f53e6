//! The command line of `mewsd` and `mewsd-smol`.

#[cfg(test)]
mod tests;
pub mod values;

use core::net::{Ipv4Addr, SocketAddr};

use argh::{ArgsInfo, FromArgs};
use mews_domain::{bucket::name, key};

use crate::{
    config,
    export::args::ExportArgs,
    folder::StartArgs,
    join::{
        JoinOptions,
        args::{self as join_args, JoinArgs},
    },
    plan,
    quickstart::WantedBucket,
    setup::{list_address_conflicts, parse_listen_address},
};

/// The parsed command line.
#[derive(Debug, PartialEq, Eq)]
pub enum Invocation {
    /// No command: start the node of a directory.
    Start(StartArgs),
    /// `quickstart`, with its arguments checked.
    Quickstart(Quickstart),
    /// `join` without a configuration file. The node has the directories and options of quickstart.
    Join(Quickstart, Box<JoinOptions>),
    /// `serve`: start a node with a configuration file.
    Serve {
        /// The file.
        config: String,
        /// `--adopt-data`.
        adopt_data: bool,
        join: Option<Box<JoinOptions>>,
    },
    /// `check`: validate a configuration file.
    Check {
        /// The file.
        config: String,
    },
    /// `restore`: restore the database from a snapshot.
    Restore {
        /// The snapshot.
        from: String,
        /// The store.
        store: RestoreTarget,
        /// A file with encryption keys, or `-` for standard input.
        encryption_key_file: Option<String>,
        /// Skips the check of [`plan_restore`](crate::restore::plan_restore).
        force: bool,
    },
    /// `salvage`: replace a damaged database by its readable rows.
    Salvage(RestoreTarget),
    /// `export`: write the objects of stopped nodes to a folder.
    Export(ExportArgs),
    /// `init-disk`: write the marker of a data directory.
    InitDisk { dir: String, force: bool },
    /// Print version and commit.
    Version,
    /// Print this on stdout and exit with 0: `--help`, `config-reference`.
    Print(String),
    /// Print this on stderr and exit with [`EXIT_USAGE`].
    UsageError(String),
}

impl Invocation {
    /// The directory of the node that the command uses, unless it has a configuration file instead.
    pub fn node_dir(&self) -> Option<&str> {
        match self {
            Self::Start(args) => Some(&args.dir),
            Self::Quickstart(args) | Self::Join(args, _) => Some(&args.dir),
            Self::Restore { store, .. } | Self::Salvage(store) => match store {
                RestoreTarget::Quickstart(args) => Some(&args.dir),
                RestoreTarget::Config(_) => None,
            },
            Self::Export(args) => args.dir.first().map(String::as_str),
            Self::Serve { .. }
            | Self::Check { .. }
            | Self::InitDisk { .. }
            | Self::Version
            | Self::Print(_)
            | Self::UsageError(_) => None,
        }
    }
}

/// The store whose database is replaced.
#[derive(Debug, PartialEq, Eq)]
pub enum RestoreTarget {
    /// The path of its configuration file.
    Config(String),
    /// The arguments of its quickstart.
    Quickstart(Box<Quickstart>),
}

impl RestoreTarget {
    fn from_options(
        config: Option<String>,
        dir: Option<String>,
        default_dir: &str,
    ) -> Result<Self, String> {
        match (config, dir) {
            (Some(_), Some(_)) => Err("use either --config or --dir".to_owned()),
            (Some(config), None) => Ok(Self::Config(config)),
            (None, dir) => {
                let dir = dir.unwrap_or_else(|| default_dir.to_owned());
                Ok(Self::Quickstart(Box::new(Quickstart::with_dir(dir))))
            }
        }
    }
}

pub const EXIT_SUCCESS: u8 = 0;
pub const EXIT_FAILED: u8 = 1;
pub const EXIT_USAGE: u8 = 2;

/// Run a node of Mews, a lightweight, geo-distributed, S3-compatible object store.
/// Without a command, start the node in the data directory on the addresses it last used.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    example = "Start a store in ./mews-data:\n  {command_name} quickstart",
    example = "Restart it, even after joining a cluster:\n  {command_name}",
    example = "Check a configuration file, then start the node:\n  {command_name} check --config \
               mews.toml\n  {command_name} serve --config mews.toml",
    example = "Set the directory, address, bucket and key:\n  {command_name} quickstart --dir \
               /srv/mews --s3-addr 0.0.0.0:3900 \\\n    --bucket photos --access-key me \
               --secret-key ...",
    error_code(0, "Success."),
    error_code(1, "Failure."),
    error_code(2, "Usage error.")
)]
struct DaemonArgs {
    /// print version
    #[argh(switch, short = 'V')]
    version: bool,
    /// data directory, optionally containing a mews.toml (default: ./mews-data, then /var/lib/mews)
    #[argh(option)]
    dir: Option<String>,
    /// new address of the S3 API
    #[argh(option, from_str_fn(parse_listen_address))]
    s3_addr: Option<SocketAddr>,
    /// new address for connections between nodes
    #[argh(option, from_str_fn(parse_listen_address))]
    rpc_addr: Option<SocketAddr>,
    /// new address for bucket websites
    #[argh(option, from_str_fn(parse_listen_address))]
    web_addr: Option<SocketAddr>,
    /// new address of the Admin API
    #[argh(option, from_str_fn(parse_listen_address))]
    admin_addr: Option<SocketAddr>,
    /// adopt blocks left by another node or a lost metadata database; only needed once
    #[argh(switch)]
    adopt_data: bool,
    #[argh(subcommand)]
    command: Option<DaemonCommand>,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum DaemonCommand {
    Quickstart(Quickstart),
    Join(JoinArgs),
    Serve(ServeArgs),
    Check(CheckArgs),
    Reference(ReferenceArgs),
    Restore(RestoreArgs),
    Salvage(SalvageArgs),
    Export(ExportArgs),
    InitDisk(InitDiskArgs),
}

/// Prepare a data directory on a new or replacement disk. Nothing is deleted.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "init-disk", example = "  {command_name} /mnt/disk2/mews")]
struct InitDiskArgs {
    /// directory, as listed in data_dir
    #[argh(positional)]
    dir: String,
    /// allow a directory on the system disk
    #[argh(switch)]
    force: bool,
}

/// Restore the metadata database from a snapshot. Stop the daemon first. The current database is
/// kept as a backup.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "restore",
    example = "  {command_name} --from 2026-03-01T12-00-00.000Z",
    note = "This replaces the node's entire database. To restore objects, use `mews undo`, or \
            `mews restore` if you have a backup."
)]
struct RestoreArgs {
    /// snapshot: a name in the snapshots directory, or a path
    #[argh(option)]
    from: String,
    /// configuration file of the node
    #[argh(option)]
    config: Option<String>,
    /// data directory of the node (default: ./mews-data, then /var/lib/mews)
    #[argh(option)]
    dir: Option<String>,
    /// file containing your copy of the encryption key, if the node has lost its own; - reads it
    /// from standard input
    #[argh(option, arg_name = "file")]
    encryption_key_file: Option<String>,
    /// restore a snapshot of another cluster, although this node may have the only copy of writes
    /// to its present one
    #[argh(switch)]
    force: bool,
}

/// Copy all readable data from a damaged metadata database into a new one. Stop the daemon first.
/// The damaged file is kept.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "salvage", example = "  {command_name} --dir /srv/mews")]
struct SalvageArgs {
    /// configuration file of the node
    #[argh(option)]
    config: Option<String>,
    /// data directory of the node (default: ./mews-data, then /var/lib/mews)
    #[argh(option)]
    dir: Option<String>,
}

/// Print the configuration reference (Markdown).
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "config-reference")]
struct ReferenceArgs {}

/// Start a node with a configuration file.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "serve", example = "  {command_name} --config /etc/mews.toml")]
struct ServeArgs {
    /// configuration file (default: mews.toml)
    #[argh(option, default = "String::from(\"mews.toml\")")]
    config: String,
    /// adopt data directories left by another node or a lost metadata database, or abandon a
    /// missing directory; only needed once
    #[argh(switch)]
    adopt_data: bool,
}

/// Validate a configuration file and the files it references.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "check", example = "  {command_name} --config /etc/mews.toml")]
struct CheckArgs {
    /// configuration file (default: mews.toml, then the file of the node on this machine)
    #[argh(option, default = "String::from(\"mews.toml\")")]
    config: String,
}

const fn localhost_address(port: u16) -> SocketAddr {
    SocketAddr::V4(core::net::SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))
}

/// Start a single-node S3 store with a bucket and an access key.
/// The command is idempotent: an existing store is served unchanged.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(
    subcommand,
    name = "quickstart",
    example = "  {command_name} --dir /srv/mews --s3-addr 0.0.0.0:3900",
    note = "An existing node reuses the addresses from its last start unless you specify new \
            ones."
)]
pub struct Quickstart {
    /// data directory (default: ./mews-data)
    #[argh(option, default = "String::from(plan::DEFAULT_DIR)")]
    pub dir: String,
    /// address of the S3 API: IP:PORT, localhost:PORT, or :PORT for all IPv4 interfaces (default:
    /// 127.0.0.1:3900)
    #[argh(option, from_str_fn(parse_listen_address))]
    pub s3_addr: Option<SocketAddr>,
    /// address for connections between nodes (default: 127.0.0.1:3901; in a cluster, the address
    /// last used, or all interfaces)
    #[argh(option, from_str_fn(parse_listen_address))]
    pub rpc_addr: Option<SocketAddr>,
    /// address for bucket websites (default: 127.0.0.1:3902, or none if that port is in use)
    #[argh(option, from_str_fn(parse_listen_address))]
    pub web_addr: Option<SocketAddr>,
    /// address of the Admin API (default: 127.0.0.1:3903)
    #[argh(option, from_str_fn(parse_listen_address))]
    pub admin_addr: Option<SocketAddr>,
    /// treat these addresses as defaults that the directory's mews.toml can override
    #[argh(switch)]
    pub prefer_config: bool,
    /// bucket to create if missing; can be repeated. NAME:public makes it publicly readable
    /// (default on first start: a bucket named default)
    #[argh(option)]
    pub bucket: Vec<String>,
    /// ID of the access key to create if missing (default on first start: random)
    #[argh(option)]
    pub access_key: Option<String>,
    /// secret of the access key
    #[argh(option)]
    pub secret_key: Option<String>,
    /// adopt blocks left by another node or a lost metadata database; only needed once
    #[argh(switch)]
    pub adopt_data: bool,
}

const MINIO_COMMAND: &str = "`server` is a command of MinIO; use `serve` or `quickstart`. In a \
     container, remove the command, and mount a new volume at /var/lib/mews. `mews import minio` \
     copies the data";

/// `program` is the first word of the command line, `args` the rest. `environment` returns the
/// value of a variable.
pub fn parse(
    program: &str,
    args: &[String],
    environment: impl Fn(&str) -> Option<String>,
) -> Invocation {
    parse_with_default_dir(program, args, environment, plan::DEFAULT_DIR)
}

/// The same on a machine whose node may be in another directory. `quickstart` ignores that.
pub fn parse_with_default_dir(
    program: &str,
    args: &[String],
    environment: impl Fn(&str) -> Option<String>,
    default_dir: &str,
) -> Invocation {
    let program = program.rsplit('/').next().unwrap_or(program);
    let checked_values = check_values(args);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    // `-h` asks for help, unless it is the value of an option.
    let help_args: Vec<&str> =
        args.iter().map(|arg| if *arg == "-h" { "--help" } else { arg }).collect();
    let parse_words = |words: &[&str]| DaemonArgs::from_args(&[program], words);
    let parsed = checked_values.and_then(|()| {
        match parse_words(&args).or_else(|_| parse_words(&help_args)) {
            Err(exit) if exit.status.is_ok() => Ok(Invocation::Print(exit.output)),
            Err(_) if args.first() == Some(&"server") => Err(MINIO_COMMAND.to_owned()),
            Err(exit) => Err(exit.output),
            Ok(DaemonArgs { version: true, .. }) => Ok(Invocation::Version),
            Ok(args) => check_args(args, environment, default_dir),
        }
    });
    parsed.unwrap_or_else(|reason| {
        let reason = reason.trim_end();
        Invocation::UsageError(format!("{program}: {reason}\nSee `{program} --help`.\n"))
    })
}

fn check_values(args: &[String]) -> Result<(), String> {
    let top = DaemonArgs::get_args_info();
    let command = top.commands.iter().find(|it| args.first().is_some_and(|word| word == it.name));
    values::check_values(args, command.map_or(top.flags, |it| it.command.flags), &[])
}

/// Fails with the reason for a usage error.
fn check_args(
    args: DaemonArgs,
    environment: impl Fn(&str) -> Option<String>,
    default_dir: &str,
) -> Result<Invocation, String> {
    let DaemonArgs { dir, s3_addr, rpc_addr, web_addr, admin_addr, adopt_data, command, .. } = args;
    let has_address = s3_addr.or(rpc_addr).or(web_addr).or(admin_addr).is_some();
    match command {
        Some(_) if dir.is_some() || has_address || adopt_data => {
            Err("options must follow the command".to_owned())
        }
        Some(command) => check_command(command, environment, default_dir),
        None => {
            let dir = dir.unwrap_or_else(|| default_dir.to_owned());
            let args = StartArgs { dir, s3_addr, rpc_addr, web_addr, admin_addr, adopt_data };
            Ok(Invocation::Start(args))
        }
    }
}

fn check_command(
    command: DaemonCommand,
    environment: impl Fn(&str) -> Option<String>,
    default_dir: &str,
) -> Result<Invocation, String> {
    Ok(match command {
        DaemonCommand::Quickstart(args) => {
            let args = args.apply_environment(&environment)?;
            match join_args::read_environment(&environment)? {
                Some(options) => join_args::join_in_dir(args, options)?,
                None if ["MEWS_NAME", "MEWS_ZONE", "MEWS_CAPACITY"]
                    .into_iter()
                    .filter_map(&environment)
                    .any(|value| !value.is_empty()) =>
                {
                    return Err("MEWS_NAME, MEWS_ZONE and MEWS_CAPACITY need MEWS_JOIN".to_owned());
                }
                None if read_switch(&environment, "MEWS_GATEWAY")? == Some(true)
                    && read_switch(&environment, "MEWS_CREATE_STORE")? != Some(false) =>
                {
                    return Err(
                        "MEWS_GATEWAY needs MEWS_JOIN or MEWS_CREATE_STORE=false".to_owned()
                    );
                }
                // A join without a token starts any member of a cluster, and nothing else.
                None if read_switch(&environment, "MEWS_CREATE_STORE")? == Some(false) => {
                    join_args::join_in_dir(args, Box::default())?
                }
                None => Invocation::Quickstart(args),
            }
        }
        DaemonCommand::Join(args) => args.check(&environment, default_dir)?,
        DaemonCommand::Serve(ServeArgs { config, adopt_data }) => Invocation::Serve {
            config,
            adopt_data,
            join: join_args::read_environment(&environment)?,
        },
        DaemonCommand::Check(CheckArgs { config }) => Invocation::Check { config },
        DaemonCommand::Export(args) => Invocation::Export(args.check(default_dir)?),
        DaemonCommand::InitDisk(InitDiskArgs { dir, force }) => Invocation::InitDisk { dir, force },
        DaemonCommand::Reference(ReferenceArgs {}) => Invocation::Print(config::format_reference()),
        DaemonCommand::Restore(RestoreArgs { from, config, dir, encryption_key_file, force }) => {
            let store = RestoreTarget::from_options(config, dir, default_dir)?;
            Invocation::Restore { from, store, encryption_key_file, force }
        }
        DaemonCommand::Salvage(SalvageArgs { config, dir }) => {
            Invocation::Salvage(RestoreTarget::from_options(config, dir, default_dir)?)
        }
    })
}

/// A variable that is `true` or `false`. An empty one counts as unset.
pub(crate) fn read_switch(
    environment: impl Fn(&str) -> Option<String>,
    name: &str,
) -> Result<Option<bool>, String> {
    match environment(name).as_deref() {
        None | Some("") => Ok(None),
        Some(text) => text.parse().map(Some).map_err(|_| format!("{name} must be true or false")),
    }
}

impl Quickstart {
    /// The default arguments, with this directory.
    pub(crate) fn with_dir(dir: String) -> Self {
        Self { dir, ..Self::from_args(&["quickstart"], &[]).expect("no option is required") }
    }

    pub fn s3_address(&self) -> SocketAddr {
        self.s3_addr.unwrap_or_else(|| localhost_address(3900))
    }

    pub fn admin_address(&self) -> SocketAddr {
        self.admin_addr.unwrap_or_else(|| localhost_address(3903))
    }

    pub fn rpc_address(&self) -> SocketAddr {
        self.rpc_addr.unwrap_or_else(|| localhost_address(3901))
    }

    pub fn web_address(&self) -> SocketAddr {
        self.web_addr.unwrap_or_else(|| localhost_address(3902))
    }

    /// Takes the key and the buckets from the environment if the command line has none, as in
    /// containers. Then checks everything.
    pub(crate) fn apply_environment(
        mut self,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        // An empty variable counts as unset, because Compose files pass unset variables as empty.
        let variable = |name| environment(name).filter(|value| !value.is_empty());
        self.check_addresses()?;
        let mut names = ["--access-key", "--secret-key", "--bucket"];
        if self.access_key.is_none() && self.secret_key.is_none() {
            self.access_key = variable("MEWS_ACCESS_KEY");
            self.secret_key = variable("MEWS_SECRET_KEY");
            names[0] = "MEWS_ACCESS_KEY";
            names[1] = "MEWS_SECRET_KEY";
        }
        if self.bucket.is_empty() {
            let buckets = variable("MEWS_BUCKETS").unwrap_or_default();
            let buckets = buckets.split([',', ' ']).filter(|name| !name.is_empty());
            self.bucket = buckets.map(str::to_owned).collect();
            names[2] = "MEWS_BUCKETS";
        }
        for bucket in self.buckets() {
            let wrong = |error| format!("{} {}: {error}", names[2], bucket.name);
            name::check(&bucket.name).map_err(wrong)?;
        }
        match (&self.access_key, &self.secret_key) {
            (None, None) => {}
            (Some(id), Some(secret)) => key::check_credentials(id, secret)?,
            (Some(_), None) => return Err(format!("{} requires {}", names[0], names[1])),
            (None, Some(_)) => return Err(format!("{} requires {}", names[1], names[0])),
        }
        Ok(self)
    }

    /// The buckets to create if missing.
    pub fn buckets(&self) -> Vec<WantedBucket> {
        let parse = |text: &String| match text.strip_suffix(":public") {
            Some(name) => WantedBucket { name: name.to_owned(), public: true },
            None => WantedBucket { name: text.clone(), public: false },
        };
        self.bucket.iter().map(parse).collect()
    }

    /// The listen addresses must differ.
    fn check_addresses(&self) -> Result<(), String> {
        let all = [
            ("--s3-addr", self.s3_address()),
            ("--rpc-addr", self.rpc_address()),
            ("--web-addr", self.web_address()),
            ("--admin-addr", self.admin_address()),
        ];
        list_address_conflicts(&all).next().map_or(Ok(()), Err)
    }
}
