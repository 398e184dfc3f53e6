//! Finds an item by its id, a prefix of its id, or its name.

use mews_core::spelling;
use serde_json::Value;

use super::{
    Client, Failure, LIST_PAGE,
    confirm::confirm_or_warn,
    value::{list, text},
};
use crate::terminal;

/// An item that a user can name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// The id in the Admin API.
    pub id: String,
    pub names: Vec<String>,
}

/// A kind of items.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// The singular, for sentences.
    pub one: &'static str,
    /// The plural, for sentences.
    pub several: &'static str,
    pub list: &'static str,
}

pub const KEYS: Kind = Kind { one: "access key", several: "access keys", list: "mews key list" };
pub const BUCKETS: Kind = Kind { one: "bucket", several: "buckets", list: "mews bucket list" };
pub const NODES: Kind = Kind { one: "node", several: "nodes", list: "mews status" };
pub const TOKENS: Kind =
    Kind { one: "admin token", several: "admin tokens", list: "mews token list" };

/// The item with this id or else this name. Otherwise, the only one whose id or name has this prefix.
pub fn one<'a>(kind: Kind, all: &'a [Named], wanted: &str) -> Result<&'a Named, Failure> {
    if let Some(found) = all.iter().find(|it| it.id == wanted) {
        return Ok(found);
    }
    let by_name = |it: &&Named| it.names.iter().any(|name| name == wanted);
    let by_beginning = |it: &&Named| {
        let name = it.names.iter().any(|name| name.starts_with(wanted));
        !wanted.is_empty() && (name || begins(&it.id, wanted))
    };
    let mut found: Vec<&Named> = all.iter().filter(by_name).collect();
    if found.is_empty() {
        found = all.iter().filter(by_beginning).collect();
    }
    only(kind, all, &found, wanted)
}

/// As [`one`], for destructive commands: a name must be complete, but a prefix of an id suffices.
pub fn exactly<'a>(kind: Kind, all: &'a [Named], wanted: &str) -> Result<&'a Named, Failure> {
    let found = one(kind, all, wanted)?;
    let whole = found.names.iter().any(|name| name == wanted) || begins(&found.id, wanted);
    if whole {
        return Ok(found);
    }
    let name = found.names.first().map_or(found.id.as_str(), String::as_str);
    Err(Failure::Failed(format!(
        "no {} has the exact name {wanted}. Destructive commands need the full name; did you mean {name}?",
        kind.one
    )))
}

/// A shorter prefix of an ID may be the beginning of a name, or a mistyped one.
const ID_PREFIX_MIN: usize = 8;

/// As [`one`], for commands that grant access. An abbreviation needs a confirmation.
pub fn resolve_for_grant(kind: Kind, all: &[Named], wanted: &str) -> Result<String, Failure> {
    let found = one(kind, all, wanted)?;
    let is_id = found.id == wanted || (wanted.len() >= ID_PREFIX_MIN && begins(&found.id, wanted));
    if !is_id && !found.names.iter().any(|name| name == wanted) {
        let name = terminal::escape(found.names.first().unwrap_or(&found.id));
        confirm_or_warn(&format!("no {} is named {wanted}; this applies to {name}", kind.one))?;
    }
    Ok(found.id.clone())
}

pub fn bucket_for_grant(client: &Client, wanted: &str) -> Result<String, Failure> {
    resolve_for_grant(BUCKETS, &buckets(client)?, wanted)
}

pub fn key_for_grant(client: &Client, wanted: &str) -> Result<String, Failure> {
    resolve_for_grant(KEYS, &keys(client)?, wanted)
}

/// Hexadecimal ids are case-insensitive.
fn begins(id: &str, wanted: &str) -> bool {
    id.get(..wanted.len()).is_some_and(|start| start.eq_ignore_ascii_case(wanted))
}

fn only<'a>(
    kind: Kind,
    all: &[Named],
    found: &[&'a Named],
    wanted: &str,
) -> Result<&'a Named, Failure> {
    match found {
        [one] => Ok(one),
        [] => {
            let names = all.iter().flat_map(|it| it.names.iter().map(String::as_str));
            let meant = spelling::probable(names, wanted);
            let meant = meant
                .map(|name| format!(" Did you mean {}?", terminal::escape(name)))
                .unwrap_or_default();
            Err(Failure::Failed(format!(
                "no {} matches {wanted}.{meant} See `{}`",
                kind.one, kind.list
            )))
        }
        several => {
            let names: Vec<String> =
                several.iter().map(|it| terminal::escape(&shown(it))).collect();
            Err(Failure::Failed(format!(
                "{wanted} is ambiguous: {} {} match: {}. Use a longer prefix",
                several.len(),
                kind.several,
                names.join(", ")
            )))
        }
    }
}

fn shown(it: &Named) -> String {
    match it.names.first() {
        Some(name) => format!("{} ({name})", it.id),
        None => it.id.clone(),
    }
}

