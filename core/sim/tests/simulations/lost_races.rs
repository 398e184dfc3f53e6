//! Conditional writes that lose their race on a single node leave nothing behind.

use mews_sim::{host::HostOptions, race};

#[test]
fn lost_races_on_one_node_leave_no_file() {
    for seed in 1..=3 {
        assert_eq!(race::lose_conditional_writes(seed, &HostOptions::default()), Ok(()), "{seed}");
    }
}
