//! Parses the configuration file. Returns the daemon's setup, or all errors.
//!
//! Pure: the caller reads the file, the environment and the files with secrets.

mod keys;
mod placeholders;
mod reader;
mod reference;
mod secrets;
#[cfg(test)]
mod tests;
mod tls;
mod webhooks;

use core::{net::SocketAddr, time::Duration};
use std::fmt;

use ipnet::IpNet;

use self::{
    keys::{ADMIN, DATA_DIR, S3_API, S3_WEB, TOP},
    reader::{At, Reader, Table},
    secrets::Secrets,
};
pub use self::{reader::Problem, reference::reference, secrets::SecretFile};
use crate::{
    block::{
        encoding::BLOCK_MAX,
        files::{DataDir, DataFsync},
    },
    daemon::{
        identity,
        setup::{Listen, Setup},
    },
    domain::website,
    http::host,
    node::{Api, Contact},
    placement::layout::REPLICATION_MAX,
    s3::access::policy::network,
    span,
    view::{Config, Consistency, Web},
};

/// The default address for connections from other nodes.
pub const RPC_ADDRESS: &str = "[::]:3901";

/// The minimum block size. Smaller payloads are better stored in a row.
const BLOCK_MIN: u64 = 64 << 10;

/// The useful compression levels of zstd.
const LEVELS: (i64, i64) = (-99, 22);

/// The allowed intervals of snapshots. Each snapshot reads and writes the whole database.
const SNAPSHOTS: (Duration, Duration) =
    (Duration::from_secs(10), Duration::from_secs(366 * 24 * 3600));

/// The allowed times until idle uploads are aborted. The parts of a live upload may be an hour apart.
const IDLE_UPLOADS: (Duration, Duration) =
    (Duration::from_secs(3600), Duration::from_secs(366 * 24 * 3600));

/// The input of the configuration.
pub struct Source<'a> {
    /// For messages.
    pub path: &'a str,
    pub text: &'a str,
    /// Permission bits.
    pub mode: u32,
    /// Reads an environment variable.
    pub env: &'a dyn Fn(&str) -> Option<String>,
    /// Reads a file with a secret. Errors are those of the operating system.
    pub file: &'a dyn Fn(&str) -> Result<SecretFile, String>,
}

/// A valid configuration.
#[derive(Clone, Debug)]
pub struct Checked {
    pub setup: Setup,
    /// Warnings about valid but risky settings.
    pub notes: Vec<String>,
    /// Unexpanded variables such as `${TOKEN}`, and similar mistakes. A new store refuses to start with them. An
    /// existing one has run with them, and only warns.
    pub mistakes: Option<Problems>,
}

/// All errors of a configuration; never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems {
    pub path: String,
    /// Missing keys first, then errors by line.
    pub list: Vec<Problem>,
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, Problem { line, text }) in self.list.iter().enumerate() {
            let end = if i == 0 { "" } else { "\n" };
            match line {
                Some(line) => write!(f, "{end}{}:{line}: {text}", self.path)?,
                None => write!(f, "{end}{}: {text}", self.path)?,
            }
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}

/// Parses a configuration. Fails with all errors in it.
pub fn read(source: &Source<'_>) -> Result<Checked, Problems> {
    let mut reader = Reader::new(source.text);
    let setup = match reader.parse() {
        Some(file) => {
            let top = reader.table(&TOP, &file);
            setup(&mut reader, source, top)
        }
        None => None,
    };
    let mut list = reader.problems;
    match setup {
        Some(setup) if list.is_empty() => {
            reader.mistakes.sort();
            let mistakes = Problems { path: source.path.to_owned(), list: reader.mistakes };
            let mistakes = Some(mistakes).filter(|mistakes| !mistakes.list.is_empty());
            Ok(Checked { notes: notes(&setup), setup, mistakes })
        }
        Some(_) | None => {
            list.sort();
            list.dedup();
            Err(Problems { path: source.path.to_owned(), list })
        }
    }
}

