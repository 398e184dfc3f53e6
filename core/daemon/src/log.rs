//! Filters and formats log lines. The implementation of `log::Log` needs a clock and stderr, so it
//! is in the shell.

use std::fmt::Write as _;

use log::{
    LevelFilter, Record,
    kv::{Error, Key, Value, VisitSource, VisitValue},
};
use mews_base::{
    id::NodeId,
    text::{escape_json, is_control},
    time::Timestamp,
};
use mews_cluster::task;
use mews_domain::request_log::{QUOTED_FIELDS, REFUSED_LOG};
use serde_json::{Map, json};
use time::{OffsetDateTime, macros::format_description};

/// Filter and format of log lines: `MEWS_LOG` and `MEWS_LOG_FORMAT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The level without a matching rule.
    level: LevelFilter,
    /// Levels by the prefix of a target.
    target_levels: Vec<(String, LevelFilter)>,
    format: LogFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogFormat {
    /// For people.
    Text,
    /// One JSON object per line.
    Json,
}

impl LogConfig {
    /// Parses `MEWS_LOG` and `MEWS_LOG_FORMAT`.
    ///
    /// `MEWS_LOG` is a level (`off`, `error`, `warn`, `info`, `debug`, `trace`) or several rules
    /// separated by commas. The default is `info`. `warn,access=debug` sets `warn`, but `debug` for
    /// the target `access`, which logs every request.
    pub fn parse(rules: Option<&str>, form: Option<&str>) -> Result<Self, String> {
        let mut logging = Self {
            level: LevelFilter::Info,
            target_levels: Vec::new(),
            format: parse_format(form)?,
        };
        let rules = rules.unwrap_or_default();
        for rule in rules.split(',').map(str::trim).filter(|rule| !rule.is_empty()) {
            let (part, level) = rule.split_once('=').unwrap_or(("", rule));
            let level = level.trim().parse().map_err(|_| {
                format!(
                    "MEWS_LOG={rules:?}: unknown level {:?}; use off, error, warn, info, debug or \
                     trace",
                    level.trim()
                )
            })?;
            match part.trim() {
                "" => logging.level = level,
                part => logging.target_levels.push((part.to_owned(), level)),
            }
        }
        Ok(logging)
    }

    /// The highest level of all rules.
    pub fn max_level(&self) -> LevelFilter {
        self.target_levels.iter().map(|(_, level)| *level).fold(self.level, Ord::max)
    }

    /// Whether a line with this target and level is logged.
    pub fn is_enabled(&self, target: &str, level: log::Level) -> bool {
        let target = strip_crate_name(target);
        let of = |part: &str| {
            let rest = target.strip_prefix(part);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
        };
        let rule = self
            .target_levels
            .iter()
            .filter(|(part, _)| of(part))
            .max_by_key(|(part, _)| part.len());
        level <= rule.map_or(self.level, |(_, level)| *level)
    }

    /// Formats a line without its line end: UTC time, level, target, message and fields. Lines of a
    /// request contain its ID and its sender. A message of several lines becomes one line, so that
    /// clients cannot forge log lines. `suppressed` is the number of similar lines that were
    /// suppressed before it.
    pub fn format_line(&self, at: Timestamp, record: &Record<'_>, suppressed: u64) -> String {
        let mut fields = LogFields::default();
        if record.key_values().visit(&mut fields).is_err() {
            // The fields read before the error are still useful.
            fields.0.insert("incomplete".to_owned(), json!(true));
        }
        if record.target() == REFUSED_LOG {
            // The message already contains the kind.
            fields.0.remove("kind");
        }
        if suppressed > 0 {
            fields.0.insert("more_like_it".to_owned(), json!(suppressed));
        }
        for (name, value) in task::list_log_fields() {
            fields.0.insert(name.to_owned(), json!(value));
        }
        match self.format {
            LogFormat::Text => format_text(at, record, &fields),
            LogFormat::Json => format_json(at, record, fields),
        }
    }
}

/// Replaces the ID in each `node ID` by the node's name, because most code that logs knows only
/// IDs. Other IDs stay: they may be part of a command.
pub fn name_nodes(message: &str, names: &[(NodeId, String)]) -> String {
    let name_first = |piece: &str| {
        let (id, rest) = piece.split_at_checked(64)?;
        let id = NodeId::from_hex(id)?;
        names.iter().find(|(known, _)| *known == id).map(|(_, name)| format!("{name}{rest}"))
    };
    let pieces =
        message.split("node ").map(|piece| name_first(piece).unwrap_or_else(|| piece.to_owned()));
    Vec::from_iter(pieces).join("node ")
}

/// Begins each line with its syslog priority, which systemd's journal removes and filters by.
pub fn add_journal_priority(level: log::Level, text: &str) -> String {
    let priority = match level {
        log::Level::Error => 3,
        log::Level::Warn => 4,
        log::Level::Info => 6,
        log::Level::Debug | log::Level::Trace => 7,
    };
    text.lines().map(|line| format!("<{priority}>{line}\n")).collect()
}

