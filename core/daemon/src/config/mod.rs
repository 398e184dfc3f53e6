//! Parses the configuration file. Returns the daemon's setup, or all errors.
//!
//! Pure: the caller reads the file, the environment and the files with secrets.

mod add_dir;
mod copy;
mod data_dirs;
mod environment;
mod folder;
mod keys;
mod node_secrets;
mod placeholders;
pub mod reader;
mod reference;
#[cfg(test)]
mod scope_tests;
mod secrets;
#[cfg(test)]
mod tests;
mod tls;
mod unknown_keys;
mod webhooks;

use core::{net::SocketAddr, time::Duration};
use std::fmt;

pub use add_dir::{MeasuredDir, add_data_dir, round_capacity};
pub use copy::{CompletedFile, complete_file, list_uncopied};
pub use environment::apply_environment;
use ipnet::IpNet;
use keys::{ADMIN, S3_API, S3_WEB, TOP_LEVEL};
use mews_base::{id::NodeId, span};
use mews_cluster::{
    node::{Api, Contact},
    placement::layout::REPLICATION_MAX,
    view::{Config, Consistency, WebConfig},
};
use mews_domain::{policy::parse_network, website};
use mews_http::host;
use mews_store::block::{encoding::BLOCK_MAX, files::DataFsync};
use node_secrets::{NodeSecrets, disable_placeholder, read_node_secrets};
pub use reader::ConfigError;
use reader::{ConfigReader, Located, Table};
pub use reference::format_reference;
pub use secrets::SecretFile;
use secrets::SecretReader;

use crate::{
    folder::LastStart,
    setup::{Listen, Setup, list_address_conflicts},
};

/// The default address for connections from other nodes.
pub const DEFAULT_RPC_ADDRESS: &str = "[::]:3901";

/// The minimum block size. Smaller payloads are better stored in a row.
const BLOCK_MIN: u64 = 64 << 10;

/// The useful compression levels of zstd.
const ZSTD_LEVELS: (i64, i64) = (-99, 22);

/// The allowed intervals of snapshots. Each snapshot reads and writes the whole database.
const SNAPSHOT_INTERVAL_RANGE: (Duration, Duration) =
    (Duration::from_secs(10), Duration::from_hours(366 * 24));

/// The allowed times until idle uploads are aborted. The parts of a live upload may be an hour
/// apart.
const UPLOAD_IDLE_RANGE: (Duration, Duration) =
    (Duration::from_hours(1), Duration::from_hours(366 * 24));

/// The input of the configuration.
pub struct ConfigSource<'a> {
    /// For messages.
    pub path: &'a str,
    pub text: &'a str,
    /// Permission bits.
    pub mode: u32,
    /// Reads an environment variable.
    pub read_env: &'a dyn Fn(&str) -> Option<String>,
    /// Reads a file with a secret. Errors are those of the operating system.
    pub read_file: &'a dyn Fn(&str) -> Result<SecretFile, String>,
}

/// A valid configuration.
#[derive(Clone, Debug)]
pub struct ValidConfig {
    pub setup: Setup,
    /// Warnings about valid but risky settings.
    pub warnings: Vec<String>,
    /// Unexpanded variables such as `${TOKEN}`, and similar mistakes. A new store refuses to start
    /// with them. An existing one has run with them, and only warns.
    pub mistakes: Option<ConfigErrors>,
}

/// All errors of a configuration; never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigErrors {
    pub path: String,
    /// Missing keys first, then errors by line.
    pub list: Vec<ConfigError>,
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, ConfigError { line, text }) in self.list.iter().enumerate() {
            let end = if i == 0 { "" } else { "\n" };
            match line {
                Some(line) => write!(f, "{end}{}:{line}: {text}", self.path)?,
                None => write!(f, "{end}{}: {text}", self.path)?,
            }
        }
        Ok(())
    }
}

impl std::error::Error for ConfigErrors {}

/// Parses a configuration. Fails with all errors in it.
pub fn parse_config(source: &ConfigSource<'_>) -> Result<ValidConfig, ConfigErrors> {
    parse_folder_config(source, None)
}

