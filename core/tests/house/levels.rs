//! Every table, field, variant, S3 operation and call of the Admin API has a level: see
//! `mews_core::level`.

use std::{collections::BTreeSet, fs, path::Path};

use mews_core::{
    admin_api::call::Call,
    level::{Feature, Level, items::list_levels},
    s3::request::{Operation, operations},
    store::Table,
};
use syn::{Attribute, Fields, LitStr};

/// The folders with the types of messages and rows.
const ENCODED_TYPE_FOLDERS: [&str; 5] =
    ["base/src", "store/src", "cluster/src", "domain/src", "job/src"];

/// An item as in `level-11.txt`: its kind or its type, and its name.
type ItemName = (String, String);

fn own_name((group, name): (&str, &str)) -> ItemName {
    (group.to_owned(), name.to_owned())
}

/// The words of the attributes with this name, such as `derive`, each with its value if that is a
/// string.
fn list_options(attributes: &[Attribute], name: &str) -> Vec<(String, Option<String>)> {
    let mut options = Vec::new();
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident(name)) {
        let parsed = attribute.parse_nested_meta(|meta| {
            let word = meta.path.segments.last().expect("a path").ident.to_string();
            let value = meta.value().and_then(|value| value.parse::<LitStr>()).ok();
            options.push((word, value.map(|value| value.value())));
            Ok(())
        });
        parsed.expect("words, or words with strings");
    }
    options
}

/// The name that serde encodes; `None` if it skips the field.
fn find_encoded_name(attributes: &[Attribute], own: String) -> Option<String> {
    let options = list_options(attributes, "serde");
    let renamed = options.iter().find(|(word, _)| word == "rename");
    let name = renamed.and_then(|(_, name)| name.clone()).unwrap_or(own);
    options.iter().all(|(word, _)| word != "skip").then_some(name)
}

/// The encoded names of fields. Those of a tuple have their positions; a single one is not encoded
/// as a field.
fn list_fields(fields: &Fields) -> Vec<String> {
    if matches!(fields, Fields::Unnamed(_)) && fields.len() == 1 {
        return Vec::new();
    }
    let name = |(at, field): (usize, &syn::Field)| {
        let own = field.ident.as_ref().map_or(at.to_string(), ToString::to_string);
        find_encoded_name(&field.attrs, own)
    };
    fields.iter().enumerate().filter_map(name).collect()
}

/// The fields and variants of all types in a source file that derive `Serialize`.
fn find_fields(source: &str) -> BTreeSet<ItemName> {
    let is_encoded = |attributes: &[Attribute]| {
        list_options(attributes, "derive").iter().any(|(word, _)| word == "Serialize")
    };
    let mut found = BTreeSet::new();
    for mut item in syn::parse_file(source).expect("Rust").items {
        if let syn::Item::Macro(call) = &item
            && call.mac.path.segments.last().is_some_and(|name| name.ident == "named_enum")
        {
            item = call.mac.parse_body().expect("an enum");
        }
        if let syn::Item::Struct(item) = &item
            && is_encoded(&item.attrs)
        {
            let fields = list_fields(&item.fields).into_iter();
            found.extend(fields.map(|field| (item.ident.to_string(), field)));
        }
        if let syn::Item::Enum(item) = &item
            && is_encoded(&item.attrs)
        {
            for variant in &item.variants {
                let name = find_encoded_name(&variant.attrs, variant.ident.to_string());
                let Some(name) = name else { continue };
                let fields = list_fields(&variant.fields).into_iter();
                let names = fields.map(|field| format!("{name}.{field}")).chain([name.clone()]);
                found.extend(names.map(|name| (item.ident.to_string(), name)));
            }
        }
    }
    found
}

fn find_items() -> BTreeSet<ItemName> {
    let core = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files =
        ENCODED_TYPE_FOLDERS.iter().flat_map(|folder| super::list_sources(&core.join(folder)));
    let files = files.filter(|file| {
        // That file has the JSON and XML of rules, not their rows.
        !file.ends_with("domain/src/cors.rs")
            && !file.strip_prefix(core).unwrap_or(file).to_string_lossy().contains("tests")
    });
    let fields = files.flat_map(|file| find_fields(&fs::read_to_string(file).expect("a source")));
    // An operation that is refused, or answered as never set, stores nothing.
    let is_supported =
        |op: &Operation| !matches!(op, Operation::Unsupported { .. } | Operation::ReadUnset { .. });
    let operations = operations().filter(is_supported).map(|op| ("operation", op.name()));
    let calls = Call::ALL.iter().map(|call| ("call", call.name()));
    let others =
        Table::ALL.into_iter().map(|table| ("table", table.name())).chain(operations).chain(calls);
    fields.chain(others.map(own_name)).collect()
}

#[test]
fn every_encoded_field_and_call_has_a_compatibility_level() {
    let found = find_items();
    let listed = list_levels().into_keys().map(own_name).collect();
    let new: Vec<_> = found.difference(&listed).collect();
    assert!(new.is_empty(), "add these to the newest testdata/encodings/level-N.txt: {new:?}");
    let gone: Vec<_> = listed.difference(&found).collect();
    assert!(gone.is_empty(), "nodes of the previous release still send or store these: {gone:?}");
}

#[test]
fn new_calls_are_gated_at_their_listed_level() {
    let listed = list_levels();
    for call in Call::ALL {
        let level = listed[&("call", call.name())];
        let needed = (level > Level::OLDEST_PEER).then_some(level);
        assert_eq!(call.level(), needed, "{call:?}");
    }
}

#[test]
fn no_gate_of_the_previous_release_is_left() {
    let features = Feature::ALL.iter().map(|feature| (format!("{feature:?}"), feature.level()));
    let calls = Call::ALL.iter().filter_map(|call| Some((call.name().to_owned(), call.level()?)));
    let old = Vec::from_iter(features.chain(calls).filter(|(_, level)| *level < Level::CURRENT));
    assert!(old.is_empty(), "all peers understand these, so delete their gates: {old:?}");
}

#[test]
fn no_s3_operation_needs_a_gate() {
    let is_new = |((group, _), level): &((&str, &str), Level)| {
        *group == "operation" && *level > Level::OLDEST_PEER
    };
    let new = Vec::from_iter(list_levels().into_iter().filter(is_new));
    assert!(new.is_empty(), "give these a `Feature`, and exempt them here: {new:?}");
}

#[test]
fn fields_and_variants_are_found_by_their_encoded_names() {
    let source = r#"
        #[derive(Clone, serde::Serialize)]
        struct Row { #[serde(rename = "s", default)] size: u64, #[serde(skip)] cached: bool }
        #[derive(Serialize)]
        enum Guard { Always, #[serde(rename = "r")] Rules { since: u64 }, Pair(u8, u8) }
        #[derive(Clone)]
        struct Local { field: u8 }
    "#;
    let found = find_fields(source).into_iter().map(|(of, name)| format!("{of} {name}"));
    let expected =
        "Guard Always, Guard Pair, Guard Pair.0, Guard Pair.1, Guard r, Guard r.since, Row s";
    assert_eq!(found.collect::<Vec<_>>().join(", "), expected);
}
