//! Selects a bucket and an access key by arguments, the environment and credentials files.

use std::{fs, io, path::Path};

use mews_daemon::plan;
use mews_local::may_exist;

use super::{S3Bucket, S3Store};
use crate::{
    admin::{AdminOptions, Client, saved_key},
    failure::Failure,
    terminal,
};

/// The region of a store that names none.
pub const DEFAULT_REGION: &str = "us-east-1";

/// The ID of an access key, and its secret.
type AccessKey = (String, String);

/// The arguments that select a bucket.
#[derive(Clone, Copy, Debug)]
pub struct BucketOptions<'a> {
    pub endpoint: Option<&'a str>,
    pub bucket: &'a str,
    pub region: Option<&'a str>,
    pub access_key: Option<&'a str>,
    pub secret_key: Option<&'a str>,
    /// The directory with a credentials file.
    pub dir: Option<&'a str>,
}

impl BucketOptions<'_> {
    /// The bucket that the arguments, the environment and the credentials file select.
    pub fn resolve(&self) -> Result<S3Bucket, Failure> {
        let from_env = read_env("AWS_REGION").or_else(|| read_env("AWS_DEFAULT_REGION"));
        let region = self.region.or(from_env.as_deref()).unwrap_or(DEFAULT_REGION);
        let store = S3Store::resolve(&find_endpoint(self.endpoint, self.dir)?, region)?;
        let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
        if self.bucket.is_empty() || !self.bucket.chars().all(is_name) {
            return Err(Failure::Usage(format!("invalid bucket name {}", self.bucket)));
        }
        let (id, secret) = find_credentials(self)?;
        Ok(store.with_key(&id, &secret).bucket(self.bucket))
    }
}

/// `--endpoint`, or else that of the store in `--dir`. The directory may also have nothing but
/// credentials.
fn find_endpoint(given: Option<&str>, dir: Option<&str>) -> Result<String, Failure> {
    const USUAL: &str = "http://127.0.0.1:3900";
    let Some(dir) = dir.filter(|dir| given.is_none() && has_node(dir)).map(Path::new) else {
        return Ok(given.unwrap_or(USUAL).to_owned());
    };
    match AdminOptions::for_local_node(dir) {
        // The token may be only in the daemon's environment. Another store would refuse the
        // directory's key.
        Err(_) if may_exist(dir.join(plan::CREDENTIALS)) => {
            terminal::print_message(&format!(
                "note: cannot read the admin token or URL in --dir, so --endpoint is {USUAL}"
            ));
            Ok(USUAL.to_owned())
        }
        options => {
            let client = Client::new(options?)?;
            let endpoint = client.find_s3_endpoint()?;
            saved_key::refresh_secret(&client, dir);
            Ok(endpoint)
        }
    }
}

fn has_node(dir: &str) -> bool {
    may_exist(Path::new(dir).join(plan::META_DIR).join(plan::ADMIN_URL))
}

/// The key in `--access-key` and `--secret-key`, if they are given.
pub fn key_from_args(id: Option<&str>, secret: Option<&str>) -> Result<Option<AccessKey>, Failure> {
    if id.is_some() != secret.is_some() {
        return Err(Failure::usage("--access-key and --secret-key must be used together"));
    }
    Ok(id.map(str::to_owned).zip(secret.map(str::to_owned)))
}

pub fn key_from_env() -> Option<AccessKey> {
    read_env("AWS_ACCESS_KEY_ID").zip(read_env("AWS_SECRET_ACCESS_KEY"))
}

/// The key. The sources in order: the arguments, the given directory, the environment, quickstart's
/// default directory.
fn find_credentials(args: &BucketOptions<'_>) -> Result<AccessKey, Failure> {
    if let Some(key) = key_from_args(args.access_key, args.secret_key)? {
        return Ok(key);
    }
    // Only the directory of quickstart has that file.
    let file = args.dir.map(|dir| Path::new(dir).join(plan::CREDENTIALS));
    let is_optional = args.dir.is_some_and(has_node) && key_from_env().is_some();
    if let Some(file) = file.filter(|file| may_exist(file) || !is_optional) {
        return read_credentials(&file);
    }
    if let Some(key) = key_from_env() {
        return Ok(key);
    }
    let default_file = Path::new("./mews-data/credentials");
    if may_exist(default_file) {
        return read_credentials(default_file);
    }
    Err(Failure::failed(
        "missing access key. Set --access-key and --secret-key, AWS_ACCESS_KEY_ID and \
         AWS_SECRET_ACCESS_KEY, or --dir",
    ))
}

fn read_credentials(path: &Path) -> Result<AccessKey, Failure> {
    let name = path.display();
    let text = read_text(path).map_err(|e| Failure::Failed(format!("{name}: {e}")))?;
    let lacks = || format!("{name} lacks aws_access_key_id or aws_secret_access_key");
    parse_credentials(&text).ok_or_else(|| Failure::Failed(lacks()))
}

/// The first key in a credentials file of AWS tools.
pub fn parse_credentials(text: &str) -> Option<AccessKey> {
    let value = |name: &str| {
        let mut fields = text.lines().filter_map(|line| line.split_once('='));
        fields.find(|(each, _)| each.trim() == name).map(|(_, value)| value.trim().to_owned())
    };
    Some((value("aws_access_key_id")?, value("aws_secret_access_key")?))
}

/// Reads a file that a user may have written.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    mews_base::text::decode(&fs::read(path)?).map_err(io::Error::other)
}

/// An environment variable, unless it is empty.
pub fn read_env(name: &str) -> Option<String> {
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
}
