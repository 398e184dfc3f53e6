//! Finds the address of the Admin API and its token: in options, variables, and the files of a
//! node.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use mews_daemon::{folder::format_start_command, messages, plan, setup::parse_listen_address};
use toml::de::DeTable;

use super::Failure;
use crate::client::{ServerUrl, complete_address, read_env, read_text};

/// The default Admin API address of quickstart.
const DEFAULT_ADMIN_URL: &str = "http://127.0.0.1:3903";

/// The options for finding the API.
#[derive(Clone, Debug, Default)]
pub struct AdminOptions {
    /// `--admin`.
    pub url: Option<String>,
    /// `--token`.
    pub token: Option<String>,
    /// `--dir`.
    pub dir: Option<String>,
    /// `--config`.
    pub config: Option<String>,
}

impl AdminOptions {
    /// The directory in which a node is looked for, unless there is a configuration file.
    pub fn select_dir(&self) -> &str {
        self.dir.as_deref().unwrap_or_else(|| mews_local::find_default_dir())
    }

    /// Selects the configuration of a package, if nothing else is selected and its metadata is not
    /// in the usual place.
    pub(super) fn prefer_package_config(mut self) -> Self {
        let given = [&self.url, &self.token, &self.dir, &self.config];
        let is_selected = given.iter().any(|option| option.is_some())
            || read_env("MEWS_ADMIN_URL").or_else(|| read_env("MEWS_ADMIN_TOKEN")).is_some();
        let meta = Path::new(plan::SYSTEM_DIR).join(plan::META_DIR);
        if !is_selected
            && mews_local::is_system_dir(self.select_dir())
            && matches!(meta.try_exists(), Ok(false))
            && mews_local::has_package_config()
        {
            self.config = Some(plan::SYSTEM_CONFIG.to_owned());
        }
        self
    }

    /// Selects the node in this directory, even if `MEWS_ADMIN_URL` names another one.
    pub fn for_local_node(dir: &Path) -> Result<Self, Failure> {
        let url = read_saved_url(&dir.join(plan::META_DIR))?.value;
        let saved = || read_token_in_dir(dir).map(|token| token.value);
        let token = read_local_token_variable().map_or_else(saved, Ok)?;
        Ok(Self { url: Some(url), token: Some(token), ..Self::default() })
    }
}

/// A value, and its file if it came from neither an option nor a variable.
#[derive(Clone, Debug)]
pub struct Sourced<T> {
    pub value: T,
    pub file: Option<PathBuf>,
}

impl Sourced<String> {
    fn given(value: String) -> Self {
        Self { value, file: None }
    }

    fn from_file(value: &str, file: &Path) -> Self {
        Self { value: value.trim().to_owned(), file: Some(file.to_owned()) }
    }
}

type UrlAndToken = (Sourced<ServerUrl>, Sourced<String>);

/// The URL and the token that the options and the environment select.
pub fn locate_api(options: AdminOptions) -> Result<UrlAndToken, Failure> {
    let (url, mut token) = match (options.config.clone(), &options.dir) {
        (Some(_), Some(_)) => return Err(Failure::usage("use either --config or --dir")),
        (Some(config), None) => locate_by_config(Path::new(&config), options)?,
        (None, _) => locate_by_dir(options)?,
    };
    token.value = token.value.trim().to_owned();
    if token.value.is_empty() || !token.value.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Failure::usage("the admin token is empty or has invalid characters"));
    }
    Ok((url, token))
}

fn locate_by_dir(options: AdminOptions) -> Result<UrlAndToken, Failure> {
    let dir = &PathBuf::from(options.select_dir());
    let mut url_variable = read_env("MEWS_ADMIN_URL");
    let mut token_variable = read_env("MEWS_ADMIN_TOKEN");
    // Together, the two variables name a store, and `--dir` takes precedence over them. One
    // variable alone only supplies the URL or the token for the store in `--dir`.
    if options.dir.is_some() && url_variable.is_some() && token_variable.is_some() {
        url_variable = None;
        // The token's variable is ignored only if `--dir` has a token file. A node that takes its
        // own token from that variable, as in a container, has no such file.
        token_variable.take_if(|_| mews_local::may_exist(find_token_file(dir)));
    }
    let token = options.token.or(token_variable);
    let url = parse_url(match options.url.or(url_variable) {
        Some(url) => Sourced::given(url),
        // A token given by the user must not go to an address that was merely found in the current
        // folder.
        None if token.is_some() && options.dir.is_none() => {
            Sourced::given(DEFAULT_ADMIN_URL.to_owned())
        }
        None => read_saved_url(&dir.join(plan::META_DIR))?,
    })?;
    Ok((url, token.map(Sourced::given).map_or_else(|| read_token_in_dir(dir), Ok)?))
}

