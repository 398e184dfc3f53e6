//! Tests of starts without a command.

use super::*;
use crate::{
    args::{self, Invocation},
    config::{ConfigSource, parse_folder_config},
};

fn parse_line(line: &str) -> Invocation {
    let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    args::parse("mewsd", &words, |_| None)
}

fn set_up_folder(facts: &FolderFacts, line: &str) -> Result<Setup, String> {
    match parse_line(line) {
        Invocation::Quickstart(args) => Ok(facts.build_setup(args, None)),
        Invocation::Join(args, options) => Ok(facts.build_setup(args, Some(*options))),
        Invocation::Start(args) => {
            let setup = facts.recall_setup(&args, |_| None)?;
            facts.check_setup(&args, &setup).map(|()| setup)
        }
        other => panic!("{line}: {other:?}"),
    }
}

fn to_pairs(variables: &[(&str, &str)]) -> Vec<(String, String)> {
    variables.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
}

fn leave_folder(line: &str, variables: &[(&str, &str)]) -> FolderFacts {
    let setup = set_up_folder(&FolderFacts::default(), line).unwrap();
    FolderFacts {
        last_start: LastStart::parse(&setup.last_start.to_text(&to_pairs(variables))),
        has_inviter: setup.join.is_some(),
        has_layout: true,
        has_admin_token: true,
        ..FolderFacts::default()
    }
}

fn list_addresses(setup: &Setup) -> String {
    let all = [setup.s3, Some(setup.rpc), setup.web, setup.admin];
    all.map(|listen| listen.unwrap().address.to_string()).join(" ")
}

#[test]
fn start_without_a_command_has_the_last_addresses_unless_given_others() {
    let facts = leave_folder("quickstart --s3-addr :1 --rpc-addr :2 --admin-addr :4", &[]);
    let setup = set_up_folder(&facts, "").unwrap();
    assert_eq!(list_addresses(&setup), "0.0.0.0:1 0.0.0.0:2 127.0.0.1:3902 0.0.0.0:4");
    assert!(setup.quickstart.is_some() && setup.web.unwrap().is_optional);
    let setup = set_up_folder(&facts, "--s3-addr :9 --adopt-data").unwrap();
    assert_eq!(list_addresses(&setup), "0.0.0.0:9 0.0.0.0:2 127.0.0.1:3902 0.0.0.0:4");
    assert!(setup.adopt_data && setup.last_start.s3_addr.unwrap().port() == 9);
}

const OPEN_START: &str = "quickstart --s3-addr :1 --rpc-addr :2 --web-addr :3 --admin-addr :4";

#[test]
fn quickstart_and_join_keep_the_last_addresses_unless_given_others() {
    let facts = leave_folder(OPEN_START, &[]);
    for command in ["quickstart", "join"] {
        let setup = set_up_folder(&facts, command).unwrap();
        assert_eq!(list_addresses(&setup), "0.0.0.0:1 0.0.0.0:2 0.0.0.0:3 0.0.0.0:4");
        assert_eq!(Some(setup.last_start), facts.last_start);
    }
    let closed = set_up_folder(&facts, "quickstart --s3-addr 127.0.0.1:1").unwrap();
    assert_eq!(list_addresses(&closed), "127.0.0.1:1 0.0.0.0:2 0.0.0.0:3 0.0.0.0:4");
}

