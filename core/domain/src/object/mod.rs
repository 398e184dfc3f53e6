//! The storage engine for objects: reads and writes of their rows, consensus on them, and their
//! blocks.
//!
//! Requests and jobs share it. It knows no protocol, and fails with an [`ObjectError`].

pub mod block_writer;
pub mod copy;
mod error;
pub mod in_flight;
pub mod listed_block;
pub mod lock;
pub mod lock_time;
pub mod manifest;
mod promised;
pub mod promotion;
pub mod reencrypt;
pub mod references;
pub mod register;
pub mod row;
pub mod slices;

pub use error::ObjectError;
