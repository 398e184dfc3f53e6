//! `mewsd-smol`: the Mews daemon on smol, for small boards. It executes the core's effects and makes no decisions.

mod runtime;

use std::{process::ExitCode, thread};

use mews_core::daemon::{bounds::Bounds, setup::Setup, startup::StartupError};
use mews_host::{daemon, machine::system, process};
use runtime::{EXECUTOR, Smol};

fn main() -> ExitCode {
    process::main("mewsd-smol", run)
}

fn run(setup: &Setup, bounds: &Bounds) -> Result<(), StartupError> {
    share_arena();
    // The main thread is the first worker. Half of the cores are left to the writer and to blocks: more workers would
    // mostly wait for each other, at the arena and the reactor.
    for _ in 1..bounds.worker_threads.div_ceil(2) {
        let thread = thread::Builder::new().name("worker".to_owned()).spawn(runtime::run_executor);
        thread.map_err(system)?;
    }
    let runtime = Smol::new(bounds.blocking_threads);
    smol::block_on(EXECUTOR.run(daemon::run(runtime, setup, bounds)))
}

/// Lets all threads allocate from one arena. Otherwise each keeps freed blocks of its own, which takes as much memory
/// as everything else together.
#[cfg(target_env = "gnu")]
fn share_arena() {
    // SAFETY: no other thread runs yet.
    if unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) } == 0 {
        log::warn!("cannot limit the arenas of the allocator: the daemon will use more memory");
    }
}

/// Other C libraries have one arena.
#[cfg(not(target_env = "gnu"))]
fn share_arena() {}
