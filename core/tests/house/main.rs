//! Source rules that the compiler cannot check: where `async` and IO are banned, module layering, file length.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod levels;
mod manual;

use std::{
    fs,
    path::{Path, PathBuf},
};

fn list_sources(under: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![under.to_owned()];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = fs::read_dir(&folder) else { continue };
        for entry in entries {
            let path = entry.expect("readable folder").path();
            if path.is_dir() && !path.ends_with("target") {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "rs") {
                files.push(path);
            }
        }
    }
    assert!(!files.is_empty(), "no sources under {}", under.display());
    files.sort();
    files
}

/// The sources of the pure crates, all but the simulator.
fn pure_crate_dirs() -> [PathBuf; 12] {
    let core = Path::new(env!("CARGO_MANIFEST_DIR"));
    [
        "base",
        "http",
        "wire",
        "store",
        "cluster",
        "domain",
        "s3",
        "job",
        "daemon",
        "admin-api",
        "admin",
        ".",
    ]
    .map(|folder| core.join(folder).join("src"))
}

/// The code of a file: without its comments, and without the tests at its end.
fn read_code(file: &Path) -> String {
    let text = fs::read_to_string(file).expect("readable source");
    let text = text.split("\n#[cfg(test)]\nmod tests").next().unwrap_or_default();
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn state_machine_modules_contain_no_async() {
    let core = Path::new(env!("CARGO_MANIFEST_DIR"));
    for module in ["wire/src", "store/src", "cluster/src/node", "cluster/src/placement"] {
        for file in list_sources(&core.join(module)) {
            let code = read_code(&file);
            let waits =
                code.contains("async fn") || code.contains("async move") || code.contains(".await");
            assert!(!waits, "{}: no async in this room; write the state machine", file.display());
        }
    }
}

#[test]
fn core_uses_no_clock_thread_socket_or_file() {
    let banned = [
        "std::fs",
        "std::net",
        "std::thread",
        "std::env",
        "Instant::now",
        "SystemTime",
        "thread::spawn",
    ];
    for file in pure_crate_dirs().iter().flat_map(|folder| list_sources(folder)) {
        let code = read_code(&file);
        for name in banned {
            assert!(!code.contains(name), "{}: {name} belongs to a shell", file.display());
        }
    }
}

#[test]
fn source_files_have_at_most_650_lines() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for folder in ["core", "shell-smol", "shell-tokio", "cli", "testdata"] {
        for file in list_sources(&top.join(folder)) {
            let lines = fs::read_to_string(&file).expect("readable source").lines().count();
            assert!(lines <= 650, "{}: {lines} lines; split it by meaning", file.display());
        }
    }
}

#[test]
fn jobs_and_daemon_do_not_depend_on_s3() {
    let core = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut crates = vec!["job".to_owned(), "daemon".to_owned()];
    while let Some(name) = crates.pop() {
        let manifest = fs::read_to_string(core.join(&name).join("Cargo.toml")).expect("a manifest");
        let section = manifest.split("\n[").find(|section| section.starts_with("dependencies]"));
        for line in section.expect("dependencies").lines() {
            let used = line.strip_prefix("mews-").and_then(|rest| rest.split(['.', ' ']).next());
            assert_ne!(used, Some("s3"), "mews-{name}: move the shared code to mews-domain");
            crates.extend(used.map(str::to_owned));
        }
    }
}
