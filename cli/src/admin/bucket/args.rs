//! The arguments of `mews bucket`.

use std::time::Duration;

use argh::{ArgsInfo, FromArgs};

use crate::admin::value::parse_duration;

/// Manage buckets: permissions, aliases, quotas, websites.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "bucket",
    example = "  {command_name} create photos\n  {command_name} allow photos --key phone --read \
               --write\n  {command_name} set-quotas photos --max-size 200G"
)]
pub struct BucketArgs {
    #[argh(subcommand)]
    pub command: BucketCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
pub enum BucketCommand {
    List(BucketList),
    Info(BucketInfo),
    Create(BucketCreate),
    Delete(BucketDelete),
    Alias(BucketAlias),
    Unalias(BucketUnalias),
    Allow(BucketAllow),
    Deny(BucketDeny),
    Website(BucketWebsite),
    Cors(BucketCors),
    Expire(BucketExpire),
    SetQuotas(BucketSetQuotas),
    Public(BucketPublic),
    Versioning(BucketVersioning),
    CleanupIncompleteUploads(BucketCleanup),
    InspectObject(BucketInspect),
}

/// List buckets with their sizes.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "list")]
pub struct BucketList {}

/// Show a bucket: usage, permissions, aliases and settings.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "info")]
pub struct BucketInfo {
    /// bucket name or ID, or a unique prefix
    #[argh(positional)]
    pub bucket: String,
}

/// Create a bucket. Grant permissions with --key, or later with `mews bucket allow`.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "create", example = "  {command_name} photos --key phone")]
pub struct BucketCreate {
    /// bucket name: 3 to 63 lowercase letters, digits, hyphens and dots
    #[argh(positional)]
    pub name: String,
    /// let this key read and write objects: its ID or name; can be repeated
    #[argh(option)]
    pub key: Vec<String>,
}

/// Delete a bucket. Without --force, it must be empty.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "delete")]
pub struct BucketDelete {
    /// full bucket name, or bucket ID or a unique prefix of it
    #[argh(positional)]
    pub bucket: String,
    /// first delete all its objects and their versions; refused if object lock protects one
    #[argh(switch)]
    pub force: bool,
    /// skip the confirmation
    #[argh(switch)]
    pub yes: bool,
}

/// Add an alias to a bucket, global or for one key.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "alias",
    example = "  {command_name} photos pictures\n  {command_name} photos mine --local phone"
)]
pub struct BucketAlias {
    /// bucket name or ID, or a unique prefix
    #[argh(positional)]
    pub bucket: String,
    /// new alias
    #[argh(positional)]
    pub name: String,
    /// create a local alias for this key only
    #[argh(option, arg_name = "key")]
    pub local: Option<String>,
}

/// Remove an alias from a bucket. The last one cannot be removed.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "unalias")]
pub struct BucketUnalias {
    /// full alias
    #[argh(positional, arg_name = "bucket")]
    pub name: String,
    /// remove the local alias of this key
    #[argh(option, arg_name = "key")]
    pub local: Option<String>,
}

/// Grant a key permissions on a bucket.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "allow", example = "  {command_name} photos --key phone --read --write")]
pub struct BucketAllow {
    /// bucket name or ID, or a unique prefix
    #[argh(positional)]
    pub bucket: String,
    /// key ID or name, or a unique prefix
    #[argh(option)]
    pub key: String,
    /// permission to read and list objects
    #[argh(switch)]
    pub read: bool,
    /// permission to write and delete objects
    #[argh(switch)]
    pub write: bool,
    /// permission to configure and delete the bucket
    #[argh(switch)]
    pub owner: bool,
    /// only for objects whose keys begin like this, such as reports/
    #[argh(option)]
    pub prefix: Option<String>,
}

/// Revoke permissions of a key on a bucket.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "deny", example = "  {command_name} photos --key phone --write")]
pub struct BucketDeny {
    /// bucket name or ID, or a unique prefix
    #[argh(positional)]
    pub bucket: String,
    /// key ID or name, or a unique prefix
    #[argh(option)]
    pub key: String,
    /// permission to read and list objects
    #[argh(switch)]
    pub read: bool,
    /// permission to write and delete objects
    #[argh(switch)]
    pub write: bool,
    /// permission to configure and delete the bucket
    #[argh(switch)]
    pub owner: bool,
    /// only for objects whose keys begin like this, such as reports/
    #[argh(option)]
    pub prefix: Option<String>,
}

