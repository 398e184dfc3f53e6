//! The data that a transfer works on: access keys, buckets, settings and versions. Nothing here
//! does IO.

pub mod access;
pub mod attributes;
pub mod census;
pub mod cluster;
pub mod exclusion;
pub mod glob;
pub mod grant;
pub mod inventory;
pub mod notes;
pub mod options;
pub mod parsed;
pub mod placement;
pub mod scope;
pub mod setting;
pub mod source;
pub mod statement;
pub mod version;
pub mod xml;
