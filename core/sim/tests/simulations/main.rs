//! The tests of whole simulations, in one program. The ignored ones need optimisation:
//!
//! `cargo test --profile sim -p mews-sim -- --ignored`

mod crash_matrix;
mod deterministic;
mod first_start;
mod fresh_seeds;
mod journal;
mod lost_races;
mod planted_faults;
mod reaped_while_written;
mod round_trips;
mod scale;
mod scenarios;
mod search;
mod workload;
