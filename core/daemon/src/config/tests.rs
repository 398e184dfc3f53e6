use std::collections::BTreeMap;

use mews_base::id::NodeId;
use mews_store::block::files::DataDir;

use super::*;
use crate::setup::Certificate;

/// A fake machine with files and environment variables.
#[derive(Default)]
pub(super) struct FakeMachine {
    env: BTreeMap<&'static str, &'static str>,
    files: BTreeMap<&'static str, (&'static str, u32)>,
}

const SECRET: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
const TOKEN: &str = "a token that nobody guesses";

impl FakeMachine {
    pub fn with_files() -> Self {
        let files = BTreeMap::from([
            (
                "/etc/mews/rpc_secret",
                (
                    concat!(
                        "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff",
                        "\n"
                    ),
                    0o600,
                ),
            ),
            ("/etc/mews/admin_token", ("0123456789abcdef-admin\n", 0o640)),
            ("/tls/key.pem", ("a private key", 0o600)),
            ("/secrets/open", ("0123456789abcdef-open", 0o644)),
            ("/secrets/empty", ("\n", 0o600)),
        ]);
        Self { env: BTreeMap::new(), files }
    }

    pub fn read(&self, text: &str, mode: u32) -> Result<ValidConfig, ConfigErrors> {
        let env = |name: &str| self.env.get(name).map(|value| (*value).to_owned());
        let file = |path: &str| match self.files.get(path) {
            Some((text, mode)) => {
                Ok(SecretFile { text: (*text).to_owned(), mode: 0o100_000 | mode })
            }
            None => Err("No such file or directory (os error 2)".to_owned()),
        };
        parse_config(&ConfigSource {
            path: "mews.toml",
            text,
            mode: 0o100_000 | mode,
            read_env: &env,
            read_file: &file,
        })
    }
}

fn parse_setup(text: &str) -> Setup {
    match FakeMachine::with_files().read(text, 0o600) {
        Ok(checked) => checked.setup,
        Err(problems) => panic!("{problems}"),
    }
}

fn expect_errors(text: &str) -> String {
    match FakeMachine::with_files().read(text, 0o600) {
        Ok(checked) => panic!("read as {checked:?}"),
        Err(problems) => problems.to_string(),
    }
}

const MINIMAL: &str = "metadata_dir = \"meta\"\ndata_dir = \"data\"\n";

/// Returns the output for a configuration file.
fn format_outcome(text: &str, mode: u32) -> String {
    match FakeMachine::with_files().read(text, mode) {
        Ok(checked) => checked.warnings.iter().map(|note| format!("note: {note}\n")).collect(),
        Err(problems) => format!("{problems}\n"),
    }
}

macro_rules! golden {
    ($($name:ident => $file:literal),* $(,)?) => { $(
        #[test]
        fn $name() {
            let text = include_str!(concat!("../../../../testdata/daemon/config/", $file, ".toml"));
            let golden = concat!("testdata/daemon/config/", $file, ".txt");
            mews_golden::check(golden, &format_outcome(text, 0o644));
        }
    )* };
}

golden! {
    all_config_errors_are_reported_together => "wrong",
    data_dir_errors_name_the_directory => "directories",
    toml_syntax_error_reports_its_line => "syntax",
    empty_config_reports_required_keys => "empty",
    risky_settings_cause_warnings => "aloud",
}

#[test]
fn the_documented_sample_is_valid() {
    let sample = include_str!("../../../../testdata/daemon/mews.toml");
    let page = include_str!("../../../docs/cluster.md");
    assert!(page.contains(sample), "core/docs/cluster.md shows another");
    let setup = parse_setup(sample);
    assert_eq!((setup.metadata_dir.as_str(), setup.quickstart_dir), ("/var/lib/mews/meta", None));
    let data = DataDir { path: "/var/lib/mews/data".to_owned(), capacity: 1, read_only: false };
    assert_eq!(setup.data_dirs, [data]);
    assert_eq!(setup.rpc_secret.map(hex::encode).as_deref(), Some(SECRET));
    assert_eq!(setup.admin_token, None, "`mews` finds only the token that the daemon creates");
    assert_eq!(setup.rpc_public.as_deref(), Some("home.example.org:3901"));
    assert_eq!(setup.bootstrap.len(), 1);
    assert_eq!(setup.config.root_domain.as_deref(), Some("s3.example.org"));
    assert_eq!(
        setup.config,
        Config {
            root_domain: setup.config.root_domain.clone(),
            web: setup.config.web.clone(),
            ..Config::default()
        }
    );
    assert_eq!(setup.config.web.root_domain.as_deref(), Some("web.example.org"));
    let addresses = [setup.s3, Some(setup.rpc), setup.web, setup.admin]
        .map(|listen| listen.map(|l| l.address.to_string()));
    assert_eq!(
        addresses.map(Option::unwrap_or_default),
        ["[::]:3900", "[::]:3901", "[::]:3902", "127.0.0.1:3903"]
    );
}

