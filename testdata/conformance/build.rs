//! Generates a test for each case in `testdata/http/cases.txt`.

use std::{env, fs, path::Path};

const TABLE: &str = "../http/cases.txt";

fn main() {
    println!("cargo::rerun-if-changed={TABLE}");
    let table = fs::read_to_string(TABLE).expect("the table is in the repository");
    let mut functions = String::new();
    let mut list = String::new();
    for name in table.lines().filter_map(|line| line.strip_prefix("== ")) {
        let test = to_identifier(name);
        functions += &format!("fn {test}(binary: &Path) {{ play_case(binary, {name:?}) }}\n");
        list += &format!("{test},\n");
    }
    let folder = env::var_os("OUT_DIR").expect("cargo sets it");
    let code = format!("{functions}test_both_daemons! {{\n{list}}}\n");
    fs::write(Path::new(&folder).join("http_cases.rs"), code).expect("a writable folder");
}

fn to_identifier(name: &str) -> String {
    let words = name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let identifier = words.collect::<Vec<_>>().join("_").to_lowercase();
    if identifier.starts_with(|c: char| c.is_ascii_digit()) {
        format!("_{identifier}")
    } else {
        identifier
    }
}