/// The same for a file that may be in a node's directory. Without `metadata_dir`, it only changes
/// `base`, the setup of that directory.
pub fn parse_folder_config(
    source: &ConfigSource<'_>,
    base: Option<&Setup>,
) -> Result<ValidConfig, ConfigErrors> {
    let mut reader = ConfigReader::new(source.text);
    let setup = match reader.parse() {
        Some(file) => {
            let top = reader.check_table(&TOP_LEVEL, &file);
            let base = base.filter(|_| !top.has("metadata_dir"));
            read_setup(&mut reader, source, top, base).inspect(|it| check_ports(&mut reader, it))
        }
        None => None,
    };
    let mut list = reader.errors;
    match setup {
        Some(setup) if list.is_empty() => {
            reader.mistakes.sort();
            let mistakes = ConfigErrors { path: source.path.to_owned(), list: reader.mistakes };
            let mistakes = Some(mistakes).filter(|mistakes| !mistakes.list.is_empty());
            Ok(ValidConfig { warnings: collect_warnings(&setup), setup, mistakes })
        }
        Some(_) | None => {
            list.sort();
            list.dedup();
            Err(ConfigErrors { path: source.path.to_owned(), list })
        }
    }
}

/// Whether a file has a `metadata_dir`, and so needs no node's directory. `None` if it is not TOML.
pub fn is_complete(text: &str) -> Option<bool> {
    let mut reader = ConfigReader::new(text);
    let file = reader.parse()?;
    Some(reader.check_table(&TOP_LEVEL, &file).has("metadata_dir"))
}

/// The metadata directory and then the data directories that a file names, whatever its other
/// errors.
pub fn list_dirs(text: &str) -> Vec<String> {
    let mut reader = ConfigReader::new(text);
    let Some(file) = reader.parse() else { return Vec::new() };
    let top = reader.check_table(&TOP_LEVEL, &file);
    read_path(&mut reader, top, "metadata_dir")
        .into_iter()
        .chain(list_data_dirs(text, None))
        .collect()
}

/// The same without the metadata directory. An entry without a path stands for `own_data`.
pub fn list_data_dirs(text: &str, own_data: Option<&str>) -> Vec<String> {
    let mut reader = ConfigReader::new(text);
    let Some(file) = reader.parse() else { return Vec::new() };
    let top = reader.check_table(&TOP_LEVEL, &file);
    data_dirs::read_data_dirs(&mut reader, top, own_data).into_iter().map(|dir| dir.path).collect()
}