fn named(all: &Value, name: &str) -> Vec<Named> {
    let names = |it: &Value| it[name].as_str().filter(|name| !name.is_empty()).map(str::to_owned);
    let one = |it: &Value| Named { id: text(&it["id"]), names: names(it).into_iter().collect() };
    // Items without an id are defined in a configuration file, not by the API.
    list(all).iter().filter(|it| !it["id"].is_null()).map(one).collect()
}

pub fn keys(client: &Client) -> Result<Vec<Named>, Failure> {
    Ok(named(&client.get_all("ListKeys", LIST_PAGE)?, "name"))
}

pub fn key(client: &Client, wanted: &str) -> Result<String, Failure> {
    Ok(one(KEYS, &keys(client)?, wanted)?.id.clone())
}

/// All admin tokens, except those in configuration files.
pub fn tokens(client: &Client) -> Result<Vec<Named>, Failure> {
    Ok(named(&client.get("ListAdminTokens", &[])?, "name"))
}

/// All buckets. Their names are the global aliases, or else the local ones.
pub fn buckets(client: &Client) -> Result<Vec<Named>, Failure> {
    Ok(list(&client.get_all("ListBuckets", LIST_PAGE)?).iter().map(bucket_names).collect())
}

fn bucket_names(bucket: &Value) -> Named {
    let global: Vec<String> = list(&bucket["globalAliases"]).iter().map(text).collect();
    let local = list(&bucket["localAliases"]).iter().map(|local| text(&local["alias"]));
    let names = if global.is_empty() { local.collect() } else { global };
    Named { id: text(&bucket["id"]), names }
}

pub fn bucket(client: &Client, wanted: &str) -> Result<String, Failure> {
    Ok(one(BUCKETS, &buckets(client)?, wanted)?.id.clone())
}

/// All nodes in a cluster status.
pub fn nodes_of(status: &Value) -> Vec<Named> {
    named(&status["nodes"], "hostname")
}

pub fn node(client: &Client, wanted: &str) -> Result<String, Failure> {
    let is_id = wanted.len() == 64 && wanted.bytes().all(|b| b.is_ascii_hexdigit());
    if is_id {
        // Accept a full id that the queried node does not know.
        return Ok(wanted.to_ascii_lowercase());
    }
    let status = client.get("GetClusterStatus", &[])?;
    Ok(one(NODES, &nodes_of(&status), wanted)?.id.clone())
}

/// Selects nodes for calls: `self`, `*` or an id.
pub fn selector(client: &Client, wanted: &str) -> Result<String, Failure> {
    if wanted == "self" || wanted == "*" { Ok(wanted.to_owned()) } else { node(client, wanted) }
}

/// The answers of the selected nodes.
pub fn at_nodes(
    client: &Client,
    call: &str,
    wanted: &str,
    body: Option<&Value>,
) -> Result<Value, Failure> {
    let query = [("node", &*selector(client, wanted)?)];
    match body {
        Some(body) => client.post_at(call, &query, body),
        None => client.get(call, &query),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some() -> Vec<Named> {
        let one = |id: &str, names: &[&str]| Named {
            id: id.to_owned(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
        };
        vec![
            one("11aa", &["photos", "pictures"]),
            one("11bb", &["photos-old"]),
            one("22cc", &["music"]),
            one("33dd", &["twin"]),
            one("44ee", &["twin"]),
        ]
    }

    #[test]
    fn one_is_found_by_its_id_its_name_or_the_beginning_of_either() {
        for (wanted, id) in [
            ("11aa", "11aa"),
            ("photos", "11aa"),
            ("pict", "11aa"),
            ("photos-", "11bb"),
            ("22", "22cc"),
            ("22C", "22cc"),
            ("m", "22cc"),
        ] {
            let found = one(BUCKETS, &some(), wanted).map(|it| it.id.clone());
            assert!(matches!(&found, Ok(found) if found == id), "{wanted}: {found:?}");
        }
    }

    #[test]
    fn several_or_none_are_named_with_what_to_do() {
        for (wanted, reason) in [
            ("11", "11 is ambiguous: 2 buckets match: 11aa (photos), 11bb (photos-old). Use"),
            ("twin", "twin is ambiguous: 2 buckets match: 33dd (twin), 44ee (twin)"),
            ("phtos", "no bucket matches phtos. Did you mean photos? See `mews bucket list`"),
            ("zzz", "no bucket matches zzz. See `mews bucket list`"),
            ("", "no bucket matches . See"),
        ] {
            let Err(Failure::Failed(text)) = one(BUCKETS, &some(), wanted) else {
                panic!("{wanted}")
            };
            assert!(text.starts_with(reason), "{text}");
        }
    }

    #[test]
    fn what_cannot_be_taken_back_needs_a_whole_name_or_an_id() {
        for (wanted, id) in [("music", "22cc"), ("22", "22cc"), ("pictures", "11aa")] {
            let found = exactly(BUCKETS, &some(), wanted).map(|it| it.id.clone());
            assert!(matches!(&found, Ok(found) if found == id), "{wanted}: {found:?}");
        }
        let Err(Failure::Failed(text)) = exactly(BUCKETS, &some(), "mus") else { panic!("found") };
        assert!(text.contains("did you mean music?"), "{text}");
    }
}
