//! Bounds the work of one decision. Patterns and the values of a request are each limited, but
//! their product is not.

use std::cell::Cell;

/// The steps of one decision: a few milliseconds. A policy of the largest size needs a hundredth of
/// this for a usual request.
pub const STEPS_MAX: usize = 1 << 20;

/// Bytes that are searched or copied in the time of one step.
const BYTES_PER_STEP: usize = 4;

/// The remaining steps; `None` once the budget is exceeded.
#[derive(Debug)]
pub struct Budget(Cell<Option<usize>>);

impl Budget {
    pub fn new(steps: usize) -> Self {
        Self(Cell::new(Some(steps)))
    }

    /// Counts one step on this many bytes. `None` if the budget is exceeded.
    pub fn spend(&self, bytes: usize) -> Option<()> {
        self.0.set(self.0.get()?.checked_sub(1 + bytes / BYTES_PER_STEP));
        self.0.get().map(drop)
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.0.get().is_none()
    }
}
