//! Fetches the clients from package registries into the build folder. Nothing is installed on the
//! machine.
//!
//! `requirements.txt` and `package-lock.json` in `testdata/clients` pin the versions; those of
//! Debian's packages depend on its release. Each kind is fetched once for each set of pins. A lock
//! protects this, because tests run concurrently. A test fails if its client cannot be fetched.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use ring::digest;

use crate::programs;

const REQUIREMENTS: &str = include_str!("../../../clients/requirements.txt");
const PACKAGE_JSON: &str = include_str!("../../../clients/package.json");
const PACKAGE_LOCK: &str = include_str!("../../../clients/package-lock.json");
/// Debian packages that contain nothing but a program.
const DEBIAN_PACKAGES: [&str; 2] = ["rclone", "restic"];
/// The package with promtool.
const PROMETHEUS: &str = "prometheus";

/// A virtual environment with the Python clients.
pub fn python_clients() -> PathBuf {
    python_venv("python", REQUIREMENTS)
}

/// A virtual environment of this kind with these requirements.
pub fn python_venv(kind: &str, requirements: &str) -> PathBuf {
    fetch_once(kind, requirements, |folder| pip_install(folder, requirements))
}

/// A folder with `node_modules`.
pub fn node_clients() -> PathBuf {
    fetch_once("node", &[PACKAGE_JSON, PACKAGE_LOCK].concat(), npm_install)
}

/// A folder with the programs of Debian's packages.
pub fn debian_clients() -> PathBuf {
    fetch_once("debian", &DEBIAN_PACKAGES.join(" "), |folder| {
        unpack_debian_packages(folder, &DEBIAN_PACKAGES)
    })
    .join("usr/bin")
}

/// Prometheus's own checker.
pub fn find_promtool() -> PathBuf {
    find_installed("promtool").unwrap_or_else(|| {
        let fetch = |folder: &Path| unpack_debian_packages(folder, &[PROMETHEUS]);
        fetch_once(PROMETHEUS, PROMETHEUS, fetch).join("usr/bin/promtool")
    })
}

/// Chromium is too large to be fetched for a test.
pub fn find_chromium() -> PathBuf {
    find_installed("chromium").expect("chromium is missing; install it: apt install chromium")
}

fn find_installed(program: &str) -> Option<PathBuf> {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&paths).map(|folder| folder.join(program)).find(|file| file.exists())
}

/// The folder for these pins. If it is not complete, `fetch` fills it.
fn fetch_once(kind: &str, pins: &str, fetch: impl Fn(&Path) -> Result<(), String>) -> PathBuf {
    let folder = programs::target_dir().join("clients");
    fs::create_dir_all(&folder).expect("a folder under target");
    let lock = File::create(folder.join(format!("{kind}.lock"))).expect("a file under target");
    lock.lock().expect("a lock on a file of ours");
    let hash = digest::digest(&digest::SHA256, pins.as_bytes());
    let ready = folder.join(format!("{kind}-{}", &hex::encode(hash)[..16]));
    let complete = ready.join("complete");
    if !complete.exists() {
        // A virtual environment contains its own path, so it must be created in its final place.
        let _ = fs::remove_dir_all(&ready);
        fs::create_dir_all(&ready).expect("a folder under target");
        fetch(&ready).unwrap_or_else(|error| panic!("{error}"));
        fs::write(&complete, pins).expect("a file under target");
    }
    ready
}

fn pip_install(folder: &Path, requirements: &str) -> Result<(), String> {
    let requirements = write_file(folder, "requirements.txt", requirements)?;
    run_command(Command::new("python3").args(["-m", "venv"]).arg(folder), "python3 -m venv")?;
    let mut pip = Command::new(folder.join("bin/python"));
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r"]);
    run_command(pip.arg(requirements), "PyPI (pip install)")
}

fn npm_install(folder: &Path) -> Result<(), String> {
    write_file(folder, "package.json", PACKAGE_JSON)?;
    write_file(folder, "package-lock.json", PACKAGE_LOCK)?;
    let mut npm = Command::new("npm");
    npm.args(["ci", "--no-audit", "--no-fund", "--loglevel=error"]).current_dir(folder);
    run_command(&mut npm, "the npm registry (npm ci)")
}

/// Unpacks Debian packages into a folder.
fn unpack_debian_packages(folder: &Path, names: &[&str]) -> Result<(), String> {
    let download = |options: &[String]| {
        let mut apt = Command::new("apt-get");
        apt.args(options).arg("download").args(names).current_dir(folder);
        run_command(&mut apt, "Debian (apt-get download)")
    };
    if download(&[]).is_err() {
        // A fresh container has no package lists. They go into the build folder, because tests must
        // not change the machine's.
        let lists = folder.join("lists");
        fs::create_dir_all(lists.join("partial")).map_err(|error| error.to_string())?;
        let lists = [format!("-oDir::State::lists={}", lists.display())];
        run_command(Command::new("apt-get").args(&lists).arg("update"), "Debian (apt-get update)")?;
        download(&lists)?;
    }
    let entries = fs::read_dir(folder).map_err(|error| error.to_string())?;
    for package in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        if package.extension().is_some_and(|end| end == "deb") {
            run_command(Command::new("dpkg").arg("-x").arg(&package).arg(folder), "dpkg -x")?;
        }
    }
    Ok(())
}

fn write_file(folder: &Path, name: &str, text: &str) -> Result<PathBuf, String> {
    let path = folder.join(name);
    fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(path)
}

/// Runs a command. Returns a one-line error.
fn run_command(command: &mut Command, what: &str) -> Result<(), String> {
    let output = command.output().map_err(|error| format!("{what}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    // The error comes first, and hints follow.
    let says = |word: &str| text.lines().find(|line| line.to_lowercase().contains(word));
    let line = says("error").or_else(|| says("e:")).or_else(|| text.lines().last());
    Err(format!("{what} failed: {}", line.unwrap_or_default()))
}
