//! Controls glibc's allocator.

/// Returns whether glibc has accepted the limit. It ignores a limit once threads have created
/// arenas.
pub fn limit_arenas(count: usize) -> bool {
    // SAFETY: the call takes no pointer, and locks the allocator.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, count.try_into().unwrap_or(libc::c_int::MAX)) != 0 }
}

/// Returns the free pages of all arenas to the system.
pub fn trim_arenas() {
    // SAFETY: the call takes no pointer, and locks each arena in turn.
    unsafe { libc::malloc_trim(0) };
}
