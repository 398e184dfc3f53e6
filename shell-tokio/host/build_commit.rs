//! The build script of the three programs: sets `MEWS_COMMIT` to the commit that they are built
//! from, and `cfg(unoptimised)`.
//!
//! Only they depend on it, so that a new commit rebuilds no library. Builds without Git can set the
//! variable themselves.

use std::{path::Path, process::Command};

/// The output of a Git command; `None` without Git, or outside of a repository.
fn run_git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok().filter(|_| output.status.success())?;
    Some(text.trim().to_owned())
}

fn main() {
    mark_unoptimised_build();
    set_commit();
}

fn mark_unoptimised_build() {
    println!("cargo::rustc-check-cfg=cfg(unoptimised)");
    if std::env::var_os("OPT_LEVEL").is_some_and(|level| level == "0") {
        println!("cargo::rustc-cfg=unoptimised");
    }
}

fn set_commit() {
    println!("cargo::rerun-if-env-changed=MEWS_COMMIT");
    // Sources that were unpacked inside of another repository are not tracked by it.
    let is_tracked = run_git(&["ls-files", "--error-unmatch", "Cargo.toml"]).is_some();
    if std::env::var_os("MEWS_COMMIT").is_some() || !is_tracked {
        return;
    }
    if let Some(commit) = run_git(&["rev-parse", "--short=7", "HEAD"]) {
        println!("cargo::rustc-env=MEWS_COMMIT={commit}");
    }
    // `HEAD` changes with a checkout, and its log with each commit. A missing file would cause a
    // rebuild each time.
    let files = ["HEAD", "logs/HEAD"].map(|name| run_git(&["rev-parse", "--git-path", name]));
    for file in
        files.into_iter().flatten().filter(|file| Path::new(file).try_exists().unwrap_or(true))
    {
        println!("cargo::rerun-if-changed={file}");
    }
}
