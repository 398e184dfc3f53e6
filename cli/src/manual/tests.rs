use std::{
    fs,
    process::{Command, Stdio},
};

use argh::ArgsInfo;

use super::*;
use crate::words;

#[test]
fn help_texts_match_golden_files() {
    let top = TopLevel::get_args_info();
    let texts = list_pages(&top)
        .into_iter()
        .map(|page| (format!("{}.txt", file_stem(&page.names)), read_help(&page.names)));
    mews_golden::check_folder("testdata/cli/help", &texts.collect());
}

pub(super) fn read_help(names: &[&str]) -> String {
    let words = names.iter().copied().chain(["--help"]).map(str::to_owned).collect();
    let exit = words::parse_args("mews", words).expect_err("help is no command");
    assert!(exit.status.is_ok(), "{}", exit.output);
    exit.output
}

#[test]
fn every_positional_argument_has_a_description() {
    for page in list_pages(&TopLevel::get_args_info()) {
        for positional in page.command.positionals {
            assert!(!positional.description.is_empty(), "{:?} {}", page.names, positional.name);
        }
    }
}

#[test]
fn man_pages_match_golden_files() {
    let top = TopLevel::get_args_info();
    let all = list_pages(&top);
    let of = |names: &[&str]| {
        let page = all.iter().find(|page| page.names == names).expect("it is there");
        let text = roff::format_page(names, page.command, &top);
        (format!("{}.1", file_stem(names)), text.replace(env!("CARGO_PKG_VERSION"), "VERSION"))
    };
    mews_golden::check_folder(
        "testdata/cli/man",
        &[of(&[]), of(&["layout"]), of(&["layout", "assign"])].into(),
    );
    let asked = ManArgs { command: vec!["frobnicate".to_owned()], write: None };
    assert!(run_man(&asked).expect_err("none").contains("mews frobnicate"));
}

#[test]
fn man_write_creates_a_file_for_each_page() {
    let dir = std::env::temp_dir().join(format!("mews-man-{}", std::process::id()));
    fs::create_dir_all(&dir).expect("a folder");
    let asked = ManArgs { command: Vec::new(), write: Some(dir.display().to_string()) };
    let said = run_man(&asked).expect("written");
    let count = fs::read_dir(&dir).expect("there").count();
    assert_eq!(said, format!("Wrote {count} pages to {}.\n", dir.display()));
    assert!(dir.join("mews-layout-assign.1").exists());
    fs::remove_dir_all(&dir).expect("ours");
}

/// Lets bash complete a line with the script, and with a fake `mews` that prints its arguments.
#[test]
fn bash_script_passes_its_words_and_offers_the_candidates() {
    let script = completion_script(&CompletionsArgs { shell: Shell::Bash });
    let test = format!(
        "{script}\nfake() {{ printf '%s\\n' words 'one\tthe first' 'two words\tthe second' \
         \"$#:$1:$2:$3:$4\"; }}\nCOMP_WORDS=(fake bucket info ''); COMP_CWORD=3\n\
         _mews fake '' info\nprintf '%s\\n' \"${{COMPREPLY[@]}}\"\n"
    );
    let child = Command::new("bash")
        .args(["--norc", "-c", &test])
        .stdin(Stdio::null())
        .output()
        .expect("bash is there");
    let said = String::from_utf8_lossy(&child.stdout);
    let errors = String::from_utf8_lossy(&child.stderr);
    assert_eq!(said, "one\ntwo\\ words\n4:__complete:bucket:info:\n", "{errors}");
}