fn parse_format(name: Option<&str>) -> Result<LogFormat, String> {
    match name {
        None | Some("" | "text") => Ok(LogFormat::Text),
        Some("json") => Ok(LogFormat::Json),
        Some(other) => Err(format!("MEWS_LOG_FORMAT={other:?}: unknown format; use text or json")),
    }
}

/// The fields of a line, by name.
#[derive(Default)]
struct LogFields(Map<String, serde_json::Value>);

impl<'kvs> VisitSource<'kvs> for LogFields {
    fn visit_pair(&mut self, key: Key<'kvs>, value: Value<'kvs>) -> Result<(), Error> {
        let mut presence = Presence { is_set: true };
        value.visit(&mut presence)?;
        if !presence.is_set {
            return Ok(());
        }
        let json = match (value.to_u64(), value.to_i64(), value.to_f64(), value.to_bool()) {
            (Some(number), ..) => json!(number),
            (None, Some(number), ..) => json!(number),
            (None, None, Some(number), _) => json!(number),
            (None, None, None, Some(flag)) => json!(flag),
            (None, None, None, None) => json!(value.to_string()),
        };
        self.0.insert(key.to_string(), json);
        Ok(())
    }
}

/// Tells a field whose value is `None` from the others.
struct Presence {
    is_set: bool,
}

impl VisitValue<'_> for Presence {
    fn visit_any(&mut self, _: Value<'_>) -> Result<(), Error> {
        Ok(())
    }

    fn visit_null(&mut self) -> Result<(), Error> {
        self.is_set = false;
        Ok(())
    }
}

/// The target that users see and filter by, such as `job::sync`. It does not depend on the crate of
/// a service.
fn strip_crate_name(target: &str) -> &str {
    let Some(path) = target.strip_prefix("mews_") else { return target };
    match path.split_once("::").unwrap_or((path, "")) {
        ("core", module) if !module.is_empty() => module,
        ("s3", module) if module.starts_with("web::") => module,
        ("admin" | "daemon" | "domain" | "job" | "s3", _) => path,
        _ => target,
    }
}

fn format_time(at: Timestamp) -> String {
    let format =
        format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    let nanos = i128::from(at.0) * 1_000_000;
    OffsetDateTime::from_unix_timestamp_nanos(nanos)
        .ok()
        .and_then(|when| when.format(format).ok())
        // After the year 9999, the number itself is still right.
        .unwrap_or_else(|| at.0.to_string())
}

fn format_text(at: Timestamp, record: &Record<'_>, fields: &LogFields) -> String {
    let when = format_time(at);
    let level = record.level();
    let target = strip_crate_name(record.target());
    let mut line = format!("{when} {level:<5} {target}: {}", record.args());
    for (name, value) in &fields.0 {
        write!(line, " {name}={}", format_value(name, value)).expect("text grows");
    }
    if line.contains(is_control) {
        line = line.chars().flat_map(escape_control).collect();
    }
    line
}

/// Quotes a text as in JSON, if it could pass for further fields. Names of objects always get
/// quotes, so that one search finds them all.
fn format_value(name: &str, value: &serde_json::Value) -> String {
    let needs_quotes = |c: char| c.is_whitespace() || c == '"';
    match value.as_str() {
        Some(word) if !QUOTED_FIELDS.contains(&name) && !word.contains(needs_quotes) => {
            word.to_owned()
        }
        Some(_) | None => escape_json(&value.to_string()),
    }
}

fn format_json(at: Timestamp, record: &Record<'_>, fields: LogFields) -> String {
    let mut object = fields.0;
    let names = [
        ("time", format_time(at)),
        ("level", record.level().to_string()),
        ("target", strip_crate_name(record.target()).to_owned()),
        ("message", record.args().to_string()),
    ];
    for (name, value) in names {
        object.insert(name.to_owned(), json!(value));
    }
    escape_json(&serde_json::Value::Object(object).to_string())
}

/// A character, or its escape sequence if it could control a terminal.
pub fn escape_control(c: char) -> Vec<char> {
    if is_control(c) { c.escape_default().collect() } else { vec![c] }
}

#[cfg(test)]
mod tests {
    use log::Level;

    use super::*;

    fn parse_config(rules: &str, form: &str) -> LogConfig {
        LogConfig::parse(Some(rules), Some(form)).expect("it makes sense")
    }

    #[test]
    fn each_line_for_the_journal_has_a_priority() {
        assert_eq!(add_journal_priority(Level::Warn, "one\n  two\n"), "<4>one\n<4>  two\n");
    }

    #[test]
    fn known_nodes_are_named() {
        let known = NodeId([1; 32]);
        let other = NodeId([2; 32]);
        let rest = format!("is behind node {other}; run `mews node forget {known}`");
        let named = name_nodes(&format!("node {known} {rest}"), &[(known, "attic".to_owned())]);
        assert_eq!(named, format!("node attic {rest}"));
    }

