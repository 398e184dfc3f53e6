//! Placement of data: roles, layouts, and the assignment of partitions to nodes.
//!
//! A [`layout::Layout`] is immutable and has a version. [`history::History`] records the versions in force, the staged
//! changes, and each node's progress. [`solve::compute_layout`] computes a layout, and [`explain::compare_layouts`] describes its
//! consequences.

pub mod explain;
pub mod history;
#[cfg(test)]
mod history_tests;
pub mod layout;
pub mod solve;
pub mod staging;
pub mod survivors;
pub mod trackers;
