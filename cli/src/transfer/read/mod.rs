//! Reads access keys, settings, listings and contents from stores and folders. Nothing here writes.

pub mod admin;
pub mod cluster;
pub mod comparison;
pub mod cors;
pub mod error;
pub mod file;
pub mod folder;
pub mod inspect;
pub mod listing;
mod metadata;
mod plain_folder;
pub mod reader;
pub mod records;
pub mod settings;