#[test]
fn minimal_config_has_safe_defaults() {
    let setup = parse_setup(MINIMAL);
    assert_eq!(setup.config, Config::default());
    assert_eq!(setup.data_fsync, DataFsync::Batch);
    assert_eq!((setup.s3, setup.web, setup.admin, setup.rpc_secret), (None, None, None, None));
    assert_eq!(setup.rpc.address.to_string(), DEFAULT_RPC_ADDRESS);
    assert_eq!(setup.quickstart, None);
}

#[test]
fn all_config_values_reach_the_setup() {
    let setup = parse_setup(
        r#"
        metadata_dir = "/m//"
        data_dir = [
            { path = "/a/", capacity = "1.5T" },
            { path = "/b", capacity = 1_000 },
            { path = "/c", read_only = true },
        ]
        replication_factor = 2
        consistency_mode = "degraded"
        metadata_fsync = true
        metadata_auto_snapshot_interval = "1d 12h"
        metadata_snapshots_dir = "/mnt/copies/"
        abort_idle_uploads_after = "never"
        data_fsync = "each"
        block_size = "4MiB"
        compression_level = "none"
        rpc_bind_addr = "127.0.0.1:4901"
        bootstrap_peers = [
            "abababababababababababababababababababababababababababababababab@10.0.0.1:3901",
            "[::1]:3901",
        ]
        [s3_api]
        api_bind_addr = "127.0.0.1:0"
        s3_region = "garage"
        s3_region_strict = true
        root_domain = ".S3.Garage.localhost"
        [s3_web]
        bind_addr = "127.0.0.1:4902"
        root_domain = ".web.garage.localhost"
        index = "start.html"
        "#,
    );
    assert_eq!(setup.metadata_dir, "/m");
    let dirs = setup.data_dirs.iter().map(|dir| (dir.path.as_str(), dir.capacity, dir.read_only));
    assert_eq!(
        dirs.collect::<Vec<_>>(),
        [("/a", 1_500_000_000_000, false), ("/b", 1000, false), ("/c", 1, true)]
    );
    assert_eq!(setup.data_fsync, DataFsync::Each);
    assert_eq!(setup.snapshots_dir.as_deref(), Some("/mnt/copies"));
    let expected = Config {
        region: "garage".to_owned(),
        region_strict: true,
        root_domain: Some("s3.garage.localhost".to_owned()),
        web: WebConfig {
            root_domain: Some("web.garage.localhost".to_owned()),
            index: "start.html".to_owned(),
            serve_stale: false,
            redirect_to_https: false,
        },
        block_size: 4 << 20,
        compression: None,
        consistency: Consistency::Degraded,
        replication_factor: 2,
        snapshot_interval: Some(Duration::from_hours(36)),
        has_snapshots_dir: true,
        tuning: mews_cluster::view::Tuning { daily_snapshot: false, ..Default::default() },
        upload_idle_max: None,
        ..Config::default()
    };
    assert_eq!(setup.config, expected);
    assert_eq!(setup.web.map(|web| web.address.to_string()).as_deref(), Some("127.0.0.1:4902"));
    let ids = setup.bootstrap.iter().map(|contact| contact.id).collect::<Vec<_>>();
    assert_eq!(ids, [Some(NodeId([0xab; 32])), None]);
}

#[test]
fn idle_uploads_are_kept_for_an_hour_at_least() {
    let set = |value| format!("{MINIMAL}abort_idle_uploads_after = \"{value}\"\n");
    let day = Duration::from_hours(24);
    assert_eq!(parse_setup(&set("1d")).config.upload_idle_max, Some(day));
    let text = expect_errors(&set("5min"));
    assert!(text.contains("from 1h to 366d, such as \"7d\", or \"never\""), "{text}");
}