/// Returns `None` only if a required value is missing, which is then among the errors.
fn setup(reader: &mut Reader<'_>, source: &Source<'_>, top: Table<'_, '_>) -> Option<Setup> {
    let s3_api = reader.section(top, &S3_API);
    let admin = reader.section(top, &ADMIN);
    let s3_web = reader.section(top, &S3_WEB);
    let allowed = (source.env)(secrets::ALLOW).is_some_and(|value| value == "true");
    let allow = reader.bool(top, "allow_world_readable_secrets").unwrap_or(allowed);
    let secrets = Secrets { source, allow };
    let rpc_secret = secrets.read(reader, Some(top), "rpc_secret").and_then(|text| {
        let secret = identity::secret_from_text(&text);
        if secret.is_none() {
            reader.lacks(
                "rpc_secret must be 64 hexadecimal digits; create one with `openssl rand -hex 32`",
            );
        }
        secret
    });
    let encryption_keys = secrets.read(reader, Some(top), "encryption_key").and_then(|text| {
        let keys = identity::encryption_keys(&text);
        if keys.is_none() {
            reader.lacks(
                "encryption_key must be 64 hexadecimal digits, or several such keys separated by spaces; create one with `openssl rand -hex 32`",
            );
        }
        keys
    });
    let encryption_keys = encryption_keys.unwrap_or_default();
    let admin_token = token(reader, &secrets, admin, "admin_token");
    let metrics_token = token(reader, &secrets, admin, "metrics_token");
    if metrics_token.is_some() && metrics_token == admin_token {
        reader.lacks("admin_token and metrics_token are equal, which gives metrics readers full access; use different tokens");
    }
    let is_required = admin.and_then(|table| reader.bool(table, "metrics_require_token"));
    // Metrics stay closed if their token is disabled.
    let metrics_require_token = is_required.unwrap_or(false)
        || metrics_token.as_deref().is_some_and(placeholders::is_placeholder);
    let admin_token = disable_placeholder(reader, "admin_token", admin_token);
    let metrics_token = disable_placeholder(reader, "metrics_token", metrics_token);
    let console = admin.and_then(|table| reader.bool(table, "console"));
    let rpc = reader.address(top, "rpc_bind_addr");
    let rpc = rpc.map_or_else(|| RPC_ADDRESS.parse().ok(), |rpc| Some(rpc.value));
    let s3 = s3_api.and_then(|table| reader.address(table, "api_bind_addr"));
    let before = reader.problems.len();
    let web = s3_web.and_then(|table| reader.address(table, "bind_addr"));
    let sections = [(Api::S3, s3_api), (Api::Web, s3_web), (Api::Admin, admin)];
    let (tls, authority) = tls::read(reader, top, &secrets, sections);
    let listen_secure = tls.iter().flat_map(|tls| &tls.listen);
    let has_tls = listen_secure.clone().any(|(api, _)| *api == Api::Web);
    if s3_web.is_some() && web.is_none() && !has_tls && reader.problems.len() == before {
        reader.lacks("[s3_web] bind_addr is missing; set the listen address, IP:PORT");
    }
    let admin_address = admin.and_then(|table| reader.address(table, "api_bind_addr"));
    let words = [("batch", DataFsync::Batch), ("each", DataFsync::Each), ("off", DataFsync::Off)];
    let data_fsync = reader.word(top, "data_fsync", &words).unwrap_or_default();
    let before = reader.problems.len();
    let meta = path(reader, top, "metadata_dir");
    if meta.is_none() && reader.problems.len() == before {
        reader.lacks("metadata_dir is missing; set the directory of the metadata database");
    }
    let data = data_dirs(reader, top);
    let listen = |option, address: Option<At<SocketAddr>>| {
        address.map(|At { value, .. }| Listen { option, address: value, dispensable: false })
    };
    let s3 = listen("[s3_api] api_bind_addr", s3);
    let web = listen("[s3_web] bind_addr", web);
    let admin = listen("[admin] api_bind_addr", admin_address);
    let rpc = Listen { option: "rpc_bind_addr", address: rpc?, dispensable: false };
    let mut all = vec![s3, web, Some(rpc), admin];
    all.extend(listen_secure.map(|(_, listen)| Some(*listen)));
    distinct(reader, &all);
    let webhooks = webhooks::read(reader, top, &secrets);
    let names = webhooks.iter().map(|webhook| webhook.name.clone()).collect();
    Some(Setup {
        home: None,
        meta: meta.unwrap_or_default(),
        data,
        adopt_data: false,
        snapshots: path(reader, top, "metadata_snapshots_dir"),
        data_fsync,
        s3,
        web,
        rpc,
        admin,
        tls,
        rpc_public: rpc_public(reader, top),
        bootstrap: bootstrap(reader, top),
        rpc_secret,
        admin_token,
        metrics_token,
        metrics_require_token,
        webhooks,
        config: Config {
            encryption_keys,
            authority,
            webhooks: names,
            console: console.unwrap_or(true),
            ..config(reader, top, s3_api, s3_web)
        },
        quickstart: None,
    })
}

