//! Compiles the libraries that the tests preload into the programs.

use std::{fs, process::Command};

/// Returns the bytes of the shared library.
pub fn compile_library(source: &str) -> Vec<u8> {
    let dir = tempfile::tempdir().expect("a folder");
    let [input, output] = ["source.c", "library.so"].map(|name| dir.path().join(name));
    fs::write(&input, source).expect("a file");
    let built =
        Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&output, &input]).output();
    let built = built.expect("cc runs");
    assert!(built.status.success(), "{built:?}");
    fs::read(output).expect("the library")
}