#[test]
fn snapshot_interval_must_be_a_duration_in_range() {
    for value in ["\"5s\"", "\"2 years\"", "3600", "\"\"", "\"400d\""] {
        let text = expect_errors(&format!("{MINIMAL}metadata_auto_snapshot_interval = {value}\n"));
        let must =
            "metadata_auto_snapshot_interval must be a duration from 10s to 366d, such as \"6h\"";
        assert!(text.starts_with("mews.toml:3: ") && text.contains(must), "{value}: {text}");
    }
}

#[test]
fn environment_secrets_override_the_config_file() {
    let text = format!("{MINIMAL}rpc_secret = \"{SECRET}\"");
    let mut machine = FakeMachine::with_files();
    let secret = |machine: &FakeMachine| {
        let checked = machine.read(&text, 0o600).map_err(|problems| problems.to_string())?;
        Ok::<_, String>(checked.setup.rpc_secret.expect("one of them"))
    };
    assert_eq!(secret(&machine).map(hex::encode).as_deref(), Ok(SECRET));
    let other = "ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff";
    machine.env.insert("MEWS_RPC_SECRET", other);
    assert_eq!(secret(&machine), Ok([0xff; 32]));
    machine.env.insert("MEWS_RPC_SECRET_FILE", "/etc/mews/rpc_secret");
    assert!(
        secret(&machine)
            .expect_err("both")
            .contains("MEWS_RPC_SECRET and MEWS_RPC_SECRET_FILE are both set")
    );
    machine.env.remove("MEWS_RPC_SECRET");
    assert_eq!(secret(&machine).map(hex::encode).as_deref(), Ok(SECRET));
    machine.env.insert("MEWS_RPC_SECRET_FILE", "/nowhere");
    assert!(
        secret(&machine)
            .expect_err("missing")
            .contains("MEWS_RPC_SECRET_FILE: cannot read /nowhere: No such file")
    );
    machine.env.insert("MEWS_RPC_SECRET_FILE", "/secrets/empty");
    assert!(secret(&machine).expect_err("empty").contains("/secrets/empty is empty"));
}

#[test]
fn the_admin_token_needs_no_admin_table_when_the_environment_has_it() {
    let mut machine = FakeMachine::default();
    machine.env.insert("MEWS_ADMIN_TOKEN", "0123456789abcdef0123456789abcdef");
    let checked = machine.read(MINIMAL, 0o644).expect("no secret is in the file");
    assert_eq!(checked.setup.admin_token.as_deref(), Some("0123456789abcdef0123456789abcdef"));
    machine.env.insert("MEWS_ADMIN_TOKEN", TOKEN);
    let problems = machine.read(MINIMAL, 0o644).expect_err("blanks do not survive a header");
    assert!(problems.to_string().contains("at least 16 visible ASCII"), "{problems}");
}

#[test]
fn metrics_token_is_separate_from_the_admin_token() {
    let mut machine = FakeMachine::with_files();
    let text = format!("{MINIMAL}[admin]\nmetrics_token_file = \"/etc/mews/admin_token\"");
    let read = |machine: &FakeMachine, text: &str| machine.read(text, 0o600);
    let setup = read(&machine, &text).expect("it may stand alone").setup;
    assert_eq!(setup.metrics_token.as_deref(), Some("0123456789abcdef-admin"));
    assert_eq!((setup.admin_token, setup.metrics_require_token), (None, false));
    let needed = format!("{MINIMAL}[admin]\nmetrics_require_token = true");
    assert!(
        read(&machine, &needed).expect("no token is needed for it").setup.metrics_require_token
    );
    machine.env.insert("MEWS_ADMIN_TOKEN_FILE", "/etc/mews/admin_token");
    let problems = read(&machine, &text).expect_err("they must differ").to_string();
    assert!(problems.contains("admin_token and metrics_token are equal"), "{problems}");
    machine.env.insert("MEWS_METRICS_TOKEN", "fedcba9876543210");
    let setup = read(&machine, &text).expect("now they differ").setup;
    assert_eq!(setup.metrics_token.as_deref(), Some("fedcba9876543210"));
}

#[test]
fn publicly_readable_metrics_cause_a_warning() {
    let notes = |rest: &str| {
        let text = format!("{MINIMAL}[admin]\napi_bind_addr = {rest}\n");
        FakeMachine::with_files().read(&text, 0o600).expect("it is allowed").warnings.join("\n")
    };
    assert!(notes("\"[::]:3903\"").contains("readable for everyone"));
    for quiet in ["\"127.0.0.1:3903\"", "\"[::]:3903\"\nmetrics_require_token = true"] {
        assert!(!notes(quiet).contains("metrics"), "{quiet}");
    }
}

