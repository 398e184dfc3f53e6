//! `mewsd-smol`: the Mews daemon on smol, for small boards. It executes the core's effects and
//! makes no decisions.

mod runtime;
mod workers;

use std::process::ExitCode;

use mews_core::{
    daemon::{bounds::ResourceLimits, setup::Setup, startup::StartupError},
    release::Build,
};
use mews_host::start::{allocator::limit_malloc_arenas, daemon, machine::system_error, process};
use runtime::Smol;
use workers::Workers;

fn main() -> ExitCode {
    let build = Build::current(option_env!("MEWS_COMMIT"), cfg!(unoptimised));
    process::main("mewsd-smol", build, run_daemon)
}

fn run_daemon(setup: &Setup, bounds: &ResourceLimits) -> Result<(), StartupError> {
    let count = if bounds.is_memory_scarce {
        // Further arenas would take as much memory as everything else together.
        limit_malloc_arenas(1);
        // More workers would mostly wait for each other at the arena.
        bounds.worker_threads.div_ceil(2)
    } else {
        limit_malloc_arenas(bounds.count_malloc_arenas());
        bounds.worker_threads
    };
    let workers = Workers::start(count).map_err(system_error)?;
    let runtime = Smol::new(workers, bounds.count_pool_threads(setup.data_dirs.len()));
    workers.block_on(daemon::run(runtime, setup, bounds))
}
