//! Source rules that the compiler cannot check: where `async` and IO are banned, module layering,
//! file length, the width of comments.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod job_layers;
mod levels;
mod manual;
mod readme;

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
    let text = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn state_machine_modules_contain_no_async() {
    let core = Path::new(env!("CARGO_MANIFEST_DIR"));
    for module in ["wire/src", "store/src", "cluster/src/node", "cluster/src/placement"] {
        for file in list_sources(&core.join(module)) {
            let code = read_code(&file);
            let mut words = code.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
            let waits = words.any(|word| word == "async" || word == "await");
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

/// Any other lookup can crash a static program.
#[test]
fn programs_resolve_names_only_with_mews_lookup() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folders = ["shell-tokio/host", "shell-tokio/backup", "shell-smol", "shell-tokio", "cli"];
    let files = folders.iter().flat_map(|folder| list_sources(&top.join(folder).join("src")));
    for file in files.filter(|file| !file.to_string_lossy().ends_with("tests.rs")) {
        let code = read_code(&file);
        for name in ["ToSocketAddrs", "TcpStream::connect(", "lookup_host", "net::resolve"] {
            assert!(!code.contains(name), "{}: use mews_lookup, not {name}", file.display());
        }
    }
}

/// They are unsafe for object keys and for listening ports: see `ARCHITECTURE.md`.
#[test]
fn only_admin_calls_use_http_types_and_async_h1() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folders = ["core", "shell-smol", "shell-tokio", "cli", "testdata"];
    let allowed = ["cli/src/client/admin_call.rs", "core/tests/house/main.rs"];
    let files = folders.iter().flat_map(|folder| list_sources(&top.join(folder)));
    for file in files.filter(|file| !allowed.iter().any(|path| file.ends_with(path))) {
        let code = read_code(&file);
        for name in ["http_types", "async_h1"] {
            assert!(!code.contains(name), "{}: {name} is only for /v2/ calls", file.display());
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

/// The numbers of the comment lines that should be wrapped. Tables, code and a single long word,
/// such as a URL, cannot be.
fn find_wide_comments(source: &str) -> Vec<usize> {
    let mut is_in_code = false;
    let mut wide = Vec::new();
    for (line, number) in source.lines().zip(1..) {
        let Some(comment) = line.trim_start().strip_prefix("//") else { continue };
        let text = comment.trim_start_matches(['/', '!']).trim_start();
        is_in_code ^= text.starts_with("```");
        let is_link_definition = text.starts_with('[') && text.split(' ').count() == 2;
        let can_wrap = text.contains(' ') && !text.starts_with('|') && !is_link_definition;
        if line.chars().count() > 100 && can_wrap && !is_in_code {
            wide.push(number);
        }
    }
    wide
}

/// rustfmt wraps comments only in its nightly builds.
#[test]
fn comments_wrap_at_100_columns() {
    let long = "word ".repeat(20);
    let sample = format!("// {long}\n/// | {long}\n//! ```\n//! {long}\n//! ```\n/// {long}\n");
    assert_eq!(find_wide_comments(&sample), [1, 6]);

    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for folder in ["core", "shell-smol", "shell-tokio", "cli", "testdata"] {
        for file in list_sources(&top.join(folder)) {
            let wide = find_wide_comments(&fs::read_to_string(&file).expect("readable source"));
            assert!(wide.is_empty(), "{}: wrap the comments in lines {wide:?}", file.display());
        }
    }
}

/// Operators do not read logs, so a job must say whether a failure lasts.
#[test]
fn jobs_log_warnings_and_errors_only_through_their_reports() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("job/src");
    for file in list_sources(&sources).into_iter().filter(|it| *it != sources.join("report.rs")) {
        let code = read_code(&file);
        let found = ["warn!", "error!", "log!"].into_iter().find(|name| code.contains(name));
        assert_eq!(found, None, "{}: use `fail!` or `note!` of `report`", file.display());
    }
}

#[test]
fn jobs_and_daemon_do_not_depend_on_s3() {
    assert_independent("job", &["s3"]);
    assert_independent("daemon", &["s3"]);
}

#[test]
fn command_line_does_not_depend_on_the_admin_server_or_jobs() {
    assert_independent("../cli", &["core", "admin", "job", "host"]);
}

#[test]
fn core_does_not_depend_on_crates_with_io() {
    assert_independent(".", &CRATES_WITH_IO);
    assert_independent("sim", &CRATES_WITH_IO);
}

const CRATES_WITH_IO: [&str; 4] = ["host", "backup", "local", "lookup"];

/// The folder of the crate `mews-NAME`, relative to `core`.
fn locate_crate(name: &str) -> String {
    match name {
        "core" => ".".to_owned(),
        _ if CRATES_WITH_IO.contains(&name) => format!("../shell-tokio/{name}"),
        _ => name.to_owned(),
    }
}

/// Also follows the dependencies of dependencies. `folder` is relative to `core`.
fn assert_independent(folder: &str, banned: &[&str]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).join("Cargo.toml");
    let manifest = fs::read_to_string(path).expect("a manifest");
    let section = manifest.split("\n[").find(|section| section.starts_with("dependencies]"));
    let lines = section.expect("dependencies").lines();
    for used in lines.filter_map(|line| line.strip_prefix("mews-")?.split(['.', ' ']).next()) {
        assert!(!banned.contains(&used), "{folder} uses mews-{used}: move the shared code down");
        assert_independent(&locate_crate(used), banned);
    }
}
