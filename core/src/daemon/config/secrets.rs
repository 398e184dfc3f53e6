//! Reads secrets from the configuration file, from separate files or from the environment. Refuses files that everybody
//! can read.

use super::{
    Source,
    keys::full,
    reader::{At, Reader, Table},
};

/// A file with a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretFile {
    pub text: String,
    /// Permission bits.
    pub mode: u32,
}

/// Permissions of users other than the owner and the group.
const OTHERS: u32 = 0o007;

/// The environment variable that allows world-readable secrets.
pub(super) const ALLOW: &str = "MEWS_ALLOW_WORLD_READABLE_SECRETS";

pub(super) struct Secrets<'a> {
    pub source: &'a Source<'a>,
    /// Whether `allow_world_readable_secrets` is set.
    pub allow: bool,
}

impl Secrets<'_> {
    /// Reads the secret of `key` from `MEWS_KEY` or `MEWS_KEY_FILE` if one of them is set, otherwise from `key` or
    /// `key_file`.
    pub fn read(
        &self,
        reader: &mut Reader<'_>,
        table: Option<Table<'_, '_>>,
        key: &str,
    ) -> Option<String> {
        let name = format!("MEWS_{}", key.to_ascii_uppercase());
        let name_file = format!("{name}_FILE");
        let set = |name: &str| (self.source.env)(name).filter(|value| !value.is_empty());
        match (set(&name), set(&name_file)) {
            (Some(_), Some(_)) => {
                reader.lacks(format!("{name} and {name_file} are both set; unset one of them"));
                None
            }
            (Some(value), None) => Some(value),
            (None, Some(path)) => {
                self.file(&path).map_err(|why| reader.lacks(format!("{name_file}: {why}"))).ok()
            }
            (None, None) => self.configured(reader, table, key),
        }
    }

    /// Reads the secret from `key` or `key_file`.
    pub fn configured(
        &self,
        reader: &mut Reader<'_>,
        table: Option<Table<'_, '_>>,
        key: &str,
    ) -> Option<String> {
        let inline = table.and_then(|table| reader.secret(table, key));
        let by_file = table.and_then(|table| reader.string(table, &format!("{key}_file")));
        let name = table.map_or_else(|| key.to_owned(), |table| full(table.section, key));
        match (inline, by_file) {
            (Some(inline), Some(_)) => {
                reader
                    .wrong(inline.line, format!("{name} and {key}_file are both set; remove one"));
                None
            }
            (Some(At { line, value }), None) => {
                if self.exposed(self.source.mode) {
                    let (path, mode) = (self.source.path, self.source.mode & 0o777);
                    reader.wrong(line, format!(
                        "{path} contains {name} and is world-readable (mode {mode:04o}); run chmod 600 {path}, or use {key}_file"
                    ));
                }
                Some(value)
            }
            (None, Some(At { line, value })) => self
                .file(&value)
                .map_err(|why| reader.wrong(line, format!("{name}_file: {why}")))
                .ok(),
            (None, None) => None,
        }
    }

    fn exposed(&self, mode: u32) -> bool {
        mode & OTHERS != 0 && !self.allow
    }

    pub(super) fn file(&self, path: &str) -> Result<String, String> {
        let SecretFile { text, mode } =
            (self.source.file)(path).map_err(|why| format!("cannot read {path}: {why}"))?;
        if self.exposed(mode) {
            let mode = mode & 0o777;
            return Err(format!(
                "{path} is world-readable (mode {mode:04o}); run chmod 600 {path}"
            ));
        }
        // Editors and `echo` add a line end, which is not part of the secret.
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err(format!("{path} is empty")),
            secret => Ok(secret.to_owned()),
        }
    }
}
