//! Tests of the command line.

use std::assert_matches;

use super::*;

fn parse_line(line: &str) -> Invocation {
    let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    parse("/usr/bin/mewsd", &args, |_| None)
}

#[test]
fn quickstart_reads_key_and_buckets_from_the_environment() {
    let start = |line: &str, set: &[(&str, &str)]| {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let value = |name: &str| set.iter().find(|(each, _)| *each == name);
        parse("mewsd", &args, |name| value(name).map(|(_, value)| (*value).to_owned()))
    };
    let set = [
        ("MEWS_ACCESS_KEY", "me"),
        ("MEWS_SECRET_KEY", "my-secret"),
        ("MEWS_BUCKETS", "uploads, assets:public"),
    ];
    let Invocation::Quickstart(args) = start("quickstart", &set) else { panic!("refused") };
    assert_eq!(
        (args.access_key.as_deref(), args.secret_key.as_deref()),
        (Some("me"), Some("my-secret"))
    );
    let buckets = args.buckets().into_iter().map(|bucket| (bucket.name, bucket.public));
    let expected = [("uploads".to_owned(), false), ("assets".to_owned(), true)];
    assert_eq!(buckets.collect::<Vec<_>>(), expected);
    let line = "quickstart --bucket photos --access-key you --secret-key your-secret";
    let Invocation::Quickstart(args) = start(line, &set) else { panic!("refused") };
    assert_eq!((args.bucket, args.access_key), (vec!["photos".to_owned()], Some("you".to_owned())));
    for (set, what) in [
        (&[("MEWS_ACCESS_KEY", "me")], "MEWS_ACCESS_KEY requires MEWS_SECRET_KEY"),
        (&[("MEWS_BUCKETS", "a_b:public")], "MEWS_BUCKETS a_b"),
    ] {
        let Invocation::UsageError(text) = start("quickstart", set) else { panic!("accepted") };
        assert!(text.contains(what), "{text}");
    }
}

