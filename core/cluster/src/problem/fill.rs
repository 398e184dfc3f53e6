//! The steps in which a disk or a quota fills up.

/// The warning begins at the first step. After an acceptance, it returns at the second.
const STEPS: [u8; 2] = [85, 95];

/// A step is left only this many percentage points below it, so that the warning does not flap.
const MARGIN: u8 = 2;

/// The highest step, in percent, that `used` has reached. `before` is the previous result.
pub fn find_step(used: u64, all: u64, before: Option<u8>) -> Option<u8> {
    let is_reached = |step: &u8| {
        let percent = if before >= Some(*step) { step - MARGIN } else { *step };
        used > 0 && u128::from(used) * 100 >= u128::from(all) * u128::from(percent)
    };
    STEPS.into_iter().rfind(is_reached)
}

/// The [extent](super::Problem::acceptable) of a step, which includes the lower one.
pub fn format_extent(step: u8) -> String {
    let reached = STEPS.into_iter().filter(|each| *each <= step);
    reached.map(|each| each.to_string()).collect::<Vec<_>>().join("+")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_begins_at_its_percentage_and_ends_below_a_margin() {
        let mut step = None;
        let steps = [84, 85, 83, 94, 95, 93, 92, 82, 84].map(|used| {
            step = find_step(used, 100, step);
            step.unwrap_or(0)
        });
        assert_eq!(steps, [0, 85, 85, 85, 95, 95, 85, 0, 0]);
    }
}
