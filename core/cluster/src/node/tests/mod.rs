//! Whole clusters of machines on a network of this module's own, in virtual time.
#![allow(clippy::wildcard_enum_match_arm)]

mod absences;
mod broken_lines;
mod disks;
mod first_layout;
mod forks;
mod hearing;
mod identity;
mod idle;
mod layouts;
mod levels;
mod mesh;
mod missed_writes;
mod missing;
mod net;
mod old_drops;
mod options;
mod paths;
mod ready;
mod recovering;
mod revocations;
mod schedule;
mod slowness;
mod trust;
