//! Shell completions, manual pages and usage hints.

use std::{path::Path, process::Command};

use super::Keeper;
use crate::programs;

test_both_daemons! {
    completions_manuals_and_hints_are_printed,
    bucket_and_key_names_are_completed,
}

fn completions_manuals_and_hints_are_printed(binary: &Path) {
    let keeper = &Keeper::start(binary);
    for shell in ["bash", "zsh", "fish"] {
        keeper.hears(&["completions", shell], "__complete");
    }
    keeper.is_refused(&["completions", "sh"], 2, "use bash, zsh or fish");
    keeper.hears(&["man", "bucket", "allow"], ".TH MEWS\\-BUCKET\\-ALLOW 1");
    keeper.hears(&["metrics", "alerts"], "groups:");
    keeper.hears(&["metrics", "dashboard"], "\"panels\"");
    keeper.hears(&["metrics", "list"], "cluster_healthy");
    keeper.is_refused(&["bucket", "lst"], 2, "did you mean `mews bucket list`?");
    keeper.is_refused(&["bucket"], 2, "commands of `mews bucket`: list, info");
    for words in [&["status"][..], &["layout", "show"], &["bucket", "list"]] {
        let text = keeper.says(words);
        assert!(!text.contains('\x1b'), "colours without a terminal: {text}");
    }
}

fn bucket_and_key_names_are_completed(binary: &Path) {
    let keeper = &Keeper::start(binary);
    keeper.says(&["bucket", "create", "videos"]);
    keeper.says(&["key", "create", "camera"]);
    let dir = keeper.daemon.dir().display().to_string();
    let asked = |words: &[&str]| {
        let mut command = Command::new(programs::mews());
        let globals = ["__complete", "--dir", &dir];
        let output = command.args(globals).args(words).output().expect("mews runs");
        String::from_utf8(output.stdout).expect("text")
    };
    assert!(asked(&["bucket", "info", "vid"]).starts_with("words\nvideos\t"));
    assert!(asked(&["key", "info", "cam"]).starts_with("words\ncamera\t"));
    assert!(asked(&["bucket", "allow", "videos", "--key", "cam"]).starts_with("words\ncamera\t"));
    assert_eq!(asked(&["bucket", "info", "zzz"]), "words\n");
}
