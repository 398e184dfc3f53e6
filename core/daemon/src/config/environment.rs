//! The environment of `quickstart`, which has no configuration file. Each variable of Mews takes
//! effect, or is refused.

use mews_base::size;
use mews_cluster::node::Contact;
use mews_domain::key;

use super::{
    ConfigSource, NodeSecrets, SecretFile, read_node_secrets,
    reader::{ConfigReader, Table},
    secrets::{ALLOW_READABLE_ENV, SecretReader, to_variable},
};
use crate::{identity::KeyPair, setup::Setup};

/// The options that have the variables `MEWS_KEY` and `MEWS_KEY_FILE`.
const SECRET_KEYS: [&str; 4] = ["admin_token", "metrics_token", "rpc_secret", "encryption_key"];

/// The variables that have no form with `_FILE`.
pub(super) const PLAIN_VARIABLES: [&str; 13] = [
    "MEWS_ACCESS_KEY",
    "MEWS_SECRET_KEY",
    "MEWS_BUCKETS",
    "MEWS_CREATE_STORE",
    ADDRESS_VARIABLE,
    "MEWS_JOIN",
    "MEWS_NAME",
    "MEWS_ZONE",
    "MEWS_CAPACITY",
    "MEWS_GATEWAY",
    MEMORY_VARIABLE,
    "MEWS_LOG",
    "MEWS_LOG_FORMAT",
];

const MEMORY_VARIABLE: &str = "MEWS_MEMORY_LIMIT";
const ADDRESS_VARIABLE: &str = "MEWS_ADDRESS";

/// The smallest buffers need this much. A lower number probably lacks its unit.
const MEMORY_MIN: u64 = 64 << 20;

/// Whether a variable is for another program, which may share the daemon's environment.
fn is_for_another_program(name: &str) -> bool {
    // Kubernetes defines these for each service whose name begins with `mews`.
    let is_service_link =
        name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT") || name.contains("_TCP");
    is_service_link || matches!(name, "MEWS_ADMIN_URL" | "MEWS_COMMIT" | "MEWS_SIM_SEEDS")
}

fn list_unknown_variables(variables: &[(String, String)]) -> Vec<&str> {
    let is_unknown = |(name, value): &&(String, String)| {
        let secret = name.trim_suffix("_FILE");
        let is_known = PLAIN_VARIABLES.contains(&name.as_str())
            || name == ALLOW_READABLE_ENV
            || SECRET_KEYS.iter().any(|key| to_variable(key) == secret);
        // A service link too, unlike `MEWS_PORT=9000`.
        let is_link = name.ends_with("_PORT") && value.starts_with("tcp://");
        name.starts_with("MEWS_")
            && !(value.is_empty() || is_known || is_link || is_for_another_program(name))
    };
    variables.iter().filter(is_unknown).map(|(name, _)| name.as_str()).collect()
}

/// Adds the environment to the setup of `quickstart`. Fails with all errors.
pub fn apply_environment(
    setup: &mut Setup,
    variables: &[(String, String)],
    read_file: &dyn Fn(&str) -> Result<SecretFile, String>,
) -> Result<(), Vec<String>> {
    let read_env = |wanted: &str| {
        variables.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.clone())
    };
    let source = ConfigSource { path: "", text: "", mode: 0, read_env: &read_env, read_file };
    let allow_readable = read_env(ALLOW_READABLE_ENV).is_some_and(|value| value == "true");
    let mut reader = ConfigReader::new("");
    let secrets = SecretReader { source: &source, allow_readable, has_config_file: false };
    let NodeSecrets { rpc_secret, encryption_keys, admin_token, metrics_token } =
        read_node_secrets(&mut reader, &secrets, None, None);
    setup.memory_limit = read_memory_limit(&mut reader, &source, None);
    apply_public_address(&mut reader, &source, setup);
    if let Some(wanted) = &mut setup.quickstart {
        wanted.creates_store_unasked = read_env("MEWS_CREATE_STORE").is_some_and(|it| it == "true");
    }
    if let Some(wanted) = setup.quickstart.as_mut().filter(|wanted| wanted.key.is_none()) {
        wanted.minio_key = read_minio_key(&secrets);
    } else if variables
        .iter()
        .any(|(name, value)| name.starts_with("MINIO_ROOT_") && !value.is_empty())
    {
        log::warn!("MINIO_ROOT_USER has no effect beside another access key, or on a joining node");
    }
    warn_of_ignored_variables(variables);
    let mut errors: Vec<String> = reader.errors.into_iter().map(|error| error.text).collect();
    for (key, token) in [("admin_token", &admin_token), ("metrics_token", &metrics_token)] {
        if token.as_deref().is_some_and(super::placeholders::is_placeholder) {
            let name = to_variable(key);
            errors.push(format!("{name} is an unexpanded variable; set it to the token itself"));
        }
    }
    let unknown = list_unknown_variables(variables);
    if !unknown.is_empty() {
        errors.push(format!(
            "quickstart does not support {}; unset it. It reads {}, and these, also with _FILE: \
             {}. For other settings, see `quickstart --help`, or use `serve` with a configuration \
             file",
            unknown.join(", "),
            PLAIN_VARIABLES.join(", "),
            SECRET_KEYS.map(to_variable).join(", "),
        ));
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    setup.rpc_secret = rpc_secret;
    setup.config.encryption_keys = encryption_keys;
    setup.admin_token = admin_token;
    setup.metrics_token = metrics_token;
    Ok(())
}

