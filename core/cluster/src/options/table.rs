//! The table of all options, flags and variables of a daemon. A test in `mews-daemon` keeps it
//! complete.

use mews_base::span;

use crate::view::Config;
use Scope::{Machine, Store};
use Sharing::{ByCluster, Copied, Named, NamedIfSet, Private};

/// What an option governs. In both cases, a file has an effect only on its own node.
#[derive(Clone, Copy, Debug)]
pub enum Scope {
    /// Nodes may differ.
    Machine,
    /// Clients must find it the same at each node.
    Store(Sharing),
}

/// The value of an option as other nodes learn it, which is never a secret. `None` if it is not
/// set.
pub type ReadValue = fn(&Config) -> Option<String>;

/// How the nodes come to agree on an option of the store.
#[derive(Clone, Copy, Debug)]
pub enum Sharing {
    /// A join copies it, and nodes compare it.
    Copied(ValueType, ReadValue),
    /// A join only names it, because it needs secrets, programs or ports. Nodes compare it.
    Named(ReadValue),
    /// The same, but a node may do without it.
    NamedIfSet(ReadValue),
    /// It belongs to a named option of its table, and never leaves the node.
    Private,
    /// The cluster stores it, or a join brings it as a secret.
    ByCluster,
}

/// The type of a value in TOML.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    Boolean,
    Integer,
    Text,
}

pub const OPTIONS: &[(&str, Scope)] = &[
    ("max_retention_days", Store(Copied(ValueType::Integer, read_retention_limit))),
    ("allow_public_access", Store(Copied(ValueType::Boolean, read_public_access))),
    ("abort_idle_uploads_after", Store(Copied(ValueType::Text, read_upload_idle_limit))),
    ("[s3_api] s3_region", Store(Copied(ValueType::Text, read_region))),
    ("[s3_api] s3_region_strict", Store(Copied(ValueType::Boolean, read_region_strictness))),
    ("[s3_api] s3_signature_v2", Store(Copied(ValueType::Boolean, read_signature_v2))),
    ("alert_command", Store(Named(read_alert_command))),
    ("trusted_proxies", Store(NamedIfSet(read_trusted_proxies))),
    ("[[webhook]] name", Store(Named(read_webhook_names))),
    ("[[webhook]] url", Store(NamedIfSet(read_webhook_hosts))),
    ("[[webhook]] token", Store(Private)),
    ("[tls.acme] directory", Store(NamedIfSet(read_authority_host))),
    ("[tls.acme] domains", Store(NamedIfSet(read_certificate_domains))),
    ("[tls.acme] email", Store(Private)),
    ("[tls.acme] external_account_id", Store(Private)),
    ("[tls.acme] external_account_key", Store(Private)),
    ("replication_factor", Store(ByCluster)),
    ("rpc_secret", Store(ByCluster)),
    ("encryption_key", Store(ByCluster)),
    // Disks and memory. Nodes read each other's blocks at any size and compression.
    ("metadata_dir", Machine),
    ("data_dir", Machine),
    ("[data_dir] path", Machine),
    ("[data_dir] capacity", Machine),
    ("[data_dir] read_only", Machine),
    ("metadata_fsync", Machine),
    ("data_fsync", Machine),
    ("metadata_auto_snapshot_interval", Machine),
    ("metadata_snapshots_dir", Machine),
    ("adopt_data_of", Machine),
    ("block_size", Machine),
    ("block_cache_size", Machine),
    ("compression_level", Machine),
    ("memory_limit", Machine),
    ("allow_world_readable_secrets", Machine),
    // For one node in an emergency. It is a problem of its own, and must not spread.
    ("consistency_mode", Machine),
    // How others reach this node.
    ("rpc_bind_addr", Machine),
    ("rpc_public_addr", Machine),
    ("bootstrap_peers", Machine),
    ("[s3_api] api_bind_addr", Machine),
    ("[s3_api] tls_bind_addr", Machine),
    ("[s3_api] root_domain", Machine),
    ("[s3_api] public_url", Machine),
    ("[tls] certificate_file", Machine),
    ("[tls] key_file", Machine),
    ("[tls] self_signed", Machine),
    // Its web server and its Admin API, which a node need not have.
    ("[s3_web] bind_addr", Machine),
    ("[s3_web] tls_bind_addr", Machine),
    ("[s3_web] root_domain", Machine),
    ("[s3_web] index", Machine),
    ("[s3_web] redirect_to_https", Machine),
    ("[s3_web] serve_stale", Machine),
    ("[admin] api_bind_addr", Machine),
    ("[admin] tls_bind_addr", Machine),
    ("[admin] admin_token", Machine),
    ("[admin] metrics_token", Machine),
    ("[admin] metrics_require_token", Machine),
    ("[admin] console", Machine),
    // Flags and variables that stand for no option above.
    ("--config", Machine),
    ("--dir", Machine),
    ("--s3-addr", Machine),
    ("--rpc-addr", Machine),
    ("--web-addr", Machine),
    ("--admin-addr", Machine),
    ("--prefer-config", Machine),
    ("--adopt-data", Machine),
    ("--no-serve", Machine),
    ("--name", Machine),
    ("--zone", Machine),
    ("--capacity", Machine),
    ("--address", Machine),
    ("--gateway", Machine),
    ("MEWS_CREATE_STORE", Machine),
    ("MEWS_JOIN", Machine),
    ("MEWS_NAME", Machine),
    ("MEWS_ZONE", Machine),
    ("MEWS_CAPACITY", Machine),
    ("MEWS_GATEWAY", Machine),
    ("MEWS_LOG", Machine),
    ("MEWS_LOG_FORMAT", Machine),
    ("--bucket", Store(ByCluster)),
    ("--access-key", Store(ByCluster)),
    ("--secret-key", Store(ByCluster)),
    ("MEWS_BUCKETS", Store(ByCluster)),
    ("MEWS_ACCESS_KEY", Store(ByCluster)),
    ("MEWS_SECRET_KEY", Store(ByCluster)),
    ("MINIO_ROOT_USER", Store(ByCluster)),
];