/// What to do if the node in this directory accepts no connection.
pub fn describe_stopped_node(dir: &str) -> String {
    let command = if mews_local::is_system_dir(dir) {
        "sudo systemctl start mewsd".to_owned()
    } else {
        format_start_command(dir)
    };
    format!("the node in {dir} does not run, or does not answer. Start it with `{command}`.")
}

fn find_token_file(dir: &Path) -> PathBuf {
    // `serve` creates it beside the metadata.
    let beside = dir.join(plan::META_DIR).join(plan::ADMIN_TOKEN);
    if mews_local::may_exist(&beside) { beside } else { dir.join(plan::ADMIN_TOKEN) }
}

fn read_token_in_dir(dir: &Path) -> Result<Sourced<String>, Failure> {
    read_token(&find_token_file(dir))
}

/// Beside `MEWS_ADMIN_URL`, the variable has the token for that address.
fn read_local_token_variable() -> Option<String> {
    read_env("MEWS_ADMIN_TOKEN").filter(|_| read_env("MEWS_ADMIN_URL").is_none())
}

/// Reads only the options that it needs, because the user may have no access to the node's other
/// secrets.
fn locate_by_config(path: &Path, options: AdminOptions) -> Result<UrlAndToken, Failure> {
    let invalid = |reason: &str| Failure::Failed(format!("{}: {reason}", path.display()));
    let text = read_text(path).map_err(|error| invalid(&error.to_string()))?;
    let file = DeTable::parse(&text)
        .map_err(|error| invalid(&format!("not TOML: {}", error.message())))?
        .into_inner();
    let admin = file.get("admin").and_then(|section| section.get_ref().as_table());
    let option = |name: &str| admin?.get(name)?.get_ref().as_str();
    let metadata_dir = file.get("metadata_dir").and_then(|dir| dir.get_ref().as_str());
    let metadata_dir = Path::new(metadata_dir.ok_or_else(|| {
        invalid("metadata_dir is missing; --config needs the configuration file of a node")
    })?);
    let url = parse_url(match (options.url, option("api_bind_addr").map(parse_listen_address)) {
        (Some(url), _) => Sourced::given(url),
        (None, None) => {
            return Err(invalid("[admin] api_bind_addr is missing; set it, or use --admin"));
        }
        (None, Some(Err(reason))) => {
            return Err(invalid(&format!("[admin] api_bind_addr: {reason}")));
        }
        (None, Some(Ok(address))) if address.port() == 0 => read_saved_url(metadata_dir)?,
        (None, Some(Ok(address))) => Sourced::from_file(&messages::admin_url(address), path),
    })?;
    let variable = read_local_token_variable();
    let token =
        match (options.token.or(variable), option("admin_token"), option("admin_token_file")) {
            (Some(token), _, _) => Sourced::given(token),
            (None, Some(token), _) => Sourced::from_file(token, path),
            (None, None, Some(file)) => read_token(Path::new(file))?,
            (None, None, None) => read_token(&metadata_dir.join(plan::ADMIN_TOKEN))?,
        };
    Ok((url, token))
}

