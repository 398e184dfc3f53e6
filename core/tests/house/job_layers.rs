//! The layers of `core/job`: a module imports only from its own layer and from lower ones, and no
//! imports form a cycle.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use super::{list_sources, read_code};

/// The top-level modules, lowest layer first.
const LAYERS: [(&str, &[&str]); 5] = [
    (
        "helpers",
        &[
            "file_presence",
            "outcome",
            "report",
            "pacing",
            "pages",
            "pass",
            "row_origin",
            "rows",
            "version_name",
        ],
    ),
    ("facts", &["facts"]),
    ("rules for deleting", &["gc"]),
    ("rules for returning rows", &["returning"]),
    (
        "jobs",
        &[
            "block",
            "certificates",
            "events",
            "intents",
            "keep",
            "lifecycle",
            "orphans",
            "queue",
            "quotas",
            "rebalance",
            "repair",
            "reshard",
            "snapshot",
            "sync",
            "trash",
            "usage",
            "variables",
            "watch",
        ],
    ),
];

/// The types that `lib.rs` re-exports from `mews-cluster`. Any other item of `lib.rs` would hide an
/// import.
const REEXPORTS: [&str; 4] = ["FetchProgress", "Job", "JobOutcome", "OffloadProgress"];

/// For each top-level module, the other ones that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The files below `lib.rs`, without the tests. Each comes with the path of its module.
fn list_modules() -> Vec<(PathBuf, Vec<String>)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("job/src");
    let mut modules = Vec::new();
    for file in list_sources(&root) {
        let relative = file.strip_prefix(&root).expect("a file of the crate").with_extension("");
        let mut path: Vec<String> =
            relative.iter().map(|name| name.to_string_lossy().into()).collect();
        path.pop_if(|name| name == "mod");
        if path[0] != "lib" && path[0] != "tests" {
            modules.push((file, path));
        }
    }
    modules
}

/// Adds each full path of a tree such as `a::{b, c::d}` to `paths`. Returns the text after the
/// tree.
fn expand_paths<'t>(
    text: &'t str,
    mut path: Vec<&'t str>,
    paths: &mut Vec<Vec<&'t str>>,
) -> &'t str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') {
            rest = expand_paths(rest, path.clone(), paths);
            // Skips an `as` clause, too.
            rest = &rest[rest.find([',', '}']).expect("the end of the group")..];
            rest = rest.trim_prefix(',');
        }
        return &rest.trim_start()[1..];
    }
    let is_in_name = |letter: char| letter.is_alphanumeric() || letter == '_' || letter == '*';
    let (name, rest) = text.split_at(text.find(|letter| !is_in_name(letter)).unwrap_or(text.len()));
    path.push(name);
    match rest.strip_prefix("::") {
        Some(rest) => expand_paths(rest, path, paths),
        None => {
            paths.push(path);
            rest
        }
    }
}

/// The items of the crate's root through which the code of this module names anything, in imports
/// or elsewhere.
fn find_used_roots(code: &str, module: &[String]) -> BTreeSet<String> {
    let mut paths = Vec::new();
    let mut rest = code;
    while let Some(start) = ["crate::", "super::"].iter().filter_map(|word| rest.find(word)).min() {
        rest = expand_paths(&rest[start..], Vec::new(), &mut paths);
    }
    let mut roots = BTreeSet::new();
    for path in paths {
        let mut resolved: Vec<&str> = module.iter().map(String::as_str).collect();
        for name in path {
            match name {
                "crate" => resolved.clear(),
                "super" => resolved.truncate(resolved.len() - 1),
                name => resolved.push(name),
            }
        }
        roots.insert(resolved[0].to_owned());
    }
    roots
}

fn read_imports() -> Imports {
    let mut imports = Imports::new();
    for (file, module) in list_modules() {
        let mut used = find_used_roots(&read_code(&file), &module);
        used.retain(|name| *name != module[0] && !REEXPORTS.contains(&name.as_str()));
        imports.entry(module[0].clone()).or_default().extend(used);
    }
    imports
}

fn find_layer(module: &str) -> usize {
    let layer = LAYERS.iter().position(|(_, modules)| modules.contains(&module));
    layer.unwrap_or_else(|| panic!("`{module}` is no module of any layer; add it to LAYERS"))
}

/// The modules that are part of a cycle, or import one.
fn find_cyclic_modules(mut imports: Imports) -> Vec<String> {
    loop {
        let left: BTreeSet<String> = imports.keys().cloned().collect();
        imports.retain(|_, used| !used.is_disjoint(&left));
        if imports.len() == left.len() {
            return left.into_iter().collect();
        }
    }
}

#[test]
fn job_modules_import_no_higher_layer() {
    for (module, used) in read_imports() {
        let layer = find_layer(&module);
        let (name, _) = LAYERS[layer];
        for other in used {
            assert!(
                find_layer(&other) <= layer,
                "`{module}` is among the {name}, but imports `{other}`"
            );
        }
    }
}

#[test]
fn job_modules_form_no_import_cycle() {
    let cyclic = find_cyclic_modules(read_imports());
    assert!(cyclic.is_empty(), "move the shared code down; these lead to a cycle: {cyclic:?}");
}

/// A plain timestamp would compare with any date, so a wrong choice of the clock would compile.
#[test]
fn jobs_read_the_wall_clock_only_by_its_types() {
    for (file, _) in list_modules() {
        let code: String = read_code(&file).split_whitespace().collect();
        // The date of a batch is always that of the own clock, and `.wall()` is the time of a
        // stamp.
        let dates_of_batches = code
            .split("Batch::new(")
            .skip(1)
            .filter(|call| call.split(',').next().is_some_and(|date| date.ends_with(".wall")));
        let readings = code.matches(".wall").count() - code.matches(".wall(").count();
        assert_eq!(readings, dates_of_batches.count(), "{}: use `cx.own_time()`", file.display());
    }
}

#[test]
fn imports_are_found_in_groups_in_expressions_and_through_super() {
    let code =
        "use crate::{a::{self, x as y}, b::*,};\nuse super::{own, super::c};\nf(crate::d::g(1));";
    let roots = find_used_roots(code, &["top".to_owned(), "inner".to_owned()]);
    assert_eq!(Vec::from_iter(roots), ["a", "b", "c", "d", "top"]);
}

#[test]
fn cycle_through_three_modules_is_found() {
    let edges = [("a", "b"), ("b", "c"), ("c", "a"), ("d", "e")];
    let imports = edges.map(|(from, to)| (from.to_owned(), BTreeSet::from([to.to_owned()])));
    assert_eq!(find_cyclic_modules(imports.into()), ["a", "b", "c"]);
}
