use std::{
    fs,
    process::{Command, Stdio},
};

use argh::ArgsInfo;

use super::*;
use crate::{help, words};

#[test]
fn help_texts_match_golden_files() {
    let top = TopLevel::get_args_info();
    let texts = list_pages(&top)
        .into_iter()
        .map(|page| (format!("{}.txt", file_stem(&page.names)), read_help(&page.names)));
    mews_golden::check_folder("testdata/cli/help", &texts.collect());
}

pub(super) fn read_help(names: &[&str]) -> String {
    run_help(&[names, &["--help"]].concat())
}

/// The help with all commands.
pub(super) fn read_full_help(names: &[&str]) -> String {
    match help::list_visible(names) {
        Some(_) => run_help(&[names, &["help", "all"]].concat()),
        None => read_help(names),
    }
}

fn run_help(words: &[&str]) -> String {
    let words = words.iter().copied().map(str::to_owned).collect();
    let exit = words::parse_args("mews", words).expect_err("help is no command");
    assert!(exit.status.is_ok(), "{}", exit.output);
    exit.output
}

/// The names in the list of commands.
fn list_commands(help: &str) -> Vec<&str> {
    let (_, list) = help.split_once("Commands:\n").expect("a list of commands");
    let lines = list.lines().map_while(|line| line.strip_prefix("  "));
    lines.filter_map(|line| line.split(' ').next()).filter(|name| !name.is_empty()).collect()
}

#[test]
fn help_shows_fourteen_commands_and_help_all_the_rest() {
    let top = TopLevel::get_args_info();
    let pages = list_pages(&top);
    for (names, count) in [(&[][..], 14), (&["node"][..], 6)] {
        let page = pages.iter().find(|page| page.names == names).expect("it is there");
        let all: Vec<&str> = page.command.commands.iter().map(|it| it.name).collect();
        assert_eq!(list_commands(&read_full_help(names)), all);
        for help in [read_help(names), run_help(&[&["help"], names].concat())] {
            let visible = list_commands(&help);
            assert_eq!(visible.len(), count, "{help}");
            assert!(visible.iter().all(|name| all.contains(name)), "{help}");
            assert!(help.contains(" help all` lists"), "{help}");
        }
    }
}

#[test]
fn visible_help_has_no_terms_of_the_architecture() {
    const TERMS: &str =
        "layout role stage partition replica quorum drain row block fork level worker";
    let is_visible = |names: &[&str]| {
        (0..names.len()).all(|depth| {
            let visible = help::list_visible(&names[..depth]);
            visible.is_none_or(|all| all.iter().any(|(name, _)| *name == names[depth]))
        })
    };
    let top = TopLevel::get_args_info();
    for page in list_pages(&top).iter().filter(|page| is_visible(&page.names)) {
        let help = read_help(&page.names).to_lowercase();
        for word in help.split(|c: char| !c.is_ascii_alphabetic()) {
            let is_term = TERMS.split(' ').any(|term| word.starts_with(term));
            assert!(!is_term, "the help of {:?} says `{word}`", page.names);
        }
    }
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
    assert!(dir.join("mews-layout-assign.1").try_exists().unwrap());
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
