//! Like `mews_golden::search`, with a switch of its own: without optimisation, the full sizes take
//! minutes.

pub fn is_quick() -> bool {
    !mews_golden::is_switched_on("FULL_SIMULATION")
}

pub fn size<T>(quick: T, full: T) -> T {
    if is_quick() { quick } else { full }
}
