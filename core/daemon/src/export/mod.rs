//! The decisions of `mewsd export`, which reads objects from snapshots, or from the directories of
//! stopped nodes.
//!
//! The host opens each database without a write to its file. [`rows`] merges the databases,
//! [`content`] assembles the bytes of a version, and [`coverage`] decides whether the given nodes
//! have all acknowledged writes.

pub mod args;
pub mod content;
pub mod coverage;
pub mod held;
pub mod moment;
pub mod rows;
#[cfg(test)]
mod tests;