/// Configure website hosting for a bucket. Omitted settings and routing rules are unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "website",
    example = "  {command_name} blog --allow --error 404.html\n  {command_name} blog --deny"
)]
pub struct BucketWebsite {
    /// bucket name or ID, or a unique prefix
    #[argh(positional)]
    pub bucket: String,
    /// enable website hosting
    #[argh(switch)]
    pub allow: bool,
    /// disable website hosting
    #[argh(switch)]
    pub deny: bool,
    /// index document (default: unchanged, or `index` from the configuration file)
    #[argh(option, short = 'i', arg_name = "object")]
    pub index: Option<String>,
    /// error document, or none
    #[argh(option, short = 'e', arg_name = "object")]
    pub error: Option<String>,
}

/// Show the CORS rules of a bucket, or allow or remove an origin. Other rules are unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "cors",
    example = "  {command_name} photos --allow https://app.example.org",
    note = "CORS grants no access: each request still needs a signature, or a public object."
)]
pub struct BucketCors {
    /// bucket name or ID, or a unique prefix
    #[argh(positional)]
    pub bucket: String,
    /// let the scripts of a site use all methods and headers: its address as the browser shows it, or '*' for all sites
    #[argh(option, arg_name = "origin")]
    pub allow: Option<String>,
    /// remove this origin from all rules
    #[argh(option, arg_name = "origin")]
    pub remove: Option<String>,
}

/// Show the lifecycle rules of a bucket, or set or remove an expiry. Other rules are unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "expire",
    example = "  {command_name} media --prefix cache/ --days 30\n  {command_name} photos --all \
               --old-versions --days 90\n  {command_name} media --prefix cache/ --remove",
    note = "An expiry also deletes existing objects. The command counts them first, and asks."
)]
pub struct BucketExpire {
    /// full bucket name or ID
    #[argh(positional)]
    pub bucket: String,
    /// delete objects this many days after their upload
    #[argh(option, arg_name = "number")]
    pub days: Option<String>,
    /// only objects whose keys begin like this, such as cache/
    #[argh(option)]
    pub prefix: Option<String>,
    /// all objects of the bucket
    #[argh(switch)]
    pub all: bool,
    /// spare current objects: delete only old versions, counting the days from their replacement or deletion, and delete markers that have no version left
    #[argh(switch)]
    pub old_versions: bool,
    /// remove the expiry that was set with the same --prefix or --all, and --old-versions
    #[argh(switch)]
    pub remove: bool,
    /// skip the confirmation
    #[argh(switch)]
    pub yes: bool,
}

/// Set the quotas of a bucket. Omitted quotas are unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "set-quotas",
    example = "  {command_name} photos --max-size 200G --max-objects none"
)]
pub struct BucketSetQuotas {
    /// bucket name or ID, or a unique prefix
    #[argh(positional)]
    pub bucket: String,
    /// maximum size: 500M, 10G, 1TiB, or none
    #[argh(option, arg_name = "size")]
    pub max_size: Option<String>,
    /// maximum number of objects, or none
    #[argh(option, arg_name = "number")]
    pub max_objects: Option<String>,
}

/// Enable or suspend versioning: whether overwritten and deleted objects are kept as older versions.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "versioning",
    example = "  {command_name} photos --enable\n  {command_name} photos --suspend"
)]
pub struct BucketVersioning {
    /// bucket name or ID, or a unique prefix
    #[argh(positional)]
    pub bucket: String,
    /// keep a version of each object that is overwritten or deleted
    #[argh(switch)]
    pub enable: bool,
    /// keep no further versions. Existing ones stay
    #[argh(switch)]
    pub suspend: bool,
}

/// Configure public read access to the objects of a bucket. Listing still needs a key.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "public",
    example = "  {command_name} photos --read --prefix shared/\n  {command_name} photos --off --all"
)]
pub struct BucketPublic {
    /// bucket name or ID, or a unique prefix
    #[argh(positional)]
    pub bucket: String,
    /// enable public read access
    #[argh(switch)]
    pub read: bool,
    /// limit public access to this prefix; replaces earlier prefixes; can be repeated
    #[argh(option)]
    pub prefix: Vec<String>,
    /// remove the public prefixes, and show what stays public
    #[argh(switch)]
    pub off: bool,
    /// with --off: also remove the website and public policy statements, and ignore ACLs
    #[argh(switch)]
    pub all: bool,
}

/// Abort incomplete multipart uploads.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "cleanup-incomplete-uploads")]
pub struct BucketCleanup {
    /// bucket name or ID, or a unique prefix
    #[argh(positional)]
    pub bucket: Vec<String>,
    /// minimum age: 12h, 1d (default), 2w
    #[argh(
        option,
        arg_name = "duration",
        default = "Duration::from_secs(86_400)",
        from_str_fn(parse_duration)
    )]
    pub older_than: Duration,
}

/// Show the versions of an object, and how they are stored.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "inspect-object")]
pub struct BucketInspect {
    /// bucket name or ID, or a unique prefix
    #[argh(positional)]
    pub bucket: String,
    /// object key
    #[argh(positional)]
    pub object: String,
}
