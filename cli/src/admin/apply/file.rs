//! Parses the file of `mews apply`, and reports every error with its line.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use mews_admin_api::api::ZoneRedundancy;
use mews_base::{size, spelling, time::Timestamp};
use mews_daemon::{
    config::reader::{ConfigReader, Located, Table, parse_integer},
    moment,
};
use toml::{Spanned, de::DeValue};

use crate::admin::bucket::check_error_document;
use crate::admin::{bucket::origin::require_origin, change::NewParameters};

/// The desired state. Settings that the file does not name stay as they are.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DesiredState {
    /// Roles, by host name or prefix of a node id.
    pub nodes: BTreeMap<String, DesiredRole>,
    pub parameters: NewParameters,
    /// By name.
    pub keys: BTreeMap<String, DesiredKey>,
    /// By name.
    pub buckets: BTreeMap<String, DesiredBucket>,
}

/// The role of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredRole {
    pub zone: String,
    /// The offered bytes; `None` for a gateway.
    pub capacity: Option<u64>,
    /// Free text. `None` keeps the present tags.
    pub tags: Option<Vec<String>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct DesiredKey {
    pub create_bucket: Option<bool>,
    /// The quotas, as those of a bucket.
    pub max_size: Option<Option<u64>>,
    pub max_objects: Option<Option<u64>>,
    /// When the key expires; `None` inside is never.
    pub expires: Option<Option<Timestamp>>,
    /// The id of an imported key, and the file with its secret.
    pub import: Option<(String, PathBuf)>,
}

/// Website settings. Those that the file does not name stay as they are, or have the cluster's
/// defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredWebsite {
    /// The object to serve for a folder.
    pub index: Option<String>,
    /// The object to serve for an error; `None` inside is Mews's own page.
    pub error: Option<Option<String>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct DesiredBucket {
    /// Additional global aliases.
    pub aliases: Option<Vec<String>>,
    /// Local aliases, by the name of their key.
    pub local_aliases: Option<BTreeMap<String, Vec<String>>>,
    /// The quota in bytes; `None` inside is unlimited.
    pub max_size: Option<Option<u64>>,
    /// The quota in objects; `None` inside is unlimited.
    pub max_objects: Option<Option<u64>>,
    /// The website settings; `None` inside disables the website.
    pub website: Option<Option<DesiredWebsite>>,
    /// Prefixes of publicly readable keys, or all keys if there are no prefixes; `None` inside
    /// disables public access.
    pub public: Option<Option<BTreeSet<String>>>,
    /// The origins of the file's own CORS rule, sorted. An empty list removes that rule.
    pub cors_origins: Option<Vec<String>>,
    /// The permissions of each key (read, write, owner), by the key's name.
    pub allow: Option<BTreeMap<String, [bool; 3]>>,
}

impl DesiredBucket {
    /// The names of all keys in the bucket's settings.
    pub fn key_names(&self) -> impl Iterator<Item = &String> {
        let granted = self.allow.iter().flat_map(BTreeMap::keys);
        granted.chain(self.local_aliases.iter().flat_map(BTreeMap::keys))
    }
}

/// The permissions, in the order of [`DesiredBucket::allow`].
pub const PERMISSIONS: [&str; 3] = ["read", "write", "owner"];

/// Parses a file. `Err` contains all errors in it.
pub fn parse_state(text: &str) -> Result<DesiredState, Vec<String>> {
    let mut reader = ConfigReader::new(text);
    let wanted = reader.parse().map(|file| read_state(&mut reader, Table::new(&file)));
    let errors = reader.errors.iter().map(|error| match error.line {
        Some(line) => format!("line {line}: {}", error.text),
        None => error.text.clone(),
    });
    wanted.filter(|_| reader.errors.is_empty()).ok_or_else(|| errors.collect())
}

fn read_state(reader: &mut ConfigReader, top: Table) -> DesiredState {
    check_keys(reader, "", top, &["layout", "keys", "buckets"]);
    let mut wanted = DesiredState::default();
    if let Some(layout) = read_table(reader, top, "layout") {
        wanted.parameters = read_parameters(reader, layout);
        wanted.nodes = read_map(reader, layout, "nodes", read_role);
    }
    wanted.keys = read_map(reader, top, "keys", read_key);
    wanted.buckets = read_map(reader, top, "buckets", read_bucket);
    wanted
}

