//! The history, and the senders in the log.

use std::{path::Path, time::Duration};

use super::CliRunner;
use crate::{
    daemon::{ACCESS_KEY, Daemon},
    signed,
    wire::RawConnection,
};

test_both_daemons! {
    the_log_and_the_history_name_who_did_what,
}

fn the_log_and_the_history_name_who_did_what(binary: &Path) {
    let mut cli =
        CliRunner { daemon: Daemon::start_with(binary, &[("MEWS_LOG", "info,access=debug")]) };
    cli.run_ok(&["bucket", "create", "taxes"]);
    let token = cli.daemon.dir().join("admin.token");
    let admin = format!("[admin]\napi_bind_addr = \"127.0.0.1:0\"\nadmin_token_file = {token:?}");
    cli.daemon.restart_with("trusted_proxies = [\"127.0.0.1\"]", &admin);

    let body = "<Delete><Object><Key>letter.txt</Key></Object></Delete>";
    let target = signed::presign_target(&cli.daemon, "POST", "?delete=", &[]);
    let host = cli.daemon.s3();
    let len = body.len();
    let fields = format!(
        "Host: {host}\r\nContent-Length: {len}\r\n\
         Content-MD5: Z1M0pr1o0b5Xy2J3ArnG9Q==\r\n\
         X-Forwarded-For: 192.0.2.7"
    );
    let mut connection = RawConnection::connect(host);
    connection.send(format!("POST {target} HTTP/1.1\r\n{fields}\r\n\r\n{body}").as_bytes());
    assert_eq!(connection.response(false, Duration::from_mins(1)).expect("a response").status, 200);
    cli.run_ok(&["bucket", "public", "taxes", "--read"]);

    cli.expect(
        &["history", "--key", "letter.txt", "--since", "2d"],
        &format!("({ACCESS_KEY})  from 192.0.2.7"),
    );
    // This entry is from before the restart.
    cli.expect(&["history", "--bucket", "taxes"], "CreateBucket  taxes  by token config");
    cli.expect(&["history", "--by", "config", "--limit", "1"], "For older entries");
    cli.expect(&["history", "--until", "1d"], "No entries match.");
    cli.expect_err(&["history", "--since", "monday"], 2, "invalid time");
    let local_time = ["undo", "taxes", "--since", "2099-01-31 13:00", "--dry-run"];
    cli.expect_err(&local_time, 1, "Add your offset, as in '2099-01-31 13:00 +0100'");
    cli.expect_err(&["history", "--kind", "fast"], 1, "unknown kind");

    cli.daemon.terminate();
    let log = cli.daemon.output();
    for parts in [
        ["letter.txt", ACCESS_KEY, "client=192.0.2.7"],
        ["INFO", "UpdateBucket taxes", "publicRead.enabled=true"],
    ] {
        assert!(
            log.lines().any(|line| parts.iter().all(|part| line.contains(part))),
            "{parts:?}\n{log}"
        );
    }
}