/// The configuration of requests and background work.
fn config(
    reader: &mut Reader<'_>,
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
    let consistency = reader.word(top, "consistency_mode", &modes).unwrap_or(defaults.consistency);
    let copies = reader.number(top, "replication_factor", 1, i64::from(REPLICATION_MAX));
    let copies = copies.and_then(|copies| u16::try_from(copies).ok());
    let region = s3.and_then(|table| reader.string(table, "s3_region")).map(|found| found.value);
    let public = reader.bool(top, "allow_public_access").unwrap_or(defaults.allow_public_access);
    if !public && web.is_some() {
        reader.lacks(
            "[s3_web] serves public websites, and allow_public_access is false; remove one of them",
        );
    }
    let strict = s3.and_then(|table| reader.bool(table, "s3_region_strict"));
    let version2 = s3.and_then(|table| reader.bool(table, "s3_signature_v2"));
    Config {
        commit: defaults.commit,
        region: region.unwrap_or(defaults.region),
        region_strict: strict.unwrap_or(defaults.region_strict),
        signature_v2: version2.unwrap_or(defaults.signature_v2),
        root_domain: s3.and_then(|table| root_domain(reader, table, "[s3_api]", "s3.example.org")),
        web: web.map(|table| websites(reader, table)).unwrap_or_default(),
        public_url: s3.and_then(|table| public_url(reader, table)),
        s3_ports: defaults.s3_ports,
        web_ports: defaults.web_ports,
        console: defaults.console,
        block_size: block_size(reader, top).unwrap_or(defaults.block_size),
        block_cache_size: reader
            .size(top, "block_cache_size")
            .map_or(defaults.block_cache_size, |size| size.value),
        compression: compression(reader, top).unwrap_or(defaults.compression),
        consistency,
        replication_factor: copies.unwrap_or(defaults.replication_factor),
        metadata_fsync: reader.bool(top, "metadata_fsync").unwrap_or(defaults.metadata_fsync),
        inline_max: defaults.inline_max,
        part_min: defaults.part_min,
        index_shards: defaults.index_shards,
        resharding: defaults.resharding,
        block_delay: defaults.block_delay,
        tombstone_delay: defaults.tombstone_delay,
        tuning: defaults.tuning,
        snapshot_interval: reader.span(top, "metadata_auto_snapshot_interval", SNAPSHOTS),
        allow_public_access: public,
        trusted_proxies: proxies(reader, top),
        encryption_keys: Vec::new(),
        authority: None,
        webhooks: Vec::new(),
        upload_idle_max: idle_uploads(reader, top).unwrap_or(defaults.upload_idle_max),
    }
}

/// The time after which idle uploads are aborted; `None` keeps them.
fn idle_uploads(reader: &mut Reader<'_>, top: Table<'_, '_>) -> Option<Option<Duration>> {
    let At { line, value } = reader.string(top, "abort_idle_uploads_after")?;
    if value == "never" {
        return Some(None);
    }
    let (low, high) = IDLE_UPLOADS;
    let time = span::parse(&value).filter(|time| (low..=high).contains(time));
    if time.is_none() {
        let (low, high) = (span::show(low), span::show(high));
        let must = format!("a duration from {low} to {high}, such as \"7d\", or \"never\"");
        reader.wrong(line, format!("abort_idle_uploads_after must be {must}"));
    }
    time.map(Some)
}

