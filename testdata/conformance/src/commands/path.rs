//! The manual's steps from quickstart to a second key that may read one bucket, word for word.

use std::{fs, path::Path, process::Command, sync::Arc};

use crate::{daemon::Daemon, programs, signed::BucketAccess};

/// The heading in access.md.
const HEADING: &str = "## A second key";

test_both_daemons! {
    the_manual_creates_a_read_only_key,
}

fn the_manual_creates_a_read_only_key(binary: &Path) {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../core/docs/access.md");
    let page = fs::read_to_string(page).expect("a readable page");
    let section = page.split_once(HEADING).expect("the manual shows it").1;
    let block = section.split("```").nth(1).expect("commands").trim();
    let commands: Vec<&str> =
        block.lines().map(|line| line.split('#').next().unwrap_or(line).trim()).collect();
    let [quickstart, rest @ ..] = &commands[..] else { panic!("no commands: {block}") };
    assert_eq!(rest.len(), 2, "three commands: {commands:?}");

    let dir = tempfile::Builder::new().prefix("mews-").tempdir().expect("a temporary directory");
    let data = dir.path().join("mews-data");
    let mut args: Vec<String> = quickstart.split(' ').skip(1).map(str::to_owned).collect();
    assert_eq!(args, ["quickstart"], "{quickstart}");
    // The same folder as by default, and free ports.
    args.extend(["--dir".to_owned(), data.display().to_string()]);
    for address in ["--s3-addr", "--rpc-addr", "--web-addr", "--admin-addr"] {
        args.extend([address, "127.0.0.1:0"].map(str::to_owned));
    }
    let daemon = Daemon::launch(binary, Arc::new(dir), args);
    let mut text = Vec::new();
    for line in rest {
        let mut words = line.split(' ');
        assert_eq!(words.next(), Some("mews"), "{line}");
        let mut command = Command::new(programs::mews());
        command.args(words).current_dir(daemon.dir());
        command.env_remove("MEWS_ADMIN_URL").env_remove("MEWS_ADMIN_TOKEN");
        let output = command.output().expect("mews runs");
        assert!(output.status.success(), "{line}: {output:?}");
        text.push(String::from_utf8(output.stdout).expect("text"));
    }
    assert!(text[1].contains("(reader): read."), "{}", text[1]);
    let field = |name: &str| {
        let line = text[0].lines().find_map(|line| line.strip_prefix(name));
        line.unwrap_or_else(|| panic!("no {name}:\n{}", text[0])).trim().to_owned()
    };
    let id = field("access key");
    let secret = field("secret key");
    let reader = BucketAccess { id: &id, secret: &secret, bucket: "default" };
    assert_eq!(reader.send(&daemon, "GET", "", b"").status, 200, "it lists");
    assert_eq!(reader.send(&daemon, "GET", "none", b"").status, 404, "it reads");
    assert_eq!(reader.send(&daemon, "PUT", "none", b"x").status, 403, "it does not write");
}