/// Returns `None` only if a required value is missing, which is then among the errors.
fn read_setup(
    reader: &mut ConfigReader<'_>,
    source: &ConfigSource<'_>,
    top: Table<'_, '_>,
    base: Option<&Setup>,
) -> Option<Setup> {
    let s3_api = reader.section(top, &S3_API);
    let admin = reader.section(top, &ADMIN);
    let s3_web = reader.section(top, &S3_WEB);
    let allowed =
        (source.read_env)(secrets::ALLOW_READABLE_ENV).is_some_and(|value| value == "true");
    let allow_readable = reader.bool(top, "allow_world_readable_secrets").unwrap_or(allowed);
    let secrets = SecretReader { source, allow_readable, has_config_file: true };
    let NodeSecrets { rpc_secret, encryption_keys, admin_token, metrics_token } =
        read_node_secrets(reader, &secrets, Some(top), admin);
    let is_required = admin.and_then(|table| reader.bool(table, "metrics_require_token"));
    // Metrics stay closed if their token is disabled.
    let metrics_require_token = is_required.unwrap_or(false)
        || metrics_token.as_deref().is_some_and(placeholders::is_placeholder);
    let admin_token = disable_placeholder(reader, "admin_token", admin_token);
    let metrics_token = disable_placeholder(reader, "metrics_token", metrics_token);
    let console = admin.and_then(|table| reader.bool(table, "console"));
    let rpc = reader.address(top, "rpc_bind_addr");
    let rpc = rpc.map_or_else(|| DEFAULT_RPC_ADDRESS.parse().ok(), |rpc| Some(rpc.value));
    let s3 = s3_api.and_then(|table| reader.address(table, "api_bind_addr"));
    let before = reader.errors.len();
    let web = s3_web.and_then(|table| reader.address(table, "bind_addr"));
    let sections = [(Api::S3, s3_api), (Api::Web, s3_web), (Api::Admin, admin)];
    let (tls, acme) = tls::read_tls(reader, top, &secrets, sections);
    let has_tls = tls.iter().flat_map(|tls| &tls.listen).any(|(api, _)| *api == Api::Web);
    let lacks_web = web.is_none() && !has_tls && base.is_none();
    if s3_web.is_some() && lacks_web && reader.errors.len() == before {
        reader.error("[s3_web] bind_addr is missing; set the listen address, IP:PORT");
    }
    let admin_address = admin.and_then(|table| reader.address(table, "api_bind_addr"));
    let words = [("batch", DataFsync::Batch), ("each", DataFsync::Each), ("off", DataFsync::Off)];
    let data_fsync = reader.choice(top, "data_fsync", &words).unwrap_or_default();
    let before = reader.errors.len();
    let meta = read_path(reader, top, "metadata_dir");
    let meta = meta.or_else(|| Some(base?.metadata_dir.clone()));
    if meta.is_none() && reader.errors.len() == before {
        reader.error("metadata_dir is missing; set the directory of the metadata database");
    }
    let own_data = base.and_then(|base| base.data_dirs.first()).map(|dir| dir.path.as_str());
    let data = match base {
        Some(base) if !top.has("data_dir") => base.data_dirs.clone(),
        Some(_) | None => data_dirs::read_data_dirs(reader, top, own_data),
    };
    let listen = |option, address: Option<Located<SocketAddr>>| {
        address.map(|Located { value, .. }| Listen { option, address: value, is_optional: false })
    };
    let s3 = listen("[s3_api] api_bind_addr", s3);
    let web = listen("[s3_web] bind_addr", web);
    let admin = listen("[admin] api_bind_addr", admin_address);
    let rpc = Listen { option: "rpc_bind_addr", address: rpc?, is_optional: false };
    let webhooks = webhooks::read_webhooks(reader, top, &secrets);
    let names = webhooks.iter().map(|webhook| webhook.name.clone()).collect();
    let hosts = webhooks.iter().map(|it| format!("{} for {}", it.url.authority, it.name)).collect();
    let snapshots_dir = read_path(reader, top, "metadata_snapshots_dir");
    let mut config = read_node_config(reader, top, s3_api, s3_web);
    config.has_snapshots_dir = snapshots_dir.is_some();
    // With both options, the operator has chosen the time and the place of automatic snapshots.
    config.tuning.daily_snapshot = config.snapshot_interval.is_none() || snapshots_dir.is_none();
    let mut setup = Setup {
        quickstart_dir: None,
        metadata_dir: meta.unwrap_or_default(),
        data_dirs: data,
        adopt_data: false,
        adopt_data_of: reader
            .read_value(top, "adopt_data_of", "a node ID of 64 hexadecimal digits", |id| {
                NodeId::from_hex(id.as_str()?)
            })
            .map(|id| id.value),
        memory_limit: environment::read_memory_limit(reader, source, Some(top)),
        snapshots_dir,
        data_fsync,
        s3,
        web,
        rpc,
        admin,
        tls,
        opens_rpc_on_invitation: false,
        join: None,
        rpc_public: read_rpc_public_addr(reader, top),
        bootstrap: read_bootstrap_peers(reader, top),
        rpc_secret,
        admin_token,
        metrics_token,
        metrics_require_token,
        webhooks,
        config: Config {
            encryption_keys,
            acme,
            webhooks: names,
            webhook_hosts: hosts,
            alert_command: webhooks::read_alert_command(reader, top),
            console: console.unwrap_or(true),
            ..config
        },
        quickstart: None,
        last_start: LastStart::default(),
    };
    if let Some(base) = base {
        folder::fill_defaults(&mut setup, base, top.has("rpc_bind_addr"));
    }
    environment::apply_public_address(reader, source, &mut setup);
    Some(setup)
}