/// Warns of variables of MinIO that have no effect. A container that has run MinIO before would
/// otherwise lack its buckets or its key, with no explanation.
fn warn_of_ignored_variables(variables: &[(String, String)]) {
    for (name, _) in variables.iter().filter(|(_, value)| !value.is_empty()) {
        let advice = match name.as_str() {
            "MINIO_DEFAULT_BUCKETS" => {
                "list the buckets in MEWS_BUCKETS instead, as in `uploads, assets:public`"
            }
            "MINIO_ACCESS_KEY" | "MINIO_ACCESS_KEY_FILE" => "set MEWS_ACCESS_KEY instead",
            "MINIO_SECRET_KEY" | "MINIO_SECRET_KEY_FILE" => "set MEWS_SECRET_KEY instead",
            "MINIO_CONFIG_ENV_FILE" => {
                "set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD in the environment instead"
            }
            _ => continue,
        };
        log::warn!("{name} has no effect; {advice}");
    }
}

/// The root user of a container that has run MinIO before.
fn read_minio_key(secrets: &SecretReader<'_>) -> Option<Result<KeyPair, String>> {
    let names = ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"];
    let mut reader = ConfigReader::new("");
    let values = names.map(|name| secrets.read_variable(&mut reader, name, |_| None));
    if let Some(error) = reader.errors.into_iter().next() {
        return Some(Err(error.text));
    }
    let key = match values {
        [Some(id), Some(secret)] => {
            key::check_credentials(&id, &secret).map(|()| KeyPair { id, secret })
        }
        [Some(_), None] | [None, Some(_)] => Err("set both or neither"),
        [None, None] => return None,
    };
    Some(key.map_err(|reason| format!("{}: {reason}", names.join(" and "))))
}

/// The variable takes precedence over the option.
pub(super) fn read_memory_limit(
    reader: &mut ConfigReader<'_>,
    source: &ConfigSource<'_>,
    top: Option<Table<'_, '_>>,
) -> Option<u64> {
    let option = top.and_then(|top| reader.size(top, "memory_limit"));
    let (name, limit) = match (source.read_env)(MEMORY_VARIABLE).filter(|text| !text.is_empty()) {
        Some(text) => (MEMORY_VARIABLE, size::parse(&text).ok()),
        None => ("memory_limit", Some(option?.value)),
    };
    if limit < Some(MEMORY_MIN) {
        reader.error(format!("{name} must be a size of at least 64MiB, such as 512MiB"));
    }
    limit
}