/// `at` is the header of the table.
fn check_keys(reader: &mut ConfigReader, at: &str, table: Table, known: &[&str]) {
    for (key, value) in table.table.iter().filter(|(key, _)| !known.contains(&&**key.get_ref())) {
        let name = key.get_ref();
        let line = reader.line_at(key.span().start);
        let nearest = spelling::find_nearest(known.iter().copied(), name).unwrap_or_default();
        let place = if at.is_empty() { String::new() } else { format!(" in [{at}]") };
        let is_bucket = at.starts_with("buckets.");
        let advice = match quote_dotted_name(reader.text, at, name, value, known) {
            _ if is_bucket && (name.starts_with("expir") || name.starts_with("lifecycle")) => {
                "this file never deletes objects, so use `mews bucket expire`".to_owned()
            }
            _ if is_bucket && name == "cors" => "did you mean cors_origins?".to_owned(),
            Some(header) => format!("quote a name with dots: {header}"),
            None => format!("did you mean {nearest}?"),
        };
        reader.error_at(line, format!("unknown key {name}{place}; {advice}"));
    }
}

/// The right header, if TOML has split the name in one such as `[buckets.www.example.org]` into
/// tables.
fn quote_dotted_name(
    text: &str,
    at: &str,
    part: &str,
    value: &Spanned<DeValue>,
    known: &[&str],
) -> Option<String> {
    let mut sections = ["buckets.", "keys.", "layout.nodes."].into_iter();
    let (section, start) = sections.find_map(|it| Some((it, at.strip_prefix(it)?)))?;
    let is_part = |part: &str, value: &Spanned<DeValue>| {
        let is_inline = text.as_bytes().get(value.span().start) == Some(&b'{');
        let is_option = spelling::find_suggestion(known.iter().copied(), part).is_some();
        value.get_ref().is_table() && !is_inline && !is_option
    };
    let (mut name, mut value) = is_part(part, value).then(|| (format!("{start}.{part}"), value))?;
    while let Some((part, inner)) =
        value.get_ref().as_table()?.iter().find(|(part, inner)| is_part(part.get_ref(), inner))
    {
        name = format!("{name}.{}", part.get_ref());
        value = inner;
    }
    Some(format!("[{section}\"{name}\"]"))
}

fn read_table<'t, 'i>(
    reader: &mut ConfigReader,
    parent: Table<'t, 'i>,
    key: &str,
) -> Option<Table<'t, 'i>> {
    Some(Table::new(reader.read_value(parent, key, "a table", DeValue::as_table)?.value))
}

/// Reads a table whose keys are the user's names. `read` gets that table, and one name.
fn read_map<T>(
    reader: &mut ConfigReader,
    parent: Table,
    key: &str,
    read: fn(&mut ConfigReader, Table, &str) -> Option<T>,
) -> BTreeMap<String, T> {
    let Some(table) = read_table(reader, parent, key) else { return BTreeMap::new() };
    let names = table.table.keys().map(Spanned::get_ref);
    names.filter_map(|name| Some((name.to_string(), read(reader, table, name)?))).collect()
}

fn read_string(reader: &mut ConfigReader, table: Table, key: &str) -> Option<String> {
    Some(reader.string(table, key)?.value)
}

fn read_strings(reader: &mut ConfigReader, table: Table, key: &str) -> Vec<String> {
    let texts = reader.strings(table, key);
    for empty in texts.iter().filter(|text| text.value.is_empty()) {
        reader.error_at(empty.line, format!("{key} has an empty string"));
    }
    texts.into_iter().map(|text| text.value).collect()
}

/// As [`ConfigReader::read_value`], but the string `word` gives `None` inside.
fn read_or_word<T>(
    reader: &mut ConfigReader,
    table: Table,
    [key, expected, word]: [&str; 3],
    parse: fn(&DeValue) -> Option<T>,
) -> Option<Option<T>> {
    let parse =
        |it: &DeValue| if it.as_str() == Some(word) { Some(None) } else { parse(it).map(Some) };
    Some(reader.read_value(table, key, &format!("{expected}, or \"{word}\""), parse)?.value)
}

fn parse_size(value: &DeValue) -> Option<u64> {
    parse_integer(value).or_else(|| size::parse(value.as_str()?).ok())
}

/// A TOML date or time, or a string with one.
fn parse_time(value: &DeValue) -> Option<Timestamp> {
    let text = value.as_datetime().map(ToString::to_string).or(value.as_str().map(Into::into))?;
    moment::parse_fixed_time(&text)
}