/// Only websites and the S3 API can share an address, and only if host names tell them apart.
fn check_ports(reader: &mut ConfigReader<'_>, setup: &Setup) {
    let [plain, secure] = [false, true].map(|is_secure| setup.shares_port(is_secure));
    let all = [setup.s3, setup.web.filter(|_| !plain), Some(setup.rpc), setup.admin];
    let with_tls = setup.tls_apis().filter(|(api, _)| !secure || *api != Api::Web);
    let all = all.into_iter().flatten().chain(with_tls.map(|(_, listen)| listen));
    let all: Vec<_> = all.map(|listen| (listen.option, listen.address)).collect();
    list_address_conflicts(&all).for_each(|text| reader.error(text));
    let Config { root_domain, public_url, web, .. } = &setup.config;
    let advice = match root_domain {
        None if public_url.is_none() => "set public_url or root_domain in [s3_api]",
        Some(_) if *root_domain == web.root_domain => "give each its own root_domain",
        Some(_) | None => return,
    };
    if plain || secure {
        reader.error(format!(
            "[s3_api] and [s3_web] share a port, so host names must tell them apart; {advice}"
        ));
    }
}

/// The configuration of requests and background work.
fn read_node_config(
    reader: &mut ConfigReader<'_>,
    top: Table<'_, '_>,
    s3: Option<Table<'_, '_>>,
    web: Option<Table<'_, '_>>,
) -> Config {
    let defaults = Config::default();
    let modes = [
        ("consistent", Consistency::Consistent),
        ("degraded", Consistency::Degraded),
        ("dangerous", Consistency::Dangerous),
    ];
    let consistency =
        reader.choice(top, "consistency_mode", &modes).unwrap_or(defaults.consistency);
    let copies = reader.number(top, "replication_factor", 1, i64::from(REPLICATION_MAX));
    let copies = copies.and_then(|copies| u16::try_from(copies).ok());
    let region = s3.and_then(|table| reader.string(table, "s3_region")).map(|found| found.value);
    let public = reader.bool(top, "allow_public_access").unwrap_or(defaults.allow_public_access);
    if !public && web.is_some() {
        reader.error(
            "[s3_web] serves public websites, and allow_public_access is false; remove one of them",
        );
    }
    let strict = s3.and_then(|table| reader.bool(table, "s3_region_strict"));
    let version2 = s3.and_then(|table| reader.bool(table, "s3_signature_v2"));
    Config {
        region: region.unwrap_or(defaults.region),
        region_strict: strict.unwrap_or(defaults.region_strict),
        signature_v2: version2.unwrap_or(defaults.signature_v2),
        root_domain: s3
            .and_then(|table| read_root_domain(reader, table, "[s3_api]", "s3.example.org")),
        web: web.map_or_default(|table| read_web_config(reader, table)),
        public_url: s3.and_then(|table| read_public_url(reader, table)),
        block_size: read_block_size(reader, top).unwrap_or(defaults.block_size),
        block_cache_size: reader
            .size(top, "block_cache_size")
            .map_or(defaults.block_cache_size, |size| size.value),
        compression: read_compression(reader, top).unwrap_or(defaults.compression),
        consistency,
        replication_factor: copies.unwrap_or(defaults.replication_factor),
        metadata_fsync: reader.bool(top, "metadata_fsync").unwrap_or(defaults.metadata_fsync),
        snapshot_interval: reader.duration(
            top,
            "metadata_auto_snapshot_interval",
            SNAPSHOT_INTERVAL_RANGE,
        ),
        allow_public_access: public,
        retention_days_max: reader
            .number(top, "max_retention_days", 0, 36_500)
            .and_then(|days| days.try_into().ok()),
        trusted_proxies: read_trusted_proxies(reader, top),
        upload_idle_max: read_upload_idle_max(reader, top).unwrap_or(defaults.upload_idle_max),
        ..defaults
    }
}

/// The time after which idle uploads are aborted; `None` keeps them.
fn read_upload_idle_max(
    reader: &mut ConfigReader<'_>,
    top: Table<'_, '_>,
) -> Option<Option<Duration>> {
    let Located { line, value } = reader.string(top, "abort_idle_uploads_after")?;
    if value == "never" {
        return Some(None);
    }
    let (low, high) = UPLOAD_IDLE_RANGE;
    let time = span::parse(&value).filter(|time| (low..=high).contains(time));
    if time.is_none() {
        let low = span::format_duration(low);
        let high = span::format_duration(high);
        let expected = format!("a duration from {low} to {high}, such as \"7d\", or \"never\"");
        reader.error_at(line, format!("abort_idle_uploads_after must be {expected}"));
    }
    time.map(Some)
}

