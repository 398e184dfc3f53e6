//! Keeps glibc's allocator from hoarding freed memory. Other C libraries return it by themselves.

use std::io;

/// See [`count_malloc_arenas`](mews_core::daemon::bounds::ResourceLimits::count_malloc_arenas).
/// Call it before any thread starts. An operator's `MALLOC_ARENA_MAX` takes precedence.
#[cfg(target_env = "gnu")]
pub fn limit_malloc_arenas(count: usize) {
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() && !mews_local::glibc::limit_arenas(count) {
        log::warn!("cannot limit the arenas of the allocator: the daemon will use more memory");
    }
}

#[cfg(not(target_env = "gnu"))]
pub fn limit_malloc_arenas(_count: usize) {}

/// Starts a thread that returns freed memory to the system. By itself, glibc returns only the end
/// of an arena.
#[cfg(target_env = "gnu")]
pub(super) fn spawn_trimmer() -> io::Result<()> {
    use std::{thread, time::Duration};

    /// A busy node faults the returned pages in again, so a trim must be rare.
    const TRIM_INTERVAL: Duration = Duration::from_secs(30);

    thread::Builder::new().name("trim".to_owned()).spawn(|| {
        loop {
            thread::sleep(TRIM_INTERVAL);
            mews_local::glibc::trim_arenas();
        }
    })?;
    Ok(())
}

#[cfg(not(target_env = "gnu"))]
pub(super) fn spawn_trimmer() -> io::Result<()> {
    Ok(())
}
