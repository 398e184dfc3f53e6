//! Listings of the objects of a bucket, and of their versions.

mod details;
pub mod page;
pub mod token;
pub mod v1;
pub mod v2;
pub mod versions;
