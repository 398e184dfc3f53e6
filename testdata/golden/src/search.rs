//! The sizes of searches: seeds, random cases, crash points and spans of virtual time.
//!
//! A search has a quick size by default. With `FULL_SEARCH=1`, as in CI, it has its full size.

/// Whether searches are quick. A quick search may miss rare cases, so only a full one asserts that
/// it has met them.
pub fn is_quick() -> bool {
    !crate::is_switched_on("FULL_SEARCH")
}

pub fn size<T>(quick: T, full: T) -> T {
    if is_quick() { quick } else { full }
}