/// The variable takes precedence over the option. Without a port, it has the one at which the node
/// listens.
pub(super) fn apply_public_address(
    reader: &mut ConfigReader<'_>,
    source: &ConfigSource<'_>,
    setup: &mut Setup,
) {
    let Some(text) = (source.read_env)(ADDRESS_VARIABLE).filter(|text| !text.is_empty()) else {
        return;
    };
    setup.rpc_public = Contact::complete_address(&text, setup.rpc.address.port());
    if setup.rpc_public.is_none() {
        reader.error(format!(
            "{ADDRESS_VARIABLE} must be HOST or HOST:PORT, such as home.example.org:4901"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{self, Invocation};

    const TOKEN: &str = "0123456789abcdef";

    fn start_with(variables: &[(&str, &str)]) -> Result<Setup, String> {
        let read = |name: &str| variables.iter().find(|set| set.0 == name).map(|set| set.1.into());
        let Invocation::Quickstart(args) = args::parse("mewsd", &["quickstart".into()], read)
        else {
            panic!("not understood")
        };
        let mut setup = Setup::from(args);
        let variables: Vec<_> =
            variables.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let read_file = |path: &str| {
            let mode = if path == "/public" { 0o644 } else { 0o600 };
            Ok(SecretFile { text: "token-from-a-file\n".to_owned(), mode })
        };
        apply_environment(&mut setup, &variables, &read_file).map_err(|all| all.join("\n"))?;
        Ok(setup)
    }

    #[test]
    fn only_the_explicit_variable_marks_a_store_as_created_unasked() {
        for (value, expected) in [("true", true), ("", false)] {
            let setup = start_with(&[("MEWS_CREATE_STORE", value)]).unwrap();
            assert_eq!(setup.quickstart.unwrap().creates_store_unasked, expected, "{value:?}");
        }
    }

    #[test]
    fn minio_root_user_is_the_default_access_key() {
        let read_key = |variables: &[(&str, &str)]| {
            let wanted = start_with(variables).unwrap().quickstart.unwrap();
            let key = wanted.minio_key.or(wanted.key.map(Ok)).unwrap()?;
            Ok::<_, String>(format!("{} {}", key.id, key.secret))
        };
        let user = ("MINIO_ROOT_USER", "root");
        let password = ("MINIO_ROOT_PASSWORD", "password");
        assert_eq!(read_key(&[user, password, ("MEWS_ACCESS_KEY", "")]).unwrap(), "root password");
        let file = ("MINIO_ROOT_PASSWORD_FILE", "/secret");
        assert_eq!(read_key(&[user, file]).unwrap(), "root token-from-a-file");
        let own = [user, password, ("MEWS_ACCESS_KEY", "me"), ("MEWS_SECRET_KEY", "my-secret")];
        assert_eq!(read_key(&own).unwrap(), "me my-secret");
        assert!(read_key(&[user]).unwrap_err().contains("set both"));
        let short = read_key(&[user, ("MINIO_ROOT_PASSWORD", "short")]).unwrap_err();
        assert!(short.contains("MINIO_ROOT_PASSWORD: a secret access key has 8"), "{short}");
    }

    #[test]
    fn memory_limit_is_a_size_in_the_environment_or_the_file() {
        let limit = |text| start_with(&[(MEMORY_VARIABLE, text)]).map(|setup| setup.memory_limit);
        assert_eq!([limit("512MiB"), limit("")], [Ok(Some(512 << 20)), Ok(None)]);
        assert!(limit("512").is_err() && limit("much").is_err());
        for (variable, expected) in [("", 1 << 30), ("8GiB", 8 << 30)] {
            let source = ConfigSource {
                path: "mews.toml",
                text: "metadata_dir = '/m'\ndata_dir = '/d'\n\
                       replication_factor = 1\nmemory_limit = '1GiB'",
                mode: 0,
                read_env: &|name| (name == MEMORY_VARIABLE).then(|| variable.to_owned()),
                read_file: &|_| Err(String::new()),
            };
            let setup = crate::config::parse_config(&source).unwrap().setup;
            assert_eq!(setup.memory_limit, Some(expected));
        }
    }

    #[test]
    fn quickstart_reads_secrets_from_the_environment() {
        let rpc = "07".repeat(32);
        let key = "08".repeat(32);
        let setup = start_with(&[
            ("MEWS_ADMIN_TOKEN", TOKEN),
            ("MEWS_METRICS_TOKEN_FILE", "/public"),
            ("MEWS_ALLOW_WORLD_READABLE_SECRETS", "true"),
            ("MEWS_RPC_SECRET", &rpc),
            ("MEWS_ENCRYPTION_KEY", &key),
        ]);
        let setup = setup.expect("valid");
        assert_eq!(setup.admin_token.as_deref(), Some(TOKEN));
        assert_eq!(setup.metrics_token.as_deref(), Some("token-from-a-file"));
        assert_eq!((setup.rpc_secret, setup.config.encryption_keys.len()), (Some([7; 32]), 1));
    }

    #[test]
    fn quickstart_refuses_invalid_and_unknown_variables() {
        for (name, value, expected) in [
            ("MEWS_ADMIN_TOKEN", "admin", "MEWS_ADMIN_TOKEN must be at least 16"),
            ("MEWS_ADMIN_TOKEN", "${ADMIN_TOKEN_OF_MEWS}", "unexpanded variable"),
            ("MEWS_ADMIN_TOKEN_FILE", "/public", "/public is world-readable"),
            ("MEWS_RPC_SECRET", "07", "MEWS_RPC_SECRET must be 64"),
            ("MEWS_BUCKET", "photos", "does not support MEWS_BUCKET;"),
            ("MEWS_PORT", "9000", "does not support MEWS_PORT;"),
            ("MEWS_SECRET_KEY_FILE", "/key", "does not support MEWS_SECRET_KEY_FILE;"),
            ("MEWS_EXTERNAL_ACCOUNT_KEY", "key", "use `serve`"),
        ] {
            let error = start_with(&[(name, value)]).expect_err(name);
            assert!(error.contains(expected), "{name}: {error}");
        }
    }

    #[test]
    fn quickstart_accepts_variables_of_other_programs() {
        let setup = start_with(&[
            ("MEWS_ADMIN_URL", "http://node:3903"),
            ("MEWS_SERVICE_HOST", "10.0.0.1"),
            ("MEWS_NODES_SERVICE_PORT_ADMIN", "3903"),
            ("MEWS_PORT", "tcp://10.0.0.1:3900"),
            ("MEWS_PORT_3900_TCP_PROTO", "tcp"),
            ("MEWS_REGION", ""),
            ("HOME", "/root"),
        ]);
        assert_eq!(setup.expect("valid").admin_token, None);
    }

    #[test]
    fn container_names_its_public_address_and_port() {
        let read = |text| start_with(&[(ADDRESS_VARIABLE, text)]).map(|setup| setup.rpc_public);
        assert_eq!(read("nas:4901"), Ok(Some("nas:4901".to_owned())));
        assert_eq!(read("nas"), Ok(Some("nas:3901".to_owned())));
        assert_eq!(read(""), Ok(None));
        assert!(read("http://nas").unwrap_err().contains("HOST or HOST:PORT"));
    }
}