fn expect_usage_error(line: &str) -> String {
    match parse_line(line) {
        Invocation::UsageError(text) => text,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn command_of_minio_gets_advice() {
    assert!(expect_usage_error("server /data").contains("remove the command"));
}

#[test]
fn quickstart_has_defaults() {
    let Invocation::Quickstart(args) = parse_line("quickstart") else { panic!("not understood") };
    assert_eq!(args.dir, "./mews-data");
    assert_eq!(args.s3_address().to_string(), "127.0.0.1:3900");
    assert_eq!(args.admin_address().to_string(), "127.0.0.1:3903");
    assert_eq!((args.web_addr, args.web_address().to_string().as_str()), (None, "127.0.0.1:3902"));
    assert_eq!((args.bucket, args.access_key), (vec![], None));
}

#[test]
fn serve_and_check_take_a_file() {
    let config = || "mews.toml".to_owned();
    assert_eq!(
        parse_line("serve"),
        Invocation::Serve { config: config(), adopt_data: false, join: None }
    );
    assert_eq!(parse_line("check --config mews.toml"), Invocation::Check { config: config() });
    let config = "/etc/m.toml".to_owned();
    let adopts = Invocation::Serve { config, adopt_data: true, join: None };
    assert_eq!(parse_line("serve --config /etc/m.toml --adopt-data"), adopts);
    assert!(expect_usage_error("serve mews.toml").contains("mews.toml"));
}

#[test]
fn restore_takes_a_snapshot_and_a_store() {
    let Invocation::Restore { from, store, .. } = parse_line("restore --from x --dir d") else {
        panic!("not understood")
    };
    let expected = RestoreTarget::Quickstart(Box::new(Quickstart::with_dir("d".into())));
    assert_eq!((from.as_str(), store), ("x", expected));
    let Invocation::Restore { store, .. } = parse_line("restore --from x --config m") else {
        panic!("not understood")
    };
    assert_eq!(store, RestoreTarget::Config("m".to_owned()));
    let both = expect_usage_error("restore --from x --dir d --config m");
    assert!(both.contains("either --config or --dir"), "{both}");
    assert!(expect_usage_error("restore --dir d").contains("--from"));
}

#[test]
fn version_and_help_go_to_stdout() {
    let version = Invocation::Version;
    assert_eq!(parse_line("--version"), version);
    let Invocation::Print(help) = parse_line("--help") else { panic!("help is an error") };
    assert!(help.contains("mewsd quickstart --dir /srv/mews"), "no example in:\n{help}");
    let Invocation::Print(help) = parse_line("quickstart --help") else {
        panic!("help is an error")
    };
    assert!(help.contains("--s3-addr"), "{help}");
}

#[test]
fn usage_errors_name_the_invalid_argument() {
    for (line, says) in [
        ("serv", "serv"),
        ("--dir d quickstart", "must follow the command"),
        ("quickstart --s3-addr nonsense", "s3-addr"),
        ("quickstart --s3-addr 127.0.0.1:3901", "--s3-addr and --rpc-addr are both"),
        ("quickstart --access-key a", "--secret-key"),
        ("quickstart --secret-key abcdefghi", "--access-key"),
        ("quickstart --access-key a/b --secret-key abcdefghi", "visible ASCII"),
        ("quickstart --access-key a --secret-key short", "8 to 256"),
        ("export out --data d", "missing --at, --dir, --config or --metadata"),
        ("export out --at 2h --metadata m", "--at chooses the snapshot"),
        ("quickstart --bucket Photos", "--bucket Photos"),
        ("quickstart --bucket 127.0.0.1", "must not be IP addresses"),
    ] {
        let text = expect_usage_error(line);
        assert!(text.contains(says), "{line}: {text}");
        assert!(text.contains("mewsd --help"), "{line}: {text}");
    }
}

#[test]
fn port_zero_never_conflicts() {
    let line = "quickstart --s3-addr 127.0.0.1:0 --rpc-addr 127.0.0.1:0";
    assert_matches!(parse_line(line), Invocation::Quickstart(_));
}

#[test]
fn short_options_print_the_help_or_the_version() {
    assert_eq!(parse_line("-V"), Invocation::Version);
    assert_eq!(parse_line("serve -h"), parse_line("serve --help"));
    assert_eq!(parse_line("-h"), parse_line("--help"));
    assert_eq!(parse_line("check --config -h"), Invocation::Check { config: "-h".to_owned() });
}

#[test]
fn listen_addresses_may_omit_the_host_or_name_localhost() {
    let line = "quickstart --s3-addr :9000 --web-addr localhost:9002";
    let Invocation::Quickstart(args) = parse_line(line) else { panic!("refused") };
    assert_eq!(args.s3_address().to_string(), "0.0.0.0:9000");
    assert_eq!(args.web_address().to_string(), "127.0.0.1:9002");
    for wrong in ["9000", ":", ":70000", "example.org:9000"] {
        let text = expect_usage_error(&format!("quickstart --rpc-addr {wrong}"));
        assert!(text.contains("expected IP:PORT, localhost:PORT or :PORT"), "{text}");
    }
}

#[test]
fn each_command_but_quickstart_uses_the_node_of_the_system() {
    let find_dir = |line: &str| {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let invocation = parse_with_default_dir("mewsd", &args, |_| None, plan::SYSTEM_DIR);
        invocation.node_dir().map(str::to_owned)
    };
    for line in ["", "--adopt-data", "join", "salvage", "restore --from x", "export out --at 2h"] {
        assert_eq!(find_dir(line).as_deref(), Some(plan::SYSTEM_DIR), "{line}");
        assert_eq!(find_dir(&format!("{line} --dir d")).as_deref(), Some("d"), "{line}");
    }
    assert_eq!(find_dir("quickstart").as_deref(), Some(plan::DEFAULT_DIR));
}

#[test]
fn container_of_a_cluster_never_creates_a_store() {
    let start = |value: &str| {
        let read =
            |name: &str| if name == "MEWS_CREATE_STORE" { Some(value.to_owned()) } else { None };
        parse("mewsd", &["quickstart".to_owned()], read)
    };
    assert_matches!(start("false"), Invocation::Join(_, options) if options.token.is_none());
    assert_matches!(
        [start("true"), start("")],
        [Invocation::Quickstart(_), Invocation::Quickstart(_)]
    );
    assert_matches!(start("no"), Invocation::UsageError(text) if text.contains("true or false"));
}

#[test]
fn no_option_takes_an_empty_value_or_another_option() {
    let refuse = |words: &[&str], reason: &str| {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let parsed = parse("mewsd", &words, |_| None);
        let is_refused = matches!(&parsed, Invocation::UsageError(text) if text.contains(reason));
        assert!(is_refused, "{words:?}: {parsed:?}");
    };
    let top = DaemonArgs::get_args_info();
    let commands = top.commands.iter().map(|it| (vec![it.name], it.command.flags));
    for (command, flags) in commands.chain([(Vec::new(), top.flags)]) {
        for option in flags.iter().filter(|flag| values::takes_value(flag)).map(|flag| flag.long) {
            refuse(&[&command[..], &[option, ""]].concat(), &format!("{option} is empty"));
            for other in flags {
                refuse(&[&command[..], &[option, other.long]].concat(), "followed by the option");
            }
        }
    }
    refuse(&["init-disk", ""], "an argument is empty");
    refuse(&["export", "", "--at", "2h"], "an argument is empty");
}
