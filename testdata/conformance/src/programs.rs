//! The programs under test.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

/// The folder with the programs, `target/PROFILE`.
static BINARY_DIR: LazyLock<PathBuf> = LazyLock::new(build_programs);

pub fn mewsd() -> PathBuf {
    BINARY_DIR.join("mewsd")
}

pub fn mewsd_smol() -> PathBuf {
    BINARY_DIR.join("mewsd-smol")
}

pub fn mews() -> PathBuf {
    BINARY_DIR.join("mews")
}

/// The folder `target`.
pub fn target_dir() -> &'static Path {
    BINARY_DIR.parent().expect("a profile's folder is in another one")
}

/// Brings the programs up to date: a test cannot depend on the programs of other packages. Returns
/// their folder.
fn build_programs() -> PathBuf {
    let test_program = env::current_exe().expect("the path of this program");
    // target/PROFILE/build/PACKAGE/HASH/out/NAME
    let dir = test_program.ancestors().nth(5).expect("a program that cargo built");
    let profile = match dir.file_name().and_then(|name| name.to_str()) {
        Some("debug") => "dev",
        Some(profile) => profile,
        None => panic!("{} is in no profile's folder", test_program.display()),
    };
    let mut build = Command::new(env!("CARGO"));
    // Examples enable the features of dev-dependencies, as tests do. So this reuses the build of
    // `cargo test --workspace`.
    build.args(["build", "--quiet", "--workspace", "--bins", "--examples", "--profile", profile]);
    // Cargo passes variables about its package to a test. A build script that reads them would find
    // them changed, and cause a rebuild of all its dependents.
    let of_package = |name: &str| {
        ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|of| name.starts_with(of))
    };
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(of_package) {
            build.env_remove(name);
        }
    }
    assert!(build.status().expect("cargo runs").success(), "the programs do not build");
    dir.to_owned()
}