fn read_block_size(reader: &mut ConfigReader<'_>, top: Table<'_, '_>) -> Option<u32> {
    let Located { line, value } = reader.size(top, "block_size")?;
    if !(BLOCK_MIN..=u64::from(BLOCK_MAX)).contains(&value) {
        reader.error_at(line, format!("block_size must be from 64KiB to {}MiB", BLOCK_MAX >> 20));
        return None;
    }
    u32::try_from(value).ok()
}

/// The zstd level; `None` disables compression.
fn read_compression(reader: &mut ConfigReader<'_>, top: Table<'_, '_>) -> Option<Option<i32>> {
    let (low, high) = ZSTD_LEVELS;
    let expected = format!("a zstd level from {low} to {high}, or \"none\"");
    let Located { line, value } = reader.number_or_text(top, "compression_level", &expected)?;
    match value {
        Err(text) if text == "none" => return Some(None),
        Ok(level) if (low..=high).contains(&level) => return i32::try_from(level).ok().map(Some),
        Ok(_) | Err(_) => reader.error_at(line, format!("compression_level must be {expected}")),
    }
    None
}

fn read_web_config(reader: &mut ConfigReader<'_>, table: Table<'_, '_>) -> WebConfig {
    let defaults = WebConfig::default();
    let index = reader.string(table, "index").and_then(|Located { line, value }| {
        if !website::is_valid_index(&value) {
            let expected = "must be a file name without a slash, such as \"index.html\"";
            reader.error_at(line, format!("[s3_web] index {expected}, not \"{value}\""));
            return None;
        }
        Some(value)
    });
    WebConfig {
        root_domain: read_root_domain(reader, table, "[s3_web]", "web.example.org"),
        index: index.unwrap_or(defaults.index),
        serve_stale: reader.bool(table, "serve_stale").unwrap_or(defaults.serve_stale),
        redirect_to_https: reader.bool(table, "redirect_to_https").unwrap_or_default(),
    }
}

fn read_public_url(reader: &mut ConfigReader<'_>, table: Table<'_, '_>) -> Option<String> {
    let Located { line, value } = reader.string(table, "public_url")?;
    let url = value.trim_end_matches('/');
    if host::parse_authority(url).is_none() {
        let example = "a URL without a path, such as \"https://s3.example.org\"";
        reader.error_at(line, format!("[s3_api] public_url must be {example}, not \"{value}\""));
        return None;
    }
    Some(url.to_owned())
}

/// Removes the leading dot that Garage's configuration files have.
fn read_root_domain(
    reader: &mut ConfigReader<'_>,
    table: Table<'_, '_>,
    section: &str,
    example: &str,
) -> Option<String> {
    let Located { line, value } = reader.string(table, "root_domain")?;
    let domain = value.trim_prefix('.').to_ascii_lowercase();
    let letter = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.');
    if domain.is_empty() || domain.ends_with('.') || !domain.bytes().all(letter) {
        let expected = format!("must be a domain such as \"{example}\"");
        reader.error_at(line, format!("{section} root_domain {expected}, not \"{value}\""));
        return None;
    }
    Some(domain)
}

/// A path without a trailing slash.
fn read_path(reader: &mut ConfigReader<'_>, table: Table<'_, '_>, key: &str) -> Option<String> {
    reader.string(table, key).map(|found| trim_slashes(&found.value))
}

fn trim_slashes(path: &str) -> String {
    match path.trim_end_matches('/') {
        "" if !path.is_empty() => "/".to_owned(),
        trimmed => trimmed.to_owned(),
    }
}

fn read_rpc_public_addr(reader: &mut ConfigReader<'_>, top: Table<'_, '_>) -> Option<String> {
    let Located { line, value } = reader.string(top, "rpc_public_addr")?;
    check_no_scheme(reader, "rpc_public_addr", line, &value);
    match value.parse::<Contact>() {
        Ok(Contact { id: None, address }) => Some(address),
        Ok(Contact { id: Some(_), .. }) | Err(_) => {
            reader.error_at(line, format!("rpc_public_addr must be HOST:PORT, not \"{value}\""));
            None
        }
    }
}

