//! Golden files for the tests of all crates: `BLESS=1 cargo test --workspace` rewrites them. Also
//! the sizes of [searches](search).
//!
//! A crate of its own, because the core reads no files, not even behind a feature. All paths start
//! at the top of the repository.

#![forbid(unsafe_code)]

pub mod search;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

const BLESS_HINT: &str = "run BLESS=1 cargo test --workspace to accept";

/// The most lines of a difference that are printed.
const DIFF_LINES_MAX: usize = 60;

fn is_blessing() -> bool {
    is_switched_on("BLESS")
}

/// Whether an environment variable is set, and not to 0.
pub fn is_switched_on(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty() && value != "0")
}

fn repository_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn write_file(path: &str, text: &str) {
    let file = repository_path(path);
    let folder = file.parent().expect("a path inside the repository");
    fs::create_dir_all(folder).unwrap_or_else(|error| panic!("{path}: {error}"));
    fs::write(file, text).unwrap_or_else(|error| panic!("{path}: {error}"));
}

/// Compares a text with a golden file. The file ends with a line break, even if the text does not.
#[track_caller]
pub fn check(path: &str, found: &str) {
    let found = if found.ends_with('\n') { found.to_owned() } else { format!("{found}\n") };
    let golden = fs::read_to_string(repository_path(path)).unwrap_or_default();
    if golden == found {
        return;
    }
    if is_blessing() {
        return write_file(path, &found);
    }
    panic!(
        "{path} differs (- golden file, + found):\n{}{BLESS_HINT}",
        format_diff(&golden, &found)
    );
}

/// Compares texts, by file name, with all files of a folder.
#[track_caller]
pub fn check_folder(folder: &str, texts: &BTreeMap<String, String>) {
    for (name, text) in texts {
        check(&format!("{folder}/{name}"), text);
    }
    let entries =
        fs::read_dir(repository_path(folder)).unwrap_or_else(|error| panic!("{folder}: {error}"));
    for entry in entries {
        let file = entry.expect("a readable folder").path();
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        if texts.contains_key(name.as_ref()) {
            continue;
        }
        assert!(is_blessing(), "{folder}/{name} is obsolete; {BLESS_HINT}");
        fs::remove_file(&file).unwrap_or_else(|error| panic!("{folder}/{name}: {error}"));
    }
}

/// The lines between the first and the last that differ.
fn format_diff(golden: &str, found: &str) -> String {
    let old: Vec<_> = golden.lines().collect();
    let new: Vec<_> = found.lines().collect();
    let same = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let old = &old[same..];
    let new = &new[same..];
    let tail = old.iter().rev().zip(new.iter().rev()).take_while(|(old, new)| old == new).count();
    let marked = |sign: char, lines: &[&str]| {
        let shown = lines[..lines.len() - tail].iter().take(DIFF_LINES_MAX);
        shown.map(|line| format!("{sign} {line}\n")).collect::<String>()
    };
    format!("line {}:\n{}{}", same + 1, marked('-', old), marked('+', new))
}

/// Samples of released encodings, `name: hex` on a line each. Data in the field has these bytes, so
/// `BLESS=1` adds new samples and never changes old ones.
pub struct EncodingSamples {
    path: &'static str,
    text: String,
    unused: BTreeMap<String, String>,
    added: String,
}

impl EncodingSamples {
    pub fn load(path: &'static str) -> Self {
        let text = fs::read_to_string(repository_path(path))
            .unwrap_or_else(|error| panic!("{path}: {error}"));
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let pairs = lines.map(|line| line.split_once(": ").expect("name: hex"));
        let unused = pairs.map(|(name, hex)| (name.to_owned(), hex.to_owned())).collect();
        Self { path, text, unused, added: String::new() }
    }

    /// The sample of this name in hexadecimal. Without one, `current` becomes a new sample.
    pub fn take(&mut self, name: &str, current: &str) -> Option<String> {
        let sample = self.unused.remove(name);
        if sample.is_none() {
            self.added.push_str(&format!("{name}: {current}\n"));
        }
        sample
    }

    pub fn finish(self) {
        let Self { path, text, unused, added } = self;
        assert!(unused.is_empty(), "{path}: samples without a test: {:?}", unused.keys());
        if is_blessing() && !added.is_empty() {
            return write_file(path, &(text + &added));
        }
        assert!(added.is_empty(), "{path}: new samples; {BLESS_HINT}:\n{added}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_shows_only_lines_that_differ() {
        let shown = format_diff("a\nb\nc\nd\n", "a\nB\nB\nc\nd\n");
        assert_eq!(shown, "line 2:\n- b\n+ B\n+ B\n");
        assert_eq!(format_diff("a\na\n", "a\n"), "line 2:\n- a\n");
    }
}
