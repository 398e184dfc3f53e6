//! The foundation of all crates: names, times, sizes and errors as values.

#![forbid(unsafe_code)]
// Tests may match one variant and ignore all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

pub mod api;
pub mod backoff;
pub mod checksum;
pub mod date;
pub mod error;
pub mod id;
pub mod level;
pub mod metrics;
mod named_enum;
pub mod plural;
pub mod rate;
pub mod release;
pub mod secret;
pub mod seed;
pub mod shell;
pub mod size;
pub mod sort;
pub mod span;
pub mod spelling;
pub mod syncfs;
pub mod table;
pub mod text;
pub mod time;