fn read_parameters(reader: &mut ConfigReader, table: Table) -> NewParameters {
    let known = ["replication_factor", "zone_redundancy", "primary_zone", "nodes"];
    check_keys(reader, "layout", table, &known);
    let copies = reader.read_value(table, "replication_factor", "a number", parse_integer);
    let zones =
        read_or_word(reader, table, ["zone_redundancy", "a number", "maximum"], parse_integer);
    let primary = read_string(reader, table, "primary_zone");
    NewParameters {
        replication_factor: copies.map(|it| it.value),
        zone_redundancy: zones
            .map(|it| it.map_or(ZoneRedundancy::Maximum, ZoneRedundancy::AtLeast)),
        primary_zone: primary.map(|zone| (zone != "none").then_some(zone)),
    }
}

fn read_role(reader: &mut ConfigReader, nodes: Table, name: &str) -> Option<DesiredRole> {
    let table = read_table(reader, nodes, name)?;
    let at = format!("layout.nodes.{name}");
    check_keys(reader, &at, table, &["zone", "capacity", "gateway", "tags"]);
    let zone = read_string(reader, table, "zone").unwrap_or_default();
    let gateway = reader.bool(table, "gateway") == Some(true);
    let expected = "a size, such as \"500G\" or \"2T\"";
    let capacity = reader.read_value(table, "capacity", expected, parse_size).map(|it| it.value);
    if !table.has("zone") {
        reader.error(format!("[{at}] zone is missing"));
    }
    if gateway == table.has("capacity") {
        reader.error(format!("[{at}] needs either capacity or gateway = true"));
    }
    let tags = table.has("tags").then(|| read_strings(reader, table, "tags"));
    Some(DesiredRole { zone, capacity, tags })
}

fn read_key(reader: &mut ConfigReader, keys: Table, name: &str) -> Option<DesiredKey> {
    let table = read_table(reader, keys, name)?;
    let at = format!("keys.{name}");
    check_keys(
        reader,
        &at,
        table,
        &["create_bucket", "max_size", "max_objects", "expires", "id", "secret_file"],
    );
    let create_bucket = reader.bool(table, "create_bucket");
    let expected = "a date or time, such as 2030-01-31 or 2030-01-31T12:00:00Z";
    let expires = read_or_word(reader, table, ["expires", expected, "never"], parse_time);
    let [id, secret] = ["id", "secret_file"].map(|key| read_string(reader, table, key));
    if id.is_some() != secret.is_some() {
        reader.error(format!("[{at}] needs both id and secret_file, or neither"));
    }
    let [max_size, max_objects] = read_quotas(reader, table);
    Some(DesiredKey {
        create_bucket,
        max_size,
        max_objects,
        expires,
        import: id.zip(secret.map(PathBuf::from)),
    })
}

fn read_quotas(reader: &mut ConfigReader, table: Table) -> [Option<Option<u64>>; 2] {
    [
        read_or_word(reader, table, ["max_size", "a size, such as \"10G\"", "none"], parse_size),
        read_or_word(reader, table, ["max_objects", "a number", "none"], parse_integer),
    ]
}

fn read_bucket(reader: &mut ConfigReader, buckets: Table, name: &str) -> Option<DesiredBucket> {
    let table = read_table(reader, buckets, name)?;
    let at = format!("buckets.{name}");
    let known = [
        "aliases",
        "local_aliases",
        "max_size",
        "max_objects",
        "website",
        "public",
        "cors_origins",
        "allow",
    ];
    check_keys(reader, &at, table, &known);
    let [max_size, max_objects] = read_quotas(reader, table);
    Some(DesiredBucket {
        aliases: table.has("aliases").then(|| read_strings(reader, table, "aliases")),
        local_aliases: table.has("local_aliases").then(|| {
            read_map(reader, table, "local_aliases", |reader, aliases, key| {
                Some(read_strings(reader, aliases, key))
            })
        }),
        max_size,
        max_objects,
        website: read_website(reader, table, &at),
        public: read_public(reader, table, &at),
        cors_origins: read_cors_origins(reader, table),
        allow: table.has("allow").then(|| read_map(reader, table, "allow", read_permissions)),
    })
}

fn read_cors_origins(reader: &mut ConfigReader, bucket: Table) -> Option<Vec<String>> {
    if !bucket.has("cors_origins") {
        return None;
    }
    let mut origins = BTreeSet::new();
    for Located { line, value } in reader.strings(bucket, "cors_origins") {
        match require_origin(&value) {
            Ok(origin) => {
                origins.insert(origin);
            }
            Err(reason) => reader.error_at(line, reason),
        }
    }
    Some(origins.into_iter().collect())
}

