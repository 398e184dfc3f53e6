//! The endpoint, bucket and key of a benchmark.

use std::{fs, net::ToSocketAddrs, path::Path};

use mews_core::s3::sign::RequestSigner;

use crate::bench::{ToolError, client::Endpoint};

#[derive(Clone, Debug)]
pub struct S3Target {
    /// As given by the user.
    pub endpoint: String,
    /// Where to connect.
    pub addr: Endpoint,
    pub host: String,
    pub bucket: String,
    pub signer: RequestSigner,
}

/// The arguments that select a target.
#[derive(Clone, Copy, Debug)]
pub struct TargetOptions<'a> {
    pub endpoint: &'a str,
    pub bucket: &'a str,
    pub region: Option<&'a str>,
    pub access_key: Option<&'a str>,
    pub secret_key: Option<&'a str>,
    /// The directory with a credentials file.
    pub dir: Option<&'a str>,
}

impl S3Target {
    /// The target that the arguments, the environment and the credentials file select.
    pub fn new(args: &TargetOptions<'_>) -> Result<Self, ToolError> {
        let (addr, host) = resolve_endpoint(args.endpoint)?;
        let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
        if args.bucket.is_empty() || !args.bucket.chars().all(is_name) {
            return Err(ToolError::Usage(format!("invalid bucket name {}", args.bucket)));
        }
        let (key_id, secret) = find_credentials(args)?;
        let region = args
            .region
            .map(str::to_owned)
            .or_else(|| read_env("AWS_REGION"))
            .or_else(|| read_env("AWS_DEFAULT_REGION"))
            .unwrap_or_else(|| "us-east-1".to_owned());
        Ok(Self {
            endpoint: args.endpoint.to_owned(),
            addr,
            host,
            bucket: args.bucket.to_owned(),
            signer: RequestSigner::new(key_id, secret, region),
        })
    }
}

/// Where to connect for an endpoint's URL, and its authority.
pub fn resolve_endpoint(endpoint: &str) -> Result<(Endpoint, String), ToolError> {
    let (host, is_secure) = parse_authority(endpoint)?;
    let (name, port) = match host.rsplit_once(':').filter(|(_, port)| is_port(port)) {
        Some((name, port)) => (name, port),
        None => (host.as_str(), if is_secure { "443" } else { "80" }),
    };
    let addr = format!("{name}:{port}")
        .to_socket_addrs()
        .map_err(|error| ToolError::Failed(format!("{endpoint}: {error}")))?
        .next()
        .ok_or_else(|| ToolError::Failed(format!("{endpoint} has no address")))?;
    let tls = is_secure.then(|| name.trim_matches(['[', ']']).to_owned());
    Ok((Endpoint { addr, tls }, host))
}

/// The authority in the endpoint's URL, and whether it uses HTTPS.
fn parse_authority(endpoint: &str) -> Result<(String, bool), ToolError> {
    let (rest, is_secure) = match endpoint.strip_prefix("https://") {
        Some(rest) => (rest, true),
        None => (endpoint.strip_prefix("http://").unwrap_or(endpoint), false),
    };
    let host = rest.strip_suffix('/').unwrap_or(rest);
    if host.is_empty() || host.contains(['/', '@', '?', ' ']) {
        return Err(ToolError::Usage(format!(
            "invalid endpoint {endpoint}; example: http://127.0.0.1:3900"
        )));
    }
    Ok((host.to_owned(), is_secure))
}

fn is_port(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
}

/// The key. The sources in order: the arguments, the given directory, the environment, quickstart's default directory.
fn find_credentials(args: &TargetOptions<'_>) -> Result<(String, String), ToolError> {
    match (args.access_key, args.secret_key) {
        (Some(key_id), Some(secret)) => return Ok((key_id.to_owned(), secret.to_owned())),
        (None, None) => {}
        (Some(_), None) | (None, Some(_)) => {
            return Err(ToolError::Usage(
                "--access-key and --secret-key must be used together".to_owned(),
            ));
        }
    }
    if let Some(dir) = args.dir {
        return read_credentials(&Path::new(dir).join("credentials"));
    }
    if let (Some(key_id), Some(secret)) =
        (read_env("AWS_ACCESS_KEY_ID"), read_env("AWS_SECRET_ACCESS_KEY"))
    {
        return Ok((key_id, secret));
    }
    let default_file = Path::new("./mews-data/credentials");
    if default_file.exists() {
        return read_credentials(default_file);
    }
    Err(ToolError::Failed(
        "missing access key. Set --access-key and --secret-key, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or --dir"
            .to_owned(),
    ))
}

fn read_credentials(path: &Path) -> Result<(String, String), ToolError> {
    let text = fs::read_to_string(path)
        .map_err(|error| ToolError::Failed(format!("{}: {error}", path.display())))?;
    parse_credentials(&text).ok_or_else(|| {
        ToolError::Failed(format!(
            "{} lacks aws_access_key_id or aws_secret_access_key",
            path.display()
        ))
    })
}

/// The first key in a credentials file of AWS tools.
fn parse_credentials(text: &str) -> Option<(String, String)> {
    let value = |name: &str| {
        let mut fields = text.lines().filter_map(|line| line.split_once('='));
        fields.find(|(each, _)| each.trim() == name).map(|(_, value)| value.trim().to_owned())
    };
    Some((value("aws_access_key_id")?, value("aws_secret_access_key")?))
}

fn read_env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quickstart_credentials_file_is_parsed() {
        let text = include_str!("../../../testdata/daemon/credentials.txt");
        assert_eq!(parse_credentials(text), Some(("GK0123".to_owned(), "5ec4e7".to_owned())));
        assert_eq!(parse_credentials("[default]\naws_access_key_id=a\n"), None);
    }

    #[test]
    fn endpoint_parsing_rejects_paths_and_other_schemes() {
        let plain = |host: &str| Ok((host.to_owned(), false));
        assert_eq!(parse_authority("http://127.0.0.1:3900/"), plain("127.0.0.1:3900"));
        assert_eq!(parse_authority("[::1]:3900"), plain("[::1]:3900"));
        assert_eq!(parse_authority("https://s3.example"), Ok(("s3.example".to_owned(), true)));
        for wrong in ["http://", "http://h/path", "ftp://h"] {
            assert!(matches!(parse_authority(wrong), Err(ToolError::Usage(_))), "{wrong}");
        }
        let (at, _) = resolve_endpoint("https://[::1]").expect("an address");
        assert_eq!((at.addr.port(), at.tls.as_deref()), (443, Some("::1")));
    }
}