fn block_size(reader: &mut Reader<'_>, top: Table<'_, '_>) -> Option<u32> {
    let At { line, value } = reader.size(top, "block_size")?;
    if !(BLOCK_MIN..=u64::from(BLOCK_MAX)).contains(&value) {
        reader.wrong(line, format!("block_size must be from 64KiB to {}MiB", BLOCK_MAX >> 20));
        return None;
    }
    u32::try_from(value).ok()
}

/// The zstd level; `None` disables compression.
fn compression(reader: &mut Reader<'_>, top: Table<'_, '_>) -> Option<Option<i32>> {
    let (low, high) = LEVELS;
    let must = format!("a zstd level from {low} to {high}, or \"none\"");
    let At { line, value } = reader.number_or_text(top, "compression_level", &must)?;
    match value {
        Err(text) if text == "none" => return Some(None),
        Ok(level) if (low..=high).contains(&level) => return i32::try_from(level).ok().map(Some),
        Ok(_) | Err(_) => reader.wrong(line, format!("compression_level must be {must}")),
    }
    None
}

fn websites(reader: &mut Reader<'_>, table: Table<'_, '_>) -> Web {
    let defaults = Web::default();
    let index = reader.string(table, "index").and_then(|At { line, value }| {
        if !website::is_index(&value) {
            let must = "must be a file name without a slash, such as \"index.html\"";
            reader.wrong(line, format!("[s3_web] index {must}, not \"{value}\""));
            return None;
        }
        Some(value)
    });
    Web {
        root_domain: root_domain(reader, table, "[s3_web]", "web.example.org"),
        index: index.unwrap_or(defaults.index),
        serve_stale: reader.bool(table, "serve_stale").unwrap_or(defaults.serve_stale),
    }
}

fn public_url(reader: &mut Reader<'_>, table: Table<'_, '_>) -> Option<String> {
    let At { line, value } = reader.string(table, "public_url")?;
    let url = value.trim_end_matches('/');
    if host::authority(url).is_none() {
        let example = "a URL without a path, such as \"https://s3.example.org\"";
        reader.wrong(line, format!("[s3_api] public_url must be {example}, not \"{value}\""));
        return None;
    }
    Some(url.to_owned())
}

/// Removes the leading dot that Garage's configuration files have.
fn root_domain(
    reader: &mut Reader<'_>,
    table: Table<'_, '_>,
    section: &str,
    example: &str,
) -> Option<String> {
    let At { line, value } = reader.string(table, "root_domain")?;
    let domain = value.strip_prefix('.').unwrap_or(&value).to_ascii_lowercase();
    let letter = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.');
    if domain.is_empty() || domain.ends_with('.') || !domain.bytes().all(letter) {
        reader.wrong(
            line,
            format!(
                "{section} root_domain must be a domain such as \"{example}\", not \"{value}\""
            ),
        );
        return None;
    }
    Some(domain)
}

fn token(
    reader: &mut Reader<'_>,
    secrets: &Secrets<'_>,
    admin: Option<Table<'_, '_>>,
    key: &str,
) -> Option<String> {
    let token = secrets.read(reader, admin, key)?;
    // The token must fit into an `Authorization` header, and must be hard to guess.
    let is_valid = token.len() >= 16 && token.bytes().all(|b| b.is_ascii_graphic());
    if !is_valid && !placeholders::is_placeholder(&token) {
        reader.lacks(format!("{key} must be at least 16 visible ASCII characters; create one with `openssl rand -hex 32`"));
    }
    Some(token)
}

