//! Keeps block files complete and sound: fetches missing ones, verifies all, and purges those that
//! are lost.

pub(super) mod fetch;
pub mod inspect;
pub mod lost;
pub(crate) mod presence;
pub mod purge;
pub mod scrub;
