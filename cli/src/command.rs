//! The commands of the program: the single source of `--help`, the manual and completions.

use argh::{ArgsInfo, FromArgs};

use crate::{
    admin::{self, Client, Done, Failure},
    bench, doctor, import, manual, metrics,
};

/// Manage a Mews cluster: buckets, access keys, nodes and their layout.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    example = "Show the cluster that `mewsd quickstart` started in this directory:\n  {command_name} status",
    example = "Create a read-only key for the bucket `default`:\n  {command_name} key create reader\n  {command_name} bucket allow default --key reader --read",
    example = "Run a load test:\n  {command_name} bench put --size 1KiB --connections 64",
    note = "The options --admin, --token, --dir and --json are accepted in any position.",
    error_code(0, "Success."),
    error_code(1, "Failure."),
    error_code(2, "Usage error, or a missing confirmation.")
)]
pub struct TopLevel {
    /// print version
    #[argh(switch)]
    pub version: bool,
    /// URL of the Admin API (default: MEWS_ADMIN_URL, the daemon of --dir, or http://127.0.0.1:3903)
    #[argh(option)]
    pub admin: Option<String>,
    /// admin token (default: MEWS_ADMIN_TOKEN, or the token in --dir)
    #[argh(option)]
    pub token: Option<String>,
    /// data directory of `mewsd quickstart` (default ./mews-data, then /var/lib/mews)
    #[argh(option)]
    pub dir: Option<String>,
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
    Status(admin::cluster::Status),
    Health(admin::cluster::Health),
    Stats(admin::cluster::Stats),
    Console(admin::console::Console),
    Node(admin::node::Node),
    Layout(admin::layout::Layout),
    Bucket(admin::bucket::Bucket),
    Key(admin::key::Key),
    Token(admin::token::Token),
    Repair(admin::repair::Repair),
    Worker(admin::worker::Worker),
    Block(admin::block::Block),
    Meta(admin::meta::Meta),
    Encryption(admin::encryption::Encryption),
    Apply(admin::apply::Apply),
    Import(import::Import),
    JsonApi(admin::json_api::JsonApi),
    Metrics(metrics::Metrics),
    Completions(manual::Completions),
    Man(manual::Man),
    Bench(bench::Args),
    Doctor(doctor::Args),
}

/// Executes a command.
pub fn run(command: Command, target: admin::Target) -> Result<Done, Failure> {
    let client = || Client::new(target);
    match command {
        Command::Status(_) => admin::cluster::status(&client()?),
        Command::Health(args) => admin::cluster::health(&client()?, &args),
        Command::Stats(_) => admin::cluster::stats(&client()?),
        Command::Console(_) => admin::console::console(&client()?),
        Command::Node(args) => admin::node::node(&client()?, args),
        Command::Layout(args) => admin::layout::layout(&client()?, args),
        Command::Bucket(args) => admin::bucket::bucket(&client()?, args),
        Command::Key(args) => admin::key::key(&client()?, args),
        Command::Token(args) => admin::token::token(&client()?, args),
        Command::Repair(args) => admin::repair::repair(&client()?, &args),
        Command::Worker(args) => admin::worker::worker(&client()?, args),
        Command::Block(args) => admin::block::block(&client()?, args),
        Command::Meta(args) => admin::meta::meta(&client()?, args),
        Command::Encryption(args) => admin::encryption::encryption(&client()?, args),
        Command::Apply(args) => admin::apply::apply(&client()?, &args),
        Command::Import(args) => import::import(client()?, args),
        Command::JsonApi(args) => admin::json_api::json_api(&client()?, &args),
        Command::Metrics(args) => Ok(Done::text(metrics::text(&args))),
        Command::Completions(args) => Ok(Done::text(manual::script(&args))),
        Command::Man(args) => manual::man(&args).map(Done::text).map_err(Failure::Failed),
        Command::Bench(args) => printed(bench::run(args)),
        Command::Doctor(args) => printed(doctor::run(args)),
    }
}

/// The result of a command that has already printed its report row by row.
fn printed(result: Result<(), bench::Failure>) -> Result<Done, Failure> {
    result.map(|()| Done::text(String::new())).map_err(Failure::from)
}