fn read_website(
    reader: &mut ConfigReader,
    bucket: Table,
    at: &str,
) -> Option<Option<DesiredWebsite>> {
    if let Some(is_enabled) = bucket.table.get("website")?.get_ref().as_bool() {
        return Some(is_enabled.then(DesiredWebsite::default));
    }
    let expected = "true, false, or { index = \"...\", error = \"...\" }";
    let table =
        Table::new(reader.read_value(bucket, "website", expected, DeValue::as_table)?.value);
    check_keys(reader, &format!("{at}.website"), table, &["index", "error"]);
    let [index, error] = ["index", "error"].map(|key| read_string(reader, table, key));
    if let Some(Err(reason)) = error.as_deref().map(check_error_document) {
        reader.error(format!("[{at}] {reason}"));
    }
    Some(Some(DesiredWebsite { index, error: error.map(|key| (key != "none").then_some(key)) }))
}

fn read_public(
    reader: &mut ConfigReader,
    bucket: Table,
    at: &str,
) -> Option<Option<BTreeSet<String>>> {
    if let Some(is_enabled) = bucket.table.get("public")?.get_ref().as_bool() {
        return Some(is_enabled.then(BTreeSet::new));
    }
    let expected = "true, false, or { prefixes = [\"...\"] }";
    let Located { value: table, .. } = reader.read_value(bucket, "public", expected, |value| {
        let table = value.as_table()?;
        // An empty list would be ambiguous: it could mean no objects or all objects.
        let list = table.get("prefixes")?.get_ref().as_array();
        list.is_none_or(|list| !list.is_empty()).then_some(Table::new(table))
    })?;
    check_keys(reader, &format!("{at}.public"), table, &["prefixes"]);
    Some(Some(read_strings(reader, table, "prefixes").into_iter().collect()))
}

