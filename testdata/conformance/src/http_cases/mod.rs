//! Raw bytes on a connection, and the expected answers: the table `testdata/http/cases.txt`, which
//! also explains its syntax. `build.rs` generates a test for each case.

mod play;
mod table;

use std::{path::Path, sync::LazyLock};

use table::{CaseStep, HttpCase};

use crate::{daemon::Daemon, shared::SharedFixture};

static CASES: LazyLock<Vec<HttpCase>> =
    LazyLock::new(|| table::parse(include_str!("../../../http/cases.txt")));

/// Concurrent cases use one daemon, so that they also show that a bad client does not disturb
/// others.
static DAEMONS: SharedFixture<Daemon> = SharedFixture::new();

/// The maximum memory of the daemon. It must not include the 64 MiB that two of the cases send.
const MEMORY_MAX: u64 = 29 << 20;

include!(concat!(env!("OUT_DIR"), "/http_cases.rs"));

fn play_case(binary: &Path, name: &str) {
    let case = CASES.iter().find(|case| case.name == name).expect("a case of the table");
    let daemon = DAEMONS.get_or_start(binary, || Daemon::start(binary));
    if let Err(error) = play::run_case(&daemon, case) {
        panic!("{name} (line {}): {error}", case.line);
    }
    let (_, most) = daemon.memory_usage();
    assert!(most < MEMORY_MAX, "the daemon took {} MiB of memory", most >> 20);
}

#[test]
fn every_case_has_an_expectation() {
    assert!(CASES.len() > 100, "{} cases", CASES.len());
    for case in CASES.iter() {
        assert!(case.steps.iter().any(CaseStep::is_expectation), "{} expects nothing", case.name);
    }
}
