//! The program `mewsd`.

use std::process::ExitCode;

use mews_host::start::process;

fn main() -> ExitCode {
    process::main("mewsd", option_env!("MEWS_COMMIT"), mewsd::run_daemon)
}
