//! Parses the file of `mews apply`, and reports every error with its line.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use mews_core::{admin::api::ZoneRedundancy, s3::date, size, spelling, time::Timestamp};
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use crate::admin::change::NewParameters;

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
    /// Free text.
    pub tags: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct DesiredKey {
    pub create_bucket: Option<bool>,
    /// When the key expires; `None` inside is never.
    pub expires: Option<Option<Timestamp>>,
    /// The id of an imported key, and the file with its secret.
    pub import: Option<(String, PathBuf)>,
}

/// Website settings. Those that the file does not name stay as they are, or have the cluster's defaults.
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
    pub aliases: Vec<String>,
    /// Local aliases, by the name of their key.
    pub local_aliases: BTreeMap<String, Vec<String>>,
    /// The quota in bytes; `None` inside is unlimited.
    pub max_size: Option<Option<u64>>,
    /// The quota in objects; `None` inside is unlimited.
    pub max_objects: Option<Option<u64>>,
    /// The website settings; `None` inside disables the website.
    pub website: Option<Option<DesiredWebsite>>,
    /// Prefixes of publicly readable keys, or all keys if there are no prefixes; `None` inside disables public access.
    pub public: Option<Option<BTreeSet<String>>>,
    /// The permissions of each key (read, write, owner), by the key's name.
    pub allow: BTreeMap<String, [bool; 3]>,
}

impl DesiredBucket {
    /// The names of all keys in the bucket's settings.
    pub fn key_names(&self) -> impl Iterator<Item = &String> {
        self.allow.keys().chain(self.local_aliases.keys())
    }
}

/// The permissions, in the order of [`DesiredBucket::allow`].
const PERMISSIONS: [&str; 3] = ["read", "write", "owner"];

/// Parses a file. `Err` contains all errors in it.
pub fn parse_state(text: &str) -> Result<DesiredState, Vec<String>> {
    let mut reader = StateParser { text, problems: Vec::new() };
    let wanted = reader.parse_file();
    if reader.problems.is_empty() { Ok(wanted) } else { Err(reader.problems) }
}

struct StateParser<'a> {
    text: &'a str,
    problems: Vec<String>,
}

type Value<'i> = Spanned<DeValue<'i>>;

