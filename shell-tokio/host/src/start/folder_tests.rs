//! Tests of `quickstart` and `join` in a directory with a configuration file or an interrupted
//! join.

use std::fs;

use mews_core::daemon::{
    args::{self, Invocation},
    join::judge_resumed_failure,
    plan,
    setup::Setup,
    startup::StartupError,
};

use super::{
    folder::{find_config, find_own_config},
    process::{build_setup, check_join_config},
    store_dir_tests::{TestHome, make_unreadable, open_node, store_a_block},
};

fn write_config(home: &TestHome, text: &str) -> String {
    let path = home.0.join(plan::CONFIG_FILE);
    fs::create_dir_all(&home.0).unwrap();
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn read_setup(home: &TestHome, line: &str) -> Result<Setup, String> {
    let words = line.split(' ').chain(["--dir", home.0.to_str().unwrap()]);
    let words: Vec<_> = words.map(str::to_owned).collect();
    #[allow(clippy::wildcard_enum_match_arm, reason = "the tests have no other command")]
    let setup = match args::parse("mewsd", &words, |_| None) {
        Invocation::Quickstart(args) => build_setup("mewsd", args, None),
        Invocation::Join(args, options) => build_setup("mewsd", args, Some(*options)),
        other => panic!("{line}: {other:?}"),
    };
    setup.map_err(|exit| format!("{exit:?}"))
}

#[test]
fn join_finds_the_blocks_that_the_file_names_after_a_loss_of_metadata() {
    let home = TestHome::new("file");
    let disk = TestHome::new("file-disk");
    let text = format!("data_dir = '{}'\nrpc_bind_addr = '127.0.0.1:7'", disk.0.display());
    let path = write_config(&home, &text);
    store_a_block(&open_node(&read_setup(&home, "quickstart").unwrap()).unwrap().1);
    fs::remove_dir_all(home.meta("")).unwrap();
    let setup = read_setup(&home, "join").unwrap();
    assert!(setup.join.is_some() && setup.quickstart.is_none());
    assert_eq!(setup.rpc.address.port(), 7);
    let error = open_node(&setup).map(drop).unwrap_err();
    assert!(error.contains(&format!("{} has blocks", disk.0.display())), "{error}");
    open_node(&read_setup(&home, "join --adopt-data").unwrap()).map(drop).unwrap();
    assert!(format!("{:?}", check_join_config("mewsd", &path)).contains("join with --dir"));
}

#[test]
fn option_that_the_file_overrides_is_refused() {
    let home = TestHome::new("overridden");
    write_config(&home, "[s3_api]\napi_bind_addr = '127.0.0.1:7'");
    for command in ["quickstart", "join"] {
        let read = |options| read_setup(&home, &format!("{command} {options}"));
        assert!(read("--s3-addr 127.0.0.1:3900").unwrap_err().contains("remove --s3-addr"));
        let setup = read("--admin-addr :8").unwrap();
        assert_eq!([setup.s3, setup.admin].map(|it| it.unwrap().address.port()), [7, 8]);
    }
}

#[test]
fn node_that_runs_without_its_complete_file_goes_on_doing_so() {
    let home = TestHome::new("complete");
    drop(home.open_ok());
    write_config(&home, "metadata_dir = '/m'\ndata_dir = '/d'");
    let find_metadata = |line| read_setup(&home, line).unwrap().metadata_dir;
    for line in ["quickstart", "join --s3-addr :7"] {
        assert_eq!(find_metadata(line), home.setup().metadata_dir);
    }
    fs::remove_dir_all(home.meta("")).unwrap();
    assert_eq!(find_metadata("join"), "/m");
}

#[test]
fn interrupted_join_does_not_keep_a_configured_node_from_starting() {
    let home = TestHome::new("interrupted");
    let judge = |setup: &Setup| judge_resumed_failure(setup, &StartupError::explained("no route"));
    let advice = format!("delete {}", home.meta(plan::JOINING_FILE).display());
    assert!(judge(&home.setup()).unwrap_err().to_string().contains(&advice));
    let configured = Setup { quickstart_dir: None, ..home.setup() };
    assert!(judge(&configured).unwrap().contains(&advice));
    let join = read_setup(&home, "join").unwrap().join;
    judge(&Setup { join, ..configured }).expect_err("the operator has asked for the join");
}

#[test]
fn file_overrides_the_addresses_of_the_image() {
    let home = TestHome::new("image");
    let text = "[s3_api]\ntls_bind_addr = ':443'\n[s3_web]\nbind_addr = '[::]:3902'\n\
                [tls]\nself_signed = true";
    write_config(&home, text);
    let line = "quickstart --prefer-config --s3-addr :3900 --web-addr :3902 --admin-addr :3903";
    let setup = read_setup(&home, line).unwrap();
    assert!(setup.s3.is_none() && setup.tls.is_some(), "the file opens no further port");
    let addresses = [setup.web, setup.admin].map(|it| it.unwrap().address.to_string());
    assert_eq!(addresses, ["[::]:3902", "0.0.0.0:3903"]);
}

#[test]
fn first_start_uses_an_empty_disk_that_is_mounted_in_its_folder() {
    let home = TestHome::new("mounted");
    let data = home.0.join(plan::DATA_DIR);
    fs::create_dir_all(data.join("lost+found")).unwrap();
    fs::write(data.join("notes.txt"), "").unwrap();
    let error = open_node(&home.setup()).map(drop).unwrap_err();
    assert!(error.contains("is not a Mews data directory"), "{error}");
    fs::remove_file(data.join("notes.txt")).unwrap();
    super::data_dirs::init_disk(data.to_str().unwrap(), true).unwrap();
    store_a_block(&open_node(&home.setup()).unwrap().1);
}

#[test]
fn configuration_that_cannot_be_examined_is_not_taken_for_absent() {
    let home = TestHome::new("unreadable-config");
    make_unreadable(&home.0);
    assert!(find_own_config(home.0.to_str().unwrap()).is_some());
    read_setup(&home, "quickstart").map(drop).expect_err("the node would lack its options");
}

#[test]
fn unreadable_record_of_the_last_start_refuses_a_start() {
    let home = TestHome::new("unreadable-last-start");
    home.open_ok();
    make_unreadable(&home.meta(plan::LAST_START_FILE));
    let error = find_config(home.0.to_str().unwrap()).unwrap_err().to_string();
    assert!(error.contains(plan::LAST_START_FILE), "{error}");
}

#[test]
fn start_names_each_unreadable_file_of_the_metadata() {
    for name in [plan::DATABASE, plan::JOURNAL, plan::SALVAGE_MARKER, plan::OWNER_FILE] {
        let home = TestHome::new("unreadable-metadata");
        store_a_block(&home.open_ok());
        let path = home.meta(name);
        make_unreadable(&path);
        let cause = fs::read(&path).unwrap_err().to_string();
        let error = home.open().map(drop).expect_err(name);
        assert!(error.contains(name) && error.contains(&cause), "{name}: {error}");
    }
}
