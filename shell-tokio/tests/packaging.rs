//! Tests that the packaged files match the programs' options.

use mews_core::{
    daemon::{
        args::{self, Invocation},
        config::{self, ConfigSource, SecretFile},
        messages::SHUTDOWN_GRACE_SECS,
    },
    options::StoreOptions,
};

fn split_words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// The rest of the line that begins with this word.
fn line_after_prefix<'t>(text: &'t str, prefix: &str) -> &'t str {
    let line = text.lines().find_map(|line| line.strip_prefix(prefix));
    line.unwrap_or_else(|| panic!("no {prefix} in:\n{text}")).trim()
}

#[test]
fn systemd_unit_serves_without_an_earlier_command() {
    let unit = include_str!("../packaging/mewsd.service");
    let asked = |key| {
        let all = split_words(line_after_prefix(unit, key));
        args::parse(&all[0], &all[1..], |_| None)
    };
    let config = || "/etc/mews/mews.toml".to_owned();
    assert!(!unit.contains("ExecStartPre="), "it would hang with a data disk");
    assert_eq!(
        asked("ExecStart="),
        Invocation::Serve { config: config(), adopt_data: false, join: None }
    );
    assert_eq!(line_after_prefix(unit, "Type="), "notify");
    assert_eq!(asked("ExecReload="), Invocation::Check { config: config() });
}

#[test]
fn stop_leaves_time_for_a_checkpoint_before_systemd_or_docker_kills() {
    const DOCKER_SECS: u64 = 10;
    let unit = include_str!("../packaging/mewsd.service");
    let systemd_secs = line_after_prefix(unit, "TimeoutStopSec=").parse().expect("seconds");
    assert!(SHUTDOWN_GRACE_SECS + 2 <= DOCKER_SECS.min(systemd_secs));
}

#[test]
fn backup_unit_finds_its_settings_and_may_write_to_its_target() {
    let unit = include_str!("../packaging/mews-backup.service");
    let settings = include_str!("../packaging/backup.env");
    let pack = include_str!("../packaging/pack.sh");
    let command = split_words(line_after_prefix(unit, "ExecStart="));
    assert_eq!(command[..3], ["/usr/bin/mews", "backup", "${BACKUP_DIR}"]);
    for variable in command.iter().filter_map(|word| word.strip_prefix('$')) {
        let name = variable.trim_matches(['{', '}']);
        assert!(settings.contains(&format!("{name}=")), "{name}");
        let has_default = unit.contains(&format!("\nEnvironment={name}="));
        assert!(has_default || settings.contains(&format!("\n{name}=")), "{name} is unset");
    }
    assert_eq!(line_after_prefix(unit, "Restart="), "on-failure");
    // One object with SSE-C must not cause a run each hour.
    assert!(command.iter().any(|word| word == "--detailed-exit-code"));
    assert_eq!(line_after_prefix(unit, "RestartPreventExitStatus="), "2 3");
    let target = line_after_prefix(settings, "BACKUP_DIR=");
    let writable = split_words(line_after_prefix(unit, "ReadWritePaths="));
    assert!(writable.iter().any(|path| target.starts_with(path.trim_start_matches('-'))));
    let path = line_after_prefix(unit, "EnvironmentFile=");
    assert!(pack.contains(&format!("put 600 $from/backup.env {path}\n")), "it may have a token");
}

#[test]
fn scheduled_backups_are_packaged_but_off() {
    let pack = include_str!("../packaging/pack.sh");
    for unit in ["mews-backup.service", "mews-backup.timer"] {
        assert!(pack.contains(&format!("$from/{unit} /usr/lib/systemd/system/{unit}\n")), "{unit}");
    }
    assert!(!include_str!("../packaging/postinst").contains("mews-backup"));
    assert!(include_str!("../packaging/prerm").contains("disable mews-backup.timer"));
    assert!(
        include_str!("../packaging/helm/values.yaml").contains("\nbackup:\n  enabled: false\n")
    );
    let job = include_str!("../packaging/helm/templates/backup.yaml");
    assert!(job.contains("concurrencyPolicy: Forbid") && job.contains("- --name\n"));
}

