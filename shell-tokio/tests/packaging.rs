//! Tests that the packaged files match the programs' options.

use mews_core::daemon::{
    args::{self, Invocation},
    config::{self, SecretFile, Source},
};

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// The rest of the line that begins with this word.
fn behind<'t>(text: &'t str, begins: &str) -> &'t str {
    let line = text.lines().find_map(|line| line.strip_prefix(begins));
    line.unwrap_or_else(|| panic!("no {begins} in:\n{text}")).trim()
}

#[test]
fn the_unit_checks_a_file_and_serves_it() {
    let unit = include_str!("../packaging/mewsd.service");
    let asked = |key| {
        let all = words(behind(unit, key));
        args::parse(&all[0], &all[1..], |_| None)
    };
    let config = || "/etc/mews/mews.toml".to_owned();
    assert_eq!(asked("ExecStartPre="), Invocation::Check { config: config() });
    assert_eq!(asked("ExecStart="), Invocation::Serve { config: config(), adopt_data: false });
}

#[test]
fn the_image_starts_a_store_that_can_be_reached_and_asked_for_its_health() {
    let file = include_str!("../packaging/Dockerfile");
    // A list of strings without escapes: every second piece is between quotation marks.
    let list = |text: &str| -> Vec<String> {
        text.split('"').skip(1).step_by(2).map(str::to_owned).collect()
    };
    let program = list(behind(file, "ENTRYPOINT "));
    let Invocation::Quickstart(store) =
        args::parse(&program[0], &list(behind(file, "CMD ")), |_| None)
    else {
        panic!("the image starts no store");
    };
    for address in [store.s3_addr, store.rpc_addr, store.web(), store.admin_addr] {
        assert!(address.ip().is_unspecified(), "{address} cannot be reached from outside");
    }
    let published = [store.s3_addr, store.web()].map(|address| address.port().to_string());
    assert_eq!(words(behind(file, "EXPOSE ")), published, "clients only");
    assert_eq!(behind(file, "VOLUME "), store.dir);
    let (_, health) = behind(file, "HEALTHCHECK ").split_once("CMD ").expect("a command");
    assert_eq!(list(health), ["/mews", "--dir", &store.dir, "health", "-q", "--serving"]);
}

#[test]
fn the_package_configures_a_node_that_can_be_managed() {
    let text = include_str!("../packaging/mews.toml");
    let source = Source {
        path: "mews.toml",
        text,
        mode: 0o100_644,
        env: &|_| None,
        file: &|path| {
            assert_eq!(path, "/var/lib/mews/admin.token", "the file that the package creates");
            Ok(SecretFile { text: "0123456789abcdef".to_owned(), mode: 0o100_600 })
        },
    };
    let checked = config::read(&source).unwrap_or_else(|problems| panic!("{problems}"));
    let admin = checked.setup.admin.expect("`mews` needs it").address;
    assert!(admin.ip().is_loopback() && checked.setup.s3.is_some(), "{admin}");
    // Where `mews --dir /var/lib/mews` looks for its address.
    assert_eq!(checked.setup.meta, "/var/lib/mews/meta");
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
fn the_chart_configures_nodes_that_start() {
    let text = chart_config();
    let source = Source {
        path: "mews.toml",
        text: &text,
        mode: 0o100_644,
        env: &|name| (name == "MEWS_ADMIN_TOKEN").then(|| "0123456789abcdef".to_owned()),
        file: &|path| panic!("the chart has no file {path}"),
    };
    let setup = config::read(&source).unwrap_or_else(|problems| panic!("{problems}\n{text}")).setup;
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
    assert!(template.contains(&format!("mountPath: {}\n", setup.meta)), "{}", setup.meta);

    let arguments = behind(template, "          args: [").trim_end_matches(']');
    let arguments: Vec<String> = arguments.split(", ").map(str::to_owned).collect();
    let config = "/etc/mews/$(NODE).toml".to_owned();
    let serve = Invocation::Serve { config, adopt_data: false };
    assert_eq!(args::parse("mewsd", &arguments, |_| None), serve);
}

#[test]
fn the_chart_has_the_version_of_the_programs() {
    let chart = include_str!("../packaging/helm/Chart.yaml");
    for key in ["version:", "appVersion:"] {
        assert_eq!(behind(chart, key), env!("CARGO_PKG_VERSION"));
    }
}
