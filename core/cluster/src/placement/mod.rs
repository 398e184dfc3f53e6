//! Placement of data: roles, layouts, and the assignment of partitions to nodes.
//!
//! A [`layout::Layout`] is immutable and has a version. [`lineage::Lineage`] records the versions
//! in force, the staged changes, and each node's progress. [`solve::compute_layout`] computes a
//! layout, and [`explain::compare_layouts`] describes its consequences.

pub mod explain;
pub mod layout;
pub mod lineage;
#[cfg(test)]
mod lineage_tests;
pub mod solve;
pub mod staging;
pub mod survivors;
pub mod trackers;