    #[test]
    fn levels_are_read_from_the_environment() {
        let level = |rules| LogConfig::parse(rules, None).map(|logging| logging.level);
        assert_eq!(level(None), Ok(LevelFilter::Info));
        assert_eq!(level(Some("")), Ok(LevelFilter::Info));
        assert_eq!(level(Some("debug")), Ok(LevelFilter::Debug));
        assert!(level(Some("loud")).is_err_and(|text| text.contains("off, error, warn")));
        assert!(level(Some("info,access=loud")).is_err_and(|text| text.contains("\"loud\"")));
        let form = LogConfig::parse(None, Some("xml"));
        assert!(form.is_err_and(|text| text.contains("use text or json")));
    }

    #[test]
    fn log_targets_can_have_their_own_level() {
        let logging = parse_config("warn, access=debug,s3=error,s3::copy=trace", "");
        assert_eq!(logging.max_level(), LevelFilter::Trace);
        assert!(
            logging.is_enabled("access", Level::Debug)
                && !logging.is_enabled("access", Level::Trace)
        );
        assert!(
            logging.is_enabled("node", Level::Warn) && !logging.is_enabled("node", Level::Info)
        );
        assert!(!logging.is_enabled("mews_s3::serve", Level::Warn));
        assert!(logging.is_enabled("mews_s3::copy::part", Level::Trace));
        assert!(
            logging.is_enabled("accessories", Level::Warn)
                && !logging.is_enabled("accessories", Level::Info)
        );
    }

    #[test]
    fn log_targets_of_services_have_no_crate_name() {
        let targets = ["mews_job", "mews_s3::web::serve", "mews_core::service", "mews_host::db"];
        assert_eq!(
            targets.map(strip_crate_name),
            ["job", "web::serve", "service", "mews_host::db"]
        );
    }

    #[test]
    fn log_line_has_time_level_and_target() {
        let at = Timestamp(1_795_357_083_042);
        let args = format_args!("disk {} is slow", 2);
        let record =
            Record::builder().level(Level::Warn).target("mews_core::block").args(args).build();
        let text = parse_config("", "").format_line(at, &record, 0);
        assert_eq!(text, "2026-11-22T14:18:03.042Z WARN  block: disk 2 is slow");
    }

    #[test]
    fn a_message_cannot_forge_a_second_line() {
        let args = format_args!("GET /a\n1970 ERROR x");
        let record = Record::builder().level(Level::Info).target("s3").args(args).build();
        let text = parse_config("", "").format_line(Timestamp(0), &record, 0);
        assert_eq!(text, "1970-01-01T00:00:00.000Z INFO  s3: GET /a\\n1970 ERROR x");
        let json = parse_config("", "json").format_line(Timestamp(0), &record, 0);
        let object: serde_json::Value = serde_json::from_str(&json).expect("it is JSON");
        assert_eq!(object["message"], "GET /a\n1970 ERROR x");
        assert!(!json.contains('\n'), "{json}");
    }

    #[test]
    fn a_field_cannot_forge_another_or_control_a_terminal() {
        let object = "Mu\u{308}ller\" source=\"x\\\n\u{1b}[2J\u{9b}\u{202e}";
        let fields: &[(&str, Value<'_>)] = &[
            ("bucket", Value::from("people")),
            ("client", Value::from("a status=200")),
            ("object", Value::from(object)),
            ("source", Value::null()),
        ];
        let args = format_args!("GET /\u{202e}");
        let record = Record::builder().target("access").key_values(&fields).args(args).build();
        let text = parse_config("", "").format_line(Timestamp(0), &record, 0);
        let end = concat!(
            r#"GET /\u{202e} bucket="people" client="a status=200" object="#,
            "\"Mu\u{308}ller",
            r#"\" source=\"x\\\n\u001b[2J\u009b\u202e""#
        );
        assert!(text.ends_with(end), "{text}");
        let json = parse_config("", "json").format_line(Timestamp(0), &record, 0);
        assert!(!json.contains(is_control), "{json:?}");
        let line: serde_json::Value = serde_json::from_str(&json).expect("it is JSON");
        assert_eq!((&line["object"], line.get("source")), (&json!(object), None));
    }

    #[test]
    fn structured_fields_appear_in_text_and_json_logs() {
        let fields: &[(&str, Value<'_>)] = &[
            ("operation", Value::from("GetObject")),
            ("status", Value::from(200_u16)),
            ("millis", Value::from(1.5)),
        ];
        let args = format_args!("GET /b/k");
        let record = Record::builder()
            .level(Level::Debug)
            .target("access")
            .key_values(&fields)
            .args(args)
            .build();
        let text = parse_config("", "").format_line(Timestamp(0), &record, 0);
        let end = "access: GET /b/k millis=1.5 operation=GetObject status=200";
        assert!(text.ends_with(end), "{text}");
        let json = parse_config("", "json").format_line(Timestamp(0), &record, 0);
        let object: serde_json::Value = serde_json::from_str(&json).expect("it is JSON");
        let expected = json!({
            "time": "1970-01-01T00:00:00.000Z", "level": "DEBUG", "target": "access",
            "message": "GET /b/k", "operation": "GetObject", "status": 200, "millis": 1.5,
        });
        assert_eq!(object, expected);
    }
}