fn read_permissions(reader: &mut ConfigReader, allow: Table, key: &str) -> Option<[bool; 3]> {
    let words = reader.strings(allow, key);
    for Located { line, value } in words.iter().filter(|it| !PERMISSIONS.contains(&&*it.value)) {
        reader.error_at(*line, format!("{value}: unknown permission; use read, write or owner"));
    }
    Some(PERMISSIONS.map(|name| words.iter().any(|word| word.value == name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_in_each_form_of_toml() {
        for (text, value) in [("0x10", 16), ("1_000", 1000), ("18446744073709551615", u64::MAX)] {
            let file = format!("[layout.nodes.attic]\nzone = 'home'\ncapacity = {text}");
            assert_eq!(parse_state(&file).unwrap().nodes["attic"].capacity, Some(value));
        }
    }

    #[test]
    fn full_apply_file_is_parsed() {
        let wanted = parse_state(
            r#"
            [layout]
            replication_factor = 3
            zone_redundancy = "maximum"
            [layout.nodes.attic]
            zone = "home"
            capacity = "2T"
            tags = ["ssd"]
            [layout.nodes.1f3a]
            zone = "office"
            gateway = true
            [keys.phone]
            [keys.guest]
            expires = 2030-01-31
            [keys.old]
            id = "AKIA"
            secret_file = "old.secret"
            create_bucket = false
            max_size = "1k"
            expires = "never"
            [buckets.photos]
            aliases = ["pictures"]
            max_size = "200G"
            max_objects = "none"
            website = { error = "404.html" }
            public = { prefixes = ["img/", "doc/"] }
            local_aliases = { phone = ["mine"] }
            allow = { phone = ["read", "write"], old = [] }
            "#,
        );
        let wanted = wanted.expect("it is right");
        let attic = DesiredRole {
            zone: "home".to_owned(),
            capacity: Some(2_000_000_000_000),
            tags: Some(vec!["ssd".to_owned()]),
        };
        assert_eq!(wanted.nodes["attic"], attic);
        assert_eq!(wanted.nodes["1f3a"].capacity, None);
        assert_eq!(
            (wanted.parameters.replication_factor, wanted.parameters.zone_redundancy),
            (Some(3), Some(ZoneRedundancy::Maximum))
        );
        assert_eq!(wanted.keys["phone"], DesiredKey::default());
        let import = Some(("AKIA".to_owned(), PathBuf::from("old.secret")));
        let old = DesiredKey {
            create_bucket: Some(false),
            expires: Some(None),
            import,
            max_size: Some(Some(1000)),
            max_objects: None,
        };
        assert_eq!(wanted.keys["old"], old);
        let day = Timestamp(1_896_048_000_000);
        assert_eq!(wanted.keys["guest"].expires, Some(Some(day)));
        let photos = &wanted.buckets["photos"];
        assert_eq!(photos.aliases, Some(vec!["pictures".to_owned()]));
        assert_eq!(photos.local_aliases.as_ref().unwrap()["phone"], ["mine"]);
        assert_eq!(photos.max_size, Some(Some(200_000_000_000)));
        assert_eq!(photos.max_objects, Some(None));
        let site = DesiredWebsite { index: None, error: Some(Some("404.html".to_owned())) };
        assert_eq!(photos.website, Some(Some(site)));
        let shared = ["img/", "doc/"].map(str::to_owned);
        assert_eq!(photos.public, Some(Some(shared.into())));
        let allow = photos.allow.as_ref().unwrap();
        assert_eq!(allow["phone"], [true, true, false]);
        assert_eq!(allow["old"], [false; 3]);
    }

    #[test]
    fn expiry_accepts_toml_datetimes_and_strings() {
        let noon = Timestamp(1_896_048_000_000 + 12 * 3_600_000);
        for time in ["2030-01-31T12:00:00Z", "\"2030-01-31T12:00:00Z\"", "2030-01-31 12:00:00Z"] {
            let wanted = parse_state(&format!("[keys.k]\nexpires = {time}\n")).expect(time);
            assert_eq!(wanted.keys["k"].expires, Some(Some(noon)), "{time}");
        }
        for wrong in ["\"soon\"", "30", "2030-01-31T12:00:00", "12:00:00", "\"30d\""] {
            let problems = parse_state(&format!("[keys.k]\nexpires = {wrong}\n")).expect_err(wrong);
            assert!(problems[0].starts_with("line 2: expires must be a date or time"), "{wrong}");
        }
    }

    #[test]
    fn public_accepts_a_bool_or_a_nonempty_prefix_list() {
        let public = |value: &str| {
            parse_state(&format!("[buckets.b]\npublic = {value}\n"))
                .map(|wanted| wanted.buckets["b"].public.clone())
        };
        assert_eq!(public("true"), Ok(Some(Some(BTreeSet::new()))));
        assert_eq!(public("false"), Ok(Some(None)));
        let must = "line 2: public must be true, false, or { prefixes = [\"...\"] }";
        for wrong in ["\"all\"", "[\"a/\"]", "{ prefixes = [] }", "{}"] {
            assert_eq!(public(wrong), Err(vec![must.to_owned()]), "{wrong}");
        }
        for (wrong, problem) in [
            (
                "{ prefixes = \"a/\" }",
                r#"line 2: prefixes must be a list of strings: ["...", "..."]"#,
            ),
            ("{ prefixes = [\"\"] }", "line 2: prefixes has an empty string"),
            (
                "{ prefixes = [\"a/\"], prefix = \"b/\" }",
                "line 2: unknown key prefix in [buckets.b.public]; did you mean prefixes?",
            ),
        ] {
            assert_eq!(public(wrong), Err(vec![problem.to_owned()]), "{wrong}");
        }
    }

    #[test]
    fn all_file_errors_are_reported_with_line_numbers() {
        let problems = parse_state(
            "[bucket.photos]\n[buckets.music]\n\
             max_size = \"much\"\nmax_object = 1\n\
             allow = { phone = [\"reed\"] }\n\
             website = 3\n[layout.nodes.attic]\n\
             capacity = \"1T\"\ngateway = true\n\
             [keys.k]\nid = \"A\"\ncreate_bucket = \"yes\"\n",
        );
        let expected = [
            "line 1: unknown key bucket; did you mean buckets?",
            "[layout.nodes.attic] zone is missing",
            "[layout.nodes.attic] needs either capacity or gateway = true",
            "line 12: create_bucket must be true or false",
            "[keys.k] needs both id and secret_file, or neither",
            "line 4: unknown key max_object in [buckets.music]; did you mean max_objects?",
            "line 3: max_size must be a size, such as \"10G\", or \"none\"",
            "line 6: website must be true, false, or { index = \"...\", error = \"...\" }",
            "line 5: reed: unknown permission; use read, write or owner",
        ];
        assert_eq!(problems.expect_err("much is wrong"), expected);
        let problems = parse_state("[buckets").expect_err("it is no TOML");
        assert!(problems[0].starts_with("line 1: not TOML"), "{problems:?}");
    }

    #[test]
    fn unquoted_name_with_dots_gets_its_quoted_header() {
        for (text, advice) in [
            ("[buckets.www.example.org]\nwebsite = true", r#"dots: [buckets."www.example.org"]"#),
            ("[buckets.my.site.allow]", r#"dots: [buckets."my.site"]"#),
            ("[keys.ann.lee]", r#"dots: [keys."ann.lee"]"#),
            ("[buckets.site.alow]", "did you mean allow?"),
            ("[buckets.site]\nweb = { index = 'a' }", "did you mean website?"),
        ] {
            let problems = parse_state(text).expect_err(text);
            assert!(problems[0].ends_with(advice), "{problems:?}");
        }
    }
}