/// Anybody could guess a token such as `${TOKEN}`.
fn disable_placeholder(
    reader: &mut Reader<'_>,
    key: &str,
    token: Option<String>,
) -> Option<String> {
    if !token.as_deref().is_some_and(placeholders::is_placeholder) {
        return token;
    }
    let text = format!(
        "{key} looks like a variable, which is not expanded, so this token is disabled; remove it and set the environment variable MEWS_{}, or write the token itself",
        key.to_ascii_uppercase()
    );
    reader.mistakes.push(Problem { line: None, text });
    None
}

/// A path without a trailing slash.
fn path(reader: &mut Reader<'_>, table: Table<'_, '_>, key: &str) -> Option<String> {
    reader.string(table, key).map(|found| trimmed(&found.value))
}

fn trimmed(path: &str) -> String {
    match path.trim_end_matches('/') {
        "" if !path.is_empty() => "/".to_owned(),
        trimmed => trimmed.to_owned(),
    }
}

fn data_dirs(reader: &mut Reader<'_>, top: Table<'_, '_>) -> Vec<DataDir> {
    let before = reader.problems.len();
    let Some(At { line, value }) = reader.text_or_tables(top, &DATA_DIR) else {
        if reader.problems.len() == before {
            reader.lacks("data_dir is missing; set the directory of the data blocks, or a list of directories");
        }
        return Vec::new();
    };
    let tables = match value {
        Ok(path) if path.is_empty() => {
            reader.wrong(line, "data_dir is empty");
            return Vec::new();
        }
        Ok(path) => {
            reader.check_literal("data_dir", &At { line, value: path.clone() });
            return vec![DataDir { path: trimmed(&path), capacity: 1, read_only: false }];
        }
        Err(tables) => tables,
    };
    if tables.is_empty() {
        reader.wrong(line, "data_dir is an empty list");
    }
    let several = tables.len() > 1;
    let mut dirs: Vec<DataDir> = Vec::new();
    for At { line, value: table } in tables {
        let Some(dir) = data_dir(reader, table, line, several) else { continue };
        if dirs.iter().any(|other| other.path == dir.path) {
            reader.wrong(line, format!("data_dir lists {} twice", dir.path));
        }
        dirs.push(dir);
    }
    dirs
}

fn data_dir(
    reader: &mut Reader<'_>,
    table: Table<'_, '_>,
    line: usize,
    several: bool,
) -> Option<DataDir> {
    let before = reader.problems.len();
    let read_only = reader.bool(table, "read_only").unwrap_or(false);
    let capacity = reader.size(table, "capacity");
    let path = path(reader, table, "path");
    if reader.problems.len() > before {
        return None;
    }
    let Some(path) = path else {
        reader.wrong(line, "path is missing in data_dir");
        return None;
    };
    match capacity {
        Some(At { line, value: 0 }) => {
            reader.wrong(line, format!("the capacity of {path} must be greater than 0"))
        }
        Some(_) if read_only => {
            reader
                .wrong(line, format!("{path} has both capacity and read_only = true; remove one"));
        }
        None if several && !read_only => {
            reader.wrong(line, format!("{path} needs a capacity or read_only = true, because data_dir lists several directories"));
        }
        Some(_) | None => {}
    }
    let capacity = capacity.map_or(1, |capacity| capacity.value);
    Some(DataDir { path, capacity, read_only })
}

fn rpc_public(reader: &mut Reader<'_>, top: Table<'_, '_>) -> Option<String> {
    let At { line, value } = reader.string(top, "rpc_public_addr")?;
    check_no_scheme(reader, "rpc_public_addr", line, &value);
    match value.parse::<Contact>() {
        Ok(Contact { id: None, address }) => Some(address),
        Ok(Contact { id: Some(_), .. }) | Err(_) => {
            reader.wrong(line, format!("rpc_public_addr must be HOST:PORT, not \"{value}\""));
            None
        }
    }
}

fn bootstrap(reader: &mut Reader<'_>, top: Table<'_, '_>) -> Vec<Contact> {
    let mut contacts = Vec::new();
    for At { line, value } in reader.strings(top, "bootstrap_peers") {
        check_no_scheme(reader, "bootstrap_peers", line, &value);
        match value.parse() {
            Ok(contact) => contacts.push(contact),
            Err(why) => reader.wrong(line, format!("bootstrap_peers: \"{value}\": {why}")),
        }
    }
    contacts
}