#[test]
fn world_readable_secrets_are_refused_unless_allowed() {
    let inline = format!("{MINIMAL}rpc_secret = \"{SECRET}\"\n");
    let by_file = format!("{MINIMAL}[admin]\nadmin_token_file = \"/secrets/open\"\n");
    let mut machine = FakeMachine::with_files();
    assert!(machine.read(&inline, 0o640).is_ok(), "the group may be the daemon's");
    for mode in [0o644, 0o604, 0o602, 0o601] {
        let text = machine.read(&inline, mode).expect_err("refused").to_string();
        assert!(
            text.starts_with(
                "mews.toml:3: mews.toml contains rpc_secret and is world-readable (mode 06"
            ),
            "{text}"
        );
        assert!(!text.contains(SECRET), "the message tells the secret");
    }
    let text = machine.read(&by_file, 0o600).expect_err("refused").to_string();
    assert!(text.contains("/secrets/open is world-readable (mode 0644); run chmod 600"), "{text}");
    for text in [&inline, &by_file] {
        let allowing = format!("allow_world_readable_secrets = true\n{text}");
        assert!(machine.read(&allowing, 0o644).is_ok());
    }
    machine.env.insert("MEWS_ALLOW_WORLD_READABLE_SECRETS", "true");
    assert!(machine.read(&inline, 0o644).is_ok() && machine.read(&by_file, 0o644).is_ok());
}

#[test]
fn two_listeners_may_not_share_an_address() {
    let text = format!(
        "{MINIMAL}rpc_bind_addr = \"127.0.0.1:3900\"\n\
         [s3_api]\napi_bind_addr = \"127.0.0.1:3900\"\n"
    );
    let text = expect_errors(&text);
    assert_eq!(text, "mews.toml: [s3_api] api_bind_addr and rpc_bind_addr are both 127.0.0.1:3900");
}

#[test]
fn tls_needs_a_certificate_and_an_address() {
    let files = "certificate_file = \"/tls/chain.pem\"\nkey_file = \"/tls/key.pem\"\n";
    let address = "[s3_api]\ntls_bind_addr = \"[::]:443\"\n";
    let with = |tls: &str| format!("{MINIMAL}{address}[tls]\n{tls}");
    let certificate = |text: &str| parse_setup(text).tls.expect("TLS is on").certificate;
    let chain = "/tls/chain.pem".to_owned();
    let key = "/tls/key.pem".to_owned();
    assert_eq!(certificate(&with(files)), Certificate::Files { certificate: chain, key });
    assert_eq!(certificate(&with("self_signed = true\n")), Certificate::SelfSigned);
    assert!(parse_setup(&with(files)).has_api(Api::S3), "it needs no plain HTTP");

    let choice = "[tls] needs one of: certificate_file and key_file, self_signed = true, or the \
         section [tls.acme]";
    let both = format!("{files}self_signed = true\n");
    for tls in ["", "self_signed = false\n", "key_file = \"/tls/key.pem\"\n", &both] {
        assert_eq!(expect_errors(&with(tls)), format!("mews.toml: {choice}"), "{tls}");
    }
    assert_eq!(expect_errors(&format!("{MINIMAL}{address}")), format!("mews.toml: {choice}"));
    let open = with(files).replace("/tls/key.pem", "/secrets/open");
    assert!(
        expect_errors(&open).contains("/secrets/open is world-readable"),
        "{}",
        expect_errors(&open)
    );
    let unused = expect_errors(&format!("{MINIMAL}[tls]\nself_signed = true\n"));
    assert!(unused.contains("[tls] is not used; set tls_bind_addr in [s3_api]"), "{unused}");
    let same = format!("{}[admin]\ntls_bind_addr = \"[::]:443\"\n", with(files));
    assert!(expect_errors(&same).contains("tls_bind_addr and [admin] tls_bind_addr are both"));
}

mod hostile {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn arbitrary_config_never_panics_or_leaks_secrets(text in "[a-z_=\"\\[\\]{}.,#\n 0-9é]{0,200}") {
            let secret = format!("rpc_secret = \"{SECRET}\"\n{text}");
            for text in [&text, &secret] {
                if let Err(problems) = FakeMachine::with_files().read(text, 0o644) {
                    prop_assert!(!problems.list.is_empty());
                    prop_assert!(!problems.to_string().contains(SECRET));
                }
            }
        }
    }
}

