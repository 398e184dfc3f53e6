//! The limits for the [weight](mews_store::trash::weigh) of all entries.

const MIB: u64 = 1 << 20;

/// The budget of a small disk, and of one that has not been measured yet.
pub(super) const BASE_BUDGET: u64 = 64 * MIB;

/// A larger budget is only this fraction of the room, because eviction does not shrink the
/// database's file.
const LARGE_DIVISOR: u64 = 32;

/// A larger budget changes in these steps. With powers of two, a trash could halve its budget by
/// its own growth.
const LARGE_STEP: u64 = 8 * MIB;

/// The budget for this room on the metadata disk. It is rounded down, so that few measurements
/// change the switch.
pub(super) fn choose_budget(room: u64) -> u64 {
    let small = (room / 4).checked_ilog2().map_or(0, |bits| 1 << bits).min(BASE_BUDGET);
    let large = room / LARGE_DIVISOR / LARGE_STEP * LARGE_STEP;
    small.max(large)
}

/// Whether entries must be evicted. The rest of the budget lasts until the job has done that.
pub(super) fn lacks_room(weight: u64, budget: u64) -> bool {
    weight > budget - (budget / 4).min(64 * MIB)
}

/// The weight that an eviction leaves. With the largest budget, that is still over 20,000 objects
/// of 8 KiB.
pub(super) fn compute_target(budget: u64) -> u64 {
    budget - (budget / 2).min(160 * MIB)
}