fn check_no_scheme(reader: &mut Reader<'_>, key: &str, line: usize, address: &str) {
    if let Some((scheme, _)) = address.split_once("://") {
        let text = format!("{key}: \"{address}\": nodes do not talk HTTP; remove {scheme}://");
        reader.mistakes.push(Problem { line: Some(line), text });
    }
}

/// The proxies in front of this node; `None` without the option.
fn proxies(reader: &mut Reader<'_>, top: Table<'_, '_>) -> Option<Vec<IpNet>> {
    if !top.has("trusted_proxies") {
        return None;
    }
    let mut found = Vec::new();
    for At { line, value } in reader.strings(top, "trusted_proxies") {
        match network(&value) {
            Some(network) => found.push(network),
            None => {
                let must = "must be an address or a network, such as 10.0.0.0/8";
                reader.wrong(line, format!("trusted_proxies: \"{value}\" {must}"));
            }
        }
    }
    Some(found)
}

/// Checks that the addresses differ. Port 0 selects any free port, so it never conflicts.
fn distinct(reader: &mut Reader<'_>, all: &[Option<Listen>]) {
    let all: Vec<&Listen> = all.iter().flatten().collect();
    for (i, one) in all.iter().enumerate() {
        let same = |other: &&&Listen| other.address == one.address && one.address.port() != 0;
        if let Some(other) = all[..i].iter().find(same) {
            reader.lacks(format!("{} and {} are both {}", other.option, one.option, one.address));
        }
    }
}

pub const UNSYNCED: &str = "metadata_fsync = false: a power failure can lose the last second of acknowledged writes on this node";

/// Warnings about valid but risky settings.
fn notes(setup: &Setup) -> Vec<String> {
    let mut notes = Vec::new();
    match setup.config.consistency {
        Consistency::Consistent => {}
        Consistency::Degraded => notes.push("consistency_mode = \"degraded\": reads may return stale data".to_owned()),
        Consistency::Dangerous => notes.push(
            "consistency_mode = \"dangerous\": reads may return stale data, and the failure of one node can lose acknowledged writes".to_owned(),
        ),
    }
    if !setup.config.metadata_fsync {
        notes.push(UNSYNCED.to_owned());
    }
    if setup.data_fsync == DataFsync::Off {
        notes.push(
            "data_fsync = \"off\": a power failure can lose acknowledged data on this node"
                .to_owned(),
        );
    }
    if setup.data.iter().all(|dir| dir.read_only) {
        notes.push("all data directories are read-only: this node rejects new blocks".to_owned());
    }
    if !setup.has(Api::S3) {
        notes.push("no [s3_api] api_bind_addr: the S3 API is disabled".to_owned());
    }
    if !setup.has(Api::Admin) {
        notes.push("no [admin] api_bind_addr: the Admin API is disabled, so `mews` cannot manage this node".to_owned());
    } else if setup.admin_token.is_none() {
        notes.push(
            "no admin_token: the first start creates one, the file admin.token in metadata_dir"
                .to_owned(),
        );
    }
    let closed = setup.metrics_token.is_some() || setup.metrics_require_token;
    if setup.admin.is_some_and(|listen| !closed && !listen.address.ip().is_loopback()) {
        notes.push("no metrics_token: metrics are readable for everyone who can reach [admin] api_bind_addr".to_owned());
    }
    if setup.config.authority.is_some() && setup.has(Api::Admin) && setup.admin.is_none() {
        notes.push("no [admin] api_bind_addr: with [tls.acme], the Admin API is not reachable before the first certificate, which needs a layout. Set it to \"127.0.0.1:3903\"".to_owned());
    }
    if setup.rpc_secret.is_none() {
        notes.push("no rpc_secret: using the secret in metadata_dir, which is created if missing. All nodes of a cluster need the same secret".to_owned());
    }
    notes
}
