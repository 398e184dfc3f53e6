//! Reads secrets from the configuration file, from separate files or from the environment. Refuses
//! files that everybody can read.

use super::{
    ConfigSource,
    keys::qualify_key,
    reader::{ConfigReader, Located, Table},
};

/// A file with a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretFile {
    pub text: String,
    /// Permission bits.
    pub mode: u32,
}

/// Permissions of users other than the owner and the group.
const WORLD_PERMISSIONS: u32 = 0o007;

/// The environment variable that allows world-readable secrets.
pub(super) const ALLOW_READABLE_ENV: &str = "MEWS_ALLOW_WORLD_READABLE_SECRETS";

pub(super) struct SecretReader<'a> {
    pub source: &'a ConfigSource<'a>,
    /// Whether `allow_world_readable_secrets` is set.
    pub allow_readable: bool,
    /// Without a configuration file, errors name variables instead of options.
    pub has_config_file: bool,
}

/// The environment variable of an option.
pub(super) fn to_variable(key: &str) -> String {
    format!("MEWS_{}", key.to_ascii_uppercase())
}

impl SecretReader<'_> {
    /// The name of a secret in an error about its value.
    pub fn name_secret(&self, key: &str) -> String {
        if self.has_config_file { key.to_owned() } else { to_variable(key) }
    }

    /// Reads the secret of `key` from `MEWS_KEY` or `MEWS_KEY_FILE` if one of them is set,
    /// otherwise from `key` or `key_file`.
    pub fn read(
        &self,
        reader: &mut ConfigReader<'_>,
        table: Option<Table<'_, '_>>,
        key: &str,
    ) -> Option<String> {
        let name = to_variable(key);
        self.read_variable(reader, &name, |reader| self.read_from_config(reader, table, key))
    }

    /// Reads a secret from the variable `NAME`, or from the file in `NAME_FILE`.
    pub fn read_variable(
        &self,
        reader: &mut ConfigReader<'_>,
        name: &str,
        if_unset: impl FnOnce(&mut ConfigReader<'_>) -> Option<String>,
    ) -> Option<String> {
        let name_file = format!("{name}_FILE");
        let set = |name: &str| (self.source.read_env)(name).filter(|value| !value.is_empty());
        match (set(name), set(&name_file)) {
            (Some(_), Some(_)) => {
                reader.error(format!("{name} and {name_file} are both set; unset one of them"));
                None
            }
            (Some(value), None) => Some(value.trim().to_owned()),
            (None, Some(path)) => self
                .read_file(&path)
                .map_err(|error| reader.error(format!("{name_file}: {error}")))
                .ok(),
            (None, None) => if_unset(reader),
        }
    }

    /// Reads the secret from `key` or `key_file`.
    pub fn read_from_config(
        &self,
        reader: &mut ConfigReader<'_>,
        table: Option<Table<'_, '_>>,
        key: &str,
    ) -> Option<String> {
        let inline = table.and_then(|table| reader.secret(table, key));
        let by_file = table.and_then(|table| reader.string(table, &format!("{key}_file")));
        let name = table.map_or_else(|| key.to_owned(), |table| qualify_key(table.section, key));
        match (inline, by_file) {
            (Some(inline), Some(_)) => {
                reader.error_at(
                    inline.line,
                    format!("{name} and {key}_file are both set; remove one"),
                );
                None
            }
            (Some(Located { line, value }), None) => {
                if self.is_exposed(self.source.mode) {
                    let path = self.source.path;
                    let mode = self.source.mode & 0o777;
                    reader.error_at(line, format!(
                        "{path} contains {name} and is world-readable (mode {mode:04o}); run chmod \
                         600 {path}, or use {key}_file"
                    ));
                }
                Some(value)
            }
            (None, Some(Located { line, value })) => self
                .read_file(&value)
                .map_err(|error| reader.error_at(line, format!("{name}_file: {error}")))
                .ok(),
            (None, None) => None,
        }
    }

    fn is_exposed(&self, mode: u32) -> bool {
        mode & WORLD_PERMISSIONS != 0 && !self.allow_readable
    }

    pub(super) fn read_file(&self, path: &str) -> Result<String, String> {
        let SecretFile { text, mode } = (self.source.read_file)(path)
            .map_err(|error| format!("cannot read {path}: {error}"))?;
        if self.is_exposed(mode) {
            let mode = mode & 0o777;
            return Err(format!(
                "{path} is world-readable (mode {mode:04o}); run chmod 600 {path}"
            ));
        }
        // Editors and `echo` add line ends and spaces, which are not part of the secret.
        match text.trim() {
            "" => Err(format!("{path} is empty")),
            secret => Ok(secret.to_owned()),
        }
    }
}