#[test]
fn container_examples_publish_the_console_on_localhost_only() {
    for text in [
        include_str!("../packaging/Dockerfile"),
        include_str!("../packaging/compose.yaml"),
        include_str!("../../core/docs/install.md"),
    ] {
        let local = text.matches("127.0.0.1:3903:3903").count();
        assert!(local > 0 && local == text.matches("3903:3903").count(), "{text}");
    }
}

#[test]
fn workflows_use_the_oldest_supported_compiler() {
    let setting = format!("RUSTUP_TOOLCHAIN: \"{}\"\n", env!("CARGO_PKG_RUST_VERSION"));
    assert!(include_str!("../../.github/workflows/release.yml").contains(&setting));
    assert!(include_str!("../../.github/workflows/platforms.yml").contains(&setting));
}

#[test]
fn docker_image_exposes_its_ports_and_has_a_health_check() {
    let file = include_str!("../packaging/Dockerfile");
    // A list of strings without escapes: every second piece is between quotation marks.
    let list = |text: &str| -> Vec<String> {
        text.split('"').skip(1).step_by(2).map(str::to_owned).collect()
    };
    let program = list(line_after_prefix(file, "ENTRYPOINT "));
    let Invocation::Quickstart(store) =
        args::parse(&program[0], &list(line_after_prefix(file, "CMD ")), |_| None)
    else {
        panic!("the image starts no store");
    };
    for address in
        [store.s3_address(), store.rpc_address(), store.web_address(), store.admin_address()]
    {
        assert!(address.ip().is_unspecified(), "{address} cannot be reached from outside");
    }
    let published =
        [store.s3_address(), store.web_address()].map(|address| address.port().to_string());
    assert_eq!(split_words(line_after_prefix(file, "EXPOSE ")), published, "clients only");
    assert!(store.prefer_config, "a file in the volume may set other addresses");
    assert_eq!(line_after_prefix(file, "VOLUME "), store.dir);
    let (_, health) =
        line_after_prefix(file, "HEALTHCHECK ").split_once("CMD ").expect("a command");
    assert_eq!(list(health), ["/mews", "--dir", &store.dir, "health", "-q", "--serving"]);
}

#[test]
fn packaged_config_enables_the_local_admin_api() {
    let text = include_str!("../packaging/mews.toml");
    let source = ConfigSource {
        path: "mews.toml",
        text,
        mode: 0o100_644,
        read_env: &|_| None,
        read_file: &|path| {
            assert_eq!(path, "/var/lib/mews/admin.token", "the file that the package creates");
            Ok(SecretFile { text: "0123456789abcdef".to_owned(), mode: 0o100_600 })
        },
    };
    let checked = config::parse_config(&source).unwrap_or_else(|problems| panic!("{problems}"));
    assert_eq!(checked.warnings, Vec::<String>::new());
    let admin = checked.setup.admin.expect("`mews` needs it").address;
    assert!(admin.ip().is_loopback() && checked.setup.s3.is_some(), "{admin}");
    // Where `mews --dir /var/lib/mews` looks for its address.
    assert_eq!(checked.setup.metadata_dir, "/var/lib/mews/meta");
}

