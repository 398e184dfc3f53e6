//! Reads typed values from a TOML file, and records each error with its line. `mews apply` reads
//! its file with it, too.

use core::{net::SocketAddr, time::Duration};

use mews_base::{size, span};
use toml::{
    Spanned,
    de::{DeArray, DeTable, DeValue},
};

use super::{
    keys::{Section, qualify_key},
    placeholders,
    unknown_keys::describe_unknown_key,
};

/// An error in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConfigError {
    /// Starts at 1. `None` if a key is missing, or if the error is outside the file.
    pub line: Option<usize>,
    /// The error, and its solution.
    pub text: String,
}

/// The parsed file. Collects all errors instead of stopping at the first one.
pub struct ConfigReader<'a> {
    pub text: &'a str,
    pub errors: Vec<ConfigError>,
    /// See [`ValidConfig::mistakes`](super::ValidConfig::mistakes).
    pub mistakes: Vec<ConfigError>,
}

#[derive(Clone, Copy)]
pub struct Table<'t, 'i> {
    pub(super) section: &'static Section,
    pub table: &'t DeTable<'i>,
}

/// A value and its line.
pub struct Located<T> {
    pub line: usize,
    pub value: T,
}

impl<'t, 'i> Table<'t, 'i> {
    /// A table of another file than the configuration. The caller checks its keys.
    pub fn new(table: &'t DeTable<'i>) -> Self {
        Self { section: &Section { name: "", introduction: "", keys: &[] }, table }
    }

    pub fn has(&self, key: &str) -> bool {
        self.table.contains_key(key)
    }
}

impl<'a> ConfigReader<'a> {
    pub fn new(text: &'a str) -> Self {
        Self { text, errors: Vec::new(), mistakes: Vec::new() }
    }

