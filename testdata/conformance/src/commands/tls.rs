//! `mews tls` without an authority. The cluster's tests have one.

use std::path::Path;

use super::CliRunner;

test_both_daemons! {
    tls_commands_name_the_missing_configuration,
}

fn tls_commands_name_the_missing_configuration(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.expect_err(&["tls", "list"], 1, "add [tls.acme]");
    cli.expect_err(&["tls", "renew", "s3.example.org"], 1, "add [tls.acme]");
    cli.expect_err(&["tls", "renew", "--new-keys"], 2, "add --yes to confirm");
    cli.expect_err(&["tls", "renew", "--new-keys", "--yes"], 1, "add [tls.acme]");
}
