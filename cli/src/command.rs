//! The commands of the program: the single source of `--help`, the manual and completions.

use argh::{ArgsInfo, FromArgs};

use crate::{
    admin::{
        self, Client, Output, apply, block, layout, meta, repair, run_with_node_names, worker,
    },
    backup, bench, doctor,
    failure::Failure,
    import, manual, metrics, restore,
};

/// Manage a Mews cluster: buckets, access keys, nodes and backups.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    example = "Show the cluster that `mewsd quickstart` started in this directory:\n  \
               {command_name} status",
    example = "Create a read-only key for the bucket `default`:\n  {command_name} key create \
               reader\n  {command_name} bucket allow default --key reader --read",
    example = "Replace a broken machine:\n  {command_name} node replace office",
    note = "The options --admin, --token, --dir, --config and --json are accepted in any position. \
            `ls` is an alias for `list`, and `rm` for `delete` or `remove`.",
    error_code(0, "Success."),
    error_code(1, "Failure."),
    error_code(2, "Usage error, or a missing confirmation.")
)]
pub struct TopLevel {
    /// print version
    #[argh(switch, short = 'V')]
    pub version: bool,
    /// URL of the Admin API, or :PORT on this machine (default: taken from --config, MEWS_ADMIN_URL
    /// or --dir; http://127.0.0.1:3903 if only a token is given)
    #[argh(option)]
    pub admin: Option<String>,
    /// admin token (default: MEWS_ADMIN_TOKEN, or the token from --dir or --config)
    #[argh(option)]
    pub token: Option<String>,
    /// data directory of `mewsd quickstart` (default: ./mews-data, then /var/lib/mews); takes
    /// precedence if both MEWS_ADMIN_URL and MEWS_ADMIN_TOKEN are set
    #[argh(option)]
    pub dir: Option<String>,
    /// configuration file of a node on this machine; an alternative to --dir
    #[argh(option, arg_name = "file")]
    pub config: Option<String>,
    /// output JSON
    #[argh(switch)]
    pub json: bool,
    #[argh(subcommand)]
    pub command: Option<Command>,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
#[allow(clippy::large_enum_variant, reason = "there is one of it in the life of a process")]
pub enum Command {
    Status(admin::cluster::StatusArgs),
    Fix(admin::fix::FixArgs),
    Settings(admin::settings::SettingsArgs),
    Health(admin::cluster::HealthArgs),
    Alert(admin::alert::AlertArgs),
    Lost(admin::lost::LostArgs),
    Stats(admin::cluster::StatsArgs),
    History(admin::history::HistoryArgs),
    Trace(admin::trace::TraceArgs),
    Undo(admin::undo::UndoArgs),
    Console(admin::console::ConsoleArgs),
    Node(admin::node::NodeArgs),
    Disk(admin::disk::DiskArgs),
    Layout(layout::LayoutArgs),
    Bucket(admin::bucket::BucketArgs),
    Key(admin::key::KeyArgs),
    Token(admin::token::TokenArgs),
    Repair(repair::RepairArgs),
    Worker(worker::WorkerArgs),
    Block(block::BlockArgs),
    Kept(admin::kept::KeptArgs),
    Meta(meta::MetaArgs),
    Encryption(admin::encryption::EncryptionArgs),
    Tls(admin::tls::TlsArgs),
    Apply(apply::ApplyArgs),
    Backup(backup::BackupArgs),
    Restore(restore::RestoreArgs),
    Import(import::ImportArgs),
    JsonApi(admin::json_api::JsonApiArgs),
    Metrics(metrics::MetricsArgs),
    Completions(manual::CompletionsArgs),
    Man(manual::ManArgs),
    Bench(bench::BenchArgs),
    Doctor(doctor::DoctorArgs),
}

/// Executes a command.
pub fn run_command(
    command: Command,
    options: admin::AdminOptions,
    as_json: bool,
) -> Result<Output, Failure> {
    let dir = options.dir.clone();
    let client = || Client::new(options);
    match command {
        Command::Status(args) => admin::cluster::run_status(&client()?, &args, as_json),
        Command::Fix(args) => admin::fix::run_fix(&client()?, &args, as_json),
        Command::Settings(args) => {
            run_with_node_names(&client()?, admin::settings::run_settings, &args)
        }
        Command::Health(args) => {
            let output = admin::cluster::run_health(&client()?, &args)?;
            // The JSON has the reason, except for the warnings of `--strict`.
            Ok(if as_json && !args.strict { output.without_reason() } else { output })
        }
        Command::Alert(args) => run_with_node_names(&client()?, admin::alert::run_alert, args),
        Command::Lost(_) => admin::lost::run_lost(client()?, as_json),
        Command::Stats(_) => admin::cluster::run_stats(&client()?),
        Command::History(args) => admin::history::run_history(&client()?, args),
        Command::Trace(args) => admin::trace::run_trace(client()?, args, as_json),
        Command::Undo(args) => admin::undo::run_undo(&client()?, args, as_json),
        Command::Console(_) => admin::console::run_console(&client()?),
        Command::Node(args) => admin::node::run_node(&client()?, args),
        Command::Disk(args) => admin::disk::run_disk(&client()?, args),
        Command::Layout(args) => run_with_node_names(&client()?, layout::run_layout, args),
        Command::Bucket(args) => admin::bucket::run_bucket(&client()?, args),
        Command::Key(args) => admin::key::run_key(&client()?, args),
        Command::Token(args) => admin::token::run_token(&client()?, args),
        Command::Repair(args) => run_with_node_names(&client()?, repair::run_repair, &args),
        Command::Worker(args) => run_with_node_names(&client()?, worker::run_worker, args),
        Command::Block(args) => run_with_node_names(&client()?, block::run_block, args),
        Command::Kept(args) => admin::kept::run_kept(&client()?, args),
        Command::Meta(args) => run_with_node_names(&client()?, meta::run_meta, args),
        Command::Encryption(args) => admin::encryption::run_encryption(&client()?, args),
        Command::Tls(args) => admin::tls::run_tls(&client()?, args),
        Command::Apply(args) => run_with_node_names(&client()?, apply::run_apply, &args),
        Command::Backup(args) => backup::run_backup(client, args, as_json),
        Command::Restore(args) => restore::run_restore(client()?, args),
        Command::Import(args) => import::run_import(client()?, args),
        Command::JsonApi(args) => admin::json_api::run_json_api(&client()?, &args),
        Command::Metrics(args) => Ok(Output::text(metrics::run_metrics(&args))),
        Command::Completions(args) => Ok(Output::text(manual::completion_script(&args))),
        Command::Man(args) => manual::run_man(&args).map(Output::text).map_err(Failure::Failed),
        Command::Bench(args) => to_empty_output(bench::run(args, dir)),
        Command::Doctor(args) => to_empty_output(doctor::run(args, dir.as_deref())),
    }
}

/// The result of a command that has already printed its report row by row.
fn to_empty_output(result: Result<(), Failure>) -> Result<Output, Failure> {
    result.map(|()| Output::text(String::new()))
}
