//! Operations on objects.

pub mod attributes;
pub mod conditional_write;
pub mod delete;
pub mod delete_many;
pub(crate) mod expiration;
pub mod get;
pub mod lock;
pub mod meta;
pub mod part;
pub mod preconditions;
pub mod put;
pub mod range;
pub(crate) mod tags_and_acl;
pub mod version;