    /// Parses the whole file; `None` if it is not TOML.
    pub fn parse(&mut self) -> Option<DeTable<'a>> {
        let (table, errors) = DeTable::parse_recoverable(self.text);
        for error in &errors {
            let line = error.span().map(|span| self.line_at(span.start));
            self.errors.push(ConfigError { line, text: format!("not TOML: {}", error.message()) });
        }
        errors.is_empty().then(|| table.into_inner())
    }

    pub fn line_at(&self, at: usize) -> usize {
        let before = self.text.as_bytes().iter().take(at);
        1 + before.filter(|byte| **byte == b'\n').count()
    }

    /// Records an error in a line.
    pub fn error_at(&mut self, line: usize, text: impl Into<String>) {
        self.errors.push(ConfigError { line: Some(line), text: text.into() });
    }

    /// Records a missing key, or an error outside the file.
    pub fn error(&mut self, text: impl Into<String>) {
        self.errors.push(ConfigError { line: None, text: text.into() });
    }

    /// Records a value that looks as if it should be expanded.
    pub fn check_literal(&mut self, name: &str, Located { line, value }: &Located<String>) {
        if let Some(reason) = placeholders::find_mistake(value) {
            self.mistakes.push(ConfigError {
                line: Some(*line),
                text: format!("{name}: \"{value}\": {reason}"),
            });
        }
    }

    /// Wraps a table, and reports unknown keys.
    pub(super) fn check_table<'t, 'i>(
        &mut self,
        section: &'static Section,
        table: &'t DeTable<'i>,
    ) -> Table<'t, 'i> {
        for key in table.keys() {
            if !section.has(key.get_ref()) {
                let line = self.line_at(key.span().start);
                self.error_at(line, describe_unknown_key(section, key.get_ref()));
            }
        }
        Table { section, table }
    }

    /// A table within the given one, by the last part of the section's name.
    pub(super) fn section<'t, 'i>(
        &mut self,
        top: Table<'t, 'i>,
        section: &'static Section,
    ) -> Option<Table<'t, 'i>> {
        let value = top.table.get(section.name.rsplit('.').next().unwrap_or_default())?;
        match value.get_ref().as_table() {
            Some(table) => Some(self.check_table(section, table)),
            None => {
                let line = self.line_at(value.span().start);
                self.error_at(line, format!("{0} must be a table: [{0}]", section.name));
                None
            }
        }
    }

    /// Converts the value of a key with `read`. If that fails, the error says that it `expected` be
    /// something.
    pub fn read_value<'t, 'i: 't, T>(
        &mut self,
        table: Table<'t, 'i>,
        key: &str,
        expected: &str,
        read: impl FnOnce(&'t DeValue<'i>) -> Option<T>,
    ) -> Option<Located<T>> {
        // Ensures that the table of keys, and thus the reference, contains every key that is read.
        assert!(
            table.section.keys.is_empty() || table.section.has(key),
            "{} is read, but not in the table of keys",
            qualify_key(table.section, key)
        );
        let value = table.table.get(key)?;
        let line = self.line_at(value.span().start);
        let found = read(value.get_ref());
        if found.is_none() {
            self.error_at(line, format!("{} must be {expected}", qualify_key(table.section, key)));
        }
        found.map(|value| Located { line, value })
    }

    /// Reads a non-empty text.
    pub fn string(&mut self, table: Table<'_, '_>, key: &str) -> Option<Located<String>> {
        let found = self.secret(table, key)?;
        self.check_literal(&qualify_key(table.section, key), &found);
        Some(found)
    }

    /// Reads a non-empty text that must not appear in any message.
    pub fn secret(&mut self, table: Table<'_, '_>, key: &str) -> Option<Located<String>> {
        let text = |value: &DeValue<'_>| value.as_str().map(str::to_owned);
        let found = self.read_value(table, key, "a quoted string", text)?;
        if found.value.is_empty() {
            self.error_at(found.line, format!("{} is empty", qualify_key(table.section, key)));
            return None;
        }
        Some(found)
    }

    pub fn bool(&mut self, table: Table<'_, '_>, key: &str) -> Option<bool> {
        Some(self.read_value(table, key, "true or false", DeValue::as_bool)?.value)
    }

    pub fn number_or_text(
        &mut self,
        table: Table<'_, '_>,
        key: &str,
        expected: &str,
    ) -> Option<Located<Result<i64, String>>> {
        self.read_value(table, key, expected, |value| match value.as_str() {
            Some(text) => Some(Err(text.to_owned())),
            None => parse_integer(value).map(Ok),
        })
    }

    /// Reads an integer from `low` to `high`.
    pub fn number(&mut self, table: Table<'_, '_>, key: &str, low: i64, high: i64) -> Option<i64> {
        let expected = format!("a whole number from {low} to {high}");
        let read = |value: &DeValue<'_>| parse_integer(value).filter(|n| (low..=high).contains(n));
        Some(self.read_value(table, key, &expected, read)?.value)
    }

    /// Reads a number of bytes, which may have a unit.
    pub fn size(&mut self, table: Table<'_, '_>, key: &str) -> Option<Located<u64>> {
        let expected = "a size, such as 1048576 or \"1MiB\"";
        let Located { line, value } = self.number_or_text(table, key, expected)?;
        let size = match value {
            Ok(number) => u64::try_from(number).map_err(|_| "must not be negative".to_owned()),
            Err(text) => size::parse(&text),
        };
        match size {
            Ok(value) => Some(Located { line, value }),
            Err(reason) => {
                self.error_at(line, format!("{}: {reason}", qualify_key(table.section, key)));
                None
            }
        }
    }

    /// Reads a duration from `low` to `high`, with a unit.
    pub fn duration(
        &mut self,
        table: Table<'_, '_>,
        key: &str,
        (low, high): (Duration, Duration),
    ) -> Option<Duration> {
        let least = span::format_duration(low);
        let most = span::format_duration(high);
        let expected = format!("a duration from {least} to {most}, such as \"6h\" or \"1d 12h\"");
        let read = |value: &DeValue<'_>| {
            span::parse(value.as_str()?).filter(|span| (low..=high).contains(span))
        };
        Some(self.read_value(table, key, &expected, read)?.value)
    }

    /// Reads one of several words, and returns its value.
    pub fn choice<T: Copy>(
        &mut self,
        table: Table<'_, '_>,
        key: &str,
        words: &[(&str, T)],
    ) -> Option<T> {
        let quoted = words.iter().map(|(word, _)| format!("\"{word}\"")).collect::<Vec<_>>();
        let expected = format!("one of {}", quoted.join(", "));
        let found = self.read_value(table, key, &expected, |value| {
            let text = value.as_str()?;
            words.iter().find(|(word, _)| *word == text).map(|(_, meaning)| *meaning)
        });
        found.map(|found| found.value)
    }

    pub fn address(&mut self, table: Table<'_, '_>, key: &str) -> Option<Located<SocketAddr>> {
        let Located { line, value } = self.string(table, key)?;
        match crate::setup::parse_listen_address(&value) {
            Ok(value) => Some(Located { line, value }),
            Err(_) => {
                let key = qualify_key(table.section, key);
                let expected = "must be IP:PORT, such as \"0.0.0.0:3900\" or \"[::]:3900\"";
                self.error_at(line, format!("{key} {expected}, not \"{value}\""));
                None
            }
        }
    }

    pub fn strings(&mut self, table: Table<'_, '_>, key: &str) -> Vec<Located<String>> {
        let expected = "a list of strings: [\"...\", \"...\"]";
        let Some(array) = self.read_value(table, key, expected, DeValue::as_array) else {
            return Vec::new();
        };
        let mut found = Vec::new();
        for item in array.value.iter() {
            let line = self.line_at(item.span().start);
            match item.get_ref().as_str() {
                Some(text) => found.push(Located { line, value: text.to_owned() }),
                None => self.error_at(
                    line,
                    format!("{} must be {expected}", qualify_key(table.section, key)),
                ),
            }
        }
        found.iter().for_each(|each| self.check_literal(&qualify_key(table.section, key), each));
        found
    }

    /// Reads a list of tables.
    pub(super) fn tables<'t, 'i>(
        &mut self,
        top: Table<'t, 'i>,
        section: &'static Section,
    ) -> Vec<Located<Table<'t, 'i>>> {
        let expected = format!("a list of tables: [[{}]]", section.name);
        let Some(array) = self.read_value(top, section.name, &expected, DeValue::as_array) else {
            return Vec::new();
        };
        self.check_tables(array.value, section, &expected)
    }

    fn check_tables<'t, 'i>(
        &mut self,
        array: &'t DeArray<'i>,
        section: &'static Section,
        expected: &str,
    ) -> Vec<Located<Table<'t, 'i>>> {
        let tables = array.iter().filter_map(|item: &Spanned<DeValue<'i>>| {
            let line = self.line_at(item.span().start);
            match item.get_ref().as_table() {
                Some(table) => Some(Located { line, value: self.check_table(section, table) }),
                None => {
                    self.error_at(line, format!("{} must be {expected}", section.name));
                    None
                }
            }
        });
        tables.collect()
    }

    /// Reads a text, or a list of tables.
    pub(super) fn text_or_tables<'t, 'i>(
        &mut self,
        table: Table<'t, 'i>,
        section: &'static Section,
    ) -> Option<Located<Result<String, Vec<Located<Table<'t, 'i>>>>>> {
        let expected = "a quoted path, or a list: [{ path = \"...\", capacity = \"1T\" }, ...]";
        let Located { line, value } = self.read_value(table, section.name, expected, |value| {
            value.as_str().map(Ok).or(value.as_array().map(Err))
        })?;
        let value = value.map_err(|array| self.check_tables(array, section, expected));
        Some(Located { line, value: value.map(str::to_owned) })
    }
}

pub fn parse_integer<N: TryFrom<i128>>(value: &DeValue<'_>) -> Option<N> {
    let DeValue::Integer(number) = value else { return None };
    // TOML allows underscores in numbers.
    i128::from_str_radix(&number.as_str().replace('_', ""), number.radix()).ok()?.try_into().ok()
}