/// The address that the daemon has saved. No default replaces it: another program on that port
/// would get the token.
fn read_saved_url(metadata_dir: &Path) -> Result<Sourced<String>, Failure> {
    let path = metadata_dir.join(plan::ADMIN_URL);
    match read_text(&path) {
        Ok(text) => Ok(Sourced::from_file(&text, &path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Failure::Failed(format!(
            "cannot find a node: {} does not exist. Start the daemon with its Admin API, or set \
             --dir, --config or --admin",
            path.display()
        ))),
        Err(error) => Err(Failure::Failed(format!(
            "cannot read the URL of the Admin API from {}: {error}. {} --admin or MEWS_ADMIN_URL",
            path.display(),
            begin_advice(&error)
        ))),
    }
}

/// The words before the options that replace an unreadable file.
fn begin_advice(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::PermissionDenied {
        "Run the command with sudo, or set"
    } else {
        "Set"
    }
}

fn read_token(path: &Path) -> Result<Sourced<String>, Failure> {
    let text = read_text(path).map_err(|error| {
        Failure::Failed(format!(
            "cannot read the admin token from {}: {error}. {} --dir, --config, --token or \
             MEWS_ADMIN_TOKEN",
            path.display(),
            begin_advice(&error)
        ))
    })?;
    Ok(Sourced::from_file(&text, path))
}

fn parse_url(Sourced { value, file }: Sourced<String>) -> Result<Sourced<ServerUrl>, Failure> {
    // Only an address of this machine may omit the scheme, so that no token crosses a network
    // unencrypted by accident.
    let address = complete_address(value.trim()).to_ascii_lowercase();
    let is_local = address.starts_with("localhost:")
        || address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback());
    let url = ServerUrl::parse(&address).filter(|ServerUrl { host, port, .. }| {
        let is_name = host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
        (is_local || address.contains("://"))
            && (is_name || format!("{host}:0").parse::<SocketAddr>().is_ok())
            && port.as_ref().is_none_or(|port| port.parse::<u16>().is_ok())
    });
    match (url, file) {
        (Some(value), file) => Ok(Sourced { value, file }),
        (None, None) => Err(Failure::Usage(format!(
            "--admin {value}: not a URL of the form http://HOST:PORT or https://HOST:PORT"
        ))),
        (None, Some(path)) => Err(Failure::Failed(format!(
            "{} contains no URL of the form http://HOST:PORT. Set --admin or MEWS_ADMIN_URL",
            path.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, fs};

    use super::*;

    #[test]
    fn stopped_node_is_started_as_its_directory_requires() {
        for (dir, command) in [
            (plan::DEFAULT_DIR, "`mewsd`"),
            ("/srv/a b", "`mewsd --dir '/srv/a b'`"),
            ("/var/lib/mews/", "`sudo systemctl start mewsd`"),
        ] {
            let text = describe_stopped_node(dir);
            assert!(text.contains(command), "{text}");
        }
    }

    #[test]
    fn only_local_addresses_may_omit_the_scheme() {
        let parse = |text: &str| parse_url(Sourced::given(text.to_owned())).map(|url| url.value);
        for (text, url) in [
            (":9003", "http://127.0.0.1:9003"),
            ("localhost:9003", "http://localhost:9003"),
            ("[::1]:9003", "http://[::1]:9003"),
        ] {
            assert_eq!(parse(text).expect(text).to_string(), url);
        }
        for wrong in ["store.example:9003", "192.0.2.1:9003", "localhost:1@store.example", "9003"] {
            assert_matches!(parse(wrong), Err(Failure::Usage(_)), "{wrong}");
        }
    }

    #[test]
    fn admin_url_has_only_a_scheme_a_host_and_a_port() {
        let parse = |text: &str| parse_url(Sourced::given(text.to_owned())).map(|url| url.value);
        assert_eq!(parse("HTTPS://Store.example/\n").unwrap().to_string(), "https://store.example");
        for wrong in ["", ":9", "h:x", "h:65536", "[::1", "::1", "h/v2", "h?a", "u@h", "h\r\na"] {
            assert_matches!(parse(&format!("http://{wrong}")), Err(Failure::Usage(_)), "{wrong}");
        }
    }

    #[test]
    fn configuration_file_gives_the_address_and_the_token() {
        let dir = std::env::temp_dir().join(format!("mews-config-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("a directory");
        fs::write(dir.join("admin.token"), "saved\n").expect("written");
        let locate = |admin: &str| {
            let path = dir.join("mews.toml");
            let at = dir.display();
            let text =
                format!("metadata_dir = '{at}'\nrpc_secret_file = 'absent'\n[admin]\n{admin}");
            fs::write(&path, text).expect("written");
            match locate_by_config(&path, AdminOptions::default()) {
                Ok((url, token)) => format!("{} {}", url.value, token.value),
                Err(failure) => format!("{failure:?}"),
            }
        };
        assert_eq!(locate("api_bind_addr = ':9003'"), "http://127.0.0.1:9003 saved");
        assert_eq!(locate("api_bind_addr = '[::1]:9'\nadmin_token = 'own'"), "http://[::1]:9 own");
        assert!(locate("").contains("api_bind_addr is missing"));
        assert!(locate("api_bind_addr = ':0'").contains("admin.url does not exist"));
        fs::remove_dir_all(&dir).expect("removed");
    }
}
