//! The arguments of `mews bucket`.

use std::time::Duration;

use argh::{ArgsInfo, FromArgs};

use crate::admin::value::parse_duration;

/// Manage buckets and their permissions, aliases, quotas and websites.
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

/// Show a bucket's usage, permissions, aliases and settings.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "info")]
pub struct BucketInfo {
    /// bucket name or ID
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
    /// ID or name of a key to grant read and write access; can be repeated
    #[argh(option)]
    pub key: Vec<String>,
}

/// Delete a bucket. The bucket must be empty unless you pass --force.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "delete")]
pub struct BucketDelete {
    /// global name or ID of the bucket
    #[argh(positional)]
    pub bucket: String,
    /// delete all objects and their versions first; refused if any is protected by object lock
    #[argh(switch)]
    pub force: bool,
    /// skip the confirmation
    #[argh(switch)]
    pub yes: bool,
}

/// Add an alias to a bucket, either globally or for a single key.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "alias",
    example = "  {command_name} photos pictures\n  {command_name} photos mine --local phone"
)]
pub struct BucketAlias {
    /// bucket name or ID
    #[argh(positional)]
    pub bucket: String,
    /// new alias
    #[argh(positional)]
    pub name: String,
    /// create a local alias, visible only to this key
    #[argh(option, arg_name = "key")]
    pub local: Option<String>,
}

/// Remove an alias from a bucket. A bucket's last alias cannot be removed.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "unalias")]
pub struct BucketUnalias {
    /// alias to remove, in full
    #[argh(positional, arg_name = "bucket")]
    pub name: String,
    /// remove a local alias of this key
    #[argh(option, arg_name = "key")]
    pub local: Option<String>,
}

/// Grant a key permissions on a bucket.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "allow", example = "  {command_name} photos --key phone --read --write")]
pub struct BucketAllow {
    /// bucket name or ID
    #[argh(positional)]
    pub bucket: String,
    /// key ID or name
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
    /// apply only to objects under this prefix, such as reports/
    #[argh(option)]
    pub prefix: Option<String>,
}

/// Revoke a key's permissions on a bucket.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "deny", example = "  {command_name} photos --key phone --write")]
pub struct BucketDeny {
    /// bucket name or ID
    #[argh(positional)]
    pub bucket: String,
    /// key ID or name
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
    /// apply only to objects under this prefix, such as reports/
    #[argh(option)]
    pub prefix: Option<String>,
}

/// Configure website hosting for a bucket. Routing rules and any settings you omit are left
/// unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "website",
    example = "  {command_name} blog --allow --error 404.html\n  {command_name} blog --deny"
)]
pub struct BucketWebsite {
    /// bucket name or ID
    #[argh(positional)]
    pub bucket: String,
    /// enable website hosting
    #[argh(switch)]
    pub allow: bool,
    /// disable website hosting, delete its settings, and print the command that restores them
    #[argh(switch)]
    pub deny: bool,
    /// index document (default: unchanged, or `index` from the configuration file)
    #[argh(option, short = 'i', arg_name = "object")]
    pub index: Option<String>,
    /// error document, or none
    #[argh(option, short = 'e', arg_name = "object")]
    pub error: Option<String>,
}

/// Show a bucket's CORS rules, or allow or remove an origin. Other rules are left unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "cors",
    example = "  {command_name} photos --allow https://app.example.org",
    note = "CORS does not grant access: requests must still be signed unless the object is \
            public."
)]
pub struct BucketCors {
    /// bucket name or ID
    #[argh(positional)]
    pub bucket: String,
    /// allow scripts from this origin to use all methods and headers; give the site's address as
    /// the browser shows it, or '*' for any site
    #[argh(option, arg_name = "origin")]
    pub allow: Option<String>,
    /// remove this origin from all rules
    #[argh(option, arg_name = "origin")]
    pub remove: Option<String>,
}

/// Show a bucket's lifecycle rules, or set or remove an expiration rule. Other rules are left
/// unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "expire",
    example = "  {command_name} media --prefix cache/ --days 30\n  {command_name} photos --all \
               --old-versions --days 90\n  {command_name} media --prefix cache/ --remove",
    note = "Expiration also applies to existing objects, so the command first counts those that \
            would be deleted and asks for confirmation."
)]
pub struct BucketExpire {
    /// full bucket name or ID
    #[argh(positional)]
    pub bucket: String,
    /// delete objects this many days after they were uploaded
    #[argh(option, arg_name = "number")]
    pub days: Option<String>,
    /// apply only to objects under this prefix, such as cache/
    #[argh(option)]
    pub prefix: Option<String>,
    /// apply to all objects in the bucket
    #[argh(switch)]
    pub all: bool,
    /// keep current objects and delete only old versions, counting the days from when they were
    /// replaced or deleted; also removes delete markers with no remaining versions
    #[argh(switch)]
    pub old_versions: bool,
    /// remove the rule that was set with the same --prefix or --all, and --old-versions
    #[argh(switch)]
    pub remove: bool,
    /// skip the confirmation
    #[argh(switch)]
    pub yes: bool,
}

/// Set a bucket's quotas. Quotas you omit are left unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "set-quotas",
    example = "  {command_name} photos --max-size 200G --max-objects none"
)]
pub struct BucketSetQuotas {
    /// bucket name or ID
    #[argh(positional)]
    pub bucket: String,
    /// maximum size: 500M, 10G, 1TiB, or none
    #[argh(option, arg_name = "size")]
    pub max_size: Option<String>,
    /// maximum number of objects, or none
    #[argh(option, arg_name = "number")]
    pub max_objects: Option<String>,
}

/// Enable or suspend versioning, which keeps overwritten and deleted objects as older versions.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "versioning",
    example = "  {command_name} photos --enable\n  {command_name} photos --suspend"
)]
pub struct BucketVersioning {
    /// bucket name or ID
    #[argh(positional)]
    pub bucket: String,
    /// keep the previous version whenever an object is overwritten or deleted
    #[argh(switch)]
    pub enable: bool,
    /// stop creating versions; existing versions are kept
    #[argh(switch)]
    pub suspend: bool,
}

/// Configure public read access to a bucket's objects. Listing the bucket still requires a key.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "public",
    example = "  {command_name} photos --read --prefix shared/\n  {command_name} photos --off --all"
)]
pub struct BucketPublic {
    /// bucket name or ID
    #[argh(positional)]
    pub bucket: String,
    /// enable public read access
    #[argh(switch)]
    pub read: bool,
    /// limit public access to this prefix, replacing any set earlier; can be repeated
    #[argh(option)]
    pub prefix: Vec<String>,
    /// remove the public prefixes and show what remains public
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
    /// bucket name or ID
    #[argh(positional)]
    pub bucket: Vec<String>,
    /// abort only uploads at least this old: 12h, 1d (default), 2w
    #[argh(
        option,
        arg_name = "duration",
        default = "Duration::from_hours(24)",
        from_str_fn(parse_duration)
    )]
    pub older_than: Duration,
}

/// Show an object's versions and how they are stored.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "inspect-object")]
pub struct BucketInspect {
    /// bucket name or ID
    #[argh(positional)]
    pub bucket: String,
    /// object key
    #[argh(positional)]
    pub object: String,
}