#[test]
fn acme_settings_are_validated_and_need_public_domains() {
    let with =
        |acme: &str| format!("{MINIMAL}[s3_api]\ntls_bind_addr = \"[::]:443\"\n[tls.acme]\n{acme}");
    let read = parse_setup(&with("domains = [\"S3.Example.org\", \"s3.example.org\"]\n"));
    assert_eq!(read.tls.expect("TLS is on").certificate, Certificate::Acme);
    let authority = read.config.acme.expect("an authority");
    assert_eq!(authority.domains, ["s3.example.org"]);
    assert!(authority.directory.contains("letsencrypt.org"), "{}", authority.directory);
    for (acme, expected) in [
        (
            "domains = [\"*.s3.example.org\"]",
            "is a wildcard, which needs access to your DNS server",
        ),
        ("domains = [\"192.0.2.1\"]", "is an address; use a domain, or self_signed = true"),
        ("domains = [\"localhost\"]", "is not a public domain such as"),
        ("domains = [\"a..org\"]", "is not a public domain such as"),
        ("email = \"me\"", "[tls.acme] email must be an address such as"),
        ("directory = \"http://ca.example.org\"", "[tls.acme] directory must be the URL"),
        ("domain = \"s3.example.org\"", "unknown key [tls.acme] domain; did you mean domains?"),
    ] {
        let message = expect_errors(&with(&format!("{acme}\n")));
        assert!(message.contains(expected), "{acme}: {message}");
    }
    let both = with("").replace("[tls.acme]", "[tls]\nself_signed = true\n[tls.acme]");
    assert!(expect_errors(&both).contains("[tls] needs one of"));
}

#[test]
fn webhooks_need_a_unique_name_and_a_valid_url() {
    let read = |webhook: &str| format!("{MINIMAL}[[webhook]]\n{webhook}\n");
    let one = "name = \"a\"\nurl = \"https://h/\"\ntoken_file = \"/etc/mews/admin_token\"";
    let found = parse_setup(&read(one)).webhooks;
    assert_eq!(found[0].authorization.as_deref(), Some("Bearer 0123456789abcdef-admin"));
    for (wrong, part) in [
        ("name = \"a\"", "needs a name and a url"),
        ("name = \"a b\"\nurl = \"https://h/\"", "letters, digits"),
        ("name = \"a\"\nurl = \"h:80\"", "must be an address such as"),
        (&format!("{one}\n[[webhook]]\n{one}"), "two [[webhook]] have the name a"),
        ("name = \"a\"\nurl = \"https://h/\"\nuri = \"x\"", "did you mean url?"),
    ] {
        let message = expect_errors(&read(wrong));
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn only_host_and_port_of_a_webhook_reach_other_nodes_or_the_log() {
    let read = |url: &str| format!("{MINIMAL}[[webhook]]\nname = \"a\"\nurl = \"{url}\"\n");
    let config = parse_setup(&read("https://hooks.test:8443/secret")).config;
    let options = mews_cluster::options::StoreOptions::from_config(&config);
    assert_eq!(options.get("[[webhook]] url"), Some("hooks.test:8443 for a"));
    let message = expect_errors(&read("https://me:hunter2@hooks.test/"));
    assert!(message.contains("[[webhook]] url") && !message.contains("hunter2"), "{message}");
}

#[test]
fn shared_port_needs_distinct_host_names_and_one_protocol() {
    let build = |s3: &str, web: &str| {
        format!(
            "{MINIMAL}[tls]\nself_signed = true\n\
             [s3_api]\ntls_bind_addr = ':443'\n\
             {s3}\n[s3_web]\n{web}"
        )
    };
    let root = "root_domain = 'example.org'";
    let shared = "tls_bind_addr = ':443'";
    let setup = parse_setup(&build(root, shared));
    assert!(setup.shares_port(true) && !setup.shares_port(false));
    assert!(expect_errors(&build("", shared)).contains("set public_url or root_domain"));
    assert!(expect_errors(&build(root, &format!("{shared}\n{root}"))).contains("its own root"));
    assert!(expect_errors(&build(root, "bind_addr = ':443'")).contains("are both"));
}
