//! `mewsd`: the Mews daemon on tokio, for servers. It executes the core's effects and makes no
//! decisions.
//!
//! Most of `mews-host` is compiled here. As a library, that begins while other crates are still
//! being optimised; a program would wait for all of them.

mod runtime;

use std::time::Duration;

use mews_core::daemon::{bounds::ResourceLimits, setup::Setup, startup::StartupError};
use mews_host::start::{allocator::limit_malloc_arenas, daemon, machine::system_error};
use runtime::Tokio;
use tokio::runtime::Builder;

/// Runs the daemon until it is stopped.
pub fn run_daemon(setup: &Setup, bounds: &ResourceLimits) -> Result<(), StartupError> {
    limit_malloc_arenas(bounds.count_malloc_arenas());
    let runtime = Builder::new_multi_thread()
        .worker_threads(bounds.worker_threads)
        .max_blocking_threads(bounds.count_pool_threads(setup.data_dirs.len()))
        .enable_all()
        .build()
        .map_err(system_error)?;
    let result = runtime.block_on(daemon::run(Tokio(runtime.handle().clone()), setup, bounds));
    // Abandoned work on blocking threads may be in a slow disk operation.
    runtime.shutdown_timeout(Duration::from_secs(1));
    result
}