fn read_retention_limit(config: &Config) -> Option<String> {
    config.retention_days_max.map(|days| days.to_string())
}

fn read_public_access(config: &Config) -> Option<String> {
    Some(config.allow_public_access.to_string())
}

fn read_upload_idle_limit(config: &Config) -> Option<String> {
    Some(config.upload_idle_max.map_or_else(|| "never".to_owned(), span::format_duration))
}

fn read_region(config: &Config) -> Option<String> {
    Some(config.region.clone())
}

fn read_region_strictness(config: &Config) -> Option<String> {
    Some(config.region_strict.to_string())
}

fn read_signature_v2(config: &Config) -> Option<String> {
    Some(config.signature_v2.to_string())
}

/// Its arguments may be secrets, and its path may differ between machines.
fn read_alert_command(config: &Config) -> Option<String> {
    (!config.alert_command.is_empty()).then(|| "set".to_owned())
}

/// The addresses may differ between machines.
fn read_trusted_proxies(config: &Config) -> Option<String> {
    config.trusted_proxies.as_ref().map(|_| "set".to_owned())
}

fn read_webhook_names(config: &Config) -> Option<String> {
    join_sorted(&config.webhooks)
}

fn read_webhook_hosts(config: &Config) -> Option<String> {
    join_sorted(&config.webhook_hosts)
}

/// The rest of the URL may be a secret.
fn read_authority_host(config: &Config) -> Option<String> {
    let authority = config.acme.as_ref()?.directory.split(['/', '?', '#']).nth(2)?;
    authority.rsplit('@').next().map(str::to_owned)
}

fn read_certificate_domains(config: &Config) -> Option<String> {
    join_sorted(&config.acme.as_ref()?.domains)
}

fn join_sorted(names: &[String]) -> Option<String> {
    let mut names = names.to_vec();
    names.sort_unstable();
    (!names.is_empty()).then(|| names.join(", "))
}
