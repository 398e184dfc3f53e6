//! Operations and rules that all APIs share.

pub mod bucket;
pub mod certificate;
pub(crate) mod data;
mod error;
pub(crate) mod index;
pub mod key;
pub mod lifecycle;
pub mod limits;
pub mod notification;
pub mod object;
pub(crate) mod pager;
pub(crate) mod upload;
pub(crate) mod version;
pub mod website;

pub use error::Error;