#[test]
fn quickstart_opens_no_port_after_an_upgrade_or_a_failed_join() {
    let of_release_0_6 = LastStart::parse(r#"{"s3_addr": "0.0.0.0:1", "admin_addr": "[::]:4"}"#);
    let upgraded = FolderFacts { last_start: of_release_0_6, ..leave_folder("quickstart", &[]) };
    assert!(list_addresses(&set_up_folder(&upgraded, "").unwrap()).starts_with("0.0.0.0:1 "));
    let unjoined =
        FolderFacts { has_layout: false, has_inviter: false, ..leave_folder("join", &[]) };
    for facts in [upgraded, unjoined] {
        let addresses = list_addresses(&set_up_folder(&facts, "quickstart").unwrap());
        assert_eq!(addresses, "127.0.0.1:3900 127.0.0.1:3901 127.0.0.1:3902 127.0.0.1:3903");
    }
}

#[test]
fn quickstart_does_not_reopen_metrics_that_a_variable_has_protected() {
    for variable in ["MEWS_METRICS_TOKEN", "MEWS_METRICS_TOKEN_FILE"] {
        let facts = leave_folder(OPEN_START, &[(variable, "token")]);
        let addresses = list_addresses(&set_up_folder(&facts, "quickstart").unwrap());
        assert_eq!(addresses, "0.0.0.0:1 0.0.0.0:2 0.0.0.0:3 127.0.0.1:3903");
    }
}

#[test]
fn folder_decides_the_port_for_nodes_with_each_command() {
    let of_old_release = FolderFacts { last_start: None, ..leave_folder("join", &[]) };
    for (facts, expected) in [
        (leave_folder("join", &[]), "[::]:3901"),
        (of_old_release, "[::]:3901"),
        (leave_folder("join --rpc-addr 10.0.0.2:7", &[]), "10.0.0.2:7"),
    ] {
        for line in ["", "quickstart", "join"] {
            assert_eq!(
                set_up_folder(&facts, line).unwrap().rpc.address.to_string(),
                expected,
                "{line}"
            );
        }
    }
    let alone = set_up_folder(&leave_folder("quickstart", &[]), "").unwrap();
    assert!(alone.rpc.address.ip().is_loopback() && alone.opens_rpc_on_invitation);
}

#[test]
fn member_of_a_cluster_founds_none_without_a_command() {
    let empty = FolderFacts::default;
    for facts in [
        leave_folder("join", &[]),
        FolderFacts { is_joining: true, ..empty() },
        FolderFacts { has_peers: true, ..empty() },
    ] {
        assert_eq!(set_up_folder(&facts, "").unwrap().quickstart, None, "{facts:?}");
    }
}

#[test]
fn store_without_a_last_start_starts_with_what_its_files_tell() {
    let facts = |admin: &str| FolderFacts {
        last_start: None,
        admin_url: Some(format!("http://127.0.0.1:{admin}\n")),
        public_address: Some("home:4901".to_owned()),
        ..leave_folder("quickstart", &[])
    };
    let addresses = |admin| list_addresses(&set_up_folder(&facts(admin), "").unwrap());
    assert_eq!(addresses("4903"), "127.0.0.1:3900 [::]:4901 127.0.0.1:3902 127.0.0.1:4903");
    assert_eq!(addresses("3903"), "127.0.0.1:3900 127.0.0.1:3901 127.0.0.1:3902 127.0.0.1:3903");
    let configured = FolderFacts { has_admin_token: false, ..facts("3903") };
    assert!(set_up_folder(&configured, "").unwrap_err().contains("mewsd serve --config"));
}

#[test]
fn secrets_of_the_last_start_are_demanded_and_never_stored() {
    let facts = leave_folder("quickstart", &[("MEWS_ENCRYPTION_KEY", "hidden")]);
    assert!(!format!("{facts:?}").contains("hidden"));
    assert!(set_up_folder(&facts, "").unwrap_err().contains("MEWS_ENCRYPTION_KEY"));

    let file = ("MEWS_RPC_SECRET_FILE", "/secret");
    let last = leave_folder("quickstart", &[file, ("HOME", "/root")]).last_start.unwrap();
    let restore = |variables: &[(&str, &str)]| {
        let mut variables = to_pairs(variables);
        last.restore_variables(&mut variables);
        variables
    };
    assert_eq!(restore(&[]), to_pairs(&[file]));
    for given in [[("MEWS_RPC_SECRET", "07")], [(file.0, "/other")], [(file.0, "")]] {
        assert_eq!(restore(&given), to_pairs(&given));
    }
}

#[test]
fn file_in_the_folder_changes_only_what_it_names() {
    let facts = leave_folder("join --s3-addr :1", &[]);
    let base = set_up_folder(&facts, "--dir d").unwrap();
    let parse = |text: &str| {
        let source = ConfigSource {
            path: "d/mews.toml",
            text,
            mode: 0,
            read_env: &|_| None,
            read_file: &|_| Err(String::new()),
        };
        parse_folder_config(&source, Some(&base)).unwrap().setup
    };
    let setup = parse("[s3_api]\ns3_region = 'here'\n[admin]\napi_bind_addr = '127.0.0.1:4'");
    assert_eq!(list_addresses(&setup), "0.0.0.0:1 [::]:3901 127.0.0.1:3902 127.0.0.1:4");
    assert_eq!([&setup.metadata_dir, &setup.data_dirs[0].path], ["d/meta", "d/data"]);
    assert_eq!(setup.config.region, "here");
    assert_eq!(setup.config.root_domain, base.config.root_domain);
    let Invocation::Start(given) = parse_line("--admin-addr :5") else { panic!("refused") };
    assert!(facts.check_setup(&given, &setup).unwrap_err().contains("--admin-addr"));

    let complete = parse("metadata_dir = '/m'\ndata_dir = '/d'");
    assert!(complete.s3.is_none() && complete.quickstart_dir.is_none());
}

#[test]
fn package_founds_a_store_again_only_on_request_and_without_a_common_secret() {
    let lost = FolderFacts::default();
    let adopting = set_up_folder(&lost, "--adopt-data").unwrap();
    assert!(lost.founds_store_again(&adopting));
    assert!(!lost.founds_store_again(&set_up_folder(&lost, "").unwrap()));
    assert!(!leave_folder("quickstart", &[]).founds_store_again(&adopting));
    assert!(!lost.founds_store_again(&Setup { rpc_secret: Some([7; 32]), ..adopting }));
}

#[test]
fn tls_alone_closes_the_plain_port_with_a_warning() {
    let base = set_up_folder(&FolderFacts::default(), "quickstart").unwrap();
    let parse = |more: &str| {
        let source = ConfigSource {
            path: "d/mews.toml",
            text: &format!("[tls]\nself_signed = true\n[s3_api]\ntls_bind_addr = ':443'\n{more}"),
            mode: 0,
            read_env: &|_| None,
            read_file: &|_| Err(String::new()),
        };
        parse_folder_config(&source, Some(&base)).unwrap()
    };
    let valid = parse("");
    assert!(valid.setup.s3.is_none());
    assert!(valid.warnings.concat().contains("usually 3900, is closed"), "{:?}", valid.warnings);
    assert_eq!(parse("api_bind_addr = ':3900'").warnings, Vec::<String>::new());
}

#[test]
fn file_that_overrides_a_remembered_flag_gets_a_warning() {
    let list_warnings = |first_start: &str, next_start: &str, text: &str| {
        let base = set_up_folder(&leave_folder(first_start, &[]), next_start).unwrap();
        let source = ConfigSource {
            path: "d/mews.toml",
            text,
            mode: 0,
            read_env: &|_| None,
            read_file: &|_| Err(String::new()),
        };
        parse_folder_config(&source, Some(&base)).unwrap().warnings.concat()
    };
    let open = "quickstart --s3-addr :3900 --web-addr :3902";
    let local = "[s3_api]\napi_bind_addr = '127.0.0.1:9'";
    let only_tls = "[tls]\nself_signed = true\n[s3_api]\ntls_bind_addr = ':443'";
    for (text, expected) in [
        (local, "overrides --s3-addr 0.0.0.0:3900"),
        (only_tls, "closes the port of --s3-addr 0.0.0.0:3900"),
        ("[s3_web]\nbind_addr = '[::]:80'", "a start with --web-addr '[::]:80' ends"),
    ] {
        let warnings = list_warnings(open, "", text);
        assert!(warnings.contains(expected), "{warnings}");
    }
    assert_eq!(list_warnings(open, "--s3-addr 127.0.0.1:9", local), "");
    assert_eq!(list_warnings(open, "", "[s3_api]\napi_bind_addr = ':3900'"), "");
    assert_eq!(list_warnings("quickstart", "", local), "");
    assert_eq!(list_warnings("join", "", "rpc_bind_addr = '10.0.0.2:7'"), "");
}
