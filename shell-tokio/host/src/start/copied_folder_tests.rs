//! Tests of starts in a copied folder, and with data that was moved.

use std::{fs, process::Command};

use mews_core::{
    block::encoding::encode_block,
    daemon::{plan, setup::Setup},
};

use super::{
    config::{self, check_paths},
    store_dir_tests::{TestHome, open_node, store_a_block},
};

/// A node that has run, and the place for its copy, whose name needs quotes.
fn create_homes(name: &str) -> [TestHome; 2] {
    let old = TestHome::new(&format!("{name}-old"));
    store_a_block(&old.open_ok());
    [old, TestHome::new(&format!("{name} new"))]
}

fn run_script([old, new]: &[TestHome; 2], script: &str) {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).env("OLD", &old.0).env("NEW", &new.0);
    assert!(shell.status().unwrap().success(), "{script}");
}

fn read_setup(home: &TestHome) -> Setup {
    config::read(home.0.join(plan::CONFIG_FILE).to_str().unwrap()).unwrap().setup
}

const COPY: &str = r#"cp -a "$OLD" "$NEW""#;
const NAME_OLD_DATA: &str = r#"echo "data_dir = [{ path = '$OLD/data' }]" > "$OLD/mews.toml""#;

#[test]
fn entry_without_a_path_follows_its_folder_and_a_relative_path_does_not() {
    let homes @ [old, new] = &create_homes("follows");
    let text = "data_dir = [{ capacity = '1T' }, { path = 'data', capacity = '1T' }]";
    fs::write(old.0.join(plan::CONFIG_FILE), text).unwrap();
    run_script(homes, COPY);
    let paths = Vec::from_iter(read_setup(new).data_dirs.into_iter().map(|dir| dir.path));
    assert_eq!(paths, [new.0.join(plan::DATA_DIR).to_str().unwrap(), "data"]);
}

#[test]
fn copy_that_names_its_original_is_refused_and_the_advice_keeps_newer_blocks() {
    let homes @ [old, new] = &create_homes("refused");
    run_script(homes, &format!("{NAME_OLD_DATA}; {COPY}"));
    // A start without the check stores a block in the original's folder.
    let unchecked = Setup { quickstart_dir: None, ..read_setup(new) };
    let block = encode_block(b"newer".as_slice().into(), None);
    let hash = block.hash();
    assert_eq!(open_node(&unchecked).unwrap().1.files.store(&[block]), [Ok(())]);

    let lock = old.0.join(plan::DATA_DIR).join(plan::DATA_LOCK);
    fs::remove_file(&lock).unwrap();
    let setup = Setup { adopt_data: true, ..read_setup(new) };
    let refusal = open_node(&setup).map(drop).unwrap_err();
    assert_eq!(check_paths(&setup, &mut Vec::new()).unwrap_err().to_string(), refusal);
    assert!(!fs::exists(lock).unwrap(), "nothing is written into the original");

    run_script(homes, refusal.lines().find_map(|line| line.strip_prefix("  ")).unwrap());
    run_script(homes, r#"sed "s|$OLD|$NEW|" "$OLD/mews.toml" > "$NEW/mews.toml"; rm -r "$OLD""#);
    open_node(&read_setup(new)).unwrap().1.files.load(hash).unwrap();
}

#[test]
fn copy_that_names_another_directory_of_its_original_is_refused() {
    let homes @ [_, new] = &create_homes("nested");
    run_script(homes, r#"mkdir "$OLD/disks"; mv "$OLD/data" "$OLD/disks/2""#);
    run_script(homes, r#"echo "data_dir = '$OLD/disks/2'" > "$OLD/mews.toml""#);
    run_script(homes, COPY);
    let refusal = open_node(&read_setup(new)).map(drop).unwrap_err();
    assert!(refusal.contains("this folder is a copy"), "{refusal}");
}

#[test]
fn data_that_is_elsewhere_on_purpose_starts() {
    for steps in [
        // Only the data is in the other place, and its former directory remains.
        &[NAME_OLD_DATA, COPY, r#"rm -r "$OLD/meta" "$OLD/mews.toml""#][..],
        // The whole folder was copied, and the path was typed afterwards.
        &[COPY, NAME_OLD_DATA, r#"mv "$OLD/mews.toml" "$NEW""#],
        // The second advice of the refusal.
        &[NAME_OLD_DATA, COPY, r#"mv "$NEW/data" "$NEW/unused""#],
        &[NAME_OLD_DATA, COPY, r#"rm -r "$NEW/data"; ln -s "$OLD/data" "$NEW/data""#],
        &[NAME_OLD_DATA, r#"ln -s "$OLD" "$NEW""#],
    ] {
        let homes @ [_, new] = &create_homes("moved");
        run_script(homes, &steps.join("; "));
        assert_eq!(open_node(&read_setup(new)).map(drop), Ok(()), "{steps:?}");
    }
}