#[test]
fn new_package_serves_websites_unless_its_store_has_no_public_access() {
    let serves_websites = |text: &str| {
        let token = || SecretFile { text: "0123456789abcdef".to_owned(), mode: 0o100_600 };
        let source = ConfigSource {
            path: "mews.toml",
            text,
            mode: 0o100_644,
            read_env: &|_| None,
            read_file: &|_| Ok(token()),
        };
        let setup = config::parse_config(&source).unwrap_or_else(|it| panic!("{it}")).setup;
        assert_eq!(setup.web.is_some(), setup.config.allow_public_access, "{text}");
        setup.web.is_some()
    };
    let text = include_str!("../packaging/mews.toml");
    assert!(serves_websites(text));
    let private = StoreOptions([("allow_public_access".to_owned(), "false".to_owned())].into());
    let joined = config::complete_file(text, &private).expect("a join copies the option");
    assert!(!serves_websites(&joined.text));
    let chosen = text.replace("web.localhost\"\n", "web.localhost\"\nserve_stale = true\n");
    assert_eq!(config::complete_file(&chosen, &private), None, "the operator wants websites");
}

/// The configuration of the Helm chart: the map `config` of its values, and what its template adds.
fn chart_config() -> String {
    let values = include_str!("../packaging/helm/values.yaml");
    let (_, config) = values.split_once("\nconfig:\n").expect("the options");
    let options = config.lines().take_while(|line| line.starts_with(' ')).map(|line| {
        let (key, value) = line.trim().split_once(':').expect("a key");
        if value.is_empty() { format!("[{key}]\n") } else { format!("{key} ={value}\n") }
    });
    let template = include_str!("../packaging/helm/templates/config.yaml");
    let (_, own) = template.split_once("$own := dict\n").expect("the chart's own options");
    let own = own.lines().take_while(|line| line.trim_start().starts_with('"')).map(|line| {
        let (key, value) = line.trim().split_once(' ').expect("a value");
        let value = match value {
            "$address" => "\"node-0.nodes.store.svc:3901\"",
            value if value.starts_with('(') => "[]",
            value => value,
        };
        format!("{} = {value}\n", key.trim_matches('"'))
    });
    own.chain(options).collect()
}

#[test]
fn helm_chart_config_is_valid_and_matches_its_ports() {
    let text = chart_config();
    let source = ConfigSource {
        path: "mews.toml",
        text: &text,
        mode: 0o100_644,
        read_env: &|name| (name == "MEWS_ADMIN_TOKEN").then(|| "0123456789abcdef".to_owned()),
        read_file: &|path| panic!("the chart has no file {path}"),
    };
    let setup =
        config::parse_config(&source).unwrap_or_else(|problems| panic!("{problems}\n{text}")).setup;
    let template = include_str!("../packaging/helm/templates/statefulset.yaml");
    let ports = [
        ("s3", setup.s3.expect("for clients").address),
        ("rpc", setup.rpc.address),
        ("web", setup.web.expect("for websites").address),
        ("admin", setup.admin.expect("for the job").address),
    ];
    for (name, address) in ports {
        let port = format!("- name: {name}\n              containerPort: {}\n", address.port());
        assert!(template.contains(&port) && address.ip().is_unspecified(), "{name}: {address}");
    }
    assert!(
        template.contains(&format!("mountPath: {}\n", setup.metadata_dir)),
        "{}",
        setup.metadata_dir
    );

    let arguments = line_after_prefix(template, "          args: [").trim_end_matches(']');
    let arguments: Vec<String> = arguments.split(", ").map(str::to_owned).collect();
    let config = "/etc/mews/$(NODE).toml".to_owned();
    let serve = Invocation::Serve { config, adopt_data: false, join: None };
    assert_eq!(args::parse("mewsd", &arguments, |_| None), serve);
}

#[test]
fn helm_chart_version_matches_the_crate_version() {
    let chart = include_str!("../packaging/helm/Chart.yaml");
    for key in ["version:", "appVersion:"] {
        assert_eq!(line_after_prefix(chart, key), env!("CARGO_PKG_VERSION"));
    }
}

/// `mews layout remove` only stages a change, so the pods would end while they still have the data.
#[test]
fn helm_chart_advises_to_move_the_data_before_pods_end() {
    let values = include_str!("../packaging/helm/values.yaml");
    assert!(values.contains("`mews node remove`") && !values.contains("layout remove"));
}