fn read_bootstrap_peers(reader: &mut ConfigReader<'_>, top: Table<'_, '_>) -> Vec<Contact> {
    let mut contacts = Vec::new();
    for Located { line, value } in reader.strings(top, "bootstrap_peers") {
        check_no_scheme(reader, "bootstrap_peers", line, &value);
        match value.parse() {
            Ok(contact) => contacts.push(contact),
            Err(error) => reader.error_at(line, format!("bootstrap_peers: \"{value}\": {error}")),
        }
    }
    contacts
}

fn check_no_scheme(reader: &mut ConfigReader<'_>, key: &str, line: usize, address: &str) {
    if let Some((scheme, _)) = address.split_once("://") {
        let text = format!("{key}: \"{address}\": nodes do not talk HTTP; remove {scheme}://");
        reader.mistakes.push(ConfigError { line: Some(line), text });
    }
}

/// The proxies in front of this node; `None` without the option.
fn read_trusted_proxies(reader: &mut ConfigReader<'_>, top: Table<'_, '_>) -> Option<Vec<IpNet>> {
    if !top.has("trusted_proxies") {
        return None;
    }
    let mut found = Vec::new();
    for Located { line, value } in reader.strings(top, "trusted_proxies") {
        match parse_network(&value) {
            Some(network) => found.push(network),
            None => {
                let expected = "must be an address or a network, such as 10.0.0.0/8";
                reader.error_at(line, format!("trusted_proxies: \"{value}\" {expected}"));
            }
        }
    }
    Some(found)
}

pub const NO_FSYNC_WARNING: &str = "metadata_fsync = false: a power failure can lose the last \
     second of acknowledged writes on this node";

/// Warnings about valid but risky settings.
fn collect_warnings(setup: &Setup) -> Vec<String> {
    let mut notes = Vec::new();
    match setup.config.consistency {
        Consistency::Consistent => {}
        Consistency::Degraded => notes.push("consistency_mode = \"degraded\": reads may return \
             stale data".to_owned()),
        Consistency::Dangerous => notes.push(
            "consistency_mode = \"dangerous\": reads may return stale data, and the failure of one \
             node can lose acknowledged writes".to_owned(),
        ),
    }
    if !setup.config.metadata_fsync {
        notes.push(NO_FSYNC_WARNING.to_owned());
    }
    if setup.data_fsync == DataFsync::Off {
        notes.push(
            "data_fsync = \"off\": a power failure can lose acknowledged data on this node"
                .to_owned(),
        );
    }
    if setup.data_dirs.iter().all(|dir| dir.read_only) {
        notes.push("all data directories are read-only: this node rejects new blocks".to_owned());
    }
    if !setup.has_api(Api::S3) {
        notes.push("no [s3_api] api_bind_addr: the S3 API is disabled".to_owned());
    }
    if setup.quickstart_dir.is_some() {
        notes.extend(folder::list_overridden_flags(setup));
        notes.extend(folder::list_closed_ports(setup));
    }
    if !setup.has_api(Api::Admin) {
        notes.push(
            "no [admin] api_bind_addr: the Admin API is disabled, so `mews` cannot manage this \
             node"
                .to_owned(),
        );
    } else if setup.admin_token.is_none() && setup.quickstart_dir.is_none() {
        notes.push(
            "no admin_token: the first start creates one, the file admin.token in metadata_dir"
                .to_owned(),
        );
    }
    let closed = setup.metrics_token.is_some() || setup.metrics_require_token;
    if setup.admin.is_some_and(|listen| !closed && !listen.address.ip().is_loopback()) {
        notes.push(
            "no metrics_token: metrics are readable for everyone who can reach [admin] \
             api_bind_addr"
                .to_owned(),
        );
    }
    if setup.config.acme.is_some() && setup.has_api(Api::Admin) && setup.admin.is_none() {
        notes.push(
            "no [admin] api_bind_addr: with [tls.acme], the Admin API is not reachable before the \
             first certificate, which needs a layout. Set it to \"127.0.0.1:3903\""
                .to_owned(),
        );
    }
    notes
}