impl StateParser<'_> {
    fn report(&mut self, at: usize, what: impl std::fmt::Display) {
        let before = self.text.as_bytes().iter().take(at);
        let line = 1 + before.filter(|byte| **byte == b'\n').count();
        self.problems.push(format!("line {line}: {what}"));
    }

    fn parse_file(&mut self) -> DesiredState {
        let (top, errors) = DeTable::parse_recoverable(self.text);
        for error in &errors {
            let at = error.span().map_or(0, |span| span.start);
            self.report(at, format!("not TOML: {}", error.message()));
        }
        let mut wanted = DesiredState::default();
        if !errors.is_empty() {
            return wanted;
        }
        let top = top.get_ref();
        self.check_unknown_keys("", top, &["layout", "keys", "buckets"]);
        if let Some(layout) = self.read_table("layout", top.get("layout")) {
            self.read_layout(layout, &mut wanted);
        }
        for (name, table) in self.read_subtables("keys", top.get("keys")) {
            let key = self.read_key(&name, table);
            wanted.keys.insert(name, key);
        }
        for (name, table) in self.read_subtables("buckets", top.get("buckets")) {
            let bucket = self.read_bucket(&name, table);
            wanted.buckets.insert(name, bucket);
        }
        wanted
    }

    fn check_unknown_keys(&mut self, at: &str, table: &DeTable<'_>, known: &[&str]) {
        for (key, value) in table.iter() {
            let name = key.get_ref().as_ref();
            if known.contains(&name) {
                continue;
            }
            let nearest = spelling::find_nearest(known.iter().copied(), name).unwrap_or_default();
            let place = if at.is_empty() { String::new() } else { format!(" in [{at}]") };
            let advice = match self.quote_dotted_name(at, name, value, known) {
                Some(header) => format!("quote a name with dots: {header}"),
                None => format!("did you mean {nearest}?"),
            };
            self.report(key.span().start, format!("unknown key {name}{place}; {advice}"));
        }
    }

    /// The right header, if TOML has split the name in one such as `[buckets.www.example.org]` into tables.
    fn quote_dotted_name(
        &self,
        at: &str,
        part: &str,
        value: &Value<'_>,
        known: &[&str],
    ) -> Option<String> {
        let mut sections = ["buckets.", "keys.", "layout.nodes."].into_iter();
        let (section, start) = sections.find_map(|it| Some((it, at.strip_prefix(it)?)))?;
        let is_part = |part: &str, value: &Value<'_>| {
            let is_inline = self.text.as_bytes().get(value.span().start) == Some(&b'{');
            let is_option = spelling::find_suggestion(known.iter().copied(), part).is_some();
            value.get_ref().is_table() && !is_inline && !is_option
        };
        let (mut name, mut value) =
            is_part(part, value).then(|| (format!("{start}.{part}"), value))?;
        while let Some((part, inner)) =
            value.get_ref().as_table()?.iter().find(|(part, inner)| is_part(part.get_ref(), inner))
        {
            (name, value) = (format!("{name}.{}", part.get_ref()), inner);
        }
        Some(format!("[{section}\"{name}\"]"))
    }

    fn report_expected(&mut self, value: &Value<'_>, name: &str, expected: &str) {
        self.report(value.span().start, format!("{name} must be {expected}"));
    }

    fn read_table<'t, 'i>(
        &mut self,
        name: &str,
        value: Option<&'t Value<'i>>,
    ) -> Option<&'t DeTable<'i>> {
        let value = value?;
        let table = value.get_ref().as_table();
        if table.is_none() {
            self.report_expected(value, name, "a table");
        }
        table
    }

    /// The tables in a table, by name.
    fn read_subtables<'t, 'i>(
        &mut self,
        name: &str,
        value: Option<&'t Value<'i>>,
    ) -> Vec<(String, &'t DeTable<'i>)> {
        let Some(table) = self.read_table(name, value) else { return Vec::new() };
        let below = table.iter().filter_map(|(key, value)| {
            let below = self.read_table(&format!("{name}.{}", key.get_ref()), Some(value))?;
            Some((key.get_ref().to_string(), below))
        });
        below.collect()
    }

    fn read_string(&mut self, name: &str, value: Option<&Value<'_>>) -> Option<String> {
        let value = value?;
        let text = value.get_ref().as_str().filter(|text| !text.is_empty());
        if text.is_none() {
            self.report_expected(value, name, "a quoted string");
        }
        text.map(str::to_owned)
    }

    fn read_bool(&mut self, name: &str, value: Option<&Value<'_>>) -> Option<bool> {
        let value = value?;
        let is = value.get_ref().as_bool();
        if is.is_none() {
            self.report_expected(value, name, "true or false");
        }
        is
    }

    fn read_strings(&mut self, name: &str, value: Option<&Value<'_>>) -> Vec<String> {
        let Some(value) = value else { return Vec::new() };
        let Some(list) = value.get_ref().as_array() else {
            self.report_expected(value, name, "a list of strings");
            return Vec::new();
        };
        list.iter().filter_map(|text| self.read_string(name, Some(text))).collect()
    }

    /// An integer, or a string that `word` parses.
    fn read_number<N: std::str::FromStr, T>(
        &mut self,
        name: &str,
        value: Option<&Value<'_>>,
        expected: &str,
        word: impl Fn(&str) -> Option<T>,
        number: impl Fn(N) -> T,
    ) -> Option<T> {
        let value = value?;
        let plain = value.get_ref().as_integer().and_then(|integer| integer.as_str().parse().ok());
        let found = plain.map(number).or_else(|| word(value.get_ref().as_str()?));
        if found.is_none() {
            self.report_expected(value, name, expected);
        }
        found
    }

    fn read_layout(&mut self, layout: &DeTable<'_>, wanted: &mut DesiredState) {
        self.check_unknown_keys(
            "layout",
            layout,
            &["replication_factor", "zone_redundancy", "primary_zone", "nodes"],
        );
        wanted.parameters.replication_factor = self.read_number(
            "replication_factor",
            layout.get("replication_factor"),
            "a number",
            |_| None,
            |number| number,
        );
        wanted.parameters.zone_redundancy = self.read_number(
            "zone_redundancy",
            layout.get("zone_redundancy"),
            "a number, or \"maximum\"",
            |word| (word == "maximum").then_some(ZoneRedundancy::Maximum),
            ZoneRedundancy::AtLeast,
        );
        let primary_zone = self.read_string("primary_zone", layout.get("primary_zone"));
        wanted.parameters.primary_zone = primary_zone.map(|zone| (zone != "none").then_some(zone));
        for (name, table) in self.read_subtables("layout.nodes", layout.get("nodes")) {
            let role = self.read_role(&name, table);
            wanted.nodes.insert(name, role);
        }
    }

    fn read_role(&mut self, node: &str, table: &DeTable<'_>) -> DesiredRole {
        let at = format!("layout.nodes.{node}");
        self.check_unknown_keys(&at, table, &["zone", "capacity", "gateway", "tags"]);
        let zone = self.read_string("zone", table.get("zone"));
        let gateway = self.read_bool("gateway", table.get("gateway")) == Some(true);
        let capacity = self.read_number(
            "capacity",
            table.get("capacity"),
            "a size, such as \"500G\" or \"2T\"",
            |text| size::parse(text).ok(),
            |bytes| bytes,
        );
        if zone.is_none() && !table.contains_key("zone") {
            self.problems.push(format!("[{at}] zone is missing"));
        }
        if gateway == table.contains_key("capacity") {
            self.problems.push(format!("[{at}] needs either capacity or gateway = true"));
        }
        let tags = self.read_strings("tags", table.get("tags"));
        DesiredRole { zone: zone.unwrap_or_default(), capacity, tags }
    }

    fn read_key(&mut self, name: &str, table: &DeTable<'_>) -> DesiredKey {
        let at = format!("keys.{name}");
        self.check_unknown_keys(&at, table, &["create_bucket", "expires", "id", "secret_file"]);
        let create_bucket = self.read_bool("create_bucket", table.get("create_bucket"));
        let expires = self.read_expiry(table.get("expires"));
        let id = self.read_string("id", table.get("id"));
        let secret = self.read_string("secret_file", table.get("secret_file"));
        if id.is_some() != secret.is_some() {
            self.problems.push(format!("[{at}] needs both id and secret_file, or neither"));
        }
        DesiredKey { create_bucket, expires, import: id.zip(secret.map(PathBuf::from)) }
    }

    /// A TOML date, or a string with a date or `never`.
    fn read_expiry(&mut self, value: Option<&Value<'_>>) -> Option<Option<Timestamp>> {
        let value = value?;
        let written = value.get_ref().as_datetime().map(ToString::to_string);
        let expiry = match written.as_deref().or_else(|| value.get_ref().as_str()) {
            Some("never") => Some(None),
            Some(text) if text.contains('T') => date::parse_iso8601(text.as_bytes()).map(Some),
            Some(day) => date::parse_iso8601(format!("{day}T00:00:00Z").as_bytes()).map(Some),
            None => None,
        };
        if expiry.is_none() {
            self.report_expected(
                value,
                "expires",
                "a date or time, such as 2030-01-31 or 2030-01-31T12:00:00Z, or \"never\"",
            );
        }
        expiry
    }

    fn read_bucket(&mut self, name: &str, table: &DeTable<'_>) -> DesiredBucket {
        let at = format!("buckets.{name}");
        let known =
            ["aliases", "local_aliases", "max_size", "max_objects", "website", "public", "allow"];
        self.check_unknown_keys(&at, table, &known);
        let none = |word: &str| (word == "none").then_some(None);
        DesiredBucket {
            aliases: self.read_strings("aliases", table.get("aliases")),
            local_aliases: self.read_local_aliases(&at, table.get("local_aliases")),
            max_size: self.read_number(
                "max_size",
                table.get("max_size"),
                "a size, such as \"10G\", or \"none\"",
                |text| none(text).or_else(|| size::parse(text).ok().map(Some)),
                Some,
            ),
            max_objects: self.read_number(
                "max_objects",
                table.get("max_objects"),
                "a number, or \"none\"",
                none,
                Some,
            ),
            website: self.read_website(&at, table.get("website")),
            public: self.read_public(&at, table.get("public")),
            allow: self.read_permissions(&at, table.get("allow")),
        }
    }

    fn read_website(
        &mut self,
        at: &str,
        value: Option<&Value<'_>>,
    ) -> Option<Option<DesiredWebsite>> {
        let value = value?;
        match value.get_ref().as_bool() {
            Some(true) => return Some(Some(DesiredWebsite::default())),
            Some(false) => return Some(None),
            None => {}
        }
        let Some(table) = value.get_ref().as_table() else {
            self.report_expected(
                value,
                "website",
                "true, false, or { index = \"...\", error = \"...\" }",
            );
            return None;
        };
        self.check_unknown_keys(&format!("{at}.website"), table, &["index", "error"]);
        let index = self.read_string("index", table.get("index"));
        let error = self.read_string("error", table.get("error"));
        Some(Some(DesiredWebsite { index, error: error.map(|key| (key != "none").then_some(key)) }))
    }

    fn read_public(
        &mut self,
        at: &str,
        value: Option<&Value<'_>>,
    ) -> Option<Option<BTreeSet<String>>> {
        let value = value?;
        if let Some(is) = value.get_ref().as_bool() {
            return Some(is.then(BTreeSet::new));
        }
        let table = value.get_ref().as_table();
        let prefixes = table.and_then(|table| table.get("prefixes"));
        // An empty list would be ambiguous: it could mean no objects or all objects.
        let given = prefixes
            .is_some_and(|list| list.get_ref().as_array().is_none_or(|list| !list.is_empty()));
        let (Some(table), true) = (table, given) else {
            self.report_expected(value, "public", "true, false, or { prefixes = [\"...\"] }");
            return None;
        };
        self.check_unknown_keys(&format!("{at}.public"), table, &["prefixes"]);
        Some(Some(self.read_strings("prefixes", prefixes).into_iter().collect()))
    }

    fn read_local_aliases(
        &mut self,
        at: &str,
        value: Option<&Value<'_>>,
    ) -> BTreeMap<String, Vec<String>> {
        let Some(table) = self.read_table(&format!("{at}.local_aliases"), value) else {
            return BTreeMap::new();
        };
        let names = table.iter().map(|(key, value)| {
            let key = key.get_ref().to_string();
            let names = self.read_strings(&key, Some(value));
            (key, names)
        });
        names.collect()
    }

    fn read_permissions(
        &mut self,
        at: &str,
        value: Option<&Value<'_>>,
    ) -> BTreeMap<String, [bool; 3]> {
        let Some(table) = self.read_table(&format!("{at}.allow"), value) else {
            return BTreeMap::new();
        };
        let mut allow = BTreeMap::new();
        for (key, value) in table.iter() {
            let name = key.get_ref().to_string();
            let words = self.read_strings(&name, Some(value));
            for word in &words {
                if !PERMISSIONS.contains(&word.as_str()) {
                    self.report(
                        value.span().start,
                        format!("{word}: unknown permission; use read, write or owner"),
                    );
                }
            }
            allow.insert(name, PERMISSIONS.map(|what| words.iter().any(|word| word == what)));
        }
        allow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            tags: vec!["ssd".to_owned()],
        };
        assert_eq!(wanted.nodes["attic"], attic);
        assert_eq!(wanted.nodes["1f3a"].capacity, None);
        assert_eq!(
            (wanted.parameters.replication_factor, wanted.parameters.zone_redundancy),
            (Some(3), Some(ZoneRedundancy::Maximum))
        );
        assert_eq!(wanted.keys["phone"], DesiredKey::default());
        let import = Some(("AKIA".to_owned(), PathBuf::from("old.secret")));
        let old = DesiredKey { create_bucket: Some(false), expires: Some(None), import };
        assert_eq!(wanted.keys["old"], old);
        let day = Timestamp(1_896_048_000_000);
        assert_eq!(wanted.keys["guest"].expires, Some(Some(day)));
        let photos = &wanted.buckets["photos"];
        assert_eq!(photos.aliases, ["pictures"]);
        assert_eq!(photos.local_aliases["phone"], ["mine"]);
        assert_eq!(photos.max_size, Some(Some(200_000_000_000)));
        assert_eq!(photos.max_objects, Some(None));
        let site = DesiredWebsite { index: None, error: Some(Some("404.html".to_owned())) };
        assert_eq!(photos.website, Some(Some(site)));
        let shared = ["img/", "doc/"].map(str::to_owned);
        assert_eq!(photos.public, Some(Some(shared.into())));
        assert_eq!(photos.allow["phone"], [true, true, false]);
        assert_eq!(photos.allow["old"], [false; 3]);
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
            ("{ prefixes = \"a/\" }", "line 2: prefixes must be a list of strings"),
            ("{ prefixes = [\"\"] }", "line 2: prefixes must be a quoted string"),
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
            "[bucket.photos]\n[buckets.music]\nmax_size = \"much\"\nmax_object = 1\n\
             allow = { phone = [\"reed\"] }\nwebsite = 3\n[layout.nodes.attic]\ncapacity = \"1T\"\ngateway = true\n\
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
