//! The environment of `quickstart`, which has no configuration file. Each variable of Mews takes effect, or is refused.

use super::{
    ConfigSource, NodeSecrets, SecretFile, read_node_secrets,
    reader::ConfigReader,
    secrets::{ALLOW_READABLE_ENV, SecretReader},
};
use crate::setup::Setup;

/// The options that have the variables `MEWS_KEY` and `MEWS_KEY_FILE`.
const SECRET_KEYS: [&str; 4] = ["admin_token", "metrics_token", "rpc_secret", "encryption_key"];

/// The variables that `args` and `log` read.
const PLAIN_VARIABLES: [&str; 9] = [
    "MEWS_ACCESS_KEY",
    "MEWS_SECRET_KEY",
    "MEWS_BUCKETS",
    "MEWS_JOIN",
    "MEWS_NAME",
    "MEWS_ZONE",
    "MEWS_CAPACITY",
    "MEWS_LOG",
    "MEWS_LOG_FORMAT",
];

/// Whether a variable is for another program, which may share the daemon's environment.
fn is_for_another_program(name: &str) -> bool {
    // Kubernetes defines these for each service whose name begins with `mews`.
    let is_service_link =
        name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT") || name.contains("_TCP");
    is_service_link || matches!(name, "MEWS_ADMIN_URL" | "MEWS_COMMIT" | "MEWS_SIM_SEEDS")
}

fn to_variable(key: &str) -> String {
    format!("MEWS_{}", key.to_ascii_uppercase())
}

fn list_unknown_variables(variables: &[(String, String)]) -> Vec<&str> {
    let is_unknown = |(name, value): &&(String, String)| {
        let secret = name.strip_suffix("_FILE").unwrap_or(name);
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

/// Adds the secrets in the environment to the setup of `quickstart`. Fails with all errors.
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
    let secrets = SecretReader { source: &source, allow_readable };
    let NodeSecrets { rpc_secret, encryption_keys, admin_token, metrics_token } =
        read_node_secrets(&mut reader, &secrets, None, None);
    let mut errors: Vec<String> =
        reader.errors.into_iter().map(|error| name_variables(error.text)).collect();
    for (key, token) in [("admin_token", &admin_token), ("metrics_token", &metrics_token)] {
        if token.as_deref().is_some_and(super::placeholders::is_placeholder) {
            let name = to_variable(key);
            errors.push(format!("{name} is an unexpanded variable; set it to the token itself"));
        }
    }
    let unknown = list_unknown_variables(variables);
    if !unknown.is_empty() {
        errors.push(format!(
            "quickstart does not support {}; unset it. It reads {}, and these, also with _FILE: {}. For other settings, see `quickstart --help`, or use `serve` with a configuration file",
            unknown.join(", "),
            PLAIN_VARIABLES.join(", "),
            SECRET_KEYS.map(to_variable).join(", "),
        ));
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    (setup.rpc_secret, setup.config.encryption_keys) = (rpc_secret, encryption_keys);
    (setup.admin_token, setup.metrics_token) = (admin_token, metrics_token);
    Ok(())
}

/// Rewrites an error about options. Errors about files already name their variable.
fn name_variables(error: String) -> String {
    if error.starts_with("MEWS_") {
        return error;
    }
    SECRET_KEYS.iter().fold(error, |error, key| error.replace(key, &to_variable(key)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{self, Invocation};

    const TOKEN: &str = "0123456789abcdef";

    fn start_with(variables: &[(&str, &str)]) -> Result<Setup, String> {
        let Invocation::Quickstart(args) = args::parse("mewsd", &["quickstart".into()], |_| None)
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
    fn quickstart_reads_secrets_from_the_environment() {
        let (rpc, key) = ("07".repeat(32), "08".repeat(32));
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
}
